"""Chains of three to six faults, in which each step waits for the effect of the one before.

Many bugs first damage one node silently. Clients notice nothing unless the cluster later relies on
that node, and unrelated faults rarely make it do so before the damage is overwritten. A chain
therefore returns to the nodes of its earlier steps, and ends by relying on one of them.
"""

from __future__ import annotations

from collections.abc import Sequence
from random import Random

from weaklink.harness.base.rng import log_uniform
from weaklink.nemesis.runtime.triggers import MEMBER_ADDED, candidate_triggers
from weaklink.nemesis.scenarios import chain_steps as steps
from weaklink.nemesis.scenarios.chain_steps import ELECTION_TIME, OUTAGE, Chain, ChainChoices, Node
from weaklink.nemesis.scenarios.conditions import add_lasting_fault
from weaklink.nemesis.scenarios.follow_ups import add_follow_ups
from weaklink.nemesis.scenarios.timeline import Failovers, Injection, Moment, Timeline
from weaklink.nemesis.scenarios.tolerated_faults import RECONFIGURATIONS
from weaklink.nemesis.scenarios.traits import RunTraits
from weaklink.nemesis.targets import OTHERS, TOGETHER

MAX_CHAINS = 10  # Per run.
SETTLING_TIME = (0.3, 1.2)
SLOW_LINK_DELAY = (0.1, 0.4)  # A longer delay would count as a failure.
CHANGE_ROUND_TRIPS = 6  # About how many a removal and a join take together.
MAX_BARE_MAJORITY_LAG = 9  # From the end of the other faults until only the lasting one remains.


def add_chains(timeline: Timeline, rng: Random) -> None:
    """Fill the timeline with chains, or with follow-ups if the system tolerates too little.

    Each chain waits for the one before. At a fixed time, it would often disturb the last step.
    """
    traits = timeline.traits
    if not _tolerates_chains(traits):
        add_follow_ups(timeline, rng)
        return
    choices = ChainChoices.draw(traits, rng)
    start = Moment(delay=traits.sample_start(rng))
    for number in range(1, MAX_CHAINS + 1):
        name = f"{timeline.name}chain{number}"
        chain = Chain(traits, name, choices, rng.choice(traits.system.nodes))
        moment = _begin(chain, rng)
        if rng.random() < 0.25:
            _lose_minority(chain, rng, moment, rng.uniform(*OUTAGE))
        else:
            chain.add(moment, steps.choose_injection(chain, rng, moment))
            _expose_damage(chain, rng)
        timeline.include(chain, start)
        start = timeline.after_settling(log_uniform(rng, *SETTLING_TIME))
        if start.time > traits.length:
            break


def add_bare_majority(timeline: Timeline, rng: Random) -> None:
    """Add a chain after the timeline's length that takes a minority away for good.

    The other nodes still disagree at that point, and make progress only if each takes part.
    """
    traits = timeline.traits
    if not _tolerates_chains(traits):
        add_lasting_fault(timeline, rng)
        return
    choices = ChainChoices.draw(traits, rng)
    chain = Chain(traits, f"{timeline.name}last", choices, rng.choice(traits.system.nodes))
    _lose_minority(chain, rng, _begin(chain, rng), 0)
    end = traits.length + MAX_BARE_MAJORITY_LAG - 2  # The chain's length is an estimate.
    timeline.include(chain, Moment(delay=max(0, end - chain.find_last_to_end().end)))


def _tolerates_chains(traits: RunTraits) -> bool:
    return len(traits.system.nodes) > 1 and traits.kinds >= {"partition", "kill"}


# How a chain begins


def _begin(chain: Chain, rng: Random) -> Moment:
    """Add steps that may damage a node, and return when to strike next."""
    if "packet" in chain.traits.kinds:
        departure = _choose_departure(chain, rng)
        phases = _list_join_phases(chain, departure)
        if phases and rng.random() < 0.4:
            return _begin_slow_join(chain, rng, departure, rng.choice(phases))
        changes = [fault for fault in chain.special_faults if fault.name in RECONFIGURATIONS]
        if changes and rng.random() < 0.5:
            return _begin_unfinished_change(chain, rng, steps.aim(chain, rng, rng.choice(changes)))
    moment = Moment()
    for _ in range(rng.choice((1, 1, 1, 2, 2, 3))):
        chain.add(moment, steps.choose_injection(chain, rng, moment))
        moment = steps.choose_moment(chain, rng)
    return moment


def _begin_slow_join(
    chain: Chain, rng: Random, departure: Injection, phase: Sequence[str]
) -> Moment:
    """Let the victim leave and return over slow links, and return a moment of its `phase`."""
    delay = rng.uniform(*SLOW_LINK_DELAY)
    length = departure.duration + CHANGE_ROUND_TRIPS * delay
    timeout = length + ELECTION_TIME  # The victim may be the leader.
    direction = rng.choice(("inbound", "inbound", "inbound", "outbound"))
    chain.add(Moment(), _slow_down(chain.victim, direction, delay, timeout))
    step = chain.add(Moment(), departure)
    reaction = rng.choice((0, 0, rng.uniform(0, 2 * delay)))
    return Moment(follows=step, trigger=phase, timeout=timeout, delay=reaction, estimate=length)


def _begin_unfinished_change(chain: Chain, rng: Random, change: Injection) -> Moment:
    """Cut off the leader as a change begins, so that its successor must finish or undo it."""
    leader = chain.traits.choose_leader(rng)
    delay = rng.uniform(*SLOW_LINK_DELAY)
    chain.add(Moment(), _slow_down(leader, "inbound", delay, 1 + 2 * delay))
    chain.add(Moment(delay=2 * delay), change)
    options = {"targets": leader, "direction": rng.choice(("both", "outbound"))}
    isolation = Injection("partition", options, rng.uniform(*OUTAGE), ELECTION_TIME)
    chain.add(Moment(delay=delay * rng.uniform(1.5, 2.5)), isolation)
    return steps.choose_moment(chain, rng)


def _choose_departure(chain: Chain, rng: Random) -> Injection:
    """Choose a fault after which the victim must catch up."""
    victim = {"targets": chain.victim}
    absence = log_uniform(rng, 0.1, 2)
    departures = [Injection("kill", victim, rng.uniform(*OUTAGE))]
    if "membership" in chain.traits.kinds:
        departures += [Injection("membership", victim, absence)] * 3
    return rng.choice(departures + steps.list_disk_losses(chain, absence))


def _list_join_phases(chain: Chain, departure: Injection) -> list[list[str]]:
    """Return the triggers for the beginning and for the end of the victim's return."""
    system = chain.traits.system
    states = sorted(system.capabilities.states)
    # Managers replace a failed node. A consensus group keeps it, unless it has lost its disk.
    is_crash = departure.fault == "kill" and departure.options.keys() == {"targets"}
    if (system.managers or not is_crash) and MEMBER_ADDED in candidate_triggers(system):
        return [[*states, MEMBER_ADDED], [MEMBER_ADDED]]
    return [states] if states else []


def _slow_down(node: Node, direction: str, delay: float, duration: float) -> Injection:
    """Delay a node's messages. Otherwise a change is over before another step can strike."""
    options = {"targets": node, "direction": direction, "clients": False}
    return Injection("packet", {**options, "delay": Failovers(delay)}, duration)


# How a chain ends


def _lose_minority(chain: Chain, rng: Random, moment: Moment, duration: float) -> None:
    """Take away a minority with the leader, just after another node has fallen behind."""
    lag = log_uniform(rng, 0.02, 1)
    kind = rng.choice(("kill", "partition"))
    chain.add(moment, Injection(kind, {"targets": chain.victim}, lag + rng.uniform(0.3, 1)))
    moment = moment.later_by(lag)
    targets = {TOGETHER: steps.fill_minority(chain, steps.choose_leader_at(chain, rng, moment))}
    chain.add(moment, Injection(rng.choice(("kill", "partition")), {"targets": targets}, duration))


def _expose_damage(chain: Chain, rng: Random) -> None:
    """Let the cluster settle, and then rely on a node of an earlier step."""
    node = steps.choose_earlier_node(chain, rng, chain.after_end())
    injections = [_require_for_quorum(chain, rng, node)]
    if "transfer" in chain.traits.kinds:
        injections += [Injection("transfer", {"targets": node})] * 2
    # Alone, the node serves reads from its own state, and may wrongly believe in a quorum.
    isolation = Injection("partition", {"targets": node}, rng.uniform(*OUTAGE))
    restart = steps.restart(chain, rng, rng.choice((node, node, "all")))
    reliance = rng.choice(injections)
    endings = ([reliance], [reliance], [restart], [restart, reliance], [reliance, isolation])
    for injection in rng.choice(endings):
        chain.add(chain.after_settling(log_uniform(rng, *SETTLING_TIME)), injection)


def _require_for_quorum(chain: Chain, rng: Random, node: Node) -> Injection:
    """Cut off as many other replicas as the system can do without."""
    traits = chain.traits
    replicas = len(traits.system.nodes)
    if traits.system.managers:  # They can replace all replicas but one.
        lost: list[Node] = ["one"] * (replicas - 1)
    elif replicas > 2:
        lost = steps.fill_minority(chain, rng.choice((traits.choose_leader(rng), "one")))
    else:
        return steps.restart(chain, rng, traits.choose_leader(rng))
    return Injection("partition", {"groups": [lost, [node, OTHERS]]}, rng.uniform(*OUTAGE))
