"""Tests of the scoreboard of Jepsen's findings. The nightly workflow runs all of its plans."""

from __future__ import annotations

from pathlib import Path

import pytest

from bench.findings import scoreboard
from bench.findings.scoreboard import ScoreboardEntry, ScoreboardRun
from tests.support.paths import ROOT
from weaklink.harness.base.errors import InfrastructureError
from weaklink.harness.cli.main import main
from weaklink.harness.machine.installer.installation import Installation
from weaklink.harness.plan.parser import read_plan

ENTRIES = scoreboard.load_entries()
(POSTGRES,) = scoreboard.load_entries(["postgres-12-write-skew"])


@pytest.mark.quick
def test_page_shows_the_recorded_runs_of_the_current_plans() -> None:
    assert scoreboard.PAGE_PATH.read_text() == scoreboard.render_page(), (
        "run `python -m bench.findings.scoreboard measure`, and then `write`"
    )


@pytest.mark.quick
def test_readme_and_page_count_the_rows() -> None:
    count = sum(len(entry.findings) for entry in ENTRIES)
    for path in (ROOT / "README.md", scoreboard.PAGE_PATH):
        assert f"{count} of Jepsen's findings" in path.read_text()


@pytest.mark.parametrize("entry", ENTRIES, ids=lambda entry: entry.plan)
def test_plan_has_the_stated_version_and_a_valid_control(entry: ScoreboardEntry) -> None:
    if version := read_plan(entry.path).system.options.get("version"):
        assert entry.version == version
    else:
        assert entry.version.startswith("Debian's")
    overrides = [f"--set={override}" for override in entry.list_overrides(is_control=True)]
    assert main(["validate", entry.plan, *overrides]) == 0


@pytest.mark.quick
@pytest.mark.parametrize(
    ("violations", "control_exit_code", "problem"),
    [
        (["G1c", "G2-item"], 0, ""),
        ([], 0, "no G2-item"),
        (["node-crashed"], 0, "no G2-item"),
        (["G2-item"], 2, "the control did not pass"),
    ],
)
def test_verification_needs_the_named_violation_and_a_passing_control(
    violations: list[str],
    control_exit_code: int,
    problem: str,
    tmp_path: Path,
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    def run_entry(*_: object, is_control: bool) -> tuple[ScoreboardRun, Path]:
        exit_code, found = (control_exit_code, []) if is_control else (0, violations)
        return ScoreboardRun("", "", is_control, "", 0, 0, 0, exit_code, found), tmp_path / "latest"

    monkeypatch.setattr(scoreboard, "run_entry", run_entry)
    (tmp_path / "output.txt").touch()
    problems = scoreboard.verify_entry(POSTGRES, 0, tmp_path)
    assert [problem in text for text in problems] == ([True] if problem else [])


@pytest.mark.slow
@pytest.mark.live
@pytest.mark.needs("network isolation")
@pytest.mark.timeout(900)
def test_postgres_12_3_has_write_skew_and_the_fixed_version_does_not(tmp_path: Path) -> None:
    try:
        Installation(["postgresql=12.3", "tzdata"]).install()
    except InfrastructureError as error:
        if "cannot be reached" not in str(error):
            raise
        pytest.skip(f"the server cannot be downloaded: {error}")
    assert scoreboard.verify_entry(POSTGRES, 0, tmp_path) == []
