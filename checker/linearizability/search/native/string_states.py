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

from weaklink.checker.base.jit import maybe_compile
from weaklink.checker.linearizability.encode.op_classes import (
    COL_ARG0,
    COL_ARG1,
    COL_F,
    COL_RESULT0,
    COL_RESULT1,
    OpClassTable,
    build_class_table,
)
from weaklink.checker.linearizability.search.state_table import ILLEGAL, StateArrays
from weaklink.checker.models.base import BLIND, OBSERVER, UPDATE, OpClass
from weaklink.harness.history.integer_encoding import ABSENT, NULL

EMPTY, MERGED = 0, 1  # the state of the empty text, and that of all texts that are not live
OP_NAMES = ("get", "put", "append", "cas", "refused", "delete")
_GET, _PUT, _APPEND, _CAS, _REFUSED, _DELETE = range(len(OP_NAMES))


def build_string_table(classes: Sequence[OpClass], max_entries: int) -> StateArrays | None:
    """The states that these classes of a store of strings may lead to; None where the table would
    have more than `max_entries` entries."""
    encoded = classes if isinstance(classes, OpClassTable) else build_class_table(classes)
    chars = encoded.objects.packed_strings
    if chars is None or 2 * len(encoded) > max_entries:
        return None
    kernel = maybe_compile(string_table_kernel, 3 * len(encoded) ** 2)
    states: StateArrays = kernel(
        encoded.columns, encoded.name_ids(*OP_NAMES), chars, string_offsets(chars), max_entries
    )
    return states if len(states.next) else None


def string_offsets(chars: Any) -> Any:
    """Where each text begins among all bytes, which are as `Objects.texts` has them."""
    return (chars == chars[0]).nonzero()[0] + 1


def string_table_kernel(
    classes: Any, f_codes: Any, chars: Any, offsets: Any, max_entries: int
) -> StateArrays:
    """The States of classes in columns, as Coded has them; `f_codes` are the places of NAMES. The
    table has no rows if it would have more than `max_entries` entries."""
    count = classes.shape[1]
    max_states = max(MERGED, max_entries // max(1, count))
    spans = np.empty((max_states + 1, 2), np.int64)  # where each state's text begins and ends
    table = np.empty((max_states + 1, count), np.int32)
    for state in (EMPTY, MERGED):
        _add_state(spans, table, state, 0, -state)  # no text is as long as the dark one
    n = MERGED + 1
    # the state that a class saw, and that it compared with
    observed = np.empty((count, 2), np.int32)
    suffixes, appends = np.empty((count, 3), np.int64), 0  # each append's class, begin and size
    for c in range(count):
        f = classes[COL_F, c]
        if f == f_codes[_APPEND]:
            begin, end = _string_span(offsets, classes[COL_ARG0, c])
            suffixes[appends, 0], suffixes[appends, 1], suffixes[appends, 2] = c, begin, end - begin
            appends += 1
        for i in range(2):
            code, f_code = (
                (classes[COL_RESULT0, c], f_codes[_GET])
                if i == 0
                else (classes[COL_ARG0, c], f_codes[_CAS])
            )
            is_observed = (f == f_code or f == f_codes[_REFUSED]) and (
                i == 1 or classes[COL_RESULT1, c] == ABSENT
            )
            observed[c, i] = ILLEGAL
            if is_observed and code < ABSENT:
                begin, end = _string_span(offsets, code)
                observed[c, i] = _intern_state(chars, spans, table, n, begin, end)
                n = max(n, observed[c, i] + 1)
            elif is_observed and code == NULL and (i == 0 or f == f_code):
                observed[c, i] = EMPTY  # null is the empty text, but not where it was refused
    state = 0
    while state < n <= max_states:
        start, stop = spans[state, 0], spans[state, 1]
        for i in range(appends):
            c, begin, size = suffixes[i, 0], suffixes[i, 1], suffixes[i, 2]
            if stop - size >= start and _bytes_equal(chars, stop - size, begin, size):
                prefix_state = _intern_state(chars, spans, table, n, start, stop - size)
                table[prefix_state, c], n = state, max(n, prefix_state + 1)
        state += 1
    n = n if n <= max_states else 0
    kinds, targets = np.empty(count, np.int32), np.empty(count, np.int32)
    for c in range(count):
        f, a, b = classes[COL_F, c], classes[COL_ARG0, c], classes[COL_ARG1, c]
        kinds[c], targets[c] = OBSERVER, ILLEGAL
        if f == f_codes[_APPEND]:
            begin, end = _string_span(offsets, a)
            kinds[c] = OBSERVER if begin == end else UPDATE
        elif f == f_codes[_PUT] or f == f_codes[_DELETE] or f == f_codes[_CAS]:
            kinds[c] = BLIND if f != f_codes[_CAS] else OBSERVER if a == b else UPDATE
            new = a if f == f_codes[_PUT] else b if f == f_codes[_CAS] else NULL
            targets[c] = _state_for_value(chars, offsets, spans, n, new)
            for state in range(n):
                table[state, c] = (
                    targets[c] if kinds[c] == BLIND or state == observed[c, 1] else ILLEGAL
                )
        else:
            for state in range(n):
                is_seen = classes[COL_RESULT0, c] == ABSENT or state == observed[c, 0]
                table[state, c] = state if is_seen and state != observed[c, 1] else ILLEGAL
    return StateArrays(kinds, targets, table[:n])


def _string_span(offsets: Any, code: int) -> tuple[int, int]:
    """Where a text begins and ends, given by its code."""
    index = ABSENT - 1 - code
    return offsets[index], offsets[index + 1] - 1


def _bytes_equal(chars: Any, a: int, b: int, size: int) -> bool:
    """Whether the same bytes stand at two places. Texts of one key mostly differ near their ends.
    Machine code is faster with an index that cannot be negative."""
    while size > 0 and chars[np.uint64(a + size - 1)] == chars[np.uint64(b + size - 1)]:
        size -= 1
    return size == 0


def _find_state(chars: Any, spans: Any, n: int, begin: int, end: int) -> int:
    """Which of the first n states has this text; n if none has."""
    for state in range(n):
        is_as_long = spans[state, 1] - spans[state, 0] == end - begin
        if is_as_long and _bytes_equal(chars, spans[state, 0], begin, end - begin):
            return state
    return n


def _add_state(spans: Any, table: Any, state: int, begin: int, end: int) -> None:
    """Give a text to a state, from which all leads into the dark so far."""
    spans[state, 0], spans[state, 1] = begin, end
    for c in range(table.shape[1]):
        table[state, c] = MERGED


def _intern_state(chars: Any, spans: Any, table: Any, n: int, begin: int, end: int) -> int:
    """The state of a live text: n if it is new, or the last one if there is no more room."""
    state = min(_find_state(chars, spans, n, begin, end), len(spans) - 1)
    if state == n:
        _add_state(spans, table, state, begin, end)
    return state


def _state_for_value(chars: Any, offsets: Any, spans: Any, n: int, code: int) -> int:
    """The state of a value that is written; ILLEGAL if it is no text."""
    if code == NULL or code >= ABSENT:
        return EMPTY if code == NULL else ILLEGAL
    begin, end = _string_span(offsets, code)
    state = _find_state(chars, spans, n, begin, end)
    return state if state < n else MERGED
