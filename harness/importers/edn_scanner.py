"""A fast scanner for the entries of an EDN history. See harness/base/kernels.py.

The scanner reports no errors. It stops before an entry that is invalid or has rare syntax, such as
a character, metadata or `#_`, or that conflicts with the `NotationTable`. edn_history.py passes
that entry to the reference parser in edn.py.
"""

from __future__ import annotations

from array import array
from typing import Any

from weaklink.harness.history.op import FAIL, INFO
from weaklink.harness.importers.edn_values import (
    COMPARED_FIELDS,
    LITERALS,
    MICRO_OP_NAMES,
    TAG_KEY,
    EdnKeyword,
    apply_tag,
    build_map,
    build_set,
    parse_atom,
    strip_notation,
    unescape,
)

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
    The scanner updates `notations` as `NotationTable.add_entry` would.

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
    _notation: Any  # The type that the parser gives the last atom.
    _is_compared: bool  # Whether the current field is one of the COMPARED_FIELDS.
    _key_notations: dict[Any, Any]
    _other_notations: dict[Any, Any]
    # A direct-mapped cache of words and strings: the place of an occurrence, and its value.
    _token_starts: Int64Array
    _token_sizes: Int64Array
    _token_values: list[Any]
    _token_notations: list[Any]
    _shared_ints: list[Any]

    def __init__(self, data: bytes, fields: frozenset[Any], notations: Any) -> None:
        self.offset = 0
        self.line = 1
        self._notation = None
        self._is_compared = False
        self._key_notations = notations.map_keys
        self._other_notations = notations.others
        self._token_notations = [None] * TOKEN_SLOTS
        self._data = data
        self._bytes = memoryview(data)
        self._fields = fields
        self._classes = memoryview(bytes(map(_classify_byte, range(256))))
        self._token_starts = memoryview(array("q", [0]) * TOKEN_SLOTS)
        self._token_sizes = memoryview(array("q", [0]) * TOKEN_SLOTS)
        self._token_values = [None] * TOKEN_SLOTS
        self._shared_ints = []

    def scan_entries(self, stop: int64) -> tuple[list[Any], list[Any]]:
        """Parse entries until `offset` reaches `stop`, or the next form is not supported.

        Returns:
            The line numbers, and the entries. `offset` is then at the end of the last entry.
        """
        lines = []
        entries = []
        while self.offset < stop:
            offset = self.offset
            line = self.line
            key_count = len(self._key_notations)
            other_count = len(self._other_notations)
            try:
                self._skip_blanks()
                first_line = self.line
                entry: dict[Any, Any] = self._read_entry()
            except (ValueError, TypeError, IndexError):  # IndexError is the end of the data.
                self.offset = offset
                self.line = line
                self._truncate_notations(key_count, other_count)
                break
            if type(entry.get("process")) is str:
                self._truncate_notations(key_count, other_count)
            entries.append(entry)
            lines.append(first_line)
        return lines, entries

    @cython.cfunc
    def _truncate_notations(self, key_count: int64, other_count: int64) -> None:
        while len(self._key_notations) > key_count:
            self._key_notations.popitem()
        while len(self._other_notations) > other_count:
            self._other_notations.popitem()

    @cython.cfunc
    def _add_notation(self, value: Any, known: dict[Any, Any]) -> None:
        is_tracked: bool = self._is_compared and (type(value) is str or type(value) is float)
        if is_tracked and known.setdefault(value, self._notation) is not self._notation:
            raise ValueError

    @cython.cfunc
    def _read_entry(self) -> Any:
        self._skip_tag(True)
        if self._skip_blanks() != ord("{"):
            raise ValueError
        self.offset += 1
        entry: dict[Any, Any] = {}
        is_keyword: bool = False
        while self._skip_blanks() != ord("}"):
            name = self._read_form(1, True)
            size = len(entry)
            self._is_compared = name in COMPARED_FIELDS
            value = entry[name] = self._read_form(1, name in self._fields)
            if len(entry) == size or type(name) is not str:
                raise ValueError
            self._add_notation(value, self._other_notations)
            if self._is_compared and type(value) is str and name == "value":
                is_keyword = self._notation is EdnKeyword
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
    def _skip_blanks(self) -> int64:
        """Advance past whitespace and comments, and return the next byte."""
        i: int64 = self.offset
        while True:
            byte: int64 = self._bytes[i]
            if self._classes[byte] == BLANK:
                if byte == ord("\n"):
                    self.line += 1
                i += 1
            elif byte == ord(";"):
                while self._bytes[i] != ord("\n"):
                    i += 1
            else:
                self.offset = i
                return byte

    @cython.cfunc
    def _skip_tag(self, keep: bool) -> bool:
        """Advance past a tag such as `#inst`, and return whether there was one."""
        if self._bytes[self.offset] != ord("#") or self._bytes[self.offset + 1] in b"{#_'":
            return False
        if keep and self._bytes[self.offset + 1] == ord(":"):  # A namespace for the keys of a map.
            raise ValueError
        while self._class_at(self.offset) <= LETTER:
            self.offset += 1
        if self._class_at(self.offset) == UNUSUAL:
            raise ValueError
        return True

    @cython.cfunc
    def _read_tagged(self, start: int64, depth: int64, keep: bool) -> Any:
        """Parse the form after the tag from `start` to `offset`."""
        tag = self._data[start + 1 : self.offset].decode("ascii")
        form = self._read_form(depth + 1, keep)
        if not keep:
            return None
        value = apply_tag(tag, form)
        if type(value) is dict:
            self._add_notation(form, self._other_notations)
            return value
        self._notation = type(value)
        return str(value)

    @cython.cfunc
    def _read_form(self, depth: int64, keep: bool) -> Any:
        """Parse the next form. Unless `keep` is set, only validate it, and return None."""
        if depth > MAX_DEPTH:
            raise ValueError
        byte = self._skip_blanks()
        start = self.offset
        if byte == ord("#") and self._skip_tag(keep):
            return self._read_tagged(start, depth, keep)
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
            return build_set(items) if keep else None
        if byte in b"])}\\^":
            raise ValueError
        return self._read_word(depth, keep)

    @cython.cfunc
    def _read_items(self, closer: int64, group_size: int64, depth: int64, keep: bool) -> Any:
        """Parse a collection into a list, whose length must be a multiple of `group_size`."""
        self.offset += 1
        items: Any = [] if keep else None
        while self._skip_blanks() != closer:
            for i in range(group_size):
                item = self._read_form(depth + 1, keep)
                if not keep:
                    continue
                if group_size == 2 and i == 0:
                    self._add_notation(item, self._key_notations)
                elif closer == ord("}") or len(items) or not self._is_micro_op_name(item):
                    self._add_notation(item, self._other_notations)
                items.append(item)
        self.offset += 1
        return items

    @cython.cfunc
    def _is_micro_op_name(self, item: Any) -> bool:
        return type(item) is str and self._notation is EdnKeyword and item in MICRO_OP_NAMES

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
        self.offset = i + 1
        return self._convert_token(start) if keep else None

    @cython.cfunc
    def _read_word(self, depth: int64, keep: bool) -> Any:
        start = self.offset
        first: int64 = self._bytes[start]
        digits_start: int64 = start + 1 if first == ord("-") else start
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
                self._notation = self._token_notations[slot]
                return self._token_values[slot]
        value = _parse_token(self._data[start : self.offset].decode("utf-8"))
        self._token_starts[slot] = start
        self._token_sizes[slot] = size
        self._notation = self._token_notations[slot] = type(value)
        if type(value) not in (str, int, float):
            value = strip_notation(value)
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
    if text[0] == "#" and text not in LITERALS:  # A discarded form, a var, or a tag with "##".
        raise ValueError
    return parse_atom(text)


@cython.cfunc
def _build_map(items: list[Any]) -> Any:
    """Return `build_map(items)`, with a shortcut for distinct strings and integers as keys."""
    result = {}
    for i in range(0, len(items), 2):
        if type(items[i]) is str or type(items[i]) is int:
            result[items[i]] = items[i + 1]
    return result if 2 * len(result) == len(items) and TAG_KEY not in result else build_map(items)
