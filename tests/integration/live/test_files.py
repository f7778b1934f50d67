"""What messages show of a node's files."""

from __future__ import annotations

from pathlib import Path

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
