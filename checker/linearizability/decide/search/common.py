"""Shared by the searches: time slicing, progress, memory accounting and the event scan."""

from __future__ import annotations

from collections.abc import Generator, Sequence
from typing import Any, Protocol, TypeVar

from msgspec import Struct

from weaklink.checker.linearizability.decide.search.state_table import ILLEGAL, StateTable
from weaklink.checker.linearizability.encode.operations import Operation, classify_ops
from weaklink.checker.models.base import BLIND, OBSERVER, Model

T = TypeVar("T")

CONFIGS_PER_SLICE = 512  # configurations explored between two yields

BYTES_PER_CONFIG = 300  # measured: a tuple of ints, plus its dict and heap entries


# A search yields the number of stored configurations after each slice of work. Like a monitor, it
# returns the rank of a return that ends a non-linearizable prefix, or None if the key is
# linearizable.
ResumableSearch = Generator[int, None, int | None]

MAX_HOTSPOT_OPS = 10  # operations reported as the reason why a key was hard to check


class SearchSteps(Protocol):
    """The view of a search's steps that `SearchProgress` needs. Step k is the kth return."""

    def return_rank(self, k: int) -> int:
        """Return the position of the key's `k`-th return among all its calls and returns."""
        ...

    def in_progress_op_ids(self, k: int) -> list[int]:
        """Return the `op_id` of each operation that is in progress at step `k`.

        Step `k` is the moment at which the key's `k`-th completed operation returns, counting from
        0. Operations with an unknown outcome come first, then the others in order of return.
        """
        ...


class SearchProgress:
    """The progress of the searches on one key, which is reported if the key stays undecided.

    Attributes:
        proved_rank: The rank up to which the history is proved linearizable, or -1. Any
            configuration that passes a return is a proof, even in a beam or depth-first search.
            Searches of a relaxed model must not update it.
    """

    def __init__(self) -> None:
        self.proved_rank = -1
        self._peak_count = 0
        self._peak_step: tuple[SearchSteps, int] | None = None

    def record_reached(self, scan: SearchSteps, k: int) -> None:
        """Record that the history is linearizable until its first `k` operations return.

        Operations are counted in order of return. `scan` converts the count to an event number,
        which is stored in `proved_rank` unless an earlier call got further.
        """
        if k > 0:
            self.proved_rank = max(self.proved_rank, scan.return_rank(k - 1))

    def record_explored(self, scan: SearchSteps, k: int, count: int) -> None:
        """Record the cost of one search step, in order to find the most expensive step.

        Step `k` handles the `k`-th operation in `scan` to return. `count` is the number of partial
        linearizations that the search tried in that step. `hotspot_ops` reports the operations that
        were in progress at the most expensive step.
        """
        if count > self._peak_count:
            self._peak_count = count
            self._peak_step = scan, k

    @property
    def hotspot_ops(self) -> list[int]:
        """The IDs of the concurrent operations at the search's most expensive step.

        That is the point in the history at which the search tried the most orders. Operations with
        an unknown outcome come first. At most MAX_HOTSPOT_OPS are listed.
        """
        if self._peak_step is None:
            return []
        scan, k = self._peak_step
        return scan.in_progress_op_ids(k)[:MAX_HOTSPOT_OPS]


def run_to_completion(generator: Generator[Any, None, T]) -> T:
    """Exhaust a generator and return its return value."""
    while True:
        try:
            next(generator)
        except StopIteration as stop:
            result: T = stop.value
            return result


class MemoryMeter:
    """The number of configurations that the searches store, and its limit."""

    def __init__(self, limit_bytes: int) -> None:
        self.limit = max(1, limit_bytes // BYTES_PER_CONFIG)
        self.used = 0

    @property
    def is_full(self) -> bool:
        """Whether the searches together store more than the memory limit allows."""
        return self.used > self.limit


# The event scan: the searches traverse a key's history from one return to the next.

MAX_CLASS_PAIRS = 1_000_000  # limit on the pairs of classes that `drop_unobservable` compares


class OpenOpGroup(Struct, frozen=True, gc=False):
    """The open operations of one class.

    `bits` is in return order, followed by the indeterminate operations in call order. Only the
    first one that is not yet linearized is a candidate (rule R2 in frontier.py).
    """

    op_class: int
    bits: tuple[int, ...]


class StepView(Struct, frozen=True):
    """The operations that are open at one step.

    Attributes:
        bit: The bit of the operation that returns at this step.
        op_class: The class of that operation.
        observers: The `(bit, class)` of each open read-only operation.
        new_observers: The observers called since the previous step.
        blind_writes: The open blind writes, by class.
        updates: The other open operations, by class.
        blind_mask: The bits of the blind writes that eventually return.
    """

    bit: int
    op_class: int
    observers: tuple[tuple[int, int], ...]
    new_observers: tuple[tuple[int, int], ...]
    blind_writes: tuple[OpenOpGroup, ...]
    updates: tuple[OpenOpGroup, ...]
    blind_mask: int


class EventScan:
    """One key's operations as a sequence of steps, one for each return, with their state table.

    At step k, operation `returns[k]` must be linearized. The *open* operations are those that have
    been called and have not yet returned. Each has a bit in a mask. Bits are reused after a return,
    so the mask width is the peak number of open operations, which may exceed 64.

    With `prune`, indeterminate operations that cannot affect the verdict are dropped.
    """

    def __init__(self, model: Model, ops: Sequence[Operation], *, prune: bool = True) -> None:
        """Index one key's operations for a linearizability search.

        The search visits the operations' returns in time order. Reads with an unknown outcome are
        dropped, because they constrain nothing. If `prune` is true, an update with an unknown
        outcome is also dropped if no operation can observe its effect.
        """
        op_classes, class_of = classify_ops(ops)
        self.table = StateTable(model, op_classes)
        table = self.table
        count = len(op_classes)
        has_completed = [0] * count
        has_indeterminate = [0] * count
        for op, class_id in zip(ops, class_of, strict=True):
            if op.is_certain:
                has_completed[class_id] = 1
            elif table.kinds[class_id] != OBSERVER:
                has_indeterminate[class_id] = 1
        if prune and any(has_indeterminate):
            drop_unobservable(
                table.kinds,
                table.target_states,
                table,
                has_completed,
                has_indeterminate,
                [0] * count,
            )

        kept = [i for i, op in enumerate(ops) if op.is_certain or has_indeterminate[class_of[i]]]
        self.ops = [ops[i] for i in kept]
        self.class_of = [class_of[i] for i in kept]
        self.returns = sorted(
            (i for i, op in enumerate(self.ops) if op.is_certain), key=lambda i: self.ops[i].ret
        )
        self.bits, self._open_by_step, self._indeterminate_counts = self._assign_bits()
        self._views: dict[int, StepView] = {}

    def return_rank(self, k: int) -> int:
        """Return the position of the key's `k`-th return among all its calls and returns."""
        return self.ops[self.returns[k]].ret

    def in_progress_op_ids(self, k: int) -> list[int]:
        """Return the `op_id` of each operation that is in progress at step `k`.

        Step `k` is the moment at which the key's `k`-th completed operation returns, counting from
        0. Operations with an unknown outcome come first, then the others in order of return.
        """
        return [self.ops[i].op_id for i in self.open_ops(k)]

    def open_ops(self, k: int) -> list[int]:
        """Return the operations that are in progress when the `k`-th operation returns.

        The result holds indices into `self.ops`. Operations with an unknown outcome come first, and
        then the others in order of return.
        """
        return [*self.indeterminate[: self._indeterminate_counts[k]], *self._open_by_step[k]]

    def _assign_bits(self) -> tuple[list[int], list[list[int]], list[int]]:
        """Assign a bit to each operation, so that sets of operations can be bit masks.

        An operation's bit is reused after the operation returns.

        Returns:
            Three lists. The first has the bit of each operation. The other two have one entry for
                each return event. The second lists the operations in progress that eventually
                return, in return order. The third counts the operations with an unknown outcome
                that have been called so far.
        """
        ops = self.ops
        bits = [0] * len(ops)
        free: list[int] = []
        open_by_step: list[list[int]] = []
        indeterminate_counts: list[int] = []
        open_ops: list[int] = []
        next_call = indeterminate_count = 0
        for i in self.returns:
            while next_call < len(ops) and ops[next_call].call < ops[i].ret:
                if ops[next_call].is_certain:
                    bits[next_call] = free.pop() if free else 1 << len(open_ops)
                    open_ops.append(next_call)
                else:
                    indeterminate_count += 1
                next_call += 1
            open_by_step.append(sorted(open_ops, key=lambda j: ops[j].ret))
            indeterminate_counts.append(indeterminate_count)
            open_ops.remove(i)
            free.append(bits[i])
        self.max_open = len(free)
        self.indeterminate = [i for i, op in enumerate(ops) if not op.is_certain]
        for number, i in enumerate(self.indeterminate):
            bits[i] = 1 << (self.max_open + number)
        return bits, open_by_step, indeterminate_counts

    def view(self, k: int) -> StepView:
        """Return the operations that are in progress when the `k`-th operation returns.

        The operations are grouped by how they affect the object's state. The result is cached.
        """
        cached = self._views.get(k)
        if cached is None:
            cached = self._views[k] = self._build_view(k)
        return cached

    def _build_view(self, k: int) -> StepView:
        """Group the operations in progress at the `k`-th return by how they affect state."""
        kinds = self.table.kinds
        class_of = self.class_of
        bits = self.bits
        previous_ret = self.ops[self.returns[k - 1]].ret if k else -1
        observers: list[tuple[int, int]] = []
        new_observers: list[tuple[int, int]] = []
        # The bits of the open operations, by class.
        update_groups: dict[int, list[int]] = {}
        blind_groups: dict[int, list[int]] = {}
        blind_mask = 0
        for i in self._open_by_step[k]:
            class_id = class_of[i]
            bit = bits[i]
            kind = kinds[class_id]
            if kind == OBSERVER:
                observers.append((bit, class_id))
                if self.ops[i].call > previous_ret:
                    new_observers.append((bit, class_id))
                continue
            if kind == BLIND:
                blind_mask |= bit
            groups = blind_groups if kind == BLIND else update_groups
            groups.setdefault(class_id, []).append(bit)
        for i in self.indeterminate[: self._indeterminate_counts[k]]:
            class_id = class_of[i]
            groups = blind_groups if kinds[class_id] == BLIND else update_groups
            groups.setdefault(class_id, []).append(bits[i])

        updates, blind = (
            tuple(OpenOpGroup(class_id, tuple(members)) for class_id, members in group.items())
            for group in (update_groups, blind_groups)
        )
        returning = self.returns[k]
        return StepView(
            bits[returning],
            class_of[returning],
            tuple(observers),
            tuple(new_observers),
            blind,
            updates,
            blind_mask,
        )


def drop_unobservable(
    kinds: Any,
    target_states: Any,
    table: Any,
    has_completed: Any,
    has_indeterminate: Any,
    sensitive_classes: Any,
) -> None:
    """Find the unknown-outcome operations that a linearizability search can ignore.

    Operations are grouped into *classes* with the same function, argument and result. This function
    clears `has_indeterminate[c]` if the unknown-outcome operations of class `c` can be ignored.
    That holds for read-only operations, and for updates whose effect no operation could observe.

    An update is unobservable if only *blind* operations are legal in the state after it. A blind
    operation, such as a write, does not depend on the state. Proof: in a linearization, the update
    is followed by a blind operation or by nothing. Without the update, that operation is still
    legal and leads to the same state. The converse is trivial.

    A failed compare-and-set that does not report what it saw is legal in most states. It therefore
    keeps such updates, which may explain why the value differed. Dropping one class can make
    another unobservable, hence the loop.

    The function runs on a `StateTable` and lists, and also on arrays.

    Args:
        kinds: The kind of each class, such as OBSERVER (read-only) or BLIND.
        target_states: The fixed resulting state of each class, or ILLEGAL.
        table: The transitions, indexed by `[state, class]`.
        has_completed: Whether each class has an operation that returns.
        has_indeterminate: Whether each class has an operation that never returns. Updated in place.
        sensitive_classes: Scratch space with one entry for each class.
    """
    is_changed = True
    while is_changed:
        is_changed = False
        sensitive_count = indeterminate_count = 0
        for class_id in range(len(kinds)):
            has_indeterminate[class_id] = (
                has_indeterminate[class_id] != 0 and kinds[class_id] != OBSERVER
            )
            indeterminate_count += has_indeterminate[class_id]
            if kinds[class_id] != BLIND and (
                has_completed[class_id] or has_indeterminate[class_id]
            ):
                sensitive_classes[sensitive_count] = class_id
                sensitive_count += 1
        if indeterminate_count * sensitive_count > MAX_CLASS_PAIRS:
            return

        for class_id in range(len(kinds)):
            if has_indeterminate[class_id] and target_states[class_id] != ILLEGAL:
                illegal_count = 0
                while (
                    illegal_count < sensitive_count
                    and table[target_states[class_id], sensitive_classes[illegal_count]] == ILLEGAL
                ):
                    illegal_count += 1
                if illegal_count == sensitive_count:
                    has_indeterminate[class_id] = 0
                    is_changed = True
