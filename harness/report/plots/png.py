"""Paint shapes with Pillow, for the readers of a report that cannot show SVG.

Importing Matplotlib would take longer than most simulated runs.
"""

from __future__ import annotations

from collections.abc import Iterable, Iterator, Sequence
from functools import cache, lru_cache
from importlib.util import find_spec
from io import BytesIO
from itertools import cycle, pairwise
from math import ceil, cos, dist, radians, sin
from pathlib import Path
from typing import NamedTuple

from PIL import Image, ImageColor, ImageDraw, ImageFont
from PIL.PngImagePlugin import PngInfo

from weaklink.harness.base.file_markers import FileKind
from weaklink.harness.report.plots.figures import DPI
from weaklink.harness.report.plots.fonts import UNITS_PER_EM
from weaklink.harness.report.plots.shapes import (
    DASHES,
    NO_COLOR,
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
    TextShape,
)

_PIXELS_PER_POINT = DPI / 72
# Pillow does not smooth edges, so the picture is painted this many times larger, and then reduced.
_OVERSAMPLING = 3
_MAX_PAINTED_PIXELS = 40_000_000  # A very tall picture is oversampled less.
_WIDTH_BEFORE_ANCHOR = {"start": 0.0, "middle": 0.5, "end": 1.0}


def render_png(shapes: Iterable[Shape], width: float, height: float) -> bytes:
    """Return the content of a PNG file with a white background. Its size is in points."""
    columns = round(width * _PIXELS_PER_POINT)
    rows = round(height * _PIXELS_PER_POINT)
    factor = _OVERSAMPLING
    while factor > 1 and columns * rows * factor**2 > _MAX_PAINTED_PIXELS:
        factor -= 1
    image = Image.new("RGB", (columns * factor, rows * factor), "white")
    _Painter(image, factor * _PIXELS_PER_POINT).paint(shapes)

    info = PngInfo()
    info.add_text("Comment", FileKind.PLOT.marker)
    buffer = BytesIO()
    image.reduce(factor).save(buffer, "PNG", pnginfo=info, dpi=(DPI, DPI), compress_level=3)
    return buffer.getvalue()


class _Painter:
    """Paints on an image that has `scale` pixels for each point."""

    def __init__(self, image: Image.Image, scale: float) -> None:
        self._draw = ImageDraw.Draw(image, "RGBA")  # This mode blends translucent colors.
        self._scale = scale

    def paint(self, shapes: Iterable[Shape]) -> None:
        """Paint each shape over the earlier ones."""
        for shape in shapes:
            match shape:
                case TextShape():
                    self._paint_text(shape)
                case BoxShape(area, style, radius):
                    self._paint_box(area, style, radius)
                case PolygonShape(corners, style):
                    self._draw.polygon(self._to_pixels(corners), _to_rgba(style.fill, style))
                    self._paint_border(corners, style)
                case LinesShape(lines, color, width, dashes):
                    for line in lines:
                        self._paint_line(line, color, width, dashes)
                case BarsShape(bars, color, height):
                    for left, right, y in bars:
                        area = Area(left, y - height / 2, right, y + height / 2)
                        self._draw.rectangle(self._to_box(area), color)
                case DotsShape(centers, color, diameter):
                    for x, y in centers:
                        self._draw.ellipse(self._to_box(Area(x, y, x, y), diameter / 2), color)
                case OperationShape(_, parts):
                    self.paint(parts)

    def _paint_box(self, area: Area, style: ShapeStyle, radius: float) -> None:
        fill = _to_rgba(style.fill, style)
        self._draw.rounded_rectangle(self._to_box(area), round(radius * self._scale), fill)
        if style.is_dashed:
            self._paint_border(_trace_box(area, radius), style)
        elif style.border != NO_COLOR and style.border_width:
            margin = style.border_width / 2
            self._draw.rounded_rectangle(
                self._to_box(area, margin),
                round((radius + margin) * self._scale) if radius else 0,
                outline=_to_rgba(style.border, style),
                width=ceil(style.border_width * self._scale),
            )

    def _paint_border(self, corners: Sequence[Point], style: ShapeStyle) -> None:
        if style.border != NO_COLOR and style.border_width:
            dashes = DASHES if style.is_dashed else ()
            self._paint_line([*corners, corners[0]], style.border, style.border_width, dashes)

    def _paint_line(
        self, points: Sequence[Point], color: str, width: float, dashes: Sequence[float]
    ) -> None:
        lengths = [dash * width for dash in dashes]
        pixels = max(1, round(width * self._scale))
        for piece in _split_into_dashes(points, lengths) if any(lengths) else [points]:
            self._draw.line(self._to_pixels(piece), color, pixels, joint="curve")

    def _paint_text(self, shape: TextShape) -> None:
        font = shape.font
        family = "DejaVuSansMono" if font.is_monospaced else "DejaVuSans"
        face = f"{family}-Bold" if font.weight == "bold" else family
        size = font.size * self._scale
        glyphs = [_render_glyph(face, size, character) for character in shape.text]
        width = sum(glyph.advance for glyph in glyphs)
        x = shape.x * self._scale - width * _WIDTH_BEFORE_ANCHOR[shape.anchor]
        baseline = round(shape.baseline * self._scale)
        for glyph in glyphs:
            self._draw.bitmap((round(x) + glyph.left, baseline + glyph.top), glyph.mask, font.color)
            x += glyph.advance

    def _to_pixels(self, points: Iterable[Point]) -> list[Point]:
        return [(x * self._scale, y * self._scale) for x, y in points]

    def _to_box(self, area: Area, margin: float = 0) -> tuple[int, int, int, int]:
        """Return the first and the last pixel of an area with a margin around it."""
        left = round((area.left - margin) * self._scale)
        top = round((area.top - margin) * self._scale)
        right = round((area.right + margin) * self._scale) - 1
        bottom = round((area.bottom + margin) * self._scale) - 1
        return left, top, max(left, right), max(top, bottom)


def _to_rgba(color: str, style: ShapeStyle) -> tuple[int, ...]:
    if color == NO_COLOR:
        return 0, 0, 0, 0
    return *ImageColor.getrgb(color)[:3], round(255 * style.opacity)


def _trace_box(area: Area, radius: float) -> list[Point]:
    """Return points along a rounded box, clockwise from where SVG begins its dashes."""
    left = area.left + radius
    top = area.top + radius
    right = area.right - radius
    bottom = area.bottom - radius
    points = [(left, area.top)]
    for quarter, (x, y) in enumerate([(right, top), (right, bottom), (left, bottom), (left, top)]):
        angles = (radians(90 * quarter + degrees) for degrees in (0, 30, 60, 90))
        points += [(x + radius * sin(angle), y - radius * cos(angle)) for angle in angles]
    return points


def _split_into_dashes(
    points: Sequence[Point], lengths: Sequence[float]
) -> Iterator[Sequence[Point]]:
    """Yield the ends of each dash of a line. `lengths` has those of dashes and gaps in turn.

    >>> list(_split_into_dashes([(0, 0), (4, 0), (4, 4)], [3, 2]))
    [((0.0, 0.0), (3.0, 0.0)), ((4.0, 1.0), (4.0, 4.0))]
    """
    pattern = cycle(lengths)
    is_dash = True
    remaining = next(pattern)
    for start, end in pairwise(points):
        length = dist(start, end)
        done = 0.0
        while done < length:
            stop = min(length, done + remaining)
            if is_dash:
                yield (
                    _interpolate(start, end, done / length),
                    _interpolate(start, end, stop / length),
                )
            remaining -= length - done
            if remaining <= 0:
                is_dash = not is_dash
                remaining = next(pattern)
            done = stop


def _interpolate(start: Point, end: Point, fraction: float) -> Point:
    return start[0] + (end[0] - start[0]) * fraction, start[1] + (end[1] - start[1]) * fraction


class _Glyph(NamedTuple):
    """A character's pixels, their offset from its origin, and the distance to the next origin."""

    mask: Image.Image
    left: int
    top: int
    advance: float


@lru_cache(maxsize=4096)
def _render_glyph(face: str, size: float, character: str) -> _Glyph:
    font = _load_font(face, size)
    character = character if character.isprintable() else " "
    left, top, right, bottom = map(int, font.getbbox(character, anchor="ls"))
    mask = Image.new("L", (right - left, bottom - top))
    ImageDraw.Draw(mask).text((-left, -top), character, 255, font, anchor="ls")
    # A small font rounds its widths to pixels, which would depart from `Font.measure`.
    advance = _load_font(face, UNITS_PER_EM).getlength(character) * size / UNITS_PER_EM
    return _Glyph(mask, left, top, advance)


@cache
def _load_font(face: str, size: float) -> ImageFont.FreeTypeFont:
    """Load one of Matplotlib's fonts, without importing Matplotlib."""
    spec = find_spec("matplotlib")
    assert spec is not None and spec.origin is not None
    path = Path(spec.origin).with_name("mpl-data") / "fonts" / "ttf" / f"{face}.ttf"
    if not path.is_file():  # A Linux distribution may install the fonts separately.
        path = Path(path.name)
    return ImageFont.truetype(str(path), size, layout_engine=ImageFont.Layout.BASIC)
