"""Tests of the `replace` fault, which replaces members with empty nodes."""

from __future__ import annotations

from tests.support.fakes.nemesis_cluster import (
    FakeFaultCluster,
    make_fault_package,
    run_fault_packages,
)
from weaklink.harness.base.durations import SECOND
from weaklink.harness.contracts.nemesis import RunAdminOp, StartNode, TerminateNode, WipeNode


def test_each_member_is_replaced_before_it_starts_without_data():
    cluster = FakeFaultCluster(3)
    run_fault_packages(
        cluster, [make_fault_package("replace", targets="all", at="1s")], 30 * SECOND
    )
    kinds = [type(action) for action in cluster.actions]
    assert kinds == [TerminateNode, RunAdminOp, WipeNode, StartNode] * 3
    assert {action.op.value for action in cluster.actions if isinstance(action, RunAdminOp)} == set(
        cluster.nodes
    )
    assert cluster.is_healed and not any(cluster.disks.values())


def test_failed_replacement_stops_rollout_and_is_retried_at_end():
    cluster = FakeFaultCluster(3)
    cluster.membership_outcomes = ["fail"] * 3
    reports = run_fault_packages(
        cluster, [make_fault_package("replace", targets="all", at="1s")], 30 * SECOND
    )
    assert [op.f for op, _ in reports] == ["replace", "replaced", "replaced"]
    assert cluster.is_healed and list(cluster.disks.values()).count(0) == 1


def test_replace_request_goes_to_another_running_member():
    cluster = FakeFaultCluster(3)
    run_fault_packages(cluster, [make_fault_package("replace", targets="n1", at="1s")], 9 * SECOND)
    (replacement,) = (action for action in cluster.actions if isinstance(action, RunAdminOp))
    assert replacement.op.node in ("n2", "n3")


def test_failed_replacements_do_not_stop_further_members():
    cluster = FakeFaultCluster(3)
    cluster.membership_outcomes = ["fail"] * 12
    packages = [make_fault_package("replace", name, interval="1s") for name in "ab"]
    run_fault_packages(cluster, packages, 30 * SECOND)
    assert cluster.is_healed
    first, retry, *_ = (action for action in cluster.actions if isinstance(action, RunAdminOp))
    assert first.op.node != retry.op.node


def test_no_member_is_stopped_while_only_two_remain():
    cluster = FakeFaultCluster(3)
    cluster.members = ("n1", "n2")
    run_fault_packages(cluster, [make_fault_package("replace", targets="n1", at="1s")], 9 * SECOND)
    assert not cluster.actions
