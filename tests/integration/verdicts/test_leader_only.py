"""A system that serves only at its leader gets its verdict without roles or thresholds."""

from __future__ import annotations

from typing import Any

import pytest

from tests.support.fakes.leader_store import run_leader_store
from tests.support.fakes.scripted_store import run_script
from tests.support.seeds import Seeds
from weaklink.harness.analysis.ledger import get_ledger
from weaklink.harness.interfaces.service_check import RunStage
from weaklink.harness.results.run_result import RunResult

EPISODES = [{"episode": fault, "fault": fault} for fault in ("partition", "pause", "kill")]
QUEUES = [
    {"name": "queue"},
    {"name": "total-queue", "keys": 1, "put_ratio": 0.7},
    {"name": "acked-queue", "redelivery_time": "1s", "put_ratio": 0.6},
]


def list_codes(run: RunResult) -> list[str]:
    """Return the code of each finding and gap."""
    codes = [str(finding.code) for check in run.results.values() for finding in check.findings]
    assert bool(codes) == bool(run.exit_code)
    return codes


@pytest.mark.quick
def test_correct_store_passes_and_most_requests_reach_its_leaders() -> None:
    run, history = run_leader_store()
    assert list_codes(run) == []
    requests = get_ledger(history).select(RunStage.WORKLOAD)
    served = [request for request in requests if request.is_served]
    assert len(served) > 0.7 * len(requests)
    assert len({request.node for request in served}) == 2
    assert run.evidence.longest_outage_ns  # Refusals do not hide the failover.


@pytest.mark.parametrize("workload", ["register", "set", "queue"])
def test_correct_store_passes_the_episodes_that_take_its_leader_away(workload: str) -> None:
    run, _ = run_leader_store(followers="null", workload=workload, nemesis=EPISODES)
    assert list_codes(run) == []


def test_stale_read_of_a_deposed_leader_is_found(seeds: Seeds) -> None:
    for seed in seeds(3):
        run, _ = run_leader_store(defect="stale-reads", nemesis=EPISODES[:1], seed=seed)
        assert "real-time-conflict" in list_codes(run)


def test_threshold_in_the_plan_also_applies_to_followers() -> None:
    run, _ = run_leader_store(thresholds={"reads_per_node": 1})
    assert list_codes(run) == ["too-few-operations"]


def test_node_that_refuses_reads_while_two_serve_them_is_no_follower() -> None:
    run, _ = run_script(lambda request: request.node == "n3" and "status-500", thresholds={})
    assert list_codes(run) == ["too-few-operations"]


@pytest.mark.parametrize("followers", ["null", "empty", "forward"])
@pytest.mark.parametrize("workload", QUEUES, ids=lambda workload: workload["name"])
def test_followers_may_call_a_queue_empty(workload: Any, followers: str) -> None:
    run, _ = run_leader_store(followers=followers, workload=workload)
    assert list_codes(run) == []


@pytest.mark.parametrize("followers", ["null", "empty", "refuse"])
def test_queue_that_is_empty_at_every_node_fails(followers: str) -> None:
    run, _ = run_leader_store(followers=followers, defect="drops-values", workload="queue")
    assert list_codes(run) == ["write-without-effect"]
