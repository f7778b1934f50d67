"""The words that a plot's file has for small screens."""

from __future__ import annotations

from pathlib import Path
from xml.etree import ElementTree

from tests.support.run_page import HOSTILE_TEXT
from weaklink.harness.base.text import sanitize_line
from weaklink.harness.report.plots.anomaly import plot_anomaly
from weaklink.harness.report.plots.descriptions import read_description
from weaklink.harness.report.plots.sketch import Sketch
from weaklink.harness.report.proof_view import ProofView


def test_description_has_every_operation_and_reason_of_a_proof(example_anomaly, tmp_path) -> None:
    history, anomaly = example_anomaly
    view = ProofView(anomaly, history)
    plot_anomaly(tmp_path / "a.svg", view, [], title="t", png=False)
    paragraphs = read_description(tmp_path / "a.png")
    assert len(paragraphs) > len(view.cycle)
    for index in view.calls if view.proof.edges else ():
        assert any(text.startswith(sanitize_line(view.items[index].label)) for text in paragraphs)


def test_description_stays_text(tmp_path: Path) -> None:
    sketch = Sketch(10, 10)
    sketch.description = [HOSTILE_TEXT, "", "a\nb</desc>\x00"]
    sketch.save(tmp_path / "a.svg")
    ElementTree.parse(tmp_path / "a.svg")
    expected = [sanitize_line(text) for text in sketch.description if text]
    assert read_description(tmp_path / "a.svg") == expected


def test_plot_without_words_or_a_file_has_no_description(tmp_path: Path) -> None:
    Sketch(10, 10).save(tmp_path / "a.svg")
    assert read_description(tmp_path / "a.svg") == read_description(tmp_path / "b.svg") == []
