"""A system whose nodes are programs that speak by lines, as Maelstrom's do.

A message is one line of JSON, {"src", "dest", "body"}: a program reads those to it from its
standard input, and writes its own to its standard output. The live driver carries them from one to
the other (harness.drivers.live.stdio_cluster), so that every link can be cut or disturbed without
root.
"""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from random import Random
from typing import Any, Protocol

from msgspec import Struct

from weaklink.harness.base.durations import Nanos
from weaklink.harness.contracts.system import System, plain
from weaklink.harness.history.node_state import NodeId

Body = dict[str, Any]


class Envelope(Struct, frozen=True):
    """A message. A program may write more fields; whoever it is for sees them, too."""

    src: NodeId
    dest: NodeId
    body: Body


class Service(Protocol):
    """Somebody whom programs may ask, and whom no fault reaches."""

    def answer(self, source: NodeId, body: Body) -> Body:
        """The answer to a request, without `in_reply_to`."""
        ...


class Speaking(System, Protocol):
    """Such a system. `program` is the command of a node; a path in it is seen from where the run
    was started. Its clients send and receive bodies."""

    program: tuple[str, ...]

    def greetings(self, me: NodeId) -> Sequence[Body]:
        """What a node is told first. All nodes have answered the first before any is told the
        next, and nothing else reaches a node before it has answered all."""
        ...

    def latency(self, rng: Random) -> Nanos:
        """How long the next message takes from one node to another."""
        ...

    def new_services(self, rng: Random) -> Mapping[NodeId, Service]:
        """New services for one run, by name."""
        ...


def speaks(system: System) -> bool:
    """Whether a system's nodes are such programs."""
    return hasattr(plain(system), "greetings")
