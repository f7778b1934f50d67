"""The spellings and tasks of etcd, on a real cluster."""

from __future__ import annotations

from pathlib import Path
from typing import Any

import pytest

from tests.support.live.feature_runs import assert_all_features_work
from tests.support.live.retry_inconclusive import run_until_conclusive
from weaklink.harness.build.build import load_plan

pytestmark = [pytest.mark.real, pytest.mark.live, pytest.mark.needs("system: etcd")]

SYSTEM = {"name": "etcd", "spellings": "all", "snapshot_every": 1000, "election_timeout": "1s"}
FAULTS = [
    {"fault": "kill", "targets": "leader", "at": "12s", "duration": "2s"},
    {"fault": "partition", "targets": "leader", "at": "17s", "duration": "3s"},
]
COMMON_STEPS = ("request", "revision", "put", "delete")


@pytest.mark.parametrize(
    ("workload", "steps"),
    [
        (
            {"name": "cas-register", "keys": 12, "delete_ratio": 0.3},
            (*COMMON_STEPS, "key", "value", "get", "cas"),
        ),
        ({"name": "set", "delete_ratio": 0.3}, (*COMMON_STEPS, "elements")),
        ({"name": "append", "delete_ratio": 0.1}, (*COMMON_STEPS, "get")),
        ({"name": "etcd-robustness"}, ("request",)),
    ],
    ids=["cas-register", "set", "append", "etcd-robustness"],
)
def test_spellings_and_tasks_change_nothing(
    workload: dict[str, Any], steps: tuple[str, ...], tmp_path: Path
) -> None:
    plan = {
        "system": SYSTEM,
        "driver": "live",
        "workload": workload,
        "nemesis": FAULTS,
        "rate": 60,
        "time_limit": "22s",
    }
    assert_all_features_work(plan, steps, tmp_path, task_period_s=10)


def test_member_that_misses_a_bulk_load_needs_a_snapshot(tmp_path: Path) -> None:
    plan = {
        "system": SYSTEM | {"settings": {"log-level": "info"}},
        "driver": "live",
        "workload": "etcd-robustness",
        "nemesis": [
            {"fault": "kill", "targets": "n3", "at": "1s", "duration": "17s"},
            {"fault": "maintenance", "task": "bulk-load", "targets": "n1", "at": "4s"},
        ],
        "rate": 20,
        "time_limit": "20s",
    }
    result = run_until_conclusive(load_plan(plan), tmp_path)
    assert result.exit_code == 0 and result.directory
    assert "restored snapshot" in (result.directory / "n3/node.log").read_text()


def test_members_are_compared_although_their_data_exceeds_one_response(tmp_path: Path) -> None:
    pytest.importorskip("rattler")
    plan = {
        "system": {"name": "etcd", "version": "3.4.7", "spellings": ["padded-value", "long-key"]},
        "driver": "live",
        "workload": "register",
        "ops": [
            {"at": f"{5 * key}ms", "client": key % 5, "f": "write", "key": key, "value": 1}
            for key in range(1000)
        ],
        "concurrency": 5,
        "time_limit": "15s",
    }
    result = run_until_conclusive(load_plan(plan), tmp_path)
    assert result.results["convergence"].verdict == "valid"


def test_member_joins_as_a_learner(tmp_path: Path) -> None:
    plan = {
        "system": SYSTEM | {"spellings": "join-as-learner", "settings": {"log-level": "info"}},
        "driver": "live",
        "workload": "cas-register",
        "nemesis": {"fault": "membership", "targets": "n3", "at": "1s", "duration": "1s"},
        "rate": 20,
        "time_limit": "10s",
    }
    result = run_until_conclusive(load_plan(plan), tmp_path)
    assert result.exit_code == 0 and result.directory
    assert "learners=(" in (result.directory / "n1/node.log").read_text()


@pytest.mark.parametrize(("statement", "exit_code"), [("put 'my key' 1", 0), ("put k1 -- -1", 1)])
def test_own_task_runs_etcdctl(statement: str, exit_code: int, tmp_path: Path) -> None:
    plan = {
        "system": {"name": "etcd", "version": "3.4.16", "tasks": {"mine": ["defrag", statement]}},
        "driver": "live",
        "workload": {"name": "register", "keys": 1},
        "nemesis": {"fault": "maintenance", "task": "mine", "every": "200ms"},
        "time_limit": "4s",
    }
    assert run_until_conclusive(load_plan(plan), tmp_path).exit_code == exit_code
