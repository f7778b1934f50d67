"""The operations of one key as the algorithms see them, as objects or in columns."""

from __future__ import annotations

from bisect import bisect_right
from collections import defaultdict
from collections.abc import Callable, Iterable, Iterator, Sequence
from itertools import compress
from typing import Any, overload

from msgspec import Struct

from weaklink.checker.linearizability.encode.arrays import IntColumn, as_list
from weaklink.checker.linearizability.encode.op_classes import OpClassTable
from weaklink.checker.models.base import OpClass
from weaklink.harness.history.values import value_key

FOREVER = 1 << 62  # The return rank of an operation that may still take effect.

# The kinds of register operation; see RegisterClassInfo in register_values.py.
READ, WRITE, CAS, IMPOSSIBLE_FAILURE, FAILED_CAS, NO_OP = range(6)


class Operation(Struct, frozen=True, gc=False):
    """One operation, as the linearizability algorithms see it.

    A *rank* is a position in the order of one key's events, possibly with gaps. Operation a
    precedes b in real time exactly if `a.ret < b.call`.

    Attributes:
        f: The model's name for the operation.
        value: The frozen argument.
        result: The frozen result, or UNKNOWN.
        call: The rank of the invocation.
        ret: The rank of the return, or FOREVER if the outcome is indeterminate.
        op_id: The position of the invocation in `history.ops`.
    """

    f: str
    value: Any
    result: Any
    call: int
    ret: int
    op_id: int

    @property
    def is_certain(self) -> bool:
        """Whether the operation definitely took effect."""
        return self.ret != FOREVER

    @property
    def written_value(self) -> Any:
        """The value that a write or compare-and-set stores."""
        return self.value[1] if self.f == "cas" else self.value


def make_optional(op: Operation) -> Operation:
    """Return a copy of `op` that a linearization may either include or leave out.

    The copy has the same result, but its return time is FOREVER, as for a pending operation.
    """
    return Operation(op.f, op.value, op.result, op.call, FOREVER, op.op_id)


def as_of_rank(op: Operation, end_rank: int) -> Operation:
    """Return `op` as it appears in a history that is cut off after event number `end_rank`.

    If `op` had not returned by then, the result is a copy that never returns and may be omitted.
    """
    return op if op.ret <= end_rank else make_optional(op)


class OperationTable(Sequence[Operation]):
    """The operations of one key, sorted by call and stored in columns.

    Operation objects are created on demand.

    Attributes:
        columns: `call`, `ret`, `class_ids` and `op_id`, as lists or arrays. See Operation.
        classes: The distinct `(f, argument, result)` tuples that `class_ids` refer to.
        event_count: If nonzero, all ranks other than FOREVER are distinct and less than this.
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
        """Create a table from parallel columns with one entry per operation, sorted by call.

        Args:
            call: The position of each call in the order of the key's events.
            ret: The position of each return in that order, or FOREVER if indeterminate.
            class_ids: Each operation's index into `classes`.
            op_id: The index of each invocation in `history.ops`.
            classes: The distinct `(f, argument, result)` tuples.
            event_count: If nonzero, all positions other than FOREVER are distinct and less than
                this.
        """
        self.columns = call, ret, class_ids, op_id
        self.classes = classes
        self.event_count = event_count
        self.register_cache: Any = None  # Used by register_values.get_class_info.
        self._ops: list[Operation] | None = None

    def dense_ranks(self) -> tuple[IntColumn, IntColumn, Sequence[int]]:
        """Renumber the call and return events with small, distinct integers in the same order.

        Returns:
            The new `call` and `ret` columns, and a sequence that maps each new number to the
                original one.
        """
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
        """Return the columns `call`, `ret`, `class_ids` and `op_id` as lists."""
        call, ret, class_ids, op_id = map(as_list, self.columns)
        return call, ret, class_ids, op_id

    def op_names(self) -> set[str]:
        """Return the names of the operations that occur in the table."""
        classes = self.classes
        return (
            classes.op_names() if isinstance(classes, OpClassTable) else {f for f, _, _ in classes}
        )

    def prefix(self, end_rank: int) -> OperationTable:
        """Return a new table for the history as it was just after event number `end_rank`.

        Events are the calls and returns of the operations, numbered in time order. Operations that
        are called later are left out. Operations that return later become pending: their `ret` is
        FOREVER.
        """
        size = bisect_right(self.columns[0], end_rank)
        call, ret, class_ids, op_id = (as_list(column[:size]) for column in self.columns)
        new_ids: dict[int, int] = {}
        class_ids = [new_ids.setdefault(class_id, len(new_ids)) for class_id in class_ids]
        ret = [rank if rank <= end_rank else FOREVER for rank in ret]
        classes = [self.classes[class_id] for class_id in new_ids]
        event_count = max(0, min(self.event_count, end_rank + 1))
        table = OperationTable(call, ret, class_ids, op_id, classes, event_count=event_count)
        if self._ops is not None:
            table._ops = [
                op if op.ret <= end_rank else make_optional(op) for op in self._ops[:size]
            ]
        return table

    def with_classes(self, op_classes: Sequence[OpClass | None]) -> OperationTable:
        """Return a copy in which the i-th distinct `(f, argument, result)` becomes `op_classes[i]`.

        Where `op_classes[i]` is None, the affected operations are dropped.
        """
        classes, distinct_ids = _intern_classes([op_class for op_class in op_classes if op_class])
        id_iter = iter(distinct_ids)
        new_ids = [next(id_iter) if op_class else -1 for op_class in op_classes]
        call, ret, class_ids, op_id = self.columns
        class_ids = [new_ids[class_id] for class_id in as_list(class_ids)]
        columns = [call, ret, class_ids, op_id]
        if -1 in new_ids:
            keep = [class_id >= 0 for class_id in class_ids]
            columns = [list(compress(as_list(column), keep)) for column in columns]
        call, ret, class_ids, op_id = columns
        return OperationTable(call, ret, class_ids, op_id, classes, event_count=self.event_count)

    def op_returning_at(self, end_rank: int) -> Operation:
        """Return the operation whose return is event number `end_rank` of this key."""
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
        """Return the rows as Operation objects, which are created on first use and cached."""
        if self._ops is None:
            classes = list(self.classes)
            calls, rets, class_ids, op_ids = self.as_lists()
            rows = zip(map(classes.__getitem__, class_ids), calls, rets, op_ids, strict=True)
            self._ops = [
                Operation(f, value, result, call, ret, op_id)
                for (f, value, result), call, ret, op_id in rows
            ]
        return self._ops


class EncodedHistory(Struct, frozen=True):
    """A history that is partitioned by key and encoded.

    Attributes:
        keys: The keys as they appear in the history. None stands for no key.
        ops_by_key: The operations of each key.
        op_count: The number of client operations.
        ok_count: The number of client operations that completed with ok.
    """

    keys: tuple[Any, ...]
    ops_by_key: Sequence[OperationTable]
    op_count: int
    ok_count: int


def select_ops(ops: Sequence[Operation], predicate: Callable[[str, Any], bool]) -> list[Operation]:
    """Return the operations whose name and argument satisfy `predicate`.

    For an OperationTable, the predicate is called only once for each class of operations.
    """
    if not isinstance(ops, OperationTable):
        return [op for op in ops if predicate(op.f, op.value)]
    is_selected = [predicate(f, value) for f, value, _ in ops.classes]
    if not any(is_selected):
        return []
    return list(compress(ops, map(is_selected.__getitem__, as_list(ops.columns[2]))))


def as_op_table(ops: Sequence[Operation]) -> OperationTable:
    """Convert operations that are sorted by call to a table, unless they already are one."""
    if isinstance(ops, OperationTable):
        return ops
    op_classes, class_ids = classify_ops(ops)
    calls = [op.call for op in ops]
    rets = [op.ret for op in ops]
    return OperationTable(calls, rets, class_ids, [op.op_id for op in ops], op_classes)


def classify_ops(ops: Iterable[Operation]) -> tuple[Sequence[OpClass], list[int]]:
    """Return the distinct `(f, argument, result)` tuples, and each operation's index into them."""
    if isinstance(ops, OperationTable):
        return ops.classes, as_list(ops.columns[2])
    return _intern_classes([(op.f, op.value, op.result) for op in ops])


def group_by_class(ops: Sequence[Operation]) -> Iterable[list[Operation]]:
    """Return a list of the operations of each distinct `(f, argument, result)`."""
    groups: dict[int, list[Operation]] = defaultdict(list)
    for op, class_id in zip(ops, classify_ops(ops)[1], strict=True):
        groups[class_id].append(op)
    return groups.values()


def _intern_classes(op_classes: Iterable[OpClass]) -> tuple[list[OpClass], list[int]]:
    """Deduplicate `(f, argument, result)` tuples.

    Returns the distinct tuples, and for each input tuple its index among them.
    """
    id_by_key: dict[Any, int] = {}
    distinct: list[OpClass] = []
    class_ids = []
    for op_class in op_classes:
        key = (op_class[0], value_key(op_class[1]), value_key(op_class[2]))
        class_id = id_by_key.get(key, -1)
        if class_id < 0:
            class_id = id_by_key[key] = len(distinct)
            distinct.append(op_class)
        class_ids.append(class_id)
    return distinct, class_ids


def take_prefix(ops: Sequence[Operation], end_rank: int) -> Sequence[Operation]:
    """Return the operations called up to and including event number `end_rank`.

    Operations that return after that event become pending, so a linearization may omit them.
    """
    if isinstance(ops, OperationTable):
        return ops.prefix(end_rank)
    return [as_of_rank(op, end_rank) for op in ops if op.call <= end_rank]


# Ordering events that a coarse clock gave the same timestamp.

ClientEvent = tuple[int, int, Any, Any, bool]  # (line, time, key, process, is_call)


def find_sequential_ties(client_events: Iterable[ClientEvent]) -> set[int]:
    """Return the positions of events whose file order must break a timestamp tie.

    When timestamps are equal, calls are normally ordered before returns, because the true order is
    unknown. But one process runs its operations in sequence. If it makes a call at the same
    timestamp as its previous return, the return came first.

    For each key and timestamp, only one such process is chosen, and all its events at that
    timestamp are returned. Its operations then still overlap those of the other processes. Choosing
    two processes would wrongly imply that one finished before the other began.

    `client_events` must be in file order, and must exclude completions with an unknown outcome.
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
