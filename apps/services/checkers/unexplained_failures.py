"""Assess the failed requests and queries that lie outside all fault windows."""

from __future__ import annotations

from weaklink.harness.base.durations import Nanos
from weaklink.nemesis.recorded.windows import FaultWindows

LIVE_TIMEOUT_SHARE = 0.01  # Allowed outside all windows, in addition to the timeouts of one stall.


def measure_time_since_fault(windows: FaultWindows, time: Nanos) -> Nanos:
    """Return how long before `time` the last fault ended, or 0 if none has, in nanoseconds."""
    return min((time - end for _, end in windows.faults if end <= time), default=0)
