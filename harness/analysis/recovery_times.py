"""Measure how long a system takes to fail over and to restart, as its clients see it.

The system *serves again* after a moment once each common kind of operation has been invoked at or
after that moment, and has succeeded. A kind is common if it has a tenth of the run's successes.
Reads from a replica therefore cannot hide that writes still fail.

- A *failover* lasts from the kill, pause or isolation of a leader until the system serves again.
  It counts only if the fault is still active then.
- A *restart* lasts from the command to start killed nodes until the system serves again after that
  command has completed.

Neither counts if it overlaps another fault that takes a node away. If faults come faster than nodes
start, that leaves no restart, so the median duration of the start commands then counts as one.
The times pace the faults of a search, and decide no verdict.
"""

from __future__ import annotations

from bisect import bisect_left
from collections import defaultdict
from collections.abc import Sequence
from itertools import accumulate
from statistics import median_low

from msgspec import Struct

from weaklink.harness.analysis.ledger import LedgerEntry, get_ledger
from weaklink.harness.base.durations import Nanos, format_duration
from weaklink.harness.clients.served import Outcome
from weaklink.harness.history.history import History
from weaklink.nemesis.catalog import KILL, FaultScope
from weaklink.nemesis.recorded.intervals import LEADING_ROLES, FaultInterval, nemesis_events

COMMON_SHARE = 0.1


class RecoveryTimes(Struct, frozen=True):
    """The durations of failovers and of restarts, in nanoseconds."""

    failovers: tuple[Nanos, ...] = ()
    restarts: tuple[Nanos, ...] = ()

    def describe(self) -> str:
        """Return the medians as text.

        >>> RecoveryTimes(restarts=(10**9, 2 * 10**9, 90 * 10**9)).describe()
        'no failover measured, restart 2 s (median of 3)'
        """
        parts = []
        for name, times in (("failover", self.failovers), ("restart", self.restarts)):
            if times:
                parts.append(
                    f"{name} {format_duration(median_low(times))} (median of {len(times)})"
                )
            else:
                parts.append(f"no {name} measured")
        return ", ".join(parts)


class _Successes:
    """An index of the successful operations of the common kinds."""

    def __init__(self, requests: Sequence[LedgerEntry]) -> None:
        by_kind = defaultdict[str, list[tuple[Nanos, Nanos]]](list)
        for request in requests:
            if request.outcome is Outcome.OK:
                by_kind[request.operation].append((request.start, request.end))
        total = sum(map(len, by_kind.values()))

        # For each kind, the invocation times, and the earliest completion from each of them on.
        self._kinds: list[tuple[Sequence[Nanos], Sequence[Nanos]]] = []
        for spans in by_kind.values():
            if len(spans) >= COMMON_SHARE * total:
                starts, ends = zip(*sorted(spans), strict=True)
                self._kinds.append((starts, list(accumulate(reversed(ends), min))[::-1]))

    def find_service_after(self, moment: Nanos) -> Nanos | None:
        """Return when the system served again after `moment`, or None if it never did."""
        times = []
        for starts, earliest_ends in self._kinds:
            index = bisect_left(starts, moment)
            if index == len(starts):
                return None
            times.append(earliest_ends[index])
        return max(times, default=None)


def measure_recovery_times(history: History, faults: Sequence[FaultInterval]) -> RecoveryTimes:
    """Return the failovers and restarts in a history, whose fault intervals are `faults`."""
    outages = [fault for fault in faults if not fault.type.is_background]
    if not outages:
        return RecoveryTimes()
    successes = _Successes(get_ledger(history).requests)
    heal_starts = {
        (event.package, event.completed_at): event.invoked_at
        for event in nemesis_events(history)
        if event.state == "healed"
    }

    def is_alone(fault: FaultInterval, start: Nanos, end: Nanos) -> bool:
        return not any(
            other is not fault and other.onset < end and start < other.end for other in outages
        )

    failovers = []
    restarts = []
    start_commands = []
    for fault in outages:
        heal_start = heal_starts.get((fault.package, fault.end))
        if heal_start is None:
            continue
        role = fault.target.rpartition(".")[2]
        is_graceful = fault.type.scope is FaultScope.NODES_IN_TURN  # The leader may hand over.
        if fault.node_status and not is_graceful and role in LEADING_ROLES:
            served = successes.find_service_after(fault.start)
            if served is not None and served <= heal_start and is_alone(fault, fault.start, served):
                failovers.append(served - fault.start)
        if fault.type is KILL:
            start_commands.append(fault.end - heal_start)
            served = successes.find_service_after(fault.end)
            if served is not None and is_alone(fault, heal_start, served):
                restarts.append(served - heal_start)
    if start_commands and not restarts:
        restarts.append(median_low(start_commands))
    return RecoveryTimes(tuple(failovers), tuple(restarts))
