"""Select the decoder of a connection, and forward unchanged whatever cannot be decoded."""

from __future__ import annotations

from collections.abc import Callable
from typing import Protocol

from weaklink.apps.intercept.protocols.decoder import (
    MAX_PREFIX_BYTES,
    Decoder,
    Reader,
    RequestObserver,
    SharedTable,
    Stream,
    UndecodableError,
)
from weaklink.apps.intercept.protocols.registry import DECODERS

UNKNOWN_PROTOCOL = "the protocol is unknown or encrypted"


class ConnectionObserver(RequestObserver, Protocol):
    """Receives all output of a `DecodedConnection`."""

    def send_to_server(self, data: bytes) -> None:
        """Forward bytes to the server."""
        ...

    def send_to_client(self, data: bytes) -> None:
        """Forward bytes to the client."""
        ...

    def on_undecoded(self, data: bytes, *, is_from_client: bool) -> None:
        """Observe bytes that no decoder understands, before they are forwarded."""
        ...


class DecodedConnection:
    """One TCP connection, from its first byte. No input raises an exception.

    Attributes:
        decoder: None until the protocol is detected, and after decoding has stopped.
        stop_reason: Why decoding has stopped, or "".
    """

    def __init__(self, observer: ConnectionObserver, shared: SharedTable | None = None) -> None:
        self.decoder: Decoder | None = None
        self.stop_reason = ""
        self._observer = observer
        self._shared = shared or SharedTable()
        self._client = Stream(observer.send_to_server)
        self._server = Stream(observer.send_to_client)
        self._readers: dict[Stream, Reader] = {}

    @property
    def is_detecting(self) -> bool:
        """Whether bytes are withheld because they are too few to identify the protocol."""
        return self.decoder is None and bool(self._client.buffer or self._server.buffer)

    @property
    def allows_tls(self) -> bool:
        """Whether a TLS handshake may come next: at the start, or where the protocol says so."""
        if self.decoder:
            return self.decoder.awaits_tls
        return not (self.stop_reason or self.is_detecting)

    def feed(self, data: bytes, *, is_from_client: bool) -> None:
        """Process the bytes that one end sends. Empty `data` means the end of its stream."""
        stream = self._client if is_from_client else self._server
        if self.decoder is None:
            stream.buffer += data
            if self.stop_reason or not data:
                self.stop_decoding(self.stop_reason or UNKNOWN_PROTOCOL)
            else:
                self._run(self._detect_protocol)
        elif data:
            self._run(stream.feed, data, self._readers[stream])
        else:
            stream.flush()
            if not is_from_client:
                self._run(self.decoder.on_server_eof)

    def stop_decoding(self, reason: str) -> None:
        """Forward the withheld bytes, and all later ones, without decoding them."""
        self.decoder = None
        self.stop_reason = reason
        self._readers = {}
        for stream in (self._client, self._server):
            if stream.buffer:
                data = bytes(stream.buffer)
                self._observer.on_undecoded(data, is_from_client=stream is self._client)
                stream.flush()

    def _run(self, decode: Callable[..., None], *args: object) -> None:
        try:
            decode(*args)
        except UndecodableError as error:
            self.stop_decoding(str(error))
        except Exception as error:  # Codecs raise all kinds of errors for malformed input.
            name = self.decoder.name if self.decoder else "first"
            self.stop_decoding(f"a {name} message cannot be parsed ({type(error).__name__})")

    def _detect_protocol(self) -> None:
        client = self._client
        server = self._server
        prefixes = bytes(client.buffer), bytes(server.buffer)
        needs_more = False
        for decoder_type in DECODERS:
            is_match = decoder_type.detect(*prefixes)
            if is_match:
                self.decoder = decoder = decoder_type(client, server, self._observer)
                decoder.shared = self._shared
                self._readers = {client: decoder.read_client(), server: decoder.read_server()}
                for stream, reader in self._readers.items():
                    stream.feed(b"", reader)
                return
            if is_match is None:
                needs_more = True
        if not needs_more or sum(map(len, prefixes)) > MAX_PREFIX_BYTES:
            raise UndecodableError(UNKNOWN_PROTOCOL)
