"""The sequence diagram of an item is legible."""

from __future__ import annotations

from pathlib import Path

import pytest

from tests.support.figure_geometry import find_layout_flaws, list_texts, record_figures
from weaklink.apps.services.report.sequence_format import (
    ItemSequence,
    SequenceStep,
    SequenceStepKind as Kind,
)
from weaklink.apps.services.report.sequence_plot import plot_item_sequence
from weaklink.harness.base.durations import SECOND
from weaklink.nemesis.actions import CLIENTS

STEPS = (
    SequenceStep(SECOND, Kind.INVOCATION, (CLIENTS, "api"), 'POST /orders {"id": 7, "n": "<b>"}'),
    SequenceStep(2 * SECOND, Kind.STUB_CALL, ("worker", "payments"), "POST /charges", "201"),
    SequenceStep(3 * SECOND, Kind.LOG, ("worker",), "charged order 7, " * 6),
    SequenceStep(4 * SECOND, Kind.FAULT, ("worker",), "kill worker"),
    SequenceStep(5 * SECOND, Kind.HEAL, ("worker",), "worker restarts"),
    SequenceStep(6 * SECOND, Kind.COMPLETION, ("api", CLIENTS), "202"),
    SequenceStep(7 * SECOND, Kind.VIOLATION, (), "order 7 was charged twice"),
)


@pytest.mark.slow
def test_each_kind_of_step_is_drawn_without_flaws(tmp_path: Path) -> None:
    with record_figures() as figures:
        plot_item_sequence(tmp_path / "sequence.svg", ItemSequence("order 7", STEPS))
    (figure,) = figures
    assert find_layout_flaws(figure) == []
    assert {step.text for step in STEPS if step.kind is not Kind.LOG} <= set(list_texts(figure))
    assert (tmp_path / "sequence.png").is_file()
