"""Panels over the whole run's time, one above another, with the faults above and behind them."""

from __future__ import annotations

from collections.abc import Callable, Sequence
from typing import TYPE_CHECKING, Any

from msgspec.structs import replace

from weaklink.harness.analysis import fault_intervals
from weaklink.harness.analysis.fault_intervals import Event, FaultInterval, faults_of
from weaklink.harness.base.durations import SECOND, Nanos
from weaklink.harness.history.formatting import bare, clean
from weaklink.harness.history.history import History
from weaklink.harness.report.plots.canvas import figure, fit, sheet, width
from weaklink.harness.report.plots.palette import FAINT, INK, SOFT, band_colour

if TYPE_CHECKING:
    from matplotlib.axes import Axes
    from matplotlib.figure import Figure

WIDTH = 1008.0
_LEFT, _RIGHT, _HEAD, _FOOT, _BETWEEN = 70.0, 18.0, 44.0, 34.0, 12.0
MAX_STRIPS = 10
ROW = 14.0  # points, of a strip


def panels(
    title: str,
    note: str,
    faults: Sequence[FaultInterval],
    span: tuple[Nanos, Nanos],
    heights: Sequence[float],
    legend: Sequence[tuple[str, str]],
) -> tuple[Figure, list[Axes]]:
    """A figure with one panel per height (points); x is seconds since the run's start, over `span`.

    `legend` is (colour, words) from left to right, `note` what the reader should know (how many
    points were left out).
    """
    lines = rows(faults)
    strips = ROW * min(len(lines), MAX_STRIPS)
    total = _HEAD + strips + sum(heights) + _BETWEEN * (len(heights) - 1) + _FOOT
    picture = figure(WIDTH, total)
    room = WIDTH - _LEFT - _RIGHT
    _head(sheet(picture, 0, 0, WIDTH, _HEAD), title, note, legend)
    spare = max((span[1] - span[0]) // 250, 1)  # so that no point lies on the edge
    start, end = span[0] - spare, span[1] + spare
    if lines:
        strip = sheet(picture, _LEFT, _HEAD, room, strips)

        def place(time: Nanos) -> float:
            return min(max((time - start) / (end - start), 0.0), 1.0) * room

        draw_strips(strip, lines[:MAX_STRIPS], place, 0.0, room, 0.0)
    axes, y = [], _HEAD + strips + 2
    for i, height in enumerate(heights):
        box = (_LEFT / WIDTH, 1 - (y + height) / total, room / WIDTH, height / total)
        panel = picture.add_axes(box)
        _dress(panel, i == len(heights) - 1)
        panel.set_xlim(start / SECOND, end / SECOND)
        _shade(panel, faults, end)
        axes.append(panel)
        y += height + _BETWEEN
    return picture, axes


def _head(axes: Axes, title: str, note: str, legend: Sequence[tuple[str, str]]) -> None:
    axes.text(_LEFT, 14, title, size=11, weight="bold", va="center")
    x = _LEFT + width(title, 11, "bold") + 14
    axes.text(x, 14, fit(note, WIDTH - x - _RIGHT, 8.5), size=8.5, va="center", color=SOFT)
    x = _LEFT
    for colour, words in legend:
        axes.plot([x, x + 12], [32, 32], color=colour, lw=5, solid_capstyle="butt")
        axes.text(x + 16, 32, words, size=8, va="center", color=SOFT)
        x += 16 + width(words, 8) + 14


def _dress(panel: Axes, is_last: bool) -> None:
    panel.grid(True, color=FAINT, lw=0.4, alpha=0.6)
    panel.set_axisbelow(True)
    for side in ("top", "right"):
        panel.spines[side].set_visible(False)
    panel.tick_params(length=3, labelsize=8, labelbottom=is_last)
    if is_last:
        panel.set_xlabel("time since the run's start (s)", size=8.5, labelpad=2)


def _shade(panel: Axes, faults: Sequence[FaultInterval], end: Nanos) -> None:
    for band in merged_bands(faults):
        x1 = (band.end if band.ended else end) / SECOND
        panel.axvspan(
            band.start / SECOND, x1, facecolor=band_colour(band.kind), alpha=0.30, lw=0, zorder=0.5
        )
    for band in faults_of(faults):
        for x in (band.start, band.end if band.ended else end):
            panel.axvline(x / SECOND, color=band_colour(band.kind), lw=0.8, zorder=0.6)


def label(panel: Axes, text: str) -> None:
    """Write words in the top left corner of a panel."""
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
        color=INK,
        bbox=style,
        zorder=9,
    )


def events(history: History) -> list[Event]:
    """The nemesis's operations as events, in order, in words fit to be drawn."""
    return [_shown(event) for event in fault_intervals.events(history)]


def _shown(event: Event) -> Event:
    shape = clean(event.shape) if event.state else bare(event.shape, 40) * bool(event.shape)
    return replace(event, f=clean(event.f), shape=shape, why=clean(event.why))


def bands(history: History) -> list[FaultInterval]:
    """The faults that were in force, by start, in words fit to be drawn."""
    return [replace(band, label=clean(band.label)) for band in fault_intervals.intervals(history)]


def background(history: History) -> list[FaultInterval]:
    """The bands of faults, and of who led in which epoch."""
    return [*bands(history), *fault_intervals.reigns(history)]


def rows(bands: Sequence[FaultInterval]) -> list[list[FaultInterval]]:
    """The bands in rows of bands that do not overlap; each kind has rows of its own."""
    by_kind: dict[tuple[str, str], list[list[FaultInterval]]] = {}
    for band in bands:
        lines = by_kind.setdefault((band.kind, band.package), [])
        line = next((x for x in lines if x[-1].end <= band.start), None)
        if line is None:
            lines.append([band])
        else:
            line.append(band)
    return [line for lines in by_kind.values() for line in lines]


def overlapping(bands: Sequence[FaultInterval], start: Nanos, end: Nanos) -> list[FaultInterval]:
    """The bands that were in force at some time from `start` to `end`."""
    return [b for b in bands if b.start <= end and b.end >= start]


def merged_bands(bands: Sequence[FaultInterval]) -> list[FaultInterval]:
    """The faults, with overlapping ones of a kind merged, so that a shade shows that a kind was in
    force, not how often."""
    merged: list[FaultInterval] = []
    newest: dict[str, int] = {}
    for band in sorted(faults_of(bands), key=lambda b: (b.start, b.end)):
        i = newest.get(band.kind)
        if i is not None and band.start <= merged[i].end:
            last = merged[i]
            merged[i] = replace(last, end=max(last.end, band.end), ended=last.ended and band.ended)
        else:
            newest[band.kind] = len(merged)
            merged.append(band)
    return merged


def draw_strips(
    axes: Axes,
    lines: Sequence[Sequence[FaultInterval]],
    place: Callable[[Nanos], float],
    left: float,
    right: float,
    top: float,
) -> None:
    """A strip a row from `top` down, on axes in points, each band labelled where there is room."""
    for number, line in enumerate(lines):
        y = top + number * ROW
        spans = [_span(band, place, left, right) for band in line]
        free = left  # from there on nothing is written yet
        for i, (band, (x0, x1)) in enumerate(zip(line, spans, strict=True)):
            axes.add_patch(_box(x0, y + 1, x1 - x0, ROW - 3, band_colour(band.kind)))
            until = spans[i + 1][0] if i + 1 < len(spans) else right
            free = max(x1, _label(axes, band, (free, x0, x1, until), y + ROW / 2 - 0.5))


def _label(
    axes: Axes, band: FaultInterval, spans: tuple[float, float, float, float], y: float
) -> float:
    """Write a band's label in its strip if it fits, else in the free room to the right or left,
    else shorter. Returns where it ends."""
    text = band.label
    before, x0, x1, until = spans
    inside = x1 - x0 - 6
    need = width(text, 7.5)
    if inside < need <= until - x1 - 6:
        axes.text(x1 + 3, y, text, size=7.5, va="center", color=SOFT)
        return x1 + need + 6
    if inside < need <= x0 - before - 6:
        axes.text(x0 - 3, y, text, size=7.5, va="center", ha="right", color=SOFT)
        return x1
    shorter = (text, *map(clean, band.short_labels), fit(text, inside, 7.5) * (inside > 24))
    text = next((one for one in shorter if width(one, 7.5) <= inside), "")
    axes.text(x0 + 3, y, text, size=7.5, va="center", color="black")
    return x1


def draw_shades(
    axes: Axes,
    bands: Sequence[FaultInterval],
    place: Callable[[Nanos], float],
    span: tuple[float, float],
    box: tuple[float, float],
) -> None:
    """Draw a translucent band for each fault from box[0] to box[1], with lines where it starts and
    ends, so that overlapping faults can be told apart."""
    top, bottom = box
    for band in merged_bands(bands):
        x0, x1 = _span(band, place, *span)
        axes.add_patch(_box(x0, top, x1 - x0, bottom - top, band_colour(band.kind), alpha=0.30))
    for band in faults_of(bands):
        x0, x1 = _span(band, place, *span)
        for x in (x0, x1):
            if span[0] < x < span[1]:
                axes.plot([x, x], [top, bottom], color=band_colour(band.kind), lw=1, zorder=0.6)


def _span(
    band: FaultInterval, place: Callable[[Nanos], float], left: float, right: float
) -> tuple[float, float]:
    x0, x1 = place(band.start), place(band.end) if band.ended else right
    x1 = min(max(x1, x0 + 2), right)  # a fault of a microsecond can still be seen
    return max(left, min(x0, x1 - 2)), x1


def _box(x: float, y: float, w: float, h: float, colour: str, alpha: float = 1.0) -> Any:
    from matplotlib.patches import Rectangle

    edge = "white" if alpha == 1.0 else "none"
    return Rectangle(
        (x, y), w, h, facecolor=colour, edgecolor=edge, lw=0.8, alpha=alpha, zorder=0.5
    )
