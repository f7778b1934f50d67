"""The checks of a run that ended early."""

from __future__ import annotations

import pytest

from tests.support.builders.histories import build_history, fault_op
from weaklink.checker.base.budget import UnlimitedBudget
from weaklink.checker.interface import Verdict
from weaklink.checker.run.faults_applied import FaultsAppliedChecker
from weaklink.harness.check.run_checks import checkers_for_partial_run


@pytest.mark.parametrize(("required", "verdict"), [(True, Verdict.UNKNOWN), (False, Verdict.VALID)])
def test_skipped_fault_matters_only_if_the_plan_requires_it(
    required: bool, verdict: Verdict
) -> None:
    history = build_history(fault_op(1, "kill", fault="kill", state="skipped", reason="no leader"))
    checkers = checkers_for_partial_run({"faults-applied": FaultsAppliedChecker(required=required)})
    assert checkers["faults-applied"].check(history, UnlimitedBudget()).verdict == verdict
