"""A compiled depth-first search, which quickly finds a linearization if an easy one exists.

The search holds one configuration, and advances from return to return. If the returning operation
is not linearized yet, it tries the operation that satisfies the most observers, then the others,
and finally backtracks. It forgets old choice points, and gives up if it stops making progress. The
beam search in beam.py then resumes from the remaining choice points. Rules R1 to R5 are defined in
search/frontier.py.

A blind operation is *settled* if, while it was open, the state equaled its resulting state or
another blind operation was linearized. Placed at that point, just before the other, it is
unobserved and changes no later state. It may therefore return without being linearized.

Soundness: every operation that has returned was placed between its call and its return, in a state
in which it is legal.

Completeness, if all choices were tried and none was forgotten. Take a configuration from which the
remaining operations have a linearization, and let a be its first operation. Observers are
linearized as soon as the state allows (R1), so a is not an observer.

- If a is blind, take the initial run of blind operations, up to the next return or non-blind
  operation. If it ends at an operation, the run's last write z enables it. Linearize z, which
  settles the others; or omit z too, if it leads to the current state and the others are already
  settled. If the run ends at a return, the returning operation may be in it. Linearize that one,
  which settles those before it, and defer the rest. So a blind operation that does not return now
  only needs to be tried if it satisfies an open observer, enables an open update, or settles
  another without changing the state (R4).
- If another open operation of a's class returns before a, swap the two (R2). If the other one was
  settled and omitted, omit a instead: both are blind, and one settles the other.
- If the returning operation is settled and omitted, let it return.

Each omission shortens the linearization, so this process terminates. A configuration that was
already a choice point is not explored again, because all its choices were tried then. It cannot
still be on the stack, because every choice linearizes more operations or advances a step.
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

DONE, GAVE_UP, PAUSED, REFUTED = range(4)  # DONE: linearizable; REFUTED: not linearizable

MAX_STALLED_CHOICES = 2_000  # choice points without progress before the search gives up
MAX_CHOICE_POINTS = 1 << 12  # Older choice points are forgotten.
MAX_OPEN_OPS = 64
MAX_CACHED_STATES = 16  # With more states, computing `matches` on demand is faster.
CHOICES_PER_SLICE = 20_000  # choice points between two yields
CHECKPOINT_DISTANCE = 16  # steps from the last checkpoint to the furthest step
NO_BITS, _STATE_SHIFT = np.uint64(0), np.uint64(40)

# Indices into DepthFirstWorkspace.regs.
STEP, CALLED, STATE, TOP, BOTTOM, FURTHEST, EXPLORED, STALLED, BACKTRACKING, REGISTER_COUNT = range(
    10
)
OPEN, LINEARIZED, SETTLED, OBSERVERS, BLIND_WRITES = range(5)  # indices into `bits`
# Columns of `choices`.
SAVED_STEP, SAVED_STATE, SAVED_LINEARIZED, SAVED_SETTLED, TRIED, SKIPPED = range(6)


class DepthFirstWorkspace(NamedTuple):
    """The state of a depth-first search, held in arrays so that the kernel can resume.

    Each open operation has a *slot*, which is its bit position in the masks.

    Attributes:
        regs: int64 scalars: the step, the number of operations called, the state, the bounds of the
            choice stack, the furthest step, the choice points explored in total and since that
            step, and whether the search is backtracking.
        bits: uint64 masks of the open, linearized and settled operations, and of the slots that
            hold observers and blind writes.
        choices: A uint64 ring buffer of choice points. Each has its step, state and masks, the mask
            of operations tried, and whether the returning operation was skipped as settled.
        slot_op: int32, the operation in each slot.
        slot_class: int32, the class of the operation in each slot.
        class_bits: uint64, the mask of each class's slots.
        matches: uint64, the cached result of `_matching_ops` for each state. Only used with at most
            MAX_CACHED_STATES states.
        previous_op: int32, for each operation, the previous occupant of its slot.
        visited: A uint64 hash table of the configurations that were choice points.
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
    """Allocate the workspace for a depth-first search from the start of the history."""
    op_count = len(tables.class_of)
    capacity = 1
    # The stack never holds more choice points than there are operations.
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
    """A resumable depth-first search over a key with at most MAX_OPEN_OPS open operations."""

    def __init__(self, tables: SearchTables) -> None:
        """Prepare a search from the start of a key's history, given as arrays in `tables`."""
        self._tables = tables
        self._workspace = make_workspace(tables)
        self._regs = self._workspace.regs

    def run_slice(self) -> int:
        """Run the search for a bounded amount of work, and return its status.

        The status is DONE (linearizable), REFUTED (not linearizable), GAVE_UP (stalled) or PAUSED
        (call again).
        """
        return int(
            compile_kernel(depth_first_kernel)(
                CHOICES_PER_SLICE, MAX_STALLED_CHOICES, self._tables, self._workspace
            )
        )

    @property
    def step(self) -> int:
        """How far the search has got in the history, as a number of return events.

        This is the furthest position reached so far, so backtracking does not reduce it.
        """
        return int(max(self._regs[STEP], self._regs[FURTHEST]))

    @property
    def explored(self) -> int:
        """The number of branching points that the search has visited so far."""
        return int(self._regs[EXPLORED])

    def checkpoints(self) -> list[FrontierCheckpoint]:
        """Return checkpoints of this search from which a beam search can resume.

        Each checkpoint is a branching point on the search's stack. The checkpoints are spaced
        exponentially: about 1, 2, 4, ... times CHECKPOINT_DISTANCE return events before the
        furthest position reached. They are returned in history order.

        If the bounded stack has dropped old branching points, its oldest position is skipped. Some
        choices at that position may have been dropped, and could not be revised.
        """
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
        """Convert a saved branching point to a checkpoint from which a beam search can resume.

        `choice` is a row of `DepthFirstWorkspace.choices`.
        """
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
    """Return the index of the lowest set bit."""
    return popcount(~bits & (bits - ONE))


def _mark_visited(visited: Any, k: int, state: int, linearized: Any, settled: Any) -> Any:
    """Record a search state in the hash table `visited`, and return whether it was new.

    Args:
        visited: The hash table, a fixed-size uint64 array. An evicted state counts as new again.
        k: The search's position in the history, as the index of the next return event.
        state: The ID of the model state.
        linearized: The bit mask of the in-progress operations that have taken effect.
        settled: The bit mask of the in-progress writes that another write may have overwritten
            before any read saw them.
    """
    packed = np.uint64(k + 1) | np.uint64(state) << _STATE_SHIFT
    h = (packed ^ linearized * HASH_GOLDEN ^ (settled + ONE) * HASH_MIX) * HASH_GOLDEN
    i = np.int64((h ^ h >> HALF_WORD) & np.uint64(len(visited) - 1))
    is_new = visited[i, 0] != packed or visited[i, 1] != linearized or visited[i, 2] != settled
    visited[i, 0], visited[i, 1], visited[i, 2] = packed, linearized, settled
    return is_new


def _assign_slot(tables: SearchTables, ws: DepthFirstWorkspace, slot: int, op: Any) -> None:
    """Make bit number `slot` of the search's bit masks represent the operation `op`.

    The search tracks the in-progress operations in bit masks, and reuses a bit after its operation
    returns. This updates the masks and lookup tables in the workspace `ws`.
    """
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
    """Return the subset of the operations `ops` that agree with the model state `state`.

    `ops` and the result are bit masks. A read or a conditional update agrees if it is legal in
    `state`. An unconditional write agrees if it produces `state`. `tables` has the model's
    transitions, and `ws` maps bits to operations.
    """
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
    """Choose the most promising operation to linearize next in a depth-first search.

    Each candidate gets a heuristic score. The score is higher if the candidate makes pending reads
    legal, or if the candidate is the next operation to return. Ties go to the operation that
    returns first. An unconditional write with a score of 0 is never chosen.

    Args:
        tables: The key's operations and transitions.
        ws: The search's arrays.
        state: The ID of the current model state.
        pending: The bit mask of the in-progress operations that are not linearized yet.
        settled: The bit mask of the writes that may have been overwritten before any read saw them.
        tried: The bit mask of the operations already tried from this point.
        returning_slot: The bit position of the operation that returns next.

    Returns:
        The chosen operation, packed as `score << 6 | bit position`, or -1 if there is no candidate.
    """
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
    """Continue a depth-first search for a linearization, and return its status.

    A branching point is a state in which the search must choose the next operation.

    Args:
        limit: The most branching points to visit in this call.
        max_stalled: The most branching points to visit without getting further in the history.
        tables: The key's operations and the model's transitions.
        ws: The state of the search, which is updated in place.

    Returns:
        DONE if a linearization was found, REFUTED if none exists, or PAUSED at `limit`. GAVE_UP at
            `max_stalled`, or if backtracking needs a branching point that the bounded stack has
            dropped.
    """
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
