"""Grouping the errors in a run's logs, and putting them into words."""

from __future__ import annotations

import json
from pathlib import Path

from weaklink.harness.base.durations import SECOND
from weaklink.harness.check.log_errors import MAX_KINDS, find_logged_errors
from weaklink.harness.history.history import History
from weaklink.harness.history.op import Op
from weaklink.harness.report.text.logged_errors import describe_other_errors
from weaklink.harness.results.episode_table import EpisodeTable

HISTORY = History([Op(index=0, time=10 * SECOND, type="invoke", process=0, f="read")])


def write_log(run_dir: Path, node: str, lines_by_second: dict[int, str]) -> None:
    (run_dir / node).mkdir()
    (run_dir / node / "node.log").write_text("".join(f"{x}\n" for x in lines_by_second.values()))
    samples = [(count, second * SECOND) for count, second in enumerate(lines_by_second, 1)]
    (run_dir / node / "log-times.json").write_text(json.dumps(samples))


def describe(run_dir: Path) -> list[str]:
    return describe_other_errors(find_logged_errors(run_dir, HISTORY), EpisodeTable(), run_dir)


def test_errors_that_differ_in_numbers_are_one_group(tmp_path: Path) -> None:
    write_log(tmp_path, "n1", {1: "ready", 5: "panic: no entry 17", 6: "panic: no leader"})
    write_log(tmp_path, "n2", {1: "ready", 3: "panic: no entry 4", 4: "panic: no entry 5"})
    gap, leader = find_logged_errors(tmp_path, HISTORY)
    assert (gap.headline, gap.count, gap.nodes) == ("panic: no entry 4", 3, ("n1", "n2"))
    assert (gap.time_ns, gap.place) == (3 * SECOND, "n2/node.log:2")
    assert (leader.count, leader.place) == (1, "n1/node.log:3")


def test_errors_of_the_shutdown_are_omitted(tmp_path: Path) -> None:
    write_log(tmp_path, "n1", {1: "ready", 11: "panic: the peer has gone"})
    assert find_logged_errors(tmp_path, HISTORY) == ()


def test_connection_errors_do_not_displace_others(tmp_path: Path) -> None:
    errors = ["broken pipe", "connection reset", "i/o timeout", "no leader"]
    write_log(tmp_path, "n1", {second: f"panic: {text}" for second, text in enumerate(errors)})
    lines = describe(tmp_path)
    assert (lines[0], lines[-1]) == ("panic: no leader", "and 1 other kind of error")


def test_text_is_bounded_and_printable(tmp_path: Path) -> None:
    lines = "\n".join(f"panic: \x1b]0;\x07{'x' * size}" for size in range(1, 2 * MAX_KINDS))
    write_log(tmp_path, "n1", {1: f"{lines}\npanic: {'y' * 10**6}"})
    errors = find_logged_errors(tmp_path, HISTORY)
    assert len(errors) == MAX_KINDS
    assert all(error.headline.isprintable() and len(error.headline) <= 200 for error in errors)


def test_log_that_leads_out_of_the_run_is_not_read(tmp_path: Path) -> None:
    (tmp_path / "private").write_text("panic: private\n")
    (tmp_path / "run/n1").mkdir(parents=True)
    (tmp_path / "run/n1/node.log").symlink_to(tmp_path / "private")
    assert find_logged_errors(tmp_path / "run", HISTORY) == ()
