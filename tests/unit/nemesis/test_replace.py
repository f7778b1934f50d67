"""Members that are exchanged for new ones."""

from __future__ import annotations

from tests.support.fakes.fault_cluster import World, package, run
from weaklink.harness.base.durations import SECOND
from weaklink.harness.contracts.nemesis import Administer, Start, Terminate, Wipe


def test_each_member_is_exchanged_before_it_starts_without_data():
    world = World(3)
    run(world, [package("replace", targets="all", at="1s")], 30 * SECOND)
    kinds = [type(act) for act in world.acts]
    assert kinds == [Terminate, Administer, Wipe, Start] * 3
    assert {act.op.value for act in world.acts if isinstance(act, Administer)} == {*world.nodes}
    assert world.is_whole and not any(world.disks.values())


def test_member_that_cannot_be_exchanged_now_is_the_last_one_and_keeps_its_data_until_the_end():
    world = World(3)
    world.answers = ["fail"] * 3
    found = run(world, [package("replace", targets="all", at="1s")], 30 * SECOND)
    assert [op.f for op, _ in found] == ["replace", "replaced", "replaced"]
    assert world.is_whole and [*world.disks.values()].count(0) == 1


def test_member_that_runs_is_asked_to_exchange_another():
    world = World(3)
    run(world, [package("replace", targets="n1", at="1s")], 9 * SECOND)
    (exchange,) = (act for act in world.acts if isinstance(act, Administer))
    assert exchange.op.node in ("n2", "n3")
