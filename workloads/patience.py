"""Tell a system that is slow from one that is dead, by waiting longer than its clients would.

The service check uses this for its last attempt. The rules are in docs/recovery.md.
"""

from __future__ import annotations

from collections import defaultdict, deque
from statistics import median_low

from weaklink.harness.base.durations import SECOND, Nanos
from weaklink.harness.clients.served import classify_operation
from weaklink.harness.generator.script import Script, tell_driver
from weaklink.harness.history.history import Call
from weaklink.harness.interfaces.driver import ExtendTimeoutsCommand

PATIENT_TIMEOUT = 10 * SECOND  # Nobody would call a server alive that is slower when it is idle.
TIMEOUT_FACTOR = 3  # A timeout is this multiple of the slowest operation, whose latency varies.
RECENT_LATENCIES = 5  # The median of these ignores a cold start, or the wait for a backlog.


class Patience:
    """Measures the latency of an idle system, and extends the timeouts of a live run's clients.

    Attributes:
        min_timeout: The shortest timeout that any request gets outside a patient attempt.
        is_active: Whether a patient attempt is in progress.
    """

    def __init__(self) -> None:
        self.min_timeout: Nanos = 0
        self.is_active = False
        self._latencies = defaultdict[str, deque[Nanos]](lambda: deque(maxlen=RECENT_LATENCIES))

    @property
    def slowest_latency(self) -> Nanos:
        """The typical latency of the slowest kind of operation, while no other request competes."""
        return max(map(median_low, self._latencies.values()), default=0)

    def record(self, call: Call) -> None:
        """Note the latency of a request that the system has served."""
        self._latencies[classify_operation(call.invoke)].append(call.end_time - call.invoke.time)

    def extend_timeouts(self, timeout: Nanos) -> Script[None]:
        """Give each later request at least this long, and end any patient attempt."""
        self.is_active = False
        self.min_timeout = max(self.min_timeout, timeout)
        yield tell_driver(ExtendTimeoutsCommand(self.min_timeout))

    def begin(self, timeout: Nanos = PATIENT_TIMEOUT) -> Script[None]:
        """Let each request take `timeout`, until `end` or `extend_timeouts` is called."""
        self.is_active = True
        self._latencies.clear()  # The system may have become slower.
        yield tell_driver(ExtendTimeoutsCommand(max(timeout, self.min_timeout)))

    def end(self) -> Script[None]:
        """End any patient attempt, with a timeout that suits the latency which it has measured."""
        if self.is_active:
            needed = min(TIMEOUT_FACTOR * self.slowest_latency, PATIENT_TIMEOUT)
            yield from self.extend_timeouts(needed)
