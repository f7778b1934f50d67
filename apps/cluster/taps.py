"""What stubs and interception need from the network of each kind of host."""

from __future__ import annotations

import socket
from collections.abc import Mapping
from typing import Protocol

from weaklink.apps.intercept.bypass_monitor import BypassMonitor, MonitoredNode
from weaklink.apps.intercept.interception import RequestInterception
from weaklink.apps.intercept.relay_interception import InterceptingFabric
from weaklink.apps.intercept.unix_sockets import UnixSocketTable
from weaklink.harness.base.error_codes import ErrorCode
from weaklink.harness.base.errors import InfrastructureError
from weaklink.harness.drivers.live.links.connections import LOOPBACK, SocketAddress
from weaklink.harness.drivers.live.platforms.addresses import ExternalNetwork
from weaklink.harness.drivers.live.platforms.local.addresses import LocalNetwork
from weaklink.harness.drivers.live.platforms.namespaces import unshare
from weaklink.harness.drivers.live.platforms.namespaces.addresses import NamespaceNetwork
from weaklink.harness.history.node_state import NodeId


class NetworkTap(Protocol):
    """Lets the controller intercept a network's requests, and listen in place of a node.

    Attributes:
        can_be_bypassed: Whether nodes can communicate without `interception` seeing it.
    """

    can_be_bypassed: bool

    @property
    def interception(self) -> RequestInterception:
        """What intercepts the requests on the network's routes, if the run needs that."""
        ...

    def create_bypass_monitor(self, services: Mapping[NodeId, str]) -> BypassMonitor | None:
        """Return a monitor for the nodes of these services, or None if the hosts have none."""
        ...

    def bind_in_node(self, node: NodeId, port_name: str) -> socket.socket:
        """Return a socket of the controller that is bound to a node's port, in the node's network.

        Raises:
            InfrastructureError: If the port is in use.
        """
        ...

    def list_host_names(self, node: NodeId) -> list[str]:
        """Return the names and IP addresses at which programs may reach a node."""
        ...

    def identify_peer(self, peer: SocketAddress) -> NodeId | None:
        """Return the node or CLIENTS that has connected from `peer` to a stub, or None."""
        ...


def list_route_addresses(network: ExternalNetwork, node: NodeId) -> list[str]:
    """Return the IP addresses at which programs may reach a node."""
    return [LOOPBACK, *(route[node].address for route in network.routes.values())]


class RelayTap:
    """The `NetworkTap` of any network whose connections pass through the controller's relays."""

    can_be_bypassed = True

    def __init__(self, network: ExternalNetwork) -> None:
        self._network = network

    @property
    def interception(self) -> RequestInterception:
        relays = self._network.relays
        assert isinstance(relays, InterceptingFabric), "only TCP relays can intercept requests"
        return relays.interception

    def create_bypass_monitor(self, services: Mapping[NodeId, str]) -> BypassMonitor | None:
        return None

    def bind_in_node(self, node: NodeId, port_name: str) -> socket.socket:
        port = self._network.addresses[node].ports[port_name]
        sock, host = self._create_stub_socket(node)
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

    def _create_stub_socket(self, node: NodeId) -> tuple[socket.socket, str]:
        """Return an unbound socket in a node's network, and the IP address that it must bind."""
        return socket.socket(), self._network.addresses[node].address

    def list_host_names(self, node: NodeId) -> list[str]:
        return list_route_addresses(self._network, node)

    def identify_peer(self, peer: SocketAddress) -> NodeId | None:
        relays = self._network.relays
        if not isinstance(relays, InterceptingFabric):
            return None
        return relays.sources.get(peer[1]) or None


class LocalTap(RelayTap):
    """The tap of nodes that share the machine's network, where their ports are reserved."""

    _network: LocalNetwork

    def _create_stub_socket(self, node: NodeId) -> tuple[socket.socket, str]:
        self._network.open_ports(node)
        return super()._create_stub_socket(node)


class NamespaceTap(RelayTap):
    """The tap of nodes that have network namespaces."""

    _network: NamespaceNetwork

    def create_bypass_monitor(self, services: Mapping[NodeId, str]) -> BypassMonitor:
        hosts = self._network.hosts
        nodes = []
        for node, host in hosts.by_node.items():
            with unshare.in_netns(hosts.netns_fd(node)):
                table = UnixSocketTable()
            nodes.append(MonitoredNode(services.get(node, node), host, table))
        return BypassMonitor(
            nodes,
            relay_address=hosts.controller_host.address,
            host_services=self._network.port_forwarder.services,
        )

    def identify_peer(self, peer: SocketAddress) -> NodeId | None:
        network = self._network
        owners = (name for name in network.routes if network.get_host(name).address == peer[0])
        return super().identify_peer(peer) or next(owners, None)

    def _create_stub_socket(self, node: NodeId) -> tuple[socket.socket, str]:
        with unshare.in_netns(self._network.hosts.netns_fd(node)):
            return socket.socket(), ""  # The node also has a management address.
