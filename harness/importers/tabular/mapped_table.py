"""Read the cells of a table by the op field that they hold, such as "key" or "type"."""

from __future__ import annotations

import re
import shlex
from collections.abc import Callable
from contextlib import suppress
from itertools import chain, islice
from typing import Any

from msgspec import UNSET, json

from weaklink.harness.base.errors import HistoryError
from weaklink.harness.history.op import (
    FAIL,
    INFO,
    INVOKE,
    JSON_DECODE_ERRORS,
    NEMESIS,
    OK,
    WATCH,
    Op,
)
from weaklink.harness.history.values import format_key_name
from weaklink.harness.importers.column_mapping import DETAIL_FIELDS, ColumnMapping
from weaklink.harness.importers.table_cells import is_empty, is_null, parse_boolean, parse_key
from weaklink.harness.importers.tabular.op_kinds import normalize_op_name
from weaklink.harness.importers.tabular.table import HistoryTable

VALUE_FIELDS = "value", "output", "old"
NON_CLIENTS = NEMESIS, WATCH
# The last fields of an op, such as `session`. They are copied from JSON and EDN.
EXTRA_OP_FIELDS = Op.__struct_fields__[Op.__struct_fields__.index("node") + 1 :]
_TYPE_SYNONYMS = {
    word: type_
    for type_, words in {
        INVOKE: "invoke call start begin",
        OK: "ok success true t",
        FAIL: "fail",
        INFO: "info unknown timeout error failed failure false f",  # These may have taken effect.
    }.items()
    for word in words.split()
}
_NUMBER = re.compile(r"-?\d[\d.,]*")
_GROUPED_NUMBER = re.compile(r"-?[1-9]\d{0,2}(?:[.,]\d{3})+")
_SHORT_INTEGER = re.compile(r"-?\d{1,3}")
_MAX_LISTED_STATUSES = 10
_INDETERMINATE_ERRORS = ("timeout", "connection-lost", "unknown")


class MappedTable:
    """A table, together with the meaning of its columns. `map_columns` creates it.

    Attributes:
        data: The cells.
        mapping: The user's `--columns`.
        field_columns: The name of the column that holds each op field.
        column_names: The names of the columns in the file.
        notes: A sentence for each assumption that was made.
        cleared_columns: The columns in which `clear_cells` has emptied a cell.
    """

    def __init__(self, data: HistoryTable, mapping: ColumnMapping) -> None:
        self.data = data
        self.mapping = mapping
        self.field_columns: dict[str, str] = {}
        self.column_names = list(data.columns)
        self.notes = list(data.notes)
        self.cleared_columns: set[str] = set()

    def get_cell(self, row: int, field: str) -> Any:
        return self.get_named_cell(row, self.field_columns.get(field, ""))

    def get_named_cell(self, row: int, name: str) -> Any:
        column = self.data.columns.get(name)
        return None if column is None else column[row]

    def has_cell(self, row: int, field: str) -> bool:
        return not is_empty(self.get_cell(row, field))

    def get_column(self, field: str) -> list[Any]:
        """Return the cells for an op field, which are all None if the field has no column."""
        if field in self.field_columns:
            return self.data.columns[self.field_columns[field]]
        return [None] * len(self.data.lines)

    def get_text_column(self, field: str) -> list[str]:
        cells = self.get_column(field)
        if self.data.is_typed or field not in self.field_columns:
            return ["" if cell is None else format_key_name(cell) for cell in cells]
        return cells

    def get_present_columns(self, *fields: str) -> list[list[Any]]:
        names = self.field_columns
        return [self.data.columns[names[field]] for field in fields if field in names]

    def list_extra_fields(self) -> list[str]:
        """Return the columns that are copied to the history under their own names."""
        if not self.data.is_typed:
            return []
        unmapped = self.data.columns.keys() - self.field_columns.values()
        unmapped -= self.mapping.settings.keys()
        return [name for name in (*EXTRA_OP_FIELDS, *DETAIL_FIELDS) if name in unmapped]

    def map_rows(self, read: Callable[[int], Any], *fields: str) -> list[Any]:
        """Return `read(row)` for each row, given that it depends only on the cells for `fields`."""
        return self.map_distinct(read, self.get_present_columns(*fields))

    def map_distinct(self, read: Callable[[int], Any], columns: list[list[Any]]) -> list[Any]:
        """Return `read(row)` for each row, with one call for all rows that agree in `columns`."""
        rows = self.data.rows
        if not columns:
            return [read(0)] * len(rows)
        if self.data.is_typed:  # A list is not hashable, and 1 equals True.
            columns = [list(map(repr, column)) for column in columns]
        first_rows: dict[Any, int] = {}
        cells = columns[0] if len(columns) == 1 else zip(*columns, strict=True)
        representatives = list(map(first_rows.setdefault, cells, rows))
        results = {row: read(row) for row in first_rows.values()}
        return list(map(results.__getitem__, representatives))

    def clear_cells(self, text: str) -> None:
        """Empty the cells that equal `text`, except in the columns of names."""
        names = {self.field_columns.get(field) for field in ("f", "key", "process")}
        empty: Any = None if self.data.is_typed else ""
        for columns in (self.data.columns, self.data.unstripped):
            for name in columns.keys() - names:
                if text in map(str, columns[name]):
                    self.cleared_columns.add(name)
                columns[name] = [empty if str(cell) == text else cell for cell in columns[name]]

    def read_f(self, row: int) -> str:
        """Return a row's operation name as `--columns` maps it, or "" if it has none."""
        if is_empty(cell := self.get_cell(row, "f")):
            return ""
        return self.mapping.translate("f", cell) or normalize_op_name(str(cell))

    def read_key(self, row: int) -> Any:
        if is_empty(cell := self.get_cell(row, "key")):
            return UNSET
        if self.data.is_typed:
            return cell
        if self.mapping.settings.get("values") == "json":
            with suppress(*JSON_DECODE_ERRORS):
                return json.decode(cell) if isinstance(cell, str) else cell
        return parse_key(format_key_name(cell))

    def read_node(self, row: int) -> Any:
        return str(self.get_cell(row, "node")) if self.has_cell(row, "node") else UNSET

    def read_error(self, row: int) -> Any:
        error = self.get_cell(row, "error")
        if not self._has_error(row) or self.mapping.translate("type", error) == OK:
            return UNSET
        return error

    def _has_error(self, row: int) -> bool:
        """Return whether a row's error cell holds anything other than null, false or 0."""
        cell = self.get_cell(row, "error")
        return not is_null(cell) and parse_boolean(cell) not in (False, "0")

    def read_type(self, row: int) -> str:
        """Return a row's event type: "invoke", "ok", "fail" or "info".

        Raises HistoryError if its status is not recognized.
        """
        if "phase" not in self.field_columns:
            return self._read_status(row)
        if self.is_invocation(self.get_cell(row, "phase")):
            return INVOKE
        outcome = self._read_status(row)
        return INFO if outcome == INVOKE else outcome

    def _read_status(self, row: int) -> str:
        if "type" not in self.field_columns:
            return self._interpret_error(row)
        status = self.get_cell(row, "type")
        type_ = self.translate_type(status)
        if is_empty(status) or (is_null(status) and not type_):
            return INFO
        if not type_:
            raise self._unknown_outcome_error(row, "type")
        is_jepsen_ok = self.field_columns["type"] == "type" and status == OK
        if type_ == OK and not is_jepsen_ok:  # A response with status 200 may carry an error.
            return self._interpret_error(row)
        return type_

    def _interpret_error(self, row: int) -> str:
        """Return the outcome that a row's error cell shows. Raises HistoryError if it is unclear.

        Reading every error as indeterminate would hide violations, since "OK" and "not found" are
        answers.
        """
        if not self._has_error(row):
            return OK
        error = self.get_cell(row, "error")
        if type_ := self.mapping.translate("type", error):
            return type_
        if "type" not in self.field_columns and str(error).lower() in _INDETERMINATE_ERRORS:
            return INFO
        raise self._unknown_outcome_error(row, "error")

    def _unknown_outcome_error(self, row: int, field: str) -> HistoryError:
        cell = self.get_cell(row, field)
        pattern = str(cell).replace(",", "?")  # A comma would end the pair.
        ok, fail, info = (shlex.quote(f"type.{type_}={pattern}") for type_ in (OK, FAIL, INFO))
        hint = ""
        if field == "type" and self.field_columns.keys().isdisjoint(("start", "phase")):
            hint = f". If this is an invocation, use type.invoke={cell}"
        elif field == "error":
            hint = ". A read that found nothing is ok. A * matches any text"
        if field == "type" and (others := self._list_unknown_statuses(cell)):
            hint += f". Also unknown: {', '.join(map(repr, others))}"
        return self.row_error(
            row,
            f"unknown {self.field_columns[field]} {cell!r}. Use --columns {ok} if the operation "
            f"took effect, {fail} if it certainly did not, or {info} if the outcome is "
            f"unknown{hint}",
        )

    def _list_unknown_statuses(self, first: Any) -> list[str]:
        """Return a few more values of the `type` column that have no meaning yet."""
        cells = dict.fromkeys(str(cell) for cell in self.get_column("type") if not is_null(cell))
        unknown = (cell for cell in cells if cell != str(first) and not self.translate_type(cell))
        return list(islice(unknown, _MAX_LISTED_STATUSES))

    def reject_grouped_digits(self, *fields: str) -> None:
        """Raise HistoryError if the numbers for `fields` may have thousands separators.

        That is so if every point precedes three digits, and only numbers below 1000 have none.
        """
        columns = [] if self.data.is_typed else self.get_present_columns(*fields)
        numbers = (cell for cell in chain(*columns) if cell and _NUMBER.fullmatch(cell))
        grouped = plain = ""
        for cell in numbers:
            if _GROUPED_NUMBER.fullmatch(cell):
                grouped = grouped or cell
            elif _SHORT_INTEGER.fullmatch(cell):
                plain = plain or cell.lstrip("-0")
            else:
                return
        if grouped and plain:
            row = next(column.index(grouped) for column in columns if grouped in column)
            raise self.row_error(
                row,
                f"cannot tell whether {grouped} has a thousands separator or a decimal point, "
                f"because other numbers, such as {plain}, have neither. Save the numbers without "
                "thousands separators, or all with the same number of decimals",
            )

    def is_invocation(self, phase: Any) -> bool:
        """Return whether a phase means `invoke`. A pattern for outcomes does not change that."""
        return INVOKE in (self.translate_type(phase), _TYPE_SYNONYMS.get(str(phase).lower()))

    def translate_type(self, cell: Any) -> str | None:
        return self.mapping.translate("type", cell) or _TYPE_SYNONYMS.get(str(cell).lower())

    def row_error(self, row: int, message: str) -> HistoryError:
        """Create a HistoryError that names the file and line of a table row."""
        source = self.data.source
        line = self.data.lines[row]
        return HistoryError(f"{source}:{line}: {message}", path=source, line=line)

    def table_error(self, message: str) -> HistoryError:
        """Create an error about the whole table, which lists the available columns."""
        kind = "fields" if self.data.is_typed else "columns"
        return HistoryError(
            f"{self.data.source}:1: {message}. Available {kind}: {', '.join(self.column_names)}",
            path=self.data.source,
            line=1,
        )
