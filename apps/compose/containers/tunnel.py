"""Calls and TCP connections between the controller and a helper, over one byte stream.

The stream is the helper's standard input and output, which the engine's API carries. It needs no
port and no shared file, and no fault affects it. Each connection has a window, as in RFC 4254,
section 5.2, so that one that is not read blocks only its own sender.
"""

from __future__ import annotations

import asyncio
import socket
from collections.abc import Callable, Coroutine
from contextlib import suppress
from typing import Any

from msgspec import Struct, msgpack

from weaklink.harness.drivers.live.links.tunnel_end import TunnelData, TunnelEnd

WINDOW_BYTES = 1 << 19
_LENGTH_BYTES = 4


class HelperCall(Struct, tag=True):
    """A call of a function in the helper."""

    call_id: int
    function: str
    args: tuple[Any, ...]


class HelperReply(Struct, tag=True):
    """The result of a call, or its error. Error numbers differ between systems, unlike names."""

    call_id: int
    result: Any = None
    error: str = ""
    errno_name: str = ""


class CallCancellation(Struct, tag=True):
    """The controller no longer waits for a call."""

    call_id: int


class AcceptedConnection(Struct, tag=True):
    """A connection from `peer` to a listener in the helper."""

    listener_id: int
    tunnel_id: int
    peer: tuple[str, int]


class WindowUpdate(Struct, tag=True):
    """The number of bytes of a connection that their receiver has passed on."""

    tunnel_id: int
    size: int


ControlMessage = HelperCall | HelperReply | CallCancellation | AcceptedConnection
TunnelMessage = ControlMessage | TunnelData | WindowUpdate


class WindowedTunnelEnd(TunnelEnd):
    """An end that stops reading its socket while the other end cannot write."""

    def __init__(self, tunnel_id: int, tunnel: HelperTunnel) -> None:
        super().__init__(tunnel_id, tunnel.ends, tunnel.send)
        self._tunnel = tunnel
        self._sent = self._received = 0
        self._can_write = False
        self.on_close: Callable[[], object] = lambda: None

    async def attach(self, sock: socket.socket) -> None:
        """Start to forward a connected socket, which this end then owns."""
        with suppress(OSError):  # It is a Unix socket, or has been reset.
            sock.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
        await asyncio.get_running_loop().connect_accepted_socket(lambda: self, sock)

    def set_option(self, level: int, option: int, value: int) -> None:
        """Set an option of the socket, unless it is closed."""
        if self._transport and not self._transport.is_closing():
            self._transport.get_extra_info("socket").setsockopt(level, option, value)

    def abort(self) -> None:
        """Reset the connection at both ends, and discard what is buffered."""
        self.deliver(None)
        if self._transport:
            self._transport.abort()
        self.connection_lost(None)

    def handle(self, message: TunnelData | WindowUpdate) -> None:
        """Process a message from the other end."""
        if isinstance(message, TunnelData):
            self._received += len(message.data or b"")
            self.deliver(message.data)
            self._update_window()
            return

        was_paused = self._sent >= WINDOW_BYTES
        self._sent -= message.size
        is_due = was_paused and self._sent < WINDOW_BYTES
        if is_due and self._transport and not self._transport.is_closing():
            self._transport.resume_reading()

    def _update_window(self) -> None:
        if self._can_write and self._received >= WINDOW_BYTES // 2:
            self._tunnel.send(WindowUpdate(self._id, self._received))
            self._received = 0

    def connection_made(self, transport: asyncio.BaseTransport) -> None:
        self.resume_writing()
        super().connection_made(transport)

    def data_received(self, data: bytes) -> None:
        super().data_received(data)
        self._sent += len(data)
        if self._sent >= WINDOW_BYTES and self._transport:
            self._transport.pause_reading()

    def pause_writing(self) -> None:
        self._can_write = False

    def resume_writing(self) -> None:
        self._can_write = True
        self._update_window()

    def connection_lost(self, exc: Exception | None) -> None:
        super().connection_lost(exc)
        self.on_close()


class HelperTunnel:
    """One side of the stream. Use it only in its event loop.

    Args:
        write: Sends bytes to the other side.
        on_message: Receives the messages that belong to no connection.

    Attributes:
        ends: The open connections. The IDs that the helper chooses are negative.
    """

    def __init__(
        self, write: Callable[[bytes], object], on_message: Callable[[ControlMessage], None]
    ) -> None:
        self._write = write
        self._on_message = on_message
        self._decode = msgpack.Decoder(TunnelMessage).decode
        self._buffer = bytearray()
        self._tasks: set[asyncio.Task[None]] = set()
        self.ends: dict[int, WindowedTunnelEnd] = {}

    def send(self, message: TunnelMessage) -> None:
        """Send a message to the other side."""
        body = msgpack.encode(message)
        self._write(len(body).to_bytes(_LENGTH_BYTES) + body)

    def feed(self, data: bytes) -> None:
        """Process bytes from the other side."""
        buffer = self._buffer
        buffer += data
        while True:
            end = _LENGTH_BYTES + int.from_bytes(buffer[:_LENGTH_BYTES])
            if len(buffer) < end:
                break
            message = self._decode(buffer[_LENGTH_BYTES:end])
            del buffer[:end]
            if not isinstance(message, TunnelData | WindowUpdate):
                self._on_message(message)
            elif message.tunnel_id in self.ends:
                self.ends[message.tunnel_id].handle(message)

    def start_task(self, coroutine: Coroutine[Any, Any, None]) -> asyncio.Task[None]:
        """Run a coroutine in the background."""
        task = asyncio.create_task(coroutine)
        self._tasks.add(task)
        task.add_done_callback(self._tasks.discard)
        return task

    def reset_connections(self) -> None:
        """Reset all open connections."""
        for end in list(self.ends.values()):
            end.abort()
