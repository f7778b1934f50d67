"""Translate between ZooKeeper's packets and the requests and results of the bundled service.

The layouts are those of `zookeeper.jute` in Apache ZooKeeper 3.8.
"""

from __future__ import annotations

from enum import IntEnum
from typing import Any

from msgspec import Struct, convert

from weaklink.systems.zookeeper.data_tree import MultiOp, data_to_bytes
from weaklink.systems.zookeeper.message import (
    CHILD_WATCH,
    DATA_WATCH,
    EXIST_WATCH,
    CheckVersion,
    Close,
    Create,
    Delete,
    Exists,
    GetChildren,
    GetData,
    Multi,
    SessionReply,
    SetData,
    SetWatches,
    Sync,
    WatchKey,
    WatchNotification,
    ZkFailure,
    ZkQuery,
    ZkWrite,
    ZnodeStat,
)
from weaklink.systems.zookeeper.wire.jute import (
    JuteReader,
    MalformedPacketError,
    encode_bool,
    encode_buffer,
    encode_frame,
    encode_int,
    encode_long,
    encode_string,
    encode_vector,
)


class ZkOpcode(IntEnum):
    """The supported request types. ERROR marks a failure in a multi, or an unsupported request."""

    CLOSE_SESSION = -11
    ERROR = -1
    CREATE = 1
    DELETE = 2
    EXISTS = 3
    GET_DATA = 4
    SET_DATA = 5
    GET_ACL = 6
    GET_CHILDREN = 8
    SYNC = 9
    PING = 11
    GET_CHILDREN2 = 12
    CHECK = 13
    MULTI = 14
    CREATE2 = 15
    CREATE_CONTAINER = 19
    SET_WATCHES = 101


PROTOCOL_VERSION = 0
PASSWORD_BYTES = 16
NOTIFICATION_XID = -1
PING_XID = -2
AUTH_XID = -4
NO_ZXID = -1
SYNC_CONNECTED = 3  # The client's state in a watch event.
OPEN_ACL = (31, "world", "anyone")  # All permissions, for everyone.
# Mode 4 is a container, which a server may delete once it is empty. These servers never do.
FLAGS_BY_CREATE_MODE = {0: "", 1: "e", 2: "s", 3: "es", 4: ""}
EVENT_TYPES = {"created": 1, "deleted": 2, "changed": 3, "child": 4}
QUERY_TYPES: dict[int, type[ZkQuery]] = {
    ZkOpcode.EXISTS: Exists,
    ZkOpcode.GET_DATA: GetData,
    ZkOpcode.GET_CHILDREN: GetChildren,
    ZkOpcode.GET_CHILDREN2: GetChildren,
}
MULTI_OPCODES = {
    Create: ZkOpcode.CREATE,
    Delete: ZkOpcode.DELETE,
    SetData: ZkOpcode.SET_DATA,
    CheckVersion: ZkOpcode.CHECK,
}

OK = 0
RUNTIME_INCONSISTENCY = -2  # For the operations of a multi after the one that failed.
UNIMPLEMENTED = -6
ERROR_NUMBERS = {
    "BadArguments": -8,
    "NoNode": -101,
    "BadVersion": -103,
    "NoChildrenForEphemerals": -108,
    "NodeExists": -110,
    "NotEmpty": -111,
    "NoMemory": -125,  # QuotaExceeded.
}


class ZkHandshake(Struct, frozen=True):
    """The first packet of a connection. A `session_id` of 0 asks for a new session."""

    last_seen_zxid: int
    timeout_ms: int
    session_id: int
    password: bytes


class ZkPacket(Struct, frozen=True):
    """A client's request.

    Attributes:
        xid: The number that the reply must repeat.
        opcode: Determines the layout of the reply.
        body: What the server executes. An unsupported request has the default, so that its error
            keeps its place among the replies, and comes only from a server that responds.
        watch: Whether a query sets a watch.
        sync_path: The path that the reply to a sync repeats.
    """

    xid: int
    opcode: int
    body: ZkWrite | ZkQuery | Sync | SetWatches = Exists("/")
    watch: bool = False
    sync_path: str = ""


class _UnimplementedError(Exception):
    """A request needs a feature that the service lacks."""


# --- requests


def decode_handshake(frame: bytes) -> ZkHandshake:
    """Decode the first frame of a connection, or raise MalformedPacketError."""
    reader = JuteReader(frame)
    if reader.read_int() != PROTOCOL_VERSION:
        raise MalformedPacketError("unknown protocol version")
    return ZkHandshake(
        reader.read_long(), reader.read_int(), reader.read_long(), reader.read_buffer() or b""
    )


def decode_request(frame: bytes) -> ZkPacket:
    """Decode any later frame, or raise MalformedPacketError."""
    reader = JuteReader(frame)
    xid = reader.read_int()
    try:
        return _read_request(xid, reader.read_int(), reader)
    except _UnimplementedError:
        return ZkPacket(xid, ZkOpcode.ERROR)


def _read_request(xid: int, opcode: int, reader: JuteReader) -> ZkPacket:
    if opcode in QUERY_TYPES:
        query = QUERY_TYPES[opcode](reader.read_string())
        return ZkPacket(xid, opcode, query, watch=reader.read_bool())
    if opcode == ZkOpcode.PING:
        return ZkPacket(xid, opcode)
    if opcode == ZkOpcode.SYNC:
        return ZkPacket(xid, opcode, Sync(), sync_path=reader.read_string())
    return ZkPacket(xid, opcode, _read_body(opcode, reader))


def _read_body(opcode: int, reader: JuteReader) -> ZkWrite | Exists | SetWatches:
    match opcode:
        case ZkOpcode.CLOSE_SESSION:
            return Close()
        case ZkOpcode.GET_ACL:
            return Exists(reader.read_string())
        case ZkOpcode.MULTI:
            return _read_multi(reader)
        case ZkOpcode.SET_WATCHES:
            return _read_set_watches(reader)
    return _read_write(opcode, reader)


def _read_write(opcode: int, reader: JuteReader) -> Create | Delete | SetData:
    match opcode:
        case ZkOpcode.CREATE | ZkOpcode.CREATE2 | ZkOpcode.CREATE_CONTAINER:
            return _read_create(reader)
        case ZkOpcode.DELETE:
            return Delete(reader.read_string(), reader.read_int())
        case ZkOpcode.SET_DATA:
            return SetData(reader.read_string(), reader.read_buffer(), reader.read_int())
    raise _UnimplementedError


def _read_create(reader: JuteReader) -> Create:
    path = reader.read_string()
    data = reader.read_buffer()
    acl = reader.read_vector(
        lambda: (reader.read_int(), reader.read_string(), reader.read_string())
    )
    mode = reader.read_int()
    if set(acl) != {OPEN_ACL} or mode not in FLAGS_BY_CREATE_MODE:
        raise _UnimplementedError
    return Create(path, data, FLAGS_BY_CREATE_MODE[mode])


def _read_multi(reader: JuteReader) -> Multi:
    ops: list[MultiOp] = []
    while True:
        opcode = reader.read_int()
        is_end = reader.read_bool()
        reader.read_int()  # The error number, which only replies use.
        if is_end:
            return Multi(tuple(ops))
        if opcode == ZkOpcode.CHECK:
            ops.append(CheckVersion(reader.read_string(), reader.read_int()))
        else:
            ops.append(_read_write(opcode, reader))


def _read_set_watches(reader: JuteReader) -> SetWatches:
    last_seen_zxid = reader.read_long()
    watches: list[WatchKey] = []
    for kind in (DATA_WATCH, EXIST_WATCH, CHILD_WATCH):
        watches += [(kind, path) for path in reader.read_vector(reader.read_string)]
    return SetWatches(last_seen_zxid, tuple(watches))


# --- replies


def encode_handshake_reply(timeout_ms: int, session_id: int, password: bytes) -> bytes:
    """Encode the frame that accepts a session."""
    return encode_frame(
        encode_int(PROTOCOL_VERSION),
        encode_int(timeout_ms),
        encode_long(session_id),
        encode_buffer(password),
        encode_bool(False),  # The server is not read-only.
    )


def encode_expired_reply() -> bytes:
    """Encode the reply to a handshake whose session has ended, or whose password is wrong."""
    return encode_handshake_reply(0, 0, bytes(PASSWORD_BYTES))


def encode_pong() -> bytes:
    """Encode the reply to a ping."""
    return _encode_reply_frame(PING_XID, NO_ZXID, OK)


def encode_notification(event: WatchNotification) -> bytes:
    """Encode a watch event."""
    fields = encode_int(EVENT_TYPES[event.kind]) + encode_int(SYNC_CONNECTED)
    return _encode_reply_frame(NOTIFICATION_XID, NO_ZXID, OK, fields + encode_string(event.path))


def encode_reply(request: ZkPacket, reply: SessionReply, epoch_ms: int) -> bytes:
    """Encode the server's reply to a request.

    Args:
        request: The request.
        reply: A success, or a failure that is in ERROR_NUMBERS.
        epoch_ms: The Unix time at which the servers' clocks showed zero.
    """
    result = reply.result
    error = OK
    body = b""
    if request.opcode == ZkOpcode.ERROR:
        error = UNIMPLEMENTED
    elif isinstance(request.body, Multi):
        if isinstance(result, ZkFailure):
            body = _encode_multi_errors(request.body, result)
        else:
            body = _encode_multi_values(request.body, result.value, epoch_ms)
        body += _encode_multi_header(ZkOpcode.ERROR, -1, is_end=True)
    elif isinstance(result, ZkFailure):
        error = ERROR_NUMBERS[result.error]
    elif isinstance(request.body, Exists) and result.value is None:
        error = ERROR_NUMBERS["NoNode"]
    elif request.opcode == ZkOpcode.SYNC:
        body = encode_string(request.sync_path)
    else:
        body = _encode_value(request.opcode, result.value, epoch_ms)
    return _encode_reply_frame(request.xid, reply.zxid, error, body)


def _encode_reply_frame(xid: int, zxid: int, error: int, body: bytes = b"") -> bytes:
    return encode_frame(encode_int(xid), encode_long(zxid), encode_int(error), body)


def _encode_value(opcode: int, value: Any, epoch_ms: int) -> bytes:
    """Encode a successful result. systems.zookeeper.system lists the shapes of `value`."""
    if opcode in (ZkOpcode.EXISTS, ZkOpcode.SET_DATA):
        return _encode_stat(value, epoch_ms)
    if opcode == ZkOpcode.GET_ACL:
        permissions, scheme, identity = OPEN_ACL
        entry = encode_int(permissions) + encode_string(scheme) + encode_string(identity)
        return encode_vector([entry]) + _encode_stat(value, epoch_ms)
    if value is None:
        return b""
    content, stat = value
    if opcode == ZkOpcode.GET_DATA:
        encoded = encode_buffer(None if content is None else data_to_bytes(content))
    elif opcode in (ZkOpcode.CREATE, ZkOpcode.CREATE2, ZkOpcode.CREATE_CONTAINER):
        encoded = encode_string(content)
    else:
        encoded = encode_vector([encode_string(name) for name in content])
    if opcode in (ZkOpcode.CREATE, ZkOpcode.GET_CHILDREN):  # Only their successors have a Stat.
        return encoded
    return encoded + _encode_stat(stat, epoch_ms)


def _encode_multi_values(multi: Multi, values: list[Any], epoch_ms: int) -> bytes:
    parts = []
    for op, value in zip(multi.ops, values, strict=True):
        opcode = MULTI_OPCODES[type(op)]
        parts.append(_encode_multi_header(opcode, OK) + _encode_value(opcode, value, epoch_ms))
    return b"".join(parts)


def _encode_multi_errors(multi: Multi, failure: ZkFailure) -> bytes:
    errors = [OK] * failure.op_index + [ERROR_NUMBERS[failure.error]]
    errors += [RUNTIME_INCONSISTENCY] * (len(multi.ops) - len(errors))
    return b"".join(
        _encode_multi_header(ZkOpcode.ERROR, error) + encode_int(error) for error in errors
    )


def _encode_multi_header(opcode: int, error: int, *, is_end: bool = False) -> bytes:
    return encode_int(opcode) + encode_bool(is_end) + encode_int(error)


def _encode_stat(value: Any, epoch_ms: int) -> bytes:
    stat = convert(value, ZnodeStat)  # It is a dict after it has crossed the network.
    owner = 0 if stat.ephemeralOwner is None else int(stat.ephemeralOwner, 16)
    fields = (
        encode_long(stat.czxid),
        encode_long(stat.mzxid),
        encode_long(epoch_ms + stat.ctime),
        encode_long(epoch_ms + stat.mtime),
        encode_int(stat.version),
        encode_int(stat.cversion),
        encode_int(stat.aversion),
        encode_long(owner),
        encode_int(stat.dataLength),
        encode_int(stat.numChildren),
        encode_long(stat.pzxid),
    )
    return b"".join(fields)
