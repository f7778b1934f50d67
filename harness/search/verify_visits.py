"""Decide for each finding of a failed test whether it is fixed, by repeating its visit.

A visit is a trial, and a cluster serves for many of them. Once the visits have passed, the whole
test runs once more, because a fix may cover only the first episode that showed a finding.
"""

from __future__ import annotations

import math
from collections.abc import Collection, Iterator, Mapping, Sequence
from itertools import count

from msgspec import Struct
from msgspec.structs import replace

from weaklink.checker.interface import Verdict
from weaklink.harness.base.durations import SECOND, format_duration
from weaklink.harness.base.exit_codes import EXIT_OK
from weaklink.harness.build.build import load_built_plan
from weaklink.harness.check.episode_verdicts import has_drawn_episodes
from weaklink.harness.plan.overrides import PlanOverrides
from weaklink.harness.plan.schema import ComponentSpec, Plan, ShortWaits
from weaklink.harness.results.episode_table import EpisodeFinding, EpisodeRow
from weaklink.harness.results.fix_tracker import track_across_builds
from weaklink.harness.results.program_build import ProgramBuild
from weaklink.harness.results.repro_command import format_repro_command
from weaklink.harness.results.run_directory import PLAN_FILE
from weaklink.harness.results.run_origin import Purpose, trace_origin
from weaklink.harness.results.run_result import RunResult
from weaklink.harness.results.visit_counts import VisitTimes
from weaklink.harness.run.options import Retention
from weaklink.harness.run.series import list_episode_names
from weaklink.harness.search.accepted_file import AcceptanceScope
from weaklink.harness.search.campaign import Campaign, CampaignOptions
from weaklink.harness.search.campaign_result import CampaignResult
from weaklink.harness.search.case_source import (
    CaseSource,
    PlannedRun,
    PollingIterator,
    RunAssessment,
    RunBatch,
)
from weaklink.harness.search.events import Search, SearchEvent
from weaklink.harness.search.failed_visits import (
    FailedTest,
    FailedVisit,
    VisitPlan,
    list_findings_of_build,
)
from weaklink.harness.search.verify import (
    MAX_EXCESS_INCONCLUSIVE,
    FixVerdict,
    SavedFailure,
    is_machine_error,
    isolate_results,
    translate_build_errors,
)

MAX_TEST_ATTEMPTS = 2  # The whole test takes long, so it gets only one more chance of a verdict.


class FindingCheck(Struct):
    """The evidence that one finding is fixed.

    Attributes:
        number: The finding's number in its test.
        visit: The visit that shows it most often.
        needed_visits: How many visits must pass, or 0 if the finding has never recurred.
        needed_clusters: On at least how many clusters.
        passed_visits: How many have passed.
        passed_clusters: On how many clusters.
        inconclusive: The number of clusters on which no visit counted as a pass.
        cut_short_by: The symptom of each other known finding that has ended a cluster.
        spent_s: How long all its clusters took.
        has_test_passed: Whether the whole test then had no finding at all.
        recurrence: The first occurrence of its symptom with the current build, if any.
        obstacle: The new finding that has prevented a verdict, if any.
        verdict: None while it is open.
    """

    number: int
    visit: FailedVisit
    needed_visits: int = 0
    needed_clusters: int = 0
    passed_visits: int = 0
    passed_clusters: int = 0
    inconclusive: int = 0
    cut_short_by: tuple[str, ...] = ()
    spent_s: float = 0
    has_test_passed: bool = False
    recurrence: EpisodeFinding | None = None
    obstacle: EpisodeFinding | None = None
    verdict: FixVerdict | None = None

    @property
    def finding(self) -> EpisodeFinding:
        """The finding, as the failed test had it."""
        return self.visit.findings[self.number]

    @property
    def has_other_signature(self) -> bool:
        """Whether its symptom has recurred in another form, such as another exception."""
        return self.recurrence is not None and self.recurrence.signature != self.finding.signature

    @property
    def chance(self) -> float:
        """The probability of the passing visits if the bug remains."""
        return self.visit.track_visits(self.number).compute_chance(self.passed_visits)

    @property
    def missing(self) -> tuple[int, int]:
        """How many more visits must pass, and on at least how many clusters."""
        clusters = max(0, self.needed_clusters - self.passed_clusters)
        visits = max(clusters, self.needed_visits - self.passed_visits)
        return visits, max(clusters, min(1, visits))

    def estimate_s(self) -> float:
        """Return how long the missing visits take, at first at the pace of the build that failed.

        They may be much slower now, if another finding ends each cluster after one visit.
        """
        visits, clusters = self.missing
        if self.passed_visits:
            return visits * self.spent_s / self.passed_visits
        return self.visit.counts.times.estimate_s(visits, clusters)


class VisitsProgress(SearchEvent, frozen=True):
    """The state of each finding, and for about how long the search will continue."""

    checks: Sequence[FindingCheck]
    time_left_s: float


class VisitsResult(Struct, frozen=True):
    """The result of `verify_visits`.

    Attributes:
        checks: The evidence for each finding. Each has a verdict.
        build: What the runs tested.
        deciding_runs: The plan and the result of each run that has decided against a fix.
    """

    checks: Sequence[FindingCheck]
    build: ProgramBuild
    deciding_runs: Sequence[tuple[Plan, RunResult]]


def prefers_visits(test: FailedTest, failure: SavedFailure) -> bool:
    """Return whether the visits are measured, and no worse than a plan that `shrink` measured."""
    if failure.rate.failed == 1:
        return any(test.list_failure_counts())
    runs = track_across_builds(failure.rate.failed, failure.rate.runs).estimate_passes_needed()
    return all(0 < check.needed_visits <= (runs or 0) for check in list_checks(test))


def list_checks(test: FailedTest) -> list[FindingCheck]:
    """Return what each finding of a test needs, in their order."""
    checks = []
    for number in test.numbers:
        visit = test.choose_visit(number)
        if visit.count_failed(number):
            checks.append(FindingCheck(number, visit, *visit.count_needed(number)))
        else:
            checks.append(FindingCheck(number, visit, verdict=FixVerdict.NOT_MEASURED))
    return checks


def estimate_time_s(test: FailedTest, checks: Sequence[FindingCheck], jobs: int = 1) -> float:
    """Return how long it takes to show that some findings are fixed. They may share visits."""
    if not checks:
        return 0
    visits_s = sum(
        max((check.estimate_s() for check in checks if check.visit is visit), default=0)
        for visit in test.visits
    )
    return visits_s / jobs + test.duration_s


def omit_slow_findings(
    test: FailedTest, checks: Sequence[FindingCheck], max_time_s: float, jobs: int = 1
) -> None:
    """Keep as many of the `checks` open as can be verified in the time."""
    kept: list[FindingCheck] = []
    for check in sorted(checks, key=FindingCheck.estimate_s):
        if estimate_time_s(test, [*kept, check], jobs) > max_time_s:
            check.verdict = FixVerdict.TOO_LONG
        else:
            kept.append(check)


def verify_visits(
    test: FailedTest,
    options: CampaignOptions,
    scope: AcceptanceScope | None = None,
    recurred: Collection[int] = (),
) -> Search[VisitsResult]:
    """Create a search that decides which findings of a test are fixed.

    It leaves out those whose visits would not fit into the time, and may thus start no run.

    Args:
        test: The failed test.
        options: The limits of the search, and the changes to the system.
        scope: The plan file whose accepted failures apply, if any.
        recurred: The numbers of findings that the current build is known to have.

    Raises:
        UnusableBuildError: If the plans cannot be built from the current code.
        UserError: If they could be without the overrides, or a variable is not set.
    """
    options = isolate_results(options)
    return Campaign(_VisitSource(test, options, scope, recurred), options).run()


def mark_interrupted(result: VisitsResult) -> VisitsResult:
    """Return the partial result of a search that lacks runs because of Ctrl-C, and not of time."""
    checks = [
        replace(check, verdict=FixVerdict.INTERRUPTED)
        if check.verdict is FixVerdict.TOO_FEW_RUNS
        else check
        for check in result.checks
    ]
    return replace(result, checks=checks)


def _restore_test_plan(test: FailedTest, overrides: PlanOverrides) -> Plan:
    """Return a plan with the episodes that a test has begun, which its runs have divided."""
    changes = replace(overrides, seed=None, test_count=1).to_list()
    first, *later = (path / PLAN_FILE for path in test.run_dirs)
    plan = load_built_plan(first, changes, warns=False).plan
    if has_drawn_episodes(plan) or not test.episodes:
        return plan
    entries: dict[str, list[ComponentSpec]] = {}
    part = plan
    while True:
        for name in list_episode_names(part):
            faults = [fault for fault in part.nemesis if fault.options["episode"] == name]
            entries.setdefault(name, faults)
        if not later or entries.keys() >= set(test.episodes):
            break
        part = load_built_plan(later.pop(0), changes, warns=False).plan
    nemesis = tuple(fault for name in test.episodes for fault in entries.get(name, ()))
    return replace(plan, nemesis=nemesis, short_waits=ShortWaits(), unavailable_episodes={})


class _Repetition(Struct):
    """The clusters that repeat one visit with the current build.

    Attributes:
        plan: Their plan.
        checks: The findings that they test.
        times: How long they took, together with those of the build that failed.
        running: The number of visits that each cluster in progress is to have, by its seed.
    """

    plan: VisitPlan
    checks: Sequence[FindingCheck]
    times: VisitTimes
    running: dict[int, int] = {}

    def count_next_visits(self) -> int:
        """Return how many visits another cluster should have, or 0 if none is needed now.

        Passing runs may finish sooner than failing ones, so each run that starts must be awaited.
        """
        wanted = 0
        for check in self.checks:
            visits, clusters = check.missing
            visits -= sum(self.running.values())
            clusters -= len(self.running)
            if check.verdict is None and (visits > 0 or clusters > 0):
                share = math.ceil(check.needed_visits / check.needed_clusters)
                wanted = max(wanted, share if clusters > 0 else min(share, visits))
        return min(wanted, 1) if self.plan.is_final else wanted

    def plan_cluster(self, seed: int, visits: int) -> Plan:
        """Return the plan of a cluster, whose last visit begins shortly before its time limit."""
        visit_s = self.times.clock_s / max(1, self.times.visits)
        self.running[seed] = visits
        return self.plan.plan_cluster(seed, math.ceil((visits - 0.5) * visit_s) * SECOND)


class _VisitSource(CaseSource[VisitsResult]):
    name = "verify"
    retention = Retention.FAILURES_AND_UNKNOWNS

    def __init__(
        self,
        test: FailedTest,
        options: CampaignOptions,
        scope: AcceptanceScope | None,
        recurred: Collection[int],
    ) -> None:
        self.overrides = options.overrides
        self._test = test
        self._scope = scope
        self._known = [*test.known, *list_findings_of_build(test)]
        self._checks = list_checks(test)
        self._repetitions = []
        with translate_build_errors(test.run_dirs[0] / PLAN_FILE, self.overrides):
            self._test_plan = _restore_test_plan(test, self.overrides)
            for visit in test.visits:
                checks = [check for check in self._checks if check.visit is visit]
                if not checks:
                    continue
                plan = visit.load_plan(self.overrides)
                self._repetitions.append(_Repetition(plan, checks, visit.counts.times))
                for check in checks:
                    if plan.is_final:
                        check.needed_clusters = check.needed_visits
                    if check.number in recurred:
                        check.verdict = FixVerdict.STILL_FAILING
        self.plans = [self._test_plan]
        self._jobs = max(1, options.executor.parallelism(self.plans))
        omit_slow_findings(test, self._open_checks, options.max_time / SECOND, self._jobs)
        self._seeds = count(self.overrides.seed or 0)
        self._deciding_runs: list[tuple[Plan, RunResult]] = []
        self._saved_signatures: set[str] = set()
        self._build = ProgramBuild()

    @property
    def _open_checks(self) -> list[FindingCheck]:
        return [check for check in self._checks if check.verdict is None]

    @property
    def is_stopped(self) -> bool:
        return not self._open_checks

    def generate_batches(self) -> Iterator[RunBatch | SearchEvent]:
        if self.is_stopped:
            return
        yield self._report_progress()
        yield PollingIterator(self._plan_next_cluster)
        for check in self._open_checks:
            if any(check.missing):
                check.verdict = FixVerdict.TOO_FEW_RUNS
        # The saved seed of a deterministic test may still fail.
        for seed in range(self._test_plan.seed, self._test_plan.seed + MAX_TEST_ATTEMPTS):
            if not self.is_stopped:
                yield [self._plan_run(replace(self._test_plan, seed=seed), Purpose.RERUN)]

    def _plan_next_cluster(self) -> PlannedRun | None:
        """Return a cluster for the visit that has had the fewest, so that all fail early."""
        due = [each for each in self._repetitions if each.count_next_visits()]
        if not due:
            return None
        repetition = min(due, key=lambda each: each.checks[0].passed_clusters + len(each.running))
        plan = repetition.plan_cluster(next(self._seeds), repetition.count_next_visits())
        changes = replace(
            self.overrides,
            episodes=tuple(list_episode_names(plan)),
            time_limit=format_duration(plan.time_limit).replace(" ", ""),
        )
        run = self._plan_run(plan, Purpose.VERIFY)
        return replace(run, command=format_repro_command(plan, changes))

    def _plan_run(self, plan: Plan, purpose: Purpose) -> PlannedRun:
        return PlannedRun(
            plan,
            is_minimal=True,
            is_cancelable=True,
            scope=self._scope,
            replays_failure=False,
            origin=trace_origin(plan, self.overrides, purpose),
        )

    def assess(self, plan: Plan, result: RunResult) -> RunAssessment:
        self._build = result.build
        verdicts = [check.verdict for check in self._checks]
        for check in self._checks:
            for finding in filter(check.finding.is_repeated_by, result.episode_table.findings):
                check.verdict = FixVerdict.STILL_FAILING
                check.recurrence = check.recurrence or finding
        if result.error and is_machine_error(result.error):
            _decide(self._open_checks, FixVerdict.MACHINE_ERROR)
        elif result.origin and result.origin.purpose is Purpose.RERUN:
            self._assess_test(plan, result)
        else:
            self._assess_cluster(plan, result)

        changed = [
            check.verdict
            for check, earlier in zip(self._checks, verdicts, strict=True)
            if check.verdict not in (earlier, FixVerdict.FIXED)
        ]
        if changed:
            self._deciding_runs.append((plan, result))
        # A known finding may end dozens of clusters, of which one is worth its files.
        is_kept = changed or result.signature not in self._saved_signatures
        self._saved_signatures.add(result.signature)
        return RunAssessment(result if is_kept else None, [self._report_progress()])

    def _assess_cluster(self, plan: Plan, result: RunResult) -> None:
        repetition = next(each for each in self._repetitions if plan.seed in each.running)
        del repetition.running[plan.seed]
        if result.exit_code == EXIT_OK:
            repetition.times += VisitTimes.from_run(result)
        for check in repetition.checks:
            if check.verdict:
                continue
            check.spent_s += result.duration_s
            if self._has_only_known_findings(result):
                check.cut_short_by += (result.episode_table.findings[0].symptom.name,)
            if obstacle := self._find_new_violation(result):
                check.verdict = FixVerdict.OTHER_FAILURE
                check.obstacle = obstacle
            elif passed := self._count_passes(result, check.finding):
                check.passed_visits += passed
                check.passed_clusters += 1
            else:
                check.inconclusive += 1
                if check.inconclusive >= check.passed_clusters + MAX_EXCESS_INCONCLUSIVE:
                    check.verdict = FixVerdict.NO_VERDICTS

    def _count_passes(self, result: RunResult, finding: EpisodeFinding) -> int:
        """Return how many visits of a cluster would have shown a finding, but did not.

        If a known finding has ended the cluster, its visit counts only if it passed the check that
        would have shown `finding`.
        """
        table = result.episode_table
        if result.exit_code == EXIT_OK:
            return result.episodes.finished
        if not (self._has_only_known_findings(result) and all(r.is_applied for r in table.rows)):
            return 0
        if all(_has_kept_promise(row, finding) for row in table.rows):
            return result.episodes.finished
        return max(0, min(other.visit_number for other in table.findings) - 1)

    def _assess_test(self, plan: Plan, result: RunResult) -> None:
        is_last_attempt = plan.seed == self._test_plan.seed + MAX_TEST_ATTEMPTS - 1
        for check in self._checks:
            check.has_test_passed = result.exit_code == EXIT_OK
        for check in self._open_checks:
            if obstacle := self._find_new_violation(result):
                check.verdict = FixVerdict.OTHER_FAILURE
                check.obstacle = obstacle
            elif result.exit_code == EXIT_OK or self._has_covered(result, check.finding):
                check.verdict = FixVerdict.FIXED
            elif is_last_attempt:
                check.verdict = FixVerdict.NO_VERDICTS

    def _has_covered(self, result: RunResult, finding: EpisodeFinding) -> bool:
        """Return whether a test with only known findings has run all episodes of another."""
        table = result.episode_table
        rows: Mapping[str, EpisodeRow] = {row.name: row for row in table.rows}
        return self._has_only_known_findings(result) and all(
            name in rows
            and name not in table.unfinished
            and (_has_kept_promise(rows[name], finding) or table.list_findings(name))
            for name in finding.episodes
        )

    def _list_new_findings(self, result: RunResult) -> list[EpisodeFinding]:
        if result.accepted_reason:
            return []
        return [
            finding
            for finding in result.episode_table.findings
            if not any(known.is_repeated_by(finding) for known in self._known)
        ]

    def _find_new_violation(self, result: RunResult) -> EpisodeFinding | None:
        new_findings = self._list_new_findings(result)
        return next((each for each in new_findings if each.verdict is Verdict.INVALID), None)

    def _has_only_known_findings(self, result: RunResult) -> bool:
        has_findings = bool(result.episode_table.findings) and not result.error
        return has_findings and not self._list_new_findings(result)

    def _report_progress(self) -> VisitsProgress:
        time_left_s = estimate_time_s(self._test, self._open_checks, self._jobs)
        return VisitsProgress([replace(check) for check in self._checks], time_left_s)

    def finish(self, campaign: CampaignResult) -> VisitsResult:
        _decide(self._open_checks, FixVerdict.TOO_FEW_RUNS)
        return VisitsResult(self._checks, self._build, self._deciding_runs)


def _decide(checks: Sequence[FindingCheck], verdict: FixVerdict) -> None:
    for check in checks:
        check.verdict = verdict


def _has_kept_promise(row: EpisodeRow, finding: EpisodeFinding) -> bool:
    cell = row.cells.get(finding.symptom.promise)
    return cell is not None and cell.verdict is Verdict.VALID
