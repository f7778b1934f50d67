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
from weaklink.harness.history.columnar import HistoryColumns, PartColumns, pair
from weaklink.harness.history.interning import ABSENT, NULL
from weaklink.harness.history.lazy_ops import LazyOps, Line, op_of
from weaklink.harness.history.op import NEMESIS, TYPES, UNREADABLE, WATCH, Op

ROOM = 1 << 10  # zero bytes after the text: a cursor that is astray does not leave them

_WORD = 8  # bytes that are looked at together
_DIGITS = 18  # that fit into an int64, and stay clear of NULL
MOST = 100  # different texts at one place
_LONGEST = 200  # of a text, in bytes
TEXT = rb'"(?:[^"\\]|\\.)*"'
_TEXT = re.compile(TEXT)
_EACH = 0x0101010101010101
_HIGH = 0x80 * _EACH


class NotPlain(Exception):
    """What is read needs a reader that knows all of JSON."""


class Texts:
    """The few texts that a member has in all lines, in the order in which they came, after those
    given at the start; None stands for null."""

    def __init__(self, *known: str | None, most: int = MOST) -> None:
        self.most = most
        self.found = list(known)
        self.raw = [msgspec.json.encode(text) for text in known]

    def learn(self, ahead: bytes) -> None:
        """Add the text with which `ahead` begins. Raises NotPlain where it cannot be added."""
        raw = _TEXT.match(ahead)
        if raw is None or len(self.raw) >= self.most:
            raise NotPlain
        try:
            text = msgspec.json.decode(raw[0], type=str)
        except (msgspec.MsgspecError, UnicodeDecodeError):
            raise NotPlain from None
        if text in self.found:
            raise NotPlain  # it is written in two ways
        self.found.append(text)
        self.raw.append(raw[0])


class Cursor:
    """Reads many lines of a text on, from where it is `at` in each, (n,) int64. `odd` says which
    lines have had something else than what was asked for: what is read of them means nothing."""

    def __init__(self, text: Any, at: Any) -> None:
        """`text` is an array of bytes, of which the last ROOM are zero."""
        self._text = text
        # the sixteen bytes from each byte on, as one thing: to fetch more takes no longer
        self._ahead = np.ndarray((len(text) - 2 * _WORD + 1,), "V16", buffer=text, strides=(1,))
        self.at = at
        self.odd = np.zeros(len(at), np.bool_)
        self._kept: Any = None

    def __len__(self) -> int:
        return len(self.at)

    def of(self, rows: Any) -> Cursor:
        """A cursor in some of the lines; `join` takes its place back over."""
        part = Cursor.__new__(Cursor)
        part._text, part._ahead, part._kept = self._text, self._ahead, None
        part.at, part.odd = self.at[rows], self.odd[rows]
        return part

    def join(self, rows: Any, part: Cursor) -> None:
        """Go on from where the cursor `part` has come to."""
        self.at[rows], self.odd[rows] = part.at, part.odd
        self._kept = None

    def is_at(self, text: bytes) -> Any:
        """Which lines have this text next."""
        here = self._here()
        matches = _begins(here[0], text[:_WORD])
        if len(text) > _WORD:
            matches &= _begins(here[1], text[_WORD : 2 * _WORD])
        for i in range(2 * _WORD, len(text), _WORD):
            matches &= _begins(self._words(self.at + i)[0], text[i : i + _WORD])
        return matches

    def skip(self, text: bytes) -> None:
        """Go past this text, which must come next in every line."""
        self.odd |= ~self.is_at(text)
        self.go_on(len(text))

    def text(self, texts: Texts) -> Any:
        """The number of the text that comes next, int8."""
        numbers = np.full(len(self), -1, np.int8)
        for number in range(MOST + 1):
            if number == len(texts.raw):
                left = np.flatnonzero((numbers < 0) & ~self.odd)
                if not len(left):
                    break
                texts.learn(self.ahead(left[0]))
            hit = self.is_at(texts.raw[number])
            if hit.all():
                numbers[:] = number
                self.go_on(len(texts.raw[number]))
                return numbers
            numbers += hit * np.int8(number + 1)
        self.odd |= numbers < 0
        self.go_on(np.array([*map(len, texts.raw), 0])[numbers])
        return numbers

    def value(self) -> tuple[Any, Any]:
        """Read a whole number or null, or a pair of these: see HistoryColumns."""
        is_pair = self.is_at(b"[")
        second = np.full(len(self), ABSENT, np.int64)
        if not is_pair.any():
            return self.scalar(), second
        pairs, rest = np.flatnonzero(is_pair), np.flatnonzero(~is_pair)
        first = np.empty(len(self), np.int64)
        part = self.of(rest)
        first[rest] = part.scalar()
        self.join(rest, part)
        part = self.of(pairs)
        part._between(b"[")
        first[pairs] = part.scalar()
        part._between(b",")
        second[pairs] = part.scalar()
        part._blank()
        part.skip(b"]")
        self.join(pairs, part)
        return first, second

    def parts(self, fs: Texts) -> Iterator[tuple[Any, ...]]:
        """Read the parts [f, key, value] of a transaction, the first one of all lines, then the
        second one, ...: the lines, what each part does, its key, and its value and size as
        PartColumns has them, where elements are numbered from 0 each time; last the elements."""
        rows = np.arange(len(self))
        text, closing = self._text.tobytes(), np.flatnonzero(self._text == ord("]"))
        self.skip(b"[")
        while len(rows):
            part = self.of(rows)
            part._between(b"[")
            f = part.text(fs)
            part._between(b",")
            key = part.number()
            part._between(b",")
            yield rows, f, key, *part._element_or_list(text, closing)
            part._between(b"]")
            is_more = part.is_at(b",") & ~part.odd
            part.odd |= ~is_more & ~part.is_at(b"]")
            part.go_on(1)
            self.join(rows, part)
            rows = rows[is_more]

    def _element_or_list(self, text: bytes, closing: Any) -> tuple[Any, Any, Any]:
        """Read a whole number, null or a list of whole numbers: value, size and elements. `closing`
        are the places at which some list ends."""
        is_list = self.is_at(b"[")
        values = np.empty(len(self), np.int64)
        sizes = np.full(len(self), -1)
        lists, rest = np.flatnonzero(is_list), np.flatnonzero(~is_list)
        part = self.of(rest)
        values[rest] = part.scalar()
        self.join(rest, part)
        if not len(lists):
            return values, sizes, np.empty(0, np.int64)
        part = self.of(lists)
        ends = closing[np.searchsorted(closing, part.at)] + 1
        texts = [text[a:b] for a, b in zip(part.at.tolist(), ends.tolist(), strict=True)]
        try:
            decoded = _NUMBERS.decode(b"[%b]" % b",".join(texts))
        except UNREADABLE:
            raise NotPlain from None
        part.go_on(ends - part.at)
        self.join(lists, part)
        sizes[lists] = list(map(len, decoded))
        values[lists] = np.cumsum(sizes[lists]) - sizes[lists]
        return values, sizes, np.array(list(chain.from_iterable(decoded)), np.int64)

    def scalar(self) -> Any:
        """Read a whole number or null; null is NULL."""
        is_null = self.is_at(b"null")
        if not is_null.any():
            return self.number()
        values = np.full(len(self), NULL, np.int64)
        rest = np.flatnonzero(~is_null)
        self.go_on(4 * is_null)
        if len(rest):
            part = self.of(rest)
            values[rest] = part.number()
            self.join(rest, part)
        return values

    def number(self) -> Any:
        """Read a whole number of at most 18 digits."""
        word, after = self._here()
        is_less = (word & 0xFF) == ord("-")
        has_less = is_less.any()
        if has_less:
            self.go_on(is_less)
            word, after = self._here()
        values, sizes = _digits(word)
        rows = np.flatnonzero(sizes == _WORD)
        if len(rows):
            more, digits = _digits(after[rows])
            values[rows] = values[rows] * _TENS[digits] + more
            sizes[rows] += digits
            rows = rows[digits == _WORD]
        if len(rows):
            more, digits = _digits(self._words(self.at[rows] + 2 * _WORD)[0])
            values[rows] = values[rows] * _TENS[np.minimum(digits, _DIGITS - 2 * _WORD)] + more
            sizes[rows] += digits
        starts_zero = ((word & 0xFF) == ord("0")) & ((sizes > 1) | is_less)
        self.odd |= (sizes == 0) | (sizes > _DIGITS) | starts_zero
        self.go_on(sizes)
        return np.where(is_less, -values, values) if has_less else values

    def passes(self, texts: Texts) -> bool:
        """Try to go past a value of any kind; False where the values are neither all numbers or
        null nor all among a few texts."""
        at, odd = self.at, self.odd.copy()
        with suppress(NotPlain):
            if self.is_at(b'"').any():
                self.text(texts)
            else:
                self.scalar()
                self._pass_rest(b".")
                self._pass_rest(b"eE", b"+-")
            if not self.odd.any() and self._is_any(b",} ").all():
                return True
        self.at, self.odd, self._kept = at, odd, None
        return False

    def _pass_rest(self, marks: bytes, signs: bytes = b"") -> None:
        """Go past one of these marks and the digits behind it, in lines where it comes next."""
        rows = np.flatnonzero(self._is_any(marks))
        if not len(rows):
            return
        part = self.of(rows)
        part.go_on(1)
        part.go_on(part._is_any(signs))
        part.odd |= ~part._is_any(b"0123456789")
        while (sizes := _digits(part._here()[0])[1]).any():
            part.go_on(sizes)
        self.join(rows, part)

    def _is_any(self, marks: bytes) -> Any:
        """Which lines have one of these bytes next."""
        table = np.zeros(256, np.bool_)
        table[list(marks)] = True
        return table[self._here()[0] & 0xFF]

    def ahead(self, row: int) -> bytes:
        """The next bytes of a line, and perhaps of those after it."""
        at = int(self.at[row])
        text: bytes = self._text[at : at + _LONGEST].tobytes()
        return text

    def _here(self) -> Any:
        """The next sixteen bytes of each line, as `_words` has them."""
        if self._kept is None:
            self._kept = self._words(self.at)
        return self._kept

    def _words(self, at: Any) -> Any:
        """The eight bytes from each place in `at` on, and the eight after them, (2, n) uint64."""
        return np.ascontiguousarray(self._ahead[at].view("<u8").reshape(-1, 2).T)

    def go_on(self, by: Any) -> None:
        """Go on by this many bytes."""
        self.at = self.at + by
        self._kept = None

    def _between(self, mark: bytes) -> None:
        """Go past this mark, perhaps with spaces around it."""
        self._blank()
        self.skip(mark)
        self._blank()

    def _blank(self) -> None:
        while (is_blank := self.is_at(b" ")).any():
            self.go_on(is_blank)


_TENS = 10 ** np.arange(_WORD + 1, dtype=np.int64)


def _digits(word: Any) -> tuple[Any, Any]:
    """The number that each word begins with, int64, and of how many digits it is, up to 8.

    The first byte is the lowest one. A byte is a digit if it is less than 10 once the bits of "0"
    are taken off: else its highest bit is set, or adding 0x76 sets it. A carry can only come from
    what is no digit, and so changes nothing below the first of these.
    """
    bare = word ^ (ord("0") * _EACH)
    other = ((bare + 0x76 * _EACH) | bare) & _HIGH
    first = other & (~other + np.uint64(1))  # the bit of the first byte that is no digit
    count = np.bitwise_count(first - np.uint64(1)) >> 3  # 8 where there is none
    bare = bare << (64 - 8 * count.astype(np.uint64))  # only digits, at the end; by 64 leaves 0
    # pairs of digits, then of pairs, then of fours: eight digits in three steps
    bare = (bare * 10) + (bare >> 8)
    high = (bare & 0x000000FF000000FF) * (100 + (1_000_000 << 32))
    low = ((bare >> 16) & 0x000000FF000000FF) * (1 + (10_000 << 32))
    numbers = ((high + low) >> 32).astype(np.int64)
    return numbers, count.astype(np.int64)


def _begins(words: Any, text: bytes) -> Any:
    """Which words begin with this text of at most eight bytes."""
    shift = 8 * (_WORD - len(text))
    return words << shift == int.from_bytes(text, "little") << shift


_TOGETHER = 1 << 13  # lines that are read together: their columns stay in the processor's cache
_PIECE = 1 << 18  # bytes that are looked through together for the ends of lines
_LINE = msgspec.json.Decoder(Line)
_NUMBERS = msgspec.json.Decoder(list[list[int]])
# what leads from the line before, or from a value, to the next value; or to the next line
_LEAD = re.compile(rb"(?:\n[ \t]*\{|[ \t]*,)[ \t]*(" + TEXT + rb")[ \t]*:[ \t]*|[ \t]*\}[ \t\r]*\n")
_NAMES = frozenset(Op.__struct_fields__)
_FEW = 10  # texts of a member that means nothing, up to which they are compared
_END = ""  # the name of what leads to the next line
_OF_OTHERS = {"process": -1, "f": 0, "error": 0, "key": ABSENT, "value": NULL, "observed": ABSENT}


def read(data: bytes, *, whole: bool = False) -> tuple[LazyOps, HistoryColumns, bool] | None:
    """The ops of these lines, their columns, and whether they have times; None where some line is
    not plain, or they are not in the order of their times. Lines are numbered as they stand;
    `whole` takes only those that have a time, and that number as their index."""
    bounds = _bounds(data)
    reader = _Reader(data, bounds)
    try:
        for start in range(0, len(bounds) - 1, _TOGETHER):
            reader.take(start, min(start + _TOGETHER, len(bounds) - 1))
        return reader.result(whole)
    except (NotPlain, OverflowError, IndexError):  # the last where a value goes on in another line
        return None


def _bounds(data: bytes) -> Any:
    """Where each line begins, and the place after the last one's end."""
    text = np.frombuffer(data, np.uint8)
    pieces = [np.zeros(1, np.int64)]
    pieces += [
        np.flatnonzero(text[at : at + _PIECE] == ord("\n")) + (at + 1)
        for at in range(0, len(data), _PIECE)
    ]
    if not data.endswith(b"\n"):
        pieces.append(np.array([len(data) + 1]))
    return np.concatenate(pieces)


class _Reader:
    """Fills the columns, some lines at a time."""

    def __init__(self, data: bytes, bounds: Any) -> None:
        size = len(bounds) - 1
        self._data = data
        self._bounds = bounds
        self._texts = {name: Texts() for name in ("f", "node", "session")}
        self._texts |= {"type": Texts(*TYPES, most=len(TYPES)), "error": Texts(None)}
        names = "index", "time", "process", "key", "value", "observed"
        self._columns: dict[str, list[Any]] = {name: [np.full(size, ABSENT)] for name in names}
        for name in ("value", "observed"):
            self._columns[name].append(np.full(size, ABSENT))
        self._columns["type"] = [np.full(size, -1, np.int8)]
        self._columns["f"] = [np.full(size, -1, np.int32)]
        self._columns["error"] = [np.zeros(size, np.int32)]
        self._others: dict[int, Line] = {}
        # what leads to the first members of the lines, to their second ones, ...; with their names
        self._leads: list[list[tuple[bytes, str]]] = []
        self._sizes: dict[str, Any] = {}  # see _measure
        self._start, self._stop = 0, 0
        self._parts: list[tuple[Any, ...]] = []  # of transactions
        self._fs = Texts(most=3)
        self._elements = 0

    def take(self, start: int, stop: int) -> None:
        """Read these lines, one member of each after the other; raises NotPlain."""
        self._start, self._stop = start, stop
        if self._sizes:
            self._measure(list(self._sizes))
        bounds = self._bounds[start : stop + 1]
        first = int(bounds[0])
        size = int(bounds[-1]) - first
        text = np.zeros(1 + size + ROOM, np.uint8)
        text[[0, size]] = ord("\n")  # the end of the line before, and of the last one
        text[1:size] = np.frombuffer(self._data, np.uint8, size - 1, first)
        cursor, ends = Cursor(text, bounds[:-1] - first), bounds[1:] - first + 1
        lines = np.arange(start, stop)
        turn = 0
        while len(lines):
            if turn == len(self._leads):
                self._leads.append([])
            cursor = self._members(cursor, lines, self._leads[turn])
            turn += 1
            is_over = cursor.at == ends
            if cursor.odd.any():
                for i in lines[cursor.odd].tolist():
                    self._take_other(i)
                is_over |= cursor.odd
            if is_over.any():
                left = np.flatnonzero(~is_over)
                cursor, lines, ends = cursor.of(left), lines[left], ends[left]

    def _members(self, cursor: Cursor, lines: Any, leads: list[tuple[bytes, str]]) -> Cursor:
        """Read the next member of each line; a cursor that is after it."""
        after: Cursor | None = None
        is_left = np.ones(len(lines), np.bool_)
        number = 0
        while is_left.any():
            if number == MOST:
                raise NotPlain
            if number == len(leads):
                leads.append(self._read_lead(cursor.ahead(int(is_left.argmax()))))
            text, name = leads[number]
            number += 1
            hit = cursor.is_at(text)
            if hit.all():
                cursor.go_on(len(text))
                self._read(name, cursor, lines)
                return cursor
            if hit.any():
                rows = np.flatnonzero(hit)
                part = cursor.of(rows)
                part.go_on(len(text))
                self._read(name, part, lines[rows])
                if after is None:
                    after = cursor.of(np.arange(len(lines)))
                after.join(rows, part)
                is_left &= ~hit
        return cursor if after is None else after

    def _read_lead(self, ahead: bytes) -> tuple[bytes, str]:
        """What leads to the next value, with which this begins, and the value's name."""
        lead = _LEAD.match(ahead)
        if lead is None:
            raise NotPlain
        try:
            return lead[0], msgspec.json.decode(lead[1], type=str) if lead[1] else _END
        except UNREADABLE:
            raise NotPlain from None

    def _read(self, name: str, cursor: Cursor, lines: Any) -> None:
        """Read a member's value, and put it into its columns where it has some."""
        arrays: tuple[Any, ...] = ()
        if name == _END:
            return
        if name not in _NAMES:
            self._pass_over(name, cursor, lines)
        elif name in self._texts:
            arrays = (cursor.text(self._texts[name]),)
        elif name == "value" and cursor.is_at(b"[[").any():
            arrays = self._take_parts(cursor, lines)
        elif name in ("value", "observed"):
            arrays = cursor.value()
        else:
            arrays = (cursor.scalar() if name == "key" else cursor.number(),)
        is_all = len(lines) == self._stop - self._start
        where = slice(self._start, self._stop) if is_all else lines  # the former is quicker
        for column, values in zip(self._columns.get(name, ()), arrays, strict=False):
            column[where] = values

    def _take_parts(self, cursor: Cursor, lines: Any) -> tuple[Any, Any]:
        """Read transactions, and what stands in their place among the values."""
        for rows, f, key, value, size, elements in cursor.parts(self._fs):
            value = np.where(size >= 0, value + self._elements, value)
            self._parts.append((lines[rows], f, key, value, size, elements))
            self._elements += len(elements)
        return np.full(len(lines), NULL), np.full(len(lines), ABSENT)

    def _pass_over(self, name: str, cursor: Cursor, lines: Any) -> None:
        """Go on to after a value that means nothing here."""
        if name not in self._sizes:
            if cursor.passes(self._texts.setdefault(name, Texts(most=_FEW))):
                return
            self._measure([name])
        sizes = self._sizes[name][lines - self._start]
        if not sizes.all():
            raise NotPlain  # a line has it twice, of which the last was measured
        self._sizes[name][lines - self._start] = 0
        cursor.go_on(sizes)

    def _measure(self, names: Iterable[str]) -> None:
        """Have msgspec say how long these members' values are, 0 where there is none."""
        fields = {f"_{i}": name for i, name in enumerate(names)}
        none = Raw(b"")
        typed = [(it, Raw, msgspec.field(default=none, name=name)) for it, name in fields.items()]
        decoder = msgspec.json.Decoder(msgspec.defstruct("Sized", typed, gc=False))
        here = memoryview(self._data)[self._bounds[self._start] : self._bounds[self._stop]]
        with gc_paused():
            try:
                rows = decoder.decode_lines(here)
            except UNREADABLE:
                raise NotPlain from None
        if len(rows) != self._stop - self._start:
            raise NotPlain
        for field, name in fields.items():
            sizes = map(len, map(attrgetter(field), rows))
            self._sizes[name] = np.fromiter(sizes, np.int64, len(rows))

    def _line(self, i: int) -> bytes:
        return self._data[self._bounds[i] : self._bounds[i + 1] - 1]

    def _take_other(self, i: int) -> None:
        """A line that is not plain: it may be the nemesis's, or a watch's."""
        try:
            line = _LINE.decode(self._line(i))
        except UNREADABLE:
            raise NotPlain from None
        if line.process not in (NEMESIS, WATCH) or line.type not in TYPES:
            raise NotPlain
        self._others[i] = line
        stands = _OF_OTHERS | {
            "index": line.index,
            "time": line.time,
            "type": TYPES.index(line.type),
        }
        for name, (column, *_) in self._columns.items():  # what was read of it means nothing
            column[i] = stands[name]

    def result(self, whole: bool) -> tuple[LazyOps, HistoryColumns, bool]:
        """All that was read; raises NotPlain where it is no history in order."""
        column = {name: columns[0] for name, columns in self._columns.items()}
        process, types, f, a = (column[name] for name in ("process", "type", "f", "value"))
        is_client = process >= 0
        has_value = a != ABSENT
        if (
            min(types.min(), f.min()) < 0
            or len(process) - np.count_nonzero(is_client) != len(self._others)
            or (is_client.any() and not (is_client & has_value).any())  # it may have another name
        ):
            raise NotPlain
        a[~has_value] = NULL
        places = np.arange(len(process))
        is_timed, is_numbered = _is_given(column["time"]), _is_given(column["index"])
        is_whole = is_timed and is_numbered and (column["index"] == places).all()
        if whole and not is_whole:
            raise NotPlain
        time = column["time"] if is_timed else places
        others = {i: op_of(line, i, int(time[i])) for i, line in sorted(self._others.items())}
        partner = pair(process, types, f, time, others)
        if partner is None or (time[1:] < time[:-1]).any():
            raise NotPlain
        (_, b), seen = self._columns["value"], self._columns["observed"]
        fs = tuple(map(str, self._texts["f"].found))
        errors = tuple(self._texts["error"].found)
        columns = HistoryColumns(
            time, process, types, f, a, b, column["error"], column["key"], seen[0], seen[1],
            fs, errors, others, partner, parts=self._all_parts(),
        )  # fmt: skip
        ops = LazyOps(self._data, self._bounds, None if is_whole else time)
        return ops, columns, is_timed

    def _all_parts(self) -> PartColumns | None:
        if not self._parts:
            return None
        *columns, elements = map(np.concatenate, zip(*self._parts, strict=True))
        order = np.argsort(columns[0], kind="stable")
        line, f, key, value, size = (column[order] for column in columns)
        return PartColumns(line, f, key, value, size, elements, tuple(self._fs.found))


def _is_given(column: Any) -> bool:
    """Whether all lines have it; raises NotPlain where only some do."""
    given = int(np.count_nonzero(column != ABSENT))
    if 0 < given < len(column):
        raise NotPlain
    return given > 0
