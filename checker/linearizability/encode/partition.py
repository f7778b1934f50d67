"""Partition the integer-encoded lines of a history into the operations of each key.

The kernel `classify_events` assigns a class and a key to each operation. The kernel `assign_ranks`
then assigns a rank to each event.
"""

from __future__ import annotations

from collections.abc import Sequence
from typing import NamedTuple, overload

from weaklink.checker.linearizability.encode.arrays import (
    IntColumn,
    KernelBackend,
    RowTable,
    as_array,
    as_list,
    clear_slots,
    intern_row,
)
from weaklink.checker.linearizability.encode.op_classes import (
    CLASS_ROW_WIDTH,
    InternedObjects,
    OpClassTable,
)
from weaklink.checker.linearizability.encode.operations import FOREVER, OperationTable
from weaklink.harness.history.integer_encoding import ABSENT, COLUMN_TYPECODES, NULL, EventColumns
from weaklink.harness.history.op import FAIL, INFO, INVOKE, OK, OP_TYPES

EVENT_COST_US = 3  # Per line, in plain Python.
TYPE_INVOKE, TYPE_OK, TYPE_FAIL, TYPE_INFO = (OP_TYPES.index(it) for it in (INVOKE, OK, FAIL, INFO))

# Result modes: how an operation's result relates to its argument. See `Model.echo_ops` and
# `Model.ignored_result_ops`.
RESULT_IGNORED = 0  # The result carries no information.
RESULT_ANY = 1  # The result may be anything.
RESULT_ECHOES_ARG = 2  # The result is the argument, or null.
ARG_PREDICTS_RESULT = 3  # The argument is the result, or null.

NAME_ID, FAILURE_ID, RESULT_MODE, STRING_COUNT = range(4)


class OpSemantics(NamedTuple):
    """How a model interprets the lines of a history, in a form that kernels can read.

    Attributes:
        op_info: Four integers for each f in the history. NAME_ID is the index of the model's name
            for it, or -1 if there is none. FAILURE_ID is the index of its name if it fails, or -1
            if a failure carries no information. RESULT_MODE is one of the modes above. STRING_COUNT
            is the number of strings that it takes, or 0 for any argument.
        error_info: Two flags for each error: whether a failure with this error is informative
            without an observed value, and with one.
        cas_id: The index of the name "cas", or -2.
        takes_process: 1 if the process is part of an operation's class.
        is_split: 1 if the history is partitioned by key.
    """

    op_info: IntColumn
    error_info: IntColumn
    cas_id: int
    takes_process: int
    is_split: int


class OpClassification(NamedTuple):
    """The output of `classify_events`. Keys and classes are numbered by first appearance.

    Attributes:
        classes: The row of each class.
        keys: The code of each key.
        class_by_line: The class of each invocation, or -1 if it definitely had no effect.
        key_by_class: The key of each class.
        local_class_ids: The index of each class among the classes of its key.
        class_counts: The number of classes of each key.
        op_counts: The number of operations of each key.
    """

    classes: RowTable
    keys: RowTable
    class_by_line: IntColumn
    key_by_class: IntColumn
    local_class_ids: IntColumn
    class_counts: IntColumn
    op_counts: IntColumn


class PartitionedColumns(NamedTuple):
    """The OperationTable columns and class `rows` of all keys, concatenated key by key.

    `event_counts` has the number of events of each key. `op_starts` and `class_starts` have the
    offsets of each key's operations and classes, followed by the end offset of the last key.
    """

    event_counts: IntColumn
    op_starts: IntColumn
    class_starts: IntColumn
    call: IntColumn
    ret: IntColumn
    class_ids: IntColumn
    op_ids: IntColumn
    rows: IntColumn


class OperationsByKey(Sequence[OperationTable]):
    """The operation table of each key, created on demand. `classes` covers all keys."""

    def __init__(
        self, columns: PartitionedColumns, names: Sequence[str], objects: InternedObjects
    ) -> None:
        """Wrap the integer-encoded operations of all keys, to be split into tables on demand.

        The codes in `columns` refer to the operation names in `names` and the values in `objects`.
        """
        self.columns, self.classes = columns, OpClassTable(names, columns.rows, objects)
        self.op_starts = as_list(columns.op_starts)
        self._cache: dict[int, OperationTable] = {}

    def as_arrays(self) -> PartitionedColumns:
        """Return the operation columns of all keys (calls, returns, IDs) as NumPy arrays."""
        if not isinstance(self.columns.call, list):
            return self.columns
        arrays = PartitionedColumns(*[as_array(column, "int64") for column in self.columns])
        return arrays._replace(class_ids=as_array(self.columns.class_ids, "int32"))

    def __len__(self) -> int:
        return len(self.op_starts) - 1

    @overload
    def __getitem__(self, index: int) -> OperationTable: ...
    @overload
    def __getitem__(self, index: slice) -> list[OperationTable]: ...
    def __getitem__(self, index: int | slice) -> OperationTable | list[OperationTable]:
        if isinstance(index, slice):
            return [self[key] for key in range(len(self))[index]]
        key = range(len(self))[index]
        if key not in self._cache:
            event_counts, _, class_starts, call, ret, class_ids, op_ids, rows = self.columns
            key_rows = rows[
                CLASS_ROW_WIDTH * class_starts[key] : CLASS_ROW_WIDTH * class_starts[key + 1]
            ]
            class_table = OpClassTable(self.classes.names, key_rows, self.classes.objects)
            span = slice(self.op_starts[key], self.op_starts[key + 1])
            columns = call[span], ret[span], class_ids[span], op_ids[span]
            self._cache[key] = OperationTable(
                *columns, class_table, event_count=int(event_counts[key])
            )
        return self._cache[key]


class PartitionResult(NamedTuple):
    """The result of `partition_by_key`.

    Attributes:
        columns: The operations of all keys.
        key_codes: The integer code of each key.
        op_count: The number of invocations.
        ok_count: The number of ok completions.
        needs_validation: Whether some operation may be malformed.
    """

    columns: PartitionedColumns
    key_codes: list[int]
    op_count: int
    ok_count: int
    needs_validation: bool


def partition_by_key(
    lines: EventColumns, semantics: OpSemantics, order: list[int]
) -> PartitionResult:
    """Split an integer-encoded history into the operations of each key.

    Args:
        lines: The history's events.
        semantics: How the model treats each operation name and error.
        order: The positions of any events that must be reordered, listed in the desired order.
            These events swap places among themselves. All other events stay in history order.
    """
    size, max_ops = len(lines.type), bytes(lines.type).count(TYPE_INVOKE)
    backend = KernelBackend(classify_events, EVENT_COST_US * size)
    lines = EventColumns(*map(backend.convert, lines, COLUMN_TYPECODES))
    semantics = semantics._replace(
        op_info=backend.convert(semantics.op_info), error_info=backend.convert(semantics.error_info)
    )
    tables = backend.new_row_table(max_ops, CLASS_ROW_WIDTH), backend.new_row_table(max_ops, 1)
    classified = OpClassification(
        *tables, *[backend.empty(n, "int32") for n in (size, max_ops, max_ops, max_ops, max_ops)]
    )
    n_invoked, n_ok, n_ops, n_classes, n_keys, needs_validation = backend.run(
        classify_events, lines, semantics, classified
    )
    event_counts, op_starts, class_starts, call, ret, op_ids = map(
        backend.empty, (n_keys, n_keys + 1, n_keys + 1, n_ops, n_ops, n_ops)
    )
    rows = (
        backend.empty(CLASS_ROW_WIDTH * n_classes)
        if n_keys > 1
        else classified.classes.rows[: CLASS_ROW_WIDTH * n_classes]
    )
    columns = PartitionedColumns(
        event_counts,
        op_starts,
        class_starts,
        call,
        ret,
        backend.empty(n_ops, "int32"),
        op_ids,
        rows,
    )
    moved, op_by_line = backend.convert([*sorted(order), size]), backend.empty(size, "int32")
    backend.run(assign_ranks, lines, moved, backend.convert(order), classified, op_by_line, columns)
    return PartitionResult(
        columns, as_list(classified.keys.rows[:n_keys]), n_invoked, n_ok, bool(needs_validation)
    )


def classify_events(
    lines: EventColumns, semantics: OpSemantics, classified: OpClassification
) -> tuple[int, ...]:
    """Group a history's operations by key, and identical operations into classes.

    Operations are in the same class if they have the same key, function, argument and result.

    Args:
        lines: The history's integer-encoded events.
        semantics: How the model treats each operation name and error.
        classified: The output arrays, which receive the class and key IDs.

    Returns:
        Six integers. The first five count the invocations, ok completions, operations to check,
            classes and keys. The last is 1 if some operation may be malformed, and otherwise 0.
    """
    types, f_of, error_of, process_of, key_of, value0, value1, observed0, observed1, partner = lines
    op_info, error_info, cas_id, takes_process, is_split = semantics
    _, _, class_by_line, key_by_class, local_ids, class_counts, op_counts = classified
    (class_lookup, rows, slots), (key_lookup, key_codes, key_slots) = (
        classified.classes,
        classified.keys,
    )
    clear_slots(slots)
    clear_slots(key_slots)
    n_invoked = n_ok = n_ops = n_classes = n_keys = k = needs_validation = 0
    for i in range(len(types)):
        if types[i] != TYPE_INVOKE:
            continue
        n_invoked += 1
        class_by_line[i] = -1
        j, info = partner[i], 4 * f_of[i]
        outcome = types[j] if j >= 0 else TYPE_INFO
        f, arg0, arg1, key = op_info[info + NAME_ID], value0[i], value1[i], key_of[i]
        result0 = result1 = ABSENT
        if f < 0 or (f == cas_id and arg1 == ABSENT):
            needs_validation = 1
            continue
        if outcome == TYPE_OK:
            n_ok += 1
            result0, result1 = value0[j], value1[j]
            if op_info[info + RESULT_MODE] == RESULT_IGNORED:
                result0, result1 = NULL, ABSENT
        elif outcome == TYPE_FAIL:
            f, result0, result1 = op_info[info + FAILURE_ID], observed0[j], observed1[j]
            if f < 0 or not error_info[2 * error_of[j] + (result0 != ABSENT)]:
                continue
        if j >= 0 and key_of[j] != key and key_of[j] != ABSENT:
            needs_validation = 1
        row = f, arg0, arg1, result0, result1, process_of[i] if takes_process else ABSENT, key
        class_id = class_by_line[i] = intern_row(row, n_classes, class_lookup, rows, slots)
        if class_id == n_classes:
            n_classes += 1
            if outcome != TYPE_FAIL and _looks_malformed(
                op_info[info + RESULT_MODE],
                op_info[info + STRING_COUNT],
                arg0,
                arg1,
                result0,
                result1,
            ):
                needs_validation = 1
            if n_keys == 0 or (is_split and key != key_codes[k]):
                k = intern_row(
                    (key if is_split else ABSENT,), n_keys, key_lookup, key_codes, key_slots
                )
            if k == n_keys:
                n_keys += 1
                class_counts[k] = op_counts[k] = 0
            key_by_class[class_id], local_ids[class_id] = k, class_counts[k]
            class_counts[k] += 1
        op_counts[key_by_class[class_id]] += 1
        n_ops += 1
    return n_invoked, n_ok, n_ops, n_classes, n_keys, needs_validation


def _looks_malformed(
    result_mode: int, string_count: int, arg0: int, arg1: int, result0: int, result1: int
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
    if result_mode == ARG_PREDICTS_RESULT and arg1 == NULL:
        return True  # A read invoked with [key, null].
    is_null = (
        (arg0 == NULL and arg1 == ABSENT)
        if result_mode == ARG_PREDICTS_RESULT
        else (result0 == NULL and result1 == ABSENT)
    )
    return not is_null and (arg0 != result0 or arg1 != result1)


def assign_ranks(
    lines: EventColumns,
    moved: IntColumn,
    order: IntColumn,
    classified: OpClassification,
    op_by_line: IntColumn,
    out: PartitionedColumns,
) -> None:
    """Fill `out` with each key's operations and the ranks of their calls and returns.

    A rank is the position of an event among the events of the same key.

    Args:
        lines: The history's integer-encoded events.
        moved: The ascending positions at which another event is visited instead of the one in the
            history. The last entry is a sentinel past the last event.
        order: For each position in `moved`, the position of the event to visit instead.
        classified: The key and class of each operation, from `classify_events`.
        op_by_line: Scratch space with one entry per event.
        out: The preallocated output columns.
    """
    types, partner, table = lines.type, lines.partner, classified.classes.rows
    _, _, class_by_line, key_by_class, local_ids, class_counts, op_counts = classified
    event_counts, op_starts, class_starts, call, ret, class_ids, op_ids, rows = out
    op_starts[0] = class_starts[0] = 0
    for k in range(len(event_counts)):
        op_starts[k + 1], class_starts[k + 1] = (
            op_starts[k] + op_counts[k],
            class_starts[k] + class_counts[k],
        )
        event_counts[k] = op_counts[k] = 0  # Both are recounted below.
    m = 0
    for line in range(len(types)):
        if line == moved[m]:
            line = order[m]
            m += 1
        i = line if types[line] == TYPE_INVOKE else partner[line]
        class_id = -1 if types[line] == TYPE_INFO else class_by_line[i]
        if class_id < 0:
            continue
        k = key_by_class[class_id]
        if i == line:
            row = op_by_line[i] = op_starts[k] + op_counts[k]
            op_counts[k] += 1
            call[row], ret[row], class_ids[row], op_ids[row] = (
                event_counts[k],
                FOREVER,
                local_ids[class_id],
                i,
            )
        else:
            ret[op_by_line[i]] = event_counts[k]
        event_counts[k] += 1
    if len(event_counts) > 1:  # With one key, `rows` already holds the table's rows.
        for class_id in range(class_starts[len(event_counts)]):
            offset = CLASS_ROW_WIDTH * (class_starts[key_by_class[class_id]] + local_ids[class_id])
            for column in range(CLASS_ROW_WIDTH):
                rows[offset + column] = table[CLASS_ROW_WIDTH * class_id + column]
