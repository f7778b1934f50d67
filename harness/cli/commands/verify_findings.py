"""What `weaklink run` and `weaklink verify` print about repeating the visits of a failed test."""

from __future__ import annotations

import sys
from collections.abc import Sequence
from contextlib import ExitStack, suppress
from pathlib import Path

from weaklink.checker.interface import Verdict
from weaklink.harness.base.errors import WeaklinkError
from weaklink.harness.base.log import log_warning
from weaklink.harness.base.text import pluralize, sanitize_line
from weaklink.harness.cli.definitions.shared import DEFAULT_VERIFY_MINUTES
from weaklink.harness.cli.layout import format_fields, print_indented
from weaklink.harness.cli.progress import LineTimer, show_activity
from weaklink.harness.cli.terminal import echo_progress
from weaklink.harness.report.text.estimates import format_confidence, format_estimate
from weaklink.harness.results.repro_command import format_shrink_command, format_verify_command
from weaklink.harness.search.events import CampaignProgress, SearchEvent, SearchFinished
from weaklink.harness.search.failed_visits import (
    FailedTest,
    FailedVisit,
    choose_repeat_time_s,
    load_failed_test,
    repeat_failed_visits,
)
from weaklink.harness.search.verify import FixVerdict
from weaklink.harness.search.verify_visits import (
    FindingCheck,
    VisitsProgress,
    VisitsResult,
    estimate_time_s,
    list_checks,
    omit_slow_findings,
)


def repeat_with_progress(test: FailedTest, *, may_be_fixed: bool) -> None:
    """Measure how often the findings of a test recur. An error only leaves them unmeasured."""
    with ExitStack() as stack:

        def show(visit: FailedVisit, number: int) -> None:
            stack.close()
            failures = pluralize(visit.count_failed(number), "failure")
            text = f"  repeating {visit.label} for finding {number}: {failures} so far"
            stack.enter_context(show_activity(sanitize_line(text)))

        try:
            repeat_failed_visits(test, show, may_be_fixed=may_be_fixed)
        except (WeaklinkError, OSError) as error:
            log_warning(f"the failed visits could not be repeated: {error}")


def prepare_verify(run_dir: Path, *, prints_result: bool) -> None:
    """Measure how often the findings of a failed test recur, and print the `verify` command.

    The test already has its verdict, so an interrupt only ends the measurement.
    """
    try:
        test = load_failed_test(run_dir)
    except WeaklinkError:  # The summary has said if files are missing.
        return
    if test is None:
        return
    limit = format_estimate(choose_repeat_time_s(test))
    echo_progress(
        "\nThe test is over. `weaklink verify` needs to know how often each finding recurs, so\n"
        f"that is now measured, usually within {limit}. Do not change the program meanwhile.\n"
        "Ctrl-C skips this step.",
        err=not prints_result,
    )
    with suppress(KeyboardInterrupt):
        repeat_with_progress(test, may_be_fixed=False)
    if prints_result:
        print_indented(format_fields(_describe_next_step(test, run_dir)))


def _describe_next_step(test: FailedTest, run_dir: Path) -> dict[str, str]:
    checks = list_checks(test)
    command = format_verify_command(run_dir)
    measured = [check for check in checks if check.visit.counts.row.decided]
    rates = [
        f"finding {check.number} in {describe_rate(check)} of {check.visit.label}"
        for check in measured
    ]
    fields = {"Recurred": sanitize_line("; ".join(rates))}
    if len(measured) < len(checks):
        return fields | {
            "Measure": "not finished; before you fix a finding, run its `Again:` command",
            "Or": f"to measure all findings at once, run `{command}` before any fix",
        }
    omit_slow_findings(test, _list_open(checks), DEFAULT_VERIFY_MINUTES * 60)
    if quick := _list_open(checks):
        estimate = format_estimate(estimate_time_s(test, quick))
        fields["Verify"] = f"{command}  # after the fix; takes {estimate}"
    for check in checks:
        if check.verdict:
            fields[f"Finding {check.number}"] = _describe_obstacle(test, check)
    return fields


def _describe_obstacle(test: FailedTest, check: FindingCheck) -> str:
    """Say why `verify` will not decide on a finding, and what the user can do before the fix."""
    if check.verdict is FixVerdict.TOO_LONG:
        estimate = format_estimate(estimate_time_s(test, [check]))
        if check.visit.lacks_repetitions(check.number):
            return (
                f"`verify` would take {estimate}, because few visits were measured; "
                "run `weaklink verify` before the fix, to measure more"
            )
        obstacle = f"`verify` would take {estimate}, which exceeds its default --max-time"
    else:
        obstacle = "too rare for `verify` to confirm a fix"
    if check.finding.verdict is not Verdict.INVALID:  # Only a violation can be shrunk.
        return obstacle
    command = format_shrink_command(check.visit.run_dir)
    return f"{obstacle}; before the fix, `{command}` may make it more frequent"


def describe_rate(check: FindingCheck) -> str:
    """Return how often a finding recurred with the build that failed, such as "5 of 6 visits"."""
    failed = check.visit.count_failed(check.number)
    return f"{failed} of {pluralize(check.visit.counts.row.decided, 'visit')}"


def describe_passes(check: FindingCheck) -> str:
    """Return the evidence that a finding is fixed."""
    if not check.passed_visits:
        return "no visit has passed"
    visits = pluralize(check.passed_visits, "visit")
    clusters = pluralize(check.passed_clusters, "cluster")
    return f"{visits} on {clusters} passed, {format_confidence(check.chance)}"


class VisitsPrinter:
    """Prints what is needed, and then the progress: every few seconds, or each minute in a pipe.

    Attributes:
        result: The result once the search has ended, which an interrupt may have left partial.
    """

    def __init__(self) -> None:
        self.result: VisitsResult | None = None
        self._timer = LineTimer()
        self._progress: VisitsProgress | None = None

    def print_event(self, event: SearchEvent) -> None:
        """Take the next event of the search."""
        if isinstance(event, VisitsProgress):
            if self._progress is None:
                _print_goal(event)
            else:
                _print_recurrences(self._progress, event)
                _print_slowdowns(self._progress, event)
            self._progress = event
        elif isinstance(event, SearchFinished):
            self.result = event.result
        elif isinstance(event, CampaignProgress) and self._progress:
            if sys.stderr.isatty() or self._timer.restart_if_due():
                echo_progress(_describe_progress(self._progress), err=True)


def _list_open(checks: Sequence[FindingCheck]) -> list[FindingCheck]:
    return [check for check in checks if check.verdict is None]


def _print_goal(progress: VisitsProgress) -> None:
    for check in _list_open(progress.checks):
        goal = (
            f"Finding {check.number} ({check.finding.symptom.name}) recurred in "
            f"{describe_rate(check)} of {check.visit.label}, so a fix needs at least "
            f"{pluralize(check.needed_visits, 'passing visit')}, on "
            f"{pluralize(check.needed_clusters, 'cluster')}"
        )
        echo_progress(sanitize_line(goal))
    estimate = format_estimate(progress.time_left_s)
    echo_progress(f"Then the test that failed runs once more. In all, this takes {estimate}")


def _print_recurrences(before: VisitsProgress, now: VisitsProgress) -> None:
    """Name the findings that have just occurred again, if others keep the search going."""
    for earlier, check in zip(before.checks, now.checks, strict=True):
        is_new = check.verdict is FixVerdict.STILL_FAILING and earlier.verdict is not check.verdict
        if is_new and _list_open(now.checks):
            name = check.finding.symptom.name
            echo_progress(sanitize_line(f"Finding {check.number} ({name}) is not fixed"))


def _print_slowdowns(before: VisitsProgress, now: VisitsProgress) -> None:
    """Name the findings whose clusters another finding has just ended for the second time."""
    for earlier, check in zip(before.checks, now.checks, strict=True):
        is_second_time = len(earlier.cut_short_by) == 1 and len(check.cut_short_by) == 2
        if check.verdict is None and is_second_time:
            other = sanitize_line(check.cut_short_by[-1])
            echo_progress(
                f"The visits for finding {check.number} are slow, because an older bug ({other}) "
                "keeps occurring, and the cluster is then replaced. Fixing it first saves time"
            )


def _describe_missing(check: FindingCheck) -> str:
    if check.passed_visits < check.needed_visits:
        return f"{check.passed_visits:,} of {check.needed_visits:,} visits have passed"
    return f"{check.passed_clusters} of {check.needed_clusters} clusters have passed"


def _describe_progress(progress: VisitsProgress) -> str:
    parts = [
        f"finding {check.number}: {_describe_missing(check)}"
        for check in _list_open(progress.checks)
        if any(check.missing)
    ]
    if not parts:
        return "the visits have passed; repeating the test that failed"
    return f"{'; '.join(parts)}; {format_estimate(progress.time_left_s)} left"
