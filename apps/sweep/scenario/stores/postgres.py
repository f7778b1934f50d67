"""Read all databases of a PostgreSQL server.

The server's transaction snapshot changes whenever a writing transaction ends. Only then are the
tables scanned, on the server, for a checksum of their row versions.
"""

from __future__ import annotations

import json
from collections.abc import Sequence
from typing import Any

import asyncpg

from weaklink.apps.sweep.scenario.stores.tables import (
    EMPTY_TABLE,
    MAX_TABLE_BYTES,
    MAX_TABLE_ROWS,
    StoreAccessError,
    StoreTables,
    TableContents,
    TableFilter,
    TableId,
    count_rows,
)
from weaklink.systems.databases.sql.postgres.client import connection_defaults

_TABLES_PER_QUERY = 200
_BEGIN = """
begin isolation level repeatable read read only;
set local lock_timeout = '20ms'; set local statement_timeout = '10s'; set local timezone = 'UTC';
set local max_parallel_workers_per_gather = 0; select set_config('jit', 'off', true)
where current_setting('jit', true) is not null
"""
_LIST_DATABASES = """
select datname, datname = current_database(), has_database_privilege(oid, 'connect')
from pg_database where datallowconn and not datistemplate order by 1
"""
_LIST_TABLES = """
select concat(nullif(nspname, 'public') || '.', relname) as name,
  concat(case relkind when 'r' then 'only ' end, format('%I.%I', nspname, relname)) as source,
  concat(c.oid, ' ', c.xmin) as definition,
  has_schema_privilege(n.oid, 'usage') and has_table_privilege(c.oid, 'select')
    and not row_security_active(c.oid) as is_readable,
  c.oid
from pg_class c join pg_namespace n on n.oid = relnamespace
where relkind in ('r', 'p') and not relispartition and nspname !~ '^(pg_|information_schema$)'
order by 1
"""
_LIST_KEY_COLUMNS = """
select attname from pg_attribute, (
  select indkey from pg_index
  where indrelid = $1 and indisunique and indpred is null and indexprs is null
  order by indisprimary desc, indexrelid limit 1
) i where attrelid = $1 and attnum = any(indkey) order by attnum
"""
_CHECKSUM = f"""
select {{index}}, count(*), sum(hashtext(version)) from (
  select concat(tableoid, ctid, xmin) as version from {{source}} limit {MAX_TABLE_ROWS + 1}
) t
"""
_FETCH_ROWS = f"""
select case when sum(octet_length(data)) over () <= {MAX_TABLE_BYTES} then data end
from (select row_to_json(t.*)::text as data from {{source}} t offset 0) t
"""
_ADVANCE_SEQUENCES = """
do $$ declare target oid; begin
  set local lock_timeout = '1s';
  for target in select oid from pg_class where relkind = 'S' loop
    begin
      perform nextval(target) from generate_series(1, {count});
    exception when others then null;  -- It is forbidden, locked or exhausted.
    end;
  end loop;
end $$
"""


class PostgresReader:
    """The `StoreReader` of PostgreSQL. A row is encoded as JSON."""

    def __init__(self, url: str, is_ignored: TableFilter) -> None:
        self.problems: set[str] = set()
        self._url = url
        self._is_ignored = is_ignored
        self._connections: dict[str, Any] = {}  # By database. That of the URL is "".
        self._initial_databases: Sequence[str] = ()
        self._tables: StoreTables = {}
        self._version = ""

    async def read(self) -> StoreTables:
        main = await self._connect("")
        version = await main.fetchval("select txid_current_snapshot()::text")
        if version != self._version:
            databases = await self._list_databases(main)
            tables: dict[TableId, TableContents] = {}
            self._initial_databases = self._initial_databases or databases
            for database in databases:
                tables |= await self._read_database(database)
                if database not in self._initial_databases:  # It would block DROP DATABASE.
                    await self._connections.pop(database).close()
            self._tables = tables
            self._version = version
        return self._tables

    async def advance_sequences(self, count: int) -> None:
        for database in await self._list_databases(await self._connect("")):
            connection = await self._connect(database)
            await connection.execute(_ADVANCE_SEQUENCES.format(count=count))
            if database not in self._initial_databases:
                await self._connections.pop(database).close()

    async def _connect(self, database: str) -> Any:
        if database not in self._connections:
            options = connection_defaults(self._url) | ({"database": database} if database else {})
            try:
                self._connections[database] = await asyncpg.connect(
                    self._url,
                    max_cacheable_statement_size=0,
                    max_cached_statement_lifetime=0,
                    **options,
                )
            except asyncpg.InvalidAuthorizationSpecificationError as error:
                raise StoreAccessError(str(error)) from error
            except asyncpg.InvalidCatalogNameError as error:
                if database:  # It has been dropped since it was listed.
                    raise error from None
                raise StoreAccessError(str(error)) from None
        return self._connections[database]

    async def _list_databases(self, connection: Any) -> list[str]:
        names = []
        for name, is_current, is_readable in await connection.fetch(_LIST_DATABASES):
            if is_readable:
                names.append("" if is_current else name)
            elif not self._is_ignored(f"{name}.*"):
                self.problems.add(f"the user in its `url` may not connect to the database {name}")
        return names

    async def _read_database(self, database: str) -> StoreTables:
        connection = await self._connect(database)
        await connection.execute(_BEGIN)
        entries = {}
        for entry in await connection.fetch(_LIST_TABLES):
            name = f"{database}.{entry['name']}" if database else entry["name"]
            if self._is_ignored(name):
                continue
            if entry["is_readable"]:
                entries[TableId(name, database)] = entry
            else:
                self.problems.add(f"the user in its `url` may not read all of {name}")

        checksums = await _fetch_checksums(
            connection, [entry["source"] for entry in entries.values()]
        )
        tables = {
            table: await self._read_table(connection, table, entry, *checksum)
            for (table, entry), checksum in zip(entries.items(), checksums, strict=True)
        }
        await connection.execute("rollback")
        return tables

    async def _read_table(
        self, connection: Any, table: TableId, entry: Any, count: int, checksum: int
    ) -> TableContents:
        if not count:
            return EMPTY_TABLE
        if count > MAX_TABLE_ROWS:
            count = await connection.fetchval(f"select count(*) from {entry['source']}")
            return TableContents(count, None)

        previous = self._tables.get(table, EMPTY_TABLE)
        version = entry["definition"], count, checksum
        if self._version and previous.version == version:  # A crash can reuse transaction IDs.
            return previous
        if previous.rows is None:
            return TableContents(count, None)

        records = await connection.fetch(_FETCH_ROWS.format(source=entry["source"]))
        rows = [data for (data,) in records]
        if None in rows:  # The table exceeds MAX_TABLE_BYTES.
            return TableContents(count, None)
        keys = tuple(name for (name,) in await connection.fetch(_LIST_KEY_COLUMNS, entry["oid"]))
        return TableContents(count, count_rows(rows, previous), json.loads, keys, version)

    async def close(self) -> None:
        self._version = ""
        while self._connections:
            _, connection = self._connections.popitem()
            connection.terminate()


async def _fetch_checksums(connection: Any, sources: Sequence[str]) -> list[tuple[int, int]]:
    queries = [_CHECKSUM.format(index=index, source=source) for index, source in enumerate(sources)]
    rows = []
    for start in range(0, len(queries), _TABLES_PER_QUERY):
        rows += await connection.fetch("union all".join(queries[start : start + _TABLES_PER_QUERY]))
    return [(count, checksum) for _, count, checksum in sorted(map(tuple, rows))]
