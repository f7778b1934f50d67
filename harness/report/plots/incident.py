"""Plot an incident: each node's life from the faults to the failure, and then the evidence."""

from __future__ import annotations

from collections.abc import Iterator, Sequence
from math import inf
from pathlib import Path

from weaklink.harness.base.text import sanitize_line
from weaklink.harness.report.incidents.incident import Incident
from weaklink.harness.report.incidents.records import RunRecords
from weaklink.harness.report.plots.anomaly import WIDTH, draw_title
from weaklink.harness.report.plots.anomaly_timeline import MARGIN, NOTE_FONT, draw_legend
from weaklink.harness.report.plots.descriptions import describe_faults
from weaklink.harness.report.plots.node_timeline import NodeTimeline
from weaklink.harness.report.plots.shapes import Area
from weaklink.harness.report.plots.sketch import Sketch
from weaklink.harness.report.plots.tables import draw_table
from weaklink.nemesis.recorded.intervals import FaultInterval

_SECTION_GAP = 14.0


def plot_incident(
    path: Path,
    incident: Incident,
    records: RunRecords,
    faults: Sequence[FaultInterval],
    *,
    png: bool,
) -> None:
    """Plot an incident as an SVG file at `path`, and also as a PNG file if `png` is true."""
    sketch = Sketch(WIDTH)
    sketch.description += _describe_in_words(incident)
    failure_time = min((mark.start for mark in incident.marks if mark.is_wrong), default=inf)
    earlier = [fault for fault in faults if fault.onset <= failure_time]
    sketch.description += describe_faults(earlier, is_timed=records.history.is_timed)
    right = WIDTH - MARGIN
    y = draw_title(sketch, incident.title, sanitize_line(incident.description))
    if records.history.is_timed:
        timeline = NodeTimeline(incident, records, faults, right)
        y = timeline.draw(sketch, y + _SECTION_GAP)
        y = draw_legend(sketch, timeline.list_legend_entries(), y + 6, right)
        y = sketch.add_paragraph(MARGIN, y, right - MARGIN, " ".join(timeline.notes), NOTE_FONT)
    for table in incident.tables:
        if table.rows:
            y = draw_table(sketch, table, Area(MARGIN, y + _SECTION_GAP, right, y))
    sketch.height = y + MARGIN
    sketch.save(path, png=png)


def _describe_in_words(incident: Incident) -> Iterator[str]:
    """Yield the description, and a paragraph for each table's heading and each of its rows."""
    yield incident.description
    for table in incident.tables:
        if table.rows:
            yield f"{table.heading}:"
        for row in table.rows:
            labels = [f"{column}: " for column in table.columns] or [""]
            texts = (cell.text.replace("\n", "; ") for cell in row)
            yield " · ".join(
                label + text for label, text in zip(labels, texts, strict=True) if text
            )
