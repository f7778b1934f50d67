"""Merge the results of a night's jobs into one page, and give the verdict on the whole night."""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from datetime import datetime
from pathlib import Path

from msgspec import Struct

from weaklink.harness import report
from weaklink.harness.base.error_codes import ErrorCode
from weaklink.harness.base.errors import UserError
from weaklink.harness.base.exit_codes import EXIT_FAILED, EXIT_UNKNOWN, combine_exit_codes
from weaklink.harness.plan.migration import READABLE_FORMATS
from weaklink.harness.publishing.matrices import MatrixResult, render_merged_matrices
from weaklink.harness.report.page.index_page import format_triage_title
from weaklink.harness.results import campaign_stats, failure_db, job_status, results_merge
from weaklink.harness.results.file_ownership import check_results_directory
from weaklink.harness.results.job_status import JobStatus, MergedJob
from weaklink.harness.results.repro_command import executable_name
from weaklink.harness.results.run_directory import read_file_format
from weaklink.harness.results.triage import ACTIVE_STATES, TriageReport, load_triage


class MergeResult(Struct, frozen=True):
    """The merged results, the page that shows them, and the matrices that have new runs."""

    triage: TriageReport
    status: JobStatus
    page: Path
    matrices: Sequence[MatrixResult] = ()

    @property
    def title(self) -> str:
        """The heading of the page."""
        return format_triage_title(self.triage, self.status)

    @property
    def exit_code(self) -> int:
        """0 if everything ran, and the latest session has no unaccepted failure or gap."""
        codes = [job.exit_code for job in self.status.merged_jobs]
        if not self.status.is_complete or self.triage.unaccepted_gaps:
            codes.append(EXIT_UNKNOWN)
        if self.status.has_results:
            groups = self.triage.groups
            codes += [group.exit_code for group in groups if group.state in ACTIVE_STATES]
            session = self.triage.sessions[-1]
            if not (session.passed or session.failed):
                codes.append(EXIT_UNKNOWN)
        return combine_exit_codes(codes)


def merge_jobs(
    job_dirs: Sequence[Path], job_results: Mapping[str, str], results_dir: Path
) -> MergeResult:
    """Merge the jobs' results into `results_dir`, record what is missing, and write the page.

    Args:
        job_dirs: The results directory of each job that should have run. It need not exist.
        job_results: How jobs ended according to the CI system, such as "success", by name.
        results_dir: The directory for the merged results. It may have those of earlier nights.

    Raises:
        UserError: If the session has no ID, or if `results_dir` belongs to one of the jobs or
            cannot be written.
    """
    if not campaign_stats.get_session_id():
        raise UserError(
            "merge needs a session ID to tell new results from cached ones. "
            + job_status.SESSION_ID_ADVICE
        )
    for job_dir in job_dirs:
        if results_dir.resolve().is_relative_to(job_dir.resolve()):
            raise UserError(f"{job_dir}: cannot be merged into itself; pass another --results-dir")
    check_results_directory(results_dir)
    campaign_stats.list_readable_tallies(results_dir)  # Checks their format.
    try:
        results_dir.mkdir(parents=True, exist_ok=True)
        jobs = _merge_directories(job_dirs, results_dir)
        jobs += [_assess_reported_result(name, result) for name, result in job_results.items()]
        failure_db.prune_old_results(results_dir, datetime.now().astimezone())
        triage = load_triage(results_dir, executable_name())
        job_status.save_merged_jobs(results_dir, jobs, triage.sessions)
        status = job_status.load_job_status(results_dir, triage.sessions)
        matrices = render_merged_matrices(results_dir)
        page = report.write_results_index(results_dir, executable_name(), status)
    except OSError as error:
        raise UserError(
            f"{error.filename or results_dir}: cannot merge the results: {error.strerror}",
            code=ErrorCode.RESULTS_UNWRITABLE,
        ) from None
    return MergeResult(triage, status, page, matrices)


def _merge_directories(job_dirs: Sequence[Path], results_dir: Path) -> list[MergedJob]:
    jobs = []
    readable = []
    for job_dir in job_dirs:
        try:
            _check_tallies(job_dir)
            job_status.check_job_records(job_dir)
            results_merge.copy_job_results(job_dir, results_dir)
        except UserError as error:
            jobs.append(MergedJob(str(job_dir), problem=f"has unreadable results: {error}"))
        else:
            readable.append(job_dir)
    results_merge.copy_sweep_reports(readable, results_dir)
    job_status.copy_shard_records(readable, results_dir)

    for job_dir in readable:
        job_sessions = load_triage(job_dir).sessions
        jobs.append(job_status.assess_job(job_dir, job_sessions))
    return jobs


def _check_tallies(job_dir: Path) -> None:
    """Raise UserError for damaged statistics, since skipping them could hide a failure."""
    campaign_stats.list_readable_tallies(job_dir)  # Rejects a newer format.
    for path in (job_dir / campaign_stats.TALLIES_DIRECTORY).glob("*.json"):
        if read_file_format(path) in READABLE_FORMATS:
            campaign_stats.load_tally(path)


def _assess_reported_result(name: str, result: str) -> MergedJob:
    if result == "success":
        return MergedJob(name)
    if result == "failure":
        return MergedJob(name, exit_code=EXIT_FAILED)
    return MergedJob(name, problem=f"did not finish ({result or 'no result'})")
