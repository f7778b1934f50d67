"""Tests of the append workload on systems with native transactions."""

from __future__ import annotations

from collections import Counter
from datetime import UTC, datetime
from random import Random
from typing import Any

import pytest

from tests.support.fakes.generator_runner import get_invocations, run_generator
from tests.support.options import build_workload, invalid_paths
from weaklink import TransactionChecker
from weaklink.checker.base.budget import UnlimitedBudget
from weaklink.harness import generator as gen
from weaklink.harness.base.durations import MS, SECOND
from weaklink.harness.build.build import load_plan
from weaklink.harness.history.history import History
from weaklink.harness.history.op import Op, info, ok
from weaklink.harness.plan.lookup import find_bundled_plan
from weaklink.harness.run.options import RunOptions
from weaklink.harness.run.run_plan import run_plan
from weaklink.workloads import REGISTRY

NODES = ("n1", "n2", "n3")
STARTED = datetime(2026, 1, 1, tzinfo=UTC)


class FakeListStore:
    """An in-memory list store. With probability `torn`, only the last micro-operation applies."""

    def __init__(self, torn: float = 0.0) -> None:
        self.lists: dict[Any, list[Any]] = {}
        self.torn = torn

    def __call__(self, op: Op, rng: Random) -> Op:
        lost = rng.random() < 0.05
        torn = rng.random() < self.torn
        if lost and rng.random() < 0.5:
            return info(op, "timeout")
        results = []
        for index, (f, key, value) in enumerate(op.value):
            if f == "append" and not (torn and index < len(op.value) - 1):
                self.lists[key] = [*self.lists.get(key, []), value]
            results.append([f, key, self.lists.get(key) if f == "r" else value])
        return info(op, "timeout") if lost else ok(op, results)


def make_workload(seed: int = 1, **options: Any):
    return build_workload(REGISTRY["append"], nodes=NODES, rng=Random(seed), **options)


def run_workload(workload, torn: float = 0.0) -> list[Op]:
    generator = gen.phases(
        gen.time_limit(3 * SECOND, gen.clients(workload.generator)), workload.final_generator
    )
    return run_generator(
        generator, 5, latency=lambda rng: rng.randrange(1, 20 * MS), respond=FakeListStore(torn)
    )


def test_transactions_have_one_to_six_micro_ops_over_all_keys():
    invoked = get_invocations(run_workload(make_workload(keys=3, writes_per_key="unlimited")))
    assert {len(op.value) for op in invoked} == {1, 2, 3, 4, 5, 6}
    assert {key for op in invoked for _, key, _ in op.value} == {1, 2, 3}


def test_each_element_is_appended_once():
    micro_ops = [
        micro_op for op in get_invocations(run_workload(make_workload())) for micro_op in op.value
    ]
    elements = Counter(value for f, _, value in micro_ops if f == "append")
    assert set(elements.values()) == {1} and len(elements) > 300


def test_workload_requires_txn_and_uses_transactions_checker():
    assert make_workload().required_operations == {"txn"}
    assert list(make_workload().checkers) == ["transactions"]


@pytest.mark.parametrize(("torn", "verdict"), [(0.0, "valid"), (0.1, "invalid")])
@pytest.mark.slow
def test_partially_applied_transaction_is_detected(torn, verdict):
    result = TransactionChecker().check(
        History(run_workload(make_workload(), torn)), UnlimitedBudget()
    )
    assert result.verdict == verdict


@pytest.mark.parametrize(
    ("bug", "plan", "first_seed", "anomaly", "strongest"),
    [
        ("system.bug=txn-reads-apart", "raft-txn", 1, "G-single", "strong monotonic atomic view"),
        ("system.bug=txn-reads-first", "raft-txn", 2, "lost-update", "strong prefix"),
        (
            "system.bug=reads-not-locked",
            "shard-txn-slow",
            30,
            "G-nonadjacent",
            "strong session parallel snapshot isolation",
        ),
        (
            "workload.bug=append-reads-unchecked",
            "recipes/list-append",
            0,
            "G2-item",
            "strong snapshot isolation",
        ),
    ],
)
@pytest.mark.slow
def test_isolation_anomaly_is_classified_within_a_few_seeds(
    bug, plan, first_seed, anomaly, strongest
):
    results = []
    for seed in range(first_seed, first_seed + 10):
        overrides = [bug, "workload.writes_per_key=unlimited", "time_limit=4s", f"seed={seed}"]
        overrides.append("driver_options.invariants=false")  # They would stop the run earlier.
        loaded_plan = load_plan(find_bundled_plan(plan), overrides)
        data = run_plan(loaded_plan, RunOptions(started=STARTED)).results["transactions"].data
        results.append((*data["names"], data["strongest"]))
        if {anomaly, strongest} <= set(results[-1]):
            return
    pytest.fail(f"with {bug}, {plan} showed only {results}")


def test_invalid_options_are_rejected():
    errors = invalid_paths(
        make_workload, max_txn_length=0, level="serialisible!", allow=["G1a", "x"]
    )
    assert errors == ["max_txn_length", "level", "allow.1"]
