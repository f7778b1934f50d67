"""Generate the plans of a live search: the standard test, and then runs of drawn episodes.

A run keeps one cluster, with one choice of settings, for as many episodes as fit into its length.
A search has too few runs to rely on chance, so the kinds of run take turns.
"""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from enum import Enum, auto
from functools import partial
from random import Random

from msgspec.structs import replace

from weaklink.harness.base.durations import SECOND, Nanos
from weaklink.harness.build.plan_builder import PlanBuilder
from weaklink.harness.build.resolved_plan import ResolvedPlan
from weaklink.harness.interfaces.driver_kind import DriverMode
from weaklink.harness.interfaces.external_system import ExternalSystem
from weaklink.harness.plan.schema import (
    DEFAULT_CONCURRENCY,
    DEFAULT_RATE,
    STANDARD_TEST,
    ComponentSpec,
    Plan,
    choose_episode_concurrency,
)
from weaklink.harness.search.random_plans import live_episodes as episodes
from weaklink.harness.search.random_plans.cluster_config import (
    list_cluster_sizes,
    randomize_config,
    rotate_safe_settings,
    set_lowest_settings,
    set_safe_thresholds,
    try_changes,
)
from weaklink.harness.search.random_plans.damaged_files import (
    can_damage_files,
    draw_damage,
    is_damage_turn,
)
from weaklink.harness.search.random_plans.experience import Experience
from weaklink.harness.search.random_plans.features import add_spellings
from weaklink.harness.search.random_plans.live_cluster import LiveCluster, draw_cluster
from weaklink.harness.search.random_plans.profiles import KEEP_BASE_PERIOD
from weaklink.harness.search.random_plans.rotation import rotate
from weaklink.harness.search.random_plans.run_size import (
    LiveRunLength,
    raise_concurrency,
    raise_load,
)
from weaklink.harness.search.random_plans.stalls import add_random_stalls
from weaklink.harness.search.random_plans.strict_directories import add_strict_directories
from weaklink.harness.search.random_plans.valid_faults import add_valid_faults, keep_base_faults
from weaklink.nemesis.catalog import KILL, MAINTENANCE
from weaklink.nemesis.scenarios.single_faults import (
    CRASHES,
    add_few_faults,
    choose_kind,
    crash_at_file_operations,
)
from weaklink.nemesis.scenarios.timeline import Timeline
from weaklink.nemesis.scenarios.tolerated_faults import find_tolerated_faults

MAX_STANDARD_TIME_LIMIT = 20 * SECOND  # A longer time limit would only repeat the standard test.
WATCHFUL_PROBABILITY = 0.25  # Of the mixed runs. Their extra clients stay with the faulty nodes.


class LiveRunKind(Enum):
    """What a live run concentrates on."""

    MIXED = auto()  # Episodes of every scenario.
    BUSY = auto()  # Many requests, and long stretches without a fault to interrupt them.
    CRASH_POINTS = auto()  # A crash at each new kind of file operation, also during a catch-up.
    TWO_GROUPS = auto()  # A fault in one shard or service, while many requests wait for another.
    BASE_FAULTS = auto()  # The base plan's faults or `ops` on their timers, and a few more faults.


# The share of a run's time for each kind of episode. Brief ones test the most recoveries.
EPISODE_SHARES: dict[LiveRunKind, dict[episodes.EpisodeDraw, float]] = {
    LiveRunKind.MIXED: {
        episodes.draw_brief: 0.6,
        episodes.draw_follow_up: 0.15,
        episodes.draw_production: 0.15,
        episodes.draw_recurring: 0.1,
    },
    LiveRunKind.BUSY: {episodes.draw_busy: 0.5, episodes.draw_brief: 0.5},
    LiveRunKind.TWO_GROUPS: {episodes.draw_two_groups: 0.9, episodes.draw_brief: 0.1},
}
CRASH_LOAD_FACTOR = 3  # Requests are in flight at each crash, and the controller keeps up.
CATCH_UP_SHARE = 0.8  # In a run with crash points. The rest is for brief episodes.


def generate_standard_test(plan: Plan, base: Plan, turn: int) -> Plan | None:
    """Return the standard test of a `base` plan, or None if it can have no such episodes.

    `plan` is the base plan under its generated name, without faults or thresholds.
    """
    excluded = dict(base.excluded_episodes)
    current = add_spellings(ResolvedPlan(plan), turn)
    if isinstance(current.system, ExternalSystem):
        for task in current.system.capabilities.maintenance_tasks[:1]:
            if task in base.fuzz.excluded_features:
                excluded[MAINTENANCE.name] = base.fuzz.excluded_features[task]
    if base.concurrency == DEFAULT_CONCURRENCY:
        concurrency = choose_episode_concurrency(plan.system, plan.nodes)
        current = try_changes(current, concurrency=concurrency)
    standard = try_changes(
        current,
        nemesis=(ComponentSpec(STANDARD_TEST),),
        excluded_episodes=excluded,
        thresholds=base.thresholds,
        wait_until_ready=base.wait_until_ready,
        time_limit=min(base.time_limit, MAX_STANDARD_TIME_LIMIT),
    )
    return None if standard is current else standard.plan


def generate_live_plan(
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
    """Return a variation of `plan`, which is the `base` plan without its faults.

    `turn` increases by one in each run of the base plan.
    """
    current = ResolvedPlan(replace(plan, time_limit=run_length.choose(experience)))
    first_kind = _choose_first_kind(current) if is_first_run else None
    # A user's system may not work with random settings, and its faults may need its own cluster.
    needs_base = bool(base.nemesis) or not current.system.capabilities.tolerated_faults
    is_base_turn = needs_base and turn % KEEP_BASE_PERIOD == 0
    kind = first_kind or _choose_kind(current, base, turn, is_base_turn=is_base_turn)
    if not (is_base_turn and kind is LiveRunKind.BASE_FAULTS):
        current = add_spellings(current, turn)

    if not (first_kind or is_base_turn):
        # Damage takes up to half of the turns, so a short search could lose all its crash points.
        may_damage = plan.ops is None and kind is not LiveRunKind.CRASH_POINTS
        if may_damage and is_damage_turn(current.system, experience.file_kinds, plan.seed):
            current = current.with_changes(time_limit=run_length.longest)
            return _generate_damage_plan(current, base, plans, turn, experience, rng)
        is_watchful = kind is LiveRunKind.MIXED and rng.random() < WATCHFUL_PROBABILITY
        current = randomize_config(current, plans, rng, maximize_observation=is_watchful)
    if kind is LiveRunKind.BASE_FAULTS:
        plan = _add_base_faults(current, base, turn, experience, rng)
    else:
        plan = _add_episodes(_adapt_config(current, kind, rng), base, kind, turn, experience, rng)
    return add_random_stalls(add_strict_directories(plan), base)


def find_crash_cluster_size(base: Plan) -> int | None:
    """Return the nodes of a `generate_crash_plan`, or None if a base plan does not suit one.

    A node without peers restarts soonest, and nothing can restore what it has lost. Workloads whose
    clients hold something, such as a lock, would wait for their leases after each crash.
    """
    current = ResolvedPlan(base)
    if not isinstance(current.system, ExternalSystem) or base.ops is not None:
        return None
    workload = current.workload
    has_stateless_clients = workload.supports_op_list or workload.supports_pinned_clients
    if workload.needs_final_reads or not has_stateless_clients:
        return None
    if find_tolerated_faults(current.system, ()).keys().isdisjoint(CRASHES):
        return None
    return min(list_cluster_sizes(current), default=base.nodes)


def generate_crash_plan(
    plan: Plan,
    base: Plan,
    plans: Sequence[Plan],
    experience: Experience,
    run_length: LiveRunLength,
    rng: Random,
) -> Plan:
    """Return a variation of `plan` that has only brief crashes, and tasks, in a small cluster."""
    turn = plan.seed
    current = ResolvedPlan(replace(plan, time_limit=run_length.choose(experience)))
    current = try_changes(add_spellings(current, turn), nodes=find_crash_cluster_size(base))
    current = raise_load(set_lowest_settings(current), CRASH_LOAD_FACTOR)
    current = rotate_safe_settings(current, plans, rng)

    cluster = draw_cluster(current, base, experience, turn, rng)
    crashes = cluster.traits.kinds.intersection(CRASHES)
    if KILL.name in crashes and rotate((True, False), len(plans) + turn, "only kills"):
        crashes = frozenset({KILL.name})  # The nodes then recover from the plain, faster disk.
    draw = partial(episodes.draw_crash, crashes) if crashes else episodes.draw_brief
    plan = _fill_with_episodes(current, cluster, {draw: 1}, rng)
    return add_random_stalls(add_strict_directories(plan), base)


def limit_episodes(plan: Plan, deadline: Nanos) -> Plan:
    """Return a plan that starts no episode after `deadline`, unless it must replay exactly."""
    return replace(plan, episode_deadline=deadline) if plan.driver is DriverMode.LIVE else plan


def _choose_first_kind(current: ResolvedPlan) -> LiveRunKind | None:
    """Return the kind of run that a plan needs most, if any. It gets the plan's own settings."""
    if current.plan.ops is not None:
        return None
    if len(current.system.capabilities.shard_services) > 1:
        return LiveRunKind.TWO_GROUPS
    # Isolation bugs need many transactions rather than faults, so they are the cheapest to find.
    if current.workload.rate > DEFAULT_RATE:
        return LiveRunKind.BUSY
    return None


def _choose_kind(
    current: ResolvedPlan, base: Plan, turn: int, *, is_base_turn: bool
) -> LiveRunKind:
    if base.ops is not None or (is_base_turn and base.nemesis):
        return LiveRunKind.BASE_FAULTS
    system = current.system
    kinds = [*[LiveRunKind.MIXED] * 4, LiveRunKind.BUSY]
    if isinstance(system, ExternalSystem):
        kinds += [LiveRunKind.CRASH_POINTS] * 2
    if len(system.capabilities.shard_services) > 1:
        kinds += [LiveRunKind.TWO_GROUPS] * len(kinds)
    elif len(system.services) > 1:
        kinds.append(LiveRunKind.TWO_GROUPS)
    if base.nemesis:
        kinds.append(LiveRunKind.BASE_FAULTS)
        return rotate(kinds, turn - turn // KEEP_BASE_PERIOD - 1, "kind of run")
    return rotate(kinds, current.plan.seed, "kind of run")


def _adapt_config(current: ResolvedPlan, kind: LiveRunKind, rng: Random) -> ResolvedPlan:
    match kind:
        case LiveRunKind.BUSY:
            return raise_load(current)
        case LiveRunKind.TWO_GROUPS:
            return raise_concurrency(current)
        case LiveRunKind.CRASH_POINTS:
            # Only a node with peers receives snapshots.
            sizes = [size for size in list_cluster_sizes(current) if size > 1]
            if sizes and current.plan.nodes == 1:
                current = try_changes(current, nodes=sizes[0])
            return set_safe_thresholds(current, rng)
    return current


def _add_episodes(
    current: ResolvedPlan,
    base: Plan,
    kind: LiveRunKind,
    turn: int,
    experience: Experience,
    rng: Random,
) -> Plan:
    cluster = draw_cluster(current, base, experience, turn, rng).with_half_of_the_faults(turn)
    if kind is LiveRunKind.CRASH_POINTS:
        cluster, shares = _aim_at_crash_points(cluster, rng)
    else:
        shares = EPISODE_SHARES[kind]
    return _fill_with_episodes(current, cluster, shares, rng)


def _fill_with_episodes(
    current: ResolvedPlan,
    cluster: LiveCluster,
    shares: Mapping[episodes.EpisodeDraw, float],
    rng: Random,
) -> Plan:
    faults = episodes.fill_run(cluster, shares, current.plan.seed, rng)
    return limit_episodes(_add_usable_faults(current, list(faults)), current.plan.time_limit)


def _aim_at_crash_points(
    cluster: LiveCluster, rng: Random
) -> tuple[LiveCluster, dict[episodes.EpisodeDraw, float]]:
    """Return the cluster with crashes at one node's file operations, and the episodes for it."""
    traits = cluster.traits
    group = cluster.choose_group(rng)
    target = group.victim
    if not group.service:
        target = rng.choice((target, target, *traits.leaders[:1]))
    timeline = Timeline(traits)
    crash_at_file_operations(timeline, choose_kind(traits, rng, *CRASHES), target)
    shares: dict[episodes.EpisodeDraw, float] = {
        partial(episodes.draw_catch_up, group): CATCH_UP_SHARE,
        episodes.draw_brief: 1 - CATCH_UP_SHARE,
    }
    return replace(cluster, background=cluster.fit(timeline, group)), shares


def _add_base_faults(
    current: ResolvedPlan, base: Plan, turn: int, experience: Experience, rng: Random
) -> Plan:
    """Return a plan without episodes. Its faults, such as an upgrade, may last the whole run."""
    current = current.with_changes(time_limit=max(current.plan.time_limit, base.time_limit))
    current = keep_base_faults(current, base, 1, rng)
    cluster = draw_cluster(current, base, experience, turn, rng).slow_down()
    # The base plan's faults may have used up a limit.
    kinds = [name for name in cluster.traits.kinds if not cluster.tolerated[name].minority_only]
    cluster = cluster.with_kinds(frozenset(kinds))
    group = cluster.choose_group(rng)
    timeline = Timeline(cluster.traits)
    add_few_faults(timeline, rng, group.nodes)
    tasks = cluster.sample_tasks(rng, 0, cluster.length_ms, cluster.length_ms)
    return _add_usable_faults(current, [*cluster.fit(timeline, group), *tasks])


def _generate_damage_plan(
    current: ResolvedPlan,
    base: Plan,
    plans: Sequence[Plan],
    turn: int,
    experience: Experience,
    rng: Random,
) -> Plan:
    """Return a plan that damages files. The largest cluster can try the most kinds at once."""
    varied = randomize_config(current, plans, rng, maximize_observation=False)
    varied = try_changes(varied, nodes=max(list_cluster_sizes(current), default=base.nodes))
    if can_damage_files(varied.system):
        current = varied
    cluster = draw_cluster(current, base, experience, turn, rng)
    damage = draw_damage(cluster, experience.file_kinds, rng)
    faults = episodes.name_episode("damage-files-1", damage)  # Every drawn episode has a number.
    return _add_usable_faults(current.with_changes(time_limit=SECOND), faults)  # It runs once.


def _add_usable_faults(current: ResolvedPlan, faults: Sequence[ComponentSpec]) -> Plan:
    """Add the faults that are valid, and do not follow an invalid one."""
    kept = current.plan.nemesis
    while errors := PlanBuilder(current.with_changes(nemesis=(*kept, *faults))).errors:
        positions = {error.path[1:2] for error in errors if error.path[:1] == ("nemesis",)}
        valid = [
            fault for index, fault in enumerate(faults, len(kept)) if (index,) not in positions
        ]
        if len(valid) == len(faults):  # Some of them conflict with another key of the plan.
            return add_valid_faults(current, faults).plan
        faults = valid
    return replace(current.plan, nemesis=(*kept, *faults))
