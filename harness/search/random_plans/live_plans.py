"""Generate the plan of each of the `run_kinds` of a live search.

A run keeps one cluster, with one choice of settings, for as many episodes as fit into its length.
"""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from functools import partial
from random import Random

from msgspec import Struct
from msgspec.structs import replace

from weaklink.harness.base.durations import SECOND, Nanos
from weaklink.harness.build.plan_builder import PlanBuilder, is_runnable
from weaklink.harness.build.resolved_plan import ResolvedPlan
from weaklink.harness.interfaces.driver_kind import DriverMode
from weaklink.harness.interfaces.external_system import ExternalSystem
from weaklink.harness.plan.schema import (
    DEFAULT_CONCURRENCY,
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
from weaklink.harness.search.random_plans.damaged_files import can_damage_files, draw_damage
from weaklink.harness.search.random_plans.experience import Experience
from weaklink.harness.search.random_plans.features import add_spellings
from weaklink.harness.search.random_plans.live_cluster import LiveCluster, draw_cluster
from weaklink.harness.search.random_plans.rotation import rotate
from weaklink.harness.search.random_plans.run_size import (
    LiveRunLength,
    raise_concurrency,
    raise_load,
)
from weaklink.harness.search.random_plans.stalls import add_random_stalls
from weaklink.harness.search.random_plans.strict_directories import add_strict_directories
from weaklink.harness.search.random_plans.valid_faults import add_valid_faults, keep_base_faults
from weaklink.harness.search.random_plans.variation import start_variation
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
CRASH_LOAD_FACTOR = 3  # Requests are in flight at each crash, and the controller keeps up.

# The share of a run's time for each kind of episode.
EpisodeShares = Mapping[episodes.EpisodeDraw, float]
# Brief episodes get the most, because they test the most recoveries in a minute.
MIXED_EPISODES: EpisodeShares = {
    episodes.draw_brief: 0.6,
    episodes.draw_follow_up: 0.15,
    episodes.draw_production: 0.15,
    episodes.draw_recurring: 0.1,
}
# The other runs keep some brief episodes, which test the state that theirs have left behind.
BUSY_EPISODES: EpisodeShares = {episodes.draw_busy: 0.5, episodes.draw_brief: 0.5}
TWO_GROUPS_EPISODES: EpisodeShares = {episodes.draw_two_groups: 0.9, episodes.draw_brief: 0.1}
CATCH_UP_SHARE = 0.8  # The same for a run with crash points.


class LiveRun(Struct, frozen=True):
    """What the plan of a live run is generated from.

    Attributes:
        plan: The `base` plan under its generated name, with the run's seed, and without faults.
        base: The base plan.
        plans: All base plans of the search.
        turn: Increases by one in each run of the base plan.
        experience: What earlier runs showed about its system.
        run_length: The bounds on the time limit.
        rng: The source of all random choices.
        is_first_run: Whether the base plan needs this kind of run most, and so gets it first and
            with its own settings.
    """

    plan: Plan
    base: Plan
    plans: Sequence[Plan]
    turn: int
    experience: Experience
    run_length: LiveRunLength
    rng: Random
    is_first_run: bool = False

    def start(self) -> ResolvedPlan:
        """Return the plan with its time limit, and the base plan's settings."""
        return ResolvedPlan(replace(self.plan, time_limit=self.run_length.choose(self.experience)))

    def vary(self, *, maximize_observation: bool = False) -> ResolvedPlan:
        """Return the plan with its time limit, this turn's spellings, and random settings."""
        current = add_spellings(self.start(), self.turn)
        if self.is_first_run:
            return current
        return randomize_config(
            current, self.plans, self.rng, maximize_observation=maximize_observation
        )

    def draw_cluster(self, current: ResolvedPlan) -> LiveCluster:
        """Return the cluster of a plan whose settings and length are chosen."""
        return draw_cluster(current, self.base, self.experience, self.turn, self.rng)


def generate_standard_test(run: LiveRun) -> Plan:
    """Return the standard test of a base plan that `can_run_standard_test`.

    It cuts the power unless the plan excludes that episode, even if no such fault is declared.
    """
    return _add_standard_test(add_spellings(ResolvedPlan(run.plan), run.turn), run.base).plan


def can_run_standard_test(base: Plan) -> bool:
    """Return whether the episodes of the standard test suit a base plan."""
    return is_runnable(_add_standard_test(ResolvedPlan(start_variation(base, base.seed)), base))


def _add_standard_test(current: ResolvedPlan, base: Plan) -> ResolvedPlan:
    excluded = dict(base.excluded_episodes)
    if isinstance(current.system, ExternalSystem):
        for task in current.system.capabilities.maintenance_tasks[:1]:
            if task in base.fuzz.excluded_features:
                excluded[MAINTENANCE.name] = base.fuzz.excluded_features[task]
    if base.concurrency == DEFAULT_CONCURRENCY:
        concurrency = choose_episode_concurrency(base.system, base.nodes)
        current = try_changes(current, concurrency=concurrency)
    return current.with_changes(
        nemesis=(ComponentSpec(STANDARD_TEST),),
        excluded_episodes=excluded,
        thresholds=base.thresholds,
        wait_until_ready=base.wait_until_ready,
        time_limit=min(base.time_limit, MAX_STANDARD_TIME_LIMIT),
    )


def generate_mixed(run: LiveRun) -> Plan:
    """Return a plan with episodes of every scenario."""
    return _add_episodes(run, run.vary(), MIXED_EPISODES)


def generate_watchful(run: LiveRun) -> Plan:
    """Return a mixed plan whose extra clients stay with the faulty nodes."""
    return _add_episodes(run, run.vary(maximize_observation=True), MIXED_EPISODES)


def generate_with_own_settings(run: LiveRun) -> Plan:
    """Return a mixed plan with the cluster and the settings of the base plan."""
    return _add_episodes(run, add_spellings(run.start(), run.turn), MIXED_EPISODES)


def generate_busy(run: LiveRun) -> Plan:
    """Return a plan with many requests, and long stretches without a fault to interrupt them."""
    return _add_episodes(run, raise_load(run.vary()), BUSY_EPISODES)


def generate_two_groups(run: LiveRun) -> Plan:
    """Return a plan with faults in one shard or service, while many requests wait for another."""
    return _add_episodes(run, raise_concurrency(run.vary()), TWO_GROUPS_EPISODES)


def generate_crash_points(run: LiveRun) -> Plan:
    """Return a plan that crashes a node at each new kind of file operation, also in a catch-up.

    Its safe settings make snapshots and new files frequent.
    """
    rng = run.rng
    current = run.vary()
    sizes = [size for size in list_cluster_sizes(current) if size > 1]
    if sizes and current.plan.nodes == 1:  # Only a node with peers receives snapshots.
        current = try_changes(current, nodes=sizes[0])
    current = set_safe_thresholds(current, rng)

    cluster = run.draw_cluster(current).with_half_of_the_faults(run.turn)
    traits = cluster.traits
    group = cluster.choose_group(rng)
    target = group.victim
    if not group.service:
        target = rng.choice((target, target, *traits.leaders[:1]))
    timeline = Timeline(traits)
    crash_at_file_operations(timeline, choose_kind(traits, rng, *CRASHES), target)
    cluster = replace(cluster, background=cluster.fit(timeline, group))
    shares: EpisodeShares = {
        partial(episodes.draw_catch_up, group): CATCH_UP_SHARE,
        episodes.draw_brief: 1 - CATCH_UP_SHARE,
    }
    return _fill_with_episodes(run, current, cluster, shares)


def find_crash_cluster_size(base: Plan) -> int | None:
    """Return the nodes for `generate_crashes`, or None if a base plan does not suit such a run.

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


def generate_crashes(run: LiveRun) -> Plan:
    """Return a plan that has only brief crashes, and tasks, in a small cluster."""
    run = replace(run, turn=run.plan.seed)  # These runs have separate seeds, and no turns.
    current = add_spellings(run.start(), run.turn)
    current = try_changes(current, nodes=find_crash_cluster_size(run.base))
    current = raise_load(set_lowest_settings(current), CRASH_LOAD_FACTOR)
    current = rotate_safe_settings(current, run.plans, run.rng)

    cluster = run.draw_cluster(current)
    crashes = cluster.traits.kinds.intersection(CRASHES)
    if KILL.name in crashes and rotate((True, False), len(run.plans) + run.turn, "only kills"):
        crashes = frozenset({KILL.name})  # The nodes then recover from the plain, faster disk.
    draw = partial(episodes.draw_crash, crashes) if crashes else episodes.draw_brief
    return _fill_with_episodes(run, current, cluster, {draw: 1})


def generate_base_plan(run: LiveRun) -> Plan:
    """Return the base plan with its own settings and timers, and a few more faults."""
    return _add_base_faults(run, run.start())


def generate_base_faults(run: LiveRun) -> Plan:
    """Return the same as `generate_base_plan`, but with random settings."""
    return _add_base_faults(run, run.vary())


def generate_damage(run: LiveRun) -> Plan:
    """Return a plan that damages files. The largest cluster can try the most kinds at once."""
    current = add_spellings(run.start(), run.turn)
    largest = max(list_cluster_sizes(current), default=run.base.nodes)
    varied = try_changes(run.vary(), nodes=largest)
    if can_damage_files(varied.system):
        current = varied
    cluster = run.draw_cluster(current.with_changes(time_limit=run.run_length.longest))
    damage = draw_damage(cluster, run.experience.file_kinds, run.rng)
    faults = episodes.name_episode("damage-files-1", damage)  # Every drawn episode has a number.
    return _add_usable_faults(current.with_changes(time_limit=SECOND), faults)  # It runs once.


def limit_episodes(plan: Plan, deadline: Nanos) -> Plan:
    """Return a plan that starts no episode after `deadline`, unless it must replay exactly."""
    return replace(plan, episode_deadline=deadline) if plan.driver is DriverMode.LIVE else plan


def _add_episodes(run: LiveRun, current: ResolvedPlan, shares: EpisodeShares) -> Plan:
    cluster = run.draw_cluster(current).with_half_of_the_faults(run.turn)
    return _fill_with_episodes(run, current, cluster, shares)


def _fill_with_episodes(
    run: LiveRun, current: ResolvedPlan, cluster: LiveCluster, shares: EpisodeShares
) -> Plan:
    faults = episodes.fill_run(cluster, shares, current.plan.seed, run.rng)
    plan = limit_episodes(_add_usable_faults(current, list(faults)), current.plan.time_limit)
    return add_random_stalls(add_strict_directories(plan), run.base)


def _add_base_faults(run: LiveRun, current: ResolvedPlan) -> Plan:
    """Return a plan without episodes. Its faults, such as an upgrade, may last the whole run."""
    rng = run.rng
    current = current.with_changes(time_limit=max(current.plan.time_limit, run.base.time_limit))
    current = keep_base_faults(current, run.base, 1, rng)
    cluster = run.draw_cluster(current).slow_down()
    # The base plan's faults may have used up a limit.
    kinds = [name for name in cluster.traits.kinds if not cluster.tolerated[name].minority_only]
    cluster = cluster.with_kinds(frozenset(kinds))
    group = cluster.choose_group(rng)
    timeline = Timeline(cluster.traits)
    add_few_faults(timeline, rng, group.nodes)
    tasks = cluster.sample_tasks(rng, 0, cluster.length_ms, cluster.length_ms)
    plan = _add_usable_faults(current, [*cluster.fit(timeline, group), *tasks])
    return add_random_stalls(add_strict_directories(plan), run.base)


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
