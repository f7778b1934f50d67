"""What came of a run: each verdict beside what its plan expects, and what a failure is called."""

from __future__ import annotations

import re
from collections.abc import Mapping
from pathlib import Path
from typing import Any

from msgspec import Struct

from weaklink.harness.analysis.state_coverage import Situation
from weaklink.harness.base.error_codes import ErrorCode
from weaklink.harness.base.errors import ErrorInfo
from weaklink.harness.base.exit_codes import EXIT_OK, EXIT_UNKNOWN, EXIT_WRONG
from weaklink.harness.base.notes import RunNote
from weaklink.harness.contracts.checker import Attempt, Quote, Result, Verdict
from weaklink.harness.contracts.driver_kind import DriverKind
from weaklink.harness.contracts.findings import Finding
from weaklink.harness.history.assertions import Reached
from weaklink.harness.store.signature import LOOKED_AT, reason

FIXED = frozenset({"faults"})  # checkers whose expectation no plan can change
OF_THE_END = frozenset({"convergence", "availability"})  # checkers of runs that went on to theirs
_OF_THE_CODE = ("invariants", "nodes")  # checkers whose causes are in the words of the system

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


def judge(name: str, result: Result, expect: Mapping[str, str]) -> Judged:
    """A result beside what a plan expects of its checker."""
    sentences = tuple(anomaly.sentence for anomaly in result.anomalies)
    tried = tuple(anomaly.attempts for anomaly in result.anomalies)
    attempts = tried if any(tried) else ()
    said = result.headline or next((anomaly.headline for anomaly in result.anomalies), "")
    wanted = expected(name, expect)
    return Judged(
        result.verdict,
        wanted,
        result.cause,
        result.data,
        sentences,
        attempts,
        said,
        result.quotes,
        result.findings,
    )


def wrongs(results: Mapping[str, Judged]) -> tuple[str, ...]:
    """All that came out otherwise than expected, without what differs from seed to seed; first what
    says most: `linearizable: read returned #, which nobody had written`."""
    return tuple(
        dict.fromkeys(
            f"{name}{' not known' if judged.verdict == Verdict.UNKNOWN else ''}: {text}"
            for name, judged in decisive(results).items()
            for text in _kinds(name, judged)
        )
    )


def _kinds(name: str, judged: Judged) -> list[str]:
    """What one checker's failures are called. Those that quote a node say it themselves."""
    texts = (judged.cause or f"it is {judged.verdict}", *judged.anomalies)
    said = [quote.kind for quote in judged.quotes]
    return said or [reason(text, whole=name in _OF_THE_CODE) for text in texts]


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

    >>> finding("nodes", Judged(Verdict.INVALID, Verdict.VALID, "n2 ended with code 1; ..."))
    'n2 ended with code 1'
    >>> finding("lost", Judged(Verdict.UNKNOWN, Verdict.VALID, "nothing was added"))
    'no verdict from the check "lost": nothing was added'
    """
    check = called(name)
    if judged.verdict == Verdict.VALID:
        return f"{check} was expected to fail, but nothing wrong was found"
    if judged.verdict == Verdict.UNKNOWN:
        return f"no verdict from {check}: {gist(judged.cause or 'it gave no reason')}"
    said = gist(judged.cause or f"{check} failed")
    if name == "invariants" and not judged.has_code(ErrorCode.NODE_CRASHED):
        said = f"an invariant is broken: {said}"
    return _shortened(judged.headline) or said


def called(name: str) -> str:
    """A checker in a sentence. The name of a user's promise is a sentence itself."""
    return f'the {"promise" if " " in name else "check"} "{name}"'


def gist(cause: str) -> str:
    """The beginning of a cause, without the details that follow it."""
    return _shortened(cause.strip().partition("\n")[0].partition("; ")[0].rstrip(" :"))


def _shortened(text: str) -> str:
    """The text on one line, cut between two words where it is too long for a headline."""
    line = " ".join(text[:LOOKED_AT].split())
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
