"""Sweeps: inject each kind of fault at each step of an application."""

from __future__ import annotations

import time
from collections.abc import Iterable, Iterator, Mapping, Sequence
from functools import partial
from pathlib import Path

import msgspec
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
from weaklink.harness.contracts.gaps import Gap, GapCode
from weaklink.harness.contracts.scenarios import (
    EFFECTS_CHECK,
    Repeatability,
    SessionSpec,
    SweepFinding,
)
from weaklink.harness.contracts.steps import StepEffect
from weaklink.harness.drivers.live.hosts.namespaces import loopback_nat_unavailable_reason
from weaklink.harness.history.formatting import pluralize
from weaklink.harness.plan.schema import COMPOSE, Plan, dump_plan
from weaklink.harness.report.finding_text import map_accepted_reasons
from weaklink.harness.report.sweep_report import CaseReport
from weaklink.harness.runner import build, plan_loader
from weaklink.harness.runner.plan_loader import PlanOverrides
from weaklink.harness.runner.resolved_plan import ResolvedPlan
from weaklink.harness.runner.run_options import Retention
from weaklink.harness.scenario.timing import choose_periods
from weaklink.harness.search import request_cases, sweep_cases, sweep_databases, sweep_gaps
from weaklink.harness.search.acceptance import SweepScope
from weaklink.harness.search.accepted_file import get_accepted_path, load_accepted
from weaklink.harness.search.campaign import Campaign, CampaignOptions
from weaklink.harness.search.campaign_result import CampaignResult
from weaklink.harness.search.case_scheduler import CaseScheduler, ClusterTask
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
from weaklink.harness.search.idle_run import observe_idle_run
from weaklink.harness.search.scenario_model import ScenarioModel
from weaklink.harness.search.sweep_cases import SweepCase, SweepStatus
from weaklink.harness.search.sweep_gaps import CaseCoverage, ObservedActivity, SweepCoverage
from weaklink.harness.search.sweep_result import (
    PAGE_FILE,
    STATE_FILE,
    SWEEPS_DIRECTORY,
    CaseResult,
    SweepResult,
    SweepState,
    group_findings,
    report_case,
    write_sweep_reports,
)
from weaklink.harness.search.sweep_selection import CaseSelection
from weaklink.harness.store.run_directory import write_json
from weaklink.harness.store.run_result import EVIDENCE_CHECK, RunResult

LIVE_JOBS = 4  # A live case mostly waits.
MAX_SESSION_TIME = 600 * SECOND  # A live cluster starts no case after this.
_SIMULATED_SESSION_TIME = 3600 * SECOND
_FRESH_SURVEYS = 2  # Further surveys for the scripts that work only once in a cluster.
_UNDECIDED_STATUSES = (SweepStatus.NOT_RUN, SweepStatus.UNKNOWN, SweepStatus.ERROR)


class SweepOptions(Struct, frozen=True):
    """Which cases a sweep runs.

    Attributes:
        depth: With 2, it also holds requests and adds second faults.
        resume: Whether to keep the verdicts of the last sweep.
        list_only: Whether to run only the recording, and leave the last sweep's results alone.
        fail_fast: Whether to stop all clusters once a case has a new finding.
        command: The command that replaces the plan's workload.
        is_isolated: Whether each case gets a new cluster.
        entry: The service of a Compose file that receives the requests.
        ignore: Patterns to add to the plan's `observe.ignore`.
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


class StepsRecorded(SearchEvent, frozen=True):
    """A sweep's run without faults found `step_count` steps, which give `case_count` cases."""

    step_count: int
    case_count: int


class CaseFinished(SearchEvent, frozen=True):
    """A sweep has the result of a `case`, and so of `done` of the `total` cases known so far."""

    case: CaseReport
    done: int
    total: int


class FindingsConfirmed(SearchEvent, frozen=True):
    """A case has shown `findings` that are not accepted, and that no earlier case has shown."""

    findings: Sequence[SweepFinding]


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
    if _can_run_side_by_side(plan) and not (executor.jobs or executor.dask_scheduler):
        options = replace(options, executor=replace(executor, jobs=LIVE_JOBS))
    source = _SweepSource(plan, options, sweep)
    # The JUnit file's tests are cases rather than runs, so the source writes it.
    return Campaign(source, replace(options, junit_path=None)).run()


def _can_run_side_by_side(plan: Plan) -> bool:
    """Return whether a live scenario's clusters share no port and no server."""
    is_local = plan.hosts == "local" and "base_port" not in plan.driver_options
    if not (is_local and plan.has_scenario) or plan.driver.deterministic:
        return False
    system = ResolvedPlan(plan).system
    if not isinstance(system, ExternalSystem) or system.node_settings.host_services:
        return False
    return plan.system.name == COMPOSE or not loopback_nat_unavailable_reason()


def _examines_data(plan: Plan, recording: RunResult) -> bool:
    """Return whether an operation's assertion or a history checker examined a run's results."""
    assertions = recording.results.get(OperationAssertionChecker.name)
    return bool(
        (assertions and assertions.data.get("checks"))
        or EVIDENCE_CHECK not in recording.results  # The workload has its own checkers.
        or any(not REGISTRY.get(it, "").startswith("weaklink.checker.run.") for it in plan.checkers)
    )


class _SweepSource(CaseSource[SweepResult]):
    name = "sweep"
    retention = Retention.FAILURES_AND_LIVE_LOGS
    min_runs = 2  # The recording and the survey.

    def __init__(self, plan: Plan, options: CampaignOptions, sweep: SweepOptions) -> None:
        overrides, executor = options.overrides, options.executor
        assert plan.path is not None
        source = str(plan_loader.relative_to_cwd(plan.path))
        self._accepted = load_accepted(get_accepted_path(plan.path))
        ignored = (*plan.observe.ignore, *self._accepted.ignore, *sweep.ignore)
        plan = replace(plan, observe=replace(plan.observe, ignore=ignored))
        system = ResolvedPlan(plan).system
        if not isinstance(system, ExternalSystem):
            raise UserError(f"{plan.name}: only programs can be swept: use `weaklink fuzz`")
        sweep.selection.check_names(system.services or system.nodes)
        assigned = {assignment.partition("=")[0] for assignment in overrides.set_options}
        make_recording = partial(
            sweep_cases.make_recording_plan, plan, keeps_rate="rate" in assigned
        )
        self._long_recording = make_recording(keeps_time_limit=True)
        has_time_limit = overrides.time_limit is not None or "time_limit" in assigned
        self._recording = self._long_recording if has_time_limit else make_recording()
        built = build.build_plan(self._recording)  # Report now if steps cannot be observed.
        self._periods = choose_periods(
            plan, built.properties, is_simulated=plan.driver.deterministic
        )
        self._has_properties = bool(built.properties)
        self._deadline = time.monotonic() + options.max_time / SECOND
        self.plans = [self._recording]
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
        self._state = SweepState(
            dump_plan(replace(self._recording, accept_gaps=())),
            source=source,
            shard=executor.shard,
            depth=sweep.depth,
        )
        if sweep.resume:
            self._load_state()
        # These did not pass before. They are kept, because they now show that a fix works.
        self._earlier_plans = {*self._directory.glob("*.yaml")}
        self._recorded: RunResult | None = None
        self._cases: dict[str, SweepCase] = {}
        self._has_other_shards = self._has_load_checks = self._has_data_checks = False
        self._deselected, self._unmatched = set[SweepCase](), list[str]()
        self._idle = ObservedActivity()
        self._junit_path = options.junit_path
        self._surveys: list[RunResult] = []
        self._model = ScenarioModel([])
        self._scheduler: CaseScheduler | None = None
        self._running: dict[str, ClusterTask] = {}  # By the stem of the plan's file.
        self._started_count = 0
        self._database_gaps: list[Gap] = []
        self._blocked_calls: list[Gap] = []
        self._announced = set[tuple[str, str, str]]()

    def _load_state(self) -> None:
        path = self._directory / STATE_FILE
        if not path.exists():
            return
        try:
            saved = msgspec.json.decode(path.read_bytes(), type=SweepState)
        except (OSError, msgspec.DecodeError) as error:
            raise UserError(f"{path}: {error}; omit --resume to start again") from None
        if saved.plan != self._state.plan:
            raise UserError(f"{path}: the plan has changed; omit --resume to start again")
        self._state = replace(self._state, results=saved.results)

    def generate_batches(self) -> Iterator[RunBatch | SearchEvent]:
        yield CampaignStarted(f"sweep of {self._plan_name}", self._recording.seed)
        yield from self._run_without_faults()
        if self._recording.system.name == COMPOSE:
            yield from self._learn_databases()
        assert self._recorded is not None  # The first run starts even if the time is up.
        if self._recorded.exit_code != EXIT_OK:
            return
        selection = self._options.selection
        cases = self._list_cases(selection)
        parts = selection.split_by_value()
        self._unmatched = [option for option, part in parts if not self._list_cases(part)]
        self._deselected = {*self._list_cases(CaseSelection())} - {*cases}
        self._has_other_shards = not all(map(self._is_in_shard, cases))
        self._add_cases(it.failed_case for it in self._state.results.values() if it.failed_case)
        cases = self._add_cases(filter(self._is_in_shard, cases))
        yield StepsRecorded(len({(it.step, it.site) for it in self._recorded.steps}), len(cases))
        if self._options.list_only:
            return
        for gap in self._get_coverage().scenario_gaps:  # The user may prefer to start again now.
            if gap.code not in self._recording.accept_gaps:
                yield SearchNotice(f"gap: {gap.message} [{gap.code}]\n  {gap.remedy}")
        yield from self._generate_case_batches(cases)
        if self._scheduler and not self.is_stopped:  # These are worse than cases not run.
            for case, result in self._scheduler.list_unconfirmed().items():
                self._state.results[case.key] = result
        if sweep_gaps.needs_idle_run(self._get_coverage()):
            yield SearchNotice("running without clients, to recognize housekeeping")
            duration = self._recorded.traffic.duration
            self._idle = observe_idle_run(self._recording, duration, self._executor)

    def _run_without_faults(self) -> Iterator[RunBatch | SearchEvent]:
        """Record the steps under the whole workload, and survey the single requests."""
        plan = self._recording
        yield SearchNotice("learning what the system does without faults")
        runs = [] if plan.has_command else [self._prepare_run(plan, "no-faults")]
        yield [*runs, self._prepare_survey(SessionSpec(), 0)] if plan.has_scenario else runs
        assert self._recorded is not None
        if self._recorded.exit_code == EXIT_UNKNOWN and runs and plan != self._long_recording:
            self._recording = self._long_recording
            limit = format_duration(self._recording.time_limit)
            yield SearchNotice(f"the short recording has no verdict: recording for {limit}")
            yield [self._prepare_run(self._recording, "no-faults")]
        scripts = self._model.scripts.items()
        if once := {name: mode for name, mode in scripts if mode is Repeatability.NEVER}:
            yield SearchNotice("the scenario works only once, so each case needs a new cluster")
            spec = SessionSpec(once, window=self._model.window)
            yield [self._prepare_survey(spec, index + 1) for index in range(_FRESH_SURVEYS)]

    def _learn_databases(self) -> Iterator[RunBatch | SearchEvent]:
        """Add the databases that the steps have revealed, and spare those that are not durable."""
        assert self._recorded is not None
        plan, steps = self._recording, [*self._recorded.steps, *self._model.recorded_steps]
        if plan.has_scenario and self._recorded.exit_code == EXIT_OK:
            if unknown := sweep_databases.find_unknown_databases(plan, steps):
                yield SearchNotice(f"looking for the port and the login of {', '.join(unknown)}")
                self._recording = sweep_databases.add_databases(plan, unknown)
                self._long_recording = replace(self._long_recording, system=self._recording.system)
            remaining = sweep_databases.find_unknown_databases(self._recording, steps)
            self._database_gaps = [*sweep_databases.make_database_gaps(remaining)]
            if remaining != unknown:
                self._surveys.clear()
                yield from self._run_without_faults()
        volatile = sweep_databases.find_volatile_databases(steps, self._model.durable_stores)
        self._targets = replace(self._targets, spared={**self._targets.spared, **volatile})

    def _prepare_survey(self, spec: SessionSpec, index: int) -> PlannedRun:
        # With other seeds than the cases, a process's random ID does not look like a constant.
        plan = replace(self._make_session_plan(spec), seed=self._recording.seed + 1 + index)
        return self._prepare_run(plan, f"survey-{index + 1}")

    def _make_session_plan(self, spec: SessionSpec) -> Plan:
        plan, limit = self._recording, MAX_SESSION_TIME
        if plan.driver.deterministic:
            limit = _SIMULATED_SESSION_TIME
        elif spec.cases[1:]:
            limit = min(limit, max(1, round(self._deadline - time.monotonic())) * SECOND)
        title = (
            spec.cases[0].description if spec.is_isolated else pluralize(len(spec.cases), "case")
        )
        return replace(
            plan,
            title=title if spec.cases else plan.title,
            time_limit=limit,
            sweep_session=msgspec.json.encode(spec).decode(),
        )

    def _list_cases(self, selection: CaseSelection) -> list[SweepCase]:
        assert self._recorded is not None
        depth, steps = self._options.depth, self._recorded.steps
        cases = request_cases.list_request_cases(
            self._model, self._targets, depth, selection.includes
        )
        if self._has_load_checks:
            limit = self._recording.time_limit
            loaded = sweep_cases.list_cases(steps, self._targets, limit, depth, selection.includes)
            if depth == 1 and self._model.targets:
                loaded = request_cases.select_load_cases(loaded, steps, self._model, limit)
            cases += loaded
        return sorted(cases, key=lambda it: it.cost)

    def _generate_case_batches(self, cases: Sequence[SweepCase]) -> Iterator[RunBatch]:
        assert self._recorded is not None
        self._scheduler = CaseScheduler(
            self._model,
            self._periods,
            self._targets,
            self._recorded.steps,
            jobs=self._executor.parallelism(self.plans) or LIVE_JOBS,
            is_simulated=self._recording.driver.deterministic,
            is_isolated=self._options.is_isolated,
            needs_all_scripts=self._has_properties,
        )
        if self._options.depth == 1:
            yield from self._run_cases(cases)
            return
        early = [case for case in cases if case.cost < sweep_cases.SECOND_FAULT_COST]
        yield from self._run_cases(early)
        seconds: dict[str, SweepCase] = {}
        for case in (case for it in early for case in self._get_result(it).second_faults):
            seconds.setdefault(str(case.faults[-1]), case)  # Once for each step of a recovery.
        yield from self._run_cases([*self._add_cases(seconds.values()), *cases[len(early) :]])

    def _run_cases(self, cases: Sequence[SweepCase]) -> Iterator[RunBatch]:
        """Yield batches until the scheduler has no more work, or the campaign starts none."""
        assert self._scheduler is not None
        self._scheduler.add(
            [it for it in cases if self._get_result(it).status in _UNDECIDED_STATUSES]
        )
        started = -1
        while started < self._started_count:
            started = self._started_count
            yield PollingIterator(self._prepare_next_run)
        for path in {self._directory / f"{it}.yaml" for it in self._running} - self._earlier_plans:
            path.unlink(missing_ok=True)  # Its run was canceled.

    def _prepare_next_run(self) -> PlannedRun | None:
        assert self._scheduler is not None
        if self.is_stopped or not (task := self._scheduler.take_task()):
            return None
        self._started_count += 1
        if task.session:
            plan = self._make_session_plan(task.session)
        else:
            plan = sweep_cases.make_case_plan(self._recording, task.cases[0])
            extension = self._recording.time_limit * task.is_second_attempt
            plan = replace(plan, time_limit=plan.time_limit + extension)
        stem = task.cases[0].key if task.is_decisive else f"cluster-{self._started_count}"
        self._running[stem] = task
        # A request that is only held is the best explanation of a failure.
        only_holds = [it.options["effect"] for it in plan.nemesis] == [StepEffect.HOLD]
        is_example = only_holds or bool(task.session and not self._options.is_isolated)
        run = self._prepare_run(plan, stem)
        return replace(
            run,
            saves_known_failure=is_example,
            is_screening=not task.is_decisive,
            is_cancelable=self._options.fail_fast,
        )

    @property
    def is_stopped(self) -> bool:
        return self._options.fail_fast and bool(self._announced)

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

    def _prepare_run(self, plan: Plan, stem: str) -> PlannedRun:
        """Write a plan to the sweep's directory, so that `weaklink run` reproduces its run."""
        path = self._directory / f"{stem}.yaml"
        ensure_inside(self._results_dir, path)
        self._directory.mkdir(parents=True, exist_ok=True)
        path.write_text(f"# {plan.title}\n{dump_plan(plan, compact=True)}")
        return PlannedRun(replace(plan, path=path), is_minimal=True)

    def assess(self, plan: Plan, result: RunResult) -> RunAssessment:
        assert plan.path is not None
        if task := self._running.pop(plan.path.stem, None):
            return self._assess_cases(task, plan.path, result)
        if plan.sweep_session:
            return self._assess_survey(plan, result)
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

    def _assess_survey(self, plan: Plan, result: RunResult) -> RunAssessment:
        self._surveys.append(result)
        self._model = ScenarioModel(self._surveys)
        if not plan.has_command:
            return RunAssessment(
                None if result.exit_code in (EXIT_FAILED, EXIT_UNKNOWN) else result
            )
        self._model.require_working_command()
        if not self._recorded or self._recorded.exit_code == EXIT_OK:
            self._recorded = result
        return RunAssessment(
            result, [FailureFound(plan, result)] * (result.exit_code == EXIT_UNKNOWN)
        )

    def _assess_cases(self, task: ClusterTask, path: Path, run: RunResult) -> RunAssessment:
        assert self._scheduler is not None
        decided, events = self._scheduler.finish_task(task, run), []
        self._note_blocked_calls(run)
        has_checks = self._has_data_checks or self._has_properties
        late_work = [] if has_checks else [*self._model.find_late_work()]
        for case, result in decided.items():
            gaps = (*result.gaps, *self._blocked_calls, *late_work)  # Saved for `--resume`.
            self._state.results[case.key] = replace(result, gaps=gaps)
            done = len(self._cases.keys() & self._state.results.keys())
            events.append(CaseFinished(report_case(case, result), done, len(self._cases)))
        write_json(self._directory / STATE_FILE, self._state)
        if run.exit_code == EXIT_OK and path not in self._earlier_plans:
            path.unlink(missing_ok=True)
        own = decided.get(task.cases[0]) if task.is_decisive else None
        is_final = run.exit_code == EXIT_OK or (own and own.status is not SweepStatus.PASSED)
        return RunAssessment(run if is_final else None, [*events, *self._announce(decided)])

    def _note_blocked_calls(self, run: RunResult) -> None:
        """Keep a gap for the first outside call that only a fault causes, as with a fallback."""
        if self._recording.system.name != COMPOSE or not self._recorded or self._blocked_calls:
            return
        usual = [note for it in (self._recorded, *self._surveys) for note in it.notes]
        for note in run.notes:
            if note.code is NoteCode.SERVICE_UNREACHABLE and note not in usual:
                remedy = f"{note.message} If only faults cause calls, accept `stub-not-called`."
                message = "a call to an outside server occurred only under faults, and was blocked"
                self._blocked_calls = [Gap(GapCode.CALL_BLOCKED, message, remedy)]

    def _announce(self, decided: Mapping[SweepCase, CaseResult]) -> list[SearchEvent]:
        new = {
            key: it
            for it in self._group_findings(decided)
            if it.accepted_reason is None
            and (key := (it.request, it.check, it.code or it.outcome)) not in self._announced
        }
        self._announced.update(new)
        return [FindingsConfirmed([*new.values()])] if new else []

    def _group_findings(self, cases: Iterable[SweepCase]) -> list[SweepFinding]:
        normal = {name: it[-1] for name, it in self._model.samples.items()}
        return group_findings({it: self._get_result(it) for it in cases}, normal, self._accepted)

    def get_accepted_reasons(self) -> Mapping[str, str]:
        findings = self._group_findings(self._cases.values())
        return map_accepted_reasons(findings, lambda it: it.signatures)

    def _get_coverage(self) -> SweepCoverage:
        assert self._recorded is not None
        results = {case: self._get_result(case) for case in self._cases.values()}
        return SweepCoverage(
            recording=ObservedActivity(self._recorded.steps, self._recorded.traffic),
            recording_gaps=[*self._recorded.gaps, *self._database_gaps],
            idle=self._idle,
            cases=[
                CaseCoverage(case, it.status, it.gaps, it.missed_attempts)
                for case, it in results.items()
            ],
            has_other_shards=self._has_other_shards,
            has_deselected_cases=bool(self._deselected),
            unmatched_options=self._unmatched,
            is_stopped=self.is_stopped,
            client_count=self._recording.concurrency,
            scenario_gaps=self._model.find_gaps(
                self._options.selection.requests,
                has_checks=self._has_data_checks or self._has_properties,
            ),
        )

    def list_gaps(self) -> Sequence[Gap]:
        if self._recorded is None or self._recorded.exit_code != EXIT_OK or self._options.list_only:
            return ()
        return sweep_gaps.find_sweep_gaps(self._get_coverage(), self._recording.accept_gaps)

    def _list_notes(self) -> list[str]:
        notes = [
            f"{name} is not crashed: {why}" for name, why in self._targets.spared.items() if why
        ]
        if self._deselected:
            notes.insert(0, f"the selection leaves out {pluralize(len(self._deselected), 'case')}")
        if not self._has_load_checks:
            notes.append("races between clients need a workload, properties and --depth 2")
        elif self._options.depth == 1:
            notes.append("races and second faults were not tried: add --depth 2")
        coverage = self._get_coverage()
        if self._recording.has_command:
            notes += self._model.describe_unrepeated_writes()
        else:
            notes += sweep_cases.describe_unrepeated_writes(coverage.recording.steps, self._targets)
        notes += sweep_cases.describe_sampling(coverage.recording.steps)
        notes += self._model.list_notes()
        notes += self._scheduler.list_notes() if self._scheduler else []
        return notes + sweep_gaps.describe_housekeeping(coverage)

    def _get_scope(self) -> SweepScope:
        assert self._recorded is not None
        labels, incomplete = set[str](), set[str]()
        for case in (*self._cases.values(), *self._deselected):
            labels.add(label := case.request.label if case.request else "")
            status = self._get_result(case).status
            is_missed = status is SweepStatus.NOT_REACHED and case.is_required
            if status in _UNDECIDED_STATUSES or is_missed or case in self._deselected:
                incomplete.add(label)
        return SweepScope(
            complete=() if self._has_other_shards else labels - incomplete,
            has_all_requests=incomplete <= {""},
            checks={EFFECTS_CHECK, *self._recorded.results},
            depth=self._options.depth,
        )

    def finish(self, campaign: CampaignResult) -> SweepResult:
        """Write the coverage page, sweep.json and the JUnit file, and return the result."""
        if self._recorded is None:
            return SweepResult(None, [], [], [], self._results_dir, None)
        results = {case: self._get_result(case) for case in self._cases.values()}
        scope = self._get_scope()
        result = SweepResult(
            self._recorded,
            [report_case(*it) for it in results.items()],
            self.list_gaps(),
            self._list_notes() if results else [],
            self._results_dir,
            None,
            self._group_findings(results),
            [
                replace(it, is_complete=it.label in scope.complete)
                for it in self._model.summarize_requests()
            ],
        )
        if self._options.list_only:
            return replace(result, gaps=sweep_gaps.find_sweep_gaps(self._get_coverage(), ()))
        obsolete = self._accepted.find_obsolete(result.findings, scope)
        notes = [
            f"no longer occurs, so `weaklink accept` removes it: {it}" for it in obsolete.entries
        ]
        return write_sweep_reports(
            self._plan_name,
            replace(result, notes=[*result.notes, *notes]),
            replace(self._state, obsolete=obsolete),
            self._directory,
            self._junit_path,
        )
