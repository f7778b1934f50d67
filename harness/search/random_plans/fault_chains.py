"""Sample chains of three to six faults, in which each step waits for the effect of the one before.

Many bugs first damage one node silently. Clients notice nothing unless the cluster later relies on
that node, and unrelated faults rarely make it do so before the damage is overwritten. A chain
therefore returns to the nodes of its earlier steps, and ends by relying on one of them.

All times are multiples of the system's failover time.
"""

from __future__ import annotations

from collections.abc import Callable, Collection, Sequence
from random import Random
from typing import Any

from msgspec.structs import replace

from weaklink.harness.base.rng import log_uniform, sample_near_boundary
from weaklink.harness.interfaces.system import System
from weaklink.harness.plan.schema import ComponentSpec
from weaklink.nemesis.actions import CLIENTS, TRIGGER_NODE
from weaklink.nemesis.runtime.triggers import MEMBER_ADDED, candidate_triggers
from weaklink.nemesis.scenarios.timeline import Failovers, Injection, Moment, NodesOf, Timeline
from weaklink.nemesis.scenarios.tolerated_faults import (
    DISK_LOSSES,
    RECONFIGURATIONS,
    list_leading_roles,
)
from weaklink.nemesis.targets import OTHERS, TOGETHER

CHAIN_FAULTS = frozenset({"partition", "kill"})  # A system must tolerate these.
MAX_CHAINS = 10  # Per run.
OUTAGE = (1.8, 3.0)  # Election timeouts are usually randomized up to twice their setting.
ELECTION_TIME = 1.5
LONG_OUTAGE = (3, 12)
DOWNTIME = 0.02  # Of a restart that the other nodes do not notice.
SLOW_LINK_DELAY = (0.1, 0.4)  # A longer delay would count as a failure.
CHANGE_ROUND_TRIPS = 6  # About how many a removal and a join take together.

_Node = str | NodesOf  # A target that usually selects one node.


class ChainSampler:
    """Samples the chains of one run.

    Args:
        system: The system under test.
        failover_ms: Its failover time.
        timeouts_ms: All its timeouts.
        kinds: The faults that may strike any nodes. They include `CHAIN_FAULTS`.
        special_faults: Other faults that steps may use, with their targets but without a schedule.
        rng: The source of randomness.
    """

    def __init__(
        self,
        system: System,
        failover_ms: float,
        timeouts_ms: Sequence[float],
        kinds: Collection[str],
        special_faults: Sequence[ComponentSpec],
        rng: Random,
    ) -> None:
        self._system = system
        self._failover_ms = failover_ms
        self._timeouts = [timeout / failover_ms for timeout in timeouts_ms]
        self._kinds = kinds
        self._special_faults = special_faults
        self._rng = rng
        self._leaders = list_leading_roles(system)
        triggers = candidate_triggers(system)
        self._states = sorted(system.capabilities.states)
        self._reports_members = MEMBER_ADDED in triggers
        # Watching for an event slows down the whole run, so all chains share a few.
        self._events = rng.choices(triggers, k=rng.choice((0, 0, 2)))
        self._chain = Timeline("")  # The current chain.
        self._victim = ""  # The node that its steps strike regardless of its role.

    def sample_chains(self, start_ms: float, end_ms: float) -> list[ComponentSpec]:
        """Return the faults of enough chains to fill the period between two times.

        Each chain waits for the one before. At a fixed time, it would often disturb the last step.
        """
        rng = self._rng
        faults: list[ComponentSpec] = []
        remaining = (end_ms - start_ms) / self._failover_ms
        start = Moment(delay=start_ms / self._failover_ms)
        for number in range(1, MAX_CHAINS + 1):
            moment = self._begin_chain(f"chain{number}")
            if rng.random() < 0.25:
                self._lose_minority(moment, rng.uniform(*OUTAGE))
            else:
                self._chain.add(moment, self._choose_injection(moment))
                self._expose_damage()
            faults += self._chain.to_faults(self._failover_ms, start)
            start = self._after_settling()
            remaining -= start.time
            if remaining < 0:
                break
        return faults

    def sample_bare_majority(self, settled_ms: float) -> list[ComponentSpec]:
        """Return a chain that takes away a minority for good, while the nodes still disagree.

        The others then make progress only if each of them takes part. All other steps end at about
        the time `settled_ms`.
        """
        self._lose_minority(self._begin_chain("last"), 0)
        start = settled_ms / self._failover_ms - self._chain.find_last_to_end().end
        return self._chain.to_faults(self._failover_ms, Moment(delay=max(0, start)))

    def _begin_chain(self, name: str) -> Moment:
        """Begin a new chain with steps that may damage a node, and return when to strike next."""
        rng = self._rng
        self._chain = Timeline(name)
        self._victim = rng.choice(self._system.nodes)
        if "packet" in self._kinds:
            departure = self._choose_departure()
            phases = self._list_join_phases(departure)
            if phases and rng.random() < 0.4:
                return self._begin_slow_join(departure, rng.choice(phases))
            changes = [fault for fault in self._special_faults if fault.name in RECONFIGURATIONS]
            if changes and rng.random() < 0.5:
                return self._begin_unfinished_change(self._aim_fault(rng.choice(changes)))
        moment = Moment()
        for _ in range(rng.choice((1, 1, 1, 2, 2, 3))):
            self._chain.add(moment, self._choose_injection(moment))
            moment = self._choose_moment()
        return moment

    def _begin_slow_join(self, departure: Injection, phase: Sequence[str]) -> Moment:
        """Let the victim leave and return over slow links, and return a moment of its `phase`."""
        rng = self._rng
        delay = rng.uniform(*SLOW_LINK_DELAY)
        length = departure.duration + CHANGE_ROUND_TRIPS * delay
        timeout = length + ELECTION_TIME  # The victim may be the leader.
        direction = rng.choice(("inbound", "inbound", "inbound", "outbound"))
        self._chain.add(Moment(), self._slow_down(self._victim, direction, delay, timeout))
        step = self._chain.add(Moment(), departure)
        reaction = rng.choice((0, 0, rng.uniform(0, 2 * delay)))
        return Moment(follows=step, trigger=phase, timeout=timeout, delay=reaction, estimate=length)

    def _begin_unfinished_change(self, change: Injection) -> Moment:
        """Cut off the leader as a change begins, so that its successor must finish or undo it."""
        rng = self._rng
        leader = self._choose_leader()
        delay = rng.uniform(*SLOW_LINK_DELAY)
        self._chain.add(Moment(), self._slow_down(leader, "inbound", delay, 1 + 2 * delay))
        self._chain.add(Moment(delay=2 * delay), change)
        options = {"targets": leader, "direction": rng.choice(("both", "outbound"))}
        isolation = Injection("partition", options, rng.uniform(*OUTAGE), ELECTION_TIME)
        self._chain.add(Moment(delay=delay * rng.uniform(1.5, 2.5)), isolation)
        return self._choose_moment()

    def _choose_departure(self) -> Injection:
        """Choose a fault after which the victim must catch up."""
        rng = self._rng
        victim = {"targets": self._victim}
        absence = log_uniform(rng, 0.1, 2)
        departures = [Injection("kill", victim, rng.uniform(*OUTAGE))]
        if "membership" in self._kinds:
            departures += [Injection("membership", victim, absence)] * 3
        return rng.choice(departures + self._list_disk_losses(self._victim, absence))

    def _list_join_phases(self, departure: Injection) -> list[list[str]]:
        """Return the triggers for the beginning and for the end of the victim's return."""
        # Managers replace a failed node. A consensus group keeps it, unless it has lost its disk.
        is_crash = departure.fault == "kill" and departure.options.keys() == {"targets"}
        if self._reports_members and (self._system.managers or not is_crash):
            return [[*self._states, MEMBER_ADDED], [MEMBER_ADDED]]
        return [self._states] if self._states else []

    def _lose_minority(self, moment: Moment, duration: float) -> None:
        """Take away a minority with the leader, just after another node has fallen behind."""
        rng = self._rng
        lag = log_uniform(rng, 0.02, 1)
        kind = rng.choice(("kill", "partition"))
        self._chain.add(
            moment, Injection(kind, {"targets": self._victim}, lag + rng.uniform(0.3, 1))
        )
        moment = moment.later_by(lag)
        targets = {TOGETHER: self._fill_minority(self._choose_leader_at(moment))}
        self._chain.add(
            moment, Injection(rng.choice(("kill", "partition")), {"targets": targets}, duration)
        )

    def _expose_damage(self) -> None:
        """Let the cluster settle, and then rely on a node of an earlier step."""
        rng = self._rng
        node = self._choose_earlier_node(self._chain.after_end())
        injections = [self._require_for_quorum(node)]
        if "transfer" in self._kinds:
            injections += [Injection("transfer", {"targets": node})] * 2
        # Alone, the node serves reads from its own state, and may wrongly believe in a quorum.
        isolation = Injection("partition", {"targets": node}, rng.uniform(*OUTAGE))
        restart = self._restart(rng.choice((node, node, "all")))
        reliance = rng.choice(injections)
        endings = ([reliance], [reliance], [restart], [restart, reliance], [reliance, isolation])
        for injection in rng.choice(endings):
            self._chain.add(self._after_settling(), injection)

    # When a step starts

    def _choose_moment(self) -> Moment:
        """Choose among the moments at which the cluster reacts to the previous step."""
        rng = self._rng
        previous = self._chain.steps[-1]
        last = self._chain.find_last_to_end()
        lag = log_uniform(rng, 0.003, 0.4)
        reaction = rng.choice((0, lag))
        # This does not wait until the previous step is applied, so it can interrupt a request.
        concurrent = previous.moment.later_by(lag)
        moments = [concurrent, self._chain.after_end(lag)]
        if previous.moment.trigger:
            moments += [concurrent] * 2
        if previous.injection.duration > 1:
            before_return = max(0, previous.injection.duration - lag)
            delay = rng.choice((rng.uniform(0.3, 1), before_return))
            moments.append(Moment(follows=previous, delay=delay, estimate=previous.start))
        if (wait := previous.injection.election_time) and self._leaders:
            timeout = wait + ELECTION_TIME
            takeover = Moment(
                follows=previous,
                trigger=self._leaders,
                timeout=timeout,
                delay=reaction,
                estimate=previous.start + wait,
            )
            moments += [takeover] * 3
            moments.append(replace(takeover, trigger=self._events or self._leaders))
        recovery_events = self._events or self._states
        if recovery_events and last.injection.duration > 1:
            recovery = Moment(
                follows=last,
                awaits_end=True,
                trigger=recovery_events,
                timeout=0.7,
                delay=reaction,
                estimate=last.end + 0.3,
            )
            moments += [recovery] * 2
        return rng.choice(moments)

    def _after_settling(self) -> Moment:
        return self._chain.after_settling(log_uniform(self._rng, 0.3, 1.2))

    # What a step does

    def _choose_injection(self, moment: Moment) -> Injection:
        rng = self._rng
        nodes: list[_Node] = [
            self._choose_leader_at(moment),
            self._choose_leader_at(moment),
            self._victim,
        ]
        if moment.follows:
            nodes.append(self._choose_earlier_node(moment))
        if moment.trigger:
            nodes += [TRIGGER_NODE] * 3
        node = rng.choice(nodes)
        if node == TRIGGER_NODE and moment.trigger == self._leaders and len(self._leaders) == 1:
            node = self._leaders[0]

        builders: list[Callable[[_Node], Injection]] = [self._take_away] * 6
        builders += [self._take_away_quorum, self._disconnect_clients]
        if self._chain.steps:
            builders += [self._restart, self._restart, self._restart_without_disk]
        if "packet" in self._kinds:
            builders += [self._hold_messages] * 2
        if self._special_faults:
            builders += [self._use_special_fault] * 3
        return rng.choice(builders)(node)

    def _take_away(self, node: _Node) -> Injection:
        """Make a node unavailable until the others have continued without it."""
        rng = self._rng
        kinds = ("partition", "partition", "partition", "kill", "kill", "pause", "pause")
        kind = rng.choice([kind for kind in kinds if kind in self._kinds])
        options: dict[str, Any] = {"targets": node}
        if kind == "partition" and rng.random() < 0.5:
            options["direction"] = rng.choice(("inbound", "outbound"))
        elif kind == "partition" and len(self._system.nodes) > 4 and rng.random() < 0.5:
            options["targets"] = {TOGETHER: self._fill_minority(node)}
        duration = rng.uniform(*OUTAGE)
        if rng.random() < (0.4 if kind == "pause" else 0.1):  # Sessions and requests expire too.
            duration = sample_near_boundary(self._timeouts, *LONG_OUTAGE, rng)
        return Injection(kind, options, duration, self._estimate_election(node))

    def _take_away_quorum(self, _node: _Node) -> Injection:
        """Leave no majority, so that the leader may succeed itself with uncommitted entries."""
        rng = self._rng
        duration = rng.uniform(1, OUTAGE[1])
        if self._system.managers:
            return Injection("kill", {"targets": "majority"}, duration)
        groups = [[node] for node in self._system.nodes]
        return Injection("partition", {"groups": groups}, duration, duration + 1)

    def _disconnect_clients(self, node: _Node) -> Injection:
        """Make the clients of a node move, or stop all requests, which could overwrite damage."""
        groups = [[self._rng.choice((node, "all"))], [CLIENTS]]
        return Injection("partition", {"groups": groups}, self._rng.uniform(1, 4))

    def _restart(self, node: _Node) -> Injection:
        return Injection("kill", {"targets": node}, DOWNTIME, self._estimate_election(node))

    def _restart_without_disk(self, _node: _Node) -> Injection:
        losses = self._list_disk_losses(self._victim, DOWNTIME)
        return self._rng.choice(losses) if losses else self._restart(self._victim)

    def _list_disk_losses(self, node: _Node, downtime: float) -> list[Injection]:
        return [
            Injection("kill", {"targets": node, **fault.options}, downtime)
            for name, fault in DISK_LOSSES.items()
            if name in self._kinds and fault.name == "kill"
        ]

    def _estimate_election(self, lost_node: _Node) -> float:
        return ELECTION_TIME if lost_node in (*self._leaders, "all") else 0

    def _slow_down(self, node: _Node, direction: str, delay: float, duration: float) -> Injection:
        """Delay a node's messages. Otherwise a change is over before another step can strike."""
        options = {"targets": node, "direction": direction, "clients": False}
        return Injection("packet", {**options, "delay": Failovers(delay)}, duration)

    def _hold_messages(self, node: _Node) -> Injection:
        """Deliver the messages of one link, or of one node, an election or two late."""
        rng = self._rng
        delay = log_uniform(rng, 0.8, 3 * ELECTION_TIME)
        options: dict[str, Any] = {
            "direction": rng.choice(("inbound", "outbound")),
            "delay": Failovers(delay),
        }
        is_one_link = rng.random() < 0.5
        if is_one_link:
            options["groups"] = [[node], [rng.choice(("one", *self._system.managers[:1]))]]
        else:
            options |= {"targets": node, "clients": False}
        if rng.random() < 0.5:  # As on a new connection. Otherwise later messages wait too.
            options["reorder"] = 1
        election_time = 0 if is_one_link else self._estimate_election(node)
        return Injection("packet", options, log_uniform(rng, 0.2, 2), election_time)

    def _use_special_fault(self, _node: _Node) -> Injection:
        return self._aim_fault(self._rng.choice(self._special_faults))

    def _aim_fault(self, fault: ComponentSpec) -> Injection:
        """Use the fault's own targets or the victim, which are both within its declared limit."""
        rng = self._rng
        options = dict(fault.options)
        if "targets" in options and rng.random() < 0.6:
            options["targets"] = self._victim
        duration = 0 if fault.name == "transfer" else log_uniform(rng, 0.1, 3)
        return Injection(fault.name, options, duration)

    def _require_for_quorum(self, node: _Node) -> Injection:
        """Cut off as many other replicas as the system can do without."""
        rng = self._rng
        replicas = len(self._system.nodes)
        if self._system.managers:  # They can replace all replicas but one.
            lost: list[_Node] = ["one"] * (replicas - 1)
        elif replicas > 2:
            lost = self._fill_minority(rng.choice((self._choose_leader(), "one")))
        else:
            return self._restart(self._choose_leader())
        return Injection("partition", {"groups": [lost, [node, OTHERS]]}, rng.uniform(*OUTAGE))

    def _choose_leader(self) -> str:
        return self._rng.choice(self._leaders or ["one"])

    def _choose_leader_at(self, moment: Moment) -> str:
        """Return a leading role, or any node during an election, when a role would select none."""
        awaits_leader = moment.trigger == self._leaders
        for step in self._chain.steps:
            is_electing = step.start <= moment.time < step.start + step.injection.election_time
            if is_electing and not awaits_leader:
                return "one"
        return self._choose_leader()

    def _choose_earlier_node(self, moment: Moment) -> _Node:
        """Return the target that selects the nodes of an earlier step, most often of the first.

        The step must have begun by the time that `moment` follows.
        """
        steps = []
        for step in self._chain.steps:
            if "targets" in step.injection.options:
                steps.append(step)
            if step is moment.follows and not moment.awaits_end:
                break
        if not steps:
            return self._victim
        return NodesOf(self._rng.choice([steps[0], *steps]))

    def _fill_minority(self, node: _Node) -> list[_Node]:
        """Return the targets for the largest minority that has `node`."""
        size = (len(self._system.nodes) - 1) // 2
        return [node, *["one"] * (size - 1)]
