"""Tests for the comparison of results with a plan, and for the choice of a run's signature."""

from __future__ import annotations

import pytest

from tests.support.paths import ROOT
from weaklink.harness.contracts.checker import Result, Verdict
from weaklink.harness.contracts.findings import Code, Finding
from weaklink.harness.plan.parser import read_plan
from weaklink.harness.store.run_result import (
    Judged,
    failure_signatures,
    headline,
    judge,
    judge_results,
)


def signatures(expect: dict[str, str] | None = None, **results: Result) -> list[str]:
    judged = {name: judge(name, result, expect or {}) for name, result in results.items()}
    return [str(signature) for signature in failure_signatures(judged)]


def invalid(*codes: str) -> Result:
    return Result(Verdict.INVALID, "text", findings=tuple(Finding(code, "text") for code in codes))


def test_expected_results_have_no_signature() -> None:
    assert signatures({"set": "invalid"}, set=invalid("lost"), stats=Result(Verdict.VALID)) == []


def test_unknown_verdict_is_a_failure_even_if_expected() -> None:
    unknown = Result.unknown(Code.NO_FINAL_READ.finding("text"))
    assert signatures({"set": "unknown"}, set=unknown) == ["set: unknown: no-final-read"]


def test_each_distinct_finding_has_one_signature() -> None:
    assert signatures(set=invalid("lost", "lost", "extra")) == ["set: lost", "set: extra"]


def test_violated_invariant_hides_other_failures() -> None:
    assert signatures(set=invalid("lost"), invariants=invalid("a")) == ["invariants: a"]


def test_violation_hides_unknown_verdicts() -> None:
    behind = Result.unknown(Code.REPLICA_BEHIND.finding("text"))
    assert signatures(convergence=behind, set=invalid("lost")) == ["set: lost"]


def test_safety_violation_precedes_end_of_run_checks() -> None:
    found = signatures(convergence=invalid("diverged"), set=invalid("lost"))
    assert found == ["set: lost", "convergence: diverged"]


def test_violation_precedes_missing_expected_violation() -> None:
    found = signatures({"a": "invalid"}, a=Result(Verdict.VALID), set=invalid("lost"))
    assert found == ["set: lost", "a: expected-violation-missing"]


def test_custom_checker_is_identified_by_its_normalized_message() -> None:
    first, second, other = (
        signatures(mine=Result("invalid", message))  # type: ignore[arg-type]
        for message in ("silent: {'n1'}", "silent: {'n2', 'n3'}", "n1 answered 2 times")
    )
    assert first == second == ['mine: custom(message="silent")']
    assert other == ['mine: custom(message="node answered # times")']
    assert signatures(mine=Result(Verdict.UNKNOWN)) == ["mine: unknown: custom"]


def test_result_rejects_an_unrecognized_verdict() -> None:
    with pytest.raises(ValueError, match="maybe"):
        Result("maybe")  # type: ignore[arg-type]


def test_violation_with_a_counterexample_provides_the_headline() -> None:
    said = Judged(Verdict.INVALID, Verdict.VALID, "an assertion failed")
    lost = Judged(Verdict.INVALID, Verdict.VALID, "3 of 9 missing", anomalies=("3 of 9 missing",))
    assert headline({"assertions": said, "each job is done": lost}) == "3 of 9 missing"


def test_only_the_plans_properties_are_marked_as_properties() -> None:
    plan = read_plan(ROOT / "docs/examples/shop.yaml")
    names = ["no order is charged twice", "my own checker"]
    judged = judge_results(dict.fromkeys(names, Result(Verdict.VALID)), plan)
    assert [judged[name].is_property for name in names] == [True, False]
