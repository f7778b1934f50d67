"""What the episodes of one live run share: the pace, the replica groups, the faults and tasks."""

from __future__ import annotations

from collections.abc import Collection, Iterator, Mapping, Sequence
from random import Random

from msgspec import Struct
from msgspec.structs import replace

from weaklink.harness.base.durations import MS
from weaklink.harness.base.rng import log_uniform
from weaklink.harness.build.plan_builder import is_runnable
from weaklink.harness.build.resolved_plan import ResolvedPlan
from weaklink.harness.plan.schema import ComponentSpec, Plan
from weaklink.harness.search.random_plans.experience import Experience
from weaklink.harness.search.random_plans.features import select_half
from weaklink.harness.search.random_plans.live_targets import (
    ReplicaGroup,
    fit_fault,
    list_replica_groups,
)
from weaklink.harness.search.random_plans.run_size import choose_live_failover
from weaklink.harness.search.random_plans.run_traits import draw_traits
from weaklink.nemesis.catalog import CORRUPT_FILE, MAINTENANCE, STANDARD_FAULTS
from weaklink.nemesis.scenarios.single_faults import add_tasks
from weaklink.nemesis.scenarios.timeline import Timeline
from weaklink.nemesis.scenarios.tolerated_faults import (
    RECONFIGURATIONS,
    find_tolerated_faults,
    list_maintenance_tasks,
    sample_declared_fault,
)
from weaklink.nemesis.scenarios.traits import RunTraits
from weaklink.nemesis.tolerance import FaultLimit

SLOW_FAILOVER_MS = 1000
SUPPORT_ATTEMPTS = 5  # Some random options are impossible, such as duplicates of packets.
TASK_REPETITIONS = (2, 5)  # In a run. Most tasks run a few times, because their effects last.
FREQUENT_TASK_PERIOD_MS = (1000, 4000)  # One may run often, to race with the rest.


class LiveCluster(Struct, frozen=True, kw_only=True):
    """The cluster of one live run.

    Attributes:
        traits: What the scenarios know of it.
        length_ms: The length of the run.
        groups: Its replica groups.
        tolerated: The limit of each fault that the system tolerates.
        excluded_tasks: The tasks that the plan excludes.
        task_group: The group that runs tasks.
        tasks: About when each task is due, in milliseconds, with its name.
        background: Faults that every episode has.
    """

    traits: RunTraits
    length_ms: float
    groups: Sequence[ReplicaGroup]
    tolerated: Mapping[str, FaultLimit]
    excluded_tasks: Collection[str]
    task_group: ReplicaGroup
    tasks: Sequence[tuple[float, str]]
    background: Sequence[ComponentSpec] = ()

    def choose_group(self, rng: Random, besides: ReplicaGroup | None = None) -> ReplicaGroup:
        """Return a random group, according to the groups' weights."""
        return _choose_group([group for group in self.groups if group != besides], rng)

    def tolerates_anywhere(self, name: str) -> bool:
        """Return whether a fault may hit any nodes, also all at once."""
        limit = self.tolerated.get(name)
        return limit is not None and not (limit.minority_only or limit.replicas_only)

    def with_kinds(self, kinds: frozenset[str]) -> LiveCluster:
        """Return this cluster for a run that uses these faults. Tasks and stalls are unaffected."""
        return replace(self, traits=replace(self.traits, kinds=kinds))

    def with_half_of_the_faults(self, turn: int) -> LiveCluster:
        """Return this cluster without half of the faults that not every system tolerates.

        Such faults take turns like features. Many slow the whole run down, as FUSE does.
        """
        kinds = self.traits.kinds
        common = kinds.intersection((*STANDARD_FAULTS, MAINTENANCE.name))
        return self.with_kinds(common.union(select_half(kinds - common, turn)) or kinds)

    def slow_down(self) -> LiveCluster:
        """Return this cluster with a failover time of at least a second."""
        traits = self.traits
        factor = max(1, SLOW_FAILOVER_MS / traits.failover_ms)
        traits = replace(
            traits,
            failover_ms=traits.failover_ms * factor,
            length=traits.length / factor,
            timeouts=[timeout / factor for timeout in traits.timeouts],
        )
        return replace(self, traits=traits)

    def fit(self, timeline: Timeline, group: ReplicaGroup) -> list[ComponentSpec]:
        """Return the faults of a timeline, aimed at `group` and within the system's limits."""
        system = self.traits.system
        fitted = (fit_fault(fault, group, system, self.tolerated) for fault in timeline.to_faults())
        return [
            fault
            for fault in fitted
            if fault and fault.options.get("task") not in self.excluded_tasks
        ]

    def sample_tasks(
        self, rng: Random, start_ms: float, end_ms: float, length_ms: float
    ) -> list[ComponentSpec]:
        """Return the tasks that are due in a part of the run, at times from 0 to `length_ms`."""
        timeline = Timeline(replace(self.traits, length=length_ms * self.traits.ms))
        add_tasks(timeline, rng, [task for due, task in self.tasks if start_ms <= due < end_ms])
        return self.fit(timeline, self.task_group)


def draw_cluster(
    current: ResolvedPlan, base: Plan, experience: Experience, turn: int, rng: Random
) -> LiveCluster:
    """Return the cluster of a plan whose settings and length are chosen.

    `turn` increases by one in each run of the `base` plan.
    """
    system = current.system
    length_ms = current.plan.time_limit / MS
    failover_ms = choose_live_failover(experience) / MS
    groups = list_replica_groups(system, rng)
    reconfigurations = [fault for fault in base.nemesis if fault.name in RECONFIGURATIONS]
    tolerated = find_tolerated_faults(system, reconfigurations)
    kinds = frozenset(
        name
        for name in tolerated
        if name != CORRUPT_FILE.name and _is_supported(current, name, groups, tolerated)
    )
    traits = draw_traits(
        current, reconfigurations, rng, failover_ms=failover_ms, early_start_probability=0
    )

    task_group = _choose_group(groups, rng)
    tasks = select_half(list_maintenance_tasks(system, task_group.victim), turn)
    return LiveCluster(
        traits=replace(traits, kinds=kinds, formation_time=0),
        length_ms=length_ms,
        groups=groups,
        tolerated=tolerated,
        excluded_tasks=base.fuzz.excluded_features,
        task_group=task_group,
        tasks=list(_sample_due_times(tasks, length_ms, rng)),
    )


def _sample_due_times(
    tasks: Sequence[str], length_ms: float, rng: Random
) -> Iterator[tuple[float, str]]:
    frequent = rng.choice(tasks) if tasks and rng.random() < 0.5 else None
    for task in tasks:
        period_ms = length_ms / log_uniform(rng, *TASK_REPETITIONS)
        if task == frequent:
            period_ms = log_uniform(rng, *FREQUENT_TASK_PERIOD_MS)
        due_ms = period_ms * rng.random()
        while due_ms < length_ms:
            yield due_ms, task
            due_ms += period_ms


def _choose_group(groups: Sequence[ReplicaGroup], rng: Random) -> ReplicaGroup:
    return rng.choices(groups, [group.weight for group in groups])[0]


def _is_supported(
    current: ResolvedPlan,
    name: str,
    groups: Sequence[ReplicaGroup],
    tolerated: Mapping[str, FaultLimit],
) -> bool:
    """Return whether some group can get a fault. An adapter may lack what the fault needs."""
    rng = Random(0)
    for group in list(groups) * SUPPORT_ATTEMPTS:
        sample = sample_declared_fault(name, current.system, SLOW_FAILOVER_MS, rng, group.victim)
        fault = fit_fault(sample, group, current.system, tolerated)
        if fault and current.workload.rounds:  # It accepts no fault outside an episode.
            fault = replace(fault, options={"episode": "trial", **fault.options})
        if fault and is_runnable(current.with_changes(nemesis=(fault,))):
            return True
    return False
