"""Sweeps: record a scenario, learn what its requests do, and try faults in each of them."""

from __future__ import annotations

import sys
import time
from collections.abc import Iterator, Mapping, Sequence
from pathlib import Path

from msgspec import Struct
from msgspec.structs import replace

from weaklink.apps.intercept.observed_steps import get_steps, get_traffic
from weaklink.apps.plan_sections import COMPOSE, SweepSection, has_scenario
from weaklink.apps.requirements import require_apps_extra
from weaklink.apps.sweep import gaps, sweep_cases
from weaklink.apps.sweep.acceptance import load_accepted_findings
from weaklink.apps.sweep.admission import RunAdmission
from weaklink.apps.sweep.baseline import SweepBaseline
from weaklink.apps.sweep.campaign import SweepCampaign, TaskAssessment
from weaklink.apps.sweep.case_table import CaseTable
from weaklink.apps.sweep.events import CaseFinished, StepsRecorded
from weaklink.apps.sweep.extent import UNDECIDED_STATUSES
from weaklink.apps.sweep.idle_run import observe_idle_run
from weaklink.apps.sweep.options import SweepOptions
from weaklink.apps.sweep.plan_loader import load_sweep_plan
from weaklink.apps.sweep.progress import SweepClock
from weaklink.apps.sweep.report.finding_text import map_accepted_reasons
from weaklink.apps.sweep.reporter import SweepReporter
from weaklink.apps.sweep.result import PAGE_FILE, STATE_FILE, CaseResult, SweepResult, report_case
from weaklink.apps.sweep.scheduler import CaseScheduler, SweepTask
from weaklink.apps.sweep.sweep_cases import SweepCase
from weaklink.checker.proof.gaps import Gap
from weaklink.harness.base.durations import SECOND
from weaklink.harness.base.errors import UserError
from weaklink.harness.base.exit_codes import EXIT_OK
from weaklink.harness.base.file_names import SWEEPS_DIRECTORY
from weaklink.harness.base.safe_paths import ensure_inside, relative_to_cwd
from weaklink.harness.base.text import pluralize
from weaklink.harness.build.resolved_plan import ResolvedPlan
from weaklink.harness.drivers.live.platforms.capability_probe import can_isolate_networks
from weaklink.harness.executors.process_pool import preload_modules
from weaklink.harness.interfaces.external_system import ExternalSystem
from weaklink.harness.plan.overrides import PlanOverrides
from weaklink.harness.plan.schema import Plan
from weaklink.harness.results.run_result import RunResult
from weaklink.harness.run.options import Retention
from weaklink.harness.search.accepted_file import get_accepted_path
from weaklink.harness.search.campaign import CampaignOptions
from weaklink.harness.search.campaign_result import CampaignResult
from weaklink.harness.search.case_source import (
    CaseSource,
    PlannedRun,
    PollingIterator,
    RunAssessment,
    RunBatch,
)
from weaklink.harness.search.events import CampaignStarted, Search, SearchEvent, SearchNotice

_UNLIMITED_TIME = 365 * 86_400 * SECOND
# Slow imports that most runs need, and that building a plan does not.
_RUN_MODULES = (
    "weaklink.apps.services.stubs.smtp",
    "weaklink.apps.intercept.interceptor",
    "weaklink.apps.sweep.scenario.session",
    "weaklink.apps.sweep.scenario.stores.postgres",
)


def sweep_search(name: str, options: CampaignOptions, sweep: SweepOptions) -> Search[SweepResult]:
    """Create a search that sweeps the plan `name`.

    Raises:
        UserError: If the plan or an option is invalid, or the system does not consist of programs.
        InfrastructureError: If the extra `apps` is not installed.
    """
    require_apps_extra("a sweep")
    if sweep.depth not in (1, 2):
        raise UserError(f"depth: expected 1 or 2, got {sweep.depth!r}")

    plan = load_sweep_plan(name, options.overrides, sweep.command, sweep.entry)
    executor = options.executor
    executor.select_shard(())  # Report an invalid --shard before the first run.
    admission = None
    if _can_run_side_by_side(plan) and not (executor.jobs or executor.dask_scheduler):
        admission = RunAdmission()
        options = replace(options, executor=replace(executor, jobs=admission.max_runs))

    source = _SweepSource(plan, options, sweep, admission)
    if admission:  # There will be dozens of workers.
        imported = [name for name in list(sys.modules) if name.startswith("weaklink.")]
        preload_modules([*imported, *_RUN_MODULES])
    # The source keeps the time. It also writes the JUnit file, whose tests are cases and not runs.
    campaign = SweepCampaign(source, replace(options, max_time=_UNLIMITED_TIME, junit_path=None))

    def run() -> Search[SweepResult]:
        with source.cleanup:
            yield from campaign.run()

    return run()


def _can_run_side_by_side(plan: Plan) -> bool:
    """Return whether a live scenario's clusters share no port and no server."""
    is_local = plan.hosts == "local" and "base_port" not in plan.driver_options
    if not (is_local and has_scenario(plan)) or plan.driver.is_simulated:
        return False
    system = ResolvedPlan(plan).system
    if not isinstance(system, ExternalSystem) or system.node_settings.host_services:
        return False
    return plan.system.name == COMPOSE or can_isolate_networks()


class _ActiveRun(Struct, frozen=True):
    task: SweepTask
    plan: Plan
    started: float


class _SweepSource(CaseSource[SweepResult]):
    """Leads a sweep through its phases, and connects the scheduler to the campaign's workers."""

    name = "sweep"
    retention = Retention.FAILURES_AND_LIVE_LOGS
    min_runs = 2  # The recordings of the whole workload and of the scenario.

    def __init__(
        self,
        plan: Plan,
        options: CampaignOptions,
        sweep: SweepOptions,
        admission: RunAdmission | None,
    ) -> None:
        assert plan.path is not None
        source = str(relative_to_cwd(plan.path))
        accepted = load_accepted_findings(get_accepted_path(plan.path))
        observe = plan.get_section(SweepSection).observe
        ignored = (*observe.ignore, *accepted.ignore, *sweep.ignore)
        plan = plan.with_section(SweepSection, observe=replace(observe, ignore=ignored))

        results_dir = options.overrides.results_dir
        shard = options.executor.shard
        suffix = f"-{shard.replace('/', '-of-')}" if shard else ""
        directory = results_dir / SWEEPS_DIRECTORY / f"{plan.name}{suffix}"
        ensure_inside(results_dir, directory / STATE_FILE, directory / PAGE_FILE)

        self._plan = plan
        self._options = sweep
        self._executor = options.executor
        self._admission = admission
        self._baseline = SweepBaseline(plan, options, sweep, directory, lambda: self.is_stopped)
        self._table = CaseTable(self._baseline, sweep, directory, source, shard)
        self._reporter = SweepReporter(plan, options, sweep, accepted, self._baseline, self._table)
        self._scheduler = CaseScheduler(self._baseline.model, self._baseline.targets)
        self._clock = SweepClock(options.max_time / SECOND)
        self._running: dict[Path | None, _ActiveRun] = {}  # By the plan's file.
        self._deferred: dict[SweepCase, tuple[Plan, RunResult]] = {}

        self.cleanup = self._baseline.cleanup
        self.plans = [self._baseline.runs.plan]
        # The saved plans already contain the other overrides.
        self.overrides = PlanOverrides(seed=plan.seed, results_dir=results_dir)

    def generate_batches(self) -> Iterator[RunBatch | SearchEvent]:
        yield CampaignStarted(f"sweep of {self._plan.name}", self._baseline.runs.plan.seed)
        yield from self._baseline.record()
        if not self._baseline.has_passed or self.is_stopped:
            return
        assert self._baseline.recorded is not None
        if self._options.is_interactive:  # The person's time does not count.
            self._clock.restart_time_limit()

        yield from self._learn_requests()
        if self.is_stopped:
            return

        self._clock.begin_phase("trying")
        cases = self._table.select()
        steps = {(event.step, event.site) for event in get_steps(self._baseline.recorded)}
        yield StepsRecorded(len(steps), len(cases))
        if self._options.list_only:
            return

        # Report these gaps early, because the user may prefer to fix them and start again.
        for gap in self._reporter.get_coverage().scenario_gaps:
            if gap.code not in self._plan.accept_gaps:
                yield SearchNotice(f"gap: {gap.message} [{gap.code}]\n  {gap.remedy}")
        yield from self._generate_case_batches(cases)

        if gaps.needs_idle_run(self._reporter.get_coverage()) and not self.is_stopped:
            yield SearchNotice("running without clients, to recognize housekeeping")
            traffic = get_traffic(self._baseline.recorded)
            duration = traffic.duration if traffic else 0
            self._reporter.idle = observe_idle_run(
                self._baseline.runs.plan, duration, self._executor
            )

    def _learn_requests(self) -> Iterator[RunBatch | SearchEvent]:
        assert self._baseline.recorded is not None
        self._clock.begin_phase("learning")
        self._scheduler = CaseScheduler(
            self._baseline.model,
            self._baseline.targets,
            get_steps(self._baseline.recorded),
            can_run_scenario=not self._options.is_interactive,
        )
        if problem := self._baseline.model.recording.checkpoint_problem:
            yield SearchNotice(f"the system could not be saved, so cases take longer: {problem}")
        if requests := self._baseline.list_selected_requests():
            yield SearchNotice(f"learning the effects of {pluralize(len(requests), 'request')}")
            self._scheduler.learn(requests)
            yield PollingIterator(self._prepare_next_run)

    def _generate_case_batches(self, cases: Sequence[SweepCase]) -> Iterator[RunBatch]:
        if self._options.depth == 1:
            yield self._schedule(cases)
            return
        early = [case for case in cases if case.cost < sweep_cases.SECOND_FAULT_COST]
        late = [case for case in cases if case.cost >= sweep_cases.SECOND_FAULT_COST]
        yield self._schedule(early)

        by_fault: dict[str, SweepCase] = {}
        for first in early:
            for case in self._table.get_result(first).second_faults:
                by_fault.setdefault(str(case.faults[-1]), case)  # Once for each step of a recovery.
        yield self._schedule([*self._table.add(by_fault.values()), *late])

    def _schedule(self, cases: Sequence[SweepCase]) -> RunBatch:
        self._scheduler.add(
            case for case in cases if self._table.get_result(case).status in UNDECIDED_STATUSES
        )
        return PollingIterator(self._prepare_next_run)

    def _prepare_next_run(self) -> PlannedRun | None:
        start_times = [run.started for run in self._running.values()]
        if self.is_stopped or (self._admission and not self._admission.admits(start_times)):
            return None
        task = self._scheduler.take_task()
        if task is None:
            return None
        run = self._baseline.runs.plan_task(task, self._baseline.model)
        self._running[run.plan.path] = _ActiveRun(task, run.plan, time.monotonic())
        return run

    @property
    def is_stopped(self) -> bool:
        if self._reporter.has_failed_fast or self._scheduler.error is not None:
            return True
        awaits_user = self._options.is_interactive and self._clock.phase == "recording"
        return self._clock.is_late and not awaits_user

    def poll_events(self) -> Sequence[SearchEvent]:
        if not self._clock.is_report_due:
            return ()
        if self._clock.phase == "trying":
            done = self._table.count_decided()
            total = len(self._table.cases)
        else:
            done = len(self._baseline.model.profiles)
            total = len(self._baseline.list_selected_requests())
        start_times = [run.started for run in self._running.values()]
        remaining_runs = self._scheduler.count_remaining_runs()
        return [self._clock.report_progress(done, total, start_times, remaining_runs)]

    def assess(self, plan: Plan, result: RunResult) -> RunAssessment:
        if self._admission and "ready_s" in result.metrics:
            self._admission.note_start_up(result.metrics["ready_s"])
        if active := self._running.pop(plan.path, None):
            return self._assess_task(active.task, plan, result)
        return self._baseline.assess(plan, result)

    def _assess_task(self, task: SweepTask, plan: Plan, run: RunResult) -> TaskAssessment:
        scheduler = self._scheduler
        self._clock.note_finished_run()
        scheduler.finish_task(task, run)
        self._reporter.error = scheduler.error
        events: list[SearchEvent] = [SearchNotice(message) for message in scheduler.notices]
        scheduler.notices.clear()

        if task.case:
            self._reporter.note_blocked_calls(run)
            self._deferred[task.case] = plan, run
        elif run is not scheduler.error:
            self._baseline.runs.discard(plan)

        decisions = {}
        for case in [case for case in self._deferred if not scheduler.is_undecided(case)]:
            case_plan, case_run = self._deferred.pop(case)
            result = scheduler.results.get(case)  # None if the case must run again.
            is_shown = bool(result and result.reproduce)
            decisions[case_plan.path] = is_shown or case_run.exit_code == EXIT_OK
            if not is_shown:
                self._baseline.runs.discard(case_plan)
            if result:
                events += self._save_result(case, result)
        return TaskAssessment(
            run if run is scheduler.error else None,
            events,
            is_deferred=task.case is not None,
            decisions=decisions,
        )

    def _save_result(self, case: SweepCase, result: CaseResult) -> list[SearchEvent]:
        case_gaps = (*result.gaps, *self._reporter.blocked_calls)
        self._table.save_result(case, replace(result, gaps=case_gaps))
        finished = CaseFinished(
            report_case(case, result), self._table.count_decided(), len(self._table.cases)
        )
        return [finished, *self._reporter.announce(case)]

    def get_accepted_reasons(self) -> Mapping[str, str]:
        return map_accepted_reasons(
            self._reporter.group_findings(), lambda finding: finding.signatures
        )

    def list_gaps(self) -> Sequence[Gap]:
        return self._reporter.list_gaps()

    def finish(self, campaign: CampaignResult) -> SweepResult:
        """Write the coverage page, sweep.json and the JUnit file, and return the result."""
        for active in self._running.values():
            self._baseline.runs.discard(active.plan)
        if not self._reporter.has_failed_fast:  # These are worse than cases that did not run.
            for case, unconfirmed in self._scheduler.list_unconfirmed().items():
                self._table.state.results[case.key] = unconfirmed
        return self._reporter.finish()
