"""The state table of a store's texts: those that anything asks for, and one state for all others.

A text is *live* if some operation can tell it from others (a get's answer, what a compare-and-set
compares with or a refused one saw), or if an append leads from it to one that is live. All others
are one state, *dark*.

Proof that this loses nothing: whether an operation is legal, and in which of these states it ends,
depends only on the state. What compares does so with a live text, which no dark one is. A put, a
delete and a compare-and-set end in the same text from wherever they are legal. An append leads from
a dark text to a dark one: if it led to a live one, the text before it would be live.

So there are hardly more states than elements were read, though a text could be any order of all
that was ever appended. Each live text is the beginning of one that stands in the history, and so a
place in all of its texts, one after the other.
"""

from __future__ import annotations

from collections.abc import Sequence
from typing import Any, NamedTuple

import numpy as np

from weaklink.checker.compiled import machine_code
from weaklink.checker.encode.kinds import A, B, C, Coded, D, F, coded_of
from weaklink.checker.model import BLIND, OBSERVER, UPDATE, Head
from weaklink.checker.search.state_table import ILLEGAL, States
from weaklink.harness.columns import ABSENT, NULL

DARK = 1  # the state of all texts that are not live; 0 is that of the empty one
FULL = -1
NAMES = ("get", "put", "append", "cas", "refused", "delete")
_GET, _PUT, _APPEND, _CAS, _REFUSED, _DELETE = range(len(NAMES))
_ABSENT, _NULL, _OBSERVER, _BLIND, _UPDATE = ABSENT, NULL, OBSERVER, BLIND, UPDATE
_SAME, _LED = -2, -3  # where a class usually leads: nowhere; where an append does
_BEGIN, _END, _TAIL = range(3)  # of a live text
_SAW, _ASKED, _USUAL, _ADDS = range(4)  # rows of `notes`
_BYTE, _GOLDEN, _HALF = np.uint64(8), np.uint64(0x9E3779B97F4A7C15), np.uint64(32)


class Room(NamedTuple):
    """What the work needs. `live`, (states, 3): where each text begins and ends among all bytes,
    and its last ones as a number; `spots`, a hash table of them; `notes`, (4, classes): the state
    that each class saw and the one that it was compared with (-1: none), where it usually leads,
    and, one after the other, the classes that append; `tails`, (2, classes): the last bytes of what
    these append, and a mask of as many as there are."""

    live: Any
    spots: Any
    notes: Any
    tails: Any


def texts(classes: Sequence[Head], most: int) -> States | None:
    """The states that these classes of a store of strings may lead to; None where the table would
    have more than `most` entries."""
    columns = classes if isinstance(classes, Coded) else coded_of(classes)
    chars = columns.objects.texts
    if chars is None:
        return None
    count, names = len(columns), columns.places(*NAMES)
    rows = min(most // max(1, count), count + 8)
    while True:
        room = Room(
            np.empty((rows, 3), np.int64),
            np.empty(2 << rows.bit_length(), np.int32),
            np.empty((4, count), np.int32),
            np.empty((2, count), np.uint64),
        )
        table = States(
            np.empty(count, np.int8), np.empty(count, np.int32), np.empty((rows, count), np.int32)
        )
        states = FULL
        if rows > DARK:
            bounds = np.empty(len(columns.objects) + 1, np.int64)
            states = int(machine_code(led)(columns.columns, names, chars, bounds, room, *table))
        if states != FULL:
            return States(table.kinds, table.landing, table.next[:states])
        if (rows + 1) * count > most:
            return None
        rows = min(most // count, 4 * rows)


def find_texts(chars, bounds):  # type: ignore[no-untyped-def]
    """Fill in where each text begins, the last of them being no text."""
    n, last = np.int64(0), len(chars) - 1
    bounds[0] = 0
    for place in range(last):
        if chars[place] == chars[last]:
            n += 1
            bounds[n] = place + 1


def _span(bounds, code):  # type: ignore[no-untyped-def]
    """Where a text begins and ends, given by its code."""
    number = _ABSENT - 1 - code
    return bounds[number], bounds[number + 1] - 1


def _tail(chars, start, end):  # type: ignore[no-untyped-def]
    """The last bytes of a text, as many as a number holds, the last one lowest."""
    tail = np.uint64(0)
    for place in range(max(start, end - 8), end):
        tail = tail << _BYTE | np.uint64(chars[place])
    return tail


def _is_same(chars, a, b, size):  # type: ignore[no-untyped-def]
    """Whether the same stands at two places."""
    for i in range(size):
        if chars[a + i] != chars[b + i]:
            return False
    return True


def _spot(chars, room, start, end, tail):  # type: ignore[no-untyped-def]
    """Where a text stands in the hash table, or would."""
    live, spots = room.live, room.spots
    size = end - start
    h = (tail ^ np.uint64(size) << _HALF) * _GOLDEN
    i = np.int64((h ^ h >> _HALF) & np.uint64(len(spots) - 1))
    while spots[i] > 0:
        s = spots[i] - 1
        begin = live[s, _BEGIN]
        if (
            live[s, _TAIL] == np.int64(tail)
            and live[s, _END] - begin == size
            and _is_same(chars, begin, start, size - 8)
        ):
            break
        i = (i + 1) & (len(spots) - 1)
    return i


def _learn(chars, room, start, end, table, count):  # type: ignore[no-untyped-def]
    """The state of a text that is live, which is `count` if that is new; FULL where there is no
    room."""
    tail = _tail(chars, start, end)
    i = _spot(chars, room, start, end, tail)
    if room.spots[i] == 0:
        if count >= len(room.live):
            return np.int64(FULL)
        room.live[count, _BEGIN], room.live[count, _END] = start, end
        room.live[count, _TAIL] = np.int64(tail)
        room.spots[i] = count + 1
        table[count] = ILLEGAL
    return np.int64(room.spots[i] - 1)


def _known(chars, bounds, room, code):  # type: ignore[no-untyped-def]
    """The state of a text, given by its code: DARK where it is not live, -1 where it is no text."""
    if code == _NULL:
        return np.int64(0)  # null is the empty text
    if code >= _ABSENT:
        return np.int64(-1)
    start, end = _span(bounds, code)
    spot = room.spots[_spot(chars, room, start, end, _tail(chars, start, end))]
    return np.int64(spot - 1) if spot > 0 else np.int64(DARK)


def _asked(classes, names, chars, bounds, room, table):  # type: ignore[no-untyped-def]
    """Have all texts live that an operation can tell from others, and note them; how many states
    there are, or FULL."""
    notes, count = room.notes, np.int64(DARK + 1)
    _learn(chars, room, 0, 0, table, 0)
    room.live[DARK, _BEGIN], room.live[DARK, _END], table[DARK] = 0, -1, ILLEGAL
    for c in range(classes.shape[1]):
        f = classes[F, c]
        for note, row in ((_SAW, C), (_ASKED, A)):
            is_told = f == names[_REFUSED] or f == (names[_GET] if note == _SAW else names[_CAS])
            is_told &= note == _ASKED or classes[D, c] == _ABSENT  # a list is no text
            code, s = classes[row, c], np.int64(-1)
            if is_told and code < _ABSENT:
                start, end = _span(bounds, code)
                s = _learn(chars, room, start, end, table, count)
                if s == FULL:
                    return np.int64(FULL)
                count = max(count, s + 1)
            elif code == _NULL and is_told and (note == _SAW or f == names[_CAS]):
                s = np.int64(0)  # null is the empty text, but not where it was refused
            notes[note, c] = s
    return count


def _appended(classes, names, chars, bounds, room, table, count):  # type: ignore[no-untyped-def]
    """Have all texts live from which appends lead to live ones, and fill in where they do; how many
    states there are, or FULL."""
    live, tails, masks, adds = room.live, room.tails[0], room.tails[1], room.notes[_ADDS]
    n = 0
    for c in range(classes.shape[1]):
        if classes[F, c] == names[_APPEND]:
            start, end = _span(bounds, classes[A, c])
            adds[n], tails[n] = c, _tail(chars, start, end)
            masks[n] = (np.uint64(1) << np.uint64(8 * min(end - start, 7))) - np.uint64(1)
            n += 1
    s = np.int64(0)
    while s < count:
        for i in range(n if s != DARK else 0):
            if (np.uint64(live[s, _TAIL]) ^ tails[i]) & masks[i] == 0:
                start, end = _span(bounds, classes[A, adds[i]])
                before = live[s, _END] - (end - start)
                if before >= live[s, _BEGIN] and _is_same(chars, before, start, end - start):
                    led_from = _learn(chars, room, live[s, _BEGIN], before, table, count)
                    if led_from == FULL:
                        return np.int64(FULL)
                    count = max(count, led_from + 1)
                    table[led_from, adds[i]] = s
        s += 1
    return count


def _usually(classes, names, chars, bounds, room, kinds, landing):  # type: ignore[no-untyped-def]
    """Fill in the kinds and landings, and note where each class leads from most states."""
    usual = room.notes[_USUAL]
    for c in range(classes.shape[1]):
        f = classes[F, c]
        kinds[c], landing[c], usual[c] = _OBSERVER, ILLEGAL, ILLEGAL
        if f == names[_PUT] or f == names[_DELETE]:
            kinds[c] = _BLIND
            landing[c] = _known(chars, bounds, room, classes[A, c] if f == names[_PUT] else _NULL)
            usual[c] = landing[c]
        elif f == names[_CAS]:
            kinds[c] = _OBSERVER if classes[A, c] == classes[B, c] else _UPDATE
            landing[c] = _known(chars, bounds, room, classes[B, c])
        elif f == names[_APPEND]:
            start, end = _span(bounds, classes[A, c])
            is_empty = start == end
            kinds[c], usual[c] = (_OBSERVER, _SAME) if is_empty else (_UPDATE, _LED)
        elif classes[C, c] == _ABSENT:
            usual[c] = _SAME


def fill_texts(classes, names, chars, bounds, room, kinds, landing, table):  # type: ignore[no-untyped-def]
    """Fill in what States has, with as many states as `table` has rows at the most; how many there
    are, or FULL. `chars` are the texts as Objects have them, `bounds` where each begins, `names`
    the places of NAMES."""
    room.spots[:] = 0
    count = _asked(classes, names, chars, bounds, room, table)
    if count != FULL:
        count = _appended(classes, names, chars, bounds, room, table, count)
    if count == FULL:
        return np.int64(FULL)
    _usually(classes, names, chars, bounds, room, kinds, landing)
    saw, asked, usual = room.notes[_SAW], room.notes[_ASKED], room.notes[_USUAL]
    for s in range(count):
        for c in range(classes.shape[1]):  # without a branch: what is next is hard to foretell
            led_to = table[s, c] if table[s, c] != ILLEGAL else DARK
            after = s if usual[c] == _SAME else usual[c]
            table[s, c] = led_to if usual[c] == _LED else after
    for c in range(classes.shape[1]):
        f = classes[F, c]
        if f == names[_CAS]:
            if asked[c] >= 0:
                table[asked[c], c] = landing[c]
        elif f == names[_GET] or f == names[_REFUSED]:
            if classes[C, c] == _ABSENT:
                if asked[c] >= 0:
                    table[asked[c], c] = ILLEGAL
            elif saw[c] >= 0 and saw[c] != asked[c]:
                table[saw[c], c] = saw[c]
    return count


def led(classes, names, chars, bounds, room, kinds, landing, table):  # type: ignore[no-untyped-def]
    """Call `fill_texts` from Python, with room for `bounds`."""
    find_texts(chars, bounds)
    return fill_texts(classes, names, chars, bounds, room, kinds, landing, table)
