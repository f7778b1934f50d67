"""Beam search agrees with brute force, with limits so small that every code path runs.

The tests use a checkpoint at every step, a beam width of one, one-step windows and projected
models.
"""

from __future__ import annotations

import random

import pytest

from tests.support.oracles import linearizability
from tests.support.oracles.algorithm_agreement import run_compiled_search
from tests.support.oracles.linearizability import are_ops_linearizable
from tests.support.seeds import Seeds
from weaklink import MODELS
from weaklink.checker.linearizability.decide.search.native import beam, depth_first, frontier
from weaklink.checker.linearizability.decide.search.native.beam import (
    project_onto_blocks,
    state_partitions,
)
from weaklink.checker.linearizability.decide.search.native.frontier import NativeFrontierSearch
from weaklink.checker.linearizability.decide.search.native.frontier_kernel import EXHAUSTED, MERGE
from weaklink.checker.linearizability.decide.search.native.tables import tabulate_steps
from weaklink.checker.linearizability.encode.encode import encode_history
from weaklink.checker.linearizability.encode.operations import as_op_table, take_prefix


@pytest.fixture(params=["beam-only", "depth-first", "pool"])
def tiny_search_limits(monkeypatch: pytest.MonkeyPatch, request: pytest.FixtureRequest) -> None:
    """Set tiny search limits, with or without a depth-first phase that soon gives up."""
    limits = {
        "INITIAL_BEAM_WIDTH": 1,
        "CHECKPOINT_INTERVAL": 1,
        "MAX_CHECKPOINTS": 4,
        "INITIAL_WINDOW_STEPS": 1,
        "WINDOW_LOOKAHEAD": 2,
    }
    for name, value in limits.items():
        monkeypatch.setattr(beam, name, value)
    monkeypatch.setattr(frontier, "INITIAL_CAPACITY", 2)
    monkeypatch.setattr(frontier, "CONFIGS_PER_SLICE", 3)
    limits = {
        "MAX_STALLED_CHOICES": 3,
        "MAX_CHOICE_POINTS": 4,
        "CHOICES_PER_SLICE": 1,
        "CHECKPOINT_DISTANCE": 1,
    }
    if request.param == "beam-only":
        limits = {"MAX_OPEN_OPS": 0}
    if request.param == "pool":
        limits["MAX_UNPOOLED_OPS"] = 0
    for name, value in limits.items():
        monkeypatch.setattr(depth_first, name, value)


@pytest.mark.slow
@pytest.mark.parametrize("name", ["register", "cas-register", "mutex"])
def test_beam_search_agrees_with_brute_force(
    name: str, tiny_search_limits: None, seeds: Seeds
) -> None:
    base_model = MODELS[name]()
    invalid_count = decided = dead = 0
    for seed in seeds(40):
        rng = random.Random(f"climb/{name}/{seed}")
        history = linearizability.SmallHistoryGenerator(rng, base_model, name).generate()
        model = base_model.specialize([item[0] for item in linearizability.to_oracle_ops(history)])
        per_key = encode_history(history, base_model, "key").ops_by_key
        steps = tabulate_steps(model, as_op_table(per_key[0])) if per_key else None
        if steps is None:
            continue
        ops = as_op_table(per_key[0])
        context = str(history.ops)
        expected = linearizability.is_linearizable(model, history)
        decided += 1
        if not expected:
            invalid_count += 1
        verdict = run_compiled_search(model, steps)
        assert verdict.valid == expected, context
        if not expected:
            assert not are_ops_linearizable(model, take_prefix(ops, verdict.violation_rank)), (
                context
            )
            assert not verdict.is_shortest or are_ops_linearizable(
                model, take_prefix(ops, verdict.violation_rank - 1)
            ), context
        key = steps.tables
        coarsenings = [
            blocks for apart in (1, 2) for blocks in state_partitions(len(key.next), apart)
        ]
        projections = [project_onto_blocks(key, blocks) for blocks in coarsenings]
        for search, places in [
            (NativeFrontierSearch(key), range(steps.step_count)),
            *(m for m in projections if m is not None),
        ]:
            for k in range(search.step_count + 1):
                search.restore(search.window_start(k))
                if (
                    search.run_slice(
                        1 << 40, search.step_count, rng.choice((0, 1, 1000)), MERGE, 1 << 40
                    )
                    == EXHAUSTED
                ):
                    dead += 1
                    end = steps.return_rank(places[search.step - 1])
                    assert not are_ops_linearizable(model, take_prefix(ops, end)), context
    assert decided > seeds.case_count / 2
    assert 0.2 < invalid_count / decided < 0.8
    assert dead > 20
