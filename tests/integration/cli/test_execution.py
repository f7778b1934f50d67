"""Tests of how a run that aborts with an error is reported."""

from __future__ import annotations

from datetime import UTC, datetime
from pathlib import Path
from typing import Any

import pytest
from msgspec.structs import replace

from weaklink.harness.build.build import load_plan
from weaklink.harness.executors.execution import run_catching_errors
from weaklink.harness.plan.lookup import find_bundled_plan
from weaklink.harness.results.run_directory import create_run_directory
from weaklink.harness.run.options import RunOptions


@pytest.mark.parametrize("error", [RuntimeError, KeyboardInterrupt])
def test_aborted_run_reports_its_own_directory_despite_later_run(
    error: type[BaseException], tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    plan = load_plan(find_bundled_plan("toy-split-brain"))

    def drive(*_: Any) -> None:
        create_run_directory(tmp_path, replace(plan, name="another"), datetime.now(UTC), "")
        raise error

    monkeypatch.setattr("weaklink.harness.run.driving._drive_test", drive)
    try:
        output = str(
            run_catching_errors(plan, RunOptions(results_dir=tmp_path, command="")).directory
        )
    except KeyboardInterrupt as interrupt:
        output = interrupt.__notes__[0]
    assert f"{tmp_path}/{plan.name}/2" in output


def test_aborted_run_has_a_failure_report(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr("weaklink.harness.run.driving._drive_test", lambda *_: {}["nothing"])
    run_dir = run_catching_errors(
        load_plan(find_bundled_plan("toy-split-brain")),
        RunOptions(results_dir=tmp_path, command=""),
    ).directory
    assert run_dir and "could not be finished: KeyError" in (run_dir / "failure.md").read_text()
