"""Show the findings and the coverage of a sweep: as text, as a page, and as JUnit tests."""

from __future__ import annotations

import textwrap
from collections import Counter
from collections.abc import Mapping, Sequence
from pathlib import Path
from typing import NamedTuple

from markupsafe import Markup

from weaklink.apps.intercept.steps import Step, StepEffect, StepFault
from weaklink.apps.sweep.report import finding_text
from weaklink.apps.sweep.report.case_view import build_case_view
from weaklink.apps.sweep.report.extension import TEMPLATES_DIR
from weaklink.apps.sweep.session_spec import RequestSummary, ServiceCoverage, SweepFinding
from weaklink.checker.proof.gaps import Gap
from weaklink.harness.base.durations import Nanos
from weaklink.harness.base.text import pluralize, sanitize_line
from weaklink.harness.report.template_environment import create_jinja_env, read_stylesheet
from weaklink.harness.report.text.junit import JUnitTest, make_gap_test
from weaklink.harness.results.run_result import RunResult

SYMBOLS = {
    "passed": "✓",
    "failed": "F",
    "different": "D",
    "for review": "R",
    "accepted": "A",
    "unknown": "?",
    "error": "E",
    "not reached": "-",
    "not run": "o",
}
START_FAILURE = "The sweep stopped, because the system failed to start or run without any fault"
_MIN_REASON_WIDTH = 50
_JUNIT_TAGS = {
    "passed": "",
    "failed": "failure",
    "different": "failure",
    "unknown": "error",
    "error": "error",
}


class CaseReport(NamedTuple):
    """One case of a sweep, and its result.

    Attributes:
        description: The description of all its faults.
        fault: Its last fault.
        site: The line of code at that fault's step.
        time: When an earlier run performed that step.
        is_second: Whether another fault precedes `fault`.
        status: "passed", "failed", "different", "unknown", "error", "not reached" or "not run".
        directory: The saved run, relative to the results directory, or "".
        remedy: How to resolve an unknown verdict, or "".
        request: The label of the request that got the fault, or "" under the whole workload.
        note: What else is worth knowing about a pass, or "".
    """

    description: str
    fault: StepFault
    site: str
    time: Nanos
    is_second: bool
    status: str
    signature: str
    summary: str
    reproduce: str
    directory: str
    remedy: str = ""
    request: str = ""
    note: str = ""

    @property
    def shows_race(self) -> bool:
        """Whether it failed although a request was only late."""
        is_hold = self.fault.effect is StepEffect.HOLD and not self.is_second
        return is_hold and self.status == "failed"


class SweepReport(NamedTuple):
    """The fields of a `SweepResult` that its reports show."""

    cases: Sequence[CaseReport]
    findings: Sequence[SweepFinding] = ()
    requests: Sequence[RequestSummary] = ()
    gaps: Sequence[Gap] = ()
    notes: Sequence[str] = ()
    results_dir: Path = Path()
    coverage: Sequence[ServiceCoverage] = ()
    error: RunResult | None = None

    def mark_accepted(self) -> list[CaseReport]:
        """Return the cases, with the status "accepted" or "for review" where it applies."""
        reasons = finding_text.map_accepted_reasons(self.findings, lambda finding: finding.cases)
        reviewed = {
            case
            for finding in self.findings
            if finding.is_for_review and finding.accepted_reason is None
            for case in finding.cases
        }

        def mark(case: CaseReport) -> CaseReport:
            if case.description not in reasons or case.status not in ("failed", "different"):
                return case
            if case.description in reviewed:
                return case._replace(status="for review")
            return case._replace(
                status="accepted", summary=f"accepted: {reasons[case.description]}"
            )

        return list(map(mark, self.cases))


class MatrixRow(NamedTuple):
    """A step at one line of code, and the case for each effect that applies to it."""

    step: Step
    site: str
    cases: Mapping[str, CaseReport]


def build_matrix(reports: Sequence[CaseReport]) -> tuple[list[str], list[MatrixRow]]:
    """Return the columns and rows of the single faults. The steps are in the order of time."""
    rows: dict[tuple[Step, str, int], dict[str, CaseReport]] = {}
    ranks: dict[str, int] = {}
    repeats = Counter[tuple[Step, str, str]]()  # A request can perform a step several times.
    for report in sorted(reports, key=lambda report: report.time):
        if not report.is_second:
            fault = report.fault
            column = f"{fault.effect} {fault.error}".rstrip()
            cell = fault.step, report.site, column
            repeats[cell] += 1
            rows.setdefault((fault.step, report.site, repeats[cell]), {})[column] = report
            ranks[column] = list(StepEffect).index(fault.effect)
    effects = sorted(ranks, key=lambda column: (ranks[column], column))
    return effects, [MatrixRow(step, site, cases) for (step, site, _), cases in rows.items()]


def _group_undecided(reports: Sequence[CaseReport]) -> list[list[CaseReport]]:
    """Group the cases that reached no verdict by their reason."""
    groups: dict[tuple[str, str], list[CaseReport]] = {}
    for report in sorted(reports, key=lambda report: (report.status, not report.directory)):
        if report.status in ("error", "unknown"):
            groups.setdefault((report.status, report.signature), []).append(report)
    return list(groups.values())


def _format_totals(report: SweepReport) -> str:
    """Return a line such as "1 new finding; 12 cases: 11 passed, 1 failed"."""
    sections = finding_text.group_by_request(report.findings, ())
    parts = []
    if sections:
        parts.append(pluralize(sum(len(section.new) for section in sections), "new finding"))
    if for_review := sum(len(section.for_review) for section in sections):
        parts.append(f"{pluralize(for_review, 'difference')} for review")
    parts.append(count_cases(report.mark_accepted()))
    if open_gaps := sum(not gap.is_accepted for gap in report.gaps):
        parts.append(f"incomplete, with {pluralize(open_gaps, 'gap')}")
    if untested := sum(len(service.untested) for service in report.coverage):
        parts.append(f"{pluralize(untested, 'item')} not tested")
    if report.error:
        parts.append("stopped by an error")
    return "; ".join(parts)


def _format_coverage(services: Sequence[ServiceCoverage]) -> list[str]:
    """Return the coverage table, with a row for each thing that was not tested."""
    rows = [("Service", "Used", "Faults", "Data", "Not tested")]
    for entry in services:
        reasons = [f"- {gap.message}. {gap.remedy}" for gap in entry.untested] or [""]
        used = "yes" if entry.is_used else "no"
        rows.append((entry.service, used, str(entry.fault_count), entry.data, reasons[0]))
        rows += [("", "", "", "", reason) for reason in reasons[1:]]

    widths = [max(len(row[column]) for row in rows) + 2 for column in range(4)]
    reason_width = max(_MIN_REASON_WIDTH, finding_text.LINE_WIDTH - sum(widths))
    wrapper = textwrap.TextWrapper(
        reason_width, subsequent_indent="  ", break_long_words=False, break_on_hyphens=False
    )
    lines = []
    for *cells, reason in rows:
        prefix = "".join(cell.ljust(width) for cell, width in zip(cells, widths, strict=True))
        for line in wrapper.wrap(sanitize_line(reason)) or [""]:
            lines.append(f"{prefix}{line}".rstrip())
            prefix = " " * len(prefix)
    return lines


def _describe_error(run: RunResult) -> list[str]:
    """Return why a run without faults failed, with the end of the node's log."""
    lines = [sanitize_line(line) for line in str(run.error or run.summary).splitlines()]
    if run.directory:
        lines.append(f"Logs: {run.directory}")
    return [*lines, f"Reproduce: {run.reproduce}"]


def count_cases(reports: Sequence[CaseReport]) -> str:
    """Return a phrase such as "12 cases: 11 passed, 1 failed"."""
    doubles = sum(report.is_second for report in reports)
    total = pluralize(len(reports), "case") + (f" ({doubles} with two faults)" if doubles else "")
    counts = Counter(report.status for report in reports)
    statuses = ", ".join(f"{counts[status]} {status}" for status in SYMBOLS if counts[status])
    return f"{total}: {statuses}" if reports else total


def format_text(report: SweepReport) -> str:
    """Return the report for a terminal. New findings and gaps come last, to stay on the screen."""
    lines = [*_format_coverage(report.coverage), ""] if report.coverage else []
    sections = finding_text.group_by_request(report.findings, report.requests)
    for section in sorted(sections, key=lambda section: bool(section.new)):
        lines += [*finding_text.format_section(section), ""]

    for first, *others in _group_undecided(report.cases):
        more = f", and {pluralize(len(others), 'more case')}" if others else ""
        lines += [f"{first.status.upper()}  {first.description}{more}", f"  {first.summary}"]
        lines += [f"  {line}" for line in first.remedy.splitlines()]
        if first.directory:
            lines.append(f"  Directory: {report.results_dir / first.directory}")
        if first.reproduce:
            lines.append(f"  Reproduce: {first.reproduce}")
        lines.append("")

    has_failure = bool(report.error) or any(finding.fails_sweep for finding in report.findings)
    can_pass = bool(report.coverage or report.cases) and not has_failure
    for gap in report.gaps:
        lines += [*gap.format_lines(has_failure=not can_pass), ""]
    if report.error:
        details = [f"  {line}" for line in _describe_error(report.error)]
        lines += [f"ERROR  {START_FAILURE}", *details, ""]
    lines += [f"{note}." for note in report.notes]
    return "\n".join([*lines, _format_totals(report)])


def list_junit_tests(report: SweepReport) -> list[JUnitTest]:
    """Return a test for each case and for each gap. Those that are accepted are skipped."""
    tests = [
        JUnitTest(
            case.description,
            _JUNIT_TAGS.get(case.status, "skipped"),
            case.status,
            case.summary or case.status,
            case.reproduce,
        )
        for case in report.mark_accepted()
    ]
    if report.error:
        details = "\n".join(_describe_error(report.error))
        tests.append(JUnitTest("the system starts", "error", "error", START_FAILURE, details))
    return [*tests, *map(make_gap_test, report.gaps)]


def render_page(name: str, report: SweepReport) -> str:
    """Return the HTML page, for a directory two levels below the results directory."""
    cases = report.mark_accepted()
    undecided = _group_undecided(report.cases)
    labels = (case.request for case in cases)
    sections = finding_text.group_by_request(report.findings, report.requests, labels)
    bugs = [bug for section in sections for bug in section.new]
    bugs.sort(key=lambda bug: report.findings.index(bug.main))
    bugs += (bug for section in sections for bug in section.for_review)
    bugs += (bug for section in sections for bug in section.accepted)

    # Each case links to its group of undecided cases, or to the first bug that it shows.
    anchors: dict[str, str] = {}
    for index, group in enumerate(undecided):
        anchors |= {case.description: f"undecided-{index}" for case in group}
    for index, bug in reversed(list(enumerate(bugs))):
        anchors |= {case: f"finding-{index}" for finding in bug.findings for case in finding.cases}

    saved = (finding.directory for finding in report.findings if finding.directory)
    template = create_jinja_env(TEMPLATES_DIR).get_template("sweep.html.j2")
    return template.render(
        style=Markup(read_stylesheet()),
        name=name,
        totals=_format_totals(report),
        gaps=report.gaps,
        notes=report.notes,
        coverage=report.coverage,
        error_title=START_FAILURE,
        error_lines=_describe_error(report.error) if report.error else [],
        cases=cases,
        sections=sections,
        bugs=bugs,
        undecided=undecided,
        anchors=anchors,
        plotted={run for run in saved if (report.results_dir / run / "sequence.svg").is_file()},
        symbols=SYMBOLS,
        race_note=finding_text.RACE_NOTE,
        under_load=finding_text.UNDER_LOAD,
        build_case_view=build_case_view,
        build_matrix=build_matrix,
        count_cases=count_cases,
    )
