"""Draw faults along a time axis: as labeled strips above a plot, and as shading behind it."""

from __future__ import annotations

from collections.abc import Callable, Sequence

from weaklink.harness.base.durations import Nanos
from weaklink.harness.base.text import sanitize_line
from weaklink.harness.report.fault_bands import merge_bands
from weaklink.harness.report.palette import MUTED_COLOR, get_fault_color
from weaklink.harness.report.plots.fonts import Font
from weaklink.harness.report.plots.shapes import Area, ShapeStyle
from weaklink.harness.report.plots.sketch import Sketch
from weaklink.nemesis.recorded.intervals import FaultInterval, select_faults

STRIP_HEIGHT = 14.0  # In points.
_BAR_HEIGHT = 11.0
_BAR_INSET = 0.4  # Keeps neighbors apart.
_LABEL_FONT = Font(7.5, MUTED_COLOR)
_INNER_LABEL_FONT = Font(7.5, "black")


def draw_fault_strips(
    sketch: Sketch,
    rows: Sequence[Sequence[FaultInterval]],
    time_to_x: Callable[[Nanos], float],
    area: Area,
    *,
    may_truncate: bool,
) -> None:
    """Add a labeled bar for each fault, in rows from the top of `area` down.

    A label that does not fit is omitted, unless it `may_truncate`.
    """
    for row_index, row in enumerate(rows):
        y = area.top + (row_index + 0.5) * STRIP_HEIGHT - 0.5
        spans = [compute_x_range(band, time_to_x, area.left, area.right) for band in row]
        free_x = area.left  # Nothing has been placed to the right of this.
        for i, (band, (x0, x1)) in enumerate(zip(row, spans, strict=True)):
            bar = Area(x0 + _BAR_INSET, y - _BAR_HEIGHT / 2, x1 - _BAR_INSET, y + _BAR_HEIGHT / 2)
            sketch.add_background(bar, ShapeStyle(get_fault_color(band.kind)))
            next_x = spans[i + 1][0] if i + 1 < len(spans) else area.right
            label, x = _place_label(band, (free_x, x0, x1, next_x), may_truncate)
            sketch.add_label((x, y), label, _INNER_LABEL_FONT if x0 < x < x1 else _LABEL_FONT)
            free_x = max(x1, x + _LABEL_FONT.measure(label) + 3)


def _place_label(
    band: FaultInterval, x_bounds: tuple[float, float, float, float], may_truncate: bool
) -> tuple[str, float]:
    """Return the label of a fault's rectangle, and the label's left edge.

    The label goes inside the rectangle if it fits. Otherwise it goes to the right or the left. If
    there is no space there either, the label is shortened.

    `x_bounds` holds four x coordinates: the start of the free space, the rectangle's start, the
    rectangle's end, and the start of the next rectangle.
    """
    text = band.label
    free_x, x0, x1, next_x = x_bounds
    inner_width = x1 - x0 - 6
    text_width = _LABEL_FONT.measure(text)
    if inner_width < text_width <= next_x - x1 - 6:
        return text, x1 + 3
    if inner_width < text_width <= x0 - free_x - 6:
        return text, x0 - 3 - text_width
    candidates = (
        text,
        *map(sanitize_line, band.short_labels),
        _LABEL_FONT.truncate(text, inner_width) if may_truncate and inner_width > 24 else "",
    )
    text = next(
        (candidate for candidate in candidates if _LABEL_FONT.measure(candidate) <= inner_width),
        "",
    )
    return text, x0 + 3


def draw_fault_shading(
    sketch: Sketch, bands: Sequence[FaultInterval], time_to_x: Callable[[Nanos], float], area: Area
) -> None:
    """Shade each fault's interval in `area`, with lines at its start and end."""
    for band in merge_bands(bands):
        left, right = compute_x_range(band, time_to_x, area.left, area.right)
        style = ShapeStyle(get_fault_color(band.kind), opacity=0.3)
        sketch.add_background(Area(left, area.top, right, area.bottom), style)
    for band in select_faults(bands):
        xs = compute_x_range(band, time_to_x, area.left, area.right)
        edges = [((x, area.top), (x, area.bottom)) for x in xs if area.left < x < area.right]
        sketch.add_lines(edges, get_fault_color(band.kind), 0.8)


def compute_x_range(
    band: FaultInterval, time_to_x: Callable[[Nanos], float], left: float, right: float
) -> tuple[float, float]:
    """Return the left and right x coordinates of the rectangle that shows a fault."""
    x0 = time_to_x(band.start)
    x1 = time_to_x(band.end) if band.ended else right
    x1 = min(max(x1, x0 + 2), right)  # Keep even the shortest fault visible.
    return max(left, min(x0, x1 - 2)), x1
