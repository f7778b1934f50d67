"""Say what limits the meaning of the faults in another tool's history."""

from __future__ import annotations

from weaklink.harness.base.durations import format_duration
from weaklink.harness.base.text import join_truncated
from weaklink.harness.history.formatting import format_value
from weaklink.harness.history.history import History
from weaklink.harness.history.op import OK, OP_TYPES
from weaklink.nemesis.recorded.intervals import FaultInterval, find_fault_intervals, nemesis_events


def describe_imported_faults(history: History) -> list[str]:
    """Return a note on the nemesis operations that failed, and one on faults without a success."""
    if any(event.state or event.package for event in nemesis_events(history)):
        return []  # Weaklink recorded it, and its run has checks for both.
    notes = []
    failures = [
        f"{op.f} on line {history.line_number(position)} ({format_value(op.error)})"
        for position, op in zip(history.fault_positions, history.faults, strict=True)
        if op.code is not None
    ]
    if failures:
        notes.append(
            f"the nemesis got an error in {join_truncated(failures, 3)}. A fault whose healing "
            "failed is shown as still active"
        )
    if unserved := _find_unserved_faults(history):
        names = [
            f"the {fault.name} at {format_duration(fault.start)}"
            if history.is_timed
            else fault.label
            for fault in unserved
        ]
        notes.append(f"no operation succeeded during {join_truncated(names, 3)}")
    return notes


def _find_unserved_faults(history: History) -> list[FaultInterval]:
    """Return the faults during which clients began or ended operations, but none succeeded."""
    is_success = history.type_column == OP_TYPES.index(OK)
    is_success[history.fault_positions] = False
    times = history.time_column.copy()
    success_times = times[is_success]
    times[history.fault_positions] = -1
    success_times.sort()
    times.sort()
    unserved = []
    for fault in find_fault_intervals(history, for_display=True):
        first, last = times.searchsorted([fault.start, fault.end])
        first_success, last_success = success_times.searchsorted([fault.start, fault.end + 1])
        if first < last and first_success == last_success:
            unserved.append(fault)
    return unserved
