"""Routed requests follow a role through a failover, and cost what the protocols predict."""

from __future__ import annotations

from pathlib import Path
from typing import Any

import pytest

import weaklink
from weaklink.harness.base.durations import MS
from weaklink.harness.build.build import load_plan
from weaklink.harness.interfaces.performance import RunPhase
from weaklink.harness.run.run_plan import run_plan

SYNCED_ZOOKEEPER = {"name": "zookeeper", "read_mode": "sync"}


@pytest.mark.parametrize(
    ("system", "driver"),
    [
        ("raft", "sim"),
        (SYNCED_ZOOKEEPER, "sim"),
        pytest.param("raft", "live", marks=pytest.mark.live),
    ],
)
def test_requests_follow_their_roles_to_a_new_leader(
    system: Any, driver: str, tmp_path: Path
) -> None:
    plan = {
        "system": system,
        "driver": driver,
        "workload": {"name": "load", "keys": 5, "read_ratio": 0.5},
        "route": {"writes": "leader", "reads": "follower"},
        "nemesis": [{"fault": "kill", "targets": "leader", "at": "2s", "duration": "3s"}],
        "time_limit": "6s",
        # The first leader gets reads only if it restarts within the last second.
        "thresholds": {"reads_per_node": 0},
    }
    result = weaklink.run(plan, results_dir=tmp_path)
    assert result.exit_code == 0, result.summary
    assert result.directory is not None

    roles: dict[Any, list[Any]] = {}
    written = set()
    for op in weaklink.load(result.directory / "history.jsonl").ops:
        if op.f == "stage":
            break
        if op.f == "role":
            roles[op.node] = op.value
        if op.f == "kill" and "state" in op.value:
            del roles[op.value["targets"][0]]
        leaders = {node: value[1] for node, value in roles.items() if value[0] == "leader"}
        if op.type == "invoke" and op.f == "write" and leaders:
            assert leaders[op.node] == max(leaders.values())
            written.add(op.node)
        if op.type == "invoke" and op.f == "read" and op.node:
            assert roles[op.node][0] == "follower"
    assert len(written) >= 2


@pytest.mark.parametrize(
    ("fault", "is_avoided"), [("kill", True), ("torn-write", True), ("pause", False)]
)
def test_follower_gets_no_reads_while_it_is_down(
    fault: str, is_avoided: bool, tmp_path: Path
) -> None:
    plan = {
        "system": "raft",
        "workload": "register",
        "route": {"reads": "follower"},
        "nemesis": [{"fault": fault, "targets": "follower", "at": "1s", "duration": "1s"}],
        "time_limit": "4s",
    }
    directory = weaklink.run(plan, results_dir=tmp_path).directory
    assert directory is not None
    ops = weaklink.load(directory / "history.jsonl").ops
    _, start, _, end, *_ = (op for op in ops if op.process == "nemesis")
    reads = [op for op in ops if op.type == "invoke" and op.f == "read"]
    during = {op.node for op in reads if start.time < op.time < end.time}
    after = {op.node for op in reads if end.time < op.time < 4000 * MS}
    assert during
    assert during.isdisjoint(start.value["targets"]) == is_avoided
    assert after.issuperset(start.value["targets"])


@pytest.mark.parametrize(
    ("system", "target", "hops"),
    [
        ("raft", "leader", 4),  # Request, append, acknowledgment, reply.
        ("raft", "follower", 6),  # Also the forwarded request, and the notice of its commit.
        ("zookeeper", "leader", 4),
        ("zookeeper", "follower", 6),
        ("craq", "leader", 6),  # To the head, along a chain of five, and back from the tail.
    ],
)
def test_write_takes_the_hops_that_its_route_needs(system: str, target: str, hops: int) -> None:
    plan = {
        "system": system,
        "nodes": 5,
        "workload": {"name": "load", "read_ratio": 0},
        "route": {"writes": target},
        "time_limit": "4s",
        "rate": 20,
        "driver_options": {"latency": "10ms", "jitter": 0, "fsync": 0},
    }
    phases = run_plan(load_plan(plan)).evidence.performance.phases
    assert phases[RunPhase.ALL].operations["write"].p50_ns == pytest.approx(hops * 10 * MS, abs=MS)
