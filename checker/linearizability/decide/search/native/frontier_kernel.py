"""The inner loops of the frontier search in frontier.py. See harness/base/kernels.py.

A configuration is a *row* of 64-bit words: `width` words for each of the masks `done`, `good` and
`used` (see search/frontier.py), then the state, then a link to the next row in its hash chain.
"""

from __future__ import annotations

from typing import Any

import numpy as np

from weaklink.checker.linearizability.decide.search.native import tables as search_tables
from weaklink.checker.models import base as models

try:
    import cython
except ImportError:
    from weaklink.harness.base import cython_fallback as cython  # type: ignore[no-redef]

if cython.compiled:
    from cython.cimports.weaklink.harness.base.c_types import (
        Int32Array,
        Int32Matrix,
        Int64Array,
        UInt64Cube,
        UInt64Matrix,
        bit_at,
        int64,
        mix_hash,
        popcount,
        uint64,
    )
else:
    from weaklink.harness.base.c_types import (
        Int32Array,
        Int32Matrix,
        Int64Array,
        UInt64Cube,
        UInt64Matrix,
        bit_at,
        int64,
        mix_hash,
        popcount,
        uint64,
    )

# Kernel statuses: target step reached, frontier empty, work limit reached, arrays full.
DONE, EXHAUSTED, PAUSED, FULL = range(4)
# How to reduce a frontier with too many rows.
TRUNCATE = 0
MERGE = 1
REUSE = 2  # Like MERGE, and an indeterminate operation may take effect any number of times.
# Limits on the checkpoints saved by one call of `advance`, and on the rows of each.
MAX_CHECKPOINTS_PER_RUN = 32
MAX_CHECKPOINT_ROWS = 16

# A step may explore this many configurations for each row of `max_rows`.
EXPANSIONS_PER_ROW = cython.declare(int64, 64)
# A beam up to this width ends a step as soon as it is full. A wider one collects twice its width.
NARROW_BEAM_WIDTH = cython.declare(int64, 8)
PRIORITY_OFFSET = cython.declare(int64, 1 << 29)  # keeps priorities positive
# One satisfied observer outweighs any number of used operations.
OBSERVER_WEIGHT = cython.declare(int64, 1 << 14)
TOMBSTONE = cython.declare(uint64, 0xFFFFFFFFFFFFFFFF)  # replaces the state of a dominated row
LOW_HALF = cython.declare(int64, 0xFFFFFFFF)

# The order of the masks in a row.
DONE_MASK = cython.declare(int64, 0)
GOOD_MASK = cython.declare(int64, 1)
USED_MASK = cython.declare(int64, 2)

OBSERVER = cython.declare(int64, models.OBSERVER)
BLIND = cython.declare(int64, models.BLIND)
UPDATE = cython.declare(int64, models.UPDATE)
MUST = cython.declare(int64, search_tables.MUST)
MAY = cython.declare(int64, search_tables.MAY)
CROSSING = cython.declare(int64, search_tables.CROSSING)


@cython.final
@cython.cclass
class _ConfigSet:
    """A hash set of configurations that is pruned by dominance (rule R5).

    Rows with the same state and `done` share a hash chain.

    Attributes:
        rows: The rows. The first `count` are in use, and the next is scratch space.
        width: The number of words in each mask.
        heads: The hash table. Each entry has a generation in its high half, and the 1-based index
            of the first row of its chain in its low half.
        generation: Entries of other generations count as empty, so clearing takes constant time.
    """

    rows: UInt64Matrix
    count: int64
    width: int64
    heads: Int64Array
    generation: int64

    def __init__(self, rows: Any) -> None:
        """Create an empty set in the array `rows`, whose length is a power of two."""
        self.rows = memoryview(rows)
        self.width = rows.shape[1] // 3
        self.heads = np.zeros(len(rows), np.int64).data
        self.count = self.generation = 0

    @cython.cfunc
    @cython.inline
    def clear(self) -> None:
        self.count = 0
        self.generation += 1

    @cython.cfunc
    @cython.inline
    def state(self, j: int64) -> uint64:
        return self.rows[j, 3 * self.width]

    @cython.cfunc
    @cython.inline
    def stage(self, source: _ConfigSet, j: int64) -> None:
        """Copy row `j` of `source` to the first unused row, without adding it to the set."""
        n = self.count
        for w in range(3 * self.width + 1):
            self.rows[n, w] = source.rows[j, w]

    @cython.cfunc
    @cython.inline
    def _bucket(self, j: int64) -> int64:
        """Return the index in `heads` of the chain for row `j`."""
        row_hash = mix_hash(0, self.state(j))
        for w in range(self.width):
            row_hash = mix_hash(row_hash, self.rows[j, w])
        return mix_hash(row_hash, 0) & (len(self.heads) - 1)

    @cython.cfunc
    @cython.inline
    def _chain_start(self, bucket: int64) -> int64:
        """Return the 1-based index of the first row in a chain, or 0 if the chain is empty."""
        head = self.heads[bucket]
        return head & LOW_HALF if head >> 32 == self.generation else 0

    @cython.cfunc
    @cython.inline
    def _link_staged(self, bucket: int64) -> None:
        """Add the staged row to the set, at the start of a chain."""
        self.rows[self.count, 3 * self.width + 1] = self._chain_start(bucket)
        self.count += 1
        self.heads[bucket] = self.generation << 32 | self.count

    @cython.cfunc
    def insert_staged(self) -> int64:
        """Add the staged row, unless a stored row dominates it. Mark the rows that it dominates.

        Returns:
            A positive number if the row was added, and a negative one otherwise. The absolute value
                measures the work done: the number of rows compared, plus one.
        """
        staged = self.count
        width = self.width
        bucket = self._bucket(staged)
        visited: int64 = 1
        link: int64 = self._chain_start(bucket)
        while link > 0:
            j = link - 1
            visited += 1
            is_same: bool = self.state(j) == self.state(staged)
            for w in range(width):
                is_same &= self.rows[j, w] == self.rows[staged, w]
            if is_same:
                is_dominated: bool = True  # by row j
                dominates: bool = True
                for w in range(width):
                    good = self.rows[staged, width + w]
                    used = self.rows[staged, 2 * width + w]
                    other_good = self.rows[j, width + w]
                    other_used = self.rows[j, 2 * width + w]
                    is_dominated &= (good & ~other_good | other_used & ~used) == 0
                    dominates &= (other_good & ~good | used & ~other_used) == 0
                if is_dominated:
                    return -visited
                if dominates:
                    self.rows[j, 3 * width] = TOMBSTONE
            link = self.rows[j, 3 * width + 1]
        self._link_staged(bucket)
        return visited

    @cython.cfunc
    @cython.inline
    def clear_slot(self, j: int64, slot: int64) -> None:
        """Clear an operation's bit in all masks of row `j`, so that another can reuse the slot."""
        for mask in range(3):
            self.rows[j, mask * self.width + (slot >> 6)] &= ~bit_at(slot)

    @cython.cfunc
    @cython.inline
    def has_bit(self, j: int64, mask: int64, slot: int64) -> bool:
        """Return whether row `j` has a slot's bit in DONE_MASK, GOOD_MASK or USED_MASK."""
        return self.rows[j, mask * self.width + (slot >> 6)] & bit_at(slot) != 0

    @cython.cfunc
    def drop_dominated(self) -> None:
        """Close the gaps that dominated rows have left. This invalidates the hash table."""
        count = self.count
        self.clear()
        for j in range(count):
            if self.state(j) != TOMBSTONE:
                self.stage(self, j)
                self.count += 1

    @cython.cfunc
    def merge_similar(self, max_distance: int64) -> None:
        """Merge rows with the same state and `done` whose other masks differ in few bits.

        They may differ in at most `max_distance` bits. The merged row dominates both rows.
        """
        count = self.count
        width = self.width
        self.clear()
        for j in range(count):
            bucket = self._bucket(j)
            link: int64 = self._chain_start(bucket)
            while link > 0:
                i = link - 1
                distance = 0 if self.state(i) == self.state(j) else max_distance + 1
                for w in range(width):
                    if self.rows[i, w] != self.rows[j, w]:
                        distance = max_distance + 1
                for w in range(width, 3 * width):
                    distance += popcount(self.rows[i, w] ^ self.rows[j, w])
                if distance <= max_distance:
                    for w in range(width):
                        self.rows[i, width + w] |= self.rows[j, width + w]
                        self.rows[i, 2 * width + w] &= self.rows[j, 2 * width + w]
                    break
                link = self.rows[i, 3 * width + 1]
            if link == 0:
                self.stage(self, j)
                self._link_staged(bucket)

    @cython.cfunc
    def keep_best(self, max_rows: int64, histogram: Int64Array) -> None:
        """Keep the `max_rows` rows with the highest scores. `histogram` is scratch space."""
        count = self.count
        for score in range(len(histogram)):
            histogram[score] = 0
        for j in range(count):
            histogram[self._score(j)] += 1
        cutoff = len(histogram) - 1
        remaining: int64 = max_rows
        while histogram[cutoff] < remaining:
            remaining -= histogram[cutoff]
            cutoff -= 1
        self.clear()
        for j in range(count):
            score = self._score(j)
            if score > cutoff or (score == cutoff and remaining > 0):
                if score == cutoff:
                    remaining -= 1
                self.stage(self, j)
                self.count += 1

    @cython.cfunc
    def _score(self, j: int64) -> int64:
        """Score how promising row `j` is, from 0 to 448 for each word of a mask.

        Each open operation that is already accounted for raises the score. Each overwrite or
        optional update that is no longer available lowers it.
        """
        width = self.width
        score = 64 * width
        for w in range(width):
            score += 4 * popcount(self.rows[j, w]) + 2 * popcount(self.rows[j, width + w])
            score -= popcount(self.rows[j, 2 * width + w])
        return score


@cython.final
@cython.cclass
class FrontierKernel:
    """The state of a frontier search, which can pause and resume.

    Each open operation has a *slot*, which is its bit position in the masks. A *group* is a linked
    list of the open non-observers of one class, in return order. CROSSING operations have separate
    groups, because R2 cannot swap an optional operation with a required one.

    Attributes:
        step: The index of the next return to process.
        is_lossy: Whether rows were dropped or merged.
        work: The work done by the last `run`, roughly in configurations explored.
        explored: The configurations explored in the latest step.
        peak: The most configurations explored in any step.
        peak_step: That step.
        checkpoint_count: The number of saved checkpoints. Reset it to make space for more.
        checkpoint_info: An array with the step, row count and lossy flag of each checkpoint.
        checkpoint_rows: An array with the rows of each checkpoint.
        front_rows: An array that starts with the `row_count` rows of the frontier.
        max_surplus: In the mode TRUNCATE, how many more indeterminate operations a row may use
            than the kept row with the fewest, or 0 for no limit.
    """

    step = cython.declare(int64, visibility="readonly")
    is_lossy: bool = cython.declare(bool, visibility="readonly")
    work = cython.declare(int64, visibility="readonly")
    explored = cython.declare(int64, visibility="readonly")
    peak = cython.declare(int64, visibility="readonly")
    peak_step = cython.declare(int64, visibility="readonly")
    checkpoint_count = cython.declare(int64, visibility="public")
    checkpoint_info: Any = cython.declare(object, visibility="readonly")
    checkpoint_rows: Any = cython.declare(object, visibility="readonly")
    front_rows: Any = cython.declare(object, visibility="readonly")
    max_surplus = cython.declare(int64, visibility="public")

    # The arrays of the SearchTables.
    _class_of: Int32Array
    _slot: Int32Array
    _order: Int32Array
    _must: Int32Array
    _returns: Int32Array
    _called: Int32Array
    _kinds: Int32Array
    _target_states: Int32Array
    _next: Int32Matrix

    _width: int64  # words in each mask
    _first_indeterminate_slot: int64  # They have the last slots.
    _reuses: bool  # whether the mode is REUSE
    _fewest_used: int64  # indeterminate operations in any kept row of this step
    _call_count: int64  # operations that have been opened
    _is_in_step: bool  # whether `_kept` and `_queue` hold a partly processed step
    # `_masks[kind, state]` has the open operations of that kind that are legal in that state. For
    # the pseudo-state `_any_state`, it has all of that kind that eventually return.
    _masks: UInt64Cube
    _any_state: int64
    _first_slot: Int32Array  # by group; -1 if the group is empty
    _next_slot: Int32Array  # by slot, the next in its group, or -1
    _slot_op: Int32Array  # by slot, its operation
    _active: Int32Matrix  # the non-empty groups: updates in row 0, and blind writes in row 1
    _active_count: Int64Array  # by row of `_active`
    _active_index: Int32Array  # by group, its column in `_active`

    _front: _ConfigSet  # the current frontier
    _kept: _ConfigSet  # the rows collected for the next frontier
    _queue: _ConfigSet  # the rows to expand in this step
    _heap: Int64Array  # a min-heap of `priority << 32 | index into _queue`
    _heap_size: int64
    _histogram: Int64Array
    _saved_info: Int32Matrix
    _saved_rows: UInt64Cube

    def __init__(self, tables: search_tables.SearchTables, capacity: int) -> None:
        """Allocate a search with space for `capacity` rows, a power of two. Call `restore` next."""
        self._class_of = memoryview(tables.class_of)
        self._slot = memoryview(tables.slot)
        self._order = memoryview(tables.order)
        self._must = memoryview(tables.must)
        self._returns = memoryview(tables.returns)
        self._called = memoryview(tables.called)
        self._kinds = memoryview(tables.kinds)
        self._next = memoryview(tables.next)
        self._target_states = memoryview(tables.target_states)
        width: int64 = max(1, (tables.bits + 63) // 64)
        self._width = width
        indeterminate_slots = tables.slot[tables.must == MAY]
        self._first_indeterminate_slot = int(indeterminate_slots.min(initial=tables.bits))
        self.max_surplus = 0
        self._any_state = len(self._next)
        group_count = 2 * len(self._kinds)
        self._masks = _zeros((3, self._any_state + 1, width), "Q")
        self._first_slot = _zeros(group_count, "i")
        self._active_index = _zeros(group_count, "i")
        self._next_slot = _zeros(tables.bits, "i")
        self._slot_op = _zeros(tables.bits, "i")
        self._active = _zeros((2, group_count), "i")
        self._active_count = _zeros(2, "q")
        self._histogram = _zeros(448 * width + 1, "q")
        self.checkpoint_info = np.zeros((MAX_CHECKPOINTS_PER_RUN, 3), "i")
        self.checkpoint_rows = np.zeros(
            (MAX_CHECKPOINTS_PER_RUN, MAX_CHECKPOINT_ROWS, 3 * width + 2), "Q"
        )
        self._saved_info = memoryview(self.checkpoint_info)
        self._saved_rows = memoryview(self.checkpoint_rows)
        self._allocate_rows(capacity)

    @property
    def row_count(self) -> int:
        """The number of rows in the frontier."""
        return self._front.count

    @cython.cfunc
    def _allocate_rows(self, capacity: int64) -> None:
        shape: Any = capacity, 3 * self._width + 2
        self.front_rows = np.zeros(shape, "Q")
        self._front = _ConfigSet(self.front_rows)
        self._kept = _ConfigSet(np.zeros(shape, "Q"))
        self._queue = _ConfigSet(np.zeros(shape, "Q"))
        self._heap = _zeros(capacity, "q")
        self._is_in_step = False

    def grow(self) -> None:
        """Double the space for rows. A partly processed step starts again."""
        rows = self.front_rows
        count = self._front.count
        self._allocate_rows(2 * len(rows))
        self.front_rows[:count] = rows[:count]
        self._front.count = count

    def restore(self, step: int64, rows: Any, is_lossy: bool, open_ops: list[int]) -> None:
        """Reset the search to the frontier `rows` before return number `step`.

        `open_ops` are the operations that are still open after the previous return.
        """
        while len(self.front_rows) < len(rows):
            self.grow()
        self.front_rows[: len(rows)] = rows
        self._front.count = len(rows)
        self.step = step
        self.is_lossy = is_lossy
        self._is_in_step = False
        self.work = self.explored = self.peak = self.peak_step = self.checkpoint_count = 0
        self._call_count = self._called[step - 1] if step else 0
        for kind in range(3):
            for state in range(self._any_state + 1):
                for w in range(self._width):
                    self._masks[kind, state, w] = 0
        for group in range(len(self._first_slot)):
            self._first_slot[group] = -1
        self._active_count[0] = self._active_count[1] = 0
        for op in open_ops:
            self._open_op(op)

    def run(self, limit: int64, until: int64, interval: int64, max_rows: int64, mode: int) -> int:
        """Process returns in order, extending the frontier's partial linearizations at each.

        Args:
            limit: The work limit, roughly in partial linearizations explored.
            until: The index of the return at which to stop.
            interval: The number of returns between checkpoints, or 0 for no checkpoints.
            max_rows: The maximum number of partial linearizations kept after each return.
            mode: Whether any excess is dropped (TRUNCATE) or merged (MERGE or REUSE).

        Returns:
            DONE on reaching `until`, PAUSED at `limit`, FULL if the kernel must `grow`, or
                EXHAUSTED if no partial linearization is left. The failing return is then
                `step - 1`.
        """
        merges: bool = mode != TRUNCATE
        self._reuses = mode == REUSE
        # Leave space for the successors of one row.
        capacity = len(self._heap) - len(self._slot_op) - 2
        self.work = 0
        while self.step < until:
            returning = self._returns[self.step]
            kind = self._kinds[self._class_of[returning]]
            slot = self._slot[returning]
            mask: int64 = self._select_mask(returning, kind)
            if not self._is_in_step:
                if self.work >= limit:
                    return PAUSED
                if self._front.count > capacity:
                    return FULL
                if interval and self.step % interval == 0:
                    self._save_checkpoint()
                self._open_called_ops()
                self.work += 1 + (self._front.count >> 3)
                if self._front.count > max_rows or not self._try_retire_in_all(mask, slot):
                    self._begin_step(mask, slot)
            if self._is_in_step:
                if not self._expand_queue(kind, slot, limit, capacity, max_rows, merges):
                    return PAUSED if self.work >= limit else FULL
                self._end_step(mask, slot, max_rows, merges)
            self._close_op(returning)
            self.step += 1
            if self._front.count == 0:
                return EXHAUSTED
        return DONE

    @cython.cfunc
    @cython.inline
    def _select_mask(self, op: int64, kind: int64) -> int64:
        """Return the mask in which a row marks an operation as linearized."""
        if kind == OBSERVER:
            return GOOD_MASK
        if kind == BLIND or self._must[op] != MUST:
            return USED_MASK
        return DONE_MASK

    @cython.cfunc
    @cython.inline
    def _expand_queue(
        self,
        returning_kind: int64,
        returning_slot: int64,
        limit: int64,
        capacity: int64,
        max_rows: int64,
        merges: bool,
    ) -> bool:
        """Expand queued rows until none is left, or a truncating search has seen enough.

        Returns False if the step is unfinished, because the work has reached `limit` or a set has
        more than `capacity` rows.
        """
        enough = max_rows if max_rows <= NARROW_BEAM_WIDTH else 2 * max_rows
        max_explored = EXPANSIONS_PER_ROW * max_rows
        while self._heap_size > 0:
            if self.work >= limit:
                return False
            if not merges and (self._kept.count >= enough or self.explored >= max_explored):
                self.is_lossy = True
                break
            if self._queue.count > capacity or self._kept.count > capacity:
                return False
            j = self._dequeue()
            if self._queue.state(j) != TOMBSTONE:
                self.explored += 1
                coarsens: bool = merges and self.explored >= max_explored
                is_rationed: bool = not merges and self._has_used_surplus(j)
                self._expand(j, returning_kind, returning_slot, coarsens, is_rationed)
        return True

    @cython.cfunc
    def _expand(
        self,
        j: int64,
        returning_kind: int64,
        returning_slot: int64,
        coarsens: bool,
        is_rationed: bool,
    ) -> None:
        """Extend row `j` of the queue by the first available operation of each group.

        A successor that has linearized the returning operation is kept, and any other is queued.
        With `coarsens`, each successor is relaxed first. With `is_rationed`, no successor uses
        another indeterminate operation.
        """
        queue = self._queue
        class_count = len(self._kinds)
        state: int64 = queue.state(j)
        self.work += 1 + ((self._active_count[0] + self._active_count[1]) >> 3)
        update_count = self._active_count[0] if self._can_update(state, j) else 0
        for g in range(update_count + self._active_count[1]):
            is_blind: bool = g >= update_count
            group = self._active[1, g - update_count] if is_blind else self._active[0, g]
            class_id = group if group < class_count else group - class_count
            next_state = self._target_states[class_id] if is_blind else self._next[state, class_id]
            if next_state < 0:
                continue
            slot: int64 = self._first_slot[group]
            while slot >= 0 and (
                queue.has_bit(j, DONE_MASK, slot) or queue.has_bit(j, USED_MASK, slot)
            ):
                slot = self._next_slot[slot]
            if slot < 0 or (
                is_blind and slot != returning_slot and not self._is_useful(next_state, j)
            ):
                continue
            is_indeterminate: bool = slot >= self._first_indeterminate_slot
            if is_indeterminate and is_rationed:
                self.is_lossy = True
                continue
            staged = queue.count
            queue.stage(queue, j)
            self._linearize(staged, slot, next_state, is_blind)
            if coarsens:
                self._coarsen_row(staged, returning_slot)
            if slot == returning_slot or (
                returning_kind == OBSERVER and queue.has_bit(staged, GOOD_MASK, returning_slot)
            ):
                visited = self._keep(queue, staged)
            else:
                visited = self._enqueue_staged()
            self.work += abs(visited) >> 4  # Long chains make an insertion slow.

    @cython.cfunc
    @cython.inline
    def _linearize(self, j: int64, slot: int64, next_state: int64, is_blind: bool) -> None:
        """Apply the operation in `slot`, which leads to `next_state`, to queued row `j`."""
        queue = self._queue
        width = self._width
        for w in range(width):
            queue.rows[j, width + w] |= self._masks[OBSERVER, next_state, w]
            if is_blind:
                queue.rows[j, width + w] |= self._masks[BLIND, self._any_state, w]  # R3
        queue.rows[j, 3 * width] = next_state
        if self._reuses and slot >= self._first_indeterminate_slot:
            self.is_lossy = True
            return
        mask_offset = 2 * width if is_blind or self._must[self._slot_op[slot]] != MUST else 0
        queue.rows[j, mask_offset + (slot >> 6)] |= bit_at(slot)

    @cython.cfunc
    @cython.inline
    def _keep(self, source: _ConfigSet, j: int64) -> int64:
        """Collect a row for the next frontier, and return the result of `insert_staged`."""
        if self.max_surplus:
            self._fewest_used = min(self._fewest_used, self._count_used_indeterminate(source, j))
        self._kept.stage(source, j)
        return self._kept.insert_staged()

    @cython.cfunc
    @cython.inline
    def _has_used_surplus(self, j: int64) -> bool:
        """Return whether queued row `j` has reached the limit that `max_surplus` sets."""
        if self.max_surplus == 0 or self._kept.count == 0:
            return False
        surplus = self._count_used_indeterminate(self._queue, j) - self._fewest_used
        return surplus >= self.max_surplus

    @cython.cfunc
    def _count_used_indeterminate(self, source: _ConfigSet, j: int64) -> int64:
        """Return the number of indeterminate operations that row `j` of `source` has used."""
        first_word = self._first_indeterminate_slot >> 6
        count: int64 = 0
        for w in range(first_word, self._width):
            used: uint64 = source.rows[j, 2 * self._width + w]
            if w == first_word:
                used >>= self._first_indeterminate_slot & 63
            count += popcount(used)
        return count

    @cython.cfunc
    def _toggle_masks(self, op: int64) -> int64:
        """Add an operation to the masks of open operations, or remove it if present.

        Returns its group, or -1 if it is an observer.
        """
        class_id = self._class_of[op]
        slot = self._slot[op]
        kind = self._kinds[class_id]
        word = slot >> 6
        bit = bit_at(slot)
        if self._must[op] != MAY:
            self._masks[kind, self._any_state, word] ^= bit
        for state in range(0 if kind == BLIND else self._any_state):
            # Multiplying by a Boolean avoids an unpredictable branch.
            self._masks[kind, state, word] ^= bit * (self._next[state, class_id] >= 0)
        if kind == OBSERVER:
            return -1
        return class_id + len(self._kinds) if self._must[op] == CROSSING else class_id

    @cython.cfunc
    def _open_called_ops(self) -> None:
        """Open the operations that are called before the next return.

        A new observer is satisfied at once in each row whose state it matches (R1).
        """
        front = self._front
        for op in range(self._call_count, self._called[self.step]):
            self._open_op(op)
            if self._kinds[self._class_of[op]] == OBSERVER:
                word = self._slot[op] >> 6
                bit = bit_at(self._slot[op])
                for j in range(front.count):
                    legal = self._masks[OBSERVER, front.state(j), word]
                    front.rows[j, self._width + word] |= legal & bit
        self._call_count = self._called[self.step]

    @cython.cfunc
    def _open_op(self, op: int64) -> None:
        """Add an operation to the masks and, unless it is an observer, to its group."""
        group = self._toggle_masks(op)
        if group < 0:
            return
        slot = self._slot[op]
        following = self._first_slot[group]
        self._slot_op[slot] = op
        if following < 0:
            row = 1 if self._kinds[self._class_of[op]] == BLIND else 0
            self._active_index[group] = self._active_count[row]
            self._active[row, self._active_count[row]] = group
            self._active_count[row] += 1
        previous = -1
        while following >= 0 and self._order[self._slot_op[following]] < self._order[op]:
            previous = following
            following = self._next_slot[following]
        self._next_slot[slot] = following
        if previous < 0:
            self._first_slot[group] = slot
        else:
            self._next_slot[previous] = slot

    @cython.cfunc
    def _close_op(self, op: int64) -> None:
        """Remove an operation that has returned from the masks, and from the front of its group."""
        group = self._toggle_masks(op)
        if group < 0:
            return
        self._first_slot[group] = self._next_slot[self._slot[op]]
        if self._first_slot[group] < 0:
            row = 1 if self._kinds[self._class_of[op]] == BLIND else 0
            self._active_count[row] -= 1
            last = self._active[row, self._active_count[row]]
            index = self._active_index[group]
            self._active[row, index] = last
            self._active_index[last] = index

    @cython.cfunc
    def _try_retire_in_all(self, mask: int64, slot: int64) -> bool:
        """Process a return quickly, if every row has linearized the operation in the same way.

        If so, clear its slot in all rows and return True. No row can become redundant here, because
        the rows still differ in the same bits.
        """
        front = self._front
        for j in range(front.count):
            is_same: bool = front.has_bit(j, GOOD_MASK, slot) == front.has_bit(0, GOOD_MASK, slot)
            if not (is_same and front.has_bit(j, mask, slot)):
                return False
        for j in range(front.count):
            front.clear_slot(j, slot)
        return True

    @cython.cfunc
    def _begin_step(self, mask: int64, slot: int64) -> None:
        """Keep the rows that have linearized the returning operation, and queue the others.

        If the operation is a write that may have been overwritten before any read, the row is both
        kept and queued. `mask` and `slot` locate the bit that marks the operation as linearized.
        """
        front = self._front
        self._kept.clear()
        self._queue.clear()
        self._heap_size = self.explored = 0
        self._fewest_used = len(self._slot_op)
        for j in range(front.count):
            is_linearized: bool = front.has_bit(j, mask, slot)
            if is_linearized or front.has_bit(j, GOOD_MASK, slot):
                self._keep(front, j)
            if not is_linearized:
                self._queue.stage(front, j)
                self._enqueue_staged()
        self._is_in_step = True

    @cython.cfunc
    def _end_step(self, mask: int64, slot: int64, max_rows: int64, merges: bool) -> None:
        """Make the kept rows the new frontier, and reduce it to `max_rows` rows.

        The returned operation's slot is cleared in each row. That can only make rows redundant if
        the operation was marked in `used`, so only then are the rows compared again.
        """
        front = self._front
        kept = self._kept
        if self.explored > self.peak:
            self.peak = self.explored
            self.peak_step = self.step
        front.clear()
        for j in range(kept.count):
            if kept.state(j) != TOMBSTONE:
                front.stage(kept, j)
                front.clear_slot(front.count, slot)
                if mask == USED_MASK:
                    front.insert_staged()
                else:
                    front.count += 1
        if mask == USED_MASK:
            front.drop_dominated()
        if front.count > max_rows:
            self.is_lossy = True
            if not merges:
                front.keep_best(max_rows, self._histogram)
            distance = 1
            while front.count > max_rows and distance < 1024:
                front.merge_similar(distance)
                distance *= 2
        self._is_in_step = False

    @cython.cfunc
    def _enqueue_staged(self) -> int64:
        """Insert the queue's staged row, and return the result of `insert_staged`.

        Rows that satisfy more reads are expanded first. Ties go to the row that has used fewer
        writes, and then to the older row.
        """
        j = self._queue.count
        width = self._width
        priority = PRIORITY_OFFSET
        visited = self._queue.insert_staged()
        if visited < 0:
            return visited
        for w in range(width):
            satisfied = self._queue.rows[j, width + w] & self._masks[OBSERVER, self._any_state, w]
            priority += popcount(self._queue.rows[j, 2 * width + w])
            priority -= popcount(satisfied) * OBSERVER_WEIGHT
        entry = priority << 32 | j
        i = self._heap_size
        while i > 0 and self._heap[(i - 1) >> 1] > entry:
            self._heap[i] = self._heap[(i - 1) >> 1]
            i = (i - 1) >> 1
        self._heap[i] = entry
        self._heap_size += 1
        return visited

    @cython.cfunc
    def _dequeue(self) -> int64:
        """Pop the heap, and return the index of the next row to expand."""
        self._heap_size -= 1
        top = self._heap[0]
        last = self._heap[self._heap_size]
        i = 0
        child = 1
        while child < self._heap_size:
            if child + 1 < self._heap_size and self._heap[child + 1] < self._heap[child]:
                child += 1
            if self._heap[child] >= last:
                break
            self._heap[i] = self._heap[child]
            i = child
            child = 2 * i + 1
        self._heap[i] = last
        return top & LOW_HALF

    @cython.cfunc
    @cython.inline
    def _can_update(self, state: int64, j: int64) -> bool:
        """Return whether an open update that queued row `j` has not used is legal in `state`."""
        for w in range(self._width):
            linearized = self._queue.rows[j, w] | self._queue.rows[j, 2 * self._width + w]
            if self._masks[UPDATE, state, w] & ~linearized:
                return True
        return False

    @cython.cfunc
    @cython.inline
    def _is_useful(self, state: int64, j: int64) -> bool:
        """Return whether writing `state` would make a read or update legal for queued row `j`."""
        for w in range(self._width):
            if self._masks[OBSERVER, state, w] & ~self._queue.rows[j, self._width + w]:
                return True
        return self._can_update(state, j)

    @cython.cfunc
    def _coarsen_row(self, j: int64, returning_slot: int64) -> None:
        """Relax queued row `j`, so that it dominates many others.

        Every open read and overwrite is marked as free to return, except for the operation that is
        now returning. Every overwrite and optional update also becomes available again.
        """
        width = self._width
        any_state = self._any_state
        for w in range(width):
            free: uint64 = self._masks[OBSERVER, any_state, w] | self._masks[BLIND, any_state, w]
            if w == returning_slot >> 6:
                free &= ~bit_at(returning_slot)
            self._queue.rows[j, width + w] |= free
            self._queue.rows[j, 2 * width + w] = 0
        self.is_lossy = True

    @cython.cfunc
    def _save_checkpoint(self) -> None:
        """Save the frontier, unless it does not fit or this step already has a checkpoint."""
        n = self.checkpoint_count
        count = self._front.count
        if (
            n < len(self._saved_info)
            and count <= MAX_CHECKPOINT_ROWS
            and (n == 0 or self._saved_info[n - 1, 0] != self.step)
        ):
            self._saved_info[n, 0] = self.step
            self._saved_info[n, 1] = count
            self._saved_info[n, 2] = self.is_lossy
            for j in range(count):
                for w in range(3 * self._width + 1):
                    self._saved_rows[n, j, w] = self._front.rows[j, w]
            self.checkpoint_count += 1


@cython.cfunc
def _zeros(shape: Any, typecode: str) -> Any:
    return np.zeros(shape, typecode).data
