"""`weaklink shrink`: find a small plan that often reproduces the failure of a run."""

from __future__ import annotations

from pathlib import Path

from weaklink.harness.base.durations import format_duration, parse_duration_option
from weaklink.harness.base.exit_codes import EXIT_OK
from weaklink.harness.base.log import is_quiet
from weaklink.harness.base.text import pluralize
from weaklink.harness.cli import summary
from weaklink.harness.cli.terminal import echo, echo_progress
from weaklink.harness.results.lookup import find_run_directory
from weaklink.harness.search.events import SearchEvent, ShrinkStarted, run_search
from weaklink.harness.search.failures import save_shrunk_example
from weaklink.harness.search.shrink.saved_run import (
    NoSmallerPlan,
    ShrinkOutcome,
    choose_time_limit,
    shrink_search,
)


def run_shrink(name: str, *, max_time: str | None, results_dir: Path) -> int:
    """Shrink a saved run for up to `max_time`, and return the shrunk run's exit code.

    If nothing smaller is found, return the original run's exit code.

    `name` is a run directory, or a name such as "latest" in `results_dir`. Without `max_time`,
    the limit depends on whether the run was simulated or live.

    Raises:
        UserError: If no check of the run is invalid.
    """
    time_limit = None if max_time is None else parse_duration_option("--max-time", max_time)
    run_dir = find_run_directory(name, results_dir)
    if time_limit is None:
        time_limit = choose_time_limit(run_dir)
    search = shrink_search(run_dir, time_limit, results_dir)
    outcome: ShrinkOutcome = run_search(search, _print_event)
    shrunk = outcome.shrunk
    if isinstance(shrunk, NoSmallerPlan):
        runs = pluralize(shrunk.run_count, "candidate run")
        if shrunk.ran_out_of_time:
            limit = format_duration(time_limit)
            echo(f"time ran out after {runs} (--max-time is {limit}): the plan is unchanged")
        else:
            echo(f"no smaller failing plan was found in {runs}: the plan is unchanged")
        if shrunk.reason:
            echo(f"a smaller plan had the failure too, but that was not confirmed: {shrunk.reason}")
        if shrunk.rate:
            echo(f"with other seeds, it fails in {shrunk.rate}")
        if shrunk.ran_out_of_time:
            echo("to try more candidates and seeds, increase --max-time")
        return outcome.exit_code

    save_shrunk_example(run_dir, shrunk)
    if is_quiet() and outcome.exit_code == EXIT_OK:  # The summary would be omitted.
        echo(shrunk.summary)
    else:
        summary.print_run_summary(shrunk.outcome, shrunk.plan, {"Shrunk": shrunk.summary})
    return outcome.exit_code


def _print_event(event: SearchEvent) -> None:
    if isinstance(event, ShrinkStarted):
        limit = format_duration(event.time_limit)
        echo_progress(f"{event.name}: shrinking the plan for up to {limit}")
