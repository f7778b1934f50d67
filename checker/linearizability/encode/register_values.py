"""Encode the operations of a register with small integer IDs in place of values."""

from __future__ import annotations

from collections.abc import Sequence
from typing import NamedTuple

from msgspec import Struct

from weaklink.checker.linearizability.encode.arrays import IntColumn, as_buffer, new_column
from weaklink.checker.linearizability.encode.encoding_kernels import (
    assign_value_ids,
    expand_classes_to_ops,
)
from weaklink.checker.linearizability.encode.op_classes import OpClassTable, build_class_table
from weaklink.checker.linearizability.encode.operations import (
    Operation,
    OperationTable,
    as_op_table,
)
from weaklink.checker.models.base import Model
from weaklink.checker.models.register import is_pair
from weaklink.harness.history.values import value_key

INITIAL_VALUE_ID = 0
REGISTER_OP_NAMES = ("write", "cas", "refused")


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
    kind, old, new = (new_column(len(ops)) for _ in range(3))
    is_written = new_column(info.written_count, "b")
    is_written[INITIAL_VALUE_ID] = True
    failed_cas_count = expand_classes_to_ops(
        as_buffer(ops.columns[2], "i"), info.kind, info.old, info.new, kind, old, new, is_written
    )
    if failed_cas_count < 0:
        return None
    call, ret, ranks = ops.dense_ranks()
    return UniqueValueRegister(
        model,
        ops,
        as_buffer(call),
        as_buffer(ret),
        kind,
        old,
        new,
        ranks,
        info.value_count,
        failed_cas_count > 0,
    )


def get_class_info(model: Model, ops: OperationTable) -> RegisterClassInfo:
    """Describe each distinct register operation by its type and the IDs of its values.

    The type is READ, WRITE, CAS and so on. The values are the one that it reads or compares with,
    and the one that it writes. The result is cached on `ops`.
    """
    initial = model.initial()[0]
    classes = ops.classes
    if ops.register_cache is None or ops.register_cache[0] != value_key(initial):
        is_coded = isinstance(classes, OpClassTable) and not is_pair(initial)
        info = _build_class_info(initial, classes) if is_coded else None  # type: ignore[arg-type]
        ops.register_cache = (
            value_key(initial),
            info or _build_class_info(initial, build_class_table(classes)),
        )
    return ops.register_cache[1]  # type: ignore[no-any-return]


def _build_class_info(initial: object, classes: OpClassTable) -> RegisterClassInfo | None:
    """Compute the type (read, write, cas) and value IDs of each register operation.

    `classes` is the table of distinct operations, and `initial` is the register's initial value.
    Returns None if a value that is read or written is a two-element list, because the table cannot
    identify such a value by a single code.
    """
    kind, old, new = (new_column(len(classes)) for _ in range(3))
    name_ids = classes.name_ids(*REGISTER_OP_NAMES)
    initial_code = classes.encode_value(initial)
    count, written_count = assign_value_ids(
        as_buffer(classes.rows), name_ids, initial_code, kind, old, new
    )
    return RegisterClassInfo(kind, old, new, count, written_count) if written_count else None
