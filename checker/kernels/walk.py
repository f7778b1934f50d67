"""The just-in-time search as a kernel: what checker/search/frontier.py does, which is its slow
twin.

There are the five rules, and their proofs. Here a configuration is a row of words (see rows.py),
and the model is the table `next[state, class]`. The open tasks are kept in the order of their
returns, those that never return last: so the first of a group that is not used yet is R2's
candidate, and the first of all is the one that must return.

A walk stops when it has looked at so many configurations, when it has come to a given step, or when
it has no room left, and goes on where it was: all that it knows is in arrays.

Where the frontier has more than `most` rows after a step, a walk either *cuts* it, which keeps the
best rows (what it then finds is an order, but dying proves nothing), or *joins* rows (what it then
finds proves nothing, but dying proves that there is no order). To join two rows of the same state
and finished updates is to take both their satisfied observers and settled writes, and only the
writes and unknown updates that both have used: by R5 that row makes both superfluous, so the walk
goes on with no fewer completions than before. Within a step in which too many are looked at, a
walk that cuts gives up the rest, and one that joins makes them coarser.
"""

from __future__ import annotations

from typing import Any, NamedTuple

import numpy as np

from weaklink.checker.kernels.rows import (
    ONE,
    copy,
    count,
    insert,
    is_gone,
    join,
    pop,
    push,
    state_of,
)
from weaklink.checker.kernels.steps import CROSSING, MUST
from weaklink.checker.model import BLIND, OBSERVER, UPDATE

_OBSERVER, _BLIND, _UPDATE = OBSERVER, BLIND, UPDATE

DONE, DEAD, STOPPED, FULL = 0, 1, 2, 3  # how a walk ends: past the last step, with no row left, ...
CUT, JOIN = 0, 1  # what is done to a frontier of too many rows
LOOKS = 64  # configurations looked at in a step, for each row of the frontier, which are too many
NARROW = 8  # rows of a walk that cuts, which is content with so many; a wider one chooses from more

# Where a walk is: the places of an int64 array
STEP, CALLED, OPEN, FRONT, PHASE, KEPT, QUEUED, HEAPED, TURN, LOSS, LOOKED, SPENT = range(12)
MOST, MOST_AT, MARKED, UPDATES, BLINDS, PLACES = range(12, 18)
BETWEEN, WITHIN, AT_MARK = 0, 1, 2  # its phase: between two steps, within one, at a mark
_BASE = 1 << 29  # makes every rank positive
_EACH = 1 << 14  # an observer satisfied is worth more than any number of tasks used


class Key(NamedTuple):
    """One key's tasks, by call, and its model. For each task: `class_of` its class, `slot` its bit,
    `order` its place among the returns (those of tasks that never return come after all others),
    `must`: MUST, MAY if its outcome is unknown, CROSSING if it is an update that was open where a
    window begins: it may have taken effect before, so it may return as if it had.
    For each step: `returns` the task that returns, `called` how many tasks are called before it.
    For each class: `kinds`, and `landing`, the state that a blind one leads to. `next` is the state
    table, shape (states, classes), -1 where that is illegal."""

    class_of: Any
    slot: Any
    order: Any
    must: Any
    returns: Any
    called: Any
    kinds: Any
    landing: Any
    next: Any


class Open(NamedTuple):
    """What is open at a step.

    - `masks`: of each state the observers that it satisfies, then of each state the updates that
      are legal there; then all observers, and the blind tasks that will return (see _observers).
    - `slots`: of each bit the next one of its group (-1: none), its `order`, and its `must`.
    - `groups`: of each class, and again for its crossing tasks, the bit of the one that returns
      first (-1: none is open), and its place in `names`: the groups that are not empty, first
      those of updates, then those of blind tasks.
    - `tasks`: where a walk begins anew, the tasks that are open there.
    - `counts`: room for how many rows are worth how much.
    """

    masks: Any
    slots: Any
    groups: Any
    names: Any
    tasks: Any
    counts: Any


def _open(task, at, key, masks, slots, groups, names):  # type: ignore[no-untyped-def]
    """Put a task among those that are open, in groups of one class by return, those that never
    return last: the first of a group that is not used yet is R2's candidate. Crossing tasks are
    apart: one may be never taken, so R2 cannot swap it for one that must be."""
    c, slot, order = key.class_of[task], key.slot[task], key.order[task]
    word, bit = slot >> 6, ONE << np.uint64(slot & 63)
    states, kind = key.next.shape[0], key.kinds[c]
    if kind == _OBSERVER:
        masks[2 * states, word] |= bit
        for state in range(states):
            if key.next[state, c] == state:
                masks[state, word] |= bit
        return
    if kind == _BLIND:
        if order < len(key.returns):
            masks[2 * states + 1, word] |= bit
    else:
        for state in range(states):
            if key.next[state, c] >= 0:
                masks[states + state, word] |= bit
    name = c + len(key.kinds) if key.must[task] == CROSSING else np.int64(c)
    line = 1 if kind == _BLIND else 0
    slots[slot, 1], slots[slot, 2] = order, key.must[task]
    i = groups[name, 0]
    if i < 0:
        groups[name, 1] = at[UPDATES + line]
        names[line, at[UPDATES + line]] = name
        at[UPDATES + line] += 1
    if i < 0 or slots[i, 1] > order:
        slots[slot, 0] = i
        groups[name, 0] = slot
        return
    while slots[i, 0] >= 0 and slots[slots[i, 0], 1] < order:
        i = slots[i, 0]
    slots[slot, 0] = slots[i, 0]
    slots[i, 0] = slot


def _close(x, at, key, masks, slots, groups, names):  # type: ignore[no-untyped-def]
    """Take out the task that has returned: the first of its group."""
    c, slot = key.class_of[x], key.slot[x]
    word, rest = slot >> 6, ~(ONE << np.uint64(slot & 63))
    states, kind = key.next.shape[0], key.kinds[c]
    if kind == _OBSERVER:
        masks[2 * states, word] &= rest
        for state in range(states):
            masks[state, word] &= rest
        return
    if kind == _BLIND:
        masks[2 * states + 1, word] &= rest
    else:
        for state in range(states):
            masks[states + state, word] &= rest
    name = c + len(key.kinds) if key.must[x] == CROSSING else np.int64(c)
    groups[name, 0] = slots[slot, 0]
    if groups[name, 0] < 0:
        line = 1 if kind == _BLIND else 0
        at[UPDATES + line] -= 1
        last, place = names[line, at[UPDATES + line]], groups[name, 1]
        names[line, place] = last
        groups[last, 1] = place


def _reopen(at, key, view):  # type: ignore[no-untyped-def]
    """Open what is open at a mark, and nothing else."""
    view.masks[:] = 0
    view.groups[:] = -1
    at[UPDATES] = at[BLINDS] = 0
    for i in range(at[OPEN]):
        _open(np.int64(view.tasks[i]), at, key, view.masks, view.slots, view.groups, view.names)
    at[PHASE] = BETWEEN


def _call(at, key, view, words, width):  # type: ignore[no-untyped-def]
    """Open the tasks called before this step's return; an observer is satisfied at once where the
    state allows it (R1)."""
    for task in range(at[CALLED], key.called[at[STEP]]):
        _open(task, at, key, view.masks, view.slots, view.groups, view.names)
        c, slot = key.class_of[task], key.slot[task]
        if key.kinds[c] == _OBSERVER:
            word, bit = width + (slot >> 6), ONE << np.uint64(slot & 63)
            for j in range(at[FRONT]):
                state = state_of(words, j)
                if key.next[state, c] == state:
                    words[j, word] |= bit
    at[CALLED] = max(at[CALLED], key.called[at[STEP]])


def _candidate(i, words, j, a, b, slots):  # type: ignore[no-untyped-def]
    """The first bit of a group, from bit i on, that is in neither of two parts of row j, or -1
    (R2)."""
    while i >= 0:
        w = i >> 6
        if not ((words[j, a + w] | words[j, b + w]) >> np.uint64(i & 63)) & ONE:
            return i
        i = slots[i, 0]
    return i


def _is_useful(state, words, j, masks, width):  # type: ignore[no-untyped-def]
    """Whether a blind task that leads to this state newly satisfies an observer or enables an
    update (R4)."""
    enabled = state + ((masks.shape[0] - 2) >> 1)
    for w in range(width):
        done, good, used = words[j, w], words[j, width + w], words[j, 2 * width + w]
        if masks[state, w] & ~good or masks[enabled, w] & ~(done | used):
            return True
    return False


def _rank(words, j, masks, width):  # type: ignore[no-untyped-def]
    """Small is to be looked at first: many observers satisfied, few tasks used."""
    rank = _BASE
    observers = masks.shape[0] - 2
    for w in range(width):
        rank += count(words[j, 2 * width + w])
        rank -= count(words[j, width + w] & masks[observers, w]) * _EACH
    return rank


def _worth(words, j, width):  # type: ignore[no-untyped-def]
    """How much a row has behind it; from 0 to 448 a word."""
    worth = 64 * width
    for w in range(width):
        worth += 4 * count(words[j, w]) + 2 * count(words[j, width + w])
        worth -= count(words[j, 2 * width + w])
    return worth


def _best(words, rows, most, counts, width):  # type: ignore[no-untyped-def]
    """Keep the rows with the most behind them: updates finished, observers satisfied, and few tasks
    used. How many are kept."""
    counts[:] = 0
    for j in range(rows):
        counts[_worth(words, j, width)] += 1
    lowest = counts.shape[0] - 1
    left = most
    while counts[lowest] < left:
        left -= counts[lowest]
        lowest -= 1
    taken = np.int64(0)
    for j in range(rows):
        worth = _worth(words, j, width)
        if worth > lowest or (worth == lowest and left > 0):
            left -= worth == lowest
            copy(words, j, words, taken)
            taken += 1
    return taken


def _coarsen(words, j, word, bit, masks, width):  # type: ignore[no-untyped-def]
    """Make a row into one that makes it superfluous (R5), and many others: all open observers are
    satisfied and all writes settled, but for the task that must return, and nothing is used."""
    was = words[j, width + word] & bit
    last = masks.shape[0] - 1
    for w in range(width):
        words[j, width + w] |= masks[last - 1, w] | masks[last, w]
        words[j, 2 * width + w] = 0
    words[j, width + word] = (words[j, width + word] & ~bit) | was


def _pass(words, rows, mask, word, bit, width):  # type: ignore[no-untyped-def]
    """Let a task return from all rows where all let it; whether they do. Those of which no one
    makes another superfluous stay so: they differ in nothing but what they differed in."""
    for j in range(rows):
        if not words[j, mask] & bit or (words[j, width + word] ^ words[0, width + word]) & bit:
            return False
    for j in range(rows):
        for w in range(word, 3 * width, width):
            words[j, w] &= ~bit
    return True


def _part(at, mask, word, bit, masks, front, kept, queue, heap, width):  # type: ignore[no-untyped-def]
    """Part the rows into those that may let the task return as they are, and those to search from;
    one in which it is settled (R3) is both."""
    at[TURN] += 1
    at[KEPT] = at[QUEUED] = at[HEAPED] = at[LOOKED] = 0
    for j in range(at[FRONT]):
        is_in = front.words[j, mask] & bit != 0
        if is_in or front.words[j, width + word] & bit != 0:
            copy(front.words, j, kept.words, at[KEPT])
            at[KEPT] += insert(kept.words, kept.heads, at[KEPT], at[TURN]) > 0
        if not is_in:
            copy(front.words, j, queue.words, at[QUEUED])
            if insert(queue.words, queue.heads, at[QUEUED], at[TURN]) > 0:
                push(heap, at[HEAPED], _rank(queue.words, at[QUEUED], masks, width), at[QUEUED])
                at[QUEUED] += 1
                at[HEAPED] += 1
    at[PHASE] = WITHIN


def _end_step(at, part, word, bit, most, way, counts, front, kept, width):  # type: ignore[no-untyped-def]
    """End a step: the task has returned, its bit is free for another, and the frontier is what was
    kept. Only of a task that may have been settled there are rows that differ in this bit, and so
    some that another makes superfluous without it."""
    at[TURN] += 1
    rows = np.int64(0)  # (a literal would compile all that takes it once more)
    for j in range(at[KEPT]):
        if not is_gone(kept.words, j):
            copy(kept.words, j, front.words, rows)
            for w in range(word, 3 * width, width):
                front.words[rows, w] &= ~bit
            if part < 2:
                rows += 1
            else:
                rows += insert(front.words, front.heads, rows, at[TURN]) > 0
    left = np.int64(0)
    for j in range(rows):
        if part < 2:
            left = rows
            break
        if not is_gone(front.words, j):
            if left != j:
                copy(front.words, j, front.words, left)
            left += 1
    rows = left
    if rows > most:
        at[LOSS] = 1
        if way == CUT:
            rows = _best(front.words, rows, most, counts, width)
        near = np.int64(1)
        while rows > most and near < 1024:
            at[TURN] += 1
            rows = join(front.words, front.heads, rows, near, at[TURN])
            near *= 2
    at[FRONT] = rows
    at[PHASE] = BETWEEN


def _can_update(words, j, enabled, masks, width):  # type: ignore[no-untyped-def]
    """Whether an open update is legal, of those that row j has not taken."""
    for w in range(width):
        if masks[enabled, w] & ~(words[j, w] | words[j, 2 * width + w]):
            return True
    return False


def _mark(at, words, places, marks):  # type: ignore[no-untyped-def]
    """Remember the frontier, if there is room for it: its step, its rows and its loss in `places`,
    and its words."""
    n, rows = at[MARKED], at[FRONT]
    if n < len(places) and rows <= marks.shape[1]:
        places[n, 0], places[n, 1], places[n, 2] = at[STEP], rows, at[LOSS]
        for j in range(rows):
            for w in range(marks.shape[2]):
                marks[n, j, w] = words[j, w]
        at[MARKED] += 1


def walk(limit, until, every, most, way, at, key, view, front, kept, queue, heap, places, marks):  # type: ignore[no-untyped-def]
    """Go on from where `at` says to step `until`, looking at no more than about `limit`
    configurations, and remember a frontier in `every` so many steps (0: none); how much work it was
    is in at[SPENT]. DONE, DEAD (the step before at[STEP] has none), STOPPED or FULL (more room is
    needed)."""
    width = view.masks.shape[1]
    masks, slots, groups, names = view.masks, view.slots, view.groups, view.names
    state_at, states, classes = 3 * width, len(key.next), len(key.kinds)
    rows, to = queue.words, kept.words
    margin = len(slots) + 2
    enough = most if most <= NARROW else 2 * most
    at[SPENT] = 0
    if at[PHASE] == AT_MARK:
        _reopen(at, key, view)
    while at[STEP] < until:
        step = at[STEP]
        x = key.returns[step]
        kind, its_slot = key.kinds[key.class_of[x]], key.slot[x]
        word, bit = its_slot >> 6, ONE << np.uint64(its_slot & 63)
        part = 1 if kind == _OBSERVER else 2 if kind == _BLIND or key.must[x] != MUST else 0
        if at[PHASE] == BETWEEN:
            if at[SPENT] >= limit:
                return STOPPED
            if at[FRONT] + margin > min(len(to), len(rows)):
                return FULL
            if every and step % every == 0:
                _mark(at, front.words, places, marks)
            mask = word + part * width
            _call(at, key, view, front.words, width)
            at[SPENT] += 1 + (at[FRONT] >> 3)
            if at[FRONT] <= most and _pass(front.words, at[FRONT], mask, word, bit, width):
                _close(x, at, key, masks, slots, groups, names)
                at[STEP] += 1
                continue
            _part(at, mask, word, bit, masks, front, kept, queue, heap, width)
        while at[HEAPED] > 0:
            if at[SPENT] >= limit:
                return STOPPED
            if way == CUT and (at[KEPT] >= enough or at[LOOKED] >= LOOKS * most):
                at[LOSS] = 1
                break
            if at[QUEUED] + margin > len(rows):
                return FULL
            if at[KEPT] + margin > min(len(to), len(front.words)):
                return FULL
            j = pop(heap, at[HEAPED])
            at[HEAPED] -= 1
            if is_gone(rows, j):
                continue
            at[SPENT] += 1 + ((at[UPDATES] + at[BLINDS]) >> 3)
            at[LOOKED] += 1
            is_coarse = way == JOIN and at[LOOKED] >= LOOKS * most
            state = state_of(rows, j)
            updates = at[UPDATES]
            if not _can_update(rows, j, state + states, masks, width):
                updates = np.int64(0)
            for g in range(updates + at[BLINDS]):
                is_blind = g >= updates
                name = names[1, g - updates] if is_blind else names[0, g]
                c = name if name < classes else name - classes
                i = groups[name, 0]
                after = key.landing[c] if is_blind else key.next[state, c]
                if after < 0:
                    continue
                i = _candidate(i, rows, j, 2 * width if is_blind else 0, 2 * width, slots)
                if i < 0:
                    continue
                ends = i == its_slot
                if is_blind and not ends and not _is_useful(after, rows, j, masks, width):
                    continue
                n = at[QUEUED]
                for w in range(width):
                    good = rows[j, width + w] | masks[after, w]
                    if is_blind:
                        good |= masks[masks.shape[0] - 1, w]
                    rows[n, w] = rows[j, w]
                    rows[n, width + w] = good
                    rows[n, 2 * width + w] = rows[j, 2 * width + w]
                rows[n, state_at] = np.uint64(after)
                where = i >> 6
                if is_blind or slots[i, 2] != MUST:
                    where += 2 * width
                rows[n, where] |= ONE << np.uint64(i & 63)
                if is_coarse:
                    at[LOSS] = 1
                    _coarsen(rows, n, word, bit, masks, width)
                if ends or (kind == _OBSERVER and rows[n, width + word] & bit != 0):
                    copy(rows, n, to, at[KEPT])
                    looked = insert(to, kept.heads, at[KEPT], at[TURN])
                    at[KEPT] += looked > 0
                    at[SPENT] += abs(looked) >> 4
                    continue
                looked = insert(rows, queue.heads, n, at[TURN])
                at[SPENT] += abs(looked) >> 4  # long chains make an insertion slow
                if looked > 0:
                    push(heap, at[HEAPED], _rank(rows, n, masks, width), n)
                    at[QUEUED] += 1
                    at[HEAPED] += 1
        if at[LOOKED] > at[MOST]:
            at[MOST], at[MOST_AT] = at[LOOKED], step
        _end_step(at, part, word, bit, most, way, view.counts, front, kept, width)
        _close(x, at, key, masks, slots, groups, names)
        at[STEP] += 1
        if at[FRONT] == 0:
            return DEAD
    return DONE
