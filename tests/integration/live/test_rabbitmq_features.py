"""The spellings and tasks of RabbitMQ, on a real cluster."""

from __future__ import annotations

from pathlib import Path

import pytest

from tests.support.live.feature_runs import assert_all_features_work
from tests.support.live.retry_inconclusive import run_until_conclusive
from weaklink.harness.build.build import load_plan
from weaklink.systems.databases.rabbitmq.options import RabbitMQOptions
from weaklink.systems.databases.rabbitmq.server import RabbitMQSystem

pytestmark = [pytest.mark.real, pytest.mark.live, pytest.mark.needs("system: rabbitmq")]

PLAN = {
    "system": {
        "name": "rabbitmq",
        "version": "4.2",
        "spellings": "all",
        "partitions": "pause_minority",
    },
    "driver": "live",
    "workload": {"name": "acked-queue", "keys": 8, "redelivery_time": "30s"},
    "rate": 40,
    "thresholds": {"min_ok_ops_during_faults": 0},
}


def test_spellings_and_tasks_change_nothing(tmp_path: Path) -> None:
    steps = ("queue", "route", "message", "receive", "ack", "reject")
    assert_all_features_work({**PLAN, "time_limit": "130s"}, steps, tmp_path, task_period_s=64)


def test_brokers_form_a_cluster_behind_relays(tmp_path: Path) -> None:
    plan = {
        **PLAN,
        "system": {"name": "rabbitmq", "version": "4.2", "partitions": "pause_minority"},
        "workload": "total-queue",
        "nemesis": [{"fault": "reset", "at": "2s"}],
        "time_limit": "6s",
    }
    result = run_until_conclusive(load_plan(plan), tmp_path)
    assert result.exit_code == 0, result.results


def test_broker_that_misses_a_bulk_load_installs_a_snapshot(tmp_path: Path) -> None:
    # The kill would strand messages; see docs/bugs-found.md.
    spellings = [
        spelling.name
        for spelling in RabbitMQSystem(3, RabbitMQOptions(version="4.2")).spellings.features
        if spelling.name != "consume-and-cancel" and not spelling.conflict
    ]
    system = {
        "name": "rabbitmq",
        "version": "4.2",
        "spellings": spellings,
        "settings": {"log.console.level": "debug", "raft.wal_max_size_bytes": 1_000_000},
    }
    plan = {
        **PLAN,
        "system": system,
        "workload": {"name": "acked-queue", "redelivery_time": "30s"},
        "nemesis": [
            {"fault": "kill", "targets": "n3", "at": "2s"},
            {"fault": "maintenance", "task": "bulk-load", "targets": "n1", "at": "6s"},
        ],
        "time_limit": "45s",
    }
    result = run_until_conclusive(load_plan(plan), tmp_path)
    assert result.exit_code == 0, result.results
    assert result.directory
    log = (result.directory / "n3" / "node.log").read_text(encoding="utf-8")
    assert any("'q1'" in line and "receive_snapshot" in line for line in log.splitlines())
