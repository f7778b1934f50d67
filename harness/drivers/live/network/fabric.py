"""The fabric: what lies between nodes, and between nodes and clients, and can be cut or disturbed.

There are four kinds: a proxy of the harness, through which every message goes as a whole frame
(proxied.py); what the hosts' kernels have, a packet filter and perhaps netem (filtered.py); relays
of the harness, which pass on streams of bytes between programs of others (relayed.py); and for
programs that speak by lines the controller itself (harness.drivers.live.stdio_cluster).
"""

from __future__ import annotations

from collections.abc import Mapping

from weaklink.harness.contracts.nemesis import DropLinks, ShapeLinks
from weaklink.harness.drivers.live.network.connections import SocketAddress
from weaklink.harness.history.node_state import NodeId


class NetworkFabric:
    """The network between a run's nodes, and between nodes and clients. Every kind can `apply_fault`
    and `heal_fault`; where it has nothing to open, to tell or to count, it leaves that as it is here."""

    kind: str

    async def open(self) -> None:
        """Lay the links between all nodes. Raises InfrastructureError."""

    def listen_ports(self, node: NodeId) -> tuple[int, int]:
        """The ports on which a node is to listen, for nodes and for clients; 0 for any."""
        return 0, 0

    def peer_addresses(self, node: NodeId) -> Mapping[NodeId, SocketAddress]:
        """The addresses at which a node reaches the others."""
        return {}

    def client_addresses(self) -> Mapping[NodeId, SocketAddress]:
        """The addresses at which clients reach each node."""
        return {}

    async def attach(self, node: NodeId, ports: tuple[int, int]) -> None:
        """Connect a node that listens on these ports; returns when it can be reached."""

    async def detach(self, node: NodeId) -> None:
        """Disconnect a node that is gone."""

    def unsupported_reason(self, action: DropLinks | ShapeLinks) -> str:
        """Why the fabric cannot carry out this action; "" if it can."""
        return ""

    async def apply_fault(self, action: DropLinks | ShapeLinks) -> None:
        """Put it in force, on all its links. Raises InfrastructureError."""
        raise NotImplementedError

    async def heal_fault(self, tag: str) -> dict[str, int]:
        """End what is in force under this tag; its counts. Raises InfrastructureError."""
        raise NotImplementedError

    async def close(self) -> None:
        """Leave no trace of itself on the hosts. What it started there is theirs to end."""

    async def collect_traffic(self) -> dict[str, int]:
        """The traffic so far, as figures of the run."""
        return {}
