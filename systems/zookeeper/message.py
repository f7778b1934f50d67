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


class Check(Struct, frozen=True, tag=True, gc=False):
    """Within a Multi: a znode is there, and its version is `version`."""

    path: str
    version: int = ANY_VERSION


class Multi(Struct, frozen=True, tag=True, gc=False):
    """Command: all of these operations at one zxid, or none."""

    ops: tuple[Create | SetData | Delete | Check, ...]


class Close(Struct, frozen=True, tag=True, gc=False):
    """The session ends, by its client's wish."""


Write = Create | SetData | Delete | Multi | Close
WRITES = (SetData, Create, Delete, Multi, Close)  # the most frequent first


class Txn(Struct, frozen=True, tag=True, gc=False):
    """A write of a session (the entry's client) under its request number (the entry's seq).

    `attach` numbers the session's servers: one that the session has left is refused. `prev` is the
    request number of the session's write before, so that none is done whose predecessor was lost.
    """

    attach: int
    prev: int
    op: Write


class OpenSession(Struct, frozen=True, tag=True, gc=False):
    """A new session, named after this entry's zxid, at `server`."""

    timeout_ms: int
    server: str


class Attach(Struct, frozen=True, tag=True, gc=False):
    """The session (the entry's client) is now at this server. `attach` counts its client's tries to
    connect: an earlier one that comes late is refused."""

    attach: int
    server: str


class Expire(Struct, frozen=True, tag=True, gc=False):
    """The leader has heard nothing of a session (the entry's client) for its timeout."""


Command = Txn | OpenSession | Attach | Expire


class Exists(Struct, frozen=True, tag=True, gc=False):
    """A znode's Stat, or None where there is none."""

    path: str


class GetData(Struct, frozen=True, tag=True, gc=False):
    """A znode's data and Stat."""

    path: str


class GetChildren(Struct, frozen=True, tag=True, gc=False):
    """The names of a znode's children, sorted, and its Stat."""

    path: str


Query = Exists | GetData | GetChildren


class Stat(Struct, frozen=True, gc=False):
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


class Found(Struct, frozen=True, tag=True, gc=False):
    """Done: `value` is as the table of systems.zookeeper.system has it, with Stats as Structs."""

    value: Any = None


class Refused(Struct, frozen=True, tag=True, gc=False):
    """Not done, by ZooKeeper's name for why; `at` is the place in a multi."""

    error: str
    at: int = -1


Result = Found | Refused


def session_id(zxid: int) -> str:
    """A session's name: the zxid of the entry that opened it.

    >>> session_id(4294967298)
    '0x100000002'
    """
    return f"0x{zxid:x}"


CODES = {  # ZooKeeper's names for errors in the table of harness.base.errors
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


def error_of(result: Result) -> Any:
    """The error of an operation with this result; None where it was done.

    >>> error_of(Refused("NoNode")), error_of(Refused("BadVersion", 2))
    ('no-node', ['bad-version', 'operation 2'])
    """
    if isinstance(result, Found):
        return None
    code = CODES[result.error]
    return code if result.at < 0 else multi_error(code, result.at)


def invocation_of(op: Write, session: str) -> tuple[str, Any]:
    """A write's `f` (closeSession for a Close) and value as an operation has them.

    >>> invocation_of(Create("/a", 1), "0x1")
    ('create', ['/a', 1])
    """
    if isinstance(op, Close):
        return "closeSession", session
    if isinstance(op, Multi):
        return "multi", [_part(part) for part in op.ops]
    f, *value = _part(op)
    return f, value[:2] if f == "create" and not value[2] else value


def _part(op: Create | SetData | Delete | Check) -> list[Any]:
    if isinstance(op, Create):
        return ["create", op.path, op.data, op.flags]
    if isinstance(op, SetData):
        return ["setData", op.path, op.data, op.version]
    return ["check" if isinstance(op, Check) else "delete", op.path, op.version]


DATA, EXIST, CHILD = "data", "exist", "child"  # EXIST: set by an exists that found nothing
Watch = tuple[str, str]  # one of these, and the path

# A change, and the watches that it fires (ZooKeeper programmer's guide, "Semantics of Watches").
FIRES: dict[str, tuple[str, ...]] = {
    "created": (EXIST,),
    "changed": (DATA,),
    "deleted": (DATA, CHILD),
    "child": (CHILD,),
}


def watch_of(query: Any, result: Found) -> Watch:
    """The watch that a query sets with this answer."""
    if isinstance(query, GetChildren):
        return CHILD, query.path
    return EXIST if result.value is None else DATA, query.path


class Hello(Struct, frozen=True, tag=True, array_like=True, gc=False):
    """Client to server: let me have a session here, a new one where `session` is "".

    `attach` counts this client's tries; `seen` is the last zxid in what it was told, and no server
    that is behind `floor` may have it: the higher of that and its last Welcome; `next` its first
    request that is not answered; `watches` those it still waits for.
    """

    session: str
    attach: int
    timeout_ms: int
    seen: int
    floor: int
    next: int
    watches: tuple[Watch, ...]


class Welcome(Struct, frozen=True, tag=True, array_like=True, gc=False):
    """Server to client: this session is here now, by the entry of the log at `zxid`."""

    attach: int
    session: str
    zxid: int


class Turned(Struct, frozen=True, tag=True, array_like=True, gc=False):
    """Server to client: not here. `why`: "behind" (what the client has seen), "expired", or "moved"
    (this server no longer, or not since it was started, has the session)."""

    attach: int
    why: str


class Sync(Struct, frozen=True, tag=True, gc=False):
    """Request: up to which zxid has everything acknowledged by now gone? Later reads wait
    for it."""


class Request(Struct, frozen=True, tag=True, array_like=True, gc=False):
    """Client to server: request `seq` of the session. Of a write `prev` is the number of the write
    before; with `watch` a query sets one. `got` is how much of the stream has come."""

    session: str
    attach: int
    seq: int
    prev: int
    got: int
    body: Write | Query | Sync
    watch: bool = False


class Ping(Struct, frozen=True, tag=True, array_like=True, gc=False):
    """Client to server: I live, and have so much of the stream."""

    session: str
    attach: int
    got: int


class Pong(Struct, frozen=True, tag=True, array_like=True, gc=False):
    """Server to client: the server lives."""

    session: str
    attach: int


class Answer(Struct, frozen=True, tag=True, array_like=True, gc=False):
    """What has come of request `seq`. `zxid`: of a write its own, of a query the server's last, of
    a sync the one that later reads wait for."""

    seq: int
    zxid: int
    result: Result


class Event(Struct, frozen=True, tag=True, array_like=True, gc=False):
    """A watch fires: `kind` is created, deleted, changed or child."""

    kind: str
    path: str
    zxid: int


class Over(Struct, frozen=True, tag=True, array_like=True, gc=False):
    """The session is over, by the entry at `zxid`."""

    zxid: int


Notice = Answer | Event | Over


class Item(Struct, frozen=True, tag=True, array_like=True, gc=False):
    """Server to client: item `number` of the session's stream, from 1 for each attach."""

    session: str
    attach: int
    number: int
    what: Notice


class Forward(Struct, frozen=True, tag=True, array_like=True, gc=False):
    """Server to leader: a write of a session that is attached here."""

    session: str
    attach: int
    seq: int
    prev: int
    op: Write


class Joins(Struct, frozen=True, tag=True, array_like=True, gc=False):
    """Server to leader: put this session's opening ("") or move to me into the log; `client` and
    `attach` name the try."""

    client: str
    session: str
    attach: int
    timeout_ms: int


class Heard(Struct, frozen=True, tag=True, array_like=True, gc=False):
    """Server to leader: the clients of these sessions are alive."""

    sessions: tuple[str, ...]
