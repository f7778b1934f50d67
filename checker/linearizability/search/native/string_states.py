"""Build a compact state table for a key-value store of strings with appends.

A string is *distinguishable* if an operation can tell it from others (a get returned it, a
compare-and-set expected it, or a failed one saw it), or if an append leads from it to a
distinguishable string. All other strings share the single state MERGED.

This loses nothing, because an operation's legality and resulting state depend only on the state.
Comparisons are with distinguishable strings, which no merged string equals. A put, delete or
compare-and-set produces the same string wherever it is legal. An append leads from a merged string
to a merged string, or the first would be distinguishable.

There are thus few more states than elements that were read, although a string could be any
permutation of the appended values. Each distinguishable string is a prefix of a string in the
history, so it is stored as a span of the buffer that concatenates those strings.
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

EMPTY, MERGED = 0, 1  # the states of the empty string and of all indistinguishable strings
OP_NAMES = ("get", "put", "append", "cas", "refused", "delete")
_GET, _PUT, _APPEND, _CAS, _REFUSED, _DELETE = range(len(OP_NAMES))


def build_string_table(classes: Sequence[OpClass], max_entries: int) -> StateArrays | None:
    """Build the transition table of a string key for the distinct operations in `classes`.

    Returns None if it would have more than `max_entries` entries, or if the values are not all
    strings.
    """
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
    """Return the start offset of each string in `chars`, a buffer delimited by its first byte."""
    return (chars == chars[0]).nonzero()[0] + 1


def string_table_kernel(
    classes: Any, f_codes: Any, chars: Any, offsets: Any, max_entries: int
) -> StateArrays:
    """Build the state transition table for a key that holds a string.

    All strings that no operation can tell apart share one state.

    Args:
        classes: The distinct operations, as the columns of an `OpClassTable`.
        f_codes: The integer code of each operation name in OP_NAMES.
        chars: The bytes of all strings in the history, concatenated.
        offsets: The start of each string in `chars`.
        max_entries: The size limit. If the table would be larger, the result has no rows.
    """
    count = classes.shape[1]
    max_states = max(MERGED, max_entries // max(1, count))
    spans = np.empty((max_states + 1, 2), np.int64)  # start and end of each state's string
    table = np.empty((max_states + 1, count), np.int32)
    for state in (EMPTY, MERGED):
        _add_state(spans, table, state, 0, -state)  # MERGED has length -1, so no string matches it.
    n = MERGED + 1
    # For each class, the state that it saw and the state that it expected.
    observed = np.empty((count, 2), np.int32)
    suffixes, appends = np.empty((count, 3), np.int64), 0  # (class, start, length) of each append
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
                observed[c, i] = EMPTY  # Null means the empty string, except in a failed CAS.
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
    """Return the start and end offsets, in the packed string buffer, of the value with `code`.

    `offsets` has the start offset of each string in that buffer.
    """
    index = ABSENT - 1 - code
    return offsets[index], offsets[index + 1] - 1


def _bytes_equal(chars: Any, a: int, b: int, size: int) -> bool:
    """Return whether the `size` bytes at offsets `a` and `b` are equal.

    The comparison runs backward, because a key's strings mostly differ near the end. Unsigned
    indices make the compiled code faster.
    """
    while size > 0 and chars[np.uint64(a + size - 1)] == chars[np.uint64(b + size - 1)]:
        size -= 1
    return size == 0


def _find_state(chars: Any, spans: Any, n: int, begin: int, end: int) -> int:
    """Return the ID of the state whose string is `chars[begin:end]`, or `n` if there is none.

    `spans` has the start and end, in the byte array `chars`, of the strings of the `n` known
    states.
    """
    for state in range(n):
        is_as_long = spans[state, 1] - spans[state, 0] == end - begin
        if is_as_long and _bytes_equal(chars, spans[state, 0], begin, end - begin):
            return state
    return n


def _add_state(spans: Any, table: Any, state: int, begin: int, end: int) -> None:
    """Initialize the new model state `state`, which stands for one string.

    `begin` and `end` locate the string in the buffer of all strings, and are stored in `spans`.
    Every transition from the new state in `table` initially leads to MERGED. MERGED is the shared
    state of all strings that no operation can tell apart.
    """
    spans[state, 0], spans[state, 1] = begin, end
    for c in range(table.shape[1]):
        table[state, c] = MERGED


def _intern_state(chars: Any, spans: Any, table: Any, n: int, begin: int, end: int) -> int:
    """Return the ID of the model state for the string `chars[begin:end]`.

    There are `n` known states, and a new string becomes state number `n`. `spans` has the start and
    end of each state's string, and `table` has each state's transitions. If those two arrays are
    full, a new string gets the last available ID.
    """
    state = min(_find_state(chars, spans, n, begin, end), len(spans) - 1)
    if state == n:
        _add_state(spans, table, state, begin, end)
    return state


def _state_for_value(chars: Any, offsets: Any, spans: Any, n: int, code: int) -> int:
    """Return the ID of the state that a key has after a value is written to it.

    Each state stands for a string. `code` is the integer encoding of the written value. The result
    is ILLEGAL unless the value is a string or null.

    The byte array `chars` holds all strings. `offsets` locates a string by its code. `spans`
    locates the string of each of the `n` known states.
    """
    if code == NULL or code >= ABSENT:
        return EMPTY if code == NULL else ILLEGAL
    begin, end = _string_span(offsets, code)
    state = _find_state(chars, spans, n, begin, end)
    return state if state < n else MERGED
