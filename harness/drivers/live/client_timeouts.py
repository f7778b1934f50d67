"""Decide for how much longer than its timeout a live client waits for an external system."""

from __future__ import annotations

from collections import deque

from weaklink.harness.base.durations import Nanos
from weaklink.harness.history.op import OK, Op

GROWING_READ = "elements"  # It returns a whole set, so it takes longer as the set grows.
RECENT_READS = 5  # The quickest of these was hardly held up by a fault.
GROWTH_FACTOR = 2  # A set cannot double between two reads, once it is large.


class TimeoutExtensions:
    """Keeps the timeouts of a run's requests above what the system needs when it is healthy.

    Args:
        timeout: The system's own timeout.

    Attributes:
        min_timeout: What each request gets at least.
    """

    def __init__(self, timeout: Nanos) -> None:
        self.min_timeout: Nanos = 0
        self._timeout = timeout
        self._read_latencies = deque[Nanos](maxlen=RECENT_READS)

    def find_extra_time(self, invocation: Op) -> Nanos:
        """Return the time that a request gets in addition to the system's timeout."""
        timeout = self.min_timeout
        if invocation.f == GROWING_READ:
            timeout = max(timeout, GROWTH_FACTOR * min(self._read_latencies, default=0))
        return max(0, timeout - self._timeout)

    def record(self, completion: Op, latency: Nanos) -> None:
        """Note how long a request has taken."""
        if completion.f == GROWING_READ and completion.type == OK:
            self._read_latencies.append(latency)
