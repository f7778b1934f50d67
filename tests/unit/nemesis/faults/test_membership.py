"""Tests of the membership fault, which removes nodes and adds them back."""

from __future__ import annotations

import pytest

from tests.support.fakes.nemesis_cluster import (
    FakeFaultCluster,
    make_fault_package,
    run_fault_packages,
)
from weaklink.harness.base.durations import SECOND
from weaklink.nemesis.actions import KillNode, PauseNode, Role
from weaklink.nemesis.faults.membership import (
    MembershipNemesis,
    make_add_action,
    make_remove_action,
)
from weaklink.nemesis.faults.process import make_kill_nemesis


def test_shrink_removes_one_and_grow_adds_it_again() -> None:
    cluster = FakeFaultCluster(5, roles={"n2": Role("leader", 3)})
    fault = MembershipNemesis()
    installed = cluster.inject_fault(fault, "shrink", "leader")
    assert (installed.state, installed.targets, installed.evidence) == (
        "installed",
        ("n2",),
        {"removed": 1},
    )
    assert installed.description == "n2 out, n1 n3 n4 n5 remaining"
    healed = cluster.inject_fault(fault, "grow")
    assert (healed.state, healed.targets, healed.evidence) == ("healed", ("n2",), {"added": 1})
    assert (
        cluster.actions == [make_remove_action("n2"), make_add_action("n2")] and cluster.is_healed
    )


def test_shrink_respects_min_members() -> None:
    cluster = FakeFaultCluster(3)
    fault = MembershipNemesis(min_members=2)
    assert cluster.inject_fault(fault, "shrink", "minority").targets != ()
    report = cluster.inject_fault(fault, "shrink", "one")
    assert report.state == "skipped" and len(cluster.members) == 2
    assert report.reason.endswith("would leave 1 member(s), fewer than 2")
    assert (
        len(cluster.inject_fault(MembershipNemesis(min_members=3), "shrink", ["n1", "n2"]).targets)
        == 0
    )


def test_shrink_removes_targets_until_min_members() -> None:
    cluster = FakeFaultCluster(5)
    report = cluster.inject_fault(MembershipNemesis(min_members=3), "shrink", ["n1", "n2", "n3"])
    assert report.targets == ("n1", "n2") and cluster.members == ("n3", "n4", "n5")


def test_shrink_preserves_a_running_majority() -> None:
    cluster = FakeFaultCluster(5)
    cluster.apply_action(KillNode("n1"))
    cluster.apply_action(PauseNode("n2"))
    report = cluster.inject_fault(MembershipNemesis(), "shrink", ["n3"])
    assert (report.state, report.reason) == (
        "skipped",
        "removing n3 would leave only 2 of 4 members running",
    )
    # The node that is down can be removed.
    assert cluster.inject_fault(MembershipNemesis(), "shrink", ["n1"]).targets == ("n1",)


def test_count_target_selects_running_members() -> None:
    for seed in range(20):
        cluster = FakeFaultCluster(5, seed=seed)
        cluster.apply_action(KillNode("n1"))
        fault = MembershipNemesis()
        first = cluster.inject_fault(fault, "shrink", "one").targets
        assert first and "n1" not in first
        assert cluster.inject_fault(fault, "shrink", "one").targets != first


def test_non_member_is_not_removed_again() -> None:
    cluster = FakeFaultCluster(5)
    fault = MembershipNemesis()
    cluster.inject_fault(fault, "shrink", ["n1"])
    report = cluster.inject_fault(MembershipNemesis(), "shrink", ["n1"])
    assert (report.state, report.reason) == ("skipped", "n1 is not a member")


def test_removal_of_unknown_outcome_is_undone_by_the_next_grow() -> None:
    for outcome in ("lost", "late"):
        cluster = FakeFaultCluster(3)
        fault = MembershipNemesis()
        cluster.membership_outcomes = [outcome]
        assert cluster.inject_fault(fault, "shrink", ["n1"]).state == "skipped"
        assert ("n1" in cluster.members) == (outcome == "lost")
        assert cluster.inject_fault(fault, "grow").targets == ("n1",) and cluster.is_healed


def test_rejected_removal_is_not_undone() -> None:
    cluster = FakeFaultCluster(3)
    fault = MembershipNemesis()
    cluster.membership_outcomes = ["fail"]
    report = cluster.inject_fault(fault, "shrink", ["n1"])
    assert (report.state, report.reason) == ("skipped", "remove-node n1: refused")
    assert cluster.inject_fault(fault, "grow").state == "skipped"


def test_failed_add_is_retried() -> None:
    cluster = FakeFaultCluster(3)
    fault = MembershipNemesis()
    cluster.inject_fault(fault, "shrink", ["n1"])
    cluster.membership_outcomes = ["lost"]
    report = cluster.inject_fault(fault, "grow")
    assert report.targets == ("n1",) and "add-node n1: timeout" in report.reason
    cluster.inject_fault(fault, "shrink", ["n1"])
    cluster.membership_outcomes = ["lost", "fail", "lost"]
    assert cluster.inject_fault(fault, "grow").targets == ()
    assert cluster.inject_fault(fault, "grow").targets == ("n1",) and cluster.is_healed


def test_grow_stops_at_first_failed_add() -> None:
    cluster = FakeFaultCluster(5)
    fault = MembershipNemesis()
    cluster.inject_fault(fault, "shrink", ["n1", "n2"])
    cluster.membership_outcomes = ["lost", "lost", "lost"]
    before = len(cluster.actions)
    assert cluster.inject_fault(fault, "grow").targets == () and len(cluster.actions) == before + 3
    assert cluster.inject_fault(fault, "grow").targets == ("n1", "n2") and cluster.is_healed


def test_down_node_is_added_only_after_restart() -> None:
    cluster = FakeFaultCluster(3)
    membership = MembershipNemesis()
    other = make_kill_nemesis()
    cluster.inject_fault(membership, "shrink", ["n1"])
    cluster.inject_fault(other, "kill", ["n1"])
    report = cluster.inject_fault(membership, "grow")
    assert (report.state, report.reason) == (
        "skipped",
        "n1 is not running",
    ) and "n1" not in cluster.members
    cluster.inject_fault(other, "start")
    assert cluster.inject_fault(membership, "grow").targets == ("n1",) and cluster.is_healed


@pytest.mark.parametrize("seed", range(10))
@pytest.mark.slow
def test_all_are_members_again_after_a_run_with_every_fault(seed: int) -> None:
    cluster = FakeFaultCluster(5, seed=seed)
    faults = [
        make_fault_package("membership", seed=seed, interval="2s"),
        make_fault_package("kill", seed=seed, interval="3s", wipe=True),
        make_fault_package("kill", name="kill-2", seed=seed + 1, interval="3s", targets="minority"),
        make_fault_package("pause", seed=seed, interval="3s"),
    ]
    cluster.membership_outcomes = ["ok", "late", "ok", "lost", "fail"] * 5
    reports = [report for _, report in run_fault_packages(cluster, faults, 120 * SECOND)]
    assert cluster.is_healed and not cluster.wiped_members
    removed_counts = [
        report.evidence.get("removed", 0) for report in reports if report.fault == "membership"
    ]
    assert sum(removed_counts) > 5


@pytest.mark.parametrize("options", [{"min_members": 0}, {"min_members": True}, {"least": 2}])
def test_invalid_option_is_named_in_error(options: dict[str, object]) -> None:
    with pytest.raises(ValueError, match=next(iter(options))):
        make_fault_package("membership", **options)
