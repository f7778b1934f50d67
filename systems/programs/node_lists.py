"""The option `lists`: placeholders that list nodes in a format of the plan's choice."""

from __future__ import annotations

import shlex
from collections.abc import Mapping, Sequence
from typing import Annotated, Any

from msgspec import Meta

from weaklink.harness.base.options import Options
from weaklink.harness.clients.request_rendering import node_placeholders, render_text
from weaklink.harness.interfaces.node_address import NodeAddress

PEERS = "peers"
MEMBERS = "members"


class NodeListOptions(Options):
    """A placeholder that lists nodes.

    Attributes:
        format: How one node is written. With a list, each node becomes several arguments.
        of: Which nodes: `members` (all), `peers` (the others), or the name of a service.
        separator: The text between the nodes.
    """

    format: str | Annotated[list[str], Meta(min_length=1)]
    of: str = MEMBERS
    separator: str = ","


class ArgumentList(str):
    """Several arguments of a command. Within a longer text, they are quoted for a shell."""

    __slots__ = ()

    def split_arguments(self) -> list[str]:
        """Return the arguments."""
        return shlex.split(self)


def describe_service_nodes(nodes: Sequence[NodeAddress]) -> list[Mapping[str, Any]]:
    """Return the placeholders with which each node of a service is written in a list."""
    return [
        {"number": index + 1, "index": index, **node_placeholders(node)}
        for index, node in enumerate(nodes)
    ]


def format_node_list(options: NodeListOptions, nodes: Sequence[Mapping[str, Any]]) -> str:
    """Return the value of an entry of `lists`, given the placeholders of the nodes in it."""
    if isinstance(options.format, str):
        return options.separator.join(render_text(options.format, node) for node in nodes)
    arguments = [render_text(template, node) for node in nodes for template in options.format]
    return ArgumentList(shlex.join(arguments))
