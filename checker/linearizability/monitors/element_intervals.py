"""Lives: since when each value of a queue or stack must have been inside, and until when.

A value is put in once. Its *life* is four ranks: `put`, from where on it may have been put in (the
call); `inside`, from where on it must have been (the return); `leaving`, from where on it may have
been taken (the call); `out`, from where on it must be gone (the return). As it is put in before it
is taken, `inside` is at most `out`, and `leaving` at least `put`. Strictly between `inside` and
`leaving` it is *surely inside*; where `inside` is not before `leaving`, never.

Every value has a life that ends, in the order that is looked for and here:

- A value that is never taken is taken at the very end, after all events: from rank END on, with the
  others that are left. (What is left by an order of the history can be taken out after it; and an
  order of the drained history, cut at the moment END, is one of the history.)
- A take without an answer that nevertheless is known to be of this value (it returned later than
  the prefix that is looked at) is taken from its call on: either then or in the drain.
- A put without an answer is part of the history exactly if an answered take returned its value:
  dropping all operations of one value never makes an order illegal.
- An empty answer without a return may not have happened and changed nothing: it is dropped.
"""

from __future__ import annotations

from bisect import bisect_left, bisect_right
from collections.abc import Hashable, Sequence
from typing import Any, NamedTuple

from msgspec import Struct

from weaklink.checker.linearizability.encode.operations import FOREVER, Operation
from weaklink.checker.models.base import UNKNOWN, strict_key

DRAIN_RANK = FOREVER - 2  # after all events
NO_OP = Operation("", None, None, FOREVER, FOREVER, -1)  # stands for an operation that there is not

OUT_OF_ORDER = "out of order"
NOT_EMPTY = "not empty"


class ElementOps(Struct, eq=False, gc=False):
    """The operations of one value, which is the `index`-th to appear: its `put`, the `take` of it
    that returned first, and the one that returned second (`second_take`). `first_take_call` is the first call of
    all its takes."""

    index: int
    put: Operation = NO_OP
    take: Operation = NO_OP
    second_take: Operation = NO_OP
    first_take_call: int = FOREVER


class PresenceInterval(Struct, frozen=True, gc=False):
    """One value's life in ranks, as above."""

    element: ElementOps
    put_call: int
    put_ret: int
    take_call: int
    take_ret: int


class IntervalConflict(NamedTuple):
    """Lives that have no order: by themselves (ORDER), or beside the take that found nothing which
    is in `empty_takes` (EMPTY)."""

    kind: str
    intervals: list[PresenceInterval]
    empty_takes: tuple[Operation, ...] = ()


class CollectionOps(NamedTuple):
    """The tasks of one object, by call: those of each value, the takes that found nothing, and the
    `indeterminate_takes` takes, of which nobody knows the value."""

    elements: list[ElementOps]
    empty_takes: list[Operation]
    indeterminate_takes: list[Operation]


def group_by_element(model: Any, ops: Sequence[Operation]) -> CollectionOps:
    """Sort tasks of which no value is put in twice."""
    elements: dict[Hashable, ElementOps] = {}
    empty_takes, indeterminate_takes = [], []
    for op in ops:
        if op.f == model.put_op:
            elements.setdefault(strict_key(op.value), ElementOps(len(elements))).put = op
        elif op.result is UNKNOWN:
            indeterminate_takes.append(op)
        elif op.result is None:
            empty_takes.append(op)
        else:
            element = elements.setdefault(strict_key(op.result), ElementOps(len(elements)))
            element.first_take_call = min(element.first_take_call, op.call)
            if op.ret < element.take.ret:
                element.take, element.second_take = op, element.take
            elif op.ret < element.second_take.ret:
                element.second_take = op
    return CollectionOps(list(elements.values()), empty_takes, indeterminate_takes)


def presence_intervals(
    elements: Sequence[ElementOps], end: int, assignment: dict[ElementOps, int] | None
) -> list[PresenceInterval]:
    """The lives in the prefix up to rank `end`, in which nothing was taken that had not been put
    in, and nothing twice. `assignment` has the calls of wild takes by the values they took; None leaves
    out all values that are not certainly taken."""
    intervals = []
    for element in elements:
        put_call, put_ret, take_call, take_ret = (
            element.put.call,
            element.put.ret,
            element.take.call,
            element.take.ret,
        )
        if take_ret > end:
            if put_ret > end or assignment is None:
                continue
            take_call, take_ret = assignment.get(element, element.first_take_call), DRAIN_RANK + 1
            if take_call > end:
                take_call = DRAIN_RANK
        intervals.append(
            PresenceInterval(
                element, put_call, min(put_ret, take_ret), max(take_call, put_call), take_ret
            )
        )
    return intervals


class IntervalUnion:
    """The stretches of time in which some value is surely inside."""

    def __init__(self) -> None:
        self._lows: list[int] = []
        self._highs: list[int] = []

    def add(self, low: int, high: int) -> None:
        """Note that a value is surely inside between two ranks, if there is time between them."""
        if low < high:
            first, last = bisect_right(self._highs, low), bisect_left(self._lows, high)
            if first < last:
                low, high = min(low, self._lows[first]), max(high, self._highs[last - 1])
            self._lows[first:last], self._highs[first:last] = [low], [high]

    def span_containing(self, rank: int) -> tuple[int, int]:
        """The stretch that a rank is in; from itself to itself if it is in none."""
        i = bisect_left(self._lows, rank) - 1
        return (self._lows[i], self._highs[i]) if i >= 0 and rank < self._highs[i] else (rank, rank)

    def first_covered(self, empty_takes: Sequence[Operation]) -> Operation | None:
        """The first of these empty answers during which something was inside all the time."""
        return next((op for op in empty_takes if self.span_containing(op.call)[1] > op.ret), None)


def check_empty_takes(
    intervals: Sequence[PresenceInterval], empty_takes: Sequence[Operation]
) -> IntervalConflict | None:
    """An empty answer that has no moment at which no value is surely inside, or None."""
    occupied = IntervalUnion()
    for interval in intervals if empty_takes else ():
        occupied.add(interval.put_ret, interval.take_call)
    empty = occupied.first_covered(empty_takes)
    return (
        IntervalConflict(NOT_EMPTY, minimal_cover(intervals, empty.call, empty.ret), (empty,))
        if empty
        else None
    )


def minimal_cover(
    intervals: Sequence[PresenceInterval], low: int, high: int
) -> list[PresenceInterval]:
    """As few lives as can be of which at every moment from rank `low` to `high`, both included, one
    is surely inside. There must be such lives. Each is surely inside before the one before it is
    leaving."""
    overlapping = [
        i
        for i, interval in enumerate(intervals)
        if interval.put_ret < high and low < interval.take_call
    ]
    overlapping.sort(key=lambda i: -intervals[i].put_ret)
    cover: list[PresenceInterval] = []
    while low <= high:
        candidates = []
        while overlapping and intervals[overlapping[-1]].put_ret < low:
            candidates.append(overlapping.pop())
        cover.append(intervals[max(sorted(candidates), key=lambda i: intervals[i].take_call)])
        assert cover[-1].take_call > low
        low = cover[-1].take_call
    return cover
