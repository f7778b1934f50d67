"""Restrict a trigger to the events at selected nodes, or on selected links.

A fault chooses one holder of a role. A trigger makes no choice, so a role stands for all its
holders. Apart from that, `LinkResolver` gives the keys the same meaning in both.
"""

from __future__ import annotations

from collections.abc import Iterator, Sequence
from itertools import product
from random import Random

from msgspec import UNSET, Struct
from msgspec.structs import replace

from weaklink.harness.base.options import OptionCode, OptionError, raise_errors
from weaklink.harness.contracts.nemesis import CLIENTS, ROLE_TARGETS, ClusterView, DirectedLink
from weaklink.harness.history.node_state import NodeId
from weaklink.harness.injection.link_selector import LinkSelector
from weaklink.harness.injection.triggers import (
    RECEIVES,
    SENDS,
    ScheduleOptions,
    normalize_trigger,
    trigger_verb,
)
from weaklink.nemesis import target
from weaklink.nemesis.links import LinkResolver, is_shape

_DEFINITE_KEYWORDS = (*ROLE_TARGETS, "all", "primaries", target.OTHERS, CLIENTS)


class SelectiveTrigger(Struct, frozen=True):
    """The `TriggerFilter` of a trigger that has `targets`, `groups` or `links`."""

    event: str
    name: str
    selector: LinkSelector

    def matches(self, node: NodeId, peer: NodeId, view: ClusterView) -> bool:
        """Return whether the event at `node`, or its message to or from `peer`, is selected."""
        selector = self.selector
        if selector.groups or selector.links:
            link = (node, peer) if trigger_verb(self.event) == SENDS else (peer, node)
            return link in self._select_links(view)
        if peer == CLIENTS and selector.clients is False:
            return False
        names = [name for _, name in target.names_with_paths(selector.targets)]
        return not names or any(node in target.list_candidates(name, view) for name in names)

    def _select_links(self, view: ClusterView) -> Sequence[DirectedLink]:
        selector = self.selector
        spec = None
        if selector.links:
            pairs: list[tuple[str, str]] = []
            for near, far in selector.links:
                pairs += product(
                    target.list_candidates(near, view), target.list_candidates(far, view)
                )
            if not pairs:
                return ()
            selector = replace(selector, links=pairs)
        else:
            groups = target.list_groups({target.GROUPS: selector.groups})
            spec = {target.GROUPS: _expand_roles(groups, view)}
        # With the roles replaced, the result does not depend on the random stream.
        return LinkResolver(selector).resolve(spec, view, Random(0)).links


def _expand_roles(groups: Sequence[Sequence[str]], view: ClusterView) -> list[list[str]]:
    """Replace each role with its holders, except those that are named or in an earlier group."""
    taken = {name for group in groups for name in group}
    expanded = []
    for group in groups:
        names = []
        for name in group:
            if target.split_service(name)[1] in ROLE_TARGETS:
                names += [node for node in target.list_candidates(name, view) if node not in taken]
            else:
                names.append(name)
        taken.update(names)
        expanded.append(names)
    return expanded


def build_triggers(
    schedule: ScheduleOptions, package: str
) -> tuple[list[str], list[SelectiveTrigger]]:
    """Return the names of the observations that start a fault, and the filters that produce them.

    Args:
        schedule: The fault's schedule.
        package: The name of the fault in the history.

    Raises:
        OptionErrors: If the selection of a trigger is invalid.
    """
    names = []
    filters = []
    errors = []
    for index, (path, text, selector) in enumerate(schedule.written_triggers()):
        event = normalize_trigger(text)
        if selector == LinkSelector():
            names.append(event)
            continue
        found = list(LinkResolver(selector).find_errors()) or _find_errors(event, selector)
        errors += [
            OptionError((*path[:-1], *error.path), error.message, error.code) for error in found
        ]
        name = f"{event} (trigger {index} of {package})"
        names.append(name)
        filters.append(SelectiveTrigger(event, name, selector))
    raise_errors(errors)
    return names, filters


def _find_errors(event: str, selector: LinkSelector) -> Iterator[OptionError]:
    """Yield an error for each part of a selection that is valid only for a fault."""
    if trigger_verb(event) not in (SENDS, RECEIVES):
        for key in ("groups", "links", "direction", "clients"):
            if getattr(selector, key) is not UNSET:
                message = "applies only to `sends` and `receives`: select nodes with `targets`"
                yield OptionError((key,), message, OptionCode.CONFLICT)
    elif selector.direction and not (selector.groups or selector.links):
        message = "requires `groups` or `links`: for `targets`, choose `sends` or `receives`"
        yield OptionError(("direction",), message, OptionCode.CONFLICT)

    if any(map(is_shape, target.list_alternatives(selector.targets))):
        yield OptionError(("targets",), "a trigger has no shape or mapping: use `links` instead")
        return
    for key in ("targets", "groups"):
        for path, name in target.names_with_paths(getattr(selector, key), (key,)):
            keyword = target.split_service(name)[1]
            if not target.is_node_name(keyword) and keyword not in _DEFINITE_KEYWORDS:
                message = f"`{name}` is chosen at the injection: name a node, a role or a service"
                yield OptionError(path, message)
