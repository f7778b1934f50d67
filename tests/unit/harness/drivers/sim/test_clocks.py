"""Tests for simulated clocks: their readings and their effect on timers."""

from __future__ import annotations

import pytest
from hypothesis import given, strategies as st

from weaklink.harness.base.durations import MS, SECOND
from weaklink.harness.base.rng import random_stream
from weaklink.harness.drivers.sim.simulator import StateMachineSimulator
from weaklink.harness.drivers.sim.state import SimClient, SimClock, SimNetwork
from weaklink.harness.interfaces.state_machine import SetTimer


def test_default_clock_matches_true_time() -> None:
    assert SimClock().read(5 * SECOND) == 5 * SECOND
    assert SimClock().to_true_duration(5 * SECOND) == 5 * SECOND


def test_fast_clock_gains_time_and_fires_timers_early() -> None:
    fast = SimClock(offset=7, drift=0.25, since=SECOND)
    assert fast.read(SECOND) == SECOND + 7
    assert fast.read(5 * SECOND) == 6 * SECOND + 7
    assert fast.to_true_duration(5 * SECOND) == 4 * SECOND


def test_strobing_clock_is_ahead_in_alternate_periods() -> None:
    clock = SimClock(offset=5, delta=SECOND, period=10)
    assert [clock.read(true_time) - true_time for true_time in (0, 9, 10, 19, 20, 30)] == [
        5, 5, SECOND + 5, SECOND + 5, 5, SECOND + 5,
    ]  # fmt: skip
    assert clock.to_true_duration(5 * SECOND) == 5 * SECOND


@pytest.mark.slow
@given(st.integers(0, 10**12), st.integers(0, 10**10), st.floats(-0.5, 0.5))
def test_wait_advances_the_local_clock_by_the_delay(now: int, delay: int, drift: float) -> None:
    clock = SimClock(drift=drift)
    assert abs(clock.read(now + clock.to_true_duration(delay)) - clock.read(now) - delay) <= 3


class TimerRecorder:
    """A state machine that records the local time at which its timer fires."""

    def __init__(self) -> None:
        self.fired_at: list[int] = []

    def on_timer(self, name: str, now: int) -> tuple[()]:
        self.fired_at.append(now)
        return ()


def test_skewed_endpoint_sees_local_time_without_affecting_true_time() -> None:
    def never_called(_a: object, _b: object) -> None:
        raise AssertionError

    sim = StateMachineSimulator(
        SimNetwork(random_stream(1, "network"), 1, 1),
        random_stream(1, "disk"),
        1,
        never_called,
        never_called,
    )
    client = SimClient("c0", 1)
    client.state_machine = recorder = TimerRecorder()  # type: ignore[assignment]
    client.clock = SimClock(offset=-3 * MS, drift=-0.5)
    sim.apply_effects(client, [SetTimer("t", 10 * MS)])
    sim.run(10, [])
    assert sim.now == 20 * MS
    assert recorder.fired_at == [20 * MS - 3 * MS - 10 * MS]
