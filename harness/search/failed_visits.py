"""Repeat the visits in which a test failed, to learn how often they show their findings.

Only the build that failed can tell that, and the user is about to replace it. `weaklink run`
therefore measures at the end of a failed test, and `verify` later reads the counts.

A finding's first visit may have shown it by luck, while a later one nearly always does. The
repetitions therefore move among all its visits, and `verify` uses the one that fails most often.
The best of several rates is somewhat too high. The margin of Fisher's test absorbs that, and the
last step of `verify` gives all the other visits a chance to fail.
"""

from __future__ import annotations

import time
from collections.abc import Callable, Sequence
from contextlib import suppress
from functools import cached_property, partial
from pathlib import Path
from random import Random

from msgspec import Struct
from msgspec.structs import replace

from weaklink.checker.interface import Verdict
from weaklink.harness.base.durations import SECOND, Nanos
from weaklink.harness.base.errors import UserError
from weaklink.harness.base.file_names import VERIFY_DIRECTORY
from weaklink.harness.build.build import load_built_plan
from weaklink.harness.executors.execution import run_catching_errors
from weaklink.harness.executors.subprocess_run import run_in_user_namespace
from weaklink.harness.plan.overrides import PlanOverrides
from weaklink.harness.plan.parser import read_plan
from weaklink.harness.plan.schema import Plan
from weaklink.harness.plan.yaml_source import UnexpandedEnviron
from weaklink.harness.replay.packing import load_run_result
from weaklink.harness.results.episode_table import EpisodeFinding
from weaklink.harness.results.fix_tracker import (
    FixTracker,
    track_across_builds,
    track_unchanged_rate,
)
from weaklink.harness.results.lookup import find_results_directory
from weaklink.harness.results.program_build import ProgramBuild
from weaklink.harness.results.run_counts import Counts
from weaklink.harness.results.run_directory import PLAN_FILE
from weaklink.harness.results.run_origin import Purpose, RunOrigin, make_key
from weaklink.harness.results.run_result import RunResult
from weaklink.harness.results.saved_table import get_runs_directory, load_table
from weaklink.harness.results.visit_counts import VisitCounts, load_visit_counts, save_visit_counts
from weaklink.harness.run.options import Retention, RunOptions
from weaklink.harness.run.series import LATER_TIME_LIMIT, plan_failing_episode
from weaklink.nemesis.episodes.visits import list_visits

# Each failure costs a fresh cluster. After 5 of 5, a fix needs 54 passing visits on 8 clusters, and
# after 8 of 8 it needs 39 on 5. Further failures save less than they cost.
WANTED_FAILURES = 8
# For how long a cluster repeats the visit. A cluster without the finding is followed by a longer
# one, because some bugs need an older cluster. The first is brief, because some workloads show a
# failure only in their final reads. A visit is given up if all of these miss in a row.
CLUSTER_LENGTHS = (LATER_TIME_LIMIT, 8 * SECOND, 16 * SECOND)
# No cluster starts once the repetitions have taken as long as the test, or this long if that is
# more. It suffices for several findings of a server that starts in seconds.
MIN_REPEAT_TIME_S = 120
# A finding that every visit shows is repeated until it has this many failures, even after that
# time. After 2 of 2, a fix needs 230 passing visits, and after 5 of 5 only 54.
MIN_FAILURES = 5
# If a finding recurs less often, a plan that shows it more often helps more than further visits.
MAX_VISITS_PER_FAILURE = 4
_SEED_COUNT = 1_000_000_000


class VisitPlan(Struct, frozen=True):
    """A plan with one visit. If that `is_final`, it stops nodes for good, and cannot repeat."""

    plan: Plan
    is_final: bool

    def plan_cluster(self, seed: int, length: Nanos) -> Plan:
        """Return the plan of a run that repeats the visit for this long, if it can."""
        time_limit = LATER_TIME_LIMIT if self.is_final else max(LATER_TIME_LIMIT, length)
        return replace(self.plan, seed=seed, time_limit=time_limit)


class FailedVisit(Struct):
    """A visit of a saved run that showed a finding. Its repetitions may show others too.

    Attributes:
        run_dir: The run.
        findings: All that are to be verified, by their numbers. Each names this run and visit.
        counts: How often they have recurred.
        shown: The numbers of those that it showed in the test, or else in its repetitions.
    """

    run_dir: Path
    findings: dict[int, EpisodeFinding]
    counts: VisitCounts
    shown: set[int] = set()

    @property
    def label(self) -> str:
        """The episode and its target, such as "isolate leader"."""
        first = self.findings[min(self.shown)]
        return first.visit.partition(" (")[0] or first.episodes[0]

    def count_failed(self, number: int) -> int:
        """Return how many repetitions have shown the finding with this number."""
        return self.counts.count_failed(self.findings[number])

    def track_visits(self, number: int) -> FixTracker:
        """Return what decides how many passing visits show that a finding is fixed."""
        return track_across_builds(self.count_failed(number), self.counts.row.decided)

    def lacks_repetitions(self, number: int) -> bool:
        """Return whether a finding has too few failures, although it is not rare."""
        failed = self.count_failed(number)
        return (
            failed < WANTED_FAILURES and self.counts.row.decided <= MAX_VISITS_PER_FAILURE * failed
        )

    def count_needed(self, number: int) -> tuple[int, int]:
        """Return how many visits must pass after a finding that has recurred, on how many clusters.

        The failures may all have come from the first visit of a cluster, as when a new file is
        not synced. The clusters alone must therefore suffice for a bug whose rate is unchanged.
        """
        clusters = track_unchanged_rate(self.count_failed(number), self.counts.times.clusters)
        return (
            self.track_visits(number).estimate_passes_needed() or 0,
            clusters.estimate_passes_needed() or 0,
        )

    def load_plan(self, overrides: PlanOverrides) -> VisitPlan:
        """Build the plan that repeats the visit, or raise UserError."""
        changes = replace(overrides, seed=None, test_count=1).to_list()
        built = load_built_plan(self.run_dir / PLAN_FILE, changes, warns=False)
        plan = plan_failing_episode(built.plan, built.system, self.findings[min(self.shown)])
        is_final = any(visit.is_final for visit in list_visits(plan, built.system))
        # The visit failed without what the machine lacked, so that is no gap in its repetition.
        return VisitPlan(replace(plan, unavailable_episodes={}), is_final)


class FailedTest(Struct, frozen=True):
    """A saved test with episodes, as far as it concerns one of its runs.

    Attributes:
        visits: All that showed one of the findings that are to be verified, in order.
        known: All findings of the test, also those that are accepted.
        run_dirs: Its runs that still exist, in order.
        episodes: The episodes that it has begun.
        duration_s: How long it took.
        build: What it tested.
    """

    visits: Sequence[FailedVisit]
    known: Sequence[EpisodeFinding]
    run_dirs: Sequence[Path]
    episodes: Sequence[str]
    duration_s: float
    build: ProgramBuild

    @property
    def has_violation(self) -> bool:
        """Whether a finding is a violation. A missing failover only makes a test unknown."""
        return any(each.verdict is Verdict.INVALID for each in self.visits[0].findings.values())

    @property
    def numbers(self) -> list[int]:
        """The numbers of the findings that are to be verified."""
        return list(self.visits[0].findings)

    def choose_visit(self, number: int) -> FailedVisit:
        """Return the visit of a finding that needs the fewest passes, or else its first."""
        first = next(visit for visit in self.visits if number in visit.shown)
        recurred = [visit for visit in self.visits if visit.count_failed(number)]
        return min(recurred, key=lambda visit: visit.count_needed(number), default=first)

    def list_failure_counts(self) -> list[int]:
        """Return how often each finding has recurred in its chosen visit."""
        return [self.choose_visit(number).count_failed(number) for number in self.numbers]


def load_failed_test(run_dir: Path) -> FailedTest | None:
    """Read the findings of a run, or of all runs of its test if it is the main one.

    Accepted findings are left out, unless there are no others. This executes nothing that a plan
    names.

    Returns:
        None if the run has no finding, or is not one that ends with a failed visit.

    Raises:
        UserError: If a file of the test cannot be read.
    """
    own_table = load_table(run_dir)
    if not (own_table.findings and _read_saved_plan(run_dir).stops_after_failed_visit):
        return None
    runs_dir = get_runs_directory(run_dir)
    main_dir = runs_dir / own_table.main_run if own_table.main_run else run_dir
    table = load_table(main_dir)
    main = load_run_result(main_dir)

    numbered = dict(enumerate(table.findings, 1))
    findings = {
        number: finding
        for number, finding in numbered.items()
        if main_dir == run_dir or finding.run == run_dir.resolve().name
    }
    if not findings:  # The run only repeats the findings of earlier ones.
        findings = {
            number: finding
            for number, finding in numbered.items()
            if any(map(finding.is_repeated_by, own_table.findings))
        }
    if not findings or not all(finding.run for finding in findings.values()):
        return None
    unaccepted = {
        number: finding
        for number, finding in findings.items()
        if not _is_accepted(runs_dir / finding.run, finding)
    }
    run_dirs = [runs_dir / Path(name).name for name in table.runs if table.has_other_runs]
    run_dirs = [path for path in run_dirs if (path / PLAN_FILE).is_file()] or [main_dir]
    occurrences = [each for path in run_dirs for each in load_table(path).findings if each.run]
    return FailedTest(
        _group_by_visit(runs_dir, unaccepted or findings, occurrences),
        table.findings,
        run_dirs,
        [row.name for row in table.rows],
        table.duration_s or main.duration_s,
        main.build,
    )


def list_findings_of_build(test: FailedTest) -> list[EpisodeFinding]:
    """Return what the other saved runs of a test's plan found in the same programs and settings.

    A test of one episode lacks most of them. They are older than the fix, and so no sign of it.
    """
    own_plan = _read_saved_plan(test.run_dirs[0])
    findings: list[EpisodeFinding] = []
    for run_dir in get_runs_directory(test.run_dirs[0]).iterdir():
        table = load_table(run_dir)
        if not table.findings or table.main_run:  # The main run has the findings of the others.
            continue
        with suppress(UserError):  # A damaged run of another test must not prevent a verdict.
            if load_run_result(run_dir).build.has_same_programs(test.build):
                plan = _read_saved_plan(run_dir)
                if (plan.system, plan.workload) == (own_plan.system, own_plan.workload):
                    findings += table.findings
    return findings


def _read_saved_plan(run_dir: Path) -> Plan:
    return read_plan(run_dir / PLAN_FILE, environ=UnexpandedEnviron())


def _is_accepted(run_dir: Path, finding: EpisodeFinding) -> bool:
    check = load_run_result(run_dir).results.get(finding.check)
    return bool(check and check.accepted_reason)


def _group_by_visit(
    runs_dir: Path, findings: dict[int, EpisodeFinding], occurrences: Sequence[EpisodeFinding]
) -> list[FailedVisit]:
    visits: dict[tuple[str, str], FailedVisit] = {}
    for seen in (*findings.values(), *occurrences):
        shown = {number for number, finding in findings.items() if finding.is_repeated_by(seen)}
        place = (seen.run, seen.visit)
        if place not in visits:
            run_dir = runs_dir / seen.run
            placed = {number: _place_finding(finding, seen) for number, finding in findings.items()}
            visits[place] = FailedVisit(run_dir, placed, _load_counts(run_dir, seen.visit))
        visits[place].shown |= shown
    for visit in visits.values():
        if not visit.shown:  # It had other findings, but its repetitions may have shown these.
            visit.shown = {number for number in findings if visit.count_failed(number)}
    return [visit for visit in visits.values() if visit.shown]


def _place_finding(finding: EpisodeFinding, other: EpisodeFinding) -> EpisodeFinding:
    return replace(finding, run=other.run, visit=other.visit, visit_number=other.visit_number)


def _load_counts(run_dir: Path, label: str) -> VisitCounts:
    """Return the counts of a visit. They are empty if its plan has been edited since."""
    plan = _read_saved_plan(run_dir)
    origin = RunOrigin(make_key(plan), Purpose.VERIFY)
    empty = VisitCounts(Counts(origin, plan.name, label))
    return next(filter(empty.is_same_visit, load_visit_counts(run_dir)), empty)


def shows_finding(result: RunResult, finding: EpisodeFinding) -> bool:
    """Return whether a run, or a test, has a finding again."""
    return any(map(finding.is_repeated_by, result.episode_table.findings))


def choose_repeat_time_s(test: FailedTest) -> float:
    """Return the time after which the repetitions of a test's visits normally end."""
    return max(MIN_REPEAT_TIME_S, test.duration_s)


def repeat_failed_visits(
    test: FailedTest, on_progress: Callable[[FailedVisit, int], None], *, may_be_fixed: bool
) -> None:
    """Repeat the visits of each finding until one has shown it often enough, and save the counts.

    The findings share the time equally.

    Args:
        test: The failed test.
        on_progress: Is called before each cluster, with its visit and the number of the finding.
        may_be_fixed: Whether a file that the digest does not cover may have a fix. A visit then
            counts nothing until it has shown a finding.

    Raises:
        UserError: If a plan cannot be built.
        OSError: If the counts cannot be saved.
    """
    end_s = time.monotonic() + choose_repeat_time_s(test)
    repeaters = [_VisitRepeater(visit, may_be_fixed=may_be_fixed) for visit in test.visits]
    spent_s = dict.fromkeys(test.numbers, 0.0)

    def needs_cluster(number: int) -> bool:
        """Decide again each time, because another finding's visit may begin to show this one."""
        if not any(each.may_show(number) for each in repeaters):
            return False
        is_late = time.monotonic() >= end_s
        return not _has_enough(test.choose_visit(number), number, is_late=is_late)

    while numbers := list(filter(needs_cluster, spent_s)):
        number = min(numbers, key=spent_s.__getitem__)
        candidates = [each for each in repeaters if each.may_show(number)]
        repeater = max(candidates, key=lambda each: each.estimate_rate(number))
        on_progress(repeater.visit, number)
        start_s = time.monotonic()
        if not repeater.run_cluster(number, test.build):
            return
        spent_s[number] += time.monotonic() - start_s


def _has_enough(visit: FailedVisit, number: int, *, is_late: bool) -> bool:
    """Return whether a finding needs no further cluster. `is_late` says that the time is up."""
    failed = visit.count_failed(number)
    if not is_late:
        return failed >= WANTED_FAILURES
    always_fails = 0 < failed == visit.counts.row.decided
    return failed >= MIN_FAILURES or not always_fails


class _VisitRepeater:
    """Runs the clusters that repeat one `visit`, and adds them to its counts."""

    def __init__(self, visit: FailedVisit, *, may_be_fixed: bool) -> None:
        self.visit = visit
        self._counts = visit.counts
        self._may_be_fixed = may_be_fixed
        self._misses = dict.fromkeys(visit.findings, 0)  # The latest clusters without a finding.
        self._length = CLUSTER_LENGTHS[0]

    @cached_property
    def _plan(self) -> VisitPlan:
        return self.visit.load_plan(PlanOverrides())

    def may_show(self, number: int) -> bool:
        """Return whether the visit has had a finding, and has not missed it too often since."""
        has_shown = number in self.visit.shown or self.visit.count_failed(number) > 0
        return has_shown and self._misses[number] < len(CLUSTER_LENGTHS)

    def estimate_rate(self, number: int) -> float:
        """Return how often the visit shows a finding, by Laplace's rule. That is 0.5 at first."""
        failed = self._counts.count_failed(self.visit.findings[number])
        return (failed + 1) / (self._counts.row.decided + 2)

    def run_cluster(self, number: int, build: ProgramBuild) -> bool:
        """Look for a finding on one more cluster, and return whether that had the failed build."""
        visit = self.visit
        options = RunOptions(
            results_dir=find_results_directory(visit.run_dir) / VERIFY_DIRECTORY,
            retention=Retention.NONE,
            findings_only=True,
            is_cancelable=True,
        )
        rng = Random(f"{self._plan.plan.seed} {self._counts.times.clusters}")
        self._length = max(self._length, CLUSTER_LENGTHS[self._misses[number]])
        cluster = self._plan.plan_cluster(rng.randrange(_SEED_COUNT), self._length)
        result = run_in_user_namespace(partial(run_catching_errors, options=options), cluster)
        if result.build.has_other_programs(build):
            return False
        if result.error:
            self._misses = dict.fromkeys(self._misses, len(CLUSTER_LENGTHS))
            return True

        shown = [finding for finding in visit.findings.values() if shows_finding(result, finding)]
        self._counts = self._counts.add_run(result, shown)
        self._misses[number] += 1
        self._misses |= {other: 0 for other, finding in visit.findings.items() if finding in shown}
        self._may_be_fixed = self._may_be_fixed and not shown
        if not self._may_be_fixed:
            visit.counts = self._counts
            save_visit_counts(visit.run_dir, self._counts)
        return True
