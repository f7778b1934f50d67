"""A command that an operator runs while clients go on."""

from __future__ import annotations

from tests.support.fakes.fault_cluster import World, package, run
from weaklink.harness.base.durations import SECOND
from weaklink.harness.contracts.nemesis import Finish, Kill, Run, Start


def test_other_faults_come_while_a_command_runs():
    world = World(3)
    faults = [
        package("exec", command=["migrate", "{n1}"], timeout="9s", at="2s"),
        package("kill", targets="n1", at="4s", duration="2s"),
    ]
    found = run(world, faults, 30 * SECOND)
    command = Run("run", ("migrate", "{n1}"), 9 * SECOND)
    assert world.acts == [command, Kill("n1"), Start("n1"), Finish("run")]
    assert [op.time // SECOND for op, _ in found[:4]] == [2, 4, 6, 11]


def test_command_that_runs_at_the_end_is_waited_for():
    world = World(3)
    run(world, [package("exec", at="2s")], 5 * SECOND)
    assert [type(act) for act in world.acts] == [Run, Finish]
