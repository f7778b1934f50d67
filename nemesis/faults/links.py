"""Resolve a target to directed links, for network faults and triggers.

The semantics are under "Selecting nodes and links" in docs/faults.md. As in Jepsen, a
*grudge* maps each node to the senders whose messages to it are affected.
"""

from __future__ import annotations

from collections.abc import Iterable, Sequence
from itertools import product
from random import Random

from msgspec import UNSET, Struct, UnsetType
from msgspec.structs import replace

from weaklink.harness.base.grudges import Grudge, describe_grudge, find_two_sides, split_grudge
from weaklink.harness.history.node_state import NodeId
from weaklink.nemesis.actions import CLIENTS, ClusterView, DirectedLink, resolve_count
from weaklink.nemesis.recorded.labels import WITH_CLIENTS
from weaklink.nemesis.runtime.link_selector import LinkDirection
from weaklink.nemesis.runtime.target_resolution import (
    explain_no_match,
    list_candidates,
    resolve_groups,
)
from weaklink.nemesis.targets import (
    GroupsTarget,
    GrudgeTarget,
    NameKind,
    NodeSetTarget,
    PairsTarget,
    ShapeTarget,
    Target,
    TargetName,
    list_names,
)


class SelectedLinks(Struct, frozen=True):
    """The links of one injection, and what the history records about them.

    Attributes:
        links: The `(sender, receiver)` pairs, without duplicates.
        description: A short description, such as "[n1] | [n2 n3]".
        nodes: The targets, or with `groups`, the nodes outside the largest group.
        grudge: The senders for each receiver, unless the other fields determine them.
        groups: The members of each group.
    """

    links: tuple[DirectedLink, ...] = ()
    description: str = ""
    nodes: tuple[NodeId, ...] = ()
    grudge: Grudge = {}
    groups: Sequence[tuple[NodeId, ...]] = ()


class LinkResolver(Struct, frozen=True):
    """Finds the links that a target stands for, given the current state of the cluster.

    Attributes:
        direction: The plan's `direction`.
        clients: The plan's `clients`.
        isolates_targets: Whether the targets form one side of a partition. The links among them
            are then not selected, and by default neither are those of the clients.
        target_direction: The default `direction` for targets that are nodes.
    """

    direction: LinkDirection | UnsetType
    clients: bool | UnsetType
    isolates_targets: bool = False
    target_direction: LinkDirection = "both"

    def may_select_clients(self, targets: Sequence[Target]) -> bool:
        """Return whether any of `targets` may select a link of the clients."""
        return bool(list_names(targets, NameKind.CLIENTS)) or any(map(self._adds_clients, targets))

    def has_other_side(self, target: Target, view: ClusterView) -> bool:
        """Return False if `target` splits the nodes into sides, but `view` has too few for that.

        A name whose nodes are known only at the injection, such as `leader`, counts as one node.
        """
        node_count = len(view.nodes) + len(view.managers)
        words = [str(name) for name in target.names if name.kind is not NameKind.CLIENTS]
        match target:
            case GroupsTarget():
                return sum(len(view.nodes) if word == "all" else 1 for word in words) <= node_count
            case PairsTarget():
                return True
            case NodeSetTarget() if self._adds_clients(target) or not self.isolates_targets:
                return True
            case NodeSetTarget([TargetName(NameKind.COUNT, keyword)]):
                return resolve_count(keyword, len(view.nodes)) < node_count
            case NodeSetTarget():
                return "all" not in words and len(words) < node_count
        return bool(self.resolve(target, view, Random(0)).links)

    def resolve(self, target: Target, view: ClusterView, rng: Random) -> SelectedLinks:
        """Return the links of one injection. There are none if, for example, a role has no node.

        Args:
            target: The target of the injection, with `trigger-node` replaced.
            view: The current state of the cluster.
            rng: Chooses the nodes for counts and shapes, and among the holders of a role.
        """
        match target:
            case PairsTarget():
                return self._resolve_pairs(target, view, rng)
            case GroupsTarget():
                return self._resolve_groups(target, view, rng)
            case ShapeTarget() | GrudgeTarget():
                grudge, nodes = _build_shape(target, view, rng)
            case NodeSetTarget() if self.isolates_targets:
                grudge, nodes = self._isolate(target, view, rng)
            case _:
                return self._resolve_incident_links(target, view, rng)
        selected = self._select_grudge(grudge, nodes, view)
        return self._add_clients(selected) if nodes and self._adds_clients(target) else selected

    @property
    def _direction(self) -> LinkDirection:
        return self.direction or "both"

    @property
    def _is_directed(self) -> bool:
        return self._direction != "both"

    def _adds_clients(self, target: Target) -> bool:
        if self.clients is UNSET:
            return isinstance(target, NodeSetTarget) and not self.isolates_targets
        return self.clients

    def _resolve_pairs(self, target: PairsTarget, view: ClusterView, rng: Random) -> SelectedLinks:
        """Resolve `links`. A role stands for the same node in all pairs.

        If possible, that node is not at the other end of one of the role's own pairs.
        """
        node_of = {name: name.word for name in target.names if name.kind is not NameKind.ROLE}
        for role in dict.fromkeys(list_names([target], NameKind.ROLE)):
            holders = list_candidates(role, view)
            if not holders:
                return SelectedLinks()
            peers = {node_of.get(end) for pair in target.pairs if role in pair for end in pair}
            node_of[role] = rng.choice([node for node in holders if node not in peers] or holders)
        ends = [(node_of[near], node_of[far]) for near, far in target.pairs]
        links = _orient(ends, self._direction)
        if self._is_directed:
            return SelectedLinks(links, describe_directed_links(links))
        labels = dict.fromkeys(" - ".join(sorted(link)) for link in links)
        return SelectedLinks(links, ", ".join(labels))

    def _resolve_groups(
        self, target: GroupsTarget, view: ClusterView, rng: Random
    ) -> SelectedLinks:
        groups = _choose_groups(target.groups, view, rng)
        if not groups or not all(groups):
            return SelectedLinks()
        if self._is_directed:  # The links among the later groups are not selected.
            groups = [groups[0], tuple(sorted(node for group in groups[1:] for node in group))]
            links = _orient(product(groups[0], groups[1]), self._direction)
        else:
            links = _list_links(split_grudge(*groups))

        separator = {"both": " | ", "outbound": " to ", "inbound": " from "}[self._direction]
        description = separator.join(f"[{' '.join(group)}]" for group in groups)
        grouped = {node for group in groups for node in group}
        ungrouped = [node for node in (*view.nodes, *view.managers) if node not in grouped]
        if not self.isolates_targets and CLIENTS not in grouped:
            ungrouped.append(CLIENTS)
        if ungrouped and self.isolates_targets:
            description += f", all still connected to {' '.join(ungrouped)}"
        elif ungrouped:
            description += f" ({' '.join(ungrouped)} unaffected)"

        largest = max(groups, key=lambda group: len(set(group) & set(view.nodes)))
        nodes = tuple(sorted(grouped - {*largest, CLIENTS}))
        return SelectedLinks(links, description, nodes, groups=groups)

    def _resolve_incident_links(
        self, target: NodeSetTarget, view: ClusterView, rng: Random
    ) -> SelectedLinks:
        """Select all links of the targets, including those among them."""
        nodes = _choose_nodes(target.names, view, rng)
        peers = [*view.nodes, *view.managers]
        if self._adds_clients(target):
            peers.append(CLIENTS)
        links = _orient(product(nodes, peers), self.direction or self.target_direction)
        description = " ".join(nodes)
        if self._is_directed:
            description += f" ({self._direction})"
        return SelectedLinks(links, description, nodes)

    def _isolate(
        self, target: NodeSetTarget, view: ClusterView, rng: Random
    ) -> tuple[Grudge, tuple[NodeId, ...]]:
        """Return the grudge that separates the targets from the other nodes, and the targets."""
        match target.names:
            case [TargetName(NameKind.COUNT, "majority")] if not self._is_directed:
                # Draw the smaller side, so that a seed gives the same split as for `minority`.
                running = list(filter(view.is_running, view.nodes))
                spared_count = (len(view.nodes) - 1) // 2
                if len(running) < spared_count:
                    return {}, ()
                nodes = tuple(sorted(set(view.nodes) - set(rng.sample(running, spared_count))))
            case names:
                nodes = _choose_nodes(names, view, rng)
        all_nodes = (*view.nodes, *view.managers)
        if all(name.kind is NameKind.PRIMARIES for name in target.names):
            # These are also separated from each other.
            links = sorted(_orient(product(nodes, all_nodes), self._direction))
        else:
            others = [node for node in all_nodes if node not in nodes]
            links = list(_orient(product(nodes, others), self._direction))
        grudge: Grudge = {}
        for sender, receiver in links:
            grudge[receiver] = (*grudge.get(receiver, ()), sender)
        return grudge, nodes

    def _select_grudge(
        self, grudge: Grudge, nodes: tuple[NodeId, ...], view: ClusterView
    ) -> SelectedLinks:
        all_nodes = (*view.nodes, *view.managers)
        links = _list_links(grudge)
        if self.isolates_targets:
            description = describe_grudge(grudge, all_nodes)
        else:
            description = describe_directed_links(links)
        if find_two_sides(grudge, all_nodes):
            return SelectedLinks(links, description, nodes)
        return SelectedLinks(links, description, nodes, grudge)

    def _add_clients(self, selected: SelectedLinks) -> SelectedLinks:
        client_links = _orient(product(selected.nodes, [CLIENTS]), self._direction)
        if selected.links:
            description = selected.description + WITH_CLIENTS
        elif self._is_directed:
            description = describe_directed_links(client_links)
        else:
            description = f"[{' '.join(selected.nodes)}] | clients"
        links = tuple(dict.fromkeys(selected.links + client_links))
        return replace(selected, links=links, description=description)


def _choose_groups(
    groups: Sequence[Sequence[TargetName]], view: ClusterView, rng: Random
) -> list[tuple[NodeId, ...]]:
    """Resolve `groups`, with running nodes for the counts. `all` also includes the other nodes."""
    has_all = any(name.word == "all" for group in groups for name in group)
    return resolve_groups(groups, view, rng, None if has_all else view.is_running)


def _choose_nodes(
    names: Sequence[TargetName], view: ClusterView, rng: Random
) -> tuple[NodeId, ...]:
    groups = _choose_groups([names], view, rng)
    return groups[0] if groups else ()


def explain_no_links(target: Target, view: ClusterView) -> str:
    """Return why `LinkResolver.resolve` has found no links for `target`."""
    match target:
        case GroupsTarget():
            return "there are too few nodes for its groups now"
        case PairsTarget():
            vacant = [name for name in target.names if not list_candidates(name, view)]
            if vacant:
                return explain_no_match(vacant[:1])
            return f"both ends of {target.encode()} are the same node now"
        case NodeSetTarget(names) if len(names) > 1 or not _choose_nodes(names, view, Random(0)):
            return explain_no_match(names)
        case ShapeTarget() if not any(map(view.is_running, view.nodes)):
            return "no node is running"
    if len(view.nodes) == 1:
        return f"1 node is too few for {target.encode()}"
    return f"{len(view.nodes)} nodes are too few for {target.encode()}"


def describe_directed_links(links: Iterable[DirectedLink]) -> str:
    """Describe links for a report, such as "n1 to n2, n3 to n2"."""
    return ", ".join(f"{sender} to {receiver}" for sender, receiver in links)


def _orient(
    pairs: Iterable[tuple[NodeId, NodeId]], direction: LinkDirection
) -> tuple[DirectedLink, ...]:
    """Return the links of `pairs` that have `direction`, as seen from the first of each pair."""
    links = []
    for near, far in pairs:
        if near == far:
            continue
        if direction != "inbound":
            links.append((near, far))
        if direction != "outbound":
            links.append((far, near))
    return tuple(dict.fromkeys(links))


def _list_links(grudge: Grudge) -> tuple[DirectedLink, ...]:
    return tuple((sender, node) for node in sorted(grudge) for sender in grudge[node])


# Grudges. The shapes are those of `jepsen.nemesis`. Unless they are targeted, managers join the
# larger side of a split, and keep all their links in a ring or a bridge.


def _build_shape(
    target: ShapeTarget | GrudgeTarget, view: ClusterView, rng: Random
) -> tuple[Grudge, tuple[NodeId, ...]]:
    """Return the grudge of a shape, and its targets. A ring and a bridge have no targets."""
    if isinstance(target, GrudgeTarget):
        grudge = {
            node.word: tuple(sender.word for sender in senders)
            for node, senders in target.senders.items()
        }
        return grudge, tuple(sorted(grudge))
    if target.name.word == "majorities-ring":
        return majorities_ring_grudge(view.nodes, rng), ()
    if target.name.word == "bridge":
        return bridge_grudge(view.nodes, rng), ()
    running = list(filter(view.is_running, view.nodes))
    if not running:
        return {}, ()
    node = rng.choice(running)
    others = [other for other in (*view.nodes, *view.managers) if other != node]
    return one_way_grudge(node, others, rng), (node,)


def one_way_grudge(node: NodeId, others: Sequence[NodeId], rng: Random) -> Grudge:
    """Return a one-way partition between `node` and `others`, in a random direction.

    Either `node` cannot receive from the others, or the others cannot receive from `node`. The
    result (a grudge) maps each node to the nodes whose messages it drops.
    """
    if rng.random() < 0.5:
        return {node: tuple(others)}
    return dict.fromkeys(others, (node,))


def bridge_grudge(nodes: Sequence[NodeId], rng: Random) -> Grudge:
    """Return a partition into two random halves, with one node that reaches both.

    The result (a grudge) maps each node to the nodes whose messages it drops.
    """
    order = rng.sample(nodes, len(nodes))
    half = len(order) // 2
    return split_grudge(sorted(order[:half]), sorted(order[half + 1 :]))


def majorities_ring_grudge(nodes: Sequence[NodeId], rng: Random) -> Grudge:
    """Return a partition in which each node hears from a different majority of nodes.

    The nodes form a random ring, and each node receives only from its nearest neighbors. The result
    (a grudge) maps each node to the nodes whose messages it drops.
    """
    ring = rng.sample(nodes, len(nodes))
    ring_size = len(ring)
    majority = ring_size // 2 + 1
    grudge: Grudge = {}
    for position, node in enumerate(ring):
        visible = {
            ring[(position - majority // 2 + offset) % ring_size] for offset in range(majority)
        }
        grudge[node] = tuple(other for other in sorted(ring) if other not in visible)
    return grudge
