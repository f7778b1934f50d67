"""A fast scanner for the entries of an EDN history. See harness/base/kernels.py.

The scanner reports no errors. It stops before an entry that is invalid or has rare syntax, such as
a character, metadata or `#_`. edn_history.py passes that entry to the reference parser in edn.py.
"""

from __future__ import annotations

from array import array
from typing import Any

from weaklink.harness.history.formats.edn import EdnKeyword, parse_atom, to_hashable, unescape
from weaklink.harness.history.op import FAIL, INFO

try:
    import cython
except ImportError:
    from weaklink.harness.base import cython_fallback as cython  # type: ignore[no-redef]

if cython.compiled:
    from cython.cimports.weaklink.harness.base.c_types import Int64Array, ReadOnlyBytes, int64
else:
    from weaklink.harness.base.c_types import Int64Array, ReadOnlyBytes, int64

# The classes of bytes. An UNUSUAL byte is part of a word, unless it encodes Unicode whitespace.
DIGIT = cython.declare(int64, 0)
LETTER = cython.declare(int64, 1)
UNUSUAL = cython.declare(int64, 2)
BLANK = cython.declare(int64, 3)
DELIMITER = cython.declare(int64, 4)

MAX_DEPTH = cython.declare(int64, 50)
MAX_DIGITS = cython.declare(int64, 18)  # Such integers fit in 64 bits.
TOKEN_SLOTS = cython.declare(int64, 1 << 12)
MAX_SHARED_INT = cython.declare(int64, 1 << 20)


def _classify_byte(byte: int64) -> int64:
    if byte in b" ,\t\r\n":
        return BLANK
    if byte in b';"[](){}':
        return DELIMITER
    if byte in b"0123456789":
        return DIGIT
    return LETTER if 32 < byte < 127 else UNUSUAL


@cython.final
@cython.cclass
class EdnScanner:
    """Parses consecutive maps in the UTF-8 text `data`.

    The values of keys that are not in `fields` are validated, but read as None. Keywords are read
    as plain strings, except for one that is the whole `:value` of a `:fail` or `:info` entry.

    Attributes:
        offset: The position of the next byte.
        line: The number of its line.
    """

    offset = cython.declare(int64, visibility="public")
    line = cython.declare(int64, visibility="public")

    _data: bytes
    _bytes: ReadOnlyBytes
    _classes: ReadOnlyBytes
    _fields: frozenset[Any]
    _word_start: int64  # Of the last word, or -1 if a string followed it.
    # A direct-mapped cache of words and strings: the place of an occurrence, and its value.
    _token_starts: Int64Array
    _token_sizes: Int64Array
    _token_values: list[Any]
    _shared_ints: list[Any]

    def __init__(self, data: bytes, fields: frozenset[Any]) -> None:
        self.offset, self.line, self._word_start = 0, 1, -1
        self._data, self._bytes, self._fields = data, memoryview(data), fields
        self._classes = memoryview(bytes(map(_classify_byte, range(256))))
        self._token_starts = memoryview(array("q", [0]) * TOKEN_SLOTS)
        self._token_sizes = memoryview(array("q", [0]) * TOKEN_SLOTS)
        self._token_values, self._shared_ints = [None] * TOKEN_SLOTS, []

    def scan_entries(self, stop: int64) -> tuple[list[Any], list[Any]]:
        """Parse entries until `offset` reaches `stop`, or the next form is not supported.

        Returns:
            The line numbers, and the entries. `offset` is then at the end of the last entry.
        """
        lines, entries = [], []
        while self.offset < stop:
            offset, line = self.offset, self.line
            try:
                self._skip_blanks()
                first_line = self.line
                entries.append(self._read_entry())
            except (ValueError, TypeError, IndexError):  # IndexError is the end of the data.
                self.offset, self.line = offset, line
                break
            lines.append(first_line)
        return lines, entries

    @cython.cfunc
    def _read_entry(self) -> Any:
        if self._skip_tags() != ord("{"):
            raise ValueError
        self.offset += 1
        entry: dict[Any, Any] = {}
        is_keyword: bool = False
        while self._skip_blanks() != ord("}"):
            name = self._read_form(1, True)
            value = self._read_form(1, name in self._fields)
            entry[name] = value
            if (is_keyword or type(value) is str) and name == "value":
                is_keyword = type(value) is str and self._is_after_keyword()
        self.offset += 1
        if is_keyword and entry.get("type") in (FAIL, INFO):
            entry["value"] = EdnKeyword(entry["value"])
        return entry

    @cython.cfunc
    @cython.inline
    def _class_at(self, offset: int64) -> int64:
        byte: int64 = self._bytes[offset]
        return self._classes[byte]

    @cython.cfunc
    def _is_after_keyword(self) -> bool:
        return self._word_start >= 0 and self._bytes[self._word_start] == ord(":")

    @cython.cfunc
    def _skip_blanks(self) -> int64:
        """Advance past whitespace and comments, and return the next byte."""
        i: int64 = self.offset
        while True:
            byte: int64 = self._bytes[i]
            if self._classes[byte] == BLANK:
                self.line += byte == ord("\n")
                i += 1
            elif byte == ord(";"):
                while self._bytes[i] != ord("\n"):
                    i += 1
            else:
                self.offset = i
                return byte

    @cython.cfunc
    def _skip_tags(self) -> int64:
        """Advance past blanks and tags, such as `#inst`, and return the next byte."""
        byte = self._skip_blanks()
        while byte == ord("#") and self._bytes[self.offset + 1] not in b"{#_":
            while self._class_at(self.offset) <= LETTER:
                self.offset += 1
            if self._class_at(self.offset) == UNUSUAL:
                raise ValueError
            byte = self._skip_blanks()
        return byte

    @cython.cfunc
    def _read_form(self, depth: int64, keep: bool) -> Any:
        """Parse the next form. Unless `keep` is set, only validate it, and return None."""
        byte = self._skip_tags()
        if byte == ord('"'):
            return self._read_string(keep)
        if byte == ord("["):
            return self._read_items(ord("]"), 1, depth, keep)
        if byte == ord("("):
            return self._read_items(ord(")"), 1, depth, keep)
        if byte == ord("{"):
            items = self._read_items(ord("}"), 2, depth, keep)
            return _build_map(items) if keep else None
        if byte == ord("#") and self._bytes[self.offset + 1] == ord("{"):
            self.offset += 1
            items = self._read_items(ord("}"), 1, depth, keep)
            return _build_set(items) if keep else None
        if byte in b"])}\\^":
            raise ValueError
        return self._read_word(depth, keep)

    @cython.cfunc
    def _read_items(self, closer: int64, group_size: int64, depth: int64, keep: bool) -> Any:
        """Parse a collection into a list, whose length must be a multiple of `group_size`."""
        if depth > MAX_DEPTH:
            raise ValueError
        self.offset += 1
        items: Any = [] if keep else None
        while self._skip_blanks() != closer:
            for _ in range(group_size):
                item = self._read_form(depth + 1, keep)
                if keep:
                    items.append(item)
        self.offset += 1
        return items

    @cython.cfunc
    def _read_string(self, keep: bool) -> Any:
        start = self.offset
        i: int64 = start + 1
        while self._bytes[i] != ord('"'):
            if self._bytes[i] == ord("\\"):
                i += 1
            if self._bytes[i] == ord("\n"):
                self.line += 1
            i += 1
        self.offset, self._word_start = i + 1, -1
        return self._convert_token(start) if keep else None

    @cython.cfunc
    def _read_word(self, depth: int64, keep: bool) -> Any:
        start = self._word_start = self.offset
        first: int64 = self._bytes[start]
        digits_start: int64 = start + (first == ord("-"))
        i: int64 = digits_start
        number: int64 = 0
        while self._class_at(i) == DIGIT and i - digits_start < MAX_DIGITS:
            number = 10 * number + self._bytes[i] - ord("0")
            i += 1
        if i > digits_start and self._class_at(i) >= BLANK:
            self.offset = i
            if not keep:
                return None
            if first == ord("-"):
                return -number
            return self._share_int(number) if depth > 1 and number < MAX_SHARED_INT else number
        while self._class_at(i) <= LETTER:
            i += 1
        is_ascii: bool = self._class_at(i) != UNUSUAL
        while self._class_at(i) <= UNUSUAL:
            i += 1
        self.offset = i
        if keep:
            return self._convert_token(start)
        if not is_ascii or i == start + 1 or first in b"#+-0123456789":  # It may be invalid.
            self._convert_token(start)
        return None

    @cython.cfunc
    def _share_int(self, number: int64) -> Any:
        """Return one object for each number, because each read of a set repeats its elements."""
        while len(self._shared_ints) <= number:
            self._shared_ints.append(None)
        if self._shared_ints[number] is None:
            self._shared_ints[number] = number
        return self._shared_ints[number]

    @cython.cfunc
    def _convert_token(self, start: int64) -> Any:
        """Return the value of the word or string from `start` to `offset`."""
        size: int64 = self.offset - start
        slot: int64 = 0
        i: int64
        for i in range(start, self.offset):
            slot = (31 * slot + self._bytes[i]) & (TOKEN_SLOTS - 1)
        if self._token_sizes[slot] == size:
            cached: int64 = self._token_starts[slot]
            i = 0
            while i < size and self._bytes[cached + i] == self._bytes[start + i]:
                i += 1
            if i == size:
                return self._token_values[slot]
        value = _parse_token(self._data[start : self.offset].decode("utf-8"))
        self._token_starts[slot], self._token_sizes[slot] = start, size
        self._token_values[slot] = value
        return value


@cython.cfunc
def _parse_token(text: str) -> Any:
    if text[0] == '"':
        text = text[1 : len(text) - 1]
        return unescape(text) if "\\" in text else text
    if text.isascii() and text.isdigit():
        return int(text)
    if not text.isprintable():  # It may contain whitespace.
        raise ValueError
    value = parse_atom(text)
    if text[0] == "#" and type(value) is str:  # A discarded form, or a tag that starts with "##".
        raise ValueError
    return str(value) if type(value) is EdnKeyword else value


@cython.cfunc
def _build_map(items: list[Any]) -> Any:
    result = {}
    for i in range(0, len(items), 2):
        key = items[i]
        result[to_hashable(key) if isinstance(key, (list, dict)) else key] = items[i + 1]
    return result


@cython.cfunc
def _build_set(items: list[Any]) -> Any:
    try:
        return frozenset(items)
    except TypeError:
        return frozenset(map(to_hashable, items))
