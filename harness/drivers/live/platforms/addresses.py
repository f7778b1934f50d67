"""Addresses, ports and routing of external programs."""

from __future__ import annotations

import itertools
import socket
from collections.abc import Mapping, Sequence

from msgspec.structs import replace

from weaklink.harness.base.error_codes import ErrorCode
from weaklink.harness.base.errors import InfrastructureError
from weaklink.harness.drivers.live.links import peer_identity
from weaklink.harness.drivers.live.links.bypass_watch import BypassWatch
from weaklink.harness.drivers.live.links.connections import LOOPBACK
from weaklink.harness.drivers.live.links.fabric import NetworkFabric
from weaklink.harness.drivers.live.links.tcp_relay_fabric import TcpRelayFabric
from weaklink.harness.drivers.live.nodes.member import ClusterMember
from weaklink.harness.drivers.live.options import LiveOptions
from weaklink.harness.drivers.live.platforms.host import Host, HostGroup, distinct_hosts
from weaklink.harness.drivers.live.platforms.hostnames import install_hostnames
from weaklink.harness.drivers.live.platforms.port_reservation import (
    PORT_RANGE,
    check_ports_unused,
    describe_port_conflict,
    describe_wrong_port,
    has_tcp_connection,
)
from weaklink.harness.history.node_state import NodeId
from weaklink.harness.interfaces.driver import DriverConfig
from weaklink.harness.interfaces.external_system import ExternalSystem
from weaklink.harness.interfaces.node_address import NodeAddress, NodeAddresses
from weaklink.nemesis.actions import CLIENTS, DirectedLink


class ExternalNetwork:
    """Assigns addresses to external programs and makes them reachable. The creator must `close` it.

    This class assumes only that each host has an address. Every kind of host has a subclass next
    to its `HostGroup`.

    Attributes:
        hosts: The hosts of the nodes.
        relays: The TCP relays through which all connections pass, if the run has them.
        addresses: Where each node listens, as the controller sees it.
        routes: For each node, and for CLIENTS, the addresses through which it reaches the nodes.
        direct_addresses: Addresses that bypass all injected faults.
        node_ports: The ports that were chosen for the nodes. Set them before `open` to reuse them.
        relay_ports: The same for the TCP relays.
        shares_localhost: Whether nodes on separate hosts reach one another at 127.0.0.1.
    """

    shares_localhost = False
    _redirects_own_addresses = False  # Whether a peer's own address leads to a relay, if any.
    _isolates_nodes = False  # Whether every socket on a node's host belongs to that node.

    def __init__(
        self, config: DriverConfig, hosts: HostGroup, nodes: Mapping[NodeId, ClusterMember]
    ) -> None:
        assert isinstance(config.system, ExternalSystem)
        self._config = config
        self._system = config.system
        self.hosts = hosts
        self._nodes = nodes
        self._base_port = config.driver_options(LiveOptions).base_port
        self.relays: TcpRelayFabric | None = None
        self.node_ports: list[int] = []
        self.relay_ports: list[int] = []
        self.addresses: dict[NodeId, NodeAddress] = {}
        self.routes: Mapping[NodeId, NodeAddresses] = {}
        self.direct_addresses: NodeAddresses = {}

    async def open(self, fabric: NetworkFabric) -> None:
        """Assign each node an address and ports, and make the nodes reachable through `fabric`.

        `fabric` is the network layer that injects link faults, and must already be open.

        Raises:
            InfrastructureError: If a port is unavailable or routing cannot be set up.
        """
        self.addresses = self._assign_addresses()
        if self.shares_localhost:
            self.addresses = {
                node: replace(address, advertised_address=LOOPBACK)
                for node, address in self.addresses.items()
            }
        self.direct_addresses = self.addresses
        if hostnames := self._system.node_settings.hostnames:
            by_hostname = {
                hostname: self.addresses[node].to_advertised().address
                for node, hostname in hostnames.items()
            }
            install_hostnames(by_hostname)
        if isinstance(fabric, TcpRelayFabric):
            self.relays = fabric
            check_ports_unused(self.hosts.controller_host.address, self.relay_ports)
            by_name = (
                self._system.capabilities.supports_peer_aliases or self._redirects_own_addresses
            )
            self.routes = fabric.create_relays(
                self.addresses, self._identify_caller, by_name=by_name, relay_ports=self.relay_ports
            )
            self.relay_ports = fabric.ports
        else:
            self.routes = dict.fromkeys((*self.addresses, CLIENTS), self.addresses)

    async def close(self) -> None:
        """Stop forwarding connections. Call `release_ports` once the nodes have exited."""

    def to_advertised_address(self, address: NodeAddress) -> NodeAddress:
        """Return the address to tell programs: 127.0.0.1 if NAT redirects it, or else `address`."""
        if member := self._nodes.get(address.name):
            address = replace(address, directory=member.directory)
        return replace(address, address=LOOPBACK) if self.shares_localhost else address

    def get_advertised_addresses(self, name: NodeId) -> NodeAddresses:
        """Return the addresses that the caller `name` must use to connect to each node.

        `name` is a node, or the constant CLIENTS for the workload's clients.
        """
        return {
            node: self.to_advertised_address(address) for node, address in self.routes[name].items()
        }

    def open_relays(self, node: NodeId, *, for_clients: bool) -> None:
        """Let peers, or clients, connect through the TCP relays in front of a node, if any."""
        if self.relays is not None:
            self.relays.admit_connections(node, for_clients=for_clients)

    def close_relays(self, node: NodeId) -> None:
        """Make the TCP relays in front of a node that is down refuse connections."""
        if self.relays is not None:
            self.relays.refuse_connections(node)

    def reset_connections(self, links: Sequence[DirectedLink]) -> int:
        """Reset the connections on these links, and return how many were open."""
        assert self.relays is not None, "only TCP relays can reset connections on these hosts"
        return self.relays.reset_connections(links)

    def watch_for_bypasses(self, links: Sequence[DirectedLink]) -> BypassWatch | None:
        """Start to look for connections that escape a fault. Only TCP relays can be bypassed."""
        return BypassWatch(links, self._list_sessions) if self.relays else None

    def is_listening(self, node: NodeId, port: int) -> bool | None:
        """Return whether a node's port is open, or None if only a connection can show that."""
        return None

    async def has_connected(self, member: ClusterMember) -> bool:
        """Return whether a node has opened a TCP connection.

        On real hosts, a connection that is closed again before this call may be missed.
        """
        return member.process is not None and await member.host.call(
            has_tcp_connection, member.process.pid, self._isolates_nodes
        )

    async def describe_port_conflict(self, member: ClusterMember) -> str:
        """Return a message if another program has taken a port of a node that is down, or ""."""
        address = self.addresses[member.name]
        return await member.host.call(
            describe_port_conflict, member.host.address, list(address.ports.values())
        )

    async def describe_wrong_port(self, member: ClusterMember) -> str:
        """Return a message if a running node listens on other ports than its client port, or ""."""
        assert member.process is not None
        ports = self.addresses[member.name].ports
        others = [port for name, port in ports.items() if name != "client"]
        pid = member.process.pid
        return await member.host.call(describe_wrong_port, pid, ports["client"], others)

    async def route_new_ports(self, member: ClusterMember) -> None:
        """Make the ports reachable that a node has opened in addition to its assigned ones."""

    async def unreachable_service_hints(self, *hosts: Host) -> Sequence[str]:
        """Return hints if programs on `hosts` tried to connect out of an isolated network."""
        return ()

    # Port reservations, for a network that other programs use too

    def hand_over_ports(self, node: NodeId, environment: dict[str, str]) -> dict[str, str]:
        """Let a node that is about to start bind its ports, and return the environment for that."""
        return environment

    def hold_ports(self, node: NodeId) -> None:
        """Prevent other programs from taking a node's ports until it starts again."""

    def share_ports(self) -> None:
        """Keep the ports reserved while the nodes run; see `PortReservation.enable_sharing`."""

    def release_ports(self) -> None:
        """Release all reservations."""

    # Addresses

    def _assign_addresses(self) -> dict[NodeId, NodeAddress]:
        """Give each node its fixed ports, its default ports if possible, or else unique ports."""
        ports = {node: self._system.service_of(node).node_settings.ports for node in self._nodes}
        fixed = self._system.node_settings.fixed_ports
        if self._base_port or not self._allows_default_ports():
            if not (self._base_port or self.node_ports):
                self.node_ports = list(self._choose_ports(sum(map(len, ports.values()))))
            taken = {number for numbers in fixed.values() for number in numbers.values()}
            offered = itertools.count(self._base_port) if self._base_port else self.node_ports
            numbers = (number for number in offered if number not in taken)
            for node in [node for node in ports if node not in fixed]:
                ports[node] = {name: next(numbers) for name in ports[node]}
        ports |= fixed
        self._check_fixed_ports(fixed)

        return {
            node: NodeAddress(
                node,
                self.hosts.by_node[node].address,
                ports[node],
                uses_https=self._uses_https(node),
            )
            for node in ports
        }

    def _check_fixed_ports(self, fixed: Mapping[NodeId, Mapping[str, int]]) -> None:
        """Raise InfrastructureError if two nodes need the same port at one address."""
        owners: dict[tuple[str, int], NodeId] = {}
        for node, ports in fixed.items():
            for port in ports.values():
                owner = owners.setdefault((self.hosts.by_node[node].address, port), node)
                if owner != node:
                    raise InfrastructureError(
                        f"{owner} and {node} both need port {port}, but share an address. Each "
                        "needs a network namespace (see `weaklink doctor`) or a separate host",
                        code=ErrorCode.PORT_IN_USE,
                        node=node,
                        port=port,
                    )

    def _uses_https(self, node: NodeId) -> bool:
        return self._system.service_of(node).node_settings.uses_https

    def _allows_default_ports(self) -> bool:
        return not self.shares_localhost and len(distinct_hosts(self.hosts)) == len(self._nodes)

    def _choose_ports(self, count: int) -> Sequence[int]:
        """Return the port numbers for the nodes, which need `count` ports in total."""
        return self._config.ports or PORT_RANGE[count : 2 * count]

    def _identify_caller(self, connection: socket.socket) -> NodeId:
        """Return the node that opened a connection, or "" if that is unknown."""
        return peer_identity.identify_by_socket_owner(connection, self._list_sessions())

    def _list_sessions(self) -> dict[int, NodeId]:
        return {node.process.pid: node.name for node in self._nodes.values() if node.process}


async def run_nft(host: Host, command: Sequence[str], script: str) -> None:
    """Run an nft `command` on a host with `script` as its input, or raise InfrastructureError."""
    result = await host.run(command, input=script.encode())
    if result.exit_code:
        raise InfrastructureError(
            f"{host.name}: {result.first_line}",
            code=ErrorCode.NETWORK_SETUP_FAILED,
            host=host.name,
            output=result.first_line,
        )
