"""What the searches share: slices of work, a meter of memory, and what comes out."""

from __future__ import annotations

from collections.abc import Generator, Sequence
from typing import Any, Protocol, TypeVar

from msgspec import Struct

from weaklink.checker.linearizability.encode.operations import Operation, classify_ops
from weaklink.checker.linearizability.search.state_table import ILLEGAL, StateTable
from weaklink.checker.models.base import BLIND, OBSERVER, Model

T = TypeVar("T")

CONFIGS_PER_SLICE = 512  # configurations looked at between two times that a search can be stopped

BYTES_PER_CONFIG = 300  # measured: a tuple of ints, its place in a dict and in a heap


# A search stops after every slice, and yields how many configurations it holds. It returns what an
# exact algorithm does: the rank of a return up to which there is no order, or None if there is one.
ResumableSearch = Generator[int, None, int | None]

MAX_HOTSPOT_OPS = 10  # operations that are named as those that made a key hard


class SearchSteps(Protocol):
    """What Progress asks of the scan that a search goes through."""

    def return_rank(self, k: int) -> int:
        """The rank of the return at step k."""
        ...

    def open_history_indices(self, k: int) -> list[int]:
        """The places in the history (Task.at) of the tasks open at step k, those of unknown outcome
        first, then those that return first."""
        ...


class SearchProgress:
    """How far the search of one key has come, for the case that it is not decided.

    `proved_rank` is the rank of the last event up to which the key's history is proved linearizable, -1
    where nothing is: any configuration that comes past a return proves it, also one of a narrow
    beam or of a depth-first search. Only searches of the key's own model may say so.
    """

    def __init__(self) -> None:
        self.proved_rank = -1
        self._peak_count = 0
        self._peak_step: tuple[SearchSteps, int] | None = None

    def record_reached(self, scan: SearchSteps, k: int) -> None:
        """A configuration has come past every return before step k."""
        if k > 0:
            self.proved_rank = max(self.proved_rank, scan.return_rank(k - 1))

    def record_explored(self, scan: SearchSteps, k: int, count: int) -> None:
        """A search of any kind has looked at so many configurations at step k."""
        if count > self._peak_count:
            self._peak_count = count
            self._peak_step = scan, k

    @property
    def hotspot_ops(self) -> list[int]:
        """The places of operations open where most configurations were looked at, those of unknown
        outcome first, at most MOST_HARD."""
        if self._peak_step is None:
            return []
        scan, k = self._peak_step
        return scan.open_history_indices(k)[:MAX_HOTSPOT_OPS]


def run_to_completion(generator: Generator[Any, None, T]) -> T:
    """What a search returns, or any other work that stops now and then, without stopping it."""
    while True:
        try:
            next(generator)
        except StopIteration as stop:
            result: T = stop.value
            return result


class MemoryMeter:
    """Counts the configurations that searches remember."""

    def __init__(self, limit_bytes: int) -> None:
        self.limit = max(1, limit_bytes // BYTES_PER_CONFIG)
        self.used = 0

    @property
    def is_full(self) -> bool:
        """Whether the limit has been passed."""
        return self.used > self.limit


# The order in which both searches go through a key: from one return to the next.

MAX_CLASS_PAIRS = 1_000_000  # of classes that `drop_idle` compares


class OpenOpGroup(Struct, frozen=True, gc=False):
    """The open tasks of one class. `bits` are in the order of their returns, those that never
    return last, by call: the first that is not linearized yet is the only candidate (rule R2)."""

    op_class: int
    bits: tuple[int, ...]


class StepView(Struct, frozen=True):
    """What is open at one step. `observers` are (bit, class); `new_observers` those of them called since
    the step before. `blind_mask` has the bits of the blind writes that will return."""

    bit: int
    op_class: int
    observers: tuple[tuple[int, int], ...]
    new_observers: tuple[tuple[int, int], ...]
    blind_writes: tuple[OpenOpGroup, ...]
    updates: tuple[OpenOpGroup, ...]
    blind_mask: int


class EventScan:
    """One key's tasks as steps, with its state table. `drop` leaves out the tasks that make no
    difference to whether there is an order.

    At step k the task `returns[k]` must be linearized, and the tasks that have been called before
    that and have not returned are open. Each open task has a bit of a mask: a returned task's bit
    is used again, so masks are as wide as the most tasks that were ever open together (and may be
    wider than 64 bits).
    """

    def __init__(self, model: Model, ops: Sequence[Operation], *, prune: bool = True) -> None:
        op_classes, class_of = classify_ops(ops)
        self.table = StateTable(model, op_classes)
        table, count = self.table, len(op_classes)
        has_completed, has_indeterminate = [0] * count, [0] * count
        for op, c in zip(ops, class_of, strict=True):
            if op.is_certain:
                has_completed[c] = 1
            elif table.kinds[c] != OBSERVER:
                has_indeterminate[c] = 1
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
        """The rank of the return at step k."""
        return self.ops[self.returns[k]].ret

    def open_history_indices(self, k: int) -> list[int]:
        """The places in the history of the tasks open at step k, those of unknown outcome first,
        then those that return first."""
        return [self.ops[i].op_id for i in self.open_ops(k)]

    def open_ops(self, k: int) -> list[int]:
        """The tasks open at step k, as places in `tasks`, in the order of `open`."""
        return [*self.indeterminate[: self._indeterminate_counts[k]], *self._open_by_step[k]]

    def _assign_bits(self) -> tuple[list[int], list[list[int]], list[int]]:
        """Each task's bit; at each step the open tasks that will return, by return; and the number
        of those tasks called by then that never will."""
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
        """What is open at step k; remembered, since a depth-first search comes back."""
        cached = self._views.get(k)
        if cached is None:
            cached = self._views[k] = self._build_view(k)
        return cached

    def _build_view(self, k: int) -> StepView:
        kinds, class_of, bits = self.table.kinds, self.class_of, self.bits
        previous_ret = self.ops[self.returns[k - 1]].ret if k else -1
        observers: list[tuple[int, int]] = []
        new_observers: list[tuple[int, int]] = []
        groups: tuple[dict[int, list[int]], dict[int, list[int]]] = ({}, {})
        blind_mask = 0
        for i in self._open_by_step[k]:
            c, bit = class_of[i], bits[i]
            kind = kinds[c]
            if kind == OBSERVER:
                observers.append((bit, c))
                if self.ops[i].call > previous_ret:
                    new_observers.append((bit, c))
                continue
            if kind == BLIND:
                blind_mask |= bit
            groups[kind == BLIND].setdefault(c, []).append(bit)
        for i in self.indeterminate[: self._indeterminate_counts[k]]:
            c = class_of[i]
            groups[kinds[c] == BLIND].setdefault(c, []).append(bits[i])
        updates, blind = (
            tuple(OpenOpGroup(c, tuple(members)) for c, members in group.items())
            for group in groups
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
    """Find the tasks of unknown outcome that do not matter: observers, and updates that nothing
    could tell. By class, `has_completed` says whether some task returns, and `has_indeterminate` whether some task never
    does; that is cleared where these can be left out. `sensitive_classes` is room for a list of classes.
    This works on a Table and lists, and as a part of a kernel on arrays.

    An update that may be left out can be dropped if in every state after it only blind operations
    are legal. Proof: where it was taken, a blind operation (or nothing) comes next; leave it out,
    and that one is still legal and leads to the same state. The other way round is plain. A refused
    compare-and-set that does not say what it saw is legal in most states, so it keeps such updates
    in: they may be what made the value differ. Dropping one may bare another, hence the loop.
    """
    is_changed = True
    while is_changed:
        is_changed = False
        count = indeterminate_count = 0
        for c in range(len(kinds)):
            has_indeterminate[c] = has_indeterminate[c] != 0 and kinds[c] != OBSERVER
            indeterminate_count += has_indeterminate[c]
            if kinds[c] != BLIND and (has_completed[c] or has_indeterminate[c]):
                sensitive_classes[count] = c
                count += 1
        if indeterminate_count * count > MAX_CLASS_PAIRS:
            return
        for c in range(len(kinds)):
            if has_indeterminate[c] and target_states[c] != ILLEGAL:
                t = 0
                while t < count and table[target_states[c], sensitive_classes[t]] == ILLEGAL:
                    t += 1
                if t == count:
                    has_indeterminate[c], is_changed = 0, True
