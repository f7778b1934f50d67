"""Tests for reading node logs with timestamps on the run's clock."""

from pathlib import Path

from weaklink.harness.results.node_logs import LogGrowthTracker, LogLine, read_all_logs


def append_log(directory: Path, node: str, text: str) -> None:
    (directory / node).mkdir(exist_ok=True)
    with (directory / node / "node.log").open("a") as log:
        log.write(text)


def test_line_is_timestamped_when_first_seen_complete(tmp_path: Path) -> None:
    tracker = LogGrowthTracker(tmp_path, ["n1", "n2", "n3"])
    for time, node, text in [(0, "n1", "a\n"), (5, "n2", "b\r\n\nc"), (7, "n1", "\x1b[1md\n")]:
        append_log(tmp_path, node, text)
        tracker.poll(time)
    append_log(tmp_path, "n2", "c\ntorn")
    tracker.poll(9)
    tracker.save(10)
    assert read_all_logs(tmp_path) == [
        LogLine("n1", 0, 1, "a"),
        LogLine("n2", 5, 1, "b"),
        LogLine("n2", 5, 2, ""),
        LogLine("n1", 7, 2, "d"),
        LogLine("n2", 9, 3, "cc"),
        LogLine("n2", 9, 4, "torn"),
    ]


def test_simulated_logs_carry_their_own_timestamps(tmp_path: Path) -> None:
    append_log(tmp_path, "n1", "      1.500000 ends:\nKeyError\n")
    assert [(line.time, line.text) for line in read_all_logs(tmp_path)] == [
        (1_500_000_000, "ends:"),
        (1_500_000_000, "KeyError"),
    ]


def test_live_state_machine_lines_have_one_exact_timestamp(tmp_path: Path) -> None:
    tracker = LogGrowthTracker(tmp_path, ["n1"])
    for time, text in [
        (0, "    0.020000 n1 starting\n"),
        (2_000_000_000, "no prefix\n    1.900000 n1 leader\n    1.000000 from a program\n"),
        (3_000_000_000, "    8.000000 n1 after a stall\n"),
    ]:
        append_log(tmp_path, "n1", text)
        tracker.poll(time)
    tracker.save(4_000_000_000)
    assert [(line.time, line.text) for line in read_all_logs(tmp_path)] == [
        (20_000_000, "starting"),
        (1_900_000_000, "no prefix"),
        (1_900_000_000, "leader"),
        (2_000_000_000, "    1.000000 from a program"),
        (3_000_000_000, "after a stall"),
    ]


def test_symlinked_log_is_not_read(tmp_path: Path) -> None:
    (tmp_path / "secret").write_text("key\n")
    (tmp_path / "run" / "n1").mkdir(parents=True)
    (tmp_path / "run" / "n1" / "node.log").symlink_to(tmp_path / "secret")
    assert read_all_logs(tmp_path / "run") == []


def test_lines_of_the_teardown_appear_at_the_end_of_the_run(tmp_path: Path) -> None:
    tracker = LogGrowthTracker(tmp_path, ["n1", "n2"])
    append_log(tmp_path, "n1", "serving\n")
    tracker.poll(7)
    append_log(tmp_path, "n1", "stopping\n")
    append_log(tmp_path, "n2", "torn")
    assert tracker.save(35) == {"n1": 1, "n2": 0}  # They are not searched for forbidden patterns.
    assert [(line.time, line.text) for line in read_all_logs(tmp_path)] == [
        (7, "serving"),
        (35, "stopping"),
        (35, "torn"),
    ]
