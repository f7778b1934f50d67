"""Group the findings of a sweep by request and by bug, and format them for a terminal."""

from __future__ import annotations

import textwrap
from collections import Counter
from collections.abc import Callable, Iterable, Sequence
from typing import NamedTuple

from weaklink.apps.sweep.effects.harm import describe_harm, describe_retry
from weaklink.apps.sweep.effects.records import ChangeKind, Deviation
from weaklink.apps.sweep.report.case_view import format_watch
from weaklink.apps.sweep.session_spec import RequestSummary, SweepFinding
from weaklink.harness.base.text import pluralize, sanitize_line, truncate_end
from weaklink.harness.results.campaign_stats import REVIEW_REASON

UNDER_LOAD = "Under the whole workload"
RACE_NOTE = "This is a race: nothing crashed or was lost, and the request was only late."
LINE_WIDTH = 120
MAX_DETAIL_LINES = 24  # For each request, so that it fits on one screen.
MAX_HEADLINES = 4


class ReportedBug(NamedTuple):
    """The findings that have one cause. Failures come first."""

    findings: Sequence[SweepFinding]

    @property
    def main(self) -> SweepFinding:
        """The finding whose example is shown."""
        return self.findings[0]

    @property
    def outcome(self) -> str:
        """Such as "doubled", or "failed, doubled"."""
        return ", ".join(dict.fromkeys(finding.outcome for finding in self.findings))

    @property
    def harm(self) -> str:
        """What went wrong in the example."""
        if self.main.check:
            return self.main.summary
        difference = self.main.differences[0]
        if retry := describe_retry(difference):
            return f"{describe_harm(difference)}; {retry}"
        return describe_harm(difference)

    @property
    def cases(self) -> list[str]:
        """The descriptions of all cases, starting with the example."""
        cases = dict.fromkeys(case for finding in self.findings for case in finding.cases)
        return [case.removeprefix(f"{self.main.request}: ") for case in cases]

    @property
    def other_deviations(self) -> list[Deviation]:
        """The deviations that the example's worst difference lacks."""
        deviations: set[Deviation] = set()
        for finding in self.findings:
            for difference in finding.differences:
                deviations.update(difference.deviations)
        return sorted(deviations.difference(self._shown_deviations))

    @property
    def _shown_deviations(self) -> Sequence[Deviation]:
        return self.main.differences[0].deviations if self.main.differences else ()

    @property
    def other_tables(self) -> list[str]:
        """The routes, and then the tables, that deviate only outside the shown difference."""
        shown = {deviation.key.table for deviation in self._shown_deviations}
        keys = [deviation.key for deviation in self.other_deviations]
        keys.sort(key=lambda key: key.kind is not ChangeKind.CALL)
        return list(dict.fromkeys(key.table for key in keys if key.table not in shown))

    @property
    def context(self) -> str:
        """What the client of the example saw, and for how long the effects were watched."""
        if not self.main.differences:
            return ""
        worst = self.main.differences[0]
        case = self.main.example
        if not (case and case.faulted):
            return worst.context

        if worst.is_in_probe:
            watched = case.probe_time
        else:
            watched = sum(attempt.watched for attempt in (case.faulted, case.retry) if attempt)
        return f"{worst.context}; {format_watch(watched)}"


class RequestSection(NamedTuple):
    """The bugs of one request. `label` is "" for those under the whole workload."""

    label: str
    summaries: Sequence[RequestSummary]
    new: Sequence[ReportedBug]
    for_review: Sequence[ReportedBug]
    accepted: Sequence[ReportedBug]


def group_by_request(
    findings: Sequence[SweepFinding], requests: Sequence[RequestSummary], labels: Iterable[str] = ()
) -> list[RequestSection]:
    """Return a section for each request and further label, the worst new finding's first."""
    new = [finding for finding in findings if finding.fails_sweep]
    for_review = [
        finding for finding in findings if finding.is_for_review and finding.accepted_reason is None
    ]
    accepted = [finding for finding in findings if finding.accepted_reason is not None]
    summaries: dict[str, list[RequestSummary]] = {}
    for request in requests:
        if request.label:
            summaries.setdefault(request.label, []).append(request)
    ordered = [
        *(finding.request for finding in (*new, *for_review, *accepted)),
        *summaries,
        *labels,
    ]
    return [
        RequestSection(
            label,
            summaries.get(label, []),
            _group_bugs(new, label),
            _group_bugs(for_review, label),
            _group_bugs(accepted, label),
        )
        for label in dict.fromkeys(ordered)
    ]


def _group_bugs(findings: Sequence[SweepFinding], request: str) -> list[ReportedBug]:
    groups: list[list[SweepFinding]] = []
    for finding in findings:
        if finding.request != request:
            continue
        if group := next((known for known in groups if _has_same_cause(finding, known[0])), None):
            group.append(finding)
        else:
            groups.append([finding])
    return list(map(ReportedBug, groups))


def _has_same_cause(finding: SweepFinding, other: SweepFinding) -> bool:
    """Return whether it explains a failure, or leaves the same data with other replies."""
    if finding.check or other.check:
        return _explains(finding, other)
    own = finding.differences[0]
    known = other.differences[0]
    return own.is_half_done and known.is_half_done and own.unfinished == known.unfinished


def _explains(finding: SweepFinding, failure: SweepFinding) -> bool:
    """Return whether a finding has the failure's example, and that example's worst difference."""
    own = [(worst.outcome, worst.is_in_probe) for worst in finding.differences[:1]]
    other = [(worst.outcome, worst.is_in_probe) for worst in failure.differences[:1]]
    return bool(failure.check) and own == other and failure.cases[0] in finding.cases


def map_accepted_reasons(
    findings: Sequence[SweepFinding], list_keys: Callable[[SweepFinding], Iterable[str]]
) -> dict[str, str]:
    """Return why each key, such as a case, is tolerated, unless a finding with it fails."""
    failing = {key for finding in findings if finding.fails_sweep for key in list_keys(finding)}
    return {
        key: finding.accepted_reason or REVIEW_REASON
        for finding in findings
        for key in list_keys(finding)
        if key not in failing
    }


def format_section(section: RequestSection) -> list[str]:
    """Return what a request normally does, and as many of its findings as fit on a screen."""
    lines = _format_heading(section)
    details = list[str]()
    rest = list(section.new)
    while rest:
        block = format_bug(rest[0])
        if len(details) + len(block) >= MAX_DETAIL_LINES:
            break
        details += ["", *block]
        del rest[0]
    lines += details

    headlines = [_format_headline(bug) for bug in rest]
    headlines += [f"For review: {_format_headline(bug)}" for bug in section.for_review]
    if headlines:
        lines.append("")
    lines += (truncate_end(headline, LINE_WIDTH) for headline in headlines[:MAX_HEADLINES])
    if omitted := headlines[MAX_HEADLINES:]:
        lines.append(f"and {pluralize(len(omitted), 'more finding')} on the page")
    if section.accepted:
        counts = Counter(finding.outcome for bug in section.accepted for finding in bug.findings)
        if section.new:
            lines.append("")
        lines.append(_fit("  Accepted: ", [f"{count} {name}" for name, count in counts.items()]))
    return lines


def _format_heading(section: RequestSection) -> list[str]:
    lines = []
    for summary in section.summaries:
        title = summary.title or summary.label
        lines.append(_fit(f"{title} normally: ", summary.normal or ["no observed effects"]))
        if masks := [*summary.masked_counts, *summary.masked_columns]:
            lines.append(_fit("  Varies without a fault: ", masks))
    return lines or [f"{section.label or UNDER_LOAD}:"]


def format_bug(bug: ReportedBug) -> list[str]:
    """Return a few lines: the harm, its fault, and the command that reproduces them."""
    first, *others = bug.cases
    more = f", and {pluralize(len(others), 'more case')}" if others else ""
    lines = textwrap.wrap(
        _format_headline(bug),
        LINE_WIDTH,
        subsequent_indent="    ",
        max_lines=3,
        placeholder=" ...",
        break_on_hyphens=False,
    )
    failures = [sanitize_line(finding.summary) for finding in bug.findings if finding.check]
    if len(failures) > 1:
        lines.append(truncate_end(f"  {failures[1]}", 2 * LINE_WIDTH))
    lines.append(f"  Fault: {sanitize_line(first)}{more}")

    if bug.main.differences:
        difference = bug.main.differences[0]
        parts = [_fit("", list(map(str, difference.deviations)), "; "), bug.context]
        joined = "; ".join(filter(None, parts))
        if len(joined) < LINE_WIDTH - 2:
            parts = [joined]
        lines += [f"  {part}" for part in parts if part]
    if tables := bug.other_tables:
        lines.append(_fit("  Other cases also differ in: ", tables))
    if bug.main.is_race:
        lines.append(f"  {RACE_NOTE}")
    if excess := [text for finding in bug.findings for text in finding.excess]:
        lines.append(_fit("  Beyond what is accepted: ", excess, "; "))
    return [*lines, f"  Reproduce: {bug.main.reproduce}"]


def _format_headline(bug: ReportedBug) -> str:
    return f"{bug.outcome.upper()}  {sanitize_line(bug.harm)}"


def _fit(prefix: str, phrases: Sequence[str], separator: str = ", ") -> str:
    """Join as many phrases as fit on a line, but at least one, and count the rest."""
    line = prefix
    phrases = [truncate_end(sanitize_line(phrase), LINE_WIDTH) for phrase in phrases]
    for count in range(len(phrases), 0, -1):
        line = prefix + separator.join(phrases[:count])
        if count < len(phrases):
            line += f"{separator}and {len(phrases) - count} more"
        if len(line) <= LINE_WIDTH - 2:
            break
    return line
