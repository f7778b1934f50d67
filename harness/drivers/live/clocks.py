"""Clocks and timers of a process: monotonic nanoseconds since an origin that a run's processes
share, and timers by name.

A node's clock can be made to jump, as wall clocks do, by its control file: 24 bytes, of which it
reads an offset, the delta and the period of a strobe. Programs of others read the same words
(program_clocks.py).
"""

from __future__ import annotations

import time
from asyncio import AbstractEventLoop, TimerHandle
from collections.abc import Callable
from pathlib import Path

from weaklink.harness.base.durations import MS, SECOND, Nanos
from weaklink.harness.drivers.live.control_file import mapped, set_words

FILE = "clock"  # its name, in a node's folder
OFFSET, DELTA, PERIOD = 0, 1, 2  # places of its words
STILL = 2 * SECOND  # without a look at its clock, and a controller has stood still


class Clock:
    """Nanoseconds since `origin`, a reading of the machine's monotonic clock."""

    def __init__(self, origin: Nanos = 0) -> None:
        self.origin = origin

    def now(self) -> Nanos:
        """What this clock shows."""
        return time.monotonic_ns() - self.origin

    def true(self) -> Nanos:
        """Nanoseconds since the origin."""
        return time.monotonic_ns() - self.origin


class RunClock(Clock):
    """A run's time, for a controller that reads it several times a second from `begin` on. While
    the controller stands still (SIGSTOP, a machine that has no time for it) this clock does, too:
    answers that wait for it meanwhile are not late, and no time limit is over."""

    def __init__(self) -> None:
        super().__init__()
        self.stood: Nanos = 0  # for how long it has stood still
        self._read: Nanos | None = None
        self._asleep: Nanos = 0

    def begin(self, origin: Nanos) -> None:
        """Count from this reading of the monotonic clock on."""
        self.origin, self._read, self._asleep = origin, time.monotonic_ns(), _asleep()

    def now(self) -> Nanos:
        now = time.monotonic_ns()
        if self._read is not None:
            since, self._read = now - self._read, now
            if since > STILL:
                self.stood += since
                self.origin += since
        return now - self.origin

    def true(self) -> Nanos:
        return self.now()

    def missed(self) -> Nanos:
        """For how long the controller stood still, or the whole machine was asleep."""
        return self.stood + _asleep() - self._asleep


def _asleep() -> Nanos:
    """For how long the machine has been suspended, which the monotonic clock does not count."""
    if not hasattr(time, "CLOCK_BOOTTIME"):
        return 0
    return time.clock_gettime_ns(time.CLOCK_BOOTTIME) - time.monotonic_ns()


class NodeClock(Clock):
    """A clock that shows `ahead` ns more than true time, and what its control file says on top."""

    def __init__(self) -> None:
        super().__init__()
        self.ahead: Nanos = 0
        self._words = memoryview(bytes(24)).cast("q")

    def obey(self, path: Path) -> None:
        """Read this control file from now on."""
        self._words = mapped(path, 3)

    def due(self) -> Nanos:
        """The time that the clock would show if nobody had touched it."""
        return self.true() + self.ahead

    def now(self) -> Nanos:
        true = time.monotonic_ns()
        words = self._words
        shown = true - self.origin + self.ahead + words[OFFSET]
        period = words[PERIOD]
        return shown + words[DELTA] if period and true // period % 2 else shown


def set_clock(path: str, offset: Nanos, delta: Nanos, period: Nanos) -> None:
    """Write a clock's control file."""
    set_words(path, [(PERIOD, 0), (OFFSET, offset), (DELTA, delta), (PERIOD, period)])


class _Timer:
    """`due` is -1 when it is not set; `armed` is when the loop will look at it, or -1."""

    __slots__ = ("armed", "due", "handle")

    def __init__(self) -> None:
        self.due = self.armed = -1
        self.handle: TimerHandle | None = None


class Timers:
    """The timers of one core, in true time. None fires early, nor after it was replaced, cancelled
    or closed.

    A timer that is cancelled or put off leaves the loop's own where it is: a time limit set and
    cancelled for each of thousands of operations a second costs next to nothing.
    """

    def __init__(
        self, loop: AbstractEventLoop, clock: Clock, fire: Callable[[str, Nanos], None]
    ) -> None:
        self._loop = loop
        self._clock = clock
        self._fire = fire
        self._timers: dict[str, _Timer] = {}

    def set(self, name: str, delay: Nanos) -> None:
        """Fire `name` after `delay` ns, in place of an earlier timer of that name."""
        timer = self._timers.get(name)
        if timer is None:
            timer = self._timers[name] = _Timer()
        timer.due = self._clock.true() + delay
        if timer.armed < 0 or timer.due < timer.armed:
            self._arm(name, timer, delay)

    def cancel(self, name: str) -> None:
        """Cancel the timer `name`, if it is set."""
        timer = self._timers.get(name)
        if timer is not None:
            timer.due = -1

    def close(self) -> None:
        """Cancel all timers, and set no more."""
        for timer in self._timers.values():
            if timer.handle is not None:
                timer.handle.cancel()
        self._timers.clear()

    def _arm(self, name: str, timer: _Timer, delay: Nanos) -> None:
        if timer.handle is not None:
            timer.handle.cancel()
        timer.armed = timer.due
        timer.handle = self._loop.call_later(delay / SECOND, self._ring, name, timer)

    def _ring(self, name: str, timer: _Timer) -> None:
        timer.armed, timer.handle = -1, None
        if timer.due < 0:
            del self._timers[name]
            return
        now = self._clock.true()
        if now < timer.due:  # put off; or the loop, which counts in whole milliseconds, is early
            self._arm(name, timer, max(timer.due - now, MS))
            return
        timer.due = -1
        self._fire(name, self._clock.now())
        if timer.due < 0 and self._timers.get(name) is timer:
            del self._timers[name]
