"""Lay out the faults of a live run.

A live search has time for a few dozen runs, so each must try many things. A run has three parts:

1. One of the scenarios that are paced by the failover time, as in a simulation.
2. Episodes of what happens to a database in production, with a rest after each. The rests let the
   cluster serve, which the checks need for a verdict.
3. An ending whose effects last: one long fault, or a quiet period.

Throughout the first two, about half of the system's tasks run in the background. Two kinds of run
have another layout: see `sample_few_faults` and `sample_crash_points`.

All times are in milliseconds, and most are multiples of the measured failover time.
"""

from __future__ import annotations

from collections.abc import Callable, Sequence
from itertools import cycle, islice
from random import Random
from typing import Any

from msgspec.structs import replace

from weaklink.harness.base.durations import MS, SECOND, format_ms, parse_duration
from weaklink.harness.base.rng import log_uniform
from weaklink.harness.build.resolved_plan import ResolvedPlan
from weaklink.harness.history.node_state import NodeId
from weaklink.harness.interfaces.external_system import ExternalSystem
from weaklink.harness.interfaces.features import BULK_LOAD
from weaklink.harness.plan.schema import ComponentSpec
from weaklink.harness.search.random_plans.experience import Experience
from weaklink.harness.search.random_plans.features import select_half
from weaklink.harness.search.random_plans.live_targets import (
    MIN_SIZE_WITH_MINORITY,
    ReplicaGroup,
    fit_fault,
    list_replica_groups,
)
from weaklink.harness.search.random_plans.rotation import rotate
from weaklink.harness.search.random_plans.run_size import choose_live_failover
from weaklink.harness.search.random_plans.run_traits import draw_traits
from weaklink.nemesis.actions import TRIGGER_NODE
from weaklink.nemesis.catalog import (
    CORRUPT_FILE,
    MAINTENANCE,
    STANDARD_FAULTS,
    DataEffect,
    FaultDuration,
    get_declared_name,
    list_fault_names,
)
from weaklink.nemesis.runtime.file_operations import CREATES, DELETES, RARE
from weaklink.nemesis.scenarios.conditions import add_lasting_fault, add_slow_network
from weaklink.nemesis.scenarios.timeline import Scenario, Timeline
from weaklink.nemesis.scenarios.tolerated_faults import (
    RECONFIGURATIONS,
    find_tolerated_faults,
    list_leading_roles,
    list_maintenance_tasks,
    sample_declared_fault,
)
from weaklink.nemesis.targets import TOGETHER

STRATEGY_SHARE = 0.4  # Of the run's time, like the next one.
ENDING_SHARE = 0.25
MIN_FAILOVERS_PER_RUN = 12  # A shorter run gets faster faults.
FAILOVERS_PER_BRIEF_FAULT = 8
MIN_MEASUREMENTS = 3
MAX_RUNS_WITHOUT_FAILOVER = 8  # Some systems never replace their leader.
MAX_MEASURED_OUTAGE = 12_000  # A slower failover would not slow the pace any further.
FEATURED_FAULTS = 3  # Per run.
TASK_REPETITIONS = (1.5, 5)  # How often each background task runs.
MIN_BULK_LOAD_TIME = 8000  # For how long a node stays away while the others take a bulk load.
POWER_FAILURES = list_fault_names(lambda fault: fault.data_effect is DataEffect.LOSES_UNSYNCED)
INSTANT_FAULTS = list_fault_names(lambda fault: fault.duration is FaultDuration.INSTANT)


class LiveSchedule:
    """Builds the faults of one live run. Call one of its public methods, once.

    Args:
        resolved: The plan, with its time limit and the faults that it keeps.
        base_faults: The faults of its base plan.
        experience: What earlier runs showed.
        turn: A number that increases by one in each run of the base plan.
        rng: The source of all other choices.
    """

    def __init__(
        self,
        resolved: ResolvedPlan,
        base_faults: Sequence[ComponentSpec],
        experience: Experience,
        turn: int,
        rng: Random,
    ) -> None:
        system = resolved.system
        self._resolved = resolved
        self._system = system
        self._experience = experience
        self._turn = turn
        self._rng = rng
        self._length = resolved.plan.time_limit / MS
        self._failover = min(
            choose_live_failover(experience) / MS, self._length / MIN_FAILOVERS_PER_RUN
        )
        self._leader = rng.choice(list_leading_roles(system) or ["one"])
        self._groups = list_replica_groups(system, rng)
        self._reconfigurations = [fault for fault in base_faults if fault.name in RECONFIGURATIONS]
        self._tolerated = dict(find_tolerated_faults(system, self._reconfigurations))
        self._tolerated.pop(CORRUPT_FILE.name, None)  # It has separate runs.
        self._faults: list[ComponentSpec] = []
        self._now = 0.0  # The start of the current episode.
        self._end = self._length  # When the current part of the run ends.

    def sample_few_faults(self) -> list[ComponentSpec]:
        """Return brief, evenly spaced faults, between which the cluster serves at full speed."""
        count = max(2, round(self._length / self._failover / FAILOVERS_PER_BRIEF_FAULT))
        # The plan's own faults may have used up a limit.
        names = [
            name
            for name, limit in self._tolerated.items()
            if name in (*STANDARD_FAULTS, *INSTANT_FAULTS) and not limit.minority_only
        ] or [name for name in self._tolerated if not self._resolved.plan.nemesis]
        self._rng.shuffle(names)
        for index, name in enumerate(islice(cycle(names), count)):
            self._now = self._length * (1 - index / count) - 1.5 * self._failover
            group = self._choose_group()
            options = {**self._sample_declared(name, group).options, "targets": "one"}
            self._add(group, name, 0, self._sample_failovers(0.3, 1.5), **options)
        self._now = 0
        self._add_background_tasks()
        return self._faults

    def sample_crash_points(self) -> list[ComponentSpec]:
        """Crash one node at each new step of its storage, and give it many reasons for such steps.

        The node falls far behind and catches up, again and again, and then has to lead.
        """
        rng = self._rng
        group = self._choose_group()
        node = group.victim
        target = rng.choice((node, node, self._leader)) if not group.service else node
        self._end = self._length - 3 * self._failover
        options = {
            "trigger": [{verb: RARE, "targets": target} for verb in (CREATES, DELETES)],
            "duration": format_ms(self._failover / 10),
            "until": format_ms(self._end),
        }
        crash = self._choose_kind("kill", *POWER_FAILURES)
        self._append(group, ComponentSpec(crash, {"targets": TRIGGER_NODE, **options}))
        self._add_background_tasks()

        self._now = self._failover
        while self._now < self._end:
            self._now += self._fall_far_behind(group, node) + self._sample_failovers(5, 8)
            if "transfer" in self._tolerated and rng.random() < 0.7:
                self._add(group, "transfer", 0, 0, targets=node)
            else:
                self._add(group, "kill", 0, self._failover, targets=self._leader)
            self._now += self._sample_failovers(2, 3)
        self._end = self._length
        self._finish(None)
        return self._faults

    def sample_run(self, strategy: Scenario) -> list[ComponentSpec]:
        """Return the faults of all three parts of a run."""
        ending = self._choose_ending()
        self._end = STRATEGY_SHARE * self._length
        self._add_strategy(strategy)

        self._end = self._length * (1 - ENDING_SHARE) if ending else self._length
        self._add_background_tasks()
        self._now = STRATEGY_SHARE * self._length + self._failover
        self._add_episodes()

        self._finish(ending)
        return self._faults

    def _choose_ending(self) -> Callable[[], None] | None:
        has_minority = any(len(group.nodes) >= MIN_SIZE_WITH_MINORITY for group in self._groups)
        endings = [None, None, None, self._stay_quiet]
        if has_minority:
            endings.append(self._add_lasting_fault)
        return rotate(endings, self._turn, "ending")

    # The first part.

    def _add_strategy(self, strategy: Scenario) -> None:
        """Apply a strategy to one group, or to two at the same time if there are several."""
        rng = self._rng
        crash = self._choose_kind("kill", *POWER_FAILURES)
        groups = [self._choose_group()]
        if len(self._groups) > 1:
            groups.append(self._choose_group(besides=groups[0]))
        for group in groups:
            faults = self._draw_faults(strategy, self._end)
            if rng.random() < 0.25:
                faults += self._draw_faults(add_slow_network, self._end)
            for fault in faults:
                options = {"until": format_ms(self._end), **fault.options}
                if "trigger" in options and "not_before" not in options:  # It may be frequent.
                    options.setdefault("interval", format_ms(self._sample_failovers(3, 6)))
                is_kill = get_declared_name(fault.name, options) == "kill"
                if parse_duration(options.get("at", 0)) < self._end * MS:
                    self._append(group, ComponentSpec(crash if is_kill else fault.name, options))

    def _draw_faults(self, scenario: Scenario, time_limit: float) -> list[ComponentSpec]:
        resolved = self._resolved.with_changes(time_limit=round(time_limit) * MS)
        rng = self._rng
        traits = draw_traits(resolved, self._reconfigurations, rng, failover_ms=self._failover)
        timeline = Timeline(replace(traits, kinds=frozenset(self._tolerated)))
        scenario(timeline, rng)
        return timeline.to_faults()

    def _add_background_tasks(self) -> None:
        """Run tasks on timers, whatever else happens, as an operator's jobs do.

        Most run a few times, because their effects last. One may run often, to race with the rest.
        """
        rng = self._rng
        group = self._choose_group()
        tasks = select_half(list_maintenance_tasks(self._system, group.victim), self._turn)
        frequent = rng.choice(tasks) if tasks and rng.random() < 0.5 else None
        for task in tasks:
            period = self._end / log_uniform(rng, *TASK_REPETITIONS)
            targets = "one"
            if task == frequent:
                period = self._sample_failovers(1, 4)
                targets = rng.choice(("one", "all"))
            self._repeat(group, MAINTENANCE.name, period, self._end, task=task, targets=targets)

    # The second part. Each episode returns its length.

    def _add_episodes(self) -> None:
        scenarios = [self._outlast_client_timeout, self._strike_after_clean_restart]
        if self._tolerated.keys() & INSTANT_FAULTS:
            scenarios += [self._operate_on_busy_node] * 2
        if any(len(group.nodes) > 1 for group in self._groups):
            scenarios += [self._crash_after_catching_up, self._lose_leader_after_bulk_load]
            if "slow-disk" in self._tolerated:
                scenarios.append(self._fail_over_with_disk_backlog)
        if any(len(group.nodes) >= MIN_SIZE_WITH_MINORITY for group in self._groups):
            scenarios.append(self._hand_over_between_majorities)
        self._rng.shuffle(scenarios)

        if self._needs_measurement():
            self._now += self._measure_failover(self._choose_group()) + self._failover
        self._now += self._try_unapplied_fault(self._choose_group())
        self._add_featured_faults()
        for scenario in cycle(scenarios):
            if self._now + self._failover > self._end:
                break
            self._now += scenario(self._choose_group()) + self._sample_failovers(0.7, 1.5)

    def _add_featured_faults(self) -> None:
        """Spread over the episodes those tolerated faults whose turn it is."""
        names = sorted(self._tolerated.keys() - {"kill", "partition"})
        count = min(FEATURED_FAULTS, len(names))
        for index in range(count):
            name = rotate(names, self._resolved.plan.seed * count + index, "fault")
            group = self._choose_group()
            fault = self._sample_declared(name, group)
            slot = (self._end - self._now - self._failover) / count
            offset = slot * (index + self._rng.random())
            self._add(group, fault.name, offset, self._sample_failovers(0.5, 3), **fault.options)

    def _try_unapplied_fault(self, group: ReplicaGroup) -> float:
        """Inject a fault that has never taken effect, alone, as it may need a healthy cluster."""
        names = sorted(self._tolerated.keys() - self._experience.applied_faults)
        if not names:
            return 0
        fault = self._sample_declared(self._rng.choice(names), group)
        self._add(group, fault.name, 0, self._failover, **{**fault.options, "targets": "one"})
        return 3 * self._failover

    def _needs_measurement(self) -> bool:
        times = self._experience.recovery_times
        if len(times.restarts) < MIN_MEASUREMENTS:
            return True
        if len(times.failovers) >= MIN_MEASUREMENTS or not list_leading_roles(self._system):
            return False
        return len(self._experience.overheads_s) < MAX_RUNS_WITHOUT_FAILOVER

    def _measure_failover(self, group: ReplicaGroup) -> float:
        """Take the leader away for a long time, with no other fault."""
        outage = (
            min(self._length / 4, MAX_MEASURED_OUTAGE)
            if len(group.nodes) > 1
            else self._failover / 4
        )
        kind = "kill" if "kill" in self._tolerated else "partition"
        self._add(group, kind, 0, outage, targets=self._leader)
        return outage

    def _outlast_client_timeout(self, group: ReplicaGroup) -> float:
        """Stall requests until just after their clients have given up or retried."""
        outage = self._sample_stall()
        kind = self._choose_kind("partition", "pause")
        options = {"clients": self._rng.random() < 0.5} if kind == "partition" else {}
        self._add(group, kind, 0, outage, targets=self._leader, **options)
        return outage

    def _strike_after_clean_restart(self, group: ReplicaGroup) -> float:
        """Crash a node that has started from the files which only a clean shutdown writes."""
        node = self._rng.choice(group.nodes)
        lag = self._sample_failovers(1, 2)
        downtime = self._sample_failovers(0.05, 0.5)
        self._add(group, "restart", 0, 0, targets=node)
        self._add(group, self._choose_kind("kill", *POWER_FAILURES), lag, downtime, targets=node)
        return lag + downtime

    def _crash_after_catching_up(self, group: ReplicaGroup) -> float:
        """Crash a node that has just caught up, and make the cluster depend on what it kept."""
        node = self._rng.choice(group.nodes)
        absence = self._sample_failovers(1, 2.5)
        crash_time = absence + self._sample_failovers(0.3, 1.5)
        outage = self._sample_failovers(1.5, 2.5)
        crash = self._choose_kind("kill", *POWER_FAILURES)
        self._add(group, self._choose_kind("kill", "partition"), 0, absence, targets=node)
        self._add(group, crash, crash_time, self._sample_failovers(0.05, 0.3), targets=node)
        kind = self._choose_kind("kill", "partition", "pause")
        self._add(group, kind, crash_time, outage, targets=self._leader)
        return crash_time + outage

    def _lose_leader_after_bulk_load(self, group: ReplicaGroup) -> float:
        """Make the cluster depend on a node that is catching up from a snapshot, or just has."""
        absence = self._fall_far_behind(group, self._rng.choice(group.nodes))
        loss_time = absence + self._sample_failovers(0.1, 3)
        outage = self._sample_failovers(1.5, 2.5)
        kind = self._choose_kind("kill", "partition")
        self._add(group, kind, loss_time, outage, targets=self._leader)
        return loss_time + outage

    def _fall_far_behind(self, group: ReplicaGroup, node: NodeId) -> float:
        """Keep a node away while the others write a lot. Return the time at which it is back."""
        others = [other for other in group.nodes if other != node]
        absence = max(MIN_BULK_LOAD_TIME, self._sample_failovers(3, 4))
        if others:
            kind = self._choose_kind("kill", "partition", "partition")
            self._add(group, kind, 0, absence, targets=node)
        if BULK_LOAD in list_maintenance_tasks(self._system, node):
            # The node may have been the leader, which the others must replace first.
            for start in (self._failover / 4, 2 * self._failover):
                writer = self._rng.choice(others or [node])
                self._add(group, MAINTENANCE.name, start, 0, task=BULK_LOAD, targets=writer)
        return absence

    def _hand_over_between_majorities(self, group: ReplicaGroup) -> float:
        """Crash the only nodes that two successive majorities share, while they catch up.

        In a healthy cluster, the leader repairs whatever a crash has done to a follower. Here, one
        minority falls behind, and returns when another leaves. After its crash, it loses the nodes
        from which it was catching up, and has to form a majority with the other minority.
        """
        if len(group.nodes) < MIN_SIZE_WITH_MINORITY:
            return 0
        nodes = self._rng.sample(group.nodes, len(group.nodes))
        size = (len(nodes) - 1) // 2
        lagging = {TOGETHER: nodes[:size]}
        absent = {TOGETHER: nodes[size : 2 * size]}
        sources = {TOGETHER: nodes[2 * size :]}

        return_time = self._sample_failovers(1.5, 2.5)
        leave_time = return_time - self._failover / 2
        crash_time = return_time + self._sample_failovers(0.3, 2)
        outage = self._sample_failovers(2, 3)
        crash = self._choose_kind("kill", *POWER_FAILURES)
        self._add(group, self._choose_kind("kill", "partition"), 0, return_time, targets=lagging)
        self._add(group, "partition", leave_time, crash_time - leave_time, targets=absent)
        self._add(group, crash, crash_time, self._failover / 4, targets=lagging)
        self._add(group, "partition", crash_time, outage, targets=sources)
        return crash_time + outage

    def _fail_over_with_disk_backlog(self, group: ReplicaGroup) -> float:
        """Change leaders while a node's disk is behind its memory, and later restart it."""
        node = self._rng.choice(group.nodes)
        backlog_time = self._sample_failovers(0.5, 1)
        outage = self._sample_failovers(1.2, 2)
        delay = format_ms(self._sample_failovers(0.02, 0.3))
        self._add(group, "slow-disk", 0, backlog_time + outage, targets=node, delay=delay)
        kind = self._choose_kind("kill", "partition")
        self._add(group, kind, backlog_time, outage, targets=self._leader)
        restart_time = backlog_time + outage + self._sample_failovers(1, 2)
        self._add(group, "kill", restart_time, self._sample_failovers(0.05, 0.3), targets=node)
        return restart_time

    def _operate_on_busy_node(self, group: ReplicaGroup) -> float:
        """Aim administrative requests at a node while it leaves, joins, recovers or is cut off."""
        rng = self._rng
        node = rng.choice(group.nodes)
        absence = self._sample_failovers(0.7, 1.5)
        length = absence + self._sample_failovers(1.5, 3)
        kind = self._choose_kind("kill", "restart", "membership", "membership", "replace")
        self._add(group, kind, 0, absence, targets=node)
        if rng.random() < 0.6:  # On a healthy network, each of these states lasts only a moment.
            cut_time = absence * rng.uniform(0, 1.2)
            self._add(group, "partition", cut_time, length - cut_time, targets=node)

        tasks = list_maintenance_tasks(self._system, node)
        for task in rng.sample(tasks, min(2, len(tasks))):
            period = self._sample_failovers(0.2, 0.8)
            self._repeat(group, MAINTENANCE.name, period, length, task=task, targets=node)
        if not tasks or rng.random() < 0.3:
            self._add(group, "transfer", rng.uniform(0, length), 0, targets=node)
        return length

    # The third part.

    def _finish(self, ending: Callable[[], None] | None) -> None:
        """Add the ending, or else crash all nodes, so that the final reads come from the disks."""
        self._now = self._end
        self._end = self._length
        if ending:
            ending()
            return
        crash = self._choose_kind("kill", *POWER_FAILURES)
        self._add(self._choose_group(), crash, -self._failover, self._failover / 4, targets="all")

    def _stay_quiet(self) -> None:
        """Add no fault, so that background tasks can act on what the earlier ones have left."""

    def _add_lasting_fault(self) -> None:
        group = self._choose_group(MIN_SIZE_WITH_MINORITY)
        for fault in self._draw_faults(add_lasting_fault, self._now):
            self._append(group, fault)

    # Building blocks.

    def _choose_group(self, min_size: int = 1, besides: ReplicaGroup | None = None) -> ReplicaGroup:
        groups = [
            group for group in self._groups if len(group.nodes) >= min_size and group != besides
        ]
        return self._rng.choices(groups, [group.weight for group in groups])[0]

    def _choose_kind(self, *names: str) -> str:
        """Return one of `names`, which is tolerated if any of them is."""
        return self._rng.choice([name for name in names if name in self._tolerated] or names)

    def _sample_failovers(self, low: float, high: float) -> float:
        return self._failover * log_uniform(self._rng, low, high)

    def _sample_stall(self) -> float:
        """Return a time just above the clients' timeout."""
        system = self._system
        timeout = system.client_settings.timeout if isinstance(system, ExternalSystem) else SECOND
        return timeout / MS * self._rng.uniform(1.05, 1.4)

    def _sample_declared(self, name: str, group: ReplicaGroup) -> ComponentSpec:
        return sample_declared_fault(name, self._system, self._failover, self._rng, group.victim)

    def _add(
        self, group: ReplicaGroup, name: str, offset: float, duration: float, **options: Any
    ) -> None:
        """Add a fault that starts `offset` into the episode, and ends within the current part."""
        start = max(0, self._now + offset)
        if start >= self._end:
            return
        options["at"] = format_ms(start)
        if duration and name not in INSTANT_FAULTS:
            options["duration"] = format_ms(max(1, min(duration, self._end - start)))
        self._append(group, ComponentSpec(name, options))

    def _repeat(
        self, group: ReplicaGroup, name: str, period: float, length: float, **options: Any
    ) -> None:
        """Add an instantaneous fault that recurs for `length` from the start of the episode."""
        until = format_ms(min(self._end, self._now + length))
        offset = period * self._rng.random()
        self._add(group, name, offset, 0, **options, every=format_ms(period), until=until)

    def _append(self, group: ReplicaGroup, fault: ComponentSpec) -> None:
        if fitted := fit_fault(fault, group, self._system, self._tolerated):
            self._faults.append(fitted)
