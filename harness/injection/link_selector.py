"""The keys with which network faults and triggers select nodes and links.

`LinkResolver` in nemesis/links.py validates them, and turns them into directed links.
"""

from __future__ import annotations

from typing import Annotated, Literal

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


def extract_selector(options: Options) -> LinkSelector:
    """Return the selector of a network fault or a trigger, whose options have `SELECTOR_KEYS`."""
    return LinkSelector(**{key: getattr(options, key) for key in SELECTOR_KEYS})
