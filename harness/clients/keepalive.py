"""Open TCP connections that detect a dead peer while they are idle."""

from __future__ import annotations

import asyncio
import socket
from ssl import SSLContext

# The probes are frequent, but the limit is high, so that a partition alone breaks no connection.
KEEPALIVE_OPTIONS = {"TCP_KEEPIDLE": 2, "TCP_KEEPINTVL": 2, "TCP_KEEPCNT": 127}


async def connect_with_keepalive(
    host: str, port: int, tls: SSLContext | None = None
) -> tuple[asyncio.StreamReader, asyncio.StreamWriter]:
    """Open a connection that is closed soon after a partition has left it half-open.

    Otherwise the next request would fail, possibly so late that no fault explains the error.

    Raises:
        OSError: If the connection cannot be opened.
    """
    reader, writer = await asyncio.open_connection(host, port, ssl=tls)
    if not writer.is_closing():
        sock = writer.get_extra_info("socket")
        for name, value in KEEPALIVE_OPTIONS.items():
            if hasattr(socket, name):  # macOS has no TCP_KEEPIDLE.
                sock.setsockopt(socket.IPPROTO_TCP, getattr(socket, name), value)
        sock.setsockopt(socket.SOL_SOCKET, socket.SO_KEEPALIVE, 1)
    return reader, writer
