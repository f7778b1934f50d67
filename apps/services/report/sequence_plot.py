"""Plot what happened to one order or job as a sequence diagram."""

from __future__ import annotations

from collections.abc import Mapping
from pathlib import Path
from typing import TYPE_CHECKING, NamedTuple

from weaklink.apps.services.report.sequence_format import (
    ItemSequence,
    SequenceStep,
    SequenceStepKind,
)
from weaklink.harness.history.formatting import format_time, pluralize, sanitize_line
from weaklink.harness.report.palette import GRID_COLOR, MUTED_COLOR, RED, TEXT_COLOR
from weaklink.harness.report.plots import figures as canvas
from weaklink.nemesis.actions import CLIENTS
from weaklink.nemesis.catalog import KILL

if TYPE_CHECKING:
    from matplotlib.axes import Axes

# In points.
WIDTH = 760.0
MARGIN = 14.0
LEFT = 86.0
TOP = 78.0
FONT_SIZE = 9.5
LINE_HEIGHT = 13.0
ROW_GAP = 9.0
PADDING = 4.0
MIN_LABEL_WIDTH = 300.0
LOG_WIDTH = 400.0
STUB_COLOR = "#0B5CAD"
LOG_BACKGROUND = "#F1F3F5"
HEAL_BACKGROUND = "#DDF1E0"
_RIGHT = WIDTH - MARGIN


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

    with canvas.use_plot_style():
        rows = [_lay_out(step, xs) for step in steps]
        bottom = TOP + sum(row.height + ROW_GAP for row in rows)
        figure = canvas.create_figure(WIDTH, bottom + 26)
        axes = canvas.add_point_axes(figure, 0, 0, WIDTH, bottom + 26)
        title = f"What happened to {sequence.item}"
        title = canvas.truncate_to_width(title, _RIGHT - MARGIN, 14, "bold")
        axes.text(MARGIN, 26, title, size=14, weight="bold")

        for node, x in xs.items():
            axes.plot([x, x], [TOP - 14, bottom - ROW_GAP], color=GRID_COLOR, lw=1.2, zorder=0)
            label = sanitize_line(node)
            if node in stubs:
                label += " (stub)"
            label = canvas.truncate_to_width(label, lane - 12, 10, "bold")
            box = {"boxstyle": "round,pad=0.4", "fc": "white", "ec": MUTED_COLOR}
            axes.text(x, TOP - 24, label, size=10, weight="bold", ha="center", bbox=box)

        y = TOP
        for row in rows:
            _draw_row(axes, row, y, xs)
            y += row.height + ROW_GAP

        footer = "Time runs downward, not to scale. A gray box is a log line."
        if sequence.omitted:
            footer += f" Not shown: {pluralize(sequence.omitted, 'step')}."
        axes.text(MARGIN, bottom + 12, footer, size=8.5, color=MUTED_COLOR)
        canvas.save_figure(figure, path, png=True)


def _spans_diagram(step: SequenceStep) -> bool:
    return step.kind in (SequenceStepKind.FAULT, SequenceStepKind.HEAL, SequenceStepKind.VIOLATION)


def _lay_out(step: SequenceStep, xs: Mapping[str, float]) -> _Row:
    """Wrap a step's labels, and center them on its nodes as far as the margins allow."""
    if _spans_diagram(step):
        width = (_RIGHT - LEFT) * 0.85  # The text may be bold.
        lines = canvas.wrap_to_width(step.text, width, FONT_SIZE, 3)
        width = max((canvas.measure_text(line, FONT_SIZE, "bold") for line in lines), default=0)
        centers = [xs[node] for node in step.nodes if node in xs] or [LEFT]
        x = min((min(centers) + max(centers) - width) / 2, _RIGHT - 8 - width)
        return _Row(step, max(LEFT + 8, x), lines, [])

    left = min(xs[node] for node in step.nodes)
    right = max(xs[node] for node in step.nodes)
    limit = max(right - left - 16, MIN_LABEL_WIDTH) if right > left else LOG_WIDTH
    # A long line covers several lifelines, so it names its node.
    label = f"{step.nodes[0]}: {step.text}" if step.kind is SequenceStepKind.LOG else step.text
    lines, response_lines = (
        canvas.wrap_to_width(text, limit, FONT_SIZE, 3) for text in (label, step.response)
    )
    width = max(
        (canvas.measure_text(line, FONT_SIZE) for line in lines + response_lines), default=0
    )
    x = max(LEFT + PADDING, min((left + right - width) / 2, _RIGHT - PADDING - width))
    return _Row(step, x, lines, response_lines)


def _draw_row(axes: Axes, row: _Row, top: float, xs: Mapping[str, float]) -> None:
    step = row.step
    kinds = SequenceStepKind
    is_arrow = not _spans_diagram(step) and len(step.nodes) > 1
    color = {kinds.STUB_CALL: STUB_COLOR, kinds.VIOLATION: "white"}.get(step.kind, TEXT_COLOR)
    weight = "bold" if step.kind in (kinds.FAULT, kinds.VIOLATION) else "normal"
    arrow_y = top + LINE_HEIGHT * len(row.lines) + PADDING
    time_y = arrow_y if is_arrow else top + row.height / 2
    time = format_time(step.time)
    if step.kind is kinds.LOG:
        time = f"by {time}"
    axes.text(LEFT - 8, time_y, time, ha="right", va="center", color=MUTED_COLOR)

    if is_arrow:
        style = {"arrowstyle": "-|>", "color": color, "lw": 1.5, "shrinkA": 0, "shrinkB": 0}
        style["linestyle"] = "--" if step.kind is kinds.COMPLETION else "-"
        source, target = (xs[node] for node in step.nodes)
        axes.annotate("", (target, arrow_y), (source, arrow_y), arrowprops=style)
    else:
        width = max((canvas.measure_text(line, FONT_SIZE) for line in row.lines), default=0)
        span = (LEFT, _RIGHT) if _spans_diagram(step) else (row.x - 6, row.x + width + 6)
        fills = {kinds.FAULT: KILL.color, kinds.HEAL: HEAL_BACKGROUND}
        fill = (fills | {kinds.VIOLATION: RED}).get(step.kind, LOG_BACKGROUND)
        axes.fill_between(span, top, top + row.height, color=fill, lw=0)

    backdrop = {"fc": "white", "lw": 0, "pad": 0.5} if is_arrow else None
    for index, line in enumerate([*row.lines, *row.response_lines]):
        if not is_arrow:
            offset = PADDING
        elif index < len(row.lines):  # The request is above the arrow, and the response below.
            offset = 0
        else:
            offset = 2 * PADDING
        y = top + LINE_HEIGHT * (index + 0.5) + offset
        axes.text(
            row.x, y, line, size=FONT_SIZE, color=color, weight=weight, va="center", bbox=backdrop
        )
