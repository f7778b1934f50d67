"""Run several plans, or one plan with several seeds, as `weaklink run` does."""

from __future__ import annotations

from collections.abc import Callable, Sequence
from functools import partial
from itertools import takewhile

from msgspec.structs import replace

from weaklink.harness.base.exit_codes import EXIT_OK
from weaklink.harness.build.plan_builder import BuiltPlan, as_plan
from weaklink.harness.executors.execution import ExecutorConfig, as_run_result, run_catching_errors
from weaklink.harness.executors.series import run_test
from weaklink.harness.plan.overrides import PlanOverrides
from weaklink.harness.plan.schema import Plan
from weaklink.harness.results.repro_command import format_episode_command, format_repro_command
from weaklink.harness.results.run_origin import trace_origin
from weaklink.harness.results.run_result import RunResult
from weaklink.harness.run.options import Retention, RunOptions
from weaklink.harness.run.timeout import run_timeout


def list_runs(built: Sequence[BuiltPlan]) -> list[Plan | BuiltPlan]:
    """Repeat each plan `test_count` times with consecutive seeds.

    The first run of each plan uses the components that were built to validate it.
    """
    runs: list[Plan | BuiltPlan] = []
    for built_plan in built:
        plan = built_plan.plan
        runs.append(built_plan)
        runs += [replace(plan, seed=plan.seed + offset) for offset in range(1, plan.test_count)]
    return runs


def make_run_options(
    plan: Plan, overrides: PlanOverrides, command: str | None = None
) -> RunOptions:
    """Return the options with which a run is saved as `overrides` say.

    `command` is the reproduction command to record; None derives it from the plan.
    """
    reports_all = plan.test_count == 1 or overrides.plot or overrides.record
    return RunOptions(
        results_dir=overrides.results_dir,
        origin=trace_origin(plan, overrides),
        command=command or format_repro_command(plan, overrides),
        episode_command="" if command else format_episode_command(plan, overrides),
        retention=Retention.ALL if reports_all else Retention.HISTORIES,
        plot=overrides.plot,
        record=overrides.record,
        is_single_run=plan.test_count == 1 and not plan.cell,
        replay_failure=True,
    )


def run_with_overrides(
    overrides: PlanOverrides,
    runnable: Plan | BuiltPlan,
    command: str | None = None,
    *,
    fail_fast: bool = False,
) -> RunResult:
    """Test a plan with the options of `make_run_options`. An error becomes part of the result."""
    options = make_run_options(as_plan(runnable), overrides, command)
    return run_test(runnable, options, run_catching_errors, fail_fast=fail_fast)


def run_in_parallel(
    plans: Sequence[Plan],
    overrides: PlanOverrides,
    executor: ExecutorConfig,
    jobs: int,
    *,
    on_result: Callable[[RunResult, Plan], None],
    on_progress: Callable[[int, int], None],
    fail_fast: bool = False,
) -> None:
    """Run each plan once in `jobs` workers.

    `on_result` is called in the order of `plans`. After an interrupt, it is also called for the
    runs that finished out of order. `on_progress` gets the number of finished runs and the total.

    With `fail_fast`, no run starts after one has not passed, but those in progress finish. The
    results are then those of the first plans.
    """
    finished: dict[int, RunResult] = {}
    reported = 0
    is_stopping = False
    execute = partial(run_with_overrides, overrides, fail_fast=fail_fast)
    pending = takewhile(lambda _: not is_stopping, plans)
    try:
        for index, plan, outcome in executor.imap_unordered(execute, pending, jobs, run_timeout):
            finished[index] = as_run_result(outcome, plan, format_repro_command(plan, overrides))
            if fail_fast and finished[index].exit_code != EXIT_OK:
                is_stopping = True
            while reported in finished:
                on_result(finished[reported], plans[reported])
                reported += 1
            on_progress(len(finished), len(plans))
    finally:
        for index in sorted(finished)[reported:]:
            on_result(finished[index], plans[index])
