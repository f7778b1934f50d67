"""The output of `weaklink shrink`."""

from __future__ import annotations

from pathlib import Path

import pytest

from weaklink.harness.build import plan_loader
from weaklink.harness.cli.commands.shrink import run_shrink
from weaklink.harness.search import shrink


def test_unchanged_plan_is_reported_with_the_number_of_runs(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, capsys: pytest.CaptureFixture[str]
) -> None:
    monkeypatch.setattr(plan_loader, "find_run_directory", lambda *_: tmp_path)
    monkeypatch.setattr(shrink, "shrink_saved_run", lambda *_, **__: shrink.NoSmallerPlan(7))
    monkeypatch.setattr(shrink, "load_results", lambda _: {"exit_code": 1})
    assert run_shrink("latest", max_time="240s", results_dir=tmp_path) == 1
    assert "7 candidate runs" in capsys.readouterr().out
