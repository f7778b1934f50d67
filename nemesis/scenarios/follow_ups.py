"""Strike while a cluster reacts to an earlier fault.

Replication protocols are most fragile during a failover or a recovery. These are short, so
independent faults rarely hit them. Each follow-up scenario starts with a healthy cluster, at the
start of its timeline.
"""

from __future__ import annotations

from itertools import cycle, islice
from random import Random
from typing import Any

from weaklink.harness.base.rng import log_uniform
from weaklink.nemesis.actions import CLIENTS, TRIGGER_NODE
from weaklink.nemesis.runtime.triggers import candidate_triggers, rare_triggers
from weaklink.nemesis.scenarios.recurring import list_partitions
from weaklink.nemesis.scenarios.timeline import DOWNTIME, Injection, Moment, Scenario, Timeline
from weaklink.nemesis.scenarios.traits import RunTraits

MAX_FOLLOW_UPS = 12  # Per run.
OUTAGE = (1.7, 2.7)  # Election timeouts are usually randomized up to twice their setting.


def add_follow_ups(timeline: Timeline, rng: Random) -> None:
    """Fill the timeline with follow-up scenarios in a random order, and a rest after each."""
    traits = timeline.traits
    scenarios = list_follow_ups(traits)
    rng.shuffle(scenarios)
    start = traits.sample_start(rng)
    rest = rng.choice((0.5, 1, 1, 3))  # A long rest lets sessions and other timers expire.
    for scenario in islice(cycle(scenarios), MAX_FOLLOW_UPS):
        part = Timeline(traits)
        scenario(part, rng)
        timeline.include(part, Moment(delay=start))
        outage = max(part.steps[0].end, OUTAGE[0])  # Even a brief fault may cause an election.
        start += outage + rest * rng.uniform(1.5, 2.5)
        if start + outage > traits.length:
            break


def list_follow_ups(traits: RunTraits) -> list[Scenario]:
    """Return the follow-up scenarios for a run. One that is listed twice should be used twice."""
    scenarios: list[Scenario] = [
        lose_successor if traits.leaders else lose_second_node,
        lose_others_on_return,
        lose_second_node,
        restart_recovering_node,
        lose_source_of_recovery,
        restart_leader,
        restart_after_return,
        depose_leader,
        disconnect_clients,
    ]
    if traits.reconfigurations:
        scenarios += [interrupt_reconfiguration] * 2
    return scenarios


def lose_successor(timeline: Timeline, rng: Random) -> None:
    """Isolate the leader, and then the next one just after it has taken over."""
    role = timeline.traits.choose_leader(rng)
    outage = rng.uniform(*OUTAGE)
    timeline.add(Moment(), Injection("partition", {"targets": role}, outage))
    takeover = Moment(trigger=[role], delay=log_uniform(rng, 0.01, 0.3))
    timeline.add(takeover, Injection("partition", {"targets": TRIGGER_NODE}, outage))


def lose_others_on_return(timeline: Timeline, rng: Random) -> None:
    """Take other nodes away just before the first returns, when it is still out of date."""
    outage = _lose_one_node(timeline, rng)
    lead = log_uniform(rng, 2 * timeline.traits.ms, outage / 4)
    targets = rng.choice([*timeline.traits.leaders * 2, "majority"])
    duration = lead + rng.choice((0.05, 2))
    timeline.add(Moment(delay=outage - lead), _take_away(rng, targets, duration))


def lose_second_node(timeline: Timeline, rng: Random) -> None:
    """Isolate another node while the cluster waits for the first to time out."""
    outage = _lose_one_node(timeline, rng)
    isolation = Injection("partition", {"targets": "one"}, outage)
    timeline.add(Moment(delay=rng.uniform(0.1, 0.7)), isolation)


def restart_recovering_node(timeline: Timeline, rng: Random) -> None:
    """Restart a node that has begun to catch up."""
    _lose_one_node(timeline, rng)
    restart = Injection("kill", {"targets": TRIGGER_NODE}, DOWNTIME)
    timeline.add(_during_recovery(timeline, rng), restart)


def lose_source_of_recovery(timeline: Timeline, rng: Random) -> None:
    """Take away the nodes from which another has begun to catch up."""
    outage = _lose_one_node(timeline, rng)
    targets = rng.choice([*timeline.traits.leaders, "majority"])
    timeline.add(_during_recovery(timeline, rng), _take_away(rng, targets, outage))


def restart_leader(timeline: Timeline, rng: Random) -> None:
    """Restart the leader so quickly that it may succeed itself."""
    targets = rng.choice([*timeline.traits.leaders, "all"])
    timeline.add(Moment(), Injection("kill", {"targets": targets}, DOWNTIME))


def restart_after_return(timeline: Timeline, rng: Random) -> None:
    """Restart nodes soon after a deposed leader has returned and repaired its log."""
    leader = timeline.traits.choose_leader(rng)
    outage = rng.uniform(*OUTAGE)
    timeline.add(Moment(), Injection("partition", {"targets": leader}, outage))
    restart = Injection("kill", {"targets": "all"}, DOWNTIME)
    timeline.add(Moment(delay=outage + rng.uniform(0.3, 1)), restart)


def depose_leader(timeline: Timeline, rng: Random) -> None:
    """Partition the nodes, and leave them alone for long enough that both sides serve."""
    targets = [rng.choice(list_partitions(timeline.traits))]
    outage = rng.uniform(*OUTAGE) * rng.uniform(1, 1.7)
    timeline.add(Moment(), Injection("partition", {"targets": targets}, outage))


def disconnect_clients(timeline: Timeline, rng: Random) -> None:
    """Cut the clients' links to some nodes, for about as long as one of the timeouts."""
    nodes = timeline.traits.system.nodes
    links = [[CLIENTS, node] for node in rng.sample(nodes, rng.randint(1, len(nodes)))]
    duration = timeline.traits.sample_duration(rng, 100, 3000)
    timeline.add(Moment(), Injection("partition", {"links": links}, duration))


def interrupt_reconfiguration(timeline: Timeline, rng: Random) -> None:
    """Take a node away just before or during a reconfiguration, or its reversal."""
    traits = timeline.traits
    duration = log_uniform(rng, 0.3, 3)
    timeline.add(Moment(), Injection.from_fault(rng.choice(traits.reconfigurations), duration))
    lag = log_uniform(rng, 0.003, 0.3) * rng.choice((-1, 1, 1))
    loss = _take_away(rng, rng.choice([*traits.leaders, "one"]), rng.uniform(*OUTAGE))
    timeline.add(Moment(delay=rng.choice((0, duration)) + lag), loss)


def _lose_one_node(timeline: Timeline, rng: Random) -> float:
    """Take a node away at the start, and return for how long."""
    kind = rng.choice(("partition", "partition", "kill"))
    targets = rng.choice([*timeline.traits.leaders, "one"])
    return timeline.add(Moment(), Injection(kind, {"targets": targets}, rng.uniform(*OUTAGE))).end


def _take_away(rng: Random, targets: Any, duration: float) -> Injection:
    return Injection(rng.choice(("partition", "kill")), {"targets": targets}, duration)


def _during_recovery(timeline: Timeline, rng: Random) -> Moment:
    system = timeline.traits.system
    events = sorted(system.capabilities.states) or rare_triggers(system)
    event = rng.choice(events or candidate_triggers(system))
    return Moment(trigger=[event], delay=rng.choice((0, log_uniform(rng, 0.003, 0.3))))
