"""Tests of clock faults: their targets, their offsets, and resetting them."""

from __future__ import annotations

from random import Random

import pytest

from tests.support.fakes.nemesis_cluster import (
    FakeFaultCluster,
    make_fault_package,
    run_fault_packages,
)
from tests.support.options import option_errors
from weaklink.harness.base.durations import MS, SECOND
from weaklink.nemesis.actions import BumpClock, ResetClock, StrobeClock
from weaklink.nemesis.faults.clock import ClockJump, ClockNemesis, ClockStrobe


def test_bumped_clock_is_reset_at_the_end() -> None:
    cluster = FakeFaultCluster(3)
    fault = ClockNemesis(ClockJump(-2 * SECOND))
    installed = cluster.inject_fault(fault, "bump-clock", ["n2"])
    assert (installed.state, installed.targets, installed.description) == (
        "installed",
        ("n2",),
        "n2 -2 s",
    )
    assert installed.evidence == {"moved_ms": 5}
    healed = cluster.inject_fault(fault, "reset-clock")
    assert (healed.state, healed.targets, healed.evidence) == ("healed", ("n2",), {"off_ms": 5})
    assert cluster.actions == [BumpClock("n2", -2 * SECOND), ResetClock("n2")] and cluster.is_healed


def test_strobe_reports_delta_and_period() -> None:
    cluster = FakeFaultCluster(3)
    fault = ClockNemesis(ClockStrobe(200 * MS, 10 * MS))
    assert (
        cluster.inject_fault(fault, "strobe-clock", ["n1"]).description
        == "n1 +200 ms every other 10 ms"
    )
    assert cluster.actions == [StrobeClock("n1", 200 * MS, 10 * MS)]


def test_clock_bumped_by_another_package_is_skipped() -> None:
    cluster = FakeFaultCluster(3)
    first = ClockNemesis(ClockJump(SECOND))
    second = ClockNemesis(ClockJump(MS))
    cluster.inject_fault(first, "bump-clock", ["n1"])
    assert cluster.inject_fault(second, "bump-clock", ["n1"]).reason == "n1's clock is already off"
    assert cluster.inject_fault(second, "bump-clock", "all").targets == ("n2", "n3")
    assert (
        cluster.inject_fault(first, "bump-clock", "one").reason
        == "too few nodes are available for one"
    )
    assert cluster.inject_fault(second, "reset-clock").targets == ("n2", "n3")
    assert cluster.node_faults.active == {("n1", "clock")}


def test_clock_is_reset_even_if_node_is_down() -> None:
    cluster = FakeFaultCluster(3)
    fault = ClockNemesis(ClockJump(SECOND))
    cluster.inject_fault(fault, "bump-clock", ["n1"])
    cluster.up.discard("n1")
    assert cluster.inject_fault(fault, "bump-clock", ["n1"]).state == "skipped"
    assert (
        cluster.inject_fault(fault, "reset-clock").state == "healed"
        and not cluster.node_faults.active
    )


def test_default_jumps_follow_jepsen_distribution() -> None:
    jumps = [ClockJump().sample(Random(seed)) for seed in range(200)]
    assert all(4 * MS <= abs(jump) <= 262_144 * MS for jump in jumps)
    assert sum(jump < 0 for jump in jumps) in range(70, 130)
    assert sum(abs(jump) < 1024 * MS for jump in jumps) in range(70, 130)


def test_jitter_is_around_the_jump() -> None:
    jump = ClockJump(-2 * SECOND, SECOND)
    assert all(-3 * SECOND <= jump.sample(Random(seed)) <= -SECOND for seed in range(50))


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
    assert option_errors(make_fault_package, fault, **{option: value}) == [(option, code)]


@pytest.mark.parametrize("fault", ["bump-clock", "strobe-clock"])
def test_all_clocks_are_reset_at_end_of_run(fault: str) -> None:
    cluster = FakeFaultCluster(5)
    reports = run_fault_packages(
        cluster, [make_fault_package(fault, targets=["one", "all", "leader"], interval="2s")]
    )
    assert cluster.is_healed and sum(report.state == "installed" for _, report in reports) > 5
