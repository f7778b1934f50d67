"""Tests of which nodes `corrupt-file` may damage, and for how long they count as damaged."""

from __future__ import annotations

import sys
from random import Random
from typing import Any

import pytest

from tests.support.builders.histories import build_history, fault_op
from tests.support.fakes.nemesis_cluster import (
    FakeFaultCluster,
    make_fault_package,
    run_fault_packages,
)
from weaklink.harness.base.durations import MS
from weaklink.harness.base.errors import PlanError
from weaklink.harness.build.build import load_plan
from weaklink.harness.history.op import invoke
from weaklink.harness.plan.schema import Plan
from weaklink.nemesis.actions import CorruptFile
from weaklink.nemesis.catalog import CORRUPT_FILE
from weaklink.nemesis.recorded.damaged_nodes import DamagedNodes
from weaklink.nemesis.schedule.package import compose_packages


def make_plan(system: str = "etcd", nodes: int = 3, **options: Any) -> Plan:
    plan = {"system": system, "nodes": nodes, "driver": "live", "workload": "register"}
    return load_plan(plan | {"nemesis": [{"fault": CORRUPT_FILE.name, **options}]})


@pytest.mark.parametrize(
    ("nodes", "allow_outage", "expected"),
    [(3, False, 1), (4, False, 1), (5, False, 2), (3, True, 3)],
)
def test_limit_covers_all_faults_of_a_run(nodes: int, allow_outage: bool, expected: int) -> None:
    cluster = FakeFaultCluster(nodes)
    packages = [
        make_fault_package(CORRUPT_FILE.name, targets, targets=targets, allow_outage=allow_outage)
        for targets in ("one", "minority", "n2")
    ]
    run_fault_packages(cluster, packages)
    assert (
        len({action.node for action in cluster.actions if isinstance(action, CorruptFile)})
        == expected
    )


def test_pending_fault_counts_towards_the_limit() -> None:
    cluster = FakeFaultCluster(3)
    nemesis = compose_packages(
        [make_fault_package(CORRUPT_FILE.name, name) for name in "ab"]
    ).nemesis
    pending = invoke(CORRUPT_FILE.name, {"package": "a", "targets": "n1"})
    nemesis.plan_actions(pending, cluster.view(), Random(0))
    assert cluster.inject_fault(nemesis, CORRUPT_FILE.name, "n2", "b").state == "skipped"


@pytest.mark.parametrize(
    "options",
    [
        {"nodes": 1},
        {"nodes": 2},
        {"targets": {"one_of": ["one", "all"]}},
        {"targets": [["n1", "leader"]]},
    ],
)
def test_more_than_a_minority_must_be_allowed(options: dict[str, Any]) -> None:
    with pytest.raises(PlanError, match="allow_outage"):
        make_plan(**options)
    make_plan(**options, allow_outage=True)


@pytest.mark.parametrize(
    "options",
    [{"files": "../x"}, {"files": "/etc/*"}, {"mode": "truncate", "bits": 2}, {"system": "raft"}],
)
def test_invalid_fault_is_rejected(options: dict[str, Any]) -> None:
    with pytest.raises(PlanError):
        make_plan(**options)


def test_maelstrom_program_is_rejected() -> None:
    plan = {
        "system": {"name": "maelstrom", "bin": sys.executable},
        "workload": "maelstrom-echo",
        "nodes": 3,
    }
    with pytest.raises(PlanError, match="does not support corrupt-file") as error:
        load_plan(plan | {"driver": "live", "nemesis": [{"fault": CORRUPT_FILE.name}]})
    assert len(error.value.issues) == 1


def test_damage_lasts_until_the_node_is_wiped() -> None:
    history = build_history(
        fault_op(10, CORRUPT_FILE.name, targets=["n1", "n2"], evidence={"damaged": 1, "n1": {}}),
        fault_op(20, "heal-disk", targets=["n1", "n2"]),
        fault_op(30, "replaced", targets=["n2"], evidence={"wiped": 1}),
        fault_op(40, "replaced", targets=["n1"], evidence={"wiped": 1}),
    )
    damaged = [DamagedNodes(history).list_at(time * MS) for time in (11, 12, 35, 45)]
    assert damaged == [set(), {"n1"}, {"n1"}, set()]
