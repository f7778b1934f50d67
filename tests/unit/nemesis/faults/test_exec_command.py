"""Tests of the `exec` fault, which runs an operator's command under load."""

from __future__ import annotations

from tests.support.fakes.nemesis_cluster import (
    FakeFaultCluster,
    make_fault_package,
    run_fault_packages,
)
from weaklink.harness.base.durations import SECOND
from weaklink.nemesis.actions import AwaitCommand, KillNode, StartCommand, StartNode


def test_other_faults_are_injected_while_command_runs():
    cluster = FakeFaultCluster(3)
    faults = [
        make_fault_package("exec", command=["migrate", "{n1}"], timeout="9s", at="2s"),
        make_fault_package("kill", targets="n1", at="4s", duration="2s"),
    ]
    reports = run_fault_packages(cluster, faults, 30 * SECOND)
    command = StartCommand("exec", ("migrate", "{n1}"), 9 * SECOND)
    assert cluster.actions == [command, KillNode("n1"), StartNode("n1"), AwaitCommand("exec")]
    assert [op.time // SECOND for op, _ in reports[:4]] == [2, 4, 6, 11]


def test_running_command_is_awaited_at_end_of_run():
    cluster = FakeFaultCluster(3)
    run_fault_packages(cluster, [make_fault_package("exec", at="2s")], 5 * SECOND)
    assert [type(action) for action in cluster.actions] == [StartCommand, AwaitCommand]
