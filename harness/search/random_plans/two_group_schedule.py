"""Lay out a live run that strands the work which spans two shards or services.

In each episode, one group stalls until the clients have timed out. Meanwhile, the other loses its
leader's memory, so that a retry or a recovery finds only a part of the work.

A fault strands only the requests that are in progress, and an outage of any group soon blocks all
clients. Each episode therefore waits for the end of the one before, however long a restart takes.
"""

from __future__ import annotations

from math import ceil
from typing import Any, NamedTuple

from weaklink.harness.base.durations import format_ms
from weaklink.harness.build.plan_builder import is_runnable
from weaklink.harness.plan.schema import ComponentSpec
from weaklink.harness.search.random_plans.live_schedule import LiveSchedule
from weaklink.harness.search.random_plans.live_targets import ReplicaGroup, fit_fault


class _LeaderOutage(NamedTuple):
    """A fault at the leader of a group. The duration is in milliseconds."""

    group: ReplicaGroup
    kind: str
    duration: float


class TwoGroupSchedule(LiveSchedule):
    """A schedule that is one chain of episodes with two faults each."""

    def sample_two_group_run(self) -> list[ComponentSpec]:
        """Return enough episodes to fill the run even if nodes restart at once."""
        start = {"at": format_ms(self._failover)}
        timeout = self._sample_stall()
        rest = max(timeout, self._failover / 2)  # In this time, all blocked clients try again.
        for number in range(ceil(self._length / (timeout + rest))):
            stall = self._sample_stalled_group()
            last_label = f"stall-{number}"
            if not self._add_outage(stall, label=last_label, **start):
                continue

            loss = self._sample_memory_loss(self._choose_group(besides=stall.group))
            loss_label = f"loss-{number}"
            lag = stall.duration * self._rng.uniform(0, 0.7)
            is_added = self._add_outage(
                loss, label=loss_label, follows=last_label, trigger_delay=format_ms(lag)
            )
            if is_added and lag + self._estimate_length(loss) > self._estimate_length(stall):
                last_label = loss_label

            start = {"follows": f"{last_label}.end", "trigger_delay": format_ms(rest)}
        return self._faults

    def _sample_stalled_group(self) -> _LeaderOutage:
        group = self._choose_group()
        duration = self._sample_stall()
        if len(group.nodes) > 1 and self._rng.random() < 0.5:  # A new leader inherits the work.
            duration += self._sample_failovers(1, 2)
        kind = self._choose_kind("partition", "partition", "pause", "pause", "kill")
        return _LeaderOutage(group, kind, duration)

    def _sample_memory_loss(self, group: ReplicaGroup) -> _LeaderOutage:
        """Return a failover or a brief crash."""
        if len(group.nodes) > 1 and self._rng.random() < 0.5:
            kind = self._choose_kind("partition", "pause")
            return _LeaderOutage(group, kind, self._sample_failovers(1, 2))
        return _LeaderOutage(group, "kill", self._sample_failovers(0.05, 0.5))

    def _estimate_length(self, outage: _LeaderOutage) -> float:
        if outage.kind == "kill":  # It ends when the node has restarted.
            return outage.duration + self._failover
        return outage.duration

    def _add_outage(self, outage: _LeaderOutage, **timing: Any) -> bool:
        """Add the fault, and return True, unless it is invalid and would break the chain."""
        sample = ComponentSpec(outage.kind, {"targets": self._leader})
        fault = fit_fault(sample, outage.group, self._system, self._tolerated)
        if fault is None or not is_runnable(self._resolved.with_changes(nemesis=(fault,))):
            return False
        options = {**fault.options, **timing, "duration": format_ms(outage.duration)}
        self._faults.append(ComponentSpec(fault.name, options))
        return True
