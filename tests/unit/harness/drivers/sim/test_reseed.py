"""With `reseed`, what is drawn at one time does not depend on what was drawn before."""

from __future__ import annotations

from collections.abc import Sequence
from typing import Any

from weaklink.harness.base.durations import SECOND
from weaklink.harness.history.op import Op
from weaklink.harness.runner.build import load_plan
from weaklink.harness.runner.run import run_plan
from weaklink.harness.runner.run_options import RunOptions

COPIES = {"fault": "packet", "targets": "all", "duplicate": 0.5, "at": "1s", "duration": "100ms"}
PLAN = {"system": "toy", "workload": "register", "time_limit": "2s", "rate": 50, "recovery_time": 0}


def late_times(**changes: Any) -> list[int]:
    """When operations began and ended in the last half second."""
    seen: list[Sequence[Op]] = []
    run_plan(load_plan(PLAN | changes), RunOptions(on_status=lambda _, ops: seen.append(ops)))
    return [op.time for op in seen[0] if op.is_client and 1.5 * SECOND < op.time < 2 * SECOND]


def test_a_fault_less_leaves_later_messages_as_they_were() -> None:
    steady = {"reseed": "25ms"}
    assert late_times(nemesis=[COPIES], driver_options=steady) == late_times(driver_options=steady)
    assert late_times(nemesis=[COPIES]) != late_times()
    assert late_times(driver_options=steady, seed=1) != late_times(driver_options=steady)
