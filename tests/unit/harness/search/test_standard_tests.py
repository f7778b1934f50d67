"""A live search begins with the standard test, and does not pass without all of it."""

from __future__ import annotations

import time
from collections.abc import Callable
from pathlib import Path
from typing import Any

import pytest
from msgspec.structs import replace

import weaklink
from tests.unit.harness.search.random_plans.test_live_plans import UndeclaredStore
from weaklink.checker.proof.gaps import GapCode
from weaklink.harness.base.durations import SECOND
from weaklink.harness.base.exit_codes import EXIT_FAILED, EXIT_OK, EXIT_UNKNOWN
from weaklink.harness.build.build import build_plan, load_plan
from weaklink.harness.build.plan_builder import as_plan
from weaklink.harness.build.resolved_plan import ResolvedPlan
from weaklink.harness.check.episode_verdicts import has_drawn_episodes
from weaklink.harness.interfaces.driver_kind import DriverKind
from weaklink.harness.interfaces.external_settings import ExternalCapabilities
from weaklink.harness.interfaces.guarantees import Guarantee
from weaklink.harness.plan.overrides import PlanOverrides
from weaklink.harness.plan.schema import Plan
from weaklink.harness.results.episode_table import EpisodeRow, EpisodeTable
from weaklink.harness.results.run_origin import Purpose
from weaklink.harness.results.run_result import RunResult
from weaklink.harness.run.options import RunOptions
from weaklink.harness.run.series import list_episode_names
from weaklink.harness.search.base_plans import load_base_plans
from weaklink.harness.search.campaign_acceptances import CampaignAcceptances
from weaklink.harness.search.failures import SavedExample
from weaklink.harness.search.random_plans import choose_base_index, select_base_plans
from weaklink.harness.search.run_scheduler import RunScheduler
from weaklink.harness.search.standard_tests import StandardTests
from weaklink.nemesis.recorded.episodes import EpisodeTotals

BASE = {"system": "raft", "workload": "register", "driver": "live"}
STANDARD_TIME = 90 * SECOND


def generate_tests(**keys: Any) -> list[Plan]:
    scheduler = RunScheduler(select_base_plans([load_plan(BASE | keys)]), 0, {0: 0})
    return [run.plan for run in scheduler.opening]


def make_result(plan: Plan, exit_code: int, finished: int, duration_s: float = 1) -> RunResult:
    names = list_episode_names(plan) or ["crash"]
    rows = tuple(EpisodeRow(name, {}) for name in names)
    return RunResult(
        plan.name,
        "",
        plan.seed,
        DriverKind.LIVE,
        "2027-01-01T00:00:00+00:00",
        None,
        {},
        exit_code,
        duration_s,
        1,
        "",
        episodes=EpisodeTotals(finished, planned=20),
        episode_table=EpisodeTable(rows, unfinished=tuple(names[-1:] if finished < 20 else ())),
    )


def test_standard_test_has_the_thresholds_and_exclusions_of_its_base_plan() -> None:
    excluded = {"power-failure": "It never syncs."}
    (plan,) = generate_tests(nemesis="standard", excluded_episodes=excluded)
    assert plan.has_standard_test
    assert plan.excluded_episodes.items() >= excluded.items()
    assert plan.thresholds.all_faults_applied


def test_standard_test_without_thresholds_is_not_taken_for_drawn_episodes() -> None:
    (plan,) = generate_tests(thresholds={"all_faults_applied": False})
    assert not has_drawn_episodes(build_plan(plan).plan)


@pytest.mark.parametrize(("keys", "clients"), [({}, 60), ({"concurrency": 4}, 4)])
def test_standard_test_has_many_clients_by_default(keys: dict[str, int], clients: int) -> None:
    assert generate_tests(**keys)[0].concurrency == clients


@pytest.mark.parametrize("keys", [{"driver": "sim"}, {"ops": [{"at": "1s"}]}])
def test_simulations_and_listed_operations_have_no_standard_test(keys: dict[str, Any]) -> None:
    assert not generate_tests(**keys)


@pytest.mark.slow
def test_guarantees_of_a_database_share_one_standard_test_with_replicas() -> None:
    (plan,) = list_standard_tests("redis")
    assert plan.nodes > 1
    assert not ResolvedPlan(plan).workload.needs_final_reads


@weaklink.plugin
class StoreWithGuarantees(UndeclaredStore):
    supports = frozenset({"read", "write", "add", "elements"})
    capabilities = ExternalCapabilities(
        guarantees=(
            Guarantee(workload="register"),
            Guarantee(name="one-key", workload="register", workload_options={"keys": 1}),
            Guarantee(workload="set"),
        )
    )


@pytest.mark.slow
def test_guarantees_of_an_adapter_share_one_standard_test_for_each_workload() -> None:
    plans = list_standard_tests(f"{__name__}:StoreWithGuarantees")
    assert sorted(plan.workload.name for plan in plans) == ["register", "set"]


def list_standard_tests(name: str) -> list[Any]:
    bases = load_base_plans([name], PlanOverrides()).plans
    seeds = {choose_base_index(bases, seed): seed for seed in range(len(bases))}
    return [run.plan for run in RunScheduler(bases, 0, seeds).opening]


@pytest.mark.parametrize(
    ("exit_code", "finished", "is_gap"),
    [(EXIT_OK, 20, False), (EXIT_OK, 19, True), (EXIT_UNKNOWN, 20, True), (EXIT_FAILED, 3, False)],
)
def test_standard_test_must_pass_as_a_whole_or_fail(
    exit_code: int, finished: int, is_gap: bool
) -> None:
    (plan,) = generate_tests()
    tests = StandardTests([plan])
    assert [gap.code for gap in tests.find_gaps()] == [GapCode.STANDARD_TEST_INCOMPLETE]
    tests.add(plan, make_result(plan, exit_code, finished))
    assert bool(list(tests.find_gaps())) == is_gap


@pytest.mark.parametrize(("finished", "is_gap"), [(3, True), (20, False)])
def test_accepted_failure_excuses_no_episode(finished: int, is_gap: bool) -> None:
    (plan,) = generate_tests()
    tests = StandardTests([plan])
    result = replace(make_result(plan, EXIT_FAILED, finished), accepted_reason="It is known.")
    tests.add(plan, result)
    assert bool(list(tests.find_gaps())) == is_gap


@pytest.fixture
def search(
    in_process_runs: None, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> Callable[[str | None], tuple[list[Plan], Any]]:
    """Return a function that runs a search, in which only the runs take time, and all pass."""
    plans: list[Plan] = []
    now_s = [0.0]

    def run(runnable: Any, options: RunOptions) -> RunResult:
        plan = as_plan(runnable)
        plans.append(plan)
        needed = STANDARD_TIME if options.origin.purpose is Purpose.STANDARD else plan.time_limit
        duration = min(needed, plan.episode_deadline or needed)
        now_s[0] += duration / SECOND
        return make_result(plan, EXIT_OK, 20 * duration // needed, duration / SECOND)

    monkeypatch.setattr("weaklink.harness.search.run_task.run_catching_errors", run)
    monkeypatch.setattr(time, "monotonic", lambda: now_s[0])
    monkeypatch.chdir(tmp_path)
    Path("base.yaml").write_text("{system: raft, workload: register, driver: live}")
    return lambda max_time: (plans, weaklink.fuzz("base.yaml", max_time=max_time, seed=0))


@pytest.mark.slow
def test_default_time_begins_after_the_standard_test(search: Any) -> None:
    (standard, *drawn), result = search(None)
    assert standard.has_episodes and standard.thresholds.all_faults_applied
    assert sum(plan.time_limit for plan in drawn) >= 60 * SECOND
    assert result.passed
    assert result.episode_rate.count == 20 * len(result.runs)
    assert "not tested: generated plans" not in result.summary


@pytest.mark.slow
def test_search_says_that_the_standard_test_took_all_its_time(search: Any) -> None:
    (_,), result = search(f"{STANDARD_TIME // SECOND}s")
    assert result.passed
    assert result.untested[0].startswith("not tested: generated plans. ")


@pytest.mark.slow
def test_search_that_is_too_short_for_the_standard_test_ends_in_time_as_unknown(
    search: Any,
) -> None:
    (standard,), result = search("30s")
    assert standard.episode_deadline == 30 * SECOND
    assert result.exit_code == EXIT_UNKNOWN
    assert [gap.code for gap in result.gaps] == [GapCode.STANDARD_TEST_INCOMPLETE]


@pytest.mark.slow
def test_retry_of_an_accepted_failure_takes_no_time_from_a_standard_test(
    search: Any, monkeypatch: pytest.MonkeyPatch
) -> None:
    cells = "{system: raft, driver: live, matrix: {workload: [register, counter]}}"
    Path("two.yaml").write_text(cells)
    saved = replace(load_plan(Path("base.yaml")), time_limit=100 * SECOND)
    example = SavedExample("known", saved, is_minimal=True, scope=None)
    monkeypatch.setattr("weaklink.harness.search.campaign.load_examples", lambda *_: [example])
    monkeypatch.setattr(CampaignAcceptances, "load_reasons", lambda *_: {"known": "It is known."})
    result = weaklink.fuzz("two.yaml")
    assert result.retried == {"known"}
    assert not result.gaps
