"""Plot what happened to one order or job as a sequence diagram."""

from __future__ import annotations

from collections.abc import Mapping
from pathlib import Path
from typing import NamedTuple

from weaklink.apps.services.report.sequence_format import (
    ItemSequence,
    SequenceStep,
    SequenceStepKind,
)
from weaklink.harness.base.durations import format_time
from weaklink.harness.base.text import pluralize, sanitize_line
from weaklink.harness.report.palette import GRID_COLOR, MUTED_COLOR, RED
from weaklink.harness.report.plots.fonts import Font
from weaklink.harness.report.plots.shapes import DASHES, Area, ShapeStyle
from weaklink.harness.report.plots.sketch import Sketch
from weaklink.nemesis.actions import CLIENTS
from weaklink.nemesis.catalog import KILL

# In points.
WIDTH = 760.0
MARGIN = 14.0
LEFT = 86.0
TOP = 78.0
LINE_HEIGHT = 13.0
ROW_GAP = 9.0
PADDING = 4.0
MIN_LABEL_WIDTH = 300.0
LOG_WIDTH = 400.0
STUB_COLOR = "#0B5CAD"
LOG_BACKGROUND = "#F1F3F5"
HEAL_BACKGROUND = "#DDF1E0"
_RIGHT = WIDTH - MARGIN
_TITLE_FONT = Font(14, weight="bold")
_NODE_FONT = Font(10, weight="bold")
_STEP_FONT = Font(9.5)
_BOLD_STEP_FONT = Font(9.5, weight="bold")
_TIME_FONT = Font(9, MUTED_COLOR)
_FOOTER_FONT = Font(8.5, MUTED_COLOR)
_NODE_STYLE = ShapeStyle("white", MUTED_COLOR, 1.0)
_FONT_BY_KIND = {
    SequenceStepKind.STUB_CALL: Font(9.5, STUB_COLOR),
    SequenceStepKind.FAULT: _BOLD_STEP_FONT,
    SequenceStepKind.VIOLATION: Font(9.5, "white", "bold"),
}
_FILL_BY_KIND = {
    SequenceStepKind.FAULT: KILL.color,
    SequenceStepKind.HEAL: HEAL_BACKGROUND,
    SequenceStepKind.VIOLATION: RED,
}


class _Row(NamedTuple):
    """A step with the left edge and the wrapped lines of its labels."""

    step: SequenceStep
    x: float
    lines: list[str]
    response_lines: list[str]

    @property
    def height(self) -> float:
        return LINE_HEIGHT * (len(self.lines) + len(self.response_lines)) + 2 * PADDING


def plot_item_sequence(path: Path, sequence: ItemSequence) -> None:
    """Write a sequence diagram as SVG at `path`, and as PNG next to it."""
    steps = sequence.steps
    actors = (node for step in steps if not _spans_diagram(step) for node in step.nodes)
    stubs = {step.nodes[-1] for step in steps if step.kind is SequenceStepKind.STUB_CALL}
    nodes = sorted(dict.fromkeys(actors), key=lambda node: (node != CLIENTS, node in stubs))
    lane = (_RIGHT - LEFT) / len(nodes)
    xs = {node: LEFT + lane * (index + 0.5) for index, node in enumerate(nodes)}

    rows = [_lay_out(step, xs) for step in steps]
    bottom = TOP + sum(row.height + ROW_GAP for row in rows)
    sketch = Sketch(WIDTH, bottom + 26)
    title = _TITLE_FONT.truncate(f"What happened to {sequence.item}", _RIGHT - MARGIN)
    sketch.add_label((MARGIN, 21), title, _TITLE_FONT)

    y = TOP
    for row in rows:
        _draw_row(sketch, row, y, xs)
        y += row.height + ROW_GAP

    for node, x in xs.items():
        label = sanitize_line(node)
        if node in stubs:
            label += " (stub)"
        label = _NODE_FONT.truncate(label, lane - 12)
        reach = _NODE_FONT.measure(label) / 2 + PADDING
        sketch.add_box(Area(x - reach, TOP - 36, x + reach, TOP - 18), _NODE_STYLE)
        sketch.add_label((x, TOP - 27), label, _NODE_FONT, "middle")
        sketch.add_guide(x, TOP - 14, bottom - ROW_GAP, GRID_COLOR, 1.2)

    footer = "Time runs downward, not to scale. A gray box is a log line."
    if sequence.omitted:
        footer += f" Not shown: {pluralize(sequence.omitted, 'step')}."
    sketch.add_label((MARGIN, bottom + 9), footer, _FOOTER_FONT)
    sketch.save(path, png=True)


def _spans_diagram(step: SequenceStep) -> bool:
    return step.kind in (SequenceStepKind.FAULT, SequenceStepKind.HEAL, SequenceStepKind.VIOLATION)


def _lay_out(step: SequenceStep, xs: Mapping[str, float]) -> _Row:
    """Wrap a step's labels, and center them on its nodes as far as the margins allow."""
    if _spans_diagram(step):
        width = (_RIGHT - LEFT) * 0.85  # The text may be bold.
        lines = _STEP_FONT.wrap(step.text, width, 3)
        width = max(map(_BOLD_STEP_FONT.measure, lines), default=0)
        centers = [xs[node] for node in step.nodes if node in xs] or [LEFT]
        x = min((min(centers) + max(centers) - width) / 2, _RIGHT - 8 - width)
        return _Row(step, max(LEFT + 8, x), lines, [])

    left = min(xs[node] for node in step.nodes)
    right = max(xs[node] for node in step.nodes)
    limit = max(right - left - 16, MIN_LABEL_WIDTH) if right > left else LOG_WIDTH
    # A long line covers several lifelines, so it names its node.
    label = f"{step.nodes[0]}: {step.text}" if step.kind is SequenceStepKind.LOG else step.text
    lines, response_lines = (_STEP_FONT.wrap(text, limit, 3) for text in (label, step.response))
    width = max(map(_STEP_FONT.measure, lines + response_lines), default=0)
    x = max(LEFT + PADDING, min((left + right - width) / 2, _RIGHT - PADDING - width))
    return _Row(step, x, lines, response_lines)


def _draw_row(sketch: Sketch, row: _Row, top: float, xs: Mapping[str, float]) -> None:
    step = row.step
    is_arrow = not _spans_diagram(step) and len(step.nodes) > 1
    font = _FONT_BY_KIND.get(step.kind, _STEP_FONT)
    arrow_y = top + LINE_HEIGHT * len(row.lines) + PADDING
    time_y = arrow_y if is_arrow else top + row.height / 2
    time = format_time(step.time)
    if step.kind is SequenceStepKind.LOG:
        time = f"by {time}"
    sketch.add_label((LEFT - 8, time_y), time, _TIME_FONT, "end")

    if is_arrow:
        dashes = DASHES if step.kind is SequenceStepKind.COMPLETION else ()
        source, target = (xs[node] for node in step.nodes)
        if source != target:
            sketch.add_arrow([(source, arrow_y), (target, arrow_y)], font.color, 1.5, dashes)
    else:
        width = max(map(font.measure, row.lines), default=0)
        left, right = (LEFT, _RIGHT) if _spans_diagram(step) else (row.x - 6, row.x + width + 6)
        fill = _FILL_BY_KIND.get(step.kind, LOG_BACKGROUND)
        sketch.add_box(Area(left, top, right, top + row.height), ShapeStyle(fill))

    for index, line in enumerate([*row.lines, *row.response_lines]):
        if not is_arrow:
            offset = PADDING
        elif index < len(row.lines):  # The request is above the arrow, and the response below.
            offset = 0
        else:
            offset = 2 * PADDING
        y = top + LINE_HEIGHT * (index + 0.5) + offset
        sketch.add_label((row.x, y), line, font)
