"""The inner loops that read CSV rows and table cells. See harness/base/kernels.py."""

from __future__ import annotations

from typing import Any

try:
    import cython
except ImportError:
    from weaklink.harness.base import cython_fallback as cython  # type: ignore[no-redef]

if cython.compiled:
    from cython.cimports.weaklink.harness.base.c_types import int64, poll_signals
else:
    from weaklink.harness.base.c_types import int64, poll_signals

MAX_DEPTH = cython.declare(int64, 50)
NANOS_PER_SECOND = cython.declare(int64, 10**9)
MAX_SHARED_CELLS = cython.declare(int64, 1 << 13)  # Per column.


@cython.final
@cython.cclass
class CsvColumns:
    """Collects the rows of a `csv.reader` by column. Equal cells usually share one string.

    Attributes:
        line: The line at which the most recently requested row starts.
        lines: The line of each row that was added.
        columns: The cells of those rows.
    """

    line = cython.declare(int64, visibility="readonly")
    lines = cython.declare(list, visibility="readonly")
    columns = cython.declare(list, visibility="readonly")

    _reader: Any
    _distinct: list[Any]
    _first_name: Any

    def __init__(self, reader: Any) -> None:
        self._reader = reader
        self._distinct = []
        self._first_name = ""
        self.line = 1
        self.lines = []
        self.columns = []

    def set_header(self, names: list[Any]) -> None:
        """Create a column for each name."""
        self._first_name = names[0]
        self.columns = [[] for _ in names]
        self._distinct = [{} for _ in names]

    def add_regular_rows(self) -> Any:
        """Add rows, and return the first that may be blank, malformed or a header, or else None."""
        row: list[Any]
        self.line = self._reader.line_num + 1
        for row in self._reader:
            if not row or len(row) != len(self.columns) or row[0].strip() in ("", self._first_name):
                return row
            self._add_row(row)
            self.line = self._reader.line_num + 1
            poll_signals(self.line)
        return None

    def add_row(self, row: list[Any]) -> None:
        """Add the row that `add_regular_rows` returned."""
        self._add_row(row)

    @cython.cfunc
    def _add_row(self, row: list[Any]) -> None:
        self.lines.append(self.line)
        for i in range(len(row)):
            cell = row[i]
            known: dict[Any, Any] = self._distinct[i]
            if len(known) < MAX_SHARED_CELLS:
                cell = known.setdefault(cell, cell)
            self.columns[i].append(cell)


def read_common_cell(cells: list[Any], read_other: Any, row: Any) -> Any:
    """Return `cells[row]` as a positive integer or null, or else return `read_other(row)`."""
    text: str = cells[row]
    if text in ("", "null"):
        return None
    if len(text) < 20 and text[0] != "0" and _skip_digits(text, 0) == len(text):
        return int(text)
    return read_other(row)


def convert_strings(value: Any, texts: Any, convert: Any) -> Any:
    """Apply `convert` to those strings in decoded JSON that are among `texts`, in place.

    Raises:
        RecursionError: If `value` is nested more than MAX_DEPTH levels deep.
    """
    return _convert_strings(value, texts, convert, 0)


@cython.cfunc
def _convert_strings(value: Any, texts: Any, convert: Any, depth: int64) -> Any:
    if depth > MAX_DEPTH:
        raise RecursionError
    if type(value) is list:
        for i in range(len(value)):
            value[i] = _convert_strings(value[i], texts, convert, depth + 1)
    elif type(value) is dict:
        for name in value:
            value[name] = _convert_strings(value[name], texts, convert, depth + 1)
    elif type(value) is str and value in texts:
        return convert(value)
    return value


def parse_common_times(cells: list[Any], unit: int64, parse_whole: Any) -> list[Any]:
    """Parse the cells that are integers or have a fraction, and return None for the others.

    Args:
        cells: A column of times.
        unit: The nanoseconds per unit of a number, at most a second.
        parse_whole: Takes the text before and after a fraction. Returns the nanoseconds of the time
            without the fraction, and the unit of the fraction, or None if it does not support them.
    """
    times: list[Any] = [None] * len(cells)
    for row in range(len(cells)):
        poll_signals(row)
        if type(cells[row]) is not str:
            continue
        text: str = cells[row]
        if 0 < len(text) < 20 and _skip_digits(text, 0) == len(text):
            times[row] = int(text) if unit == 1 else int(text) * unit
            continue
        point: int64 = text.find(".")
        end: int64 = _skip_digits(text, point + 1)
        if point < 0 or not 1 < end - point <= 19:
            continue
        billionths: int64 = 0
        for i in range(point + 1, point + 10):
            billionths = 10 * billionths + (ord(text[i]) - ord("0") if i < end else 0)
        whole = parse_whole(text[:point], text[end:])
        if whole is not None:
            fraction_unit: int64 = whole[1]
            times[row] = whole[0] + billionths * fraction_unit // NANOS_PER_SECOND
    return times


@cython.cfunc
def _skip_digits(text: str, i: int64) -> int64:
    while i < len(text) and ord("0") <= ord(text[i]) <= ord("9"):
        i += 1
    return i
