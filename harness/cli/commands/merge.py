"""`weaklink export` and `weaklink merge`: combine the results of several jobs or shards."""

from __future__ import annotations

from collections.abc import Sequence
from pathlib import Path

from weaklink.harness.base.errors import UserError
from weaklink.harness.base.exit_codes import EXIT_OK
from weaklink.harness.base.text import pluralize, sanitize_line
from weaklink.harness.cli.matrix_summary import print_matrix_summary
from weaklink.harness.cli.terminal import echo
from weaklink.harness.publishing.merging import merge_jobs
from weaklink.harness.results.results_export import export_results
from weaklink.harness.results.triage import ACTIVE_STATES


def export_job_results(results_dir: Path, destination: Path) -> int:
    """Copy the results that a job should upload, and return the exit code."""
    count = export_results(results_dir, destination)
    echo(f"copied {pluralize(count, 'file')} to {destination}")
    return EXIT_OK


def merge_results(job_dirs: Sequence[Path], job_results: Sequence[str], results_dir: Path) -> int:
    """Merge the results, print what failed or is missing, and return the exit code."""
    results_by_job: dict[str, str] = {}
    for text in job_results:
        name, separator, result = text.partition("=")
        if not name or not separator:
            raise UserError(f"--job-result: expected NAME=RESULT, as in lint=success, got {text!r}")
        if name in results_by_job:
            raise UserError(f"--job-result: {name} is given twice")
        results_by_job[name] = result

    merged = merge_jobs(job_dirs, results_by_job, results_dir)
    lines = merged.status.notes
    if merged.status.has_results:
        for group in merged.triage.groups:
            if group.state in ACTIVE_STATES:
                lines.append(f"{group.state}: {group.summary}")
        for entry in merged.triage.unseen_acceptances:
            lines += [f"not seen: {entry.signature}", entry.advice]
        lines += dict.fromkeys(entry.advice for entry in merged.triage.obsolete_acceptances)
    for matrix in merged.matrices:
        print_matrix_summary(matrix)
    echo(merged.title)
    for line in lines:
        echo(f"  {sanitize_line(line)}")
    echo(f"Report: {merged.page}")
    return merged.exit_code
