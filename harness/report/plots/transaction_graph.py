"""Draw the proof of a transaction anomaly: its graph, a sentence for each edge, and a legend."""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from typing import TYPE_CHECKING, Any

from weaklink.checker.interface import CONFLICT, Anomaly
from weaklink.harness.history.formatting import sanitize_line
from weaklink.harness.history.history import Call
from weaklink.harness.report.edge_kinds import EDGE_KINDS
from weaklink.harness.report.palette import GRID_COLOR, MUTED_COLOR, RED, TEXT_COLOR
from weaklink.harness.report.plots.figures import add_point_axes
from weaklink.harness.report.plots.sketch import Font, Sketch
from weaklink.harness.report.plots.transaction_layout import (
    FONT_SIZE,
    LayoutBox,
    ProofArrow,
    TransactionRow,
    lay_out_transactions,
)
from weaklink.harness.report.proof_text import (
    ArrowMeaning,
    describe_notation,
    format_conclusion,
    format_statement,
    list_arrow_meanings,
)

if TYPE_CHECKING:
    from matplotlib.axes import Axes
    from matplotlib.figure import Figure

_POINTS_PER_PIXEL = 0.8
_SENTENCE_FONT = Font(10)
_CONCLUSION_FONT = Font(10, weight="bold")
_LEGEND_FONT = Font(9, MUTED_COLOR)
_SENTENCE_GAP = 5.0
_GRAPH_GAP = 20.0
_SYMBOL_WIDTH = 24.0  # Of a sentence's number, and of an arrow in the legend.
_MIN_TEXT_WIDTH = 400.0  # With less space next to the graph, the sentences go below it.
_LINE_WIDTH = 1.4
_FRAME_COLOR = "#F5F6F8"
_MARK_COLOR = "#E3B341"
_KIND_COLORS = {name: kind.color for name, kind in EDGE_KINDS.items()}
_KIND_COLORS |= {CONFLICT: RED, "": TEXT_COLOR}


class TransactionGraphPanel:
    """The part of an anomaly's plot that shows its proof. Sizes are in points.

    Attributes:
        height: The height that the panel needs at the given width.
    """

    def __init__(self, anomaly: Anomaly, calls: Mapping[int, Call], width: float) -> None:
        self._layout = lay_out_transactions(anomaly, calls)
        self._width = width
        self._scale = min(_POINTS_PER_PIXEL, width / self._layout.width)
        self._sketch = Sketch()
        graph_bottom = self._layout.height * self._scale + _SENTENCE_GAP
        text_left = self._layout.width * self._scale + _GRAPH_GAP
        if width - text_left >= _MIN_TEXT_WIDTH:
            text_bottom = self._add_sentences(anomaly, text_left, 0)
        else:
            text_bottom = self._add_sentences(anomaly, 0, graph_bottom)
        self.height = self._add_legend(anomaly, max(graph_bottom, text_bottom) + _SENTENCE_GAP)

    def _add_sentences(self, anomaly: Anomaly, left: float, y: float) -> float:
        """Add the sentences and the notes below `y`, and return where they end."""
        sketch = self._sketch
        width = self._width - left
        y = sketch.add_paragraph(left, y, width, format_conclusion(anomaly), _CONCLUSION_FONT)
        for number, statement in enumerate(anomaly.proof, 1):
            y += _SENTENCE_GAP
            font = Font(_SENTENCE_FONT.size, _KIND_COLORS[statement.kind], "bold")
            sketch.add_text(left, y, str(number), font)
            text = format_statement(anomaly, statement)
            y = sketch.add_paragraph(
                left + _SYMBOL_WIDTH, y, width - _SYMBOL_WIDTH, text, _SENTENCE_FONT
            )
        for note in map(sanitize_line, anomaly.notes):
            y = sketch.add_paragraph(left, y + _SENTENCE_GAP, width, note, _SENTENCE_FONT)
        return y

    def _add_legend(self, anomaly: Anomaly, y: float) -> float:
        """Add the meanings of the arrows and the cells below `y`, and return where they end."""
        x = 0.0
        for meaning in list_arrow_meanings(anomaly):
            if x + _SYMBOL_WIDTH + _LEGEND_FONT.measure(meaning.text) > self._width:
                x = 0
                y += _LEGEND_FONT.line_height
            self._add_legend_symbol(meaning, x, y + _LEGEND_FONT.line_height / 2)
            x = self._sketch.add_text(x + _SYMBOL_WIDTH, y, meaning.text, _LEGEND_FONT) + _GRAPH_GAP
        if x > 0:
            y += _LEGEND_FONT.line_height + 2
        notation = describe_notation(self._layout.cell_texts)
        return self._sketch.add_paragraph(0, y, self._width, notation, _LEGEND_FONT)

    def _add_legend_symbol(self, meaning: ArrowMeaning, x: float, y: float) -> None:
        color = _KIND_COLORS[meaning.kind]
        line = [(x, y), (x + _SYMBOL_WIDTH - 6, y)]
        if meaning.is_premise:
            for offset in (0, 7, 14):
                self._sketch.add_line([(x + offset, y), (x + offset + 4, y)], color, 0.9)
        elif meaning.kind == CONFLICT:
            self._sketch.add_line(line, color, _LINE_WIDTH)
        else:
            self._sketch.add_arrow(line, color, _LINE_WIDTH)

    def draw(self, figure: Figure, left: float, top: float) -> None:
        """Draw the panel, with its top left corner at the given point of `figure`."""
        layout = self._layout
        self._sketch.draw(add_point_axes(figure, left, top, self._width, self.height))
        width = layout.width * self._scale
        axes = add_point_axes(figure, left, top, width, layout.height * self._scale)
        axes.set_xlim(layout.left, layout.left + layout.width)
        axes.set_ylim(layout.height, 0)
        cells = [cell for row in layout.rows for cell in row.cells]
        cited = [cell.box for cell in cells if cell.is_cited]
        marks = [mark for cell in cells for mark in cell.marks]
        backgrounds = [row.frame for row in layout.rows] + [cell.box for cell in cells]
        _draw_rectangles(axes, backgrounds, fc=_FRAME_COLOR, ec=GRID_COLOR)
        _draw_rectangles(axes, cited, fc="white", ec=TEXT_COLOR)
        _draw_rectangles(axes, marks, fc=_MARK_COLOR, ec="none", alpha=0.45)
        for row in layout.rows:
            self._draw_row_texts(axes, row)
        for arrow in layout.arrows:
            self._draw_arrow(axes, arrow)

    def _draw_row_texts(self, axes: Axes, row: TransactionRow) -> None:
        self._draw_text(axes, row.name, TEXT_COLOR, "bold")
        self._draw_text(axes, row.caption, MUTED_COLOR, "normal")
        for cell in row.cells:
            if cell.is_cited:
                self._draw_text(axes, cell.box, TEXT_COLOR, "bold")
            else:
                self._draw_text(axes, cell.box, MUTED_COLOR, "normal")

    def _draw_arrow(self, axes: Axes, arrow: ProofArrow) -> None:
        color = _KIND_COLORS[arrow.statement.kind]
        xs, ys = zip(*arrow.points, strict=True)
        if arrow.statement.is_premise:
            axes.plot(xs, ys, color=color, lw=0.9, dashes=(4, 3))
        else:
            axes.plot(xs, ys, color=color, lw=_LINE_WIDTH, solid_capstyle="butt")
        if arrow.head:
            axes.fill(*zip(*arrow.head, strict=True), color=color, lw=0, zorder=2.6)
        if arrow.leader:
            axes.plot(*zip(*arrow.leader, strict=True), color=color, lw=0.6, dashes=(1, 3))
        self._draw_text(axes, arrow.label, color, "bold")

    def _draw_text(self, axes: Axes, box: LayoutBox, color: str, weight: str) -> None:
        axes.text(
            box.center,
            box.baseline,
            box.text,
            family="monospace",
            size=FONT_SIZE * self._scale,
            color=color,
            weight=weight,
            ha="center",
        )


def _draw_rectangles(axes: Axes, boxes: Sequence[LayoutBox], **style: Any) -> None:
    from matplotlib.collections import PolyCollection

    corners = [
        [(box.x, box.y), (box.right, box.y), (box.right, box.bottom), (box.x, box.bottom)]
        for box in boxes
    ]
    if corners:
        axes.add_collection(PolyCollection(corners, lw=0.7, zorder=1, **style), autolim=False)
