"""The addresses of external programs in network namespaces."""

from __future__ import annotations

import asyncio
from collections import Counter
from collections.abc import Mapping, Sequence

from msgspec.structs import replace

from weaklink.harness.drivers.live.links import loopback_nat
from weaklink.harness.drivers.live.links.fabric import NetworkFabric
from weaklink.harness.drivers.live.links.port_forward import HostServiceForwarder
from weaklink.harness.drivers.live.nodes.member import ClusterMember
from weaklink.harness.drivers.live.platforms.addresses import ExternalNetwork, run_nft
from weaklink.harness.drivers.live.platforms.host import Host, HostGroup
from weaklink.harness.drivers.live.platforms.namespaces import unshare
from weaklink.harness.drivers.live.platforms.namespaces.hosts import NamespaceHosts
from weaklink.harness.drivers.live.platforms.port_reservation import (
    query_listening_ports,
    read_listening_ports,
)
from weaklink.harness.history.node_state import NodeId
from weaklink.harness.interfaces.driver import DriverConfig
from weaklink.harness.interfaces.node_address import NodeAddresses
from weaklink.nemesis.actions import CLIENTS


class NamespaceNetwork(ExternalNetwork):
    """Forwards `host_services`. With `hosts: local`, NAT lets the nodes share 127.0.0.1.

    It must be created before the hosts are opened, while the thread is in the machine's network.

    Attributes:
        port_forwarder: Forwards `host_services`.
        nodes_that_see_callers: The nodes to which connections do not appear to come from
            127.0.0.1. Set them before `open`.
    """

    hosts: NamespaceHosts
    _isolates_nodes = True

    def __init__(
        self, config: DriverConfig, hosts: HostGroup, nodes: Mapping[NodeId, ClusterMember]
    ) -> None:
        super().__init__(config, hosts, nodes)
        settings = self._system.node_settings
        self.shares_localhost = config.hosts == "local" and settings.share_localhost
        knows_addresses = bool(settings.fixed_ports or settings.hostnames)
        self._redirects_own_addresses = knows_addresses and not self.shares_localhost
        self.port_forwarder = HostServiceForwarder(settings.host_services)
        self.nodes_that_see_callers: set[NodeId] = set()
        self._observed_ports: set[tuple[int, NodeId]] = set()  # Where nodes have listened so far.
        self._nat_lock = asyncio.Lock()

    async def open(self, fabric: NetworkFabric) -> None:
        await super().open(fabric)
        if self.shares_localhost:
            self.direct_addresses = {
                node: replace(address, address=self.hosts.management_addresses[node])
                for node, address in self.addresses.items()
            }
            await self._install_loopback_nat()
        elif self.relays and self._redirects_own_addresses:
            await self._redirect_to_relays()
        await self.port_forwarder.open(self.hosts.netns_fds)

    async def close(self) -> None:
        await self.port_forwarder.close()

    def get_advertised_addresses(self, name: NodeId) -> NodeAddresses:
        """Return the addresses at which a node, or CLIENTS, must connect to each node.

        With NAT, nodes get each other's real ports, which lead to the relays if there are any. A
        node can then find its own address in the list of members.
        """
        if name == CLIENTS or not (self.shares_localhost or self._redirects_own_addresses):
            return super().get_advertised_addresses(name)
        return {node: self.to_advertised_address(real) for node, real in self.addresses.items()}

    def is_listening(self, node: NodeId, port: int) -> bool | None:
        if not self.shares_localhost:  # Without NAT, it matters which address the node has bound.
            return None
        with unshare.in_netns(self.hosts.netns_fd(node)):
            return port in query_listening_ports()

    async def route_new_ports(self, member: ClusterMember) -> None:
        """Make any additional ports that the node `member` opened reachable through NAT.

        Additional ports are those that Weaklink did not assign to the node. A port on which several
        nodes listen gets no NAT rule, so it stays private to each node.

        Raises:
            InfrastructureError: If nft fails.
        """
        if not self.shares_localhost:
            return
        async with self._nat_lock:
            if member.process is None:  # It may have been killed while this task waited.
                return
            observed = {(port, CLIENTS) for port in query_listening_ports()}
            with unshare.in_netns(self.hosts.netns_fd(member.name)):
                observed |= {(port, member.name) for port in query_listening_ports()}
            if observed <= self._observed_ports:
                return

            observed |= self._observed_ports
            users = Counter(port for port, _ in observed)
            owners = {port: name for port, name in observed if users[port] == 1 and name != CLIENTS}
            for source in self.routes:
                extra = {
                    port: (self.get_host(owner).address, port)
                    for port, owner in owners.items()
                    if owner != source
                }
                rules = loopback_nat.format_port_map({**extra, **self._build_nat_targets(source)})
                await run_nft(self.get_host(source), loopback_nat.UPDATE_COMMAND, rules)
            self._observed_ports = observed

    async def unreachable_service_hints(self, *hosts: Host) -> Sequence[str]:
        """Return a hint if programs on `hosts` tried to reach services outside their namespace."""
        listings = await asyncio.gather(
            *(host.run(loopback_nat.LIST_ATTEMPTS_COMMAND) for host in hosts)
        )
        tables = (self.addresses, self.direct_addresses, *self.routes.values())
        own_addresses = [address for table in tables for address in table.values()]
        machine_ports = read_listening_ports() - {port for port, _ in self._observed_ports}

        missed: list[str] = []
        for listing in listings:
            if not listing.exit_code:
                missed += loopback_nat.find_unreachable_services(
                    listing.stdout, own_addresses, machine_ports
                )
        forwarded = self._system.node_settings.host_services
        services = ", ".join(
            service for service in dict.fromkeys(missed) if service not in forwarded
        )
        if not services:
            return ()
        problem = f"{services} cannot be reached from the run's isolated network"
        return (f"{problem}; if it is needed, add `host_services: [{services}]` to `system`",)

    async def _install_loopback_nat(self) -> None:
        """Let all nodes and clients reach one another at 127.0.0.1."""
        for name in self.routes:
            host = self.get_host(name)
            own = [
                host.address,
                *([self.direct_addresses[name].address] if name in self.direct_addresses else ()),
            ]
            table = loopback_nat.format_nat_table(
                own, self._build_nat_targets(name), hide_source=self._hides_sources(name)
            )
            await run_nft(host, loopback_nat.build_install_command(host.address), table)

    async def _redirect_to_relays(self) -> None:
        """Lead each node's connections to the addresses of its peers through the relays."""
        for source in self.addresses:
            targets = {
                (real.address, port): (relay.address, relay.ports[name])
                for real, relay in zip(
                    self.addresses.values(), self.routes[source].values(), strict=True
                )
                if real.name != source
                for name, port in real.ports.items()
            }
            table = loopback_nat.format_redirect_table(targets)
            await run_nft(self.get_host(source), loopback_nat.UPDATE_COMMAND, table)

    def _hides_sources(self, name: NodeId) -> bool:
        """Return whether the connections to a node appear to come from 127.0.0.1."""
        return name != CLIENTS and name not in self.nodes_that_see_callers

    def _build_nat_targets(self, source: NodeId) -> loopback_nat.PortMap:
        """Return the NAT table for connections that the node `source` makes to 127.0.0.1.

        The table maps a port to the `(address, port)` at which `source` reaches another node. It
        includes the other nodes' real ports, which they may announce to peers. It also includes the
        ports of all TCP relays in front of those nodes, because one program may write its
        addresses into a file that another reads, as an installer does.
        """
        if source == CLIENTS:
            # The relays listen in this namespace, and SynBlackhole must reach each of them.
            known_routes = [self.routes[CLIENTS]]
        else:
            known_routes = list(self.routes.values())

        targets = {}
        for node, route in self.routes[source].items():
            if node == source:
                continue
            for addresses in (self.addresses, *known_routes):
                for name, port in addresses[node].ports.items():
                    targets[port] = (route.address, route.ports[name])
        return targets

    def get_host(self, name: NodeId) -> Host:
        """Return the host of a node, or of CLIENTS."""
        return self.hosts.controller_host if name == CLIENTS else self.hosts.by_node[name]
