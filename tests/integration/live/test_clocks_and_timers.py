"""Tests that the run clock excludes controller stalls, so that nodes are not blamed for them."""

from __future__ import annotations

from types import SimpleNamespace

import pytest

from weaklink.harness.base.durations import MS, SECOND
from weaklink.harness.drivers.live.clocks import clocks_and_timers


class FakeSystemClocks:
    """A fake monotonic clock, and a boot clock that also counts `suspended_ns`."""

    def __init__(self, monkeypatch: pytest.MonkeyPatch) -> None:
        self.now = self.suspended_ns = 0
        fake = SimpleNamespace(
            monotonic_ns=lambda: self.now,
            clock_gettime_ns=lambda clock_id: self.now + self.suspended_ns,
            CLOCK_BOOTTIME=7,
        )
        monkeypatch.setattr(clocks_and_timers, "time", fake)


def test_run_clock_excludes_controller_stalls(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    system_clocks = FakeSystemClocks(monkeypatch)
    clock = clocks_and_timers.ControllerClock()
    system_clocks.now = 60 * SECOND  # Time spent starting the nodes is not a stall.
    clock.start(system_clocks.now)
    system_clocks.now += 250 * MS
    assert (clock.now(), clock.missed_time()) == (250 * MS, 0)
    system_clocks.now += 8 * SECOND
    assert (clock.now(), clock.missed_time()) == (250 * MS, 8 * SECOND)
    system_clocks.now += 250 * MS
    assert clock.now() == 500 * MS


def test_run_clock_detects_system_suspend(monkeypatch: pytest.MonkeyPatch) -> None:
    system_clocks = FakeSystemClocks(monkeypatch)
    system_clocks.suspended_ns = 3600 * SECOND  # Suspended before the run.
    clock = clocks_and_timers.ControllerClock()
    clock.start(0)
    system_clocks.suspended_ns += 8 * SECOND
    assert (clock.now(), clock.missed_time()) == (0, 8 * SECOND)
