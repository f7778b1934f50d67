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

from weaklink.checker.calls import answered, by_end, by_key, calls_of, greatest_before, number
from weaklink.checker.violation import Rule, Violation, counted, edge, result_of, who
from weaklink.harness.contracts.checker import UNKNOWN, VALID, Budget, Result
from weaklink.harness.history import Call, History
from weaklink.harness.wording import zxid

LOST = Rule("lost update", "an acknowledged increment is missing from the counter")
BACK = Rule("counter went back", "the counter went back")
TWICE = Rule("counted twice", "the counter is higher than its increments allow")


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


def _missing(calls: Iterable[Call]) -> str | None:
    """What is missing to judge by, in words."""
    oks = [call for call in calls if call.is_ok]
    if not any(call.invoke.f == "increment" for call in oks):
        return "nothing was incremented"
    least = {"read": 0, "increment": 1}
    if any(number(call.result) is None or call.result < least[call.invoke.f] for call in oks):
        return "an operation does not say the counter's value"
    if any(call.position is None for call in oks):
        return "an operation says no zxid"
    return None


def _value(call: Call) -> int:
    return number(call.result) or 0


# N1 and N2


def _lost_increments(increments: Sequence[Call]) -> Iterator[Violation]:
    for one, other in pairwise(increments):
        if _value(one) != _value(other):
            continue
        a, b = sorted((one, other), key=lambda call: call.position or 0)
        at, after = zxid(a.position), zxid(b.position)
        value = _value(a)
        text = (
            f"{who(a)} and {who(b)} both made {value} of counter {a.invoke.key}, at zxid {at} and "
            f"at zxid {after}: the second was made of what had been there before the first, which "
            "is lost"
        )
        forces = (
            edge(a, b, "order", f"{at}, then {after}"),
            edge(b, a, "unseen", f"made {value} of {value - 1}"),
        )
        yield Violation(LOST, text, b, (a,), forces)


def _zxids(seen: Sequence[Call]) -> Iterator[Violation]:
    """Increments and reads by zxid; at one zxid the increment comes first: it made that state."""
    placed = [(place, call) for call in seen if (place := call.position) is not None]
    top: tuple[int, Call] | None = None
    for place, call in sorted(placed, key=lambda entry: (entry[0], entry[1].invoke.f == "read")):
        if top is None or _fits(call, top[1], same=place == top[0]):
            top = place, call
        elif not _is_duplicate(call, top[1]):
            yield _unfit(call, top[1])


def _fits(call: Call, before: Call, *, same: bool) -> bool:
    """Whether a call may come next by zxid; `same`: it has the zxid of the one before."""
    if call.invoke.f == "increment":
        return _value(call) > _value(before) and not same
    return _value(call) == _value(before) or (_value(call) > _value(before) and not same)


def _is_duplicate(call: Call, other: Call) -> bool:
    """Whether both are increments to one value, which rule N1 judges."""
    both = call.invoke.f == other.invoke.f == "increment"
    return both and _value(call) == _value(other)


def _unfit(call: Call, before: Call) -> Violation:
    at, there = zxid(call.position), zxid(before.position)
    text = (
        f"{who(call)} {_verb(call)} {_value(call)} of counter {call.invoke.key} at zxid {at}, "
        f"though {who(before)} had {_verb(before)} {_value(before)} at zxid {there}"
    )
    is_read = call.invoke.f == "read"
    forces = (
        edge(before, call, "order", f"{there}, then {at}"),
        edge(call, before, _kind(call), f"{_value(call)}, not {_value(before)}"),
    )
    is_lost = is_read and _value(call) < _value(before)
    return Violation(LOST if is_lost else BACK, text, call, (before,), forces)


def _kind(call: Call) -> str:
    """The kind of the edge from a call to one whose value it should have seen."""
    return "unseen" if call.invoke.f == "read" else "order"


def _verb(call: Call) -> str:
    return "read" if call.invoke.f == "read" else "made"


# N3


def _times(seen: Sequence[Call]) -> Iterator[Violation]:
    """Values that are too low for what had been returned before their operation was called."""
    highest_before = greatest_before(seen, _value)
    for call in seen:
        top, is_read = highest_before(call), call.invoke.f == "read"
        if top is None or _value(call) > _value(top) or _is_duplicate(call, top):
            continue
        if is_read and _value(call) == _value(top):
            continue
        text = (
            f"{who(call)} {_verb(call)} {_value(call)} of counter {call.invoke.key}, though "
            f"{who(top)} had {_verb(top)} {_value(top)} before it asked"
        )
        below = f"{_value(call)} is below {_value(top)}"
        forces = (edge(top, call, "rt"), edge(call, top, _kind(call), below))
        yield Violation(LOST if is_read else BACK, text, call, (top,), forces)


# N4


def _unmade(
    increments: Sequence[Call], seen: Sequence[Call], group: Sequence[Call]
) -> Iterator[Violation]:
    """The first value that nobody can have made. Whoever names no value may have made any: since a
    higher value is first seen no earlier than a lower one, it is enough to count them."""
    unsure = [c for c in group if c.invoke.f == "increment" and c.is_unsure]
    named: dict[int, Call] = {}
    for call in reversed(unsure):
        if (value := number(call.result)) is not None:
            named[value] = call  # of several the first that was asked for
    free = sorted(c.invoke.time for c in unsure if number(c.result) is None)
    values = set(map(_value, increments))
    used = 0
    for value, first in _firsts(seen):
        if value in values:
            continue
        if value in named and named[value].invoke.time <= first.end:
            continue
        used += 1
        if used > bisect_right(free, first.end):
            yield _nobody(value, first, increments)
            return


def _firsts(seen: Sequence[Call]) -> Iterator[tuple[int, Call]]:
    """Every value from 1 on, with the first that saw it or a higher one."""
    reached = 0
    for call in seen:
        for value in range(reached + 1, _value(call) + 1):
            yield value, call
        reached = max(reached, _value(call))


def _nobody(value: int, first: Call, increments: Sequence[Call]) -> Violation:
    below = [call for call in increments if _value(call) < value]
    last = below[-1:]
    since = f", where {who(last[0])} had made {_value(last[0])}" if last else ""
    text = (
        f"{who(first)} {_verb(first)} {_value(first)} of counter {first.invoke.key}{since}: no "
        f"increment that was answered made {value}, nor can one of unknown outcome have made it"
    )
    forces = [edge(call, first, "order", f"{_value(call)}, then {_value(first)}") for call in last]
    return Violation(TWICE, text, first, last, forces)


class Retries:
    """The checker `retries`: n clients that each increment once needed from 2 n to n^2 + n
    requests.

    Each try is a getData and a setData. A try is refused only where another's setData came between
    the two, and no client is refused twice for the same one; so when the k-th increment is made, at
    most the n - k others that are not done yet lose a try by it. How many do is a matter of who is
    faster. docs/why/herd.md has the figures. Unknown where not every increment came out ok.
    """

    name = "retries"

    def check(self, history: History, budget: Budget) -> Result:
        """`data`: n, requests, `refused` (tries), and the fewest and the most requests there can
        be; where all is well, a `statement` that says so."""
        increments = calls_of(history.calls, "increment")
        counts = [_value(call) for call in answered(history.calls, "requests")]
        n, requests = len(increments), sum(counts)
        data: dict[str, Any] = {
            "n": n,
            "requests": requests,
            "refused": requests // 2 - n,
            "fewest": 2 * n,
            "most": most(n),
        }
        oks = sum(call.is_ok for call in increments)
        if not n or oks < n:
            return Result(UNKNOWN, f"{oks} of {n} increments came out ok", data)
        if len(counts) < n:
            return Result(UNKNOWN, f"the requests of {len(counts)} of {n} are known", data)
        if requests % 2 == 0 and 2 * n <= requests <= most(n):
            data["statement"] = (
                f"{requests:,} requests, from 2 n = {2 * n:,} to n^2 + n = {most(n):,} for n = {n}"
            )
            return Result(VALID, None, data)
        text = (
            f"{n} clients that each incremented the counter once needed {requests} requests, which "
            f"is not 2 for each try, or not from {2 * n} to {most(n)}"
        )
        said = f"{n} increments needed an unexpected number of requests: {requests:,}"
        return result_of(history, [Violation(Rule("requests", said), text)], data)


def most(n: int) -> int:
    """Requests where all that are not done yet try together, each time: 2 n + 2 (n - 1) + ... + 2.

    >>> [most(n) for n in (1, 2, 100, 1000)]
    [2, 6, 10100, 1001000]
    """
    return n * n + n
