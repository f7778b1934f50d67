"""Presence intervals: when each value must have been in a queue, stack or priority queue.

Each value is inserted once. Its *interval* consists of four ranks:

- `put_call`: from here on, it may have been inserted.
- `put_ret`: from here on, it must have been inserted.
- `take_call`: from here on, it may have been removed.
- `take_ret`: from here on, it must have been removed.

A value is inserted before it is removed, so the ranks are clamped to `put_ret <= take_ret` and
`take_call >= put_call`. The value is *definitely present* strictly between `put_ret` and
`take_call`, which may be never.

The history is completed so that every interval ends:

- A value that is never taken is removed in a final *drain*, which starts at DRAIN_RANK, after all
  events. (Whatever a linearization leaves in the collection can be removed afterwards. Conversely,
  a linearization of the drained history, cut at DRAIN_RANK, linearizes the original.)
- If a take is pending in the prefix but is known to return this value later, the value may be
  removed at any time after that call: by the take or in the drain.
- An indeterminate put is included if and only if a completed take returned its value. Removing all
  operations on one value never makes a linearization illegal.
- A pending take that later finds the collection empty has no effect, and is dropped.
"""

from __future__ import annotations

from bisect import bisect_left, bisect_right
from collections.abc import Hashable, Sequence
from typing import Any, NamedTuple

from msgspec import Struct

from weaklink.checker.linearizability.encode.operations import FOREVER, Operation
from weaklink.checker.models.base import UNKNOWN
from weaklink.harness.history.values import value_key

DRAIN_RANK = FOREVER - 2  # after all events
NO_OP = Operation("", None, None, FOREVER, FOREVER, -1)  # placeholder for a missing operation

OUT_OF_ORDER = "out of order"
NOT_EMPTY = "not empty"


class ElementOps(Struct, eq=False, gc=False):
    """The operations on one value. Missing operations are NO_OP.

    Attributes:
        index: The value's number, in order of first appearance.
        put: The operation that inserted it.
        take: The take of this value that returned first.
        second_take: The take of this value that returned second.
        first_take_call: The earliest call among all its takes.
    """

    index: int
    put: Operation = NO_OP
    take: Operation = NO_OP
    second_take: Operation = NO_OP
    first_take_call: int = FOREVER


class PresenceInterval(Struct, frozen=True, gc=False):
    """The four ranks that bound when a value is in the collection; see the module docstring."""

    element: ElementOps
    put_call: int
    put_ret: int
    take_call: int
    take_ret: int


class IntervalConflict(NamedTuple):
    """Intervals that cannot be linearized together.

    If `kind` is OUT_OF_ORDER, they conflict with each other. If it is NOT_EMPTY, they conflict with
    the take in `empty_takes`, which found the collection empty.
    """

    kind: str
    intervals: list[PresenceInterval]
    empty_takes: tuple[Operation, ...] = ()


class CollectionOps(NamedTuple):
    """The operations on one collection, in call order.

    Attributes:
        elements: The operations on each value.
        empty_takes: The takes that found the collection empty.
        indeterminate_takes: The takes whose result is unknown.
    """

    elements: list[ElementOps]
    empty_takes: list[Operation]
    indeterminate_takes: list[Operation]


def group_by_element(model: Any, ops: Sequence[Operation]) -> CollectionOps:
    """Group a queue's or stack's operations by the value that they insert or remove.

    `model` is a CollectionModel, which names the inserting operation. No value may be inserted
    twice.
    """
    elements: dict[Hashable, ElementOps] = {}
    empty_takes = []
    indeterminate_takes = []
    for op in ops:
        if op.f == model.put_op:
            elements.setdefault(value_key(op.value), ElementOps(len(elements))).put = op
        elif op.result is UNKNOWN:
            indeterminate_takes.append(op)
        elif op.result is None:
            empty_takes.append(op)
        else:
            element = elements.setdefault(value_key(op.result), ElementOps(len(elements)))
            element.first_take_call = min(element.first_take_call, op.call)
            if op.ret < element.take.ret:
                element.second_take = element.take
                element.take = op
            elif op.ret < element.second_take.ret:
                element.second_take = op
    return CollectionOps(list(elements.values()), empty_takes, indeterminate_takes)


def presence_intervals(
    elements: Sequence[ElementOps], end: int, assignment: dict[ElementOps, int] | None
) -> list[PresenceInterval]:
    """Compute the period during which each value was in a queue or stack.

    Each result bounds when the value may have been present, and when it must have been present.

    Args:
        elements: Each value's insertion and removal. No value may be removed twice, or without
            being inserted.
        end: The position of the last event to consider.
        assignment: For a value that an indeterminate operation is assumed to have removed, the
            position of that operation's call. None omits all values that were not definitely
            removed.
    """
    intervals = []
    for element in elements:
        put_call = element.put.call
        put_ret = element.put.ret
        take_call = element.take.call
        take_ret = element.take.ret
        if take_ret > end:
            if put_ret > end or assignment is None:
                continue
            take_call = assignment.get(element, element.first_take_call)
            take_ret = DRAIN_RANK + 1
            if take_call > end:
                take_call = DRAIN_RANK
        intervals.append(
            PresenceInterval(
                element, put_call, min(put_ret, take_ret), max(take_call, put_call), take_ret
            )
        )
    return intervals


class IntervalUnion:
    """A union of open rank intervals: the times at which some value is definitely present."""

    def __init__(self) -> None:
        self._lows: list[int] = []
        self._highs: list[int] = []

    def add(self, low: int, high: int) -> None:
        """Add the open interval from `low` to `high`, unless it is empty."""
        if low < high:
            first = bisect_right(self._highs, low)
            last = bisect_left(self._lows, high)
            if first < last:
                low = min(low, self._lows[first])
                high = max(high, self._highs[last - 1])
            self._lows[first:last] = [low]
            self._highs[first:last] = [high]

    def span_containing(self, rank: int) -> tuple[int, int]:
        """Return `(low, high)` of the interval that contains the event position `rank`.

        Return `(rank, rank)` if no interval contains it.
        """
        i = bisect_left(self._lows, rank) - 1
        return (self._lows[i], self._highs[i]) if i >= 0 and rank < self._highs[i] else (rank, rank)

    def first_covered(self, empty_takes: Sequence[Operation]) -> Operation | None:
        """Return the first operation that both starts and ends within one interval, or None.

        The intervals are the periods in which a queue or stack certainly held a value.
        `empty_takes` are removals that reported an empty collection, so the returned operation is a
        violation.
        """
        return next((op for op in empty_takes if self.span_containing(op.call)[1] > op.ret), None)


def check_empty_takes(
    intervals: Sequence[PresenceInterval], empty_takes: Sequence[Operation]
) -> IntervalConflict | None:
    """Find a dequeue or pop that reported "empty" although some value was present throughout."""
    if not empty_takes:
        return None
    occupied = IntervalUnion()
    for interval in intervals:
        occupied.add(interval.put_ret, interval.take_call)
    empty = occupied.first_covered(empty_takes)
    if not empty:
        return None
    return IntervalConflict(NOT_EMPTY, minimal_cover(intervals, empty.call, empty.ret), (empty,))


def minimal_cover(
    intervals: Sequence[PresenceInterval], low: int, high: int
) -> list[PresenceInterval]:
    """Find the fewest values that prove a collection was never empty during a period.

    The period runs from event `low` to event `high`, inclusive. Each of `intervals` says when one
    value was certainly in the collection, and together they must cover the period.

    Returns:
        The chosen intervals in time order. Each interval's `put_ret` precedes the previous
            interval's `take_call`, so the intervals overlap.
    """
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
