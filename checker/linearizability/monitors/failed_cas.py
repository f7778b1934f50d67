"""Place failed compare-and-sets that do not report the value they saw, in a unique-value register.

Such a *failure* only says that the value was not `old` at some point between its call and its
return. Values form blocks as in register_zones.py, and each value is an *epoch* of its block. An
epoch starts when its value is written, no later than `min_ret` (the earliest return of its
operations). It ends when the next epoch starts, no earlier than `max_call` (their latest call). A
failure on `old` with call c and return r is illegal only if the epoch of `old` starts before c and
ends after r.

The search sweeps over the returns in time order. A configuration consists of the current epoch,
when it started (`epoch_start`), when its block started (`block_start`), and which other blocks have
been *consumed* (only those that could still start are tracked). A block need not occupy any time:
it can be *hidden* at the instant `block_start`, just before the block that starts there, if all its
operations had been called by then. A configuration therefore changes only when forced, and as late
as possible. At a return at time T, there are two cases:

- An epoch must have started by T. If it belongs to the current block, it starts now. If it belongs
  to an unconsumed block, either that block starts now, or it is hidden at `block_start` if
  possible.
- A failure on the current value was called after that value was written. Another value must be
  written now. This is the next value of the chain or, at the end of the chain, either an
  indeterminate compare-and-set from this value or any unconsumed block whose first write has been
  called. Indeterminate operations that were never observed are optional.

A block can only be left once all its required operations have been called; otherwise the
configuration is discarded. If no configuration remains, the history is not linearizable.

Completeness. Take a linearization L, with a linearization point for each operation. The invariant
is that at every time T, some configuration C *simulates* L. This means that C's current and
consumed blocks have all started in L, and one of the following holds:

- (a) Both are in the same block, C is no further along the chain, its `block_start` is no earlier
  than in L, and neither is its `epoch_start` if both are in the same epoch.
- (b) L has left C's block, and L's current block is unconsumed in C and can still start.

Each kind of event preserves the invariant:

- L moves to another block. Then (a) or (b) becomes (b), because that block only starts now.
- An epoch outside C's block must have started by T, so L has entered that block. If it is L's
  current block, the branch in which it starts now gives (a). Otherwise L has left it. If it cannot
  be hidden, one of its calls came after `block_start`. In case (a) it would then have come after
  L's current block started, which it did not. So this is case (b), and the branch gives (b) or (a).
- A failure on C's value was called after that value was written. In case (a) at the same chain
  position, L reached that position no later, and leaves it by T. So either L is further along the
  chain (C advances one step), or this is case (b). In case (b) at the end of the chain, L's block
  starts now, which gives (a). C may leave its block in case (b), because L has left it, so all its
  operations have been called.

Dominance (`_dominates`). A configuration is redundant if another one simulates it in the sense of
(a) or (b), or of (c): no more failures concern the other's value, the other is at the end of its
chain, its consumed blocks are a subset, and its block started no earlier. In case (c), the other
only changes for a block that it cannot hide, and the redundant configuration could not hide that
block either.

Two optimizations save work. First, an indeterminate write that has been called is *plain* if no
failure on its value is called from now on, and no compare-and-set expects its value. Plain writes
are interchangeable: each may take effect at any time, none has to, and no failure concerns them.
One therefore represents all, and only the number consumed matters.

Second, most of a long history can be skipped. A *cut* is the first return t of a block that is
still current after t, such that no other required block was called before t and starts after it.
Every configuration is in this block at t, and the future depends on the past only through the
indeterminate writes that were consumed. Between two cuts with no relevant failure, the required
blocks can be linearized, and nothing constrains when the second cut's block started. It may start
at t itself, which is best for later failures. The search therefore jumps from the cut after one
group of failures to the last cut before the next.
"""

from __future__ import annotations

from typing import NamedTuple

from weaklink.checker.linearizability.encode.arrays import IntColumn, KernelBackend
from weaklink.checker.linearizability.encode.operations import (
    CAS,
    FAILED_CAS,
    FOREVER,
    NO_OP,
    WRITE,
)
from weaklink.checker.linearizability.encode.register_values import (
    INITIAL_VALUE_ID,
    RegisterColumns,
)
from weaklink.checker.linearizability.monitors.register_zones import (
    NEEDED,
    OPTIONAL,
    BlockTable,
    count_called_by,
)

MAX_CONFIGS = 2000  # limit on the size of the frontier
MAX_COMPARISONS = 20_000_000  # total dominance checks: about one second of compiled code
PLACED, GAVE_UP = -1, -2
# The moves of a configuration: stay, advance along its chain, or switch to another block.
STAY, ADVANCE, SWITCH_BLOCK = range(3)


class ValueBlock(NamedTuple):
    """A write and the chain of compare-and-sets that follows it.

    Attributes:
        head: The block's first value.
        start: The latest rank at which it can start.
        end: The earliest rank at which it can end.
        plain_after: The rank after which it is a plain write, or FOREVER if it never is.
    """

    head: int
    start: int
    end: int
    plain_after: int


class ValueEpoch(NamedTuple):
    """A value with its block, its writer's `call`, and its `BlockTable` and `SweepEvents` data."""

    value: int
    block: ValueBlock
    call: int
    state: int
    position: int
    successor: int
    prior_call: int
    min_ret: int
    max_call: int
    last_fail_ret: int
    last_fail_call: int


class SweepConfig(NamedTuple):
    """A configuration of the search.

    `plain_used` counts the consumed plain writes. The other consumed blocks are
    `consumed[low:high]`, in a list that all configurations share.
    """

    epoch: ValueEpoch
    epoch_start: int
    block_start: int
    plain_used: int
    low: int
    high: int


SweepFrontier = list[SweepConfig]  # all configurations at one time
Moves = list[tuple[ValueEpoch, int]]  # (target epoch, kind of move)


class SweepEvents(NamedTuple):
    """The precomputed events of a sweep. -1 means none.

    Attributes:
        op: By rank, the operation that returns there, if it forces an epoch to have started or is a
            relevant failure.
        max_block_end: By rank + 1, the greatest `end` of the blocks that must have started by then.
        last_fail_ret: By value, the last return of a failure on it.
        last_fail_call: By value, the last call of a failure on it.
        first_cas: By value, the first indeterminate compare-and-set that may follow it, identified
            by the value that it writes.
        next_cas: By written value, the next such compare-and-set with the same expected value.
    """

    op: IntColumn
    max_block_end: IntColumn
    last_fail_ret: IntColumn
    last_fail_call: IntColumn
    first_cas: IntColumn
    next_cas: IntColumn


def place_failed_cas(ops: RegisterColumns, end: int, blocks: BlockTable) -> int:
    """Check that each failed compare-and-set on a register had a reason to fail.

    A failure is legal if the register could have held a value other than the expected one at some
    point during the operation. The cost of the search is unpredictable, so `sweep` runs in Python
    with a growing budget until compiling it pays off.

    Args:
        ops: The register's operations.
        end: The number of the last event to consider.
        blocks: The writes and their compare-and-set chains, from a successful `check_zones`.

    Returns:
        PLACED if all failures are legal, or GAVE_UP if the search is too expensive. Otherwise, the
            number of the event at which the history becomes non-linearizable.
    """
    rank_count, value_count = len(blocks.zone), len(blocks.state)
    budget = rank_count
    while True:
        speed = KernelBackend(sweep, 2 * budget)
        budget = MAX_COMPARISONS if speed.is_compiled else min(budget, MAX_COMPARISONS)
        ops, blocks = (
            RegisterColumns(*map(speed.convert, ops)),
            BlockTable(*map(speed.convert, blocks)),
        )
        events = SweepEvents(*map(speed.empty, [*2 * [rank_count], *4 * [value_count]]))
        outcome: int = speed.run(sweep, ops, end, blocks, events, budget)
        if outcome != GAVE_UP or budget == MAX_COMPARISONS:
            return outcome
        budget *= 8


def sweep(
    ops: RegisterColumns, end: int, blocks: BlockTable, events: SweepEvents, budget: int
) -> int:
    """Search for an order of a register's writes that explains every failed compare-and-set.

    Args:
        ops: The register's operations.
        end: The number of the last event to consider.
        blocks: The writes and their compare-and-set chains, from `check_zones`.
        events: Scratch tables, which this function initializes.
        budget: The maximum number of comparisons between candidate orders.

    Returns:
        PLACED if there is such an order; otherwise the event number at which no order remains; or
            GAVE_UP if `budget` or MAX_CONFIGS is exceeded.
    """
    spans = _prepare_events(ops, end, blocks, events)
    epoch = _make_epoch(INITIAL_VALUE_ID, INITIAL_VALUE_ID, ops, blocks, events)
    frontier, consumed = [SweepConfig(epoch, -1, -1, 0, 0, 0)], [epoch.block]
    new_front, moves = frontier[:0], [(epoch, STAY)]
    ready, plain, call_count = consumed[:0], consumed[:0], 0
    for cut, last in spans:
        for now in range(max(cut, 0), last + 1):
            i = events.op[now]
            if i < 0:
                continue
            value = ops.new[i] if ops.new[i] >= 0 else ops.old[i]
            epoch = _make_epoch(value, blocks.block[value], ops, blocks, events)
            fail_call = ops.call[i] if ops.kind[i] == FAILED_CAS else -1
            if now != cut and not _must_move(frontier, consumed, epoch, fail_call):
                continue
            if fail_call >= 0:
                call_count = _update_ready_blocks(
                    ready, plain, call_count, now, ops, blocks, events
                )
            stale = len(consumed)
            new_front.clear()
            for config in frontier:
                moves.clear()
                if now == cut:
                    moves.append((epoch, SWITCH_BLOCK))
                elif fail_call < 0:
                    _add_start_moves(moves, config, consumed, epoch, now)
                elif config.epoch.value != value or config.epoch_start > fail_call:
                    moves.append((config.epoch, STAY))
                elif config.epoch.max_call < now:
                    _add_chain_moves(moves, config.epoch, now, ops, blocks, events)
                    for head in _candidate_blocks(config, consumed, ready, plain, now):
                        other = _make_epoch(head, head, ops, blocks, events)
                        moves.append((other, SWITCH_BLOCK))
                for target, move in moves:
                    budget -= len(new_front)
                    _insert_config(
                        _apply_move(config, target, move, consumed, now), new_front, consumed, now
                    )
                if len(new_front) >= MAX_CONFIGS or budget < 0:
                    return GAVE_UP
            if len(new_front) == 0:
                return now
            frontier, new_front = new_front, frontier
            if stale > 32:  # Drop the entries of earlier frontiers. Doing so at every step is slow.
                del consumed[:stale]
                for k, (current, epoch_start, block_start, plain_used, low, high) in enumerate(
                    frontier
                ):
                    frontier[k] = SweepConfig(
                        current, epoch_start, block_start, plain_used, low - stale, high - stale
                    )
    return PLACED


def _make_epoch(
    value: int, head: int, ops: RegisterColumns, blocks: BlockTable, events: SweepEvents
) -> ValueEpoch:
    """Return bounds on the period in which the register held one value.

    `value` is the value's ID. Each value derives from one write, through zero or more
    compare-and-sets. `head` is the ID of the value that this write stored. The bounds are looked up
    in the precomputed tables `ops`, `blocks` and `events`.
    """
    call = ops.call[blocks.writer[value]]  # meaningless, but unused, for the initial value
    return ValueEpoch(
        value,
        _make_block(head, blocks, events),
        call,
        blocks.state[value],
        blocks.position[value],
        blocks.successor[value],
        blocks.prior_call[value],
        blocks.min_ret[value],
        blocks.max_call[value],
        events.last_fail_ret[value],
        events.last_fail_call[value],
    )


def _make_block(head: int, blocks: BlockTable, events: SweepEvents) -> ValueBlock:
    """Return the time bounds of a write and the compare-and-sets that build on it.

    Such a group of operations is called a block. `head` is the ID of the value that the write
    stored. The bounds are looked up in the precomputed tables `blocks` and `events`.
    """
    is_optional = (blocks.state[head] == OPTIONAL) & (events.first_cas[head] < 0)
    last_fail_call = events.last_fail_call[head]
    return ValueBlock(
        head, blocks.start[head], blocks.end[head], last_fail_call if is_optional else FOREVER
    )


# Preprocessing: find the events, and the spans of time that must be searched.


def _prepare_events(
    ops: RegisterColumns, end: int, blocks: BlockTable, events: SweepEvents
) -> list[tuple[int, int]]:
    """Fill the lookup tables in `events`, and return the history ranges to search.

    The search looks for an order of a register's writes that explains every failed compare-and-set.
    Each part is a range `(first, last)` of event numbers that contains a failure that could be
    illegal.

    A range starts and ends at points where the latest write is known for certain. It may also start
    at the beginning of the history (-1), or stop at `end`, the last event to consider.
    """
    call, ret, kind, old, new = ops
    _init_events(blocks, events)
    spans = [(-1, -1)]
    cut = start = -1  # the last cut, and the latest start of the blocks called so far
    last_block = INITIAL_VALUE_ID  # the block with that start
    last_fail_ret = -1  # the last return of a relevant failure
    for i in range(count_called_by(call, end)):
        if call[i] > start > cut and blocks.end[last_block] > start:
            _add_span(spans, cut, start, last_fail_ret)
            cut = start
        value = new[i] if new[i] >= 0 else old[i]
        if kind[i] == FAILED_CAS:
            writer = blocks.writer[value]
            is_written = value == INITIAL_VALUE_ID or 0 <= writer < i
            if (
                is_written
                and ret[i] <= end
                and _can_conflict(value, call[i], ret[i], blocks, events.max_block_end)
            ):
                last_fail_ret = max(last_fail_ret, ret[i])
                events.op[ret[i]] = i
                events.last_fail_ret[value] = max(events.last_fail_ret[value], ret[i])
                events.last_fail_call[value] = call[i]
        elif new[i] >= 0 and blocks.state[value] == OPTIONAL:
            _add_optional_block(value, call[i], blocks)
            if kind[i] == CAS:
                blocks.position[value] = FOREVER  # It belongs to the block of its expected value.
                events.next_cas[value], events.first_cas[old[i]] = events.first_cas[old[i]], value
        elif kind[i] != NO_OP:
            if ret[i] == blocks.min_ret[value] < FOREVER:
                events.op[ret[i]] = i
            if kind[i] == WRITE and blocks.start[value] > start:
                start, last_block = blocks.start[value], value
    _add_span(spans, cut, end, last_fail_ret)
    return spans


def _init_events(blocks: BlockTable, events: SweepEvents) -> None:
    """Initialize `events`, the lookup tables for checking failed compare-and-sets.

    Most columns are filled with -1, which means "none". The column `max_block_end` is computed from
    the time bounds of the register's writes, which are in `blocks`.
    """
    op, max_end = events.op, events.max_block_end
    for value in range(len(events.first_cas)):
        events.last_fail_ret[value] = events.last_fail_call[value] = events.first_cas[value] = -1
    for rank in range(len(max_end)):
        op[rank] = max_end[rank] = -1
    for block in blocks.heads:
        if block < 0:
            break
        max_end[blocks.start[block] + 1] = blocks.end[block]
    for rank in range(1, len(max_end)):
        max_end[rank] = max_end[rank] if max_end[rank] > max_end[rank - 1] else max_end[rank - 1]


def _add_span(spans: list[tuple[int, int]], cut: int, last: int, last_fail_ret: int) -> None:
    """Append the event range `(cut, last)` to `spans` if the range needs a search.

    A range needs a search if a failed compare-and-set returned within it. `last_fail_ret` is the
    event number of the latest such return so far. If the previous range in `spans` ends at `cut`,
    the two ranges are merged.
    """
    if last_fail_ret > cut:
        start = spans.pop()[0] if spans[-1][1] == cut else cut
        spans.append((start, last))


def _add_optional_block(value: int, call: int, blocks: BlockTable) -> None:
    """Record a write that may or may not have taken effect, and that no operation saw.

    The write stores the value with ID `value`, and was called at event number `call`. The table
    `blocks` groups each write with the compare-and-sets that build on it. This write gets a new
    group, with no deadline by which it must take effect.
    """
    blocks.block[value], blocks.position[value], blocks.prior_call[value] = value, 0, -1
    blocks.start[value] = FOREVER
    blocks.max_call[value] = blocks.end[value] = call


def _can_conflict(
    value: int, call: int, ret: int, blocks: BlockTable, max_block_end: IntColumn
) -> bool:
    """Return whether the register could have held `value` throughout a failed compare-and-set.

    That operation expected `value` and ran from event `call` to event `ret`. If the answer is
    False, its failure is legal under every order of the writes.

    The value's writer must have been called before the failure. Another value must be current at
    some point if the next value of the chain, or a later block, must start by `ret`, or if another
    block is observed both before and after such a point. Blocks never overlap, so it suffices to
    check the last one that starts before a given rank.

    The code uses `|` because `or` makes Numba emit reference counting.
    """
    successor, block = blocks.successor[value], blocks.block[value]
    f, s = blocks.start[block], blocks.end[block]
    is_followed = (successor >= 0) & (blocks.min_ret[successor] < ret) | (
        max_block_end[ret] > max(f, s)
    )
    return not is_followed | (blocks.zone[(f if f < s else ret) + 1] > call)


# The moves of a configuration.


def _must_move(
    frontier: SweepFrontier, consumed: list[ValueBlock], epoch: ValueEpoch, fail_call: int
) -> bool:
    """Return whether any candidate order of a register's writes must be extended now.

    The search calls this when an operation returns, and skips that return if the result is False.

    Args:
        frontier: The candidate orders.
        consumed: Shared storage for the writes that each candidate has already used.
        epoch: Describes the register value that the returning operation concerns.
        fail_call: For a failed compare-and-set, the event number of its call. The register must
            have held a different value at some point since then. For any other operation this is
            -1, and the value must have been written by now.
    """
    for config in frontier:
        if fail_call >= 0:
            must_move = config.epoch.value == epoch.value and config.epoch_start <= fail_call
        elif epoch.block.head == config.epoch.block.head:
            must_move = epoch.position > config.epoch.position
        else:
            must_move = epoch.block.start == epoch.min_ret and not _is_consumed(
                epoch.block, config, consumed
            )
        if must_move:
            return True
    return False


def _add_start_moves(
    moves: Moves, config: SweepConfig, consumed: list[ValueBlock], epoch: ValueEpoch, now: int
) -> None:
    """Append to `moves` each way for a candidate write order to include a given value.

    There are three kinds of move. STAY adds no write, because the value can have been written
    earlier. ADVANCE reaches the value through compare-and-sets on the current value. SWITCH_BLOCK
    overwrites the current value.

    Args:
        moves: Receives `(resulting value, kind of move)` pairs.
        config: One candidate order of a register's writes.
        consumed: Shared storage for the writes that each candidate order has already used.
        epoch: Describes the value that must have been written.
        now: The event number by which the value must have been written.
    """
    can_start = epoch.call < now and epoch.prior_call < now
    if epoch.block.head == config.epoch.block.head:
        if epoch.position <= config.epoch.position:
            moves.append((config.epoch, STAY))
        elif can_start:
            moves.append((epoch, ADVANCE))
    elif epoch.block.start < now or _is_consumed(epoch.block, config, consumed):
        moves.append((config.epoch, STAY))
    else:
        if epoch.block.end < config.block_start:
            moves.append((config.epoch, STAY))
        if can_start and config.epoch.block.end < now:
            moves.append((epoch, SWITCH_BLOCK))


def _add_chain_moves(
    moves: Moves,
    current: ValueEpoch,
    now: int,
    ops: RegisterColumns,
    blocks: BlockTable,
    events: SweepEvents,
) -> None:
    """Append to `moves` each compare-and-set that could replace the register's value.

    The current value is `current.value`. Only operations called before event number `now` count. If
    a compare-and-set is known to have replaced the value, it is the only candidate. Otherwise the
    candidates are the compare-and-sets that expect the value and have an unknown outcome.

    Candidates are interchangeable if no later operation depends on the value that they write, so
    only one of those is added.
    """
    value, has_plain = (
        current.successor if current.successor >= 0 else events.first_cas[current.value],
        False,
    )
    while value >= 0:
        epoch = _make_epoch(value, current.block.head, ops, blocks, events)
        is_plain = _make_block(value, blocks, events).plain_after < now
        if epoch.call < now and not (is_plain and has_plain):
            moves.append((epoch, ADVANCE))
            has_plain = has_plain or is_plain
        value = -1 if current.successor >= 0 else events.next_cas[value]


def _candidate_blocks(
    config: SweepConfig,
    consumed: list[ValueBlock],
    ready: list[ValueBlock],
    plain: list[ValueBlock],
    now: int,
) -> list[int]:
    """Return the IDs of values whose writes could overwrite the register by event `now`.

    Args:
        config: A candidate order of the register's writes. Writes that it has used are excluded.
        consumed: Stores the writes that each candidate order has used.
        ready: Writes that have been called and whose value still matters.
        plain: Indeterminate writes whose value no longer matters. At most one is returned.
        now: The current event number.
    """
    current, is_last = config.epoch.block, config.epoch.successor < 0
    heads = [
        b.head
        for b in ready
        if is_last and b.head != current.head and not _is_consumed(b, config, consumed)
    ]
    used = config.plain_used + (current.plain_after < now)
    for k in range(config.low, config.high):
        used += consumed[k].plain_after < now
    if is_last and used < len(plain):
        heads.append(plain[-1].head)
    return heads


def _update_ready_blocks(
    ready: list[ValueBlock],
    plain: list[ValueBlock],
    call_count: int,
    now: int,
    ops: RegisterColumns,
    blocks: BlockTable,
    events: SweepEvents,
) -> int:
    """Update the lists `ready` and `plain` of writes that could take effect by `now`.

    Args:
        ready: The writes that have been called, can still take effect, and are not in `plain`.
        plain: The writes with an unknown outcome on whose value no later operation depends. These
            are interchangeable.
        call_count: How many operations are already processed: 0, or the previous call's result.
        now: The current event number.
        ops: The register's operations, sorted by call.
        blocks: The time bounds of the writes.
        events: The search's lookup tables.

    Returns:
        The number of operations that were called before `now`.
    """
    while call_count < len(ops.call) and ops.call[call_count] < now:
        if ops.kind[call_count] == WRITE and blocks.start[ops.new[call_count]] > now:
            ready.append(_make_block(ops.new[call_count], blocks, events))
        call_count += 1
    plain.extend([block for block in ready if block.plain_after < now])
    ready[:] = [block for block in ready if block.plain_after >= now and block.start > now]
    return call_count


def _is_consumed(block: ValueBlock, config: SweepConfig, consumed: list[ValueBlock]) -> bool:
    """Return whether the candidate write order `config` has already used the write `block`.

    The writes that it has used are `consumed[config.low:config.high]`.
    """
    found = False
    for k in range(config.low, config.high):
        found |= consumed[k].head == block.head
    return found


def _apply_move(
    config: SweepConfig, target: ValueEpoch, move: int, consumed: list[ValueBlock], now: int
) -> SweepConfig:
    """Apply one search move to a candidate order of writes, and return the new order.

    Args:
        config: The candidate order before the move.
        target: Describes the register's value after the move.
        move: STAY keeps the current value, ADVANCE applies compare-and-sets, and SWITCH_BLOCK
            applies another write.
        consumed: Shared storage for the writes that each candidate has used. The new candidate's
            writes are appended, except those that no longer matter.
        now: The current event number.
    """
    used, low = config.plain_used, len(consumed)
    for k in range(config.low, config.high + (move == SWITCH_BLOCK)):
        block = consumed[k] if k < config.high else config.epoch.block
        if block.plain_after < now:
            used += 1
        elif block.start > now:
            consumed.append(block)
    epoch_start, block_start = (
        config.epoch_start if move == STAY else now,
        now if move == SWITCH_BLOCK else config.block_start,
    )
    return SweepConfig(target, epoch_start, block_start, used, low, len(consumed))


# Dominance pruning.


def _insert_config(
    new: SweepConfig, frontier: SweepFrontier, consumed: list[ValueBlock], now: int
) -> None:
    """Add the search state `new` to `frontier`, unless an existing one makes it redundant.

    Existing states that `new` makes redundant are removed. `consumed` stores the writes that each
    state has used, and `now` is the current event number.
    """
    for config in frontier:
        if _dominates(config, new, consumed, now):
            return
    count = 0
    for config in frontier:
        if not _dominates(new, config, consumed, now):
            frontier[count] = config
            count += 1
    del frontier[count:]
    frontier.append(new)


def _dominates(a: SweepConfig, b: SweepConfig, consumed: list[ValueBlock], now: int) -> bool:
    """Return whether search state `a` allows every future that `b` does, making `b` redundant.

    `consumed` stores the writes that each state has used, and `now` is the current event number.
    """
    block_a, block_b = a.epoch.block, b.epoch.block
    used_a, used_b = (
        a.plain_used + (block_a.plain_after < now),
        b.plain_used + (block_b.plain_after < now),
    )
    if used_a > used_b:
        return False
    for k in range(a.low, a.high):
        if consumed[k].head != block_b.head and not _is_consumed(consumed[k], b, consumed):
            return False
    if block_a.head == block_b.head:
        if a.epoch.value == b.epoch.value:
            return a.block_start >= b.block_start and a.epoch_start >= b.epoch_start
        return (
            a.block_start >= b.block_start
            and a.epoch.state == NEEDED
            and a.epoch.position < b.epoch.position
        )
    can_start = (
        block_a.start > now
        and block_a.plain_after >= now
        and not _is_consumed(block_a, b, consumed)
    )
    if can_start or block_a.end > now:
        return False
    can_follow = (
        used_a < used_b if block_b.plain_after < now else not _is_consumed(block_b, a, consumed)
    )
    if can_follow and block_b.start > now:
        return True
    has_failed_cas = a.epoch.last_fail_ret > now and a.epoch.last_fail_call > a.epoch_start
    return a.epoch.successor < 0 and not has_failed_cas and a.block_start >= b.block_start
