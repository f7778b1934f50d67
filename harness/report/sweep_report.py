"""Show which faults a sweep tried at which steps, as text and as a page."""

from __future__ import annotations

from collections import Counter
from collections.abc import Mapping, Sequence
from pathlib import Path
from typing import NamedTuple

from markupsafe import Markup

from weaklink.harness.base.durations import Nanos
from weaklink.harness.contracts.gaps import Gap
from weaklink.harness.contracts.steps import Step, StepEffect, StepFault
from weaklink.harness.history.formatting import pluralize
from weaklink.harness.report.html.run_page import create_jinja_env, read_stylesheet
from weaklink.harness.report.junit import JUnitTest, make_gap_test

SYMBOLS = {
    "passed": ".",
    "failed": "F",
    "different": "D",
    "unknown": "?",
    "error": "E",
    "not reached": "-",
    "not run": "o",
}
PROBLEM_STATUSES = ("failed", "different", "error", "unknown")
_JUNIT_TAGS = {
    "passed": "",
    "failed": "failure",
    "different": "failure",
    "unknown": "error",
    "error": "error",
}
RACE_NOTE = "This is a race: nothing crashed or was lost, and the request was only late."
MAX_OTHER_CASES = 5  # For each failure in the terminal. The page lists all of them.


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


class MatrixRow(NamedTuple):
    """A step at one line of code, and the case for each effect that applies to it."""

    step: Step
    site: str
    cases: Mapping[str, CaseReport]


def build_matrix(reports: Sequence[CaseReport]) -> tuple[list[str], list[MatrixRow]]:
    """Return the columns and rows of the single faults. The steps are in the order of time."""
    rows: dict[tuple[Step, str], dict[str, CaseReport]] = {}
    ranks: dict[str, int] = {}
    for report in sorted(reports, key=lambda it: it.time):
        if not report.is_second:
            fault = report.fault
            column = f"{fault.effect} {fault.error}".rstrip()
            rows.setdefault((fault.step, report.site), {})[column] = report
            ranks[column] = [*StepEffect].index(fault.effect)
    effects = sorted(ranks, key=lambda column: (ranks[column], column))
    return effects, [MatrixRow(step, site, cases) for (step, site), cases in rows.items()]


def group_problems(reports: Sequence[CaseReport]) -> list[list[CaseReport]]:
    """Group the cases that did not pass by their failure, so that one bug is reported once.

    Any fault can expose a race by changing the timing, so a held request comes first in its group.
    """
    groups: dict[tuple[str, str], list[CaseReport]] = {}
    for status in PROBLEM_STATUSES:
        for report in (it for it in reports if it.status == status):
            groups.setdefault((status, report.signature), []).append(report)
    return [
        sorted(group, key=lambda it: (not it.shows_race, not it.directory))
        for group in groups.values()
    ]


def format_totals(reports: Sequence[CaseReport], gaps: Sequence[Gap]) -> str:
    """Return a line such as "12 cases: 11 passed, 1 failed"."""
    seconds = sum(report.is_second for report in reports)
    total = pluralize(len(reports), "case") + (f" ({seconds} with two faults)" if seconds else "")
    text = f"{total}: {_count_statuses(reports)}" if reports else total
    open_gaps = sum(not gap.is_accepted for gap in gaps)
    return f"{text}; incomplete, with {pluralize(open_gaps, 'gap')}" if open_gaps else text


def _count_statuses(reports: Sequence[CaseReport]) -> str:
    counts = Counter(report.status for report in reports)
    return ", ".join(f"{counts[it]} {it}" for it in SYMBOLS if counts[it])


def _format_matrix(reports: Sequence[CaseReport]) -> list[str]:
    effects, rows = build_matrix(reports)
    lines = ["", *(f"{'| ' * i}{effect}" for i, effect in enumerate(effects))]
    for step, site, cases in rows:
        marks = " ".join(SYMBOLS[cases[it].status] if it in cases else " " for it in effects)
        label = f"{step.sender} -> {step.receiver}: {step.request}" + (
            f"  ({site})" if site else ""
        )
        lines.append(f"{marks}  {label}")
    used = {report.status for report in reports if not report.is_second}
    lines += ["", "   ".join(f"{symbol} {it}" for it, symbol in SYMBOLS.items() if it in used), ""]
    if seconds := [report for report in reports if report.is_second]:
        lines += [f"With a second fault: {_count_statuses(seconds)}"]
        lines += [
            f"  not reached: {it.description}" for it in seconds if it.status == "not reached"
        ]
        lines.append("")
    return lines


def format_text(
    reports: Sequence[CaseReport], gaps: Sequence[Gap], notes: Sequence[str], results_dir: Path
) -> str:
    """Return the matrix, the failures, the gaps and the totals for a terminal."""
    lines = _format_matrix(reports) if reports else []
    for first, *others in group_problems(reports):
        lines += [f"{first.status.upper()}  {first.description}", f"  {first.summary}"]
        lines += [f"  {line}" for line in first.remedy.splitlines()]
        lines += [f"  {RACE_NOTE}"] * first.shows_race
        lines += [f"  Also:      {it.description}" for it in others[:MAX_OTHER_CASES]]
        if len(others) > MAX_OTHER_CASES:
            lines.append(f"             and {len(others) - MAX_OTHER_CASES} more")
        if first.directory and first.status == "unknown":
            lines.append(f"  Directory: {results_dir / first.directory}")
        elif first.directory:
            lines.append(f"  Failure:   {results_dir / first.directory / 'failure.md'}")
        lines += [f"  Reproduce: {first.reproduce}", ""]
    for gap in gaps:
        lines += [*gap.format_lines(has_failure=any(it.status == "failed" for it in reports)), ""]
    lines += [*(f"Note: {note}." for note in notes), format_totals(reports, gaps)]
    return "\n".join(lines)


def list_junit_tests(reports: Sequence[CaseReport], gaps: Sequence[Gap]) -> list[JUnitTest]:
    """Return a test for each case and for each gap. A gap is an error unless it is accepted."""
    tests = [
        JUnitTest(
            it.description,
            _JUNIT_TAGS.get(it.status, "skipped"),
            it.status,
            it.summary or it.status,
            it.reproduce,
        )
        for it in reports
    ]
    return [*tests, *map(make_gap_test, gaps)]


def render_page(
    name: str,
    reports: Sequence[CaseReport],
    gaps: Sequence[Gap],
    notes: Sequence[str],
    results_dir: Path,
) -> str:
    """Return the HTML page, for a directory two levels below `results_dir`."""
    effects, rows = build_matrix(reports)
    problems = group_problems(reports)
    saved = (group[0].directory for group in problems if group[0].directory)
    return (
        create_jinja_env()
        .get_template("sweep.html.j2")
        .render(
            style=Markup(read_stylesheet()),
            name=name,
            totals=format_totals(reports, gaps),
            gaps=gaps,
            notes=notes,
            race_note=RACE_NOTE,
            effects=effects,
            rows=rows,
            problems=problems,
            anchors={it.description: i for i, group in enumerate(problems) for it in group},
            second_faults=[report for report in reports if report.is_second],
            diagrams={it for it in saved if (results_dir / it / "sequence.svg").is_file()},
        )
    )
