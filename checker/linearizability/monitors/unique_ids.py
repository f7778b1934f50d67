"""The monitor for ID generators, which must never issue the same ID twice.

No other anomaly is possible. Operations with different results commute, and an indeterminate
operation may have issued any unused ID. The shortest non-linearizable prefix therefore ends at the
first return of a duplicate. (Until then, the second operation may not have taken effect.)
"""

from __future__ import annotations

from collections.abc import Hashable, Sequence

from weaklink.checker.linearizability.encode.operations import Operation
from weaklink.checker.linearizability.monitors.bad_prefix import (
    WHOLE_HISTORY,
    Contradiction,
    PrefixSearch,
)
from weaklink.checker.models.base import Model, strict_key
from weaklink.checker.models.counter import UniqueIdsModel

DUPLICATE_ID = "duplicate id"  # ops: two operations that returned the same ID, in return order


def is_applicable(model: Model, ops: Sequence[Operation]) -> bool:
    """Return whether the model is a generator of unique IDs, which this module checks."""
    return type(model) is UniqueIdsModel


def find_first_violation(model: Model, ops: Sequence[Operation]) -> PrefixSearch:
    """Return the event number at which an ID is first returned twice, or None.

    This is a generator only to match the other monitors; it never yields.
    """
    duplicate = explain_violation(model, ops, WHOLE_HISTORY)
    return None if duplicate is None else duplicate.ops[1].ret
    yield


def explain_violation(model: Model, ops: Sequence[Operation], end: int) -> Contradiction | None:
    """Return the first duplicate ID in the prefix up to rank `end`, or None."""
    issued: dict[Hashable, Operation] = {}
    for op in sorted((op for op in ops if op.ret <= end), key=lambda op: op.ret):
        first = issued.setdefault(strict_key(op.result), op)
        if first is not op:
            return Contradiction(DUPLICATE_ID, (first, op))
    return None
