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
    value_of,
)
from weaklink.harness.contracts.nemesis import Role
from weaklink.harness.history.node_state import NodeId
from weaklink.harness.history.op import Op, fail, info, invoke, multi_error, ok
from weaklink.systems.external.database_options import ZooKeeperServerOptions

if TYPE_CHECKING:
    from weaklink.systems.external.kazoo_session import Reply, Session

ANY = -1  # any version
READS = frozenset({"read", "exists", "getData", "getChildren", "sync"})
CODES = {
    "NoNodeError": "no-node",
    "NodeExistsError": "node-exists",
    "BadVersionError": "bad-version",
    "NotEmptyError": "not-empty",
    "NoChildrenForEphemeralsError": "no-children-for-ephemerals",
    "BadArgumentsError": "refused",
    "InvalidACLError": "refused",
}
LOST = ("ConnectionLoss", "ConnectionClosedError", "SessionExpiredError", "CancelledError")
OTHERS = ("RolledBackError", "RuntimeInconsistency")  # parts of a multi beside the one refused
OWN = "zookeeper"  # its own znode, below the root
JARS = ("/usr/share/java/zookeeper.jar", "/usr/share/java/slf4j-simple.jar")

Running = Generator[Any, Any, Op]


class ZooKeeper(ExternalSystem):
    """An Apache ZooKeeper ensemble."""

    name = "zookeeper-server"
    supports = READS | {"write", "cas", "create", "setData", "delete", "multi", "close"}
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
    client_settings = ClientSettings(library=ClientLibrary("kazoo", "kazoo"), read_operations=READS)

    def __init__(
        self,
        nodes: int | Sequence[NodeId] = 3,
        options: ZooKeeperServerOptions = ZooKeeperServerOptions(),
    ) -> None:
        super().__init__(nodes)
        self.options = options
        self.syncs = options.read_mode == "sync"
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
                f"server.{_number(p.name)}={p.at('peer')}:{p.ports['election']}"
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
            {"zoo.cfg": "\n".join([*lines, ""]), "data/myid": f"{_number(node.name)}\n"},
        )

    async def ready(self, node: NodeAddress) -> bool:
        """Check that the server is a leader or a follower."""
        return await self.role(node) is not None

    async def role(self, node: NodeAddress) -> Role | None:
        """Return the role from the `srvr` command, with the epoch of the last zxid."""
        fields = dict(
            part
            for line in (await _four_letters(node, "srvr")).splitlines()
            if len(part := line.split(": ", 1)) == 2
        )
        mode = fields.get("Mode", "")
        return Role(mode, int(fields["Zxid"], 16) >> 32) if mode in self.roles else None

    async def dump(self, node: NodeAddress) -> Any:
        """Return the whole tree after a sync, without the owners of ephemeral znodes."""
        places = {node.name: node}
        client = await self.open_client("dump", node.name, places, lambda op: None, pinned=True)
        try:
            return await _tree(client)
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
        at = list(addresses).index(node)
        order = [node] if pinned else [*list(addresses)[at:], *list(addresses)[:at]]
        hosts = {addresses[name].at("client"): name for name in order}
        return ZooKeeperClient(hosts, self, on_observation)


class ZooKeeperClient:
    """One client: a session, and another one after a close."""

    def __init__(
        self, hosts: Mapping[str, NodeId], database: ZooKeeper, seen: ObservationCallback
    ) -> None:
        self._hosts, self._database, self._seen = hosts, database, seen
        self._session = self._open()
        self._seq = 0

    def _open(self) -> Session:
        from weaklink.systems.external.kazoo_session import Session

        return Session(self._hosts, self._database.options.session_timeout / SECOND, self._seen)

    async def invoke(self, op: Op) -> Op:
        """One operation; its outcome by the table of docs/reference/databases.md."""
        session = self._session
        if not session.is_connected:
            limit = self._database.client_settings.timeout / SECOND * 0.9
            try:
                async with asyncio.timeout(limit):
                    await session.connected()
            except TimeoutError:
                return fail(op, ["unavailable", "no server had the session"])
        self._seq += 1
        seq, running, reply = self._seq, self._run(op), None
        while True:
            try:
                request = running.send(reply)
            except StopIteration as returned:
                return _with_position(returned.value, reply, seq)
            try:
                reply = await self._ask(session, request)
            except asyncio.CancelledError:
                running.close()
                raise
            error = reply.error
            if error is not None and type(error).__name__ not in CODES:
                running.close()
                return _with_position(_lost(op, error), reply, seq)

    async def _ask(self, session: Session, request: Any) -> Reply:
        """A request's answer; `close` is a session's end, after which there is another."""
        if request == "close":
            self._session = self._open()
            return await session.end()
        make, path, kind = request if isinstance(request, tuple) else (request, "", "")
        if not kind:
            return await session.ask(make(None))
        watcher = session.watcher(kind, path)
        reply = await session.ask(make(watcher))
        if reply.error is None:
            session.stands(
                "exist" if kind == "data" and reply.value is None else kind, path, watcher
            )
        return reply

    async def close(self) -> None:
        """Leave the session to run out: nobody says good-bye for a client that has retired."""
        self._session.abandon()

    # --- operations: what they ask, one request after another

    def _run(self, op: Op) -> Running:
        if op.f in ("read", "write", "cas"):
            return getattr(self, f"_{op.f}")(op)  # type: ignore[no-any-return]
        return _other(op)

    def _get(self, op: Op) -> Generator[Any, Any, tuple[Any, Any]]:
        """A register's value and Stat, or None and None."""
        path = _path(op)
        if self._database.syncs:
            yield lambda watcher: _wire().Sync(path)
        reply = yield lambda watcher: _wire().GetData(path, None)
        if reply.error is not None:
            return None, None
        return value_of(reply.value[0]), reply.value[1]

    def _read(self, op: Op) -> Running:
        value, _ = yield from self._get(op)
        return ok(op, value)

    def _write(self, op: Op) -> Running:
        path, data = _path(op), _bytes(op.value)
        while True:
            reply = yield lambda watcher: _wire().SetData(path, data, ANY)
            if _code(reply) == "no-node":
                reply = yield _create(path, data, "")
            if reply.error is None:
                return ok(op, op.value)
            if _code(reply) != "node-exists":
                return fail(op, _code(reply))

    def _cas(self, op: Op) -> Running:
        old, new = op.value
        path, data = _path(op), _bytes(new)
        value, stat = yield from self._get(op)
        if value != old:
            if self._database.syncs:
                return fail(op, "precondition-failed", observed=value)
            return fail(op, ["busy", "the value read, perhaps an old one, differs"])
        if stat is None:
            reply = yield _create(path, data, "")
        else:
            reply = yield lambda watcher: _wire().SetData(path, data, stat.version)
        return ok(op, op.value) if reply.error is None else fail(op, _code(reply))


def _other(op: Op) -> Running:
    """Carry out ZooKeeper's own operations."""
    value = op.value
    if op.f == "multi":
        reply = yield lambda watcher: _multi(value)
        return _of_multi(op, reply)
    if op.f == "close":
        reply = yield "close"
    elif op.f == "create":
        path, data, *flags = value
        reply = yield _create(path, _bytes(data), flags[0] if flags else "")
    elif op.f == "setData":
        path, data, version = value
        reply = yield lambda watcher: _wire().SetData(path, _bytes(data), version)
    elif op.f == "delete":
        reply = yield lambda watcher: _wire().Delete(*value)
    elif op.f == "sync":
        reply = yield lambda watcher: _wire().Sync(value or "/")
    else:
        path, watches = value if isinstance(value, (list, tuple)) else (value, False)
        kind = "child" if op.f == "getChildren" else "data"
        reply = yield _query(op.f, path), path, kind if watches else ""
    if reply.error is not None:
        return fail(op, _code(reply))
    return ok(op, _answer(op.f, value, reply.value))


def _query(f: str, path: str) -> Any:
    names = {"exists": "Exists", "getData": "GetData", "getChildren": "GetChildren2"}
    return lambda watcher: getattr(_wire(), names[f])(path, watcher)


def _create(path: str, data: bytes, flags: str) -> Any:
    """A create that is answered with the path and the Stat."""
    return lambda watcher: _wire().Create2(*_plain_create(path, data, flags))


def _plain_create(path: str, data: bytes, flags: str) -> Any:
    from kazoo.security import OPEN_ACL_UNSAFE

    bits = (1 if "e" in flags else 0) | (2 if "s" in flags else 0)
    return _wire().Create(path, data, OPEN_ACL_UNSAFE, bits)


def _multi(parts: Any) -> Any:
    requests: list[Any] = []
    for f, path, *rest in parts:
        if f == "check":
            requests.append(_wire().CheckVersion(path, *rest))
        elif f == "delete":
            requests.append(_wire().Delete(path, *rest))
        elif f == "setData":
            requests.append(_wire().SetData(path, _bytes(rest[0]), rest[1]))
        else:
            requests.append(_plain_create(path, _bytes(rest[0]), rest[1] if len(rest) > 1 else ""))
    return _wire().Transaction(requests)


def _of_multi(op: Op, reply: Reply) -> Op:
    """The completion of a multi: the result of each operation, or the one that was refused."""
    if reply.error is not None:
        return fail(op, _code(reply))
    for at, part in enumerate(reply.value):
        name = type(part).__name__
        if isinstance(part, Exception) and name not in OTHERS:
            return fail(op, multi_error(CODES.get(name, "refused"), at))
    shapes = zip(op.value, reply.value, strict=True)
    return ok(op, [_answer(part[0], part[1:], value) for part, value in shapes])


def _answer(f: str, asked: Any, value: Any) -> Any:
    """An answer as the bundled service gives it."""
    if f in ("sync", "close", "delete", "check"):
        return None
    if f == "create":  # within a multi the server says the path alone
        return [value, {}] if isinstance(value, str) else [value[0], _stat(value[1])]
    path = asked[0] if isinstance(asked, (list, tuple)) else asked
    if f == "getData":
        return [value_of(value[0]), _stat(value[1], path)]
    if f == "getChildren":
        names = [name for name in value[0] if path != "/" or name != OWN]
        return [sorted(names), _stat(value[1], path)]
    return None if value is None else _stat(value, path)


def _stat(stat: Any, path: str = "") -> dict[str, Any]:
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


def _lost(op: Op, error: BaseException) -> Op:
    """An operation of which nobody knows what came."""
    name = type(error).__name__
    code = "connection-lost" if name in LOST else "unavailable"
    return (fail if op.f in READS else info)(op, [code, name])


def _code(reply: Reply) -> str:
    """The code of a refusal; "" for an answer that is none."""
    return CODES.get(type(reply.error).__name__, "")


def _with_position(op: Op, reply: Reply | None, seq: int) -> Op:
    """The completion with the zxid, session and server of the last answer."""
    if reply is None:
        return op
    position = reply.zxid if reply.zxid > 0 and op.type != "info" else UNSET
    return replace(op, node=reply.node, session=reply.session, seq=seq, position=position)


async def _tree(client: ExternalClient) -> dict[str, Any]:
    """The data and version of every path."""
    await client.invoke(invoke("sync", "/"))
    znodes: dict[str, Any] = {}
    left = ["/"]
    while left:
        path = left.pop()
        data = await client.invoke(invoke("getData", path))
        below = await client.invoke(invoke("getChildren", path))
        for done in (data, below):
            if done.type != "ok":
                raise OSError(f"{done.f} {path}: {done.error}")
        znodes[path] = [data.value[0], data.value[1]["version"]]
        left += [f"{path.rstrip('/')}/{name}" for name in below.value[0]]
    return znodes


async def _four_letters(me: NodeAddress, word: str) -> str:
    """Send a four-letter word to a server; returns the answer."""
    reader, writer = await asyncio.open_connection(me.address, me.ports["client"])
    try:
        writer.write(word.encode())
        return (await reader.read()).decode()
    finally:
        writer.close()


def _wire() -> Any:
    from kazoo.protocol import serialization

    return serialization


def _number(node: NodeId) -> int:
    """Return the server ID: the number at the end of the node's name, or 1 if it has none."""
    return int(node[len(node.rstrip("0123456789")) :] or 1)


def _path(op: Op) -> str:
    return f"/k{op.key}"


def _bytes(data: Any) -> bytes:
    """A text as it is, None as nothing, anything else as JSON.

    >>> _bytes("a"), _bytes(None), _bytes([1])
    (b'a', b'', b'[1]')
    """
    if data is None:
        return b""
    return data.encode() if isinstance(data, str) else json.encode(data)
