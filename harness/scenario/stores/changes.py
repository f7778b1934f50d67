"""Find the rows that differ between two versions of a table."""

from __future__ import annotations

from collections import defaultdict
from collections.abc import Callable, Iterable, Iterator, Sequence
from itertools import zip_longest
from typing import Any, TypeAlias

from msgspec import Struct
from msgspec.structs import replace

from weaklink.harness.contracts.effects import (
    MAX_RECORDED_ROWS,
    ChangeKind,
    Effects,
    RowChange,
    TableChange,
    TableKey,
)
from weaklink.harness.scenario.stores.tables import RowFields, TableContents
from weaklink.harness.scenario.stores.values import ValueFormatter, flatten_row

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
            elif (change := self._describe_update(old, new, self._format_key(new, keys))).values:
                yield TableChange(TableKey(self.store, self.table, ChangeKind.UPDATE), 1, (change,))
        for kind, rows in unpaired.items():
            recorded = tuple(
                self._format(self._flatten(row), self._format_key(row, keys))
                for row in rows[:MAX_RECORDED_ROWS]
            )
            yield TableChange(TableKey(self.store, self.table, kind), len(rows), recorded)

    def _format_key(self, row: RowFields, keys: Sequence[str]) -> str:
        return ", ".join(self.formatter.format_key(it, row[it]) for it in keys if it in row)

    def _flatten(self, row: RowFields) -> dict[str, Any]:
        return {name: it for name, it in flatten_row(row).items() if not self.is_ignored(name)}

    def _format(self, columns: RowFields, key: str = "") -> RowChange:
        names = sorted(columns, key=lambda name: name.count("."))[:MAX_RECORDED_COLUMNS]
        return self.formatter.format_row({it: columns[it] for it in names}, key)

    def _describe_update(self, old: RowFields, new: RowFields, key: str) -> RowChange:
        old = self._flatten(old)
        new = self._flatten(new)
        times = self.formatter.times
        before = {}
        after = {}
        for column in {**new, **old}:
            first = old.get(column)
            second = new.get(column)
            if first != second and (start := times.parse(first)) and (end := times.parse(second)):
                if (shift := times.measure_shift(start, end)) is not None:
                    first = 0
                    second = shift
            if first != second:
                before[column] = first
                after[column] = second
        return replace(self._format(after, key), before=self._format(before).values)

    def _pair_similar(self, removed: list[RowFields], added: list[RowFields]) -> Iterator[_RowPair]:
        """Pair rows without a key that differ only in numbers and times, or are the only two."""
        if len(removed) == len(added) == 1:
            yield removed[0], added[0]
            return
        for olds, news in _group(removed, added, self._describe_labels):
            while olds and news and len(olds) * len(news) <= MAX_RECORDED_ROWS**2:
                fewer, more = sorted((olds, news), key=len)
                row = fewer.pop(0)
                scores = [[it.get(name) == row[name] for name in row] for it in more]
                match = more.pop(scores.index(max(scores, key=lambda it: (sum(it), it))))
                yield (row, match) if fewer is olds else (match, row)
            yield from zip_longest(olds, news)

    def _describe_labels(self, row: RowFields) -> object:
        return [
            (name, value)
            for name, value in self._flatten(row).items()
            if not (value is None or isinstance(value, int | float))
            and not self.formatter.times.parse(value)
        ]


def _subtract(table: TableContents, other: TableContents) -> list[RowFields]:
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
    groups = defaultdict[str, tuple[list[RowFields], list[RowFields]]](lambda: ([], []))
    for side, rows in enumerate((removed, added)):
        for row in rows:
            groups[repr(identify(row))][side].append(row)
    return groups.values()


def _pair_by_key(
    removed: Iterable[RowFields], added: Iterable[RowFields], keys: Sequence[str]
) -> Iterator[_RowPair]:
    for olds, news in _group(removed, added, lambda row: list(map(row.get, keys))):
        yield from zip_longest(olds, news)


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
            TableChange(key, sum(it.count for it in group), tuple(rows[:MAX_RECORDED_ROWS]))
        )
    return tuple(merged)
