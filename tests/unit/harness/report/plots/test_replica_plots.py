"""The plots of what each replica lacks."""

from __future__ import annotations

from pathlib import Path
from random import Random

import pytest
from msgspec.structs import replace

from tests.support.builders.anomalies import AnomalyBuilder
from tests.support.figure_geometry import find_layout_flaws, record_figures
from weaklink.checker.base.budget import UnlimitedBudget
from weaklink.checker.interface import Checker
from weaklink.checker.run.convergence import ConvergenceChecker
from weaklink.checker.run.lost_writes import LostWritesChecker
from weaklink.harness.base.durations import MS
from weaklink.harness.history.history import History
from weaklink.harness.history.op import Op
from weaklink.harness.interfaces.state_machine import make_node_state
from weaklink.harness.report.anomaly_files import write_anomaly_plots
from weaklink.harness.report.plots.replicas import (
    ReplicaElements,
    plot_elements,
    sort_elements_by_replica,
)
from weaklink.harness.report.text.warnings import RenderErrorLog
from weaklink.harness.results.run_directory import find_first_plot
from weaklink.nemesis.recorded.intervals import find_fault_intervals

LOSS_FIRST: list[Checker] = [LostWritesChecker(), ConvergenceChecker()]


def build_set_history(sets: dict[str, list[int]]) -> History:
    """Return the history of a run that added 1, 2 and 3, and whose nodes ended with `sets`."""
    calls = [
        *(("add", element, "n1") for element in (1, 2, 3)),
        *(("elements", elements, node) for node, elements in sets.items()),
    ]
    ops: list[Op] = []
    for f, value, node in calls:
        for type_ in ("invoke", "ok"):
            ops.append(Op(len(ops), len(ops), 0, type_, f, value, key=1, node=node))
    states = {node: make_node_state([], {"s1": elements}) for node, elements in sets.items()}
    return History(ops, node_states=states)


def render_plots(directory: Path, history: History, checkers: list[Checker]) -> list[Path]:
    results = {checker.name: checker.check(history, UnlimitedBudget()) for checker in checkers}
    errors = RenderErrorLog()
    plots = write_anomaly_plots(directory, history, results, (), errors)
    assert errors.messages == []
    return [path for _, path in plots]


@pytest.mark.slow
def test_plot_of_the_replicas_precedes_the_anomalies_of_its_check(tmp_path: Path) -> None:
    history = build_set_history({"n1": [1, 2, 3], "n2": [1, 3]})
    elements, anomaly, states, *_ = render_plots(tmp_path, history, LOSS_FIRST)
    assert "lacks 0 of 3" in elements.read_text() and "lacks 1 of 3" in elements.read_text()
    assert anomaly.name == "1.svg"
    assert "2 items: lacks [2]" in states.read_text()
    assert find_first_plot(tmp_path) == elements


@pytest.mark.slow
def test_first_plot_belongs_to_the_most_important_check(tmp_path: Path) -> None:
    history = build_set_history({"n1": [1, 2, 3], "n2": [1, 3]})
    first, *_ = render_plots(tmp_path, history, LOSS_FIRST[::-1])
    assert find_first_plot(tmp_path) == first == tmp_path / "anomalies/replica-states.svg"


def test_complete_replicas_get_no_plot(tmp_path: Path) -> None:
    history = build_set_history({"n1": [1, 2, 3], "n2": [1, 2, 3]})
    assert render_plots(tmp_path, history, LOSS_FIRST) == []
    assert not list(tmp_path.iterdir())


def test_removed_element_is_not_shown_as_missing() -> None:
    history = build_set_history({"n1": [1, 3]})
    assert sort_elements_by_replica(history)["n1"].missing
    ops = [replace(op, f="remove", value=2) if op.value == 3 else op for op in history.ops]
    assert not sort_elements_by_replica(History(ops))["n1"].missing


def choose_nodes(rng: Random) -> list[str]:
    prefix = rng.choice(["n", "n", "postgres-standby-in-frankfurt-"])
    return [f"{prefix}{number}" for number in range(1, rng.choice([2, 3, 5, 7]) + 1)]


@pytest.mark.slow
@pytest.mark.parametrize("seed", range(8))
def test_no_text_is_cut_or_overlapped_in_the_plot_of_elements(tmp_path: Path, seed: int) -> None:
    rng = Random(seed)
    nodes = choose_nodes(rng)
    end = rng.choice([50, 9_000, 3_600_000]) * MS
    builder = AnomalyBuilder()
    times = sorted(rng.randrange(end) for _ in range(2 * rng.choice([0, 1, 3, 30])))
    for start, stop in zip(times[::2], times[1::2], strict=True):
        value = {"state": "installed", "targets": rng.sample(nodes, 2)}
        builder.add_fault("kill", start, value)
        builder.add_fault("start", stop, value)
    faults = find_fault_intervals(builder.build_history())
    assert len(faults) == len(times) // 2

    acknowledgments = [rng.randrange(end) for _ in range(rng.choice([3, 20_000]))]
    replicas = {}
    for node in nodes:
        count = rng.randrange(len(acknowledgments))
        replicas[node] = ReplicaElements(acknowledgments[:count], acknowledgments[count:])
    with record_figures() as figures:
        plot_elements(tmp_path / "plot.svg", replicas, faults, png=False)
    assert find_layout_flaws(figures[0]) == []
