"""Connections: streams of frames between nodes, clients and the harness's proxy.

Messages to whoever cannot be reached are dropped; no error reaches a core. Frames of one turn of
the loop go out with one write.
"""

from __future__ import annotations

import asyncio
import contextlib
import errno
import hmac
import secrets
import socket
import sys
from collections.abc import Callable
from typing import Any, TypeVar

import msgspec

from weaklink.harness.base.error_codes import ErrorCode
from weaklink.harness.base.errors import InfrastructureError
from weaklink.harness.contracts.state_machine import Message
from weaklink.harness.history.node_state import NodeId

LOOPBACK = "127.0.0.1"
# Linux's: the kernel does not back off for longer from a peer that does not answer, so that a link
# is found again soon after it was cut.
TCP_RTO_MAX_MS = 44
BACK_OFF = 0.05  # seconds between two attempts to connect

MAX_FRAME = 64 << 20  # bytes; a longer one is a stream that has lost its place
MAX_BUFFER = 8 << 20  # bytes waiting for one connection; what comes on top is dropped and counted

CONNECT_LIMIT = 0.5  # seconds: across a cut link the kernel would try for minutes, ever more rarely
GREETING_LIMIT = 5.0  # seconds, after which either end gives up on the other
MOST_STRANGERS = 100  # connections that have shown nothing yet; one more, and the oldest is closed

NONCE, TAG = 16, 32  # bytes
HELLO, ANSWER, PROOF = b"hello", b"answer", b"proof"  # so that no tag can be used for another

Place = tuple[str, int]  # an IPv4 address and a port
Received = Callable[[NodeId, Message], None]
P = TypeVar("P", bound=asyncio.Protocol)


class Connection(asyncio.Protocol):
    """A stream of frames both ways. Frames sent while it is not open, or while too much waits, are
    dropped; `dropped` counts them."""

    def __init__(
        self, codec: Codec, received: Received, closed: Callable[[], None] | None = None
    ) -> None:
        self._codec = codec
        self._received = received
        self._closed = closed
        self._rest = b""
        self._out: list[bytes] = []
        self._transport: Any = None
        self._choked = False
        self._loop = asyncio.get_running_loop()
        self.dropped = 0

    def send(self, name: NodeId, message: Message) -> None:
        """Send a message at the end of this turn of the loop."""
        if self._choked or self._transport is None:
            self.dropped += 1
            return
        if not self._out:
            self._loop.call_soon(self._flush)
        self._out.append(self._codec.encode(name, message))

    def close(self) -> None:
        """Close the connection; messages that still wait are lost."""
        if self._transport is not None:
            self._transport.abort()

    def _flush(self) -> None:
        out, self._out = self._out, []
        if self._transport is not None:
            self._transport.write(out[0] if len(out) == 1 else b"".join(out))

    def connection_made(self, transport: Any) -> None:
        transport.set_write_buffer_limits(MAX_BUFFER)
        self._transport = transport
        with contextlib.suppress(OSError):  # an older kernel has no such word
            transport.get_extra_info("socket").setsockopt(socket.IPPROTO_TCP, TCP_RTO_MAX_MS, 1000)

    def data_received(self, data: bytes) -> None:
        try:
            messages, self._rest = self._codec.decode(self._rest + data if self._rest else data)
        except InfrastructureError as error:
            sys.stderr.write(f"a connection is closed: {error}\n")
            self._transport.abort()
            return
        received = self._received
        for name, message in messages:
            received(name, message)

    def pause_writing(self) -> None:
        self._choked = True

    def resume_writing(self) -> None:
        self._choked = False

    def connection_lost(self, exc: Exception | None) -> None:
        self._transport = None
        self._out.clear()
        if self._closed is not None:
            self._closed()


def whole(data: bytes) -> tuple[int, int]:
    """Where the last whole frame in `data` ends, and how many whole frames there are. Raises
    InfrastructureError where it cannot be frames."""
    end = count = 0
    size = len(data)
    while end + 4 <= size:
        length = int.from_bytes(data[end : end + 4], "big")
        if not 0 < length <= MAX_FRAME:
            raise _lost(length)
        if end + 4 + length > size:
            break
        end += 4 + length
        count += 1
    return end, count


def _lost(length: int) -> InfrastructureError:
    return InfrastructureError(
        f"a frame of {length} bytes: the stream has lost its place", code=ErrorCode.INVALID_FRAME
    )


def split(data: bytes) -> list[bytes]:
    """The frames of `data`, which ends at a frame's end; each with its length in front."""
    frames, start, size = [], 0, len(data)
    while start < size:
        end = start + 4 + int.from_bytes(data[start : start + 4], "big")
        frames.append(data[start:end])
        start = end
    return frames


class Codec:
    """Frames of one system's messages: `encode` makes one, `decode` reads what a socket gave.

    A frame is a 4-byte big-endian length of what follows, one byte with the length of a name, the
    name, and the message in msgpack. Towards a node the name is the sender's; from a node to a
    client it is the client's, since all clients share one connection.
    """

    def __init__(self, message: Any) -> None:
        self._encode = msgspec.msgpack.Encoder().encode
        self._decode = msgspec.msgpack.Decoder(message).decode
        self._heads: dict[str, bytes] = {}
        self._names: dict[bytes, str] = {}

    def encode(self, name: NodeId, message: Message) -> bytes:
        """One frame."""
        head = self._heads.get(name)
        if head is None:
            encoded = name.encode()
            head = self._heads[name] = bytes([len(encoded)]) + encoded
        body = self._encode(message)
        return b"".join(((len(head) + len(body)).to_bytes(4, "big"), head, body))

    def decode(self, data: bytes) -> tuple[list[tuple[NodeId, Message]], bytes]:
        """The (name, message) of every whole frame in `data`, and the rest. Raises
        InfrastructureError where it cannot be frames of such messages."""
        messages, start, size = [], 0, len(data)
        try:
            while start + 4 <= size:
                end = start + 4 + int.from_bytes(data[start : start + 4], "big")
                if end > size:
                    if end - start - 4 > MAX_FRAME:
                        raise _lost(end - start - 4)
                    break
                body = start + 5 + data[start + 4]
                name = self._name(data[start + 5 : body])
                messages.append((name, self._decode(data[body:end])))
                start = end
        except (msgspec.MsgspecError, ValueError, IndexError, RecursionError) as error:
            raise InfrastructureError(
                f"a frame that is no message: {error}", code=ErrorCode.INVALID_FRAME
            ) from None
        return messages, data[start:] if start else data

    def _name(self, raw: bytes) -> str:
        name = self._names.get(raw)
        if name is None:
            name = self._names[raw] = raw.decode()
        return name


class Dial:
    """A stream of frames to a place, opened again whenever it is lost, until it is closed. What is
    sent while there is no connection is dropped."""

    def __init__(self, secret: bytes, place: Place, codec: Codec, received: Received) -> None:
        self._secret = secret
        self._place = place
        self._make: Callable[[], Connection] = lambda: Connection(codec, received, self._lost)
        self._connection: Connection | None = None
        self._closed = False
        self._tried = asyncio.Event()
        self._loop = asyncio.get_running_loop()
        self._task = self._loop.create_task(self._connect())

    async def tried(self) -> None:
        """Returns when it has been tried once, whether or not anybody was there."""
        await self._tried.wait()

    async def up(self) -> None:
        """Wait until there is a connection."""
        while self._connection is None:
            await asyncio.wait([self._task])

    def send(self, name: NodeId, message: Message) -> None:
        """Send a message at the end of this turn of the loop."""
        if self._connection is not None:
            self._connection.send(name, message)

    def close(self) -> None:
        """Close the connection; messages that still wait are lost."""
        self._closed = True
        self._task.cancel()
        if self._connection is not None:
            self._connection.close()

    async def _connect(self) -> None:
        while True:
            try:
                connection = await call(self._secret, self._make, self._place)
            except OSError:  # a TimeoutError is one
                self._tried.set()
                await asyncio.sleep(BACK_OFF)
                continue
            self._connection = connection
            self._tried.set()
            return

    def _lost(self) -> None:
        self._connection = None
        if not self._closed:
            self._task = self._loop.create_task(self._connect())


async def call(secret: bytes, make: Callable[[], P], place: Place) -> P:
    """Connect to a listener of this run; the protocol, made once it has shown that it is one.
    Raises OSError."""
    loop = asyncio.get_running_loop()
    async with asyncio.timeout(CONNECT_LIMIT):
        transport, caller = await loop.create_connection(lambda: _Caller(secret), *place)
    try:
        async with asyncio.timeout(GREETING_LIMIT):
            proof = await caller.proof
        if transport.is_closing():
            raise ConnectionResetError("closed during the greeting")
    except BaseException:
        transport.abort()
        raise
    transport.write(proof)
    return _hand_over(transport, make())


class Door:
    """Where a process listens. `refused` is called for each connection that is not of this run.

    Every user of a machine can connect to its ports, and listen where a node has just died. So both
    ends show that they belong to this run, before any frame. The run's secret is new for each run,
    reaches its processes through their control pipes, and never crosses a connection itself:

        caller -> listener   a nonce, and its tag
        listener -> caller   another nonce, and a tag of both
        caller -> listener   another tag of both; frames may follow at once

    A tag is an HMAC (RFC 2104) under the secret. The first one tells a stranger from a caller of
    the run that was killed or cut off midway, which is not to be counted as one; since it can be
    recorded and sent again, only the last one opens the door.
    """

    def __init__(self, secret: bytes, refused: Callable[[], None]) -> None:
        self.secret = secret
        self.refused = refused
        self.strangers: dict[asyncio.Protocol, asyncio.Transport] = {}  # the oldest first

    async def listen(self, make: Callable[[], asyncio.Protocol], place: Place, who: str) -> int:
        """Take connections at this address and port (0: any), with a protocol for each that is of
        this run; the port. Raises InfrastructureError that says `who`, with code port-in-use if
        another has it."""
        loop = asyncio.get_running_loop()
        address, port = place
        where = "" if address == LOOPBACK else f" of {address}"
        try:
            server = await loop.create_server(lambda: _Visitor(self, make), address, port)
        except OSError as error:
            if error.errno == errno.EADDRINUSE:
                raise InfrastructureError(
                    f"port {port}{where} is in use: {who}", code=ErrorCode.PORT_IN_USE, port=port
                ) from None
            raise InfrastructureError(
                f"port {port}{where} is not to be had ({error}): {who}",
                code=ErrorCode.PORT_UNAVAILABLE,
                port=port,
                errno=error.errno,
            ) from None
        bound: int = server.sockets[0].getsockname()[1]
        return bound


class _Caller(asyncio.Protocol):
    """The end that has connected, until it has its `proof` for the other."""

    def __init__(self, secret: bytes) -> None:
        self._secret = secret
        self._nonce = secrets.token_bytes(NONCE)
        self._heard = b""
        self.proof: asyncio.Future[bytes] = asyncio.get_running_loop().create_future()

    def connection_made(self, transport: Any) -> None:
        self._transport = transport
        transport.write(self._nonce + _tag(self._secret, HELLO, self._nonce))

    def data_received(self, data: bytes) -> None:
        self._heard += data
        if len(self._heard) < NONCE + TAG or self.proof.done():
            return
        nonces = self._nonce + self._heard[:NONCE]
        if hmac.compare_digest(self._heard[NONCE:], _tag(self._secret, ANSWER, nonces)):
            self.proof.set_result(_tag(self._secret, PROOF, nonces))
        else:
            self._transport.abort()

    def connection_lost(self, exc: Exception | None) -> None:
        if not self.proof.done():
            self.proof.set_exception(ConnectionResetError("closed during the greeting"))
            self.proof.exception()  # perhaps nobody waits for it any more


class _Visitor(asyncio.Protocol):
    """The end that was connected to, until the other has shown that it is of this run."""

    def __init__(self, door: Door, make: Callable[[], asyncio.Protocol]) -> None:
        self._door = door
        self._make = make
        self._heard = b""
        self._nonces = b""  # both, once the caller has said hello
        self._is_stranger = True

    def connection_made(self, transport: Any) -> None:
        self._transport = transport
        loop = asyncio.get_running_loop()
        self._limit = loop.call_later(GREETING_LIMIT, transport.abort)
        strangers = self._door.strangers
        strangers[self] = transport
        if len(strangers) > MOST_STRANGERS:
            strangers.pop(next(iter(strangers))).abort()

    def data_received(self, data: bytes) -> None:
        self._heard += data
        if not self._nonces and len(self._heard) >= NONCE + TAG:
            self._answer()
        if self._nonces and len(self._heard) >= TAG:
            self._let_in()

    def connection_lost(self, exc: Exception | None) -> None:
        self._limit.cancel()
        self._door.strangers.pop(self, None)
        if self._is_stranger:
            self._door.refused()

    def _answer(self) -> None:
        """Answer a caller's hello."""
        nonce, tag = self._heard[:NONCE], self._heard[NONCE : NONCE + TAG]
        secret = self._door.secret
        if not hmac.compare_digest(tag, _tag(secret, HELLO, nonce)):
            self._transport.abort()
            return
        self._is_stranger = False
        self._door.strangers.pop(self, None)
        self._heard = self._heard[NONCE + TAG :]
        answer = secrets.token_bytes(NONCE)
        self._nonces = nonce + answer
        self._transport.write(answer + _tag(secret, ANSWER, self._nonces))

    def _let_in(self) -> None:
        """Make way for frames, if the caller's proof is right."""
        proof, rest = self._heard[:TAG], self._heard[TAG:]
        if not hmac.compare_digest(proof, _tag(self._door.secret, PROOF, self._nonces)):
            self._is_stranger = True  # it has repeated what it heard elsewhere
            self._transport.abort()
            return
        self._limit.cancel()
        protocol = _hand_over(self._transport, self._make())
        if rest:
            protocol.data_received(rest)


def _tag(secret: bytes, step: bytes, nonces: bytes) -> bytes:
    return hmac.digest(secret, step + nonces, "sha256")


def _hand_over(transport: Any, protocol: P) -> P:
    """From now on the connection is this protocol's."""
    transport.set_protocol(protocol)
    protocol.connection_made(transport)
    return protocol
