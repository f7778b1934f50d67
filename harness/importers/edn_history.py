"""Read the entries of an EDN history: regular ones with the scanner, and others with the parser."""

from __future__ import annotations

import re
from collections.abc import Iterator
from contextlib import suppress
from typing import Any, NamedTuple

from weaklink.harness.base.errors import HistoryError, SourceLocation
from weaklink.harness.importers.edn import EdnReader
from weaklink.harness.importers.edn_scanner import EdnScanner
from weaklink.harness.importers.edn_values import TAG_KEY, EdnKeyword, NotationTable, strip_notation

_LIST_START = re.compile(rb"(?>(?:[\s,]++|;[^\n]*+)*)[\[(]")
_BATCH_BYTES = 1 << 15  # Small enough for the entries of a batch to stay in the CPU cache.
_HEAD_BYTES = 256  # More than an error message quotes.


class EntryBatch(NamedTuple):
    """Consecutive entries of a history, and the line at which each starts."""

    lines: list[int]
    entries: list[dict[Any, Any]]


def iter_entry_batches(data: bytes, source: str, fields: frozenset[str]) -> Iterator[EntryBatch]:
    """Parse an EDN history, which is a sequence of maps or one list of maps.

    Args:
        data: The content of the file, in UTF-8.
        source: The file's name, for error messages.
        fields: The keys whose values are needed. Others, such as `:exception`, are read as None.

    Yields:
        The entries. Only a keyword that is the whole `:value` may remain an `EdnKeyword`.

    Raises:
        HistoryError: If the text is not EDN, or an entry is not a map.
    """
    notations = NotationTable()
    scanner = EdnScanner(data, fields, notations)
    head_size = 0
    if opener := _LIST_START.match(data):
        _advance(scanner, opener[0])
    start = scanner.offset
    while True:
        is_head = scanner.offset < start + _HEAD_BYTES
        if head_size < start + _HEAD_BYTES:
            head_size = scanner.offset
        batch = EntryBatch(*scanner.scan_entries(scanner.offset + (1 if is_head else _BATCH_BYTES)))
        if batch.entries:
            yield batch
        elif irregular := _parse_next_entry(data, scanner):
            line, form = irregular
            yield _convert_entry(form, SourceLocation(source, line), fields, notations)
        else:
            break

    # What remains is the end of the file, or an error. The parser gets the file with blank lines in
    # place of most entries, so that it reports the same error as for the whole file.
    done = data[:head_size].decode()
    done += "\n" * (scanner.line - 1 - done.count("\n"))
    reader = EdnReader(done + data[scanner.offset :].decode(), source)
    for offset, form in reader.iter_records():
        if offset >= len(done):
            location = SourceLocation(source, reader.line_number(offset))
            yield _convert_entry(form, location, fields, notations)


def _advance(scanner: EdnScanner, text: bytes) -> None:
    scanner.offset += len(text)
    scanner.line += text.count(b"\n")


def _parse_next_entry(data: bytes, scanner: EdnScanner) -> tuple[int, dict[Any, Any]] | None:
    """Advance the scanner past a map, and return its line and contents, or None if none follows."""
    size = _HEAD_BYTES
    while True:  # The length of the map is unknown. A prefix of a map never parses as a map.
        size *= 8
        text = data[scanner.offset : scanner.offset + size].decode(errors="ignore")
        reader = EdnReader(text, first_line=scanner.line)
        with suppress(HistoryError, StopIteration):
            offset, form = next(reader.iter_forms())
            if isinstance(form, dict):
                line = scanner.line + text.count("\n", 0, offset)
                _advance(scanner, text[: reader.offset].encode())
                return line, form
        if scanner.offset + size >= len(data):
            return None


def _convert_entry(
    form: Any, location: SourceLocation, fields: frozenset[str], notations: NotationTable
) -> EntryBatch:
    """Convert a form from the parser to an entry like those of the scanner."""
    if not isinstance(form, dict):
        raise HistoryError.from_location(location, f"not a map: {str(form)[:60]!r}")
    form.pop(TAG_KEY, None)
    try:
        notations.add_entry(form)
        entry = strip_notation({name: form[name] if name in fields else None for name in form})
    except ValueError as error:
        raise HistoryError.from_location(location, str(error)) from None
    except RecursionError:
        raise HistoryError.from_location(location, "nested too deeply") from None
    if isinstance(form.get("value"), EdnKeyword):
        entry["value"] = form["value"]
    return EntryBatch([location.line or 1], [entry])
