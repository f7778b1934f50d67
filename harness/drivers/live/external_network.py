"""Addresses, ports and routing of external programs."""

from __future__ import annotations

import asyncio
import socket
import sys
from collections import Counter
from collections.abc import Mapping, Sequence

from msgspec.structs import replace

from weaklink.harness.base.error_codes import ErrorCode
from weaklink.harness.base.errors import InfrastructureError
from weaklink.harness.contracts.external_system import ExternalSystem, NodeAddress, NodeAddresses
from weaklink.harness.contracts.nemesis import CLIENTS
from weaklink.harness.drivers.live.faketime import sharing
from weaklink.harness.drivers.live.hosts.host import Host, Hosts, distinct
from weaklink.harness.drivers.live.hosts.namespaces import Namespaces
from weaklink.harness.drivers.live.hosts.simulated import SimulatedHosts
from weaklink.harness.drivers.live.member import Member
from weaklink.harness.drivers.live.network import loopback_nat, peer_identity
from weaklink.harness.drivers.live.network.connections import LOOPBACK
from weaklink.harness.drivers.live.network.fabric import Fabric
from weaklink.harness.drivers.live.network.port_forward import Reach
from weaklink.harness.drivers.live.network.tcp_relay_fabric import Relayed
from weaklink.harness.drivers.live.ports import FREE, Reserved, free, listening
from weaklink.harness.history.node_state import NodeId


class ExternalNetwork:
    """Assigns addresses to external programs and makes them reachable. The creator must `close` it.

    Args:
        base_port: The first port to assign, or 0 to select ports automatically.
        is_local: Whether the plan says `hosts: local`, even if the nodes get namespaces.

    Attributes:
        addresses: Where each node listens.
        routes: For each node, and for CLIENTS, the addresses through which it reaches the nodes.
        direct: Addresses that bypass all injected faults.
    """

    def __init__(
        self,
        database: ExternalSystem,
        hosts: Hosts,
        nodes: Mapping[NodeId, Member],
        *,
        base_port: int,
        is_local: bool,
    ) -> None:
        self._database = database
        self._hosts = hosts
        self._nodes = nodes
        self._base_port = base_port
        self.addresses: dict[NodeId, NodeAddress] = {}
        self.routes: Mapping[NodeId, NodeAddresses] = {}
        self.direct: NodeAddresses = {}
        has_namespaces = isinstance(hosts, Namespaces)
        self._uses_loopback = isinstance(hosts, SimulatedHosts) or (
            has_namespaces and is_local and database.node_settings.share_localhost
        )
        self._port_forwarder = Reach(database.node_settings.host_services if has_namespaces else ())
        self._relays: Relayed | None = None
        self._reservations: dict[NodeId, Reserved] = {}  # Only in this machine's own network.
        self._observed_ports: set[tuple[int, NodeId]] = set()  # Where nodes have listened so far.
        self._nat_lock = asyncio.Lock()

    async def open(self, fabric: Fabric) -> None:
        """Assign addresses and set up routes over an open fabric, or raise InfrastructureError."""
        self.direct = self.addresses = self._assign_addresses()
        if isinstance(fabric, Relayed):
            self._relays = fabric
            by_name = self._database.capabilities.supports_peer_aliases
            self.routes = fabric.lay(self.addresses, self._identify_caller, by_name=by_name)
        else:
            self.routes = dict.fromkeys((*self.addresses, CLIENTS), self.addresses)
        if isinstance(self._hosts, SimulatedHosts):
            self._hosts.lead(
                {port: node for node, at in self.addresses.items() for port in at.ports.values()}
            )
        if isinstance(self._hosts, Namespaces):
            if self._uses_loopback:
                self.direct = {
                    node: replace(place, address=self._hosts.aside[node])
                    for node, place in self.addresses.items()
                }
                await self._install_loopback_nat()
            await self._port_forwarder.open(self._hosts.networks)

    async def close(self) -> None:
        """Stop forwarding ports. Call `release_ports` once the nodes have exited."""
        await self._port_forwarder.close()

    def advertised(self, place: NodeAddress) -> NodeAddress:
        """Return an address in the form in which programs are given it."""
        return replace(place, address=LOOPBACK) if self._uses_loopback else place

    def advertised_to(self, name: NodeId) -> NodeAddresses:
        """Return the addresses of all nodes as they are given to one node, or to CLIENTS."""
        return {node: self.advertised(place) for node, place in self.routes[name].items()}

    def open_relays(self, node: NodeId, *, for_clients: bool) -> None:
        """Let peers, or clients, connect to a node through its relays, if the fabric has any."""
        if self._relays is not None:
            self._relays.begin(node, for_clients=for_clients)

    # Port reservations

    def hand_over_ports(self, node: NodeId, environment: dict[str, str]) -> dict[str, str]:
        """Let a starting node bind its ports, and return `environment` extended for that."""
        if node in self._reservations:
            self._reservations[node].open(True)
        if not self._reservations:
            return environment
        return sharing(environment) | peer_identity.marked(node, self.addresses)

    def hold_ports(self, node: NodeId) -> None:
        """Prevent other programs from taking a node's ports until it starts again."""
        if node in self._reservations:
            self._reservations[node].open(False)

    def share_ports(self) -> None:
        """Keep the ports reserved permanently if the started programs can share them."""
        for reservation in self._reservations.values():
            reservation.share()

    def release_ports(self) -> None:
        """Give up all reservations."""
        for reservation in self._reservations.values():
            reservation.close()
        self._reservations.clear()

    def _assign_addresses(self) -> dict[NodeId, NodeAddress]:
        """Use the default ports if each node has a host to itself, and distinct ports otherwise."""
        hosts = self._hosts
        defaults = {
            node: self._database.service_of(node).node_settings.ports for node in self._nodes
        }
        is_shared = hosts.kind == "local"  # Other runs may use the same network.
        have_own_hosts = not is_shared and len(distinct(hosts)) == len(defaults)
        if have_own_hosts and not (self._base_port or self._uses_loopback):
            return {
                node: NodeAddress(node, hosts.of[node].address, defaults[node]) for node in defaults
            }
        count = sum(map(len, defaults.values()))
        first = self._base_port or FREE[0] + count
        numbers = iter(range(first, first + count))
        if is_shared and not self._base_port:
            numbers = iter(free(hosts.own.address, count))
        addresses = {
            node: NodeAddress(node, hosts.of[node].address, {name: next(numbers) for name in ports})
            for node, ports in defaults.items()
        }
        if is_shared:
            self._reservations = {node: Reserved(at) for node, at in addresses.items() if at.ports}
            if sys.platform != "linux":  # Elsewhere, a program cannot bind a reserved port.
                self.release_ports()
        return addresses

    def _identify_caller(self, connection: socket.socket) -> NodeId:
        """Return the node that opened a connection, or "" if that is unknown."""
        pids = {node.running.pid: node.name for node in self._nodes.values() if node.running}
        return peer_identity.owner(connection, pids)

    # Loopback NAT

    async def route_new_ports(self, member: Member) -> None:
        """Route the ports that a node has opened although the plan does not name them.

        A port on which several nodes listen stays private to each of them.

        Raises:
            InfrastructureError: If nft fails.
        """
        if not (self._uses_loopback and isinstance(self._hosts, Namespaces)):
            return
        async with self._nat_lock:
            if member.running is None:  # It may have been killed while this task waited.
                return
            pids: dict[NodeId, int | str] = {
                member.name: member.running.pid,
                CLIENTS: "thread-self",
            }
            observed = {(port, name) for name, pid in pids.items() for port in listening(pid)}
            if observed <= self._observed_ports:
                return
            observed |= self._observed_ports
            users = Counter(port for port, _ in observed)
            owners = {port: name for port, name in observed if users[port] == 1 and name != CLIENTS}
            for source in self.routes:
                extra = {
                    port: (self._host(owner).address, port)
                    for port, owner in owners.items()
                    if owner != source
                }
                rules = loopback_nat.led({**extra, **self._nat_targets(source)})
                await _run_nft(self._host(source), loopback_nat.CHANGE, rules)
            self._observed_ports = observed

    async def unreachable_service_hints(self, *hosts: Host) -> Sequence[str]:
        """Return a hint if programs on `hosts` tried to reach services outside their namespace."""
        if not isinstance(self._hosts, Namespaces):
            return ()
        listings = await asyncio.gather(*(host.run(loopback_nat.LISTING) for host in hosts))
        tables = (self.addresses, self.direct, *self.routes.values())
        own_addresses = [place for table in tables for place in table.values()]
        machine_ports = listening() - {port for port, _ in self._observed_ports}
        missed = dict.fromkeys(
            service
            for listing in listings
            if not listing.code
            for service in loopback_nat.missed(listing.out, own_addresses, machine_ports)
        )
        services = ", ".join(
            service
            for service in missed
            if service not in self._database.node_settings.host_services
        )
        if not services:
            return ()
        problem = f"{services} cannot be reached from the run's own network"
        return (f"{problem}; if it is needed, add `host_services: [{services}]` to `system`",)

    async def _install_loopback_nat(self) -> None:
        """Let all nodes and clients reach one another at 127.0.0.1."""
        for name in self.routes:
            host = self._host(name)
            own = [host.address, *([self.direct[name].address] if name in self.direct else ())]
            table = loopback_nat.table(own, self._nat_targets(name), hides=name != CLIENTS)
            await _run_nft(host, loopback_nat.lay(host.address), table)

    def _nat_targets(self, source: NodeId) -> loopback_nat.Ways:
        """Map the other nodes' own ports, which they may announce, and those of their relays."""
        return {
            port: (route.address, route.ports[name])
            for node, route in self.routes[source].items()
            if node != source
            for name, own_port in self.addresses[node].ports.items()
            for port in (own_port, route.ports[name])
        }

    def _host(self, name: NodeId) -> Host:
        return self._hosts.own if name == CLIENTS else self._hosts.of[name]


async def _run_nft(host: Host, command: Sequence[str], script: str) -> None:
    result = await host.run(command, input=script.encode())
    if result.code:
        raise InfrastructureError(
            f"{host.name}: {result.complaint}",
            code=ErrorCode.NETWORK_SETUP_FAILED,
            host=host.name,
            output=result.complaint,
        )
