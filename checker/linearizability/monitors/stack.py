"""Stacks onto which no value is pushed twice, without a search.

Lives are those of lifetimes.py. A life with `leaving` before `inside` (never surely inside) can be
left out: at any moment between the two the value can be pushed and popped at once, whatever else
there is. Of the others:

1 An empty answer needs a moment between its call and return at which no value is surely inside.
2 *Part*. At a moment g at which no value is surely inside, the lives part into those with inside <
  g and the rest. There is an order of all exactly if there is one of each part: no operation of the
  second part returns before one of the first part is called (returns are at least `inside`, calls
  at most `leaving`), so that the second's order can follow the first's; and each ends with an empty
  stack. Empty answers fit between. So it is enough to look at *clusters*: lives that cover a
  stretch from s to f, at each moment inside which some value is surely inside.
3 *Wrap*. A value of a cluster that may be pushed before s (put < s) and popped after f (out > f)
  can be left out: an order of the others may begin with its push, as no other operation of the
  cluster returns before s (the least `inside`), and end with its pop, as none is called after f.
4 *Stuck*. A cluster of which no value may wrap the others has no order. Something is inside at each
  moment between s and f. So the value that is pushed first is popped last: when it is popped the
  stack is empty, which cannot be between s and f unless another is surely inside. So it is pushed
  before s, since the value that is surely inside from s on is pushed by then, and popped after f.

What is left out never comes back, and clusters only fall apart. So: find the first cluster, leave
out the values that may wrap it, and so on, until nothing is left or a cluster is stuck. That takes
O(n log n) if few operations overlap, since only pushes that are open at s may wrap.

Source: after Lee and Mathur 2025 (values that can be left out), derived anew for ranks, unknown
outcomes, empty answers and the drain.
"""

from __future__ import annotations

from bisect import bisect_left
from collections.abc import Sequence
from operator import attrgetter

from weaklink.checker.linearizability.encode.operations import Operation
from weaklink.checker.linearizability.monitors.element_intervals import (
    OUT_OF_ORDER,
    IntervalConflict,
    PresenceInterval,
    check_empty_takes,
    minimal_cover,
)


def find_conflict(
    intervals: Sequence[PresenceInterval], empty_takes: Sequence[Operation]
) -> IntervalConflict | None:
    """What contradicts what, or None."""
    definite = sorted(
        (interval for interval in intervals if interval.put_ret < interval.take_call),
        key=attrgetter("put_ret"),
    )
    put_rets = [interval.put_ret for interval in definite]
    remaining = _MaxSegmentTree([interval.take_call for interval in definite])
    not_called = sorted(range(len(definite)), key=lambda i: -definite[i].put_call)
    called: list[int] = []  # those that are left and may be pushed before s
    for first, s in enumerate(put_rets):
        while not_called and definite[not_called[-1]].put_call < s:
            called.append(not_called.pop())
        while first in remaining:
            f, last = definite[first].take_call, first + 1
            while (further := bisect_left(put_rets, f, last)) > last:
                f, last = max(f, remaining.range_max(last, further)), further
            wrapping = [i for i in called if i < last and definite[i].take_ret > f]
            if not wrapping:
                cluster = [definite[i] for i in range(first, last) if i in remaining]
                return IntervalConflict(OUT_OF_ORDER, minimal_cover(cluster, s + 1, f - 1))
            for i in wrapping:
                called.remove(i)
                remaining.remove(i)
    return check_empty_takes(intervals, empty_takes)


class _MaxSegmentTree:
    """The lives that are left, by place, and when they are leaving. It is a tree in which each
    node n has the greater of nodes 2n and 2n + 1, and a life that is left out has -1."""

    def __init__(self, values: list[int]) -> None:
        self._size = len(values)
        tree = self._tree = [-1] * self._size + values
        for node in reversed(range(1, self._size)):
            tree[node] = max(tree[2 * node], tree[2 * node + 1])

    def __contains__(self, index: int) -> bool:
        return self._tree[self._size + index] >= 0

    def remove(self, index: int) -> None:
        """Leave a life out."""
        tree, node, maximum = self._tree, self._size + index, -1
        while node and tree[node] != maximum:
            tree[node] = maximum
            maximum, node = max(maximum, tree[node ^ 1]), node // 2

    def range_max(self, first: int, last: int) -> int:
        """When the last is leaving of those from place `first` to before `last`."""
        tree, maximum = self._tree, -1
        first, last = first + self._size, last + self._size
        while first < last:
            if first % 2 and tree[first] > maximum:
                maximum = tree[first]
            if last % 2 and tree[last - 1] > maximum:
                maximum = tree[last - 1]
            first, last = (first + 1) // 2, last // 2
        return maximum
