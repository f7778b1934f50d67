"""Give each episode of a test the result that a JUnit report shows for it."""

from __future__ import annotations

from collections.abc import Iterator, Sequence
from typing import NamedTuple

from weaklink.checker.interface import Verdict
from weaklink.harness.base.durations import SECOND
from weaklink.harness.base.exit_codes import EXIT_DESCRIPTIONS, EXIT_FAILED, EXIT_UNKNOWN
from weaklink.harness.report.text.episode_table import (
    HEADINGS,
    NOT_RUN,
    describe_episodes,
    describe_finding,
    describe_remarks,
    list_cells,
    list_episodes_not_run,
)
from weaklink.harness.report.text.logged_errors import describe_errors_before
from weaklink.harness.results.episode_table import EpisodeFinding, EpisodeRow
from weaklink.harness.results.run_result import RunResult


class EpisodeCase(NamedTuple):
    """The test case of an episode. The fields up to `text` are as in `JUnitTest`."""

    name: str
    tag: str = ""
    type: str = ""
    message: str = ""
    text: str = ""
    duration_s: float = 0


def list_episode_cases(run: RunResult, *, is_tolerated: bool) -> list[EpisodeCase]:
    """Return a case for each episode of a test, also if it did not run or was excluded.

    If the run `is_tolerated`, because it passed or was accepted, no case fails or has an error.
    """
    table = run.episode_table
    if not table:
        return []
    # A simulated clock runs faster than the wall clock, and several clusters may run at once.
    total_s = sum(row.duration_ns for row in table.rows) / SECOND
    scale = min(1, get_test_duration(run) / total_s) if total_s else 0
    cases = [
        _judge_row(run, row)._replace(duration_s=scale * row.duration_ns / SECOND)
        for row in table.rows
    ]
    for name in list_episodes_not_run(table):
        not_run = EpisodeCase(name, "skipped", NOT_RUN, "the test ended before this episode")
        cases.append(_report_findings(run, name) or not_run)
    for name, reason in run.evidence.coverage.excluded.items():
        cases.append(EpisodeCase(name, "skipped", "excluded", reason))
    return [_tolerate(case, run) for case in cases] if is_tolerated else cases


def get_test_duration(run: RunResult) -> float:
    """Return the wall-clock duration of a run and of the other runs of its test, in seconds."""
    return run.episode_table.duration_s or run.duration_s


def describe_findings(
    run: RunResult, findings: Sequence[tuple[int, EpisodeFinding]]
) -> Iterator[str]:
    """Yield the lines of some numbered findings of a test, with their graphs and commands."""
    for number, finding in findings:
        yield f"{number}. {describe_finding(finding)}"
        yield from (f"   {line}" for line in (*finding.details, *finding.remedy.splitlines()))
        yield from (f"   {line}" for line in describe_errors_before(finding))
        yield f"   Seen in: {describe_episodes(finding)}"
        if run.directory and finding.graph:
            yield f"   Graph: {run.directory.parent / finding.run / finding.graph}"
        if finding.command:
            yield f"   Again: {finding.command}"


def _judge_row(run: RunResult, row: EpisodeRow) -> EpisodeCase:
    if case := _report_findings(run, row.name):
        return case
    remark = describe_remarks(row, run.episode_table)
    if row.verdict is Verdict.VALID:
        if row.name in run.episode_table.unfinished:
            return EpisodeCase(row.name, "skipped", NOT_RUN, remark)
        return EpisodeCase(row.name)
    _, *cells = zip(HEADINGS, list_cells(row), strict=True)
    message = "; ".join(filter(None, [*(f"{heading}: {text}" for heading, text in cells), remark]))
    return _report_problem(row.name, [row.verdict], message, "")


def _report_findings(run: RunResult, episode: str) -> EpisodeCase | None:
    findings = run.episode_table.list_findings(episode)
    if not findings:
        return None
    # The summary of a finding describes its first occurrence.
    message = "; ".join(
        describe_finding(finding)
        if finding.episodes[0] == episode
        else f"{finding.symptom.name}, as in {finding.episodes[0]}"
        for _, finding in findings
    )
    text = "\n".join(describe_findings(run, findings))
    return _report_problem(episode, [finding.verdict for _, finding in findings], message, text)


def _report_problem(name: str, verdicts: Sequence[Verdict], message: str, text: str) -> EpisodeCase:
    if Verdict.INVALID in verdicts:
        return EpisodeCase(name, "failure", EXIT_DESCRIPTIONS[EXIT_FAILED], message, text)
    return EpisodeCase(name, "error", EXIT_DESCRIPTIONS[EXIT_UNKNOWN], message, text)


def _tolerate(case: EpisodeCase, run: RunResult) -> EpisodeCase:
    if case.tag in ("", "skipped"):
        return case
    suffix = f" (accepted: {run.accepted_reason})" if run.accepted_reason else ""
    return case._replace(tag="skipped", message=case.message + suffix)
