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
from weaklink.harness.contracts.effects import ChangeKind, Difference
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
from weaklink.harness.report.sweep_report import CaseReport, SweepReport
from weaklink.harness.search.acceptance import AcceptedFindings
from weaklink.harness.search.sweep_cases import SweepCase, SweepStatus
from weaklink.harness.store.run_directory import write_atomic, write_json
from weaklink.harness.store.run_result import RunResult
from weaklink.harness.store.signature import get_finding_code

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
        failures: Each check that failed, with a signature for each of its finding codes.
        messages: The description of each of these signatures.
        record: The observations of a finding.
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
    messages: dict[str, str] = {}
    record: CaseRecord | None = None
    note: str = ""


class SweepState(Struct, frozen=True):
    """The contents of sweep.json.

    Attributes:
        plan: The plan of the recording.
        results: The results by case key.
        exit_code: As in `SweepResult`, like `gaps` and `notes`. It is None until the sweep ends.
        source: The plan or Compose file that was swept.
        shard: "K/N", or "" for a whole sweep.
        obsolete: The accepted entries that no longer occur.
    """

    plan: str
    results: dict[str, CaseResult] = {}
    exit_code: int | None = None
    gaps: Sequence[Gap] = ()
    notes: Sequence[str] = ()
    findings: Sequence[SweepFinding] = ()
    requests: Sequence[RequestSummary] = ()
    source: str = ""
    shard: str = ""
    depth: int = 1
    obsolete: AcceptedFindings = AcceptedFindings()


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
        error: A later run without a fault that failed to start, and so ended the sweep.
    """

    recording: RunResult | None
    cases: Sequence[CaseReport]
    gaps: Sequence[Gap]
    notes: Sequence[str]
    results_dir: Path
    page: Path | None
    findings: Sequence[SweepFinding] = ()
    requests: Sequence[RequestSummary] = ()
    error: RunResult | None = None

    @property
    def exit_code(self) -> int:
        """The exit code of `weaklink sweep`: 1 for a finding, or 2 for a gap, unless accepted."""
        if self.recording is None:
            return EXIT_UNKNOWN
        if self.recording.exit_code != EXIT_OK:
            return self.recording.exit_code
        listed = {(case, SweepStatus.FAILED.value) for it in self.findings for case in it.cases}
        statuses = {it.status for it in self.cases if (it.description, it.status) not in listed}
        codes = [code for code, status in STATUS_BY_EXIT_CODE.items() if status in statuses]
        codes += [EXIT_UNKNOWN for gap in self.gaps if not gap.is_accepted]
        codes += [EXIT_FAILED for it in self.findings if it.accepted_reason is None]
        if self.error:
            codes.append(self.error.exit_code)
        return combine_exit_codes(codes)

    @property
    def passed(self) -> bool:
        """Whether the exit code is 0."""
        return self.exit_code == EXIT_OK

    @property
    def summary(self) -> str:
        """The findings of each request, the commands that reproduce them, and the gaps."""
        if (run := self.recording) and run.exit_code != EXIT_OK:
            return f"The run without faults did not pass: {run.summary}\nReproduce: {run.reproduce}"
        return sweep_report.format_text(_make_report(self))

    def __bool__(self) -> bool:
        return self.passed

    def __repr__(self) -> str:
        return f"<SweepResult: exit code {self.exit_code}, {pluralize(len(self.cases), 'case')}>"


def _make_report(it: SweepResult) -> SweepReport:
    return SweepReport(it.cases, it.findings, it.requests, it.gaps, it.notes, it.results_dir)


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
    results: Mapping[SweepCase, CaseResult],
    normal: Mapping[RequestId, RequestObservation],
    accepted: AcceptedFindings,
) -> list[SweepFinding]:
    """Return the failures, and then the differences by rank.

    Args:
        results: The cases, the most promising first.
        normal: An execution of each request without a fault.
        accepted: The cases that it covers form separate findings, so a new one has a new example.
    """
    failures: dict[tuple[str, str, str], list[SweepCase]] = {}
    differences: dict[tuple[str, str, bool], list[tuple[SweepCase, Difference]]] = {}
    # Any fault can expose a race by changing the timing, so a held request explains it best.
    for case in sorted(
        results,
        key=lambda it: (
            not report_case(it, results[it]).shows_race,
            not results[it].directory,
        ),
    ):
        for check, signature in results[case].failures:
            label = case.request.label if case.request else ""
            failures.setdefault((label, check, signature), []).append(case)
        for found in results[case].differences:
            key = found.request, found.outcome, accepted.covers(found)
            differences.setdefault(key, []).append((case, found))

    def make_finding(label: str, check: str, cases: Sequence[SweepCase]) -> SweepFinding:
        request, first = cases[0].request, results[cases[0]]
        return SweepFinding(
            label,
            first.differences,
            check,
            (*dict.fromkeys(results[it].signature for it in cases),),
            first.summary,
            (*dict.fromkeys(map(str, cases)),),
            first.reproduce,
            first.directory,
            first.record,
            normal.get(request) if request else None,
            is_race=report_case(cases[0], first).shows_race,
        )

    ranked = []
    for (label, *_), members in differences.items():
        members.sort(key=lambda it: _rank_example(it[1], results[it[0]], [*normal.values()]))
        shown = (*dict.fromkeys(found for _, found in members),)
        finding = make_finding(label, "", [case for case, _ in members])
        ranked.append(replace(finding, differences=shown, summary=describe_difference(shown[0])))
    ranked.sort(key=lambda it: it.differences[0].rank)
    failed = [
        replace(
            make_finding(label, check, cases),
            code=get_finding_code(check, signature),
            summary=results[cases[0]].messages.get(signature, signature),
        )
        for (label, check, signature), cases in failures.items()
    ]
    return [*map(accepted.mark, [*failed, *ranked])]


def _rank_example(
    found: Difference, result: CaseResult, normal: Sequence[RequestObservation]
) -> tuple[int, ...]:
    """Prefer calls, then deletions and updates of numbers, and then more tables."""
    faulted = [result.record.faulted] if result.record and result.record.faulted else []
    numbers = {
        (change.key, name)
        for seen in (*normal, *faulted)
        for change in seen.effects
        for row in change.rows
        for column, value in row.before.items()
        if type(value) in (int, float)
        for name in ("", column)
    }
    keys = {it.key for it in found.deviations}
    kinds = {it.kind for it in keys}
    has_number = any((it.key, it.column) in numbers for it in found.deviations)
    return (
        found.rank,
        ChangeKind.CALL not in kinds,
        not (ChangeKind.DELETE in kinds or has_number),
        -len({(it.store, it.table) for it in keys}),
    )


def write_sweep_reports(
    name: str, result: SweepResult, state: SweepState, directory: Path, junit_path: Path | None
) -> SweepResult:
    """Write the page, sweep.json and the JUnit file, and return the result with its page."""
    report, gaps, notes = _make_report(result), result.gaps, result.notes
    if result.cases:
        page = directory / PAGE_FILE
        write_atomic(page, sweep_report.render_page(name, report))
        result = replace(result, page=page)
    state = replace(state, exit_code=result.exit_code, gaps=gaps, notes=notes)
    write_json(
        directory / STATE_FILE, replace(state, findings=result.findings, requests=result.requests)
    )
    if junit_path and result.recording:
        tests = sweep_report.list_junit_tests(report)
        junit.write_junit_xml(junit_path, [result.recording], extra_tests=tests)
    return result
