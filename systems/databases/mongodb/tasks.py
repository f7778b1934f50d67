"""The maintenance tasks of MongoDB, from https://www.mongodb.com/docs/manual/reference/command/.

A command that waits for an exclusive lock blocks all clients behind it, even after its task has
timed out. Such commands therefore have a time limit on the server.
"""

from __future__ import annotations

import asyncio
from collections.abc import Awaitable, Callable, Collection, Sequence
from itertools import pairwise
from random import Random

from msgspec import Struct

from weaklink.harness.interfaces.features import BULK_LOAD, Task
from weaklink.harness.interfaces.node_address import NodeAddress
from weaklink.systems.databases.mongodb import admin
from weaklink.systems.databases.mongodb.admin import (
    DATABASE,
    Document,
    MongoCommandError,
    ServerCode,
    run_command,
)

BULK_DATABASE = "weaklink_bulk"
BULK_COLLECTION = "bulk"
SCRATCH_DATABASE = "weaklink_scratch"
# A large load fills four journal files, and splits pages. The oplog has at least 990 MB, and must
# not wrap around, because a member that falls off it waits for an operator.
BULK_BATCH_SIZE = 500
BULK_DOCUMENT_BYTES = 4000
BATCHES_PER_LARGE_LOAD = 4
LARGE_LOADS = 8  # Later loads have one small batch, to bound the size of the data and the oplog.
SMALL_BATCH_SIZE = 25
TIME_LIMIT_MS = 10_000
CHANGE_STREAM_DURATION_S = 0.5

_TASK_INDEXES: Sequence[Document] = (
    {"name": "task-value", "key": {"value": -1}},
    {"name": "task-compound", "key": {"writes": 1, "value": 1}},
    {"name": "task-sparse", "key": {"writes": -1}, "sparse": True},
    {"name": "task-partial", "key": {"writes": 1}, "partialFilterExpression": {"writes": 2}},
    {"name": "task-wildcard", "key": {"$**": 1}, "wildcardProjection": {"padding": 0}},
)
_UNIQUE_TASK_INDEX = {"name": "task-unique", "key": {"_id": 1, "writes": 1}, "unique": True}
_MISSING = (ServerCode.NAMESPACE_NOT_FOUND, ServerCode.INDEX_NOT_FOUND)


def list_tasks(shards: int) -> list[Task]:
    """Return all tasks, for a cluster with this many shards."""
    needs_shards = "" if shards else "needs shards"
    return [
        Task("compact", "Compacts two of the workload's collections on a member."),
        Task(BULK_LOAD, "Inserts up to 2,000 documents of 4 kB into an unsharded collection."),
        Task(
            "bulk-delete", "Deletes a quarter of the documents of `bulk-load` with one statement."
        ),
        Task("build-index", "Builds secondary indexes, of other kinds each time."),
        Task("validate", "Checks a member's collections and indexes, and fails on damage."),
        Task("db-hash", "Computes the hash of a member's collections."),
        Task("db-check", "Makes all members compare their collections.", since="6.0"),
        Task("fsync", "Makes a member write a checkpoint."),
        Task("resize-oplog", "Changes the size of a member's oplog."),
        Task("clear-plan-cache", "Discards a member's cached query plans."),
        Task("kill-sessions", "Interrupts all sessions, which aborts their transactions."),
        Task("drop-connections", "Closes a member's pooled connections to the other members."),
        Task("change-stream", "Reads the changes of the workload's database for half a second."),
        Task("drop-indexes", "Drops the indexes of `build-index`."),
        Task("coll-mod", "Changes the collections' validators, which every document satisfies."),
        Task("copy-collection", "Copies a collection with `$out`, and renames the copy."),
        Task("capped-collection", "Writes to an unrelated capped collection, which wraps around."),
        Task("time-series", "Writes measurements to an unrelated collection.", since="5.0"),
        Task("drop-database", "Creates an unrelated database with a TTL index, and drops it."),
        Task("split-chunk", "Splits a chunk of two collections.", conflict=needs_shards),
        Task("merge-chunks", "Merges two chunks of each collection.", conflict=needs_shards),
        Task("flush-router", "Discards the router's routing table.", conflict=needs_shards),
        Task(
            "move-chunk",
            "Moves one chunk of two collections to the next shard, whatever the target.",
            conflict="" if shards > 1 else "needs two shards",
        ),
    ]


class MongoTaskAttempt(Struct, frozen=True, kw_only=True):
    """One execution of a task, by the method of the same name.

    Attributes:
        number: How often the task has been attempted, including this time.
        collections: The names of the workloads' collections. The last one has the sets.
        shards: The names of the shards, if any.
        nodes: All nodes of the cluster.
        find_entry: Returns the node that accepts writes: the router, or else the primary.
        find_members: Returns the members that the task's target stands for.
    """

    number: int
    collections: Sequence[str]
    shards: Sequence[str]
    nodes: Sequence[NodeAddress]
    find_entry: Callable[[], Awaitable[NodeAddress]]
    find_members: Callable[[], Awaitable[Sequence[NodeAddress]]]

    async def run(self, task: str) -> None:
        """Run one of the tasks from `list_tasks`, and raise its first error."""
        await getattr(self, f"_{task.replace('-', '_')}")()

    def _pick_collections(self) -> tuple[str, str]:
        """Return one collection of registers, in turn, and that of sets, for a slow task."""
        *registers, elements = self.collections
        return registers[self.number % len(registers)], elements

    # Tasks on one member

    async def _compact(self) -> None:
        commands = [{"compact": name, "force": True} for name in self._pick_collections()]
        await self._run_on_members(commands)

    async def _validate(self) -> None:
        options = {"full": self.number % 2 == 0, "maxTimeMS": TIME_LIMIT_MS}
        commands = [{"validate": name, **options} for name in self._pick_collections()]
        for reply in await self._run_on_members(commands):
            if not reply["valid"]:
                raise MongoCommandError(f"{reply['ns']} is damaged: {reply['errors']}")

    async def _db_hash(self) -> None:
        await self._run_on_members([{"dbHash": 1, "maxTimeMS": TIME_LIMIT_MS}])

    async def _fsync(self) -> None:
        await self._run_on_members([{"fsync": 1}], "admin")

    async def _resize_oplog(self) -> None:
        megabytes = 1000.0 + 100 * (self.number % 5)
        await self._run_on_members([{"replSetResizeOplog": 1, "size": megabytes}], "admin")

    async def _clear_plan_cache(self) -> None:
        await self._run_on_members([{"planCacheClear": name} for name in self.collections])

    async def _drop_connections(self) -> None:
        hosts = [admin.format_host(node) for node in self.nodes]
        await self._run_on_members([{"dropConnections": 1, "hostAndPort": hosts}], "admin")

    async def _run_on_members(
        self, commands: Sequence[Document], database: str = DATABASE
    ) -> list[Document]:
        replies = []
        for member in await self.find_members():
            for command in commands:
                allows_secondary = {**command, "$readPreference": {"mode": "primaryPreferred"}}
                replies.append(await run_command(member, allows_secondary, database))
        return replies

    # Tasks on the workload's collections

    async def _build_index(self) -> None:
        indexes = _TASK_INDEXES if self.shards else (*_TASK_INDEXES, _UNIQUE_TASK_INDEX)
        entry = await self.find_entry()
        for position, (database, name) in enumerate(_add_bulk(self._pick_collections())):
            index = indexes[(self.number + position) % len(indexes)]
            drop = {"dropIndexes": name, "index": index["name"]}
            await _run_limited(entry, drop, database, ignore=_MISSING)
            await _run_limited(entry, {"createIndexes": name, "indexes": [index]}, database)

    async def _drop_indexes(self) -> None:
        entry = await self.find_entry()
        for database, name in _add_bulk(self.collections):
            reply = await run_command(entry, {"listIndexes": name}, database, ignore=_MISSING)
            for index in reply["cursor"]["firstBatch"] if reply["ok"] else ():
                if index["name"].startswith("task-"):
                    drop = {"dropIndexes": name, "index": index["name"]}
                    await _run_limited(entry, drop, database, ignore=_MISSING)

    async def _coll_mod(self) -> None:
        validator = {"$jsonSchema": {"required": ["_id", "value"]}} if self.number % 2 else {}
        level = "strict" if self.number % 3 else "moderate"
        entry = await self.find_entry()
        for name in self._pick_collections():
            command = {"collMod": name, "validator": validator, "validationLevel": level}
            await _run_limited(entry, command, DATABASE)

    async def _db_check(self) -> None:
        for member in await self.find_members():
            primary = (await run_command(member, {"isMaster": 1})).get("primary")
            node = next((node for node in self.nodes if admin.format_host(node) == primary), member)
            for name in self.collections:
                await run_command(node, {"dbCheck": name}, DATABASE)

    async def _kill_sessions(self) -> None:
        await run_command(await self.find_entry(), {"killAllSessions": []})

    async def _change_stream(self) -> None:
        entry = await self.find_entry()
        stage = {"$changeStream": {"fullDocument": "updateLookup"}}
        reply = await run_command(
            entry, {"aggregate": 1, "pipeline": [stage], "cursor": {}}, DATABASE
        )
        cursor = reply["cursor"]["id"]
        await asyncio.sleep(CHANGE_STREAM_DURATION_S)
        get_more = {"getMore": cursor, "collection": "$cmd.aggregate", "maxTimeMS": 100}
        await run_command(entry, get_more, DATABASE)
        await run_command(entry, {"killCursors": "$cmd.aggregate", "cursors": [cursor]}, DATABASE)

    async def _copy_collection(self) -> None:
        entry = await self.find_entry()
        source = self.collections[self.number % len(self.collections)]
        # A scan may return two documents with one `_id`, if the first is deleted meanwhile.
        pipeline = [{"$project": {"_id": 0}}, {"$out": "copy"}]
        await _run_limited(
            entry, {"aggregate": source, "pipeline": pipeline, "cursor": {}}, DATABASE
        )
        rename = {"renameCollection": f"{DATABASE}.copy", "to": f"{DATABASE}.renamed"}
        await _run_limited(entry, {**rename, "dropTarget": True}, "admin")

    # Tasks on unrelated data

    async def _bulk_load(self) -> None:
        entry = await self.find_entry()
        rng = Random(self.number)
        is_large = self.number <= LARGE_LOADS
        for _ in range(BATCHES_PER_LARGE_LOAD if is_large else 1):
            documents = [
                {"value": rng.getrandbits(30), "padding": rng.randbytes(BULK_DOCUMENT_BYTES)}
                for _ in range(BULK_BATCH_SIZE if is_large else SMALL_BATCH_SIZE)
            ]
            insert = {"insert": BULK_COLLECTION, "documents": documents, "writeConcern": {"w": 1}}
            await run_command(entry, insert, BULK_DATABASE)

    async def _bulk_delete(self) -> None:
        quarter = {"value": {"$mod": [4, self.number % 4]}}
        delete = {"delete": BULK_COLLECTION, "deletes": [{"q": quarter, "limit": 0}]}
        await _run_limited(await self.find_entry(), delete, BULK_DATABASE)

    async def _capped_collection(self) -> None:
        documents = [{"number": number, "padding": "x" * 100} for number in range(100)]
        await self._fill_scratch_collection("capped", {"capped": True, "size": 4096}, documents)

    async def _time_series(self) -> None:
        from bson import DatetimeMS

        documents = [
            {"time": DatetimeMS(60_000 * (self.number + number)), "sensor": number % 5}
            for number in range(100)
        ]
        options = {"timeseries": {"timeField": "time", "metaField": "sensor"}}
        await self._fill_scratch_collection("measurements", options, documents)

    async def _fill_scratch_collection(
        self, name: str, options: Document, documents: Sequence[Document]
    ) -> None:
        entry = await self.find_entry()
        exists = [ServerCode.NAMESPACE_EXISTS]
        await _run_limited(entry, {"create": name, **options}, SCRATCH_DATABASE, ignore=exists)
        await run_command(entry, {"insert": name, "documents": documents}, SCRATCH_DATABASE)

    async def _drop_database(self) -> None:
        entry = await self.find_entry()
        index = {"name": "expiry", "key": {"time": 1}, "expireAfterSeconds": 0}
        for command in (
            {"insert": "events", "documents": [{"number": number} for number in range(10)]},
            {"createIndexes": "events", "indexes": [index]},
            {"dropDatabase": 1},
        ):
            await _run_limited(entry, command, "weaklink_dropped")

    # Tasks on a sharded cluster

    async def _split_chunk(self) -> None:
        from bson import Int64

        router = await self.find_entry()
        hashed_id = Int64(Random(self.number).randrange(-(2**63), 2**63))
        for name in self._pick_collections():
            await run_command(router, {"split": f"{DATABASE}.{name}", "middle": {"_id": hashed_id}})

    async def _merge_chunks(self) -> None:
        router = await self.find_entry()
        for namespace, chunks in (await admin.fetch_chunks(router, self.collections)).items():
            for first, second in pairwise(chunks):
                if first["shard"] == second["shard"]:
                    bounds = [first["min"], second["max"]]
                    await run_command(router, {"mergeChunks": namespace, "bounds": bounds})
                    break

    async def _flush_router(self) -> None:
        await run_command(await self.find_entry(), {"flushRouterConfig": 1})

    async def _move_chunk(self) -> None:
        router = await self.find_entry()
        chunks = await admin.fetch_chunks(router, self._pick_collections())
        for namespace, (chunk, *_) in chunks.items():
            command = {
                "moveChunk": namespace,
                "bounds": [chunk["min"], chunk["max"]],
                "to": self.shards[(self.shards.index(chunk["shard"]) + 1) % len(self.shards)],
                "_waitForDelete": True,  # Otherwise the chunk cannot return for 15 minutes.
            }
            await run_command(router, command)


async def summarize_bulk_data(node: NodeAddress) -> str | None:
    """Return the number and a checksum of the documents of `bulk-load` on a node, if it has any."""
    group = {"_id": None, "count": {"$sum": 1}, "checksum": {"$sum": "$value"}}
    command = {
        "aggregate": BULK_COLLECTION,
        "pipeline": [{"$group": group}],
        "cursor": {},
        **admin.LOCAL_READ,
    }
    for totals in (await run_command(node, command, BULK_DATABASE))["cursor"]["firstBatch"]:
        return f"{totals['count']} documents with the checksum {totals['checksum']}"
    return None


def _add_bulk(collections: Sequence[str]) -> list[tuple[str, str]]:
    """Return pairs of a database and a collection. The bulk data makes an index build last."""
    return [*((DATABASE, name) for name in collections), (BULK_DATABASE, BULK_COLLECTION)]


async def _run_limited(
    node: NodeAddress, command: Document, database: str, *, ignore: Collection[int] = ()
) -> None:
    await run_command(node, {**command, "maxTimeMS": TIME_LIMIT_MS}, database, ignore=ignore)
