"""The verdict of each episode of a test, and its distinct findings, as results.json stores them.

A test that continues after a failure is a series of ordinary runs, one for each cluster. Each run
has a table of its visits, and the series' main run has the table of them all.
"""

from __future__ import annotations

from collections.abc import Iterable, Mapping, Sequence
from enum import StrEnum

from msgspec import Struct
from msgspec.structs import replace

from weaklink.checker.interface import Verdict, worst_verdict
from weaklink.checker.proof.symptoms import Promise, Symptom
from weaklink.harness.base.durations import Nanos
from weaklink.harness.results.logged_errors import LoggedError
from weaklink.nemesis.recorded.episodes import Load


class EpisodeCell(Struct, frozen=True, omit_defaults=True):
    """Whether the system kept one promise in one episode.

    Attributes:
        verdict: It is valid if there was no violation, or only one that the plan expects.
        symptoms: What went wrong, such as "stale read".
        time_ns: How long the slowest failover or recovery took, if that was measured.
    """

    verdict: Verdict
    symptoms: tuple[str, ...] = ()
    time_ns: Nanos | None = None

    def merge(self, other: EpisodeCell) -> EpisodeCell:
        """Return the cell of two visits."""
        times = [time for time in (self.time_ns, other.time_ns) if time is not None]
        verdict = worst_verdict([self.verdict, other.verdict])
        # What left one visit without a verdict adds nothing to a violation in the other.
        symptoms = [
            () if verdict is Verdict.INVALID and cell.verdict is Verdict.UNKNOWN else cell.symptoms
            for cell in (self, other)
        ]
        return EpisodeCell(verdict, _join_distinct(*symptoms), max(times, default=None))


class EpisodeRow(Struct, frozen=True):
    """The verdicts of all visits of one episode.

    Attributes:
        name: The episode's name.
        cells: The verdict on each promise that the episode tested.
        visits: What it visited, such as "leader (n2)", without repetitions.
        duration_ns: How long the visits took together, on the runs' clocks.
        remarks: Why it tested less than it was meant to, or which load it chose.
        is_applied: Whether it applied each fault that the plan demands.
        missed_effects: What its faults did not bring about, and whether that holds for every visit.
    """

    name: str
    cells: Mapping[Promise, EpisodeCell]
    visits: tuple[str, ...] = ()
    duration_ns: Nanos = 0
    remarks: tuple[str, ...] = ()
    is_applied: bool = True
    missed_effects: Mapping[str, bool] = {}

    def list_remarks(self) -> list[str]:
        """Return its remarks, and its missed effects unless it has failed even without them."""
        if self.verdict is Verdict.INVALID:
            return list(self.remarks)
        missed = self.missed_effects.items()
        return [
            *self.remarks,
            *(text if always else f"in some visits, {text}" for text, always in missed),
        ]

    @property
    def verdict(self) -> Verdict:
        """The worst verdict of its cells, and at best unknown if a fault was not applied."""
        verdicts = [cell.verdict for cell in self.cells.values()]
        return worst_verdict(verdicts if self.is_applied else [*verdicts, Verdict.UNKNOWN])

    def merge(self, other: EpisodeRow) -> EpisodeRow:
        """Return the row with the visits of both."""
        cells = dict(self.cells)
        for promise, cell in other.cells.items():
            cells[promise] = cells[promise].merge(cell) if promise in cells else cell
        missed_effects = {
            text: self.missed_effects.get(text, False) and other.missed_effects.get(text, False)
            for text in (*self.missed_effects, *other.missed_effects)
        }
        return EpisodeRow(
            self.name,
            cells,
            _join_distinct(self.visits, other.visits),
            self.duration_ns + other.duration_ns,
            _join_distinct(self.remarks, other.remarks),
            self.is_applied and other.is_applied,
            missed_effects,
        )


class Disturbance(StrEnum):
    """The harshest thing that an episode does to the nodes."""

    NONE = "none"
    WITHOUT_CRASH = "without-crash"
    CRASH = "crash"


class EpisodeFinding(Struct, frozen=True):
    """One thing that is wrong with a system, with all episodes that showed it.

    The fields from `summary` on describe its first occurrence.

    Attributes:
        symptom: The promise that was broken, and how.
        verdict: It is unknown for what keeps a test from passing without failing it.
        episodes: The names of the episodes that showed it.
        disturbance: That of the first episode.
        summary: What happened, in one sentence.
        visit: The visit that showed it, such as "isolate leader (n2)", or "" before any.
        check: The check that reported it.
        signature: Its signature in that check, without the name of the system.
        details: Further lines, such as the end of a node's log.
        remedy: How to allow the behavior if it is intended, or "".
        run: The name of the run's directory. The runs of a test are in one directory.
        graph: The path of its graph in the run's directory, or "".
        command: The command that repeats it.
        logged_errors: What the nodes logged before it.
        visit_number: The number of `visit` in its run, or 0 if that is not known.
        precedes_faults: Whether it occurred before the first fault of its run.
    """

    symptom: Symptom
    verdict: Verdict
    episodes: tuple[str, ...]
    disturbance: Disturbance
    summary: str
    visit: str = ""
    check: str = ""
    signature: str = ""
    details: tuple[str, ...] = ()
    remedy: str = ""
    run: str = ""
    graph: str = ""
    command: str = ""
    logged_errors: tuple[LoggedError, ...] = ()
    visit_number: int = 0
    precedes_faults: bool = False

    def is_repeated_by(self, later: EpisodeFinding) -> bool:
        """Return whether a later finding is another occurrence of this one.

        Writes that are lost in a crash and writes that are lost while all nodes run have different
        causes, unless the system loses writes even without a fault.
        """
        if (self.symptom, self.verdict) != (later.symptom, later.verdict):
            return False
        if self.symptom.promise is not Promise.WRITES_KEPT:
            return True
        return self.disturbance in (Disturbance.NONE, later.disturbance)


class EpisodeTable(Struct, frozen=True):
    """The verdicts of a test with episodes. That of any other run is empty, and false.

    Attributes:
        rows: The episodes that have begun, in the order of the plan.
        findings: What is wrong, in the order in which it was found.
        unfinished: The episodes that have a visit which has not run.
        runs: The names of the directories of the test's runs, if they were saved.
        ops: The number of client operations in all of them.
        duration_s: The wall-clock duration of the test, if it had several runs.
        main_run: The name of the directory of the test's main run, if that is another run.
        load: The latest load that was chosen, if there was a calibration.
    """

    rows: tuple[EpisodeRow, ...] = ()
    findings: tuple[EpisodeFinding, ...] = ()
    unfinished: tuple[str, ...] = ()
    runs: tuple[str, ...] = ()
    ops: int = 0
    duration_s: float | None = None
    main_run: str = ""
    load: Load | None = None

    def __bool__(self) -> bool:
        return bool(self.rows or self.findings or self.unfinished)

    @property
    def has_other_runs(self) -> bool:
        """Whether the test had more runs than the one that has this table."""
        return len(self.runs) > 1 or bool(self.main_run)

    def only_repeats(self, earlier: Sequence[EpisodeFinding]) -> bool:
        """Return whether the table has findings, and each repeats one of `earlier`."""
        return bool(self.findings) and all(
            any(known.is_repeated_by(finding) for known in earlier) for finding in self.findings
        )

    def list_findings(self, episode: str) -> list[tuple[int, EpisodeFinding]]:
        """Return the findings that an episode showed, each with its number."""
        numbered = enumerate(self.findings, 1)
        return [(number, finding) for number, finding in numbered if episode in finding.episodes]


def merge_rows(rows: Iterable[EpisodeRow]) -> tuple[EpisodeRow, ...]:
    """Return one row for each episode, in the order of their first occurrence."""
    by_name: dict[str, EpisodeRow] = {}
    for row in rows:
        by_name[row.name] = by_name[row.name].merge(row) if row.name in by_name else row
    return tuple(by_name.values())


def merge_findings(findings: Iterable[EpisodeFinding]) -> tuple[EpisodeFinding, ...]:
    """Return the distinct findings, each with the episodes of its repetitions."""
    distinct: list[EpisodeFinding] = []
    for finding in findings:
        for index, earlier in enumerate(distinct):
            if earlier.is_repeated_by(finding):
                episodes = _join_distinct(earlier.episodes, finding.episodes)
                distinct[index] = replace(earlier, episodes=episodes)
                break
        else:
            distinct.append(finding)
    return tuple(distinct)


def merge_tables(tables: Sequence[EpisodeTable], unfinished: Iterable[str]) -> EpisodeTable:
    """Return the table of several runs, which together have left these episodes `unfinished`."""
    return EpisodeTable(
        merge_rows(row for table in tables for row in table.rows),
        merge_findings(finding for table in tables for finding in table.findings),
        tuple(dict.fromkeys(unfinished)),
        tuple(run for table in tables for run in table.runs),
        sum(table.ops for table in tables),
        load=next((table.load for table in reversed(tables) if table.load), None),
    )


def _join_distinct(first: Sequence[str], second: Sequence[str]) -> tuple[str, ...]:
    return tuple(dict.fromkeys((*first, *second)))
