"""`report` keeps the user's files in a run directory, and `check` ignores no option."""

from __future__ import annotations

import shutil
from pathlib import Path

import pytest

from tests.support.paths import ROOT
from weaklink.harness.base.exit_codes import EXIT_OK, EXIT_USAGE
from weaklink.harness.cli.main import main


@pytest.fixture
def saved_run(tmp_path: Path) -> Path:
    plan = tmp_path / "plan.yaml"
    plan.write_text("{system: toy, workload: register, time_limit: 1s}")
    assert main(["run", str(plan), f"--results-dir={tmp_path / 'results'}"]) == EXIT_OK
    return shutil.copytree(tmp_path / "results/latest", tmp_path / "run")


@pytest.mark.parametrize(
    "name", ["report.html", "failure.md", "failure.json", "rate.svg", "anomalies/1.png"]
)
def test_report_does_not_replace_a_file_of_the_user(saved_run: Path, name: str) -> None:
    (saved_run / name).parent.mkdir(exist_ok=True)
    (saved_run / name).write_text("mine")
    assert main(["report", str(saved_run)]) == EXIT_USAGE
    assert (saved_run / name).read_text() == "mine"


def test_report_replaces_its_own_files_in_a_copy_of_a_failed_run(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.chdir(tmp_path)
    monkeypatch.setattr("weaklink.harness.drivers.sim.tracer.TRACED_EVENTS", 200)  # For speed.
    plan = ROOT / "plans/demo/demo-zookeeper.yaml"
    settings = ["--set=expect.linearizable=valid", "--set=workload.keys=2", "--set=rate=40"]
    main(["run", str(plan), "--driver=sim", "--time-limit=3s", *settings])
    copy = shutil.copytree("results/latest", tmp_path / "copy")
    assert (copy / "failure.md").exists() and (copy / "anomalies/index.html").exists()
    assert main(["report", str(copy)]) == EXIT_OK


@pytest.mark.parametrize(
    "option",
    [
        "--plot-dir=out",
        "--require-unique-values",
        "--max-staleness-versions=0",
        "--jobs=1",
        "--memory-limit=1GB",
    ],
)
def test_check_of_a_run_rejects_options_that_need_a_model(saved_run: Path, option: str) -> None:
    assert main(["check", str(saved_run), option]) == EXIT_USAGE
