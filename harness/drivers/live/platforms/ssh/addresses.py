"""The addresses of nodes on SSH hosts, which may be behind one-to-one NAT.

Nodes listen and reach each other at their hosts' own addresses. The controller connects to the
addresses at which it reached the SSH servers.
"""

from __future__ import annotations

from msgspec.structs import replace

from weaklink.harness.drivers.live.platforms.addresses import ExternalNetwork
from weaklink.harness.drivers.live.platforms.host import RemoteHost, get_public_address
from weaklink.harness.history.node_state import NodeId
from weaklink.harness.interfaces.node_address import NodeAddress, NodeAddresses
from weaklink.nemesis.actions import CLIENTS


class SshNetwork(ExternalNetwork):
    """Gives the controller the public addresses of nodes, and the nodes their private ones."""

    def to_advertised_address(self, address: NodeAddress) -> NodeAddress:
        """Return a node's address as the programs on the hosts see it."""
        host = self.hosts.by_node.get(address.name)
        if not isinstance(host, RemoteHost):  # Jobs run on the controller's machine.
            return address
        return replace(
            super().to_advertised_address(address),
            address=host.address,
            public_address=host.public_address,
            upload_directory=host.upload_directory,
        )

    def get_advertised_addresses(self, name: NodeId) -> NodeAddresses:
        """Return the addresses at which a node, or CLIENTS, must connect to each node."""
        addresses = super().get_advertised_addresses(name)
        if name == CLIENTS:
            return {node: address.to_public() for node, address in addresses.items()}
        return addresses

    def _assign_addresses(self) -> dict[NodeId, NodeAddress]:
        addresses = super()._assign_addresses()
        for node, private in addresses.items():
            public = get_public_address(self.hosts.by_node[node])
            if public != private.address:
                addresses[node] = replace(
                    private, address=public, advertised_address=private.address
                )
        return addresses
