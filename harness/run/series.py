"""Decide how a test with episodes continues after a failure: with which visits, and which waits.

A run ends after its first failed visit, so that its history has one problem, and later faults can
neither repair nor hide it. The test then continues with a new run on a fresh cluster. So it does
around a visit that stops nodes for good.

A test waits in full only once. After a violation for lack of a recovery, a failover, agreeing
replicas or a checkpoint's update, the same wait gets only `choose_short_wait`, and an episode that
fails that way omits its further visits. Another error gets the full wait. An accepted failure
shortens nothing, because the test may still pass.
"""

from __future__ import annotations

from collections.abc import Collection, Sequence
from itertools import takewhile

from msgspec.structs import replace

from weaklink.checker.interface import Verdict
from weaklink.checker.proof.symptoms import LOST_WRITES, Promise
from weaklink.harness.base.durations import MS, SECOND, Nanos
from weaklink.harness.base.error_codes import ErrorCode
from weaklink.harness.base.errors import UserError, suggest_spelling
from weaklink.harness.base.exit_codes import EXIT_FAILED, combine_exit_codes
from weaklink.harness.build.build import build_plan
from weaklink.harness.build.plan_builder import BuiltPlan
from weaklink.harness.check.episode_verdicts import NO_FAILOVER
from weaklink.harness.interfaces.service_check import ServiceSymptom, Wait
from weaklink.harness.interfaces.system import System
from weaklink.harness.plan.schema import Calibration, Plan, ShortWaits, choose_short_wait
from weaklink.harness.results.episode_table import EpisodeFinding, EpisodeTable
from weaklink.harness.results.run_result import RunResult
from weaklink.nemesis.episodes.visits import (
    EpisodeVisit,
    group_episodes,
    has_one_client,
    keep_visits,
    list_visits,
)
from weaklink.nemesis.recorded.episodes import EpisodeEnd, FailoverOutcome, Load, ReplicaOutcome

# Later clusters need not repeat their visits, but one brief visit could not meet the thresholds.
LATER_TIME_LIMIT = 3 * SECOND


def list_episode_names(plan: Plan) -> list[str]:
    """Return the episodes of a plan whose `standard` has been expanded, in order."""
    return [name for name, _ in group_episodes(plan.nemesis)]


def select_episodes(built: BuiltPlan, names: Collection[str]) -> BuiltPlan:
    """Return a plan with only the named episodes, as `--episode` asks. No name selects all.

    Raises:
        UserError: If the plan has no such episode.
    """
    if not names:
        return built
    plan = built.plan
    known = list_episode_names(plan)
    left_out = {**plan.excluded_episodes, **plan.unavailable_episodes}
    for name in names:
        if name in known:
            continue
        if not known:
            problem = "has no episodes: give it `nemesis: standard`"
        elif name in left_out:
            problem = f"leaves that episode out: {left_out[name]}"
        else:
            problem = f"has no such episode: {suggest_spelling(name, known)}"
        raise UserError(f"--episode {name}: {plan.name} {problem}")
    selected = _keep_episodes(plan, names)
    weakened = {name: reason for name, reason in plan.unavailable_episodes.items() if name in names}
    return build_plan(replace(selected, excluded_episodes={}, unavailable_episodes=weakened))


def plan_failing_episode(plan: Plan, system: System, finding: EpisodeFinding) -> Plan:
    """Return a plan that repeats only the visit which showed a finding, until its time limit.

    `plan` is that of the finding's run. If the visit is not known, all those of its episode are
    kept. The waits have their full length again, because the new plan may pass.
    """
    visits = list_visits(plan, system)
    if finding.visit_number:
        kept = [visits[(finding.visit_number - 1) % len(visits)]]
    else:
        kept = [visit for visit in visits if visit.name == finding.episodes[0]] or visits
    names = {visit.name for visit in kept}
    weakened = {name: reason for name, reason in plan.unavailable_episodes.items() if name in names}
    return replace(
        keep_visits(plan, system, kept),
        excluded_episodes={},
        unavailable_episodes=weakened,
        short_waits=ShortWaits(),
        episode_deadline=None,
    )


def spread_episodes(plan: Plan, system: System, cluster_count: int) -> list[Plan]:
    """Divide the episodes among at most this many plans, with about equal numbers of visits."""
    visit_names = [visit.name for visit in list_visits(plan, system)]
    names = list_episode_names(plan)
    shares: list[list[str]] = [[] for _ in range(min(cluster_count, len(names)))]
    for name in names:
        lightest = min(shares, key=lambda share: sum(map(visit_names.count, share)))
        lightest.append(name)
    time_limit = max(min(plan.time_limit, LATER_TIME_LIMIT), plan.time_limit // len(shares))
    return [replace(_keep_episodes(plan, share), time_limit=time_limit) for share in shares]


def _keep_episodes(plan: Plan, names: Collection[str]) -> Plan:
    faults = tuple(fault for fault in plan.nemesis if fault.options["episode"] in names)
    return replace(plan, nemesis=faults)


def plan_one_cluster(plan: Plan, system: System) -> Plan:
    """Return a plan with the first visits of `plan` that can share a cluster, often all of them.

    A final visit gets a separate cluster, so that the earlier ones can repeat until the time
    limit, and end with reads through every node.
    """
    visits = list_visits(plan, system)
    shared = _list_shared_visits(visits)
    return plan if shared == visits else keep_visits(plan, system, shared)


def list_later_episodes(plan: Plan, system: System) -> list[str]:
    """Return the episodes with visits that `plan_one_cluster` leaves out."""
    visits = list_visits(plan, system)
    later = visits[len(_list_shared_visits(visits)) :]
    return list(dict.fromkeys(visit.name for visit in later))


def _list_shared_visits(visits: list[EpisodeVisit]) -> list[EpisodeVisit]:
    return list(takewhile(lambda visit: not visit.is_final, visits)) or visits[:1]


def keep_load(plan: Plan, load: Load | None) -> Plan:
    """Return a plan that has the load which a run of `plan` has chosen, if any."""
    if load is None:
        return plan
    return replace(plan, calibration=Calibration(load.clients, load.rate, load.timeout))


def plan_next_run(
    plan: Plan, system: System, result: RunResult, earlier: EpisodeTable
) -> Plan | None:
    """Return the plan with which a test continues after a run, or None if it must end there.

    The plan has no faults if no visit is left.

    Args:
        plan: The plan of the test from this run on. The run had `plan_one_cluster` of it.
        system: Its system.
        result: Its result.
        earlier: The table of the test so far, including this run.
    """
    last = result.last_visit
    if last is None or not plan.stops_after_failed_visit:
        return None
    outcome = last.outcome
    visits = list_visits(plan, system)
    shared_count = len(_list_shared_visits(visits))
    is_unserved = outcome is not None and outcome.failover is FailoverOutcome.UNSERVED
    has_failed = result.episode_table.findings or is_unserved or (outcome and outcome.leaves_damage)
    needs_fresh_cluster = result.episodes.is_complete and shared_count < len(visits)
    must_stop = has_failed and plan.stops_at_violation and not result.accepted_reason
    if must_stop or not (has_failed or needs_fresh_cluster):
        return None
    remaining = visits[min(last.header.number, shared_count) :]
    if outcome and outcome.leaves_damage and remaining:
        failed = visits[(last.header.number - 1) % shared_count]
        if outcome.recovery_time is None and has_one_client(plan, failed):
            return None  # The system does not work at all.
        if _had_short_wait(outcome, plan.short_waits):
            # The episode has its verdict, and each further visit would cost a cluster and a wait.
            remaining = [visit for visit in remaining if visit.name != failed.name]
    thresholds = plan.thresholds
    if remaining and all(visit.is_final for visit in remaining):
        # The test has met or missed these, and each of its last runs is too brief to meet them.
        thresholds = replace(thresholds, min_ok_ops=0, reads_per_node=0)
    deadline = plan.episode_deadline
    if deadline is not None:
        deadline -= result.episodes.duration
        if remaining and deadline <= 0:
            return None
    short_waits = plan.short_waits
    if not result.accepted_reason:  # Otherwise the test may still pass, so every wait counts.
        short_waits = _shorten_waits(short_waits, outcome, earlier)
    return replace(
        keep_visits(keep_load(plan, earlier.load), system, remaining),
        thresholds=thresholds,
        time_limit=min(plan.time_limit, LATER_TIME_LIMIT),
        short_waits=short_waits,
        episode_deadline=deadline,
    )


def _had_short_wait(outcome: EpisodeEnd, waits: ShortWaits) -> bool:
    if outcome.expired_failure:
        return bool(waits.find_wait(outcome.expired_failure))
    return outcome.replicas is ReplicaOutcome.DIFFERENT and bool(waits.replicas)


def _shorten_waits(
    waits: ShortWaits, outcome: EpisodeEnd | None, table: EpisodeTable
) -> ShortWaits:
    """Return a short wait for each thing that the test has waited for in vain.

    A wait whose end gave no violation stays as it is, or else a short one could decide the test.
    """
    failed_checks = {each.check for each in table.findings if each.verdict is Verdict.INVALID}
    expired = set(waits.by_wait)
    errors = set(waits.errors)
    failure = outcome.expired_failure if outcome and "availability" in failed_checks else None
    if failure and failure.symptom is ServiceSymptom.NO_EFFECT:
        expired.add(Wait.EFFECT)
    elif failure:
        expired.add(Wait.RECOVERY)
        errors.add(failure.error)
    if any(_is_failed_restart(finding) for finding in table.findings):
        errors.add(ErrorCode.NODE_START_TIMEOUT.value)
    if outcome and outcome.replicas is ReplicaOutcome.DIFFERENT and "convergence" in failed_checks:
        expired.add(Wait.REPLICAS)
    if any(finding.symptom == NO_FAILOVER for finding in table.findings):
        expired.add(Wait.FAILOVER)
    if any(finding.symptom == LOST_WRITES for finding in table.findings):
        expired.add(Wait.CHECKPOINT)
    times = {wait.value: _choose_short_wait(wait, table) for wait in expired}
    return replace(ShortWaits(errors=tuple(sorted(errors))), **times)


def _is_failed_restart(finding: EpisodeFinding) -> bool:
    return finding.verdict is Verdict.INVALID and ErrorCode.NODE_START_TIMEOUT in finding.signature


def _choose_short_wait(wait: Wait, table: EpisodeTable) -> Nanos:
    promise = Promise.FAILOVER if wait is Wait.FAILOVER else Promise.RECOVERY
    times = [row.cells[promise].time_ns or 0 for row in table.rows if promise in row.cells]
    slowest = max(times, default=0) // MS * MS
    return choose_short_wait(slowest)


def choose_main_run(results: Sequence[RunResult]) -> RunResult:
    """Return the run that stands for a test: the first that failed, or else the worst.

    An accepted run stands for it only if all others have passed or are accepted too.
    """
    results = [run for run in results if run.exit_code and not run.accepted_reason] or results
    exit_codes = [result.exit_code for result in results]
    exit_code = EXIT_FAILED if EXIT_FAILED in exit_codes else combine_exit_codes(exit_codes)
    return results[exit_codes.index(exit_code)]
