"""The state machine that stands between one TCP connection and one server.

To the server it is an ordinary client. Unlike `SessionLink`, it never pings or fails over by
itself: whether a session survives must depend on the client under test.
"""

from __future__ import annotations

import hmac
from collections import deque
from enum import Enum, auto
from itertools import count

from msgspec.structs import replace

from weaklink.harness.base.durations import MS, Nanos
from weaklink.harness.history.node_state import NodeId
from weaklink.harness.interfaces.client_protocol import AdapterPort
from weaklink.harness.interfaces.state_machine import Message
from weaklink.systems.zookeeper.data_tree import write_size
from weaklink.systems.zookeeper.message import (
    WRITE_TYPES,
    Close,
    ConnectRequest,
    ConnectResponse,
    ExpiryReply,
    ExpiryRequest,
    ServerStatus,
    ServerStatusRequest,
    SessionPing,
    SessionPong,
    SessionRejected,
    SessionReply,
    SessionRequest,
    StreamItem,
    WatchNotification,
    ZkFailure,
    format_session_id,
)
from weaklink.systems.zookeeper.wire import packets
from weaklink.systems.zookeeper.wire.jute import INT_BYTES, MalformedPacketError, take_frame
from weaklink.systems.zookeeper.wire.packets import ZkHandshake, ZkOpcode, ZkPacket

# The bounds of a session timeout, as in ZooKeeper.
MIN_TIMEOUT_TICKS = 2
MAX_TIMEOUT_TICKS = 20
# Beyond these limits, a connection's requests wait in the adapter. The servers have no flow
# control, and a burst of large writes would delay their heartbeats until the leader is replaced.
MAX_OUTSTANDING_REQUESTS = 32
MAX_OUTSTANDING_BYTES = 500_000
FOUR_LETTER_WORDS = (b"ruok", b"srvr", b"envi")
VERSION = "3.8.0-weaklink"  # Clients choose their requests by the number.


class ZooKeeperAdapter:
    """The `ProtocolAdapter` of the bundled ZooKeeper, with the state that connections share.

    Args:
        tick: The interval at which the servers check their sessions.
        secret: The key from which session passwords are derived.
        epoch_ms: The Unix time at which the servers' clocks showed zero.

    Attributes:
        timeouts_ms: The negotiated timeout of each session, by ID.
        connection_ids: Orders the attempts to connect, so that the latest one owns a session.
    """

    def __init__(self, tick: Nanos, secret: bytes, epoch_ms: int) -> None:
        self._tick_ms = max(tick // MS, 1)
        self._secret = secret
        self.epoch_ms = epoch_ms
        self.timeouts_ms: dict[int, int] = {}
        self.connection_ids = count(1)

    def accept(self, node: NodeId, port: AdapterPort) -> ZkWireConnection:
        """Create the state machine for a new connection to `node`."""
        return ZkWireConnection(self, node, port)

    def make_expiry_request(self, session_id: int) -> ExpiryRequest:
        """Return the message that makes the leader expire a session."""
        return ExpiryRequest(format_session_id(session_id))

    def is_session_open(self, reply: ExpiryReply) -> bool:
        """Return whether the session was still open when the leader replied."""
        return reply.is_open

    def derive_password(self, session_id: int) -> bytes:
        """Return the password with which a client can resume a session at any server."""
        digest = hmac.digest(self._secret, str(session_id).encode(), "sha256")
        return digest[: packets.PASSWORD_BYTES]

    def negotiate_timeout(self, handshake: ZkHandshake) -> int | None:
        """Return the session's timeout in milliseconds, or None if the password is wrong."""
        if not handshake.session_id:
            timeout_ms = max(handshake.timeout_ms, MIN_TIMEOUT_TICKS * self._tick_ms)
            return min(timeout_ms, MAX_TIMEOUT_TICKS * self._tick_ms)
        if hmac.compare_digest(handshake.password, self.derive_password(handshake.session_id)):
            return self.timeouts_ms[handshake.session_id]
        return None


class _Phase(Enum):
    NEW = auto()  # The first packet is incomplete.
    CONNECTING = auto()
    CONNECTED = auto()
    CLOSED = auto()


class ZkWireConnection:
    """The `AdaptedConnection` of one ZooKeeper client.

    After the first packet, it asks for the server's status. That answers a four-letter word, or
    decides whether the server may accept the session.
    """

    def __init__(self, adapter: ZooKeeperAdapter, node: NodeId, port: AdapterPort) -> None:
        self._adapter = adapter
        self._node = node
        self._port = port
        self._phase = _Phase.NEW
        self._buffer = bytearray()
        self._first_packet: ZkHandshake | bytes | None = None  # Bytes are a four-letter word.
        self._connect_request: ConnectRequest | None = None
        self._requests: _RequestPipeline  # Set when the session is attached.

    def on_data(self, data: bytes) -> None:
        """Handle bytes from the client, and close the connection if they are malformed."""
        if self._phase is not _Phase.CLOSED:
            self._buffer += data
            self._read_packets()

    def on_eof(self) -> None:
        """Close the connection, unless a four-letter word awaits its reply."""
        if not isinstance(self._first_packet, bytes):
            self._close()

    def on_message(self, message: Message) -> None:
        """Handle a message from the server."""
        match self._phase, message:
            case _Phase.CONNECTING, ServerStatus():
                self._on_status(message)
            case _Phase.CONNECTING, ConnectResponse():
                self._on_connected(message)
            case _Phase.CONNECTING, SessionRejected(reason="expired"):
                self._port.write(packets.encode_expired_reply())
                self._close()
            case _, SessionRejected():
                self._close()
            case _Phase.CONNECTED, SessionPong():
                self._port.write(packets.encode_pong())
            case _Phase.CONNECTED, StreamItem():
                self._on_stream_item(message)

    def on_tick(self) -> None:
        """Repeat an unanswered request, which a fault between the servers may have lost."""
        if self._phase is _Phase.CONNECTING:
            self._port.send(ServerStatusRequest())
        elif self._phase is _Phase.CONNECTED:
            self._requests.resend_if_stalled()

    def _read_packets(self) -> None:
        try:
            if self._phase is _Phase.NEW:
                self._read_first_packet()
            elif self._phase is _Phase.CONNECTED:
                while (frame := take_frame(self._buffer)) is not None:
                    self._requests.submit(packets.decode_request(frame))
        except MalformedPacketError:
            self._close()

    def _read_first_packet(self) -> None:
        prefix = bytes(self._buffer[:INT_BYTES])
        if prefix in FOUR_LETTER_WORDS:
            self._first_packet = prefix
        elif (frame := take_frame(self._buffer)) is not None:
            self._first_packet = packets.decode_handshake(frame)
        else:
            return
        self._phase = _Phase.CONNECTING
        self._port.send(ServerStatusRequest())

    def _on_status(self, status: ServerStatus) -> None:
        packet = self._first_packet
        assert packet is not None
        if isinstance(packet, bytes):
            self._port.write(_answer_four_letter_word(packet, self._node, status).encode())
            self._close()
        elif status.leader is None or status.zxid < packet.last_seen_zxid:
            self._close()  # The client tries another server.
        else:
            self._request_session(packet)

    def _request_session(self, handshake: ZkHandshake) -> None:
        timeout_ms = self._adapter.negotiate_timeout(handshake)
        if timeout_ms is None:
            self._port.write(packets.encode_expired_reply())
            self._close()
            return
        if self._connect_request is None:
            connection_id = next(self._adapter.connection_ids)
            self._connect_request = ConnectRequest(
                session=format_session_id(handshake.session_id) if handshake.session_id else "",
                connection_id=connection_id,
                timeout_ms=timeout_ms,
                last_seen_zxid=handshake.last_seen_zxid,
                # The ID is the zxid of the opening. A server before that would report an expiry.
                min_zxid=handshake.session_id,
                next_seq=connection_id << 32,  # Above the numbers of all earlier connections.
                watches=(),
                is_third_party=True,
            )
        self._port.send(self._connect_request)

    def _on_connected(self, response: ConnectResponse) -> None:
        request = self._connect_request
        assert request is not None
        session_id = int(response.session, 16)
        self._adapter.timeouts_ms[session_id] = request.timeout_ms
        self._phase = _Phase.CONNECTED
        self._requests = _RequestPipeline(self._port, response, request.next_seq)
        password = self._adapter.derive_password(session_id)
        self._port.report_session(session_id)
        self._port.write(packets.encode_handshake_reply(request.timeout_ms, session_id, password))
        self._read_packets()

    def _on_stream_item(self, item: StreamItem) -> None:
        if item.stream_seq != self._requests.stream_ack + 1:
            return  # A duplicate, or it follows a lost item, with which the server will resend it.
        self._requests.stream_ack = item.stream_seq
        if isinstance(item.payload, SessionReply):
            self._on_reply(item.payload)
        elif isinstance(item.payload, WatchNotification):
            self._port.write(packets.encode_notification(item.payload))
        else:
            self._close()  # As with ZooKeeper, the client learns of the expiry when it reconnects.

    def _on_reply(self, reply: SessionReply) -> None:
        if isinstance(reply.result, ZkFailure) and reply.result.error not in packets.ERROR_NUMBERS:
            self._close()  # The failure concerns the session, and not this request.
            return
        packet = self._requests.complete_oldest()
        self._port.write(packets.encode_reply(packet, reply, self._adapter.epoch_ms))
        # ZooKeeper disconnects after a failed authentication. Otherwise kazoo can hang in `stop`.
        if isinstance(packet.body, Close) or packet.xid == packets.AUTH_XID:
            self._close()

    def _close(self) -> None:
        if self._phase is not _Phase.CLOSED:
            self._phase = _Phase.CLOSED
            self._port.close()


class _RequestPipeline:
    """Numbers a connection's requests, and sends them to the server, which answers in order.

    `stream_ack` is the last item of the server's stream that the connection has handled.
    """

    def __init__(self, port: AdapterPort, response: ConnectResponse, next_seq: int) -> None:
        self.stream_ack = 0
        self._port = port
        self._session = response.session
        self._connection_id = response.connection_id
        self._seqs = count(next_seq)
        self._last_write_seq = response.last_write_seq
        self._unsent: deque[ZkPacket] = deque()
        self._outstanding: deque[tuple[ZkPacket, SessionRequest]] = deque()
        self._outstanding_bytes = 0
        self._oldest_at_last_tick: SessionRequest | None = None

    def submit(self, packet: ZkPacket) -> None:
        if packet.opcode == ZkOpcode.PING:
            self._port.send(SessionPing(self._session, self._connection_id, self.stream_ack))
        else:
            self._unsent.append(packet)
            self._send_within_limits()

    def complete_oldest(self) -> ZkPacket:
        packet, _ = self._outstanding.popleft()
        if isinstance(packet.body, WRITE_TYPES):
            self._outstanding_bytes -= write_size(packet.body)
        self._send_within_limits()
        return packet

    def resend_if_stalled(self) -> None:
        """Resend the oldest request after a whole tick. The server then resends the rest."""
        if self._outstanding:
            _, oldest = self._outstanding[0]
            if oldest is self._oldest_at_last_tick:
                self._port.send(replace(oldest, stream_ack=self.stream_ack))
            self._oldest_at_last_tick = oldest

    def _send_within_limits(self) -> None:
        while (
            self._unsent
            and len(self._outstanding) < MAX_OUTSTANDING_REQUESTS
            and self._outstanding_bytes < MAX_OUTSTANDING_BYTES
        ):
            self._send(self._unsent.popleft())

    def _send(self, packet: ZkPacket) -> None:
        request = SessionRequest(
            self._session,
            self._connection_id,
            next(self._seqs),
            self._last_write_seq,
            self.stream_ack,
            packet.body,
            packet.watch,
        )
        if isinstance(packet.body, WRITE_TYPES):
            self._last_write_seq = request.seq
            self._outstanding_bytes += write_size(packet.body)
        self._outstanding.append((packet, request))
        self._port.send(request)


def _answer_four_letter_word(word: bytes, node: NodeId, status: ServerStatus) -> str:
    if word == b"ruok":
        return "imok"
    if word == b"envi":
        return f"Environment:\nzookeeper.version={VERSION}\n"
    if status.leader is None:
        return "This ZooKeeper instance is not currently serving requests\n"
    mode = "leader" if status.leader == node else "follower"
    return f"Zookeeper version: {VERSION}\nZxid: {status.zxid:#x}\nMode: {mode}\n"
