"""Each rare seeded Raft bug is observable by clients.

Each bug has a short plan that exposes it without invariant checks, and that the
correct store passes. `weaklink fuzz` does not use these plans, and must find the bugs unaided.
"""

from __future__ import annotations

from pathlib import Path
from textwrap import dedent

import pytest

from bench.bugs.search import inject_bug, run_trial
from tests.support.suites_plugin import list_variant_params
from weaklink.harness.build.build import load_plan
from weaklink.harness.interfaces.system import NullInvariantChecker
from weaklink.systems.raft.kv_store import RaftStore

MAX_EXTRA_SEEDS = 12  # Tried after the seed that is known to expose the bug.
COMMON_SETTINGS = """
recovery_time: 2s
thresholds: {min_ok_ops_during_faults: 0}
"""


def partition_targets(*sides: list[int]) -> dict[str, list[str]]:
    """Return the grudge that separates `sides`. Nodes in no side stay fully connected."""
    return {
        f"n{node}": [
            f"n{other}" for other_side in sides if other_side != side for other in other_side
        ]
        for side in sides
        for node in side
    }


def fault_electing_n1(nodes: int) -> str:
    """Return a fault that lets only n1 win the first election. Requires four or more nodes."""
    targets = partition_targets(*([node] for node in range(2, nodes + 1)))
    return f"{{fault: partition, targets: {targets}, at: 100ms, duration: 700ms}}"


REPRODUCERS = {  # Maps a bug to a seed and a plan that expose it.
    "snapshot-without-members": (
        0,
        f"""
        system: {{name: raft, snapshot_every: 10}}
        nodes: 5
        workload: {{name: register, keys: 1, round_robin_reads: true}}
        nemesis:
          - {{fault: kill, targets: n5, at: 200ms, duration: 1800ms}}
          - {{fault: membership, targets: [n1, n2], at: 800ms, duration: 9s}}
          - {{fault: partition, targets: {partition_targets([1, 2, 5], [3, 4])},
              at: 2500ms, duration: 9s}}
        time_limit: 4s
        rate: 50
        """,
    ),
    "snapshot-shares-window": (
        0,
        """
        system: {name: raft, snapshot_every: 10}
        workload: {name: kv, keys: 1, kinds: [counter], read_ratio: 0.1}
        nemesis:
          - {fault: kill, targets: all, at: 600ms, duration: 10ms}
        time_limit: 700ms
        rate: 1000
        """,
    ),
    "log-cut-before-snapshot": (
        4,
        """
        system: {name: raft, snapshot_every: 40}
        workload: {name: kv, keys: 1, kinds: [counter], read_ratio: 0.1}
        nemesis:
          - {fault: kill, targets: n3, at: 1300ms, duration: 1s}
          - {fault: slow-disk, targets: n3, delay: 20ms, at: 2s, duration: 9s}
          - {fault: kill, trigger: snapshot, targets: n3, trigger_delay: 10ms, duration: 10ms}
        time_limit: 2800ms
        rate: 60
        """,
    ),
    "replaced-entries-return": (
        0,
        """
        system: raft
        workload: {name: kv, keys: 1, kinds: [counter], read_ratio: 0.1}
        nemesis:
          - {fault: partition, targets: leader, at: 900ms, duration: 1s}
          - {fault: kill, targets: all, at: 2300ms, duration: 10ms}
        time_limit: 3s
        rate: 50
        """,
    ),
    "learners-count": (
        0,
        f"""
        system: raft
        nodes: 4
        workload: {{name: kv, keys: 1, kinds: [counter], read_ratio: 0.1}}
        nemesis:
          - {fault_electing_n1(4)}
          - {{fault: membership, targets: n4, at: 800ms, duration: 200ms}}
          - {{fault: packet, targets: n4, delay: 50ms, jitter: 0, at: 900ms, duration: 9s}}
          - {{fault: partition, targets: {partition_targets([1, 4], [2, 3])},
              at: 950ms, duration: 1500ms}}
        time_limit: 2500ms
        concurrency: 20
        rate: 60
        """,
    ),
    "removed-leader-counts": (
        0,
        f"""
        system: {{name: raft, heartbeat: 200ms}}
        nodes: 4
        workload: {{name: kv, keys: 1, kinds: [counter], read_ratio: 0.1}}
        nemesis:
          - {fault_electing_n1(4)}
          - {{fault: partition, targets: {partition_targets([2], [3, 4])}, at: 800ms, duration: 9s}}
          - fault: packet
            links: [[n1, n3], [n1, n4]]
            delay: 80ms
            jitter: 0
            at: 900ms
            duration: 9s
          - {{fault: membership, targets: n1, at: 1s, duration: 9s}}
          - {{fault: partition, targets: n1, at: 1100ms, duration: 9s}}
        time_limit: 2200ms
        concurrency: 30
        rate: 100
        """,
    ),
    "match-outlives-term": (
        0,
        f"""
        system: raft
        nodes: 5
        workload: {{name: kv, keys: 1, kinds: [counter], read_ratio: 0.1}}
        nemesis:
          - {fault_electing_n1(5)}
          - {{fault: partition, targets: {partition_targets([1, 2], [3, 4, 5])},
              at: 900ms, duration: 1s}}
          - {{fault: packet, targets: n2, delay: 50ms, at: 1800ms, duration: 9s}}
        time_limit: 2300ms
        rate: 50
        """,
    ),
    "put-answered-by-index": (
        0,
        """
        system: {name: raft, timeout: 8s}
        workload: {name: kv, keys: 12, kinds: [register], read_ratio: 0.7, cas_ratio: 0}
        nemesis:
          - {fault: partition, targets: {n2: [n1], n3: [n1]}, at: 900ms, duration: 1s}
        time_limit: 2s
        concurrency: 90
        rate: 100
        """,
    ),
    "trial-votes-count": (
        0,
        """
        system: {name: raft, election_timeout: 100ms, heartbeat: 30ms}
        workload: {name: register, keys: 1}
        nemesis:
          - {fault: packet, targets: all, delay: 40ms, jitter: 20ms, at: 20ms, duration: 9s}
          - {fault: kill, targets: all, at: 500ms, duration: 10ms, every: 500ms}
        time_limit: 3s
        rate: 20
        """,
    ),
    "lease-ends-at-heartbeat": (
        3,
        """
        system: {name: raft, read_mode: lease, heartbeat: 215ms, timeout: 200ms}
        workload: {name: register, keys: 1, readers: {node: leader, threads: 2}}
        nemesis:
          - {fault: partition, targets: leader, trigger: leader, trigger_delay: 220ms,
             duration: 500ms}
        time_limit: 2s
        rate: 200
        """,
    ),
}


@pytest.mark.parametrize(
    "bug", list_variant_params(REPRODUCERS, slow=["snapshot-without-members", "learners-count"])
)
def test_rare_bug_is_detected_black_box_while_correct_store_passes(
    bug: str, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    known_seed, text = REPRODUCERS[bug]
    (path := tmp_path / "witness.yaml").write_text(COMMON_SETTINGS + dedent(text))
    correct = load_plan(path)
    buggy = inject_bug(correct, "system", bug, {})
    for seed in dict.fromkeys((known_seed, *range(MAX_EXTRA_SEEDS))):
        with monkeypatch.context() as patch:
            patch.setattr(RaftStore, "invariants", lambda _: NullInvariantChecker())
            if not run_trial(buggy, seed, 0, 0).failed_check:
                continue
        trial = run_trial(correct, seed, 0, 0)
        assert not trial.failed_check, f"false positive with seed {seed}: {trial.message}"
        if not trial.unknown:
            return
    pytest.fail("no seed exposes the bug and also passes on the correct store")
