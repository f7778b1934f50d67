"""The inner loops that build the tables of tables.py. See harness/base/kernels.py."""

from __future__ import annotations

from typing import Any

import numpy as np

from weaklink.checker.linearizability.decide.search import state_table
from weaklink.checker.linearizability.decide.search.common import drop_unobservable
from weaklink.checker.linearizability.decide.search.state_table import StateArrays
from weaklink.checker.linearizability.encode import op_classes, operations
from weaklink.checker.linearizability.encode.arrays import IntColumn, as_buffer, new_column
from weaklink.checker.models import base as models
from weaklink.harness.history import integer_encoding

try:
    import cython
except ImportError:
    from weaklink.harness.base import cython_fallback as cython  # type: ignore[no-redef]

if cython.compiled:
    from cython.cimports.weaklink.harness.base.c_types import (
        Int32Array,
        Int32Matrix,
        Int64Array,
        ReadOnlyBytes,
        int64,
    )
else:
    from weaklink.harness.base.c_types import (
        Int32Array,
        Int32Matrix,
        Int64Array,
        ReadOnlyBytes,
        int64,
    )

# The states of the empty string, and of all indistinguishable strings.
EMPTY_STATE = 0
MERGED_STATE = 1
EMPTY = cython.declare(int64, EMPTY_STATE)
MERGED = cython.declare(int64, MERGED_STATE)

ILLEGAL = cython.declare(int64, state_table.ILLEGAL)
OBSERVER = cython.declare(int64, models.OBSERVER)
BLIND = cython.declare(int64, models.BLIND)
UPDATE = cython.declare(int64, models.UPDATE)
FOREVER = cython.declare(int64, operations.FOREVER)
WRITE = cython.declare(int64, operations.WRITE)
CAS = cython.declare(int64, operations.CAS)
FAILED_CAS = cython.declare(int64, operations.FAILED_CAS)
IMPOSSIBLE_FAILURE = cython.declare(int64, operations.IMPOSSIBLE_FAILURE)
NO_OP = cython.declare(int64, operations.NO_OP)
ABSENT = cython.declare(int64, integer_encoding.ABSENT)
NULL_CODE = cython.declare(int64, integer_encoding.NULL)
CLASS_ROW_WIDTH = cython.declare(int64, op_classes.CLASS_ROW_WIDTH)
COL_F = cython.declare(int64, op_classes.COL_F)
COL_ARG0 = cython.declare(int64, op_classes.COL_ARG0)
COL_ARG1 = cython.declare(int64, op_classes.COL_ARG1)
COL_RESULT0 = cython.declare(int64, op_classes.COL_RESULT0)
COL_RESULT1 = cython.declare(int64, op_classes.COL_RESULT1)


def build_register_table(
    kind: Int64Array, old: Int64Array, new: Int64Array, value_count: int64
) -> StateArrays:
    """Build a register's transition table, with a row per value and a column per operation.

    For each distinct operation, `kind` is its type (READ, WRITE, CAS and so on), `old` the value
    that it reads or expects, and `new` the value that it writes. Unreachable values get a row too.
    """
    states: StateArrays = _allocate_states(value_count, len(kind))
    kinds: Int32Array = memoryview(states.kinds)
    targets: Int32Array = memoryview(states.target_states)
    table: Int32Matrix = memoryview(states.next)
    for class_id in range(len(kind)):
        is_cas: bool = kind[class_id] == CAS and old[class_id] != new[class_id]
        if kind[class_id] == WRITE:
            kinds[class_id] = BLIND
        else:
            kinds[class_id] = UPDATE if is_cas else OBSERVER
        targets[class_id] = new[class_id]
        for state in range(value_count):
            if kind[class_id] == WRITE or kind[class_id] == NO_OP:
                is_legal: bool = True
            elif kind[class_id] == FAILED_CAS:
                is_legal = state != old[class_id]
            else:
                is_legal = state == old[class_id] and kind[class_id] != IMPOSSIBLE_FAILURE
            if is_legal:
                table[state, class_id] = state if new[class_id] < 0 else new[class_id]
            else:
                table[state, class_id] = ILLEGAL
    return states


@cython.cfunc
def _allocate_states(state_count: int64, class_count: int64) -> Any:
    """Return uninitialized StateArrays."""
    kinds = np.empty(class_count, "i")
    targets = np.empty(class_count, "i")
    return StateArrays(kinds, targets, np.empty((state_count, class_count), "i"))


def select_relevant_ops(ret: Int64Array, class_of: Int32Array, states: StateArrays) -> IntColumn:
    """Return the int32 indices of the operations that can affect the verdict.

    For each operation, `ret` is the rank of its return or FOREVER, and `class_of` is its column in
    the transition table `states`.
    """
    class_count = len(states.kinds)
    completed = new_column(class_count, "i")
    indeterminate = new_column(class_count, "i")
    has_completed: Int32Array = completed
    has_indeterminate: Int32Array = indeterminate
    for i in range(len(ret)):
        has_completed[class_of[i]] |= ret[i] != FOREVER
        has_indeterminate[class_of[i]] |= ret[i] == FOREVER
    if 1 in indeterminate:
        kinds, targets, table = [column.data for column in states]
        drop_unobservable(kinds, targets, table, completed, indeterminate, new_column(class_count))
    indices = np.empty(len(ret), "i")
    kept: Int32Array = indices.data
    count = 0
    for i in range(len(ret)):
        if ret[i] != FOREVER or has_indeterminate[class_of[i]]:
            kept[count] = i
            count += 1
    return indices[:count]


def lay_out_steps(
    call: Int64Array, ret: Int64Array, kept: Int32Array, event_count: int64
) -> tuple[Any, Any, Any, Any, int]:
    """Order a key's returns, and assign a slot to each operation.

    Args:
        call: For each operation, the rank of its call.
        ret: For each operation, the rank of its return, or FOREVER.
        kept: The operations to include, in call order. The result refers to indices into it.
        event_count: An exclusive upper bound on the ranks.

    Returns:
        The fields `slot`, `order`, `returns`, `called` and `bits` of the key's SearchTables.
    """
    size = len(kept)
    columns = np.empty((4, size), "i")
    slot: Int32Array = memoryview(columns[0])
    order: Int32Array = memoryview(columns[1])
    returns: Int32Array = memoryview(columns[2])
    called: Int32Array = memoryview(columns[3])
    returning_at: Int32Array = new_column(event_count, "i", -1)
    free: Int32Array = new_column(size, "i")  # `free[open_count:bits]` are the unused slots.
    for op in range(size):
        if ret[kept[op]] != FOREVER:
            returning_at[ret[kept[op]]] = op

    # An operation takes a free slot when it is called, and releases the slot when it returns.
    step = call_count = 0
    open_count: int64 = 0
    bits: int64 = 0
    for rank in range(event_count):
        op = returning_at[rank]
        if op < 0:
            continue
        while call_count < size and call[kept[call_count]] < rank:
            slot[call_count] = free[open_count] if open_count < bits else bits
            if ret[kept[call_count]] != FOREVER:
                open_count += 1
            bits = max(bits, open_count)
            call_count += 1
        open_count -= 1
        returns[step] = op
        called[step] = call_count
        order[op] = step
        free[open_count] = slot[op]
        step += 1

    # Operations that never return cannot share slots.
    next_order = step
    for op in range(size):
        if ret[kept[op]] == FOREVER:
            slot[op] = bits
            order[op] = next_order
            bits += 1
            next_order += 1
    return columns[0], columns[1], columns[2, :step], columns[3, :step], bits


@cython.final
@cython.cclass
class StringTableBuilder:
    """Builds a compact state table for a key that holds a string with appends.

    A string is *distinguishable* if an operation can tell it from others (a get returned it, a
    compare-and-set expected it, or a failed one saw it), or if an append leads from it to a
    distinguishable string. All other strings share the single state MERGED.

    This loses nothing, because an operation's legality and resulting state depend only on the
    state. Comparisons are with distinguishable strings, which no merged string equals. A put,
    delete or compare-and-set produces the same string wherever it is legal. An append leads from a
    merged string to a merged string, or the first would be distinguishable.

    There are thus few more states than elements that were read, although a string could be any
    permutation of the appended values. Each distinguishable string is a prefix of a string in the
    history, so it is stored as a span of the buffer that concatenates those strings.
    """

    _rows: Int64Array  # of the OpClassTable
    _class_count: int64
    _chars: ReadOnlyBytes  # all strings of the history
    _offsets: Int64Array  # the start of each string in `_chars`
    # The IDs of the operation names.
    _get: int64
    _put: int64
    _append: int64
    _cas: int64
    _refused: int64
    _delete: int64

    _states: Any  # The StateArrays, with one more row than is allowed.
    _table: Int32Matrix
    _state_count: int64
    _begin: Int64Array  # by state, the start of its string in `_chars`
    _size: Int64Array  # by state, the length of its string
    _seen: Int32Array  # by class, the state that it returned, or ILLEGAL
    _expected: Int32Array  # by class, the state that it compared with, or ILLEGAL

    def __init__(self, classes: op_classes.OpClassTable, max_states: int64) -> None:
        """Prepare a table of at most `max_states` states. All objects must be strings."""
        self._rows = as_buffer(classes.rows)
        self._class_count = len(classes)
        self._chars = memoryview(classes.objects.packed_strings)
        self._offsets = as_buffer(classes.objects.string_offsets)
        self._get, self._put, self._append, self._cas, self._refused, self._delete = (
            classes.name_ids("get", "put", "append", "cas", "refused", "delete")
        )
        self._states = _allocate_states(max_states + 1, self._class_count)
        self._table = memoryview(self._states.next)
        self._begin = np.empty(max_states + 1, "q").data
        self._size = np.empty(max_states + 1, "q").data
        self._seen = new_column(self._class_count, "i", ILLEGAL)
        self._expected = new_column(self._class_count, "i", ILLEGAL)
        self._state_count = 0

    def build(self) -> StateArrays | None:
        """Return the table, or None if it has too many states."""
        self._add_state(0, 0)  # EMPTY
        self._add_state(0, -1)  # MERGED, which no string matches
        self._add_observed_strings()
        self._add_prefixes()
        if self._state_count == len(self._table):
            return None
        self._add_transitions()
        kinds, targets, table = self._states
        return StateArrays(kinds, targets, table[: self._state_count])

    @cython.cfunc
    def _add_observed_strings(self) -> None:
        """Add a state for each string that an operation returned or compared with."""
        for class_id in range(self._class_count):
            f = self._code(class_id, COL_F)
            arg = self._code(class_id, COL_ARG0)
            result = self._code(class_id, COL_RESULT0)
            if (f == self._get or f == self._refused) and self._code(
                class_id, COL_RESULT1
            ) == ABSENT:
                self._seen[class_id] = self._intern_value(result)
            # Null means the empty string, except as the argument of a failed compare-and-set.
            if f == self._cas or (f == self._refused and arg != NULL_CODE):
                self._expected[class_id] = self._intern_value(arg)

    @cython.cfunc
    def _add_prefixes(self) -> None:
        """Add the strings from which appends lead to known states, with those transitions."""
        appends: Int32Array = new_column(self._class_count, "i")
        append_count = 0
        for class_id in range(self._class_count):
            if self._code(class_id, COL_F) == self._append:
                appends[append_count] = class_id
                append_count += 1
        state = 0
        while state < self._state_count < len(self._table):
            for i in range(append_count):
                begin, size = self._string_span(self._code(appends[i], COL_ARG0))
                start = self._begin[state]
                rest = self._size[state] - size
                if rest >= 0 and self._bytes_equal(start + rest, begin, size):
                    prefix = self._intern_string(start, rest)
                    self._table[prefix, appends[i]] = state
            state += 1

    @cython.cfunc
    def _add_transitions(self) -> None:
        """Classify each operation, and fill in the transitions of all but the appends."""
        kinds: Int32Array = memoryview(self._states.kinds)
        targets: Int32Array = memoryview(self._states.target_states)
        for class_id in range(self._class_count):
            f = self._code(class_id, COL_F)
            arg0 = self._code(class_id, COL_ARG0)
            arg1 = self._code(class_id, COL_ARG1)
            kinds[class_id] = OBSERVER
            targets[class_id] = ILLEGAL
            if f == self._append:
                kinds[class_id] = UPDATE if self._string_span(arg0)[1] else OBSERVER
            elif f == self._put or f == self._delete or f == self._cas:
                if f == self._cas:
                    kinds[class_id] = OBSERVER if arg0 == arg1 else UPDATE
                    written = arg1
                else:
                    kinds[class_id] = BLIND
                    written = arg0 if f == self._put else NULL_CODE
                targets[class_id] = self._state_after_writing(written)
                for state in range(self._state_count):
                    is_legal: bool = kinds[class_id] == BLIND or state == self._expected[class_id]
                    self._table[state, class_id] = targets[class_id] if is_legal else ILLEGAL
            else:
                has_result: bool = self._code(class_id, COL_RESULT0) != ABSENT
                for state in range(self._state_count):
                    is_seen: bool = not has_result or state == self._seen[class_id]
                    is_legal = is_seen and state != self._expected[class_id]
                    self._table[state, class_id] = state if is_legal else ILLEGAL

    @cython.cfunc
    @cython.inline
    def _code(self, class_id: int64, column: int64) -> int64:
        return self._rows[CLASS_ROW_WIDTH * class_id + column]

    @cython.cfunc
    @cython.inline
    def _string_span(self, code: int64) -> tuple[int64, int64]:
        """Return the start in `_chars` and the length of the string with `code`."""
        index = ABSENT - 1 - code
        return self._offsets[index], self._offsets[index + 1] - 1 - self._offsets[index]

    @cython.cfunc
    @cython.inline
    def _bytes_equal(self, a: int64, b: int64, size: int64) -> bool:
        """Compare `size` bytes at two offsets, backward because strings differ near the end."""
        while size > 0 and self._chars[a + size - 1] == self._chars[b + size - 1]:
            size -= 1
        return size == 0

    @cython.cfunc
    def _find_state(self, begin: int64, size: int64) -> int64:
        """Return the state of the string of `size` bytes at `begin`, or MERGED if it has none."""
        for state in range(self._state_count):
            if self._size[state] == size and self._bytes_equal(self._begin[state], begin, size):
                return state
        return MERGED

    @cython.cfunc
    def _add_state(self, begin: int64, size: int64) -> int64:
        """Add and return a state whose transitions lead to MERGED, unless the table is full."""
        state = self._state_count
        if state == len(self._table):
            return MERGED  # `build` discards a full table.
        self._begin[state] = begin
        self._size[state] = size
        for class_id in range(self._class_count):
            self._table[state, class_id] = MERGED
        self._state_count += 1
        return state

    @cython.cfunc
    def _intern_string(self, begin: int64, size: int64) -> int64:
        """Return the state of the string of `size` bytes at `begin`, adding it if it is new."""
        state = self._find_state(begin, size)
        return self._add_state(begin, size) if state == MERGED else state

    @cython.cfunc
    def _intern_value(self, code: int64) -> int64:
        """Return the state of a string or null, adding it if it is new; ILLEGAL for other codes."""
        if code >= ABSENT:
            return EMPTY if code == NULL_CODE else ILLEGAL
        begin, size = self._string_span(code)
        return self._intern_string(begin, size)

    @cython.cfunc
    def _state_after_writing(self, code: int64) -> int64:
        """Return the state after a string or null is written; ILLEGAL for other codes."""
        if code >= ABSENT:
            return EMPTY if code == NULL_CODE else ILLEGAL
        begin, size = self._string_span(code)
        return self._find_state(begin, size)
