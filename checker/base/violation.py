"""How a checker says what broke.

It names a `Rule`, with its headline, beside the code that looks for it. Where the rule is broken it
makes a `Violation`. `result_of` turns violations into the verdict, and `anomaly` draws each.
Linearizability is the exception: its anomalies are made in checker/linearizability/explain.
"""

from __future__ import annotations

from collections import Counter
from collections.abc import Iterable, Mapping, Sequence
from typing import Any

from msgspec import UNSET, Struct
from msgspec.structs import replace

from weaklink.checker.base.op_queries import when_over
from weaklink.harness.analysis.fault_intervals import (
    FaultInterval,
    around_acknowledgement,
    background,
    fault_words,
)
from weaklink.harness.base.durations import Nanos, show
from weaklink.harness.contracts.checker import Anomaly, Edge, Result, Verdict
from weaklink.harness.contracts.findings import Code, Finding
from weaklink.harness.history import formatting
from weaklink.harness.history.formatting import zxid
from weaklink.harness.history.history import Call, History
from weaklink.harness.history.op import WATCH

DRAWN = 5  # violations that get a picture, of a checker that finds many
MOST_OPS = 400  # of a window, nearest to the operation that is wrong


class Rule(Struct, frozen=True):
    """A way in which a history can be wrong.

    Attributes:
        code: The code of the findings for this rule.
        name: The label of the offending operation in plots, such as "lost update".
        headline: A one-sentence summary of what happened to the user's data.
        clause: The rule's number in the checker's specification, such as "Z8".
    """

    code: Code
    name: str
    headline: str
    clause: str = ""


class Violation(Struct, frozen=True):
    """A broken rule, and what happened in `words`.

    `at` is the operation that cannot be right; without one there is no picture. `core` are the
    other operations that show it, and `edges` say why each comes before another. `line` is the
    place in the history at which it was complete, where that matters: a watch event there is drawn
    too. `lost` is an operation that was acknowledged and left no trace. Operations on the key of
    `at` are drawn around it, or those on `all_keys`. `fields` are added to the finding. The
    other attributes are those of `Anomaly`.
    """

    rule: Rule
    words: str
    at: Call | None = None
    core: Sequence[Call] = ()
    edges: Sequence[Edge] = ()
    line: int = -1
    notes: Sequence[str] = ()
    lost: Call | None = None
    all_keys: bool = False
    places: Sequence[tuple[int, str]] = ()
    alike: Sequence[int] = ()
    kind: str = ""
    fields: Mapping[str, Any] = {}

    @property
    def finding(self) -> Finding:
        """The violation as a finding."""
        location = location_fields(self.at) if self.at else {}
        return self.rule.code.finding(self.words, **{**location, **self.fields})

    @property
    def named(self) -> Violation:
        """The same, with the rule's name before its words."""
        return replace(self, words=f"{self.rule.name}: {self.words}")


def location_fields(call: Call) -> dict[str, Any]:
    """Return the fields of a finding that locate an operation in its history."""
    return {
        "index": call.invoke.index,
        "key": None if call.invoke.key is UNSET else call.invoke.key,
        "node": call.served_by or None,
        "time_ns": call.end,
    }


def result_of(
    history: History | None,
    violations: Sequence[Violation],
    data: dict[str, Any],
    lacks: Finding | None = None,
    *,
    cause: str = "",
    headline: str = "",
) -> Result:
    """Invalid if there are violations, else unknown if the history `lacks` something, else valid.

    Each violation is drawn if it has an operation. The first one gives the `cause` and the
    `headline`, unless they are given.
    """
    if not violations:
        return Result.unknown(lacks, data) if lacks else Result(Verdict.VALID, None, data)
    drawn: tuple[Anomaly, ...] = ()
    if history is not None and (shown := [one for one in violations if one.at]):
        faults = background(history)
        drawn = tuple(anomaly(history, one, faults) for one in shown)
    first = violations[0]
    return Result(
        Verdict.INVALID,
        cause or first.words,
        data,
        drawn,
        headline or first.rule.headline,
        findings=tuple(one.finding for one in violations),
    )


def counted(
    history: History,
    violations: Iterable[Violation],
    data: dict[str, Any],
    lacks: Finding | None = None,
) -> Result:
    """As `result_of` with the violation whose operation was over first. All are counted, by the
    names of their rules, in `data["broken"]`."""
    ordered = sorted(violations, key=lambda one: when_over(one.at) if one.at else ())
    times = data["broken"] = dict(Counter(one.rule.name for one in ordered))
    if not ordered:
        return result_of(history, [], data, lacks)
    first = ordered[0].named
    cause = first.words + in_all(len(ordered), "in all")
    headline = first.rule.headline + in_all(times[first.rule.name], "times")
    return result_of(history, [first], data, cause=cause, headline=headline)


def of_wrong_keys(anomalies: Sequence[Anomaly], count: int, data: dict[str, Any]) -> Result:
    """An invalid result with the anomalies of the first of so many keys that are wrong."""
    headline = anomalies[0].headline + of_keys(anomalies[0].key, count)
    findings = tuple(one.finding for one in anomalies if one.finding)
    result = Result(Verdict.INVALID, None, data, tuple(anomalies), headline, findings=findings)
    return with_others(result, count - 1, "key", "keys")


def with_others(result: Result, count: int, one: str, several: str) -> Result:
    """An invalid result whose cause is the sentence of its first picture, and how many violations
    there are besides. These are called `one`, or `several`."""
    more = f" (and {count:,} more {one if count == 1 else several})" if count else ""
    return replace(result, cause=result.anomalies[0].sentence + more)


def anomaly(history: History, violation: Violation, faults: Sequence[FaultInterval]) -> Anomaly:
    """The picture of a violation that has an operation. Its sentence ends with the one of the
    `faults` that was in force, if one was."""
    at, line = violation.at, violation.line
    assert at is not None
    core = [*violation.core, at]
    over = max(at.end, history.ops[line].time) if line >= 0 else at.end
    start, end = min(call.invoke.time for call in core), max(over, *(call.end for call in core))
    key = UNSET if violation.all_keys else at.invoke.key
    near = sorted(
        (abs(call.invoke.time - at.invoke.time), history.index(place))
        for place, call in zip(history.invoked, history.calls, strict=True)
        if call.invoke.time <= end and call.end >= start
        if violation.all_keys or call.invoke.key == key
    )
    indices = tuple(dict.fromkeys(call.invoke.index for call in core))
    if violation.lost is None:
        during, until = fault_words(faults, start, over, node=at.invoke.node), None
    else:
        during, until = _acknowledged(violation.lost, faults, timed=history.timed)
    return Anomaly(
        sentence=violation.words + during,
        at=at.invoke.index,
        core=indices,
        ops=tuple(sorted({*indices, *(index for _, index in near[:MOST_OPS])})),
        window=(start, end),
        edges=tuple(one for one in violation.edges if one.source != one.target),
        key=None if key is UNSET else key,
        seen=(history.index(line),) if line >= 0 and history.ops[line].process == WATCH else (),
        name=violation.rule.name,
        places=tuple(violation.places),
        notes=tuple(violation.notes),
        kind=violation.kind,
        until=until,
        alike=tuple(violation.alike),
        headline=violation.rule.headline,
        finding=violation.finding,
    )


def _acknowledged(
    lost: Call, faults: Sequence[FaultInterval], *, timed: bool
) -> tuple[str, Nanos | None]:
    """The end of a sentence about what was lost, and when the next fault began."""
    node = lost.last.node
    around, until = around_acknowledgement(faults, lost.end, node)
    through = "" if node is UNSET else f" through {node}"
    when = f" at {show(lost.end)}{around}" if timed else ""
    return f"; {formatting.say(lost).what} was acknowledged{through}{when}", until


def edge(source: Call, target: Call, kind: str, label: str = "") -> Edge:
    """An edge: one operation must come before another, and why."""
    return Edge(source.invoke.index, target.invoke.index, kind, label)


def then(first: Call, second: Call, kind: str = "order") -> Edge:
    """An edge to an operation with a later zxid."""
    return edge(first, second, kind, f"{zxid(first.position)}, then {zxid(second.position)}")


def at_zxid(call: Call) -> str:
    """Where an operation took effect, for a sentence."""
    return f"at zxid {zxid(call.position)}"


def who(call: Call) -> str:
    """The process, for a sentence."""
    return f"process {call.invoke.process}"


def of_keys(first: Any, count: int) -> str:
    """Which keys are wrong, for the end of a headline; nothing where there is only one object.

    >>> of_keys("a", 1), of_keys(7, 3), of_keys(None, 1)
    (' (key "a")', ' (key 7 and 2 other keys)', '')
    """
    if first is None or first is UNSET:
        return ""
    others = f" and {formatting.several(count - 1, 'other key')}" if count > 1 else ""
    return f" (key {formatting.value(first)}{others})"


def in_all(count: int, what: str) -> str:
    """How many there are, for the end of a sentence about the first.

    >>> in_all(3, "such reads"), in_all(1, "such reads")
    (' (3 such reads)', '')
    """
    return f" ({count:,} {what})" if count > 1 else ""
