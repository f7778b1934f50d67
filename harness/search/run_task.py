"""A campaign's request to test a plan, and its execution in a worker."""

from __future__ import annotations

from collections.abc import Collection, Mapping, Sequence
from datetime import datetime
from pathlib import Path

from msgspec import Struct
from msgspec.structs import replace

from weaklink.harness.build.plan_builder import BuiltPlan
from weaklink.harness.check.episode_verdicts import has_drawn_episodes
from weaklink.harness.executors.execution import run_catching_errors
from weaklink.harness.executors.series import run_test
from weaklink.harness.plan.overrides import PlanOverrides
from weaklink.harness.plan.schema import Plan
from weaklink.harness.results.circumstances import Occurrences
from weaklink.harness.results.episode_table import EpisodeFinding
from weaklink.harness.results.repro_command import format_repro_command
from weaklink.harness.results.run_directory import PLAN_FILE, format_directory_name
from weaklink.harness.results.run_origin import Purpose, RunOrigin
from weaklink.harness.results.run_result import RunResult
from weaklink.harness.run.options import Retention, RunOptions
from weaklink.harness.search.accepted_file import AcceptanceScope
from weaklink.harness.search.episode_progress import EpisodeReporter


class RunTask(Struct, frozen=True):
    """A request for a worker to test a plan.

    Attributes:
        plan: The plan, including its seed.
        origin: What the run tests, and why.
        command: The command that reproduces the run.
        known_signatures: Failures that were already seen. A recurrence is only counted.
        retried_signature: The failure of which the plan is a saved example, or "".
        is_minimal: Whether the plan is already minimal, so that a failure is not shrunk.
        is_screening: As in `PlannedRun`, like `is_cancelable`, `scope`, `replays_failure` and
            `restarts_clock`.
        accepted_failures: As in `RunOptions`, like `accepted_episodes`, `known_accepted` and
            `wanted_examples`.
        fail_fast: Whether the test ends with its first failure that is not accepted.
        started: The time after which the run's directory is named, if `command` refers to it.
    """

    plan: Plan
    origin: RunOrigin
    command: str
    known_signatures: frozenset[str]
    retried_signature: str = ""
    is_minimal: bool = False
    is_screening: bool = False
    is_cancelable: bool = False
    scope: AcceptanceScope | None = None
    accepted_failures: Mapping[str, str] = {}
    accepted_episodes: Mapping[str, Collection[str]] = {}
    known_accepted: frozenset[str] = frozenset()
    wanted_examples: Mapping[str, Sequence[Occurrences]] = {}
    fail_fast: bool = False
    replays_failure: bool = True
    restarts_clock: bool = False
    started: datetime | None = None

    @property
    def is_shrunk_example(self) -> bool:
        """Whether this task retries the shrunk plan of an earlier failure.

        Such a plan has very few operations. Once the bug is fixed, they may be too few for a check
        to reach a verdict, so an unknown result is not counted.
        """
        return bool(self.retried_signature) and self.plan.ops is not None

    @property
    def needs_all_episodes(self) -> bool:
        """Whether the plan has episodes that must all run, on fresh clusters after a failure."""
        seeks_one_failure = self.origin.purpose in (Purpose.RETRY, Purpose.VERIFY)
        return self.plan.has_episodes and not (seeks_one_failure or has_drawn_episodes(self.plan))


def format_saved_plan_command(results_dir: Path, plan: Plan, started: datetime) -> str:
    """Return the command that runs the plan which a run will save in its directory."""
    path = results_dir / plan.name / format_directory_name(started) / PLAN_FILE
    return format_repro_command(replace(plan, path=path), PlanOverrides(results_dir=results_dir))


def execute_run_task(results_dir: Path, retention: Retention, task: RunTask) -> list[RunResult]:
    """Test a plan, and return the result of each cluster. The first is that of the main run.

    `retention` selects which runs keep their files.
    """
    retention = Retention.FAILURES if task.is_shrunk_example else retention
    options = RunOptions(
        results_dir=results_dir,
        origin=task.origin,
        retention=Retention.NONE if task.is_screening else retention,
        known_failures=task.known_signatures,
        accepted_failures=task.accepted_failures,
        accepted_episodes=task.accepted_episodes,
        wanted_examples=task.wanted_examples,
        replay_failure=task.replays_failure,
        is_cancelable=task.is_cancelable,
    )
    clusters = _Clusters(task, results_dir)
    if not task.needs_all_episodes:
        return [clusters.run(task.plan, options)]
    main = run_test(task.plan, options, clusters.run, fail_fast=task.fail_fast)
    overlaps = frozenset().union(*(result.fault_overlaps for result in clusters.results))
    others = [
        # Later clusters have run the episodes that this one left.
        replace(result, episode_table=replace(result.episode_table, unfinished=()))
        for result in clusters.results
        if result.started != main.started
    ]
    return [replace(main, fault_overlaps=overlaps), *others]


class _Clusters:
    """Runs the clusters of one task, and keeps their `results`."""

    def __init__(self, task: RunTask, results_dir: Path) -> None:
        self.results: list[RunResult] = []
        self._task = task
        self._results_dir = results_dir
        self._known_accepted = set(task.known_accepted)
        self._new_findings: list[EpisodeFinding] = []

    def run(self, runnable: Plan | BuiltPlan, options: RunOptions) -> RunResult:
        """Run one cluster. An accepted finding is no reason to omit the report of a new one."""
        task = self._task
        started = task.started
        command = task.command
        if started and self.results:
            started = datetime.now().astimezone()
            command = format_saved_plan_command(self._results_dir, task.plan, started)
        reports_episodes = task.plan.has_episodes and not task.plan.driver.is_simulated
        reporter = EpisodeReporter(sum(result.episodes.finished for result in self.results))
        options = replace(
            options,
            command=command,
            started=started,
            known_accepted=frozenset(self._known_accepted),
            earlier_findings=tuple(self._new_findings),
            on_status=reporter.update if reports_episodes else None,
        )
        result = run_catching_errors(runnable, options)
        if started and not (result.directory and result.directory.exists()):
            result = replace(result, reproduce="")  # The command names a plan that was not kept.
        if result.accepted_reason:
            self._known_accepted.update(result.circumstances)
        else:
            self._new_findings += result.episode_table.findings
        self.results.append(result)
        return result
