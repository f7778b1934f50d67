"""Find the tests with episodes in the latest session, for a summary of their tables."""

from __future__ import annotations

from pathlib import Path

from msgspec import Struct

from weaklink.harness.base.exit_codes import EXIT_OK
from weaklink.harness.results.campaign_stats import SavedRunSummary
from weaklink.harness.results.episode_table import EpisodeTable
from weaklink.harness.results.saved_table import load_table
from weaklink.harness.results.triage import TriageReport


class LatestTest(Struct, frozen=True):
    """The main run of a test, and its verified table."""

    run: SavedRunSummary
    table: EpisodeTable


def load_latest_tests(results_dir: Path, triage: TriageReport, limit: int) -> list[LatestTest]:
    """Return a test of each plan, cell and driver: the newest that did not pass, or the newest.

    Those that did not pass come first. Accepted failures are left out.
    """
    if not triage.sessions:
        return []
    session = triage.sessions[-1]
    runs = [
        run
        for run in reversed(triage.runs)
        if run.episode_table.runs and not run.episode_table.main_run
        if not run.accepted_reason
        if run.session_id == session.session_id and run.start_time >= session.start_time
    ]
    by_subject: dict[object, SavedRunSummary] = {}
    for run in sorted(runs, key=lambda run: run.exit_code == EXIT_OK):
        by_subject.setdefault((run.plan, run.driver, frozenset(run.cell.items())), run)
    tests = [
        LatestTest(run, load_table(results_dir / run.directory))
        for run in list(by_subject.values())[:limit]
    ]
    return [test for test in tests if test.table.rows]
