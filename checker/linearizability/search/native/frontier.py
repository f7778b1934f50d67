"""A compiled version of the frontier search, for keys with few states.

Rules R1 to R5 and their proofs are in search/frontier.py. Here a configuration is a row of words
(see config_set.py), and the model is the table `next[state, class]`. All search state is in arrays,
so the kernel can pause at a work limit or a given step, and resume later.

If the frontier exceeds `max_rows` after a step, it is reduced in one of two modes:

- TRUNCATE keeps the best rows. Reaching the end proves linearizability, but an empty frontier
  proves nothing.
- MERGE combines rows. Reaching the end proves nothing, but an empty frontier proves that the
  history is not linearizable.

Merging two rows with the same state and finished updates takes the union of their satisfied
observers and settled writes, and the intersection of their used operations. By R5 the result
dominates both, so no completion is lost. If a single step explores too many configurations,
TRUNCATE abandons the rest, and MERGE coarsens them.
"""

from __future__ import annotations

from collections.abc import Generator, Iterator
from typing import Any, NamedTuple

import numpy as np
from msgspec import Struct

from weaklink.checker.base.jit import compile_kernel
from weaklink.checker.linearizability.search.common import (
    BYTES_PER_CONFIG,
    MemoryMeter,
    SearchProgress,
)
from weaklink.checker.linearizability.search.native.config_set import (
    ONE,
    STATE,
    TOMBSTONE,
    copy_row,
    heap_pop,
    heap_push,
    insert_row,
    merge_similar_rows,
    popcount,
)
from weaklink.checker.linearizability.search.native.tables import (
    CROSSING,
    MAY,
    MUST,
    SearchTables,
    TabulatedSteps,
    open_ops_at,
)
from weaklink.checker.models.base import BLIND, OBSERVER, UPDATE

# Kernel statuses: target step reached, frontier empty, work limit reached, arrays full.
DONE, EXHAUSTED, PAUSED, FULL = range(4)
TRUNCATE, MERGE = 0, 1  # how to reduce a frontier with too many rows
# A step may explore this many configurations for each row of `max_rows`.
EXPANSIONS_PER_ROW = 64
# A beam up to this width ends a step as soon as it is full. A wider one collects twice its width.
NARROW_BEAM_WIDTH = 8
# Configurations explored between two yields.
CONFIGS_PER_SLICE = 20_000
KERNEL_CALL_COST = 64  # fixed overhead of a kernel call, in configurations
INITIAL_CAPACITY = 256  # rows
# Limits on the checkpoints saved by one call of `advance`, and on the rows of each.
MAX_CHECKPOINTS_PER_RUN, MAX_CHECKPOINT_ROWS = (32, 16)
UNLIMITED = 1 << 40

# Indices into FrontierWorkspace.regs.
STEP, CALLED, FRONT, IN_STEP, KEPT, QUEUED, HEAP_SIZE, LOSSY, EXPLORED, WORK = range(10)
PEAK, PEAK_STEP, CHECKPOINTS, UPDATES, BLINDS, REOPEN, GENERATION, REGISTER_COUNT = range(10, 18)
ANY_STATE = -1  # a pseudo-state index into FrontierWorkspace.masks
_PRIORITY_OFFSET = 1 << 29  # keeps priorities positive
_OBSERVER_WEIGHT = 1 << 14  # One satisfied observer outweighs any number of used operations.


class FrontierWorkspace(NamedTuple):
    """The state of a frontier search, held in arrays so that the kernel can resume.

    Each open operation has a *slot*, which is its bit position in the masks. A *group* is a linked
    list of the open non-observers of one class, in return order. CROSSING operations have separate
    groups, because R2 cannot swap an optional operation with a required one.

    Attributes:
        regs: Scalar variables, indexed by STEP, CALLED and so on.
        masks: `masks[kind, state]` has the open operations of that kind that are legal in that
            state. For ANY_STATE, it has all of that kind that eventually return.
        groups: For each group, its first slot (-1 if empty) and its index in `active_groups`.
        active_groups: The non-empty groups: updates in row 0, and blind writes in row 1.
        slots: For each slot, the next slot in its group (-1 if none), and its operation's `order`
            and `must`.
        reopened_ops: The `regs[REOPEN]` operations that are open at a restored checkpoint.
        score_counts: Scratch space for a histogram of row scores.
        checkpoint_info: The step, row count and lossy flag of each saved checkpoint.
        checkpoint_rows: The rows of each saved checkpoint.
        front: The rows of the current frontier.
        kept: The rows collected for the next frontier.
        queue: The rows to expand in this step.
        heads: The hash tables of `kept` and `queue`.
        heap: A priority queue of indices into `queue`.
    """

    regs: Any
    masks: Any
    groups: Any
    active_groups: Any
    slots: Any
    reopened_ops: Any
    score_counts: Any
    checkpoint_info: Any
    checkpoint_rows: Any
    front: Any
    kept: Any
    queue: Any
    heads: Any
    heap: Any


class FrontierCheckpoint(Struct, frozen=True):
    """A frontier from which a search can resume.

    Attributes:
        step: The next step to process.
        rows: The configurations.
        is_lossy: Whether the rows may differ from the exact frontier.
        is_window: Whether it starts a window, so that open operations may already have taken
            effect.
    """

    step: int
    rows: Any
    is_lossy: bool = False
    is_window: bool = False


class SearchPacer:
    """Divides a search's work into slices, and tracks how much memory it may use."""

    def __init__(self, meter: MemoryMeter) -> None:
        """Create a pacer, which makes a search yield after each fixed amount of work.

        `meter` tracks the memory that this search shares with other searches.
        """
        self.work_left = CONFIGS_PER_SLICE  # in the current slice
        self._meter, self._used = meter, 0

    @property
    def free_bytes(self) -> int:
        """The memory in bytes that the other searches leave for this one."""
        return (self._meter.limit - self._meter.used + self._used) * BYTES_PER_CONFIG

    def spend(self, work: int, memory_bytes: int = 0) -> Iterator[int]:
        """Record that the search did `work` units of work, and yield if a pause is due.

        A search pauses after each fixed amount of work, so that other searches can run. The yielded
        value is the search's memory use: `memory_bytes`, converted to a number of stored search
        states.
        """
        self.work_left -= work
        if self.work_left <= 0:
            self.work_left, self._used = CONFIGS_PER_SLICE, memory_bytes // BYTES_PER_CONFIG
            yield self._used


class NativeFrontierSearch:
    """A resumable frontier search over one key, which can be restarted from checkpoints."""

    def __init__(self, tables: SearchTables) -> None:
        """Prepare a search from the start of a key's history, given as arrays in `tables`."""
        self.step_count = len(tables.returns)
        self.work = 0  # configurations explored by the last `advance`
        self._tables = tables
        self._width = max(1, -(-tables.bits // 64))
        self._workspace = make_workspace(
            len(tables.next), len(tables.kinds), tables.bits, INITIAL_CAPACITY
        )
        self._regs = self._workspace.regs
        self._crossing: Any = []
        self.restore(self.window_start(0))

    @property
    def step(self) -> int:
        """The number of operation returns that the search has processed so far.

        If the search has failed, the count includes the return at which it failed.
        """
        return int(self._regs[STEP])

    @property
    def is_lossy(self) -> bool:
        """Whether partial linearizations were discarded or merged, so the search is inexact."""
        return bool(self._regs[LOSSY])

    @property
    def memory_bytes(self) -> int:
        """The approximate memory that the stored partial linearizations use, in bytes."""
        return int(3 * (self._workspace.front.nbytes + self._workspace.heap.nbytes))

    def checkpoint(self) -> FrontierCheckpoint:
        """Return a copy of the current partial linearizations, to pass to `restore` later.

        The search must not be in the middle of processing a return.
        """
        return FrontierCheckpoint(
            self.step, self._workspace.front[: self._regs[FRONT]].copy(), self.is_lossy
        )

    def checkpoints(self) -> list[FrontierCheckpoint]:
        """Return the checkpoints that the last `advance` saved."""
        info = self._workspace.checkpoint_info[: self._regs[CHECKPOINTS]].tolist()
        saved = zip(info, self._workspace.checkpoint_rows[: len(info)].copy(), strict=True)
        return [
            FrontierCheckpoint(k, configs[:rows], bool(is_lossy))
            for (k, rows, is_lossy), configs in saved
        ]

    def window_start(self, k: int) -> FrontierCheckpoint:
        """Return a checkpoint from which to search only the later part of the history.

        The search then starts at return number `k`, and assumes nothing about earlier operations.
        If even that search fails, the whole history is not linearizable. For `k` = 0, the
        checkpoint is the exact initial state of the search.

        The checkpoint has one partial linearization (row) for each model state. Each row is as
        permissive as possible about the operations in progress. Reads count as satisfied.
        Overwrites may return without effect, but are still available. Each other update may or may
        not have happened.

        Proof (compare rule R5 in search/frontier.py): any completion of a real partial
        linearization also works for the row with the same state. Reads that are already satisfied
        are skipped. An overwrite that was used returns without effect. An update that has happened
        may return because it is marked CROSSING. Everything that the completion linearizes is still
        available in this row too.
        """
        tables = self._tables
        rows = np.zeros((len(tables.next) if k else 1, 3 * self._width + 2), np.uint64)
        if k:
            rows[:, STATE] = np.arange(len(rows))
            for slot in tables.slot[open_ops_at(tables, k, tables.called[k - 1])].tolist():
                rows[:, self._width + (slot >> 6)] |= np.uint64(1 << (slot & 63))
        return FrontierCheckpoint(k, rows, is_lossy=k > 0, is_window=k > 0)

    def restore(self, checkpoint: FrontierCheckpoint) -> None:
        """Reset the search to a checkpoint."""
        tables, regs = self._tables, self._regs
        regs[:GENERATION] = 0
        regs[STEP], regs[FRONT], regs[LOSSY] = (
            checkpoint.step,
            len(checkpoint.rows),
            checkpoint.is_lossy,
        )
        self._workspace.masks[:], self._workspace.groups[:] = 0, -1
        if checkpoint.step or len(self._crossing):
            regs[CALLED] = tables.called[checkpoint.step - 1] if checkpoint.step else 0
            opened = open_ops_at(tables, checkpoint.step, regs[CALLED])
            tables.must[self._crossing] = MUST
            is_crossing = (tables.kinds[tables.class_of[opened]] == UPDATE) & (
                tables.must[opened] == MUST
            )
            self._crossing = opened[is_crossing & checkpoint.is_window]
            tables.must[self._crossing] = CROSSING
            self._workspace.reopened_ops[: len(opened)], regs[REOPEN] = opened, len(opened)
        while len(self._workspace.front) < len(checkpoint.rows):
            self._grow()
        self._workspace.front[: len(checkpoint.rows)] = checkpoint.rows

    def run_slice(
        self, limit: int, until: int, max_rows: int, mode: int, max_bytes: int, interval: int = 0
    ) -> int:
        """Run `frontier_kernel` for up to `limit` units of work, growing its arrays as needed.

        Args:
            limit: The work limit, roughly in partial linearizations explored.
            until: The index of the return at which to stop.
            max_rows: The maximum number of partial linearizations kept after each return.
            mode: Whether any excess is dropped (TRUNCATE) or merged (MERGE).
            max_bytes: The memory limit for the arrays.
            interval: The number of returns between checkpoints, or 0 for none.

        Returns:
            DONE on reaching `until`, EXHAUSTED if no linearization is left, PAUSED at `limit`, or
                FULL if growing would exceed `max_bytes`.
        """
        while True:
            status: int = compile_kernel(frontier_kernel)(
                limit, until, interval, max_rows, mode, self._tables, self._workspace
            )
            if status != FULL or 3 * self.memory_bytes > max_bytes:
                return status
            self._grow()

    def advance(
        self,
        until: int,
        max_rows: int,
        mode: int,
        pacer: SearchPacer,
        budget: int = UNLIMITED,
        interval: int = 0,
    ) -> Generator[int, None, int]:
        """Search up to return number `until`, yielding periodically, and return the final status.

        Args:
            until: The index of the return at which to stop.
            max_rows: The maximum number of partial linearizations kept after each return.
            mode: Whether any excess is dropped (TRUNCATE) or merged (MERGE).
            pacer: Decides when to yield, and limits memory.
            budget: The work limit, roughly in partial linearizations explored.
            interval: The number of returns between checkpoints, or 0 for none.

        Returns:
            DONE, EXHAUSTED (no linearization is left), FULL (out of memory) or PAUSED (`budget` is
                spent).
        """
        self.work = self._regs[CHECKPOINTS] = 0
        status = PAUSED
        while status == PAUSED and self.work < budget:
            status = self.run_slice(
                min(pacer.work_left, budget - self.work),
                until,
                max_rows,
                mode,
                pacer.free_bytes,
                interval,
            )
            work = int(self._regs[WORK])
            self.work += work
            yield from pacer.spend(work + KERNEL_CALL_COST, self.memory_bytes)
        return status

    def report_progress(self, progress: SearchProgress, steps: TabulatedSteps) -> None:
        """Record in `progress` how far the search got and where it did the most work.

        `steps` lists the returns that the search processes. Do not call this after a search that
        merged partial linearizations (MERGE mode). Such a search can get past a real violation.
        """
        regs = self._regs
        progress.record_explored(steps, int(regs[PEAK_STEP]), int(regs[PEAK]))
        progress.record_explored(steps, min(self.step, self.step_count - 1), int(regs[EXPLORED]))
        progress.record_reached(steps, self.step if regs[FRONT] else self.step - 1)

    def _grow(self) -> None:
        """Double the capacity of the arrays that hold the partial linearizations.

        If the search was partway through an operation's return, it processes that return again from
        the start.
        """
        old = self._workspace.front
        self._workspace = self._workspace._replace(**_allocate_rows(2 * len(old), old.shape[1]))
        self._workspace.front[: len(old)] = old
        self._regs[IN_STEP] = 0


def make_workspace(
    state_count: int, class_count: int, bits: int, capacity: int
) -> FrontierWorkspace:
    """Allocate the arrays for a compiled frontier search.

    They hold `capacity` partial linearizations (a power of two) over at most `bits` concurrent
    operations. The model's transition table has `state_count` states and `class_count` distinct
    operations.
    """
    width = max(1, -(-bits // 64))
    return FrontierWorkspace(
        regs=np.zeros(REGISTER_COUNT, np.int64),
        masks=np.zeros((3, state_count + 1, width), np.uint64),
        groups=np.zeros((2 * class_count, 2), np.int32),
        active_groups=np.zeros((2, 2 * class_count), np.int32),
        slots=np.zeros((bits, 3), np.int32),
        reopened_ops=np.zeros(bits, np.int64),
        score_counts=np.zeros(448 * width + 1, np.int64),
        checkpoint_info=np.zeros((MAX_CHECKPOINTS_PER_RUN, 3), np.int64),
        checkpoint_rows=np.zeros(
            (MAX_CHECKPOINTS_PER_RUN, MAX_CHECKPOINT_ROWS, 3 * width + 2), np.uint64
        ),
        **_allocate_rows(capacity, 3 * width + 2),
    )


def _allocate_rows(capacity: int, row_words: int) -> dict[str, Any]:
    """Allocate the FrontierWorkspace arrays that grow with `capacity`, keyed by field name."""
    sets = {
        group: np.zeros((capacity, row_words), np.uint64) for group in ("front", "kept", "queue")
    }
    return {
        **sets,
        "heads": np.zeros((2, capacity), np.int64),
        "heap": np.zeros(capacity, np.int64),
    }


# The kernel. Its helpers take only the arrays that they need, which shortens compilation.


def frontier_kernel(
    limit: int,
    until: int,
    interval: int,
    max_rows: int,
    mode: int,
    tables: SearchTables,
    workspace: FrontierWorkspace,
) -> int:
    """Run the main loop of the compiled linearizability search.

    The search visits the operations in the order in which they returned. At each return, it extends
    a set of partial linearizations. The amount of work done is left in `workspace.regs[WORK]`.

    Args:
        limit: The work limit, roughly in partial linearizations explored.
        until: The index of the return at which to stop.
        interval: The number of returns between checkpoints, or 0 for no checkpoints.
        max_rows: The maximum number of partial linearizations kept after each return.
        mode: Whether any excess is dropped (TRUNCATE) or merged (MERGE).
        tables: The history and the model, as arrays.
        workspace: The state of the search, which is updated in place.

    Returns:
        DONE on reaching `until`, PAUSED at `limit`, FULL if the arrays must grow, or EXHAUSTED if
            no partial linearization is left. After EXHAUSTED, the failing return is `regs[STEP] -
            1`.
    """
    regs, masks, groups, active, slots, reopened, counts, saved_info, saved_rows = workspace[:9]
    front, kept, queue, heads, heap = workspace[9:]
    kept_heads, queue_heads = heads[0], heads[1]
    width, class_count = masks.shape[2], len(tables.kinds)
    capacity = len(front) - len(slots) - 2  # leaves space for the successors of one row
    enough = max_rows if max_rows <= NARROW_BEAM_WIDTH else 2 * max_rows
    regs[WORK] = 0
    while regs[STEP] < until:
        step = regs[STEP]
        returning = np.int64(tables.returns[step])
        kind, returning_slot = tables.kinds[tables.class_of[returning]], tables.slot[returning]
        word, bit = returning_slot >> 6, ONE << np.uint64(returning_slot & 63)
        # The field of a row that marks it as linearized: 0 is `done`, 1 is `good`, and 2 is `used`.
        field = (
            1 if kind == OBSERVER else 2 if kind == BLIND or tables.must[returning] != MUST else 0
        )
        if not regs[IN_STEP]:
            if regs[WORK] >= limit:
                return PAUSED
            if regs[FRONT] > capacity:
                return FULL
            if interval and step % interval == 0:
                _save_checkpoint(regs, front, saved_info, saved_rows)
            for i in range(-regs[REOPEN], tables.called[step] - regs[CALLED]):
                op = reopened[regs[REOPEN] + i] if i < 0 else regs[CALLED] + i
                _open_op(op, regs, tables, masks, groups, active, slots)
                if i >= 0 and tables.kinds[tables.class_of[op]] == OBSERVER:
                    _satisfy_observer(tables.slot[op], front, regs[FRONT], masks)
            regs[REOPEN], regs[CALLED] = 0, tables.called[step]
            regs[WORK] += 1 + (regs[FRONT] >> 3)
            if regs[FRONT] > max_rows or not _try_retire_in_all(
                front, regs[FRONT], field, word, bit
            ):
                _begin_step(regs, field, word, bit, masks, front, kept, queue, heads, heap)
        while regs[IN_STEP] and regs[HEAP_SIZE] > 0:
            if regs[WORK] >= limit:
                return PAUSED
            if mode == TRUNCATE and (
                regs[KEPT] >= enough or regs[EXPLORED] >= EXPANSIONS_PER_ROW * max_rows
            ):
                regs[LOSSY] = 1
                break
            if regs[QUEUED] > capacity or regs[KEPT] > capacity:
                return FULL
            j = heap_pop(heap, regs[HEAP_SIZE])
            regs[HEAP_SIZE] -= 1
            if queue[j, STATE] == TOMBSTONE:
                continue
            regs[WORK] += 1 + ((regs[UPDATES] + regs[BLINDS]) >> 3)
            regs[EXPLORED] += 1
            state = np.int64(queue[j, STATE])
            updates = regs[UPDATES] if _can_update(state, queue, j, masks) else 0
            for g in range(updates + regs[BLINDS]):
                is_blind = g >= updates
                group = active[1, g - updates] if is_blind else active[0, g]
                c = group if group < class_count else group - class_count
                after = np.int64(tables.target_states[c] if is_blind else tables.next[state, c])
                if after < 0:
                    continue
                i = _next_candidate(np.int64(groups[group, 0]), queue, j, slots)
                if i < 0 or (
                    is_blind and i != returning_slot and not _is_useful(after, queue, j, masks)
                ):
                    continue
                n = regs[QUEUED]
                copy_row(queue, j, queue, n)
                for w in range(width):
                    queue[n, width + w] |= masks[OBSERVER, after, w]
                    if is_blind:
                        queue[n, width + w] |= masks[BLIND, ANY_STATE, w]  # R3
                queue[n, STATE] = after
                first = 2 * width if is_blind or slots[i, 2] != MUST else 0
                queue[n, first + (i >> 6)] |= ONE << np.uint64(i & 63)
                if mode == MERGE and regs[EXPLORED] >= EXPANSIONS_PER_ROW * max_rows:
                    regs[LOSSY] = 1
                    _coarsen_row(queue, n, word, bit, masks)
                if i == returning_slot or (kind == OBSERVER and queue[n, width + word] & bit != 0):
                    copy_row(queue, n, kept, regs[KEPT])
                    visited = insert_row(kept, kept_heads, regs[KEPT], regs[GENERATION])
                    regs[KEPT] += visited > 0
                else:
                    visited = insert_row(queue, queue_heads, n, regs[GENERATION])
                    if visited > 0:
                        _enqueue(regs, queue, heap, masks)
                regs[WORK] += abs(visited) >> 4  # long chains make an insertion slow
        if regs[IN_STEP]:
            if regs[EXPLORED] > regs[PEAK]:
                regs[PEAK], regs[PEAK_STEP] = regs[EXPLORED], step
            _end_step(regs, field, word, bit, max_rows, mode, counts, front, kept, kept_heads)
        _close_op(returning, regs, tables, masks, groups, active, slots)
        regs[STEP] += 1
        if regs[FRONT] == 0:
            return EXHAUSTED
    return DONE


def _toggle_masks(op: Any, tables: SearchTables, masks: Any) -> Any:
    """Add operation `op` to the bit masks of in-progress operations, or remove it if present.

    Returns the ID of its group of interchangeable operations, or -1 if it is read-only.
    """
    c, slot = tables.class_of[op], tables.slot[op]
    kind, word, bit = tables.kinds[c], slot >> 6, ONE << np.uint64(slot & 63)
    if tables.must[op] != MAY:
        masks[kind, ANY_STATE, word] ^= bit
    for state in range(0 if kind == BLIND else len(tables.next)):
        masks[kind, state, word] ^= bit * np.uint64(tables.next[state, c] >= 0)
    return -1 if kind == OBSERVER else c + len(tables.kinds) * (tables.must[op] == CROSSING)


def _open_op(
    op: Any, regs: Any, tables: SearchTables, masks: Any, groups: Any, active: Any, slots: Any
) -> None:
    """Record that operation number `op` has been invoked, and is now in progress.

    The operation's bit is set in `masks`. Unless the operation is read-only, it also joins a linked
    list of identical in-progress operations, which is sorted by return time.

    `regs`, `masks`, `groups`, `active` and `slots` are arrays of the search's FrontierWorkspace,
    and are updated in place.
    """
    group = _toggle_masks(op, tables, masks)
    if group < 0:
        return
    slot, order, i = tables.slot[op], tables.order[op], groups[group, 0]
    slots[slot, 1], slots[slot, 2] = order, tables.must[op]
    if i < 0:
        list_index = 1 if tables.kinds[tables.class_of[op]] == BLIND else 0
        groups[group, 1], active[list_index, regs[UPDATES + list_index]] = (
            regs[UPDATES + list_index],
            group,
        )
        regs[UPDATES + list_index] += 1
    if i < 0 or slots[i, 1] > order:
        slots[slot, 0], groups[group, 0] = i, slot
        return
    while slots[i, 0] >= 0 and slots[slots[i, 0], 1] < order:
        i = slots[i, 0]
    slots[slot, 0], slots[i, 0] = slots[i, 0], slot


def _close_op(
    op: Any, regs: Any, tables: SearchTables, masks: Any, groups: Any, active: Any, slots: Any
) -> None:
    """Unregister the operation with index `op`, which has returned and is no longer in progress.

    It must be the first in its linked list of identical operations. `regs`, `masks`, `groups`,
    `active` and `slots` are arrays of the search's FrontierWorkspace, and are updated in place.
    """
    group = _toggle_masks(op, tables, masks)
    if group < 0:
        return
    groups[group, 0] = slots[tables.slot[op], 0]
    if groups[group, 0] < 0:
        list_index = 1 if tables.kinds[tables.class_of[op]] == BLIND else 0
        regs[UPDATES + list_index] -= 1
        last, index = active[list_index, regs[UPDATES + list_index]], groups[group, 1]
        active[list_index, index], groups[last, 1] = last, index


def _satisfy_observer(slot: int, configs: Any, rows: int, masks: Any) -> None:
    """Mark a newly called read as done in each partial linearization whose state it matches.

    `slot` is the read's bit position, and `configs[:rows]` are the partial linearizations. `masks`
    says which in-progress operations are legal in each state.
    """
    word, bit = slot >> 6, ONE << np.uint64(slot & 63)
    for j in range(rows):
        configs[j, masks.shape[2] + word] |= masks[OBSERVER, configs[j, STATE], word] & bit


def _try_retire_in_all(configs: Any, rows: int, field: int, word: int, bit: Any) -> bool:
    """Process an operation's return quickly, if it is already linearized everywhere.

    `configs[:rows]` are the partial linearizations. `field`, `word` and `bit` locate the
    operation's bit in each row. If every row already includes the operation in the same way, clear
    the bit in all rows and return True. Otherwise change nothing and return False.

    No row can become redundant here, because the rows still differ in the same bits.
    """
    width = configs.shape[1] // 3
    for j in range(rows):
        is_same = not (configs[j, width + word] ^ configs[0, width + word]) & bit
        if not (is_same and configs[j, field * width + word] & bit):
            return False
    for j in range(rows):
        for w in range(3):
            configs[j, w * width + word] &= ~bit
    return True


def _begin_step(
    regs: Any, field: int, word: int, bit: Any, masks: Any, front: Any, kept: Any, queue: Any,
    heads: Any, heap: Any,
) -> None:  # fmt: skip
    """Prepare to process the return of one operation in the linearizability search.

    Each row of `front` is a partial linearization. A row that already includes the returning
    operation is copied to `kept`. Any other row is copied to `queue`, to be extended. If the
    operation is a write that may have been overwritten before any read, the row is copied to both
    arrays.

    Each row has three bit masks. `field` selects the mask that marks the returning operation as
    linearized, and `word` and `bit` locate the operation in that mask. The other arguments are the
    FrontierWorkspace arrays of the same names.
    """
    width = masks.shape[2]
    regs[GENERATION] += 1
    regs[KEPT] = regs[QUEUED] = regs[HEAP_SIZE] = regs[EXPLORED] = 0
    for j in range(regs[FRONT]):
        is_linearized = front[j, field * width + word] & bit != 0
        if is_linearized or front[j, width + word] & bit != 0:
            copy_row(front, j, kept, regs[KEPT])
            regs[KEPT] += insert_row(kept, heads[0], regs[KEPT], regs[GENERATION]) > 0
        if not is_linearized:
            copy_row(front, j, queue, regs[QUEUED])
            if insert_row(queue, heads[1], regs[QUEUED], regs[GENERATION]) > 0:
                _enqueue(regs, queue, heap, masks)
    regs[IN_STEP] = 1


def _enqueue(regs: Any, queue: Any, heap: Any, masks: Any) -> None:
    """Add the newest partial linearization in `queue` to the priority heap `heap`.

    The search extends partial linearizations in priority order. Those that satisfy more reads come
    first. Ties go to those that have used up fewer writes. All arguments are the FrontierWorkspace
    arrays of the same names.
    """
    j, priority, width = regs[QUEUED], _PRIORITY_OFFSET, masks.shape[2]
    for w in range(width):
        priority += popcount(queue[j, 2 * width + w])
        priority -= popcount(queue[j, width + w] & masks[OBSERVER, ANY_STATE, w]) * _OBSERVER_WEIGHT
    heap_push(heap, regs[HEAP_SIZE], priority, j)
    regs[QUEUED] += 1
    regs[HEAP_SIZE] += 1


def _next_candidate(i: Any, configs: Any, j: int, slots: Any) -> Any:
    """Return the first operation in a linked list that `configs[j]` has not linearized, or -1.

    Operations are identified by bit position. The list starts at `i`, and its links are in `slots`.
    """
    used = 2 * (configs.shape[1] // 3)
    while i >= 0 and (configs[j, i >> 6] | configs[j, used + (i >> 6)]) >> np.uint64(i & 63) & ONE:
        i = slots[i, 0]
    return i


def _can_update(state: Any, configs: Any, j: int, masks: Any) -> bool:
    """Return whether any conditional update could be linearized next in `state`.

    A conditional update is an operation such as compare-and-set. The update must be in progress,
    and must not yet be part of the partial linearization `configs[j]`.

    `state` is a state ID. `masks` says which in-progress operations are legal in each state.
    """
    width = masks.shape[2]
    for w in range(width):
        if masks[UPDATE, state, w] & ~(configs[j, w] | configs[j, 2 * width + w]):
            return True
    return False


def _is_useful(state: Any, configs: Any, j: int, masks: Any) -> bool:
    """Return whether an overwrite would make a waiting read or conditional update legal.

    `state` is the ID of the state after the overwrite, and `configs[j]` is the partial
    linearization to extend. `masks` says which in-progress operations are legal in each state.
    """
    width = masks.shape[2]
    for w in range(width):
        if masks[OBSERVER, state, w] & ~configs[j, width + w]:
            return True
    return _can_update(state, configs, j, masks)


def _coarsen_row(configs: Any, j: int, word: int, bit: Any, masks: Any) -> None:
    """Relax the partial linearization `configs[j]`, so that it can replace many others.

    Every in-progress read and overwrite is marked as free to return. The exception is the operation
    that is now returning, which `word` and `bit` locate. Every overwrite and optional update also
    becomes available again. `masks` says which operations are in progress.
    """
    width = masks.shape[2]
    old_bit = configs[j, width + word] & bit
    for w in range(width):
        configs[j, width + w] |= masks[OBSERVER, ANY_STATE, w] | masks[BLIND, ANY_STATE, w]
        configs[j, 2 * width + w] = 0
    configs[j, width + word] = (configs[j, width + word] & ~bit) | old_bit


def _end_step(
    regs: Any, field: int, word: int, bit: Any, max_rows: int, mode: int, counts: Any, front: Any,
    kept: Any, heads: Any,
) -> None:  # fmt: skip
    """Finish processing the return of one operation in the linearizability search.

    The surviving partial linearizations (rows) are copied from `kept` to `front`. The returned
    operation's bit is cleared in each row, so that another operation can reuse the bit.

    Args:
        regs: The search's scalar variables.
        field: Which of a row's three bit masks marked the operation as linearized. Mask 2 holds
            overwrites and optional updates. Only clearing a bit of that mask can make rows
            redundant, so only then are the rows compared again.
        word: The index of the operation's 64-bit word in each mask.
        bit: The operation's bit in that word.
        max_rows: The maximum number of rows to keep.
        mode: Whether excess rows are dropped (TRUNCATE) or merged (MERGE).
        counts: Scratch space for a histogram.
        front: Receives the rows.
        kept: The surviving rows.
        heads: The hash table that finds redundant rows.
    """
    regs[GENERATION] += 1
    rows: Any = np.int64(0)  # With a literal, Numba would compile each callee a second time.
    for j in range(regs[KEPT]):
        if kept[j, STATE] != TOMBSTONE:
            copy_row(kept, j, front, rows)
            for w in range(3):
                front[rows, w * (front.shape[1] // 3) + word] &= ~bit
            rows += field < 2 or insert_row(front, heads, rows, regs[GENERATION]) > 0
    if field == 2:
        inserted, rows = rows, np.int64(0)
        for j in range(inserted):
            if front[j, STATE] != TOMBSTONE:
                copy_row(front, j, front, rows)
                rows += 1
    if rows > max_rows:
        regs[LOSSY] = 1
        if mode == TRUNCATE:
            rows = _keep_best_rows(front, rows, max_rows, counts)
        distance: Any = np.int64(1)
        while rows > max_rows and distance < 1024:
            regs[GENERATION] += 1
            rows = merge_similar_rows(front, heads, rows, distance, regs[GENERATION])
            distance *= 2
    regs[FRONT], regs[IN_STEP] = rows, 0


def _keep_best_rows(configs: Any, rows: int, max_rows: int, counts: Any) -> Any:
    """Move the `max_rows` most promising of `configs[:rows]` to the start of that array.

    Each row is a partial linearization. Returns the number kept. `counts` is scratch space for a
    histogram of scores.
    """
    for score in range(len(counts)):
        counts[score] = 0
    for j in range(rows):
        counts[_score_row(configs, j)] += 1
    cutoff, remaining = len(counts) - 1, max_rows
    while counts[cutoff] < remaining:
        remaining -= counts[cutoff]
        cutoff -= 1
    taken: Any = np.int64(0)
    for j in range(rows):
        score = _score_row(configs, j)
        if score > cutoff or (score == cutoff and remaining > 0):
            remaining -= score == cutoff
            copy_row(configs, j, configs, taken)
            taken += 1
    return taken


def _score_row(configs: Any, j: int) -> Any:
    """Score how promising the partial linearization `configs[j]` is; higher is better.

    Each in-progress operation that is already accounted for raises the score. Each overwrite or
    optional update that is no longer available lowers the score. The range is 0 to 448 for every 64
    operations that a row can track.
    """
    width = configs.shape[1] // 3
    score = 64 * width
    for w in range(width):
        score += 4 * popcount(configs[j, w]) + 2 * popcount(configs[j, width + w])
        score -= popcount(configs[j, 2 * width + w])
    return score


def _save_checkpoint(regs: Any, configs: Any, saved_info: Any, saved_rows: Any) -> None:
    """Save the search's current partial linearizations, for later backtracking.

    The rows of `configs` are copied to `saved_rows`. `saved_info` receives the position in the
    history, the number of rows, and whether rows were ever dropped or merged. `regs` holds the
    search's scalar variables.

    Nothing is saved if the rows do not fit, or if this position already has a checkpoint.
    """
    n, rows = regs[CHECKPOINTS], regs[FRONT]
    if (
        n < len(saved_info)
        and rows <= saved_rows.shape[1]
        and (n == 0 or saved_info[n - 1, 0] != regs[STEP])
    ):
        saved_info[n, 0], saved_info[n, 1], saved_info[n, 2] = regs[STEP], rows, regs[LOSSY]
        for j in range(rows):
            copy_row(configs, j, saved_rows[n], j)
        regs[CHECKPOINTS] += 1
