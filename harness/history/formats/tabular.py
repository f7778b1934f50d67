"""Convert tables to histories. A row is either a whole operation or a single event.

An ambiguous table is interpreted so as to avoid false positives, and a note records the assumption.
A table is stored by column, and most columns are interpreted only once for each distinct cell.
"""

from __future__ import annotations

import csv
import io
import re
from collections import Counter
from collections.abc import Callable, Collection, Iterable, Iterator, Sequence
from contextlib import suppress
from decimal import Decimal
from functools import partial
from itertools import chain, compress, islice, pairwise
from operator import le, lt
from typing import Any

from msgspec import UNSET, Struct, json
from msgspec.structs import replace

from weaklink.harness.base.errors import HistoryError, truncate_middle
from weaklink.harness.history.formats.cell_kernels import CsvColumns, read_common_cell
from weaklink.harness.history.formats.column_mapping import (
    DEFAULT_COLUMN_NAMES,
    NANOS_PER_UNIT,
    ColumnMapping,
)
from weaklink.harness.history.formats.span_nesting import SpanOperation, merge_nested_spans
from weaklink.harness.history.formats.table_cells import (
    NULL_WORDS,
    NUMERIC_TIME,
    CellParser,
    Numeral,
    TableDialect,
    find_respelled_numbers,
    find_shapes,
    infer_dialect,
    is_empty,
    is_null,
    iter_numerals,
    mentions_number,
    parse_boolean,
    parse_key,
    parse_numeral,
    parse_time_column,
)
from weaklink.harness.history.formatting import join_truncated
from weaklink.harness.history.op import FAIL, INFO, INVOKE, JSON_DECODE_ERRORS, OK, OpFields
from weaklink.harness.history.values import format_key_name, values_equal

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
_STORING_OPS = frozenset(
    {"write", "put", "cas", "add", "append", "enqueue", "push", "insert", "broadcast", "echo"}
)
_ARITHMETIC_OPS = frozenset({"increment", "transfer", "insert"})
_TIME_ZONE = re.compile(r":\d\d(?:[.,]\d+)? ?[-+ZU]")
_UNIT_SUFFIX = re.compile(r"_(s|ms|us|ns)$")
_QUOTING_HINT = 'Enclose a cell that contains quotes in "...", and double the quotes inside it'
_OUTPUT_HINT = "--columns output=NAME"
# In ns: the year 1973 as a timestamp, and longer than any test.
_EPOCH_TIMESTAMP_THRESHOLD = 10**17
_DECIMAL_COMMA = re.compile(r"-?\d+,\d+")
_PROCESS_NUMBER = re.compile(r"0|[1-9][0-9]{0,17}")
_VALUE_FIELDS = "value", "output", "old"
_BARE_WORD = re.compile(r"""[^\d"\[{]\D{0,20}""")
_MAX_POSSIBLE_NULLS = 3  # Each costs another check of an invalid history.
_LEADING_COMMENTS = re.compile(rb"(?:#[^\n{]*\n)+")


class HistoryTable(Struct, frozen=True):
    """The cells of a file.

    Attributes:
        source: The file's name.
        lines: The line number of each row.
        columns: The cells by column name, without surrounding whitespace. A missing cell is None.
        unstripped: The original cells of the columns that had surrounding whitespace.
        notes: The assumptions made while reading the file.
        is_spans: Whether the rows are spans, whose cells are JSON values instead of strings.
    """

    source: str
    lines: Sequence[int]
    columns: dict[str, list[Any]]
    unstripped: dict[str, list[str]] = {}
    notes: tuple[str, ...] = ()
    is_spans: bool = False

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
            {name: _take(column, rows) for name, column in group.items()}
            for group in (self.columns, self.unstripped)
        )
        return replace(self, lines=_take(self.lines, rows), columns=columns, unstripped=unstripped)


def _take(column: Sequence[Any], rows: Iterable[int]) -> list[Any]:
    return list(column) if rows == range(len(column)) else [column[row] for row in rows]


def blank_leading_comments(data: bytes) -> bytes:
    """Replace the comments before a CSV header, such as PowerShell's `#TYPE`, with empty lines."""
    comments = _LEADING_COMMENTS.match(data)
    if comments and is_csv(data[comments.end() :][:65536].decode(errors="replace")):
        return b"\n" * comments[0].count(b"\n") + data[comments.end() :]
    return data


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


def read_csv(data: bytes, source: str) -> HistoryTable:
    """Parse CSV in UTF-8 with a header line, detecting the delimiter. Raises HistoryError."""
    text = io.TextIOWrapper(io.BytesIO(data), "utf-8", newline="")
    first = next(filter(None, map(str.lstrip, text)), "")
    text.seek(0)
    delimiter = _guess_delimiter(first)
    # Unless the header is padded, spaces are part of the values.
    is_padded = f"{delimiter} " in first or f" {delimiter}" in first
    csv.field_size_limit(max(len(data), csv.field_size_limit()))  # A cell may hold a whole set.
    reader = csv.reader(text, delimiter=delimiter, skipinitialspace=is_padded, strict=True)
    rows = CsvColumns(reader)
    try:
        names = _read_csv_rows(rows)
    except csv.Error as error:
        message = str(error)
        if message == "unexpected end of data":
            message = f"a quote in this row is never closed. {_QUOTING_HINT}"
        elif "expected after" in message:
            message = (
                f"a quoted cell starts in this row, but text follows its closing quote on line "
                f"{reader.line_num}. {_QUOTING_HINT}"
            )
        raise HistoryError(
            f"{source}:{rows.line}: {message}", path=source, line=rows.line
        ) from None
    columns = {}
    unstripped = {}
    for name, raw in compress(zip(names, rows.columns, strict=True), names):
        column = list(map(str.strip, raw))
        if delimiter == ";" and "," in "".join(column):  # Such files use a decimal comma.
            column = [c.replace(",", ".") if _DECIMAL_COMMA.fullmatch(c) else c for c in column]
        columns[name] = raw if column == raw else column
        if columns[name] is not raw and not is_padded:
            unstripped[name] = raw
    return HistoryTable(source, rows.lines, columns, unstripped)


def _read_csv_rows(rows: CsvColumns) -> list[str]:
    """Collect all rows of data, and return the names in the header. Raises csv.Error."""
    names: list[str] = []
    while (row := rows.add_regular_rows()) is not None:
        cells = list(map(str.strip, row))
        if any(cells) and not names:
            rows.set_header(names := cells)
            if duplicates := [name for name in names if name and names.count(name) > 1]:
                raise csv.Error(f"two columns are named {duplicates[0]!r}")
        elif any(cells) and cells != names:  # Concatenated files repeat the header.
            if len(cells) != len(names):
                raise csv.Error(
                    f"the row has {len(cells)} cells, but the header has {len(names)} columns"
                )
            rows.add_row(row)
    return names


class _Schedule(Struct, frozen=True):
    """The row, type and time of each event, in time order."""

    rows: Sequence[int]
    types: list[str]
    times: Sequence[int | None]


class TableEvents:
    """The invocations and completions of a table. Iterating yields them in time order.

    Attributes:
        lines: The line number of each event.
        notes: A sentence for each assumption that was made.
        field_columns: The name of the column that holds each op field.

    Raises:
        HistoryError: If the table is empty, invalid or ambiguous. Iterating may also raise it.
    """

    def __init__(self, table: HistoryTable, mapping: ColumnMapping) -> None:
        if not table.lines:
            raise HistoryError(
                f"{table.source}:1: the file contains no operations", path=table.source, line=1
            )
        self.table = table
        self.mapping = mapping
        self.notes = list(table.notes)
        self.column_names = list(table.columns)
        self._has_span_columns = any(name.startswith("span.") for name in table.columns)
        self.field_columns: dict[str, str] = {}
        self._find_columns()
        if null := mapping.settings.get("null"):
            self._clear_cells(null)
        self._has_null_read = False  # Set by iterating.
        self._text_numerals: dict[str, set[str]] = {}  # By key. See `_find_text_numerals`.
        self._note_columns()
        self._has_keys = not all(map(is_empty, chain(*self._present_columns("key"))))
        self._select_rows()
        self._fs: list[str] = self._map_rows(self._read_f, "f")
        self._schedule_events()
        is_inferred = mapping.settings.get("values") not in ("text", "json")
        spaced_texts = self._restore_whitespace() if is_inferred else set()
        self._dialect = self._infer_dialect(self._fs)
        if is_inferred:
            self._dialect.plain_texts = spaced_texts | self._find_non_null_words()
        if "values" not in mapping.settings:
            self._find_text_numerals()
        self._require_value_columns()
        if indeterminate := self._schedule.types.count(INFO):
            self.notes.append(
                f"operations that may or may not have taken effect: {indeterminate:,}"
            )
        self.lines = _take(self.table.lines, self._schedule.rows)

    def _note_columns(self) -> None:
        """Add notes about the columns that were guessed, unused or missing."""
        table = self.table
        mapping = self.mapping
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
        if not {"type", "error"} & set(self.field_columns):
            self.notes.append("no `type` column: treating every operation with an end time as ok")

    def _schedule_events(self) -> None:
        """Determine the process of each row, and the order of the events."""
        are_events = "start" not in self.field_columns
        times = self._read_times(("time",) if are_events else ("start", "end"))
        starts = times[0]
        ends = times[-1]
        self._processes = self._read_processes()
        order: Sequence[int] = self.table.rows
        is_before = le if are_events else lt
        if starts[0] is not None and not all(map(is_before, starts, islice(starts, 1, None))):
            intervals = [(start, end or start) for start, end in zip(starts, ends, strict=True)]
            order = self._order_by_time(self._processes, intervals)
        if are_events:
            types = self._map_rows(self._read_type, "type", "error")
            self._schedule = _Schedule(order, _take(types, order), _take(starts, order))
        else:
            self._schedule = self._schedule_operations(order, starts, ends)

    def _order_by_time(
        self, processes: Sequence[int], times: Sequence[tuple[int, int]]
    ) -> list[int]:
        """Return the row indices, sorted by their `(start, end)` times.

        Ties are resolved by the order in the file, which may be newest first.

        Raises:
            HistoryError: If the file is unsorted and two instantaneous operations of one process
                have the same time.
        """
        last_start: dict[int, int] = {}
        increases = False
        decreases = False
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
                raise self._row_error(
                    i,
                    "cannot tell whether this operation precedes or follows the one on line "
                    f"{self.table.lines[other]}. Sort the rows by time, or ignore the process "
                    "column with --columns process=",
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
        if not {"start", "end"} & set(column) and "type" in column:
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
        pairs = zip(self._map_rows(self._read_f, "f"), self.table.columns[name], strict=True)
        results = list(pairs) if self.table.is_spans else set(pairs)
        if any(f == "contains" and isinstance(parse_boolean(cell), bool) for f, cell in results):
            return False
        reads = [cell for f, cell in results if f in _READ_OPS]
        if reads and all(map(is_null, reads)):  # The reads returned no value.
            return False
        return all(is_null(cell) or self._translate_type(cell) for _, cell in results)

    def _select_rows(self) -> None:
        """Keep only the rows that are operations, and add a note that counts the others."""
        table = self.table
        groups = self.mapping.pattern_groups
        filtered = [table.columns[name] for name in (*groups["only"], *groups["skip"])]
        if not filtered and not table.is_spans:
            return
        is_accepted = self._map_distinct(
            lambda row: self.mapping.accepts_row(table.get_cells(row)), filtered
        )
        rows = list(compress(table.rows, is_accepted))
        if table.is_spans:
            rows = self._select_operation_spans(rows)
        if not rows:
            raise self._table_error("no operations remain after filtering")
        dropped_counts = Counter(
            str(self._named_cell(row, "span.name") or self._cell(row, "f"))
            for row in sorted(set(table.rows).difference(rows))
        )
        if dropped_counts:
            counts = (f"{name} ({count:,})" for name, count in dropped_counts.most_common())
            self.notes.append(f"ignored: {join_truncated(counts, 20)}")
        is_nestable = table.is_spans and "start" in self.field_columns
        self.table = self._merge_nested_spans(rows) if is_nestable else table.select(rows)

    def _merge_nested_spans(self, spans: Sequence[int]) -> HistoryTable:
        """Return one span for each operation, and add a note that counts the others."""
        unit = NANOS_PER_UNIT[self.mapping.settings.get("unit", "ns")]
        cells = list(map(self.table.get_cells, self.table.rows))
        starts, ends = (self._read_time_column(field, unit, spans) for field in ("start", "end"))
        self._dialect = self._infer_dialect(self._map_rows(self._read_f, "f"))
        read_value, read_output, _ = self._create_value_readers()
        rows = {
            SpanOperation(
                cells[span],
                self._read_f(span),
                self._read_key(span) if self._has_cell(span, "key") else None,
                read_value(span) if self._has_cell(span, "value") else read_output(span),
                start,
                end,
            ): span
            for span, start, end in zip(spans, starts, ends, strict=True)
        }
        outermost = merge_nested_spans(list(rows), cells)
        if count := len(spans) - len(outermost):
            self.notes.append(f"merged nested spans that describe the same operation: {count:,}")
        merged = self.table.select([rows[outer] for outer in outermost])
        failures = merged.columns.setdefault("span.failure", [None] * len(outermost))
        for row, outer in enumerate(outermost):
            if outer.nested and outer.cells["span.status"] == "unset":
                attempts = (rows[inner] for inner in outer.nested)
                if all(self._read_type(attempt) != OK for attempt in attempts):
                    failures[row] = "every nested span failed"
            # A message takes effect when it is consumed, which may be after the producer's span.
            ends = [inner.end for inner in outer.nested if inner.cells["span.kind"] == "consumer"]
            if ends and outer.end is not None:
                end = min((end for end in ends if end is not None), default=None)
                if end is None or (end > outer.end and "process" in self.field_columns):
                    failures[row] = "consumed after the producer's span ended"
                elif end > outer.end:
                    merged.columns[self.field_columns["end"]][row] = str(Decimal(end) / unit)
        return merged

    def _infer_dialect(self, fs: list[str]) -> TableDialect:
        """Infer how values are spelled, given the operation name of each row."""
        names = set(fs)
        fields = {*_VALUE_FIELDS, *(["key"] if "txn" in names else [])} & set(self.field_columns)
        sends_one_value = map((names - _VALUELESS_OPS - {"cas", "txn"}).__contains__, fs)
        arguments = compress(self._text_column("value"), sends_one_value)
        return infer_dialect(list(map(self._text_column, fields)), arguments)

    def _clear_cells(self, text: str) -> None:
        """Empty the cells that equal `text`, except in the columns of names."""
        names = {self.field_columns.get(field) for field in ("f", "key", "process")}
        for columns in (self.table.columns, self.table.unstripped):
            for name in columns.keys() - names:
                columns[name] = ["" if cell == text else cell for cell in columns[name]]

    def _find_event_cells(self, cells: list[Any], type_: str, fs: Collection[str]) -> set[Any]:
        """Return a column's distinct cells for the events of one type of the operations `fs`."""
        rows = compress(self._schedule.rows, map(type_.__eq__, self._schedule.types))
        return {str(cells[row]) for row in rows if self._fs[row] in fs}

    def _restore_whitespace(self) -> set[str]:
        """Restore the whitespace that is part of a value or a key, and return those cells."""
        raw = self.table.unstripped
        names = self.field_columns
        fields = {field for field, name in names.items() if name in raw}
        spaced = {field: {c for c in raw[names[field]] if c != c.strip()} for field in fields}
        if not fields or any(map(spaced.get, ("f", "start", "end", "time"))):  # This is padding.
            return set()
        values = raw[names["value"]] if "value" in fields else self._column("value")
        written = self._find_event_cells(values, INVOKE, set(self._fs) - _VALUELESS_OPS)
        spellings = Counter(map(str.strip, written | {""}))
        parse = CellParser(TableDialect()).parse_quickly
        restored = set()
        for field in fields & {*_VALUE_FIELDS, "key"}:
            kept = {
                cell
                for cell in spaced[field]
                if (text := cell.strip())[:1] not in ("[", "{", "(", '"')
                and (parse(text) == text or (cell in written and spellings[text] > 1))
            }
            pairs = zip(raw[names[field]], self._column(field), strict=True)
            self.table.columns[names[field]] = [a if a in kept else b for a, b in pairs]
            restored |= kept
        return restored

    def _find_non_null_words(self) -> frozenset[str]:
        """Return the NULL_WORDS that are text in this table."""
        if "null" in self.mapping.settings:
            return NULL_WORDS - {self.mapping.settings["null"]}
        cells = self._text_column("value")
        if self._dialect.quotes_strings or NULL_WORDS.isdisjoint(cells):
            return frozenset()
        words = NULL_WORDS & self._find_event_cells(cells, INVOKE, _STORING_OPS)
        if words and ("output" in self.field_columns or "start" not in self.field_columns):
            words -= self._find_event_cells(cells, INVOKE, _READ_OPS)  # A read has no argument.
        self.notes += [
            f"{word} was written: treating it as text (change this with --columns null={word})"
            for word in sorted(words)
        ]
        return words

    def find_possible_nulls(self) -> tuple[str, ...]:
        """Return the words that were read as text, but may mean null. Call it after iterating."""
        settings = self.mapping.settings
        if self._has_null_read or "null" in settings or settings.get("values") in ("text", "json"):
            return ()
        counts = Counter(self._text_column("output" if "output" in self.field_columns else "value"))
        parse = CellParser(TableDialect()).parse
        words = {word for word in filter(_BARE_WORD.fullmatch, counts) if parse(word) == word}
        if words:
            words -= self._find_event_cells(self._column("value"), INVOKE, _STORING_OPS)
        words |= NULL_WORDS.intersection(self._dialect.plain_texts)
        return tuple(sorted(words, key=lambda word: (-counts[word], word))[:_MAX_POSSIBLE_NULLS])

    def _find_text_numerals(self) -> None:
        """Find the numerals that are labels instead of quantities, such as versions 1.1 and 1.10.

        If a key is written with two spellings of one number, merging them could hide a stale read.
        The same applies to generated IDs and to the keys in transactions. The spellings stay merged
        if a third shows that the store reformats numbers, or if the key is used for arithmetic.
        """
        cells = self._text_column("value")
        if "generate" in self._fs:
            cells = cells + self._text_column("output")
        numbers = find_respelled_numbers(cells)
        if not numbers:
            return
        parser = CellParser(self._dialect, Numeral)
        written: dict[tuple[str, Any, int], set[str]] = {}  # Keys and values are kept apart.
        seen: dict[tuple[str, Any], set[str]] = {}

        def collect_spellings(row: int) -> None:
            if not mentions_number(
                " ".join(str(self._cell(row, f)) for f in _VALUE_FIELDS), numbers
            ):
                return
            f, key = self._fs[row], str(self._cell(row, "key"))
            values = self._read_spellings(row, parser)
            is_request = "start" in self.field_columns or self._read_type(row) == INVOKE
            for numeral in iter_numerals(values):
                seen.setdefault((key, parse_numeral(numeral)), set()).add(str(numeral))
            parts = _stored_parts(f, values[0]) if is_request else []
            for role, part in enumerate([values] if f == "generate" else parts):
                for numeral in iter_numerals(part):
                    written.setdefault((key, parse_numeral(numeral), role), set()).add(str(numeral))

        self._map_rows(collect_spellings, "f", "key", "type", *_VALUE_FIELDS)
        arithmetic_keys = self._find_arithmetic_keys(parser)
        examples = []
        for (key, number, _), numerals in written.items():
            if len(numerals) > 1 and numerals == seen[key, number] and key not in arithmetic_keys:
                self._text_numerals.setdefault(key, set()).update(numerals - {str(number)})
                examples.append(" and ".join(sorted(numerals)))
        if examples:
            self.notes.append(
                f"{examples[0]} were each written: treating them as different values (change this "
                "with --columns values=numbers)"
            )

    def _find_arithmetic_keys(self, parser: CellParser) -> set[str]:
        """Return the keys that are counters, accounts or priority queues."""
        keys = list(map(str, self._column("key")))
        uses = set(zip(self._fs, keys, strict=True))
        found = {key for f, key in uses if f in _ARITHMETIC_OPS}
        for row, (f, key) in enumerate(zip(self._fs, keys, strict=True)):
            # An `add` is arithmetic if the key is read as a number instead of a set.
            if f in _READ_OPS and ("add", key) in uses and key not in found:
                if Numeral in map(type, self._read_spellings(row, parser)):
                    found.add(key)
        return found

    def _select_operation_spans(self, spans: Sequence[int]) -> list[int]:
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
                raise self._row_error(
                    span,
                    f"the span has a value, but no {self.field_columns['f']}. If it is not an "
                    f"operation, use --columns "
                    f"skip.span.name={self._named_cell(span, 'span.name')}",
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

    def _require_value_columns(self) -> None:
        """Raise HistoryError if the table's column of values was probably not recognized.

        This applies only if the table has columns that were not used. The signs are that operations
        need a value but no value column was found, or that every successful read returned nothing.
        """
        has_value_column = "value" in self.field_columns or "value" in self.mapping.settings
        if (
            self.unused_columns
            and not has_value_column
            and not _VALUELESS_OPS.issuperset(filter(None, self._fs))
        ):
            raise self._table_error(
                "cannot find the `value` column. Specify it with --columns value=NAME"
            )
        if (
            not self.unused_columns
            or "output" in self.field_columns | self.mapping.settings
            or _READ_OPS.isdisjoint(self._fs)
        ):
            return
        reads = (value for _, _, _, type_, f, value, *_ in self if type_ == OK and f in _READ_OPS)
        if next(reads, UNSET) is None and all(value is None for value in reads):
            if names := list(filter(self._may_hold_results, self.unused_columns)):
                raise self._table_error(
                    f"no read has a value. If the results are in {' or '.join(names)}, use "
                    f"{_OUTPUT_HINT}. If every read returned null, use --columns output= instead"
                )

    def _may_hold_results(self, name: str) -> bool:
        """Return whether a column has data for reads, and at most a placeholder for invocations."""
        cells = self.table.columns[name]
        before = set()
        if "start" not in self.field_columns:
            before = self._find_event_cells(cells, INVOKE, set(self._fs))
        after = self._find_event_cells(cells, OK, {*_READ_OPS, ""}) - before
        return len(before - NULL_WORDS - {""}) <= 1 and not all(map(is_null, after))

    # Building invocations and completions.

    def _schedule_operations(
        self, order: Sequence[int], starts: list[int], ends: list[int | None]
    ) -> _Schedule:
        """Give each row an invocation and a completion. `order` has the rows in time order."""
        outcomes = self._map_distinct(
            lambda row: INFO if ends[row] is None or (t := self._read_type(row)) == INVOKE else t,
            [*self._present_columns("type", "error"), [end is None for end in ends]],
        )
        # Events 2i and 2i + 1 belong to the row order[i].
        rows = [0] * (2 * len(order))
        types = [INVOKE] * (2 * len(order))
        times = list[int]()
        rows[::2] = rows[1::2] = list(order)
        types[1::2] = _take(outcomes, order)
        last_completion: dict[int, int] = {}  # By process.
        for row in order:
            process = self._processes[row]
            start = starts[row]
            end = ends[row]
            if end is not None and end < start:
                raise self._row_error(row, "the operation ends before it starts")
            previous = last_completion.get(process)
            if previous and times[previous] > start:
                if types[previous] != INFO:
                    raise self._row_error(
                        row,
                        f"{self.field_columns['process']} {self._cell(row, 'process')} is still "
                        f"busy with the operation on line {self.table.lines[rows[previous]]}. If "
                        "it runs operations concurrently, ignore this column with "
                        "--columns process=",
                    )
                times[previous] = start
            last_completion[process] = len(times) + 1
            times += start, start if end is None else end
        events = sorted(range(len(times)), key=times.__getitem__)
        if len(events) > 2 and times[events[0]] == times[events[-1]]:
            source = self.table.source
            raise HistoryError(
                f"{source}:1: all operations have the same time", path=source, line=1
            )
        return _Schedule(_take(rows, events), _take(types, events), _take(times, events))

    def __iter__(self) -> Iterator[OpFields]:
        schedule = self._schedule
        fs = self._fs
        processes = self._processes
        keys = self._map_rows(self._read_key, "key")
        nodes = self._map_rows(self._read_node, "node")
        errors = self._map_rows(self._read_error, "error")
        read_value, read_output, read_old = self._create_value_readers()
        has_output = "output" in self.field_columns
        has_old = "old" in self.field_columns
        pending: dict[int, tuple[int, Any, Any]] = {}  # By process: the row, value and argument.
        for row, type_, time in zip(schedule.rows, schedule.types, schedule.times, strict=True):
            process = processes[row]
            f = fs[row]
            key = keys[row]
            node = nodes[row]
            if type_ == INVOKE:
                if not f or (self._has_keys and key is UNSET and f != "txn"):
                    raise self._incomplete_row_error(row)
                value = argument = read_value(row)
                if f in _READ_OPS and not (type(value) is list and is_read_only_txn(value)):
                    argument = None
                elif has_old and f == "cas":
                    argument = [read_old(row), value]
                pending[process] = row, value, argument
                yield None, time, process, INVOKE, f, argument, UNSET, key, node
                continue
            if process not in pending:
                raise self._row_error(
                    row,
                    "a completion has no invocation. If each row is a whole operation, use "
                    "--columns start=NAME,end=NAME. Available columns: "
                    f"{', '.join(self.column_names)}",
                )
            (call, sent, result), error = pending.pop(process), errors[row]
            value = sent
            if call != row:
                f = f or fs[call]
                value = read_value(row) if type_ == OK else None
                key = keys[call] if key is UNSET else key
                node = node or nodes[call]
            if type_ == OK and result is None and f in _READ_OPS:
                result = read_output(row) if has_output else value
                if has_output and value is not None:
                    result = self._resolve_read_result(row, value, result)
                self._has_null_read |= result is None
            elif type_ == OK and (has_output or call != row):
                output = read_output(row) if has_output else value
                if call != row and output in (None, "OK", "ok") and value not in (None, sent):
                    output = value
                if has_output or not (has_old and f == "cas" and output == sent):
                    type_, result = _interpret_output(f, result, output)
            elif self._has_span_columns and error is UNSET:
                error = self._find_span_failure(row) or UNSET
            yield None, time, process, type_, f, result, error, key, node

    def list_assumptions(self) -> tuple[str, ...]:
        """Return the notes, including those that result from iterating."""
        if not (text := truncate_middle(self._dialect.unquoted_example, 40)):
            return tuple(self.notes)
        note = (
            f"{text} occurs with and without quotes: treating both as the same value (change this "
            "with --columns values=json)"
        )
        return (*self.notes, note)

    def _incomplete_row_error(self, row: int) -> HistoryError:
        if not self._fs[row]:
            return self._row_error(row, f"{self.field_columns['f']} is empty")
        return self._row_error(row, f"this row has no {self.field_columns['key']}, but others do")

    def _resolve_read_result(self, row: int, value: Any, output: Any) -> Any:
        """Choose the result of a read from its `value` and `output` cells.

        Raises:
            HistoryError: If they conflict and the user has not specified the output column.
        """
        if self.mapping.settings.get("output"):
            return output
        if output is not None and not values_equal(output, value):
            both = f"{self.field_columns['value']} or {self.field_columns['output']}"
            raise self._row_error(
                row,
                f"the result of this read could be in column {both}. Specify the column with "
                f"{_OUTPUT_HINT}",
            )
        return value

    # Interpreting cells.

    def _cell(self, row: int, field: str) -> Any:
        return self._named_cell(row, self.field_columns.get(field, ""))

    def _named_cell(self, row: int, name: str) -> Any:
        column = self.table.columns.get(name)
        return None if column is None else column[row]

    def _column(self, field: str) -> list[Any]:
        return (self._present_columns(field) or [[None] * len(self.table.lines)])[0]

    def _present_columns(self, *fields: str) -> list[list[Any]]:
        names = self.field_columns
        return [self.table.columns[names[field]] for field in fields if field in names]

    def _map_rows(self, read: Callable[[int], Any], *fields: str) -> list[Any]:
        """Return `read(row)` for each row, given that it depends only on the cells for `fields`."""
        return self._map_distinct(read, self._present_columns(*fields))

    def _map_distinct(self, read: Callable[[int], Any], columns: list[list[Any]]) -> list[Any]:
        """Return `read(row)` for each row, with one call for all rows that agree in `columns`."""
        rows = self.table.rows
        if self._has_span_columns:  # These may be unhashable, and affect the outcome of a row.
            return list(map(read, rows))
        if not columns:
            return [read(0)] * len(rows)
        first_rows: dict[Any, int] = {}
        cells = columns[0] if len(columns) == 1 else zip(*columns, strict=True)
        representatives = list(map(first_rows.setdefault, cells, rows))
        results = {row: read(row) for row in first_rows.values()}
        return list(map(results.__getitem__, representatives))

    def _read_key(self, row: int) -> Any:
        if is_empty(cell := self._cell(row, "key")):
            return UNSET
        if self.mapping.settings.get("values") == "json":
            with suppress(*JSON_DECODE_ERRORS):
                return json.decode(cell) if isinstance(cell, str) else cell
        return parse_key(format_key_name(cell))

    def _read_node(self, row: int) -> Any:
        return str(self._cell(row, "node")) if self._has_cell(row, "node") else UNSET

    def _read_error(self, row: int) -> Any:
        return self._cell(row, "error") if self._has_error(row) else UNSET

    def _has_cell(self, row: int, field: str) -> bool:
        return not is_empty(self._cell(row, field))

    def _has_error(self, row: int) -> bool:
        """Return whether a row's error cell holds anything other than null, false or 0."""
        cell = self._cell(row, "error")
        return not is_null(cell) and parse_boolean(cell) not in (False, "0")

    def _find_span_failure(self, row: int) -> str | None:
        """Return the sign, other than its status, that a span's operation failed, or None."""
        failure: str | None = self._named_cell(row, "span.failure")
        if not failure and self._read_f(row) not in _READ_OPS:
            failure = self._named_cell(row, "span.not_found")
        return failure

    def _read_f(self, row: int) -> str:
        """Return a row's operation name, mapped by `--columns` or else lowercased, or ""."""
        cell = self._cell(row, "f")
        return "" if is_empty(cell) else self.mapping.translate("f", cell) or str(cell).lower()

    def _translate_type(self, cell: Any) -> str | None:
        return self.mapping.translate("type", cell) or _TYPE_SYNONYMS.get(str(cell).lower())

    def _read_type(self, row: int) -> str:
        """Return a row's event type: "invoke", "ok", "fail" or "info".

        Raises HistoryError if its status is not recognized.
        """
        status = self._cell(row, "type")
        if is_empty(status) or (is_null(status) and not self._translate_type(status)):
            if (status := self._named_cell(row, "span.status")) is None:
                status = "" if "type" in self.field_columns else "ok"
            if self._has_error(row) and self._translate_type(status) == OK:
                status = "error"
            if self._translate_type(status) == OK and self._find_span_failure(row):
                return INFO
        type_ = self._translate_type(status) if status != "" else INFO
        if not type_:
            raise self._row_error(
                row,
                f"unknown {self.field_columns.get('type', 'status')} {status!r}. Use --columns "
                f"type.ok={status} if the operation took effect, type.fail={status} if it "
                f"certainly did not, or type.info={status} if the outcome is unknown",
            )
        return type_

    def _create_value_readers(self) -> list[Callable[[int], Any]]:
        """Return a reader for each of the _VALUE_FIELDS. They share one cache of parsed cells."""
        parse = self._create_cell_parser(())
        return [self._create_value_reader(field, parse) for field in _VALUE_FIELDS]

    def _create_value_reader(self, field: str, parse: Callable[[Any], Any]) -> Callable[[int], Any]:
        """Return a function that gives the value of a row's cell for a field such as "value"."""
        cells = self._column(field)
        mode = self.mapping.settings.get("values")
        if mode == "text" or field not in self.field_columns:
            texts = self.table.unstripped.get(self.field_columns.get(field, ""), cells)
            return lambda row: None if is_empty(texts[row]) else str(texts[row])
        if mode == "json":
            return partial(self._read_json_cell, cells)
        by_key = {key: self._create_cell_parser(s) for key, s in self._text_numerals.items()}
        keys = self._column("key")

        def read(row: int) -> Any:
            try:
                return (by_key.get(str(keys[row]), parse) if by_key else parse)(cells[row])
            except RecursionError:
                raise self._row_error(row, "nested too deeply") from None

        if self.table.is_spans or "null" in self._dialect.plain_texts:
            return read
        return partial(read_common_cell, cells, read)

    def _create_cell_parser(self, labels: Collection[str]) -> Callable[[Any], Any]:
        """Return a parser that keeps the numerals in `labels` as text."""
        parser = CellParser(self._dialect, lambda n: n if n in labels else parse_numeral(n))
        return parser.parse if self.table.is_spans else parser.parse_quickly

    def _read_json_cell(self, cells: list[Any], row: int) -> Any:
        cell = cells[row]
        try:
            return json.decode(cell or "null") if isinstance(cell, str) else cell
        except JSON_DECODE_ERRORS as error:
            message = f"values=json is set, but {truncate_middle(cell, 60)!r} is not JSON: {error}"
            raise self._row_error(row, message) from None

    def _read_spellings(self, row: int, parser: CellParser) -> list[Any]:
        try:
            return [parser.parse(self._cell(row, field)) for field in _VALUE_FIELDS]
        except RecursionError:
            raise self._row_error(row, "nested too deeply") from None

    def _row_error(self, row: int, message: str) -> HistoryError:
        """Create a HistoryError that names the file and line of a table row."""
        source = self.table.source
        line = self.table.lines[row]
        span = f"span {self._named_cell(row, 'span.id')}: " if self.table.is_spans else ""
        return HistoryError(f"{source}:{line}: {span}{message}", path=source, line=line)

    def _read_processes(self) -> list[int]:
        """Return each row's process number, assigning numbers if the table has names or none."""
        if "process" not in self.field_columns:
            self.notes.append("no `process` column: assuming one process per operation")
            return list(self.table.rows)
        names = self._text_column("process")
        numbers = {name: i for i, name in enumerate(dict.fromkeys(names))}
        if "" in numbers:
            raise self._row_error(names.index(""), f"{self.field_columns['process']} is empty")
        if all(map(_PROCESS_NUMBER.fullmatch, numbers)):
            numbers = {name: int(name) for name in numbers}
        else:
            self.notes.append(
                f"process {join_truncated((f'{i} is {name}' for name, i in numbers.items()), 10)}"
            )
        return list(map(numbers.__getitem__, names))

    def _text_column(self, field: str) -> list[str]:
        cells = self._column(field)
        if self.table.is_spans or field not in self.field_columns:
            return ["" if cell is None else format_key_name(cell) for cell in cells]
        return cells

    def _read_times(self, fields: Sequence[str]) -> list[list[Any]]:
        """Return a column of nanoseconds for each of the given time fields.

        Absolute timestamps become relative to the earliest one. A missing end time is None, as is
        every time if the table has no time column.
        """
        if fields[0] not in self.field_columns:
            return [self._column(fields[0])]
        shapes = set().union(*(find_shapes(self._text_column(field)) for field in fields))
        has_fractions = any("." in shape or "e-" in shape.lower() for shape in shapes)
        unit = self._infer_time_units(fields, has_fractions=has_fractions)
        if len({bool(_TIME_ZONE.search(shape)) for shape in shapes if ":" in shape}) > 1:
            self.notes.append("only some times have a time zone: assuming UTC for the others")
        columns = [self._read_time_column(field, unit[field], self.table.rows) for field in fields]
        origin = min(columns[0])
        for times in columns:
            if not 0 <= origin < _EPOCH_TIMESTAMP_THRESHOLD:
                times[:] = [None if time is None else time - origin for time in times]
            if max(filter(None, times), default=0) >= 2**62:
                raise self._row_error(
                    next(row for row, time in enumerate(times) if time and time >= 2**62),
                    "this time is centuries after the first time in the file. If the unit is "
                    "wrong, set it with --columns unit=ns",
                )
        return columns

    def _infer_time_units(self, fields: Sequence[str], *, has_fractions: bool) -> dict[str, int]:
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
        first = str(self._cell(0, fields[0]))
        if not unit and NUMERIC_TIME.fullmatch(first):
            epoch_units = (
                u for u, ns in NANOS_PER_UNIT.items() if 10**18 <= Decimal(first) * ns < 10**19
            )
            unit = next(epoch_units, "s" if has_fractions else "ns")
            self.notes.append(
                f"assuming that times are in {unit} (change this with --columns unit=)"
            )
        is_explicit = "unit" in self.mapping.settings
        return {
            f: NANOS_PER_UNIT[m[1] if m and not is_explicit else unit or "ns"]
            for f, m in suffixes.items()
        }

    def _read_time_column(self, field: str, unit: int, rows: Sequence[int]) -> list[Any]:
        """Parse the time cells of `rows` into nanoseconds, with None for a missing end time.

        A plain number is multiplied by `unit`, which is in nanoseconds.
        """
        cells = _take(self._column(field), rows)
        times = parse_time_column(cells, unit)
        for row, cell, time in zip(rows, cells, times, strict=True) if None in times else ():
            if time is None and not (field == "end" and is_null(cell)):
                raise self._row_error(
                    row,
                    f"{self.field_columns[field]} is {cell!r}: expected a number or an "
                    "ISO 8601 time",
                )
        return times


def _interpret_output(f: str, argument: Any, output: Any) -> tuple[str, Any]:
    """Return the type and value of the completion for an ok row that is not a read."""
    if output in ("OK", "ok") and output != argument:  # An acknowledgment is not a result.
        return OK, argument if f == "txn" else None
    if f == "cas" and isinstance(swapped := parse_boolean(output), bool):
        return (OK, None) if swapped else (FAIL, argument)
    return OK, parse_boolean(output) if f == "contains" else output


def _stored_parts(f: str, argument: Any) -> list[Any]:
    """Return the part of an argument that is stored, if any, followed by a transaction's keys."""
    if f in _READ_OPS or f in ("contains", "remove"):
        return []
    if f == "cas" and isinstance(argument, list):
        return [argument[1:]]
    if f == "txn" and isinstance(argument, list):
        steps = [step for step in argument if isinstance(step, list) and len(step) == 3]
        values = [value for name, _, value in steps if name not in ("r", "read")]
        return [values, [key for _, key, _ in steps]]
    return [argument]


def is_read_only_txn(value: Any) -> bool:
    """Return whether a value is a non-empty list of `["r", key, value]` micro-operations."""
    is_list = isinstance(value, list) and bool(value)
    return is_list and all(
        isinstance(part, list) and len(part) == 3 and part[0] == "r" for part in value
    )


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
