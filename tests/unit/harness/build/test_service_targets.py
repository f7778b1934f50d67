"""A fault may name a service wherever it may name the service's nodes."""

from __future__ import annotations

from typing import Any

import pytest

from weaklink.harness.base.errors import PlanError
from weaklink.harness.build.assembler import create_assembler
from weaklink.harness.build.build import load_built_plan
from weaklink.harness.build.plan_builder import BuiltPlan
from weaklink.nemesis.targets import dump_targets, parse_targets

WORKER = {"command": ["python3", "worker.py", "{queue}"], "replicas": 2}


def build_upgrade(targets: Any) -> BuiltPlan:
    return load_built_plan(
        {
            "system": {"services": {"queue": "valkey", "worker": WORKER, "mailer": WORKER}},
            "workload": {"name": "register", "service": "queue"},
            "driver": "live",
            "nemesis": {
                "fault": "upgrade",
                "targets": targets,
                "to": {"environment": {"VERSION": 2}},
            },
        }
    )


@pytest.mark.parametrize(
    ("targets", "nodes"),
    [
        ("worker", ["worker1"]),
        ("worker.one", ["worker1"]),
        ("worker2", ["worker1"]),
        ({"one_of": ["worker", "mailer"]}, ["worker1", "mailer1"]),
        ([["worker", "mailer2"]], ["worker1", "mailer1"]),
    ],
)
def test_upgrade_is_prepared_for_each_targeted_service(targets: Any, nodes: list[str]) -> None:
    built = build_upgrade(targets)
    config = create_assembler(built.plan).build_driver_config(built)
    assert [node for node, _ in config.upgrades] == nodes


def test_upgrade_is_validated_for_each_targeted_service() -> None:
    with pytest.raises(PlanError) as raised:
        build_upgrade(["worker", "queue"])
    assert [issue.path for issue in raised.value.issues] == ["nemesis.to.environment"]


def test_grudge_may_name_services() -> None:
    services = {"api": ["api1", "api2"], "db": ["db1"]}
    expanded = parse_targets({"targets": {"api": ["db"], "api2": ["clients"]}}, services)
    assert dump_targets(expanded) == {"targets": {"api1": ["db1"], "api2": ["db1", "clients"]}}
