"""Choose the length and the load of a run.

Simulated time is cheap and operations are not: an idle second of a bundled system costs about as
much as ten operations. Most bugs need the right faults, and only a few operations around them. A
run therefore gets a small number of operations, which are spread over several failovers.

A live run must be long enough to be worth the start and the end of its cluster. It stays within
`LiveRunLength`, whose bounds are lower in a search that could otherwise not run each base plan.
Its episodes are paced by the failovers and restarts that earlier runs have measured.
"""

from __future__ import annotations

from random import Random

from msgspec import Struct

from weaklink.harness.base.durations import MS, SECOND, Nanos
from weaklink.harness.base.rng import log_uniform
from weaklink.harness.build.resolved_plan import ResolvedPlan
from weaklink.harness.interfaces.system import is_import_path
from weaklink.harness.plan.schema import DEFAULT_RATE, UNLIMITED_RATE
from weaklink.harness.search.random_plans.boundary_values import LOW_THRESHOLDS
from weaklink.harness.search.random_plans.cluster_config import try_changes
from weaklink.harness.search.random_plans.experience import Experience
from weaklink.harness.search.random_plans.system_settings import (
    THRESHOLD_OPTIONS,
    estimate_failover_ms,
    find_durations,
)

OPERATIONS_PER_RUN = (120, 600)
FAILOVERS_PER_RUN = (15, 40)  # The length of a run, as a multiple of the failover time.
MIN_TIME_LIMIT = 3 * SECOND
# A few runs keep the base plan's size, for bugs that need a long log or many clients in turn.
LONG_RUN_PROBABILITY = 0.04
MAX_EVENTS = 15_000
LONG_RUN_MAX_EVENTS = 60_000

UNMEASURED_LIVE_FAILOVER = 2 * SECOND
# Injecting a fault into processes takes time too, so the pace has a lower limit.
LIVE_FAILOVER_RANGE = (100 * MS, 10 * SECOND)
FAILOVERS_PER_LIVE_RUN = 30
WORKLOAD_PER_OVERHEAD = 4  # Despite short first runs and quiet periods, 70% remains for faults.
SHORTEST_LIVE_RUN = 15 * SECOND
MANY_CLIENTS = 30
HIGH_LOAD_FACTOR = 10
HIGH_RATE = 1000  # Per second. The load is not raised beyond this.


class LiveRunLength(Struct, frozen=True):
    """The bounds on the time limit of a generated live run. `is_fixed` if the user has set it."""

    shortest: Nanos = 60 * SECOND
    longest: Nanos = 180 * SECOND
    is_fixed: bool = False

    def cap(self, length: Nanos | None) -> LiveRunLength:
        """Return bounds of at most `length`, unless that is None or the user has set another."""
        if length is None or self.is_fixed:
            return self
        return LiveRunLength(min(self.shortest, length), min(self.longest, length))

    def fit_into(
        self, max_time: Nanos, run_count: int, overhead: Nanos | None = None
    ) -> LiveRunLength:
        """Return bounds with which `run_count` runs fit into `max_time`.

        `overhead` is the time that a run spends outside its workload. It gets at most half of each
        run's share, and all of that half if it is unknown.
        """
        share = max_time // run_count
        reserved = share // 2 if overhead is None else min(overhead, share // 2)
        available = max(SHORTEST_LIVE_RUN, (share - reserved) // SECOND * SECOND)
        return LiveRunLength(min(self.shortest, available), min(self.longest, available))

    def prefer_runs(self, max_time: Nanos, run_count: int, overhead: Nanos | None) -> LiveRunLength:
        """Work like `fit_into`, but keep the lower bound, even if fewer runs then fit."""
        longest = self.fit_into(max_time, run_count, overhead).longest
        return LiveRunLength(self.shortest, max(self.shortest, longest))

    def choose(self, experience: Experience) -> Nanos:
        """Return the time limit for the next run."""
        wanted = FAILOVERS_PER_LIVE_RUN * choose_live_failover(experience)
        if overhead := experience.mean_overhead:
            wanted = max(wanted, WORKLOAD_PER_OVERHEAD * overhead)
        return min(self.longest, max(self.shortest, wanted // SECOND * SECOND))


DEFAULT_LIVE_RUN_LENGTH = LiveRunLength()


def choose_live_failover(experience: Experience) -> Nanos:
    """Return the unit of time for the faults of a live run."""
    low, high = LIVE_FAILOVER_RANGE
    return min(high, max(low, experience.failover_time or UNMEASURED_LIVE_FAILOVER))


def raise_load(current: ResolvedPlan, factor: float = HIGH_LOAD_FACTOR) -> ResolvedPlan:
    """Return the plan with a higher rate, at which requests race with each other more often."""
    rate = current.plan.resolve_rate(current.workload.rate)
    if current.workload.rate > DEFAULT_RATE:  # That rate already saturates a server.
        return try_changes(current, rate=max(rate, current.workload.rate))
    return try_changes(current, rate=max(rate, min(HIGH_RATE, factor * rate)))


def raise_concurrency(current: ResolvedPlan) -> ResolvedPlan:
    """Return the plan with many busy clients. A fault strands at most one request of each."""
    concurrency = max(current.plan.concurrency, MANY_CLIENTS)
    return try_changes(raise_load(current), concurrency=concurrency)


def choose_run_size(current: ResolvedPlan, rng: Random, *, keeps_length: bool) -> ResolvedPlan:
    """Return the plan with a limit on its work, and usually with fewer operations.

    The time limit never grows. With `keeps_length`, it does not shrink either.
    """
    plan = current.plan
    # Frequent snapshots of a growing state would make a long run take quadratic time.
    options = plan.system.options
    has_low_thresholds = any(options.get(name) in LOW_THRESHOLDS for name in THRESHOLD_OPTIONS)
    is_long = rng.random() < LONG_RUN_PROBABILITY and not has_low_thresholds
    # Only the base plan tells how long a user's system needs to start and to recover.
    is_user_system = is_import_path(plan.system.name)
    may_be_slow = is_user_system and (keeps_length or rng.random() < 0.4)
    max_events = LONG_RUN_MAX_EVENTS if is_long or may_be_slow else MAX_EVENTS
    current = current.with_changes(driver_options={"max_events": max_events, **plan.driver_options})
    if is_long or plan.ops is not None:
        return current

    length = round(estimate_failover_ms(current) * log_uniform(rng, *FAILOVERS_PER_RUN)) * MS
    time_limit = (
        plan.time_limit
        if keeps_length or may_be_slow
        else min(plan.time_limit, max(MIN_TIME_LIMIT, length))
    )
    operations = log_uniform(rng, *OPERATIONS_PER_RUN)
    rate: float = max(1, round(operations * SECOND / max(MIN_TIME_LIMIT, time_limit)))
    if is_user_system:  # It may not keep up with a higher rate.
        rate = min(rate, plan.resolve_rate(current.workload.rate))
    return try_changes(current, time_limit=time_limit, rate=rate)


def extend_for_liveness(
    current: ResolvedPlan, liveness_limit: Nanos, lag_failovers: int
) -> ResolvedPlan:
    """Return the plan with enough extra time to show a stall, and about as many operations.

    The stall may begin up to `lag_failovers` times the failover time after the old time limit.
    """
    plan = current.plan
    lag = round(estimate_failover_ms(current) * lag_failovers) * MS
    # A stall is measured between the invocations of two failed operations. The first may wait
    # for a free client, and the last must time out before the fault ends.
    client_timeout = find_durations(current).get("timeout", 0)
    stall = round(1.15 * liveness_limit / MS) * MS + 2 * client_timeout
    time_limit = plan.time_limit + lag + stall

    growth = time_limit / plan.time_limit
    max_events = round(plan.driver_options["max_events"] * growth)
    rate = plan.resolve_rate(current.workload.rate)
    if rate != UNLIMITED_RATE:
        rate = max(1, round(rate / growth))
    options = {**plan.driver_options, "max_events": max_events}
    return try_changes(current, time_limit=time_limit, rate=rate, driver_options=options)
