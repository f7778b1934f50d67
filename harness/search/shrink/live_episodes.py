"""Shrink a live run of episodes to a few that repeat for as long as the failure needs.

A live failure is a matter of chance, and starting and ending a run takes as long as many episodes.
Each candidate therefore repeats its episodes generously, and stops at its first anomaly. It counts
as smaller if it has fewer episodes, however often it had to repeat them.
"""

from __future__ import annotations

import math
from collections.abc import Callable
from random import Random

from msgspec.structs import replace

from weaklink.harness.base.durations import SECOND, Nanos
from weaklink.harness.build.plan_builder import is_runnable
from weaklink.harness.build.workload_builder import build_plan_workload
from weaklink.harness.plan.schema import Plan
from weaklink.harness.search.shrink.episodes import find_crash_episodes, list_episode_excerpts
from weaklink.harness.search.shrink.explicit_faults import omit_keys
from weaklink.harness.search.shrink.failing_run import FailingRun, Reproducer, get_failure_time
from weaklink.harness.search.shrink.frequency import GROWTH, MAX_SEED, PROCESS_EFFORT
from weaklink.harness.search.shrink.plan_times import get_fault_start, shift_times
from weaklink.nemesis.episodes.visits import group_episodes
from weaklink.nemesis.recorded.episodes import find_episodes

FIRST_LENGTH = 25 * SECOND  # For how long a candidate repeats its episodes at first.
LEAD_IN = SECOND  # The time without faults with which each repetition begins.
MANY_KEYS = 50
TIMED_FAILURES = 4  # How many failures decide the time limit.
# The time limit, as a multiple of their mean time. If they come at random, about 15 of 16 runs
# then fail.
LENGTH_FACTOR = 4


def narrow_episodes(
    original: FailingRun, reproduce: Reproducer, has_time_left: Callable[[], bool]
) -> FailingRun:
    """Return a failing run with as few episodes as possible, or else `original`.

    Each failure names new suspects. Until the first one, the candidates become longer.
    """
    rng = Random(original.plan.seed)
    best = original
    length = FIRST_LENGTH
    while excerpts := list(list_episode_excerpts(best)):
        if best is original and (spread := _spread_writes(original, excerpts[0])):
            excerpts.insert(0, spread)
        for excerpt in excerpts:
            if not has_time_left():
                return best
            if run := reproduce(_make_candidate(original, _add_lead_in(excerpt), length, rng)):
                best = run
                break
        else:
            if best is not original or length == PROCESS_EFFORT.max_length:
                break
            length = _grow(length)
    return best


def fit_time_limit(
    run: FailingRun, reproduce: Reproducer, has_time_left: Callable[[], bool]
) -> Plan:
    """Return the plan of a failing run, with a time limit within which it mostly fails."""
    rng = Random(f"fit {run.plan.seed}")
    length = min(max(FIRST_LENGTH, run.plan.time_limit), PROCESS_EFFORT.max_length)
    total_time = _measure_time_to_failure(run)
    failures = 1
    misses = 0
    while failures < TIMED_FAILURES and misses < PROCESS_EFFORT.max_misses and has_time_left():
        if repeated := reproduce(_make_candidate(run, run.plan, length, rng)):
            failures += 1
            total_time += _measure_time_to_failure(repeated)
        else:
            misses += 1
            total_time += length
            length = _grow(length)
    needed = _round_up(LENGTH_FACTOR * total_time / failures)
    return _make_candidate(run, run.plan, min(length, needed), rng)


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
    return min(PROCESS_EFFORT.max_length, _round_up(GROWTH * length))


def _round_up(time: float) -> Nanos:
    return max(1, math.ceil(time / SECOND)) * SECOND
