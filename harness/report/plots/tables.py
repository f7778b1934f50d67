"""Draw a table of text, whose columns are as wide as their contents need and the space allows."""

from __future__ import annotations

from collections.abc import Sequence

from weaklink.harness.base.text import sanitize_line, strip_control_chars
from weaklink.harness.report.incidents.incident import EvidenceTable, TableCell
from weaklink.harness.report.palette import GRID_COLOR, MUTED_COLOR, RED
from weaklink.harness.report.plots.anomaly_timeline import HEADING_FONT
from weaklink.harness.report.plots.fonts import Font
from weaklink.harness.report.plots.shapes import Area, ShapeStyle
from weaklink.harness.report.plots.sketch import Sketch

_PADDING = 4.0  # In points, like the next.
_COLUMN_GAP = 16.0
_MAX_LINES = 6  # To which each line of a cell's text is wrapped.
_MAX_LINE_CHARS = 1_000
_COLUMN_FONT = Font(9, MUTED_COLOR, "bold")
_CELL_FONTS = {False: Font(9.5), True: Font(9.5, RED, "bold")}  # By `is_wrong`, like the next.
_QUOTE_FONTS = {False: Font(9, is_monospaced=True), True: Font(9, RED, "bold", is_monospaced=True)}
_QUOTE_STYLE = ShapeStyle("#F1F3F5")


def draw_table(sketch: Sketch, table: EvidenceTable, area: Area) -> float:
    """Add a table with its heading at the top of `area`, and return where it ends."""
    heading = sanitize_line(table.heading)
    top = sketch.add_paragraph(area.left, area.top, area.width, heading, HEADING_FONT) + 2
    if not table.columns:
        return _draw_quotation(sketch, [row[-1] for row in table.rows], area, top + 2)

    rows = [[(name, _COLUMN_FONT) for name in table.columns]]
    rows += [[(cell.text, _CELL_FONTS[cell.is_wrong]) for cell in row] for row in table.rows]
    columns = [column for column in zip(*rows, strict=True) if any(text for text, _ in column[1:])]
    needs = [
        max(font.measure(line) for text, font in column for line in _split_lines(text))
        for column in columns
    ]
    widths = share_width(needs, area.width - _COLUMN_GAP * (len(columns) - 1))
    for row in zip(*columns, strict=True):
        left = area.left
        bottom = top
        for (text, font), width in zip(row, widths, strict=True):
            y = top + _PADDING
            for paragraph in _split_lines(text):
                for line in font.wrap(paragraph, width, _MAX_LINES):
                    sketch.add_text(left, y, line, font)
                    y += font.line_height
            bottom = max(bottom, y + _PADDING)
            left += width + _COLUMN_GAP
        sketch.add_line([(area.left, bottom), (area.right, bottom)], GRID_COLOR, 0.6)
        top = bottom
    return top


def share_width(needs: Sequence[float], available: float) -> list[float]:
    """Give each column the width that it needs, or else an equal share of what the others leave.

    >>> share_width([10, 200, 90], 110)
    [10, 50.0, 50.0]
    """
    widths = list(needs)
    narrowest_first = sorted(range(len(needs)), key=needs.__getitem__)
    for position, column in enumerate(narrowest_first):
        widths[column] = min(needs[column], available / (len(needs) - position))
        available -= widths[column]
    return widths


def _split_lines(text: str) -> list[str]:
    return [sanitize_line(line[:_MAX_LINE_CHARS]) for line in text.split("\n")]


def _draw_quotation(sketch: Sketch, lines: Sequence[TableCell], area: Area, top: float) -> float:
    """Add lines in a box, with their indentation."""
    y = top + _PADDING
    for text, is_wrong in lines:
        font = _QUOTE_FONTS[is_wrong]
        line = strip_control_chars(text[:_MAX_LINE_CHARS].expandtabs(4))
        indentation = min(len(line) - len(line.lstrip()), 20)
        left = area.left + 2 * _PADDING + font.measure(" " * indentation)
        for part in font.wrap(line, area.right - 2 * _PADDING - left, _MAX_LINES):
            sketch.add_text(left, y, part, font)
            y += font.line_height
    sketch.add_box(Area(area.left, top, area.right, y + _PADDING), _QUOTE_STYLE)
    return y + _PADDING
