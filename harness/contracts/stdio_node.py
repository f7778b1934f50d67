"""A system whose nodes are programs that speak by lines, as Maelstrom's do.

A message is one line of JSON, {"src", "dest", "body"}: a program reads those to it from its
standard input, and writes its own to its standard output. The live driver carries them from one to
the other (harness.drivers.live.stdio_cluster), so that every link can be cut or disturbed without
root.
"""

from __future__ import annotations

from abc import abstractmethod
from collections.abc import Mapping, Sequence
from random import Random
from types import MappingProxyType
from typing import Any, Literal, Protocol

from msgspec import Struct

from weaklink.harness.base.durations import Nanos
from weaklink.harness.contracts.driver_kind import DriverKind, DriverMode
from weaklink.harness.contracts.system import System
from weaklink.harness.history.node_state import NodeId

Topology = Literal["grid", "line", "total", "tree", "tree2", "tree3", "tree4"]
MessageBody = dict[str, Any]


class StdioMessage(Struct, frozen=True):
    """A message. A program may write more fields; whoever it is for sees them, too."""

    src: NodeId
    dest: NodeId
    body: MessageBody


class BuiltinService(Protocol):
    """Somebody whom programs may ask, and whom no fault reaches."""

    def handle_request(self, source: NodeId, body: MessageBody) -> MessageBody:
        """The answer to a request, without `in_reply_to`."""
        ...


class StdioSystem(System):
    """A system whose nodes are programs that exchange JSON lines over stdin and stdout.

    Its clients send and receive message bodies.

    Attributes:
        program: The command of a node. Paths are relative to the current directory.
    """

    program: tuple[str, ...]
    message: Any = StdioMessage
    drivers = MappingProxyType({DriverMode.LIVE: DriverKind.LIVE})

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
        """Create the built-in services for one run, by name."""
