"""Queues, stacks and lists in which values repeat are decided correctly, and in few steps."""

from __future__ import annotations

import subprocess
import sys
from random import Random
from typing import Any

import pytest

from tests.support.generators import repeated_values
from tests.support.oracles.agreement import of_puts, run
from tests.support.oracles.linearizability import is_legal
from tests.support.paths import DATA
from tests.support.seeds import Seeds
from weaklink import MODELS, FifoQueue, check
from weaklink.checker.linearizability.dispatch.portfolio import now
from weaklink.checker.linearizability.encode.encode import encode
from weaklink.checker.linearizability.encode.operations import FOREVER, Task, until
from weaklink.checker.linearizability.search.common import finished
from weaklink.checker.linearizability.search.depth_first import depth_first
from weaklink.checker.linearizability.search.stack_dag import EMPTY, Sets
from weaklink.checker.models.base import UNKNOWN
from weaklink.harness.history.history import History
from weaklink.harness.history.op import INVOKE, OK, Op
from weaklink.harness.store.history_loader import load

CASES = DATA / "histories"
HARD = {
    "fifo-slow": "fifo-queue",
    "undecided-fifo-queue": "fifo-queue",
    "slow-stack": "stack",
    "slow-append-list": "append-list",
}
VALUES = (0, 1, True, (1, "a"), (1, "b"))


def tasks_of(name: str, history: History) -> tuple[Any, Any]:
    model = MODELS[name]()
    (tasks,) = encode(history, model, "key").tasks or ([],)
    return model, tasks


def some_tasks(rng: Random, name: str) -> list[Task]:
    """Up to nine tasks with any answers; some may not have happened, with or without an answer."""
    put, take = repeated_values.FS[name]
    count = rng.randrange(1, 10)
    values = rng.sample([v for v in VALUES if v is not True or put != "insert"], 2)
    ranks = rng.sample(range(2 * count), 2 * count)
    tasks = []
    for i in range(count):
        call, ret = sorted(ranks[2 * i : 2 * i + 2])
        head: Any = put, rng.choice(values), None
        if rng.random() < 0.5:
            listed = tuple(rng.choices(values, k=rng.randrange(3)))
            head = take, None, listed if take == "read" else rng.choice((None, *values))
        if rng.random() < 0.25:
            ret, head = FOREVER, (*head[:2], rng.choice((UNKNOWN, head[2])))
        tasks.append(Task(*head, call, ret, i))
    return sorted(tasks, key=lambda task: task.call)


@pytest.mark.parametrize("name", repeated_values.FS)
def test_the_searches_say_what_trying_every_order_says(name: str, seeds: Seeds) -> None:
    bad = 0
    for seed in seeds(600):
        model, tasks = MODELS[name](), some_tasks(Random(f"repeats/{name}/{seed}"), name)
        valid = is_legal(model, tasks)
        bad += not valid
        for search, said in of_puts(model, tasks).items():
            assert said.valid == valid, (search, tasks)
            if not valid:
                assert not is_legal(model, until(tasks, said.end)), (search, tasks)
                assert is_legal(model, until(tasks, said.end - 1)), (search, tasks)
    assert seeds.cases / 10 < bad < seeds.cases * 9 / 10


@pytest.mark.parametrize("name", repeated_values.FS)
def test_of_longer_histories_they_say_what_the_general_search_says(name: str, seeds: Seeds) -> None:
    bad = 0
    for seed in seeds(100):
        rng = Random(f"longer/{name}/{seed}")
        sizes = rng.randrange(10, 25), rng.randrange(2, 6), rng.randrange(1, 5)
        drawn = repeated_values.history(
            rng, name, *sizes, unanswered=rng.choice((0, 0.2)), spoiled=True
        )
        model, tasks = tasks_of(name, drawn)
        expected = run(depth_first, model, tasks)
        bad += not expected.valid
        for search, said in of_puts(model, tasks).items():
            assert said == expected, (search, seed)
    assert bad > seeds.cases / 10


@pytest.mark.parametrize(("case", "name"), HARD.items())
def test_histories_that_were_hard_take_a_few_slices(case: str, name: str) -> None:
    found, _ = now(*tasks_of(name, load(CASES / f"{case}.jsonl")), slices=8)
    assert found is not None and found.valid


@pytest.mark.parametrize("name", repeated_values.FS)
@pytest.mark.parametrize("values", [1, 2, 5, 60])
def test_so_do_others_of_their_kind(name: str, values: int) -> None:
    for spoiled in (False, True):
        drawn = repeated_values.history(Random(values), name, values=values, spoiled=spoiled)
        found, _ = now(*tasks_of(name, drawn), slices=40)
        assert found is not None and (found.valid or spoiled)


def test_nothing_is_compiled_for_them() -> None:
    checks = [f"check({str(CASES / case)!r} + '.jsonl', {name!r})" for case, name in HARD.items()]
    code = f"import sys; from weaklink import check; {'; '.join(checks)}; print(*sys.modules)"
    loaded = subprocess.check_output([sys.executable, "-c", code], text=True).split()
    assert "weaklink.checker.linearizability.search.lazy_insert" in loaded and "numba" not in loaded


def test_stacks_that_differ_far_down_are_joined() -> None:
    sets = Sets()
    stacks = [sets.after(EMPTY, "push", bottom, None)[0] for bottom in "ab"]
    for _ in range(sys.getrecursionlimit()):
        stacks = [sets.after(s, "push", 0, None)[0] for s in stacks]
    both = finished(sets.union(*stacks))
    while 0 in sets.tops[both]:
        (both,) = sets.after(both, "pop", None, 0)
    assert sets.tops[both] == {"a": EMPTY, "b": EMPTY}


class Bag(FifoQueue):
    """A queue out of which anything may come first."""

    def step(self, state: Any, f: str, value: Any, result: Any) -> Any:
        if f == self.put:
            return (*state, value)
        at = state.index(result) if result in state else None
        return None if at is None else state[:at] + state[at + 1 :]


def test_a_model_derived_from_a_queue_may_do_otherwise() -> None:
    done = [("enqueue", 1), ("enqueue", 1), ("enqueue", 2), ("dequeue", 2)]
    lines = [(kind, f, value) for f, value in done for kind in (INVOKE, OK)]
    history = History([Op(i, i, 0, *line) for i, line in enumerate(lines)])
    assert check(history, Bag()).verdict == "valid"
    assert check(history, FifoQueue()).verdict == "invalid"
