"""`weaklink sweep`: inject each kind of fault at each step of an application."""

from __future__ import annotations

from collections import Counter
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
    combine_run_exit_codes,
)
from weaklink.harness.base.safe_paths import ensure_inside
from weaklink.harness.cli import summary
from weaklink.harness.cli.campaign import Campaign
from weaklink.harness.cli.terminal import echo, echo_progress
from weaklink.harness.contracts.external_system import ExternalSystem
from weaklink.harness.contracts.findings import FindingCode
from weaklink.harness.contracts.steps import StepEffect, StepEvent
from weaklink.harness.history.formatting import pluralize
from weaklink.harness.plan.schema import Plan, dump_plan
from weaklink.harness.report import sweep_report
from weaklink.harness.report.sweep_report import CaseReport
from weaklink.harness.runner import build, plan_info, plan_loader
from weaklink.harness.runner.execution import ExecutorConfig
from weaklink.harness.runner.plan_loader import PlanOverrides
from weaklink.harness.runner.run_options import Retention
from weaklink.harness.search import sweep_cases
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
_EXIT_CODE_BY_STATUS = {status: code for code, status in _STATUS_BY_EXIT_CODE.items()}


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


def run_sweep(
    name: str,
    overrides: PlanOverrides,
    *,
    depth: int,
    max_time: str,
    resume: bool,
    junit_path: Path | None,
    executor: ExecutorConfig,
) -> int:
    """Sweep the plan `name`, print the coverage, and return the exit code.

    Raises:
        UserError: If the plan is invalid, or its system does not consist of programs.
    """
    plans = plan_loader.load_runnable_plans([name], overrides)
    if len(plans) != 1:
        raise UserError(f"{name}: expected one plan, found {len(plans)}")
    executor.select_shard(())  # Report an invalid --shard before the first run.
    source = _SweepPlans(plans[0], overrides, depth, executor, resume=resume)
    campaign = Campaign(
        PlanOverrides(seed=source.recording.seed, results_dir=overrides.results_dir),
        Retention.FAILURES,
        max_time,
        f"sweep of {plans[0].name}",
        source.recording.seed,
        feedback=source,
    )
    campaign.run("sweep", source.generate_batches(), [source.recording], executor, junit_path)
    return source.exit_code()


class _SweepPlans:
    """Produces the plans of a sweep, and collects their results."""

    def __init__(
        self,
        plan: Plan,
        overrides: PlanOverrides,
        depth: int,
        executor: ExecutorConfig,
        *,
        resume: bool,
    ) -> None:
        system = plan_info.build_plan_system(plan)
        if not isinstance(system, ExternalSystem):
            raise UserError(f"{plan.name}: only programs can be swept: use `weaklink fuzz`")
        assigned = {assignment.partition("=")[0] for assignment in overrides.set_options}
        make_recording = partial(
            sweep_cases.make_recording_plan, plan, keeps_rate="rate" in assigned
        )
        self._long_recording = make_recording(keeps_time_limit=True)
        has_time_limit = overrides.time_limit is not None or "time_limit" in assigned
        self.recording = self._long_recording if has_time_limit else make_recording()
        build.build_plan(self.recording)  # Report now if steps cannot be observed.
        self._name, self._depth, self._executor = plan.name, depth, executor
        self._targets = sweep_cases.find_sweep_targets(
            system, is_simulated=plan.driver.deterministic
        )
        self._results_dir = overrides.results_dir
        shard = f"-{executor.shard.replace('/', '-of-')}" if executor.shard else ""
        self._directory = self._results_dir / SWEEPS_DIRECTORY / f"{plan.name}{shard}"
        ensure_inside(self._results_dir, self._directory / STATE_FILE, self._directory / PAGE_FILE)
        self._state = SweepState(dump_plan(self.recording))
        if resume:
            self._load_state()
        # These did not pass before. They are kept, because they now show that a fix works.
        self._earlier_plans = {*self._directory.glob("*.yaml")}
        self._recorded: Sequence[StepEvent] = ()
        self._recording_exit_code: int | None = None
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

    def generate_batches(self) -> Iterator[Iterable[Plan]]:
        """Yield groups of plans. Each group is requested when the one before it has finished."""
        yield [self._save_plan(self.recording, "no-faults")]
        if self._recording_exit_code == EXIT_UNKNOWN and self.recording != self._long_recording:
            self.recording = self._long_recording
            limit = format_duration(self.recording.time_limit)
            echo_progress(f"the short recording has no verdict: recording for {limit}")
            yield [self._save_plan(self.recording, "no-faults")]
        if self._recording_exit_code != EXIT_OK:
            return
        cases = sweep_cases.list_cases(
            self._recorded, self._targets, self.recording.time_limit, self._depth
        )
        cases = self._add_cases(filter(self._is_in_shard, cases))
        steps = {(it.step, it.site) for it in self._recorded}
        echo_progress(
            f"found {pluralize(len(steps), 'step')}: {pluralize(len(cases), 'fault')} to try"
        )
        if self._depth == 1:
            yield self._make_plans(cases)
            return
        early = [case for case in cases if case.cost < sweep_cases.SECOND_FAULT_COST]
        yield self._make_plans(early)
        results = filter(None, (self._state.results.get(case.key) for case in early))
        seconds: dict[str, SweepCase] = {}
        for case in (case for result in results for case in result.second_faults):
            seconds.setdefault(str(case.faults[-1]), case)  # Once for each step of a recovery.
        yield self._make_plans([*self._add_cases(seconds.values()), *cases[len(early) :]])

    def _is_in_shard(self, case: SweepCase) -> bool:
        """Assign a case by its key, because live shards may record different steps."""
        index, _, count = (self._executor.shard or "1/1").partition("/")
        return int(case.key, 16) % int(count) == int(index) - 1

    def _add_cases(self, cases: Iterable[SweepCase]) -> list[SweepCase]:
        added = {case.key: case for case in cases}
        self._cases |= added
        return [*added.values()]

    def _make_plans(self, cases: Sequence[SweepCase]) -> Iterator[Plan]:
        for case in cases:
            earlier = self._state.results.get(case.key)
            if earlier is None or earlier.status is SweepStatus.ERROR:
                yield self._save_plan(sweep_cases.make_case_plan(self.recording, case), case.key)

    def _save_plan(self, plan: Plan, stem: str) -> Plan:
        """Write a plan to the sweep's directory, so that `weaklink run` reproduces its run."""
        path = self._directory / f"{stem}.yaml"
        ensure_inside(self._results_dir, path)
        self._directory.mkdir(parents=True, exist_ok=True)
        path.write_text(f"# {plan.title}\n{dump_plan(plan, compact=True)}")
        return replace(plan, path=path)

    def is_worth_saving(self, plan: Plan) -> bool:
        """Return whether `plan` only holds a request. That is the best explanation of a failure."""
        return [it.options["effect"] for it in plan.nemesis] == [StepEffect.HOLD]

    def on_result(self, plan: Plan, outcome: RunResult) -> None:
        """Record the result of the recording or of a case."""
        assert plan.path is not None
        if not plan.nemesis:
            self._recording_exit_code, self._recorded = outcome.exit_code, outcome.steps
            is_last = plan.time_limit == self._long_recording.time_limit
            if outcome.exit_code == EXIT_UNKNOWN and is_last:  # The campaign prints other failures.
                summary.print_run_summary(outcome, plan, more_follows=True)
            return
        case, status = self._cases[plan.path.stem], _classify(outcome)
        result = CaseResult(str(case), status)
        if status is SweepStatus.PASSED:
            if plan.path not in self._earlier_plans:
                plan.path.unlink(missing_ok=True)
            if len(case.faults) == 1:
                seconds = sweep_cases.list_second_faults(
                    case, outcome.steps, self._recorded, self._targets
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
        echo_progress(f"[{done}/{len(self._cases)}] {status}: {case}", err=True)

    def _list_reports(self) -> list[CaseReport]:
        reports = []
        for key, case in self._cases.items():
            result = self._state.results.get(key, CaseResult("", SweepStatus.NOT_RUN))
            last = case.faults[-1]
            reports.append(
                CaseReport(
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
            )
        return reports

    def print_report(self) -> None:
        """Print the coverage and the failures, and write the page."""
        if self._recording_exit_code not in (None, EXIT_OK):
            echo("No fault was tried, because the plan does not pass without faults.")
        elif self._recording_exit_code == EXIT_OK and not self._recorded:
            echo("No request was observed. Pass each address to the programs with a placeholder.")
        if not self._cases:
            return
        reports = self._list_reports()
        notes = [
            f"{name} is not crashed: {why}" for name, why in self._targets.spared.items() if why
        ]
        if self._depth == 1:
            notes.append("races and second faults were not tried: add --depth 2")
        if Counter(it.status for it in reports)[SweepStatus.NOT_RUN]:
            notes.append("the sweep is incomplete: to continue it, add --resume")
        page = self._directory / PAGE_FILE
        page.write_text(sweep_report.render_page(self._name, reports, notes, self._results_dir))
        echo(sweep_report.format_text(reports, notes, self._results_dir))
        echo(f"Coverage: {page}")

    def exit_code(self) -> int:
        """Return the exit code, which includes the results of a resumed sweep.

        The verdict is unknown if no fault was injected.
        """
        if self._recording_exit_code != EXIT_OK:
            return self._recording_exit_code or EXIT_UNKNOWN
        statuses = {SweepStatus(report.status) for report in self._list_reports()}
        codes = [_EXIT_CODE_BY_STATUS[it] for it in statuses if it in _EXIT_CODE_BY_STATUS]
        return combine_run_exit_codes(codes) if codes else EXIT_UNKNOWN


def _classify(outcome: RunResult) -> SweepStatus:
    applied = outcome.results.get("faults-applied")
    codes = {finding.code for finding in applied.findings} if applied else set()
    if outcome.exit_code == EXIT_UNKNOWN and FindingCode.FAULT_NOT_SCHEDULED in codes:
        return SweepStatus.NOT_REACHED
    return _STATUS_BY_EXIT_CODE.get(outcome.exit_code, SweepStatus.ERROR)
