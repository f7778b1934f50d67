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
from weaklink.harness.drivers.live.control_file import map_slots, write_slots

CLOCK_CONTROL_FILE = "clock"  # its name, in a node's folder
OFFSET_SLOT, STROBE_DELTA_SLOT, STROBE_PERIOD_SLOT = 0, 1, 2  # places of its words
STALL_THRESHOLD = 2 * SECOND  # without a look at its clock, and a controller has stood still


class MonotonicClock:
    """Nanoseconds since `origin`, a reading of the machine's monotonic clock."""

    def __init__(self, origin: Nanos = 0) -> None:
        self.origin = origin

    def now(self) -> Nanos:
        """What this clock shows."""
        return time.monotonic_ns() - self.origin

    def true_time(self) -> Nanos:
        """Nanoseconds since the origin."""
        return time.monotonic_ns() - self.origin


class ControllerClock(MonotonicClock):
    """A run's time, for a controller that reads it several times a second from `start` on. While
    the controller stands still (SIGSTOP, a machine that has no time for it) this clock does, too:
    answers that wait for it meanwhile are not late, and no time limit is over."""

    def __init__(self) -> None:
        super().__init__()
        self.stalled_time: Nanos = 0  # for how long it has stood still
        self._last_reading: Nanos | None = None
        self._suspended_at_start: Nanos = 0

    def start(self, origin: Nanos) -> None:
        """Count from this reading of the monotonic clock on."""
        self.origin, self._last_reading, self._suspended_at_start = (
            origin,
            time.monotonic_ns(),
            _read_suspended_time(),
        )

    def now(self) -> Nanos:
        now = time.monotonic_ns()
        if self._last_reading is not None:
            elapsed, self._last_reading = now - self._last_reading, now
            if elapsed > STALL_THRESHOLD:
                self.stalled_time += elapsed
                self.origin += elapsed
        return now - self.origin

    def true_time(self) -> Nanos:
        return self.now()

    def missed_time(self) -> Nanos:
        """For how long the controller stood still, or the whole machine was asleep."""
        return self.stalled_time + _read_suspended_time() - self._suspended_at_start


def _read_suspended_time() -> Nanos:
    """For how long the machine has been suspended, which the monotonic clock does not count."""
    if not hasattr(time, "CLOCK_BOOTTIME"):
        return 0
    return time.clock_gettime_ns(time.CLOCK_BOOTTIME) - time.monotonic_ns()


class SkewedNodeClock(MonotonicClock):
    """A clock that shows `base_offset` ns more than true time, and what its control file says on top."""

    def __init__(self) -> None:
        super().__init__()
        self.base_offset: Nanos = 0
        self._slots = memoryview(bytes(24)).cast("q")

    def attach_control_file(self, path: Path) -> None:
        """Read this control file from now on."""
        self._slots = map_slots(path, 3)

    def unskewed_time(self) -> Nanos:
        """The time that the clock would show if nobody had touched it."""
        return self.true_time() + self.base_offset

    def now(self) -> Nanos:
        monotonic = time.monotonic_ns()
        slots = self._slots
        skewed = monotonic - self.origin + self.base_offset + slots[OFFSET_SLOT]
        period = slots[STROBE_PERIOD_SLOT]
        return skewed + slots[STROBE_DELTA_SLOT] if period and monotonic // period % 2 else skewed


def write_clock_fault(path: str, offset: Nanos, delta: Nanos, period: Nanos) -> None:
    """Write a clock's control file."""
    write_slots(
        path,
        [
            (STROBE_PERIOD_SLOT, 0),
            (OFFSET_SLOT, offset),
            (STROBE_DELTA_SLOT, delta),
            (STROBE_PERIOD_SLOT, period),
        ],
    )


class _TimerState:
    """`deadline` is -1 when it is not set; `armed_deadline` is when the loop will look at it, or -1."""

    __slots__ = ("armed_deadline", "deadline", "handle")

    def __init__(self) -> None:
        self.deadline = self.armed_deadline = -1
        self.handle: TimerHandle | None = None


class NamedTimers:
    """The timers of one core, in true time. None fires early, nor after it was replaced, cancelled
    or closed.

    A timer that is cancelled or put off leaves the loop's own where it is: a time limit set and
    cancelled for each of thousands of operations a second costs next to nothing.
    """

    def __init__(
        self, loop: AbstractEventLoop, clock: MonotonicClock, on_timer: Callable[[str, Nanos], None]
    ) -> None:
        self._loop = loop
        self._clock = clock
        self._on_timer = on_timer
        self._timers: dict[str, _TimerState] = {}

    def set(self, name: str, delay: Nanos) -> None:
        """Fire `name` after `delay` ns, in place of an earlier timer of that name."""
        timer = self._timers.get(name)
        if timer is None:
            timer = self._timers[name] = _TimerState()
        timer.deadline = self._clock.true_time() + delay
        if timer.armed_deadline < 0 or timer.deadline < timer.armed_deadline:
            self._arm(name, timer, delay)

    def cancel(self, name: str) -> None:
        """Cancel the timer `name`, if it is set."""
        timer = self._timers.get(name)
        if timer is not None:
            timer.deadline = -1

    def close(self) -> None:
        """Cancel all timers, and set no more."""
        for timer in self._timers.values():
            if timer.handle is not None:
                timer.handle.cancel()
        self._timers.clear()

    def _arm(self, name: str, timer: _TimerState, delay: Nanos) -> None:
        if timer.handle is not None:
            timer.handle.cancel()
        timer.armed_deadline = timer.deadline
        timer.handle = self._loop.call_later(delay / SECOND, self._on_wakeup, name, timer)

    def _on_wakeup(self, name: str, timer: _TimerState) -> None:
        timer.armed_deadline, timer.handle = -1, None
        if timer.deadline < 0:
            del self._timers[name]
            return
        now = self._clock.true_time()
        # put off; or the loop, which counts in whole milliseconds, is early
        if now < timer.deadline:
            self._arm(name, timer, max(timer.deadline - now, MS))
            return
        timer.deadline = -1
        self._on_timer(name, self._clock.now())
        if timer.deadline < 0 and self._timers.get(name) is timer:
            del self._timers[name]
