"""A damaged node may refuse to work. Wrong data and failures of other nodes are violations."""

from __future__ import annotations

from pathlib import Path
from typing import Any

import pytest

from tests.support.builders.quorum_store import CORRUPTION, make_quorum_store_plan
from weaklink.harness.base.run_notes import NoteCode
from weaklink.harness.results.run_result import RunResult
from weaklink.harness.run.options import RunOptions
from weaklink.harness.run.run_plan import run_plan


@pytest.fixture(autouse=True)
def project_dir(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.chdir(tmp_path)
    monkeypatch.setattr("weaklink.harness.run.saving._render_report", lambda *_, **__: [])


def run_store(**options: Any) -> RunResult:
    return run_plan(make_quorum_store_plan(**options), RunOptions(results_dir=Path("results")))


def list_problems(result: RunResult) -> dict[str, str]:
    return {
        name: check.verdict for name, check in result.results.items() if check.verdict != "valid"
    }


def check_store_without_checksums(driver: str) -> None:
    assert list_problems(run_store(on_damage="pass", driver=driver))["lost-writes"] == "invalid"


@pytest.mark.live
def test_store_without_checksums_fails() -> None:
    check_store_without_checksums("live")


def check_refusal_to_start(options: dict[str, Any]) -> None:
    result = run_store(**options)
    assert list_problems(result) == {}
    assert result.results["corruption"].data["ok_at_damaged_nodes"] == 0
    assert NoteCode.DAMAGED_NODE_EXITED in {note.code for note in result.notes}


@pytest.mark.live
def test_store_that_refuses_to_start_passes() -> None:
    check_refusal_to_start({"driver": "live"})


def check_damage_after_power_failure(options: dict[str, Any]) -> None:
    power_failure = {"fault": "lose-unsynced", "targets": "n1", "duration": "100ms"}
    trigger = {"trigger": {"logs": "damage found"}, "trigger_delay": "1s", "not_before": "1s"}
    result = run_store(
        on_damage="is_failing = True; print('damage found', flush=True)",
        nemesis=[CORRUPTION, power_failure | trigger],
        time_limit="12s",
        **options,
    )
    assert list_problems(result) == {}
    assert result.results["corruption"].data["ok_at_damaged_nodes"] == 0


@pytest.mark.parametrize("options", [{}, {"disk_backend": "syscalls"}], ids=["default", "syscalls"])
@pytest.mark.live
def test_damage_survives_a_power_failure(options: dict[str, str]) -> None:
    check_damage_after_power_failure({"driver": "live", "driver_options": options})
