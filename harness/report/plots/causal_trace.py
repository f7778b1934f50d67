"""Plot a causal trace, with a vertical line per node and a description of each step."""

from __future__ import annotations

from collections.abc import Sequence
from pathlib import Path
from typing import Any

from weaklink.harness.analysis.fault_intervals import FaultInterval, exclude_epochs
from weaklink.harness.base.durations import Nanos
from weaklink.harness.history.formatting import format_time, sanitize_line
from weaklink.harness.report.plots.canvas import (
    add_point_axes,
    create_figure,
    measure_text,
    save_figure,
    truncate_to_width,
    use_plot_style,
    wrap_to_width,
)
from weaklink.harness.report.plots.palette import (
    GRID_COLOR,
    MUTED_COLOR,
    RED,
    TEXT_COLOR,
    get_fault_color,
)
from weaklink.harness.store.causal_trace import TraceStep

WIDTH = 1008.0
MARGIN = 22.0
LEFT = 112.0
MAX_LANE_WIDTH = 44.0  # For one node.
MAX_LANES_WIDTH = 330.0  # For all nodes together.
LINE_HEIGHT = 12.5
ROW_GAP = 8.0
FONT_SIZE = 8.5
MAX_STEPS = 10  # The failure report lists all steps.
MAX_PARTS_PER_LINE = 6
MAX_LINE_CHARS = 240  # Longer lines are truncated before they are measured.


def plot_causal_trace(
    path: Path,
    title: str,
    sentence: str,
    steps: Sequence[TraceStep],
    faults: Sequence[FaultInterval],
) -> None:
    """Plot a causal trace as an SVG file at `path`, and as a PNG file with the same stem.

    `sentence` describes the violation, and is shown below `title`.
    """
    with use_plot_style():
        save_figure(
            _CausalTracePlot(title, sentence, _select_steps(steps), exclude_epochs(faults)).figure,
            path,
            png=True,
        )


def _select_steps(steps: Sequence[TraceStep]) -> list[TraceStep]:
    """Return the MAX_STEPS most important steps, in chronological order."""
    return sorted(
        sorted(steps, key=lambda step: step.rank)[:MAX_STEPS], key=lambda step: step.number
    )


class _CausalTracePlot:
    """Draws one row for each step, and for each start and end of a fault."""

    def __init__(
        self, title: str, sentence: str, steps: Sequence[TraceStep], faults: Sequence[FaultInterval]
    ) -> None:
        names = {step.node for step in steps} | {step.source for step in steps if step.source}
        lane_width = min(MAX_LANE_WIDTH, MAX_LANES_WIDTH / len(names))
        sorted_names = sorted(names, key=lambda name: (name[:1] == "c", len(name), name))
        self.node_x = {name: LEFT + lane_width * (i + 0.5) for i, name in enumerate(sorted_names)}
        self.text_x = LEFT + lane_width * len(names) + 14
        header_lines = wrap_to_width(
            sanitize_line(sentence)[: 4 * MAX_LINE_CHARS], WIDTH - 2 * MARGIN, 10.5, 3
        )
        top = 44 + 15 * len(header_lines) + 36
        first = steps[0].time
        last = steps[-1].time
        faults = [fault for fault in faults if fault.start <= last and fault.end >= first][-6:]
        rows: list[tuple[Nanos, TraceStep | tuple[FaultInterval, str]]] = [
            (f.start, (f, "begins")) for f in faults
        ]
        rows += [(f.end, (f, "ends")) for f in faults if f.ended and f.end <= last]
        rows = sorted([*rows, *((step.time, step) for step in steps)], key=lambda row: row[0])
        ys: list[float] = [top]
        for _, row in rows:
            ys.append(
                ys[-1]
                + ROW_GAP
                + LINE_HEIGHT * (len(_describe_step(row)) if isinstance(row, TraceStep) else 1)
            )
        self.figure = create_figure(WIDTH, ys[-1] + 8)
        self.axes = add_point_axes(self.figure, 0, 0, WIDTH, ys[-1] + 8)
        self._draw_text(MARGIN, 22, title, 14, weight="bold", color=RED)
        for i, line in enumerate(header_lines):
            self._draw_text(MARGIN, 44 + 15 * i, line, 10.5)
        note = (
            "Steps that led to the violation. Time runs downwards, not to scale. Arrows are "
            "messages."
        )
        self._draw_text(self.text_x, top - 22, note, FONT_SIZE, color=MUTED_COLOR)
        for name, x in self.node_x.items():
            self._draw_text(
                x,
                top - 22,
                truncate_to_width(sanitize_line(name), lane_width, FONT_SIZE),
                FONT_SIZE,
                weight="bold",
                ha="center",
            )
            self.axes.plot([x, x], [top - 13, ys[-1] - ROW_GAP], color=GRID_COLOR, lw=1.2, zorder=1)
        self.step_y: dict[int, float] = {}
        for (time, row), y in zip(rows, ys, strict=False):
            self._draw_text(MARGIN + 18, y, format_time(time), 8, color=MUTED_COLOR)
            if isinstance(row, TraceStep):
                self._draw_step(row, y, is_last=row.rank == 1)
            else:
                fault, event = row
                self._draw_fault(f"{fault.label} {event}", y, get_fault_color(fault.kind))

    def _draw_step(self, step: TraceStep, y: float, *, is_last: bool) -> None:
        """Draw one step of the trace as a dot and a description at height `y`.

        If a message triggered the step, an arrow leads from the sender to the dot. The final step
        of the trace (`is_last`) is drawn in red.
        """
        x = self.node_x[step.node]
        color = RED if is_last else TEXT_COLOR
        self.step_y[step.number] = y
        self._draw_text(MARGIN, y, str(step.number), 8, weight="bold", color=color)
        self.axes.plot([x], [y], marker="o", ms=8 if is_last else 5, color=color, zorder=4)
        if step.source:
            start = self.node_x[step.source], self.step_y.get(step.cause or 0, y - ROW_GAP)
            style = {"arrowstyle": "-|>", "lw": 0.9, "shrinkA": 0, "shrinkB": 3, "color": color}
            self.axes.annotate("", (x, y), start, arrowprops={**style, "mutation_scale": 8})
        for i, parts in enumerate(_describe_step(step)):
            weight, indent = ("normal", 10) if i else ("bold", 0)
            text = _join_to_width(parts, WIDTH - MARGIN - self.text_x - indent, weight)
            self._draw_text(
                self.text_x + indent,
                y + i * LINE_HEIGHT,
                text,
                FONT_SIZE,
                weight=weight,
                color=color,
            )

    def _draw_fault(self, label: str, y: float, color: str) -> None:
        """Draw a fault as a labeled, colored band across the plot at height `y`."""
        self.axes.axhspan(y - 8, y + 8, 0.015, 0.985, color=color, alpha=0.35, lw=0, zorder=0)
        label = truncate_to_width(
            sanitize_line(label)[-MAX_LINE_CHARS:], WIDTH - MARGIN - self.text_x, FONT_SIZE
        )
        self._draw_text(self.text_x, y, label, FONT_SIZE)

    def _draw_text(self, x: float, y: float, text: str, size: float, **style: Any) -> None:
        self.axes.text(x, y, text, size=size, va="center", **style)


def _describe_step(step: TraceStep) -> list[Sequence[str]]:
    """Return lines for a step's input, effects and state changes, each as a list of phrases."""
    changed = [f"changes {part}" for part in step.state_changes[:1]] + list(step.state_changes[1:])
    return [parts for parts in ([f"{step.node} {step.input}"], step.effects, changed) if parts]


def _join_to_width(parts: Sequence[str], max_width: float, weight: str) -> str:
    """Join as many phrases as fit in `max_width` points, with semicolons.

    If the text is too wide, values in nested brackets are shortened before phrases are dropped.
    `weight` is the font weight.
    """
    parts = [sanitize_line(part[: 4 * MAX_LINE_CHARS]) for part in parts[:MAX_PARTS_PER_LINE]]
    if measure_text("; ".join(parts)[:MAX_LINE_CHARS], FONT_SIZE, weight) > max_width:
        parts = [_elide_nested(part) for part in parts]
    while (
        len(parts) > 1
        and measure_text("; ".join(parts)[:MAX_LINE_CHARS], FONT_SIZE, weight) > max_width
    ):
        parts.pop()
    if measure_text(parts[0][:MAX_LINE_CHARS], FONT_SIZE, weight) > max_width:
        parts = [_elide_nested(parts[0], 1)]
    return truncate_to_width("; ".join(parts)[:MAX_LINE_CHARS], max_width, FONT_SIZE, weight)


def _elide_nested(text: str, max_depth: int = 2) -> str:
    """Replace text that is nested in `max_depth` or more levels of brackets with an ellipsis.

    >>> _elide_nested("Append(term=3, entries=[Entry(term=3)]) to n1")
    'Append(term=3, entries=[…]) to n1'
    """
    result = ""
    depth = 0
    for char in text:
        if char in ")]}":
            depth -= 1
        if depth < max_depth:
            result += char
        elif not result.endswith("…"):
            result += "…"
        if char in "([{":
            depth += 1
    return result
