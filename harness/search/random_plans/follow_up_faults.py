"""Sample faults that strike while a cluster reacts to an earlier one.

Replication protocols are most fragile during a failover or a recovery. These are short, so
independent faults rarely hit them. All times are therefore multiples of the system's failover time.
A run either repeats a few faults at that pace, or consists of episodes. Each episode starts with a
healthy cluster, and has its own scenario and timing.
"""

from __future__ import annotations

from collections.abc import Sequence
from random import Random
from typing import Any

from weaklink.harness.base.durations import MS, format_ms
from weaklink.harness.base.rng import log_uniform, sample_near_boundary
from weaklink.harness.build.resolved_plan import ResolvedPlan
from weaklink.harness.plan.schema import ComponentSpec
from weaklink.harness.search.random_plans import boundary_values
from weaklink.harness.search.random_plans.fault_chains import CHAIN_FAULTS, ChainSampler
from weaklink.harness.search.random_plans.system_settings import find_durations, list_all_durations
from weaklink.nemesis.actions import CLIENTS, TRIGGER_NODE
from weaklink.nemesis.catalog import STANDARD_FAULTS
from weaklink.nemesis.runtime.triggers import SCHEDULE_KEYS, candidate_triggers, rare_triggers
from weaklink.nemesis.scenarios.tolerated_faults import (
    RECONFIGURATIONS,
    find_tolerated_faults,
    list_leading_roles,
    sample_declared_fault,
)
from weaklink.nemesis.targets import to_explicit_form

MAX_EPISODES = 12
MAX_FAILOVERS = 60  # Per run.
FAILOVER_RANGE_MS = (20, 1600)
DEFAULT_FAILOVER_MS = 300
LATE_DUPLICATES_PROBABILITY = 0.7
# In failovers. Most copies outlive a leader, and some arrive among the next few messages.
DUPLICATE_DELAYS = (*[(1, 8)] * 6, (0.05, 0.5))
EARLY_START_PROBABILITY = 0.15
EXTRA_FAULT_PROBABILITY = 0.25
# In failovers, from the end of the other faults until only the lasting one remains.
MAX_LASTING_FAULT_LAG = 3
MAX_BARE_MAJORITY_LAG = 9


class FollowUpSampler:
    """Samples the faults of one run. All times are in milliseconds.

    `reconfigurations` are faults of the base plans that the cluster must execute, such as
    membership changes. They get a new schedule. A system that declares its tolerated faults gets
    those instead. `failover` is the measured failover time. By default, it is estimated.
    """

    def __init__(
        self,
        resolved: ResolvedPlan,
        rng: Random,
        reconfigurations: Sequence[ComponentSpec] = (),
        failover: float | None = None,
    ) -> None:
        system = resolved.system
        self._system = system
        self._time_limit = resolved.plan.time_limit / MS
        self._rng = rng
        self._leaders = list_leading_roles(system)
        # A system may be slower than its settings suggest, so a long run has longer faults.
        self._failover = failover or max(
            estimate_failover_ms(resolved), self._time_limit / MAX_FAILOVERS
        )
        self._timeouts = [time / MS for time in list_all_durations(resolved)]
        self._start = 0.0  # The start of the current episode.
        self._outage = 0.0  # The duration of its first fault.
        self._declared = sorted(system.capabilities.tolerated_faults)
        if self._declared:
            names = [name for name in ("membership", *RECONFIGURATIONS) if name in self._declared]
            reconfigurations = [self._sample_declared(name) for name in names]
        self._reconfigurations = reconfigurations
        self._starts_early = rng.random() < EARLY_START_PROBABILITY

    def _sample_declared(self, name: str) -> ComponentSpec:
        return sample_declared_fault(name, self._system, self._failover, self._rng)

    def sample_combination(self) -> list[ComponentSpec]:
        """Return a random subset of all tolerated faults, so that any two of them may overlap."""
        if not self._declared:
            return self.sample_churn()
        self._starts_early = self._rng.random() < 0.5
        count = min(len(self._declared), self._rng.randint(3, 7))
        return [self._repeat_declared(name) for name in self._rng.sample(self._declared, count)]

    def sample_extra_fault(self) -> list[ComponentSpec]:
        """Sometimes return one tolerated fault of a kind that the scenarios do not use."""
        names = [name for name in self._declared if name not in STANDARD_FAULTS]
        if not names or self._rng.random() >= EXTRA_FAULT_PROBABILITY:
            return []
        return [self._repeat_declared(self._rng.choice(names))]

    def _repeat_declared(self, name: str) -> ComponentSpec:
        rng = self._rng
        fault = self._sample_declared(name)
        duration = max(1, self._failover * log_uniform(rng, 0.1, 4))
        gap = self._failover * log_uniform(rng, 1.5, 8)
        times = {"at": self._sample_start(gap), "duration": duration, "every": duration + gap}
        if name == "transfer":
            del times["duration"]
        schedule = {key: format_ms(time) for key, time in times.items()}
        return ComponentSpec(fault.name, {**fault.options, **schedule})

    def sample_lasting_fault(self) -> list[ComponentSpec]:
        """Return a fault that starts around the time limit, and that the cluster should survive."""
        rng = self._rng
        kind = rng.choice(("partition", "partition", "partition", "kill", "pause"))
        candidates = [*self._leaders * 4, "one", "minority"]
        if self._system.managers:
            candidates += sorted(self._system.roles & {"manager", "leader"})
        options = {"targets": rng.choice(candidates)}
        if kind == "partition" and rng.random() < 0.15:
            options["targets"] = "bridge"
        elif kind == "partition" and rng.random() < 0.6:
            # A node that can still send is the one that can keep the others from taking over.
            options["direction"] = rng.choice(("inbound", "inbound", "outbound"))
        start = self._time_limit + self._failover * rng.uniform(0, MAX_LASTING_FAULT_LAG)
        return [ComponentSpec(kind, {**options, "at": format_ms(start)})]

    def sample_chains(self) -> list[ComponentSpec]:
        """Return chains of faults, or episodes if the system tolerates too little for those."""
        sampler = self._create_chain_sampler()
        if sampler is None:
            return self.sample_episodes()
        return sampler.sample_chains(self._sample_start(), self._time_limit)

    def sample_bare_majority(self) -> list[ComponentSpec]:
        """Return a chain that starts at about the time limit, and leaves a bare majority."""
        sampler = self._create_chain_sampler()
        if sampler is None:
            return self.sample_lasting_fault()
        lag = self._failover * (MAX_BARE_MAJORITY_LAG - 2)  # The chain's length is an estimate.
        return sampler.sample_bare_majority(self._time_limit + lag)

    def _create_chain_sampler(self) -> ChainSampler | None:
        rng = self._rng
        tolerated = find_tolerated_faults(self._system, self._reconfigurations)
        # Overlapping steps may affect a majority.
        kinds = {name for name, limit in tolerated.items() if not limit.minority_only}
        if len(self._system.nodes) < 2 or not kinds >= CHAIN_FAULTS:
            return None
        special_faults = []
        if self._reconfigurations:
            special_faults += [self._reconfigure() for _ in range(rng.choice((0, 2, 3)))]
        others = [name for name in self._declared if name in kinds and name not in STANDARD_FAULTS]
        if others and rng.random() < 0.5:
            special_faults.append(self._sample_declared(rng.choice(others)))
        return ChainSampler(
            self._system, self._failover, self._timeouts, kinds, special_faults, rng
        )

    def sample_episodes(self) -> list[ComponentSpec]:
        """Return the faults of as many episodes as fit in the plan's time limit."""
        rng = self._rng
        failover = self._failover
        scenarios = [
            self._lose_successor,
            self._lose_others_on_return,
            self._lose_second_node,
            self._restart_recovering_node,
            self._lose_source_of_recovery,
            self._restart_leader,
            self._restart_after_return,
            self._depose_leader,
            self._disconnect_clients,
        ]
        if self._reconfigurations:
            scenarios += [self._interrupt_reconfiguration] * 2
        rng.shuffle(scenarios)

        faults = list[ComponentSpec]()
        self._start = self._sample_start()
        rest = rng.choice((0.5, 1, 1, 3))  # A long rest lets sessions and other timers expire.
        for episode in range(MAX_EPISODES):
            # Election timeouts are usually randomized up to twice their setting.
            self._outage = failover * rng.uniform(1.7, 2.7)
            faults += scenarios[episode % len(scenarios)]()
            self._start += self._outage + rest * failover * rng.uniform(1.5, 2.5)
            if self._start + self._outage > self._time_limit:
                break
        return faults

    def sample_churn(self) -> list[ComponentSpec]:
        """Return faults that recur about as often as the cluster can recover from them."""
        rng = self._rng
        leaders = self._leaders
        candidates = [  # Each with its probability.
            (0.7, self._repeat("partition", self._list_partitions(), (1.2, 3.5))),
            (0.4, self._repeat("partition", leaders or ["one"], (1.5, 3))),
            (0.2, self._repeat("partition", ["one"], (0.5, 6), clients=True)),
            (0.6, self._repeat("kill", [*leaders, "one", "all"], (0.01, 0.3))),
            (0.3, self._repeat("kill", [*leaders, "one"], (0.5, 4))),
            (0.2, self._repeat("pause", [*leaders, "one"], (0.5, 3))),
            (0.4, self._restart_on_rare_event()),
            (0.3, self._strike_on_any_event()),
        ]
        if self._system.managers:
            kind = rng.choice(("kill", "partition", "pause"))
            candidates.append((0.3, self._repeat(kind, ["manager"], (0.05, 3))))
        if self._reconfigurations:
            for probability in (0.5, 0.3):
                interval = self._failover * log_uniform(rng, 0.3, 3)
                candidates.append((probability, self._reconfigure(interval=interval)))
        return [fault for probability, fault in candidates if rng.random() < probability]

    def sample_isolation(self) -> list[ComponentSpec]:
        """Return faults that repeatedly isolate a node until the others serve without it."""
        rng = self._rng
        targets = rng.choice((self._leaders or ["one"], self._list_partitions()))
        faults = [self._repeat("partition", targets, (1.7, 3.5))]
        if rng.random() < 0.35:
            faults.append(self._restart_on_rare_event())
        if rng.random() < 0.4 and self._reconfigurations:
            faults.append(self._reconfigure(interval=self._failover * log_uniform(rng, 0.3, 3)))
        return faults

    def _restart_on_rare_event(self) -> ComponentSpec:
        triggers = rare_triggers(self._system) or candidate_triggers(self._system)
        trigger = self._rng.choice([*triggers, *triggers[-1:] * 3])  # Favor disk writes.
        downtime = format_ms(max(1, 0.02 * self._failover))
        return ComponentSpec("kill", {"trigger": trigger, "duration": downtime})

    def _strike_on_any_event(self) -> ComponentSpec:
        rng = self._rng
        failover = self._failover
        options = {
            "trigger": rng.choice(candidate_triggers(self._system)),
            "duration": format_ms(failover * rng.choice((0.05, 2))),
            "interval": format_ms(failover * rng.uniform(1, 3)),
        }
        return ComponentSpec(rng.choice(("kill", "partition")), options)

    def _sample_start(self, spread: float = 0) -> float:
        """Return a time while the cluster forms, or else up to `spread` after it has formed."""
        rng = self._rng
        if self._starts_early:
            return rng.choice((0, log_uniform(rng, 1, 50), self._failover * rng.uniform(0, 2)))
        return max(500, self._failover * 2) * rng.uniform(1, 1.5) + spread * rng.random()

    def _list_partitions(self) -> list[Any]:
        with_follower = [[role, "one"] for role in self._leaders if len(self._system.nodes) > 3]
        return [*self._leaders, *with_follower, "one", "one-way"]

    def _repeat(
        self, kind: str, candidates: Sequence[Any], failovers: tuple[float, float], **options: Any
    ) -> ComponentSpec:
        """Return a periodic fault at some of the `candidates`.

        `failovers` is the range of its duration, as multiples of the failover time.
        """
        rng = self._rng
        targets = to_explicit_form(rng.sample(candidates, rng.randint(1, len(candidates))))
        duration = max(1, self._failover * log_uniform(rng, *failovers))
        gap_in_failovers = (0.7, 3) if kind == "partition" else (2, 7)
        gap = self._failover * log_uniform(rng, *gap_in_failovers)
        at = self._sample_start(gap)
        times = {"at": at, "duration": duration, "every": duration + gap}
        schedule = {name: format_ms(time) for name, time in times.items()}
        return ComponentSpec(kind, {"targets": targets, **options, **schedule})

    def _reconfigure(self, **times: float) -> ComponentSpec:
        fault = self._rng.choice(self._reconfigurations)
        options = {
            name: value for name, value in fault.options.items() if name not in SCHEDULE_KEYS
        }
        schedule = {name: format_ms(time) for name, time in times.items()}
        return ComponentSpec(fault.name, options | schedule)

    def _interrupt_reconfiguration(self) -> list[ComponentSpec]:
        """Take a node away just before or during a reconfiguration, or its reversal."""
        rng = self._rng
        duration = self._failover * log_uniform(rng, 0.3, 3)
        lag = self._failover * log_uniform(rng, 0.003, 0.3) * rng.choice((-1, 1, 1))
        kind = rng.choice(("partition", "kill"))
        targets = rng.choice([*self._leaders, "one"])
        return [
            self._reconfigure(at=self._start, duration=duration),
            self._at(rng.choice((0, duration)) + lag, kind, targets, self._outage),
        ]

    def _restart_after_return(self) -> list[ComponentSpec]:
        """Restart nodes soon after a deposed leader has returned and repaired its log."""
        rng = self._rng
        lag = self._failover * rng.uniform(0.3, 1)
        return [
            self._at(0, "partition", rng.choice(self._leaders or ["one"]), self._outage),
            self._at(self._outage + lag, "kill", "all", 0.02 * self._failover),
        ]

    def _depose_leader(self) -> list[ComponentSpec]:
        """Partition the nodes, and leave them alone for long enough that both sides serve."""
        self._outage *= self._rng.uniform(1, 1.7)
        return [self._at(0, "partition", [self._rng.choice(self._list_partitions())], self._outage)]

    def _disconnect_clients(self) -> list[ComponentSpec]:
        """Cut the clients' links to some nodes, for about as long as one of the timeouts."""
        rng = self._rng
        nodes = self._system.nodes
        links = [[CLIENTS, node] for node in rng.sample(nodes, rng.randint(1, len(nodes)))]
        duration = sample_near_boundary(self._timeouts, 100, 3000, rng)
        schedule = {"at": format_ms(self._start), "duration": format_ms(duration)}
        return [ComponentSpec("partition", {"links": links, **schedule})]

    def _lose_successor(self) -> list[ComponentSpec]:
        """Isolate the leader, and then the next one just after it has taken over."""
        if not self._leaders:
            return self._lose_second_node()
        role = self._rng.choice(self._leaders)
        delay = self._failover * log_uniform(self._rng, 0.01, 0.3)
        return [
            self._at(0, "partition", role, self._outage),
            self._on(role, delay, "partition", TRIGGER_NODE, self._outage),
        ]

    def _lose_others_on_return(self) -> list[ComponentSpec]:
        """Take other nodes away just before the first returns, when it is still out of date."""
        rng = self._rng
        lead = log_uniform(rng, 2, self._outage / 4)
        targets = rng.choice([*self._leaders, *self._leaders, "majority"])
        duration = lead + self._failover * rng.choice((0.05, 2))
        kind = rng.choice(("partition", "kill"))
        return [self._lose_one_node(), self._at(self._outage - lead, kind, targets, duration)]

    def _lose_second_node(self) -> list[ComponentSpec]:
        """Isolate another node while the cluster waits for the first to time out."""
        lag = self._failover * self._rng.uniform(0.1, 0.7)
        return [self._lose_one_node(), self._at(lag, "partition", "one", self._outage)]

    def _restart_recovering_node(self) -> list[ComponentSpec]:
        """Restart a node that has begun to catch up."""
        downtime = 0.02 * self._failover
        return [self._lose_one_node(), self._during_recovery("kill", TRIGGER_NODE, downtime)]

    def _lose_source_of_recovery(self) -> list[ComponentSpec]:
        """Take away the nodes from which another has begun to catch up."""
        rng = self._rng
        kind = rng.choice(("partition", "kill"))
        targets = rng.choice([*self._leaders, "majority"])
        return [self._lose_one_node(), self._during_recovery(kind, targets, self._outage)]

    def _restart_leader(self) -> list[ComponentSpec]:
        """Restart the leader so quickly that it may succeed itself."""
        targets = self._rng.choice([*self._leaders, "all"])
        return [self._at(0, "kill", targets, 0.02 * self._failover)]

    def sample_network(self, max_delay: float = 0.2) -> list[ComponentSpec]:
        """Sample the faults that last for the whole run.

        Slow links prolong each phase of a protocol. Late duplicates carry a message across one or
        two elections, without blocking progress as holding the only copy would. `max_delay` is in
        failovers.
        """
        rng = self._rng
        effects = list[dict[str, Any]]()
        if targets := rng.choice(("one", "all", "all", "all", "")):
            delay = (
                self._failover * log_uniform(rng, 0.01, max_delay) * (2 if targets == "one" else 1)
            )
            latency = dict.fromkeys(("delay", "jitter"), format_ms(max(1, delay)))
            effects.append({"targets": targets, **latency})
        if rng.random() < LATE_DUPLICATES_PROBABILITY:
            late = format_ms(self._failover * log_uniform(rng, *rng.choice(DUPLICATE_DELAYS)))
            fraction = rng.choice((0.3, 1))
            everyone: Any = "all"
            if self._system.managers:  # They receive the admin requests, and `all` omits them.
                everyone = {"together": [*self._system.nodes, *self._system.managers]}
            effects.append({"targets": everyone, "duplicate": fraction, "duplicate_delay": late})
        if rng.random() < 0.25:
            effects.append({"targets": "all", "loss": rng.choice((0.02, 0.05, 0.15))})
        for options in effects:
            options["clients"] = rng.random() < 0.4
        schedule = {"at": "0s", "duration": format_ms(self._time_limit)}
        return [ComponentSpec("packet", options | schedule) for options in effects]

    def _lose_one_node(self) -> ComponentSpec:
        kind = self._rng.choice(("partition", "partition", "kill"))
        return self._at(0, kind, self._rng.choice([*self._leaders, "one"]), self._outage)

    def _during_recovery(self, kind: str, targets: str, duration: float) -> ComponentSpec:
        rng = self._rng
        events = sorted(self._system.capabilities.states) or rare_triggers(self._system)
        event = rng.choice(events or candidate_triggers(self._system))
        delay = rng.choice((0, self._failover * log_uniform(rng, 0.003, 0.3)))
        return self._on(event, delay, kind, targets, duration)

    def _at(self, offset: float, kind: str, targets: Any, duration: float) -> ComponentSpec:
        """Return a fault that starts `offset` after the start of the episode."""
        start = max(0, self._start + offset)
        schedule = {"at": format_ms(start), "duration": format_ms(max(1, duration))}
        return ComponentSpec(kind, {"targets": targets, **schedule})

    def _on(
        self, event: Any, delay: float, kind: str, targets: str, duration: float
    ) -> ComponentSpec:
        """Return a fault that starts `delay` after the episode's first `event`."""
        times = {"not_before": self._start, "trigger_delay": delay, "duration": max(1, duration)}
        schedule = {name: format_ms(time) for name, time in times.items()}
        return ComponentSpec(kind, {"targets": targets, "trigger": event, **schedule})


def estimate_failover_ms(resolved: ResolvedPlan) -> float:
    """Return the longest plausible timeout for the failure of a node, in milliseconds."""
    durations = boundary_values.omit_harness_timeouts(find_durations(resolved))
    # A session's timeout concerns the failure of a client.
    times = (time / MS for name, time in durations.items() if "session" not in name)
    low, high = FAILOVER_RANGE_MS
    return max((time for time in times if low <= time <= high), default=DEFAULT_FAILOVER_MS)
