"""Refused compare-and-sets that do not say what they saw, among unique values: a search in time.

Such a refusal says only that at one moment between its call and its return the value was not `old`.
All else is as in checker/linearizability/monitors/register_zones.py: blocks of values, and each
value is an *epoch* of its block. An epoch starts when its value is written, at the latest at
`latest` (the least return of its operations), and ends when the next one starts, at the earliest at
`earliest` (their greatest call). A refusal of `old` called at c and returned at r fails only if the
epoch of `old` starts before c and ends after r.

The search goes through the returns in time. A configuration is the epoch that is there now, since
when (`since`), since when its block is there (`begun`), and which other blocks have been there
(`spent`; only those that could still come count). A block that nobody has to see needs no room: it
may be *hidden*, all of it at the moment `begun`, just before the block that begins there, if all of
its operations had been called by then. So a configuration changes only where it has to, and as late
as it can, at a return at T:

- an epoch that must have started by T: of the block that is there, it starts now. Of a block that
  has not been there, the block comes now; or it stays hidden at `begun`, if it can.
- a refusal of the value that is there, called after it came: another value comes now: the next of
  the chain; or, where the chain ends, a compare-and-set of unknown outcome from this value, or any
  block not spent whose first write was called. What is of unknown outcome and seen by nobody may
  come or not.

A block is left only when all that must happen in it was called; where that is not so the
configuration ends. No configuration left: there is no order.

Why nothing is missed. Take an order, with a moment for each operation. At each moment T some
configuration *follows* it: its spent blocks, and its own, have come in the order; and either (a)
both are in the same block, the configuration not further in its chain, `begun` not earlier, and
`since` not earlier if in the same epoch; or (b) the order has left the configuration's block, and
the order's own block can still come, and is not spent. It stays so. The order moves by itself: from
(a) or (b) to (b), since the block it moves to comes only now. An epoch must have started by T, of
another block than the configuration's: the order has had that block. If it is the order's own: take
the branch where it comes now, which gives (a). Else the order has left it; if it cannot be hidden,
one of its calls came after `begun`, so in case (a) it would have come after the order's block
began, which it did not; so this is (b), and the branch gives (b) again, or (a). A refusal of the
configuration's value, called after it came: in case (a) at the same place of the chain the order,
which came there no later, leaves it by T, so either it is further in the chain (go one step along
it), or this is (b). In (b), if the chain is at its end, the order's block comes now: (a). In (b)
all of the configuration's block has been called, since the order has left it; so it may be left.

Which configurations are superfluous (`_dominates`): those that another one follows in the sense of (a)
or (b), or of (c): its value is refused by nobody any more and its chain is at its end, its spent
blocks are spent in the other one too, and it began no earlier. For (c): it changes only for a block
that cannot be hidden, and then that one could not hide it either.

Two more rules save work. A write of unknown outcome, called before now, is *plain* if no refusal of
its value is called from now on, and no compare-and-set names it. Plain writes are alike: each may
come at any moment, none has to, and none of them is ever refused, so in any order two of them can
change places. One stands for all, and only how many are spent counts.

Most of a long history need not be gone through. A *cut* is the first return at t of a block that is
still there after it, where of all blocks that have to come no other was called before t and starts
after it. Whatever came before, every configuration is in this block at t, and what comes later
depends on the past only by the writes of unknown outcome that are spent. Between two cuts where no
refusal matters, all that has to come has an order, and nothing there asks when the block of the
second one came: it may have come at t itself, which is best for what is refused later. So the
search *leaps* from the cut after some refusals to the last one before others.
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

MAX_CONFIGS = 2000  # configurations at a time
MAX_COMPARISONS = 20_000_000  # comparisons of configurations in all: about a second of machine code
PLACED, GAVE_UP = -1, -2
# a configuration stays, goes along its chain, or to another block
STAY, ADVANCE, SWITCH_BLOCK = range(3)


class ValueBlock(NamedTuple):
    """A block: its `head` value, when it starts at the latest and ends at the earliest, and the
    rank after which it is a `plain_after` write (FOREVER: never)."""

    head: int
    start: int
    end: int
    plain_after: int


class ValueEpoch(NamedTuple):
    """A value with its block, its writer's `call`, and what Blocks and Events say of it."""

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
    """A state of the search. `plain_used` counts the plain writes that are spent. The other spent blocks
    are in a list that all share, `spent`, from place `low` to before `high`."""

    epoch: ValueEpoch
    epoch_start: int
    block_start: int
    plain_used: int
    low: int
    high: int


SweepFrontier = list[SweepConfig]  # all that there are at one time
Moves = list[tuple[ValueEpoch, int]]  # in which a configuration goes on: where to, and how


class SweepEvents(NamedTuple):
    """By rank: the `op` at whose return an epoch must have started, or which is a refusal that
    matters. By rank + 1: how `max_block_end` the blocks that have started by then end, at the earliest. By
    value: the last return and the last call of its refusals, the first compare-and-set of unknown
    outcome that may follow it (`first_cas`), and the `next_cas` that may follow the same. -1 is none."""

    op: IntColumn
    max_block_end: IntColumn
    last_fail_ret: IntColumn
    last_fail_call: IntColumn
    first_cas: IntColumn
    next_cas: IntColumn


def place_failed_cas(ops: RegisterColumns, end: int, blocks: BlockTable) -> int:
    """Place the refusals up to rank `end` among blocks that are fine, as `sweep` does. Nobody knows
    before how long that takes. So Python gets more time bit by bit, until machine code pays."""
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
    """PLACED, the rank at which no configuration is left, or GAVE_UP after `budget` comparisons."""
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
            if stale > 32:  # forget what earlier fronts had spent; to do so each time is slow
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
    """The epoch of a value, in the block that begins with `head`."""
    call = ops.call[blocks.writer[value]]  # which nobody asks of the initial value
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
    is_optional = (blocks.state[head] == OPTIONAL) & (events.first_cas[head] < 0)
    last_fail_call = events.last_fail_call[head]
    return ValueBlock(
        head, blocks.start[head], blocks.end[head], last_fail_call if is_optional else FOREVER
    )


# Before the search: what happens when, and which stretches of time matter.


def _prepare_events(
    ops: RegisterColumns, end: int, blocks: BlockTable, events: SweepEvents
) -> list[tuple[int, int]]:
    """Fill in the events. Returns the stretches in which refusals matter, each from a cut (-1: from
    the beginning) to a cut or the end."""
    call, ret, kind, old, new = ops
    _init_events(blocks, events)
    spans = [(-1, -1)]
    cut = start = -1  # the last cut, and the last start of the blocks that were called
    last_block = INITIAL_VALUE_ID  # the block that starts there
    last_fail_ret = -1  # the last return of a refusal that matters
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
                blocks.position[value] = FOREVER  # it comes in the block of its old value
                events.next_cas[value], events.first_cas[old[i]] = events.first_cas[old[i]], value
        elif kind[i] != NO_OP:
            if ret[i] == blocks.min_ret[value] < FOREVER:
                events.op[ret[i]] = i
            if kind[i] == WRITE and blocks.start[value] > start:
                start, last_block = blocks.start[value], value
    _add_span(spans, cut, end, last_fail_ret)
    return spans


def _init_events(blocks: BlockTable, events: SweepEvents) -> None:
    """Fill in `late`, and -1 for all other events."""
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
    """Note the stretch after a cut, if a refusal that was called before its end returns in it or
    later."""
    if last_fail_ret > cut:
        start = spans.pop()[0] if spans[-1][1] == cut else cut
        spans.append((start, last))


def _add_optional_block(value: int, call: int, blocks: BlockTable) -> None:
    """Make a block of a value that may have been written, by what was called then."""
    blocks.block[value], blocks.position[value], blocks.prior_call[value] = value, 0, -1
    blocks.start[value] = FOREVER
    blocks.max_call[value] = blocks.end[value] = call


def _can_conflict(
    value: int, call: int, ret: int, blocks: BlockTable, max_block_end: IntColumn
) -> bool:
    """Whether some order of the blocks may forbid a refusal of a value written by its call.

    None does if another value is there at some moment of the refusal. That is so if the next one of
    the chain has to come by then, or a block that comes after this one; or if another block is seen
    before and after such a moment. As no two are there at once, it is enough to ask for the last
    one that starts before some rank. (With `or` in place of `|`, machine code counts references.)
    """
    successor, block = blocks.successor[value], blocks.block[value]
    f, s = blocks.start[block], blocks.end[block]
    is_followed = (successor >= 0) & (blocks.min_ret[successor] < ret) | (
        max_block_end[ret] > max(f, s)
    )
    return not is_followed | (blocks.zone[(f if f < s else ret) + 1] > call)


# The ways in which a configuration goes on.


def _must_move(
    frontier: SweepFrontier, consumed: list[ValueBlock], epoch: ValueEpoch, fail_call: int
) -> bool:
    """Whether any configuration has to change where an epoch must have started, or is refused by
    what was called at rank `fail_call`."""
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
    """An epoch must have started by now."""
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
    """The epoch that is here must end by now, and a compare-and-set may follow it: the next of the
    chain, else one of unknown outcome. Of those that are plain, one will do."""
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
    """The blocks that may come where the epoch that is here must end by now."""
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
    """Bring up to now the lists of blocks that can come: the `plain` writes, and the others that
    are `ready`. Returns how many tasks have been called; `call_count` had been the last time."""
    while call_count < len(ops.call) and ops.call[call_count] < now:
        if ops.kind[call_count] == WRITE and blocks.start[ops.new[call_count]] > now:
            ready.append(_make_block(ops.new[call_count], blocks, events))
        call_count += 1
    plain.extend([block for block in ready if block.plain_after < now])
    ready[:] = [block for block in ready if block.plain_after >= now and block.start > now]
    return call_count


def _is_consumed(block: ValueBlock, config: SweepConfig, consumed: list[ValueBlock]) -> bool:
    found = False
    for k in range(config.low, config.high):
        found |= consumed[k].head == block.head
    return found


def _apply_move(
    config: SweepConfig, target: ValueEpoch, move: int, consumed: list[ValueBlock], now: int
) -> SweepConfig:
    """What a configuration becomes on one of its ways. It forgets what cannot come any more."""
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


# Which configurations are superfluous.


def _insert_config(
    new: SweepConfig, frontier: SweepFrontier, consumed: list[ValueBlock], now: int
) -> None:
    """Add a configuration unless it is superfluous, and drop those that it makes so."""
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
    """Whether b is superfluous beside a."""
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
