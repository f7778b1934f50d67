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

from weaklink.harness.base.durations import SECOND, Nanos
from weaklink.harness.base.errors import UserError
from weaklink.harness.base.exit_codes import EXIT_ERROR, EXIT_FAILED
from weaklink.harness.build import build
from weaklink.harness.build.describe import plan_info
from weaklink.harness.build.libraries import prepare_dependencies
from weaklink.harness.check.check_suite import CheckSuite
from weaklink.harness.executors.execution import as_run_result, run_catching_errors
from weaklink.harness.executors.process_pool import imap_unordered
from weaklink.harness.interfaces.driver_kind import DriverKind
from weaklink.harness.plan.migration import dump_saved_plan
from weaklink.harness.plan.overrides import PlanOverrides
from weaklink.harness.plan.schema import Plan
from weaklink.harness.publishing.reports import refresh_index
from weaklink.harness.report.page.run_page import link_shrunk_run
from weaklink.harness.report.text.failure_report import ShrinkSummary, save_shrink_summary
from weaklink.harness.results.atomic_files import update_symlink, write_atomic
from weaklink.harness.results.episode_table import EpisodeFinding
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
from weaklink.harness.results.saved_table import load_table
from weaklink.harness.results.signature import FailureSignature
from weaklink.harness.run.options import RunOptions
from weaklink.harness.run.timeout import run_timeout
from weaklink.harness.search.events import Search, SearchFinished, ShrinkStarted
from weaklink.harness.search.shrink.explicit_faults import extract_applied_faults
from weaklink.harness.search.shrink.failing_run import FailingRun
from weaklink.harness.search.shrink.frequency import NO_RUNS, measure_rate
from weaklink.harness.search.shrink.profiles import choose_profile
from weaklink.harness.search.shrink.shrinker import Goal, Shrinker
from weaklink.harness.search.shrink.summary import describe_reduction, describe_removals
from weaklink.harness.search.shrink.trials import (
    TrialRunner,
    locate_failure,
    record_schedule_choices,
)
from weaklink.harness.search.target_failure import select_target_failure
from weaklink.harness.search.time_budget import MAX_SHRINK_TIME_S

# A simulated trial times out after this multiple of the original run's duration, or the minimum.
MIN_TRIAL_TIMEOUT_S = 10.0
TRIAL_TIMEOUT_FACTOR = 20
SMALLEST_PLAN_FILE = "smallest.yaml"  # Next to the shrunk plan, if that had to be longer.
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
        ran_out_of_time: Whether more time might have found one.
    """

    run_count: int
    rate: FailureRate | None = None
    reason: str = ""
    ran_out_of_time: bool = False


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
    session = _ShrinkSession(
        run_dir, built.plan, results_dir, accepted_failures, time_limit / SECOND, seconds_spent
    )
    try:
        session.shrinker.run_stages()
    except KeyboardInterrupt as interrupt:
        if path := session.save_best_so_far():
            interrupt.add_note(f"the smallest plan so far is saved in {path}")
        raise
    return session.confirm_and_save()


class _ShrinkSession:
    """The files of one saved run, and its `shrinker`."""

    def __init__(
        self,
        run_dir: Path,
        plan: Plan,
        results_dir: Path,
        accepted_failures: Mapping[str, str],
        time_limit_s: float,
        seconds_spent: Callable[[], float],
    ) -> None:
        self._run_dir = run_dir
        self._plan = plan
        self._results_dir = results_dir
        self._seconds_left: Callable[[], float] = lambda: time_limit_s - seconds_spent()
        self._stored = load_run(run_dir)
        self._signature, expect = select_target_failure(run_dir, plan.expect)
        self._original = _load_original_failure(run_dir, plan, self._stored, self._signature)
        plan_files = (run_dir / SHRUNK_PLAN_FILE, run_dir / SMALLEST_PLAN_FILE)
        self._earlier_plans = {path: safe_read_bytes(path) for path in plan_files if path.exists()}

        self._run_duration_s = self._stored.results.get("duration_s", 0.0)
        self._trials = TrialRunner(
            self._signature,
            expect,
            plan,
            timeout_s=max(MIN_TRIAL_TIMEOUT_S, TRIAL_TIMEOUT_FACTOR * self._run_duration_s),
            accepted_failures=accepted_failures,
        )
        self._profile = choose_profile(self._original)
        self.shrinker = Shrinker(
            self._original,
            self._profile,
            self._trials.run_once,
            lambda: seconds_spent() / max(time_limit_s, 1e-9),
            record_schedule_choices,
        )

    def _has_time_left(self) -> bool:
        return self._seconds_left() > 0

    def save_best_so_far(self) -> Path | None:
        """Save the smallest plan that has failed, if there is one, and return its path."""
        if self.shrinker.best is self._original:
            return None
        return self._save_plan(self.shrinker.best.plan, SHRUNK_PLAN_FILE).path

    def confirm_and_save(self) -> ShrinkResult | NoSmallerPlan:
        """Save the plans, and keep them only if they fail when they are read back.

        If the driver is deterministic, the saved run is that of the smallest plan, which is easier
        to debug. Otherwise only the frequent plan is of use.
        """
        smallest = self.shrinker.best.plan
        frequent = self.shrinker.frequent or smallest
        first_runs = self.shrinker.first_runs
        search_runs = self._trials.run_count
        unchanged = NoSmallerPlan(search_runs, ran_out_of_time=bool(self.shrinker.missed_goals))
        if frequent == self._original.plan:
            return self._keep_original(unchanged, first_runs)
        shrunk = shown = self._save_plan(frequent, SHRUNK_PLAN_FILE)
        (self._run_dir / SMALLEST_PLAN_FILE).unlink(missing_ok=True)
        if frequent is not smallest and self._plan.driver.is_deterministic:
            if self._trials.run_once(shrunk):
                shown = self._save_plan(smallest, SMALLEST_PLAN_FILE)
            else:
                frequent = smallest
                shrunk = shown = self._save_plan(smallest, SHRUNK_PLAN_FILE)

        outcome, attempts_left = self._run_until_failure(shown)
        fault_count = _count_faults(shown, outcome)
        if not self._trials.reproduces_failure(outcome):
            self._discard(outcome)
            reason = self._profile.lost_failure_cause
            if outcome.exit_code == EXIT_ERROR:
                reason = outcome.summary
            elif attempts_left:
                reason = "there was no time for further attempts"
                unchanged = replace(unchanged, ran_out_of_time=True)
            return self._keep_original(replace(unchanged, reason=reason))
        # Live runs vary, so this one may be larger than the original.
        if frequent is smallest and not self._original.can_shrink_to(fault_count, outcome.ops):
            self._discard(outcome)
            return self._keep_original(unchanged)

        summary = describe_reduction(self._original, shown, fault_count, outcome.ops, search_runs)
        if self.shrinker.missed_goals:
            summary += ", before time ran out"
        summary += _describe_schedule_choices(shown, self._run_dir)
        rate = self._measure_rate(shrunk, first_runs)
        self._save_plan(shrunk, SHRUNK_PLAN_FILE, f"It failed in {rate} with other seeds.")
        save_measured_rate(self._run_dir / SHRUNK_PLAN_FILE, str(self._signature), rate)
        subject = "it" if shown is shrunk else "this plan"
        summary += f"; with other seeds, {subject} fails in {rate}"
        self._link_runs(outcome, shown, summary)
        is_minimal = Goal.SIZE not in self.shrinker.missed_goals
        return ShrinkResult(shrunk, is_minimal, outcome, rate, f"{summary}: {shrunk.path}")

    def _format_command(self, plan: Plan) -> str:
        return format_repro_command(plan, PlanOverrides(results_dir=self._results_dir))

    def _save_plan(self, plan: Plan, file_name: str, comment: str = "") -> Plan:
        """Write a plan to the run's directory, and return it as it is read from there."""
        path = self._run_dir / file_name
        plan = replace(plan, name=self._plan.name, path=path)
        write_atomic(path, dump_saved_plan(plan, self._format_command(plan), comment).encode())
        return build.load_built_plan(path, warns=False).plan

    def _run_until_failure(self, plan: Plan) -> tuple[RunResult, int]:
        """Run a plan in a new process, which has no state from the trials, and save the run.

        A live plan gets several attempts, of which only the last is kept. Return that, and how
        many attempts were left.
        """
        command = self._format_command(plan)
        options = RunOptions(
            results_dir=self._results_dir,
            command=command,
            accepted_failures=self._trials.accepted_failures,
        )
        execute = partial(run_catching_errors, options=options)
        attempts_left = self._profile.effort.confirmations
        while True:
            ((_, _, result),) = imap_unordered(execute, [plan], 1, run_timeout)
            outcome = as_run_result(result, plan, command)
            attempts_left -= 1
            may_retry = attempts_left and self._has_time_left()
            if self._trials.reproduces_failure(outcome) or not may_retry:
                return outcome, attempts_left
            if outcome.directory:
                delete_run_directory(outcome.directory)

    def _measure_rate(self, plan: Plan, first_runs: FailureRate) -> FailureRate:
        max_runs = self._profile.effort.measured_runs
        return measure_rate(plan, self._trials.run_once, max_runs, self._has_time_left, first_runs)

    def _keep_original(
        self, result: NoSmallerPlan, first_runs: FailureRate = NO_RUNS
    ) -> NoSmallerPlan:
        """Measure the original plan if a run fits, unless a shrunk one was measured earlier."""
        measured = load_measured_rate(self._run_dir, str(self._signature))
        has_shrunk_rate = measured and measured[0].name == SHRUNK_PLAN_FILE
        if has_shrunk_rate or self._seconds_left() < self._run_duration_s:
            return result
        rate = self._measure_rate(self._plan, first_runs)
        if rate.failed:  # Otherwise the bug may be fixed, and an earlier rate is still needed.
            save_measured_rate(self._run_dir / PLAN_FILE, str(self._signature), rate)
        return replace(result, rate=rate)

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


def _describe_schedule_choices(shrunk_plan: Plan, run_dir: Path) -> str:
    """Return the summary's clause on the remaining scheduling choices, or "" if none are fixed."""
    choices = shrunk_plan.driver_options.get("schedule_choices")
    if choices is None:
        return ""
    path = run_dir / CHOICES_FILE
    original_count = len(decode(safe_read_bytes(path))) if path.exists() else 0
    return f"; {len(choices) or 'none'} of {original_count:,} random scheduling choices remain"


def _load_original_failure(
    run_dir: Path, plan: Plan, stored: StoredRun, signature: FailureSignature
) -> FailingRun:
    """Load a saved run as the starting point for shrinking.

    The failed check is repeated, because the saved files do not identify the operations in the
    counterexample.
    """
    all_checkers = build.assemble_test(replace(plan, stop_on="")).checkers
    checkers = {name: checker for name, checker in all_checkers.items() if name == signature.check}
    results = CheckSuite(checkers, stored.history).explain(findings_only=True)
    metrics = stored.results.get("metrics", {})
    run = locate_failure(plan, stored.history, results, metrics, signature)
    return replace(run, finding=_find_episode_finding(run_dir, signature))


def _find_episode_finding(run_dir: Path, signature: FailureSignature) -> EpisodeFinding | None:
    """Return the run's own finding with a signature. Its table may also have those of others."""
    table = load_table(run_dir)
    for finding in table.findings:
        is_own = finding.run == run_dir.resolve().name or not table.has_other_runs
        if is_own and finding.visit and finding.signature == str(signature):
            return finding
    return None


def _count_faults(plan: Plan, outcome: RunResult) -> int:
    """Count the faults that a run applied. One entry of a plan can apply many."""
    try:
        history = load_run(outcome.directory).history if outcome.directory else None
    except UserError:
        history = None
    return len(extract_applied_faults(plan, history) if history else plan.nemesis)
