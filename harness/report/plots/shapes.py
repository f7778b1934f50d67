"""The shapes that a sketch holds, and that both writers paint.

Coordinates are in points, from the top left corner.
"""

from __future__ import annotations

from collections.abc import Sequence
from typing import Literal

from msgspec import Struct

from weaklink.harness.report.plots.fonts import Font

Point = tuple[float, float]
TextAnchor = Literal["start", "middle", "end"]
NO_COLOR = "none"
DASHES = (3.0, 2.0)  # The lengths of a dash and of a gap, as multiples of the line's width.
_CENTER_TO_BASELINE = 0.33  # As a fraction of the font size.


class Area(Struct, frozen=True):
    """A rectangle."""

    left: float
    top: float
    right: float
    bottom: float

    @property
    def width(self) -> float:
        return self.right - self.left

    @property
    def height(self) -> float:
        return self.bottom - self.top


class ShapeStyle(Struct, frozen=True):
    """The fill and the border of a shape."""

    fill: str
    border: str = NO_COLOR
    border_width: float = 0.0
    is_dashed: bool = False
    opacity: float = 1.0


class BoxShape(Struct, frozen=True):
    """A rectangle, whose corners are rounded with `radius`."""

    area: Area
    style: ShapeStyle
    radius: float = 0.0


class PolygonShape(Struct, frozen=True):
    """A closed shape with straight sides."""

    corners: Sequence[Point]
    style: ShapeStyle


class LinesShape(Struct, frozen=True):
    """A separate line through each sequence of points. `dashes` is like DASHES, or empty."""

    lines: Sequence[Sequence[Point]]
    color: str
    width: float
    dashes: tuple[float, ...] = ()


class BarsShape(Struct, frozen=True):
    """A horizontal bar for each `(left, right, y of the center)`. There may be many thousands."""

    bars: Sequence[tuple[float, float, float]]
    color: str
    height: float


class DotsShape(Struct, frozen=True):
    """A dot around each center. There may be many thousands."""

    centers: Sequence[Point]
    color: str
    diameter: float


class TextShape(Struct, frozen=True):
    """One line of text, whose `anchor` is at `x`, and whose vertical center is at `y`."""

    x: float
    y: float
    text: str
    font: Font
    anchor: TextAnchor

    @property
    def baseline(self) -> float:
        return self.y + self.font.size * _CENTER_TO_BASELINE

    @property
    def top(self) -> float:
        return self.y - self.font.line_height / 2

    @property
    def bottom(self) -> float:
        return self.y + self.font.line_height / 2

    def spans(self, x: float, clearance: float) -> bool:
        """Return whether a vertical line at `x` would come within `clearance` of the text."""
        width = self.font.measure(self.text)
        left = self.x - width * {"start": 0, "middle": 0.5, "end": 1}[self.anchor]
        return left - clearance <= x <= left + width + clearance


class OperationShape(Struct, frozen=True):
    """The shapes of the operation with the invocation index `op`, which a page lets you select."""

    op: int
    shapes: Sequence[Shape]


Shape = BoxShape | PolygonShape | LinesShape | BarsShape | DotsShape | TextShape | OperationShape
