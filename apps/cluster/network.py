"""What stubs and interception need from the network of each kind of host."""

from __future__ import annotations

import socket
from collections.abc import Mapping

from weaklink.apps.cluster.config import ApplicationConfig
from weaklink.apps.intercept.bypass_monitor import BypassMonitor, MonitoredNode
from weaklink.apps.intercept.interception import RequestInterception
from weaklink.apps.intercept.relay_interception import InterceptingFabric
from weaklink.apps.intercept.unix_sockets import UnixSocketTable
from weaklink.apps.services.stubs.calls import SupportsStubCalls
from weaklink.harness.base.error_codes import ErrorCode
from weaklink.harness.base.errors import InfrastructureError
from weaklink.harness.drivers.live.links.connections import LOOPBACK, SocketAddress
from weaklink.harness.drivers.live.platforms.addresses import ExternalNetwork
from weaklink.harness.drivers.live.platforms.local.addresses import LocalNetwork
from weaklink.harness.drivers.live.platforms.namespaces import unshare
from weaklink.harness.drivers.live.platforms.namespaces.addresses import NamespaceNetwork
from weaklink.harness.drivers.live.platforms.ssh.addresses import SshNetwork
from weaklink.harness.history.node_state import NodeId


class ApplicationNetwork(ExternalNetwork):
    """A network in which the controller can intercept requests, and listen in place of a node.

    Attributes:
        can_be_bypassed: Whether nodes can communicate without `interception` seeing it.
    """

    can_be_bypassed = True
    _config: ApplicationConfig
    _relays: InterceptingFabric | None

    @property
    def interception(self) -> RequestInterception:
        """What intercepts the requests on `routes`, if the run needs that."""
        assert self._relays is not None, "only TCP relays can intercept requests on these hosts"
        return self._relays.interception

    def create_bypass_monitor(self, services: Mapping[NodeId, str]) -> BypassMonitor | None:
        """Return a monitor for the nodes of these services, or None if the hosts have none."""
        return None

    def bind_in_node(self, node: NodeId, port_name: str) -> socket.socket:
        """Return a socket of the controller that is bound to a node's port, in the node's network.

        Raises:
            InfrastructureError: If the port is in use.
        """
        port = self.addresses[node].ports[port_name]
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
        return socket.socket(), self.addresses[node].address

    def list_host_names(self, node: NodeId) -> list[str]:
        """Return the names and IP addresses at which programs may reach a node."""
        return [LOOPBACK, *(route[node].address for route in self.routes.values())]

    def identify_peer(self, peer: SocketAddress) -> NodeId | None:
        """Return the node or CLIENTS that has connected from `peer` to a stub, or None."""
        if self._relays is None:
            return None
        return self._relays.sources.get(peer[1]) or None


class LocalApplicationNetwork(LocalNetwork, ApplicationNetwork):
    """The network of an application whose nodes share the machine's."""

    def _create_stub_socket(self, node: NodeId) -> tuple[socket.socket, str]:
        if node in self._reservations:
            self._reservations[node].set_bindable(True)
        return super()._create_stub_socket(node)


class NamespaceApplicationNetwork(NamespaceNetwork, ApplicationNetwork):
    """The network of an application whose nodes have network namespaces."""

    def create_bypass_monitor(self, services: Mapping[NodeId, str]) -> BypassMonitor:
        nodes = []
        for node, host in self._hosts.by_node.items():
            with unshare.in_netns(self._hosts.netns_fd(node)):
                table = UnixSocketTable()
            nodes.append(MonitoredNode(services.get(node, node), host, table))
        return BypassMonitor(
            nodes,
            relay_address=self._hosts.controller_host.address,
            host_services=self._port_forwarder.services,
        )

    def identify_peer(self, peer: SocketAddress) -> NodeId | None:
        owners = (name for name in self.routes if self._get_host(name).address == peer[0])
        return super().identify_peer(peer) or next(owners, None)

    def _create_stub_socket(self, node: NodeId) -> tuple[socket.socket, str]:
        with unshare.in_netns(self._hosts.netns_fd(node)):
            return socket.socket(), ""  # The node also has a management address.

    def _hides_sources(self, name: NodeId) -> bool:
        is_stub = isinstance(self._system.service_of(name), SupportsStubCalls)
        return super()._hides_sources(name) and not is_stub  # A stub records its callers.


class SshApplicationNetwork(SshNetwork, ApplicationNetwork):
    """The network of an application on remote hosts. Validation rejects stubs and interception."""


# The subclass that replaces each of the harness's networks.
APPLICATION_NETWORKS: Mapping[type[ExternalNetwork], type[ApplicationNetwork]] = {
    LocalNetwork: LocalApplicationNetwork,
    NamespaceNetwork: NamespaceApplicationNetwork,
    SshNetwork: SshApplicationNetwork,
}
