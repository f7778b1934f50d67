"""Draw the proof of a transaction anomaly: its graph, a sentence for each edge, and a legend."""

from __future__ import annotations

from collections.abc import Sequence

from markupsafe import Markup

from weaklink.checker.proof.proof import CONFLICT
from weaklink.harness.base.text import sanitize_line
from weaklink.harness.report.edge_kinds import EDGE_KINDS
from weaklink.harness.report.palette import GRID_COLOR, MUTED_COLOR, RED, TEXT_COLOR
from weaklink.harness.report.plots.fonts import Font
from weaklink.harness.report.plots.shapes import Area, Point, ShapeStyle
from weaklink.harness.report.plots.sketch import Sketch
from weaklink.harness.report.plots.transaction_layout import (
    LAYOUT_FONT,
    LayoutBox,
    ProofArrow,
    TransactionLayout,
    TransactionRow,
    lay_out_transactions,
)
from weaklink.harness.report.proof_view import ProofView
from weaklink.harness.report.transaction_text import ArrowMeaning, describe_notation

_POINTS_PER_PIXEL = 0.8
_SENTENCE_FONT = Font(10)
_CONCLUSION_FONT = Font(10, weight="bold")
_LEGEND_FONT = Font(9, MUTED_COLOR)
_SENTENCE_GAP = 5.0
_GRAPH_GAP = 20.0
_SYMBOL_WIDTH = 24.0  # Of a sentence's number, and of an arrow in the legend.
_MIN_TEXT_WIDTH = 400.0  # With less space next to the graph, the sentences go below it.
_LINE_WIDTH = 1.4
_PREMISE_WIDTH = 0.9
_PREMISE_DASHES = (4.0, 3.0)
_FRAME_STYLE = ShapeStyle("#F5F6F8", GRID_COLOR, 0.7)
_CITED_STYLE = ShapeStyle("white", TEXT_COLOR, 0.7)
_MARK_STYLE = ShapeStyle("#E3B341", opacity=0.45)
_KIND_COLORS = {name: kind.color for name, kind in EDGE_KINDS.items()}
_KIND_COLORS |= {CONFLICT: RED, "": TEXT_COLOR}


def draw_transaction_proof(sketch: Sketch, view: ProofView, top_left: Point, right: float) -> float:
    """Add the graph, the sentences and the legend to a sketch, and return where they end."""
    left, top = top_left
    layout = lay_out_transactions(view)
    scale = min(_POINTS_PER_PIXEL, (right - left) / layout.width)
    _GraphPainter(layout, top_left, scale).draw(sketch)
    graph_bottom = top + layout.height * scale + _SENTENCE_GAP
    text_left = left + layout.width * scale + _GRAPH_GAP
    corner = (text_left, top) if right - text_left >= _MIN_TEXT_WIDTH else (left, graph_bottom)
    bottom = max(graph_bottom, _add_sentences(sketch, view, corner, right)) + _SENTENCE_GAP
    bottom = _add_legend(sketch, view.arrow_meanings, (left, bottom), right)
    notation = describe_notation(layout.cell_texts)
    return sketch.add_paragraph(left, bottom, right - left, notation, _LEGEND_FONT)


def render_transaction_graph(layout: TransactionLayout) -> Markup:
    """Return the graph alone, as an SVG element for the page."""
    sketch = Sketch(layout.width, layout.height)
    _GraphPainter(layout, (0, 0), 1).draw(sketch)
    return sketch.to_html("The transactions and their dependencies")


def _add_sentences(sketch: Sketch, view: ProofView, top_left: Point, right: float) -> float:
    """Add the sentences and the notes, and return where they end."""
    left, y = top_left
    width = right - left
    y = sketch.add_paragraph(left, y, width, view.conclusion, _CONCLUSION_FONT)
    for number, (edge, text) in enumerate(zip(view.proof.edges, view.sentences, strict=True), 1):
        y += _SENTENCE_GAP
        font = Font(_SENTENCE_FONT.size, _KIND_COLORS[edge.kind], "bold")
        sketch.add_text(left, y, str(number), font)
        y = sketch.add_paragraph(
            left + _SYMBOL_WIDTH, y, width - _SYMBOL_WIDTH, text, _SENTENCE_FONT
        )
    for note in map(sanitize_line, view.proof.notes):
        y = sketch.add_paragraph(left, y + _SENTENCE_GAP, width, note, _SENTENCE_FONT)
    return y


def _add_legend(
    sketch: Sketch, meanings: Sequence[ArrowMeaning], top_left: Point, right: float
) -> float:
    """Add the meanings of the arrows, and return where they end."""
    left, y = top_left
    x = left
    for meaning in meanings:
        if x + _SYMBOL_WIDTH + _LEGEND_FONT.measure(meaning.text) > right:
            x = left
            y += _LEGEND_FONT.line_height
        _add_legend_symbol(sketch, meaning, x, y + _LEGEND_FONT.line_height / 2)
        x = sketch.add_text(x + _SYMBOL_WIDTH, y, meaning.text, _LEGEND_FONT) + _GRAPH_GAP
    return y + _LEGEND_FONT.line_height + 2 if meanings else y


def _add_legend_symbol(sketch: Sketch, meaning: ArrowMeaning, x: float, y: float) -> None:
    color = _KIND_COLORS[meaning.kind]
    line = [(x, y), (x + _SYMBOL_WIDTH - 6, y)]
    if meaning.is_premise:
        sketch.add_line(line, color, _PREMISE_WIDTH, _PREMISE_DASHES)
    elif meaning.kind == CONFLICT:
        sketch.add_line(line, color, _LINE_WIDTH)
    else:
        sketch.add_arrow(line, color, _LINE_WIDTH)


class _GraphPainter:
    """Draws a layout with its corner at `top_left`, and `scale` points for each of its pixels."""

    def __init__(self, layout: TransactionLayout, top_left: Point, scale: float) -> None:
        self._layout = layout
        self._top_left = top_left
        self._scale = scale

    def draw(self, sketch: Sketch) -> None:
        for row in self._layout.rows:
            sketch.add_operation(row.op, self._sketch_row(row))
        for arrow in self._layout.arrows:
            self._add_arrow(sketch, arrow)

    def _sketch_row(self, row: TransactionRow) -> Sketch:
        sketch = Sketch()
        sketch.add_box(self._to_area(row.frame), _FRAME_STYLE)
        self._add_text(sketch, row.name, TEXT_COLOR, "bold")
        self._add_text(sketch, row.caption, MUTED_COLOR, "normal")
        for cell in row.cells:
            if cell.is_cited:
                sketch.add_box(self._to_area(cell.box), _CITED_STYLE)
                self._add_text(sketch, cell.box, TEXT_COLOR, "bold")
            else:
                sketch.add_box(self._to_area(cell.box), _FRAME_STYLE)
                self._add_text(sketch, cell.box, MUTED_COLOR, "normal")
            for mark in cell.marks:
                sketch.add_box(self._to_area(mark), _MARK_STYLE)
        return sketch

    def _add_arrow(self, sketch: Sketch, arrow: ProofArrow) -> None:
        color = _KIND_COLORS[arrow.edge.kind]
        points = self._to_points(arrow.points)
        if arrow.edge.is_premise:
            sketch.add_line(points, color, _PREMISE_WIDTH, _PREMISE_DASHES)
        else:
            sketch.add_line(points, color, _LINE_WIDTH)
        if arrow.head:
            sketch.add_polygon(self._to_points(arrow.head), ShapeStyle(color))
        if arrow.leader:
            sketch.add_line(self._to_points(arrow.leader), color, 0.6, (1, 3))
        self._add_text(sketch, arrow.label, color, "bold")

    def _add_text(self, sketch: Sketch, box: LayoutBox, color: str, weight: str) -> None:
        font = Font(LAYOUT_FONT.size * self._scale, color, weight, is_monospaced=True)
        center = self._to_point(box.center, box.y + box.height / 2)
        sketch.add_label(center, box.text, font, "middle")

    def _to_point(self, x: float, y: float) -> Point:
        left, top = self._top_left
        return left + (x - self._layout.left) * self._scale, top + y * self._scale

    def _to_points(self, points: Sequence[Point]) -> list[Point]:
        return [self._to_point(x, y) for x, y in points]

    def _to_area(self, box: LayoutBox) -> Area:
        return Area(*self._to_point(box.x, box.y), *self._to_point(box.right, box.bottom))
