"""Read all data of a Redis or Valkey server, in a form that is equal on all its replicas."""

from __future__ import annotations

import re
from collections.abc import Sequence
from hashlib import sha256
from typing import Any

from msgspec import json

from weaklink.systems.databases.redis.connection import (
    execute,
    execute_pipeline,
    pair_fields,
    parse_info,
)

BULK_PREFIX = "bulk:"
_MAX_COUNT = 100_000_000
# The command that reads each data type, and its arguments after the key.
_READ_COMMANDS: dict[str, Sequence[Any]] = {
    "string": ("GET",),
    "set": ("SMEMBERS",),
    "hash": ("HGETALL",),
    "list": ("LRANGE", 0, -1),
    "zset": ("ZRANGE", 0, -1, "WITHSCORES"),
    "stream": ("XRANGE", "-", "+"),
    "array": ("ARSCAN", 0, _MAX_COUNT),
}
_PADDING = re.compile(" {20,}")


async def dump_server(connection: Any) -> dict[str, Any]:
    """Return each key's value, with its expiration times and consumer groups, and the functions.

    The name of a key outside the database 0 has the database's number, as in "k1 in db2". The keys
    of the task `bulk-load` have only a count and a digest.
    """
    names = ("PEXPIRETIME", "HPEXPIRETIME", "FUNCTION")
    descriptions = await execute(connection, "COMMAND", "INFO", *names)
    known = {name for name, description in zip(names, descriptions, strict=True) if description}

    state: dict[str, Any] = {}
    for database in parse_info(await execute(connection, "INFO", "keyspace")):
        await execute(connection, "SELECT", database.removeprefix("db"))
        suffix = "" if database == "db0" else f" in {database}"
        values = await _dump_database(connection, known)
        bulk = {key: values.pop(key) for key in sorted(values) if key.startswith(BULK_PREFIX)}
        if bulk:
            values["bulk data"] = f"{len(bulk)} keys, {sha256(json.encode(bulk)).hexdigest()[:16]}"
        state |= {key + suffix: _shorten_padding(value) for key, value in values.items()}
    if "FUNCTION" in known and (reply := await execute(connection, "FUNCTION", "LIST")):
        state["functions"] = sorted(pair_fields(library)["library_name"] for library in reply)
    return dict(sorted(state.items()))


async def _dump_database(connection: Any, known_commands: set[str]) -> dict[str, Any]:
    keys = await execute(connection, "KEYS", "*")
    types = await execute_pipeline(connection, [("TYPE", key) for key in keys])
    existing = {key: kind for key, kind in zip(keys, types, strict=True) if kind != "none"}
    commands = []
    for key, kind in existing.items():
        name, *arguments = _READ_COMMANDS.get(kind, ("TYPE",))
        commands.append((name, key, *arguments))
    replies = await execute_pipeline(connection, commands)

    values: dict[str, Any] = {}
    for (key, kind), reply in zip(existing.items(), replies, strict=True):
        if kind == "set":
            values[key] = sorted(reply)
        elif kind == "stream":
            values[key] = {"entries": reply, "groups": await _dump_groups(connection, key)}
        elif kind != "hash":
            values[key] = reply
        elif reply:  # A replica keeps a hash of expired fields until the primary deletes it.
            values[key] = await _dump_hash(connection, key, reply, known_commands)

    if "PEXPIRETIME" in known_commands:  # Older versions replicate relative times.
        times = await execute_pipeline(connection, [("PEXPIRETIME", key) for key in values])
        for key, time in zip(list(values), times, strict=True):
            if time >= 0:
                values[key] = {"value": values[key], "expires": time}
    return values


async def _dump_hash(
    connection: Any, key: str, reply: Sequence[str], known_commands: set[str]
) -> dict[str, Any]:
    fields = dict(sorted(pair_fields(reply).items()))
    if "HPEXPIRETIME" in known_commands:
        times = await execute(connection, "HPEXPIRETIME", key, "FIELDS", len(fields), *fields)
        for field, time in zip(list(fields), times, strict=True):
            if time >= 0:
                fields[field] = {"value": fields[field], "expires": time}
    return fields


async def _dump_groups(connection: Any, key: str) -> dict[str, Any]:
    """Return what decides which entries each consumer group delivers next, and to whom."""
    groups = {}
    for group in map(pair_fields, await execute(connection, "XINFO", "GROUPS", key)):
        pending = await execute(connection, "XPENDING", key, group["name"], "-", "+", _MAX_COUNT)
        groups[group["name"]] = {
            "last delivered": group["last-delivered-id"],
            "pending": [[entry, consumer] for entry, consumer, *_ in pending],
        }
    return groups


def _shorten_padding(value: Any) -> Any:
    if isinstance(value, str):
        return _PADDING.sub(lambda match: f"<{len(match[0])} spaces>", value)
    if isinstance(value, list):
        return [_shorten_padding(item) for item in value]
    if isinstance(value, dict):
        return {_shorten_padding(name): _shorten_padding(item) for name, item in value.items()}
    return value
