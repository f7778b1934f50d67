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

from weaklink.checker.base.jit import compile_kernel
from weaklink.checker.linearizability.search.native.config_set import (
    HALF_WORD,
    HASH_GOLDEN,
    HASH_MIX,
    ONE,
    popcount,
)
from weaklink.checker.linearizability.search.native.frontier import FrontierCheckpoint
from weaklink.checker.linearizability.search.native.tables import MUST, SearchTables, open_ops_at
from weaklink.checker.models.base import BLIND, OBSERVER

DONE, GAVE_UP, PAUSED, REFUTED = range(4)  # how a dive ends: with an order, in vain, ... with none

MAX_STALLED_CHOICES = 2_000  # choices that it looks at without getting further than ever before
MAX_CHOICE_POINTS = 1 << 12  # that are remembered
MAX_OPEN_OPS = 64
MAX_CACHED_STATES = 16  # of each of which it is kept what it fits: of more that is sooner asked
CHOICES_PER_SLICE = 20_000  # choices looked at between two times that a search can be stopped
CHECKPOINT_DISTANCE = 16  # steps from the furthest one to the last mark
NO_BITS, _STATE_SHIFT = np.uint64(0), np.uint64(40)

# of `at`
STEP, CALLED, STATE, TOP, BOTTOM, FURTHEST, EXPLORED, STALLED, BACKTRACKING, REGISTER_COUNT = range(
    10
)
OPEN, LINEARIZED, SETTLED, OBSERVERS, BLIND_WRITES = range(5)  # and of `bits`
# and of a choice
SAVED_STEP, SAVED_STATE, SAVED_LINEARIZED, SAVED_SETTLED, TRIED, SKIPPED = range(6)


class DepthFirstWorkspace(NamedTuple):
    """Where a dive is, and what it works with.

    - `regs`, int64: the step, how many tasks are called, the state, the choices remembered (from
      `bottom` to `top`), the furthest step, how many choices were looked at, how many of them since
      that step, and whether it is going back.
    - `bits`, uint64: the open tasks, those linearized, those settled; and of all that have a bit
      the observers, and the blind ones.
    - `choices`, uint64, a ring: of each its step, state, and bits, the bits of what was tried, and
      whether the returning task was let pass as settled.
    - `slot_op`, int32: the task that has each bit, and `slot_class` class; `previous_op`, int32: of each task, the
      one that had its bit before. `class_bits`, uint64: the bits of each class. `matches`, uint64: for each
      state what _fitting says of all that have a bit, where there are no more than FEW_STATES.
    - `visited`, uint64: configurations in which a choice was made, by their hash.
    """

    regs: Any
    bits: Any
    choices: Any
    slot_op: Any
    slot_class: Any
    class_bits: Any
    matches: Any
    previous_op: Any
    visited: Any


def make_workspace(tables: SearchTables) -> DepthFirstWorkspace:
    """Where a dive over a key begins."""
    op_count = len(tables.class_of)
    capacity = 1
    # no more choices follow one another
    while capacity <= op_count and capacity < MAX_CHOICE_POINTS:
        capacity *= 2
    return DepthFirstWorkspace(
        np.zeros(REGISTER_COUNT, np.int64),
        np.zeros(5, np.uint64),
        np.zeros((capacity, 6), np.uint64),
        np.zeros(MAX_OPEN_OPS, np.int32),
        np.zeros(MAX_OPEN_OPS, np.int32),
        np.zeros(len(tables.kinds), np.uint64),
        np.zeros(MAX_CACHED_STATES, np.uint64),
        np.zeros(op_count, np.int32),
        np.zeros((capacity, 3), np.uint64),
    )


class NativeDepthFirstSearch:
    """A dive over a key, of which no more than BITS tasks are open at a time."""

    def __init__(self, tables: SearchTables) -> None:
        self._tables = tables
        self._workspace = make_workspace(tables)
        self._regs = self._workspace.regs

    def run_slice(self) -> int:
        """Go on for a slice: DONE, LOST, STOPPED or DEAD."""
        return int(
            compile_kernel(depth_first_kernel)(
                CHOICES_PER_SLICE, MAX_STALLED_CHOICES, self._tables, self._workspace
            )
        )

    @property
    def step(self) -> int:
        """The furthest step that the dive has come to."""
        return int(max(self._regs[STEP], self._regs[FURTHEST]))

    @property
    def explored(self) -> int:
        """How many choices the dive has looked at."""
        return int(self._regs[EXPLORED])

    def checkpoints(self) -> list[FrontierCheckpoint]:
        """Some of the places at which it has made a choice that may be right, in order: one of
        BACK steps before the furthest, and each one that is as far again. Of the first step that is
        remembered, earlier choices may be forgotten: what they took there would be taken again."""
        regs, choices = self._regs, self._workspace.choices
        saved = choices[np.arange(regs[BOTTOM], regs[TOP]) & (len(choices) - 1)]
        steps, firsts = np.unique(saved[:, SAVED_STEP].astype(np.int64), return_index=True)
        if regs[BOTTOM] > 0:
            steps, firsts = steps[1:], firsts[1:]
        indices: list[int] = []
        distance = CHECKPOINT_DISTANCE
        while distance <= self.step:
            i = int(np.searchsorted(steps, self.step - distance, "right")) - 1
            if i >= 0 and i not in indices:
                indices.append(i)
            distance *= 2
        return [self._make_checkpoint(saved[firsts[i]]) for i in reversed(indices)]

    def _make_checkpoint(self, choice: Any) -> FrontierCheckpoint:
        """A choice, the first of its step, as a frontier of one configuration."""
        k, state, linearized, settled = map(int, choice[:TRIED])
        tables = self._tables
        done = good = used = 0
        for op in open_ops_at(tables, k, tables.called[k - 1] if k else 0).tolist():
            bit = 1 << int(tables.slot[op])
            kind = tables.kinds[tables.class_of[op]]
            if kind == OBSERVER:
                good |= linearized & bit
            elif kind == BLIND:
                good |= (linearized | settled) & bit
                used |= linearized & bit
            elif tables.must[op] == MUST:
                done |= linearized & bit
            else:
                used |= linearized & bit
        return FrontierCheckpoint(
            k, np.array([[done, good, used, state, 0]], np.uint64), is_lossy=True
        )


def _lowest_set_bit(bits: Any) -> Any:
    """The place of the lowest bit that is set."""
    return popcount(~bits & (bits - ONE))


def _mark_visited(visited: Any, k: int, state: int, linearized: Any, settled: Any) -> Any:
    """Whether no choice was made here before, as far as is remembered; now one is."""
    packed = np.uint64(k + 1) | np.uint64(state) << _STATE_SHIFT
    h = (packed ^ linearized * HASH_GOLDEN ^ (settled + ONE) * HASH_MIX) * HASH_GOLDEN
    i = np.int64((h ^ h >> HALF_WORD) & np.uint64(len(visited) - 1))
    is_new = visited[i, 0] != packed or visited[i, 1] != linearized or visited[i, 2] != settled
    visited[i, 0], visited[i, 1], visited[i, 2] = packed, linearized, settled
    return is_new


def _assign_slot(tables: SearchTables, ws: DepthFirstWorkspace, slot: int, op: Any) -> None:
    """Give a bit to a task."""
    c = tables.class_of[op]
    bit = ONE << np.uint64(slot)
    bits, kind, table = ws.bits, tables.kinds[c], tables.next
    ws.class_bits[ws.slot_class[slot]] &= ~bit
    ws.class_bits[c] |= bit
    ws.slot_op[slot], ws.slot_class[slot] = op, c
    bits[OBSERVERS] = bits[OBSERVERS] & ~bit | bit * np.uint64(kind == OBSERVER)
    bits[BLIND_WRITES] = bits[BLIND_WRITES] & ~bit | bit * np.uint64(kind == BLIND)
    if len(table) <= MAX_CACHED_STATES:
        for s in range(len(table)):
            is_match = table[s, c] == s if kind == BLIND else table[s, c] >= 0
            ws.matches[s] = ws.matches[s] & ~bit | bit * np.uint64(is_match)


def _matching_ops(tables: SearchTables, ws: DepthFirstWorkspace, state: Any, ops: Any) -> Any:
    """Of some tasks, given by their bits, the observers that a state satisfies, the blind ones that
    lead to it, and the updates that it allows."""
    if len(tables.next) <= MAX_CACHED_STATES:
        return ws.matches[state] & ops
    matching = NO_BITS
    while ops:
        slot = _lowest_set_bit(ops)
        bit = ops & (~ops + ONE)
        ops ^= bit
        after = tables.next[state, ws.slot_class[slot]]
        is_match = after == state if ws.bits[BLIND_WRITES] & bit else after >= 0
        matching |= bit * np.uint64(is_match)
    return matching


def _choose_next_op(
    tables: SearchTables,
    ws: DepthFirstWorkspace,
    state: Any,
    pending: Any,
    settled: Any,
    tried: Any,
    returning_slot: int,
) -> Any:
    """The slot of the task to linearize next, of those that are `pending` and were not tried, and 64
    times what it is worth; -1 where none is of use (R4). Of one class the first that returns is as
    good as any (R2). `returning_slot` is the slot of the task that must return."""
    observers, blinds = ws.bits[OBSERVERS] & pending, ws.bits[BLIND_WRITES] & pending
    returning_bit = ONE << np.uint64(returning_slot)
    best, order = np.int64(-1), np.int64(0)
    todo = pending & ~tried & ~observers
    while todo:
        slot = _lowest_set_bit(todo)
        bit = todo & (~todo + ONE)
        todo ^= bit
        after = tables.next[state, ws.slot_class[slot]]
        if after < 0:
            continue
        score = 2 * np.int64(bit == returning_bit)
        if after == state:
            score += popcount(blinds & ~settled & ~bit)
        else:
            matching = _matching_ops(tables, ws, after, pending & ~blinds & ~bit)
            satisfied = matching & observers
            score += (
                4 * popcount(satisfied)
                + 8 * np.int64(satisfied & returning_bit != 0)
                + popcount(matching & ~observers)
            )
        if score == 0 and blinds & bit:
            continue
        score = score << 6
        best_score = best - (best & 63)
        if score > best_score or (score == best_score and tables.order[ws.slot_op[slot]] < order):
            best, order = score | slot, np.int64(tables.order[ws.slot_op[slot]])
    return best


def depth_first_kernel(
    limit: int, max_stalled: int, tables: SearchTables, ws: DepthFirstWorkspace
) -> int:
    """Go on from where `ws` says, looking at no more than `limit` choices; how it ends: DONE,
    STOPPED, LOST after `max_stalled` choices without getting further than ever before, or DEAD at the
    furthest step."""
    regs, bits = ws.regs, ws.bits
    choices, slot_op, slot_class = ws.choices, ws.slot_op, ws.slot_class
    k, called, state, top, bottom = regs[STEP], regs[CALLED], regs[STATE], regs[TOP], regs[BOTTOM]
    furthest, explored, stalled, backtracking = (
        regs[FURTHEST],
        regs[EXPLORED],
        regs[STALLED],
        regs[BACKTRACKING],
    )
    open_bits, linearized, settled = bits[OPEN], bits[LINEARIZED], bits[SETTLED]
    max_explored, status = explored + limit, DONE
    while k < len(tables.returns):
        returning_slot = tables.slot[tables.returns[k]]
        if not backtracking:
            while called < tables.called[k]:
                bit = ONE << np.uint64(tables.slot[called])
                ws.previous_op[called] = slot_op[tables.slot[called]]
                _assign_slot(tables, ws, tables.slot[called], called)
                matching = _matching_ops(tables, ws, state, bit)
                open_bits |= bit
                linearized = linearized & ~bit | matching & bits[OBSERVERS]
                settled = settled & ~bit | matching & bits[BLIND_WRITES]
                called += 1
            bit = ONE << np.uint64(returning_slot)
            if linearized & bit:
                open_bits &= ~bit
                k += 1
                continue
            if explored == max_explored:
                status = PAUSED
                break
            explored += 1
            stalled += 1
            if k > furthest:
                furthest, stalled = k, np.int64(0)
            if stalled >= max_stalled:
                status = GAVE_UP
                break
            backtracking = 1
            if _mark_visited(ws.visited, k, state, linearized, settled):
                i = top & (len(choices) - 1)
                choices[i, SAVED_STEP], choices[i, SAVED_STATE] = np.uint64(k), np.uint64(state)
                choices[i, SAVED_LINEARIZED], choices[i, SAVED_SETTLED] = linearized, settled
                choices[i, TRIED], choices[i, SKIPPED] = NO_BITS, NO_BITS
                top += 1
                bottom = max(bottom, top - len(choices))
        if top == bottom:
            status = GAVE_UP if bottom > 0 else REFUTED
            break
        i = (top - 1) & (len(choices) - 1)
        while k > np.int64(choices[i, SAVED_STEP]):
            while called > tables.called[k - 1]:
                called -= 1
                open_bits &= ~(ONE << np.uint64(tables.slot[called]))
                _assign_slot(tables, ws, tables.slot[called], np.int64(ws.previous_op[called]))
            k -= 1
            open_bits |= ONE << np.uint64(tables.slot[tables.returns[k]])
        returning_slot = tables.slot[tables.returns[k]]
        state = np.int64(choices[i, SAVED_STATE])
        linearized, settled = choices[i, SAVED_LINEARIZED], choices[i, SAVED_SETTLED]
        pending = open_bits & ~linearized
        best = _choose_next_op(
            tables, ws, state, pending, settled, choices[i, TRIED], returning_slot
        )
        bit = ONE << np.uint64(returning_slot)
        if settled & bit and not choices[i, SKIPPED] and best < 4 << 6:
            choices[i, SKIPPED] = ONE
            linearized |= bit
            backtracking = 0
            continue
        if best < 0:
            top -= 1
            continue
        chosen = slot_class[best & 63]
        state = np.int64(tables.next[state, chosen])
        matching = _matching_ops(tables, ws, state, pending)
        linearized |= ONE << np.uint64(best & 63) | matching & bits[OBSERVERS]
        settled |= (pending if tables.kinds[chosen] == BLIND else matching) & bits[BLIND_WRITES]
        choices[i, TRIED] |= pending & ws.class_bits[chosen]
        backtracking = 0
    regs[STEP], regs[CALLED], regs[STATE], regs[TOP], regs[BOTTOM] = k, called, state, top, bottom
    regs[FURTHEST], regs[EXPLORED], regs[STALLED], regs[BACKTRACKING] = (
        furthest,
        explored,
        stalled,
        backtracking,
    )
    bits[OPEN], bits[LINEARIZED], bits[SETTLED] = open_bits, linearized, settled
    return status
