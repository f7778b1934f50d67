"""Resolve the names in a target to nodes, for faults, triggers, the shell and `Cluster`."""

from __future__ import annotations

from collections.abc import Callable, Collection, Sequence
from random import Random

from weaklink.harness.history.node_state import NodeId
from weaklink.harness.interfaces.system import System
from weaklink.nemesis.actions import (
    COUNT_TARGETS,
    QUORUM_SAFE,
    ROLE_TARGETS,
    ClusterView,
    resolve_count,
)
from weaklink.nemesis.targets import NameKind, TargetName

NodeFilter = Callable[[NodeId], bool]

PRIMARY_ROLES = ("leader", "head")

# The names that can use any node that is left come last. All other kinds have the rank 1.
NO_ROLE_HOLDER = "no node has the role"
_RESOLUTION_RANK = {NameKind.NODE: 0, NameKind.PRIMARIES: 2, NameKind.COUNT: 3, NameKind.OTHERS: 4}


def list_symbolic_names(system: System) -> list[str]:
    """Return the roles and counts that select nodes of `system`, or of one of its services."""
    words = [role for role in ROLE_TARGETS if role in system.roles]
    words += COUNT_TARGETS
    if len(system.services) < 2:
        return words
    return words + [f"{service}.{word}" for service in system.services for word in words]


def resolve_nodes(
    names: Sequence[TargetName],
    view: ClusterView,
    rng: Random,
    is_eligible: NodeFilter | None = None,
) -> tuple[NodeId, ...]:
    """Return the nodes that `names` select together. See `resolve_groups`."""
    groups = resolve_groups([names], view, rng, is_eligible)
    return groups[0] if groups else ()


def resolve_groups(
    groups: Sequence[Sequence[TargetName]],
    view: ClusterView,
    rng: Random,
    is_eligible: NodeFilter | None = None,
) -> list[tuple[NodeId, ...]]:
    """Return the sorted nodes of each group, or [] if any name cannot have all its nodes.

    Each role and count selects nodes that no other name has selected. A role that has no such
    holder is also satisfied by a node that its own group names, as in `[n1, leader]` when n1 leads.
    No node is in two groups.

    Args:
        groups: The names in each group.
        view: The current state of the cluster.
        rng: Chooses the nodes for counts, and among the holders of a role.
        is_eligible: Limits the choice for a count, whose size is still relative to all replicas.
            A role prefers an eligible holder.
    """
    entries = [(index, name) for index, group in enumerate(groups) for name in group]
    entries.sort(key=lambda entry: _RESOLUTION_RANK.get(entry[1].kind, 1))
    group_of: dict[NodeId, int] = {}
    for index, name in entries:
        nodes = _choose_nodes(name, group_of, view, rng, is_eligible)
        if not nodes and name.kind is NameKind.ROLE:
            named = {other.word for other in groups[index] if other.kind is NameKind.NODE}
            nodes = [node for node in list_candidates(name, view) if node in named]
        if not nodes or any(group_of.get(node, index) != index for node in nodes):
            return []
        group_of.update(dict.fromkeys(nodes, index))
    return [
        tuple(sorted(node for node in group_of if group_of[node] == index))
        for index in range(len(groups))
    ]


def _choose_nodes(
    name: TargetName,
    taken: Collection[NodeId],
    view: ClusterView,
    rng: Random,
    is_eligible: NodeFilter | None,
) -> Sequence[NodeId]:
    candidates = list_candidates(name, view)
    free = [node for node in candidates if node not in taken]
    eligible = list(filter(is_eligible, free)) if is_eligible else free
    match name.kind:
        case NameKind.ROLE | NameKind.RANK:
            return [rng.choice(eligible or free)] if free else []
        case NameKind.COUNT:
            return _sample_count(name.word, candidates, eligible, view, rng)
        case NameKind.OTHERS:
            return free
    return candidates


def _sample_count(
    keyword: str, replicas: Sequence[NodeId], pool: list[NodeId], view: ClusterView, rng: Random
) -> list[NodeId]:
    """Choose as many nodes of `pool` as a count stands for, or none. `all` takes the whole pool."""
    if keyword == QUORUM_SAFE:
        disturbed = view.isolated | view.in_transition | view.removed
        unavailable = {node for node in replicas if not view.is_running(node) or node in disturbed}
        if len(unavailable) >= (len(replicas) - 1) // 2:
            return []  # One more failure would cost the majority.
        pool = [node for node in pool if node not in unavailable]

    count = len(pool) if keyword == "all" else resolve_count(keyword, len(replicas))
    if count > len(pool):
        return []
    # Avoid nodes that are in transition, if there are enough others.
    settled = [node for node in pool if node not in view.in_transition]
    return rng.sample(settled if len(settled) >= count else pool, count)


def list_candidates(name: TargetName, view: ClusterView) -> Sequence[NodeId]:
    """Return all nodes from which a name, such as `follower`, may currently choose."""
    replicas = view.services[name.service] if name.service else view.nodes
    match name.kind:
        case NameKind.NODE | NameKind.CLIENTS:
            return (name.word,)
        case NameKind.COUNT | NameKind.RANK:
            return replicas
        case NameKind.OTHERS:
            return replicas if name.service else (*view.nodes, *view.managers)
        case NameKind.ROLE:
            return _find_role_holders(name, replicas, view)
        case NameKind.PRIMARIES:
            leaders = {node for node, role in view.roles.items() if role.name in PRIMARY_ROLES}
            return [node for node in replicas if node in leaders and node in view.up]
    return ()  # A reference remains only if its fault has affected no node.


def _find_role_holders(
    role: TargetName, replicas: Sequence[NodeId], view: ClusterView
) -> Sequence[NodeId]:
    """Return the nodes that currently have `role`.

    - "follower" means every replica that is up and is not a leader.
    - "manager" means all manager nodes, if no node reports that role.
    - A role without a service prefers the holders among `replicas` to those of other services.
    """
    if role.word == "follower":
        leaders = view.nodes_with_role("leader")
        return [node for node in replicas if node in view.up and node not in leaders]
    holders = view.nodes_with_role(role.word)
    among_replicas = [node for node in holders if node in replicas]
    if role.service or (view.services and among_replicas):
        return among_replicas
    if role.word == "manager" and not holders:
        return view.managers
    return holders


def explain_no_match(names: Sequence[TargetName]) -> str:
    """Return why `names` currently select no node."""
    match names:
        case [TargetName(NameKind.ROLE, role)]:
            return f"{NO_ROLE_HOLDER} {role}"
        case [TargetName(NameKind.REFERENCE, label)]:
            return f"the fault {label} affected no node"
        case [TargetName(NameKind.PRIMARIES)]:
            return "no node is a primary"
        case [TargetName(NameKind.COUNT, word)] if word == QUORUM_SAFE:
            return "no majority would remain"
        case [name]:
            return f"too few nodes are available for {name}"
    return f"there are too few nodes for {' and '.join(map(str, names))} now"
