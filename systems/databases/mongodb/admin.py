"""Administrative commands for MongoDB 4.2 and later.

Each command uses a separate connection. A driver would need several more for each probe, or
monitors that outlive the call. Every setup step may be repeated after a failure.
"""

from __future__ import annotations

import asyncio
import math
import struct
from collections.abc import Collection, Mapping, Sequence
from contextlib import closing, suppress
from enum import IntEnum
from itertools import count
from typing import Any

from msgspec import Struct

from weaklink.harness.interfaces.node_address import NodeAddress

Document = dict[str, Any]
DATABASE = "weaklink"
CONFIG_SET = "config"  # The replica set of a sharded cluster's config server.
# The options with which a command reads a member's own copy.
LOCAL_READ = {"readConcern": {"level": "local"}, "$readPreference": {"mode": "primaryPreferred"}}

# The length, request ID, ID of the answered request, opcode, flags and kind of the only section.
_HEADER = struct.Struct("<5IB")
_OP_MSG = 2013
_PROBE_TIMEOUT_S = 2.0
_MAJORITY = {"w": "majority"}


class ServerCode(IntEnum):
    """MongoDB's error codes."""

    ALREADY_INITIALIZED = 23
    NAMESPACE_NOT_FOUND = 26
    INDEX_NOT_FOUND = 27
    NAMESPACE_EXISTS = 48
    WRITE_CONFLICT = 112
    NOT_WRITABLE_PRIMARY = 10107
    DUPLICATE_KEY = 11000


class CollectionSpec(Struct, frozen=True):
    """A collection of the workloads, with its options for `create` and for `createIndexes`."""

    name: str
    options: Mapping[str, Any] = {}
    indexes: Sequence[Document] = ()


class MongoCommandError(Exception):
    """A server answered with an error, or the cluster is not in a state to receive the command."""


def encode_command(command: Document, database: str = "admin") -> bytes:
    """Return a command as a message of the wire protocol."""
    import bson

    body = bson.encode({**command, "$db": database})
    return _HEADER.pack(_HEADER.size + len(body), 1, 0, _OP_MSG, 0, 0) + body


async def run_command(
    node: NodeAddress, command: Document, database: str = "admin", *, ignore: Collection[int] = ()
) -> Document:
    """Send a command to `node`, and return the reply.

    Raises:
        MongoCommandError: If the reply has an error whose code is not in `ignore`.
        OSError, EOFError: If the connection fails.
    """
    import bson

    reader, writer = await asyncio.open_connection(node.address, node.ports["client"])
    with closing(writer):
        writer.write(encode_command(command, database))
        size, *_ = _HEADER.unpack(await reader.readexactly(_HEADER.size))
        reply: Document = bson.decode(await reader.readexactly(size - _HEADER.size))
    is_accepted = reply["ok"] or reply.get("code") in ignore
    errors = [*reply.get("writeErrors", ()), reply.get("writeConcernError")]
    if error := errors[0] if is_accepted else reply:
        raise MongoCommandError(f"{next(iter(command))} failed on {node.name}: {error['errmsg']}")
    return reply


async def fetch_documents(
    node: NodeAddress, collection: str, database: str = DATABASE
) -> list[Document]:
    """Return a member's own copy of a collection, or a router's view of it."""
    find = {"find": collection, **LOCAL_READ}
    cursor = (await run_command(node, find, database))["cursor"]
    documents = list(cursor["firstBatch"])
    while cursor["id"]:
        get_more = {"getMore": cursor["id"], "collection": collection}
        cursor = (await run_command(node, get_more, database))["cursor"]
        documents += cursor["nextBatch"]
    return documents


async def is_serving(node: NodeAddress) -> bool:
    """Return whether `node` is a primary, a secondary or a router."""
    status = await run_command(node, {"isMaster": 1})
    return bool(status["ismaster"] or status["secondary"])


async def find_primary(members: Sequence[NodeAddress]) -> NodeAddress:
    """Return the member that is the primary in the latest term, or raise MongoCommandError."""
    by_election: dict[Any, NodeAddress] = {}

    async def probe(member: NodeAddress) -> None:
        with suppress(MongoCommandError, OSError, EOFError):
            async with asyncio.timeout(_PROBE_TIMEOUT_S):
                status = await run_command(member, {"isMaster": 1})
            if status["ismaster"]:
                by_election[status["electionId"]] = member

    await asyncio.gather(*map(probe, members))
    if not by_election:
        raise MongoCommandError(f"no primary among {', '.join(node.name for node in members)}")
    return by_election[max(by_election)]


def format_host(node: NodeAddress) -> str:
    """Return the "address:port" by which the other nodes know `node`."""
    return node.to_advertised().endpoint("client")


def format_seed_list(name: str, members: Sequence[NodeAddress]) -> str:
    """Return a replica set's name and hosts in the form that routers expect."""
    return f"{name}/{','.join(map(format_host, members))}"


def make_initiate_command(
    name: str, members: Sequence[NodeAddress], settings: Mapping[str, Any]
) -> Document:
    """Return the command that creates the replica set `name`."""
    hosts = [{"_id": index, "host": format_host(node)} for index, node in enumerate(members)]
    config = {"_id": name, "configsvr": name == CONFIG_SET, "members": hosts, "settings": settings}
    return {"replSetInitiate": config}


async def form_replica_sets(
    replica_sets: Mapping[str, Sequence[NodeAddress]], settings: Mapping[str, Any]
) -> None:
    """Initiate replica sets. Raise MongoCommandError until each has a primary and all members."""
    for name, members in replica_sets.items():
        if "setName" not in await run_command(members[0], {"isMaster": 1}):
            command = make_initiate_command(name, members, settings)
            await run_command(members[0], command, ignore=[ServerCode.ALREADY_INITIALIZED])
    for members in replica_sets.values():
        for member in members:
            if not await is_serving(member):
                raise MongoCommandError(f"{member.name} is neither a primary nor a secondary")
        await find_primary(members)


async def create_collections(primary: NodeAddress, collections: Sequence[CollectionSpec]) -> None:
    """Create the workloads' collections, which a transaction cannot do before MongoDB 4.4."""
    for collection in collections:
        await _create_collection(primary, collection)
        await _create_indexes(primary, collection)


async def shard_collections(
    router: NodeAddress,
    shards: Mapping[str, Sequence[NodeAddress]],
    collections: Sequence[CollectionSpec],
) -> None:
    """Add the shards, and distribute the workloads' collections over them by a hash of `_id`."""
    for name, members in shards.items():
        await run_command(router, {"addShard": format_seed_list(name, members)})
    await run_command(router, {"enableSharding": DATABASE})
    for collection in collections:
        if collection.options:
            await _create_collection(router, collection)
        command = {"shardCollection": f"{DATABASE}.{collection.name}", "key": {"_id": "hashed"}}
        await run_command(router, command)
        await _create_indexes(router, collection)
        # Otherwise the first transactions abort, while each shard loads the routing table.
        await fetch_documents(router, collection.name)


async def _create_collection(node: NodeAddress, collection: CollectionSpec) -> None:
    command = {"create": collection.name, **collection.options, "writeConcern": _MAJORITY}
    await run_command(node, command, DATABASE, ignore=[ServerCode.NAMESPACE_EXISTS])


async def _create_indexes(node: NodeAddress, collection: CollectionSpec) -> None:
    if collection.indexes:
        command = {"createIndexes": collection.name, "indexes": collection.indexes}
        await run_command(node, {**command, "writeConcern": _MAJORITY}, DATABASE)


async def fetch_config(member: NodeAddress) -> Document:
    """Return the replica set's configuration, as `member` knows it."""
    config: Document = (await run_command(member, {"replSetGetConfig": 1}))["config"]
    return config


def has_member(config: Document, node: NodeAddress) -> bool:
    """Return whether a replica set's configuration lists `node`."""
    return any(member["host"] == format_host(node) for member in config["members"])


async def add_member(primary: NodeAddress, node: NodeAddress) -> None:
    """Add a running server to the replica set, which then copies the data to it."""
    config = await fetch_config(primary)
    if has_member(config, node):
        return
    used_ids = {member["_id"] for member in config["members"]}
    member_id = next(number for number in count() if number not in used_ids)
    members = [*config["members"], {"_id": member_id, "host": format_host(node)}]
    await _reconfigure(primary, config, members)


async def remove_member(primary: NodeAddress, node: NodeAddress) -> None:
    """Remove a secondary. For the primary, step down and raise MongoCommandError."""
    if primary.name == node.name:
        await step_down(primary)
        raise MongoCommandError(f"{node.name} was the primary, which cannot remove itself")
    config = await fetch_config(primary)
    members = [member for member in config["members"] if member["host"] != format_host(node)]
    await _reconfigure(primary, config, members)


async def _reconfigure(primary: NodeAddress, config: Document, members: list[Document]) -> None:
    if members != config["members"]:
        changed = {**config, "members": members, "version": config["version"] + 1}
        await run_command(primary, {"replSetReconfig": changed})


async def step_down(primary: NodeAddress) -> None:
    """Make the primary hand over to a secondary that has caught up, and not stand for 5 s."""
    await run_command(primary, {"replSetStepDown": 5, "secondaryCatchUpPeriodSecs": 4})


async def fetch_chunks(
    router: NodeAddress, collections: Collection[str]
) -> dict[str, list[Document]]:
    """Return the chunks of some of the workloads' collections in order, by their namespaces."""
    chunks = sorted(await fetch_documents(router, "chunks", "config"), key=_get_lower_bound)
    by_namespace = {}
    for collection in await fetch_documents(router, "collections", "config"):
        namespace = collection["_id"]
        if namespace.removeprefix(f"{DATABASE}.") in collections:
            # Since MongoDB 5.0, a chunk has its collection's UUID instead of its name.
            names = (namespace, collection["uuid"])
            by_namespace[namespace] = [
                chunk for chunk in chunks if (chunk.get("ns") or chunk["uuid"]) in names
            ]
    return by_namespace


def _get_lower_bound(chunk: Document) -> float:
    bound = chunk["min"]["_id"]
    return bound if isinstance(bound, int) else -math.inf  # The first chunk begins at MinKey.
