"""Plot a whole run, with a lane of operations per client, the faults and the first error."""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from pathlib import Path
from typing import TYPE_CHECKING

from weaklink.harness.analysis.fault_intervals import FaultInterval
from weaklink.harness.base.durations import SECOND, Nanos
from weaklink.harness.contracts.checker import Anomaly
from weaklink.harness.history.formatting import format_time, pluralize
from weaklink.harness.history.history import Call, History
from weaklink.harness.history.op import ProcessId
from weaklink.harness.report.plots.canvas import OUTCOME_LABELS, save_figure, use_plot_style
from weaklink.harness.report.plots.palette import OUTCOME_COLORS, RED
from weaklink.harness.report.plots.panels import WIDTH, create_time_panels, find_activity_end
from weaklink.harness.report.plots.swimlanes import (
    MARK_COLORS,
    MARK_LABELS,
    MARKERS,
    WATCH_EVENT_MARK,
    ObservationMark,
    build_marks,
    index_calls,
    list_observations,
)

if TYPE_CHECKING:
    from matplotlib.axes import Axes

MAX_OPS = 20_000
_MAX_VECTOR_BARS = 1_500  # More bars are rasterized within the SVG.
_LANE_HEIGHT = 14.0  # In points.
_COMPACT_LANE_HEIGHT = 9.0


def plot_timeline(
    path: Path,
    history: History,
    faults: Sequence[FaultInterval],
    anomalies: Sequence[Anomaly],
    *,
    concurrency: int,
    max_ops: int = MAX_OPS,
) -> None:
    """Plot a run's operations on a timeline, as an SVG file at `path`.

    At most `max_ops` operations are drawn: those nearest to the first anomaly. Each of the
    `concurrency` client threads has one row, even if its process number changed during the run.
    """
    calls = index_calls(history) if anomalies else {}
    errors = [calls[anomaly.violating_op] for anomaly in anomalies if anomaly.violating_op in calls]
    first_error = min(errors, key=lambda call: call.invoke.time, default=None)
    shown_calls = select_nearest_calls(
        history.calls, first_error.invoke.time if first_error else 0, max_ops
    )

    lanes = _assign_lanes(shown_calls, concurrency)
    lane_ids = sorted(set(lanes))
    rows = {name: i for i, name in enumerate(lane_ids)}
    span = (0, find_activity_end(history))
    if len(shown_calls) < len(history.calls):
        span = (
            shown_calls[0].invoke.time,
            max(_get_end_time(call, history.end_time) for call in shown_calls),
        )

    legend = [(OUTCOME_COLORS[name], OUTCOME_LABELS[name]) for name in OUTCOME_COLORS]
    if first_error:
        legend.append((RED, "first error"))
    visible_marks = [
        mark
        for mark in build_marks(list_observations(history.ops), shown_calls)
        if span[0] <= mark.time <= span[1]
    ]
    kinds = {mark.kind for mark in visible_marks}
    legend += [(MARK_COLORS[kind], MARK_LABELS[kind]) for kind in MARK_COLORS if kind in kinds]
    lane_height = _LANE_HEIGHT if len(lane_ids) <= 30 else _COMPACT_LANE_HEIGHT
    note = _format_op_count_note(len(shown_calls), len(history.calls), first_error is not None)

    with use_plot_style():
        height = max(lane_height * len(lane_ids), 40.0)
        figure, (panel,) = create_time_panels("Operations", note, faults, span, [height], legend)
        call_rows = [rows[name] for name in lanes]
        _draw_bars(panel, shown_calls, call_rows, history.end_time, (span[1] - span[0]) / WIDTH)
        row_by_process = {
            call.invoke.process: row for call, row in zip(shown_calls, call_rows, strict=True)
        }
        _draw_marks(panel, visible_marks, row_by_process, lane_height)
        _style_panel(panel, lane_ids, lane_height)
        if first_error is not None:
            _mark_first_error(panel, first_error, span)
        figure.set_dpi(150)
        save_figure(figure, path)


def select_nearest_calls(calls: Sequence[Call], time: Nanos, max_calls: int) -> Sequence[Call]:
    """Return the `max_calls` consecutive calls that were invoked nearest to `time`."""
    if len(calls) <= max_calls:
        return calls
    low = 0
    high = len(calls) - max_calls
    while low < high:  # Binary search for the window that is centered on `time`.
        middle = (low + high) // 2
        before = time - calls[middle].invoke.time
        after = calls[middle + max_calls].invoke.time - time
        low, high = (middle + 1, high) if before > after else (low, middle)
    return calls[low : low + max_calls]


def _format_op_count_note(shown_count: int, total: int, has_error: bool) -> str:
    if shown_count == total:
        return pluralize(total, "operation") if total else "no operations"
    selection = "those nearest to the first error" if has_error else "the first ones"
    return f"{shown_count:,} of {total:,} operations shown: {selection}"


def _assign_lanes(calls: Sequence[Call], concurrency: int) -> list[int]:
    """Return the timeline row of each call, which is its process number.

    If there are more processes than `concurrency`, those of the same client thread share a row.
    """
    processes = [call.invoke.process for call in calls if isinstance(call.invoke.process, int)]
    if 0 < concurrency < len(set(processes)):
        return [process % concurrency for process in processes]
    return processes


def _get_end_time(call: Call, default: Nanos) -> Nanos:
    return call.completion.time if call.completion is not None else default


def _draw_bars(
    panel: Axes, calls: Sequence[Call], call_rows: Sequence[int], end: Nanos, min_bar_ns: float
) -> None:
    """Draw a bar for each call, at least `min_bar_ns` wide, with failures on top."""
    from matplotlib.collections import PolyCollection

    for order, (outcome, color) in enumerate(OUTCOME_COLORS.items()):
        shapes = []
        for call, row in zip(calls, call_rows, strict=True):
            if call.outcome != outcome:
                continue
            x0 = call.invoke.time / SECOND
            x1 = max(_get_end_time(call, end) / SECOND, x0 + min_bar_ns / SECOND)
            shapes.append([(x0, row - 0.36), (x1, row - 0.36), (x1, row + 0.36), (x0, row + 0.36)])
        bars = PolyCollection(shapes, facecolors=color, edgecolors="none", zorder=2 + order)
        bars.set_rasterized(len(calls) > _MAX_VECTOR_BARS)
        panel.add_collection(bars, autolim=False)


def _draw_marks(
    panel: Axes,
    marks: Sequence[ObservationMark],
    row_by_process: Mapping[ProcessId, int],
    lane_height: float,
) -> None:
    """Draw watch events as diamonds, and session events as vertical lines."""
    for kind, color in MARK_COLORS.items():
        matching = [mark for mark in marks if mark.kind == kind]
        is_event = kind == WATCH_EVENT_MARK
        collection = panel.scatter(
            [mark.time / SECOND for mark in matching],
            [row_by_process[mark.process] for mark in matching],
            marker=MARKERS[kind],
            s=lane_height / 2 if is_event else lane_height * 4,
            color=color,
            linewidths=0 if is_event else 1.2,
            zorder=7,
        )
        collection.set_rasterized(len(matching) > _MAX_VECTOR_BARS)


def _style_panel(panel: Axes, lane_ids: Sequence[int], lane_height: float) -> None:
    """Label the timeline's y axis with the client number of each row."""
    panel.set_ylim(max(len(lane_ids), 1) - 0.4, -0.6)
    step = 1 if lane_height >= _LANE_HEIGHT else 2
    ticks = range(0, len(lane_ids), step)
    panel.set_yticks(list(ticks), [f"client {lane_ids[i]}" for i in ticks], size=7.5)
    panel.grid(False, axis="y")


def _mark_first_error(panel: Axes, call: Call, span: tuple[Nanos, Nanos]) -> None:
    """Draw a labeled red line where the first anomaly's operation, `call`, was invoked.

    `span` is the panel's time range, which decides on which side the label goes.
    """
    x = call.invoke.time / SECOND
    panel.axvline(x, color=RED, lw=1.4, zorder=8)
    is_late = call.invoke.time > (span[0] + span[1]) / 2
    panel.annotate(
        f"first error, {format_time(call.invoke.time)}",
        (x, 0),
        (-4 if is_late else 4, 3),
        xycoords=("data", "axes fraction"),
        textcoords="offset points",
        ha="right" if is_late else "left",
        size=8,
        weight="bold",
        color=RED,
        bbox={"facecolor": "white", "edgecolor": "none", "alpha": 0.8, "pad": 1},
        zorder=9,
    )
