"""Read all databases of a MongoDB server.

The command `top` counts the finished writes to each collection. A standalone server has no
snapshot reads, so changed collections are read again if a write has finished meanwhile.
"""

from __future__ import annotations

from collections.abc import AsyncIterator, Mapping
from typing import Any
from urllib.parse import unquote, urlsplit

import bson
from bson.codec_options import CodecOptions, DatetimeConversion
from bson.raw_bson import RawBSONDocument
from pymongo import AsyncMongoClient
from pymongo.errors import OperationFailure

from weaklink.apps.sweep.scenario.stores.tables import (
    EMPTY_TABLE,
    MAX_TABLE_BYTES,
    MAX_TABLE_ROWS,
    RowFields,
    StoreAccessError,
    StoreTables,
    TableContents,
    TableFilter,
    TableId,
    count_rows,
)

_SYSTEM_DATABASES = ("admin", "config", "local")
_ACCESS_ERRORS = (13, 18)  # Unauthorized and AuthenticationFailed.
_READ_ATTEMPTS = 4
_CONNECT_TIMEOUT_MS = 1000
_SMALL_STATUS = {
    "serverStatus": 1,
    **dict.fromkeys(("wiredTiger", "tcmalloc", "locks", "network"), 0),
    "metrics": dict.fromkeys(("commands", "operatorCounters", "aggStageCounters", "query"), False),
}
_DECODING: CodecOptions[dict[str, Any]] = CodecOptions(
    tz_aware=True,
    datetime_conversion=DatetimeConversion.DATETIME_AUTO,
    unicode_decode_error_handler="replace",
)


class MongoReader:
    """The `StoreReader` of MongoDB. A row is encoded as BSON."""

    def __init__(self, url: str, is_ignored: TableFilter) -> None:
        self.problems: set[str] = set()
        self._url = url
        self._is_ignored = is_ignored
        self._prefix = f"{unquote(urlsplit(url).path[1:])}."
        self._client: Any = None
        self._versions: Mapping[str, object] | None = None  # By namespace.
        self._tables: StoreTables = {}

    async def read(self) -> StoreTables:
        if self._client is None:
            self._client = AsyncMongoClient(
                self._url,
                document_class=RawBSONDocument,
                directConnection=True,
                serverSelectionTimeoutMS=_CONNECT_TIMEOUT_MS,
            )
        try:
            for _ in range(_READ_ATTEMPTS):
                versions = await self._read_versions()
                if versions == self._versions:
                    break
                self._tables = await self._read_tables(versions)
                self._versions = versions
        except OperationFailure as error:
            if error.code in _ACCESS_ERRORS:
                raise StoreAccessError("the user in its `url` is not an administrator") from error
            raise
        return self._tables

    async def _read_versions(self) -> Mapping[str, object]:
        """Return a value for each collection that changes whenever its documents may have."""
        status = await self._client.admin.command(_SMALL_STATUS)
        usage = (await self._client.admin.command("top"))["totals"]
        # `top` attributes neither a commit nor an expiry to a collection.
        commits = status.get("transactions", {}).get("totalCommitted")
        expiries = status["metrics"]["ttl"]["deletedDocuments"]
        process = status.get("repl", {}).get("topologyVersion") or status["pid"]
        return {
            namespace: (process, commits, expiries, uuid, _count_writes(usage.get(namespace)))
            async for namespace, uuid in self._list_collections()
            if not self._is_ignored(namespace.removeprefix(self._prefix))
        }

    async def _list_collections(self) -> AsyncIterator[tuple[str, object]]:
        """Yield each namespace with its UUID, which reveals a replacement by a rename."""
        databases = set(await self._client.list_database_names())
        for database in sorted(databases - set(_SYSTEM_DATABASES)):
            async for entry in await self._client[database].list_collections():
                if entry["type"] != "view" and not entry["name"].startswith("system."):
                    yield f"{database}.{entry['name']}", entry["info"].get("uuid")

    async def _read_tables(self, versions: Mapping[str, object]) -> StoreTables:
        tables = {}
        for namespace, version in versions.items():
            table = TableId(namespace.removeprefix(self._prefix))
            previous = self._tables.get(table, EMPTY_TABLE)
            if self._versions is None or self._versions.get(namespace) != version:
                database, _, name = namespace.partition(".")
                tables[table] = await _read_collection(self._client[database][name], previous)
            else:
                tables[table] = previous
        return tables

    async def close(self) -> None:
        client = self._client
        self._client = None
        self._versions = None
        if client is not None:
            await client.close()


def _count_writes(usage: Any) -> int:
    return int(usage["writeLock"]["count"]) if usage else 0


async def _read_collection(collection: Any, previous: TableContents) -> TableContents:
    was_too_large = previous.rows is None
    rows = None if was_too_large else await _fetch_documents(collection)
    if rows is None:
        return TableContents(await collection.count_documents({}), None)
    return TableContents(len(rows), count_rows(rows, previous), _decode, ("_id",))


async def _fetch_documents(collection: Any) -> list[bytes] | None:
    rows = []
    size = 0
    async with collection.find() as cursor:
        async for document in cursor:
            rows.append(bytes(document.raw))
            size += len(rows[-1])
            if size > MAX_TABLE_BYTES or len(rows) > MAX_TABLE_ROWS:
                return None
    return rows


def _decode(data: bytes) -> RowFields:
    return {name: _simplify(value) for name, value in bson.decode(data, _DECODING).items()}


def _simplify(value: Any) -> Any:
    match value:
        case dict():
            return {name: _simplify(member) for name, member in value.items()}
        case list():
            return list(map(_simplify, value))
        case bson.Decimal128():
            return value.to_decimal()
        case bson.Int64():
            return int(value)
        case bson.Timestamp():
            return value.as_datetime()
    return value
