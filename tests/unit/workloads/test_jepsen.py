"""Tests of Jepsen's workloads on an in-memory store and on the bundled systems."""

from __future__ import annotations

from collections.abc import Iterable, Mapping
from datetime import UTC, datetime
from random import Random
from typing import Any

import pytest

from tests.support.fakes.generator_runner import run_generator
from tests.support.options import build_workload
from tests.support.seeds import Seeds
from weaklink.checker.base.budget import UnlimitedBudget
from weaklink.checker.interface import CheckResult
from weaklink.harness import generator as gen
from weaklink.harness.base.durations import MS, SECOND
from weaklink.harness.build.build import load_plan
from weaklink.harness.history.history import History
from weaklink.harness.history.op import Op, info, ok
from weaklink.harness.interfaces.state_machine import CompleteOp, Effect
from weaklink.harness.plan.lookup import find_bundled_plan
from weaklink.harness.run.options import RunOptions
from weaklink.harness.run.run_plan import run_plan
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


class FakeTxnStore:
    """An in-memory store of lists and registers that also acts as its own client.

    With `loss_probability`, a transaction is acknowledged but not applied. Independently, 2% of
    transactions time out, and half of those take effect.
    """

    def __init__(self, loss_probability: float, rng: Random) -> None:
        self.values: dict[Any, Any] = {}
        self.loss_probability = loss_probability
        self.rng = rng
        self.position = 0

    def invoke(self, op: Op, now: int) -> Iterable[Effect]:
        values = dict(self.values)
        results = []
        micro_ops = op.value if op.f == "txn" else [[op.f[0], op.key, op.value]]  # A read or write.
        for f, key, value in micro_ops:
            if f != "r":
                values[key] = [*values.get(key, ()), value] if f == "append" else value
            results.append([f, key, values.get(key) if f == "r" else value])
        is_response_lost = self.rng.random() < 0.02
        if self.rng.random() >= (0.5 if is_response_lost else self.loss_probability):
            self.values = values
        self.position += 1
        completion = ok(op, results if op.f == "txn" else results[0][2], position=self.position)
        return [CompleteOp(info(op, "timeout") if is_response_lost else completion)]


def run_and_check(name: str, seed: int, duration: int, loss_probability: float = 0) -> CheckResult:
    workload = build_workload(REGISTRY[name], nodes=("n1",), rng=Random(seed))
    store = FakeTxnStore(loss_probability, Random(seed))
    clients = {}

    def respond(op: Op, rng: Random) -> Op:
        if op.process not in clients:
            clients[op.process] = (
                workload.wrap_client(store, f"c{op.process}", rng)
                if workload.wrap_client
                else store
            )
        (completion,) = (
            e.op for e in clients[op.process].invoke(op, 0) if isinstance(e, CompleteOp)
        )
        return completion

    generator = gen.phases(
        gen.time_limit(duration, gen.clients(workload.generator)), workload.final_generator
    )
    ops = run_generator(
        generator, 5, latency=lambda rng: rng.randrange(1, 20 * MS), respond=respond, seed=seed
    )
    (checker,) = workload.checkers.values()
    return checker.check(History(ops), UnlimitedBudget())


@pytest.mark.parametrize("name", PLANS)
def test_correct_store_is_valid(name: str, seeds: Seeds) -> None:
    for seed in seeds(1):
        result = run_and_check(name, seed, SECOND)
        assert result.verdict == "valid", result.message


@pytest.mark.parametrize("name", PLANS)
@pytest.mark.slow
def test_store_that_loses_acknowledged_writes_is_invalid(name: str, seeds: Seeds) -> None:
    for seed in seeds(3):
        assert run_and_check(name, seed, SECOND // 5, 0.3).verdict == "invalid"


def run_workload_plan(name: str, *overrides: str) -> Mapping[str, Any]:
    """Run the workload's bundled plan with overrides, and return the results by check."""
    plan = load_plan(find_bundled_plan(PLANS[name]), overrides)
    assert plan.workload.name == name
    return run_plan(plan, RunOptions(started=datetime(2026, 1, 1, tzinfo=UTC))).results


@pytest.mark.parametrize("name", PLANS)
@pytest.mark.slow
def test_short_run_on_bundled_system_reaches_a_verdict(name: str, seeds: Seeds) -> None:
    for seed in seeds(1):
        results = run_workload_plan(name, f"seed={seed}", "time_limit=3s", "nemesis=[]")
        assert not {check: result.message for check, result in results.items() if result.exit_code}


@pytest.mark.parametrize(("name", "seed"), [("set-full", 42210045), ("causal", 1069)])
@pytest.mark.slow
def test_node_abandoned_by_its_clients_is_still_read(name: str, seed: int) -> None:
    assert (
        run_workload_plan(name, f"seed={seed}", "time_limit=3s", "nemesis=[]")[name].verdict
        == "valid"
    )


@pytest.mark.parametrize(
    ("name", "bug"),
    [
        ("adya", "reads-not-locked"),
        ("comments", "reads-not-locked"),
        ("unordered-queue", "no-dedup"),
    ],
)
@pytest.mark.slow
def test_plan_detects_seeded_bug(name: str, bug: str) -> None:
    # An invariant would stop the run before a client sees the anomaly.
    overrides = ("time_limit=12s", f"system.bug={bug}", "driver_options.invariants=false")
    assert run_workload_plan(name, *overrides)[name].verdict == "invalid"


def test_system_with_native_queues_is_used_without_wrapper() -> None:
    workload = build_workload(REGISTRY["total-queue"], nodes=("n1",), rng=Random(0))
    native = workload.for_system(frozenset({"enqueue", "dequeue", "drain", "read"}))
    assert (native.wrap_client, native.required_operations) == (
        None,
        {"enqueue", "dequeue", "drain"},
    )
    assert workload.for_system(frozenset({"txn", "enqueue"})) is workload
