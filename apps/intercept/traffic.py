"""The traffic of a run that is not decoded into steps, so that a sweep may be unable to test it."""

from __future__ import annotations

from collections.abc import Iterable, Mapping
from enum import StrEnum

import msgspec
from msgspec import Struct

from weaklink.harness.base.durations import Nanos
from weaklink.harness.history.op import WATCH, Op, observation

TRAFFIC_F = "undecoded-traffic"


class TrafficKind(StrEnum):
    """Why traffic is not decoded."""

    POSITIONAL = "positional"  # The protocol is unknown, but each position has only one request.
    AMBIGUOUS = "ambiguous"  # The protocol is unknown or encrypted, and positions identify nothing.
    DIRECT = "direct"  # TCP to another node, past the relays.
    EXTERNAL = "external"  # TCP to a server outside the system.
    BLOCKED = "blocked"  # Attempts to reach a host outside a Compose project.
    DATAGRAM = "datagram"
    UNIX_SOCKET = "unix-socket"


class TrafficFlow(Struct, frozen=True):
    """What one service sent to one destination.

    Attributes:
        sender: The service, or "clients".
        receiver: A service, a host outside the system, or the path of a Unix socket.
        port: The receiver's port, or 0 for intercepted traffic and Unix sockets.
        message_count: The number of messages, or 0 if they cannot be observed.
        message_sizes: Their distinct sizes in bytes.
        reason: Why a decoder gave up, or "".
        stub: For a blocked flow, the stub that has the host name but not the port, or "".
    """

    kind: TrafficKind
    sender: str
    receiver: str
    port: int = 0
    message_count: int = 0
    message_sizes: tuple[int, ...] = ()
    reason: str = ""
    stub: str = ""

    def with_messages(self, counts_by_size: Mapping[int, int]) -> TrafficFlow:
        """Return this flow with the given messages."""
        count = sum(counts_by_size.values())
        sizes = tuple(sorted(counts_by_size))
        return msgspec.structs.replace(self, message_count=count, message_sizes=sizes)


class UndecodedTraffic(Struct, frozen=True):
    """All flows of a run that are not decoded.

    Attributes:
        is_complete: False if the hosts cannot observe connections that bypass the relays.
        duration: How long the run lasted. It is set by `find_undecoded_traffic`.
    """

    flows: tuple[TrafficFlow, ...] = ()
    is_complete: bool = False
    duration: Nanos = 0

    def to_op(self) -> Op:
        """Return the event that records the traffic at the end of a history."""
        return observation(TRAFFIC_F, msgspec.to_builtins(self))


def find_undecoded_traffic(ops: Iterable[Op]) -> UndecodedTraffic:
    """Return the traffic that a history records, or an incomplete record if it has none."""
    for op in ops:
        if op.process == WATCH and op.f == TRAFFIC_F:
            return msgspec.convert({**op.value, "duration": op.time}, UndecodedTraffic)
    return UndecodedTraffic()
