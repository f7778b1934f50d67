"""Execute the runs that a source of cases requests, and store and shrink their failures."""

from __future__ import annotations

import math
import secrets
import sys
import time
from collections import Counter, deque
from collections.abc import Iterator, Mapping, Sequence
from contextlib import closing
from datetime import datetime, timedelta
from functools import partial
from itertools import chain, islice, product
from pathlib import Path
from typing import Generic, TypeVar

from msgspec import Struct
from msgspec.structs import replace

from weaklink.checker.proof.gaps import Gap
from weaklink.harness.base.durations import SECOND, Nanos
from weaklink.harness.base.errors import InfrastructureError, UserError, WeaklinkError
from weaklink.harness.base.exit_codes import EXIT_FAILED, EXIT_OK, EXIT_UNKNOWN, combine_exit_codes
from weaklink.harness.base.log import log_warning
from weaklink.harness.base.safe_paths import ensure_inside
from weaklink.harness.base.text import join_truncated
from weaklink.harness.build.describe.plan_info import find_program_names
from weaklink.harness.check.accepted_failures import list_new_signatures, list_violation_signatures
from weaklink.harness.executors.execution import ExecutorConfig, as_run_result
from weaklink.harness.machine.installer.client_libraries import LibraryConflictError
from weaklink.harness.plan.overrides import PlanOverrides
from weaklink.harness.plan.schema import Plan
from weaklink.harness.publishing.reports import write_reports
from weaklink.harness.results import campaign_stats, failure_db
from weaklink.harness.results.campaign_stats import is_deterministic
from weaklink.harness.results.job_status import record_unsaved_results, stamp_workflow_run
from weaklink.harness.results.repro_command import executable_name, format_repro_command
from weaklink.harness.results.run_directory import (
    delete_run_directory,
    format_directory_name,
    recover_run_result,
    write_json,
)
from weaklink.harness.results.run_origin import Purpose, trace_origin
from weaklink.harness.results.run_result import RunResult
from weaklink.harness.results.triage import TriageReport, load_triage
from weaklink.harness.run.options import Retention
from weaklink.harness.run.saved_report import revoke_acceptance
from weaklink.harness.run.timeout import run_timeout
from weaklink.harness.search.accepted_file import AcceptanceScope, get_acceptance_scope
from weaklink.harness.search.campaign_acceptances import (
    AcceptanceComparison,
    AcceptedRun,
    CampaignAcceptances,
)
from weaklink.harness.search.campaign_gaps import find_skipped_episodes
from weaklink.harness.search.campaign_result import (
    CampaignResult,
    RandomizedSettings,
    group_unknown_runs,
)
from weaklink.harness.search.case_source import (
    CaseSource,
    PlannedRun,
    PollingIterator,
    RunAssessment,
)
from weaklink.harness.search.episode_progress import EpisodeRate, EpisodeTally
from weaklink.harness.search.events import (
    CampaignProgress,
    FailureFound,
    RunFinished,
    Search,
    SearchEvent,
    SearchFinished,
    ShrinkStarted,
)
from weaklink.harness.search.failures import FailedRuns, SavedExample, load_examples, save_failures
from weaklink.harness.search.run_scheduler import SEED_COUNT
from weaklink.harness.search.run_task import RunTask, execute_run_task, format_saved_plan_command
from weaklink.harness.search.shrink.saved_run import NoSmallerPlan, ShrinkResult, shrink_saved_run
from weaklink.harness.search.time_budget import CampaignBudget
from weaklink.nemesis.recorded.episodes import EpisodeStart

R = TypeVar("R")

# A saved example is retried with several seeds, because code changes can shift its timing.
SEEDS_PER_EXAMPLE = 5
PROGRESS_INTERVAL_S = 5.0  # How often the statistics are saved and reported.
SHRINK_GRACE_S = 600  # The time that a worker gets to confirm and plot a shrunk plan.


class CampaignOptions(Struct, frozen=True):
    """The options that all campaigns have.

    Attributes:
        overrides: The changes to the plans, and the results directory.
        max_time: Runs start until this time has passed, so the last one may end later. So may
            the shrinking of a live failure; see `CampaignBudget`.
        executor: Where the runs execute.
        junit_path: The JUnit XML file to write, if any.
        fail_fast: Whether to start no run or shrinking after a failure that is not accepted.
        has_default_time: Whether the user left `max_time` open. It then counts from the end of the
            standard tests with which a live `fuzz` begins.
        shrinks: Whether new failures are shrunk.
    """

    overrides: PlanOverrides
    max_time: Nanos
    executor: ExecutorConfig
    junit_path: Path | None = None
    fail_fast: bool = False
    has_default_time: bool = False
    shrinks: bool = True

    def select_required_plans(self, plan_count: int) -> set[int]:
        """Return the indexes of the plans that this shard must run.

        A campaign without time only repeats one run, so it requires none.
        """
        turns = islice(self.executor.select_shard(range(sys.maxsize)), plan_count)
        if not self.max_time:
            return set()
        return {turn % plan_count for turn in turns}

    def choose_first_seed(self) -> int:
        """Return the seed of the overrides, or a random seed if they have none."""
        seed = self.overrides.seed
        return secrets.randbelow(SEED_COUNT) if seed is None else seed


class ShrinkTask(Struct, frozen=True):
    """A request for a worker to shrink the plan of a failed run."""

    signature: str
    run_dir: Path
    time_limit: Nanos
    accepted_failures: Mapping[str, str] = {}


class Campaign(Generic[R]):
    """A time-limited series of runs, with its failures and statistics.

    The time counts from its construction.

    Raises:
        UserError: If a file of accepted failures is invalid, or the results have a newer format.
    """

    def __init__(self, source: CaseSource[R], options: CampaignOptions) -> None:
        program_names = find_program_names(source.plans)
        tallies = campaign_stats.load_tallies(options.overrides.results_dir, program_names)
        earlier_sessions = campaign_stats.group_into_sessions(tallies.values(), [])
        self._acceptances = CampaignAcceptances(earlier_sessions)
        self._source = source
        self._options = options
        self._results_dir = options.overrides.results_dir
        self._start = self._last_progress = time.monotonic()
        self._deadline = self._start + options.max_time / SECOND
        self._started_at = datetime.now().astimezone()

        self._in_flight: dict[str, RunTask] = {}  # Keyed by reproduction command.
        self._outcomes: list[RunResult] = []
        self._unknown_runs: list[tuple[RunResult, RandomizedSettings]] = []
        self._failures: dict[str, FailedRuns] = {}  # Keyed by signature.
        self._accepted_runs: dict[str, list[RunResult]] = {}  # Keyed by signature.
        self._saved_accepted: dict[AcceptanceScope | None, set[str]] = {}  # Holds signatures.
        self._failed_plan_files: set[Path] = set()
        self._skipped_episodes: dict[AcceptanceScope | None, Sequence[Gap]] = {}
        self._episodes = EpisodeTally()
        self._episode_rate: EpisodeRate | None = None  # As of the end of the latest run.
        for plan in source.plans:  # Report an invalid file before the first run.
            self._acceptances.load_reasons(get_acceptance_scope(plan), plan)

        self._stats = campaign_stats.RunTally(self._started_at, self._started_at)
        self._stats.session_id = campaign_stats.get_session_id()
        self._stats.program_names = program_names
        file_name = f"{format_directory_name(self._started_at)}-{secrets.token_hex(3)}.json"
        self._stats_file = self._results_dir / campaign_stats.TALLIES_DIRECTORY / file_name
        self._has_unsaved_stats = False
        self._jobs = options.executor.parallelism(source.plans)
        self._budget = CampaignBudget(self._start, options.max_time / SECOND, max(1, self._jobs))
        self._unreported_shrinks: deque[ShrinkStarted] = deque()
        if options.max_time:  # With no time, this reproduces one run and starts no session.
            self._stats.campaigns = [f"{source.name} {options.executor.shard}".strip()]

    def run(self) -> Search[R]:
        """Run plans and shrink failures until the time is up or the source is exhausted.

        However the generator ends, the workers are stopped and the results are saved. An exception
        such as KeyboardInterrupt propagates after the last event.
        """
        is_closed = False
        try:
            yield from self._run_batches()
        except GeneratorExit:
            is_closed = True
            raise
        finally:
            events = self._recover_interrupted_runs()
            self._review_accepted_runs()
            plans = join_truncated(dict.fromkeys(plan.name for plan in self._source.plans))
            name = f"{plans} {self._options.executor.shard}".strip()
            if gaps := self._list_gaps():
                self._stats.search_gaps = {name: list(gaps)}
            if not self._has_stopped_early and (untested := self._source.describe_untested()):
                self._stats.untested = {name: list(untested)}
            reasons = self._source.get_accepted_reasons()
            for signature, stats in self._stats.failures.items():
                stats.accepted_reason = reasons.get(signature, stats.accepted_reason)
            self._save_failures()
            if self._has_unsaved_stats:
                log_warning(
                    f"{self._stats_file} cannot be written: these runs are not counted, "
                    "so the search cannot pass"
                )
                record_unsaved_results(self._results_dir)

            try:
                events.append(SearchFinished(self._source.finish(self._build_result())))
                if not is_closed:
                    yield from events
                failure_db.prune_old_results(self._results_dir, self._stats.ended)
            finally:
                write_reports(
                    self._outcomes,
                    self._results_dir,
                    self._options.junit_path,
                    tolerated_exit_codes=self._tolerated_exit_codes(),
                    gaps=gaps,
                )

    def _run_batches(self) -> Iterator[SearchEvent]:
        is_first = True
        for item in self._source.generate_batches():
            if isinstance(item, SearchEvent):
                yield item
                continue
            runs = iter(item)
            opening = self._schedule_opening_runs(runs) if is_first else iter(())
            tasks = PollingIterator(partial(self._schedule_next, opening, runs))
            yield from self._execute_tasks(tasks, self._jobs)
            is_first = False

    def _execute_tasks(
        self, tasks: Iterator[RunTask | ShrinkTask], jobs: int
    ) -> Iterator[SearchEvent]:
        """Execute tasks in `jobs` workers, until there are no more or the source stops."""
        scheduled: deque[RunTask | ShrinkTask] = deque()
        supply = PollingIterator(lambda: scheduled.popleft() if scheduled else next(tasks, None))
        execute = partial(_execute_task, self._results_dir, self._source.retention)
        results = self._options.executor.poll_unordered(
            execute, supply, jobs, _task_timeout, self._record_episode
        )

        with closing(results):
            for completion in results:
                yield from self._source.poll_events()
                if completion is None:
                    if self._source.is_stopped:
                        break
                    if self._episodes.describe_current():
                        yield from self._report_progress()
                    continue
                _, task, result = completion
                yield from self._record_completion(task, result)
                if self._source.is_stopped:
                    break
                # Choose the free worker's task here. Once the executor has asked for it, no event
                # can be yielded until another task ends.
                if next_task := next(tasks, None):
                    scheduled.append(next_task)
                while self._unreported_shrinks:
                    yield self._unreported_shrinks.popleft()

        # Canceled runs leave no files.
        while self._source.is_stopped and self._in_flight:
            _, canceled = self._in_flight.popitem()
            if (saved := self._load_saved_outcome(canceled)) and saved.directory:
                delete_run_directory(saved.directory)

    def _record_episode(self, task: RunTask | ShrinkTask, episode: EpisodeStart) -> None:
        assert isinstance(task, RunTask)
        self._episodes.begin_episode(task.command, task.plan.name, episode)

    def _record_completion(
        self,
        task: RunTask | ShrinkTask,
        result: list[RunResult] | ShrinkResult | NoSmallerPlan | InfrastructureError | None,
    ) -> Iterator[SearchEvent]:
        if isinstance(task, ShrinkTask):
            self._budget.finish_shrink(task.signature, time.monotonic())
            failure = self._failures[task.signature]
            failure.needs_shrinking = False
            failure.was_shrinking_tried = True
            if isinstance(result, ShrinkResult):
                self._record_shrink(task.signature, result)
            elif isinstance(result, NoSmallerPlan):
                failure.shrinking_timed_out = result.ran_out_of_time
            return

        assert result is not None and not isinstance(result, ShrinkResult | NoSmallerPlan)
        if not isinstance(result, list):  # The worker died, possibly after saving a result.
            command = "" if task.started else task.command
            result = [self._load_saved_outcome(task) or as_run_result(result, task.plan, command)]
        yield from self._record_run(task, *result)
        yield from self._report_progress()

    def _schedule_opening_runs(self, runs: Iterator[PlannedRun]) -> Iterator[RunTask]:
        """Yield the runs that precede all shrinking.

        1. Retry saved examples of earlier failures, for at most half of the remaining time.
        2. Start one run for each of the source's plans, for at most half of the remaining time.
        3. Retry the examples of accepted failures, like the others. They come last, so that a
           known bug does not take the time that a plan needs.

        The first run of each step always starts.
        """
        source = self._source
        unaccepted_examples = []
        accepted_examples = []
        if source.overrides.seed is None and self._options.max_time:
            for example in load_examples(self._results_dir, source.plans):
                if example.signature in self._acceptances.load_reasons(example.scope, example.plan):
                    accepted_examples.append(example)
                else:
                    unaccepted_examples.append(example)
        yield from self._schedule_retries(unaccepted_examples)

        halfway = (time.monotonic() + self._deadline) / 2
        for started in range(max(len(source.plans), source.min_runs)):
            if started >= source.min_runs and time.monotonic() >= halfway:
                break
            run = next(runs, None)
            if run is None:
                break
            yield self._make_run_task(run, source.overrides)
        yield from self._schedule_retries(accepted_examples)

    def _schedule_retries(self, examples: Sequence[SavedExample]) -> Iterator[RunTask]:
        """Yield runs of each saved example with several seeds, until its failure has recurred."""
        overrides = PlanOverrides(results_dir=self._results_dir)
        halfway = (time.monotonic() + self._deadline) / 2
        for attempt, (example, seed_offset) in enumerate(
            product(examples, range(SEEDS_PER_EXAMPLE))
        ):
            if attempt > 0 and time.monotonic() > halfway:
                count = math.ceil(attempt / SEEDS_PER_EXAMPLE)
                if count < len(examples):
                    log_warning(f"only {count} of {len(examples)} saved plans were retried in time")
                return
            known = self._list_known_signatures(example.plan)
            if example.signature in self._acceptances.load_reasons(example.scope, example.plan):
                known = self._list_known_accepted(example.plan, example.scope)
            if example.signature not in known:
                plan = replace(example.plan, seed=example.plan.seed + seed_offset)
                origin = trace_origin(plan, overrides, Purpose.RETRY)
                run = PlannedRun(plan, example.is_minimal, scope=example.scope, origin=origin)
                task = self._make_run_task(run, overrides)
                yield replace(task, retried_signature=example.signature)

    def _schedule_next(
        self, opening: Iterator[RunTask], runs: Iterator[PlannedRun]
    ) -> RunTask | ShrinkTask | None:
        """Return the next task for a free worker, or None if there is none or the time is up."""
        if self._options.fail_fast and self._failures:
            return None
        if task := next(opening, None):
            return task
        now = time.monotonic()
        if shrink := self._budget.start_shrink(now):
            return self._make_shrink_task(*shrink)
        if now < self._deadline and (run := next(runs, None)):
            return self._make_run_task(run, self._source.overrides)
        if shrink := self._budget.start_shrink(now, is_idle=True):
            return self._make_shrink_task(*shrink)
        return None

    def _make_shrink_task(self, failed: RunResult, time_limit_s: float) -> ShrinkTask:
        """Create the task for shrinking a run, and queue the event that announces it."""
        assert failed.directory is not None
        time_limit = round(time_limit_s * SECOND)
        failure = self._failures[failed.signature]
        self._unreported_shrinks.append(ShrinkStarted(failed.plan, time_limit))
        accepted = self._acceptances.load_reasons(failure.scope, failure.plan)
        accepted.pop(failed.signature, None)  # It may be accepted in other episodes.
        return ShrinkTask(failed.signature, failed.directory, time_limit, accepted)

    def _list_known_signatures(self, plan: Plan) -> frozenset[str]:
        """Return the failures that need no further example from a plan."""
        programs = find_program_names([plan]) if self._failures else set()
        failed = {
            signature
            for signature, failure in self._failures.items()
            if not programs or any(run.build.name in ("", *programs) for run in failure.runs)
        }
        return self._omit_live_examples(failed, plan)

    def _list_known_accepted(self, plan: Plan, scope: AcceptanceScope | None) -> frozenset[str]:
        return self._omit_live_examples(self._saved_accepted.get(scope, set()), plan)

    def _omit_live_examples(self, signatures: set[str], plan: Plan) -> frozenset[str]:
        """Return `signatures`, but let a deterministic plan replace the examples that are not."""
        if not plan.driver.is_deterministic:
            return frozenset(signatures)
        live = {name for name, stats in self._stats.failures.items() if not stats.is_deterministic}
        return frozenset(signatures - live)

    def _make_run_task(self, run: PlannedRun, overrides: PlanOverrides) -> RunTask:
        """Create the task for a run, and record it as in progress."""
        plan = run.plan
        origin = run.origin or trace_origin(plan, overrides)
        if not self._options.max_time:
            origin = replace(origin, purpose=Purpose.REPLAY)
        started = None
        if overrides.fuzz_targets and plan.path is None and not plan.driver.is_simulated:
            # The plan depends on earlier runs, so its seed would not generate it again.
            started = self._reserve_start_time()
            command = format_saved_plan_command(self._results_dir, plan, started)
        else:
            command = run.command or format_repro_command(plan, overrides)
        task = RunTask(
            plan,
            origin,
            command,
            self._list_known_signatures(plan),
            is_minimal=run.is_minimal,
            is_screening=run.is_screening,
            is_cancelable=run.is_cancelable,
            replays_failure=run.replays_failure,
            restarts_clock=run.restarts_clock,
            scope=run.scope,
            accepted_failures=self._acceptances.load_reasons(run.scope, run.plan),
            accepted_episodes=self._acceptances.list_episodes(run.scope, plan, origin),
            known_accepted=self._list_known_accepted(plan, run.scope),
            fail_fast=self._options.fail_fast,
            wanted_examples=self._acceptances.list_wanted_examples(run.scope, run.plan),
            started=started,
        )
        self._in_flight[command] = task
        return task

    def _reserve_start_time(self) -> datetime:
        """Return the current time, or a later one if a run's directory has that name already."""
        taken = [task.started for task in self._in_flight.values() if task.started]
        free = [started + timedelta(milliseconds=1) for started in taken]
        return max([datetime.now().astimezone(), *free])

    def _record_run(self, task: RunTask, *runs: RunResult) -> list[SearchEvent]:
        """Add a finished test to the statistics. Save a new failure, and queue it for shrinking.

        The first of its `runs` is the main one. This is not a generator, so that closing the search
        cannot leave a test half recorded.
        """
        self._in_flight.pop(task.command, None)
        outcome, *others = (replace(run, origin=task.origin) for run in runs)
        now = time.monotonic()
        if task.restarts_clock:
            self._deadline = now + self._options.max_time / SECOND
            self._budget.extend(self._deadline)
        if not task.plan.driver.is_simulated:
            self._episodes.finish_run(task.command, sum(run.episodes.finished for run in runs))
            self._episode_rate = self._episodes.measure_rate(now - self._start)
        for run in runs:
            self._budget.finish_run(run, now)
        self._stats.time_use = self._budget.time_use
        return self._count_run(task, outcome, self._source.assess(task.plan, outcome), others)

    def _count_run(
        self,
        task: RunTask,
        outcome: RunResult,
        assessment: RunAssessment,
        others: Sequence[RunResult] = (),
    ) -> list[SearchEvent]:
        """Count a test as one run, unless the source discards it. `others` are its other runs."""
        if assessment.result is None:
            for run in (outcome, *others):
                if run.directory and run.directory.exists():
                    delete_run_directory(run.directory)
            return list(assessment.events)

        outcome = replace(assessment.result, origin=task.origin)
        if task.is_shrunk_example and outcome.exit_code == EXIT_UNKNOWN:
            return []
        events = [RunFinished(task.plan, outcome), *assessment.events]
        outcome = replace(outcome, trigger_hits=frozenset(), sections=())
        self._outcomes.append(replace(outcome, assertion_coverage={}))  # `_stats` has the totals.
        if task.retried_signature:
            self._stats.retried.setdefault(task.retried_signature, []).append(outcome.exit_code)
        runs = [outcome, *sorted(others, key=lambda run: bool(run.accepted_reason))]
        self._stats.started = min(self._stats.started, _get_start_time(outcome))  # Clocks differ.
        self._stats.add_test(runs, task.scope.key if task.scope else "")
        # An unfinished standard test is reported by a separate gap.
        must_finish = task.needs_all_episodes and task.origin.purpose is not Purpose.STANDARD
        if must_finish and outcome.accepted_reason and not self._skipped_episodes.get(task.scope):
            self._skipped_episodes[task.scope] = find_skipped_episodes(task.plan, outcome)

        found = set()
        for run in runs:
            run_dir = self._register_run_dir(run.directory)
            findings = (run.signature, frozenset(run.circumstances))
            if findings not in found:
                found.add(findings)
                events += self._record_findings(task, run, run_dir, assessment.settings)
            self._record_unaccepted(task, run)
        return events

    def _record_findings(
        self, task: RunTask, run: RunResult, run_dir: str, settings: RandomizedSettings
    ) -> list[SearchEvent]:
        """Record a run of the latest test as accepted, as a known or new failure, or as unknown."""
        is_known = run.signature in self._failures
        is_failure = is_known or run.exit_code not in self._source.retention.passing_exit_codes
        if is_failure and run.signature:
            self._stats.add_failure(run, _get_start_time(run), run_dir)

        if run.accepted_reason:
            self._accepted_runs.setdefault(run.signature, []).append(run)
            saved = self._saved_accepted.setdefault(task.scope, set())
            saved.update(list_violation_signatures(task.plan, run.results))
            if task.scope:
                accepted = AcceptedRun(task.plan, run, len(self._outcomes) - 1)
                self._acceptances.record_accepted(task.scope, accepted)
        elif is_known:
            self._failures[run.signature].runs.append(run)
        elif is_failure:
            self._failures[run.signature] = FailedRuns(task.plan, [run], scope=task.scope)
            self._save_failures()
            may_shrink = self._options.shrinks and not task.is_minimal
            if run.exit_code == EXIT_FAILED and run.directory and may_shrink:
                self._budget.request_shrink(run)
                self._failures[run.signature].needs_shrinking = True
            return [FailureFound(task.plan, run, settings)]
        elif run.exit_code == EXIT_UNKNOWN:
            self._unknown_runs.append((replace(run, assertion_coverage={}), settings))
        return []

    def _record_unaccepted(self, task: RunTask, run: RunResult) -> None:
        """Save what `weaklink accept` must add so that this run would be accepted."""
        scope = task.scope
        if scope is None:
            return
        self._stats.plan_files[scope.key] = self._acceptances.load_entries(scope, task.plan)
        signatures = list_new_signatures(task.plan, run.results)
        self._stats.unaccepted.setdefault(scope.key, set()).update(signatures)
        if not signatures:
            return
        self._failed_plan_files.add(scope.plan_file)
        note = self._acceptances.record_other_episodes(scope, task.plan, run, task.origin)
        if note and (stats := self._stats.failures.get(run.signature)):
            stats.acceptance_note = note
            stats.differs_from_acceptance = True

    def _review_accepted_runs(self) -> None:
        """Turn the accepted runs of a failure that has clearly changed into failed runs."""
        comparisons = list(self._acceptances.compare(self._stats))
        for comparison in sorted(comparisons, key=lambda comparison: comparison.is_changed):
            for run in comparison.runs:
                stats = self._stats.failures[run.result.signature]
                if not stats.differs_from_acceptance:  # Otherwise its note says why it fails.
                    stats.acceptance_note = comparison.note
            if comparison.is_changed:
                self._stats.unaccepted[comparison.scope.key].add(comparison.signature)
                self._failed_plan_files.add(comparison.scope.plan_file)
                self._revoke_acceptance(comparison)

    def _revoke_acceptance(self, comparison: AcceptanceComparison) -> None:
        for run in comparison.runs:
            if run.result not in self._accepted_runs.get(run.result.signature, ()):
                continue  # It has two changed failures.
            outcome = revoke_acceptance(run.result)
            if self._outcomes[run.position].accepted_reason:
                self._outcomes[run.position] = replace(outcome, assertion_coverage={})
            self._accepted_runs[outcome.signature].remove(run.result)
            if not self._accepted_runs[outcome.signature]:
                del self._accepted_runs[outcome.signature]

            stats = self._stats.failures[outcome.signature]
            stats.accepted_plans = dict(Counter(stats.accepted_plans) - Counter([outcome.plan]))
            stats.accepted_reason = ""
            stats.differs_from_acceptance = True
            if outcome.signature not in self._failures:
                self._failures[outcome.signature] = FailedRuns(
                    run.plan, [], needs_shrinking=bool(outcome.directory), scope=comparison.scope
                )
                stats.summary = outcome.summary
                stats.reproduce = outcome.reproduce
                stats.directory = self._register_run_dir(outcome.directory)
            self._failures[outcome.signature].runs.append(outcome)

    def _report_progress(self) -> Iterator[CampaignProgress]:
        if time.monotonic() - self._last_progress > PROGRESS_INTERVAL_S:
            self._last_progress = time.monotonic()
            self._save_stats()
            episode = self._episodes.describe_current()
            if episode or self._last_progress < self._deadline:  # Otherwise the result follows.
                rate = self._episodes.measure_rate(self._last_progress - self._start)
                yield CampaignProgress([run.exit_code for run in self._outcomes], episode, rate)

    def _record_shrink(self, signature: str, shrink_result: ShrinkResult) -> None:
        """Save a shrunk plan as the way to reproduce the failure with this signature."""
        self._failures[signature].shrink_result = shrink_result
        run_dir = self._register_run_dir(shrink_result.outcome.directory)
        failure_stats = self._stats.failures[signature]
        run = shrink_result.outcome
        has_better_example = failure_stats.is_deterministic and not is_deterministic(run)
        if not has_better_example:
            failure_stats.summary = run.summary
            failure_stats.reproduce = run.reproduce
            failure_stats.directory = run_dir
            failure_stats.has_saved_plan = True
        self._save_failures()

    def _register_run_dir(self, run_dir: Path | None) -> str:
        """Add a run directory to the statistics, so that it can be pruned later."""
        if run_dir is None:
            return ""
        self._stats.directories.append(f"{run_dir.parent.name}/{run_dir.name}")
        return self._stats.directories[-1]

    def _recover_interrupted_runs(self) -> list[SearchEvent]:
        events = []
        for task in list(self._in_flight.values()):
            if outcome := self._load_saved_outcome(task):
                events += self._record_run(task, outcome)
        return events

    def _load_saved_outcome(self, task: RunTask) -> RunResult | None:
        """Load the saved result of a task whose worker was killed after the checks had finished.

        Return None if the run did not get as far as saving a result.
        """
        return recover_run_result(self._results_dir, task.plan.name, task.command, self._started_at)

    def _save_failures(self) -> None:
        """Write the failures found so far to the failure database, and save the run statistics."""
        if self._failures:
            save_failures(self._failures, self._results_dir, self._resolved_signatures())
        self._save_stats()

    def _save_stats(self) -> None:
        """Write the run statistics to disk, so that they survive if this process is killed."""
        self._stats.ended = datetime.now().astimezone()
        if not self._outcomes:
            return
        try:
            ensure_inside(self._results_dir, self._stats_file)
            self._stats_file.parent.mkdir(parents=True, exist_ok=True)
            write_json(self._stats_file, self._stats)
        except (OSError, UserError):
            self._has_unsaved_stats = True  # A later attempt may still succeed.
        else:
            self._has_unsaved_stats = False
            stamp_workflow_run(self._results_dir)

    @property
    def _has_stopped_early(self) -> bool:
        """Whether the search was told to stop at a violation, and has found one."""
        first_runs = (failure.runs[0] for failure in self._failures.values())
        return self._options.fail_fast and any(run.exit_code == EXIT_FAILED for run in first_runs)

    def _list_gaps(self) -> Sequence[Gap]:
        if self._has_stopped_early:
            return ()
        return [*self._source.list_gaps(), *chain.from_iterable(self._skipped_episodes.values())]

    def _build_result(self) -> CampaignResult:
        tolerated = self._tolerated_exit_codes()
        exit_codes = [
            EXIT_OK if run.accepted_reason else run.exit_code
            for run in self._outcomes
            if run.exit_code not in tolerated
        ]
        gaps = self._list_gaps()
        exit_codes += [EXIT_UNKNOWN for gap in gaps if not gap.is_accepted]
        if self._has_unsaved_stats:
            exit_codes.append(EXIT_UNKNOWN)
        return CampaignResult(
            exit_code=combine_exit_codes(exit_codes or [EXIT_UNKNOWN]),
            runs=self._outcomes,
            failures=self._failures,
            unknown_reasons=group_unknown_runs(self._unknown_runs),
            retried=frozenset(self._stats.retried),
            triage=self._load_triage() if self._outcomes else None,
            assertion_coverage=self._stats.assertion_coverage,
            gaps=gaps,
            accepted=self._accepted_runs,
            failed_plan_files=sorted(self._failed_plan_files),
            time_use=self._stats.time_use,
            episode_rate=self._episode_rate,
        )

    def _load_triage(self) -> TriageReport:
        unsaved = {self._stats_file: self._stats} if self._has_unsaved_stats else None
        return load_triage(self._results_dir, executable_name(), unsaved)

    def _tolerated_exit_codes(self) -> tuple[int, ...]:
        """Return the nonzero exit codes that single runs may have without failing the command.

        `fuzz` tolerates runs with an unknown verdict, unless every run is unknown. Its gaps
        cover the unknown runs that must not be tolerated.
        """
        may_be_unknown = EXIT_UNKNOWN in self._source.retention.passing_exit_codes
        has_verdict = any(outcome.exit_code != EXIT_UNKNOWN for outcome in self._outcomes)
        return (EXIT_UNKNOWN,) if may_be_unknown and has_verdict else ()

    def _resolved_signatures(self) -> set[str]:
        """Return the signatures of earlier failures whose saved plans now pass."""
        return {
            signature
            for signature, exit_codes in self._stats.retried.items()
            if not any(exit_codes)
        }


def _get_start_time(run: RunResult) -> datetime:
    return datetime.fromisoformat(run.started)


def _execute_task(
    results_dir: Path, retention: Retention, task: RunTask | ShrinkTask
) -> list[RunResult] | ShrinkResult | NoSmallerPlan | None:
    """Run or shrink a plan in a worker process, and return the result.

    `retention` selects which runs keep their files. Return None if shrinking ended in an error.
    """
    if isinstance(task, RunTask):
        return execute_run_task(results_dir, retention, task)
    try:
        return shrink_saved_run(
            task.run_dir, task.time_limit, results_dir, accepted_failures=task.accepted_failures
        )
    except LibraryConflictError:  # The task moves to a new worker.
        raise
    except (WeaklinkError, OSError) as error:  # The failure is reported with its original plan.
        log_warning(f"{task.run_dir}: cannot shrink the plan: {error}")
        return None


def _task_timeout(task: RunTask | ShrinkTask) -> float:
    """Return the seconds after which the worker that executes `task` is killed."""
    if isinstance(task, RunTask):
        return run_timeout(task.plan)
    return SHRINK_GRACE_S + 2 * task.time_limit / SECOND
