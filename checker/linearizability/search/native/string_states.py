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
from typing import Any

import numpy as np

from weaklink.checker.base.jit import compiled
from weaklink.checker.linearizability.encode.op_classes import A, B, C, Coded, D, F, coded_of
from weaklink.checker.linearizability.search.state_table import ILLEGAL, States
from weaklink.checker.models.base import BLIND, OBSERVER, UPDATE, Head
from weaklink.harness.history.interning import ABSENT, NULL

EMPTY, DARK = 0, 1  # the state of the empty text, and that of all texts that are not live
NAMES = ("get", "put", "append", "cas", "refused", "delete")
_GET, _PUT, _APPEND, _CAS, _REFUSED, _DELETE = range(len(NAMES))


def texts(classes: Sequence[Head], most: int) -> States | None:
    """The states that these classes of a store of strings may lead to; None where the table would
    have more than `most` entries."""
    coded = classes if isinstance(classes, Coded) else coded_of(classes)
    chars = coded.objects.texts
    if chars is None or 2 * len(coded) > most:
        return None
    kernel = compiled(text_states, 3 * len(coded) ** 2)
    states: States = kernel(coded.columns, coded.places(*NAMES), chars, bounds_of(chars), most)
    return states if len(states.next) else None


def bounds_of(chars: Any) -> Any:
    """Where each text begins among all bytes, which are as `Objects.texts` has them."""
    return (chars == chars[0]).nonzero()[0] + 1


def text_states(classes: Any, names: Any, chars: Any, bounds: Any, most: int) -> States:
    """The States of classes in columns, as Coded has them; `names` are the places of NAMES. The
    table has no rows if it would have more than `most` entries."""
    count = classes.shape[1]
    room = max(DARK, most // max(1, count))
    live = np.empty((room + 1, 2), np.int64)  # where each state's text begins and ends
    table = np.empty((room + 1, count), np.int32)
    for state in (EMPTY, DARK):
        _add(live, table, state, 0, -state)  # no text is as long as the dark one
    n = DARK + 1
    told = np.empty((count, 2), np.int32)  # the state that a class saw, and that it compared with
    added, appends = np.empty((count, 3), np.int64), 0  # each append's class, begin and size
    for c in range(count):
        f = classes[F, c]
        if f == names[_APPEND]:
            begin, end = _span(bounds, classes[A, c])
            added[appends, 0], added[appends, 1], added[appends, 2] = c, begin, end - begin
            appends += 1
        for i in range(2):
            code, own = (classes[C, c], names[_GET]) if i == 0 else (classes[A, c], names[_CAS])
            is_told = (f == own or f == names[_REFUSED]) and (i == 1 or classes[D, c] == ABSENT)
            told[c, i] = ILLEGAL
            if is_told and code < ABSENT:
                begin, end = _span(bounds, code)
                told[c, i] = _learn(chars, live, table, n, begin, end)
                n = max(n, told[c, i] + 1)
            elif is_told and code == NULL and (i == 0 or f == own):
                told[c, i] = EMPTY  # null is the empty text, but not where it was refused
    state = 0
    while state < n <= room:
        start, stop = live[state, 0], live[state, 1]
        for i in range(appends):
            c, begin, size = added[i, 0], added[i, 1], added[i, 2]
            if stop - size >= start and _is_same(chars, stop - size, begin, size):
                before = _learn(chars, live, table, n, start, stop - size)
                table[before, c], n = state, max(n, before + 1)
        state += 1
    n = n if n <= room else 0
    kinds, landing = np.empty(count, np.int32), np.empty(count, np.int32)
    for c in range(count):
        f, a, b = classes[F, c], classes[A, c], classes[B, c]
        kinds[c], landing[c] = OBSERVER, ILLEGAL
        if f == names[_APPEND]:
            begin, end = _span(bounds, a)
            kinds[c] = OBSERVER if begin == end else UPDATE
        elif f == names[_PUT] or f == names[_DELETE] or f == names[_CAS]:
            kinds[c] = BLIND if f != names[_CAS] else OBSERVER if a == b else UPDATE
            new = a if f == names[_PUT] else b if f == names[_CAS] else NULL
            landing[c] = _state_of(chars, bounds, live, n, new)
            for state in range(n):
                table[state, c] = (
                    landing[c] if kinds[c] == BLIND or state == told[c, 1] else ILLEGAL
                )
        else:
            for state in range(n):
                is_seen = classes[C, c] == ABSENT or state == told[c, 0]
                table[state, c] = state if is_seen and state != told[c, 1] else ILLEGAL
    return States(kinds, landing, table[:n])


def _span(bounds: Any, code: int) -> tuple[int, int]:
    """Where a text begins and ends, given by its code."""
    number = ABSENT - 1 - code
    return bounds[number], bounds[number + 1] - 1


def _is_same(chars: Any, a: int, b: int, size: int) -> bool:
    """Whether the same bytes stand at two places. Texts of one key mostly differ near their ends.
    Machine code is faster with an index that cannot be negative."""
    while size > 0 and chars[np.uint64(a + size - 1)] == chars[np.uint64(b + size - 1)]:
        size -= 1
    return size == 0


def _find(chars: Any, live: Any, n: int, begin: int, end: int) -> int:
    """Which of the first n states has this text; n if none has."""
    for state in range(n):
        is_as_long = live[state, 1] - live[state, 0] == end - begin
        if is_as_long and _is_same(chars, live[state, 0], begin, end - begin):
            return state
    return n


def _add(live: Any, table: Any, state: int, begin: int, end: int) -> None:
    """Give a text to a state, from which all leads into the dark so far."""
    live[state, 0], live[state, 1] = begin, end
    for c in range(table.shape[1]):
        table[state, c] = DARK


def _learn(chars: Any, live: Any, table: Any, n: int, begin: int, end: int) -> int:
    """The state of a live text: n if it is new, or the last one if there is no more room."""
    state = min(_find(chars, live, n, begin, end), len(live) - 1)
    if state == n:
        _add(live, table, state, begin, end)
    return state


def _state_of(chars: Any, bounds: Any, live: Any, n: int, code: int) -> int:
    """The state of a value that is written; ILLEGAL if it is no text."""
    if code == NULL or code >= ABSENT:
        return EMPTY if code == NULL else ILLEGAL
    begin, end = _span(bounds, code)
    state = _find(chars, live, n, begin, end)
    return state if state < n else DARK
