"""Sample pairs of faults, of which the second strikes while a cluster reacts to the first.

Replication protocols are most fragile during a failover or a recovery. These are short, so
independent faults rarely hit them. A run consists of several episodes. Each starts with a healthy
cluster, and has its own scenario and timing.
"""

from __future__ import annotations

from random import Random
from typing import Any

from weaklink.harness.base.durations import MS
from weaklink.harness.contracts.nemesis import TRIGGER_NODE
from weaklink.harness.injection.triggers import rare_triggers
from weaklink.harness.plan.schema import ComponentSpec
from weaklink.harness.runner.resolved_plan import ResolvedPlan
from weaklink.harness.search.random_plans import boundary_values
from weaklink.harness.search.random_plans.boundary_values import format_ms, log_uniform

MAX_EPISODES = 10
FAILOVER_RANGE_MS, DEFAULT_FAILOVER_MS = (20, 1600), 300
LATE_DUPLICATES_PROBABILITY = 0.5


class FollowUpSampler:
    """Samples the faults of one run. All times are in milliseconds."""

    def __init__(self, resolved: ResolvedPlan, rng: Random) -> None:
        self._system = system = resolved.system
        self._time_limit, self._rng = resolved.plan.time_limit / MS, rng
        self._leaders = sorted(system.roles & {"head", "tail"} or system.roles & {"leader"})
        self._failover = _estimate_failover_time(resolved)
        # The start of the current episode, and the duration of its first fault.
        self._start = self._outage = 0.0

    def sample(self) -> list[ComponentSpec]:
        """Return the faults of as many episodes as fit in the plan's time limit."""
        rng, failover = self._rng, self._failover
        scenarios = [
            self._lose_successor,
            self._lose_others_on_return,
            self._lose_second_node,
            self._restart_recovering_node,
            self._lose_source_of_recovery,
            self._restart_leader,
        ]
        rng.shuffle(scenarios)
        faults, self._start = self._sample_network(), rng.uniform(500, 1000)
        rest = rng.choice((1, 1, 3))  # A long rest lets sessions and other timers expire.
        for episode in range(MAX_EPISODES):
            # Election timeouts are usually randomized up to twice their setting.
            self._outage = failover * rng.uniform(1.7, 2.7)
            faults += scenarios[episode % len(scenarios)]()
            self._start += self._outage + rest * max(300, failover * rng.uniform(2, 3))
            if self._start + self._outage > self._time_limit:
                break
        return faults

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
        kind, targets = rng.choice(("partition", "kill")), rng.choice([*self._leaders, "majority"])
        return [self._lose_one_node(), self._during_recovery(kind, targets, self._outage)]

    def _restart_leader(self) -> list[ComponentSpec]:
        """Restart the leader so quickly that it may succeed itself."""
        targets = self._rng.choice([*self._leaders, "all"])
        return [self._at(0, "kill", targets, 0.02 * self._failover)]

    def _sample_network(self) -> list[ComponentSpec]:
        """Sample the faults that last for the whole run.

        Slow links prolong each phase of a protocol. Late duplicates carry a message across one or
        two elections, without blocking progress as holding the only copy would.
        """
        rng, effects = self._rng, list[dict[str, Any]]()
        if targets := rng.choice(("one", "all", "")):
            delay = self._failover * log_uniform(rng, 0.01, 0.1) * (2 if targets == "one" else 1)
            latency = dict.fromkeys(("delay", "jitter"), format_ms(max(1, delay)))
            effects.append({"targets": targets, **latency})
        if rng.random() < LATE_DUPLICATES_PROBABILITY:
            late = format_ms(self._failover * rng.uniform(4, 8))
            effects.append({"targets": "all", "duplicate": 1, "duplicate_delay": late})
        schedule = {"clients": False, "at": "1ms", "duration": format_ms(self._time_limit)}
        return [ComponentSpec("packet", options | schedule) for options in effects]

    def _lose_one_node(self) -> ComponentSpec:
        kind = self._rng.choice(("partition", "partition", "kill"))
        return self._at(0, kind, self._rng.choice([*self._leaders, "one"]), self._outage)

    def _during_recovery(self, kind: str, targets: str, duration: float) -> ComponentSpec:
        rng = self._rng
        event = rng.choice(sorted(self._system.capabilities.states) or rare_triggers(self._system))
        delay = rng.choice((0, self._failover * log_uniform(rng, 0.003, 0.3)))
        return self._on(event, delay, kind, targets, duration)

    def _at(self, offset: float, kind: str, targets: str, duration: float) -> ComponentSpec:
        """Return a fault that starts `offset` after the start of the episode."""
        schedule = {"at": format_ms(self._start + offset), "duration": format_ms(max(1, duration))}
        return ComponentSpec(kind, {"targets": targets, **schedule})

    def _on(
        self, event: Any, delay: float, kind: str, targets: str, duration: float
    ) -> ComponentSpec:
        """Return a fault that starts `delay` after the episode's first `event`."""
        times = {"not_before": self._start, "trigger_delay": delay, "duration": max(1, duration)}
        schedule = {name: format_ms(time) for name, time in times.items()}
        return ComponentSpec(kind, {"targets": targets, "trigger": event, **schedule})


def _estimate_failover_time(resolved: ResolvedPlan) -> float:
    """Return the longest plausible timeout for the failure of a node, in milliseconds."""
    settings = {
        name: value
        for name, value in {**resolved.settings, **resolved.plan.overrides}.items()
        if name not in boundary_values.HARNESS_TIMEOUTS and "session" not in name  # Of clients.
    }
    low, high = FAILOVER_RANGE_MS
    times = (time / MS for time in boundary_values.find_system_durations(resolved.plan, settings))
    return max((time for time in times if low <= time <= high), default=DEFAULT_FAILOVER_MS)
