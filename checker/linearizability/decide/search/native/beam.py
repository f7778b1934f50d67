"""A compiled search for keys with few states, which seeks a linearization and a refutation in turn.

It starts with a depth-first search (depth_first.py), which finds easy linearizations. A *beam
search* then keeps only the few best configurations. If the beam reaches the end, the key is
linearizable. If it dies out, that proves nothing, so it backtracks and retries with a wider beam.

The dead end may be a real violation, so *windows* are tried too. A window starts shortly before the
dead end with every possible configuration, and merges configurations when there are too many. If
none survives the window, the whole history is not linearizable. Windows are also tried on
abstractions of the model, which have fewer configurations. If a key has many indeterminate
operations, the first window lets each take effect any number of times.

Beams get wider, and windows longer and more precise, until one of them decides. The last resort is
an exact frontier search from the start.
"""

from __future__ import annotations

from bisect import bisect_left
from collections.abc import Callable, Generator, Iterator
from functools import partial
from itertools import combinations
from typing import Any

import numpy as np

from weaklink.checker.linearizability.decide.search.common import (
    MemoryMeter,
    ResumableSearch,
    SearchProgress,
)
from weaklink.checker.linearizability.decide.search.native import depth_first, depth_first_kernel
from weaklink.checker.linearizability.decide.search.native.frontier import (
    UNLIMITED,
    FrontierCheckpoint,
    NativeFrontierSearch,
    SearchPacer,
)
from weaklink.checker.linearizability.decide.search.native.frontier_kernel import (
    DONE,
    EXHAUSTED,
    FULL,
    MAX_CHECKPOINTS_PER_RUN,
    MERGE,
    REUSE,
    TRUNCATE,
)
from weaklink.checker.linearizability.decide.search.native.tables import (
    MAY,
    MUST,
    SearchTables,
    TabulatedSteps,
    tabulate_steps,
)
from weaklink.checker.models.base import BLIND, OBSERVER, UPDATE, Model, as_model

INITIAL_BEAM_WIDTH = 8  # rows kept until the first dead end
CHECKPOINT_INTERVAL = 32  # steps between checkpoints
BACKTRACK_STEPS = 16  # steps to backtrack, doubled for each failed attempt at the same dead end
MAX_CHECKPOINTS = 128
MAX_BEAM_ATTEMPTS = 8  # After this many attempts at one dead end, the whole frontier is kept.
WINDOW_LOOKAHEAD = 32  # steps that longer windows extend past the dead end
INITIAL_WINDOW_STEPS = 16  # length of the first window
INITIAL_WINDOW_BUDGET = 2_000  # configurations to explore in the first window

# A search of an abstract model, and the original step that corresponds to each of its steps.
AbstractSearch = tuple[NativeFrontierSearch, Any]


def beam_search(
    model: Model, steps: TabulatedSteps, meter: MemoryMeter, progress: SearchProgress
) -> ResumableSearch:
    """Check one key's history for linearizability, using a beam search.

    The search alternates between looking for a linearization and trying to prove that none exists.
    `steps` holds the operations and state transitions as arrays. The generator periodically yields
    its memory use, and updates `progress`. `meter` sets the memory limit.

    Returns None if the history is linearizable. Otherwise, returns the event number of a response
    that no linearization explains. That response need not be the first such one.
    """
    dfs = None
    if depth_first.has_enough_slots(steps.tables):
        dfs = depth_first.NativeDepthFirstSearch(steps.tables)
        while (status := dfs.run_slice()) == depth_first_kernel.PAUSED:
            yield 0
        progress.record_reached(steps, dfs.step)
        if status in (depth_first_kernel.DONE, depth_first_kernel.REFUTED):
            return None if status == depth_first_kernel.DONE else steps.return_rank(dfs.step)
        progress.record_explored(steps, dfs.step, dfs.explored)
    step = yield from _BeamSearch(model, steps, meter, progress).run(dfs)
    return None if step < 0 else steps.return_rank(step)


class _BeamSearch:
    """The beam and window searches over one key.

    `_furthest_failure` is the furthest step at which a beam died; the history before it is
    linearizable. `_attempts` counts the beams that died near that step.
    """

    def __init__(
        self, model: Model, steps: TabulatedSteps, meter: MemoryMeter, progress: SearchProgress
    ) -> None:
        self._model = model
        self._steps = steps
        self._meter = meter
        self._progress = progress
        self._pacer = SearchPacer(meter)
        self._search = NativeFrontierSearch(steps.tables)
        self._has_pool = depth_first.needs_pool(steps.tables)
        self._abstractions: dict[tuple[int, int], AbstractSearch | None] = {}
        self._checkpoints = [self._search.window_start(0)]
        self._furthest_failure = -1
        self._attempts = 0

    def run(self, dfs: depth_first.NativeDepthFirstSearch | None) -> Generator[int, None, int]:
        """Run the beam search until it decides whether the history is linearizable.

        The generator returns -1 if the history is linearizable. Otherwise, it returns the index of
        an operation's return that no linearization can explain.

        `dfs` is an earlier depth-first search that gave up, or None. The beam search continues from
        where `dfs` stopped.
        """
        search = self._search
        step = -1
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
                failed_step = search.step - 1 if status == EXHAUSTED else search.step
                step = yield from self._handle_dead_end(failed_step, search.work)
        return step

    def _handle_dead_end(self, failed_step: int, work: int) -> Generator[int, None, int]:
        """Handle a failed search attempt, by proving a violation or else backtracking.

        The attempt got stuck at the return with index `failed_step`, after exploring `work` partial
        linearizations. If a violation is proved, the generator returns the index of a return that
        no linearization explains. Otherwise, it rewinds the search for another attempt, and returns
        -1.
        """
        self._furthest_failure = max(self._furthest_failure, failed_step)
        self._attempts += 1
        step = yield from self._refute_with_windows(
            self._furthest_failure, self._attempts - 1, work
        )
        if step < 0:
            self._backtrack()
        return step

    def _advance_beam(self) -> Generator[int, None, int]:
        """Search the next stretch of the history, keeping only the best candidate orders.

        The number of candidates kept (the beam width) grows after each failed attempt. Checkpoints
        are saved for backtracking. The generator returns DONE if it reached the end of the stretch,
        EXHAUSTED if no candidate is left, or FULL if memory ran out.
        """
        search = self._search
        is_easy = self._attempts == 0
        stretch = CHECKPOINT_INTERVAL * MAX_CHECKPOINTS_PER_RUN if is_easy else CHECKPOINT_INTERVAL
        until = min(search.step_count, search.step + stretch)
        if search.step <= self._furthest_failure < until:
            until = self._furthest_failure + 1  # A narrower beam may suffice after that.
        beam_width = (
            INITIAL_BEAM_WIDTH << (2 * self._attempts)
            if self._attempts < MAX_BEAM_ATTEMPTS
            else UNLIMITED
        )
        is_rationed = self._has_pool and beam_width != UNLIMITED
        search.limit_surplus(max(1, self._attempts) if is_rationed else 0)

        try:
            status = yield from search.advance(
                until,
                beam_width,
                TRUNCATE,
                self._pacer,
                interval=CHECKPOINT_INTERVAL if is_easy else 0,
            )
            while status == FULL and self._attempts >= MAX_BEAM_ATTEMPTS:
                yield self._meter.limit + 1  # Report that the memory limit is exhausted.
        finally:
            search.report_progress(self._progress, self._steps)

        is_decided = (
            search.step == search.step_count
            if status == DONE
            else status == EXHAUSTED and not search.is_lossy
        )
        if not is_decided:  # A decided search needs no checkpoints.
            for checkpoint in search.checkpoints():
                self._add_checkpoint(checkpoint)
            if status == DONE:
                self._add_checkpoint(search.checkpoint())
        return status

    def _backtrack(self) -> None:
        """Restore a checkpoint from before the furthest point at which the search failed.

        The distance that the search goes back doubles with each failed attempt.
        """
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
        """Save a search state that the search can later backtrack to.

        When there are too many checkpoints, every second one in the older half is discarded.
        """
        if checkpoint.step <= self._checkpoints[-1].step:
            return  # the checkpoint that this run started from
        self._checkpoints.append(checkpoint)
        if len(self._checkpoints) > MAX_CHECKPOINTS:
            half = MAX_CHECKPOINTS // 2
            self._checkpoints[:half] = self._checkpoints[:half:2]

    def _refute_with_windows(
        self, failed_step: int, attempts: int, work: int
    ) -> Generator[int, None, int]:
        """Try to prove a violation by checking only a short window of the history.

        The window ends near `failed_step`, the index of the return at which the main search got
        stuck. `attempts` counts the earlier failures; a higher count selects longer windows and
        tries more simplified models. `work` is the effort that the main search spent, and limits
        the effort here.

        The generator returns the index of a return that no linearization explains, or -1 if it
        found no proof.
        """
        if self._has_pool:
            step = yield from self._refute_with_reuse(failed_step, attempts, work)
            if step >= 0:
                return step
        size = INITIAL_WINDOW_STEPS << (2 * (attempts - 1)) if attempts else 0
        for distinguished in range(min(attempts, 3)):  # the exact model, then abstractions
            for index, factory in enumerate(self._abstraction_factories(distinguished)):
                if (distinguished, index) not in self._abstractions:
                    self._abstractions[distinguished, index] = factory()
                    yield from self._pacer.spend(len(self._steps.tables.class_of) >> 3)
                if (abstraction := self._abstractions[distinguished, index]) is None:
                    continue
                search, steps = abstraction
                start_step = bisect_left(steps, failed_step - size)
                end_step = bisect_left(steps, failed_step + 1)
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

    def _refute_with_reuse(
        self, failed_step: int, attempts: int, work: int
    ) -> Generator[int, None, int]:
        """Try a window in which each indeterminate operation may take effect many times.

        The arguments and the result are those of `_refute_with_windows`.
        """
        search = self._search
        size = INITIAL_WINDOW_STEPS << attempts
        search.restore(search.window_start(max(0, failed_step - size)))
        until = min(search.step_count, failed_step + 1)
        budget = max(INITIAL_WINDOW_BUDGET << 4, work >> 3)
        status = yield from search.advance(until, 4 * size, REUSE, self._pacer, budget)
        return search.step - 1 if status == EXHAUSTED else -1

    def _abstraction_factories(
        self, distinguished: int
    ) -> Iterator[Callable[[], AbstractSearch | None]]:
        """Yield factories for linearizability searches that use simplified models.

        A simplified model keeps some states distinct, and merges all other states into one.
        `distinguished` is the number of states to keep distinct. As a special case, 0 yields a
        single factory for the search with the exact model.
        """
        tables = self._steps.tables
        if distinguished == 0:
            yield lambda: (self._search, range(self._search.step_count))
            return
        for blocks in state_partitions(len(tables.next), distinguished):
            yield partial(project_onto_blocks, tables, blocks)
        if distinguished == 1:
            yield partial(_make_relaxed_search, self._model, self._steps)


def _make_relaxed_search(model: Model, steps: TabulatedSteps) -> AbstractSearch | None:
    """Build a linearizability search that uses a more permissive version of `model`.

    A history that fails under the permissive model also fails under `model`. Returns the search,
    and an array that maps each of its returns to the corresponding index in `steps`. Returns None
    if `Model.relax` offers no usable model.
    """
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


# Abstractions of a state table, built by merging states into blocks.

MAX_STATES_FOR_SINGLES = 16  # largest table in which each single state is distinguished
MAX_STATES_FOR_PAIRS = 8  # largest table in which each pair of states is distinguished


def state_partitions(state_count: int, distinguished: int) -> Iterator[Any]:
    """Yield each partition that keeps `distinguished` states distinct and merges the rest.

    A partition is an array that maps each state to its block. State 0 is always in block 0. Nothing
    is yielded if there are too many states, or too few to merge.
    """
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
    """Build a search under a simplified model in which groups of states are merged.

    `blocks` maps each state to its group. The result also has the original index of each remaining
    return; irrelevant operations are dropped. Returns None if some operation leads from one group
    to two different groups.

    Otherwise every sequence that is legal in the original table is legal on groups, because the
    group after an operation depends only on the group before it. So a history that is not
    linearizable on groups is not linearizable at all. Few groups mean few configurations. For
    example, if a register distinguishes only the value v, all compare-and-sets to v form one class,
    and those between other values merely observe that the value is not v.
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
