"""Group the failures in a results directory by signature, and track them across sessions."""

from __future__ import annotations

import re
import shlex
from collections import Counter
from collections.abc import Collection, Mapping, Sequence
from contextlib import suppress
from datetime import datetime, timedelta
from itertools import takewhile
from pathlib import Path

from msgspec import Struct
from msgspec.structs import replace

from weaklink.checker.proof.gaps import Gap
from weaklink.harness.analysis.antithesis_assertions import find_uncovered_assertions
from weaklink.harness.base.errors import UserError
from weaklink.harness.base.exit_codes import EXIT_ERROR, EXIT_FAILED, EXIT_OK, EXIT_UNKNOWN
from weaklink.harness.base.gc_paused import gc_paused
from weaklink.harness.base.text import pluralize, sanitize_line, strip_control_chars
from weaklink.harness.plan.migration import FORMAT_VERSION, reject_newer_format
from weaklink.harness.results import campaign_stats
from weaklink.harness.results.acceptance_history import AcceptanceStatus, track_acceptances
from weaklink.harness.results.build_history import FailureOrigin, find_first_build
from weaklink.harness.results.campaign_stats import (
    FailureStats,
    RunTally,
    SavedRunSummary,
    get_origin,
)
from weaklink.harness.results.fix_tracker import MAX_CHANCE_OF_ABSENCE, compute_chance_of_absence
from weaklink.harness.results.former_signatures import FORMAT_WITH_FILE_NAMES, migrate_signature
from weaklink.harness.results.program_build import shorten_hash
from weaklink.harness.results.run_counts import (
    SignatureTracker,
    count_failures,
    count_passes,
    find_sites,
    select_samples,
)
from weaklink.harness.results.run_directory import (
    FAILURE_REPORT_FILE,
    VersionedFile,
    find_first_plot,
    safe_read_json,
)
from weaklink.harness.results.run_origin import Purpose
from weaklink.harness.results.unrelated_programs import separate_programs

FAILURES_FILE = "failures.json"
MAX_EXAMPLES = 5  # Per failure.

# The first three states are those of a failure that was seen in the latest session.
NEW = "new"
REGRESSED = "regressed"
ONGOING = "ongoing"
NOT_SEEN = "not seen"
NOT_RUN = "not run"
RESOLVED = "resolved"
ACCEPTED = "accepted"  # Seen in the latest session, by a search that accepts it.
FOR_REVIEW = "for review"  # Seen in the latest session, by a search that only lists it.
TRIAGE_STATES = (NEW, REGRESSED, ONGOING, FOR_REVIEW, ACCEPTED, NOT_SEEN, NOT_RUN, RESOLVED)
ACTIVE_STATES = (NEW, REGRESSED, ONGOING)  # Seen in the latest session, and not accepted.
TOLERATED_STATES = (FOR_REVIEW, ACCEPTED)

RESOLVED_DISPLAY_SESSIONS = 7  # For how many sessions a resolved failure is still listed.
RETENTION_PERIOD = timedelta(days=90)  # Counted from the last occurrence.

_WEAKLINK_COMMAND = re.compile(
    r'((?:\w+="\$\{\w+\?\}" '
    # A plain value, of a variable that cannot make the command load other code.
    r"|(?!LD_|DYLD_|PYTHON|OPENSSL|WEAKLINK|\w*(?:PATH|HOME|DIR|ENV|RC)=)\w+=[\w-]+ )*)"
    r"(\S*weaklink( (?:run|fuzz|replay|maelstrom) .*))"
)


class FailureExample(Struct):
    """A plan that triggered a failure.

    `plan` is a path relative to the results directory. `base_file` is the plan file from which it
    was derived, and whose accepted failures for `base_cell` apply to it.
    """

    plan: str
    is_smallest: bool = False
    base_file: str = ""
    base_cell: str = ""


class FailureRecord(Struct):
    """The entry for one failure signature in failures.json.

    Attributes:
        first: When a campaign first saw the failure.
        last: When a campaign last saw it.
        count: The number of occurrences.
        system: The system under test.
        link: A URL that the user may add, such as that of an issue.
        examples: Plans that triggered it, smallest first. Different bugs can share a signature, so
            the example of a fixed bug is kept along with newer ones.
        former_signatures: What release 0.1.0 called the failure, and marked its issues with.
    """

    first: str = ""
    last: str = ""
    count: int = 0
    system: str = ""
    link: str = ""
    examples: list[FailureExample] = []
    format_version: int = FORMAT_VERSION
    former_signatures: list[str] = []


def read_failure_records(
    path: Path, program_names: Collection[str] = ()
) -> dict[str, FailureRecord]:
    """Read a failures.json, and migrate the older signatures of the named programs.

    Raises:
        UserError: If the file is damaged, or a newer version saved it.
    """
    versions = safe_read_json(path, dict[str, VersionedFile])
    for saved in versions.values():
        reject_newer_format(path, saved.format_version)
    records: dict[str, FailureRecord] = {}
    for saved_signature, record in safe_read_json(path, dict[str, FailureRecord]).items():
        signature = saved_signature
        if versions.get(signature, record).format_version <= FORMAT_WITH_FILE_NAMES:
            record.format_version = FORMAT_WITH_FILE_NAMES  # That format had no such field.
            signature = migrate_signature(saved_signature, program_names)
        if signature != saved_signature:
            record.former_signatures = [saved_signature]
            record.format_version = FORMAT_VERSION
        known = records.get(signature)
        records[signature] = merge_failure_records(known, record) if known else record
    return records


def merge_failure_records(merged: FailureRecord, added: FailureRecord) -> FailureRecord:
    """Combine two records of one failure."""
    older, newer = sorted((merged, added), key=lambda record: record.last)
    examples = {example.plan: example for example in newer.examples + older.examples}
    return FailureRecord(
        first=min(filter(None, (merged.first, added.first)), default=""),
        last=newer.last,
        count=max(merged.count, added.count),  # They may overlap. The tallies have exact counts.
        system=newer.system,
        link=merged.link or added.link,
        examples=list(examples.values())[:MAX_EXAMPLES],
        format_version=max(merged.format_version, added.format_version),
        former_signatures=sorted({*merged.former_signatures, *added.former_signatures}),
    )


class SessionSummary(Struct, frozen=True):
    """The number of runs in a session, by result, gap and plan.

    `errored` runs have no verdict. `tolerated` counts those of the failed runs that do not fail a
    search, by one of TOLERATED_STATES and then by plan. `commits` are abbreviated, oldest first.
    """

    start_time: datetime
    end_time: datetime
    runs: int
    passed: int
    failed: int
    unknown: int
    errored: int
    gaps: Mapping[str, int] = {}
    plan_exit_codes: Mapping[str, Mapping[int, int]] = {}
    session_id: str = ""
    tolerated: Mapping[str, Mapping[str, int]] = {}
    commits: tuple[str, ...] = ()


class SessionStatus(Struct, frozen=True):
    """A failure group's state after one session, and how many of the session's runs showed it.

    `state` is "" before the first occurrence.
    """

    state: str
    runs: int


class FailureGroup(Struct, frozen=True):
    """All failures with one signature.

    The summary, command and paths describe one example run, preferably that of the shrunk plan.
    Paths start with the results directory, and are None if the file does not exist.

    Attributes:
        state: One of TRIAGE_STATES.
        explanation: A few sentences on how often the failure occurred, and why it has this state.
        exit_code: 1 for an unexpected verdict, or 2 or 255 for runs without a verdict.
        runs: The number of failing runs in all sessions.
        statuses: The status after each session, oldest first.
        plot: A PNG file.
        link: The URL from failures.json, or "".
        remedy: How to resolve an unknown verdict, or "".
        former_signatures: As in `FailureRecord`.
        origin: The builds between which it began, or last regressed, if they are known.
        differs_from_acceptance: Whether it has an entry that did not cover its latest runs.
        plans: The plans that showed it in the last session in which it occurred.
    """

    signature: str
    state: str
    summary: str
    explanation: str
    exit_code: int
    first_seen: datetime
    last_seen: datetime
    runs: int
    statuses: tuple[SessionStatus, ...]
    reproduce: str
    run_dir: Path | None
    plot: Path | None
    report: Path | None
    failure_report: Path | None
    link: str
    remedy: str = ""
    former_signatures: tuple[str, ...] = ()
    origin: FailureOrigin | None = None
    differs_from_acceptance: bool = False
    plans: tuple[str, ...] = ()


class TriageReport(Struct, frozen=True):
    """The failure groups, sessions and runs of a results directory.

    Attributes:
        groups: In the order of TRIAGE_STATES, and then the most frequent first.
        sessions: Oldest first.
        runs: The runs that have a directory, oldest first.
        uncovered_assertions: The nodes' assertions that were never reached, or never true, in the
            latest session.
        search_gaps: The gaps of each search in the latest session, by its name.
        untested: The lines that say what each of those searches left out.
        obsolete_acceptances: The obsolete entries of the plans that ran in the latest session.
        unseen_acceptances: Their other entries whose failure did not occur in that session.
    """

    groups: tuple[FailureGroup, ...]
    sessions: tuple[SessionSummary, ...]
    runs: tuple[SavedRunSummary, ...]
    uncovered_assertions: dict[str, list[str]] = {}
    search_gaps: dict[str, list[Gap]] = {}
    untested: dict[str, list[str]] = {}
    obsolete_acceptances: tuple[AcceptanceStatus, ...] = ()
    unseen_acceptances: tuple[AcceptanceStatus, ...] = ()

    @property
    def unaccepted_gaps(self) -> list[Gap]:
        """The gaps that keep the searches of the latest session from passing."""
        return [gap for gaps in self.search_gaps.values() for gap in gaps if not gap.is_accepted]


def load_triage(
    results_dir: Path, executable: str = "weaklink", unsaved: Mapping[Path, RunTally] | None = None
) -> TriageReport:
    """Summarize the failures in a results directory: grouped, and marked as new or known.

    Unreadable files are skipped, and nothing is written. Reproduction commands in the report start
    with `executable`. `unsaved` holds statistics that could not be written to their files. They
    replace what those files contain.
    """
    with gc_paused():
        runs = campaign_stats.load_run_summaries(results_dir)
    program_names = {run.build.name for run in runs if run.build.name}
    campaigns = campaign_stats.load_tallies(results_dir, program_names)
    if unsaved:
        campaigns.update(unsaved)
    program_names |= campaign_stats.list_program_names(campaigns.values())
    for run in runs:
        run.migrate_signatures(program_names)
    tallies = campaign_stats.group_into_sessions(
        campaigns.values(),
        _omit_repeats(_mark_accepted_reproductions(results_dir, runs, campaigns.values())),
        campaign_stats.get_session_id(),
    )
    if not tallies:
        return TriageReport((), (), tuple(runs))
    acceptances = track_acceptances(tallies)
    latest = tallies[-1]
    entries = [entry for entry in acceptances[-1] if entry.file in latest.plan_files]
    obsolete = [entry for entry in entries if entry.is_obsolete]
    unseen = [
        entry
        for entry in entries
        if not entry.is_obsolete and not latest.has_failure_in_scope(entry.file, entry.signature)
    ]

    shared_signatures = separate_programs(tallies, runs)
    records: dict[str, FailureRecord] = {}
    with suppress(UserError):
        records = read_failure_records(results_dir / FAILURES_FILE, program_names)
    for signature in shared_signatures & records.keys():
        records[signature].count = 0  # It includes the runs of other programs.

    run_dirs = {run.directory: results_dir / run.directory for run in runs if run.exit_code}
    signatures = {signature for session in tallies for signature in session.failures}
    groups = [
        _build_failure_group(
            signature,
            tallies,
            acceptances,
            records.get(signature, FailureRecord()),
            run_dirs,
            executable,
        )
        for signature in signatures
    ]
    groups = [group for group in groups if _is_still_listed(group, tallies[-1].ended)]
    groups.sort(
        key=lambda group: (
            TRIAGE_STATES.index(group.state),
            group.exit_code != EXIT_FAILED,
            -group.runs,
            group.signature,
        )
    )

    return TriageReport(
        groups=tuple(groups),
        sessions=tuple(map(_summarize_session, tallies)),
        runs=tuple(runs),
        uncovered_assertions=find_uncovered_assertions(latest.assertion_coverage),
        search_gaps=latest.search_gaps,
        untested=latest.untested,
        obsolete_acceptances=tuple(obsolete),
        unseen_acceptances=tuple(unseen),
    )


def _omit_repeats(runs: Sequence[SavedRunSummary]) -> list[SavedRunSummary]:
    """Return `runs` without the replays that show the failure of their original once more."""
    signatures = {run.directory: run.signature for run in runs if run.signature}

    def is_repeat(run: SavedRunSummary) -> bool:
        origin = get_origin(run)
        is_replay = origin.purpose is Purpose.REPLAY and origin.parent != run.directory
        return is_replay and signatures.get(origin.parent) == run.signature

    return [run for run in runs if not is_repeat(run)]


def _mark_accepted_reproductions(
    results_dir: Path, runs: Sequence[SavedRunSummary], campaigns: Collection[RunTally]
) -> list[SavedRunSummary]:
    """Return `runs`, with the `accepted_reason` of each that only repeats an accepted failure.

    `run` and `replay` do not read the files of accepted failures. Such a run is compared with the
    searches' latest run of the same plan, cell and signature. `runs` start with the oldest.
    """
    searched = {directory for tally in campaigns for directory in tally.directories}
    originals = {_identify_failure(run): run for run in runs if run.directory in searched}
    if not any(run.accepted_reason for run in originals.values()):
        return list(runs)
    sessions = campaign_stats.group_into_sessions(campaigns, (), campaign_stats.get_session_id())
    entries = track_acceptances(sessions)[-1]
    accepted = {entry.signature for entry in entries if not entry.is_obsolete}

    accepted_sites = {
        (signature, row.episode)
        for tally in campaigns
        for row in tally.counts
        for signature in row.failures
        if signature not in tally.unaccepted.get(row.scope, ())
    }

    marked = list(runs)
    for index, run in enumerate(runs):
        original = originals.get(_identify_failure(run))
        if original is None or run.directory in searched or run.signature not in accepted:
            continue
        if not _has_same_place(run, original, accepted_sites):
            continue
        findings = set(campaign_stats.load_signatures(results_dir / run.directory))
        known = set(campaign_stats.load_signatures(results_dir / original.directory))
        if findings and findings <= known:
            marked[index] = replace(run, accepted_reason=original.accepted_reason)
    return marked


def _has_same_place(
    run: SavedRunSummary, original: SavedRunSummary, accepted_sites: Collection[tuple[str, str]]
) -> bool:
    """Return whether a run failed in the plan file of `original`, and only in accepted episodes."""
    origins = [get_origin(run), get_origin(original)]
    files = {each.key.plan for each in origins if each.key.content and not each.parent}
    return len(files) < 2 and all(
        (signature, one.episode) in accepted_sites
        for signature, circumstances in run.circumstances.items()
        for one in circumstances
        if one.episode
    )


def _identify_failure(run: SavedRunSummary) -> tuple[str, frozenset[tuple[str, str]], str]:
    base_plan = run.plan.removeprefix(campaign_stats.FUZZ_PLAN_PREFIX)
    return base_plan, frozenset(run.cell.items()), run.signature


def _is_still_listed(group: FailureGroup, now: datetime) -> bool:
    recent_statuses = group.statuses[-RESOLVED_DISPLAY_SESSIONS - 1 :]
    is_long_resolved = all(status.state == RESOLVED for status in recent_statuses)
    return now - group.last_seen < RETENTION_PERIOD and not is_long_resolved


def format_day_and_time(time: datetime) -> str:
    """Format a time for pages and terminal output.

    >>> format_day_and_time(datetime(2027, 1, 5, 2, 30))
    '5 Jan, 02:30'
    """
    return f"{time.day} {time:%b, %H:%M}"


class _FailureTracker:
    """Tracks the state of one failure group from session to session.

    Attributes:
        onset: The session in which the failure began, returned or changed, if its results remain.
    """

    def __init__(self, signature: str, *, is_known: bool) -> None:
        self.signature = signature
        self.state = ONGOING if is_known else ""
        self.fix = SignatureTracker(signature)
        self.onset: RunTally | None = None
        self._differed_from_acceptance = False

    def add_session(
        self, session: RunTally, acceptances: Sequence[AcceptanceStatus]
    ) -> SessionStatus:
        """Update this failure's status with the results of one more test session.

        Sessions must be added oldest first, and the first one must contain the failure.
        `acceptances` has the status of all accepted entries after `session`.

        Returns:
            The updated status, such as new or resolved, and the number of runs in `session` that
                showed the failure.
        """
        retried = session.retried.get(self.signature, [])
        entries = [entry for entry in acceptances if entry.signature == self.signature]
        stats = session.failures.get(self.signature)
        self.fix.add_rows(session.counts, retried)
        if stats:
            has_changed = stats.differs_from_acceptance and not self._differed_from_acceptance
            self._differed_from_acceptance = stats.differs_from_acceptance
            if has_changed or self.state in ("", RESOLVED):
                self.onset = session
            has_returned = any(_has_returned_in(session, entry) for entry in entries)
            self.state = (
                NEW if has_changed else self._choose_state(stats, has_returned=has_returned)
            )
            return SessionStatus(self.state, stats.runs)

        # The failure may be fixed in most plans, but still accepted in one in which it is rare.
        is_accepted = any(not entry.is_obsolete for entry in entries)
        if self.state == RESOLVED or (self.fix.is_fixed and not is_accepted):
            self.state = RESOLVED
        elif retried or count_passes(session.counts, self.fix.sites).total():
            self.state = NOT_SEEN
        else:
            self.state = NOT_RUN
        return SessionStatus(self.state, 0)

    def _choose_state(self, stats: FailureStats, *, has_returned: bool) -> str:
        """Return the state after a session in which the failure occurred."""
        if has_returned:
            return ONGOING if self.state in (REGRESSED, ONGOING) else REGRESSED
        if stats.is_for_review:
            return FOR_REVIEW
        if stats.accepted_reason:
            return ACCEPTED
        if self.state in TOLERATED_STATES:
            return NEW
        return {"": NEW, RESOLVED: REGRESSED}.get(self.state, ONGOING)


def _find_origin(tracker: _FailureTracker, tallies: Sequence[RunTally]) -> FailureOrigin | None:
    if tracker.onset is None:
        return None
    earlier = takewhile(lambda session: session is not tracker.onset, tallies)
    rows = [row for session in earlier for row in session.counts]
    return find_first_build(tracker.signature, tracker.fix.sites, rows, tracker.onset.counts)


def _has_returned_in(session: RunTally, entry: AcceptanceStatus) -> bool:
    return entry.is_obsolete and session.has_failure_in_scope(entry.file, entry.signature)


def _build_failure_group(
    signature: str,
    tallies: Sequence[RunTally],
    acceptances: Sequence[Sequence[AcceptanceStatus]],
    record: FailureRecord,
    run_dirs: Mapping[str, Path],
    executable: str,
) -> FailureGroup:
    """Build the report entry for one failure: its status, occurrences and example run.

    `tallies` holds the statistics of each test session, oldest first, and `acceptances` the
    accepted entries after each. `record` is the failure's entry in failures.json.
    """
    sightings = [
        session.failures[signature] for session in tallies if signature in session.failures
    ]
    start = next(i for i, session in enumerate(tallies) if signature in session.failures)
    first_seen = min(
        sightings[0].first, campaign_stats.parse_datetime(record.first) or sightings[0].first
    )
    tracker = _FailureTracker(signature, is_known=first_seen < tallies[start].started)
    statuses = [SessionStatus("", 0)] * start
    statuses += map(tracker.add_session, tallies[start:], acceptances[start:])
    runs = max(record.count, sum(stats.runs for stats in sightings))  # Old tallies get deleted.

    example = next(
        (stats for stats in sightings[::-1] if stats.directory in run_dirs), sightings[-1]
    )
    run_dir = run_dirs.get(example.directory)
    plot = find_first_plot(run_dir) if run_dir else None
    sentences = _explain_state(tracker, tallies, first_seen, runs)
    if sightings[-1].acceptance_note and tracker.state in (*ACTIVE_STATES, ACCEPTED):
        sentences.append(sanitize_line(sightings[-1].acceptance_note))
    reason = "" if sightings[-1].is_for_review else sightings[-1].accepted_reason
    if reason and tracker.state in (ACCEPTED, NOT_SEEN, NOT_RUN):
        sentences.append(f"Accepted: {sanitize_line(reason)}")
    return FailureGroup(
        signature=signature,
        state=tracker.state,
        summary=sanitize_line(example.summary or "A failure without a saved summary"),
        explanation=" ".join(sentences),
        exit_code=example.exit_code,
        first_seen=first_seen,
        last_seen=sightings[-1].last,
        runs=runs,
        statuses=tuple(statuses),
        reproduce=_safe_repro_command(example.reproduce, run_dir, executable),
        run_dir=run_dir,
        plot=plot.with_suffix(".png") if plot else None,
        report=_existing_file(run_dir, "report.html"),
        failure_report=_existing_file(run_dir, FAILURE_REPORT_FILE),
        link=record.link,
        remedy=strip_control_chars(example.remedy),
        former_signatures=tuple(record.former_signatures),
        origin=_find_origin(tracker, tallies),
        differs_from_acceptance=sightings[-1].differs_from_acceptance,
        plans=tuple(sightings[-1].plans),
    )


def _explain_state(
    tracker: _FailureTracker, tallies: Sequence[RunTally], first_seen: datetime, runs: int
) -> list[str]:
    """Return sentences on how often a failure occurred, and why it is new, resolved, etc.

    `tallies` holds the statistics of each test session, oldest first. `runs` is the total number of
    runs that showed the failure.
    """
    sightings = [
        session.failures[tracker.signature]
        for session in tallies
        if tracker.signature in session.failures
    ]
    session = tallies[-1]
    stats = sightings[-1]
    retried = session.retried.get(tracker.signature, [])
    if tracker.state in TOLERATED_STATES or (
        tracker.state == NEW and stats.differs_from_acceptance
    ):
        return [f"Seen in {pluralize(stats.runs, 'run')}."]
    is_fixed = bool(retried) and all(exit_code == EXIT_OK for exit_code in retried)

    if tracker.state in ACTIVE_STATES:
        sentences = [
            f"Seen in {pluralize(stats.runs, 'run')}, first on {format_day_and_time(first_seen)}."
        ]
        if tracker.state != NEW:
            last = f"{pluralize(stats.runs, 'run')} in the latest session"
            sentences = [
                f"Seen in {last}, and in {runs:,} since {format_day_and_time(first_seen)}."
            ]
        if tracker.state == REGRESSED and len(sightings) > 1:
            sentences.append(
                f"Before that, it was last seen on {format_day_and_time(sightings[-2].last)}."
            )
        if is_fixed:
            sentences.append(
                "The plan that originally showed this failure now passes, so this may be a "
                "different bug."
            )
        elif tracker.state == ONGOING and (
            plans := _format_newly_failing_plans(tracker.signature, tallies)
        ):
            sentences.append(
                f"This failure is new in {plans}, which used to pass, so this may be "
                "a different bug."
            )
        return sentences

    seen = f"Seen in {pluralize(runs, 'run')}, last on {format_day_and_time(stats.last)}."
    return [seen, *_explain_absence(tracker, session, is_fixed=is_fixed)]


def _explain_absence(tracker: _FailureTracker, session: RunTally, *, is_fixed: bool) -> list[str]:
    """Return sentences on what it shows that a failure did not occur in the latest session."""
    retried = session.retried.get(tracker.signature, [])
    sentences = []
    was_run = any(row.subject in tracker.fix.failed for row in session.counts)
    if tracker.state == NOT_RUN:
        plans = "the plans that showed this failure"
        return [
            f"No run of {plans} passed." if was_run else "Its plans were not run, or were edited.",
        ]
    failed = tracker.fix.failed.total()
    passed = tracker.fix.passed_since.total()
    if passed:
        before = pluralize(failed + tracker.fix.passed.total(), "run")
        sentences.append(
            f"This failure used to occur in {failed:,} of {before} of the affected plans."
        )
        sentences.append(f"Since then, {pluralize(passed, 'run')} passed.")
    if is_fixed:
        sentences.append("The plan that showed this failure passes now.")
    elif retried:
        sentences.append(
            f"In {sum(map(bool, retried)):,} of {pluralize(len(retried), 'run')}, the plan that "
            "showed this failure had another failure or no verdict, which may hide this one."
        )
    if tracker.state == NOT_SEEN and (needed := tracker.fix.estimate_passes_needed()):
        sentences.append(f"About {pluralize(needed, 'more passing run')} would resolve it.")
        if not was_run:
            sentences.append(
                "Only runs of the unchanged plans that showed it count, and this session had none."
            )
    return sentences


def _format_newly_failing_plans(signature: str, tallies: Sequence[RunTally]) -> str:
    """Return the comma-separated names of the plans in which a known failure is new.

    A plan is listed only if chance is unlikely to explain its earlier passes, given how often it
    fails now. This suggests a second bug with the same symptoms.

    `tallies` has the statistics of all sessions, oldest first.
    """
    earlier = select_samples(row for session in tallies[:-1] for row in session.counts)
    latest = select_samples(tallies[-1].counts)
    failed_earlier = count_failures(earlier, signature)
    if not failed_earlier:
        return ""
    sites = find_sites(latest, signature)
    passed = count_passes(latest, sites)
    passed_earlier = count_passes(earlier, sites)
    new_subjects = set()
    for subject, failed in count_failures(latest, signature).items():
        chance = compute_chance_of_absence(failed, passed[subject], passed_earlier[subject])
        if subject not in failed_earlier and chance < MAX_CHANCE_OF_ABSENCE:
            new_subjects.add(subject)
    return ", ".join(dict.fromkeys(row.plan for row in latest if row.subject in new_subjects))


def _safe_repro_command(saved_command: str, run_dir: Path | None, executable: str) -> str:
    """Return a command that reproduces a run, or "" if there is none.

    `saved_command` is untrusted, so it is used only if it is a plain Weaklink invocation. Otherwise
    the result replays `run_dir`.
    """
    if match := _WEAKLINK_COMMAND.fullmatch(saved_command):
        variables, command, arguments = match.groups()
        with suppress(ValueError):
            is_only_quoted_words = shlex.join(shlex.split(command)) == command
            if is_only_quoted_words:
                return f"{variables}{shlex.quote(executable)}{arguments}"
    return shlex.join([executable, "replay", str(run_dir)]) if run_dir else ""


def _existing_file(run_dir: Path | None, name: str) -> Path | None:
    path = run_dir / name if run_dir else None
    return path if path and path.is_file() else None


def _summarize_session(tally: RunTally) -> SessionSummary:
    """Count a test session's runs by outcome: passed, failed, unknown and errored."""
    codes = (EXIT_OK, EXIT_FAILED, EXIT_UNKNOWN, EXIT_ERROR)
    passed, failed, unknown, errored = (tally.exit_codes.get(code, 0) for code in codes)
    runs = sum(tally.exit_codes.values())
    commits = dict.fromkeys(shorten_hash(row.build.commit) for row in tally.counts)
    return SessionSummary(
        tally.started,
        tally.ended,
        runs,
        passed,
        failed,
        unknown,
        errored,
        tally.gaps,
        tally.plan_exit_codes,
        tally.session_id,
        _count_tolerated_runs(tally),
        tuple(filter(None, commits)),
    )


def _count_tolerated_runs(tally: RunTally) -> dict[str, Counter[str]]:
    counts = {state: Counter[str]() for state in TOLERATED_STATES}
    for stats in tally.failures.values():
        if stats.exit_code == EXIT_FAILED:
            state = FOR_REVIEW if stats.is_for_review else ACCEPTED
            # A sweep gives its reason only at its end, for all runs of the failure.
            counts[state].update(stats.plans if stats.accepted_reason else stats.accepted_plans)
    return counts
