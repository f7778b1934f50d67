"""Collect the shapes of a plot, and save them as SVG or PNG.

Coordinates are in points, from the top left corner. There are four layers, from the bottom: the
background, the lines, the boxes and polygons, and the text. Within each, later shapes cover earlier
ones. A box can therefore be added after its text, whose size it follows.
"""

from __future__ import annotations

from collections.abc import Iterable, Sequence
from math import dist
from pathlib import Path

from markupsafe import Markup

from weaklink.harness.base.text import strip_control_chars
from weaklink.harness.report.plots.fonts import Font
from weaklink.harness.report.plots.shapes import (
    Area,
    BarsShape,
    BoxShape,
    DotsShape,
    LinesShape,
    OperationShape,
    Point,
    PolygonShape,
    Shape,
    ShapeStyle,
    TextAnchor,
    TextShape,
)
from weaklink.harness.report.plots.svg import format_svg_element, format_svg_file
from weaklink.harness.results.atomic_files import write_atomic

_TEXT_CLEARANCE = 2.5
_CORNER_RADIUS = 3.0


class Sketch:
    """A plot that is being drawn. Its text may be untrusted.

    Attributes:
        width: The width, in points.
        height: The height. Set it at the end, if it follows from the content.
        description: Paragraphs that say in words what the plot shows.
    """

    def __init__(self, width: float = 0.0, height: float = 0.0) -> None:
        self.width = width
        self.height = height
        self.description: list[str] = []
        self._background: list[Shape] = []
        self._lines: list[Shape] = []
        self._boxes: list[Shape] = []
        self._texts: list[TextShape] = []

    @property
    def shapes(self) -> list[Shape]:
        """All shapes, in the order in which they are painted."""
        return [*self._background, *self._lines, *self._boxes, *self._texts]

    def add_label(
        self, position: Point, text: str, font: Font, anchor: TextAnchor = "start"
    ) -> None:
        """Add one line of text, whose `anchor` and vertical center are at `position`."""
        if text:
            self._texts.append(TextShape(*position, strip_control_chars(text), font, anchor))

    def add_text(self, left: float, top: float, text: str, font: Font) -> float:
        """Add one line of text, and return the x coordinate of its end."""
        self.add_label((left, top + font.line_height / 2), text, font)
        return left + font.measure(text)

    def add_paragraph(self, left: float, top: float, width: float, text: str, font: Font) -> float:
        """Add text on as many lines as it needs, and return the y coordinate of its end."""
        for line in font.wrap(text, width):
            self.add_text(left, top, line, font)
            top += font.line_height
        return top

    def add_background(self, area: Area, style: ShapeStyle) -> None:
        """Add a rectangle below the lines."""
        self._background.append(BoxShape(area, style))

    def add_operation(self, op: int, part: Sketch) -> None:
        """Add `part` to the background, as the operation with the invocation index `op`."""
        self._background.append(OperationShape(op, part.shapes))

    def add_box(self, area: Area, style: ShapeStyle) -> None:
        """Add a rectangle with rounded corners."""
        self._boxes.append(BoxShape(area, style, min(_CORNER_RADIUS, area.width / 2.2)))

    def add_polygon(self, corners: Sequence[Point], style: ShapeStyle) -> None:
        self._boxes.append(PolygonShape(corners, style))

    def add_line(
        self, points: Sequence[Point], color: str, width: float, dashes: tuple[float, ...] = ()
    ) -> None:
        """Add a line. `dashes` has the lengths of a dash and a gap, as multiples of `width`."""
        self._lines.append(LinesShape([points], color, width, dashes))

    def add_lines(self, lines: Iterable[Sequence[Point]], color: str, width: float) -> None:
        """Add a separate line through each sequence of points."""
        if lines := list(lines):
            self._lines.append(LinesShape(lines, color, width))

    def add_bars(
        self, bars: Sequence[tuple[float, float, float]], color: str, height: float
    ) -> None:
        """Add a horizontal bar for each `(left, right, y of the center)`, among the lines."""
        if bars:
            self._lines.append(BarsShape(bars, color, height))

    def add_dots(self, centers: Sequence[Point], color: str, diameter: float) -> None:
        """Add a dot around each center, among the lines."""
        if centers:
            self._lines.append(DotsShape(centers, color, diameter))

    def add_arrow(
        self, points: Sequence[Point], color: str, width: float, dashes: tuple[float, ...] = ()
    ) -> None:
        """Add a line through `points` that ends in an arrowhead."""
        (from_x, from_y), (tip_x, tip_y) = points[-2:]
        head_length = 4 * width
        scale = head_length / dist(points[-2], points[-1])
        dx = (tip_x - from_x) * scale
        dy = (tip_y - from_y) * scale
        base_x = tip_x - dx
        base_y = tip_y - dy
        self.add_line([*points[:-1], (base_x, base_y)], color, width, dashes)
        corners = [
            points[-1],
            (base_x - dy / 2, base_y + dx / 2),
            (base_x + dy / 2, base_y - dx / 2),
        ]
        self.add_polygon(corners, ShapeStyle(color))

    def add_guide(
        self, x: float, top: float, bottom: float, color: str, width: float = 0.6
    ) -> None:
        """Add a vertical line that is interrupted by the text that has been added so far."""
        obstacles = sorted(
            (text.top, text.bottom)
            for text in self._texts
            if text.bottom > top and text.top < bottom and text.spans(x, _TEXT_CLEARANCE)
        )
        pieces = []
        for obstacle_top, obstacle_bottom in [*obstacles, (bottom, bottom)]:
            if obstacle_top - top > _TEXT_CLEARANCE:
                pieces.append([(x, top), (x, obstacle_top)])
            top = max(top, obstacle_bottom)
        self.add_lines(pieces, color, width)

    def save(self, path: Path, *, png: bool = False) -> None:
        """Save the plot as SVG at `path`, and as PNG with the same stem if `png` is true."""
        svg = format_svg_file(self.shapes, self.width, self.height, self.description)
        write_atomic(path, svg.encode())
        if png:
            from weaklink.harness.report.plots.png import render_png

            write_atomic(path.with_suffix(".png"), render_png(self.shapes, self.width, self.height))

    def to_html(self, label: str) -> Markup:
        """Return an SVG element with a pixel for each point, which screen readers call `label`."""
        return format_svg_element(self.shapes, self.width, self.height, label)
