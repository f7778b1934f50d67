"""The progress that a search reports is correct whenever it is stopped."""

from __future__ import annotations

import random
from typing import Any

import pytest

from tests.support.oracles import linearizability
from tests.support.oracles.linearizability import are_ops_linearizable
from tests.support.seeds import Seeds
from weaklink.checker.linearizability.decide.portfolio import decide_key
from weaklink.checker.linearizability.decide.search.common import (
    MAX_HOTSPOT_OPS,
    EventScan,
    MemoryMeter,
    SearchProgress,
    run_to_completion,
)
from weaklink.checker.linearizability.decide.search.depth_first import depth_first_search
from weaklink.checker.linearizability.decide.search.frontier import frontier_search
from weaklink.checker.linearizability.decide.search.native import depth_first
from weaklink.checker.linearizability.decide.search.native.beam import beam_search
from weaklink.checker.linearizability.decide.search.native.tables import tabulate_steps
from weaklink.checker.linearizability.encode.encode import encode_history
from weaklink.checker.linearizability.encode.operations import (
    FOREVER,
    Operation,
    as_op_table,
    take_prefix,
)
from weaklink.checker.models.register import CasRegisterModel


def run_slices(search: Any, slices: int) -> Any:
    """Return the result of `search`, or None if it does not finish within `slices` slices."""
    for _ in range(slices):
        try:
            next(search)
        except StopIteration as stop:
            return stop.value
    search.close()
    return None


def test_reported_progress_is_a_linearizable_prefix(seeds: Seeds) -> None:
    ends = []
    for seed in seeds(100):
        rng = random.Random(f"progress/{seed}")
        history = linearizability.SmallHistoryGenerator(
            rng, CasRegisterModel(), "cas-register"
        ).generate(8)
        per_key = encode_history(history, CasRegisterModel(), "key").ops_by_key
        ops = list(per_key[0]) if per_key else []
        returns = [t.ret for t in ops if t.is_certain]
        steps = tabulate_steps(CasRegisterModel(), as_op_table(ops))
        for search in (frontier_search, depth_first_search, None):
            progress = SearchProgress()
            if search:
                end = run_to_completion(search(EventScan(CasRegisterModel(), ops), progress))
            else:
                end = run_to_completion(
                    beam_search(CasRegisterModel(), steps, MemoryMeter(1 << 40), progress)
                )
            ends.append(end is None)
            if end is None:
                assert progress.proved_rank == max(returns, default=-1)
            else:
                assert progress.proved_rank < end <= max(returns)
                assert are_ops_linearizable(
                    CasRegisterModel(), take_prefix(ops, progress.proved_rank)
                )
    assert 0.2 < sum(ends) / len(ends) < 0.8


def test_progress_lists_indeterminate_operations_first(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    monkeypatch.setattr(depth_first, "MAX_OPEN_OPS", 0)  # Otherwise the history is easy.
    lost = [Operation("cas", (i, i + 1), (i, i + 1), i, FOREVER, i) for i in range(6)]
    writes = [Operation("write", i % 7, i % 7, 10 + i, 60 + i, 10 + i) for i in range(14)]
    reads = [Operation("read", None, i % 7, 30 + i, 80 + i, 30 + i) for i in range(14)]
    progress = SearchProgress()
    search = decide_key(
        CasRegisterModel(), [*lost, *writes, *reads], MemoryMeter(1 << 40), progress
    )
    run_slices(search, 1 << 20)
    assert len(progress.hotspot_ops) == MAX_HOTSPOT_OPS
    assert set(progress.hotspot_ops[:6]) == set(range(6))
    assert set(progress.hotspot_ops) <= {t.op_id for t in (*lost, *writes, *reads)}
