"""What came of a run: each verdict beside what its plan expects, and what a failure is called."""

from __future__ import annotations

import re
from collections.abc import Mapping
from pathlib import Path
from typing import TYPE_CHECKING, Any

from msgspec import Struct
from msgspec.structs import replace

from weaklink.harness.analysis.state_coverage import CoveragePoint
from weaklink.harness.base.error_codes import ErrorCode
from weaklink.harness.base.errors import ErrorInfo
from weaklink.harness.base.exit_codes import EXIT_FAILED, EXIT_OK, EXIT_UNKNOWN
from weaklink.harness.base.run_notes import RunNote
from weaklink.harness.contracts.checker import (
    CheckResult,
    LogExcerpt,
    PartialLinearization,
    Verdict,
)
from weaklink.harness.contracts.driver_kind import DriverKind
from weaklink.harness.contracts.findings import Finding, FindingCode
from weaklink.harness.history.antithesis_assertions import AssertionCoverage
from weaklink.harness.store.signature import MAX_SCANNED, FailureSignature, normalize_summary

if TYPE_CHECKING:
    from weaklink.harness.plan.schema import Plan

# checkers whose expectation no plan can change
ALWAYS_EXPECTED_VALID = frozenset({"faults-applied"})
# checkers of runs that went on to theirs
END_OF_RUN_CHECKS = frozenset({"convergence", "availability"})

_MAX_HEADLINE_LENGTH = 160  # characters of a headline


class CheckOutcome(Struct, frozen=True):
    """A checker's verdict beside what the plan expects of it. `attempts` says of each anomaly how
    far orders get. `headline` is the checker's own, where it has one."""

    verdict: Verdict
    expected: Verdict
    cause: str | None = None
    data: Mapping[str, Any] = {}
    anomalies: tuple[str, ...] = ()  # each in one sentence
    attempts: tuple[tuple[PartialLinearization, ...], ...] = ()
    headline: str = ""
    quotes: tuple[LogExcerpt, ...] = ()
    findings: tuple[Finding, ...] = ()
    is_property: bool = False

    def has_code(self, *codes: str) -> bool:
        """Return whether any finding has one of these codes."""
        return any(finding.code in codes for finding in self.findings)

    @property
    def exit_code(self) -> int:
        """0 as expected, 1 not, 2 unknown (whatever was expected)."""
        if self.verdict == Verdict.UNKNOWN:
            return EXIT_UNKNOWN
        return EXIT_OK if self.verdict == self.expected else EXIT_FAILED


class RunResult(Struct, frozen=True):
    """What came of one run. `folder` is None where nothing was kept; `notes` are things the user
    should know (a picture that could not be drawn, a node that ended by itself). `stopped` says why
    the run was ended before its time, None where it was not. `situations` are those it was in.
    `error` is what prevented the run from finishing, if anything did.
    `failure` is what went wrong, called alike over plans, seeds and nights; "" where nothing did.
    `headline` says it of this run, in one sentence. `reached` says of each of the nodes' assertions
    how far the run got with it (checker.run.said.reached).
    """

    plan: str
    title: str
    seed: int
    driver: DriverKind
    started: str
    folder: Path | None
    results: Mapping[str, CheckOutcome]
    exit: int
    duration_s: float
    ops: int
    command: str
    failure: str = ""
    headline: str = ""
    figures: Mapping[str, Any] = {}
    notes: tuple[RunNote, ...] = ()
    error: ErrorInfo | None = None
    stopped: str | None = None
    situations: frozenset[CoveragePoint] = frozenset()
    reached: Mapping[str, AssertionCoverage] = {}


def get_expected_verdict(name: str, expect: Mapping[str, str]) -> Verdict:
    """What a plan that expects this expects of a checker."""
    return (
        Verdict.VALID if name in ALWAYS_EXPECTED_VALID else Verdict(expect.get(name, Verdict.VALID))
    )


def compare_all_with_expected(
    results: Mapping[str, CheckResult], plan: Plan
) -> dict[str, CheckOutcome]:
    """Compare each check's result with what the plan expects."""
    return {
        name: replace(
            compare_with_expected(name, result, plan.expect),
            is_property=name in plan.property_names,
        )
        for name, result in results.items()
    }


def compare_with_expected(
    name: str, result: CheckResult, expect: Mapping[str, str]
) -> CheckOutcome:
    """Compare one check's result with the expected verdicts in `expect`."""
    attempts = tuple(anomaly.partial_linearizations for anomaly in result.anomalies)
    return CheckOutcome(
        verdict=result.verdict,
        expected=get_expected_verdict(name, expect),
        cause=result.cause,
        data=result.data,
        anomalies=tuple(anomaly.description for anomaly in result.anomalies),
        attempts=attempts if any(attempts) else (),
        headline=result.headline or next((anomaly.headline for anomaly in result.anomalies), ""),
        quotes=result.quotes,
        findings=_get_findings(result),
    )


def _get_findings(result: CheckResult) -> tuple[Finding, ...]:
    """Return a result's findings, or derive one if a user-defined checker gave only a message."""
    if result.findings or result.verdict == Verdict.VALID:
        return result.findings
    return (make_custom_finding(str(result.cause or result.headline)),)


def make_custom_finding(message: str) -> Finding:
    """Return the finding for a message from a user-defined checker."""
    return FindingCode.CUSTOM.finding(message, message=normalize_summary(message) or None)


def failure_signatures(outcomes: Mapping[str, CheckOutcome]) -> tuple[FailureSignature, ...]:
    """Return the distinct signatures of the unexpected results, most important first."""
    signatures = []
    for name, outcome in primary_failures(outcomes).items():
        if outcome.verdict == Verdict.VALID:
            signatures.append(
                FailureSignature(name, outcome.verdict, FindingCode.EXPECTED_VIOLATION_MISSING)
            )
        else:
            signatures += [
                FailureSignature.from_finding(name, outcome.verdict, f) for f in outcome.findings
            ]
    return tuple(dict.fromkeys(signatures))


def format_headline(outcomes: Mapping[str, CheckOutcome]) -> str:
    """What came out otherwise than expected, in one sentence; "" where nothing did."""
    for name, outcome in primary_failures(outcomes).items():
        return capitalize_sentence(describe_outcome(name, outcome))
    return ""


def format_error_headline(error: ErrorInfo) -> str:
    """The headline of a run that ended in an error."""
    return f"The run could not be finished: {first_clause(error.message)}"


def describe_outcome(name: str, outcome: CheckOutcome) -> str:
    """What one checker found, in one short sentence.

    >>> describe_outcome("node-crashes", CheckOutcome(Verdict.INVALID, Verdict.VALID, "n2 ended with code 1; ..."))
    'n2 ended with code 1'
    >>> describe_outcome("lost-writes", CheckOutcome(Verdict.UNKNOWN, Verdict.VALID, "nothing was added"))
    'no verdict from the check "lost-writes": nothing was added'
    """
    check = describe_check(name, is_property=outcome.is_property)
    if outcome.verdict == Verdict.VALID:
        return f"{check} was expected to fail, but nothing wrong was found"
    if outcome.verdict == Verdict.UNKNOWN:
        return f"no verdict from {check}: {first_clause(outcome.cause or 'it gave no reason')}"
    summary = first_clause(outcome.cause or f"{check} failed")
    if name == "invariants" and not outcome.has_code(ErrorCode.NODE_CRASHED):
        summary = f"an invariant is broken: {summary}"
    return _truncate_headline(outcome.headline) or summary


def describe_check(name: str, *, is_property: bool) -> str:
    """Return the phrase that refers to a check in a sentence."""
    return f'the {"promise" if is_property else "check"} "{name}"'


def first_clause(message: str) -> str:
    """The beginning of a cause, without the details that follow it."""
    return _truncate_headline(message.strip().partition("\n")[0].partition("; ")[0].rstrip(" :"))


def _truncate_headline(text: str) -> str:
    """The text on one line, cut between two words where it is too long for a headline."""
    line = " ".join(text[:MAX_SCANNED].split())
    return (
        line
        if len(line) <= _MAX_HEADLINE_LENGTH
        else line[: _MAX_HEADLINE_LENGTH - 3].rsplit(" ", 1)[0] + "..."
    )


def capitalize_sentence(sentence: str) -> str:
    """The sentence with a capital letter, unless it begins with a name.

    >>> capitalize_sentence("a read was stale"), capitalize_sentence("n2 crashed"), capitalize_sentence("getData failed")
    ('A read was stale', 'n2 crashed', 'getData failed')
    """
    return re.sub(r"^[a-z](?=[a-z]*[ :,])", lambda first: first[0].upper(), sentence)


def primary_failures(outcomes: Mapping[str, CheckOutcome]) -> dict[str, CheckOutcome]:
    """What came out otherwise than expected, by name, without what says no more: a broken invariant
    ended the run, and beside what is wrong it does not matter what nobody knows."""

    def priority(name: str) -> tuple[bool, bool, bool, str]:
        outcome = outcomes[name]  # whose anomalies, if any, say what happened to the data
        return (
            outcome.verdict != Verdict.INVALID,
            name in END_OF_RUN_CHECKS,
            not outcome.anomalies,
            name,
        )

    names = sorted(outcomes, key=priority)
    unexpected = {name: outcomes[name] for name in names if outcomes[name].exit_code}
    if "invariants" in unexpected and unexpected["invariants"].verdict == Verdict.INVALID:
        return {"invariants": unexpected["invariants"]}
    return {
        name: outcome for name, outcome in unexpected.items() if outcome.verdict != Verdict.UNKNOWN
    } or unexpected
