"""The kernels for registers with unique values agree with brute force on small keys."""

from __future__ import annotations

from collections import Counter
from random import Random
from typing import NamedTuple

import pytest

from tests.support.oracles.state_tables import (
    CASES_PER_SEED,
    MAX_OPS,
    VALID,
    find_first_violation,
    generate_intervals,
)
from tests.support.seeds import Seeds
from weaklink.checker.linearizability.decide.monitors.block_table import allocate_block_table
from weaklink.checker.linearizability.decide.monitors.failed_cas import (
    GAVE_UP,
    PLACED,
    place_failed_cas,
)
from weaklink.checker.linearizability.decide.monitors.register_zones import (
    NO_VIOLATION,
    check_zones,
)
from weaklink.checker.linearizability.encode.arrays import as_buffer
from weaklink.checker.linearizability.encode.operations import CAS, FAILED_CAS, FOREVER, READ, WRITE
from weaklink.checker.linearizability.encode.register_values import RegisterColumns

pytestmark = pytest.mark.slow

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


def generate_ops(rng: Random, ratios: OpRatios) -> tuple[RegisterColumns, int]:
    """Generate operations from a random linearization, corrupt some, and count the events."""
    call, ret, events = generate_intervals(rng, 0.0)
    count = len(call)
    state = 0
    fresh = 0
    kind = [READ] * count
    old = [-1] * count
    new = [-1] * count
    is_done = [False] * count
    for rank in range(events):
        for turn in range(3):
            i = rng.randrange(count)
            if turn == 2 and rank in ret:  # This operation must take effect before it returns.
                i = ret.index(rank)
            if is_done[i] or not call[i] < rank <= ret[i]:
                continue
            is_done[i] = True
            kind[i] = READ
            old[i] = state
            new[i] = -1
            if rng.random() >= ratios.cas:
                if rng.random() < 0.5:
                    fresh += 1
                    kind[i] = WRITE
                    old[i] = -1
                    new[i] = fresh
            elif rng.random() >= ratios.refused:
                fresh += 1
                kind[i] = CAS
                new[i] = fresh
            else:
                compared = rng.randrange(fresh + 1)
                if compared != state and rng.random() < ratios.silent:
                    kind[i] = FAILED_CAS
                    old[i] = compared
            state = max(state, new[i]) if new[i] >= 0 else state
    for i in range(count):
        if old[i] >= 0 and rng.random() < ratios.wrong:
            other = rng.randrange(fresh + 2)
            old[i] = other if other != new[i] else old[i]
        if new[i] >= 0 and rng.random() < ratios.lost:
            ret[i] = FOREVER
    return RegisterColumns(call, ret, kind, old, new), events


def build_transition_table(ops: RegisterColumns) -> list[list[int]]:
    """Return the transition table, with one class per operation."""
    table = [[-1] * len(ops.kind) for _ in range(VALUE_COUNT)]
    for i, (kind, old, new) in enumerate(zip(ops.kind, ops.old, ops.new, strict=True)):
        for state, row in enumerate(table):
            if kind == WRITE or (state == old) != (kind == FAILED_CAS):
                row[i] = new if kind in (WRITE, CAS) else state
    return table


def check_prefix(ops: RegisterColumns, end: int) -> int:
    """Return a non-linearizable prefix's end rank, FOREVER if linearizable, or -1 if undecided."""
    columns = RegisterColumns(*map(as_buffer, ops))
    blocks = allocate_block_table(VALUE_COUNT, 2 * MAX_OPS + 2)
    kind, seen, _, _ = check_zones(columns, end, blocks)
    if kind != NO_VIOLATION:
        return seen
    outcome = place_failed_cas(columns, end, blocks)
    return {PLACED: FOREVER, GAVE_UP: -1}.get(outcome, end)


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
    tally: Counter[str] = Counter()
    for seed in seeds(1):
        rng = Random(f"zones/{seed}")
        for _ in range(CASES_PER_SEED):
            ops, events = generate_ops(rng, ratios)
            classes = list(range(len(ops.call)))
            table = build_transition_table(ops)
            first_bad_rank = find_first_violation(ops.call, ops.ret, classes, table)
            end = rng.randint(events // 2, events)
            found = check_prefix(ops, end)
            if found < 0:
                tally["undecided"] += 1
            else:
                tally["valid" if found == FOREVER else "invalid"] += 1
            if found >= 0 and first_bad_rank != VALID and first_bad_rank <= end:
                assert first_bad_rank <= found <= end, (ops, end)
            elif found >= 0:
                assert found == FOREVER, (ops, end)
    assert min(tally["valid"], tally["invalid"]) > tally.total() // 50
    assert tally["undecided"] < tally.total() // 1000
