"""Choose the live runs that damage files, and the files that they damage.

Damage outlasts its fault, and most other faults would hide it: a node that is restarted, wiped or
left behind may replace the file. It therefore gets separate runs, which have one long episode.

Each kind of file takes a turn. The kinds are learned from the data that earlier runs left on this
machine, so on SSH hosts only the declared `files` are known.
"""

from __future__ import annotations

from collections import Counter
from collections.abc import Iterable, Iterator, Sequence
from fnmatch import fnmatchcase
from random import Random
from typing import Any

from msgspec.structs import replace

from weaklink.harness.analysis.file_kinds import FileDamage, FileKinds
from weaklink.harness.interfaces.system import System
from weaklink.harness.plan.schema import ComponentSpec
from weaklink.harness.search.random_plans.live_cluster import LiveCluster
from weaklink.harness.search.random_plans.live_targets import MIN_SIZE_WITH_MINORITY, ReplicaGroup
from weaklink.nemesis.catalog import CORRUPT_FILE
from weaklink.nemesis.scenarios.damage import damage_files
from weaklink.nemesis.scenarios.timeline import Timeline
from weaklink.nemesis.scenarios.tolerated_faults import list_maintenance_tasks
from weaklink.nemesis.tolerance import NO_LIMIT

NUMBERED_FILE_TURNS = 2  # Per round. Each other kind has one.
MAX_KINDS_PER_NODE = 3
# For how many milliseconds the damaged nodes stay up. Background tasks often run every 30 or 60 s.
FIRST_ROUND_UPTIME = 35_000
LATER_ROUND_UPTIME = 65_000
MAX_UPTIME_SHARE = 0.6  # Of the longest run.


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


def has_untried_damage(system: System, kinds: FileKinds) -> bool:
    """Return whether the first round is still on, in which each kind of file has its turns."""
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
    if set(declared) & set("?["):  # These would match a `*` as one character.
        return [declared]
    return [glob for glob in globs if fnmatchcase(glob, declared)] or [declared]


def _is_numbered(damage: FileDamage) -> bool:
    """Return whether the files' names vary, as those of log segments, tables and snapshots do.

    Such files hold the data. One with a fixed name is typically a small index or marker.
    """
    return "*" in damage.glob.rpartition("/")[2]


def _get_turns(damage: FileDamage) -> int:
    return NUMBERED_FILE_TURNS if _is_numbered(damage) else 1


def draw_damage(cluster: LiveCluster, kinds: FileKinds, rng: Random) -> list[ComponentSpec]:
    """Return the faults that damage the least-tried kinds of file, on a minority of each group."""
    cluster = cluster.slow_down().with_kinds(cluster.traits.kinds | {CORRUPT_FILE.name})
    system = cluster.traits.system
    uptime_ms = FIRST_ROUND_UPTIME if has_untried_damage(system, kinds) else LATER_ROUND_UPTIME
    uptime = min(uptime_ms, MAX_UPTIME_SHARE * cluster.length_ms) * cluster.traits.ms
    attempts = Counter(kinds.attempts)
    faults = []
    for number, group in enumerate(cluster.groups, 1):
        if group.service not in _list_damageable_services(system):
            continue
        nodes = rng.sample(group.nodes, len(group.nodes))
        damages = {}
        for victim in nodes[: (len(nodes) - 1) // 2]:
            chosen = _choose_damages(_list_damages(system, group.service, kinds), attempts, rng)
            attempts.update(chosen)
            damages[victim] = [_sample_options(damage, rng) for damage in chosen]
        timeline = Timeline(cluster.traits, f"damage-{number}")
        all_tasks = list_maintenance_tasks(system, nodes[0])
        tasks = [task for task in all_tasks if task not in cluster.excluded_tasks]
        damage_files(timeline, rng, damages, nodes[-1], tasks, uptime)
        faults += _fit_to_victims(cluster, timeline, replace(group, victim=nodes[0]))
    return faults


def _fit_to_victims(
    cluster: LiveCluster, timeline: Timeline, group: ReplicaGroup
) -> list[ComponentSpec]:
    """Fit a timeline whose damage may hit a whole minority, and not only the group's victim."""
    tolerated = {**cluster.tolerated, CORRUPT_FILE.name: NO_LIMIT}
    return replace(cluster, tolerated=tolerated).fit(timeline, group)


def _choose_damages(
    damages: Iterable[FileDamage], attempts: Counter[FileDamage], rng: Random
) -> list[FileDamage]:
    """Return the least-tried damages for one node.

    Damage that makes a node start over hides any other, so numbered files get a node to
    themselves. There are too many other kinds for that. If one of them keeps the node from
    starting, the following faults are skipped, and those kinds keep their turns.
    """

    def rank(damage: FileDamage) -> tuple[float, int, float]:
        return (attempts[damage] + 1) / _get_turns(damage), attempts[damage], rng.random()

    ranked = sorted(damages, key=rank)
    if _is_numbered(ranked[0]):
        return ranked[:1]
    return [damage for damage in ranked if not _is_numbered(damage)][:MAX_KINDS_PER_NODE]


def _sample_options(damage: FileDamage, rng: Random) -> dict[str, Any]:
    options: dict[str, Any] = {"files": damage.glob, "mode": damage.mode}
    if damage.mode == "bitflip" and _is_numbered(damage):
        options["bits"] = rng.choice((10, 100))  # Much of the file may be obsolete.
    return options
