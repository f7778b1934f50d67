"""The contents of a store, in a form that is cheap to keep and to compare."""

from __future__ import annotations

from collections import Counter
from collections.abc import Callable, Hashable, Mapping, Sequence
from typing import Any, NamedTuple, Protocol, TypeAlias, runtime_checkable

from msgspec import Struct

MAX_TABLE_ROWS = 50_000
MAX_TABLE_BYTES = 32_000_000

RowFields: TypeAlias = Mapping[str, Any]
TableFilter: TypeAlias = Callable[[str], bool]  # Returns whether the plan ignores a table.


class StoreAccessError(Exception):
    """A store cannot be read until the user changes something. The message says what."""


class TableId(NamedTuple):
    """A table of a store. `source` distinguishes tables that are reported under one name."""

    name: str
    source: str = ""


class TableContents(Struct, frozen=True):
    """The rows of a table. Snapshots share the instance for as long as the table is unchanged.

    Attributes:
        rows: How often each encoded row occurs, or None if the table is too large.
        decode: Returns the columns of an encoded row. Only rows that differ are decoded.
        version: A value that the store's reader uses to detect changes.
    """

    count: int = 0
    rows: Mapping[Any, int] | None = {}
    decode: Callable[[Any], RowFields] = dict
    key_columns: tuple[str, ...] = ()
    version: object = None


StoreTables: TypeAlias = Mapping[TableId, TableContents]
EMPTY_TABLE = TableContents()


@runtime_checkable
class SupportsSequences(Protocol):
    """A `StoreReader` of a database that generates numbers, which a rollback does not return."""

    async def advance_sequences(self, count: int) -> None:
        """Skip `count` values of each sequence, unless the server refuses that."""
        ...


class StoreReader(Protocol):
    """Reads one store.

    Attributes:
        problems: Why each part of the store that had to be skipped cannot be read.
    """

    problems: set[str]

    async def read(self) -> StoreTables:
        """Return the committed rows, connecting if necessary.

        Any exception other than StoreAccessError means that the store is unavailable.
        """
        ...

    async def close(self) -> None:
        """Close the connections, and distrust cached data. The reader remains usable."""
        ...


def count_rows(rows: Sequence[Hashable], previous: TableContents) -> Counter[Any]:
    """Return `rows` as a multiset that shares the memory of equal rows with `previous`."""
    known = {row: row for row in previous.rows or ()}
    return Counter(map(known.get, rows, rows))


def name_columns(columns: Sequence[str]) -> Callable[[Sequence[Any]], RowFields]:
    """Return the decoder for rows that are tuples."""
    return lambda row: dict(zip(columns, row, strict=True))


def quote_identifier(name: str, quote: str = '"') -> str:
    return quote + name.replace(quote, quote * 2) + quote
