"""The results of a sweep's cases, and the files that show them."""

from __future__ import annotations

from collections.abc import Sequence
from contextlib import suppress
from pathlib import Path

from msgspec import Struct
from msgspec.structs import replace

from weaklink.apps.intercept.steps import Step
from weaklink.apps.sweep.acceptance import AcceptedFindings
from weaklink.apps.sweep.effects.records import Difference
from weaklink.apps.sweep.report import sweep_report
from weaklink.apps.sweep.report.sweep_report import CaseReport, SweepReport
from weaklink.apps.sweep.session_spec import (
    CaseRecord,
    RequestSummary,
    ServiceCoverage,
    SweepFinding,
)
from weaklink.apps.sweep.sweep_cases import SweepCase, SweepStatus
from weaklink.checker.proof.gaps import Gap
from weaklink.harness.base.errors import UserError
from weaklink.harness.base.exit_codes import (
    EXIT_ERROR,
    EXIT_FAILED,
    EXIT_OK,
    EXIT_UNKNOWN,
    combine_exit_codes,
)
from weaklink.harness.base.text import pluralize
from weaklink.harness.report.text import junit
from weaklink.harness.results.atomic_files import write_atomic
from weaklink.harness.results.run_directory import safe_read_json, write_json
from weaklink.harness.results.run_result import RunResult

STATE_FILE = "sweep.json"
PAGE_FILE = "coverage.html"
_STATE_VERSION = 2  # Version 1 had verdicts from shared clusters.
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
        is_thorough: Whether its cases were selected from those of a thorough sweep.
        labels: The labels of all recorded requests.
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
    is_thorough: bool = True
    labels: Sequence[str] = ()
    coverage: Sequence[ServiceCoverage] = ()
    version: int = _STATE_VERSION


class _StateHeader(Struct):
    version: int = 1


def load_sweep_state(path: Path) -> SweepState:
    """Read a sweep.json.

    Raises:
        UserError: If the file is unreadable or damaged, or has another version.
    """
    if safe_read_json(path, _StateHeader).version != _STATE_VERSION:
        raise UserError(f"{path}: written by another version of Weaklink")
    return safe_read_json(path, SweepState)


class SweepResult(Struct, frozen=True):
    """The result of a sweep. Its truth value is `passed`.

    Attributes:
        recording: The run without faults, or None if it was interrupted.
        cases: All cases, including those that did not run and those of a resumed sweep.
        gaps: What the sweep should have tried, but did not. It passes only if all are accepted.
        notes: Which sweep ran, what its options left out, and the obsolete accepted entries.
        results_dir: The directory in which the runs are saved.
        page: The HTML page that shows the coverage, or None if there are no cases.
        findings: The failures, and then the differences, the most harmful first.
        requests: What each swept request normally does.
        error: A later run without a fault that failed to start, and so ended the sweep.
        coverage: What was tested of each service.
        has_listed_cases: False if the sweep ended while it recorded or learned. It cannot pass.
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
    coverage: Sequence[ServiceCoverage] = ()
    has_listed_cases: bool = True

    @property
    def untested(self) -> list[Gap]:
        """The rows of the coverage table that say what was not tested."""
        return [gap for service in self.coverage for gap in service.untested]

    @property
    def exit_code(self) -> int:
        """The exit code of `weaklink sweep`: 1 for harm, or 2 for a gap, unless accepted."""
        if self.recording is None:
            return EXIT_UNKNOWN
        if self.recording.exit_code != EXIT_OK:
            return self.recording.exit_code

        # A failed case that belongs to a finding counts only if that finding is not accepted.
        in_findings = {case for finding in self.findings for case in finding.cases}
        statuses = {
            case.status
            for case in self.cases
            if not (case.status == SweepStatus.FAILED.value and case.description in in_findings)
        }
        codes = [code for code, status in STATUS_BY_EXIT_CODE.items() if status in statuses]
        codes += [EXIT_UNKNOWN for gap in self.gaps if not gap.is_accepted]
        codes += [EXIT_FAILED for finding in self.findings if finding.fails_sweep]
        if self.error:
            codes.append(self.error.exit_code or EXIT_ERROR)
        if not self.has_listed_cases:
            codes.append(EXIT_UNKNOWN)
        return combine_exit_codes(codes)

    @property
    def passed(self) -> bool:
        """Whether the exit code is 0."""
        return self.exit_code == EXIT_OK

    @property
    def summary(self) -> str:
        """The findings of each request, the commands that reproduce them, and the gaps."""
        if (run := self.recording) and run.exit_code != EXIT_OK:
            reason = run.error or run.summary
            return f"The run without faults did not pass: {reason}\nReproduce: {run.reproduce}"
        return sweep_report.format_text(_make_report(self))

    def __bool__(self) -> bool:
        return self.passed

    def __repr__(self) -> str:
        return f"<SweepResult: exit code {self.exit_code}, {pluralize(len(self.cases), 'case')}>"


def _make_report(result: SweepResult) -> SweepReport:
    return SweepReport(
        result.cases,
        result.findings,
        result.requests,
        result.gaps,
        result.notes,
        result.results_dir,
        result.coverage,
        result.error,
    )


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


def write_sweep_reports(
    name: str, result: SweepResult, state: SweepState, directory: Path, junit_path: Path | None
) -> SweepResult:
    """Write the page, sweep.json and the JUnit file, and return the result with its page."""
    report = _make_report(result)
    if result.cases or result.error:
        page = directory / PAGE_FILE
        write_atomic(page, sweep_report.render_page(name, report))
        result = replace(result, page=page)

    state = replace(
        state, findings=result.findings, requests=result.requests, coverage=result.coverage
    )
    if not result.has_listed_cases:
        with suppress(UserError):  # Keep the verdicts of the last sweep, if there was one.
            state = replace(load_sweep_state(directory / STATE_FILE), obsolete=AcceptedFindings())
    state = replace(state, exit_code=result.exit_code, gaps=result.gaps, notes=result.notes)
    write_json(directory / STATE_FILE, state)

    if junit_path and result.recording:
        tests = sweep_report.list_junit_tests(report)
        junit.write_junit_xml(junit_path, [result.recording], extra_tests=tests)
    return result
