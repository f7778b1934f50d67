"""Each seeded bug that needs two coordinated events is observable by clients.

Each bug has a plan in which a check of the history fails with invariants disabled.
`weaklink fuzz` does not use these plans.
"""

from __future__ import annotations

import pytest
import yaml
from msgspec.structs import replace

from bench.bugs.search import disable_invariants, inject_bug, run_trial
from tests.support.suites_plugin import list_variant_params
from weaklink.harness.build.build import load_plan
from weaklink.harness.plan.schema import Plan

MAX_EXTRA_SEEDS = 50  # Tried after the plan's own seed, which is known to expose the bug.
COMMON_SETTINGS = {
    "time_limit": "3s",
    "recovery_time": "1s",
    "concurrency": 6,
    "rate": 60,
    "thresholds": {"min_ok_ops": 0, "min_ok_ops_during_faults": 0},
}
# The last two faults of each plan are the coordinated events. Any others widen the race.
REPRODUCERS = {
    "longer-log-wins": """
        system: {name: raft, timeout: 400ms}
        workload: {name: register, keys: 20}
        nemesis:
          - {fault: partition, targets: [n1], at: 700ms, duration: 570ms}
          - {fault: kill, targets: [n2, n3], at: 1260ms, duration: 15ms}
        pinned_clients: {writers: 16}
        concurrency: 20
        rate: 30
        time_limit: 2s
        seed: 5
    """,
    "vote-ignores-snapshot": """
        system: {name: raft, snapshot_every: 1}
        workload: {name: register, keys: 4, read_ratio: 0.7}
        nemesis:
          - {fault: kill, targets: n3, at: 700ms, duration: 70ms}
          - {fault: kill, targets: leader, at: 765ms, duration: 1s}
        time_limit: 1500ms
    """,
    "restore-keeps-latest-result": """
        system: {name: raft, snapshot_every: 10}
        workload: {name: kv, keys: 1, kinds: [counter], read_ratio: 0.1}
        nemesis:
          - {fault: packet, targets: all, duplicate: 1, duplicate_delay: 2s, at: 700ms,
             duration: 300ms}
          - {fault: kill, targets: all, at: 1300ms, duration: 10ms}
    """,
    "silent-since-snapshot": """
        system: {name: zookeeper, snapshot_every: 10, keep_log: true, session_timeout: 900ms,
                 election_timeout: 100ms, heartbeat: 30ms}
        workload: {name: tree, closes: 0, read_ratio: 0.2}
        nemesis:
          - {fault: kill, targets: follower, at: 500ms, duration: 500ms}
          - {fault: partition, targets: leader, at: 2200ms, duration: 300ms}
    """,
    "write-outlives-leader": """
        system: {name: zookeeper, election_timeout: 50ms, heartbeat: 15ms}
        workload: {name: tree, closes: 0, read_ratio: 0.2, random_node_ratio: 0}
        nodes: 2
        nemesis:
          - {fault: packet, targets: all, duplicate: 1, duplicate_delay: 2s, at: 200ms,
             duration: 800ms}
          - {fault: partition, targets: leader, at: 1s, duration: 200ms}
        concurrency: 30
        rate: 100
        time_limit: 1210ms  # Sessions must be idle when the duplicates arrive.
        recovery_time: 2s
        seed: 1
    """,
    "sync-reply-outlives-leader": """
        system: {name: zookeeper, election_timeout: 150ms, heartbeat: 30ms}
        workload: {name: register, keys: 1, read_mode: sync, read_ratio: 0.7}
        nodes: 5
        nemesis:
          - {fault: packet, targets: n5, delay: 40ms, jitter: 0, clients: false, at: 1ms,
             duration: 9s}
          - {fault: packet, targets: n5, duplicate: 1, duplicate_delay: 2s, clients: false,
             at: 1ms, duration: 900ms}
          - {fault: pause, targets: leader, at: 900ms, duration: 400ms}
        concurrency: 30
        rate: 200
        time_limit: 2200ms
        seed: 10
    """,
    "first-lease-evicts-all": """
        system: {name: craq, managers: 1, ensemble: 0, lease: 1500ms}
        workload: {name: register, keys: 1, readers: {node: n3, threads: 2}}
        nemesis:
          - {fault: kill, targets: n2, at: 500ms, duration: 3s}
          - {fault: partition, targets: [n3], at: 1400ms, duration: 2s}
        concurrency: 30
    """,
    "old-report-ends-join": """
        system: {name: craq, managers: 1, ensemble: 0}
        workload: {name: register, keys: 2, round_robin_reads: true}
        nemesis:
          - {fault: kill, targets: n3, at: 300ms, duration: 1s}
          - {fault: slow, links: [[n2, n3]], delay: 100ms, at: 1s, duration: 2s}
          - {fault: packet, links: [[m1, n3]], delay: 60ms, jitter: 0, at: 1s, duration: 2s}
          - {fault: kill, targets: [n1, n2], trigger: joining, duration: 2s}
        seed: 2
    """,
    "restart-ends-join": """
        system: {name: craq, managers: 1, ensemble: 0}
        workload: {name: register, keys: 1, readers: {node: n3, threads: 2}}
        nemesis:
          - {fault: slow, links: [[n2, n3]], delay: 100ms, at: 1s, duration: 2s}
          - {fault: kill, targets: n3, at: 300ms, duration: 1s}
          - {fault: kill, trigger: joining, not_before: 1s, duration: 10ms}
    """,
    "truncation-keeps-versions": """
        system: {name: craq, managers: 1, ensemble: 0, heartbeat: 50ms, lease: 200ms,
                 failure_timeout: 200ms, timeout: 200ms}
        workload: {name: append, keys: 20}
        nemesis:
          - {fault: partition, targets: [n1], at: 500ms, duration: 500ms}
          - {fault: kill, targets: [n2, n3], at: 1300ms, duration: 1s}
        concurrency: 30
    """,
}


def is_seen_by_clients(plan: Plan, seed: int) -> bool:
    """Return whether a check fails, other than by a failed assertion in a node."""
    return run_trial(plan, seed, 0, 0).failed_check not in ("", "node-crashes", "convergence")


@pytest.mark.parametrize(
    "bug",
    list_variant_params(
        REPRODUCERS, slow=["longer-log-wins", "write-outlives-leader", "restart-ends-join"]
    ),
)
def test_clients_observe_the_bug_only_after_both_events(bug: str) -> None:
    correct = load_plan(COMMON_SETTINGS | yaml.safe_load(REPRODUCERS[bug]))
    buggy = disable_invariants(inject_bug(correct, "system", bug, {}))
    seeds = (correct.seed, *range(MAX_EXTRA_SEEDS))
    seed = next((seed for seed in seeds if is_seen_by_clients(buggy, seed)), None)
    assert seed is not None, "no seed exposes the bug"
    control = run_trial(correct, seed, 0, 0)
    assert (control.message, control.unknown) == ("", False)
    *background, first, second = buggy.nemesis
    for event in (first, second):
        alone = run_trial(replace(buggy, nemesis=(*background, event)), seed, 0, 0)
        assert not alone.failed_check, f"{event} suffices: {alone.message}"
