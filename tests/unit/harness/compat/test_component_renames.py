"""Old names of the options of faults, workloads and bundled systems still load, with a warning."""

from __future__ import annotations

import pytest
import yaml

from weaklink.harness.base.errors import PlanDeprecationWarning
from weaklink.harness.runner.building.build import load_plan

MAELSTROM = "{name: maelstrom, bin: node}, driver: live"


def assert_equivalent(base: str, old: str, new: str) -> None:
    with pytest.warns(PlanDeprecationWarning):
        translated = load_plan(yaml.safe_load(f"{{{base}, {old}}}"))
    assert translated == load_plan(yaml.safe_load(f"{{{base}, {new}}}"))


@pytest.mark.parametrize(
    ("old", "new"),
    [
        ("member", "membership"),
        ("{fault: move, at: 1s, for: 2s}", "{fault: move-shards, at: 1s, duration: 2s}"),
        (
            "{fault: pause, when: head, after: 1ms, from: 2s, for: 1s}",
            "{fault: pause, trigger: head, trigger_delay: 1ms, not_before: 2s, duration: 1s}",
        ),
        (
            "{fault: kill, trigger: head, duration: 1, "
            "targets: {one_of: [[that-node], expendable]}}",
            "{fault: kill, trigger: head, duration: 1, "
            "targets: {one_of: [[trigger-node], quorum-safe]}}",
        ),
        (
            "{fault: restart, each: 2s, grace: 3s}",
            "{fault: restart, node_interval: 2s, grace_period: 3s}",
        ),
        (
            "{fault: slow, duplicate: 1, late: 2s}",
            "{fault: slow, duplicate: 1, duplicate_delay: 2s}",
        ),
        ("{fault: kill, wipe: on, announced: off}", "{fault: kill, wipe: on, silent_wipe: on}"),
        ("{fault: corrupt, announced: true}", "{fault: corrupt, silent_wipe: false}"),
        ("{fault: bump-clock, by: -2s}", "{fault: bump-clock, delta: -2s}"),
    ],
)
def test_old_fault_options_are_translated(old: str, new: str) -> None:
    base = "system: {name: craq, chains: 2}, nodes: 4, workload: kv"
    assert_equivalent(base, f"nemesis: {old}", f"nemesis: {new}")


def test_run_fault_is_translated_to_exec() -> None:
    assert_equivalent(
        "system: redis, driver: live, nodes: 1, workload: register",
        "nemesis: {fault: run, command: [ls], limit: 5s}",
        "nemesis: {fault: exec, command: [ls], timeout: 5s}",
    )


@pytest.mark.parametrize(
    ("system", "old", "new"),
    [
        ("craq", "kv, read_share: 0, cas_share: 1", "kv, read_ratio: 0, cas_ratio: 1"),
        ("craq", "kv, hot_share: 1, spread: true", "kv, hot_ratio: 1, round_robin_reads: true"),
        ("raft", "append, most_parts: 2", "append, max_txn_length: 2"),
        ("raft", "bank, most: 9", "bank, max_transfer: 9"),
        ("raft", "kafka, poll_share: 1", "kafka, poll_ratio: 1"),
        ("zookeeper", "tree, spread: 0.5", "tree, random_node_ratio: 0.5"),
        ("zookeeper", "queue, put_share: 1, patience: 1", "queue, put_ratio: 1, retry_timeout: 1"),
        ("zookeeper", "lock, guard: off, die: 1", "lock, fencing: off, crash_probability: 1"),
        ("zookeeper", "barrier, hold: 1, freeze: 1", "barrier, hold_time: 1, pause_probability: 1"),
        ("zookeeper", "counter-herd, think: 0s", "counter-herd, think_time: 0s"),
        ("etcd, driver: live", "robustness", "etcd-robustness"),
        (MAELSTROM, "txn-rw-register, most_writes: 3", "txn-rw-register, max_writes_per_key: 3"),
        (MAELSTROM, "echo, availability: '0.9'", "echo, availability: 0.9"),
    ],
)
def test_old_workload_options_are_translated(system: str, old: str, new: str) -> None:
    assert_equivalent(
        f"system: {system}", f"workload: {{name: {old}}}", f"workload: {{name: {new}}}"
    )


@pytest.mark.parametrize(
    ("old", "new"),
    [
        ("{name: raft, spare: 1}", "{name: raft, spares: 1}"),
        ("{name: zookeeper, spare: 1}", "{name: zookeeper, spares: 1}"),
        ("{name: craq, ping: 9ms, detect: 1}", "{name: craq, heartbeat: 9ms, failure_timeout: 1}"),
        (
            "{name: craq, margin: 0, session: 3}",
            "{name: craq, lease_margin: 0, session_timeout: 3}",
        ),
        ("craq, overrides: {ping: 9ms}", "craq, overrides: {heartbeat: 9ms}"),
    ],
)
def test_old_system_options_are_translated(old: str, new: str) -> None:
    assert_equivalent("workload: register", f"system: {old}", f"system: {new}")
