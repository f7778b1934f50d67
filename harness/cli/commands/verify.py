"""`weaklink verify`: decide whether the failure of a run is fixed in the current build."""

from __future__ import annotations

import sys
from collections import Counter
from pathlib import Path

from msgspec.structs import replace

from weaklink.checker.interface import Verdict
from weaklink.harness.base.durations import format_duration
from weaklink.harness.base.errors import UserError
from weaklink.harness.base.exit_codes import (
    EXIT_CANNOT_TELL,
    EXIT_ERROR,
    EXIT_FAILED,
    EXIT_OK,
    EXIT_UNKNOWN,
)
from weaklink.harness.base.log import log_warning
from weaklink.harness.base.text import join_truncated, pluralize, sanitize_line
from weaklink.harness.check.episode_verdicts import NO_FAILOVER
from weaklink.harness.cli import summary
from weaklink.harness.cli.commands.verify_findings import (
    VisitsPrinter,
    describe_passes,
    describe_rate,
    repeat_with_progress,
)
from weaklink.harness.cli.layout import STATUS_COLORS, format_block, format_fields
from weaklink.harness.cli.progress import LineTimer
from weaklink.harness.cli.terminal import echo, echo_progress
from weaklink.harness.report.text.estimates import format_confidence, format_estimate
from weaklink.harness.results.lookup import find_run_directory
from weaklink.harness.results.program_build import ProgramBuild
from weaklink.harness.results.repro_command import format_shrink_command
from weaklink.harness.run.build_identity import has_unchanged_programs
from weaklink.harness.search.campaign import CampaignOptions
from weaklink.harness.search.edited_system import find_edited_system
from weaklink.harness.search.events import CampaignProgress, SearchEvent, run_search
from weaklink.harness.search.failed_visits import WANTED_FAILURES, FailedTest, load_failed_test
from weaklink.harness.search.failures import find_run_scope
from weaklink.harness.search.verify import (
    FixVerdict,
    SavedFailure,
    UnusableBuildError,
    VerifyProgress,
    VerifyResult,
    load_saved_failure,
    require_system_options,
    run_build_command,
    verify_search,
)
from weaklink.harness.search.verify_visits import (
    FindingCheck,
    VisitsResult,
    estimate_time_s,
    mark_interrupted,
    prefers_visits,
    verify_visits,
)

MANY_RUNS = 100  # If a fix needs more, the plan is worth shrinking for longer.
_EXIT_CODES: dict[FixVerdict | None, int] = {
    FixVerdict.FIXED: EXIT_OK,
    FixVerdict.STILL_FAILING: EXIT_FAILED,
    FixVerdict.MACHINE_ERROR: EXIT_ERROR,
}
# Of several findings, the one whose exit code comes first here decides.
_PRECEDENCE = (EXIT_FAILED, EXIT_ERROR, EXIT_CANNOT_TELL, EXIT_OK)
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
    require_system_options(options.overrides)
    test = load_failed_test(run_dir)
    failure = None  # Only its visit can show a missing failover again.
    if test is None or test.has_violation:
        failure = load_saved_failure(run_dir, options.overrides)
        if not (test and any(test.list_failure_counts())):  # It may be a rerun, or a shrunk run.
            test = load_failed_test(failure.run_dir)
    title = str(failure.signature) if failure else NO_FAILOVER.name
    if build_command and (status := run_build_command(build_command)):
        reason = f"the build command exited with {status}"
        return _print_verdict(title, EXIT_CANNOT_TELL, {"Reason": reason})
    options = _add_edited_system(failure.run_dir if failure else run_dir, options)
    try:
        return _verify_quickest(test, failure, options)
    except UnusableBuildError as error:
        echo(str(error), err=True)
        reason = "the plan cannot be loaded with this build"
        return _print_verdict(title, EXIT_CANNOT_TELL, {"Reason": reason})


def _add_edited_system(run_dir: Path, options: CampaignOptions) -> CampaignOptions:
    """Return the options with the `system` of the run's plan file, if the user has changed that."""
    try:
        edited = find_edited_system(run_dir)
    except UserError as error:  # An old commit may have an invalid file, which must not abort.
        log_warning(f"the saved plan is used unchanged, because of this error: {error}")
        return options
    if edited is None:
        return options
    keys = join_truncated([f"`{key}`" for key in edited.keys])
    echo_progress(sanitize_line(f"Using the changes to the system in {edited.plan_file}: {keys}"))
    set_options = (edited.assignment, *options.overrides.set_options)
    return replace(options, overrides=replace(options.overrides, set_options=set_options))


def _verify_quickest(
    test: FailedTest | None, failure: SavedFailure | None, options: CampaignOptions
) -> int:
    """Repeat the visits of a test or the plan of its failure, whichever needs fewer trials."""
    if test is None:
        assert failure is not None
        return _print_plan_result(failure, _verify_plan(failure, options), options)
    has_shrunk_plan = failure is not None and failure.has_measured_shrunk_plan
    recurred = set() if has_shrunk_plan else _complete_counts(test, options)
    if failure and not (recurred or prefers_visits(test, failure)):
        result = _verify_plan(failure, options)
        if result.verdict is not FixVerdict.TOO_LONG or has_shrunk_plan:
            return _print_plan_result(failure, result, options)
    return _verify_findings(test, options, recurred)


def _complete_counts(test: FailedTest, options: CampaignOptions) -> set[int]:
    """Repeat the visits that lack failures, if the build that failed is still there.

    Returns:
        The numbers of the findings that have now recurred.
    """
    if options.overrides.set_options or not has_unchanged_programs(test.build):
        return set()
    before = _count_recurrences(test)
    if min(test.list_failure_counts()) >= WANTED_FAILURES:
        return set()
    echo_progress(
        "The files that the plan names have not changed, so this first measures the failure"
    )
    repeat_with_progress(test, may_be_fixed=True)
    return set(_count_recurrences(test) - before)


def _count_recurrences(test: FailedTest) -> Counter[int]:
    """Return how often each finding has recurred in any visit, by its number."""
    counts = Counter[int]()
    for visit in test.visits:
        counts.update({number: visit.count_failed(number) for number in visit.findings})
    return counts


def _verify_findings(test: FailedTest, options: CampaignOptions, recurred: set[int]) -> int:
    """Print a verdict for each finding of a test, and return the exit code of them all."""
    scope = next(filter(None, map(find_run_scope, test.run_dirs)), None)
    search = verify_visits(test, options, scope, recurred)
    printer = VisitsPrinter()
    try:
        result: VisitsResult = run_search(search, printer.print_event)
    except KeyboardInterrupt:
        if printer.result:
            _print_findings(test, mark_interrupted(printer.result), options)
        raise
    return _print_findings(test, result, options)


def _print_findings(test: FailedTest, result: VisitsResult, options: CampaignOptions) -> int:
    for plan, outcome in result.deciding_runs:
        summary.print_run_summary(outcome, plan, more_follows=True)
    exit_codes = []
    for check in result.checks:
        fields = _explain_check(test, check, options)
        if check.has_test_passed and check.verdict is not FixVerdict.FIXED:
            fields["So far"] = "the test that failed has now passed once"
        if check is result.checks[-1]:
            fields["Build"] = _describe_build(result.build, test.build)
        title = f"{check.number}. {check.finding.symptom.name} in {check.visit.label}"
        exit_codes.append(_print_verdict(title, _get_exit_code(check.verdict), fields))
    return min(exit_codes, key=_PRECEDENCE.index)


def _verify_plan(failure: SavedFailure, options: CampaignOptions) -> VerifyResult:
    return run_search(verify_search(failure, options), _ProgressPrinter(failure).print_event)


def _print_plan_result(
    failure: SavedFailure, result: VerifyResult, options: CampaignOptions
) -> int:
    if result.deciding_run:
        plan, outcome = result.deciding_run
        summary.print_run_summary(outcome, plan, more_follows=True)
    fields = _explain_result(failure, result, options)
    fields["Build"] = _describe_build(result.build, failure.build)
    return _print_verdict(str(failure.signature), _get_exit_code(result.verdict), fields)


def _get_exit_code(verdict: FixVerdict | None) -> int:
    return _EXIT_CODES.get(verdict, EXIT_CANNOT_TELL)


def _describe_build(build: ProgramBuild, failed_build: ProgramBuild) -> str:
    if build.has_same_programs(failed_build):
        return f"{build}; the same checksum as at the failure"
    if build.has_other_programs(failed_build):
        return f"{build}; the program has changed since the failure"
    return str(build)


class _ProgressPrinter:
    """Prints what is needed, and then the progress: every few seconds, or each minute in a pipe."""

    def __init__(self, failure: SavedFailure) -> None:
        self._failure = failure
        self._timer = LineTimer()
        self._progress: VerifyProgress | None = None

    def print_event(self, event: SearchEvent) -> None:
        if isinstance(event, VerifyProgress):
            if self._progress is None:
                self._print_goal(event)
            self._progress = event
        elif isinstance(event, CampaignProgress) and self._progress:
            if sys.stderr.isatty() or self._timer.restart_if_due():
                text = _describe_progress(self._progress)
                if time_left_s := self._progress.time_left_s:
                    text += f"; {format_estimate(time_left_s)} left"
                echo_progress(text, err=True)

    def _print_goal(self, progress: VerifyProgress) -> None:
        failure = self._failure
        echo_progress(f"{failure.plan_file} {_describe_goal(failure, progress)}")
        if progress.needed > MANY_RUNS:
            echo_progress(f"To need fewer, {_advise_measuring(failure.run_dir)}.")


def _describe_goal(failure: SavedFailure, progress: VerifyProgress) -> str:
    runs = pluralize(progress.needed, "passing run")
    text = f"failed in {failure.rate}, so a fix needs {runs}"
    if failure.rate.failed == 1:
        text = f"has failed only once, so the bug may be rare, and a fix needs {runs}"
    if progress.time_left_s:
        text += f", which take {format_estimate(progress.time_left_s)}"
    return text


def _advise_measuring(run_dir: Path) -> str:
    command = format_shrink_command(run_dir)
    return f"run `{command}` without the fix, to find a plan that fails more often"


def _describe_progress(progress: VerifyProgress) -> str:
    confidence = format_confidence(progress.chance)
    text = f"{progress.passed:,} of {progress.needed:,} runs passed, {confidence}"
    if progress.original_needed:
        text += f"; {progress.original_passed} of {progress.original_needed} of the original plan"
    return text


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
        case FixVerdict.TOO_LONG:
            goal = f"the plan {_describe_goal(failure, result.progress)}"
            return _explain_refusal(goal, failure.run_dir, options)
    return _explain_interruption(result.verdict, evidence, options)


def _explain_check(
    test: FailedTest, check: FindingCheck, options: CampaignOptions
) -> dict[str, str]:
    rate = describe_rate(check)
    match check.verdict:
        case FixVerdict.FIXED:
            outcome = "now passes" if check.has_test_passed else "now has only other findings"
            return {
                "Before": f"recurred in {rate}",
                "Now": f"{describe_passes(check)}; the test that failed {outcome}",
            }
        case FixVerdict.STILL_FAILING if check.has_other_signature:
            return {
                "Reason": "the same symptom occurred in another form, as the run above shows",
                "Next": "it may have a second cause; fix that too, and repeat this command",
            }
        case FixVerdict.OTHER_FAILURE if check.obstacle:
            name = sanitize_line(check.obstacle.symptom.name)
            return {
                "Reason": f"a new finding ({name}) may hide this one, or share its cause",
                "So far": describe_passes(check),
                "Next": "fix the new finding too. If your edit did not cause it, you can instead "
                "undo the edit, run the whole test, and redo the edit",
            }
        case FixVerdict.STILL_FAILING if check.passed_visits:
            visits = pluralize(check.passed_visits, "passing visit")
            return {"Reason": f"it occurred again, after at least {visits}"}
        case FixVerdict.STILL_FAILING:
            return {"Reason": "it occurred again"}
        case FixVerdict.NOT_MEASURED if check.visit.counts.row.decided:
            reason = f"before the fix it recurred in {rate}, so passes would prove nothing"
            if check.finding.verdict is not Verdict.INVALID:  # Only a violation can be shrunk.
                return {"Reason": reason}
            return {"Reason": reason, "Next": _advise_measuring(check.visit.run_dir)}
        case FixVerdict.NOT_MEASURED:
            return {
                "Reason": "how often it fails was not measured before the fix",
                "Next": "undo the fix, run this command once, and then redo the fix",
            }
        case FixVerdict.TOO_LONG:
            goal = (
                f"it recurred in {rate}, so a fix needs "
                f"{pluralize(check.needed_visits, 'passing visit')}, which take "
                f"{format_estimate(estimate_time_s(test, [check]))}"
            )
            fields = _explain_refusal(goal, check.visit.run_dir, options)
            if check.visit.lacks_repetitions(check.number):
                fields["Next"] = (
                    "raise --max-time, or run this command once without the fix, to measure more "
                    "visits"
                )
            return fields
    return _explain_interruption(check.verdict, describe_passes(check), options)


def _explain_refusal(goal: str, run_dir: Path, options: CampaignOptions) -> dict[str, str]:
    limit = format_duration(options.max_time)
    return {
        "Reason": f"{goal}; that does not fit into --max-time ({limit})",
        "Next": f"raise --max-time, or {_advise_measuring(run_dir)}",
    }


def _explain_interruption(
    verdict: FixVerdict | None, evidence: str, options: CampaignOptions
) -> dict[str, str]:
    match verdict:
        case FixVerdict.MACHINE_ERROR:
            return {"Reason": "the run above has an error that any other build would have too"}
        case FixVerdict.OTHER_FAILURE:
            reason = "the run above has a new failure, which may hide this one or share its cause"
        case FixVerdict.NO_VERDICTS:
            reason = "too many runs neither passed nor showed this failure, like the one above"
        case FixVerdict.INTERRUPTED:
            reason = "the command was interrupted"
        case _:
            reason = f"--max-time ({format_duration(options.max_time)}) was too short"
    return {"Reason": reason, "So far": evidence}


def _print_verdict(title: str, exit_code: int, fields: dict[str, str]) -> int:
    heading = f"{_LABELS[exit_code]}  {sanitize_line(title)}"
    color = STATUS_COLORS.get(exit_code, STATUS_COLORS[EXIT_UNKNOWN])
    echo(format_block(heading, format_fields(fields)), color=color)
    return exit_code
