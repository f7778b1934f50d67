"""A linear-time kernel that checks registers in which no value is written twice.

Each value has one writer, so every read identifies the write that it saw. A plain write and the
chain of compare-and-sets that follows it form a *block*. A compare-and-set directly follows its
expected value, so nothing can come between the operations of a block, and blocks can be ordered as
units.

1. Mark as *needed* the operations that definitely took effect, and the writer of every value that
   they read or expected. A value without a writer is a PHANTOM. Other indeterminate operations can
   be omitted.
2. Link the chains. Two needed compare-and-sets with the same expected value are a DOUBLE_CAS. One
   that belongs to no block indicates a CAS_CYCLE.
3. Check within blocks. No operation may return before an earlier one in its chain is called
   (ORDER_WITHIN_BLOCK).
4. Check between blocks (ORDER_BETWEEN_BLOCKS). Let f be a block's earliest return, and s its latest
   call. Block A precedes block B in real time if and only if f(A) < s(B). The blocks have a cycle
   if and only if two blocks each precede the other, because the block with the least f on a cycle
   precedes all others on it, including its predecessor. A block is a forward zone [f, s] if f < s,
   and otherwise a backward zone [s, f]. Two blocks each precede the other if and only if two
   forward zones overlap, or a backward zone lies inside a forward one. If neither happens, real
   time orders the blocks.

Ranks are small, distinct integers, so zones are indexed by f instead of being sorted.

Zones for reads and writes are from Gibbons and Korach 1997. The extension to compare-and-set chains
and indeterminate operations is specific to Weaklink.
"""

from __future__ import annotations

from bisect import bisect_right

from weaklink.checker.linearizability.decide.monitors import block_table
from weaklink.checker.linearizability.decide.monitors.block_table import BlockTable
from weaklink.checker.linearizability.encode import operations, register_values
from weaklink.checker.linearizability.encode.register_values import RegisterColumns

try:
    import cython
except ImportError:
    from weaklink.harness.base import cython_fallback as cython  # type: ignore[no-redef]

if cython.compiled:
    from cython.cimports.weaklink.harness.base.c_types import Int64Array, int64
else:
    from weaklink.harness.base.c_types import Int64Array, int64

FOREVER = cython.declare(int64, operations.FOREVER)
READ = cython.declare(int64, operations.READ)
CAS = cython.declare(int64, operations.CAS)
IMPOSSIBLE_FAILURE = cython.declare(int64, operations.IMPOSSIBLE_FAILURE)
FAILED_CAS = cython.declare(int64, operations.FAILED_CAS)
NO_OP = cython.declare(int64, operations.NO_OP)
INITIAL_VALUE_ID = cython.declare(int64, register_values.INITIAL_VALUE_ID)
UNWRITTEN = cython.declare(int64, block_table.UNWRITTEN)
NEEDED = cython.declare(int64, block_table.NEEDED)
OPTIONAL = cython.declare(int64, block_table.OPTIONAL)

# (kind, rank, a, b). All conflicting operations have returned by `rank`, so that prefix is not
# linearizable either. The meaning of `a` and `b` depends on the kind.
ZoneViolation = tuple[int, int, int, int]
NO_VIOLATION = 0
IMPOSSIBLE_CAS_FAILURE = 1  # a: a failed compare-and-set that reported its expected value
PHANTOM = 2  # a: the operation that needs a value without a writer
DOUBLE_CAS = 3  # a, b: the two compare-and-sets
ORDER_WITHIN_BLOCK = 4  # a: the value with an operation that returned too early
CAS_CYCLE = 5
ORDER_BETWEEN_BLOCKS = 6  # a, b: the latest call (s) of each block


def check_zones(ops: RegisterColumns, end: int64, blocks: BlockTable) -> ZoneViolation:
    """Check in linear time whether a register with unique written values is linearizable.

    Returns `(kind, rank, a, b)` for the first violation (see ZoneViolation); `kind` is NO_VIOLATION
    if there is none. Also fills in `blocks` with the writes and their compare-and-set chains.

    Operations that return after event number `end` are indeterminate. Failed compare-and-sets that
    do not report the value they saw are ignored.
    """
    new: Int64Array = ops.new
    state: Int64Array = blocks.state
    writer: Int64Array = blocks.writer
    successor: Int64Array = blocks.successor
    block: Int64Array = blocks.block
    min_ret: Int64Array = blocks.min_ret
    max_call: Int64Array = blocks.max_call
    for value in range(len(state)):
        state[value] = UNWRITTEN
        min_ret[value] = FOREVER
        writer[value] = successor[value] = block[value] = max_call[value] = -1
    state[INITIAL_VALUE_ID] = NEEDED
    min_ret[INITIAL_VALUE_ID] = -1
    call_count: int64 = bisect_right(ops.call, end)
    for i in range(call_count):
        if new[i] >= 0:
            state[new[i]] = OPTIONAL
            writer[new[i]] = i
    violation = _mark_needed(ops, call_count, end, blocks)
    if violation[0] == NO_VIOLATION:
        violation = _link_chains(ops, call_count, end, blocks)
    if violation[0] == NO_VIOLATION:
        violation = _check_within_blocks(ops, end, blocks)
    if violation[0] == NO_VIOLATION:
        violation = _check_between_blocks(ops, end, blocks)
    return violation


@cython.cfunc
def _mark_needed(
    ops: RegisterColumns, call_count: int64, end: int64, blocks: BlockTable
) -> ZoneViolation:
    """Mark in `blocks` the register values whose writes must have taken effect.

    A write took effect if it completed, or if a completed operation saw its value. If that write is
    a compare-and-set, the value that it replaced is marked too. Only the first `call_count`
    operations are used, and responses after event number `end` are ignored.

    Returns a violation if an observed value was never written, or if a compare-and-set failed
    although it saw its expected value. Otherwise, returns a NO_VIOLATION result.
    """
    call: Int64Array = ops.call
    ret: Int64Array = ops.ret
    kind: Int64Array = ops.kind
    old: Int64Array = ops.old
    new: Int64Array = ops.new
    state: Int64Array = blocks.state
    writer: Int64Array = blocks.writer
    witness_of: Int64Array = blocks.witness
    min_ret: Int64Array = blocks.min_ret
    max_call: Int64Array = blocks.max_call
    for i in range(call_count):
        if ret[i] > end or kind[i] == FAILED_CAS or kind[i] == NO_OP:
            continue
        if kind[i] == IMPOSSIBLE_FAILURE:
            return IMPOSSIBLE_CAS_FAILURE, ret[i], i, -1
        value = old[i]
        if kind[i] != READ:
            value = new[i]
            state[value] = NEEDED
        if ret[i] < min_ret[value]:
            min_ret[value] = ret[i]
        max_call[value] = call[i]
        witness = i
        value = old[i]
        while value >= 0 and state[value] != NEEDED:
            if state[value] == UNWRITTEN:
                return PHANTOM, ret[i], i, -1
            state[value] = NEEDED
            witness_of[value] = witness
            witness = writer[value]
            value = old[witness]
    return NO_VIOLATION, end, -1, -1


@cython.cfunc
def _link_chains(
    ops: RegisterColumns, call_count: int64, end: int64, blocks: BlockTable
) -> ZoneViolation:
    """Arrange a register's values into chains of successive compare-and-sets.

    A chain starts with the initial value or a plain write. Each further value replaced the previous
    one by compare-and-set. The links and the start of each chain are stored in `blocks`.

    Only the first `call_count` operations are used, which are those called by event number `end`.
    Returns a violation if two compare-and-sets replaced the same value, and otherwise a
    NO_VIOLATION result.
    """
    call: Int64Array = ops.call
    kind: Int64Array = ops.kind
    old: Int64Array = ops.old
    new: Int64Array = ops.new
    state: Int64Array = blocks.state
    successor: Int64Array = blocks.successor
    max_call: Int64Array = blocks.max_call
    heads: Int64Array = blocks.heads
    heads[0] = INITIAL_VALUE_ID
    count = 1
    for i in range(call_count):
        value = new[i]
        if value < 0 or state[value] != NEEDED:
            continue
        if call[i] > max_call[value]:
            max_call[value] = call[i]
        if kind[i] != CAS:
            heads[count] = value
            count += 1
        elif successor[old[i]] < 0:
            successor[old[i]] = value
        else:
            other = successor[old[i]]
            rank: int64 = max(blocks.min_ret[value], blocks.min_ret[other])
            return DOUBLE_CAS, min(rank, end), blocks.writer[other], i
    heads[count] = -1
    return NO_VIOLATION, end, -1, -1


@cython.cfunc
def _check_within_blocks(ops: RegisterColumns, end: int64, blocks: BlockTable) -> ZoneViolation:
    """Check that each chain of compare-and-sets is consistent with real-time order.

    In a chain, each operation replaced the value that the previous one wrote. Returns a violation
    if an operation returned before an earlier operation of its chain was called, or if
    compare-and-sets form a cycle. Otherwise, returns a NO_VIOLATION result.

    Only events up to number `end` count. Each chain's time bounds are stored in `blocks`.
    """
    call: Int64Array = ops.call
    state: Int64Array = blocks.state
    writer: Int64Array = blocks.writer
    block: Int64Array = blocks.block
    position_of: Int64Array = blocks.position
    successor: Int64Array = blocks.successor
    min_ret: Int64Array = blocks.min_ret
    max_call: Int64Array = blocks.max_call
    prior_call_of: Int64Array = blocks.prior_call
    start_of: Int64Array = blocks.start
    end_of: Int64Array = blocks.end
    heads: Int64Array = blocks.heads
    for i in range(len(heads)):
        head = heads[i]
        if head < 0:
            break
        value = head
        position = 0
        start = FOREVER
        prior_call = -1
        while value >= 0:
            block[value] = head
            position_of[value] = position
            prior_call_of[value] = prior_call
            if value != INITIAL_VALUE_ID and min_ret[value] < call[writer[value]]:
                return ORDER_WITHIN_BLOCK, min_ret[value], value, -1
            if min_ret[value] < prior_call:
                return ORDER_WITHIN_BLOCK, _return_rank(ops, prior_call, end), value, -1
            start = min(start, min_ret[value])
            prior_call = max(prior_call, max_call[value])
            value = successor[value]
            position += 1
        start_of[head] = start
        end_of[head] = prior_call
    for value in range(len(min_ret)):
        if block[value] < 0 and state[value] == NEEDED:
            return CAS_CYCLE, end, -1, -1
    return NO_VIOLATION, end, -1, -1


@cython.cfunc
def _check_between_blocks(ops: RegisterColumns, end: int64, blocks: BlockTable) -> ZoneViolation:
    """Look for two register writes that would each have to precede the other.

    `blocks` groups each write with the reads and compare-and-sets that depend on it. One group must
    precede another if one of its operations returned before an operation of the other was called.
    This is the zone test of Gibbons and Korach.

    Only events up to number `end` count. Returns the violation, or a NO_VIOLATION result if there
    is no such pair.
    """
    zone: Int64Array = blocks.zone
    heads: Int64Array = blocks.heads
    first_ret: Int64Array = blocks.start
    last_call: Int64Array = blocks.end

    # Index the forward zones by their starts.
    for i in range(len(zone)):
        zone[i] = -1
    for i in range(len(heads)):
        block = heads[i]
        if block < 0:
            break
        if first_ret[block] < last_call[block]:
            zone[first_ret[block] + 1] = last_call[block]

    # Look for two that overlap. Each entry becomes the end of the last zone that starts earlier.
    last_end = -1
    for i in range(len(zone)):
        zone_end = zone[i]
        zone[i] = last_end
        if zone_end >= 0:
            if i - 1 < last_end:
                rank = max(_return_rank(ops, last_end, end), _return_rank(ops, zone_end, end))
                return ORDER_BETWEEN_BLOCKS, rank, last_end, zone_end
            last_end = zone_end

    # Look for a backward zone inside a forward zone.
    for i in range(len(heads)):
        block = heads[i]
        if block < 0:
            break
        outer_end = zone[last_call[block] + 1]
        if last_call[block] <= first_ret[block] < outer_end:
            rank = max(
                first_ret[block],
                _return_rank(ops, last_call[block], end),
                _return_rank(ops, outer_end, end),
            )
            return ORDER_BETWEEN_BLOCKS, rank, outer_end, last_call[block]
    return NO_VIOLATION, end, -1, -1


@cython.cfunc
def _return_rank(ops: RegisterColumns, call: int64, end: int64) -> int64:
    """Return the event number at which an operation returned, but at most `end`.

    The operation is identified by `call`, the event number of its invocation.
    """
    rank: int64 = ops.ret[bisect_right(ops.call, call) - 1]
    return min(rank, end)
