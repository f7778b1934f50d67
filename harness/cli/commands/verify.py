"""`weaklink verify`: decide whether the failure of a run is fixed in the current build."""

from __future__ import annotations

import math
import shlex
import sys
import time

from weaklink.harness.base.durations import format_duration
from weaklink.harness.base.exit_codes import (
    EXIT_CANNOT_TELL,
    EXIT_ERROR,
    EXIT_FAILED,
    EXIT_OK,
    EXIT_UNKNOWN,
)
from weaklink.harness.base.text import pluralize, sanitize_line
from weaklink.harness.cli import summary
from weaklink.harness.cli.layout import STATUS_COLORS, format_block, format_fields
from weaklink.harness.cli.progress import LineTimer
from weaklink.harness.cli.terminal import echo, echo_progress
from weaklink.harness.results.lookup import find_run_directory
from weaklink.harness.results.repro_command import executable_name
from weaklink.harness.search.campaign import CampaignOptions
from weaklink.harness.search.events import CampaignProgress, SearchEvent, run_search
from weaklink.harness.search.verify import (
    FixVerdict,
    SavedFailure,
    UnusableBuildError,
    VerifyProgress,
    VerifyResult,
    load_saved_failure,
    run_build_command,
    verify_search,
)

MANY_RUNS = 100  # If a fix needs more, the plan is worth shrinking for longer.
_EXIT_CODES = {
    FixVerdict.FIXED: EXIT_OK,
    FixVerdict.STILL_FAILING: EXIT_FAILED,
    FixVerdict.MACHINE_ERROR: EXIT_ERROR,
}
_LABELS = {
    EXIT_OK: "FIXED",
    EXIT_FAILED: "NOT FIXED",
    EXIT_CANNOT_TELL: "CANNOT TELL",
    EXIT_ERROR: "ERROR",
}


def run_verify(name: str, build_command: str | None, options: CampaignOptions) -> int:
    """Build the programs, repeat the failure of the run `name`, and return the exit code.

    Raises:
        UserError: If the run or an option is invalid. That must abort `git bisect run`, whereas a
            build that cannot be tested is skipped.
    """
    run_dir = find_run_directory(name, options.overrides.results_dir)
    failure = load_saved_failure(run_dir, options.overrides)
    if build_command and (status := run_build_command(build_command)):
        reason = f"the build command exited with {status}"
        return _print_verdict(failure, EXIT_CANNOT_TELL, {"Reason": reason})
    try:
        search = verify_search(failure, options)
    except UnusableBuildError as error:
        echo(str(error), err=True)
        reason = "the plan cannot be loaded with this build"
        return _print_verdict(failure, EXIT_CANNOT_TELL, {"Reason": reason})

    result: VerifyResult = run_search(search, _ProgressPrinter(failure).print_event)
    if result.deciding_run:
        plan, outcome = result.deciding_run
        summary.print_run_summary(outcome, plan, more_follows=True)
    fields = _explain_result(failure, result, options)
    fields["Build"] = str(result.build)
    if result.build.has_same_programs(failure.build):
        fields["Build"] += " (the programs of the run that failed)"
    return _print_verdict(failure, _EXIT_CODES.get(result.verdict, EXIT_CANNOT_TELL), fields)


class _ProgressPrinter:
    """Prints what is needed, and then the progress: every few seconds, or each minute in a pipe."""

    def __init__(self, failure: SavedFailure) -> None:
        self._failure = failure
        self._timer = LineTimer()
        self._progress: VerifyProgress | None = None
        self._started_s = time.monotonic()

    def print_event(self, event: SearchEvent) -> None:
        if isinstance(event, VerifyProgress):
            if self._progress is None:
                self._print_goal(event.needed)
            self._progress = event
        elif isinstance(event, CampaignProgress) and self._progress:
            if sys.stderr.isatty() or self._timer.restart_if_due():
                elapsed_s = time.monotonic() - self._started_s
                time_left = describe_time_left(self._progress, elapsed_s)
                echo_progress(_describe_progress(self._progress) + time_left, err=True)

    def _print_goal(self, needed: int) -> None:
        failure = self._failure
        echo_progress(
            f"{failure.plan_file} failed in {failure.rate}, so a fix needs "
            f"{pluralize(needed, 'passing run')}"
        )
        if needed > MANY_RUNS:
            command = shlex.join([executable_name(), "shrink", str(failure.run_dir)])
            chaos = shlex.join([executable_name(), "chaos", str(failure.plan_file)])
            echo_progress(
                f"To need fewer, first run `{command}` with the build that failed. If you have, "
                f"run `{chaos}` with it: a few runs cannot show how often a plan fails."
            )


def _describe_progress(progress: VerifyProgress) -> str:
    percent = math.floor(1000 * (1 - progress.chance)) / 10
    text = f"{progress.passed:,} of {progress.needed:,} runs passed, confidence {percent:g}%"
    if progress.original_needed:
        text += f"; {progress.original_passed} of {progress.original_needed} of the original plan"
    return text


def describe_time_left(progress: VerifyProgress, elapsed_s: float) -> str:
    """Return a clause on how long the remaining runs will take at this rate, or "".

    >>> describe_time_left(VerifyProgress(3, 39, 0.5, 0, 1), elapsed_s=40)
    '; about 8 min left'
    """
    remaining = progress.needed - progress.passed
    if not progress.passed or remaining <= 0:
        return ""
    minutes = math.ceil(elapsed_s / progress.passed * remaining / 60)
    return f"; about {minutes:,} min left"


def _explain_result(
    failure: SavedFailure, result: VerifyResult, options: CampaignOptions
) -> dict[str, str]:
    evidence = _describe_progress(result.progress)
    match result.verdict:
        case FixVerdict.FIXED:
            return {
                "Before": f"failed in {failure.rate}",
                "Now": evidence,
                "Triage": "unchanged until you repeat the search with this build",
            }
        case FixVerdict.STILL_FAILING:
            return {"Reason": f"it occurred again after {pluralize(result.run_count, 'run')}"}
        case FixVerdict.MACHINE_ERROR:
            return {"Reason": "the run above has an error that any other build would have too"}
        case FixVerdict.OTHER_FAILURE:
            reason = "the run above has another failure, which may hide this one or share its cause"
        case FixVerdict.NO_VERDICTS:
            reason = "too many runs neither passed nor showed this failure, like the one above"
        case FixVerdict.TOO_FEW_RUNS:
            reason = f"--max-time ({format_duration(options.max_time)}) was too short"
    return {"Reason": reason, "So far": evidence}


def _print_verdict(failure: SavedFailure, exit_code: int, fields: dict[str, str]) -> int:
    heading = f"{_LABELS[exit_code]}  {sanitize_line(str(failure.signature))}"
    color = STATUS_COLORS.get(exit_code, STATUS_COLORS[EXIT_UNKNOWN])
    echo(format_block(heading, format_fields(fields)), color=color)
    return exit_code
