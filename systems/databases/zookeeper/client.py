"""The client of Apache ZooKeeper, which uses kazoo.

It has the same operations, values, results and error codes as the bundled system `zookeeper` (see
systems.zookeeper.system), so that its workloads run unchanged:

- Registers: read, write and cas. `read_mode: sync` sends a sync before each read, and `quorum` a
  write to another znode. `local` and `plain` send only the read.
- Znodes: create, setData, delete, exists, getData, getChildren, sync, multi and close.

Strings are stored unchanged, None as zero bytes, and other data as JSON. A create inside a multi
returns an empty Stat, because the server sends only the path. `position` is the zxid in the reply
header, and `session` is the session ID. Results for "/" omit the system znode /zookeeper.

A client's session starts at its assigned server, and moves to another if that one becomes
unreachable. An operation that names a node uses a session that is pinned to that node. Requests are
never retried. docs/databases.md lists the outcome of each kazoo error.
"""

from __future__ import annotations

import asyncio
from collections.abc import Generator, Mapping
from typing import TYPE_CHECKING, Any

from msgspec import UNSET, json
from msgspec.structs import replace

from weaklink.harness.base.durations import SECOND
from weaklink.harness.clients.stored_values import decode_stored_value
from weaklink.harness.history.node_state import NodeId
from weaklink.harness.history.op import Op, fail, info, invoke, multi_error, ok
from weaklink.harness.interfaces.external_system import ObservationCallback
from weaklink.systems.databases.zookeeper.options import ZooKeeperServerOptions

if TYPE_CHECKING:
    from weaklink.systems.databases.zookeeper.kazoo_session import KazooReply, KazooSession

ANY_VERSION = -1
READ_OPERATIONS = frozenset({"read", "exists", "getData", "getChildren", "sync"})
# The rejections of PrepRequestProcessor.java, which replaces the change with an `ErrorTxn`.
ERROR_CODES = {
    "NoNodeError": "no-node",
    "NodeExistsError": "node-exists",
    "BadVersionError": "bad-version",
    "NotEmptyError": "not-empty",
    "NoChildrenForEphemeralsError": "no-children-for-ephemerals",
    "BadArgumentsError": "refused",
    "InvalidACLError": "refused",
}
CONNECTION_LOST_ERRORS = (
    "ConnectionLoss",
    "ConnectionClosedError",
    "SessionExpiredError",
    "CancelledError",
)
# Reported for the other operations of a multi when one is rejected.
MULTI_ROLLBACK_ERRORS = ("RolledBackError", "RuntimeInconsistency")
SYSTEM_ZNODE = "zookeeper"  # ZooKeeper's internal znode under the root.
BARRIER_KEY = "-barrier"  # The register that is written before a read with `read_mode: quorum`.

KazooOpCoroutine = Generator[Any, Any, Op]


class ApacheZooKeeperClient:
    """A client with one session at a time. The `close` operation starts a new session."""

    def __init__(
        self,
        hosts: Mapping[str, NodeId],
        options: ZooKeeperServerOptions,
        on_observation: ObservationCallback,
    ) -> None:
        self._hosts = hosts
        self._options = options
        self._on_observation = on_observation
        self._session = self._open_session()
        self._seq = 0

    def _open_session(self) -> KazooSession:
        from weaklink.systems.databases.zookeeper.kazoo_session import KazooSession

        return KazooSession(
            self._hosts, self._options.session_timeout / SECOND, self._on_observation
        )

    async def invoke(self, op: Op) -> Op:
        """Perform an operation on ZooKeeper, and return its completion.

        A request that ZooKeeper rejects completes as `fail`. Without a definite reply, a read
        completes as `fail`, and any other operation as `info`. See docs/databases.md.
        """
        session = self._session
        if not session.is_connected:
            timeout_s = self._options.timeout / SECOND * 0.9
            try:
                async with asyncio.timeout(timeout_s):
                    await session.wait_connected()
            except TimeoutError:
                return fail(op, ["unavailable", "the session is not connected to any server"])
        self._seq += 1
        seq = self._seq
        coroutine = self._start_op(op)
        reply = None
        while True:
            try:
                request = coroutine.send(reply)
            except StopIteration as stop:
                return _with_position(stop.value, reply, seq)
            try:
                reply = await self._send(session, request)
            except asyncio.CancelledError:
                coroutine.close()
                raise
            error = reply.error
            if error is not None and type(error).__name__ not in ERROR_CODES:
                coroutine.close()
                return _with_position(_complete_without_reply(op, error), reply, seq)

    async def _send(self, session: KazooSession, request: Any) -> KazooReply:
        """Send one step of an operation to ZooKeeper, and return the reply.

        `request` is one of:

        - a function that builds a kazoo request from a watcher or None;
        - a tuple `(function, path, watch kind)`, where the kind "" sets no watch;
        - "close", which closes the session and opens a new one.
        """
        if request == "close":
            self._session = self._open_session()
            return await session.close()
        make_request, path, watch_kind = (
            request if isinstance(request, tuple) else (request, "", "")
        )
        if not watch_kind:
            return await session.send(make_request(None))

        watch = watch_kind, path
        return await session.send(make_request(session.get_watcher(watch)), watch)

    async def close(self) -> None:
        """Abandon the session without closing it, so that it expires as after a client crash."""
        self._session.abandon()

    # Each operation is a generator that yields requests and receives their replies.

    def _start_op(self, op: Op) -> KazooOpCoroutine:
        """Return a generator that yields the ZooKeeper requests of `op`, and completes it."""
        if op.f in ("read", "write", "cas"):
            return getattr(self, f"_{op.f}")(op)  # type: ignore[no-any-return]
        return _run_znode_op(op)

    def _get_register(self, op: Op) -> Generator[Any, Any, tuple[Any, Any]]:
        """Read a register, and return `(value, stat)`, or `(None, None)` if it does not exist."""
        path = _register_path(op)
        read_mode = self._options.read_mode
        if read_mode == "sync":
            yield lambda watcher: kazoo_serialization().Sync(path)
        elif read_mode == "quorum":
            yield from self._write(invoke("write", None, key=BARRIER_KEY))
        reply = yield lambda watcher: kazoo_serialization().GetData(path, None)
        if reply.error is not None:
            return None, None
        data, stat = reply.value
        return decode_stored_value(data), stat

    def _read(self, op: Op) -> KazooOpCoroutine:
        """Yield the requests that read the register `op.key`, and return the completion."""
        value, _ = yield from self._get_register(op)
        return ok(op, value)

    def _write(self, op: Op) -> KazooOpCoroutine:
        """Yield the requests that write the register `op.key`, creating its znode if needed."""
        path = _register_path(op)
        data = _encode_data(op.value)
        while True:
            reply = yield lambda watcher: kazoo_serialization().SetData(path, data, ANY_VERSION)
            if _error_code(reply) == "no-node":
                reply = yield _create2_request(path, data, "")
            if reply.error is None:
                return ok(op, op.value)
            if _error_code(reply) != "node-exists":
                return fail(op, _error_code(reply))

    def _cas(self, op: Op) -> KazooOpCoroutine:
        """Yield the requests of a compare-and-set: a read, then a version-checked write."""
        old, new = op.value
        path = _register_path(op)
        data = _encode_data(new)
        value, stat = yield from self._get_register(op)
        if value != old:
            if self._options.has_fresh_reads:
                return fail(op, "precondition-failed", observed=value)
            return fail(
                op,
                ["busy", "the value read differs from the expected one, but the read may be stale"],
            )
        if stat is None:
            reply = yield _create2_request(path, data, "")
        else:
            reply = yield lambda watcher: kazoo_serialization().SetData(path, data, stat.version)
        return ok(op, op.value) if reply.error is None else fail(op, _error_code(reply))


def _run_znode_op(op: Op) -> KazooOpCoroutine:
    """Perform a ZooKeeper API operation, such as `create`, `getData` or `multi`.

    This generator yields the request to send, receives the reply, and returns the completion of
    `op`.
    """
    value = op.value
    if op.f == "multi":
        reply = yield lambda watcher: _multi_request(value)
        return _complete_multi(op, reply)
    if op.f == "close":
        reply = yield "close"
    elif op.f == "create":
        path, data, *flags = value
        reply = yield _create2_request(path, _encode_data(data), flags[0] if flags else "")
    elif op.f == "setData":
        path, data, version = value
        reply = yield lambda watcher: kazoo_serialization().SetData(
            path, _encode_data(data), version
        )
    elif op.f == "delete":
        reply = yield lambda watcher: kazoo_serialization().Delete(*value)
    elif op.f == "sync":
        reply = yield lambda watcher: kazoo_serialization().Sync(value or "/")
    else:
        path, watch = value if isinstance(value, (list, tuple)) else (value, False)
        kind = "child" if op.f == "getChildren" else "data"
        reply = yield _query_request(op.f, path), path, kind if watch else ""

    if reply.error is not None:
        return fail(op, _error_code(reply))
    return ok(op, _convert_result(op.f, value, reply.value))


def _query_request(f: str, path: str) -> Any:
    """Return a function that takes a watcher, and builds the kazoo request for the read `f`."""
    names = {"exists": "Exists", "getData": "GetData", "getChildren": "GetChildren2"}
    return lambda watcher: getattr(kazoo_serialization(), names[f])(path, watcher)


def _create2_request(path: str, data: bytes, flags: str) -> Any:
    return lambda watcher: kazoo_serialization().Create2(*_create_request(path, data, flags))


def _create_request(path: str, data: bytes, flags: str) -> Any:
    """Build kazoo's Create request. `flags` has "e" for ephemeral, and "s" for sequential."""
    from kazoo.security import OPEN_ACL_UNSAFE

    bits = (1 if "e" in flags else 0) | (2 if "s" in flags else 0)
    return kazoo_serialization().Create(path, data, OPEN_ACL_UNSAFE, bits)


def _multi_request(sub_ops: Any) -> Any:
    """Build kazoo's transaction request from a list of `[f, path, *arguments]` operations."""
    requests: list[Any] = []
    for f, path, *rest in sub_ops:
        if f == "check":
            requests.append(kazoo_serialization().CheckVersion(path, *rest))
        elif f == "delete":
            requests.append(kazoo_serialization().Delete(path, *rest))
        elif f == "setData":
            data, version, *_ = rest
            requests.append(kazoo_serialization().SetData(path, _encode_data(data), version))
        else:
            data, *flags = rest
            requests.append(_create_request(path, _encode_data(data), flags[0] if flags else ""))
    return kazoo_serialization().Transaction(requests)


def _complete_multi(op: Op, reply: KazooReply) -> Op:
    """Convert the reply to a ZooKeeper `multi` transaction to the operation's completion.

    An ok completion has the result of each step. A fail completion identifies the rejected step.
    """
    if reply.error is not None:
        return fail(op, _error_code(reply))
    for index, part in enumerate(reply.value):
        name = type(part).__name__
        if isinstance(part, Exception) and name not in MULTI_ROLLBACK_ERRORS:
            return fail(op, multi_error(ERROR_CODES.get(name, "refused"), index))
    pairs = zip(op.value, reply.value, strict=True)
    return ok(op, [_convert_result(f, args, value) for (f, *args), value in pairs])


def _convert_result(f: str, args: Any, value: Any) -> Any:
    """Convert kazoo's result (`value`) of the operation `f` to the form that the history records.

    `args` is the operation's path, or a list that starts with it. The format is the same as for
    Weaklink's own ZooKeeper implementation.
    """
    if f in ("sync", "close", "delete", "check"):
        return None
    if f == "create":
        if isinstance(value, str):  # Inside a multi, the server sends only the path.
            return [value, {}]
        created_path, stat = value
        return [created_path, _convert_stat(stat)]

    path = args[0] if isinstance(args, (list, tuple)) else args
    if f == "getData":
        data, stat = value
        return [decode_stored_value(data), _convert_stat(stat, path)]
    if f == "getChildren":
        children, stat = value
        names = [name for name in children if path != "/" or name != SYSTEM_ZNODE]
        return [sorted(names), _convert_stat(stat, path)]
    return None if value is None else _convert_stat(value, path)


def _convert_stat(stat: Any, path: str = "") -> dict[str, Any]:
    """Convert kazoo's znode metadata (Stat) to a dict with ZooKeeper's field names.

    For the root, the child counts exclude ZooKeeper's internal znode /zookeeper.
    """
    is_root = path == "/"
    return {
        "czxid": stat.czxid,
        "mzxid": stat.mzxid,
        "pzxid": stat.pzxid,
        "version": stat.version,
        "cversion": stat.cversion + 1 if is_root else stat.cversion,
        "aversion": stat.aversion,
        "ephemeralOwner": hex(stat.ephemeralOwner & (1 << 64) - 1) if stat.ephemeralOwner else None,
        "dataLength": stat.dataLength,
        "numChildren": stat.numChildren - 1 if is_root else stat.numChildren,
        "ctime": stat.ctime,
        "mtime": stat.mtime,
    }


def _complete_without_reply(op: Op, error: BaseException) -> Op:
    """Complete an operation that got no definite reply: fail for a read, otherwise info."""
    name = type(error).__name__
    code = "connection-lost" if name in CONNECTION_LOST_ERRORS else "unavailable"
    complete = fail if op.f in READ_OPERATIONS else info
    return complete(op, [code, name])


def _error_code(reply: KazooReply) -> str:
    """Return the history's name for the error with which ZooKeeper rejected a request."""
    return ERROR_CODES.get(type(reply.error).__name__, "")


def _with_position(op: Op, reply: KazooReply | None, seq: int) -> Op:
    if reply is None:
        return op
    position = reply.zxid if reply.zxid > 0 and op.type != "info" else UNSET
    return replace(op, node=reply.node, session=reply.session, seq=seq, position=position)


def kazoo_serialization() -> Any:
    """Import kazoo's module of wire protocol requests lazily, and return it."""
    from kazoo.protocol import serialization

    return serialization


def _register_path(op: Op) -> str:
    return f"/k{op.key}"


def _encode_data(data: Any) -> bytes:
    """Encode znode data: a string as UTF-8, None as zero bytes, and anything else as JSON.

    >>> _encode_data("a"), _encode_data(None), _encode_data([1])
    (b'a', b'', b'[1]')
    """
    if data is None:
        return b""
    return data.encode() if isinstance(data, str) else json.encode(data)
