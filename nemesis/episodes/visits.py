"""Group the faults of a plan into episodes, and list the nodes or roles that each one visits."""

from __future__ import annotations

from collections.abc import Collection, Iterator, Mapping, Sequence
from itertools import groupby

from msgspec import Struct
from msgspec.structs import replace

from weaklink.harness.base.options import OptionCode, OptionError
from weaklink.harness.history.node_state import NodeId
from weaklink.harness.interfaces.external_system import ExternalSystem
from weaklink.harness.interfaces.stdio_node import StdioSystem
from weaklink.harness.interfaces.system import System
from weaklink.harness.plan.schema import NO_FAULT, STANDARD_TEST, ComponentSpec, Plan, is_episodic
from weaklink.nemesis.catalog import get_fault_type
from weaklink.nemesis.runtime.triggers import END_SUFFIX, START_KEYS
from weaklink.nemesis.schedule.package import EpisodeSchedule, NemesisPackage
from weaklink.nemesis.targets import (
    RANKS,
    RELATIVE_TARGETS,
    TARGET_KEYS,
    GrudgeTarget,
    NameKind,
    NodeSetTarget,
    PairsTarget,
    Target,
    TargetName,
    dump_targets,
    list_names,
    parse_targets,
)
from weaklink.nemesis.validation.durability import stops_nodes_for_good

# The roles of replicas in the order of their visits, each with the fewest nodes that have it.
_REPLICA_ROLES = {"head": 1, "leader": 1, "middle": 3, "follower": 2, "tail": 2}


class EpisodeVisit(Struct, frozen=True):
    """One execution of an episode.

    Attributes:
        name: The episode's name.
        entries: The positions of its faults in the plan's `nemesis`.
        target: The target of its first fault.
        has_schedules: Whether its faults have schedules, instead of waiting for the service.
        is_final: Whether it stops nodes that do not return, so that no visit can follow it.
    """

    name: str
    entries: tuple[int, ...]
    target: Target
    has_schedules: bool = False
    is_final: bool = False

    @property
    def target_text(self) -> str:
        """The target in a few words, such as "leader"."""
        separator = " - " if isinstance(self.target, PairsTarget | GrudgeTarget) else ", "
        return separator.join(dict.fromkeys(map(str, self.target.names)))


def list_visits(plan: Plan, system: System) -> list[EpisodeVisit]:
    """Return the visits of a plan whose `standard` has been expanded, in order."""
    visits = []
    for name, entries in group_episodes(plan.nemesis):
        first = plan.nemesis[entries[0]]
        if has_schedule(first):
            visits.append(
                EpisodeVisit(name, entries, _find_sole_target(first, system), has_schedules=True)
            )
            continue
        targets: Sequence[Target]
        if has_own_targets(first):
            targets = parse_targets(first.options, system.services)
        elif get_fault_type(first.name).factory:
            targets = [NodeSetTarget((name,)) for name in list_default_targets(system)]
        else:
            targets = [NodeSetTarget(())]  # A user's fault picks its own nodes.
        is_final = any(stops_nodes_for_good(plan.nemesis[index], system) for index in entries)
        visits += [EpisodeVisit(name, entries, target, is_final=is_final) for target in targets]
    return visits


def keep_visits(plan: Plan, system: System, visits: Collection[EpisodeVisit]) -> Plan:
    """Return a plan that has only some of the visits of `plan`, in their original order."""
    all_visits = list_visits(plan, system)
    faults = []
    for name, entries in group_episodes(plan.nemesis):
        planned = [visit for visit in all_visits if visit.name == name]
        kept = [visit.target for visit in planned if visit in visits]
        if not kept:
            continue
        first, *later = (plan.nemesis[index] for index in entries)
        if len(kept) < len(planned):
            first = replace(first, options={**first.options, **dump_targets(kept)})
        faults += [first, *later]
    return replace(plan, nemesis=tuple(faults))


def _find_sole_target(fault: ComponentSpec, system: System) -> Target:
    """Return the target that a fault names, or an empty one if its schedule chooses."""
    targets = parse_targets(fault.options, system.services) if has_own_targets(fault) else ()
    return targets[0] if len(targets) == 1 else NodeSetTarget(())


def has_schedule(fault: ComponentSpec) -> bool:
    """Return whether an entry says when it starts."""
    return not START_KEYS.isdisjoint(fault.options)


def group_episodes(faults: Sequence[ComponentSpec]) -> list[tuple[str, tuple[int, ...]]]:
    """Return the name of each episode, with the positions of its faults."""
    by_name = groupby(range(len(faults)), lambda index: faults[index].options.get("episode"))
    return [(str(name), tuple(entries)) for name, entries in by_name if name is not None]


def has_one_client(plan: Plan, visit: EpisodeVisit) -> bool:
    """Return whether a visit has no fault, and sends one request at a time."""
    faults = [plan.nemesis[index] for index in visit.entries]
    return all(fault.name == NO_FAULT and fault.options.get("concurrency") == 1 for fault in faults)


def has_own_targets(fault: ComponentSpec) -> bool:
    """Return whether an entry selects nodes or links itself."""
    return not fault.options.keys().isdisjoint(TARGET_KEYS)


def cuts_guessed_link(fault: ComponentSpec) -> bool:
    """Return whether an entry cuts a link to a rank, whose ends may never talk to each other.

    >>> cuts_guessed_link(ComponentSpec("partition", {"links": [["db.busiest", "db.third-node"]]}))
    True
    >>> cuts_guessed_link(ComponentSpec("partition", {"links": [["leader", "follower"]]}))
    False
    """
    cuts_links = "links" in fault.options
    return cuts_links and bool(list_names(parse_targets(fault.options), NameKind.RANK))


def can_inspect_nodes(plan: Plan, system: System) -> bool:
    """Return whether the driver can show the files and the traffic of the nodes."""
    return isinstance(system, ExternalSystem | StdioSystem) and not plan.driver.is_simulated


def list_tested_services(system: System) -> list[str]:
    """Return the services that episodes visit, or none if the system has only one.

    Shards and replicated services come first, because some episodes visit only one target.
    Auxiliary services, such as stubs, are not under test.
    """
    if len(system.services) < 2 or not isinstance(system, ExternalSystem):
        return []
    from weaklink.harness.clients.services import MultiServiceSystem  # Slow to import.

    auxiliaries = system.auxiliaries if isinstance(system, MultiServiceSystem) else {}
    shards = system.capabilities.shard_services
    return sorted(
        (name for name in system.services if name not in auxiliaries),
        key=lambda name: (name not in shards, len(system.services[name]) < 3),
    )


def list_default_targets(system: System, *, uses_ranks: bool = False) -> list[TargetName]:
    """Return each role of each service, or each of its nodes if it reports no roles.

    With `uses_ranks`, the ranks take the place of three nodes or more.
    """
    services = list_tested_services(system)
    if not services or not isinstance(system, ExternalSystem):
        chains = system.capabilities.chains
        has_short_chains = bool(chains) and max(map(len, chains)) < _REPLICA_ROLES["middle"]
        roles = system.roles - {"middle"} if has_short_chains else system.roles
        return _list_service_targets("", system.nodes, system.managers, roles, uses_ranks)
    targets = []
    for service in services:
        nodes = system.services[service]
        replicas = system.service_of(nodes[0])
        targets += _list_service_targets(service, nodes, (), replicas.roles, uses_ranks)
    return targets


def _list_service_targets(
    service: str,
    nodes: Sequence[NodeId],
    managers: Sequence[NodeId],
    roles: frozenset[str],
    uses_ranks: bool,
) -> list[TargetName]:
    held = [role for role, size in _REPLICA_ROLES.items() if role in roles and len(nodes) >= size]
    if "head" in held and "follower" in held:
        held.remove("follower")  # Of the servers that coordinate a chain, visit only the leader.
    if uses_ranks and not held and len(nodes) >= len(RANKS):
        targets = [TargetName(NameKind.RANK, rank, service) for rank in RANKS]
    elif len(nodes) == 1 or not held:
        targets = [TargetName(NameKind.NODE, node) for node in nodes]
    else:
        targets = [TargetName(NameKind.ROLE, role, service) for role in held]
    if managers and "manager" in roles:
        targets.append(TargetName(NameKind.ROLE, "manager", service))
    return targets


def find_episode_errors(plan: Plan) -> Iterator[OptionError]:
    """Yield the conflicts between a plan's episodes and its other keys."""
    if not plan.has_episodes:
        return
    if plan.ops is not None:
        message = "cannot be combined with episodes, which decide when the clients run"
        yield OptionError(("ops",), message, OptionCode.CONFLICT)
    for index, fault in enumerate(plan.nemesis):
        if not is_episodic(fault):
            message = (
                "a plan with episodes has no other faults: give this one an `episode`, from whose "
                "start its times then count"
            )
            yield OptionError(("nemesis", index), message, OptionCode.CONFLICT)
        elif fault.name == STANDARD_TEST and fault.options:
            message = "`standard` has no options; to leave episodes out, set `excluded_episodes`"
            path = ("nemesis", index, next(iter(fault.options)))
            yield OptionError(path, message, OptionCode.UNKNOWN_KEY)

    seen = set()
    for name, entries in group_episodes(plan.nemesis):
        if name in seen:
            message = f"the faults of the episode {name!r} must follow each other"
            yield OptionError(("nemesis", entries[0], "episode"), message, OptionCode.CONFLICT)
        seen.add(name)
        faults = {index: plan.nemesis[index] for index in entries}
        yield from _check_references(faults)
        if any(map(has_schedule, faults.values())):
            yield from _check_schedules(name, faults)
        elif (word := faults[entries[0]].options.get("targets")) in RELATIVE_TARGETS:
            message = f"`{word}` needs an earlier fault in its episode"
            yield OptionError(("nemesis", entries[0], "targets"), message, OptionCode.CONFLICT)


def _check_references(faults: Mapping[int, ComponentSpec]) -> Iterator[OptionError]:
    """Yield an error for each misplaced rank, and each label in `heals` that names no fault."""
    labels: list[object] = []
    for index, fault in faults.items():
        heals = fault.options.get("heals")
        for label in heals if isinstance(heals, list | tuple) else ():
            if label not in labels:
                message = f"no earlier fault of the episode has the label {label!r}"
                yield OptionError(("nemesis", index, "heals"), message, OptionCode.UNKNOWN_NAME)
        if labels or has_schedule(fault):
            for rank in _list_ranks(fault):
                message = f"only the first fault of an episode without schedules can target {rank}"
                yield OptionError(("nemesis", index, *rank.path), message, OptionCode.CONFLICT)
        labels.append(fault.options.get("label"))


def _list_ranks(fault: ComponentSpec) -> list[TargetName]:
    try:
        return list_names(parse_targets(fault.options), NameKind.RANK)
    except OptionError:
        return []  # The fault's own validation reports that.


def _check_schedules(name: str, faults: Mapping[int, ComponentSpec]) -> Iterator[OptionError]:
    """Yield the errors of an episode with schedules. `faults` has its entries by position."""
    labels = [fault.options.get("label") for fault in faults.values()]
    for index, fault in faults.items():
        path = ("nemesis", index)
        follows = fault.options.get("follows")
        if not has_schedule(fault):
            message = f"another fault of the episode {name!r} has a schedule, so this one needs one"
            yield OptionError(path, message, OptionCode.MISSING_KEY)
        elif isinstance(follows, str) and follows.removesuffix(END_SUFFIX) not in labels:
            message = f"expected the label of a fault in the episode {name!r}"
            yield OptionError((*path, "follows"), message, OptionCode.UNKNOWN_NAME)
        elif (word := fault.options.get("targets")) in RELATIVE_TARGETS:
            message = f"`{word}` cannot be combined with a schedule"
            yield OptionError((*path, "targets"), message, OptionCode.CONFLICT)


def find_endless_episodes(
    plan: Plan, packages: Mapping[int, NemesisPackage]
) -> Iterator[OptionError]:
    """Yield an error for each episode whose schedules do not say how long it lasts.

    `packages` has the plan's valid faults, by their position.
    """
    for name, entries in group_episodes(plan.nemesis):
        if not all(index in packages for index in entries):
            continue
        roots = [index for index in entries if "follows" not in plan.nemesis[index].options]
        parts = [packages[index].episode_part for index in roots]
        if parts and all(isinstance(part, EpisodeSchedule) and not part.has_end for part in parts):
            message = (
                f"no fault of the episode {name!r} ends: give one `at` and `duration`, or `until`"
            )
            yield OptionError(("nemesis", entries[0]), message, OptionCode.MISSING_KEY)
