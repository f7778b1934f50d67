"""Encrypt and decrypt one end of a TLS connection, without I/O."""

from __future__ import annotations

import contextlib
from typing import TYPE_CHECKING

if TYPE_CHECKING:
    from ssl import SSLContext

HANDSHAKE_RECORD = b"\x16"  # The first byte that a TLS client sends.
_MAX_RECORD_BYTES = 1 << 14


class TlsEndpoint:
    """One end of a TLS connection. After any other call, send the result of `take_output`.

    Attributes:
        is_established: Whether the handshake has succeeded.
        has_ended: Whether the peer's stream has ended, for any reason.
        is_truncated: Whether it has ended without the alert that announces the end.
        error: OpenSSL's name for the error that ended it, or "".
    """

    def __init__(self, context: SSLContext, *, is_server: bool) -> None:
        import ssl  # Slow to import.

        self._incoming = ssl.MemoryBIO()
        self._outgoing = ssl.MemoryBIO()
        self._session = context.wrap_bio(self._incoming, self._outgoing, server_side=is_server)
        self._unsent = b""
        self.is_established = self.has_ended = self.is_truncated = self._is_closed = False
        self.error = ""
        self._advance()

    def receive(self, data: bytes) -> bytes:
        """Return the plaintext that `data` completes. Empty `data` means the end of the stream."""
        if self.has_ended:
            return b""
        if not data:
            self.has_ended = self.is_truncated = True
            return b""
        self._incoming.write(data)
        return self._advance()

    def send(self, plaintext: bytes) -> None:
        """Encrypt data, as soon as the handshake has succeeded."""
        self._unsent += plaintext
        if self._unsent and self.is_established:
            with contextlib.suppress(OSError):  # The connection has failed.
                self._session.write(self._unsent)
            self._unsent = b""

    def take_output(self, *, is_last: bool = False, is_abrupt: bool = False) -> bytes:
        """Return the bytes for the peer. The last ones announce the end, unless it is abrupt."""
        if is_last and self.is_established and not is_abrupt:
            with contextlib.suppress(OSError):  # The peer has not announced its own end.
                self._session.unwrap()
        output = self._outgoing.read()
        was_closed = self._is_closed
        if is_last:
            self._is_closed = True
        return b"" if was_closed else output

    def _advance(self) -> bytes:
        import ssl

        chunks = []
        try:
            if not self.is_established:
                self._session.do_handshake()
                self.is_established = True
                self.send(b"")
            while chunk := self._session.read(_MAX_RECORD_BYTES):
                chunks.append(chunk)
            self.has_ended = True
        except ssl.SSLWantReadError:
            pass
        except ssl.SSLZeroReturnError:
            self.has_ended = True
        except ssl.SSLError as error:
            self.has_ended = self.is_truncated = True
            self.error = error.reason or type(error).__name__
        return b"".join(chunks)
