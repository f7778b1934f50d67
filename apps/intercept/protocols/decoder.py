"""The interface between a wire protocol and the interceptor.

A `Decoder` frames both directions of one TCP connection, without I/O. It forwards the original
bytes, and tells a `RequestObserver` where requests and replies begin. The observer can hold or
discard whatever is forwarded after that, so the only fault that a decoder implements is an error
reply. What a decoder reports must not depend on how the bytes are split into chunks.
"""

from __future__ import annotations

from abc import ABC, abstractmethod
from collections import OrderedDict
from collections.abc import Callable, Collection, Generator, Mapping
from enum import Enum, auto
from typing import ClassVar, Protocol

from msgspec import Struct

from weaklink.apps.intercept.steps import StepKind

MAX_PREFIX_BYTES = 1 << 16  # A label is derived from at most this much of a message.
MAX_BUFFER_BYTES = 1 << 20  # A reader that waits for more makes its connection undecodable.
MAX_TABLE_SIZE = 1 << 16  # The limit for a connection's pending requests, statements or streams.
MAX_SHARED_ENTRIES = 1 << 12

# A reader yields the number of bytes that it needs in `Stream.buffer` before it can continue.
Reader = Generator[int, None, None]


class UndecodableError(Exception):
    """The rest of a connection is malformed, encrypted, or in another protocol.

    The message is shown to the user. It must not contain data from the connection.
    """


class ErrorScope(Enum):
    """How long the cause of an error lasts in production."""

    REQUEST = auto()  # It concerns one request, as a deadlock does.
    PERIOD = auto()  # It can recur on all connections for a while, as an overload does.
    CONNECTION = auto()  # It lasts until the connection is closed. The decoder repeats the error.


class Request(Struct, eq=False):
    """A request, or a message that the server pushes.

    Attributes:
        label: What the request does, without values or credentials: "INSERT INTO orders".
        errors: The keys of `Decoder.errors` with which the real server could reply right now.
        method: The HTTP method, or "".
        path: The HTTP path without the query, or "".
        is_repeatable: Whether the protocol allows a client to send the request twice.
        site: The line of the user's code that sent it. The observer sets this.
    """

    label: str
    kind: StepKind
    errors: Collection[str] = ()
    method: str = ""
    path: str = ""
    is_repeatable: bool = False
    site: str = ""


class RequestObserver(Protocol):
    """Receives the requests and replies of one connection.

    Attributes:
        is_from_clients: Whether Weaklink's clients opened the connection, rather than a node.
    """

    is_from_clients: bool

    @property
    def allows_queries(self) -> bool:
        """Whether the decoder may ask the server for settings that determine `Request.errors`."""
        ...

    @property
    def persistent_error(self) -> str:
        """The error that all requests between the two services get at present, or ""."""
        ...

    def on_request(self, request: Request) -> str:
        """Observe a request, before the bytes that make the server execute it are forwarded.

        Returns:
            "", or the error with which the decoder must fail the request. That is one of
            `request.errors`, or any status from 400 to 599 if those include "503". The decoder
            does not report the reply to such a request.
        """
        ...

    def on_reply(self, request: Request, *, status: str = "", is_empty: bool = False) -> None:
        """Observe a reply, before the bytes that tell the client the outcome are forwarded.

        Args:
            request: The object that `on_request` received. The decoder may have refined its label.
                A pushed message has a new one, whose label starts with `DELIVERY_PREFIX`.
            status: The HTTP status or the protocol's error code, if any.
            is_empty: Whether the request found and changed nothing, like an idle poll.
        """
        ...

    def on_reply_end(self, request: Request) -> None:
        """Observe that the last byte of a reply or pushed message has been forwarded."""
        ...

    def close(self) -> None:
        """End both streams after what has been forwarded, and discard all further data."""
        ...


class Stream:
    """The bytes that one end of a connection sends.

    Attributes:
        buffer: The bytes that are neither forwarded nor dropped. A decoder withholds bytes only by
            leaving them here, so that none is lost if decoding stops.
    """

    def __init__(self, send: Callable[[bytes], object]) -> None:
        self.buffer = bytearray()
        self._send = send
        self._needed = 0
        # These two describe a message that has not arrived in full.
        self._remaining = 0
        self._is_dropping = False
        self._deferred = b""

    def forward(self, size: int) -> None:
        """Send the next `size` bytes to the other end, including those that have yet to arrive.

        If some are still missing, the reader must yield next. It is resumed after they have passed.
        """
        buffer = self.buffer
        if data := bytes(buffer if size >= len(buffer) else buffer[:size]):
            del buffer[:size]
            self._send(data)
        self._remaining = size - len(data)
        self._is_dropping = False

    def drop(self, size: int) -> None:
        """Discard the next `size` bytes, under the same rules as `forward`."""
        self._remaining = max(0, size - len(self.buffer))
        self._is_dropping = True
        del self.buffer[:size]

    def inject(self, data: bytes) -> None:
        """Send bytes as if this end had sent them, after those of the last `forward`."""
        if self._remaining and not self._is_dropping:
            self._deferred += data
        else:
            self._send(data)

    def feed(self, data: bytes, reader: Reader) -> None:
        """Add received bytes, and run `reader` until it needs more.

        Raises:
            UndecodableError: If the reader raises it, or needs more than MAX_BUFFER_BYTES.
        """
        self.buffer += data
        if self._remaining:
            consume = self.drop if self._is_dropping else self.forward
            consume(self._remaining)
            if self._deferred and not self._remaining:
                self._send(self._deferred)
                self._deferred = b""
        while not self._remaining and len(self.buffer) >= self._needed:
            self._needed = next(reader)
            if self._needed > MAX_BUFFER_BYTES:
                raise UndecodableError("a message is too long")

    def flush(self) -> None:
        """Forward the withheld bytes. The stream cannot be decoded after that."""
        self.forward(len(self.buffer))


class SharedTable:
    """What a decoder learns on one connection of a run, and needs on another."""

    def __init__(self) -> None:
        self._entries = OrderedDict[str, str]()

    def get(self, key: str) -> str:
        """Return the value of a key, or ""."""
        if key in self._entries:
            self._entries.move_to_end(key)
        return self._entries.get(key, "")

    def add(self, key: str, value: str) -> None:
        """Store a value unless its key has one. A full table evicts the least recently used."""
        self._entries.setdefault(key, value)
        if len(self._entries) > MAX_SHARED_ENTRIES:
            self._entries.popitem(last=False)


class Decoder(ABC):
    """The state of one connection in one protocol.

    Attributes:
        name: The protocol's name in histories, such as "postgres".
        errors: The errors that can be injected, by their names in plans.
        is_datastore: Whether the server is a database or broker. A sweep tests its clients, and
            trusts it to keep what it has acknowledged.
        client: What the client sends.
        server: What the server sends.
        awaits_tls: Whether both ends have agreed that a TLS handshake comes next.
        shared: The run's table, from the first read on. Keys start with the protocol's name.
    """

    name: ClassVar[str]
    errors: ClassVar[Mapping[str, ErrorScope]] = {}
    is_datastore: ClassVar[bool] = False
    awaits_tls = False
    shared: SharedTable

    def __init__(self, client: Stream, server: Stream, observer: RequestObserver) -> None:
        self.client = client
        self.server = server
        self.observer = observer

    @staticmethod
    @abstractmethod
    def detect(from_client: bytes, from_server: bytes) -> bool | None:
        """Return whether a connection that starts with these bytes uses the protocol.

        None asks for more bytes. The connection is stalled meanwhile, so return False as early as
        possible. One of the arguments is empty, unless both ends have spoken at once.
        """

    @abstractmethod
    def read_client(self) -> Reader:
        """Decode and forward `client` forever, or raise UndecodableError."""

    @abstractmethod
    def read_server(self) -> Reader:
        """Decode and forward `server` forever, or raise UndecodableError."""

    def on_server_eof(self) -> None:  # noqa: B027
        """Finish a reply that the end of the stream delimits."""
