"""Each kind of fault disturbs the system for a known period."""

from __future__ import annotations

from typing import Any

import pytest

from tests.support.builders.histories import build_history
from weaklink.harness.analysis.operation_counts import count_operations
from weaklink.harness.base.durations import MS
from weaklink.nemesis.catalog import CUSTOM, FAULT_TYPES, FaultType
from weaklink.nemesis.recorded.intervals import (
    FaultInterval,
    find_disturbed_periods,
    find_fault_intervals,
    find_quorum_losses,
)

LAST_READ = [(90, 0, "invoke", "read", None), (99, 0, "ok", "read", 1)]


def nemesis_op(at: int, f: str, state: str, **request: Any) -> list[Any]:
    """Return the rows of a nemesis operation that takes 10 ms."""
    return [(at, "nemesis", "info", f, request), (at + 10, "nemesis", "info", f, {"state": state})]


def sample_disturbed_times(*rows: list[Any]) -> list[int]:
    periods = find_disturbed_periods(build_history(*rows, LAST_READ))
    return [at for at in range(5, 60, 10) if any(start <= at * MS <= end for start, end in periods)]


@pytest.mark.parametrize("fault", [*FAULT_TYPES.values(), CUSTOM], ids=lambda fault: fault.name)
def test_fault_disturbs_while_it_is_applied_and_healed(fault: FaultType) -> None:
    times = sample_disturbed_times(
        nemesis_op(10, fault.start_op, "installed"), nemesis_op(30, fault.stop_op, "healed")
    )
    assert times == ([15, 35] if fault.name in ("upgrade", "restore") else [15, 25, 35])


@pytest.mark.parametrize(
    ("start", "end"), [("upgrade", "roll-back"), ("shrink", "grow"), ("start-fault", "stop-fault")]
)
def test_fault_without_a_heal_ends_when_it_is_applied(start: str, end: str) -> None:
    rows = nemesis_op(10, start, "installed"), nemesis_op(30, end, "skipped")
    assert sample_disturbed_times(*rows) == [15]
    history = build_history(*rows, LAST_READ)
    (fault,) = find_fault_intervals(history)
    assert fault.ended and fault.end == 20 * MS
    assert count_operations(history, [fault])["read"].ok_during_faults == 1


def test_pause_ends_when_nothing_is_left_to_resume() -> None:
    pause = nemesis_op(10, "pause", "installed")
    assert sample_disturbed_times(pause, nemesis_op(30, "resume", "skipped")) == [15, 25, 35]
    assert sample_disturbed_times(pause) == [15, 25, 35, 45, 55]


def test_step_fault_disturbs_only_once_its_step_is_reached() -> None:
    assert sample_disturbed_times(nemesis_op(30, "stop-step", "skipped")) == []
    start = nemesis_op(20, "start-step", "installed", trigger_time=10 * MS)
    assert sample_disturbed_times(start, nemesis_op(30, "stop-step", "healed")) == [15, 25, 35]


def test_failed_upgrade_disturbs_but_skipped_kill_does_not() -> None:
    rows = nemesis_op(10, "upgrade", "skipped"), nemesis_op(30, "kill", "skipped")
    assert sample_disturbed_times(*rows) == [15]


@pytest.mark.parametrize(
    ("f", "is_down"), [("kill", True), ("restart", True), ("replace", True), ("upgrade", False)]
)
def test_stopped_node_cannot_help_to_form_a_quorum(f: str, is_down: bool) -> None:
    fault = FaultInterval(f, f, "", 10, 20, True, f=f, nodes=("n1",))
    losses = [loss.description for loss in find_quorum_losses([fault], ["n1", "n2"])]
    assert losses == (["n1 was down"] if is_down else [])
    assert find_quorum_losses([fault], ["n1", "n2", "n3"]) == []
