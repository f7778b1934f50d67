"""A dive: the depth-first search as a kernel, which soon finds an order where there is an easy one.

It holds one configuration, goes from return to return, and where the task that returns has not been
linearized yet it tries what looks best: the task that satisfies most observers, then others, and in
the end it goes back to an earlier choice. It gives up where it does not get on, and forgets choices
that are far back; then the climb of checker/linearizability/search/native/beam.py goes on from
those that are left.

A blind task is *settled* if at a moment while it was open the state was what it leads to, or
another blind task was linearized: put there, the one just before the other, it is seen by nobody,
and what comes after it has the same state as without it. So it may return unlinearized.

Proof that what it finds is an order: every task that has returned was put at a moment between its
call and its return, and was legal there.

Proof that there is none where it has tried every choice and forgotten none. Take a configuration
from which there is an order of the tasks that are left, and the first of them, a. Observers that
the state allows are linearized at once, which any order allows (R1): a is none of them.
- If a is blind, take the blind tasks with which the order begins, up to a return or a task of
  another kind, whichever comes next. If it is a task, the last of them, z, allows it: linearize z,
  which settles the others; or leave out z, too, where it leads to the state that there is, and the
  others are settled already. If it is a return, the one that returns may be among them: linearize
  it, which settles those before it. The others can wait. So a blind task that does not return now
  need not be tried where it satisfies no open observer, allows no open update, and does not settle
  another and leave the state as it is (R4).
- If another open task of a's class returns before a, let the two change places (R2). Where that
  other one was to be left out, being settled, a is left out in its place: then both are blind, and
  the one settles the other.
- If the task that returns is left out, being settled, it is let pass.
Leaving out makes the order shorter, so this comes to an end. A configuration in which a choice was
made before is not looked at again: all its choices were tried then. None of them is being tried
still, since whatever comes after a choice has linearized more, or has come further.
"""

from __future__ import annotations

from typing import Any, NamedTuple

import numpy as np

from weaklink.checker.base.jit import machine_code
from weaklink.checker.linearizability.search.native.config_set import GOLDEN, HALF, MIX, ONE, count
from weaklink.checker.linearizability.search.native.frontier import Mark
from weaklink.checker.linearizability.search.native.tables import MUST, Key, open_at
from weaklink.checker.models.base import BLIND, OBSERVER

DONE, LOST, STOPPED, DEAD = range(4)  # how a dive ends: with an order, in vain, ... with none

PATIENCE = 2_000  # choices that it looks at without getting further than ever before
CHOICES = 1 << 12  # that are remembered
BITS = 64
FEW_STATES = 16  # of each of which it is kept what it fits: of more that is sooner asked
SLICE = 20_000  # choices looked at between two times that a search can be stopped
BACK = 16  # steps from the furthest one to the last mark
NONE, _HIGH = np.uint64(0), np.uint64(40)

STEP, CALLED, STATE, TOP, BOTTOM, FAR, LOOKED, STUCK, IS_BACK, PLACES = range(10)  # of `at`
OPEN, PUT, SETTLED, OBSERVERS, BLINDS = range(5)  # and of `bits`
AT, ITS_STATE, ITS_PUT, ITS_SETTLED, TRIED, PASSED = range(6)  # and of a choice


class State(NamedTuple):
    """Where a dive is, and what it works with.

    - `at`, int64: the step, how many tasks are called, the state, the choices remembered (from
      `bottom` to `top`), the furthest step, how many choices were looked at, how many of them since
      that step, and whether it is going back.
    - `bits`, uint64: the open tasks, those linearized, those settled; and of all that have a bit
      the observers, and the blind ones.
    - `choices`, uint64, a ring: of each its step, state, and bits, the bits of what was tried, and
      whether the returning task was let pass as settled.
    - `held`, int32: the task that has each bit, and `its` class; `before`, int32: of each task, the
      one that had its bit before. `of`, uint64: the bits of each class. `fits`, uint64: for each
      state what _fitting says of all that have a bit, where there are no more than FEW_STATES.
    - `seen`, uint64: configurations in which a choice was made, by their hash.
    """

    at: Any
    bits: Any
    choices: Any
    held: Any
    its: Any
    of: Any
    fits: Any
    before: Any
    seen: Any


def beginning(key: Key) -> State:
    """Where a dive over a key begins."""
    tasks = len(key.class_of)
    room = 1
    while room <= tasks and room < CHOICES:  # no more choices follow one another
        room *= 2
    return State(
        np.zeros(PLACES, np.int64),
        np.zeros(5, np.uint64),
        np.zeros((room, 6), np.uint64),
        np.zeros(BITS, np.int32),
        np.zeros(BITS, np.int32),
        np.zeros(len(key.kinds), np.uint64),
        np.zeros(FEW_STATES, np.uint64),
        np.zeros(tasks, np.int32),
        np.zeros((room, 3), np.uint64),
    )


class Dive:
    """A dive over a key, of which no more than BITS tasks are open at a time."""

    def __init__(self, key: Key) -> None:
        self._key = key
        self._state = beginning(key)
        self._at = self._state.at

    def go(self) -> int:
        """Go on for a slice: DONE, LOST, STOPPED or DEAD."""
        return int(machine_code(dive)(SLICE, PATIENCE, self._key, self._state))

    @property
    def step(self) -> int:
        """The furthest step that the dive has come to."""
        return int(max(self._at[STEP], self._at[FAR]))

    @property
    def looked(self) -> int:
        """How many choices the dive has looked at."""
        return int(self._at[LOOKED])

    def marks(self) -> list[Mark]:
        """Some of the places at which it has made a choice that may be right, in order: one of
        BACK steps before the furthest, and each one that is as far again. Of the first step that is
        remembered, earlier choices may be forgotten: what they took there would be taken again."""
        at, choices = self._at, self._state.choices
        remembered = choices[np.arange(at[BOTTOM], at[TOP]) & (len(choices) - 1)]
        steps, firsts = np.unique(remembered[:, AT].astype(np.int64), return_index=True)
        if at[BOTTOM] > 0:
            steps, firsts = steps[1:], firsts[1:]
        places: list[int] = []
        back = BACK
        while back <= self.step:
            i = int(np.searchsorted(steps, self.step - back, "right")) - 1
            if i >= 0 and i not in places:
                places.append(i)
            back *= 2
        return [self._mark(remembered[firsts[i]]) for i in reversed(places)]

    def _mark(self, choice: Any) -> Mark:
        """A choice, the first of its step, as a frontier of one configuration."""
        k, state, put, settled = map(int, choice[:TRIED])
        key = self._key
        done = good = used = 0
        for task in open_at(key, k, key.called[k - 1] if k else 0).tolist():
            bit = 1 << int(key.slot[task])
            kind = key.kinds[key.class_of[task]]
            if kind == OBSERVER:
                good |= put & bit
            elif kind == BLIND:
                good |= (put | settled) & bit
                used |= put & bit
            elif key.must[task] == MUST:
                done |= put & bit
            else:
                used |= put & bit
        return Mark(k, np.array([[done, good, used, state, 0]], np.uint64), loss=True)


def _first_bit(bits: Any) -> Any:
    """The place of the lowest bit that is set."""
    return count(~bits & (bits - ONE))


def _is_new(seen: Any, k: int, state: int, put: Any, settled: Any) -> Any:
    """Whether no choice was made here before, as far as is remembered; now one is."""
    place = np.uint64(k + 1) | np.uint64(state) << _HIGH
    h = (place ^ put * GOLDEN ^ (settled + ONE) * MIX) * GOLDEN
    i = np.int64((h ^ h >> HALF) & np.uint64(len(seen) - 1))
    is_new = seen[i, 0] != place or seen[i, 1] != put or seen[i, 2] != settled
    seen[i, 0], seen[i, 1], seen[i, 2] = place, put, settled
    return is_new


def _hold(key: Key, now: State, slot: int, task: Any) -> None:
    """Give a bit to a task."""
    c = key.class_of[task]
    bit = ONE << np.uint64(slot)
    bits, kind, table = now.bits, key.kinds[c], key.next
    now.of[now.its[slot]] &= ~bit
    now.of[c] |= bit
    now.held[slot], now.its[slot] = task, c
    bits[OBSERVERS] = bits[OBSERVERS] & ~bit | bit * np.uint64(kind == OBSERVER)
    bits[BLINDS] = bits[BLINDS] & ~bit | bit * np.uint64(kind == BLIND)
    if len(table) <= FEW_STATES:
        for s in range(len(table)):
            is_fit = table[s, c] == s if kind == BLIND else table[s, c] >= 0
            now.fits[s] = now.fits[s] & ~bit | bit * np.uint64(is_fit)


def _fitting(key: Key, now: State, state: Any, tasks: Any) -> Any:
    """Of some tasks, given by their bits, the observers that a state satisfies, the blind ones that
    lead to it, and the updates that it allows."""
    if len(key.next) <= FEW_STATES:
        return now.fits[state] & tasks
    fitting = NONE
    while tasks:
        slot = _first_bit(tasks)
        bit = tasks & (~tasks + ONE)
        tasks ^= bit
        after = key.next[state, now.its[slot]]
        is_fit = after == state if now.bits[BLINDS] & bit else after >= 0
        fitting |= bit * np.uint64(is_fit)
    return fitting


def _best(key: Key, now: State, state: Any, left: Any, settled: Any, tried: Any, x: int) -> Any:
    """The slot of the task to linearize next, of those that are `left` and were not tried, and 64
    times what it is worth; -1 where none is of use (R4). Of one class the first that returns is as
    good as any (R2). `x` is the slot of the task that must return."""
    observers, blinds = now.bits[OBSERVERS] & left, now.bits[BLINDS] & left
    its_bit = ONE << np.uint64(x)
    best, order = np.int64(-1), np.int64(0)
    todo = left & ~tried & ~observers
    while todo:
        slot = _first_bit(todo)
        bit = todo & (~todo + ONE)
        todo ^= bit
        after = key.next[state, now.its[slot]]
        if after < 0:
            continue
        worth = 2 * np.int64(bit == its_bit)
        if after == state:
            worth += count(blinds & ~settled & ~bit)
        else:
            good = _fitting(key, now, after, left & ~blinds & ~bit)
            seen = good & observers
            worth += 4 * count(seen) + 8 * np.int64(seen & its_bit != 0) + count(good & ~observers)
        if worth == 0 and blinds & bit:
            continue
        worth = worth << 6
        most = best - (best & 63)
        if worth > most or (worth == most and key.order[now.held[slot]] < order):
            best, order = worth | slot, np.int64(key.order[now.held[slot]])
    return best


def dive(limit: int, patience: int, key: Key, now: State) -> int:
    """Go on from where `now` says, looking at no more than `limit` choices; how it ends: DONE,
    STOPPED, LOST after `patience` choices without getting further than ever before, or DEAD at the
    furthest step."""
    at, bits = now.at, now.bits
    choices, held, its = now.choices, now.held, now.its
    k, c, state, top, bottom = at[STEP], at[CALLED], at[STATE], at[TOP], at[BOTTOM]
    far, looked, stuck, is_back = at[FAR], at[LOOKED], at[STUCK], at[IS_BACK]
    opened, put, settled = bits[OPEN], bits[PUT], bits[SETTLED]
    last, end = looked + limit, DONE
    while k < len(key.returns):
        its_slot = key.slot[key.returns[k]]
        if not is_back:
            while c < key.called[k]:
                bit = ONE << np.uint64(key.slot[c])
                now.before[c] = held[key.slot[c]]
                _hold(key, now, key.slot[c], c)
                good = _fitting(key, now, state, bit)
                opened |= bit
                put = put & ~bit | good & bits[OBSERVERS]
                settled = settled & ~bit | good & bits[BLINDS]
                c += 1
            bit = ONE << np.uint64(its_slot)
            if put & bit:
                opened &= ~bit
                k += 1
                continue
            if looked == last:
                end = STOPPED
                break
            looked += 1
            stuck += 1
            if k > far:
                far, stuck = k, np.int64(0)
            if stuck >= patience:
                end = LOST
                break
            is_back = 1
            if _is_new(now.seen, k, state, put, settled):
                i = top & (len(choices) - 1)
                choices[i, AT], choices[i, ITS_STATE] = np.uint64(k), np.uint64(state)
                choices[i, ITS_PUT], choices[i, ITS_SETTLED] = put, settled
                choices[i, TRIED], choices[i, PASSED] = NONE, NONE
                top += 1
                bottom = max(bottom, top - len(choices))
        if top == bottom:
            end = LOST if bottom > 0 else DEAD
            break
        i = (top - 1) & (len(choices) - 1)
        while k > np.int64(choices[i, AT]):
            while c > key.called[k - 1]:
                c -= 1
                opened &= ~(ONE << np.uint64(key.slot[c]))
                _hold(key, now, key.slot[c], np.int64(now.before[c]))
            k -= 1
            opened |= ONE << np.uint64(key.slot[key.returns[k]])
        its_slot = key.slot[key.returns[k]]
        state = np.int64(choices[i, ITS_STATE])
        put, settled = choices[i, ITS_PUT], choices[i, ITS_SETTLED]
        left = opened & ~put
        best = _best(key, now, state, left, settled, choices[i, TRIED], its_slot)
        bit = ONE << np.uint64(its_slot)
        if settled & bit and not choices[i, PASSED] and best < 4 << 6:
            choices[i, PASSED] = ONE
            put |= bit
            is_back = 0
            continue
        if best < 0:
            top -= 1
            continue
        chosen = its[best & 63]
        state = np.int64(key.next[state, chosen])
        good = _fitting(key, now, state, left)
        put |= ONE << np.uint64(best & 63) | good & bits[OBSERVERS]
        settled |= (left if key.kinds[chosen] == BLIND else good) & bits[BLINDS]
        choices[i, TRIED] |= left & now.of[chosen]
        is_back = 0
    at[STEP], at[CALLED], at[STATE], at[TOP], at[BOTTOM] = k, c, state, top, bottom
    at[FAR], at[LOOKED], at[STUCK], at[IS_BACK] = far, looked, stuck, is_back
    bits[OPEN], bits[PUT], bits[SETTLED] = opened, put, settled
    return end
