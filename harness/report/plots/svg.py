"""Write shapes as SVG, without Matplotlib, whose import costs as much as a short run.

Text stays text, so that it can be searched and selected. The output has no style sheet, script or
ID, so a page can embed it.
"""

from __future__ import annotations

from collections.abc import Iterable

from markupsafe import Markup, escape

from weaklink.harness.base.file_markers import FileKind
from weaklink.harness.base.text import sanitize_line
from weaklink.harness.report.plots.fonts import MONOSPACED_FAMILIES, PROPORTIONAL_FAMILIES
from weaklink.harness.report.plots.shapes import (
    DASHES,
    NO_COLOR,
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

_PROPORTIONAL_FONT = ", ".join([*PROPORTIONAL_FAMILIES, "sans-serif"])
_MONOSPACED_FONT = ", ".join([*MONOSPACED_FAMILIES, "monospace"])


def format_svg_file(
    shapes: Iterable[Shape], width: float, height: float, description: Iterable[str] = ()
) -> str:
    """Format a document with a white background. Its size is in points.

    The paragraphs of its `description` are not drawn.
    """
    text = "\n".join(filter(None, map(sanitize_line, description)))
    described = f"<desc>{escape(text)}</desc>\n" if text else ""
    return (
        f'<svg width="{width:g}pt" height="{height:g}pt" viewBox="0 0 {width:g} {height:g}" '
        'xmlns="http://www.w3.org/2000/svg" version="1.1">\n'
        f"{FileKind.PLOT.comment}\n{described}"
        f'<rect width="{width:g}" height="{height:g}" fill="white"/>\n'
        f"{_format_content(shapes)}\n</svg>\n"
    )


def format_svg_element(shapes: Iterable[Shape], width: float, height: float, label: str) -> Markup:
    """Format an element for a page. Its size is in pixels, and screen readers call it `label`."""
    return Markup(
        f'<svg width="{width:g}" height="{height:g}" viewBox="0 0 {width:g} {height:g}" '
        f'role="group" aria-label="{escape(label)}">{_format_content(shapes)}</svg>'
    )


def _format_content(shapes: Iterable[Shape]) -> str:
    return _format_group(f'font-family="{_PROPORTIONAL_FONT}" fill="none"', shapes)


def _format_group(attributes: str, shapes: Iterable[Shape]) -> str:
    return "\n".join([f"<g {attributes}>", *map(_format_shape, shapes), "</g>"])


def _format_shape(shape: Shape) -> str:
    match shape:
        case TextShape():
            return _format_text(shape)
        case BoxShape(area, style, radius):
            rounding = f' rx="{radius:.1f}"' if radius else ""
            return (
                f'<rect x="{area.left:.1f}" y="{area.top:.1f}" width="{area.width:.1f}" '
                f'height="{area.height:.1f}"{rounding} {_format_style(style)}/>'
            )
        case PolygonShape(corners, style):
            return f'<polygon points="{_format_points(corners)}" {_format_style(style)}/>'
        case LinesShape(lines, color, width, dashes):
            path = "".join([f"M{_format_points(line)}" for line in lines])
            return f'<path d="{path}" {_format_stroke(color, width, dashes)}/>'
        case BarsShape(bars, color, height):
            path = "".join([f"M{left:.1f} {y:.1f}H{right:.1f}" for left, right, y in bars])
            return f'<path d="{path}" {_format_stroke(color, height)}/>'
        case DotsShape(centers, color, diameter):
            # A line of no length with round ends takes a third of the space of a <circle>.
            path = "".join([f"M{x:.1f} {y:.1f}h0" for x, y in centers])
            return f'<path d="{path}" {_format_stroke(color, diameter)} stroke-linecap="round"/>'
        case OperationShape(op, shapes):
            return _format_group(f'data-op="{op:d}" tabindex="0" role="button"', shapes)


def _format_text(shape: TextShape) -> str:
    font = shape.font
    attributes = (
        f'x="{shape.x:.1f}" y="{shape.baseline:.1f}" font-size="{font.size:.3g}" '
        f'fill="{font.color}"'
    )
    if shape.anchor != "start":
        attributes += f' text-anchor="{shape.anchor}"'
    if font.weight != "normal":
        attributes += f' font-weight="{font.weight}"'
    if font.is_monospaced:
        # Each character is where the layout assumes, whichever font the browser has.
        attributes += (
            f' font-family="{_MONOSPACED_FONT}" xml:space="preserve"'
            f' textLength="{font.measure(shape.text):.1f}"'
        )
    return f"<text {attributes}>{escape(shape.text)}</text>"


def _format_style(style: ShapeStyle) -> str:
    attributes = f'fill="{style.fill}"'
    if style.border != NO_COLOR:
        dashes = DASHES if style.is_dashed else ()
        attributes += f" {_format_stroke(style.border, style.border_width, dashes)}"
    if style.opacity < 1:
        attributes += f' opacity="{style.opacity:g}"'
    return attributes


def _format_stroke(color: str, width: float, dashes: tuple[float, ...] = ()) -> str:
    attributes = f'stroke="{color}" stroke-width="{width:.3g}"'
    if dashes:
        lengths = " ".join(f"{length * width:.1f}" for length in dashes)
        attributes += f' stroke-dasharray="{lengths}"'
    return attributes


def _format_points(points: Iterable[Point]) -> str:
    return " ".join(f"{x:.1f} {y:.1f}" for x, y in points)
