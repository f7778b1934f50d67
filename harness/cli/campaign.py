"""Run a series of plans for `chaos`, `fuzz` or `sweep`, and store and shrink their failures."""

from __future__ import annotations

import secrets
import time
from collections.abc import Iterable, Iterator, Mapping, Sequence
from contextlib import suppress
from datetime import datetime
from functools import partial
from pathlib import Path
from typing import Protocol

from msgspec import Struct
from msgspec.structs import replace

from weaklink.harness.analysis.state_coverage import NO_ROLES, CoveragePoint
from weaklink.harness.base.durations import SECOND, Nanos, format_duration, parse_duration_option
from weaklink.harness.base.error_codes import ErrorCode
from weaklink.harness.base.errors import UserError, WeaklinkError
from weaklink.harness.base.exit_codes import EXIT_FAILED, EXIT_UNKNOWN, combine_run_exit_codes
from weaklink.harness.base.run_notes import NoteCode, RunNote
from weaklink.harness.base.safe_paths import ensure_inside
from weaklink.harness.cli import failure_db, summary
from weaklink.harness.cli.commands.run import write_reports
from weaklink.harness.cli.commands.shrink import ShrinkResult, shrink_saved_run
from weaklink.harness.cli.failure_db import FailedRuns, SavedExample
from weaklink.harness.cli.layout import format_exit_counts
from weaklink.harness.cli.progress import LINE_INTERVAL_S
from weaklink.harness.cli.terminal import echo, echo_progress
from weaklink.harness.contracts.checker import CheckResult
from weaklink.harness.contracts.driver_kind import DriverMode
from weaklink.harness.contracts.external_system import ExternalSystem
from weaklink.harness.history.formatting import join_with_conjunction, pluralize, sanitize_line
from weaklink.harness.plan.schema import Plan
from weaklink.harness.plan.tunables import SettingValue
from weaklink.harness.report import junit
from weaklink.harness.runner import plan_info
from weaklink.harness.runner.execution import ExecutorConfig, as_run_result, run_catching_errors
from weaklink.harness.runner.plan_loader import PlanOverrides
from weaklink.harness.runner.repro_command import executable_name, format_repro_command
from weaklink.harness.runner.run_options import Retention, RunOptions
from weaklink.harness.runner.subprocess_run import run_timeout
from weaklink.harness.search.random_plans import (
    get_generated_values,
)
from weaklink.harness.store import campaign_stats
from weaklink.harness.store.error_findings import error_to_finding
from weaklink.harness.store.run_directory import (
    format_directory_name,
    recover_run_result,
    write_json,
)
from weaklink.harness.store.run_result import RunResult, compare_with_expected, first_clause
from weaklink.harness.store.signature import FailureSignature
from weaklink.harness.store.triage import load_triage

# The limit for each failure.
MAX_SHRINK_TIME = {DriverMode.SIM: 60 * SECOND, DriverMode.LIVE: 600 * SECOND}
# Shrinking is skipped unless this many runs fit in its time. Fewer live runs achieve nothing.
MIN_SHRINK_RUNS = {DriverMode.SIM: 0, DriverMode.LIVE: 10}
SHRINK_TIME_FRACTION = 0.25  # The fraction of a campaign's time for all shrinking.
# A saved example is retried with several seeds, because code changes can shift its timing.
SEEDS_PER_EXAMPLE = 5
MAX_ITEMS_SHOWN = 3  # Truncates lists in the summary, such as the reasons for unknown verdicts.

RandomizedSettings = Mapping[str, SettingValue]  # Includes the node count, as "nodes".


class RunTask(Struct, frozen=True):
    """A request for a worker to run a plan.

    Attributes:
        plan: The plan, including its seed.
        command: The command that reproduces the run.
        known_signatures: Failures that were already seen. A recurrence is only counted.
        retried_signature: The failure of which the plan is a saved example, or "".
        is_minimal: Whether the plan is already minimal, so that a failure is not shrunk.
    """

    plan: Plan
    command: str
    known_signatures: frozenset[str]
    retried_signature: str = ""
    is_minimal: bool = False

    @property
    def is_shrunk_example(self) -> bool:
        """Whether this task retries the shrunk plan of an earlier failure.

        Such a plan has very few operations. Once the bug is fixed, they may be too few for a check
        to reach a verdict, so an unknown result is not counted.
        """
        return bool(self.retried_signature) and self.plan.ops is not None


class ShrinkTask(Struct, frozen=True):
    """A request for a worker to shrink the plan of a failed run.

    `start` is the `time.monotonic()` at which the task was scheduled.
    """

    signature: str
    run_dir: Path
    time_limit: Nanos
    start: float = 0.0


class CampaignFeedback(Protocol):
    """A source of plans that depends on results, and reports its own progress and findings.

    Its plans are already minimal, so they are not shrunk.
    """

    def on_result(self, plan: Plan, outcome: RunResult) -> None:
        """Receive the result of a run."""

    def is_worth_saving(self, plan: Plan) -> bool:
        """Return whether to save a run of `plan` even if its failure has been seen before."""

    def print_report(self) -> None:
        """Print the findings. This is called once, even after an interrupt."""


class Campaign:
    """A time-limited series of runs, with its failures and statistics."""

    def __init__(
        self,
        overrides: PlanOverrides,
        retention: Retention,
        max_time: str,
        description: str,
        first_seed: int,
        feedback: CampaignFeedback | None = None,
    ) -> None:
        """Set up a campaign (one execution of `fuzz`, `chaos` or `sweep`), and announce it.

        `retention` selects which runs keep their files. `max_time` is the unparsed value of
        `--max-time`, which counts from now. `description` tells the user what is being tested.
        """
        max_time_ns = parse_duration_option("--max-time", max_time)
        seeds = f"seeds from {first_seed}, for {format_duration(max_time_ns)}"
        if feedback or not max_time_ns:
            seeds = f"seed {first_seed}"
        self._feedback = feedback
        echo_progress(f"{description}, {seeds}")
        self._overrides, self._retention = overrides, retention
        self._start = self._last_progress = time.monotonic()
        self._deadline = self._start + max_time_ns / SECOND
        self._started_at = datetime.now().astimezone()
        self._in_flight: dict[str, RunTask] = {}  # Keyed by reproduction command.
        self._outcomes: list[RunResult] = []
        self._unknown_settings: list[RandomizedSettings] = []  # Parallel to `_outcomes`.
        self._failures: dict[str, FailedRuns] = {}  # Keyed by signature.
        self._stats = campaign_stats.RunTally(self._started_at, self._started_at)
        file_name = f"{format_directory_name(self._started_at)}-{secrets.token_hex(3)}.json"
        self._stats_file = overrides.results_dir / campaign_stats.TALLIES_DIRECTORY / file_name
        self._shrink_queue: list[RunResult] = []
        self._shrink_seconds: dict[str, float] = {}  # Time reserved or spent, by signature.
        self._coverage: dict[CoveragePoint, int] = {}  # Index of the first run to reach it.

    def run(
        self,
        command: str,
        batches: Iterable[Iterable[Plan]],
        plans: Sequence[Plan],
        executor: ExecutorConfig,
        junit_path: Path | None,
    ) -> int:
        """Run plans and shrink failures until time is up, and return the combined exit code.

        Each of the `batches` is requested when all runs of the previous one have finished.
        `plans` are the plans that the user named, and `command` is the subcommand's name for the
        statistics. The summary and the reports are written even after an interrupt.
        """
        if junit_path is not None:
            # Report an unwritable path now, and not at the end of the campaign.
            junit.write_junit_xml(junit_path, [])
        results_dir = self._overrides.results_dir
        # With no time, this reproduces one run and starts no session.
        if self._deadline > self._start:
            self._stats.campaigns = [f"{command} {executor.shard}".strip()]
        examples = (
            failure_db.load_examples(results_dir, plans) if self._overrides.seed is None else ()
        )
        jobs = executor.parallelism(plans)
        execute = partial(_execute_task, results_dir, self._retention)
        task_lists = (
            self._schedule_tasks(
                () if i else examples, iter(batch), 0 if i else len(plans), max(1, jobs)
            )
            for i, batch in enumerate(batches)
        )
        results = (
            item
            for tasks in task_lists
            for item in executor.imap_unordered(execute, tasks, jobs, _task_timeout)
        )
        try:
            for _, task, result in results:
                if isinstance(task, RunTask):
                    assert result is not None and not isinstance(result, ShrinkResult)
                    saved_outcome = (
                        None if isinstance(result, RunResult) else self._load_saved_outcome(task)
                    )
                    outcome = saved_outcome or as_run_result(result, task.plan, task.command)
                    settings = (
                        get_generated_values(task.plan, plans)
                        if self._overrides.fuzz_targets
                        else {}
                    )
                    self._record_run(
                        task, _excuse_rejected_settings(task.plan, settings, outcome), settings
                    )
                else:
                    self._shrink_seconds[task.signature] = time.monotonic() - task.start
                    if isinstance(result, ShrinkResult):
                        self._record_shrink(task.signature, result)
        finally:
            results.close()
            for task in [*self._in_flight.values()]:
                if saved_outcome := self._load_saved_outcome(task):
                    self._record_run(task, saved_outcome, {})
            self._save_failures()
            try:
                self._print_summary()
                failure_db.prune_old_results(results_dir, self._stats.ended)
            finally:
                write_reports(
                    self._outcomes,
                    results_dir,
                    junit_path,
                    tolerated_exit_codes=self._tolerated_exit_codes(),
                )
        tolerated = self._tolerated_exit_codes()
        return combine_run_exit_codes(
            [run.exit_code for run in self._outcomes if run.exit_code not in tolerated]
        )

    def _load_saved_outcome(self, task: RunTask) -> RunResult | None:
        """Load the saved result of a task whose worker was killed after the checks had finished.

        Return None if the run did not get as far as saving a result.
        """
        return recover_run_result(
            self._overrides.results_dir, task.plan.name, task.command, self._started_at
        )

    def _save_failures(self) -> None:
        """Write the failures found so far to the failure database, and save the run statistics."""
        if self._failures:
            failure_db.save_failures(
                self._failures, self._overrides.results_dir, self._resolved_signatures()
            )
        self._save_stats()

    def _save_stats(self) -> None:
        """Write the run statistics to disk, so that they survive if this process is killed."""
        self._stats.ended = datetime.now().astimezone()
        if self._outcomes:
            with suppress(OSError, UserError):  # The summary reports this failure.
                ensure_inside(self._overrides.results_dir, self._stats_file)
                self._stats_file.parent.mkdir(parents=True, exist_ok=True)
                write_json(self._stats_file, self._stats)

    def _print_summary(self) -> None:
        """Print the failures, the reasons for unknown verdicts, the coverage and the totals."""
        if self._feedback:
            self._feedback.print_report()
        elif self._outcomes:
            unsaved_stats = None if self._stats_file.is_file() else self._stats
            if unsaved_stats:
                echo(f"{self._stats_file} cannot be written: these runs are not counted", err=True)
            triage = load_triage(self._overrides.results_dir, executable_name(), unsaved_stats)
            paragraphs = failure_db.format_failure_groups(
                triage, self._failures, self._stats.retried
            )
            paragraphs += self._format_unknown_reasons()
            paragraphs += _format_state_coverage(self._coverage, len(self._outcomes))
            paragraphs += summary.format_uncovered_assertions(self._stats.assertion_coverage)
            summary.print_totals(self._outcomes, paragraphs)

    def _tolerated_exit_codes(self) -> tuple[int, ...]:
        """Return the nonzero exit codes that single runs may have without failing the command.

        `fuzz` tolerates runs with an unknown verdict, unless every run is unknown.
        """
        may_be_unknown = EXIT_UNKNOWN in self._retention.passing_exit_codes
        has_verdict = any(outcome.exit_code != EXIT_UNKNOWN for outcome in self._outcomes)
        return (EXIT_UNKNOWN,) if may_be_unknown and has_verdict else ()

    def _resolved_signatures(self) -> set[str]:
        """Return the signatures of earlier failures whose saved plans now pass."""
        return {
            signature
            for signature, exit_codes in self._stats.retried.items()
            if not any(exit_codes)
        }

    def _format_unknown_reasons(self) -> list[str]:
        """Format the most frequent reasons for unknown verdicts, one line each."""
        groups: dict[FailureSignature, tuple[str, list[RandomizedSettings]]] = {}
        for outcome, settings in zip(self._outcomes, self._unknown_settings, strict=True):
            if outcome.exit_code == EXIT_UNKNOWN and outcome.signature not in self._failures:
                for name, check in outcome.results.items():
                    if check.exit_code == EXIT_UNKNOWN:
                        signature = FailureSignature.from_finding(
                            name, check.verdict, check.findings[0]
                        )
                        _, runs = groups.setdefault(signature, (f"{name}: {check.message}", []))
                        runs.append(settings)
        return [
            f"unknown verdict in {pluralize(len(runs), 'run')}: {reason}"
            + (f" (random settings: {common})" if common else "")
            for reason, runs in sorted(groups.values(), key=lambda group: -len(group[1]))[
                :MAX_ITEMS_SHOWN
            ]
            for common in [_format_common_settings(runs)]
        ]

    def _schedule_tasks(
        self,
        examples: Iterable[SavedExample],
        new_plans: Iterator[Plan],
        plan_count: int,
        jobs: int,
    ) -> Iterator[RunTask | ShrinkTask]:
        """Yield the next task whenever a worker is free.

        There are three phases:

        1. Retry saved examples of earlier failures, for at most half of the time.
        2. Run each of the `plan_count` plans once, for at most half of the remaining time. At least
           one plan always runs.
        3. Run new plans until the deadline. Shrinking a new failure takes priority while shrinking
           has used at most SHRINK_TIME_FRACTION of the elapsed time of all workers.
        """
        overrides = PlanOverrides(results_dir=self._overrides.results_dir)
        for example in examples:
            for seed in range(example.plan.seed, example.plan.seed + SEEDS_PER_EXAMPLE):
                is_late = time.monotonic() > (self._start + self._deadline) / 2
                if not is_late and example.signature not in self._failures:
                    task = self._make_run_task(replace(example.plan, seed=seed), overrides)
                    yield replace(
                        task, retried_signature=example.signature, is_minimal=example.is_minimal
                    )
        halfway = (time.monotonic() + self._deadline) / 2
        for i in range(plan_count):
            if (i and time.monotonic() >= halfway) or not (plan := next(new_plans, None)):
                break
            yield self._make_run_task(plan, self._overrides)
        while (remaining_s := self._deadline - time.monotonic()) > 0:
            used_s, now = sum(self._shrink_seconds.values()), time.monotonic()
            if self._shrink_queue and used_s <= SHRINK_TIME_FRACTION * jobs * (now - self._start):
                allowance_s = SHRINK_TIME_FRACTION * jobs * (self._deadline - self._start) - used_s
                # Leave time to rerun and plot the shrunk plan, and for the next failure.
                allotted_s = min(remaining_s / 2, allowance_s / max(1.5, len(self._shrink_queue)))
                failed = self._shrink_queue.pop(0)
                mode = failed.driver.capabilities.mode
                time_limit = min(MAX_SHRINK_TIME[mode], round(allotted_s * SECOND))
                if time_limit < MIN_SHRINK_RUNS[mode] * failed.duration_s * SECOND:
                    continue
                self._shrink_seconds[failed.signature] = time_limit / SECOND
                assert failed.directory is not None
                echo_progress(
                    f"{failed.plan}: shrinking the plan for up to {format_duration(time_limit)}",
                    err=True,
                )
                yield ShrinkTask(failed.signature, failed.directory, time_limit, now)
            elif plan := next(new_plans, None):
                yield self._make_run_task(plan, self._overrides)
            else:
                return

    def _make_run_task(self, plan: Plan, overrides: PlanOverrides) -> RunTask:
        """Create the task that runs `plan`, and record it as in progress."""
        command = format_repro_command(plan, overrides)
        is_saved = self._feedback and self._feedback.is_worth_saving(plan)
        known = frozenset(() if is_saved else self._failures)
        task = RunTask(plan, command, known, is_minimal=bool(self._feedback))
        self._in_flight[task.command] = task
        return task

    def _record_run(self, task: RunTask, outcome: RunResult, settings: RandomizedSettings) -> None:
        """Add a finished run to the statistics and the coverage.

        If it shows a new failure, also print and save that failure, and queue it for shrinking.

        `settings` are the random values that `fuzz` chose for the program's settings in this run.
        """
        self._in_flight.pop(task.command, None)
        if task.is_shrunk_example and outcome.exit_code == EXIT_UNKNOWN:
            return
        for point in outcome.state_coverage:
            self._coverage.setdefault(point, len(self._outcomes))
        if self._feedback:
            self._feedback.on_result(task.plan, outcome)
        outcome = replace(outcome, state_coverage=frozenset(), steps=())
        self._outcomes.append(replace(outcome, assertion_coverage={}))  # `_stats` has the totals.
        self._unknown_settings.append(settings if outcome.exit_code == EXIT_UNKNOWN else {})
        if task.retried_signature:
            self._stats.retried.setdefault(task.retried_signature, []).append(outcome.exit_code)
        is_failure = (
            outcome.signature in self._failures
            or outcome.exit_code not in self._retention.passing_exit_codes
        )
        started_at, run_dir = (
            datetime.fromisoformat(outcome.started),
            self._register_run_dir(outcome.directory),
        )
        self._stats.add_run(outcome, started_at, run_dir, outcome.signature if is_failure else "")
        if outcome.signature in self._failures:
            self._failures[outcome.signature].runs.append(outcome)
        elif is_failure:
            self._failures[outcome.signature] = FailedRuns(task.plan, [outcome])
            self._save_failures()
            if outcome.exit_code == EXIT_FAILED and outcome.directory and not task.is_minimal:
                self._shrink_queue.append(outcome)
            notes = (
                [
                    RunNote(
                        NoteCode.RANDOM_SETTINGS,
                        f"random settings of this run: {_format_common_settings([settings])}",
                    )
                ]
                if settings
                else []
            )
            summary.print_run_summary(
                replace(outcome, notes=(*outcome.notes, *notes)), task.plan, more_follows=True
            )
        if time.monotonic() - self._last_progress > LINE_INTERVAL_S:
            self._last_progress = time.monotonic()
            self._save_stats()
            counts = format_exit_counts([run.exit_code for run in self._outcomes])
            # After the deadline, the totals follow.
            if self._last_progress < self._deadline and not self._feedback:
                echo_progress(f"runs so far: {counts}", err=True)

    def _record_shrink(self, signature: str, shrink_result: ShrinkResult) -> None:
        """Save a shrunk plan as the way to reproduce the failure with this signature."""
        self._failures[signature].shrink_result = shrink_result
        run_dir = self._register_run_dir(shrink_result.outcome.directory)
        if shrink_result.reproductions:
            failure_stats, run = self._stats.failures[signature], shrink_result.outcome
            failure_stats.summary, failure_stats.reproduce, failure_stats.directory = (
                run.summary,
                run.reproduce,
                run_dir,
            )
        self._save_failures()

    def _register_run_dir(self, run_dir: Path | None) -> str:
        """Add a run directory to the statistics, so that it can be pruned later.

        Return its path relative to the results directory, or "" if `run_dir` is None.
        """
        if run_dir is None:
            return ""
        self._stats.directories.append(f"{run_dir.parent.name}/{run_dir.name}")
        return self._stats.directories[-1]


def _format_common_settings(runs: Sequence[RandomizedSettings]) -> str:
    """Format the randomized settings that all `runs` have in common, with the values they took.

    >>> runs = [{"--batch": 8, "nodes": 2, "ping": "9ms"}, {"--batch": 2, "nodes": 2}]
    >>> _format_common_settings(runs)
    '--batch 8 or 2, nodes 2'
    """
    names = [name for name in runs[0] if all(name in run for run in runs)]
    values = {name: [*dict.fromkeys(str(run[name]) for run in runs)] for name in names}
    for choices in values.values():
        if len(choices) > MAX_ITEMS_SHOWN:
            choices[MAX_ITEMS_SHOWN:] = ["others"]
    return ", ".join(f"{name} {' or '.join(choices)}" for name, choices in values.items())


def _excuse_rejected_settings(
    plan: Plan, settings: RandomizedSettings, outcome: RunResult
) -> RunResult:
    """Return `outcome`, with an error changed to unknown if random settings caused it.

    `settings` are the values that the fuzzer chose for an external program's settings. A program
    that fails to start or to serve requests with unusual settings does not have a bug. Runs with
    the base plan's values show whether the program works at all.
    """
    if (
        outcome.error is None
        or not settings
        or not isinstance(plan_info.build_plan_system(plan), ExternalSystem)
    ):
        return outcome
    error = outcome.error
    if outcome.ops and error.code != ErrorCode.OPERATION_NEVER_SUCCEEDED:  # Something else failed.
        return outcome
    last_log_line = error.fields.get("log_tail", "").splitlines()[-1:]
    message = sanitize_line(": ".join([first_clause(error.message), *last_log_line]))
    finding = replace(error_to_finding(error), message=message)
    check_results = {
        "node-crashes": compare_with_expected("node-crashes", CheckResult.unknown(finding), {})
    }
    return replace(outcome, exit_code=EXIT_UNKNOWN, signature="", results=check_results)


def _execute_task(
    results_dir: Path, retention: Retention, task: RunTask | ShrinkTask
) -> RunResult | ShrinkResult | None:
    """Run or shrink a plan in a worker process, and return the result.

    `retention` selects which runs keep their files. Return None if shrinking found no smaller plan
    or ended in an error.
    """
    if isinstance(task, RunTask):
        retention = Retention.FAILURES if task.is_shrunk_example else retention
        return run_catching_errors(
            task.plan,
            RunOptions(
                results_dir=results_dir,
                command=task.command,
                retention=retention,
                known_failures=task.known_signatures,
                replay_failure=True,
            ),
        )
    try:
        return shrink_saved_run(task.run_dir, task.time_limit, results_dir)
    except WeaklinkError:
        return None
    except OSError as error:  # The disk is full, or the directory was deleted.
        echo(f"{task.run_dir}: cannot shrink the plan: {error}", err=True)
        return None


def _task_timeout(task: RunTask | ShrinkTask) -> float:
    """Return the seconds after which the worker that executes `task` is killed."""
    return (
        run_timeout(task.plan) if isinstance(task, RunTask) else 600 + 2 * task.time_limit / SECOND
    )


def _format_state_coverage(coverage: Mapping[CoveragePoint, int], run_count: int) -> list[str]:
    """Return lines that say how many combinations of node roles and faults the runs reached.

    `coverage` maps each combination to the index of the first run that reached it. The result is
    empty if the nodes do not report their roles.

    >>> _format_state_coverage({("1 follower, 1 leader", ""): 0, ("1 leader", ""): 0}, 1)[1]
    '2 cluster states never tested under a fault: "1 follower, 1 leader" and "1 leader"'
    """
    states = {state for state, _ in coverage} - {NO_ROLES}
    if not states:
        return []
    late_count = sum(run_index >= 0.9 * run_count for run_index in coverage.values())
    unfaulted = sorted(states - {state for state, fault in coverage if fault})
    shown = [f'"{state}"' for state in unfaulted[:MAX_ITEMS_SHOWN]]
    if len(unfaulted) > MAX_ITEMS_SHOWN:
        shown.append(f"{len(unfaulted) - MAX_ITEMS_SHOWN:,} more")
    return [
        f"coverage: {len(coverage):,} states, {late_count:,} of them first reached in the last "
        "10% of runs (a state is the roles of all nodes and the active fault, if any)",
        *(
            [
                f"{pluralize(len(unfaulted), 'cluster state')} never tested under a fault: "
                + join_with_conjunction(shown, "and")
            ]
            if unfaulted
            else []
        ),
    ]
