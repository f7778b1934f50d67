"""Draw the proof of a transaction anomaly: its graph, and a sentence for each edge."""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from typing import TYPE_CHECKING, Any

from weaklink.harness.contracts.checker import CONFLICT, Anomaly
from weaklink.harness.history.history import Call
from weaklink.harness.report.edge_kinds import EDGE_KINDS
from weaklink.harness.report.plots.canvas import add_point_axes, measure_text, wrap_to_width
from weaklink.harness.report.plots.palette import GRID_COLOR, MUTED_COLOR, RED, TEXT_COLOR
from weaklink.harness.report.proof_text import (
    format_conclusion,
    format_statement,
    format_statement_tag,
)
from weaklink.harness.report.transaction_layout import (
    FONT_SIZE,
    LayoutBox,
    ProofArrow,
    TransactionRow,
    lay_out_transactions,
)

if TYPE_CHECKING:
    from matplotlib.axes import Axes
    from matplotlib.figure import Figure

_POINTS_PER_PIXEL = 0.8
_SENTENCE_FONT_SIZE = 10.0
_LINE_HEIGHT = 14.0
_SENTENCE_GAP = 5.0
_GRAPH_GAP = 20.0
_MIN_TEXT_WIDTH = 240.0  # With less space next to the graph, the sentences go below it.
_FRAME_COLOR = "#F5F6F8"
_MARK_COLOR = "#F7DE9A"
_KIND_COLORS = {name: kind.color for name, kind in EDGE_KINDS.items()} | {CONFLICT: RED}


class TransactionGraphPanel:
    """The part of an anomaly's plot that shows its proof. Sizes are in points.

    Attributes:
        height: The height that the panel needs at the given width.
    """

    def __init__(self, anomaly: Anomaly, calls: Mapping[int, Call], width: float) -> None:
        self._layout = lay_out_transactions(anomaly, calls)
        self._width = width
        self._scale = min(_POINTS_PER_PIXEL, width / self._layout.width)
        self._texts: list[tuple[float, float, str, dict[str, Any]]] = []
        graph_height = self._layout.height * self._scale
        text_left = self._layout.width * self._scale + _GRAPH_GAP
        if width - text_left >= _MIN_TEXT_WIDTH:
            text_bottom = self._add_sentences(anomaly, text_left, 0)
        else:
            text_bottom = self._add_sentences(anomaly, 0, graph_height + _SENTENCE_GAP)
        self.height = max(graph_height, text_bottom)

    def _add_sentences(self, anomaly: Anomaly, left: float, y: float) -> float:
        """Position the sentences below `y`, and return where they end."""
        tags = [format_statement_tag(*numbered) for numbered in enumerate(anomaly.proof)]
        indent = max(measure_text(tag, _SENTENCE_FONT_SIZE, "bold") for tag in tags) + 10
        y = self._add_paragraph(format_conclusion(anomaly), left, y)
        for tag, statement in zip(tags, anomaly.proof, strict=True):
            color = _KIND_COLORS.get(statement.kind, TEXT_COLOR)
            self._add_paragraph(tag, left, y, color=color, weight="bold")
            y = self._add_paragraph(format_statement(statement), left + indent, y)
        return y

    def _add_paragraph(self, text: str, x: float, y: float, **style: Any) -> float:
        for line in wrap_to_width(text, self._width - x, _SENTENCE_FONT_SIZE, len(text)):
            y += _LINE_HEIGHT
            self._texts.append((x, y, line, style))
        return y + _SENTENCE_GAP

    def draw(self, figure: Figure, left: float, top: float) -> None:
        """Draw the panel, with its top left corner at the given point of `figure`."""
        layout = self._layout
        text_axes = add_point_axes(figure, left, top, self._width, self.height)
        for x, y, text, style in self._texts:
            text_axes.text(x, y, text, size=_SENTENCE_FONT_SIZE, **style)
        width = layout.width * self._scale
        axes = add_point_axes(figure, left, top, width, layout.height * self._scale)
        axes.set_xlim(layout.left, layout.left + layout.width)
        axes.set_ylim(layout.height, 0)
        for row in layout.rows:
            self._draw_row(axes, row)
        for arrow in layout.arrows:
            self._draw_arrow(axes, arrow)
        _draw_rectangles(axes, [arrow.label for arrow in layout.arrows], "white", zorder=2.5)

    def _draw_row(self, axes: Axes, row: TransactionRow) -> None:
        _draw_rectangles(axes, [row.frame], _FRAME_COLOR, GRID_COLOR)
        self._draw_text(axes, row.name, TEXT_COLOR, "bold")
        self._draw_text(axes, row.caption, MUTED_COLOR, "normal")
        for cell in row.cells:
            if cell.is_cited:
                _draw_rectangles(axes, [cell.box], "white", TEXT_COLOR)
                _draw_rectangles(axes, cell.marks, _MARK_COLOR)
                self._draw_text(axes, cell.box, TEXT_COLOR, "bold")
            else:
                _draw_rectangles(axes, [cell.box], "none", GRID_COLOR)
                self._draw_text(axes, cell.box, MUTED_COLOR, "normal")

    def _draw_arrow(self, axes: Axes, arrow: ProofArrow) -> None:
        color = _KIND_COLORS[arrow.statement.kind]
        xs, ys = zip(*arrow.points, strict=True)
        if arrow.statement.is_premise:
            axes.plot(xs, ys, color=color, lw=0.9, dashes=(4, 3))
        else:
            axes.plot(xs, ys, color=color, lw=1.4, solid_capstyle="butt")
        if arrow.head:
            axes.fill(*zip(*arrow.head, strict=True), color=color, lw=0, zorder=2.6)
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


def _draw_rectangles(
    axes: Axes, boxes: Sequence[LayoutBox], fill: str, border: str = "none", zorder: float = 1
) -> None:
    from matplotlib.patches import Rectangle

    for box in boxes:
        corner = (box.x, box.y)
        axes.add_artist(
            Rectangle(corner, box.width, box.height, fc=fill, ec=border, lw=0.7, zorder=zorder)
        )
