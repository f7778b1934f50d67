"""The type of a fault's target, and the only code that knows how targets are written.

A `TargetName` is one word, such as `n1` or `db.leader`. A `Target` combines names into what one
injection affects. A fault has a sequence of targets, of which each injection picks one.

Plans and histories hold plain data. `parse_targets` and `dump_targets` convert a plan's form, and
`decode_target` and `Target.encode` convert that of a history.
"""

from __future__ import annotations

import re
from collections.abc import Callable, Iterable, Mapping, Sequence
from dataclasses import dataclass, field
from enum import Enum, auto
from functools import lru_cache
from itertools import product
from typing import Any

from msgspec import Struct

from weaklink.harness.base.options import OptionCode, OptionError, OptionPath, describe_value
from weaklink.harness.history.node_state import NodeId
from weaklink.nemesis.actions import CLIENTS, COUNT_TARGETS, ROLE_TARGETS, TRIGGER_NODE

TARGET_KEYS = ("targets", "groups", "links")
ONE_OF = "one_of"
TOGETHER = "together"
OTHERS = "others"
SOME_OTHERS = "some-others"
RELATIVE_TARGETS = (OTHERS, SOME_OTHERS)  # In an episode, these depend on its first fault.
BUSIEST = "busiest"
RANKS = (BUSIEST, "second-node", "third-node")  # In an episode, these stand in for roles.
PARTITION_SHAPES = ("majorities-ring", "bridge", "one-way")
_NODE_NAME = re.compile(r"[a-z][\w-]*?(?<!\d)(0|[1-9]\d*)")
_REFERENCE = re.compile(r"nodes\(([\w-]+)\)")

NodesByName = Mapping[str, Sequence[NodeId]]


class NameKind(Enum):
    """What a word in a target stands for."""

    NODE = auto()
    ROLE = auto()  # One holder of the role.
    RANK = auto()  # A node that an episode chooses by its traffic.
    COUNT = auto()  # A number of random nodes.
    PRIMARIES = auto()  # All nodes that claim to be leader or head, in any epoch.
    OTHERS = auto()  # In `groups`, all nodes that no other name selects.
    CLIENTS = auto()
    TRIGGER_NODE = auto()
    REFERENCE = auto()  # The nodes of the fault that has a certain label.
    SHAPE = auto()
    UNKNOWN = auto()  # A mistake, or a service that the parser was not told about.


KIND_BY_KEYWORD = {
    **dict.fromkeys(ROLE_TARGETS, NameKind.ROLE),
    **dict.fromkeys(RANKS, NameKind.RANK),
    **dict.fromkeys(COUNT_TARGETS, NameKind.COUNT),
    **dict.fromkeys(PARTITION_SHAPES, NameKind.SHAPE),
    "primaries": NameKind.PRIMARIES,
    OTHERS: NameKind.OTHERS,
    CLIENTS: NameKind.CLIENTS,
    TRIGGER_NODE: NameKind.TRIGGER_NODE,
}


@dataclass(frozen=True, slots=True)
class TargetName:
    """One word of a target.

    Attributes:
        kind: What the word stands for.
        word: The node, the keyword, or the label of a reference.
        service: The service among whose nodes it selects, or "".
        path: Where it was written, within the options of its fault or trigger.
    """

    kind: NameKind
    word: str
    service: str = ""
    path: OptionPath = field(default=(), compare=False, repr=False)

    def __str__(self) -> str:
        if self.kind is NameKind.REFERENCE:
            return f"nodes({self.word})"
        return f"{self.service}.{self.word}" if self.service else self.word


TargetNames = tuple[TargetName, ...]
Substitution = Callable[[TargetName], Iterable[TargetName]]


class NodeSetTarget(Struct, frozen=True):
    """Nodes that are affected together. A user's fault has no names, because it picks its own."""

    names: TargetNames

    @property
    def only_name(self) -> TargetName | None:
        """The name, if there is exactly one."""
        return self.names[0] if len(self.names) == 1 else None

    def substitute(self, replace: Substitution) -> NodeSetTarget:
        """Return a copy in which each name is replaced with any number of others."""
        return NodeSetTarget(_substitute(self.names, replace))

    def encode(self) -> str | list[str]:
        """Return the form that a history has."""
        words = list(map(str, self.names))
        return words if len(words) > 1 else "".join(words)


class ShapeTarget(Struct, frozen=True):
    """The links of one of the `PARTITION_SHAPES`."""

    name: TargetName

    @property
    def names(self) -> TargetNames:
        """The name of the shape."""
        return (self.name,)

    def substitute(self, replace: Substitution) -> Target:
        """Return the target that results from replacing the name."""
        return _combine_names(_substitute(self.names, replace))

    def encode(self) -> str:
        """Return the form that a history has."""
        return str(self.name)


class GrudgeTarget(Struct, frozen=True):
    """The links to some nodes, each from its own senders."""

    senders: Mapping[TargetName, TargetNames]

    @property
    def names(self) -> TargetNames:
        """The receivers and the senders."""
        return tuple(name for node, senders in self.senders.items() for name in (node, *senders))

    def substitute(self, replace: Substitution) -> GrudgeTarget:
        """Return a copy in which each name is replaced with any number of others."""
        grudge: dict[TargetName, TargetNames] = {}
        for name, senders in self.senders.items():
            for node in replace(name):
                grudge[node] = grudge.get(node, ()) + _substitute(senders, replace)
        return GrudgeTarget(grudge)

    def encode(self) -> dict[str, list[str]]:
        """Return the form that a history has."""
        return {str(node): list(map(str, senders)) for node, senders in self.senders.items()}


class GroupsTarget(Struct, frozen=True):
    """The links between different groups."""

    groups: tuple[TargetNames, ...]

    @property
    def names(self) -> TargetNames:
        """The members of all groups."""
        return tuple(name for group in self.groups for name in group)

    def substitute(self, replace: Substitution) -> GroupsTarget:
        """Return a copy in which each name is replaced with any number of others."""
        return GroupsTarget(tuple(_substitute(group, replace) for group in self.groups))

    def encode(self) -> dict[str, list[list[str]]]:
        """Return the form that a history has."""
        return {"groups": [list(map(str, group)) for group in self.groups]}


class PairsTarget(Struct, frozen=True):
    """The links between the two ends of each pair."""

    pairs: tuple[tuple[TargetName, TargetName], ...]

    @property
    def names(self) -> TargetNames:
        """The ends of all pairs."""
        return tuple(end for pair in self.pairs for end in pair)

    def substitute(self, replace: Substitution) -> PairsTarget:
        """Return a copy with a pair for each combination of the replacements of two ends."""
        pairs: list[tuple[TargetName, TargetName]] = []
        for near, far in self.pairs:
            pairs += product(replace(near), replace(far))
        return PairsTarget(tuple(pairs))

    def encode(self) -> str:
        """Return the form that a history has."""
        return ", ".join(f"{near} - {far}" for near, far in self.pairs)


Target = NodeSetTarget | ShapeTarget | GrudgeTarget | GroupsTarget | PairsTarget


def _substitute(names: TargetNames, replace: Substitution) -> TargetNames:
    return tuple(new for name in names for new in replace(name))


def _combine_names(names: TargetNames) -> Target:
    if len(names) == 1 and names[0].kind is NameKind.SHAPE:
        return ShapeTarget(names[0])
    return NodeSetTarget(names)


def list_names(targets: Iterable[Target], kind: NameKind | None = None) -> list[TargetName]:
    """Return the names in `targets`, or only those of one `kind`."""
    return [name for target in targets for name in target.names if kind in (None, name.kind)]


def name_nodes(nodes: Iterable[NodeId], path: OptionPath = ()) -> TargetNames:
    """Return a name for each of `nodes`."""
    return tuple(TargetName(NameKind.NODE, node, path=path) for node in nodes)


def is_node_name(text: str) -> bool:
    """Return whether `text` looks like the name of a node (n3, api1) or a manager (m1)."""
    return _NODE_NAME.fullmatch(text) is not None


@lru_cache(maxsize=4096)
def parse_name(text: str, path: OptionPath = ()) -> TargetName:
    """Classify one word of a target, which was written at `path`.

    >>> name = parse_name("db.leader")
    >>> name.kind.name, name.word, name.service
    ('ROLE', 'leader', 'db')
    """
    if reference := _REFERENCE.fullmatch(text):
        return TargetName(NameKind.REFERENCE, reference[1], path=path)
    service, _, word = text.rpartition(".")
    kind = NameKind.NODE if is_node_name(word) else KIND_BY_KEYWORD.get(word, NameKind.UNKNOWN)
    return TargetName(kind, word, service, path)


def parse_targets(
    options: Mapping[str, Any], services: NodesByName | None = None
) -> tuple[Target, ...]:
    """Return the targets of a fault, of which each injection picks one.

    Args:
        options: The fault's entry in a plan. Without any of the `TARGET_KEYS`, the target is the
            node that fires its trigger, or else one random node.
        services: The nodes of each service. The name of a service stands for all of them.

    Raises:
        OptionError: If the lists and mappings are malformed. The names are not validated here.
    """
    targets: Sequence[Target]
    if "groups" in options:
        groups = _list_entries(options["groups"], ("groups",))
        targets = [GroupsTarget(tuple(_parse_names(group, path) for group, path in groups))]
    elif "links" in options:
        pairs = _list_entries(options["links"], ("links",))
        targets = [PairsTarget(tuple(_parse_pair(pair, path) for pair, path in pairs))]
    else:
        default = TRIGGER_NODE if "trigger" in options else "one"
        targets = _parse_alternatives(options.get("targets", default), ("targets",))
    if services:
        return tuple(_expand_services(target, services) for target in targets)
    return tuple(targets)


def _parse_alternatives(data: Any, path: OptionPath) -> list[Target]:
    if isinstance(data, Mapping) and ONE_OF in data:
        if len(data) > 1 or not data[ONE_OF]:
            raise OptionError(path, f"expected only the key `{ONE_OF}`, with at least one target")
        entries = _list_entries(data[ONE_OF], (*path, ONE_OF))
    elif isinstance(data, list | tuple) and not _means_together(data):
        entries = _list_entries(data, path)
    else:
        entries = [(data, path)]
    return [_parse_target(entry, entry_path) for entry, entry_path in entries]


def _means_together(entries: Sequence[Any]) -> bool:
    """Return whether a bare list has only node names, or repeats one word."""
    if not all(isinstance(entry, str) for entry in entries):
        return False
    return all(map(is_node_name, entries)) or len(set(entries)) == 1


def _parse_target(data: Any, path: OptionPath) -> Target:
    if not isinstance(data, Mapping):
        return _combine_names(_parse_names(data, path))
    if TOGETHER in data:
        entries = _list_entries(data[TOGETHER], (*path, TOGETHER))
        if len(data) > 1 or not all(isinstance(entry, str) for entry, _ in entries):
            message = f"expected only the key `{TOGETHER}`, with a list of nodes, roles or counts"
            raise OptionError(path, message)
        return NodeSetTarget(_parse_names(data[TOGETHER], (*path, TOGETHER)))
    if not data:
        raise OptionError(path, "expected at least one node")
    grudge = {}
    for node, senders in data.items():
        entries = _list_entries(senders, (*path, node))
        # Validation can say more about a mapping such as {groups: [[n1], [n2]]} than its type.
        names = tuple(parse_name(str(sender), sender_path) for sender, sender_path in entries)
        grudge[parse_name(node, (*path, node))] = names
    return GrudgeTarget(grudge)


def _parse_names(data: Any, path: OptionPath) -> TargetNames:
    """Parse one word, or a list of at least one."""
    if isinstance(data, str):
        return (parse_name(data, path),)
    entries = _list_entries(data, path)
    if not entries:
        raise OptionError(path, "expected at least one node")
    return tuple(parse_name(str(entry), entry_path) for entry, entry_path in entries)


def _parse_pair(data: Any, path: OptionPath) -> tuple[TargetName, TargetName]:
    ends = _parse_names(data, path)
    if len(ends) != 2:
        raise OptionError(path, "expected two nodes such as [n1, n2]")
    return ends[0], ends[1]


def _list_entries(data: Any, path: OptionPath) -> list[tuple[Any, OptionPath]]:
    if not isinstance(data, list | tuple):
        message = f"expected a list, got {describe_value(data)}"
        raise OptionError(path, message, OptionCode.WRONG_TYPE)
    return [(entry, (*path, index)) for index, entry in enumerate(data)]


def _expand_services(target: Target, services: NodesByName) -> Target:
    def expand(name: TargetName) -> TargetNames:
        if str(name) not in services:
            return (name,)
        if isinstance(target, GrudgeTarget | PairsTarget):
            return name_nodes(services[name.word], name.path)
        return (TargetName(NameKind.COUNT, "all", name.word, name.path),)

    return target.substitute(expand)


def dump_targets(targets: Sequence[Target]) -> dict[str, Any]:
    """Return the option that gives a fault these targets. It has no ambiguous bare list."""
    entries: list[Any] = []
    for target in targets:
        match target:
            case GroupsTarget():
                return target.encode()
            case PairsTarget():
                return {"links": [[str(near), str(far)] for near, far in target.pairs]}
            case NodeSetTarget(only_name=None):
                entries.append({TOGETHER: target.encode()})
            case _:
                entries.append(target.encode())
    return {"targets": entries[0] if len(entries) == 1 else {ONE_OF: entries}}


def to_explicit_form(data: Any) -> Any:
    """Rewrite a value of `targets` with `one_of` and `together` in place of bare lists.

    >>> to_explicit_form(["leader", ["n1", "n2"], ["n3"]])
    {'one_of': ['leader', {'together': ['n1', 'n2']}, 'n3']}
    """
    return dump_targets(parse_targets({"targets": data}))["targets"]


def decode_target(request: Mapping[str, Any]) -> Target:
    """Return the target in the value of a nemesis invocation. This is the inverse of `encode`."""
    data = request.get("targets")
    if not data:
        return NodeSetTarget(())
    if isinstance(data, str) and " - " in data:
        return parse_targets({"links": [pair.split(" - ") for pair in data.split(", ")]})[0]
    if isinstance(data, Mapping) and "groups" in data:
        return parse_targets(data)[0]
    return _parse_target(data, ())
