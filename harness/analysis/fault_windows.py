"""Find the periods of a run in which a fault may explain an error."""

from __future__ import annotations

from weaklink.harness.analysis.fault_intervals import find_disturbed_periods
from weaklink.harness.base.durations import SECOND, Nanos
from weaklink.harness.history.history import History

DEFAULT_RECOVERY_TIME = 5 * SECOND


class FaultWindows:
    """The periods from the start of each fault until the recovery time has passed after its end.

    Args:
        history: The history with the faults.
        recovery_time: The plan's `recovery_time` in nanoseconds, or None if it sets none.
    """

    def __init__(self, history: History, recovery_time: Nanos | None) -> None:
        grace = DEFAULT_RECOVERY_TIME if recovery_time is None else recovery_time
        self._windows = [(start, end + grace) for start, end in find_disturbed_periods(history)]

    def overlaps(self, start: Nanos, end: Nanos) -> bool:
        """Return whether the period from `start` to `end`, in nanoseconds, overlaps a window."""
        return any(start <= closed and opened <= end for opened, closed in self._windows)
