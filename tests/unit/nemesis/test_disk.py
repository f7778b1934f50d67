"""Faults of disks: what is broken, who ends of it, and that each package mends what it broke."""

from __future__ import annotations

import pytest

from tests.support.builders.histories import fault as told, merged
from tests.support.fakes.fault_cluster import World, package, run
from weaklink.checker.base.budget import Unlimited
from weaklink.checker.run.faults import Faults
from weaklink.harness.base.durations import MS
from weaklink.harness.contracts.nemesis import (
    Corrupt,
    Crash,
    FillDisk,
    Kill,
    MendDisk,
    SlowDisk,
    Start,
    Wipe,
)
from weaklink.nemesis import disk
from weaklink.nemesis.disk import Corruption
from weaklink.nemesis.membership import add, remove
from weaklink.nemesis.process import kill


def test_slow_disk_is_mended() -> None:
    world, fault = World(3), disk.slow(20 * MS)
    begun = world.do(fault, "slow-disk", ["n1"])
    assert (begun.state, begun.shape) == ("installed", "n1 syncs +20 ms")
    assert world.do(fault, "mend-disk").targets == ("n1",)
    assert world.acts == [SlowDisk("n1", 20 * MS), MendDisk("n1", "slow")] and world.is_whole


def test_node_that_ended_for_want_of_room_is_started_when_there_is_some() -> None:
    world, fault = World(3), disk.fill()
    world.do(fault, "fill-disk", ["n1", "n2"])
    world.write("n1")
    ended = world.do(fault, "mend-disk")
    assert ended.proof == {"refused": 1, "ended": 1} and ended.targets == ("n1", "n2")
    assert world.acts == [
        FillDisk("n1"), FillDisk("n2"), MendDisk("n1", "full"), MendDisk("n2", "full"), Start("n1")
    ]  # fmt: skip
    assert world.is_whole


def test_node_that_another_package_killed_is_not_started_with_its_disk() -> None:
    world, fault, other = World(3), disk.fill(), kill()
    world.do(fault, "fill-disk", ["n1"])
    world.do(other, "kill", ["n1"])
    world.do(fault, "mend-disk")
    assert "n1" not in world.up
    world.do(other, "start")
    assert world.is_whole


def test_node_that_did_not_start_is_tried_again() -> None:
    world, fault = World(3), disk.fill()
    world.do(fault, "fill-disk", ["n1"])
    world.write("n1")
    world.broken.add("n1")
    world.do(fault, "mend-disk")
    world.broken.clear()
    assert world.do(fault, "mend-disk").targets == ("n1",) and world.is_whole


@pytest.mark.parametrize(("made", "f", "torn"), [
    (disk.lose, "lose-unsynced", False), (disk.tear, "torn-write", True),
])  # fmt: skip
def test_crashed_nodes_start_when_the_disk_is_mended(made: object, f: str, torn: bool) -> None:
    world, fault = World(3), made()  # type: ignore[operator]
    begun = world.do(fault, f, "all")
    assert begun.fault == "disk" and begun.proof == {"killed": 3, "lost": 6}
    world.do(fault, "mend-disk")
    nodes = ("n1", "n2", "n3")
    assert world.acts == [*(Crash(n, torn) for n in nodes), *map(Start, nodes)] and world.is_whole


def test_damaged_node_refuses_to_start_and_comes_in_again_as_a_new_one() -> None:
    world, fault = World(3), Corruption()
    begun = world.do(fault, "corrupt", ["n1"])
    assert (begun.state, begun.shape) == ("installed", "n1 record damaged")
    assert begun.proof == {"killed": 1, "damaged": 1, "refused": 1}
    ended = world.do(fault, "mend-disk")
    assert ended.proof == {"removed": 1, "wiped": 1, "records": 10, "added": 1}
    killed, damaged, *rest = world.acts
    assert killed == Kill("n1") and isinstance(damaged, Corrupt)
    assert rest == [Start("n1"), remove("n1"), Wipe("n1"), Start("n1"), add("n1")]
    assert world.is_whole and not world.forgetful


def test_damaged_node_that_cannot_be_removed_stays_down_and_is_tried_again() -> None:
    world, fault = World(3), Corruption()
    world.do(fault, "corrupt", ["n1"])
    world.answers = ["fail"] * 3
    found = world.do(fault, "mend-disk")
    assert "remove-node n1" in found.why and "n1" not in world.up and not world.forgetful
    assert world.do(fault, "mend-disk").proof["wiped"] == 1 and world.is_whole


def test_node_whose_last_record_is_damaged_is_started_as_it_is() -> None:
    world, fault = World(3), Corruption(last=True)
    begun = world.do(fault, "corrupt", ["n1"])
    assert begun.shape == "n1 last record damaged" and "n1" not in world.up
    assert fault.asks == frozenset()


def test_majority_is_left_that_can_take_the_damaged_in_again() -> None:
    world, fault, other = World(5), Corruption(), kill()
    world.do(other, "kill", ["n5"])
    assert world.do(fault, "corrupt", ["n1", "n2", "n3"]).targets == ("n1",)
    found = world.do(fault, "corrupt", ["n4"])
    assert found.why == "too few others run, which have to take it in again"
    world.do(fault, "mend-disk")
    world.do(other, "start")
    assert world.is_whole


def test_manager_is_not_damaged_since_it_could_not_come_in_again() -> None:
    world = World(3, managers=1)
    found = world.do(Corruption(), "corrupt", "manager")
    assert (found.state, found.why) == (
        "skipped", "m1 is no replica: it could not come in again"
    )  # fmt: skip


@pytest.mark.parametrize("fault", [
    "slow-disk", "fill-disk", "lose-unsynced", "torn-write", "corrupt"
])  # fmt: skip
def test_all_disks_are_mended_at_the_end_of_a_plan(fault: str) -> None:
    world = World(5)
    packages = [
        package(fault, targets=["one", "minority"], interval="2s"),
        package("kill", targets="one", interval="3s"),
    ]
    found = run(world, packages)
    assert world.is_whole and sum(report.state == "installed" for _, report in found) > 5


@pytest.mark.parametrize(("f", "proof", "why"), [
    ("slow-disk", {}, "slow-disk was installed once but slowed no sync"),
    ("lose-unsynced", {"killed": 3, "lost": 0},
     "lose-unsynced was installed once but lost no record: all was synced at every kill"),
    ("fill-disk", {}, "fill-disk was installed once but refused no write"),
    ("slow-disk", {"slowed": 3}, None),
])  # fmt: skip
def test_fault_of_a_disk_that_did_nothing_proves_nothing(
    f: str, proof: dict[str, int], why: str | None
) -> None:
    report = {"fault": "disk", "package": f}
    history = merged(
        [],
        [
            *told(1, f, **report, state="installed", targets=["n1"], proof=proof),
            *told(2, "mend-disk", **report, state="healed", targets=["n1"]),
        ],
    )
    assert Faults(["disk"]).check(history, Unlimited()).cause == why
