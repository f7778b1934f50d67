"""Present the client of an external system as an ordinary client state machine.

`GatewayClient` sends each operation as a message to a gateway in the live driver, which calls the
adapter's client and sends the completion back. Composite operations, timeouts and pipelining
therefore work as for any other system.
"""

from __future__ import annotations

from collections.abc import Iterable

from msgspec import UNSET, Struct

from weaklink.harness.base.durations import SECOND, Nanos
from weaklink.harness.history.node_state import NodeId
from weaklink.harness.history.op import Op, fail, info
from weaklink.harness.interfaces.external_settings import ClientSettings, NodeSettings
from weaklink.harness.interfaces.state_machine import (
    CancelTimer,
    CompleteOp,
    Effect,
    Message,
    RecordObservation,
    Send,
    SetTimer,
)

TIMEOUT_TIMER = "limit"  # The only timer that `GatewayClient` sets.


class GatewayRequest(Struct, frozen=True, tag=True):
    """Asks a gateway to perform an operation.

    Attributes:
        request_id: Identifies the request in later messages.
        op: The invocation.
        pinned: Whether the operation must use this gateway's node, without failover.
    """

    request_id: int
    op: Op
    pinned: bool


class GatewayCancel(Struct, frozen=True, tag=True):
    """Tells a gateway that the client is no longer waiting for a request."""

    request_id: int


class GatewayStarted(Struct, frozen=True, tag=True):
    """Reports that a gateway's client is open, which starts the operation's timeout."""

    request_id: int


class GatewayResponse(Struct, frozen=True, tag=True):
    """Carries the completion of an operation back from a gateway."""

    request_id: int
    op: Op


class GatewayObservation(Struct, frozen=True, tag=True):
    """Carries an event that completes no operation, such as a watch event, from a gateway."""

    op: Op


class _PendingRequest(Struct, frozen=True):
    op: Op
    node: NodeId
    deadline: Nanos


class GatewayClient:
    """A client state machine that sends operations to gateways. Several may be pending.

    On a timeout, a read completes as fail and any other operation as info.
    """

    def __init__(self, home: NodeId, settings: ClientSettings, node_settings: NodeSettings) -> None:
        """Create a client of an external system, which sends its operations to the node `home`.

        An operation may name another node instead.
        """
        self._home = home
        self._settings = settings
        self._startup_timeout = round(node_settings.startup_timeout_s * SECOND)
        self._pending: dict[int, _PendingRequest] = {}  # By request ID.
        self._last_request_id = 0

    def invoke(self, op: Op, now: Nanos) -> Iterable[Effect]:
        """Start an operation and its timeout, by sending it to the gateway for its node.

        A gateway is the part of the driver that calls the adapter's real client. The node is
        `op.node`, or else this client's default node.
        """
        self._last_request_id += 1
        pinned = op.node is not UNSET
        node = op.node if isinstance(op.node, str) else self._home
        timeout = self._timeout_for(op)
        if self._settings.slow_start:  # Applies until `GatewayStarted` arrives.
            timeout += self._startup_timeout
        self._pending[self._last_request_id] = _PendingRequest(op, node, now + timeout)
        return (
            Send(node, GatewayRequest(self._last_request_id, op, pinned)),
            self._reset_timer(now),
        )

    def receive(self, source: NodeId, message: Message, now: Nanos) -> Iterable[Effect]:
        """Handle a message from a gateway: the part of the driver that runs the real client.

        The message reports that an operation has started or completed, or carries an observation. A
        response to an operation that has already timed out is ignored.
        """
        if isinstance(message, GatewayObservation):
            return (RecordObservation(message.op),)
        if isinstance(message, GatewayStarted):
            if request := self._pending.get(message.request_id):
                timeout = self._timeout_for(request.op)
                self._pending[message.request_id] = _PendingRequest(
                    request.op, request.node, now + timeout
                )
            return (self._reset_timer(now),)
        if (
            not isinstance(message, GatewayResponse)
            or self._pending.pop(message.request_id, None) is None
        ):
            return ()
        return (self._reset_timer(now), CompleteOp(message.op))

    def on_timer(self, name: str, now: Nanos) -> Iterable[Effect]:
        """Cancel the overdue operations, and complete them as fail (for reads) or info."""
        expired = {
            request_id: request
            for request_id, request in self._pending.items()
            if request.deadline <= now
        }
        effects: list[Effect] = []
        for request_id, request in expired.items():
            del self._pending[request_id]
            complete = fail if request.op.f in self._settings.read_operations else info
            effects += [
                Send(request.node, GatewayCancel(request_id)),
                CompleteOp(complete(request.op, "timeout")),
            ]
        return [self._reset_timer(now), *effects]

    def _timeout_for(self, op: Op) -> Nanos:
        return self._settings.operation_timeouts.get(op.f, self._settings.timeout)

    def _reset_timer(self, now: Nanos) -> Effect:
        """Return an effect that sets the timer to the earliest pending operation's deadline.

        If no operation is pending, the effect cancels the timer.
        """
        if not self._pending:
            return CancelTimer(TIMEOUT_TIMER)
        return SetTimer(
            TIMEOUT_TIMER, max(0, min(request.deadline for request in self._pending.values()) - now)
        )
