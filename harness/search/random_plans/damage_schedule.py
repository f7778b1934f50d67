"""Lay out a live run that damages files, and choose the files and the runs.

Damage outlasts its fault, and most other faults would hide it: a node that is restarted, wiped or
left behind may replace the file. It therefore gets separate runs, which have five stages:

1. The *victims*, a minority of each replica group, run the maintenance tasks and restart cleanly.
   That writes checkpoints and trims logs, so recovery cannot rebuild a file from the log.
2. An intact node takes the lead, and runs the tasks. The logs then continue after the checkpoints,
   and recovery needs both.
3. Each victim is killed, and starts with damage to the kinds of file whose turn it is.
4. The victims stay up while their background tasks run.
5. They get a chance to lead.

All times are in milliseconds.
"""

from __future__ import annotations

from collections import Counter
from collections.abc import Iterator, Sequence
from fnmatch import fnmatchcase
from random import Random
from statistics import median_low
from typing import Any

from msgspec.structs import replace

from weaklink.harness.analysis.file_kinds import FileDamage, FileKinds
from weaklink.harness.base.durations import MS, format_ms
from weaklink.harness.history.node_state import NodeId
from weaklink.harness.interfaces.system import System
from weaklink.harness.plan.schema import ComponentSpec
from weaklink.harness.search.random_plans.experience import Experience
from weaklink.harness.search.random_plans.live_targets import (
    MIN_SIZE_WITH_MINORITY,
    ReplicaGroup,
    fit_fault,
    list_replica_groups,
)
from weaklink.harness.search.random_plans.rotation import rotate
from weaklink.harness.search.random_plans.run_size import LiveRunLength, choose_live_failover
from weaklink.nemesis.catalog import CORRUPT_FILE, MAINTENANCE
from weaklink.nemesis.scenarios.tolerated_faults import list_leading_roles, list_maintenance_tasks

# One run in this many damages files: until each kind has had its turns, and from then on.
FIRST_ROUND_PERIOD = 2
LATER_ROUND_PERIOD = 6
NUMBERED_FILE_TURNS = 2  # Per round. Each other kind has one.
MAX_TASKS = 3  # Before each damage. They write files that the workload alone does not.
MAX_KINDS_PER_NODE = 3
STEP = 3000  # The time for a request to the cluster, and for some writes after it.
CLEAN_RESTARTS = 2  # A busy server may skip its checkpoint at a shutdown.
# Background tasks commonly run every 30 or 60 s.
FIRST_ROUND_UPTIME = 35_000
LATER_ROUND_UPTIME = 65_000


def is_damage_turn(system: System, kinds: FileKinds, seed: int) -> bool:
    """Return whether the run with this seed should damage files."""
    if not can_damage_files(system):
        return False
    period = FIRST_ROUND_PERIOD if _is_first_round(system, kinds) else LATER_ROUND_PERIOD
    return rotate(range(period), seed, "damage") == 0


def can_damage_files(system: System) -> bool:
    """Return whether `system` tolerates damaged files, and has a minority that may have them."""
    return bool(_list_damageable_services(system))


def _list_damageable_services(system: System) -> list[str]:
    limit = system.capabilities.tolerated_faults.get(CORRUPT_FILE.name)
    if limit is None:
        return []
    return [
        service
        for service, nodes in (system.services or {"": system.nodes}).items()
        if len(nodes) >= MIN_SIZE_WITH_MINORITY
        and (nodes[0] in system.nodes or not limit.replicas_only)
    ]


def _is_first_round(system: System, kinds: FileKinds) -> bool:
    return any(
        kinds.attempts.count(damage) < _get_turns(damage)
        for service in _list_damageable_services(system)
        for damage in _list_damages(system, service, kinds)
    )


def _list_damages(system: System, service: str, kinds: FileKinds) -> Iterator[FileDamage]:
    """Yield the tolerated damages. A declared glob stands for kinds that are not known yet."""
    limit = system.capabilities.tolerated_faults[CORRUPT_FILE.name]
    stored = sorted(kind.glob for kind in kinds.stored if kind.service == service)
    stored = [glob for glob in stored if not any(_is_instance(glob, other) for other in stored)]
    for declared in limit.files or ("*",):
        for glob in _narrow_glob(declared, stored):
            for mode in limit.modes or ("bitflip", "truncate"):
                yield FileDamage(glob, mode)


def _is_instance(glob: str, other: str) -> bool:
    """Return whether `glob` is `other` in a directory whose random name looked like a word.

    >>> _is_instance("g-qbZbd/*.log", "g-*/*.log"), _is_instance("g/index-*", "g/*")
    (True, False)
    """
    if glob == other or glob.count("/") != other.count("/"):
        return False
    return glob.rpartition("/")[2] == other.rpartition("/")[2] and fnmatchcase(glob, other)


def _narrow_glob(declared: str, globs: Sequence[str]) -> list[str]:
    """Return the `globs` that match only files which `declared` does, or else `declared` itself."""
    if set(declared) & set("?["):  # These would mistake a `*` for one character.
        return [declared]
    return [glob for glob in globs if fnmatchcase(glob, declared)] or [declared]


def _is_numbered(damage: FileDamage) -> bool:
    """Return whether the files' names vary, as those of log segments, tables and snapshots do.

    Such files hold the data. One with a fixed name is typically a small index or marker.
    """
    return "*" in damage.glob.rpartition("/")[2]


def _get_turns(damage: FileDamage) -> int:
    return NUMBERED_FILE_TURNS if _is_numbered(damage) else 1


class DamageSchedule:
    """The faults of one run that damages files.

    Attributes:
        time_limit: The time limit that the faults need, in nanoseconds.
    """

    def __init__(
        self, system: System, experience: Experience, run_length: LiveRunLength, rng: Random
    ) -> None:
        self._system = system
        self._rng = rng
        self._tolerated = system.capabilities.tolerated_faults
        self._kinds = experience.file_kinds
        self._attempts = Counter(self._kinds.attempts)
        self._leader = rng.choice(list_leading_roles(system) or ["one"])
        self._failover = choose_live_failover(experience) / MS
        restart_time = median_low(experience.recovery_times.restarts or (0,)) / MS
        self._restart_time = max(STEP, restart_time)
        self._faults: list[ComponentSpec] = []
        self._now = 0.0

        self._length = 0.0
        for group in list_replica_groups(system, rng):
            if group.service in _list_damageable_services(system):
                self._add_stages(group)
                self._length = max(self._length, self._now)
        wanted = round(round(self._length, -3) * MS)
        self.time_limit = min(run_length.longest, max(run_length.shortest, wanted))

    def list_faults(self) -> list[ComponentSpec]:
        """Return the faults, with their times scaled to `time_limit`."""
        scale = self.time_limit / MS / self._length
        faults = []
        for fault in self._faults:
            options = dict(fault.options)
            for key in options.keys() & {"at", "duration"}:
                options[key] = format_ms(max(1, scale * options[key]))
            faults.append(ComponentSpec(fault.name, options))
        return faults

    def _add_stages(self, group: ReplicaGroup) -> None:
        nodes = self._rng.sample(group.nodes, len(group.nodes))
        victims = nodes[: (len(nodes) - 1) // 2]
        intact_node = nodes[-1]
        group = replace(group, victim=victims[0])

        self._now = STEP
        self._run_tasks(group, victims)
        for _ in range(CLEAN_RESTARTS):
            for node in victims:
                self._add(group, "restart", targets=node)
            self._now += self._restart_time + STEP

        self._offer_leadership(group, intact_node)
        self._run_tasks(group, [intact_node])
        self._now += STEP

        self._now += max([self._damage_node(group, node) for node in victims])
        is_first_round = _is_first_round(self._system, self._kinds)
        self._now += FIRST_ROUND_UPTIME if is_first_round else LATER_ROUND_UPTIME
        self._offer_leadership(group, self._rng.choice(victims))

    def _run_tasks(self, group: ReplicaGroup, nodes: Sequence[NodeId]) -> None:
        tasks = list_maintenance_tasks(self._system, group.victim)
        for task in self._rng.sample(tasks, min(MAX_TASKS, len(tasks))):
            for node in nodes:
                self._add(group, MAINTENANCE.name, task=task, targets=node)
            self._now += STEP / 2

    def _offer_leadership(self, group: ReplicaGroup, node: NodeId) -> None:
        """Transfer the leadership to `node` if that is possible, and else force an election."""
        if "transfer" in self._tolerated:
            self._add(group, "transfer", targets=node)
        else:
            self._add(group, "kill", targets=self._leader, duration=self._failover)
            self._now += self._failover
        self._now += STEP

    def _damage_node(self, group: ReplicaGroup, node: NodeId) -> float:
        """Add the damages of one node, and return the time that they take."""
        damages = self._choose_damages(group.service)
        for index, damage in enumerate(damages):
            options: dict[str, Any] = {"targets": node, "files": damage.glob, "mode": damage.mode}
            if damage.mode == "bitflip" and _is_numbered(damage):
                options["bits"] = self._rng.choice((10, 100))  # Much of the file may be obsolete.
            options["at"] = self._now + index * self._restart_time
            options["duration"] = STEP / 10
            self._faults.append(ComponentSpec(CORRUPT_FILE.name, options))
        return len(damages) * self._restart_time

    def _choose_damages(self, service: str) -> list[FileDamage]:
        """Return the least-tried damages for one node.

        Damage that makes a node start over hides any other, so numbered files get a node to
        themselves. There are too many other kinds for that. If one of them keeps the node from
        starting, the following faults are skipped, and those kinds keep their turns.
        """

        def rank(damage: FileDamage) -> tuple[float, int, float]:
            attempts = self._attempts[damage]
            return (attempts + 1) / _get_turns(damage), attempts, self._rng.random()

        ranked = sorted(_list_damages(self._system, service, self._kinds), key=rank)
        if _is_numbered(ranked[0]):
            chosen = ranked[:1]
        else:
            chosen = [damage for damage in ranked if not _is_numbered(damage)][:MAX_KINDS_PER_NODE]
        self._attempts.update(chosen)
        return chosen

    def _add(self, group: ReplicaGroup, name: str, **options: Any) -> None:
        fault = ComponentSpec(name, {**options, "at": self._now})
        if fitted := fit_fault(fault, group, self._system, self._tolerated):
            self._faults.append(fitted)
