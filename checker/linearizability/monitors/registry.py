"""Exact algorithms: those that decide a key without a search, each for the keys that it fits."""

from __future__ import annotations

from collections.abc import Sequence
from typing import Any, Protocol

from weaklink.checker.linearizability.encode.operations import Task
from weaklink.checker.linearizability.monitors import (
    append_only,
    priority_queue,
    queue,
    register,
    sets,
    stack,
    unique_ids,
    versioned,
)
from weaklink.checker.linearizability.monitors.bad_prefix import First
from weaklink.checker.linearizability.monitors.collections import Monitor
from weaklink.checker.models.base import Model
from weaklink.checker.models.collections import FifoQueue, PriorityQueue, Stack


class Judge(Protocol):
    """The contract, which a module fulfils."""

    def is_fit(self, model: Model, tasks: Sequence[Task]) -> bool:
        """Whether it can decide these tasks; false at once for a model that it is not for."""
        ...

    def first_violation(self, model: Model, tasks: Sequence[Task]) -> First:
        """The rank of the return that ends the shortest prefix with a violation, or None where the
        key is linearizable; UNDECIDED where it needs a search after all. Yields now and then."""
        ...

    def violation(self, model: Model, tasks: Sequence[Task], end: int) -> Any:
        """Why the prefix up to rank `end` has no order, or None. Mostly a Contradiction."""
        ...


EXACT: dict[str, Judge] = {  # by the names that results have
    "unique values": register,
    "growing": append_only,
    "queue monitor": Monitor(FifoQueue, queue.clash),
    "stack monitor": Monitor(Stack, stack.clash),
    "set monitor": sets,
    "priority queue monitor": Monitor(PriorityQueue, priority_queue.clash),
    "unique ids": unique_ids,
    "versions": versioned,
}


def find(model: Model, tasks: Sequence[Task]) -> str | None:
    """The name of the exact algorithm for these tasks, or None where they need a search."""
    return next((name for name, judge in EXACT.items() if judge.is_fit(model, tasks)), None)
