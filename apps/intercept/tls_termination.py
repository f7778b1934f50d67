"""Decrypt a connection for the interceptor, and encrypt it again, without I/O.

This is done only where the client accepts the run's certificate: on connections to a stub, and on
those of Weaklink's own clients. All other TLS connections pass unchanged.
"""

from __future__ import annotations

from collections.abc import Callable, Iterator
from functools import partial
from ssl import SSLContext

from weaklink.apps.intercept.protocols.tls import HANDSHAKE_RECORD, TlsEndpoint
from weaklink.apps.intercept.repetition import RequestCopy
from weaklink.apps.intercept.server_context import create_server_context
from weaklink.apps.services.stubs.calls import RunCertificate
from weaklink.harness.base.tls_contexts import OWN_CLIENT_PROTOCOL, get_client_context
from weaklink.harness.history.node_state import NodeId


class TlsTerminator:
    """Selects the connections of a run that are decrypted."""

    def __init__(self, certificate: RunCertificate) -> None:
        self._stubs = certificate.stubs
        self._on_failure = certificate.on_failed_handshake
        self._context = create_server_context(certificate.pem)

    def accept(self, server: NodeId, data: bytes) -> TlsBridge | None:
        """Return a bridge if a client's `data` begins a handshake that can be answered."""
        is_trusted = server in self._stubs or OWN_CLIENT_PROTOCOL.encode() in data
        is_handshake = data.startswith(HANDSHAKE_RECORD)
        if not (is_handshake and is_trusted):
            return None
        on_failure = None
        if self._on_failure and server in self._stubs:
            on_failure = partial(self._on_failure, server)
        return TlsBridge(self._context, on_failure)


class EncryptedCopy:
    """A `RequestCopy` that sends another one in its own TLS session."""

    def __init__(self, copy: RequestCopy) -> None:
        self._copy = copy
        self._is_sent = False
        self._server = TlsEndpoint(get_client_context(), is_server=False)

    def on_connect(self) -> bytes:
        return self._server.take_output()

    def on_data(self, data: bytes) -> bytes:
        server = self._server
        plaintext = server.receive(data)
        if server.is_established and not self._is_sent:
            self._is_sent = True
            server.send(self._copy.on_connect())
        if plaintext:
            self._copy.on_data(plaintext)
        if server.has_ended:
            self._copy.on_data(b"")
        return server.take_output()


class TlsBridge:
    """Two TLS sessions: one with a connection's client, and one with its server."""

    def __init__(
        self, context: SSLContext, on_failed_handshake: Callable[[str], None] | None = None
    ) -> None:
        self._on_failed_handshake = on_failed_handshake
        self._client = TlsEndpoint(context, is_server=True)
        self._server = TlsEndpoint(get_client_context(), is_server=False)

    def decrypt(self, data: bytes, *, is_from_client: bool) -> Iterator[bytes]:
        """Yield the plaintext of what one end sends, and b"" at the end of its stream."""
        sender = self._client if is_from_client else self._server
        if sender.has_ended:
            return
        if plaintext := sender.receive(data):
            yield plaintext
        has_failed = is_from_client and sender.error and not sender.is_established
        if has_failed and self._on_failed_handshake:
            self._on_failed_handshake(sender.error)
        if sender.has_ended:
            yield b""

    def encrypt(self, plaintext: bytes, *, is_last: bool, is_to_client: bool) -> bytes:
        """Return the bytes to send to one end, including those of its handshake."""
        client = self._client
        server = self._server
        if is_to_client and not server.is_established:
            return b""  # A handshake with a server that does not respond must not succeed.
        sender, receiver = (server, client) if is_to_client else (client, server)
        receiver.send(plaintext)
        return receiver.take_output(is_last=is_last, is_abrupt=sender.is_truncated)
