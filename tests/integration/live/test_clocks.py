"""A run's clock stands still while its controller does, so that nobody is blamed for that time."""

from __future__ import annotations

from types import SimpleNamespace

import pytest

from weaklink.harness.base.durations import MS, SECOND
from weaklink.harness.drivers.live import clocks


class Machine:
    """Its monotonic clock, and how much more the one shows that counts while it is asleep."""

    def __init__(self, monkeypatch: pytest.MonkeyPatch) -> None:
        self.now = self.asleep = 0
        fake = SimpleNamespace(
            monotonic_ns=lambda: self.now,
            clock_gettime_ns=lambda which: self.now + self.asleep,
            CLOCK_BOOTTIME=7,
        )
        monkeypatch.setattr(clocks, "time", fake)


def test_time_in_which_the_controller_stood_still_is_left_out(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    machine = Machine(monkeypatch)
    clock = clocks.RunClock()
    machine.now = 60 * SECOND  # until all nodes are ready nobody looks
    clock.begin(machine.now)
    machine.now += 250 * MS
    assert (clock.now(), clock.missed()) == (250 * MS, 0)
    machine.now += 8 * SECOND
    assert (clock.now(), clock.missed()) == (250 * MS, 8 * SECOND)
    machine.now += 250 * MS
    assert clock.now() == 500 * MS


def test_time_in_which_the_machine_was_asleep_is_known(monkeypatch: pytest.MonkeyPatch) -> None:
    machine = Machine(monkeypatch)
    machine.asleep = 3600 * SECOND  # before the run
    clock = clocks.RunClock()
    clock.begin(0)
    machine.asleep += 8 * SECOND
    assert (clock.now(), clock.missed()) == (0, 8 * SECOND)
