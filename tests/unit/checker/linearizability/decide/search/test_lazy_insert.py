"""Queues, stacks and lists with repeated values are decided correctly and in few steps."""

from __future__ import annotations

import subprocess
import sys
from random import Random
from typing import Any

import pytest

from tests.support.generators import repeated_values
from tests.support.oracles.algorithm_agreement import run_collection_searches, run_search
from tests.support.oracles.linearizability import are_ops_linearizable
from tests.support.paths import DATA
from tests.support.seeds import Seeds
from weaklink import MODELS, FifoQueueModel, check
from weaklink.checker.linearizability.decide.portfolio import decide_bounded
from weaklink.checker.linearizability.decide.search.common import run_to_completion
from weaklink.checker.linearizability.decide.search.depth_first import depth_first_search
from weaklink.checker.linearizability.decide.search.stack_dag import EMPTY_STACK, StackSetDag
from weaklink.checker.linearizability.encode.encode import encode_history
from weaklink.checker.linearizability.encode.operations import FOREVER, Operation, take_prefix
from weaklink.checker.models.base import UNKNOWN
from weaklink.harness.history.history import History
from weaklink.harness.history.op import INVOKE, OK, Op
from weaklink.harness.results.history_loader import load

HISTORIES_DIR = DATA / "histories"
HARD_CASES = {
    "fifo-slow": "fifo-queue",
    "undecided-fifo-queue": "fifo-queue",
    "slow-stack": "stack",
    "slow-append-list": "append-list",
}
VALUES = (0, 1, True, (1, "a"), (1, "b"))


def encode_for_model(name: str, history: History) -> tuple[Any, Any]:
    model = MODELS[name]()
    (ops,) = encode_history(history, model, "key").ops_by_key or ([],)
    return model, ops


def random_ops(rng: Random, name: str) -> list[Operation]:
    """Generate up to nine operations with arbitrary results. Some are indeterminate."""
    put, take = repeated_values.OPERATIONS_BY_MODEL[name]
    count = rng.randrange(1, 10)
    values = rng.sample([v for v in VALUES if v is not True or put != "insert"], 2)
    ranks = rng.sample(range(2 * count), 2 * count)
    ops = []
    for i in range(count):
        call, ret = sorted(ranks[2 * i : 2 * i + 2])
        op_class: Any = put, rng.choice(values), None
        if rng.random() < 0.5:
            listed = tuple(rng.choices(values, k=rng.randrange(3)))
            op_class = take, None, listed if take == "read" else rng.choice((None, *values))
        if rng.random() < 0.25:
            ret = FOREVER
            op_class = (*op_class[:2], rng.choice((UNKNOWN, op_class[2])))
        ops.append(Operation(*op_class, call, ret, i))
    return sorted(ops, key=lambda op: op.call)


@pytest.mark.parametrize("name", repeated_values.OPERATIONS_BY_MODEL)
@pytest.mark.slow
def test_searches_agree_with_brute_force(name: str, seeds: Seeds) -> None:
    invalid_count = 0
    for seed in seeds(300):
        model = MODELS[name]()
        ops = random_ops(Random(f"repeats/{name}/{seed}"), name)
        valid = are_ops_linearizable(model, ops)
        if not valid:
            invalid_count += 1
        for search, verdict in run_collection_searches(model, ops).items():
            assert verdict.valid == valid, (search, ops)
            if not valid:
                assert not are_ops_linearizable(model, take_prefix(ops, verdict.violation_rank)), (
                    search,
                    ops,
                )
                assert are_ops_linearizable(model, take_prefix(ops, verdict.violation_rank - 1)), (
                    search,
                    ops,
                )
    assert seeds.case_count / 10 < invalid_count < seeds.case_count * 9 / 10


@pytest.mark.parametrize("name", repeated_values.OPERATIONS_BY_MODEL)
def test_searches_agree_with_general_search_on_long_histories(name: str, seeds: Seeds) -> None:
    invalid_count = 0
    for seed in seeds(50):
        rng = Random(f"longer/{name}/{seed}")
        sizes = rng.randrange(10, 25), rng.randrange(2, 6), rng.randrange(1, 5)
        history = repeated_values.generate_history(
            rng, name, *sizes, loss_probability=rng.choice((0, 0.2)), corrupt=True
        )
        model, ops = encode_for_model(name, history)
        expected = run_search(depth_first_search, model, ops)
        if not expected.valid:
            invalid_count += 1
        for search, verdict in run_collection_searches(model, ops).items():
            assert verdict == expected, (search, seed)
    assert invalid_count > seeds.case_count / 10


@pytest.mark.parametrize(("case", "name"), HARD_CASES.items())
def test_known_hard_histories_take_few_slices(case: str, name: str) -> None:
    verdict, _ = decide_bounded(
        *encode_for_model(name, load(HISTORIES_DIR / f"{case}.jsonl")), max_slices=8
    )
    assert verdict is not None and verdict.valid


@pytest.mark.slow
@pytest.mark.parametrize("name", repeated_values.OPERATIONS_BY_MODEL)
@pytest.mark.parametrize("values", [1, 2, 5, 60])
def test_random_repeated_value_histories_take_few_slices(name: str, values: int) -> None:
    for corrupted in (False, True):
        history = repeated_values.generate_history(
            Random(values), name, values=values, corrupt=corrupted
        )
        verdict, _ = decide_bounded(*encode_for_model(name, history), max_slices=40)
        assert verdict is not None and (verdict.valid or corrupted)


@pytest.mark.slow
def test_hard_histories_need_no_compilation() -> None:
    checks = [
        f"check({str(HISTORIES_DIR / case)!r} + '.jsonl', {name!r})"
        for case, name in HARD_CASES.items()
    ]
    code = f"import sys; from weaklink import check; {'; '.join(checks)}; print(*sys.modules)"
    loaded = subprocess.check_output([sys.executable, "-c", code], text=True).split()
    assert (
        "weaklink.checker.linearizability.decide.search.lazy_insert" in loaded
        and "numpy" not in loaded
    )


def test_stacks_that_differ_at_the_bottom_are_merged() -> None:
    sets = StackSetDag()
    stacks = [sets.apply_op(EMPTY_STACK, "push", bottom, None)[0] for bottom in "ab"]
    for _ in range(sys.getrecursionlimit()):
        stacks = [sets.apply_op(s, "push", 0, None)[0] for s in stacks]
    both = run_to_completion(sets.union(*stacks))
    while 0 in sets.tops[both]:
        (both,) = sets.apply_op(both, "pop", None, 0)
    assert sets.tops[both] == {"a": EMPTY_STACK, "b": EMPTY_STACK}


class UnorderedBagModel(FifoQueueModel):
    """A queue that may return its elements in any order."""

    def step(self, state: Any, f: str, value: Any, result: Any) -> Any:
        if f == self.put_op:
            return (*state, value)
        at = state.index(result) if result in state else None
        return None if at is None else state[:at] + state[at + 1 :]


def test_queue_subclass_may_override_semantics() -> None:
    done = [("enqueue", 1), ("enqueue", 1), ("enqueue", 2), ("dequeue", 2)]
    lines = [(kind, f, value) for f, value in done for kind in (INVOKE, OK)]
    history = History([Op(i, i, 0, *line) for i, line in enumerate(lines)])
    assert check(history, UnorderedBagModel()).verdict == "valid"
    assert check(history, FifoQueueModel()).verdict == "invalid"
