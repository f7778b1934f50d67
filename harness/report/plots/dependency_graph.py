"""Draw the cycle that proves an anomaly, as a column of operations with a reason for each arrow.

Every arrow gets as much height as its reason needs, and the last one returns to the top along the
left edge. No text or line can therefore cross another, however long the reasons are.
"""

from __future__ import annotations

from collections.abc import Mapping

from weaklink.checker.proof.proof import ProofEdge
from weaklink.harness.base.text import sanitize_line
from weaklink.harness.report.edge_kinds import get_edge_kind
from weaklink.harness.report.palette import GRID_COLOR, MUTED_COLOR, RED, TEXT_COLOR
from weaklink.harness.report.plots.fonts import Font
from weaklink.harness.report.plots.shapes import Area, ShapeStyle
from weaklink.harness.report.plots.sketch import Sketch
from weaklink.harness.report.proof_view import ProofItem, ProofView

CYCLE_HEADING = "Why no order explains it"
ARROW_WIDTH = 2.0
_CYCLE_EXPLANATION = "Each must come before the next, all the way round. That is impossible."
_HEADING_FONT = Font(11, weight="bold")
_NOTE_FONT = Font(9, MUTED_COLOR)
_ITEM_FONT = Font(10, weight="bold")
_EVIDENCE_FONT = Font(9, weight="bold")
_ORIGIN_FONT = Font(8.5, MUTED_COLOR)
_REASON_FONT = Font(9.5)
_ITEM_STYLE = ShapeStyle("white", TEXT_COLOR, 1.2)
_VIOLATION_STYLE = ShapeStyle("#FFF1F0", RED, 2.0)
_EVIDENCE_STYLE = ShapeStyle("#F5F6F8", GRID_COLOR, 0.8)
_RETURN_WIDTH = 20.0  # The space to the left of the boxes.
_ARROW_INDENT = 16.0  # From the left edge of the boxes, like the next.
_REASON_INDENT = 28.0
_EVIDENCE_CAPTION = "evidence:"


def draw_cycle(
    sketch: Sketch, view: ProofView, top_left: tuple[float, float], right: float
) -> float:
    """Add a proof's cycle to a sketch, and return the y coordinate of its end.

    The heading begins at `top_left`, and text is wrapped at the x coordinate `right`.
    """
    cycle = view.cycle
    items = view.items
    left, y = top_left
    y = sketch.add_paragraph(left, y, right - left, CYCLE_HEADING, _HEADING_FONT)
    y = sketch.add_paragraph(left, y, right - left, _CYCLE_EXPLANATION, _NOTE_FONT) + 8
    box_left = left + _RETURN_WIDTH
    arrow_x = box_left + _ARROW_INDENT
    first_box_y = y + 11
    for edge in cycle:
        style = _VIOLATION_STYLE if edge.source.op in view.proof.blamed else _ITEM_STYLE
        box_bottom = _add_item(
            sketch, items[edge.source.op], (box_left, y), right, _ITEM_FONT, style
        )
        y = _add_reason(sketch, edge, items, (box_left + _REASON_INDENT, box_bottom + 6), right) + 8
        path = [(arrow_x, box_bottom), (arrow_x, y - 1)]
        if edge is cycle[-1]:
            path += [(left + 2, y - 1), (left + 2, first_box_y), (box_left - 1, first_box_y)]
        sketch.add_arrow(path, get_edge_kind(edge.kind).color, ARROW_WIDTH)
    return y


def _add_reason(
    sketch: Sketch,
    edge: ProofEdge,
    items: Mapping[int, ProofItem],
    top_left: tuple[float, float],
    right: float,
) -> float:
    """Add the kind of an arrow, its sentences and its evidence, and return where they end."""
    left, y = top_left
    kind = get_edge_kind(edge.kind)
    y = sketch.add_paragraph(left, y, right - left, kind.title, Font(9, kind.color, "bold"))
    y = sketch.add_paragraph(left, y, right - left, sanitize_line(edge.reason), _REASON_FONT)
    if edge.evidence:
        left = sketch.add_text(left, y + 7, _EVIDENCE_CAPTION, _NOTE_FONT) + 6
    for cited in edge.evidence:
        y = _add_item(
            sketch, items[cited.op], (left, y + 3), right, _EVIDENCE_FONT, _EVIDENCE_STYLE
        )
    return y


def _add_item(
    sketch: Sketch,
    item: ProofItem,
    top_left: tuple[float, float],
    right: float,
    font: Font,
    style: ShapeStyle,
) -> float:
    """Add the box of an operation or event, and return the y coordinate of its bottom."""
    left, top = top_left
    padding = 7.0
    text_left = left + padding
    text_top = top + 4
    available = right - padding - text_left
    origin_indent = font.measure(item.label) + 10
    if origin_indent + _ORIGIN_FONT.measure(item.origin) <= available:
        end = sketch.add_text(text_left, text_top, item.label, font)
        if item.origin:
            origin_top = text_top + (font.line_height - _ORIGIN_FONT.line_height) / 2 + 0.5
            end = sketch.add_text(text_left + origin_indent, origin_top, item.origin, _ORIGIN_FONT)
        bottom = text_top + font.line_height
        right = end + padding
    else:
        bottom = sketch.add_paragraph(text_left, text_top, available, item.label, font)
        bottom = sketch.add_paragraph(text_left, bottom, available, item.origin, _ORIGIN_FONT)
    sketch.add_box(Area(left, top, right, bottom + 4), style)
    return bottom + 4
