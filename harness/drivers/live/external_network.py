"""Addresses, ports and routing of external programs."""

from __future__ import annotations

import asyncio
import socket
import sys
from collections import Counter
from collections.abc import Iterator, Mapping, Sequence

from msgspec.structs import replace

from weaklink.harness.base.error_codes import ErrorCode
from weaklink.harness.base.errors import InfrastructureError
from weaklink.harness.contracts.external_system import ExternalSystem, NodeAddress, NodeAddresses
from weaklink.harness.contracts.nemesis import CLIENTS
from weaklink.harness.contracts.stub_calls import SupportsStubCalls
from weaklink.harness.drivers.live.cluster_member import ClusterMember
from weaklink.harness.drivers.live.faketime import add_reuseport_preload
from weaklink.harness.drivers.live.hosts import unshare
from weaklink.harness.drivers.live.hosts.host import Host, HostGroup, distinct_hosts
from weaklink.harness.drivers.live.hosts.namespaces import NamespaceHosts
from weaklink.harness.drivers.live.hosts.simulated import SimulatedHosts
from weaklink.harness.drivers.live.network import loopback_nat, peer_identity
from weaklink.harness.drivers.live.network.connections import LOOPBACK, SocketAddress
from weaklink.harness.drivers.live.network.fabric import NetworkFabric
from weaklink.harness.drivers.live.network.port_forward import HostServiceForwarder
from weaklink.harness.drivers.live.network.tcp_relay_fabric import TcpRelayFabric
from weaklink.harness.drivers.live.port_reservation import (
    PORT_RANGE,
    PortReservation,
    describe_port_conflict,
    describe_wrong_port,
    find_free_ports,
    has_tcp_connection,
    read_listening_ports,
)
from weaklink.harness.history.node_state import NodeId


class ExternalNetwork:
    """Assigns addresses to external programs and makes them reachable. The creator must `close` it.

    Args:
        base_port: The first port to assign, or 0 to select ports automatically.
        is_local: Whether the plan says `hosts: local`, even if the nodes get namespaces.
        ports: See `DriverConfig.ports`.

    Attributes:
        addresses: Where each node listens.
        routes: For each node, and for CLIENTS, the addresses through which it reaches the nodes.
        direct_addresses: Addresses that bypass all injected faults.
        shares_localhost: Whether nodes on separate hosts reach one another at 127.0.0.1.
    """

    def __init__(
        self,
        system: ExternalSystem,
        hosts: HostGroup,
        nodes: Mapping[NodeId, ClusterMember],
        *,
        base_port: int,
        is_local: bool,
        ports: Sequence[int] = (),
    ) -> None:
        """Prepare to assign addresses and ports to the `nodes` of an external system.

        `base_port` is the first port to assign, or 0 to choose free ports. `is_local` says whether
        the plan has `hosts: local`, even if the nodes get network namespaces.
        """
        self._system = system
        self._hosts = hosts
        self._nodes = nodes
        self._base_port, self._ports = base_port, ports
        self.addresses: dict[NodeId, NodeAddress] = {}
        self.routes: Mapping[NodeId, NodeAddresses] = {}
        self.direct_addresses: NodeAddresses = {}
        has_namespaces = isinstance(hosts, NamespaceHosts)
        self.shares_localhost = isinstance(hosts, SimulatedHosts) or (
            has_namespaces and is_local and system.node_settings.share_localhost
        )
        self._port_forwarder = HostServiceForwarder(
            system.node_settings.host_services if has_namespaces else ()
        )
        self._relays: TcpRelayFabric | None = None
        # Only in this machine's own network.
        self._reservations: dict[NodeId, PortReservation] = {}
        self._observed_ports: set[tuple[int, NodeId]] = set()  # Where nodes have listened so far.
        self._nat_lock = asyncio.Lock()

    async def open(self, fabric: NetworkFabric) -> None:
        """Assign each node an address and ports, and make the nodes reachable through `fabric`.

        `fabric` is the network layer that injects link faults, and must already be open.

        Raises:
            InfrastructureError: If a port is unavailable or routing cannot be set up.
        """
        advertised = LOOPBACK if self.shares_localhost else ""
        self.direct_addresses = self.addresses = {
            node: replace(address, advertised_address=advertised)
            for node, address in self._assign_addresses().items()
        }
        if isinstance(fabric, TcpRelayFabric):
            self._relays = fabric
            by_name = self._system.capabilities.supports_peer_aliases
            self.routes = fabric.create_relays(
                self.addresses, self._identify_caller, by_name=by_name
            )
        else:
            self.routes = dict.fromkeys((*self.addresses, CLIENTS), self.addresses)
        if isinstance(self._hosts, SimulatedHosts):
            self._hosts.route_ports(
                {
                    port: node
                    for node, address in self.addresses.items()
                    for port in address.ports.values()
                }
            )
        if isinstance(self._hosts, NamespaceHosts):
            if self.shares_localhost:
                self.direct_addresses = {
                    node: replace(address, address=self._hosts.management_addresses[node])
                    for node, address in self.addresses.items()
                }
                await self._install_loopback_nat()
            await self._port_forwarder.open(self._hosts.netns_fds)

    def separate_client_routes(self) -> None:
        """Let request-level faults distinguish the clients from queries and health checks.

        In a simulation, all of these connect from the same host, so the clients get other ports for
        the same nodes. In a live run, only the clients connect through TCP relays anyway.
        """
        if not isinstance(self._hosts, SimulatedHosts):
            return
        routes = {
            node: replace(
                address,
                ports={name: self._hosts.alias_port(port) for name, port in address.ports.items()},
            )
            for node, address in self.addresses.items()
        }
        self.routes = {**self.routes, CLIENTS: routes}

    async def close(self) -> None:
        """Stop forwarding ports. Call `release_ports` once the nodes have exited."""
        await self._port_forwarder.close()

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
        if self._relays is not None:
            self._relays.admit_connections(node, for_clients=for_clients)

    async def has_connected(self, member: ClusterMember) -> bool:
        """Return whether a node has opened a TCP connection.

        On real hosts, a connection that is closed again before this call may be missed.
        """
        if isinstance(self._hosts, SimulatedHosts):
            return self._hosts.has_connected(member.name)
        return member.process is not None and await member.host.call(
            has_tcp_connection, member.process.pid, isinstance(self._hosts, NamespaceHosts)
        )

    async def describe_port_conflict(self, member: ClusterMember) -> str:
        """Return a message if another program has taken a port of a node that is down, or ""."""
        address = self.addresses[member.name]
        return await member.host.call(
            describe_port_conflict, address.address, [*address.ports.values()]
        )

    async def describe_wrong_port(self, member: ClusterMember) -> str:
        """Return a message if a running node listens on other ports than its client port, or ""."""
        assert member.process is not None
        port = self.addresses[member.name].ports["client"]
        return await member.host.call(describe_wrong_port, member.process.pid, port)

    # Stubs

    def bind_in_node(self, node: NodeId) -> socket.socket:
        """Return a socket of the controller that is bound to a node's port, in the node's network.

        Raises:
            InfrastructureError: If the port is in use.
        """
        hosts, address = self._hosts, self.addresses[node]
        host, port = address.address, address.ports["client"]
        if isinstance(hosts, SimulatedHosts):
            hosts.lend_port(node, port)
        elif isinstance(hosts, NamespaceHosts):
            host = ""  # The node also has a management address.
        if node in self._reservations:
            self._reservations[node].set_bindable(True)
        with unshare.in_netns(hosts.netns_fd(node) if isinstance(hosts, NamespaceHosts) else None):
            sock = socket.socket()
        sock.setsockopt(socket.SOL_SOCKET, socket.SO_REUSEADDR, 1)
        sock.setsockopt(socket.SOL_SOCKET, socket.SO_REUSEPORT, 1)
        try:
            sock.bind((host, port))
        except OSError as error:
            sock.close()
            message = f"cannot listen on port {port} for node {node}: {error.strerror}"
            raise InfrastructureError(
                message, code=ErrorCode.PORT_IN_USE, node=node, port=port
            ) from None
        return sock

    def identify_peer(self, peer: SocketAddress) -> NodeId | None:
        """Return the node or CLIENTS that has connected from `peer` to a stub, or None."""
        if self._relays is not None and (source := self._relays.sources.get(peer[1])):
            return source
        if isinstance(self._hosts, SimulatedHosts):
            return self._hosts.find_port_owner(peer[1])
        if not isinstance(self._hosts, NamespaceHosts):
            return None
        return next((name for name in self.routes if self._get_host(name).address == peer[0]), None)

    # Port reservations

    def hand_over_ports(self, node: NodeId, environment: dict[str, str]) -> dict[str, str]:
        """Allow a node that is about to start to bind the ports that Weaklink reserved.

        Returns:
            The environment for the node's process. If any ports are reserved, `environment` is
                extended to preload a library that lets the node share them.
        """
        if node in self._reservations:
            self._reservations[node].set_bindable(True)
        if not self._reservations:
            return environment
        return add_reuseport_preload(environment) | peer_identity.build_mark_environment(
            node, self.addresses
        )

    def hold_ports(self, node: NodeId) -> None:
        """Prevent other programs from taking a node's ports until it starts again."""
        if node in self._reservations:
            self._reservations[node].set_bindable(False)

    def share_ports(self) -> None:
        """Keep the nodes' ports reserved while the nodes run and restart, where possible.

        Other programs then cannot take the ports. This works only for a node whose program sets
        SO_REUSEPORT, because the node shares each port with the socket that reserves it.
        """
        for reservation in self._reservations.values():
            reservation.enable_sharing()

    def release_ports(self) -> None:
        """Release the TCP ports that were reserved for the nodes."""
        for reservation in self._reservations.values():
            reservation.close()
        self._reservations.clear()

    def _assign_addresses(self) -> dict[NodeId, NodeAddress]:
        """Choose and return the address and ports on which each node listens.

        Nodes use their service's default ports if each has a separate host, and distinct ports
        otherwise.
        """
        hosts = self._hosts
        default_ports = {
            node: self._system.service_of(node).node_settings.ports for node in self._nodes
        }
        is_shared = hosts.kind == "local"  # Other runs may use the same network.
        have_own_hosts = not is_shared and len(distinct_hosts(hosts)) == len(default_ports)
        if have_own_hosts and not (self._base_port or self.shares_localhost):
            return {
                node: NodeAddress(node, hosts.by_node[node].address, default_ports[node])
                for node in default_ports
            }
        count = sum(map(len, default_ports.values()))
        first_port = self._base_port or PORT_RANGE[0] + count
        port_numbers: Iterator[int] = iter(range(first_port, first_port + count))
        if self._ports and not self._base_port:
            port_numbers = iter(self._ports)
        if is_shared and not self._base_port:
            port_numbers = iter(find_free_ports(hosts.controller_host.address, count))
        addresses = {
            node: NodeAddress(
                node, hosts.by_node[node].address, {name: next(port_numbers) for name in ports}
            )
            for node, ports in default_ports.items()
        }
        if is_shared:
            self._reservations = {
                node: PortReservation(address)
                for node, address in addresses.items()
                if address.ports
            }
            if sys.platform != "linux":  # Elsewhere, a program cannot bind a reserved port.
                self.release_ports()
        return addresses

    def _identify_caller(self, connection: socket.socket) -> NodeId:
        """Return the node that opened a connection, or "" if that is unknown."""
        pids = {node.process.pid: node.name for node in self._nodes.values() if node.process}
        return peer_identity.identify_by_socket_owner(connection, pids)

    # Loopback NAT

    async def route_new_ports(self, member: ClusterMember) -> None:
        """Make any additional ports that the node `member` opened reachable through NAT.

        Additional ports are those that Weaklink did not assign to the node. A port on which several
        nodes listen gets no NAT rule, so it stays private to each node.

        Raises:
            InfrastructureError: If nft fails.
        """
        if not (self.shares_localhost and isinstance(self._hosts, NamespaceHosts)):
            return
        async with self._nat_lock:
            if member.process is None:  # It may have been killed while this task waited.
                return
            pids: dict[NodeId, int | str] = {
                member.name: member.process.pid,
                CLIENTS: "thread-self",
            }
            observed = {
                (port, name) for name, pid in pids.items() for port in read_listening_ports(pid)
            }
            if observed <= self._observed_ports:
                return
            observed |= self._observed_ports
            users = Counter(port for port, _ in observed)
            owners = {port: name for port, name in observed if users[port] == 1 and name != CLIENTS}
            for source in self.routes:
                extra = {
                    port: (self._get_host(owner).address, port)
                    for port, owner in owners.items()
                    if owner != source
                }
                rules = loopback_nat.format_port_map({**extra, **self._build_nat_targets(source)})
                await run_nft(self._get_host(source), loopback_nat.UPDATE_COMMAND, rules)
            self._observed_ports = observed

    async def unreachable_service_hints(self, *hosts: Host) -> Sequence[str]:
        """Return a hint if programs on `hosts` tried to reach services outside their namespace."""
        if not isinstance(self._hosts, NamespaceHosts):
            return ()
        listings = await asyncio.gather(
            *(host.run(loopback_nat.LIST_ATTEMPTS_COMMAND) for host in hosts)
        )
        tables = (self.addresses, self.direct_addresses, *self.routes.values())
        own_addresses = [address for table in tables for address in table.values()]
        machine_ports = read_listening_ports() - {port for port, _ in self._observed_ports}
        missed = dict.fromkeys(
            service
            for listing in listings
            if not listing.exit_code
            for service in loopback_nat.find_unreachable_services(
                listing.stdout, own_addresses, machine_ports
            )
        )
        services = ", ".join(
            service for service in missed if service not in self._system.node_settings.host_services
        )
        if not services:
            return ()
        problem = f"{services} cannot be reached from the run's isolated network"
        return (f"{problem}; if it is needed, add `host_services: [{services}]` to `system`",)

    async def _install_loopback_nat(self) -> None:
        """Let all nodes and clients reach one another at 127.0.0.1."""
        for name in self.routes:
            host = self._get_host(name)
            own = [
                host.address,
                *([self.direct_addresses[name].address] if name in self.direct_addresses else ()),
            ]
            is_stub = isinstance(self._system.service_of(name), SupportsStubCalls)
            table = loopback_nat.format_nat_table(
                own, self._build_nat_targets(name), hide_source=name != CLIENTS and not is_stub
            )
            await run_nft(host, loopback_nat.build_install_command(host.address), table)

    def _build_nat_targets(self, source: NodeId) -> loopback_nat.PortMap:
        """Return the NAT table for connections that the node `source` makes to 127.0.0.1.

        The table maps a port to the `(address, port)` at which `source` reaches another node. It
        includes the other nodes' real ports, which they may announce to peers. It also includes the
        ports of the TCP relays in front of those nodes.
        """
        return {
            port: (route.address, route.ports[name])
            for node, route in self.routes[source].items()
            if node != source
            for name, own_port in self.addresses[node].ports.items()
            for port in (own_port, route.ports[name])
        }

    def _get_host(self, name: NodeId) -> Host:
        """Return the host on which the node `name` runs.

        The special name CLIENTS stands for the workload's clients, which run on the controller's
        host.
        """
        return self._hosts.controller_host if name == CLIENTS else self._hosts.by_node[name]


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
