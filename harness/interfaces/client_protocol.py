"""The interface through which a system of state machines serves third-party TCP clients.

An adapter translates between the clients' bytes and the system's messages. It performs no I/O, and
runs in the controller, where each connection appears to its node as one more client.
"""

from __future__ import annotations

from typing import Protocol, runtime_checkable

from weaklink.harness.history.node_state import NodeId
from weaklink.harness.interfaces.state_machine import Message


class AdapterPort(Protocol):
    """Receives the outputs of an `AdaptedConnection`. No method calls back into the connection."""

    def send(self, message: Message) -> None:
        """Send a message to the connection's node."""

    def write(self, data: bytes) -> None:
        """Send bytes to the client."""

    def report_session(self, session_id: int) -> None:
        """Record that the client has opened or resumed a session."""

    def close(self) -> None:
        """Close the connection after the bytes that were written."""


class AdaptedConnection(Protocol):
    """The state machine of one TCP connection to one node."""

    def on_data(self, data: bytes) -> None:
        """Handle bytes from the client. No input may cause an exception."""

    def on_eof(self) -> None:
        """Handle the end of the client's stream."""

    def on_message(self, message: Message) -> None:
        """Handle a message from the node."""

    def on_tick(self) -> None:
        """Repeat messages that may have been lost. This is called a few times a second."""


class ProtocolAdapter(Protocol):
    """Serves the third-party clients of one cluster."""

    def accept(self, node: NodeId, port: AdapterPort) -> AdaptedConnection:
        """Create the state machine for a new connection to `node`."""

    def make_expiry_request(self, session_id: int) -> Message:
        """Return a message that expires a session. All nodes receive it, and repeatedly."""

    def is_session_open(self, reply: Message) -> bool:
        """Return whether a node's reply to that message says that the session is still open."""


@runtime_checkable
class SupportsClientProtocol(Protocol):
    """A `StateMachineSystem` that `weaklink.start` and `weaklink shell --listen` can serve."""

    def create_protocol_adapter(self, secret: bytes, epoch_ms: int) -> ProtocolAdapter:
        """Create the adapter of one cluster.

        Args:
            secret: Random bytes from which to derive passwords.
            epoch_ms: The Unix time at which the nodes' clocks showed zero, in milliseconds.
        """
