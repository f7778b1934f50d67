"""A backup, and a cluster that begins anew from it."""

from __future__ import annotations

from tests.support.fakes.fault_cluster import World, package, run
from weaklink.harness.base.durations import SECOND
from weaklink.harness.contracts.nemesis import Kill, Load, Save, Start, Terminate
from weaklink.nemesis.restore import Restore


def test_all_nodes_end_before_the_first_begins_anew():
    world = World(3)
    run(world, [package("restore", targets="n2", at="2s", duration="3s")], 20 * SECOND)
    kinds = [type(act) for act in world.acts]
    assert kinds == [Save, *[Terminate] * 3, *[Load] * 3, *[Start] * 3]
    assert world.acts[0] == Save("n2") and world.began_anew == {*world.nodes} and world.is_whole


def test_nodes_that_others_hold_begin_anew_too_and_are_left_to_them():
    world = World(3)
    faults = [
        package("restore", at="2s", duration="3s"),
        package("pause", targets="n1", at="3s", duration="9s"),
        package("kill", targets="n3", at="4s", duration="9s"),
    ]
    run(world, faults, 30 * SECOND)
    assert world.acts.count(Kill("n1")) == 1 and world.acts.count(Start("n3")) == 1
    assert world.began_anew == {*world.nodes} and world.is_whole


def test_backup_that_cannot_be_read_leaves_all_as_it_was():
    world, fault = World(3), Restore(SECOND)
    world.unreadable.add("n1")
    world.do(fault, "backup", "one")
    ended = world.do(fault, "restore")
    assert ended.why == "the backup cannot be read" and "restored" not in ended.proof
    assert world.is_whole and not world.began_anew


def test_without_a_backup_nothing_is_restored():
    world, fault = World(3), Restore(SECOND)
    assert world.do(fault, "backup", "leader").why == "no node is leader now"
    assert world.do(fault, "restore").why == "nothing to heal" and not world.acts
