"""What came of a run: each verdict beside what its plan expects, and what a failure is called."""

from __future__ import annotations

import re
from collections.abc import Mapping
from pathlib import Path
from typing import TYPE_CHECKING, Any

from msgspec import Struct
from msgspec.structs import replace

from weaklink.harness.analysis.state_coverage import Situation
from weaklink.harness.base.error_codes import ErrorCode
from weaklink.harness.base.errors import ErrorInfo
from weaklink.harness.base.exit_codes import EXIT_OK, EXIT_UNKNOWN, EXIT_WRONG
from weaklink.harness.base.notes import RunNote
from weaklink.harness.contracts.checker import Attempt, Quote, Result, Verdict
from weaklink.harness.contracts.driver_kind import DriverKind
from weaklink.harness.contracts.findings import Code, Finding
from weaklink.harness.history.assertions import Reached
from weaklink.harness.store.signature import MAX_SCANNED, Signature, normalize_summary

if TYPE_CHECKING:
    from weaklink.harness.plan.schema import Plan

FIXED = frozenset({"faults-applied"})  # checkers whose expectation no plan can change
OF_THE_END = frozenset({"convergence", "availability"})  # checkers of runs that went on to theirs

_LONGEST = 160  # characters of a headline


class Judged(Struct, frozen=True):
    """A checker's verdict beside what the plan expects of it. `attempts` says of each anomaly how
    far orders get. `headline` is the checker's own, where it has one."""

    verdict: Verdict
    expected: Verdict
    cause: str | None = None
    data: Mapping[str, Any] = {}
    anomalies: tuple[str, ...] = ()  # each in one sentence
    attempts: tuple[tuple[Attempt, ...], ...] = ()
    headline: str = ""
    quotes: tuple[Quote, ...] = ()
    findings: tuple[Finding, ...] = ()
    is_property: bool = False

    def has_code(self, *codes: str) -> bool:
        """Return whether any finding has one of these codes."""
        return any(finding.code in codes for finding in self.findings)

    @property
    def exit(self) -> int:
        """0 as expected, 1 not, 2 unknown (whatever was expected)."""
        if self.verdict == Verdict.UNKNOWN:
            return EXIT_UNKNOWN
        return EXIT_OK if self.verdict == self.expected else EXIT_WRONG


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
    results: Mapping[str, Judged]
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
    situations: frozenset[Situation] = frozenset()
    reached: Mapping[str, Reached] = {}


def expected(name: str, expect: Mapping[str, str]) -> Verdict:
    """What a plan that expects this expects of a checker."""
    return Verdict.VALID if name in FIXED else Verdict(expect.get(name, Verdict.VALID))


def judge_results(results: Mapping[str, Result], plan: Plan) -> dict[str, Judged]:
    """Compare each check's result with what the plan expects."""
    return {
        name: replace(judge(name, result, plan.expect), is_property=name in plan.property_names)
        for name, result in results.items()
    }


def judge(name: str, result: Result, expect: Mapping[str, str]) -> Judged:
    """Compare one check's result with the expected verdicts in `expect`."""
    attempts = tuple(anomaly.attempts for anomaly in result.anomalies)
    return Judged(
        verdict=result.verdict,
        expected=expected(name, expect),
        cause=result.cause,
        data=result.data,
        anomalies=tuple(anomaly.sentence for anomaly in result.anomalies),
        attempts=attempts if any(attempts) else (),
        headline=result.headline or next((anomaly.headline for anomaly in result.anomalies), ""),
        quotes=result.quotes,
        findings=_findings(result),
    )


def _findings(result: Result) -> tuple[Finding, ...]:
    """Return a result's findings, or derive one if a user-defined checker gave only a message."""
    if result.findings or result.verdict == Verdict.VALID:
        return result.findings
    return (custom_finding(str(result.cause or result.headline)),)


def custom_finding(message: str) -> Finding:
    """Return the finding for a message from a user-defined checker."""
    return Code.CUSTOM.finding(message, message=normalize_summary(message) or None)


def failure_signatures(results: Mapping[str, Judged]) -> tuple[Signature, ...]:
    """Return the distinct signatures of the unexpected results, most important first."""
    signatures = []
    for name, judged in decisive(results).items():
        if judged.verdict == Verdict.VALID:
            signatures.append(Signature(name, judged.verdict, Code.EXPECTED_VIOLATION_MISSING))
        else:
            signatures += [Signature.from_finding(name, judged.verdict, f) for f in judged.findings]
    return tuple(dict.fromkeys(signatures))


def headline(results: Mapping[str, Judged]) -> str:
    """What came out otherwise than expected, in one sentence; "" where nothing did."""
    for name, judged in decisive(results).items():
        return capital(finding(name, judged))
    return ""


def unfinished(error: ErrorInfo) -> str:
    """The headline of a run that ended in an error."""
    return f"The run could not be finished: {gist(error.message)}"


def finding(name: str, judged: Judged) -> str:
    """What one checker found, in one short sentence.

    >>> finding("node-crashes", Judged(Verdict.INVALID, Verdict.VALID, "n2 ended with code 1; ..."))
    'n2 ended with code 1'
    >>> finding("lost-writes", Judged(Verdict.UNKNOWN, Verdict.VALID, "nothing was added"))
    'no verdict from the check "lost-writes": nothing was added'
    """
    check = describe_check(name, is_property=judged.is_property)
    if judged.verdict == Verdict.VALID:
        return f"{check} was expected to fail, but nothing wrong was found"
    if judged.verdict == Verdict.UNKNOWN:
        return f"no verdict from {check}: {gist(judged.cause or 'it gave no reason')}"
    said = gist(judged.cause or f"{check} failed")
    if name == "invariants" and not judged.has_code(ErrorCode.NODE_CRASHED):
        said = f"an invariant is broken: {said}"
    return _shortened(judged.headline) or said


def describe_check(name: str, *, is_property: bool) -> str:
    """Return the phrase that refers to a check in a sentence."""
    return f'the {"promise" if is_property else "check"} "{name}"'


def gist(cause: str) -> str:
    """The beginning of a cause, without the details that follow it."""
    return _shortened(cause.strip().partition("\n")[0].partition("; ")[0].rstrip(" :"))


def _shortened(text: str) -> str:
    """The text on one line, cut between two words where it is too long for a headline."""
    line = " ".join(text[:MAX_SCANNED].split())
    return line if len(line) <= _LONGEST else line[: _LONGEST - 3].rsplit(" ", 1)[0] + "..."


def capital(sentence: str) -> str:
    """The sentence with a capital letter, unless it begins with a name.

    >>> capital("a read was stale"), capital("n2 crashed"), capital("getData failed")
    ('A read was stale', 'n2 crashed', 'getData failed')
    """
    return re.sub(r"^[a-z](?=[a-z]*[ :,])", lambda first: first[0].upper(), sentence)


def decisive(results: Mapping[str, Judged]) -> dict[str, Judged]:
    """What came out otherwise than expected, by name, without what says no more: a broken invariant
    ended the run, and beside what is wrong it does not matter what nobody knows."""

    def says_less(name: str) -> tuple[bool, bool, bool, str]:
        one = results[name]  # whose anomalies, if any, say what happened to the data
        return one.verdict != Verdict.INVALID, name in OF_THE_END, not one.anomalies, name

    names = sorted(results, key=says_less)
    wrong = {name: results[name] for name in names if results[name].exit}
    if "invariants" in wrong and wrong["invariants"].verdict == Verdict.INVALID:
        return {"invariants": wrong["invariants"]}
    return {name: one for name, one in wrong.items() if one.verdict != Verdict.UNKNOWN} or wrong
