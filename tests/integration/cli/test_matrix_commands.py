"""Matrices in `run`, `merge`, `chaos` and the Python API."""

from __future__ import annotations

import csv
import json
import re
import shlex
from datetime import UTC, datetime, timedelta
from pathlib import Path
from typing import Any
from urllib.parse import unquote
from xml.etree import ElementTree

import pytest

from weaklink.harness.analysis.performance import ThroughputBasis
from weaklink.harness.base.exit_codes import EXIT_FAILED, EXIT_INTERRUPTED, EXIT_USAGE
from weaklink.harness.cli.main import main
from weaklink.harness.executors import series
from weaklink.harness.pytest_plugin import WeaklinkFixture
from weaklink.harness.report.matrix.table import MatrixTable
from weaklink.harness.results.failure_db import prune_old_results
from weaklink.harness.results.matrix_record import load_matrices
from weaklink.harness.results.run_result import RunResult

RESULTS = Path("results")
PLAN = {"system": "toy", "workload": "register", "time_limit": "1s", "recovery_time": "100ms"}


@pytest.fixture(autouse=True)
def plan_file(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.chdir(tmp_path)
    Path("plan.yaml").write_text(json.dumps({**PLAN, "matrix": {"nodes": [1, 2]}}))


@pytest.fixture
def no_plot(monkeypatch: pytest.MonkeyPatch) -> None:
    target = "weaklink.harness.report.matrix.files.plot_matrix"
    monkeypatch.setattr(target, lambda table, path: path.touch())


def invoke(command: str) -> int:
    return main(shlex.split(command))


def load_table() -> MatrixTable:
    """Return the only matrix, after checking the links to and from its page."""
    ((directory, record),) = load_matrices(RESULTS).items()
    assert f"{directory.name}/report.html" in unquote((RESULTS / "index.html").read_text())
    for link in re.findall(r'(?:href|src)="(.*?)"', (directory / "report.html").read_text()):
        assert (directory / unquote(link)).exists()
    return MatrixTable(record)


def test_read_scaling_takes_one_command_and_warns(capsys: pytest.CaptureFixture[str]) -> None:
    Path("scaling.yaml").write_text(
        "{system: craq, workload: {name: register, read_ratio: 0.7}, concurrency: 7,"
        " rate: unlimited, time_limit: 700ms, recovery_time: 100ms, driver_options: {latency: 3ms}}"
    )
    assert invoke("run scaling.yaml --matrix nodes=3,5 --jobs 2") == 0
    assert capsys.readouterr().out.count("service_times") == 1
    assert "ops/s" in load_table().format_figures()
    (file,) = RESULTS.glob("matrices/*/runs.csv")
    rows = list(csv.DictReader(file.read_text().splitlines()))
    assert {row["nodes"] for row in rows} == {"3", "5"}
    for row in rows:
        saved = json.loads((RESULTS / row["directory"] / "results.json").read_text())
        phase = saved["evidence"]["performance"]["phases"][row["phase"]]
        figures = phase["operations"].get(row["operation"], phase["total"])
        assert float(row["throughput"]) == figures["throughput"]
        assert row["throughput_basis"] == ThroughputBasis.UNLIMITED_CAPACITY


@pytest.mark.quick
@pytest.mark.usefixtures("no_plot")
def test_failed_cell_fails_the_command(capsys: pytest.CaptureFixture[str]) -> None:
    include = "'matrix.include={nodes: 2, expect.linearizable: invalid}'"
    assert invoke(f"run plan.yaml --set {include} --jobs 1 --json --junit-xml j.xml") == EXIT_FAILED
    runs = list(map(json.loads, capsys.readouterr().out.splitlines()))
    assert [(run["cell"]["nodes"], run["exit_code"]) for run in runs] == [("1", 0), ("2", 1)]
    assert len({case.get("name") for case in ElementTree.parse("j.xml").iter("testcase")}) == 2
    assert [row.verdict for row in load_table().rows] == ["PASS", "FAIL: no anomaly"]
    assert "{nodes: 2, expect.linearizable: valid}" in " ".join(load_table().list_notes())
    assert "plan (nodes=2)" in Path(runs[1]["directory"], "report.html").read_text()
    assert invoke(load_table().record.runs[1].reproduce.partition(" ")[2]) == EXIT_FAILED
    assert invoke(f"replay {runs[0]['directory']}") == 0
    assert len(load_matrices(RESULTS)) == 1


def test_bad_cell_is_reported_before_any_run() -> None:
    assert invoke("validate plan.yaml --explain") == 0
    for command in ("validate", "run", "chaos"):
        assert invoke(f"{command} plan.yaml --matrix nodes=1,0") == EXIT_USAGE
    assert invoke("chaos plan.yaml --matrix seed=1,2") == EXIT_USAGE
    assert not (RESULTS / "plan").exists()


@pytest.mark.usefixtures("no_plot")
def test_interrupt_keeps_the_finished_cells(monkeypatch: pytest.MonkeyPatch) -> None:
    def run_first_cell(*args: Any, **kwargs: Any) -> RunResult:
        if (RESULTS / "plan").exists():
            raise KeyboardInterrupt
        return series.run_test(*args, **kwargs)

    monkeypatch.setattr("weaklink.harness.cli.commands.run.run_test", run_first_cell)
    assert invoke("run plan.yaml --jobs 1") == EXIT_INTERRUPTED
    assert [row.missing for row in load_table().rows] == [0, 1]


@pytest.mark.usefixtures("no_plot")
def test_merge_joins_the_shards_of_one_session(monkeypatch: pytest.MonkeyPatch) -> None:
    command = "run plan.yaml --test-count 2 --jobs 1"
    monkeypatch.setenv("WEAKLINK_SESSION", "tonight")
    assert invoke(f"{command} --shard 1/2 --results-dir a") == 0
    assert invoke(f"{command} --shard 2/2 --results-dir b") == 0
    assert invoke("merge a") != 0
    assert [row.missing for row in load_table().rows] == [1, 1]
    assert invoke("merge a b") == 0
    assert [[run.seed for run in row.runs] for row in load_table().rows] == [[0, 1], [0, 1]]

    monkeypatch.setenv("WEAKLINK_SESSION", "tomorrow")
    assert invoke(f"{command} --shard 1/2") == 0
    assert [len(record.runs) for record in load_matrices(RESULTS).values()] == [2, 4]


@pytest.mark.usefixtures("no_plot")
def test_chaos_does_not_pass_with_a_cell_that_never_ran() -> None:
    assert invoke("chaos plan.yaml --max-time 1us --seed 0 --jobs 1") == 2
    assert [len(row.runs) for row in load_table().rows] == [1, 0]
    prune_old_results(RESULTS, datetime.now(UTC) + timedelta(days=8))
    assert load_matrices(RESULTS) == {}


@pytest.mark.usefixtures("no_plot")
def test_fixture_runs_every_cell(tmp_path: Path) -> None:
    fixture = WeaklinkFixture(tmp_path)
    result = fixture.run_matrix("plan.yaml", jobs=1)
    assert [run.cell for run in result.runs] == [{"nodes": "1"}, {"nodes": "2"}]
    with pytest.raises(pytest.fail.Exception):
        fixture.run_matrix(PLAN, matrix={"expect": [{}, {"linearizable": "invalid"}]})


@pytest.mark.real
@pytest.mark.live
@pytest.mark.usefixtures("no_plot")
def test_live_cells_print_their_verdicts(capsys: pytest.CaptureFixture[str]) -> None:
    invoke("run plan.yaml --driver live")
    output = capsys.readouterr().out
    assert re.findall(r"^[A-Z]+  plan  \(nodes=(\d), live", output, re.MULTILINE) == ["1", "2"]


@pytest.mark.usefixtures("no_plot")
def test_csv_file_has_no_formulas() -> None:
    labels = ["=1+1", "-1+1", "@sum", "-1.5", "a-b"]
    values = {label: {"rate": rate} for rate, label in enumerate(labels, 50)}
    Path("plan.yaml").write_text(json.dumps({**PLAN, "matrix": {"case": values}}))
    assert invoke("run plan.yaml --jobs 1") == 0
    (file,) = RESULTS.glob("matrices/*/runs.csv")
    rows = csv.DictReader(file.read_text().splitlines())
    assert {row["case"] for row in rows} == {"'=1+1", "'-1+1", "'@sum", "-1.5", "a-b"}
