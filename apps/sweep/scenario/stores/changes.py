"""Find the rows that differ between two versions of a table."""

from __future__ import annotations

from collections import defaultdict
from collections.abc import Callable, Iterable, Iterator, Sequence
from itertools import zip_longest
from typing import Any, TypeAlias

from msgspec import Struct
from msgspec.structs import replace

from weaklink.apps.sweep.effects.records import (
    MAX_RECORDED_ROWS,
    ChangeKind,
    Effects,
    RowChange,
    TableChange,
    TableKey,
)
from weaklink.apps.sweep.scenario.stores.tables import RowFields, TableContents
from weaklink.apps.sweep.scenario.stores.values import ValueFormatter, flatten_row

MAX_RECORDED_COLUMNS = 100
_MAX_ROWS_WITH_WORDS = 20
_RowPair: TypeAlias = tuple[RowFields | None, RowFields | None]


class TableComparer(Struct, frozen=True):
    """Compares versions of one table. `is_ignored` says whether the plan ignores a column."""

    store: str
    table: str
    formatter: ValueFormatter
    is_ignored: Callable[[str], bool]
    insert_kind: ChangeKind = ChangeKind.INSERT

    def compare(self, before: TableContents, after: TableContents) -> Iterator[TableChange]:
        """Yield changes, which `merge_changes` combines."""
        if before.rows is None or after.rows is None:
            if growth := after.count - before.count:
                kind = self.insert_kind if growth > 0 else ChangeKind.DELETE
                yield TableChange(TableKey(self.store, self.table, kind), abs(growth))
            return

        removed = _subtract(before, after)
        added = _subtract(after, before)
        keys = after.key_columns or before.key_columns
        pairs = _pair_by_key(removed, added, keys) if keys else self._pair_similar(removed, added)

        unpaired = defaultdict[ChangeKind, list[RowFields]](list)
        for old, new in pairs:
            if old is None:
                unpaired[self.insert_kind].append(new or {})
            elif new is None:
                unpaired[ChangeKind.DELETE].append(old)
            else:
                update = self._describe_update(old, new, self._format_key(new, keys))
                if update.values:
                    table_key = TableKey(self.store, self.table, ChangeKind.UPDATE)
                    yield TableChange(table_key, 1, (update,))

        for kind, rows in unpaired.items():
            recorded = tuple(
                self._format(self._flatten(row), self._format_key(row, keys))
                for row in rows[:MAX_RECORDED_ROWS]
            )
            yield TableChange(TableKey(self.store, self.table, kind), len(rows), recorded)

    def _format_key(self, row: RowFields, keys: Sequence[str]) -> str:
        return ", ".join(
            self.formatter.format_key(column, row[column]) for column in keys if column in row
        )

    def _flatten(self, row: RowFields) -> dict[str, Any]:
        return {
            name: value for name, value in flatten_row(row).items() if not self.is_ignored(name)
        }

    def _format(self, columns: RowFields, key: str = "") -> RowChange:
        """Format a row. If it has too many columns, omit the most deeply nested ones."""
        names = sorted(columns, key=lambda name: name.count("."))[:MAX_RECORDED_COLUMNS]
        return self.formatter.format_row({name: columns[name] for name in names}, key)

    def _describe_update(self, old: RowFields, new: RowFields, key: str) -> RowChange:
        """Return the changed columns. A time that was shifted changes from 0 to that shift."""
        old = self._flatten(old)
        new = self._flatten(new)
        before = {}
        after = {}
        for column in {**new, **old}:
            old_value = old.get(column)
            new_value = new.get(column)
            if old_value == new_value:
                continue
            shift = self._measure_time_shift(old_value, new_value)
            if shift is None:
                before[column] = old_value
                after[column] = new_value
            elif shift != 0:
                before[column] = 0
                after[column] = shift
        return replace(self._format(after, key), before=self._format(before).values)

    def _measure_time_shift(self, old_value: object, new_value: object) -> int | None:
        """Return the result of `TimeFrame.measure_shift`, or None unless both values are times."""
        times = self.formatter.times
        old_time = times.parse(old_value)
        new_time = times.parse(new_value)
        if old_time is None or new_time is None:
            return None
        return times.measure_shift(old_time, new_time)

    def _pair_similar(self, removed: list[RowFields], added: list[RowFields]) -> Iterator[_RowPair]:
        """Pair rows without a key that differ only in numbers and times, or are the only two."""
        if len(removed) == len(added) == 1:
            yield removed[0], added[0]
            return
        for old_rows, new_rows in _group(removed, added, self._describe_labels):
            while old_rows and new_rows and len(old_rows) * len(new_rows) <= MAX_RECORDED_ROWS**2:
                fewer, more = sorted((old_rows, new_rows), key=len)
                row = fewer.pop(0)
                match = more.pop(_find_most_similar(row, more))
                yield (row, match) if fewer is old_rows else (match, row)
            yield from zip_longest(old_rows, new_rows)

    def _describe_labels(self, row: RowFields) -> object:
        """Return the columns that are neither null, numbers nor times, with their values."""
        return [
            (name, value)
            for name, value in self._flatten(row).items()
            if not (value is None or isinstance(value, int | float))
            and not self.formatter.times.parse(value)
        ]


def _find_most_similar(row: RowFields, candidates: Sequence[RowFields]) -> int:
    """Return the index of the candidate with the most equal columns. Earlier columns break ties."""

    def score(index: int) -> tuple[int, list[bool]]:
        matches = [candidates[index].get(column) == row[column] for column in row]
        return sum(matches), matches

    return max(range(len(candidates)), key=score)


def _subtract(table: TableContents, other: TableContents) -> list[RowFields]:
    """Return the decoded rows of `table` that `other` lacks, counting duplicates."""
    known = other.rows or {}
    return [
        table.decode(row)
        for row, count in (table.rows or {}).items()
        if count != known.get(row)
        for _ in range(count - known.get(row, 0))
    ]


def _group(
    removed: Iterable[RowFields],
    added: Iterable[RowFields],
    identify: Callable[[RowFields], object],
) -> Iterable[tuple[list[RowFields], list[RowFields]]]:
    """Return the removed and the added rows for each distinct result of `identify`."""
    groups = defaultdict[str, tuple[list[RowFields], list[RowFields]]](lambda: ([], []))
    for side, rows in enumerate((removed, added)):
        for row in rows:
            groups[repr(identify(row))][side].append(row)
    return groups.values()


def _pair_by_key(
    removed: Iterable[RowFields], added: Iterable[RowFields], keys: Sequence[str]
) -> Iterator[_RowPair]:
    for old_rows, new_rows in _group(removed, added, lambda row: list(map(row.get, keys))):
        yield from zip_longest(old_rows, new_rows)


def merge_changes(changes: Iterable[TableChange]) -> Effects:
    """Combine changes with equal keys, in an order that does not depend on the store's."""
    groups = defaultdict[TableKey, list[TableChange]](list)
    for change in changes:
        groups[change.key].append(change)
    merged = []
    for key, group in sorted(groups.items()):
        rows = [row for change in group for row in change.rows]
        if len(rows) > _MAX_ROWS_WITH_WORDS:
            rows = [replace(row, words={}) for row in rows]
        rows.sort(key=lambda row: (len(row.key), row.key, repr(row)))
        merged.append(
            TableChange(key, sum(change.count for change in group), tuple(rows[:MAX_RECORDED_ROWS]))
        )
    return tuple(merged)
