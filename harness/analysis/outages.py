"""Outages: stretches of time in which somebody waited and nobody was answered ok."""

from __future__ import annotations

from bisect import bisect_left, bisect_right
from collections.abc import Sequence
from itertools import pairwise

from msgspec import Struct

from weaklink.harness.analysis.fault_intervals import FaultInterval
from weaklink.harness.base.durations import SECOND, Nanos
from weaklink.harness.history.history import History
from weaklink.harness.history.op import INVOKE, OK, Op

IDLE_THRESHOLD: Nanos = SECOND  # of nobody asking anything: it is no part of an outage
OVERLAP_DIVISOR = 10  # an outage of which less than a tenth is in some time is not of that time


class Outage(Struct, frozen=True):
    """A stretch (ns) in which somebody waited and nobody was answered ok."""

    start: Nanos
    end: Nanos

    @property
    def length(self) -> Nanos:
        """The outage's length in ns."""
        return self.end - self.start


class _OutageTracker:
    """Who waits now, and since when without an ok; since when nobody has waited."""

    __slots__ = ("last_completion", "outages", "waiting_processes", "waiting_since")

    def __init__(self) -> None:
        self.outages: list[Outage] = []
        self.waiting_since: Nanos | None = None
        self.last_completion: Nanos = 0
        self.waiting_processes: set[int | str] = set()

    def record(self, op: Op) -> None:
        """The next line of the history, in order of time."""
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
        """All outages up to `end`; the last may end with the history."""
        if self.waiting_since is None:
            return self.outages
        return [
            *self.outages,
            Outage(self.waiting_since, end if self.waiting_processes else self.last_completion),
        ]


def find_outages(history: History) -> list[Outage]:
    """The stretches between one ok and the next, in order, without the times in which nobody had
    asked anything. The last may end with the history."""
    tracker = _OutageTracker()
    for op in _client_ops_by_time(history):
        tracker.record(op)
    return tracker.finish(_history_end(history))


def find_outages_by_f(history: History) -> dict[str, list[Outage]]:
    """The outages of the operations of each f, in order of name."""
    trackers: dict[str, _OutageTracker] = {}
    for op in _client_ops_by_time(history):
        trackers.setdefault(op.f, _OutageTracker()).record(op)
    end = _history_end(history)
    return {f: trackers[f].finish(end) for f in sorted(trackers)}


def longest_outage(outages: Sequence[Outage], start: Nanos, end: Nanos) -> Outage:
    """The longest outage of which a good part lay between `start` and `end`; one of length 0 for
    none. `outages` are in order."""
    first = bisect_left(outages, start, key=lambda o: o.end)
    stop = bisect_left(outages, end, key=lambda o: o.start)
    overlapping = [
        o
        for o in outages[first:stop]
        if OVERLAP_DIVISOR * (min(o.end, end) - max(o.start, start)) >= o.length
    ]
    return max(overlapping, key=lambda o: o.length, default=Outage(start, start))


class FaultImpact(Struct, frozen=True):
    """Of a fault: for each f the longest outage around its start, and around its end (None where
    it has none). What goes on when the next fault begins or ends counts for that one, too."""

    fault: FaultInterval
    at_start: dict[str, Outage]
    at_end: dict[str, Outage] | None


def find_fault_impacts(history: History, faults: Sequence[FaultInterval]) -> list[FaultImpact]:
    """A Stall for each fault."""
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
    ops = [op for op in history.ops if type(op.process) is int]
    if any(later.time < op.time for op, later in pairwise(ops)):  # others may have recorded it so
        ops.sort(key=lambda op: op.time)
    return ops


def _history_end(history: History) -> Nanos:
    return max((op.time for op in history.ops), default=0)
