"""Capture an HTTP/1 request so that it can be sent again, and compare the responses to it."""

from __future__ import annotations

import hashlib
from collections.abc import Iterator
from http import HTTPStatus

import h11

from weaklink.apps.intercept.protocols.decoder import MAX_BUFFER_BYTES, UndecodableError


class CapturedRequest:
    """The bytes of one request. They may contain credentials, so they must not be recorded."""

    def __init__(self) -> None:
        self.data = bytearray()
        self.is_complete = False
        self._parser = h11.Connection(h11.SERVER, MAX_BUFFER_BYTES)

    def feed(self, data: bytes) -> None:
        """Add the next part of the request, or raise UndecodableError with the obstacle."""
        self.data += data
        if len(self.data) > MAX_BUFFER_BYTES:
            raise UndecodableError(f"it is larger than {MAX_BUFFER_BYTES >> 20} MiB")
        try:
            self.is_complete = h11.EndOfMessage in map(type, _parse(self._parser, data))
        except h11.RemoteProtocolError:
            raise UndecodableError("it is not valid HTTP/1") from None


class ResponseDigest:
    """What one response says about the outcome of a request.

    Attributes:
        has_ended: Whether the response is complete, or will never be.
    """

    def __init__(self, method: str) -> None:
        self.has_ended = self._is_complete = False
        self._status = 0
        self._hash = hashlib.sha256()
        self._parser = h11.Connection(h11.CLIENT, MAX_BUFFER_BYTES)
        self._parser.send(h11.Request(method=method, target="/", headers=[("host", "server")]))

    def feed(self, data: bytes) -> None:
        """Add what the server sends next. Empty `data` means the end of its stream."""
        if self.has_ended:
            return
        try:
            for event in _parse(self._parser, data):
                if isinstance(event, h11.Response):
                    self._status = event.status_code
                    headers = sorted(
                        (name, value) for name, value in event.headers if name != b"date"
                    )
                    self._hash.update(b"%d %a\n" % (self._status, headers))
                elif isinstance(event, h11.Data):
                    self._hash.update(event.data)
                elif isinstance(event, h11.EndOfMessage):
                    self.has_ended = self._is_complete = True
        except h11.RemoteProtocolError:
            self.has_ended = True

    @property
    def is_rejection(self) -> bool:
        """Whether the status says that the request had no effect."""
        return 400 <= self._status < 500 and self._status != HTTPStatus.REQUEST_TIMEOUT

    def equals(self, other: ResponseDigest) -> bool:
        """Return whether both are complete, and differ at most in their dates."""
        are_complete = self._is_complete and other._is_complete
        return are_complete and self._hash.digest() == other._hash.digest()


def _parse(parser: h11.Connection, data: bytes) -> Iterator[h11.Event]:
    parser.receive_data(data)
    while isinstance(event := parser.next_event(), h11.Event):
        yield event
        if isinstance(event, h11.EndOfMessage | h11.ConnectionClosed):
            return
