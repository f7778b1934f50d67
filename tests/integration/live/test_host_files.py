"""Tests of log excerpts and path confinement for a node's files."""

from __future__ import annotations

from pathlib import Path

import pytest

from weaklink.harness.drivers.live.platforms import host_files
from weaklink.harness.drivers.live.platforms.host_files import read_tail


def test_log_tail_contains_complete_last_lines(tmp_path: Path) -> None:
    log = tmp_path / "node.log"
    log.write_text("".join(f"line {i}\n" for i in range(100_000)))
    assert read_tail(str(log), 2) == "\n  line 99998\n  line 99999"


GOROUTINE = "goroutine 1 [running]:\n" + "main.(*S).f(0x0?)\n\t/src/m.go:4 +0x25\n" * 9 + "\n"


@pytest.mark.parametrize("last_line", ["", "[wrapper] the server has exited"])
@pytest.mark.parametrize(
    ("message", "trace"),
    [
        ("panic: runtime error", "[signal SIGSEGV]\n\n" + GOROUTINE),
        ("F0101 19:00:00.123456 master.go:12 cannot listen", GOROUTINE * 500),
        ("java.net.BindException: in use", "\tat a.Main.run(Main.java:4)\n" * 20),
        ("bad config", "stack backtrace:\n" + "   1: a::main\n       at src/main.rs:4:5\n" * 9),
    ],
    ids=["go", "glog", "java", "rust"],
)
def test_log_tail_has_the_lines_around_a_long_stack_trace(
    tmp_path: Path, message: str, trace: str, last_line: str
) -> None:
    log = tmp_path / "node.log"
    log.write_text(f"starting\n{message}\n{trace}{last_line}")
    excerpt = read_tail(str(log))
    assert message in excerpt and excerpt.endswith(last_line)


def test_long_lines_of_a_log_are_shortened(tmp_path: Path) -> None:
    log = tmp_path / "node.log"
    log.write_text("panic: " + "[" * 3_000_000 + " the end\n" + "x" * 5_000 + "\n" + "last\n")
    excerpt = read_tail(str(log))
    assert len(excerpt) < 1_000
    assert excerpt.endswith("last") and " the end\n" in excerpt


@pytest.mark.parametrize("name", ["../mine", "link/mine", "sub/../../mine", "ABSOLUTE"])
def test_a_file_outside_the_node_directory_is_not_written(tmp_path: Path, name: str) -> None:
    node = tmp_path / "n1"
    outside_file = tmp_path / "mine"
    node.mkdir()
    (node / "link").symlink_to(tmp_path)
    outside_file.write_text("mine")
    with pytest.raises(PermissionError):
        host_files.write_inside(str(node), name.replace("ABSOLUTE", str(outside_file)), b"x")
    assert outside_file.read_text() == "mine"


def test_files_behind_a_linked_data_directory_are_not_moved(tmp_path: Path) -> None:
    (tmp_path / "real").mkdir()
    (tmp_path / "real/mine").touch()
    (tmp_path / "data").symlink_to("real")
    with pytest.raises(OSError):
        host_files.move_contents(str(tmp_path / "data"), str(tmp_path / "data.old"))
    assert (tmp_path / "real/mine").exists()
