"""The one table that says how often a plan passed and failed, and the queries on it.

Triage, acceptances, the history of builds and `verify` all read these rows. A test counts once in
the row of its whole plan, however many clusters it used, and once in the row of each episode. An
episode can thus pass although another has failed.
"""

from __future__ import annotations

from collections import Counter
from collections.abc import Collection, Iterable, Mapping, Sequence
from typing import Annotated, Protocol, TypeAlias

from msgspec import Meta, Struct
from msgspec.structs import replace

from weaklink.checker.interface import Verdict
from weaklink.harness.base.exit_codes import EXIT_FAILED, EXIT_OK
from weaklink.harness.results.circumstances import NO_EPISODE, Circumstances, Occurrences
from weaklink.harness.results.episode_table import EpisodeRow
from weaklink.harness.results.fix_tracker import FixTracker
from weaklink.harness.results.program_build import ProgramBuild
from weaklink.harness.results.run_origin import Purpose, RunKey, RunOrigin

RunCount = Annotated[int, Meta(ge=0, le=1 << 53)]
Subject: TypeAlias = tuple[RunKey, Purpose]  # What a run tests.
Site: TypeAlias = tuple[Subject, str]  # An episode of it.


class Counts(Struct, frozen=True, omit_defaults=True):
    """The tests with one origin and one build, as far as they concern one episode.

    Attributes:
        origin: Where they came from.
        plan: The name under which they ran.
        episode: The episode, or NO_EPISODE for the whole plan.
        scope: The key of the accepted failures that applied to them, if a search ran them.
        build: Their commit and digest.
        passed: How many passed.
        decided: How many passed, or had a violation.
        failures: How many had each signature. The row of the whole plan has only those that
            belong to none of its episodes.
    """

    origin: RunOrigin
    plan: str
    episode: str = NO_EPISODE
    scope: str = ""
    build: ProgramBuild = ProgramBuild()
    passed: RunCount = 0
    decided: RunCount = 0
    failures: Mapping[str, Occurrences] = {}

    @property
    def subject(self) -> Subject:
        """What the tests have in common with all others that test the same thing."""
        return self.origin.key, self.origin.purpose

    @property
    def configuration(self) -> str:
        """The plan's name, its driver and its options, as a file of accepted failures has them."""
        return format_configuration(self.plan, self.origin)

    def count_failed(self, signature: str) -> int:
        """Return how many of the tests had a failure."""
        return self.failures[signature].failed if signature in self.failures else 0


def format_configuration(plan_name: str, origin: RunOrigin) -> str:
    """Return what the command line of a run says about its plan."""
    return f"{plan_name} --driver {origin.key.driver} {origin.options}".strip()


class _Table(Protocol):
    @property
    def rows(self) -> Sequence[EpisodeRow]: ...
    @property
    def unfinished(self) -> Sequence[str]: ...


class CountedRun(Protocol):
    """The fields of a run's result that are counted."""

    @property
    def plan(self) -> str: ...
    @property
    def exit_code(self) -> int: ...
    @property
    def signature(self) -> str: ...
    @property
    def circumstances(self) -> Mapping[str, Sequence[Circumstances]]: ...
    @property
    def build(self) -> ProgramBuild: ...
    @property
    def episode_table(self) -> _Table: ...


def count_test(runs: Sequence[CountedRun], origin: RunOrigin, scope: str = "") -> list[Counts]:
    """Return the rows of one test. The first of its `runs` is the main one."""
    main = runs[0]
    table = main.episode_table
    failures = _find_failures(runs)
    has_verdict = all(run.exit_code in (EXIT_OK, EXIT_FAILED) for run in runs)
    has_passed = main.exit_code == EXIT_OK and not table.unfinished
    whole = Counts(
        origin,
        main.plan,
        scope=scope,
        build=main.build.without_details(),
        passed=int(has_passed),
        decided=int(has_passed or any(run.exit_code == EXIT_FAILED for run in runs)),
        failures=failures.pop(NO_EPISODE, {}),
    )
    rows = [whole]
    for episode, found in failures.items():
        rows.append(replace(whole, episode=episode, passed=0, decided=1, failures=found))
    has_drawn_episodes = origin.purpose in (Purpose.GENERATED, Purpose.CRASH)
    if has_drawn_episodes or not has_verdict or whole.failures:
        return rows
    for row in table.rows:
        is_valid = main.exit_code == EXIT_OK or row.verdict is Verdict.VALID
        if is_valid and row.name not in (*failures, *table.unfinished):
            rows.append(replace(whole, episode=row.name, passed=1, decided=1))
    return rows


def _find_failures(runs: Sequence[CountedRun]) -> dict[str, dict[str, Occurrences]]:
    """Return the failures of a test, by episode and signature."""
    found: dict[tuple[str, str], list[Circumstances]] = {}
    for run in runs:
        for signature in filter(None, dict.fromkeys((run.signature, *run.circumstances))):
            for one in run.circumstances.get(signature) or [Circumstances()]:
                found.setdefault((one.episode, signature), []).append(one)
    failures: dict[str, dict[str, Occurrences]] = {}
    for (episode, signature), circumstances in found.items():
        failures.setdefault(episode, {})[signature] = Occurrences.from_failed_run("", circumstances)
    return failures


def add_counts(table: list[Counts], added: Iterable[Counts]) -> None:
    """Add rows to a table, in which they stay in the order of their first tests."""
    for row in added:
        identity = _identify_row(row)
        index = next((i for i, old in enumerate(table) if _identify_row(old) == identity), None)
        if index is None:
            table.append(row)
            continue
        old = table[index]
        failures = dict(old.failures)
        for signature, new in row.failures.items():
            failures[signature] = failures[signature] + new if signature in failures else new
        passed = old.passed + row.passed
        decided = old.decided + row.decided
        table[index] = replace(old, passed=passed, decided=decided, failures=failures)


def _identify_row(row: Counts) -> tuple[object, ...]:
    return row.origin, row.episode, row.plan, row.scope, row.build


def select_samples(rows: Iterable[Counts]) -> list[Counts]:
    """Return the rows that show how often a plan fails."""
    return [row for row in rows if row.origin.purpose.is_sample]


def find_sites(rows: Iterable[Counts], signature: str) -> set[Site]:
    """Return where a failure has occurred."""
    return {(row.subject, row.episode) for row in rows if signature in row.failures}


def count_failures(rows: Iterable[Counts], signature: str) -> Counter[Subject]:
    """Return at least how many tests of each subject had a failure.

    The episodes of one test may fail for one reason, so they are never added up.
    """
    by_site = Counter[Site]()
    for row in rows:
        by_site[row.subject, row.episode] += row.count_failed(signature)
    failed = Counter[Subject]()
    for (subject, _), count in by_site.items():
        failed[subject] = max(failed[subject], count)
    return +failed


def count_passes(rows: Iterable[Counts], sites: Collection[Site]) -> Counter[Subject]:
    """Return how often each subject of the `sites` has passed in all of its sites."""
    by_site = Counter[Site]()
    for row in rows:
        by_site[row.subject, row.episode] += row.passed
    passed = Counter[Subject]()
    for site in sites:
        subject, _ = site
        passed[subject] = min(passed.get(subject, by_site[site]), by_site[site])
    return passed


def list_occurrences(rows: Iterable[Counts], signature: str) -> list[Occurrences]:
    """Return how often a failure occurred in each plan and episode, also if that is never."""
    lines: dict[tuple[str, str, str], Occurrences] = {}
    for row in rows:
        failure = row.failures.get(signature, Occurrences(configuration="", runs=0))
        line = replace(
            failure,
            configuration=row.configuration,
            plan_digest=row.origin.key.content,
            episode=row.episode,
            runs=max(row.decided, failure.failed),
        )
        place = (line.configuration, line.episode, line.plan_digest)
        lines[place] = lines[place] + line if place in lines else line
    return [line for line in lines.values() if line.runs]


class SignatureTracker(FixTracker):
    """Decides from the rows of each session whether the failure with a signature is fixed.

    Attributes:
        sites: Where it has occurred. Only passes there count.
    """

    def __init__(self, signature: str) -> None:
        super().__init__()
        self.sites: set[Site] = set()
        self._signature = signature

    def add_rows(self, rows: Iterable[Counts], retry_exit_codes: Sequence[int]) -> None:
        """Count the next session. `retry_exit_codes` are as in `add_session`."""
        samples = select_samples(rows)
        self.sites |= find_sites(samples, self._signature)
        failed = count_failures(samples, self._signature)
        self.add_session(failed, count_passes(samples, self.sites), retry_exit_codes)
