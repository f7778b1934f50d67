"""Do a few operations contradict one another, whatever all others did while they were open?

Some operations are *kept*: each takes effect once, in its time, and gives its answer. Every other
update may happen at any time while it was open, any number of times, or never; other observers do
not count. An order of a history is one of these orders, too, so what has none here has none there.

That makes it quick to decide. The time of an order's end is the latest call in it, and an operation
may come next if it returned after that. With the same operations done and the same state, an
earlier time leaves more to choose from: so only the earliest matters, and there are no more
configurations than states times sets of kept operations.

An order that is found may be one of the history, or be refuted by an operation that is not kept:
one that was done twice, or that has no place in the order. That one is worth keeping.
"""

from __future__ import annotations

from bisect import bisect_right
from collections import Counter
from collections.abc import Callable, Sequence
from heapq import heappop, heappush
from itertools import accumulate, count, pairwise

from weaklink.checker.linearizability.encode.operations import FOREVER, Task, classes
from weaklink.checker.linearizability.explain.counterexample import Core, Way
from weaklink.checker.linearizability.explain.string_abstraction import LiveTexts, live
from weaklink.checker.linearizability.search.state_table import Transitions
from weaklink.checker.models.base import Model

MOST = 4_000  # configurations looked at


class Unsure(Exception):
    """There were too many configurations, or an update that leads to many states."""


class RelaxedSearch:
    """Orders of kept tasks after a cut, whose other updates are free to come. States are known by
    their numbers."""

    def __init__(self, model: Model, cut: Core, observes: Callable[[Task], bool]) -> None:
        self._model, self.cut, self._observes = live(model, cut.tasks), cut, observes
        self._free = sorted((task for task in cut.tasks if not observes(task)), key=_call)
        heads, class_of = classes(cut.tasks)
        self._class = dict(zip((task.at for task in cut.tasks), class_of, strict=True))
        self._table = Transitions(self._model, heads)
        self.looks = 0  # configurations looked at so far

    def has_no_order(self, kept: Sequence[Task]) -> bool:
        """Whether the kept tasks are known to contradict one another."""
        try:
            return self.order(kept) is None
        except Unsure:
            return False

    def order(self, kept: Sequence[Task]) -> Way | None:
        """An order of the kept tasks among others, or None: they contradict one another. Raises
        Unsure where that takes too long."""
        kept, others = sorted(kept, key=_call), self._others(kept)
        must = sum(task.must << i for i, task in enumerate(kept))
        bound = len(self.cut.starts) + len(others) + len(kept)  # if each update leads to one state
        if isinstance(self._model, LiveTexts):
            bound = MOST  # texts that are looked for, and their beginnings
        earliest: dict[tuple[int, int], int] = {}
        heap: list[tuple[int, int, int, Way]] = []  # the earliest first, then the furthest
        turn, most = count(), self.looks + MOST

        def push(ways: list[Way]) -> None:
            for way in ways:
                if earliest.get((way.done, way.state), FOREVER) > way.time:
                    earliest[way.done, way.state] = way.time
                    heappush(heap, (way.time, -way.done.bit_count(), next(turn), way))

        push([Way(self._table.number(start), time=self.cut.moment) for start in self.cut.starts])
        while heap:
            way = heappop(heap)[-1]
            if earliest[way.done, way.state] < way.time:
                continue
            if way.done & must == must:
                return way
            self.looks += 1
            if self.looks > most or len(self._table.states) > bound:
                raise Unsure
            push(self._next(way, kept, others))
        return None

    def _others(self, kept: Sequence[Task]) -> list[list[Task]]:
        """The updates that are not kept, by class. One that is only open while an earlier one of
        its class is open is left out, so both calls and returns are in order."""
        ats = {task.at for task in kept}
        others: dict[int, list[Task]] = {}
        for task in (task for task in self._free if task.at not in ats):
            alike = others.setdefault(self._class[task.at], [])
            if not alike or alike[-1].ret < task.ret:
                alike.append(task)
        return list(others.values())

    def _next(self, way: Way, kept: Sequence[Task], others: Sequence[list[Task]]) -> list[Way]:
        """The orders that are one task longer."""
        time, until = way.time, FOREVER  # until a kept task that is not done returns
        near, left = [], ~way.done
        while (i := (left & -left).bit_length() - 1) < len(kept) and kept[i].call < until:
            near.append((1 << i, kept[i]))
            until, left = min(until, kept[i].ret), left & (left - 1)
        if time >= until:
            return []
        ways = []
        for bit, task in near:
            if (after := self._step(way.state, task)) >= 0:
                ways.append(Way(after, way.done | bit, task, way, max(time, task.call)))
                if task.call <= time and self._observes(task):
                    return ways[-1:]  # it may as well look now as later
        for alike in others:
            if (after := self._step(way.state, alike[0])) in (-1, way.state):
                continue
            called = bisect_right(alike, time, key=_call)
            first = called - (called > 0 and alike[called - 1].ret > time)  # open now, or next
            if first < len(alike) and (task := alike[first]).call < until:
                ways.append(Way(after, way.done, task, way, max(time, task.call)))
        return ways

    def refuting(self, order: Way, kept: Sequence[Task]) -> list[Task]:
        """The other tasks after the cut that refute an order: done twice, or without a place."""
        ways, ats = order.steps(), {task.at for task in kept}
        times = Counter(way.task.at for way in ways)
        # for each place, until when all that comes later is still open
        ends = [*accumulate((way.task.ret for way in ways[:0:-1]), min, initial=FOREVER)][::-1]

        def fits(task: Task) -> bool:
            return any(
                max(way.time, task.call) < min(ends[i], task.ret)
                and self._goes_on(self._step(way.state, task), ways[i:])
                for i, way in enumerate(ways)
            )

        others = (t for t in self.cut.tasks if t.at not in ats and self.cut.precedes(t))
        return [t for t in others if times[t.at] > 1 or (t.must and not (times[t.at] or fits(t)))]

    def _goes_on(self, state: int, ways: Sequence[Way]) -> bool:
        """Whether an order goes on from another state than that of its first step."""
        for before, way in pairwise(ways):
            if state in (-1, before.state):
                break
            state = self._step(state, way.task)
        return state >= 0

    def _step(self, state: int, task: Task) -> int:
        """The state after a task, or -1."""
        return self._table.next(state, self._class[task.at])


def _call(task: Task) -> int:
    return task.call
