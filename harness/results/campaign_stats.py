"""Statistics of the runs in a results directory, grouped into test sessions.

A single run is counted from its directory. A campaign deletes most of its run directories, so it
saves a tally in results/sessions/ instead. Each campaign writes a separate file, so the results of
shards can be merged by copying.
"""

from __future__ import annotations

import os
from collections import Counter
from collections.abc import Collection, Iterable, Sequence
from contextlib import suppress
from datetime import datetime, timedelta
from functools import partial
from itertools import product
from pathlib import Path
from typing import Annotated

from msgspec import Meta, Struct, ValidationError, convert
from msgspec.structs import replace

from weaklink.checker.proof.gaps import Gap, GapCode
from weaklink.harness.analysis.antithesis_assertions import AssertionCoverage, merge_coverage
from weaklink.harness.analysis.time_use import TimeUse
from weaklink.harness.base.error_codes import ErrorCode
from weaklink.harness.base.errors import UserError
from weaklink.harness.base.exit_codes import EXIT_OK
from weaklink.harness.base.manual import locate_page
from weaklink.harness.base.text import pluralize
from weaklink.harness.interfaces.driver_kind import DriverKind
from weaklink.harness.plan.migration import (
    FORMAT_VERSION,
    OLDEST_FORMAT,
    READABLE_FORMATS,
    derive_origin,
    migrate_tally,
    reject_newer_format,
)
from weaklink.harness.results.circumstances import Circumstances, Occurrences
from weaklink.harness.results.episode_table import EpisodeRow
from weaklink.harness.results.former_signatures import FORMAT_WITH_FILE_NAMES, migrate_signature
from weaklink.harness.results.outcomes import CheckOutcome, failure_signatures, omit_early_end
from weaklink.harness.results.program_build import ProgramBuild
from weaklink.harness.results.run_counts import Counts, RunCount, add_counts, count_test
from weaklink.harness.results.run_directory import (
    HISTORY_FILE,
    PLAN_FILE,
    RESULTS_FILE,
    read_file_format,
    read_run_format,
    safe_read_json,
)
from weaklink.harness.results.run_origin import RunOrigin, name_run
from weaklink.harness.results.run_result import RunResult

TALLIES_DIRECTORY = "sessions"
FUZZ_PLAN_PREFIX = "fuzz-"  # A generated plan has its base plan's name after this.
REVIEW_REASON = "listed for review, because it shows no harm"
SESSION_ID_FILE = "session-id"  # In the directory of a run, if its session has an ID.
UNFINISHED = -1  # The exit code of a run that has no results.

# Longer than a working day or a night's job, and shorter than the pause between two of those.
SESSION_LENGTH = timedelta(hours=12)

AwareDatetime = Annotated[datetime, Meta(tz=True)]


class _SavedEvidence(Struct, frozen=True):
    gaps: tuple[Gap, ...] = ()


class _SavedCheck(Struct, frozen=True):
    verdict: str = ""
    message: str | None = None
    summary: str = ""


class _SavedFinding(Struct, frozen=True):
    run: str = ""


class _SavedTable(Struct, frozen=True):
    """The fields of an `EpisodeTable` that tell which runs make up a test, and what passed."""

    rows: tuple[EpisodeRow, ...] = ()
    unfinished: tuple[str, ...] = ()
    findings: tuple[_SavedFinding, ...] = ()
    runs: tuple[str, ...] = ()
    main_run: str = ""
    ops: int = 0
    duration_s: Annotated[float, Meta(ge=0, le=1e8)] | None = None


class _SavedOutcomes(Struct):
    results: dict[str, CheckOutcome]


class SavedRunSummary(Struct):
    """The main fields of a saved run's results.json.

    The last four fields are set on loading: the run's directory relative to the results directory,
    its start time, the error if results.json could not be read, and the ID of its session.
    """

    plan: str = ""
    title: str = ""
    started: str = ""
    seed: int | str = ""
    driver: str = ""
    duration_s: Annotated[float, Meta(ge=0, le=1e8)] = 0.0
    ops: int = 0
    exit_code: int = UNFINISHED
    reproduce: str = ""
    signature: str = ""
    summary: str = ""
    remedy: str = ""
    accepted_reason: str = ""
    results: dict[str, _SavedCheck] = {}
    evidence: _SavedEvidence = _SavedEvidence()
    assertion_coverage: dict[str, AssertionCoverage] = {}
    cell: dict[str, str] = {}
    build: ProgramBuild = ProgramBuild()
    episode_table: _SavedTable = _SavedTable()
    circumstances: dict[str, tuple[Circumstances, ...]] = {}
    origin: RunOrigin | None = None
    format_version: int = FORMAT_VERSION
    directory: str = ""
    start_time: datetime = datetime.min
    read_error: str = ""
    session_id: str = ""

    @property
    def main_directory(self) -> str:
        """The `directory` of the main run of its test, which may be its own."""
        if main_run := self.episode_table.main_run:
            return f"{self.directory.partition('/')[0]}/{main_run}"
        return self.directory

    def migrate_signatures(self, program_names: Collection[str]) -> None:
        """Give the signature of a run in format 1 today's form."""
        if self.format_version == FORMAT_WITH_FILE_NAMES:
            self.signature = migrate_signature(self.signature, program_names)


class FailureStats(Struct, omit_defaults=True):
    """The occurrences of one failure in a campaign or session.

    `runs` is the total. `first` and `last` are the start times of the first and last run. The
    fields up to `has_saved_plan` describe the best example. Its directory is relative to the
    results directory, or "" if it was deleted. `accepted_reason` is "" unless the user has accepted
    every occurrence, or the search has given `REVIEW_REASON`. `plans` counts all runs by the name
    of their plan, and `accepted_plans` only the accepted ones. `acceptance_note` says how the runs
    differ from those that the user accepted. If `differs_from_acceptance`, that is why they are not
    accepted.
    """

    runs: RunCount
    first: AwareDatetime
    last: AwareDatetime
    exit_code: int
    summary: str
    reproduce: str
    directory: str = ""
    remedy: str = ""
    accepted_reason: str = ""
    is_deterministic: bool = False
    has_saved_plan: bool = False
    plans: dict[str, RunCount] = {}
    accepted_plans: dict[str, RunCount] = {}
    acceptance_note: str = ""
    differs_from_acceptance: bool = False

    @property
    def is_for_review(self) -> bool:
        """Whether the search tolerates the failure, although the user has not accepted it."""
        return self.accepted_reason == REVIEW_REASON


class AcceptedEntries(Struct, omit_defaults=True):
    """The entries of a file of accepted failures, when some runs were made.

    Attributes:
        reasons: The reason of each entry, by signature.
        obsolete: Those of `reasons` that were obsolete before these runs. They thus stay obsolete
            when the earlier tallies are deleted.
        outgrown: What each entry had seen, by its signature, if it did not cover these runs.
    """

    reasons: dict[str, str] = {}
    obsolete: dict[str, str] = {}
    outgrown: dict[str, tuple[Occurrences, ...]] = {}


class RunTally(Struct, omit_defaults=True, tag_field="format_version", tag=FORMAT_VERSION):
    """The results of a campaign, a single run or a session.

    Attributes:
        exit_codes: The number of runs with each exit code.
        counts: How often each plan and episode passed, and had each failure.
        failures: The occurrences of each failure signature.
        retried: The exit codes of reruns of saved examples, by their original signature.
        campaigns: Each campaign's command and shard, such as "chaos 2/4".
        directories: The run directories that the campaign kept.
        assertion_coverage: The combined coverage of each of the nodes' assertions.
        gaps: The number of runs with each kind of gap, whether or not it was accepted.
        search_gaps: The gaps of each search as a whole, by its name and shard.
        untested: The lines that say what each search left out, with the same keys.
        unaccepted: The signatures that `weaklink accept` can add to each file of accepted failures.
            Every plan that ran has an entry, or one for each cell of its matrix.
        plan_exit_codes: The number of runs with each exit code, by the name of the plan.
        plan_files: The entries of those files, by the keys of `unaccepted`.
        session_id: What `get_session_id` returned during these runs.
        time_use: Where a live campaign's wall time went. A session has none.
        program_names: The file names of a campaign's programs, which older signatures contain.
        programs: The file names of the programs that each plan ran.
    """

    started: AwareDatetime
    ended: AwareDatetime
    exit_codes: dict[int, RunCount] = {}
    counts: list[Counts] = []
    failures: dict[str, FailureStats] = {}
    retried: dict[str, list[int]] = {}
    campaigns: list[str] = []
    directories: list[str] = []
    assertion_coverage: dict[str, AssertionCoverage] = {}
    gaps: dict[str, RunCount] = {}
    search_gaps: dict[str, list[Gap]] = {}
    untested: dict[str, list[str]] = {}
    unaccepted: dict[str, set[str]] = {}
    plan_exit_codes: dict[str, dict[int, RunCount]] = {}
    plan_files: dict[str, AcceptedEntries] = {}
    session_id: str = ""
    time_use: TimeUse | None = None
    program_names: set[str] = set()
    programs: dict[str, set[str]] = {}

    def add_test(self, runs: Sequence[RunResult | SavedRunSummary], scope: str = "") -> None:
        """Count a test as one run. The first of its `runs` is the main one, and most have no other.

        `scope` is the key of the accepted failures that applied to it, if any.
        """
        main = runs[0]
        self.exit_codes[main.exit_code] = self.exit_codes.get(main.exit_code, 0) + 1
        self.count_plan_runs(main.plan, main.exit_code, 1)
        add_counts(self.counts, count_test(runs, get_origin(main), scope))
        for run in runs:
            merge_coverage(self.assertion_coverage, run.assertion_coverage)
        codes = {str(gap.code) for gap in main.evidence.gaps}
        if len(runs) > 1 or main.episode_table.main_run:  # Others had the episodes that it lacks.
            codes.discard(GapCode.RUN_NOT_FINISHED)
        for code in codes:
            self.gaps[code] = self.gaps.get(code, 0) + 1
        if main.build.name:
            self.programs.setdefault(main.plan, set()).add(main.build.name)

    def add_failure(
        self, run: RunResult | SavedRunSummary, start_time: datetime, directory: str
    ) -> None:
        """Record an occurrence of the failure of a run, whose test has been added.

        `directory` is that of the run within the results directory, or "" if it was not kept.
        """
        stats = FailureStats(
            runs=1,
            first=start_time,
            last=start_time,
            exit_code=run.exit_code,
            summary=run.summary,
            reproduce=run.reproduce,
            directory=directory,
            remedy=run.remedy,
            accepted_reason=run.accepted_reason,
            is_deterministic=is_deterministic(run),
            has_saved_plan=bool(get_origin(run).parent),
            plans={run.plan: 1},
            accepted_plans={run.plan: 1} if run.accepted_reason else {},
        )
        self._add_failure_stats(run.signature, stats)

    def select_scope(self, scope: str) -> list[Counts]:
        """Return the counts of the runs to which some accepted failures applied."""
        return [row for row in self.counts if row.scope == scope]

    def has_failure_in_scope(self, scope: str, signature: str) -> bool:
        """Return whether one of those runs had a failure, even if it was only a retry."""
        return any(signature in row.failures for row in self.select_scope(scope))

    def count_plan_runs(self, plan: str, exit_code: int, runs: int) -> None:
        """Add `runs` to the number of runs of a plan that ended with `exit_code`."""
        counts = self.plan_exit_codes.setdefault(plan, {})
        counts[exit_code] = counts.get(exit_code, 0) + runs

    def migrate_signatures(self, program_names: Collection[str]) -> None:
        """Give the signatures of a tally in format 1 today's form, which several may share."""
        migrate = partial(migrate_signature, program_names=program_names)
        failures = self.failures
        self.failures = {}
        for signature, stats in failures.items():
            self._add_failure_stats(migrate(signature), stats)
        self.retried = {migrate(signature): codes for signature, codes in self.retried.items()}
        for file, signatures in self.unaccepted.items():
            self.unaccepted[file] = set(map(migrate, signatures))
        for file, former in self.plan_files.items():
            self.plan_files[file] = AcceptedEntries(
                {migrate(signature): reason for signature, reason in former.reasons.items()},
                {migrate(signature): reason for signature, reason in former.obsolete.items()},
            )
        self.counts = [
            replace(row, failures={migrate(name): each for name, each in row.failures.items()})
            for row in self.counts
        ]

    def _add_failure_stats(self, signature: str, stats: FailureStats) -> None:
        """Add `stats` to the statistics of the failure that `signature` identifies."""
        # The earlier run remains the example, because it is the one that a campaign plots.
        self.failures[signature] = (
            _merge_failure_stats(self.failures[signature], stats)
            if signature in self.failures
            else stats
        )


def get_session_id() -> str:
    """Return the ID that all jobs and attempts of this CI run share, or "" if there is none."""
    return os.environ.get("WEAKLINK_SESSION") or os.environ.get("GITHUB_RUN_ID", "")


def get_origin(run: RunResult | SavedRunSummary) -> RunOrigin:
    """Return the origin of a run, also if an earlier release has saved it."""
    if run.origin:
        return run.origin
    fields = derive_origin(run.plan, run.driver, run.reproduce, str(run.directory or ""))
    return convert(fields, RunOrigin)


def is_deterministic(run: RunResult | SavedRunSummary) -> bool:
    """Return whether a run's command always reproduces it."""
    return run.driver in (DriverKind.SIM, DriverKind.PROCESS_SIM, DriverKind.VM)


def list_run_directories(results_dir: Path) -> list[Path]:
    """Return the directories results/<plan>/<start time>/, excluding symbolic links."""
    return [
        directory
        for plan_dir in _list_subdirectories(results_dir)
        for directory in _list_subdirectories(plan_dir)
    ]


def load_run_summaries(results_dir: Path) -> list[SavedRunSummary]:
    """Load a summary of each run in a readable format, oldest first, skipping symbolic links."""
    runs = []
    for directory in list_run_directories(results_dir):
        if read_run_format(directory) not in READABLE_FORMATS:
            continue
        if run := _load_run_summary(directory, f"{directory.parent.name}/{directory.name}"):
            runs.append(run)
    return sorted(runs, key=lambda run: (run.start_time, run.directory))


def read_run_summary(run_dir: Path) -> SavedRunSummary:
    """Load the summary of one finished run. Raise UserError if it cannot be read."""
    run = safe_read_json(run_dir / RESULTS_FILE, SavedRunSummary)
    run.directory = name_run(run_dir)
    return run


def describe_skipped_runs(results_dir: Path) -> str:
    """Return a note on the runs that are ignored because of their format, or "" if none are."""
    found = map(read_run_format, list_run_directories(results_dir))
    versions = [version for version in found if version not in READABLE_FORMATS]
    if not versions:
        return ""
    age = "an older" if max(versions) < OLDEST_FORMAT else "another"
    return (
        f"skipped {pluralize(len(versions), 'run')} in {results_dir} that {age} version of "
        f"Weaklink saved (see {locate_page('docs/generated/codes.md#results-from-other-versions')})"
    )


def list_readable_tallies(results_dir: Path) -> dict[Path, int]:
    """Return the format of each tally file that this release reads.

    Older ones are left out, so that their runs are never pruned, and their failures never count as
    resolved.

    Raises:
        UserError: If a tally has a newer format, which the failure database may then have too.
    """
    versions = {}
    for path in sorted((results_dir / TALLIES_DIRECTORY).glob("*.json")):
        with suppress(UserError):
            versions[path] = read_file_format(path)
    reject_newer_format(results_dir, max(versions.values(), default=0))
    return {path: version for path, version in versions.items() if version in READABLE_FORMATS}


def load_tally(path: Path) -> RunTally:
    """Load a tally in any readable format. Raise UserError if it is damaged."""
    fields = {**safe_read_json(path, dict), "format_version": FORMAT_VERSION}
    try:
        migrate_tally(fields)
        return convert(fields, RunTally, str_keys=True)
    except (ValidationError, AttributeError, LookupError, TypeError) as error:
        raise UserError(f"{path}: {error}", code=ErrorCode.RESULTS_UNREADABLE) from None


def load_signatures(run_dir: Path) -> list[str]:
    """Return the signatures of all of a run's unexpected findings, or [] if they are unreadable."""
    signatures: list[str] = []
    with suppress(UserError):
        outcomes = safe_read_json(run_dir / RESULTS_FILE, _SavedOutcomes).results
        for name, outcome in omit_early_end(outcomes).items():
            signatures += map(str, failure_signatures({name: outcome}))
    return signatures


def load_tallies(results_dir: Path, program_names: Collection[str] = ()) -> dict[Path, RunTally]:
    """Load each campaign's saved run statistics, by file path. Skip unreadable files.

    Older signatures are migrated for `program_names`, and for the programs of newer campaigns.

    Raises:
        UserError: If a file has a newer format.
    """
    found = {}
    versions = list_readable_tallies(results_dir)
    for path in versions:
        with suppress(UserError):
            found[path] = load_tally(path)
    names = {*program_names, *list_program_names(found.values())}
    for path, tally in found.items():
        if versions[path] == FORMAT_WITH_FILE_NAMES:
            tally.migrate_signatures(names)
    return found


def list_program_names(campaigns: Iterable[RunTally]) -> set[str]:
    """Return the file names of the programs that some campaigns have tested."""
    return {name for tally in campaigns for name in tally.program_names}


def group_into_sessions(
    campaigns: Iterable[RunTally], runs: Iterable[SavedRunSummary], current_id: str = ""
) -> list[RunTally]:
    """Group campaigns and single runs into test sessions, and return their statistics.

    A session is the runs that share an ID, such as those of one nightly CI job. Without an ID, it
    covers SESSION_LENGTH and has each search only once, because a user who repeats a search wants
    to see what has changed. The result has one entry for each session, oldest first.

    Runs are grouped from newest to oldest. This keeps the latest session whole, whatever ran in the
    hours before it. Runs with the session ID `current_id` are the newest, whatever their times.
    """
    tallies = list(campaigns)
    counted = {directory for tally in tallies for directory in tally.directories}
    single_runs = [
        run for run in runs if run.directory not in counted and run.exit_code != UNFINISHED
    ]
    tallies += [_tally_test(main, others) for main, others in group_into_tests(single_runs)]

    tallies.sort(key=lambda tally: tally.started, reverse=True)
    if current_id:
        tallies.sort(key=lambda tally: tally.session_id != current_id)

    groups: list[list[RunTally]] = []
    seen_work: set[tuple[str, str]] = set()
    for tally in tallies:
        plans = {row.configuration for row in tally.counts if row.origin.purpose.is_sample}
        work = set(product(tally.campaigns, plans))
        if not groups or _is_in_earlier_session(
            tally, groups[-1], is_repeat=bool(work & seen_work)
        ):
            groups.append([])
            seen_work.clear()
        groups[-1].append(tally)
        seen_work |= work
    return [_merge_tallies(group[::-1]) for group in reversed(groups)]


def _is_in_earlier_session(
    tally: RunTally, session: Sequence[RunTally], *, is_repeat: bool
) -> bool:
    """Return whether the runs in `tally` are too old to join a session.

    `session` lists the session's commands so far, latest first. `is_repeat` means that one of them
    is the same search as `tally`. Commands that ran at the same time are never separated, and
    SESSION_LENGTH counts back from the start of the latest, which may be of any length.
    """
    if tally.session_id:
        for later in session:
            if later.session_id:
                return later.session_id != tally.session_id
    if tally.ended > session[-1].started:
        return False
    return is_repeat or session[0].started - tally.ended >= SESSION_LENGTH


def group_into_tests(
    runs: Sequence[SavedRunSummary],
) -> list[tuple[SavedRunSummary, list[SavedRunSummary]]]:
    """Return each main run with the other runs of its test. Most tests have no others.

    A run whose main run has been deleted stands for itself, unless it passed: it had only some of
    the episodes, so it must not count as a pass of the plan.
    """
    tests: dict[str, tuple[SavedRunSummary, list[SavedRunSummary]]] = {
        run.directory: (run, []) for run in runs if not run.episode_table.main_run
    }
    orphans: list[tuple[SavedRunSummary, list[SavedRunSummary]]] = []
    for run in runs:
        if not run.episode_table.main_run:
            continue
        if run.main_directory in tests:
            tests[run.main_directory][1].append(run)
        elif run.exit_code != EXIT_OK:
            orphans.append((run, []))
    return [*tests.values(), *orphans]


def _tally_test(main: SavedRunSummary, others: Sequence[SavedRunSummary]) -> RunTally:
    """Return statistics that count a test as one run, which has the failure of each finding."""
    ended = max(run.start_time + timedelta(seconds=run.duration_s) for run in (main, *others))
    tally = RunTally(main.start_time, ended)
    tally.session_id = main.session_id
    tally.add_test([main, *others])
    runs_with_findings = {finding.run for finding in main.episode_table.findings}
    failed = [run for run in others if run.directory.partition("/")[2] in runs_with_findings]
    if main.accepted_reason:  # Another run may repeat its finding where that is not accepted.
        failed = list(others)
    for run in sorted((main, *failed), key=lambda run: bool(run.accepted_reason)):
        if run.signature and run.signature not in tally.failures:
            tally.add_failure(run, run.start_time, run.directory)
    return tally


def _merge_tallies(tallies: Sequence[RunTally]) -> RunTally:
    """Sum the run statistics of several campaigns or single runs, given oldest first.

    Each distinct failure keeps one example run. The newest example is kept, unless an older one is
    more useful, for instance because its directory still exists.
    """
    exits: Counter[int] = Counter()
    started = min(tally.started for tally in tallies)
    session = RunTally(started, max(tally.ended for tally in tallies), exits)
    session.session_id = tallies[-1].session_id
    for tally in tallies:
        for code, runs in tally.exit_codes.items():
            exits[code] += runs
        for plan, counts in tally.plan_exit_codes.items():
            for exit_code, runs in counts.items():
                session.count_plan_runs(plan, exit_code, runs)
        for name, runs in tally.gaps.items():
            session.gaps[name] = session.gaps.get(name, 0) + runs
        merge_coverage(session.assertion_coverage, tally.assertion_coverage)
        session.counts += tally.counts
        _add_campaign_fields(session, tally)
        for name, stats in tally.failures.items():
            session.failures[name] = (
                _merge_failure_stats(stats, session.failures[name])
                if name in session.failures
                else stats
            )
    return session


def _add_campaign_fields(session: RunTally, tally: RunTally) -> None:
    session.campaigns += tally.campaigns
    session.untested |= tally.untested
    for plan, names in tally.programs.items():
        session.programs.setdefault(plan, set()).update(names)
    for name, gaps in tally.search_gaps.items():  # Two jobs may search the same plans.
        known_gaps = session.search_gaps.setdefault(name, [])
        known_gaps += [gap for gap in gaps if gap not in known_gaps]
    for file, signatures in tally.unaccepted.items():
        session.unaccepted.setdefault(file, set()).update(signatures)
    for file, entries in tally.plan_files.items():
        outgrown = session.plan_files.get(file, entries).outgrown | entries.outgrown
        session.plan_files[file] = replace(entries, outgrown=outgrown)
    for name, codes in tally.retried.items():
        session.retried.setdefault(name, []).extend(codes)


def _add_counts(first: dict[str, int], second: dict[str, int]) -> dict[str, int]:
    return dict(Counter(first) + Counter(second))


def _merge_failure_stats(preferred: FailureStats, other: FailureStats) -> FailureStats:
    """Add up two sets of statistics for the same failure, keeping the better example run.

    A run that is not accepted is best, then one whose directory still exists, then a deterministic
    one, and then a run of a shrunk plan. In a tie, the example of `preferred` is kept.
    """
    best = max(
        preferred,
        other,
        key=lambda stats: (
            not stats.accepted_reason,
            bool(stats.directory),
            stats.is_deterministic,
            stats.has_saved_plan,
        ),
    )
    return replace(
        best,
        runs=preferred.runs + other.runs,
        plans=_add_counts(preferred.plans, other.plans),
        accepted_plans=_add_counts(preferred.accepted_plans, other.accepted_plans),
        first=min(preferred.first, other.first),
        last=max(preferred.last, other.last),
        accepted_reason=preferred.accepted_reason if other.accepted_reason else "",
        acceptance_note=best.acceptance_note or preferred.acceptance_note or other.acceptance_note,
        differs_from_acceptance=preferred.differs_from_acceptance or other.differs_from_acceptance,
    )


def _list_subdirectories(directory: Path) -> list[Path]:
    """Return the subdirectories of a directory, or [] if it cannot be read."""
    try:
        with os.scandir(directory) as entries:
            return [
                directory / entry.name for entry in entries if entry.is_dir(follow_symlinks=False)
            ]
    except OSError:
        return []


def _load_run_summary(directory: Path, relative_path: str) -> SavedRunSummary | None:
    """Load the summary of a run, or return None if `directory` is not a run directory.

    `relative_path` is the path of `directory` within the results directory.
    """
    try:
        run = safe_read_json(directory / RESULTS_FILE, SavedRunSummary)
        run.read_error = ""
    except UserError as error:
        found = [
            name
            for name in (RESULTS_FILE, HISTORY_FILE, PLAN_FILE)
            if os.path.exists(directory / name)
        ]
        if not found:
            return None
        run = SavedRunSummary(read_error=str(error) if RESULTS_FILE in found else "")
    with suppress(UserError):
        run.session_id = safe_read_json(directory / SESSION_ID_FILE, str)
    run.directory = relative_path
    run.plan = run.plan or directory.parent.name
    run.start_time = (
        parse_datetime(run.started)
        or parse_datetime(directory.name)
        or _modification_time(directory)
    )
    return run


def parse_datetime(text: str) -> datetime | None:
    """Parse an ISO 8601 time, or return None. A time without a zone is taken as local time."""
    with suppress(ValueError):
        if 1970 < (parsed := datetime.fromisoformat(text)).year < 9000:
            return parsed if parsed.tzinfo else parsed.astimezone()
    return None


def _modification_time(directory: Path) -> datetime:
    with suppress(OSError, ValueError):
        return datetime.fromtimestamp(directory.stat().st_mtime).astimezone()
    return datetime.now().astimezone()
