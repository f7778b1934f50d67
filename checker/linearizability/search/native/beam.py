"""The compiled search of a key with few states: from both sides, with narrow frontiers first.

First there is a *dive* (checker/linearizability/search/native/depth_first.py), which holds one
configuration and finds an order where that is easy. A *climb* keeps a few, the best ones. Where it
comes to the end it has found an order; where it dies it has shown nothing, goes some way back, and
tries again from there with more of them. What it dies of may be a violation: so *windows* are
tried, too, which begin a little before the place with every configuration that there could be, and
join those that become too many. Where no configuration is left at the end of a window there is no
order of the whole history. Windows are also tried of easier models, in which configurations are
few. Climbs get wider, and windows longer and more exact, until one of them decides; in the end all
of the frontier is kept, from the beginning.
"""

from __future__ import annotations

from bisect import bisect_left
from collections.abc import Callable, Generator, Iterator
from functools import partial
from itertools import combinations
from typing import Any

import numpy as np

from weaklink.checker.linearizability.search.common import (
    MemoryMeter,
    ResumableSearch,
    SearchProgress,
)
from weaklink.checker.linearizability.search.native import depth_first
from weaklink.checker.linearizability.search.native.frontier import (
    DONE,
    EXHAUSTED,
    FULL,
    MAX_CHECKPOINTS_PER_RUN,
    MERGE,
    TRUNCATE,
    UNLIMITED,
    FrontierCheckpoint,
    NativeFrontierSearch,
    SearchPacer,
)
from weaklink.checker.linearizability.search.native.tables import (
    MAY,
    MUST,
    SearchTables,
    TabulatedSteps,
    tabulate_steps,
)
from weaklink.checker.models.base import BLIND, OBSERVER, UPDATE, Model, as_model

INITIAL_BEAM_WIDTH = 8  # rows of a climb that has met no difficulty
CHECKPOINT_INTERVAL = 32  # steps between two marks to go back to
BACKTRACK_STEPS = 16  # steps that a climb goes back, doubled for each one that died at this place
MAX_CHECKPOINTS = 128
MAX_BEAM_ATTEMPTS = 8  # after so many at one place all of the frontier is kept
WINDOW_LOOKAHEAD = 32  # steps that a longer window goes on after the place
INITIAL_WINDOW_STEPS = 16  # steps of the first window
INITIAL_WINDOW_BUDGET = 2_000  # configurations that are looked at in the first window

# a walk of an easier model, and the key's step for each of its own
AbstractSearch = tuple[NativeFrontierSearch, Any]


def beam_search(
    model: Model, steps: TabulatedSteps, meter: MemoryMeter, progress: SearchProgress
) -> ResumableSearch:
    """Search for an order and for a contradiction at once. A window may find a violating prefix
    that is not the shortest."""
    dfs = None
    if steps.tables.bits <= depth_first.MAX_OPEN_OPS:
        dfs = depth_first.NativeDepthFirstSearch(steps.tables)
        while (status := dfs.run_slice()) == depth_first.PAUSED:
            yield 0
        progress.record_reached(steps, dfs.step)
        if status in (depth_first.DONE, depth_first.REFUTED):
            return None if status == depth_first.DONE else steps.return_rank(dfs.step)
        progress.record_explored(steps, dfs.step, dfs.explored)
    step = yield from _BeamSearch(model, steps, meter, progress).run(dfs)
    return None if step < 0 else steps.return_rank(step)


class _BeamSearch:
    """The search over one key. `worst` is the furthest step that a climb has died at: all before it
    is proved linearizable; `tries` counts the climbs that died near it."""

    def __init__(
        self, model: Model, steps: TabulatedSteps, meter: MemoryMeter, progress: SearchProgress
    ) -> None:
        self._model, self._steps = model, steps
        self._meter, self._progress, self._pacer = meter, progress, SearchPacer(meter)
        self._search = NativeFrontierSearch(steps.tables)
        self._abstractions: dict[tuple[int, int], AbstractSearch | None] = {}
        self._checkpoints = [self._search.window_start(0)]
        self._furthest_failure, self._attempts = -1, 0

    def run(self, dfs: depth_first.NativeDepthFirstSearch | None) -> Generator[int, None, int]:
        """A step up to which there is no order, or -1. It begins where a dive was lost, if any."""
        search, step = self._search, -1
        if dfs is not None:
            self._checkpoints += dfs.checkpoints()
            step = yield from self._handle_dead_end(dfs.step, dfs.explored)
        while step < 0 and search.step < search.step_count:
            status = yield from self._advance_beam()
            if status == DONE:
                if search.step > self._furthest_failure:
                    self._attempts = max(0, self._attempts - 1)
            elif status == EXHAUSTED and not search.is_lossy:
                step = search.step - 1
            else:
                step = yield from self._handle_dead_end(
                    search.step - (status == EXHAUSTED), search.work
                )
        return step

    def _handle_dead_end(self, failed_step: int, work: int) -> Generator[int, None, int]:
        """After so much work did not come past this step: ask whether anything can, else go
        back. Returns what `decide` does."""
        self._furthest_failure = max(self._furthest_failure, failed_step)
        self._attempts += 1
        step = yield from self._refute_with_windows(
            self._furthest_failure, self._attempts - 1, work
        )
        if step < 0:
            self._backtrack()
        return step

    def _advance_beam(self) -> Generator[int, None, int]:
        search = self._search
        is_easy = self._attempts == 0
        until = min(
            search.step_count,
            search.step
            + (CHECKPOINT_INTERVAL * MAX_CHECKPOINTS_PER_RUN if is_easy else CHECKPOINT_INTERVAL),
        )
        if search.step <= self._furthest_failure < until:
            until = self._furthest_failure + 1  # beyond it fewer may do again
        beam_width = (
            INITIAL_BEAM_WIDTH << (2 * self._attempts)
            if self._attempts < MAX_BEAM_ATTEMPTS
            else UNLIMITED
        )
        try:
            status = yield from search.advance(
                until,
                beam_width,
                TRUNCATE,
                self._pacer,
                interval=CHECKPOINT_INTERVAL if is_easy else 0,
            )
            while status == FULL and self._attempts >= MAX_BEAM_ATTEMPTS:
                yield self._meter.limit + 1  # there is no more to try with what memory there is
        finally:
            search.report_progress(self._progress, self._steps)
        is_decided = (
            search.step == search.step_count
            if status == DONE
            else status == EXHAUSTED and not search.is_lossy
        )
        if not is_decided:  # else nothing begins again
            for checkpoint in search.checkpoints():
                self._add_checkpoint(checkpoint)
            if status == DONE:
                self._add_checkpoint(search.checkpoint())
        return status

    def _backtrack(self) -> None:
        """Begin again some way before the worst place."""
        distance = (
            BACKTRACK_STEPS << self._attempts if self._attempts < MAX_BEAM_ATTEMPTS else UNLIMITED
        )
        while (
            len(self._checkpoints) > 1
            and self._checkpoints[-1].step > self._furthest_failure - distance
        ):
            self._checkpoints.pop()
        self._search.restore(self._checkpoints[-1])

    def _add_checkpoint(self, checkpoint: FrontierCheckpoint) -> None:
        if checkpoint.step <= self._checkpoints[-1].step:
            return  # where it began
        self._checkpoints.append(checkpoint)
        if len(self._checkpoints) > MAX_CHECKPOINTS:
            half = MAX_CHECKPOINTS // 2
            self._checkpoints[:half] = self._checkpoints[:half:2]

    def _refute_with_windows(
        self, failed_step: int, attempts: int, work: int
    ) -> Generator[int, None, int]:
        """A step at which a window that begins before step `failed_step` dies, or -1; the more tries, the
        longer windows, and those of more models. `work` is what the climb has looked at that died
        last: windows are not to take much longer."""
        size = INITIAL_WINDOW_STEPS << (2 * (attempts - 1)) if attempts else 0
        for distinguished in range(min(attempts, 3)):  # first the key itself, then easier ones
            for index, factory in enumerate(self._abstraction_factories(distinguished)):
                if (distinguished, index) not in self._abstractions:
                    self._abstractions[distinguished, index] = factory()
                    yield from self._pacer.spend(len(self._steps.tables.class_of) >> 3)
                if (abstraction := self._abstractions[distinguished, index]) is None:
                    continue
                search, steps = abstraction
                start_step, end_step = (
                    bisect_left(steps, failed_step - size),
                    bisect_left(steps, failed_step + 1),
                )
                until = min(search.step_count, end_step + (WINDOW_LOOKAHEAD if attempts > 2 else 0))
                budget = min(
                    INITIAL_WINDOW_BUDGET << (2 * (attempts - max(1, distinguished))),
                    max(INITIAL_WINDOW_BUDGET << 4, work >> 3),
                )
                search.restore(search.window_start(start_step))
                status = yield from search.advance(until, 4 * size, MERGE, self._pacer, budget)
                if status == EXHAUSTED:
                    return int(steps[search.step - 1])
        return -1

    def _abstraction_factories(
        self, distinguished: int
    ) -> Iterator[Callable[[], AbstractSearch | None]]:
        """What makes each model that holds so many states apart; for 0, the key's own."""
        tables = self._steps.tables
        if distinguished == 0:
            yield lambda: (self._search, range(self._search.step_count))
            return
        for blocks in state_partitions(len(tables.next), distinguished):
            yield partial(project_onto_blocks, tables, blocks)
        if distinguished == 1:
            yield partial(_make_relaxed_search, self._model, self._steps)


def _make_relaxed_search(model: Model, steps: TabulatedSteps) -> AbstractSearch | None:
    """The key by a model that allows more (Model.relaxed), if there is one."""
    relaxed = model.relax(steps.ops.classes)
    relaxed_steps = relaxed and tabulate_steps(
        as_model(relaxed[0]), steps.ops.with_classes(relaxed[1])
    )
    if not relaxed_steps:
        return None
    return (
        NativeFrontierSearch(relaxed_steps.tables),
        np.searchsorted(steps.return_ranks(), relaxed_steps.return_ranks()),
    )


# Easier models made from any table of states: states that are held for one.

MAX_STATES_FOR_SINGLES = 16  # that are held apart from all others, one by one
MAX_STATES_FOR_PAIRS = 8  # the same, two by two


def state_partitions(state_count: int, distinguished: int) -> Iterator[Any]:
    """The block of each state, for all ways to hold so many states apart from all others and from
    one another. State 0, the first, is of block 0."""
    if (
        state_count > (MAX_STATES_FOR_SINGLES if distinguished == 1 else MAX_STATES_FOR_PAIRS)
        or distinguished >= state_count - 1
    ):
        return
    for subset in combinations(range(state_count), distinguished):
        blocks = np.zeros(state_count, np.int32)
        blocks[list(subset)] = 1 + np.arange(distinguished)
        first = blocks[0]
        yield np.where(blocks == first, 0, np.where(blocks == 0, first, blocks))


def project_onto_blocks(tables: SearchTables, blocks: Any) -> AbstractSearch | None:
    """The key between blocks, without the tasks that it does not matter for. None where a class
    leads from one block to two.

    Take a partition of the states into blocks in which every class of operations leads from one
    block to one block only, if it is legal in some state of it. An order that is legal in the table
    is legal between blocks: the block of the state after an operation is the one that the operation
    leads to from the block before. So what has no order between blocks has none at all. With few
    blocks there are few configurations: of a register with one value v against all others, all
    compare-and-sets to v are one class, and those between other values only observe that v is not
    there.
    """
    count = int(blocks.max()) + 1
    next_block = np.where(tables.next >= 0, blocks[tables.next], -1)
    block_table = np.full((count, next_block.shape[1]), -1, np.int32)
    for block in range(count):
        rows = next_block[blocks == block]
        block_table[block] = rows.max(axis=0)
        if np.any((rows >= 0) & (rows != block_table[block])):
            return None
    table, class_map = np.unique(block_table, axis=1, return_inverse=True)
    stays = table == np.arange(count)[:, None]
    observes = np.all(stays | (table < 0), axis=0)
    blind = np.all((table >= 0) & (table == table[0]), axis=0)
    kinds = np.where(observes, OBSERVER, np.where(blind, BLIND, UPDATE)).astype(np.int32)
    class_of = class_map.reshape(-1)[tables.class_of].astype(np.int32)
    is_kept = ~np.all(stays, axis=0)[class_of] & ~(observes[class_of] & (tables.must == MAY))
    ops = np.flatnonzero(is_kept)
    by_order = np.argsort(tables.order[ops], kind="stable")
    order = np.empty(len(ops), np.int32)
    order[by_order] = np.arange(len(ops))
    must = np.where(tables.must[ops] == MAY, MAY, MUST).astype(np.int32)
    returns = by_order[must[by_order] == MUST].astype(np.int32)
    steps = tables.order[ops[returns]]
    kept_before = np.concatenate([[0], np.cumsum(is_kept)])
    projected = SearchTables(
        class_of[ops],
        tables.slot[ops],
        order,
        must,
        returns,
        kept_before[tables.called[steps]].astype(np.int32),
        kinds,
        np.where(blind, table[0], -1).astype(np.int32),
        np.ascontiguousarray(table, np.int32),
        int(tables.slot[ops].max(initial=0)) + 1,
    )
    return NativeFrontierSearch(projected), steps
