"""Count a history's operations by name and outcome, in total and during faults."""

from __future__ import annotations

from bisect import bisect_right
from collections.abc import Sequence
from itertools import accumulate

from msgspec import Struct

from weaklink.harness.base.durations import Nanos
from weaklink.harness.history.history import History
from weaklink.harness.history.op import FAIL
from weaklink.nemesis.recorded.intervals import FaultInterval


class OperationCounts(Struct):
    """How often an operation had each outcome.

    Attributes:
        ok: The operations that succeeded.
        failed: The operations that definitely had no effect.
        unknown: The operations that may have had an effect, including those that never completed.
        ok_during_faults: The operations that completed successfully while a fault was active.
        attempted_during_faults: The operations that were in progress while a fault was active.
    """

    ok: int = 0
    failed: int = 0
    unknown: int = 0
    ok_during_faults: int = 0
    attempted_during_faults: int = 0


def count_operations(
    history: History, faults: Sequence[FaultInterval]
) -> dict[str, OperationCounts]:
    """Count the outcomes of each operation, by name. `faults` must be sorted by start time."""
    starts = [fault.start for fault in faults]
    latest_ends = list(accumulate((fault.effect_end for fault in faults), max))

    def overlaps_fault(start: Nanos, end: Nanos) -> bool:
        started = bisect_right(starts, end)
        return started > 0 and latest_ends[started - 1] >= start

    by_name = {
        name: OperationCounts() for name in sorted({call.invoke.f for call in history.calls})
    }
    for call in history.calls:
        counts = by_name[call.invoke.f]
        completion = call.completion
        end = history.end_time if completion is None else completion.time
        if overlaps_fault(call.invoke.time, end):
            counts.attempted_during_faults += 1
        if call.is_ok:
            counts.ok += 1
            if overlaps_fault(end, end):
                counts.ok_during_faults += 1
        elif completion is not None and completion.type == FAIL:
            counts.failed += 1
        else:
            counts.unknown += 1
    return by_name
