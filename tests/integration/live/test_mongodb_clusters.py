"""MongoDB's replica sets and sharded clusters, with their cluster operations."""

from __future__ import annotations

import gc
import shutil
from pathlib import Path
from typing import Any

import pytest

from tests.support.live.feature_runs import assert_all_features_work
from tests.support.live.retry_inconclusive import run_until_conclusive
from weaklink.harness.build.build import load_plan
from weaklink.harness.results.run_result import RunResult

pytestmark = [
    pytest.mark.real,
    pytest.mark.live,
    pytest.mark.slow,
    pytest.mark.needs("system: mongodb"),
    # If it is cancelled while it connects, PyMongo leaves the socket to the garbage collector.
    pytest.mark.filterwarnings("ignore:unclosed <socket:ResourceWarning"),
    pytest.mark.filterwarnings("ignore:unclosed resource:ResourceWarning"),
]

REPLICA_SET = """
system: mongodb
workload: {name: cas-register, round_robin_reads: true}
nemesis:
  - {fault: transfer, at: 2s}
  - {fault: maintenance, task: compact, targets: all, at: 5s}
  - {fault: membership, targets: leader, at: 9s, duration: 3s}
time_limit: 25s
"""
SHARDS = """
system: {name: mongodb, shards: 2, retry_for: 20s}
nodes: 1
workload: {name: append, level: snapshot-isolation}
nemesis: {fault: maintenance, task: move-chunk, at: 2s, every: 3s}
time_limit: 10s
"""
OWN_TASKS = {
    "own-index": [
        '{"createIndexes": "kv", "indexes": [{"name": "own", "key": {"own": 1}}]}',
        '{"dropIndexes": "kv", "index": "own"}',
        '{"fsync": 1, "$db": "admin"}',
    ]
}
ALL_FEATURES = {
    "name": "mongodb",
    "version": "8.3.7",
    "spellings": "all",
    "settings": {"setParameter.transactionLifetimeLimitSeconds": 10},
}
DOCUMENT_STEPS = ("collection", "document", "lookup", "read", "command", "target", "change")
APPEND = {
    "name": "append",
    "level": "snapshot-isolation",
    "keys": 30,
    "key_distribution": "uniform",
    "delete_ratio": 0.1,
}


def run_and_expect_pass(text: str, directory: Path) -> RunResult:
    path = directory / "plan.yaml"
    path.write_text(f"{text}driver: live\nrate: 15\n")
    result = run_until_conclusive(load_plan(path), directory / "results")
    gc.collect()  # The filters for those warnings end with the test.
    assert result.exit_code == 0, result.results
    return result


def test_every_member_serves_linearizable_reads_across_cluster_operations(tmp_path: Path) -> None:
    result = run_and_expect_pass(REPLICA_SET, tmp_path)
    assert set(result.results["convergence"].data["digests"]) == {"n1", "n2", "n3"}


@pytest.mark.skipif(not shutil.which("mongos"), reason="needs mongos")
def test_transactions_are_isolated_while_a_chunk_moves(tmp_path: Path) -> None:
    result = run_and_expect_pass(SHARDS, tmp_path)
    digests = result.results["convergence"].data["digests"]
    assert digests["shard-a1"] != digests["shard-b1"]


@pytest.mark.timeout(900)
@pytest.mark.parametrize(
    ("workload", "steps"),
    [
        ({"name": "cas-register", "keys": 20, "delete_ratio": 0.3}, (*DOCUMENT_STEPS, "cas")),
        ({"name": "set", "delete_ratio": 0.3}, ("elements", "read", "command", "add")),
        (APPEND, (*DOCUMENT_STEPS, "txn-lookup")),
    ],
    ids=["cas-register", "set", "append"],
)
def test_spellings_and_tasks_change_nothing(
    workload: dict[str, Any], steps: tuple[str, ...], tmp_path: Path
) -> None:
    plan = {
        "system": ALL_FEATURES | {"tasks": OWN_TASKS},
        "driver": "live",
        "workload": workload,
        "nemesis": [
            {"fault": "kill", "targets": "leader", "at": "28s", "duration": "2s"},
            {"fault": "partition", "targets": "leader", "at": "36s", "duration": "14s"},
        ],
        "rate": 20,
        "time_limit": "52s",
    }
    assert_all_features_work(plan, steps, tmp_path, task_period_s=26)
    gc.collect()


@pytest.mark.timeout(900)
def test_spellings_and_tasks_change_nothing_on_shards(tmp_path: Path) -> None:
    plan = {
        "system": ALL_FEATURES | {"shards": 2, "retry_for": "20s"},
        "driver": "live",
        "nodes": 1,
        "workload": APPEND,
        "rate": 15,
        "time_limit": "50s",
    }
    assert_all_features_work(plan, DOCUMENT_STEPS, tmp_path, task_period_s=40)
    gc.collect()
