"""Format triage results for GitHub: job summaries, annotations and issues.

Source: docs.github.com, "Workflow commands for GitHub Actions".
"""

from __future__ import annotations

import hashlib
import re
from collections.abc import Mapping, Sequence
from contextlib import suppress
from urllib.parse import quote, urlencode

from msgspec import Struct

from weaklink.harness.base.errors import UserError
from weaklink.harness.base.exit_codes import EXIT_DESCRIPTIONS, EXIT_FAILED
from weaklink.harness.base.text import join_truncated, pluralize
from weaklink.harness.plan.matrix_labels import format_cell
from weaklink.harness.report.page.index_page import format_triage_title
from weaklink.harness.report.text import failure_report
from weaklink.harness.report.text.episode_markdown import format_overview
from weaklink.harness.report.text.episode_overview import build_overview
from weaklink.harness.report.text.episode_table import describe_totals
from weaklink.harness.report.text.evidence import describe_gap_counts
from weaklink.harness.report.text.markdown import escape_markdown, format_code_block
from weaklink.harness.results.acceptance_history import AcceptanceStatus
from weaklink.harness.results.job_status import JobStatus
from weaklink.harness.results.latest_tests import LatestTest
from weaklink.harness.results.triage import (
    ACTIVE_STATES,
    NEW,
    REGRESSED,
    TOLERATED_STATES,
    FailureGroup,
    SessionSummary,
    TriageReport,
    format_day_and_time,
)

# GitHub does not show a summary larger than 1 MB.
MAX_DETAILED_GROUPS = 10
MAX_LISTED_GROUPS = 30
MAX_SESSIONS = 7
MAX_TABLES = 10
MAX_ANNOTATIONS = 10  # The runner keeps this many errors of a step (ExecutionContext.cs).
MAX_TITLE_CHARS = 200  # GitHub's limit for an issue is 256.
MAX_BODY_CHARS = 60_000  # GitHub's limit is 65,536.

_MARKER_PATTERN = re.compile(r"<!-- weaklink [0-9a-f]{16} -->")
_URL_PATTERN = re.compile(r"https?://[^\s<>()]+")


class GitHubLinks(Struct, frozen=True):
    """The URLs that reports link to, or "" where unknown.

    `run_url` is the current workflow run. `image_urls` maps failure signatures to uploaded plots.
    """

    repository_url: str = ""
    run_url: str = ""
    image_urls: Mapping[str, str] = {}


class IssueDraft(Struct, frozen=True):
    """The title and Markdown body of an issue that is ready to file."""

    title: str
    body: str


def select_active_groups(triage: TriageReport) -> list[FailureGroup]:
    """Return the failure groups that occurred in the latest session, new ones first."""
    return [group for group in triage.groups if group.state in ACTIVE_STATES]


def format_job_summary(
    triage: TriageReport,
    links: GitHubLinks,
    notes: list[str],
    job: JobStatus | None = None,
    tests: Sequence[LatestTest] = (),
) -> str:
    """Format the job summary as Markdown: `tests`, current failures, what is missing, and the past.

    If `job` has no results, the summary says only that. Otherwise `triage` must have a session.
    """
    parts = [f"## {format_triage_title(triage, job)}"]
    job_notes = [escape_markdown(note) for note in job.notes] if job else []
    if job and not job.has_results:
        return "\n\n".join(parts + job_notes) + "\n"

    parts += map(_format_test, tests)
    detailed = select_active_groups(triage)[:MAX_DETAILED_GROUPS]
    for group in detailed:
        parts += _format_group_details(group, links)

    notes = [*notes, *describe_gap_counts(triage.sessions[-1].gaps)]
    if (detailed or tests) and (job_notes or notes):
        parts.append("### Notes")
    parts += job_notes
    parts += [f"> {escape_markdown(note)}" for note in notes]
    for name, gaps in triage.search_gaps.items():
        text = "\n".join(line for gap in gaps for line in gap.format_lines())
        parts += [f"### Gaps of {escape_markdown(name)}", format_code_block(text)]
    for name, lines in triage.untested.items():
        parts.append(f"### Left out of the search of {escape_markdown(name)}")
        parts += map(escape_markdown, lines)

    if triage.obsolete_acceptances:
        parts.append("### Obsolete acceptances")
    for entry in triage.obsolete_acceptances[:MAX_LISTED_GROUPS]:
        parts += [escape_markdown(entry.advice), format_code_block(entry.signature)]

    if others := triage.groups[len(detailed) :]:
        lines = [
            f"- **{group.state.capitalize()}:** {escape_markdown(group.summary)}. "
            f"{escape_markdown(group.explanation)}" + _format_issue_link(group, " [Issue]({})")
            for group in others[:MAX_LISTED_GROUPS]
        ]
        if len(others) > MAX_LISTED_GROUPS:
            lines.append(f"- {len(others) - MAX_LISTED_GROUPS:,} more")
        is_current = detailed or others[0].state in TOLERATED_STATES
        heading = "### Other failures" if is_current else "### Earlier failures"
        parts += [heading, "\n".join(lines)]

    rows = [
        f"| {_name_session(session)} | {session.runs:,} | {session.passed:,} "
        f"| {session.failed:,} | {session.unknown:,} | {session.errored:,} |"
        for session in triage.sessions[::-1][:MAX_SESSIONS]
    ]
    header = [
        "| session | runs | passed | failed | unknown | error |",
        "|:--" + "|--:" * 5 + "|",
    ]
    parts += ["### Recent sessions", "\n".join(header + rows)]
    if links.run_url:
        parts.append(
            f"For details, [download the results]({links.run_url}#artifacts) and open `index.html`."
        )
    return "\n\n".join(parts) + "\n"


def _format_test(test: LatestTest) -> str:
    """Format a test's table of episodes, and its findings."""
    run = test.run
    overview = build_overview(test.table, None)
    outcome = EXIT_DESCRIPTIONS.get(run.exit_code, "unfinished")
    details = ", ".join(filter(None, [format_cell(run.cell), run.driver, f"seed {run.seed}"]))
    heading = escape_markdown(f"{run.plan} ({details}): {outcome}, {describe_totals(test.table)}")
    return f"### {heading}\n\n{format_overview(overview)}"


def _name_session(session: SessionSummary) -> str:
    time = format_day_and_time(session.start_time)
    return f"{time} ({join_truncated(session.commits)})" if session.commits else time


def _format_group_details(group: FailureGroup, links: GitHubLinks) -> list[str]:
    """Return the Markdown blocks that describe one group of failures in a job summary."""
    parts = [
        f"### {group.state.capitalize()}: {escape_markdown(group.summary)}",
        escape_markdown(group.explanation) + _format_issue_link(group, " [Issue]({})"),
        *_format_origin(group, links),
        *([format_code_block(group.remedy)] if group.remedy else []),
        *_format_image(group, links),
        *([format_code_block(group.reproduce, "sh")] if group.reproduce else []),
    ]
    if not group.link:
        draft = draft_issue(group, links)
        instruction = "Copy this text"
        if links.repository_url:
            query = urlencode({"title": draft.title}, quote_via=quote)
            new_issue_url = f"{links.repository_url}/issues/new?{query}"
            instruction = f"[Open an issue]({new_issue_url}) and paste this text"
        parts += [
            "<details><summary>Issue text</summary>",
            f"{instruction}:",
            format_code_block(draft.body, "markdown"),
            "</details>",
        ]
    return parts


def _format_origin(group: FailureGroup, links: GitHubLinks) -> list[str]:
    """Return the paragraph on the builds between which a failure began, or [] if there is none."""
    if group.origin is None:
        return []
    text = escape_markdown(str(group.origin))
    if links.repository_url and (commits := group.origin.commit_range):
        good, bad = commits
        text += f" [Changes between them]({links.repository_url}/compare/{good}...{bad})"
    return [text]


def _format_issue_link(group: FailureGroup, template: str) -> str:
    return template.format(group.link) if _URL_PATTERN.fullmatch(group.link) else ""


def _format_image(group: FailureGroup, links: GitHubLinks) -> list[str]:
    """Return the Markdown image of a failure group's plot in a list, or [] if it has none."""
    url = links.image_urls.get(group.signature)
    return [f"![A graph of the failure]({url})"] if url else []


def format_annotations(triage: TriageReport, job: JobStatus) -> list[str]:
    """Format the workflow commands that annotate a job, with the new failures first.

    One error sums up the rest, so that GitHub drops none of them.
    """
    groups = []
    obsolete = []
    if job.has_results:
        groups = [group for group in triage.groups if group.state in (NEW, REGRESSED)]
        obsolete = list(map(_format_obsolete_annotation, triage.obsolete_acceptances))
    groups.sort(key=lambda group: group.exit_code != EXIT_FAILED)
    shown = groups[: MAX_ANNOTATIONS - 1]
    annotations = list(map(_format_annotation, shown))

    notes = job.notes
    if omitted := len(groups) - len(shown):
        notes.insert(0, f"The summary lists {pluralize(omitted, 'more new failure')}.")
    if notes:
        annotations.append("::error::" + _percent_encode("\n".join(notes), "%\r\n"))
    return annotations + obsolete


def _format_annotation(group: FailureGroup) -> str:
    """Format the workflow command that makes GitHub Actions annotate a failure group.

    The annotation is an error, or a warning if the runs reached no verdict.
    """
    level = "error" if group.exit_code == EXIT_FAILED else "warning"
    title = _percent_encode(
        f"{group.state.capitalize()}: {group.summary}"[:MAX_TITLE_CHARS], "%\r\n:,"
    )
    return f"::{level} title={title}::" + _percent_encode(
        f"{group.explanation}\n{group.reproduce}", "%\r\n"
    )


def _format_obsolete_annotation(entry: AcceptanceStatus) -> str:
    """Format the workflow command that warns of an obsolete acceptance, even in a green job."""
    message = _percent_encode(f"{entry.advice}\n{entry.signature}", "%\r\n")
    return f"::warning title=Obsolete acceptance::{message}"


def _percent_encode(text: str, special_chars: str) -> str:
    return "".join(f"%{ord(char):02X}" if char in special_chars else char for char in text)


def draft_issue(group: FailureGroup, links: GitHubLinks) -> IssueDraft:
    """Draft the issue for a failure group, with its frequency, plot and failure report."""
    details = format_code_block(group.reproduce, "sh")
    if group.run_dir is not None:
        with suppress(UserError, OverflowError):  # The saved report may be corrupt.
            # Drop the report's title.
            details = failure_report.render_standalone_markdown(group.run_dir).partition("\n\n")[2]
    reporter = f"[A nightly run of Weaklink]({links.run_url})" if links.run_url else "Weaklink"
    artifact_note = " The files named below are in that run's artifact." if links.run_url else ""
    previous_issue = _format_issue_link(group, " It was [reported before]({}).")
    explanation = escape_markdown(group.explanation)
    intro = f"{reporter} found this.{artifact_note} {explanation}{previous_issue}"
    parts = [intro, *_format_origin(group, links), *_format_image(group, links), details]
    body = "\n\n".join([format_issue_marker(group.signature), *parts])
    return IssueDraft(group.summary[:MAX_TITLE_CHARS], body[:MAX_BODY_CHARS])


def format_issue_marker(signature: str) -> str:
    """Return the HTML comment that marks a GitHub issue as being about this failure signature."""
    return f"<!-- weaklink {hashlib.sha256(signature.encode()).hexdigest()[:16]} -->"


def find_issue_markers(body: str) -> list[str]:
    """Return the HTML comments in a GitHub issue's body that identify failure signatures."""
    return _MARKER_PATTERN.findall(body)
