"""`weaklink sweep`: inject each kind of fault at each step of an application."""

from __future__ import annotations

from collections.abc import Callable
from functools import partial
from pathlib import Path

from msgspec.structs import replace

from weaklink.apps.codes import AppGapCode
from weaklink.apps.compose.compose_plan import TRIAL_NOTICE, is_compose_file
from weaklink.apps.plan_sections import get_session
from weaklink.apps.sweep.events import CaseFinished, FindingsConfirmed, StepsRecorded, SweepProgress
from weaklink.apps.sweep.options import SweepOptions
from weaklink.apps.sweep.report.finding_text import format_bug, group_by_request
from weaklink.apps.sweep.result import SweepResult
from weaklink.apps.sweep.scenario.browser_prompt import prompt_for_browser
from weaklink.apps.sweep.search import sweep_search
from weaklink.harness.base.errors import UserError
from weaklink.harness.base.exit_codes import EXIT_OK
from weaklink.harness.base.log import LOGGER
from weaklink.harness.base.text import pluralize
from weaklink.harness.cli import summary
from weaklink.harness.cli.terminal import echo, echo_progress
from weaklink.harness.plan.schema import Plan
from weaklink.harness.results.repro_command import format_accept_command
from weaklink.harness.search.campaign import CampaignOptions
from weaklink.harness.search.events import (
    CampaignStarted,
    FailureFound,
    SearchEvent,
    SearchFinished,
    SearchNotice,
    run_search,
)

FINDING_PREFIX = "found in"  # Starts the line that announces a finding in a request.


def run_sweep(name: str, options: CampaignOptions, sweep: SweepOptions) -> int:
    """Sweep the plan `name`, print its findings, and return the exit code."""
    print_event = partial(_print_event, list_only=sweep.list_only)
    if not sweep.is_interactive:
        return _run_and_print(name, options, sweep, print_event)
    _check_interactive_options(options, sweep)
    with prompt_for_browser(partial(echo, err=True)) as prompt:

        def print_unless_prompting(event: SearchEvent) -> None:
            if not (isinstance(event, SweepProgress) and prompt.is_shown.is_set()):
                print_event(event)

        sweep = replace(sweep, command=prompt.command)
        return _run_and_print(name, options, sweep, print_unless_prompting)


def _check_interactive_options(options: CampaignOptions, sweep: SweepOptions) -> None:
    if sweep.command:
        raise UserError("--interactive takes the place of a command: give only one of them")
    conflicts = {
        "--resume": sweep.resume,
        "--isolated": sweep.is_isolated,
        "--shard": options.executor.shard,
        "--dask-scheduler": options.executor.dask_scheduler,
    }
    for flag, value in conflicts.items():
        if value:
            raise UserError(
                f"--interactive cannot be combined with {flag}, which has to run the scenario "
                "again: omit it, or give a command after `--`"
            )


def _run_and_print(
    name: str,
    options: CampaignOptions,
    sweep: SweepOptions,
    print_event: Callable[[SearchEvent], None],
) -> int:
    if sweep.command and is_compose_file(Path(name)):
        echo(TRIAL_NOTICE)
    search = sweep_search(name, options, sweep)
    result: SweepResult = run_search(search, print_event)
    if not sweep.list_only and any(finding.fails_sweep for finding in result.findings):
        command = format_accept_command(name, result.results_dir)
        echo(f"Accept: {command} [--request TEXT] [--outcome NAME]")
    return EXIT_OK if sweep.list_only and result.cases else result.exit_code


def _print_event(event: SearchEvent, *, list_only: bool) -> None:
    match event:
        case SearchNotice(message):
            echo_progress(message)
        case CampaignStarted(description, seed):
            echo_progress(f"{description}, seed {seed}")
        case StepsRecorded(steps, cases):
            echo_progress(f"found {pluralize(steps, 'step')}: {pluralize(cases, 'fault')} to try")
        case CaseFinished(case):
            LOGGER.info("%s: %s", case.status, case.description)
        case SweepProgress():
            echo_progress(_format_progress(event), err=True)
        case FindingsConfirmed():
            _announce_findings(event)
        case FailureFound(plan, run) if _is_baseline_run(plan):
            summary.print_run_summary(run, plan, more_follows=True)
        case SearchFinished(result) if list_only and result.cases:
            _print_case_list(result)
        case SearchFinished(result):
            _print_result(result)


def _is_baseline_run(plan: Plan) -> bool:
    """Return whether a run has no fault, and examines no single request."""
    return not plan.nemesis and not ((session := get_session(plan)) and session.request)


def _announce_findings(event: FindingsConfirmed) -> None:
    for section in group_by_request(event.findings, ()):
        for bug in section.new:
            title = f"{FINDING_PREFIX} {section.label}" if section.label else "found"
            echo_progress(f"{title}: " + "\n".join(format_bug(bug)), err=True)


def _print_case_list(result: SweepResult) -> None:
    """Print the cases for `--list`, and everything else on standard error."""
    for case in result.cases:
        echo(f"{case.fault.effect:<20}{case.description}")
    for request in result.requests:
        effects = ", ".join(request.normal) or "no observed effects"
        echo_progress(f"{request.title} normally: {effects}", err=True)
    for note in result.notes:
        echo_progress(f"note: {note}", err=True)
    for gap in result.untested:
        echo_progress(f"not tested: {gap.message}", err=True)
    for gap in result.gaps:
        if gap.code not in (AppGapCode.CASES_NOT_RUN, AppGapCode.NO_FAULT_INJECTED):
            echo(f"possible gap: {gap.message} [{gap.code}]\n  {gap.remedy}", err=True)


def _format_progress(progress: SweepProgress) -> str:
    minutes, seconds = divmod(round(progress.elapsed_s), 60)
    text = {
        "recording": "recording the start-up, the scenario and the idle system",
        "learning": f"{progress.done} of {pluralize(progress.total, 'request')} learned",
        "trying": f"{progress.done} of {pluralize(progress.total, 'case')} done",
    }[progress.phase]
    if progress.remaining_s is not None:
        goal = "until the first fault" if progress.phase == "learning" else "left"
        text += f", about {max(1, round(progress.remaining_s / 60))} min {goal}"
    return f"[{minutes}:{seconds:02}] {text}"


def _print_result(result: SweepResult) -> None:
    if result.recording is None:
        echo("No fault was tried, because the recording was not completed.")
    elif result.recording.exit_code != EXIT_OK:
        echo("No fault was tried, because the plan does not pass without faults.")
    else:
        echo(f"\n{result.summary}")
    if result.page:
        echo(f"Report: {result.page}")
