"""With `stop_on`, a run stops soon after its first violation, heals faults and is checked."""

from __future__ import annotations

from datetime import UTC, datetime
from pathlib import Path

import pytest

from weaklink.harness.base.durations import SECOND
from weaklink.harness.base.errors import PlanError
from weaklink.harness.base.run_notes import NoteCode
from weaklink.harness.build.build import load_plan
from weaklink.harness.check.recheck import recheck_run
from weaklink.harness.plan.lookup import find_bundled_plan
from weaklink.harness.results.run_directory import load_run
from weaklink.harness.run.options import Retention, RunOptions
from weaklink.harness.run.run_plan import run_plan

STARTED = datetime(2026, 1, 1, tzinfo=UTC)
pytestmark = pytest.mark.usefixtures("in_process_runs")  # The anomalies need no plots.


def run_until_violation(tmp_path: Path, driver: str = "sim") -> Path:
    """Run a split-brain plan until its first stale read, and return the run directory."""
    plan = load_plan(
        find_bundled_plan("toy-split-brain"),
        [f"driver={driver}", "stop_on=invalid", "nemesis.0.at=1s"],
    )
    outcome = run_plan(
        plan, RunOptions(results_dir=tmp_path, started=STARTED, retention=Retention.HISTORIES)
    )
    assert outcome.exit_code == 0 and outcome.directory is not None
    assert outcome.results["linearizable"].verdict == "invalid"
    assert "convergence" not in outcome.results
    assert outcome.stop_reason is not None
    assert [note.code for note in outcome.notes] == [NoteCode.STOPPED_EARLY]
    return outcome.directory


def test_run_stops_deterministically_at_first_violation_and_heals(tmp_path: Path) -> None:
    run_dir = run_until_violation(tmp_path / "a")
    history = load_run(run_dir).history
    assert history.end_time < 5 * SECOND  # The full run would take 20 s plus recovery time.
    assert history.faults[-1].f == "stop-partition"
    assert not any(history.partner[i] < 0 for i in history.invocation_indices)
    second_run_dir = run_until_violation(tmp_path / "b")
    assert (second_run_dir / "history.jsonl").read_bytes() == (
        run_dir / "history.jsonl"
    ).read_bytes()
    assert recheck_run(run_dir).outcomes.keys() == load_run(run_dir).results["results"].keys()


@pytest.mark.live
def test_a_live_run_ends_at_its_first_violation(tmp_path: Path) -> None:
    history = load_run(run_until_violation(tmp_path, "live")).history
    assert history.end_time < 9 * SECOND
    assert history.faults[-1].f == "stop-partition"


def test_run_without_violation_continues_to_its_time_limit(tmp_path: Path) -> None:
    plan = load_plan(find_bundled_plan("raft-kv"), ["stop_on=invalid", "time_limit=8s"])
    outcome = run_plan(plan, RunOptions(started=STARTED))
    assert outcome.stop_reason is None and "convergence" in outcome.results


def test_stop_on_without_an_online_checker_is_a_plan_error() -> None:
    with pytest.raises(PlanError, match="stop_on: the workload 'queue' has no check that can"):
        load_plan({"system": "raft", "workload": "queue"}, ["name=queue", "stop_on=invalid"])
