"""Run a test while the terminal shows its progress, and each verdict as soon as it is known."""

from __future__ import annotations

from collections.abc import Callable
from contextlib import ExitStack, suppress

from msgspec.structs import replace

from weaklink.harness.base.text import pluralize
from weaklink.harness.build.plan_builder import BuiltPlan, as_plan
from weaklink.harness.cli import summary
from weaklink.harness.cli.layout import format_block
from weaklink.harness.cli.live_table import LiveTable
from weaklink.harness.cli.progress import show_activity, show_run_progress
from weaklink.harness.cli.terminal import echo
from weaklink.harness.plan.matrix_labels import format_cell
from weaklink.harness.plan.schema import Plan
from weaklink.harness.report.text.episode_table import describe_totals
from weaklink.harness.results.episode_table import EpisodeTable
from weaklink.harness.results.run_result import RunResult
from weaklink.harness.run.options import RunOptions
from weaklink.harness.run.series import list_episode_names

TestFunction = Callable[[Plan | BuiltPlan, RunOptions], RunResult]


def run_with_progress(
    test: TestFunction,
    options: RunOptions,
    runnable: Plan | BuiltPlan,
    *,
    prints_status: bool = False,
) -> tuple[RunResult, summary.Printed]:
    """Call `test` while showing a progress line, and return the result and what was printed of it.

    With `prints_status`, the status line replaces the progress line once the verdicts are known.
    """
    plan = as_plan(runnable)
    printed = summary.Printed.NOTHING

    def print_status(verdicts: RunResult) -> None:
        nonlocal printed
        stack.close()
        with suppress(OSError):  # The run must still be saved. The summary reports the error.
            if summary.print_run_status(verdicts, plan):
                printed = summary.Printed.STATUS_LINE
            stack.enter_context(show_activity("  writing the report ..."))

    display = show_run_progress(plan, _format_label(plan))
    with ExitStack() as stack:
        stack.enter_context(display)
        on_verdict = print_status if prints_status else None
        outcome = test(runnable, replace(options, on_status=display.update, on_verdict=on_verdict))
    return outcome, printed


def run_with_table(
    test: TestFunction, options: RunOptions, runnable: Plan | BuiltPlan, *, jobs: int
) -> RunResult:
    """Call `test` for a plan with episodes, and print each row of its table as the episode ends.

    After an interrupt, this prints the findings so far. `jobs` is the number of clusters at once.
    """
    plan = as_plan(runnable)
    episodes = list_episode_names(plan)
    title = f"{plan.name}: {pluralize(len(episodes), 'episode')} ({plan.driver}, seed {plan.seed})"
    status = "starting ..." if jobs == 1 else f"on {jobs} clusters"
    with show_run_progress(plan, _format_label(plan), first_status=status) as display:
        live = LiveTable(title, episodes, display.make_room)
        options = replace(options, on_status=display.update, on_table=live.update)
        try:
            outcome = test(runnable, options)
        except KeyboardInterrupt:
            live.finish(live.table)
            with display.make_room(), suppress(OSError):
                _print_interrupted(plan, live.table, options)
            raise
        live.finish(outcome.episode_table)
    return outcome


def _print_interrupted(plan: Plan, table: EpisodeTable, options: RunOptions) -> None:
    if not (table.rows or table.findings):
        return
    runs_dir = options.results_dir / plan.name if options.results_dir else None
    lines = summary.format_findings(table, runs_dir) if table.findings else []
    echo(format_block(f"INTERRUPTED  {plan.name}  ({describe_totals(table)})", lines))


def _format_label(plan: Plan) -> str:
    details = filter(None, [format_cell(plan.cell_labels), f"seed {plan.seed}"])
    return f"{plan.name} ({', '.join(details)})"
