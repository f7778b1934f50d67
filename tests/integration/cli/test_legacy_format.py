"""Results with the file and field names of commit 14927e07 can still be used."""

from __future__ import annotations

import json
import shutil
from pathlib import Path

import msgspec
import pytest

from tests.support.paths import DATA
from weaklink.harness.base.errors import UserError
from weaklink.harness.cli.main import main
from weaklink.harness.report.failure_report import (
    ShrinkSummary,
    render_standalone_markdown,
    save_shrink_summary,
)
from weaklink.harness.store.campaign_stats import load_tallies
from weaklink.harness.store.causal_trace import load_causal_trace
from weaklink.harness.store.file_ownership import ForeignFileError
from weaklink.harness.store.run_directory import load_results
from weaklink.harness.store.run_result import RunResult
from weaklink.harness.store.triage import load_triage

RESULTS = Path("results")
RUN = RESULTS / "toy/20261226T202526.163+0000"
NEW_REPORT = ["failure.html", "failure.json", "failure.md"]


@pytest.fixture(autouse=True)
def project(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    shutil.copytree(DATA / "project_of_14927e07", tmp_path, dirs_exist_ok=True)
    shutil.copytree(DATA / "failure_report_of_14927e07", tmp_path / RUN, dirs_exist_ok=True)
    monkeypatch.chdir(tmp_path)


def report_files() -> list[str]:
    return sorted(path.name for path in RUN.iterdir() if path.stem in ("brief", "failure"))


def test_no_field_of_old_results_is_lost() -> None:
    old = json.loads((RUN / "results.json").read_text())
    loaded = load_results(RUN)
    result = msgspec.convert(loaded | {"directory": None}, RunResult)
    assert loaded.keys() <= set(RunResult.__struct_fields__)
    assert (result.exit_code, result.signature) == (old["exit"], old["failure"])
    assert (result.reproduce, result.metrics) == (old["command"], old["figures"])
    check = result.results["linearizable"]
    assert check.message == old["results"]["linearizable"]["cause"]
    assert check.partial_linearizations[0][0].illegal_next_ops[0].reason


def test_old_and_new_sessions_form_one_history() -> None:
    old = load_tallies(RESULTS)
    assert len(old) == len([*RESULTS.glob("nights/*")])
    assert all(tally.exit_codes and tally.failures for tally in old.values())
    assert (
        main(["chaos", str(RUN / "plan.yaml"), "--seed", "1", "--max-time", "1s", "--jobs", "1"])
        == 1
    )
    (added,) = load_tallies(RESULTS).keys() - old.keys()
    assert added.parent == RESULTS / "sessions"
    (group,) = (g for g in load_triage(RESULTS).groups if g.signature.startswith("toy: linear"))
    assert group.first_seen <= min(tally.ended for tally in old.values())


def test_triage_and_issues_use_the_old_failure_report() -> None:
    assert RUN / "brief.md" in [group.failure_report for group in load_triage(RESULTS).groups]
    markdown = render_standalone_markdown(RUN)
    assert markdown.startswith("# Stale read") and "Steps that led to the failure" in markdown


def test_report_replaces_the_old_failure_report_and_keeps_its_trace() -> None:
    trace = load_causal_trace(RUN)
    assert main(["report", str(RUN)]) == 0
    assert report_files() == NEW_REPORT
    steps = json.loads((RUN / "failure.json").read_text())["steps"]
    assert trace and [step["input"] for step in steps] == [step.input for step in trace.steps]


@pytest.mark.usefixtures("skip_plots")
def test_report_keeps_a_users_file_with_an_old_name() -> None:
    (RUN / "brief.md").write_text("my notes")
    assert main(["report", str(RUN)]) == 0
    assert report_files() == ["brief.md", *NEW_REPORT]


@pytest.mark.usefixtures("skip_plots")
def test_report_reads_an_old_shrink_summary() -> None:
    old = {"gain": "1 of 2 faults", "removed": [], "first": "a", "smallest": RUN.name}
    (RUN / "shrunk.json").write_text(json.dumps(old))
    assert main(["report", str(RUN)]) == 0
    assert "1 of 2 faults" in (RUN / "failure.md").read_text()


def test_shrinking_converts_the_old_report_unless_it_would_replace_a_users_file() -> None:
    summary = ShrinkSummary("1 of 2 faults", (), RUN.name, "b")
    (RUN / "failure.md").write_text("my notes")
    with pytest.raises(ForeignFileError):
        save_shrink_summary(RUN, summary)
    (RUN / "failure.md").unlink()
    save_shrink_summary(RUN, summary)
    assert report_files() == NEW_REPORT


@pytest.mark.parametrize(
    "text", ['{"exit": ', '["exit"]', '{"exit": 1, "results": {"a": 7}}', '{"exit": "x"}']
)
def test_malformed_old_results_are_a_user_error(text: str) -> None:
    (RUN / "results.json").write_text(text)
    with pytest.raises(UserError):
        load_results(RUN)
