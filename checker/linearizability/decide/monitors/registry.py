"""The registry of the algorithms that are specialized for some keys.

Each table is keyed by the name that results give the algorithm. An entry names the function that
explains a violation as "module:function", so that a valid history imports none of them.
"""

from __future__ import annotations

from collections.abc import Callable, Sequence
from typing import Any, Protocol

from msgspec import Struct

from weaklink.checker.linearizability.decide.monitors import (
    append_only,
    counter_bounds,
    deleted_register,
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
from weaklink.checker.models.collections import (
    FifoQueueModel,
    PriorityQueueModel,
    SetModel,
    StackModel,
)
from weaklink.checker.models.counter import CounterModel

# Finds the first violation in any history of a model.
KeySearch = Callable[[Model, Sequence[Operation]], PrefixSearch]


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


class Monitor(Struct, frozen=True):
    """An algorithm that is tried before any search.

    Attributes:
        algorithm: The algorithm.
        explainer: Makes an `Explanation` of a `KeyViolation` and its contradiction.
    """

    algorithm: LinearizabilityMonitor
    explainer: str


class Reduction(Struct, frozen=True):
    """An algorithm that decides a key by searching smaller histories, and that explains nothing.

    Attributes:
        min_ops: The length below which a key is as quickly searched as it is.
        is_applicable: Returns whether it can decide a key.
        find_first_violation: Takes the key's operations, and the search to use.
    """

    min_ops: int
    is_applicable: Callable[[Model, Sequence[Operation]], bool]
    find_first_violation: Callable[[Sequence[Operation], KeySearch], PrefixSearch]


class Refutation(Struct, frozen=True):
    """An algorithm that can only find a violation. It takes turns with the search.

    Attributes:
        model: The exact class of the models to which it applies.
        find_violation: Returns the rank of an offending return, or None if it finds none.
        explainer: Makes an `Explanation` of a `KeyViolation`, or returns None. It is also asked if
            the search was first.
    """

    model: type[Model]
    find_violation: Callable[[Sequence[Operation]], PrefixSearch]
    explainer: str


_OBJECTS = "weaklink.checker.linearizability.prove.objects"

MONITORS = {
    "unique values": Monitor(register, f"{_OBJECTS}.register_conflicts:explain_conflict"),
    "append-only": Monitor(append_only, f"{_OBJECTS}.counters_and_lists:explain_contradiction"),
    "queue monitor": Monitor(
        CollectionMonitor(FifoQueueModel, queue.find_conflict),
        f"{_OBJECTS}.queues:explain_contradiction",
    ),
    "stack monitor": Monitor(
        CollectionMonitor(StackModel, stack.find_conflict),
        f"{_OBJECTS}.queues:explain_contradiction",
    ),
    "set monitor": Monitor(sets, f"{_OBJECTS}.sets:explain_contradiction"),
    "priority queue monitor": Monitor(
        CollectionMonitor(PriorityQueueModel, priority_queue.find_conflict),
        f"{_OBJECTS}.queues:explain_contradiction",
    ),
    "unique ids": Monitor(unique_ids, f"{_OBJECTS}.ids:explain_contradiction"),
    "versions": Monitor(versioned, f"{_OBJECTS}.versions:explain_contradiction"),
}
REDUCTIONS = {
    "unique values with deletes": Reduction(
        200, deleted_register.is_applicable, deleted_register.find_first_violation
    ),
}
REFUTATIONS = {
    "set projections": Refutation(
        SetModel, sets.find_element_violation, f"{_OBJECTS}.sets:explain_projection"
    ),
    "counter bounds": Refutation(
        CounterModel,
        counter_bounds.find_violation_rank,
        f"{_OBJECTS}.counters_and_lists:explain_bounds",
    ),
}


def select_monitor(model: Model, ops: Sequence[Operation]) -> str | None:
    """Return the name of a monitor that can check `ops` without a search, or None."""
    names = (name for name, entry in MONITORS.items() if entry.algorithm.is_applicable(model, ops))
    return next(names, None)


def select_reduction(model: Model, ops: Sequence[Operation]) -> str | None:
    """Return the name of a reduction that is worth applying to `ops`, or None."""
    for name, reduction in REDUCTIONS.items():
        if len(ops) >= reduction.min_ops and reduction.is_applicable(model, ops):
            return name
    return None


def select_refutation(model: Model) -> str | None:
    """Return the name of a refutation for `model`, or None."""
    return next((name for name, entry in REFUTATIONS.items() if type(model) is entry.model), None)
