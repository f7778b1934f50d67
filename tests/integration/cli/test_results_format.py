"""Results in an unreleased or a newer format are skipped or rejected, and are never changed.

The test data has the essential files that `weaklink chaos split.yaml` wrote at commit 86563fc6.
"""

from __future__ import annotations

import json
import re
import shutil
from collections.abc import Iterator
from datetime import UTC, datetime, timedelta
from pathlib import Path

import pytest

from tests.support.paths import DATA, ROOT
from weaklink.harness.base.exit_codes import EXIT_FAILED, EXIT_OK, EXIT_USAGE
from weaklink.harness.cli.main import main
from weaklink.harness.plan.migration import FORMAT_VERSION
from weaklink.harness.results.campaign_stats import load_tallies
from weaklink.harness.results.triage import ONGOING, load_triage

Output = pytest.CaptureFixture[str]
RESULTS = Path("results")
ISSUE = "https://github.com/me/shop/issues/7"
NOTE = "skipped 1 run"


@pytest.fixture(autouse=True)
def old_run(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Iterator[Path]:
    """Provide a run that is old enough to be pruned, and check that no test changes its files."""
    monkeypatch.chdir(shutil.copytree(DATA / "results_format_0", tmp_path / "project"))
    monkeypatch.delenv("GITHUB_STEP_SUMMARY", raising=False)
    monkeypatch.setattr("weaklink.harness.report.write_report", lambda *_, **__: [])  # For speed.
    (run_dir,) = RESULTS.glob("split/*")
    (tally,) = RESULTS.glob("sessions/*")
    if not (ROOT / "apps").exists():  # That format wrote out the keys of application testing too.
        plan = run_dir / "plan.yaml"
        plan.write_text(plan.read_text().replace("properties: []\n", ""))
    last_month = f"{datetime.now(UTC) - timedelta(days=30):%Y-%m-%d}"
    for path in (tally, RESULTS / "failures.json"):
        text = re.sub(r"\d{4}-\d\d-\d\d", last_month, path.read_text())
        path.write_text(text.replace('"link": ""', f'"link": "{ISSUE}"'))

    def read_files() -> dict[Path, bytes]:
        return {path: path.read_bytes() for path in (tally, *run_dir.iterdir())}

    before = read_files()
    yield run_dir
    assert read_files() == before


def test_saved_plan_is_retried_and_its_failure_keeps_its_issue(
    capsys: Output, caplog: pytest.LogCaptureFixture, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr("weaklink.harness.search.chaos.count", lambda *_: ())  # Only retry.
    monkeypatch.setattr("weaklink.harness.search.time_budget.SHRINK_TIME_FRACTION", -1)
    assert main(["chaos", "split.yaml", "--max-time=1h", "--jobs=1"]) == EXIT_FAILED
    assert caplog.text.count(NOTE) == 1
    (tally,) = load_tallies(RESULTS).values()
    (group,) = (group for group in load_triage(RESULTS).groups if group.signature in tally.retried)
    assert (group.state, group.link) == (ONGOING, ISSUE)
    capsys.readouterr()
    assert main(["github"]) == EXIT_OK
    assert ISSUE in capsys.readouterr().out and caplog.text.count(NOTE) == 2


def test_older_failure_is_neither_pruned_nor_called_resolved() -> None:
    (RESULTS / "failures.json").unlink()  # Otherwise the run would be kept as an example.
    Path("split.yaml").write_text("{system: toy, workload: register, time_limit: 1s}")
    assert main(["run", "split.yaml", "--test-count=3", "--jobs=1"]) == EXIT_OK
    assert main(["chaos", "split.yaml", "--max-time=0.1s", "--jobs=1", "--seed=0"]) == EXIT_OK
    assert not load_triage(RESULTS).groups


@pytest.mark.parametrize("command", ["check", "report", "replay", "shrink"])
def test_run_in_another_format_is_rejected(command: str, old_run: Path, capfd: Output) -> None:
    shutil.copytree(old_run, "unfinished", ignore=shutil.ignore_patterns("results.json"))
    newer = shutil.copytree(old_run, Path("future"))
    (newer / "results.json").write_text(json.dumps({"format_version": FORMAT_VERSION + 1}))
    for run_dir, age in ((old_run, "an older"), ("unfinished", "an older"), (newer, "a newer")):
        assert main([command, str(run_dir)]) == EXIT_USAGE
        assert age in capfd.readouterr().err


def test_older_history_can_be_checked_with_a_model(old_run: Path) -> None:
    assert main(["check", str(old_run), "--model=register"]) == EXIT_FAILED


@pytest.mark.parametrize("command", ["chaos split.yaml", "fuzz split.yaml", "github"])
def test_directory_of_a_newer_campaign_is_rejected(command: str, capsys: Output) -> None:
    (RESULTS / "sessions/new.json").write_text(json.dumps({"format_version": FORMAT_VERSION + 1}))
    before = set(RESULTS.rglob("*"))
    assert main(command.split()) == EXIT_USAGE
    assert "a newer" in capsys.readouterr().err and set(RESULTS.rglob("*")) == before
