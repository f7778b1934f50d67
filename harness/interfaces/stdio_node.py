"""Systems whose nodes exchange JSON lines over stdin and stdout, as in Maelstrom.

A message is one line of JSON with the fields "src", "dest" and "body". The live driver routes the
messages (see harness/drivers/live/programs/stdio_cluster.py), so network faults work on every link
without root privileges.
"""

from __future__ import annotations

from abc import abstractmethod
from collections.abc import Mapping, Sequence
from random import Random
from types import MappingProxyType
from typing import Any, Literal, Protocol

from msgspec import Struct

from weaklink.harness.base.durations import Nanos
from weaklink.harness.history.node_state import NodeId
from weaklink.harness.interfaces.driver_kind import DriverKind, DriverMode
from weaklink.harness.interfaces.system import System

Topology = Literal["grid", "line", "total", "tree", "tree2", "tree3", "tree4"]
MessageBody = dict[str, Any]


class StdioMessage(Struct, frozen=True):
    """A Maelstrom message. Any additional fields that a node writes also reach the recipient.

    Attributes:
        src: The sender.
        dest: The recipient.
        body: The payload.
    """

    src: NodeId
    dest: NodeId
    body: MessageBody


class BuiltinService(Protocol):
    """A service that the harness provides to nodes. Faults do not affect it."""

    def handle_request(self, source: NodeId, body: MessageBody) -> MessageBody:
        """Handle a request.

        Args:
            source: The node that sent the request.
            body: The body of the request.

        Returns:
            The body of the reply, without `in_reply_to`.
        """
        ...


class StdioSystem(System):
    """A system whose nodes are programs that exchange JSON lines over stdin and stdout.

    Its clients send and receive message bodies.

    Attributes:
        program: The command of a node. Paths are relative to the current directory.
    """

    program: tuple[str, ...]
    message: Any = StdioMessage
    drivers = MappingProxyType({DriverMode.LIVE: DriverKind.LIVE, DriverMode.VM: DriverKind.VM})

    @abstractmethod
    def init_messages(self, node_id: NodeId) -> Sequence[MessageBody]:
        """Return the initialization messages of a node, which it receives before any others.

        Every node must reply to the first message before any node receives the second.
        """

    @abstractmethod
    def sample_latency(self, rng: Random) -> Nanos:
        """Sample the latency of the next message between two nodes."""

    @abstractmethod
    def create_services(self, rng: Random) -> Mapping[NodeId, BuiltinService]:
        """Create the helper services that nodes can call, such as `lin-kv`, by name."""
