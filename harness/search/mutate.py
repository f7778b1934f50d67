"""Mutation testing: inject anomalies into runs to test whether a plan detects them."""

from __future__ import annotations

import time
from collections import Counter
from collections.abc import Callable, Generator, Mapping, Sequence
from contextlib import closing
from functools import partial
from pathlib import Path
from typing import Any, NamedTuple, TypeAlias, TypeVar

from msgspec import Struct
from msgspec.structs import replace

from weaklink.harness.base.errors import InfrastructureError, UserError
from weaklink.harness.base.exit_codes import (
    EXIT_ERROR,
    EXIT_FAILED,
    EXIT_OK,
    EXIT_UNKNOWN,
    combine_exit_codes,
)
from weaklink.harness.contracts.checker import Verdict
from weaklink.harness.history.formatting import pluralize
from weaklink.harness.mutation import MUTATIONS
from weaklink.harness.mutation.op_semantics import find_custom_read_ops
from weaklink.harness.mutation.permitted_anomalies import explain_why_permitted
from weaklink.harness.plan.schema import ComponentSpec, Plan
from weaklink.harness.runner.building import build, components
from weaklink.harness.runner.executors.execution import (
    ExecutorConfig,
    as_run_result,
    run_catching_errors,
)
from weaklink.harness.runner.executors.subprocess_run import run_timeout
from weaklink.harness.runner.plans import plan_loader
from weaklink.harness.runner.plans.plan_loader import PlanOverrides
from weaklink.harness.runner.publishing.reports import refresh_index
from weaklink.harness.runner.reproduction.repro_command import format_repro_command
from weaklink.harness.runner.run_options import Retention, RunOptions
from weaklink.harness.search.events import Search, SearchEvent, SearchFinished
from weaklink.harness.store.run_result import RunResult

T = TypeVar("T")
_Stage: TypeAlias = Generator[SearchEvent, None, T]  # A part of the search that returns a T.

TRIAL_RUNS = 3  # The number of runs that test a suggested change to the plan.


class MutationTestStarted(SearchEvent, frozen=True):
    """The following events are about `plan`."""

    plan: Plan


class MutationProgress(SearchEvent, frozen=True):
    """In a group of `total` runs with one mutation ("" for none), `done` have finished."""

    mutation: str
    done: int
    total: int


class BaselinesFinished(SearchEvent, frozen=True):
    """The runs without a mutation have finished, and at least one passed.

    Attributes:
        skipped_seeds: The number of runs that did not pass.
        failure: The summary of one of those runs.
        estimate_s: The expected duration of the plan's remaining runs, in seconds.
    """

    skipped_seeds: int
    failure: str
    estimate_s: float


class MutationTested(SearchEvent, frozen=True):
    """All runs with a mutation have finished.

    Attributes:
        mutation: A key of MUTATIONS.
        summary: How the plan responded.
        details: Lines that suggest a change to the plan, or describe an anomaly that it missed.
    """

    mutation: str
    summary: str
    details: Sequence[str]


class MutationTask(Struct, frozen=True):
    """One run of a plan with the named mutation. An empty name means a baseline run."""

    plan: Plan
    mutation: str = ""


class _MutationSummary(NamedTuple):
    """How a plan responded to a mutation. `may_be_correct`: the plan need not detect it."""

    exit_code: int
    text: str
    may_be_correct: bool = False


class MutationOutcome(Struct, frozen=True):
    """The result of a MutationTask.

    `effect` describes the injected anomaly, and is empty if the run offered no opportunity for it.
    """

    effect: str
    run: RunResult


class PlanSuggestion(Struct, frozen=True):
    """A change that may help a plan detect a mutation.

    Attributes:
        description: The instruction shown to the user.
        apply: Returns a plan with the change.
        yaml_lines: YAML that is shown below the instruction.
    """

    description: str
    apply: Callable[[Plan], Plan]
    yaml_lines: tuple[str, ...] = ()


def _suggest_workload_options(**options: Any) -> PlanSuggestion:
    """Return a suggestion to set these options in the plan's `workload` section."""

    def apply(plan: Plan) -> Plan:
        workload = plan.workload
        return replace(plan, workload=ComponentSpec(workload.name, {**workload.options, **options}))

    options_text = ", ".join(f"{name}: {value}" for name, value in options.items())
    return PlanSuggestion(f"write `{options_text}` under `workload`", apply)


def _with_kill_all(plan: Plan) -> Plan:
    """Return a copy of the plan whose only fault repeatedly kills all nodes together."""
    fault = ComponentSpec("kill", {"targets": "all", "interval": "4s"})
    return replace(
        plan, nemesis=(fault,), thresholds=replace(plan.thresholds, min_ok_ops_during_faults=0)
    )


MORE_READS = (
    _suggest_workload_options(read_ratio=0.5),
    _suggest_workload_options(read_ratio=0.8, keys=2),
)
KILL_ALL = PlanSuggestion(
    "add a plan in which all nodes are killed at the same time",
    _with_kill_all,
    (
        "nemesis: [{fault: kill, targets: all, interval: 4s}]",
        "thresholds: {min_ok_ops_during_faults: 0}",
    ),
)
SUGGESTIONS_BY_MUTATION: Mapping[str, Sequence[PlanSuggestion]] = {
    "dropped": MORE_READS,
    "old": MORE_READS,
    "twice": MORE_READS,
    "half": (_suggest_workload_options(max_txn_length=4),),
    "forgotten": (KILL_ALL,),
}


def mutation_search(
    names: Sequence[str],
    overrides: PlanOverrides,
    *,
    runs_per_mutation: int,
    executor: ExecutorConfig,
) -> Search[int]:
    """Create a search that injects each kind of anomaly (mutation) into runs of each plan.

    Its result is an exit code, which is EXIT_FAILED if a plan missed an anomaly that violates its
    guarantees.

    Raises:
        UserError: If a plan expects a failure. The search raises it if a plan fails without any
            mutation.
    """
    plans = plan_loader.load_runnable_plans(names, overrides)
    testers = [_MutationTester(plan, overrides, executor) for plan in plans]
    return _test_plans(testers, runs_per_mutation, overrides.results_dir)


def _test_plans(
    testers: Sequence[_MutationTester], runs_per_mutation: int, results_dir: Path
) -> Search[int]:
    exit_codes = []
    try:
        for tester in testers:
            passing = yield from tester.run_baselines(runs_per_mutation)
            for mutation in MUTATIONS:
                exit_code = yield from tester.test_mutation(mutation, passing)
                exit_codes.append(exit_code)
    finally:
        refresh_index(results_dir)  # A run that ends in an error is saved.
    yield SearchFinished(combine_exit_codes(exit_codes))


class _MutationTester:
    """Mutation testing of one plan.

    `overrides` holds the command-line options, and `executor` says where the runs execute. Raise
    UserError if the plan expects any check to fail.
    """

    def __init__(self, plan: Plan, overrides: PlanOverrides, executor: ExecutorConfig) -> None:
        if non_valid := [name for name, verdict in plan.expect.items() if verdict != Verdict.VALID]:
            message = (
                f"mutation testing needs a plan that passes, but this one expects {non_valid[0]} "
                f"to be {plan.expect[non_valid[0]]}"
            )
            raise UserError(f"{plan.path or plan.name}: {message}")
        self._plan = plan
        self._overrides = overrides
        self._executor = executor
        workload = components.build_workload(plan)
        self._checkers = workload.checkers
        self._operations = workload.workload_operations or workload.required_operations
        self._actions = build.assemble_test(plan).driver_config.nemesis.required_actions
        self._baseline_failure = ""  # The headline of a failed run without mutations.

    def run_baselines(self, runs_per_mutation: int) -> _Stage[list[Plan]]:
        """Run the plan with consecutive seeds and no mutation, and return the plans that pass."""
        start = time.monotonic()
        yield MutationTestStarted(self._plan)
        plans = [replace(self._plan, seed=self._plan.seed + i) for i in range(runs_per_mutation)]
        passing = yield from self._passing_baselines(plans)
        if not passing:
            message = f"the plan fails even without a mutation: {self._baseline_failure}"
            raise UserError(f"{message}\n{format_repro_command(self._plan, self._overrides)}")
        estimate_s = (time.monotonic() - start) * len(MUTATIONS)
        yield BaselinesFinished(len(plans) - len(passing), self._baseline_failure, estimate_s)
        return passing

    def _run_mutation(self, mutation: str, plans: Sequence[Plan]) -> _Stage[list[MutationOutcome]]:
        if not MUTATIONS[mutation].is_applicable(self._operations, self._actions):
            return []
        return (yield from self._run_tasks([MutationTask(plan, mutation) for plan in plans]))

    def test_mutation(self, mutation: str, plans: Sequence[Plan]) -> _Stage[int]:
        """Test whether the plans detect the named injected anomaly, and return the exit code.

        Report the result, and a suggested change to the plan if detection is unreliable.
        """
        outcomes = yield from self._run_mutation(mutation, plans[:TRIAL_RUNS])
        if any(outcome.effect for outcome in outcomes):
            outcomes += yield from self._run_mutation(mutation, plans[TRIAL_RUNS:])
        exit_code, text, may_be_correct = self._summarize(mutation, outcomes)

        detected = _count_detections(outcomes)
        is_weak = 2 * detected <= len(outcomes) and not may_be_correct
        suggestion: Sequence[str] = ()
        if is_weak:
            suggestion = yield from self._find_suggestion(mutation, plans[:TRIAL_RUNS])
        if suggestion and not any(outcome.effect for outcome in outcomes):
            text = f"SURVIVED: {MUTATIONS[mutation].inapplicable_reason}"

        details = suggestion
        if not suggestion and exit_code == EXIT_FAILED:
            example = next(outcome.effect for outcome in outcomes if outcome.effect)
            details = [f"example: {example}"]
        yield MutationTested(mutation, text, details)
        return EXIT_FAILED if suggestion and not detected else exit_code

    def _summarize(self, mutation: str, outcomes: Sequence[MutationOutcome]) -> _MutationSummary:
        """Summarize how often the plan detected the injected anomaly named `mutation`.

        `outcomes` has one entry for each run into which it was to be injected.
        """
        mutated = [outcome.run for outcome in outcomes if outcome.effect]
        exit_codes = Counter(run.exit_code for run in mutated)
        if (
            not mutated
            and outcomes
            and all(outcome.run.exit_code == EXIT_ERROR for outcome in outcomes)
        ):
            return _MutationSummary(EXIT_UNKNOWN, f"unknown: {_unknown_reason(outcomes[0].run)}")
        if not mutated:
            status = "not triggered" if outcomes else "not applicable"
            return _MutationSummary(EXIT_OK, f"{status}: {MUTATIONS[mutation].inapplicable_reason}")

        if detected := exit_codes[EXIT_FAILED]:
            detectors = Counter(
                name
                for run in mutated
                for name, result in run.results.items()
                if result.exit_code == EXIT_FAILED
            )
            unmutated = len(outcomes) - len(mutated)
            suffix = f" (not triggered in {pluralize(unmutated, 'run')})" if unmutated else ""
            check = detectors.most_common(1)[0][0]
            return _MutationSummary(
                EXIT_OK, f"detected{_format_fraction(detected, mutated)}, by `{check}`{suffix}"
            )

        if reason := explain_why_permitted(self._checkers, self._plan.workload.options, mutation):
            return _MutationSummary(EXIT_OK, f"permitted: {reason}", may_be_correct=True)
        # The workload has no built-in checkers, only user-defined properties.
        if exit_codes[EXIT_OK] and mutation == "twice" and not self._checkers:
            return _MutationSummary(
                EXIT_OK,
                "not detected, which is correct if the system deduplicates requests",
                may_be_correct=True,
            )
        if exit_codes[EXIT_OK]:
            return _MutationSummary(
                EXIT_FAILED, f"SURVIVED{_format_fraction(exit_codes[EXIT_OK], mutated)}"
            )
        return _MutationSummary(EXIT_UNKNOWN, f"unknown: {_unknown_reason(mutated[0])}")

    def _find_suggestion(self, mutation: str, plans: Sequence[Plan]) -> _Stage[Sequence[str]]:
        """Find a change to the plans that makes most of them detect the named injected anomaly.

        Return lines that describe the change to the user, or no lines if no known change helps.
        """
        for suggestion in SUGGESTIONS_BY_MUTATION[mutation]:
            changed_plans = [suggestion.apply(plan) for plan in plans]
            if not build.is_runnable(changed_plans[0]):
                continue
            passing = yield from self._passing_baselines(changed_plans)
            if not passing:
                continue
            outcomes = yield from self._run_tasks(
                [MutationTask(plan, mutation) for plan in passing]
            )
            detected = _count_detections(outcomes)
            if 2 * detected > len(plans):
                text = (
                    f"{suggestion.description}: with that change, the anomaly is detected in "
                    f"{detected} of {len(outcomes)} runs"
                )
                return text, *(f"  {line}" for line in suggestion.yaml_lines)
        return ()

    def _passing_baselines(self, plans: Sequence[Plan]) -> _Stage[list[Plan]]:
        """Run the plans without mutations, and return those that pass."""
        outcomes = yield from self._run_tasks([MutationTask(plan) for plan in plans])
        self._baseline_failure = next(
            (outcome.run.summary for outcome in outcomes if outcome.run.signature), ""
        )
        return [
            plan
            for plan, outcome in zip(plans, outcomes, strict=True)
            if outcome.run.exit_code == EXIT_OK
        ]

    def _run_tasks(self, tasks: Sequence[MutationTask]) -> _Stage[list[MutationOutcome]]:
        """Execute the tasks in parallel, and return their outcomes in the same order."""
        if not tasks:
            return []
        outcomes: dict[int, MutationOutcome] = {}
        jobs = min(len(tasks), self._executor.parallelism([self._plan]))
        completed = self._executor.imap_unordered(
            partial(_execute_task, self._overrides), tasks, jobs, _task_timeout
        )
        yield MutationProgress(tasks[0].mutation, 0, len(tasks))
        with closing(completed):
            for index, task, result in completed:
                if isinstance(result, InfrastructureError):
                    result = MutationOutcome("", as_run_result(result, task.plan, ""))
                outcomes[index] = result
                yield MutationProgress(task.mutation, len(outcomes), len(tasks))
        return [outcomes[index] for index in range(len(tasks))]


def _count_detections(outcomes: Sequence[MutationOutcome]) -> int:
    return sum(outcome.run.exit_code == EXIT_FAILED for outcome in outcomes if outcome.effect)


def _execute_task(overrides: PlanOverrides, task: MutationTask) -> MutationOutcome:
    """Run a plan with the task's anomaly injected, if it has one, without saving any files."""
    plan = task.plan
    hook = None
    if task.mutation:
        builtin_reads = build.build_plan(plan).read_operations
        custom_reads = find_custom_read_ops(plan.workload.options.get("operations", {}))
        hook = MUTATIONS[task.mutation](plan, custom_reads.union(builtin_reads))
    command = format_repro_command(plan, overrides)
    run = run_catching_errors(
        plan,
        RunOptions(
            results_dir=overrides.results_dir,
            command=command,
            retention=Retention.NONE,
            hook=hook,
            findings_only=True,
        ),
    )
    return MutationOutcome(hook.effect if hook else "", replace(run, state_coverage=frozenset()))


def _task_timeout(task: MutationTask) -> float:
    """Return the seconds after which the worker that executes `task` is killed."""
    return run_timeout(task.plan)


def _format_fraction(count: int, mutated_runs: Sequence[RunResult]) -> str:
    return f" {count} of {len(mutated_runs)}" if len(mutated_runs) > 1 else ""


def _unknown_reason(run: RunResult) -> str:
    """Return the reason why a run has no verdict."""
    messages = [
        result.message
        for result in run.results.values()
        if result.exit_code == EXIT_UNKNOWN and result.message
    ]
    return str(next(filter(None, (*messages, run.error, *run.notes)), "no reason was recorded"))
