"""View an object as cells, so that the same few rules can order the operations of many models.

A *cell* is a part of the state that holds one value: a register, the presence of one element in a
collection, or whether one client holds a lock. An operation *writes* cells, and its success or its
result is an *observation* of cells. The view may omit observations, which only makes cycle.py find
fewer orders. It must list every write.
"""

from __future__ import annotations

from collections import Counter
from collections.abc import Hashable, Iterable, Iterator, Sequence
from functools import cached_property
from itertools import combinations, permutations
from typing import Any

from msgspec import Struct

from weaklink.checker.linearizability.encode.operations import Operation, select_ops
from weaklink.checker.linearizability.prove.start_states import is_plain_register
from weaklink.checker.models import lock
from weaklink.checker.models.base import READ_OPS, UNKNOWN, Model
from weaklink.checker.models.collections import (
    AppendListModel,
    CollectionModel,
    FifoQueueModel,
    PriorityQueueModel,
    SetModel,
    StackModel,
    element_keys,
    priority_key,
)
from weaklink.checker.models.counter import CounterModel
from weaklink.checker.models.kv import (
    KeyAccess,
    KvAppendModel,
    KvFetchAppendModel,
    MultiKeyModel,
    MultiRegisterModel,
)
from weaklink.checker.models.register import VersionedRegisterModel, get_version
from weaklink.harness.history.formatting import format_value
from weaklink.harness.history.values import value_key, values_equal

ANY_CELL = object()  # Written by an operation of which it is unknown which cell it changes.
MAX_COMPARED_READS = 4


class CellWrite(Struct, frozen=True, gc=False):
    """A value that an operation stores if it takes effect, or only may store if not `is_sure`."""

    cell: Hashable
    value: Hashable
    is_sure: bool = True


class CellObservation(Struct, frozen=True):
    """What a cell must have held when an operation took effect.

    Attributes:
        op: The operation.
        cell: The cell.
        value: The `value_key` of its value.
        text: What the operation did, for a sentence such as "B returned 1".
        source_noun: What can have stored the value, such as "write of 1".
        is_negated: Whether the cell held anything but `value`.
        condition: Two operations. The observation holds only if the first precedes the second.
    """

    op: Operation
    cell: Hashable
    value: Hashable
    text: str
    source_noun: str
    is_negated: bool = False
    condition: tuple[Operation, Operation] | None = None

    def accepts(self, value: Hashable) -> bool:
        """Return whether the cell can have held `value`."""
        return (value == self.value) != self.is_negated


class ReportedOrder(Struct, frozen=True):
    """An order that results state directly, as two version numbers do.

    Attributes:
        earlier: The earlier operation.
        later: The later operation.
        reason: A sentence with the placeholders `{earlier}`, `{later}` and `{reader}`.
        reader: The operation whose result states the order, if it is a third one.
    """

    earlier: Operation
    later: Operation
    reason: str
    reader: Operation | None = None


class CellView:
    """The cells of one object. This base class has none.

    Args:
        model: The object's model.
        ops: All operations on the object.
        suspects: The few operations near the violation, the offending one first. Only their
            elements or clients are observed.
    """

    def __init__(
        self, model: Model, ops: Sequence[Operation], suspects: Sequence[Operation]
    ) -> None:
        self.model = model
        self.ops = ops
        self.suspects = suspects

    def get_initial_value(self, cell: Hashable) -> Hashable:
        """Return the value of a cell before any write."""
        return False

    def list_writes(self, op: Operation) -> Iterable[CellWrite]:
        """Return what an operation stores, at most once for each cell."""
        return ()

    def list_observations(self, op: Operation) -> Iterable[CellObservation]:
        """Return what an operation must have found."""
        return ()

    def list_reported_orders(self, ops: Sequence[Operation]) -> Iterable[ReportedOrder]:
        """Return the orders among `ops` that their results state."""
        return ()

    def describe_write(self, op: Operation, write: CellWrite) -> str:
        """Say what an operation stored, for a sentence such as "B wrote 2"."""
        raise NotImplementedError


class RegisterCells(CellView):
    """A register is one cell, and several keys with transactions are one cell each."""

    def get_initial_value(self, cell: Hashable) -> Hashable:
        """Return the register's initial value."""
        if isinstance(self.model, MultiKeyModel):
            return value_key(self.model.get_initial_state(cell)[0])
        return value_key(self.model.initial()[0])

    def list_writes(self, op: Operation) -> Iterable[CellWrite]:
        """Return the last value that an operation stores in each key."""
        writes = {}
        for key, f, value, _ in self._list_accesses(op):
            if f == "write":
                writes[key] = CellWrite(key, value_key(value))
            elif f == "cas" and not values_equal(*value):
                writes[key] = CellWrite(key, value_key(value[1]))
            elif f == "delete":
                writes[key] = CellWrite(key, None)
        return writes.values()

    def list_observations(self, op: Operation) -> Iterator[CellObservation]:
        """Yield what an operation read or compared, before it wrote that key itself."""
        written = set()
        for key, f, value, result in self._list_accesses(op):
            if key in written:
                continue
            if f == "cas":
                yield self._observe(op, key, value[0], "found")
            elif f in ("read", "refused") and result is not UNKNOWN:
                yield self._observe(op, key, result, "read" if f == "read" else "found")
            elif f == "refused":
                expected = format_value(value[0])
                text = f"was rejected, so it did not find {expected}{_format_key(key)}"
                noun = f"write of another value than {expected}"
                yield CellObservation(op, key, value_key(value[0]), text, noun, is_negated=True)
            if f not in ("read", "refused"):
                written.add(key)

    def describe_write(self, op: Operation, write: CellWrite) -> str:
        """Say which value an operation wrote."""
        if op.f == "delete" or (op.f == "write" and op.value is None):
            return "deleted the value"
        return f"wrote {_format_stored(write.value)}{_format_key(write.cell)}"

    def _observe(self, op: Operation, key: Hashable, value: Any, verb: str) -> CellObservation:
        text = f"{verb} {'no value' if value is None else format_value(value)}{_format_key(key)}"
        noun = "removal of the value" if value is None else f"write of {format_value(value)}"
        return CellObservation(op, key, value_key(value), text, noun)

    def _list_accesses(self, op: Operation) -> Sequence[KeyAccess | tuple[None, str, Any, Any]]:
        if isinstance(self.model, MultiKeyModel):
            return self.model.key_accesses(op.f, op.value, op.result)
        return [(None, op.f, op.value, op.result)]


def _format_stored(value: Any) -> str:
    return "null" if value is None else format_value(value)


def _format_key(key: Hashable) -> str:
    return "" if key is None else f" in key {format_value(key)}"


class StringCells(CellView):
    """Each piece that is appended or put is a cell, which says whether the string still has it.

    Only absence is observed, because other pieces can combine to the same text.
    """

    def list_writes(self, op: Operation) -> Iterator[CellWrite]:
        """Yield the piece that an operation adds. Replacing the string may remove any other."""
        if op.f in ("append", "put", "cas"):
            yield CellWrite(op.written_value, True)
        if op.f in ("put", "cas", "delete"):
            yield CellWrite(ANY_CELL, False, is_sure=False)

    def list_observations(self, op: Operation) -> Iterator[CellObservation]:
        """Yield the pieces that are missing from the string that an operation found."""
        found = self.model.required_state(op.f, op.value, op.result)
        if not isinstance(found, str):
            return
        updates = (other for other in self.suspects if other.f in ("append", "put", "cas"))
        for piece in dict.fromkeys(update.written_value for update in updates):
            if piece not in found:
                text = f"found a string without {format_value(piece)}"
                yield CellObservation(op, piece, False, text, "replacement of the string")

    def describe_write(self, op: Operation, write: CellWrite) -> str:
        """Say which piece an operation appended or wrote."""
        return f"{'appended' if op.f == 'append' else 'wrote'} {format_value(write.cell)}"


class ElementCells(CellView):
    """Each element of a collection is a cell, which says whether the element is present."""

    def describe_write(self, op: Operation, write: CellWrite) -> str:
        """Say which element an operation added or removed."""
        return f"{'added' if write.value else 'removed'} {format_value(write.cell)}"

    def _observe(
        self,
        op: Operation,
        element: Hashable,
        is_present: bool,
        text: str,
        condition: tuple[Operation, Operation] | None = None,
    ) -> CellObservation:
        noun = f"{'addition' if is_present else 'removal'} of {format_value(element)}"
        return CellObservation(op, element, is_present, text, noun, condition=condition)

    @cached_property
    def _put_counts(self) -> Counter[Hashable]:
        puts = select_ops(self.ops, lambda f, _: f in ("append", "enqueue", "push", "insert"))
        return Counter(value_key(op.value) for op in puts)

    def _is_unique(self, element: Any) -> bool:
        return self._put_counts[value_key(element)] == 1


class SetCells(ElementCells):
    """The cells of a set or of an append-only list."""

    def list_writes(self, op: Operation) -> Iterator[CellWrite]:
        """Yield the element that an operation adds or removes."""
        if op.f in ("add", "append", "remove"):
            yield CellWrite(value_key(op.value), op.f != "remove")

    def list_observations(self, op: Operation) -> Iterator[CellObservation]:
        """Yield whether a read or a lookup found each element."""
        if op.f == "contains" and op.result is not UNKNOWN:
            found = {value_key(op.value): op.result}
        elif (elements := _list_read_elements(op)) is not None:
            present = set(elements)
            found = {element: element in present for element in self._elements}
        else:
            return
        for element, is_present in found.items():
            text = f"{'found' if is_present else 'did not find'} {format_value(element)}"
            yield self._observe(op, element, is_present, text)

    def list_reported_orders(self, ops: Sequence[Operation]) -> Iterator[ReportedOrder]:
        """Yield the order of the appends whose elements a read of a list returned."""
        appends = {value_key(op.value): op for op in ops if op.f == "append"}
        for read in ops:
            elements = dict.fromkeys(_list_read_elements(read) or ())
            shown = [item for item in elements if item in appends and self._is_unique(item)]
            for first, second in combinations(shown, 2):
                order = _escape(f"{format_value(first)} before {format_value(second)}")
                reason = f"{{reader}} returned a list that has {order}"
                yield ReportedOrder(appends[first], appends[second], reason, read)

    @cached_property
    def _elements(self) -> list[Hashable]:
        """The suspects' elements, one in which each two reads differ, and one not yet added."""
        elements = [value_key(op.value) for op in self.suspects if op.f != "read"]
        reads = [read for op in self.suspects if (read := _list_read_elements(op)) is not None]
        for first, second in permutations(reads[:MAX_COMPARED_READS], 2):
            others = set(second)
            elements += [element for element in first if element not in others][:1]
            if type(self.model) is AppendListModel:
                elements += [a for a, b in zip(first, second, strict=False) if a != b][:1]
        if reads:
            adds = (op for op in self.ops if op.f in ("add", "append"))
            added = {value_key(op.value) for op in adds if op.call < self.suspects[0].ret}
            elements += [element for element in reads[0] if element not in added][:1]
        return list(dict.fromkeys(elements))


def _list_read_elements(op: Operation) -> list[Hashable] | None:
    if op.f == "read" and (op.result is None or type(op.result) in (tuple, frozenset)):
        return element_keys(op.result)
    return None


def _escape(text: str) -> str:
    return text.replace("{", "{{").replace("}", "}}")


class QueueCells(ElementCells):
    """The cells of a queue, stack or priority queue.

    Taking an element shows that each element that would have been taken first was absent.
    """

    model: CollectionModel

    def list_writes(self, op: Operation) -> Iterator[CellWrite]:
        """Yield the element that an operation puts or takes. A copy of it may remain."""
        if op.f == self.model.put_op:
            yield CellWrite(value_key(op.value), True)
        elif op.result is UNKNOWN:
            yield CellWrite(ANY_CELL, False, is_sure=False)
        elif op.result is not None:
            yield CellWrite(value_key(op.result), False, is_sure=self._is_unique(op.result))

    def list_observations(self, op: Operation) -> Iterator[CellObservation]:
        """Yield the element that an operation took, and those that it would have taken first."""
        if op.f == self.model.put_op or op.result is UNKNOWN:
            return
        taken = value_key(op.result)
        if taken is not None:
            yield self._observe(op, taken, True, f"took {format_value(taken)}")
        for element, put in self._puts.items():
            if element == taken:
                continue
            name = format_value(element)
            if taken is None:
                text = f"found the {self.model.state_noun} empty"
                yield self._observe(op, element, False, text)
                continue
            text = f"took {format_value(taken)} and not {name}"
            if type(self.model) is PriorityQueueModel:
                if priority_key(put.value) < priority_key(op.result):
                    yield self._observe(op, element, False, f"{text}, which has priority")
            elif taken in self._puts and self._is_unique(taken) and self._is_unique(element):
                if type(self.model) is FifoQueueModel:
                    yield self._observe(op, element, False, text, (put, self._puts[taken]))
                else:
                    text += ", which was pushed later"
                    yield self._observe(op, element, False, text, (self._puts[taken], put))

    @cached_property
    def _puts(self) -> dict[Hashable, Operation]:
        """A put of each element that a suspect put or took."""
        put_op = self.model.put_op
        elements = {value_key(op.value if op.f == put_op else op.result) for op in self.suspects}
        puts = select_ops(self.ops, lambda f, value: f == put_op and value_key(value) in elements)
        return {value_key(op.value): op for op in puts}


class LockCells(CellView):
    """Each client is a cell, which says whether it holds the lock. A plain mutex is one cell."""

    def list_writes(self, op: Operation) -> Iterator[CellWrite]:
        """Yield whether the client holds the lock after an operation."""
        if op.f == "acquire":
            yield CellWrite(self._get_client(op), True)
        else:
            yield CellWrite(self._get_client(op), False, is_sure=not self._is_reentrant)

    def list_observations(self, op: Operation) -> Iterator[CellObservation]:
        """Yield that a release found the lock held, and that an acquire found it free."""
        client = self._get_client(op)
        if op.f == "acquire":
            for holder in dict.fromkeys(map(self._get_client, self.suspects)):
                if holder != client or not self._is_reentrant:
                    noun = "release" if holder is None else "release by the holder"
                    yield CellObservation(op, holder, False, "found the lock free", noun)
        elif client is None:
            yield CellObservation(op, client, True, "found the lock held", "acquire")
        elif not self._is_reentrant:  # Otherwise, only counting shows that a release is wrong.
            yield _observe_own_hold(op, client, True)

    def list_reported_orders(self, ops: Sequence[Operation]) -> Iterator[ReportedOrder]:
        """Yield the order of the acquires' fencing tokens."""
        if not isinstance(self.model, lock.FencedLockModel):
            return
        tokens = [(lock.get_fencing_token(op.result), op) for op in ops if op.f == "acquire"]
        known = [(token, op) for token, op in tokens if token is not None]
        yield from _order_by_number(known, "has the token", "Fencing tokens only grow")

    def describe_write(self, op: Operation, write: CellWrite) -> str:
        """Say whether an operation acquired or released the lock."""
        return "acquired the lock" if op.f == "acquire" else "released the lock"

    @property
    def _is_reentrant(self) -> bool:
        return type(self.model) is lock.ReentrantMutexModel

    def _get_client(self, op: Operation) -> Hashable:
        return lock.get_client(op.value, op.result) if self.model.takes_process else None


class LeaseCells(LockCells):
    """A leased lock is one cell with the holder, which an acquire replaces unconditionally."""

    def list_writes(self, op: Operation) -> Iterator[CellWrite]:
        """Yield the holder after an operation."""
        yield CellWrite(None, self._get_client(op) if op.f == "acquire" else False)

    def list_observations(self, op: Operation) -> Iterator[CellObservation]:
        """Yield that a release found its own client holding the lock."""
        if op.f == "release":
            yield _observe_own_hold(op, None, self._get_client(op))


def _observe_own_hold(op: Operation, cell: Hashable, value: Hashable) -> CellObservation:
    text = "found the lock held by its client"
    return CellObservation(op, cell, value, text, "acquire by its client")


class VersionCells(CellView):
    """A versioned register has no cells, since its versions order the operations."""

    def list_reported_orders(self, ops: Sequence[Operation]) -> Iterator[ReportedOrder]:
        """Yield the order of the operations' versions."""
        versions = [(get_version(op.result), op) for op in ops]
        known = [(version, op) for version, op in versions if version is not None]
        return _order_by_number(known, "has version", "Versions only grow")


class CounterCells(CellView):
    """A counter has no cells. If it only grows, its totals order the operations."""

    def list_reported_orders(self, ops: Sequence[Operation]) -> Iterator[ReportedOrder]:
        """Yield the order of the operations' totals."""
        totals = [((op.result or 0) if op.f == "read" else op.result, op) for op in ops]
        known = [(total, op) for total, op in totals if type(total) is int]
        return _order_by_number(known, "returned", "The counter only grows")


def _order_by_number(
    numbered: Sequence[tuple[int, Operation]], verb: str, rule: str
) -> Iterator[ReportedOrder]:
    """Order operations by a number that each update increases, and that a read only reports."""
    for (low, earlier), (high, later) in permutations(numbered, 2):
        if low < high:
            reason = f"{rule}: {{earlier}} {verb} {low}, and {{later}} {verb} {high}"
            yield ReportedOrder(earlier, later, reason)
        elif low == high and _is_read(later) and not _is_read(earlier):
            reason = f"{{later}} {verb} {high}, which {{earlier}} created"
            yield ReportedOrder(earlier, later, reason)


def _is_read(op: Operation) -> bool:
    return op.f in READ_OPS or op.f == "refused"


_VIEWS: dict[type[Model], type[CellView]] = {
    MultiRegisterModel: RegisterCells,
    KvAppendModel: StringCells,
    KvFetchAppendModel: StringCells,
    SetModel: SetCells,
    AppendListModel: SetCells,
    FifoQueueModel: QueueCells,
    StackModel: QueueCells,
    PriorityQueueModel: QueueCells,
    lock.MutexModel: LockCells,
    lock.OwnerMutexModel: LockCells,
    lock.ReentrantMutexModel: LockCells,
    lock.FencedLockModel: LockCells,
    lock.LeasedLockModel: LeaseCells,
    VersionedRegisterModel: VersionCells,
}


def select_cell_view(model: Model, ops: Sequence[Operation]) -> type[CellView] | None:
    """Return the class that views an object as cells, or None if there is none for its model."""
    if is_plain_register(model, ops):
        return RegisterCells
    if type(model) is CounterModel:
        others = select_ops(ops, lambda f, amount: f == "increment" and not _is_count(amount))
        return None if others else CounterCells
    return _VIEWS.get(type(model))


def _is_count(amount: Any) -> bool:
    return type(amount) is int and amount > 0
