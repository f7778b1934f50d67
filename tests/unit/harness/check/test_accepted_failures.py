"""Compare the acceptance of a run's failures with the rules in docs/acceptances.md."""

from __future__ import annotations

from itertools import product

import pytest

from weaklink.checker.interface import CheckResult, Verdict, apply_gaps
from weaklink.checker.proof.codes import FindingCode
from weaklink.checker.proof.findings import Finding
from weaklink.checker.proof.gaps import Gap, GapCode
from weaklink.harness.check.accepted_failures import (
    list_new_signatures,
    mark_accepted_checks,
    put_new_finding_first,
)
from weaklink.harness.plan.schema import ComponentSpec, Plan
from weaklink.harness.results.outcomes import (
    CheckOutcome,
    compare_with_expected,
    get_accepted_reason,
)
from weaklink.harness.run.summary import run_signature

PLAN = Plan(name="plan", system=ComponentSpec("toy"), workload=ComponentSpec("register"))
CHECKS = ("invariants", "linearizable", "convergence")
CODES = [(), ("old",), ("new",), ("old", "new"), ("unknown: old",), ("unknown: new",)]
REASONS = {
    f"toy: {check}: {code}": "Issue 7" for check in CHECKS for code in ("old", "unknown: old")
}


def check_run(run: dict[str, tuple[str, ...]], reasons: dict[str, str]) -> dict[str, CheckOutcome]:
    outcomes = {}
    for check, codes in run.items():
        verdict = Verdict.VALID
        if codes:
            verdict = Verdict.UNKNOWN if "unknown" in codes[0] else Verdict.INVALID
        findings = tuple(Finding(code.removeprefix("unknown: "), code) for code in codes)
        result = put_new_finding_first(
            PLAN, check, CheckResult(verdict, findings=findings), reasons
        )
        outcomes[check] = compare_with_expected(check, result, {})
    return mark_accepted_checks(PLAN, outcomes, reasons)


def test_run_is_accepted_exactly_if_it_failed_and_nothing_is_new() -> None:
    for combination in product(CODES, repeat=len(CHECKS)):
        run = dict(zip(CHECKS, combination, strict=True))
        found = {f"toy: {check}: {code}" for check in CHECKS for code in run[check]}
        violations = {signature for signature in found if "unknown" not in signature}
        if any("invariants" in signature for signature in violations):
            found = violations
        new = found - REASONS.keys()

        outcomes = check_run(run, REASONS)
        assert bool(get_accepted_reason(outcomes)) == bool(violations and not new), run
        if violations and new:
            assert run_signature(PLAN, outcomes) in ((new & violations) or new), run
        added = dict.fromkeys(list_new_signatures(PLAN, outcomes), "Issue 8")
        assert added.keys() - REASONS.keys() == (new if violations else set()), run
        assert bool(get_accepted_reason(check_run(run, REASONS | added))) == bool(violations), run


@pytest.mark.parametrize(
    "signature",
    ["raft: linearizable: old", "toy: linearizable", 'toy: linearizable: old(operation="read")'],
)
def test_similar_signature_accepts_nothing(signature: str) -> None:
    assert not get_accepted_reason(check_run({"linearizable": ("old",)}, {signature: "Issue 7"}))


@pytest.mark.parametrize(
    "code", [*GapCode, FindingCode.FAULT_NOT_APPLIED, FindingCode.OPERATION_NEVER_INVOKED]
)
def test_what_did_not_run_is_never_accepted(code: str) -> None:
    skipped = CheckResult.unknown(Finding(str(code), ""))
    if isinstance(code, GapCode):
        skipped = apply_gaps(CheckResult(Verdict.VALID, gaps=(Gap(code, "", ""),)), ())
    outcomes = check_run({"linearizable": ("old",)}, {})
    outcomes["coverage"] = compare_with_expected("coverage", skipped, {})
    assert list_new_signatures(PLAN, outcomes) == ["toy: linearizable: old"]
    reasons = REASONS | {f"toy: coverage: unknown: {code}": "Issue 7"}
    assert not get_accepted_reason(mark_accepted_checks(PLAN, outcomes, reasons))
