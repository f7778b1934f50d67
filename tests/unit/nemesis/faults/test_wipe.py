"""Tests of kill with wipe, which must remove a node from the membership before wiping it."""

from __future__ import annotations

import pytest

from tests.support.builders.histories import build_history, fault_op
from tests.support.fakes.nemesis_cluster import FakeFaultCluster, make_fault_package
from weaklink.checker.base.budget import UnlimitedBudget
from weaklink.checker.run.faults_applied import FaultsAppliedChecker
from weaklink.nemesis.actions import KillNode, StartNode, WipeNode
from weaklink.nemesis.faults.membership import (
    KillAndWipeNemesis,
    MembershipNemesis,
    make_add_action,
    make_remove_action,
)


def test_killed_node_is_removed_wiped_started_and_added() -> None:
    cluster = FakeFaultCluster(3)
    fault = KillAndWipeNemesis()
    installed = cluster.inject_fault(fault, "kill", ["n1"])
    assert (installed.state, installed.evidence) == ("installed", {"killed": 1, "to be wiped": 1})
    healed = cluster.inject_fault(fault, "start")
    assert (healed.state, healed.targets) == ("healed", ("n1",))
    assert healed.evidence == {"removed": 1, "wiped": 1, "records": 10, "added": 1}
    assert cluster.actions == [
        KillNode("n1"),
        make_remove_action("n1"),
        WipeNode("n1"),
        StartNode("n1"),
        make_add_action("n1"),
    ]
    assert cluster.is_healed and not cluster.wiped_members


@pytest.mark.parametrize("outcome", ["fail", "lost", "late"])
def test_node_with_unconfirmed_removal_keeps_its_disk(outcome: str) -> None:
    cluster = FakeFaultCluster(3)
    fault = KillAndWipeNemesis()
    cluster.inject_fault(fault, "kill", ["n1"])
    cluster.membership_outcomes = [outcome]
    report = cluster.inject_fault(fault, "start")
    assert "wiped" not in report.evidence and "remove-node n1" in report.reason
    assert cluster.is_healed and not cluster.wiped_members
    cluster.inject_fault(fault, "kill", ["n1"])
    assert cluster.inject_fault(fault, "start").evidence["wiped"] == 1 and cluster.is_healed


def test_killed_majority_is_not_wiped_until_quorum_is_restored() -> None:
    cluster = FakeFaultCluster(3)
    fault = KillAndWipeNemesis()
    cluster.inject_fault(fault, "kill", ["n1", "n2"])
    report = cluster.inject_fault(fault, "start")
    assert cluster.is_healed and not cluster.wiped_members
    assert report.evidence["wiped"] == 1  # Only n2 can be removed, once n1 is up again.


def test_node_removed_by_another_package_is_not_added_back() -> None:
    cluster = FakeFaultCluster(5)
    fault = KillAndWipeNemesis()
    cluster.inject_fault(MembershipNemesis(), "shrink", ["n1"])
    cluster.inject_fault(fault, "kill", ["n1"])
    assert cluster.inject_fault(fault, "start").evidence["wiped"] == 1
    assert "n1" not in cluster.members and "n1" in cluster.up


def test_failed_add_is_retried_at_next_heal() -> None:
    cluster = FakeFaultCluster(3)
    fault = KillAndWipeNemesis()
    cluster.inject_fault(fault, "kill", ["n1"])
    cluster.membership_outcomes = ["ok", "lost", "lost", "lost"]
    cluster.inject_fault(fault, "start")
    assert "n1" not in cluster.members
    assert cluster.inject_fault(fault, "start").evidence == {"added": 1} and cluster.is_healed


def test_node_is_added_only_after_it_starts() -> None:
    cluster = FakeFaultCluster(3)
    fault = KillAndWipeNemesis()
    cluster.inject_fault(fault, "kill", ["n1"])
    cluster.unstartable.add("n1")
    assert cluster.inject_fault(fault, "start").targets == ()
    cluster.unstartable.clear()
    cluster.inject_fault(fault, "start")
    assert cluster.is_healed and not cluster.wiped_members


def test_silent_wipe_does_not_change_membership() -> None:
    cluster = FakeFaultCluster(3)
    fault = KillAndWipeNemesis(reconfigure=False)
    assert (
        not fault.required_operations
        and cluster.inject_fault(fault, "kill", ["n1"]).evidence["to be wiped"] == 1
    )
    healed = cluster.inject_fault(fault, "start")
    assert healed.evidence == {"wiped": 1, "records": 10}
    assert cluster.actions == [KillNode("n1"), WipeNode("n1"), StartNode("n1")]


def test_wipe_is_an_option_of_kill() -> None:
    assert isinstance(make_fault_package("kill", wipe=True).nemesis, KillAndWipeNemesis)
    assert isinstance(make_fault_package("kill", silent_wipe=True).nemesis, KillAndWipeNemesis)
    assert not isinstance(make_fault_package("kill", wipe=False).nemesis, KillAndWipeNemesis)
    with pytest.raises(ValueError, match="wipe: expected true or false"):
        make_fault_package("kill", wipe="yes")


def test_wipe_that_never_happened_gives_unknown_verdict() -> None:
    installed = fault_op(
        0, "kill", fault="kill", state="installed", evidence={"killed": 1, "to be wiped": 1}
    )
    healed = fault_op(5, "start", fault="kill", state="healed", evidence={"removed": 1})
    wiped = fault_op(5, "start", fault="kill", state="healed", evidence={"wiped": 1, "records": 3})
    result = FaultsAppliedChecker().check(build_history(installed, healed), UnlimitedBudget())
    assert (result.verdict, result.message) == (
        "unknown",
        "kill was configured to wipe disks, but wiped none",
    )
    assert (
        FaultsAppliedChecker().check(build_history(installed, wiped), UnlimitedBudget()).verdict
        == "valid"
    )
