"""Read the targets of a fault or a trigger, and reject the names that are invalid in them."""

from __future__ import annotations

from collections.abc import Collection, Iterator, Mapping, Sequence
from typing import Any

from msgspec import Struct

from weaklink.harness.base.errors import suggest_spelling
from weaklink.harness.base.options import OptionCode, OptionError, OptionPath, raise_errors
from weaklink.harness.base.suggestions import find_suggestion
from weaklink.harness.history.node_state import NodeId
from weaklink.harness.interfaces.system import check_node
from weaklink.nemesis.actions import CLIENTS, QUORUM_SAFE, ROLE_TARGETS
from weaklink.nemesis.targets import (
    KIND_BY_KEYWORD,
    OTHERS,
    RELATIVE_TARGETS,
    GroupsTarget,
    GrudgeTarget,
    NameKind,
    NodesByName,
    NodeSetTarget,
    PairsTarget,
    ShapeTarget,
    Target,
    TargetName,
    TargetNames,
    list_names,
    parse_name,
    parse_targets,
)

_NODE_KINDS = frozenset(
    {
        NameKind.NODE,
        NameKind.ROLE,
        NameKind.COUNT,
        NameKind.PRIMARIES,
        NameKind.TRIGGER_NODE,
        NameKind.REFERENCE,
    }
)


class TargetScope(Struct, frozen=True):
    """The services and nodes that targets may name. Without `nodes`, any node is accepted."""

    services: NodesByName = {}
    nodes: Sequence[NodeId] = ()


ANY_NODES = TargetScope()


def read_targets(
    options: Mapping[str, Any], scope: TargetScope, *, selects_links: bool
) -> tuple[Target, ...]:
    """Parse and validate the targets of a fault or a trigger.

    Args:
        options: Its entry in the plan.
        scope: What the system consists of.
        selects_links: Whether it has the keys of a `LinkSelector`, and may target a shape.

    Raises:
        OptionErrors: With paths that are relative to `options`.
    """
    if not selects_links and "episode" in options and options.get("targets") in RELATIVE_TARGETS:
        return (NodeSetTarget((parse_name(OTHERS),)),)  # The episode supplies the nodes.
    targets = parse_targets(options, scope.services)
    errors = list(_check_bare_list(targets))
    kinds = _NODE_KINDS
    if "episode" in options:  # `find_episode_errors` says where in an episode.
        kinds |= {NameKind.RANK}
    if selects_links:
        kinds |= {NameKind.SHAPE}
        errors += _find_conflicts(options, targets)
    for target in targets:
        match target:
            case GroupsTarget():
                errors += _check_groups(target)
            case PairsTarget():
                errors += _check_pairs(target, kinds & {NameKind.RANK})
            case GrudgeTarget():
                errors += _check_grudge(target)
            case ShapeTarget():
                errors += _check_kind(target.name, kinds)
            case NodeSetTarget():
                errors += _check_together(target.names, kinds)
    if scope.nodes:
        for name in list_names(targets, NameKind.NODE):
            errors += check_node(name.path, name.word, scope.nodes)
    raise_errors(errors)
    return targets


def _find_conflicts(options: Mapping[str, Any], targets: Sequence[Target]) -> Iterator[OptionError]:
    if "links" in options and options.keys() & {"targets", "clients"}:
        message = "cannot be combined with `targets` or `clients`"
        yield OptionError(("links",), message, OptionCode.CONFLICT)
    if "groups" in options:
        names_clients = bool(list_names(targets, NameKind.CLIENTS))
        if options.keys() & {"targets", "links"}:
            message = "cannot be combined with `targets` or `links`"
            yield OptionError(("groups",), message, OptionCode.CONFLICT)
        elif options.get("clients", names_clients) != names_clients:
            message = "the groups say where the clients are, as in [[n1, n2, clients], [n3]]"
            yield OptionError(("clients",), message, OptionCode.CONFLICT)
    is_directed = options.get("direction", "both") != "both"
    if is_directed and any(isinstance(target, ShapeTarget | GrudgeTarget) for target in targets):
        message = "a shape or a mapping has its own directions: use `groups` or `links`"
        yield OptionError(("direction",), message, OptionCode.CONFLICT)


def _check_bare_list(targets: Sequence[Target]) -> Iterator[OptionError]:
    """Yield an error for each word that a list of alternatives without `one_of` repeats."""
    for index, target in enumerate(targets):
        name = target.names[0]
        if name.path == ("targets", index) and target in targets[:index]:
            message = (
                f"{name} appears twice in an ambiguous list. To affect all entries at once, "
                "write {together: [...]}. To pick one for each injection, write {one_of: [...]}"
            )
            yield OptionError(name.path, message)


def _check_kind(name: TargetName, kinds: Collection[NameKind]) -> Iterator[OptionError]:
    if name.kind in kinds:
        return
    keywords = {keyword for keyword, kind in KIND_BY_KEYWORD.items() if kind in kinds}
    hint = suggest_spelling(name.word, keywords)
    if CLIENTS not in keywords and find_suggestion(name.word, [CLIENTS]):
        hint = (
            "a target is a node, not a client. The workloads `zookeeper-lock`, "
            "`zookeeper-election` and `zookeeper-barrier` crash or pause their own clients: write "
            "`workload: {name: zookeeper-lock, crash_probability: 0.1}`, or set "
            "`pause_probability`. To cut clients off, partition `links: [[clients, n1]]`"
        )
    yield OptionError(name.path, f"unknown target {name.word!r}: {hint}", OptionCode.UNKNOWN_NAME)


def _check_together(names: TargetNames, kinds: Collection[NameKind]) -> Iterator[OptionError]:
    """Yield the errors in the names that one injection selects. `kinds` are the valid ones."""
    if all(name.kind is NameKind.NODE for name in names):
        yield from _check_nodes(names[0].path[:-1], names)
        return
    for index, name in enumerate(names):
        may_repeat = name.kind in (NameKind.ROLE, NameKind.REFERENCE) or name.word == "one"
        if name.kind not in kinds:
            if name not in names[:index]:
                yield from _check_kind(name, kinds)
        elif name.kind is NameKind.SHAPE or (name.word == QUORUM_SAFE and len(names) > 1):
            message = f"{name.word} cannot be combined with other targets in a group"
            yield OptionError(name.path, message)
        elif name in names[:index] and not may_repeat:
            message = f"{name} appears twice: only a role or `one` may be repeated"
            yield OptionError(name.path, message)


def _check_groups(target: GroupsTarget) -> Iterator[OptionError]:
    nodes = list_names([target], NameKind.NODE)
    if repeated := [node for node in nodes if nodes.count(node) > 1]:
        message = f"{repeated[0]} appears twice. To leave its links unaffected, omit it"
        yield OptionError(("groups",), message)
        return
    for error in _check_together(target.names, _NODE_KINDS | {NameKind.OTHERS, NameKind.CLIENTS}):
        yield OptionError(("groups",), error.message, error.code)


def _check_pairs(target: PairsTarget, further_kinds: Collection[NameKind]) -> Iterator[OptionError]:
    kinds = (NameKind.NODE, NameKind.ROLE, NameKind.CLIENTS, *further_kinds)
    for first, second in target.pairs:
        if unknown := [end for end in (first, second) if end.service or end.kind not in kinds]:
            message = f"expected two nodes such as [n1, n2], got [{first}, {second}]"
            if suggestion := find_suggestion(str(unknown[0]), (CLIENTS, *ROLE_TARGETS)):
                message += f"; {suggestion.question}"
            else:
                message += ". An end may also be `clients`, or a role such as `leader`"
            yield OptionError(("links",), message, OptionCode.UNKNOWN_NAME)
        elif first == second:
            yield OptionError(("links",), f"{first} has no link to itself")


def _check_grudge(target: GrudgeTarget) -> Iterator[OptionError]:
    receivers = list(target.senders)
    path = receivers[0].path[:-1]
    if not any(name.kind is NameKind.NODE for name in receivers):
        message = (
            "expected {together: [...]}, {one_of: [...]}, or a mapping such as {n1: [n2]}, in "
            "which n1 drops the messages from n2. To split the nodes into groups, replace "
            "`targets` with `groups: [[n1, n2], [n3]]`"
        )
        yield OptionError(path, message, OptionCode.UNKNOWN_NAME)
        return
    yield from _check_nodes(path, receivers)
    for node, senders in target.senders.items():
        yield from _check_nodes(node.path, [name for name in senders if str(name) != CLIENTS])
        if node in senders:
            yield OptionError(node.path, f"{node} cannot drop its own messages")


def _check_nodes(path: OptionPath, names: Sequence[TargetName]) -> Iterator[OptionError]:
    """Yield errors unless `names` are distinct nodes."""
    others = [name for name in names if name.kind is not NameKind.NODE]
    for name in others:
        message = f"expected a node's name such as n1, got '{name}'"
        yield OptionError(path, message, OptionCode.UNKNOWN_NAME)
    if not others and len(set(names)) < len(names):
        yield OptionError(path, f"a node is named twice in {' '.join(map(str, names))}")
