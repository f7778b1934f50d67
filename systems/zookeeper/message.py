"""What the ZooKeeper-like service's log is made of, what its tree is asked, and what clients and
servers say to one another.

Messages may be lost, doubled and overtaken, so there is a small transport in them: a session's
requests are numbered and handled in order, and all that a server says in a session is one numbered
stream, which the client takes in order. Who misses something asks again.
"""

from __future__ import annotations

from typing import Any

from msgspec import Struct

from weaklink.harness.history.op import multi_error

ANY_VERSION = -1  # setData and delete with this version do not compare


class Create(Struct, frozen=True, tag=True, gc=False):
    """A new znode; `flags` holds "e" for an ephemeral one, "s" for a sequential one."""

    path: str
    data: Any = None
    flags: str = ""


class SetData(Struct, frozen=True, tag=True, gc=False):
    """A znode's data is now this, if its version is `version`."""

    path: str
    data: Any
    version: int = ANY_VERSION


class Delete(Struct, frozen=True, tag=True, gc=False):
    """A znode without children goes, if its version is `version`."""

    path: str
    version: int = ANY_VERSION


class CheckVersion(Struct, frozen=True, tag=True, gc=False):
    """Within a Multi: a znode is there, and its version is `version`."""

    path: str
    version: int = ANY_VERSION


class Multi(Struct, frozen=True, tag=True, gc=False):
    """Command: all of these operations at one zxid, or none."""

    ops: tuple[Create | SetData | Delete | CheckVersion, ...]


class Close(Struct, frozen=True, tag=True, gc=False):
    """The session ends, by its client's wish."""


ZkWrite = Create | SetData | Delete | Multi | Close
WRITE_TYPES = (SetData, Create, Delete, Multi, Close)  # the most frequent first


class SessionTxn(Struct, frozen=True, tag=True, gc=False):
    """A write of a session (the entry's client) under its request number (the entry's seq).

    `connection_id` numbers the session's servers: one that the session has left is refused. `prev_write_seq` is the
    request number of the session's write before, so that none is done whose predecessor was lost.
    """

    connection_id: int
    prev_write_seq: int
    op: ZkWrite


class OpenSession(Struct, frozen=True, tag=True, gc=False):
    """A new session, named after this entry's zxid, at `server`."""

    timeout_ms: int
    server: str


class AttachSession(Struct, frozen=True, tag=True, gc=False):
    """The session (the entry's client) is now at this server. `connection_id` counts its client's tries to
    connect: an earlier one that comes late is refused."""

    connection_id: int
    server: str


class ExpireSession(Struct, frozen=True, tag=True, gc=False):
    """The leader has heard nothing of a session (the entry's client) for its timeout."""


ZkCommand = SessionTxn | OpenSession | AttachSession | ExpireSession


class Exists(Struct, frozen=True, tag=True, gc=False):
    """A znode's Stat, or None where there is none."""

    path: str


class GetData(Struct, frozen=True, tag=True, gc=False):
    """A znode's data and Stat."""

    path: str


class GetChildren(Struct, frozen=True, tag=True, gc=False):
    """The names of a znode's children, sorted, and its Stat."""

    path: str


ZkQuery = Exists | GetData | GetChildren


class ZnodeStat(Struct, frozen=True, gc=False):
    """A znode's numbers (ZooKeeper programmer's guide, "ZooKeeper Stat Structure"). czxid, mzxid
    and pzxid are of its creation, the last change of its data and of its list of children; version
    and cversion count those changes; ctime and mtime are ms, of the log's entries."""

    czxid: int
    mzxid: int
    pzxid: int
    version: int
    cversion: int
    aversion: int
    ephemeralOwner: str | None
    dataLength: int
    numChildren: int
    ctime: int
    mtime: int


class ZkSuccess(Struct, frozen=True, tag=True, gc=False):
    """Done: `value` is as the table of systems.zookeeper.system has it, with Stats as Structs."""

    value: Any = None


class ZkFailure(Struct, frozen=True, tag=True, gc=False):
    """Not done, by ZooKeeper's name for why; `op_index` is the place in a multi."""

    error: str
    op_index: int = -1


ZkResult = ZkSuccess | ZkFailure


def format_session_id(zxid: int) -> str:
    """A session's name: the zxid of the entry that opened it.

    >>> format_session_id(4294967298)
    '0x100000002'
    """
    return f"0x{zxid:x}"


ZK_ERROR_CODES = {  # ZooKeeper's names for errors in the table of harness.base.errors
    "NoNode": "no-node",
    "NodeExists": "node-exists",
    "BadVersion": "bad-version",
    "NotEmpty": "not-empty",
    "NoChildrenForEphemerals": "no-children-for-ephemerals",
    "BadArguments": "refused",
    "TooLarge": "too-large",
    "NoMemory": "no-memory",
    "SessionExpired": "session-expired",
    "SessionMoved": "session-moved",
    "OutOfOrder": "out-of-order",
}


def result_to_error(result: ZkResult) -> Any:
    """The error of an operation with this result; None where it was done.

    >>> result_to_error(ZkFailure("NoNode")), result_to_error(ZkFailure("BadVersion", 2))
    ('no-node', ['bad-version', 'operation 2'])
    """
    if isinstance(result, ZkSuccess):
        return None
    code = ZK_ERROR_CODES[result.error]
    return code if result.op_index < 0 else multi_error(code, result.op_index)


def write_to_invocation(op: ZkWrite, session: str) -> tuple[str, Any]:
    """A write's `f` (closeSession for a Close) and value as an operation has them.

    >>> write_to_invocation(Create("/a", 1), "0x1")
    ('create', ['/a', 1])
    """
    if isinstance(op, Close):
        return "closeSession", session
    if isinstance(op, Multi):
        return "multi", [_encode_multi_op(sub_op) for sub_op in op.ops]
    f, *value = _encode_multi_op(op)
    return f, value[:2] if f == "create" and not value[2] else value


def _encode_multi_op(op: Create | SetData | Delete | CheckVersion) -> list[Any]:
    if isinstance(op, Create):
        return ["create", op.path, op.data, op.flags]
    if isinstance(op, SetData):
        return ["setData", op.path, op.data, op.version]
    return ["check" if isinstance(op, CheckVersion) else "delete", op.path, op.version]


# EXIST: set by an exists that found nothing
DATA_WATCH, EXIST_WATCH, CHILD_WATCH = ("data", "exist", "child")
WatchKey = tuple[str, str]  # one of these, and the path

# A change, and the watches that it fires (ZooKeeper programmer's guide, "Semantics of Watches").
WATCHES_BY_EVENT: dict[str, tuple[str, ...]] = {
    "created": (EXIST_WATCH,),
    "changed": (DATA_WATCH,),
    "deleted": (DATA_WATCH, CHILD_WATCH),
    "child": (CHILD_WATCH,),
}


def watch_for_query(query: Any, result: ZkSuccess) -> WatchKey:
    """The watch that a query sets with this answer."""
    if isinstance(query, GetChildren):
        return CHILD_WATCH, query.path
    return EXIST_WATCH if result.value is None else DATA_WATCH, query.path


class ConnectRequest(Struct, frozen=True, tag=True, array_like=True, gc=False):
    """Client to server: let me have a session here, a new one where `session` is "".

    `connection_id` counts this client's tries; `last_seen_zxid` is the last zxid in what it was told, and no server
    that is behind `min_zxid` may have it: the higher of that and its last Welcome; `next_seq` its first
    request that is not answered; `watches` those it still waits for.
    """

    session: str
    connection_id: int
    timeout_ms: int
    last_seen_zxid: int
    min_zxid: int
    next_seq: int
    watches: tuple[WatchKey, ...]


class ConnectResponse(Struct, frozen=True, tag=True, array_like=True, gc=False):
    """Server to client: this session is here now, by the entry of the log at `zxid`."""

    connection_id: int
    session: str
    zxid: int


class SessionRejected(Struct, frozen=True, tag=True, array_like=True, gc=False):
    """Server to client: not here. `reason`: "behind" (what the client has seen), "expired", or "moved"
    (this server no longer, or not since it was started, has the session)."""

    connection_id: int
    reason: str


class Sync(Struct, frozen=True, tag=True, gc=False):
    """Request: up to which zxid has everything acknowledged by now gone? Later reads wait
    for it."""


class SessionRequest(Struct, frozen=True, tag=True, array_like=True, gc=False):
    """Client to server: request `seq` of the session. Of a write `prev_write_seq` is the number of the write
    before; with `watch` a query sets one. `stream_ack` is how much of the stream has come."""

    session: str
    connection_id: int
    seq: int
    prev_write_seq: int
    stream_ack: int
    body: ZkWrite | ZkQuery | Sync
    watch: bool = False


class SessionPing(Struct, frozen=True, tag=True, array_like=True, gc=False):
    """Client to server: I live, and have so much of the stream."""

    session: str
    connection_id: int
    stream_ack: int


class SessionPong(Struct, frozen=True, tag=True, array_like=True, gc=False):
    """Server to client: the server lives."""

    session: str
    connection_id: int


class SessionReply(Struct, frozen=True, tag=True, array_like=True, gc=False):
    """What has come of request `seq`. `zxid`: of a write its own, of a query the server's last, of
    a sync the one that later reads wait for."""

    seq: int
    zxid: int
    result: ZkResult


class WatchNotification(Struct, frozen=True, tag=True, array_like=True, gc=False):
    """A watch fires: `kind` is created, deleted, changed or child."""

    kind: str
    path: str
    zxid: int


class SessionExpiredNotice(Struct, frozen=True, tag=True, array_like=True, gc=False):
    """The session is over, by the entry at `zxid`."""

    zxid: int


StreamPayload = SessionReply | WatchNotification | SessionExpiredNotice


class StreamItem(Struct, frozen=True, tag=True, array_like=True, gc=False):
    """Server to client: item `stream_seq` of the session's stream, from 1 for each attach."""

    session: str
    connection_id: int
    stream_seq: int
    payload: StreamPayload


class ForwardedWrite(Struct, frozen=True, tag=True, array_like=True, gc=False):
    """Server to leader: a write of a session that is attached here."""

    session: str
    connection_id: int
    seq: int
    prev_write_seq: int
    op: ZkWrite


class ForwardedConnect(Struct, frozen=True, tag=True, array_like=True, gc=False):
    """Server to leader: put this session's opening ("") or move to me into the log; `client` and
    `connection_id` name the try."""

    client: str
    session: str
    connection_id: int
    timeout_ms: int


class TouchSessions(Struct, frozen=True, tag=True, array_like=True, gc=False):
    """Server to leader: the clients of these sessions are alive."""

    sessions: tuple[str, ...]
