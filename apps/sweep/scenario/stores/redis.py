"""Read the Redis keys that a plan names, from all databases of a server, in one script."""

from __future__ import annotations

import json
import re
from collections.abc import Iterator, Sequence
from typing import Any
from urllib.parse import unquote, urlsplit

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
from weaklink.harness.base.secret_names import is_secret_field
from weaklink.harness.clients.outcome import DefiniteFailureError, IndeterminateError
from weaklink.harness.clients.redis import RedisClientFactory, RedisTemplateClient
from weaklink.harness.interfaces.node_address import NodeAddress

_VERSION_FIELDS = re.compile(
    r"(?m)^(?:run_id|rdb_changes_since_last_save|rdb_last_save_time|rdb_saves|expired_\w*keys"
    r"|evicted_keys|db\d+):[\w=]+"
)
_NUMBER = re.compile(r"-?(0|[1-9]\d{0,18})(\.\d+)?")
_KEY_COLUMNS = ("name", "secret_name", "member", "secret_member")
# For each pattern, returns the number of rows, and [key, type, data] for each key unless too large.
_SCRIPT = """
local commands = {
  string = {'EXISTS', 'GET'}, hash = {'HLEN', 'HGETALL'}, set = {'SCARD', 'SMEMBERS'},
  list = {'LLEN', 'LRANGE', 0, -1}, zset = {'ZCARD', 'ZRANGE', 0, -1, 'WITHSCORES'},
  stream = {'XLEN', 'XRANGE', '-', '+'}, ['ReJSON-RL'] = {'EXISTS', 'JSON.GET'}}
local tables = {}
for index = 4, #ARGV do
  local count, size, keys = 0, 0, {}
  for database in string.gmatch(ARGV[3], '%d+') do
    redis.call('SELECT', database)
    for _, key in ipairs(redis.call('KEYS', ARGV[index])) do
      local kind = redis.call('TYPE', key).ok
      local command = commands[kind] or {'EXISTS', 'DUMP'}
      count = count + redis.call(command[1], key)
      if count > tonumber(ARGV[1]) or size > tonumber(ARGV[2]) then keys = false end
      if keys then
        local data = redis.call(command[2], key, unpack(command, 3))
        size = size + #cmsgpack.pack(data)
        keys[#keys + 1] = {key, kind, data}
      end
    end
  end
  tables[#tables + 1] = {count, size <= tonumber(ARGV[2]) and keys}
end
return tables
"""
_LASTING_KEYS_SCRIPT = """
local digests = {}
for database in string.gmatch(ARGV[1], '%d+') do
  redis.call('SELECT', database)
  for _, key in ipairs(redis.call('KEYS', '*')) do
    if redis.call('TTL', key) == -1 then
      digests[#digests + 1] = redis.sha1hex(key .. redis.call('DUMP', key))
    end
  end
end
table.sort(digests)
return redis.sha1hex(table.concat(digests))
"""


class RedisReader:
    """The `StoreReader` of Redis and Valkey. A row is encoded as a tuple of (column, text).

    Attributes:
        unmatched: The patterns that no key has matched so far.
    """

    def __init__(self, url: str, patterns: Sequence[str], is_ignored: TableFilter) -> None:
        self.problems: set[str] = set()
        parts = urlsplit(url)
        self._login = [unquote(part) for part in (parts.username, parts.password) if part]
        node = NodeAddress("", parts.hostname or "", {"client": parts.port or 6379})
        self._client = RedisTemplateClient(RedisClientFactory({}), node)
        self._patterns = [pattern for pattern in patterns if not is_ignored(pattern)]
        self.unmatched = set(self._patterns)
        self._version: list[str] = []
        self._tables: StoreTables = {}

    async def read(self) -> StoreTables:
        info = await self._execute("INFO")
        if (version := _VERSION_FIELDS.findall(info)) != self._version:
            arguments = MAX_TABLE_ROWS, MAX_TABLE_BYTES, _list_databases(info), *self._patterns
            replies = await self._execute("EVAL", _SCRIPT, 0, *arguments)
            self._tables = {
                TableId(pattern): self._make_table(pattern, *reply)
                for pattern, reply in zip(self._patterns, replies, strict=True)
            }
            self._version = version
        return self._tables

    async def hash_lasting_keys(self) -> str | None:
        """Return a digest of all keys without an expiry and their values, or None on an error."""
        try:
            databases = _list_databases(await self._execute("INFO", "keyspace"))
            return str(await self._execute("EVAL", _LASTING_KEYS_SCRIPT, 0, databases))
        except (OSError, StoreAccessError):
            return None

    async def is_durable(self) -> bool:
        """Return whether the server confirms that it syncs each write before acknowledging it."""
        try:
            reply = await self._execute("CONFIG", "GET", "append*")
        except (OSError, StoreAccessError):
            return False
        settings = dict(_pair(reply))
        return (settings.get("appendonly"), settings.get("appendfsync")) == ("yes", "always")

    async def _execute(self, *command: object) -> Any:
        try:
            return (await self._client.execute(command))[1]
        except (DefiniteFailureError, IndeterminateError) as error:
            message = str(error.args[1])
            if message.startswith("NOAUTH") and self._login:
                await self._execute("AUTH", *self._login)
                return (await self._client.execute(command))[1]
            if message.startswith(("NOAUTH", "WRONGPASS", "NOPERM")):
                raise StoreAccessError(message) from error
            raise ConnectionError(message) from error

    def _make_table(self, pattern: str, count: int, keys: list[Any] | None) -> TableContents:
        if count:
            self.unmatched.discard(pattern)
        if keys is None:
            return TableContents(count, None)
        previous = self._tables.get(TableId(pattern), EMPTY_TABLE)
        rows = count_rows([row for entry in keys for row in _list_rows(*entry)], previous)
        if dict(rows) == previous.rows:
            return previous
        return TableContents(count, rows, _decode, _KEY_COLUMNS)

    async def close(self) -> None:
        self._version = []
        await self._client.close()


def _list_databases(info: str) -> str:
    return " ".join(re.findall(r"(?m)^db(\d+):", info))


def _list_rows(key: str, kind: str, data: Any) -> Iterator[tuple[tuple[str, str], ...]]:
    name = ("name", key)
    if kind in ("list", "set"):
        yield from ((name, ("member", member)) for member in data)
    elif kind in ("hash", "zset"):
        yield from ((name, ("member", member), ("value", value)) for member, value in _pair(data))
    elif kind == "stream":
        for entry, fields in data:
            yield name, ("member", entry), ("value", json.dumps(dict(_pair(fields))))
    else:
        yield name, ("value", data)


def _pair(items: Sequence[str]) -> Iterator[tuple[str, str]]:
    return zip(items[::2], items[1::2], strict=True)


def _decode(row: Sequence[tuple[str, str]]) -> RowFields:
    """Return a row's columns, with names that mark the credentials in keys like `session:ID`."""
    texts = dict(row)
    key_parts = re.split(r"[\W_]", texts["name"]) + texts["name"].split(":")
    has_secret_key = any(map(is_secret_field, key_parts))
    has_secret_member = is_secret_field(texts.get("member", ""))

    fields = {}
    for column, text in row:
        is_secret = has_secret_key or (has_secret_member and column == "value")
        name = f"secret_{column}" if is_secret else column
        fields[name] = json.loads(text) if _NUMBER.fullmatch(text) else text
    return fields
