"""Fuzzing: run random variations of base plans."""

from __future__ import annotations

from collections import Counter
from collections.abc import Collection, Iterator, Sequence
from itertools import chain, combinations

from msgspec.structs import replace

from weaklink.checker.interface import CheckResult
from weaklink.checker.proof.gaps import Gap
from weaklink.harness.base.durations import SECOND
from weaklink.harness.base.error_codes import ErrorCode
from weaklink.harness.base.exit_codes import EXIT_UNKNOWN
from weaklink.harness.base.fatal_signals import may_be_refusal
from weaklink.harness.base.text import pluralize, sanitize_line
from weaklink.harness.build.resolved_plan import ResolvedPlan
from weaklink.harness.interfaces.external_system import ExternalSystem
from weaklink.harness.plan.fuzz_options import FuzzOptions
from weaklink.harness.plan.schema import Plan
from weaklink.harness.results.campaign_stats import get_origin
from weaklink.harness.results.error_findings import error_to_finding, find_crash_cause
from weaklink.harness.results.headlines import first_clause
from weaklink.harness.results.outcomes import compare_with_expected
from weaklink.harness.results.run_origin import Purpose, trace_origin
from weaklink.harness.results.run_result import RunResult
from weaklink.harness.run.options import Retention
from weaklink.harness.search.accepted_file import get_acceptance_scope
from weaklink.harness.search.base_plans import (
    exclude_missing_features,
    exclude_unavailable_faults,
    load_base_plans,
)
from weaklink.harness.search.campaign import Campaign, CampaignOptions
from weaklink.harness.search.campaign_gaps import (
    BasePlanVerdicts,
    CampaignEvidence,
    find_plans_not_run,
    find_untested_crashes,
)
from weaklink.harness.search.campaign_result import CampaignResult, RandomizedSettings
from weaklink.harness.search.case_source import CaseSource, PlannedRun, RunAssessment, RunBatch
from weaklink.harness.search.event_tracker import EventTracker
from weaklink.harness.search.events import CampaignStarted, Search, SearchEvent, SearchNotice
from weaklink.harness.search.fuzz_support import get_fuzz_support
from weaklink.harness.search.random_plans import (
    FULL_ROUND_PERIOD,
    ROUNDS_PER_ORDER,
    choose_base_index,
    get_generated_values,
)
from weaklink.harness.search.random_plans.experience import NO_EXPERIENCE, Experience
from weaklink.harness.search.random_plans.features import list_used_features
from weaklink.harness.search.random_plans.live_plans import limit_episodes
from weaklink.harness.search.random_plans.run_kinds import STANDARD
from weaklink.harness.search.random_plans.run_size import SHORTEST_LIVE_RUN, LiveRunLength
from weaklink.harness.search.random_plans.run_traits import TrafficSource
from weaklink.harness.search.random_plans.variation import is_paced_by_measurement
from weaklink.harness.search.run_scheduler import RunScheduler, ScheduledRun
from weaklink.harness.search.search_space import (
    describe_search_space,
    describe_single_runs,
    describe_unreached,
    describe_untested_faults,
    list_searched_faults,
)
from weaklink.harness.search.standard_tests import StandardTests
from weaklink.nemesis.episodes.visits import group_episodes
from weaklink.nemesis.recorded.overlaps import FaultPair

MIN_TIME_PER_RUN = 2 * SHORTEST_LIVE_RUN  # Includes starting and stopping the cluster.
_NO_GENERATED_RUN = (
    "not tested: generated plans. The standard test comes first, and no time was left after it; "
    "increase --max-time."
)
# The errors with which a program may react to settings that it cannot use.
_REFUSAL_CODES = frozenset(
    {
        ErrorCode.NODE_CRASHED,
        ErrorCode.CRASH_LOOP,
        ErrorCode.NODE_START_FAILED,
        ErrorCode.NODE_START_TIMEOUT,
        ErrorCode.NODE_NOT_READY,
        ErrorCode.NODE_UNRESPONSIVE,
        ErrorCode.NO_LEADER,
        ErrorCode.JOB_FAILED,
        ErrorCode.JOB_TIMEOUT,
        ErrorCode.SETUP_REQUEST_FAILED,
        ErrorCode.SETUP_REJECTED,
        ErrorCode.COMMAND_FAILED,
        ErrorCode.COMMAND_TIMEOUT,
        ErrorCode.CLIENT_START_FAILED,
        ErrorCode.CLIENT_LOGIN_FAILED,
        ErrorCode.OPERATION_NEVER_SUCCEEDED,
    }
)


def fuzz_search(names: Sequence[str], options: CampaignOptions) -> Search[CampaignResult]:
    """Create a search that runs randomly generated plans.

    `names` are the base plans, or systems; see `load_base_plans`. Unknown runs are
    counted, but keep the campaign from passing only if they are a gap; see `BasePlanVerdicts`.

    Raises:
        UserError: If a plan or an option is invalid, or every plan expects a failure.
    """
    return Campaign(_FuzzSource(names, options), options).run()


class _FuzzSource(CaseSource[CampaignResult]):
    name = "fuzz"
    retention = Retention.FAILURES_AND_LIVE_LOGS

    def __init__(self, names: Sequence[str], options: CampaignOptions) -> None:
        self.plans, self._notices = load_base_plans(names, options.overrides)
        is_local = not options.executor.dask_scheduler
        if is_local:
            self.plans = list(map(exclude_unavailable_faults, self.plans))
        self.plans = [exclude_missing_features(plan, is_local=is_local) for plan in self.plans]
        self.overrides = replace(options.overrides, fuzz_targets=tuple(names))
        self._origins = [trace_origin(plan, options.overrides) for plan in self.plans]
        self._executor = options.executor
        self._first_seed = options.choose_first_seed()
        if self.overrides.seed is None:
            # Align the seeds so that no shard skips a kind of plan that the others run.
            self._first_seed -= self._first_seed % (len(self.plans) * ROUNDS_PER_ORDER)
        self._is_search = options.max_time > 0  # Otherwise it only repeats one run.
        required_seeds = self._select_required_seeds() if self._is_search else {}
        self._not_run = set(required_seeds)
        self._scheduler = RunScheduler(
            self.plans,
            self._first_seed,
            required_seeds,
            options.executor.select_shard,
            is_search=self._is_search,
        )
        opening = self._scheduler.opening
        self._standard_tests = StandardTests([run.plan for run in opening if run.kind is STANDARD])
        self._has_default_time = options.has_default_time
        if self._has_default_time:
            self.min_runs = max(1, self._count_required_runs(required_seeds.values()))
        self._lacks_generated_run = bool(opening)
        self._evidence = CampaignEvidence()
        self._verdicts = list(map(BasePlanVerdicts, self.plans))
        self._traffic: dict[str, TrafficSource] = {}
        self._traffic_gaps: list[Gap] = []
        self._experience = {plan.system.name: NO_EXPERIENCE for plan in self.plans}
        self._jobs = options.executor.parallelism(self.plans) or 1
        self._max_time = options.max_time
        self._unspent_time = options.max_time
        self._events = EventTracker(self.plans)
        self._fault_runs = Counter[str]()
        self._used_sizes: set[int] = set()
        self._varied_settings: set[str] = set()
        self._used_features: set[str] = set()
        self._runs_by_plan = Counter[int]()
        self._overlaps: dict[str, set[FaultPair]] = {plan.system.name: set() for plan in self.plans}

    def _select_required_seeds(self) -> dict[int, int]:
        """Return this shard's seeds in the first round that has all plans, by the plan's index."""
        size = len(self.plans)
        seeds_until_full_round = -self._first_seed % (size * FULL_ROUND_PERIOD)
        start = self._first_seed + seeds_until_full_round
        seeds = self._executor.select_shard(range(self._first_seed, start + size))
        return {choose_base_index(self.plans, seed): seed for seed in seeds if seed >= start}

    def _count_required_runs(self, required_seeds: Collection[int]) -> int:
        """Return how many runs start even if the default time is up.

        Simulated runs are short, so each base plan gets one, however slow the machine is.
        """
        if not all(plan.driver.is_simulated for plan in self.plans):
            return len(self._scheduler.opening)
        seeds = range(self._first_seed, max(required_seeds, default=0) + 1)
        return len(list(self._executor.select_shard(seeds)))

    def generate_batches(self) -> Iterator[RunBatch | SearchEvent]:
        plans = self.plans
        yield from map(SearchNotice, [*self._notices, *describe_search_space(plans)])
        opening = self._scheduler.opening
        description = f"generated from {pluralize(len(plans), 'plan')}"
        yield CampaignStarted(description, self._first_seed, bool(opening))
        self._record_traffic()
        yield chain(map(self._plan_opening_run, opening), self._plan_runs())

    def _plan_opening_run(self, run: ScheduledRun) -> PlannedRun:
        if self._has_default_time:
            return replace(self._attribute_run(run.plan, run.purpose), restarts_clock=True)
        plan = limit_episodes(run.plan, max(0, self._unspent_time))
        return self._attribute_run(plan, run.purpose)

    def _plan_runs(self) -> Iterator[PlannedRun]:
        while True:
            run = self._scheduler.generate_run(
                self._experience,
                self._choose_run_length,
                self._traffic,
                has_spare_time=self._has_spare_time(),
            )
            # Of the declaration, only the tolerated faults matter to a run and to its saved plan.
            fuzz = FuzzOptions(tolerated_faults=run.plan.fuzz.tolerated_faults)
            yield self._attribute_run(replace(run.plan, fuzz=fuzz), run.purpose)

    def _has_spare_time(self) -> bool:
        """Return whether another run would leave time for the base plans that have not run yet."""
        return self._unspent_time > (len(self._not_run) + 1) * MIN_TIME_PER_RUN or not self._not_run

    def _record_traffic(self) -> None:
        for kind in dict.fromkeys(plan.kind for plan in self.plans):
            plans = [plan for plan in self.plans if plan.kind == kind]
            traffic, gaps = get_fuzz_support(kind).record_traffic(plans, self._executor)
            self._traffic.update(traffic)
            self._traffic_gaps += gaps

    def _attribute_run(self, plan: Plan, purpose: Purpose) -> PlannedRun:
        """Return the run of a generated plan, which counts for its base plan."""
        index = choose_base_index(self.plans, plan.seed)
        origin = replace(self._origins[index], purpose=purpose, parent="")
        return PlannedRun(plan, scope=get_acceptance_scope(self.plans[index]), origin=origin)

    def _choose_run_length(self, experience: Experience) -> LiveRunLength:
        """Return bounds that leave time for the base plans that have not run yet."""
        keys = {assignment.partition("=")[0] for assignment in self.overrides.set_options}
        if self.overrides.time_limit is not None or "time_limit" in keys:
            return LiveRunLength(self.plans[0].time_limit, self.plans[0].time_limit, is_fixed=True)
        bounds = LiveRunLength().fit_into(self._max_time, min(3, len(self.plans)))
        # A base plan needs two runs to use all spellings and tasks.
        bounds = bounds.prefer_runs(self._max_time, 2 * len(self.plans), experience.mean_overhead)
        run_count = max(1, len(self._not_run))
        time_left = round(self._unspent_time * (1 - self._scheduler.reserved_share))
        return bounds.fit_into(time_left, run_count, experience.mean_overhead)

    def assess(self, plan: Plan, result: RunResult) -> RunAssessment:
        duration_s = result.episode_table.duration_s or result.duration_s
        self._unspent_time -= round(duration_s * SECOND / self._jobs)
        purpose = get_origin(result).purpose
        settings = get_generated_values(plan, self.plans)
        result = _excuse_rejected_settings(plan, settings, result)
        if purpose is not Purpose.RETRY:
            base_index = choose_base_index(self.plans, plan.seed)
            if self._scheduler.is_turn(plan.seed):
                self._not_run.discard(base_index)
                self._runs_by_plan[base_index] += 1
            is_standard = purpose is Purpose.STANDARD
            if is_standard:
                self._assess_standard_test(plan, result)
            else:
                self._lacks_generated_run = False
            if not (is_standard and result.exit_code == EXIT_UNKNOWN):  # It has a gap.
                self._verdicts[base_index].add(result)
            self._evidence.add(self.plans[base_index], result)
            self._events.add_run(self.plans[base_index], result)
            self._overlaps[plan.system.name] |= result.fault_overlaps
            self._fault_runs.update({name for name, _ in result.fault_overlaps})
            if result.ops:
                self._used_sizes.add(plan.nodes)
                self._varied_settings.update(settings)
                self._used_features.update(list_used_features(_omit_unreached(plan, result)))
            if not plan.driver.is_simulated:
                system = plan.system.name
                self._experience[system] = self._experience[system].with_run(result)
        return RunAssessment(replace(result, fault_overlaps=frozenset()), settings=settings)

    def _assess_standard_test(self, plan: Plan, result: RunResult) -> None:
        self._standard_tests.add(plan, result)
        if self._has_default_time:
            self._unspent_time = self._max_time

    def list_gaps(self) -> Sequence[Gap]:
        return [
            *self._traffic_gaps,
            *self._standard_tests.find_gaps(),
            *find_plans_not_run(self.plans, self._not_run),
            *(gap for verdicts in self._verdicts for gap in verdicts.find_gaps()),
            *(self._evidence.find_gaps() if self._is_search else ()),
            *(find_untested_crashes(self.plans) if self._is_search else ()),
        ]

    def describe_untested(self) -> Sequence[str]:
        if not self._is_search:
            return ()
        applied_faults = {name for name, runs in self._fault_runs.items() if runs}
        unreached = describe_unreached(
            self.plans, applied_faults, self._used_sizes, self._varied_settings, self._used_features
        )
        run_once = [self.plans[index] for index, runs in self._runs_by_plan.items() if runs == 1]
        return [
            *([_NO_GENERATED_RUN] if self._lacks_generated_run else []),
            *describe_untested_faults(self.plans, applied_faults),
            *unreached,
            *describe_single_runs(run_once),
        ]

    def finish(self, campaign: CampaignResult) -> CampaignResult:
        if not self._is_search:
            return campaign
        missing: set[FaultPair] = set()
        counts_pairs = False
        for plan in self.plans:
            resolved = ResolvedPlan(plan)
            if tolerated := list(resolved.system.capabilities.tolerated_faults):
                if isinstance(resolved.system, ExternalSystem):
                    tolerated = list_searched_faults(resolved)
                self._fault_runs.update(dict.fromkeys(tolerated, 0))
                if not plan.driver.is_simulated:  # It has too few runs to try most pairs.
                    continue
                counts_pairs = True
                pairs = set(combinations(sorted(tolerated), 2))
                missing |= pairs - self._overlaps[plan.system.name]
        return replace(
            campaign,
            recovery_times={
                plan.system.name: self._experience[plan.system.name].recovery_times
                for plan in filter(is_paced_by_measurement, self.plans)
            },
            event_coverage=self._events.summarize(),
            untested=self.describe_untested(),
            fault_runs=dict(sorted(self._fault_runs.items())),
            missing_fault_pairs=sorted(missing) if counts_pairs else None,
        )


def _omit_unreached(plan: Plan, result: RunResult) -> Plan:
    """Return a generated plan without the drawn episodes for which its run had no time."""
    unreached = group_episodes(plan.nemesis)[result.episodes.finished :]
    if not unreached:
        return plan
    _, entries = unreached[0]
    return replace(plan, nemesis=plan.nemesis[: entries[0]])


def _excuse_rejected_settings(
    plan: Plan, settings: RandomizedSettings, outcome: RunResult
) -> RunResult:
    """Return `outcome`, with an error changed to unknown if random settings caused it.

    `settings` are the declared values that the fuzzer chose for an external program. A program that
    fails to start or to serve requests with them may be rejecting a wrong declaration, so the
    search has a gap. Programs also reject settings with a panic, an exception or an abort, which
    the reason then names. Other fatal signals, such as a segmentation fault, and errors of the
    machine are never excused.
    """
    if (
        outcome.error is None
        or not settings
        or not isinstance(ResolvedPlan(plan).system, ExternalSystem)
    ):
        return outcome
    error = outcome.error
    if outcome.ops and error.code != ErrorCode.OPERATION_NEVER_SUCCEEDED:  # Something else failed.
        return outcome
    if error.code not in _REFUSAL_CODES or not may_be_refusal(error.fields.get("exit_status")):
        return outcome

    last_log_line = error.fields.get("log_tail", "").splitlines()[-1:]
    crash_cause = find_crash_cause(error.fields)
    reason = [crash_cause] if crash_cause else last_log_line
    message = sanitize_line(": ".join([first_clause(error.message), *reason]))
    finding = replace(error_to_finding(error), message=message)
    check_results = {
        "node-crashes": compare_with_expected("node-crashes", CheckResult.unknown(finding), {})
    }
    return replace(outcome, exit_code=EXIT_UNKNOWN, signature="", results=check_results)
