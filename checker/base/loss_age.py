"""Measure how old an acknowledged update was when a crash could have lost it.

A *crash* is a nemesis operation that killed a node, or that reports the exit of a node after a disk
fault. It can lose the updates that were invoked before it completed.

An update's *age* is the time from its acknowledgment to the invocation of the first crash that can
lose it. It excludes the time during which a fault may have kept some node from syncing: a pause, a
stall, a clock fault, or a slow, full or failing disk. A delayed sync counts until it is due, and a
clock fault for as much longer as it moved the clocks, since a timer may follow the wall clock.
"""

from __future__ import annotations

from msgspec import Struct

from weaklink.harness.base.durations import MS, Nanos
from weaklink.harness.history.history import Call, History
from weaklink.nemesis.catalog import NodeEffect
from weaklink.nemesis.recorded.intervals import find_fault_intervals, nemesis_events


class LossAge(Struct, frozen=True):
    """How old an update was at the first crash that could lose it.

    Attributes:
        elapsed: The whole time from its acknowledgment to the crash.
        counted: The part of that time which counts toward its age.
        delaying_faults: The names of the faults that account for the rest.
    """

    elapsed: Nanos
    counted: Nanos
    delaying_faults: frozenset[str]


class CrashTimeline:
    """The crashes in a history, and the periods that do not count toward an update's age."""

    def __init__(self, history: History) -> None:
        events = nemesis_events(history)
        self._crashes = [
            (event.invoked_at, event.completed_at)
            for event in events
            if event.completed_at is not None
            and (event.evidence.get("killed") or event.evidence.get("ended"))
        ]
        shifts = {
            event.invoked_at: event.evidence["moved_ms"] * MS
            for event in events
            if "moved_ms" in event.evidence
        }
        self._delays = sorted(
            (fault.onset, fault.delays_end + shifts.get(fault.onset, 0), fault.name)
            for fault in find_fault_intervals(history)
            if fault.type.node_effect in (NodeEffect.DELAYED, NodeEffect.PAUSED)
        )

    def measure_age(self, update: Call) -> LossAge | None:
        """Return the age of an acknowledged update, or None if no crash can have lost it."""
        crash_times = [start for start, end in self._crashes if update.invoke.time <= end]
        if not crash_times:
            return None
        crash_time = min(crash_times)
        age = 0
        now = update.end_time
        delaying_faults = set()
        for start, end, name in self._delays:
            if max(start, update.end_time) < min(end, crash_time):
                delaying_faults.add(name)
            age += max(0, min(start, crash_time) - now)
            now = max(now, end)
        age += max(0, crash_time - now)
        return LossAge(max(0, crash_time - update.end_time), age, frozenset(delaying_faults))
