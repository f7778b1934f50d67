"""The fault bands above and behind the panels of a plot, and the time that they cover."""

from __future__ import annotations

from collections.abc import Callable, Iterator, Sequence
from itertools import groupby
from typing import TYPE_CHECKING, Any

from msgspec import Struct
from msgspec.structs import replace

from weaklink.harness.base.durations import Nanos
from weaklink.harness.history.formatting import format_unquoted, sanitize_line
from weaklink.harness.history.history import History
from weaklink.harness.history.op import PROPERTY_F
from weaklink.harness.report.palette import MUTED_COLOR, get_fault_color
from weaklink.harness.report.plots.figures import measure_text, truncate_to_width
from weaklink.nemesis.catalog import MEMBERSHIP
from weaklink.nemesis.recorded import intervals as fault_intervals
from weaklink.nemesis.recorded.episodes import RecordedEpisode, find_episodes
from weaklink.nemesis.recorded.intervals import (
    EPISODE_KIND,
    EPOCH_KIND,
    FaultInterval,
    NemesisEvent,
    select_faults,
)

if TYPE_CHECKING:
    from matplotlib.axes import Axes

STRIP_HEIGHT = 14.0  # In points.
STRIP_BAR_HEIGHT = 11.0
STRIP_FONT_SIZE = 7.5


class FaultStrip(Struct, frozen=True):
    """The bar of one fault, in points. `y` is its center, and `label_x` its label's left edge."""

    left: float
    right: float
    y: float
    color: str
    label: str
    label_x: float

    @property
    def label_color(self) -> str:
        return "black" if self.left < self.label_x < self.right else MUTED_COLOR


def find_activity_end(history: History) -> Nanos:
    """Return where a time axis ends, which is before a long wait for properties."""
    if not any(history.observations(PROPERTY_F)):
        return history.end_time
    times = [call.end_time for call in history.calls]
    times += [history.ops[position].time for position in history.fault_positions]
    last = max(times, default=0)
    return round(last * 1.05) if 0 < 2 * last < history.end_time else history.end_time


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
        if event.f == MEMBERSHIP.start_op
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
    """Return the intervals to show in a plot's background: episodes, faults and epochs.

    An epoch is a period with one leader or configuration.
    """
    return [
        *map(_make_episode_band, find_episodes(history)),
        *list_fault_bands(history),
        *fault_intervals.find_epoch_intervals(history),
    ]


def _make_episode_band(episode: RecordedEpisode) -> FaultInterval:
    number = episode.header.number
    return FaultInterval(
        EPISODE_KIND,
        "",
        sanitize_line(episode.title),
        episode.start,
        episode.end,
        ended=episode.outcome is not None,
        detail=sanitize_line(episode.header.name),
        epoch=str(number),
        short_labels=(
            f"{number}: {episode.label}",
            f"{number}: {episode.header.name}",
            f"{number}",
        ),
    )


def list_episode_names(bands: Sequence[FaultInterval]) -> list[str]:
    """Return a key to the numbers of the episodes among `bands`, with entries like "3-4 pause"."""
    episodes = [band for band in bands if band.kind == EPISODE_KIND]
    entries = []
    for name, group in groupby(episodes, key=lambda band: band.detail):
        first, *rest = group
        numbers = f"{first.epoch}-{rest[-1].epoch}" if rest else first.epoch
        entries.append(f"{numbers} {name}")
    return entries


def name_row(row: Sequence[FaultInterval]) -> str:
    """Return what a result of `pack_into_rows` shows."""
    return {EPISODE_KIND: "episodes", EPOCH_KIND: "roles"}.get(row[0].kind, "faults")


def pack_into_rows(bands: Sequence[FaultInterval]) -> list[list[FaultInterval]]:
    """Arrange fault intervals in rows, so that no two in a row overlap in time.

    Faults of different kinds, or from different nemesis packages, never share a row, unless they
    belong to episodes. Those have dozens of packages, of which only a few are active at once.
    """
    has_episodes = any(band.kind == EPISODE_KIND for band in bands)
    by_kind: dict[tuple[str, str], list[list[FaultInterval]]] = {}
    for band in bands:
        shares_rows = has_episodes and band.kind not in (EPISODE_KIND, EPOCH_KIND)
        kind_rows = by_kind.setdefault(("", "") if shares_rows else (band.kind, band.package), [])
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
    for band in sorted(select_faults(bands), key=lambda b: (b.start, b.end)):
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
    """Draw the result of `lay_out_fault_strips` with Matplotlib. Omit truncated labels."""
    for strip in lay_out_fault_strips(rows, time_to_x, left, right, top):
        bar_top = strip.y - STRIP_BAR_HEIGHT / 2
        width = strip.right - strip.left
        axes.add_artist(_make_rectangle(strip.left, bar_top, width, STRIP_BAR_HEIGHT, strip.color))
        if strip.label.endswith("…"):
            continue
        axes.text(
            strip.label_x,
            strip.y,
            strip.label,
            size=STRIP_FONT_SIZE,
            va="center",
            color=strip.label_color,
        )


def lay_out_fault_strips(
    rows: Sequence[Sequence[FaultInterval]],
    time_to_x: Callable[[Nanos], float],
    left: float,
    right: float,
    top: float,
) -> Iterator[FaultStrip]:
    """Yield a labeled bar for each fault, in rows from `top` down. Coordinates are in points."""
    for row_index, row in enumerate(rows):
        y = top + (row_index + 0.5) * STRIP_HEIGHT - 0.5
        spans = [compute_x_range(band, time_to_x, left, right) for band in row]
        free_x = left  # Nothing has been placed to the right of this.
        for i, (band, (x0, x1)) in enumerate(zip(row, spans, strict=True)):
            next_x = spans[i + 1][0] if i + 1 < len(spans) else right
            label, label_x = _place_label(band, (free_x, x0, x1, next_x))
            yield FaultStrip(x0, x1, y, get_fault_color(band.kind), label, label_x)
            free_x = max(x1, label_x + measure_text(label, STRIP_FONT_SIZE) + 3)


def _place_label(
    band: FaultInterval, x_bounds: tuple[float, float, float, float]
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
    text_width = measure_text(text, STRIP_FONT_SIZE)
    if inner_width < text_width <= next_x - x1 - 6:
        return text, x1 + 3
    if inner_width < text_width <= x0 - free_x - 6:
        return text, x0 - 3 - text_width
    candidates = (
        text,
        *map(sanitize_line, band.short_labels),
        truncate_to_width(text, inner_width, STRIP_FONT_SIZE) if inner_width > 24 else "",
    )
    text = next(
        (
            candidate
            for candidate in candidates
            if measure_text(candidate, STRIP_FONT_SIZE) <= inner_width
        ),
        "",
    )
    return text, x0 + 3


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
        x0, x1 = compute_x_range(band, time_to_x, *x_range)
        axes.add_artist(
            _make_rectangle(x0, top, x1 - x0, bottom - top, get_fault_color(band.kind), alpha=0.30)
        )
    for band in select_faults(bands):
        x0, x1 = compute_x_range(band, time_to_x, *x_range)
        for x in (x0, x1):
            if x_range[0] < x < x_range[1]:
                axes.plot([x, x], [top, bottom], color=get_fault_color(band.kind), lw=1, zorder=0.6)


def compute_x_range(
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
