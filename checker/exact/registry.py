"""Exact algorithms: those that decide a key without a search, each for the keys that it fits."""

from __future__ import annotations

from collections.abc import Sequence
from typing import Any, NamedTuple, Protocol

from weaklink.checker.encode.tasks import Task
from weaklink.checker.exact import (
    append_only,
    priority_queue,
    queue,
    sets,
    stack,
    unique_ids,
    unique_values,
    versioned,
)
from weaklink.checker.exact.containers import Monitor
from weaklink.checker.exact.prefixes import First
from weaklink.checker.model import Model
from weaklink.checker.models.queue import FifoQueue, PriorityQueue, Stack

QUEUE = Monitor(FifoQueue, queue.clash)
STACK = Monitor(Stack, stack.clash)
PRIORITY_QUEUE = Monitor(PriorityQueue, priority_queue.clash)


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


class Exact(NamedTuple):
    """An exact algorithm: its name, and the module that judges."""

    name: str
    judge: Judge


EXACT = (
    Exact("unique values", unique_values),
    Exact("growing", append_only),
    Exact("queue monitor", QUEUE),
    Exact("stack monitor", STACK),
    Exact("set monitor", sets),
    Exact("priority queue monitor", PRIORITY_QUEUE),
    Exact("unique ids", unique_ids),
    Exact("versions", versioned),
)


def find(model: Model, tasks: Sequence[Task]) -> Exact | None:
    """The exact algorithm that decides these tasks, or None where they need a search."""
    return next((exact for exact in EXACT if exact.judge.is_fit(model, tasks)), None)
