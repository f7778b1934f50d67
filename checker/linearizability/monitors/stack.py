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

from weaklink.checker.linearizability.encode.operations import Task
from weaklink.checker.linearizability.monitors.element_intervals import (
    ORDER,
    Clash,
    Life,
    chain,
    not_empty,
)


def clash(known: Sequence[Life], empties: Sequence[Task]) -> Clash | None:
    """What contradicts what, or None."""
    sure = sorted((life for life in known if life.inside < life.leaving), key=attrgetter("inside"))
    insides = [life.inside for life in sure]
    left = _Left([life.leaving for life in sure])
    later = sorted(range(len(sure)), key=lambda i: -sure[i].put)
    early: list[int] = []  # those that are left and may be pushed before s
    for first, s in enumerate(insides):
        while later and sure[later[-1]].put < s:
            early.append(later.pop())
        while first in left:
            f, last = sure[first].leaving, first + 1
            while (further := bisect_left(insides, f, last)) > last:
                f, last = max(f, left.latest(last, further)), further
            wrapping = [i for i in early if i < last and sure[i].out > f]
            if not wrapping:
                cluster = [sure[i] for i in range(first, last) if i in left]
                return Clash(ORDER, chain(cluster, s + 1, f - 1))
            for i in wrapping:
                early.remove(i)
                left.remove(i)
    return not_empty(known, empties)


class _Left:
    """The lives that are left, by place, and when they are leaving. It is a tree in which each
    node n has the greater of nodes 2n and 2n + 1, and a life that is left out has -1."""

    def __init__(self, leaving: list[int]) -> None:
        self._size = len(leaving)
        tree = self._tree = [-1] * self._size + leaving
        for node in reversed(range(1, self._size)):
            tree[node] = max(tree[2 * node], tree[2 * node + 1])

    def __contains__(self, place: int) -> bool:
        return self._tree[self._size + place] >= 0

    def remove(self, place: int) -> None:
        """Leave a life out."""
        tree, node, latest = self._tree, self._size + place, -1
        while node and tree[node] != latest:
            tree[node] = latest
            latest, node = max(latest, tree[node ^ 1]), node // 2

    def latest(self, first: int, last: int) -> int:
        """When the last is leaving of those from place `first` to before `last`."""
        tree, latest = self._tree, -1
        first, last = first + self._size, last + self._size
        while first < last:
            if first % 2 and tree[first] > latest:
                latest = tree[first]
            if last % 2 and tree[last - 1] > latest:
                latest = tree[last - 1]
            first, last = (first + 1) // 2, last // 2
        return latest
