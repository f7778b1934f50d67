"""Restrict a trigger to the events at selected nodes, or on selected links.

A fault chooses one holder of a role. A trigger makes no choice, so a role stands for all its
holders. Apart from that, `LinkResolver` gives the keys the same meaning in both.
"""

from __future__ import annotations

from collections.abc import Iterator, Mapping, Sequence
from random import Random
from typing import Any

from msgspec import UNSET, Struct

from weaklink.harness.base.options import (
    OptionCode,
    OptionError,
    OptionPath,
    collect_errors,
    raise_errors,
)
from weaklink.harness.history.node_state import NodeId
from weaklink.nemesis.actions import CLIENTS, ClusterView
from weaklink.nemesis.faults.links import LinkResolver
from weaklink.nemesis.runtime.target_resolution import list_candidates
from weaklink.nemesis.runtime.triggers import (
    RECEIVES,
    SENDS,
    ScheduleOptions,
    normalize_trigger,
    trigger_verb,
)
from weaklink.nemesis.targets import (
    TARGET_KEYS,
    GroupsTarget,
    GrudgeTarget,
    NameKind,
    PairsTarget,
    ShapeTarget,
    Target,
    TargetName,
    TargetNames,
    list_names,
    name_nodes,
)
from weaklink.nemesis.validation.targets import TargetScope, read_targets

_DEFINITE_KINDS = (
    NameKind.NODE,
    NameKind.ROLE,
    NameKind.PRIMARIES,
    NameKind.OTHERS,
    NameKind.CLIENTS,
)


class SelectiveTrigger(Struct, frozen=True):
    """The `TriggerFilter` of a trigger that has keys of a `LinkSelector`.

    Attributes:
        path: The trigger's location in the options of its fault.
        targets: Where the event must occur. If there are none, it may occur at any node.
    """

    event: str
    name: str
    path: OptionPath
    targets: Sequence[Target]
    resolver: LinkResolver

    def matches(self, node: NodeId, peer: NodeId, view: ClusterView) -> bool:
        """Return whether the event at `node`, or its message to or from `peer`, is selected."""
        match self.targets:
            case [GroupsTarget() | PairsTarget() as target]:
                link = (node, peer) if trigger_verb(self.event) == SENDS else (peer, node)
                # With the roles replaced, the result does not depend on the random stream.
                selected = self.resolver.resolve(_expand_roles(target, view), view, Random(0))
                return link in selected.links
        if peer == CLIENTS and self.resolver.clients is False:
            return False
        names = list_names(self.targets)
        return not names or any(node in list_candidates(name, view) for name in names)


def _expand_roles(target: GroupsTarget | PairsTarget, view: ClusterView) -> Target:
    """Replace each role with its holders. In groups, skip those that another name has selected."""
    taken = {name.word for name in list_names([target], NameKind.NODE)}

    def expand(name: TargetName) -> TargetNames:
        if name.kind is not NameKind.ROLE:
            return (name,)
        holders = list_candidates(name, view)
        if isinstance(target, GroupsTarget):
            holders = [node for node in holders if node not in taken]
            taken.update(holders)
        return name_nodes(holders)

    return target.substitute(expand)


def build_triggers(
    schedule: ScheduleOptions, package: str, scope: TargetScope
) -> tuple[list[str], list[SelectiveTrigger]]:
    """Return the names of the observations that start a fault, and the filters that produce them.

    Args:
        schedule: The fault's schedule.
        package: The name of the fault in the history.
        scope: The services and nodes that a trigger may name.

    Raises:
        OptionErrors: If the selection of a trigger is invalid.
    """
    names = []
    filters = []
    errors: list[OptionError] = []
    for index, (path, text, selection) in enumerate(schedule.written_triggers()):
        event = normalize_trigger(text)
        if not selection:
            names.append(event)
            continue
        targets: Sequence[Target] = ()
        with collect_errors(errors, *path[:-1]):
            if selection.keys() & TARGET_KEYS:
                targets = read_targets(selection, scope, selects_links=True)
            raise_errors(_find_errors(event, selection, targets))
        name = f"{event} (trigger {index} of {package})"
        names.append(name)
        resolver = LinkResolver(selection.get("direction", UNSET), selection.get("clients", UNSET))
        filters.append(SelectiveTrigger(event, name, path[:-1], targets, resolver))
    raise_errors(errors)
    return names, filters


def _find_errors(
    event: str, selection: Mapping[str, Any], targets: Sequence[Target]
) -> Iterator[OptionError]:
    """Yield an error for each part of a selection that is valid only for a fault."""
    if trigger_verb(event) not in (SENDS, RECEIVES):
        for key in ("groups", "links", "direction", "clients"):
            if key in selection:
                message = "applies only to `sends` and `receives`: select nodes with `targets`"
                yield OptionError((key,), message, OptionCode.CONFLICT)
    elif "direction" in selection and not selection.keys() & {"groups", "links"}:
        message = "requires `groups` or `links`: for `targets`, choose `sends` or `receives`"
        yield OptionError(("direction",), message, OptionCode.CONFLICT)

    if any(isinstance(target, ShapeTarget | GrudgeTarget) for target in targets):
        yield OptionError(("targets",), "a trigger has no shape or mapping: use `links` instead")
        return
    for name in list_names(targets):
        is_all = name.kind is NameKind.COUNT and name.word == "all"
        if name.kind not in _DEFINITE_KINDS and not is_all:
            message = f"`{name}` is chosen at the injection: name a node, a role or a service"
            yield OptionError(name.path, message)
