"""Whole runs with large values and a limited bandwidth, and the share of reads that ask the tail.

The predictions follow from the protocols, and use no figure from Weaklink.
"""

from __future__ import annotations

from math import exp
from pathlib import Path
from typing import Any

import pytest

import weaklink
from tests.support.suites_plugin import NIGHT_ONLY
from weaklink.harness.base.durations import MS
from weaklink.harness.base.errors import PlanError
from weaklink.harness.build.build import load_plan
from weaklink.harness.interfaces.performance import RunPhase

VALUES_PER_SECOND = 100_000_000 / 8 / 102_400  # Values of 100 KB at 100 Mbit/s.
LARGE_VALUES = {
    "workload": {"name": "cas-register", "value_size": "100KB", "keys": 3},
    "driver_options": {"bandwidth": "100Mbit"},
    "rate": 30,
    "time_limit": "4s",
}


@pytest.fixture(autouse=True)
def work_in_temporary_directory(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.chdir(tmp_path)


def measure(plan: Any, *overrides: str) -> Any:
    result = weaklink.run(plan, *overrides)
    assert result.exit_code == 0, result.summary
    return result.evidence.performance.phases[RunPhase.ALL]


@pytest.mark.parametrize("nodes", [3, 5, 7])
@pytest.mark.parametrize("protocol", ["Raft", "chain"])
def test_throughput_is_the_bandwidth_divided_by_the_copies_of_the_busiest_node(
    protocol: str, nodes: int
) -> None:
    copies = nodes - 1 if protocol == "Raft" else 1
    figures = measure("leader-bandwidth", f"protocol={protocol}", f"nodes={nodes}", "time_limit=6s")
    assert figures.total.throughput == pytest.approx(VALUES_PER_SECOND / copies, rel=0.05)
    assert figures.total.unserved == 0
    assert figures.utilization.share > 0.95
    if protocol == "Raft":
        assert figures.utilization.activity == "sending"


def test_zookeeper_sends_no_large_value_twice_to_create_its_znode() -> None:
    plan = {
        "system": {"name": "zookeeper", "timeout": "5s"},
        "workload": {"name": "register", "read_ratio": 0, "value_size": "100KB"},
        "driver_options": {"bandwidth": "100Mbit"},
        "rate": "unlimited",
        "time_limit": "6s",
    }
    assert measure(plan).total.throughput == pytest.approx(VALUES_PER_SECOND / 2, rel=0.04)


def test_leader_is_no_bottleneck_if_only_the_links_are_limited() -> None:
    limits = "driver_options={link_bandwidth: 100Mbit}"
    figures = measure("leader-bandwidth", "protocol=Raft", "nodes=5", "time_limit=3s", limits)
    assert figures.total.throughput == pytest.approx(VALUES_PER_SECOND, rel=0.05)


def test_chain_does_not_resend_what_is_only_slow() -> None:
    """The first acknowledgment reaches the head after 0.5 s, long after its resend timeout."""
    overrides = ("driver_options.bandwidth=10Mbit", "time_limit=30s")
    figures = measure("leader-bandwidth", "protocol=chain", "nodes=7", *overrides)
    assert figures.total.throughput == pytest.approx(VALUES_PER_SECOND / 10, rel=0.05)


def test_shard_move_sends_each_large_value_once() -> None:
    """At most 32 values move, in 0.9 s. Copies of whole chunks would block the link for longer."""
    plan = {
        "system": {"name": "craq", "chains": 2, "timeout": "5s"},
        "nodes": 6,
        "workload": {"name": "register", "keys": 60, "value_size": "100KB"},
        "driver_options": {"bandwidth": "30Mbit"},
        "nemesis": [{"fault": "move-shards", "slots": 16, "at": "8s"}],
        "rate": 30,
        "time_limit": "11s",
        "limits": {"max_outage": "2s"},
        "expect": {"liveness": "valid"},
    }
    assert measure(plan).total.unserved == 0


def test_leader_with_a_long_queue_keeps_its_followers() -> None:
    """A batch of ten values would take 0.5 s to reach six followers, and hold up the heartbeats."""
    result = weaklink.run("leader-bandwidth", "protocol=Raft", "nodes=7", "concurrency=20")
    figures = result.evidence.performance.phases[RunPhase.ALL]
    assert figures.total.throughput == pytest.approx(VALUES_PER_SECOND / 6, rel=0.05)
    assert not result.evidence.role_changes


@pytest.mark.parametrize(
    "fault",
    [
        {"fault": "kill", "targets": "n2"},
        pytest.param({"fault": "partition", "targets": "n3"}, marks=NIGHT_ONLY),
        pytest.param({"fault": "packet", "loss": 0.1, "targets": "all"}, marks=NIGHT_ONLY),
    ],
    ids=lambda fault: fault["fault"],
)
@pytest.mark.parametrize(
    "system", ["craq", {"name": "raft", "snapshot_every": 10}, "zookeeper"], ids=str
)
def test_system_with_large_values_recovers_from_a_fault(system: Any, fault: Any) -> None:
    plan = {**LARGE_VALUES, "system": system, "nemesis": [{**fault, "at": "1s", "duration": "2s"}]}
    overrides = ["workload.read_mode=sync"] if system == "zookeeper" else []
    measure(plan, *overrides)


@pytest.mark.real
@pytest.mark.nightly
def test_checker_finds_a_bug_behind_large_values() -> None:
    overrides = ("system.bug=promote-keeps-dirty", "driver_options.invariants=false")
    result = weaklink.run("craq-kill-tail", "workload.value_size=100KB", *overrides)
    assert result.results["linearizable"].verdict == "invalid"


def test_violated_invariant_does_not_quote_a_whole_value() -> None:
    overrides = ("workload.value_size=10KB", "driver_options.bandwidth=1Gbit")
    result = weaklink.run("craq-kill-tail", "system.bug=promote-keeps-dirty", *overrides)
    assert "but the committed one is" in result.summary
    assert len(result.summary) < 2000


@pytest.mark.live
def test_live_run_has_large_values_and_a_share_of_reads_that_ask_the_tail() -> None:
    plan = {
        "system": {"name": "craq", "managers": 1, "ensemble": 0, "timeout": "10s"},
        "workload": {"name": "register", "keys": 1, "value_size": "10KB"},
        "driver": "live",
        "driver_options": {"bandwidth": "4Mbit"},
        "rate": "unlimited",
        "time_limit": "5s",
    }
    figures = measure(plan)
    assert figures.asked_tail > 0
    assert figures.operations["write"].p50_ns > 3 * 20 * MS  # Three hops of 20.48 ms.


@pytest.mark.parametrize("system", ["craq", "raft", "zookeeper"])
def test_saved_run_has_no_large_value(system: str, tmp_path: Path) -> None:
    measure({**LARGE_VALUES, "system": system, "time_limit": "3s"}, "workload.read_ratio=0")
    sizes = [file.stat().st_size for file in tmp_path.rglob("*.json*")]
    assert sizes
    assert max(sizes) < 100_000


@pytest.mark.parametrize(
    ("plan", "message"),
    [
        ({"system": "etcd", "driver_options": {"bandwidth": "1Mbit"}}, "only state machines"),
        ({"system": "etcd", "workload": {"name": "register", "value_size": 9}}, "only state mach"),
        ({"driver_options": {"bandwidth": "100MB"}}, "such as 100Mbit"),
        ({"driver_options": {"link_bandwidth": "0Mbit"}}, "such as 100Mbit"),
        ({"workload": {"name": "load", "value_size": "1GB"}}, "at most 2 MB"),
        (
            {"driver": "live", "hosts": ["ssh://a"], "driver_options": {"bandwidth": "1Mbit"}},
            "real network",
        ),
    ],
)
def test_limit_that_cannot_apply_is_refused(plan: dict[str, Any], message: str) -> None:
    with pytest.raises(PlanError, match=message):
        load_plan({"system": "raft", "workload": "register", **plan})


@pytest.mark.parametrize(("keys", "read_ratio"), [(1, 0.5), (1, 0.9), (10, 0.5)])
def test_share_of_reads_that_ask_the_tail_is_the_time_that_their_key_is_dirty(
    keys: int, read_ratio: float
) -> None:
    """A write keeps a key dirty for a round trip of 10 ms for each node further down the chain."""
    writes_per_second = 300 * (1 - read_ratio) / keys
    chances = [1 - exp(-writes_per_second * 0.010 * successors) for successors in range(5)]
    figures = measure("tail-queries", f"workload.keys={keys}", f"workload.read_ratio={read_ratio}")
    assert figures.asked_tail == pytest.approx(sum(chances) / 5, rel=0.15)


def test_only_chains_have_a_share_of_reads_that_ask_the_tail() -> None:
    plan = {"workload": "register", "time_limit": "2s"}
    assert measure({**plan, "system": "raft"}).asked_tail is None
    assert measure({**plan, "system": {"name": "craq", "apportioned": False}}).asked_tail is None


def test_table_shows_the_share_without_being_asked() -> None:
    plan = {
        "system": "craq",
        "workload": {"name": "register", "keys": 1},
        "driver_options": {"latency": "5ms"},
        "time_limit": "2s",
        "matrix": {"nodes": [2, 3], "show": {"figures": "p50"}},
    }
    assert "reads that asked the tail" in weaklink.run_matrix(plan).table
