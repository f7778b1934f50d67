"""Each rare seeded ZooKeeper or CRAQ bug is observable by clients.

Each bug has a plan that exposes it without invariant checks, and that the correct system passes.
"""

from __future__ import annotations

import pytest
import yaml

from bench.bugs.search import inject_bug, run_trial
from tests.support.suites_plugin import list_variant_params
from weaklink.harness.build.build import load_plan
from weaklink.harness.interfaces.system import NullInvariantChecker
from weaklink.harness.plan.lookup import find_bundled_plan
from weaklink.harness.search.random_plans import generate_plan
from weaklink.systems.craq.system import Craq
from weaklink.systems.zookeeper.system import BundledZooKeeper

SEEDS = range(1, 9)
COMMON_SETTINGS = {
    "time_limit": "3s",
    "recovery_time": "1s",
    "concurrency": 6,
    "rate": 60,
    "thresholds": {"min_ok_ops": 0, "min_ok_ops_during_faults": 0},
}
REPRODUCERS = {
    "fuzzy-snapshot": """
        system: {name: zookeeper, snapshot_every: 10, keep_log: true}
        workload: {name: tree, read_ratio: 0.1}
        nemesis: [{fault: kill, targets: follower, at: 650ms, duration: 20ms, every: 60ms}]
        concurrency: 12
        rate: 500
        time_limit: 900ms
    """,
    "children-survive-snapshot": """
        system: {name: zookeeper, snapshot_every: 10, keep_log: true}
        workload: {name: tree, read_ratio: 0.2}
        nemesis: [{fault: partition, targets: follower, at: 1500ms, duration: 1200ms}]
    """,
    "silent-between-terms": """
        system: {name: zookeeper, session_timeout: 900ms, election_timeout: 100ms, heartbeat: 30ms}
        workload: {name: tree, closes: 0}
        nemesis: [{fault: partition, targets: leader, at: 600ms, duration: 300ms, every: 1200ms}]
        time_limit: 5s
        rate: 40
    """,
    "expired-means-failed": """
        system: {name: zookeeper, session_timeout: 600ms, timeout: 3s}
        nodes: 5
        workload: {name: tree, read_ratio: 0.2}
        nemesis:
          - {fault: slow, targets: all, delay: 30ms, at: 800ms, duration: 500ms}
          - {fault: kill, targets: [n1, n2], at: 1200ms, duration: 1500ms}
        concurrency: 30
        rate: 200
    """,
    "read-repeated-after-move": """
        system: {name: zookeeper, timeout: 2s, session_timeout: 900ms}
        workload: {name: tree, pipeline: 6, random_node_ratio: 0, syncs: 0}
        nemesis:
          - {fault: slow, targets: all, delay: 30ms, at: 800ms, duration: 500ms}
          - {fault: kill, targets: n1, at: 1200ms, duration: 1s}
        concurrency: 24
        rate: 300
        time_limit: 2s
    """,
    "readers-not-reported": """
        system: {name: zookeeper, session_timeout: 1s}
        workload: {name: tree, read_ratio: 0.99, syncs: 0, closes: 0, multis: 0,
                   random_node_ratio: 0}
        concurrency: 3
        time_limit: 10s
    """,
    "lease-ends-at-tick": """
        system: {name: craq, managers: 1, ensemble: 0, heartbeat: 300ms, lease: 610ms,
                 failure_timeout: 600ms}
        workload: {name: register, keys: 1, readers: {node: n3, threads: 2}}
        nemesis: [{fault: partition, targets: [n3], at: 1s, duration: 1500ms}]
        concurrency: 30
        rate: 100
        time_limit: 2500ms
    """,
    "refusal-at-head": """
        system: {name: craq, managers: 1, ensemble: 0, heartbeat: 50ms, lease: 100ms,
                 failure_timeout: 100ms}
        workload: {name: cas-register, keys: 20, read_ratio: 0}
        nemesis: [{fault: partition, targets: [n1], at: 500ms, duration: 2s}]
        nodes: 5
        concurrency: 200
        rate: 100
        time_limit: 2500ms
    """,
    "cut-not-written": """
        system: {name: craq, managers: 1, ensemble: 0}
        workload: {name: register, keys: 2, round_robin_reads: true}
        nemesis:
          - {fault: partition, targets: [n1], at: 500ms, duration: 1s}
          - {fault: kill, targets: n1, at: 2300ms, duration: 100ms}
    """,
    "joining-forgotten": """
        system: {name: craq, managers: 1, ensemble: 0, join: head}
        workload: {name: register, keys: 2, round_robin_reads: true}
        nemesis:
          - {fault: kill, targets: n3, at: 300ms, duration: 1s}
          - {fault: slow, links: [[n1, n3]], delay: 100ms, at: 1s, duration: 2s}
          - {fault: kill, targets: n1, trigger: joining, duration: 2s}
    """,
    "fence-by-node-clock": """
        system: {name: craq, managers: 1, ensemble: 0, lease: 1500ms}
        workload: {name: register, keys: 1, readers: {node: n3, threads: 2}}
        nemesis:
          - {fault: bump-clock, targets: m1, delta: 2s, at: 300ms, duration: 3s}
          - {fault: partition, targets: [n3], at: 1s, duration: 1800ms}
    """,
}


@pytest.mark.parametrize(
    "bug", list_variant_params(REPRODUCERS, slow=["fuzzy-snapshot", "refusal-at-head"])
)
def test_rare_bug_is_detected_black_box_while_correct_system_passes(
    bug: str, monkeypatch: pytest.MonkeyPatch
) -> None:
    settings = COMMON_SETTINGS | yaml.safe_load(REPRODUCERS[bug])
    buggy = load_plan(settings, [f"system.bug={bug}"])
    with monkeypatch.context() as patch:
        for system in (Craq, BundledZooKeeper):
            patch.setattr(system, "invariants", lambda self: NullInvariantChecker())
        seed = next((seed for seed in SEEDS if run_trial(buggy, seed, 0, 0).failed_check), None)
    assert seed is not None, "no seed exposes the bug"
    correct = run_trial(load_plan(settings), seed, 0, 0)
    assert (correct.message, correct.unknown) == ("", False)


@pytest.mark.parametrize("bug", ["second-event-lost", "readers-not-reported"])
def test_generated_plans_expose_the_session_bug(bug: str) -> None:
    base = load_plan(find_bundled_plan("zookeeper-watches"))
    for seed in range(100):
        plan = generate_plan([base], seed)
        if run_trial(inject_bug(plan, "system", bug, {}), seed, 0, 0).failed_check:
            correct = run_trial(plan, seed, 0, 0)
            assert (correct.message, correct.unknown) == ("", False)
            return
    pytest.fail("no generated plan exposes the bug")
