"""Turn the rows of a table into invocations and completions."""

from __future__ import annotations

from collections.abc import Iterator
from itertools import chain, compress, repeat
from typing import Any

from msgspec import UNSET

from weaklink.harness.base.errors import HistoryError, truncate_middle
from weaklink.harness.history.history import History
from weaklink.harness.history.op import FAIL, INFO, INVOKE, OK, OpFields, ProcessId
from weaklink.harness.history.values import values_equal
from weaklink.harness.importers.column_mapping import (
    DETAIL_FIELDS,
    DURATION_HINT,
    OPTIONAL_FIELDS,
    ColumnMapping,
)
from weaklink.harness.importers.table_cells import is_empty, is_null, parse_boolean
from weaklink.harness.importers.tabular.column_detection import (
    list_unused_columns,
    map_columns,
    reject_possible_outcomes,
)
from weaklink.harness.importers.tabular.mapped_table import (
    EXTRA_OP_FIELDS,
    NON_CLIENTS,
    VALUE_FIELDS,
)
from weaklink.harness.importers.tabular.op_kinds import (
    ARGUMENT_OPS,
    LOCK_OPS,
    READ_OPS,
    is_read_only_txn,
)
from weaklink.harness.importers.tabular.row_selection import select_rows
from weaklink.harness.importers.tabular.schedule import build_schedule
from weaklink.harness.importers.tabular.table import HistoryTable, take_rows
from weaklink.harness.importers.tabular.value_readers import create_value_readers
from weaklink.harness.importers.tabular.value_syntax import find_possible_nulls, infer_value_syntax
from weaklink.harness.importers.unused_fields import UnusedFields, select_unused_fields

_OUTPUT_HINT = "--columns output=NAME"


class TableEvents:
    """The invocations and completions of a table. Iterating yields them in time order.

    `split_key` says that values are `[key value]` pairs, which the caller splits.

    Attributes:
        lines: The line number of each event.
        field_columns: The name of the column that holds each op field.
        value_format: As in `History`.

    Raises:
        HistoryError: If the table is empty, invalid or ambiguous. Iterating may also raise it.
    """

    def __init__(self, data: HistoryTable, mapping: ColumnMapping, split_key: bool = False) -> None:
        if not data.lines:
            raise HistoryError(
                f"{data.source}:1: the file contains no operations", path=data.source, line=1
            )
        table = map_columns(data, mapping)
        self._has_keys = not all(map(is_empty, chain(*table.get_present_columns("key"))))
        select_rows(table)
        self._table = table
        self._split_key = split_key
        self._rows_are_entries = data.is_typed and "start" not in table.field_columns
        self._schedule = build_schedule(table)
        self._syntax = infer_value_syntax(table, self._schedule)
        self._has_null_read = False  # Set by iterating.
        self.lines = take_rows(table.data.lines, self._schedule.rows)
        self.field_columns = table.field_columns
        values = mapping.settings.get("values", "json" if data.is_typed else "")
        self.value_format = values if values in ("text", "json") else "cells"
        self._optional_fields = [field for field in OPTIONAL_FIELDS if field in self.field_columns]

        if indeterminate := self._count_indeterminate():
            table.notes.append(
                f"operations that may or may not have taken effect: {indeterminate:,}"
            )

    def __iter__(self) -> Iterator[OpFields]:
        if self._has_extra_fields() or self._schedule.process_names:
            return self._iter_with_extra_fields()
        return self._iter_mapped_fields()

    def _has_extra_fields(self) -> bool:
        return bool(self._optional_fields or self._table.list_extra_fields())

    def _iter_with_extra_fields(self) -> Iterator[OpFields]:
        for event, extra in zip(self._iter_mapped_fields(), self._iter_extra_fields(), strict=True):
            if extra:
                yield event + tuple(map(extra.get, EXTRA_OP_FIELDS, repeat(UNSET)))
            else:
                yield event

    def _iter_extra_fields(self) -> Iterator[dict[str, Any]]:
        names = self._table.list_extra_fields()
        readers = create_value_readers(self._table, self._syntax, self._optional_fields)
        schedule = self._schedule
        for row, type_ in zip(schedule.rows, schedule.types, strict=True):
            extra = {}
            if names:
                record = self._table.data.records[row]
                extra = {name: record[name] for name in names if name in record}
            for field, read in zip(self._optional_fields, readers, strict=True):
                if self._table.has_cell(row, field):
                    extra[field] = read(row)
            if type_ == INVOKE and schedule.processes[row] in schedule.process_names:
                extra["process_name"] = schedule.process_names[schedule.processes[row]]
            yield extra

    def _iter_mapped_fields(self) -> Iterator[OpFields]:
        table = self._table
        schedule = self._schedule
        fs = schedule.fs
        processes = schedule.processes
        keys = table.map_rows(table.read_key, "key")
        nodes = table.map_rows(table.read_node, "node")
        errors = table.map_rows(table.read_error, "error")
        read_value, read_output, read_old = create_value_readers(table, self._syntax, VALUE_FIELDS)
        has_output = "output" in table.field_columns
        has_old = "old" in table.field_columns
        pending: dict[ProcessId, tuple[int, Any, Any]] = {}  # The row, value and argument.
        for row, type_, time in zip(schedule.rows, schedule.types, schedule.times, strict=True):
            process = processes[row]
            f = fs[row]
            key = keys[row]
            node = nodes[row]
            if type(process) is str:
                yield None, time, process, INFO, f, read_value(row), errors[row], key, node
                continue
            if type_ == INVOKE:
                if not f or (self._has_keys and key is UNSET and f != "txn"):
                    raise self._incomplete_row_error(row)
                value = argument = read_value(row)
                is_collection = type(value) in (list, dict)
                if f in READ_OPS and not (is_collection and self._names_keys(row, value)):
                    argument = None
                elif has_old and f == "cas":
                    argument = [read_old(row), value]
                pending[process] = row, value, argument
                yield None, time, process, INVOKE, f, argument, UNSET, key, node
                continue

            if process not in pending:
                raise table.row_error(
                    row,
                    "a completion has no invocation. If each row is a whole operation, use "
                    f"--columns start=NAME,end=NAME{DURATION_HINT}. Available columns: "
                    f"{', '.join(table.column_names)}",
                )
            call_row, sent, argument = pending.pop(process)
            error = errors[row]
            value = sent
            if call_row != row:  # A separate row for the completion may omit these cells.
                f = f or fs[call_row]
                value = read_value(row) if type_ == OK else None
                key = keys[call_row] if key is UNSET else key
                node = node or nodes[call_row]

            result = argument
            if type_ == OK and argument is None and f in READ_OPS:
                result = self._resolve_read(row, value, read_output(row)) if has_output else value
                self._has_null_read |= result is None
            elif type_ == OK and (has_output or call_row != row):
                output = read_output(row) if has_output else value
                type_, result = self._interpret_output(f, argument, sent, value, output)
            elif type_ != OK:
                result, error = self._interpret_failure(row, argument, error)
            yield None, time, process, type_, f, result, error, key, node

    def _names_keys(self, row: int, collection: Any) -> bool:
        """Return whether the list or map in the `value` cell of a read says what to read."""
        if self._split_key or self._rows_are_entries:
            return bool(collection)
        if type(collection) is list:
            return is_read_only_txn(collection)
        table = self._table
        is_result_elsewhere = (
            "start" not in table.field_columns
            or table.has_cell(row, "output")
            or bool(table.mapping.settings.get("output"))
        )
        return is_result_elsewhere and set(map(type, collection.values())) == {type(None)}

    def _count_indeterminate(self) -> int:
        schedule = self._schedule
        if INFO not in schedule.types:
            return 0
        rows = compress(schedule.rows, map(INFO.__eq__, schedule.types))
        return sum(schedule.processes[row] not in NON_CLIENTS for row in rows)

    def extract_details(self) -> dict[int, dict[str, Any]]:
        """Return the optional Jepsen fields, such as `link`, by the index of their event."""
        details: dict[int, dict[str, Any]] = {}
        if self._has_extra_fields():
            for index, extra in enumerate(self._iter_extra_fields()):
                for name in extra.keys() & DETAIL_FIELDS:
                    details.setdefault(index, {})[name] = extra[name]
        return details

    def check_unused_columns(self, history: History) -> tuple[str, ...]:
        """Return the names of the columns that `history`, built from these events, does not use.

        Raises:
            HistoryError: If one of them could be a field that the history lacks.
        """
        table = self._table
        columns = {}
        for name in select_unused_fields(list_unused_columns(table), table.mapping):
            cells = take_rows(table.data.columns[name], self._schedule.rows)
            columns[name] = [None if is_null(cell) else cell for cell in cells]
        unused = UnusedFields(history, columns, table.mapping, table.data.source)
        unused.reject_possible_values()
        reject_possible_outcomes(table)
        unused.reject_possible_context()
        return unused.list_names()

    def require_values(self) -> None:
        """Raise HistoryError if the operations need values, and the table has none.

        Every write would store null, and every read would agree. `--columns value=` allows that.
        """
        table = self._table
        schedule = self._schedule
        has_explicit_null = table.field_columns.get("value") in table.cleared_columns
        if has_explicit_null or table.mapping.settings.get("value") == "":
            return
        fs = schedule.fs
        rows = (row for row in table.data.rows if schedule.processes[row] not in NON_CLIENTS)
        if table.get_present_columns(*VALUE_FIELDS):
            rows = (row for row in rows if fs[row] in ARGUMENT_OPS)
        else:
            rows = (row for row in rows if fs[row] and fs[row] not in LOCK_OPS)
        first = next(rows, None)
        if first is None or any(table.has_cell(row, "value") for row in chain([first], rows)):
            return
        raise table.row_error(
            first,
            f"no {fs[first]} has a value. Specify the column with --columns value=NAME, or use "
            "--columns value= if every value is null",
        )

    def list_assumptions(self) -> tuple[str, ...]:
        """Return the notes, including those that result from iterating."""
        if not (text := truncate_middle(self._syntax.dialect.unquoted_example, 40)):
            return tuple(self._table.notes)
        note = (
            f"{text} occurs with and without quotes: treating both as the same value (change this "
            "with --columns values=json)"
        )
        return (*self._table.notes, note)

    def find_possible_nulls(self) -> tuple[str, ...]:
        """Return the words that were read as text, but may mean null. Call it after iterating."""
        if self._has_null_read:
            return ()
        return find_possible_nulls(self._table, self._schedule, self._syntax.dialect)

    def _interpret_output(
        self, f: str, argument: Any, sent: Any, value: Any, output: Any
    ) -> tuple[str, Any]:
        """Return the type and value of the completion for an ok row that is not a read.

        Args:
            f: The operation's name.
            argument: The value of its invocation.
            sent: The `value` cell of the invocation's row.
            value: The `value` cell of the completion's row, which may be the same row.
            output: The `output` cell of that row, or `value` if there is no such column.
        """
        if value is not sent and output in (None, "OK", "ok") and value not in (None, sent):
            output = value
        if f == "cas" and output == sent:
            columns = self._table.field_columns
            if "old" in columns and "output" not in columns:  # The row only repeats the new value.
                return OK, argument
        if output in ("OK", "ok") and output != argument:  # An acknowledgment is not a result.
            return OK, argument if f == "txn" else None
        if f == "cas" and isinstance(swapped := parse_boolean(output), bool):
            return (OK, None) if swapped else (FAIL, argument)
        return OK, parse_boolean(output) if f == "contains" else output

    def _interpret_failure(self, row: int, argument: Any, error: Any) -> tuple[Any, Any]:
        """Return the value and the error of the completion for a row that is not ok."""
        table = self._table
        if self._rows_are_entries and type(value := table.get_cell(row, "value")) is list:
            return value, error  # A transaction may have partial results.
        return argument, error

    def _resolve_read(self, row: int, value: Any, output: Any) -> Any:
        """Choose the result of a read from its `value` and `output` cells.

        Raises:
            HistoryError: If they conflict and the user has not specified the output column.
        """
        if value is None or self._table.mapping.settings.get("output"):
            return output
        if output is not None and not values_equal(output, value):
            both = f"{self._table.field_columns['value']} or {self._table.field_columns['output']}"
            raise self._table.row_error(
                row,
                f"the result of this read could be in column {both}. Specify the column with "
                f"{_OUTPUT_HINT}",
            )
        return value

    def _incomplete_row_error(self, row: int) -> HistoryError:
        if not self._schedule.fs[row]:
            return self._table.row_error(row, f"{self._table.field_columns['f']} is empty")
        return self._table.row_error(
            row, f"this row has no {self._table.field_columns['key']}, but others do"
        )
