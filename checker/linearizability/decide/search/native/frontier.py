"""A compiled version of the frontier search, for keys with few states.

Rules R1 to R5 and their proofs are in search/frontier.py. Here a configuration is a row of words
(see frontier_kernel.py), and the model is the table `next[state, class]`. The kernel can
pause at a work limit or a given step, and resume later.

If the frontier exceeds `max_rows` after a step, it is reduced in one of two modes:

- TRUNCATE keeps the best rows. Reaching the end proves linearizability, but an empty frontier
  proves nothing.
- MERGE combines rows. Reaching the end proves nothing, but an empty frontier proves that the
  history is not linearizable.

Merging two rows with the same state and finished updates takes the union of their satisfied
observers and settled writes, and the intersection of their used operations. By R5 the result
dominates both, so no completion is lost. If a single step explores too many configurations,
TRUNCATE abandons the rest, and MERGE coarsens them.

With many indeterminate operations, most rows differ only in which of those they have used. TRUNCATE
can therefore drop the rows that use clearly more than the others. A third mode, REUSE, is MERGE
without marking them as used. By R5, each of its rows dominates those that it replaces.
"""

from __future__ import annotations

from collections.abc import Generator, Iterator
from typing import Any

import numpy as np
from msgspec import Struct

from weaklink.checker.linearizability.decide.search.common import (
    BYTES_PER_CONFIG,
    MemoryMeter,
    SearchProgress,
)
from weaklink.checker.linearizability.decide.search.native.frontier_kernel import (
    FULL,
    PAUSED,
    FrontierKernel,
)
from weaklink.checker.linearizability.decide.search.native.tables import (
    CROSSING,
    MUST,
    SearchTables,
    TabulatedSteps,
    open_ops_at,
)
from weaklink.checker.models.base import UPDATE

CONFIGS_PER_SLICE = 20_000  # configurations explored between two yields
KERNEL_CALL_COST = 64  # fixed overhead of a kernel call, in configurations
INITIAL_CAPACITY = 256  # rows
UNLIMITED = 1 << 40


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


def make_row(tables: SearchTables, masks: tuple[int, int, int], state: int) -> Any:
    """Return a frontier with one configuration, from its masks `done`, `good` and `used`."""
    width = _count_mask_words(tables)
    words = [word for mask in masks for word in _split_mask(mask, width).tolist()]
    return np.array([[*words, state, 0]], np.uint64)


def _split_mask(mask: int, width: int) -> Any:
    return np.frombuffer(mask.to_bytes(8 * width, "little"), "<u8")


def _count_mask_words(tables: SearchTables) -> int:
    return max(1, -(-tables.bits // 64))


class SearchPacer:
    """Divides a search's work into slices, and tracks how much memory it may use."""

    def __init__(self, meter: MemoryMeter) -> None:
        self.work_left = CONFIGS_PER_SLICE  # in the current slice
        self._meter = meter
        self._used = 0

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
            self.work_left = CONFIGS_PER_SLICE
            self._used = memory_bytes // BYTES_PER_CONFIG
            yield self._used


class NativeFrontierSearch:
    """A resumable frontier search over one key, which can be restarted from checkpoints."""

    def __init__(self, tables: SearchTables) -> None:
        self.step_count = len(tables.returns)
        self.work = 0  # configurations explored by the last `advance`
        self._tables = tables
        self._width = _count_mask_words(tables)
        self._kernel = FrontierKernel(tables, INITIAL_CAPACITY)
        self._crossing: Any = []
        self.restore(self.window_start(0))

    @property
    def step(self) -> int:
        """The number of operation returns that the search has processed so far.

        If the search has failed, the count includes the return at which it failed.
        """
        return self._kernel.step

    @property
    def is_lossy(self) -> bool:
        """Whether partial linearizations were discarded or merged, so the search is inexact."""
        return self._kernel.is_lossy

    @property
    def memory_bytes(self) -> int:
        """The approximate memory that the stored partial linearizations use, in bytes."""
        capacity, row_words = self._kernel.front_rows.shape
        return int(8 * capacity * (3 * row_words + 4))  # three sets with hash tables, and a heap

    def limit_surplus(self, count: int) -> None:
        """Set the kernel's `max_surplus`, which applies in the mode TRUNCATE. 0 is no limit."""
        self._kernel.max_surplus = count

    def checkpoint(self) -> FrontierCheckpoint:
        """Return a copy of the current partial linearizations, to pass to `restore` later.

        The search must not be in the middle of processing a return.
        """
        return FrontierCheckpoint(
            self.step, self._kernel.front_rows[: self._kernel.row_count].copy(), self.is_lossy
        )

    def checkpoints(self) -> list[FrontierCheckpoint]:
        """Return the checkpoints that the last `advance` saved."""
        info = self._kernel.checkpoint_info[: self._kernel.checkpoint_count].tolist()
        saved = zip(info, self._kernel.checkpoint_rows[: len(info)].copy(), strict=True)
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
            rows[:, 3 * self._width] = np.arange(len(rows))
            slots = tables.slot[open_ops_at(tables, k, tables.called[k - 1])].tolist()
            good = sum(1 << slot for slot in slots)
            rows[:, self._width : 2 * self._width] = _split_mask(good, self._width)
        return FrontierCheckpoint(k, rows, is_lossy=k > 0, is_window=k > 0)

    def restore(self, checkpoint: FrontierCheckpoint) -> None:
        """Reset the search to a checkpoint."""
        tables = self._tables
        step = checkpoint.step
        open_ops = []
        if step or len(self._crossing):
            opened = open_ops_at(tables, step, tables.called[step - 1] if step else 0)
            tables.must[self._crossing] = MUST
            is_crossing = (tables.kinds[tables.class_of[opened]] == UPDATE) & (
                tables.must[opened] == MUST
            )
            self._crossing = opened[is_crossing & checkpoint.is_window]
            tables.must[self._crossing] = CROSSING
            open_ops = opened.tolist()
        self._kernel.restore(step, checkpoint.rows, checkpoint.is_lossy, open_ops)

    def run_slice(
        self, limit: int, until: int, max_rows: int, mode: int, max_bytes: int, interval: int = 0
    ) -> int:
        """Run the kernel for up to `limit` units of work, growing its arrays as needed.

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
            status = self._kernel.run(limit, until, interval, max_rows, mode)
            if status != FULL or 3 * self.memory_bytes > max_bytes:
                return status
            self._kernel.grow()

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
        self.work = self._kernel.checkpoint_count = 0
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
            work = self._kernel.work
            self.work += work
            yield from pacer.spend(work + KERNEL_CALL_COST, self.memory_bytes)
        return status

    def report_progress(self, progress: SearchProgress, steps: TabulatedSteps) -> None:
        """Record in `progress` how far the search got and where it did the most work.

        `steps` lists the returns that the search processes. Do not call this after a search that
        merged partial linearizations (MERGE mode). Such a search can get past a real violation.
        """
        kernel = self._kernel
        progress.record_explored(steps, kernel.peak_step, kernel.peak)
        progress.record_explored(steps, min(self.step, self.step_count - 1), kernel.explored)
        progress.record_reached(steps, self.step if kernel.row_count else self.step - 1)
