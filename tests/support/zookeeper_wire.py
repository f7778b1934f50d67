"""A minimal ZooKeeper client that shows replies and watch events in their order on the wire.

It uses kazoo's serialization, so it shares no code with the adapter that it tests.
"""

from __future__ import annotations

import socket
import struct
from collections.abc import Sequence
from typing import Any, NamedTuple

from kazoo.protocol import serialization as wire

TIMEOUT_S = 60
NOTIFICATION_XID = -1


class RestoreWatches(NamedTuple):
    """The request `setWatches`, which the Java client sends after it reconnects. kazoo lacks it."""

    zxid: int
    data: Sequence[str] = ()
    exist: Sequence[str] = ()
    child: Sequence[str] = ()

    @property
    def type(self) -> int:
        return 101

    def serialize(self) -> bytes:
        encoded = struct.pack(">q", self.zxid)
        for paths in (self.data, self.exist, self.child):
            encoded += struct.pack(">i", len(paths)) + b"".join(map(wire.write_string, paths))
        return encoded


class WireReply(NamedTuple):
    """A reply or a watch event. `length` is that of its frame."""

    xid: int
    zxid: int
    error: int
    value: Any
    length: int


def frame(content: bytes) -> bytes:
    return struct.pack(">i", len(content)) + content


def encode_connect(
    session_id: int = 0, password: bytes = bytes(16), zxid: int = 0, timeout_ms: int = 20_000
) -> bytes:
    return frame(wire.Connect(0, zxid, timeout_ms, session_id, password, False).serialize())


def encode_request(xid: int, request: Any) -> bytes:
    return frame(struct.pack(">ii", xid, request.type) + request.serialize())


def decode_reply(content: bytes, requests: Sequence[Any]) -> WireReply:
    """Decode a frame. Its xid is an index into `requests`."""
    header, offset = wire.ReplyHeader.deserialize(content, 0)
    value = None
    if header.xid == NOTIFICATION_XID:
        value, _ = wire.Watch.deserialize(content, offset)
    elif offset < len(content):
        value = requests[header.xid].deserialize(content, offset)
    return WireReply(header.xid, header.zxid, header.err, value, len(content))


def connect_socket(address: str) -> socket.socket:
    host, port = address.split(":")
    return socket.create_connection((host, int(port)), TIMEOUT_S)


class WireSession:
    """One session. `replies` has everything that it has received."""

    def __init__(self, address: str) -> None:
        self.requests: list[Any] = []
        self.replies: list[WireReply] = []
        self._connect(address, encode_connect())

    def move(self, address: str) -> None:
        self.close()
        self._connect(address, encode_connect(self.id, self._password))

    def call(self, *requests: Any) -> WireReply:
        """Send the requests at once, and return the reply to the last."""
        numbered = enumerate(requests, len(self.requests))
        self.socket.sendall(b"".join(encode_request(xid, request) for xid, request in numbered))
        self.requests += requests
        while True:
            reply = decode_reply(self._read_frame(), self.requests)
            self.replies.append(reply)
            if reply.xid == len(self.requests) - 1:
                return reply

    def close(self) -> None:
        self._stream.close()
        self.socket.close()

    def _connect(self, address: str, handshake: bytes) -> None:
        self.socket = connect_socket(address)
        self._stream = self.socket.makefile("rb")
        self.socket.sendall(handshake)
        response, _ = wire.Connect.deserialize(self._read_frame(), 0)
        assert response.time_out > 0, "the session has expired"
        self.id: int = response.session_id
        self._password: bytes = response.passwd

    def _read_frame(self) -> bytes:
        prefix = self._stream.read(4)
        if not prefix:
            self.close()
            raise ConnectionError("the server closed the connection")
        return self._stream.read(int.from_bytes(prefix))
