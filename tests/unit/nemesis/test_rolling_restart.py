"""What operators do: restarts and upgrades, one node after another, and the way back."""

from __future__ import annotations

from itertools import pairwise

from tests.support.fakes.fault_cluster import World, package, run
from weaklink.harness.base.durations import SECOND
from weaklink.harness.contracts.nemesis import Kill, Start, Terminate

NEW = {"version": 2}


def test_rolling_restart_takes_one_node_at_a_time_and_begins_with_the_next_a_time_later():
    world = World(3)
    found = run(
        world, [package("restart", targets="all", at="2s", node_interval="3s")], 30 * SECOND
    )
    ended = [act.node for act in world.acts if isinstance(act, Terminate)]
    assert sorted(ended) == ["n1", "n2", "n3"]
    back = [Start(node, serves=True) for node in ended]
    assert world.acts == [
        act
        for node, start in zip(ended, back, strict=True)
        for act in (Terminate(node, 10 * SECOND), start)
    ]
    times = [op.time for op, _ in found]
    gaps = [round((later - earlier) / SECOND, 1) for earlier, later in pairwise(times[:6])]
    assert times[0] == 2 * SECOND and gaps == [0.1, 3, 0.1, 3, 0.1]


def test_restart_comes_again_where_it_is_to():
    world = World(3)
    run(world, [package("restart", targets="n1", at="1s", every="10s")], 25 * SECOND)
    assert [type(act) for act in world.acts] == [Terminate, Start] * 3


def test_upgrade_without_an_end_stays():
    world = World(3)
    found = run(world, [package("upgrade", targets="all", at="2s")])
    assert world.up == {*world.nodes} and world.versions == dict.fromkeys(world.nodes, NEW)
    assert [report.state for _, report in found] == ["installed"] * 3 + ["skipped"]


def test_upgrade_for_a_time_begins_the_way_back_when_all_are_upgraded():
    world = World(3)
    parts = [package("upgrade", targets="all", at="2s", duration="5s", node_interval="1s")]
    found = run(world, parts, 30 * SECOND)
    assert world.is_whole and world.versions == {node: {} for node in world.nodes}
    when = [(op.f, op.time // SECOND, *report.targets) for op, report in found[:-1]]
    order = [node for _, _, node in when[:3]]
    ups = [("upgrade", 2 + i, node) for i, node in enumerate(order)]
    assert when == ups + [("roll-back", 9 + i, node) for i, node in enumerate(order)]


def test_node_that_another_fault_kills_meanwhile_comes_back_upgraded_and_is_rolled_back():
    world = World(3)
    faults = [
        package("upgrade", targets="n1", at="2s", duration="20s"),
        package("kill", targets="n1", at="5s", duration="2s"),
        package("kill", "late", targets="n1", at="21s", duration="5s"),
    ]
    run(world, faults, 40 * SECOND)
    assert world.is_whole and world.versions == {"n1": {}}
    assert sum(isinstance(act, Kill) for act in world.acts) == 2


def test_upgrade_stops_at_a_node_that_does_not_come_up_which_goes_back():
    world = World(3)
    world.refused.append(NEW)
    found = run(world, [package("upgrade", targets="all", at="2s")])
    assert world.is_whole and [*world.versions.values()] == [{}]
    assert (found[0][1].state, found[0][1].why) == ("skipped", "it does not start")


def test_way_back_stops_at_a_node_that_does_not_come_up_and_all_stay_upgraded():
    world = World(3)
    world.refused.append({})
    found = run(world, [package("upgrade", targets="all", at="2s", duration="5s")], 60 * SECOND)
    assert world.is_whole and world.versions == dict.fromkeys(world.nodes, NEW)
    assert [op.f for op, _ in found] == ["upgrade"] * 3 + ["roll-back"] * 2
    assert (found[3][1].targets, found[3][1].why) == ((), "it does not start")
