"""The monitor for stacks on which no value is pushed twice.

Intervals are defined in element_intervals.py. A value with `take_call` before `put_ret` is never
definitely present, and can be omitted: at any time between the two, it can be pushed and
immediately popped. For the other values:

1. A pop that found the stack empty must span a time at which no value is definitely present.
2. A time g at which no value is definitely present splits the values into those with `put_ret` < g
   and the rest. The whole is linearizable if and only if both groups are. No operation of the
   second group returns before one of the first is called (returns are at least `put_ret`, and calls
   at most `take_call`), so the second linearization can follow the first. Each leaves the stack
   empty, and empty pops fit in between. It therefore suffices to check *clusters*: intervals that
   keep some value definitely present throughout a span from s to f.
3. A value *wraps* its cluster if it can be pushed before s (`put_call` < s) and popped after f
   (`take_ret` > f). It can be omitted. A linearization of the others can start with its push,
   because no operation of the cluster returns before s, and end with its pop, because none is
   called after f.
4. A cluster that no value wraps is not linearizable. The stack is never empty between s and f, and
   popping the first value pushed would empty it, so that value is popped after f. It is also pushed
   before s, because the value that is definitely present from s on has been pushed by then. So it
   would wrap the cluster.

Omitting values can only split clusters. The algorithm therefore finds the first cluster, omits the
values that wrap it, and repeats until no value remains or a cluster has no wrapping value. This
takes O(n log n) if few operations overlap, because only pushes that are open at s can wrap.

Omitting values follows Lee and Mathur 2025, rederived here for ranks, indeterminate operations,
empty pops and the drain.
"""

from __future__ import annotations

from bisect import bisect_left
from collections.abc import Sequence
from operator import attrgetter

from weaklink.checker.linearizability.decide.monitors.element_intervals import (
    OUT_OF_ORDER,
    IntervalConflict,
    PresenceInterval,
    check_empty_takes,
    minimal_cover,
)
from weaklink.checker.linearizability.encode.operations import Operation


def find_conflict(
    intervals: Sequence[PresenceInterval], empty_takes: Sequence[Operation]
) -> IntervalConflict | None:
    """Find values that a stack cannot have returned in the recorded order.

    `intervals` says when each value was on the stack, and `empty_takes` lists the pops that found
    it empty. Returns None if the history is linearizable.
    """
    definite = sorted(
        (interval for interval in intervals if interval.put_ret < interval.take_call),
        key=attrgetter("put_ret"),
    )
    put_rets = [interval.put_ret for interval in definite]
    remaining = _MaxSegmentTree([interval.take_call for interval in definite])
    not_called = sorted(range(len(definite)), key=lambda i: -definite[i].put_call)
    called: list[int] = []  # remaining values that can be pushed before `start`
    for first, start in enumerate(put_rets):
        while not_called and definite[not_called[-1]].put_call < start:
            called.append(not_called.pop())
        while first in remaining:
            # Extend the cluster of values whose certain presence overlaps. It spans from `start` to
            # `finish`, which are s and f in the module docstring.
            finish = definite[first].take_call
            last = first + 1
            while (further := bisect_left(put_rets, finish, last)) > last:
                finish = max(finish, remaining.range_max(last, further))
                last = further

            # One value must be at the bottom of the stack for the whole cluster.
            wrapping = [i for i in called if i < last and definite[i].take_ret > finish]
            if not wrapping:
                cluster = [definite[i] for i in range(first, last) if i in remaining]
                return IntervalConflict(OUT_OF_ORDER, minimal_cover(cluster, start + 1, finish - 1))
            for i in wrapping:
                called.remove(i)
                remaining.remove(i)
    return check_empty_takes(intervals, empty_takes)


class _MaxSegmentTree:
    """A segment tree for range-maximum queries over non-negative integers, with removal.

    Node n holds the maximum of nodes 2n and 2n + 1. A removed entry holds -1.
    """

    def __init__(self, values: list[int]) -> None:
        self._size = len(values)
        tree = self._tree = [-1] * self._size + values
        for node in reversed(range(1, self._size)):
            tree[node] = max(tree[2 * node], tree[2 * node + 1])

    def __contains__(self, index: int) -> bool:
        return self._tree[self._size + index] >= 0

    def remove(self, index: int) -> None:
        """Remove the entry at `index`, so that range maximum queries ignore it."""
        tree = self._tree
        node = self._size + index
        maximum = -1
        while node and tree[node] != maximum:
            tree[node] = maximum
            maximum = max(maximum, tree[node ^ 1])
            node = node // 2

    def range_max(self, first: int, last: int) -> int:
        """Return the largest entry whose index is at least `first` and less than `last`.

        Removed entries are ignored. Return -1 if the range has no other entries.
        """
        tree = self._tree
        maximum = -1
        first = first + self._size
        last = last + self._size
        while first < last:
            if first % 2 and tree[first] > maximum:
                maximum = tree[first]
            if last % 2 and tree[last - 1] > maximum:
                maximum = tree[last - 1]
            first = (first + 1) // 2
            last = last // 2
        return maximum
