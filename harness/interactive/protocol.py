"""The messages between a test, the gateway and the session."""

from __future__ import annotations

from collections.abc import Callable, Mapping, Sequence
from pathlib import Path
from queue import SimpleQueue
from typing import Any, Protocol, runtime_checkable

from msgspec import Struct

from weaklink.harness.drivers.live.links.tunnel_end import TunnelData
from weaklink.harness.history.node_state import NodeId
from weaklink.harness.interfaces.node_address import NodeAddresses
from weaklink.harness.plan.schema import Plan

START_CALL_ID = 0  # The reply with this ID reports the start of the cluster.
NO_INTERCEPTION_REASON = "the requests to a bundled system are not intercepted"


class ClusterSetup(Struct, frozen=True):
    """What to start.

    Attributes:
        plan: The plan.
        directory: The directory for the nodes' files.
        addresses: Where the gateway accepts the test's connections to each node.
        disk_faults: As for `weaklink.start`.
    """

    plan: Plan
    directory: Path
    addresses: NodeAddresses = {}
    disk_faults: bool = False


class SessionCall(Struct, frozen=True):
    """A call of a method of `ClusterSession`."""

    call_id: int
    method: str
    args: Sequence[Any] = ()


class SessionReply(Struct, frozen=True):
    """The value that a `SessionCall` returned, or the exception that it raised."""

    call_id: int
    value: Any


class PortAliases(Struct, frozen=True):
    """Further ports that nodes may announce to clients, each with its node and port name."""

    targets: Mapping[int, tuple[NodeId, str]]


class NodeAvailability(Struct, frozen=True):
    """Tells the gateway whether to accept or refuse connections to a node."""

    node: NodeId
    is_up: bool


class TunnelOpen(Struct, frozen=True):
    """A new connection from the test to a named port of a node."""

    tunnel_id: int
    node: NodeId
    port_name: str


SessionInput = SessionCall | TunnelOpen | TunnelData
SessionOutput = SessionReply | PortAliases | NodeAvailability | TunnelData


@runtime_checkable
class SupportsClusterSessions(Protocol):
    """A `DriverProvider` that can also run a cluster for `weaklink.start`."""

    def serve_cluster(
        self,
        setup: ClusterSetup,
        inbox: SimpleQueue[SessionInput],
        send: Callable[[SessionOutput], None],
    ) -> None:
        """Connect a `ClusterSession` to `inbox` and `send`, until an interrupt or an error."""
        ...
