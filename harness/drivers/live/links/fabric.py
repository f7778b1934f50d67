"""The interfaces for link faults, and for the addresses of state machines.

A live run injects link faults with one of these fabrics:

- a proxy that forwards whole frames (proxy_fabric.py);
- the hosts' packet filters, with netem or NFQUEUE (nftables_fabric.py);
- TCP relays that forward the byte streams of external programs (tcp_relay_fabric.py);
- the controller itself, for stdio programs (harness.drivers.live.programs.stdio_cluster).

The addresses of external programs depend on their hosts; see `ExternalNetwork`.
"""

from __future__ import annotations

from collections import Counter
from collections.abc import Mapping
from typing import Protocol, runtime_checkable

from weaklink.harness.drivers.live.links.connections import SocketAddress
from weaklink.harness.history.node_state import NodeId
from weaklink.nemesis.actions import CLIENTS, DirectedLink, DropLinks, ShapeLinks


class NetworkFabric:
    """Injects faults into the links between a run's nodes, and between its nodes and clients.

    Subclasses must implement `apply_fault` and `heal_fault`. The other methods have defaults that
    do nothing.
    """

    kind: str

    async def open(self) -> None:
        """Set up the links between all nodes, or raise InfrastructureError."""

    def unsupported_reason(self, action: DropLinks | ShapeLinks) -> str:
        """Return why this kind of network cannot apply a link fault, or "" if it can."""
        return ""

    async def apply_fault(self, action: DropLinks | ShapeLinks) -> None:
        """Drop or disturb the traffic on the action's links, or raise InfrastructureError."""
        raise NotImplementedError

    async def heal_fault(self, tag: str) -> dict[str, int]:
        """Heal the link fault with this tag, and return how much traffic it affected.

        The counts are keyed by effect, such as "dropped" or "delayed".

        Raises:
            InfrastructureError: If the fault cannot be healed.
        """
        raise NotImplementedError

    async def close(self) -> None:
        """Release this network's resources. Its helper processes are stopped by their hosts."""

    def count_messages(self) -> Mapping[NodeId, int]:
        """Return how many messages each node has exchanged with others, if the fabric sees them."""
        return {}

    async def collect_traffic(self) -> dict[str, int]:
        """Return named counters of the traffic carried so far, for the run's metrics."""
        return {}


def sum_peer_messages(counts: Mapping[DirectedLink, int]) -> Counter[NodeId]:
    """Return how many messages each node has sent to other nodes, or received from them."""
    totals: Counter[NodeId] = Counter()
    for link, count in counts.items():
        if CLIENTS not in link:
            totals.update(dict.fromkeys(link, count))
    return totals


class DirectFabric(NetworkFabric):
    """A network in which nodes connect directly, and link faults are unavailable for `reason`."""

    kind = "direct"

    def __init__(self, reason: str) -> None:
        self._reason = reason

    def unsupported_reason(self, action: DropLinks | ShapeLinks) -> str:
        """Return why no link fault can be applied."""
        return self._reason


@runtime_checkable
class StateMachineRouting(Protocol):
    """Where state machine nodes listen, and how their peers and clients reach them."""

    def listen_ports(self, node: NodeId) -> tuple[int, int]:
        """Return the ports on which a node must listen for peers and for clients; 0 means any."""
        ...

    def peer_addresses(self, node: NodeId) -> Mapping[NodeId, SocketAddress]:
        """Return the addresses at which a node reaches the other nodes."""
        ...

    def client_addresses(self) -> Mapping[NodeId, SocketAddress]:
        """Return the address at which clients reach each node."""
        ...

    async def attach(self, node: NodeId, ports: tuple[int, int]) -> None:
        """Connect a node to the network, and wait until it is reachable.

        `ports` are the ports on which it listens for peers and for clients.
        """
        ...

    async def detach(self, node: NodeId) -> None:
        """Disconnect a node that is down."""
        ...
