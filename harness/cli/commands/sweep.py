"""`weaklink sweep`: inject each kind of fault at each step of an application."""

from __future__ import annotations

from functools import partial

from weaklink.harness.base.exit_codes import EXIT_OK
from weaklink.harness.cli import summary
from weaklink.harness.cli.terminal import echo, echo_progress
from weaklink.harness.history.formatting import pluralize
from weaklink.harness.search.campaign import CampaignOptions
from weaklink.harness.search.events import (
    CampaignStarted,
    FailureFound,
    SearchEvent,
    SearchFinished,
    SearchNotice,
    run_search,
)
from weaklink.harness.search.sweep import (
    CaseFinished,
    StepsRecorded,
    SweepOptions,
    sweep_search,
)
from weaklink.harness.search.sweep_result import SweepResult


def run_sweep(name: str, options: CampaignOptions, sweep: SweepOptions) -> int:
    """Sweep the plan `name`, print the coverage, and return the exit code."""
    search = sweep_search(name, options, sweep)
    result: SweepResult = run_search(search, partial(_print_event, list_only=sweep.list_only))
    return EXIT_OK if sweep.list_only and result.cases else result.exit_code


def _print_event(event: SearchEvent, *, list_only: bool) -> None:
    match event:
        case SearchNotice(message):
            echo_progress(message)
        case CampaignStarted(description, seed):
            echo_progress(f"{description}, seed {seed}")
        case StepsRecorded(steps, cases):
            echo_progress(f"found {pluralize(steps, 'step')}: {pluralize(cases, 'fault')} to try")
        case CaseFinished(case, done, total):
            echo_progress(f"[{done}/{total}] {case.status}: {case.description}", err=True)
        case FailureFound(plan, run):
            summary.print_run_summary(run, plan, more_follows=True)
        case SearchFinished(result) if list_only and result.cases:
            for case in result.cases:
                echo(f"{case.fault.effect:<20}{case.description}")
            for note in result.notes:
                echo_progress(f"note: {note}", err=True)
        case SearchFinished(result):
            _print_result(result)


def _print_result(result: SweepResult) -> None:
    if result.recording and result.recording.exit_code != EXIT_OK:
        echo("No fault was tried, because the plan does not pass without faults.")
    elif result.recording:
        echo(result.summary)
    if result.page:
        echo(f"Coverage: {result.page}")
