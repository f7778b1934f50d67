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
from weaklink.harness.contracts.steps import StepEffect
from weaklink.harness.history.formatting import pluralize
from weaklink.harness.plan.schema import Plan, dump_plan
from weaklink.harness.report import sweep_report
from weaklink.harness.report.sweep_report import CaseReport
from weaklink.harness.runner import build, plan_loader
from weaklink.harness.runner.plan_loader import PlanOverrides
from weaklink.harness.runner.resolved_plan import ResolvedPlan
from weaklink.harness.runner.run_options import Retention
from weaklink.harness.search import sweep_cases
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
from weaklink.harness.search.sweep_cases import SweepCase, SweepStatus
from weaklink.harness.store.run_directory import write_json
from weaklink.harness.store.run_result import RunResult

SWEEPS_DIRECTORY, STATE_FILE, PAGE_FILE = "sweeps", "sweep.json", "coverage.html"
_STATUS_BY_EXIT_CODE = {
    EXIT_OK: SweepStatus.PASSED,
    EXIT_FAILED: SweepStatus.FAILED,
    EXIT_UNKNOWN: SweepStatus.UNKNOWN,
    EXIT_ERROR: SweepStatus.ERROR,
}


class CaseResult(Struct, frozen=True, omit_defaults=True):
    """The result of a case, as sweep.json stores it.

    Attributes:
        directory: The saved run, relative to the results directory. A failure that has been seen
            before usually has none.
        second_faults: The cases that add a fault to the recovery from this one.
    """

    description: str
    status: SweepStatus
    signature: str = ""
    summary: str = ""
    reproduce: str = ""
    directory: str = ""
    second_faults: tuple[SweepCase, ...] = ()


class SweepState(Struct, frozen=True):
    """The contents of sweep.json: the plan of the recording, and the results by case key."""

    plan: str
    results: dict[str, CaseResult] = {}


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
        notes: What the sweep did not try.
        results_dir: The directory in which the runs are saved.
        page: The HTML page that shows the coverage, or None if there are no cases.
    """

    recording: RunResult | None
    cases: Sequence[CaseReport]
    notes: Sequence[str]
    results_dir: Path
    page: Path | None

    @property
    def exit_code(self) -> int:
        """The exit code of `weaklink sweep`. It is 2, for unknown, if no fault was injected."""
        if self.recording and self.recording.exit_code != EXIT_OK:
            return self.recording.exit_code
        statuses = {case.status for case in self.cases}
        codes = [code for code, status in _STATUS_BY_EXIT_CODE.items() if status in statuses]
        return combine_exit_codes(codes or [EXIT_UNKNOWN])

    @property
    def passed(self) -> bool:
        """Whether the exit code is 0, and the time sufficed to run every case."""
        return self.exit_code == EXIT_OK and _is_complete(self.cases)

    @property
    def summary(self) -> str:
        """The coverage, and each failure with the command that reproduces it."""
        if self.cases:
            return sweep_report.format_text(self.cases, self.notes, self.results_dir)
        if (run := self.recording) and run.exit_code != EXIT_OK:
            return f"The run without faults did not pass: {run.summary}\nReproduce: {run.reproduce}"
        return "No step was found at which to inject a fault."

    def __bool__(self) -> bool:
        return self.passed

    def __repr__(self) -> str:
        return f"<SweepResult: exit code {self.exit_code}, {pluralize(len(self.cases), 'case')}>"


def sweep_search(
    name: str, options: CampaignOptions, *, depth: int, resume: bool = False
) -> Search[SweepResult]:
    """Create a search that sweeps the plan `name`.

    Raises:
        UserError: If the plan or an option is invalid, or the system does not consist of programs.
    """
    if depth not in (1, 2):
        raise UserError(f"depth: expected 1 or 2, got {depth!r}")
    plans = plan_loader.load_runnable_plans([name], options.overrides)
    if len(plans) != 1:
        raise UserError(f"{name}: expected one plan, found {len(plans)}")
    options.executor.select_shard(())  # Report an invalid --shard before the first run.
    return Campaign(_SweepSource(plans[0], options, depth, resume=resume), options).run()


class _SweepSource(CaseSource[SweepResult]):
    name = "sweep"
    retention = Retention.FAILURES

    def __init__(self, plan: Plan, options: CampaignOptions, depth: int, *, resume: bool) -> None:
        overrides, executor = options.overrides, options.executor
        system = ResolvedPlan(plan).system
        if not isinstance(system, ExternalSystem):
            raise UserError(f"{plan.name}: only programs can be swept: use `weaklink fuzz`")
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
        self._plan_name, self._depth, self._executor = plan.name, depth, executor
        self._targets = sweep_cases.find_sweep_targets(
            system, is_simulated=plan.driver.deterministic
        )
        self._results_dir = overrides.results_dir
        shard = f"-{executor.shard.replace('/', '-of-')}" if executor.shard else ""
        self._directory = self._results_dir / SWEEPS_DIRECTORY / f"{plan.name}{shard}"
        ensure_inside(self._results_dir, self._directory / STATE_FILE, self._directory / PAGE_FILE)
        self._state = SweepState(dump_plan(self._recording))
        if resume:
            self._load_state()
        # These did not pass before. They are kept, because they now show that a fix works.
        self._earlier_plans = {*self._directory.glob("*.yaml")}
        self._recorded: RunResult | None = None
        self._cases: dict[str, SweepCase] = {}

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
        self._state = saved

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
        cases = sweep_cases.list_cases(
            self._recorded.steps, self._targets, self._recording.time_limit, self._depth
        )
        cases = self._add_cases(filter(self._is_in_shard, cases))
        steps = {(it.step, it.site) for it in self._recorded.steps}
        yield StepsRecorded(len(steps), len(cases))
        if self._depth == 1:
            yield self._make_batch(cases)
            return
        early = [case for case in cases if case.cost < sweep_cases.SECOND_FAULT_COST]
        yield self._make_batch(early)
        results = filter(None, (self._state.results.get(case.key) for case in early))
        seconds: dict[str, SweepCase] = {}
        for case in (case for result in results for case in result.second_faults):
            seconds.setdefault(str(case.faults[-1]), case)  # Once for each step of a recovery.
        yield self._make_batch([*self._add_cases(seconds.values()), *cases[len(early) :]])

    def _is_in_shard(self, case: SweepCase) -> bool:
        """Assign a case by its key, because live shards may record different steps."""
        index, _, count = (self._executor.shard or "1/1").partition("/")
        return int(case.key, 16) % int(count) == int(index) - 1

    def _add_cases(self, cases: Iterable[SweepCase]) -> list[SweepCase]:
        added = {case.key: case for case in cases}
        self._cases |= added
        return [*added.values()]

    def _make_batch(self, cases: Sequence[SweepCase]) -> RunBatch:
        for case in cases:
            earlier = self._state.results.get(case.key)
            if earlier is None or earlier.status is SweepStatus.ERROR:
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
        result = CaseResult(str(case), status)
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
            )
        self._state.results[case.key] = result
        write_json(self._directory / STATE_FILE, self._state)
        done = len(self._cases.keys() & self._state.results.keys())
        return CaseFinished(self._report_case(case), done, len(self._cases))

    def _report_case(self, case: SweepCase) -> CaseReport:
        result = self._state.results.get(case.key, CaseResult("", SweepStatus.NOT_RUN))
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
        )

    def finish(self, campaign: CampaignResult) -> SweepResult:
        """Write the coverage page, and return the result."""
        if not self._cases:
            return SweepResult(self._recorded, [], [], self._results_dir, None)
        reports = [self._report_case(case) for case in self._cases.values()]
        notes = [
            f"{name} is not crashed: {why}" for name, why in self._targets.spared.items() if why
        ]
        if self._depth == 1:
            notes.append("races and second faults were not tried: add --depth 2")
        if not _is_complete(reports):
            notes.append("the sweep is incomplete: allow more time, or continue it with --resume")
        page = self._directory / PAGE_FILE
        page.write_text(
            sweep_report.render_page(self._plan_name, reports, notes, self._results_dir)
        )
        return SweepResult(self._recorded, reports, notes, self._results_dir, page)


def _is_complete(reports: Sequence[CaseReport]) -> bool:
    return all(report.status != SweepStatus.NOT_RUN for report in reports)


def _classify(outcome: RunResult) -> SweepStatus:
    applied = outcome.results.get("faults-applied")
    codes = {finding.code for finding in applied.findings} if applied else set()
    if outcome.exit_code == EXIT_UNKNOWN and FindingCode.FAULT_NOT_SCHEDULED in codes:
        return SweepStatus.NOT_REACHED
    return _STATUS_BY_EXIT_CODE.get(outcome.exit_code, SweepStatus.ERROR)
