"""Find the smallest plan that reproduces the failure of a saved run."""

from __future__ import annotations

import os
import time
from collections.abc import Callable, Mapping
from contextlib import suppress
from functools import partial
from pathlib import Path

from msgspec import Struct, convert
from msgspec.json import decode
from msgspec.structs import replace

from weaklink.checker.interface import Verdict
from weaklink.harness.base.durations import SECOND, Nanos
from weaklink.harness.base.errors import UserError
from weaklink.harness.base.exit_codes import EXIT_ERROR, EXIT_FAILED
from weaklink.harness.base.text import pluralize
from weaklink.harness.build import build
from weaklink.harness.build.describe import plan_info
from weaklink.harness.build.libraries import prepare_dependencies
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
from weaklink.harness.results.file_ownership import RUN_DIRECTORY_NAME
from weaklink.harness.results.outcomes import CheckOutcome
from weaklink.harness.results.repro_command import format_repro_command
from weaklink.harness.results.run_directory import (
    CHOICES_FILE,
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
from weaklink.harness.search.shrink.schedule_choices import shrink_schedule_choices
from weaklink.harness.search.shrink.shrinker import describe_removals, shrink_run
from weaklink.harness.search.shrink.trials import (
    GuestTrialRunner,
    TrialRunner,
    list_unexpected_signatures,
    locate_failure,
)
from weaklink.harness.search.time_budget import MAX_SHRINK_TIME_S

# A simulated trial times out after this multiple of the original run's duration, or the minimum.
MIN_TRIAL_TIMEOUT_S = 10.0
TRIAL_TIMEOUT_FACTOR = 20
CONFIRMATION_RUNS = 5  # How often a shrunk live plan is run, if time allows.
CONFIRMATION_TIME_FRACTION = 1 / 3  # The most time that is reserved for those runs.
# The fraction of the time that is reserved for shrinking the schedule of simulated programs.
SCHEDULE_TIME_FRACTION = 0.4
# The elapsed time that shrinking may take on a busy machine, as a multiple of its CPU time limit.
# A campaign has a deadline, and gives the shrinker at most half of the remaining time.
MAX_SLOWDOWN = 10
MAX_CAMPAIGN_SLOWDOWN = 2


class ShrinkResult(Struct, frozen=True):
    """The result of shrinking a failed run.

    Attributes:
        plan: The smallest plan that was found.
        is_minimal: Whether the search finished before time ran out.
        outcome: The result of running that plan.
        reproductions: The number of confirmation runs that reproduced the failure.
        summary: One line that says how much smaller the plan is.
    """

    plan: Plan
    is_minimal: bool
    outcome: RunResult
    reproductions: int
    summary: str


class NoSmallerPlan(Struct, frozen=True):
    """The result of shrinking if `run_count` runs of candidates found no smaller failing plan."""

    run_count: int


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
    """Find the smallest plan that reproduces a run's failure, and save it in `run_dir`.

    The shrunk run is no larger than the original, as `shrink_run` defines. Return NoSmallerPlan if
    no such plan is found within `time_limit`. On KeyboardInterrupt, the best plan so far is saved,
    and a note on the exception gives its path. `_start_stopwatch` explains how time is counted.
    `accepted_failures` is as in `RunOptions`, and keeps those from hiding the run's own failure.

    Raises:
        InfrastructureError: If no candidate can be run.
    """
    search_time_s = time_limit / SECOND
    stored = load_run(run_dir)
    built = build.load_built_plan(run_dir / "plan.yaml", warns=False)
    plan = built.plan
    prepare_dependencies(plan, built.list_systems()).activate()
    seconds_spent = _start_stopwatch(plan_info.driver_kind(plan), max_slowdown)
    target_plan, signature = _select_target_failure(
        run_dir, plan, convert(stored.results.get("results", {}), dict[str, CheckOutcome])
    )

    run_duration_s = stored.results.get("duration_s", 0.0)
    if not plan.driver.is_simulated:  # Reserve time for the confirmation runs.
        run_count = 1 if plan.driver.is_deterministic else CONFIRMATION_RUNS
        search_time_s -= min(search_time_s * CONFIRMATION_TIME_FRACTION, run_count * run_duration_s)
    has_schedule = plan_info.driver_kind(plan).capabilities.controls_schedule
    plan_time_fraction = 1 - SCHEDULE_TIME_FRACTION if has_schedule else 1

    original = _load_original_failure(target_plan, stored, signature)
    runner_class = GuestTrialRunner if plan.driver is DriverMode.VM else TrialRunner
    trials = runner_class(
        signature,
        original,
        saved_expect=plan.expect,
        timeout_s=max(MIN_TRIAL_TIMEOUT_S, TRIAL_TIMEOUT_FACTOR * run_duration_s),
        accepted_failures=accepted_failures,
        has_time_left=lambda: seconds_spent() < search_time_s,
    )
    path = run_dir / SHRUNK_PLAN_FILE
    overrides = PlanOverrides(results_dir=results_dir)

    def fraction_spent(budget_fraction: float = plan_time_fraction) -> float:
        return seconds_spent() / max(search_time_s * budget_fraction, 1e-9)

    def save_plan(best: Plan) -> tuple[Plan, str]:
        shrunk_plan = replace(best, name=plan.name, path=path, expect=plan.expect)
        repro_command = format_repro_command(shrunk_plan, overrides)
        write_atomic(path, dump_saved_plan(shrunk_plan, repro_command).encode())
        return shrunk_plan, repro_command

    try:
        best = shrink_run(original, trials, fraction_spent).plan
        is_minimal = fraction_spent() < 1
        if has_schedule:
            best = shrink_schedule_choices(
                best, _record_schedule_choices(best), trials, lambda: fraction_spent(1) < 1
            )
    except KeyboardInterrupt as interrupt:
        if trials.best is not original:
            save_plan(trials.best.plan)
            interrupt.add_note(f"the smallest plan so far is saved in {path}")
        raise
    if best == target_plan:
        return NoSmallerPlan(trials.run_count)

    is_minimal = is_minimal and fraction_spent(1) < 1
    shrunk_plan, repro_command = save_plan(best)
    outcome, reproductions, attempts = _confirm_shrunk_plan(
        shrunk_plan,
        repro_command,
        results_dir,
        trials,
        lambda: seconds_spent() < time_limit / SECOND,
    )
    fault_count = _count_faults(shrunk_plan, outcome)
    # Live runs vary, so the confirmation run may be larger than the original.
    if not original.can_shrink_to(fault_count, outcome.ops):
        _discard_shrunk_plan(path, outcome, results_dir)
        return NoSmallerPlan(trials.run_count)

    summary = _describe_reduction(original, shrunk_plan, fault_count, outcome.ops, trials.run_count)
    if not is_minimal:
        summary += ", before time ran out"
    summary += _describe_schedule_choices(shrunk_plan, run_dir)
    summary += _describe_reproducibility(shrunk_plan, outcome, reproductions, attempts)
    if reproductions and outcome.directory:
        explicit_plan = replace(plan, nemesis=extract_applied_faults(plan, stored.history))
        removals = describe_removals(explicit_plan, shrunk_plan)
        _link_runs(run_dir, outcome.directory, summary, removals)
    return ShrinkResult(shrunk_plan, is_minimal, outcome, reproductions, f"{summary}: {path}")


def _describe_reduction(
    original: FailingRun, shrunk_plan: Plan, fault_count: int, op_count: int, run_count: int
) -> str:
    runs = pluralize(run_count, "run")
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


def _describe_reproducibility(
    shrunk_plan: Plan, outcome: RunResult, reproductions: int, attempts: int
) -> str:
    """Return the summary's clause on a plan that may not fail every time, or else ""."""
    if not shrunk_plan.driver.is_deterministic:
        return f"; fails in {reproductions} of {pluralize(attempts, 'run')}"
    if not reproductions and outcome.exit_code != EXIT_ERROR:
        reason = "state leaks between runs, or the code depends on the iteration order of a set"
        if shrunk_plan.driver is DriverMode.VM:
            reason = "a file that the guest reads has changed, or a program does not repeat"
        return f"; in a new process the shrunk plan DOES NOT fail: {reason}"
    return ""


def _link_runs(
    original_dir: Path, shrunk_dir: Path, summary: str, removals: tuple[str, ...]
) -> None:
    """Save the summary in the original run and in the shrunk run, so that each names the other."""
    note = ShrinkSummary(summary, removals, original_dir.resolve().name, shrunk_dir.name)
    with suppress(OSError, UserError):  # The shrunk plan is already saved.
        for directory in (shrunk_dir, original_dir):
            save_shrink_summary(directory, note)
            link_shrunk_run(directory, note)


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


def _select_target_failure(
    run_dir: Path, plan: Plan, outcomes: Mapping[str, CheckOutcome]
) -> tuple[Plan, FailureSignature]:
    """Choose which failure of a saved run the shrinker must preserve.

    An unexpected failure is preferred over one that the plan's `expect` key lists.

    Returns:
        The plan to shrink, and the signature of the chosen failure. If every failure was expected,
            the returned plan has an empty `expect`, so that the chosen one counts as a failure.

    Raises:
        UserError: If no check is invalid.
    """
    invalid = {
        name: outcome for name, outcome in outcomes.items() if outcome.verdict == Verdict.INVALID
    }
    for target_plan in (plan, replace(plan, expect={})):
        if signatures := list_unexpected_signatures(invalid, target_plan.expect):
            return target_plan, signatures[0]
    raise UserError(f"{run_dir}: no check of this run is invalid, so there is no failure to shrink")


def _confirm_shrunk_plan(
    plan: Plan,
    repro_command: str,
    results_dir: Path,
    trials: TrialRunner,
    has_time_left: Callable[[], bool],
) -> tuple[RunResult, int, int]:
    """Rerun a shrunk plan to confirm that it still shows the original failure.

    The first run is in a new process, so that no state left by the shrinker affects it. A live plan
    runs CONFIRMATION_RUNS times, or until `has_time_left` returns False.

    Returns:
        The result of the first run that reproduced the failure (or else of the last run), the
            number of runs that reproduced it, and the number of all runs.
    """
    options = RunOptions(
        results_dir=results_dir, command=repro_command, accepted_failures=trials.accepted_failures
    )
    execute = partial(run_catching_errors, options=options)
    ((_, _, result),) = imap_unordered(execute, [plan], 1, run_timeout)
    outcome = as_run_result(result, plan, repro_command)
    reproductions = 1 if trials.reproduces_failure(outcome) else 0
    if plan.driver.is_deterministic:
        return outcome, reproductions, 1

    attempts = 1
    while attempts < CONFIRMATION_RUNS and has_time_left():
        attempts += 1
        if reproductions == 0:  # Replace the saved run until one shows the failure.
            if outcome.directory:
                delete_run_directory(outcome.directory)
            outcome = execute(plan)
            has_failed = trials.reproduces_failure(outcome)
        else:
            has_failed = trials.run_once(plan) is not None
        if has_failed:
            reproductions += 1
    return outcome, reproductions, attempts


def _discard_shrunk_plan(path: Path, outcome: RunResult, results_dir: Path) -> None:
    """Delete a shrunk plan and its run, and point `latest` back at the original run."""
    path.unlink()
    if outcome.directory:
        delete_run_directory(outcome.directory)
        if RUN_DIRECTORY_NAME.fullmatch(path.parent.name):  # Not a renamed copy.
            with suppress(OSError):
                update_symlink(results_dir / "latest", os.path.relpath(path.parent, results_dir))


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
