"""Paint a sketch's shapes with Matplotlib, whose geometry the tests of layouts inspect."""

from __future__ import annotations

from collections.abc import Iterable, Iterator
from typing import Any, Literal

from matplotlib.artist import Artist
from matplotlib.collections import LineCollection
from matplotlib.figure import Figure
from matplotlib.lines import Line2D
from matplotlib.patches import FancyBboxPatch, Polygon
from matplotlib.text import Text

from weaklink.harness.report.plots.figures import create_figure
from weaklink.harness.report.plots.shapes import (
    DASHES,
    BarsShape,
    BoxShape,
    DotsShape,
    LinesShape,
    OperationShape,
    PolygonShape,
    Shape,
    ShapeStyle,
    TextShape,
)

_ALIGNMENTS: dict[str, Literal["left", "center", "right"]] = {
    "start": "left",
    "middle": "center",
    "end": "right",
}


def paint_figure(shapes: Iterable[Shape], width: float, height: float) -> Figure:
    """Return a figure with an artist for each shape. Call this within `use_plot_style`."""
    figure = create_figure(width, height)
    axes = figure.add_axes((0, 0, 1, 1), xlim=(0, width), ylim=(height, 0))
    axes.set_axis_off()
    for order, artist in enumerate(_make_artists(shapes)):
        artist.set_zorder(order)
        axes.add_artist(artist)  # Unlike `add_patch`, this computes no extents.
    return figure


def _make_artists(shapes: Iterable[Shape]) -> Iterator[Artist]:
    for shape in shapes:
        match shape:
            case TextShape():
                yield _make_text(shape)
            case BoxShape(area, style, radius):
                corners = f"round,pad=0,rounding_size={radius:.2f}"
                yield FancyBboxPatch(
                    (area.left, area.top), area.width, area.height, corners, **_to_options(style)
                )
            case PolygonShape(points, style):
                yield Polygon(points, **_to_options(style))
            case LinesShape(lines, color, width, dashes):
                pattern = [(0, dashes)] if dashes else "solid"
                yield LineCollection(lines, colors=color, linewidths=width, linestyles=pattern)
            case BarsShape(bars, color, height):
                segments = [((left, y), (right, y)) for left, right, y in bars]
                yield LineCollection(segments, colors=color, linewidths=height)
            case DotsShape(centers, color, diameter):
                xs, ys = zip(*centers, strict=True)
                yield Line2D(xs, ys, ls="none", marker="o", ms=diameter, mew=0, color=color)
            case OperationShape(_, parts):
                yield from _make_artists(parts)


def _make_text(shape: TextShape) -> Text:
    font = shape.font
    return Text(
        shape.x,
        shape.baseline,
        shape.text,
        color=font.color,
        horizontalalignment=_ALIGNMENTS[shape.anchor],
        family="monospace" if font.is_monospaced else "sans-serif",
        size=font.size,
        weight=font.weight,
    )


def _to_options(style: ShapeStyle) -> dict[str, Any]:
    return {
        "facecolor": style.fill,
        "edgecolor": style.border,
        "linewidth": style.border_width,
        "linestyle": (0, DASHES) if style.is_dashed else "solid",
        "alpha": style.opacity if style.opacity < 1 else None,
    }
