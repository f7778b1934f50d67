"""Record what a system does without faults. The cases of a sweep follow from that."""

from __future__ import annotations

from collections.abc import Callable, Iterator
from contextlib import ExitStack, closing
from pathlib import Path

from msgspec.structs import replace

from weaklink.apps.checkpoints.store import CheckpointStore
from weaklink.apps.codes import AppGapCode
from weaklink.apps.intercept.observed_steps import get_steps
from weaklink.apps.plan_sections import COMPOSE, get_session, has_command, has_scenario
from weaklink.apps.services.building.workload_builder import list_properties
from weaklink.apps.services.checkers.operation_assertions import OperationAssertionChecker
from weaklink.apps.sweep import databases, request_cases, sweep_cases
from weaklink.apps.sweep.model import ScenarioModel
from weaklink.apps.sweep.observations import get_scenario_records
from weaklink.apps.sweep.options import SweepOptions
from weaklink.apps.sweep.runs import RunPlanner
from weaklink.apps.sweep.scenario.timing import choose_periods
from weaklink.apps.sweep.selection import CaseSelection
from weaklink.apps.sweep.session_spec import RequestId, ScenarioRecording, SessionSpec, StartMode
from weaklink.apps.sweep.sweep_cases import SweepCase
from weaklink.checker import REGISTRY
from weaklink.checker.proof.codes import FindingCode
from weaklink.harness.base.durations import format_duration
from weaklink.harness.base.errors import UserError
from weaklink.harness.base.exit_codes import EXIT_FAILED, EXIT_OK, EXIT_UNKNOWN
from weaklink.harness.base.run_notes import NoteCode
from weaklink.harness.build import build
from weaklink.harness.build.resolved_plan import ResolvedPlan
from weaklink.harness.interfaces.external_system import ExternalSystem
from weaklink.harness.plan.overrides import PlanOverrides
from weaklink.harness.plan.schema import Plan
from weaklink.harness.results.outcomes import EVIDENCE_CHECK
from weaklink.harness.results.run_result import RunResult
from weaklink.harness.search.campaign import CampaignOptions
from weaklink.harness.search.case_source import PlannedRun, RunAssessment, RunBatch
from weaklink.harness.search.events import FailureFound, SearchEvent, SearchNotice


class SweepBaseline:
    """The recordings of a plan's scenario and of its whole workload.

    Args:
        directory: Where the plans of the sweep's runs are saved.
        is_stopped: Returns whether the sweep must start no further run.

    Attributes:
        recorded: The run of the whole workload, or of the user's command. None until it has ended.
        scenario_run: The run that recorded single requests, if the plan has a scenario.
        services: The nodes of each service.
        cleanup: Deletes the checkpoints.

    Raises:
        UserError: If the plan cannot be swept, or the selection has an unknown name.
    """

    def __init__(
        self,
        plan: Plan,
        campaign: CampaignOptions,
        options: SweepOptions,
        directory: Path,
        is_stopped: Callable[[], bool],
    ) -> None:
        if not has_command(plan):  # An unused stub must not make the runs under load unknown.
            plan = replace(plan, accept_gaps=(*plan.accept_gaps, AppGapCode.STUB_NOT_CALLED.value))
        system = ResolvedPlan(plan).system
        if not isinstance(system, ExternalSystem):
            raise UserError(f"{plan.name}: only programs can be swept: use `weaklink fuzz`")
        self.services = system.services or {node: (node,) for node in system.nodes}
        options.selection.check_names(self.services)

        is_simulated = plan.driver.is_simulated
        recording, self._long_recording = _make_recording_plans(plan, campaign.overrides)
        built = build.build_plan(recording)  # Report now if steps cannot be observed.
        if not list_properties(built):
            recording = sweep_cases.accept_open_statuses(recording)
            self._long_recording = sweep_cases.accept_open_statuses(self._long_recording)
        periods = choose_periods(plan, list_properties(built), is_simulated=is_simulated)
        self.runs = RunPlanner(
            recording, campaign.overrides.results_dir, directory, periods.effect_timeout
        )
        self.targets = sweep_cases.find_sweep_targets(
            system, is_simulated=is_simulated, has_custom_operations=has_scenario(plan)
        )

        self.recorded: RunResult | None = None
        self.scenario_run: RunResult | None = None
        self.model = ScenarioModel(ScenarioRecording(), ())
        self.cleanup = ExitStack()

        self._options = options
        self._is_stopped = is_stopped
        self._uses_checkpoints = not (
            is_simulated or options.is_isolated or campaign.executor.dask_scheduler
        )
        self._has_properties = bool(list_properties(built))
        self._has_load_checks = False
        self._has_data_checks = False

    @property
    def has_passed(self) -> bool:
        """Whether the system works without faults, so that cases can follow."""
        return self.recorded is not None and self.recorded.exit_code == EXIT_OK

    def record(self) -> Iterator[RunBatch | SearchEvent]:
        """Yield the runs without faults. The caller passes each result to `assess`."""
        yield from self._run_without_faults()
        if self.recorded and self.runs.plan.system.name == COMPOSE:
            yield from self._learn_databases()
        self.runs.has_checks = self._has_data_checks or self._has_properties

    def _run_without_faults(self) -> Iterator[RunBatch | SearchEvent]:
        """Record the steps under the whole workload, and the scenario's single requests."""
        plan = self.runs.plan
        yield SearchNotice("recording what the system does without faults")
        runs: list[PlannedRun] = []
        if not has_command(plan):
            runs.append(self.runs.plan_load_recording())
        if has_scenario(plan):
            runs.append(self._plan_scenario_recording())
        yield runs

        is_unknown = self.recorded is not None and self.recorded.exit_code == EXIT_UNKNOWN
        can_record_longer = not has_command(plan) and plan != self._long_recording
        if is_unknown and can_record_longer and not self._is_stopped():
            self.runs.plan = self._long_recording
            limit = format_duration(self.runs.plan.time_limit)
            yield SearchNotice(f"the short recording has no verdict: recording for {limit}")
            yield [self.runs.plan_load_recording()]

    def _plan_scenario_recording(self) -> PlannedRun:
        plan = self.runs.plan
        options = self._options
        if not self._uses_checkpoints:
            start = StartMode.FRESH
        else:
            store = self.cleanup.enter_context(closing(CheckpointStore()))
            self.runs.checkpoint_store = str(store.path)
            # Checks and workloads need their own clients.
            can_replay = options.is_interactive or (has_command(plan) and not self._has_properties)
            start = StartMode.REPLAY if can_replay else StartMode.RESTORE
        spec = SessionSpec(
            start=start,
            named_reads=tuple(options.selection.requests),
            is_interactive=options.is_interactive,
        )
        return self.runs.plan_recording(spec)

    def _learn_databases(self) -> Iterator[RunBatch | SearchEvent]:
        """Add the databases that the steps have revealed, and spare those that are not durable."""
        assert self.recorded is not None
        plan = self.runs.plan
        steps = [*get_steps(self.recorded), *self.model.recorded_steps]
        if has_scenario(plan) and self.recorded.exit_code == EXIT_OK and not self._is_stopped():
            if unknown := databases.find_unknown_databases(plan, steps):
                yield SearchNotice(f"looking for the port and the login of {', '.join(unknown)}")
                self.runs.plan = databases.add_databases(plan, unknown)
                self._long_recording = replace(self._long_recording, system=self.runs.plan.system)
            remaining = databases.find_unknown_databases(self.runs.plan, steps)
            if remaining != unknown:
                yield from self._run_without_faults()

        volatile = databases.find_volatile_databases(steps, self.model.recording.stores.durable)
        self.targets = replace(self.targets, spared={**self.targets.spared, **volatile})

    def assess(self, plan: Plan, result: RunResult) -> RunAssessment:
        """Keep the result of a run that `record` has yielded.

        Raises:
            UserError: If the user's command failed, or sent no request.
        """
        if get_session(plan):
            return self._assess_scenario(plan, result)
        return self._assess_load(plan, result)

    def _assess_load(self, plan: Plan, result: RunResult) -> RunAssessment:
        is_unchecked = any(
            check.has_code(FindingCode.NOTHING_CHECKED) for check in result.results.values()
        )
        self._has_load_checks = not (is_unchecked and has_scenario(plan))
        self._has_data_checks = _examines_data(plan, result)
        if not self._has_load_checks and result.exit_code == EXIT_UNKNOWN:
            self.recorded = replace(result, exit_code=EXIT_OK, results={}, summary="", signature="")
            return RunAssessment(None)

        self.recorded = result
        is_last = plan.time_limit == self._long_recording.time_limit
        if result.exit_code == EXIT_UNKNOWN and is_last:  # The campaign reports other failures.
            return RunAssessment(result, [FailureFound(plan, result)])
        return RunAssessment(result)

    def _assess_scenario(self, plan: Plan, result: RunResult) -> RunAssessment:
        self.scenario_run = result
        recording = next(iter(get_scenario_records(result)), ScenarioRecording())
        assert isinstance(recording, ScenarioRecording)
        if result.exit_code != EXIT_OK:
            recording = replace(recording, requests=())
        self.model = ScenarioModel(recording, get_steps(result))

        if not has_command(plan):  # The gaps report any problem.
            has_verdict = result.exit_code in (EXIT_FAILED, EXIT_UNKNOWN)
            return RunAssessment(None if has_verdict else result)

        _require_working_command(result, recording)
        self.recorded = result
        if result.exit_code == EXIT_UNKNOWN:  # The campaign reports other failures.
            return RunAssessment(result, [FailureFound(plan, result)])
        return RunAssessment(result)

    def list_selected_requests(self) -> list[RequestId]:
        """Return the recorded requests that `--request` selects."""
        titles = self.model.titles
        return [name for name in titles if self._options.selection.includes_request(titles[name])]

    def list_cases(self, selection: CaseSelection, *, has_all: bool) -> list[SweepCase]:
        """Return the selected default cases, followed by the thorough ones if `has_all` is set."""
        assert self.recorded is not None
        depth = self._options.depth
        steps = get_steps(self.recorded)
        cases = request_cases.list_request_cases(
            self.model, self.targets, depth, selection.includes
        )
        if self._has_load_checks:
            limit = self.runs.plan.time_limit
            load_cases = sweep_cases.list_cases(
                steps, self.targets, limit, depth, selection.includes
            )
            if not self.model.targets:  # There are no other cases.
                load_cases = request_cases.mark_default_load_cases(load_cases, steps)
            elif depth == 1:
                load_cases = request_cases.select_load_cases(load_cases, steps, self.model, limit)
            cases += load_cases

        default = [case for case in cases if case.is_default]
        others = [case for case in cases if has_all and not case.is_default]
        return [*default, *sorted(others, key=lambda case: case.cost)]


def _make_recording_plans(plan: Plan, overrides: PlanOverrides) -> tuple[Plan, Plan]:
    """Return the plan to record first, and the one to use if that is too short for a verdict."""
    assigned = {assignment.partition("=")[0] for assignment in overrides.set_options}
    keeps_rate = "rate" in assigned
    long = sweep_cases.make_recording_plan(plan, keeps_rate=keeps_rate, keeps_time_limit=True)
    if overrides.time_limit is not None or "time_limit" in assigned:
        return long, long
    return sweep_cases.make_recording_plan(plan, keeps_rate=keeps_rate), long


def _examines_data(plan: Plan, recording: RunResult) -> bool:
    """Return whether an operation's assertion or a history checker examined a run's results."""
    assertions = recording.results.get(OperationAssertionChecker.name)
    return bool(
        (assertions and assertions.data.get("checks"))
        or EVIDENCE_CHECK not in recording.results  # The workload has its own checkers.
        or any(
            not REGISTRY.get(name, "").startswith("weaklink.checker.run.") for name in plan.checkers
        )
    )


def _require_working_command(run: RunResult, recording: ScenarioRecording) -> None:
    """Raise UserError if the command failed without a fault, or sent no request."""
    stub_codes = (AppGapCode.STUB_REQUEST_INVALID, AppGapCode.STUB_ROUTE_MISSING)
    causes = [note.message for note in run.notes if note.code == NoteCode.SERVICE_UNREACHABLE]
    causes += [f"{gap.message}. {gap.remedy}" for gap in run.gaps if gap.code in stub_codes]
    if run.directory:
        causes.append(f"The services' logs: {run.directory}/*/node.log")
    if recording.failures:
        first_failure = next(iter(recording.failures.values()))
        raise UserError("\n".join([f"without any fault, {first_failure}", *causes]))
