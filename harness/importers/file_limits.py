"""Read a history file, and refuse it early if it or one of its lines is too long."""

from __future__ import annotations

import mmap
import re
from pathlib import Path

from weaklink.harness.base.error_codes import ErrorCode
from weaklink.harness.base.errors import HistoryError, SourceLocation, UserError
from weaklink.harness.base.input_limits import MAX_HISTORY_BYTES, MAX_HISTORY_LINE_BYTES

# JSON libraries write a whole array on one line, and it is parsed one element at a time.
_JSON_ARRAY_START = re.compile(rb'(?:\xef\xbb\xbf)?\s*\[\s*\{\s*"')
_CHUNK_BYTES = 1 << 20


def read_history_file(path: Path) -> bytes:
    """Return the content of a file or a pipe. Raise UserError if it is unreadable or too large."""
    if path.is_char_device():  # Some devices never reach the end of input.
        raise _make_error(path, "is a device, not a history")
    try:
        with path.open("rb") as file:
            size = path.stat().st_size
            if size > MAX_HISTORY_BYTES:
                raise _make_error(path, f"too large: the limit is {MAX_HISTORY_BYTES >> 30} GB")
            if size > MAX_HISTORY_LINE_BYTES:  # This reads only a few pages of an ordinary file.
                with mmap.mmap(file.fileno(), 0, access=mmap.ACCESS_READ) as content:
                    check_line_lengths(content, str(path))
            return file.read()
    except OSError as error:
        raise _make_error(path, error.strerror or str(error)) from error


def check_line_lengths(data: bytes | mmap.mmap, source: str) -> None:
    """Raise HistoryError if the content of the file `source` has a line that is too long."""
    if _JSON_ARRAY_START.match(data):
        return
    start = 0
    while len(data) - start > MAX_HISTORY_LINE_BYTES:
        newline = data.rfind(b"\n", start, start + MAX_HISTORY_LINE_BYTES + 1)
        if newline < 0:
            message = (
                f"the line is longer than {MAX_HISTORY_LINE_BYTES >> 20} MB. Write each operation "
                "on a separate line"
            )
            location = SourceLocation(source, _count_lines(data, start) + 1)
            raise HistoryError.from_location(location, message)
        start = newline + 1


def _count_lines(data: bytes | mmap.mmap, end: int) -> int:
    starts = range(0, end, _CHUNK_BYTES)
    return sum(data[start : min(start + _CHUNK_BYTES, end)].count(b"\n") for start in starts)


def _make_error(path: Path, message: str) -> UserError:
    return UserError(f"{path}: {message}", code=ErrorCode.INVALID_HISTORY)
