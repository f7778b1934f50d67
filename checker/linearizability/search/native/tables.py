"""The array representation of a key with few states: its transition table and its steps.

The compiled searches use these tables. The Python searches use `EventScan` instead, which needs no
NumPy and evaluates the model lazily.
"""

from __future__ import annotations

from typing import Any, NamedTuple

import numpy as np

from weaklink.checker.base.jit import compile_kernel, maybe_compile
from weaklink.checker.linearizability.encode.arrays import as_array
from weaklink.checker.linearizability.encode.operations import (
    CAS,
    FAILED_CAS,
    FOREVER,
    IMPOSSIBLE_FAILURE,
    NO_OP,
    WRITE,
    OperationTable,
)
from weaklink.checker.linearizability.encode.register_values import get_class_info
from weaklink.checker.linearizability.search.common import drop_unobservable
from weaklink.checker.linearizability.search.native.string_states import build_string_table
from weaklink.checker.linearizability.search.state_table import (
    ILLEGAL,
    MAX_TABLE_ENTRIES,
    StateArrays,
    StateTable,
)
from weaklink.checker.models.base import BLIND, OBSERVER, UPDATE, Model
from weaklink.checker.models.kv import KvAppendModel
from weaklink.checker.models.register import CasRegisterModel, RegisterModel

MUST, MAY, CROSSING = 0, 1, 2  # whether an operation took effect; see SearchTables.must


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


class TabulatedSteps:
    """A key's `SearchTables`, with the mapping from their steps back to the history."""

    def __init__(self, states: StateArrays, ops: OperationTable) -> None:
        """Lay out one key's operations as arrays for the compiled searches.

        `states` is the model's transition table for those operations.
        """
        call, ret, ranks = ops.dense_ranks()
        columns = as_array(call), as_array(ret), as_array(ops.columns[2], "int32")
        self.tables, self._kept = compile_kernel(layout_kernel)(*columns, len(ranks), states)
        self.ops, self.step_count = ops, len(self.tables.returns)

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
        entries = numbers.written_count * len(classes)
        if entries > MAX_TABLE_ENTRIES:
            return None
        columns = map(as_array, (numbers.kind, numbers.old, numbers.new))
        states: StateArrays = maybe_compile(_register_table_kernel, entries)(
            *columns, numbers.written_count
        )
        return states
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


def _register_table_kernel(kind: Any, old: Any, new: Any, value_count: int) -> StateArrays:
    """Build a register's transition table, with a row per value and a column per operation.

    For each distinct operation, `kind` is its type (READ, WRITE, CAS and so on), `old` the value
    that it reads or expects, and `new` the value that it writes. Unreachable values get a row too.
    """
    kinds, targets = np.empty(len(kind), np.int32), np.empty(len(kind), np.int32)
    table = np.empty((value_count, len(kind)), np.int32)
    for c in range(len(kind)):
        is_cas = kind[c] == CAS and old[c] != new[c]
        kinds[c] = BLIND if kind[c] == WRITE else UPDATE if is_cas else OBSERVER
        targets[c] = new[c]
        for state in range(value_count):
            if kind[c] == WRITE or kind[c] == NO_OP:
                is_legal = True
            elif kind[c] == FAILED_CAS:
                is_legal = state != old[c]
            else:
                is_legal = state == old[c] and kind[c] != IMPOSSIBLE_FAILURE
            table[state, c] = ILLEGAL if not is_legal else state if new[c] < 0 else new[c]
    return StateArrays(kinds, targets, table)


def layout_kernel(
    call: Any, ret: Any, class_of: Any, event_count: int, states: StateArrays
) -> tuple[SearchTables, Any]:
    """Build a key's `SearchTables`, dropping operations that cannot affect the verdict.

    Args:
        call: For each operation, the event number of its call.
        ret: For each operation, the event number of its return, or FOREVER.
        class_of: For each operation, its column in the transition table.
        event_count: An exclusive upper bound on the event numbers.
        states: The transition table.

    Returns:
        The tables, and the original index of each operation in them.
    """
    kinds, size = states.kinds, len(call)
    completed, indeterminate = np.zeros(len(kinds), np.int32), np.zeros(len(kinds), np.int32)
    for i in range(size):
        completed[class_of[i]] |= ret[i] != FOREVER
        indeterminate[class_of[i]] |= ret[i] == FOREVER
    drop_unobservable(
        kinds,
        states.target_states,
        states.next,
        completed,
        indeterminate,
        np.empty(len(kinds), np.int32),
    )
    kept, op_class, must = (
        np.empty(size, np.int32),
        np.empty(size, np.int32),
        np.empty(size, np.int32),
    )
    # The 1-based operation that returns at each rank, or 0.
    op_at_rank = np.zeros(event_count, np.int32)
    n = 0
    for i in range(size):
        if ret[i] != FOREVER or indeterminate[class_of[i]]:
            kept[n], op_class[n], must[n] = i, class_of[i], MAY if ret[i] == FOREVER else MUST
            n += 1
            if ret[i] != FOREVER:
                op_at_rank[ret[i]] = n
    slot, order, free = np.empty(n, np.int32), np.empty(n, np.int32), np.empty(n, np.int32)
    returns, called = np.empty(n + 1, np.int32), np.empty(n, np.int32)
    k = op = open_count = bits = 0
    for rank in range(event_count):
        returns[k] = op_at_rank[rank] - 1
        k += op_at_rank[rank] > 0
    for step in range(k):
        returning = returns[step]
        rank = ret[kept[returning]]
        while op < n and call[kept[op]] < rank:
            # free[open_count:bits] are the unused slots.
            slot[op] = free[open_count] if open_count < bits else bits
            open_count += must[op] == MUST
            bits = max(bits, open_count)
            op += 1
        open_count -= 1
        called[step], order[returning], free[open_count] = op, step, slot[returning]
    returns, called = returns[:k], called[:k]
    for op in range(n):
        if must[op] == MAY:
            slot[op], order[op] = bits, k
            bits += 1
            k += 1
    table = states.next
    tables = SearchTables(
        op_class[:n],
        slot,
        order,
        must[:n],
        returns,
        called,
        kinds,
        states.target_states,
        table,
        bits,
    )
    return tables, kept
