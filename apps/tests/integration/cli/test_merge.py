"""`weaklink merge` keeps the reports of sweeps."""

from __future__ import annotations

from pathlib import Path

import pytest

from tests.integration.cli.test_merge import PLAN, RESULTS
from weaklink.harness.cli.main import main


@pytest.fixture(autouse=True)
def project(tmp_path: Path, monkeypatch: pytest.MonkeyPatch, in_process_runs: None) -> None:
    monkeypatch.chdir(tmp_path)
    monkeypatch.setenv("GITHUB_RUN_ID", "1")
    monkeypatch.delenv("GITHUB_STEP_SUMMARY", raising=False)
    Path("a.yaml").write_text(PLAN)
    Path("b.yaml").write_text(PLAN)


def test_sweep_report_comes_from_the_job_that_changed_it_and_links_are_ignored() -> None:
    for directory, text in (("results", "old"), ("one", "new"), ("two", "old")):
        Path(directory, "sweeps/a").mkdir(parents=True)
        Path(directory, "sweeps/a/sweep.json").write_text(text)
    Path("one/sweeps/a/private").symlink_to(Path("a.yaml").resolve())
    main(["merge", "one", "two"])
    assert [path.read_text() for path in RESULTS.glob("sweeps/a/*")] == ["new"]
