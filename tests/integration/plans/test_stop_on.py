"""A run that ends at its first violation: soon, in the same place each time, healed and judged."""

from __future__ import annotations

from datetime import UTC, datetime
from pathlib import Path

import pytest

from weaklink.harness.base.durations import SECOND
from weaklink.harness.base.errors import PlanError
from weaklink.harness.base.notes import NoteCode
from weaklink.harness.runner.build import load_plan
from weaklink.harness.runner.plan_loader import bundled_plan
from weaklink.harness.runner.recheck import recheck_run
from weaklink.harness.runner.run import run_plan
from weaklink.harness.runner.run_options import Retention, RunOptions
from weaklink.harness.store.run_directory import load_run

STARTED = datetime(2026, 1, 1, tzinfo=UTC)


def stopped(tmp_path: Path, driver: str = "sim") -> Path:
    """The folder of a run of a split brain that is stopped at its first stale read."""
    plan = load_plan(
        bundled_plan("toy-split-brain"), [f"driver={driver}", "stop_on=invalid", "nemesis.0.at=1s"]
    )
    outcome = run_plan(
        plan, RunOptions(results=tmp_path, started=STARTED, retention=Retention.HISTORIES)
    )
    assert outcome.exit == 0 and outcome.folder is not None
    assert outcome.results["linearizable"].verdict == "invalid"
    assert "convergence" not in outcome.results
    assert outcome.stopped is not None
    assert [note.code for note in outcome.notes] == [NoteCode.STOPPED_EARLY]
    return outcome.folder


def test_a_run_ends_at_its_first_violation_healed_and_the_same_each_time(tmp_path: Path) -> None:
    folder = stopped(tmp_path / "a")
    history = load_run(folder).history
    assert history.end < 5 * SECOND  # of 20 s and a recovery
    assert history.faults[-1].f == "stop-partition"
    assert not any(history.partner[i] < 0 for i in history.invoked)
    again = stopped(tmp_path / "b")
    assert (again / "history.jsonl").read_bytes() == (folder / "history.jsonl").read_bytes()
    assert recheck_run(folder).judged.keys() == load_run(folder).results["results"].keys()


@pytest.mark.live
def test_a_live_run_ends_at_its_first_violation(tmp_path: Path) -> None:
    history = load_run(stopped(tmp_path, "live")).history
    assert history.end < 9 * SECOND
    assert history.faults[-1].f == "stop-partition"


def test_a_run_without_a_violation_goes_on_to_its_end(tmp_path: Path) -> None:
    plan = load_plan(bundled_plan("raft-kv"), ["stop_on=invalid", "time_limit=8s"])
    outcome = run_plan(plan, RunOptions(started=STARTED))
    assert outcome.stopped is None and "convergence" in outcome.results


def test_what_cannot_be_judged_while_it_runs_is_a_mistake_of_the_plan() -> None:
    with pytest.raises(PlanError, match="stop_on: no check of the workload 'tree' can be made"):
        load_plan(bundled_plan("zookeeper-guarantee"), ["stop_on=invalid"])
