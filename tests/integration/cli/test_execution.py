"""What is said of a run that breaks off."""

from __future__ import annotations

from datetime import UTC, datetime
from pathlib import Path
from typing import Any

import pytest
from msgspec.structs import replace

from weaklink.harness.cli.execution import attempt
from weaklink.harness.runner.build import load_plan
from weaklink.harness.runner.plan_loader import bundled_plan
from weaklink.harness.runner.run_options import RunOptions
from weaklink.harness.store.run_directory import open_run


@pytest.mark.parametrize("error", [RuntimeError, KeyboardInterrupt])
def test_run_that_breaks_off_names_its_own_folder_whoever_began_after_it(
    error: type[BaseException], tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    plan = load_plan(bundled_plan("toy-split-brain"))

    def drive(*_: Any) -> None:
        open_run(tmp_path, replace(plan, name="another"), datetime.now(UTC), "")
        raise error

    monkeypatch.setattr("weaklink.harness.runner.run._drive", drive)
    try:
        said = str(attempt(plan, RunOptions(results=tmp_path, command="")).folder)
    except KeyboardInterrupt as stopped:
        said = stopped.__notes__[0]
    assert f"{tmp_path}/{plan.name}/2" in said


def test_run_that_breaks_off_has_a_brief(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr("weaklink.harness.runner.run._drive", lambda *_: {}["nothing"])
    folder = attempt(
        load_plan(bundled_plan("toy-split-brain")), RunOptions(results=tmp_path, command="")
    ).folder
    assert folder and "could not be finished: KeyError" in (folder / "brief.md").read_text()
