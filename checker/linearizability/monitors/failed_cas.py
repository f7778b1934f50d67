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

Which configurations are superfluous (`_covers`): those that another one follows in the sense of (a)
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

from weaklink.checker.linearizability.encode.arrays import Ints, Speed
from weaklink.checker.linearizability.encode.operations import CAS, FOREVER, NOTHING, REFUSED, WRITE
from weaklink.checker.linearizability.encode.register_values import INITIAL, Columns
from weaklink.checker.linearizability.monitors.register_zones import (
    NEEDED,
    UNNEEDED,
    Blocks,
    called_by,
)

MOST = 2000  # configurations at a time
LOOKS = 20_000_000  # comparisons of configurations in all: about a second of machine code
PLACED, GAVE_UP = -1, -2
KEEP, STEP, LEAVE = range(3)  # a configuration stays, goes along its chain, or to another block


class Block(NamedTuple):
    """A block: its `first` value, when it starts at the latest and ends at the earliest, and the
    rank after which it is a `plain` write (FOREVER: never)."""

    first: int
    start: int
    end: int
    plain: int


class Epoch(NamedTuple):
    """A value with its block, its writer's `call`, and what Blocks and Events say of it."""

    value: int
    block: Block
    call: int
    state: int
    place: int
    after: int
    before: int
    latest: int
    earliest: int
    refused: int
    called: int


class Configuration(NamedTuple):
    """A state of the search. `used` counts the plain writes that are spent. The other spent blocks
    are in a list that all share, `spent`, from place `low` to before `high`."""

    here: Epoch
    since: int
    begun: int
    used: int
    low: int
    high: int


Front = list[Configuration]  # all that there are at one time
Ways = list[tuple[Epoch, int]]  # in which a configuration goes on: where to, and how


class Events(NamedTuple):
    """By rank: the `task` at whose return an epoch must have started, or which is a refusal that
    matters. By rank + 1: how `late` the blocks that have started by then end, at the earliest. By
    value: the last return and the last call of its refusals, the first compare-and-set of unknown
    outcome that may follow it (`tail`), and the `next` that may follow the same. -1 is none."""

    task: Ints
    late: Ints
    refused: Ints
    called: Ints
    tail: Ints
    next: Ints


def place(tasks: Columns, end: int, blocks: Blocks) -> int:
    """Place the refusals up to rank `end` among blocks that are fine, as `sweep` does. Nobody knows
    before how long that takes. So Python gets more time bit by bit, until machine code pays."""
    ranks, values = len(blocks.zone), len(blocks.state)
    looks = ranks
    while True:
        speed = Speed(sweep, 2 * looks)
        looks = LOOKS if speed.is_compiled else min(looks, LOOKS)
        tasks, blocks = Columns(*map(speed.of, tasks)), Blocks(*map(speed.of, blocks))
        events = Events(*map(speed.empty, [*2 * [ranks], *4 * [values]]))
        outcome: int = speed.run(sweep, tasks, end, blocks, events, looks)
        if outcome != GAVE_UP or looks == LOOKS:
            return outcome
        looks *= 8


def sweep(tasks: Columns, end: int, blocks: Blocks, events: Events, looks: int) -> int:
    """PLACED, the rank at which no configuration is left, or GAVE_UP after `looks` comparisons."""
    spans = _prepare(tasks, end, blocks, events)
    epoch = _epoch(INITIAL, INITIAL, tasks, blocks, events)
    front, spent = [Configuration(epoch, -1, -1, 0, 0, 0)], [epoch.block]
    after, ways = front[:0], [(epoch, KEEP)]
    ready, plain, called = spent[:0], spent[:0], 0
    for cut, last in spans:
        for now in range(max(cut, 0), last + 1):
            i = events.task[now]
            if i < 0:
                continue
            value = tasks.new[i] if tasks.new[i] >= 0 else tasks.old[i]
            epoch = _epoch(value, blocks.block[value], tasks, blocks, events)
            asked = tasks.call[i] if tasks.kind[i] == REFUSED else -1
            if now != cut and not _moves(front, spent, epoch, asked):
                continue
            if asked >= 0:
                called = _get_ready(ready, plain, called, now, tasks, blocks, events)
            old = len(spent)
            after.clear()
            for c in front:
                ways.clear()
                if now == cut:
                    ways.append((epoch, LEAVE))
                elif asked < 0:
                    _start(ways, c, spent, epoch, now)
                elif c.here.value != value or c.since > asked:
                    ways.append((c.here, KEEP))
                elif c.here.earliest < now:
                    _follow(ways, c.here, now, tasks, blocks, events)
                    for first in _others(c, spent, ready, plain, now):
                        other = _epoch(first, first, tasks, blocks, events)
                        ways.append((other, LEAVE))
                for to, how in ways:
                    looks -= len(after)
                    _insert(_moved(c, to, how, spent, now), after, spent, now)
                if len(after) >= MOST or looks < 0:
                    return GAVE_UP
            if len(after) == 0:
                return now
            front, after = after, front
            if old > 32:  # forget what earlier fronts had spent; to do so each time is slow
                del spent[:old]
                for k, (here, since, begun, used, low, high) in enumerate(front):
                    front[k] = Configuration(here, since, begun, used, low - old, high - old)
    return PLACED


def _epoch(value: int, first: int, tasks: Columns, blocks: Blocks, events: Events) -> Epoch:
    """The epoch of a value, in the block that begins with `first`."""
    call = tasks.call[blocks.writer[value]]  # which nobody asks of the initial value
    return Epoch(
        value,
        _block(first, blocks, events),
        call,
        blocks.state[value],
        blocks.place[value],
        blocks.after[value],
        blocks.before[value],
        blocks.latest[value],
        blocks.earliest[value],
        events.refused[value],
        events.called[value],
    )


def _block(first: int, blocks: Blocks, events: Events) -> Block:
    is_free = (blocks.state[first] == UNNEEDED) & (events.tail[first] < 0)
    called = events.called[first]
    return Block(first, blocks.start[first], blocks.end[first], called if is_free else FOREVER)


# Before the search: what happens when, and which stretches of time matter.


def _prepare(tasks: Columns, end: int, blocks: Blocks, events: Events) -> list[tuple[int, int]]:
    """Fill in the events. Returns the stretches in which refusals matter, each from a cut (-1: from
    the beginning) to a cut or the end."""
    call, ret, kind, old, new = tasks
    _clear(blocks, events)
    spans = [(-1, -1)]
    cut = start = -1  # the last cut, and the last start of the blocks that were called
    last = INITIAL  # the block that starts there
    asked = -1  # the last return of a refusal that matters
    for i in range(called_by(call, end)):
        if call[i] > start > cut and blocks.end[last] > start:
            _add_span(spans, cut, start, asked)
            cut = start
        value = new[i] if new[i] >= 0 else old[i]
        if kind[i] == REFUSED:
            writer = blocks.writer[value]
            is_written = value == INITIAL or 0 <= writer < i
            if (
                is_written
                and ret[i] <= end
                and _matters(value, call[i], ret[i], blocks, events.late)
            ):
                asked = max(asked, ret[i])
                events.task[ret[i]] = i
                events.refused[value] = max(events.refused[value], ret[i])
                events.called[value] = call[i]
        elif new[i] >= 0 and blocks.state[value] == UNNEEDED:
            _may_come(value, call[i], blocks)
            if kind[i] == CAS:
                blocks.place[value] = FOREVER  # it comes in the block of its old value
                events.next[value], events.tail[old[i]] = events.tail[old[i]], value
        elif kind[i] != NOTHING:
            if ret[i] == blocks.latest[value] < FOREVER:
                events.task[ret[i]] = i
            if kind[i] == WRITE and blocks.start[value] > start:
                start, last = blocks.start[value], value
    _add_span(spans, cut, end, asked)
    return spans


def _clear(blocks: Blocks, events: Events) -> None:
    """Fill in `late`, and -1 for all other events."""
    task, late = events.task, events.late
    for value in range(len(events.tail)):
        events.refused[value] = events.called[value] = events.tail[value] = -1
    for rank in range(len(late)):
        task[rank] = late[rank] = -1
    for block in blocks.firsts:
        if block < 0:
            break
        late[blocks.start[block] + 1] = blocks.end[block]
    for rank in range(1, len(late)):
        late[rank] = late[rank] if late[rank] > late[rank - 1] else late[rank - 1]


def _add_span(spans: list[tuple[int, int]], cut: int, last: int, asked: int) -> None:
    """Note the stretch after a cut, if a refusal that was called before its end returns in it or
    later."""
    if asked > cut:
        first = spans.pop()[0] if spans[-1][1] == cut else cut
        spans.append((first, last))


def _may_come(value: int, call: int, blocks: Blocks) -> None:
    """Make a block of a value that may have been written, by what was called then."""
    blocks.block[value], blocks.place[value], blocks.before[value] = value, 0, -1
    blocks.start[value] = FOREVER
    blocks.earliest[value] = blocks.end[value] = call


def _matters(value: int, call: int, ret: int, blocks: Blocks, late: Ints) -> bool:
    """Whether some order of the blocks may forbid a refusal of a value written by its call.

    None does if another value is there at some moment of the refusal. That is so if the next one of
    the chain has to come by then, or a block that comes after this one; or if another block is seen
    before and after such a moment. As no two are there at once, it is enough to ask for the last
    one that starts before some rank. (With `or` in place of `|`, machine code counts references.)
    """
    after, block = blocks.after[value], blocks.block[value]
    f, s = blocks.start[block], blocks.end[block]
    is_followed = (after >= 0) & (blocks.latest[after] < ret) | (late[ret] > max(f, s))
    return not is_followed | (blocks.zone[(f if f < s else ret) + 1] > call)


# The ways in which a configuration goes on.


def _moves(front: Front, spent: list[Block], epoch: Epoch, asked: int) -> bool:
    """Whether any configuration has to change where an epoch must have started, or is refused by
    what was called at rank `asked`."""
    for c in front:
        if asked >= 0:
            has_to = c.here.value == epoch.value and c.since <= asked
        elif epoch.block.first == c.here.block.first:
            has_to = epoch.place > c.here.place
        else:
            has_to = epoch.block.start == epoch.latest and not _is_spent(epoch.block, c, spent)
        if has_to:
            return True
    return False


def _start(ways: Ways, c: Configuration, spent: list[Block], epoch: Epoch, now: int) -> None:
    """An epoch must have started by now."""
    can = epoch.call < now and epoch.before < now
    if epoch.block.first == c.here.block.first:
        if epoch.place <= c.here.place:
            ways.append((c.here, KEEP))
        elif can:
            ways.append((epoch, STEP))
    elif epoch.block.start < now or _is_spent(epoch.block, c, spent):
        ways.append((c.here, KEEP))
    else:
        if epoch.block.end < c.begun:
            ways.append((c.here, KEEP))
        if can and c.here.block.end < now:
            ways.append((epoch, LEAVE))


def _follow(
    ways: Ways, here: Epoch, now: int, tasks: Columns, blocks: Blocks, events: Events
) -> None:
    """The epoch that is here must end by now, and a compare-and-set may follow it: the next of the
    chain, else one of unknown outcome. Of those that are plain, one will do."""
    value, has_plain = here.after if here.after >= 0 else events.tail[here.value], False
    while value >= 0:
        epoch = _epoch(value, here.block.first, tasks, blocks, events)
        is_plain = _block(value, blocks, events).plain < now
        if epoch.call < now and not (is_plain and has_plain):
            ways.append((epoch, STEP))
            has_plain = has_plain or is_plain
        value = -1 if here.after >= 0 else events.next[value]


def _others(
    c: Configuration, spent: list[Block], ready: list[Block], plain: list[Block], now: int
) -> list[int]:
    """The blocks that may come where the epoch that is here must end by now."""
    own, is_last = c.here.block, c.here.after < 0
    others = [
        b.first for b in ready if is_last and b.first != own.first and not _is_spent(b, c, spent)
    ]
    used = c.used + (own.plain < now)
    for k in range(c.low, c.high):
        used += spent[k].plain < now
    if is_last and used < len(plain):
        others.append(plain[-1].first)
    return others


def _get_ready(
    ready: list[Block],
    plain: list[Block],
    called: int,
    now: int,
    tasks: Columns,
    blocks: Blocks,
    events: Events,
) -> int:
    """Bring up to now the lists of blocks that can come: the `plain` writes, and the others that
    are `ready`. Returns how many tasks have been called; `called` had been the last time."""
    while called < len(tasks.call) and tasks.call[called] < now:
        if tasks.kind[called] == WRITE and blocks.start[tasks.new[called]] > now:
            ready.append(_block(tasks.new[called], blocks, events))
        called += 1
    plain.extend([block for block in ready if block.plain < now])
    ready[:] = [block for block in ready if block.plain >= now and block.start > now]
    return called


def _is_spent(block: Block, c: Configuration, spent: list[Block]) -> bool:
    is_spent = False
    for k in range(c.low, c.high):
        is_spent |= spent[k].first == block.first
    return is_spent


def _moved(c: Configuration, to: Epoch, how: int, spent: list[Block], now: int) -> Configuration:
    """What a configuration becomes on one of its ways. It forgets what cannot come any more."""
    used, low = c.used, len(spent)
    for k in range(c.low, c.high + (how == LEAVE)):
        block = spent[k] if k < c.high else c.here.block
        if block.plain < now:
            used += 1
        elif block.start > now:
            spent.append(block)
    since, begun = c.since if how == KEEP else now, now if how == LEAVE else c.begun
    return Configuration(to, since, begun, used, low, len(spent))


# Which configurations are superfluous.


def _insert(new: Configuration, front: Front, spent: list[Block], now: int) -> None:
    """Add a configuration unless it is superfluous, and drop those that it makes so."""
    for c in front:
        if _covers(c, new, spent, now):
            return
    count = 0
    for c in front:
        if not _covers(new, c, spent, now):
            front[count] = c
            count += 1
    del front[count:]
    front.append(new)


def _covers(a: Configuration, b: Configuration, spent: list[Block], now: int) -> bool:
    """Whether b is superfluous beside a."""
    block_a, block_b = a.here.block, b.here.block
    used_a, used_b = a.used + (block_a.plain < now), b.used + (block_b.plain < now)
    if used_a > used_b:
        return False
    for k in range(a.low, a.high):
        if spent[k].first != block_b.first and not _is_spent(spent[k], b, spent):
            return False
    if block_a.first == block_b.first:
        if a.here.value == b.here.value:
            return a.begun >= b.begun and a.since >= b.since
        return a.begun >= b.begun and a.here.state == NEEDED and a.here.place < b.here.place
    can_come = block_a.start > now and block_a.plain >= now and not _is_spent(block_a, b, spent)
    if can_come or block_a.end > now:
        return False
    can_follow = used_a < used_b if block_b.plain < now else not _is_spent(block_b, a, spent)
    if can_follow and block_b.start > now:
        return True
    is_refused = a.here.refused > now and a.here.called > a.since
    return a.here.after < 0 and not is_refused and a.begun >= b.begun
