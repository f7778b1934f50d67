"""The kernels for registers with unique values agree with brute force on small keys."""

from __future__ import annotations

from typing import NamedTuple

import numpy as np
import pytest

from tests.conftest import SLOW_MARKS
from tests.support.oracles.compiled_brute_force import (
    CASES_PER_SEED,
    MAX_OPS,
    VALID,
    fill_random_intervals,
    find_first_violation,
    seed_numpy,
)
from tests.support.seeds import Seeds
from weaklink.checker.base.jit import compile_kernel
from weaklink.checker.linearizability.encode.operations import CAS, FAILED_CAS, FOREVER, READ, WRITE
from weaklink.checker.linearizability.encode.register_values import RegisterColumns
from weaklink.checker.linearizability.monitors.failed_cas import (
    GAVE_UP,
    MAX_COMPARISONS,
    PLACED,
    SweepEvents,
    sweep,
)
from weaklink.checker.linearizability.monitors.register_zones import (
    NO_VIOLATION,
    BlockTable,
    block_table_sizes,
    check_zones,
)

pytestmark = SLOW_MARKS  # The test kernels are slow to compile.

VALUE_COUNT = MAX_OPS + 2  # The initial value, one per write, and one that is never written.


class OpRatios(NamedTuple):
    """Probabilities for generating operations.

    Attributes:
        cas: That an operation is a compare-and-set.
        refused: That a compare-and-set fails.
        silent: That a failed compare-and-set reports no observed value.
        wrong: That a response is corrupted.
        lost: That a write gets no response.
    """

    cas: float
    refused: float
    silent: float
    wrong: float
    lost: float


def generate_ops(call, ret, kind, old, new, events, ratios):  # type: ignore[no-untyped-def]
    """Fill `kind`, `old` and `new` from a random linearization, then corrupt some ops."""
    count, state, fresh = len(call), 0, 0
    is_done = np.zeros(count, np.bool_)
    for rank in range(events):
        for turn in range(3):
            i = np.random.randint(0, count)
            for j in range(count):
                if turn == 2 and ret[j] == rank:
                    i = j
            if is_done[i] or not call[i] < rank <= ret[i]:
                continue
            is_done[i] = True
            kind[i], old[i], new[i] = READ, state, -1
            if np.random.random() >= ratios.cas:
                if np.random.random() < 0.5:
                    fresh += 1
                    kind[i], old[i], new[i] = WRITE, -1, fresh
            elif np.random.random() >= ratios.refused:
                fresh += 1
                kind[i], new[i] = CAS, fresh
            else:
                compared = np.random.randint(0, fresh + 1)
                if compared != state and np.random.random() < ratios.silent:
                    kind[i], old[i] = FAILED_CAS, compared
            state = max(state, new[i]) if new[i] >= 0 else state
    for i in range(count):
        if old[i] >= 0 and np.random.random() < ratios.wrong:
            other = np.random.randint(0, fresh + 2)
            old[i] = other if other != new[i] else old[i]
        if new[i] >= 0 and np.random.random() < ratios.lost:
            ret[i] = FOREVER


def fill_transition_table(kind, old, new, table):  # type: ignore[no-untyped-def]
    """Fill the transition table, with one class per operation."""
    for i in range(len(kind)):
        for s in range(VALUE_COUNT):
            matches = s == old[i]
            table[s, i] = s if matches != (kind[i] == FAILED_CAS) else -1
            if kind[i] == WRITE or (kind[i] == CAS and matches):
                table[s, i] = new[i]


def check_prefix(columns, end, buffers, search):  # type: ignore[no-untyped-def]
    """Return a non-linearizable prefix's end rank, FOREVER if linearizable, or -1 if undecided."""
    kind, seen, _, _ = check_zones(columns, end, buffers)
    if kind != NO_VIOLATION:
        return seen
    outcome = sweep(columns, end, buffers, search, MAX_COMPARISONS)
    return FOREVER if outcome == PLACED else -1 if outcome == GAVE_UP else end


def check_random_keys(  # type: ignore[no-untyped-def]
    cases, ratios, ops, columns, table, reach, buffers, search, tally
):
    """Check a prefix of each of `cases` random keys; return False at the first wrong verdict."""
    for _ in range(cases):
        n = np.random.randint(2, MAX_OPS + 1)
        call, ret = ops[0, :n], ops[1, :n]
        kind, old, new = columns[0, :n], columns[1, :n], columns[2, :n]
        events = fill_random_intervals(call, ret, ops[2, :n], 1, 0.0)
        generate_ops(call, ret, kind, old, new, events, ratios)
        fill_transition_table(kind, old, new, table)
        first_bad_rank = find_first_violation(call, ret, np.arange(n), events, table[:, :n], reach)
        end = np.random.randint(events // 2, events + 1)
        found = check_prefix(RegisterColumns(call, ret, kind, old, new), end, buffers, search)
        tally[0 if found == FOREVER else 1 if found >= 0 else 2] += 1
        is_bad = first_bad_rank != VALID and first_bad_rank <= end
        if found >= 0 and not (first_bad_rank <= found <= end if is_bad else found == FOREVER):
            ops[2], columns[:, n:] = end, -1
            return False
    return True


@pytest.mark.parametrize(
    "ratios",
    [
        OpRatios(0.0, 0.0, 0.0, 0.2, 0.2),
        OpRatios(0.6, 0.2, 0.0, 0.1, 0.1),
        OpRatios(0.6, 0.6, 1.0, 0.05, 0.0),
        OpRatios(0.8, 0.5, 1.0, 0.05, 0.3),
    ],
)
def test_zone_kernels_agree_with_brute_force_on_small_keys(ratios: OpRatios, seeds: Seeds) -> None:
    ops, columns = np.zeros((3, MAX_OPS), np.int64), np.zeros((3, MAX_OPS), np.int64)
    table, reach = (
        np.zeros((VALUE_COUNT, MAX_OPS), np.int32),
        np.zeros((1 << MAX_OPS, VALUE_COUNT), np.bool_),
    )
    tally = np.zeros(3, np.int64)
    for seed in seeds(1):
        compile_kernel(seed_numpy)(seed)
        buffers = BlockTable(
            *[np.zeros(n, np.int64) for n in block_table_sizes(VALUE_COUNT, 2 * MAX_OPS + 2)]
        )
        search = SweepEvents(
            *[np.zeros(n, np.int64) for n in 2 * [len(buffers.zone)] + 4 * [VALUE_COUNT]]
        )
        is_correct = compile_kernel(check_random_keys)(
            CASES_PER_SEED, ratios, ops, columns, table, reach, buffers, search, tally
        )
        assert is_correct, f"call, return, end:\n{ops}\nkind, old, new:\n{columns}"
    cases = seeds.case_count * CASES_PER_SEED
    assert min(tally[:2]) > cases // 50 and tally[2] < cases // 1000
