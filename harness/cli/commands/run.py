"""`weaklink run` and `weaklink replay`: run plans and print their verdicts."""

from __future__ import annotations

import shlex
import sys
from collections.abc import Callable, Mapping, Sequence
from contextlib import ExitStack, suppress
from dataclasses import asdict
from functools import partial
from pathlib import Path
from typing import Any

from msgspec.structs import replace

from weaklink.harness.base.durations import Nanos, parse_duration_flag
from weaklink.harness.base.errors import UserError, suggest_spelling
from weaklink.harness.base.exit_codes import (
    EXIT_FAILED,
    EXIT_OK,
    combine_check_exit_codes,
    combine_run_exit_codes,
)
from weaklink.harness.base.run_notes import find_nondeterminism_codes
from weaklink.harness.cli import summary
from weaklink.harness.cli.layout import STATUS_LABELS
from weaklink.harness.cli.progress import show_count_progress, show_run_progress
from weaklink.harness.cli.terminal import echo, echo_json
from weaklink.harness.contracts.driver_kind import DriverKind
from weaklink.harness.contracts.system import all_node_ids
from weaklink.harness.history.replay_comparison import normalize_events
from weaklink.harness.plan.schema import Plan
from weaklink.harness.report import junit
from weaklink.harness.runner import plan_loader
from weaklink.harness.runner.build import load_saved_plan
from weaklink.harness.runner.execution import (
    LOCAL_EXECUTOR,
    ExecutorConfig,
    as_run_result,
    run_catching_errors,
)
from weaklink.harness.runner.plan_builder import BuiltPlan, as_plan
from weaklink.harness.runner.plan_info import build_plan_system, driver_kind
from weaklink.harness.runner.plan_loader import PlanOverrides
from weaklink.harness.runner.reports import write_reports
from weaklink.harness.runner.repro_command import (
    format_replay_command,
    format_repro_command,
)
from weaklink.harness.runner.run_options import Retention, RunOptions
from weaklink.harness.runner.subprocess_run import run_in_user_namespace, run_timeout
from weaklink.harness.store.replay_result import find_first_difference
from weaklink.harness.store.run_directory import HISTORY_FILE, safe_read_bytes
from weaklink.harness.store.run_evidence import RunEvidence
from weaklink.harness.store.run_result import CheckOutcome, RunResult


def run_plans(
    names: Sequence[str],
    overrides: PlanOverrides,
    *,
    as_json: bool,
    junit_path: Path | None,
    executor: ExecutorConfig = LOCAL_EXECUTOR,
) -> int:
    """Run each plan `test_count` times with consecutive seeds, and return the exit code.

    If a plan runs more than once, its passing runs without an anomaly get a report only with
    `--plot`. If the user interrupts, the completed runs are still reported.
    """
    outcomes: list[RunResult] = []
    built = plan_loader.build_plans(names, overrides)
    plans = [entry.plan for entry in built]
    if junit_path is not None:
        # Report an unwritable path now, and not after the last run.
        junit.write_junit_xml(junit_path, [])
    # The first run of each plan uses the components that were built to validate it.
    runs: list[Plan | BuiltPlan] = [
        replace(entry.plan, seed=entry.plan.seed + n) if n else entry
        for entry in built
        for n in range(entry.plan.test_count)
    ]
    runs = list(executor.select_shard(runs))
    shard_plans = [as_plan(entry) for entry in runs]
    if not shard_plans:
        echo("this shard has no runs", err=True)
    jobs = min(len(shard_plans), executor.parallelism(plans))
    try:
        if jobs > 1 or executor.dask_scheduler:
            finished: dict[int, RunResult] = {}
            with show_count_progress("all", "runs done") as counter:
                execute = partial(_run_silently, overrides)
                try:
                    for index, plan, outcome in executor.imap_unordered(
                        execute, shard_plans, jobs, run_timeout
                    ):
                        finished[index] = as_run_result(
                            outcome, plan, format_repro_command(plan, overrides)
                        )
                        while len(outcomes) in finished:  # Print in submission order.
                            counter.pause()
                            _print_outcome(
                                finished[len(outcomes)],
                                shard_plans[len(outcomes)],
                                as_json=as_json,
                                more_follows=True,
                            )
                            outcomes.append(finished[len(outcomes)])
                        counter.update(len(finished), len(shard_plans))
                finally:  # After an interrupt, print the runs that finished out of order.
                    for index in sorted(finished)[len(outcomes) :]:
                        _print_outcome(
                            finished[index], shard_plans[index], as_json=as_json, more_follows=True
                        )
                        outcomes.append(finished[index])
        else:
            outcomes.extend(
                run_and_print(entry, overrides, as_json=as_json, more_follows=len(runs) > 1)
                for entry in runs
            )
    finally:
        write_reports(outcomes, overrides.results_dir, junit_path)
    if not as_json and len(outcomes) > 1:
        coverage_lines = summary.format_uncovered_assertions(
            *(outcome.assertion_coverage for outcome in outcomes)
        )
        summary.print_totals(outcomes, [*_format_failed_runs(outcomes), *coverage_lines])
        if len(plans) > 1:
            summary.print_anomaly_graph(outcomes)
    return combine_run_exit_codes([outcome.exit_code for outcome in outcomes])


def run_and_print(
    runnable: Plan | BuiltPlan,
    overrides: PlanOverrides,
    *,
    as_json: bool,
    command: str | None = None,
    more_follows: bool = False,
) -> RunResult:
    """Run a plan once and print its outcome. The status line comes as soon as it is known.

    `command` is the reproduction command to show; None derives it from the plan. If `more_follows`,
    a blank line separates the summary from the next output.
    """
    plan = as_plan(runnable)
    # A live run may execute in a subprocess, which cannot write to a replaced `sys.stdout`.
    prints_status = not as_json and (plan.driver.deterministic or sys.stdout is sys.__stdout__)
    outcome, has_status_line = run_in_user_namespace(
        partial(_run_with_progress, overrides, command, prints_status=prints_status), runnable
    )
    if has_status_line and not outcome.error:
        summary.print_run_summary(outcome, plan, more_follows=more_follows, has_status_line=True)
    else:
        _print_outcome(outcome, plan, as_json=as_json, more_follows=more_follows)
    return outcome


def _run_with_progress(
    overrides: PlanOverrides,
    command: str | None,
    runnable: Plan | BuiltPlan,
    *,
    replay_failure: bool = True,
    prints_status: bool = False,
) -> tuple[RunResult, bool]:
    """Run a plan once while showing a progress line on the terminal.

    `command` is the reproduction command to record; None derives it from the plan. With
    `prints_status`, the status line replaces the progress line as soon as the verdicts are known.

    Returns:
        The result, and whether the status line was printed.
    """
    plan, has_status_line = as_plan(runnable), False

    def print_status(verdicts: RunResult) -> None:
        nonlocal has_status_line
        stack.close()
        with suppress(OSError):  # The run must still be saved. The summary reports the error.
            has_status_line = summary.print_run_status(verdicts, plan)

    display = show_run_progress(plan, f"{plan.name} (seed {plan.seed})")
    with ExitStack() as stack:
        stack.enter_context(display)
        outcome = _run_silently(
            overrides,
            runnable,
            command,
            display.update,
            print_status if prints_status else None,
            replay_failure=replay_failure,
        )
    return outcome, has_status_line


def _run_silently(
    overrides: PlanOverrides,
    runnable: Plan | BuiltPlan,
    command: str | None = None,
    on_status: Callable[..., None] | None = None,
    on_verdict: Callable[[RunResult], None] | None = None,
    *,
    replay_failure: bool = True,
) -> RunResult:
    """Run a plan once without printing its outcome.

    `command` is the reproduction command to record; None derives it from the plan. `on_status` and
    `on_verdict` are as in `RunOptions`.
    """
    plan = as_plan(runnable)
    reports_all = plan.test_count == 1 or overrides.plot
    return run_catching_errors(
        runnable,
        RunOptions(
            results_dir=overrides.results_dir,
            command=command or format_repro_command(plan, overrides),
            retention=Retention.ALL if reports_all else Retention.HISTORIES,
            plot=overrides.plot,
            on_status=on_status,
            on_verdict=on_verdict,
            replay_failure=replay_failure,
        ),
    )


def _print_outcome(outcome: RunResult, plan: Plan, *, as_json: bool, more_follows: bool) -> None:
    """Print a run's result, as one line of JSON or as a summary for the terminal.

    If `more_follows`, a blank line separates the summary from the next output.
    """
    if as_json:
        error = {"error": asdict(outcome.error)} if outcome.error else {}
        replay = {"replay": outcome.replay} if outcome.replay else {}
        echo_json(
            serialize_run(
                plan,
                outcome.driver,
                outcome.directory,
                outcome.results,
                outcome.evidence,
                outcome.exit_code,
            )
            | error
            | replay
        )
    else:
        summary.print_run_summary(outcome, plan, more_follows=more_follows)


def replay_run(
    name: str, results_dir: Path | None, debug_node: str = "", debug_time: str = "0s"
) -> int:
    """Run the plan of a saved run once more, and return the exit code.

    A simulated run must reproduce its history; otherwise the exit code is at least 1. If
    `debug_node` is given, that node's program stops in the debugger at the simulated time
    `debug_time`.

    `name` is a run directory, or a name such as "latest". The new run is saved in `results_dir`,
    which defaults to the results directory of the original.
    """
    run_dir = plan_loader.find_run_directory(name, results_dir or Path("results"))
    plan = load_saved_plan(run_dir / "plan.yaml", ["test_count=1"]).plan
    if debug_node:
        plan = replace(plan, debug=_parse_breakpoint(plan, debug_node, debug_time))
    overrides = PlanOverrides(
        results_dir=results_dir or plan_loader.find_results_directory(run_dir)
    )
    command = format_replay_command(run_dir, plan)
    if results_dir is not None:
        command += f" --results-dir {shlex.quote(str(results_dir))}"
    outcome, _ = run_in_user_namespace(
        partial(_run_with_progress, overrides, command, replay_failure=False), plan
    )
    comparison_code, comparison = (
        _compare_histories(run_dir, outcome) if plan.driver.deterministic else (EXIT_OK, "")
    )
    exit_code = combine_check_exit_codes([outcome.exit_code, comparison_code])
    summary.print_run_summary(replace(outcome, exit_code=exit_code), plan, {"History": comparison})
    write_reports([outcome], overrides.results_dir, None)
    return exit_code


def _parse_breakpoint(plan: Plan, node: str, time_text: str) -> tuple[str, Nanos]:
    """Parse the flags `--debug NODE` and `--at TIME` of `weaklink replay`.

    Return the node to stop in the debugger, and the simulated time at which to stop it.

    Raises:
        UserError: If a flag is invalid or the run cannot be debugged.
    """
    if not plan.driver.deterministic:
        raise UserError("--debug: only simulated runs can be debugged, and this run is live")
    if not driver_kind(plan).capabilities.supports_debugger:
        raise UserError(
            f"--debug: only external programs can be debugged, and {plan.system.name} has no "
            "processes"
        )
    nodes = all_node_ids(build_plan_system(plan))
    if node not in nodes:
        raise UserError(f"--debug: unknown node {node!r}; {suggest_spelling(node, list(nodes))}")
    if not sys.stdin.isatty():
        raise UserError("--debug: standard input must be a terminal")
    try:
        return node, parse_duration_flag(time_text)
    except ValueError as error:
        raise UserError(f"--at: {error}") from None


def _compare_histories(run_dir: Path, outcome: RunResult) -> tuple[int, str]:
    """Compare the history saved in `run_dir` with that of its replay, whose result is `outcome`.

    Return an exit code and a message. The code is EXIT_FAILED if the histories differ, and EXIT_OK
    if they match or either is missing.
    """
    recorded_path = run_dir / HISTORY_FILE
    if outcome.directory is None or not recorded_path.is_file():
        return (
            EXIT_OK,
            f"not compared with the recording, because one of the runs has no {HISTORY_FILE}",
        )
    recorded, replayed = (
        safe_read_bytes(recorded_path),
        safe_read_bytes(outcome.directory / HISTORY_FILE),
    )
    if recorded == replayed:
        line_count = recorded.count(b"\n")
        return EXIT_OK, f"identical to the recording ({line_count:,} lines)"
    old_events, new_events = normalize_events(recorded), normalize_events(replayed)
    if (difference := find_first_difference(old_events, new_events)) is None:
        return (
            EXIT_OK,
            f"identical to the recording ({len(old_events):,} lines), apart from wording",
        )
    advice = "Has the code changed since it was recorded?"
    if causes := find_nondeterminism_codes(outcome.notes):
        advice = f"Likely causes, unless the code has changed: {', '.join(causes)} (see the notes)"
    return EXIT_FAILED, (
        f"differs from the recording at line {difference.line} ({recorded_path}, "
        f"{outcome.directory / HISTORY_FILE}). {advice}"
    )


def _format_failed_runs(outcomes: Sequence[RunResult]) -> list[str]:
    """Return one line for each run that did not pass, with the command that reproduces it."""
    failed = [outcome for outcome in outcomes if outcome.exit_code]
    return [f"{STATUS_LABELS[run.exit_code]}  {run.plan}: {run.reproduce}" for run in failed]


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
