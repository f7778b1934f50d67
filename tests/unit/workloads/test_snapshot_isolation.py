"""Tests of the bank and long-fork workloads and the anomalies that they detect."""

from __future__ import annotations

from datetime import UTC, datetime
from random import Random
from typing import Any

import pytest

from tests.support.fakes.generator_runner import run_generator
from tests.support.options import build_workload, invalid_paths
from tests.support.paths import ROOT
from weaklink.checker.base.budget import UnlimitedBudget
from weaklink.harness import generator as gen
from weaklink.harness.base.durations import MS, SECOND
from weaklink.harness.build.build import load_plan
from weaklink.harness.history.history import History
from weaklink.harness.history.op import Op, ok
from weaklink.harness.run.options import RunOptions
from weaklink.harness.run.run_plan import run_plan
from weaklink.workloads import REGISTRY

STARTED = datetime(2026, 1, 1, tzinfo=UTC)


@pytest.mark.parametrize(("bug", "verdict"), [("", "valid"), ("txn-half-applied", "invalid")])
@pytest.mark.slow
def test_partially_applied_transfer_is_detected(bug: str, verdict: str) -> None:
    overrides = ["time_limit=3s", "nemesis=[]", *([f"system.bug={bug}"] if bug else [])]
    outcome = run_plan(
        load_plan(ROOT / "plans/raft/raft-bank.yaml", overrides), RunOptions(started=STARTED)
    )
    result = outcome.results["bank"]
    assert result.verdict == verdict, result.message
    assert result.data["read-count"] > 50


class LaggingReplicas:
    """Two replicas. A write is applied to one, and reaches the other `lag` writes later."""

    def __init__(self, lag: int) -> None:
        self.lag = lag
        self.keys: tuple[list[Any], list[Any]] = ([], [])
        self.unreplicated: list[tuple[int, Any]] = []

    def __call__(self, op: Op, rng: Random) -> Op:
        f, key, _ = op.value[0]
        replica = rng.randrange(2)
        if f == "w":
            self.keys[replica].append(key)
            self.unreplicated.append((1 - replica, key))
            while len(self.unreplicated) > self.lag:
                other_replica, delayed_key = self.unreplicated.pop(0)
                self.keys[other_replica].append(delayed_key)
            return ok(op, op.value)
        return ok(op, [["r", k, 1 if k in self.keys[replica] else None] for _, k, _ in op.value])


@pytest.mark.parametrize(("lag", "verdict"), [(0, "valid"), (2, "invalid")])
def test_long_fork_is_detected(lag: int, verdict: str) -> None:
    workload = build_workload(REGISTRY["long-fork"], nodes=("n1",), rng=Random(1))
    generator = gen.time_limit(SECOND, gen.clients(workload.generator))
    ops = run_generator(
        generator, 5, latency=lambda rng: rng.randrange(1, 20 * MS), respond=LaggingReplicas(lag)
    )
    result = workload.checkers["long-fork"].check(History(ops), UnlimitedBudget())
    assert result.verdict == verdict, result.message
    assert result.data["reads-count"] > 50


@pytest.mark.parametrize(
    ("name", "options", "path"),
    [
        ("bank", {"accounts": 1}, "accounts"),
        ("bank", {"total": 1}, "total"),
        ("long-fork", {"group": 0}, "group"),
    ],
)
def test_invalid_option_is_reported_at_its_path(
    name: str, options: dict[str, Any], path: str
) -> None:
    assert invalid_paths(
        build_workload, REGISTRY[name], nodes=("n1",), rng=Random(1), **options
    ) == [path]
