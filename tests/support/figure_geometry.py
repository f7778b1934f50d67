"""Find the flaws in a figure's layout, from the geometry that Matplotlib draws.

This shares nothing with the code that lays figures out. The extent of a text comes from the font's
glyphs, and that of a line from its transformed path.
"""

from __future__ import annotations

from collections.abc import Iterator
from contextlib import contextmanager
from itertools import combinations, cycle, pairwise
from typing import Any
from unittest import mock

from matplotlib.backends.backend_agg import FigureCanvasAgg
from matplotlib.collections import Collection, LineCollection
from matplotlib.colors import to_hex, to_rgba
from matplotlib.figure import Figure
from matplotlib.lines import Line2D
from matplotlib.patches import Patch, Polygon
from matplotlib.path import Path
from matplotlib.text import Text
from matplotlib.transforms import Bbox

from tests.support.matplotlib_painter import paint_figure
from weaklink.harness.report.plots.figures import use_plot_style
from weaklink.harness.report.plots.sketch import Sketch

ELLIPSIS = "…"
_TOLERANCE = 0.5  # In pixels. Things that only touch do not overlap.
_MAX_SAMPLE_LENGTH = 30.0  # In pixels, like the next. A sample is the short line in a legend.
_MAX_SAMPLE_GAP = 25.0  # Between a sample and its text, including the arrowhead.


def paint_sketch(sketch: Sketch) -> Figure:
    """Return a figure with the shapes of a sketch."""
    with use_plot_style():
        return paint_figure(sketch.shapes, sketch.width, sketch.height)


@contextmanager
def record_figures() -> Iterator[list[Figure]]:
    """Collect the figure of each sketch that this process saves in the block."""
    figures: list[Figure] = []
    save = Sketch.save

    def save_and_record(sketch: Sketch, *args: Any, **options: Any) -> None:
        figures.append(paint_sketch(sketch))
        save(sketch, *args, **options)

    with mock.patch.object(Sketch, "save", save_and_record):
        yield figures


def list_texts(figure: Figure) -> list[str]:
    """Return the texts of a figure, one for each line."""
    return [artist.get_text() for artist in _list_artists(figure) if isinstance(artist, Text)]


def find_layout_flaws(figure: Figure) -> list[str]:
    """Describe each text that is cut off, or overlapped by another text, a line or a shape.

    A text may lie wholly inside a shape that is drawn below it, and on any translucent background.
    """
    artists = _list_artists(figure)
    with use_plot_style():
        renderer = FigureCanvasAgg(figure).get_renderer()
        texts = [
            (artist, artist.get_window_extent(renderer).padded(-_TOLERANCE))
            for artist in artists
            if isinstance(artist, Text)
        ]
    outlines = [
        (artist, path, path.get_extents()) for artist in artists for path in _list_outlines(artist)
    ]
    flaws = []
    for text, box in texts:
        content = text.get_text()
        if not (figure.bbox.contains(*box.min) and figure.bbox.contains(*box.max)):
            flaws.append(f"{content!r} extends beyond the figure")
        if content.endswith(ELLIPSIS) and content != ELLIPSIS:
            flaws.append(f"{content!r} is truncated")
        covers = [
            artist for artist, path, _ in outlines if _is_opaque(artist) and _encloses(path, box)
        ]
        if any(cover.zorder > text.zorder for cover in covers):
            flaws.append(f"{content!r} is hidden by a shape")
        background = max((cover.zorder for cover in covers), default=float("-inf"))
        for artist, path, extent in outlines:
            is_near = extent.padded(1).overlaps(box)
            if is_near and artist.zorder >= background and _crosses(path, box):
                flaws.append(f"{content!r} is crossed by a {type(artist).__name__}")
                break
    for (first, first_box), (second, second_box) in combinations(texts, 2):
        if first_box.overlaps(second_box):
            flaws.append(f"{first.get_text()!r} overlaps {second.get_text()!r}")
    return flaws


def read_arrow_legend(figure: Figure) -> dict[str, str]:
    """Return each text that follows a short horizontal line, with the color of that line."""
    artists = _list_artists(figure)
    starts = {
        tuple(artist.get_transform().transform(artist.get_position())): artist.get_text()
        for artist in artists
        if isinstance(artist, Text)
    }
    legend = {}
    for lines in (artist for artist in artists if isinstance(artist, LineCollection)):
        for path, color in zip(_list_outlines(lines), cycle(lines.get_edgecolor())):
            extent = path.get_extents()
            if extent.height < _TOLERANCE and extent.width < _MAX_SAMPLE_LENGTH:
                for (x, baseline), text in starts.items():
                    if 0 < x - extent.x1 < _MAX_SAMPLE_GAP and 0 < extent.y0 - baseline < 8:
                        legend[text] = to_hex(color)
    return legend


def find_legend_flaws(figure: Figure) -> list[str]:
    """Describe each color of an arrowhead or of a bent line that the legend lacks."""
    colors = set()
    for artist in _list_artists(figure):
        if isinstance(artist, LineCollection):
            if any(len(path.vertices) > 2 for path in artist.get_paths()):
                colors.add(to_hex(artist.get_edgecolor()[0]))
        elif isinstance(artist, Polygon) and len(set(map(tuple, artist.get_xy()))) == 3:
            colors.add(to_hex(artist.get_facecolor()))
    missing = colors - set(read_arrow_legend(figure).values())
    return [f"the legend has no arrow of the color {color}" for color in sorted(missing)]


def _list_artists(figure: Figure) -> list[Any]:
    """Return what is visible in a figure whose axes are hidden, as those of anomaly plots are."""
    assert not any(axes.axison for axes in figure.axes), "ticks and spines are not checked"
    artists = list(figure.texts)
    for axes in figure.axes:
        artists += [*axes.texts, *axes.patches, *axes.lines, *axes.collections, *axes.artists]
    return [
        artist
        for artist in artists
        if artist.get_visible() and (not isinstance(artist, Text) or artist.get_text().strip())
    ]


def _list_outlines(artist: Any) -> list[Path]:
    """Return the lines of an artist, or the borders of its shapes, in pixels."""
    if isinstance(artist, Line2D):
        return [artist.get_path().transformed(artist.get_transform())]
    if isinstance(artist, Patch) and (_is_opaque(artist) or _has_border(artist)):
        return [artist.get_path().transformed(artist.get_transform())]
    if isinstance(artist, Collection):
        is_background = not isinstance(artist, LineCollection) and (artist.get_alpha() or 1) < 1
        if not is_background:
            return [path.transformed(artist.get_transform()) for path in artist.get_paths()]
    return []


def _is_opaque(artist: Any) -> bool:
    return isinstance(artist, Patch) and to_rgba(artist.get_facecolor())[3] == 1


def _has_border(patch: Patch) -> bool:
    return patch.get_linewidth() > 0 and to_rgba(patch.get_edgecolor())[3] > 0


def _encloses(path: Path, box: Bbox) -> bool:
    return bool(path.contains_points(box.corners()).all())


def _crosses(path: Path, box: Bbox) -> bool:
    return any(
        Path(segment).intersects_bbox(box, filled=False)
        for line in path.to_polygons(closed_only=False)
        for segment in pairwise(line)
    )
