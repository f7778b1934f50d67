"""Types and helpers for counterexamples: a few operations that contradict each other."""

from __future__ import annotations

from collections.abc import Callable, Collection, Sequence
from typing import Any

from msgspec import Struct

from weaklink.checker.linearizability.decide.search.state_table import StateTable
from weaklink.checker.linearizability.encode.arrays import as_list
from weaklink.checker.linearizability.encode.operations import (
    FOREVER,
    Operation,
    as_op_table,
    classify_ops,
    make_optional,
    select_ops,
)
from weaklink.checker.models.base import OBSERVER, READ_OPS, Model
from weaklink.checker.proof.proof import OTHER_VALUE
from weaklink.harness.history.formatting import WRITE_OPS
from weaklink.harness.history.values import values_equal

MAX_LISTED_OPS = 20  # Per explanation.
SHORT_HISTORY_OPS = 300  # Up to this length, a counterexample may start at the beginning.


class Counterexample(Struct, frozen=True):
    """Operations that are not linearizable from any of the given start states.

    The same type represents candidates and cuts (see start_states.py), which may be linearizable.

    Attributes:
        ops: The operations.
        start_states: The states in which the object may be at `start_rank`.
        start_rank: The rank at which the counterexample starts, or -1 for the start of the history.
        anchor: The operation that determines the start state, if any.
        optional_ids: The IDs of operations that may be omitted. If such an operation takes effect,
            it does so between its call and its return.
    """

    ops: list[Operation]
    start_states: list[Any]
    start_rank: int = -1
    anchor: Operation | None = None
    optional_ids: frozenset[int] = frozenset()

    @property
    def starts_mid_history(self) -> bool:
        """Whether the counterexample omits the beginning of the history.

        If so, `start_states` lists the states to which the omitted operations can lead.
        """
        return self.start_rank >= 0

    @property
    def required_ops(self) -> list[Operation]:
        """The operations that must take effect."""
        return [op for op in self.ops if op.is_certain and op.op_id not in self.optional_ids]

    @property
    def relaxed_ops(self) -> list[Operation]:
        """The operations, with each optional one made pending so that a search may omit it."""
        return [make_optional(op) if op.op_id in self.optional_ids else op for op in self.ops]

    def starts_before(self, op: Operation) -> bool:
        """Return whether the start of the counterexample definitely precedes `op`."""
        if self.anchor is None:
            return op.call >= self.start_rank
        return op.op_id == self.anchor.op_id or op.call > self.anchor.ret


class LinearizationPath(Struct, frozen=True):
    """A partial linearization, stored as a linked list from its last step.

    Attributes:
        state: The state after `op`.
        done_mask: A bit for each linearized operation that the search tracks.
        op: The last operation. The empty path has a placeholder.
        parent: The path without `op`, or None for the empty path.
        earliest_rank: The earliest rank at which the last step can have taken effect.
    """

    state: Any
    done_mask: int = 0
    op: Operation = Operation("", None, None, -1, FOREVER, -1)
    parent: LinearizationPath | None = None
    earliest_rank: int = -1

    def prefixes(self) -> list[LinearizationPath]:
        """Return all prefixes of the path, from the empty one to the path itself."""
        chain = [self]
        while (parent := chain[-1].parent) is not None:
            chain.append(parent)
        return chain[::-1]


class _OtherValue:
    def __repr__(self) -> str:
        return OTHER_VALUE


OTHER_STATE = _OtherValue()  # Represents all values that no operation observes.


def observed_values(op: Operation) -> list[Any]:
    """Return the values that `op` read, or expected to find in a compare-and-set.

    `op` is an operation on a register or a key-value store. The list is empty for a plain write.
    """
    compared = [op.value[0]] if op.f in ("cas", "refused") else []
    return [*compared, op.result] if op.f in (*READ_OPS, "refused") else compared


def select_by_id(ops: Sequence[Operation], op_ids: Collection[int]) -> list[Operation]:
    """Return the operations with these IDs, without decoding the others."""
    all_ids = as_list(as_op_table(ops).columns[3])
    return [ops[row] for row, op_id in enumerate(all_ids) if op_id in op_ids]


def find_writes_of(ops: Sequence[Operation], value: Any) -> list[Operation]:
    """Return the writes and compare-and-sets that store `value` in a register."""
    return select_ops(ops, lambda f, argument: stores_value(f, argument, value))


def stores_value(f: str, argument: Any, value: Any) -> bool:
    """Return whether an operation is a write or compare-and-set that stores `value`."""
    return f in WRITE_OPS and values_equal(argument[1] if f == "cas" else argument, value)


def make_observer_predicate(model: Model, ops: Sequence[Operation]) -> Callable[[Operation], bool]:
    """Build a predicate that tells whether a given operation from `ops` is read-only."""
    if model.overrides(Model.kind):
        return lambda op: model.kind(op.f, op.value, op.result) == OBSERVER
    op_classes, class_ids = classify_ops(ops)
    kinds = StateTable(model, op_classes).kinds
    observers = {op.op_id for op, c in zip(ops, class_ids, strict=True) if kinds[c] == OBSERVER}
    return lambda op: op.op_id in observers
