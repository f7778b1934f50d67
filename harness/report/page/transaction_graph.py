"""Render the proof of a transaction anomaly as HTML, which transaction_graph.css styles."""

from __future__ import annotations

from collections.abc import Iterable, Mapping

from markupsafe import Markup

from weaklink.checker.interface import CONFLICT, Anomaly
from weaklink.harness.history.history import Call
from weaklink.harness.report.plots.transaction_layout import (
    FONT_SIZE,
    LayoutBox,
    Point,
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

_GRAPH = Markup(
    '<div class="txn-graph"><div class="txn-drawing scroll">'
    '<svg role="group" aria-label="The transactions and their dependencies" font-size="{font_size}"'
    ' width="{layout.width}" height="{layout.height}"'
    ' viewBox="{layout.left} 0 {layout.width} {layout.height}">{shapes}</svg></div>'
    '<div class="txn-proof"><p>{conclusion}</p><dl>{sentences}</dl></div>'
    '<p class="txn-legend">{legend}<span>{notation}</span></p></div>'
)
_MEANING = Markup('<span><b class="txn-{}">{}</b> {}</span>')
_SENTENCE = Markup('<dt class="txn-{}">{}</dt><dd>{}</dd>')
_ROW = Markup('<g class="txn-row" data-op="{}" tabindex="0" role="button">{}</g>')
_GROUP = Markup('<g class="{}">{}</g>')
_RECTANGLE = Markup(
    '<rect class="{1}" x="{0.x}" y="{0.y}" width="{0.width}" height="{0.height}" rx="3"/>'
)
# textLength makes the text as wide as the layout assumes, whichever font the browser has.
_TEXT = Markup(
    '<text class="{1}" x="{0.center}" y="{0.baseline}" textLength="{0.text_width}">{0.text}</text>'
)
_ARROW = Markup('<polyline points="{}"/><polygon points="{}"/>')
_LEADER = Markup('<polyline class="txn-leader" points="{}"/>')


def render_transaction_graph(anomaly: Anomaly, calls: Mapping[int, Call]) -> Markup:
    """Render an anomaly's transactions, its edges, a sentence for each edge, and a legend.

    Args:
        anomaly: Any anomaly.
        calls: At least the operations of its counterexample, by invocation index.

    Returns:
        Escaped HTML without scripts or IDs, which is empty if the anomaly is not about
        transactions. Each transaction's element has its invocation index in `data-op`, and is
        highlighted if it is given the class `selected`.
    """
    if not anomaly.proof:
        return Markup()
    layout = lay_out_transactions(anomaly, calls)
    shapes = [
        *map(_render_row, layout.rows),
        *map(_render_arrow, layout.arrows),
        *map(_render_label, layout.arrows),
    ]
    sentences = [
        _SENTENCE.format(statement.kind, number, format_statement(anomaly, statement))
        for number, statement in enumerate(anomaly.proof, 1)
    ]
    return _GRAPH.format(
        layout=layout,
        font_size=FONT_SIZE,
        shapes=Markup().join(shapes),
        conclusion=format_conclusion(anomaly),
        sentences=Markup().join(sentences),
        legend=Markup().join(map(_render_meaning, list_arrow_meanings(anomaly))),
        notation=describe_notation(layout.cell_texts),
    )


def _render_meaning(meaning: ArrowMeaning) -> Markup:
    symbol = "→"
    if meaning.is_premise:
        symbol = "- -"
    elif meaning.kind == CONFLICT:
        symbol = "—"
    return _MEANING.format(meaning.kind, symbol, meaning.text)


def _render_row(row: TransactionRow) -> Markup:
    parts = [
        _RECTANGLE.format(row.frame, "txn-frame"),
        _TEXT.format(row.name, "txn-name"),
        _TEXT.format(row.caption, "txn-caption"),
    ]
    for cell in row.cells:
        css_class = "txn-cited" if cell.is_cited else "txn-cell"
        parts.append(_render_box(cell.box, css_class, cell.marks))
    return _ROW.format(row.op, Markup().join(parts))


def _render_box(box: LayoutBox, css_class: str, marks: Iterable[LayoutBox] = ()) -> Markup:
    highlights = Markup().join(_RECTANGLE.format(mark, "txn-mark") for mark in marks)
    return _RECTANGLE.format(box, css_class) + highlights + _TEXT.format(box, css_class)


def _render_arrow(arrow: ProofArrow) -> Markup:
    classes = f"txn-edge txn-{arrow.statement.kind}"
    if arrow.statement.is_premise:
        classes += " txn-premise"
    shapes = _ARROW.format(_format_points(arrow.points), _format_points(arrow.head))
    return _GROUP.format(classes, shapes)


def _render_label(arrow: ProofArrow) -> Markup:
    shapes = _TEXT.format(arrow.label, "txn-label") + _LEADER.format(_format_points(arrow.leader))
    return _GROUP.format(f"txn-{arrow.statement.kind}", shapes)


def _format_points(points: Iterable[Point]) -> str:
    return " ".join(f"{x},{y}" for x, y in points)
