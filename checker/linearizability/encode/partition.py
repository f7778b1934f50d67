"""Partition the integer-encoded lines of a history into the operations of each key."""

from __future__ import annotations

from collections.abc import Sequence
from typing import NamedTuple, overload

from weaklink.checker.linearizability.encode.arrays import IntColumn, as_list
from weaklink.checker.linearizability.encode.encoding_kernels import EventPartitioner
from weaklink.checker.linearizability.encode.op_classes import (
    CLASS_ROW_WIDTH,
    InternedObjects,
    OpClassTable,
)
from weaklink.checker.linearizability.encode.op_semantics import OpSemantics
from weaklink.checker.linearizability.encode.operations import OperationTable
from weaklink.harness.history.integer_encoding import EventColumns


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
        self.columns = columns
        self.classes = OpClassTable(names, columns.rows, objects)
        self.op_starts = as_list(columns.op_starts)
        self._cache: dict[int, OperationTable] = {}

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
            columns = call, ret, class_ids, op_ids
            if len(self) > 1:  # Slicing copies.
                span = slice(self.op_starts[key], self.op_starts[key + 1])
                columns = call[span], ret[span], class_ids[span], op_ids[span]
                first, end = class_starts[key : key + 2]
                rows = rows[CLASS_ROW_WIDTH * first : CLASS_ROW_WIDTH * end]
            class_table = OpClassTable(self.classes.names, rows, self.classes.objects)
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
    partitioner = EventPartitioner(lines)
    key_codes = as_list(partitioner.classify(semantics))
    return PartitionResult(
        PartitionedColumns(*partitioner.assign_ranks(order)),
        key_codes,
        partitioner.invoked_count,
        partitioner.ok_count,
        partitioner.needs_validation,
    )
