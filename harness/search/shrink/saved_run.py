"""Find a small plan that often reproduces the failure of a saved run, and save it."""

from __future__ import annotations

import os
import time
from collections.abc import Callable, Mapping
from contextlib import suppress
from functools import partial
from pathlib import Path

from msgspec import Struct
from msgspec.json import decode
from msgspec.structs import replace

from weaklink.harness.base.durations import SECOND, Nanos, format_duration
from weaklink.harness.base.errors import UserError
from weaklink.harness.base.exit_codes import EXIT_ERROR, EXIT_FAILED
from weaklink.harness.base.text import pluralize
from weaklink.harness.build import build
from weaklink.harness.build.describe import plan_info
from weaklink.harness.build.libraries import prepare_dependencies
from weaklink.harness.build.plan_builder import is_runnable
from weaklink.harness.check.check_suite import CheckSuite
from weaklink.harness.drivers.live.processes.scratch_directory import ScratchDirectory
from weaklink.harness.executors.execution import as_run_result, run_catching_errors
from weaklink.harness.executors.process_pool import imap_unordered
from weaklink.harness.generator.interpreter import Interpreter
from weaklink.harness.interfaces.driver_kind import DriverKind, DriverMode
from weaklink.harness.plan.migration import dump_saved_plan
from weaklink.harness.plan.overrides import PlanOverrides
from weaklink.harness.plan.schema import Plan
from weaklink.harness.publishing.reports import refresh_index
from weaklink.harness.report.page.run_page import link_shrunk_run
from weaklink.harness.report.text.failure_report import ShrinkSummary, save_shrink_summary
from weaklink.harness.results.atomic_files import update_symlink, write_atomic
from weaklink.harness.results.failure_rate import (
    FailureRate,
    load_measured_rate,
    save_measured_rate,
)
from weaklink.harness.results.file_ownership import RUN_DIRECTORY_NAME
from weaklink.harness.results.repro_command import format_repro_command
from weaklink.harness.results.run_directory import (
    CHOICES_FILE,
    PLAN_FILE,
    SHRUNK_PLAN_FILE,
    StoredRun,
    delete_run_directory,
    load_results,
    load_run,
    safe_read_bytes,
)
from weaklink.harness.results.run_result import RunResult
from weaklink.harness.results.signature import FailureSignature
from weaklink.harness.run.options import RunOptions
from weaklink.harness.run.timeout import run_timeout
from weaklink.harness.search.events import Search, SearchFinished, ShrinkStarted
from weaklink.harness.search.shrink.explicit_faults import extract_applied_faults
from weaklink.harness.search.shrink.failing_run import FailingRun
from weaklink.harness.search.shrink.frequency import (
    NO_RUNS,
    PROCESS_EFFORT,
    SIMULATED_EFFORT,
    find_frequent_plan,
    measure_rate,
)
from weaklink.harness.search.shrink.live_episodes import fit_time_limit
from weaklink.harness.search.shrink.repetition import list_variants
from weaklink.harness.search.shrink.schedule_choices import shrink_schedule_choices
from weaklink.harness.search.shrink.shrinker import describe_removals, prepare_plan, shrink_run
from weaklink.harness.search.shrink.trials import (
    EpisodeTrialRunner,
    GuestTrialRunner,
    TrialRunner,
    locate_failure,
)
from weaklink.harness.search.target_failure import select_target_failure
from weaklink.harness.search.time_budget import MAX_SHRINK_TIME_S
from weaklink.nemesis.episodes.visits import group_episodes

# A simulated trial times out after this multiple of the original run's duration, or the minimum.
MIN_TRIAL_TIMEOUT_S = 10.0
TRIAL_TIMEOUT_FACTOR = 20
SMALLEST_PLAN_FILE = "smallest.yaml"  # Next to the shrunk plan, if that had to be longer.
CONFIRMATION_RUNS = 5  # The attempts that a shrunk live plan gets to fail, if time allows.
# The fractions of the time at which the searches for a small and for a frequent plan end. The rest
# is for confirming and measuring the result.
SIZE_PHASE_END = 0.55
FREQUENCY_PHASE_END = 0.8
LIVE_EPISODES_PHASE_END = 0.6  # Those only need a time limit, and their runs are costly to measure.
# The fraction of the first search that is reserved for the schedule of simulated programs.
SCHEDULE_TIME_FRACTION = 0.4
# The elapsed time that shrinking may take on a busy machine, as a multiple of its CPU time limit.
# A campaign has a deadline, and gives the shrinker at most half of the remaining time.
MAX_SLOWDOWN = 10
MAX_CAMPAIGN_SLOWDOWN = 2


class ShrinkResult(Struct, frozen=True):
    """The result of shrinking a failed run.

    Attributes:
        plan: The shrunk plan, which has failed as it was saved.
        is_minimal: Whether the search for a smaller plan finished before time ran out.
        outcome: The smallest run with the failure.
        rate: How often `plan` failed with other seeds.
        summary: One line that says how much smaller the run is, and how often the plan fails.
    """

    plan: Plan
    is_minimal: bool
    outcome: RunResult
    rate: FailureRate
    summary: str


class NoSmallerPlan(Struct, frozen=True):
    """The result of shrinking if it saved no plan.

    Attributes:
        run_count: The number of runs of candidates.
        rate: How often the original plan failed with other seeds, if that was measured.
        reason: Why a smaller plan did not fail once it was saved, if there was one.
    """

    run_count: int
    rate: FailureRate | None = None
    reason: str = ""


class ShrinkOutcome(Struct, frozen=True):
    """The result of `shrink_search`.

    Attributes:
        exit_code: The exit code of the shrunk run, or else of the original run.
        shrunk: The smaller plan and its run, or else how much was tried.
    """

    exit_code: int
    shrunk: ShrinkResult | NoSmallerPlan


def choose_time_limit(run_dir: Path) -> Nanos:
    """Return the time that a campaign would allow for shrinking a saved run."""
    plan = build.load_built_plan(run_dir / "plan.yaml", warns=False).plan
    return MAX_SHRINK_TIME_S[plan_info.driver_kind(plan).capabilities.mode] * SECOND


def shrink_search(run_dir: Path, time_limit: Nanos, results_dir: Path) -> Search[ShrinkOutcome]:
    """Shrink a saved run in this process.

    Raises:
        UserError: During the search, if no check of the run is invalid.
    """
    yield ShrinkStarted(str(run_dir), time_limit)
    try:
        shrunk = shrink_saved_run(run_dir, time_limit, results_dir, max_slowdown=MAX_SLOWDOWN)
    finally:
        refresh_index(results_dir)
    if isinstance(shrunk, ShrinkResult):
        yield SearchFinished(ShrinkOutcome(shrunk.outcome.exit_code, shrunk))
    else:
        exit_code = int(load_results(run_dir).get("exit_code", EXIT_FAILED))
        yield SearchFinished(ShrinkOutcome(exit_code, shrunk))


def _start_stopwatch(driver: DriverKind, max_slowdown: float) -> Callable[[], float]:
    """Return a function that gives the seconds which count against the time limit so far.

    The `sim` driver runs in this process, so its CPU time counts, or the elapsed time divided by
    `max_slowdown` if that is more. Other drivers wait for processes, so elapsed time counts.
    """
    start = time.monotonic()
    cpu_start = time.process_time()
    if driver is not DriverKind.SIM:
        return lambda: time.monotonic() - start
    return lambda: max(time.process_time() - cpu_start, (time.monotonic() - start) / max_slowdown)


def shrink_saved_run(
    run_dir: Path,
    time_limit: Nanos,
    results_dir: Path,
    *,
    max_slowdown: float = MAX_CAMPAIGN_SLOWDOWN,
    accepted_failures: Mapping[str, str] = {},
) -> ShrinkResult | NoSmallerPlan:
    """Find a small plan that often reproduces a run's failure, and save it in `run_dir`.

    The plan is first made as small as possible, and then extended if it rarely fails with other
    seeds. Return NoSmallerPlan if neither succeeds within `time_limit`. On KeyboardInterrupt, the
    smallest plan so far is saved, and a note on the exception gives its path. `_start_stopwatch`
    explains how time is counted.
    `accepted_failures` is as in `RunOptions`, and keeps those from hiding the run's own failure.

    Raises:
        InfrastructureError: If no candidate can be run.
    """
    built = build.load_built_plan(run_dir / PLAN_FILE, warns=False)
    prepare_dependencies(built.plan, built.list_systems()).activate()
    seconds_spent = _start_stopwatch(plan_info.driver_kind(built.plan), max_slowdown)

    def fraction_spent() -> float:
        return seconds_spent() / max(time_limit / SECOND, 1e-9)

    session = _ShrinkSession(run_dir, built.plan, results_dir, accepted_failures, fraction_spent)
    try:
        smallest, is_minimal = session.find_smallest_plan()
        frequent = session.find_frequent_plan(smallest)
    except KeyboardInterrupt as interrupt:
        if path := session.save_best_so_far():
            interrupt.add_note(f"the smallest plan so far is saved in {path}")
        raise
    return session.confirm_and_save(smallest, frequent, is_minimal=is_minimal)


class _ShrinkSession:
    """The steps of shrinking one saved run. `fraction_spent` says how much of the time is gone."""

    def __init__(
        self,
        run_dir: Path,
        plan: Plan,
        results_dir: Path,
        accepted_failures: Mapping[str, str],
        fraction_spent: Callable[[], float],
    ) -> None:
        self._run_dir = run_dir
        self._plan = plan
        self._results_dir = results_dir
        self._fraction_spent = fraction_spent
        self._effort = SIMULATED_EFFORT if plan.driver.is_simulated else PROCESS_EFFORT
        self._stored = load_run(run_dir)
        self._signature, expect = select_target_failure(run_dir, plan.expect)
        self._original = _load_original_failure(
            replace(plan, expect=expect), self._stored, self._signature
        )
        self._smallest_run = self._original
        self._first_runs = NO_RUNS  # Of the frequent plan; see `measure_rate`.
        plan_files = (run_dir / SHRUNK_PLAN_FILE, run_dir / SMALLEST_PLAN_FILE)
        self._earlier_plans = {path: safe_read_bytes(path) for path in plan_files if path.exists()}

        run_duration_s = self._stored.results.get("duration_s", 0.0)
        self._trials = _choose_trial_runner(plan)(
            self._signature,
            self._original,
            saved_expect=plan.expect,
            timeout_s=max(MIN_TRIAL_TIMEOUT_S, TRIAL_TIMEOUT_FACTOR * run_duration_s),
            accepted_failures=accepted_failures,
            has_time_left=lambda: fraction_spent() < SIZE_PHASE_END,
        )

    def _has_time_left(self) -> bool:
        return self._fraction_spent() < 1

    def find_smallest_plan(self) -> tuple[Plan, bool]:
        """Return the smallest failing plan, and whether the search finished in time."""
        has_schedule = plan_info.driver_kind(self._plan).capabilities.controls_schedule
        end = SIZE_PHASE_END * (1 - SCHEDULE_TIME_FRACTION) if has_schedule else SIZE_PHASE_END
        self._smallest_run = shrink_run(
            self._original, self._trials, lambda: self._fraction_spent() / end
        )
        plan = self._smallest_run.plan
        is_minimal = self._fraction_spent() < end
        if has_schedule:
            plan = shrink_schedule_choices(
                plan,
                _record_schedule_choices(plan),
                self._trials,
                lambda: self._fraction_spent() < SIZE_PHASE_END,
            )
        return plan, is_minimal and self._fraction_spent() < SIZE_PHASE_END

    def find_frequent_plan(self, smallest: Plan) -> Plan:
        """Return a plan that fails with most seeds, or else `smallest`."""
        original = replace(self._original, plan=prepare_plan(self._original))
        if _has_live_episodes(smallest):
            is_narrowed = self._smallest_run is not self._original
            if not is_narrowed and _count_episodes(smallest) > 1:
                return smallest
            return fit_time_limit(
                self._smallest_run if is_narrowed else original,
                self._trials.run_once,
                lambda: self._fraction_spent() < LIVE_EPISODES_PHASE_END,
            )
        variants = [
            replace(plan, expect=self._plan.expect)  # A guest's run depends on the whole text.
            for plan in list_variants(original, self._smallest_run)
            if is_runnable(plan)
        ]
        frequent, self._first_runs = find_frequent_plan(
            smallest,
            variants,
            self._trials.run_once,
            self._effort,
            lambda: self._fraction_spent() < FREQUENCY_PHASE_END,
        )
        return frequent

    def save_best_so_far(self) -> Path | None:
        """Save the smallest plan that has failed, if there is one, and return its path."""
        if self._trials.best is self._original:
            return None
        return self._save_plan(self._trials.best.plan, SHRUNK_PLAN_FILE).path

    def confirm_and_save(
        self, smallest: Plan, frequent: Plan, *, is_minimal: bool
    ) -> ShrinkResult | NoSmallerPlan:
        """Save the plans, and keep them only if they fail when they are read back.

        If the driver is deterministic, the saved run is that of the smallest plan, which is easier
        to debug. Otherwise only the frequent plan is of use.
        """
        search_runs = self._trials.run_count
        if frequent == self._original.plan:
            return self._keep_original(search_runs, first_runs=self._first_runs)
        shrunk = shown = self._save_plan(frequent, SHRUNK_PLAN_FILE)
        (self._run_dir / SMALLEST_PLAN_FILE).unlink(missing_ok=True)
        if frequent is not smallest and self._plan.driver.is_deterministic:
            if self._trials.run_once(shrunk):
                shown = self._save_plan(smallest, SMALLEST_PLAN_FILE)
            else:
                frequent = smallest
                shrunk = shown = self._save_plan(smallest, SHRUNK_PLAN_FILE)

        outcome = self._run_until_failure(shown)
        fault_count = _count_faults(shown, outcome)
        if not self._trials.reproduces_failure(outcome):
            self._discard(outcome)
            return self._keep_original(search_runs, _explain_lost_failure(shown, outcome))
        # Live runs vary, so this one may be larger than the original.
        if frequent is smallest and not self._original.can_shrink_to(fault_count, outcome.ops):
            self._discard(outcome)
            return self._keep_original(search_runs)

        summary = _describe_reduction(self._original, shown, fault_count, outcome.ops, search_runs)
        if not is_minimal:
            summary += ", before time ran out"
        summary += _describe_schedule_choices(shown, self._run_dir)
        rate = self._measure_rate(shrunk, self._first_runs)
        self._save_plan(shrunk, SHRUNK_PLAN_FILE, f"It failed in {rate} with other seeds.")
        save_measured_rate(self._run_dir / SHRUNK_PLAN_FILE, str(self._signature), rate)
        subject = "it" if shown is shrunk else "this plan"
        summary += f"; with other seeds, {subject} fails in {rate}"
        self._link_runs(outcome, shown, summary)
        return ShrinkResult(shrunk, is_minimal, outcome, rate, f"{summary}: {shrunk.path}")

    def _format_command(self, plan: Plan) -> str:
        return format_repro_command(plan, PlanOverrides(results_dir=self._results_dir))

    def _save_plan(self, plan: Plan, file_name: str, comment: str = "") -> Plan:
        """Write a plan to the run's directory, and return it as it is read from there."""
        path = self._run_dir / file_name
        plan = replace(plan, name=self._plan.name, path=path, expect=self._plan.expect)
        write_atomic(path, dump_saved_plan(plan, self._format_command(plan), comment).encode())
        return build.load_built_plan(path, warns=False).plan

    def _run_until_failure(self, plan: Plan) -> RunResult:
        """Run a plan in a new process, which has no state from the trials, and save the run.

        A live plan gets several attempts, of which only the last is kept.
        """
        command = self._format_command(plan)
        options = RunOptions(
            results_dir=self._results_dir,
            command=command,
            accepted_failures=self._trials.accepted_failures,
        )
        execute = partial(run_catching_errors, options=options)
        attempts_left = 1 if plan.driver.is_deterministic else CONFIRMATION_RUNS
        while True:
            ((_, _, result),) = imap_unordered(execute, [plan], 1, run_timeout)
            outcome = as_run_result(result, plan, command)
            attempts_left -= 1
            if self._trials.reproduces_failure(outcome):
                return outcome
            if not (attempts_left and self._has_time_left()):
                return outcome
            if outcome.directory:
                delete_run_directory(outcome.directory)

    def _measure_rate(self, plan: Plan, first_runs: FailureRate) -> FailureRate:
        max_runs = self._effort.measured_runs
        return measure_rate(plan, self._trials.run_once, max_runs, self._has_time_left, first_runs)

    def _keep_original(
        self, search_runs: int, reason: str = "", first_runs: FailureRate = NO_RUNS
    ) -> NoSmallerPlan:
        """Measure the original plan, unless an earlier attempt has measured a shrunk one."""
        measured = load_measured_rate(self._run_dir, str(self._signature))
        if (measured and measured[0].name == SHRUNK_PLAN_FILE) or not self._has_time_left():
            return NoSmallerPlan(search_runs, reason=reason)
        rate = self._measure_rate(self._plan, first_runs)
        if rate.failed:  # Otherwise the bug may be fixed, and an earlier rate is still needed.
            save_measured_rate(self._run_dir / PLAN_FILE, str(self._signature), rate)
        return NoSmallerPlan(search_runs, rate, reason)

    def _discard(self, outcome: RunResult) -> None:
        """Undo saving the plans, delete their run, and point `latest` back at the original run."""
        for name in (SHRUNK_PLAN_FILE, SMALLEST_PLAN_FILE):
            (self._run_dir / name).unlink(missing_ok=True)
        for path, content in self._earlier_plans.items():
            write_atomic(path, content)
        if outcome.directory:
            delete_run_directory(outcome.directory)
            if RUN_DIRECTORY_NAME.fullmatch(self._run_dir.name):  # Not a renamed copy.
                target = os.path.relpath(self._run_dir, self._results_dir)
                with suppress(OSError):
                    update_symlink(self._results_dir / "latest", target)

    def _link_runs(self, outcome: RunResult, shown: Plan, summary: str) -> None:
        """Save the summary in the original run and in the shrunk run, which name each other."""
        if outcome.directory is None:
            return
        faults = extract_applied_faults(self._plan, self._stored.history)
        removals = describe_removals(replace(self._plan, nemesis=faults), shown)
        original_name = self._run_dir.resolve().name
        note = ShrinkSummary(summary, removals, original_name, outcome.directory.name)
        with suppress(OSError, UserError):  # The shrunk plan is already saved.
            for directory in (outcome.directory, self._run_dir):
                save_shrink_summary(directory, note)
                link_shrunk_run(directory, note)


def _has_live_episodes(plan: Plan) -> bool:
    return plan.has_episodes and plan.driver is DriverMode.LIVE


def _count_episodes(plan: Plan) -> int:
    return len(group_episodes(plan.nemesis))


def _choose_trial_runner(plan: Plan) -> type[TrialRunner]:
    if plan.driver is DriverMode.VM:
        return GuestTrialRunner
    return EpisodeTrialRunner if _has_live_episodes(plan) else TrialRunner


def _describe_reduction(
    original: FailingRun, shrunk_plan: Plan, fault_count: int, op_count: int, run_count: int
) -> str:
    runs = pluralize(run_count, "run")
    if _has_live_episodes(shrunk_plan):
        return (
            f"from {pluralize(_count_episodes(original.plan), 'episode')} to "
            f"{_count_episodes(shrunk_plan)}, repeated for up to "
            f"{format_duration(shrunk_plan.time_limit)}, in {runs}"
        )
    has_same_size = (fault_count, op_count) == (original.fault_count, original.op_count)
    if has_same_size and shrunk_plan.driver_options.get("schedule_choices") is None:
        return f"no smaller failing plan was found in {runs}"
    original_size = _format_size(original.fault_count, original.op_count)
    return f"from {original_size} to {_format_size(fault_count, op_count)}, in {runs}"


def _describe_schedule_choices(shrunk_plan: Plan, run_dir: Path) -> str:
    """Return the summary's clause on the remaining scheduling choices, or "" if none are fixed."""
    choices = shrunk_plan.driver_options.get("schedule_choices")
    if choices is None:
        return ""
    path = run_dir / CHOICES_FILE
    original_count = len(decode(safe_read_bytes(path))) if path.exists() else 0
    return f"; {len(choices) or 'none'} of {original_count:,} random scheduling choices remain"


def _explain_lost_failure(plan: Plan, outcome: RunResult) -> str:
    """Return why a plan that failed as a candidate did not fail once it was saved."""
    if outcome.exit_code == EXIT_ERROR:
        return outcome.summary
    if plan.driver is DriverMode.VM:
        return "a file that the guest reads has changed, or a program does not repeat"
    if plan.driver.is_deterministic:
        return "state leaks between runs, or the code depends on the iteration order of a set"
    return "it fails too rarely"


def _load_original_failure(
    plan: Plan, stored: StoredRun, signature: FailureSignature
) -> FailingRun:
    """Load a saved run as the starting point for shrinking.

    The failed check is repeated, because the saved files do not identify the operations in the
    counterexample.
    """
    all_checkers = build.assemble_test(replace(plan, stop_on="")).checkers
    checkers = {name: checker for name, checker in all_checkers.items() if name == signature.check}
    results = CheckSuite(checkers, stored.history).explain(findings_only=True)
    return locate_failure(
        plan, stored.history, results, stored.results.get("metrics", {}), signature
    )


def _record_schedule_choices(plan: Plan) -> dict[str, int]:
    """Run a simulated plan, and return the random delays and thread switches that it chose.

    The result has the format of the driver option `schedule_choices`, which replays them.
    """
    test = build.assemble_test(plan)
    with ScratchDirectory() as scratch_dir:
        interpreter = Interpreter(test.generator, plan.concurrency, lambda op: None)
        test.driver.drive(
            replace(test.driver_config, directory=scratch_dir), interpreter, lambda status: None
        )
        return decode((scratch_dir / CHOICES_FILE).read_bytes(), type=dict[str, int])


def _count_faults(plan: Plan, outcome: RunResult) -> int:
    """Count the faults that a run applied. One entry of a plan can apply many."""
    try:
        history = load_run(outcome.directory).history if outcome.directory else None
    except UserError:
        history = None
    return len(extract_applied_faults(plan, history) if history else plan.nemesis)


def _format_size(fault_count: int, op_count: int) -> str:
    return f"{pluralize(fault_count, 'fault')} and {pluralize(op_count, 'operation')}"
