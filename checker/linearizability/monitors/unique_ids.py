"""Unique ids: what is given out must differ from all that was given out before.

Nothing else can go wrong: two operations with different answers may come in either order, and one
without an answer has given out some id that nobody was told. So the first return of an id that had
been returned ends the shortest prefix with a violation, and there is no search. (Before that return
the second id is not known to have been given out: its operation may not have happened yet.)
"""

from __future__ import annotations

from collections.abc import Hashable, Sequence

from weaklink.checker.linearizability.encode.operations import Task
from weaklink.checker.linearizability.monitors.bad_prefix import ALL, Contradiction, First
from weaklink.checker.models.base import Model, tag
from weaklink.checker.models.counter import UniqueIds

TWICE = "given twice"  # two operations that were answered the same id, by return


def is_fit(model: Model, tasks: Sequence[Task]) -> bool:
    """Whether these tasks are those of something that gives out ids."""
    return type(model) is UniqueIds


def first_violation(model: Model, tasks: Sequence[Task]) -> First:
    """The rank of the first return of an id that had been given out, or None. Never yields."""
    twice = violation(model, tasks, ALL)
    return None if twice is None else twice.tasks[1].ret
    yield


def violation(model: Model, tasks: Sequence[Task], end: int) -> Contradiction | None:
    """The first id that was given out twice in the prefix up to rank `end`, or None."""
    given: dict[Hashable, Task] = {}
    for task in sorted((task for task in tasks if task.ret <= end), key=lambda task: task.ret):
        first = given.setdefault(tag(task.result), task)
        if first is not task:
            return Contradiction(TWICE, (first, task))
    return None
