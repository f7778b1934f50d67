"""Unique ids: what is given out must differ from all that was given out before.

Nothing else can go wrong: two operations with different answers may come in either order, and one
without an answer has given out some id that nobody was told. So the first return of an id that had
been returned ends the shortest prefix with a violation, and there is no search. (Before that return
the second id is not known to have been given out: its operation may not have happened yet.)
"""

from __future__ import annotations

from collections.abc import Hashable, Sequence

from msgspec import Struct

from weaklink.checker.encode.tasks import Task
from weaklink.checker.exact.prefixes import First
from weaklink.checker.model import Model, tag
from weaklink.checker.models.number import UniqueIds


class Twice(Struct, frozen=True):
    """Two operations that were answered the same id, by return."""

    first: Task
    second: Task
    kind: str = "given twice"


def is_fit(model: Model, tasks: Sequence[Task]) -> bool:
    """Whether these tasks are those of something that gives out ids."""
    return type(model) is UniqueIds


def first_violation(model: Model, tasks: Sequence[Task]) -> First:
    """The rank of the first return of an id that had been given out, or None. Never yields."""
    duplicate = twice(tasks)
    return None if duplicate is None else duplicate.second.ret
    yield


def violation(model: Model, tasks: Sequence[Task], end: int) -> Twice | None:
    """The id that was given out twice in the prefix up to rank `end`, or None."""
    duplicate = twice(tasks)
    return duplicate if duplicate is not None and duplicate.second.ret <= end else None


def twice(tasks: Sequence[Task]) -> Twice | None:
    """The first two operations that were answered the same id."""
    given: dict[Hashable, Task] = {}
    for task in sorted((task for task in tasks if task.must), key=lambda task: task.ret):
        first = given.setdefault(tag(task.result), task)
        if first is not task:
            return Twice(first, task)
    return None
