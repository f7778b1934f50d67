"""Tests for the comparison of results with a plan, and for the choice of a run's signature."""

from __future__ import annotations

import pytest

from weaklink.checker.interface import CheckResult, Verdict
from weaklink.checker.proof.codes import FindingCode
from weaklink.checker.proof.findings import Finding
from weaklink.harness.results.headlines import format_headline
from weaklink.harness.results.outcomes import (
    CheckOutcome,
    compare_with_expected,
    failure_signatures,
)


def signature_strings(expect: dict[str, str] | None = None, **results: CheckResult) -> list[str]:
    checked = {
        name: compare_with_expected(name, result, expect or {}) for name, result in results.items()
    }
    return [str(signature) for signature in failure_signatures(checked)]


def invalid_result(*codes: str) -> CheckResult:
    return CheckResult(
        Verdict.INVALID, "text", findings=tuple(Finding(code, "text") for code in codes)
    )


def test_expected_results_have_no_signature() -> None:
    assert (
        signature_strings(
            {"set": "invalid"}, set=invalid_result("lost"), stats=CheckResult(Verdict.VALID)
        )
        == []
    )


def test_unknown_verdict_is_a_failure_even_if_expected() -> None:
    unknown = CheckResult.unknown(FindingCode.NO_FINAL_READ.finding("text"))
    assert signature_strings({"set": "unknown"}, set=unknown) == ["set: unknown: no-final-read"]


def test_each_distinct_finding_has_one_signature() -> None:
    assert signature_strings(set=invalid_result("lost", "lost", "extra")) == [
        "set: lost",
        "set: extra",
    ]


def test_violated_invariant_hides_other_failures() -> None:
    assert signature_strings(set=invalid_result("lost"), invariants=invalid_result("a")) == [
        "invariants: a"
    ]


def test_violation_hides_unknown_verdicts() -> None:
    behind = CheckResult.unknown(FindingCode.REPLICA_BEHIND.finding("text"))
    assert signature_strings(convergence=behind, set=invalid_result("lost")) == ["set: lost"]


def test_safety_violation_precedes_end_of_run_checks() -> None:
    actual = signature_strings(convergence=invalid_result("diverged"), set=invalid_result("lost"))
    assert actual == ["set: lost", "convergence: diverged"]


def test_violation_precedes_missing_expected_violation() -> None:
    actual = signature_strings(
        {"a": "invalid"}, a=CheckResult(Verdict.VALID), set=invalid_result("lost")
    )
    assert actual == ["set: lost", "a: expected-violation-missing"]


def test_custom_checker_is_identified_by_its_normalized_message() -> None:
    first, second, other = (
        signature_strings(mine=CheckResult("invalid", message))  # type: ignore[arg-type]
        for message in ("silent: {'n1'}", "silent: {'n2', 'n3'}", "n1 answered 2 times")
    )
    assert first == second == ['mine: custom(message="silent")']
    assert other == ['mine: custom(message="node answered # times")']
    assert signature_strings(mine=CheckResult(Verdict.UNKNOWN)) == ["mine: unknown: custom"]


def test_result_rejects_an_unrecognized_verdict() -> None:
    with pytest.raises(ValueError, match="maybe"):
        CheckResult("maybe")  # type: ignore[arg-type]


def test_violation_with_a_counterexample_provides_the_headline() -> None:
    assertion = CheckOutcome(Verdict.INVALID, Verdict.VALID, "an assertion failed")
    lost = CheckOutcome(
        Verdict.INVALID, Verdict.VALID, "3 of 9 missing", anomalies=("3 of 9 missing",)
    )
    assert format_headline({"assertions": assertion, "each job is done": lost}) == "3 of 9 missing"
