"""Plot a matrix: lines over a numeric dimension, bars if it has none, or a grid of verdicts.

The numeric dimension with the most values is the x axis. The first other dimension gives the lines,
and any further dimensions give the panels.
"""

from __future__ import annotations

import math
import textwrap
from collections.abc import Sequence
from contextlib import suppress
from pathlib import Path
from typing import TYPE_CHECKING, Any

from weaklink.harness.base.durations import parse_duration
from weaklink.harness.base.exit_codes import EXIT_FAILED, EXIT_OK, EXIT_UNKNOWN
from weaklink.harness.base.text import sanitize_line
from weaklink.harness.plan.matrix_options import ALL_OPERATIONS, MatrixFigure
from weaklink.harness.report.matrix.figures import PERCENTILES, FigureColumn, format_number
from weaklink.harness.report.matrix.table import MatrixRow, MatrixTable
from weaklink.harness.report.palette import GRID_COLOR, MUTED_COLOR, RED
from weaklink.harness.report.plots.figures import create_figure, save_figure, use_plot_style
from weaklink.harness.report.plots.fonts import Font
from weaklink.harness.results.matrix_record import MatrixRun

if TYPE_CHECKING:
    from matplotlib.axes import Axes
    from matplotlib.figure import Figure

MAX_PANELS = 24
MAX_PANELS_PER_ROW = 4
# Values that span this factor, and crowd a linear axis, get a logarithmic one.
LOG_SCALE_RATIO = 16
MIN_TICK_DISTANCE = 0.08  # As a fraction of the axis.
# Lines often coincide, so they differ in more than their color.
_COLORS = ("#0072B2", "#E69F00", "#009E73", "#CC79A7", "#56B4E9", "#6B4C9A", "#555555")
_MARKERS = ("D", "v", "^", "p", "+")  # Circles, squares, stars and crosses are for caveats.
_MARKER_SIZES = (7, 13, 13, 4, 9)
_LINE_STYLES = ("-", "--", "-.", ":")
_AXIS_LABELS = {
    **dict.fromkeys(PERCENTILES, "latency (ms)"),
    MatrixFigure.THROUGHPUT: "operations per second",
    MatrixFigure.UNSERVED: "requests",
    MatrixFigure.OUTAGE: "duration (ms)",
    MatrixFigure.MESSAGES: "messages sent per operation",
    MatrixFigure.BUSIEST_NODE_MESSAGES: "messages sent per operation",
    MatrixFigure.ASKED_TAIL: "share of the reads (%)",
    MatrixFigure.ROLE_CHANGES: "changes per run",
}
_NOT_PASSED = "did not pass"
_NO_ANOMALY = "expected anomaly not found"
_ANOMALY = "expected anomaly"
_UNSERVED = "unserved requests"
_STARTUP = "mostly start-up"
_CAVEAT_MARKERS = {_NOT_PASSED: "x", _NO_ANOMALY: "X", _ANOMALY: "s", _UNSERVED: "o", _STARTUP: "*"}


def plot_matrix(table: MatrixTable, path: Path) -> None:
    """Save the plot of a matrix as SVG at `path`, and as PNG next to it."""
    with use_plot_style():
        save_figure(draw_matrix(table), path)


def draw_matrix(table: MatrixTable) -> Figure:
    """Draw the table's figures, or its verdicts if it asks for them or has no figures."""
    columns = [
        column for column in table.columns if any(column.summarize(row.runs) for row in table.rows)
    ]
    if MatrixFigure.VERDICT in table.figures or not columns:
        return _draw_verdicts(table)
    return _FigurePanels(table).draw(columns)


def parse_positions(labels: Sequence[str]) -> dict[str, float]:
    """Return the number that each label stands for, or {} unless all are numbers of one kind.

    >>> parse_positions(["0", "2us"]), parse_positions(["5%", "9%"]), parse_positions(["1", "a"])
    ({'0': 0.0, '2us': 2000}, {'5%': 5.0, '9%': 9.0}, {})
    """
    for suffix in ("", "%", "n"):
        if all(label.endswith(suffix) for label in labels):
            with suppress(ValueError):
                numbers = {label: float(label.removesuffix(suffix)) for label in labels}
                return numbers if all(map(math.isfinite, numbers.values())) else {}
    try:
        return {label: 0.0 if label == "0" else parse_duration(label) for label in labels}
    except ValueError:
        return {}


class _FigurePanels:
    """Assigns one dimension to the axis, one to the colors, and the others to panels."""

    def __init__(self, table: MatrixTable) -> None:
        self._table = table
        headings = table.dimension_headings
        values = [list(_group_rows(table.rows, [index])) for index in range(len(headings))]
        varied = [index for index, labels in enumerate(values) if len(labels) > 1] or [0]
        numeric = [index for index in varied if parse_positions(values[index])]
        self._axis = max(numeric, key=lambda index: len(values[index]), default=varied[0])
        self._ticks = values[self._axis]
        self._positions = parse_positions(self._ticks)
        others = [index for index in varied if index != self._axis]
        self._series_dimensions = others[:1]
        self._facet_dimensions = others[1:]
        self._series = list(_group_rows(table.rows, self._series_dimensions))

    def draw(self, columns: Sequence[FigureColumn]) -> Figure:
        """Draw a panel for each column and each combination of the remaining dimensions."""
        facets = list(_group_rows(self._table.rows, self._facet_dimensions).values())
        panels = [(column, rows) for column in columns for rows in facets]
        notes = list(self._table.describe_measurement())
        if len(panels) > MAX_PANELS:
            notes.append(f"Only {MAX_PANELS} of {len(panels)} panels are shown.")
            panels = panels[:MAX_PANELS]
        row_length = _choose_row_length(columns, len(facets))
        row_count = math.ceil(len(panels) / row_length)
        panel_height = 260 if row_count == 1 else 200
        if not self._positions:
            panel_height = min(70 + len(self._ticks) * (10 + 15 * len(self._series)), 1500)
        panel_width = 260 if self._positions else 320
        width = max(540, panel_width * row_length + 100)
        figure = _create_titled_figure(self._table, width, panel_height * row_count, notes)

        by_figure: dict[MatrixFigure, list[Axes]] = {}
        for number, (column, rows) in enumerate(panels, 1):
            axes = figure.add_subplot(row_count, row_length, number)
            axes.set_title(self._format_title(column, rows[0]), fontsize=10, loc="left")
            axes.spines[["top", "right"]].set_visible(False)
            if self._positions:
                self._draw_lines(axes, column, rows)
            else:
                self._draw_bars(axes, column, rows)
            by_figure.setdefault(column.figure, []).append(axes)
        for group in by_figure.values():
            self._share_scale(group)
        self._add_legend(figure)
        return figure

    def _format_title(self, column: FigureColumn, row: MatrixRow) -> str:
        headings = self._table.dimension_headings
        parts = [f"{headings[index]}={row.labels[index]}" for index in self._facet_dimensions]
        heading = column.heading
        if column.figure is MatrixFigure.THROUGHPUT:
            is_total = column.operation == ALL_OPERATIONS
            heading = "throughput" if is_total else f"{column.operation} throughput"
        return _wrap(", ".join([heading, *parts]), 40)

    def _draw_lines(self, axes: Axes, column: FigureColumn, rows: Sequence[MatrixRow]) -> None:
        for name, series in _group_rows(rows, self._series_dimensions).items():
            index = self._series.index(name)
            color = _COLORS[index % len(_COLORS)]
            points = []
            for row in series:
                x = self._positions[row.labels[self._axis]]
                y, low, high = column.summarize(row.runs) or (math.nan, math.nan, math.nan)
                points.append((x, y))  # A value that is not finite interrupts the line.
                if low < high < math.inf:
                    axes.plot([x, x], [low, high], color=color, marker="_", linewidth=1)
                if caveat := _find_caveat(row, column):
                    _mark_caveat(axes, x, y, caveat, color)
            axes.plot(
                *zip(*sorted(points), strict=True),
                color=color,
                marker=_MARKERS[index % len(_MARKERS)],
                markersize=_MARKER_SIZES[index % len(_MARKERS)],
                markerfacecolor="none",
                markeredgewidth=1.3,
                linestyle=_LINE_STYLES[index % len(_LINE_STYLES)],
                label=_wrap(name, 22),
                clip_on=False,
                in_layout=False,
            )
        _set_numeric_ticks(axes, self._positions)
        axes.set_xlabel(sanitize_line(self._table.dimension_headings[self._axis]))
        axes.set_ylabel(_AXIS_LABELS[column.figure])
        axes.grid(axis="y", color=GRID_COLOR, linewidth=0.5)

    def _draw_bars(self, axes: Axes, column: FigureColumn, rows: Sequence[MatrixRow]) -> None:
        thickness = 0.8 / len(self._series)
        for name, series in _group_rows(rows, self._series_dimensions).items():
            index = self._series.index(name)
            color = _COLORS[index % len(_COLORS)]
            for row in series:
                y = self._ticks.index(row.labels[self._axis]) - 0.4 + thickness * (index + 0.5)
                summary = column.summarize(row.runs)
                text = format_number(summary.median) if summary else "no data"
                end = summary.median if summary and math.isfinite(summary.median) else 0
                axes.barh(y, end, thickness * 0.9, color=color, label=_wrap(name, 22))
                if summary and summary.low < summary.high < math.inf:
                    end = summary.high
                    axes.plot([summary.low, end], [y, y], color="black", marker="|", linewidth=1)
                caveat = _find_caveat(row, column)
                is_obvious = caveat == _UNSERVED and summary and math.isinf(summary.median)
                if caveat and not is_obvious:
                    text += f" ({caveat})"
                text_color = RED if caveat else MUTED_COLOR
                axes.annotate(
                    text,
                    (end, y),
                    (4, 0),
                    textcoords="offset points",
                    va="center",
                    fontsize=8,
                    color=text_color,
                )
        axes.set_yticks(range(len(self._ticks)), [_wrap(tick, 22) for tick in self._ticks])
        axes.set_ylim(len(self._ticks) - 0.5, -0.5)
        axes.set_ylabel(sanitize_line(self._table.dimension_headings[self._axis]))
        axes.set_xlabel(_AXIS_LABELS[column.figure])
        axes.locator_params(axis="x", nbins=4)

    def _share_scale(self, group: Sequence[Axes]) -> None:
        """Give the panels of one figure the same scale, which starts at zero."""
        ends = [axes.dataLim.y1 if self._positions else axes.dataLim.x1 for axes in group]
        end = max(filter(math.isfinite, ends), default=0) or 1
        for axes in group:
            if self._positions:
                axes.set_ylim(0, end * 1.12)
                axes.yaxis.set_major_formatter("{x:,.10g}")
            else:
                axes.set_xlim(0, end * 1.3)
                axes.xaxis.set_major_formatter("{x:,.10g}")

    def _add_legend(self, figure: Figure) -> None:
        handles: dict[str, Any] = {}
        for axes in figure.axes:
            artists, labels = axes.get_legend_handles_labels()
            handles.update(zip(labels, artists, strict=True))
        if not handles:
            return
        labels = sorted(handles, key=lambda label: label in _CAVEAT_MARKERS)
        title = "".join(self._table.dimension_headings[index] for index in self._series_dimensions)
        figure.legend(
            [handles[label] for label in labels],
            labels,
            title=sanitize_line(title),
            loc="outside right center",
            alignment="left",
            labelspacing=0.8,
            frameon=False,
        )


def _choose_row_length(columns: Sequence[FigureColumn], facet_count: int) -> int:
    """Return the number of panels in a row, so that those with one scale are side by side."""
    length = facet_count
    if length == 1:
        length = len({column.operation for column in columns})
    if length == 1:
        length = len(columns)
    return min(length, MAX_PANELS_PER_ROW)


def _set_numeric_ticks(axes: Axes, positions: dict[str, float]) -> None:
    """Label the x axis with the dimension's values, omitting those that would overlap."""
    labels = sorted(positions, key=positions.__getitem__)
    values = [positions[label] for label in labels]
    scaled = values
    is_wide = values[0] > 0 and values[-1] >= LOG_SCALE_RATIO * values[0]
    if is_wide and values[(len(values) - 1) // 2] <= values[-1] / 4 and len(values) > 2:
        axes.set_xscale("log")
        axes.minorticks_off()
        scaled = list(map(math.log, values))
    shown = [0]
    for index in range(1, len(labels)):
        if scaled[index] - scaled[shown[-1]] >= MIN_TICK_DISTANCE * (scaled[-1] - scaled[0]):
            shown.append(index)
    axes.update_datalim([(values[0], 0), (values[-1], 0)])
    axes.autoscale_view()
    axes.set_xticks([values[index] for index in shown], [labels[index] for index in shown])


def _find_caveat(row: MatrixRow, column: FigureColumn) -> str:
    """Return why a cell's figure must not be taken at face value, or ""."""
    if not_passed := [run for run in row.runs if run.exit_code != EXIT_OK]:
        return _NO_ANOMALY if all(map(_only_lacks_anomaly, not_passed)) else _NOT_PASSED
    if any(run.performance.is_mostly_startup for run in row.runs):
        return _STARTUP
    unserved = column._replace(figure=MatrixFigure.UNSERVED).summarize(row.runs)
    if unserved and unserved.high:
        return _UNSERVED
    return _ANOMALY if any(run.invalid_checks for run in row.runs) else ""


def _only_lacks_anomaly(run: MatrixRun) -> bool:
    return run.exit_code == EXIT_FAILED and bool(run.missing_anomalies) and not run.invalid_checks


def _mark_caveat(axes: Axes, x: float, y: float, caveat: str, color: str) -> None:
    """Mark a point. If it has no value, the mark is at the top, around a dot of its `color`."""
    placement: dict[str, Any] = {"clip_on": False, "in_layout": False, "linestyle": "none"}
    if not math.isfinite(y):
        y = 0.96
        placement["transform"] = axes.get_xaxis_transform()
        axes.plot(x, y, marker=".", color=color, **placement)
        axes.text(
            x,
            y - 0.06,
            "no value",
            transform=placement["transform"],
            ha="center",
            va="top",
            fontsize=7,
            color=RED,
        )
    marker = _CAVEAT_MARKERS[caveat]
    size = 20 if caveat == _STARTUP else 11  # A small star would hide behind the point.
    axes.plot(
        x, y, marker=marker, markersize=size, color=RED, fillstyle="none", label=caveat, **placement
    )


def _draw_verdicts(table: MatrixTable) -> Figure:
    """Draw a grid whose columns are the values of the last dimension, unless it is the only one."""
    headings = table.dimension_headings
    split = max(1, len(headings) - 1)
    across = range(split, len(headings))
    lines = _group_rows(table.rows, range(split))
    names = list(_group_rows(table.rows, across))
    width = min(max(420, 140 + 125 * len(names)), 6000)
    figure = _create_titled_figure(table, width, min(50 + 44 * len(lines), 6000), [])
    axes = figure.add_subplot()
    for y, rows in enumerate(lines.values()):
        for name, (row, *_) in _group_rows(rows, across).items():
            x = names.index(name)
            axes.barh(y, 0.97, 0.92, left=x - 0.485, color=_choose_verdict_color(row))
            axes.text(x, y, _wrap(row.verdict, 22), ha="center", va="center", fontsize=8.5)
    axes.set_xticks(range(len(names)), [_wrap(name, 20) for name in names])
    axes.set_yticks(range(len(lines)), [_wrap(name, 24) for name in lines])
    axes.set_xlim(-0.5, len(names) - 0.5)
    axes.set_ylim(len(lines) - 0.5, -0.5)
    axes.set_xlabel(sanitize_line(", ".join(headings[split:])))
    axes.set_ylabel(sanitize_line(", ".join(headings[:split])))
    axes.xaxis.tick_top()
    axes.xaxis.set_label_position("top")
    axes.tick_params(length=0)
    axes.spines[:].set_visible(False)
    return figure


def _choose_verdict_color(row: MatrixRow) -> str:
    if not row.runs:
        return "#E8EAED"
    if row.exit_code == EXIT_OK:
        return "#CFE3F7" if any(run.invalid_checks for run in row.runs) else "#CDEBD3"
    return "#FBE7B2" if row.exit_code == EXIT_UNKNOWN else "#F6B9B9"


def _create_titled_figure(
    table: MatrixTable, width: float, height: float, notes: Sequence[str]
) -> Figure:
    """Create a figure with `height` points for its axes, between the plan's title and `notes`."""
    name = sanitize_line(table.record.title or table.record.plan)
    title = Font(13).wrap(name, width - 20, max_lines=4)
    text = sanitize_line(" ".join([f"{table.describe_size()}.", *notes])).replace("`", "")
    caption = Font(8).wrap(text, width - 30, max_lines=6)
    figure = create_figure(width, height + 20 * len(title) + 12 * len(caption) + 10)
    figure.set_layout_engine("constrained", h_pad=0.08, w_pad=0.1)
    figure.suptitle("\n".join(title), x=10 / width, ha="left", fontsize=13)
    figure.supxlabel("\n".join(caption), x=10 / width, ha="left", fontsize=8, color=MUTED_COLOR)
    return figure


def _group_rows(rows: Sequence[MatrixRow], dimensions: Sequence[int]) -> dict[str, list[MatrixRow]]:
    """Group rows by their labels in the dimensions with these indexes."""
    groups: dict[str, list[MatrixRow]] = {}
    for row in rows:
        groups.setdefault(", ".join(row.labels[index] for index in dimensions), []).append(row)
    return groups


def _wrap(text: str, width: int) -> str:
    return textwrap.fill(sanitize_line(text), width, max_lines=3, placeholder="…")
