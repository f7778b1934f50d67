"""Shrink a live run of episodes to the visit that failed, repeated for as long as it needs.

A live failure is a matter of chance, and starting and ending a run takes as long as many episodes.
Each candidate therefore repeats its episodes generously, and stops at its first anomaly. It counts
as smaller if it has fewer episodes, however often it had to repeat them.
"""

from __future__ import annotations

import math
from itertools import takewhile
from random import Random

from msgspec.structs import replace

from weaklink.harness.base.durations import SECOND, Nanos
from weaklink.harness.build.plan_builder import is_runnable
from weaklink.harness.build.resolved_plan import ResolvedPlan
from weaklink.harness.build.workload_builder import build_plan_workload
from weaklink.harness.plan.schema import Plan
from weaklink.harness.run.series import list_episode_names, plan_failing_episode
from weaklink.harness.search.shrink.episodes import find_crash_episodes, list_episode_excerpts
from weaklink.harness.search.shrink.explicit_faults import omit_keys
from weaklink.harness.search.shrink.failing_run import FailingRun, get_failure_time
from weaklink.harness.search.shrink.frequency import GROWTH, LIVE_EFFORT, MAX_SEED
from weaklink.harness.search.shrink.plan_times import get_fault_start, shift_times
from weaklink.harness.search.shrink.shrinker import Shrinker
from weaklink.nemesis.episodes.visits import group_episodes
from weaklink.nemesis.recorded.episodes import find_episodes

# For how long a candidate repeats its episodes at first. That is several visits of a slow system,
# and leaves time for about ten candidates.
FIRST_LENGTH = 25 * SECOND
LEAD_IN = SECOND  # The time without faults with which each repetition begins; see `_add_lead_in`.
MANY_KEYS = 50  # Several for each client, so that most keys are not written again before a read.
TIMED_FAILURES = 4  # How many failures decide the time limit. Their mean is then off by about half.
# The time limit, as a multiple of their mean time. If they come at random, about 15 of 16 runs
# then fail.
LENGTH_FACTOR = 4


def narrow_episodes(shrinker: Shrinker) -> None:
    """Find as few visits as possible that fail.

    Each failure names new suspects. Until the first one, the candidates become longer.
    """
    start = shrinker.current
    length = FIRST_LENGTH
    excerpts = _list_first_excerpts(start)
    while excerpts:
        plans = [
            _make_candidate(start, _add_lead_in(plan), length, shrinker.rng) for plan in excerpts
        ]
        if shrinker.try_plans(*plans):
            excerpts = list(list_episode_excerpts(shrinker.current))
        elif shrinker.current is start and length < LIVE_EFFORT.max_length:
            length = _grow(length)
        else:
            return


def _list_first_excerpts(run: FailingRun) -> list[Plan]:
    """Return the visit that failed, and then ever more episodes.

    Only an earlier crash goes before that visit, if the anomaly goes back to it.
    """
    excerpts = list(list_episode_excerpts(run))
    if run.finding:
        visit = plan_failing_episode(run.plan, ResolvedPlan(run.plan).system, run.finding)
        names = _list_names(visit)
        excerpts = [plan for plan in excerpts if plan.nemesis != visit.nemesis]
        causes = list(takewhile(lambda plan: names.isdisjoint(_list_names(plan)), excerpts))
        if visit.nemesis != run.plan.nemesis:
            excerpts.insert(len(causes), visit)
    if excerpts and (spread := _spread_writes(run, excerpts[0])):
        excerpts.insert(0, spread)
    return excerpts


def _list_names(plan: Plan) -> set[str]:
    return set(list_episode_names(plan))


def fit_time_limit(shrinker: Shrinker) -> None:
    """Give the smallest plan a time limit within which it mostly fails."""
    run = shrinker.current
    if shrinker.best is shrinker.original and len(_list_names(run.plan)) > 1:
        return  # No excerpt has failed, and a shorter limit would not repeat anything.
    rng = shrinker.rng
    length = min(max(FIRST_LENGTH, run.plan.time_limit), LIVE_EFFORT.max_length)
    total_time = _measure_time_to_failure(run)
    failures = 1
    misses = 0
    while failures < TIMED_FAILURES and misses < LIVE_EFFORT.max_misses and shrinker.may_continue():
        if repeated := shrinker.run_once(_make_candidate(run, run.plan, length, rng)):
            failures += 1
            total_time += _measure_time_to_failure(repeated)
        else:
            misses += 1
            total_time += length
            length = _grow(length)
    needed = _round_up(LENGTH_FACTOR * total_time / failures)
    shrinker.frequent = _make_candidate(run, run.plan, min(length, needed), rng)


def _make_candidate(run: FailingRun, plan: Plan, length: Nanos, rng: Random) -> Plan:
    """Return `plan` with a new seed and length. It stops at an anomaly if `run` failed by one."""
    candidate = replace(plan, seed=rng.randrange(MAX_SEED), time_limit=length)
    stopping = replace(candidate, stop_on="invalid")
    return stopping if run.counterexample and is_runnable(stopping) else candidate


def _spread_writes(run: FailingRun, plan: Plan) -> Plan | None:
    """Return a plan with a crash on many keys, where a lost write is rarely overwritten unseen.

    Return None if the workload has fixed keys, because the system may support no others.
    """
    if not (run.counterexample and find_crash_episodes(plan)):
        return None
    workload = build_plan_workload(plan)
    if not (workload.replaces_keys and workload.keys < MANY_KEYS):
        return None
    options = omit_keys(plan.workload.options, "key_distribution") | {"keys": MANY_KEYS}
    spread = replace(plan, workload=replace(plan.workload, options=options))
    return spread if is_runnable(spread) else None


def _add_lead_in(plan: Plan) -> Plan:
    """Delay the first episode, if it has schedules, in place of those that were removed.

    Otherwise a repeated crash would never let a node live until its first snapshot or other task.
    """
    _, entries = group_episodes(plan.nemesis)[0]
    first = replace(plan, nemesis=plan.nemesis[: len(entries)])
    starts = [get_fault_start(fault) for fault in first.nemesis if "at" in fault.options]
    delay = LEAD_IN - min(starts, default=LEAD_IN)
    if delay <= 0:
        return plan
    return replace(plan, nemesis=shift_times(first, delay).nemesis + plan.nemesis[len(entries) :])


def _measure_time_to_failure(run: FailingRun) -> Nanos:
    """Return for how long the episodes ran. They end early if one leaves the system broken."""
    ends = [episode.end for episode in find_episodes(run.history)]
    return min(get_failure_time(run), max(ends, default=run.plan.time_limit))


def _grow(length: Nanos) -> Nanos:
    return min(LIVE_EFFORT.max_length, _round_up(GROWTH * length))


def _round_up(time: float) -> Nanos:
    return max(1, math.ceil(time / SECOND)) * SECOND
