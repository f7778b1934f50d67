"""Queues: nothing lost, nothing taken twice, and items go in the order of their numbers.

A put says the number of its item and the zxid of its create, a take that of the item and of its
delete; a take of unknown outcome says which item it asked to delete. Any number of consumers may
take at once. A history is valid if and only if, for each queue,

- Q1 no item, by number or by value, was taken twice;
- Q2 an item that was taken had been put: its put was called before the take returned, has a lower
  zxid, did not certainly fail, and was told this number if it was told one;
- Q3 of two puts, or of two takes, the one with the higher item has the higher zxid; and so has a
  put or take that was called after another had returned. The same zxid is not higher;
- Q4 no item was passed over or lost: one that a put had been told of is there until a take of it.
  So before a higher number was taken, and where a take found the queue empty that was called after
  the put had returned, a take of this item, ok or of unknown outcome, must have been called; and no
  take found the queue empty at a zxid between those of the item's put and of its take.

Until each queue was found empty after the last put (the drain at the end), a valid history is
unknown: what is lost might still be there.
"""

from __future__ import annotations

from collections.abc import Iterator, Sequence
from typing import Any

from weaklink.checker.base.op_queries import (
    answered,
    by_end,
    by_key,
    calls_of,
    first_from,
    greatest_before,
    is_list,
    number,
    setbacks,
    zxid_of,
)
from weaklink.checker.base.violation import Rule, Violation, at_zxid, counted, edge, then, who
from weaklink.checker.linearizability.encode.operations import FOREVER
from weaklink.harness.contracts.checker import Budget, Result
from weaklink.harness.contracts.findings import Code, Finding
from weaklink.harness.history.formatting import zxid
from weaklink.harness.history.history import Call, History

TWICE = Rule(Code.DUPLICATE_DELIVERY, "taken twice", "the queue delivered an item twice")
NOWHERE = Rule(
    Code.ELEMENT_UNEXPECTED,
    "item from nowhere",
    "the queue delivered an item that had not been put in",
)
ORDER = Rule(Code.OUT_OF_ORDER_DELIVERY, "out of order", "items of the queue are out of order")
LOST = Rule(Code.ELEMENT_LOST, "item lost", "the queue lost an acknowledged item")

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
            violations += _lost(puts, takes, group)
        data: dict[str, Any] = {
            "put": len(answered(calls, "put")),
            "taken": len(answered(calls, "take")),
            "unknown": sum(call.is_unsure for call in calls),
            "empty": sum(map(_is_empty, calls)),
        }
        return counted(history, violations, data, _missing(calls))


def _missing(calls: Sequence[Call]) -> Finding | None:
    """Return the reason why the history cannot be checked, or None."""
    oks = [call for call in calls if call.is_ok]
    if not any(call.invoke.f == "take" for call in oks):
        return Code.NO_SUCCESSFUL_OPERATIONS.finding("nothing was taken", operation="take")
    if any(_item(call) is None for call in oks):
        return Code.MISSING_FIELD.finding(
            "an operation does not say its item's number", field="value"
        )
    if any(call.position is None for call in oks):
        return Code.MISSING_FIELD.finding("an operation says no zxid", field="position")
    for group in by_key(calls):
        last = max((call.end for call in group if call.invoke.f == "put"), default=0)
        if not any(_is_empty(call) and call.invoke.time >= last for call in group):
            return Code.NO_FINAL_READ.finding(f"queue {group[0].invoke.key} was not drained")
    return None


def _is_empty(call: Call) -> bool:
    return call.invoke.f == "take" and call.is_failed and call.last.code == EMPTY


def _pair(call: Call) -> Sequence[Any]:
    """The number and the value of the item that a call says it is about."""
    return call.result if is_list(call.result, 2) else (None, None)


def _item(call: Call) -> int | None:
    return number(_pair(call)[0])


def _number(call: Call) -> int:
    """The number of the item; 0 where the call does not say it."""
    return _item(call) or 0


def _value(call: Call) -> Any:
    """What was put, or is said to have been taken."""
    return call.invoke.value if call.invoke.f == "put" else _pair(call)[1]


def _answered(group: Sequence[Call], f: str) -> list[Call]:
    """The calls of `f` that came out ok and say their item: by zxid, at one the highest first."""
    calls = [call for call in answered(group, f) if _item(call) is not None]
    return sorted(calls, key=lambda call: (zxid_of(call), -_number(call)))


def _did(call: Call) -> str:
    verb = "put" if call.invoke.f == "put" else "took"
    return f"{who(call)} {verb} item {_item(call)} of queue {call.invoke.key} {at_zxid(call)}"


def _had(call: Call) -> str:
    return f"{who(call)} had {'put' if call.invoke.f == 'put' else 'taken'}"


def _taken_twice(takes: Sequence[Call]) -> Iterator[Violation]:
    """Q1."""
    first: dict[str, Call] = {}
    for b in by_end(takes):
        for what in (f"item {_item(b)}", f"value {_value(b)}"):
            if (a := first.setdefault(what, b)) is b:
                continue
            text = f"{who(a)} and {who(b)} both took {what} of queue {b.invoke.key}, "
            text += f"{at_zxid(a)} and {at_zxid(b)}"
            edges = (edge(a, b, "order", f"took {what}"), edge(b, a, "order", f"took {what}"))
            yield Violation(TWICE, text, b, (a,), edges)
            break


def _nowhere(takes: Sequence[Call], group: Sequence[Call]) -> Iterator[Violation]:
    """Q2."""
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
        elif put.is_ok and 0 < zxid_of(take) <= zxid_of(put):
            why = f"{at_zxid(take)}, though {who(put)} put it only {at_zxid(put)}"
        elif put.is_unsure and (top := highest_before(put)) and _number(top) > _number(take):
            why = f"though item {_number(top)} had been put before {who(put)} put it"
        else:
            continue
        text = f"{who(take)} took {_value(take)} as item {_item(take)} of queue {take.invoke.key}, "
        core = () if put is None else (put,)
        edges = tuple(edge(one, take, "taken", str(_value(take))) for one in core)
        yield Violation(NOWHERE, text + why, take, core, edges)


def _order(calls: Sequence[Call]) -> Iterator[Violation]:
    """Q3 for puts, or takes, by zxid: numbers must grow."""
    for top, call in setbacks(filter(zxid_of, calls), _number):
        text = f"{_did(call)}, though {_had(top)} the higher {_item(top)} {at_zxid(top)}"
        edges = (then(top, call), edge(call, top, "order", f"{_item(call)} is below {_item(top)}"))
        yield Violation(ORDER, text, call, (top,), edges)


def _out_of_order(calls: Sequence[Call]) -> Iterator[Violation]:
    """Q3 for real time: one that was called after another had returned has a higher zxid."""
    highest_before = greatest_before(calls, zxid_of)
    for call in filter(zxid_of, calls):
        if (first := highest_before(call)) and zxid_of(first) >= zxid_of(call):
            text = f"{_did(call)}, though {_had(first)} item {_item(first)} {at_zxid(first)}"
            edges = (edge(first, call, "rt"), then(call, first))
            yield Violation(ORDER, f"{text} before it asked", call, (first,), edges)


def _lost(
    puts: Sequence[Call], takes: Sequence[Call], group: Sequence[Call]
) -> Iterator[Violation]:
    """Q4: items that must have been there when a take went past them. A take may have deleted its
    item from its call on, and any item if it does not say which."""
    tries = [call for call in calls_of(group, "take") if not call.is_failed]
    called = {_item(call): call.invoke.time for call in reversed(tries)}  # the first of each
    taken = {_item(call): call for call in takes}
    empties = by_end(filter(_is_empty, group))
    first_take = first_from(takes, _number)
    for put in puts:
        item = _number(put)
        since = min(called.get(item, FOREVER), called.get(None, FOREVER))
        empty = next((call for call in empties if call.invoke.time > put.end), None)
        past = by_end(filter(None, (empty, first_take(item + 1))))
        if past and since > past[0].end:
            yield _passed(put, past[0])
        elif item in taken and zxid_of(put):
            there = range(zxid_of(put), zxid_of(taken[item]))
            if empty := next((call for call in empties if zxid_of(call) in there), None):
                yield _missed(put, empty, taken[item])


def _missed(put: Call, empty: Call, take: Call) -> Violation:
    """A take that found nothing at a zxid at which an item was there."""
    text = (
        f"{who(empty)} found queue {put.invoke.key} empty {at_zxid(empty)}, though item "
        f"{_item(put)} was there from {zxid(put.position)}, when {who(put)} put it, to "
        f"{zxid(take.position)}, when {who(take)} took it"
    )
    first = edge(take, empty, "unseen", "must be gone first")
    return Violation(LOST, text, empty, (put, take), (then(put, empty), then(empty, take), first))


def _passed(put: Call, gone: Call) -> Violation:
    if _is_empty(gone):
        did, why = "found the queue empty", edge(put, gone, "rt", "then it was empty")
    else:
        did = f"took the higher item {_item(gone)}"
        why = edge(put, gone, "order", f"{_item(put)}, then {_item(gone)}")
    text = (
        f"{_had(put)} {_value(put)} as item {_item(put)} of queue {put.invoke.key} {at_zxid(put)}, "
        f"but {who(gone)} {did}, and nobody had asked to take {_item(put)} by then"
    )
    return Violation(LOST, text, gone, (put,), (why,))
