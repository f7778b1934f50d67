"""Queues: nothing lost, nothing taken twice, and items go in the order of their numbers.

A put says the number of its item and the zxid of its create, a take that of the item and of its
delete; a take of unknown outcome says which item it asked to delete. Any number of consumers may
take at once. A history is valid if and only if, for each queue,

- Q1 no item, by number or by value, was taken twice;
- Q2 an item that was taken had been put: its put was called before the take returned, has a lower
  zxid, did not certainly fail, and was told this number if it was told one;
- Q3 numbers of items grow with the zxids of their creates and with real time, and so do, in the
  order in which they were taken, those of their deletes;
- Q4 no item was passed over or lost: one that a put had been told of is there until a take of it.
  So before a higher number was taken, and where a take found the queue empty that was called after
  the put had returned, a take of this item, ok or of unknown outcome, must have been called; and no
  take found the queue empty at a zxid between those of the item's put and of its take.

Until each queue was found empty after the last put (the drain at the end), a valid history is
unknown: what is lost might still be there.
"""

from __future__ import annotations

from collections.abc import Iterable, Iterator, Sequence
from typing import Any

from weaklink.checker.calls import (
    answered,
    by_end,
    by_key,
    calls_of,
    first_from,
    greatest_before,
    number,
    setbacks,
)
from weaklink.checker.encode.tasks import FOREVER
from weaklink.checker.violation import Rule, Violation, counted, edge, who
from weaklink.harness.contracts.checker import Budget, Result
from weaklink.harness.history import Call, History
from weaklink.harness.wording import zxid

TWICE = Rule("taken twice", "the queue delivered an item twice")
NOWHERE = Rule("item from nowhere", "the queue delivered an item that had not been put in")
ORDER = Rule("out of order", "items of the queue are out of order")
LOST = Rule("item lost", "the queue lost an acknowledged item")

EMPTY = "no-node"


class Queue:
    """The checker `queue`."""

    name = "queue"

    def check(self, history: History, budget: Budget) -> Result:
        """Invalid with the first broken rule in words; `data` counts puts and takes that came out
        ok, those of unknown outcome, takes that found nothing, and each broken rule. Unknown where
        nothing was taken, numbers or zxids are missing, or a queue was not drained."""
        calls = calls_of(history.calls, "put", "take")
        violations: list[Violation] = []
        for group in by_key(calls):
            puts, takes = _answered(group, "put"), _answered(group, "take")
            violations += [*_taken_twice(takes), *_nowhere(takes, group)]
            violations += [*_order(puts), *_order(takes), *_out_of_order([*puts, *takes])]
            violations += _lost(puts, group)
        data: dict[str, Any] = {
            "put": len(answered(calls, "put")),
            "taken": len(answered(calls, "take")),
            "unknown": sum(call.is_unsure for call in calls),
            "empty": sum(map(_is_empty, calls)),
        }
        return counted(history, violations, data, _missing(calls))


def _missing(calls: Sequence[Call]) -> str | None:
    """What is missing to judge by, in words."""
    oks = [call for call in calls if call.is_ok]
    if not any(call.invoke.f == "take" for call in oks):
        return "nothing was taken"
    if any(_item(call) is None for call in oks):
        return "an operation does not say its item's number"
    if any(call.position is None for call in oks):
        return "an operation says no zxid"
    for group in by_key(calls):
        last = max((call.end for call in group if call.invoke.f == "put"), default=0)
        if not any(_is_empty(call) and call.invoke.time >= last for call in group):
            return f"queue {group[0].invoke.key} was not drained"
    return None


def _is_empty(call: Call) -> bool:
    return call.invoke.f == "take" and call.is_failed and call.last.code == EMPTY


def _item(call: Call) -> int | None:
    """The number of the item that a call is about."""
    value = call.result
    return number(value[0]) if isinstance(value, (list, tuple)) and len(value) == 2 else None


def _number(call: Call) -> int:
    """The number of the item; 0 where the call does not say it."""
    return _item(call) or 0


def _value(call: Call) -> Any:
    """What was put, or is said to have been taken."""
    value = call.result
    if call.invoke.f == "put":
        return call.invoke.value
    return value[1] if isinstance(value, (list, tuple)) and len(value) == 2 else None


def _position(call: Call) -> int:
    """The zxid of a call's completion; 0 where it says none."""
    return call.position or 0


def _answered(group: Sequence[Call], f: str) -> list[Call]:
    """The calls of `f` that came out ok and say their item, by zxid."""
    calls = [call for call in answered(group, f) if _item(call) is not None]
    return sorted(calls, key=lambda call: (_position(call), call.invoke.index))


def _action(call: Call) -> str:
    verb = "put" if call.invoke.f == "put" else "took"
    return f"{verb} item {_item(call)} of queue {call.invoke.key}"


# Q1 and Q2


def _taken_twice(takes: Sequence[Call]) -> Iterator[Violation]:
    first: dict[Any, Call] = {}
    for take in by_end(takes):
        for name in (("number", _item(take)), ("value", str(_value(take)))):
            other = first.setdefault(name, take)
            if other is take:
                continue
            what = f"item {_item(take)}" if name[0] == "number" else f"value {_value(take)}"
            text = (
                f"{who(other)} and {who(take)} both took {what} of queue {take.invoke.key}, at "
                f"zxid {zxid(_position(other))} and at zxid {zxid(_position(take))}"
            )
            forces = (
                edge(other, take, "order", f"took {what}"),
                edge(take, other, "order", f"took {what}"),
            )
            yield Violation(TWICE, text, take, (other,), forces)
            break


def _nowhere(takes: Sequence[Call], group: Sequence[Call]) -> Iterator[Violation]:
    asked = {str(call.invoke.value): call for call in group if call.invoke.f == "put"}
    highest_before = greatest_before(answered(asked.values(), "put"), _number)
    for take in takes:
        put = asked.get(str(_value(take)))
        if put is None:
            why = "which nobody put"
        elif put.is_failed:
            why = f"though {who(put)} was told that it was not put"
        elif put.invoke.time > take.end:
            why = f"which {who(put)} put only later"
        elif put.is_ok and _item(put) != _item(take):
            why = f"though {who(put)} had put it as item {_item(put)}"
        elif put.is_ok and 0 < _position(take) <= _position(put):
            at, there = zxid(_position(take)), zxid(_position(put))
            why = f"at zxid {at}, though {who(put)} put it only at zxid {there}"
        elif put.is_unsure and (top := highest_before(put)) and _number(top) > _number(take):
            why = f"though item {_number(top)} had been put before {who(put)} put it"
        else:
            continue
        text = f"{who(take)} took {_value(take)} as item {_item(take)} of queue {take.invoke.key}, "
        core = () if put is None else (put,)
        forces = tuple(edge(one, take, "taken", str(_value(take))) for one in core)
        yield Violation(NOWHERE, text + why, take, core, forces)


# Q3


def _order(calls: Sequence[Call]) -> Iterator[Violation]:
    """Puts, or takes, by zxid: numbers must grow."""
    for top, call in setbacks(filter(_position, calls), _number):
        before, after = zxid(top.position), zxid(call.position)
        text = f"{who(call)} {_action(call)} at zxid {after}, though {who(top)} had "
        text += f"{_verb(top)} the higher {_item(top)} at zxid {before}"
        forces = (
            edge(top, call, "order", f"{before}, then {after}"),
            edge(call, top, "order", f"{_item(call)} is below {_item(top)}"),
        )
        yield Violation(ORDER, text, call, (top,), forces)


def _verb(call: Call) -> str:
    return "put" if call.invoke.f == "put" else "taken"


def _out_of_order(calls: Sequence[Call]) -> Iterator[Violation]:
    """Zxids against real time: one that was called after another had returned comes after it."""
    first: Call | None = None  # of those with higher zxids, the first that returned
    for call in sorted(filter(_position, calls), key=_position, reverse=True):
        if first is not None and first.end < call.invoke.time:
            there, at = zxid(_position(first)), zxid(_position(call))
            text = (
                f"{who(call)} {_action(call)} at zxid {at}, though {who(first)} had {_verb(first)} "
                f"item {_item(first)} at zxid {there} before it asked"
            )
            forces = (
                edge(first, call, "rt"),
                edge(call, first, "order", f"{at}, then {there}"),
            )
            yield Violation(ORDER, text, call, (first,), forces)
        if first is None or call.end < first.end:
            first = call


# Q4


def _lost(puts: Sequence[Call], group: Sequence[Call]) -> Iterator[Violation]:
    """Items that must have been there when a take went past them: since when a take of each may
    have happened, against what shows that it was gone."""
    called = _called(group)
    takes = answered(group, "take")
    taken = {_item(call): call for call in takes}
    empties = by_end(filter(_is_empty, group))
    first_take = first_from((call for call in takes if _item(call) is not None), _number)
    for put in puts:
        item = _number(put)
        since = min(called.get(item, FOREVER), called.get(None, FOREVER))
        empty = next((call for call in empties if call.invoke.time > put.end), None)
        past = by_end(filter(None, (empty, first_take(item + 1))))
        if past and since > past[0].end:
            yield _passed(put, past[0])
        else:
            yield from _there(put, taken.get(item), empties)


def _there(put: Call, take: Call | None, empties: Sequence[Call]) -> Iterator[Violation]:
    """Where a take found nothing at a zxid at which the item was there."""
    if take is None or not _position(put):
        return
    for gone in empties:
        if _position(put) <= _position(gone) < _position(take):
            at, since, until = (zxid(_position(call)) for call in (gone, put, take))
            text = (
                f"{who(gone)} found queue {put.invoke.key} empty at zxid {at}, though item "
                f"{_item(put)} was there from {since}, when {who(put)} put it, to {until}, when "
                f"{who(take)} took it"
            )
            forces = (
                edge(put, gone, "order", f"{since}, then {at}"),
                edge(gone, take, "order", f"{at}, then {until}"),
                edge(take, gone, "unseen", "must be gone first"),
            )
            yield Violation(LOST, text, gone, (put, take), forces)
            return


def _called(group: Iterable[Call]) -> dict[int | None, int]:
    """By item, when the first take that may have deleted it was called; None: of those of unknown
    outcome that do not say their item."""
    called: dict[int | None, int] = {}
    for call in group:
        if call.invoke.f == "take" and not call.is_failed:
            called.setdefault(_item(call), call.invoke.time)
    return called


def _passed(put: Call, gone: Call) -> Violation:
    at = f"{who(put)} had put {_value(put)} as item {_item(put)} of queue {put.invoke.key} at "
    at += f"zxid {zxid(_position(put))}"
    if _is_empty(gone):
        did = f"{who(gone)} found the queue empty"
        kind, label = "rt", "then it was empty"
    else:
        did = f"{who(gone)} took the higher item {_item(gone)}"
        kind, label = "order", f"{_item(put)}, then {_item(gone)}"
    text = f"{at}, but {did}, and nobody had asked to take {_item(put)} by then"
    return Violation(LOST, text, gone, (put,), (edge(put, gone, kind, label),))
