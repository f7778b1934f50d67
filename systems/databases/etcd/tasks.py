"""The maintenance tasks of etcd, from https://etcd.io/docs/v3.5/dev-guide/api_reference_v3/.

No task raises an alarm or adds a learner. If it were interrupted, the first would leave the cluster
read-only, and the second would keep new members from joining.
"""

from __future__ import annotations

import asyncio
import contextlib
from collections.abc import AsyncIterator, Awaitable, Callable

from msgspec import json

from weaklink.harness.clients.http_transport import NodeHttpConnection
from weaklink.harness.importers.etcd_report import COMPACTED_ERROR, WORKLOAD_NAME
from weaklink.harness.interfaces.features import BULK_LOAD
from weaklink.harness.interfaces.node_address import NodeAddress
from weaklink.systems.databases.declarations import Requirement
from weaklink.systems.databases.etcd.gateway import (
    EtcdServerError,
    Message,
    encode_base64,
    encode_prefix,
    header_revision,
    open_stream,
    post_json,
)
from weaklink.systems.databases.etcd.options import EtcdOptions
from weaklink.systems.databases.etcd.spellings import ABSENT_KEY
from weaklink.systems.databases.server import BuiltInDatabase
from weaklink.systems.databases.tasks import Task, TaskContext

BULK_PREFIX = "bulk/"
BULK_KEYS = 1000
BULK_KEYS_PER_TXN = 50  # A request may have 1.5 MB.
# The first loads together fill a 64 MB segment of the write-ahead log. Later ones have small
# values, because old revisions stay in the database until a compaction.
LARGE_LOADS = 6
LARGE_VALUE_BYTES = 12_000
SMALL_VALUE_BYTES = 100
# A member keeps the 5,000 entries before its last snapshot for slow followers
# (DefaultSnapshotCatchUpEntries). This outruns them if `snapshot_every` is at most 1,000.
BULK_CONNECTIONS = 122
ENTRIES_PER_CONNECTION = 50

SHORT_LEASE_TTL_S = 2
WATCHERS = 50
WATCHED_REVISIONS = 50
WATCH_DURATION_S = 0.5


_Context = TaskContext[BuiltInDatabase[EtcdOptions]]
_Post = Callable[..., Awaitable[Message]]  # Called as `await post(path, **fields)`.


@contextlib.asynccontextmanager
async def _connect(node: NodeAddress) -> AsyncIterator[_Post]:
    async with NodeHttpConnection(node) as http:
        yield lambda path, /, **request: post_json(http, path, request)


async def _defragment(task: _Context) -> None:
    async with _connect(task.address) as post:
        await post("maintenance/defragment")


async def _stream_snapshot(task: _Context) -> None:
    reader, writer = await open_stream(task.address, "maintenance/snapshot", b"{}")
    with contextlib.closing(writer):
        last_line = b""
        async for line in reader:
            last_line = line
    if not last_line.startswith(b'{"result"'):
        raise EtcdServerError(f"the snapshot ended with {last_line[:200]!r}")


async def _hash_database(task: _Context) -> None:
    async with _connect(task.address) as post:
        await post("maintenance/hash")


async def _disarm_alarm(task: _Context) -> None:
    async with _connect(task.address) as post:
        await post("maintenance/alarm", action="GET")
        member = (await post("maintenance/status"))["header"]["member_id"]
        await post("maintenance/alarm", action="DEACTIVATE", alarm="NOSPACE", memberID=member)


async def _scan(task: _Context) -> None:
    async with _connect(task.address) as post:
        await post("kv/range", **encode_prefix(""), sort_target="VALUE", limit=10)


async def _open_watches(task: _Context) -> None:
    async with _connect(task.address) as post:
        revision = await _fetch_revision(post)
    rng = task.rng
    body = b""
    for _ in range(WATCHERS):
        watch = {
            **encode_prefix(rng.choice(("k", "s", "lock/", "leased/"))),
            "start_revision": max(0, revision - rng.randrange(WATCHED_REVISIONS)),
            "filters": rng.choice(([], ["NOPUT"], ["NOPUT"], ["NODELETE"])),
            "prev_kv": rng.random() < 0.5,
            "fragment": rng.random() < 0.5,
        }
        body += json.encode({"create_request": watch})
    reader, writer = await open_stream(task.address, "watch", body)
    with contextlib.closing(writer):
        await reader.readuntil(b'"created"')
        await asyncio.sleep(WATCH_DURATION_S)


async def _use_leases(task: _Context) -> None:
    async with _connect(task.address) as post:
        leases = [await _grant_lease(post) for _ in range(6)]
        await post("lease/leases")
        for lease in leases[3:]:
            await post("lease/keepalive", ID=lease)
            await post("lease/timetolive", ID=lease, keys=True)
            await post("lease/revoke", ID=lease)


async def _add_and_delete_user(task: _Context) -> None:
    name = f"task{task.attempt}"
    keys = encode_prefix("k")
    async with _connect(task.address) as post:
        await post("auth/role/add", name=name)
        await post("auth/role/grant", name=name, perm={**keys, "permType": "READWRITE"})
        await post("auth/user/add", name=name, options={"no_password": True})
        await post("auth/user/grant", user=name, role=name)
        await post("auth/role/revoke", role=name, **keys)
        await post("auth/role/delete", role=name)
        await post("auth/user/delete", name=name)


async def _load_bulk(task: _Context) -> None:
    node = task.cluster.addresses[task.cluster.leader or task.node]  # This saves forwarding.
    if task.database.workload != WORKLOAD_NAME:
        await _write_bulk_keys(task, node)
    streams = (_append_entries(node) for _ in range(BULK_CONNECTIONS))
    for error in await asyncio.gather(*streams, return_exceptions=True):
        if error:
            raise error


async def _write_bulk_keys(task: _Context, node: NodeAddress) -> None:
    size = LARGE_VALUE_BYTES if task.attempt <= LARGE_LOADS else SMALL_VALUE_BYTES
    async with _connect(node) as post:
        for start in range(0, BULK_KEYS, BULK_KEYS_PER_TXN):
            steps = []
            for index in range(start, start + BULK_KEYS_PER_TXN):
                key = encode_base64(f"{BULK_PREFIX}{index}")
                value = encode_base64(task.rng.randbytes(size))
                steps.append({"request_put": {"key": key, "value": value}})
            await post("kv/txn", success=steps)


async def _append_entries(node: NodeAddress) -> None:
    """Delete an absent key many times, which takes log entries but no revision.

    The requests are pipelined and the responses only counted, so that the controller has almost
    nothing to do.
    """
    body = json.encode({"key": ABSENT_KEY})
    head = b"POST /v3/kv/deleterange HTTP/1.1\r\nHost: etcd\r\nContent-Length: %d" % len(body)
    request = head + b"\r\n\r\n" + body
    last_request = head + b"\r\nConnection: close\r\n\r\n" + body
    reader, writer = await asyncio.open_connection(node.address, node.ports["client"])
    with contextlib.closing(writer):
        writer.write(request * (ENTRIES_PER_CONNECTION - 1) + last_request)
        responses = await reader.read()
    if responses.count(b"HTTP/1.1 200") < ENTRIES_PER_CONNECTION:
        raise EtcdServerError("some requests of the load failed")


async def _compact_all(task: _Context) -> None:
    async with _connect(task.address) as post:
        await _compact(post, await _fetch_revision(post), physical=True)


async def _compact_partly(task: _Context) -> None:
    async with _connect(task.address) as post:
        revision = await _fetch_revision(post) - task.rng.randint(1, 20)
        await _compact(post, max(1, revision), physical=False)


async def _compact(post: _Post, revision: int, *, physical: bool) -> None:
    try:
        await post("kv/compaction", revision=revision, physical=physical)
    except EtcdServerError as error:
        if COMPACTED_ERROR not in str(error):  # Otherwise an earlier task has done the work.
            raise


async def _delete_bulk(task: _Context) -> None:
    async with _connect(task.address) as post:
        await post("kv/deleterange", **encode_prefix(BULK_PREFIX))


async def _touch_keys(task: _Context) -> None:
    newest = {"sort_target": "MOD", "sort_order": "DESCEND", "limit": 20}
    async with _connect(task.address) as post:
        response = await post("kv/range", **encode_prefix("k"), **newest, keys_only=True)
        steps = []
        for kv in response.get("kvs", ()):
            exists = {"key": kv["key"], "target": "VERSION", "result": "GREATER", "version": 0}
            put = {"key": kv["key"], "ignore_value": True, "ignore_lease": True}
            steps.append({"request_txn": {"compare": [exists], "success": [{"request_put": put}]}})
        await post("kv/txn", success=steps)


async def _attach_keys_to_leases(task: _Context) -> None:
    async with _connect(task.address) as post:
        for _ in range(2):
            lease = await _grant_lease(post)
            keys = [encode_base64(f"leased/{lease}/{index}") for index in range(20)]
            puts = [{"request_put": {"key": key, "value": key, "lease": lease}} for key in keys]
            await post("kv/txn", success=puts)
        await post("lease/revoke", ID=lease)


async def _campaign(task: _Context) -> None:
    name = encode_base64(f"election/{task.attempt}")
    async with _connect(task.address) as post:
        lease = await _grant_lease(post)
        leader = (await post("election/campaign", name=name, lease=lease))["leader"]
        await post("election/proclaim", leader=leader, value=name)
        await post("election/resign", leader=leader)


async def _grant_lease(post: _Post) -> str:
    return str((await post("lease/grant", TTL=SHORT_LEASE_TTL_S))["ID"])


async def _fetch_revision(post: _Post) -> int:
    return header_revision(await post("maintenance/status"))


_UNCHECKED_REVISIONS = Requirement[EtcdOptions](
    "creates or discards revisions, which the workload checks",
    lambda deployment: deployment.workload != WORKLOAD_NAME,
)
TASKS: tuple[Task[BuiltInDatabase[EtcdOptions]], ...] = (
    Task("defragment", "Rewrites the database file.", _defragment),
    Task("snapshot", "Streams a backup of the database, and discards it.", _stream_snapshot),
    Task("hash", "Commits the database's pending writes, and computes its hash.", _hash_database),
    Task(
        "alarms",
        "Lists the alarms, and disarms the member's alarm for lack of space.",
        _disarm_alarm,
    ),
    Task("scan", "Reads all keys, sorted by their values.", _scan),
    Task(
        "watchers",
        f"Opens {WATCHERS} watches at recent revisions, and drops their connection.",
        _open_watches,
    ),
    Task(
        "leases",
        "Grants, renews, lists and revokes leases without keys, and lets others expire.",
        _use_leases,
    ),
    Task(
        "users",
        "Adds a user and a role with permissions, and deletes them. Authentication stays off.",
        _add_and_delete_user,
    ),
    Task(
        BULK_LOAD,
        "Appends 6,100 entries to the Raft log, so that a member that misses them needs a "
        "snapshot if `snapshot_every` is at most 1000. It also writes up to 12 MB to unrelated "
        "keys, except with `etcd-robustness`.",
        _load_bulk,
    ),
    Task(
        "compact",
        "Discards old revisions on all members.",
        _compact_all,
        needs=(_UNCHECKED_REVISIONS,),
    ),
    Task(
        "compact-partly",
        "Discards the revisions before a recent one, in the background.",
        _compact_partly,
        needs=(_UNCHECKED_REVISIONS,),
    ),
    Task(
        "bulk-delete",
        "Deletes the keys of `bulk-load` with one request.",
        _delete_bulk,
        needs=(_UNCHECKED_REVISIONS,),
    ),
    Task(
        "touch",
        "Gives the registers and lists new revisions with the same values.",
        _touch_keys,
        needs=(_UNCHECKED_REVISIONS,),
    ),
    Task(
        "leased-keys",
        "Attaches unrelated keys to two leases, revokes one, and lets the other expire.",
        _attach_keys_to_leases,
        needs=(_UNCHECKED_REVISIONS,),
    ),
    Task(
        "election",
        "Campaigns in an unrelated election, proclaims a value, and resigns.",
        _campaign,
        needs=(_UNCHECKED_REVISIONS,),
    ),
)
