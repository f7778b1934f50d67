"""Compiled depth-first search is exact unless it gives up, and then beam search resumes."""

from __future__ import annotations

import random

import pytest

from tests.support.common_plugin import NEEDS_COMPILED_KERNELS
from tests.support.generators.registers import STALE_READ, Shape, generate_register_history
from tests.support.oracles import linearizability
from tests.support.oracles.linearizability import are_ops_linearizable
from tests.support.seeds import Seeds
from weaklink import MODELS, CasRegisterModel
from weaklink.checker.linearizability.decide.portfolio import decide_bounded
from weaklink.checker.linearizability.decide.search.native import depth_first, depth_first_kernel
from weaklink.checker.linearizability.decide.search.native.frontier import (
    UNLIMITED,
    NativeFrontierSearch,
)
from weaklink.checker.linearizability.decide.search.native.frontier_kernel import DONE, TRUNCATE
from weaklink.checker.linearizability.decide.search.native.tables import tabulate_steps
from weaklink.checker.linearizability.encode.encode import encode_history
from weaklink.checker.linearizability.encode.operations import as_op_table, take_prefix
from weaklink.harness.history.history import History
from weaklink.harness.history.op import INFO, INVOKE, OK, Op


@pytest.mark.parametrize("name", ["register", "cas-register", "mutex", "kv-append"])
def test_depth_first_search_agrees_with_brute_force(
    name: str, monkeypatch: pytest.MonkeyPatch, seeds: Seeds
) -> None:
    monkeypatch.setattr(depth_first, "CHOICES_PER_SLICE", 2)
    monkeypatch.setattr(depth_first, "MAX_UNPOOLED_OPS", depth_first.MAX_OPEN_OPS)
    base_model = MODELS[name]()
    outcomes = {depth_first_kernel.DONE: 0, depth_first_kernel.REFUTED: 0}
    for seed in seeds(100):
        rng = random.Random(f"dive/{name}/{seed}")
        history = linearizability.SmallHistoryGenerator(rng, base_model, name).generate()
        model = base_model.specialize([item[0] for item in linearizability.to_oracle_ops(history)])
        per_key = encode_history(history, base_model, "key").ops_by_key
        steps = tabulate_steps(model, as_op_table(per_key[0])) if per_key else None
        if steps is None:
            continue
        dfs = depth_first.NativeDepthFirstSearch(steps.tables)
        while (end := dfs.run_slice()) == depth_first_kernel.PAUSED:
            pass
        outcomes[end] += 1
        context = str(history.ops)
        assert linearizability.is_linearizable(model, history) == (
            end == depth_first_kernel.DONE
        ), context
        assert (dfs.step == steps.step_count) == (end == depth_first_kernel.DONE)
        if end == depth_first_kernel.REFUTED:
            ops = as_op_table(per_key[0])
            assert dfs.step == 0 or are_ops_linearizable(
                model, take_prefix(ops, steps.return_rank(dfs.step - 1))
            ), context
            assert not are_ops_linearizable(model, take_prefix(ops, steps.return_rank(dfs.step))), (
                context
            )
    assert min(outcomes.values()) > seeds.case_count / 10


@pytest.mark.slow
def test_beam_search_resumes_where_depth_first_search_gave_up(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    """The checkpoints come from the choice points that depth-first search still holds."""
    for setting, value in {
        "MAX_STALLED_CHOICES": 3,
        "CHECKPOINT_DISTANCE": 4,
        "MAX_CHOICE_POINTS": 64,
    }.items():
        monkeypatch.setattr(depth_first, setting, value)
    resumed = 0
    for seed in range(120):
        bad = STALE_READ if seed % 2 else None
        shape = Shape(200, 6, cas=True, values=4, unknown=seed % 3 / 100, bad=bad, seed=seed)
        (ops,) = encode_history(
            generate_register_history(shape).to_history(), CasRegisterModel(), "key"
        ).ops_by_key
        steps = tabulate_steps(CasRegisterModel(), ops)
        assert steps is not None
        dfs = depth_first.NativeDepthFirstSearch(steps.tables)
        if dfs.run_slice() != depth_first_kernel.GAVE_UP:
            continue
        for checkpoint in dfs.checkpoints():
            search = NativeFrontierSearch(steps.tables)
            search.restore(checkpoint)
            is_linearizable = (
                search.run_slice(1 << 40, search.step_count, UNLIMITED, TRUNCATE, 1 << 40) == DONE
            )
            assert not (is_linearizable and bad), (seed, checkpoint.step)
            if is_linearizable:
                resumed += 1
    assert resumed > 50


def test_no_checkpoint_at_step_with_discarded_choices(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    """Operations taken by discarded choices are unmarked, and could be linearized twice."""
    for setting, value in {
        "MAX_STALLED_CHOICES": 5,
        "CHECKPOINT_DISTANCE": 1,
        "MAX_CHOICE_POINTS": 4,
    }.items():
        monkeypatch.setattr(depth_first, setting, value)
    calls = [(0, "cas", [1, 0]), (3, "write", 1), (2, "write", 2), (4, "read", None)]
    returns = [(1, "write", 2), (0, "cas", [1, 0]), (2, "write", 2), (4, "read", 1)]
    lines = [
        *((process, INVOKE, f, value) for process, f, value in [*calls, (1, "write", 2)]),
        *((process, OK, f, value) for process, f, value in returns[:2]),
        (1, INVOKE, "read", None),
        *((process, OK, f, value) for process, f, value in returns[2:]),
        (1, OK, "read", 1),
        (3, OK, "write", 1),
    ]
    history = History([Op(i, i, *line) for i, line in enumerate(lines)])
    assert not linearizability.is_linearizable(CasRegisterModel(), history)
    steps = tabulate_steps(
        CasRegisterModel(), encode_history(history, CasRegisterModel(), "key").ops_by_key[0]
    )
    assert steps is not None
    dfs = depth_first.NativeDepthFirstSearch(steps.tables)
    assert dfs.run_slice() == depth_first_kernel.GAVE_UP
    for checkpoint in dfs.checkpoints():
        search = NativeFrontierSearch(steps.tables)
        search.restore(checkpoint)
        assert search.run_slice(1 << 40, search.step_count, UNLIMITED, TRUNCATE, 1 << 40) != DONE


def _build_timed_out_writes(write_count: int, read_count: int) -> History:
    """Build a history in which each read of 1 needs another one of the writes that timed out."""
    lines = [(process, INVOKE, "write", 1) for process in range(1, write_count + 1)]
    lines += [(process, INFO, "write", 1) for process in range(1, write_count + 1)]
    for _ in range(read_count):
        lines += [(0, INVOKE, "write", 0), (0, OK, "write", 0)]
        lines += [(0, INVOKE, "read", None), (0, OK, "read", 1)]
    return History([Op(i, i, *line) for i, line in enumerate(lines)])


@pytest.mark.parametrize(("read_count", "is_valid"), [(100, True), (101, False)])
def test_each_operation_of_the_pool_takes_effect_at_most_once(
    read_count: int, is_valid: bool
) -> None:
    """The checkpoints must also mark what was taken, in masks of several words."""
    model = CasRegisterModel()
    (ops,) = encode_history(_build_timed_out_writes(100, read_count), model, "key").ops_by_key
    steps = tabulate_steps(model, ops)
    assert steps is not None
    dfs = depth_first.NativeDepthFirstSearch(steps.tables)
    assert dfs.run_slice() == (depth_first_kernel.DONE if is_valid else depth_first_kernel.GAVE_UP)
    assert len(dfs.checkpoints()) > 1
    for checkpoint in dfs.checkpoints():
        search = NativeFrontierSearch(steps.tables)
        search.restore(checkpoint)
        status = search.run_slice(UNLIMITED, search.step_count, UNLIMITED, TRUNCATE, UNLIMITED)
        assert (status == DONE) == is_valid, checkpoint.step


@pytest.mark.slow
@NEEDS_COMPILED_KERNELS
@pytest.mark.parametrize("bad", [None, STALE_READ])
def test_hundreds_of_indeterminate_operations_need_little_work(
    bad: str | None, seeds: Seeds
) -> None:
    for seed in seeds(2):
        shape = Shape(5_000, 5, cas=True, values=5, unknown=0.1, bad=bad, seed=seed)
        history = generate_register_history(shape).to_history()
        (ops,) = encode_history(history, CasRegisterModel(), "key").ops_by_key
        verdict, _ = decide_bounded(CasRegisterModel(), ops, max_slices=20)
        assert verdict is not None, seed
        assert verdict.valid == (bad is None), seed
