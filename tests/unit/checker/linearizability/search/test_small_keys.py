"""The general search kernels agree with brute force on very many small keys.

An unsound pruning rule may affect only one key in 100,000.
"""

from __future__ import annotations

import numpy as np
import pytest

from tests.conftest import SLOW_MARKS
from tests.support.oracles.compiled_brute_force import (
    CASES_PER_SEED,
    MAX_CLASSES,
    MAX_STATES,
    VALID,
    allocate_buffers,
    format_case,
    generate_case,
    return_rank_at,
    seed_numpy,
)
from tests.support.seeds import Seeds
from weaklink.checker.base.jit import compile_kernel
from weaklink.checker.linearizability.search.native import depth_first, frontier
from weaklink.checker.linearizability.search.native.depth_first import (
    FURTHEST,
    PAUSED,
    STEP,
    depth_first_kernel,
    make_workspace,
)
from weaklink.checker.linearizability.search.native.frontier import (
    DONE,
    EXHAUSTED,
    FRONT,
    GENERATION,
    LOSSY,
    MERGE,
    TRUNCATE,
    UNLIMITED,
    frontier_kernel,
)

pytestmark = SLOW_MARKS  # The test kernels are slow to compile.

DFS_DONE, DFS_DEAD = depth_first.DONE, depth_first.REFUTED


def check_depth_first_kernel(cases, lost_ratio, buffers, tally):  # type: ignore[no-untyped-def]
    """Check `cases` random keys, stopping at the first wrong verdict.

    Returns:
        Whether all verdicts were correct, and the last key checked.
    """
    while True:
        key, first_bad_rank = generate_case(buffers, lost_ratio)
        state = make_workspace(key)
        outcome = PAUSED
        while outcome == PAUSED:
            outcome = depth_first_kernel(1 << 20, 1 << 20, key, state)
        tally[outcome] += 1
        if outcome == DFS_DONE:
            is_correct = first_bad_rank == VALID
        else:
            is_correct = outcome == DFS_DEAD and first_bad_rank == return_rank_at(
                buffers, key, max(state.regs[STEP], state.regs[FURTHEST])
            )
        cases -= 1
        if cases == 0 or not is_correct:
            return is_correct, key


@pytest.mark.parametrize("lost_ratio", [0.0, 0.2])
def test_depth_first_kernel_agrees_with_brute_force(lost_ratio: float, seeds: Seeds) -> None:
    buffers, tally = allocate_buffers(), np.zeros(4, np.int64)
    for seed in seeds(3):
        compile_kernel(seed_numpy)(seed)
        is_correct, key = compile_kernel(check_depth_first_kernel)(
            CASES_PER_SEED, lost_ratio, buffers, tally
        )
        assert is_correct, format_case(buffers, key)
    assert min(tally[DFS_DONE], tally[DFS_DEAD]) > seeds.case_count * CASES_PER_SEED // 8


def check_frontier_kernel(  # type: ignore[no-untyped-def]
    cases, lost_ratio, max_width, overflow_mode, buffers, search_state, tally
):
    """Check random keys as `check_depth_first_kernel` does, with at most `max_width` rows."""
    while True:
        key, first_bad_rank = generate_case(buffers, lost_ratio)
        at = search_state.regs
        at[:GENERATION] = 0
        at[FRONT] = 1
        search_state.masks[:] = 0
        search_state.groups[:] = -1
        search_state.front[0] = 0
        outcome = frontier_kernel(
            UNLIMITED, len(key.returns), 0, max_width, overflow_mode, key, search_state
        )
        is_exact = at[LOSSY] == 0
        tally[outcome, int(is_exact)] += 1
        is_correct = outcome in (DONE, EXHAUSTED)
        if outcome == DONE and (is_exact or overflow_mode == TRUNCATE):
            is_correct = first_bad_rank == VALID
        elif outcome == EXHAUSTED and is_exact:
            is_correct = first_bad_rank == return_rank_at(buffers, key, at[STEP] - 1)
        elif outcome == EXHAUSTED and overflow_mode == MERGE:
            is_correct = first_bad_rank != VALID
        cases -= 1
        if cases == 0 or not is_correct:
            return is_correct, key


@pytest.mark.parametrize("lost_ratio", [0.0, 0.2])
@pytest.mark.parametrize(
    ("max_width", "overflow_mode"),
    [(UNLIMITED, TRUNCATE), (1, TRUNCATE), (2, TRUNCATE), (1, MERGE), (2, MERGE)],
)
def test_frontier_kernel_agrees_with_brute_force(
    max_width: int, overflow_mode: int, lost_ratio: float, seeds: Seeds
) -> None:
    buffers, tally = allocate_buffers(), np.zeros((2, 2), np.int64)
    for seed in seeds(1):
        compile_kernel(seed_numpy)(seed)
        search_state = frontier.make_workspace(MAX_STATES, MAX_CLASSES, 64, 1 << 12)
        is_correct, key = compile_kernel(check_frontier_kernel)(
            CASES_PER_SEED, lost_ratio, max_width, overflow_mode, buffers, search_state, tally
        )
        assert is_correct, format_case(buffers, key)
    assert tally.sum(1).min() > seeds.case_count * CASES_PER_SEED // 8
    assert max_width == UNLIMITED or tally[:, 0].sum() > seeds.case_count * CASES_PER_SEED // 100
