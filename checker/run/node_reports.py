"""What nodes say of themselves: their roles, forbidden lines of their logs, and their assertions.

All three are lines of the history that complete no operation (harness.history.op.seen).
"""

from __future__ import annotations

import re
from collections.abc import Iterable, Mapping
from contextlib import suppress
from typing import Any, NamedTuple, TypeVar

import msgspec
from msgspec import UNSET, Struct
from msgspec.structs import replace

from weaklink.checker.base.op_queries import grouped
from weaklink.harness.analysis.fault_intervals import events, fault_words, intervals, role_of
from weaklink.harness.base.durations import Nanos, show
from weaklink.harness.contracts.checker import Budget, Checker, Quote, Result, Verdict
from weaklink.harness.contracts.findings import Code, Finding
from weaklink.harness.history.assertions import (
    ALWAYS_OR_UNREACHABLE,
    NEVER_REACHED,
    NEVER_TRUE,
    SEEN,
    SOMETIMES,
    UNREACHABLE,
    Assertion,
    Reached,
    add,
    unseen,
)
from weaklink.harness.history.history import History
from weaklink.harness.history.op import ASSERTION, LOGGED, NO_TERM, Op

T = TypeVar("T")

ROLES, LOGS, ASSERTIONS = "single-leader", "logs", "assertions"  # the checkers' names
NOTHING = {  # why one of them had nothing to judge
    ROLES: "no node said that it leads a term",
    LOGS: "no line is forbidden: say which with `logs: {forbid: [...]}`",
    ASSERTIONS: "no node wrote an assertion",
}
MOST = 20  # quotes of one checker


class _Report(NamedTuple):
    finding: Finding
    quote: Quote


def beside(
    checkers: Mapping[str, Checker], history: History, *, has_patterns: bool = False
) -> dict[str, Checker]:
    """These checkers, and after them those for which nodes have said something. A run that
    `has_patterns` for its logs is judged by them even if none matched."""
    due: list[tuple[Checker, object]] = [
        (Roles(), _claims(history)),
        (Logs(), has_patterns or history.watched(LOGGED)),
        (Assertions(), history.watched(ASSERTION)),
    ]
    more = {one.name: one for one, is_due in due if is_due and one.name not in checkers}
    return {**checkers, **more}


class Roles:
    """No two nodes lead the same term of the same group, whenever they say so. A node that leads an
    old term may not have heard of the new one yet: that is no error.

    Terms may begin again when a disk is wiped or a backup is restored, so what was said before such
    a fault is not held against what is said after it.
    """

    name = ROLES

    def check(self, history: History, budget: Budget) -> Result:
        """Invalid with the first term that had a second leader."""
        forgets = [
            (event.asked, history.end if event.done is None else event.done)
            for event in events(history)
            if event.f == "restore" or event.proof.get("wiped")
        ]
        terms: dict[tuple[int, int, int], dict[str, Op]] = {}  # each leader's first claim
        for op in _claims(history):
            if not any(start <= op.time <= end for start, end in forgets):
                age = sum(end < op.time for _, end in forgets)
                _, term, group = role_of(op) or ("", 0, 0)
                terms.setdefault((age, group, term), {}).setdefault(str(op.node), op)
        twice = [(term, [*ops.values()]) for (_, _, term), ops in terms.items() if len(ops) > 1]
        reports = [_two_leaders(history, term, *ops[:2]) for term, ops in twice[:1]]
        return _result(history, reports, {"terms": len(terms), "with_two_leaders": len(twice)})


def _claims(history: History) -> list[Op]:
    """The lines in which a node says that it won the election of a term. Term 0 is no term."""
    return [
        op
        for op in history.watched("role")
        if (role := role_of(op)) and role[0] == "leader" and role[1]
        if op.node is not UNSET and NO_TERM not in op.value
    ]


def _two_leaders(history: History, term: int, first: Op, second: Op) -> _Report:
    def said(op: Op) -> str:
        when = f"at {show(op.time)}, " * history.timed
        return f"{when}{op.node} said that it leads term {term}"

    sentence = f"{first.node} and {second.node} both led term {term}"
    return _Report(
        Code.TWO_LEADERS.finding(sentence, term=term, nodes=[first.node, second.node]),
        Quote(sentence, str(second.node), second.time, (said(first), said(second))),
    )


class _Match(Struct):
    """The first line of a node's log that matches a pattern, and how many do."""

    pattern: str
    at: Nanos
    number: int
    text: str
    before: list[str]
    after: list[str]
    count: int


class Logs:
    """No node has logged a line that its plan or its system forbids."""

    name = LOGS

    def check(self, history: History, budget: Budget) -> Result:
        """Invalid with the first match of each pattern; unknown where a log could not be read."""
        lines = history.watched(LOGGED)
        reports = [_logged(str(op.node), match) for op, match in _values(lines, _Match)]
        return _result(history, reports, {}, lines)


def _logged(node: str, match: _Match) -> _Report:
    first = match.number - len(match.before)
    lines = [
        f"{'>' if number == match.number else ' '} {number:>4}  {text}"
        for number, text in enumerate([*match.before, match.text, *match.after], first)
    ]
    often = f", the first of {match.count:,} lines that match" if match.count > 1 else ""
    is_plain = re.fullmatch(r"[^\\.^$*+?()\[\]{}|]*", match.pattern)
    what = f'"{match.pattern}"' if is_plain else f'a line that matches "{match.pattern}"'
    sentence, source = f"{node} logged {what}", f"{node}/node.log, line {match.number}{often}:"
    fields = {"pattern": match.pattern, "line": match.number, "count": match.count}
    return _Report(
        Code.FORBIDDEN_LOG_LINE.finding(sentence, **fields),
        Quote(sentence, node, match.at, (source, *lines)),
    )


class _Asserted(Assertion, frozen=True):
    at: Nanos = 0


class Assertions:
    """No `always` was false, and no `unreachable` was reached. What was never true or never reached
    is no error, since another run may get there: it is in the figures."""

    name = ASSERTIONS

    def check(self, history: History, budget: Budget) -> Result:
        """Invalid with the first failure of each assertion."""
        lines = history.watched(ASSERTION)
        said = _values(lines, _Asserted)
        reports = [_failed(str(op.node), one) for op, one in said if one.has_failed]
        data = {"assertions": len({one.message for _, one in said}), **unseen(reached(history))}
        return _result(history, reports, data, lines)


def _failed(node: str, one: _Asserted) -> _Report:
    what = "was reached" if one.kind == UNREACHABLE else "failed"
    name = f'the {"unreachable code" if one.kind == UNREACHABLE else "assertion"} "{one.message}"'
    lines = [f"{one.kind} at {one.where}"] * bool(one.where)
    lines += [f"details: {one.details}"] * bool(one.details)
    code = Code.UNREACHABLE_REACHED if one.kind == UNREACHABLE else Code.ASSERTION_FAILED
    sentence = f"{name} {what} on {node}"
    return _Report(
        code.finding(sentence, assertion=one.message), Quote(sentence, node, one.at, tuple(lines))
    )


def reached(history: History) -> dict[str, Reached]:
    """How far a run got with each assertion that has to be reached, by its message: SEEN,
    NEVER_TRUE or NEVER_REACHED."""
    states: dict[str, Reached] = {}
    for _, one in _values(history.watched(ASSERTION), _Asserted):
        if one.kind not in (ALWAYS_OR_UNREACHABLE, UNREACHABLE):
            state = NEVER_TRUE if one.kind == SOMETIMES and not one.holds else SEEN
            add(states, {one.message: NEVER_REACHED if one.holds is None else state})
    return states


def _values(lines: Iterable[Op], type: type[T]) -> list[tuple[Op, T]]:
    """The lines with their values. Others may have lines of the same f, which are left out."""
    found = []
    for op in lines:
        with suppress(msgspec.ValidationError):
            found.append((op, msgspec.convert(op.value, type)))
    return found


def _result(
    history: History, reports: Iterable[_Report], data: dict[str, Any], lines: Iterable[Op] = ()
) -> Result:
    """Return an invalid result with the earliest report of each failure.

    Without reports, the verdict is unknown if one of `lines` records a read error.
    """
    by_failure = grouped(
        sorted(reports, key=lambda report: report.quote.time),
        lambda report: (report.finding.code, *report.finding.identity.values()),
    )
    findings, quotes = [], []
    for group in [*by_failure.values()][:MOST]:
        finding, quote = group[0]
        details = {**finding.details, "node": quote.node, "time_ns": quote.time}
        findings.append(replace(finding, details=details))
        quotes.append(_in_full(history, *(report.quote for report in group)))
    if findings:
        return Result(
            Verdict.INVALID,
            quotes[0].sentence,
            data,
            headline=findings[0].message,
            quotes=tuple(quotes),
            findings=tuple(findings),
        )
    if error := next((str(op.error) for op in lines if op.error is not UNSET), None):
        return Result.unknown(Code.NODE_REPORT_UNREADABLE.finding(error), data)
    return Result(Verdict.VALID, None, data)


def _in_full(history: History, quote: Quote, *later: Quote) -> Quote:
    """A quote with its time, the fault in force then, and the other nodes that said the same."""
    when = f" at {show(quote.time)}" if quote.time else " while the nodes started"
    when += fault_words(intervals(history), quote.time, quote.time, node=quote.node)
    others = [f"the same on {', '.join(one.node for one in later)}"] * bool(later)
    sentence = quote.sentence + when * history.timed
    return replace(quote, sentence=sentence, lines=(*quote.lines, *others))
