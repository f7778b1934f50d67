"""The output of `weaklink shrink`."""

from __future__ import annotations

from pathlib import Path

import pytest

from weaklink.harness.cli.commands import shrink
from weaklink.harness.search.shrink import saved_run


def test_unchanged_plan_is_reported_with_the_number_of_runs(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, capsys: pytest.CaptureFixture[str]
) -> None:
    monkeypatch.setattr(shrink, "find_run_directory", lambda *_: tmp_path)
    monkeypatch.setattr(saved_run, "shrink_saved_run", lambda *_, **__: saved_run.NoSmallerPlan(7))
    monkeypatch.setattr(saved_run, "load_results", lambda _: {"exit_code": 1})
    assert shrink.run_shrink("latest", max_time="240s", results_dir=tmp_path) == 1
    assert "7 candidate runs" in capsys.readouterr().out
