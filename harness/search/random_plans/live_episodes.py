"""Draw the episodes of a live run, and turn them into entries of a plan.

Each `draw_` function returns one episode of its kind. `fill_run` alternates between such functions,
so that each gets its share of the run's time.
"""

from __future__ import annotations

import heapq
from collections.abc import Callable, Iterator, Mapping, Sequence
from itertools import count
from operator import itemgetter
from random import Random
from string import ascii_lowercase

from msgspec import Struct
from msgspec.structs import replace

from weaklink.harness.base.durations import format_ms
from weaklink.harness.base.rng import log_uniform
from weaklink.harness.interfaces.system import all_node_ids
from weaklink.harness.plan.schema import ComponentSpec
from weaklink.harness.search.random_plans.live_cluster import LiveCluster
from weaklink.harness.search.random_plans.live_targets import MIN_SIZE_WITH_MINORITY, ReplicaGroup
from weaklink.harness.search.random_plans.rotation import rotate
from weaklink.nemesis.catalog import KILL, get_declared_name
from weaklink.nemesis.scenarios.conditions import add_lasting_fault, add_slow_network
from weaklink.nemesis.scenarios.follow_ups import list_follow_ups
from weaklink.nemesis.scenarios.production import lead_after_bulk_load, list_production_scenarios
from weaklink.nemesis.scenarios.recurring import add_churn, add_combination, add_isolation
from weaklink.nemesis.scenarios.single_faults import (
    CRASHES,
    add_brief_fault,
    add_few_faults,
    choose_kind,
    sample_lead_in,
)
from weaklink.nemesis.scenarios.timeline import Scenario, Timeline
from weaklink.nemesis.scenarios.two_groups import lose_memory, stall_group

CHECK_TIME_MS = 100  # About how long the checks after an episode take.
CRASHES_PER_OTHER_FAULT = 2  # Among brief episodes. A crash makes a node recover from its files.
LONG_EPISODE = 2  # In failovers.
BRIEF_TASK_PROBABILITY = 0.2  # Such an episode's fault is likely to interrupt the tasks.
TURNS_PER_RUN = 1000  # Each run starts the rotation of the scenarios at another place.
SLOW_PACE_PROBABILITY = 0.2  # Timeouts of a second or so expire only at that pace.
SLOW_NETWORK_PROBABILITY = 0.25
TRIGGER_WAIT = 3  # In failovers, after a follow-up scenario's other faults.
RECURRING_LENGTH = (8, 16)  # In failovers.
BUSY_LENGTH_MS = (5000, 12_000)


class DrawnEpisode(Struct, frozen=True):
    """The faults of an episode.

    Attributes:
        name: Its scenario.
        faults: Its entries, with schedules but without the key `episode`.
        length_ms: About how long these take.
    """

    name: str
    faults: Sequence[ComponentSpec]
    length_ms: float


# Takes a number that increases with each call, and a prefix for the labels of the faults.
EpisodeDraw = Callable[[LiveCluster, Random, int, str], DrawnEpisode]


def fill_run(
    cluster: LiveCluster, shares: Mapping[EpisodeDraw, float], seed: int, rng: Random
) -> Iterator[ComponentSpec]:
    """Yield the faults of about as many episodes as fit into the run, with their tasks.

    An episode waits for its tasks, so most of these are put off until a long one, in which they
    take no extra time.
    """
    if not cluster.traits.kinds:
        return
    streams = [
        _space_episodes(cluster, draw, share, letter, seed, rng)
        for letter, (draw, share) in zip(ascii_lowercase, shares.items(), strict=False)
    ]
    time_ms = 0.0
    tasks_since_ms = 0.0
    for number, (_, episode) in enumerate(heapq.merge(*streams, key=itemgetter(0)), 1):
        if time_ms >= cluster.length_ms:
            return
        time_ms += _estimate_total_ms(cluster, episode)
        if not episode.faults:
            continue
        faults = list(episode.faults)
        is_long = episode.length_ms >= LONG_EPISODE * cluster.traits.failover_ms
        if is_long or rng.random() < BRIEF_TASK_PROBABILITY:
            faults += cluster.sample_tasks(rng, tasks_since_ms, time_ms, episode.length_ms)
            tasks_since_ms = time_ms
        yield from name_episode(f"{episode.name}-{number}", [*faults, *cluster.background])


def _space_episodes(
    cluster: LiveCluster, draw: EpisodeDraw, share: float, prefix: str, seed: int, rng: Random
) -> Iterator[tuple[float, DrawnEpisode]]:
    """Yield episodes for ever, each with a due time, so that they fill their `share` of a run."""
    start_ms = 0.0
    for number in count():
        episode = draw(cluster, rng, TURNS_PER_RUN * seed + number, f"{prefix}{number + 1}")
        period_ms = _estimate_total_ms(cluster, episode) / share
        yield start_ms + period_ms * rng.random(), episode
        start_ms += period_ms


def _estimate_total_ms(cluster: LiveCluster, episode: DrawnEpisode) -> float:
    """Return about how long an episode takes, with the recovery and the checks."""
    return episode.length_ms + cluster.traits.failover_ms + CHECK_TIME_MS


def name_episode(name: str, faults: Sequence[ComponentSpec]) -> list[ComponentSpec]:
    """Return `faults` as the entries of one episode."""
    return [ComponentSpec(fault.name, {"episode": name, **fault.options}) for fault in faults]


def draw_brief(cluster: LiveCluster, rng: Random, turn: int, label: str) -> DrawnEpisode:
    """Draw one brief fault. Most are crashes, and the other kinds take turns."""
    kinds = cluster.traits.kinds
    crashes = sorted(kinds.intersection(CRASHES))
    others = sorted(kinds.difference(CRASHES))
    round_number, position = divmod(turn, CRASHES_PER_OTHER_FAULT + 1)
    if others and (position == 0 or not crashes):
        kind = rotate(others, round_number if crashes else turn, "fault")
    else:
        kind = rng.choice(crashes)
    group = cluster.choose_group(rng)
    timeline = Timeline(cluster.traits)
    add_brief_fault(timeline, rng, group.nodes, kind)
    return _to_episode(f"brief-{kind}", cluster, timeline, group)


def draw_crash(
    crashes: frozenset[str], cluster: LiveCluster, rng: Random, turn: int, label: str
) -> DrawnEpisode:
    """Draw one of these `crashes`, after which its nodes restart at once."""
    return draw_brief(cluster.with_kinds(crashes), rng, turn, label)


def draw_busy(cluster: LiveCluster, rng: Random, turn: int, label: str) -> DrawnEpisode:
    """Draw seconds of undisturbed traffic, in which background tasks can act, and a mild fault."""
    traits = cluster.traits
    group = cluster.choose_group(rng)
    timeline = Timeline(replace(traits, length=rng.uniform(*BUSY_LENGTH_MS) * traits.ms))
    add_few_faults(timeline, rng, group.nodes)
    return _to_episode("busy", cluster, timeline, group)


def draw_follow_up(cluster: LiveCluster, rng: Random, turn: int, label: str) -> DrawnEpisode:
    """Draw a scenario of the simulator that strikes while the cluster reacts to a fault."""
    cluster = _choose_pace(cluster, rng)
    scenario = rotate(list_follow_ups(cluster.traits), turn, "follow-up")
    part = Timeline(cluster.traits)
    scenario(part, rng)
    timeline = Timeline(cluster.traits)
    timeline.include(part, sample_lead_in(cluster.traits, rng))
    length = timeline.find_last_to_end().end
    faults = cluster.fit(timeline, cluster.choose_group(rng))
    faults = _adapt_simulated_faults(cluster, rng, faults, length + TRIGGER_WAIT)
    return DrawnEpisode(_name_scenario(scenario), faults, length * cluster.traits.failover_ms)


def draw_production(cluster: LiveCluster, rng: Random, turn: int, label: str) -> DrawnEpisode:
    """Draw a scenario from the life of a database."""
    cluster = _choose_pace(cluster, rng)
    group = cluster.choose_group(rng)
    scenario = rotate(list_production_scenarios(cluster.traits, len(group.nodes)), turn, "scenario")
    timeline = Timeline(cluster.traits, label)
    scenario(timeline, rng, group.nodes)
    return _to_episode(_name_scenario(scenario), cluster, timeline, group)


def draw_recurring(cluster: LiveCluster, rng: Random, turn: int, label: str) -> DrawnEpisode:
    """Draw faults that recur and overlap for many failovers, or one that lasts as long.

    If there are several replica groups, two of them get such faults at the same time.
    """
    scenarios: dict[str, Scenario] = {"churn": add_churn, "combination": add_combination}
    if len(all_node_ids(cluster.traits.system)) > 1:  # Isolating the only node just stops the test.
        scenarios["isolation"] = add_isolation
    groups = [cluster.choose_group(rng)]
    if len(cluster.groups) > 1:
        groups.append(cluster.choose_group(rng, besides=groups[0]))
    if all(len(group.nodes) >= MIN_SIZE_WITH_MINORITY for group in groups):
        scenarios["lasting-fault"] = _add_lasting_fault_at_once
    name = rotate(list(scenarios), turn, "recurring")

    traits = replace(cluster.traits, length=rng.uniform(*RECURRING_LENGTH))
    faults = []
    for group in groups:
        timeline = Timeline(traits)
        scenarios[name](timeline, rng)
        if rng.random() < SLOW_NETWORK_PROBABILITY:
            add_slow_network(timeline, rng)
        faults += _adapt_simulated_faults(cluster, rng, cluster.fit(timeline, group), traits.length)
    return DrawnEpisode(name, faults, traits.length * traits.failover_ms)


def draw_catch_up(
    group: ReplicaGroup, cluster: LiveCluster, rng: Random, turn: int, label: str
) -> DrawnEpisode:
    """Draw an episode in which the victim of a `group` catches up from far behind, and leads."""
    timeline = Timeline(cluster.traits, label)
    lead_after_bulk_load(timeline, rng, group.nodes, group.victim)
    return _to_episode(_name_scenario(lead_after_bulk_load), cluster, timeline, group)


def draw_two_groups(cluster: LiveCluster, rng: Random, turn: int, label: str) -> DrawnEpisode:
    """Draw a stall of one shard or service, during which another loses its leader's memory."""
    stalled_group = cluster.choose_group(rng)
    other_group = cluster.choose_group(rng, besides=stalled_group)
    first = Timeline(cluster.traits, label)
    second = Timeline(cluster.traits)
    stall = stall_group(first, rng, stalled_group.nodes)
    lose_memory(second, rng, other_group.nodes, stall)
    faults = [*cluster.fit(first, stalled_group), *cluster.fit(second, other_group)]
    return DrawnEpisode("two-groups", faults, stall.end * cluster.traits.failover_ms)


def _choose_pace(cluster: LiveCluster, rng: Random) -> LiveCluster:
    return cluster.slow_down() if rng.random() < SLOW_PACE_PROBABILITY else cluster


def _add_lasting_fault_at_once(timeline: Timeline, rng: Random) -> None:
    part = Timeline(replace(timeline.traits, length=0))
    add_lasting_fault(part, rng)
    timeline.steps += part.steps


def _adapt_simulated_faults(
    cluster: LiveCluster, rng: Random, faults: Sequence[ComponentSpec], length: float
) -> list[ComponentSpec]:
    """Return the faults of a scenario that was made for a whole simulated run, for an episode.

    They end after `length` failovers. The simulator's kills lose unsynced data anyway, so here they
    may become power failures.
    """
    traits = cluster.traits
    unlimited = [name for name in CRASHES if cluster.tolerates_anywhere(name)]
    crash = choose_kind(traits, rng, KILL.name, *unlimited)
    adapted = []
    for fault in faults:
        options = {**fault.options, "until": format_ms(length * traits.failover_ms)}
        if "trigger" in options and "not_before" not in options:  # The event may be frequent.
            options.setdefault("interval", format_ms(log_uniform(rng, 3, 6) * traits.failover_ms))
        is_kill = get_declared_name(fault.name, options) == KILL.name
        adapted.append(ComponentSpec(crash if is_kill else fault.name, options))
    return adapted


def _to_episode(
    name: str, cluster: LiveCluster, timeline: Timeline, group: ReplicaGroup
) -> DrawnEpisode:
    length_ms = timeline.find_last_to_end().end * timeline.traits.failover_ms
    return DrawnEpisode(name, cluster.fit(timeline, group), length_ms)


def _name_scenario(scenario: Callable[..., None]) -> str:
    return scenario.__name__.replace("_", "-")
