"""The keys with which network faults and triggers select nodes and links.

These types define what a plan may write. `parse_targets` turns that into a `Target`.
"""

from __future__ import annotations

from typing import Annotated, Any, Literal

from msgspec import UNSET, Meta, UnsetType

from weaklink.harness.base.options import Options

_Target = str | list[str] | dict[str, list[str]]
LinkTargets = str | list[_Target] | dict[str, list[_Target]]
NodeGroups = Annotated[list[str | list[str]], Meta(min_length=2)]
NodePairs = Annotated[list[tuple[str, str]], Meta(min_length=1)]
LinkDirection = Literal["both", "inbound", "outbound"]


class LinkSelector(Options):
    """A choice of nodes and links, with at most one of `targets`, `groups` and `links`.

    Attributes:
        targets: Selects these nodes and their links.
        groups: Selects the links between different groups. A group may contain `clients`.
        links: Selects the links between these pairs of nodes, roles, services or `clients`.
        direction: Selects only the messages to (`inbound`) or from (`outbound`) the targets, the
            first group, or the first end of each link.
        clients: Whether the links between the targets and the clients are selected too.
    """

    targets: LinkTargets | UnsetType = UNSET
    groups: NodeGroups | UnsetType = UNSET
    links: NodePairs | UnsetType = UNSET
    direction: LinkDirection | UnsetType = UNSET
    clients: bool | UnsetType = UNSET


SELECTOR_KEYS = LinkSelector.__struct_fields__


def extract_selection(options: Options) -> dict[str, Any]:
    """Return those of the `SELECTOR_KEYS` that a network fault or a trigger has set."""
    values = {key: getattr(options, key) for key in SELECTOR_KEYS}
    return {key: value for key, value in values.items() if value is not UNSET}
