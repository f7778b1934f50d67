"""Present the calls that a stub has applied as one table for each route."""

from __future__ import annotations

from collections import defaultdict
from collections.abc import Mapping, Sequence

from msgspec.structs import replace

from weaklink.apps.services.stubs.calls import StubCall
from weaklink.apps.sweep.scenario.stores.tables import (
    EMPTY_TABLE,
    RowFields,
    StoreTables,
    TableContents,
    TableFilter,
    TableId,
)

_SAFE = ("GET", "HEAD", "OPTIONS")  # RFC 9110, section 9.2.1.
_IDEMPOTENT = ("PUT", "DELETE")  # Section 9.2.2.


class StubReader:
    """Reads a growing list of the calls to all stubs. A row is encoded as its index."""

    def __init__(self, service: str, calls: Sequence[StubCall], is_ignored: TableFilter) -> None:
        self.problems: set[str] = set()
        self._service = service
        self._calls = calls
        self._is_ignored = is_ignored
        self._tables: StoreTables = {}
        self._position = 0

    async def read(self) -> StoreTables:
        for index, call in enumerate(self._calls[self._position :], self._position):
            table = TableId(call.route or call.method)
            if call.service == self._service and call.is_applied and call.method not in _SAFE:
                if not self._is_ignored(table.name):
                    rows = {**(self._tables.get(table, EMPTY_TABLE).rows or {}), index: 1}
                    contents = TableContents(len(rows), rows, self._decode)
                    self._tables = {**self._tables, table: contents}
        self._position = len(self._calls)
        return self._tables

    def drop_repeats(self, before: StoreTables, after: StoreTables) -> StoreTables:
        """Return `after` without the idempotent calls that repeat another one since `before`."""
        last_known = max(_list_call_indexes(before), default=-1)
        by_path = defaultdict[str, list[int]](list)
        for index in _list_call_indexes(after):
            if index > last_known and self._calls[index].method in _IDEMPOTENT:
                by_path[self._calls[index].path].append(index)
        repeats: set[int] = set()
        for indexes in by_path.values():
            repeats |= self._find_repeats(indexes)

        tables = dict(after)
        for table, contents in after.items():
            if not repeats.isdisjoint(contents.rows or ()):
                rows = {index: 1 for index in contents.rows or () if index not in repeats}
                tables[table] = replace(contents, count=len(rows), rows=rows)
        return tables

    def _find_repeats(self, indexes: Sequence[int]) -> set[int]:
        """Return the calls to one path that repeat an earlier call.

        In the sequence A, B, A, the last call undoes B, so it does not count as a repeat.
        """
        calls = [self._calls[index] for index in indexes]
        contents = [repr((call.method, call.query, call.text)) for call in calls]
        first_indexes: dict[str, int] = {}
        for index, content in zip(indexes, contents, strict=True):
            first_indexes.setdefault(content, index)

        repeats = set(indexes) - set(first_indexes.values())
        if first_indexes[contents[-1]] != max(first_indexes.values()):
            repeats.discard(indexes[-1])
        return repeats

    def _decode(self, index: int) -> RowFields:
        call = self._calls[index]
        body = call.form if call.json is None else call.json
        if not isinstance(body, Mapping):
            body = {"body": call.text} if call.text else {}
        fields = dict(body)
        for part, values in (("params", call.params), ("query", call.query)):
            fields |= {f"{part}.{name}": value for name, value in values.items()}
        return fields

    async def close(self) -> None:
        """Do nothing, because there is no connection."""


def _list_call_indexes(tables: StoreTables) -> list[int]:
    return sorted(index for contents in tables.values() for index in contents.rows or ())
