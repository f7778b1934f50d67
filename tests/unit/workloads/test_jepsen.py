"""Jepsen's workloads on a store in memory, which is valid, and found out when it forgets."""

from __future__ import annotations

from collections.abc import Iterable, Mapping
from datetime import UTC, datetime
from random import Random
from typing import Any

import pytest

from tests.support.fakes.perfect_store import play
from tests.support.options import build_workload
from tests.support.seeds import Seeds
from weaklink.checker.base.budget import Unlimited
from weaklink.harness import generator as gen
from weaklink.harness.base.durations import MS, SECOND
from weaklink.harness.contracts.checker import Result
from weaklink.harness.contracts.state_machine import Complete, Effect
from weaklink.harness.history.history import History
from weaklink.harness.history.op import Op, info, ok
from weaklink.harness.runner.build import load_plan
from weaklink.harness.runner.plan_loader import bundled_plan
from weaklink.harness.runner.run import run_plan
from weaklink.harness.runner.run_options import RunOptions
from weaklink.workloads import REGISTRY

PLANS = {
    "rw-register": "raft-rw-register",
    "jepsen:counter": "raft-counter",
    "set-full": "craq-set-full",
    "comments": "shard-comments",
    "causal-reverse": "raft-causal-reverse",
    "total-queue": "raft-total-queue",
    "unordered-queue": "craq-unordered-queue",
    "kafka": "raft-kafka",
    "sequential": "zookeeper-sequential",
    "causal": "craq-causal",
    "adya": "shard-adya",
}


class Store:
    """Lists and registers, and the client of all of them. Of the transactions a share is answered
    and `forgotten`; now and then one has no answer, be it done or not."""

    def __init__(self, forgotten: float, rng: Random) -> None:
        self.values: dict[Any, Any] = {}
        self.forgotten, self.rng = forgotten, rng
        self.position = 0

    def invoke(self, op: Op, now: int) -> Iterable[Effect]:
        values, told = dict(self.values), []
        parts = op.value if op.f == "txn" else [[op.f[0], op.key, op.value]]  # read or write
        for f, key, value in parts:
            if f != "r":
                values[key] = [*values.get(key, ()), value] if f == "append" else value
            told.append([f, key, values.get(key) if f == "r" else value])
        unanswered = self.rng.random() < 0.02
        if self.rng.random() >= (0.5 if unanswered else self.forgotten):
            self.values = values
        self.position += 1
        answer = ok(op, told if op.f == "txn" else told[0][2], position=self.position)
        return [Complete(info(op, "timeout") if unanswered else answer)]


def judged(name: str, seed: int, length: int, forgotten: float = 0) -> Result:
    load = build_workload(REGISTRY[name], nodes=("n1",), rng=Random(seed))
    store, clients = Store(forgotten, Random(seed)), {}

    def answer(op: Op, rng: Random) -> Op:
        if op.process not in clients:
            clients[op.process] = load.wrap(store, f"c{op.process}", rng) if load.wrap else store
        (done,) = (e.op for e in clients[op.process].invoke(op, 0) if isinstance(e, Complete))
        return done

    source = gen.phases(gen.time_limit(length, gen.clients(load.generator)), load.final)
    ops = play(source, 5, takes=lambda rng: rng.randrange(1, 20 * MS), answer=answer, seed=seed)
    (checker,) = load.checkers.values()
    return checker.check(History(ops), Unlimited())


@pytest.mark.parametrize("name", PLANS)
def test_store_that_keeps_all_is_valid(name: str, seeds: Seeds) -> None:
    for seed in seeds(3):
        result = judged(name, seed, SECOND)
        assert result.verdict == "valid", result.cause


@pytest.mark.parametrize("name", PLANS)
def test_store_that_forgets_what_it_has_acknowledged_is_found_out(name: str, seeds: Seeds) -> None:
    for seed in seeds(3):
        assert judged(name, seed, SECOND // 5, 0.3).verdict == "invalid"


def run(name: str, *sets: str) -> Mapping[str, Any]:
    """The verdicts on a run of the workload's plan, with these changes."""
    plan = load_plan(bundled_plan(PLANS[name]), sets)
    assert plan.workload.name == name
    return run_plan(plan, RunOptions(started=datetime(2026, 1, 1, tzinfo=UTC))).results


@pytest.mark.parametrize("name", PLANS)
def test_few_seconds_on_a_bundled_system_are_enough_to_judge(name: str, seeds: Seeds) -> None:
    for seed in seeds(3):
        results = run(name, f"seed={seed}", "time_limit=3s", "nemesis=[]")
        assert not {check: judged.cause for check, judged in results.items() if judged.exit}


@pytest.mark.parametrize(("name", "seed"), [("set-full", 42210045), ("causal", 1069)])
def test_node_that_all_its_clients_left_at_the_start_is_still_read(name: str, seed: int) -> None:
    assert run(name, f"seed={seed}", "time_limit=3s", "nemesis=[]")[name].verdict == "valid"


@pytest.mark.parametrize(
    ("name", "bug"),
    [
        ("adya", "reads-not-locked"),
        ("comments", "reads-not-locked"),
        ("unordered-queue", "no-dedup"),
    ],
)
def test_plan_finds_a_bug_planted_in_its_system(name: str, bug: str) -> None:
    assert run(name, "time_limit=12s", f"system.bug={bug}")[name].verdict == "invalid"


def test_system_that_has_queues_is_asked_without_the_log_that_others_need() -> None:
    load = build_workload(REGISTRY["total-queue"], nodes=("n1",), rng=Random(0))
    own = load.for_system(frozenset({"enqueue", "dequeue", "drain", "read"}))
    assert (own.wrap, own.needs) == (None, {"enqueue", "dequeue", "drain"})
    assert load.for_system(frozenset({"txn", "enqueue"})) is load
