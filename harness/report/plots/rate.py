"""Plot throughput over time, by operation type and outcome."""

from __future__ import annotations

from collections import Counter
from collections.abc import Sequence
from itertools import pairwise
from pathlib import Path

from weaklink.harness.analysis.ledger import get_ledger
from weaklink.harness.analysis.outages import IDLE_THRESHOLD
from weaklink.harness.base.durations import SECOND, Nanos
from weaklink.harness.history.history import History
from weaklink.harness.history.op import OK
from weaklink.harness.interfaces.service_check import RunStage
from weaklink.harness.report.fault_bands import find_activity_end
from weaklink.harness.report.palette import OUTCOME_COLORS, OUTCOME_LABELS
from weaklink.harness.report.plots.latency import LatencySeries, group_into_series
from weaklink.harness.report.plots.shapes import Point, ShapeStyle
from weaklink.harness.report.plots.time_chart import (
    ChartPanel,
    TimeChart,
    choose_ticks,
    format_tick,
)
from weaklink.nemesis.recorded.episodes import find_episodes
from weaklink.nemesis.recorded.intervals import FaultInterval

_BIN_WIDTHS_S = (
    0.001,
    0.002,
    0.005,
    0.01,
    0.02,
    0.05,
    0.1,
    0.2,
    0.5,
    1.0,
    2.0,
    5.0,
    10.0,
    30.0,
    60.0,
)


def plot_rate(path: Path, history: History, faults: Sequence[FaultInterval]) -> None:
    """Plot completed operations per second as an SVG file at `path`."""
    calls = history.calls
    has_episodes = bool(find_episodes(history))
    if has_episodes:  # The bursts of their checks would dwarf the workload.
        calls = [request.call for request in get_ledger(history).select(RunStage.WORKLOAD)]
    all_series = group_into_series(calls)
    span = (0, find_activity_end(history))
    duration_s = max(span[1] / SECOND, 1e-6)
    bin_width_s = next(
        (width for width in _BIN_WIDTHS_S if duration_s / width <= 150), duration_s / 150
    )
    legend = [(OUTCOME_COLORS[outcome], OUTCOME_LABELS[outcome]) for outcome in OUTCOME_COLORS]
    note = f"in bins of {bin_width_s:g} s" if all_series else "no operation finished"
    if has_episodes:
        note += ", without the checks after each episode and the final reads"
    heights = [120.0 if len(all_series) < 3 else 95.0] * max(len(all_series), 1)
    chart = TimeChart("Operations per second", note, faults, span, heights, legend)
    active_s = compute_active_seconds(all_series)
    for panel, series in zip(chart.panels, all_series, strict=False):
        _draw_stacked_rates(chart, panel, series, round(bin_width_s * SECOND))
        rate = _format_rate(series.outcomes.count(OK) / active_s)
        chart.draw_panel_title(panel, f"{series.f}: {rate} ok per second, excluding idle time")
    chart.save(path)


def compute_active_seconds(all_series: Sequence[LatencySeries]) -> float:
    """Return a run's duration in seconds, excluding idle time.

    A gap between two completed operations counts as at most one second.
    """
    ends = sorted(end for series in all_series for end in _list_end_times(series))
    active = sum(min(later - earlier, IDLE_THRESHOLD) for earlier, later in pairwise([0, *ends]))
    return max(active / SECOND, 1e-6)


def _list_end_times(series: LatencySeries) -> list[Nanos]:
    pairs = zip(series.start_times, series.latencies, strict=True)
    return [max(start + latency, 0) for start, latency in pairs]


def _format_rate(rate: float) -> str:
    return f"{rate:,.0f}" if rate >= 10 else f"{rate:.2g}"


def _draw_stacked_rates(
    chart: TimeChart, panel: ChartPanel, series: LatencySeries, bin_width: Nanos
) -> None:
    """Plot completions per second for one operation type, as stacked areas by outcome."""
    bins = [end // bin_width for end in _list_end_times(series)]
    counts = Counter(zip(bins, series.outcomes, strict=True))
    stack_heights = Counter(bins)
    bins_per_second = SECOND / bin_width
    # Leave space for the title.
    axis_end = max(max(stack_heights.values()) * bins_per_second, 1.0) * 1.3
    ticks = choose_ticks(0, axis_end, 6)
    chart.draw_y_axis((panel.fraction_to_y(tick / axis_end), format_tick(tick)) for tick in ticks)

    # Every area reaches down to the axis, and the next one covers its lower part.
    for outcome, color in reversed(OUTCOME_COLORS.items()):
        if outcome not in series.outcomes:
            continue
        corners: list[Point] = [(chart.time_to_x(0), panel.bottom)]
        for i in range(max(bins) + 1):
            y = panel.fraction_to_y(stack_heights[i] * bins_per_second / axis_end)
            corners += [(chart.time_to_x(edge * bin_width), y) for edge in (i, i + 1)]
            stack_heights[i] -= counts[i, outcome]
        last_x, _ = corners[-1]
        chart.add_polygon([*corners, (last_x, panel.bottom)], ShapeStyle(color))
