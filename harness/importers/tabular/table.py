"""The cells of a file, stored by column."""

from __future__ import annotations

import re
from collections.abc import Iterable, Sequence
from typing import Any

from msgspec import Struct
from msgspec.structs import replace

UNIT_SUFFIX = re.compile(r"_(s|ms|us|ns)$")


class HistoryTable(Struct, frozen=True):
    """The cells of a file.

    Attributes:
        source: The file's name.
        lines: The line number of each row.
        columns: The cells by column name, without surrounding whitespace. A missing cell is None.
        unstripped: The original cells of the columns that had surrounding whitespace.
        notes: The assumptions made while reading the file.
        records: If the cells are values from JSON or EDN, the original form of each row.
    """

    source: str
    lines: Sequence[int]
    columns: dict[str, list[Any]]
    unstripped: dict[str, list[str]] = {}
    notes: tuple[str, ...] = ()
    records: Sequence[dict[str, Any]] = ()

    @property
    def is_typed(self) -> bool:
        """Whether the cells have types, and so need no parsing."""
        return bool(self.records)

    @property
    def rows(self) -> range:
        """The indices of the rows."""
        return range(len(self.lines))

    def get_cells(self, row: int) -> dict[str, Any]:
        """Return the cells of a row, by column name."""
        return {name: column[row] for name, column in self.columns.items()}

    def select(self, rows: Sequence[int]) -> HistoryTable:
        """Return a table with only the given rows."""
        columns, unstripped = (
            {name: take_rows(column, rows) for name, column in group.items()}
            for group in (self.columns, self.unstripped)
        )
        lines = take_rows(self.lines, rows)
        records = take_rows(self.records, rows) if self.records else ()
        return replace(self, lines=lines, columns=columns, unstripped=unstripped, records=records)


def take_rows(column: Sequence[Any], rows: Iterable[int]) -> list[Any]:
    return list(column) if rows == range(len(column)) else [column[row] for row in rows]


def to_snake_case(name: str) -> str:
    return re.sub(r"(?<=[a-z])(?=[A-Z])|[ ()-]+", "_", name).lower().strip("_")


def normalize_column_name(name: str) -> str:
    """Convert a column name to snake case, and remove its unit suffix.

    >>> normalize_column_name("StartTime"), normalize_column_name("end (ms)")
    ('start_time', 'end')
    """
    return UNIT_SUFFIX.sub("", to_snake_case(name))
