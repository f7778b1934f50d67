"""The unknown runs that `fuzz` tolerates."""

from __future__ import annotations

import pytest

from weaklink.harness.contracts.checker import CheckResult, Verdict
from weaklink.harness.contracts.driver_kind import DriverKind
from weaklink.harness.contracts.findings import Finding
from weaklink.harness.runner.build import load_plan
from weaklink.harness.search.campaign_gaps import BasePlanVerdicts
from weaklink.harness.store.run_result import RunResult, compare_with_expected

PASS = ""


def make_run(code: str) -> RunResult:
    result = CheckResult.unknown(Finding(code, "text")) if code else CheckResult(Verdict.VALID)
    check = compare_with_expected("check", result, {})
    return RunResult(
        "", "", 0, DriverKind.SIM, "", None, {"check": check}, check.exit_code, 0, 0, ""
    )


@pytest.mark.parametrize(
    ("codes", "is_gap"),
    [
        ([PASS, "too-few-operations", "time-limit"], False),
        (["too-few-operations"], True),
        ([PASS, "operation-not-served", PASS], True),
        ([PASS, "a-custom-code"], True),
    ],
)
def test_only_missing_evidence_is_tolerated(codes: list[str], is_gap: bool) -> None:
    verdicts = BasePlanVerdicts(load_plan({"system": "toy", "workload": "register"}))
    for code in codes:
        verdicts.add(make_run(code))
    assert bool(verdicts.find_gaps()) == is_gap
