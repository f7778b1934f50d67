"""The maintenance tasks of MongoDB, from https://www.mongodb.com/docs/manual/reference/command/.

A command that waits for an exclusive lock blocks all clients behind it, even after its task has
timed out. Such commands therefore have a time limit on the server.
"""

from __future__ import annotations

import asyncio
from collections.abc import Collection, Sequence
from itertools import pairwise
from typing import Protocol

from weaklink.harness.history.node_state import NodeId
from weaklink.harness.interfaces.external_protocols import ClusterContext
from weaklink.harness.interfaces.features import BULK_LOAD
from weaklink.harness.interfaces.node_address import NodeAddress
from weaklink.systems.databases.declarations import Requirement
from weaklink.systems.databases.mongodb import admin
from weaklink.systems.databases.mongodb.admin import (
    DATABASE,
    Document,
    MongoCommandError,
    ServerCode,
    run_command,
)
from weaklink.systems.databases.mongodb.options import MongoOptions
from weaklink.systems.databases.mongodb.spellings import list_collections
from weaklink.systems.databases.spellings import SpellingChooser
from weaklink.systems.databases.tasks import Task, TaskContext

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


class MongoCluster(Protocol):
    """What the tasks need from the system."""

    options: MongoOptions
    spellings: SpellingChooser

    def list_shards(self) -> list[str]:
        """Return the names of the shards."""

    async def find_entry(self, cluster: ClusterContext) -> NodeAddress:
        """Return the node that accepts writes: the router, or else the primary."""

    async def find_members(self, node: NodeId, cluster: ClusterContext) -> list[NodeAddress]:
        """Return the members that a task's target stands for."""


_Context = TaskContext[MongoCluster]


def _list_collection_names(task: _Context) -> list[str]:
    """Return the names of the workloads' collections. The last one has the sets."""
    return [collection.name for collection in list_collections(task.database.spellings)]


def _pick_collections(task: _Context) -> tuple[str, str]:
    """Return one collection of registers, in turn, and that of sets, for a slow task."""
    *registers, elements = _list_collection_names(task)
    return registers[task.attempt % len(registers)], elements


# Tasks on one member


async def _compact(task: _Context) -> None:
    commands = [{"compact": name, "force": True} for name in _pick_collections(task)]
    await _run_on_members(task, commands)


async def _validate(task: _Context) -> None:
    options = {"full": task.attempt % 2 == 0, "maxTimeMS": TIME_LIMIT_MS}
    commands = [{"validate": name, **options} for name in _pick_collections(task)]
    for reply in await _run_on_members(task, commands):
        if not reply["valid"]:
            raise MongoCommandError(f"{reply['ns']} is damaged: {reply['errors']}")


async def _db_hash(task: _Context) -> None:
    await _run_on_members(task, [{"dbHash": 1, "maxTimeMS": TIME_LIMIT_MS}])


async def _fsync(task: _Context) -> None:
    await _run_on_members(task, [{"fsync": 1}], "admin")


async def _resize_oplog(task: _Context) -> None:
    megabytes = 1000.0 + 100 * (task.attempt % 5)
    await _run_on_members(task, [{"replSetResizeOplog": 1, "size": megabytes}], "admin")


async def _clear_plan_cache(task: _Context) -> None:
    await _run_on_members(task, [{"planCacheClear": name} for name in _list_collection_names(task)])


async def _drop_connections(task: _Context) -> None:
    hosts = [admin.format_host(node) for node in task.cluster.addresses.values()]
    await _run_on_members(task, [{"dropConnections": 1, "hostAndPort": hosts}], "admin")


async def _run_on_members(
    task: _Context, commands: Sequence[Document], database: str = DATABASE
) -> list[Document]:
    replies = []
    for member in await task.database.find_members(task.node, task.cluster):
        for command in commands:
            allows_secondary = {**command, "$readPreference": {"mode": "primaryPreferred"}}
            replies.append(await run_command(member, allows_secondary, database))
    return replies


# Tasks on the workload's collections


async def _build_index(task: _Context) -> None:
    is_sharded = task.database.options.shards > 0
    indexes = _TASK_INDEXES if is_sharded else (*_TASK_INDEXES, _UNIQUE_TASK_INDEX)
    entry = await task.database.find_entry(task.cluster)
    for position, (database, name) in enumerate(_add_bulk(_pick_collections(task))):
        index = indexes[(task.attempt + position) % len(indexes)]
        drop = {"dropIndexes": name, "index": index["name"]}
        await _run_limited(entry, drop, database, ignore=_MISSING)
        await _run_limited(entry, {"createIndexes": name, "indexes": [index]}, database)


async def _drop_indexes(task: _Context) -> None:
    entry = await task.database.find_entry(task.cluster)
    for database, name in _add_bulk(_list_collection_names(task)):
        reply = await run_command(entry, {"listIndexes": name}, database, ignore=_MISSING)
        for index in reply["cursor"]["firstBatch"] if reply["ok"] else ():
            if index["name"].startswith("task-"):
                drop = {"dropIndexes": name, "index": index["name"]}
                await _run_limited(entry, drop, database, ignore=_MISSING)


async def _coll_mod(task: _Context) -> None:
    validator = {"$jsonSchema": {"required": ["_id", "value"]}} if task.attempt % 2 else {}
    level = "strict" if task.attempt % 3 else "moderate"
    entry = await task.database.find_entry(task.cluster)
    for name in _pick_collections(task):
        command = {"collMod": name, "validator": validator, "validationLevel": level}
        await _run_limited(entry, command, DATABASE)


async def _db_check(task: _Context) -> None:
    for member in await task.database.find_members(task.node, task.cluster):
        primary = (await run_command(member, {"isMaster": 1})).get("primary")
        nodes = task.cluster.addresses.values()
        node = next((node for node in nodes if admin.format_host(node) == primary), member)
        for name in _list_collection_names(task):
            await run_command(node, {"dbCheck": name}, DATABASE)


async def _kill_sessions(task: _Context) -> None:
    await run_command(await task.database.find_entry(task.cluster), {"killAllSessions": []})


async def _change_stream(task: _Context) -> None:
    entry = await task.database.find_entry(task.cluster)
    stage = {"$changeStream": {"fullDocument": "updateLookup"}}
    reply = await run_command(entry, {"aggregate": 1, "pipeline": [stage], "cursor": {}}, DATABASE)
    cursor = reply["cursor"]["id"]
    await asyncio.sleep(CHANGE_STREAM_DURATION_S)
    get_more = {"getMore": cursor, "collection": "$cmd.aggregate", "maxTimeMS": 100}
    await run_command(entry, get_more, DATABASE)
    await run_command(entry, {"killCursors": "$cmd.aggregate", "cursors": [cursor]}, DATABASE)


async def _copy_collection(task: _Context) -> None:
    entry = await task.database.find_entry(task.cluster)
    collections = _list_collection_names(task)
    source = collections[task.attempt % len(collections)]
    # A scan may return two documents with one `_id`, if the first is deleted meanwhile.
    pipeline = [{"$project": {"_id": 0}}, {"$out": "copy"}]
    await _run_limited(entry, {"aggregate": source, "pipeline": pipeline, "cursor": {}}, DATABASE)
    rename = {"renameCollection": f"{DATABASE}.copy", "to": f"{DATABASE}.renamed"}
    await _run_limited(entry, {**rename, "dropTarget": True}, "admin")


# Tasks on unrelated data


async def _bulk_load(task: _Context) -> None:
    entry = await task.database.find_entry(task.cluster)
    rng = task.rng
    is_large = task.attempt <= LARGE_LOADS
    for _ in range(BATCHES_PER_LARGE_LOAD if is_large else 1):
        documents = [
            {"value": rng.getrandbits(30), "padding": rng.randbytes(BULK_DOCUMENT_BYTES)}
            for _ in range(BULK_BATCH_SIZE if is_large else SMALL_BATCH_SIZE)
        ]
        insert = {"insert": BULK_COLLECTION, "documents": documents, "writeConcern": {"w": 1}}
        await run_command(entry, insert, BULK_DATABASE)


async def _bulk_delete(task: _Context) -> None:
    quarter = {"value": {"$mod": [4, task.attempt % 4]}}
    delete = {"delete": BULK_COLLECTION, "deletes": [{"q": quarter, "limit": 0}]}
    await _run_limited(await task.database.find_entry(task.cluster), delete, BULK_DATABASE)


async def _capped_collection(task: _Context) -> None:
    documents = [{"number": number, "padding": "x" * 100} for number in range(100)]
    await _fill_scratch_collection(task, "capped", {"capped": True, "size": 4096}, documents)


async def _time_series(task: _Context) -> None:
    from bson import DatetimeMS

    documents = [
        {"time": DatetimeMS(60_000 * (task.attempt + number)), "sensor": number % 5}
        for number in range(100)
    ]
    options = {"timeseries": {"timeField": "time", "metaField": "sensor"}}
    await _fill_scratch_collection(task, "measurements", options, documents)


async def _fill_scratch_collection(
    task: _Context, name: str, options: Document, documents: Sequence[Document]
) -> None:
    entry = await task.database.find_entry(task.cluster)
    exists = [ServerCode.NAMESPACE_EXISTS]
    await _run_limited(entry, {"create": name, **options}, SCRATCH_DATABASE, ignore=exists)
    await run_command(entry, {"insert": name, "documents": documents}, SCRATCH_DATABASE)


async def _drop_database(task: _Context) -> None:
    entry = await task.database.find_entry(task.cluster)
    index = {"name": "expiry", "key": {"time": 1}, "expireAfterSeconds": 0}
    for command in (
        {"insert": "events", "documents": [{"number": number} for number in range(10)]},
        {"createIndexes": "events", "indexes": [index]},
        {"dropDatabase": 1},
    ):
        await _run_limited(entry, command, "weaklink_dropped")


# Tasks on a sharded cluster


async def _split_chunk(task: _Context) -> None:
    from bson import Int64

    router = await task.database.find_entry(task.cluster)
    hashed_id = Int64(task.rng.randrange(-(2**63), 2**63))
    for name in _pick_collections(task):
        await run_command(router, {"split": f"{DATABASE}.{name}", "middle": {"_id": hashed_id}})


async def _merge_chunks(task: _Context) -> None:
    router = await task.database.find_entry(task.cluster)
    chunks_by_namespace = await admin.fetch_chunks(router, _list_collection_names(task))
    for namespace, chunks in chunks_by_namespace.items():
        for first, second in pairwise(chunks):
            if first["shard"] == second["shard"]:
                bounds = [first["min"], second["max"]]
                await run_command(router, {"mergeChunks": namespace, "bounds": bounds})
                break


async def _flush_router(task: _Context) -> None:
    await run_command(await task.database.find_entry(task.cluster), {"flushRouterConfig": 1})


async def _move_chunk(task: _Context) -> None:
    router = await task.database.find_entry(task.cluster)
    shards = task.database.list_shards()
    chunks = await admin.fetch_chunks(router, _pick_collections(task))
    for namespace, (chunk, *_) in chunks.items():
        command = {
            "moveChunk": namespace,
            "bounds": [chunk["min"], chunk["max"]],
            "to": shards[(shards.index(chunk["shard"]) + 1) % len(shards)],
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


_SHARDS = Requirement[MongoOptions](
    "needs shards", lambda deployment: deployment.options.shards > 0
)
_TWO_SHARDS = Requirement[MongoOptions](
    "needs two shards", lambda deployment: deployment.options.shards > 1
)
TASKS: tuple[Task[MongoCluster], ...] = (
    Task("compact", "Compacts two of the workload's collections on a member.", _compact),
    Task(
        BULK_LOAD, "Inserts up to 2,000 documents of 4 kB into an unsharded collection.", _bulk_load
    ),
    Task(
        "bulk-delete",
        "Deletes a quarter of the documents of `bulk-load` with one statement.",
        _bulk_delete,
    ),
    Task("build-index", "Builds secondary indexes, of other kinds each time.", _build_index),
    Task("validate", "Checks a member's collections and indexes, and fails on damage.", _validate),
    Task("db-hash", "Computes the hash of a member's collections.", _db_hash),
    Task("db-check", "Makes all members compare their collections.", _db_check, since="6.0"),
    Task("fsync", "Makes a member write a checkpoint.", _fsync),
    Task("resize-oplog", "Changes the size of a member's oplog.", _resize_oplog),
    Task("clear-plan-cache", "Discards a member's cached query plans.", _clear_plan_cache),
    Task(
        "kill-sessions", "Interrupts all sessions, which aborts their transactions.", _kill_sessions
    ),
    Task(
        "drop-connections",
        "Closes a member's pooled connections to the other members.",
        _drop_connections,
    ),
    Task(
        "change-stream",
        "Reads the changes of the workload's database for half a second.",
        _change_stream,
    ),
    Task("drop-indexes", "Drops the indexes of `build-index`.", _drop_indexes),
    Task(
        "coll-mod",
        "Changes the collections' validators, which every document satisfies.",
        _coll_mod,
    ),
    Task(
        "copy-collection",
        "Copies a collection with `$out`, and renames the copy.",
        _copy_collection,
    ),
    Task(
        "capped-collection",
        "Writes to an unrelated capped collection, which wraps around.",
        _capped_collection,
    ),
    Task(
        "time-series", "Writes measurements to an unrelated collection.", _time_series, since="5.0"
    ),
    Task(
        "drop-database",
        "Creates an unrelated database with a TTL index, and drops it.",
        _drop_database,
    ),
    Task("split-chunk", "Splits a chunk of two collections.", _split_chunk, needs=(_SHARDS,)),
    Task("merge-chunks", "Merges two chunks of each collection.", _merge_chunks, needs=(_SHARDS,)),
    Task("flush-router", "Discards the router's routing table.", _flush_router, needs=(_SHARDS,)),
    Task(
        "move-chunk",
        "Moves one chunk of two collections to the next shard, whatever the target.",
        _move_chunk,
        needs=(_TWO_SHARDS,),
    ),
)
