"""Lines of JSON as columns, where what they hold is as plain as in most histories.

Plain is a line with a whole number or null, or a pair of such, for its value, for what was observed
and for its key, and few different texts for everything else. Its members may stand in any order,
with or without spaces; others that it has are passed over. What is not plain, msgspec reads line by
line, which takes longer and some times the memory, and knows what is wrong.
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

PADDING_BYTES = 1 << 10  # zero bytes after the text: a cursor that is astray does not leave them

_WORD_BYTES = 8  # bytes that are looked at together
_MAX_DIGITS = 18  # that fit into an int64, and stay clear of NULL
MAX_DISTINCT_STRINGS = 100  # different texts at one place
_MAX_STRING_BYTES = 200  # of a text, in bytes
STRING_PATTERN = rb'"(?:[^"\\]|\\.)*"'
_STRING = re.compile(STRING_PATTERN)
_LOW_BITS = 0x0101010101010101
_HIGH_BITS = 0x80 * _LOW_BITS


class FastPathError(Exception):
    """What is read needs a reader that knows all of JSON."""


class StringTable:
    """The few texts that a member has in all lines, in the order in which they came, after those
    given at the start; None stands for null."""

    def __init__(self, *initial: str | None, max_size: int = MAX_DISTINCT_STRINGS) -> None:
        self.max_size = max_size
        self.values = list(initial)
        self.raw = [msgspec.json.encode(text) for text in initial]

    def add_from_bytes(self, data: bytes) -> None:
        """Add the text with which `data` begins. Raises NotPlain where it cannot be added."""
        raw = _STRING.match(data)
        if raw is None or len(self.raw) >= self.max_size:
            raise FastPathError
        try:
            text = msgspec.json.decode(raw[0], type=str)
        except (msgspec.MsgspecError, UnicodeDecodeError):
            raise FastPathError from None
        if text in self.values:
            raise FastPathError  # it is written in two ways
        self.values.append(text)
        self.raw.append(raw[0])


class VectorCursor:
    """Reads many lines of a text on, from where it is `offsets` in each, (n,) int64. `failed` says which
    lines have had something else than what was asked for: what is read of them means nothing."""

    def __init__(self, buffer: Any, offsets: Any) -> None:
        """`buffer` is an array of bytes, of which the last ROOM are zero."""
        self._buffer = buffer
        # the sixteen bytes from each byte on, as one thing: to fetch more takes no longer
        self._windows = np.ndarray(
            (len(buffer) - 2 * _WORD_BYTES + 1,), "V16", buffer=buffer, strides=(1,)
        )
        self.offsets = offsets
        self.failed = np.zeros(len(offsets), np.bool_)
        self._cached_words: Any = None

    def __len__(self) -> int:
        return len(self.offsets)

    def select(self, rows: Any) -> VectorCursor:
        """A cursor in some of the lines; `join` takes its place back over."""
        subset = VectorCursor.__new__(VectorCursor)
        subset._buffer, subset._windows, subset._cached_words = self._buffer, self._windows, None
        subset.offsets, subset.failed = self.offsets[rows], self.failed[rows]
        return subset

    def merge(self, rows: Any, subset: VectorCursor) -> None:
        """Go on from where the cursor `subset` has come to."""
        self.offsets[rows], self.failed[rows] = subset.offsets, subset.failed
        self._cached_words = None

    def is_at(self, text: bytes) -> Any:
        """Which lines have this text next."""
        words = self._current_words()
        matches = _starts_with(words[0], text[:_WORD_BYTES])
        if len(text) > _WORD_BYTES:
            matches &= _starts_with(words[1], text[_WORD_BYTES : 2 * _WORD_BYTES])
        for i in range(2 * _WORD_BYTES, len(text), _WORD_BYTES):
            matches &= _starts_with(self._words_at(self.offsets + i)[0], text[i : i + _WORD_BYTES])
        return matches

    def skip(self, text: bytes) -> None:
        """Go past this text, which must come next in every line."""
        self.failed |= ~self.is_at(text)
        self.advance(len(text))

    def read_string(self, table: StringTable) -> Any:
        """The number of the text that comes next, int8."""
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
        """Read a whole number or null, or a pair of these: see HistoryColumns."""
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
        """Read the parts [f, key, value] of a transaction, the first one of all lines, then the
        second one, ...: the lines, what each part does, its key, and its value and size as
        PartColumns has them, where elements are numbered from 0 each time; last the elements."""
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
        """Read a whole number, null or a list of whole numbers: value, size and elements. `closing_offsets`
        are the places at which some list ends."""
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
        """Read a whole number or null; null is NULL."""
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
        """Read a whole number of at most 18 digits."""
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
        """Try to go past a value of any kind; False where the values are neither all numbers or
        null nor all among a few texts."""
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
        """Go past one of these marks and the digits behind it, in lines where it comes next."""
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
        """Which lines have one of these bytes next."""
        table = np.zeros(256, np.bool_)
        table[list(characters)] = True
        return table[self._current_words()[0] & 0xFF]

    def peek(self, row: int) -> bytes:
        """The next bytes of a line, and perhaps of those after it."""
        offset = int(self.offsets[row])
        text: bytes = self._buffer[offset : offset + _MAX_STRING_BYTES].tobytes()
        return text

    def _current_words(self) -> Any:
        """The next sixteen bytes of each line, as `_words` has them."""
        if self._cached_words is None:
            self._cached_words = self._words_at(self.offsets)
        return self._cached_words

    def _words_at(self, offsets: Any) -> Any:
        """The eight bytes from each place in `offsets` on, and the eight after them, (2, n) uint64."""
        return np.ascontiguousarray(self._windows[offsets].view("<u8").reshape(-1, 2).T)

    def advance(self, byte_counts: Any) -> None:
        """Go on by this many bytes."""
        self.offsets = self.offsets + byte_counts
        self._cached_words = None

    def _skip_delimiter(self, delimiter: bytes) -> None:
        """Go past this mark, perhaps with spaces around it."""
        self._skip_spaces()
        self.skip(delimiter)
        self._skip_spaces()

    def _skip_spaces(self) -> None:
        while (is_space := self.is_at(b" ")).any():
            self.advance(is_space)


_POWERS_OF_TEN = 10 ** np.arange(_WORD_BYTES + 1, dtype=np.int64)


def _parse_digits(word: Any) -> tuple[Any, Any]:
    """The number that each word begins with, int64, and of how many digits it is, up to 8.

    The first byte is the lowest one. A byte is a digit if it is less than 10 once the bits of "0"
    are taken off: else its highest bit is set, or adding 0x76 sets it. A carry can only come from
    what is no digit, and so changes nothing below the first of these.
    """
    digits = word ^ (ord("0") * _LOW_BITS)
    non_digits = ((digits + 0x76 * _LOW_BITS) | digits) & _HIGH_BITS
    # the bit of the first byte that is no digit
    first_non_digit = non_digits & (~non_digits + np.uint64(1))
    count = np.bitwise_count(first_non_digit - np.uint64(1)) >> 3  # 8 where there is none
    digits = digits << (64 - 8 * count.astype(np.uint64))  # only digits, at the end; by 64 leaves 0
    # pairs of digits, then of pairs, then of fours: eight digits in three steps
    digits = (digits * 10) + (digits >> 8)
    high = (digits & 0x000000FF000000FF) * (100 + (1_000_000 << 32))
    low = ((digits >> 16) & 0x000000FF000000FF) * (1 + (10_000 << 32))
    numbers = ((high + low) >> 32).astype(np.int64)
    return numbers, count.astype(np.int64)


def _starts_with(words: Any, text: bytes) -> Any:
    """Which words begin with this text of at most eight bytes."""
    shift = 8 * (_WORD_BYTES - len(text))
    return words << shift == int.from_bytes(text, "little") << shift


_BATCH_LINES = 1 << 13  # lines that are read together: their columns stay in the processor's cache
_SCAN_CHUNK_BYTES = 1 << 18  # bytes that are looked through together for the ends of lines
_LINE_DECODER = msgspec.json.Decoder(UnindexedOp)
_INT_LISTS_DECODER = msgspec.json.Decoder(list[list[int]])
# what leads from the line before, or from a value, to the next value; or to the next line
_MEMBER_PREFIX = re.compile(
    rb"(?:\n[ \t]*\{|[ \t]*,)[ \t]*(" + STRING_PATTERN + rb")[ \t]*:[ \t]*|[ \t]*\}[ \t\r]*\n"
)
_OP_FIELDS = frozenset(Op.__struct_fields__)
_MAX_IGNORED_STRINGS = 10  # texts of a member that means nothing, up to which they are compared
_END_OF_LINE = ""  # the name of what leads to the next line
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
    """The ops of these lines, their columns, and whether they have times; None where some line is
    not plain, or they are not in the order of their times. Lines are numbered as they stand;
    `require_native` takes only those that have a time, and that number as their index."""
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
    ):  # the last where a value goes on in another line
        return None


def _find_line_offsets(data: bytes) -> Any:
    """Where each line begins, and the place after the last one's end."""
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
    """Fills the columns, some lines at a time."""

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
        # what leads to the first members of the lines, to their second ones, ...; with their names
        self._prefixes: list[list[tuple[bytes, str]]] = []
        self._value_sizes: dict[str, Any] = {}  # see _measure
        self._start, self._stop = 0, 0
        self._micro_ops: list[tuple[Any, ...]] = []  # of transactions
        self._micro_op_names = StringTable(max_size=3)
        self._element_count = 0

    def read_batch(self, start: int, stop: int) -> None:
        """Read these lines, one member of each after the other; raises NotPlain."""
        self._start, self._stop = start, stop
        if self._value_sizes:
            self._measure_values(list(self._value_sizes))
        line_offsets = self._line_offsets[start : stop + 1]
        first = int(line_offsets[0])
        size = int(line_offsets[-1]) - first
        text = np.zeros(1 + size + PADDING_BYTES, np.uint8)
        text[[0, size]] = ord("\n")  # the end of the line before, and of the last one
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
        """Read the next member of each line; a cursor that is after it."""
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
        """What leads to the next value, with which this begins, and the value's name."""
        match = _MEMBER_PREFIX.match(data)
        if match is None:
            raise FastPathError
        try:
            return match[0], msgspec.json.decode(match[1], type=str) if match[1] else _END_OF_LINE
        except JSON_DECODE_ERRORS:
            raise FastPathError from None

    def _read_value(self, name: str, cursor: VectorCursor, lines: Any) -> None:
        """Read a member's value, and put it into its columns where it has some."""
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
        rows = slice(self._start, self._stop) if is_whole_batch else lines  # the former is quicker
        for column, values in zip(self._columns.get(name, ()), arrays, strict=False):
            column[rows] = values

    def _read_micro_ops(self, cursor: VectorCursor, lines: Any) -> tuple[Any, Any]:
        """Read transactions, and what stands in their place among the values."""
        for rows, f, key, value, size, elements in cursor.read_micro_ops(self._micro_op_names):
            value = np.where(size >= 0, value + self._element_count, value)
            self._micro_ops.append((lines[rows], f, key, value, size, elements))
            self._element_count += len(elements)
        return np.full(len(lines), NULL), np.full(len(lines), ABSENT)

    def _skip_value(self, name: str, cursor: VectorCursor, lines: Any) -> None:
        """Go on to after a value that means nothing here."""
        if name not in self._value_sizes:
            if cursor.try_skip_value(
                self._string_tables.setdefault(name, StringTable(max_size=_MAX_IGNORED_STRINGS))
            ):
                return
            self._measure_values([name])
        sizes = self._value_sizes[name][lines - self._start]
        if not sizes.all():
            raise FastPathError  # a line has it twice, of which the last was measured
        self._value_sizes[name][lines - self._start] = 0
        cursor.advance(sizes)

    def _measure_values(self, names: Iterable[str]) -> None:
        """Have msgspec say how long these members' values are, 0 where there is none."""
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
        """A line that is not plain: it may be the nemesis's, or a watch's."""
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
        for name, (column, *_) in self._columns.items():  # what was read of it means nothing
            column[i] = placeholders[name]

    def finish(self, require_native: bool) -> tuple[LazyOps, HistoryColumns, bool]:
        """All that was read; raises NotPlain where it is no history in order."""
        column = {name: columns[0] for name, columns in self._columns.items()}
        process, types, f, value_a = (column[name] for name in ("process", "type", "f", "value"))
        is_client = process >= 0
        has_value = value_a != ABSENT
        if (
            min(types.min(), f.min()) < 0
            or len(process) - np.count_nonzero(is_client) != len(self._non_client_ops)
            or (is_client.any() and not (is_client & has_value).any())  # it may have another name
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
            time, process, types, f, value_a, value_b, column["error"], column["key"], observed[0], observed[1],
            f_names, errors, non_client_ops, partner, micro_ops=self._build_micro_op_columns(),
        )  # fmt: skip
        ops = LazyOps(self._data, self._line_offsets, None if is_native else time)
        return ops, columns, is_timed

    def _build_micro_op_columns(self) -> MicroOpColumns | None:
        if not self._micro_ops:
            return None
        *columns, elements = map(np.concatenate, zip(*self._micro_ops, strict=True))
        order = np.argsort(columns[0], kind="stable")
        line, f, key, value, size = (column[order] for column in columns)
        return MicroOpColumns(
            line, f, key, value, size, elements, tuple(self._micro_op_names.values)
        )


def _is_present(column: Any) -> bool:
    """Whether all lines have it; raises NotPlain where only some do."""
    present = int(np.count_nonzero(column != ABSENT))
    if 0 < present < len(column):
        raise FastPathError
    return present > 0
