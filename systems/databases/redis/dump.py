"""Read all data of a Redis or Valkey server, in a form that is equal on all its replicas.

docs/same-state.md says what counts as data, and what is left out.
"""

from __future__ import annotations

import re
from collections.abc import Callable, Sequence
from hashlib import sha256
from itertools import product
from typing import Any

from msgspec import json

from weaklink.systems.databases.redis.connection import (
    Command,
    execute,
    execute_pipeline,
    pair_fields,
    parse_info,
)

BULK_PREFIX = "bulk:"
# The members of an entry that say when it changes by itself.
EXPIRES = "expires"
FIELDS_EXPIRE = "fields expire"
PRODUCER_IDS = "producer IDs"
PRODUCER_LIMITS = "producer limits"
MAX_TEXT_LENGTH = 500  # A longer string is replaced by its length and a digest.
_ABSENT = -2  # The expiration time of a key or field that does not exist.
_PADDING = re.compile(" {20,}")
# The fields of XINFO STREAM that are data, and their names in an entry. Old versions lack some.
_STREAM_FIELDS = {
    "last-generated-id": "last ID",
    "max-deleted-entry-id": "last deleted ID",
    "entries-added": "entries added",
    "iids-tracked": PRODUCER_IDS,
}
# Some of these change with time alone, which only the workload `same-state` allows for.
_BOOKKEEPING = (
    "last deleted ID",
    "entries added",
    "entries read",
    "consumers",
    PRODUCER_IDS,
    PRODUCER_LIMITS,
)

Entry = dict[str, Any]  # Its first member is named after the key's type, and has the value.


def _convert_stream(reply: Sequence[Any]) -> Entry:
    stream = pair_fields(reply)
    entry = {"stream": stream["entries"]}
    entry |= {name: stream[field] for field, name in _STREAM_FIELDS.items() if field in stream}
    if "idmp-duration" in stream:
        entry[PRODUCER_LIMITS] = [stream["idmp-duration"], stream["idmp-maxsize"]]
    groups = {group["name"]: group for group in map(pair_fields, stream["groups"])}
    readers: dict[str, Callable[[Entry], Any]] = {
        "groups": lambda group: group["last-delivered-id"],
        "pending": lambda group: [[id_, consumer] for id_, consumer, *_ in group["pending"]],
        "consumers": lambda group: [pair_fields(each)["name"] for each in group["consumers"]],
        "entries read": lambda group: group.get("entries-read"),
    }
    for aspect, read in readers.items():
        if groups:
            entry[aspect] = {name: read(group) for name, group in groups.items()}
    return entry


def _convert_sorted_set(reply: Sequence[str]) -> Entry:
    # How a score is printed depends on the encoding, which may change when a server loads the key.
    scores = pair_fields(reply).items()
    return {"zset": [[member, repr(float(score) + 0.0)] for member, score in scores]}


# For each type: the command that reads it, with None for the key, and the conversion of its reply.
_READERS: dict[str, tuple[Command, Callable[[Any], Entry]]] = {
    "string": (("GET", None), lambda reply: {"string": reply}),
    "list": (("LRANGE", None, 0, -1), lambda reply: {"list": reply}),
    "set": (("SMEMBERS", None), lambda reply: {"set": sorted(reply)}),
    "hash": (("HGETALL", None), lambda reply: {"hash": dict(sorted(pair_fields(reply).items()))}),
    "zset": (("ZRANGE", None, 0, -1, "WITHSCORES"), _convert_sorted_set),
    "stream": (("XINFO", "STREAM", None, "FULL", "COUNT", 0), _convert_stream),
    "array": (("ARSCAN", None, 0, 2**64 - 2), lambda reply: {"array": reply}),
}
_MODULE_READER = (("TYPE", None), lambda reply: {reply: "not read"})


async def dump_server(connection: Any, *, with_bookkeeping: bool) -> dict[str, Any]:
    """Return an entry for each key, and for each library of functions.

    The name of a key outside the database 0 has the database's number, as in "k1 in db2". The keys
    of the task `bulk-load` have only a count and a digest. Without `with_bookkeeping`, a stream has
    only what decides which entries it delivers next, and to whom.
    """
    names = ("PEXPIRETIME", "HPEXPIRETIME", "FUNCTION")
    descriptions = await execute(connection, "COMMAND", "INFO", *names)
    known = {name for name, description in zip(names, descriptions, strict=True) if description}

    state: dict[str, Any] = {}
    for database in parse_info(await execute(connection, "INFO", "keyspace")):
        await execute(connection, "SELECT", database.removeprefix("db"))
        suffix = "" if database == "db0" else f" in {database}"
        entries: dict[str, Any] = await _dump_database(connection, known)
        if not with_bookkeeping:
            for entry, name in product(entries.values(), _BOOKKEEPING):
                entry.pop(name, None)
        bulk = {key: entries.pop(key) for key in sorted(entries) if key.startswith(BULK_PREFIX)}
        if bulk:
            entries["bulk data"] = f"{len(bulk)} keys, {_digest(json.encode(bulk))}"
        state |= {key + suffix: _shorten(entry) for key, entry in entries.items()}
    if "FUNCTION" in known:
        for library in map(pair_fields, await execute(connection, "FUNCTION", "LIST", "WITHCODE")):
            entry = {"library": library["library_code"]}
            state[f"library {library['library_name']}"] = _shorten(entry)
    return dict(sorted(state.items()))


async def _dump_database(connection: Any, known_commands: set[str]) -> dict[str, Entry]:
    """Return the entries of the selected database. Keys and fields may expire meanwhile."""
    keys = await execute(connection, "KEYS", "*")
    types = await execute_pipeline(connection, [("TYPE", key) for key in keys])
    readers = {
        key: _READERS.get(kind, _MODULE_READER)
        for key, kind in zip(keys, types, strict=True)
        if kind != "none"
    }
    commands = [
        [key if word is None else word for word in command] for key, (command, _) in readers.items()
    ]
    replies = await execute_pipeline(connection, commands)
    entries = {
        key: convert(reply)
        for (key, (_, convert)), reply in zip(readers.items(), replies, strict=True)
    }

    arrays = [key for key, entry in entries.items() if "array" in entry]
    cursors = await execute_pipeline(connection, [("ARNEXT", key) for key in arrays])
    for key, cursor in zip(arrays, cursors, strict=True):
        entries[key]["next index"] = cursor
    if "HPEXPIRETIME" in known_commands:
        await _add_field_expirations(connection, entries)
    if "PEXPIRETIME" in known_commands:  # Older versions replicate relative times.
        times = await execute_pipeline(connection, [("PEXPIRETIME", key) for key in entries])
        for key, time in zip(list(entries), times, strict=True):
            if time == _ABSENT:
                del entries[key]
            elif time >= 0:
                entries[key][EXPIRES] = time
    # A replica keeps a hash of expired fields until the primary deletes it.
    return {key: entry for key, entry in entries.items() if entry.get("hash") != {}}


async def _add_field_expirations(connection: Any, entries: dict[str, Entry]) -> None:
    hashes = {key: entry["hash"] for key, entry in entries.items() if entry.get("hash")}
    commands = [
        ("HPEXPIRETIME", key, "FIELDS", len(fields), *fields) for key, fields in hashes.items()
    ]
    replies = await execute_pipeline(connection, commands)
    for (key, fields), times in zip(hashes.items(), replies, strict=True):
        for field, time in zip(list(fields), times or [_ABSENT] * len(fields), strict=True):
            if time == _ABSENT:
                del fields[field]
            elif time >= 0:
                entries[key].setdefault(FIELDS_EXPIRE, {})[field] = time


def _shorten(value: Any) -> Any:
    if isinstance(value, str):
        text = _PADDING.sub(lambda match: f"<{len(match[0])} spaces>", value)
        if len(text) > MAX_TEXT_LENGTH:
            return f"<{len(value)} characters, {_digest(value.encode())}>"
        return text
    if isinstance(value, list):
        return [_shorten(item) for item in value]
    if isinstance(value, dict):
        return {_shorten(name): _shorten(item) for name, item in value.items()}
    return value


def _digest(data: bytes) -> str:
    return sha256(data).hexdigest()[:16]
