"""Encode the operations of a register with small integer IDs in place of values."""

from __future__ import annotations

from collections.abc import Sequence
from typing import NamedTuple

from msgspec import Struct

from weaklink.checker.linearizability.encode.arrays import (
    IntColumn,
    KernelBackend,
    RowTable,
    clear_slots,
    intern_row,
)
from weaklink.checker.linearizability.encode.op_classes import (
    CLASS_ROW_WIDTH,
    COL_ARG0,
    COL_ARG1,
    COL_F,
    COL_RESULT0,
    COL_RESULT1,
    OpClassTable,
    build_class_table,
)
from weaklink.checker.linearizability.encode.operations import (
    CAS,
    FAILED_CAS,
    IMPOSSIBLE_FAILURE,
    NO_OP,
    READ,
    WRITE,
    Operation,
    OperationTable,
    as_op_table,
)
from weaklink.checker.models.base import Model, strict_key
from weaklink.checker.models.register import is_pair
from weaklink.harness.history.integer_encoding import ABSENT

INITIAL_VALUE_ID = 0
REGISTER_OP_NAMES = ("write", "cas", "refused")
CLASS_COST_US = 2  # Per operation class, in plain Python.


class RegisterClassInfo(Struct, frozen=True):
    """The kind and value IDs of each operation class of a register.

    Attributes:
        kind: READ, WRITE or CAS; IMPOSSIBLE_FAILURE for a failed compare-and-set that observed its
            expected value; FAILED_CAS for one without an observed value; or NO_OP for an operation
            that carries no information.
        old: The ID of the value that was read or compared with, or -1.
        new: The ID of the value that was written, or -1.
        value_count: The number of value IDs.
        written_count: IDs below this belong to the initial value and the written values.
    """

    kind: IntColumn
    old: IntColumn
    new: IntColumn
    value_count: int
    written_count: int


class RegisterColumns(NamedTuple):
    """Per-operation columns: ranks, and `kind`, `old` and `new` as in RegisterClassInfo."""

    call: IntColumn
    ret: IntColumn
    kind: IntColumn
    old: IntColumn
    new: IntColumn


class UniqueValueRegister(Struct, frozen=True):
    """The operations of a register to which no value is written twice.

    `call`, `ret`, `kind`, `old` and `new` are as in RegisterColumns. The ranks are distinct and
    have few gaps; `ranks` maps them back to the ranks in `ops`. `value_count` is the number of
    value IDs, and `has_failed_cas` is whether any operation has the kind FAILED_CAS.
    """

    model: Model
    ops: OperationTable
    call: IntColumn
    ret: IntColumn
    kind: IntColumn
    old: IntColumn
    new: IntColumn
    ranks: Sequence[int]
    value_count: int
    has_failed_cas: bool


def encode_unique_register(model: Model, ops: Sequence[Operation]) -> UniqueValueRegister | None:
    """Encode a register's operations with integer value IDs; None if a value is written twice."""
    ops = as_op_table(ops)
    info = get_class_info(model, ops)
    backend = KernelBackend(expand_classes_to_ops, len(ops.classes))
    class_columns = [backend.convert(column) for column in (info.kind, info.old, info.new)]
    kind, old, new = (backend.empty(len(ops)) for _ in range(3))
    class_ids, is_written = (
        backend.convert(ops.columns[2], "int32"),
        backend.empty(info.written_count),
    )
    failed_cas_count = backend.run(
        expand_classes_to_ops, class_ids, *class_columns, kind, old, new, is_written
    )
    if failed_cas_count < 0:
        return None
    call, ret, ranks = ops.dense_ranks()
    return UniqueValueRegister(
        model, ops, call, ret, kind, old, new, ranks, info.value_count, failed_cas_count > 0
    )


def get_class_info(model: Model, ops: OperationTable) -> RegisterClassInfo:
    """Describe each distinct register operation by its type and the IDs of its values.

    The type is READ, WRITE, CAS and so on. The values are the one that it reads or compares with,
    and the one that it writes. The result is cached on `ops`.
    """
    initial, classes = model.initial()[0], ops.classes
    if ops.register_cache is None or ops.register_cache[0] != strict_key(initial):
        is_coded = isinstance(classes, OpClassTable) and not is_pair(initial)
        info = _build_class_info(initial, classes) if is_coded else None  # type: ignore[arg-type]
        ops.register_cache = (
            strict_key(initial),
            info or _build_class_info(initial, build_class_table(classes)),
        )
    return ops.register_cache[1]  # type: ignore[no-any-return]


def _build_class_info(initial: object, classes: OpClassTable) -> RegisterClassInfo | None:
    """Compute the type (read, write, cas) and value IDs of each register operation.

    `classes` is the table of distinct operations, and `initial` is the register's initial value.
    Returns None if a value that is read or written is a two-element list, because the table cannot
    identify such a value by a single code.
    """
    size = len(classes)
    backend = KernelBackend(assign_value_ids, CLASS_COST_US * size)
    kind, old, new = (backend.empty(size) for _ in range(3))
    rows, table = backend.convert(classes.rows), backend.new_row_table(2 * size + 1, 1)
    name_ids, initial_code = classes.name_ids(*REGISTER_OP_NAMES), classes.encode_value(initial)
    count, written_count = backend.run(
        assign_value_ids, rows, name_ids, initial_code, table, kind, old, new
    )
    return RegisterClassInfo(kind, old, new, count, written_count) if written_count else None


def assign_value_ids(
    rows: IntColumn,
    name_ids: tuple[int, ...],
    initial_code: int,
    table: RowTable,
    kind: IntColumn,
    old: IntColumn,
    new: IntColumn,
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
    write_id, cas_id, failed_id = name_ids[0], name_ids[1], name_ids[2]
    lookup, codes, slots = table
    clear_slots(slots)
    count = 1 + intern_row((initial_code,), 0, lookup, codes, slots)
    for c in range(len(rows) // CLASS_ROW_WIDTH):
        offset = CLASS_ROW_WIDTH * c
        f, new[c] = rows[offset + COL_F], -1
        if f == write_id and rows[offset + COL_ARG1] != ABSENT:
            return 0, 0
        if f == write_id or f == cas_id:
            new[c] = intern_row(
                (rows[offset + (COL_ARG0 if f == write_id else COL_ARG1)],),
                count,
                lookup,
                codes,
                slots,
            )
            count += new[c] == count
    written_count = count
    for c in range(len(rows) // CLASS_ROW_WIDTH):
        offset = CLASS_ROW_WIDTH * c
        f, seen, old[c] = rows[offset + COL_F], rows[offset + COL_RESULT0], -1
        if f == write_id:
            kind[c], seen = WRITE, ABSENT
        elif f == cas_id:
            kind[c], seen = CAS, rows[offset + COL_ARG0]
        elif seen == ABSENT:
            kind[c], seen = (
                (FAILED_CAS, rows[offset + COL_ARG0]) if f == failed_id else (NO_OP, ABSENT)
            )
        elif rows[offset + COL_RESULT1] != ABSENT:
            return 0, 0
        else:
            kind[c] = (
                IMPOSSIBLE_FAILURE if f == failed_id and seen == rows[offset + COL_ARG0] else READ
            )
        if seen != ABSENT:
            old[c] = intern_row((seen,), count, lookup, codes, slots)
            count += old[c] == count
    return count, written_count


def expand_classes_to_ops(
    class_ids: IntColumn,
    class_kind: IntColumn,
    class_old: IntColumn,
    class_new: IntColumn,
    kind: IntColumn,
    old: IntColumn,
    new: IntColumn,
    is_written: IntColumn,
) -> int:
    """Fill the output arrays `kind`, `old` and `new`, with one entry per operation.

    Identical register operations form a class, and `class_ids[i]` is the class of operation i. Each
    operation copies its type from `class_kind`, the ID of the value that it read from `class_old`,
    and the ID of the value that it wrote from `class_new`. `is_written` is scratch space with one
    entry per written value.

    Returns the number of failed compare-and-sets (FAILED_CAS), or -1 if a value is written twice.
    """
    for value in range(len(is_written)):
        is_written[value] = value == INITIAL_VALUE_ID
    failed_cas_count = 0
    for i in range(len(class_ids)):
        c = class_ids[i]
        kind[i], old[i], new[i] = class_kind[c], class_old[c], class_new[c]
        failed_cas_count += class_kind[c] == FAILED_CAS
        if class_new[c] >= 0:
            if is_written[class_new[c]]:
                return -1
            is_written[class_new[c]] = True
    return failed_cas_count
