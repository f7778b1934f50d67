"""View an object as cells, so that the same few rules can order the operations of many models.

A *cell* is a part of the state that holds one value: a register, the presence of one element in a
collection, or whether one client holds a lock. An operation *writes* cells, and its success or its
result is an *observation* of cells. The view may omit observations, which only makes cycle.py find
fewer orders. It must list every write. The views of the bundled models are in objects/.
"""

from __future__ import annotations

from collections import Counter
from collections.abc import Hashable, Iterable, Iterator, Sequence
from functools import cached_property
from itertools import permutations
from typing import Any

from msgspec import Struct

from weaklink.checker.linearizability.encode.operations import Operation, select_ops
from weaklink.checker.models.base import READ_OPS, Model
from weaklink.harness.history.formatting import format_value
from weaklink.harness.history.values import value_key

ANY_CELL = object()  # Written by an operation of which it is unknown which cell it changes.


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

    Attributes:
        storing_verb: If operations store the values that others find, its participle: "written".
    """

    storing_verb = ""

    def __init__(
        self, model: Model, ops: Sequence[Operation], suspects: Sequence[Operation]
    ) -> None:
        self.model = model
        self.ops = ops
        self.suspects = suspects

    @classmethod
    def is_applicable(cls, model: Model, ops: Sequence[Operation]) -> bool:
        """Return whether this view is right for these operations of one of its models."""
        return True

    def get_initial_value(self, cell: Hashable) -> Hashable:
        """Return the value of a cell before any write."""
        return False

    def list_writes(self, op: Operation) -> Iterable[CellWrite]:
        """Return what an operation stores, at most once for each cell.

        The result may depend only on the operation's name, argument and result.
        """
        return ()

    def list_observations(self, op: Operation) -> Iterable[CellObservation]:
        """Return what an operation must have found."""
        return ()

    def list_reported_orders(self, ops: Sequence[Operation]) -> Iterable[ReportedOrder]:
        """Return the orders among `ops` that their results state."""
        return ()

    def get_observed_value(self, observation: CellObservation) -> Hashable:
        """Return the stored value that an observation found."""
        return observation.value

    def describe_write(self, op: Operation, write: CellWrite) -> str:
        """Say what an operation stored, for a sentence such as "B wrote 2"."""
        raise NotImplementedError


class ElementCells(CellView):
    """Each element of a collection is a cell, which says whether the element is present."""

    storing_verb = "added"

    def get_observed_value(self, observation: CellObservation) -> Hashable:
        """Return the element."""
        return observation.cell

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


def order_by_number(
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


def escape_braces(text: str) -> str:
    """Return `text` so that it can be part of `ReportedOrder.reason`."""
    return text.replace("{", "{{").replace("}", "}}")
