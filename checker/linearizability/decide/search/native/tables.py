"""The array representation of a key with few states: its transition table and its steps.

The compiled searches use these tables. The Python searches use `EventScan` instead, which needs no
NumPy and evaluates the model lazily.
"""

from __future__ import annotations

from collections.abc import Sequence
from typing import Any, NamedTuple

import numpy as np

from weaklink.checker.linearizability.decide.search.native.table_kernels import (
    StringTableBuilder,
    build_register_table,
    lay_out_steps,
    select_relevant_ops,
)
from weaklink.checker.linearizability.decide.search.state_table import (
    MAX_TABLE_ENTRIES,
    StateArrays,
    StateTable,
)
from weaklink.checker.linearizability.encode.arrays import as_array, as_buffer
from weaklink.checker.linearizability.encode.op_classes import OpClassTable, build_class_table
from weaklink.checker.linearizability.encode.operations import OperationTable
from weaklink.checker.linearizability.encode.register_values import get_class_info
from weaklink.checker.models.base import Model, OpClass
from weaklink.checker.models.kv import KvAppendModel
from weaklink.checker.models.register import CasRegisterModel, RegisterModel

# Whether an operation took effect; see SearchTables.must.
MUST = 0
MAY = 1
CROSSING = 2


class SearchTables(NamedTuple):
    """A key's relevant operations, in call order, and its transition table. All arrays are int32.

    Attributes:
        class_of: By operation, its class.
        slot: By operation, its bit position in a mask.
        order: By operation, its index in return order. Indeterminate operations come last.
        must: By operation, MUST if it completed or MAY if it is indeterminate. CROSSING marks an
            update that is open at the start of a window, and so may already have taken effect.
        returns: By step, the operation that returns.
        called: By step, the number of operations called before that return.
        kinds: See `StateArrays`.
        target_states: See `StateArrays`.
        next: See `StateArrays`.
        bits: The number of slots.
    """

    class_of: Any
    slot: Any
    order: Any
    must: Any
    returns: Any
    called: Any
    kinds: Any
    target_states: Any
    next: Any
    bits: int

    @property
    def indeterminate_count(self) -> int:
        """The number of operations that never return."""
        return len(self.order) - len(self.returns)


class TabulatedSteps:
    """A key's `SearchTables`, with the mapping from their steps back to the history."""

    def __init__(self, states: StateArrays, ops: OperationTable) -> None:
        call, ret, ranks = ops.dense_ranks()
        call = as_buffer(call)
        ret = as_buffer(ret)
        class_of = as_buffer(ops.columns[2], "i")
        self._kept = select_relevant_ops(ret, class_of, states)
        slot, order, returns, called, bits = lay_out_steps(
            call, ret, memoryview(self._kept), len(ranks)
        )
        must = np.full(len(order), MUST, np.int32)
        must[order >= len(returns)] = MAY
        self.tables = SearchTables(
            as_array(class_of, "int32")[self._kept],
            slot,
            order,
            must,
            returns,
            called,
            *states,
            bits,
        )
        self.ops = ops
        self.step_count = len(self.tables.returns)

    def return_rank(self, k: int) -> int:
        """Return the position of the key's `k`-th return among all its calls and returns."""
        return int(self.ops.columns[1][self._kept[self.tables.returns[k]]])

    def return_ranks(self) -> Any:
        """Return an array with the position of each return among the key's calls and returns."""
        return as_array(self.ops.columns[1])[self._kept[self.tables.returns]]

    def in_progress_op_ids(self, k: int) -> list[int]:
        """Return the `op_id` of each operation that is in progress at step `k`.

        Step `k` is the moment at which the key's `k`-th completed operation returns, counting from
        0. Operations with an unknown outcome come first, then the others in order of return.
        """
        ops = open_ops_at(self.tables, k, self.tables.called[k])
        ops = ops[np.argsort(self.tables.must[ops] != MAY, kind="stable")]
        return [self.ops[i].op_id for i in self._kept[ops]]


def tabulate_steps(
    model: Model, ops: OperationTable, max_model_calls: int = MAX_TABLE_ENTRIES
) -> TabulatedSteps | None:
    """Convert a key's operations and transitions to arrays for the compiled searches.

    Returns None if the object has too many states, or if computing the transitions would take more
    than `max_model_calls` calls to the model.
    """
    states = build_state_table(model, ops, max_model_calls)
    return None if states is None else TabulatedSteps(states, ops)


def build_state_table(
    model: Model, ops: OperationTable, max_model_calls: int = MAX_TABLE_ENTRIES
) -> StateArrays | None:
    """Build the full transition table over the states that `ops` can reach.

    Returns None if it would exceed MAX_TABLE_ENTRIES, or `max_model_calls` if each entry needs a
    call to the model.
    """
    classes = ops.classes
    if type(model) is KvAppendModel:
        return build_string_table(classes, MAX_TABLE_ENTRIES)
    if type(model) in (RegisterModel, CasRegisterModel):
        numbers = get_class_info(model, ops)
        if numbers.written_count * len(classes) > MAX_TABLE_ENTRIES:
            return None
        return build_register_table(numbers.kind, numbers.old, numbers.new, numbers.written_count)
    max_entries = min(max_model_calls, MAX_TABLE_ENTRIES)
    if len(classes) > max_entries or not (table := StateTable(model, classes)).expand_all(
        max_entries, max_entries
    ):
        return None
    return table.to_arrays()


def open_ops_at(tables: SearchTables, k: int, called: int) -> Any:
    """Return the indices of the operations that are in progress at the `k`-th response.

    The result is sorted by response time. Operations are indexed in call order, and `called` is the
    number of operations that have been called so far.
    """
    ops = np.flatnonzero(tables.order[:called] >= k)
    return ops[np.argsort(tables.order[ops])]


def build_string_table(classes: Sequence[OpClass], max_entries: int) -> StateArrays | None:
    """Build the transition table of a string key for the distinct operations in `classes`.

    Returns None if it would have more than `max_entries` entries, or if the values are not all
    strings.
    """
    encoded = classes if isinstance(classes, OpClassTable) else build_class_table(classes)
    if encoded.objects.packed_strings is None or 2 * len(encoded) > max_entries:
        return None
    return StringTableBuilder(encoded, max(1, max_entries // max(1, len(encoded)))).build()
