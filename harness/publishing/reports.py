"""Write the reports that cover several runs: the index page and the JUnit XML file."""

from __future__ import annotations

from collections.abc import Collection, Iterator, Sequence
from contextlib import contextmanager, suppress
from pathlib import Path

from weaklink.checker.proof.gaps import Gap
from weaklink.harness import report
from weaklink.harness.base.errors import UserError
from weaklink.harness.base.log import is_quiet, log_warning
from weaklink.harness.base.run_notes import NoteCode
from weaklink.harness.plan.schema import Plan
from weaklink.harness.report.text import junit
from weaklink.harness.results.campaign_stats import describe_skipped_runs, list_run_directories
from weaklink.harness.results.file_ownership import RUN_DIRECTORY_NAME
from weaklink.harness.results.job_status import (
    JobStatus,
    ShardedCommand,
    describe_unfinished_command,
    mark_unfinished,
    record_shard,
    record_unsaved_results,
    stamp_workflow_run,
)
from weaklink.harness.results.repro_command import executable_name
from weaklink.harness.results.run_result import RunResult


@contextmanager
def track_command(command: str, results_dir: Path, junit_path: Path | None) -> Iterator[None]:
    """Make a command's outputs say that it has not finished, unless the block ends normally.

    The block is expected to replace the JUnit file.

    Raises:
        UserError: On entry, if the JUnit file cannot be written.
    """
    unfinished = junit.make_unfinished_test(describe_unfinished_command(command))
    with mark_unfinished(results_dir, command):
        if junit_path is not None:
            junit.write_junit_xml(junit_path, [], extra_tests=[unfinished])
        try:
            yield
        except BaseException:
            if junit_path is not None and junit_path.is_file():  # It may have the runs so far.
                with suppress(UserError):
                    junit.ensure_test(junit_path, unfinished)
            raise


@contextmanager
def track_shard(results_dir: Path, command: ShardedCommand, number: int) -> Iterator[None]:
    """Record a shard if the block ends normally, and make the index name the missing ones."""
    with record_shard(results_dir, command, number):
        yield
    write_index(results_dir)


def write_reports(
    outcomes: Sequence[RunResult],
    results_dir: Path,
    junit_path: Path | None,
    tolerated_exit_codes: Collection[int] = (),
    gaps: Sequence[Gap] = (),
    not_run: Sequence[Plan] = (),
    *,
    with_episodes: bool = False,
) -> None:
    """Write results/index.html, and the JUnit XML file if `junit_path` is given.

    Runs with one of the `tolerated_exit_codes` are not failures in the JUnit file. `gaps` are
    those of the runs as a whole. `not_run` has the plan of each run that --fail-fast has skipped.
    `with_episodes` gives each episode a test case too.
    """
    if any(note.code == NoteCode.RESULTS_NOT_SAVED for run in outcomes for note in run.notes):
        record_unsaved_results(results_dir)
    if junit_path is not None:
        tests = list(map(junit.make_gap_test, gaps)) if outcomes else []
        tests += map(junit.make_not_run_test, not_run)
        junit.write_junit_xml(
            junit_path, outcomes, tolerated_exit_codes, tests, with_episodes=with_episodes
        )
    if outcomes:
        stamp_workflow_run(results_dir)
        write_index(results_dir)
        note_skipped_runs(results_dir)
    else:
        refresh_index(results_dir)  # An interrupted run is saved, but has no outcome.


def refresh_index(results_dir: Path) -> None:
    """Write results/index.html after work that may have saved a run, unless there is no run."""
    if any(RUN_DIRECTORY_NAME.fullmatch(path.name) for path in list_run_directories(results_dir)):
        write_index(results_dir)


def note_skipped_runs(results_dir: Path) -> None:
    """Log one note if the directory has runs in another format."""
    if not is_quiet() and (note := describe_skipped_runs(results_dir)):
        log_warning(f"note: {note}")


def write_index(results_dir: Path, job: JobStatus | None = None) -> None:
    """Write results/index.html. On failure, log a warning instead of raising."""
    try:
        report.write_results_index(results_dir, executable_name(), job)
    except Exception as error:
        log_warning(f"{results_dir}/index.html could not be written: {error}")
