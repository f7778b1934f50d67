"""Present the calls that a stub has applied as one table for each route."""

from __future__ import annotations

from collections.abc import Mapping, Sequence

from weaklink.harness.contracts.stub_calls import StubCall
from weaklink.harness.scenario.stores.tables import (
    EMPTY_TABLE,
    RowFields,
    StoreTables,
    TableContents,
    TableFilter,
    TableId,
)

_SAFE = ("GET", "HEAD", "OPTIONS")  # RFC 9110, section 9.2.1.


class StubReader:
    """Reads a growing list of the calls to all stubs. A row is encoded as its index."""

    def __init__(self, service: str, calls: Sequence[StubCall], is_ignored: TableFilter) -> None:
        self.problems: set[str] = set()
        self._service, self._calls, self._is_ignored = service, calls, is_ignored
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
