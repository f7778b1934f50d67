"""A stub's end of a connection, with or without TLS."""

from __future__ import annotations

import asyncio
from ssl import SSLContext

from weaklink.apps.intercept.protocols.tls import HANDSHAKE_RECORD, TlsEndpoint
from weaklink.harness.drivers.live.links.connections import SocketAddress

READ_BYTES = 1 << 16


class StubConnection:
    """Reads and writes plaintext. asyncio's own TLS would hide failed handshakes, and never pause.

    Args:
        reader: The TCP stream from the caller.
        writer: The TCP stream to the caller.
        is_running: Cleared while the stub is paused.

    Attributes:
        peer: The caller's address, if it is known.
        tls: The TLS session, once it has been started.
    """

    def __init__(
        self, reader: asyncio.StreamReader, writer: asyncio.StreamWriter, is_running: asyncio.Event
    ) -> None:
        self._reader = reader
        self._writer = writer
        self._is_running = is_running
        self.peer: SocketAddress | None = writer.get_extra_info("peername")
        self.tls: TlsEndpoint | None = None
        self._optional_tls: SSLContext | None = None

    def allow_tls(self, context: SSLContext) -> None:
        """Use TLS if the caller begins with a handshake."""
        self._optional_tls = context

    def start_tls(self, context: SSLContext) -> None:
        """Expect a handshake, and encrypt everything that is written from now on."""
        self.tls = TlsEndpoint(context, is_server=True)

    async def wait_until_running(self) -> None:
        """Wait while the stub is paused."""
        await self._is_running.wait()

    async def read(self) -> bytes:
        """Return the next bytes, or b"" at the end of the stream. Raise OSError after a reset."""
        while not (self.tls and self.tls.has_ended):
            if self._writer.transport.get_write_buffer_size():
                await self._writer.drain()
            data = await self._reader.read(READ_BYTES)
            await self._is_running.wait()
            if self._optional_tls and data.startswith(HANDSHAKE_RECORD[:1]):
                self.start_tls(self._optional_tls)
            self._optional_tls = None

            if self.tls is None:
                return data
            plaintext = self.tls.receive(data)
            self.write(b"")  # Send what the TLS session has produced, such as its handshake.
            if plaintext:
                return plaintext
        return b""

    def write(self, data: bytes, *, is_last: bool = False) -> None:
        """Send bytes, unless the connection is closed."""
        if self.tls:
            self.tls.send(data)
            data = self.tls.take_output(is_last=is_last)
        if data and not self._writer.is_closing():
            self._writer.write(data)

    def close(self) -> None:
        """Close the connection after what has been written."""
        self.write(b"", is_last=True)
        self._writer.close()
