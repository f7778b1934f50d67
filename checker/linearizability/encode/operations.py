"""Tasks: the operations of one key as a search sees them, one by one or in columns."""

from __future__ import annotations

from bisect import bisect_right
from collections.abc import Iterable, Iterator, Sequence
from itertools import compress
from typing import Any, overload

from msgspec import Struct

from weaklink.checker.linearizability.encode.arrays import IntColumn, as_list
from weaklink.checker.linearizability.encode.op_classes import OpClassTable
from weaklink.checker.models.base import OpClass, strict_key

FOREVER = 1 << 62  # the return of what may yet take effect

# what a task is to a register (see Numbers in checker/linearizability/encode/register_values.py)
READ, WRITE, CAS, IMPOSSIBLE_FAILURE, FAILED_CAS, NO_OP = range(6)


class Operation(Struct, frozen=True, gc=False):
    """One operation as a search sees it.

    `call` and `ret` are ranks among the events of its key, which may leave some out: a before b in
    real time exactly if a.ret < b.call. `ret` is FOREVER, and `is_certain` false, where the outcome is
    unknown. `op_id` is the place of its invocation in the history's ops.
    """

    f: str
    value: Any
    result: Any
    call: int
    ret: int
    op_id: int

    @property
    def is_certain(self) -> bool:
        """Whether the task certainly took effect."""
        return self.ret != FOREVER

    @property
    def written_value(self) -> Any:
        """The value that a write or a compare-and-set leads to."""
        return self.value[1] if self.f == "cas" else self.value


def make_optional(op: Operation) -> Operation:
    """The task as if it might not have happened; if it did, then with the same result."""
    return Operation(op.f, op.value, op.result, op.call, FOREVER, op.op_id)


def as_of_rank(op: Operation, end_rank: int) -> Operation:
    """The task as it was known at rank `end_rank`."""
    return op if op.ret <= end_rank else make_optional(op)


class OperationTable(Sequence[Operation]):
    """The tasks of one key, by call, in columns. A Task is only made when one is asked for.

    `columns` are `call` and `ret` (ranks; FOREVER where the outcome is unknown), `class_of` and
    `at`, as lists or arrays. `classes` are the distinct (f, argument, result). No rank reaches
    `event_count`, and no two events have the same rank; it is 0 where that is not known.
    """

    def __init__(
        self,
        call: IntColumn,
        ret: IntColumn,
        class_ids: IntColumn,
        op_id: IntColumn,
        classes: Sequence[OpClass],
        *,
        event_count: int = 0,
    ) -> None:
        self.columns = call, ret, class_ids, op_id
        self.classes = classes
        self.event_count = event_count
        self.register_cache: Any = None  # see checker/linearizability/encode/register_values.py
        self._ops: list[Operation] | None = None

    def dense_ranks(self) -> tuple[IntColumn, IntColumn, Sequence[int]]:
        """`call` and `ret` in ranks that are all different and leave few out, and for each of these
        the rank that the tasks have."""
        call, ret, _, _ = self.columns
        if self.event_count:
            return call, ret, range(self.event_count)
        all_ranks = as_list(call) + as_list(ret)
        order = sorted(range(len(all_ranks)), key=all_ranks.__getitem__)
        ranks = [all_ranks[event] for event in order if all_ranks[event] != FOREVER]
        for rank in range(len(ranks)):
            all_ranks[order[rank]] = rank
        return all_ranks[: len(self)], all_ranks[len(self) :], ranks

    def as_lists(self) -> tuple[list[int], list[int], list[int], list[int]]:
        """call, ret, class_of and at as lists."""
        call, ret, class_ids, op_id = map(as_list, self.columns)
        return call, ret, class_ids, op_id

    def op_names(self) -> set[str]:
        """The names of all that was done."""
        classes = self.classes
        return (
            classes.op_names() if isinstance(classes, OpClassTable) else {f for f, _, _ in classes}
        )

    def prefix(self, end_rank: int) -> OperationTable:
        """The prefix up to and with the event of rank `end_rank`, with the classes that it has."""
        size = bisect_right(self.columns[0], end_rank)
        call, ret, class_ids, op_id = (as_list(column[:size]) for column in self.columns)
        new_ids: dict[int, int] = {}
        class_ids = [new_ids.setdefault(c, len(new_ids)) for c in class_ids]
        ret = [rank if rank <= end_rank else FOREVER for rank in ret]
        classes = [self.classes[c] for c in new_ids]
        return OperationTable(
            call,
            ret,
            class_ids,
            op_id,
            classes,
            event_count=max(0, min(self.event_count, end_rank + 1)),
        )

    def with_classes(self, op_classes: Sequence[OpClass | None]) -> OperationTable:
        """The tasks with other classes: of each of `classify_ops` the one that takes its place, None
        where its tasks are left out."""
        classes, distinct_ids = _intern_classes([op_class for op_class in op_classes if op_class])
        id_iter = iter(distinct_ids)
        new_ids = [next(id_iter) if op_class else -1 for op_class in op_classes]
        call, ret, class_ids, op_id = self.columns
        columns = [call, ret, [new_ids[c] for c in as_list(class_ids)], op_id]
        if -1 in new_ids:
            keep = [c >= 0 for c in columns[2]]
            columns = [list(compress(as_list(column), keep)) for column in columns]
        call, ret, class_ids, op_id = columns
        return OperationTable(call, ret, class_ids, op_id, classes, event_count=self.event_count)

    def op_returning_at(self, end_rank: int) -> Operation:
        """The task that returns at this rank."""
        candidates = reversed(range(bisect_right(self.columns[0], end_rank)))
        return self[next(i for i in candidates if self.columns[1][i] == end_rank)]

    def __len__(self) -> int:
        return len(self.columns[0])

    @overload
    def __getitem__(self, index: int) -> Operation: ...
    @overload
    def __getitem__(self, index: slice) -> list[Operation]: ...
    def __getitem__(self, index: int | slice) -> Operation | list[Operation]:
        if self._ops is not None or isinstance(index, slice):
            return self._materialize()[index]
        call, ret, c, op_id = (int(column[index]) for column in self.columns)
        return Operation(*self.classes[c], call, ret, op_id)

    def __iter__(self) -> Iterator[Operation]:
        return iter(self._materialize())

    def __eq__(self, other: object) -> bool:
        return self._materialize() == (
            other._materialize() if isinstance(other, OperationTable) else other
        )

    __hash__ = None  # type: ignore[assignment]

    def __repr__(self) -> str:
        return f"OperationTable({self._materialize()!r})"

    def _materialize(self) -> list[Operation]:
        if self._ops is None:
            classes = list(self.classes)
            self._ops = [
                Operation(*classes[c], call, ret, op_id)
                for call, ret, c, op_id in zip(*self.as_lists(), strict=True)
            ]
        return self._ops


class EncodedHistory(Struct, frozen=True):
    """The tasks of each key, by call; `keys` are as the history has them, None where it has none.
    `op_count` counts the clients' operations, `ok_count` those of them that were answered ok."""

    keys: tuple[Any, ...]
    ops_by_key: Sequence[OperationTable]
    op_count: int
    ok_count: int


def as_op_table(ops: Sequence[Operation]) -> OperationTable:
    """The tasks in columns, as they are where they are that already. They must be by call."""
    if isinstance(ops, OperationTable):
        return ops
    op_classes, class_ids = classify_ops(ops)
    calls, rets = [op.call for op in ops], [op.ret for op in ops]
    return OperationTable(calls, rets, class_ids, [op.op_id for op in ops], op_classes)


def classify_ops(ops: Iterable[Operation]) -> tuple[Sequence[OpClass], list[int]]:
    """The distinct (f, argument, result) of tasks, and each task's place among them."""
    if isinstance(ops, OperationTable):
        return ops.classes, as_list(ops.columns[2])
    return _intern_classes([(op.f, op.value, op.result) for op in ops])


def _intern_classes(op_classes: Iterable[OpClass]) -> tuple[list[OpClass], list[int]]:
    """The distinct heads, and the place of each among them."""
    id_by_key: dict[Any, int] = {}
    distinct: list[OpClass] = []
    class_ids = []
    for op_class in op_classes:
        key = (op_class[0], strict_key(op_class[1]), strict_key(op_class[2]))
        class_id = id_by_key.get(key, -1)
        if class_id < 0:
            class_id = id_by_key[key] = len(distinct)
            distinct.append(op_class)
        class_ids.append(class_id)
    return distinct, class_ids


def take_prefix(ops: Sequence[Operation], end_rank: int) -> Sequence[Operation]:
    """The prefix of a history up to and with the event of rank `end_rank`: what returned later may have
    happened or not."""
    if isinstance(ops, OperationTable):
        return ops.prefix(end_rank)
    return [as_of_rank(op, end_rank) for op in ops if op.call <= end_rank]


# What came first at one time of a clock that is too coarse to tell.

ClientEvent = tuple[int, int, Any, Any, bool]  # line, time, key, process, whether it is a call


def find_sequential_ties(client_events: Iterable[ClientEvent]) -> set[int]:
    """The lines that stand as they are between the calls and the returns of their time.

    At equal times calls come before returns: nobody knows which was first. But a process that calls
    at the time at which its last operation returned did return first. Of each key one such process
    is taken at a time, with all its lines: what others do still overlaps each of its operations. To
    take two would say that one of them was done before the other began. `client_events` are those of
    clients, in the order of the file, without answers that leave an operation open.
    """
    client_events = list(client_events)
    last_return: dict[Any, int] = {}
    chosen_process: dict[Any, Any] = {}
    for _, time, key, process, is_call in client_events:
        if not is_call:
            last_return[key, process] = time
        elif last_return.get((key, process)) == time:
            chosen_process.setdefault((key, time), process)
    return {
        line
        for line, time, key, process, _ in client_events
        if chosen_process.get((key, time)) == process
    }
