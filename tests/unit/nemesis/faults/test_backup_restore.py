"""Tests of the backup and restore fault."""

from __future__ import annotations

from tests.support.fakes.nemesis_cluster import (
    FakeFaultCluster,
    make_fault_package,
    run_fault_packages,
)
from weaklink.harness.base.durations import SECOND
from weaklink.nemesis.actions import Backup, KillNode, RestoreBackup, StartNode, TerminateNode
from weaklink.nemesis.faults.backup_restore import BackupRestoreNemesis


def test_all_nodes_stop_before_any_is_restored():
    cluster = FakeFaultCluster(3)
    run_fault_packages(
        cluster, [make_fault_package("restore", targets="n2", at="2s", duration="3s")], 20 * SECOND
    )
    kinds = [type(action) for action in cluster.actions]
    assert kinds == [Backup, *[TerminateNode] * 3, *[RestoreBackup] * 3, *[StartNode] * 3]
    assert (
        cluster.actions[0] == Backup("n2")
        and cluster.restored == set(cluster.nodes)
        and cluster.is_healed
    )


def test_nodes_under_other_faults_are_restored_but_not_started():
    cluster = FakeFaultCluster(3)
    faults = [
        make_fault_package("restore", at="2s", duration="3s"),
        make_fault_package("pause", targets="n1", at="3s", duration="9s"),
        make_fault_package("kill", targets="n3", at="4s", duration="9s"),
    ]
    run_fault_packages(cluster, faults, 30 * SECOND)
    assert (
        cluster.actions.count(KillNode("n1")) == 1 and cluster.actions.count(StartNode("n3")) == 1
    )
    assert cluster.restored == set(cluster.nodes) and cluster.is_healed


def test_unreadable_backup_leaves_cluster_unchanged():
    cluster = FakeFaultCluster(3)
    fault = BackupRestoreNemesis(SECOND)
    cluster.unrestorable.add("n1")
    cluster.inject_fault(fault, "backup", "one")
    healed = cluster.inject_fault(fault, "restore")
    assert healed.reason == "the backup cannot be read" and "restored" not in healed.evidence
    assert cluster.is_healed and not cluster.restored


def test_without_a_backup_nothing_is_restored():
    cluster = FakeFaultCluster(3)
    fault = BackupRestoreNemesis(SECOND)
    assert cluster.inject_fault(fault, "backup", "leader").reason == "no node has the role leader"
    assert (
        cluster.inject_fault(fault, "restore").reason == "nothing to heal" and not cluster.actions
    )
