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
from weaklink.checker.linearizability.decide.monitors import failed_cas, register_zones
from weaklink.checker.linearizability.decide.monitors.bad_prefix import (
    UNDECIDED,
    WHOLE_HISTORY,
    PrefixSearch,
    find_shortest_bad_prefix,
)
from weaklink.checker.linearizability.decide.monitors.block_table import (
    NEEDED,
    OPTIONAL,
    UNWRITTEN,
    BlockTable,
    allocate_block_table,
)
from weaklink.checker.linearizability.decide.monitors.register_zones import ZoneViolation
from weaklink.checker.linearizability.encode.arrays import as_list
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
from weaklink.checker.models.base import Model
from weaklink.checker.models.register import CasRegisterModel, RegisterModel

PHANTOM = "phantom"
IMPOSSIBLE_CAS_FAILURE = "impossible cas failure"
DOUBLE_CAS = "double cas"
CAS_CYCLE = "cas cycle"
ORDER_WITHIN_BLOCK = "order within a block"
ORDER_BETWEEN_BLOCKS = "order between blocks"
SPURIOUS_CAS_FAILURE = "spurious cas failure"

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
        """The sorted indices of all operations that are needed to show this conflict.

        These are the conflicting operations and their witnesses. A witness is an operation whose
        result proves that a pending write took effect.
        """
        return sorted({*self.ops, *self.witnesses})

    @property
    def is_forced(self) -> bool:
        """Whether the conflicting operations contradict each other whatever else happened.

        If so, the conflict can be found in a subset of the history, and still holds in the full
        history.
        """
        return bool(self.second_edge) or self.kind in (DOUBLE_CAS, CAS_CYCLE, ORDER_WITHIN_BLOCK)


def is_applicable(model: Model, ops: Sequence[Operation]) -> bool:
    """Return whether `model` is a register, with or without compare-and-set.

    This module's fast check also requires that no value is written twice. The check itself verifies
    that requirement, so `ops` is unused here.
    """
    return type(model) in (RegisterModel, CasRegisterModel)


def find_first_violation(model: Model, ops: Sequence[Operation]) -> PrefixSearch:
    """Find the first response at which a register's history stops being linearizable.

    This is a generator, so that the caller can interrupt the work.

    Returns:
        The event number of that response, or None if the whole history is linearizable. The result
            is UNDECIDED if a value is written twice, or if the failed compare-and-sets have too
            many possible orders.
    """
    if (values := encode_unique_register(model, ops)) is None:
        return UNDECIDED
    return (yield from find_shortest_bad_prefix(partial(_check_prefix, values), values.ranks))


def explain_violation(model: Model, ops: Sequence[Operation], end: int) -> RegisterConflict | None:
    """Explain why a register's history is not linearizable up to event number `end`.

    Returns a minimal set of contradicting operations. The result is None if that part of the
    history is linearizable, or if only a full search could find the violation.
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
    ops = RegisterColumns(values.call, values.ret, values.kind, values.old, values.new)
    blocks = allocate_block_table(values.value_count, len(values.ranks))
    last = bisect_right(values.ranks, end) - 1
    return ops, last, blocks, register_zones.check_zones(ops, last, blocks)


def _check_prefix(values: UniqueValueRegister, end: int) -> int | range | None:
    """Check whether a register's history is linearizable up to event number `end`.

    Returns:
        None if the history is linearizable, and UNDECIDED if only a full search can tell. Otherwise
            the result locates the violation. It is either an event number by which the violation
            has occurred, or an estimated range of event numbers.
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
        self._values = values
        self._writer = self._blocks.writer

    def find_conflict(self) -> RegisterConflict | None:
        """Return operations in this history prefix that contradict each other, or None.

        Violations that involve several failed compare-and-sets together are not found.
        """
        conflict = self._zone_conflict() or (
            self._values.has_failed_cas and self._find_spurious_failure()
        )
        return replace(conflict, values=self._values) if conflict else None

    def _zone_conflict(self) -> RegisterConflict | None:
        """Return the operations that show the violation found by the fast register check.

        The constructor has already run that check (`check_zones`). Returns None if the check found
        no violation.
        """
        kind, _, a, b = self._violation  # register_zones.py defines `a` and `b` for each kind.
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
        """Return the ID of the value that operation `i` wrote, or that it read if it wrote none."""
        return self._new[i] if self._new[i] >= 0 else self._old[i]

    def _value_writer(self, i: int) -> int:
        """Return the index of the operation that wrote the value of operation `i`.

        For a read, that is the write whose value the read returned. For a write, it is `i` itself.
        The result is -1 if no operation wrote the value, or if `i` is -1.
        """
        return self._writer[self._op_value(i)] if i >= 0 else -1

    def _iter_chain(self, value: int) -> Iterator[int]:
        """Yield the value ID `value`, followed by its successors in order."""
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
        """Return the indices of the witnesses of the pending operations among `indices`.

        A pending write has no response. Its witness is an operation that observed the written
        value, which proves that the write took effect. If a witness is pending too, its own witness
        is included, and so on.
        """
        witnesses: dict[int, None] = {}
        for i in indices:
            while self._rets[i] == FOREVER:
                i = self._blocks.witness[self._new[i]]
                witnesses[i] = None
        return tuple(i for i in witnesses if i not in indices)

    def _pending_witnesses(self, involved: Iterable[int]) -> tuple[int, ...]:
        """Return the indices of operations that prove that pending writes took effect."""
        return self._find_witnesses(*[i for i in involved if self._rets[i] == FOREVER])

    def _within_block_conflict(self, value: int) -> RegisterConflict:
        """Build the counterexample for compare-and-sets whose order contradicts real time.

        The compare-and-sets form a chain, in which each expects the value of the previous one.
        `value` is the ID of a value in that chain. An operation that wrote or read `value` returned
        before an operation on an earlier value was called.
        """
        later = self._writer[value]
        call = self._blocks.prior_call[value]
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
        """Build the counterexample for compare-and-sets that depend on each other in a cycle.

        Each of them expects the value that the previous one wrote, so none can have been first.
        """
        state = self._blocks.state
        block = self._blocks.block
        value = next(
            new for new in self._new if new >= 0 and block[new] < 0 and state[new] == NEEDED
        )
        i = self._writer[value]
        path = []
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
        """Build the counterexample for two writes that must each precede the other.

        A block consists of a write, the compare-and-sets that build on its value, and the reads of
        those values. Blocks cannot interleave. Here, each of two blocks has an operation that
        returned before an operation of the other block was called.

        `late_a` and `late_b` are the indices of the last-called operation in each block.
        """
        early_a, early_b = (
            self._op_returning_at(self._blocks.start[self._blocks.block[self._op_value(late)]])
            for late in (late_a, late_b)
        )
        first = self._simplest_edge(early_a, late_b)
        second = self._simplest_edge(early_b, late_a)

        # Each block has the source of one edge and the target of the other.
        involved: dict[int, None] = {}
        for i, j in ((first[0], second[1]), (second[0], first[1])):
            ends = [op for op in (i, j) if op >= 0]
            value_a = self._op_value(ends[0])
            value_b = self._op_value(ends[-1])
            cas_path = self._cas_path(value_a, value_b) or self._cas_path(value_b, value_a)
            involved |= {
                op: None for op in (*map(self._value_writer, ends), *ends, *cas_path) if op >= 0
            }
        return RegisterConflict(
            ORDER_BETWEEN_BLOCKS, tuple(involved), first, second, self._pending_witnesses(involved)
        )

    def _simplest_edge(self, early: int, late: int) -> tuple[int, int]:
        """Simplify a real-time ordering of two operations by replacing reads with writes.

        Operation `early` returned before operation `late` was called. Each is replaced by the
        operation that wrote its value, provided that the ordering still holds. Returns the
        resulting pair of indices.
        """
        for a in (self._value_writer(early), early):
            for b in (self._value_writer(late), late):
                if a >= 0 and b >= 0 and self._rets[a] < self._calls[b]:
                    return a, b
        return early, late

    def _find_spurious_failure(self) -> RegisterConflict | None:
        """Find a compare-and-set that failed although the register held its expected value.

        Call this only if `check_zones` found no violation. A failure is reported if both of the
        following are certain. Here, a chain is a sequence of values that compare-and-sets link
        together.

        First, the value was written before the failed operation was called. The proof is an
        operation on that value, or on a later value of its chain, that had returned by then.

        Second, the value was still current when the failed operation returned. The proof is an
        operation that was called afterwards: one on that value, one on an earlier value, or the
        chain's next compare-and-set. It also suffices that nothing could have replaced the value.

        Returns None if there is no such failure. Contradictions among several failures are left to
        failed_cas.py.
        """
        calls = self._calls
        rets = self._rets
        old = self._old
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
        """Return, for each value ID, the event number by which the value had been written.

        Only values that were certainly written are included. The event is the earliest return of an
        operation on the value, or on a later value that compare-and-sets derived from it.
        """
        written_by = {}
        heads = self._blocks.heads
        for head in heads[: heads.index(-1)]:
            rank = FOREVER
            for value in reversed(list(self._iter_chain(head))):
                rank = written_by[value] = min(rank, self._blocks.min_ret[value])
        return written_by

    def _present_until(self, value: int) -> int:
        """Return the event number until which the register must still have held `value`."""
        blocks = self._blocks
        successor = self._blocks.successor[value]
        replaced = self._calls[self._writer[successor]] if successor >= 0 else -1
        return max(blocks.prior_call[value], blocks.max_call[value], replaced)

    def _is_last_value(self, value: int, ret: int) -> bool:
        """Return whether `value` must have stayed in the register until event number `ret`.

        `value` is the ID of a written value. Two conditions must hold. First, no compare-and-set
        can have replaced the value. Second, every other write is either ordered before the value's
        write or called after `ret`.
        """
        blocks = self._blocks
        own_block = self._blocks.block[value]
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
        """Build the counterexample for a compare-and-set that should not have failed.

        The register held the expected value for the whole duration of the compare-and-set.

        Args:
            failed: The index of the failed compare-and-set.
            written_by: The event number by which the expected value had been written.
            late: The index of a later operation that shows that the value was still there. None
                means that nothing could have replaced the value.
        """
        old = self._old[failed]
        early = self._op_returning_at(written_by)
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
    """Return the operations of a register conflict as a history that can be checked alone.

    A compare-and-set may expect a value whose write is not among these operations. Such a
    compare-and-set is converted to a plain write. However, if the conflict relies on its descent
    from the initial value, it is changed to expect the initial value. Any contradiction in the
    result also holds in the original history.

    Args:
        conflict: Operations that cannot be linearized together.
        end: The event number at which the history is cut off.
        indices: The indices of the operations to include. Defaults to all in `conflict`.

    Returns:
        The operations in call order.
    """
    values = conflict.values
    indices = conflict.indices if indices is None else indices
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
    """Return the index of a conflict's first compare-and-set after the initial value.

    Compare-and-sets form a chain when each expects the value of the previous one. Some conflicts
    rely on a chain that starts at the register's initial value, because that chain precedes all
    other writes. The result is the earliest operation of that chain within `conflict`, or -1 if the
    conflict relies on no such operation.

    `writer` maps each value ID to the index of the operation that wrote the value.
    """
    values = conflict.values
    if not conflict.second_edge:
        return -1
    # An edge is `(source, target)`, and the source -1 is the initial value.
    if conflict.first_edge[0] < 0:
        target = conflict.second_edge[1]
    elif conflict.second_edge[0] < 0:
        target = conflict.first_edge[1]
    else:
        return -1

    value = values.new[target] if values.new[target] >= 0 else values.old[target]
    last = -1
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
    if smaller and grounded:
        return _add_source_writes(smaller) or smaller
    return smaller or conflict


def _add_source_writes(conflict: RegisterConflict) -> RegisterConflict | None:
    """Return `conflict` plus the writes of the values that its compare-and-sets expect.

    If such a write is itself a compare-and-set, the search continues back to a plain write or the
    initial value. Without these writes, a compare-and-set would appear to have matched a value that
    was never written.

    Returns None if the result would have more than MAX_GROUNDED_OPS operations.
    """
    values = conflict.values
    involved = set(conflict.indices)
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
    """Check whether a subset of a conflict's operations still shows the same violation.

    `indices` selects the operations, and events after number `end` are ignored.

    Returns:
        The smaller conflict, if it has the same kind and holds regardless of all other operations.
            Otherwise None.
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
