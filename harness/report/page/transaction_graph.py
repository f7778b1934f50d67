"""Show the proof of a transaction anomaly: the plot's graph, and its sentences as HTML."""

from __future__ import annotations

from collections.abc import Mapping, Sequence

from markupsafe import Markup
from msgspec import Struct

from weaklink.checker.proof.anomaly import Anomaly
from weaklink.harness.history.history import Call
from weaklink.harness.report.plots.transaction_graph import render_transaction_graph
from weaklink.harness.report.plots.transaction_layout import lay_out_transactions
from weaklink.harness.report.proof_text import (
    ArrowMeaning,
    describe_notation,
    format_conclusion,
    format_statement,
    list_arrow_meanings,
)


class TransactionFigure(Struct, frozen=True):
    """What transaction_graph.html.j2 shows. Each sentence follows the kind of its arrow."""

    svg: Markup
    conclusion: str
    sentences: Sequence[tuple[str, str]]
    legend: Sequence[ArrowMeaning]
    notation: str


def build_transaction_figure(
    anomaly: Anomaly, calls: Mapping[int, Call]
) -> TransactionFigure | None:
    """Describe an anomaly's proof, or return None if it is not about transactions."""
    if not anomaly.proof.cites_micro_ops:
        return None
    layout = lay_out_transactions(anomaly, calls)
    return TransactionFigure(
        render_transaction_graph(layout),
        format_conclusion(anomaly),
        [
            (statement.kind, format_statement(anomaly, statement))
            for statement in anomaly.proof.edges
        ],
        list_arrow_meanings(anomaly),
        describe_notation(layout.cell_texts),
    )
