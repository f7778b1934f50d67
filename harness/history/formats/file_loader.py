"""Load histories from JSON, EDN, Jepsen logs, CSV and OpenTelemetry spans.

This module detects a file's format, and calls the loader for that format.

Jepsen's semantics apply: a failed operation did not take effect and implies nothing else, and an
operation without a completion may have taken effect.
"""

from __future__ import annotations

from pathlib import Path

from msgspec.structs import replace

from weaklink.harness.base.error_codes import ErrorCode
from weaklink.harness.base.errors import HistoryError, SourceLocation, UserError, suggest_spelling
from weaklink.harness.base.gc_paused import gc_paused
from weaklink.harness.history.formats.column_mapping import ColumnMapping
from weaklink.harness.history.formats.edn_loader import iter_edn_rows, load_edn
from weaklink.harness.history.formats.general_loader import (
    DETAIL_FIELDS,
    event_to_fields,
    extract_details,
    history_from_rows,
)
from weaklink.harness.history.formats.jepsen_log import (
    JSON_LOG_START,
    is_jepsen_log,
    read_jepsen_log,
)
from weaklink.harness.history.formats.json_loader import (
    HEAD_BYTES,
    JSON_ARRAY_START,
    iter_json_rows,
    load_json,
)
from weaklink.harness.history.formats.misnamed_fields import (
    reject_misnamed_results,
    require_value_field,
)
from weaklink.harness.history.formats.otel_spans import SPANS_FILE_START, read_spans
from weaklink.harness.history.formats.tabular.csv_reader import (
    blank_leading_comments,
    is_csv,
    read_csv,
)
from weaklink.harness.history.formats.tabular.events import TableEvents
from weaklink.harness.history.formats.text_encoding import to_utf8
from weaklink.harness.history.history import History, is_large_file, try_build_columnar

FORMATS = ("jsonl", "edn", "log", "csv", "spans")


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
        return _parse_history(str(path), data, format, mapping, split_key)


def _parse_history(
    source: str, data: bytes, format: str, mapping: ColumnMapping, split_key: bool
) -> History:
    """Parse `data`, the content of the file `source`. See `load_file` for the arguments."""
    if format in ("csv", "spans"):
        return _load_table(data, source, format, mapping, split_key)
    if format == "log":
        history = read_jepsen_log(_decode_text(data, source), source, split_key)
        return rename_operations(history, mapping, source)
    if format == "edn":
        _require_text(data, source)
        history = rename_operations(load_edn(data, source, split_key), mapping, source)
        require_value_field(history, iter_edn_rows(data, source), source)
        return history

    history = rename_operations(load_json(data, source, split_key), mapping, source)
    require_value_field(history, iter_json_rows(data, source), source)
    reject_misnamed_results(data, source)
    # The quotes exclude words such as "weaklink", which would cause all lines to be parsed.
    if any(f'"{name}"'.encode() in data for name in DETAIL_FIELDS):
        history.details = extract_details(history, list(iter_json_rows(data, source)))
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
        rows = list(zip(events.lines, map(event_to_fields, events), strict=True))
        history = history_from_rows(rows, source, split_key)
    history.assumptions = events.list_assumptions()
    history.possible_nulls = events.find_possible_nulls()
    values = mapping.settings.get("values", "")
    history.value_format = values if values in ("text", "json") else "cells"
    return history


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


def detect_format(data: bytes, source: str) -> str:
    """Return the format of a history file's content: "jsonl", "edn", "log", "csv" or "spans".

    Raises HistoryError if it is not recognized.
    """
    if SPANS_FILE_START.match(data):
        return "spans"
    if JSON_LOG_START.match(data[:HEAD_BYTES].decode(errors="replace")):
        return "log"
    for line_number, line in enumerate(data[:HEAD_BYTES].split(b"\n"), 1):
        line = line.strip()
        if not line or line.startswith(b";"):
            continue
        first = line[:1]
        if first == b"{":
            rest = line[1:].lstrip()[:1]
            return "jsonl" if rest in (b'"', b"}") else "edn"
        is_heading = first == b"#" and line[1:2] in b" #!"  # Markdown or a script, not EDN.
        if first in b"[(#" and not is_heading:
            return "jsonl" if JSON_ARRAY_START.match(data) else "edn"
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
