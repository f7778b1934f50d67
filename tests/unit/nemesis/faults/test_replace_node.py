"""Tests of the `replace` fault, which replaces members with empty nodes."""

from __future__ import annotations

from tests.support.fakes.nemesis_cluster import (
    FakeFaultCluster,
    make_fault_package,
    run_fault_packages,
)
from weaklink.harness.base.durations import SECOND
from weaklink.nemesis.actions import RunAdminOp, StartNode, TerminateNode, WipeNode


def test_each_member_is_replaced_before_it_starts_without_data():
    cluster = FakeFaultCluster(3)
    run_fault_packages(
        cluster, [make_fault_package("replace", targets="all", at="1s")], 30 * SECOND
    )
    kinds = [type(action) for action in cluster.actions]
    assert kinds == [TerminateNode, RunAdminOp, WipeNode, RunAdminOp, StartNode, RunAdminOp] * 3
    assert {action.op.value for action in cluster.actions if isinstance(action, RunAdminOp)} == set(
        cluster.nodes
    )
    assert cluster.is_healed and not any(cluster.disks.values())


def test_node_that_is_not_removed_restarts_with_its_data():
    cluster = FakeFaultCluster(3)
    cluster.membership_outcomes = ["fail"]
    run_fault_packages(cluster, [make_fault_package("replace", targets="n1", at="1s")], 9 * SECOND)
    assert cluster.is_healed and all(cluster.disks.values())


def test_failed_replacements_do_not_stop_further_members():
    cluster = FakeFaultCluster(3)
    cluster.membership_outcomes = ["fail"] * 12
    packages = [make_fault_package("replace", name, interval="1s") for name in "ab"]
    run_fault_packages(cluster, packages, 30 * SECOND)
    assert cluster.is_healed


def test_no_member_is_stopped_while_only_two_remain():
    cluster = FakeFaultCluster(3)
    cluster.members = ("n1", "n2")
    run_fault_packages(cluster, [make_fault_package("replace", targets="n1", at="1s")], 9 * SECOND)
    assert not cluster.actions
