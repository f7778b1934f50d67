"""A compiled brute-force oracle, fast enough to check millions of small random cases.

The models are random too: state tables that have only the properties that the kernels' pruning
rules assume. The oracle uses none of those rules. At each return, it computes every reachable
configuration (set of linearized operations, state).
"""

from __future__ import annotations

from typing import Any, NamedTuple

import numpy as np

from weaklink.checker.linearizability.encode.operations import FOREVER
from weaklink.checker.linearizability.search.native.tables import SearchTables, layout_kernel
from weaklink.checker.linearizability.search.state_table import StateArrays
from weaklink.checker.models.base import BLIND, OBSERVER, UPDATE

MAX_OPS, MAX_STATES, MAX_CLASSES = 8, 4, 6
VALID = -1
_OBSERVER, _BLIND, _UPDATE, _FOREVER = OBSERVER, BLIND, UPDATE, FOREVER
CASES_PER_SEED = 20_000


class CaseBuffers(NamedTuple):
    """Preallocated arrays for one case.

    Attributes:
        ops: Shape (3, MAX_OPS): the call rank, return rank and class of each operation.
        kinds: The kind of each class: observer, blind or update.
        resulting_states: The state that each class always leads to, or -1.
        table: The flattened transition table, indexed by state and class. -1 means illegal.
        reachable: The oracle's configurations, indexed by operation bitmask and state.
        kept_ops: The original index of each operation that `layout_kernel` kept.
    """

    ops: Any
    kinds: Any
    resulting_states: Any
    table: Any
    reachable: Any
    kept_ops: Any


def allocate_buffers() -> CaseBuffers:
    """Allocate buffers for the largest case."""
    return CaseBuffers(
        np.zeros((3, MAX_OPS), np.int64),
        np.zeros(MAX_CLASSES, np.int32),
        np.zeros(MAX_CLASSES, np.int32),
        np.zeros(MAX_STATES * MAX_CLASSES, np.int32),
        np.zeros((1 << MAX_OPS, MAX_STATES), np.bool_),
        np.zeros(MAX_OPS, np.int32),
    )


def seed_numpy(seed):  # type: ignore[no-untyped-def]
    """Seed NumPy's generator. When compiled, this seeds Numba's separate generator."""
    np.random.seed(seed)


def _fill_random_model(kinds, resulting_states, table):  # type: ignore[no-untyped-def]
    """Fill in a random model.

    Observers preserve the state. Blind classes lead from every state to one fixed state. Updates
    are legal in some states, and lead either to one fixed state or to arbitrary states.
    """
    states, classes = table.shape
    for c in range(classes):
        kinds[c], target = np.random.randint(0, 3), np.random.randint(0, states)
        has_any_target = kinds[c] == _UPDATE and np.random.randint(0, 4) == 0
        resulting_states[c] = -1 if has_any_target or kinds[c] == _OBSERVER else target
        for s in range(states):
            table[s, c] = -1
            if kinds[c] == _BLIND:
                table[s, c] = target
            elif np.random.randint(0, states) == 0:
                table[s, c] = s if kinds[c] == _OBSERVER else target
                if has_any_target:
                    table[s, c] = np.random.randint(0, states)


def fill_random_intervals(call, ret, class_of, classes, loss_probability):  # type: ignore[no-untyped-def]
    """Fill in random operations sorted by call, and return the number of events.

    Each operation never returns with probability `loss_probability`.
    """
    invoked = rank = open_count = 0
    open_ops, max_concurrency = np.empty(len(call), np.int64), np.random.randint(1, 5)
    while invoked < len(call) or open_count:
        if invoked < len(call) and (
            open_count == 0 or np.random.randint(0, max_concurrency + 1) >= open_count
        ):
            call[invoked], ret[invoked], class_of[invoked] = (
                rank,
                _FOREVER,
                np.random.randint(0, classes),
            )
            if np.random.random() >= loss_probability:
                open_ops[open_count] = invoked
                open_count += 1
            invoked += 1
        else:
            i = np.random.randint(0, open_count)
            open_count -= 1
            ret[open_ops[i]] = rank
            open_ops[i] = open_ops[open_count]
        rank += 1
    return rank


def find_first_violation(call, ret, class_of, event_count, table, reachable):  # type: ignore[no-untyped-def]
    """Return the rank of the first return that leaves no configuration, or VALID."""
    op_count, states = len(call), table.shape[0]
    reachable[: 1 << op_count] = False
    reachable[0, 0] = True
    for rank in range(event_count):
        returning = -1
        for i in range(op_count):
            if ret[i] == rank:
                returning = i
        if returning < 0:
            continue
        has_configuration = False
        for linearized in range(1 << op_count):  # Ascending order visits subsets first.
            for s in range(states):
                if not reachable[linearized, s]:
                    continue
                for i in range(op_count):
                    if call[i] < rank and not linearized >> i & 1 and table[s, class_of[i]] >= 0:
                        reachable[linearized | 1 << i, table[s, class_of[i]]] = True
                if not linearized >> returning & 1:
                    reachable[linearized, s] = False
                has_configuration = has_configuration or reachable[linearized, s]
        if not has_configuration:
            return rank
    return VALID


def generate_case(buffers, loss_probability):  # type: ignore[no-untyped-def]
    """Generate a case, and return its search tables and first violating rank (or VALID)."""
    op_count = np.random.randint(2, MAX_OPS + 1)
    states, classes = np.random.randint(2, MAX_STATES + 1), np.random.randint(2, MAX_CLASSES + 1)
    kinds, resulting_states = buffers.kinds[:classes], buffers.resulting_states[:classes]
    table = buffers.table[: states * classes].reshape(states, classes)
    call, ret, class_of = (
        buffers.ops[0, :op_count],
        buffers.ops[1, :op_count],
        buffers.ops[2, :op_count],
    )
    buffers.ops[:, op_count:] = -1  # Clear stale entries, which `format_case` would print.
    _fill_random_model(kinds, resulting_states, table)
    event_count = fill_random_intervals(call, ret, class_of, classes, loss_probability)
    key, kept = layout_kernel(
        call, ret, class_of, event_count, StateArrays(kinds, resulting_states, table)
    )
    for i in range(op_count):
        buffers.kept_ops[i] = kept[i]
    return key, find_first_violation(call, ret, class_of, event_count, table, buffers.reachable)


def return_rank_at(buffers, key, step):  # type: ignore[no-untyped-def]
    """Return the event rank of the return that the search processes at `step`."""
    return buffers.ops[1, buffers.kept_ops[key.returns[step]]]


def format_case(buffers: CaseBuffers, key: SearchTables) -> str:
    return f"call, return, class:\n{buffers.ops.T}\nkinds {key.kinds}, table:\n{key.next}"
