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
from functools import partial
from heapq import heappop, heappush
from itertools import accumulate, pairwise
from typing import Any

from msgspec import Struct

from weaklink.checker.encode.tasks import FOREVER, Task
from weaklink.checker.explain.core import Core
from weaklink.checker.explain.live_texts import LiveTexts
from weaklink.checker.model import Model, tag

MOST = 4_000  # configurations looked at


class Unsure(Exception):
    """There were too many configurations, or an update that leads to many states."""


class Step(Struct, frozen=True):
    """A task in an order: the earliest moment that it can have taken effect, and the number of the
    state after."""

    task: Task | None
    time: int
    state: int


def _call(task: Task) -> int:
    return task.call


def _return(task: Task) -> int:
    return task.ret


class _Others:
    """Tasks of one class, which are free to come: found by time."""

    def __init__(self, tasks: Sequence[Task]) -> None:
        self.called: list[Task] = sorted(tasks, key=_call)
        self._calls = [task.call for task in self.called]
        # up to each of them the one that is open the longest
        self._longest: list[Task] = list(accumulate(self.called, partial(max, key=_return)))

    def first(self, time: int) -> Task | None:
        """A task that is open at this time, or else the next one that is called."""
        count = bisect_right(self._calls, time)
        if count and self._longest[count - 1].ret > time:
            return self._longest[count - 1]
        return self.called[count] if count < len(self.called) else None


class RelaxedSearch:
    """Orders of kept tasks after a cut, whose other updates are free to come."""

    def __init__(self, model: Model, cut: Core, observes: Callable[[Task], bool]) -> None:
        self._model, self.cut = model, cut
        self._free = [task for task in cut.tasks if not observes(task)]
        self._observes = observes
        self._states: list[Any] = []
        self._number: dict[Any, int] = {}
        self._starts = [self._state(start) for start in cut.starts]
        self._heads: dict[Any, int] = {}
        self._after: dict[tuple[int, int], int] = {}
        self.looks = 0  # configurations looked at so far

    def _state(self, state: Any) -> int:
        name = tag(state)
        if name not in self._number:
            self._number[name] = len(self._states)
            self._states.append(state)
        return self._number[name]

    def _head(self, task: Task) -> int:
        """The number of a task's class."""
        name = task.f, tag(task.value), tag(task.result)
        return self._heads.setdefault(name, len(self._heads))

    def _step(self, state: int, head: int, task: Task) -> int:
        """The number of the state after a task of a class, or -1."""
        number = self._after.get((state, head))
        if number is None:
            after = self._model.step(self._states[state], task.f, task.value, task.result)
            number = self._after[state, head] = -1 if after is None else self._state(after)
        return number

    def has_no_order(self, required: Sequence[Task]) -> bool:
        """Whether the kept tasks are known to contradict one another."""
        try:
            return self.order(required) is None
        except Unsure:
            return False

    def order(self, required: Sequence[Task]) -> list[Step] | None:
        """An order of the kept tasks among others, or None: they contradict one another. Raises
        Unsure where that takes too long."""
        self._begin(required)
        bound = len(self._starts) + len(self._others) + len(required)  # if each update leads to one
        if isinstance(self._model, LiveTexts):
            bound = MOST  # texts that are looked for, and their beginnings
        seen: dict[tuple[int, int], int] = {}
        ways: list[tuple[int, Task | None, int, int]] = []  # the way before; task, time, state
        heap: list[tuple[int, int, int, int]] = []  # time, the fewest left first, way, done

        def push(before: int, done: int, task: Task | None, time: int, state: int) -> None:
            if seen.get((done, state), FOREVER) > time:
                seen[done, state] = time
                ways.append((before, task, time, state))
                heappush(heap, (time, -done.bit_count(), len(ways) - 1, done))

        for start in self._starts:
            push(-1, 0, None, self.cut.moment, start)
        looks = 0
        while heap:
            time, _, way, done = heappop(heap)
            state = ways[way][3]
            if seen[done, state] < time:
                continue
            if done & self._must == self._must:
                return self._steps(ways, way)
            looks += 1
            self.looks += 1
            if looks > MOST or len(self._states) > bound:
                raise Unsure
            for task, bit, at, after in self._next(done, time, state):
                push(way, done | bit, task, at, after)
        return None

    def _begin(self, required: Sequence[Task]) -> None:
        self._required = required = sorted(required, key=_call)
        self._all = (1 << len(required)) - 1
        self._must = sum(1 << i for i, task in enumerate(required) if task.must)
        self._class_of = [self._head(task) for task in required]
        self._looking = [self._observes(task) for task in required]
        ats = {task.at for task in required}
        others: dict[int, list[Task]] = {}
        for task in self._free:
            if task.at not in ats:
                others.setdefault(self._head(task), []).append(task)
        self._others = [(head, _Others(tasks)) for head, tasks in others.items()]

    def _next(self, done: int, time: int, state: int) -> list[tuple[Task, int, int, int]]:
        """What may come next: the task, its bit, the time, and the state after."""
        until = FOREVER
        near = []  # places of kept ones that are not done, up to one called after some return
        left = self._all & ~done
        while left:
            i = (left & -left).bit_length() - 1
            task = self._required[i]
            if task.call >= until:
                break
            until = min(until, task.ret)
            near.append(i)
            left &= left - 1
        if time >= until:
            return []  # something had returned that has not been placed
        successors = []
        for i in near:
            task = self._required[i]
            at = max(time, task.call)
            if at >= until:
                continue
            after = self._step(state, self._class_of[i], task)
            if after < 0:
                continue
            if at == time and self._looking[i]:  # it may as well look now as later
                return [(task, 1 << i, at, after)]
            successors.append((task, 1 << i, at, after))
        for head, others in self._others:
            after = self._step(state, head, others.called[0])
            if after < 0 or after == state:
                continue
            first = others.first(time)
            if first is not None and (at := max(time, first.call)) < until:
                successors.append((first, 0, at, after))
        return successors

    def _steps(self, ways: Sequence[tuple[int, Task | None, int, int]], way: int) -> list[Step]:
        steps = []
        while way >= 0:
            before, task, time, state = ways[way]
            steps.append(Step(task, time, state))
            way = before
        return steps[::-1]

    def refuting(self, steps: Sequence[Step]) -> list[Task]:
        """The tasks after the cut that refute an order: done twice, or without a place in it."""
        count = Counter(step.task.at for step in steps if step.task is not None)
        required = {task.at for task in self._required}
        ends = [FOREVER] * len(steps)  # what comes later must still be open
        for i in range(len(steps) - 2, -1, -1):
            later = steps[i + 1].task
            assert later is not None
            ends[i] = min(ends[i + 1], later.ret)
        return [
            task
            for task in self.cut.tasks
            if task.at not in required
            and self.cut.precedes(task)
            and (
                count[task.at] > 1
                or (task.must and task.at not in count and not self._fits(task, steps, ends))
            )
        ]

    def _fits(self, task: Task, steps: Sequence[Step], ends: Sequence[int]) -> bool:
        for i, step in enumerate(steps):
            if max(step.time, task.call) >= min(ends[i], task.ret):
                continue
            state = self._step(step.state, self._head(task), task)
            if state >= 0 and self._goes_on(state, steps[i:]):
                return True
        return False

    def _goes_on(self, state: int, steps: Sequence[Step]) -> bool:
        """Whether an order goes on, from another state than that of its first step."""
        for before, step in pairwise(steps):
            if state == before.state:
                return True
            assert step.task is not None
            state = self._step(state, self._head(step.task), step.task)
            if state < 0:
                return False
        return True
