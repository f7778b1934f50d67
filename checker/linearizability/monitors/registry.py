"""Exact algorithms: those that decide a key without a search, each for the keys that it fits."""

from __future__ import annotations

from collections.abc import Sequence
from typing import Any, Protocol

from weaklink.checker.linearizability.encode.operations import Operation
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
from weaklink.checker.linearizability.monitors.bad_prefix import PrefixSearch
from weaklink.checker.linearizability.monitors.collections import CollectionMonitor
from weaklink.checker.models.base import Model
from weaklink.checker.models.collections import FifoQueueModel, PriorityQueueModel, StackModel


class LinearizabilityMonitor(Protocol):
    """The contract, which a module fulfils."""

    def is_applicable(self, model: Model, ops: Sequence[Operation]) -> bool:
        """Whether it can decide these tasks; false at once for a model that it is not for."""
        ...

    def find_first_violation(self, model: Model, ops: Sequence[Operation]) -> PrefixSearch:
        """The rank of the return that ends the shortest prefix with a violation, or None where the
        key is linearizable; UNDECIDED where it needs a search after all. Yields now and then."""
        ...

    def explain_violation(self, model: Model, ops: Sequence[Operation], end: int) -> Any:
        """Why the prefix up to rank `end` has no order, or None. Mostly a Contradiction."""
        ...


MONITORS: dict[str, LinearizabilityMonitor] = {  # by the names that results have
    "unique values": register,
    "growing": append_only,
    "queue monitor": CollectionMonitor(FifoQueueModel, queue.find_conflict),
    "stack monitor": CollectionMonitor(StackModel, stack.find_conflict),
    "set monitor": sets,
    "priority queue monitor": CollectionMonitor(PriorityQueueModel, priority_queue.find_conflict),
    "unique ids": unique_ids,
    "versions": versioned,
}


def select_monitor(model: Model, ops: Sequence[Operation]) -> str | None:
    """The name of the exact algorithm for these tasks, or None where they need a search."""
    return next(
        (name for name, monitor in MONITORS.items() if monitor.is_applicable(model, ops)), None
    )
