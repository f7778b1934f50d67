"""What went wrong in a folder of results, cause by cause: what is new, still there, or gone."""

from __future__ import annotations

import re
import shlex
from collections import Counter
from collections.abc import Mapping, Sequence
from contextlib import suppress
from datetime import datetime, timedelta
from pathlib import Path

from msgspec import Struct

from weaklink.harness.base.errors import UserError
from weaklink.harness.base.exit_codes import EXIT_ERROR, EXIT_FAILED, EXIT_OK, EXIT_UNKNOWN
from weaklink.harness.base.gc_paused import gc_paused
from weaklink.harness.history.antithesis_assertions import find_uncovered_assertions
from weaklink.harness.history.formatting import pluralize, sanitize_line
from weaklink.harness.store import campaign_stats as nights
from weaklink.harness.store.campaign_stats import FailureStats, RunTally, SavedRunSummary
from weaklink.harness.store.run_directory import (
    FAILURE_REPORT_FILE,
    find_first_plot,
    safe_read_json,
)

FAILURES_FILE = "failures.json"

NEW, REGRESSED, ONGOING = "new", "back", "still there"  # the last night saw it
NOT_SEEN, NOT_RUN, RESOLVED = "not seen", "not tried", "gone"
TRIAGE_STATES = (NEW, REGRESSED, ONGOING, NOT_SEEN, NOT_RUN, RESOLVED)

# times that a cause should have shown since it was last seen, for it to be gone
MIN_EXPECTED_OCCURRENCES = 3
RESOLVED_DISPLAY_SESSIONS = 7  # nights for which a cause that is gone is mentioned
RETENTION_PERIOD = timedelta(days=90)  # after it was last seen

_WEAKLINK_COMMAND = re.compile(
    r"((?:\w+=\.\.\. )*)\S*weaklink( (?:run|fuzz|explore|replay|maelstrom) .*)"
)


class FailureExample(Struct):
    """A plan that showed a failure (from the folder of results), and whether it `is_smallest`."""

    plan: str
    is_smallest: bool = False


class FailureRecord(Struct):
    """What failures.json knows of a failure: when campaigns first and last saw it, how often, its
    system, a `link` that somebody may add, such as to an issue, and `examples`, the smaller
    first: bugs may look alike, so that of one that was mended is kept beside that of the next.
    `former_signatures` are the signatures that earlier releases gave this failure."""

    first: str = ""
    last: str = ""
    count: int = 0
    system: str = ""
    link: str = ""
    examples: list[FailureExample] = []
    former_signatures: list[str] = []


class SessionSummary(Struct, frozen=True):
    """The runs of a night, and what came of them. `errored` ones did not get to a verdict."""

    start_time: datetime
    end_time: datetime
    runs: int
    passed: int
    failed: int
    unknown: int
    errored: int


class SessionStatus(Struct, frozen=True):
    """A cause after one night: its state, which is "" until it is first seen, and how many `runs`
    of that night showed it."""

    state: str
    runs: int


class FailureGroup(Struct, frozen=True):
    """All failures of one `signature`. `state` is one of STATES, and `explanation` says in a few sentences how
    often it was seen, since when, and why it has that state. `exit_code` is that of its runs: 1, or 2 or
    255 where they got no verdict. `runs` counts them over all nights, and `statuses` night by night.

    `headline`, `command` and the paths are of one run: that of its smallest plan, if it has one.
    The paths begin with the folder of results, and are None where there is no such file. `plot`
    is a PNG. `link` is the address that failures.json has for it, or ""."""

    signature: str
    state: str
    headline: str
    explanation: str
    exit_code: int
    first_seen: datetime
    last_seen: datetime
    runs: int
    statuses: tuple[SessionStatus, ...]
    command: str
    run_dir: Path | None
    plot: Path | None
    report: Path | None
    failure_report: Path | None
    link: str
    former_signatures: tuple[str, ...] = ()


class TriageReport(Struct, frozen=True):
    """The `groups` in the order of STATES, the frequent first; the `sessions`, oldest first; and the
    `runs` that have a folder, oldest first. `uncovered_assertions` are the nodes' assertions that the last night
    never saw true, or never reached."""

    groups: tuple[FailureGroup, ...]
    sessions: tuple[SessionSummary, ...]
    runs: tuple[SavedRunSummary, ...]
    uncovered_assertions: dict[str, list[str]] = {}


def load_triage(
    results_dir: Path, executable: str = "weaklink", unsaved: RunTally | None = None
) -> TriageReport:
    """What is to be said of a folder of results. It only reads, and passes over what cannot be
    read. Commands begin with `executable`. An `unsaved` tally is counted with those in the folder."""
    with gc_paused():
        runs = nights.load_run_summaries(results_dir)
    campaigns = [*nights.load_tallies(results_dir).values(), *([unsaved] if unsaved else [])]
    tallies = nights.group_into_sessions(campaigns, runs)
    records: dict[str, FailureRecord] = {}
    with suppress(UserError):
        records = safe_read_json(results_dir / FAILURES_FILE, dict[str, FailureRecord])
    run_dirs = {run.folder: results_dir / run.folder for run in runs if run.exit}
    signatures = {signature for session in tallies for signature in session.seen}
    groups = [
        _build_failure_group(
            signature, tallies, records.get(signature, FailureRecord()), run_dirs, executable
        )
        for signature in signatures
    ]
    groups = [
        group
        for group in groups
        if tallies[-1].ended - group.last_seen < RETENTION_PERIOD
        and any(
            status.state != RESOLVED for status in group.statuses[-RESOLVED_DISPLAY_SESSIONS - 1 :]
        )
    ]
    groups.sort(
        key=lambda g: (
            TRIAGE_STATES.index(g.state),
            g.exit_code != EXIT_FAILED,
            -g.runs,
            g.signature,
        )
    )
    uncovered = find_uncovered_assertions(tallies[-1].reached) if tallies else {}
    return TriageReport(
        tuple(groups), tuple(map(_summarize_session, tallies)), tuple(runs), uncovered
    )


def format_day_and_time(time: datetime) -> str:
    """A moment as the page and the terminal say it.

    >>> format_day_and_time(datetime(2027, 1, 5, 2, 30))
    '5 Jan, 02:30'
    """
    return f"{time.day} {time:%b, %H:%M}"


class _FailureTracker:
    """A cause from night to night, and the evidence for its state.

    Only a run that passes says that a cause is not there: another failure may hide it."""

    def __init__(self, signature: str, *, is_known: bool) -> None:
        self.signature, self.state = signature, ONGOING if is_known else ""
        self.failed: Counter[str] = Counter()  # runs, by setting
        self.passed: Counter[str] = Counter()  # until it was last seen
        self.passed_since: Counter[str] = Counter()  # runs that passed after that

    def add_session(self, session: RunTally) -> SessionStatus:
        """Take in a night. The first is one that saw it."""
        retried = session.retried.get(self.signature, [])
        if stats := session.seen.get(self.signature):
            if self.state != RESOLVED:  # what passed while it was mended does not make it rare
                self.passed += self.passed_since
            self.passed_since.clear()
            self.failed.update(stats.settings)
            self.passed.update({config: session.passed.get(config, 0) for config in self.failed})
            self.state = {"": NEW, RESOLVED: REGRESSED}.get(self.state, ONGOING)
            return SessionStatus(self.state, stats.runs)
        passed = {config: session.passed.get(config, 0) for config in self.failed}
        self.passed_since.update(passed)
        if self.state == RESOLVED or (
            self.expected_occurrences() >= MIN_EXPECTED_OCCURRENCES and not any(retried)
        ):
            self.state = RESOLVED
        else:
            self.state = NOT_SEEN if retried or any(passed.values()) else NOT_RUN
        return SessionStatus(self.state, 0)

    def expected_occurrences(self) -> float:
        """How often it would have shown since it was last seen, if it were as frequent as ever."""
        return sum(
            _expected_failures(n, self.passed[config], self.passed_since[config])
            for config, n in self.failed.items()
        )


def _build_failure_group(
    signature: str,
    tallies: Sequence[RunTally],
    record: FailureRecord,
    run_dirs: Mapping[str, Path],
    executable: str,
) -> FailureGroup:
    sightings = [session.seen[signature] for session in tallies if signature in session.seen]
    start = next(i for i, session in enumerate(tallies) if signature in session.seen)
    first_seen = min(sightings[0].first, nights.parse_datetime(record.first) or sightings[0].first)
    tracker = _FailureTracker(signature, is_known=first_seen < tallies[start].began)
    statuses = [SessionStatus("", 0)] * start + [
        tracker.add_session(session) for session in tallies[start:]
    ]
    runs = max(record.count, sum(stats.runs for stats in sightings))  # old tallies are deleted
    example = next((stats for stats in sightings[::-1] if stats.folder in run_dirs), sightings[-1])
    run_dir = run_dirs.get(example.folder)
    plot = find_first_plot(run_dir) if run_dir else None
    return FailureGroup(
        signature=signature,
        state=tracker.state,
        headline=sanitize_line(example.headline or signature),
        explanation=" ".join(_explain_state(tracker, tallies, first_seen, runs)),
        exit_code=example.exit,
        first_seen=first_seen,
        last_seen=sightings[-1].last,
        runs=runs,
        statuses=tuple(statuses),
        command=_safe_repro_command(example.command, run_dir, executable),
        run_dir=run_dir,
        plot=plot.with_suffix(".png") if plot else None,
        report=_existing_file(run_dir, "report.html"),
        failure_report=_existing_file(run_dir, FAILURE_REPORT_FILE),
        link=record.link,
        former_signatures=tuple(record.former_signatures),
    )


def _explain_state(
    tracker: _FailureTracker, tallies: Sequence[RunTally], first_seen: datetime, runs: int
) -> list[str]:
    """The sentences that say why a cause has its state."""
    sightings = [
        session.seen[tracker.signature] for session in tallies if tracker.signature in session.seen
    ]
    session = tallies[-1]
    stats, retried = sightings[-1], session.retried.get(tracker.signature, [])
    is_fixed = bool(retried) and not any(retried)
    if tracker.state in (NEW, REGRESSED, ONGOING):
        sentences = [
            f"Seen in {pluralize(stats.runs, 'run')}, first on {format_day_and_time(first_seen)}."
        ]
        if tracker.state != NEW:
            last = f"{pluralize(stats.runs, 'run')} in the last night"
            sentences = [
                f"Seen in {last}, and in {runs:,} since {format_day_and_time(first_seen)}."
            ]
        if tracker.state == REGRESSED:
            sentences.append(
                f"Before that, it was last seen on {format_day_and_time(sightings[-2].last)}."
            )
        if is_fixed:
            sentences.append(
                "The plan that showed it before passes now, so this may be another bug."
            )
        elif tracker.state == ONGOING and (
            plans := _format_newly_failing_plans(sightings, tallies)
        ):
            sentences.append(
                f"It is new in {plans}, which used to pass, so this may be another bug."
            )
        return sentences
    sentences = [f"Seen in {pluralize(runs, 'run')}, last on {format_day_and_time(stats.last)}."]
    if tracker.state == NOT_RUN:
        was_run = any(config in session.passed for config in tracker.failed)
        plans = "the plans that showed it"
        return [
            *sentences,
            f"No run of {plans} passed." if was_run else f"None of {plans} was run.",
        ]
    failed, passed = tracker.failed.total(), tracker.passed_since.total()
    if passed:
        before = pluralize(failed + tracker.passed.total(), "fresh run")
        sentences.append(f"It used to show in {failed:,} of {before} of its plans.")
        sentences.append(f"Since then {passed:,} passed.")
    if is_fixed:
        sentences.append("The plan that showed it passes now.")
    elif retried:
        sentences.append(
            f"The plan that showed it had {pluralize(len(retried), 'run')} without it,"
        )
        sentences.append(
            f"but {sum(map(bool, retried)):,} failed in another way or got no verdict."
        )
    if tracker.state == NOT_SEEN and tracker.expected_occurrences() < MIN_EXPECTED_OCCURRENCES:
        sentences.append("Too few runs have passed to call it gone.")
    return sentences


def _format_newly_failing_plans(
    sightings: Sequence[FailureStats], tallies: Sequence[RunTally]
) -> str:
    """The plans that show a cause for the first time, though they have passed so often that it was
    DUE. Two bugs can have one symptom."""
    *before, stats = sightings
    *earlier, last = tallies
    return ", ".join(
        config.partition(" ")[0]
        for config, failed in stats.settings.items()
        if before and not any(config in other.settings for other in before)
        if _expected_failures(
            failed, last.passed.get(config, 0), sum(n.passed.get(config, 0) for n in earlier)
        )
        >= MIN_EXPECTED_OCCURRENCES
    )


def _expected_failures(failed: int, passed: int, runs: int) -> float:
    """In how many of these `runs` a cause would show, at the rate of those that failed and
    passed."""
    return runs * failed / max(1, failed + passed)


def _safe_repro_command(saved_command: str, run_dir: Path | None, executable: str) -> str:
    """A command that shows a run again. The one that is `saved_command` may be a stranger's, so it is only
    passed on if it calls Weaklink and does nothing else."""
    with suppress(ValueError):
        if (match := _WEAKLINK_COMMAND.fullmatch(saved_command)) and shlex.join(
            shlex.split(saved_command)
        ) == saved_command:
            return f"{match[1]}{shlex.quote(executable)}{match[2]}"
    return shlex.join([executable, "replay", str(run_dir)]) if run_dir else ""


def _existing_file(run_dir: Path | None, name: str) -> Path | None:
    return run_dir / name if run_dir and (run_dir / name).is_file() else None


def _summarize_session(tally: RunTally) -> SessionSummary:
    codes = (EXIT_OK, EXIT_FAILED, EXIT_UNKNOWN, EXIT_ERROR)
    passed, failed, unknown, errored = (tally.exits.get(code, 0) for code in codes)
    runs = sum(tally.exits.values())
    return SessionSummary(tally.began, tally.ended, runs, passed, failed, unknown, errored)
