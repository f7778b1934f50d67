"""Draw a timeline of labeled intervals in lanes, without cutting or overlapping any label.

A label is inside its bar if it fits, and otherwise above it. An interval that would touch another
one of its lane moves to a new row of that lane.
"""

from __future__ import annotations

from collections.abc import Sequence
from enum import Enum, auto

from msgspec import Struct

from weaklink.harness.report.palette import GRID_COLOR, MUTED_COLOR, RED
from weaklink.harness.report.plots.fonts import Font
from weaklink.harness.report.plots.shapes import Area, Point, ShapeStyle
from weaklink.harness.report.plots.sketch import Sketch

_NAME_FONT = Font(9.5, weight="bold")
_DETAIL_FONT = Font(8.5, MUTED_COLOR)
_TAG_FONT = Font(8.5, "white", "bold")
_BAR_PADDING = 3.0  # Above and below a label inside a bar.
_LABEL_PADDING = 5.0  # At both ends of a label.
_MIN_BAR_WIDTH = 4.0
_ARROWHEAD_LENGTH = 9.0
_ROW_GAP = 5.0
_LANE_PADDING = 7.0


class IntervalShape(Enum):
    """How an interval is drawn."""

    BAR = auto()
    OPEN_BAR = auto()  # An operation that may take effect at any later time.
    POINT = auto()


class LaneInterval(Struct, frozen=True):
    """An operation, a fault or an event.

    Attributes:
        start: The x coordinate of its start, in points.
        end: That of its end.
        tag: A warning that is drawn in red below it, or "".
    """

    start: float
    end: float
    label: str
    font: Font
    style: ShapeStyle
    shape: IntervalShape = IntervalShape.BAR
    tag: str = ""


class Lane(Struct, frozen=True):
    """The intervals of one client, or of the cluster. `detail` is written below the name."""

    name: str
    detail: str
    intervals: Sequence[LaneInterval]


class _TextBlock(Struct, frozen=True):
    """Wrapped text between the x coordinates `left` and `right`, which include its padding."""

    lines: Sequence[str]
    font: Font
    left: float
    right: float

    @property
    def height(self) -> float:
        return len(self.lines) * self.font.line_height

    def draw(self, sketch: Sketch, top: float) -> None:
        for line in self.lines:
            left = (self.left + self.right - self.font.measure(line)) / 2
            sketch.add_text(left, top, line, self.font)
            top += self.font.line_height


class _PlacedInterval:
    """An interval whose bar, label and tag have x coordinates between `left` and `right`."""

    def __init__(self, interval: LaneInterval, left: float, right: float) -> None:
        self.interval = interval
        self.start = min(interval.start, right - _MIN_BAR_WIDTH)
        self.end = max(interval.end, self.start + _MIN_BAR_WIDTH)
        self.bar_height = interval.font.line_height + 2 * _BAR_PADDING
        center = (self.start + self.end) / 2
        self.label = _place_text(interval.label, interval.font, center, left, right)
        self.tag = _place_text(interval.tag, _TAG_FONT, center, left, right)
        inner_width = self.end - self.start
        if interval.shape is IntervalShape.OPEN_BAR:
            inner_width -= 2 * _ARROWHEAD_LENGTH
        self.is_label_inside = (
            len(self.label.lines) == 1 and self.label.right - self.label.left <= inner_width
        )
        self.height_above = 0.0 if self.is_label_inside else self.label.height + 2
        self.height_below = self.tag.height + 6 if interval.tag else 0.0

    def collides_with(self, other: _PlacedInterval) -> bool:
        """Return whether the two would touch if they were in the same row."""
        if self.start < other.end and other.start < self.end:
            return True
        are_labels_above = not self.is_label_inside and not other.is_label_inside
        if are_labels_above and _overlap(self.label, other.label):
            return True
        if self._is_label_over(other) or other._is_label_over(self):
            return True
        return bool(self.tag.lines and other.tag.lines) and _overlap(self.tag, other.tag)

    def _is_label_over(self, other: _PlacedInterval) -> bool:
        """Return whether the label is above the middle of another bar, and would seem to be its."""
        middle = (other.start + other.end) / 2
        return not self.is_label_inside and self.label.left < middle < self.label.right

    def draw(self, sketch: Sketch, center_y: float) -> None:
        top = center_y - self.bar_height / 2
        bottom = center_y + self.bar_height / 2
        style = self.interval.style
        match self.interval.shape:
            case IntervalShape.BAR:
                sketch.add_box(Area(self.start, top, self.end, bottom), style)
            case IntervalShape.OPEN_BAR:
                area = Area(self.start, top, self.end, bottom)
                sketch.add_polygon(outline_open_bar(area), style)
            case IntervalShape.POINT:
                sketch.add_polygon(outline_diamond(self.interval.start, center_y), style)
        if self.is_label_inside:
            self.label.draw(sketch, top + _BAR_PADDING)
        else:
            self.label.draw(sketch, top - self.height_above)
        if self.tag.lines:
            area = Area(self.tag.left, bottom + 3, self.tag.right, bottom + self.height_below)
            sketch.add_box(area, ShapeStyle(RED))
            self.tag.draw(sketch, area.top + 1.5)


def outline_open_bar(area: Area) -> list[Point]:
    """Return the corners of a bar that ends in an arrowhead."""
    neck = max(area.right - _ARROWHEAD_LENGTH, area.left)
    tip = (area.right, (area.top + area.bottom) / 2)
    return [
        (area.left, area.top),
        (neck, area.top),
        tip,
        (neck, area.bottom),
        (area.left, area.bottom),
    ]


def outline_diamond(x: float, y: float) -> list[Point]:
    """Return the corners of the marker for an event."""
    return [(x - 4.5, y), (x, y - 4.5), (x + 4.5, y), (x, y + 4.5)]


def _place_text(text: str, font: Font, center: float, left: float, right: float) -> _TextBlock:
    """Center a text on `center`, or as near as `left` and `right` allow."""
    lines = font.wrap(text, right - left - 2 * _LABEL_PADDING)
    width = max(map(font.measure, lines), default=0.0) + 2 * _LABEL_PADDING
    start = min(max(center - width / 2, left), right - width)
    return _TextBlock(lines, font, start, start + width)


def _overlap(first: _TextBlock, second: _TextBlock) -> bool:
    return first.left < second.right and second.left < first.right


def draw_lanes(sketch: Sketch, lanes: Sequence[Lane], name_left: float, area: Area) -> float:
    """Add lanes to a sketch, and return the y coordinate of their end.

    The names are between `name_left` and `area`, whose bottom is ignored.
    """
    top = area.top
    name_width = area.left - name_left - 8
    for lane in lanes:
        sketch.add_line([(name_left, top), (area.right, top)], GRID_COLOR, 0.5)
        y = top + _LANE_PADDING
        centers = []
        for row in _pack_rows(lane.intervals, area.left, area.right):
            bar_height = max(placed.bar_height for placed in row)
            centers.append(y + max(placed.height_above for placed in row) + bar_height / 2)
            for placed in row:
                placed.draw(sketch, centers[-1])
            y = centers[-1] + bar_height / 2 + max(placed.height_below for placed in row) + _ROW_GAP
        name_top = centers[0] - _NAME_FONT.line_height / 2
        if lane.detail:
            name_top -= _DETAIL_FONT.line_height / 2
        name_end = sketch.add_paragraph(name_left, name_top, name_width, lane.name, _NAME_FONT)
        name_end = sketch.add_paragraph(name_left, name_end, name_width, lane.detail, _DETAIL_FONT)
        top = max(y - _ROW_GAP + _LANE_PADDING, name_end + 3)
    return top


def _pack_rows(
    intervals: Sequence[LaneInterval], left: float, right: float
) -> list[list[_PlacedInterval]]:
    """Put each interval in the first row in which it touches no other."""
    rows: list[list[_PlacedInterval]] = []
    for interval in intervals:
        placed = _PlacedInterval(interval, left, right)
        for row in rows:
            if not any(map(placed.collides_with, row)):
                row.append(placed)
                break
        else:
            rows.append([placed])
    return rows
