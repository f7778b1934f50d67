"""Put a plot into words, for screen readers and for screens on which it is too small to read.

The words are saved in the plot's SVG file, so a page needs nothing else to show them.
"""

from __future__ import annotations

import html
import re
from collections.abc import Iterator, Sequence
from pathlib import Path

from weaklink.checker.proof.exhibits import SpaceTimeDiagram
from weaklink.harness.base.durations import format_time
from weaklink.harness.base.errors import UserError
from weaklink.harness.base.text import sanitize_line
from weaklink.harness.history.formatting import format_call_interval
from weaklink.harness.report.fault_bands import select_overlapping
from weaklink.harness.report.proof_view import ProofView
from weaklink.harness.report.text.ascii_timeline import describe_edges
from weaklink.harness.results.headlines import capitalize_sentence
from weaklink.harness.results.run_directory import safe_read_bytes
from weaklink.nemesis.recorded.intervals import FaultInterval, select_faults

MAX_OPERATIONS = 12
MAX_FAULTS = 4


def describe_proof(view: ProofView, bands: Sequence[FaultInterval]) -> Iterator[str]:
    """Yield a paragraph for each step or operation of a proof, and each part of its argument.

    The faults among `bands` that were active during the proof follow.
    """
    yield from _describe_argument(view)
    start, end = view.window
    if view.diagram:
        start = view.diagram.steps[0].time
        end = view.diagram.steps[-1].time
    active = select_faults(select_overlapping(bands, start, end))
    yield from describe_faults(view.select_nearest(active, MAX_FAULTS), is_timed=view.is_timed)


def describe_faults(bands: Sequence[FaultInterval], *, is_timed: bool = True) -> Iterator[str]:
    """Yield a paragraph for each of the last few faults among `bands`."""
    for fault in select_faults(bands)[-MAX_FAULTS:]:
        period = ""
        if is_timed:
            until = format_time(fault.end) if fault.ended else "the end"
            period = f", from {format_time(fault.start)} to {until}"
        yield f"Fault: {fault.label}{period}."


def _describe_argument(view: ProofView) -> Iterator[str]:
    if view.diagram:
        yield from _describe_diagram(view.diagram)
        return
    if not view.proof.edges:
        yield capitalize_sentence(view.anomaly.description)
    calls = view.calls if view.proof.edges else view.select_calls(MAX_OPERATIONS)
    for index, call in calls.items():
        item = view.items[index]
        interval = format_call_interval(call) if view.is_timed else ""
        yield " · ".join(filter(None, (item.label, item.origin, interval)))
    yield from describe_edges(view)
    yield from view.proof.explanation


def _describe_diagram(diagram: SpaceTimeDiagram) -> Iterator[str]:
    for number, step in enumerate(diagram.steps, 1):
        verdict = f", which breaks the rule {diagram.code}" if step.is_culprit else ""
        changes = f" ({'; '.join(step.changes)})" if step.changes else ""
        yield f"{number}. At {format_time(step.time)}, {step.node} {step.claim}{changes}{verdict}."
    yield diagram.harm


def read_description(plot: Path) -> list[str]:
    """Return the paragraphs in the SVG file of a plot, which may have none."""
    try:
        text = safe_read_bytes(plot.with_suffix(".svg")).decode(errors="replace")
    except UserError:
        return []
    match = re.search(r"<desc>([^<]+)</desc>", text)
    return list(map(sanitize_line, html.unescape(match[1]).split("\n"))) if match else []
