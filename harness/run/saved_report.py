"""Write the report of a saved run again, as `weaklink report` does."""

from __future__ import annotations

from collections.abc import Iterable
from pathlib import Path

from msgspec.structs import replace

from weaklink.checker.interface import Verdict
from weaklink.harness import report
from weaklink.harness.base.durations import Nanos, format_duration
from weaklink.harness.base.errors import UserError
from weaklink.harness.base.log import log_warning
from weaklink.harness.base.safe_paths import ensure_inside
from weaklink.harness.check.recheck import recheck_run
from weaklink.harness.recording.recording import RECORDING_FILE
from weaklink.harness.report.anomaly_files import ANOMALIES_DIR, OUTPUT_SUFFIXES
from weaklink.harness.results.checked_run import CheckedRun
from weaklink.harness.results.file_ownership import check_report_files
from weaklink.harness.results.repro_command import format_report_command
from weaklink.harness.results.run_directory import (
    REPORT_FILE,
    RESULTS_FILE,
    link_latest,
    load_saved_plan,
    require_readable_format,
    serialize_result,
    write_json,
)
from weaklink.harness.results.run_result import RunResult
from weaklink.harness.run.recording_hint import find_recording_hint, is_safe_to_simulate


def rewrite_report(run_dir: Path, at: Nanos | None = None) -> list[str]:
    """Check a saved run again, write its report and plots, and return notes for the user.

    If `can_add_recording`, the run is also simulated again to record its messages. The time `at`
    selects the part to record, in place of any earlier recording.

    Raises:
        UserError: If the run cannot be read, the report cannot be written safely, or `at` does not
            apply to the run.
    """
    require_readable_format(run_dir)
    _ensure_report_writable(run_dir)
    run = recheck_run(run_dir)
    if at is not None:
        _check_recording_time(run, at)
    recording_notes = []
    if at is not None or can_add_recording(run_dir):
        from weaklink.harness.run.sim_recording import record_saved_run

        recording_notes = record_saved_run(run, at)
    hint = find_recording_hint(
        run_dir, run.plan, run.system.driver, has_replay_failed=bool(recording_notes)
    )
    run = replace(run, notes=(*run.notes, *recording_notes), recording_hint=hint)
    notes = [*recording_notes, *report.write_report(run)]
    return list(dict.fromkeys((*run.warnings, *map(str, notes))))


def revoke_acceptance(result: RunResult) -> RunResult:
    """Return an accepted run as a failure that is not accepted, and update its saved files."""
    checks = {name: replace(check, accepted_reason="") for name, check in result.results.items()}
    revoked = replace(result, results=checks, accepted_reason="")
    return _save_revised_result(revoked)


def save_test_result(main: RunResult, others: Iterable[RunResult]) -> RunResult:
    """Save the main run of a test with the table of all runs, and make the others point to it.

    Returns:
        `main`, whose findings have the graphs of its new report.
    """
    if main.directory is None:
        return main
    for other in others:
        if other.directory and not other.error:
            table = replace(other.episode_table, unfinished=(), main_run=main.directory.name)
            has_report = (other.directory / REPORT_FILE).exists()
            _save_revised_result(replace(other, episode_table=table), with_report=has_report)
    return _save_revised_result(main, is_latest=True)


def _save_revised_result(
    result: RunResult, *, with_report: bool = True, is_latest: bool = False
) -> RunResult:
    """Replace the results of a run that has been saved, if it has, and also its report.

    If the run `is_latest`, the links of that name point to it again.
    """
    run_dir = result.directory
    if run_dir is None:
        return result
    try:
        write_json(run_dir / RESULTS_FILE, serialize_result(result))
        if is_latest:
            link_latest(run_dir)
        if with_report:
            result = _revise_report(run_dir, result)
    except Exception as error:  # As with a run's first report, this must not change the verdict.
        log_warning(f"{run_dir}: its files could not be brought up to date: {error}")
    return result


def _revise_report(run_dir: Path, result: RunResult) -> RunResult:
    """Write a run's report again, and return `result` with the graphs of that report."""
    run = recheck_run(run_dir)
    if not run.results:  # The checks are the user's code.
        run = recheck_run(run_dir, is_own_run=True)
    if not run.results:  # The page would lose its proof.
        return result
    run = replace(
        run,
        command=result.reproduce,
        episode_table=result.episode_table,
        recording_hint=find_recording_hint(run_dir, run.plan, run.system.driver),
    )
    has_plots = (run_dir / "timeline.svg").exists()
    report.write_report(run, plot_command="" if has_plots else format_report_command(run_dir))
    table = report.locate_graphs(run)
    if table != result.episode_table:
        result = replace(result, episode_table=table)
        write_json(run_dir / RESULTS_FILE, serialize_result(result))
    return result


def can_add_recording(run_dir: Path) -> bool:
    """Return whether a run lacks a recording that can be made without running the user's code."""
    if (run_dir / RECORDING_FILE).exists():
        return False
    try:
        return is_safe_to_simulate(load_saved_plan(run_dir))
    except UserError:  # An existing page can still be opened.
        return False


def _check_recording_time(run: CheckedRun, at: Nanos) -> None:
    """Raise UserError unless a run can be recorded around the time `at`."""
    if not is_safe_to_simulate(run.plan):
        raise UserError("--at needs a simulated run of a bundled system, without your own code")
    if any(result.verdict == Verdict.INVALID for result in run.results.values()):
        raise UserError("--at would replace the recording that explains this run's violation")
    end = run.history.end_time
    if at > end:
        raise UserError(f"--at: the run ended at {format_duration(end)}")


def _ensure_report_writable(run_dir: Path) -> None:
    """Check that the report can be written safely.

    Raises:
        UserError: If it is not writable, would be written outside the directory, or would replace a
            user's file.
    """
    report_files = [
        path
        for path in run_dir.iterdir()
        if path.suffix in OUTPUT_SUFFIXES or path.name == ANOMALIES_DIR
    ]
    ensure_inside(run_dir, *report_files)
    check_report_files(run_dir)
    page = run_dir / REPORT_FILE
    is_new = not page.exists()
    try:
        page.open("a").close()
        if is_new:
            page.unlink()
    except OSError as error:
        reason = error.strerror or str(error)
        raise UserError(f"{run_dir}: the report cannot be written: {reason}") from error
