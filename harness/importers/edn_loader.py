"""Build histories from the entries that edn_history.py reads."""

from __future__ import annotations

from array import array
from collections.abc import Iterable, Iterator
from itertools import chain
from typing import Any

import msgspec
from msgspec import UNSET
from msgspec.structs import astuple

from weaklink.harness.base.errors import HistoryError, SourceLocation
from weaklink.harness.history.history import History, is_large_file, try_build_columnar
from weaklink.harness.history.op import FAIL, INFO, NEMESIS, Op, OpFields
from weaklink.harness.history.values import values_equal
from weaklink.harness.importers.column_mapping import DETAIL_FIELDS, ColumnMapping
from weaklink.harness.importers.edn import EdnReader
from weaklink.harness.importers.edn_history import EntryBatch, iter_entry_batches
from weaklink.harness.importers.edn_values import TAG_KEY, EdnKeyword, NotationTable, strip_notation
from weaklink.harness.importers.general_loader import (
    LenientOp,
    extract_details,
    history_from_rows,
    value_is_error,
)
from weaklink.harness.importers.missing_fields import EventRow
from weaklink.harness.importers.tabular.events import TableEvents
from weaklink.harness.importers.tabular.mapped_table import NON_CLIENTS, VALUE_FIELDS
from weaklink.harness.importers.tabular.record_reader import iter_columns, read_records

_EDN_FIELDS = frozenset([*Op.__struct_fields__, *DETAIL_FIELDS])


def load_edn(data: bytes, source: str, split_key: bool) -> tuple[History, list[Any]]:
    """Load an EDN history. With `split_key`, values are `[key value]` pairs.

    Returns:
        The history, and the names of the file's fields, except those that only faults have.
    """
    if is_large_file(data) and (loaded := _try_load_columns(data, source, split_key)):
        return loaded
    rows = list(iter_edn_rows(data, source))
    history = history_from_rows(
        rows, source, split_key, values_include_keys=_all_values_include_keys(rows)
    )
    history.details = extract_details(history, rows)
    return history, sorted(_collect_field_names(fields for _, fields in rows), key=str)


def _collect_field_names(entries: Iterable[dict[Any, Any]]) -> set[Any]:
    return set().union(*(entry for entry in entries if entry.get("process") != NEMESIS))


def _try_load_columns(
    data: bytes, source: str, split_key: bool
) -> tuple[History, list[Any]] | None:
    """Load an EDN history straight into columns, or return None if it needs the general loader."""
    # Assume that all values repeat their keys, and start again if one does not.
    for values_include_keys in (True, False):
        events = _EdnEvents(data, source, values_include_keys)
        try:
            history = try_build_columnar(events, source, events.lines, split_key=split_key)
        except _KeyNotRepeatedError:
            continue
        except msgspec.ValidationError:
            return None
        if history is None:
            return None
        history.details = events.details
        return history, sorted(events.field_names, key=str)
    return None


class _KeyNotRepeatedError(Exception):
    """An entry has a key, but its value is not `[key value]`."""


class _EdnEvents:
    """The events of an EDN history, with the conversions of `normalize_op` except `split_key`.

    Iterating fills the attributes `lines` and `details`, which are as in `History`, and
    `field_names`.
    """

    def __init__(self, data: bytes, source: str, values_include_keys: bool) -> None:
        self._batches = iter_entry_batches(data, source, _EDN_FIELDS)
        self._values_include_keys = values_include_keys
        self.lines = array("q")
        self.field_names: set[Any] = set()
        self.details: dict[int, dict[str, Any]] = {}

    def __iter__(self) -> Iterator[OpFields]:
        return map(astuple, chain.from_iterable(map(self._convert_batch, self._batches)))

    def _convert_batch(self, batch: EntryBatch) -> list[LenientOp]:
        names = set().union(*batch.entries)
        if not names <= self.field_names:
            self.field_names |= _collect_field_names(batch.entries)
        for name in filter(names.__contains__, DETAIL_FIELDS):
            for i, entry in enumerate(batch.entries, len(self.lines)):
                if name in entry:
                    self.details.setdefault(i, {})[name] = entry[name]
        self.lines.extend(batch.lines)
        try:
            ops = msgspec.convert(batch.entries, list[LenientOp])
        except msgspec.ValidationError:
            ops = msgspec.convert(list(map(_coerce_fields, batch.entries)), list[LenientOp])
        if self._values_include_keys and "key" in names:
            for op, entry in zip(ops, batch.entries, strict=True):
                if op.key is not UNSET and not _value_includes_key(entry):
                    raise _KeyNotRepeatedError
                if op.key is not UNSET and type(op.process) is int and op.f is not None:
                    op.value = op.value[1]
        for op in [op for op in ops if type(op.value) is EdnKeyword]:
            op.value = str(op.value)
            if type(op.process) is int and op.type in (FAIL, INFO) and op.error is UNSET:
                op.error = op.value
                op.value = None
        return ops


def _coerce_fields(entry: dict[Any, Any]) -> dict[str, Any]:
    """Convert the fields for which the general loader accepts more types than `LenientOp`."""
    fields = {name: entry[name] for name in _EDN_FIELDS.intersection(entry) if name != "index"}
    if fields.get("f") is not None:
        fields["f"] = str(fields["f"])
    if isinstance(fields.get("process"), str) and type(fields.get("time")) is not int:
        fields["time"] = None
    return fields


def map_edn_fields(
    data: bytes, source: str, mapping: ColumnMapping, split_key: bool
) -> TableEvents:
    """Read an EDN history whose fields need a mapping. Raises HistoryError.

    This uses the reference parser, which keeps the notation of every atom until it is known which
    fields hold the values.
    """
    reader = EdnReader(data.decode(), source)
    forms = []
    rows = []
    for offset, form in reader.iter_records():
        line = reader.line_number(offset)
        location = SourceLocation(source, line)
        if not isinstance(form, dict):
            raise HistoryError.from_location(location, f"not a map: {str(form)[:60]!r}")
        form.pop(TAG_KEY, None)
        if value_is_error(form) and form.get("process") not in NON_CLIENTS:
            form["error"] = form["value"]
        forms.append(form)
        try:
            rows.append((line, strip_notation(form)))
        except (ValueError, RecursionError) as error:
            message = str(error) if isinstance(error, ValueError) else "nested too deeply"
            raise HistoryError.from_location(location, message) from None
    if _all_values_include_keys(rows):
        for _, row in rows:
            if "key" in row:
                row["value"] = row["value"][1]

    table = read_records(rows, source, mapping)
    events = TableEvents(table, mapping, split_key)
    columns = dict(iter_columns(forms, mapping.named_columns))
    cells_by_field = {field: columns.get(name) for field, name in events.field_columns.items()}
    _require_one_notation(cells_by_field, table.lines, source)
    return events


def _require_one_notation(
    cells_by_field: dict[str, Any], lines: Iterable[int], source: str
) -> None:
    """Raise HistoryError if clients use values such as `:a` and `"a"`, which would become equal."""
    notations = NotationTable()
    processes = cells_by_field.get("process")
    compared = list(filter(None, map(cells_by_field.get, ("key", *VALUE_FIELDS))))
    for row, line in enumerate(lines):
        if processes and processes[row] in NON_CLIENTS:
            continue
        try:
            for cells in compared:
                notations.add_entry({"value": cells[row]})
        except ValueError as error:
            raise HistoryError.from_location(SourceLocation(source, line), str(error)) from None


def iter_edn_rows(data: bytes, source: str, other_fields: Iterable[str] = ()) -> Iterator[EventRow]:
    """Yield `(line number, fields)` for each operation in an EDN history.

    The value of an unknown field is None, unless it is one of `other_fields`.
    """
    for batch in iter_entry_batches(data, source, _EDN_FIELDS.union(other_fields)):
        yield from zip(batch.lines, batch.entries, strict=True)


def _all_values_include_keys(rows: list[EventRow]) -> bool:
    """Return whether every row with a key has the value `[key value]`, as `dump_edn` writes."""
    return all("key" not in row or _value_includes_key(row) for _, row in rows)


def _value_includes_key(row: dict[str, Any]) -> bool:
    """Return whether a row's value is a `[key value]` pair that repeats the row's `key` field."""
    value = row.get("value")
    return isinstance(value, list) and len(value) == 2 and values_equal(value[0], row["key"])
