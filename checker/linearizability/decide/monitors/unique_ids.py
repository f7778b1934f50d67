"""The monitor for ID generators, which must never issue the same ID twice.

No other anomaly is possible. Operations with different results commute, and an indeterminate
operation may have issued any unused ID. The shortest non-linearizable prefix therefore ends at the
first return of a duplicate. (Until then, the second operation may not have taken effect.)
"""

from __future__ import annotations

from collections.abc import Hashable, Sequence

from weaklink.checker.linearizability.decide.monitors.bad_prefix import (
    WHOLE_HISTORY,
    Contradiction,
    PrefixSearch,
)
from weaklink.checker.linearizability.encode.operations import Operation
from weaklink.checker.models.base import Model
from weaklink.checker.models.counter import UniqueIdsModel
from weaklink.harness.history.values import value_key

DUPLICATE_ID = "duplicate id"  # ops: two operations that returned the same ID, in return order


def is_applicable(model: Model, ops: Sequence[Operation]) -> bool:
    """Return whether the model is a generator of unique IDs, which this module checks."""
    return type(model) is UniqueIdsModel


def find_first_violation(model: Model, ops: Sequence[Operation]) -> PrefixSearch:
    """Find the first event in the history at which a duplicate ID is returned.

    The result is the number of that event, or None if all IDs are unique. This function is a
    generator that never yields, so that it has the same interface as the checks for other data
    types.
    """
    duplicate = explain_violation(model, ops, WHOLE_HISTORY)
    return None if duplicate is None else duplicate.ops[1].ret
    yield


def explain_violation(model: Model, ops: Sequence[Operation], end: int) -> Contradiction | None:
    """Return the first two operations that returned the same ID, or None if IDs are unique.

    The history's calls and returns are numbered in time order. Only operations that returned by
    event number `end` are considered.
    """
    issued: dict[Hashable, Operation] = {}
    for op in sorted((op for op in ops if op.ret <= end), key=lambda op: op.ret):
        first = issued.setdefault(value_key(op.result), op)
        if first is not op:
            return Contradiction(DUPLICATE_ID, (first, op))
    return None
