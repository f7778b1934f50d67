"""Counters: every increment counts, and none counts twice.

An increment says which value it made, and the zxid at which it made it. A history is valid if and
only if, for each counter,

- N1 no value was made by two increments (else the first was lost);
- N2 in the order of the zxids each increment makes more than what was made or read before, and a
  read has no less; and what is read at one zxid is one value, that of an increment made there;
- N3 whoever asked after a value had been made, or read, makes a higher one, or reads no lower one;
- N4 each value up to the highest that was made or read was made by somebody: by an increment that
  said so, or by one of unknown outcome that was asked for before anybody saw that value or a
  higher one. One that names the value it would have made can have made no other.

N3 may be asked of reads since they come after a sync, which ZooKeeper orders as a write.
"""

from __future__ import annotations

from bisect import bisect_right
from collections.abc import Iterable, Iterator, Sequence
from itertools import pairwise
from typing import Any

from weaklink.checker.base.op_queries import (
    answered,
    by_end,
    by_key,
    calls_of,
    greatest_before,
    grouped,
    number,
    zxid_of,
)
from weaklink.checker.base.violation import Rule, Violation, at_zxid, counted, edge, then, who
from weaklink.harness.contracts.checker import Budget, Edge, Result
from weaklink.harness.contracts.findings import Code, Finding
from weaklink.harness.history.history import Call, History

LOST = Rule(
    Code.LOST_UPDATE, "lost update", "an acknowledged increment is missing from the counter"
)
BACK = Rule(Code.COUNTER_DECREASED, "counter went back", "the counter went back")
TWICE = Rule(
    Code.COUNTER_TOO_HIGH, "counted twice", "the counter is higher than its increments allow"
)


class Count:
    """The checker `counter`."""

    name = "counter"

    def check(self, history: History, budget: Budget) -> Result:
        """Invalid with the first broken rule in words; `data` counts increments by outcome, reads,
        the highest value of all counters together, and each broken rule. Unknown where nothing was
        incremented, or values or zxids are missing."""
        calls = calls_of(history.calls, "increment", "read")
        violations: list[Violation] = []
        total = 0
        for group in by_key(calls):
            seen = by_end(call for call in group if call.is_ok and number(call.result) is not None)
            increments = sorted(calls_of(seen, "increment"), key=_value)
            violations += [*_lost_increments(increments), *_zxids(seen), *_times(seen)]
            violations += _unmade(increments, seen, group)
            total += max(map(_value, seen), default=0)
        asked = calls_of(calls, "increment")
        data: dict[str, Any] = {
            "made": sum(call.is_ok for call in asked),
            "unknown": sum(call.is_unsure for call in asked),
            "reads": len(answered(calls, "read")),
            "total": total,
        }
        return counted(history, violations, data, _missing(calls))


def _missing(calls: Iterable[Call]) -> Finding | None:
    """Return the reason why the history cannot be checked, or None."""
    oks = [call for call in calls if call.is_ok]
    if not any(call.invoke.f == "increment" for call in oks):
        return Code.NO_SUCCESSFUL_OPERATIONS.finding(
            "nothing was incremented", operation="increment"
        )
    least = {"read": 0, "increment": 1}
    if any(number(call.result) is None or call.result < least[call.invoke.f] for call in oks):
        return Code.MISSING_FIELD.finding(
            "an operation does not say the counter's value", field="value"
        )
    if any(call.position is None for call in oks):
        return Code.MISSING_FIELD.finding("an operation says no zxid", field="position")
    return None


def _value(call: Call) -> int:
    return number(call.result) or 0


def _verb(call: Call) -> str:
    return "read" if call.invoke.f == "read" else "made"


def _did(call: Call) -> str:
    return f"{who(call)} {_verb(call)} {_value(call)} of counter {call.invoke.key}"


def _lost_increments(increments: Sequence[Call]) -> Iterator[Violation]:
    """N1. The increments are in the order of their values."""
    for pair in pairwise(increments):
        if _is_duplicate(*pair):
            (a, b), value = sorted(pair, key=zxid_of), _value(pair[0])
            text = (
                f"{who(a)} and {who(b)} both made {value} of counter {a.invoke.key}, {at_zxid(a)} "
                f"and {at_zxid(b)}: the second was made of what had been there before the first, "
                "which is lost"
            )
            edges = (then(a, b), edge(b, a, "unseen", f"made {value} of {value - 1}"))
            yield Violation(LOST, text, b, (a,), edges)


def _is_duplicate(call: Call, other: Call) -> bool:
    """Whether both are increments to one value, which rule N1 judges."""
    return call.invoke.f == other.invoke.f == "increment" and _value(call) == _value(other)


def _zxids(seen: Sequence[Call]) -> Iterator[Violation]:
    """N2. At one zxid the increment comes first: it made that state."""
    placed = [call for call in seen if call.position is not None]
    top = None
    for call in sorted(placed, key=lambda call: (call.position, call.invoke.f == "read")):
        if top is None or _may_follow(call, top, may_grow=call.position != top.position):
            top = call
        elif not _is_duplicate(call, top):
            old, new = _value(top), _value(call)
            text = f"{_did(call)} {at_zxid(call)}, though {who(top)} had {_verb(top)} {old} "
            yield _set_back(text + at_zxid(top), call, top, then(top, call), f"{new}, not {old}")


def _times(seen: Sequence[Call]) -> Iterator[Violation]:
    """N3: values that are too low for what had been returned before their operation was called."""
    highest_before = greatest_before(seen, _value)
    for call in seen:
        top = highest_before(call)
        if top and not _may_follow(call, top) and not _is_duplicate(call, top):
            old, new = _value(top), _value(call)
            text = f"{_did(call)}, though {who(top)} had {_verb(top)} {old} before it asked"
            yield _set_back(text, call, top, edge(top, call, "rt"), f"{new} is below {old}")


def _may_follow(call: Call, before: Call, *, may_grow: bool = True) -> bool:
    """Whether a call has a higher value, or reads the same one."""
    if _value(call) == _value(before):
        return call.invoke.f == "read"
    return may_grow and _value(call) > _value(before)


def _set_back(text: str, call: Call, before: Call, after: Edge, label: str) -> Violation:
    """A call that comes `after` another, with a value that cannot."""
    is_read = call.invoke.f == "read"
    rule = LOST if is_read and _value(call) < _value(before) else BACK
    edges = (after, edge(call, before, "unseen" if is_read else "order", label))
    return Violation(rule, text, call, (before,), edges)


def _unmade(
    increments: Sequence[Call], seen: Sequence[Call], group: Sequence[Call]
) -> Iterator[Violation]:
    """N4: the first value that nobody can have made. Whoever names no value may have made any.
    A higher value is first seen no earlier than a lower one, so it is enough to count them."""
    unsure = [call for call in calls_of(group, "increment") if call.is_unsure]
    named = grouped(unsure, lambda call: number(call.result))
    free = sorted(call.invoke.time for call in named.get(None, ()))
    values = set(map(_value, increments))
    used = reached = 0
    for first in seen:  # it is the first to see these values, or a higher one
        for value in range(reached + 1, _value(first) + 1):
            if value in values or (value in named and named[value][0].invoke.time <= first.end):
                continue
            used += 1
            if used > bisect_right(free, first.end):
                yield _nobody(value, first, increments)
                return
        reached = max(reached, _value(first))


def _nobody(value: int, first: Call, increments: Sequence[Call]) -> Violation:
    last = [call for call in increments if _value(call) < value][-1:]
    since = f", where {who(last[0])} had made {_value(last[0])}" if last else ""
    text = (
        f"{_did(first)}{since}: no increment that was answered made {value}, nor can one of "
        "unknown outcome have made it"
    )
    edges = [edge(call, first, "order", f"{_value(call)}, then {_value(first)}") for call in last]
    return Violation(TWICE, text, first, last, edges)
