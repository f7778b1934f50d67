"""The terms in which plans, drivers and reports describe a run's performance."""

from __future__ import annotations

from array import array
from bisect import bisect_right
from collections.abc import Sequence
from enum import StrEnum

from weaklink.harness.base.durations import Nanos
from weaklink.harness.history.node_state import NodeId


class RunPhase(StrEnum):
    """A part of a run, relative to its faults. `ALL` consists of the other three."""

    BEFORE = "before"  # Before the first fault. A run without faults has no other phase.
    DURING = "during"  # While any fault is being injected, active or being healed.
    AFTER = "after"  # Between faults, and after the last one.
    ALL = "all"


class MessageCounters:
    """Readings of how many messages had been sent, in total and by each of `replicas`."""

    def __init__(self, replicas: Sequence[NodeId]) -> None:
        self.replicas = replicas
        self._times = array("q")
        self._totals = array("q")
        self._sent = array("q")  # For each reading, one count per replica.

    def record(self, time: Nanos, total: int, by_replica: list[int]) -> None:
        """Add a reading, which must not be earlier than the previous one."""
        self._times.append(time)
        self._totals.append(total)
        self._sent.fromlist(by_replica)

    def count_until(self, time: Nanos, replica: NodeId | None = None) -> int:
        """Return a replica's count, or else the total, at the last reading up to `time`."""
        reading = bisect_right(self._times, time) - 1
        if reading < 0:
            return 0
        if replica is None:
            return self._totals[reading]
        return self._sent[reading * len(self.replicas) + self.replicas.index(replica)]
