"""Nodes' logs, in the run's time."""

from pathlib import Path

from weaklink.harness.store.node_logs import Growth, LogLine, log_lines


def write(folder: Path, node: str, text: str) -> None:
    (folder / node).mkdir(exist_ok=True)
    with (folder / node / "node.log").open("a") as log:
        log.write(text)


def test_a_line_has_the_time_at_which_it_was_first_seen_whole(tmp_path: Path) -> None:
    growth = Growth(tmp_path, ["n1", "n2", "n3"])
    for time, node, text in [(0, "n1", "a\n"), (5, "n2", "b\r\n\nc"), (7, "n1", "\x1b[1md\n")]:
        write(tmp_path, node, text)
        growth.look(time)
    write(tmp_path, "n2", "c\ntorn")
    growth.look(9)
    growth.save()
    assert log_lines(tmp_path) == [
        LogLine("n1", 0, 1, "a"),
        LogLine("n2", 5, 1, "b"),
        LogLine("n2", 5, 2, ""),
        LogLine("n1", 7, 2, "d"),
        LogLine("n2", 9, 3, "cc"),
        LogLine("n2", 9, 4, "torn"),
    ]


def test_simulated_nodes_write_the_time_themselves(tmp_path: Path) -> None:
    write(tmp_path, "n1", "      1.500000 ends:\nKeyError\n")
    assert [(line.time, line.text) for line in log_lines(tmp_path)] == [
        (1_500_000_000, "ends:"),
        (1_500_000_000, "KeyError"),
    ]


def test_a_log_that_is_a_link_to_one_of_our_files_is_not_read(tmp_path: Path) -> None:
    (tmp_path / "secret").write_text("key\n")
    (tmp_path / "run" / "n1").mkdir(parents=True)
    (tmp_path / "run" / "n1" / "node.log").symlink_to(tmp_path / "secret")
    assert log_lines(tmp_path / "run") == []
