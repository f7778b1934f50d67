"""Find out which protocol a port speaks.

The messages change nothing in a server that understands them. Because another server might act on
them, they are sent only to a project that is discarded afterwards.
"""

from __future__ import annotations

import asyncio
import re
import ssl
import struct
from contextlib import closing, suppress

from weaklink.harness.drivers.live.links.connections import SocketAddress

HTTP_TIMEOUT_S = 15.0  # An application may load its code for the first request.
TIMEOUT_S = 3.0
_HTTP_REQUEST = b"GET / HTTP/1.1\r\nHost: localhost\r\nConnection: close\r\n\r\n"
_MYSQL_GREETING = rb"(?s).\x00\x00\x00(\x0a\d|\xff)"  # The version, or an error for this host.
_IS_MASTER = b"\x13\0\0\0\x10isMaster\0\x01\0\0\0\0"
_MONGODB_QUERY = struct.pack("<5i11s2i", 58, 1, 0, 2004, 0, b"admin.$cmd", 0, -1) + _IS_MASTER
# For each protocol, a request and the pattern of its reply.
_HANDSHAKES = {
    "postgres": (struct.pack("!2i", 8, 80877103), rb"[SN]\Z"),  # SSLRequest
    "redis": (b"*1\r\n$4\r\nPING\r\n", rb"\+PONG|-(NOAUTH|NOPERM|DENIED|LOADING) "),
    "mongodb": (_MONGODB_QUERY, rb"(?s).*maxWireVersion"),
}


async def identify_protocol(address: SocketAddress) -> str:
    """Return "http", "https", "postgres", "mysql", "redis", "mongodb", or "" for any other."""
    reply = await _exchange(address, _HTTP_REQUEST, HTTP_TIMEOUT_S)
    if re.match(_MYSQL_GREETING, reply):
        return "mysql"
    status = 0 if b"access MongoDB over HTTP" in reply else _parse_status(reply)
    if not status:
        for protocol, (request, pattern) in _HANDSHAKES.items():
            if re.match(pattern, await _exchange(address, request, TIMEOUT_S)):
                return protocol

    if status in (0, 400):  # An HTTPS server may reject plain text with this status.
        context = ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)
        context.check_hostname = False
        context.verify_mode = ssl.CERT_NONE
        if _parse_status(await _exchange(address, _HTTP_REQUEST, TIMEOUT_S, context)):
            return "https"
    return "http" if status else ""


async def fetch_status(address: SocketAddress) -> int:
    """Return the status of `GET /`, or 0 if there is no HTTP response."""
    return _parse_status(await _exchange(address, _HTTP_REQUEST, TIMEOUT_S))


def _parse_status(reply: bytes) -> int:
    """Return the status of an HTTP response, or 0 if `reply` is something else."""
    match = re.match(rb"HTTP/1\.\d (\d{3})", reply)
    return int(match[1]) if match else 0


async def _exchange(
    address: SocketAddress, request: bytes, timeout_s: float, tls: ssl.SSLContext | None = None
) -> bytes:
    """Send a request on a new connection, and return the first bytes that arrive, if any."""
    with suppress(OSError):
        async with asyncio.timeout(timeout_s):
            name = "localhost" if tls else None
            reader, writer = await asyncio.open_connection(*address, ssl=tls, server_hostname=name)
            with closing(writer):
                writer.write(request)
                return await reader.read(4096)
    return b""
