"""Plot an anomaly: the operations of its proof in time, and the cycle that rules out every order.

The plot has only the counterexample, and the faults, events and pauses that may explain it. The
other operations are on the run's page. Its height follows from its content, so no text is cut off.
"""

from __future__ import annotations

from collections.abc import Sequence
from pathlib import Path

from weaklink.checker.proof.exhibits import QuotedLogEntry
from weaklink.harness.base.text import sanitize_line
from weaklink.harness.report.edge_kinds import get_edge_kind
from weaklink.harness.report.glossary import define_terms
from weaklink.harness.report.palette import MUTED_COLOR, RED
from weaklink.harness.report.plots.anomaly_timeline import (
    HEADING_FONT,
    LANES_LEFT,
    MARGIN,
    NOTE_FONT,
    OP_FONT,
    AnomalyTimeline,
    LegendEntry,
    draw_legend,
)
from weaklink.harness.report.plots.dependency_graph import CYCLE_HEADING, draw_cycle
from weaklink.harness.report.plots.descriptions import describe_proof
from weaklink.harness.report.plots.fonts import Font
from weaklink.harness.report.plots.shapes import Area, ShapeStyle
from weaklink.harness.report.plots.sketch import Sketch
from weaklink.harness.report.plots.space_time import draw_space_time
from weaklink.harness.report.plots.transaction_graph import draw_transaction_proof
from weaklink.harness.report.proof_view import ProofView
from weaklink.harness.results.headlines import capitalize_sentence
from weaklink.nemesis.recorded.intervals import FaultInterval

WIDTH = 1008.0  # In points; 1400 pixels.
_LANES_RIGHT = 590.0  # If a cycle is drawn next to them.
_CYCLE_LEFT = 624.0
_LOG_ENTRY_WIDTH = 280.0
_TITLE_FONT = Font(15, weight="bold")
_DESCRIPTION_FONT = Font(11)
_EXPLANATION_FONT = Font(10)
_LOG_ENTRY_STYLE = ShapeStyle("#F1F3F5", MUTED_COLOR, 0.8)


def plot_anomaly(
    path: Path, view: ProofView, faults: Sequence[FaultInterval], *, title: str, png: bool = True
) -> None:
    """Plot an anomaly as an SVG file at `path`, and also as a PNG file if `png` is true."""
    sketch = Sketch(WIDTH)
    sketch.description += describe_proof(view, faults)
    top = _add_header(sketch, title, view)
    if view.diagram:
        sketch.height = draw_space_time(sketch, view.diagram, faults, top) + MARGIN
        sketch.save(path, png=png)
        return
    if view.is_about_transactions:
        top = draw_transaction_proof(sketch, view, (MARGIN, top), WIDTH - MARGIN) + MARGIN

    right = _LANES_RIGHT if view.cycle else WIDTH - MARGIN
    timeline = AnomalyTimeline(view, faults, right)
    bottom = top - MARGIN if timeline.is_empty else timeline.draw(sketch, top)
    legend = timeline.list_legend_entries()
    for kind in dict.fromkeys(get_edge_kind(edge.kind) for edge in view.cycle):
        legend.append(LegendEntry(kind.title, ShapeStyle(kind.color), None))
    bottom = draw_legend(sketch, legend, bottom + 10, right) + 4
    if entries := view.proof.list_exhibits(QuotedLogEntry):
        bottom = _add_logs(sketch, entries, bottom + 6, right)
    bottom = _add_notes(sketch, view, timeline.list_footnotes(), bottom, right)
    if view.cycle:
        bottom = max(bottom, draw_cycle(sketch, view, (_CYCLE_LEFT, top), WIDTH - MARGIN))

    sketch.height = bottom + MARGIN
    sketch.save(path, png=png)


def _add_notes(
    sketch: Sketch, view: ProofView, footnotes: Sequence[str], y: float, right: float
) -> float:
    """Add the proof's notes and then `footnotes`, and return where they end."""
    width = right - MARGIN
    notes = () if view.is_about_transactions else view.proof.notes  # Their graph has them.
    notes_font = NOTE_FONT
    if notes and not view.cycle:  # They are the whole argument.
        notes_font = _EXPLANATION_FONT
        y = sketch.add_paragraph(MARGIN, y + 6, width, CYCLE_HEADING, HEADING_FONT)
    for texts, font in ((notes, notes_font), (footnotes, NOTE_FONT)):
        for text in map(sanitize_line, texts):
            y = sketch.add_paragraph(MARGIN, y + 2, width, text, font)
    return y


def draw_title(sketch: Sketch, title: str, description: str) -> float:
    """Add a failure's title and its description, and return the y coordinate of their end."""
    width = WIDTH - 2 * MARGIN
    bottom = sketch.add_paragraph(MARGIN + 13, 17, width - 13, sanitize_line(title), _TITLE_FONT)
    sketch.add_box(Area(MARGIN, 18, MARGIN + 5, bottom - 1), ShapeStyle(RED))
    return sketch.add_paragraph(MARGIN, bottom + 7, width, description, _DESCRIPTION_FONT)


def _add_header(sketch: Sketch, title: str, view: ProofView) -> float:
    """Add the title, the description and the broken rule, and return the y coordinate below."""
    width = WIDTH - 2 * MARGIN
    anomaly = view.anomaly
    description = capitalize_sentence(sanitize_line(anomaly.description))
    if view.is_about_transactions:  # Their graph has the sentences of the description.
        description = (
            f'This violates the consistency level "{view.level}" (technical name: {anomaly.kind}).'
        )
    bottom = draw_title(sketch, title, description)
    if rule := view.rule:
        left = sketch.add_text(MARGIN, bottom + 4, "The rule:", HEADING_FONT) + 6
        bottom = sketch.add_paragraph(
            left, bottom + 4, WIDTH - MARGIN - left, rule, _DESCRIPTION_FONT
        )
    if definitions := define_terms(anomaly, rule):
        bottom = sketch.add_paragraph(MARGIN, bottom + 4, width, definitions, _EXPLANATION_FONT)
    return bottom + 16


def _add_logs(sketch: Sketch, entries: Sequence[QuotedLogEntry], top: float, right: float) -> float:
    """Add a row of boxes for the entries of each log, and return where they end."""
    heading = "What the servers had logged (excerpt)"
    top = sketch.add_paragraph(MARGIN, top, right - MARGIN, heading, HEADING_FONT) + 6
    padding = 6.0
    text_width = _LOG_ENTRY_WIDTH - 2 * padding
    per_row = int((right - LANES_LEFT) // (_LOG_ENTRY_WIDTH + padding))
    for name in dict.fromkeys(entry.log_name for entry in entries):
        name_width = LANES_LEFT - MARGIN - 8
        bottom = sketch.add_paragraph(
            MARGIN, top + padding, name_width, sanitize_line(name), OP_FONT
        )
        log = [entry for entry in entries if entry.log_name == name]
        for position, entry in enumerate(log):
            column = position % per_row
            if position and not column:
                top = bottom + padding
            left = LANES_LEFT + column * (_LOG_ENTRY_WIDTH + padding)
            y = top + padding
            for text, font in ((entry.place, OP_FONT), (entry.text, _EXPLANATION_FONT)):
                y = sketch.add_paragraph(left + padding, y, text_width, sanitize_line(text), font)
            sketch.add_box(Area(left, top, left + _LOG_ENTRY_WIDTH, y + padding), _LOG_ENTRY_STYLE)
            bottom = max(bottom, y + padding)
        top = bottom + padding
    return top
