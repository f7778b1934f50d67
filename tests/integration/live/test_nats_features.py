"""Every spelling and task of NATS works on a real cluster, and causes no failure."""

from __future__ import annotations

from pathlib import Path
from typing import Any

import pytest

from tests.support.live.feature_runs import assert_all_features_work
from tests.support.live.retry_inconclusive import run_until_conclusive
from weaklink.harness.build.build import load_plan

pytestmark = [
    pytest.mark.real,
    pytest.mark.live,
    pytest.mark.needs("system: nats"),
    pytest.mark.timeout(600),
]

OWN_TASKS = {
    "trim-notes": [
        "bulk.notes hello",
        '$JS.API.STREAM.PURGE.weaklink {"filter": "bulk.notes", "keep": 1}',
        "$SYS.REQ.SERVER.PING",
    ]
}


# Each final read of a set chooses one scan, and each queue one consumer, so they need many keys.
@pytest.mark.parametrize(
    ("workload", "steps"),
    [
        (
            {"name": "set", "keys": 16, "delete_ratio": 0.3},
            ("publish", "add", "remove", "get", "scan"),
        ),
        ({"name": "cas-register", "delete_ratio": 0.2}, ("publish", "get", "confirm", "delete")),
        (
            {"name": "acked-queue", "keys": 6, "confirmed_acks": True, "redelivery_time": "10s"},
            ("publish", "add", "queue", "receive", "ack", "reject"),
        ),
    ],
    ids=["set", "cas-register", "acked-queue"],
)
def test_spellings_and_tasks_change_nothing(
    workload: dict[str, Any], steps: tuple[str, ...], tmp_path: Path
) -> None:
    plan = {
        "system": {"name": "nats", "spellings": "all", "tasks": OWN_TASKS},
        "driver": "live",
        "workload": workload,
        "rate": 60,
        "time_limit": "32s",
    }
    assert_all_features_work(plan, steps, tmp_path, task_period_s=15)


def test_bulk_load_makes_a_follower_write_a_snapshot(tmp_path: Path) -> None:
    trigger = {"creates": "*/S-*/snapshots/snap.*", "targets": "follower"}
    plan = {
        "system": "nats",
        "driver": "live",
        "workload": "set",
        "nemesis": [
            {"fault": "maintenance", "task": "bulk-load", "at": "3s"},
            {"fault": "pause", "trigger": trigger, "not_before": "3s", "duration": "100ms"},
        ],
        "rate": 20,
        "time_limit": "8s",
    }
    assert run_until_conclusive(load_plan(plan), tmp_path).exit_code == 0


def test_own_task_that_deletes_the_data_fails_the_run(tmp_path: Path) -> None:
    plan = {
        "system": {"name": "nats", "tasks": {"purge": "$JS.API.STREAM.PURGE.weaklink"}},
        "driver": "live",
        "workload": "set",
        "nemesis": {"fault": "maintenance", "task": "purge", "at": "2s"},
        "time_limit": "3s",
    }
    result = run_until_conclusive(load_plan(plan), tmp_path)
    assert result.results["lost-writes"].verdict == "invalid"
