"""Find outages: periods in which clients were waiting and no operation succeeded."""

from __future__ import annotations

from bisect import bisect_left, bisect_right
from collections.abc import Sequence
from itertools import pairwise

from msgspec import Struct

from weaklink.harness.analysis.fault_intervals import FaultInterval
from weaklink.harness.base.durations import SECOND, Nanos
from weaklink.harness.history.history import History
from weaklink.harness.history.op import INVOKE, OK, Op

IDLE_THRESHOLD: Nanos = SECOND  # A longer gap without pending requests ends an outage.
OVERLAP_DIVISOR = 10  # An outage counts for a period if at least a tenth of it is in that period.


class Outage(Struct, frozen=True):
    """A period in which clients were waiting and no operation succeeded."""

    start: Nanos
    end: Nanos

    @property
    def length(self) -> Nanos:
        """The duration in nanoseconds."""
        return self.end - self.start


class _OutageTracker:
    """Finds outages incrementally, from client operations in time order."""

    __slots__ = ("last_completion", "outages", "waiting_processes", "waiting_since")

    def __init__(self) -> None:
        self.outages: list[Outage] = []
        self.waiting_since: Nanos | None = None
        self.last_completion: Nanos = 0
        self.waiting_processes: set[int | str] = set()

    def record(self, op: Op) -> None:
        """Update the list of outages with the next client invocation or completion."""
        if op.type == INVOKE:
            if (
                self.waiting_since is not None
                and not self.waiting_processes
                and op.time - self.last_completion > IDLE_THRESHOLD
            ):
                self.outages.append(Outage(self.waiting_since, self.last_completion))
                self.waiting_since = None
            self.waiting_processes.add(op.process)
            self.waiting_since = op.time if self.waiting_since is None else self.waiting_since
            return
        self.waiting_processes.discard(op.process)
        self.last_completion = op.time
        if op.type == OK and self.waiting_since is not None:
            self.outages.append(Outage(self.waiting_since, op.time))
            self.waiting_since = op.time if self.waiting_processes else None

    def finish(self, end: Nanos) -> list[Outage]:
        """Return all outages. One that is still open is closed at `end`, the end of the history."""
        if self.waiting_since is None:
            return self.outages
        return [
            *self.outages,
            Outage(self.waiting_since, end if self.waiting_processes else self.last_completion),
        ]


def find_outages(history: History) -> list[Outage]:
    """Return the gaps between successful operations, in time order.

    Periods in which no client had a pending request are excluded. The last outage may last to the
    end of the history.
    """
    tracker = _OutageTracker()
    for op in _client_ops_by_time(history):
        tracker.record(op)
    return tracker.finish(_history_end(history))


def find_outages_by_f(history: History) -> dict[str, list[Outage]]:
    """Return the outages of each operation type `f`, sorted by `f`."""
    trackers: dict[str, _OutageTracker] = {}
    for op in _client_ops_by_time(history):
        trackers.setdefault(op.f, _OutageTracker()).record(op)
    end = _history_end(history)
    return {f: trackers[f].finish(end) for f in sorted(trackers)}


def longest_outage(outages: Sequence[Outage], start: Nanos, end: Nanos) -> Outage:
    """Return the longest outage of which at least 10% lies between `start` and `end`.

    `outages` must be in time order. If none qualifies, the result has length 0.
    """
    first = bisect_left(outages, start, key=lambda o: o.end)
    stop = bisect_left(outages, end, key=lambda o: o.start)
    overlapping = [
        o
        for o in outages[first:stop]
        if OVERLAP_DIVISOR * (min(o.end, end) - max(o.start, start)) >= o.length
    ]
    return max(overlapping, key=lambda o: o.length, default=Outage(start, start))


class FaultImpact(Struct, frozen=True):
    """The longest outage of each operation type around the start and the end of a fault.

    `at_end` is None if the fault never ended. An outage that continues past the start or end of the
    next fault counts for that fault too.
    """

    fault: FaultInterval
    at_start: dict[str, Outage]
    at_end: dict[str, Outage] | None


def find_fault_impacts(history: History, faults: Sequence[FaultInterval]) -> list[FaultImpact]:
    """Return the longest outages around the start and the end of each fault.

    They are computed for each operation type, over the period from the fault's start (or end) until
    the next start or end of any fault.
    """
    outages_by_f = find_outages_by_f(history)
    boundaries = sorted({time for fault in faults for time in (fault.start, fault.end)})

    def longest_after(time: Nanos) -> dict[str, Outage]:
        i = bisect_right(boundaries, time)
        until = boundaries[i] if i < len(boundaries) else _history_end(history) + 1
        return {f: longest_outage(outages, time, until) for f, outages in outages_by_f.items()}

    return [
        FaultImpact(
            fault, longest_after(fault.start), longest_after(fault.end) if fault.ended else None
        )
        for fault in faults
    ]


def _client_ops_by_time(history: History) -> list[Op]:
    """Return the clients' invocations and completions, sorted by time."""
    ops = [op for op in history.ops if type(op.process) is int]
    # Other tools may not sort by time.
    if any(later.time < op.time for op, later in pairwise(ops)):
        ops.sort(key=lambda op: op.time)
    return ops


def _history_end(history: History) -> Nanos:
    return max((op.time for op in history.ops), default=0)
