"""With `reseed`, later random choices are independent of earlier ones."""

from __future__ import annotations

from collections.abc import Sequence
from typing import Any

from weaklink.harness.base.durations import SECOND
from weaklink.harness.build.build import load_plan
from weaklink.harness.history.op import Op
from weaklink.harness.run.options import RunOptions
from weaklink.harness.run.run_plan import run_plan

DUPLICATION_FAULT = {
    "fault": "packet",
    "targets": "all",
    "duplicate": 0.5,
    "at": "1s",
    "duration": "100ms",
}
PLAN = {"system": "toy", "workload": "register", "time_limit": "2s", "rate": 50, "recovery_time": 0}


def final_op_times(**changes: Any) -> list[int]:
    """Return the times of client invocations and completions in the last half second."""
    snapshots: list[Sequence[Op]] = []
    run_plan(load_plan(PLAN | changes), RunOptions(on_status=lambda _, ops: snapshots.append(ops)))
    return [op.time for op in snapshots[0] if op.is_client and 1.5 * SECOND < op.time < 2 * SECOND]


def test_reseed_makes_later_timing_independent_of_an_earlier_fault() -> None:
    reseed = {"reseed": "25ms"}
    assert final_op_times(nemesis=[DUPLICATION_FAULT], driver_options=reseed) == final_op_times(
        driver_options=reseed
    )
    assert final_op_times(nemesis=[DUPLICATION_FAULT]) != final_op_times()
    assert final_op_times(driver_options=reseed, seed=1) != final_op_times(driver_options=reseed)
