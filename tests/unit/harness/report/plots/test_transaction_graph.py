"""Tests for the layout of transaction proofs, and for the plot, HTML and text that show them."""

from __future__ import annotations

from itertools import combinations, pairwise
from pathlib import Path
from typing import Any
from xml.etree import ElementTree

import pytest

from tests.support.browser import Browser
from tests.support.builders.anomalies import with_proof
from tests.support.builders.transactions import txn_history
from tests.support.figure_geometry import find_layout_flaws, list_texts, record_figures
from tests.support.generators.transaction_anomalies import generate_invalid_histories
from tests.support.paths import ROOT
from tests.support.seeds import Seeds
from tests.unit.checker.transactions.test_anomalies import CASES, check_history
from tests.unit.checker.transactions.test_proof_statements import generate_anomalies
from weaklink.checker.proof.anomaly import Anomaly
from weaklink.harness.history.history import History
from weaklink.harness.history.micro_op_text import list_micro_ops
from weaklink.harness.report.edge_kinds import EDGE_KINDS
from weaklink.harness.report.page.anomaly_panel import build_anomaly_panel
from weaklink.harness.report.plots.anomaly import plot_anomaly
from weaklink.harness.report.plots.transaction_layout import LayoutBox, lay_out_transactions
from weaklink.harness.report.proof_view import ProofView
from weaklink.harness.report.swimlanes import index_calls
from weaklink.harness.report.template_environment import create_jinja_env
from weaklink.harness.report.text.ascii_timeline import format_timeline

HOSTILE_KEY = '</svg><script>"$x$"&\x1b'


def explain(history: History) -> ProofView:
    return ProofView(check_history(history).anomalies[0], history)


def build_concurrent(*transactions: list[list[Any]]) -> History:
    rows = []
    for process, completed in enumerate(transactions):
        invoked = [[f, key, None if f == "r" else value] for f, key, value in completed]
        rows.append([(0, process, "invoke", "txn", invoked), (9, process, "ok", "txn", completed)])
    return txn_history(*rows)


def build_ring(length: int, padding: int, prefix: str = "k") -> History:
    """Build a G1c cycle, whose micro-operations are surrounded by irrelevant reads."""
    filler = [["r", "other", []]] * padding
    transactions = []
    for i in range(length):
        read = ["r", f"{prefix}{(i + 1) % length}", [1]]
        transactions.append([*filler, ["append", f"{prefix}{i}", 1], *filler, read, *filler])
    return build_concurrent(*transactions)


def overlap(a: LayoutBox, b: LayoutBox) -> bool:
    return a.x < b.right and b.x < a.right and a.y < b.bottom and b.y < a.bottom


def assert_legible(view: ProofView) -> None:
    """Assert that all is drawn, no text is covered, and each edge touches what it cites."""
    layout = lay_out_transactions(view)
    rows = {row.op: row for row in layout.rows}
    assert set(rows) == set(view.proof.ops)
    assert len(layout.arrows) == len(
        [statement for statement in view.proof.edges if statement.kind]
    )
    texts = []
    for op, row in rows.items():
        omitted = sum(int(cell.box.text.split()[1]) for cell in row.cells if cell.position is None)
        drawn = sum(cell.position is not None for cell in row.cells)
        assert drawn + omitted == len(list_micro_ops(view.calls[op]))
        texts += [row.name, row.caption, *(cell.box for cell in row.cells)]
    labels = [arrow.label for arrow in layout.arrows]
    boxes = texts + labels
    assert not any(overlap(a, b) for a, b in combinations(boxes, 2))
    for arrow in layout.arrows:
        statement = arrow.edge
        ends = ((statement.source, arrow.points[0]), (statement.target, arrow.points[-1]))
        for citation, (x, y) in ends:
            row = rows[citation.op]
            cell_boxes = {cell.position: cell.box for cell in row.cells}
            box = row.frame if citation.position is None else cell_boxes[citation.position]
            assert box.x < x < box.right
            assert y in (box.y, box.bottom)
        for (x0, y0), (x1, y1) in pairwise(arrow.points):
            segment = LayoutBox(min(x0, x1), min(y0, y1), abs(x1 - x0), abs(y1 - y0))
            assert not any(overlap(segment, text) for text in texts + labels)
            boxes.append(segment)
    for box in boxes:
        assert layout.left <= box.x <= box.right <= layout.left + layout.width
        assert 0 <= box.y <= box.bottom <= layout.height


@pytest.mark.slow
def test_generated_proofs_are_legible(seeds: Seeds) -> None:
    for seed in seeds(10):
        for history, anomaly in generate_anomalies(seed):
            assert_legible(ProofView(anomaly, history))


def assert_figure_has_no_flaws(anomaly: Anomaly, history: History, path: Path) -> None:
    with record_figures() as figures:
        plot_anomaly(path, ProofView(anomaly, history), (), title=anomaly.headline, png=False)
    assert find_layout_flaws(figures[0]) == []
    texts = list_texts(figures[0])
    for kind in {statement.kind for statement in anomaly.proof.edges} & set(EDGE_KINDS):
        assert EDGE_KINDS[kind].title in texts
    assert any(text.startswith("No cycle") for text in texts) == (not anomaly.proof.cycle)


@pytest.mark.slow
def test_generated_figures_have_no_flaws_and_a_legend(seeds: Seeds, tmp_path: Path) -> None:
    for seed in seeds(4):
        for history, anomalies in generate_invalid_histories(seed):
            for anomaly in anomalies:
                assert_figure_has_no_flaws(anomaly, history, tmp_path / "plot.svg")


@pytest.mark.slow
@pytest.mark.parametrize(("length", "padding", "key"), [(12, 0, "k"), (3, 12, "k" * 60)])
def test_figures_of_large_proofs_have_no_flaws(
    length: int, padding: int, key: str, tmp_path: Path
) -> None:
    history = build_ring(length, padding, key)
    assert_figure_has_no_flaws(explain(history).anomaly, history, tmp_path / "plot.svg")


@pytest.mark.parametrize(("length", "padding"), [(30, 0), (3, 12)])
def test_long_cycles_and_transactions_are_complete(length: int, padding: int) -> None:
    view = explain(build_ring(length, padding))
    assert_legible(view)
    layout = lay_out_transactions(view)
    assert len(layout.arrows) == length
    assert layout.width < 900


def test_abbreviated_lists_keep_the_elements_that_differ() -> None:
    ordered = list(range(100, 130))
    swapped = [*ordered[:10], 111, 110, *ordered[12:]]
    appends = [[["append", "x", element]] for element in ordered]
    history = build_concurrent(*appends, [["r", "x", ordered]], [["r", "x", swapped]])
    view = explain(history)
    cells = [row.cells[0] for row in lay_out_transactions(view).rows]
    for cell, element in zip(cells, (110, 111), strict=True):
        shown = f"read x → [..., 109, {element}, ..., 127, 128, 129]"
        assert (cell.box.text, cell.is_cited, len(cell.marks)) == (shown, True, 1)
        assert f"[..., {element}, ..., 127, 128, 129]" in view.anomaly.description


@pytest.mark.slow
def test_plot_and_terminal_show_the_names_and_the_cited_micro_ops(tmp_path: Path) -> None:
    view = explain(build_ring(2, 4))
    plot_anomaly(tmp_path / "plot.svg", view, (), title="G1c", png=False)
    plotted = list(ElementTree.parse(tmp_path / "plot.svg").getroot().itertext())
    printed = "\n".join(format_timeline(view))
    assert plotted.count("T1") == 2  # In the graph, and in its lane.
    assert "append 1 to k0" in plotted
    assert "T1: ..., append 1 to k0, ..., read k1 -> [1], ... ok" in printed
    for statement in view.proof.edges:
        assert statement.reason in " ".join(plotted)
        assert statement.reason in printed


def render_transaction_graph(history: History) -> str:
    panel = build_anomaly_panel("", explain(history).anomaly, index_calls(history), history)
    template = create_jinja_env().get_template("transaction_graph.html.j2")
    return template.render(panel=panel, view=panel.view)


def test_html_is_escaped_and_identifies_each_transaction() -> None:
    history = build_ring(2, 0, HOSTILE_KEY)
    view = explain(history)
    root = ElementTree.fromstring(render_transaction_graph(history))
    assert root.findall(".//script") == root.findall(".//*[@id]") == []
    rows = root.findall(".//*[@tabindex='0']")
    assert tuple((int(row.get("data-op")), row.findtext("text")) for row in rows) == tuple(
        view.proof.names.items()
    )
    assert not build_anomaly_panel(
        "", with_proof(view.anomaly, edges=()), view.calls, history
    ).graph


@pytest.mark.slow
def test_html_is_readable_and_short_cycles_fit_the_panel(browser: Browser, tmp_path: Path) -> None:
    histories = [CASES[case][2] for case in ("dirty write", "real-time write skew", "aborted read")]
    histories.append(build_ring(3, 1, HOSTILE_KEY))
    templates = ROOT / "harness/report/templates"
    css = (templates / "style.css").read_text() + (templates / "transaction_graph.css").read_text()
    graphs = "".join(map(render_transaction_graph, histories))
    path = tmp_path / "graphs.html"
    path.write_text(f'<!doctype html><meta charset="utf-8"><style>{css}</style>{graphs}', "utf-8")
    assert browser.find_problems(path) == []
    with browser.open(path, 1330) as page:
        heights = [graph.bounding_box()["height"] for graph in page.locator(".txn-graph").all()]
    assert max(heights[:3]) <= 250
