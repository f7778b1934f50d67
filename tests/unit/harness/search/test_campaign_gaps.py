"""The unknown runs that `fuzz` tolerates."""

from __future__ import annotations

import pytest
from msgspec.structs import replace

from weaklink.harness.contracts.checker import CheckResult, Verdict
from weaklink.harness.contracts.driver_kind import DriverKind
from weaklink.harness.contracts.findings import Finding
from weaklink.harness.runner.build import load_plan
from weaklink.harness.search.campaign_gaps import BasePlanVerdicts, CampaignOperations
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


@pytest.mark.parametrize(
    ("writes", "thresholds", "is_gap"),
    [
        ([{"info": 6}, {"fail": 6}], {}, True),
        ([{"info": 60}, {"ok": 1}], {}, False),
        ([{"info": 6}], {}, False),
        ([{"info": 60}], {"min_ok_ops": 0}, False),
    ],
)
def test_operation_must_succeed_in_some_run(
    writes: list[dict[str, int]], thresholds: dict[str, int], is_gap: bool
) -> None:
    base = load_plan({"system": "toy", "workload": "register", "thresholds": thresholds})
    operations = CampaignOperations()
    for counts in writes:
        stats = CheckResult(Verdict.VALID, None, {"by_f": {"read": {"ok": 50}, "write": counts}})
        results = {"stats": compare_with_expected("stats", stats, {})}
        operations.add(base, replace(make_run(PASS), results=results))
    assert [gap.code for gap in operations.find_gaps()] == ["operation-not-tested"] * is_gap
