"""Shrink passes that make a run cheaper: they cut its start or its end, or reduce its load."""

from __future__ import annotations

from math import inf
from random import Random

from msgspec.structs import replace

from weaklink.harness.base.durations import MS, SECOND, Nanos
from weaklink.harness.build.resolved_plan import ResolvedPlan
from weaklink.harness.build.safe_settings import change_settings
from weaklink.harness.plan.schema import Plan
from weaklink.harness.search.random_plans.boundary_values import sample_low_thresholds
from weaklink.harness.search.random_plans.system_settings import find_thresholds, is_bundled
from weaklink.harness.search.shrink.explicit_ops import find_counterexample_ops
from weaklink.harness.search.shrink.failing_run import FailingRun, get_failure_time
from weaklink.harness.search.shrink.plan_times import (
    MIN_TIME_LIMIT,
    estimate_latest_end,
    floor_to_ms,
    get_fault_start,
    round_times,
    shift_times,
    truncate_plan,
)
from weaklink.harness.search.shrink.randomness import duplicate_all_messages, enable_reseeding

WARMUP_TIME = SECOND  # Time for the cluster to start before the first fault.
FAILURE_SLACK = SECOND // 2  # Kept after a failure, which may occur later in the next run.


def is_short(run: FailingRun) -> bool:
    """Return whether a failing run is so short that shortening it can stop."""
    plan = run.plan
    return (
        plan.time_limit <= 2 * SECOND
        and enable_reseeding(plan) == plan
        and not _find_reachable_thresholds(run)
    )


def _choose_removal_fraction(misses: int) -> float:
    """Return the fraction of a run to cut, after `misses` failed shrink attempts in a row."""
    return (0.9, 0.5, 0.75, 0.25, 0.5, 0.1)[misses % 6]


def truncate_after_failure(run: FailingRun, slack: Nanos) -> Plan | None:
    """Return the plan cut off `slack` after the failure, or None if that changes nothing."""
    if run.failure_time is None or run.failure_time >= run.plan.time_limit:
        return None
    truncated = truncate_plan(
        run.plan, min(run.plan.time_limit, floor_to_ms(run.failure_time + slack) + MS)
    )
    return None if truncated == run.plan else truncated


def trim_end(run: FailingRun, misses: int, rng: Random) -> Plan | None:
    """Return the failing run's plan with an earlier end, or None if it cannot be shortened.

    `misses` counts the failed attempts in a row, and varies how much is cut.
    """
    plan = run.plan
    if misses == 0:
        slack = FAILURE_SLACK if plan.ops is None else 0
        if truncated := truncate_after_failure(run, slack):
            return truncated
    if run.failure_time is not None and run.failure_time < plan.time_limit and plan.nemesis:
        return None  # The failure needs the whole run.
    limit = floor_to_ms(round(plan.time_limit * (1 - _choose_removal_fraction(misses))))
    return truncate_plan(plan, limit) if limit >= MIN_TIME_LIMIT else None


def trim_start(run: FailingRun, misses: int, rng: Random) -> Plan | None:
    """Return the failing run's plan with its beginning cut out, or None if nothing can be cut.

    A late fault or operation is chosen, and everything is shifted so that it occurs just after the
    cluster has started. `misses`, the number of failed attempts in a row, allows the choice to move
    to earlier events.
    """
    plan = run.plan
    end = get_failure_time(run)
    event_times = {
        *map(get_fault_start, plan.nemesis),
        *(run.history.calls[i].invoke.time for i in run.counterexample),
    }
    starts = sorted(
        (at for at in {*event_times, end - WARMUP_TIME} if 1.2 * WARMUP_TIME < at < end),
        reverse=True,
    )
    if not starts:
        return None

    steps_back = min(misses, int(rng.expovariate(0.4)))
    start = floor_to_ms(starts[steps_back % len(starts)])
    offset = start - WARMUP_TIME
    faults = tuple(fault for fault in plan.nemesis if estimate_latest_end(fault) > start)
    counterexample = find_counterexample_ops(run)
    ops = plan.ops and tuple(
        op for i, op in enumerate(plan.ops) if op.at >= offset or i in counterexample
    )

    shifted = shift_times(replace(plan, nemesis=faults, ops=ops), -offset, WARMUP_TIME // 2)
    shifted = enable_reseeding(round_times(replace(shifted, time_limit=plan.time_limit - offset)))
    lowered = sample_low_thresholds(_find_reachable_thresholds(run), rng)
    if rng.random() < 0.6:
        system = change_settings(plan.system, lowered)
        return replace(duplicate_all_messages(shifted), system=system)
    return shifted


def lower_thresholds(run: FailingRun, misses: int, rng: Random) -> Plan | None:
    """Return the failing run's plan with lower threshold settings and fewer operations, or None.

    With a lower threshold, such as the snapshot interval, fewer operations reach the same state.
    """
    plan = run.plan
    lowered = sample_low_thresholds(_find_reachable_thresholds(run), rng)
    if not lowered:
        return None
    ops = plan.ops
    if ops:
        needed = find_counterexample_ops(run)
        ops = tuple(op for index, op in enumerate(ops) if index in needed or rng.random() < 0.4)
    return enable_reseeding(replace(plan, system=change_settings(plan.system, lowered), ops=ops))


def _find_reachable_thresholds(run: FailingRun) -> dict[str, int]:
    """Return the thresholds, such as a snapshot interval, that the run may have reached.

    The result maps each setting that can still be lowered to its current value.
    """
    if not is_bundled(run.plan):
        return {}
    thresholds = find_thresholds(ResolvedPlan(run.plan))
    return {name: value for name, value in thresholds.items() if value < 2 * run.op_count}


def lower_rate(run: FailingRun, misses: int, rng: Random) -> Plan | None:
    """Propose a lower request rate for a plan that does not list its operations."""
    plan = run.plan
    rate = min(plan.rate or inf, run.op_count * SECOND / plan.time_limit)
    if plan.ops is not None or rate <= 1:
        return None
    return replace(plan, rate=max(1, round(rate * (1 - _choose_removal_fraction(misses)))))
