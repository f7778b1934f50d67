"""Framed, authenticated TCP connections between nodes, clients and the proxy.

Messages to an unreachable peer are dropped, so state machines never see a network error. All frames
from one iteration of the event loop are sent with one write.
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

from weaklink.harness.base.durations import Nanos
from weaklink.harness.base.error_codes import ErrorCode
from weaklink.harness.base.errors import InfrastructureError
from weaklink.harness.history.node_state import NodeId
from weaklink.harness.interfaces.state_machine import Message

LOOPBACK = "127.0.0.1"
# A Linux socket option that caps the retransmission backoff, so that a connection recovers soon
# after a partition heals.
TCP_RTO_MAX_MS = 44
RECONNECT_DELAY_S = 0.05

MAX_FRAME_BYTES = 64 << 20  # A greater length means that the stream is corrupt.
# The write buffer of one connection. Frames that do not fit are dropped and counted.
MAX_BUFFER_BYTES = 8 << 20

# Across a partition, the kernel would retry for minutes with exponential backoff.
CONNECT_TIMEOUT_S = 0.5
HANDSHAKE_TIMEOUT_S = 5.0
# If more connections are waiting to authenticate, the oldest is closed.
MAX_UNAUTHENTICATED = 100

NONCE_BYTES = 16
MAC_BYTES = 32
# Distinct labels prevent a MAC from being reused in another step of the handshake.
HELLO_LABEL = b"hello"
ANSWER_LABEL = b"answer"
PROOF_LABEL = b"proof"

SocketAddress = tuple[str, int]  # An IPv4 address and a port.
MessageCallback = Callable[[NodeId, Message, Nanos], None]
P = TypeVar("P", bound=asyncio.Protocol)
LENGTH_BYTES = 4  # The size of the length prefix of a frame.


class FramedConnection(asyncio.Protocol):
    """A bidirectional stream of frames.

    Messages that are sent while it is closed or its write buffer is full are dropped, and counted
    in `dropped`.

    Each received message is passed to `on_message(name, message, sent)`; see `FrameCodec`.
    `on_close` is called when the connection closes.
    """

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

    def send(self, name: NodeId, message: Message, sent: Nanos = 0) -> None:
        """Queue a message to be sent at the end of this event loop iteration.

        `name` is the sender in a message to a node, and the recipient in a message to a client.
        """
        if self._is_write_paused or self._transport is None:
            self.dropped += 1
            return
        if not self._outbox:
            self._loop.call_soon(self._flush)
        self._outbox.append(self._codec.encode(name, message, sent))

    def close(self) -> None:
        """Close the connection, discarding unsent messages."""
        if self._transport is not None:
            self._transport.abort()

    def _flush(self) -> None:
        """Send all queued messages with a single write."""
        frames = self._outbox
        self._outbox = []
        if self._transport is not None:
            self._transport.write(frames[0] if len(frames) == 1 else b"".join(frames))

    def connection_made(self, transport: Any) -> None:
        transport.set_write_buffer_limits(MAX_BUFFER_BYTES)
        self._transport = transport
        with contextlib.suppress(OSError):  # Older kernels lack this option.
            transport.get_extra_info("socket").setsockopt(socket.IPPROTO_TCP, TCP_RTO_MAX_MS, 1000)

    def data_received(self, data: bytes) -> None:
        """Pass each complete message to `on_message`. Disconnect if one cannot be decoded."""
        try:
            messages, self._buffer = self._codec.decode(
                self._buffer + data if self._buffer else data
            )
        except InfrastructureError as error:
            sys.stderr.write(f"closing a connection: {error}\n")
            self._transport.abort()
            return
        on_message = self._on_message
        for name, message, sent in messages:
            on_message(name, message, sent)

    def pause_writing(self) -> None:
        """Start dropping outgoing messages, because the write buffer is full."""
        self._is_write_paused = True

    def resume_writing(self) -> None:
        """Stop dropping outgoing messages, because the write buffer has drained."""
        self._is_write_paused = False

    def connection_lost(self, exc: Exception | None) -> None:
        self._transport = None
        self._outbox.clear()
        if self._on_close is not None:
            self._on_close()


def scan_frames(data: bytes) -> tuple[int, int]:
    """Find the complete length-prefixed frames at the start of `data`.

    Returns:
        The offset at which the last of them ends, and their number.

    Raises:
        InfrastructureError: If a frame has an invalid length.
    """
    end = count = 0
    size = len(data)
    while end + LENGTH_BYTES <= size:
        length = int.from_bytes(data[end : end + LENGTH_BYTES], "big")
        if not 0 < length <= MAX_FRAME_BYTES:
            raise _frame_length_error(length)
        if end + LENGTH_BYTES + length > size:
            break
        end += LENGTH_BYTES + length
        count += 1
    return end, count


def _frame_length_error(length: int) -> InfrastructureError:
    return InfrastructureError(
        f"invalid frame length of {length} bytes: the stream is corrupt",
        code=ErrorCode.INVALID_FRAME,
    )


def split_frames(data: bytes) -> list[bytes]:
    """Split `data`, which must end at a frame boundary, into length-prefixed frames."""
    frames = []
    start = 0
    size = len(data)
    while start < size:
        end = start + LENGTH_BYTES + int.from_bytes(data[start : start + LENGTH_BYTES], "big")
        frames.append(data[start:end])
        start = end
    return frames


def read_frame_name(frame: bytes) -> bytes:
    """Return the name in a frame's header; see `FrameCodec`."""
    start = LENGTH_BYTES + 1  # After one byte with the name's length.
    return frame[start : start + frame[LENGTH_BYTES]]


def measure_frame_message(frame: bytes) -> int:
    """Return the size in bytes of the message in a frame, without what the frame adds."""
    body = memoryview(frame)[LENGTH_BYTES + 1 + frame[LENGTH_BYTES] :]
    message, _ = msgspec.msgpack.decode(body, type=tuple[msgspec.Raw, int])
    return len(message)


class FrameCodec:
    """Encodes and decodes the frames of one system's messages.

    A frame consists of the length of the rest (4 bytes, big-endian), the length of a name (1 byte),
    the name, and `(message, sent)` in msgpack. In a frame to a node, the name is the sender's. In a
    frame to a client, it is the recipient's, since all clients share one connection. `sent` is the
    time that identifies the message in the run's capture.
    """

    def __init__(self, message_type: Any) -> None:
        self._encode = msgspec.msgpack.Encoder().encode
        self._decode = msgspec.msgpack.Decoder(tuple[message_type, int]).decode
        self._headers: dict[str, bytes] = {}
        self._names: dict[bytes, str] = {}

    def encode(self, name: NodeId, message: Message, sent: Nanos = 0) -> bytes:
        """Serialize a message and its sender's or recipient's name as a length-prefixed frame."""
        header = self._headers.get(name)
        if header is None:
            encoded = name.encode()
            header = self._headers[name] = bytes([len(encoded)]) + encoded
        body = self._encode((message, sent))
        return b"".join(((len(header) + len(body)).to_bytes(LENGTH_BYTES, "big"), header, body))

    def decode(self, data: bytes) -> tuple[list[tuple[NodeId, Message, Nanos]], bytes]:
        """Return `(name, message, sent)` for each complete frame in `data`, and the other bytes.

        Raises:
            InfrastructureError: If a frame is malformed.
        """
        messages = []
        start = 0
        size = len(data)
        try:
            while start + LENGTH_BYTES <= size:
                content_start = start + LENGTH_BYTES
                length = int.from_bytes(data[start:content_start], "big")
                end = content_start + length
                if end > size:
                    if length > MAX_FRAME_BYTES:
                        raise _frame_length_error(length)
                    break

                name_start = content_start + 1  # After one byte with the name's length.
                body_start = name_start + data[content_start]
                name = self._decode_name(data[name_start:body_start])
                message, sent = self._decode(data[body_start:end])
                messages.append((name, message, sent))
                start = end
        except (msgspec.MsgspecError, ValueError, IndexError, RecursionError) as error:
            raise InfrastructureError(
                f"a frame does not contain a valid message: {error}", code=ErrorCode.INVALID_FRAME
            ) from None
        return messages, data[start:] if start else data

    def _decode_name(self, raw: bytes) -> str:
        """Decode a node's or client's name from UTF-8, with caching."""
        name = self._names.get(raw)
        if name is None:
            name = self._names[raw] = raw.decode()
        return name


class ReconnectingStream:
    """A framed connection that reconnects until it is closed.

    Messages that are sent while it is disconnected are dropped.
    """

    def __init__(
        self, secret: bytes, address: SocketAddress, codec: FrameCodec, on_message: MessageCallback
    ) -> None:
        """Start connecting to `address` in a background task, and reconnect until closed.

        `secret` authenticates the connection. Received messages are decoded with `codec`, and
        passed to `on_message`.
        """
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
        """Wait until the first connection attempt has succeeded or failed."""
        await self._first_attempt_done.wait()

    async def wait_connected(self) -> None:
        while self._connection is None:
            await asyncio.wait([self._task])

    def send(self, name: NodeId, message: Message, sent: Nanos = 0) -> None:
        """Send a message at the end of this event loop iteration, or drop it if disconnected.

        `name` identifies the sending node or client to the receiver.
        """
        if self._connection is not None:
            self._connection.send(name, message, sent)

    def close(self) -> None:
        """Close the connection and stop reconnecting, discarding unsent messages."""
        self._closed = True
        self._task.cancel()
        if self._connection is not None:
            self._connection.close()

    async def _connect(self) -> None:
        """Try to connect and authenticate, and retry until that succeeds."""
        while True:
            try:
                connection = await connect_authenticated(
                    self._secret, self._protocol_factory, self._address
                )
            except OSError:  # Includes TimeoutError.
                self._first_attempt_done.set()
                await asyncio.sleep(RECONNECT_DELAY_S)
                continue
            self._connection = connection
            self._first_attempt_done.set()
            return

    def _on_connection_lost(self) -> None:
        """Start reconnecting, unless the stream was closed deliberately."""
        self._connection = None
        if not self._closed:
            self._task = self._loop.create_task(self._connect())


async def connect_authenticated(
    secret: bytes, protocol_factory: Callable[[], P], address: SocketAddress
) -> P:
    """Connect to `address`, and authenticate both ends with the shared `secret`.

    Returns:
        The protocol from `protocol_factory`, which now handles the connection.

    Raises:
        OSError: If the connection or the handshake fails or times out.
    """
    loop = asyncio.get_running_loop()
    async with asyncio.timeout(CONNECT_TIMEOUT_S):
        transport, handshake = await loop.create_connection(
            lambda: _ClientHandshake(secret), *address
        )
    try:
        async with asyncio.timeout(HANDSHAKE_TIMEOUT_S):
            proof = await handshake.proof
        if transport.is_closing():
            raise ConnectionResetError("connection closed during the handshake")
    except BaseException:
        transport.abort()
        raise
    transport.write(proof)
    return _switch_protocol(transport, protocol_factory())


class AuthenticatingListener:
    """Accepts connections only from this run's processes, and calls `on_rejected` for others.

    Any user of the machine can connect to a node's ports, or listen on them after the node has
    died. Both ends therefore authenticate before any frame is sent. The secret is generated for
    each run, distributed through the control pipes, and never sent over a connection:

        client -> server   a nonce and its MAC
        server -> client   a second nonce, and a MAC of both
        client -> server   another MAC of both; frames may follow immediately

    Each MAC is an HMAC (RFC 2104) keyed with the secret. The first one distinguishes an outsider
    from a process of this run that was killed or partitioned during the handshake, which must not
    count as rejected. It could be replayed, so only the last MAC authenticates the client.
    """

    def __init__(self, secret: bytes, on_rejected: Callable[[], None]) -> None:
        self.secret = secret
        self.on_rejected = on_rejected
        self.unauthenticated: dict[asyncio.Protocol, asyncio.Transport] = {}  # Oldest first.

    async def listen(
        self, protocol_factory: Callable[[], asyncio.Protocol], address: SocketAddress, purpose: str
    ) -> int:
        """Listen on `address`, and return the bound port.

        Args:
            protocol_factory: Creates the protocol of each authenticated connection.
            address: Port 0 selects a free port.
            purpose: Explains in error messages what needs the port.

        Raises:
            InfrastructureError: If the port is in use or otherwise unavailable.
        """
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
                f"port {port}{host_suffix} is unavailable ({error}): {purpose}",
                code=ErrorCode.PORT_UNAVAILABLE,
                port=port,
                errno=error.errno,
            ) from None
        bound_port: int = server.sockets[0].getsockname()[1]
        return bound_port


class _ClientHandshake(asyncio.Protocol):
    """The client side of the handshake. `proof` resolves to the final MAC to send."""

    def __init__(self, secret: bytes) -> None:
        self._secret = secret
        self._nonce = secrets.token_bytes(NONCE_BYTES)
        self._buffer = b""
        self.proof: asyncio.Future[bytes] = asyncio.get_running_loop().create_future()

    def connection_made(self, transport: Any) -> None:
        """Begin the handshake by sending a nonce and its MAC to the server."""
        self._transport = transport
        transport.write(self._nonce + _compute_mac(self._secret, HELLO_LABEL, self._nonce))

    def data_received(self, data: bytes) -> None:
        """Verify the server's nonce and MAC, and compute the client's final MAC or disconnect."""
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
        """Fail the handshake if it has not finished yet."""
        if not self.proof.done():
            self.proof.set_exception(ConnectionResetError("connection closed during the handshake"))
            self.proof.exception()  # Avoid the "never retrieved" warning.


class _ServerHandshake(asyncio.Protocol):
    """The server side of the handshake. It hands over to the real protocol on success."""

    def __init__(
        self, listener: AuthenticatingListener, protocol_factory: Callable[[], asyncio.Protocol]
    ) -> None:
        self._listener = listener
        self._protocol_factory = protocol_factory
        self._buffer = b""
        self._nonces = b""  # Both nonces, after a valid hello.
        self._is_unauthenticated = True

    def connection_made(self, transport: Any) -> None:
        """Start the handshake's timeout, and close the oldest handshake if too many are pending."""
        self._transport = transport
        loop = asyncio.get_running_loop()
        self._timeout_handle = loop.call_later(HANDSHAKE_TIMEOUT_S, transport.abort)
        unauthenticated = self._listener.unauthenticated
        unauthenticated[self] = transport
        if len(unauthenticated) > MAX_UNAUTHENTICATED:
            unauthenticated.pop(next(iter(unauthenticated))).abort()

    def data_received(self, data: bytes) -> None:
        """Buffer the client's handshake messages, and verify each one when it is complete."""
        self._buffer += data
        if not self._nonces and len(self._buffer) >= NONCE_BYTES + MAC_BYTES:
            self._respond_to_hello()
        if self._nonces and len(self._buffer) >= MAC_BYTES:
            self._verify_proof()

    def connection_lost(self, exc: Exception | None) -> None:
        """Cancel the timeout, and report a rejected connection if the client was not authentic."""
        self._timeout_handle.cancel()
        self._listener.unauthenticated.pop(self, None)
        if self._is_unauthenticated:
            self._listener.on_rejected()

    def _respond_to_hello(self) -> None:
        """Verify the client's hello, and reply with the server's nonce and MAC."""
        nonce = self._buffer[:NONCE_BYTES]
        mac = self._buffer[NONCE_BYTES : NONCE_BYTES + MAC_BYTES]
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
        """Verify the client's final MAC. Hand the connection to the application, or disconnect."""
        proof = self._buffer[:MAC_BYTES]
        rest = self._buffer[MAC_BYTES:]
        if not hmac.compare_digest(
            proof, _compute_mac(self._listener.secret, PROOF_LABEL, self._nonces)
        ):
            self._is_unauthenticated = True  # Its hello was a replay.
            self._transport.abort()
            return
        self._timeout_handle.cancel()
        protocol = _switch_protocol(self._transport, self._protocol_factory())
        if rest:
            protocol.data_received(rest)


def _compute_mac(secret: bytes, label: bytes, nonces: bytes) -> bytes:
    return hmac.digest(secret, label + nonces, "sha256")


def _switch_protocol(transport: Any, protocol: P) -> P:
    """Hand an open transport over to `protocol`, and return the protocol."""
    transport.set_protocol(protocol)
    protocol.connection_made(transport)
    return protocol
