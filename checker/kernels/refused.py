"""The search in time for refused compare-and-sets as a kernel: what checker/exact/refused_cas.py
does.

There are the proofs. Configurations are rows of `Front`. The blocks that can come now are in a
list, linked by first call. What is spent but cannot come any more stays in its row until that is
copied, and counts for nothing.

Two rules are of the kernel alone. The first is needed only where much is unknown. A write of
unknown outcome, called before now, is *plain* if no refusal of its value is called from now on, and
no compare-and-set names it. Plain writes are alike: each may come at any moment, none has to, and
none of them is ever refused, so in any order two of them can change places. One stands for all, and
only how many are spent counts.

The second is that most of a long history need not be gone through. A *cut* is the first return at t
of a block that is still there after it, where of all blocks that have to come no other was called
before t and starts after it. Whatever came before, every configuration is in this block at t, and
what comes later depends on the past only by the writes of unknown outcome that are spent. Between
two cuts where no refusal matters, all that has to come has an order, and nothing there asks when
the block of the second one came: it may have come at t itself, which is best for what is refused
later. So the search *leaps* from the cut after some refusals to the last one before others.
"""

from __future__ import annotations

from functools import cached_property
from typing import Any, NamedTuple

import numpy as np

from weaklink.checker.compiled import machine_code
from weaklink.checker.encode.tasks import CAS, FOREVER, REFUSED
from weaklink.checker.encode.values import Values
from weaklink.checker.kernels import unique
from weaklink.checker.kernels.unique import NONE, SURE, UNSURE, Columns, till

MOST = 2000  # configurations at a time
LOOKS = 20_000_000  # rows compared with one another in all; about a second
SPENT = 64  # blocks that are spent and can still come, in one configuration
# What happens at a rank: a value starts, is refused, or a block is called, which has to come or may
NOTHING, START, REFUSE, COME, MAY = range(5)
KEEP, STEP, LEAVE = 0, 1, 2  # how a row goes on: as it is, within its block, to another one
VALID, GAVE_UP = -1, -2


class KernelPrefixes:
    """One key's tasks in the shape that the kernels take, and room for their work."""

    def __init__(self, values: Values) -> None:
        tasks = values.tasks
        self._columns = Columns(tasks.call, tasks.ret, *values.arrays)
        self._ranks = int(tasks.events or 1 + max(tasks.call[-1], self._returns().max(initial=0)))
        self._values = values
        self._room = unique.room(values.count, self._ranks)
        self._search: Search | None = None

    @cached_property
    def ends(self) -> Any:
        """The ranks of the returns, in order."""
        return np.sort(self._returns())

    def _returns(self) -> Any:
        return self._columns.ret[self._columns.ret < FOREVER]

    def violated(self, end: int) -> int | None:
        """See checker.exact.unique_values.Prefixes."""
        length = int(machine_code(unique.judge)(self._columns, end, self._room))
        if length < 0:
            return -1 - length
        if not self._values.refused:
            return FOREVER
        if self._search is None:
            self._search = search(self._values.count, self._ranks)
        work = self._search
        if not machine_code(prepare)(self._columns, end, self._room, length, work.events):
            return FOREVER
        stuck = int(machine_code(sweep)(self._columns, self._room, *work))
        if stuck == GAVE_UP:
            return None
        return FOREVER if stuck < 0 else end


class Front(NamedTuple):
    """Rows, int64: the value that is there, `since` when, when its block `begun`, what is spent."""

    value: Any  # (rows,)
    since: Any  # (rows,)
    begun: Any  # (rows,)
    used: Any  # (rows,), how many plain writes are spent
    count: Any  # (rows,)
    spent: Any  # (rows, SPENT), as many as `count` says


class Ways(NamedTuple):
    """What a row may become, (values,): to which value, and how. `plain`: how many plain writes
    there are, and one of them. `looks`, (1,): how many rows may still be compared."""

    value: Any
    how: Any
    plain: Any
    looks: Any


class Events(NamedTuple):
    """By rank: what happens, and to which value or by which task; and how late those blocks end at
    the earliest that have started before it. `spans` are the cuts between which refusals matter,
    two and two, then FOREVER. By value: the last return and the last call of a refusal of it (-1:
    there is none), the first of its `tails` and the `next` of the same old value (-1: none), and
    neighbours in the list."""

    what: Any
    which: Any
    late: Any
    spans: Any
    refused: Any
    called: Any
    tail: Any
    next: Any
    left: Any
    right: Any


class Search(NamedTuple):
    """The arrays that a search works in."""

    events: Events
    front: Front
    made: Front
    ways: Ways


def search(values: int, ranks: int) -> Search:
    """Room for the search among so many values and ranks."""
    by_rank = [np.empty(ranks + 4, np.int64) for _ in range(4)]
    by_value = [np.empty(values + 2, np.int64) for _ in range(8)]
    value, how = by_value[6:]
    ways = Ways(value, how, np.zeros(2, np.int64), np.zeros(1, np.int64))
    return Search(Events(*by_rank, *by_value[:6]), _front(), _front(), ways)


def _front() -> Front:
    """An empty front, with room for configurations."""
    return Front(*[np.empty(shape, np.int64) for shape in [*5 * [(MOST,)], (MOST, SPENT)]])


def _fill_late(room, length, late):  # type: ignore[no-untyped-def]
    """Fill in `late` of Events."""
    late[:] = -1
    for k in range(length):
        block = room.chain[k]
        if room.place[block] == 0:
            late[room.start[block] + 1] = room.end[block]
    for now in range(1, len(late)):
        late[now] = max(late[now], late[now - 1])


def prepare(tasks, until, room, length, events):  # type: ignore[no-untyped-def]
    """Make the events; whether there is a refusal that not every order of the blocks allows."""
    call, ret, kind, old, new = tasks.call, tasks.ret, tasks.kind, tasks.old, tasks.new
    _fill_late(room, length, events.late)
    what, which = events.what, events.which
    what[:] = NOTHING
    events.refused[:] = -1
    events.called[:] = -1
    events.tail[:] = -1
    count = np.int64(0)  # of the numbers in `spans`
    cut = start = -1  # the last cut; and the last start of the blocks that were called
    last = np.int64(0)  # the block that starts there
    asked = -1  # the last return of a refusal that matters
    n = till(call, until)
    for i in range(n):
        value = new[i]
        if call[i] > start > cut and room.end[last] > start:
            count = _span(cut, start, asked, events.spans, count)
            cut = start
        if kind[i] == REFUSED and ret[i] <= until:
            value = old[i]
            if room.sure[value] == NONE:
                continue
            w = room.writer[value]
            if w >= 0 and call[w] > call[i]:
                continue
            if _is_elsewhere(value, call[i], ret[i], events.late, room):
                continue
            asked = max(asked, ret[i])
            what[ret[i]], which[ret[i]] = REFUSE, i
            events.refused[value] = max(events.refused[value], ret[i])
            events.called[value] = max(events.called[value], call[i])
        elif value >= 0 and room.sure[value] == UNSURE:
            _may_come(value, call[i], room)
            if kind[i] == CAS:
                room.place[value] = len(what)  # its block is known when it comes
                events.next[value] = events.tail[old[i]]
                events.tail[old[i]] = value
            else:
                what[call[i]], which[call[i]] = MAY, value
        elif value >= 0 and room.place[value] == 0 and room.start[value] > start:
            start, last = room.start[value], value
    count = _span(cut, until, asked, events.spans, count)
    events.spans[count] = FOREVER
    for k in range(length if count > 0 else 0):
        value = room.chain[k]
        if value == 0:
            continue
        if room.latest[value] < FOREVER:
            what[room.latest[value]], which[room.latest[value]] = START, value
        if room.place[value] == 0:
            at = call[room.writer[value]]
            what[at], which[at] = COME, value
    return count > 0


def _may_come(value, call, room):  # type: ignore[no-untyped-def]
    """Note a value that may have been written, by what was called then, as a block of its own."""
    room.after[value] = room.before[value] = -1
    room.place[value] = 0
    room.block[value] = value
    room.latest[value] = room.start[value] = FOREVER
    room.earliest[value] = room.end[value] = call


def _is_elsewhere(value, start, end, late, room):  # type: ignore[no-untyped-def]
    """Whether in every order another value is there at some moment between two ranks. The next one
    of the chain has to come by then, or a block that comes after this one; or another block is seen
    before and after such a moment: as no two are at once, it is enough to ask for the last one that
    starts before some rank."""
    after = room.after[value]
    if after >= 0 and room.latest[after] < end:
        return True
    block, zone = room.block[value], room.zone
    first, last = room.start[block], room.end[block]
    if first < last:
        return zone[first + 1] > start or late[end] > last
    return zone[end + 1] > start or late[end] > first


def _span(start, end, asked, spans, count):  # type: ignore[no-untyped-def]
    """Note two cuts in turn, if a refusal that was called before the second one returns after the
    first: how many numbers there are then."""
    if asked <= start:
        return count
    if count > 0 and spans[count - 1] == start:
        spans[count - 1] = end
        return count
    spans[count], spans[count + 1] = start, end
    return count + 2


def _is_spent(front, row, block):  # type: ignore[no-untyped-def]
    for k in range(front.count[row]):
        if front.spent[row, k] == block:
            return True
    return False


def _is_plain(block, now, room, events):  # type: ignore[no-untyped-def]
    is_told = events.called[block] >= now or events.tail[block] >= 0
    return room.sure[block] == UNSURE and not is_told


def _covers(front, a, b, now, room, events):  # type: ignore[no-untyped-def]
    """Whether row b is superfluous beside row a."""
    value, other = front.value[a], front.value[b]
    block_a, block_b = room.block[value], room.block[other]
    a_is_plain = _is_plain(block_a, now, room, events)
    b_is_plain = _is_plain(block_b, now, room, events)
    used, used_b = front.used[a] + a_is_plain, front.used[b] + b_is_plain
    if used > used_b:
        return False
    has_b = False
    for k in range(front.count[a]):
        block = front.spent[a, k]
        has_b = has_b or block == block_b
        if room.start[block] > now and block != block_b and not _is_spent(front, b, block):
            return False
    if block_a == block_b:
        is_later = front.begun[a] >= front.begun[b]
        if value == other:
            return is_later and front.since[a] >= front.since[b]
        return is_later and room.sure[value] == SURE and room.place[value] < room.place[other]
    if room.start[block_a] > now and not a_is_plain and not _is_spent(front, b, block_a):
        return False
    if room.end[block_a] > now:
        return False
    if room.start[block_b] > now and (used < used_b if b_is_plain else not has_b):
        return True
    is_refused = events.refused[value] > now and events.called[value] > front.since[a]
    is_free = room.after[value] < 0 and not is_refused
    return is_free and front.begun[a] >= front.begun[b]


def _move(front, row, to):  # type: ignore[no-untyped-def]
    """Copy one row to another place."""
    front.value[to], front.since[to] = front.value[row], front.since[row]
    front.begun[to], front.used[to] = front.begun[row], front.used[row]
    front.count[to] = front.count[row]
    for k in range(front.count[row]):
        front.spent[to, k] = front.spent[row, k]


def _insert(old, row, value, how, after, n, now, room, events):  # type: ignore[no-untyped-def]
    """Put what row `row` becomes into `after`, which has n rows; how many it has then, -1 where
    there is no room."""
    if n + 1 >= MOST:
        return -1
    after.value[n], after.since[n], after.begun[n] = value, now, now
    if how == KEEP:
        after.since[n] = old.since[row]
    if how != LEAVE:
        after.begun[n] = old.begun[row]
    count = np.int64(0)
    used = old.used[row]
    for k in range(old.count[row] + (how == LEAVE)):
        block = old.spent[row, k] if k < old.count[row] else room.block[old.value[row]]
        if _is_plain(block, now, room, events):
            used += 1
        elif room.start[block] > now:
            if count == SPENT:
                return -1
            after.spent[n, count] = block
            count += 1
    after.used[n] = used
    after.count[n] = count
    left = np.int64(0)
    for turn in range(2 * n):  # first: is the new row covered? then: which rows does it cover?
        k = turn if turn < n else turn - n
        a, b = (k, n) if turn < n else (n, k)
        covers = _covers(after, a, b, now, room, events)
        if turn < n and covers:
            return n
        if turn >= n and not covers:
            if left != k:
                _move(after, k, left)
            left += 1
    if left != n:
        _move(after, n, left)
    return left + 1


def _start(front, row, value, now, room, calls, ways):  # type: ignore[no-untyped-def]
    """What a row becomes where a value must have come by now; how many ways there are."""
    n = np.int64(0)
    here = front.value[row]
    block, current = room.block[value], room.block[here]
    can = calls[room.writer[value]] < now and room.before[value] < now
    if block == current:
        if room.place[value] <= room.place[here]:
            return _way(ways, n, here, KEEP)
        return _way(ways, n, value, STEP) if can else n
    if room.start[block] < now or _is_spent(front, row, block):
        return _way(ways, n, here, KEEP)
    if room.end[block] < front.begun[row]:
        n = _way(ways, n, here, KEEP)
    if can and room.end[current] < now:
        n = _way(ways, n, value, LEAVE)
    return n


def _way(ways, n, value, how):  # type: ignore[no-untyped-def]
    """Add a way on which a row can go on; how many there are then."""
    ways.value[n], ways.how[n] = value, how
    return n + 1


def _refuse(front, row, now, room, events, calls, ways):  # type: ignore[no-untyped-def]
    """What a row becomes where the value that is there must be gone by now."""
    n = np.int64(0)
    here = front.value[row]
    if room.earliest[here] > now:
        return n
    after = room.after[here]
    if after >= 0:
        return _way(ways, n, after, STEP) if calls[room.writer[after]] < now else n
    current = room.block[here]
    has_plain = False
    value = events.tail[here]
    while value >= 0:
        if calls[room.writer[value]] < now:
            is_plain = events.called[value] < now and events.tail[value] < 0
            if not (is_plain and has_plain):
                room.block[value] = current
                n = _way(ways, n, value, STEP)
            has_plain = has_plain or is_plain
        value = events.next[value]
    last = len(events.right) - 1
    value = events.right[last]
    while value != last:
        then = events.right[value]
        if _is_plain(value, now, room, events):
            _unlink(value, events)
            ways.plain[0] += 1
            ways.plain[1] = value
        elif value != current and not _is_spent(front, row, value):
            n = _way(ways, n, value, LEAVE)
        value = then
    used = front.used[row] + _is_plain(current, now, room, events)
    for k in range(front.count[row]):
        used += _is_plain(front.spent[row, k], now, room, events)
    if used < ways.plain[0]:
        n = _way(ways, n, ways.plain[1], LEAVE)
    return n


def _unlink(value, events):  # type: ignore[no-untyped-def]
    """Take a block from the list."""
    left, right = events.left[value], events.right[value]
    events.right[left], events.left[right] = right, left


def _moves(front, row, event, which, called, room):  # type: ignore[no-untyped-def]
    """Whether a row becomes another one at an event."""
    here = front.value[row]
    if event == REFUSE:
        return front.since[row] <= called
    block = room.block[which]
    if block == room.block[here]:
        return room.place[which] > room.place[here]
    return room.start[block] == room.latest[which] and not _is_spent(front, row, block)


def _come(block, events):  # type: ignore[no-untyped-def]
    """Put a block at the end of the list."""
    left, right = events.left, events.right
    last = len(right) - 1
    left[block], right[block] = left[last], last
    right[left[last]] = block
    left[last] = block


def _leap(start, cut, front, rows, after, room, events):  # type: ignore[no-untyped-def]
    """Go on at a cut, from an earlier one: how many rows `after` has, -1 where that is too much."""
    for now in range(start + 1, cut):
        if events.what[now] == MAY:
            _come(events.which[now], events)
    n = np.int64(0)
    for row in range(rows):
        if n >= 0:
            n = _insert(front, row, events.which[cut], LEAVE, after, n, cut, room, events)
    return n


def _is_moved(event, which, tasks, front, rows, room):  # type: ignore[no-untyped-def]
    """Whether some row becomes another one at an event."""
    value, called = which, -1
    if event == REFUSE:
        value, called = tasks.old[which], tasks.call[which]
    for row in range(rows):
        is_there = event == START or front.value[row] == value
        if is_there and _moves(front, row, event, which, called, room):
            return True
    return False


def _move_on(event, which, now, tasks, room, events, front, rows, after, ways):  # type: ignore[no-untyped-def]
    """Put what the rows become into `after`; how many it has then, -1 where that is too much."""
    calls = tasks.call
    n = np.int64(0)
    for row in range(rows):
        if event == START:
            count = _start(front, row, which, now, room, calls, ways)
        elif front.value[row] == tasks.old[which] and front.since[row] <= calls[which]:
            count = _refuse(front, row, now, room, events, calls, ways)
        else:
            count = _way(ways, np.int64(0), front.value[row], KEEP)
        for k in range(count):
            if n >= 0:
                to, how = ways.value[k], ways.how[k]
                ways.looks[0] -= n
                n = _insert(front, row, to, how, after, n, now, room, events)
        if n < 0 or ways.looks[0] < 0:
            return np.int64(-1)
    return n


def sweep(tasks, room, events, front, after, ways):  # type: ignore[no-untyped-def]
    """The return at which no configuration is left; -1 where there is an order, -2 where there were
    too many configurations."""
    last = len(events.right) - 1  # stands before and after all blocks
    events.left[last] = events.right[last] = last
    ways.plain[:] = 0
    front.value[0], front.since[0], front.begun[0] = 0, -1, -1
    front.used[0], front.count[0] = 0, 0
    ways.looks[0] = LOOKS
    rows = np.int64(1)
    before, k = -1, 0
    while events.spans[k] < FOREVER:
        start, end = events.spans[k], min(events.spans[k + 1], len(events.what) - 1)
        if start >= 0:
            rows = _leap(before, start, front, rows, after, room, events)
            if rows < 0:
                return GAVE_UP
            front, after = after, front
        for now in range(start + 1, end + 1):
            event, which = events.what[now], events.which[now]
            if event == NOTHING:
                continue
            if event == COME or event == MAY:
                _come(which, events)
                continue
            if event == START and room.start[room.block[which]] == now and room.block[which] != 0:
                _unlink(room.block[which], events)
            if not _is_moved(event, which, tasks, front, rows, room):
                continue
            rows = _move_on(event, which, now, tasks, room, events, front, rows, after, ways)
            if rows <= 0:
                return now if rows == 0 else GAVE_UP
            front, after = after, front
        before = end
        k += 2
    return VALID
