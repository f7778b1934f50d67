"""Recognize CSV files, and read them into tables."""

from __future__ import annotations

import csv
import io
import re
from itertools import compress

from weaklink.harness.base.errors import HistoryError
from weaklink.harness.importers.cell_kernels import CsvColumns
from weaklink.harness.importers.column_mapping import DEFAULT_COLUMN_NAMES
from weaklink.harness.importers.tabular.table import HistoryTable, normalize_column_name

_QUOTING_HINT = 'Enclose a cell that contains quotes in "...", and double the quotes inside it'
_DECIMAL_COMMA = re.compile(r"-?\d+,\d+")
_LEADING_COMMENTS = re.compile(rb"(?:#[^\n{]*\n)+")
_MAX_TITLE_LINES = 10
_HEAD_BYTES = 65536


def blank_title_lines(data: bytes) -> bytes:
    """Replace what precedes a CSV header with empty lines: comments, a title, or Excel's `sep=`."""
    comments = _LEADING_COMMENTS.match(data)
    if comments and is_csv(data[comments.end() :][:_HEAD_BYTES].decode(errors="replace")):
        return b"\n" * comments[0].count(b"\n") + data[comments.end() :]
    if data[:_HEAD_BYTES].lstrip()[:1] in b"{[(":  # JSON or EDN.
        return data
    offset = 0
    for count, line in enumerate(data[:_HEAD_BYTES].split(b"\n")[: _MAX_TITLE_LINES + 1]):
        names = _split_header(line.decode(errors="replace"))
        if sum(map(_is_known_column, names)) >= 2:
            return b"\n" * count + data[offset:] if count else data
        if sum(map(bool, names)) >= 3:  # A title has no more cells than a label and its text.
            break
        offset += len(line) + 1
    return data


def _split_header(line: str) -> list[str]:
    return [
        normalize_column_name(name.strip('" \r')) for name in line.split(_guess_delimiter(line))
    ]


def _is_known_column(name: str) -> bool:
    return any(name in defaults for defaults in DEFAULT_COLUMN_NAMES.values())


def is_csv(text: str) -> bool:
    """Return whether `text` appears to start with a CSV header."""
    first, second, *_ = [*text[:_HEAD_BYTES].lstrip().splitlines(), "", ""]
    delimiter = _guess_delimiter(first)
    names = _split_header(first)
    if len(names) < 3 or not all(re.fullmatch(r"(?:[^\W\d][^:\[]*)?", name) for name in names):
        return False
    has_known_column = any(map(_is_known_column, names))
    return has_known_column or second.count(delimiter) >= first.count(delimiter)


def read_csv(data: bytes, source: str) -> HistoryTable:
    """Parse CSV in UTF-8 with a header line, detecting the delimiter. Raises HistoryError."""
    text = io.TextIOWrapper(io.BytesIO(data), "utf-8", newline="")
    header = next(filter(None, map(str.lstrip, text)), "")
    text.seek(0)
    delimiter = _guess_delimiter(header)
    # Unless the header is padded, spaces are part of the values.
    is_padded = f"{delimiter} " in header or f" {delimiter}" in header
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
            column = [
                cell.replace(",", ".") if _DECIMAL_COMMA.fullmatch(cell) else cell
                for cell in column
            ]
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
            names = cells
            rows.set_header(names)
            if duplicates := [name for name in names if name and names.count(name) > 1]:
                raise csv.Error(f"two columns are named {duplicates[0]!r}")
        elif any(cells) and cells != names:  # Concatenated files repeat the header.
            if len(cells) != len(names):
                raise csv.Error(
                    f"the row has {len(cells)} cells, but the header has {len(names)} columns"
                )
            rows.add_row(row)
    return names


def _guess_delimiter(line: str) -> str:
    return max(",;\t|", key=line.count)
