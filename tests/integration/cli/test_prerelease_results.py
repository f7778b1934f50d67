"""The results of the prerelease open, although names and defaults have changed.

The archive has a project whose results commit ad970601 wrote, without the pages, plots and logs.
`stale.yaml` was given to `chaos`, `shrink` and `accept`, `matrix.yaml` to `chaos`, `fuzzed.yaml` to
`fuzz`, and `sweep.yaml` to `sweep`. `echo.py` was tested with `maelstrom test`. The rest was run.
"""

from __future__ import annotations

import json
import re
from pathlib import Path

import pytest

from tests.support.paths import ROOT, unpack_data
from weaklink.harness.base.exit_codes import EXIT_FAILED, EXIT_OK, EXIT_UNKNOWN, EXIT_USAGE
from weaklink.harness.check.recheck import recheck_run
from weaklink.harness.cli.main import main
from weaklink.harness.plan.migration import FORMAT_LINE, FORMAT_VERSION, read_plan_format
from weaklink.harness.plan.parser import read_plan
from weaklink.harness.results import campaign_stats
from weaklink.harness.results.matrix_record import load_matrices
from weaklink.harness.results.run_directory import load_results
from weaklink.harness.search.accepted_file import load_accepted
from weaklink.harness.search.failures import load_examples

RESULTS = Path("results")
SIMULATED = ["append", "bank", "crash", "fuzz-fuzzed", "matrix", "stale", "zookeeper-lock"]
NEEDS_APPS = pytest.mark.skipif(not (ROOT / "apps").exists(), reason="apps/ is absent")


@pytest.fixture(autouse=True)
def _project(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    unpack_data("results_prerelease.tar.xz", tmp_path)
    monkeypatch.chdir(tmp_path)
    monkeypatch.delenv("GITHUB_STEP_SUMMARY", raising=False)
    monkeypatch.setenv("WEAKLINK_SESSION", "night")
    # Otherwise the age of the archive would matter.
    monkeypatch.setattr("weaklink.harness.results.failure_db.prune_old_results", lambda *_: None)
    if not (ROOT / "apps").exists():  # The plans have the keys of application testing too.
        for plan in RESULTS.glob("*/*/*.yaml"):
            plan.write_text(re.sub(r"(?m)^(properties|observe): ..\n", "", plan.read_text()))


@pytest.fixture
def without_pages(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr("weaklink.harness.report.write_report", lambda *_, **__: [])


def find_run(plan_name: str) -> Path:
    return min(RESULTS.glob(f"{plan_name}/2*"))


def read_workload_events(run_dir: Path) -> list[object]:
    """Return the clients' events of the first second, before any final read or service check."""
    events = map(json.loads, (run_dir / "history.jsonl").read_text().splitlines())
    return [event for event in events if event["time"] < 1e9 and event["process"] != "nemesis"]


@pytest.mark.parametrize("name", [*SIMULATED, "maelstrom-echo"])
def test_recheck_gives_the_saved_verdicts(name: str) -> None:
    saved = load_results(find_run(name))
    rechecked = recheck_run(find_run(name))
    verdicts = {check: outcome.verdict for check, outcome in rechecked.outcomes.items()}
    assert verdicts == {check: entry["verdict"] for check, entry in saved["results"].items()}
    assert rechecked.exit_code == saved["exit_code"]
    assert not rechecked.warnings


@pytest.mark.parametrize("name", ["crash", "fuzz-fuzzed", "matrix", "zookeeper-lock"])
@pytest.mark.usefixtures("without_pages")
def test_replay_has_the_same_workload_and_outcome(name: str) -> None:
    run_dir = find_run(name)
    assert main(["replay", str(run_dir)]) == load_results(run_dir)["exit_code"]
    assert read_workload_events(RESULTS / "latest") == read_workload_events(run_dir) != []


@pytest.mark.usefixtures("without_pages")
def test_replay_that_differs_does_not_show_a_fix() -> None:
    plan = find_run("stale") / "plan.yaml"
    plan.write_text(plan.read_text().replace("read_mode: eventual", "read_mode: strong"))
    assert main(["replay", str(plan.parent)]) == EXIT_UNKNOWN


def test_generated_run_is_reported() -> None:
    assert main(["report", str(find_run("fuzz-fuzzed"))]) == EXIT_OK
    assert "stale read, key 1" in (find_run("fuzz-fuzzed") / "report.html").read_text()


@pytest.mark.usefixtures("without_pages")
def test_run_is_shrunk_to_a_plan_in_the_current_format() -> None:
    assert main(["shrink", str(find_run("matrix"))]) == EXIT_FAILED
    assert read_plan_format(find_run("matrix") / "shrunk.yaml") == FORMAT_VERSION


def test_failure_is_retried_with_the_plan_that_found_it() -> None:
    examples = load_examples(RESULTS, [read_plan(Path("stale.yaml"))])
    paths = {example.plan.path for example in examples}
    assert {find_run(name) / "plan.yaml" for name in ("stale", "fuzz-fuzzed")} <= paths


@pytest.mark.usefixtures("without_pages")
def test_accepted_failure_stays_accepted() -> None:
    command = ["chaos", "stale.yaml", "--seed=1", "--max-time=0s", "--jobs=1"]
    assert main(command) == EXIT_OK
    Path("stale.accepted.yaml").unlink()
    assert main(command) == EXIT_FAILED


@pytest.mark.usefixtures("without_pages")
def test_accepted_failure_of_a_matrix_applies_to_every_cell() -> None:
    signature = load_results(find_run("matrix"))["signature"]
    header = Path("stale.accepted.yaml").read_text().partition("\n")[0]
    entries = json.dumps({"campaign_failures": [{"signature": signature, "reason": "known"}]})
    path = Path("matrix.accepted.yaml")

    def list_accepted(text: str, plan: str = "matrix.yaml") -> list[str]:
        path.write_text(text)
        return list(load_accepted(path, Path(plan)).select_entries("nodes=3"))

    assert not list_accepted(entries)
    assert not list_accepted(f"{header}\n{entries}\n{FORMAT_LINE}")
    assert not list_accepted(f"{header}\n{entries}", "stale.yaml")
    assert list_accepted(f"{header}\n{entries}") == [signature]
    command = ["chaos", "matrix.yaml", "--seed=1", "--max-time=0s", "--jobs=1"]
    assert main(command) == EXIT_OK
    path.unlink()
    assert main(command) == EXIT_FAILED


def test_failure_of_a_matrix_is_accepted_for_every_cell() -> None:
    assert main(["accept", "matrix.yaml", "--reason=known"]) == EXIT_OK
    assert load_accepted(Path("matrix.accepted.yaml")).select_entries("nodes=3")


def test_results_are_merged() -> None:
    main(["merge", "results", "--results-dir=merged"])
    merged = Path("merged")
    assert len(campaign_stats.load_run_summaries(merged)) == len(list(RESULTS.glob("*/2*/")))
    assert len(campaign_stats.load_tallies(merged)) == len(list(RESULTS.glob("sessions/*.json")))
    (matrix,) = load_matrices(merged).values()
    assert [run.exit_code for run in matrix.runs] == [EXIT_FAILED]
    assert (merged / "sweeps/sweep/sweep.json").exists()


@NEEDS_APPS
def test_sweep_is_checked_and_accepted() -> None:
    assert main(["check", str(find_run("sweep-sweep"))]) == EXIT_FAILED
    assert {read_plan_format(path) for path in RESULTS.glob("sweeps/*/*.yaml")} == {1}
    assert main(["accept", "sweep.yaml", "--reason=known"]) == EXIT_OK
    assert "POST /" in Path("sweep.accepted.yaml").read_text()


@NEEDS_APPS
@pytest.mark.usefixtures("in_process_runs")
def test_sweep_is_resumed_unless_its_plan_has_changed(capsys: pytest.CaptureFixture[str]) -> None:
    command = ["sweep", "sweep.yaml", "--resume", "--jobs=1", "--effect=crash-before"]
    assert main([*command, "--set=settle=2s"]) == EXIT_USAGE
    assert "the plan has changed" in capsys.readouterr().err
    state_file = RESULTS / "sweeps/sweep/sweep.json"
    saved = json.loads(state_file.read_text())["results"]
    assert main(command) != EXIT_USAGE
    assert json.loads(state_file.read_text())["results"].keys() >= saved.keys()


@pytest.mark.parametrize(
    ("file", "command"),
    [
        ("stale.accepted.yaml", "chaos stale.yaml --max-time=0s"),
        ("results/stale/2*/shrunk.yaml", "validate {}"),
        ("results/failures.json", "chaos stale.yaml --max-time=1s --jobs=1"),
        ("results/matrices/*/matrix.json", "merge results --results-dir=merged"),
    ],
)
def test_file_of_a_newer_version_is_refused_and_kept(
    file: str, command: str, capsys: pytest.CaptureFixture[str]
) -> None:
    (path,) = Path().glob(file)
    text = f"{path.read_text()}# Results format: {FORMAT_VERSION + 1}\n"
    if path.suffix == ".json":
        field = f'"format_version": {FORMAT_VERSION + 1}'
        text = re.sub('"(count|is_search)"', rf"{field}, \g<0>", path.read_text())
    path.write_text(text)
    assert main(command.format(path).split()) in (EXIT_USAGE, EXIT_UNKNOWN)
    assert "a newer version" in "".join(capsys.readouterr())
    assert path.read_text() == text
