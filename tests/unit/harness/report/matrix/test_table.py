"""What the table and the plot of a matrix show."""

from __future__ import annotations

from datetime import UTC, datetime
from itertools import product

import pytest
from msgspec.structs import replace

from weaklink.harness.analysis.operation_counts import OperationCounts
from weaklink.harness.analysis.performance import (
    NodeUtilization,
    OperationFigures,
    PhaseFigures,
    RunPerformance,
)
from weaklink.harness.base.durations import MS, SECOND
from weaklink.harness.base.exit_codes import EXIT_FAILED, EXIT_OK, EXIT_UNKNOWN
from weaklink.harness.interfaces.performance import RunPhase
from weaklink.harness.plan.matrix_options import MatrixDisplay, MatrixFigure
from weaklink.harness.report.matrix.files import format_matrix_csv
from weaklink.harness.report.matrix.table import MatrixTable
from weaklink.harness.report.plots.matrix import draw_matrix
from weaklink.harness.report.text.performance import summarize_performance
from weaklink.harness.results.matrix_record import MatrixRecord, MatrixRun, PlannedCell
from weaklink.harness.results.program_build import ProgramBuild

STARTED = datetime(2030, 1, 1, tzinfo=UTC)
UNSERVED = OperationFigures(timeouts=50)


def served(latency_ms: int) -> OperationFigures:
    return OperationFigures(ok=50, throughput=50, request_rate=50, p50_ns=latency_ms * MS)


def make_run(cell: str, during: OperationFigures | None, rate: float | None = 100) -> MatrixRun:
    figures = {RunPhase.BEFORE: served(1), RunPhase.ALL: during or served(1)}
    if during:
        figures[RunPhase.DURING] = during
    phases = {name: PhaseFigures(SECOND, value, {"read": value}) for name, value in figures.items()}
    performance = RunPerformance(phases, requested_rate=rate)
    return MatrixRun(tuple(cell.split()), 0, STARTED, "sim", EXIT_OK, performance=performance)


def make_record(*runs: MatrixRun) -> MatrixRecord:
    cells = tuple(dict.fromkeys(PlannedCell(run.cell, "register") for run in runs))
    return MatrixRecord("plan", STARTED, ("a", "b", "c")[: len(runs[0].cell)], cells, runs)


@pytest.mark.parametrize(
    ("seeds", "text"),
    [
        ([served(2), served(90), served(3)], "3 ms (2-90)"),
        ([served(2), UNSERVED, served(3)], "3 ms (2-unserved)"),
        ([served(2), UNSERVED, UNSERVED], "unserved (2-unserved)"),
        ([served(2), OperationFigures(ok=1)], "-"),
    ],
)
def test_slow_seed_is_never_dropped(seeds: list[OperationFigures], text: str) -> None:
    record = make_record(*(make_run("x", figures) for figures in seeds))
    assert MatrixTable(record).format_figures()["read p50"] == [text]


def test_defaults_follow_the_faults_the_rate_and_the_workloads() -> None:
    record = make_record(make_run("none", None), make_run("slow", served(30)))
    table = MatrixTable(record)
    assert table.phase is RunPhase.DURING
    assert table.format_figures()["read p50"] == ["1 ms", "30 ms"]
    assert table.format_figures()["requests/s"] == ["50 of 100"] * 2
    unlimited = make_record(make_run("x", None, rate=None))
    assert MatrixTable(unlimited).figures[0] is MatrixFigure.THROUGHPUT
    mixed = replace(record, cells=(*record.cells, PlannedCell(("other",), "bank")))
    assert MatrixTable(mixed).figures[0] is MatrixFigure.VERDICT


def test_choice_of_phase_does_not_hide_unserved_requests() -> None:
    display = MatrixDisplay(phase=RunPhase.BEFORE)
    record = replace(make_record(make_run("x", UNSERVED)), display=display)
    assert MatrixTable(record).format_figures()["unserved (whole run)"] == ["50"]


def test_outage_is_shown_if_there_are_faults() -> None:
    record = make_record(replace(make_run("x", served(1)), longest_outage_ns=705 * MS))
    assert MatrixTable(record).format_figures()["longest outage"] == ["705 ms"]
    assert ",705.0," in format_matrix_csv(record)
    assert "longest outage" not in MatrixTable(make_record(make_run("x", None))).format_figures()


def test_note_names_the_dimensions_of_its_cells() -> None:
    noted = replace(make_run("0 3", None), remarks={"code": "text"})
    table = MatrixTable(make_record(noted, make_run("0 5", None)))
    assert "Note (for [a=0, b=3]): text" in table.list_notes()


@pytest.mark.slow
def test_table_and_plot_mark_a_run_that_was_mostly_start_up() -> None:
    run = make_run("late", None)
    performance = replace(run.performance, startup_ns=2 * SECOND, startup_unserved=34)
    table = MatrixTable(make_record(replace(run, performance=performance), make_run("early", None)))
    assert table.format_figures()["start-up"][0] == "2 s, 34 unserved"
    figure = draw_matrix(table)
    assert "34 requests unserved" in figure.get_supxlabel().replace("\n", " ")
    assert [text.get_text() for text in figure.axes[0].texts] == ["1 (mostly start-up)", "1"]


@pytest.mark.slow
def test_plot_tells_a_missing_anomaly_from_a_violation() -> None:
    lacking = replace(make_run("1", None), exit_code=EXIT_FAILED, missing_anomalies=("a",))
    violating = replace(lacking, cell=("2",), invalid_checks=("b",))
    (legend,) = draw_matrix(MatrixTable(make_record(lacking, violating))).legends
    labels = [text.get_text() for text in legend.texts]
    assert labels[-2:] == ["expected anomaly not found", "did not pass"]


def test_cell_passes_only_if_all_its_seeds_ran_and_passed() -> None:
    passed = make_run("x", None)
    failed = replace(passed, exit_code=EXIT_FAILED)
    (row,) = MatrixTable(make_record(passed, failed, passed)).rows
    assert (row.exit_code, row.worst_run) == (EXIT_FAILED, failed)
    partial = replace(make_record(passed), cells=(PlannedCell(("x",), "register", 2),))
    assert MatrixTable(partial).exit_code == EXIT_UNKNOWN


@pytest.mark.slow
def test_plot_has_lines_only_for_a_numeric_dimension() -> None:
    cells = product(["raft", "craq"], [20, 10], ["kill", "pause"])
    runs = [make_run(f"{system} {ms}ms {fault}", served(ms)) for system, ms, fault in cells]
    _, panel = draw_matrix(MatrixTable(make_record(*runs))).axes
    assert [line.get_label() for line in panel.lines] == ["raft", "craq"]
    assert (panel.dataLim.x0, panel.dataLim.y1) == (10 * MS, 20)

    record = make_record(make_run("raft", served(2)), make_run("craq", UNSERVED))
    (panel,) = draw_matrix(MatrixTable(record)).axes
    assert [text.get_text().strip() for text in panel.texts] == ["2", "unserved"]


def tabulate_phase(phase: PhaseFigures) -> MatrixTable:
    performance = RunPerformance({RunPhase.BEFORE: phase, RunPhase.ALL: phase})
    return MatrixTable(make_record(replace(make_run("x", None), performance=performance)))


@pytest.mark.parametrize(("is_precise", "text"), [(True, "50"), (False, "~50")])
def test_imprecise_throughput_is_marked(is_precise: bool, text: str) -> None:
    table = tabulate_phase(PhaseFigures(SECOND, served(1), {}, has_precise_throughput=is_precise))
    assert table.format_figures()["ops/s"] == [text]
    assert any("imprecise" in note for note in table.list_notes()) != is_precise


@pytest.mark.parametrize("fast_operations", ["a", "abcdef"])
def test_tables_show_the_slow_operation_and_the_busiest_node(fast_operations: str) -> None:
    operations = dict.fromkeys(fast_operations, served(1)) | {"write": served(90)}
    phase = PhaseFigures(SECOND, served(1), operations, utilization=NodeUtilization("n2", 0.98))
    table = tabulate_phase(phase)
    assert table.format_figures()["write p50"] == ["90 ms"]
    assert table.format_figures()["busiest node"] == ["n2, 98% busy"]

    counts = dict.fromkeys(operations, OperationCounts(50, 0, 0, 0, 0))
    lines = summarize_performance(table.record.runs[0].performance, counts)
    assert any(line.startswith("write") and line.endswith("90 ms, 50/s") for line in lines)


def test_figure_in_a_note_is_attributed_to_its_own_run() -> None:
    runs = [replace(make_run(cell, None), remarks={"late": f"{cell} s"}) for cell in "789"]
    notes = MatrixTable(make_record(*runs)).list_notes()
    assert "Note (a=7; similar in 2 other runs): 7 s" in notes


def test_builds_of_a_program_are_compared_by_their_failed_runs() -> None:
    good = replace(make_run("good", served(2)), build=ProgramBuild(digest="a" * 64, name="good"))
    bad = replace(make_run("bad", UNSERVED), build=ProgramBuild(digest="b" * 64, name="bad"))
    failed = replace(bad, exit_code=EXIT_FAILED)
    table = MatrixTable(make_record(good, good, good, bad, failed, failed))
    figures = table.format_figures()
    assert figures["failed"] == ["0 of 3", "2 of 3"]
    assert figures["programs"] == ["a" * 9, "b" * 9]
    assert MatrixFigure.P50 not in table.figures

    assert MatrixFigure.P50 in MatrixTable(make_record(good, bad)).figures
    assert "failed" not in MatrixTable(make_record(good, good)).format_figures()
