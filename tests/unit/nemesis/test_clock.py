"""Faults of clocks: whose jump how far, and that each package resets what it moved."""

from __future__ import annotations

from random import Random

import pytest

from tests.support.fakes.fault_cluster import World, package, run
from tests.support.options import option_errors
from weaklink.harness.base.durations import MS, SECOND
from weaklink.harness.contracts.nemesis import BumpClock, ResetClock, StrobeClock
from weaklink.nemesis.clock import Clocks, Jump, Strobe


def test_bumped_clock_is_reset_at_the_end() -> None:
    world, fault = World(3), Clocks(Jump(-2 * SECOND))
    begun = world.do(fault, "bump-clock", ["n2"])
    assert (begun.state, begun.targets, begun.shape) == ("installed", ("n2",), "n2 -2 s")
    assert begun.proof == {"moved_ms": 5}
    ended = world.do(fault, "reset-clock")
    assert (ended.state, ended.targets, ended.proof) == ("healed", ("n2",), {"off_ms": 5})
    assert world.acts == [BumpClock("n2", -2 * SECOND), ResetClock("n2")] and world.is_whole


def test_strobe_says_how_far_and_how_often() -> None:
    world, fault = World(3), Clocks(Strobe(200 * MS, 10 * MS))
    assert world.do(fault, "strobe-clock", ["n1"]).shape == "n1 +200 ms every other 10 ms"
    assert world.acts == [StrobeClock("n1", 200 * MS, 10 * MS)]


def test_clocks_that_another_package_has_moved_are_left_to_that() -> None:
    world, first, second = World(3), Clocks(Jump(SECOND)), Clocks(Jump(MS))
    world.do(first, "bump-clock", ["n1"])
    assert world.do(second, "bump-clock", ["n1"]).why == "n1's clock is already off"
    assert world.do(second, "bump-clock", "all").targets == ("n2", "n3")
    assert world.do(first, "bump-clock", "one").why == "no node is left to be hit"
    assert world.do(second, "reset-clock").targets == ("n2", "n3")
    assert world.ills.now == {("n1", "clock")}


def test_node_that_is_down_has_its_clock_reset_all_the_same() -> None:
    world, fault = World(3), Clocks(Jump(SECOND))
    world.do(fault, "bump-clock", ["n1"])
    world.up.discard("n1")
    assert world.do(fault, "bump-clock", ["n1"]).state == "skipped"
    assert world.do(fault, "reset-clock").state == "healed" and not world.ills.now


def test_jumps_without_an_option_are_jepsens_and_go_both_ways() -> None:
    jumps = [Jump().draw(Random(seed)) for seed in range(200)]
    assert all(4 * MS <= abs(jump) <= 262_144 * MS for jump in jumps)
    assert sum(jump < 0 for jump in jumps) in range(70, 130)
    assert sum(abs(jump) < 1024 * MS for jump in jumps) in range(70, 130)


def test_jitter_is_around_the_jump() -> None:
    jump = Jump(-2 * SECOND, SECOND)
    assert all(-3 * SECOND <= jump.draw(Random(seed)) <= -SECOND for seed in range(50))


@pytest.mark.parametrize(
    ("fault", "option", "value", "code"),
    [
        ("bump-clock", "jitter", "1s", "missing-key"),
        ("bump-clock", "delta", "soon", "invalid-value"),
        ("bump-clock", "delta", "-0s", "out-of-range"),
        ("strobe-clock", "period", "10us", "out-of-range"),
    ],
)
def test_invalid_option_is_rejected(fault: str, option: str, value: str, code: str) -> None:
    assert option_errors(package, fault, **{option: value}) == [(option, code)]


@pytest.mark.parametrize("fault", ["bump-clock", "strobe-clock"])
def test_all_clocks_are_right_at_the_end_of_a_plan(fault: str) -> None:
    world = World(5)
    found = run(world, [package(fault, targets=["one", "all", "leader"], interval="2s")])
    assert world.is_whole and sum(report.state == "installed" for _, report in found) > 5
