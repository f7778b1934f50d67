"""Decide many short keys of a string store in one kernel call.

Calling the kernels from Python for each key would take ten times as long as the search itself.
"""

from __future__ import annotations

from bisect import bisect_left
from collections.abc import Callable, Sequence
from typing import Any

import numpy as np

from weaklink.checker.base.jit import compile_kernel, should_compile
from weaklink.checker.linearizability.dispatch.portfolio import JIT_ALGORITHM, KeyVerdict
from weaklink.checker.linearizability.encode.op_classes import CLASS_ROW_WIDTH
from weaklink.checker.linearizability.encode.operations import OperationTable
from weaklink.checker.linearizability.encode.partition import OperationsByKey
from weaklink.checker.linearizability.search.native.depth_first import (
    CHOICES_PER_SLICE,
    DONE,
    FURTHEST,
    MAX_OPEN_OPS,
    MAX_STALLED_CHOICES,
    REFUTED,
    depth_first_kernel,
    make_workspace,
)
from weaklink.checker.linearizability.search.native.string_states import (
    OP_NAMES,
    string_offsets,
    string_table_kernel,
)
from weaklink.checker.linearizability.search.native.tables import layout_kernel
from weaklink.checker.linearizability.search.state_table import MAX_TABLE_ENTRIES
from weaklink.checker.models.base import Model
from weaklink.checker.models.kv import KvAppendModel
from weaklink.harness.contracts.checker import CheckBudget

KEY_COST_US = 100  # To decide one short key without batching.
OPS_PER_BATCH = 20_000  # The budget is polled between batches.
UNDECIDED, VALID = -2, -1
_VALID_VERDICT = KeyVerdict(True, JIT_ALGORITHM)


def decide_keys_in_batches(
    model: Model,
    keys: Sequence[OperationTable],
    on_verdict: Callable[[int, KeyVerdict], None],
    budget: CheckBudget,
) -> None:
    """Check many short keys for linearizability in bulk, skipping keys that need a long search.

    Calls `on_verdict` with the index and verdict of each decided key. Does nothing unless the model
    is KvAppendModel and the work justifies compilation.
    """
    if type(model) is not KvAppendModel or not isinstance(keys, OperationsByKey):
        return
    if (
        not should_compile(_search_keys, KEY_COST_US * len(keys))
        or (chars := keys.classes.objects.packed_strings) is None
    ):
        return
    columns, string_tables = (
        keys.as_arrays(),
        (keys.classes.name_ids(*OP_NAMES), chars, string_offsets(chars)),
    )
    start = 0
    while start < len(keys) and not budget.exceeded_limit():
        end = min(len(keys), bisect_left(keys.op_starts, keys.op_starts[start] + OPS_PER_BATCH))
        outcomes = compile_kernel(_search_keys)(columns, start, end, *string_tables)
        for key_index, (rank, op_id) in enumerate(outcomes.tolist(), start):
            if rank != UNDECIDED:
                on_verdict(
                    key_index,
                    _VALID_VERDICT
                    if rank == VALID
                    else KeyVerdict(False, JIT_ALGORITHM, rank, op_id),
                )
        start = end


def _search_keys(columns: Any, start: int, end: int, names: Any, chars: Any, bounds: Any) -> Any:
    """Run a short depth-first linearizability search on each key with an index in [start, end).

    Args:
        columns: The PartitionedColumns with the operations of all keys.
        start: The index of the first key.
        end: The index after the last key.
        names: The integer IDs of the operation names in OP_NAMES.
        chars: All string values of the history, as one array of UTF-8 bytes.
        bounds: The offsets of the strings in `chars`.

    Returns:
        An array with one row of two integers per key. A row starts with VALID or UNDECIDED, or else
            holds the event rank and operation ID at which linearization fails.
    """
    outcomes = np.zeros((end - start, 2), np.int64)
    rows = columns.rows.reshape((-1, CLASS_ROW_WIDTH))
    for k in range(start, end):
        outcomes[k - start, 0] = UNDECIDED
        classes = rows[columns.class_starts[k] : columns.class_starts[k + 1]].T
        states = string_table_kernel(classes, names, chars, bounds, MAX_TABLE_ENTRIES)
        if len(states.next) == 0:
            continue
        lo, hi, events = columns.op_starts[k], columns.op_starts[k + 1], columns.event_counts[k]
        tables, kept = layout_kernel(
            columns.call[lo:hi], columns.ret[lo:hi], columns.class_ids[lo:hi], events, states
        )
        if tables.bits > MAX_OPEN_OPS:
            continue
        search_state = make_workspace(tables)
        status = depth_first_kernel(CHOICES_PER_SLICE, MAX_STALLED_CHOICES, tables, search_state)
        if status == DONE:
            outcomes[k - start, 0] = VALID
        elif status == REFUTED:
            i = lo + kept[tables.returns[search_state.regs[FURTHEST]]]
            outcomes[k - start, 0], outcomes[k - start, 1] = columns.ret[i], columns.op_ids[i]
    return outcomes
