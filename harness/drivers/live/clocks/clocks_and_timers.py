"""Clocks and named timers for the processes of a live run.

Times are monotonic nanoseconds since an origin that all processes of the run share.

A node's clock can be made to jump like a wall clock. Its 24-byte control file holds an offset, and
the delta and period of a strobe. External programs read the same slots (see faketime.py).
"""

from __future__ import annotations

import time
from asyncio import AbstractEventLoop, BaseEventLoop, TimerHandle
from collections.abc import Callable
from pathlib import Path

from weaklink.harness.base.durations import MS, SECOND, Nanos
from weaklink.harness.drivers.live.processes.shared_int_array import map_slots, write_slots

CLOCK_CONTROL_FILE = "clock"  # In the node's directory.
OFFSET_SLOT = 0
STROBE_DELTA_SLOT = 1
STROBE_PERIOD_SLOT = 2
STALL_THRESHOLD = 2 * SECOND  # A longer gap between readings means that the controller stalled.


class MonotonicClock:
    """A clock that counts nanoseconds since `origin`, a reading of the system's monotonic clock."""

    def __init__(self, origin: Nanos = 0) -> None:
        self.origin = origin

    def now(self) -> Nanos:
        """Return the time that this clock shows, including any injected skew."""
        return time.monotonic_ns() - self.origin

    def true_time(self) -> Nanos:
        """Return the nanoseconds since `origin`, unaffected by clock faults."""
        return time.monotonic_ns() - self.origin


class ControllerClock(MonotonicClock):
    """The run's clock, which stops while the controller is stalled.

    The controller must read it several times a second after `start`. A longer gap, for example from
    SIGSTOP or an overloaded machine, is not counted. Responses that arrived during the gap are
    therefore not late, and no time limit expires in it.
    """

    def __init__(self) -> None:
        super().__init__()
        self.stalled_time: Nanos = 0  # The total of the gaps that were not counted.
        self.stalls: list[tuple[Nanos, Nanos]] = []  # Their bounds, on the monotonic clock.
        self._last_reading: Nanos | None = None
        self._suspended_at_start: Nanos = 0

    def start(self, origin: Nanos) -> None:
        """Start counting from `origin`, a reading of the monotonic clock, and detect stalls."""
        self.origin = origin
        self._last_reading = time.monotonic_ns()
        self._suspended_at_start = _read_suspended_time()

    def now(self) -> Nanos:
        """Return the nanoseconds since the run started, excluding stalls of the controller."""
        now = time.monotonic_ns()
        if self._last_reading is not None:
            elapsed = now - self._last_reading
            self._last_reading = now
            if elapsed > STALL_THRESHOLD:
                self.stalled_time += elapsed
                self.stalls.append((now - elapsed, now))
                self.origin += elapsed
        return now - self.origin

    def true_time(self) -> Nanos:
        """Return `now()`, because clock faults never affect the controller."""
        return self.now()

    def missed_time(self) -> Nanos:
        """Return how long the controller was stalled or the machine suspended since `start`."""
        return self.stalled_time + _read_suspended_time() - self._suspended_at_start


def _read_suspended_time() -> Nanos:
    """Return how long the machine has been suspended, which the monotonic clock omits."""
    if not hasattr(time, "CLOCK_BOOTTIME"):
        return 0
    return time.clock_gettime_ns(time.CLOCK_BOOTTIME) - time.monotonic_ns()


class SkewedNodeClock(MonotonicClock):
    """A node's clock: true time plus `base_offset` plus the skew in its control file."""

    def __init__(self) -> None:
        super().__init__()
        self.base_offset: Nanos = 0
        self._slots = memoryview(bytes(24)).cast("q")

    def attach_control_file(self, path: Path) -> None:
        """Take the clock's skew from this control file from now on."""
        self._slots = map_slots(path, 3)

    def unskewed_time(self) -> Nanos:
        """Return the time that the clock would show without clock faults."""
        return self.true_time() + self.base_offset

    def now(self) -> Nanos:
        """Return the time that the node sees, in nanoseconds, including injected clock faults."""
        monotonic = time.monotonic_ns()
        slots = self._slots
        skewed = monotonic - self.origin + self.base_offset + slots[OFFSET_SLOT]
        period = slots[STROBE_PERIOD_SLOT]
        return skewed + slots[STROBE_DELTA_SLOT] if period and monotonic // period % 2 else skewed


def write_clock_fault(path: str, offset: Nanos, delta: Nanos, period: Nanos) -> None:
    """Write a clock fault to the control file at `path`, from which a node reads its skew.

    The node's clock is shifted by `offset`. If `period` is not 0, the clock also strobes: the shift
    alternates between `offset` and `offset + delta`, and changes once per `period`.
    """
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
    """The state of one named timer.

    Attributes:
        deadline: When the timer is due, or -1 if it is not set.
        armed_deadline: When the event loop will next check the timer, or -1 if it will not.
    """

    __slots__ = ("armed_deadline", "deadline", "handle")

    def __init__(self) -> None:
        self.deadline = self.armed_deadline = -1
        self.handle: TimerHandle | None = None


class NamedTimers:
    """The timers of one state machine. They run in true time, unaffected by clock faults.

    A timer never fires early, or after it was replaced, cancelled or closed.

    Cancelling or postponing a timer leaves the event loop's timer in place. Setting and cancelling
    a timeout for each of thousands of operations per second is therefore cheap.
    """

    def __init__(
        self, loop: AbstractEventLoop, clock: MonotonicClock, on_timer: Callable[[str, Nanos], None]
    ) -> None:
        self._loop = loop
        self._clock = clock
        self._on_timer = on_timer
        self._timers: dict[str, _TimerState] = {}
        # uvloop rounds a delay to the nearest millisecond. Rounding up avoids waking too early.
        self._margin = 0 if isinstance(loop, BaseEventLoop) else MS // 2

    def set(self, name: str, delay: Nanos) -> None:
        """Fire `name` after `delay` nanoseconds, replacing any timer with that name."""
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
        """Cancel all timers. The caller must not set new ones."""
        for timer in self._timers.values():
            if timer.handle is not None:
                timer.handle.cancel()
        self._timers.clear()

    def _arm(self, name: str, timer: _TimerState, delay: Nanos) -> None:
        """Ask the event loop to check a timer after `delay`, replacing any earlier request."""
        if timer.handle is not None:
            timer.handle.cancel()
        timer.armed_deadline = timer.deadline
        if delay:
            delay += self._margin
        timer.handle = self._loop.call_later(delay / SECOND, self._on_wakeup, name, timer)

    def _on_wakeup(self, name: str, timer: _TimerState) -> None:
        """Handle the event loop's callback for the timer `name`.

        The timer fires if its deadline has passed. A timer that is not due yet is scheduled again.
        A cancelled timer is removed.
        """
        timer.armed_deadline = -1
        timer.handle = None
        if timer.deadline < 0:
            del self._timers[name]
            return
        now = self._clock.true_time()
        # The timer was postponed, or the loop woke early because it has millisecond resolution.
        if now < timer.deadline:
            self._arm(name, timer, max(timer.deadline - now, MS - self._margin))
            return
        timer.deadline = -1
        self._on_timer(name, self._clock.now())
        if timer.deadline < 0 and self._timers.get(name) is timer:
            del self._timers[name]
