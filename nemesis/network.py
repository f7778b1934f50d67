"""Network faults: partitions, and delayed, lost, duplicated or reordered packets."""

from __future__ import annotations

from collections.abc import Iterator, Mapping, Sequence
from random import Random
from typing import Annotated, Any, Literal

from msgspec import UNSET, Meta, UnsetType

from weaklink.harness.base.durations import MS, Nanos, format_duration
from weaklink.harness.base.grudges import Grudge, describe_grudge, find_two_sides, split_grudge
from weaklink.harness.base.options import Duration, OptionCode, OptionError, Probability
from weaklink.harness.base.suggestions import find_suggestion
from weaklink.harness.contracts.nemesis import (
    CLIENTS,
    CUT,
    DELAY,
    ROLE_TARGETS,
    TRIGGER_NODE,
    Action,
    ActionResult,
    ClusterView,
    DirectedLink,
    DropLinks,
    HealLinks,
    ShapeLinks,
)
from weaklink.harness.history.node_state import NodeId
from weaklink.harness.history.op import Op
from weaklink.nemesis import fault_report, target
from weaklink.nemesis.options import FaultDefinition, FaultOptions, NodeTargets

PARTITION_SHAPES = ("majorities-ring", "bridge", "one-way")


class LinkNemesis:
    """A fault that is one action on links, tagged with its package name."""

    kind: str
    required_operations: frozenset[str] = frozenset()

    def __init__(self) -> None:
        self._is_active = False
        self._targets: tuple[NodeId, ...] = ()
        self._description = self._skip_reason = ""
        self._blocked: Mapping[NodeId, Sequence[NodeId]] = {}
        self._groups: Sequence[tuple[NodeId, ...]] = ()

    def plan_actions(self, op: Op, view: ClusterView, rng: Random) -> Sequence[Action]:
        """Return the action that starts or heals the fault, or none if it does not apply."""
        tag = fault_report.get_package_name(op)
        if op.f.startswith("stop"):
            return [HealLinks(tag)] if self._is_active else []
        if self._is_active:
            self._skip_reason = f"the previous {self.kind} fault is still active"
            return []
        self._skip_reason = _explain_no_links(op.value.get("targets"), view)
        return self._plan_start(op, tag, view, rng)

    def _plan_start(self, op: Op, tag: str, view: ClusterView, rng: Random) -> Sequence[Action]:
        """Return the action that starts this network fault, or nothing if it selects no link.

        `tag` labels the action, so that the fault can be healed later.
        """
        raise NotImplementedError

    def _resolve_links(
        self, links: Sequence[DirectedLink], view: ClusterView, rng: Random
    ) -> tuple[DirectedLink, ...]:
        """Replace each role in `links` with one node. Return no links if a role has no node."""
        names = list(dict.fromkeys(end for link in links for end in link))
        roles = [name for name in names if name in ROLE_TARGETS]
        if not roles:
            return tuple(links)
        named_nodes = [name for name in names if target.is_node_name(name)]
        groups = target.resolve_groups([named_nodes, *([role] for role in roles)], view, rng)
        if not groups:
            self._skip_reason = target.explain_no_match(names)
            return ()
        node_of = {role: nodes[0] for role, nodes in zip(roles, groups[1:], strict=True)}
        return tuple((node_of.get(source, source), node_of.get(end, end)) for source, end in links)

    def complete_op(self, op: Op, actions: Sequence[Action], results: Sequence[ActionResult]) -> Op:
        """Return the history entry that completes the network fault operation `op`.

        `results` are the outcomes of the operation's `actions`. If the operation started the fault,
        the entry names the affected links. If the operation healed the fault, the entry counts the
        affected messages.
        """
        applied = any(result.applied for result in results)
        if op.f.startswith("stop"):
            if applied:
                self._is_active = False
            targets = self._targets if results else ()
            return fault_report.complete_stop(op, self.kind, results, targets=targets)

        if applied:
            self._is_active = True
        return fault_report.complete_start(
            op,
            self.kind,
            results,
            targets=self._targets,
            description=self._description,
            skip_reason=self._skip_reason,
            blocked=self._blocked,
            groups=self._groups,
            max_link_delay=_find_max_link_delay(actions),
        )


def _find_max_link_delay(actions: Sequence[Action]) -> Nanos | None:
    """Return the longest delay that a fault adds between nodes, or None if there is no bound."""
    match actions:
        case [DropLinks() | ShapeLinks() as fault] if all(CLIENTS in link for link in fault.links):
            return 0
        case [ShapeLinks() as shape] if not shape.loss and not shape.reorder:
            return shape.delay + shape.jitter
    return None


def _explain_no_links(spec: Any, view: ClusterView) -> str:
    has_groups = target.is_symbolic_group(spec) or target.has_form(spec, target.GROUPS)
    if spec in ROLE_TARGETS or spec == "primaries" or has_groups:
        return target.explain_no_match(spec)
    if len(view.nodes) == 1:
        return f"1 node is too few for {spec}"
    return f"{len(view.nodes)} nodes are too few for {spec}"


class PartitionNemesis(LinkNemesis):
    """Partitions the network according to a grudge, or cuts exactly the given `links`.

    With `clients`, the isolated side is also cut off from the clients. With the `direction`
    "inbound" or "outbound", only the messages to or from that side are dropped.
    """

    kind = "partition"
    required_actions: frozenset[type] = frozenset({DropLinks, HealLinks})
    disturbs = frozenset({CUT})

    def __init__(
        self, *, clients: bool = False, links: Sequence[DirectedLink] = (), direction: str = "both"
    ) -> None:
        super().__init__()
        self._clients = clients
        self._links = tuple(links)
        self._direction = direction

    def _plan_start(self, op: Op, tag: str, view: ClusterView, rng: Random) -> Sequence[Action]:
        """Return the action that cuts the partition's links, or nothing if there are none.

        `tag` labels the action, so that the partition can be healed later.
        """
        if self._links:
            links = self._resolve_links(self._links, view, rng)
            pairs = dict.fromkeys(" - ".join(sorted(link)) for link in links)
            self._targets = ()
            self._description = ", ".join(pairs)
            return [DropLinks(tag, links)] if links else []
        if target.has_form(op.value["targets"], target.GROUPS):
            return self._plan_groups(target.list_groups(op.value["targets"]), tag, view, rng)

        grudge, isolated = _build_grudge(op.value["targets"], view, rng)
        if self._direction == "inbound":
            grudge = {node: grudge[node] for node in grudge if node in isolated}
        elif self._direction == "outbound":
            grudge = {node: grudge[node] for node in grudge if node not in isolated}
        links = grudge_to_links(grudge)
        if not links and self._clients and isolated:
            self._targets = isolated
            self._blocked = {}
            self._description = f"[{' '.join(isolated)}] | clients"
            return [DropLinks(tag, client_links(isolated))]
        if not links:
            return []
        all_nodes = (*view.nodes, *view.managers)
        self._targets = isolated
        self._description = describe_grudge(grudge, all_nodes)
        self._blocked = {} if find_two_sides(grudge, all_nodes) else grudge
        if self._clients and isolated:
            links += client_links(isolated)
            self._description += ", clients too"
        return [DropLinks(tag, links)]

    def _plan_groups(
        self, entries: Sequence[Sequence[str]], tag: str, view: ClusterView, rng: Random
    ) -> Sequence[Action]:
        """Return the action that cuts all links between groups, or nothing if a group is empty."""
        groups = target.resolve_groups(entries, view, rng)
        if not groups or not all(groups):
            return []
        grudge = split_grudge(*groups)
        largest = max(groups, key=lambda group: len(set(group) & set(view.nodes)))
        self._groups = groups
        self._targets = tuple(sorted(grudge.keys() - set(largest)))
        self._description = " | ".join(f"[{' '.join(group)}]" for group in groups)
        if ungrouped := [node for node in (*view.nodes, *view.managers) if node not in grudge]:
            self._description += f", all still connected to {' '.join(ungrouped)}"
        return [DropLinks(tag, grudge_to_links(grudge))]


def cuts_any_link(
    spec: Any, nodes: Sequence[NodeId], managers: Sequence[NodeId], *, clients: bool = False
) -> bool:
    """Return whether a partition with the target `spec` and the option `clients` cuts any link.

    All nodes are assumed to be up, and a role such as `leader` is assumed to select one node.
    """
    all_nodes = frozenset((*nodes, *managers))
    view = ClusterView(tuple(nodes), tuple(managers), all_nodes, frozenset(), {})
    if target.has_form(spec, target.GROUPS):
        names = [name for _, name in target.names_with_paths(spec)]
        return "all" not in names and len(names) <= len(all_nodes)
    if target.is_symbolic_group(spec):
        return clients or ("all" not in spec and len(spec) < len(all_nodes))
    is_role = spec in (*ROLE_TARGETS, "primaries", TRIGGER_NODE)
    grudge, isolated = _build_grudge("one" if is_role else spec, view, Random(0))
    return bool(grudge_to_links(grudge) or (clients and isolated))


def _build_grudge(
    spec: Any, view: ClusterView, rng: Random
) -> tuple[Mapping[NodeId, Sequence[NodeId]], tuple[NodeId, ...]]:
    """Return `(grudge, isolated nodes)` for a partition with the target `spec`.

    A grudge maps each node to the nodes whose messages it drops. Ring and bridge partitions isolate
    no node.
    """
    if isinstance(spec, dict):
        return {node: tuple(blocked) for node, blocked in spec.items()}, tuple(sorted(spec))
    all_nodes = (*view.nodes, *view.managers)
    if spec == "majorities-ring":
        return majorities_ring_grudge(view.nodes, rng), ()
    if spec == "bridge":
        return bridge_grudge(view.nodes, rng), ()
    if spec == "one-way":
        node = rng.choice(view.nodes)
        return one_way_grudge(node, [other for other in all_nodes if other != node], rng), (node,)
    if spec == "primaries":
        return _isolate_each(target.resolve_nodes(spec, view, rng), all_nodes)
    if spec == "majority":
        spec = "minority"  # The same partition, named after its other side.
    inside = target.resolve_nodes(spec, view, rng)
    outside = [node for node in all_nodes if node not in inside]
    if not inside or not outside:
        return {}, inside
    return split_grudge(inside, outside), inside


def _isolate_each(
    nodes: Sequence[NodeId], all_nodes: Sequence[NodeId]
) -> tuple[Mapping[NodeId, Sequence[NodeId]], tuple[NodeId, ...]]:
    """Return `(grudge, nodes)` for a partition that cuts each of `nodes` off from all others.

    A grudge maps each node to the nodes whose messages it drops.
    """
    blocked: dict[NodeId, set[NodeId]] = {node: set() for node in all_nodes}
    for node in nodes:
        for other in all_nodes:
            if other != node:
                blocked[node].add(other)
                blocked[other].add(node)
    return {node: tuple(sorted(blocked[node])) for node in all_nodes if blocked[node]}, tuple(nodes)


class PacketNemesis(LinkNemesis):
    """Applies packet faults to the given `links`, or else to all links of the targets.

    `effects` are the keyword arguments of `ShapeLinks`. With `clients`, the links between the
    targets and the clients are affected too.
    """

    kind = "packet"
    required_actions: frozenset[type] = frozenset({ShapeLinks, HealLinks})

    def __init__(
        self,
        effects: Mapping[str, Any],
        *,
        links: Sequence[DirectedLink] = (),
        clients: bool = True,
    ) -> None:
        super().__init__()
        self._effects = effects
        self._links = tuple(links)
        self._clients = clients
        effect_names = {
            DELAY if name == "jitter" else name for name, amount in effects.items() if amount
        }
        self.disturbs = frozenset(effect_names)

    def _plan_start(self, op: Op, tag: str, view: ClusterView, rng: Random) -> Sequence[Action]:
        """Return the action that applies the packet faults, or nothing if no link is selected.

        `tag` labels the action, so that the fault can be healed later.
        """
        nodes: tuple[NodeId, ...] = ()
        links: Sequence[DirectedLink] = self._resolve_links(self._links, view, rng)
        if not self._links:
            nodes, _ = target.select_nodes(op, view, rng)
            links = self._incident_links(nodes, view)
        if not links:
            return []
        scope = " ".join(nodes) or ", ".join(
            f"{source} to {destination}" for source, destination in links
        )
        self._targets = nodes
        self._description = f"{scope}: {describe_effects(self._effects)}"
        return [ShapeLinks(tag, tuple(links), **self._effects)]

    def _incident_links(self, nodes: Sequence[NodeId], view: ClusterView) -> list[DirectedLink]:
        """Return all links to and from `nodes`, in a deterministic order."""
        endpoints = [*view.nodes, *view.managers]
        if self._clients:
            endpoints.append(CLIENTS)
        links: dict[DirectedLink, None] = {}
        for node in nodes:
            for endpoint in endpoints:
                if endpoint != node:
                    links[(node, endpoint)] = None
                    links[(endpoint, node)] = None
        return list(links)


def describe_effects(effects: Mapping[str, Any]) -> str:
    """Describe packet effects for a report, such as "delay 50 ms ± 10 ms, loss 10%"."""
    parts = []
    delay = effects.get("delay", 0)
    jitter = effects.get("jitter", 0)
    if jitter:
        parts.append(f"delay {format_duration(delay)} ± {format_duration(jitter)}")
    elif delay:
        parts.append(f"delay {format_duration(delay)}")
    parts += [
        f"{name} {effects[name]:.0%}"
        for name in ("loss", "duplicate", "reorder")
        if effects.get(name)
    ]
    if effects.get("late"):
        parts.append(f"up to {format_duration(effects['late'])} late")
    return ", ".join(parts)


class LinkFaultOptions(FaultOptions):
    """Options of a fault that affects network links.

    Attributes:
        links: The links to affect, in both directions, as pairs of nodes, services or `clients`.
            `partition` and `packet` also accept roles. Cannot be combined with `targets` or
            `clients`.
        clients: Whether the links between the targets and the clients are affected too. The
            default is false for `partition`, and true for the other faults.
    """

    links: Annotated[list[tuple[str, str]], Meta(min_length=1)] | UnsetType = UNSET
    clients: bool | UnsetType = UNSET

    def directed_links(self) -> list[DirectedLink]:
        """Return both directions of each pair in `links`, without duplicates."""
        links = []
        for first, second in self.links or ():
            links += [(first, second), (second, first)]
        return list(dict.fromkeys(links))

    def _check_links(self, targets: object, roles: Sequence[str] = ()) -> Iterator[OptionError]:
        """Yield an error for each invalid pair of nodes in the fault's `links` option.

        `targets` is the value of the fault's `targets` option. Setting `links` together with
        `targets` or `clients` is also an error. `roles` may stand for nodes.
        """
        if self.links is UNSET:
            return
        if targets is not UNSET or self.clients is not UNSET:
            message = "cannot be combined with `targets` or `clients`"
            yield OptionError(("links",), message, OptionCode.CONFLICT)
        for first, second in self.links:
            words = (CLIENTS, *roles)
            if unknown := [
                end for end in (first, second) if not (target.is_node_name(end) or end in words)
            ]:
                message = f"expected two nodes such as [n1, n2], got [{first}, {second}]"
                if suggestion := find_suggestion(unknown[0], words):
                    message += f"; {suggestion.question}"
                elif roles:
                    message += ". An end may also be `clients`, or a role such as `leader`"
                yield OptionError(("links",), message, OptionCode.UNKNOWN_NAME)
            elif first == second:
                yield OptionError(("links",), f"{first} has no link to itself")

    def _links_or_targets(self, targets: object) -> Any:
        if self.links is not UNSET:
            return ", ".join(f"{first} - {second}" for first, second in self.links)
        return super().effective_targets() if targets is UNSET else targets


_PartitionTarget = str | list[str] | dict[str, list[str]]


class PartitionOptions(LinkFaultOptions):
    """Partition the network.

    Attributes:
        targets: The nodes to isolate, as for other faults; a shape (`majorities-ring`, `bridge`,
            `one-way`); or a grudge, which maps each node to the nodes whose messages it drops.
            `{together: [n1, n2]}` isolates several nodes as one group, and `{one_of: [...]}` picks
            one entry for each injection.
        groups: The groups into which the network splits, such as `[[n1, n2], [n3, n4], [n5]]` or
            `[[leader, follower], [others]]`. A node that is in no group keeps all its links.
            Cannot be combined with `targets`, `links` or `clients`.
        direction: With `inbound`, only the messages from other nodes to the targets are dropped.
            With `outbound`, only those from the targets to other nodes are.
    """

    targets: str | list[_PartitionTarget] | dict[str, list[_PartitionTarget]] | UnsetType = UNSET
    groups: Annotated[list[str | list[str]], Meta(min_length=2)] | UnsetType = UNSET
    direction: Literal["both", "inbound", "outbound"] = "both"

    def find_errors(self) -> Iterator[OptionError]:
        """Yield an error for each invalid or conflicting option of a partition fault."""
        yield from super().find_errors()
        yield from self._check_links(self.targets, ROLE_TARGETS)
        if self.targets is not UNSET:
            yield from target.find_errors(self.targets, PARTITION_SHAPES)
        if self.groups is not UNSET:
            yield from target.find_group_errors(self.groups)
            if self.targets is not UNSET or self.links is not UNSET or self.clients:
                message = "cannot be combined with `targets`, `links` or `clients`"
                yield OptionError((target.GROUPS,), message, OptionCode.CONFLICT)
        if self.direction != "both" and (self.links or self.clients or not self._has_one_side()):
            message = (
                "requires `targets` that select the nodes to isolate, without `clients`. For a "
                "single link, write `targets: {n1: [n2]}` instead: n1 drops the messages from n2"
            )
            yield OptionError(("direction",), message, OptionCode.CONFLICT)

    def _has_one_side(self) -> bool:
        """Return whether each alternative target is exactly the side that will be isolated."""
        shapes = (*PARTITION_SHAPES, "majority", "primaries")
        return not any(
            isinstance(spec, dict) or target.split_service(spec)[1] in shapes
            for spec in target.list_alternatives(self.effective_targets())
        )

    def effective_targets(self) -> Any:
        """Return what the partition targets: its `groups`, its `links` as text, or its `targets`.

        If none is set, the target is the node that fired the trigger, or one random node.
        """
        if self.groups is not UNSET:
            return {target.GROUPS: self.groups}
        return self._links_or_targets(self.targets)


def partition_fault(options: PartitionOptions) -> FaultDefinition:
    """Define the `partition` fault, which cuts network links."""
    nemesis = PartitionNemesis(
        links=options.directed_links(), clients=bool(options.clients), direction=options.direction
    )
    return FaultDefinition(nemesis, "start-partition", "stop-partition")


class PacketOptions(LinkFaultOptions):
    """Delay, drop, duplicate or reorder messages. The default is a delay of 50 ms ± 10 ms.

    Attributes:
        targets: The nodes whose links are affected, as for other faults.
        delay: The mean additional latency.
        jitter: The maximum random deviation from `delay`.
        loss: The probability that a message is dropped.
        duplicate: The probability that a message is delivered twice.
        duplicate_delay: The maximum time between a message and its duplicate.
        reorder: The probability that later messages may overtake a message.
    """

    targets: NodeTargets | UnsetType = UNSET
    delay: Duration | UnsetType = UNSET
    jitter: Duration | UnsetType = UNSET
    loss: Probability | UnsetType = UNSET
    duplicate: Probability | UnsetType = UNSET
    duplicate_delay: Duration | UnsetType = UNSET
    reorder: Probability | UnsetType = UNSET

    def find_errors(self) -> Iterator[OptionError]:
        """Yield an error for each invalid or conflicting option of a packet fault."""
        yield from super().find_errors()
        yield from self._check_links(self.targets, ROLE_TARGETS)
        if self.targets is not UNSET:
            yield from target.find_errors(self.targets)
        if self.duplicate_delay is not UNSET and not self.duplicate:
            yield OptionError(("duplicate_delay",), "requires `duplicate`", OptionCode.MISSING_KEY)
        shape = self.link_shape()
        if not any(shape.values()):
            message = "the fault has no effect, because all its values are zero"
            yield OptionError((next(iter(shape)),), message)
        if 0 < (self.delay or 0) + (self.jitter or 0) < MS:
            name = "delay" if self.delay else "jitter"
            yield OptionError((name,), "expected at least 1ms", OptionCode.OUT_OF_RANGE)

    def effective_targets(self) -> Any:
        """Return what the fault targets: its `links` as text, or else its `targets` option.

        If neither is set, the target is the node that fired the trigger, or one random node.
        """
        return self._links_or_targets(self.targets)

    def link_shape(self) -> dict[str, float]:
        """Return the configured packet effects, as keyword arguments for `ShapeLinks`.

        If none is configured, return a delay of 50 ms with 10 ms of jitter.
        """
        fields = {
            "delay": self.delay,
            "jitter": self.jitter,
            "late": self.duplicate_delay,
            "loss": self.loss,
            "duplicate": self.duplicate,
            "reorder": self.reorder,
        }
        given = {name: value for name, value in fields.items() if value is not UNSET}
        return given or {"delay": 50 * MS, "jitter": 10 * MS}


def packet_fault(options: PacketOptions) -> FaultDefinition:
    """Define the `packet` fault, which delays, drops, duplicates or reorders messages."""
    links = options.directed_links()
    clients = options.clients is not False
    nemesis = PacketNemesis(options.link_shape(), links=links, clients=clients)
    return FaultDefinition(nemesis, "start-packet", "stop-packet")


# Grudges. The shapes are those of `jepsen.nemesis`. Unless they are targeted, managers join the
# larger side of a split, and keep all their links in a ring or a bridge.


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


def grudge_to_links(grudge: Mapping[NodeId, Sequence[NodeId]]) -> tuple[DirectedLink, ...]:
    """Return the `(source, destination)` links that `grudge` cuts."""
    return tuple((source, node) for node in sorted(grudge) for source in grudge[node])


def client_links(nodes: Sequence[NodeId]) -> tuple[DirectedLink, ...]:
    """Return the links between the clients and `nodes`, in both directions."""
    return tuple(link for node in nodes for link in ((CLIENTS, node), (node, CLIENTS)))
