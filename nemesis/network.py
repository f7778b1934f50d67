"""Faults of links: partition, and packet (slow, lossy, doubling or reordering links)."""

from __future__ import annotations

from collections.abc import Iterator, Mapping, Sequence
from random import Random
from typing import Annotated, Any

from msgspec import UNSET, Meta, UnsetType

from weaklink.harness.base.durations import MS, show
from weaklink.harness.base.options import Duration, OptionCode, OptionError, Probability
from weaklink.harness.contracts.nemesis import (
    CLIENTS,
    CUT,
    DELAY,
    ROLES,
    TRIGGER_NODE,
    Action,
    Cut,
    Link,
    Mend,
    Outcome,
    Shape,
    View,
)
from weaklink.harness.history.node_state import NodeId
from weaklink.harness.history.op import Op
from weaklink.nemesis import completion, target
from weaklink.nemesis.options import Fault, FaultOptions, NodeTargets

SHAPES = ("majorities-ring", "bridge", "one-way")


class _Tagged:
    """A fault that is one Cut or Shape under its package's tag.

    What it remembers between start and end is whether its tag is in force, and whom it hit.
    """

    kind: str
    asks: frozenset[str] = frozenset()

    def __init__(self) -> None:
        self._in_force = False
        self._targets: tuple[NodeId, ...] = ()
        self._shape = self._why = ""
        self._blocked: Mapping[NodeId, Sequence[NodeId]] = {}

    def plan(self, op: Op, view: View, rng: Random) -> Sequence[Action]:
        """One Cut or Shape; nothing where nobody has the role; at the end one Mend."""
        tag = completion.package_of(op)
        if op.f.startswith("stop"):
            return [Mend(tag)] if self._in_force else []
        if self._in_force:
            self._why = f"the last {self.kind} is still in force"
            return []
        self._why = _why_not(op.value.get("targets"), view)
        return self._begin(op, tag, view, rng)

    def _begin(self, op: Op, tag: str, view: View, rng: Random) -> Sequence[Action]:
        raise NotImplementedError

    def done(self, op: Op, actions: Sequence[Action], outcomes: Sequence[Outcome]) -> Op:
        """Installed, in words; healed, with the count of what was dropped or disturbed."""
        done = any(outcome.done for outcome in outcomes)
        if op.f.startswith("stop"):
            self._in_force = self._in_force and not done
            targets = self._targets if outcomes else ()
            return completion.ended(op, self.kind, outcomes, targets=targets)
        self._in_force = self._in_force or done
        return completion.started(
            op,
            self.kind,
            outcomes,
            targets=self._targets,
            shape=self._shape,
            why=self._why,
            blocked=self._blocked,
        )


def _why_not(spec: Any, view: View) -> str:
    """Why a well-formed target names no link."""
    if spec in ROLES or spec == "primaries" or target.has_words(spec):
        return target.nobody(spec)
    n = len(view.nodes)
    return f"{n} node{'s are' if n != 1 else ' is'} too few for {spec}"


class Partition(_Tagged):
    """start-partition cuts links by a grudge; stop-partition mends them. With `clients` the
    isolated side (the smaller one) loses its links with the clients too. With `links` only those
    are cut."""

    kind = "partition"
    needs: frozenset[type] = frozenset({Cut, Mend})
    disturbs = frozenset({CUT})

    def __init__(self, *, clients: bool = False, links: Sequence[Link] = ()) -> None:
        super().__init__()
        self._clients, self._links = clients, tuple(links)

    def _begin(self, op: Op, tag: str, view: View, rng: Random) -> Sequence[Action]:
        if self._links:
            pairs = dict.fromkeys(" - ".join(sorted(link)) for link in self._links)
            self._targets, self._shape = (), ", ".join(pairs)
            return [Cut(tag, self._links)]
        refusals, isolated = _grudge(op.value["targets"], view, rng)
        links = links_of(refusals)
        if not links:
            return []
        everyone = (*view.nodes, *view.managers)
        self._targets, self._shape = isolated, words(refusals, everyone)
        self._blocked = {} if _two_sides(refusals, everyone) else refusals
        if self._clients and isolated:
            links += client_links(isolated)
            self._shape += ", clients too"
        return [Cut(tag, links)]


def is_cut(spec: Any, nodes: Sequence[NodeId], managers: Sequence[NodeId]) -> bool:
    """Whether a partition with this target cuts any link while all nodes are up; a role counts as
    one node."""
    everyone = frozenset((*nodes, *managers))
    view = View(tuple(nodes), tuple(managers), everyone, frozenset(), {})
    if target.has_words(spec):
        return "all" not in spec and len(spec) < len(everyone)
    is_role = spec in (*ROLES, "primaries", TRIGGER_NODE)
    refusals, _ = _grudge("one" if is_role else spec, view, Random(0))
    return bool(links_of(refusals))


def _grudge(
    spec: Any, view: View, rng: Random
) -> tuple[Mapping[NodeId, Sequence[NodeId]], tuple[NodeId, ...]]:
    """The grudge of a drawn target, and the nodes of its smaller side."""
    if isinstance(spec, dict):
        return {node: tuple(refused) for node, refused in spec.items()}, tuple(sorted(spec))
    everyone = (*view.nodes, *view.managers)
    if spec == "majorities-ring":
        return majorities_ring(view.nodes, rng), ()
    if spec == "bridge":
        return bridge(view.nodes, rng), ()
    if spec == "one-way":
        node = rng.choice(view.nodes)
        return one_way(node, [n for n in everyone if n != node], rng), (node,)
    if spec == "primaries":
        return _each_alone(target.nodes_of(spec, view, rng), everyone)
    if spec == "majority":
        spec = "minority"  # the same cut, named from its larger side
    inside = target.nodes_of(spec, view, rng)
    outside = [node for node in everyone if node not in inside]
    return (split(inside, outside) if inside and outside else {}), inside


def _each_alone(
    nodes: Sequence[NodeId], everyone: Sequence[NodeId]
) -> tuple[Mapping[NodeId, Sequence[NodeId]], tuple[NodeId, ...]]:
    """A grudge that cuts each of these nodes off from all others, also from one another."""
    refused: dict[NodeId, set[NodeId]] = {node: set() for node in everyone}
    for node in nodes:
        for other in everyone:
            if other != node:
                refused[node].add(other)
                refused[other].add(node)
    return {n: tuple(sorted(refused[n])) for n in everyone if refused[n]}, tuple(nodes)


class Packet(_Tagged):
    """start-packet disturbs links by a Shape; stop-packet mends them. The links are those named,
    or else all to and from the targets."""

    kind = "packet"
    needs: frozenset[type] = frozenset({Shape, Mend})

    def __init__(
        self, behaviour: Mapping[str, Any], *, links: Sequence[Link] = (), clients: bool = True
    ) -> None:
        super().__init__()
        self._behaviour, self._links, self._clients = behaviour, tuple(links), clients
        deeds = {DELAY if name == "jitter" else name for name, much in behaviour.items() if much}
        self.disturbs = frozenset(deeds)

    def _begin(self, op: Op, tag: str, view: View, rng: Random) -> Sequence[Action]:
        nodes: tuple[NodeId, ...] = ()
        links: Sequence[Link] = self._links
        if not links:
            nodes, _ = target.aim(op, view, rng)
            links = self._around(nodes, view)
        if not links:
            return []
        where = " ".join(nodes) or ", ".join(f"{a} to {b}" for a, b in links)
        self._targets, self._shape = nodes, f"{where}: {_words(self._behaviour)}"
        return [Shape(tag, tuple(links), **self._behaviour)]

    def _around(self, nodes: Sequence[NodeId], view: View) -> list[Link]:
        """All links to and from these nodes, in a fixed order."""
        ends = [*view.nodes, *view.managers, *([CLIENTS] if self._clients else [])]
        links: dict[Link, None] = {}
        for node in nodes:
            for end in ends:
                if end != node:
                    links[(node, end)] = None
                    links[(end, node)] = None
        return list(links)


def _words(behaviour: Mapping[str, Any]) -> str:
    """A behaviour as people write it: "delay 50 ms ± 10 ms, loss 10 %"."""
    parts = []
    delay, jitter = behaviour.get("delay", 0), behaviour.get("jitter", 0)
    if delay or jitter:
        parts.append(f"delay {show(delay)}" + (f" ± {show(jitter)}" if jitter else ""))
    parts += [
        f"{n} {behaviour[n]:.0%}" for n in ("loss", "duplicate", "reorder") if behaviour.get(n)
    ]
    parts += [f"up to {show(behaviour['late'])} late"] if behaviour.get("late") else []
    return ", ".join(parts)


class LinkFaultOptions(FaultOptions):
    """Options of a fault that affects network links.

    Attributes:
        links: The links to affect, in both directions, as pairs of nodes, services or `clients`.
            Cannot be combined with `targets` or `clients`.
        clients: Whether the links between the targets and the clients are affected too. The
            default is false for `partition` and true for `packet`.
    """

    links: Annotated[list[tuple[str, str]], Meta(min_length=1)] | UnsetType = UNSET
    clients: bool | UnsetType = UNSET

    def directed_links(self) -> list[Link]:
        """Return both directions of each pair in `links`, without duplicates."""
        return [*dict.fromkeys(link for a, b in self.links or () for link in ((a, b), (b, a)))]

    def _check_links(self, targets: object) -> Iterator[OptionError]:
        if self.links is UNSET:
            return
        if targets is not UNSET or self.clients is not UNSET:
            message = "cannot be combined with `targets` or `clients`"
            yield OptionError(("links",), message, OptionCode.CONFLICT)
        for a, b in self.links:
            if not all(target.is_node(end) or end == CLIENTS for end in (a, b)):
                message = f"expected two nodes such as [n1, n2], got [{a}, {b}]"
                yield OptionError(("links",), message, OptionCode.UNKNOWN_NAME)
            elif a == b:
                yield OptionError(("links",), f"{a} has no link to itself")

    def _links_or(self, targets: object) -> Any:
        if self.links is not UNSET:
            return ", ".join(f"{a} - {b}" for a, b in self.links)
        return super().effective_targets() if targets is UNSET else targets


class PartitionOptions(LinkFaultOptions):
    """Partition the network.

    Attributes:
        targets: The nodes to isolate, as for other faults; a shape (`majorities-ring`, `bridge`,
            `one-way`); or a grudge, which maps each node to the nodes whose messages it drops.
            Each injection picks one entry of a list.
    """

    targets: (
        str | dict[str, list[str]] | list[str | list[str] | dict[str, list[str]]] | UnsetType
    ) = UNSET

    def find_errors(self) -> Iterator[OptionError]:
        yield from super().find_errors()
        yield from self._check_links(self.targets)
        if self.targets is not UNSET:
            yield from target.find_errors(self.targets, SHAPES)

    def effective_targets(self) -> Any:
        return self._links_or(self.targets)


def partition_fault(options: PartitionOptions) -> Fault:
    nemesis = Partition(links=options.directed_links(), clients=bool(options.clients))
    return Fault(nemesis, "start-partition", "stop-partition")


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
        yield from super().find_errors()
        yield from self._check_links(self.targets)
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
        return self._links_or(self.targets)

    def link_shape(self) -> dict[str, float]:
        """Return the keyword arguments of the `Shape` action."""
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


def packet_fault(options: PacketOptions) -> Fault:
    links, clients = options.directed_links(), options.clients is not False
    nemesis = Packet(options.link_shape(), links=links, clients=clients)
    return Fault(nemesis, "start-packet", "stop-packet")


# Grudges
#
# Shapes are Jepsen's (jepsen.nemesis). Managers stand with the larger side of a split, and keep all
# their links in a ring or a bridge, unless they are the target.

Grudge = dict[NodeId, tuple[NodeId, ...]]  # node: nodes it refuses to hear


def split(left: Sequence[NodeId], right: Sequence[NodeId]) -> Grudge:
    """The grudge in which neither side hears the other."""
    return {
        **{node: tuple(right) for node in left},
        **{node: tuple(left) for node in right},
    }


def one_way(node: NodeId, others: Sequence[NodeId], rng: Random) -> Grudge:
    """The node hears nobody, or nobody hears the node."""
    if rng.random() < 0.5:
        return {node: tuple(others)}
    return dict.fromkeys(others, (node,))


def bridge(nodes: Sequence[NodeId], rng: Random) -> Grudge:
    """Two halves that do not hear one another, and one node that hears both."""
    order = rng.sample(nodes, len(nodes))
    half = len(order) // 2
    return split(sorted(order[:half]), sorted(order[half + 1 :]))


def majorities_ring(nodes: Sequence[NodeId], rng: Random) -> Grudge:
    """Each node hears a majority, itself included, and no two hear the same one."""
    order = rng.sample(nodes, len(nodes))
    n = len(order)
    size = n // 2 + 1
    grudge: Grudge = {}
    for i, node in enumerate(order):
        seen = {order[(i - size // 2 + j) % n] for j in range(size)}
        grudge[node] = tuple(other for other in sorted(order) if other not in seen)
    return grudge


def links_of(grudge: Mapping[NodeId, Sequence[NodeId]]) -> tuple[Link, ...]:
    """The directed links that a grudge cuts: from whom is refused to who refuses."""
    return tuple((source, node) for node in sorted(grudge) for source in grudge[node])


def client_links(nodes: Sequence[NodeId]) -> tuple[Link, ...]:
    """The links between the clients and these nodes, in both directions."""
    return tuple(link for node in nodes for link in ((CLIENTS, node), (node, CLIENTS)))


def _two_sides(
    grudge: Mapping[NodeId, Sequence[NodeId]], everyone: Sequence[NodeId]
) -> list[list[NodeId]]:
    """Return the smaller and the larger side of a complete partition, or [] for any other."""
    for node in sorted(grudge):
        far = sorted(grudge[node])
        near = [n for n in everyone if n not in far]
        if grudge == split(near, far) or grudge == split(far, near):
            return sorted((near, far), key=len)
    return []


def words(grudge: Mapping[NodeId, Sequence[NodeId]], everyone: Sequence[NodeId]) -> str:
    """A grudge as people write it: "[n1] | [n2 n3]", or who does not hear whom.

    >>> words(split(["n1"], ["n2", "n3"]), ["n1", "n2", "n3"])
    '[n1] | [n2 n3]'
    >>> words({"n1": ("n2",)}, ["n1", "n2", "n3"])
    'n1 hears no n2'
    """
    if sides := _two_sides(grudge, everyone):
        return " | ".join(f"[{' '.join(side)}]" for side in sides)
    return ", ".join(f"{node} hears no {' '.join(grudge[node])}" for node in sorted(grudge))
