"""Registers in which no value is written twice: whether there is an order, and why not.

The rules are in blocks.py, and for refusals that do not say what they saw in refused_cas.py. This
file asks them about prefixes, and finds the operations that contradict one another.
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
IMPOSSIBLE_CAS_FAILURE = "impossible refusal"
DOUBLE_CAS = "double cas"
CAS_CYCLE = "cas cycle"
ORDER_WITHIN_BLOCK = "order inside a block"
ORDER_BETWEEN_BLOCKS = "order between blocks"
SPURIOUS_CAS_FAILURE = "refused though its value was there"

PYTHON_US_PER_OP = 2  # microseconds that Python takes to judge a task
# ranks within which the operations that are under way have mostly returned
RETURN_WINDOW_RANKS = 63
MAX_FAILED_CAS_SCANNED = 50  # refusals for which all other blocks are looked at


class RegisterConflict(Struct, frozen=True):
    """A contradiction whose `ops` are places in the tasks of its `values`.

    `first_edge` and `second_edge` are pairs in real time: one task returned before the other was called. For
    BETWEEN and INSIDE, the values that they belong to force the opposite order. For KEPT, `first_edge`
    is a task that needs the value, and the refusal. `second_edge` is the refusal, and a task that comes
    no later than the value's end; it is empty where nothing else could come before the refusal
    returned. The `witnesses` saw what tasks without an answer did, so these took effect.
    """

    kind: str
    ops: tuple[int, ...]
    first_edge: tuple[int, ...] = ()
    second_edge: tuple[int, ...] = ()
    witnesses: tuple[int, ...] = ()
    values: Any = None

    @property
    def indices(self) -> list[int]:
        """The tasks and the proof, by call."""
        return sorted({*self.ops, *self.witnesses})

    @property
    def is_forced(self) -> bool:
        """Whether it is a cycle of edges that the operations at their ends force, whatever else
        there is. Then what contradicts itself alone does so among all."""
        return bool(self.second_edge) or self.kind in (DOUBLE_CAS, CAS_CYCLE, ORDER_WITHIN_BLOCK)


def is_applicable(model: Model, ops: Sequence[Operation]) -> bool:
    """Whether it is a register. Whether its values are unique only shows once they are numbered."""
    return type(model) in (RegisterModel, CasRegisterModel)


def find_first_violation(model: Model, ops: Sequence[Operation]) -> PrefixSearch:
    """The rank of the return that ends the shortest prefix with a violation, or None. UNDECIDED
    where a value is written twice, or what was refused can be placed in too many ways."""
    if (values := encode_unique_register(model, ops)) is None:
        return UNDECIDED
    return (yield from find_shortest_bad_prefix(partial(_check_prefix, values), values.ranks))


def explain_violation(model: Model, ops: Sequence[Operation], end: int) -> RegisterConflict | None:
    """Why the prefix up to rank `end` has no order, with few operations. None where it has one, or
    where only a search can say that it has none."""
    values = encode_unique_register(model, ops)
    conflict = _RegisterPrefix(values, end).find_conflict() if values else None
    return conflict and _minimize(conflict, end)


def _run_zone_check(
    values: UniqueValueRegister, end: int
) -> tuple[RegisterColumns, int, BlockTable, ZoneViolation]:
    """Judge a prefix: the tasks, the end in their ranks, the blocks, and what is wrong."""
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
    """Judge a prefix for `find_shortest_bad_prefix`."""
    ops, last, blocks, (kind, rank, _, _) = _run_zone_check(values, end)
    if kind != register_zones.NO_VIOLATION:
        return values.ranks[rank] if rank < last else end
    stuck = (
        failed_cas.place_failed_cas(ops, last, blocks)
        if values.has_failed_cas
        else failed_cas.PLACED
    )
    if stuck >= 0:  # a little early, since the sweep knows of later answers
        return range(stuck, stuck + RETURN_WINDOW_RANKS)
    return None if stuck == failed_cas.PLACED else UNDECIDED


class _RegisterPrefix:
    """A prefix that was judged, and the operations behind what is wrong with it. Tasks are places
    in Values.tasks, -1 for none, and `_rets` has FOREVER for what had not returned."""

    def __init__(self, values: UniqueValueRegister, end: int) -> None:
        ops, last, blocks, self._violation = _run_zone_check(values, end)
        call_count = bisect_right(ops.call, last)
        self._calls, rets, self._kind, self._old, self._new = (
            as_list(column[:call_count]) for column in ops
        )
        self._rets = [ret if ret <= last else FOREVER for ret in rets]
        self._blocks = BlockTable(*map(as_list, blocks))
        self._values, self._writer = values, self._blocks.writer

    def find_conflict(self) -> RegisterConflict | None:
        """What is wrong, unless only the search of refused_cas.py can say that."""
        conflict = self._zone_conflict() or (
            self._values.has_failed_cas and self._find_spurious_failure()
        )
        return replace(conflict, values=self._values) if conflict else None

    def _zone_conflict(self) -> RegisterConflict | None:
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
        return bisect_left(self._calls, rank)

    def _op_returning_at(self, rank: int) -> int:
        return self._rets.index(rank) if rank >= 0 else -1

    def _op_value(self, i: int) -> int:
        """The value that a task belongs to: what it read, or what it wrote."""
        return self._new[i] if self._new[i] >= 0 else self._old[i]

    def _value_writer(self, i: int) -> int:
        """The writer of the value that a task belongs to."""
        return self._writer[self._op_value(i)] if i >= 0 else -1

    def _iter_chain(self, value: int) -> Iterator[int]:
        """A value and those that follow it."""
        while value >= 0:
            yield value
            value = self._blocks.successor[value]

    def _cas_path(self, value: int, last: int) -> list[int]:
        """The compare-and-sets that lead from one value to another of its chain, if any do."""
        writers = []
        for later in self._iter_chain(value):
            writers.append(self._writer[later])
            if later == last:
                return writers[1:]
        return []

    def _find_witnesses(self, *indices: int) -> tuple[int, ...]:
        """Why tasks took effect that may have no answer: who saw that, and who saw that one."""
        witnesses: dict[int, None] = {}
        for i in indices:
            while self._rets[i] == FOREVER:
                i = self._blocks.witness[self._new[i]]
                witnesses[i] = None
        return tuple(i for i in witnesses if i not in indices)

    def _pending_witnesses(self, involved: Iterable[int]) -> tuple[int, ...]:
        return self._find_witnesses(*[i for i in involved if self._rets[i] == FOREVER])

    def _within_block_conflict(self, value: int) -> RegisterConflict:
        """The writer or a reader of a value returned before something earlier in its chain was
        called."""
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
        """A compare-and-set that is in no block follows from itself."""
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
        """Two blocks, each before the other in real time. These tasks are their last calls."""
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
        """A pair in real time from one block to another: the writers themselves if that is one,
        since a reader would be one operation more to explain."""
        for a in (self._value_writer(early), early):
            for b in (self._value_writer(late), late):
                if a >= 0 and b >= 0 and self._rets[a] < self._calls[b]:
                    return a, b
        return early, late

    def _find_spurious_failure(self) -> RegisterConflict | None:
        """A refusal whose value was certainly there all the time, where nothing else is wrong.

        The value had to be there before the refusal was called, since an operation of it, or of a
        later value of its chain, had returned by then. And it was still there when the refusal
        returned: an operation of it or of an earlier value, or the next of the chain, was called
        only after that; or nothing at all could come in between. Where neither holds, refusals
        exclude one another, which only the search of refused_cas.py can say.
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
        """By when each needed value has come, for certain."""
        written_by, heads = {}, self._blocks.heads
        for head in heads[: heads.index(-1)]:
            rank = FOREVER
            for value in reversed(list(self._iter_chain(head))):
                rank = written_by[value] = min(rank, self._blocks.min_ret[value])
        return written_by

    def _present_until(self, value: int) -> int:
        """Until when a needed value stays, for certain."""
        blocks, successor = self._blocks, self._blocks.successor[value]
        replaced = self._calls[self._writer[successor]] if successor >= 0 else -1
        return max(blocks.prior_call[value], blocks.max_call[value], replaced)

    def _is_last_value(self, value: int, ret: int) -> bool:
        """Whether nothing could come after a value and before rank `ret`: each other block comes
        before its own in real time, or was called later."""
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
        """A refusal whose value had come by that rank, and stayed until the call of `late`."""
        old, early = self._old[failed], self._op_returning_at(written_by)
        writer = self._writer[old]
        if writer >= 0 and self._rets[writer] < self._calls[failed]:
            early = writer  # the plainest reason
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


# The fewest operations that contradict one another, and how to judge them alone.

# operations of a core that is cut off from its chain, and made smaller all the same
MAX_UNGROUNDED_OPS = 16
MAX_GROUNDED_OPS = 400  # operations of a core with its chains


def standalone_ops(
    conflict: RegisterConflict, end: int, indices: Sequence[int] | None = None
) -> list[Operation]:
    """The operations of a conflict (or those at `indices`), by call, such that they can be judged
    by themselves: their chain may have begun before, so a compare-and-set whose value nothing of
    them wrote is taken as a write, or, where it matters that the chain began with the initial
    value, as one of that. What contradicts itself then, does so with the comparison."""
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
    """The compare-and-set with which the initial block's chain begins among the operations, where
    the conflict rests on that block's being first; else -1."""
    values, last = conflict.values, -1
    if conflict.second_edge and min(conflict.first_edge[0], conflict.second_edge[0]) < 0:
        i = (conflict.second_edge if conflict.first_edge[0] < 0 else conflict.first_edge)[1]
        value = values.new[i] if values.new[i] >= 0 else values.old[i]
        while value in writer and values.kind[writer[value]] == CAS:
            last = writer[value]
            value = values.old[last]
    return last


def _minimize(conflict: RegisterConflict, end: int) -> RegisterConflict:
    """A conflict of the same kind among as few of its operations as can be, if it is forced."""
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
    """Add the writes that the conflict's compare-and-sets follow from, back to a plain write or to
    the initial value: without them a compare-and-set would seem to be what is wrong. None where the
    chains are too long for that."""
    values, involved = conflict.values, set(conflict.indices)
    writer = {new: i for i, new in enumerate(values.new) if new >= 0}
    for i in conflict.indices:
        while values.kind[i] == CAS and (i := writer.get(values.old[i], i)) not in involved:
            involved.add(i)
            if len(involved) > MAX_GROUNDED_OPS:
                return None
    return replace(conflict, ops=(*sorted(involved.difference(conflict.indices)), *conflict.ops))


def _drop_unwritten(values: UniqueValueRegister, indices: list[int]) -> list[int]:
    """Leave out the tasks that saw a value which none of the tasks left has written."""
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
    """The conflict among some of the tasks alone, if it is of the same kind and forced."""
    values = encode_unique_register(conflict.values.model, standalone_ops(conflict, end, indices))
    result = _RegisterPrefix(values, WHOLE_HISTORY).find_conflict() if values else None
    if result is None or result.kind != conflict.kind or not result.is_forced:
        return None
    ops, first_edge, second_edge, witnesses = (
        tuple(indices[i] if i >= 0 else i for i in group)
        for group in (result.ops, result.first_edge, result.second_edge, result.witnesses)
    )
    return RegisterConflict(conflict.kind, ops, first_edge, second_edge, witnesses, conflict.values)
