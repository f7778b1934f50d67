"""Tests of disk faults, the node exits that they cause, and healing them."""

from __future__ import annotations

import pytest

from tests.support.builders.histories import build_history, fault_op
from tests.support.fakes.nemesis_cluster import (
    FakeFaultCluster,
    make_fault_package,
    run_fault_packages,
)
from weaklink.checker.base.budget import UnlimitedBudget
from weaklink.checker.run.faults_applied import FaultsAppliedChecker
from weaklink.harness.base.durations import MS
from weaklink.nemesis.actions import (
    CorruptRecord,
    FillDisk,
    HealDisk,
    KillNode,
    PowerFailure,
    SlowDisk,
    StartNode,
    WipeNode,
)
from weaklink.nemesis.faults import disk
from weaklink.nemesis.faults.disk import CorruptionNemesis
from weaklink.nemesis.faults.membership import make_add_action, make_remove_action
from weaklink.nemesis.faults.process import make_kill_nemesis


def test_slow_disk_is_healed() -> None:
    cluster = FakeFaultCluster(3)
    fault = disk.make_slow_disk_nemesis(20 * MS)
    installed = cluster.inject_fault(fault, "slow-disk", ["n1"])
    assert (installed.state, installed.description) == ("installed", "n1 syncs +20 ms")
    assert cluster.inject_fault(fault, "heal-disk").targets == ("n1",)
    assert (
        cluster.actions == [SlowDisk("n1", 20 * MS), HealDisk("n1", "slow")] and cluster.is_healed
    )


def test_node_that_exited_on_full_disk_is_restarted_on_heal() -> None:
    cluster = FakeFaultCluster(3)
    fault = disk.make_fill_disk_nemesis()
    cluster.inject_fault(fault, "fill-disk", ["n1", "n2"])
    cluster.write("n1")
    healed = cluster.inject_fault(fault, "heal-disk")
    assert healed.evidence == {"refused": 1, "ended": 1} and healed.targets == ("n1", "n2")
    assert cluster.actions == [
        FillDisk("n1"),
        FillDisk("n2"),
        HealDisk("n1", "full"),
        HealDisk("n2", "full"),
        StartNode("n1"),
    ]
    assert cluster.is_healed


def test_disk_heal_does_not_start_node_killed_by_another_package() -> None:
    cluster = FakeFaultCluster(3)
    fault = disk.make_fill_disk_nemesis()
    other = make_kill_nemesis()
    cluster.inject_fault(fault, "fill-disk", ["n1"])
    cluster.inject_fault(other, "kill", ["n1"])
    cluster.inject_fault(fault, "heal-disk")
    assert "n1" not in cluster.up
    cluster.inject_fault(other, "start")
    assert cluster.is_healed


def test_failed_restart_is_retried() -> None:
    cluster = FakeFaultCluster(3)
    fault = disk.make_fill_disk_nemesis()
    cluster.inject_fault(fault, "fill-disk", ["n1"])
    cluster.write("n1")
    cluster.unstartable.add("n1")
    cluster.inject_fault(fault, "heal-disk")
    cluster.unstartable.clear()
    assert cluster.inject_fault(fault, "heal-disk").targets == ("n1",) and cluster.is_healed


@pytest.mark.parametrize(("make_fault", "f", "torn"), [
    (disk.make_lose_unsynced_nemesis, "lose-unsynced", False),
    (disk.make_torn_write_nemesis, "torn-write", True),
])  # fmt: skip
def test_crashed_nodes_restart_on_disk_heal(make_fault: object, f: str, torn: bool) -> None:
    cluster = FakeFaultCluster(3)
    fault = make_fault()  # type: ignore[operator]
    installed = cluster.inject_fault(fault, f, "all")
    assert installed.fault == "disk" and installed.evidence == {"killed": 3, "lost": 6}
    cluster.inject_fault(fault, "heal-disk")
    nodes = ("n1", "n2", "n3")
    assert (
        cluster.actions == [*(PowerFailure(n, torn) for n in nodes), *map(StartNode, nodes)]
        and cluster.is_healed
    )


def test_corrupted_node_fails_to_start_and_rejoins_as_new_member() -> None:
    cluster = FakeFaultCluster(3)
    fault = CorruptionNemesis()
    installed = cluster.inject_fault(fault, "corrupt", ["n1"])
    assert (installed.state, installed.description) == ("installed", "n1 record damaged")
    assert installed.evidence == {"killed": 1, "damaged": 1, "refused": 1}
    healed = cluster.inject_fault(fault, "heal-disk")
    assert healed.evidence == {"removed": 1, "wiped": 1, "records": 10, "added": 1}
    killed, damaged, *rest = cluster.actions
    assert killed == KillNode("n1") and isinstance(damaged, CorruptRecord)
    assert rest == [
        StartNode("n1"),
        make_remove_action("n1"),
        WipeNode("n1"),
        StartNode("n1"),
        make_add_action("n1"),
    ]
    assert cluster.is_healed and not cluster.wiped_members


def test_corrupted_node_stays_down_until_removal_succeeds() -> None:
    cluster = FakeFaultCluster(3)
    fault = CorruptionNemesis()
    cluster.inject_fault(fault, "corrupt", ["n1"])
    cluster.membership_outcomes = ["fail"] * 3
    report = cluster.inject_fault(fault, "heal-disk")
    assert (
        "remove-node n1" in report.reason and "n1" not in cluster.up and not cluster.wiped_members
    )
    assert cluster.inject_fault(fault, "heal-disk").evidence["wiped"] == 1 and cluster.is_healed


def test_corrupting_last_record_needs_no_membership_change() -> None:
    cluster = FakeFaultCluster(3)
    fault = CorruptionNemesis(last_record=True)
    installed = cluster.inject_fault(fault, "corrupt", ["n1"])
    assert installed.description == "n1 last record damaged" and "n1" not in cluster.up
    assert fault.required_operations == frozenset()


def test_corruption_preserves_a_running_majority() -> None:
    cluster = FakeFaultCluster(5)
    fault = CorruptionNemesis()
    other = make_kill_nemesis()
    cluster.inject_fault(other, "kill", ["n5"])
    assert cluster.inject_fault(fault, "corrupt", ["n1", "n2", "n3"]).targets == ("n1",)
    report = cluster.inject_fault(fault, "corrupt", ["n4"])
    assert report.reason == "too few other nodes are running for a corrupted node to rejoin"
    cluster.inject_fault(fault, "heal-disk")
    cluster.inject_fault(other, "start")
    assert cluster.is_healed


def test_corruption_skips_managers() -> None:
    cluster = FakeFaultCluster(3, managers=1)
    report = cluster.inject_fault(CorruptionNemesis(), "corrupt", "manager")
    assert (report.state, report.reason) == (
        "skipped",
        "m1 is not a replica, so it could not rejoin the cluster after its disk was corrupted"
    )  # fmt: skip


@pytest.mark.parametrize("fault", [
    "slow-disk", "fill-disk", "lose-unsynced", "torn-write", "corrupt"
])  # fmt: skip
def test_all_disks_are_healed_at_end_of_run(fault: str) -> None:
    cluster = FakeFaultCluster(5)
    packages = [
        make_fault_package(fault, targets=["one", "minority"], interval="2s"),
        make_fault_package("kill", targets="one", interval="3s"),
    ]
    reports = run_fault_packages(cluster, packages)
    assert cluster.is_healed and sum(report.state == "installed" for _, report in reports) > 5


@pytest.mark.parametrize(("f", "evidence", "expected_message"), [
    ("slow-disk", {}, "slow-disk was applied once but slowed no sync"),
    ("lose-unsynced", {"killed": 3, "lost": 0},
     "lose-unsynced was applied once but lost no record: all data was synced before every kill"),
    ("lose-unsynced", {"lost": 0, "without files": 1},
     "lose-unsynced was applied once but found no file: the nodes had stored nothing in their "
     "data directories"),
    ("torn-write", {"lost": 1},
     "torn-write was applied once but tore no record: the unsynced data was lost whole"),
    ("fill-disk", {}, "fill-disk was applied once but rejected no write"),
    ("io-error", {}, "io-error was applied once but failed no call: check its `files` and `call`"),
    ("slow-disk", {"slowed": 3}, None),
])  # fmt: skip
def test_disk_fault_without_effect_is_reported_as_not_applied(
    f: str, evidence: dict[str, int], expected_message: str | None
) -> None:
    report = {"fault": "disk", "package": f}
    history = build_history(
        [],
        [
            *fault_op(1, f, **report, state="installed", targets=["n1"], evidence=evidence),
            *fault_op(2, "heal-disk", **report, state="healed", targets=["n1"]),
        ],
    )
    assert (
        FaultsAppliedChecker(["disk"]).check(history, UnlimitedBudget()).message == expected_message
    )
