"""Turn the tasks of a sweep into the plans of runs."""

from __future__ import annotations

import shlex
from collections.abc import Sequence
from pathlib import Path

from msgspec.structs import replace

from weaklink.apps.intercept.steps import StepEffect
from weaklink.apps.plan_sections import (
    COMMAND,
    SweepSection,
    decode_session,
    encode_session,
    get_session,
)
from weaklink.apps.services.workload.command_options import INTERACTIVE_COMMAND
from weaklink.apps.sweep.model import ScenarioModel
from weaklink.apps.sweep.request_cases import make_case_spec
from weaklink.apps.sweep.scheduler import REFERENCE_RUNS, SweepTask
from weaklink.apps.sweep.session_spec import FIRST_CHECKPOINT, SessionSpec, StartMode
from weaklink.apps.sweep.sweep_cases import SweepCase, make_case_plan
from weaklink.harness.base.durations import SECOND, Nanos
from weaklink.harness.base.safe_paths import ensure_inside
from weaklink.harness.plan.migration import dump_saved_plan
from weaklink.harness.plan.schema import Plan
from weaklink.harness.results.repro_command import executable_name, format_env_prefix
from weaklink.harness.results.run_origin import Purpose, RunOrigin, make_key
from weaklink.harness.search.case_source import PlannedRun

# A session ends automatically. These limits only determine when its worker is given up.
_LIVE_TIME_LIMIT = 600 * SECOND
_LONG_TIME_LIMIT = 3600 * SECOND


class PlannedSweepRun(PlannedRun, frozen=True):
    """A run that a sweep requests.

    Attributes:
        saves_known_failure: Whether to save the run even if its failure has been seen before.
    """

    saves_known_failure: bool = False


class RunPlanner:
    """Derives the runs of a sweep, and saves the plans that reproduce them in `directory`.

    Args:
        plan: The plan without faults.
        effect_timeout: How long a case waits for the step of a second fault.

    Attributes:
        checkpoint_store: As in `SessionSpec`, like `has_checks`.
    """

    def __init__(
        self, plan: Plan, results_dir: Path, directory: Path, effect_timeout: Nanos
    ) -> None:
        self.plan = plan
        self._results_dir = results_dir
        self._directory = directory
        self._effect_timeout = effect_timeout
        self.checkpoint_store = ""
        self.has_checks = False
        # These did not pass before. They are kept, because they now show that a fix works.
        self._earlier_plans = set(directory.glob("*.yaml"))

    def plan_load_recording(self) -> PlannedSweepRun:
        """Return the run of the whole workload without faults."""
        return self._save(self.plan, "no-faults")

    def plan_recording(self, spec: SessionSpec) -> PlannedSweepRun:
        """Return the run that records the scenario."""
        spec = replace(spec, checkpoint_store=self.checkpoint_store)
        return self._save_session(self.plan, spec, "recording")

    def plan_task(self, task: SweepTask, model: ScenarioModel) -> PlannedSweepRun:
        """Return the run of a task."""
        if task.request is None:
            return self._plan_load_case(task)

        checkpoints = {
            StartMode.REPLAY: model.recorded[task.request].checkpoint,
            StartMode.RESTORE: FIRST_CHECKPOINT,
            StartMode.FRESH: "",
        }
        spec = SessionSpec(
            task.request,
            case=make_case_spec(task.case, self._effect_timeout) if task.case else None,
            control=task.control,
            profile=model.profiles[task.request] if task.case or task.control else None,
            facts=model.recording.facts,
            checkpoint_store=self.checkpoint_store if checkpoints[task.mode] else "",
            checkpoint=checkpoints[task.mode],
            start=task.mode,
            has_checks=self.has_checks,
            advances_sequences=task.number == REFERENCE_RUNS,
        )

        if task.case is None:
            # With other seeds than the cases, a random ID does not look like a constant.
            plan = replace(self.plan, seed=self.plan.seed + task.number)
            position = list(model.recorded).index(task.request) + 1
            run = self._save_session(plan, spec, f"request-{position}-{task.mode}-{task.number}")
            return replace(run, is_screening=True)

        run = self._save_session(replace(self.plan, title=str(task.case)), spec, task.case.key)
        if spec.checkpoint:
            self.discard(run.plan)  # Its references are valid only for this sweep's checkpoints.
            run = replace(run, command=self._format_case_command(task.case))
        return replace(run, saves_known_failure=True)

    def discard(self, plan: Plan) -> None:
        """Delete the file of a run that the user will not need to reproduce."""
        assert plan.path is not None
        if plan.path not in self._earlier_plans:
            plan.path.unlink(missing_ok=True)

    def _plan_load_case(self, task: SweepTask) -> PlannedSweepRun:
        assert task.case is not None
        plan = make_case_plan(self.plan, task.case)
        if task.is_second_attempt:
            plan = replace(plan, time_limit=plan.time_limit + self.plan.time_limit)
        # A request that is only held is the best explanation of a failure.
        only_holds = [placed.fault.effect for placed in task.case.faults] == [StepEffect.HOLD]
        return replace(self._save(plan, task.case.key), saves_known_failure=only_holds)

    def _format_case_command(self, case: SweepCase) -> str:
        """Return the command that records the scenario again, and then runs only this case."""
        assert case.request is not None
        options = ["--request", case.request.label, "--case", case.key]
        if len(case.faults) > 1:
            options += ["--case", replace(case, faults=case.faults[:1]).key]
        if len(case.faults) > 1 or case.faults[0].fault.effect.is_hold:
            options += ["--depth", "2"]
        if INTERACTIVE_COMMAND in self.plan.workload.options.get(COMMAND, ())[:1]:
            options.insert(0, "--interactive")
        return _format_sweep_command(
            self._save(self.plan, "scenario").plan, options, self._results_dir
        )

    def _save_session(self, plan: Plan, spec: SessionSpec, stem: str) -> PlannedSweepRun:
        """Save a plan that starts a new system, and return the run that uses the checkpoints."""
        is_long = plan.driver.is_simulated or spec.is_interactive
        plan = replace(plan, time_limit=_LONG_TIME_LIMIT if is_long else _LIVE_TIME_LIMIT)
        fresh = replace(spec, checkpoint_store="", checkpoint="", start=StartMode.FRESH)
        run = self._save(_add_session(plan, fresh), stem)
        return replace(run, plan=_add_session(run.plan, spec))

    def _save(self, plan: Plan, stem: str) -> PlannedSweepRun:
        path = self._directory / f"{stem}.yaml"
        ensure_inside(self._results_dir, path)
        self._directory.mkdir(parents=True, exist_ok=True)
        path.write_text(dump_saved_plan(plan, ""), encoding="utf-8")
        return PlannedSweepRun(
            replace(plan, path=path),
            is_minimal=True,
            is_cancelable=True,
            replays_failure=get_session(plan) is None,
            origin=RunOrigin(make_key(self.plan), Purpose.GENERATED),
        )


def _add_session(plan: Plan, spec: SessionSpec) -> Plan:
    # The run gets a copy, with exactly the values that a replay of its saved plan will read.
    return plan.with_section(SweepSection, sweep_session=decode_session(encode_session(spec)))


def _format_sweep_command(plan: Plan, options: Sequence[str], results_dir: Path) -> str:
    """Return the shell command that sweeps a saved plan with these command-line options."""
    argv = [executable_name(), "sweep", str(plan.path), *options]
    if results_dir != Path("results"):
        argv += ["--results-dir", str(results_dir)]
    return format_env_prefix(plan.shell_variables) + shlex.join(argv)
