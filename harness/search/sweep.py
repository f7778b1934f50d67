"""Sweeps: inject each kind of fault at each step of an application."""

from __future__ import annotations

from collections.abc import Iterable, Iterator, Sequence
from functools import partial
from pathlib import Path

import msgspec
from msgspec import Struct
from msgspec.structs import replace

from weaklink.harness.base.durations import format_duration
from weaklink.harness.base.errors import UserError
from weaklink.harness.base.exit_codes import (
    EXIT_ERROR,
    EXIT_FAILED,
    EXIT_OK,
    EXIT_UNKNOWN,
    combine_exit_codes,
)
from weaklink.harness.base.safe_paths import ensure_inside
from weaklink.harness.contracts.external_system import ExternalSystem
from weaklink.harness.contracts.findings import FindingCode
from weaklink.harness.contracts.gaps import Gap
from weaklink.harness.contracts.steps import Step, StepEffect
from weaklink.harness.history.formatting import pluralize
from weaklink.harness.plan.schema import COMPOSE, Plan, dump_plan
from weaklink.harness.report import junit, sweep_report
from weaklink.harness.report.sweep_report import CaseReport
from weaklink.harness.runner import build, plan_loader
from weaklink.harness.runner.plan_loader import PlanOverrides
from weaklink.harness.runner.resolved_plan import ResolvedPlan
from weaklink.harness.runner.run_options import Retention
from weaklink.harness.search import sweep_cases, sweep_gaps
from weaklink.harness.search.campaign import Campaign, CampaignOptions
from weaklink.harness.search.campaign_result import CampaignResult
from weaklink.harness.search.case_source import CaseSource, PlannedRun, RunAssessment, RunBatch
from weaklink.harness.search.events import (
    CampaignStarted,
    FailureFound,
    Search,
    SearchEvent,
    SearchNotice,
)
from weaklink.harness.search.idle_run import observe_idle_run
from weaklink.harness.search.sweep_cases import SweepCase, SweepStatus
from weaklink.harness.search.sweep_gaps import CaseCoverage, ObservedActivity, SweepCoverage
from weaklink.harness.search.sweep_selection import CaseSelection
from weaklink.harness.store.run_directory import write_json
from weaklink.harness.store.run_result import RunResult

SWEEPS_DIRECTORY, STATE_FILE, PAGE_FILE = "sweeps", "sweep.json", "coverage.html"
_STATUS_BY_EXIT_CODE = {
    EXIT_OK: SweepStatus.PASSED,
    EXIT_FAILED: SweepStatus.FAILED,
    EXIT_UNKNOWN: SweepStatus.UNKNOWN,
    EXIT_ERROR: SweepStatus.ERROR,
}
_UNDECIDED_STATUSES = (SweepStatus.NOT_RUN, SweepStatus.UNKNOWN, SweepStatus.ERROR)


class SweepOptions(Struct, frozen=True):
    """Which cases a sweep runs.

    Attributes:
        depth: With 2, it also holds requests and adds second faults.
        resume: Whether to keep the verdicts of the last sweep.
        list_only: Whether to run only the recording, and leave the last sweep's results alone.
        fail_fast: Whether to start no further case once one has failed.
        command: The command that replaces the plan's workload.
        is_isolated: Whether each case gets a new cluster.
    """

    depth: int = 1
    selection: CaseSelection = CaseSelection()
    resume: bool = False
    list_only: bool = False
    fail_fast: bool = False
    command: Sequence[str] = ()
    is_isolated: bool = False


class CaseResult(Struct, frozen=True, omit_defaults=True):
    """The result of a case, as sweep.json stores it.

    Attributes:
        directory: The saved run, relative to the results directory. A failure that has been seen
            before usually has none.
        second_faults: The cases that add a fault to the recovery from this one.
        remedy: How to resolve an unknown verdict.
        gaps: The gaps of its run.
        missed_attempts: For each run that did not reach its step, the steps to the same receiver.
        failed_case: The case if it failed, because the recording of a resumed sweep may lack it.
    """

    description: str
    status: SweepStatus
    signature: str = ""
    summary: str = ""
    reproduce: str = ""
    directory: str = ""
    second_faults: tuple[SweepCase, ...] = ()
    remedy: str = ""
    gaps: tuple[Gap, ...] = ()
    missed_attempts: tuple[tuple[Step, ...], ...] = ()
    failed_case: SweepCase | None = None


class SweepState(Struct, frozen=True):
    """The contents of sweep.json.

    Attributes:
        plan: The plan of the recording.
        results: The results by case key.
        exit_code: As in `SweepResult`, like `gaps` and `notes`. It is None until the sweep ends.
    """

    plan: str
    results: dict[str, CaseResult] = {}
    exit_code: int | None = None
    gaps: Sequence[Gap] = ()
    notes: Sequence[str] = ()


class StepsRecorded(SearchEvent, frozen=True):
    """A sweep's run without faults found `step_count` steps, which give `case_count` cases."""

    step_count: int
    case_count: int


class CaseFinished(SearchEvent, frozen=True):
    """A sweep has the result of a `case`, and so of `done` of the `total` cases known so far."""

    case: CaseReport
    done: int
    total: int


class SweepResult(Struct, frozen=True):
    """The result of a sweep. Its truth value is `passed`.

    Attributes:
        recording: The run without faults, or None if it was interrupted.
        cases: All cases, including those that did not run and those of a resumed sweep.
        gaps: What the sweep should have tried, but did not. It passes only if all are accepted.
        notes: What else the sweep did not try.
        results_dir: The directory in which the runs are saved.
        page: The HTML page that shows the coverage, or None if there are no cases.
    """

    recording: RunResult | None
    cases: Sequence[CaseReport]
    gaps: Sequence[Gap]
    notes: Sequence[str]
    results_dir: Path
    page: Path | None

    @property
    def exit_code(self) -> int:
        """The exit code of `weaklink sweep`. It is 2, for unknown, if a gap is not accepted."""
        if self.recording is None:
            return EXIT_UNKNOWN
        if self.recording.exit_code != EXIT_OK:
            return self.recording.exit_code
        statuses = {case.status for case in self.cases}
        codes = [code for code, status in _STATUS_BY_EXIT_CODE.items() if status in statuses]
        codes += [EXIT_UNKNOWN for gap in self.gaps if not gap.is_accepted]
        return combine_exit_codes(codes)

    @property
    def passed(self) -> bool:
        """Whether the exit code is 0."""
        return self.exit_code == EXIT_OK

    @property
    def summary(self) -> str:
        """The coverage, each failure with the command that reproduces it, and the gaps."""
        if (run := self.recording) and run.exit_code != EXIT_OK:
            return f"The run without faults did not pass: {run.summary}\nReproduce: {run.reproduce}"
        return sweep_report.format_text(self.cases, self.gaps, self.notes, self.results_dir)

    def __bool__(self) -> bool:
        return self.passed

    def __repr__(self) -> str:
        return f"<SweepResult: exit code {self.exit_code}, {pluralize(len(self.cases), 'case')}>"


def sweep_search(name: str, options: CampaignOptions, sweep: SweepOptions) -> Search[SweepResult]:
    """Create a search that sweeps the plan `name`.

    Raises:
        UserError: If the plan or an option is invalid, or the system does not consist of programs.
    """
    if sweep.depth not in (1, 2):
        raise UserError(f"depth: expected 1 or 2, got {sweep.depth!r}")
    plans = plan_loader.load_runnable_plans([name], options.overrides)
    if len(plans) != 1:
        raise UserError(f"{name}: expected one plan, found {len(plans)}")
    options.executor.select_shard(())  # Report an invalid --shard before the first run.
    source = _SweepSource(plans[0], options, sweep)
    if options.junit_path:  # Its tests are cases rather than runs, so the source writes it.
        junit.write_junit_xml(options.junit_path, [])
    return Campaign(source, replace(options, junit_path=None)).run()


class _SweepSource(CaseSource[SweepResult]):
    name = "sweep"
    retention = Retention.FAILURES_AND_LIVE_LOGS

    def __init__(self, plan: Plan, options: CampaignOptions, sweep: SweepOptions) -> None:
        overrides, executor = options.overrides, options.executor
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
        build.build_plan(self._recording)  # Report now if steps cannot be observed.
        self.plans = [self._recording]
        # The saved plans already contain the other overrides.
        self.overrides = PlanOverrides(seed=plan.seed, results_dir=overrides.results_dir)
        self._plan_name, self._options, self._executor = plan.name, sweep, executor
        self._targets = sweep_cases.find_sweep_targets(
            system,
            is_simulated=plan.driver.deterministic,
            has_custom_operations=plan.has_custom_operations,
        )
        self._results_dir = overrides.results_dir
        shard = f"-{executor.shard.replace('/', '-of-')}" if executor.shard else ""
        self._directory = self._results_dir / SWEEPS_DIRECTORY / f"{plan.name}{shard}"
        ensure_inside(self._results_dir, self._directory / STATE_FILE, self._directory / PAGE_FILE)
        self._state = SweepState(dump_plan(replace(self._recording, accept_gaps=())))
        if sweep.resume:
            self._load_state()
        # These did not pass before. They are kept, because they now show that a fix works.
        self._earlier_plans = {*self._directory.glob("*.yaml")}
        self._recorded: RunResult | None = None
        self._cases: dict[str, SweepCase] = {}
        self._has_other_shards = self._is_stopped = False
        self._deselected_count, self._unmatched = 0, list[str]()
        self._idle = ObservedActivity()
        self._junit_path = options.junit_path
        self._runs: dict[str, RunResult] = {}  # The latest run of each case, by its description.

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
        self._state = SweepState(saved.plan, saved.results)

    def generate_batches(self) -> Iterator[RunBatch | SearchEvent]:
        yield CampaignStarted(f"sweep of {self._plan_name}", self._recording.seed)
        yield [self._prepare_run(self._recording, "no-faults")]
        assert self._recorded is not None  # The first run starts even if the time is up.
        if self._recorded.exit_code == EXIT_UNKNOWN and self._recording != self._long_recording:
            self._recording = self._long_recording
            limit = format_duration(self._recording.time_limit)
            yield SearchNotice(f"the short recording has no verdict: recording for {limit}")
            yield [self._prepare_run(self._recording, "no-faults")]
        if self._recorded.exit_code != EXIT_OK:
            return
        list_cases = partial(
            sweep_cases.list_cases,
            self._recorded.steps,
            self._targets,
            self._recording.time_limit,
            self._options.depth,
        )
        cases = list_cases(self._options.selection.includes)
        parts = self._options.selection.split_by_value()
        self._unmatched = [option for option, part in parts if not list_cases(part.includes)]
        self._deselected_count = len({*list_cases()} - {*cases})
        self._has_other_shards = not all(map(self._is_in_shard, cases))
        self._add_cases(it.failed_case for it in self._state.results.values() if it.failed_case)
        cases = self._add_cases(filter(self._is_in_shard, cases))
        steps = {(it.step, it.site) for it in self._recorded.steps}
        yield StepsRecorded(len(steps), len(cases))
        if self._options.list_only:
            return
        yield from self._generate_case_batches(cases)
        if sweep_gaps.needs_idle_run(self._get_coverage()):
            yield SearchNotice("running without clients, to recognize housekeeping")
            duration = self._recorded.traffic.duration
            self._idle = observe_idle_run(self._recording, duration, self._executor)

    def _generate_case_batches(self, cases: Sequence[SweepCase]) -> Iterator[RunBatch]:
        if self._options.depth == 1:
            yield from self._attempt_cases(cases)
            return
        early = [case for case in cases if case.cost < sweep_cases.SECOND_FAULT_COST]
        yield from self._attempt_cases(early)
        results = filter(None, (self._state.results.get(case.key) for case in early))
        seconds: dict[str, SweepCase] = {}
        for case in (case for result in results for case in result.second_faults):
            seconds.setdefault(str(case.faults[-1]), case)  # Once for each step of a recovery.
        yield from self._attempt_cases([*self._add_cases(seconds.values()), *cases[len(early) :]])

    def _attempt_cases(self, cases: Sequence[SweepCase]) -> Iterator[RunBatch]:
        """Yield a batch of cases, and then a longer second attempt at each write that it missed."""
        yield self._make_batch(cases)
        if missed := [*filter(self._needs_second_attempt, cases)]:
            yield (self._prepare_second_attempt(it) for it in missed if not self._is_stopped)

    def _needs_second_attempt(self, case: SweepCase) -> bool:
        assert self._recorded is not None
        has_missed_once = len(self._get_result(case).missed_attempts) == 1
        return has_missed_once and sweep_gaps.is_recorded_write(case, self._recorded.steps)

    def _prepare_second_attempt(self, case: SweepCase) -> PlannedRun:
        plan = sweep_cases.make_case_plan(self._recording, case)
        time_limit = plan.time_limit + self._recording.time_limit
        return self._prepare_run(replace(plan, time_limit=time_limit), case.key)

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

    def _make_batch(self, cases: Sequence[SweepCase]) -> RunBatch:
        for case in cases:
            if self._get_result(case).status in _UNDECIDED_STATUSES and not self._is_stopped:
                yield self._prepare_run(sweep_cases.make_case_plan(self._recording, case), case.key)

    def _prepare_run(self, plan: Plan, stem: str) -> PlannedRun:
        """Write a plan to the sweep's directory, so that `weaklink run` reproduces its run."""
        path = self._directory / f"{stem}.yaml"
        ensure_inside(self._results_dir, path)
        self._directory.mkdir(parents=True, exist_ok=True)
        path.write_text(f"# {plan.title}\n{dump_plan(plan, compact=True)}")
        # A request that is only held is the best explanation of a failure.
        only_holds = [it.options["effect"] for it in plan.nemesis] == [StepEffect.HOLD]
        return PlannedRun(replace(plan, path=path), is_minimal=True, saves_known_failure=only_holds)

    def assess(self, plan: Plan, result: RunResult) -> RunAssessment:
        if plan.nemesis:
            return RunAssessment(result, [self._record_case(plan, result)])
        self._recorded = result
        is_last = plan.time_limit == self._long_recording.time_limit
        if result.exit_code == EXIT_UNKNOWN and is_last:  # The campaign reports other failures.
            return RunAssessment(result, [FailureFound(plan, result)])
        return RunAssessment(result)

    def _record_case(self, plan: Plan, outcome: RunResult) -> CaseFinished:
        assert plan.path is not None and self._recorded is not None
        case, status = self._cases[plan.path.stem], _classify(outcome)
        self._is_stopped |= self._options.fail_fast and status is SweepStatus.FAILED
        result = CaseResult(str(case), status, gaps=outcome.gaps)
        if status is SweepStatus.NOT_REACHED:
            receiver = case.faults[0].fault.step.receiver
            steps = sorted({it.step for it in outcome.steps if it.step.receiver == receiver})
            attempts = (*self._get_result(case).missed_attempts, tuple(steps))
            result = CaseResult(str(case), status, missed_attempts=attempts)
        else:
            self._runs[str(case)] = replace(outcome, steps=())
        if status is SweepStatus.PASSED:
            if plan.path not in self._earlier_plans:
                plan.path.unlink(missing_ok=True)
            if len(case.faults) == 1:
                seconds = sweep_cases.list_second_faults(
                    case, outcome.steps, self._recorded.steps, self._targets
                )
                result = replace(result, second_faults=tuple(seconds))
        else:
            saved = outcome.directory
            result = replace(
                result,
                signature=outcome.signature,
                summary=outcome.summary,
                reproduce=outcome.reproduce,
                directory=f"{saved.parent.name}/{saved.name}" if saved else "",
                remedy=outcome.remedy,
                failed_case=case if status is SweepStatus.FAILED else None,
            )
        self._state.results[case.key] = result
        write_json(self._directory / STATE_FILE, self._state)
        done = len(self._cases.keys() & self._state.results.keys())
        return CaseFinished(self._report_case(case), done, len(self._cases))

    def _report_case(self, case: SweepCase) -> CaseReport:
        result = self._get_result(case)
        last = case.faults[-1]
        return CaseReport(
            str(case),
            last.fault,
            last.site,
            last.time,
            len(case.faults) > 1,
            result.status.value,
            result.signature,
            result.summary,
            result.reproduce,
            result.directory,
            result.remedy,
        )

    def _get_coverage(self) -> SweepCoverage:
        assert self._recorded is not None
        results = {case: self._get_result(case) for case in self._cases.values()}
        return SweepCoverage(
            recording=ObservedActivity(self._recorded.steps, self._recorded.traffic),
            recording_gaps=self._recorded.gaps,
            idle=self._idle,
            cases=[
                CaseCoverage(case, it.status, it.gaps, it.missed_attempts)
                for case, it in results.items()
            ],
            has_other_shards=self._has_other_shards,
            has_deselected_cases=bool(self._deselected_count),
            unmatched_options=self._unmatched,
            is_stopped=self._is_stopped,
            client_count=self._recording.concurrency,
            has_containers=self._recording.system.name == COMPOSE,
        )

    def list_gaps(self) -> Sequence[Gap]:
        if self._recorded is None or self._recorded.exit_code != EXIT_OK or self._options.list_only:
            return ()
        return sweep_gaps.find_sweep_gaps(self._get_coverage(), self._recording.accept_gaps)

    def _list_notes(self) -> list[str]:
        notes = [
            f"{name} is not crashed: {why}" for name, why in self._targets.spared.items() if why
        ]
        if self._deselected_count:
            notes.insert(0, f"the selection leaves out {pluralize(self._deselected_count, 'case')}")
        if self._options.depth == 1:
            notes.append("races and second faults were not tried: add --depth 2")
        coverage = self._get_coverage()
        notes += sweep_cases.describe_unrepeated_writes(coverage.recording.steps, self._targets)
        notes += sweep_cases.describe_sampling(coverage.recording.steps)
        return notes + sweep_gaps.describe_housekeeping(coverage)

    def finish(self, campaign: CampaignResult) -> SweepResult:
        """Write the coverage page, sweep.json and the JUnit file, and return the result."""
        if self._recorded is None:
            return SweepResult(None, [], [], [], self._results_dir, None)
        reports, gaps = [*map(self._report_case, self._cases.values())], self.list_gaps()
        if self._options.list_only:
            gaps = sweep_gaps.find_sweep_gaps(self._get_coverage(), ())
            return SweepResult(
                self._recorded, reports, gaps, self._list_notes(), self._results_dir, None
            )
        notes, page = [], None
        if reports:
            notes, page = self._list_notes(), self._directory / PAGE_FILE
            page.write_text(
                sweep_report.render_page(self._plan_name, reports, gaps, notes, self._results_dir)
            )
        result = SweepResult(self._recorded, reports, gaps, notes, self._results_dir, page)
        state = replace(self._state, exit_code=result.exit_code, gaps=gaps, notes=notes)
        write_json(self._directory / STATE_FILE, state)
        if self._junit_path:
            others = [it for it in reports if it.description not in self._runs]
            junit.write_junit_xml(
                self._junit_path,
                [self._recorded, *self._runs.values()],
                extra_tests=sweep_report.list_junit_tests(others, gaps),
            )
        return result


def _classify(outcome: RunResult) -> SweepStatus:
    applied = outcome.results.get("faults-applied")
    codes = {finding.code for finding in applied.findings} if applied else set()
    if outcome.exit_code == EXIT_UNKNOWN and FindingCode.FAULT_NOT_SCHEDULED in codes:
        return SweepStatus.NOT_REACHED
    return _STATUS_BY_EXIT_CODE.get(outcome.exit_code, SweepStatus.ERROR)
