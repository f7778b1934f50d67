"""`weaklink chaos` and `weaklink fuzz`: run tests for a fixed time and shrink the failures."""

from __future__ import annotations

import shlex
import sys
from collections.abc import Collection, Mapping, Sequence
from itertools import groupby
from pathlib import Path

from msgspec.structs import replace

from weaklink.harness.analysis.event_coverage import EventCoverage
from weaklink.harness.base.durations import SECOND, format_duration
from weaklink.harness.base.exit_codes import EXIT_FAILED
from weaklink.harness.base.log import is_verbose
from weaklink.harness.base.run_notes import NoteCode, RunNote
from weaklink.harness.base.text import join_with_conjunction, pluralize, sanitize_line
from weaklink.harness.cli import summary
from weaklink.harness.cli.layout import format_block, format_exit_counts, format_fields
from weaklink.harness.cli.matrix_summary import print_matrix_summary
from weaklink.harness.cli.progress import LineTimer
from weaklink.harness.cli.terminal import echo, echo_progress
from weaklink.harness.interfaces.driver_kind import DriverMode
from weaklink.harness.plan.lookup import name_plan_file
from weaklink.harness.results.repro_command import executable_name, format_accept_command
from weaklink.harness.results.run_result import RunResult
from weaklink.harness.results.triage import NOT_RUN, TriageReport, format_day_and_time
from weaklink.harness.search.campaign import CampaignOptions
from weaklink.harness.search.campaign_result import (
    CampaignResult,
    RandomizedSettings,
    UnknownReason,
)
from weaklink.harness.search.chaos import chaos_search
from weaklink.harness.search.events import (
    CampaignProgress,
    CampaignStarted,
    FailureFound,
    Search,
    SearchEvent,
    SearchFinished,
    SearchNotice,
    ShrinkStarted,
    run_search,
)
from weaklink.harness.search.failures import FailedRuns
from weaklink.harness.search.fuzz import fuzz_search
from weaklink.harness.search.time_budget import MAX_SHRINK_TIME_S
from weaklink.nemesis.recorded.overlaps import FaultPair

MAX_ITEMS_SHOWN = 3  # Truncates lists in the summary, such as the reasons for unknown verdicts.


def run_chaos(names: Sequence[str], options: CampaignOptions) -> int:
    """Run the plans in rotation with new seeds, print the findings, and return the exit code."""
    return _run_and_print(chaos_search(names, options), options)


def run_fuzz(names: Sequence[str], options: CampaignOptions) -> int:
    """Run randomly generated plans, print the findings, and return the exit code."""
    return _run_and_print(fuzz_search(names, options), options)


def _run_and_print(search: Search[CampaignResult], options: CampaignOptions) -> int:
    timer = LineTimer()

    def on_event(event: SearchEvent) -> None:
        is_progress_in_pipe = isinstance(event, CampaignProgress) and not sys.stderr.isatty()
        if not is_progress_in_pipe or timer.restart_if_due():
            print_event(options, event)

    return run_search(search, on_event).exit_code


def print_event(options: CampaignOptions, event: SearchEvent) -> None:
    """Print an event of `chaos` or `fuzz`."""
    match event:
        case SearchNotice(message):
            echo_progress(message)
        case CampaignStarted(description, seed, has_standard_test=True) if options.max_time:
            echo_progress(_format_live_schedule(options, description, seed))
        case CampaignStarted(description, seed) if options.max_time:
            duration = format_duration(options.max_time)
            echo_progress(f"{description}, seeds from {seed}, for {duration}")
        case CampaignStarted(description, seed):
            echo_progress(f"{description}, seed {seed}")
        case FailureFound(plan, run, settings):
            if settings:
                text = f"random settings of this run: {_format_common_settings([settings])}"
                run = replace(run, notes=(*run.notes, RunNote(NoteCode.RANDOM_SETTINGS, text)))
            summary.print_run_summary(run, plan, more_follows=True)
        case ShrinkStarted(name, time_limit):
            duration = format_duration(time_limit)
            echo_progress(f"{name}: shrinking the plan for up to {duration}", err=True)
        case CampaignProgress():
            echo_progress(_format_progress(event), err=True)
        case SearchFinished(result):
            _print_result(result, options)


def _format_live_schedule(options: CampaignOptions, description: str, seed: int) -> str:
    """Format what a search that begins with the standard test runs, and how long it may take."""
    scope = "more" if options.has_default_time else "in all"
    overtime = min(options.max_time, MAX_SHRINK_TIME_S[DriverMode.LIVE] * SECOND)
    return (
        "running the standard test, and then plans with random faults, "
        f"for {format_duration(options.max_time)} {scope} ({description}, first seed {seed})\n"
        "  The last run may end after that time, and shrinking a failure may add up to "
        f"{format_duration(overtime)}."
    )


def _format_progress(progress: CampaignProgress) -> str:
    parts = []
    if progress.exit_codes:
        parts.append(f"runs so far: {format_exit_counts(progress.exit_codes)}")
    if progress.episode_rate:
        parts.append(progress.episode_rate.describe())
    if progress.episode:
        parts.append(f"now running {sanitize_line(progress.episode)}")
    return "; ".join(parts)


def _print_result(result: CampaignResult, options: CampaignOptions) -> None:
    if result.triage is None:
        return
    for matrix in result.matrices:
        print_matrix_summary(matrix)
    retried = set(result.retried) - result.accepted.keys()
    paragraphs = _format_statistics(result) if is_verbose() else []
    new, earlier = _format_failure_groups(result.triage, result.failures, retried)
    paragraphs += earlier
    paragraphs += map(_format_accepted_runs, result.accepted.values())
    for entry in result.triage.obsolete_acceptances:
        heading = f"obsolete acceptance: {sanitize_line(entry.signature)}"
        paragraphs.append(format_block(heading, [sanitize_line(entry.advice)]) + "\n")
    paragraphs += map(_format_unknown_reason, result.unknown_reasons[:MAX_ITEMS_SHOWN])
    if not (options.fail_fast and result.failures):
        paragraphs += _format_untested(result)
    if result.episode_rate:
        paragraphs.append(result.episode_rate.describe())
    gaps = ["\n".join(gap.format_lines()) for gap in result.gaps]
    failed_plans = () if result.passed else result.failed_plan_files
    acceptance = format_accept_lines(failed_plans, options.overrides.results_dir)
    if result.exit_code == EXIT_FAILED:  # The output ends with the findings.
        summary.print_totals(result.runs, [*paragraphs, *gaps])
        echo("\n".join([*acceptance, "", *new]).rstrip())
        return
    summary.print_totals(result.runs, [*new, *paragraphs])
    for gap in gaps:
        echo(gap, color="yellow")
    for line in acceptance:
        echo(line)


def format_accept_lines(plan_files: Sequence[Path], results_dir: Path) -> list[str]:
    """Return the command that accepts the failures, and the plans for it if there are several."""
    names = [name_plan_file(file) for file in plan_files]
    if not names:
        return []
    command = format_accept_command(names[0] if len(names) == 1 else "PLAN", results_dir)
    lines = [f"Accept: {command} [--signature TEXT]"]
    if len(names) > 1:
        lines.append(f"  for each PLAN of: {shlex.join(names)}")
    return lines


def _format_statistics(result: CampaignResult) -> list[str]:
    """Format what a campaign covered and where its time went, followed by a blank line."""
    paragraphs = [
        _format_event_coverage(system, coverage)
        for system, coverage in result.event_coverage.items()
    ]
    for system, times in result.recovery_times.items():
        paragraphs.append(f"recovery of {system}, which paces the faults: {times.describe()}")
    if result.fault_runs:
        counts = ", ".join(f"{name} {count:,}" for name, count in result.fault_runs.items())
        paragraphs.append(f"runs with each fault: {counts}")
    if result.missing_fault_pairs is not None:
        paragraphs.append(_format_missing_pairs(result.missing_fault_pairs))
    if result.time_use:
        paragraphs.append(result.time_use.describe())
    return [*paragraphs, ""] if paragraphs else []


def _format_untested(result: CampaignResult) -> list[str]:
    """Return a line for each kind of thing that no run of a campaign tested."""
    lines = list(result.untested)
    missed = []
    if pairs := result.missing_fault_pairs:
        missed.append(f"{pluralize(len(pairs), 'pair')} of faults at the same time")
    for system, coverage in result.event_coverage.items():
        if events := coverage.missed_events:
            total = len(events) + len(coverage.hit_events)
            missed.append(
                "faults at the moment of a message, a disk write or a change of role "
                f"({len(events):,} of the {total:,} kinds in {system})"
            )
    if missed:
        lines.append(
            f"not tested: {'; '.join(missed)}. A longer --max-time tries more, and -v has details."
        )
    return [*lines, *summary.format_uncovered_assertions(result.assertion_coverage)]


def _format_failure_groups(
    triage: TriageReport, failures: Mapping[str, FailedRuns], retried: Collection[str]
) -> tuple[list[str], list[str]]:
    """Format a paragraph for each distinct failure, for the summary of a campaign.

    A campaign is one invocation of `fuzz` or `chaos`. A failure is included if it has just
    occurred, if its saved plans were rerun, or if its status has just changed.

    Args:
        triage: All known failures. The paragraphs follow the order and wording of the triage page.
        failures: The failed runs of this campaign, by failure signature.
        retried: The signatures of the failures whose saved plans were rerun.

    Returns:
        The paragraphs of the failures that have just occurred, and those of the others.
    """
    occurred: list[str] = []
    others: list[str] = []
    for group in triage.groups:
        failed_runs = failures.get(group.signature)
        latest = group.statuses[-1]
        previous = group.statuses[-2] if len(group.statuses) > 1 else latest
        state_changed = not latest.runs and group.state not in (previous.state, NOT_RUN)
        if not (failed_runs or state_changed or group.signature in retried):
            continue

        fields = {"History": group.explanation, "Issue": group.link}
        if group.origin and group.origin.last_passed:
            fields["Builds"] = str(group.origin)
        if failed_runs and failed_runs.shrink_result:
            fields["Shrunk"] = failed_runs.shrink_result.summary
        elif failed_runs and (failed_runs.needs_shrinking or failed_runs.was_shrinking_tried):
            command = shlex.join([executable_name(), "shrink", str(failed_runs.runs[0].directory)])
            if failed_runs.needs_shrinking:
                fields["Shrunk"] = f"not yet; run `{command}`"
            elif failed_runs.shrinking_timed_out:
                fields["Shrunk"] = f"time ran out; to try for longer, run `{command}`"
            else:
                fields["Shrunk"] = (
                    f"no smaller failing plan was found; to try again, run `{command}`"
                )
        if failed_runs:
            fields |= {
                "Graph": str(group.plot.with_suffix(".svg")) if group.plot else "",
                "Report": str(group.report or group.run_dir or ""),
                "Failure": str(group.failure_report or ""),
                **summary.list_guest_commands(group.run_dir, group.reproduce),
                "Reproduce": group.reproduce,
            }
        heading = f"{group.state}: {group.summary}"
        if latest.runs and not failed_runs:  # An earlier command of this session has seen it.
            heading = f"not seen in this search: {group.summary}"
            fields["History"] = (
                f"Seen in {pluralize(group.runs, 'earlier run')}, "
                f"last on {format_day_and_time(group.last_seen)}."
            )
        paragraphs = occurred if failed_runs else others
        paragraphs.append(format_block(heading, format_fields(fields)) + "\n")
    return occurred, others


def _format_accepted_runs(runs: Sequence[RunResult]) -> str:
    first = runs[0]
    fields = {
        "Reason": sanitize_line(first.accepted_reason),
        "Directory": str(first.directory or ""),
        "Reproduce": first.reproduce,
    }
    heading = f"accepted: {sanitize_line(first.summary)}"
    return format_block(heading, format_fields(fields)) + "\n"


def _format_unknown_reason(reason: UnknownReason) -> str:
    common = _format_common_settings(reason.runs)
    suffix = f" (random settings: {common})" if common else ""
    heading = f"unknown verdict in {pluralize(len(reason.runs), 'run')}: {reason.message}{suffix}"
    return format_block(
        heading, [*reason.remedy.splitlines(), *format_fields({"Reproduce": reason.reproduce})]
    )


def _format_common_settings(runs: Sequence[RandomizedSettings]) -> str:
    """Format the randomized settings that all `runs` have in common, with the values they took.

    >>> runs = [{"batch": 8, "nodes": 2, "ping": "9ms"}, {"batch": 2, "nodes": 2}]
    >>> _format_common_settings(runs)
    'batch 8 or 2, nodes 2'
    """
    names = [name for name in runs[0] if all(name in run for run in runs)]
    values = {name: list(dict.fromkeys(str(run[name]) for run in runs)) for name in names}
    for choices in values.values():
        if len(choices) > MAX_ITEMS_SHOWN:
            choices[MAX_ITEMS_SHOWN:] = ["others"]
    return ", ".join(f"{name} {' or '.join(choices)}" for name, choices in values.items())


def _format_missing_pairs(pairs: Sequence[FaultPair]) -> str:
    if not pairs:
        return "every pair of tolerated faults overlapped"
    lines = [
        f"{first} with {', '.join(second for _, second in group)}"
        for first, group in groupby(pairs, key=lambda pair: pair[0])
    ]
    subject = f"{pluralize(len(pairs), 'pair')} of tolerated faults"
    return format_block(f"{subject} never overlapped; a longer --max-time tries more", lines)


def _format_event_coverage(system: str, coverage: EventCoverage) -> str:
    missed = coverage.missed_events
    hit_count = len(coverage.hit_events)
    heading = (
        f"coverage of {system}: faults hit {hit_count:,} of "
        f"{pluralize(hit_count + len(missed), 'event')}, in "
        f"{pluralize(coverage.combinations, 'combination')} of event, role and fault"
    )
    if not missed:
        return heading
    shown = [f"`{event}`" for event in missed[:MAX_ITEMS_SHOWN]]
    if len(missed) > MAX_ITEMS_SHOWN:
        shown.append(f"{len(missed) - MAX_ITEMS_SHOWN:,} more")
    return format_block(heading, [f"not hit yet: {join_with_conjunction(shown, 'and')}"])
