"""The failure database, results/failures.json, and the deletion of old campaign results."""

from __future__ import annotations

from collections.abc import Iterator
from contextlib import contextmanager
from datetime import datetime, timedelta
from pathlib import Path

from weaklink.harness.base.error_codes import ErrorCode
from weaklink.harness.base.errors import UserError
from weaklink.harness.base.log import log_warning
from weaklink.harness.base.safe_paths import ensure_inside
from weaklink.harness.store import campaign_stats
from weaklink.harness.store.file_ownership import FAILURE_DATABASE, check_replaceable
from weaklink.harness.store.matrix_record import delete_search_matrices
from weaklink.harness.store.run_directory import (
    delete_run_directory,
    exclusive_lock,
    safe_read_json,
    write_json,
)
from weaklink.harness.store.triage import (
    FAILURES_FILE,
    RETENTION_PERIOD,
    FailureRecord,
    load_triage,
)

RUN_RETENTION = timedelta(days=7)  # After this, a campaign's runs are deleted unless still needed.


def load_failures(results_dir: Path) -> dict[str, FailureRecord]:
    """Load the failure records by signature. A missing or corrupt file gives none.

    A corrupt file is renamed to a backup.

    Raises:
        ForeignFileError: If Weaklink did not write the file.
    """
    path = results_dir / FAILURES_FILE
    if not path.exists():
        return {}
    check_replaceable(path, FAILURE_DATABASE)
    try:
        return safe_read_json(path, dict[str, FailureRecord])
    except UserError as error:
        backup = path.with_name(f"{path.name}.{datetime.now():%Y%m%dT%H%M%S}")
        log_warning(f"{error}; moved to {backup}")
        path.rename(backup)
        return {}


@contextmanager
def edit_failures(results_dir: Path) -> Iterator[dict[str, FailureRecord]]:
    """Lock the database, provide its records by signature, and save the changes to them.

    Raises:
        OSError: If the database cannot be locked or written.
        ForeignFileError: If Weaklink did not write the file.
    """
    with exclusive_lock(results_dir):
        records = load_failures(results_dir)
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

    A campaign's runs are deleted after RUN_RETENTION. A run is kept if a known failure still needs
    it: as the representative run, for its saved plan, or in its reproduction command.

    Failure records and statistics are deleted after RETENTION_PERIOD. Runs from other commands are
    never deleted.
    """
    try:
        ensure_inside(results_dir, results_dir / campaign_stats.TALLIES_DIRECTORY)
        delete_search_matrices(results_dir, now - RUN_RETENTION)
        all_stats = campaign_stats.load_tallies(results_dir)
        expired = {
            path: entry for path, entry in all_stats.items() if now - entry.ended > RUN_RETENTION
        }
        if not expired:
            return
        with exclusive_lock(results_dir):
            records = load_failures(results_dir)
            for signature, failure in list(records.items()):
                if now - (campaign_stats.parse_datetime(failure.last) or now) > RETENTION_PERIOD:
                    del records[signature]
            write_json(results_dir / FAILURES_FILE, records)
            _delete_expired_campaigns(results_dir, expired, records, now)
    except (OSError, UserError) as error:
        log_warning(f"old results cannot be deleted: {error}")


def _delete_expired_campaigns(
    results_dir: Path,
    expired: dict[Path, campaign_stats.RunTally],
    records: dict[str, FailureRecord],
    now: datetime,
) -> None:
    """Delete the runs and tally files of `expired` campaigns that no known failure needs."""
    triage = load_triage(results_dir)
    needed = {group.run_dir for group in triage.groups}
    needed |= {
        (results_dir / example.plan).parent
        for entry in records.values()
        for example in entry.examples
    }
    commands = " ".join(group.reproduce for group in triage.groups)
    existing = {run.directory for run in triage.runs}  # Paths in a tally are untrusted.

    for path, stats in expired.items():
        run_dirs = {results_dir / run_dir for run_dir in existing.intersection(stats.directories)}
        needed |= {run_dir for run_dir in run_dirs if run_dir.name in commands}
        for run_dir in run_dirs - needed:
            delete_run_directory(run_dir)
        if now - stats.ended > RETENTION_PERIOD and not run_dirs & needed:
            path.unlink()
