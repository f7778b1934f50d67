"""A test is patient once: what has failed already gets a short wait, and hides nothing else."""

from __future__ import annotations

from pathlib import Path
from typing import Any

import pytest
from msgspec.structs import replace

from tests.integration.plans.test_episode_series import list_verdicts
from tests.integration.plans.test_episodes import CRASH, load_for
from tests.support.fakes.scripted_store import StoreRequest, StoreScript, build_script_plan
from weaklink.checker.interface import Verdict
from weaklink.checker.proof.codes import FindingCode
from weaklink.checker.proof.symptoms import NO_RECOVERY, STALE_READ, Promise
from weaklink.harness.base.durations import SECOND
from weaklink.harness.base.exit_codes import EXIT_FAILED, EXIT_OK, EXIT_UNKNOWN
from weaklink.harness.check.episode_verdicts import NO_FAILOVER
from weaklink.harness.check.recheck import recheck_run
from weaklink.harness.cli.summary import format_run_summary
from weaklink.harness.drivers.sim.simulator import StateMachineSimulator
from weaklink.harness.executors.series import run_test
from weaklink.harness.interfaces.service_check import SERVICE_TIMEOUT, START_TIMEOUT
from weaklink.harness.results.episode_table import Disturbance, EpisodeFinding
from weaklink.harness.results.run_result import RunResult
from weaklink.harness.run.options import RunOptions
from weaklink.harness.run.run_plan import run_plan

ONE_CLIENT = {"episode": "one-client", "fault": "none", "concurrency": 1}
CRASH_EACH = CRASH | {"episode": "crash-each", "targets": {"one_of": ["n2", "n3"]}}
FOREVER = float("inf")


def run_series(
    script: StoreScript, *nemesis: Any, **keys: Any
) -> tuple[RunResult, list[RunResult]]:
    """Return the result of a test, and those of its runs."""
    runs = []

    def execute(runnable: Any, options: RunOptions) -> RunResult:
        runs.append(run_plan(runnable, options))
        return runs[-1]

    built = build_script_plan(script, nemesis=list(nemesis), time_limit="1ms", **keys)
    return run_test(built, RunOptions(findings_only=True), execute), runs


def measure_last_visit(run: RunResult) -> int:
    return run.last_visit.end - run.last_visit.start


@pytest.mark.quick
def test_second_failure_to_recover_gets_a_short_wait_and_is_a_repetition() -> None:
    result, (first, second) = run_series(load_for(FOREVER), CRASH, CRASH | {"episode": "again"})
    assert measure_last_visit(first) > START_TIMEOUT
    assert measure_last_visit(second) < 10 * SECOND
    (finding,) = result.episode_table.findings
    assert (finding.symptom, finding.episodes) == (NO_RECOVERY, ("crash", "again"))
    remarks = [row.remarks for row in result.episode_table.rows]
    remark = "waited only 2 s for a recovery, because an earlier visit had none"
    assert remarks == [(), (remark,)]


def test_known_failure_ends_its_episode_at_the_first_visit_that_repeats_it() -> None:
    result, runs = run_series(load_for(FOREVER), CRASH, CRASH_EACH)
    assert [run.last_visit.header.name for run in runs] == ["crash", "crash-each"]
    assert result.episode_table.unfinished == ()


def test_known_outage_does_not_shorten_the_wait_for_another_error() -> None:
    """The first cluster stops serving without a restart. On the second, n2 loads for 100 s."""
    load = load_for(100)

    def script(request: StoreRequest) -> Any:
        is_stuck = not has_restarted_cluster() and request.op.time > SECOND
        return "stuck" if is_stuck else load(request)

    starts = []

    def has_restarted_cluster() -> bool:
        return len(starts) > 1

    def execute(runnable: Any, options: RunOptions) -> RunResult:
        starts.append(runnable)
        return run_plan(runnable, options)

    pause = {"episode": "pause", "fault": "pause", "targets": "n1", "duration": "2s"}
    built = build_script_plan(script, nemesis=[pause, CRASH], time_limit="1ms")
    table = run_test(built, RunOptions(findings_only=True), execute).episode_table
    assert starts[1].short_waits.recovery < SERVICE_TIMEOUT
    assert list_verdicts(table) == [("pause", Verdict.INVALID), ("crash", Verdict.VALID)]
    assert table.rows[1].cells[Promise.RECOVERY].time_ns > 90 * SECOND


def test_correct_store_that_restarts_in_100_seconds_passes() -> None:
    result, runs = run_series(load_for(100), CRASH)
    assert (result.exit_code, len(runs)) == (EXIT_OK, 1)


def test_test_ends_if_nothing_works_with_one_client() -> None:
    def stop_soon(request: StoreRequest) -> Any:
        return request.op.time > SECOND // 2 and "broken"

    result, runs = run_series(stop_soon, ONE_CLIENT | {"duration": "2s"}, CRASH)
    assert (result.exit_code, len(runs)) == (EXIT_FAILED, 1)
    assert result.episode_table.unfinished == ("crash",)


def test_wait_that_ended_without_a_verdict_stays_long() -> None:
    """Requests also fail without a fault, so the first cluster's failures prove nothing."""

    def fail_at_random(request: StoreRequest) -> Any:
        return request.rng.random() < (0.2 if request.is_after else 0.02) and "busy"

    _, (first, second) = run_series(fail_at_random, CRASH, CRASH | {"episode": "again"})
    assert first.last_visit.outcome.expired_failure and first.exit_code == EXIT_UNKNOWN
    assert measure_last_visit(second) > SERVICE_TIMEOUT


def test_missing_failover_ends_its_run_and_is_awaited_only_once(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    paused_nodes = []
    real_pause = StateMachineSimulator.pause

    def record_pause(simulator: StateMachineSimulator, node: Any) -> None:
        paused_nodes.append(node)
        real_pause(simulator, node)

    def need_all_nodes(_: StoreRequest) -> Any:
        return any(node.paused for node in paused_nodes) and "timeout"

    monkeypatch.setattr(StateMachineSimulator, "pause", record_pause)
    pause = {"episode": "pause", "fault": "pause", "targets": "n1", "duration": "200ms"}
    nemesis = [pause, pause | {"episode": "again"}, pause | {"episode": "last"}]
    result, runs = run_series(need_all_nodes, *nemesis, thresholds={})
    (finding,) = result.episode_table.findings
    assert (finding.symptom, finding.episodes) == (NO_FAILOVER, ("pause",))
    for row in result.episode_table.rows[1:]:  # A failover may only have been slower than the wait.
        assert row.cells[Promise.FAILOVER].symptoms == ()
        assert row.remarks == ("waited only 2 s for a failover, because an earlier visit had none",)
    assert (len(runs), result.episode_table.unfinished) == (3, ())
    assert result.exit_code == EXIT_UNKNOWN
    healed = [run.last_visit.outcome.healed_at for run in runs]
    assert healed[0] > SERVICE_TIMEOUT and healed[1] < 10 * SECOND
    plan = build_script_plan(need_all_nodes, nemesis=nemesis).plan
    assert "1. No failover" in format_run_summary(result, plan)


def test_finding_in_the_baseline_does_not_hide_why_no_episode_ran() -> None:
    def refuse_new_keys(request: StoreRequest) -> Any:
        return "status-500" if request.op.f == "write" and request.op.key != 1 else None

    result, _ = run_series(refuse_new_keys, CRASH)
    stale_read = EpisodeFinding(STALE_READ, Verdict.INVALID, ("crash",), Disturbance.NONE, "stale")
    result = replace(result, episode_table=replace(result.episode_table, findings=(stale_read,)))
    plan = build_script_plan(refuse_new_keys, nemesis=[CRASH]).plan
    assert "first requests did not work" in format_run_summary(result, plan)


def test_outage_of_a_follower_is_not_dated_back_to_its_refusals() -> None:
    def stop_after_crash(request: StoreRequest) -> Any:
        return "broken" if request.is_after else request.node != "n2" and "status-409"

    result, _ = run_series(stop_after_crash, ONE_CLIENT, CRASH)
    assert list_verdicts(result.episode_table) == [
        ("one-client", Verdict.VALID),
        ("crash", Verdict.INVALID),
    ]


def test_saved_run_that_failed_its_baseline_keeps_its_verdicts(tmp_path: Path) -> None:
    def refuse_new_keys(request: StoreRequest) -> Any:
        return "status-500" if request.op.f == "write" and request.op.key != 1 else None

    built = build_script_plan(refuse_new_keys, nemesis=[CRASH])
    result = run_plan(built, RunOptions(results_dir=tmp_path))
    assert result.results["availability"].has_code(FindingCode.BASELINE_FAILED)
    verdicts = {name: check.verdict for name, check in result.results.items()}
    again = recheck_run(result.directory, is_own_run=True)
    assert {name: check.verdict for name, check in again.outcomes.items()} == verdicts
