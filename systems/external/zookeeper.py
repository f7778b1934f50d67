"""Apache ZooKeeper 3.8, asked through kazoo.

Operations are those of the bundled service `zookeeper` (systems.zookeeper.system has their table),
with the same values, answers and error codes, so that its workloads run unchanged: registers (read,
write, cas; `read_mode: sync` puts a sync before each read, `local` or `plain` does not), create,
setData, delete, exists, getData, getChildren, sync, multi and close. Data is text as it is, None
as no bytes, anything else as JSON; a create within a multi is answered with an empty Stat, since
the server says the path alone. `position` is the zxid in the answer's header, `session` the
session's id. ZooKeeper's own znode /zookeeper is left out of what is said of "/".

A client's session begins at its own server and moves on when that is gone, as ZooKeeper's sessions
do; an operation that names a node has a session that stays there. Requests are sent once.

What comes of each error of kazoo is in docs/reference/databases.md.
"""

from __future__ import annotations

import asyncio
from collections.abc import Generator, Mapping, Sequence
from typing import TYPE_CHECKING, Any

from msgspec import UNSET, json
from msgspec.structs import replace

from weaklink.harness.base.durations import MS, SECOND
from weaklink.harness.contracts.external_system import (
    ClientLibrary,
    ClientSettings,
    ExternalCapabilities,
    ExternalClient,
    ExternalSystem,
    HostRequirement,
    LaunchSpec,
    NodeAddress,
    NodeAddresses,
    NodeSettings,
    ObservationCallback,
    decode_stored_value,
)
from weaklink.harness.contracts.nemesis import Role
from weaklink.harness.history.node_state import NodeId
from weaklink.harness.history.op import Op, fail, info, invoke, multi_error, ok
from weaklink.systems.external.database_options import ZooKeeperServerOptions

if TYPE_CHECKING:
    from weaklink.systems.external.kazoo_session import KazooReply, KazooSession

ANY_VERSION = -1  # any version
READ_OPERATIONS = frozenset({"read", "exists", "getData", "getChildren", "sync"})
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
# parts of a multi beside the one refused
MULTI_ROLLBACK_ERRORS = ("RolledBackError", "RuntimeInconsistency")
SYSTEM_ZNODE = "zookeeper"  # its own znode, below the root
JARS = ("/usr/share/java/zookeeper.jar", "/usr/share/java/slf4j-simple.jar")

KazooOpCoroutine = Generator[Any, Any, Op]


class ApacheZooKeeperSystem(ExternalSystem):
    """An Apache ZooKeeper ensemble."""

    name = "zookeeper-server"
    supports = READ_OPERATIONS | {"write", "cas", "create", "setData", "delete", "multi", "close"}
    roles = frozenset({"leader", "follower"})
    capabilities = ExternalCapabilities(
        reads_anywhere=True,
        has_terms=True,
        excluded_faults={
            "pause": "a leader that stood still answers syncs from an old state (ZOOKEEPER-1675)"
        },
    )
    node_settings = NodeSettings(
        requirements=(
            HostRequirement("java", "default-jre-headless"),
            HostRequirement(JARS[0], "zookeeper"),
            HostRequirement(JARS[1], "libslf4j-java"),
        ),
        ports={"client": 2181, "peer": 2888, "election": 3888},
        startup_timeout_s=60.0,
        fatal_log_patterns=(
            "First digest mismatch",
            "Digests are not matching",
            "but next pending txn",
        ),
    )
    client_settings = ClientSettings(
        library=ClientLibrary("kazoo", "kazoo"), read_operations=READ_OPERATIONS
    )

    def __init__(
        self,
        nodes: int | Sequence[NodeId] = 3,
        options: ZooKeeperServerOptions = ZooKeeperServerOptions(),
    ) -> None:
        super().__init__(nodes)
        self.options = options
        self.sync_before_read = options.read_mode == "sync"
        self.client_settings = replace(self.client_settings, timeout=options.timeout)

    def launch(self, node: NodeAddress, addresses: NodeAddresses, directory: str) -> LaunchSpec:
        """Start a server with its `zoo.cfg` and `myid` files."""
        lines = [
            f"tickTime={self.options.tick // MS}",
            f"snapCount={self.options.snapshot_every}",
            *("initLimit=10", "syncLimit=4", f"dataDir={directory}/data"),
            *("admin.enableServer=false", "4lw.commands.whitelist=*", "maxClientCnxns=0"),
            *(f"clientPort={node.ports['client']}", f"clientPortAddress={node.address}"),
            *(
                f"server.{_server_id(p.name)}={p.endpoint('peer')}:{p.ports['election']}"
                for p in addresses.values()
            ),
        ]
        return LaunchSpec(
            (
                *("java", "-Xmx128m", "-XX:+UseSerialGC", "-XX:TieredStopAtLevel=1"),
                *("-Dorg.slf4j.simpleLogger.logFile=System.out", "-cp", ":".join(JARS)),
                "org.apache.zookeeper.server.quorum.QuorumPeerMain",
                f"{directory}/zoo.cfg",
            ),
            {"zoo.cfg": "\n".join([*lines, ""]), "data/myid": f"{_server_id(node.name)}\n"},
        )

    async def ready(self, node: NodeAddress) -> bool:
        """Check that the server is a leader or a follower."""
        return await self.role(node) is not None

    async def role(self, node: NodeAddress) -> Role | None:
        """Return the role from the `srvr` command, with the epoch of the last zxid."""
        fields = dict(
            part
            for line in (await _send_four_letter_word(node, "srvr")).splitlines()
            if len(part := line.split(": ", 1)) == 2
        )
        mode = fields.get("Mode", "")
        return Role(mode, int(fields["Zxid"], 16) >> 32) if mode in self.roles else None

    async def dump(self, node: NodeAddress) -> Any:
        """Return the whole tree after a sync, without the owners of ephemeral znodes."""
        addresses = {node.name: node}
        client = await self.open_client("dump", node.name, addresses, lambda op: None, pinned=True)
        try:
            return await _read_tree(client)
        finally:
            await client.close()

    async def open_client(
        self,
        client_id: str,
        node: NodeId,
        addresses: NodeAddresses,
        on_observation: ObservationCallback,
        *,
        pinned: bool,
    ) -> ExternalClient:
        """Create a client, which opens its session in the background."""
        start = list(addresses).index(node)
        order = [node] if pinned else [*list(addresses)[start:], *list(addresses)[:start]]
        hosts = {addresses[name].endpoint("client"): name for name in order}
        return ApacheZooKeeperClient(hosts, self, on_observation)


class ApacheZooKeeperClient:
    """One client: a session, and another one after a close."""

    def __init__(
        self,
        hosts: Mapping[str, NodeId],
        database: ApacheZooKeeperSystem,
        on_observation: ObservationCallback,
    ) -> None:
        self._hosts, self._database, self._on_observation = hosts, database, on_observation
        self._session = self._open_session()
        self._seq = 0

    def _open_session(self) -> KazooSession:
        from weaklink.systems.external.kazoo_session import KazooSession

        return KazooSession(
            self._hosts, self._database.options.session_timeout / SECOND, self._on_observation
        )

    async def invoke(self, op: Op) -> Op:
        """One operation; its outcome by the table of docs/reference/databases.md."""
        session = self._session
        if not session.is_connected:
            timeout_s = self._database.client_settings.timeout / SECOND * 0.9
            try:
                async with asyncio.timeout(timeout_s):
                    await session.wait_connected()
            except TimeoutError:
                return fail(op, ["unavailable", "no server had the session"])
        self._seq += 1
        seq, coroutine, reply = self._seq, self._start_op(op), None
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
        """A request's answer; `close` is a session's end, after which there is another."""
        if request == "close":
            self._session = self._open_session()
            return await session.close()
        make_request, path, watch_kind = (
            request if isinstance(request, tuple) else (request, "", "")
        )
        if not watch_kind:
            return await session.send(make_request(None))
        watcher = session.make_watcher(watch_kind, path)
        reply = await session.send(make_request(watcher))
        if reply.error is None:
            session.register_watch(
                "exist" if watch_kind == "data" and reply.value is None else watch_kind,
                path,
                watcher,
            )
        return reply

    async def close(self) -> None:
        """Leave the session to run out: nobody says good-bye for a client that has retired."""
        self._session.abandon()

    # --- operations: what they ask, one request after another

    def _start_op(self, op: Op) -> KazooOpCoroutine:
        if op.f in ("read", "write", "cas"):
            return getattr(self, f"_{op.f}")(op)  # type: ignore[no-any-return]
        return _run_znode_op(op)

    def _get_register(self, op: Op) -> Generator[Any, Any, tuple[Any, Any]]:
        """A register's value and Stat, or None and None."""
        path = _register_path(op)
        if self._database.sync_before_read:
            yield lambda watcher: _kazoo_serialization().Sync(path)
        reply = yield lambda watcher: _kazoo_serialization().GetData(path, None)
        if reply.error is not None:
            return None, None
        return decode_stored_value(reply.value[0]), reply.value[1]

    def _read(self, op: Op) -> KazooOpCoroutine:
        value, _ = yield from self._get_register(op)
        return ok(op, value)

    def _write(self, op: Op) -> KazooOpCoroutine:
        path, data = _register_path(op), _encode_data(op.value)
        while True:
            reply = yield lambda watcher: _kazoo_serialization().SetData(path, data, ANY_VERSION)
            if _error_code(reply) == "no-node":
                reply = yield _create2_request(path, data, "")
            if reply.error is None:
                return ok(op, op.value)
            if _error_code(reply) != "node-exists":
                return fail(op, _error_code(reply))

    def _cas(self, op: Op) -> KazooOpCoroutine:
        old, new = op.value
        path, data = _register_path(op), _encode_data(new)
        value, stat = yield from self._get_register(op)
        if value != old:
            if self._database.sync_before_read:
                return fail(op, "precondition-failed", observed=value)
            return fail(op, ["busy", "the value read, perhaps an old one, differs"])
        if stat is None:
            reply = yield _create2_request(path, data, "")
        else:
            reply = yield lambda watcher: _kazoo_serialization().SetData(path, data, stat.version)
        return ok(op, op.value) if reply.error is None else fail(op, _error_code(reply))


def _run_znode_op(op: Op) -> KazooOpCoroutine:
    """Carry out ZooKeeper's own operations."""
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
        reply = yield lambda watcher: _kazoo_serialization().SetData(
            path, _encode_data(data), version
        )
    elif op.f == "delete":
        reply = yield lambda watcher: _kazoo_serialization().Delete(*value)
    elif op.f == "sync":
        reply = yield lambda watcher: _kazoo_serialization().Sync(value or "/")
    else:
        path, watch = value if isinstance(value, (list, tuple)) else (value, False)
        kind = "child" if op.f == "getChildren" else "data"
        reply = yield _query_request(op.f, path), path, kind if watch else ""
    if reply.error is not None:
        return fail(op, _error_code(reply))
    return ok(op, _convert_result(op.f, value, reply.value))


def _query_request(f: str, path: str) -> Any:
    names = {"exists": "Exists", "getData": "GetData", "getChildren": "GetChildren2"}
    return lambda watcher: getattr(_kazoo_serialization(), names[f])(path, watcher)


def _create2_request(path: str, data: bytes, flags: str) -> Any:
    """A create that is answered with the path and the Stat."""
    return lambda watcher: _kazoo_serialization().Create2(*_create_request(path, data, flags))


def _create_request(path: str, data: bytes, flags: str) -> Any:
    from kazoo.security import OPEN_ACL_UNSAFE

    bits = (1 if "e" in flags else 0) | (2 if "s" in flags else 0)
    return _kazoo_serialization().Create(path, data, OPEN_ACL_UNSAFE, bits)


def _multi_request(sub_ops: Any) -> Any:
    requests: list[Any] = []
    for f, path, *rest in sub_ops:
        if f == "check":
            requests.append(_kazoo_serialization().CheckVersion(path, *rest))
        elif f == "delete":
            requests.append(_kazoo_serialization().Delete(path, *rest))
        elif f == "setData":
            requests.append(_kazoo_serialization().SetData(path, _encode_data(rest[0]), rest[1]))
        else:
            requests.append(
                _create_request(path, _encode_data(rest[0]), rest[1] if len(rest) > 1 else "")
            )
    return _kazoo_serialization().Transaction(requests)


def _complete_multi(op: Op, reply: KazooReply) -> Op:
    """The completion of a multi: the result of each operation, or the one that was refused."""
    if reply.error is not None:
        return fail(op, _error_code(reply))
    for index, part in enumerate(reply.value):
        name = type(part).__name__
        if isinstance(part, Exception) and name not in MULTI_ROLLBACK_ERRORS:
            return fail(op, multi_error(ERROR_CODES.get(name, "refused"), index))
    pairs = zip(op.value, reply.value, strict=True)
    return ok(op, [_convert_result(part[0], part[1:], value) for part, value in pairs])


def _convert_result(f: str, args: Any, value: Any) -> Any:
    """An answer as the bundled service gives it."""
    if f in ("sync", "close", "delete", "check"):
        return None
    if f == "create":  # within a multi the server says the path alone
        return [value, {}] if isinstance(value, str) else [value[0], _convert_stat(value[1])]
    path = args[0] if isinstance(args, (list, tuple)) else args
    if f == "getData":
        return [decode_stored_value(value[0]), _convert_stat(value[1], path)]
    if f == "getChildren":
        names = [name for name in value[0] if path != "/" or name != SYSTEM_ZNODE]
        return [sorted(names), _convert_stat(value[1], path)]
    return None if value is None else _convert_stat(value, path)


def _convert_stat(stat: Any, path: str = "") -> dict[str, Any]:
    """A Stat in ZooKeeper's own words; that of the root without /zookeeper."""
    is_root = path == "/"
    return {
        "czxid": stat.czxid,
        "mzxid": stat.mzxid,
        "pzxid": stat.pzxid,
        "version": stat.version,
        "cversion": stat.cversion + is_root,
        "aversion": stat.aversion,
        "ephemeralOwner": hex(stat.ephemeralOwner & (1 << 64) - 1) if stat.ephemeralOwner else None,
        "dataLength": stat.dataLength,
        "numChildren": stat.numChildren - is_root,
        "ctime": stat.ctime,
        "mtime": stat.mtime,
    }


def _complete_without_reply(op: Op, error: BaseException) -> Op:
    """An operation of which nobody knows what came."""
    name = type(error).__name__
    code = "connection-lost" if name in CONNECTION_LOST_ERRORS else "unavailable"
    return (fail if op.f in READ_OPERATIONS else info)(op, [code, name])


def _error_code(reply: KazooReply) -> str:
    """The code of a refusal; "" for an answer that is none."""
    return ERROR_CODES.get(type(reply.error).__name__, "")


def _with_position(op: Op, reply: KazooReply | None, seq: int) -> Op:
    """The completion with the zxid, session and server of the last answer."""
    if reply is None:
        return op
    position = reply.zxid if reply.zxid > 0 and op.type != "info" else UNSET
    return replace(op, node=reply.node, session=reply.session, seq=seq, position=position)


async def _read_tree(client: ExternalClient) -> dict[str, Any]:
    """The data and version of every path."""
    await client.invoke(invoke("sync", "/"))
    znodes: dict[str, Any] = {}
    pending = ["/"]
    while pending:
        path = pending.pop()
        data = await client.invoke(invoke("getData", path))
        children = await client.invoke(invoke("getChildren", path))
        for completion in (data, children):
            if completion.type != "ok":
                raise OSError(f"{completion.f} {path}: {completion.error}")
        znodes[path] = [data.value[0], data.value[1]["version"]]
        pending += [f"{path.rstrip('/')}/{name}" for name in children.value[0]]
    return znodes


async def _send_four_letter_word(node: NodeAddress, word: str) -> str:
    """Send a four-letter word to a server; returns the answer."""
    reader, writer = await asyncio.open_connection(node.address, node.ports["client"])
    try:
        writer.write(word.encode())
        return (await reader.read()).decode()
    finally:
        writer.close()


def _kazoo_serialization() -> Any:
    from kazoo.protocol import serialization

    return serialization


def _server_id(node: NodeId) -> int:
    """Return the server ID: the number at the end of the node's name, or 1 if it has none."""
    return int(node[len(node.rstrip("0123456789")) :] or 1)


def _register_path(op: Op) -> str:
    return f"/k{op.key}"


def _encode_data(data: Any) -> bytes:
    """A text as it is, None as nothing, anything else as JSON.

    >>> _encode_data("a"), _encode_data(None), _encode_data([1])
    (b'a', b'', b'[1]')
    """
    if data is None:
        return b""
    return data.encode() if isinstance(data, str) else json.encode(data)
