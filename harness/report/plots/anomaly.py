"""Plot an anomaly: the conflicting operations, the active faults and the dependency graph."""

from __future__ import annotations

import itertools
from collections.abc import Mapping, Sequence
from pathlib import Path
from typing import TYPE_CHECKING, Any

from msgspec.structs import replace

from weaklink.harness.analysis.fault_intervals import FaultInterval, exclude_epochs
from weaklink.harness.base.durations import Nanos, format_duration
from weaklink.harness.contracts.checker import Anomaly
from weaklink.harness.history.formatting import format_time, sanitize_line
from weaklink.harness.history.history import Call
from weaklink.harness.history.op import Op
from weaklink.harness.report.ascii_timeline import EARLY_EFFECT_NOTE, describe_start_states
from weaklink.harness.report.plots import dependency_graph, panels
from weaklink.harness.report.plots.canvas import (
    OUTCOME_LABELS,
    PiecewiseTimeScale,
    add_point_axes,
    build_time_scale,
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
    OUTCOME_COLORS,
    RED,
    TEXT_COLOR,
)
from weaklink.harness.report.plots.swimlanes import (
    BAR_FONT_SIZE,
    MARK_COLORS,
    MARK_LABELS,
    MARKERS,
    ObservationMark,
    OperationBar,
    Swimlane,
    build_marks,
    get_return_time,
    lay_out_lanes,
    lay_out_marks,
    select_counterexample_ops,
    select_plot_calls,
)
from weaklink.harness.report.plots.transaction_graph import TransactionGraphPanel

if TYPE_CHECKING:
    from matplotlib.axes import Axes

WIDTH = 1008.0  # In points; 1400 pixels.
HEIGHT = 504.0  # 700 pixels.
_MARGIN = 22.0
_LABEL_WIDTH = 116.0  # The width of the lane labels.
_BAR_HEIGHT = 17.0
_ROW_HEIGHT = 12.5
_TAG_HEIGHT = 15.0
_MARK_HEIGHT = 12.0
_FOOTER_HEIGHT = 88.0  # Below the lanes: the time axis, the legend and notes.
_MAX_STRIPS = 8
_MAX_NOTES = 4


def plot_anomaly(
    path: Path,
    anomaly: Anomaly,
    calls: Mapping[int, Call],
    faults: Sequence[FaultInterval],
    observations: Sequence[Op] = (),
    *,
    title: str,
    png: bool = True,
    timed: bool = True,
) -> None:
    """Plot an anomaly as an SVG file at `path`, and also as a PNG file if `png` is true.

    `calls` is keyed by invocation index. `observations` are the events that clients observed, such
    as watch events. If `timed` is false, times are line numbers in the history.
    """
    with use_plot_style():
        plot = _AnomalyPlot(anomaly, calls, faults, observations, title, timed)
        save_figure(plot.figure, path, png=png)


class _AnomalyPlot:
    """Lays out the anomaly plot from top to bottom, and draws it into `figure`.

    `calls` is keyed by invocation index. If `timed` is false, times are line numbers.
    """

    def __init__(
        self,
        anomaly: Anomaly,
        calls: Mapping[int, Call],
        faults: Sequence[FaultInterval],
        observations: Sequence[Op],
        title: str,
        timed: bool,
    ) -> None:
        self.anomaly = anomaly
        self.calls = calls
        self.timed = timed
        self.counterexample = frozenset(select_counterexample_ops(anomaly, calls))
        has_graph = bool(anomaly.edges) and not anomaly.proof  # A proof goes above the lanes.
        self.left = _MARGIN + _LABEL_WIDTH
        self.right = 600.0 if has_graph else WIDTH - _MARGIN
        observation_times = [op.time for op in observations if op.index in anomaly.observations]
        start, end = self.window = compute_time_window(anomaly, calls, observation_times)
        shown_calls = select_plot_calls(anomaly, calls, self.window)
        self.scale = _build_window_scale(
            self.window, self.counterexample, shown_calls, self.left + 8, self.right - 14
        )
        self.lanes = lay_out_lanes(
            shown_calls,
            self.counterexample,
            self._time_to_x,
            self.left,
            self.right,
            anomaly.op_names,
        )
        self.marks = build_marks(
            [op for op in observations if start <= op.time <= end], shown_calls
        )
        visible_faults = panels.select_overlapping(faults, start, end)
        self.fault_rows = _select_fault_rows(
            [_add_start_to_label(band, start, timed) for band in visible_faults],
            calls.get(anomaly.violating_op),
        )
        self.omitted_faults = len(visible_faults) - sum(map(len, self.fault_rows))
        sentence = wrap_to_width(
            sanitize_line(anomaly.description), WIDTH - 2 * _MARGIN, 11, max_lines=4
        )
        notes = [
            line
            for note in anomaly.notes[:_MAX_NOTES]
            for line in wrap_to_width(sanitize_line(note), WIDTH - 2 * _MARGIN, 9, max_lines=2)
        ]
        self.top = 46 + 16.0 * len(sentence) + 13.0 * len(notes) + 12
        proof_top = self.top
        proof_panel = None
        if anomaly.proof:
            proof_panel = TransactionGraphPanel(anomaly, calls, WIDTH - 2 * _MARGIN)
            self.top += proof_panel.height + _MARGIN
        self.lanes_top = self.top + panels.STRIP_HEIGHT * max(len(self.fault_rows), 1) + 6
        marked_processes = frozenset(mark.process for mark in self.marks)
        self.lane_heights = _compute_lane_heights(
            self.lanes,
            anomaly.violating_op,
            marked_processes,
            HEIGHT - self.lanes_top - _FOOTER_HEIGHT,
        )
        self.lanes_bottom = self.lanes_top + sum(self.lane_heights)
        self.height = max(HEIGHT, self.lanes_bottom + _FOOTER_HEIGHT)
        self.figure = create_figure(WIDTH, self.height)
        self.axes: Axes = add_point_axes(self.figure, 0, 0, WIDTH, self.height)
        self._draw_header(title, sentence, notes)
        self._draw_faults(visible_faults)
        self._draw_lanes()
        self._draw_time_axis()
        self._draw_footer(len(shown_calls))
        if proof_panel is not None:
            proof_panel.draw(self.figure, _MARGIN, proof_top)
        if has_graph:
            box = (self.right + 34, self.top - 4, WIDTH - _MARGIN, self.height - 16)
            dependency_graph.draw_dependency_graph(self.axes, anomaly, calls, box)

    def _time_to_x(self, time: Nanos) -> float:
        """Convert a time to an x coordinate, clamped to the plotted time range."""
        start, end = self.window
        if time < start:
            return self.left
        if time > end:
            return self.right
        return self.scale(time)

    def _draw_header(self, title: str, sentence: Sequence[str], notes: Sequence[str]) -> None:
        """Draw the title, the lines of the anomaly's description (`sentence`), and notes."""
        axes = self.axes
        axes.add_artist(_make_rectangle(_MARGIN, 18, 5, 18, RED, "none", 0))
        text = truncate_to_width(sanitize_line(title), WIDTH - 2 * _MARGIN - 14, 15, "bold")
        axes.text(_MARGIN + 13, 27, text, size=15, weight="bold", va="center")
        for i, line in enumerate(sentence):
            axes.text(_MARGIN, 54 + 16 * i, line, size=11, va="center", color=TEXT_COLOR)
        notes_top = 54 + 16 * len(sentence) - 1
        for i, note in enumerate(notes):
            axes.text(_MARGIN, notes_top + 13 * i, note, size=9, va="center", color=MUTED_COLOR)

    def _draw_faults(self, faults: Sequence[FaultInterval]) -> None:
        """Draw a labeled strip for each fault, and shade its interval behind the operations."""
        span = (self.left, self.right)
        panels.draw_fault_strips(self.axes, self.fault_rows, self._time_to_x, *span, self.top)
        y_range = (self.lanes_top - 6, self.lanes_bottom)
        panels.draw_fault_shading(self.axes, faults, self._time_to_x, span, y_range)
        caption = "active faults" if exclude_epochs(faults) else "no active faults"
        caption += f" (+{self.omitted_faults})" if self.omitted_faults else ""
        y = self.top + panels.STRIP_HEIGHT / 2 - 0.5
        self.axes.text(_MARGIN, y, caption, size=8, va="center", color=MUTED_COLOR)

    def _draw_lanes(self) -> None:
        """Draw the row of each client process, with lines between the rows."""
        y = self.lanes_top
        bottom = self.lanes_bottom
        for lane, height in zip(self.lanes, self.lane_heights, strict=True):
            self._draw_lane(lane, y, height)
            y += height
            if y < bottom - 1:
                self.axes.plot([_MARGIN, self.right], [y, y], color=GRID_COLOR, lw=0.5, zorder=0.4)

    def _draw_lane(self, lane: Swimlane, top: float, height: float) -> None:
        """Draw one client process's row: its label, operations and observed events."""
        has_tag = any(bar.call.invoke.index == self.anomaly.violating_op for bar in lane.bars)
        marks = [mark for mark in self.marks if mark.process == lane.process]
        space_below = (_TAG_HEIGHT if has_tag else 0) + (_MARK_HEIGHT if marks else 0)
        content_height = lane.text_rows * _ROW_HEIGHT + _BAR_HEIGHT + space_below
        # The vertical center of the bars.
        y = top + (height - content_height) / 2 + lane.text_rows * _ROW_HEIGHT + _BAR_HEIGHT / 2
        style: dict[str, Any] = (
            {"weight": "bold"} if lane.is_highlighted else {"color": MUTED_COLOR}
        )
        text = truncate_to_width(
            lane.label, _LABEL_WIDTH - 4, 8.5, "bold" if lane.is_highlighted else "normal"
        )
        self.axes.text(_MARGIN, y, text, size=8.5, va="center", **style)
        for bar in sorted(lane.bars, key=lambda bar: bar.call.invoke.index in self.counterexample):
            self._draw_bar(bar, y)
        if marks:
            self._draw_marks(marks, y + _BAR_HEIGHT / 2 + space_below - _MARK_HEIGHT / 2)

    def _draw_marks(self, marks: Sequence[ObservationMark], y: float) -> None:
        """Draw markers for one client's watch and session events, at height `y`."""
        highlighted = self.anomaly.observations
        for placement in lay_out_marks(
            marks, self._time_to_x, (self.left, self.right), 7.5, highlighted
        ):
            mark = placement.mark
            weight = "bold" if placement.mark.index in highlighted else "normal"
            style: dict[str, Any] = {"color": MARK_COLORS[mark.kind], "zorder": 5}
            self.axes.plot(
                [placement.x], [y], marker=MARKERS[mark.kind], ms=4.5, ls="none", **style
            )
            if placement.text:
                style["weight"] = weight
                self.axes.text(placement.text_x, y, placement.text, size=7.5, va="center", **style)

    def _draw_bar(self, bar: OperationBar, y: float) -> None:
        """Draw an operation as a horizontal bar, highlighted if it is in the counterexample."""
        index = bar.call.invoke.index
        is_bold = index in self.counterexample
        is_violation = index == self.anomaly.violating_op
        color = OUTCOME_COLORS[bar.call.outcome]
        half_height = _BAR_HEIGHT / 2 if is_bold else _BAR_HEIGHT / 2 - 3
        is_red = is_violation or index in self.anomaly.similar_ops
        if is_red:
            edge_color = RED
            line_width = 2.6
        elif is_bold:
            edge_color = TEXT_COLOR
            line_width = 1.1
        else:
            edge_color = "none"
            line_width = 0.0
        is_response_ignored = index in self.anomaly.optional_ops and not is_violation
        alpha = 1.0 if is_bold else 0.45
        zorder = 3.0 if is_bold else 2.0
        if is_violation:
            zorder = 4.0

        make_shape = _make_arrow_bar if bar.is_open else _make_rounded_bar
        patch = make_shape(
            bar.x0, bar.x1, y, half_height, color, edge_color, line_width, alpha, zorder
        )
        if is_bold and is_response_ignored:
            patch.set_linestyle((0, (3, 2)))
        self.axes.add_artist(patch)
        if bar.text:
            self._draw_bar_label(bar, y, is_bold)
        if is_violation:
            self._draw_violation_tag(bar, y)
            self._draw_violation_guides(bar, y)

    def _draw_bar_label(self, bar: OperationBar, y: float, is_bold: bool) -> None:
        """Draw an operation's text inside or above its bar, which is centered at height `y`."""
        label_y = y - _BAR_HEIGHT / 2 - _ROW_HEIGHT * (bar.text_row + 0.5)
        is_inside = bar.text_row < 0
        outside_color = TEXT_COLOR if is_bold else MUTED_COLOR
        self.axes.text(
            bar.text_x,
            y if is_inside else label_y,
            bar.text,
            size=BAR_FONT_SIZE,
            ha="center",
            va="center",
            weight="bold" if is_bold else "normal",
            color="black" if is_inside else outside_color,
            zorder=6,
        )
        if bar.text_row > 0:
            middle = (bar.x0 + bar.x1) / 2
            ends = [label_y + _ROW_HEIGHT / 2 - 1, y - _BAR_HEIGHT / 2]
            self.axes.plot([middle, middle], ends, color=MUTED_COLOR, lw=0.6, zorder=2.5)

    def _draw_violation_tag(self, bar: OperationBar, y: float) -> None:
        """Draw the red label below the violating operation."""
        text = sanitize_line(self.anomaly.violation_label) or "cannot be linearized"
        tag_width = measure_text(text, 8, "bold") + 12
        end = min(bar.x1, self.right)
        x = min(max((bar.x0 + end - tag_width) / 2, self.left), self.right - tag_width)
        top = y + _BAR_HEIGHT / 2 + 3
        self.axes.add_artist(
            _make_rounded_bar(x, x + tag_width, top + 6.5, 6.5, RED, "none", 0, 1.0, 6)
        )
        style: dict[str, Any] = {"ha": "center", "va": "center", "color": "white", "zorder": 7}
        self.axes.text(x + tag_width / 2, top + 6.5, text, size=8, weight="bold", **style)

    def _draw_violation_guides(self, bar: OperationBar, y: float) -> None:
        """Draw vertical dashed lines at the start and end of the violating operation."""
        label_top = y - _BAR_HEIGHT / 2 - _ROW_HEIGHT * (max(bar.text_row, 0) + 1)
        for x in [bar.x0] if bar.is_open else [bar.x0, bar.x1]:
            for y_range in (
                [self.lanes_top - 4, label_top],
                [y + _BAR_HEIGHT / 2 + 17, self.lanes_bottom],
            ):
                self.axes.plot([x, x], y_range, color=RED, lw=0.8, ls=(0, (2, 3)), zorder=1)

    def _draw_time_axis(self) -> None:
        """Draw ticks at the counterexample's invocations and returns, and label the gaps."""
        axes = self.axes
        y = self.lanes_bottom
        axes.plot([self.left, self.right], [y, y], color=MUTED_COLOR, lw=0.9)
        ticks = list(zip(self.scale.times, self.scale.xs, strict=True))[1:-1]
        last_right = self.left - 40
        last_text = ""
        for time, x in ticks:
            axes.plot([x, x], [y, y + 4], color=MUTED_COLOR, lw=0.9)
            text = format_time(time) if self.timed else f"line {time}"
            label_width = measure_text(text, 8) + 10
            if (
                text != last_text
                and x - label_width / 2 >= last_right
                and x + label_width / 2 <= self.right + 24
            ):
                axes.text(x, y + 12, text, size=8, ha="center", va="center", color=MUTED_COLOR)
                last_right = x + label_width / 2
                last_text = text

        if self.timed:
            for (start, start_x), (end, end_x) in itertools.pairwise(ticks):
                text = format_duration(end - start)
                if measure_text(text, 7.5) + 12 <= end_x - start_x:
                    self._draw_gap_label(text, start_x, end_x, y + 26)

    def _draw_gap_label(self, text: str, x0: float, x1: float, y: float) -> None:
        """Mark the interval from `x0` to `x1` on the time axis, and label it with `text`."""
        half_width = measure_text(text, 7.5) / 2 + 3
        middle = (x0 + x1) / 2
        for a, b in ((x0 + 1, middle - half_width), (x1 - 1, middle + half_width)):
            self.axes.plot([a, b], [y, y], color=GRID_COLOR, lw=0.9)
            self.axes.plot([a, a], [y - 3, y + 3], color=GRID_COLOR, lw=0.9)
        self.axes.text(middle, y, text, size=7.5, ha="center", va="center", color=MUTED_COLOR)

    def _draw_footer(self, shown_count: int) -> None:
        """Draw the legend and footnotes. `shown_count` is the number of operations in the plot."""
        axes = self.axes
        y = self.lanes_bottom + 46
        x = self.left
        outcomes = {bar.call.outcome for lane in self.lanes for bar in lane.bars}
        for outcome in OUTCOME_COLORS:
            if outcome not in outcomes:
                continue
            axes.add_artist(_make_rectangle(x, y - 4.5, 14, 9, OUTCOME_COLORS[outcome], "none", 0))
            axes.text(x + 19, y, OUTCOME_LABELS[outcome], size=8, va="center", color=MUTED_COLOR)
            x += 19 + measure_text(OUTCOME_LABELS[outcome], 8) + 16
        for kind in MARK_COLORS:
            if not any(mark.kind == kind for mark in self.marks):
                continue
            axes.plot(
                [x + 4], [y], marker=MARKERS[kind], ms=4.5, color=MARK_COLORS[kind], ls="none"
            )
            axes.text(x + 12, y, MARK_LABELS[kind], size=8, va="center", color=MUTED_COLOR)
            x += 12 + measure_text(MARK_LABELS[kind], 8) + 16

        notes = [
            _format_op_count_note(
                shown_count, len({*self.anomaly.window_ops, *self.anomaly.counterexample})
            )
        ]
        conflict_size = len(self.anomaly.counterexample) + self.anomaly.omitted_op_count
        if len(self.counterexample) < conflict_size:
            notes.append(
                f"the last {len(self.counterexample)} of {conflict_size} conflicting operations "
                "are bold"
            )
        if self.timed:
            is_linear = self.scale.is_linear
            notes.append("time is to scale" if is_linear else "time is not to scale")
        text = truncate_to_width(" · ".join(notes), self.right - self.left, 8)
        axes.text(self.left, y + 15, text, size=8, va="center", color=MUTED_COLOR)
        explanation = truncate_to_width(
            _format_counterexample_note(self.anomaly, len(self.counterexample)),
            self.right - self.left,
            8,
        )
        axes.text(self.left, y + 29, explanation, size=8, va="center", color=MUTED_COLOR)


def _format_counterexample_note(anomaly: Anomaly, shown_count: int) -> str:
    """Return the footnote that explains the bold and dashed operations."""
    notes = []
    if (
        anomaly.verified
        and shown_count
        >= len({*anomaly.counterexample, anomaly.violating_op}) + anomaly.omitted_op_count
    ):
        start_text = describe_start_states(anomaly.start_states)
        qualifier = (
            "" if anomaly.notes else ", even without the other operations"
        )  # Notes explain the check.
        notes.append(f"no valid order exists for the operations in bold{qualifier}{start_text}")
    if anomaly.optional_ops:
        dashed_meaning = EARLY_EFFECT_NOTE if anomaly.start_states else "the result does not matter"
        notes.append(f"dashed: {dashed_meaning}")
    return " · ".join(notes)


def _format_op_count_note(shown_count: int, total: int) -> str:
    """Return the footnote that says how many of the time window's operations are plotted."""
    if shown_count >= total:
        return "all operations in this window are shown"
    return f"{shown_count} of {total} operations in this window are shown"


def _select_fault_rows(
    faults: Sequence[FaultInterval], violating_call: Call | None
) -> list[list[FaultInterval]]:
    """Pack faults into at most _MAX_STRIPS rows, preferring those active at the violation."""
    rows = panels.pack_into_rows(faults)
    if len(rows) <= _MAX_STRIPS or violating_call is None:
        return rows[:_MAX_STRIPS]
    time = violating_call.invoke.time
    ranked = sorted(rows, key=lambda row: not panels.select_overlapping(row, time, time))
    shown = ranked[:_MAX_STRIPS]
    return [row for row in rows if row in shown]


def _add_start_to_label(band: FaultInterval, start: Nanos, timed: bool) -> FaultInterval:
    """Append ", since <time>" to a fault's label if the fault began before the plot's `start`."""
    if band.start >= start:
        return band
    since = format_time(band.start) if band.start else "the start"
    if not timed:
        since = f"line {band.start}"
    return replace(band, label=f"{band.label}, since {since}")


def compute_time_window(
    anomaly: Anomaly, calls: Mapping[int, Call], observation_times: Sequence[Nanos] = ()
) -> tuple[Nanos, Nanos]:
    """Return the time range to plot for an anomaly, with 10% padding on each side.

    The range covers the operations in the counterexample and all `observation_times`, which are the
    times of events such as watch events. It extends to `anomaly.plot_until` if that is set.
    """
    times = list(observation_times)
    for index in select_counterexample_ops(anomaly, calls):
        times.append(calls[index].invoke.time)
        return_time = get_return_time(calls[index])
        if return_time is not None:
            times.append(return_time)
    if anomaly.plot_until is not None:
        times.append(anomaly.plot_until)

    first = min(times, default=anomaly.window[0])
    last = max(times, default=anomaly.window[1])
    padding = max((last - first) // 10, 1)
    return first - padding, max(last, first) + padding


def _build_window_scale(
    window: tuple[Nanos, Nanos],
    counterexample: frozenset[int],
    shown_calls: Sequence[Call],
    left: float,
    right: float,
) -> PiecewiseTimeScale:
    """Build the scale that maps the time `window` to x coordinates in the plot."""
    calls = [call for call in shown_calls if call.invoke.index in counterexample]
    ends = [end for call in calls if (end := get_return_time(call)) is not None]
    return build_time_scale([*window, *(call.invoke.time for call in calls), *ends], left, right)


def _compute_lane_heights(
    lanes: Sequence[Swimlane],
    violation_index: int,
    marked_processes: frozenset[int],
    available_height: float,
) -> list[float]:
    """Return the height in points of each client's row in the anomaly plot.

    Each row gets the height that its contents need, plus a limited share of the unused
    `available_height`. Rows of `marked_processes` need extra space for event markers.
    """
    min_heights = []
    for lane in lanes:
        space_below = (
            _TAG_HEIGHT
            if any(bar.call.invoke.index == violation_index for bar in lane.bars)
            else 0.0
        )
        space_below += _MARK_HEIGHT if lane.process in marked_processes else 0.0
        min_heights.append(lane.text_rows * _ROW_HEIGHT + _BAR_HEIGHT + space_below + 7)
    spare = (available_height - sum(min_heights)) / max(len(min_heights), 1)
    return [height + min(max(spare, 0.0), 34.0) for height in min_heights]


def _make_rectangle(
    x: float, y: float, w: float, h: float, color: str, edge_color: str, line_width: float
) -> Any:
    from matplotlib.patches import Rectangle

    return Rectangle((x, y), w, h, facecolor=color, edgecolor=edge_color, lw=line_width)


def _make_rounded_bar(
    x0: float,
    x1: float,
    y: float,
    half_height: float,
    color: str,
    edge_color: str,
    line_width: float,
    alpha: float,
    zorder: float,
) -> Any:
    """Create a Matplotlib patch: a rounded rectangle from `x0` to `x1`, centered on `y`."""
    from matplotlib.patches import FancyBboxPatch

    radius = min(3.0, (x1 - x0) / 2.2)
    return FancyBboxPatch(
        (x0, y - half_height),
        x1 - x0,
        2 * half_height,
        boxstyle=f"round,pad=0,rounding_size={radius:.2f}",
        facecolor=color,
        edgecolor=edge_color,
        lw=line_width,
        alpha=alpha,
        zorder=zorder,
    )


def _make_arrow_bar(
    x0: float,
    x1: float,
    y: float,
    half_height: float,
    color: str,
    edge_color: str,
    line_width: float,
    alpha: float,
    zorder: float,
) -> Any:
    """Create a bar with an arrowhead, for an operation that may take effect at any later time."""
    from matplotlib.patches import Polygon

    neck = max(x1 - 9, x0)
    corners = [
        (x0, y - half_height),
        (neck, y - half_height),
        (x1, y),
        (neck, y + half_height),
        (x0, y + half_height),
    ]
    return Polygon(
        corners,
        closed=True,
        facecolor=color,
        edgecolor=edge_color,
        lw=line_width,
        alpha=alpha,
        zorder=zorder,
    )
