"""The results of a sweep's cases, their grouping into findings, and the files that show them."""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from pathlib import Path

from msgspec import Struct
from msgspec.structs import replace

from weaklink.checker.effects.checker import describe_difference
from weaklink.harness.base.exit_codes import (
    EXIT_ERROR,
    EXIT_FAILED,
    EXIT_OK,
    EXIT_UNKNOWN,
    combine_exit_codes,
)
from weaklink.harness.contracts.effects import Difference
from weaklink.harness.contracts.gaps import Gap
from weaklink.harness.contracts.scenarios import (
    CaseRecord,
    RequestId,
    RequestObservation,
    RequestSummary,
    SweepFinding,
)
from weaklink.harness.contracts.steps import Step
from weaklink.harness.history.formatting import pluralize
from weaklink.harness.report import junit, sweep_report
from weaklink.harness.report.sweep_report import CaseReport
from weaklink.harness.search.sweep_cases import SweepCase, SweepStatus
from weaklink.harness.store.run_directory import write_json
from weaklink.harness.store.run_result import RunResult

SWEEPS_DIRECTORY, STATE_FILE, PAGE_FILE = "sweeps", "sweep.json", "coverage.html"
STATUS_BY_EXIT_CODE = {
    EXIT_OK: SweepStatus.PASSED,
    EXIT_FAILED: SweepStatus.FAILED,
    EXIT_UNKNOWN: SweepStatus.UNKNOWN,
    EXIT_ERROR: SweepStatus.ERROR,
}


class CaseResult(Struct, frozen=True, omit_defaults=True):
    """The result of a case, as sweep.json stores it.

    Attributes:
        directory: The saved run, relative to the results directory. A failure that has been seen
            before usually has none.
        second_faults: The cases that add a fault to the recovery from this one.
        remedy: How to resolve an unknown verdict.
        gaps: The gaps of its run.
        missed_attempts: For each run that did not reach its step, the steps to the same receiver.
        failed_case: The case if it failed, because the recording of a resumed sweep may lack it.
        failures: Each check that failed, with the signature of its first finding.
        is_confirmed: Whether the case ran alone. If not, a similar one has confirmed its findings.
        record: The observations of a confirmed finding.
        note: As in `CaseReport`.
    """

    description: str
    status: SweepStatus
    signature: str = ""
    summary: str = ""
    reproduce: str = ""
    directory: str = ""
    second_faults: tuple[SweepCase, ...] = ()
    remedy: str = ""
    gaps: tuple[Gap, ...] = ()
    missed_attempts: tuple[tuple[Step, ...], ...] = ()
    failed_case: SweepCase | None = None
    differences: tuple[Difference, ...] = ()
    failures: tuple[tuple[str, str], ...] = ()
    is_confirmed: bool = True
    record: CaseRecord | None = None
    note: str = ""


class SweepState(Struct, frozen=True):
    """The contents of sweep.json.

    Attributes:
        plan: The plan of the recording.
        results: The results by case key.
        exit_code: As in `SweepResult`, like `gaps` and `notes`. It is None until the sweep ends.
    """

    plan: str
    results: dict[str, CaseResult] = {}
    exit_code: int | None = None
    gaps: Sequence[Gap] = ()
    notes: Sequence[str] = ()
    findings: Sequence[SweepFinding] = ()
    requests: Sequence[RequestSummary] = ()


class SweepResult(Struct, frozen=True):
    """The result of a sweep. Its truth value is `passed`.

    Attributes:
        recording: The run without faults, or None if it was interrupted.
        cases: All cases, including those that did not run and those of a resumed sweep.
        gaps: What the sweep should have tried, but did not. It passes only if all are accepted.
        notes: What else the sweep did not try.
        results_dir: The directory in which the runs are saved.
        page: The HTML page that shows the coverage, or None if there are no cases.
        findings: The failures, and then the differences, the most harmful first.
        requests: What each swept request normally does.
    """

    recording: RunResult | None
    cases: Sequence[CaseReport]
    gaps: Sequence[Gap]
    notes: Sequence[str]
    results_dir: Path
    page: Path | None
    findings: Sequence[SweepFinding] = ()
    requests: Sequence[RequestSummary] = ()

    @property
    def exit_code(self) -> int:
        """The exit code of `weaklink sweep`. It is 2, for unknown, if a gap is not accepted."""
        if self.recording is None:
            return EXIT_UNKNOWN
        if self.recording.exit_code != EXIT_OK:
            return self.recording.exit_code
        statuses = {case.status for case in self.cases}
        codes = [code for code, status in STATUS_BY_EXIT_CODE.items() if status in statuses]
        codes += [EXIT_UNKNOWN for gap in self.gaps if not gap.is_accepted]
        codes += [EXIT_FAILED] * bool(self.findings)
        return combine_exit_codes(codes)

    @property
    def passed(self) -> bool:
        """Whether the exit code is 0."""
        return self.exit_code == EXIT_OK

    @property
    def summary(self) -> str:
        """The coverage, each failure with the command that reproduces it, and the gaps."""
        if (run := self.recording) and run.exit_code != EXIT_OK:
            return f"The run without faults did not pass: {run.summary}\nReproduce: {run.reproduce}"
        return sweep_report.format_text(self.cases, self.gaps, self.notes, self.results_dir)

    def __bool__(self) -> bool:
        return self.passed

    def __repr__(self) -> str:
        return f"<SweepResult: exit code {self.exit_code}, {pluralize(len(self.cases), 'case')}>"


def report_case(case: SweepCase, result: CaseResult) -> CaseReport:
    """Combine a case and its result for display."""
    last = case.faults[-1]
    return CaseReport(
        str(case),
        last.fault,
        last.site,
        last.time,
        len(case.faults) > 1,
        result.status.value,
        result.signature,
        result.summary,
        result.reproduce,
        result.directory,
        result.remedy,
        case.request.label if case.request else "",
        result.note,
    )


def group_findings(
    results: Mapping[SweepCase, CaseResult], normal: Mapping[RequestId, RequestObservation]
) -> list[SweepFinding]:
    """Return the failures, and then the differences by rank.

    Args:
        results: The cases, the most promising first.
        normal: An execution of each request without a fault.
    """
    failures: dict[tuple[str, str, str], list[SweepCase]] = {}
    differences: dict[tuple[str, str], list[tuple[SweepCase, Difference]]] = {}
    # Any fault can expose a race by changing the timing, so a held request explains it best.
    for case in sorted(
        results,
        key=lambda it: (
            not results[it].is_confirmed,
            not report_case(it, results[it]).shows_race,
            not results[it].directory,
        ),
    ):
        for check, signature in results[case].failures:
            label = case.request.label if case.request else ""
            failures.setdefault((label, check, signature), []).append(case)
        for found in results[case].differences:
            differences.setdefault((found.request, found.outcome), []).append((case, found))

    def make_finding(label: str, check: str, cases: Sequence[SweepCase]) -> SweepFinding:
        request, first = cases[0].request, results[cases[0]]
        return SweepFinding(
            label,
            first.differences,
            check,
            (*dict.fromkeys(results[it].signature for it in cases if results[it].is_confirmed),),
            first.summary,
            (*dict.fromkeys(map(str, cases)),),
            first.reproduce,
            first.directory,
            first.record,
            normal.get(request) if request else None,
        )

    ranked = []
    for (label, _), members in differences.items():
        members.sort(key=lambda it: (not results[it[0]].is_confirmed, it[1].rank))
        confirmed = tuple(found for case, found in members if results[case].is_confirmed)
        shown = confirmed or (members[0][1],)  # A resumed sweep may select only the others.
        finding = make_finding(label, "", [case for case, _ in members])
        ranked.append(replace(finding, differences=shown, summary=describe_difference(shown[0])))
    ranked.sort(key=lambda it: it.differences[0].rank)
    return [*(make_finding(key[0], key[1], cases) for key, cases in failures.items()), *ranked]


def write_sweep_reports(
    name: str, result: SweepResult, state: SweepState, directory: Path, junit_path: Path | None
) -> SweepResult:
    """Write the page, sweep.json and the JUnit file, and return the result with its page."""
    cases, gaps, notes = result.cases, result.gaps, result.notes
    if cases:
        page = directory / PAGE_FILE
        page.write_text(sweep_report.render_page(name, cases, gaps, notes, result.results_dir))
        result = replace(result, page=page)
    state = replace(state, exit_code=result.exit_code, gaps=gaps, notes=notes)
    write_json(
        directory / STATE_FILE, replace(state, findings=result.findings, requests=result.requests)
    )
    if junit_path and result.recording:
        tests = sweep_report.list_junit_tests(cases, gaps)
        junit.write_junit_xml(junit_path, [result.recording], extra_tests=tests)
    return result
