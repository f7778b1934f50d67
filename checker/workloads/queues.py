"""Jepsen's checkers of queues without an order: `total-queue` and `unordered-queue`."""

from __future__ import annotations

from collections import Counter
from collections.abc import Hashable, Sequence
from typing import Any

from weaklink.checker.base.op_queries import answered, by_end, calls_of, grouped
from weaklink.checker.base.violation import Rule, Violation, edge, in_all, who
from weaklink.checker.workloads.independent import KeyByKey, OfKey, element, elements, in_order
from weaklink.harness.contracts.findings import Code, Finding
from weaklink.harness.history import formatting
from weaklink.harness.history.history import Call, History

EMPTY = (None, "empty", "exhausted")  # the errors of a dequeue that found nothing
_NO_ENQUEUES = Code.NO_SUCCESSFUL_OPERATIONS.finding("nothing was put in", operation="enqueue")
_NO_DEQUEUES = Code.NO_SUCCESSFUL_OPERATIONS.finding("nothing was taken out", operation="dequeue")

Taken = tuple[Hashable, Call]


class TotalQueue(KeyByKey):
    """The workload `total-queue`: `enqueue` a value; `dequeue`, answered one, or null; `drain`,
    answered all that is left.

    Values are counted. Invalid where one that was acknowledged never came out, or one came out that
    nobody tried to put in; that it came out twice is counted, and allowed unless `duplicates` is
    false. A dequeue without an answer may have taken one value: the one that it names, or else any.
    Unknown where what is missing may still be in the queue, which nobody found empty at the end, or
    may have gone to a drain without an answer.
    """

    name = "total-queue"
    fs = ("enqueue", "dequeue", "drain")

    def __init__(self, *, duplicates: bool = True) -> None:
        self._duplicates = duplicates

    def judge(self, calls: Sequence[Call], history: History) -> OfKey:
        """`data` has each kind of values, and their counts."""
        enqueues = calls_of(calls, "enqueue")
        acked = answered(enqueues, "enqueue")
        tried = Counter(element(call.invoke.value) for call in enqueues)
        added = Counter(element(call.invoke.value) for call in acked)
        taken = _taken(calls)
        out = Counter(value for value, _ in taken)
        known = Counter({value: n for value, n in out.items() if value in tried})
        lost = added - out
        kinds = {
            "ok": out & tried,
            "lost": lost,
            "unexpected": out - known,
            "duplicated": known - tried,
            "recovered": (out & tried) - added,
        }
        data: dict[str, Any] = {"attempt-count": len(enqueues), "acknowledged-count": len(acked)}
        data |= {f"{name}-count": some.total() for name, some in kinds.items()}
        data |= {name: in_order(some.elements()) for name, some in kinds.items() if name != "ok"}
        for value, take in taken:
            if value not in tried:
                text = (
                    f"{who(take)} took {formatting.value(value)}, which nobody had tried to put in"
                )
                return OfKey(data, Violation(_strange("unexpected value", value), text, take))
        if kinds["duplicated"] and not self._duplicates:
            return OfKey(data, _twice(kinds["duplicated"], taken))
        if not lost:
            return OfKey(data, lacks=None if acked else _NO_ENQUEUES)
        if lacks := _may_be_elsewhere(lost.total(), calls, max(call.end for call in acked)):
            return OfKey(data, lacks=lacks)
        unsure = [call for call in calls if call.invoke.f == "dequeue" and call.is_unsure]
        named = [element(call.result) for call in unsure if call.result is not None]
        lost -= Counter(named)
        if lost.total() <= len(unsure) - len(named):
            return OfKey(data)
        return OfKey(data, _lost(lost, acked, calls))


def _taken(calls: Sequence[Call]) -> list[Taken]:
    """What came out, in the order in which it did."""
    taken: list[Taken] = []
    for call in by_end(answered(calls, "dequeue", "drain")):
        if call.invoke.f == "drain":
            taken += [(value, call) for value in elements(call)]
        elif call.result is not None:
            taken.append((element(call.result), call))
    return taken


def _twice(duplicated: Counter[Hashable], taken: Sequence[Taken]) -> Violation:
    """Who took a value that had been taken as often as it was put in."""
    value = next(value for value, _ in taken if value in duplicated)
    takes = [take for other, take in taken if other == value]
    text = (
        f"{who(takes[-1])} took {formatting.value(value)}, which {who(takes[0])} had taken already"
    )
    text += in_all(len(duplicated), "such values")
    first = [take for take in takes if take is not takes[-1]]  # one drain may have it twice
    values = formatting.few([formatting.value(value) for value in duplicated])
    rule = Rule(
        Code.DUPLICATE_DELIVERY, "taken twice", f"the queue delivered {values} more than once"
    )
    return Violation(rule, text, takes[-1], first)


def _strange(name: str, value: Hashable) -> Rule:
    return Rule(
        Code.ELEMENT_UNEXPECTED,
        name,
        f"the queue delivered {formatting.value(value)}, which had not been put in",
    )


def _may_be_elsewhere(lost: int, calls: Sequence[Call], last: int) -> Finding | None:
    """Why values that did not come out need not be lost; `last`: when the last was put in."""
    missing = f"{formatting.several(lost, 'acknowledged value')} never came out"
    if any(call.invoke.f == "drain" and call.is_unsure for call in calls):
        return Code.AMBIGUOUS_HISTORY.finding(f"{missing}, but a drain had no answer", count=lost)
    if not any(call.invoke.time >= last and _found_nothing_more(call) for call in calls):
        message = f"{missing}, but nobody emptied the queue after the last was put in"
        return Code.NO_FINAL_READ.finding(message, count=lost)
    return None


def _found_nothing_more(call: Call) -> bool:
    if call.is_failed:
        return call.invoke.f == "dequeue" and call.last.code in EMPTY
    is_empty = call.invoke.f == "dequeue" and call.result is None
    return call.is_ok and (is_empty or call.invoke.f == "drain")


def _lost(lost: Counter[Hashable], acked: Sequence[Call], calls: Sequence[Call]) -> Violation:
    put = next(call for call in acked if element(call.invoke.value) in lost)
    last = max(filter(_found_nothing_more, calls), key=lambda call: call.invoke.time)
    value = formatting.value(put.invoke.value)
    text = f"{value}, which {who(put)} had put in, never came out"
    text += in_all(lost.total(), "such values")
    edges = (edge(put, last, "rt"), edge(last, put, "unseen", f"{value} is not there"))
    said = f"{lost.total():,} of {len(acked):,} acknowledged values never came out of the queue"
    return Violation(
        Rule(Code.ELEMENT_LOST, "lost value", said), text, last, (put,), edges, lost=put
    )


class UnorderedQueue(KeyByKey):
    """The workload `unordered-queue`: operations as in `total-queue`.

    Invalid where something comes out that was not in: each value as often as it was put in, from
    the call of its enqueue on. An enqueue that failed put nothing in.
    """

    name = "unordered-queue"
    fs = TotalQueue.fs

    def judge(self, calls: Sequence[Call], history: History) -> OfKey:
        """`data` has what is left at the end, `final-queue`; or the `error`, as Jepsen has it."""
        puts = [call for call in calls_of(calls, "enqueue") if not call.is_failed]
        called = grouped(puts, lambda put: element(put.invoke.value))
        out: dict[Hashable, list[Call]] = {}
        for value, take in _taken(calls):
            some, before = called.get(value, []), out.setdefault(value, [])
            if len(before) == len(some) or some[len(before)].invoke.time > take.end:
                wrong = _nowhere(value, take, calls, before)
                return OfKey({"error": f"can't dequeue {value}"}, wrong)
            before.append(take)
        left = in_order(v for v, some in called.items() for _ in some[len(out.get(v, ())) :])
        return OfKey({"final-queue": left}, lacks=None if out else _NO_DEQUEUES)


def _nowhere(value: Hashable, take: Call, calls: Sequence[Call], before: list[Call]) -> Violation:
    """Why a value cannot have been in the queue: who took it `before`, or put it in too late."""
    text = f"{who(take)} took {formatting.value(value)}"
    puts = [c for c in calls if c.invoke.f == "enqueue" and element(c.invoke.value) == value]
    if before:
        text += f", which {who(before[0])} had taken already"
        edges = (
            edge(before[0], take, "order", "took it"),
            edge(take, before[0], "order", "took it"),
        )
        said = f"the queue delivered {formatting.value(value)} more often than it was put in"
        others = (*(other for other in before if other is not take), *puts)
        return Violation(
            Rule(Code.DUPLICATE_DELIVERY, "taken twice", said), text, take, others, edges
        )
    if not puts:
        text += ", which nobody had put in"
        return Violation(_strange("value from nowhere", value), text, take)
    put = puts[0]
    is_late = put.invoke.time > take.end
    text += f", which {who(put)} {'put in only later' if is_late else 'had failed to put in'}"
    order = [edge(put, take, "taken", formatting.value(value))]
    order += [edge(take, put, "rt")] if is_late else []
    return Violation(_strange("value from nowhere", value), text, take, puts, order)
