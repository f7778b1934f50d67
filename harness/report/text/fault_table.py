"""Describe each fault of a run: what was done, its evidence, and the outage that followed."""

from __future__ import annotations

from collections.abc import Mapping
from typing import Any

import msgspec

from weaklink.harness.analysis.outages import find_fault_impacts
from weaklink.harness.base.durations import MS, format_duration, format_time
from weaklink.harness.base.text import pluralize, sanitize_line
from weaklink.harness.history.formatting import format_unquoted
from weaklink.harness.history.history import History
from weaklink.harness.report.palette import get_fault_color
from weaklink.harness.results.outcomes import CheckOutcome
from weaklink.nemesis.catalog import find_fault_kind
from weaklink.nemesis.recorded.intervals import NemesisEvent, find_fault_intervals

MAX_OUTAGES_PER_FAULT = 4  # Operation types listed in a fault's row.


def describe_outages(history: History) -> dict[int, str]:
    """Describe how long clients went unserved when each fault started and ended.

    The result maps the time of each start or end, in nanoseconds, to the longest outage of each
    operation type, as in "write 712 ms, read 24 ms".
    """
    descriptions: dict[int, str] = {}
    for stall in find_fault_impacts(history, find_fault_intervals(history)):
        for time, outages in (
            (stall.fault.start, stall.at_start),
            (stall.fault.end, stall.at_end or {}),
        ):
            longest = sorted(outages.items(), key=lambda item: -item[1].length)[
                :MAX_OUTAGES_PER_FAULT
            ]
            descriptions[time] = sanitize_line(
                ", ".join(f"{f} {format_duration(o.length)}" for f, o in longest if o.length)
            )
    return descriptions


def describe_recovery_times(outcomes: Mapping[str, CheckOutcome]) -> list[str]:
    """Return a line for each type of fault that says how long it left clients unserved.

    The durations come from the `availability` check.
    """
    if "availability" not in outcomes:
        return []
    data = msgspec.to_builtins(outcomes["availability"].data, enc_hook=str)
    outage_stats = data.get("without_ok") or {}
    return [
        _describe_recovery(sanitize_line(str(name)), metrics)
        for name, metrics in outage_stats.items()
    ]


def _describe_recovery(fault_name: str, metrics: Mapping[str, Any]) -> str:
    """Format how often a fault occurred, and the median and longest outage per operation type."""
    op_names = [
        field.removesuffix("_median_ns") for field in metrics if field.endswith("_median_ns")
    ]
    parts = [
        f"{sanitize_line(f)} {format_duration(metrics[f'{f}_median_ns'])}"
        + (
            f" (longest {format_duration(metrics[f'{f}_longest_ns'])})"
            if metrics["count"] > 1
            else ""
        )
        for f in sorted(op_names, key=lambda f: -metrics[f"{f}_median_ns"])[:MAX_OUTAGES_PER_FAULT]
    ]
    times = "once" if metrics["count"] == 1 else f"{metrics['count']} times"
    return f"{fault_name}, {times}: {', '.join(parts)}"


FAULT_STATE_LABELS = {"installed": "applied", "healed": "healed", "skipped": "skipped"}


def build_fault_row(event: NemesisEvent, outages: Mapping[int, str]) -> dict[str, str]:
    """Return the cells of a nemesis event's row in the HTML report's table of faults.

    `outages` maps the times of events to descriptions of the outages that followed.
    """
    kind = find_fault_kind(event.f)
    if event.state in ("installed", "healed"):
        css_class = "good"
    elif event.state == "skipped" and event.is_start:  # A skipped end operation is harmless.
        css_class = "bad"
    else:
        css_class = ""

    state = FAULT_STATE_LABELS.get(event.state) or (
        "done" if event.completed_at is not None else "never completed"
    )
    if event.spread:
        state += f" on all its nodes within {format_duration(event.spread)}"
    if event.delay:
        state += f" ({event.lateness})"
    description = event.description
    if event.trigger:
        description += f", when {event.trigger}{event.hold}"

    return {
        "time": format_time(event.invoked_at),
        "f": event.f,
        "color": get_fault_color(kind.name if kind else ""),
        "description": description,
        "state": f"{state}: {event.reason}" if event.reason else state,
        "tone": css_class,
        "evidence": format_evidence(event.evidence),
        "outage": outages.get(
            event.invoked_at if event.completed_at is None else event.completed_at, ""
        ),
    }


# What the counters of a power failure mean, and their units.
_FILE_LOSSES = {
    "lost": ("unsynced data lost in {}", "file"),
    "bytes": ("{} cut off", "byte"),
    "torn": ("{} torn", "file"),
    "reordered": ("pages written out of order in {}", "file"),
    "synced": ("{} already synced", "file"),
}
# The counters of nodes, with what happened to those.
_NODE_COUNTERS = {"killed": "killed", "terminated": "terminated", "stopped": "paused"}


def _format_counter(name: str, value: Any) -> str:
    if name.endswith("_ms") and isinstance(value, int):
        return f"{name.removesuffix('_ms')} {format_duration(value * MS)}"
    if name in _NODE_COUNTERS and isinstance(value, int):
        return f"{pluralize(value, 'node')} {_NODE_COUNTERS[name]}"
    if " " in name and isinstance(value, int):  # It counts the occurrences of a value.
        return f"{name} (once)" if value == 1 else f"{name} ({value:,} times)"
    return f"{name} {format_unquoted(value, 60)}"


def format_evidence(evidence: Mapping[str, Any]) -> str:
    """Format the measurements of a fault's effect on one line, including nested ones.

    >>> format_evidence({"dropped": 214, "moved_ms": 3443})
    'dropped 214, moved 3.443 s'
    >>> format_evidence({"exit 0": 1, "signal 6": 3})
    'exit 0 (once), signal 6 (3 times)'
    >>> format_evidence({"stopped": 2})
    '2 nodes paused'
    >>> format_evidence({"lost": 1, "bytes": 52, "synced": 6})
    'unsynced data lost in 1 file, 52 bytes cut off, 6 files already synced'
    """
    counts_files = "lost" in evidence and "bytes" in evidence  # Only a program's power failure.
    parts = []
    for name, value in evidence.items():
        if isinstance(value, Mapping):
            parts.append(f"{name}: {format_evidence(value)}" if value else str(name))
        elif counts_files and name in _FILE_LOSSES and isinstance(value, int):
            phrase, unit = _FILE_LOSSES[name]
            parts.append(phrase.format(pluralize(value, unit)))
        else:
            parts.append(_format_counter(name, value))
    return sanitize_line(", ".join(parts))
