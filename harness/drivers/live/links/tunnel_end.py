"""Carry a TCP connection as messages, with its half-closes and resets."""

from __future__ import annotations

import asyncio
import socket
import struct
from collections.abc import Callable
from contextlib import suppress
from typing import Any, cast

from msgspec import Struct

NO_LINGER = struct.pack("ii", 1, 0)  # Makes `close` send a reset.


class TunnelData(Struct, frozen=True, tag=True):
    """Data of a connection. Empty data is the end of the stream, and None is a reset."""

    tunnel_id: int
    data: bytes | None


class TunnelEnd(asyncio.Protocol):
    """Connects a TCP socket to one end of a tunnel.

    Args:
        tunnel_id: Identifies the tunnel.
        ends: The open ends, by ID. This end adds itself, and removes itself when it is closed.
        send: Sends a message to the other end.
    """

    def __init__(
        self, tunnel_id: int, ends: dict[int, Any], send: Callable[[TunnelData], None]
    ) -> None:
        """Create an end that buffers its input until its socket is connected."""
        self._id = tunnel_id
        self._ends = ends
        self._send = send
        self._transport: asyncio.Transport | None = None
        self._backlog: list[bytes | None] = []
        self._open_directions = 2
        ends[tunnel_id] = self

    def deliver(self, data: bytes | None) -> None:
        """Pass the data of a `TunnelData` from the other end to the socket."""
        transport = self._transport
        if transport is None:
            self._backlog.append(data)
        elif transport.is_closing():
            return
        elif data is None:
            with suppress(OSError):
                sock = transport.get_extra_info("socket")
                sock.setsockopt(socket.SOL_SOCKET, socket.SO_LINGER, NO_LINGER)
            transport.close()  # Unlike `abort`, this writes the buffered data first.
        elif data:
            transport.write(data)
        else:
            with suppress(OSError):  # The peer has reset the connection.
                transport.write_eof()
            self._close_direction()

    def connection_made(self, transport: asyncio.BaseTransport) -> None:
        """Write the data that arrived before the socket was connected."""
        self._transport = cast(asyncio.Transport, transport)
        while self._backlog:
            self.deliver(self._backlog.pop(0))

    def data_received(self, data: bytes) -> None:
        """Send data to the other end."""
        self._send(TunnelData(self._id, data))

    def eof_received(self) -> bool:
        """Report the end of the stream, and keep the opposite direction open."""
        self._send(TunnelData(self._id, b""))
        self._close_direction()
        return True

    def connection_lost(self, exc: Exception | None) -> None:
        """Reset the other end, unless both directions have ended in an orderly way."""
        if self._ends.pop(self._id, None) and self._open_directions:
            self._send(TunnelData(self._id, None))

    def _close_direction(self) -> None:
        self._open_directions -= 1
        if not self._open_directions and self._transport:
            self._transport.close()
