"""The inner loops of partition.py and register_values.py. See harness/base/kernels.py."""

from __future__ import annotations

from typing import Any

from weaklink.checker.linearizability.encode import op_classes, op_semantics, operations
from weaklink.checker.linearizability.encode.arrays import IntColumn, as_buffer, new_column
from weaklink.harness.history import integer_encoding
from weaklink.harness.history.op import FAIL, INFO, INVOKE, OK, OP_TYPES

try:
    import cython
except ImportError:
    from weaklink.harness.base import cython_fallback as cython  # type: ignore[no-redef]

if cython.compiled:
    from cython.cimports.weaklink.harness.base.c_types import (
        Int8Array,
        Int32Array,
        Int64Array,
        int64,
        mix_hash,
        uint64,
    )
else:
    from weaklink.harness.base.c_types import (
        Int8Array,
        Int32Array,
        Int64Array,
        int64,
        mix_hash,
        uint64,
    )

TYPE_INVOKE = cython.declare(int64, OP_TYPES.index(INVOKE))
TYPE_OK = cython.declare(int64, OP_TYPES.index(OK))
TYPE_FAIL = cython.declare(int64, OP_TYPES.index(FAIL))
TYPE_INFO = cython.declare(int64, OP_TYPES.index(INFO))
ABSENT = cython.declare(int64, integer_encoding.ABSENT)
NULL_CODE = cython.declare(int64, integer_encoding.NULL)
NAME_ID = cython.declare(int64, op_semantics.NAME_ID)
FAILURE_ID = cython.declare(int64, op_semantics.FAILURE_ID)
RESULT_MODE = cython.declare(int64, op_semantics.RESULT_MODE)
STRING_COUNT = cython.declare(int64, op_semantics.STRING_COUNT)
RESULT_IGNORED = cython.declare(int64, op_semantics.RESULT_IGNORED)
RESULT_ECHOES_ARG = cython.declare(int64, op_semantics.RESULT_ECHOES_ARG)
ARG_PREDICTS_RESULT = cython.declare(int64, op_semantics.ARG_PREDICTS_RESULT)
CLASS_ROW_WIDTH = cython.declare(int64, op_classes.CLASS_ROW_WIDTH)
COL_F = cython.declare(int64, op_classes.COL_F)
COL_ARG0 = cython.declare(int64, op_classes.COL_ARG0)
COL_ARG1 = cython.declare(int64, op_classes.COL_ARG1)
COL_RESULT0 = cython.declare(int64, op_classes.COL_RESULT0)
COL_RESULT1 = cython.declare(int64, op_classes.COL_RESULT1)
COL_PROCESS = cython.declare(int64, op_classes.COL_PROCESS)
COL_KEY = cython.declare(int64, op_classes.COL_KEY)
FOREVER = cython.declare(int64, operations.FOREVER)
READ = cython.declare(int64, operations.READ)
WRITE = cython.declare(int64, operations.WRITE)
CAS = cython.declare(int64, operations.CAS)
IMPOSSIBLE_FAILURE = cython.declare(int64, operations.IMPOSSIBLE_FAILURE)
FAILED_CAS = cython.declare(int64, operations.FAILED_CAS)
NO_OP = cython.declare(int64, operations.NO_OP)


@cython.final
@cython.cclass
class RowTable:
    """A growing hash set of fixed-width integer rows, which are numbered in insertion order.

    Attributes:
        count: The number of rows.
        candidate: The row that `intern_candidate` looks up.
        rows: The concatenated rows, followed by unused space.
    """

    count = cython.declare(int64, visibility="readonly")
    candidate: Int64Array
    rows: Int64Array
    _storage: Any  # the array behind `rows`
    _slots: Int32Array  # Row IDs or -1. The length is a power of two, and at most half are used.

    def __init__(self, width: int) -> None:
        self.count = 0
        self.candidate = new_column(width)
        self.rows = self._storage = new_column(8 * width)
        self._slots = new_column(16, "i", -1)

    @cython.cfunc
    def to_column(self) -> IntColumn:
        """Return a copy of the concatenated rows."""
        return self._storage[: self.count * len(self.candidate)]

    @cython.cfunc
    def intern_code(self, code: int64) -> int64:
        """Return the ID of a row of width 1, adding the row if it is new."""
        self.candidate[0] = code
        return self.intern_candidate()

    @cython.cfunc
    def intern_candidate(self) -> int64:
        """Return the ID of the row in `candidate`, adding the row if it is new."""
        width = len(self.candidate)
        if 2 * self.count == len(self._slots):
            self._grow()
        slot = self._first_slot(self.candidate, 0)
        while self._slots[slot] >= 0:
            offset = self._slots[slot] * width
            i = 0
            while i < width and self.rows[offset + i] == self.candidate[i]:
                i += 1
            if i == width:
                return self._slots[slot]
            slot = (slot + 1) & (len(self._slots) - 1)
        for i in range(width):
            self.rows[self.count * width + i] = self.candidate[i]
        self._slots[slot] = self.count
        self.count += 1
        return self.count - 1

    @cython.cfunc
    @cython.inline
    def _first_slot(self, rows: Int64Array, offset: int64) -> int64:
        """Return the slot at which probing starts for the row at `offset` in `rows`."""
        row_hash: uint64 = 0
        for i in range(len(self.candidate)):
            row_hash = mix_hash(row_hash, rows[offset + i])
        return mix_hash(row_hash, 0) & (len(self._slots) - 1)

    @cython.cfunc
    def _grow(self) -> None:
        self.rows = self._storage = self._storage * 2
        self._slots = new_column(2 * len(self._slots), "i", -1)
        for row_id in range(self.count):
            slot = self._first_slot(self.rows, row_id * len(self.candidate))
            while self._slots[slot] >= 0:
                slot = (slot + 1) & (len(self._slots) - 1)
            self._slots[slot] = row_id


@cython.final
@cython.cclass
class EventPartitioner:
    """Splits a history into the operations of each key. Call `classify`, then `assign_ranks`.

    Keys and classes are numbered by first appearance.

    Attributes:
        invoked_count: The number of invocations.
        ok_count: The number of ok completions.
        needs_validation: Whether some operation may be malformed.
    """

    invoked_count = cython.declare(int64, visibility="readonly")
    ok_count = cython.declare(int64, visibility="readonly")
    needs_validation = cython.declare(bool, visibility="readonly")

    _lines: Any
    _types: Int8Array
    _partner: Int64Array
    _classes: RowTable
    _keys: RowTable
    _class_by_line: Int32Array  # for each invocation, or -1 if it definitely had no effect
    _key_by_class: Int32Array
    _local_ids: Int32Array  # by class, its index among the classes of its key
    _class_counts: Int32Array  # by key
    _op_counts: Int32Array  # by key

    def __init__(self, lines: integer_encoding.EventColumns) -> None:
        """Prepare to split the integer-encoded events `lines`."""
        types = as_buffer(lines.type, "b")
        self._lines = lines
        self._types = types
        self._partner = as_buffer(lines.partner)
        self._classes = RowTable(CLASS_ROW_WIDTH)
        self._keys = RowTable(1)
        self._class_by_line = new_column(len(types), "i", -1)
        max_ops = types.tobytes().count(TYPE_INVOKE)
        self._key_by_class = new_column(max_ops, "i")
        self._local_ids = new_column(max_ops, "i")
        self._class_counts = new_column(max_ops, "i")
        self._op_counts = new_column(max_ops, "i")
        self.invoked_count = max_ops
        self.ok_count = 0
        self.needs_validation = False

    def classify(self, semantics: op_semantics.OpSemantics) -> IntColumn:
        """Group the operations by key and into classes, and return the code of each key.

        Operations are in the same class if they have the same key, function, argument and result.
        """
        lines = self._lines
        f_of: Int32Array = as_buffer(lines.f, "i")
        error_of: Int32Array = as_buffer(lines.error, "i")
        process_of: Int64Array = as_buffer(lines.process)
        key_of: Int64Array = as_buffer(lines.key)
        value0: Int64Array = as_buffer(lines.value_a)
        value1: Int64Array = as_buffer(lines.value_b)
        observed0: Int64Array = as_buffer(lines.observed_a)
        observed1: Int64Array = as_buffer(lines.observed_b)
        op_info: Int64Array = as_buffer(semantics.op_info)
        error_info: Int64Array = as_buffer(semantics.error_info)
        cas_id: int64 = semantics.cas_id
        takes_process: int64 = semantics.takes_process
        is_split: int64 = semantics.is_split
        row: Int64Array = self._classes.candidate

        for invocation in range(len(self._types)):
            if self._types[invocation] != TYPE_INVOKE:
                continue
            completion = self._partner[invocation]
            info = 4 * f_of[invocation]
            outcome = self._types[completion] if completion >= 0 else TYPE_INFO
            f = op_info[info + NAME_ID]
            arg0 = value0[invocation]
            arg1 = value1[invocation]
            key = key_of[invocation]
            result_mode = op_info[info + RESULT_MODE]
            string_count = op_info[info + STRING_COUNT]
            result0 = result1 = ABSENT
            if f < 0 or (f == cas_id and arg1 == ABSENT):
                self.needs_validation = True
                continue

            if outcome == TYPE_OK:
                self.ok_count += 1
                result0 = value0[completion]
                result1 = value1[completion]
                if result_mode == RESULT_IGNORED:
                    result0 = NULL_CODE
                    result1 = ABSENT
            elif outcome == TYPE_FAIL:
                f = op_info[info + FAILURE_ID]
                result0 = observed0[completion]
                result1 = observed1[completion]
                # Each error has two flags: without and with an observed value.
                error_index: int64 = 2 * error_of[completion] + (0 if result0 == ABSENT else 1)
                if f < 0 or not error_info[error_index]:
                    continue
            if completion >= 0 and key_of[completion] != key and key_of[completion] != ABSENT:
                self.needs_validation = True

            row[COL_F] = f
            row[COL_ARG0] = arg0
            row[COL_ARG1] = arg1
            row[COL_RESULT0] = result0
            row[COL_RESULT1] = result1
            row[COL_PROCESS] = process_of[invocation] if takes_process else ABSENT
            row[COL_KEY] = key
            new_id = self._classes.count
            class_id = self._classes.intern_candidate()
            if class_id == new_id:
                if outcome != TYPE_FAIL and _looks_malformed(
                    result_mode, string_count, arg0, arg1, result0, result1
                ):
                    self.needs_validation = True
                key_id = self._keys.intern_code(key if is_split else ABSENT)
                self._key_by_class[class_id] = key_id
                self._local_ids[class_id] = self._class_counts[key_id]
                self._class_counts[key_id] += 1
            self._class_by_line[invocation] = class_id
            self._op_counts[self._key_by_class[class_id]] += 1
        return self._keys.to_column()

    def assign_ranks(self, order: list[int]) -> tuple[IntColumn, ...]:
        """Return the fields of the PartitionedColumns, with the rank of each call and return.

        A rank is the position of an event among the events of the same key. `order` is as in
        `partition_by_key`.
        """
        key_count = self._keys.count
        by_key = new_column(key_count), new_column(key_count + 1), new_column(key_count + 1)
        event_counts: Int64Array = by_key[0]
        op_starts: Int64Array = by_key[1]
        class_starts: Int64Array = by_key[2]
        next_op: Int64Array = new_column(key_count)
        for key_id in range(key_count):
            next_op[key_id] = op_starts[key_id]
            op_starts[key_id + 1] = op_starts[key_id] + self._op_counts[key_id]
            class_starts[key_id + 1] = class_starts[key_id] + self._class_counts[key_id]

        size = op_starts[key_count]
        by_op = (
            new_column(size),
            new_column(size, "q", FOREVER),
            new_column(size, "i"),
            new_column(size),
        )
        call: Int64Array = by_op[0]
        ret: Int64Array = by_op[1]
        class_ids: Int32Array = by_op[2]
        op_ids: Int64Array = by_op[3]

        op_by_line: Int32Array = new_column(len(self._types), "i")
        # At position `moved[m]`, the event `replacement[m]` is visited instead.
        moved: Int64Array = as_buffer(sorted(order))
        replacement: Int64Array = as_buffer(order)
        m = 0
        for position in range(len(self._types)):
            line: int64 = position
            if m < len(moved) and position == moved[m]:
                line = replacement[m]
                m += 1
            invocation = line if self._types[line] == TYPE_INVOKE else self._partner[line]
            class_id = -1 if self._types[line] == TYPE_INFO else self._class_by_line[invocation]
            if class_id < 0:
                continue
            key_id = self._key_by_class[class_id]
            if invocation == line:
                op = next_op[key_id]
                op_by_line[invocation] = op
                next_op[key_id] = op + 1
                call[op] = event_counts[key_id]
                class_ids[op] = self._local_ids[class_id]
                op_ids[op] = invocation
            else:
                ret[op_by_line[invocation]] = event_counts[key_id]
            event_counts[key_id] += 1
        return (*by_key, *by_op, self._sort_classes_by_key(class_starts))

    @cython.cfunc
    def _sort_classes_by_key(self, class_starts: Int64Array) -> IntColumn:
        """Return the rows of all classes, where those of key k start at row `class_starts[k]`."""
        column = new_column(CLASS_ROW_WIDTH * self._classes.count)
        rows: Int64Array = column
        for c in range(self._classes.count):
            offset = CLASS_ROW_WIDTH * (class_starts[self._key_by_class[c]] + self._local_ids[c])
            for i in range(CLASS_ROW_WIDTH):
                rows[offset + i] = self._classes.rows[CLASS_ROW_WIDTH * c + i]
        return column


@cython.cfunc
def _looks_malformed(
    result_mode: int64,
    string_count: int64,
    arg0: int64,
    arg1: int64,
    result0: int64,
    result1: int64,
) -> bool:
    """Return whether an operation may be malformed, based on its integer codes.

    This is a quick test that decides whether full validation is needed. An operation is suspect if
    its argument is not the expected number of strings. It is also suspect if its result should
    repeat its argument but differs.

    Args:
        result_mode: How the model relates the result to the argument.
        string_count: The number of strings that the argument must consist of, or 0 for any
            argument.
        arg0: The code of the argument, or of its first item if it is a pair.
        arg1: The code of the argument's second item, or ABSENT if it is not a pair.
        result0: Like `arg0`, for the result.
        result1: Like `arg1`, for the result.
    """
    if string_count > 0 and (
        arg0 >= ABSENT or (arg1 >= ABSENT if string_count == 2 else arg1 != ABSENT)
    ):
        return True
    if result0 == ABSENT or result_mode < RESULT_ECHOES_ARG:
        return False
    if result_mode == ARG_PREDICTS_RESULT and arg1 == NULL_CODE:
        return True  # A read invoked with [key, null].
    is_null: bool = (
        (arg0 == NULL_CODE and arg1 == ABSENT)
        if result_mode == ARG_PREDICTS_RESULT
        else (result0 == NULL_CODE and result1 == ABSENT)
    )
    return not is_null and (arg0 != result0 or arg1 != result1)


def assign_value_ids(
    rows: Int64Array,
    name_ids: Any,
    initial_code: int64,
    kind: Int64Array,
    old: Int64Array,
    new: Int64Array,
) -> tuple[int, int]:
    """Assign IDs to a register's values, and classify each distinct operation in `rows`.

    Fills in `kind` (READ, WRITE, CAS and so on), `old` (the ID of the value read or compared with)
    and `new` (the ID of the value written). `name_ids` has the indices of REGISTER_OP_NAMES, and
    `initial_code` is the code of the initial value.

    Returns:
        The number of values, and the number of initial or written values. Both are 0 if a value
            that is read or written is a two-element list, because it has two codes there, but only
            one in a compare-and-set.
    """
    write_id: int64 = name_ids[0]
    cas_id: int64 = name_ids[1]
    failed_id: int64 = name_ids[2]
    values: RowTable = RowTable(1)
    values.intern_code(initial_code)
    for class_id in range(len(kind)):
        offset = CLASS_ROW_WIDTH * class_id
        f = rows[offset + COL_F]
        new[class_id] = -1
        if f == write_id and rows[offset + COL_ARG1] != ABSENT:
            return 0, 0
        if f == write_id or f == cas_id:
            new[class_id] = values.intern_code(
                rows[offset + (COL_ARG0 if f == write_id else COL_ARG1)]
            )

    written_count = values.count
    for class_id in range(len(kind)):
        offset = CLASS_ROW_WIDTH * class_id
        f = rows[offset + COL_F]
        seen = rows[offset + COL_RESULT0]
        old[class_id] = -1
        if f == write_id:
            kind[class_id] = WRITE
            seen = ABSENT
        elif f == cas_id:
            kind[class_id] = CAS
            seen = rows[offset + COL_ARG0]
        elif seen == ABSENT:
            kind[class_id] = FAILED_CAS if f == failed_id else NO_OP
            seen = rows[offset + COL_ARG0] if f == failed_id else ABSENT
        elif rows[offset + COL_RESULT1] != ABSENT:
            return 0, 0
        else:
            kind[class_id] = (
                IMPOSSIBLE_FAILURE if f == failed_id and seen == rows[offset + COL_ARG0] else READ
            )
        if seen != ABSENT:
            old[class_id] = values.intern_code(seen)
    return values.count, written_count


def expand_classes_to_ops(
    class_ids: Int32Array,
    class_kind: Int64Array,
    class_old: Int64Array,
    class_new: Int64Array,
    kind: Int64Array,
    old: Int64Array,
    new: Int64Array,
    is_written: Int8Array,
) -> int:
    """Fill the output arrays `kind`, `old` and `new`, with one entry per operation.

    Identical register operations form a class, and `class_ids[i]` is the class of operation i. Each
    operation copies its type from `class_kind`, the ID of the value that it read from `class_old`,
    and the ID of the value that it wrote from `class_new`. `is_written` has a flag for each value
    that is written, and initially only that of the initial value is set.

    Returns the number of failed compare-and-sets (FAILED_CAS), or -1 if a value is written twice.
    """
    failed_cas_count: int64 = 0
    for i in range(len(class_ids)):
        class_id = class_ids[i]
        kind[i] = class_kind[class_id]
        old[i] = class_old[class_id]
        new[i] = class_new[class_id]
        if class_kind[class_id] == FAILED_CAS:
            failed_cas_count += 1
        if class_new[class_id] >= 0:
            if is_written[class_new[class_id]]:
                return -1
            is_written[class_new[class_id]] = True
    return failed_cas_count
