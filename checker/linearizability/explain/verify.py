"""A core is judged alone: do these few operations, without any other, contradict one another?

The plainest search there is, which shares nothing with those that decide: at each step any
operation may come next that is legal and before which nothing else must come. So what a core claims
does not rest on how it was found.
"""

from __future__ import annotations

from collections.abc import Collection, Iterable, Sequence
from typing import Any

from weaklink.checker.linearizability.encode.operations import Task
from weaklink.checker.models.base import Model, tag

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
    tasks = sorted(tasks, key=lambda task: task.call)

    def bits(are_in: Iterable[bool]) -> int:
        return sum(is_in << i for i, is_in in enumerate(are_in))

    must = bits(task.must and task.at not in optional for task in tasks)
    before = [must & bits(other.ret < task.call for other in tasks) for task in tasks]
    later = [bits(task.ret < other.call for other in tasks) for task in tasks]
    seen = set()
    stack = [(0, start) for start in reversed(starts or [model.initial()])]
    while stack:
        done, state = stack.pop()
        if done & must == must:
            return False
        if (name := (done, tag(state))) in seen:
            continue
        seen.add(name)
        if len(seen) > MOST_STEPS:
            return None
        left = ~done  # in the order of calls: once one must wait, all later ones must, too
        while (i := (left & -left).bit_length() - 1) < len(tasks) and not before[i] & ~done:
            task, left = tasks[i], left & (left - 1)
            if not later[i] & done:
                after = model.step(state, task.f, task.value, task.result)
                stack += [] if after is None else [(done | 1 << i, after)]
    return True
