"""The workloads bank and long-fork: what they ask for, and the mistakes that their checkers see."""

from __future__ import annotations

from datetime import UTC, datetime
from random import Random
from typing import Any

import pytest

from tests.support.fakes.perfect_store import play
from tests.support.options import build_workload, invalid_paths
from tests.support.paths import ROOT
from weaklink.checker.base.budget import Unlimited
from weaklink.harness import generator as gen
from weaklink.harness.base.durations import MS, SECOND
from weaklink.harness.history.history import History
from weaklink.harness.history.op import Op, ok
from weaklink.harness.runner.build import load_plan
from weaklink.harness.runner.run import run_plan
from weaklink.harness.runner.run_options import RunOptions
from weaklink.workloads import REGISTRY

STARTED = datetime(2026, 1, 1, tzinfo=UTC)


@pytest.mark.parametrize(("bug", "verdict"), [("", "valid"), ("txn-half-applied", "invalid")])
def test_half_a_transfer_is_seen(bug: str, verdict: str) -> None:
    sets = ["time_limit=3s", "nemesis=[]", *([f"system.bug={bug}"] if bug else [])]
    outcome = run_plan(
        load_plan(ROOT / "plans/raft/raft-bank.yaml", sets), RunOptions(started=STARTED)
    )
    judged = outcome.results["bank"]
    assert judged.verdict == verdict, judged.cause
    assert judged.data["read-count"] > 50


class Replicas:
    """Two copies of a store; each write is at one of them, and at the other after `lag` more."""

    def __init__(self, lag: int) -> None:
        self.lag = lag
        self.keys: tuple[list[Any], list[Any]] = ([], [])
        self.late: list[tuple[int, Any]] = []

    def __call__(self, op: Op, rng: Random) -> Op:
        (f, key, _), here = op.value[0], rng.randrange(2)
        if f == "w":
            self.keys[here].append(key)
            self.late.append((1 - here, key))
            while len(self.late) > self.lag:
                there, late = self.late.pop(0)
                self.keys[there].append(late)
            return ok(op, op.value)
        return ok(op, [["r", k, 1 if k in self.keys[here] else None] for _, k, _ in op.value])


@pytest.mark.parametrize(("lag", "verdict"), [(0, "valid"), (2, "invalid")])
def test_writes_in_two_orders_are_seen(lag: int, verdict: str) -> None:
    load = build_workload(REGISTRY["long-fork"], nodes=("n1",), rng=Random(1))
    source = gen.time_limit(SECOND, gen.clients(load.generator))
    ops = play(source, 5, takes=lambda rng: rng.randrange(1, 20 * MS), answer=Replicas(lag))
    result = load.checkers["long-fork"].check(History(ops), Unlimited())
    assert result.verdict == verdict, result.cause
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
