"""Read SQLite databases from copies, so that the application never meets a lock or a recovery."""

from __future__ import annotations

import os
import sqlite3
import struct
import tempfile
import zlib
from collections.abc import AsyncIterator, Mapping, Sequence
from contextlib import AbstractAsyncContextManager, asynccontextmanager, closing
from pathlib import Path
from typing import NamedTuple, Protocol

from weaklink.apps.sweep.scenario.stores.tables import (
    EMPTY_TABLE,
    MAX_TABLE_BYTES,
    MAX_TABLE_ROWS,
    StoreTables,
    TableContents,
    TableFilter,
    TableId,
    count_rows,
    name_columns,
    quote_identifier,
)
from weaklink.apps.sweep.sqlite_files import SqliteFinder, copy_database
from weaklink.harness.drivers.live.processes.child_env import child_environment

_LIST_TABLES = """
select name from sqlite_master where type = 'table' and name not glob 'sqlite_*' order by 1
"""
_LIST_UNIQUE_INDEXES = 'select name from pragma_index_list(?) where "unique" and not partial'
# See https://www.sqlite.org/fileformat.html.
_FILE_HEADER = struct.Struct(">18xB5xI")  # The write version and the change counter.
_WAL_HEADER = struct.Struct(">8xI4x8s8x")  # The page size and the salt.
_FRAME_HEADER = struct.Struct(">4xI8s8x")  # A size that only commits have, and the salt.
_WAL_VERSION = 2


class CommitCounter(NamedTuple):
    """The number of commits to a file. It starts again with each `salt`, which identifies a WAL.

    Attributes:
        checksum: In WAL mode, that of the main file. While it lasts, all commits are in the WAL.
    """

    version: str = ""
    salt: bytes = b""
    commits: int = 0
    checksum: int | None = None

    def count_since(self, earlier: CommitCounter) -> int | None:
        """Return the number of commits since an earlier reading, or None if it is unknown.

        It is unknown if the WAL was replaced, or if the file changed without a counted commit.
        """
        if self.version == earlier.version:
            return 0
        is_first_wal = bool(self.salt) and not earlier.salt and self.checksum == earlier.checksum
        is_same_log = is_first_wal or self.salt == earlier.salt
        is_continued = is_same_log and self.commits > earlier.commits
        return self.commits - earlier.commits if is_continued else None


def _read_commit_counter(path: str, version: str) -> CommitCounter:
    with open(path, "rb") as file:
        mode, changes = _FILE_HEADER.unpack(file.read(_FILE_HEADER.size).ljust(_FILE_HEADER.size))
    if mode != _WAL_VERSION:
        return CommitCounter(version, b"", changes)

    checksum = zlib.crc32(Path(path).read_bytes())
    wal = Path(f"{path}-wal").read_bytes()
    if len(wal) < _WAL_HEADER.size:
        return CommitCounter(version, checksum=checksum)

    page_size, salt = _WAL_HEADER.unpack_from(wal)
    frame_size = _FRAME_HEADER.size + page_size
    offsets = range(_WAL_HEADER.size, len(wal) - frame_size + 1, frame_size)
    frames = (_FRAME_HEADER.unpack_from(wal, offset) for offset in offsets)
    commits = [size for size, frame_salt in frames if size > 0 and frame_salt == salt]
    return CommitCounter(version, salt, len(commits), checksum)


class SqliteSource(Protocol):
    """The place where a service keeps its files."""

    async def find_versions(self) -> Mapping[str, str]:
        """Return the result of `SqliteFinder.find_versions`."""
        ...

    def copy(self, path: str) -> AbstractAsyncContextManager[str]:
        """Provide the local path of a temporary copy of a database."""
        ...


class LocalSqliteSource:
    """Directories on the controller's machine. The arguments are those of `SqliteFinder`."""

    def __init__(
        self, roots: Sequence[str], excluded: Sequence[str], uses_timestamps: bool
    ) -> None:
        self._finder = SqliteFinder(roots, excluded, uses_timestamps)
        self._uses_timestamps = uses_timestamps

    async def find_versions(self) -> Mapping[str, str]:
        return self._finder.find_versions()

    @asynccontextmanager
    async def copy(self, path: str) -> AsyncIterator[str]:
        with tempfile.TemporaryDirectory(dir=child_environment().get("TMPDIR")) as directory:
            copy_database(path, f"{directory}/copy", self._uses_timestamps)
            yield f"{directory}/copy"


class SqliteReader:
    """The `StoreReader` of all SQLite files of a service. A row is encoded as a tuple.

    Attributes:
        counters: The commits to each file, as of the last read.
    """

    def __init__(self, source: SqliteSource, is_ignored: TableFilter) -> None:
        self.problems: set[str] = set()
        self._source = source
        self._is_ignored = is_ignored
        self.counters: Mapping[str, CommitCounter] = {}
        self._versions: Mapping[str, str] = {}
        self._tables: StoreTables = {}

    async def read(self) -> StoreTables:
        versions = await self._source.find_versions()
        if versions != self._versions:
            changed = [path for path in versions if versions[path] != self._versions.get(path)]
            kept = versions.keys() - changed
            tables = {
                table: contents for table, contents in self._tables.items() if table.source in kept
            }
            counters = {path: self.counters[path] for path in kept}
            for path in changed:
                async with self._source.copy(path) as copy:
                    counters[path] = _read_commit_counter(copy, versions[path])
                    tables |= self._read_file(path, copy)
            self._tables = tables
            self._versions = versions
            self.counters = counters
        return self._tables

    def _read_file(self, path: str, copy: str) -> StoreTables:
        try:
            with closing(sqlite3.connect(copy)) as connection:
                connection.text_factory = lambda data: data.decode(errors="backslashreplace")
                connection.execute("pragma locking_mode = exclusive")
                connection.execute("pragma synchronous = off")
                return self._read_tables(connection, path)
        except sqlite3.DatabaseError as error:
            if any(table.source == path for table in self._tables):
                raise
            self.problems.add(f"{os.path.basename(path)}: {error}")
            return {}

    def _read_tables(self, connection: sqlite3.Connection, path: str) -> StoreTables:
        # Shadow tables hold the internals of virtual tables, such as a full-text index.
        table_list = connection.execute("pragma table_list")
        shadows = {name for _schema, name, kind, *_ in table_list if kind == "shadow"}
        tables = {}
        for (name,) in connection.execute(_LIST_TABLES).fetchall():
            if name in shadows or self._is_ignored(name):
                continue
            table = TableId(name, path)
            try:
                tables[table] = _read_table(connection, name, self._tables.get(table, EMPTY_TABLE))
            except sqlite3.OperationalError as error:  # It needs an extension of the application.
                self.problems.add(f"{name}: {error}; add the table to `observe.ignore`")
        return tables

    async def close(self) -> None:
        """Do nothing, because no file stays open."""


def _read_table(
    connection: sqlite3.Connection, name: str, previous: TableContents
) -> TableContents:
    source = f"{quote_identifier(name)} not indexed"  # An index may need a custom collation.
    (count,) = connection.execute(f"select count(*) from {source}").fetchone()
    if not count:
        return EMPTY_TABLE
    if count > MAX_TABLE_ROWS:
        return TableContents(count, None)

    description = connection.execute(f"select * from {source} limit 0").description
    columns = [column for column, *_ in description]
    sizes = ", ".join(f"total(length({quote_identifier(column)}))" for column in columns)
    if sum(connection.execute(f"select {sizes} from {source}").fetchone()) > MAX_TABLE_BYTES:
        return TableContents(count, None)

    rows = count_rows(connection.execute(f"select * from {source}").fetchall(), previous)
    if previous.version == columns and dict(rows) == previous.rows:
        return previous
    return TableContents(count, rows, name_columns(columns), _find_key(connection, name), columns)


def _find_key(connection: sqlite3.Connection, table: str) -> tuple[str, ...]:
    """Return the columns of the primary key, or else those of a unique index, or else ()."""

    def list_names(query: str, argument: str) -> tuple[str, ...]:
        return tuple(name for (name,) in connection.execute(query, [argument]))

    candidates = [list_names("select name from pragma_table_info(?) where pk order by pk", table)]
    indexes = sorted(list_names(_LIST_UNIQUE_INDEXES, table))
    candidates += [list_names("select name from pragma_index_info(?)", index) for index in indexes]
    for columns in candidates:
        if columns and all(columns):  # An indexed expression has no name.
            return columns
    return ()
