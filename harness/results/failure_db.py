"""The failure database, results/failures.json, and the deletion of old campaign results."""

from __future__ import annotations

from collections.abc import Collection, Iterable, Iterator, Sequence
from contextlib import contextmanager
from datetime import datetime, timedelta
from pathlib import Path

from weaklink.harness.base.error_codes import ErrorCode
from weaklink.harness.base.errors import UserError
from weaklink.harness.base.log import log_warning
from weaklink.harness.base.safe_paths import ensure_inside
from weaklink.harness.results import campaign_stats
from weaklink.harness.results.atomic_files import exclusive_lock
from weaklink.harness.results.file_ownership import FAILURE_DATABASE, check_replaceable
from weaklink.harness.results.matrix_record import delete_search_matrices, load_matrices
from weaklink.harness.results.run_directory import (
    FAILURE_REPORT_FILE,
    SHRUNK_PLAN_FILE,
    delete_run_directory,
    write_json,
)
from weaklink.harness.results.triage import (
    FAILURES_FILE,
    RETENTION_PERIOD,
    FailureRecord,
    load_triage,
    read_failure_records,
)

RUN_RETENTION = timedelta(days=7)  # After this, a campaign's runs are deleted unless still needed.


def load_failures(
    results_dir: Path, program_names: Collection[str] = ()
) -> dict[str, FailureRecord]:
    """Load the failure records by signature. A missing or corrupt file gives none.

    A corrupt file is renamed to a backup. `program_names` are as in `read_failure_records`.

    Raises:
        ForeignFileError: If Weaklink did not write the file.
        UserError: If a newer version did.
    """
    path = results_dir / FAILURES_FILE
    if not path.exists():
        return {}
    check_replaceable(path, FAILURE_DATABASE)
    try:
        return read_failure_records(path, program_names)
    except UserError as error:
        if error.code == ErrorCode.RESULTS_FORMAT:
            raise
        backup = path.with_name(f"{path.name}.{datetime.now():%Y%m%dT%H%M%S}")
        log_warning(f"{error}; moved to {backup}")
        path.rename(backup)
        return {}


@contextmanager
def edit_failures(
    results_dir: Path, program_names: Collection[str] = ()
) -> Iterator[dict[str, FailureRecord]]:
    """Lock the database, provide its records by signature, and save the changes to them.

    Raises:
        OSError: If the database cannot be locked or written.
        ForeignFileError: If Weaklink did not write the file.
    """
    with exclusive_lock(results_dir):
        records = load_failures(results_dir, program_names)
        yield records
        write_json(results_dir / FAILURES_FILE, records)


def save_issue_link(results_dir: Path, signature: str, url: str) -> None:
    """Record the URL of the issue that tracks a failure.

    Raises:
        UserError: If the database cannot be updated.
    """
    try:
        with edit_failures(results_dir) as records:
            records.setdefault(signature, FailureRecord()).link = url
    except OSError as error:
        raise UserError(
            f"{results_dir / FAILURES_FILE}: {error.strerror}", code=ErrorCode.RESULTS_UNREADABLE
        ) from None


def prune_old_results(results_dir: Path, now: datetime) -> None:
    """Delete old results of campaigns (`fuzz` and `chaos`) from the results directory.

    A campaign's runs are deleted after RUN_RETENTION, and an accepted run as soon as a newer one
    shows the same findings. A run is kept if a known failure still needs it: as the representative
    run, for its saved plan, or in its reproduction command.

    Failure records and statistics are deleted after RETENTION_PERIOD. Runs from other commands are
    never deleted.
    """
    try:
        ensure_inside(results_dir, results_dir / campaign_stats.TALLIES_DIRECTORY)
        delete_search_matrices(results_dir, now - RUN_RETENTION)
        tallies = campaign_stats.load_tallies(results_dir)
        if not any(_may_have_old_runs(tally, now) for tally in tallies.values()):
            return
        with exclusive_lock(results_dir):
            records = load_failures(results_dir)
            for signature, failure in list(records.items()):
                if now - (campaign_stats.parse_datetime(failure.last) or now) > RETENTION_PERIOD:
                    del records[signature]
            write_json(results_dir / FAILURES_FILE, records)
            _delete_old_runs(results_dir, tallies, records.values(), now)
    except (OSError, UserError) as error:
        log_warning(f"old results cannot be deleted: {error}")


def _may_have_old_runs(tally: campaign_stats.RunTally, now: datetime) -> bool:
    has_accepted_runs = any(stats.accepted_plans for stats in tally.failures.values())
    return has_accepted_runs or now - tally.ended > RUN_RETENTION


def _delete_old_runs(
    results_dir: Path,
    tallies: dict[Path, campaign_stats.RunTally],
    records: Iterable[FailureRecord],
    now: datetime,
) -> None:
    """Delete the campaigns' old runs and tally files that no known failure needs."""
    triage = load_triage(results_dir)
    needed = {group.run_dir for group in triage.groups}
    needed |= {
        (results_dir / example.plan).parent for entry in records for example in entry.examples
    }
    commands = " ".join(group.reproduce for group in triage.groups)
    existing = {run.directory for run in triage.runs}  # Paths in a tally are untrusted.
    copies = _find_accepted_copies(results_dir, triage.runs)

    for path, tally in tallies.items():
        run_dirs = {results_dir / run_dir for run_dir in existing.intersection(tally.directories)}
        needed |= {run_dir for run_dir in run_dirs if run_dir.name in commands}
        old_run_dirs = run_dirs if now - tally.ended > RUN_RETENTION else run_dirs & copies
        for run_dir in old_run_dirs - needed:
            delete_run_directory(run_dir)
        if now - tally.ended > RETENTION_PERIOD and not run_dirs & needed:
            path.unlink()


def _find_accepted_copies(
    results_dir: Path, runs: Sequence[campaign_stats.SavedRunSummary]
) -> set[Path]:
    """Return each accepted run whose findings are all in newer reports of its plan and driver.

    `runs` start with the oldest. A run that the user has shrunk, or to which the page of a matrix
    links, is not a copy.
    """
    in_matrices = {
        run.directory for matrix in load_matrices(results_dir).values() for run in matrix.runs
    }
    copies = set()
    reported: set[tuple[object, ...]] = set()
    for run in reversed(runs):
        if not run.accepted_reason:
            continue
        run_dir = results_dir / run.directory
        subject = (run.plan, run.driver, run.signature, frozenset(run.cell.items()))
        findings = {(subject, signature) for signature in campaign_stats.load_signatures(run_dir)}
        is_in_use = run.directory in in_matrices or (run_dir / SHRUNK_PLAN_FILE).exists()
        if findings and findings <= reported and not is_in_use:
            copies.add(run_dir)
        elif (run_dir / FAILURE_REPORT_FILE).exists():
            reported |= findings
    return copies
