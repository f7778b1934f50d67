"""How often a visit showed its findings when it was repeated with the build that failed."""

from __future__ import annotations

from collections.abc import Iterable
from pathlib import Path
from typing import Annotated

from msgspec import Meta, Struct
from msgspec.structs import replace

from weaklink.harness.base.durations import SECOND
from weaklink.harness.plan.migration import FORMAT_VERSION, reject_newer_format
from weaklink.harness.results.circumstances import Occurrences
from weaklink.harness.results.episode_table import EpisodeFinding
from weaklink.harness.results.run_counts import Counts, RunCount, add_counts
from weaklink.harness.results.run_directory import read_file_format, safe_read_json, write_json
from weaklink.harness.results.run_result import RunResult
from weaklink.nemesis.recorded.episodes import FailoverOutcome

VISIT_COUNTS_FILE = "visit-counts.json"  # In the directory of a run that has a finding.
# The time for the checks after a visit's faults, if they pass. A failed visit may wait much longer
# for a recovery or a missing write, which says nothing about a build that passes.
_TIME_AFTER_HEALING = SECOND
# The same for the faults, if the other nodes take over. Without a failover, they last 30 s or more.
_TIME_WITH_FAILOVER = 3 * SECOND

_Seconds = Annotated[float, Meta(ge=0, le=1e9)]


class VisitTimes(Struct, frozen=True):
    """How long the repetitions of a visit took together.

    Attributes:
        visits: The number of visits that began.
        clusters: The number of runs that they were in.
        clock_s: Their time on the runs' clocks, which may be simulated.
        visits_s: Their wall-clock time.
        setup_s: The wall-clock time for starting, checking and stopping the clusters.
    """

    visits: RunCount = 0
    clusters: RunCount = 0
    clock_s: _Seconds = 0
    visits_s: _Seconds = 0
    setup_s: _Seconds = 0

    @classmethod
    def from_run(cls, result: RunResult) -> VisitTimes:
        """Return the times of one cluster. A failure before any visit counts as one visit."""
        last = result.last_visit
        if last is None:
            return cls(1, 1, setup_s=result.duration_s)
        total = result.episodes.duration
        waited = 0
        if last.outcome and result.exit_code:
            waited = max(0, last.end - last.outcome.healed_at - _TIME_AFTER_HEALING)
            if last.outcome.failover is FailoverOutcome.UNSERVED:
                waited += max(0, last.outcome.healed_at - last.start - _TIME_WITH_FAILOVER)
        clock_s = max(0, total - waited) / SECOND
        setup_s = max(0, result.duration_s - total / SECOND)
        return cls(last.header.number, 1, clock_s, min(clock_s, result.duration_s), setup_s)

    def __add__(self, other: VisitTimes) -> VisitTimes:
        return VisitTimes(
            self.visits + other.visits,
            self.clusters + other.clusters,
            self.clock_s + other.clock_s,
            self.visits_s + other.visits_s,
            self.setup_s + other.setup_s,
        )

    def estimate_s(self, visits: int, clusters: int) -> float:
        """Return the wall-clock time of that number of `visits`, spread over `clusters`."""
        visit_s = self.visits_s / max(1, self.visits)
        return visits * visit_s + clusters * self.setup_s / max(1, self.clusters)


class VisitCounts(Struct, frozen=True):
    """The repetitions of one visit. The visit that first showed a finding is not among them.

    Attributes:
        row: Its counts, in which each visit is a test. `episode` is the label of the visit, and
            the key is that of the run's saved plan. A cluster counts for one failure at most.
        times: How long they took.
    """

    row: Counts
    times: VisitTimes = VisitTimes()

    def count_failed(self, finding: EpisodeFinding) -> int:
        """Return how many of the visits have shown a finding."""
        return min(self.row.count_failed(_name_failure(finding)), self.times.clusters)

    def add_run(self, result: RunResult, shown: Iterable[EpisodeFinding]) -> VisitCounts:
        """Return the counts with the visits of one more cluster, which has `shown` findings."""
        times = VisitTimes.from_run(result)
        failures = {_name_failure(each): Occurrences.from_failed_run("", ()) for each in shown}
        passed = times.visits - bool(result.exit_code)
        table = [self.row]
        add_counts(
            table, [replace(self.row, passed=passed, decided=times.visits, failures=failures)]
        )
        return VisitCounts(table[0], self.times + times)

    def is_same_visit(self, other: VisitCounts) -> bool:
        """Return whether both count the same visit of plans that mean the same."""
        is_same_plan = self.row.origin.key.content == other.row.origin.key.content
        return is_same_plan and self.row.episode == other.row.episode


class _SavedCounts(Struct, frozen=True):
    format_version: int
    visits: list[VisitCounts]


def _name_failure(finding: EpisodeFinding) -> str:
    """Return the signature with what else two findings of one test may differ in."""
    return f"{finding.signature} ({finding.symptom.name}, {finding.disturbance})"


def load_visit_counts(run_dir: Path) -> list[VisitCounts]:
    """Return the counts of each visit of a run that was repeated.

    Raises:
        UserError: If the file is damaged, or a newer version saved it.
    """
    path = run_dir / VISIT_COUNTS_FILE
    if not path.exists():
        return []
    reject_newer_format(path, read_file_format(path))
    saved = safe_read_json(path, _SavedCounts).visits
    return [counts for counts in saved if counts.times.clusters <= counts.row.decided]


def save_visit_counts(run_dir: Path, counts: VisitCounts) -> None:
    """Write the counts of one visit of a run, in place of its earlier ones."""
    others = [other for other in load_visit_counts(run_dir) if not other.is_same_visit(counts)]
    write_json(run_dir / VISIT_COUNTS_FILE, _SavedCounts(FORMAT_VERSION, [*others, counts]))
