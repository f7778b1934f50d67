"""Tests that the kill and pause faults select their targets and heal only their own effects."""

from __future__ import annotations

from tests.support.fakes.nemesis_cluster import FakeFaultCluster
from weaklink.nemesis.actions import KillNode, PauseNode, Role, StartNode
from weaklink.nemesis.faults.process import make_kill_nemesis, make_pause_nemesis

HEAD_ROLES = {"n1": Role("head", 1)}


def test_kill_targets_role_and_start_restarts_it():
    cluster = FakeFaultCluster(3, roles=HEAD_ROLES)
    fault = make_kill_nemesis()
    installed = cluster.inject_fault(fault, "kill", "head")
    assert (installed.state, installed.targets, installed.evidence) == (
        "installed",
        ("n1",),
        {"killed": 1},
    )
    healed = cluster.inject_fault(fault, "start")
    assert (healed.state, healed.targets) == ("healed", ("n1",))
    assert cluster.actions == [KillNode("n1"), StartNode("n1")] and cluster.is_healed


def test_majority_is_paused_and_resumed():
    cluster = FakeFaultCluster(5)
    fault = make_pause_nemesis()
    installed = cluster.inject_fault(fault, "pause", "majority")
    assert installed.evidence == {"stopped": 3} and len(cluster.paused) == 3
    cluster.inject_fault(fault, "resume")
    assert cluster.is_healed


def test_vacant_role_is_skipped():
    report = FakeFaultCluster(3).inject_fault(make_kill_nemesis(), "kill", "tail")
    assert (report.state, report.reason) == ("skipped", "no node has the role tail")


def test_heal_without_active_fault_is_skipped():
    report = FakeFaultCluster(3).inject_fault(make_kill_nemesis(), "start")
    assert (report.state, report.reason) == ("skipped", "nothing to heal")


def test_count_target_prefers_eligible_nodes():
    for seed in range(20):
        cluster = FakeFaultCluster(3, seed=seed)
        first = make_kill_nemesis()
        second = make_pause_nemesis()
        assert cluster.inject_fault(first, "kill", "one").state == "installed"
        assert cluster.inject_fault(second, "pause", "one").state == "installed"


def test_start_leaves_a_node_that_another_package_killed():
    cluster = FakeFaultCluster(3)
    fault = make_kill_nemesis()
    other = make_kill_nemesis()
    cluster.inject_fault(other, "kill", ["n1"])
    assert cluster.inject_fault(fault, "kill", ["n1"]).reason == "n1 is down"
    cluster.inject_fault(fault, "start")
    assert cluster.up == {"n2", "n3"}
    cluster.inject_fault(other, "start")
    assert cluster.is_healed


def test_node_paused_then_killed_by_another_comes_back_running():
    cluster = FakeFaultCluster(3)
    pauser = make_pause_nemesis()
    killer = make_kill_nemesis()
    cluster.inject_fault(pauser, "pause", ["n1"])
    cluster.inject_fault(killer, "kill", ["n1"])
    assert cluster.inject_fault(pauser, "resume").reason == "nothing to heal"
    cluster.inject_fault(killer, "start")
    assert cluster.is_healed


def test_failed_restart_is_retried_at_next_heal():
    cluster = FakeFaultCluster(3)
    fault = make_kill_nemesis()
    cluster.inject_fault(fault, "kill", ["n1"])
    cluster.unstartable.add("n1")
    failed = cluster.inject_fault(fault, "start")
    assert (failed.state, failed.targets, failed.reason) == ("healed", (), "it does not start")
    cluster.unstartable.clear()
    assert cluster.inject_fault(fault, "start").targets == ("n1",)
    assert cluster.is_healed


def test_already_paused_node_is_not_paused_again():
    cluster = FakeFaultCluster(3)
    fault = make_pause_nemesis()
    cluster.inject_fault(fault, "pause", ["n1"])
    assert cluster.inject_fault(fault, "pause", ["n1"]).reason == "n1 is paused"
    assert cluster.actions == [PauseNode("n1")]
