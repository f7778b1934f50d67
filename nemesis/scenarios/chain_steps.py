"""Choose the next step of a chain: when it starts, which node it hits, and what it does."""

from __future__ import annotations

from collections.abc import Callable, Sequence
from random import Random
from typing import Any

from msgspec import Struct
from msgspec.structs import replace

from weaklink.harness.base.rng import log_uniform, sample_near_boundary
from weaklink.harness.plan.schema import ComponentSpec
from weaklink.nemesis.actions import CLIENTS, TRIGGER_NODE
from weaklink.nemesis.catalog import STANDARD_FAULTS
from weaklink.nemesis.runtime.triggers import candidate_triggers
from weaklink.nemesis.scenarios.timeline import (
    DOWNTIME,
    Failovers,
    Injection,
    Moment,
    NodesOf,
    Timeline,
)
from weaklink.nemesis.scenarios.tolerated_faults import DISK_LOSSES
from weaklink.nemesis.scenarios.traits import RunTraits
from weaklink.nemesis.targets import TOGETHER

OUTAGE = (1.8, 3.0)  # Election timeouts are usually randomized up to twice their setting.
ELECTION_TIME = 1.5
LONG_OUTAGE = (3, 12)

Node = str | NodesOf  # A target that usually selects one node.


class ChainChoices(Struct, frozen=True):
    """What the chains of a run share.

    Attributes:
        special_faults: The faults that steps may use besides the standard ones.
        events: Triggers that steps may wait for. They are few, because each slows down the run.
    """

    special_faults: Sequence[ComponentSpec]
    events: Sequence[Any]

    @classmethod
    def draw(cls, traits: RunTraits, rng: Random) -> ChainChoices:
        """Make these choices for a run."""
        faults = []
        if traits.reconfigurations:
            faults = [rng.choice(traits.reconfigurations) for _ in range(rng.choice((0, 2, 3)))]
        declared = traits.kinds.intersection(traits.system.capabilities.tolerated_faults)
        others = sorted(declared.difference(STANDARD_FAULTS))
        if others and rng.random() < 0.5:
            faults.append(traits.sample_declared(rng, rng.choice(others)))
        return cls(faults, rng.choices(candidate_triggers(traits.system), k=rng.choice((0, 0, 2))))


class Chain(Timeline):
    """The timeline of one chain. Its steps strike the node `victim` regardless of its role."""

    def __init__(self, traits: RunTraits, name: str, choices: ChainChoices, victim: str) -> None:
        super().__init__(traits, name)
        self.special_faults = choices.special_faults
        self.events = choices.events
        self.victim = victim


# When a step starts


def choose_moment(chain: Chain, rng: Random) -> Moment:
    """Choose among the moments at which the cluster reacts to the previous step."""
    leaders = chain.traits.leaders
    previous = chain.steps[-1]
    last = chain.find_last_to_end()
    lag = log_uniform(rng, 0.003, 0.4)
    reaction = rng.choice((0, lag))
    # This does not wait until the previous step is applied, so it can interrupt a request.
    concurrent = previous.moment.later_by(lag)
    moments = [concurrent, chain.after_end(lag)]
    if previous.moment.trigger:
        moments += [concurrent] * 2
    if previous.injection.duration > 1:
        before_return = max(0, previous.injection.duration - lag)
        delay = rng.choice((rng.uniform(0.3, 1), before_return))
        moments.append(Moment(follows=previous, delay=delay, estimate=previous.start))
    if (wait := previous.injection.election_time) and leaders:
        election = Moment(follows=previous, delay=reaction, estimate=previous.start + wait)
        takeover = replace(election, trigger=leaders, timeout=wait + ELECTION_TIME)
        moments += [takeover] * 3
        moments.append(replace(takeover, trigger=chain.events or leaders))
    events = chain.events or sorted(chain.traits.system.capabilities.states)
    if events and last.injection.duration > 1:
        healed = chain.after_end(reaction)
        moments += [replace(healed, trigger=events, timeout=0.7, estimate=last.end + 0.3)] * 2
    return rng.choice(moments)


# Which node it hits


def _choose_node(chain: Chain, rng: Random, moment: Moment) -> Node:
    nodes: list[Node] = [choose_leader_at(chain, rng, moment) for _ in range(2)]
    nodes.append(chain.victim)
    if moment.follows:
        nodes.append(choose_earlier_node(chain, rng, moment))
    if moment.trigger:
        leaders = chain.traits.leaders
        awaits_only_leader = moment.trigger == leaders and len(leaders) == 1
        nodes += [leaders[0] if awaits_only_leader else TRIGGER_NODE] * 3
    return rng.choice(nodes)


def choose_leader_at(chain: Chain, rng: Random, moment: Moment) -> str:
    """Return a leading role, or any node during an election, when a role would select none."""
    awaits_leader = moment.trigger == chain.traits.leaders
    for step in chain.steps:
        is_electing = step.start <= moment.time < step.start + step.injection.election_time
        if is_electing and not awaits_leader:
            return "one"
    return chain.traits.choose_leader(rng)


def choose_earlier_node(chain: Chain, rng: Random, moment: Moment) -> Node:
    """Return the target that selects the nodes of an earlier step, most often of the first.

    The step must have begun by the time that `moment` follows.
    """
    steps = []
    for step in chain.steps:
        if "targets" in step.injection.options:
            steps.append(step)
        if step is moment.follows and not moment.awaits_end:
            break
    if not steps:
        return chain.victim
    return NodesOf(rng.choice([steps[0], *steps]))


def fill_minority(chain: Chain, node: Node) -> list[Node]:
    """Return the targets for the largest minority that has `node`."""
    size = (len(chain.traits.system.nodes) - 1) // 2
    return [node, *["one"] * (size - 1)]


# What it does


def choose_injection(chain: Chain, rng: Random, moment: Moment) -> Injection:
    """Choose what the step at `moment` does, and to which node."""
    node = _choose_node(chain, rng, moment)
    builders: list[Callable[[Chain, Random, Node], Injection]] = [_take_away] * 6
    builders += [_take_away_quorum, _disconnect_clients]
    if chain.steps:
        builders += [restart, restart, _restart_without_disk]
    if "packet" in chain.traits.kinds:
        builders += [_hold_messages] * 2
    if chain.special_faults:
        builders += [_use_special_fault] * 3
    return rng.choice(builders)(chain, rng, node)


def _take_away(chain: Chain, rng: Random, node: Node) -> Injection:
    """Make a node unavailable until the others have continued without it."""
    traits = chain.traits
    kinds = ("partition", "partition", "partition", "kill", "kill", "pause", "pause")
    kind = rng.choice([kind for kind in kinds if kind in traits.kinds])
    options: dict[str, Any] = {"targets": node}
    if kind == "partition" and rng.random() < 0.5:
        options["direction"] = rng.choice(("inbound", "outbound"))
    elif kind == "partition" and len(traits.system.nodes) > 4 and rng.random() < 0.5:
        options["targets"] = {TOGETHER: fill_minority(chain, node)}
    duration = rng.uniform(*OUTAGE)
    if rng.random() < (0.4 if kind == "pause" else 0.1):  # Sessions and requests expire too.
        duration = sample_near_boundary(traits.timeouts, *LONG_OUTAGE, rng)
    return Injection(kind, options, duration, _estimate_election(chain, node))


def _take_away_quorum(chain: Chain, rng: Random, _node: Node) -> Injection:
    """Leave no majority, so that the leader may succeed itself with uncommitted entries."""
    system = chain.traits.system
    duration = rng.uniform(1, OUTAGE[1])
    if system.managers:
        return Injection("kill", {"targets": "majority"}, duration)
    groups = [[node] for node in system.nodes]
    return Injection("partition", {"groups": groups}, duration, duration + 1)


def _disconnect_clients(_chain: Chain, rng: Random, node: Node) -> Injection:
    """Make the clients of a node move, or stop all requests, which could overwrite damage."""
    groups = [[rng.choice((node, "all"))], [CLIENTS]]
    return Injection("partition", {"groups": groups}, rng.uniform(1, 4))


def restart(chain: Chain, _rng: Random, node: Node) -> Injection:
    """Kill a node, and start it again at once."""
    return Injection("kill", {"targets": node}, DOWNTIME, _estimate_election(chain, node))


def _restart_without_disk(chain: Chain, rng: Random, _node: Node) -> Injection:
    losses = list_disk_losses(chain, DOWNTIME)
    return rng.choice(losses) if losses else restart(chain, rng, chain.victim)


def list_disk_losses(chain: Chain, downtime: float) -> list[Injection]:
    """Return the tolerated ways to restart the victim without its data."""
    return [
        Injection("kill", {"targets": chain.victim, **fault.options}, downtime)
        for name, fault in DISK_LOSSES.items()
        if name in chain.traits.kinds and fault.name == "kill"
    ]


def _hold_messages(chain: Chain, rng: Random, node: Node) -> Injection:
    """Deliver the messages of one link, or of one node, an election or two late."""
    delay = Failovers(log_uniform(rng, 0.8, 3 * ELECTION_TIME))
    options: dict[str, Any] = {"direction": rng.choice(("inbound", "outbound")), "delay": delay}
    is_one_link = rng.random() < 0.5
    if is_one_link:
        options["groups"] = [[node], [rng.choice(("one", *chain.traits.system.managers[:1]))]]
    else:
        options |= {"targets": node, "clients": False}
    if rng.random() < 0.5:  # As on a new connection. Otherwise later messages wait too.
        options["reorder"] = 1
    election_time = 0 if is_one_link else _estimate_election(chain, node)
    return Injection("packet", options, log_uniform(rng, 0.2, 2), election_time)


def _use_special_fault(chain: Chain, rng: Random, _node: Node) -> Injection:
    return aim(chain, rng, rng.choice(chain.special_faults))


def aim(chain: Chain, rng: Random, fault: ComponentSpec) -> Injection:
    """Use the fault's own targets or the victim, which are both within its declared limit."""
    options = dict(Injection.from_fault(fault).options)
    if "targets" in options and rng.random() < 0.6:
        options["targets"] = chain.victim
    duration = 0 if fault.name == "transfer" else log_uniform(rng, 0.1, 3)
    return Injection(fault.name, options, duration)


def _estimate_election(chain: Chain, lost_node: Node) -> float:
    return ELECTION_TIME if lost_node in (*chain.traits.leaders, "all") else 0
