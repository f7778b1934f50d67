"""Plot throughput over time, by operation type and outcome."""

from __future__ import annotations

from collections.abc import Sequence
from pathlib import Path
from typing import TYPE_CHECKING

import numpy as np

from weaklink.harness.analysis.fault_intervals import FaultInterval
from weaklink.harness.analysis.outages import IDLE_THRESHOLD
from weaklink.harness.base.durations import SECOND
from weaklink.harness.history.history import History
from weaklink.harness.history.op import OK
from weaklink.harness.report.plots.canvas import OUTCOME_LABELS, save_figure, use_plot_style
from weaklink.harness.report.plots.latency import LatencySeries, group_into_series
from weaklink.harness.report.plots.palette import OUTCOME_COLORS
from weaklink.harness.report.plots.panels import (
    create_time_panels,
    draw_panel_title,
    find_activity_end,
)

if TYPE_CHECKING:
    from matplotlib.axes import Axes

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
    all_series = group_into_series(history.calls)
    span = (0, find_activity_end(history))
    duration_s = max(span[1] / SECOND, 1e-6)
    bin_width_s = next(
        (width for width in _BIN_WIDTHS_S if duration_s / width <= 150), duration_s / 150
    )
    legend = [(OUTCOME_COLORS[outcome], OUTCOME_LABELS[outcome]) for outcome in OUTCOME_COLORS]
    note = f"in bins of {bin_width_s:g} s" if all_series else "no operation finished"
    heights = [120.0 if len(all_series) < 3 else 95.0] * max(len(all_series), 1)
    with use_plot_style():
        figure, axes = create_time_panels(
            "Operations per second", note, faults, span, heights, legend
        )
        for panel, series in zip(axes, all_series, strict=False):
            _draw_stacked_rates(panel, series, duration_s, bin_width_s)
            _draw_title(panel, series, compute_active_seconds(all_series))
        save_figure(figure, path)


def compute_active_seconds(all_series: Sequence[LatencySeries]) -> float:
    """Return a run's duration in seconds, excluding idle time.

    A gap between two completed operations counts as at most one second.
    """
    ends = [series.start_times_s + series.latencies_ns / SECOND for series in all_series]
    gaps = np.diff(np.sort(np.concatenate([np.zeros(1), *ends])))
    return max(float(np.minimum(gaps, IDLE_THRESHOLD / SECOND).sum()), 1e-6)


def _draw_title(panel: Axes, series: LatencySeries, active_s: float) -> None:
    """Title a panel with its rate of successful operations over `active_s` non-idle seconds."""
    rate = np.count_nonzero(series.outcomes == OK) / active_s
    draw_panel_title(panel, f"{series.f}: {_format_rate(rate)} ok per second, excluding idle time")


def _format_rate(rate: float) -> str:
    return f"{rate:,.0f}" if rate >= 10 else f"{rate:.2g}"


def _draw_stacked_rates(
    panel: Axes, series: LatencySeries, duration_s: float, bin_width_s: float
) -> None:
    """Plot completions per second for one operation type, as stacked areas by outcome."""
    edges = np.arange(0, duration_s + bin_width_s, bin_width_s)
    if len(edges) < 2:
        edges = np.array([0.0, bin_width_s])
    end_times = series.start_times_s + series.latencies_ns / SECOND
    base = np.zeros(len(edges) - 1)
    for outcome, color in OUTCOME_COLORS.items():
        counts, _ = np.histogram(end_times[series.outcomes == outcome], edges)
        if not counts.any():
            continue
        top = base + counts / bin_width_s
        panel.stairs(top, edges, baseline=base, fill=True, color=color, alpha=0.85, zorder=2)
        base = top
    panel.set_ylim(0, max(float(base.max()), 1.0) * 1.3)
