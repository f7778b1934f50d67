"""`weaklink run` and `weaklink replay`: run plans and print their verdicts."""

from __future__ import annotations

import sys
from collections import Counter
from collections.abc import Mapping, Sequence
from dataclasses import asdict
from functools import partial
from pathlib import Path
from typing import TYPE_CHECKING, Any

from msgspec.structs import replace

from weaklink.harness.base.exit_codes import EXIT_OK, STATUS_LABELS, combine_exit_codes
from weaklink.harness.base.log import is_quiet
from weaklink.harness.base.text import join_truncated
from weaklink.harness.build import plan_loader
from weaklink.harness.build.plan_builder import BuiltPlan, as_plan
from weaklink.harness.cli import summary
from weaklink.harness.cli.matrix_summary import print_matrix_summary
from weaklink.harness.cli.progress import show_count_progress, show_run_progress
from weaklink.harness.cli.run_display import run_with_progress, run_with_table
from weaklink.harness.cli.terminal import echo, echo_json
from weaklink.harness.executors.batch import list_runs, make_run_options, run_in_parallel
from weaklink.harness.executors.execution import LOCAL_EXECUTOR, ExecutorConfig, run_catching_errors
from weaklink.harness.executors.series import run_test
from weaklink.harness.executors.subprocess_run import run_in_user_namespace
from weaklink.harness.interfaces.driver_kind import DriverKind
from weaklink.harness.plan.overrides import PlanOverrides
from weaklink.harness.plan.schema import Plan
from weaklink.harness.publishing.matrices import MatrixCollector
from weaklink.harness.publishing.reports import refresh_index, write_reports
from weaklink.harness.replay.saved_run import ReplaySetup, compare_replay, prepare_replay
from weaklink.harness.results.lookup import find_results_directory, find_run_directory
from weaklink.harness.results.outcomes import CheckOutcome
from weaklink.harness.results.repro_command import format_replay_command, format_verify_command
from weaklink.harness.results.run_evidence import RunEvidence
from weaklink.harness.results.run_origin import Purpose, trace_origin
from weaklink.harness.results.run_result import RunResult
from weaklink.harness.run.series import select_episodes

if TYPE_CHECKING:
    from weaklink.harness.replay.guest_replay import RecordedRun

MAX_NOT_RUN_SHOWN = 10


def run_plans(
    names: Sequence[str],
    overrides: PlanOverrides,
    *,
    as_json: bool,
    junit_path: Path | None,
    executor: ExecutorConfig = LOCAL_EXECUTOR,
    fail_fast: bool = False,
) -> int:
    """Run each plan `test_count` times with consecutive seeds, and return the exit code.

    If a plan runs more than once, its passing runs without an anomaly get a report only with
    `--plot`. The cells of a matrix share one summary. If the user interrupts, the completed runs
    are still reported. With `fail_fast`, no run starts after one that did not pass. If there is
    only one run, `--jobs` spreads its episodes over clusters.
    """
    outcomes: list[RunResult] = []
    not_run: list[Plan] = []
    built = plan_loader.build_plans(names, overrides)
    built = [select_episodes(entry, overrides.episodes) for entry in built]
    plans = [entry.plan for entry in built]
    runs = list(executor.select_shard(list_runs(built)))
    if not runs:
        echo("this shard has no runs", err=True)
    jobs = min(len(runs), executor.parallelism(plans))
    matrices = MatrixCollector(plans, overrides, is_shard=bool(executor.shard))

    def record_result(outcome: RunResult, plan: Plan) -> None:
        outcomes.append(outcome)
        matrices.add(outcome, plan)

    def print_result(outcome: RunResult, plan: Plan) -> None:
        counter.pause()
        _print_outcome(outcome, plan, as_json=as_json, more_follows=True)
        record_result(outcome, plan)

    try:
        if jobs > 1 or executor.dask_scheduler:
            with show_count_progress("all", "runs done") as counter:
                run_in_parallel(
                    list(map(as_plan, runs)),
                    overrides,
                    executor,
                    jobs,
                    on_result=print_result,
                    on_progress=counter.update,
                    fail_fast=fail_fast,
                )
        else:
            for entry in runs:
                outcome = run_and_print(
                    entry,
                    overrides,
                    as_json=as_json,
                    more_follows=len(runs) > 1,
                    fail_fast=fail_fast,
                    jobs=1 if as_plan(entry).cell else executor.jobs or 1,
                )
                record_result(outcome, as_plan(entry))
                if fail_fast and outcome.exit_code != EXIT_OK:
                    break
        not_run += map(as_plan, runs[len(outcomes) :])
    finally:
        saved_matrices = matrices.save()
        write_reports(
            outcomes, overrides.results_dir, junit_path, not_run=not_run, with_episodes=True
        )
        if not as_json:
            for matrix in saved_matrices:
                print_matrix_summary(matrix)

    if as_json:
        _print_not_run_as_json(not_run)
    elif len(runs) > 1:
        _print_totals(outcomes, not_run)
        if len(plans) > 1 and any(outcome.has_anomaly for outcome in outcomes):
            echo(f"Anomaly graphs: {overrides.results_dir / 'index.html'}")
    return combine_exit_codes([outcome.exit_code for outcome in outcomes])


def run_and_print(
    runnable: Plan | BuiltPlan,
    overrides: PlanOverrides,
    *,
    as_json: bool,
    command: str | None = None,
    more_follows: bool = False,
    fail_fast: bool = False,
    jobs: int = 1,
) -> RunResult:
    """Test a plan once and print its outcome. Each verdict comes as soon as it is known.

    `command` is the reproduction command to show; None derives it from the plan. If `more_follows`,
    a blank line separates the summary from the next output. `fail_fast` and `jobs` are as in
    `run_test`. Unless more follows or it must fail fast, a test then repeats its failed visits.
    """
    plan = as_plan(runnable)
    # A live run may execute in a subprocess, which cannot write to a replaced `sys.stdout`.
    has_summary = not (as_json or plan.cell)
    can_print = has_summary and (plan.driver.is_simulated or sys.stdout is sys.__stdout__)
    options = make_run_options(plan, overrides, command)
    test = partial(run_test, execute=run_catching_errors, fail_fast=fail_fast, jobs=jobs)
    if can_print and plan.stops_after_failed_visit and plan.test_count == 1 and not is_quiet():
        outcome = run_in_user_namespace(partial(run_with_table, test, options, jobs=jobs), runnable)
        printed = summary.Printed.TABLE
    else:
        outcome, printed = run_in_user_namespace(
            partial(run_with_progress, test, options, prints_status=can_print), runnable
        )
    failed_dir = outcome.directory if outcome.episode_table.findings and not outcome.error else None
    is_hurried = fail_fast or more_follows or plan.cell
    if outcome.error or not has_summary:
        _print_outcome(outcome, plan, as_json=as_json, more_follows=more_follows)
    else:
        fields = _suggest_verify(failed_dir) if failed_dir and is_hurried else {}
        summary.print_run_summary(outcome, plan, fields, more_follows=more_follows, printed=printed)
    if failed_dir and not is_hurried:
        from weaklink.harness.cli.commands.verify_findings import prepare_verify

        prepare_verify(failed_dir, prints_result=has_summary)
    return outcome


def _suggest_verify(run_dir: Path) -> dict[str, str]:
    """Return the field with the `verify` command, for a test whose visits are not repeated."""
    advice = "run it now to measure the failure, and again after the fix"
    return {"Verify": f"{format_verify_command(run_dir)}  # {advice}"}


def _print_outcome(outcome: RunResult, plan: Plan, *, as_json: bool, more_follows: bool) -> None:
    """Print a run's result, as one line of JSON or as a summary for the terminal.

    If `more_follows`, a blank line separates the summary from the next output.
    """
    if as_json:
        document = serialize_run(
            plan,
            outcome.driver,
            outcome.directory,
            outcome.results,
            outcome.evidence,
            outcome.exit_code,
        )
        if outcome.episode_table:
            document["episode_table"] = outcome.episode_table
        if outcome.error:
            document["error"] = asdict(outcome.error)
        if outcome.replay:
            document["replay"] = outcome.replay
        if outcome.cell:
            document["cell"] = outcome.cell
        echo_json(document)
    elif outcome.error or not plan.cell:  # A matrix's table has the rest.
        summary.print_run_summary(outcome, plan, more_follows=more_follows)
    elif not plan.driver.is_simulated:  # The table may be many minutes away.
        summary.print_cell_status(outcome, plan)


def replay_saved_run(name: str, results_dir: Path | None, *, record: bool) -> int:
    """Repeat a saved run, and return the exit code.

    A deterministic run must reproduce its history; otherwise the exit code is at least 1. The
    replay of a failure never exits with 0.

    Args:
        name: A run directory, a name such as "latest", or a bundle.
        results_dir: Where to save the new run. None selects the original's results directory.
        record: Whether to record the new run's messages even if it has no violation.
    """
    from weaklink.harness.replay.guest_replay import describe_changed_inputs, open_recorded_run

    changed_inputs = ""
    if recorded := open_recorded_run(name, results_dir):
        changed_inputs = describe_changed_inputs(recorded)
        if not changed_inputs:
            return _replay_guest(recorded, results_dir)
    run_dir = find_run_directory(name, results_dir or Path("results"))
    return run_again(prepare_replay(run_dir, results_dir, record=record), changed_inputs)


def _replay_guest(run: RecordedRun, results_dir: Path | None) -> int:
    from weaklink.harness.replay.guest_replay import replay_recorded_run

    plan = run.plan
    with show_run_progress(plan, f"{plan.name} (replay of seed {plan.seed})") as display:
        replay = replay_recorded_run(
            run,
            results_dir or find_results_directory(run.directory),
            format_replay_command(run.directory),
            display.update,
        )
    summary.print_run_summary(replay.result, plan, {"History": replay.comparison})
    return replay.result.exit_code


def run_again(replay: ReplaySetup, changed_inputs: str = "") -> int:
    """Run the plan of a saved run with the current code and files, and return the exit code."""
    plan = replay.plan
    overrides = replay.overrides
    try:
        options = replace(
            make_run_options(plan, overrides, replay.command),
            origin=trace_origin(plan, overrides, Purpose.REPLAY),
            replay_failure=False,
        )
        outcome, _ = run_in_user_namespace(
            partial(run_with_progress, run_catching_errors, options), plan
        )
    except KeyboardInterrupt:
        refresh_index(overrides.results_dir)
        raise
    comparison = compare_replay(replay, outcome, changed_inputs)
    fields = {"History": comparison.history}
    if comparison.lacks_failure:
        fields["Result"] = "the failure did not recur, but one run cannot show that it is fixed"
        fields["Verify"] = format_verify_command(replay.run_dir)
    summary.print_run_summary(replace(outcome, exit_code=comparison.exit_code), plan, fields)
    write_reports([outcome], overrides.results_dir, None)
    return comparison.exit_code


def _print_totals(outcomes: Sequence[RunResult], not_run: Sequence[Plan]) -> None:
    coverage_lines = summary.format_uncovered_assertions(
        *(outcome.assertion_coverage for outcome in outcomes)
    )
    paragraphs = [*_format_failed_runs(outcomes), *_format_not_run(not_run), *coverage_lines]
    summary.print_totals(outcomes, paragraphs, len(not_run))


def _format_failed_runs(outcomes: Sequence[RunResult]) -> list[str]:
    """Return one line for each run that did not pass, with the command that reproduces it."""
    failed = [outcome for outcome in outcomes if outcome.exit_code and not outcome.cell]
    return [f"{STATUS_LABELS[run.exit_code]}  {run.plan}: {run.reproduce}" for run in failed]


def _format_not_run(plans: Sequence[Plan]) -> list[str]:
    """Return a line that names the plans of the runs that --fail-fast has skipped, if any."""
    if not plans:
        return []
    names = [
        name if count == 1 else f"{name} ({count:,} runs)"
        for name, count in Counter(plan.name for plan in plans).items()
    ]
    return [f"NOT RUN  {join_truncated(names, MAX_NOT_RUN_SHOWN)} (--fail-fast)"]


def _print_not_run_as_json(plans: Sequence[Plan]) -> None:
    for plan in plans:
        document = {"plan": plan.name, "seed": plan.seed, "not_run": True, "exit_code": None}
        if plan.cell:
            document["cell"] = plan.cell_labels
        echo_json(document)


def serialize_run(
    plan: Plan,
    driver: DriverKind,
    run_dir: Path | None,
    results: Mapping[str, CheckOutcome],
    evidence: RunEvidence,
    exit_code: int,
) -> dict[str, Any]:
    """Return the dictionary that `--json` prints for a run."""
    return {
        "plan": plan.name,
        "seed": plan.seed,
        "driver": driver,
        "directory": str(run_dir) if run_dir else None,
        "results": {
            name: {
                "verdict": check.verdict,
                "expected": check.expected,
                "message": check.message,
                "findings": check.findings,
                "is_disabled": check.is_disabled,
                **({"omitted": check.omitted} if check.omitted else {}),
            }
            for name, check in results.items()
        },
        "evidence": evidence,
        "exit_code": exit_code,
    }
