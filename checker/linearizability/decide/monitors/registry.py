"""The registry of specialized monitors, and the selection of one for a key."""

from __future__ import annotations

from collections.abc import Sequence
from typing import Any, Protocol

from weaklink.checker.linearizability.decide.monitors import (
    append_only,
    priority_queue,
    queue,
    register,
    sets,
    stack,
    unique_ids,
    versioned,
)
from weaklink.checker.linearizability.decide.monitors.bad_prefix import PrefixSearch
from weaklink.checker.linearizability.decide.monitors.collections import CollectionMonitor
from weaklink.checker.linearizability.encode.operations import Operation
from weaklink.checker.models.base import Model
from weaklink.checker.models.collections import FifoQueueModel, PriorityQueueModel, StackModel


class LinearizabilityMonitor(Protocol):
    """An algorithm that decides certain keys without a search. A module can implement it."""

    def is_applicable(self, model: Model, ops: Sequence[Operation]) -> bool:
        """Return whether this monitor can check `ops`. Must be fast if the model does not match."""
        ...

    def find_first_violation(self, model: Model, ops: Sequence[Operation]) -> PrefixSearch:
        """Find the earliest point at which the history `ops` stops being linearizable.

        This is a generator that yields periodically, so that the caller can pause it.

        Returns:
            The position (rank), among the key's events, of the return that first makes the history
                non-linearizable. None if the history is linearizable. UNDECIDED if this monitor
                cannot tell, and a general search is needed.
        """
        ...

    def explain_violation(self, model: Model, ops: Sequence[Operation], end: int) -> Any:
        """Explain why the history `ops` is not linearizable up to the event `end`.

        `end` is the position that `find_first_violation` returned. The result is usually a
        `Contradiction`. It is None if this monitor has no explanation.
        """
        ...


MONITORS: dict[str, LinearizabilityMonitor] = {  # keyed by the algorithm name used in results
    "unique values": register,
    "append-only": append_only,
    "queue monitor": CollectionMonitor(FifoQueueModel, queue.find_conflict),
    "stack monitor": CollectionMonitor(StackModel, stack.find_conflict),
    "set monitor": sets,
    "priority queue monitor": CollectionMonitor(PriorityQueueModel, priority_queue.find_conflict),
    "unique ids": unique_ids,
    "versions": versioned,
}


def select_monitor(model: Model, ops: Sequence[Operation]) -> str | None:
    """Return the name of a specialized algorithm that can check `ops` without a search, or None."""
    return next(
        (name for name, monitor in MONITORS.items() if monitor.is_applicable(model, ops)), None
    )
