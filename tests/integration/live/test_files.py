"""What messages show of a node's files."""

from __future__ import annotations

from pathlib import Path

import pytest

from weaklink.harness.drivers.live import host_files
from weaklink.harness.drivers.live.host_files import tail


def test_last_lines_of_a_log_are_shown_whole(tmp_path: Path) -> None:
    log = tmp_path / "node.log"
    log.write_text("".join(f"line {i}\n" for i in range(100_000)))
    assert tail(str(log), 2) == "\n  line 99998\n  line 99999"


def test_long_lines_of_a_log_are_shortened(tmp_path: Path) -> None:
    log = tmp_path / "node.log"
    log.write_text("panic: " + "[" * 3_000_000 + " the end\n" + "x" * 5_000 + "\n" + "last\n")
    shown = tail(str(log))
    assert len(shown) < 1_000
    assert shown.endswith("last") and " the end\n" in shown


@pytest.mark.parametrize("name", ["../mine", "link/mine", "sub/../../mine", "ABSOLUTE"])
def test_a_file_outside_the_node_directory_is_not_written(tmp_path: Path, name: str) -> None:
    node, mine = tmp_path / "n1", tmp_path / "mine"
    node.mkdir()
    (node / "link").symlink_to(tmp_path)
    mine.write_text("mine")
    with pytest.raises(PermissionError):
        host_files.write_inside(str(node), name.replace("ABSOLUTE", str(mine)), b"x")
    assert mine.read_text() == "mine"


def test_files_behind_a_linked_data_directory_are_not_moved(tmp_path: Path) -> None:
    (tmp_path / "real").mkdir()
    (tmp_path / "real/mine").touch()
    (tmp_path / "data").symlink_to("real")
    with pytest.raises(OSError):
        host_files.move(str(tmp_path / "data"), str(tmp_path / "data.old"))
    assert (tmp_path / "real/mine").exists()
