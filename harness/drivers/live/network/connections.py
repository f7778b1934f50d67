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
RECONNECT_DELAY_S = 0.05  # seconds between two attempts to connect

MAX_FRAME_BYTES = 64 << 20  # bytes; a longer one is a stream that has lost its place
# bytes waiting for one connection; what comes on top is dropped and counted
MAX_BUFFER_BYTES = 8 << 20

# seconds: across a cut link the kernel would try for minutes, ever more rarely
CONNECT_TIMEOUT_S = 0.5
HANDSHAKE_TIMEOUT_S = 5.0  # seconds, after which either end gives up on the other
# connections that have shown nothing yet; one more, and the oldest is closed
MAX_UNAUTHENTICATED = 100

NONCE_BYTES, MAC_BYTES = 16, 32  # bytes
# so that no tag can be used for another
HELLO_LABEL, ANSWER_LABEL, PROOF_LABEL = (b"hello", b"answer", b"proof")

SocketAddress = tuple[str, int]  # an IPv4 address and a port
MessageCallback = Callable[[NodeId, Message], None]
P = TypeVar("P", bound=asyncio.Protocol)


class FramedConnection(asyncio.Protocol):
    """A stream of frames both ways. Frames sent while it is not open, or while too much waits, are
    dropped; `dropped` counts them."""

    def __init__(
        self,
        codec: FrameCodec,
        on_message: MessageCallback,
        on_close: Callable[[], None] | None = None,
    ) -> None:
        self._codec = codec
        self._on_message = on_message
        self._on_close = on_close
        self._buffer = b""
        self._outbox: list[bytes] = []
        self._transport: Any = None
        self._is_write_paused = False
        self._loop = asyncio.get_running_loop()
        self.dropped = 0

    def send(self, name: NodeId, message: Message) -> None:
        """Send a message at the end of this turn of the loop."""
        if self._is_write_paused or self._transport is None:
            self.dropped += 1
            return
        if not self._outbox:
            self._loop.call_soon(self._flush)
        self._outbox.append(self._codec.encode(name, message))

    def close(self) -> None:
        """Close the connection; messages that still wait are lost."""
        if self._transport is not None:
            self._transport.abort()

    def _flush(self) -> None:
        frames, self._outbox = self._outbox, []
        if self._transport is not None:
            self._transport.write(frames[0] if len(frames) == 1 else b"".join(frames))

    def connection_made(self, transport: Any) -> None:
        transport.set_write_buffer_limits(MAX_BUFFER_BYTES)
        self._transport = transport
        with contextlib.suppress(OSError):  # an older kernel has no such word
            transport.get_extra_info("socket").setsockopt(socket.IPPROTO_TCP, TCP_RTO_MAX_MS, 1000)

    def data_received(self, data: bytes) -> None:
        try:
            messages, self._buffer = self._codec.decode(
                self._buffer + data if self._buffer else data
            )
        except InfrastructureError as error:
            sys.stderr.write(f"a connection is closed: {error}\n")
            self._transport.abort()
            return
        on_message = self._on_message
        for name, message in messages:
            on_message(name, message)

    def pause_writing(self) -> None:
        self._is_write_paused = True

    def resume_writing(self) -> None:
        self._is_write_paused = False

    def connection_lost(self, exc: Exception | None) -> None:
        self._transport = None
        self._outbox.clear()
        if self._on_close is not None:
            self._on_close()


def scan_frames(data: bytes) -> tuple[int, int]:
    """Where the last whole frame in `data` ends, and how many whole frames there are. Raises
    InfrastructureError where it cannot be frames."""
    end = count = 0
    size = len(data)
    while end + 4 <= size:
        length = int.from_bytes(data[end : end + 4], "big")
        if not 0 < length <= MAX_FRAME_BYTES:
            raise _frame_length_error(length)
        if end + 4 + length > size:
            break
        end += 4 + length
        count += 1
    return end, count


def _frame_length_error(length: int) -> InfrastructureError:
    return InfrastructureError(
        f"a frame of {length} bytes: the stream has lost its place", code=ErrorCode.INVALID_FRAME
    )


def split_frames(data: bytes) -> list[bytes]:
    """The frames of `data`, which ends at a frame's end; each with its length in front."""
    frames, start, size = [], 0, len(data)
    while start < size:
        end = start + 4 + int.from_bytes(data[start : start + 4], "big")
        frames.append(data[start:end])
        start = end
    return frames


class FrameCodec:
    """Frames of one system's messages: `encode` makes one, `decode` reads what a socket gave.

    A frame is a 4-byte big-endian length of what follows, one byte with the length of a name, the
    name, and the message in msgpack. Towards a node the name is the sender's; from a node to a
    client it is the client's, since all clients share one connection.
    """

    def __init__(self, message_type: Any) -> None:
        self._encode = msgspec.msgpack.Encoder().encode
        self._decode = msgspec.msgpack.Decoder(message_type).decode
        self._headers: dict[str, bytes] = {}
        self._names: dict[bytes, str] = {}

    def encode(self, name: NodeId, message: Message) -> bytes:
        """One frame."""
        header = self._headers.get(name)
        if header is None:
            encoded = name.encode()
            header = self._headers[name] = bytes([len(encoded)]) + encoded
        body = self._encode(message)
        return b"".join(((len(header) + len(body)).to_bytes(4, "big"), header, body))

    def decode(self, data: bytes) -> tuple[list[tuple[NodeId, Message]], bytes]:
        """The (name, message) of every whole frame in `data`, and the rest. Raises
        InfrastructureError where it cannot be frames of such messages."""
        messages, start, size = [], 0, len(data)
        try:
            while start + 4 <= size:
                end = start + 4 + int.from_bytes(data[start : start + 4], "big")
                if end > size:
                    if end - start - 4 > MAX_FRAME_BYTES:
                        raise _frame_length_error(end - start - 4)
                    break
                body_start = start + 5 + data[start + 4]
                name = self._decode_name(data[start + 5 : body_start])
                messages.append((name, self._decode(data[body_start:end])))
                start = end
        except (msgspec.MsgspecError, ValueError, IndexError, RecursionError) as error:
            raise InfrastructureError(
                f"a frame that is no message: {error}", code=ErrorCode.INVALID_FRAME
            ) from None
        return messages, data[start:] if start else data

    def _decode_name(self, raw: bytes) -> str:
        name = self._names.get(raw)
        if name is None:
            name = self._names[raw] = raw.decode()
        return name


class ReconnectingStream:
    """A stream of frames to a place, opened again whenever it is lost, until it is closed. What is
    sent while there is no connection is dropped."""

    def __init__(
        self, secret: bytes, address: SocketAddress, codec: FrameCodec, on_message: MessageCallback
    ) -> None:
        self._secret = secret
        self._address = address
        self._protocol_factory: Callable[[], FramedConnection] = lambda: FramedConnection(
            codec, on_message, self._on_connection_lost
        )
        self._connection: FramedConnection | None = None
        self._closed = False
        self._first_attempt_done = asyncio.Event()
        self._loop = asyncio.get_running_loop()
        self._task = self._loop.create_task(self._connect())

    async def wait_first_attempt(self) -> None:
        """Returns when it has been tried once, whether or not anybody was there."""
        await self._first_attempt_done.wait()

    async def wait_connected(self) -> None:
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
                connection = await connect_authenticated(
                    self._secret, self._protocol_factory, self._address
                )
            except OSError:  # a TimeoutError is one
                self._first_attempt_done.set()
                await asyncio.sleep(RECONNECT_DELAY_S)
                continue
            self._connection = connection
            self._first_attempt_done.set()
            return

    def _on_connection_lost(self) -> None:
        self._connection = None
        if not self._closed:
            self._task = self._loop.create_task(self._connect())


async def connect_authenticated(
    secret: bytes, protocol_factory: Callable[[], P], address: SocketAddress
) -> P:
    """Connect to a listener of this run; the protocol, made once it has shown that it is one.
    Raises OSError."""
    loop = asyncio.get_running_loop()
    async with asyncio.timeout(CONNECT_TIMEOUT_S):
        transport, handshake = await loop.create_connection(
            lambda: _ClientHandshake(secret), *address
        )
    try:
        async with asyncio.timeout(HANDSHAKE_TIMEOUT_S):
            proof = await handshake.proof
        if transport.is_closing():
            raise ConnectionResetError("closed during the greeting")
    except BaseException:
        transport.abort()
        raise
    transport.write(proof)
    return _switch_protocol(transport, protocol_factory())


class AuthenticatingListener:
    """Where a process listens. `on_rejected` is called for each connection that is not of this run.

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

    def __init__(self, secret: bytes, on_rejected: Callable[[], None]) -> None:
        self.secret = secret
        self.on_rejected = on_rejected
        self.unauthenticated: dict[asyncio.Protocol, asyncio.Transport] = {}  # the oldest first

    async def listen(
        self, protocol_factory: Callable[[], asyncio.Protocol], address: SocketAddress, purpose: str
    ) -> int:
        """Take connections at this address and port (0: any), with a protocol for each that is of
        this run; the port. Raises InfrastructureError that says `purpose`, with code port-in-use if
        another has it."""
        loop = asyncio.get_running_loop()
        host, port = address
        host_suffix = "" if host == LOOPBACK else f" of {host}"
        try:
            server = await loop.create_server(
                lambda: _ServerHandshake(self, protocol_factory), host, port
            )
        except OSError as error:
            if error.errno == errno.EADDRINUSE:
                raise InfrastructureError(
                    f"port {port}{host_suffix} is in use: {purpose}",
                    code=ErrorCode.PORT_IN_USE,
                    port=port,
                ) from None
            raise InfrastructureError(
                f"port {port}{host_suffix} is not to be had ({error}): {purpose}",
                code=ErrorCode.PORT_UNAVAILABLE,
                port=port,
                errno=error.errno,
            ) from None
        bound_port: int = server.sockets[0].getsockname()[1]
        return bound_port


class _ClientHandshake(asyncio.Protocol):
    """The end that has connected, until it has its `proof` for the other."""

    def __init__(self, secret: bytes) -> None:
        self._secret = secret
        self._nonce = secrets.token_bytes(NONCE_BYTES)
        self._buffer = b""
        self.proof: asyncio.Future[bytes] = asyncio.get_running_loop().create_future()

    def connection_made(self, transport: Any) -> None:
        self._transport = transport
        transport.write(self._nonce + _compute_mac(self._secret, HELLO_LABEL, self._nonce))

    def data_received(self, data: bytes) -> None:
        self._buffer += data
        if len(self._buffer) < NONCE_BYTES + MAC_BYTES or self.proof.done():
            return
        nonces = self._nonce + self._buffer[:NONCE_BYTES]
        if hmac.compare_digest(
            self._buffer[NONCE_BYTES:], _compute_mac(self._secret, ANSWER_LABEL, nonces)
        ):
            self.proof.set_result(_compute_mac(self._secret, PROOF_LABEL, nonces))
        else:
            self._transport.abort()

    def connection_lost(self, exc: Exception | None) -> None:
        if not self.proof.done():
            self.proof.set_exception(ConnectionResetError("closed during the greeting"))
            self.proof.exception()  # perhaps nobody waits for it any more


class _ServerHandshake(asyncio.Protocol):
    """The end that was connected to, until the other has shown that it is of this run."""

    def __init__(
        self, listener: AuthenticatingListener, protocol_factory: Callable[[], asyncio.Protocol]
    ) -> None:
        self._listener = listener
        self._protocol_factory = protocol_factory
        self._buffer = b""
        self._nonces = b""  # both, once the caller has said hello
        self._is_unauthenticated = True

    def connection_made(self, transport: Any) -> None:
        self._transport = transport
        loop = asyncio.get_running_loop()
        self._timeout_handle = loop.call_later(HANDSHAKE_TIMEOUT_S, transport.abort)
        unauthenticated = self._listener.unauthenticated
        unauthenticated[self] = transport
        if len(unauthenticated) > MAX_UNAUTHENTICATED:
            unauthenticated.pop(next(iter(unauthenticated))).abort()

    def data_received(self, data: bytes) -> None:
        self._buffer += data
        if not self._nonces and len(self._buffer) >= NONCE_BYTES + MAC_BYTES:
            self._respond_to_hello()
        if self._nonces and len(self._buffer) >= MAC_BYTES:
            self._verify_proof()

    def connection_lost(self, exc: Exception | None) -> None:
        self._timeout_handle.cancel()
        self._listener.unauthenticated.pop(self, None)
        if self._is_unauthenticated:
            self._listener.on_rejected()

    def _respond_to_hello(self) -> None:
        """Answer a caller's hello."""
        nonce, mac = self._buffer[:NONCE_BYTES], self._buffer[NONCE_BYTES : NONCE_BYTES + MAC_BYTES]
        secret = self._listener.secret
        if not hmac.compare_digest(mac, _compute_mac(secret, HELLO_LABEL, nonce)):
            self._transport.abort()
            return
        self._is_unauthenticated = False
        self._listener.unauthenticated.pop(self, None)
        self._buffer = self._buffer[NONCE_BYTES + MAC_BYTES :]
        server_nonce = secrets.token_bytes(NONCE_BYTES)
        self._nonces = nonce + server_nonce
        self._transport.write(server_nonce + _compute_mac(secret, ANSWER_LABEL, self._nonces))

    def _verify_proof(self) -> None:
        """Make way for frames, if the caller's proof is right."""
        proof, rest = self._buffer[:MAC_BYTES], self._buffer[MAC_BYTES:]
        if not hmac.compare_digest(
            proof, _compute_mac(self._listener.secret, PROOF_LABEL, self._nonces)
        ):
            self._is_unauthenticated = True  # it has repeated what it heard elsewhere
            self._transport.abort()
            return
        self._timeout_handle.cancel()
        protocol = _switch_protocol(self._transport, self._protocol_factory())
        if rest:
            protocol.data_received(rest)


def _compute_mac(secret: bytes, label: bytes, nonces: bytes) -> bytes:
    return hmac.digest(secret, label + nonces, "sha256")


def _switch_protocol(transport: Any, protocol: P) -> P:
    """From now on the connection is this protocol's."""
    transport.set_protocol(protocol)
    protocol.connection_made(transport)
    return protocol
