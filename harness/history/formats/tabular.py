"""Convert tables to histories. A row is either a whole operation or a single event.

An ambiguous table is interpreted so as to avoid false positives, and a note records the assumption.
"""

from __future__ import annotations

import ast
import csv
import io
import json
import re
from collections import Counter
from collections.abc import Callable, Iterable, Iterator, Sequence
from contextlib import suppress
from datetime import UTC, datetime
from decimal import Decimal
from itertools import pairwise
from typing import Any
from warnings import catch_warnings, simplefilter

import msgspec
from msgspec import Struct
from msgspec.structs import replace

from weaklink.harness.base.errors import HistoryError
from weaklink.harness.history.formats.column_mapping import (
    DEFAULT_COLUMN_NAMES,
    NANOS_PER_UNIT,
    ColumnMapping,
)
from weaklink.harness.history.formats.span_nesting import SpanOperation, merge_nested_spans
from weaklink.harness.history.formatting import join_truncated
from weaklink.harness.history.op import FAIL, INFO, INVOKE, JSON_DECODE_ERRORS, OK

EventRow = tuple[int, dict[str, Any]]  # (line number, fields)

_TYPE_SYNONYMS = {
    word: type_
    for type_, words in {
        INVOKE: "invoke call start begin",
        OK: "ok success true t unset",
        FAIL: "fail",
        INFO: "info unknown timeout error failed failure false f",  # These may have taken effect.
    }.items()
    for word in words.split()
}
_READ_OPS = frozenset({"read", "get", "dequeue", "pop", "extract-min", "generate"})
_VALUELESS_OPS = _READ_OPS | {"acquire", "release", "delete"}
_NULL_SPELLINGS = r",null,NULL,\N,nil,(nil),<nil>,None,undefined,nan,NaN,NaT,<NA>"
_BOOLEANS = {"True": True, "TRUE": True, "False": False, "FALSE": False}
_LITERALS = dict.fromkeys(_NULL_SPELLINGS.split(",")) | _BOOLEANS
_BOOLEAN_SPELLINGS = {"true": True, "t": True, "false": False, "f": False}
_NUMBER = re.compile(r"-?\d{1,30}(?:\.\d*)?(?:[eE][-+]?\d\d?)?")
_JSON_NUMBER = re.compile(r"-?(?:0|[1-9][0-9]*)(?:\.[0-9]+)?(?:[eE][-+]?[0-9]+)?")
_DECIMAL_MARK = re.compile(r"\d[.eE]")
_ARITHMETIC_OPS = frozenset({"increment", "transfer", "insert"})
_FRACTION = re.compile(r"(?:(?<=:\d\d)|(?<=\d{6}))[.,](\d+)")
_TIME_ZONE = re.compile(r":\d\d(?:[.,]\d+)? ?[-+ZU]")
_UNIT_SUFFIX = re.compile(r"_(s|ms|us|ns)$")
_LITERAL_EVAL_ERRORS = SyntaxError, ValueError, TypeError, MemoryError  # what `literal_eval` raises
_OUTPUT_HINT = "--columns output=NAME"
# In ns: the year 1973 as a timestamp, and longer than any test.
_EPOCH_TIMESTAMP_THRESHOLD = 10**17


class TableRecord(Struct, frozen=True):
    """A row of a table.

    Attributes:
        line: The line number in the file.
        location: The prefix for error messages about the row.
        cells: The cells by column name, without surrounding whitespace.
        unstripped: The original text of the cells that had surrounding whitespace.
    """

    line: int
    location: str
    cells: dict[str, Any]
    unstripped: dict[str, str] = {}


class HistoryTable(Struct, frozen=True):
    """The rows of a file, with notes on the assumptions made while reading them."""

    source: str
    records: list[TableRecord]
    notes: tuple[str, ...] = ()
    is_spans: bool = False


def is_csv(text: str) -> bool:
    """Return whether `text` appears to start with a CSV header."""
    first, second, *_ = [*text[:65536].lstrip().splitlines(), "", ""]
    delimiter = _guess_delimiter(first)
    names = [_normalize_column_name(name.strip('" ')) for name in first.split(delimiter)]
    if len(names) < 3 or not all(re.fullmatch(r"(?:[^\W\d][^:\[]*)?", name) for name in names):
        return False
    has_known_column = any(
        name in defaults for name in names for defaults in DEFAULT_COLUMN_NAMES.values()
    )
    return has_known_column or second.count(delimiter) >= first.count(delimiter)


def read_csv(text: str, source: str) -> HistoryTable:
    """Parse CSV with a header line, detecting the delimiter. Raises HistoryError."""
    first = text.lstrip().partition("\n")[0]
    delimiter = _guess_delimiter(first)
    # Unless the header is padded, spaces are part of the values.
    is_padded = f"{delimiter} " in first or f" {delimiter}" in first
    csv.field_size_limit(max(len(text), csv.field_size_limit()))  # A cell may hold a whole set.
    lines = io.StringIO(text, newline="")
    reader = csv.reader(lines, delimiter=delimiter, skipinitialspace=is_padded, strict=True)
    names: list[str] = []
    records, line = [], 1
    try:
        for row in reader:
            cells = [cell.strip() for cell in row]
            if delimiter == ";":  # Such files use a decimal comma.
                cells = [re.sub(r"^(-?\d+),(\d+)$", r"\1.\2", cell) for cell in cells]
            if any(cells) and not names:
                names = cells
                if duplicates := [name for name in names if name and names.count(name) > 1]:
                    raise csv.Error(f"two columns are named {duplicates[0]!r}")
            elif any(cells) and cells != names:  # Concatenated files repeat the header.
                if len(cells) != len(names):
                    raise csv.Error(
                        f"the row has {len(cells)} cells, but the header has {len(names)} columns"
                    )
                named = {name: cell for name, cell in zip(names, cells, strict=True) if name}
                raw = zip(names, cells if is_padded else row, cells, strict=True)
                unstripped = {name: text for name, text, cell in raw if text != cell}
                records.append(TableRecord(line, f"{source}:{line}", named, unstripped))
            line = reader.line_num + 1
    except csv.Error as error:
        raise HistoryError(f"{source}:{line}: {error}", path=source, line=line) from None
    return HistoryTable(source, records)


def table_to_events(
    table: HistoryTable, mapping: ColumnMapping
) -> tuple[list[EventRow], list[str]]:
    """Convert a table to invocations and completions.

    Returns:
        The events in time order, and a note for each assumption that was made.

    Raises:
        HistoryError: If the table is empty, invalid or ambiguous.
    """
    if not table.records:
        raise HistoryError(
            f"{table.source}:1: the file contains no operations", path=table.source, line=1
        )
    reader = _TableReader(table, mapping)
    return reader.read_events(), reader.notes


class _TableReader:
    """Converts one table to events. `field_columns` maps each op field to its column."""

    def __init__(self, table: HistoryTable, mapping: ColumnMapping) -> None:
        self.table, self.mapping = table, mapping
        self.notes = list(table.notes)
        self.column_names = list({name: None for record in table.records for name in record.cells})
        self.field_columns: dict[str, str] = {}
        self._find_columns()
        self._text_numerals: dict[str, set[str]] = {}  # By key. See `_find_text_numerals`.
        used = {
            *self.field_columns.values(),
            *mapping.pattern_groups["only"],
            *mapping.pattern_groups["skip"],
        }
        builtin_prefixes = ("span.", "service.", "telemetry.") if table.is_spans else ()
        self.unused_columns = [
            name
            for name in self.column_names
            if name not in used and not name.startswith(builtin_prefixes)
        ]
        guessed = [
            f"{field}={c}"
            for field, c in self.field_columns.items()
            if field not in mapping.settings
        ]
        remarks = [f"guessed the column mapping: --columns {','.join(guessed)}"] if guessed else []
        remarks += (
            [f"unused columns: {', '.join(self.unused_columns)}"] if self.unused_columns else []
        )
        self.notes += ["; ".join(remarks)] if remarks else []
        if not {"type", "error"} & {*self.field_columns}:
            self.notes.append("no `type` column: treating every operation with an end time as ok")

    def read_events(self) -> list[EventRow]:
        """Return the table's invocations and completions as `(line number, fields)`, by time."""
        records = self._select_records()
        if "values" not in self.mapping.settings:
            self._find_text_numerals(records)
        are_events = "start" not in self.field_columns
        times = self._read_times(records, ("time",) if are_events else ("start", "end"))
        processes = self._read_processes(records)
        order = list(range(len(records)))
        if times[0][0] is not None:
            order = self._order_by_time(records, processes, [(t[0], t[-1] or t[0]) for t in times])
        read = self._read_event_rows if are_events else self._read_operation_rows
        rows = read((records[i], processes[i], times[i]) for i in order)
        self._require_value_columns(rows)
        if not are_events and rows[2:] and len({row["time"] for _, row in rows}) == 1:
            raise HistoryError(
                f"{self.table.source}:1: all operations have the same time",
                path=self.table.source,
                line=1,
            )
        if indeterminate := sum(row["type"] == INFO for _, row in rows):
            self.notes.append(
                f"operations that may or may not have taken effect: {indeterminate:,}"
            )
        return rows if are_events else sorted(rows, key=lambda row: row[1]["time"])

    def _order_by_time(
        self,
        records: Sequence[TableRecord],
        processes: Sequence[int],
        times: Sequence[tuple[int, int]],
    ) -> list[int]:
        """Return the row indices, sorted by their `(start, end)` times.

        Ties are resolved by the order in the file, which may be newest first.

        Raises:
            HistoryError: If the file is unsorted and two instantaneous operations of one process
                have the same time.
        """
        last_start: dict[int, int] = {}
        increases, decreases = False, False
        for process, (start, _) in zip(processes, times, strict=True):
            increases |= last_start.get(process, start) < start
            decreases |= last_start.get(process, start) > start
            last_start[process] = start
        if not increases and not decreases:
            decreases = times[0] != times[-1] and all(a >= b for a, b in pairwise(times))
        order = sorted(
            range(len(times))[:: -1 if decreases and not increases else 1], key=times.__getitem__
        )
        first_by_interval: dict[tuple[int, int, int], int] = {}
        for i in order if increases and decreases and "start" in self.field_columns else ():
            other = first_by_interval.setdefault((processes[i], *times[i]), i)
            if other != i and times[i][0] == times[i][1]:
                raise self._record_error(
                    records[i],
                    "cannot tell whether this operation precedes or follows the one on line "
                    f"{records[other].line}. Sort the rows by time, or ignore the process column "
                    "with --columns process=",
                )
        return order

    # Selecting columns and rows.

    def _find_columns(self) -> None:
        """Decide which table column holds each op field, and store that in `field_columns`.

        The user's `--columns` mapping takes precedence over the default column names.
        """
        explicit = {
            field: name
            for field, name in self.mapping.settings.items()
            if field in DEFAULT_COLUMN_NAMES
        }
        for name in (
            *explicit.values(),
            *self.mapping.pattern_groups["only"],
            *self.mapping.pattern_groups["skip"],
        ):
            if name and name not in self.column_names:
                raise self._table_error(f"{name!r} was not found")
        unassigned = {
            _normalize_column_name(name): name
            for name in self.column_names
            if name not in explicit.values()
        }
        column = self.field_columns
        for field, defaults in DEFAULT_COLUMN_NAMES.items():
            candidates = [
                name
                for name in defaults
                if name in unassigned and self._can_hold_field(field, unassigned[name])
            ]
            if explicit.get(field) or (candidates and field not in explicit):
                column[field] = explicit.get(field) or unassigned.pop(candidates[0])
        required = ("f", "start", "end")
        if not {"start", "end"} & {*column} and "type" in column:
            required = ("f", "process", "type")
        for field in required:
            if field not in column:
                raise self._table_error(
                    f"cannot find the `{field}` column. Specify it with --columns {field}=NAME"
                )
        if "start" in column:
            column.pop("time", None)

    def _can_hold_field(self, field: str, name: str) -> bool:
        """Return whether the contents of the column `name` suit the op field `field`.

        This matters only for a column called `result`, which may hold outcomes or returned values.
        """
        if field != "type" or _normalize_column_name(name) != "result":
            return True
        results = [(self._read_f(record), record.cells.get(name)) for record in self.table.records]
        if any(f == "contains" and isinstance(_parse_boolean(cell), bool) for f, cell in results):
            return False
        reads = [cell for f, cell in results if f in _READ_OPS]
        if reads and all(map(_is_null, reads)):  # The reads returned no value.
            return False
        return all(_is_null(cell) or self._translate_type(cell) for _, cell in results)

    def _select_records(self) -> list[TableRecord]:
        """Return the rows that are operations, and add a note that counts the others."""
        records = [
            record for record in self.table.records if self.mapping.accepts_row(record.cells)
        ]
        if self.table.is_spans:
            records = self._select_operation_spans(records)
        if not records:
            raise self._table_error("no operations remain after filtering")
        kept = set(map(id, records))
        dropped = (record for record in self.table.records if id(record) not in kept)
        dropped_counts = Counter(
            str(r.cells.get("span.name") or self._cell(r, "f")) for r in dropped
        )
        if dropped_counts:
            counts = (f"{name} ({count:,})" for name, count in dropped_counts.most_common())
            self.notes.append(f"ignored: {join_truncated(counts, 20)}")
        is_nestable = self.table.is_spans and "start" in self.field_columns
        return self._merge_nested_spans(records) if is_nestable else records

    def _merge_nested_spans(self, spans: Sequence[TableRecord]) -> list[TableRecord]:
        """Return one span for each operation, and add a note that counts the others."""
        unit = NANOS_PER_UNIT[self.mapping.settings.get("unit", "ns")]
        records = {
            SpanOperation(
                span.cells,
                self._read_f(span),
                self._read_node_and_key(span).get("key"),
                self._read_value(span, "value" if self._has_cell(span, "value") else "output"),
                self._read_time(span, "start", unit) or 0,
                self._read_time(span, "end", unit),
            ): span
            for span in spans
        }
        outermost = merge_nested_spans(list(records), [span.cells for span in self.table.records])
        if count := len(spans) - len(outermost):
            self.notes.append(f"merged nested spans that describe the same operation: {count:,}")
        merged = []
        for outer in outermost:
            changes: dict[str, Any] = {}
            if outer.nested and outer.cells["span.status"] == "unset":
                attempts = (records[inner] for inner in outer.nested)
                if all(self._read_type(attempt) != OK for attempt in attempts):
                    changes["span.failure"] = "every nested span failed"
            # A message takes effect when it is consumed, which may be after the producer's span.
            ends = [inner.end for inner in outer.nested if inner.cells["span.kind"] == "consumer"]
            if ends and outer.end is not None:
                end = min((end for end in ends if end is not None), default=None)
                if end is None or (end > outer.end and "process" in self.field_columns):
                    changes["span.failure"] = "consumed after the producer's span ended"
                elif end > outer.end:
                    changes[self.field_columns["end"]] = str(Decimal(end) / unit)
            merged.append(replace(records[outer], cells={**outer.cells, **changes}))
        return merged

    def _find_text_numerals(self, records: Sequence[TableRecord]) -> None:
        """Find the numerals that are labels instead of quantities, such as versions 1.1 and 1.10.

        If a key is written with two spellings of one number, merging them could hide a stale read.
        They stay merged if a third spelling shows that the store reformats numbers, or if the key
        is used for arithmetic.
        """
        fields = "value", "output", "old"
        if not any(_DECIMAL_MARK.search(str(self._cell(r, f))) for r in records for f in fields):
            return
        written: dict[tuple[str, Any], set[str]] = {}
        seen: dict[tuple[str, Any], set[str]] = {}
        names: dict[str, set[str]] = {}
        scalar_keys = set()
        for record in records:
            f, key = self._read_f(record), str(self._cell(record, "key"))
            names.setdefault(key, set()).add(f)
            values = [self._parse_cell(record, field, _Numeral) for field in fields]
            if f in _READ_OPS and _Numeral in map(type, values):
                scalar_keys.add(key)
            is_request = "start" in self.field_columns or self._read_type(record) == INVOKE
            stored = _stored_part(f, values[0]) if is_request else None
            for spellings, value in (seen, values), (written, stored):
                for numeral in _iter_numerals(value):
                    spellings.setdefault((key, _parse_numeral(numeral)), set()).add(str(numeral))
        examples = []
        for (key, number), numerals in written.items():
            is_arithmetic = names[key] & _ARITHMETIC_OPS or (
                "add" in names[key] and key in scalar_keys
            )
            if len(numerals) > 1 and numerals == seen[key, number] and not is_arithmetic:
                self._text_numerals.setdefault(key, set()).update(numerals - {str(number)})
                examples.append(" and ".join(sorted(numerals)))
        if examples:
            self.notes.append(
                f"{examples[0]} were each written: treating them as different values (change this "
                "with --columns values=numbers)"
            )

    def _select_operation_spans(self, spans: Sequence[TableRecord]) -> list[TableRecord]:
        """Return the OpenTelemetry spans that represent operations on the system under test.

        Spans are selected by operation name. A name is selected if any span with that name has a
        key or a value, or if the user listed the name in `--columns`. The `GET` span of an HTTP
        library is not treated as a `get` operation.

        Raises:
            HistoryError: If a span has a value but no operation name.
        """
        named = [(str(self._cell(span, "f")), span) for span in spans if self._has_cell(span, "f")]
        for span in spans:
            if not self._has_cell(span, "f") and (
                self._has_cell(span, "value") or self._has_cell(span, "output")
            ):
                raise self._record_error(
                    span,
                    f"the span has a value, but no {self.field_columns['f']}. If it is not an "
                    f"operation, use --columns skip.span.name={span.cells['span.name']}",
                )
        fields = "key", "value", "output"
        op_names = {
            name for name, span in named if any(self._has_cell(span, field) for field in fields)
        }
        op_names |= {name for name, _ in named if self.mapping.translate("f", name)}
        if "key" not in self.field_columns:
            all_names = {name for name, _ in named}
            valueless = {
                name for name in all_names - {"GET", "DELETE"} if name.lower() in _VALUELESS_OPS
            }
            op_names |= valueless if op_names else all_names
        return [span for name, span in named if name in op_names]

    def _table_error(self, message: str) -> HistoryError:
        """Create an error about the whole table, which lists the available columns."""
        kind = "attributes" if self.table.is_spans else "columns"
        return HistoryError(
            f"{self.table.source}:1: {message}. Available {kind}: {', '.join(self.column_names)}",
            path=self.table.source,
            line=1,
        )

    def _require_value_columns(self, rows: Sequence[EventRow]) -> None:
        """Raise HistoryError if the table's column of values was probably not recognized.

        This applies only if the table has columns that were not used. The signs are that operations
        need a value but no value column was found, or that every successful read returned nothing.
        """
        has_value_column = "value" in self.field_columns or "value" in self.mapping.settings
        if (
            self.unused_columns
            and not has_value_column
            and any(row["f"] not in _VALUELESS_OPS for _, row in rows)
        ):
            raise self._table_error(
                "cannot find the `value` column. Specify it with --columns value=NAME"
            )
        reads = [row["value"] for _, row in rows if row["type"] == OK and row["f"] in _READ_OPS]
        if (
            self.unused_columns
            and "output" not in self.field_columns
            and reads
            and reads == [None] * len(reads)
        ):
            raise self._table_error(f"no read has a value. Specify the column with {_OUTPUT_HINT}")

    # Building invocations and completions.

    def _read_operation_rows(
        self, ordered: Iterable[tuple[TableRecord, int, list[Any]]]
    ) -> list[EventRow]:
        """Convert a table that has one row per operation to history events.

        Each row becomes an invocation and a completion. `ordered` yields `(row, process number,
        [start time, end time])` in time order.
        """
        rows: list[EventRow] = []
        last_completion: dict[int, EventRow] = {}  # By process.
        for record, process, (start, end) in ordered:
            type_ = self._read_type(record) if end is not None else INFO
            type_ = INFO if type_ == INVOKE else type_
            if end is not None and end < start:
                raise self._record_error(record, "the operation ends before it starts")
            line, previous = last_completion.get(process, (0, {"time": start}))
            if previous["time"] > start and previous["type"] != INFO:
                raise self._record_error(
                    record,
                    f"{self.field_columns['process']} {self._cell(record, 'process')} is still "
                    f"busy with the operation on line {line}. If it runs operations concurrently, "
                    "ignore this column with --columns process=",
                )
            previous["time"] = min(previous["time"], start)
            invocation = self._build_invocation(record) | {"process": process, "time": start}
            completion = self._build_completion(record, invocation, type_) | {
                "time": start if end is None else end
            }
            last_completion[process] = record.line, completion
            rows += (record.line, invocation), last_completion[process]
        return rows

    def _read_event_rows(
        self, ordered: Iterable[tuple[TableRecord, int, list[Any]]]
    ) -> list[EventRow]:
        """Convert a table that has one row per invocation or completion to history events.

        `ordered` yields `(row, process number, [time])` in time order. Raises HistoryError if a
        completion has no invocation.
        """
        rows: list[EventRow] = []
        pending: dict[int, dict[str, Any]] = {}
        for record, process, (time,) in ordered:
            type_ = self._read_type(record)
            if type_ == INVOKE:
                row = pending[process] = self._build_invocation(record)
            elif process in pending:
                row = self._build_completion(record, pending.pop(process), type_)
                row |= self._read_node_and_key(record)
            else:
                raise self._record_error(
                    record,
                    "a completion has no invocation. If each row is a whole operation, use "
                    "--columns start=NAME,end=NAME. Available columns: "
                    f"{', '.join(self.column_names)}",
                )
            rows.append((record.line, row | {"process": process, "time": time}))
        return rows

    def _build_invocation(self, record: TableRecord) -> dict[str, Any]:
        """Return the fields of the invocation event for a table row: `f`, value, key and node."""
        f, value = self._read_f(record), self._read_value(record, "value")
        if not f:
            raise self._record_error(record, f"{self.field_columns['f']} is empty")
        if f in _READ_OPS and not is_read_only_txn(value):
            value = None
        elif f == "cas" and "old" in self.field_columns:
            value = [self._read_value(record, "old"), value]
        invocation = {"type": INVOKE, "f": f, "value": value, **self._read_node_and_key(record)}
        if (
            "key" not in invocation
            and "key" in self.field_columns
            and f != "txn"
            and self._has_keys()
        ):
            raise self._record_error(
                record, f"this row has no {self.field_columns['key']}, but others do"
            )
        return invocation

    def _read_node_and_key(self, record: TableRecord) -> dict[str, Any]:
        """Return the `node` and `key` fields of a row, omitting those that are empty."""
        fields: dict[str, Any] = {
            field: str(self._cell(record, field))
            for field in ("node", "key")
            if self._has_cell(record, field)
        }
        if re.fullmatch(r"0|-?[1-9][0-9]{0,17}", fields.get("key", "")):
            fields["key"] = int(fields["key"])
        return fields

    def _has_keys(self) -> bool:
        """Return whether the table's key column has a value in any row.

        If the column is empty in every row, it is removed from `field_columns`.
        """
        if not any(self._has_cell(record, "key") for record in self.table.records):
            del self.field_columns["key"]
        return "key" in self.field_columns

    def _build_completion(
        self, record: TableRecord, invocation: dict[str, Any], type_: str
    ) -> dict[str, Any]:
        """Return the fields of the completion event for a table row, with its result or error.

        `type_` is the row's outcome: "ok", "fail" or "info".
        """
        f = self._read_f(record) or invocation["f"]
        completion = invocation | {"type": type_, "f": f}
        if self._has_error(record):
            completion["error"] = self._cell(record, "error")
        elif type_ != OK and (failure := self._find_span_failure(record)):
            completion["error"] = failure
        if type_ != OK:
            return completion
        value, output = self._read_value(record, "value"), self._read_value(record, "output")
        if f == "cas" and isinstance(swapped := _parse_boolean(output), bool):
            return completion | {"type": OK if swapped else FAIL}
        if f == "contains":
            output = _parse_boolean(output)
        if f in _READ_OPS and invocation["value"] is None:
            return completion | {"value": self._resolve_read_result(record, value, output)}
        if output not in (None, "OK", "ok"):
            return completion | {"value": output}
        return completion if value is None or f == "cas" else completion | {"value": value}

    def _resolve_read_result(self, record: TableRecord, value: Any, output: Any) -> Any:
        """Choose the result of a read from its `value` and `output` cells.

        Raises:
            HistoryError: If they conflict and the user has not specified the output column.
        """
        if self.mapping.settings.get("output") or value is None:
            return output
        if output not in (None, value):
            both = f"{self.field_columns['value']} or {self.field_columns['output']}"
            raise self._record_error(
                record,
                f"the result of this read could be in column {both}. Specify the column with "
                f"{_OUTPUT_HINT}",
            )
        return value

    # Interpreting cells.

    def _cell(self, record: TableRecord, field: str) -> Any:
        return record.cells.get(self.field_columns.get(field, ""))

    def _has_cell(self, record: TableRecord, field: str) -> bool:
        return not _is_empty(self._cell(record, field))

    def _has_error(self, record: TableRecord) -> bool:
        """Return whether a row's error cell holds anything other than null, false or 0."""
        cell = self._cell(record, "error")
        return not _is_null(cell) and _parse_boolean(cell) not in (False, "0")

    def _find_span_failure(self, record: TableRecord) -> str | None:
        """Return the sign, other than its status, that a span's operation failed, or None."""
        failure: str | None = record.cells.get("span.failure")
        if failure or self._read_f(record) in _READ_OPS:
            return failure
        return record.cells.get("span.not_found")

    def _read_f(self, record: TableRecord) -> str:
        """Return a row's operation name, mapped by `--columns` or else lowercased, or ""."""
        cell = self._cell(record, "f")
        return "" if _is_empty(cell) else self.mapping.translate("f", cell) or str(cell).lower()

    def _translate_type(self, cell: Any) -> str | None:
        return self.mapping.translate("type", cell) or _TYPE_SYNONYMS.get(str(cell).lower())

    def _read_type(self, record: TableRecord) -> str:
        """Return a row's event type: "invoke", "ok", "fail" or "info".

        Raises HistoryError if its status is not recognized.
        """
        status = self._cell(record, "type")
        if _is_empty(status) or (_is_null(status) and not self._translate_type(status)):
            has_type_column = "type" in self.field_columns
            status = record.cells.get("span.status", "" if has_type_column else "ok")
            if self._has_error(record) and self._translate_type(status) == OK:
                status = "error"
            if self._translate_type(status) == OK and self._find_span_failure(record):
                return INFO
        type_ = self._translate_type(status) if status != "" else INFO
        if not type_:
            raise self._record_error(
                record,
                f"unknown {self.field_columns.get('type', 'status')} {status!r}. Use --columns "
                f"type.ok={status} if the operation took effect, type.fail={status} if it "
                f"certainly did not, or type.info={status} if the outcome is unknown",
            )
        return type_

    def _read_value(self, record: TableRecord, field: str) -> Any:
        """Return the parsed value of a row's cell in the column for `field`, such as "value".

        The cell is kept as text if the user's `--columns` option has the `values` setting.
        """
        cell = self._cell(record, field)
        if self.mapping.settings.get("values") == "text":
            text = record.unstripped.get(self.field_columns.get(field, ""), cell)
            return None if _is_empty(text) else str(text)
        if labels := self._text_numerals.get(str(self._cell(record, "key"))):
            return self._parse_cell(
                record, field, lambda text: text if text in labels else _parse_numeral(text)
            )
        return self._parse_cell(record, field, _parse_numeral)

    def _parse_cell(
        self, record: TableRecord, field: str, parse_number: Callable[[str], Any]
    ) -> Any:
        """Apply `parse_cell` to a row's cell for an op field such as "value"."""
        try:
            return parse_cell(self._cell(record, field), parse_number)
        except RecursionError:
            raise self._record_error(record, "nested too deeply") from None

    def _record_error(self, record: TableRecord, message: str) -> HistoryError:
        """Create a HistoryError that names the file and line of a table row."""
        return HistoryError(
            f"{record.location}: {message}", path=self.table.source, line=record.line
        )

    def _read_processes(self, records: Sequence[TableRecord]) -> list[int]:
        """Return each row's process number, assigning numbers if the table has names or none."""
        if "process" not in self.field_columns:
            self.notes.append("no `process` column: assuming one process per operation")
            return list(range(len(records)))
        for record in records:
            if not self._has_cell(record, "process"):
                raise self._record_error(record, f"{self.field_columns['process']} is empty")
        names = [str(self._cell(record, "process")) for record in records]
        if all(re.fullmatch(r"0|[1-9][0-9]{0,17}", name) for name in names):
            return list(map(int, names))
        numbers = {name: i for i, name in enumerate(dict.fromkeys(names))}
        self.notes.append(
            f"process {join_truncated((f'{i} is {name}' for name, i in numbers.items()), 10)}"
        )
        return [numbers[name] for name in names]

    def _read_times(self, records: Sequence[TableRecord], fields: Sequence[str]) -> list[list[Any]]:
        """Return the given time fields of each row, in nanoseconds.

        Absolute timestamps become relative to the earliest one. A missing end time is None, as is
        every time if the table has no time column.
        """
        if fields[0] not in self.field_columns:
            return [[None] for _ in records]
        unit = self._infer_time_units(records, fields)
        times = [
            [self._read_time(record, field, unit[field]) for field in fields] for record in records
        ]
        cells = (str(self._cell(record, field)) for record in records for field in fields)
        if len({bool(_TIME_ZONE.search(cell)) for cell in cells if ":" in cell}) > 1:
            self.notes.append("only some times have a time zone: assuming UTC for the others")
        first = min(row[0] or 0 for row in times)
        origin = 0 if 0 <= first < _EPOCH_TIMESTAMP_THRESHOLD else first
        for record, row in zip(records, times, strict=True):
            row[:] = [None if time is None else time - origin for time in row]
            if max(filter(None, row), default=0) >= 2**62:
                raise self._record_error(
                    record,
                    "this time is centuries after the first time in the file. If the unit is "
                    "wrong, set it with --columns unit=ns",
                )
        return times

    def _infer_time_units(
        self, records: Sequence[TableRecord], fields: Sequence[str]
    ) -> dict[str, int]:
        """Return the number of nanoseconds per unit for each time field, such as "start".

        The unit comes from `--columns`, the column name or the magnitude of the values, in that
        order.
        """
        unit = self.mapping.settings.get("unit") or ("ns" if self.table.is_spans else "")
        suffixes = {
            field: _UNIT_SUFFIX.search(_to_snake_case(self.field_columns[field]))
            for field in fields
        }
        unit = unit or next((match[1] for match in suffixes.values() if match), "")
        first = str(self._cell(records[0], fields[0]))
        if not unit and _NUMBER.fullmatch(first):
            epoch_units = (
                u for u, ns in NANOS_PER_UNIT.items() if 10**18 <= Decimal(first) * ns < 10**19
            )
            cells = (str(self._cell(record, field)) for record in records for field in fields)
            unit = next(
                epoch_units, "s" if any("." in c or "e-" in c.lower() for c in cells) else "ns"
            )
            self.notes.append(
                f"assuming that times are in {unit} (change this with --columns unit=)"
            )
        is_explicit = "unit" in self.mapping.settings
        return {
            f: NANOS_PER_UNIT[m[1] if m and not is_explicit else unit or "ns"]
            for f, m in suffixes.items()
        }

    def _read_time(self, record: TableRecord, field: str, unit: int) -> int | None:
        """Parse a row's time cell into nanoseconds, or return None for a missing end time.

        A plain number is multiplied by `unit`, which is in nanoseconds.
        """
        cell = self._cell(record, field)
        if field == "end" and _is_null(cell):
            return None
        try:
            return parse_time_ns(str(cell), unit)
        except (ValueError, OverflowError):
            message = (
                f"{self.field_columns[field]} is {cell!r}: expected a number or an ISO 8601 time"
            )
            raise self._record_error(record, f"{message}") from None


class _Numeral(str):
    """A number as it is spelled in a cell."""

    __slots__ = ()


def _iter_numerals(value: Any) -> Iterator[_Numeral]:
    if isinstance(value, _Numeral):
        yield value
    elif isinstance(value, (list, dict)):
        for item in value.values() if isinstance(value, dict) else value:
            yield from _iter_numerals(item)


def _stored_part(f: str, argument: Any) -> Any:
    """Return the part of an operation's argument that it stores, or None if it stores nothing."""
    if f in _READ_OPS or f in ("contains", "remove"):
        return None
    if f == "cas" and isinstance(argument, list):
        return argument[1:]
    if f == "txn" and isinstance(argument, list):
        parts = (part for part in argument if isinstance(part, list) and len(part) == 3)
        return [value for name, _, value in parts if name not in ("r", "read")]
    return argument


def is_read_only_txn(value: Any) -> bool:
    """Return whether a value is a non-empty list of `["r", key, value]` micro-operations."""
    is_list = isinstance(value, list) and bool(value)
    return is_list and all(
        isinstance(part, list) and len(part) == 3 and part[0] == "r" for part in value
    )


def _parse_numeral(text: str) -> int | float | str:
    """Convert a JSON number to an exact int if it is whole, and otherwise to a float.

    A number beyond the range of a float stays text.
    """
    number = float(text)
    if abs(number) == float("inf"):
        return text
    if not number.is_integer() or number == 0:
        return number or 0
    exact = Decimal(text)
    return int(exact) if exact == int(exact) else int(number)


def parse_cell(cell: Any, parse_number: Callable[[str], Any] = _parse_numeral) -> Any:
    """Parse a table cell as JSON or a Python literal, so that 1, 1.0 and "1" all become 1.

    Without this, a store that is given 1 and returns "1" would cause a false positive.
    `parse_number` converts the text of each number.

    >>> [parse_cell(cell) for cell in ("1", "1.0", '"1"', "007", "NULL", '["1", 2.5]')]
    [1, 1, 1, '007', None, [1, 2.5]]
    """
    if type(cell) in (int, float):
        return parse_number(repr(cell)) if _JSON_NUMBER.fullmatch(repr(cell)) else cell
    if isinstance(cell, list):
        return [parse_cell(item, parse_number) for item in cell]
    if isinstance(cell, dict):
        return {name: parse_cell(item, parse_number) for name, item in cell.items()}
    if not isinstance(cell, str):
        return cell
    if _JSON_NUMBER.fullmatch(cell):
        is_id = type(cell) is str and re.fullmatch(r"\d+[eE]\d+", cell)  # "12e3" may be a hex ID.
        return cell if is_id else parse_number(str(cell))
    if re.fullmatch(r"\{[\w,.-]*\}", cell):  # A PostgreSQL array.
        return parse_cell(re.findall(r"[^{},]+", cell), parse_number)
    with suppress(*JSON_DECODE_ERRORS):
        msgspec.json.decode(cell)  # This rejects what only Python's decoder accepts, such as NaN.
        return parse_cell(json.loads(cell, parse_float=_Numeral), parse_number)
    if cell[:1] in ("[", "("):  # A Python list or tuple.
        with suppress(*JSON_DECODE_ERRORS, *_LITERAL_EVAL_ERRORS), catch_warnings():
            simplefilter("ignore")
            items = msgspec.json.decode(msgspec.json.encode(ast.literal_eval(cell)))
            return parse_cell(items, parse_number)
    return _LITERALS.get(cell, cell)


def parse_time_ns(text: str, unit: int) -> int:
    """Parse a number or an ISO 8601 time into nanoseconds, without losing precision.

    A number is multiplied by `unit`, which is in nanoseconds. The default time zone is UTC.

    Raises:
        ValueError: If `text` is neither.

    >>> parse_time_ns("1790000000.000000001", 10**9)
    1790000000000000001
    >>> parse_time_ns("1970-01-01 01:00:01.5+01:00", 1)
    1500000000
    """
    if _NUMBER.fullmatch(text):
        return int(Decimal(text) * unit)
    fraction = _FRACTION.search(text)
    date = datetime.fromisoformat(_FRACTION.sub("", text).removesuffix(" UTC"))
    seconds = int(date.replace(tzinfo=date.tzinfo or UTC).timestamp())
    return seconds * 10**9 + (int(fraction[1][:9].ljust(9, "0")) if fraction else 0)


def _guess_delimiter(line: str) -> str:
    return max(",;\t|", key=line.count)


def _to_snake_case(name: str) -> str:
    return re.sub(r"(?<=[a-z])(?=[A-Z])|[ ()-]+", "_", name).lower().strip("_")


def _normalize_column_name(name: str) -> str:
    """Convert a column name to snake case, and remove its unit suffix.

    >>> _normalize_column_name("StartTime"), _normalize_column_name("end (ms)")
    ('start_time', 'end')
    """
    return _UNIT_SUFFIX.sub("", _to_snake_case(name))


def _is_empty(cell: Any) -> bool:
    return cell is None or cell == ""


def _is_null(cell: Any) -> bool:
    return _LITERALS.get(str(cell), cell) is None


def _parse_boolean(cell: Any) -> Any:
    return _BOOLEAN_SPELLINGS.get(str(cell).lower(), cell)
