"""Where a node of an external system runs and listens, as its adapter sees it."""

from __future__ import annotations

from collections.abc import Mapping

from msgspec import Struct
from msgspec.structs import replace

from weaklink.harness.history.node_state import NodeId


class NodeAddress(Struct, frozen=True):
    """Where a node listens.

    Attributes:
        name: The node's name, such as "n1".
        address: The IP address of the node's host.
        ports: The port numbers, by the names in `NodeSettings.ports`.
        advertised_address: The address that the node is given, if that is not `address`.
            HTTP clients send it in the Host header, because a server may reject any other.
        directory: The node's own directory on its host. It is set in the arguments of `launch`.
        uses_https: The node's `NodeSettings.uses_https`.
        public_address: The address at which the controller reaches an SSH host, which differs
            from `address` behind NAT. It is set in the arguments of `launch`.
        upload_directory: The prefix that turns a path in `NodeSettings.uploads` into its path on
            the node's host. It is set in the arguments of `launch`, and only for SSH hosts.
        joins: For a node that was removed from the cluster and wiped, the members that it must
            join, beginning with a running one. Empty for a founding member. It is set in the first
            argument of `launch`, also when such a node restarts later.
    """

    name: NodeId
    address: str
    ports: Mapping[str, int]
    advertised_address: str = ""
    directory: str = ""
    uses_https: bool = False
    public_address: str = ""
    upload_directory: str = ""
    joins: tuple[NodeId, ...] = ()

    def to_public(self) -> NodeAddress:
        """Return an address from the arguments of `launch` as the controller must use it."""
        return replace(self, address=self.public_address or self.address)

    def to_advertised(self) -> NodeAddress:
        """Return an address that the controller uses as the nodes know it."""
        return replace(self, address=self.advertised_address or self.address)

    @property
    def http_url(self) -> str:
        """The base URL of HTTP requests to the port "client"."""
        return f"{'https' if self.uses_https else 'http'}://{self.endpoint('client')}"

    def endpoint(self, port: str) -> str:
        """Return "address:port" for a named port.

        Args:
            port: A key of `ports`, such as "client".

        >>> NodeAddress("n1", "10.0.0.1", {"client": 2379}).endpoint("client")
        '10.0.0.1:2379'
        """
        return f"{self.address}:{self.ports[port]}"


NodeAddresses = Mapping[NodeId, NodeAddress]
