"""Plot operation latencies on a logarithmic scale, by operation type and outcome."""

from __future__ import annotations

import math
from collections import Counter
from collections.abc import Callable, Sequence
from pathlib import Path

from msgspec import Struct

from weaklink.harness.analysis.outages import FaultImpact, Outage, find_fault_impacts
from weaklink.harness.base.durations import MS, Nanos, format_duration
from weaklink.harness.base.text import pluralize, sanitize_line
from weaklink.harness.history.history import Call, History
from weaklink.harness.report.fault_bands import find_activity_end
from weaklink.harness.report.palette import OUTCOME_COLORS, OUTCOME_LABELS
from weaklink.harness.report.plots.fonts import Font
from weaklink.harness.report.plots.shapes import Point
from weaklink.harness.report.plots.time_chart import RIGHT, ChartPanel, TimeChart
from weaklink.nemesis.recorded.intervals import FaultInterval, select_faults

MAX_POINTS = 20_000
MAX_OUTAGES = 12
MIN_OUTAGE = 100 * MS  # Shorter outages are not marked.
_OUTAGE_COLOR = "#8C1C13"
_OUTAGE_FONT = Font(7.5, _OUTAGE_COLOR)
MAX_SERIES = 4
_MAX_LARGE_POINTS = 1_500  # More points are drawn smaller.
_QUANTILES = ((0.5, "#2F6B3A"), (0.95, "#7A5AB5"), (0.99, "#B0532B"), (1.0, "#1B2430"))


class LatencySeries(Struct, frozen=True):
    """The completed operations of one type `f`, as three lists of equal length."""

    f: str
    start_times: list[Nanos]
    latencies: list[Nanos]
    outcomes: list[str]


def group_into_series(calls: Sequence[Call]) -> list[LatencySeries]:
    """Group completed operations by type, most frequent first, merging rare types as "other"."""
    groups: dict[str, list[Call]] = {}
    for call in calls:
        if call.completion is not None:
            groups.setdefault(call.invoke.f, []).append(call)
    names = sorted(groups, key=lambda f: (-len(groups[f]), f))
    if len(names) > MAX_SERIES:
        groups["other"] = [call for f in names[MAX_SERIES - 1 :] for call in groups[f]]
        names = [*names[: MAX_SERIES - 1], "other"]
    return [_build_series(sanitize_line(f), groups[f]) for f in names]


def _build_series(f: str, calls: Sequence[Call]) -> LatencySeries:
    """Collect the start times, latencies and outcomes of `calls`, which have the type `f`."""
    return LatencySeries(
        f,
        start_times=[call.invoke.time for call in calls],
        latencies=[max(call.last_op.time - call.invoke.time, 1) for call in calls],
        outcomes=[call.outcome for call in calls],
    )


def plot_latency(
    path: Path, history: History, faults: Sequence[FaultInterval], *, max_points: int = MAX_POINTS
) -> None:
    """Plot latencies over time as an SVG file at `path`, downsampled to `max_points` points."""
    all_series = group_into_series(history.calls)
    total = sum(len(series.start_times) for series in all_series)
    samples = [
        _downsample(series, max_points // len(all_series) if total > max_points else total)
        for series in all_series
    ]
    shown_count = sum(len(indices) for sample in samples for indices in sample.values())
    note = pluralize(total, "operation") if total else "no operation finished"
    if shown_count < total:
        note = f"{shown_count:,} of {total:,} points shown; the quantiles use all points"

    legend = [(OUTCOME_COLORS[outcome], OUTCOME_LABELS[outcome]) for outcome in OUTCOME_COLORS]
    legend += [(color, _format_quantile(quantile)) for quantile, color in _QUANTILES]
    heights = [170.0 if len(all_series) < 3 else 130.0] * max(len(all_series), 1)

    chart = TimeChart("Latency", note, faults, (0, find_activity_end(history)), heights, legend)
    fault_stalls = find_fault_impacts(history, select_faults(faults))
    dot_size = 2.4 if shown_count > _MAX_LARGE_POINTS else 3.4
    for panel, series, sample in zip(chart.panels, all_series, samples, strict=False):
        outages = select_outages(fault_stalls, series.f)
        latency_to_y = _draw_latency_axis(chart, panel, series, has_outages=bool(outages))
        for outcome, indices in sample.items():
            centers = [
                (chart.time_to_x(series.start_times[i]), latency_to_y(series.latencies[i]))
                for i in indices
            ]
            diameter = dot_size if outcome == "ok" else 1.5 * dot_size
            chart.add_dots(centers, OUTCOME_COLORS[outcome], diameter)
        _draw_quantiles(chart, series, latency_to_y)
        _draw_outages(chart, panel, outages)
        chart.draw_panel_title(panel, _format_title(series))
    chart.save(path)


def _format_quantile(quantile: float) -> str:
    return "slowest" if quantile == 1.0 else f"p{quantile * 100:.0f}"


def _downsample(series: LatencySeries, max_points: int) -> dict[str, list[int]]:
    """Return the indices of the points to draw, by outcome.

    Each outcome is downsampled separately, so that rare outcomes keep all their points.
    """
    max_per_outcome = max(max_points // len(OUTCOME_COLORS), 1)
    sample = {}
    for outcome in OUTCOME_COLORS:
        indices = [i for i, other in enumerate(series.outcomes) if other == outcome]
        sample[outcome] = (
            indices[:: max(1, -(-len(indices) // max_per_outcome))]
            if max_points < len(series.outcomes)
            else indices
        )
    return sample


def _draw_latency_axis(
    chart: TimeChart, panel: ChartPanel, series: LatencySeries, *, has_outages: bool
) -> Callable[[Nanos], float]:
    """Draw a logarithmic axis, and return the function that maps a latency to its y coordinate."""
    fastest = min(series.latencies)
    slowest = max(series.latencies)
    # Leave space for the outages below the points, and for the title above them.
    low = math.log10(fastest / (6.4 if has_outages else 1.6))
    high = math.log10(max(slowest, fastest * 10) * 4)

    def latency_to_y(latency: Nanos) -> float:
        return panel.fraction_to_y((math.log10(latency) - low) / (high - low))

    ticks = [10**exponent for exponent in range(math.ceil(low), math.floor(high) + 1)]
    if len(ticks) < 3:
        candidates = [ticks[0] * 3 // 10, *(tick * 3 for tick in ticks)]
        ticks += [tick for tick in candidates if 10**low <= tick <= 10**high]
    chart.draw_y_axis((latency_to_y(tick), format_duration(tick)) for tick in ticks)
    return latency_to_y


def _draw_quantiles(
    chart: TimeChart, series: LatencySeries, latency_to_y: Callable[[Nanos], float]
) -> None:
    """Draw latency quantiles as step lines, omitting time bins with too few operations."""
    count = len(series.start_times)
    if count < 100:
        return
    bins: list[list[Nanos]] = [[] for _ in range(min(100, count // 25))]
    bin_width = max(0, *series.start_times) // len(bins) + 1
    for start, latency in zip(series.start_times, series.latencies, strict=True):
        bins[max(start, 0) // bin_width].append(latency)
    for latencies in bins:
        latencies.sort()

    for quantile, color in _QUANTILES:
        min_samples = 5 if quantile == 1.0 else max(5, round(1 / (1 - quantile)))
        lines: list[list[Point]] = [[]]
        for i, latencies in enumerate(bins):
            if len(latencies) < min_samples:
                lines.append([])
                continue
            y = latency_to_y(latencies[math.ceil(quantile * len(latencies)) - 1])
            lines[-1] += [(chart.time_to_x(edge * bin_width), y) for edge in (i, i + 1)]
        chart.add_lines(filter(None, lines), color, 1.1)


def select_outages(fault_stalls: Sequence[FaultImpact], f: str) -> list[Outage]:
    """Return the longest outages of operation type `f` around faults, in time order."""
    by_end: dict[Nanos, Outage] = {}  # A later fault has only the last part of a shared outage.
    for impact in fault_stalls:
        for by_operation in (impact.at_start, impact.at_end):
            if by_operation and f in by_operation and by_operation[f].length >= MIN_OUTAGE:
                by_end.setdefault(by_operation[f].end, by_operation[f])

    longest = sorted(by_end.values(), key=lambda outage: -outage.length)[:MAX_OUTAGES]
    return sorted(longest, key=lambda outage: outage.start)


def _draw_outages(chart: TimeChart, panel: ChartPanel, outages: Sequence[Outage]) -> None:
    """Mark each outage at the bottom of the panel, with its duration if the label fits."""
    y = panel.bottom - 4
    for i, outage in enumerate(outages):
        left = chart.time_to_x(outage.start)
        chart.add_bars([(left, chart.time_to_x(outage.end), y)], _OUTAGE_COLOR, 3)
        next_left = chart.time_to_x(outages[i + 1].start) if i + 1 < len(outages) else RIGHT
        text = f"outage {format_duration(outage.length)}"
        if left + _OUTAGE_FONT.measure(text) + 4 <= next_left:
            chart.add_label((left, y - 7), text, _OUTAGE_FONT)


def _format_title(series: LatencySeries) -> str:
    totals = Counter(series.outcomes)
    counts = [f"{totals[name]:,} {label}" for name, label in OUTCOME_LABELS.items() if totals[name]]
    return f"{series.f}: {', '.join(counts)}"
