"""What the checkers of workloads share: operations key by key, and a verdict made of findings."""

from __future__ import annotations

from collections.abc import Callable, Collection, Hashable, Iterable, Sequence
from typing import Any

import msgspec
from msgspec import UNSET, Struct
from msgspec.structs import replace

from weaklink.checker import wording
from weaklink.checker.calls import by_key
from weaklink.checker.model import freeze
from weaklink.checker.violation import Violation, anomaly
from weaklink.harness.contracts.checker import INVALID, UNKNOWN, VALID, Budget, Result, worst
from weaklink.harness.gc_paused import gc_paused
from weaklink.harness.history import Call, History
from weaklink.harness.op import Op

DRAWN = 5  # keys of which an anomaly is drawn
LISTED = 32  # errors of a kind that are listed; all are counted

_PLAIN = frozenset({int, str})
_SPLIT = " (--split key takes values [key value] apart)"


class Unfit(Exception):
    """An operation means nothing to the workload; the message says why."""

    def __init__(self, op: Op, why: str) -> None:
        super().__init__(why)
        self.op = op


class Finding(Struct):
    """What came of the operations on one key: `data` as Jepsen reports it, what is `wrong` first,
    and what is missing for a verdict of valid (`lacks`)."""

    data: dict[str, Any]
    wrong: Violation | None = None
    lacks: str | None = None


def judge(
    history: History,
    budget: Budget,
    fs: Collection[str],
    judge_key: Callable[[Sequence[Call]], Finding],
) -> Result:
    """The verdict on a history of a workload with the operations `fs`.

    `judge_key` is given the calls on each key in the order of their invocations, as Jepsen's
    independent checker does it. Unknown where an operation is none of the workload's.
    """
    calls = history.calls
    if not history.in_order:
        calls = sorted(calls, key=lambda call: call.invoke.time)
    findings: dict[Any, Finding] = {}
    try:
        for call in calls:
            if call.invoke.f not in fs:
                known = ", ".join(sorted(fs))
                raise Unfit(call.invoke, f"this workload has no {call.invoke.f}, but {known}")
        for group in by_key(calls):
            if stopped := budget.expired():
                return Result(UNKNOWN, f"{stopped}: {len(findings):,} keys judged")
            with gc_paused():
                findings[element(group[0].invoke.key)] = judge_key(group)
    except Unfit as error:
        return Result(UNKNOWN, f"line {history.line(error.op.index)}: {error}")
    return _result(history, findings)


def _result(history: History, findings: dict[Any, Finding]) -> Result:
    verdicts = {
        key: INVALID if finding.wrong else UNKNOWN if finding.lacks else VALID
        for key, finding in findings.items()
    }
    verdict = worst(verdicts.values())
    if not findings:
        return Result(UNKNOWN, "there is no operation of a client")
    if list(findings) == [UNSET]:
        data = findings[UNSET].data
    else:
        data = {
            "results": {str(key): finding.data for key, finding in findings.items()},
            "failures": [key for key, word in verdicts.items() if word == INVALID],
        }
    if verdict == VALID:
        return Result(VALID, None, data)
    key, first = next((k, finding) for k, finding in findings.items() if verdicts[k] == verdict)
    cause = first.wrong.words if first.wrong else first.lacks
    of = "" if key is UNSET else f"key {wording.value(key)}: "
    wrong = [finding.wrong for finding in findings.values() if finding.wrong]
    drawn = tuple(
        replace(
            anomaly(history, w.at, w.core, w.edges, w.words, w.lost),
            name=w.name,
            headline=w.headline,
        )
        for w in wrong[:DRAWN]
    )
    said = wrong[0].headline + wording.keys(key, len(wrong)) if wrong else ""
    return Result(verdict, f"{of}{cause}", data, drawn, said)


# Operations, and what they say.


def element(value: Any) -> Hashable:
    """An element of a set or queue as something to look up."""
    return value if type(value) in _PLAIN else freeze(value)  # type: ignore[no-any-return]


def elements(call: Call) -> Sequence[Hashable]:
    """The elements that a read returned; null is none. Raises Unfit for what is no list."""
    value = call.result
    asked = call.invoke.value
    if isinstance(asked, list) and asked[1:] == [None] and _is_keyed(value, asked[0]):
        raise Unfit(call.invoke, f"a {call.invoke.f} is asked with nothing{_SPLIT}")
    if value is None:
        return ()
    if not isinstance(value, (list, tuple, set, frozenset)):
        raise Unfit(call.last, f"a {call.invoke.f} returns a list, not {wording.value(value)}")
    return list(value) if _PLAIN.issuperset(map(type, value)) else [element(v) for v in value]


def _is_keyed(value: Any, key: Any) -> bool:
    """Whether an answer is [key elements]."""
    is_pair = isinstance(value, list) and len(value) == 2 and value[0] == key
    return is_pair and not isinstance(value[1], (int, str))


def number(op: Op) -> int:
    """The whole number that an operation is about, null being 0. Raises Unfit for other values."""
    if op.value is None:
        return 0
    if type(op.value) is not int:
        hint = _SPLIT if isinstance(op.value, list) else ""
        raise Unfit(op, f"expected a whole number, not {wording.value(op.value)}{hint}")
    return op.value


# How Jepsen reports things.


def shown(op: Op) -> dict[str, Any]:
    """A line of the history, as plain data."""
    return msgspec.to_builtins(op)  # type: ignore[no-any-return]


def in_order(values: Iterable[Any]) -> list[Any]:
    """Values sorted, also where some cannot be compared."""
    values = list(values)
    try:
        return sorted(values)
    except TypeError:
        return sorted(values, key=repr)
