"""Plot a whole run, with a lane of operations per client, the faults and the first error."""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from pathlib import Path

from weaklink.checker.proof.anomaly import Anomaly
from weaklink.harness.base.durations import Nanos, format_time
from weaklink.harness.base.text import pluralize, sanitize_line
from weaklink.harness.history.formatting import format_client
from weaklink.harness.history.history import Call, History
from weaklink.harness.history.op import ProcessId
from weaklink.harness.report.fault_bands import find_activity_end
from weaklink.harness.report.palette import OUTCOME_COLORS, OUTCOME_LABELS, RED
from weaklink.harness.report.plots.time_chart import TimeChart
from weaklink.harness.report.swimlanes import (
    MARK_COLORS,
    MARK_LABELS,
    WATCH_EVENT_MARK,
    ObservationMark,
    build_marks,
    index_calls,
    list_observations,
)
from weaklink.nemesis.recorded.episodes import describe_episode_at
from weaklink.nemesis.recorded.intervals import FaultInterval

MAX_OPS = 20_000
_MIN_BAR_WIDTH = 1.0  # In points, like the heights.
_LANE_HEIGHT = 14.0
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
    errors = [
        calls[anomaly.proof.culprit] for anomaly in anomalies if anomaly.proof.culprit in calls
    ]
    first_error = min(errors, key=lambda call: call.invoke.time, default=None)
    shown_calls = select_nearest_calls(
        history.calls, first_error.invoke.time if first_error else 0, max_ops
    )

    lanes = _assign_lanes(shown_calls, concurrency)
    lane_ids = sorted(set(lanes))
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

    height = max(lane_height * len(lane_ids), 40.0)
    chart = TimeChart("Operations", note, faults, span, [height], legend)
    (panel,) = chart.panels
    y_by_lane = {
        lane: panel.fraction_to_y(1 - (row + 0.5) / len(lane_ids))
        for row, lane in enumerate(lane_ids)
    }
    labeled_lanes = lane_ids if lane_height == _LANE_HEIGHT else lane_ids[::2]
    clients = {call.invoke.process: format_client(call.invoke) for call in shown_calls}
    chart.draw_y_axis(
        [(y_by_lane[lane], clients.get(lane, f"process {lane}")) for lane in labeled_lanes],
        grid=False,
    )
    y_by_process = {
        call.invoke.process: y_by_lane[lane] for call, lane in zip(shown_calls, lanes, strict=True)
    }
    _draw_bars(chart, shown_calls, y_by_process, history.end_time, 0.72 * lane_height)
    _draw_marks(chart, visible_marks, y_by_process)
    if first_error is not None:
        episode = describe_episode_at(history, first_error.end_time)
        _mark_first_error(chart, first_error.invoke.time, sanitize_line(episode))
    chart.save(path)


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
    chart: TimeChart,
    calls: Sequence[Call],
    y_by_process: Mapping[ProcessId, float],
    end: Nanos,
    height: float,
) -> None:
    """Draw a bar for each call, with failures on top. One that never completed extends to `end`."""
    bars: dict[str, list[tuple[float, float, float]]] = {outcome: [] for outcome in OUTCOME_COLORS}
    for call in calls:
        left = chart.time_to_x(call.invoke.time)
        right = max(chart.time_to_x(_get_end_time(call, end)), left + _MIN_BAR_WIDTH)
        bars[call.outcome].append((left, right, y_by_process[call.invoke.process]))
    for outcome, color in OUTCOME_COLORS.items():
        chart.add_bars(bars[outcome], color, height)


def _draw_marks(
    chart: TimeChart, marks: Sequence[ObservationMark], y_by_process: Mapping[ProcessId, float]
) -> None:
    """Draw watch events as dots, and session events as vertical lines."""
    for kind, color in MARK_COLORS.items():
        # Marks that coincide are drawn once, which bounds the size of the file.
        centers = dict.fromkeys(
            (round(chart.time_to_x(mark.time)), y_by_process[mark.process])
            for mark in marks
            if mark.kind == kind
        )
        if kind == WATCH_EVENT_MARK:
            chart.add_dots(list(centers), color, 3.2)
        else:
            chart.add_lines([((x, y - 4), (x, y + 4)) for x, y in centers], color, 1.2)


def _mark_first_error(chart: TimeChart, time: Nanos, episode: str) -> None:
    (panel,) = chart.panels
    x = chart.time_to_x(time)
    chart.add_line([(x, panel.top), (x, panel.bottom)], RED, 1.4)
    text = ", ".join(filter(None, ["first error", format_time(time), episode]))
    chart.draw_callout((x + 4, panel.bottom - 8), text, RED)
