"""Tests of the `weaklink` pytest fixture."""

from __future__ import annotations

from pathlib import Path
from typing import Any

import pytest

from weaklink.harness.pytest_plugin import weaklink

__all__ = ["weaklink"]

PLAN = """
system: toy
nodes: 1
workload: {name: register, keys: 2}
time_limit: 3s
recovery_time: 1s
concurrency: 3
rate: 60
"""


@pytest.fixture
def plan(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Path:
    """Write a plan that passes, and disable report rendering."""
    monkeypatch.setattr("weaklink.harness.report.write_report", lambda *_, **__: [])
    path = tmp_path / "toy.yaml"
    path.write_text(PLAN)
    return path


def test_fixture_runs_plan_and_saves_the_run(plan: Path, weaklink: Any, tmp_path: Path) -> None:
    result = weaklink(plan, "seed=3")
    assert result.seed == 3
    assert (
        result.directory.is_relative_to(tmp_path) and (result.directory / "history.jsonl").is_file()
    )


def test_fixture_fails_test_when_run_does_not_pass(plan: Path, weaklink: Any) -> None:
    with pytest.raises(pytest.fail.Exception, match="too little observed"):
        weaklink(plan, "system.bug=refuse-all")
