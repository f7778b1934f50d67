"""`max_events` bounds the work of a simulated run, and keeps its verdict meaningful."""

from __future__ import annotations

from pathlib import Path
from typing import Any

import pytest

from weaklink.checker.interface import Verdict
from weaklink.checker.proof.codes import FindingCode
from weaklink.checker.proof.gaps import GapCode
from weaklink.harness.base.durations import SECOND
from weaklink.harness.base.exit_codes import EXIT_FAILED, EXIT_OK, EXIT_UNKNOWN
from weaklink.harness.base.run_notes import NoteCode
from weaklink.harness.build.build import assemble_test, load_plan
from weaklink.harness.check.recheck import recheck_run
from weaklink.harness.drivers.sim.driver import SimRun
from weaklink.harness.generator.interpreter import Interpreter
from weaklink.harness.history.history import History
from weaklink.harness.history.op import EVENT_LIMIT_F, Op
from weaklink.harness.results.run_result import RunResult
from weaklink.harness.run.options import RunOptions
from weaklink.harness.run.run_plan import run_plan
from weaklink.systems.raft.election import RaftElection

PARTITION = {"fault": "partition", "targets": "leader", "at": "1s", "duration": "1h"}
PLAN = {
    "system": "raft",
    "workload": "register",
    "nodes": 3,
    "time_limit": "1h",
    "rate": 100,
    "nemesis": [PARTITION],
}


def run(results_dir: Path | None = None, **changes: Any) -> tuple[RunResult, History]:
    histories: list[History] = []
    options = RunOptions(
        results_dir=results_dir, on_checked=lambda history, _: histories.append(history)
    )
    return run_plan(load_plan(PLAN | changes), options), histories[0]


@pytest.mark.quick
@pytest.mark.parametrize("workload", ["register", "unordered-queue"])  # Only one has final reads.
def test_limit_heals_faults_and_keeps_all_checks(workload: str) -> None:
    result, history = run(workload=workload, driver_options={"max_events": 3_000})
    (limit,) = history.observations(EVENT_LIMIT_F)
    assert result.exit_code == EXIT_OK
    assert {"convergence", "availability"} <= result.results.keys()
    assert any(call.is_ok and call.invoke.time > limit.time for call in history.calls)
    assert limit.value == 3_000 and result.metrics["events"] < 10_000
    assert NoteCode.EVENT_LIMIT_REACHED in {note.code for note in result.notes}


def test_replay_that_observes_more_reaches_the_limit_at_the_same_point() -> None:
    plan = load_plan(PLAN | {"driver_options": {"max_events": 2_987, "check_every": 1}})
    test = assemble_test(plan)
    ops = list[Op]()
    replay = SimRun(test.driver_config, Interpreter(test.generator, plan.concurrency, ops.append))
    replay.call_periodically(SECOND // 100, lambda: None)
    replay.drive(lambda status: None)
    assert ops == list(run(driver_options={"max_events": 2_987})[1].ops)


def test_limit_that_is_not_reached_changes_nothing() -> None:
    result, history = run(time_limit="3s", driver_options={"max_events": 10**6})
    assert history.ops == run(time_limit="3s")[1].ops and not result.notes


def test_limit_during_the_warmup_is_not_a_pass() -> None:
    result, history = run(driver_options={"max_events": 1, "warmup": "5s"})
    assert result.exit_code == EXIT_UNKNOWN and history.end_time < 10 * SECOND


@pytest.mark.parametrize("workload", ["register", "total-queue"])
def test_abandoned_run_is_unknown_also_when_checked_again(workload: str, tmp_path: Path) -> None:
    limits = {"max_events": 3_000, "max_recovery_events": 300}
    result, _ = run(tmp_path, workload=workload, driver_options=limits)
    assert result.exit_code == EXIT_UNKNOWN and result.directory
    for outcomes in (result.results, recheck_run(result.directory).outcomes):
        assert [gap.code for gap in outcomes["completeness"].gaps] == [GapCode.RUN_NOT_FINISHED]
        assert all(outcome.verdict != Verdict.INVALID for outcome in outcomes.values())
        assert "availability" not in outcomes


def test_dead_cluster_fails_without_retrying_every_final_read(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    monkeypatch.setattr(RaftElection, "_can_campaign", lambda self: self.raft.term == 0)
    result, history = run(
        workload={"name": "register", "keys": 50},
        time_limit="3s",
        driver_options={"max_events": 10**6},
    )
    # The workload and the final reads each wait 30 s for the system.
    assert result.exit_code == EXIT_FAILED and history.end_time < 90 * SECOND
    assert result.results["availability"].has_code(FindingCode.SERVICE_STOPPED)
