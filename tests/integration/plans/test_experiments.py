"""The plans in plans/experiments give the figures that the protocols predict.

The claims in bench/papers check `slow-replica`, `slow-node`, `shard-scaling` and `read-write-mix`.
test_bandwidth.py checks `leader-bandwidth` and `tail-queries`.
"""

from __future__ import annotations

from pathlib import Path

import pytest

import weaklink
from tests.support.suites_plugin import NIGHT_ONLY
from weaklink.harness.analysis.performance import PhaseFigures
from weaklink.harness.base.durations import MS
from weaklink.harness.base.errors import PlanError
from weaklink.harness.build.build import load_plan
from weaklink.harness.interfaces.performance import RunPhase

PROTOCOLS = [
    "CRAQ",
    *(pytest.param(name, marks=NIGHT_ONLY) for name in ("chain", "Raft", "ZooKeeper")),
]


@pytest.fixture(autouse=True)
def work_in_temporary_directory(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.chdir(tmp_path)


def measure_cell(plan: str, *selectors: str, phase: RunPhase = RunPhase.ALL) -> PhaseFigures:
    result = weaklink.run(plan, *selectors)
    assert result.exit_code == 0, result.summary
    return result.evidence.performance.phases[phase]


@pytest.mark.parametrize("protocol", PROTOCOLS)
def test_each_server_that_answers_by_itself_adds_500_reads(protocol: str) -> None:
    figures = measure_cell("read-scaling", f"protocol={protocol}", "nodes=5")
    servers = 5 if protocol in ("CRAQ", "ZooKeeper") else 1
    assert figures.total.throughput == pytest.approx(500 * servers, rel=0.05)


@pytest.mark.parametrize("protocol", PROTOCOLS)
def test_only_chains_wait_for_the_distant_data_center(protocol: str) -> None:
    selectors = (f"protocol={protocol}", "nemesis.0.delay=40ms")
    figures = measure_cell("distant-data-center", *selectors, phase=RunPhase.DURING)
    distant_operations = {"chain": ("read", "write"), "CRAQ": ("write",)}.get(protocol, ())
    for name in ("read", "write"):
        round_trip = 80 * MS if name in distant_operations else 0
        assert figures.operations[name].p50_ns == pytest.approx(round_trip, abs=5 * MS)


@pytest.mark.parametrize("protocol", PROTOCOLS)
def test_leader_sends_two_messages_per_follower_and_a_chain_node_two(protocol: str) -> None:
    messages = measure_cell("leader-load", f"protocol={protocol}", "nodes=5").messages
    assert messages is not None
    without_heartbeats = 8 + 1 if protocol in ("Raft", "ZooKeeper") else 2  # With the reply.
    assert without_heartbeats <= messages.busiest_per_operation < without_heartbeats + 0.5


@pytest.mark.parametrize("kind", ["simple", pytest.param("scalable", marks=NIGHT_ONLY)])
def test_only_the_simple_lock_costs_more_with_more_clients(kind: str) -> None:
    few = measure_cell("herd-effect", f"workload.kind={kind}", "concurrency=10").messages
    many = measure_cell("herd-effect", f"workload.kind={kind}", "concurrency=20").messages
    assert few and many
    assert (many.per_operation > 1.2 * few.per_operation) == (kind == "simple")


def test_heartbeat_that_is_too_slow_to_renew_a_lease_is_refused() -> None:
    system = {"name": "craq", "heartbeat": "60s", "lease": "600s", "failure_timeout": "300s"}
    plan = {"system": system, "workload": "register"}
    with pytest.raises(PlanError, match="half of `session_timeout`"):
        load_plan(plan)
    load_plan(plan, ["system.managers=1", "system.ensemble=0"])
