"""Each visit is checked as it ends, and a test continues after a failure on a fresh cluster."""

from __future__ import annotations

from pathlib import Path
from typing import Any

import pytest
from msgspec.structs import replace

from tests.integration.plans.test_episodes import CRASH, ISOLATE, make_plan, run
from weaklink.checker.interface import Verdict
from weaklink.checker.proof.symptoms import STALE_READ, Promise
from weaklink.harness.base.durations import SECOND
from weaklink.harness.base.exit_codes import EXIT_FAILED, EXIT_OK
from weaklink.harness.build.episode_stage import EpisodeStage
from weaklink.harness.executors.series import run_test
from weaklink.harness.plan.schema import Plan
from weaklink.harness.report.text.episode_table import describe_episodes
from weaklink.harness.results.episode_table import EpisodeTable
from weaklink.harness.results.run_directory import load_results
from weaklink.harness.results.run_result import RunResult
from weaklink.harness.run.options import RunOptions
from weaklink.harness.run.run_plan import run_plan
from weaklink.nemesis.recorded.episodes import find_episodes

# An isolated leader of this Raft continues answering reads. Its invariants would notice that first.
STALE_LEADER = {
    "system": {"name": "raft", "bug": "reads-without-round"},
    "workload": {"name": "register", "keys": 1, "readers": {"node": "leader", "threads": 6}},
    "driver_options": {"invariants": False},
}
ISOLATE_LEADER = ISOLATE | {"targets": "leader", "duration": "2s"}
ISOLATE_AGAIN = ISOLATE_LEADER | {"episode": "again"}
QUIET = {"episode": "quiet", "fault": "slow", "targets": "n1", "delay": "1ms", "duration": "100ms"}


def make_stale_plan(*nemesis: Any, **keys: Any) -> Plan:
    return make_plan(*nemesis, **STALE_LEADER | keys)


def run_series(plan: Plan, **options: Any) -> tuple[RunResult, list[Plan]]:
    """Return the result of a test, and the plan of each of its runs."""
    plans = []

    def execute(runnable: Any, run_options: RunOptions) -> RunResult:
        plans.append(getattr(runnable, "plan", runnable))
        return run_plan(runnable, run_options)

    fail_fast = options.pop("fail_fast", False)
    result = run_test(plan, RunOptions(findings_only=True, **options), execute, fail_fast=fail_fast)
    return result, plans


def list_verdicts(table: EpisodeTable) -> list[tuple[str, Verdict]]:
    return [(row.name, row.verdict) for row in table.rows]


@pytest.mark.parametrize("workload", ["cas-register", "kv", "counter", "bank", "append"])
def test_each_visit_of_a_correct_system_is_checked_as_it_ends(workload: str) -> None:
    result, history = run(make_plan(ISOLATE, CRASH, workload=workload))
    assert result.exit_code == EXIT_OK
    assert [visit.outcome.is_checked for visit in find_episodes(history)] == [True] * 3


@pytest.mark.quick
def test_test_goes_on_after_a_failure_and_lists_its_repetitions_once() -> None:
    result, plans = run_series(make_stale_plan(ISOLATE_LEADER, QUIET, ISOLATE_AGAIN))
    table = result.episode_table
    assert result.exit_code == EXIT_FAILED
    assert list_verdicts(table) == [
        ("isolate", Verdict.INVALID),
        ("quiet", Verdict.VALID),
        ("again", Verdict.INVALID),
    ]
    (finding,) = table.findings
    assert (finding.symptom, finding.episodes) == (STALE_READ, ("isolate", "again"))
    assert [len(plan.nemesis) for plan in plans] == [3, 2]
    assert table.unfinished == ()


@pytest.mark.quick
def test_passing_test_is_one_run() -> None:
    result, plans = run_series(make_stale_plan(ISOLATE_LEADER, QUIET, system="raft"))
    assert (result.exit_code, len(plans)) == (EXIT_OK, 1)
    assert {row.verdict for row in result.episode_table.rows} == {Verdict.VALID}


def test_fail_fast_leaves_the_later_episodes_unfinished() -> None:
    result, plans = run_series(make_stale_plan(ISOLATE_LEADER, QUIET), fail_fast=True)
    assert (result.exit_code, len(plans)) == (EXIT_FAILED, 1)
    assert result.episode_table.unfinished == ("quiet",)


@pytest.mark.parametrize(
    ("keys", "exit_code"),
    [({"expect": {"linearizable": "invalid"}}, EXIT_OK), ({"stop_on": "never"}, EXIT_FAILED)],
)
def test_plan_may_keep_its_cluster_after_a_violation(keys: dict[str, Any], exit_code: int) -> None:
    result, plans = run_series(make_stale_plan(ISOLATE_LEADER, QUIET, **keys))
    assert (result.exit_code, len(plans)) == (exit_code, 1)
    assert result.episodes.is_complete
    isolate, quiet = result.episode_table.rows
    assert isolate.cells[Promise.ANSWERS].symptoms == (STALE_READ.name,)
    assert quiet.cells[Promise.ANSWERS].verdict == Verdict.UNKNOWN  # The first may hide another.
    assert bool(result.episode_table.findings) == (exit_code == EXIT_FAILED)


@pytest.mark.parametrize("keys", [{}, {"stop_on": "invalid"}])
def test_accepted_failure_does_not_keep_later_episodes_from_running(keys: dict[str, str]) -> None:
    plan = make_stale_plan(ISOLATE_LEADER, QUIET, **keys)
    first = run_plan(plan, RunOptions(findings_only=True))
    assert not first.episodes.is_complete
    accepted = dict.fromkeys(first.circumstances, "known")
    result, _ = run_series(plan, accepted_failures=accepted, fail_fast=True)
    assert result.accepted_reason
    assert list_verdicts(result.episode_table)[1:] == [("quiet", Verdict.VALID)]


def test_deadline_is_for_all_clusters_together() -> None:
    plan = replace(make_stale_plan(ISOLATE_LEADER, QUIET), episode_deadline=SECOND)
    result, plans = run_series(plan)
    assert (len(plans), result.episode_table.unfinished) == (1, ("quiet",))


def test_rows_are_published_in_order_and_never_change() -> None:
    versions: list[EpisodeTable] = []
    plan = make_stale_plan(QUIET, ISOLATE_LEADER, QUIET | {"episode": "calm"})
    result, _ = run_series(plan, on_table=versions.append)
    final = {row.name: row for row in result.episode_table.rows}
    finished = [
        [row for row in version.rows if row.name not in version.unfinished] for version in versions
    ]
    assert all(row.cells == final[row.name].cells for rows in finished for row in rows)
    assert [len(rows) for rows in finished] == sorted(len(rows) for rows in finished)
    assert {len(rows) for rows in finished} >= {2, 3}


def test_main_run_is_the_latest_and_only_new_findings_get_a_report(tmp_path: Path) -> None:
    result, _ = run_series(make_stale_plan(ISOLATE_LEADER, ISOLATE_AGAIN), results_dir=tmp_path)
    first, second = (tmp_path / "episodes" / name for name in result.episode_table.runs)
    assert (tmp_path / "latest").resolve() == first == result.directory
    assert (first / "report.html").exists() and not (second / "report.html").exists()
    assert [len(load_results(path)["episode_table"]["rows"]) for path in (first, second)] == [2, 1]


def test_jobs_spread_the_episodes_over_clusters(tmp_path: Path) -> None:
    plan = make_stale_plan(QUIET, ISOLATE_LEADER, QUIET | {"episode": "calm"}, ISOLATE_AGAIN)
    result = run_test(plan, RunOptions(results_dir=tmp_path), run_plan, jobs=2)
    table = result.episode_table
    assert result.exit_code == EXIT_FAILED
    assert [row.name for row in table.rows] == ["quiet", "isolate", "calm", "again"]
    assert [finding.episodes for finding in table.findings] == [("isolate", "again")]
    assert len(table.runs) >= 2


@pytest.mark.live
def test_live_run_ends_after_the_visit_with_an_anomaly_and_still_has_its_final_checks() -> None:
    system = {"name": "craq", "read_mode": "eventual"}
    isolate_tail = ISOLATE | {"targets": "tail", "duration": "1s"}
    plan = make_plan(isolate_tail, system=system, driver="live", time_limit="4m")
    result = run_plan(plan, RunOptions(findings_only=True))
    assert result.exit_code == EXIT_FAILED
    assert result.episodes.duration < plan.time_limit
    assert result.results["convergence"].verdict == "valid"


@pytest.mark.live
def test_live_run_without_an_anomaly_has_all_its_episodes() -> None:
    result = run_plan(make_plan(ISOLATE, CRASH, driver="live"))
    assert result.exit_code == EXIT_OK
    assert result.episodes.is_complete


def test_violation_before_the_first_visit_does_not_end_the_test(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    """A slow baseline of a live run is checked too, and may have a stale read."""
    monkeypatch.setattr(EpisodeStage, "_has_alarm", lambda stage: True)
    assert run_plan(make_plan(QUIET, CRASH), RunOptions()).last_visit.header.name == "quiet"


def test_finding_says_whether_it_preceded_every_fault() -> None:
    lagging = {"system": "zookeeper", "driver_options": {"latency": "1ms", "jitter": "20ms"}}
    workload = {"name": "register", "keys": 1, "round_robin_reads": True}
    early, _ = run_series(make_plan(QUIET | {"at": "6s"}, workload=workload, **lagging))
    late, _ = run_series(make_stale_plan(ISOLATE_LEADER))
    assert "before any fault" in describe_episodes(early.episode_table.findings[0])
    assert "before" not in describe_episodes(late.episode_table.findings[0])
