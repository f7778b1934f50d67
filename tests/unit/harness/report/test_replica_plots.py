"""The plots of what each replica lacks."""

from __future__ import annotations

from pathlib import Path

import pytest

from weaklink.checker.base.budget import UnlimitedBudget
from weaklink.checker.run.convergence import ConvergenceChecker
from weaklink.checker.run.lost_writes import LostWritesChecker
from weaklink.harness.contracts.checker import Checker
from weaklink.harness.contracts.state_machine import make_node_state
from weaklink.harness.history.history import History
from weaklink.harness.history.op import Op
from weaklink.harness.report.anomaly_files import write_replica_plots


def render_plots(directory: Path, sets: dict[str, list[int]]) -> list[str]:
    """Return the SVG files of a run that added 1, 2 and 3, and whose nodes ended with `sets`."""
    calls = [
        *(("add", element, "n1") for element in (1, 2, 3)),
        *(("elements", elements, node) for node, elements in sets.items()),
    ]
    ops: list[Op] = []
    for f, value, node in calls:
        for type_ in ("invoke", "ok"):
            ops.append(Op(len(ops), len(ops), 0, type_, f, value, key=1, node=node))
    states = {node: make_node_state([], {"s1": elements}) for node, elements in sets.items()}
    history = History(ops, node_states=states)
    checkers: list[Checker] = [LostWritesChecker(), ConvergenceChecker()]
    results = {checker.name: checker.check(history, UnlimitedBudget()) for checker in checkers}
    return [path.read_text() for _, path in write_replica_plots(directory, history, results, ())]


@pytest.mark.slow
def test_plots_show_what_each_replica_lacks(tmp_path: Path) -> None:
    elements, states = render_plots(tmp_path, {"n1": [1, 2, 3], "n2": [1, 3]})
    assert "lacks 0 of 3" in elements and "lacks 1 of 3" in elements
    assert "2 items: lacks [2]" in states


def test_complete_replicas_get_no_plot(tmp_path: Path) -> None:
    assert render_plots(tmp_path, {"n1": [1, 2, 3], "n2": [1, 2, 3]}) == []
    assert not list(tmp_path.iterdir())
