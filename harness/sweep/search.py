"""Sweeps: record a scenario, learn what its requests do, and try faults in each of them."""

from __future__ import annotations

import sys
import time
from collections.abc import Iterable, Iterator, Mapping, Sequence
from contextlib import ExitStack, closing
from functools import partial
from pathlib import Path

from msgspec import Struct
from msgspec.structs import replace

from weaklink.checker import REGISTRY
from weaklink.checker.run.operation_assertions import OperationAssertionChecker
from weaklink.harness.base.durations import SECOND, format_duration
from weaklink.harness.base.errors import UserError
from weaklink.harness.base.exit_codes import (
    EXIT_FAILED,
    EXIT_OK,
    EXIT_UNKNOWN,
)
from weaklink.harness.base.run_notes import NoteCode
from weaklink.harness.base.safe_paths import ensure_inside
from weaklink.harness.contracts.containers import EntryChoice
from weaklink.harness.contracts.external_system import ExternalSystem
from weaklink.harness.contracts.findings import FindingCode
from weaklink.harness.contracts.gaps import Gap, GapCode, mark_accepted
from weaklink.harness.contracts.scenarios import (
    EFFECTS_CHECK,
    RequestId,
    ScenarioRecording,
    ServiceCoverage,
    SessionSpec,
    StartMode,
    SweepFinding,
)
from weaklink.harness.drivers.live.checkpoints import CheckpointStore
from weaklink.harness.drivers.live.hosts.capability_probe import can_isolate_networks
from weaklink.harness.history.formatting import pluralize
from weaklink.harness.plan.schema import COMPOSE, Plan, dump_plan
from weaklink.harness.report.finding_text import map_accepted_reasons
from weaklink.harness.runner import build, plan_loader
from weaklink.harness.runner.plan_loader import PlanOverrides
from weaklink.harness.runner.process_pool import preload_modules
from weaklink.harness.runner.resolved_plan import ResolvedPlan
from weaklink.harness.runner.run_options import Retention
from weaklink.harness.scenario.stores.ignored import IgnoreRules
from weaklink.harness.scenario.timing import choose_periods
from weaklink.harness.search import sweep_cases
from weaklink.harness.search.accepted_file import get_accepted_path, load_accepted
from weaklink.harness.search.campaign import Campaign, CampaignOptions
from weaklink.harness.search.campaign_result import CampaignResult
from weaklink.harness.search.case_source import (
    CaseSource,
    PlannedRun,
    PollingIterator,
    RunAssessment,
    RunBatch,
)
from weaklink.harness.search.events import (
    CampaignStarted,
    FailureFound,
    Search,
    SearchEvent,
    SearchNotice,
)
from weaklink.harness.search.sweep_cases import SweepCase, SweepStatus
from weaklink.harness.store.run_directory import write_json
from weaklink.harness.store.run_result import EVIDENCE_CHECK, RunResult
from weaklink.harness.sweep import databases, gaps, request_cases
from weaklink.harness.sweep.admission import RunAdmission
from weaklink.harness.sweep.coverage import CoverageTable
from weaklink.harness.sweep.events import (
    CaseFinished,
    FindingsConfirmed,
    StepsRecorded,
    SweepProgress,
)
from weaklink.harness.sweep.extent import UNDECIDED_STATUSES, SweepExtent
from weaklink.harness.sweep.findings import find_routine_tables, group_findings
from weaklink.harness.sweep.gaps import CaseCoverage, ObservedActivity, SweepCoverage
from weaklink.harness.sweep.idle_run import observe_idle_run
from weaklink.harness.sweep.model import ScenarioModel
from weaklink.harness.sweep.result import (
    PAGE_FILE,
    STATE_FILE,
    SWEEPS_DIRECTORY,
    CaseResult,
    SweepResult,
    SweepState,
    load_sweep_state,
    report_case,
    write_sweep_reports,
)
from weaklink.harness.sweep.runs import RunPlanner
from weaklink.harness.sweep.scenario_gaps import find_scenario_gaps
from weaklink.harness.sweep.scheduler import CaseScheduler, SweepTask
from weaklink.harness.sweep.selection import CaseSelection

PROGRESS_INTERVAL_S = 20.0
_UNLIMITED_TIME = 365 * 86_400 * SECOND
# Slow imports that most runs need, and that building a plan does not.
_RUN_MODULES = (
    "weaklink.harness.drivers.live.stub_smtp",
    "weaklink.harness.injection.interceptor",
    "weaklink.harness.scenario.session",
    "weaklink.harness.scenario.stores.postgres",
)


class SweepOptions(Struct, frozen=True):
    """Which cases a sweep runs.

    Attributes:
        depth: With 2, it also holds requests and adds second faults.
        resume: Whether to keep the verdicts of the last sweep.
        list_only: Whether to inject no fault, and leave the last sweep's results alone.
        fail_fast: Whether to stop all clusters once a case has a new finding.
        command: The command that replaces the plan's workload.
        is_isolated: Whether each case starts a new system, rather than from a checkpoint.
        entry: The service of a Compose file that receives the requests.
        ignore: Patterns to add to the plan's `observe.ignore`.
        is_thorough: Whether to try every fault at every step. A `depth` of 2 implies it.
        is_interactive: As in `SessionSpec`.
        has_strict_coverage: Whether all that the coverage table lists as not tested is a gap.
    """

    depth: int = 1
    selection: CaseSelection = CaseSelection()
    resume: bool = False
    list_only: bool = False
    fail_fast: bool = False
    command: Sequence[str] = ()
    is_isolated: bool = False
    entry: EntryChoice = ""
    ignore: Sequence[str] = ()
    is_thorough: bool = False
    is_interactive: bool = False
    has_strict_coverage: bool = False

    @property
    def has_all_cases(self) -> bool:
        """Whether the selection applies to all cases, rather than to the default ones."""
        return self.is_thorough or self.depth > 1 or self.selection.names_faults


def sweep_search(name: str, options: CampaignOptions, sweep: SweepOptions) -> Search[SweepResult]:
    """Create a search that sweeps the plan `name`.

    Raises:
        UserError: If the plan or an option is invalid, or the system does not consist of programs.
    """
    if sweep.depth not in (1, 2):
        raise UserError(f"depth: expected 1 or 2, got {sweep.depth!r}")
    plan = plan_loader.load_sweep_plan(name, options.overrides, sweep.command, sweep.entry)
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
    campaign = Campaign(source, replace(options, max_time=_UNLIMITED_TIME, junit_path=None))

    def run() -> Search[SweepResult]:
        with source.cleanup:
            yield from campaign.run()

    return run()


def _can_run_side_by_side(plan: Plan) -> bool:
    """Return whether a live scenario's clusters share no port and no server."""
    is_local = plan.hosts == "local" and "base_port" not in plan.driver_options
    if not (is_local and plan.has_scenario) or plan.driver.deterministic:
        return False
    system = ResolvedPlan(plan).system
    if not isinstance(system, ExternalSystem) or system.node_settings.host_services:
        return False
    return plan.system.name == COMPOSE or can_isolate_networks()


def _examines_data(plan: Plan, recording: RunResult) -> bool:
    """Return whether an operation's assertion or a history checker examined a run's results."""
    assertions = recording.results.get(OperationAssertionChecker.name)
    return bool(
        (assertions and assertions.data.get("checks"))
        or EVIDENCE_CHECK not in recording.results  # The workload has its own checkers.
        or any(not REGISTRY.get(it, "").startswith("weaklink.checker.run.") for it in plan.checkers)
    )


def _require_working_command(run: RunResult, recording: ScenarioRecording) -> None:
    """Raise UserError if the command failed without a fault, or sent no request."""
    stub_codes = (GapCode.STUB_REQUEST_INVALID, GapCode.STUB_ROUTE_MISSING)
    causes = [note.message for note in run.notes if note.code == NoteCode.SERVICE_UNREACHABLE]
    causes += [f"{gap.message}. {gap.remedy}" for gap in run.gaps if gap.code in stub_codes]
    if run.directory:
        causes.append(f"The services' logs: {run.directory}/*/node.log")
    for failure in recording.failures.values():
        raise UserError("\n".join([f"without any fault, {failure}", *causes]))


class _ActiveRun(Struct, frozen=True):
    task: SweepTask
    plan: Plan
    started: float


class _SweepSource(CaseSource[SweepResult]):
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
        overrides, executor = options.overrides, options.executor
        assert plan.path is not None
        source = str(plan_loader.relative_to_cwd(plan.path))
        self._accepted = load_accepted(get_accepted_path(plan.path))
        ignored = (*plan.observe.ignore, *self._accepted.ignore, *sweep.ignore)
        plan = replace(plan, observe=replace(plan.observe, ignore=ignored))
        self._accepted_gaps = plan.accept_gaps
        if not plan.has_command:  # An unused stub must not make the runs under load unknown.
            plan = replace(plan, accept_gaps=(*plan.accept_gaps, GapCode.STUB_NOT_CALLED))
        system = ResolvedPlan(plan).system
        if not isinstance(system, ExternalSystem):
            raise UserError(f"{plan.name}: only programs can be swept: use `weaklink fuzz`")
        self._services = system.services or {node: (node,) for node in system.nodes}
        sweep.selection.check_names(self._services)
        assigned = {assignment.partition("=")[0] for assignment in overrides.set_options}
        make_recording = partial(
            sweep_cases.make_recording_plan, plan, keeps_rate="rate" in assigned
        )
        self._long_recording = make_recording(keeps_time_limit=True)
        has_time_limit = overrides.time_limit is not None or "time_limit" in assigned
        recording = self._long_recording if has_time_limit else make_recording()
        built = build.build_plan(recording)  # Report now if steps cannot be observed.
        periods = choose_periods(plan, built.properties, is_simulated=plan.driver.deterministic)
        self._has_properties = bool(built.properties)
        self._max_time_s = options.max_time / SECOND
        self._started = self._reported = time.monotonic()
        self._begin_phase("recording")
        self._admission = admission
        self.cleanup = ExitStack()
        self.plans = [recording]
        # The saved plans already contain the other overrides.
        self.overrides = PlanOverrides(seed=plan.seed, results_dir=overrides.results_dir)
        self._plan_name, self._options, self._executor = plan.name, sweep, executor
        self._targets = sweep_cases.find_sweep_targets(
            system,
            is_simulated=plan.driver.deterministic,
            has_custom_operations=plan.has_scenario,
        )
        self._results_dir = overrides.results_dir
        shard = f"-{executor.shard.replace('/', '-of-')}" if executor.shard else ""
        self._directory = self._results_dir / SWEEPS_DIRECTORY / f"{plan.name}{shard}"
        ensure_inside(self._results_dir, self._directory / STATE_FILE, self._directory / PAGE_FILE)
        self._runs = RunPlanner(
            recording, self._results_dir, self._directory, periods.effect_timeout
        )
        self._state = SweepState(
            dump_plan(replace(self._runs.plan, accept_gaps=())),
            source=source,
            shard=executor.shard,
            depth=sweep.depth,
            is_thorough=sweep.has_all_cases,
        )
        if sweep.resume:
            self._load_state()
        self._recorded: RunResult | None = None
        self._cases: dict[str, SweepCase] = {}
        self._has_load_checks = False
        self._has_data_checks = False
        self._extent: SweepExtent | None = None  # None until the cases are known.
        self._idle = ObservedActivity()
        self._junit_path = options.junit_path
        self._scenario_run: RunResult | None = None
        self._model = ScenarioModel(ScenarioRecording(), ())
        self._scheduler = CaseScheduler(self._model, self._targets)
        self._running: dict[Path | None, _ActiveRun] = {}  # By the plan's file.
        self._deferred: dict[SweepCase, tuple[Plan, RunResult]] = {}
        self._blocked_calls: list[Gap] = []
        self._announced: set[str] = set()  # The cases of the new findings.

    def _load_state(self) -> None:
        path = self._directory / STATE_FILE
        if not path.exists():
            return
        try:
            saved = load_sweep_state(path)
        except UserError as error:
            raise UserError(f"{error}; omit --resume to start again") from None
        if saved.plan != self._state.plan:
            raise UserError(f"{path}: the plan has changed; omit --resume to start again")
        self._state = replace(self._state, results=saved.results)

    def generate_batches(self) -> Iterator[RunBatch | SearchEvent]:
        yield CampaignStarted(f"sweep of {self._plan_name}", self._runs.plan.seed)
        yield from self._run_without_faults()
        if self._recorded and self._runs.plan.system.name == COMPOSE:
            yield from self._learn_databases()
        if self._recorded is None or self._recorded.exit_code != EXIT_OK or self.is_stopped:
            return
        if self._options.is_interactive:  # The person's time does not count.
            self._max_time_s += time.monotonic() - self._started
        yield from self._learn_requests()
        if self.is_stopped:
            return
        self._begin_phase("trying")
        cases = self._select_cases()
        steps = {(event.step, event.site) for event in self._recorded.steps}
        yield StepsRecorded(len(steps), len(cases))
        if self._options.list_only:
            return
        for gap in self._get_coverage().scenario_gaps:  # The user may prefer to start again now.
            if gap.code not in self._accepted_gaps:
                yield SearchNotice(f"gap: {gap.message} [{gap.code}]\n  {gap.remedy}")
        yield from self._generate_case_batches(cases)
        if gaps.needs_idle_run(self._get_coverage()) and not self.is_stopped:
            yield SearchNotice("running without clients, to recognize housekeeping")
            duration = self._recorded.traffic.duration
            self._idle = observe_idle_run(self._runs.plan, duration, self._executor)

    def _run_without_faults(self) -> Iterator[RunBatch | SearchEvent]:
        """Record the steps under the whole workload, and the scenario's single requests."""
        plan = self._runs.plan
        yield SearchNotice("recording what the system does without faults")
        runs = [] if plan.has_command else [self._runs.plan_load_recording()]
        yield [*runs, self._plan_scenario_recording()] if plan.has_scenario else runs
        is_unknown = self._recorded is not None and self._recorded.exit_code == EXIT_UNKNOWN
        if is_unknown and runs and plan != self._long_recording and not self.is_stopped:
            self._runs.plan = self._long_recording
            limit = format_duration(self._runs.plan.time_limit)
            yield SearchNotice(f"the short recording has no verdict: recording for {limit}")
            yield [self._runs.plan_load_recording()]

    def _plan_scenario_recording(self) -> PlannedRun:
        plan = self._runs.plan
        options = self._options
        if plan.driver.deterministic or options.is_isolated or self._executor.dask_scheduler:
            start = StartMode.FRESH
        else:
            store = self.cleanup.enter_context(closing(CheckpointStore()))
            self._runs.checkpoint_store = str(store.path)
            # Checks and workloads need their own clients.
            can_replay = options.is_interactive or (plan.has_command and not self._has_properties)
            start = StartMode.REPLAY if can_replay else StartMode.RESTORE
        spec = SessionSpec(
            start=start,
            named_reads=tuple(options.selection.requests),
            is_interactive=options.is_interactive,
        )
        return self._runs.plan_recording(spec)

    def _learn_requests(self) -> Iterator[RunBatch | SearchEvent]:
        assert self._recorded is not None
        self._begin_phase("learning")
        self._runs.has_checks = self._has_data_checks or self._has_properties
        self._scheduler = CaseScheduler(
            self._model,
            self._targets,
            self._recorded.steps,
            can_run_scenario=not self._options.is_interactive,
        )
        if problem := self._model.recording.checkpoint_problem:
            yield SearchNotice(f"the system could not be saved, so cases take longer: {problem}")
        if requests := self._list_selected_requests():
            yield SearchNotice(f"learning the effects of {pluralize(len(requests), 'request')}")
            self._scheduler.learn(requests)
            yield PollingIterator(self._prepare_next_run)

    def _list_selected_requests(self) -> list[RequestId]:
        titles = self._model.titles
        return [name for name in titles if self._options.selection.includes_request(titles[name])]

    def _learn_databases(self) -> Iterator[RunBatch | SearchEvent]:
        """Add the databases that the steps have revealed, and spare those that are not durable."""
        assert self._recorded is not None
        plan, steps = self._runs.plan, [*self._recorded.steps, *self._model.recorded_steps]
        if plan.has_scenario and self._recorded.exit_code == EXIT_OK and not self.is_stopped:
            if unknown := databases.find_unknown_databases(plan, steps):
                yield SearchNotice(f"looking for the port and the login of {', '.join(unknown)}")
                self._runs.plan = databases.add_databases(plan, unknown)
                self._long_recording = replace(self._long_recording, system=self._runs.plan.system)
            remaining = databases.find_unknown_databases(self._runs.plan, steps)
            if remaining != unknown:
                yield from self._run_without_faults()
        volatile = databases.find_volatile_databases(steps, self._model.recording.stores.durable)
        self._targets = replace(self._targets, spared={**self._targets.spared, **volatile})

    def _select_cases(self) -> list[SweepCase]:
        """Return the cases of this shard, and note which ones the options leave out."""
        selection = self._options.selection
        has_all = self._options.has_all_cases
        cases = self._list_cases(selection, has_all=has_all)
        unmatched = [
            option
            for option, part in selection.split_by_value()
            if not (part.cases or self._list_cases(part, has_all=has_all))
        ]
        unselected = set(self._list_cases(CaseSelection(), has_all=True)) - set(cases)
        deselected = {case for case in unselected if has_all or case.is_default}
        self._extent = SweepExtent(
            depth=self._options.depth,
            deselected=deselected,
            deselected_requests=len(self._model.titles) - len(self._list_selected_requests()),
            thorough_cases=len(unselected - deselected),
            unmatched_options=tuple(unmatched),
            has_other_shards=not all(map(self._is_in_shard, cases)),
        )
        saved = self._state.results.values()
        self._add_cases(result.failed_case for result in saved if result.failed_case)
        return self._add_cases(filter(self._is_in_shard, cases))

    def _list_cases(self, selection: CaseSelection, *, has_all: bool) -> list[SweepCase]:
        assert self._recorded is not None
        depth = self._options.depth
        steps = self._recorded.steps
        cases = request_cases.list_request_cases(
            self._model, self._targets, depth, selection.includes
        )
        if self._has_load_checks:
            limit = self._runs.plan.time_limit
            loaded = sweep_cases.list_cases(steps, self._targets, limit, depth, selection.includes)
            if not self._model.targets:  # There are no other cases.
                loaded = [replace(case, is_default=True) for case in loaded]
            elif depth == 1:
                loaded = request_cases.select_load_cases(loaded, steps, self._model, limit)
            cases += loaded
        default = [case for case in cases if case.is_default]
        others = [case for case in cases if has_all and not case.is_default]
        return [*default, *sorted(others, key=lambda case: case.cost)]

    def _generate_case_batches(self, cases: Sequence[SweepCase]) -> Iterator[RunBatch]:
        if self._options.depth == 1:
            yield self._schedule(cases)
            return
        early = [case for case in cases if case.cost < sweep_cases.SECOND_FAULT_COST]
        late = [case for case in cases if case.cost >= sweep_cases.SECOND_FAULT_COST]
        yield self._schedule(early)
        seconds: dict[str, SweepCase] = {}
        for first in early:
            for case in self._get_result(first).second_faults:
                seconds.setdefault(str(case.faults[-1]), case)  # Once for each step of a recovery.
        yield self._schedule([*self._add_cases(seconds.values()), *late])

    def _schedule(self, cases: Sequence[SweepCase]) -> RunBatch:
        self._scheduler.add(
            case for case in cases if self._get_result(case).status in UNDECIDED_STATUSES
        )
        return PollingIterator(self._prepare_next_run)

    def _prepare_next_run(self) -> PlannedRun | None:
        start_times = [run.started for run in self._running.values()]
        if self.is_stopped or (self._admission and not self._admission.admits(start_times)):
            return None
        task = self._scheduler.take_task()
        if task is None:
            return None
        run = self._runs.plan_task(task, self._model)
        self._running[run.plan.path] = _ActiveRun(task, run.plan, time.monotonic())
        return run

    @property
    def _awaits_user(self) -> bool:
        return self._options.is_interactive and self._phase == "recording"

    @property
    def _has_failed_fast(self) -> bool:
        return self._options.fail_fast and bool(self._announced)

    @property
    def is_stopped(self) -> bool:
        is_late = time.monotonic() > self._started + self._max_time_s and not self._awaits_user
        return is_late or self._has_failed_fast or self._scheduler.error is not None

    def _begin_phase(self, phase: str) -> None:
        self._phase = phase
        self._phase_started = time.monotonic()
        self._finished_runs = 0
        self._longest_run_s = 0.0

    def poll_events(self) -> Sequence[SearchEvent]:
        now = time.monotonic()
        if now < self._reported + PROGRESS_INTERVAL_S:
            return ()
        self._reported = now
        if self._phase == "trying":
            done, total = self._count_decided(), len(self._cases)
        else:
            done, total = len(self._model.profiles), len(self._list_selected_requests())
        remaining_s = None
        if self._running:  # Each run in progress counts as half done.
            in_progress = len(self._running) / 2
            run_time_s = (now - self._phase_started) / (self._finished_runs + in_progress)
            remaining_s = run_time_s * (self._scheduler.count_remaining_runs() - in_progress)
            ages_s = [now - run.started for run in self._running.values()]
            self._longest_run_s = max(self._longest_run_s, *ages_s)
            remaining_s += self._longest_run_s  # The last runs leave the other workers idle.
        return [SweepProgress(self._phase, done, total, now - self._started, remaining_s)]

    def _count_decided(self) -> int:
        return len(self._cases.keys() & self._state.results.keys())

    def _get_result(self, case: SweepCase) -> CaseResult:
        return self._state.results.get(case.key, CaseResult("", SweepStatus.NOT_RUN))

    def _is_in_shard(self, case: SweepCase) -> bool:
        """Assign a case by its key, because live shards may record different steps."""
        index, _, count = (self._executor.shard or "1/1").partition("/")
        return int(case.key, 16) % int(count) == int(index) - 1

    def _add_cases(self, cases: Iterable[SweepCase]) -> list[SweepCase]:
        added = {case.key: case for case in cases if self._options.selection.includes(case)}
        self._cases |= added
        return [*added.values()]

    def assess(self, plan: Plan, result: RunResult) -> RunAssessment:
        if self._admission and "ready_s" in result.metrics:
            self._admission.note_start_up(result.metrics["ready_s"])
        if active := self._running.pop(plan.path, None):
            return self._assess_task(active.task, plan, result)
        if plan.sweep_session:
            return self._assess_recording(plan, result)
        is_unchecked = any(
            it.has_code(FindingCode.NOTHING_CHECKED) for it in result.results.values()
        )
        self._has_load_checks = not (is_unchecked and plan.has_scenario)
        self._has_data_checks = _examines_data(plan, result)
        if not self._has_load_checks and result.exit_code == EXIT_UNKNOWN:
            self._recorded = replace(
                result, exit_code=EXIT_OK, results={}, summary="", signature=""
            )
            return RunAssessment(None)
        self._recorded = result
        is_last = plan.time_limit == self._long_recording.time_limit
        if result.exit_code == EXIT_UNKNOWN and is_last:  # The campaign reports other failures.
            return RunAssessment(result, [FailureFound(plan, result)])
        return RunAssessment(result)

    def _assess_recording(self, plan: Plan, result: RunResult) -> RunAssessment:
        self._scenario_run = result
        recording = next(iter(result.scenario_records), ScenarioRecording())
        assert isinstance(recording, ScenarioRecording)
        if result.exit_code != EXIT_OK:
            recording = replace(recording, requests=())
        self._model = ScenarioModel(recording, result.steps)
        if not plan.has_command:  # The gaps report any problem.
            has_verdict = result.exit_code in (EXIT_FAILED, EXIT_UNKNOWN)
            return RunAssessment(None if has_verdict else result)
        _require_working_command(result, recording)
        self._recorded = result
        if result.exit_code == EXIT_UNKNOWN:  # The campaign reports other failures.
            return RunAssessment(result, [FailureFound(plan, result)])
        return RunAssessment(result)

    def _assess_task(self, task: SweepTask, plan: Plan, run: RunResult) -> RunAssessment:
        scheduler = self._scheduler
        self._finished_runs += 1
        scheduler.finish_task(task, run)
        events: list[SearchEvent] = [SearchNotice(message) for message in scheduler.notices]
        scheduler.notices.clear()
        if task.case:
            self._note_blocked_calls(run)
            self._deferred[task.case] = plan, run
        elif run is not scheduler.error:
            self._runs.discard(plan)
        decisions = {}
        for case in [case for case in self._deferred if not scheduler.is_undecided(case)]:
            case_plan, case_run = self._deferred.pop(case)
            result = scheduler.results.get(case)  # None if the case must run again.
            is_shown = bool(result and result.reproduce)
            decisions[case_plan.path] = is_shown or case_run.exit_code == EXIT_OK
            if not is_shown:
                self._runs.discard(case_plan)
            if result:
                events += self._save_result(case, result)
        return RunAssessment(
            run if run is scheduler.error else None,
            events,
            is_deferred=task.case is not None,
            decisions=decisions,
        )

    def _save_result(self, case: SweepCase, result: CaseResult) -> list[SearchEvent]:
        self._state.results[case.key] = replace(result, gaps=(*result.gaps, *self._blocked_calls))
        write_json(self._directory / STATE_FILE, self._state)
        finished = CaseFinished(report_case(case, result), self._count_decided(), len(self._cases))
        return [finished, *self._announce(case)]

    def _note_blocked_calls(self, run: RunResult) -> None:
        """Keep a gap for the first outside call that only a fault causes, as with a fallback."""
        if self._runs.plan.system.name != COMPOSE or not self._recorded or self._blocked_calls:
            return
        usual = [
            note for other in (self._recorded, self._scenario_run) if other for note in other.notes
        ]
        for note in run.notes:
            if note.code is NoteCode.SERVICE_UNREACHABLE and note not in usual:
                message = "a call to an outside server occurred only under faults, and was blocked"
                self._blocked_calls = [Gap(GapCode.CALL_BLOCKED, message, note.message)]

    def _announce(self, case: SweepCase) -> list[SearchEvent]:
        """Report the findings of which a case is the first."""
        if not self._get_result(case).failed_case:
            return []
        new = [
            finding
            for finding in self._group_findings()
            if finding.accepted_reason is None
            and str(case) in finding.cases
            and self._announced.isdisjoint(finding.cases)
        ]
        if not new:
            return []
        self._announced.add(str(case))
        return [FindingsConfirmed(new)]

    def _get_results(self) -> dict[SweepCase, CaseResult]:
        return {case: self._get_result(case) for case in self._cases.values()}

    def _group_findings(self) -> list[SweepFinding]:
        recording = self._model.recording
        return group_findings(
            self._get_results(),
            {name: samples[0] for name, samples in self._model.samples.items()},
            self._accepted.match_labels(recording.facts.labels),
            find_routine_tables(recording.requests),
        )

    def get_accepted_reasons(self) -> Mapping[str, str]:
        return map_accepted_reasons(self._group_findings(), lambda finding: finding.signatures)

    def _list_ignored_services(self) -> list[str]:
        rules = IgnoreRules(self._runs.plan.observe.ignore)
        return [name for name in self._services if rules.is_ignored(name, "*")]

    def _get_coverage(self) -> SweepCoverage:
        assert self._recorded and self._extent
        scenario_gaps = []
        if self._scenario_run:
            scenario_gaps = find_scenario_gaps(
                self._model,
                self._scenario_run,
                self._services,
                self._list_ignored_services(),
                has_checks=self._runs.has_checks,
            )
        return SweepCoverage(
            recording=ObservedActivity(self._recorded.steps, self._recorded.traffic),
            recording_gaps=self._recorded.gaps,
            idle=self._idle,
            cases=[
                CaseCoverage(case, result.status, result.gaps, result.missed_attempts)
                for case, result in self._get_results().items()
            ],
            has_other_shards=self._extent.has_other_shards,
            has_deselected_cases=self._extent.is_narrowed,
            unmatched_options=self._extent.unmatched_options,
            is_stopped=self._has_failed_fast or self._scheduler.error is not None,
            client_count=self._runs.plan.concurrency,
            scenario_gaps=scenario_gaps,
        )

    def _tabulate_coverage(self) -> list[ServiceCoverage]:
        return CoverageTable(
            self._model,
            self._get_coverage(),
            self._services,
            self._targets.spared,
            self._list_ignored_services(),
            has_checks=self._runs.has_checks,
        ).list_services()

    def list_gaps(self) -> Sequence[Gap]:
        if self._recorded is None or self._recorded.exit_code != EXIT_OK or self._options.list_only:
            return ()
        if self._extent is None:
            return () if self._scheduler.error else (gaps.ENDED_WHILE_LEARNING,)
        found = gaps.find_sweep_gaps(self._get_coverage(), self._accepted_gaps)
        if self._options.has_strict_coverage:
            for service in self._tabulate_coverage():
                found += mark_accepted(service.untested, self._accepted_gaps)
        return found

    def finish(self, campaign: CampaignResult) -> SweepResult:
        """Write the coverage page, sweep.json and the JUnit file, and return the result."""
        for active in self._running.values():
            self._runs.discard(active.plan)
        if not self._has_failed_fast:  # These are worse than cases that did not run.
            for case, unconfirmed in self._scheduler.list_unconfirmed().items():
                self._state.results[case.key] = unconfirmed
        if self._recorded is None:
            return SweepResult(None, [], [], [], self._results_dir, None)
        result = SweepResult(
            self._recorded,
            [report_case(case, result) for case, result in self._get_results().items()],
            self.list_gaps(),
            notes=[],
            results_dir=self._results_dir,
            page=None,
            findings=self._group_findings(),
            error=self._scheduler.error,
            has_listed_cases=self._extent is not None,
        )
        if self._extent:
            result = self._add_coverage(result, self._extent)
        if self._options.list_only:
            return result
        return write_sweep_reports(
            self._plan_name, result, self._state, self._directory, self._junit_path
        )

    def _add_coverage(self, result: SweepResult, extent: SweepExtent) -> SweepResult:
        """Add what was tested, and note the accepted entries that are therefore obsolete."""
        assert result.recording is not None
        recording = self._model.recording
        checks = {EFFECTS_CHECK, *result.recording.results}
        scope = extent.find_scope(self._model, self._get_results(), checks)
        obsolete = self._accepted.find_obsolete(result.findings, scope)
        self._state = replace(self._state, obsolete=obsolete, labels=recording.facts.labels)
        notes = list(recording.stores.omitted)
        if result.cases or extent.thorough_cases:
            notes += extent.describe()
        notes += [
            f"This no longer occurs, so `weaklink accept` removes it: {entry}"
            for entry in obsolete.entries
        ]
        requests = [
            replace(request, is_complete=request.label in scope.complete)
            for request in self._model.summarize_requests()
        ]
        if self._options.list_only:
            result = replace(result, gaps=gaps.find_sweep_gaps(self._get_coverage(), ()))
        return replace(result, notes=notes, requests=requests, coverage=self._tabulate_coverage())
