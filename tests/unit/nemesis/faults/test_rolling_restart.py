"""Tests of rolling restarts, upgrades and rollbacks."""

from __future__ import annotations

from itertools import pairwise

import pytest

from tests.support.fakes.nemesis_cluster import (
    FakeFaultCluster,
    make_fault_package,
    run_fault_packages,
)
from weaklink.harness.base.durations import SECOND
from weaklink.nemesis.actions import KillNode, StartNode, TerminateNode

NEW_VERSION = {"version": 2}


def test_rolling_restart_waits_node_interval_between_nodes():
    cluster = FakeFaultCluster(3)
    reports = run_fault_packages(
        cluster,
        [make_fault_package("restart", targets="all", at="2s", node_interval="3s")],
        30 * SECOND,
    )
    terminated = [action.node for action in cluster.actions if isinstance(action, TerminateNode)]
    assert sorted(terminated) == ["n1", "n2", "n3"]
    starts = [StartNode(node, wait_until_ready=True) for node in terminated]
    assert cluster.actions == [
        action
        for node, start in zip(terminated, starts, strict=True)
        for action in (TerminateNode(node, 10 * SECOND), start)
    ]
    times = [op.time for op, _ in reports]
    gaps = [round((later - earlier) / SECOND, 1) for earlier, later in pairwise(times[:6])]
    assert times[0] == 2 * SECOND and gaps == [0.1, 3, 0.1, 3, 0.1]


def test_overlapping_rollouts_each_reach_all_their_targets():
    faults = [
        make_fault_package("restart", targets="all", at="1s", node_interval="3s"),
        make_fault_package("restart", "second", targets="n1", at="2s"),
        make_fault_package("pause", targets="n2", at="3s", duration="100ms"),
    ]
    reports = run_fault_packages(FakeFaultCluster(3), faults, 30 * SECOND)
    restarts = [
        (report.package, len(report.remaining)) for op, report in reports if op.f == "restart"
    ]
    assert restarts == [("", 2), ("second", 0), ("", 1), ("", 0)]


def test_every_repeats_the_restart():
    cluster = FakeFaultCluster(3)
    run_fault_packages(
        cluster, [make_fault_package("restart", targets="n1", at="1s", every="10s")], 25 * SECOND
    )
    assert [type(action) for action in cluster.actions] == [TerminateNode, StartNode] * 3


def test_upgrade_without_duration_is_permanent():
    cluster = FakeFaultCluster(3)
    reports = run_fault_packages(cluster, [make_fault_package("upgrade", targets="all", at="2s")])
    assert cluster.up == set(cluster.nodes) and cluster.node_options == dict.fromkeys(
        cluster.nodes, NEW_VERSION
    )
    assert [report.state for _, report in reports] == ["installed"] * 3 + ["skipped"]


def test_rollback_starts_a_duration_after_last_upgrade():
    cluster = FakeFaultCluster(3)
    faults = [
        make_fault_package("upgrade", targets="all", at="2s", duration="5s", node_interval="1s")
    ]
    reports = run_fault_packages(cluster, faults, 30 * SECOND)
    assert cluster.is_healed and cluster.node_options == {node: {} for node in cluster.nodes}
    timeline = [(op.f, op.time // SECOND, *report.targets) for op, report in reports[:-1]]
    order = [node for _, _, node in timeline[:3]]
    upgrades = [("upgrade", 2 + i, node) for i, node in enumerate(order)]
    assert timeline == upgrades + [("roll-back", 9 + i, node) for i, node in enumerate(order)]


def test_node_killed_while_upgraded_is_still_rolled_back():
    cluster = FakeFaultCluster(3)
    faults = [
        make_fault_package("upgrade", targets="n1", at="2s", duration="20s"),
        make_fault_package("kill", targets="n1", at="5s", duration="2s"),
        make_fault_package("kill", "late", targets="n1", at="21s", duration="5s"),
    ]
    run_fault_packages(cluster, faults, 40 * SECOND)
    assert cluster.is_healed and cluster.node_options == {"n1": {}}
    assert sum(isinstance(action, KillNode) for action in cluster.actions) == 2


def test_upgrade_stops_and_reverts_node_that_fails_to_start():
    cluster = FakeFaultCluster(3)
    cluster.rejected_options.append(NEW_VERSION)
    reports = run_fault_packages(cluster, [make_fault_package("upgrade", targets="all", at="2s")])
    assert cluster.is_healed and list(cluster.node_options.values()) == [{}]
    assert (reports[0][1].state, reports[0][1].reason) == ("skipped", "it does not start")


def test_failed_rollback_leaves_all_nodes_upgraded():
    cluster = FakeFaultCluster(3)
    cluster.rejected_options.append({})
    reports = run_fault_packages(
        cluster, [make_fault_package("upgrade", targets="all", at="2s", duration="5s")], 60 * SECOND
    )
    assert cluster.is_healed and cluster.node_options == dict.fromkeys(cluster.nodes, NEW_VERSION)
    assert [op.f for op, _ in reports] == ["upgrade"] * 3 + ["roll-back"] * 2
    assert (reports[3][1].targets, reports[3][1].reason) == ((), "it does not start")


def list_terminated_nodes(cluster: FakeFaultCluster) -> list[str]:
    return [action.node for action in cluster.actions if isinstance(action, TerminateNode)]


@pytest.mark.parametrize("fault", ["restart", "upgrade", "replace"])
@pytest.mark.parametrize("other", ["pause", "kill"])
@pytest.mark.parametrize("targets", ["all", ["n1", "n2", "n3"]])
def test_rollout_reaches_a_node_that_another_fault_holds(fault, other, targets):
    cluster = FakeFaultCluster(5)
    faults = [
        make_fault_package(other, targets="n3", at="1s", duration="9s"),
        make_fault_package(fault, targets=targets, at="2s", node_interval="0s"),
    ]
    reports = run_fault_packages(cluster, faults)
    reached = [node for op, report in reports if op.f == fault for node in report.targets]
    assert sorted(reached) == (list(cluster.nodes) if targets == "all" else targets)
    assert ("n3" in list_terminated_nodes(cluster)) == ((fault, other) != ("upgrade", "kill"))


@pytest.mark.parametrize("pause", ["5s", "5m"])
def test_paused_node_is_restarted_for_its_rollback(pause):
    cluster = FakeFaultCluster(3)
    faults = [
        make_fault_package("upgrade", targets="n1", at="1s", duration="2s"),
        make_fault_package("pause", targets="n1", at="2s", duration=pause),
    ]
    run_fault_packages(cluster, faults)
    assert cluster.is_healed and list_terminated_nodes(cluster) == ["n1", "n1"]


def test_rollout_gives_up_on_a_node_that_never_returns():
    cluster = FakeFaultCluster(3)
    faults = [
        make_fault_package("kill", targets="n3", at="1s", duration="1000s"),
        make_fault_package("restart", targets="all", at="2s"),
    ]
    reports = run_fault_packages(cluster, faults, 300 * SECOND)
    last, report = [(op, report) for op, report in reports if op.f == "restart"][-1]
    assert sorted(list_terminated_nodes(cluster)) == ["n1", "n2"]
    assert 60 * SECOND < last.time < 100 * SECOND and not report.remaining
