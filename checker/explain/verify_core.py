"""A core is judged alone: do these few operations, without any other, contradict one another?

The plainest search there is, which shares nothing with those that decide: at each step any
operation may come next that is legal and before which nothing else must come. So what a core claims
does not rest on how it was found.
"""

from __future__ import annotations

from collections.abc import Collection, Sequence
from typing import Any

from weaklink.checker.encode.tasks import Task
from weaklink.checker.model import Model, tag

MOST_STEPS = 20_000  # configurations in all; a core is small, but a chain may make it long
MOST_TASKS = 400


def has_no_order(
    model: Model,
    tasks: Sequence[Task],
    starts: Sequence[Any] = (),
    optional: Collection[int] = (),
) -> bool | None:
    """Whether the tasks have no order from any of `starts` (none given: the initial state). Those
    of `optional` (by `at`) may be left out, though where they are taken it is in their time. None
    where that takes too long to say."""
    if len(tasks) > MOST_TASKS:
        return None
    search = _Search(model, tasks, optional)
    for start in starts or [model.initial()]:
        has_order = search.has_order(start)
        if has_order is not False:
            return None if has_order is None else False
    return True


class _Search:
    def __init__(self, model: Model, tasks: Sequence[Task], optional: Collection[int]) -> None:
        self._model = model
        self._tasks = tasks = sorted(tasks, key=lambda task: task.call)
        must = [task.must and task.at not in optional for task in tasks]
        self._must = sum(1 << i for i, is_must in enumerate(must) if is_must)
        # What must be done before task i, since it had returned before that was called, and what
        # must not be done, since it was called after that had returned.
        self._before = [
            sum(1 << j for j, other in enumerate(tasks) if must[j] and other.ret < task.call)
            for task in tasks
        ]
        self._later = [
            sum(1 << j for j, other in enumerate(tasks) if task.ret < other.call) for task in tasks
        ]
        self._steps = 0

    def has_order(self, start: Any) -> bool | None:
        """Whether what must be done can be done from `start`; None where it takes too long."""
        seen = set()
        stack = [(0, start)]
        while stack:
            done, state = stack.pop()
            if done & self._must == self._must:
                return True
            name = done, tag(state)
            if name in seen:
                continue
            seen.add(name)
            self._steps += 1
            if self._steps > MOST_STEPS:
                return None
            stack += self._next(done, state)
        return False

    def _next(self, done: int, state: Any) -> list[tuple[int, Any]]:
        successors = []
        left = ~done & ((1 << len(self._tasks)) - 1)
        while left:
            i = (left & -left).bit_length() - 1
            left &= left - 1
            if self._before[i] & ~done:
                break  # all that were called later must wait, too
            if self._later[i] & done:
                continue
            task = self._tasks[i]
            after = self._model.step(state, task.f, task.value, task.result)
            if after is not None:
                successors.append((done | 1 << i, after))
        return successors
