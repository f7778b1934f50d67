"""The general search kernels agree with brute force on very many small keys.

An unsound pruning rule may affect only one key in 100,000.
"""

from __future__ import annotations

from collections import Counter
from random import Random

import pytest

from tests.support.oracles.state_tables import CASES_PER_SEED, VALID, generate_case
from tests.support.seeds import Seeds
from weaklink.checker.linearizability.decide.search.native import depth_first, depth_first_kernel
from weaklink.checker.linearizability.decide.search.native.depth_first import NativeDepthFirstSearch
from weaklink.checker.linearizability.decide.search.native.frontier import (
    UNLIMITED,
    NativeFrontierSearch,
)
from weaklink.checker.linearizability.decide.search.native.frontier_kernel import (
    DONE,
    EXHAUSTED,
    MERGE,
    REUSE,
    TRUNCATE,
)

pytestmark = pytest.mark.slow

BEAMS = [(UNLIMITED, TRUNCATE), (1, TRUNCATE), (2, TRUNCATE), (1, MERGE), (2, MERGE), (2, REUSE)]


@pytest.mark.parametrize("lost_ratio", [0.0, 0.2])
def test_depth_first_kernel_agrees_with_brute_force(
    lost_ratio: float, monkeypatch: pytest.MonkeyPatch, seeds: Seeds
) -> None:
    monkeypatch.setattr(depth_first, "MAX_UNPOOLED_OPS", depth_first.MAX_OPEN_OPS)
    tally: Counter[bool] = Counter()
    for seed in seeds(1):
        rng = Random(f"depth-first/{seed}")
        for _ in range(CASES_PER_SEED):
            case = generate_case(rng, lost_ratio)
            search = NativeDepthFirstSearch(case.steps.tables)
            status = search.run_slice()
            tally[case.first_bad_rank == VALID] += 1
            if case.first_bad_rank == VALID:
                assert status == depth_first_kernel.DONE, str(case)
            else:
                assert status == depth_first_kernel.REFUTED, str(case)
                assert case.steps.return_rank(search.step) == case.first_bad_rank, str(case)
    assert min(tally[True], tally[False]) > tally.total() // 8


def test_depth_first_kernel_with_a_pool_is_sound_and_rarely_gives_up(
    monkeypatch: pytest.MonkeyPatch, seeds: Seeds
) -> None:
    monkeypatch.setattr(depth_first, "MAX_UNPOOLED_OPS", 0)
    tally: Counter[tuple[bool, int]] = Counter()
    for seed in seeds(1):
        rng = Random(f"pool/{seed}")
        for _ in range(CASES_PER_SEED):
            case = generate_case(rng, 0.4)
            search = NativeDepthFirstSearch(case.steps.tables)
            status = search.run_slice()
            is_valid = case.first_bad_rank == VALID
            tally[is_valid, status] += 1
            if status == depth_first_kernel.REFUTED:
                assert case.steps.return_rank(search.step) == case.first_bad_rank, str(case)
            elif status == depth_first_kernel.DONE:
                assert is_valid, str(case)
    assert tally[False, depth_first_kernel.GAVE_UP] > tally.total() // 20
    assert tally[True, depth_first_kernel.GAVE_UP] < tally[True, depth_first_kernel.DONE] // 100, (
        tally
    )


@pytest.mark.parametrize(("lost_ratio", "max_surplus"), [(0.0, 0), (0.2, 0), (0.3, 1)])
def test_frontier_kernel_agrees_with_brute_force(
    lost_ratio: float, max_surplus: int, seeds: Seeds
) -> None:
    tally: Counter[tuple[int, int, int]] = Counter()
    lossy: Counter[tuple[int, int]] = Counter()
    for seed in seeds(1):
        rng = Random(f"frontier/{seed}")
        for _ in range(CASES_PER_SEED):
            case = generate_case(rng, lost_ratio)
            search = NativeFrontierSearch(case.steps.tables)
            search.limit_surplus(max_surplus)
            start = search.checkpoint()
            for max_rows, mode in BEAMS:
                search.restore(start)
                status = search.run_slice(UNLIMITED, search.step_count, max_rows, mode, UNLIMITED)
                tally[max_rows, mode, status] += 1
                if search.is_lossy:
                    lossy[max_rows, mode] += 1
                assert status in (DONE, EXHAUSTED)
                if status == DONE and (not search.is_lossy or mode == TRUNCATE):
                    assert case.first_bad_rank == VALID, str(case)
                elif status == EXHAUSTED and not search.is_lossy:
                    assert case.steps.return_rank(search.step - 1) == case.first_bad_rank, str(case)
                elif status == EXHAUSTED and mode != TRUNCATE:
                    assert case.first_bad_rank != VALID, str(case)
    cases = seeds.case_count * CASES_PER_SEED
    for beam in BEAMS:
        assert min(tally[*beam, DONE], tally[*beam, EXHAUSTED]) > cases // 8
        assert beam[0] == UNLIMITED or lossy[beam] > cases // 100
