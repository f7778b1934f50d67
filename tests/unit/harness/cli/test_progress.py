"""The progress display shows operation counts and active faults."""

from __future__ import annotations

import io
from typing import Any

import pytest

from weaklink.harness.cli.progress import (
    RunProgress,
    RunProgressLines,
    show_activity,
    show_count_progress,
    show_run_progress,
)
from weaklink.harness.history.op import UNSET, Op
from weaklink.harness.interfaces.driver import DriverStatus
from weaklink.harness.plan.schema import ComponentSpec, Plan
from weaklink.nemesis.actions import ClusterView

STATUS = DriverStatus(2_500_000_000, ClusterView((), (), frozenset(), frozenset(), {}))


def make_op(process: int | str, type_: str, f: str, value: Any = None) -> Op:
    return Op(0, 0, process, type_, f, value, UNSET)


def partition_ops(f: str, state: str, shape: str) -> list[Op]:
    report = {"fault": "partition", "state": state, "description": shape}
    return [make_op("nemesis", "info", f), make_op("nemesis", "info", f, report)]


def test_operations_are_counted_once_across_repeated_updates() -> None:
    ops = [make_op(0, "invoke", "read"), make_op(0, "ok", "read"), make_op(1, "invoke", "write")]
    tally = RunProgress()
    tally.update(ops)
    ops += [make_op(1, "info", "write"), make_op(2, "invoke", "cas"), make_op(2, "fail", "cas")]
    tally.update(ops)
    tally.update(ops)
    assert tally.counts_text == "3 ops (1 ok, 1 failed, 1 unknown)"


def test_fault_is_active_from_start_until_healed() -> None:
    tally = RunProgress()
    start = partition_ops("start-partition", "installed", "[n1] | [n2 n3]")
    tally.update(start[:1])
    assert tally.faults_text == "partition (starting)"
    tally.update(start)
    assert tally.faults_text == "partition of n1 from the other nodes"
    tally.update([*start, *partition_ops("stop-partition", "healed", "")])
    assert tally.faults_text == "none"


def test_membership_fault_stays_active_after_a_failed_join() -> None:
    report = {"fault": "membership", "targets": ["n1"], "absent": ["n1"]}
    ops = []
    for f, state in (("shrink", "installed"), ("grow", "healed")):
        ops += [make_op("nemesis", "info", f, value) for value in (None, report | {"state": state})]
    tally = RunProgress()
    tally.update(ops)
    assert tally.faults_text == "membership n1"


def test_final_reads_are_not_announced_while_a_heal_is_pending() -> None:
    tally = RunProgress()
    heal = partition_ops("stop-partition", "healed", "")
    tally.update(heal[:1])
    assert tally.format_time_left(2, 1) == "waiting for faults to end"
    tally.update(heal)
    assert tally.format_time_left(2, 1) == "final reads and checks"


def test_skipped_fault_is_not_active() -> None:
    tally = RunProgress()
    tally.update(partition_ops("start-partition", "skipped", ""))
    assert tally.faults_text == "none"


def test_piped_output_gets_periodic_plain_lines(monkeypatch: pytest.MonkeyPatch) -> None:
    out = io.StringIO()
    plan = Plan("x", ComponentSpec("toy"), ComponentSpec("register"), time_limit=10_000_000_000)
    monkeypatch.setattr("weaklink.harness.cli.progress.LINE_INTERVAL_S", 0.0)
    with show_run_progress(plan, "x (seed 1)", out) as display:
        assert isinstance(display, RunProgressLines)
        display.update(STATUS, [make_op(0, "invoke", "read"), make_op(0, "ok", "read")])
    assert out.getvalue() == (
        "x (seed 1): 1 ops (1 ok, 0 failed, 0 unknown); active faults: none; 8 s left\n"
    )


def test_no_progress_is_printed_for_a_single_key(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr("weaklink.harness.cli.progress.LINE_INTERVAL_S", 0.0)
    out = io.StringIO()
    with show_count_progress("x.jsonl", "keys decided", out) as display:
        display.update(1, 1)
        assert out.getvalue() == ""
        display.update(1, 2)
    assert out.getvalue() == "x.jsonl: 1 of 2 keys decided\n"


@pytest.mark.parametrize("is_terminal", [True, False])
def test_activity_is_shown_only_on_a_terminal_and_then_erased(is_terminal: bool) -> None:
    class Stream(io.StringIO):
        def isatty(self) -> bool:
            return is_terminal

    out = Stream()
    with show_activity("writing", out):
        assert ("writing" in out.getvalue()) == is_terminal
    assert out.getvalue().endswith("\r\x1b[K\r") == is_terminal


@pytest.mark.parametrize(
    ("target", "text"),
    [
        ("leader", "episode 2 of 3: isolate leader"),
        ("busiest", "episode 2 of 3: isolate"),
        ("kv.second-node", "episode 2 of 3: isolate"),
    ],
)
def test_progress_counts_the_rows_of_the_table(target: str, text: str) -> None:
    header = {"name": "isolate", "target": target, "number": 3, "total": 36}
    progress = RunProgress(["no-faults", "isolate", "crash"])
    progress.update([Op(index=0, time=0, process="watch", type="info", f="episode", value=header)])
    assert progress.format_time_left(0, 1) == text
