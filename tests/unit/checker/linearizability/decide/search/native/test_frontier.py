"""The compiled frontier search agrees with the Python one, also when paused or resized."""

from __future__ import annotations

import random
from typing import Any

import numpy as np
import pytest

from tests.support.common_plugin import NEEDS_COMPILED_KERNELS
from tests.support.oracles.algorithm_agreement import run_compiled_search
from tests.support.seeds import Seeds
from weaklink.checker.linearizability.decide.portfolio import decide_bounded
from weaklink.checker.linearizability.decide.search.common import (
    EventScan,
    SearchProgress,
    run_to_completion,
)
from weaklink.checker.linearizability.decide.search.frontier import frontier_search
from weaklink.checker.linearizability.decide.search.native import beam, frontier
from weaklink.checker.linearizability.decide.search.native.beam import (
    project_onto_blocks,
    state_partitions,
)
from weaklink.checker.linearizability.decide.search.native.frontier import (
    CONFIGS_PER_SLICE,
    UNLIMITED,
    NativeFrontierSearch,
)
from weaklink.checker.linearizability.decide.search.native.frontier_kernel import (
    DONE,
    EXHAUSTED,
    MERGE,
    PAUSED,
    TRUNCATE,
)
from weaklink.checker.linearizability.decide.search.native.tables import (
    TabulatedSteps,
    tabulate_steps,
)
from weaklink.checker.linearizability.encode.operations import FOREVER, Operation, as_op_table
from weaklink.checker.models.base import UNKNOWN, Model
from weaklink.checker.models.register import CasRegisterModel


def random_register_ops(
    rng: random.Random, count: int, clients: int, *, unknown: float = 0.0, wrong: float = 0.0
) -> list[Operation]:
    """Generate reads, writes and compare-and-sets of the values 0 to 3.

    Each operation takes effect at a random point in its interval. A fraction `unknown` of the
    updates is indeterminate, and a fraction `wrong` of the reads returns the previous value.
    """
    free = [0.0] * clients
    spans = []
    for _ in range(count):
        client = min(range(clients), key=free.__getitem__)
        call = free[client] + rng.random() / 10
        free[client] = call + rng.expovariate(1.0)
        spans.append((rng.uniform(call, free[client]), call, free[client]))
    state: Any = None
    before: Any = None
    records = []
    for _, call, ret in sorted(spans):
        f = rng.choice(("read", "write", "cas"))
        argument: Any = None
        result = before if rng.random() < wrong else state
        if f == "cas":
            old = state if rng.random() < 0.5 else rng.randrange(4)
            argument = result = (old, rng.randrange(4))
            f = f if argument[0] == state else "refused"
            result = UNKNOWN if f == "refused" else argument
        elif f == "write":
            argument = result = rng.randrange(4)
        if f in ("cas", "write"):
            before = state
            state = argument[1] if f == "cas" else argument
            if rng.random() < unknown:
                ret = float("inf")
                result = UNKNOWN
        records.append((call, ret, f, argument, result))
    records.sort(key=lambda record: record[0])
    events = sorted(time for record in records for time in record[:2] if time != float("inf"))
    rank = {time: index for index, time in enumerate(events)}
    return [
        Operation(f, argument, result, rank[call], rank.get(ret, FOREVER), at)
        for at, (call, ret, f, argument, result) in enumerate(records)
    ]


def run_python_search(ops: list[Operation]) -> int:
    """Return the step at which the Python search fails, or -1 if `ops` are linearizable."""
    scan = EventScan(CasRegisterModel(), ops)
    end = run_to_completion(frontier_search(scan, SearchProgress()))
    return -1 if end is None else [scan.return_rank(k) for k in range(len(scan.returns))].index(end)


def build_steps(ops: list[Operation], model: Model | None = None) -> TabulatedSteps:
    steps = tabulate_steps(model or CasRegisterModel(), as_op_table(ops))
    assert steps is not None
    return steps


def run_kernel_search(ops: list[Operation], limit: int) -> int:
    """Run the kernel in slices of `limit` configurations; return as `run_python_search` does."""
    search = NativeFrontierSearch(build_steps(ops).tables)
    while True:
        end = search.run_slice(limit, search.step_count, UNLIMITED, TRUNCATE, 1 << 40)
        if end != PAUSED:
            assert not search.is_lossy
            return -1 if end == DONE else search.step - 1


@pytest.mark.slow
def test_kernel_ends_at_same_step_as_python_search(seeds: Seeds) -> None:
    ends = []
    for seed in seeds(30):
        rng = random.Random(f"kernel/{seed}")
        clients = rng.choice((3, 8, 14))
        unknown = rng.choice((0.0, 0.05))
        wrong = rng.choice((0.0, 0.4, 0.4))
        ops = random_register_ops(
            rng, 60 if unknown else 120, clients, unknown=unknown, wrong=wrong
        )
        ends.append(run_python_search(ops))
        assert run_kernel_search(ops, 3 if seed % 2 else CONFIGS_PER_SLICE) == ends[-1]
    assert 0.2 < sum(end >= 0 for end in ends) / len(ends) < 0.8


def test_narrow_beam_finds_only_real_linearizations(seeds: Seeds) -> None:
    found = 0
    for seed in seeds(30):
        rng = random.Random(f"beam/{seed}")
        ops = random_register_ops(rng, 120, 10, wrong=rng.choice((0.0, 0.1)))
        search = NativeFrontierSearch(build_steps(ops).tables)
        end = search.run_slice(1 << 40, search.step_count, 2, TRUNCATE, 1 << 40)
        if end == DONE:
            found += 1
        assert (end == EXHAUSTED and search.is_lossy) or (end == DONE) == (
            run_python_search(ops) < 0
        )
    assert found > seeds.case_count / 12


def test_checkpoints_match_a_search_stopped_at_that_step(seeds: Seeds) -> None:
    """This holds even if the search is paused in the middle of a step."""
    compared = lossy = 0
    for seed in seeds(40):
        rng = random.Random(f"marks/{seed}")
        ops = random_register_ops(rng, 120, rng.choice((5, 10)), unknown=rng.choice((0.0, 0.05)))
        key = build_steps(ops).tables
        max_width = rng.choice((1, 8))
        interval = rng.choice((3, 16))
        search = NativeFrontierSearch(key)
        other = NativeFrontierSearch(key)
        while (
            search.run_slice(7, search.step_count, max_width, TRUNCATE, 1 << 40, interval) == PAUSED
        ):
            pass
        for checkpoint in search.checkpoints():
            assert checkpoint.step % interval == 0
            assert other.run_slice(1 << 40, checkpoint.step, max_width, TRUNCATE, 1 << 40) == DONE
            expected = other.checkpoint()
            assert (expected.step, expected.is_lossy) == (checkpoint.step, checkpoint.is_lossy)
            assert np.array_equal(expected.rows[:, :-1], checkpoint.rows[:, :-1])
            compared += 1
            if checkpoint.is_lossy:
                lossy += 1
    assert compared > 7 * seeds.case_count and seeds.case_count / 2 < lossy < compared


@pytest.mark.slow
def test_search_restarted_at_each_checkpoint_matches_python_search(seeds: Seeds) -> None:
    """The width is unlimited, because truncation may break ties differently after a restart."""
    ends = []
    for seed in seeds(30):
        rng = random.Random(f"anew/{seed}")
        clients = rng.choice((3, 8))
        unknown = rng.choice((0.0, 0.05))
        ops = random_register_ops(rng, 60, clients, unknown=unknown, wrong=rng.choice((0.0, 0.4)))
        search = NativeFrontierSearch(build_steps(ops).tables)
        interval = rng.choice((1, 3, 16))
        end = DONE
        while end == DONE and search.step < search.step_count:
            search.restore(search.checkpoint())
            until = min(search.step + interval, search.step_count)
            end = search.run_slice(1 << 40, until, UNLIMITED, TRUNCATE, 1 << 40)
        ends.append(-1 if end == DONE else search.step - 1)
        assert ends[-1] == run_python_search(ops)
    assert 0.2 < sum(end >= 0 for end in ends) / len(ends) < 0.8


@pytest.mark.slow
def test_merging_window_fails_only_on_invalid_history(seeds: Seeds) -> None:
    dead = late = 0
    for seed in seeds(60):
        rng = random.Random(f"window/{seed}")
        unknown = rng.choice((0.0, 0.05))
        ops = random_register_ops(
            rng, 60, rng.choice((3, 8)), unknown=unknown, wrong=rng.choice((0.0, 0.2))
        )
        end = run_python_search(ops)
        search = NativeFrontierSearch(build_steps(ops).tables)
        for k in rng.sample(range(search.step_count), 6):
            search.restore(search.window_start(k))
            if (
                search.run_slice(
                    1 << 40, search.step_count, rng.choice((0, 1, 4, 1000)), MERGE, 1 << 40
                )
                == EXHAUSTED
            ):
                assert 0 <= end < search.step
                dead += 1
                if k > 0:
                    late += 1
    assert dead > seeds.case_count / 3 and late > seeds.case_count / 6


@pytest.mark.slow
def test_projected_model_window_fails_only_on_invalid_history(
    seeds: Seeds,
) -> None:
    dead = 0
    for seed in seeds(30):
        rng = random.Random(f"project/{seed}")
        clients = rng.choice((3, 8, 12))
        wrong = rng.choice((0.0, 0.0, 0.2))
        ops = random_register_ops(rng, 60, clients, unknown=rng.choice((0.0, 0.05)), wrong=wrong)
        end = run_python_search(ops)
        key = build_steps(ops).tables
        for apart in (1, 2):
            for blocks in state_partitions(len(key.next), apart):
                projection = project_onto_blocks(key, blocks)
                assert projection is not None
                search, steps = projection
                for k in (0, rng.randrange(search.step_count + 1)):
                    search.restore(search.window_start(k))
                    run_args = rng.choice((0, 1, 8, 1000)), MERGE, 1 << 40
                    if search.run_slice(1 << 40, search.step_count, *run_args) == EXHAUSTED:
                        assert 0 <= end <= steps[search.step - 1]
                        dead += 1
    assert dead > seeds.case_count / 3


class CyclicModel(Model):
    """A cycle of three states, in which `turn` moves to the next."""

    def initial(self) -> int:
        return 0

    def step(self, state: int, f: str, value: Any, result: Any) -> int:
        return (state + 1) % 3


def test_projection_fails_if_an_operation_splits_a_block() -> None:
    key = build_steps(
        [Operation("turn", None, None, 2 * i, 2 * i + 1, i) for i in range(4)], CyclicModel()
    ).tables
    assert [project_onto_blocks(key, blocks) for blocks in state_partitions(3, 1)] == [
        None,
        None,
        None,
    ]
    assert project_onto_blocks(key, np.arange(3, dtype=np.int32)) is not None


@pytest.mark.slow
def test_beam_search_agrees_with_python_search(
    monkeypatch: pytest.MonkeyPatch, seeds: Seeds
) -> None:
    """Checkpoints are so frequent and the beam so narrow that every code path runs."""
    for name, small in (
        ("INITIAL_BEAM_WIDTH", 1),
        ("CHECKPOINT_INTERVAL", 4),
        ("MAX_CHECKPOINTS", 4),
        ("INITIAL_WINDOW_STEPS", 2),
    ):
        monkeypatch.setattr(beam, name, small)
    ends = []
    for seed in seeds(40):
        rng = random.Random(f"climb/{seed}")
        clients = rng.choice((3, 8, 14))
        unknown = rng.choice((0.0, 0.05))
        wrong = rng.choice((0.0, 0.4, 0.6))
        ops = random_register_ops(
            rng, 60 if unknown else 120, clients, unknown=unknown, wrong=wrong
        )
        ends.append(run_python_search(ops))
        steps = build_steps(ops)
        found = run_compiled_search(CasRegisterModel(), steps)
        assert found.valid == (ends[-1] < 0)
        if not found.valid:
            first = steps.return_rank(ends[-1])
            assert (
                found.violation_rank == first
                if found.is_shortest
                else found.violation_rank >= first
            )
    assert 0.2 < sum(end >= 0 for end in ends) / len(ends) < 0.8


def test_model_subclass_does_not_inherit_relaxation() -> None:
    class RegisterWithAdd(CasRegisterModel):
        """A register with one more operation."""

        operations = CasRegisterModel.operations | {"add"}

    assert RegisterWithAdd().relax([("add", 1, 1)]) is None


def test_kernel_grows_its_buffers_when_full(monkeypatch: pytest.MonkeyPatch, seeds: Seeds) -> None:
    monkeypatch.setattr(frontier, "INITIAL_CAPACITY", 2)
    for seed in seeds(10):
        rng = random.Random(f"room/{seed}")
        ops = random_register_ops(rng, 120, 10, wrong=rng.choice((0.0, 0.1)))
        assert run_kernel_search(ops, CONFIGS_PER_SLICE) == run_python_search(ops)


def test_kernel_handles_more_than_64_pending_operations() -> None:
    writes = [Operation("write", i % 3, i % 3, i, 400 + i, i) for i in range(150)]
    seen = [
        Operation("read", None, v, 200 + i, 600 + i, 150 + i) for i, v in enumerate((0, 1, 2, 0))
    ]
    late = [Operation("read", None, 1, 700, 701, 154)]
    wrong = [Operation("read", None, 9, 702, 703, 155)]
    for ops in (writes + seen + late, writes + seen + late + wrong):
        assert run_kernel_search(ops, CONFIGS_PER_SLICE) == run_python_search(ops)


@NEEDS_COMPILED_KERNELS
def test_hard_history_is_decided_by_the_kernel() -> None:
    ops = random_register_ops(random.Random(3), 2_000, 30)
    found, slices = decide_bounded(CasRegisterModel(), ops, 2_000)
    assert found is not None and found.algorithm == "frontier-native"
    assert found.valid and slices < 300
