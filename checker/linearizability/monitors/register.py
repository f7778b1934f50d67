"""The monitor for registers in which no value is written twice.

The checks are in register_zones.py and, for failed compare-and-sets that do not report the value
they saw, in failed_cas.py. This module applies them to prefixes, and extracts a minimal
counterexample.
"""

from __future__ import annotations

from bisect import bisect_left, bisect_right
from collections.abc import Iterable, Iterator, Sequence
from functools import partial
from typing import Any

from msgspec import Struct
from msgspec.structs import replace

from weaklink.checker.base.minimize import minimize_subset
from weaklink.checker.linearizability.encode.arrays import KernelBackend, as_list
from weaklink.checker.linearizability.encode.operations import (
    CAS,
    FAILED_CAS,
    FOREVER,
    READ,
    WRITE,
    Operation,
    take_prefix,
)
from weaklink.checker.linearizability.encode.register_values import (
    INITIAL_VALUE_ID,
    RegisterColumns,
    UniqueValueRegister,
    encode_unique_register,
)
from weaklink.checker.linearizability.monitors import failed_cas, register_zones
from weaklink.checker.linearizability.monitors.bad_prefix import (
    UNDECIDED,
    WHOLE_HISTORY,
    PrefixSearch,
    find_shortest_bad_prefix,
)
from weaklink.checker.linearizability.monitors.register_zones import (
    NEEDED,
    OPTIONAL,
    UNWRITTEN,
    BlockTable,
    ZoneViolation,
)
from weaklink.checker.models.base import Model
from weaklink.checker.models.register import CasRegisterModel, RegisterModel

PHANTOM = "phantom"
IMPOSSIBLE_CAS_FAILURE = "impossible cas failure"
DOUBLE_CAS = "double cas"
CAS_CYCLE = "cas cycle"
ORDER_WITHIN_BLOCK = "order within a block"
ORDER_BETWEEN_BLOCKS = "order between blocks"
SPURIOUS_CAS_FAILURE = "spurious cas failure"

PYTHON_US_PER_OP = 2  # approximate cost of the uncompiled zone check, in microseconds
# Most open operations return within this many ranks.
RETURN_WINDOW_RANKS = 63
MAX_FAILED_CAS_SCANNED = 50  # failures for which all other blocks are scanned


class RegisterConflict(Struct, frozen=True):
    """A contradiction in a register's history. Operations are indices into `values.ops`.

    An edge is a pair of operations in which the first returned before the second was called. Index
    -1 stands for the initial value.

    Attributes:
        kind: One of the constants of this module.
        ops: The conflicting operations.
        first_edge: For ORDER_BETWEEN_BLOCKS and ORDER_WITHIN_BLOCK, an edge whose values force the
            opposite order. For SPURIOUS_CAS_FAILURE, the edge to the failed compare-and-set from an
            operation that requires its expected value.
        second_edge: For ORDER_BETWEEN_BLOCKS, the edge in the other direction. For
            SPURIOUS_CAS_FAILURE, the edge from the failure to an operation that takes effect no
            later than the value is replaced; it is empty if nothing could replace the value before
            the failure returned.
        witnesses: Operations that observed indeterminate ones, and so prove that those took effect.
        values: The encoded register, a `UniqueValueRegister`.
    """

    kind: str
    ops: tuple[int, ...]
    first_edge: tuple[int, ...] = ()
    second_edge: tuple[int, ...] = ()
    witnesses: tuple[int, ...] = ()
    values: Any = None

    @property
    def indices(self) -> list[int]:
        """The sorted indices of the conflicting operations and those that prove they happened."""
        return sorted({*self.ops, *self.witnesses})

    @property
    def is_forced(self) -> bool:
        """Whether the conflicting operations contradict each other regardless of all others.

        If so, a conflict among a subset of the operations also holds in the full history.
        """
        return bool(self.second_edge) or self.kind in (DOUBLE_CAS, CAS_CYCLE, ORDER_WITHIN_BLOCK)


def is_applicable(model: Model, ops: Sequence[Operation]) -> bool:
    """Return whether the model is a register, so that this module's fast check may apply.

    That no value is written twice is verified later.
    """
    return type(model) in (RegisterModel, CasRegisterModel)


def find_first_violation(model: Model, ops: Sequence[Operation]) -> PrefixSearch:
    """Find the return that ends the shortest non-linearizable prefix.

    The generator returns its rank, or None if the key is linearizable. It returns UNDECIDED if a
    value is written twice, or if the failed compare-and-sets have too many possible placements.
    """
    if (values := encode_unique_register(model, ops)) is None:
        return UNDECIDED
    return (yield from find_shortest_bad_prefix(partial(_check_prefix, values), values.ranks))


def explain_violation(model: Model, ops: Sequence[Operation], end: int) -> RegisterConflict | None:
    """Return a minimized conflict in the prefix up to rank `end`.

    Returns None if the prefix is linearizable, or if only a search can show that it is not.
    """
    values = encode_unique_register(model, ops)
    conflict = _RegisterPrefix(values, end).find_conflict() if values else None
    return conflict and _minimize(conflict, end)


def _run_zone_check(
    values: UniqueValueRegister, end: int
) -> tuple[RegisterColumns, int, BlockTable, ZoneViolation]:
    """Run the linear-time register check (`check_zones`) on the events up to number `end`.

    Returns:
        The operations as integer columns, `end` in the event numbering of those columns, the table
            of writes and compare-and-set chains, and the violation found, if any.
    """
    speed = KernelBackend(register_zones.check_zones, PYTHON_US_PER_OP * len(values.ops))
    ops = RegisterColumns(
        *map(speed.convert, (values.call, values.ret, values.kind, values.old, values.new))
    )
    blocks = BlockTable(
        *map(speed.empty, register_zones.block_table_sizes(values.value_count, len(values.ranks)))
    )
    last = bisect_right(values.ranks, end) - 1
    return ops, last, blocks, speed.run(register_zones.check_zones, ops, last, blocks)


def _check_prefix(values: UniqueValueRegister, end: int) -> int | range | None:
    """Check whether a register's history is linearizable up to event number `end`.

    Returns None if it is, and UNDECIDED if a search is needed. Otherwise returns an event number by
    which it is not, or a range that estimates where the violation is.
    """
    ops, last, blocks, (kind, rank, _, _) = _run_zone_check(values, end)
    if kind != register_zones.NO_VIOLATION:
        return values.ranks[rank] if rank < last else end
    stuck = (
        failed_cas.place_failed_cas(ops, last, blocks)
        if values.has_failed_cas
        else failed_cas.PLACED
    )
    if stuck >= 0:  # The rank may be slightly early, because the sweep uses later responses.
        return range(stuck, stuck + RETURN_WINDOW_RANKS)
    return None if stuck == failed_cas.PLACED else UNDECIDED


class _RegisterPrefix:
    """A checked prefix, from which the operations behind a violation are extracted.

    Operations are indices into `values.ops`, with -1 for none. Ranks are dense, and `_rets` is
    FOREVER for operations that are pending at the end of the prefix.
    """

    def __init__(self, values: UniqueValueRegister, end: int) -> None:
        """Check a register's history up to event number `end`, and keep the result to explain it.

        `values` holds the register's operations, with integer IDs in place of values.
        """
        ops, last, blocks, self._violation = _run_zone_check(values, end)
        call_count = bisect_right(ops.call, last)
        self._calls, rets, self._kind, self._old, self._new = (
            as_list(column[:call_count]) for column in ops
        )
        self._rets = [ret if ret <= last else FOREVER for ret in rets]
        self._blocks = BlockTable(*map(as_list, blocks))
        self._values, self._writer = values, self._blocks.writer

    def find_conflict(self) -> RegisterConflict | None:
        """Return operations in this history prefix that contradict each other, or None.

        Violations that involve several failed compare-and-sets together are not found.
        """
        conflict = self._zone_conflict() or (
            self._values.has_failed_cas and self._find_spurious_failure()
        )
        return replace(conflict, values=self._values) if conflict else None

    def _zone_conflict(self) -> RegisterConflict | None:
        """Build a conflict from the violation that `check_zones` found; None if it found none."""
        kind, _, a, b = self._violation
        if kind == register_zones.IMPOSSIBLE_CAS_FAILURE:
            return RegisterConflict(IMPOSSIBLE_CAS_FAILURE, (a,))
        if kind == register_zones.PHANTOM:
            path = [a]
            while (writer := self._writer[self._old[path[-1]]]) >= 0:
                path.append(writer)
            return RegisterConflict(PHANTOM, tuple(path))
        if kind == register_zones.DOUBLE_CAS:
            ops = [i for i in (self._writer[self._old[a]], a, b) if i >= 0]
            return RegisterConflict(DOUBLE_CAS, tuple(ops), witnesses=self._find_witnesses(a, b))
        if kind == register_zones.ORDER_WITHIN_BLOCK:
            return self._within_block_conflict(a)
        if kind == register_zones.ORDER_BETWEEN_BLOCKS:
            return self._between_blocks_conflict(self._op_called_at(a), self._op_called_at(b))
        return self._cas_cycle_conflict() if kind == register_zones.CAS_CYCLE else None

    def _op_called_at(self, rank: int) -> int:
        """Return the index of the operation whose call is event number `rank`."""
        return bisect_left(self._calls, rank)

    def _op_returning_at(self, rank: int) -> int:
        """Return the index of the operation whose return is event number `rank`; -1 for -1."""
        return self._rets.index(rank) if rank >= 0 else -1

    def _op_value(self, i: int) -> int:
        """Return the value that operation `i` wrote, or else the value that it read."""
        return self._new[i] if self._new[i] >= 0 else self._old[i]

    def _value_writer(self, i: int) -> int:
        """Return the index of the writer of the value that operation `i` wrote or read, or -1."""
        return self._writer[self._op_value(i)] if i >= 0 else -1

    def _iter_chain(self, value: int) -> Iterator[int]:
        """Yield the value ID `value`, then each value that a compare-and-set replaced it with."""
        while value >= 0:
            yield value
            value = self._blocks.successor[value]

    def _cas_path(self, value: int, last: int) -> list[int]:
        """Return the compare-and-sets that lead from `value` to `last`, or [] if none do."""
        writers = []
        for later in self._iter_chain(value):
            writers.append(self._writer[later])
            if later == last:
                return writers[1:]
        return []

    def _find_witnesses(self, *indices: int) -> tuple[int, ...]:
        """Return the operations that prove that the pending ones among `indices` took effect.

        A witness that is itself pending is followed by its witness, and so on.
        """
        witnesses: dict[int, None] = {}
        for i in indices:
            while self._rets[i] == FOREVER:
                i = self._blocks.witness[self._new[i]]
                witnesses[i] = None
        return tuple(i for i in witnesses if i not in indices)

    def _pending_witnesses(self, involved: Iterable[int]) -> tuple[int, ...]:
        """Return the operations that prove that the pending ones in `involved` took effect."""
        return self._find_witnesses(*[i for i in involved if self._rets[i] == FOREVER])

    def _within_block_conflict(self, value: int) -> RegisterConflict:
        """Build the conflict for a compare-and-set chain whose order contradicts real time.

        The writer or a reader of `value` returned before an operation earlier in the chain was
        called.
        """
        later, call = self._writer[value], self._blocks.prior_call[value]
        if self._rets[later] > call:
            call = max(call, self._calls[later])
            reads = (i for i, kind in enumerate(self._kind) if kind == READ)
            later = next(i for i in reads if self._old[i] == value and self._rets[i] < call)
        earlier = self._op_called_at(call)
        chain = self._value_writer(earlier), *self._cas_path(self._op_value(earlier), value)
        involved = dict.fromkeys(i for i in (*chain, earlier, later) if i >= 0)
        return RegisterConflict(
            ORDER_WITHIN_BLOCK,
            tuple(involved),
            (later, earlier),
            witnesses=self._pending_witnesses(involved),
        )

    def _cas_cycle_conflict(self) -> RegisterConflict:
        """Build the conflict for compare-and-sets that each expect another's value, in a cycle."""
        state, block = self._blocks.state, self._blocks.block
        value = next(new for new in self._new if new >= 0 > block[new] and state[new] == NEEDED)
        i, path = self._writer[value], []
        while i not in path:
            path.append(i)
            i = self._writer[self._old[i]]
        cycle = path[path.index(i) :][::-1]
        if any(self._rets[j] != FOREVER for j in cycle):
            return RegisterConflict(CAS_CYCLE, tuple(cycle))
        witness = next(
            witness for j in cycle if (witness := self._blocks.witness[self._new[j]]) not in cycle
        )
        return RegisterConflict(
            CAS_CYCLE, tuple(cycle), witnesses=(witness, *self._find_witnesses(witness))
        )

    def _between_blocks_conflict(self, late_a: int, late_b: int) -> RegisterConflict:
        """Build the conflict for two writes that real-time order requires each to come first.

        `late_a` and `late_b` are the last-called operations on the value of each write or on its
        compare-and-set successors.
        """
        early_a, early_b = (
            self._op_returning_at(self._blocks.start[self._blocks.block[self._op_value(late)]])
            for late in (late_a, late_b)
        )
        first, second = self._simplest_edge(early_a, late_b), self._simplest_edge(early_b, late_a)
        involved: dict[int, None] = {}
        for i, j in ((first[0], second[1]), (second[0], first[1])):
            ends = [x for x in (i, j) if x >= 0]
            value_a, value_b = self._op_value(ends[0]), self._op_value(ends[-1])
            cas_path = self._cas_path(value_a, value_b) or self._cas_path(value_b, value_a)
            involved |= {
                x: None for x in (*map(self._value_writer, ends), *ends, *cas_path) if x >= 0
            }
        return RegisterConflict(
            ORDER_BETWEEN_BLOCKS, tuple(involved), first, second, self._pending_witnesses(involved)
        )

    def _simplest_edge(self, early: int, late: int) -> tuple[int, int]:
        """Restate "operation `early` returned before `late` was called" in terms of writes.

        Each index is replaced by that of its value's writer if the statement stays true, which
        keeps reads out of the explanation.
        """
        for a in (self._value_writer(early), early):
            for b in (self._value_writer(late), late):
                if a >= 0 and b >= 0 and self._rets[a] < self._calls[b]:
                    return a, b
        return early, late

    def _find_spurious_failure(self) -> RegisterConflict | None:
        """Find a failed compare-and-set whose expected value was current throughout.

        The zone check must have passed. The value was written before the failure was called if an
        operation on it, or on a later value of its chain, had returned by then. It was still
        current when the failure returned if an operation on it or on an earlier value, or the next
        compare-and-set of the chain, was only called afterwards; or if nothing could have replaced
        it. In other cases several failures conflict with each other, which only the sweep in
        failed_cas.py can detect.
        """
        calls, rets, old = self._calls, self._rets, self._old
        failed = [
            i
            for i, kind in enumerate(self._kind)
            if kind == FAILED_CAS and rets[i] != FOREVER and self._blocks.state[old[i]] != UNWRITTEN
        ]
        failed.sort(key=lambda i: -rets[i])
        written_by = self._written_by_ranks()
        for i in failed:
            if written_by.get(old[i], FOREVER) < calls[i] and rets[i] < self._present_until(old[i]):
                return self._spurious_failure_conflict(
                    i, written_by[old[i]], self._op_called_at(self._present_until(old[i]))
                )
        for i in failed[:MAX_FAILED_CAS_SCANNED]:
            if written_by.get(old[i], FOREVER) < calls[i] and self._is_last_value(old[i], rets[i]):
                return self._spurious_failure_conflict(i, written_by[old[i]], None)
        return None

    def _written_by_ranks(self) -> dict[int, int]:
        """Map each value that was certainly written to the event by which that had happened."""
        written_by, heads = {}, self._blocks.heads
        for head in heads[: heads.index(-1)]:
            rank = FOREVER
            for value in reversed(list(self._iter_chain(head))):
                rank = written_by[value] = min(rank, self._blocks.min_ret[value])
        return written_by

    def _present_until(self, value: int) -> int:
        """Return the event number until which the register must still have held `value`."""
        blocks, successor = self._blocks, self._blocks.successor[value]
        replaced = self._calls[self._writer[successor]] if successor >= 0 else -1
        return max(blocks.prior_call[value], blocks.max_call[value], replaced)

    def _is_last_value(self, value: int, ret: int) -> bool:
        """Return whether nothing can have replaced `value` before event number `ret`.

        This holds if no compare-and-set can replace it, and every other write either must come
        before it or is called later.
        """
        blocks, own_block = self._blocks, self._blocks.block[value]
        for i in range(bisect_left(self._calls, ret)):
            new = self._new[i]
            if self._kind[i] == CAS and self._old[i] == value:
                return False
            is_other = self._kind[i] == WRITE and new != own_block
            if is_other and (
                blocks.state[new] == OPTIONAL or blocks.start[new] > blocks.end[own_block]
            ):
                return False
        return blocks.successor[value] < 0  # type: ignore[no-any-return]

    def _spurious_failure_conflict(
        self, failed: int, written_by: int, late: int | None
    ) -> RegisterConflict:
        """Build the conflict for a compare-and-set that failed although its value matched.

        `failed` is its operation index. The expected value was written by event number
        `written_by`, and stayed until the operation at index `late` was called. `late` is None if
        nothing could have replaced the value.
        """
        old, early = self._old[failed], self._op_returning_at(written_by)
        writer = self._writer[old]
        if writer >= 0 and self._rets[writer] < self._calls[failed]:
            early = writer  # the simplest explanation
        ops: list[int] = []
        for i in (early, late):
            if i is not None and i >= 0:
                value = self._op_value(i)
                ops += (
                    self._writer[value],
                    *self._cas_path(value, old),
                    *self._cas_path(old, value),
                    i,
                )
        involved = dict.fromkeys(i for i in (*ops, writer, failed) if i >= 0)
        second = () if late is None else (failed, late)
        return RegisterConflict(
            SPURIOUS_CAS_FAILURE,
            tuple(involved),
            (early, failed),
            second,
            self._pending_witnesses(involved),
        )


# Minimizing a conflict, and checking its operations in isolation.

# A conflict is grounded if it includes the writes that its compare-and-set chains start from. An
# ungrounded conflict is only minimized up to this size.
MAX_UNGROUNDED_OPS = 16
MAX_GROUNDED_OPS = 400  # limit on the size of a conflict with its chains


def standalone_ops(
    conflict: RegisterConflict, end: int, indices: Sequence[int] | None = None
) -> list[Operation]:
    """Return a conflict's operations (or those at `indices`) as a self-contained history.

    A chain may start before these operations. A compare-and-set whose expected value none of them
    wrote therefore becomes a write. If the conflict depends on the chain starting at the initial
    value, it becomes a compare-and-set from that value instead. Any contradiction in the result
    also holds with the original comparisons. The operations are in call order, and cut off at rank
    `end`.
    """
    values, indices = conflict.values, conflict.indices if indices is None else indices
    writer = {values.new[i]: i for i in indices if values.new[i] >= 0}
    initial_cas = _find_initial_cas(conflict, writer)
    ops = []
    for i in indices:
        op = values.ops[i]
        lacks_writer = values.kind[i] == CAS and values.old[i] not in (INITIAL_VALUE_ID, *writer)
        if lacks_writer and i == initial_cas:
            op = replace(op, value=(values.model.initial()[0], op.written_value))
        elif lacks_writer and conflict.kind != PHANTOM:
            op = replace(op, f="write", value=op.written_value)
        ops.append(op)
    return list(take_prefix(ops, end))


def _find_initial_cas(conflict: RegisterConflict, writer: dict[int, int]) -> int:
    """Return the index of the compare-and-set that must be linked to the initial value.

    It is the first one in `conflict` on the chain that starts at that value. Returns -1 if there is
    none, or if the conflict does not depend on that chain coming first. `writer` maps value IDs to
    operation indices.
    """
    values, last = conflict.values, -1
    if conflict.second_edge and min(conflict.first_edge[0], conflict.second_edge[0]) < 0:
        i = (conflict.second_edge if conflict.first_edge[0] < 0 else conflict.first_edge)[1]
        value = values.new[i] if values.new[i] >= 0 else values.old[i]
        while value in writer and values.kind[writer[value]] == CAS:
            last = writer[value]
            value = values.old[last]
    return last


def _minimize(conflict: RegisterConflict, end: int) -> RegisterConflict:
    """Shrink a register conflict to a minimal set of operations with the same violation.

    Only events up to number `end` count. A conflict that depends on operations outside it is not
    shrunk.
    """
    if not conflict.is_forced and conflict.kind != SPURIOUS_CAS_FAILURE:
        return conflict
    grounded = _add_source_writes(conflict)
    conflict = grounded or conflict
    if not conflict.is_forced or not (grounded or len(conflict.indices) <= MAX_UNGROUNDED_OPS):
        return conflict

    def check_subset(subset: list[int]) -> RegisterConflict | None:
        return _recheck_subset(
            conflict, _drop_unwritten(conflict.values, subset) if grounded else subset, end
        )

    kept = minimize_subset(conflict.indices, lambda subset: check_subset(subset) is not None)
    smaller = check_subset(kept) if kept != conflict.indices else None
    return (grounded and smaller and _add_source_writes(smaller)) or smaller or conflict


def _add_source_writes(conflict: RegisterConflict) -> RegisterConflict | None:
    """Extend each compare-and-set in the conflict back to a plain write or the initial value.

    Without these writes, the compare-and-set would appear to be the anomaly. Returns None if the
    result would exceed MAX_GROUNDED_OPS.
    """
    values, involved = conflict.values, set(conflict.indices)
    writer = {new: i for i, new in enumerate(values.new) if new >= 0}
    for i in conflict.indices:
        while values.kind[i] == CAS and (i := writer.get(values.old[i], i)) not in involved:
            involved.add(i)
            if len(involved) > MAX_GROUNDED_OPS:
                return None
    return replace(conflict, ops=(*sorted(involved.difference(conflict.indices)), *conflict.ops))


def _drop_unwritten(values: UniqueValueRegister, indices: list[int]) -> list[int]:
    """Repeatedly drop the operations that saw a value that no remaining operation wrote.

    `indices` and the result are indices into the register's operations, `values.ops`.
    """
    while True:
        written = {INITIAL_VALUE_ID, *(values.new[i] for i in indices)}
        remaining = [
            i for i in indices if values.kind[i] not in (READ, CAS) or values.old[i] in written
        ]
        if remaining == indices:
            return remaining
        indices = remaining


def _recheck_subset(
    conflict: RegisterConflict, indices: Sequence[int], end: int
) -> RegisterConflict | None:
    """Return the same type of conflict among only the operations at `indices`, or None.

    Only events up to number `end` count. The smaller conflict must hold regardless of all other
    operations.
    """
    values = encode_unique_register(conflict.values.model, standalone_ops(conflict, end, indices))
    result = _RegisterPrefix(values, WHOLE_HISTORY).find_conflict() if values else None
    if result is None or result.kind != conflict.kind or not result.is_forced:
        return None
    ops, first_edge, second_edge, witnesses = (
        tuple(indices[i] if i >= 0 else i for i in group)
        for group in (result.ops, result.first_edge, result.second_edge, result.witnesses)
    )
    return RegisterConflict(conflict.kind, ops, first_edge, second_edge, witnesses, conflict.values)
