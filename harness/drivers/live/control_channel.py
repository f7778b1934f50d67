"""The control pipe: what the controller and its processes tell one another.

Values go as length-prefixed msgpack over a socket pair. When the controller's end closes, a process
ends itself.
"""

from __future__ import annotations

import asyncio
from collections.abc import Callable
from typing import Any

import msgspec
from msgspec import Struct

from weaklink.harness.base.errors import ErrorInfo
from weaklink.harness.contracts.driver import SystemSpec
from weaklink.harness.contracts.nemesis import DropLinks, HealLinks, ShapeLinks
from weaklink.harness.history.node_state import NodeId, NodeState


class ConfigureNode(Struct, frozen=True, tag=True):
    """To a node: who it is. `peers` are the addresses and ports to reach the others by; it listens
    at `address`, on `ports` (for nodes, for clients; 0: any). By `secret` the run's processes know
    one another. It tells of the `triggers` that faults wait for."""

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


class ActivateNode(Struct, frozen=True, tag=True):
    """To a node: it can be reached, start the core; the run's time counts from `origin` (ns,
    monotonic), and its clock shows `base_offset` ns more."""

    origin: int
    base_offset: int = 0


class NodeStateRequest(Struct, frozen=True, tag=True):
    """To a node: say what you hold."""


class ClockRequest(Struct, frozen=True, tag=True):
    """To a node: say what your clock shows."""


class ClockReading(Struct, frozen=True, tag=True):
    """From a node: what its clock shows, and what it would show if nobody had touched it."""

    observed: int
    unskewed: int


class NodeListening(Struct, frozen=True, tag=True):
    """From a node: the ports on which it takes other nodes and clients."""

    peer_port: int
    client_port: int


class NodeReady(Struct, frozen=True, tag=True):
    """From a node: its core has started."""


class ProcessFailed(Struct, frozen=True, tag=True):
    """From any process: it cannot do what it was asked to do, and exits."""

    error: ErrorInfo


class RoleReport(Struct, frozen=True, tag=True):
    """From a node: its core has said which role it has."""

    role: str
    epoch: int
    group: int = 0


class TriggerReport(Struct, frozen=True, tag=True):
    """From a node: its core has said what it begins; or another moment has come, in `description`."""

    state: str
    description: str = ""


class MembershipReport(Struct, frozen=True, tag=True):
    """From a node: its core has said who votes."""

    members: list[NodeId]
    epoch: int


class ConnectionRejected(Struct, frozen=True, tag=True):
    """From a node: somebody who is not of this run has connected, and was refused."""


class NodeStateResponse(Struct, frozen=True, tag=True):
    """From a node: what it holds, and how often it has synced its file."""

    state: NodeState | None
    sync_count: int


class OpenLinks(Struct, frozen=True, tag=True):
    """To the proxy: listen at `address` for these links (source, target, port or 0 for any). By
    `secret` the run's processes know one another."""

    links: list[tuple[NodeId, NodeId, int]]
    seed: str
    address: str
    secret: bytes


class LinksOpened(Struct, frozen=True, tag=True):
    """From the proxy: the ports of the links, in the order they were given."""

    ports: list[int]


class AttachNode(Struct, frozen=True, tag=True):
    """To the proxy: a node listens here; answered by Done when every link reaches it."""

    node: NodeId
    address: str
    peer_port: int
    client_port: int


class DetachNode(Struct, frozen=True, tag=True):
    """To the proxy: a node is gone; what is sent to it is dropped."""

    node: NodeId


class UpdateLinkFault(Struct, frozen=True, tag=True):
    """To the proxy: carry out this action; answered by Done with the counts of a Mend."""

    action: DropLinks | ShapeLinks | HealLinks


class TrafficRequest(Struct, frozen=True, tag=True):
    """To the proxy: what went through; answered by Done with counts."""


class ProxyAck(Struct, frozen=True, tag=True):
    """From the proxy: the oldest request that is not answered has been carried out."""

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
        """Send a value; it is lost where the other end is gone."""
        if self._transport is not None:
            body = self._encode(message)
            self._transport.write(len(body).to_bytes(4, "big") + body)

    def close(self) -> None:
        if self._transport is not None:
            self._transport.close()

    def connection_made(self, transport: asyncio.BaseTransport) -> None:
        self._transport = transport  # type: ignore[assignment]

    def data_received(self, data: bytes) -> None:
        data = self._buffer + data
        start = 0
        while start + 4 <= len(data):
            end = start + 4 + int.from_bytes(data[start : start + 4], "big")
            if end > len(data):
                break
            self._on_message(self._decode(data[start + 4 : end]))
            start = end
        self._buffer = data[start:]

    def connection_lost(self, exc: Exception | None) -> None:
        self._transport = None
        self._on_close()
