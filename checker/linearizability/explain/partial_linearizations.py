"""Attempts: how far orders of a few operations get, and why nothing can come next.

The search goes from return to return as the frontier search does, and keeps a short way to every
configuration. It uses two rules of that search, which any reader can follow. An observer is placed
as soon as it is legal (R1). Of open operations of one class, the first to return is taken (R2).

A configuration is also left out if another differs only in that it has used fewer unanswered
operations. So not all orders are found. But every state is, in which the operation that must come
next is refused, each with a shortest order that leads there.
"""

from __future__ import annotations

from bisect import bisect_right
from collections.abc import Hashable, Iterator, Sequence
from itertools import pairwise
from typing import Any

from msgspec.structs import replace

from weaklink.checker.linearizability.encode.operations import Task, classes, until
from weaklink.checker.linearizability.explain.counterexample import Core, Way, observing
from weaklink.checker.linearizability.explain.messages.generic import why_in_vain, why_not
from weaklink.checker.models.base import Model, tag
from weaklink.harness.contracts.checker import Attempt, Budget, Refusal, Step
from weaklink.harness.history.history import History

MOST = 5  # orders that are told
MOST_KEPT = 50  # of those that stop before the last ones
MOST_TASKS = 2_000  # that are looked at
COMPARED = 64  # configurations compared take as long as one is looked at
LOOKED = 100  # configurations between two looks at the budget
MOST_LOOKS = 10_000  # configurations; beyond that nothing is told
MOST_WHOLE, FEW_LOOKS = 300, 2_000  # tasks and configurations of an order of all beside the core's
MOST_REFUSALS = 12
MOST_STEPS = 60  # of an order, the last ones


Stop = tuple[Task, Way]  # a task that must come next, and an order after which it cannot


def how_far(
    history: History,
    model: Model,
    tasks: Sequence[Task],
    end: int,
    core: Core | None,
    budget: Budget,
) -> tuple[Attempt, ...]:
    """How far orders get in the violating prefix that ends at rank `end`; none if that takes too
    long to say.

    Orders of a `core` are easier to follow than those of all operations. It must lack no update
    that would change why an order stops, or its reasons would be false. A core with one update says
    too little, since what was there instead is not in it. In a short history the longest order of
    all operations comes last as well, so that each operation has an answer.
    """
    count = bisect_right(tasks, end, key=lambda task: task.call)
    attempts: tuple[Attempt, ...] = ()
    if core is not None and (core.is_cut or _updates(model, core.tasks) > 1):
        attempts = _Orders(model, core, MOST_LOOKS, budget).attempts(history)
        if attempts and not len(core.tasks) < count <= MOST_WHOLE:
            return attempts
    if count > MOST_TASKS:
        return attempts
    whole = Core(list(until(tasks[:count], end)), [model.initial()])
    more = _Orders(model, whole, FEW_LOOKS if attempts else MOST_LOOKS, budget).attempts(history)
    told = {attempt.steps for attempt in attempts}
    more = more[: 1 if attempts else MOST]
    return (*attempts, *(replace(one, whole=True) for one in more if one.steps not in told))


def _updates(model: Model, tasks: Sequence[Task]) -> int:
    return len(tasks) - sum(map(observing(model, tasks), tasks))


class _Orders:
    """The orders of a core. From each of its states at `most` so many are looked at."""

    def __init__(self, model: Model, core: Core, most: int, budget: Budget) -> None:
        self._model, self._core, self._most, self._budget = model, core, most, budget
        tasks = core.forgotten
        self._observes = observing(model, tasks)
        self._class = dict(zip((task.at for task in tasks), classes(tasks)[1], strict=True))
        self._bit = bit = {task.at: 1 << i for i, task in enumerate(tasks)}
        self._must = sum(bit[task.at] for task in tasks if task.must)
        # It is too late for a task once it is done, or one that was called after it had returned.
        self._late = bit | {
            task.at: bit[task.at] + sum(bit[other.at] for other in tasks if other.call > task.ret)
            for task in core.tasks
            if task.at in core.optional
        }
        useful = (task for task in tasks if task.must or not self._observes(task))
        self._tasks = sorted(useful, key=lambda task: (task.ret, task.call))
        self._looks = 0.0

    def attempts(self, history: History) -> tuple[Attempt, ...]:
        """The longest partial orders, different by where and in which state they stop; none where
        an order is found, or that takes too long."""
        stops: list[Stop] = []
        for start in self._core.starts:
            if not (found := self._stops(start)):
                return ()
            stops += found
        distinct: dict[Hashable, Stop] = {}
        for goal, way in sorted(stops, key=lambda stop: (-stop[0].ret, _length(stop[1]))):
            distinct.setdefault((goal.at, tag(way.state)), (goal, way))
        return tuple(self._attempt(history, *stop) for stop in [*distinct.values()][:MOST])

    # Finding where they stop

    def _stops(self, start: Any) -> list[Stop]:
        """Every state that an order cannot go on from, with a short order to it, the last ones
        first; none where there is an order of all, or too much to look at."""
        self._looks = 0
        front = [Way(start)]
        stops: list[Stop] = []
        for place, goal in enumerate(task for task in self._tasks if task.must):
            open_ = [task for task in self._tasks[place:] if task.call < goal.ret]
            front, stuck = self._towards(goal, front, open_)
            if self._looks > self._most or self._budget.expired():
                return []
            stops = [*((goal, way) for way in stuck), *stops[:MOST_KEPT]]
            if not front:
                return stops
        return []

    def _towards(
        self, goal: Task, front: Sequence[Way], open_: Sequence[Task]
    ) -> tuple[list[Way], list[Way]]:
        """The orders that have the goal, and those that cannot come to have it."""
        queue: list[Way] = []
        sources: dict[int, list[int]] = {}  # by place in the queue: those that lead to it
        known: dict[Hashable, list[int]] = {}

        def place_of(way: Way) -> int:
            """The place of an order that goes at least as far; this one is added if none does."""
            alike = known.setdefault((way.done & self._must, tag(way.state)), [])
            self._looks += len(alike) / COMPARED
            for at in alike:
                if not queue[at].done & ~way.done:
                    return at
            alike.append(len(queue))
            queue.append(way)
            return alike[-1]

        for way in sorted((self._observed(way, open_) for way in front), key=_length):
            place_of(way)
        there = []
        for at, way in enumerate(queue):  # it grows
            self._looks += 1
            if self._looks > self._most or (at % LOOKED == 0 and self._budget.expired()):
                return [], []
            if way.done & self._bit[goal.at]:
                there.append(at)
            else:
                for longer in self._next(way, open_):
                    sources.setdefault(place_of(longer), []).append(at)
        living, todo = set(there), list(there)
        for at in todo:  # it grows
            todo += set(sources.get(at, ())) - living
            living.update(sources.get(at, ()))
        return [queue[at] for at in there], [w for at, w in enumerate(queue) if at not in living]

    def _next(self, way: Way, open_: Sequence[Task]) -> Iterator[Way]:
        """The orders that are one update longer."""
        firsts: dict[int, Task] = {}
        for task in self._left(way, open_):
            firsts.setdefault(self._class[task.at], task)
        for task in firsts.values():
            if (after := self._after(way.state, task)) is not None:
                yield self._observed(Way(after, way.done | self._bit[task.at], task, way), open_)

    def _observed(self, way: Way, open_: Sequence[Task]) -> Way:
        """The order with every observer that is legal where it has come to."""
        for task in self._left(way, open_):
            if self._observes(task) and self._after(way.state, task) is not None:
                way = Way(way.state, way.done | self._bit[task.at], task, way)
        return way

    def _left(self, way: Way, tasks: Sequence[Task]) -> list[Task]:
        return [task for task in tasks if not way.done & self._late[task.at]]

    def _after(self, state: Any, task: Task) -> Any:
        return self._model.step(state, task.f, task.value, task.result)

    # Telling why

    def _attempt(self, history: History, goal: Task, way: Way) -> Attempt:
        """How far an order came, and why it stops there."""
        whole = way.steps()
        ways = whole[-1 - MOST_STEPS :]
        shown = [self._model.show(way.state) for way in ways]
        changes = zip(ways[1:], pairwise(shown), strict=True)
        steps = tuple(Step(history.index(way.task.at), *change) for way, change in changes)
        at_end = [Refusal(history.index(t.at), why, len(steps)) for t, why in self._why(goal, way)]
        before = [
            Refusal(at_end[0].op, why_not(self._model, ways[place].state, goal), place)
            for place in self._refused_before(goal, ways)
        ]
        refusals = (*at_end[:MOST_REFUSALS], *before[:MOST_REFUSALS])
        earlier = len(whole) - len(ways)
        return Attempt(shown[0], steps, refusals, earlier, self._core.is_cut and not earlier)

    def _why(self, goal: Task, way: Way) -> Iterator[tuple[Task, str]]:
        """The tasks that could come next, each with why it cannot; the goal comes first."""
        model, state = self._model, way.state
        others = [t for t in self._left(way, self._tasks) if t.call < goal.ret and t is not goal]
        afters = [(task, self._after(state, task)) for task in others]
        for task in (goal, *(task for task, after in afters if after is None)):
            yield task, why_not(model, state, task)
        for task, after in (pair for pair in afters if pair[1] is not None):
            yield task, why_in_vain(model, state, after)

    def _refused_before(self, goal: Task, ways: Sequence[Way]) -> Iterator[int]:
        """The places of an order where the goal could have come, had the state allowed it: after
        all that had returned before it was called. One place each time that the state changed."""
        first = max((i for i, way in enumerate(ways) if way.task.ret < goal.call), default=0)
        for place in range(first, len(ways) - 1):
            is_new = place == first or tag(ways[place].state) != tag(ways[place - 1].state)
            if is_new and self._after(ways[place].state, goal) is None:
                yield place


def _length(way: Way) -> int:
    return way.done.bit_count()
