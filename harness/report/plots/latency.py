"""Plot operation latencies on a logarithmic scale, by operation type and outcome."""

from __future__ import annotations

from collections.abc import Sequence
from pathlib import Path
from typing import TYPE_CHECKING, Any

import numpy as np
from msgspec import Struct

from weaklink.harness.analysis.fault_intervals import FaultInterval, exclude_epochs
from weaklink.harness.analysis.outages import FaultImpact, Outage, find_fault_impacts
from weaklink.harness.base.durations import MS, SECOND, format_duration
from weaklink.harness.history.formatting import pluralize, sanitize_line
from weaklink.harness.history.history import Call, History
from weaklink.harness.report.plots.canvas import OUTCOME_LABELS, save_figure, use_plot_style
from weaklink.harness.report.plots.palette import OUTCOME_COLORS
from weaklink.harness.report.plots.panels import (
    create_time_panels,
    draw_panel_title,
    find_activity_end,
)

if TYPE_CHECKING:
    from matplotlib.axes import Axes

MAX_POINTS = 20_000
MAX_OUTAGES = 12
MIN_OUTAGE = 100 * MS  # Shorter outages are not marked.
_OUTAGE_COLOR = "#8C1C13"
MAX_SERIES = 4
_MAX_VECTOR_POINTS = 1_500  # More points are rasterized within the SVG.
_QUANTILES = ((0.5, "#2F6B3A"), (0.95, "#7A5AB5"), (0.99, "#B0532B"), (1.0, "#1B2430"))

FloatArray = np.ndarray[Any, np.dtype[np.float64]]


class LatencySeries(Struct, frozen=True):
    """The completed operations of one type `f`, as three arrays of equal length."""

    f: str
    start_times_s: FloatArray
    latencies_ns: FloatArray
    outcomes: np.ndarray[Any, Any]


def group_into_series(calls: Sequence[Call]) -> list[LatencySeries]:
    """Group completed operations by type, most frequent first, merging rare types as "other"."""
    groups: dict[str, list[Call]] = {}
    for call in calls:
        if call.completion is not None:
            groups.setdefault(sanitize_line(call.invoke.f), []).append(call)
    names = sorted(groups, key=lambda f: (-len(groups[f]), f))
    if len(names) > MAX_SERIES:
        groups["other"] = [call for f in names[MAX_SERIES - 1 :] for call in groups[f]]
        names = [*names[: MAX_SERIES - 1], "other"]
    return [_build_series(f, groups[f]) for f in names]


def _build_series(f: str, calls: Sequence[Call]) -> LatencySeries:
    """Collect the start times, latencies and outcomes of `calls`, which have the type `f`."""
    start = np.array([call.invoke.time for call in calls if call.completion], np.float64)
    end = np.array([call.completion.time for call in calls if call.completion], np.float64)
    outcomes = np.array([call.outcome for call in calls if call.completion])
    return LatencySeries(f, start / SECOND, np.maximum(end - start, 1.0), outcomes)


def plot_latency(
    path: Path, history: History, faults: Sequence[FaultInterval], *, max_points: int = MAX_POINTS
) -> None:
    """Plot latencies over time as an SVG file at `path`, downsampled to `max_points` points."""
    all_series = group_into_series(history.calls)
    total = sum(len(series.start_times_s) for series in all_series)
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

    with use_plot_style():
        span = (0, find_activity_end(history))
        figure, axes = create_time_panels("Latency", note, faults, span, heights, legend)
        fault_stalls = find_fault_impacts(history, exclude_epochs(faults))
        for panel, series, sample in zip(axes, all_series, samples, strict=False):
            _draw_points(panel, series, sample, shown_count > _MAX_VECTOR_POINTS)
            _draw_quantiles(panel, series)
            _style_panel(panel, series)
            _draw_outages(panel, select_outages(fault_stalls, series.f), span[1])
        save_figure(figure, path)


def _format_quantile(quantile: float) -> str:
    return "slowest" if quantile == 1.0 else f"p{quantile * 100:.0f}"


def _downsample(
    series: LatencySeries, max_points: int
) -> dict[str, np.ndarray[Any, np.dtype[np.int64]]]:
    """Return the indices of the points to draw, by outcome.

    Each outcome is downsampled separately, so that rare outcomes keep all their points.
    """
    max_per_outcome = max(max_points // len(OUTCOME_COLORS), 1)
    sample = {}
    for outcome in OUTCOME_COLORS:
        indices = np.flatnonzero(series.outcomes == outcome)
        sample[outcome] = (
            indices[:: max(1, -(-len(indices) // max_per_outcome))]
            if max_points < len(series.outcomes)
            else indices
        )
    return sample


def _draw_points(
    panel: Axes, series: LatencySeries, sample: dict[str, Any], rasterized: bool
) -> None:
    """Draw a latency dot for each operation in `sample`, which maps outcomes to series indices.

    If `rasterized`, the dots are embedded as a bitmap, which keeps the SVG small.
    """
    for order, (outcome, indices) in enumerate(sample.items()):
        panel.plot(
            series.start_times_s[indices],
            series.latencies_ns[indices],
            ls="none",
            marker="o",
            ms=(2.6 if outcome == "ok" else 3.6) * (1.0 if rasterized else 1.4),
            mew=0,
            alpha=0.7 if outcome == "ok" else 0.95,
            color=OUTCOME_COLORS[outcome],
            rasterized=rasterized,
            zorder=2 + 0.1 * order,
        )


def _draw_quantiles(panel: Axes, series: LatencySeries) -> None:
    """Draw latency quantiles as step lines, omitting time bins with too few operations."""
    count = len(series.start_times_s)
    if count < 100:
        return
    edges = np.linspace(0, max(float(series.start_times_s.max()), 1e-9), min(100, count // 25) + 1)
    bin_indices = np.clip(
        np.searchsorted(edges, series.start_times_s, side="right") - 1, 0, len(edges) - 2
    )
    for quantile, color in _QUANTILES:
        min_samples = 5 if quantile == 1.0 else max(5, round(1 / (1 - quantile)))
        heights = np.full(len(edges) - 1, np.nan)
        for i in range(len(heights)):
            latencies = series.latencies_ns[bin_indices == i]
            if len(latencies) >= min_samples:
                heights[i] = np.quantile(latencies, quantile)
        if not np.isnan(heights).all():
            panel.stairs(heights, edges, baseline=None, color=color, lw=1.1, alpha=0.9, zorder=4)


def select_outages(fault_stalls: Sequence[FaultImpact], f: str) -> list[Outage]:
    """Return the longest outages of operation type `f` around faults, in time order."""
    outages = set()
    for impact in fault_stalls:
        for by_operation in (impact.at_start, impact.at_end):
            if by_operation and f in by_operation:
                outages.add(by_operation[f])

    long_outages = [outage for outage in outages if outage.length >= MIN_OUTAGE]
    longest = sorted(long_outages, key=lambda outage: -outage.length)[:MAX_OUTAGES]
    return sorted(longest, key=lambda outage: outage.start)


def _draw_outages(panel: Axes, outages: Sequence[Outage], end: int) -> None:
    """Mark each outage at the bottom of the panel, with its duration if the label fits."""
    transform = panel.get_xaxis_transform()
    if outages:
        panel.set_ylim(panel.get_ylim()[0] / 4)  # Leave space below the points.
    for i, outage in enumerate(outages):
        x0 = outage.start / SECOND
        x1 = outage.end / SECOND
        panel.plot([x0, x1], [0.03, 0.03], color=_OUTAGE_COLOR, lw=3, transform=transform, zorder=5)
        time_to_next = (outages[i + 1].start if i + 1 < len(outages) else end) - outage.start
        if time_to_next * 12 >= end:
            text = f"outage {format_duration(outage.length)}"
            panel.text(x0, 0.06, text, size=7.5, color=_OUTAGE_COLOR, transform=transform, zorder=5)


def _style_panel(panel: Axes, series: LatencySeries) -> None:
    """Give a latency panel its logarithmic y axis, and a title with the count of each outcome."""
    from matplotlib.ticker import FuncFormatter, LogLocator, NullFormatter

    panel.set_yscale("log")
    low = float(series.latencies_ns.min())
    high = float(series.latencies_ns.max())
    panel.set_ylim(low / 1.6, max(high, low * 10) * 4)  # Leave space for the title.
    panel.yaxis.set_major_locator(LogLocator(10, numticks=8))
    panel.yaxis.set_major_formatter(FuncFormatter(lambda ns, _: format_duration(round(ns))))
    panel.yaxis.set_minor_formatter(NullFormatter())
    totals = [(outcome, int((series.outcomes == outcome).sum())) for outcome in OUTCOME_COLORS]
    counts = ", ".join(f"{n:,} {OUTCOME_LABELS[outcome]}" for outcome, n in totals if n)
    draw_panel_title(panel, f"{series.f}: {counts}")
