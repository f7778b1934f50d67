"""How the controller reaches containers, and where it intercepts their requests.

Each TCP relay here listens in one network and connects from another (see holder_sockets.py):

| Used by | Listens at | Connects from |
|---|---|---|
| Clients | 127.0.0.1 of this machine | the clients' holder, so link faults apply |
| Properties and probes | 127.0.0.1 of this machine | the node's own holder, so none applies |
| A node, if requests are intercepted | its holder, where nftables redirects it | its holder |

Relays never inject link faults, which act on packets as between any two hosts. A relay refuses
connections until its target port accepts them, so programs that probe a port are not misled.
"""

from __future__ import annotations

import asyncio
import socket
from collections.abc import Callable, Collection, Mapping
from contextlib import suppress
from functools import partial
from ipaddress import ip_address
from urllib.parse import urlsplit

from weaklink.apps.cluster.config import ApplicationConfig
from weaklink.apps.cluster.taps import list_route_addresses
from weaklink.apps.compose.container_spec import ContainerAddress
from weaklink.apps.compose.containers import helper_main, nft_rules
from weaklink.apps.compose.containers.engine import run_in_thread
from weaklink.apps.compose.containers.helper_server import HelperServer
from weaklink.apps.compose.containers.hosts import ContainerHost, ContainerHosts
from weaklink.apps.intercept.bypass_monitor import BypassMonitor, MonitoredNode
from weaklink.apps.intercept.interception import RequestInterception
from weaklink.apps.intercept.relay_interception import DROP_PACKETS_OPTION, InterceptingRelays
from weaklink.harness.base.error_codes import ErrorCode
from weaklink.harness.base.errors import InfrastructureError
from weaklink.harness.drivers.live.links import loopback_nat, peer_identity
from weaklink.harness.drivers.live.links.connections import LOOPBACK, SocketAddress
from weaklink.harness.drivers.live.links.fabric import NetworkFabric
from weaklink.harness.drivers.live.links.tcp_relay import Streams, TcpRelay
from weaklink.harness.drivers.live.nodes.member import ClusterMember
from weaklink.harness.drivers.live.platforms.addresses import ExternalNetwork, run_nft
from weaklink.harness.drivers.live.platforms.host import HostGroup
from weaklink.harness.history.node_state import NodeId
from weaklink.harness.interfaces.driver import DriverConfig
from weaklink.harness.interfaces.node_address import NodeAddress
from weaklink.nemesis.actions import CLIENTS, DirectedLink

PROBE_INTERVAL_RANGE_S = 0.02, 0.25
DISCOVERY_INTERVAL_S = 0.7  # TCP repeats a SYN after 1 s.
DOCKER_RESOLVER = "127.0.0.11"


class ContainerRelays(InterceptingRelays):
    """Relays that connect from the holder of each link's source."""

    def __init__(self, seed: str, hosts: ContainerHosts) -> None:
        super().__init__(seed)
        self.used_links = set[DirectedLink]()
        self._hosts = hosts

    def add_relay(
        self,
        link: DirectedLink,
        port: int,
        address: str,
        bind: Callable[[SocketAddress], socket.socket],
    ) -> TcpRelay:
        """Create a relay to a port of the link's target. `bind` creates its socket at `address`."""
        target = (self._hosts.by_node[link[1]].address, port)

        def on_accept(_: TcpRelay, sock: socket.socket) -> None:
            self.used_links.add(link)
            self._start_forwarding(link, target, sock)

        self._relays.append(TcpRelay(link[1], link[:1], address, on_accept, bind))
        return self._relays[-1]

    def find_real_peer(self, peer: SocketAddress) -> SocketAddress:
        found = (
            host.holder.sockets.find_real_peer(peer) for host in self._hosts.containers.values()
        )
        return next(filter(None, found), peer)

    def _drop_incoming_packets(self, writer: asyncio.StreamWriter) -> None:
        peer = writer.get_extra_info("peername")
        hosts = self._hosts.containers.values()
        if not any(
            host.holder.sockets.set_remote_option(peer, *DROP_PACKETS_OPTION) for host in hosts
        ):
            super()._drop_incoming_packets(writer)

    async def _connect(self, link: DirectedLink, target: SocketAddress) -> Streams:
        sock = await connect_from(self._hosts.containers[link[0]], target)
        return await asyncio.open_connection(sock=sock)


async def connect_from(host: ContainerHost, target: SocketAddress) -> socket.socket:
    """Connect to `target` from a holder's network, past any relay there, or raise OSError."""
    return await host.holder.sockets.connect(target, nft_rules.RELAY_MARK)


class _HolderUnixTable:
    def __init__(self, host: ContainerHost) -> None:
        self._holder = host.holder

    async def wait_for_peers(self, known: Collection[str]) -> list[str]:
        return list(await self._holder.call_async(HelperServer.wait_for_unix_peers, known))

    def close(self) -> None:
        """Do nothing, because the holder closes the table after each call."""


class ContainerNetwork(ExternalNetwork):
    """The addresses of containers. Nodes use their own ports, and find each other by name.

    It has its own relays, so it is its own `NetworkTap` too.
    """

    hosts: ContainerHosts
    can_be_bypassed = True
    _config: ApplicationConfig

    def __init__(
        self, config: DriverConfig, hosts: HostGroup, nodes: Mapping[NodeId, ClusterMember]
    ) -> None:
        super().__init__(config, hosts, nodes)
        self._link_relays = ContainerRelays(str(config.seed), self.hosts)
        self._direct_relays = ContainerRelays(str(config.seed), self.hosts)  # Never intercepted.
        self._relays_by_port: dict[NodeId, dict[int, list[TcpRelay]]] = {}
        self._watchers: dict[NodeId, asyncio.Future[list[None]]] = {}
        self._relay_addresses = set[SocketAddress]()
        self._discovery: asyncio.Task[None] | None = None
        self._discovery_lock = asyncio.Lock()
        self._pending_redirects: dict[NodeId, dict[SocketAddress, SocketAddress]] = {}

    @property
    def interception(self) -> RequestInterception:
        return self._link_relays.interception

    @property
    def used_links(self) -> set[DirectedLink]:
        """The links on which a connection has been relayed."""
        return self._link_relays.used_links

    @property
    def forwarded_chunks(self) -> int:
        return self._link_relays.forwarded_chunks

    async def open(self, fabric: NetworkFabric) -> None:
        """Create the relays, and keep the containers from connecting to anything else."""
        hosts = self.hosts
        self.direct_addresses = self.addresses = {
            node: self._relay_to(node, node) for node in self._nodes
        }
        clients = {node: self._relay_to(CLIENTS, node) for node in self._nodes}
        self.routes = dict.fromkeys((*self._nodes, CLIENTS), clients)

        addresses = [host.address for host in hosts.containers.values()]
        if hosts.model.has_external_network:
            allowed = None
            engine = urlsplit(hosts.project.address.url)
            api_port = engine.port if engine.scheme == "tcp" else 0
            guard = nft_rules.format_api_guard(addresses, api_port)
        else:
            allowed = addresses
            guard = ""

        await asyncio.gather(
            *(
                run_nft(
                    host,
                    loopback_nat.UPDATE_COMMAND,
                    nft_rules.format_table(allowed, self._list_intercepted(source))
                    + guard
                    + nft_rules.format_redirects(self._create_redirects(source)),
                )
                for source, host in hosts.containers.items()
            )
        )
        self._discovery = asyncio.create_task(self._keep_discovering())

    async def close(self) -> None:
        watchers = [task for task in (*self._watchers.values(), self._discovery) if task]
        for watcher in watchers:
            watcher.cancel()
        await asyncio.gather(*watchers, return_exceptions=True)
        await asyncio.gather(self._link_relays.close(), self._direct_relays.close())

    def create_bypass_monitor(self, services: Mapping[NodeId, str]) -> BypassMonitor:
        nodes = [
            MonitoredNode(services.get(node, node), host, _HolderUnixTable(host))
            for node, host in self.hosts.containers.items()
            if node != CLIENTS
        ]
        return BypassMonitor(nodes, relay_mark=nft_rules.RELAY_MARK)

    def list_host_names(self, node: NodeId) -> list[str]:
        return [*list_route_addresses(self, node), *self.hosts.model.identities[node].aliases]

    def _relay_to(self, source: NodeId, node: NodeId) -> NodeAddress:
        ports = {
            name: self._create_relay(source, node, port)[1]
            for name, port in self.hosts.model.ports[node].items()
        }
        uses_https = self._uses_https(node)
        if node not in self.hosts.model.containers:
            return NodeAddress(node, LOOPBACK, ports, uses_https=uses_https)
        prefix = self.hosts.project.get_exec_prefix(node)
        return ContainerAddress(node, LOOPBACK, ports, uses_https=uses_https, exec_prefix=prefix)

    def _list_intercepted(self, source: NodeId) -> list[str]:
        if not self._config.intercepts_requests or source == CLIENTS:
            return []
        return [host.address for node, host in self.hosts.by_node.items() if node != source]

    async def list_open_ports(self, node: NodeId) -> set[int]:
        """Return the TCP ports at which other containers can reach a node's programs."""
        holder = self.hosts.containers[node].holder
        sockets = await run_in_thread(holder.call, helper_main.list_sockets)
        return {
            port
            for address, port in sockets["listeners"]
            if not ip_address(address.removeprefix("::ffff:")).is_loopback
            and (address, port) not in self._relay_addresses
        }

    async def _keep_discovering(self) -> None:
        while True:
            await asyncio.sleep(DISCOVERY_INTERVAL_S)
            with suppress(InfrastructureError):  # The machine is busy. The next round retries.
                await self.relay_undeclared_ports(*self._watchers)

    async def relay_undeclared_ports(self, *nodes: NodeId) -> None:
        """Make the relays to these nodes match their open ports, or raise InfrastructureError."""
        async with self._discovery_lock:
            for node in filter(self._list_intercepted, nodes):
                watcher = self._watchers.get(node)
                ports = await self.list_open_ports(node)
                if watcher and watcher is self._watchers.get(node):  # It was not killed meanwhile.
                    self._update_relays(node, ports)
            for source, redirects in list(self._pending_redirects.items()):
                script = nft_rules.format_redirects(redirects)
                await run_nft(self.hosts.containers[source], loopback_nat.UPDATE_COMMAND, script)
                del self._pending_redirects[source]

    def _update_relays(self, node: NodeId, open_ports: set[int]) -> None:
        known = self._relays_by_port.setdefault(node, {})
        for port in open_ports - known.keys():
            target = self.hosts.by_node[node].address, port
            for source in self._nodes.keys() - {node}:
                address = self._create_relay(source, node, port)
                self._pending_redirects.setdefault(source, {})[target] = address
        for port in known.keys() - self.hosts.model.ports[node].values():
            for relay in known[port]:
                if port in open_ports:
                    relay.listen(())
                else:
                    relay.refuse_connections()

    def open_direct_relay(self, node: NodeId, port: int) -> SocketAddress:
        """Return a new address at which the controller reaches any open port of a node."""
        bind = peer_identity.bind_shared_socket
        relay = self._direct_relays.add_relay((node, node), port, LOOPBACK, bind)
        relay.listen(())
        return LOOPBACK, relay.port

    def _create_redirects(self, source: NodeId) -> Mapping[SocketAddress, SocketAddress]:
        """Create a relay from `source` to each port of the other nodes, and map the port to it."""
        if not self._config.intercepts_requests or source == CLIENTS:
            return {}
        return {
            (self.hosts.by_node[node].address, port): self._create_relay(source, node, port)
            for node, ports in self.hosts.model.ports.items()
            if node != source
            for port in ports.values()
        }

    def _create_relay(self, source: NodeId, node: NodeId, port: int) -> SocketAddress:
        """Return a new address at which `source` reaches a node's port.

        If `source` is the node itself, the address is the controller's, and faults do not apply.
        """
        relays = self._direct_relays if source == node else self._link_relays
        link = (source, node)
        if source in (CLIENTS, node):
            address = LOOPBACK
            relay = relays.add_relay(link, port, address, peer_identity.bind_shared_socket)
        else:
            holder = self.hosts.containers[source].holder
            address = holder.address
            relay = relays.add_relay(link, port, address, holder.sockets.bind)
        self._relays_by_port.setdefault(node, {}).setdefault(port, []).append(relay)
        self._relay_addresses.add((address, relay.port))
        return address, relay.port

    def open_relays(self, node: NodeId, *, for_clients: bool) -> None:
        """Open each relay to a node as soon as its port is open. Clients are not held back."""
        if not for_clients:
            self.close_relays(node)
            ports = self._relays_by_port.get(node, {})
            self._watchers[node] = asyncio.gather(*map(partial(self._watch_port, node), ports))

    async def _watch_port(self, node: NodeId, port: int) -> None:
        host = self.hosts.containers[node]
        (interval_s, max_interval_s) = PROBE_INTERVAL_RANGE_S
        while True:
            with suppress(OSError), await connect_from(host, (host.address, port)):
                break
            await asyncio.sleep(interval_s := min(1.1 * interval_s, max_interval_s))
        for relay in self._relays_by_port[node][port]:
            relay.listen(())

    def close_relays(self, node: NodeId) -> None:
        if watcher := self._watchers.pop(node, None):
            watcher.cancel()
            # Retrieve any exception, so that asyncio does not log it.
            watcher.add_done_callback(lambda task: task.cancelled() or task.exception())
        for relays in self._relays_by_port.get(node, {}).values():
            for relay in relays:
                relay.refuse_connections()

    async def has_connected(self, member: ClusterMember) -> bool:
        """Return whether a node has a TCP connection."""
        holder = self.hosts.containers[member.name].holder
        return bool((await run_in_thread(holder.call, helper_main.list_sockets))["has_connection"])

    async def describe_port_conflict(self, member: ClusterMember) -> str:
        """Return "", because no other program can listen in a node's network."""
        return ""

    async def describe_wrong_port(self, member: ClusterMember) -> str:
        """Return why a node's client port cannot be reached, or "" if it can."""
        host = self.hosts.containers[member.name]
        port = self.hosts.model.ports[member.name]["client"]
        with suppress(OSError), await connect_from(host, (host.address, port)):
            return ""

        sockets = await run_in_thread(host.holder.call, helper_main.list_sockets)
        listeners = [
            (address, open_port)
            for address, open_port in sockets["listeners"]
            if address not in (DOCKER_RESOLVER, host.address)
        ]
        if local := [address for address, open_port in listeners if open_port == port]:
            return (
                f"it listens on port {port} only at {local[0]}, which no other container can reach"
            )

        others = " and ".join(map(str, sorted({open_port for _, open_port in listeners})))
        remedy = "if that is correct, set its `port` in the plan's `services`"
        if others:
            return f"it listens on port {others} instead of {port}; {remedy}"
        return f"it does not listen on port {port}; {remedy} to `none`"

    def bind_in_node(self, node: NodeId, port_name: str) -> socket.socket:
        """Return a socket that is bound to a stub's port in its holder."""
        port = self.hosts.model.ports[node][port_name]
        try:
            return self.hosts.containers[node].holder.sockets.bind(("", port))
        except OSError as error:
            message = f"cannot listen on port {port} for node {node}: {error}"
            raise InfrastructureError(
                message, code=ErrorCode.PORT_UNAVAILABLE, node=node, port=port
            ) from None

    def identify_peer(self, peer: SocketAddress) -> NodeId | None:
        """Return the node or CLIENTS that has connected from `peer` to a stub, or None."""
        hosts = self.hosts.containers.items()
        peer = self._link_relays.find_real_peer(peer)
        return next((name for name, host in hosts if host.address == peer[0]), None)
