"""A walk: the frontier search (checker/linearizability/search/frontier.py) as a kernel, for keys
with few states.

That file has the five rules and their proofs. Here a configuration is a row of words (rows.py), and
the model is the table `next[state, class]`. A walk stops when it has looked at so many
configurations, or has come to a given step, and can go on later: all that it knows is in arrays.

Where the frontier has more than `most` rows after a step, a walk either *cuts* it, which keeps the
best rows (what it then finds is an order, but dying proves nothing), or *joins* rows (what it then
finds proves nothing, but dying proves that there is no order). To join two rows of the same state
and finished updates is to take both their satisfied observers and settled writes, and only the
writes and unknown updates that both have used: by R5 that row makes both superfluous, so the walk
goes on with no fewer completions than before. Within a step in which too many are looked at, a
walk that cuts gives up the rest, and one that joins makes them coarser.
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

# how a walk ends: past the last step, with no row left, ...
DONE, EXHAUSTED, PAUSED, FULL = range(4)
TRUNCATE, MERGE = 0, 1  # what is done to a frontier of too many rows
# configurations looked at in a step, for each row of the frontier, which are too many
EXPANSIONS_PER_ROW = 64
# rows of a walk that cuts, which is content with so many; a wider one chooses from more
NARROW_BEAM_WIDTH = 8
# configurations looked at between two times that a search can be stopped
CONFIGS_PER_SLICE = 20_000
KERNEL_CALL_COST = 64  # what a call of the kernel takes in any case, in configurations
INITIAL_CAPACITY = 256  # rows
# frontiers that are remembered on the way, and their rows
MAX_CHECKPOINTS_PER_RUN, MAX_CHECKPOINT_ROWS = (32, 16)
UNLIMITED = 1 << 40  # more than there can be

# Where a walk is: the places of `Room.at`
STEP, CALLED, FRONT, IN_STEP, KEPT, QUEUED, HEAP_SIZE, LOSSY, EXPLORED, WORK = range(10)
PEAK, PEAK_STEP, CHECKPOINTS, UPDATES, BLINDS, REOPEN, GENERATION, REGISTER_COUNT = range(10, 18)
ANY_STATE = -1  # as a state of `Room.masks`
_PRIORITY_OFFSET = 1 << 29  # makes every rank positive
_OBSERVER_WEIGHT = 1 << 14  # an observer satisfied is worth more than any number of tasks used


class FrontierWorkspace(NamedTuple):
    """All that a walk knows. First, where it is `regs`, and what is open there:

    - `masks[kind, state]`: the open tasks of that kind which are legal in that state. For the state
      ANY: all observers, and the blind tasks that will return.
    - `groups`: the open tasks of a class that are no observers are a list, by return. Crossing ones
      have a list of their own, since R2 cannot swap what may never be taken for what must be. Of
      each list: its first bit (-1: it is empty), and its place in `active_groups`.
    - `active_groups`: the lists that are not empty, those of updates and those of blind tasks.
    - `slots`: of each bit the next one of its list (-1: none), its `order`, and its `must`.
    - `reopened_ops`: where a walk begins anew, the at[REOPEN] tasks that are open there.

    Then the rows: the `front`, those `kept` for the next one, and the `queue` of those to search
    from, with two hash tables (`heads`) and a `heap`. `score_counts` is for sorting rows by their worth.
    `checkpoint_rows` are frontiers that were passed, and `checkpoint_info` the step, rows and loss of each.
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
    """A frontier to begin from: these `rows` at step `step`. `is_lossy` if some were cut off, `is_window`
    if it is of a window: then what is open there may have happened before."""

    step: int
    rows: Any
    is_lossy: bool = False
    is_window: bool = False


class SearchPacer:
    """When a search is to stop for a moment, and how much memory it may take."""

    def __init__(self, meter: MemoryMeter) -> None:
        self.work_left = CONFIGS_PER_SLICE  # of the work of this slice
        self._meter, self._used = meter, 0

    @property
    def free_bytes(self) -> int:
        """The bytes that other searches leave."""
        return (self._meter.limit - self._meter.used + self._used) * BYTES_PER_CONFIG

    def spend(self, work: int, memory_bytes: int = 0) -> Iterator[int]:
        """Count work that took so much memory. If the slice is over, yield as a search does."""
        self.work_left -= work
        if self.work_left <= 0:
            self.work_left, self._used = CONFIGS_PER_SLICE, memory_bytes // BYTES_PER_CONFIG
            yield self._used


class NativeFrontierSearch:
    """Walks over one key, one after the other."""

    def __init__(self, tables: SearchTables) -> None:
        self.step_count = len(tables.returns)
        self.work = 0  # what the last `go` has looked at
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
        """The return at which the walk is; where it is dead, that after the one it died at."""
        return int(self._regs[STEP])

    @property
    def is_lossy(self) -> bool:
        """Whether rows have been cut off or joined."""
        return bool(self._regs[LOSSY])

    @property
    def memory_bytes(self) -> int:
        """The memory that the configurations take."""
        return int(3 * (self._workspace.front.nbytes + self._workspace.heap.nbytes))

    def checkpoint(self) -> FrontierCheckpoint:
        """Where the walk is, between two steps."""
        return FrontierCheckpoint(
            self.step, self._workspace.front[: self._regs[FRONT]].copy(), self.is_lossy
        )

    def checkpoints(self) -> list[FrontierCheckpoint]:
        """Where the last `go` has been in every so many steps."""
        info = self._workspace.checkpoint_info[: self._regs[CHECKPOINTS]].tolist()
        saved = zip(info, self._workspace.checkpoint_rows[: len(info)].copy(), strict=True)
        return [
            FrontierCheckpoint(k, configs[:rows], bool(is_lossy))
            for (k, rows, is_lossy), configs in saved
        ]

    def window_start(self, k: int) -> FrontierCheckpoint:
        """Every configuration that there could be before step k, and more: any state, all observers
        satisfied, all writes settled, none used, and each open update of which it is not known
        whether it has happened. For step 0, the beginning of the history.

        Proof that each configuration there is has no completion that one of these has not (compare
        R5): take the row of the same state. Observers that are satisfied are skipped. A write that
        has been used lets its return pass, being settled, and so does an update that has happened,
        being CROSSING. What the completion linearizes is unused here, too.
        """
        tables = self._tables
        rows = np.zeros((len(tables.next) if k else 1, 3 * self._width + 2), np.uint64)
        if k:
            rows[:, STATE] = np.arange(len(rows))
            for slot in tables.slot[open_ops_at(tables, k, tables.called[k - 1])].tolist():
                rows[:, self._width + (slot >> 6)] |= np.uint64(1 << (slot & 63))
        return FrontierCheckpoint(k, rows, is_lossy=k > 0, is_window=k > 0)

    def restore(self, checkpoint: FrontierCheckpoint) -> None:
        """Continue from a mark."""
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
        """Walk on to a step; see `frontier_kernel`. FULL where that would take more bytes."""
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
        """Run to a step, with a yield now and then; STOPPED after about `budget` configurations.
        Where `interval` is not 0, a mark is kept in `interval` so many steps."""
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
        """Tell how far it has come; it must not have joined rows. `steps` are those of its key."""
        regs = self._regs
        progress.record_explored(steps, int(regs[PEAK_STEP]), int(regs[PEAK]))
        progress.record_explored(steps, min(self.step, self.step_count - 1), int(regs[EXPLORED]))
        progress.record_reached(steps, self.step if regs[FRONT] else self.step - 1)

    def _grow(self) -> None:
        """Make room for twice as many rows. A step that was begun is begun again."""
        old = self._workspace.front
        self._workspace = self._workspace._replace(**_allocate_rows(2 * len(old), old.shape[1]))
        self._workspace.front[: len(old)] = old
        self._regs[IN_STEP] = 0


def make_workspace(
    state_count: int, class_count: int, bits: int, capacity: int
) -> FrontierWorkspace:
    """Room for walks over a key. `capacity` must be a power of two."""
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
    sets = {
        group: np.zeros((capacity, row_words), np.uint64) for group in ("front", "kept", "queue")
    }
    return {
        **sets,
        "heads": np.zeros((2, capacity), np.int64),
        "heap": np.zeros(capacity, np.int64),
    }


# The kernel. Its parts are given only the arrays that they need, which is sooner compiled.


def frontier_kernel(
    limit: int,
    until: int,
    interval: int,
    max_rows: int,
    mode: int,
    tables: SearchTables,
    workspace: FrontierWorkspace,
) -> int:
    """Go on to step `until`, looking at no more than about `limit` configurations, and remember a
    frontier in `interval` so many steps (0: none). at[SPENT] says how much work it was. Returns DONE,
    DEAD (the step before at[STEP] leaves no row), STOPPED or FULL (more room is needed)."""
    regs, masks, groups, active, slots, reopened, counts, saved_info, saved_rows = workspace[:9]
    front, kept, queue, heads, heap = workspace[9:]
    kept_heads, queue_heads = heads[0], heads[1]
    width, class_count = masks.shape[2], len(tables.kinds)
    capacity = len(front) - len(slots) - 2  # rows, to which one configuration may add too many
    enough = max_rows if max_rows <= NARROW_BEAM_WIDTH else 2 * max_rows
    regs[WORK] = 0
    while regs[STEP] < until:
        step = regs[STEP]
        returning = np.int64(tables.returns[step])
        kind, returning_slot = tables.kinds[tables.class_of[returning]], tables.slot[returning]
        word, bit = returning_slot >> 6, ONE << np.uint64(returning_slot & 63)
        # which part of a row says that it is linearized: `good`, `used` or `done`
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
    """Set a task's bit in the masks, or clear it again. Returns its list; -1 for an observer."""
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
    """Put a task among those that are open."""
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
    """Take out the task that has returned: the first of its list."""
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
    """Satisfy an observer that was just called in each row whose state allows it (R1)."""
    word, bit = slot >> 6, ONE << np.uint64(slot & 63)
    for j in range(rows):
        configs[j, masks.shape[2] + word] |= masks[OBSERVER, configs[j, STATE], word] & bit


def _try_retire_in_all(configs: Any, rows: int, field: int, word: int, bit: Any) -> bool:
    """Let a task return from all rows where all let it; whether they do. Those of which no one
    makes another superfluous stay so: they differ in nothing but what they differed in."""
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
    """Begin a step. Part the rows into those that may let the task return as they are, and those to
    search from; one in which it is settled (R3) is both."""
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
    """Queue the next row. Those come first that have satisfied many observers with few tasks."""
    j, priority, width = regs[QUEUED], _PRIORITY_OFFSET, masks.shape[2]
    for w in range(width):
        priority += popcount(queue[j, 2 * width + w])
        priority -= popcount(queue[j, width + w] & masks[OBSERVER, ANY_STATE, w]) * _OBSERVER_WEIGHT
    heap_push(heap, regs[HEAP_SIZE], priority, j)
    regs[QUEUED] += 1
    regs[HEAP_SIZE] += 1


def _next_candidate(i: Any, configs: Any, j: int, slots: Any) -> Any:
    """The first bit of a list, from bit i on, that row j has not taken, or -1 (R2)."""
    used = 2 * (configs.shape[1] // 3)
    while i >= 0 and (configs[j, i >> 6] | configs[j, used + (i >> 6)]) >> np.uint64(i & 63) & ONE:
        i = slots[i, 0]
    return i


def _can_update(state: Any, configs: Any, j: int, masks: Any) -> bool:
    """Whether an open update is legal in a state, of those that row j has not taken."""
    width = masks.shape[2]
    for w in range(width):
        if masks[UPDATE, state, w] & ~(configs[j, w] | configs[j, 2 * width + w]):
            return True
    return False


def _is_useful(state: Any, configs: Any, j: int, masks: Any) -> bool:
    """Whether a blind task that leads to this state newly satisfies an observer or enables an
    update (R4)."""
    width = masks.shape[2]
    for w in range(width):
        if masks[OBSERVER, state, w] & ~configs[j, width + w]:
            return True
    return _can_update(state, configs, j, masks)


def _coarsen_row(configs: Any, j: int, word: int, bit: Any, masks: Any) -> None:
    """Make a row into one that makes it superfluous (R5), and many others: all open observers are
    satisfied and all writes settled, but for the task that must return, and nothing is used."""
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
    """End a step: the task has returned, its bit is free for another, and the frontier is what was
    kept. Only of a task that may have been settled there are rows that differ in this bit, and so
    some that another makes superfluous without it."""
    regs[GENERATION] += 1
    rows: Any = np.int64(0)  # a literal would have all that takes it compiled once more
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
    """Keep the `max_rows` rows that are worth most. Returns how many are kept."""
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
    """How much a row has behind it, from 0 to 448 a word: updates finished, observers satisfied,
    and few tasks used."""
    width = configs.shape[1] // 3
    score = 64 * width
    for w in range(width):
        score += 4 * popcount(configs[j, w]) + 2 * popcount(configs[j, width + w])
        score -= popcount(configs[j, 2 * width + w])
    return score


def _save_checkpoint(regs: Any, configs: Any, saved_info: Any, saved_rows: Any) -> None:
    """Remember the frontier, if there is room for it and the step was not begun before."""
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
