"""Lay out a live run whose faults wait for the events that earlier runs have shown."""

from __future__ import annotations

from typing import Any

from weaklink.harness.analysis.event_coverage import CRASHES, STARTING, STOPPING_FAULTS, AimedFault
from weaklink.harness.contracts.nemesis import TRIGGER_NODE
from weaklink.harness.plan.schema import ComponentSpec
from weaklink.harness.search.learning.aiming import AimChooser, AimedEpisode
from weaklink.harness.search.random_plans.boundary_values import format_ms
from weaklink.harness.search.random_plans.follow_up_faults import FollowUpSampler
from weaklink.harness.search.random_plans.live_schedule import (
    ENDING_SHARE,
    INSTANT_FAULTS,
    LiveSchedule,
)
from weaklink.harness.search.random_plans.live_targets import MIN_SIZE_WITH_MINORITY, ReplicaGroup
from weaklink.harness.search.random_plans.tolerated_faults import DISK_LOSSES
from weaklink.harness.store.learned_events import NO_CAUSE
from weaklink.nemesis.target import TOGETHER

# Without a limit, the faults whose events did not occur pile up, and then fire all at once.
MAX_WAIT_IN_FAILOVERS = 15
HANDOVER_PROBABILITY = 0.5
FAILOVERS_PER_HANDOVER = 9


class AimedSchedule(LiveSchedule):
    """A schedule with aimed episodes in place of the first two parts."""

    def sample_aimed_run(self) -> list[ComponentSpec]:
        """Return the faults of the run, or those of an ordinary one if no event is known yet."""
        ending = self._choose_ending()
        chooser = self._create_chooser()
        self._end = self._length * (1 - ENDING_SHARE) if ending else self._length
        self._now = self._failover
        while self._now + 3 * self._failover < self._end:
            if self._rng.random() < HANDOVER_PROBABILITY and self._add_handover(chooser):
                self._now += FAILOVERS_PER_HANDOVER * self._failover
                continue
            episode = chooser.choose_episode()
            if episode is None:
                self._now = 0
                return self.sample_run(FollowUpSampler.sample_episodes)
            # The rest covers the aimed faults, the recovery from them, and some service.
            self._now += self._add_aimed_episode(episode) + self._sample_failovers(2.5, 4)

        self._finish(ending)
        return self._faults

    def _add_handover(self, chooser: AimChooser) -> bool:
        """Crash the only nodes that two successive majorities share, while they catch up.

        In a healthy cluster, the leader repairs whatever a crash has done to a follower. Here, one
        minority falls behind, and returns when another leaves. After its crash, it loses the nodes
        from which it was catching up, and has to form a majority with the other minority.

        Returns:
            Whether the cluster, the known events and the remaining time allowed this episode.
        """
        failover = self._failover
        group = self._choose_group()
        if (
            len(group.nodes) < MIN_SIZE_WITH_MINORITY
            or self._now + FAILOVERS_PER_HANDOVER * failover > self._end
            or (aim := chooser.choose_catch_up_crash(group.service)) is None
        ):
            return False
        nodes = self._rng.sample(group.nodes, len(group.nodes))
        size = (len(nodes) - 1) // 2
        lagging = {TOGETHER: nodes[:size]}
        absent = {TOGETHER: nodes[size : 2 * size]}
        sources = {TOGETHER: nodes[2 * size :]}

        return_time = self._sample_failovers(1.5, 2.5)
        wait = 3.5 * failover  # For a restart and an election.
        kind = "kill" if aim.moment.role == STARTING else self._choose_kind("kill", "partition")
        self._add(group, kind, 0, return_time, targets=lagging)
        kind = self._choose_kind("kill", "partition")
        self._add(group, kind, return_time - failover / 2, wait + failover / 2, targets=absent)

        label = f"handover-{len(self._faults)}"
        self._add_aimed_fault(
            group,
            aim,
            nodes[0],
            return_time,
            label=label,
            targets=lagging,
            duration=format_ms(failover / 4),
            until=format_ms(self._now + return_time + wait),
        )
        options = {"targets": sources, "follows": label, "duration": format_ms(5 * failover)}
        self._append(group, ComponentSpec("partition", options))
        return True

    def _add_aimed_episode(self, episode: AimedEpisode) -> float:
        """Add the episode's faults, and return the duration of the one that provokes its events."""
        service = episode.aims[0].moment.service
        group = next(group for group in self._groups if group.service == service)
        cause = episode.cause
        # A starting node has no role yet, so both faults have to name it.
        starting = [aim.fault for aim in episode.aims if aim.moment.role == STARTING]
        node = self._rng.choice(group.nodes)
        if any(map(self._is_for_victim, [cause.fault, *starting])):
            node = group.victim

        duration = 0.0
        if cause != NO_CAUSE:
            fault = self._sample_labeled(cause.fault, group)
            targets = node if starting and cause.target != "all" else cause.target
            if fault.name not in (*INSTANT_FAULTS, "restart", "replace"):
                duration = self._sample_failovers(1.2, 2.5)
            self._add(group, fault.name, 0, duration, **{**fault.options, "targets": targets})

        for aim in episode.aims:
            if aim.moment.role == STARTING:
                self._add_aimed_fault(group, aim, node, duration)
            elif self._is_for_victim(aim.fault):
                self._add_aimed_fault(group, aim, group.victim, 0)
            else:
                role = aim.moment.role or "all"
                self._add_aimed_fault(group, aim, f"{service}.{role}" if service else role, 0)
        if cause.fault in STOPPING_FAULTS and cause.fault not in CRASHES:
            return duration + 2 * self._failover  # A shutdown or a join takes time of its own.
        return duration

    def _is_for_victim(self, label: str) -> bool:
        name = label.partition(" ")[0]
        limit = self._tolerated.get(name)
        return limit is not None and (limit.minority_only or name in DISK_LOSSES)

    def _add_aimed_fault(
        self, group: ReplicaGroup, aim: AimedFault, selection: str, offset: float, **changes: Any
    ) -> None:
        """Add a fault that fires at most once, in its own episode or in one of the next two."""
        deadline = min(self._end, self._now + MAX_WAIT_IN_FAILOVERS * self._failover)
        verb, _, pattern = aim.moment.event.partition(" ")
        fault = self._sample_labeled(aim.fault, group)
        options: dict[str, Any] = {
            **fault.options,
            "targets": TRIGGER_NODE,
            "trigger": {verb: pattern, "targets": selection},
            "not_before": format_ms(self._now + offset),
            "until": format_ms(deadline),
        }
        if fault.name == "transfer" and aim.moment.role == "leader":  # It targets the successor.
            options["targets"] = "follower"
        if fault.name not in INSTANT_FAULTS:
            options["duration"] = format_ms(self._sample_failovers(0.3, 2))
        self._append(group, ComponentSpec(fault.name, options | changes))
