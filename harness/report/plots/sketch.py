"""Collect the shapes of a figure before it is drawn, so that its size can follow from its content.

Coordinates are in points, from the top left corner. Later boxes cover earlier ones, lines are drawn
above shading and below other boxes, and text is drawn last.
"""

from __future__ import annotations

from collections.abc import Sequence
from math import dist
from typing import TYPE_CHECKING, Any

from msgspec import Struct

from weaklink.harness.report.palette import TEXT_COLOR
from weaklink.harness.report.plots.figures import measure_text, wrap_to_width

if TYPE_CHECKING:
    from matplotlib.axes import Axes

Point = tuple[float, float]
_LINE_SPACING = 1.4  # As a multiple of the font size.
_CENTER_TO_BASELINE = 0.33  # As a fraction of the font size.
_TEXT_CLEARANCE = 2.5
_DASHES = (0, (3, 2))


class Area(Struct, frozen=True):
    """A rectangle."""

    left: float
    top: float
    right: float
    bottom: float


class Font(Struct, frozen=True):
    """The size, color and weight of a text."""

    size: float
    color: str = TEXT_COLOR
    weight: str = "normal"

    @property
    def line_height(self) -> float:
        return self.size * _LINE_SPACING

    def measure(self, text: str) -> float:
        return measure_text(text, self.size, self.weight)

    def wrap(self, text: str, width: float) -> list[str]:
        return wrap_to_width(text, width, self.size, weight=self.weight)


class ShapeStyle(Struct, frozen=True):
    """The fill and the border of a shape."""

    fill: str
    border: str = "none"
    border_width: float = 0.0
    is_dashed: bool = False

    def to_patch_options(self) -> dict[str, Any]:
        return {
            "facecolor": self.fill,
            "edgecolor": self.border,
            "linewidth": self.border_width,
            "linestyle": _DASHES if self.is_dashed else "solid",
            "zorder": 2,
        }


class Sketch:
    """Text, shapes and lines that have positions, and that `draw` adds to a figure."""

    def __init__(self) -> None:
        self._texts: list[tuple[Area, str, Font]] = []
        self._shapes: list[tuple[Area | Sequence[Point], ShapeStyle]] = []
        self._shading: list[tuple[Area, str]] = []
        self._lines: list[tuple[Sequence[Point], str, float]] = []

    def add_text(self, left: float, top: float, text: str, font: Font) -> float:
        """Add one line of text, and return the x coordinate of its end."""
        area = Area(left, top, left + font.measure(text), top + font.line_height)
        self._texts.append((area, text, font))
        return area.right

    def add_paragraph(self, left: float, top: float, width: float, text: str, font: Font) -> float:
        """Add text on as many lines as it needs, and return the y coordinate of its end."""
        for line in font.wrap(text, width):
            self.add_text(left, top, line, font)
            top += font.line_height
        return top

    def add_box(self, area: Area, style: ShapeStyle) -> None:
        """Add a rectangle with rounded corners."""
        self._shapes.append((area, style))

    def add_polygon(self, corners: Sequence[Point], style: ShapeStyle) -> None:
        self._shapes.append((corners, style))

    def add_shading(self, area: Area, color: str) -> None:
        """Tint the background of an area."""
        self._shading.append((area, color))

    def add_line(self, points: Sequence[Point], color: str, width: float) -> None:
        self._lines.append((points, color, width))

    def add_arrow(self, points: Sequence[Point], color: str, width: float) -> None:
        """Add a line through `points` that ends in an arrowhead."""
        (from_x, from_y), (tip_x, tip_y) = points[-2:]
        head_length = 4 * width
        scale = head_length / dist(points[-2], points[-1])
        dx = (tip_x - from_x) * scale
        dy = (tip_y - from_y) * scale
        base_x = tip_x - dx
        base_y = tip_y - dy
        self.add_line([*points[:-1], (base_x, base_y)], color, width)
        corners = [
            points[-1],
            (base_x - dy / 2, base_y + dx / 2),
            (base_x + dy / 2, base_y - dx / 2),
        ]
        self.add_polygon(corners, ShapeStyle(color))

    def add_guide(self, x: float, top: float, bottom: float, color: str) -> None:
        """Add a thin vertical line that is interrupted by the text that has been added so far."""
        obstacles = sorted(
            (area.top, area.bottom)
            for area, _, _ in self._texts
            if area.left - _TEXT_CLEARANCE <= x <= area.right + _TEXT_CLEARANCE
            if area.top < bottom
        )
        for obstacle_top, obstacle_bottom in [*obstacles, (bottom, bottom)]:
            if obstacle_top - top > _TEXT_CLEARANCE:
                self.add_line([(x, top), (x, obstacle_top)], color, 0.6)
            top = max(top, obstacle_bottom)

    def draw(self, axes: Axes) -> None:
        """Add everything to axes from `add_point_axes`."""
        from matplotlib.collections import LineCollection
        from matplotlib.patches import Polygon, Rectangle

        for area, color in self._shading:
            size = (area.right - area.left, area.bottom - area.top)
            axes.add_artist(Rectangle((area.left, area.top), *size, fc=color, alpha=0.8, zorder=0))
        if self._lines:
            points, colors, widths = zip(*self._lines, strict=True)
            lines = LineCollection(points, colors=colors, linewidths=widths, zorder=1)
            axes.add_collection(lines, autolim=False)
        for outline, style in self._shapes:
            if isinstance(outline, Area):
                axes.add_artist(_make_rounded_box(outline, style))
            else:
                axes.add_artist(Polygon(outline, **style.to_patch_options()))
        for area, text, font in self._texts:
            baseline = (area.top + area.bottom) / 2 + font.size * _CENTER_TO_BASELINE
            axes.text(
                area.left, baseline, text, size=font.size, color=font.color, weight=font.weight
            )


def _make_rounded_box(area: Area, style: ShapeStyle) -> Any:
    from matplotlib.patches import FancyBboxPatch

    width = area.right - area.left
    return FancyBboxPatch(
        (area.left, area.top),
        width,
        area.bottom - area.top,
        boxstyle=f"round,pad=0,rounding_size={min(3.0, width / 2.2):.2f}",
        **style.to_patch_options(),
    )
