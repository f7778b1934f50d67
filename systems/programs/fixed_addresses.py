"""The ports and host names that a program has in its source, and that its plan therefore states."""

from __future__ import annotations

import re
from collections.abc import Iterator, Mapping, Sequence

from weaklink.harness.base.options import OptionCode, OptionError
from weaklink.harness.history.node_state import NodeId
from weaklink.systems.programs.program_options import PortNumbers

# Compose allows underscores, and resolvers accept them. Linux limits a host name to 64 bytes.
_HOSTNAME = re.compile(r"(?=.*[A-Za-z])\w[\w.-]{0,63}", re.ASCII)


def assign_fixed_ports(
    ports: Sequence[str] | PortNumbers, nodes: Sequence[NodeId]
) -> dict[NodeId, dict[str, int]]:
    """Return the numbers of each node's ports, or {} if the option `ports` has only names.

    Raises:
        OptionError: If a node lacks a number, or has one twice.

    >>> assign_fixed_ports({"client": [81, 82, 83], "peer": 90}, ["n1", "n2"])
    {'n1': {'client': 81, 'peer': 90}, 'n2': {'client': 82, 'peer': 90}}
    """
    if not isinstance(ports, Mapping):
        return {}
    by_node: dict[NodeId, dict[str, int]] = {node: {} for node in nodes}
    for name, stated in ports.items():
        numbers = stated if isinstance(stated, list) else [stated] * len(nodes)
        if len(numbers) < len(nodes):
            message = f"expected a number for each of the {len(nodes)} nodes, got {len(numbers)}"
            raise OptionError(("ports", name), message, OptionCode.OUT_OF_RANGE)
        for node, number in zip(nodes, numbers, strict=False):
            if number in by_node[node].values():
                message = f"{node} has the port {number} under another name too"
                raise OptionError(("ports", name), message, OptionCode.CONFLICT)
            by_node[node][name] = number
    return by_node


def are_distinct(fixed_ports: Mapping[NodeId, Mapping[str, int]]) -> bool:
    """Return whether no two nodes have the same port, so that they can share an address."""
    numbers = [number for ports in fixed_ports.values() for number in ports.values()]
    return len(set(numbers)) == len(numbers)


def check_hostnames(hostnames: Mapping[NodeId, str]) -> Iterator[OptionError]:
    """Yield an error for the first node whose host name is malformed, or is not its own."""
    owners = {"localhost": "the machine"}
    for node, name in hostnames.items():
        if not _HOSTNAME.fullmatch(name):
            yield OptionError(("hostname",), f"expected a host name such as node0, got {name!r}")
            return
        if (owner := owners.setdefault(name.lower(), node)) != node:
            message = f'{node} and {owner} are both {name!r}: use a name such as "node{{index}}"'
            yield OptionError(("hostname",), message, OptionCode.CONFLICT)
            return
