"""Stacked panels with a shared time axis, and the fault bands above and behind them."""

from __future__ import annotations

from collections.abc import Callable, Sequence
from typing import TYPE_CHECKING, Any

from msgspec.structs import replace

from weaklink.harness.analysis import fault_intervals
from weaklink.harness.analysis.fault_intervals import FaultInterval, NemesisEvent, exclude_epochs
from weaklink.harness.base.durations import SECOND, Nanos
from weaklink.harness.history.formatting import format_unquoted, sanitize_line
from weaklink.harness.history.history import History
from weaklink.harness.history.op import PROPERTY_F
from weaklink.harness.report.plots.canvas import (
    add_point_axes,
    create_figure,
    measure_text,
    truncate_to_width,
)
from weaklink.harness.report.plots.palette import (
    GRID_COLOR,
    MUTED_COLOR,
    TEXT_COLOR,
    get_fault_color,
)

if TYPE_CHECKING:
    from matplotlib.axes import Axes
    from matplotlib.figure import Figure

WIDTH = 1008.0
_LEFT_MARGIN = 70.0
_RIGHT_MARGIN = 18.0
_HEADER_HEIGHT = 44.0
_FOOTER_HEIGHT = 34.0
_PANEL_GAP = 12.0
MAX_STRIPS = 10
STRIP_HEIGHT = 14.0  # In points.


def find_activity_end(history: History) -> Nanos:
    """Return where a time axis ends, which is before a long wait for properties."""
    if not any(history.observations(PROPERTY_F)):
        return history.end_time
    times = [call.end_time for call in history.calls]
    times += [history.ops[position].time for position in history.fault_positions]
    last = max(times, default=0)
    return round(last * 1.05) if 0 < 2 * last < history.end_time else history.end_time


def create_time_panels(
    title: str,
    note: str,
    faults: Sequence[FaultInterval],
    span: tuple[Nanos, Nanos],
    heights: Sequence[float],
    legend: Sequence[tuple[str, str]],
) -> tuple[Figure, list[Axes]]:
    """Create a figure of stacked panels whose x axis is seconds since the start of the run.

    Args:
        title: The heading of the figure.
        note: Text after the title, such as the number of omitted points.
        faults: The intervals to draw above and behind the panels.
        span: The time range, in nanoseconds.
        heights: The height of each panel, in points.
        legend: `(color, label)` pairs, from left to right.

    Returns:
        The figure, and the axes of its panels from top to bottom.
    """
    fault_rows = pack_into_rows(faults)
    strips_height = STRIP_HEIGHT * min(len(fault_rows), MAX_STRIPS)
    total_height = (
        _HEADER_HEIGHT
        + strips_height
        + sum(heights)
        + _PANEL_GAP * (len(heights) - 1)
        + _FOOTER_HEIGHT
    )
    fig = create_figure(WIDTH, total_height)
    plot_width = WIDTH - _LEFT_MARGIN - _RIGHT_MARGIN
    _draw_header(add_point_axes(fig, 0, 0, WIDTH, _HEADER_HEIGHT), title, note, legend)
    padding = max((span[1] - span[0]) // 250, 1)  # Keep points off the edges.
    start = span[0] - padding
    end = span[1] + padding
    if fault_rows:
        strip_axes = add_point_axes(fig, _LEFT_MARGIN, _HEADER_HEIGHT, plot_width, strips_height)

        def time_to_x(time: Nanos) -> float:
            return min(max((time - start) / (end - start), 0.0), 1.0) * plot_width

        draw_fault_strips(strip_axes, fault_rows[:MAX_STRIPS], time_to_x, 0.0, plot_width, 0.0)
    axes = []
    y = _HEADER_HEIGHT + strips_height + 2
    for i, height in enumerate(heights):
        box = (
            _LEFT_MARGIN / WIDTH,
            1 - (y + height) / total_height,
            plot_width / WIDTH,
            height / total_height,
        )
        panel = fig.add_axes(box)
        _style_panel(panel, i == len(heights) - 1)
        panel.set_xlim(start / SECOND, end / SECOND)
        _shade_faults(panel, faults, end)
        axes.append(panel)
        y += height + _PANEL_GAP
    return fig, axes


def _draw_header(axes: Axes, title: str, note: str, legend: Sequence[tuple[str, str]]) -> None:
    """Draw a figure's title, a `note` after it, and a legend of `(color, label)` pairs."""
    axes.text(_LEFT_MARGIN, 14, title, size=11, weight="bold", va="center")
    x = _LEFT_MARGIN + measure_text(title, 11, "bold") + 14
    axes.text(
        x,
        14,
        truncate_to_width(note, WIDTH - x - _RIGHT_MARGIN, 8.5),
        size=8.5,
        va="center",
        color=MUTED_COLOR,
    )
    x = _LEFT_MARGIN
    for color, text in legend:
        axes.plot([x, x + 12], [32, 32], color=color, lw=5, solid_capstyle="butt")
        axes.text(x + 16, 32, text, size=8, va="center", color=MUTED_COLOR)
        x += 16 + measure_text(text, 8) + 14


def _style_panel(panel: Axes, is_last: bool) -> None:
    """Set a panel's grid, borders and ticks. Only the bottom panel (`is_last`) gets time labels."""
    panel.grid(True, color=GRID_COLOR, lw=0.4, alpha=0.6)
    panel.set_axisbelow(True)
    for side in ("top", "right"):
        panel.spines[side].set_visible(False)
    panel.tick_params(length=3, labelsize=8, labelbottom=is_last)
    if is_last:
        panel.set_xlabel("time since the run's start (s)", size=8.5, labelpad=2)


def _shade_faults(panel: Axes, faults: Sequence[FaultInterval], end: Nanos) -> None:
    """Shade each fault's interval in a panel. A fault that was never healed extends to `end`."""
    for band in merge_bands(faults):
        x1 = (band.end if band.ended else end) / SECOND
        panel.axvspan(
            band.start / SECOND,
            x1,
            facecolor=get_fault_color(band.kind),
            alpha=0.30,
            lw=0,
            zorder=0.5,
        )
    for band in exclude_epochs(faults):
        for x in (band.start, band.end if band.ended else end):
            panel.axvline(x / SECOND, color=get_fault_color(band.kind), lw=0.8, zorder=0.6)


def draw_panel_title(panel: Axes, text: str) -> None:
    """Draw a title in the top left corner of a panel."""
    style: dict[str, Any] = {"facecolor": "white", "edgecolor": "none", "alpha": 0.75, "pad": 1.5}
    panel.annotate(
        text,
        (0, 1),
        (5, -4),
        xycoords="axes fraction",
        textcoords="offset points",
        va="top",
        size=8.5,
        weight="bold",
        color=TEXT_COLOR,
        bbox=style,
        zorder=9,
    )


def list_display_events(history: History) -> list[NemesisEvent]:
    """Return a history's nemesis events in order, with their text sanitized for display."""
    return [_sanitize_event(event) for event in fault_intervals.nemesis_events(history)]


def _sanitize_event(event: NemesisEvent) -> NemesisEvent:
    """Return a copy of a nemesis event whose text fields are safe to display in a plot."""
    if event.state:
        shape = sanitize_line(event.description)
    elif event.description:
        shape = format_unquoted(event.description, 40)
    else:
        shape = ""
    return replace(
        event, f=sanitize_line(event.f), description=shape, reason=sanitize_line(event.reason)
    )


def list_fault_bands(history: History) -> list[FaultInterval]:
    """Return a history's fault intervals by start time, with labels sanitized for display.

    The removal of a member is shown from its request, so that faults during it overlap its band.
    """
    request_times = {
        (event.f, event.package, event.completed_at): event.invoked_at
        for event in fault_intervals.nemesis_events(history)
        if event.f == "shrink"
    }
    bands = (
        replace(
            band,
            label=sanitize_line(band.label),
            start=request_times.get((band.f, band.package, band.start), band.start),
        )
        for band in fault_intervals.find_fault_intervals(history, for_display=True)
    )
    return sorted(bands, key=lambda band: band.start)


def list_background_bands(history: History) -> list[FaultInterval]:
    """Return the intervals to show in a plot's background: faults, then the cluster's epochs.

    An epoch is a period with one leader or configuration.
    """
    return [*list_fault_bands(history), *fault_intervals.find_epoch_intervals(history)]


def pack_into_rows(bands: Sequence[FaultInterval]) -> list[list[FaultInterval]]:
    """Arrange fault intervals in rows, so that no two in a row overlap in time.

    Faults of different kinds, or from different nemesis packages, never share a row.
    """
    by_kind: dict[tuple[str, str], list[list[FaultInterval]]] = {}
    for band in bands:
        kind_rows = by_kind.setdefault((band.kind, band.package), [])
        row = next((candidate for candidate in kind_rows if candidate[-1].end <= band.start), None)
        if row is None:
            kind_rows.append([band])
        else:
            row.append(band)
    return [row for kind_rows in by_kind.values() for row in kind_rows]


def select_overlapping(
    bands: Sequence[FaultInterval], start: Nanos, end: Nanos
) -> list[FaultInterval]:
    """Return the fault intervals that overlap the time range from `start` to `end`."""
    return [b for b in bands if b.start <= end and b.end >= start]


def merge_bands(bands: Sequence[FaultInterval]) -> list[FaultInterval]:
    """Merge overlapping faults of the same kind, so that their shading does not add up."""
    merged: list[FaultInterval] = []
    last_index_by_kind: dict[str, int] = {}
    for band in sorted(exclude_epochs(bands), key=lambda b: (b.start, b.end)):
        i = last_index_by_kind.get(band.kind)
        if i is not None and band.start <= merged[i].end:
            last = merged[i]
            merged[i] = replace(last, end=max(last.end, band.end), ended=last.ended and band.ended)
        else:
            last_index_by_kind[band.kind] = len(merged)
            merged.append(band)
    return merged


def draw_fault_strips(
    axes: Axes,
    rows: Sequence[Sequence[FaultInterval]],
    time_to_x: Callable[[Nanos], float],
    left: float,
    right: float,
    top: float,
) -> None:
    """Draw each row of fault intervals as labeled, colored rectangles, from `top` downwards.

    Coordinates are in points.
    """
    for row_index, row in enumerate(rows):
        y = top + row_index * STRIP_HEIGHT
        spans = [_compute_x_range(band, time_to_x, left, right) for band in row]
        free_x = left  # Nothing has been drawn to the right of this.
        for i, (band, (x0, x1)) in enumerate(zip(row, spans, strict=True)):
            axes.add_patch(
                _make_rectangle(x0, y + 1, x1 - x0, STRIP_HEIGHT - 3, get_fault_color(band.kind))
            )
            next_x = spans[i + 1][0] if i + 1 < len(spans) else right
            free_x = max(
                x1,
                _draw_band_label(axes, band, (free_x, x0, x1, next_x), y + STRIP_HEIGHT / 2 - 0.5),
            )


def _draw_band_label(
    axes: Axes, band: FaultInterval, x_bounds: tuple[float, float, float, float], y: float
) -> float:
    """Draw the label of a fault's rectangle, and return the right edge of the space used.

    The label goes inside the rectangle if it fits. Otherwise it goes to the right or the left. If
    there is no space there either, the label is shortened.

    `x_bounds` holds four x coordinates: the start of the free space, the rectangle's start, the
    rectangle's end, and the start of the next rectangle.
    """
    text = band.label
    free_x, x0, x1, next_x = x_bounds
    inner_width = x1 - x0 - 6
    text_width = measure_text(text, 7.5)
    if inner_width < text_width <= next_x - x1 - 6:
        axes.text(x1 + 3, y, text, size=7.5, va="center", color=MUTED_COLOR)
        return x1 + text_width + 6
    if inner_width < text_width <= x0 - free_x - 6:
        axes.text(x0 - 3, y, text, size=7.5, va="center", ha="right", color=MUTED_COLOR)
        return x1
    candidates = (
        text,
        *map(sanitize_line, band.short_labels),
        truncate_to_width(text, inner_width, 7.5) if inner_width > 24 else "",
    )
    text = next(
        (candidate for candidate in candidates if measure_text(candidate, 7.5) <= inner_width), ""
    )
    axes.text(x0 + 3, y, text, size=7.5, va="center", color="black")
    return x1


def draw_fault_shading(
    axes: Axes,
    bands: Sequence[FaultInterval],
    time_to_x: Callable[[Nanos], float],
    x_range: tuple[float, float],
    y_range: tuple[float, float],
) -> None:
    """Shade each fault's interval over `y_range`, with lines at its start and end."""
    top, bottom = y_range
    for band in merge_bands(bands):
        x0, x1 = _compute_x_range(band, time_to_x, *x_range)
        axes.add_patch(
            _make_rectangle(x0, top, x1 - x0, bottom - top, get_fault_color(band.kind), alpha=0.30)
        )
    for band in exclude_epochs(bands):
        x0, x1 = _compute_x_range(band, time_to_x, *x_range)
        for x in (x0, x1):
            if x_range[0] < x < x_range[1]:
                axes.plot([x, x], [top, bottom], color=get_fault_color(band.kind), lw=1, zorder=0.6)


def _compute_x_range(
    band: FaultInterval, time_to_x: Callable[[Nanos], float], left: float, right: float
) -> tuple[float, float]:
    """Return the left and right x coordinates of the rectangle that shows a fault."""
    x0 = time_to_x(band.start)
    x1 = time_to_x(band.end) if band.ended else right
    x1 = min(max(x1, x0 + 2), right)  # Keep even the shortest fault visible.
    return max(left, min(x0, x1 - 2)), x1


def _make_rectangle(x: float, y: float, w: float, h: float, color: str, alpha: float = 1.0) -> Any:
    from matplotlib.patches import Rectangle

    edge = "white" if alpha == 1.0 else "none"
    return Rectangle((x, y), w, h, facecolor=color, edgecolor=edge, lw=0.8, alpha=alpha, zorder=0.5)
