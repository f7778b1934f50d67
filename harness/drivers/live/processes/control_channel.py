"""The control pipe between the controller and its child processes, and its messages.

Messages are length-prefixed msgpack, sent over a socket pair. A child process exits when the
controller's end closes.
"""

from __future__ import annotations

import asyncio
from collections.abc import Callable
from typing import Any

import msgspec
from msgspec import Struct

from weaklink.harness.base.errors import ErrorInfo
from weaklink.harness.history.node_state import NodeId, NodeState
from weaklink.harness.interfaces.bandwidth import BandwidthOptions
from weaklink.harness.interfaces.driver import SystemSpec
from weaklink.nemesis.actions import DropLinks, HealLinks, ShapeLinks

LENGTH_BYTES = 4  # The size of the length prefix of a message.


class ConfigureNode(Struct, frozen=True, tag=True):
    """To a node: its identity and configuration.

    Attributes:
        peers: The address and port at which to reach each other node.
        address: The address to listen on.
        ports: The ports to listen on, for peers and for clients. 0 selects a free port.
        secret: Authenticates the run's connections.
        triggers: The fault triggers that the node must report.
        capture_path: The node's capture file, or None to capture nothing.
    """

    node_id: NodeId
    spec: SystemSpec
    seed: str
    incarnation: int
    wal_path: str
    peers: dict[NodeId, tuple[str, int]]
    address: str
    ports: tuple[int, int]
    secret: bytes
    triggers: tuple[str, ...] = ()
    capture_path: str | None = None


class ActivateNode(Struct, frozen=True, tag=True):
    """To a node: it is reachable, and should start its state machine.

    Attributes:
        origin: The monotonic clock at the start of the run, in nanoseconds.
        base_offset: How far the node's clock runs ahead of the run's time, in nanoseconds.
        warmup: How long after `origin` the history's clock starts, in nanoseconds.
    """

    origin: int
    base_offset: int = 0
    warmup: int = 0


class NodeStateRequest(Struct, frozen=True, tag=True):
    """To a node: report your state."""


class ClockRequest(Struct, frozen=True, tag=True):
    """To a node: report your clock."""


class ClockReading(Struct, frozen=True, tag=True):
    """From a node: its clock's time with and without clock faults, in nanoseconds."""

    observed: int
    unskewed: int


class NodeListening(Struct, frozen=True, tag=True):
    """From a node: the ports on which it accepts peers and clients."""

    peer_port: int
    client_port: int


class NodeReady(Struct, frozen=True, tag=True):
    """From a node: its state machine has started."""


class ProcessFailed(Struct, frozen=True, tag=True):
    """From any process: it could not execute a request, and will exit."""

    error: ErrorInfo


class RoleReport(Struct, frozen=True, tag=True):
    """From a node: the role that its state machine reported."""

    role: str
    epoch: int
    group: int = 0
    reason: str = ""


class TriggerReport(Struct, frozen=True, tag=True):
    """From a node: its state machine entered `state`, or the event in `description` occurred."""

    state: str
    description: str = ""
    peer: NodeId = ""  # The other end of a message.


class MembershipReport(Struct, frozen=True, tag=True):
    """From a node: the voting members that its state machine reported."""

    members: list[NodeId]
    epoch: int
    chains: list[list[NodeId]] = []
    layout: list[list[NodeId]] = []
    reasons: dict[NodeId, str] = {}


class ConnectionRejected(Struct, frozen=True, tag=True):
    """From a node: it rejected a connection from outside this run."""


class NodeStateResponse(Struct, frozen=True, tag=True):
    """From a node: its state, and how many times it has synced its WAL."""

    state: NodeState | None
    sync_count: int


class OpenLinks(Struct, frozen=True, tag=True):
    """To the proxy: listen for these links.

    Attributes:
        links: `(source, target, port)` for each link. Port 0 selects a free port.
        address: The address to listen on.
        secret: Authenticates the run's connections.
        limits: The bandwidths that these links share.
    """

    links: list[tuple[NodeId, NodeId, int]]
    seed: str
    address: str
    secret: bytes
    limits: BandwidthOptions


class LinksOpened(Struct, frozen=True, tag=True):
    """From the proxy: the port of each link, in the order of the request."""

    ports: list[int]


class AttachNode(Struct, frozen=True, tag=True):
    """To the proxy: a node listens here. Acknowledged once every link to it is connected."""

    node: NodeId
    address: str
    peer_port: int
    client_port: int


class DetachNode(Struct, frozen=True, tag=True):
    """To the proxy: a node is down, so drop the frames that are sent to it."""

    node: NodeId


class UpdateLinkFault(Struct, frozen=True, tag=True):
    """To the proxy: apply or heal a link fault. A heal is acknowledged with the fault's counts."""

    action: DropLinks | ShapeLinks | HealLinks


class TrafficRequest(Struct, frozen=True, tag=True):
    """To the proxy: report the traffic counts in the acknowledgment."""


class ProxyAck(Struct, frozen=True, tag=True):
    """From the proxy: the oldest unacknowledged request has been executed."""

    counts: dict[str, int] = {}


ToNode = ConfigureNode | ActivateNode | NodeStateRequest | ClockRequest
FromNode = (
    NodeListening
    | NodeReady
    | ProcessFailed
    | RoleReport
    | TriggerReport
    | MembershipReport
    | ConnectionRejected
    | NodeStateResponse
    | ClockReading
)
ToProxy = OpenLinks | AttachNode | DetachNode | UpdateLinkFault | TrafficRequest
FromProxy = LinksOpened | ProxyAck | ProcessFailed


class ControlChannel(asyncio.Protocol):
    """One end of a control pipe."""

    def __init__(
        self, message_type: Any, on_message: Callable[[Any], None], on_close: Callable[[], None]
    ) -> None:
        self._decode = msgspec.msgpack.Decoder(message_type).decode
        self._encode = msgspec.msgpack.Encoder().encode
        self._on_message = on_message
        self._on_close = on_close
        self._buffer = b""
        self._transport: asyncio.Transport | None = None

    def send(self, message: Any) -> None:
        """Send a message, or drop it if the pipe is closed."""
        if self._transport is not None:
            body = self._encode(message)
            self._transport.write(len(body).to_bytes(LENGTH_BYTES, "big") + body)

    def close(self) -> None:
        if self._transport is not None:
            self._transport.close()

    def connection_made(self, transport: asyncio.BaseTransport) -> None:
        self._transport = transport  # type: ignore[assignment]

    def data_received(self, data: bytes) -> None:
        """Decode each complete length-prefixed message, and pass it to `on_message`."""
        data = self._buffer + data
        start = 0
        while start + LENGTH_BYTES <= len(data):
            body_start = start + LENGTH_BYTES
            end = body_start + int.from_bytes(data[start:body_start], "big")
            if end > len(data):
                break
            self._on_message(self._decode(data[body_start:end]))
            start = end
        self._buffer = data[start:]

    def connection_lost(self, exc: Exception | None) -> None:
        self._transport = None
        self._on_close()
