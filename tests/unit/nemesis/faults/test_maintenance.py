"""Tests of what the `maintenance` and `transfer` faults excuse, and what they conflict with."""

from __future__ import annotations

from typing import Any

import pytest

import weaklink
from weaklink.harness.base.errors import UserError
from weaklink.harness.history.history import History
from weaklink.harness.history.op import NEMESIS, fail, info, invoke
from weaklink.nemesis.faults.leadership import LeadershipTransferNemesis
from weaklink.nemesis.faults.maintenance import MaintenanceNemesis
from weaklink.nemesis.faults.program_members import make_admin_action
from weaklink.nemesis.recorded.intervals import find_disturbed_periods
from weaklink.nemesis.runtime.actions import admin_op_result


@pytest.mark.parametrize(("complete", "periods"), [(info, 1), (fail, 0)])
@pytest.mark.parametrize(
    ("fault", "nemesis"),
    [("transfer", LeadershipTransferNemesis()), ("maintenance", MaintenanceNemesis("compact"))],
)
def test_failed_request_excuses_errors_only_if_it_may_have_taken_effect(
    fault: str, nemesis: Any, complete: Any, periods: int
) -> None:
    op = invoke(f"start-{fault}", {"package": fault, "targets": "n1"}, process=NEMESIS)
    action = make_admin_action(fault, "n1")
    completion = nemesis.complete_op(op, [action], [admin_op_result(complete(action.op, "error"))])
    assert len(find_disturbed_periods(History([op, completion]))) == periods


def test_task_that_the_workload_checks_is_rejected() -> None:
    plan = {
        "system": "etcd",
        "driver": "live",
        "workload": "etcd-robustness",
        "nemesis": [{"fault": "maintenance", "task": "compact"}],
    }
    with pytest.raises(UserError, match="'compact' creates or discards revisions"):
        weaklink.run(plan)
