"""A vectorized fast path that parses JSON Lines histories directly into columns.

It handles lines whose `value`, `observed` and `key` are integers or null (or, for the first two,
pairs of those), and whose other fields have few distinct strings. Fields may be in any order, with
or without spaces, and unknown fields are skipped. Any other file falls back to msgspec, which is
slower and needs several times the memory, but reports errors precisely.
"""

from __future__ import annotations

import re
from collections.abc import Iterable, Iterator
from contextlib import suppress
from itertools import chain
from operator import attrgetter
from typing import Any

import msgspec
import numpy as np
from msgspec import Raw

from weaklink.harness.base.gc_paused import gc_paused
from weaklink.harness.history.columnar import HistoryColumns, MicroOpColumns, pair_columns
from weaklink.harness.history.integer_encoding import ABSENT, NULL
from weaklink.harness.history.lazy_ops import LazyOps, UnindexedOp, with_index_and_time
from weaklink.harness.history.op import JSON_DECODE_ERRORS, NEMESIS, OP_TYPES, WATCH, Op

PADDING_BYTES = 1 << 10  # Zero bytes after the input, so that a failed cursor stays in bounds.

_WORD_BYTES = 8  # Bytes are compared as 64-bit words.
_MAX_DIGITS = 18  # Such integers fit in an int64 and cannot collide with NULL.
MAX_DISTINCT_STRINGS = 100  # Per field.
_MAX_STRING_BYTES = 200
STRING_PATTERN = rb'"(?:[^"\\]|\\.)*"'
_STRING = re.compile(STRING_PATTERN)
_LOW_BITS = 0x0101010101010101
_HIGH_BITS = 0x80 * _LOW_BITS


class FastPathError(Exception):
    """The input is not supported by the fast path, and needs a full JSON parser."""


class StringTable:
    """The distinct strings of one field: the initial ones, then in order of appearance.

    `values` holds the decoded strings, with None for null, and `raw` holds their JSON.

    The fast parser gives up on a file that needs more than `max_size` entries.
    """

    def __init__(self, *initial: str | None, max_size: int = MAX_DISTINCT_STRINGS) -> None:
        self.max_size = max_size
        self.values = list(initial)
        self.raw = [msgspec.json.encode(text) for text in initial]

    def add_from_bytes(self, data: bytes) -> None:
        """Add the JSON string at the start of `data` to the table of distinct strings.

        Raises FastPathError if it is invalid or already present, or if the table is full.
        """
        raw = _STRING.match(data)
        if raw is None or len(self.raw) >= self.max_size:
            raise FastPathError
        try:
            text = msgspec.json.decode(raw[0], type=str)
        except (msgspec.MsgspecError, UnicodeDecodeError):
            raise FastPathError from None
        if text in self.values:
            raise FastPathError  # The same string has two encodings.
        self.values.append(text)
        self.raw.append(raw[0])


class VectorCursor:
    """A parser position in each of n lines, so that all lines are parsed at the same time.

    `buffer` is a uint8 array that ends with `PADDING_BYTES` zero bytes. `offsets` is an integer
    array of the starting positions in it.

    Attributes:
        offsets: The current byte offset in each line, shape (n,), int64.
        failed: Whether each line had unexpected input, shape (n,). Values read from such a line are
            meaningless.
    """

    def __init__(self, buffer: Any, offsets: Any) -> None:
        self._buffer = buffer
        # An overlapping view of the 16 bytes at each offset. Fetching 16 is as fast as fetching 8.
        self._windows = np.ndarray(
            (len(buffer) - 2 * _WORD_BYTES + 1,), "V16", buffer=buffer, strides=(1,)
        )
        self.offsets = offsets
        self.failed = np.zeros(len(offsets), np.bool_)
        self._cached_words: Any = None

    def __len__(self) -> int:
        """Return the number of lines that this cursor parses at once."""
        return len(self.offsets)

    def select(self, rows: Any) -> VectorCursor:
        """Return a new cursor that parses only some of this cursor's lines.

        `rows` is a NumPy array that selects the lines. Advancing the new cursor does not move this
        cursor. Call `merge` afterwards to copy the new positions back.
        """
        subset = VectorCursor.__new__(VectorCursor)
        subset._buffer, subset._windows, subset._cached_words = self._buffer, self._windows, None
        subset.offsets, subset.failed = self.offsets[rows], self.failed[rows]
        return subset

    def merge(self, rows: Any, subset: VectorCursor) -> None:
        """Copy the state of `subset`, a cursor from `select(rows)`, back into this cursor."""
        self.offsets[rows], self.failed[rows] = subset.offsets, subset.failed
        self._cached_words = None

    def is_at(self, text: bytes) -> Any:
        """Return, for every line, whether `text` comes next at the cursor's position.

        The cursor parses many lines at once, so the result is a boolean array. The cursor does not
        move.
        """
        words = self._current_words()
        matches = _starts_with(words[0], text[:_WORD_BYTES])
        if len(text) > _WORD_BYTES:
            matches &= _starts_with(words[1], text[_WORD_BYTES : 2 * _WORD_BYTES])
        for i in range(2 * _WORD_BYTES, len(text), _WORD_BYTES):
            matches &= _starts_with(self._words_at(self.offsets + i)[0], text[i : i + _WORD_BYTES])
        return matches

    def skip(self, text: bytes) -> None:
        """Advance past the expected bytes `text` in every line.

        The cursor parses many lines at once. A line that has other bytes at the cursor's position
        is marked in the array `failed`.
        """
        self.failed |= ~self.is_at(text)
        self.advance(len(text))

    def read_string(self, table: StringTable) -> Any:
        """Parse a JSON string from every line, and return an int8 array of string codes.

        The cursor parses many lines at once. A string's code is its index in `table`. New strings
        are added to `table`.
        """
        codes = np.full(len(self), -1, np.int8)
        for code in range(MAX_DISTINCT_STRINGS + 1):
            if code == len(table.raw):
                unmatched = np.flatnonzero((codes < 0) & ~self.failed)
                if not len(unmatched):
                    break
                table.add_from_bytes(self.peek(unmatched[0]))
            matches = self.is_at(table.raw[code])
            if matches.all():
                codes[:] = code
                self.advance(len(table.raw[code]))
                return codes
            codes += matches * np.int8(code + 1)
        self.failed |= codes < 0
        self.advance(np.array([*map(len, table.raw), 0])[codes])
        return codes

    def read_value(self) -> tuple[Any, Any]:
        """Parse an integer, null or two-element list from every line.

        The cursor parses many lines at once, and the result is two int64 arrays, `(first, second)`.
        A list has one element in each array. Any other value is in `first`, and `second` then has
        the marker ABSENT.
        """
        is_pair = self.is_at(b"[")
        second = np.full(len(self), ABSENT, np.int64)
        if not is_pair.any():
            return self.read_scalar(), second
        pairs, rest = np.flatnonzero(is_pair), np.flatnonzero(~is_pair)
        first = np.empty(len(self), np.int64)
        subset = self.select(rest)
        first[rest] = subset.read_scalar()
        self.merge(rest, subset)
        subset = self.select(pairs)
        subset._skip_delimiter(b"[")
        first[pairs] = subset.read_scalar()
        subset._skip_delimiter(b",")
        second[pairs] = subset.read_scalar()
        subset._skip_spaces()
        subset.skip(b"]")
        self.merge(pairs, subset)
        return first, second

    def read_micro_ops(self, f_names: StringTable) -> Iterator[tuple[Any, ...]]:
        """Parse a transaction, a list of `[f, key, value]` steps, from every line.

        The cursor parses many lines at once. It first parses step 1 of all lines, then step 2 of
        the lines that have one, and so on. `f_names` maps operation names to integer codes.

        Yields:
            The arrays `(rows, f, key, value, size, elements)` for each step number. `rows` says
                which lines have that step. The other arrays are as in `MicroOpColumns`, except that
                indices into `elements` restart at 0 each time.
        """
        rows = np.arange(len(self))
        text, closing_offsets = self._buffer.tobytes(), np.flatnonzero(self._buffer == ord("]"))
        self.skip(b"[")
        while len(rows):
            subset = self.select(rows)
            subset._skip_delimiter(b"[")
            f = subset.read_string(f_names)
            subset._skip_delimiter(b",")
            key = subset.read_int()
            subset._skip_delimiter(b",")
            yield rows, f, key, *subset._read_scalar_or_list(text, closing_offsets)
            subset._skip_delimiter(b"]")
            has_more = subset.is_at(b",") & ~subset.failed
            subset.failed |= ~has_more & ~subset.is_at(b"]")
            subset.advance(1)
            self.merge(rows, subset)
            rows = rows[has_more]

    def _read_scalar_or_list(self, text: bytes, closing_offsets: Any) -> tuple[Any, Any, Any]:
        """Parse an integer, null or list of integers from every line.

        The cursor parses many lines at once. `text` is the whole input, and `closing_offsets` has
        the offset of every "]" in `text`.

        Returns:
            The arrays `(values, sizes, elements)`. `elements` has the contents of all lists,
                concatenated. For a line with a list, `values` has the list's start in `elements`,
                and `sizes` has its length. For any other line, `values` has the value, and `sizes`
                has -1.
        """
        is_list = self.is_at(b"[")
        values = np.empty(len(self), np.int64)
        sizes = np.full(len(self), -1)
        lists, rest = np.flatnonzero(is_list), np.flatnonzero(~is_list)
        subset = self.select(rest)
        values[rest] = subset.read_scalar()
        self.merge(rest, subset)
        if not len(lists):
            return values, sizes, np.empty(0, np.int64)
        subset = self.select(lists)
        ends = closing_offsets[np.searchsorted(closing_offsets, subset.offsets)] + 1
        texts = [text[a:b] for a, b in zip(subset.offsets.tolist(), ends.tolist(), strict=True)]
        try:
            decoded = _INT_LISTS_DECODER.decode(b"[%b]" % b",".join(texts))
        except JSON_DECODE_ERRORS:
            raise FastPathError from None
        subset.advance(ends - subset.offsets)
        self.merge(lists, subset)
        sizes[lists] = list(map(len, decoded))
        values[lists] = np.cumsum(sizes[lists]) - sizes[lists]
        return values, sizes, np.array(list(chain.from_iterable(decoded)), np.int64)

    def read_scalar(self) -> Any:
        """Parse an integer or null from every line, and return an int64 array.

        The cursor parses many lines at once. A JSON null becomes the reserved integer NULL.
        """
        is_null = self.is_at(b"null")
        if not is_null.any():
            return self.read_int()
        values = np.full(len(self), NULL, np.int64)
        rest = np.flatnonzero(~is_null)
        self.advance(4 * is_null)
        if len(rest):
            subset = self.select(rest)
            values[rest] = subset.read_int()
            self.merge(rest, subset)
        return values

    def read_int(self) -> Any:
        """Read an integer of at most 18 digits from each line, and return an int64 array."""
        word, next_word = self._current_words()
        is_negative = (word & 0xFF) == ord("-")
        has_negative = is_negative.any()
        if has_negative:
            self.advance(is_negative)
            word, next_word = self._current_words()
        values, sizes = _parse_digits(word)
        rows = np.flatnonzero(sizes == _WORD_BYTES)
        if len(rows):
            more, digits = _parse_digits(next_word[rows])
            values[rows] = values[rows] * _POWERS_OF_TEN[digits] + more
            sizes[rows] += digits
            rows = rows[digits == _WORD_BYTES]
        if len(rows):
            more, digits = _parse_digits(self._words_at(self.offsets[rows] + 2 * _WORD_BYTES)[0])
            values[rows] = (
                values[rows] * _POWERS_OF_TEN[np.minimum(digits, _MAX_DIGITS - 2 * _WORD_BYTES)]
                + more
            )
            sizes[rows] += digits
        has_leading_zero = ((word & 0xFF) == ord("0")) & ((sizes > 1) | is_negative)
        self.failed |= (sizes == 0) | (sizes > _MAX_DIGITS) | has_leading_zero
        self.advance(sizes)
        return np.where(is_negative, -values, values) if has_negative else values

    def try_skip_value(self, table: StringTable) -> bool:
        """Try to advance past one JSON value in every line, and return whether that worked.

        The attempt works if all values are numbers or null, or if all values are strings that fit
        in `table`. Otherwise the cursor does not move.
        """
        offsets, failed = self.offsets, self.failed.copy()
        with suppress(FastPathError):
            if self.is_at(b'"').any():
                self.read_string(table)
            else:
                self.read_scalar()
                self._skip_number_suffix(b".")
                self._skip_number_suffix(b"eE", b"+-")
            if not self.failed.any() and self._is_at_any(b",} ").all():
                return True
        self.offsets, self.failed, self._cached_words = offsets, failed, None
        return False

    def _skip_number_suffix(self, characters: bytes, signs: bytes = b"") -> None:
        """Skip a fraction or exponent: one of `characters`, an optional sign, and digits."""
        rows = np.flatnonzero(self._is_at_any(characters))
        if not len(rows):
            return
        subset = self.select(rows)
        subset.advance(1)
        subset.advance(subset._is_at_any(signs))
        subset.failed |= ~subset._is_at_any(b"0123456789")
        while (sizes := _parse_digits(subset._current_words()[0])[1]).any():
            subset.advance(sizes)
        self.merge(rows, subset)

    def _is_at_any(self, characters: bytes) -> Any:
        """Return a boolean mask of the lines whose next byte is one of `characters`."""
        table = np.zeros(256, np.bool_)
        table[list(characters)] = True
        return table[self._current_words()[0] & 0xFF]

    def peek(self, row: int) -> bytes:
        """Return up to 200 bytes from the cursor's position in line `row`, without advancing."""
        offset = int(self.offsets[row])
        text: bytes = self._buffer[offset : offset + _MAX_STRING_BYTES].tobytes()
        return text

    def _current_words(self) -> Any:
        """Return the next 16 bytes of every line that the cursor is parsing.

        The result has the shape (2, number of lines), with two 64-bit words for each line.
        """
        if self._cached_words is None:
            self._cached_words = self._words_at(self.offsets)
        return self._cached_words

    def _words_at(self, offsets: Any) -> Any:
        """Return the 16 bytes at each offset as two little-endian words, shape (2, n), uint64."""
        return np.ascontiguousarray(self._windows[offsets].view("<u8").reshape(-1, 2).T)

    def advance(self, byte_counts: Any) -> None:
        """Move the cursor forward in every line that it is parsing.

        `byte_counts` is either one number for all lines, or an array with a number for each line.
        """
        self.offsets = self.offsets + byte_counts
        self._cached_words = None

    def _skip_delimiter(self, delimiter: bytes) -> None:
        """Skip a delimiter and any spaces around it."""
        self._skip_spaces()
        self.skip(delimiter)
        self._skip_spaces()

    def _skip_spaces(self) -> None:
        while (is_space := self.is_at(b" ")).any():
            self.advance(is_space)


_POWERS_OF_TEN = 10 ** np.arange(_WORD_BYTES + 1, dtype=np.int64)


def _parse_digits(word: Any) -> tuple[Any, Any]:
    """Parse the leading ASCII digits of each 64-bit word, and return `(values, digit counts)`.

    The words are little-endian. After an XOR with "0", a byte is a digit if it is less than 10.
    Otherwise its high bit is set, or adding 0x76 sets it. Only a non-digit can produce a carry, so
    carries never affect the bytes before the first non-digit.
    """
    digits = word ^ (ord("0") * _LOW_BITS)
    non_digits = ((digits + 0x76 * _LOW_BITS) | digits) & _HIGH_BITS
    # Isolate the lowest set bit.
    first_non_digit = non_digits & (~non_digits + np.uint64(1))
    count = np.bitwise_count(first_non_digit - np.uint64(1)) >> 3  # 8 if all bytes are digits.
    # Drops the non-digits. A shift by 64 gives 0.
    digits = digits << (64 - 8 * count.astype(np.uint64))
    # Combine the digits into groups of two, four and eight.
    digits = (digits * 10) + (digits >> 8)
    high = (digits & 0x000000FF000000FF) * (100 + (1_000_000 << 32))
    low = ((digits >> 16) & 0x000000FF000000FF) * (1 + (10_000 << 32))
    numbers = ((high + low) >> 32).astype(np.int64)
    return numbers, count.astype(np.int64)


def _starts_with(words: Any, text: bytes) -> Any:
    """Return a boolean mask of the 64-bit `words` whose first bytes are `text`."""
    shift = 8 * (_WORD_BYTES - len(text))
    return words << shift == int.from_bytes(text, "little") << shift


_BATCH_LINES = 1 << 13  # Small enough for the columns of a batch to stay in the CPU cache.
_SCAN_CHUNK_BYTES = 1 << 18  # The chunk size of the search for newlines.
_LINE_DECODER = msgspec.json.Decoder(UnindexedOp)
_INT_LISTS_DECODER = msgspec.json.Decoder(list[list[int]])
# Matches the text between a newline or a value and the next value, or the end of the line.
_MEMBER_PREFIX = re.compile(
    rb"(?:\n[ \t]*\{|[ \t]*,)[ \t]*(" + STRING_PATTERN + rb")[ \t]*:[ \t]*|[ \t]*\}[ \t\r]*\n"
)
_OP_FIELDS = frozenset(Op.__struct_fields__)
_MAX_IGNORED_STRINGS = 10  # An ignored field with more distinct strings is measured by msgspec.
_END_OF_LINE = ""  # The field name that represents the end of a line.
_NON_CLIENT_DEFAULTS = {
    "process": -1,
    "f": 0,
    "error": 0,
    "key": ABSENT,
    "value": NULL,
    "observed": ABSENT,
}


def read_columns(
    data: bytes, *, require_native: bool = False
) -> tuple[LazyOps, HistoryColumns, bool] | None:
    """Parse a JSON Lines history into columns, numbering the ops in file order.

    With `require_native`, every line must have a time, and an index equal to its position.

    Returns:
        `(ops, columns, is_timed)`, or None if the fast path does not support some line or the lines
            are not in time order.
    """
    line_offsets = _find_line_offsets(data)
    reader = _ColumnReader(data, line_offsets)
    try:
        for start in range(0, len(line_offsets) - 1, _BATCH_LINES):
            reader.read_batch(start, min(start + _BATCH_LINES, len(line_offsets) - 1))
        return reader.finish(require_native)
    except (
        FastPathError,
        OverflowError,
        IndexError,
    ):  # IndexError means that a value continues on the next line.
        return None


def _find_line_offsets(data: bytes) -> Any:
    """Return an array of the byte offset of each line, plus one entry for the end."""
    text = np.frombuffer(data, np.uint8)
    chunks = [np.zeros(1, np.int64)]
    chunks += [
        np.flatnonzero(text[offset : offset + _SCAN_CHUNK_BYTES] == ord("\n")) + (offset + 1)
        for offset in range(0, len(data), _SCAN_CHUNK_BYTES)
    ]
    if not data.endswith(b"\n"):
        chunks.append(np.array([len(data) + 1]))
    return np.concatenate(chunks)


class _ColumnReader:
    """Parses batches of lines into preallocated columns.

    `line_offsets` is an array of the byte offset of each line, plus one entry for the end.
    """

    def __init__(self, data: bytes, line_offsets: Any) -> None:
        size = len(line_offsets) - 1
        self._data = data
        self._line_offsets = line_offsets
        self._string_tables = {name: StringTable() for name in ("f", "node", "session")}
        self._string_tables |= {
            "type": StringTable(*OP_TYPES, max_size=len(OP_TYPES)),
            "error": StringTable(None),
        }
        names = "index", "time", "process", "key", "value", "observed"
        self._columns: dict[str, list[Any]] = {name: [np.full(size, ABSENT)] for name in names}
        for name in ("value", "observed"):
            self._columns[name].append(np.full(size, ABSENT))
        self._columns["type"] = [np.full(size, -1, np.int8)]
        self._columns["f"] = [np.full(size, -1, np.int32)]
        self._columns["error"] = [np.zeros(size, np.int32)]
        self._non_client_ops: dict[int, UnindexedOp] = {}
        # For each field position in a line: the (prefix, field name) pairs seen so far.
        self._prefixes: list[list[tuple[bytes, str]]] = []
        self._value_sizes: dict[str, Any] = {}  # See `_measure_values`.
        self._start, self._stop = 0, 0
        self._micro_ops: list[tuple[Any, ...]] = []
        self._micro_op_names = StringTable(max_size=3)
        self._element_count = 0

    def read_batch(self, start: int, stop: int) -> None:
        """Parse the JSON lines `start` to `stop - 1` into the column arrays.

        Raises FastPathError if a line needs a full JSON parser.
        """
        self._start, self._stop = start, stop
        if self._value_sizes:
            self._measure_values(list(self._value_sizes))
        line_offsets = self._line_offsets[start : stop + 1]
        first = int(line_offsets[0])
        size = int(line_offsets[-1]) - first
        text = np.zeros(1 + size + PADDING_BYTES, np.uint8)
        text[[0, size]] = ord("\n")  # Newlines before the first line and after the last.
        text[1:size] = np.frombuffer(self._data, np.uint8, size - 1, first)
        cursor, ends = VectorCursor(text, line_offsets[:-1] - first), line_offsets[1:] - first + 1
        lines = np.arange(start, stop)
        member_index = 0
        while len(lines):
            if member_index == len(self._prefixes):
                self._prefixes.append([])
            cursor = self._read_next_members(cursor, lines, self._prefixes[member_index])
            member_index += 1
            is_finished = cursor.offsets == ends
            if cursor.failed.any():
                for i in lines[cursor.failed].tolist():
                    self._read_non_client_line(i)
                is_finished |= cursor.failed
            if is_finished.any():
                remaining = np.flatnonzero(~is_finished)
                cursor, lines, ends = cursor.select(remaining), lines[remaining], ends[remaining]

    def _read_next_members(
        self, cursor: VectorCursor, lines: Any, prefixes: list[tuple[bytes, str]]
    ) -> VectorCursor:
        """Parse the next JSON field of each line, and return a cursor positioned after it.

        `lines` has the indexes of the lines that `cursor` is parsing. The next field may differ
        from line to line.

        `prefixes` is a cache of the fields that earlier lines had at this position. Each entry is
        the text before a value, such as `, "f": `, and the field's name.
        """
        after: VectorCursor | None = None
        is_unmatched = np.ones(len(lines), np.bool_)
        index = 0
        while is_unmatched.any():
            if index == MAX_DISTINCT_STRINGS:
                raise FastPathError
            if index == len(prefixes):
                prefixes.append(self._parse_prefix(cursor.peek(int(is_unmatched.argmax()))))
            text, name = prefixes[index]
            index += 1
            matches = cursor.is_at(text)
            if matches.all():
                cursor.advance(len(text))
                self._read_value(name, cursor, lines)
                return cursor
            if matches.any():
                rows = np.flatnonzero(matches)
                subset = cursor.select(rows)
                subset.advance(len(text))
                self._read_value(name, subset, lines[rows])
                if after is None:
                    after = cursor.select(np.arange(len(lines)))
                after.merge(rows, subset)
                is_unmatched &= ~matches
        return cursor if after is None else after

    def _parse_prefix(self, data: bytes) -> tuple[bytes, str]:
        """Parse the punctuation and the JSON field name at the start of `data`.

        Returns:
            `(prefix, field name)`. The prefix is all bytes before the field's value, such as `,
                "f": `. If the line has no more fields, the name is _END_OF_LINE.

        Raises:
            FastPathError: If `data` needs a full JSON parser.
        """
        match = _MEMBER_PREFIX.match(data)
        if match is None:
            raise FastPathError
        try:
            return match[0], msgspec.json.decode(match[1], type=str) if match[1] else _END_OF_LINE
        except JSON_DECODE_ERRORS:
            raise FastPathError from None

    def _read_value(self, name: str, cursor: VectorCursor, lines: Any) -> None:
        """Parse the value of the JSON field `name` in many lines at once.

        `cursor` is positioned at the values, and `lines` has the indexes of the cursor's lines. The
        values of a known field are stored in that field's arrays. The values of an unknown field
        are skipped.
        """
        arrays: tuple[Any, ...] = ()
        if name == _END_OF_LINE:
            return
        if name not in _OP_FIELDS:
            self._skip_value(name, cursor, lines)
        elif name in self._string_tables:
            arrays = (cursor.read_string(self._string_tables[name]),)
        elif name == "value" and cursor.is_at(b"[[").any():
            arrays = self._read_micro_ops(cursor, lines)
        elif name in ("value", "observed"):
            arrays = cursor.read_value()
        else:
            arrays = (cursor.read_scalar() if name == "key" else cursor.read_int(),)
        is_whole_batch = len(lines) == self._stop - self._start
        rows = slice(self._start, self._stop) if is_whole_batch else lines  # A slice is faster.
        for column, values in zip(self._columns.get(name, ()), arrays, strict=False):
            column[rows] = values

    def _read_micro_ops(self, cursor: VectorCursor, lines: Any) -> tuple[Any, Any]:
        """Parse and store the transaction on each line, such as `[["r", 1, null]]`.

        `lines` has the indexes of the lines that `cursor` is parsing. Transactions are stored apart
        from ordinary values. The result is therefore two arrays of placeholders, to store where
        each line's ordinary value would go.
        """
        for rows, f, key, value, size, elements in cursor.read_micro_ops(self._micro_op_names):
            value = np.where(size >= 0, value + self._element_count, value)
            self._micro_ops.append((lines[rows], f, key, value, size, elements))
            self._element_count += len(elements)
        return np.full(len(lines), NULL), np.full(len(lines), ABSENT)

    def _skip_value(self, name: str, cursor: VectorCursor, lines: Any) -> None:
        """Advance the cursor past the value of an unknown field."""
        if name not in self._value_sizes:
            if cursor.try_skip_value(
                self._string_tables.setdefault(name, StringTable(max_size=_MAX_IGNORED_STRINGS))
            ):
                return
            self._measure_values([name])
        sizes = self._value_sizes[name][lines - self._start]
        if not sizes.all():
            raise FastPathError  # The field occurs twice in a line, and only the last was measured.
        self._value_sizes[name][lines - self._start] = 0
        cursor.advance(sizes)

    def _measure_values(self, names: Iterable[str]) -> None:
        """Record how many bytes each named field's JSON value takes in each line of the batch.

        The sizes let the cursor skip values that it cannot parse. A missing field has size 0.
        """
        fields = {f"_{i}": name for i, name in enumerate(names)}
        empty = Raw(b"")
        field_specs = [
            (attribute, Raw, msgspec.field(default=empty, name=name))
            for attribute, name in fields.items()
        ]
        decoder = msgspec.json.Decoder(msgspec.defstruct("Sized", field_specs, gc=False))
        batch = memoryview(self._data)[
            self._line_offsets[self._start] : self._line_offsets[self._stop]
        ]
        with gc_paused():
            try:
                rows = decoder.decode_lines(batch)
            except JSON_DECODE_ERRORS:
                raise FastPathError from None
        if len(rows) != self._stop - self._start:
            raise FastPathError
        for field, name in fields.items():
            sizes = map(len, map(attrgetter(field), rows))
            self._value_sizes[name] = np.fromiter(sizes, np.int64, len(rows))

    def _line_bytes(self, i: int) -> bytes:
        return self._data[self._line_offsets[i] : self._line_offsets[i + 1] - 1]

    def _read_non_client_line(self, i: int) -> None:
        """Decode line `i` with the full JSON parser, and store it as a fault or an observation.

        Raises:
            FastPathError: If it is neither a nemesis op nor an observation.
        """
        try:
            line = _LINE_DECODER.decode(self._line_bytes(i))
        except JSON_DECODE_ERRORS:
            raise FastPathError from None
        if line.process not in (NEMESIS, WATCH) or line.type not in OP_TYPES:
            raise FastPathError
        self._non_client_ops[i] = line
        placeholders = _NON_CLIENT_DEFAULTS | {
            "index": line.index,
            "time": line.time,
            "type": OP_TYPES.index(line.type),
        }
        for name, (column, *_) in self._columns.items():  # Overwrite the partially parsed values.
            column[i] = placeholders[name]

    def finish(self, require_native: bool) -> tuple[LazyOps, HistoryColumns, bool]:
        """Validate the parsed history, and return its ops, its columns and whether it has times.

        With `require_native`, every line must have a time, and an index equal to its position.

        Raises:
            FastPathError: If the history is malformed or not in time order.
        """
        column = {name: columns[0] for name, columns in self._columns.items()}
        process, types, f, value_a = (column[name] for name in ("process", "type", "f", "value"))
        is_client = process >= 0
        has_value = value_a != ABSENT
        if (
            min(types.min(), f.min()) < 0
            or len(process) - np.count_nonzero(is_client) != len(self._non_client_ops)
            # `value` may have another name.
            or (is_client.any() and not (is_client & has_value).any())
        ):
            raise FastPathError
        value_a[~has_value] = NULL
        indices = np.arange(len(process))
        is_timed, is_numbered = _is_present(column["time"]), _is_present(column["index"])
        is_native = is_timed and is_numbered and (column["index"] == indices).all()
        if require_native and not is_native:
            raise FastPathError
        time = column["time"] if is_timed else indices
        non_client_ops = {
            i: with_index_and_time(line, i, int(time[i]))
            for i, line in sorted(self._non_client_ops.items())
        }
        partner = pair_columns(process, types, f, time, non_client_ops)
        if partner is None or (time[1:] < time[:-1]).any():
            raise FastPathError
        (_, value_b), observed = self._columns["value"], self._columns["observed"]
        f_names = tuple(map(str, self._string_tables["f"].values))
        errors = tuple(self._string_tables["error"].values)
        columns = HistoryColumns(
            time, process, types, f, value_a, value_b, column["error"], column["key"],
            observed[0], observed[1], f_names, errors, non_client_ops, partner,
            micro_ops=self._build_micro_op_columns(),
        )  # fmt: skip
        ops = LazyOps(self._data, self._line_offsets, None if is_native else time)
        return ops, columns, is_timed

    def _build_micro_op_columns(self) -> MicroOpColumns | None:
        """Combine the parsed transactions' reads and writes into arrays, or None if empty."""
        if not self._micro_ops:
            return None
        *columns, elements = map(np.concatenate, zip(*self._micro_ops, strict=True))
        order = np.argsort(columns[0], kind="stable")
        line, f, key, value, size = (column[order] for column in columns)
        return MicroOpColumns(
            line, f, key, value, size, elements, tuple(self._micro_op_names.values)
        )


def _is_present(column: Any) -> bool:
    """Return whether a JSON field is present in all lines of the history.

    `column` has the field's value for each line, or ABSENT. The result is False if no line has the
    field.

    Raises:
        FastPathError: If only some lines have the field.
    """
    present = int(np.count_nonzero(column != ABSENT))
    if 0 < present < len(column):
        raise FastPathError
    return present > 0
