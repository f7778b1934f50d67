"""The frame of a chart of a whole run: stacked panels that share a time axis and the faults."""

from __future__ import annotations

import math
from collections.abc import Iterable, Sequence

from msgspec import Struct

from weaklink.harness.base.durations import SECOND, Nanos
from weaklink.harness.report import fault_bands
from weaklink.harness.report.palette import GRID_COLOR, MUTED_COLOR, TEXT_COLOR
from weaklink.harness.report.plots.fault_strips import (
    STRIP_HEIGHT,
    draw_fault_shading,
    draw_fault_strips,
)
from weaklink.harness.report.plots.fonts import Font
from weaklink.harness.report.plots.shapes import Area, Point, ShapeStyle
from weaklink.harness.report.plots.sketch import Sketch
from weaklink.nemesis.recorded.intervals import FaultInterval

WIDTH = 1008.0  # All lengths are in points.
LEFT = 70.0
RIGHT = WIDTH - 18.0
_HEADER_HEIGHT = 44.0
_FOOTER_HEIGHT = 34.0
_PANEL_GAP = 12.0
_TICK_LENGTH = 3.0
_MAX_STRIPS = 10
_KEY_LINE_HEIGHT = 12.0
_MAX_KEY_LINES = 4
_TITLE_FONT = Font(11, weight="bold")
_NOTE_FONT = Font(8.5, MUTED_COLOR)
_LABEL_FONT = Font(8, MUTED_COLOR)


class ChartPanel(Struct, frozen=True):
    """The y coordinates of a panel's edges."""

    top: float
    bottom: float

    def fraction_to_y(self, fraction: float) -> float:
        """Return the y coordinate at a fraction of the panel's height, from the bottom."""
        return self.bottom - fraction * (self.bottom - self.top)


class TimeChart(Sketch):
    """A sketch with empty panels, whose x axis is the time since the start of the run.

    Args:
        title: The heading.
        note: Text after the title, such as the number of omitted points.
        faults: The intervals to draw above and behind the panels.
        span: The time range, in nanoseconds.
        heights: The height of each panel, in points.
        legend: `(color, label)` pairs, from left to right.

    Attributes:
        panels: The panels, from top to bottom.
    """

    def __init__(
        self,
        title: str,
        note: str,
        faults: Sequence[FaultInterval],
        span: tuple[Nanos, Nanos],
        heights: Sequence[float],
        legend: Sequence[tuple[str, str]],
    ) -> None:
        padding = max((span[1] - span[0]) // 250, 1)  # Keep points off the edges.
        self._start = span[0] - padding
        self._end = max(span) + padding
        faults = fault_bands.select_overlapping(faults, self._start, self._end)
        fault_rows = fault_bands.pack_into_rows(faults)[:_MAX_STRIPS]

        self.panels: list[ChartPanel] = []
        top = _HEADER_HEIGHT + STRIP_HEIGHT * len(fault_rows) + 2
        for height in heights:
            self.panels.append(ChartPanel(top, top + height))
            top += height + _PANEL_GAP

        key_lines = _wrap_key(fault_bands.list_episode_names(faults))
        key_top = self.panels[-1].bottom + _FOOTER_HEIGHT
        super().__init__(WIDTH, key_top + _KEY_LINE_HEIGHT * len(key_lines))
        self._draw_header(title, note, legend)
        strips = Area(LEFT, _HEADER_HEIGHT, RIGHT, self.panels[0].top)
        draw_fault_strips(self, fault_rows, self.time_to_x, strips, may_truncate=True)
        for panel in self.panels:
            draw_fault_shading(
                self, faults, self.time_to_x, Area(LEFT, panel.top, RIGHT, panel.bottom)
            )
        self._draw_time_axis()
        if key_lines:
            self._draw_episode_key(key_lines, key_top, fault_rows)

    def time_to_x(self, time: float) -> float:
        """Convert nanoseconds to an x coordinate, clamped to the edges of the panels."""
        if time <= self._start:
            return LEFT
        if time >= self._end:
            return RIGHT
        return LEFT + (time - self._start) / (self._end - self._start) * (RIGHT - LEFT)

    def draw_y_axis(self, ticks: Iterable[tuple[float, str]], *, grid: bool = True) -> None:
        """Draw a tick for each `(y, label)`, and with `grid`, a line across the panel."""
        for y, label in ticks:
            self.add_line([(LEFT - _TICK_LENGTH, y), (RIGHT if grid else LEFT, y)], GRID_COLOR, 0.4)
            self.add_label((LEFT - 2 * _TICK_LENGTH, y), label, _LABEL_FONT, anchor="end")

    def draw_panel_title(self, panel: ChartPanel, text: str) -> None:
        self.draw_callout((LEFT + 5, panel.top + 9), text, TEXT_COLOR)

    def draw_callout(self, position: Point, text: str, color: str) -> None:
        """Draw bold text on a light box: to the right of `position` if it fits, or else left."""
        x, y = position
        font = Font(8.5, color, "bold")
        text = font.truncate(text, RIGHT - LEFT - 10)
        width = font.measure(text)
        if x + width > RIGHT:
            x -= width + 8
        self.add_box(Area(x - 2, y - 6, x + width + 2, y + 6), ShapeStyle("white", opacity=0.8))
        self.add_label((x, y), text, font)

    def _draw_header(self, title: str, note: str, legend: Sequence[tuple[str, str]]) -> None:
        self.add_label((LEFT, 14), title, _TITLE_FONT)
        self.add_label((LEFT + _TITLE_FONT.measure(title) + 14, 14), note, _NOTE_FONT)
        x = LEFT
        for color, text in legend:
            self.add_line([(x, 32), (x + 12, 32)], color, 5)
            self.add_label((x + 16, 32), text, _LABEL_FONT)
            x += 16 + _LABEL_FONT.measure(text) + 14

    def _draw_episode_key(
        self, lines: Sequence[str], top: float, rows: Sequence[Sequence[FaultInterval]]
    ) -> None:
        """Name the rows of strips, and the episodes, whose strips may only fit their numbers."""
        x = LEFT - 2 * _TICK_LENGTH
        for index, row in enumerate(rows):
            y = _HEADER_HEIGHT + (index + 0.5) * STRIP_HEIGHT
            self.add_label((x, y), fault_bands.name_row(row), _LABEL_FONT, anchor="end")
        self.add_label((x, top + 3), "episodes", _LABEL_FONT, anchor="end")
        for index, line in enumerate(lines):
            self.add_label((LEFT, top + 3 + index * _KEY_LINE_HEIGHT), line, _LABEL_FONT)

    def _draw_time_axis(self) -> None:
        bottom = self.panels[-1].bottom
        for seconds in choose_ticks(self._start / SECOND, self._end / SECOND, 12):
            x = self.time_to_x(seconds * SECOND)
            grid = [((x, panel.top), (x, panel.bottom + _TICK_LENGTH)) for panel in self.panels]
            self.add_lines(grid, GRID_COLOR, 0.4)
            self.add_label((x, bottom + 11), format_tick(seconds), _LABEL_FONT, anchor="middle")
        for panel in self.panels:
            border = [(LEFT, panel.top), (LEFT, panel.bottom), (RIGHT, panel.bottom)]
            self.add_line(border, GRID_COLOR, 0.8)
        center = (LEFT + RIGHT) / 2
        self.add_label(
            (center, bottom + 23), "time since the run's start (s)", _NOTE_FONT, anchor="middle"
        )


def _wrap_key(entries: Sequence[str]) -> list[str]:
    """Join `entries` into lines that fit below the panels, and omit what needs too many."""
    lines: list[str] = []
    for entry in entries:
        if lines and _LABEL_FONT.measure(f"{lines[-1]} · {entry}") <= RIGHT - LEFT:
            lines[-1] += f" · {entry}"
        else:
            lines.append(entry)
    return lines[:_MAX_KEY_LINES]


def choose_ticks(low: float, high: float, max_intervals: int) -> list[float]:
    """Return evenly spaced, round numbers from `low` to `high`, which must be greater.

    >>> choose_ticks(-1, 23, 5), choose_ticks(0, 1.3, 4)
    ([0.0, 5.0, 10.0, 15.0, 20.0], [0.0, 0.5, 1.0])
    """
    min_step = (high - low) / max_intervals
    magnitude = 10.0 ** math.floor(math.log10(min_step))
    step = magnitude * next((factor for factor in (1, 2, 5) if factor * magnitude >= min_step), 10)
    return [i * step for i in range(math.ceil(low / step), math.floor(high / step) + 1)]


def format_tick(value: float) -> str:
    """Format a result of `choose_ticks` without its rounding error.

    >>> format_tick(3 * 0.1), format_tick(2e6)
    ('0.3', '2,000,000')
    """
    return f"{value:,.12g}"
