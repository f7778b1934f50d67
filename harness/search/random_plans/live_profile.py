"""Generate a plan for a live cluster, which is paced by its measured failover time."""

from __future__ import annotations

from collections.abc import Sequence
from enum import Enum, auto
from random import Random

from msgspec.structs import replace

from weaklink.harness.base.durations import Nanos
from weaklink.harness.build.resolved_plan import ResolvedPlan
from weaklink.harness.interfaces.external_system import ExternalSystem
from weaklink.harness.interfaces.system import all_node_ids
from weaklink.harness.plan.schema import DEFAULT_RATE, Plan
from weaklink.harness.search.random_plans.cluster_config import (
    list_cluster_sizes,
    randomize_config,
    set_safe_thresholds,
    try_changes,
)
from weaklink.harness.search.random_plans.damage_schedule import (
    DamageSchedule,
    can_damage_files,
    is_damage_turn,
)
from weaklink.harness.search.random_plans.experience import Experience
from weaklink.harness.search.random_plans.features import add_spellings, remove_excluded_tasks
from weaklink.harness.search.random_plans.live_schedule import LiveSchedule
from weaklink.harness.search.random_plans.profiles import KEEP_BASE_PERIOD
from weaklink.harness.search.random_plans.rotation import rotate
from weaklink.harness.search.random_plans.run_size import (
    LiveRunLength,
    raise_concurrency,
    raise_load,
)
from weaklink.harness.search.random_plans.stalls import add_random_stalls
from weaklink.harness.search.random_plans.strict_directories import add_strict_directories
from weaklink.harness.search.random_plans.two_group_schedule import TwoGroupSchedule
from weaklink.harness.search.random_plans.valid_faults import add_valid_faults, keep_base_faults
from weaklink.nemesis.scenarios.follow_ups import add_follow_ups
from weaklink.nemesis.scenarios.recurring import add_churn, add_combination, add_isolation


class LiveStrategy(Enum):
    """How the faults of a generated plan are chosen."""

    KEEP_BASE = auto()  # Keep the base plan's cluster and faults, and add a few faults.
    KEEP_FAULTS = auto()  # The same, but with a random cluster.
    ISOLATE_NODE = auto()  # Isolate one node at a time, with clients on both sides.
    FOLLOW_UP = auto()  # Inject a second fault while the cluster reacts to the first.
    CHURN = auto()  # Repeat several faults about as fast as the cluster recovers.
    COMBINATION = auto()  # Repeat a random subset of all the faults that the system tolerates.
    HIGH_LOAD = auto()  # Send many requests, with few faults to interrupt them.
    CRASH_POINTS = auto()  # Crash a node at each new kind of file operation, also as it catches up.
    TWO_GROUPS = auto()  # Disturb one shard or service while many requests wait for another.


FAILOVER_STRATEGIES = {
    LiveStrategy.FOLLOW_UP: add_follow_ups,
    LiveStrategy.CHURN: add_churn,
    LiveStrategy.COMBINATION: add_combination,
    LiveStrategy.ISOLATE_NODE: add_isolation,
}


def generate_live_cluster_plan(
    plan: Plan,
    base: Plan,
    plans: Sequence[Plan],
    turn: int,
    experience: Experience,
    run_length: LiveRunLength,
    rng: Random,
    *,
    is_first_run: bool,
) -> Plan:
    """Return a variation of `plan`, which is the `base` plan without its faults."""
    first_strategy = _choose_first_strategy(plan) if is_first_run else None
    plan = replace(plan, time_limit=_choose_length(run_length, experience, first_strategy))
    current = ResolvedPlan(plan)
    strategy = first_strategy or _choose_live_strategy(base, current, turn)
    if not (strategy is LiveStrategy.KEEP_BASE and base.nemesis):
        current = add_spellings(current, turn)
    if strategy is not LiveStrategy.KEEP_BASE and first_strategy is None:
        if is_damage_turn(current.system, experience.file_kinds, plan.seed):
            return remove_excluded_tasks(
                _generate_damage_plan(current, plans, experience, run_length, rng)
            )
        is_isolation = strategy is LiveStrategy.ISOLATE_NODE
        current = randomize_config(current, plans, rng, maximize_observation=is_isolation)

    if strategy in (LiveStrategy.KEEP_BASE, LiveStrategy.KEEP_FAULTS):
        # The base plan's faults may need all of its time.
        current = current.with_changes(time_limit=max(plan.time_limit, base.time_limit))
        current = keep_base_faults(current, base, 1, rng)
    plan = _add_live_faults(current, base, strategy, experience, turn, rng)
    plan = add_strict_directories(remove_excluded_tasks(plan))
    return add_random_stalls(plan, base)


def _choose_length(
    run_length: LiveRunLength, experience: Experience, first_strategy: LiveStrategy | None
) -> Nanos:
    if first_strategy is LiveStrategy.KEEP_BASE:
        return run_length.shortest
    if first_strategy is LiveStrategy.TWO_GROUPS:  # Earlier runs measured only smaller clusters.
        return run_length.longest
    return run_length.choose(experience)


def _choose_first_strategy(plan: Plan) -> LiveStrategy | None:
    """Return the strategy that a live plan needs most, if any. It runs with the plan's settings."""
    resolved = ResolvedPlan(plan)
    if len(resolved.system.capabilities.shard_services) > 1:
        return LiveStrategy.TWO_GROUPS
    # Isolation bugs need many transactions rather than faults, so they are the cheapest to find.
    if resolved.workload.rate > DEFAULT_RATE:
        return LiveStrategy.KEEP_BASE
    return None


def _choose_live_strategy(base: Plan, current: ResolvedPlan, turn: int) -> LiveStrategy:
    """Take the strategies in turn, because a live search has too few runs to rely on chance."""
    strategies = [*FAILOVER_STRATEGIES, LiveStrategy.HIGH_LOAD]
    if len(all_node_ids(current.system)) == 1:  # Isolating the only node just stops the test.
        strategies[strategies.index(LiveStrategy.ISOLATE_NODE)] = LiveStrategy.HIGH_LOAD
    if isinstance(current.system, ExternalSystem):
        strategies += [LiveStrategy.CRASH_POINTS] * 2
    if len(current.system.capabilities.shard_services) > 1:
        strategies += [LiveStrategy.TWO_GROUPS] * len(strategies)
    elif len(current.system.services) > 1:
        strategies.append(LiveStrategy.TWO_GROUPS)
    if base.nemesis:
        strategies.append(LiveStrategy.KEEP_FAULTS)
    elif current.system.capabilities.tolerated_faults:
        return rotate(strategies, current.plan.seed, "strategy")
    base_runs, position = divmod(turn, KEEP_BASE_PERIOD)
    if position == 0:
        return LiveStrategy.KEEP_BASE
    return rotate(strategies, turn - base_runs - 1, "strategy")


def _generate_damage_plan(
    base: ResolvedPlan,
    plans: Sequence[Plan],
    experience: Experience,
    run_length: LiveRunLength,
    rng: Random,
) -> Plan:
    """Return a plan that damages files. The largest cluster can try the most kinds at once."""
    current = randomize_config(base, plans, rng, maximize_observation=False)
    current = try_changes(current, nodes=max(list_cluster_sizes(base), default=base.plan.nodes))
    if not can_damage_files(current.system):
        current = base
    schedule = DamageSchedule(current.system, experience, run_length, rng)
    current = current.with_changes(time_limit=schedule.time_limit)
    return add_valid_faults(current, schedule.list_faults()).plan


def _add_live_faults(
    current: ResolvedPlan,
    base: Plan,
    strategy: LiveStrategy,
    experience: Experience,
    turn: int,
    rng: Random,
) -> Plan:
    if strategy is LiveStrategy.TWO_GROUPS:
        current = raise_concurrency(current)
        chain = TwoGroupSchedule(current, base.nemesis, experience, turn, rng)
        return add_valid_faults(current, chain.sample_two_group_run()).plan
    if strategy is LiveStrategy.HIGH_LOAD:
        current = raise_load(current)
    if strategy is LiveStrategy.CRASH_POINTS:
        current = set_safe_thresholds(current, rng)
    schedule = LiveSchedule(current, base.nemesis, experience, turn, rng)
    if strategy in FAILOVER_STRATEGIES:
        faults = schedule.sample_run(FAILOVER_STRATEGIES[strategy])
    elif strategy is LiveStrategy.CRASH_POINTS:
        faults = schedule.sample_crash_points()
    else:
        faults = schedule.sample_few_faults()
    return add_valid_faults(current, faults).plan
