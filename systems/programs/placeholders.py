"""Placeholders that describe nodes and services, and the lookup of nodes by address."""

from __future__ import annotations

import re
from collections.abc import Collection, Iterable, Mapping, Sequence
from typing import Any
from urllib.parse import SplitResult, urlsplit

from msgspec.structs import replace

from weaklink.harness.clients.request_rendering import node_placeholders, render_text
from weaklink.harness.drivers.live.processes.child_env import locate_working_directory
from weaklink.harness.history.node_state import NodeId
from weaklink.harness.interfaces.external_protocols import ClusterContext
from weaklink.harness.interfaces.node_address import NodeAddress, NodeAddresses
from weaklink.systems.programs.node_lists import (
    MEMBERS,
    PEERS,
    ArgumentList,
    NodeListOptions,
    describe_service_nodes,
    format_node_list,
)

PlaceholderValues = Mapping[str, Any]

OTHER_NODES = "default"  # The key in `per_node` for the nodes that it does not name.
NAME_PLACEHOLDER = re.compile(r"\{(node|number|index)\}")  # These differ between all nodes.
REPEAT_PLACEHOLDER = re.compile(r"\{(each_peer|each_member)\}")
# A plan may use these common words for its own placeholders, which then take precedence.
REDEFINABLE_NAMES = frozenset(("index", "cwd"))


class NodePlaceholders:
    """The placeholder values of each node of a program.

    Args:
        nodes: All nodes of the program.
        peer_format: The template for one node in `{peers}`, `{members}` and `{n1}`.
        separator: The text between the nodes in `{peers}` and `{members}`.
        first_node: The `{contact}` of the founding members. By default, the first of `nodes`.
        per_node: The plan's own placeholders, each with its values by node.
        lists: The plan's own placeholders that list nodes.
        cwd: The user's directory in which the nodes run, if any.
        runs_in_data_directory: Whether they run in their `{data}` instead.

    Attributes:
        by_node: The placeholders of each node that has been registered.
        public_by_node: The same, with the addresses at which the controller reaches the nodes.
        service_placeholders: The placeholders that refer to other services.
        service_nodes: The addresses of the nodes of each service.
        hostnames: The nodes' host names, if they have any.
    """

    def __init__(
        self,
        nodes: Sequence[NodeId],
        peer_format: str,
        separator: str,
        first_node: NodeId = "",
        per_node: Mapping[str, Mapping[str, str]] = {},
        lists: Mapping[str, NodeListOptions] = {},
        cwd: str = "",
        *,
        runs_in_data_directory: bool = False,
    ) -> None:
        self._first_node = first_node or nodes[0]
        self._nodes = nodes
        self._per_node = per_node
        self._lists = lists
        self._cwd = cwd
        self._runs_in_data_directory = runs_in_data_directory
        self.peer_format = peer_format
        self._separator = separator
        self.by_node: dict[NodeId, PlaceholderValues] = {}
        self.public_by_node: dict[NodeId, PlaceholderValues] = {}
        self.service_placeholders: PlaceholderValues = {}
        self.service_nodes: Mapping[str, Sequence[NodeAddress]] = {}
        self.hostnames: Mapping[NodeId, str] = {}
        self._node_by_address: dict[str, NodeId] = {}  # By every known "host:port".

    def register_node(
        self, node: NodeAddress, addresses: NodeAddresses, directory: str
    ) -> PlaceholderValues:
        """Compute, store and return the placeholders of a node.

        Args:
            node: The address at which the node listens.
            addresses: The addresses at which it reaches all nodes.
            directory: The node's own directory.
        """
        node = replace(node, directory=directory)
        public = {name: peer.to_public() for name, peer in addresses.items()}
        self.by_node[node.name] = self._compute_values(node, addresses)
        self.public_by_node[node.name] = self._compute_values(node.to_public(), public)
        for peer in (*public.values(), *addresses.values(), node):
            self._node_by_address |= {peer.endpoint(port): peer.name for port in peer.ports}
            if hostname := self.hostnames.get(peer.name):
                for port in peer.ports.values():
                    self._node_by_address[f"{hostname}:{port}"] = peer.name
        return self.by_node[node.name]

    def _compute_values(self, node: NodeAddress, addresses: NodeAddresses) -> PlaceholderValues:
        public_address = addresses.get(node.name, node)
        members = {name: self._format_peer(peer) for name, peer in addresses.items()}
        contact = node.joins[0] if node.joins else self._first_node
        return {
            "cwd": self._locate_cwd(node),
            **self.describe_identity(node.name),
            **self.service_placeholders,
            **self._list_service_nodes(),
            **self._base_placeholders(node),
            **{f"public_{name}": port for name, port in public_address.ports.items()},
            **members,
            node.name: self._format_peer(node),
            **self._describe_members(node.name, node.joins or addresses, addresses),
            **self._describe_node("contact", addresses.get(contact, node)),
        }

    def describe_identity(self, node: NodeId) -> dict[str, Any]:
        """Return the placeholders of a node that are known before it has an address."""
        index = self._nodes.index(node)
        own_values = {
            name: values.get(node, values.get(OTHER_NODES))
            for name, values in self._per_node.items()
        }
        return {"node": node, "number": index + 1, "index": index, **own_values}

    def _locate_cwd(self, node: NodeAddress) -> str:
        if self._runs_in_data_directory:
            return f"{node.directory}/data"
        if self._cwd and node.upload_directory:
            return node.upload_directory + self._cwd
        return locate_working_directory(self._cwd) if self._cwd else node.directory

    def _list_service_nodes(self) -> dict[str, str]:
        """Return those of the plan's `lists` that are of a service."""
        return {
            name: format_node_list(options, describe_service_nodes(self.service_nodes[options.of]))
            for name, options in self._lists.items()
            if options.of in self.service_nodes
        }

    def describe_cluster(self, node: NodeId, cluster: ClusterContext) -> PlaceholderValues:
        """Return the current members, the contact and the leader, for an operation on `node`."""
        values = self._describe_members(node, cluster.members, cluster.peers)
        values |= self._describe_node("contact", cluster.peers[cluster.contact])
        if cluster.leader:
            values |= self._describe_node("leader", cluster.peers[cluster.leader])
        return values

    def _describe_members(
        self, node: NodeId, others: Collection[NodeId], addresses: NodeAddresses
    ) -> dict[str, Any]:
        names = [name for name in addresses if name == node or name in others]
        members = [self._format_peer(addresses[name]) for name in names]
        peers = [self._format_peer(addresses[name]) for name in names if name != node]
        listed = {MEMBERS: names, PEERS: [name for name in names if name != node]}
        own_lists = {
            placeholder: format_node_list(
                options, [self.describe_peer(addresses[name]) for name in listed[options.of]]
            )
            for placeholder, options in self._lists.items()
            if options.of in listed
        }
        return {
            **own_lists,
            "members": self._separator.join(members),
            "peers": self._separator.join(peers),
            "each_member": members,
            "each_peer": peers,
        }

    def _describe_node(self, prefix: str, node: NodeAddress) -> dict[str, Any]:
        """Return placeholders such as `{contact}`, unless a service has taken their names."""
        values = {
            f"{prefix}_{name}": value for name, value in self._base_placeholders(node).items()
        }
        values[prefix] = self._format_peer(node)
        return {name: values[name] for name in values if name not in self.service_placeholders}

    def list_names(self, example: NodeAddress) -> list[str]:
        """Return the names of all placeholders that a node's templates can use.

        Some placeholders are named after ports. `example` is any node's address, and supplies the
        names of the ports.
        """
        scratch = NodePlaceholders(self._nodes, "", "")
        defined = [*self._per_node, *self._lists, *self.service_placeholders]
        built_in = scratch.register_node(example, dict.fromkeys(self._nodes, example), "")
        redefined = REDEFINABLE_NAMES.intersection(defined)
        return [*defined, *(name for name in built_in if name not in redefined)]

    def resolve_node_id(self, name: str) -> NodeId:
        """Return the node that a URL or "host:port" refers to, or else `name` unchanged.

        >>> names = NodePlaceholders(["n1"], "{node}", ",")
        >>> place = NodeAddress("n1", "127.0.0.1", {"client": 7000, "raft": 7001})
        >>> _ = names.register_node(place, {"n1": place}, "")
        >>> names.resolve_node_id("http://localhost:7001/join"), names.resolve_node_id("n1")
        ('n1', 'n1')
        """
        address = urlsplit(name if "//" in name else f"//{name}").netloc
        return self._node_by_address.get(address.replace("localhost", "127.0.0.1"), name)

    def _format_peer(self, node: NodeAddress) -> str:
        return render_text(self.peer_format, self.describe_peer(node))

    def describe_peer(self, node: NodeAddress) -> PlaceholderValues:
        """Return the placeholders with which a node is written in a list."""
        return {**self.describe_identity(node.name), **self._base_placeholders(node)}

    def _base_placeholders(self, node: NodeAddress) -> PlaceholderValues:
        """Return the placeholder values for a node's name, number, data, address and ports."""
        return {
            "node": node.name,
            "number": self._nodes.index(node.name) + 1,
            "data": f"{node.directory}/data",
            **node_placeholders(node),
        }


def render_argv(command: Sequence[str | int], placeholders: PlaceholderValues) -> list[str]:
    """Fill in the placeholders of a command.

    An argument that contains `{each_peer}` or `{each_member}` is repeated for each such node.
    One that consists of the placeholder of an `ArgumentList` becomes those arguments.

    >>> render_argv(["x", "--join={each_peer}"], {"each_peer": ["n2:1", "n3:1"]})
    ['x', '--join=n2:1', '--join=n3:1']
    """
    argv = []
    for argument in map(str, command):
        repeated_name = next(
            (name for name in REPEAT_PLACEHOLDER.findall(argument) if name in placeholders), ""
        )
        is_placeholder = argument.startswith("{") and argument.endswith("}")
        value = placeholders.get(argument[1:-1]) if is_placeholder else None
        if isinstance(value, ArgumentList):
            argv += value.split_arguments()
        elif repeated_name:
            argv += [
                render_text(argument, {**placeholders, repeated_name: text})
                for text in placeholders[repeated_name]
            ]
        else:
            argv.append(render_text(argument, placeholders))
    return argv


def empty_placeholders(
    services: Mapping[str, Sequence[NodeId]], other_names: Iterable[str]
) -> dict[str, str]:
    """Map each placeholder of these services, such as `db_host`, and `other_names` to ""."""
    placeholders = list(other_names)
    for name, nodes in services.items():
        placeholders.extend(make_service_placeholders(name, nodes))
    return dict.fromkeys(placeholders, "")


def list_port_placeholders(name: str, nodes: Sequence[NodeId]) -> list[str]:
    """Return those placeholders of a service that contain the port of one of its nodes."""
    prefixes = [prefix.replace("-", "_") for prefix in (name, *nodes)]
    return [f"{prefix}{suffix}" for prefix in prefixes for suffix in ("", "_port")]


def make_service_placeholders(
    name: str, nodes: Sequence[NodeId], urls: Mapping[NodeId, str] | None = None
) -> dict[str, str]:
    """Return the placeholders of one service. Without `urls`, their values are empty.

    >>> make_service_placeholders("db", ["db1"], {"db1": "redis://:pw@127.0.0.1:7000/0"})["db_password"]
    'pw'
    >>> make_service_placeholders("db", ["db1", "db2"], {"db2": "127.0.0.1:7000"})["db2_port"]
    '7000'
    """
    prefix = name.replace("-", "_")
    node_urls = {node.replace("-", "_"): (urls or {}).get(node, "") for node in nodes}
    url = next(iter(node_urls.values()), "")
    parts = _split_url(url)
    url_parts = {
        "": url,
        "_host": parts.hostname,
        "_port": parts.port,
        "_user": parts.username,
        "_password": parts.password,
        "_name": parts.path.removeprefix("/") if parts.netloc else "",
    }
    if parts.scheme == "amqp" and not url_parts["_name"]:
        url_parts["_name"] = "/"  # The default virtual host.
    values = node_urls | {f"{prefix}{suffix}": part for suffix, part in url_parts.items()}
    for node, node_url in node_urls.items():
        node_parts = _split_url(node_url)
        values |= {f"{node}_host": node_parts.hostname, f"{node}_port": node_parts.port}
    return {placeholder: str(value or "") for placeholder, value in values.items()}


def _split_url(url: str) -> SplitResult:
    """Split a URL, or a plain "host:port"."""
    return urlsplit(f"//{url}" if re.fullmatch(r"[\w.-]+:\d+", url) else url)
