"""Load histories from JSON, EDN, Jepsen logs, CSV and OpenTelemetry spans.

Jepsen's semantics apply: a failed operation did not take effect and implies nothing else, and an
operation without a completion may have taken effect.

The general loader, `_history_from_rows`, validates each event and infers what is missing. The
events of a large file go straight into columns instead, unless they need that loader.
"""

from __future__ import annotations

import re
from array import array
from collections import deque
from collections.abc import Iterable, Iterator, Sequence
from contextlib import suppress
from functools import lru_cache, partial
from itertools import chain, count
from operator import attrgetter, eq
from pathlib import Path
from typing import Any

import msgspec
from msgspec import UNSET, Struct
from msgspec.structs import astuple, replace

from weaklink.harness.base.error_codes import ErrorCode
from weaklink.harness.base.errors import (
    HistoryError,
    SourceLocation,
    UserError,
    suggest_spelling,
    truncate_middle,
)
from weaklink.harness.base.gc_paused import gc_paused
from weaklink.harness.base.json_errors import describe_lone_surrogate
from weaklink.harness.history.formats.column_mapping import ColumnMapping
from weaklink.harness.history.formats.edn import loads
from weaklink.harness.history.formats.edn_history import EntryBatch, iter_entry_batches
from weaklink.harness.history.formats.edn_values import EdnKeyword, NotationTable, strip_notation
from weaklink.harness.history.formats.otel_spans import SPANS_FILE_START, read_spans
from weaklink.harness.history.formats.tabular import (
    TableEvents,
    blank_leading_comments,
    is_csv,
    is_read_only_txn,
    read_csv,
)
from weaklink.harness.history.formats.text_encoding import to_utf8
from weaklink.harness.history.history import (
    History,
    is_large_file,
    json_decode_error,
    load_line_by_line,
    try_build_columnar,
    try_load_columnar,
    validate_op_types,
)
from weaklink.harness.history.integer_encoding import encode_events, pack_columns
from weaklink.harness.history.op import (
    FAIL,
    INFO,
    INVOKE,
    JSON_DECODE_ERRORS,
    NEMESIS,
    OK,
    OP_TYPES,
    WATCH,
    Op,
    OpFields,
)
from weaklink.harness.history.values import to_json_data, values_equal

EventRow = tuple[int, dict[str, Any]]  # (line number, fields)

FORMATS = ("jsonl", "edn", "log", "csv", "spans")
# Fields of Jepsen's causal and kafka workloads, and of Maelstrom's counters.
DETAIL_FIELDS = ("link", "rebalance-log", "seek-to-beginning?", "final?")

_JSON_ARRAY_START = re.compile(rb'\s*\[\s*\{\s*"')
_JSON_LOG_START = re.compile(r'\s*\{(?![^\n]*"process":)[^\n]*"logger_name"')
_VALUELESS_OPS = frozenset({"acquire", "release"})  # Lock operations.
_OPTIONAL_FIELDS = frozenset(
    {
        "key",
        "node",
        "session",
        "seq",
        "position",
        "observed",
        "served",
        "declared",
        "report",
        "error",
    }
)
_RESULT_FIELDS = ("result", "output", "response", "return")  # Common names for a result.
_EDN_FIELDS = frozenset([*Op.__struct_fields__, *DETAIL_FIELDS])


class _LenientOp(Struct, kw_only=True, gc=False):
    """A third-party op, where every field but `type` may be missing. The order is that of `Op`."""

    index: int | None = None
    time: int | None = None
    process: int | str | None = None
    type: str
    f: str | None = None
    value: Any = None
    error: Any = UNSET
    key: Any = UNSET
    node: Any = UNSET
    session: Any = UNSET
    seq: Any = UNSET
    position: Any = UNSET
    observed: Any = UNSET
    served: Any = UNSET
    declared: Any = UNSET
    report: Any = UNSET


_LENIENT_DECODER = msgspec.json.Decoder(_LenientOp)
_ARRAY_DECODER = msgspec.json.Decoder(list[msgspec.Raw])


def load_file(
    path: Path | str,
    format: str | None = None,
    *,
    split_key: bool = False,
    columns: str | Path | ColumnMapping | None = None,
) -> History:
    """Load a history from a file.

    If no operation has a time, or all have the same time, the order in the file is used.

    Args:
        path: The file to read.
        format: "jsonl" (lines or one array), "edn" (a vector, or one map per line), "log"
            (jepsen.log, also as JSON, or history.txt), "csv", or "spans" (OpenTelemetry). None
            detects the format.
        split_key: Whether values are `[key value]` pairs, as jepsen.independent writes them. This
            is never detected automatically.
        columns: Maps columns or span attributes to fields, like `weaklink check --columns`.
            In any format, a pair such as `f.acquire=lock` renames operations.

    Raises:
        HistoryError: If the content is invalid. The message names the file and line.
        UserError: If the file cannot be opened, or `format` is unknown.
    """
    path = Path(path)
    if path.is_char_device():  # Some devices never reach the end of input.
        raise UserError(f"{path}: is a device, not a history", code=ErrorCode.INVALID_HISTORY)
    try:
        data = blank_leading_comments(to_utf8(path.read_bytes()))
    except OSError as error:
        raise UserError(
            f"{path}: {error.strerror or error}", code=ErrorCode.INVALID_HISTORY
        ) from error
    if not data or data.isspace():
        raise HistoryError(f"{path}:1: the file is empty", path=str(path), line=1)
    if format is None:
        format = detect_format(data, str(path))
    if format not in FORMATS:
        raise UserError(
            f"unknown format {format!r}: {suggest_spelling(format, FORMATS)}",
            code=ErrorCode.INVALID_HISTORY,
        )
    mapping = columns if isinstance(columns, ColumnMapping) else ColumnMapping(columns or "")
    with gc_paused():
        return _parse_history(path, data, format, mapping, split_key)


def _parse_history(
    path: Path, data: bytes, format: str, mapping: ColumnMapping, split_key: bool
) -> History:
    """Parse `data`, the content of the file at `path`. See `load_file` for the arguments."""
    if format in ("csv", "spans"):
        return _load_table(data, str(path), format, mapping, split_key)
    if format == "log":
        history = read_jepsen_log(_decode_text(data, str(path)), str(path), split_key)
        return rename_operations(history, mapping, str(path))
    load, iter_rows = (
        (_load_edn, _iter_edn_rows) if format == "edn" else (_load_json, _iter_json_rows)
    )
    history = rename_operations(load(data, str(path), split_key), mapping, str(path))
    _require_value_field(history, iter_rows(data, str(path)), str(path))
    if format == "jsonl":
        _reject_misnamed_results(data, str(path))
        # The quotes exclude words such as "weaklink", which would cause all lines to be parsed.
        if any(f'"{name}"'.encode() in data for name in DETAIL_FIELDS):
            history.details = _extract_details(history, list(iter_rows(data, str(path))))
    return history


def _load_table(
    data: bytes, source: str, format: str, mapping: ColumnMapping, split_key: bool
) -> History:
    """Load a history in the format "csv" or "spans"."""
    _require_text(data, source)
    events = TableEvents(
        read_csv(data, source) if format == "csv" else read_spans(data.decode(), source), mapping
    )
    history = None
    if is_large_file(data):
        history = try_build_columnar(events, source, events.lines, split_key=split_key)
    if history is None:
        rows = list(zip(events.lines, map(_to_row, events), strict=True))
        history = _history_from_rows(rows, source, split_key)
    history.assumptions = events.list_assumptions()
    history.possible_nulls = events.find_possible_nulls()
    values = mapping.settings.get("values", "")
    history.value_format = values if values in ("text", "json") else "cells"
    return history


def _to_row(event: OpFields) -> dict[str, Any]:
    fields = zip(Op.__struct_fields__, event, strict=False)
    return {name: value for name, value in fields if value is not UNSET}


def rename_operations(history: History, mapping: ColumnMapping, source: str) -> History:
    """Apply the `f.NEW=OLD` pairs of `--columns` to the client operations of a history.

    Raises:
        UserError: If `mapping` has other pairs, which need a table.
    """
    groups = mapping.pattern_groups
    if mapping.settings or any(groups[name] for name in groups if name != "f"):
        raise UserError(
            f"{source}: --columns applies only to CSV files and OpenTelemetry spans, except for "
            "pairs that rename operations, such as f.acquire=lock",
            code=ErrorCode.INVALID_HISTORY,
        )
    if not groups["f"]:
        return history
    columns = history.columns
    lines = history.line_numbers
    old_names = {op.f for op in history} if columns is None else columns.f_names
    names = {f: mapping.translate("f", f) or f for f in old_names}
    if columns is None:
        ops = [replace(op, f=names[op.f]) if op.is_client else op for op in history]
        renamed = History(ops, source=source, line_numbers=lines, is_timed=history.is_timed)
    else:
        renamed = History.from_columns(columns.rename_operations(names), line_numbers=lines)
    renamed.node_states = history.node_states
    renamed.details = history.details
    renamed.assumptions = history.assumptions
    return renamed


def _extract_details(history: History, rows: Sequence[EventRow]) -> dict[int, dict[str, Any]]:
    """Collect the optional Jepsen fields, such as `link`, of each op in a history.

    `rows` are the parsed rows from which `history` was built. The result maps an op's index to its
    fields. If the file had only completions, the fields belong to those and not to the synthesized
    invocations.
    """
    indices: Sequence[int] = range(len(rows))
    if len(history) > len(rows):
        indices = [i for i, op in enumerate(history) if op.type != INVOKE]
    details = {
        i: {name: row[name] for name in DETAIL_FIELDS if name in row}
        for i, (_, row) in zip(indices, rows, strict=False)
    }
    return {i: fields for i, fields in details.items() if fields}


def detect_format(data: bytes, source: str) -> str:
    """Return the format of a history file's content: "jsonl", "edn", "log", "csv" or "spans".

    Raises HistoryError if it is not recognized.
    """
    if SPANS_FILE_START.match(data):
        return "spans"
    if _JSON_LOG_START.match(data[:65536].decode(errors="replace")):
        return "log"
    for line_number, line in enumerate(data[:65536].split(b"\n"), 1):
        line = line.strip()
        if not line or line.startswith(b";"):
            continue
        first = line[:1]
        if first == b"{":
            rest = line[1:].lstrip()[:1]
            return "jsonl" if rest in (b'"', b"}") else "edn"
        is_heading = first == b"#" and line[1:2] in b" #!"  # Markdown or a script, not EDN.
        if first in b"[(#" and not is_heading:
            return "jsonl" if _JSON_ARRAY_START.match(data) else "edn"
        text = _decode_text(data, source)
        if not is_heading and is_csv(text):
            return "csv"
        if not is_heading and is_jepsen_log(text):
            return "log"
        raise HistoryError(
            f"{source}:{line_number}: not a history: expected JSON, EDN, CSV or a jepsen.log, got "
            f"{line[:60].decode(errors='replace')!r}",
            path=source,
            line=line_number,
        )
    raise HistoryError(
        f"{source}:1: the file contains only blank lines and comments", path=source, line=1
    )


def _decode_text(data: bytes, source: str) -> str:
    """Decode UTF-8 data. Raises HistoryError if it contains a NUL byte."""
    _require_text(data, source)
    return data.decode()


def _require_text(data: bytes, source: str) -> None:
    if b"\0" in data:
        location = SourceLocation(source, data.count(b"\n", 0, data.index(b"\0")) + 1)
        raise HistoryError.from_location(location, "not text: contains a NUL byte")


def _load_json(data: bytes, source: str, split_key: bool) -> History:
    """Load JSON Lines or a JSON array. With `split_key`, values are `[key value]` pairs."""
    is_array = _JSON_ARRAY_START.match(data) is not None
    is_native = not is_array and _has_native_fields(data)
    op_type = Op if is_native else _LenientOp
    if not is_array and (history := try_load_columnar(data, source, op_type, split_key=split_key)):
        return history
    if is_native:
        return _normalize_history(load_line_by_line(data, source), source, split_key)
    records = _split_json_records(data, source)
    if is_array and is_large_file(data):
        events = (astuple(_LENIENT_DECODER.decode(text)) for _, text in records)
        lines = [line for line, _ in records]
        with suppress(*JSON_DECODE_ERRORS):
            if history := try_build_columnar(events, source, lines, split_key=split_key):
                return history
    last = -1 if is_array else data.count(b"\n") + 1
    rows = [
        (line, _decode_lenient_op(text, SourceLocation(source, line), is_truncated=line == last))
        for line, text in records
    ]
    return _history_from_rows(rows, source, split_key)


def _has_native_fields(data: bytes) -> bool:
    """Return whether the first line has the fields `index`, `time`, `process` and `f`."""
    head = data[:65536] if data[:65536].strip() else data
    first_line = next(line for line in head.split(b"\n", 64) if line.strip())
    names = "time", "index", "process", "f"
    with suppress(*JSON_DECODE_ERRORS):
        members = msgspec.json.decode(first_line, type=dict[str, msgspec.Raw])
        return all(name in members for name in names)
    return all(f'"{name}"'.encode() in first_line for name in names)


def _split_json_records(data: bytes, source: str) -> list[tuple[int, bytes]]:
    """Return `(line number, JSON)` for each non-blank line, or each item of a JSON array."""
    if not _JSON_ARRAY_START.match(data):
        return [
            (line_number, line)
            for line_number, line in enumerate(data.split(b"\n"), 1)
            if line.strip()
        ]
    try:
        members = [bytes(member) for member in _ARRAY_DECODER.decode(data)]
    except RecursionError as error:
        raise json_decode_error(error, data, SourceLocation(source, 1)) from None
    except JSON_DECODE_ERRORS as error:
        raise _array_decode_error(error, data, source) from None
    records = []
    line = 1
    offset = 0
    for member in members:
        start = data.index(member, offset)
        line += data.count(b"\n", offset, start)
        records.append((line, member))
        line += member.count(b"\n")
        offset = start + len(member)
    return records


def _array_decode_error(error: Exception, data: bytes, source: str) -> HistoryError:
    """Convert an error from decoding a JSON array to a HistoryError with a line number."""
    for line, text in enumerate(data.split(b"\n"), 1):
        if surrogate := describe_lone_surrogate(text):
            return HistoryError(f"{source}:{line}: {surrogate}", path=source, line=line)
    byte = re.search(r"byte (\d+)", str(error))
    line = data.count(b"\n", 0, int(byte[1]) if byte else len(data)) + 1
    message = "the file is truncated" if "truncated" in str(error) else str(error)
    return HistoryError(f"{source}:{line}: {message}", path=source, line=line)


def _decode_lenient_op(
    text: bytes, location: SourceLocation, *, is_truncated: bool
) -> dict[str, Any]:
    try:
        return _to_row(astuple(_LENIENT_DECODER.decode(text)))
    except JSON_DECODE_ERRORS as error:
        raise json_decode_error(error, text, location, is_truncated=is_truncated) from None


def _iter_json_rows(data: bytes, source: str) -> Iterator[EventRow]:
    """Yield `(line number, fields)` for each op, including unknown fields."""
    for line_number, text in _split_json_records(data, source):
        try:
            yield line_number, msgspec.json.decode(text)
        except JSON_DECODE_ERRORS as error:
            raise json_decode_error(error, text, SourceLocation(source, line_number)) from None


def _normalize_history(history: History, source: str, split_key: bool) -> History:
    """Return a loaded history with consecutive op indices and valid times.

    If the recorded times do not define an order, the order of the lines is used. With `split_key`,
    each `[key value]` value is split into the op's key and value.
    """
    ops = history.ops
    lines = range(1, len(ops) + 1) if history.line_numbers is None else history.line_numbers
    processes = map(attrgetter("process"), ops)
    times = _resolve_times(history.times, processes, lines, source)
    is_numbered = all(map(eq, map(attrgetter("index"), ops), count()))
    if times is history.times and is_numbered and not split_key:
        return history
    new_times = range(len(ops)) if times is None else times
    ops = [
        replace(op, index=i, time=time)
        for i, (op, time) in enumerate(zip(ops, new_times, strict=True))
    ]
    if split_key:
        ops = [
            split_keyed_value(op, SourceLocation(source, line_number))
            if op.key is UNSET and op.is_client
            else op
            for line_number, op in zip(lines, ops, strict=True)
        ]
    return History(
        ops, source=source, line_numbers=history.line_numbers, is_timed=times is not None
    )


def _load_edn(data: bytes, source: str, split_key: bool) -> History:
    """Load an EDN history. With `split_key`, values are `[key value]` pairs."""
    _require_text(data, source)
    # Whether all values repeat their keys is known only at the end, unless one does not.
    for values_include_keys in (True, False) if is_large_file(data) else ():
        events = _EdnEvents(data, source, values_include_keys)
        try:
            history = try_build_columnar(events, source, events.lines, split_key=split_key)
        except _KeyNotRepeatedError:
            continue
        except msgspec.ValidationError:
            break
        if history is None:
            break
        history.details = events.details
        return history
    rows = list(_iter_edn_rows(data, source))
    history = _history_from_rows(
        rows, source, split_key, values_include_keys=_all_values_include_keys(rows)
    )
    history.details = _extract_details(history, rows)
    return history


class _KeyNotRepeatedError(Exception):
    """An entry has a key, but its value is not `[key value]`."""


class _EdnEvents:
    """The events of an EDN history, with the conversions of `normalize_op` except `split_key`.

    Iterating fills the attributes `lines` and `details`, which are as in `History`.
    """

    def __init__(self, data: bytes, source: str, values_include_keys: bool) -> None:
        self._batches = iter_entry_batches(data, source, _EDN_FIELDS)
        self._values_include_keys = values_include_keys
        self.lines = array("q")
        self.details: dict[int, dict[str, Any]] = {}

    def __iter__(self) -> Iterator[OpFields]:
        return map(astuple, chain.from_iterable(map(self._convert_batch, self._batches)))

    def _convert_batch(self, batch: EntryBatch) -> list[_LenientOp]:
        names = set().union(*batch.entries)
        for name in filter(names.__contains__, DETAIL_FIELDS):
            for i, entry in enumerate(batch.entries, len(self.lines)):
                if name in entry:
                    self.details.setdefault(i, {})[name] = entry[name]
        self.lines.extend(batch.lines)
        try:
            ops = msgspec.convert(batch.entries, list[_LenientOp])
        except msgspec.ValidationError:
            ops = msgspec.convert(list(map(_coerce_fields, batch.entries)), list[_LenientOp])
        if self._values_include_keys and "key" in names:
            for op, entry in zip(ops, batch.entries, strict=True):
                if op.key is not UNSET and not _value_includes_key(entry):
                    raise _KeyNotRepeatedError
                if op.key is not UNSET and type(op.process) is int and op.f is not None:
                    op.value = op.value[1]
        for op in [op for op in ops if type(op.value) is EdnKeyword]:
            op.value = str(op.value)
            if type(op.process) is int and op.type in (FAIL, INFO) and op.error is UNSET:
                op.value, op.error = None, op.value
        return ops


def _coerce_fields(entry: dict[Any, Any]) -> dict[str, Any]:
    """Convert the fields for which the general loader accepts more types than `_LenientOp`."""
    fields = {name: entry[name] for name in _EDN_FIELDS.intersection(entry) if name != "index"}
    if fields.get("f") is not None:
        fields["f"] = str(fields["f"])
    if isinstance(fields.get("process"), str) and type(fields.get("time")) is not int:
        fields["time"] = None
    return fields


def _iter_edn_rows(data: bytes, source: str) -> Iterator[EventRow]:
    """Yield `(line number, fields)` for each operation in an EDN history."""
    for batch in iter_entry_batches(data, source, _EDN_FIELDS):
        yield from zip(batch.lines, batch.entries, strict=True)


def _history_from_rows(
    rows: list[EventRow], source: str, split_key: bool, *, values_include_keys: bool = False
) -> History:
    """Build a history from parsed rows, numbering the ops in order.

    `values_include_keys` means that ops with a `key` field repeat it in a `[key value]` value. With
    `split_key`, such a value is split even if the op has no `key` field. `source` is the file's
    name, for error messages.

    Raises:
        HistoryError: If there are no rows, or a row is not a valid op.
    """
    if not rows:
        raise HistoryError(f"{source}:1: the file contains no operations", path=source, line=1)
    rows, assumptions = infer_missing_fields(rows)
    lines = [line_number for line_number, _ in rows]
    processes = (row.get("process") for _, row in rows)
    times = _resolve_times([row.get("time") for _, row in rows], processes, lines, source)
    ops = []
    for i, (line_number, row) in enumerate(rows):
        location = SourceLocation(source, line_number)
        op = op_from_fields(row, i, i if times is None else times[i], location)
        ops.append(
            normalize_op(
                op, row, location, values_include_keys=values_include_keys, split_key=split_key
            )
        )
    history = _history_from_ops(ops, source, lines, is_timed=times is not None)
    history.assumptions = assumptions
    return history


def _history_from_ops(ops: list[Op], source: str, lines: list[int], *, is_timed: bool) -> History:
    """Validate ops, and encode them once, because a file may be checked several times."""
    history = History(
        validate_op_types(ops, source, lines), source=source, line_numbers=lines, is_timed=is_timed
    )
    with suppress(ValueError):
        history.encoded = pack_columns(encode_events(ops, history.partner))
    return history


def _resolve_times(
    times: list[Any], processes: Iterable[Any], lines: Sequence[int], source: str
) -> list[int] | None:
    """Validate the ops' recorded times, and return them with any gaps filled in.

    A non-client op without a time gets the time of the preceding op. `times`, `processes` and
    `lines` (line numbers in the file `source`) have one entry per op.

    Returns:
        The time of each op, or None if the order in the file must be used instead. That is the case
            if no client op has a time, or if all times are equal, which would make all operations
            concurrent.

    Raises:
        HistoryError: If only some client ops have a time, or a time is not a non-negative integer.
    """
    if set(map(type, times)) != {int} or min(times) < 0:
        has_time = [type(time) is int and time >= 0 for time in times]
        clients = [i for i, process in enumerate(processes) if isinstance(process, int)]
        untimed = [i for i in clients if not has_time[i]]
        are_missing = all(times[i] is None or type(times[i]) is int for i in untimed)
        if len(untimed) == len(clients) and are_missing:
            return None
        if untimed:
            raise _invalid_time_error(times[untimed[0]], SourceLocation(source, lines[untimed[0]]))
        last = times[clients[0]]
        times = [
            last := time if is_valid else last
            for time, is_valid in zip(times, has_time, strict=True)
        ]
    return None if len(times) > 2 and times.count(times[0]) == len(times) else times


def _invalid_time_error(time: Any, location: SourceLocation) -> HistoryError:
    if time is None:
        return HistoryError.from_location(location, "this operation has no time, but others do")
    return HistoryError.from_location(
        location, f"time is {time!r}; it must be a non-negative integer"
    )


def _require_value_field(history: History, rows: Iterable[EventRow], source: str) -> None:
    """Raise HistoryError if client ops need a `value` field but none has one.

    The field probably has another name in that case. `rows` is consumed only if all values are
    None.
    """
    columns = history.columns
    if columns is not None and (columns.has_values() or _VALUELESS_OPS.issuperset(columns.f_names)):
        return
    if any(op.is_client and op.value is not None for op in history):
        return
    if all(op.type != OK or op.f in _VALUELESS_OPS for op in history if op.is_client):
        return
    clients = [
        (line_number, row) for line_number, row in rows if not isinstance(row.get("process"), str)
    ]
    if any("value" in row for _, row in clients):
        return
    line_number, first = clients[0]
    unknown = [repr(str(name)) for name in first if name not in Op.__struct_fields__]
    hint = (
        f"; unknown fields here: {', '.join(unknown)}" if unknown else " (write null for no value)"
    )
    raise HistoryError(
        f"{source}:{line_number}: no operation has the field 'value'{hint}",
        path=source,
        line=line_number,
    )


def _reject_misnamed_results(data: bytes, source: str) -> None:
    """Raise HistoryError if a JSON history has results in a field other than `value`.

    The whole of a JSON Lines file is examined only if its first lines have such a result.
    """
    head = data if _JSON_ARRAY_START.match(data) else data[: data.find(b"\n", 65536) + 1 or None]
    if not any(f'"{name}"'.encode() in head for name in _RESULT_FIELDS):
        return
    if found := _find_misnamed_result(head, source) and _find_misnamed_result(data, source):
        line_number, f, name = found
        raise HistoryError(
            f"{source}:{line_number}: no completion of {f!r} has the field 'value', but this one "
            f"has the unknown field {name!r}. If that is the result, rename it to 'value'. "
            'Otherwise, add "value": null',
            path=source,
            line=line_number,
        )


def _find_misnamed_result(data: bytes, source: str) -> tuple[int, str, str] | None:
    """Return `(line number, f, field)` for a JSON completion whose result is not in `value`.

    An operation with an argument, such as a write, may not need a result. It counts only if no
    completion of any operation has a `value`.
    """
    suspects: dict[str, tuple[int, str, str]] = {}
    with_argument: set[str] = set()
    with_result: set[str] = set()
    with suppress(HistoryError):  # The loader does not validate unknown fields.
        for line_number, row in _iter_json_rows(data, source):
            f = str(row.get("f") or "txn")
            if isinstance(row.get("process"), str) or f in _VALUELESS_OPS:
                continue
            if row.get("type") == INVOKE and row.get("value") is not None:
                with_argument.add(f)
            elif row.get("type") == OK and "value" in row:
                with_result.add(f)
            elif row.get("type") == OK:
                for name in _RESULT_FIELDS:
                    if row.get(name) not in (None, "ok", "OK"):
                        suspects.setdefault(f, (line_number, f, name))
        exempt = with_result | with_argument if with_result else set()
        return next((found for f, found in suspects.items() if f not in exempt), None)
    return None


def _all_values_include_keys(rows: list[EventRow]) -> bool:
    """Return whether every row with a key has the value `[key value]`, as `dump_edn` writes."""
    return all("key" not in row or _value_includes_key(row) for _, row in rows)


def _value_includes_key(row: dict[str, Any]) -> bool:
    """Return whether a row's value is a `[key value]` pair that repeats the row's `key` field."""
    value = row.get("value")
    return isinstance(value, list) and len(value) == 2 and values_equal(value[0], row["key"])


# Operation lines in jepsen.log and history.txt. Tabs or spaces separate the process, type, f and
# value. The prefix differs between Jepsen versions:
#
#    INFO  jepsen.util - 0 :invoke :read nil
#    INFO [2019-11-08 06:38:56,868] jepsen worker 0 - jepsen.util 0 :invoke :read nil
#    2020-09-11 15:37:05,049{GMT} INFO [jepsen worker 0] jepsen.util: 0 :invoke :read nil
#    INFO [2026-03-01 00:02:11,257] jepsen worker 0 - jepsen.print 0 :invoke :read nil
#    0 :invoke :read nil
#    {"message": "0\t:invoke\t:read\tnil", "logger_name": "jepsen.print", ...}

_OP_FIELDS_PATTERN = r"(?!-\s)(\S+)\s+:(\S+)\s+:(\S+)\s+(\S.*)$"
_LOG_OP = re.compile(r"jepsen\.(?:\S{1,200} -|(?:util|print):?) " + _OP_FIELDS_PATTERN)
_BARE_OP = re.compile(_OP_FIELDS_PATTERN)
_BARE_OP_START = re.compile(r"\s*(?:\d+|:\w+)\s+:(?:invoke|ok|fail|info)\b")
_LOG_MESSAGE = re.compile(r"(?:.*\s)?(?:INFO|WARN|ERROR|DEBUG|TRACE)\b.*(?: - |\] \S+:(?:\s|$))")
# Matches the remains of a truncated operation line.
_TRUNCATED_OP = re.compile(
    r"jepsen\.util -|\s:(?:invoke|ok|fail|info)(?:\s|$)"
    r"|jepsen\.(?:util|print):?(?:\s+(?:\d+|:\S*)(?:\s+:.*)?)?\s*$"
)
# Lines can be very long, so only this many characters are examined to recognize a log message.
_MAX_PREFIX_LENGTH = 1_000
_LOG_LINE_START = re.compile(r"\d{4}-|INFO|WARN|ERROR|DEBUG|TRACE|jepsen\.")


def is_jepsen_log(text: str) -> bool:
    """Return whether `text` looks like a jepsen.log or a history.txt."""
    return "jepsen" in text or bool(
        _LOG_MESSAGE.match(text, 0, _MAX_PREFIX_LENGTH) or _BARE_OP_START.match(text)
    )


def read_jepsen_log(text: str, source: str, split_key: bool) -> History:
    """Parse the operations in a jepsen.log or history.txt, skipping other log messages.

    Parsed operations are cached, because most lines differ only in their process. `source` is the
    file's name, for error messages. With `split_key`, each `[key value]` value is split into the
    op's key and value.

    Raises:
        HistoryError: If a line is neither an operation nor a log message, or there are no
            operations.
    """
    if _JSON_LOG_START.match(text):
        text = "\n".join(_iter_json_log_messages(text, source))
    ops: list[Op] = []
    lines: list[int] = []
    match_op = _BARE_OP.match if _BARE_OP_START.match(text) else _LOG_OP.search
    notations = NotationTable()
    parse_op = lru_cache(10_000)(partial(_parse_op, notations))
    messages = _LogMessageFilter(text.count("\n") + 1)
    for line_number, line in enumerate(text.split("\n"), 1):
        match = match_op(line.rstrip("\r"))
        if match is None:
            if not messages.can_skip(line, line_number, len(lines)):
                excerpt = line.rstrip("\r")[:80]
                raise HistoryError(
                    f"{source}:{line_number}: incomplete or malformed log line: {excerpt!r}",
                    path=source,
                    line=line_number,
                )
            continue
        process, *op_fields = match.groups()
        i = len(ops)
        is_client = process.isascii() and process.isdigit() and len(process) < 19
        if is_client and (op := parse_op(*op_fields, split_key)):
            value = list(op.value) if type(op.value) is list else op.value
            ops.append(Op(i, i, int(process), op.type, op.f, value, op.error, op.key))
        else:
            row = _parse_log_fields(match.groups(), source, line_number, notations)
            location = SourceLocation(source, line_number)
            ops.append(
                normalize_op(
                    op_from_fields(row, i, i, location), row, location, split_key=split_key
                )
            )
        lines.append(line_number)
    if not lines:
        raise HistoryError(f"{source}:1: the log contains no operations", path=source, line=1)
    return _history_from_ops(ops, source, lines, is_timed=False)


class _JsonLogLine(Struct):
    """A line of a log that was written with `--logging-json`."""

    logger_name: str
    message: str = ""


def _iter_json_log_messages(text: str, source: str) -> Iterator[str]:
    """Yield the operation on each line of a JSON Jepsen log as text, or "" if it has none."""
    lines = text.split("\n")
    for line_number, line in enumerate(lines, 1):
        try:
            logged = (
                msgspec.json.decode(line, type=_JsonLogLine) if line.strip() else _JsonLogLine("")
            )
        except JSON_DECODE_ERRORS as error:
            location = SourceLocation(source, line_number)
            raise json_decode_error(
                error, line.encode(), location, is_truncated=line_number == len(lines)
            ) from None
        is_op = logged.logger_name in ("jepsen.util", "jepsen.print") and _BARE_OP_START.match(
            logged.message
        )
        yield logged.message.replace("\n", " ") if is_op else ""


class _LogMessageFilter:
    """Recognizes the log lines that are not operations.

    A message, such as a stack trace, may continue over several lines until the next operation.
    """

    def __init__(self, last_line_number: int) -> None:
        # The last line is either blank or has no terminating newline.
        self._last_line_number = last_line_number
        self._op_count_at_last_message = -1

    def can_skip(self, line: str, line_number: int, op_count: int) -> bool:
        """Return whether a Jepsen log line that did not parse as an operation is safe to ignore.

        Blank lines and ordinary log messages are safe; a truncated operation is not. `op_count` is
        the number of operations before the line.
        """
        if _LOG_MESSAGE.match(line, 0, _MAX_PREFIX_LENGTH):
            self._op_count_at_last_message = op_count
            return not _TRUNCATED_OP.search(line)
        is_truncated = line_number == self._last_line_number and _LOG_LINE_START.match(line)
        return not line.strip() or (self._op_count_at_last_message == op_count and not is_truncated)


def _parse_op(
    notations: NotationTable, type_: str, f: str, rest: str, split_key: bool
) -> Op | None:
    """Parse a client op from the fields of a Jepsen log line, for caching.

    `type_` and `f` are the op's type and function, and `rest` is the remaining text. With
    `split_key`, a `[key value]` value is split into the op's key and value.

    Return None if parsing fails. Also return None if the op has nested mutable values, because
    identical lines share the cached op.
    """
    try:
        row = _parse_log_fields(("0", type_, f, rest), "", 0, notations)
        no_location = SourceLocation("")
        op = normalize_op(
            op_from_fields(row, 0, 0, no_location), row, no_location, split_key=split_key
        )
    except HistoryError:
        return None
    is_flat = type(op.value) is not list or {type(v) for v in op.value} <= {int, str, type(None)}
    return op if is_flat and type(op.error) is not list else None


def _parse_log_fields(
    groups: tuple[str, ...], source: str, line_number: int, notations: NotationTable
) -> dict[str, Any]:
    """Parse the `(process, type, f, rest)` groups of a log line into op fields."""
    process, type_, f, rest = groups
    processes = loads(process, source, line_number)
    value, has_error, error = rest.partition("\t")
    values = None
    with suppress(*[HistoryError] if has_error else []):
        values = loads(rest, source, line_number)
    if values is None or (has_error and len(values) > 2):  # The error may be arbitrary text.
        values = [*loads(value, source, line_number)[:1], error]
    fields: dict[str, Any] = {
        "process": processes[0] if processes else None,  # Empty for a comma or a comment.
        "type": type_,
        "f": f,
        "value": values[0] if values else None,
    }
    if len(values) > 1:
        fields["error"] = values[1]
    try:
        notations.add_entry(fields)
    except ValueError as conflict:
        location = SourceLocation(source, line_number)
        raise HistoryError.from_location(location, str(conflict)) from None
    return fields


def infer_missing_fields(rows: list[EventRow]) -> tuple[list[EventRow], tuple[str, ...]]:
    """Fill in the fields and events that histories written for Elle may omit.

    A transaction without `f` gets the function "txn".

    If no operation has a process, processes are assigned. A sequential history gets a single
    process. In any other history, each operation whose completion can be identified gets its own
    process.

    If there are only completions, invocations are inserted as early as possible. That is at the
    start of the history, or after the previous completion of the same process.

    Returns:
        The completed rows, and a sentence for each assumption that was made.
    """
    clients = [fields for _, fields in rows if fields.get("process") not in (NEMESIS, WATCH)]
    for fields in clients:
        if fields.get("f") is None and _is_txn(fields.get("value")):
            fields["f"] = "txn"
    types = [fields.get("type") for fields in clients]
    has_invocations = INVOKE in types
    assumptions: tuple[str, ...] = ()
    if clients and all(fields.get("process") is None for fields in clients):
        is_sequential = all((type_ == INVOKE) == (i % 2 == 0) for i, type_ in enumerate(types))
        for i, fields in enumerate(clients):
            if is_sequential or not has_invocations:
                fields["process"] = 0 if has_invocations else i
        if has_invocations and not is_sequential:
            _assign_processes(clients)
        is_one_process = has_invocations and is_sequential
        assignment = (
            f"assuming {'a single process' if is_one_process else 'one process per operation'}"
        )
        assumptions = (f"no operation has a process: {assignment}",)
    if has_invocations or not clients:
        return rows, assumptions
    assumption = (
        "the history has only completions: assuming that each operation was invoked as early as "
        "possible"
    )
    return _insert_invocations(rows), (*assumptions, assumption)


def _assign_processes(clients: Sequence[dict[str, Any]]) -> None:
    """Add a `process` field to each client event in `clients`, in place.

    Each invocation gets a new process number. A completion gets the number of the pending
    invocation with the same `f`, preferring one with the same value. A completion without a unique
    match gets no process.
    """
    pending: list[dict[str, Any]] = []
    for index, fields in enumerate(clients):
        if fields.get("type") == INVOKE:
            fields["process"] = index
            pending.append(fields)
            continue
        candidates = [call for call in pending if call.get("f") == fields.get("f")]
        candidates = [
            call for call in candidates if values_equal(call.get("value"), fields.get("value"))
        ] or candidates
        if len(candidates) == 1:
            fields["process"] = candidates[0]["process"]
            pending = [call for call in pending if call is not candidates[0]]


def _insert_invocations(rows: list[EventRow]) -> list[EventRow]:
    """Return the rows with an invocation inserted as early as possible for each completion."""
    invocations: dict[Any, deque[EventRow]] = {}
    for line_number, fields in rows:
        if isinstance(process := fields.get("process"), int):
            value = fields.get("value")
            if fields.get("f") in ("read", "get") and not is_read_only_txn(value):
                value = None
            call = {**fields, "type": INVOKE, "value": value}
            call.pop("error", None)
            invocations.setdefault(process, deque()).append((line_number, call))
    start_time = rows[0][1].get("time")
    result = [_with_time(calls.popleft(), start_time) for calls in invocations.values()]
    for row in rows:
        result.append(row)
        calls = invocations.get(row[1].get("process"))
        if calls:
            result.append(_with_time(calls.popleft(), row[1].get("time")))
    return result


def _with_time(row: EventRow, time: Any) -> EventRow:
    return row[0], row[1] | ({} if time is None else {"time": time})


def _is_txn(value: Any) -> bool:
    """Return whether a value is a non-empty list of `[f, key, value]` micro-operations."""
    is_list = isinstance(value, list) and bool(value)
    return is_list and all(isinstance(part, list) and len(part) == 3 for part in value)


def op_from_fields(fields: dict[str, Any], index: int, time: int, location: SourceLocation) -> Op:
    """Validate parsed fields and build an op from them. Raises HistoryError.

    `index` and `time` become those of the op. `location` is its file and line, for error messages.
    """
    for name in ("process", "type", "f"):
        if fields.get(name) is None:
            raise HistoryError.from_location(location, f"this operation has no :{name} field")
    process = fields["process"]
    type_ = fields["type"]
    f = fields["f"]
    if not isinstance(process, (int, str)) or isinstance(process, bool):
        raise HistoryError.from_location(
            location, f"process is {process!r}; it must be a number or nemesis"
        )
    if not isinstance(type_, str) or type_ not in OP_TYPES:
        raise HistoryError.from_location(
            location, f"type is {str(type_)!r}; it must be one of {', '.join(OP_TYPES)}"
        )
    try:
        extra = {
            name: strip_notation(fields[name])
            for name in _OPTIONAL_FIELDS.intersection(fields)
            if fields[name] is not UNSET
        }
        value = strip_notation(fields.get("value"))
    except RecursionError:
        raise HistoryError.from_location(location, "nested too deeply") from None
    process = str(process) if isinstance(process, str) else process
    return Op(index, time, process, str(type_), str(f), value, **extra)


def normalize_op(
    op: Op,
    fields: dict[str, Any],
    location: SourceLocation,
    *,
    values_include_keys: bool = False,
    split_key: bool = False,
) -> Op:
    """Convert an imported client op to Weaklink's conventions.

    A keyword that explains a failure, such as `:timed-out`, is moved from `value` to `error`.

    Args:
        op: The op as it was parsed.
        fields: The row from which `op` was built.
        location: The row's file and line, for error messages.
        values_include_keys: Whether an op with a key repeats the key in a `[key value]` value. The
            repeated key is removed.
        split_key: Whether to split a `[key value]` value if the op has no key.
    """
    if not isinstance(op.process, int):
        return op
    if values_include_keys and op.key is not UNSET:
        op = replace(op, value=op.value[1])
    elif split_key and op.key is UNSET:
        op = split_keyed_value(op, location)
    if _value_is_error(fields):
        op = replace(op, value=None, error=op.value)
    return op


def split_keyed_value(op: Op, location: SourceLocation) -> Op:
    """Split an op's `[key value]` value into its key and value. Raises HistoryError."""
    if not isinstance(op.value, list) or len(op.value) != 2:
        excerpt = truncate_middle(repr(to_json_data(op.value)), 80)
        raise HistoryError.from_location(location, f"the value should be [key value]: {excerpt}")
    key, value = op.value
    return replace(op, key=key, value=value)


def _value_is_error(fields: dict[str, Any]) -> bool:
    """Return whether a row's value is really its error, as in `:fail :read :timed-out`."""
    is_bare_keyword = isinstance(fields.get("value"), EdnKeyword) and "error" not in fields
    return is_bare_keyword and fields["type"] in (FAIL, INFO)
