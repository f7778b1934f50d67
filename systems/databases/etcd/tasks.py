"""The maintenance tasks of etcd, from https://etcd.io/docs/v3.5/dev-guide/api_reference_v3/.

No task raises an alarm or adds a learner. If it were interrupted, the first would leave the cluster
read-only, and the second would keep new members from joining.
"""

from __future__ import annotations

import asyncio
import contextlib
from collections import Counter
from random import Random

from msgspec import json

from weaklink.harness.clients.http_transport import NodeHttpConnection
from weaklink.harness.importers.etcd_report import COMPACTED_ERROR
from weaklink.harness.interfaces.features import BULK_LOAD, Task
from weaklink.harness.interfaces.node_address import NodeAddress
from weaklink.systems.databases.etcd.gateway import (
    EtcdServerError,
    Message,
    encode_base64,
    encode_prefix,
    header_revision,
    open_stream,
    post_json,
)
from weaklink.systems.databases.etcd.spellings import ABSENT_KEY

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

_TASKS_THAT_KEEP_REVISIONS = {
    "defragment": "Rewrites the database file.",
    "snapshot": "Streams a backup of the database, and discards it.",
    "hash": "Commits the database's pending writes, and computes its hash.",
    "alarms": "Lists the alarms, and disarms the member's alarm for lack of space.",
    "scan": "Reads all keys, sorted by their values.",
    "watchers": f"Opens {WATCHERS} watches at recent revisions, and drops their connection.",
    "leases": "Grants, renews, lists and revokes leases without keys, and lets others expire.",
    "users": "Adds a user and a role with permissions, and deletes them. Authentication stays off.",
    BULK_LOAD: "Appends 6,100 entries to the Raft log, so that a member that misses them needs a "
    "snapshot if `snapshot_every` is at most 1000. It also writes up to 12 MB to unrelated keys, "
    "except with `etcd-robustness`.",
}
_TASKS_THAT_CHANGE_REVISIONS = {
    "compact": "Discards old revisions on all members.",
    "compact-partly": "Discards the revisions before a recent one, in the background.",
    "bulk-delete": "Deletes the keys of `bulk-load` with one request.",
    "touch": "Gives the registers and lists new revisions with the same values.",
    "leased-keys": "Attaches unrelated keys to two leases, revokes one, and lets the other expire.",
    "election": "Campaigns in an unrelated election, proclaims a value, and resigns.",
}


def list_tasks(*, may_write: bool) -> list[Task]:
    """Return all tasks. Unless `may_write`, those that change the revisions have a conflict."""
    conflict = "" if may_write else "creates or discards revisions, which the workload checks"
    tasks = [Task(name, text) for name, text in _TASKS_THAT_KEEP_REVISIONS.items()]
    for name, text in _TASKS_THAT_CHANGE_REVISIONS.items():
        tasks.append(Task(name, text, conflict=conflict))
    return tasks


class EtcdTaskRunner:
    """Runs the tasks of one cluster.

    Args:
        may_write: Whether `bulk-load` may create revisions.
    """

    def __init__(self, *, may_write: bool = True) -> None:
        self._may_write = may_write
        self._attempts = Counter[str]()

    async def run(self, task: str, node: NodeAddress) -> None:
        """Run a task through `node`, and raise its first error."""
        self._attempts[task] += 1
        async with NodeHttpConnection(node) as http:
            attempt = _EtcdTaskAttempt(node, http, self._attempts[task], self._may_write)
            await getattr(attempt, task.replace("-", "_"))()


class _EtcdTaskAttempt:
    """One execution of a task, by the method of the same name.

    The objects that it creates are named after `number`, so that attempts can overlap.
    """

    def __init__(
        self, node: NodeAddress, http: NodeHttpConnection, number: int, may_write: bool
    ) -> None:
        self._node = node
        self._http = http
        self._number = number
        self._may_write = may_write

    async def defragment(self) -> None:
        await self._post("maintenance/defragment")

    async def snapshot(self) -> None:
        reader, writer = await open_stream(self._node, "maintenance/snapshot", b"{}")
        with contextlib.closing(writer):
            last_line = b""
            async for line in reader:
                last_line = line
        if not last_line.startswith(b'{"result"'):
            raise EtcdServerError(f"the snapshot ended with {last_line[:200]!r}")

    async def hash(self) -> None:
        await self._post("maintenance/hash")

    async def alarms(self) -> None:
        await self._post("maintenance/alarm", action="GET")
        header = (await self._post("maintenance/status"))["header"]
        await self._post(
            "maintenance/alarm", action="DEACTIVATE", alarm="NOSPACE", memberID=header["member_id"]
        )

    async def scan(self) -> None:
        await self._post("kv/range", **encode_prefix(""), sort_target="VALUE", limit=10)

    async def watchers(self) -> None:
        revision = await self._fetch_revision()
        rng = Random(self._number)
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
        reader, writer = await open_stream(self._node, "watch", body)
        with contextlib.closing(writer):
            await reader.readuntil(b'"created"')
            await asyncio.sleep(WATCH_DURATION_S)

    async def leases(self) -> None:
        leases = [await self._grant_lease() for _ in range(6)]
        await self._post("lease/leases")
        for lease in leases[3:]:
            await self._post("lease/keepalive", ID=lease)
            await self._post("lease/timetolive", ID=lease, keys=True)
            await self._post("lease/revoke", ID=lease)

    async def users(self) -> None:
        name = f"task{self._number}"
        keys = encode_prefix("k")
        await self._post("auth/role/add", name=name)
        await self._post("auth/role/grant", name=name, perm={**keys, "permType": "READWRITE"})
        await self._post("auth/user/add", name=name, options={"no_password": True})
        await self._post("auth/user/grant", user=name, role=name)
        await self._post("auth/role/revoke", role=name, **keys)
        await self._post("auth/role/delete", role=name)
        await self._post("auth/user/delete", name=name)

    async def bulk_load(self) -> None:
        if self._may_write:
            await self._write_bulk_keys()
        streams = (self._append_entries() for _ in range(BULK_CONNECTIONS))
        for error in await asyncio.gather(*streams, return_exceptions=True):
            if error:
                raise error

    async def compact(self) -> None:
        await self._compact(await self._fetch_revision(), physical=True)

    async def compact_partly(self) -> None:
        revision = await self._fetch_revision() - Random(self._number).randint(1, 20)
        await self._compact(max(1, revision), physical=False)

    async def bulk_delete(self) -> None:
        await self._post("kv/deleterange", **encode_prefix(BULK_PREFIX))

    async def touch(self) -> None:
        newest = {"sort_target": "MOD", "sort_order": "DESCEND", "limit": 20}
        response = await self._post("kv/range", **encode_prefix("k"), **newest, keys_only=True)
        steps = []
        for kv in response.get("kvs", ()):
            exists = {"key": kv["key"], "target": "VERSION", "result": "GREATER", "version": 0}
            put = {"key": kv["key"], "ignore_value": True, "ignore_lease": True}
            steps.append({"request_txn": {"compare": [exists], "success": [{"request_put": put}]}})
        await self._post("kv/txn", success=steps)

    async def leased_keys(self) -> None:
        for _ in range(2):
            lease = await self._grant_lease()
            keys = [encode_base64(f"leased/{lease}/{index}") for index in range(20)]
            puts = [{"request_put": {"key": key, "value": key, "lease": lease}} for key in keys]
            await self._post("kv/txn", success=puts)
        await self._post("lease/revoke", ID=lease)

    async def election(self) -> None:
        name = encode_base64(f"election/{self._number}")
        lease = await self._grant_lease()
        leader = (await self._post("election/campaign", name=name, lease=lease))["leader"]
        await self._post("election/proclaim", leader=leader, value=name)
        await self._post("election/resign", leader=leader)

    async def _compact(self, revision: int, *, physical: bool) -> None:
        try:
            await self._post("kv/compaction", revision=revision, physical=physical)
        except EtcdServerError as error:
            if COMPACTED_ERROR not in str(error):  # Otherwise an earlier task has done the work.
                raise

    async def _write_bulk_keys(self) -> None:
        rng = Random(self._number)
        size = LARGE_VALUE_BYTES if self._number <= LARGE_LOADS else SMALL_VALUE_BYTES
        for start in range(0, BULK_KEYS, BULK_KEYS_PER_TXN):
            steps = []
            for index in range(start, start + BULK_KEYS_PER_TXN):
                key = encode_base64(f"{BULK_PREFIX}{index}")
                value = encode_base64(rng.randbytes(size))
                steps.append({"request_put": {"key": key, "value": value}})
            await self._post("kv/txn", success=steps)

    async def _append_entries(self) -> None:
        """Delete an absent key many times, which takes log entries but no revision.

        The requests are pipelined and the responses only counted, so that the controller has almost
        nothing to do.
        """
        body = json.encode({"key": ABSENT_KEY})
        head = b"POST /v3/kv/deleterange HTTP/1.1\r\nHost: etcd\r\nContent-Length: %d" % len(body)
        request = head + b"\r\n\r\n" + body
        last_request = head + b"\r\nConnection: close\r\n\r\n" + body
        reader, writer = await asyncio.open_connection(
            self._node.address, self._node.ports["client"]
        )
        with contextlib.closing(writer):
            writer.write(request * (ENTRIES_PER_CONNECTION - 1) + last_request)
            responses = await reader.read()
        if responses.count(b"HTTP/1.1 200") < ENTRIES_PER_CONNECTION:
            raise EtcdServerError("some requests of the load failed")

    async def _grant_lease(self) -> str:
        return str((await self._post("lease/grant", TTL=SHORT_LEASE_TTL_S))["ID"])

    async def _fetch_revision(self) -> int:
        return header_revision(await self._post("maintenance/status"))

    async def _post(self, path: str, /, **request: object) -> Message:
        return await post_json(self._http, path, request)
