"""A search for queues, stacks and lists that places each put only when a response needs its value.

The other searches guess the order of concurrent puts, and only detect a wrong guess when the values
are taken. By then, it has been combined with all later guesses. Here a put stays *pending*, with
the interval in which it can have taken effect. Only takes and reads are ordered. Each is placed at
the earliest time t allowed by its call, its put's call and the previous operation.

A take chooses a pending put p of its value. Another pending put *blocks* the take if its element
must be removed first, wherever it is placed:

- In a queue or list, it blocks if it returned before p was called. So p is placed as early as
  possible.
- In a priority queue, it blocks if it is more urgent and returned before t. All puts are placed as
  late as possible.
- In a stack, it blocks if it was called after p's end and ended before t. So p is placed at its
  end, or at t if that is earlier. No remaining element can be pushed between then and t, so a put
  that ended in that span now ends where p does.
- If the response found no further element, it blocks if it ended before t.

Blocking elements must be removed by indeterminate takes. These have no other use: in any
linearization, such a take can be delayed until its element blocks, or else omitted.

Of two puts of the same value, one is skipped if swapping them turns every linearization that starts
with it into one that starts with the other (see `_take_choices`). The same applies to two equal
responses.
"""

from __future__ import annotations

from bisect import bisect_left
from collections import Counter
from collections.abc import Hashable, Iterator, Sequence
from heapq import heappop, heappush
from itertools import accumulate, count
from operator import attrgetter
from typing import Any

from msgspec import Struct
from msgspec.structs import replace

from weaklink.checker.linearizability.decide.search.common import (
    CONFIGS_PER_SLICE,
    EventScan,
    ResumableSearch,
    SearchProgress,
)
from weaklink.checker.linearizability.encode.operations import FOREVER, Operation
from weaklink.checker.models.base import UNKNOWN, Model
from weaklink.checker.models.collections import (
    AppendListModel,
    FifoQueueModel,
    PriorityQueueModel,
    StackModel,
    priority_key,
)
from weaklink.harness.history.values import value_key

PUT_OPERATIONS = {
    FifoQueueModel: "enqueue",
    StackModel: "push",
    PriorityQueueModel: "insert",
    AppendListModel: "append",
}
# Configurations that agree on this many of their newest puts tend to fail in the same way.
SIMILARITY_SUFFIX_LENGTH = 6


class PendingPut(Struct, frozen=True, order=True, cache_hash=True, gc=False):
    """A put that is not placed yet. It takes effect between ranks `call` and `end`."""

    end: int
    call: int
    value: Hashable
    priority: Any


class LazyInsertConfig(Struct, frozen=True, cache_hash=True, gc=False):
    """A partial linearization in the lazy-insert search.

    Attributes:
        step: The current step of the scan over takes and reads.
        done: The mask of the open takes and reads that are linearized.
        pending: The puts that are not placed yet, sorted by `end`.
        takes_used: The number of indeterminate takes used so far.
        list_prefix: For a list, the elements placed so far.
    """

    step: int
    done: int
    pending: tuple[PendingPut, ...]
    takes_used: int
    list_prefix: tuple[Hashable, ...]


_TakeResult = tuple[int, tuple[PendingPut, ...], int]  # (time, pending puts, takes_used)


class LazyInsertScan(EventScan):
    """A scan over the takes and reads with known results, and the moves available at each step."""

    def __init__(self, model: Model, ops: Sequence[Operation]) -> None:
        """Index the operations on a queue, stack or list for `lazy_insert_search`.

        The search orders only removals and reads with known results. Insertions and indeterminate
        removals are kept in separate lists, and are applied when a result requires them.
        """
        self._model_type = type(model)
        put = PUT_OPERATIONS[self._model_type]
        super().__init__(model, [op for op in ops if op.f != put and op.result is not UNKNOWN])
        self._puts = [
            PendingPut(
                op.ret,
                op.call,
                value_key(op.value),
                priority_key(op.value) if put == "insert" else None,
            )
            for op in ops
            if op.f == put
        ]
        calls = [put.call for put in self._puts]
        self._puts_called = [
            bisect_left(calls, self.return_rank(step)) for step in range(len(self.returns))
        ]
        self._puts_called.append(len(calls))
        self._indeterminate_put_counts = [0, *accumulate(put.end == FOREVER for put in self._puts)]
        self._indeterminate_take_calls = [
            op.call for op in ops if op.f not in (put, "read") and op.result is UNKNOWN
        ]
        self._results = [_result_elements(op) for op in self.ops]

    def initial_config(self) -> LazyInsertConfig:
        """Return the search's starting point, in which no operation is linearized yet."""
        return LazyInsertConfig(0, 0, tuple(sorted(self._puts[: self._puts_called[0]])), 0, ())

    def successors(
        self, config: LazyInsertConfig, now: int
    ) -> Iterator[tuple[LazyInsertConfig, int]]:
        """Yield each way to extend `config` by one removal or read, at event `now` or later.

        Each item is the new partial linearization and the event number at which the operation takes
        effect.
        """
        step = config.step
        done = config.done
        prefix = config.list_prefix
        earliest_by_class: dict[int, int] = {}
        for i in sorted(self.open_ops(step), key=lambda i: self.ops[i].ret):
            result = self._results[i]
            start = max(now, self.ops[i].call)
            if done & self.bits[i] or start >= earliest_by_class.get(self.class_of[i], FOREVER):
                continue
            earliest_by_class[self.class_of[i]] = start
            if result == prefix:
                for time, pending, used in self._take(config, None, start):
                    yield self._advance(step, done | self.bits[i], pending, used, prefix), time
            elif self._model_type is not AppendListModel:
                for time, pending, used in self._take_choices(config, result[0], start):
                    yield self._advance(step, done | self.bits[i], pending, used, prefix), time
            elif i == self.returns[step] and result[: len(prefix)] == prefix:
                for time, pending, used in self._take_choices(config, result[len(prefix)], now):
                    yield (
                        LazyInsertConfig(step, done, pending, used, result[: len(prefix) + 1]),
                        time,
                    )

    def cost(self, config: LazyInsertConfig, rank: int) -> tuple[int, ...]:
        """Return a sort key for the search state `config`; lower keys are explored first.

        The criteria, in order, are: fewer indeterminate operations assumed to have happened; an
        earlier event number `rank`; and more progress through the history. For a stack, the last
        tie-breaker prefers wider time ranges for the pushes that are not linearized yet.
        """
        completed = _count_ended(config.pending, FOREVER)
        indeterminate = self._indeterminate_put_counts[self._puts_called[config.step]] - (
            len(config.pending) - completed
        )
        slack = (
            sum(other.end - other.call for other in config.pending[:completed])
            if self._model_type is StackModel
            else 0
        )
        return config.takes_used + indeterminate, rank, -config.step, -slack

    def _take_choices(
        self, config: LazyInsertConfig, value: Hashable, rank: int
    ) -> Iterator[_TakeResult]:
        """Yield the ways to remove `value` from the collection in search state `config`.

        The value may have been inserted several times, and each candidate insertion gives one
        result. A result has the event number of the removal (at least `rank`), the insertions that
        remain, and the number of indeterminate removals used so far.

        The insertion that ends first is preferred. Another is tried only if it was called earlier,
        which may allow an earlier or cheaper removal. A stack prefers the newer of two finished
        pushes, and tries the older push only if it ran entirely during the newer one.
        """
        if self._model_type is StackModel:
            puts = [put for put in config.pending if put.value == value]
            latest = -1
            indeterminate = [put for put in puts if put.end == FOREVER]
            for put in [*reversed(puts[: len(puts) - len(indeterminate)]), *indeterminate[:1]]:
                if put.end > rank or put.call > latest:
                    yield from self._take(config, put, max(rank, put.call))
                    latest = put.call if put.end < rank else latest
            return
        earliest = FOREVER
        best = (FOREVER, 0)
        for put in config.pending:
            if put.call < earliest and put.value == value:
                earliest = put.call
                for time, pending, used in self._take(config, put, max(rank, put.call)):
                    if (time, used) < best:
                        best = time, used
                        yield time, pending, used
                if best == (rank, config.takes_used):
                    return

    def _take(
        self, config: LazyInsertConfig, put: PendingPut | None, rank: int
    ) -> Iterator[_TakeResult]:
        """Try to remove one element from the collection in the search state `config`.

        `put` is the insertion that added the element. None means that the response found no
        element. The removal takes effect at event number `rank` or later.

        Yields nothing if the removal is impossible. Otherwise, yields one tuple: the event number
        of the removal, the insertions that remain, and the number of indeterminate removals used so
        far.
        """
        while rank < self.return_rank(config.step):
            remaining = self._remaining_puts(config.pending, put, rank)
            used = config.takes_used + len(config.pending) - len(remaining)
            if put is not None:  # This removal accounts for one of the elements that are gone.
                used -= 1
            if used > len(self._indeterminate_take_calls):
                return
            if used == config.takes_used or self._indeterminate_take_calls[used - 1] <= rank:
                yield rank, remaining, used
                return
            rank = self._indeterminate_take_calls[used - 1]

    def _remaining_puts(
        self, pending: tuple[PendingPut, ...], put: PendingPut | None, rank: int
    ) -> tuple[PendingPut, ...]:
        """Return the insertions that stay in `pending` after a removal at event `rank`.

        `pending` lists the insertions whose elements have not been removed yet. `put` is the
        insertion whose element is now removed, or None if the removal found the collection empty.
        Elements that would have blocked this outcome are dropped too, because they must have been
        removed earlier.
        """
        if put is None:
            return pending[_count_ended(pending, rank) :]
        index = bisect_left(pending, put)
        others = pending[:index] + pending[index + 1 :]
        if self._model_type is PriorityQueueModel:
            return tuple(
                [other for other in others if other.end > rank or other.priority >= put.priority]
            )
        if self._model_type is not StackModel:
            return others[_count_ended(others, put.call) :]
        low = _count_ended(others, min(put.end, rank))
        high = _count_ended(others, rank)
        below = [replace(other, end=put.end) for other in others[low:high] if other.call < put.end]
        return others[:low] + tuple(sorted(below)) + others[high:]

    def _advance(
        self,
        step: int,
        done: int,
        pending: tuple[PendingPut, ...],
        used: int,
        prefix: tuple[Hashable, ...],
    ) -> LazyInsertConfig:
        """Build the next search state, positioned at the first return not yet linearized.

        Args:
            step: The index of the return at which to start looking.
            done: The bit mask of the linearized operations that are still in progress.
            pending: The insertions that are not linearized yet. Insertions that were called between
                the `step`-th return and the new position are added.
            used: The number of indeterminate removals used so far.
            prefix: For a list, the elements placed so far.
        """
        start_step = step
        last = len(self.returns)
        while step < last and done & (bit := self.bits[self.returns[step]]):
            done &= ~bit
            step += 1
        if new := self._puts[self._puts_called[start_step] : self._puts_called[step]]:
            pending = tuple(sorted((*pending, *new)))
        return LazyInsertConfig(step, done, pending, used, prefix)


def lazy_insert_search(scan: LazyInsertScan, progress: SearchProgress) -> ResumableSearch:
    """Search for a linearization of a queue, stack or list, ordering insertions only on demand.

    Periodically yields its memory use. Returns None if a linearization exists, and otherwise the
    event number of the first return that none gets past. A search state is only revisited if it is
    reached at an earlier time.
    """
    levels: list[list[Any]] = [[(-1, scan.initial_config())]]  # heaps of (*sort key, time, config)
    seen: dict[LazyInsertConfig, int] = {}
    similar_counts: Counter[Hashable] = Counter()
    deepest = work = stored = 0
    for heap, next_heap in _sweep_levels(levels):
        *_, now, config = heappop(heap)
        if config.step == len(scan.returns):
            return None
        deepest = max(deepest, config.step)
        progress.record_reached(scan, config.step)
        progress.record_explored(scan, config.step, len(heap))
        size = 1 + (len(config.pending) + len(config.list_prefix)) // 32
        for successor, t in scan.successors(config, now):
            work += size
            if t < seen.get(successor, FOREVER):
                seen[successor] = t
                similarity_key = (
                    successor.step,
                    successor.done,
                    successor.takes_used,
                    successor.pending[-SIMILARITY_SUFFIX_LENGTH:],
                )
                similar_counts[similarity_key] += 1
                stored += size
                heappush(
                    next_heap,
                    (
                        similar_counts[similarity_key],
                        *scan.cost(successor, t),
                        stored,
                        t,
                        successor,
                    ),
                )
        work += 1
        if work >= CONFIGS_PER_SLICE:
            work = 0
            yield stored
    return scan.return_rank(deepest)


def _sweep_levels(levels: list[list[Any]]) -> Iterator[tuple[list[Any], list[Any]]]:
    """Yield the priority queues from which a search should take its next states.

    `levels[n]` is the heap of search states at depth n. Each item is a pair: the heap to pop a
    state from, and the heap of the next depth, for that state's successors. Iteration ends when all
    heaps are empty.

    The search makes repeated sweeps toward the deepest level, and takes one state per level. A
    sweep normally starts at the last level. Every second sweep starts two levels from the end,
    every fourth sweep four levels, and so on. This revises an early wrong choice much sooner than
    plain backtracking would.
    """
    for sweep in count(1):
        while levels and not levels[-1]:
            levels.pop()
        if not levels:
            return
        depth = max(0, len(levels) - (sweep & -sweep))
        while depth < len(levels):
            if levels[depth]:
                if depth + 1 == len(levels):
                    levels.append([])
                yield levels[depth], levels[depth + 1]
            depth += 1


def _count_ended(pending: Sequence[PendingPut], t: int) -> int:
    """Count the insertions in `pending` that must have taken effect before event number `t`."""
    return bisect_left(pending, t, key=attrgetter("end"))


def _result_elements(op: Operation) -> tuple[Hashable, ...]:
    """Return the elements that a dequeue, pop or list read returned, as hashable keys."""
    if op.result is None:
        return ()
    if op.f != "read":
        return (value_key(op.result),)
    return tuple(map(value_key, op.result)) if type(op.result) is tuple else (UNKNOWN,)
