"""Unique ids: what is given out must differ from all that was given out before.

Nothing else can go wrong: two operations with different answers may come in either order, and one
without an answer has given out some id that nobody was told. So the first return of an id that had
been returned ends the shortest prefix with a violation, and there is no search. (Before that return
the second id is not known to have been given out: its operation may not have happened yet.)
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

DUPLICATE_ID = "given twice"  # two operations that were answered the same id, by return


def is_applicable(model: Model, ops: Sequence[Operation]) -> bool:
    """Whether these tasks are those of something that gives out ids."""
    return type(model) is UniqueIdsModel


def find_first_violation(model: Model, ops: Sequence[Operation]) -> PrefixSearch:
    """The rank of the first return of an id that had been given out, or None. Never yields."""
    duplicate = explain_violation(model, ops, WHOLE_HISTORY)
    return None if duplicate is None else duplicate.ops[1].ret
    yield


def explain_violation(model: Model, ops: Sequence[Operation], end: int) -> Contradiction | None:
    """The first id that was given out twice in the prefix up to rank `end`, or None."""
    issued: dict[Hashable, Operation] = {}
    for op in sorted((op for op in ops if op.ret <= end), key=lambda op: op.ret):
        first = issued.setdefault(strict_key(op.result), op)
        if first is not op:
            return Contradiction(DUPLICATE_ID, (first, op))
    return None
