"""Read the records of a JSON or EDN file as a table, so that its fields can be mapped."""

from __future__ import annotations

from collections.abc import Collection, Iterable, Iterator, Sequence
from itertools import chain
from typing import Any

from weaklink.harness.base.errors import HistoryError, SourceLocation
from weaklink.harness.history.op import INVOKE, OP_TYPES
from weaklink.harness.history.values import format_key_name
from weaklink.harness.importers.column_mapping import DEFAULT_COLUMN_NAMES, ColumnMapping
from weaklink.harness.importers.missing_fields import EventRow
from weaklink.harness.importers.tabular.mapped_table import NON_CLIENTS
from weaklink.harness.importers.tabular.table import HistoryTable, normalize_column_name

_PORCUPINE_MAPS = ("input", "output")  # Their members are the fields of an operation.


def has_jepsen_fields(records: Iterable[dict[Any, Any]]) -> bool:
    """Return whether a file needs no mapping, judging by the first record of a client.

    >>> has_jepsen_fields([{"type": "invoke", "f": "read"}])
    True
    >>> has_jepsen_fields([{"type": "invoke", "op": "read"}])
    False
    """
    record = next((record for record in records if record.get("process") not in NON_CLIENTS), None)
    if record is None:
        return True
    if record.get("type") not in OP_TYPES or isinstance(record.get("process"), str):
        return False
    if isinstance(record.get("time"), float | str):  # Seconds, or a date.
        return False
    names = {normalize_column_name(str(name)) for name in record}
    fields = {field for field, known in DEFAULT_COLUMN_NAMES.items() if names.intersection(known)}
    if record["type"] != INVOKE and {"start", "end"} <= fields:
        return False
    return all(field in record for field in fields & {"process", "f", "key", "value", "time"})


def read_records(rows: Sequence[EventRow], source: str, mapping: ColumnMapping) -> HistoryTable:
    """Return a table with a column for each field. Raises HistoryError if a row is not a map.

    Values keep their types, unless `mapping` says to read them as text or numbers.
    """
    for line, record in rows:
        if not isinstance(record, dict):
            location = SourceLocation(source, line)
            raise HistoryError.from_location(location, f"not a map: {str(record)[:60]!r}")
    lines = [line for line, _ in rows]
    records = [record for _, record in rows]
    columns = dict(iter_columns(records, mapping.named_columns))
    if mapping.settings.get("values", "json") == "json":
        return HistoryTable(source, lines, columns, records=records)
    for cells in columns.values():
        cells[:] = ["" if cell is None else format_key_name(cell) for cell in cells]
    return HistoryTable(source, lines, columns)


def iter_columns(
    records: Sequence[dict[Any, Any]], named_columns: Collection[str], prefix: str = ""
) -> Iterator[tuple[str, list[Any]]]:
    """Yield the name and the cells of each field.

    A map is split into columns such as `request.key` if `named_columns` has one of its members. So
    are Porcupine's `input` and `output`, unless they are named as a whole.
    """
    for field in dict.fromkeys(chain.from_iterable(records)):
        name = f"{prefix}{field}"
        cells = [record.get(field) for record in records]
        is_split = any(named.startswith(f"{name}.") for named in named_columns)
        if name.lower() in _PORCUPINE_MAPS and name not in named_columns:
            is_split |= {type(cell) for cell in cells if cell is not None} == {dict}
        if not is_split or name in named_columns:
            yield name, cells
        if is_split:
            members = [cell if isinstance(cell, dict) else {} for cell in cells]
            yield from iter_columns(members, named_columns, f"{name}.")
