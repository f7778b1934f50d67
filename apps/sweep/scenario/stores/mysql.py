"""Read all databases of a MySQL or MariaDB server.

The server counts each statement when it starts. So the data is unchanged if other sessions have
started only reads since a moment at which none of their statements was running.
"""

from __future__ import annotations

import re
from collections import Counter, defaultdict
from collections.abc import Mapping, Sequence
from contextlib import suppress
from urllib.parse import unquote, urlsplit

from asyncmy.errors import MySQLError
from msgspec import Struct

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
    name_columns,
    quote_identifier,
)
from weaklink.harness.interfaces.node_address import NodeAddress
from weaklink.systems.databases.sql.mysql.client import MySqlSession
from weaklink.systems.databases.sql.session import SqlStatementError

_LOGIN_ERRORS = (1044, 1045, 1049, 1130, 1698)
_PRIVILEGE_ERRORS = (1044, 1142)
_UNKNOWN_NAME_ERRORS = (1049, 1146)
_LIMITED_LOGIN = (
    "the server may hide tables from its login, which lacks `SELECT ON *.*`; grant that, or give "
    "the service a login as root"
)
_SCHEMA_COUNTER = re.compile("Com_(create|alter|drop|rename)")
_SESSION_SETTINGS = (
    "set session transaction isolation level repeatable read",
    "set session lock_wait_timeout = 1, time_zone = '+00:00'",  # MySQL's minimum is 1 s.
)
_SHOW_COUNTERS = """
show {} status where value <> '0' and variable_name regexp '^(Com_|wsrep_last_committed)'
  and variable_name not regexp '^Com_(select|show|admin|stmt)'
"""
_COUNT_RUNNING = """
select count(*) from information_schema.processlist where id <> connection_id() and info is not null
"""
_IN_USER_SCHEMA = "table_schema not in ('mysql', 'sys', 'information_schema', 'performance_schema')"
_LIST_TABLES = f"""
select table_schema, table_name from information_schema.tables
where {_IN_USER_SCHEMA} and table_type in ('BASE TABLE', 'SYSTEM VERSIONED') order by 1, 2
"""
_LIST_COLUMNS = f"""
select table_schema, table_name, column_name, column_key from information_schema.columns
where {_IN_USER_SCHEMA} order by ordinal_position
"""
_LIST_SEQUENCES = f"""
select table_schema, table_name, auto_increment from information_schema.tables
where {_IN_USER_SCHEMA} and (auto_increment is not null or table_type = 'SEQUENCE')
"""


class _Definition(Struct, frozen=True):
    source: str
    columns: tuple[str, ...]
    key_columns: tuple[str, ...]

    def make_checksum_query(self, index: int) -> str:
        """Return a query for `index`, and the table's row count, size in bytes and checksum."""
        values = [f"cast({_quote(column)} as binary)" for column in self.columns]
        checksums = ", ".join(f"ifnull(crc32({value}), '')" for value in values)
        size = " + ".join(f"ifnull(length({value}), 0)" for value in values)
        return (
            f"select {index}, count(*), sum(size), sum(cast(conv(hash, 16, 10) as unsigned)) from ("
            f"select {size} as size, left(sha2(concat_ws(',', {checksums}), 256), 15) as hash "
            f"from {self.source} limit {MAX_TABLE_ROWS + 1}) t"
        )


class MySqlReader:
    """The `StoreReader` of MySQL and MariaDB. A row is encoded as a tuple."""

    def __init__(self, url: str, is_ignored: TableFilter) -> None:
        self.problems: set[str] = set()
        # The URL's query has options for the application's client library.
        self._url = urlsplit(url)._replace(query="")
        self._is_ignored = is_ignored
        self._session: MySqlSession | None = None
        self._own_counters = Counter[str]()
        self._version: Mapping[str, int] | None = None
        self._definitions: dict[TableId, _Definition] = {}
        self._tables: StoreTables = {}

    async def read(self) -> StoreTables:
        session = self._session or await self._connect()
        version = await _read_counters(session, "global") - self._own_counters
        if version != self._version:
            ((running,),) = await session.execute(_COUNT_RUNNING)
            if self._may_have_new_schema(version):
                self._definitions = await self._list_tables(session)
            # With READ ONLY, MariaDB would not repair a MyISAM table after a crash or a restore.
            await session.execute("start transaction with consistent snapshot")
            self._tables = await self._read_tables(session) if self._definitions else {}
            await session.execute("rollback")
            self._own_counters = await _read_counters(session, "session")
            self._version = None if running else version
        return self._tables

    async def advance_sequences(self, count: int) -> None:
        session = self._session or await self._connect()
        with suppress(SqlStatementError):  # Only MySQL caches the counters.
            await session.execute("set session information_schema_stats_expiry = 0")
        for database, table, next_value in await session.execute(_LIST_SEQUENCES):
            source = f"{_quote(database)}.{_quote(table)}"
            if next_value is None:
                statement = "do " + ", ".join([f"nextval({source})"] * count)
            else:
                statement = f"alter table {source} auto_increment = {next_value + count}"
            with suppress(SqlStatementError):  # It is forbidden, locked or exhausted.
                await session.execute(statement)

    def _may_have_new_schema(self, version: Mapping[str, int]) -> bool:
        return self._version is None or any(
            _SCHEMA_COUNTER.match(name) for name, _ in version.items() - self._version.items()
        )

    async def _connect(self) -> MySqlSession:
        try:
            self._session = await MySqlSession.connect(self._url.geturl(), NodeAddress("", "", {}))
        except SqlStatementError as error:
            cause = error.__cause__
            if isinstance(cause, MySQLError) and cause.args[0] in _LOGIN_ERRORS:
                raise StoreAccessError(cause.args[1]) from error
            raise
        for statement in _SESSION_SETTINGS:
            await self._session.execute(statement)
        if not await _may_read_any_database(self._session):
            self.problems.add(_LIMITED_LOGIN)
        self._own_counters = await _read_counters(self._session, "session")
        return self._session

    async def _list_tables(self, session: MySqlSession) -> dict[TableId, _Definition]:
        tables = await session.execute(_LIST_TABLES)
        roles = defaultdict[tuple[str, str], dict[str, str]](dict)
        for database, table, column, role in await session.execute(_LIST_COLUMNS):
            roles[database, table][column] = role

        definitions = {}
        for database, table in tables:
            name = table if database == unquote(self._url.path[1:]) else f"{database}.{table}"
            if (columns := roles[database, table]) and not self._is_ignored(name):
                primary = tuple(column for column in columns if columns[column] == "PRI")
                unique = tuple(column for column in columns if columns[column] == "UNI")
                source = f"{_quote(database)}.{_quote(table)}"
                definitions[TableId(name)] = _Definition(
                    source, tuple(columns), primary or unique[:1]
                )
        return definitions

    async def _read_tables(self, session: MySqlSession) -> StoreTables:
        queries = (
            definition.make_checksum_query(index)
            for index, definition in enumerate(self._definitions.values())
        )
        summaries = sorted(await session.execute(" union all ".join(queries)))
        return {
            table: await self._read_table(session, table, summary[1:])
            for table, summary in zip(self._definitions, summaries, strict=True)
        }

    async def _read_table(
        self, session: MySqlSession, table: TableId, summary: Sequence[int]
    ) -> TableContents:
        definition = self._definitions[table]
        previous = self._tables.get(table, EMPTY_TABLE)
        count, size, _checksum = summary
        version = (definition, summary)
        if not count:
            return EMPTY_TABLE
        if count > MAX_TABLE_ROWS or size > MAX_TABLE_BYTES:
            ((count,),) = await session.execute(f"select count(*) from {definition.source}")
            return TableContents(count, None)
        if previous.version == version:
            return previous
        query = f"select {', '.join(map(_quote, definition.columns))} from {definition.source}"
        rows = count_rows(await session.execute(query), previous)
        decode = name_columns(definition.columns)
        return TableContents(count, rows, decode, definition.key_columns, version)

    async def close(self) -> None:
        if self._session:
            self._session.close()
        self._session = None
        self._version = None


async def _may_read_any_database(session: MySqlSession) -> bool:
    """Query a database that no grant names. Unlike the catalog, this accounts for roles."""
    try:
        await session.execute("select 1 from no_such_database.t")
    except SqlStatementError as error:
        cause = error.__cause__
        code = cause.args[0] if isinstance(cause, MySQLError) else None
        if code in _PRIVILEGE_ERRORS:
            return False
        if code not in _UNKNOWN_NAME_ERRORS:
            raise
    return True


async def _read_counters(session: MySqlSession, scope: str) -> Counter[str]:
    rows = await session.execute(_SHOW_COUNTERS.format(scope))
    return Counter(
        {name: int(count) for name, count in rows if scope == "global" or name.startswith("Com_")}
    )


def _quote(name: str) -> str:
    return quote_identifier(name, "`").replace("%", "%%")
