"""Load histories from JSON, EDN, Jepsen logs and CSV.

This module detects a file's format, and calls the loader for that format. Entries with Jepsen's
fields are read directly. Anything else becomes a table, so all formats share one mapping.
The loaders of EDN and of tables are large, so they are imported only for files that need them.

Jepsen's semantics apply: a failed operation did not take effect and implies nothing else, and an
operation without a completion may have taken effect.
"""

from __future__ import annotations

import re
from functools import partial
from io import BytesIO
from pathlib import Path, PurePosixPath
from typing import TYPE_CHECKING

from msgspec.structs import astuple

from weaklink.harness.base.error_codes import ErrorCode
from weaklink.harness.base.errors import HistoryError, SourceLocation, UserError, suggest_spelling
from weaklink.harness.base.gc_paused import gc_paused
from weaklink.harness.base.manual import locate_page
from weaklink.harness.base.text import join_truncated
from weaklink.harness.history.history import (
    History,
    is_large_file,
    rename_operations,
    try_build_columnar,
)
from weaklink.harness.history.op import Op
from weaklink.harness.importers.column_mapping import DETAIL_FIELDS, ColumnMapping
from weaklink.harness.importers.compression import (
    COMPRESSED_SUFFIXES,
    decompress,
    is_archive,
    read_archive,
)
from weaklink.harness.importers.file_limits import check_line_lengths, read_history_file
from weaklink.harness.importers.general_loader import (
    event_to_fields,
    extract_column,
    extract_details,
    history_from_rows,
)
from weaklink.harness.importers.jepsen_log import JSON_LOG_START, is_jepsen_log, read_jepsen_log
from weaklink.harness.importers.json_loader import (
    HEAD_BYTES,
    JSON_ARRAY_START,
    iter_first_records,
    iter_json_rows,
    load_json,
)
from weaklink.harness.importers.recorded_values import (
    require_key_in_invocation,
    require_recorded_values,
)
from weaklink.harness.importers.tabular.csv_reader import blank_title_lines, is_csv, read_csv
from weaklink.harness.importers.tabular.record_reader import has_jepsen_fields, read_records
from weaklink.harness.importers.text_encoding import to_utf8
from weaklink.harness.importers.unused_fields import UnusedFields, select_unused_fields

if TYPE_CHECKING:
    from weaklink.harness.importers.tabular.events import TableEvents

FORMATS = ("jsonl", "edn", "log", "csv")
_SPANS_FILE_START = re.compile(
    rb'\s*\{\s*"(?:resource(?:Spans|Metrics|Logs)"|batches"|name":\s*"[^\n]*",\s*"context":)'
)
# The files of a run or a Jepsen test that contain its history, most informative first.
HISTORY_FILES = ("history.jsonl", "history.edn", "history.json", "history.txt", "jepsen.log")
HISTORY_FILE_VARIANTS = tuple(
    name + suffix for name in HISTORY_FILES for suffix in ("", *COMPRESSED_SUFFIXES)
)
INDEPENDENT_NOTE = "the test has an `independent` directory: reading values as [key value] pairs"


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
        path: The file to read. It may be compressed, or be a zip or tar archive of one test.
        format: "jsonl" (lines or one array), "edn" (a vector, or one map per line), "log"
            (jepsen.log, also as JSON, or history.txt), or "csv". None detects the format.
        split_key: Whether values are `[key value]` pairs, as jepsen.independent writes them. This
            is never inferred from the values.
        columns: Maps the names in the file to fields, like `weaklink check --columns`.

    Raises:
        HistoryError: If the content is invalid. The message names the file and line.
        UserError: If the file cannot be opened, or `format` is unknown.
    """
    path = Path(path)
    source = str(path)
    data = decompress(read_history_file(path), source)
    notes = []
    if is_archive(data):
        member, data, members = read_archive(data, source, partial(_choose_member, source))
        source = f"{source}/{member}"
        notes.append(f"read {source}")
        independent = member.parent / "independent"
        if not split_key and any(independent in other.parents for other in members):
            split_key = True
            notes.append(INDEPENDENT_NOTE)
    check_line_lengths(data, source)
    data = to_utf8(data)
    if b"\n" not in data:  # Classic Mac OS ends lines with a carriage return alone.
        data = data.replace(b"\r", b"\n")
    data = blank_title_lines(data)
    if not data or data.isspace():
        raise HistoryError(f"{source}:1: the file is empty", path=source, line=1)
    if format is None:
        format = detect_format(data, source)
    if format not in FORMATS:
        raise UserError(
            f"unknown format {format!r}: {suggest_spelling(format, FORMATS)}",
            code=ErrorCode.INVALID_HISTORY,
        )
    mapping = columns if isinstance(columns, ColumnMapping) else ColumnMapping(columns or "")
    with gc_paused():
        history = _parse_history(source, data, format, mapping, split_key)
    history.assumptions += tuple(notes)
    return history


def _choose_member(source: str, members: list[PurePosixPath]) -> PurePosixPath:
    """Return an archive's only file, or the history of its only test. Raises HistoryError."""
    members = [member for member in members if not member.name.startswith("._")]  # From macOS.
    if len(members) == 1:
        return members[0]
    files = [member for member in members if member.name in HISTORY_FILE_VARIANTS]
    directories = {file.parent for file in files}
    # A test also has a history for each of its keys.
    key_directories = {directory / "independent" for directory in directories}
    tests = sorted(path for path in directories if key_directories.isdisjoint(path.parents))
    if len(tests) != 1:
        found = f"none of {', '.join(HISTORY_FILES)}"
        if tests:
            found = f"{len(tests)} tests ({join_truncated(map(str, tests), 3)})"
        raise HistoryError(
            f"{source}: the archive has {found}. Extract it, and name the histories to check",
            path=source,
        )
    candidates = (tests[0] / name for name in HISTORY_FILE_VARIANTS)
    return next(file for file in candidates if file in files)


def _parse_history(
    source: str, data: bytes, format: str, mapping: ColumnMapping, split_key: bool
) -> History:
    """Parse `data`, the content of the file `source`. See `load_file` for the arguments."""
    if format != "jsonl":
        _require_text(data, source)
    if format == "log":
        return apply_mapping(read_jepsen_log(data.decode(), source, split_key), mapping, source)
    if _needs_table(data, source, format, mapping):
        events = _read_table(data, source, format, mapping, split_key)
        history = _build_history(events, source, split_key=split_key, is_large=is_large_file(data))
        history.unused_fields = events.check_unused_columns(history)
        events.require_values()
        return history
    return _load_entries(data, source, format, mapping, split_key)


def _load_entries(
    data: bytes, source: str, format: str, mapping: ColumnMapping, split_key: bool
) -> History:
    """Load JSON or EDN whose entries have Jepsen's fields."""
    if format == "edn":
        from weaklink.harness.importers.edn_loader import iter_edn_rows, load_edn

        history, names = load_edn(data, source, split_key)
        may_omit_values = data.count(b":value ") < len(history)
        read_rows = partial(iter_edn_rows, data, source, select_unused_fields(names, mapping))
    else:
        history, names, may_omit_values = load_json(data, source, split_key)
        read_rows = partial(iter_json_rows, data, source)
        if not set(names).isdisjoint(DETAIL_FIELDS):
            history.details = extract_details(history, list(read_rows()))
    history = apply_mapping(history, mapping, source)

    used = {*Op.__struct_fields__, *DETAIL_FIELDS}
    if not history.is_timed:  # The indices may then be in another order than the lines.
        used.remove("index")
    if unused := select_unused_fields([name for name in names if name not in used], mapping):
        rows = list(read_rows())
        columns = {str(name): extract_column(history, rows, name) for name in unused}
        fields = UnusedFields(history, columns, mapping, source)
        fields.reject_possible_values()
        fields.reject_possible_context()
        history.unused_fields = fields.list_names()
    if may_omit_values:
        null = b"nil" if format == "edn" else b"null"
        require_recorded_values(history, read_rows, source, may_have_nulls=null in data)
    require_key_in_invocation(history, source)
    return history


def _needs_table(data: bytes, source: str, format: str, mapping: ColumnMapping) -> bool:
    if format == "csv" or not mapping.only_renames_operations:
        return True
    if format == "edn":
        from weaklink.harness.importers.edn_loader import iter_edn_rows

        return not has_jepsen_fields(record for _, record in iter_edn_rows(data, source))
    return not has_jepsen_fields(iter_first_records(data))


def _read_table(
    data: bytes, source: str, format: str, mapping: ColumnMapping, split_key: bool
) -> TableEvents:
    from weaklink.harness.importers.tabular.events import TableEvents

    if format == "edn":
        from weaklink.harness.importers.edn_loader import map_edn_fields

        return map_edn_fields(data, source, mapping, split_key)
    if format == "csv":
        table = read_csv(data, source)
    else:
        table = read_records(list(iter_json_rows(data, source)), source, mapping)
    return TableEvents(table, mapping, split_key)


def _build_history(events: TableEvents, source: str, *, split_key: bool, is_large: bool) -> History:
    history = None
    if is_large:
        history = try_build_columnar(events, source, events.lines, split_key=split_key)
    if history is None:
        rows = list(zip(events.lines, map(event_to_fields, events), strict=True))
        history = history_from_rows(rows, source, split_key)
    history.assumptions = events.list_assumptions()
    history.possible_nulls = events.find_possible_nulls()
    history.value_format = events.value_format
    history.details = events.extract_details()
    return history


def apply_mapping(history: History, mapping: ColumnMapping, source: str) -> History:
    """Apply `--columns` to a history that was read with Jepsen's fields. Raises HistoryError."""
    if mapping.only_renames_operations:
        return rename_operations(history, lambda f: mapping.translate("f", f) or f)
    from weaklink.harness.importers.tabular.events import TableEvents

    rows = []
    for position, op in enumerate(history):
        fields = event_to_fields(astuple(op))
        del fields["index"]
        if not history.is_timed:
            del fields["time"]
        rows.append((history.line_number(position), fields))
    events = TableEvents(read_records(rows, source, mapping), mapping)
    mapped = _build_history(events, source, split_key=False, is_large=history.columns is not None)
    mapped.node_states = history.node_states
    return mapped


def detect_format(data: bytes, source: str) -> str:
    """Return the format of a history file's content: "jsonl", "edn", "log" or "csv".

    Raises HistoryError if it is not recognized.
    """
    if _SPANS_FILE_START.match(data):
        raise HistoryError(
            f"{source}:1: OpenTelemetry spans are not supported. Convert them to CSV or JSON, "
            f"with one row for each operation; see {locate_page('docs/check-a-history.md')}",
            path=source,
            line=1,
        )
    if JSON_LOG_START.match(data[:HEAD_BYTES].decode(errors="replace")):
        return "log"
    for line_number, line in enumerate(BytesIO(data[:HEAD_BYTES]), 1):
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
