"""Just-in-time linearization (Lowe 2017), which finds the shortest non-linearizable prefix fast.

The search advances from return to return, and keeps the *frontier*: all configurations that the
history so far allows. At the return of operation x, it extends each configuration that lacks x with
open operations until x is linearized. An empty frontier means that the history up to that return is
not linearizable. Stopping at x loses nothing: cut any linearization just after x, and the search
finds the part before the cut.

Five rules keep the frontier small. A *blind* write is legal in every state, and always leads to the
same state. A write is *visible* if it is linearized explicitly. A *completion* extends a
configuration to a full linearization.

R1, eager observers. An observer (an operation that never changes the state) is linearized as soon
as the state allows it. In any completion that has it later, move it to now: it is legal here, and
the other operations see the same states.

R2, symmetry. Among the open, unlinearized operations of one class, only the one that returns first
is a candidate (ties are broken by event order). In any completion that takes another one first,
swap the two. The one that returns first is placed no later than its return, when the other is still
open. If the first is absorbed there (R3), so is the other after the swap, because it is open when
the first is linearized.

R3, absorption. When a blind write is linearized, every other open blind write can later be assumed
to have happened just before it, unobserved: it was open then, and is overwritten immediately. Such
a write becomes *settled*, which means that it may return without changing the state. It can also
still become visible, so both configurations are kept. A blind write that is not settled must become
visible. Indeterminate writes are always settled, because they may never have happened.

R4, usefulness. While searching for x, another blind write is only linearized if it newly satisfies
an open observer or enables an open update. Take a shortest completion that starts with a blind
write u that does neither. Since u is not x, the search continues, and the next operation can only
be another blind write. That write absorbs u (R3), so omitting u gives a shorter completion.

R5, dominance. Take two configurations with the same state and the same finished updates. The first
dominates the second if its satisfied observers and settled writes are a superset of the second's,
and its used writes and indeterminate updates are a subset. Any completion of the second then works
for the first: skip the observers that are already satisfied, and let a write that only the second
has used return as settled. This completion is no longer, so pruning is also sound within a step,
where R4 argues by shortest completions.
"""

from __future__ import annotations

from collections.abc import Iterable, Iterator
from heapq import heapify, heappop, heappush

from weaklink.checker.linearizability.decide.search.common import (
    CONFIGS_PER_SLICE,
    EventScan,
    ResumableSearch,
    SearchProgress,
    StepView,
)
from weaklink.checker.linearizability.decide.search.state_table import ILLEGAL
from weaklink.checker.models.base import BLIND, OBSERVER

STEPS_PER_SLICE = 512  # steps between two yields

# Maps (state, finished updates) to a list of (good, used). `good` has the bits of satisfied
# observers and settled writes (more is better). `used` has the bits of visible writes and
# linearized indeterminate updates (fewer is better).
Frontier = dict[tuple[int, int], list[tuple[int, int]]]


def frontier_search(scan: EventScan, progress: SearchProgress) -> ResumableSearch:
    """Check linearizability by keeping every valid order of the operations so far.

    The search visits the operations' returns in time order. As a generator, it periodically yields
    the number of orders that it stores.

    Returns None if the history is linearizable. Otherwise, returns the event number of the first
    return at which no valid order remains.
    """
    frontier: Frontier = {(0, 0): [(0, 0)]}
    for k in range(len(scan.returns)):
        view = scan.view(k)
        if view.new_observers:
            frontier = _satisfy_observers(scan, frontier, view.new_observers)
        ready, todo = _split_frontier(view, scan.table.kinds[view.op_class], frontier)
        if todo:
            yield from _search_step(scan, k, todo, ready, progress)
        frontier = _retire_bit(ready, view.bit)
        if not frontier:
            return scan.return_rank(k)
        progress.record_reached(scan, k + 1)
        if k % STEPS_PER_SLICE == STEPS_PER_SLICE - 1:
            yield sum(map(len, frontier.values()))
    return None


def _satisfy_observers(
    scan: EventScan, frontier: Frontier, new_observers: Iterable[tuple[int, int]]
) -> Frontier:
    """Mark newly called reads as done in each partial linearization whose state they match.

    `new_observers` has the `(bit, operation class)` of each read. Returns the updated frontier.
    """
    step = scan.table.next
    observed: Frontier = {}
    for (state, done), pairs in frontier.items():
        satisfied = 0
        for bit, c in new_observers:
            if step(state, c) == state:
                satisfied |= bit
        observed[state, done] = (
            [(good | satisfied, used) for good, used in pairs] if satisfied else pairs
        )
    return observed


def _split_frontier(
    view: StepView, kind: int, frontier: Frontier
) -> tuple[Frontier, list[tuple[int, int, int, int]]]:
    """Split partial linearizations by whether they include the next operation to return.

    `view` identifies that operation. `kind` says whether the operation is read-only (OBSERVER), an
    unconditional write (BLIND) or another UPDATE.

    Returns:
        A pair `(ready, todo)`. `ready` has the partial linearizations that include the operation.
            `todo` has those that must still be extended, as `(state, done, good, used)` tuples (see
            `Frontier`). If the operation is a write that may have been overwritten unobserved, the
            partial linearization goes into both.
    """
    bit = view.bit
    ready: Frontier = {}
    todo = []
    for key, pairs in frontier.items():
        _, done = key
        for good, used in pairs:
            if kind == OBSERVER:
                mask = good
            else:
                mask = used if kind == BLIND else done
            if mask & bit:
                _insert_config(ready, key, good, used)
                continue
            if good & bit:
                _insert_config(ready, key, good, used)
            todo.append((*key, good, used))
    return ready, todo


def _retire_bit(frontier: Frontier, bit: int) -> Frontier:
    """Return a copy of `frontier` with `bit` cleared in every bit mask.

    `frontier` holds partial linearizations, whose masks have one bit per operation in progress.
    When an operation returns, its bit is cleared so that a later operation can use it.
    """
    keep = ~bit
    retired: Frontier = {}
    for (state, done), pairs in frontier.items():
        key = (state, done & keep)
        for good, used in pairs:
            _insert_config(retired, key, good & keep, used & keep)
    return retired


def _insert_config(frontier: Frontier, key: tuple[int, int], good: int, used: int) -> bool:
    """Add a partial linearization to `frontier` unless another makes it redundant.

    Entries with the same `key` that the new one makes redundant are removed.

    Args:
        frontier: The partial linearizations found so far.
        key: The model state ID, and the bit mask of finished updates.
        good: The bit mask of operations that need no further step. More is better.
        used: The bit mask of writes that have been used up. Fewer is better.

    Returns:
        Whether it was added.
    """
    pairs = frontier.get(key)
    if pairs is None:
        frontier[key] = [(good, used)]
        return True
    for other_good, other_used in pairs:
        if good | other_good == other_good and used | other_used == used:
            return False
    pairs[:] = [
        (other_good, other_used)
        for other_good, other_used in pairs
        if not (good | other_good == good and used | other_used == other_used)
    ]
    pairs.append((good, used))
    return True


def _search_step(
    scan: EventScan,
    k: int,
    todo: list[tuple[int, int, int, int]],
    ready: Frontier,
    progress: SearchProgress,
) -> Iterator[int]:
    """Extend partial linearizations until they include the `k`-th operation to return.

    A best-first search starts from the partial linearizations in `todo`, and adds the extended ones
    to `ready`. The generator periodically yields the number of partial linearizations that it
    stores.
    """
    moves = _StepMoves(scan, scan.view(k))
    queued: Frontier = {}
    heap = []
    for state, done, good, used in todo:
        if _insert_config(queued, (state, done), good, used):
            heap.append((moves.priority(good, used), state, done, good, used))
    heapify(heap)
    work = explored = 0
    while heap:
        _, state, done, good, used = heappop(heap)
        if (good, used) not in queued[state, done]:
            continue  # dominated since it was queued
        for after, done2, good2, used2, is_goal in moves.successors(state, done, good, used):
            work += len(queued.get((after, done2), ())) >> 4  # Long lists make insertion slow.
            if is_goal:
                _insert_config(ready, (after, done2), good2, used2)
            elif _insert_config(queued, (after, done2), good2, used2):
                heappush(heap, (moves.priority(good2, used2), after, done2, good2, used2))
        explored += 1
        work += 1
        if work >= CONFIGS_PER_SLICE:
            work = 0
            progress.record_explored(scan, k, explored)
            yield len(todo) + sum(map(len, queued.values()))
    progress.record_explored(scan, k, explored)


class _StepMoves:
    """The operations that can be linearized at one step, and what each satisfies or enables."""

    def __init__(self, scan: EventScan, view: StepView) -> None:
        """Prepare the moves that the search may make until the next operation returns.

        A move linearizes one operation that is in progress. `view` lists those operations, and
        `scan` supplies the model's state transitions.

        An unconditional write is a candidate only if it is identical to the returning operation, or
        if it makes a read or a conditional update legal.
        """
        table = scan.table
        self._next_state = table.next
        self._view = view
        self._kind = table.kinds[view.op_class]
        self._observers = 0
        for bit, _ in view.observers:
            self._observers |= bit
        self._satisfied: dict[int, int] = {}
        self._indeterminate_mask = ~((1 << scan.max_open) - 1)
        self._writes = []
        for group in view.blind_writes:
            after = table.target_states[group.op_class]
            satisfies = self._satisfied_observers(after)
            enables = self._enabled_updates(after)
            is_goal = group.op_class == view.op_class
            if satisfies or enables or is_goal:
                self._writes.append((group.bits, after, satisfies, enables, is_goal))

    def priority(self, good: int, used: int) -> int:
        """Return a heap key for a partial linearization; lower keys are explored first.

        `good` is a bit mask that includes the reads that are already linearized, and more such
        reads give a lower key. `used` is a bit mask of the linearized writes. As a tie-breaker,
        fewer writes give a lower key.
        """
        return used.bit_count() - ((good & self._observers).bit_count() << 20)

    def _satisfied_observers(self, state: int) -> int:
        """Return the bit mask of the in-progress read-only operations that are legal in `state`."""
        satisfied = self._satisfied.get(state)
        if satisfied is None:
            satisfied = 0
            for bit, c in self._view.observers:
                if self._next_state(state, c) == state:
                    satisfied |= bit
            self._satisfied[state] = satisfied
        return satisfied

    def _enabled_updates(self, state: int) -> int:
        """Return the bit mask of the in-progress conditional updates that are legal in `state`."""
        enabled = 0
        for group in self._view.updates:
            if self._next_state(state, group.op_class) != ILLEGAL:
                for bit in group.bits:
                    enabled |= bit
        return enabled

    def successors(
        self, state: int, done: int, good: int, used: int
    ) -> list[tuple[int, int, int, int, bool]]:
        """Return the ways to extend a partial linearization by one in-progress operation.

        Args:
            state: The ID of the model state after the partial linearization.
            done: The bit mask of the conditional updates that are linearized.
            good: The bit mask of the reads that are linearized, and of the writes that may have
                been overwritten unobserved.
            used: The bit mask of the unconditional writes and indeterminate updates that are
                linearized.

        Returns:
            A tuple `(state, done, good, used, is_final)` for each extension. `is_final` says
                whether the extension includes the operation that returns next.
        """
        view = self._view
        bit = self._view.bit
        seeks_observer = self._kind == OBSERVER
        moves = []
        for bits, after, satisfies, enables, is_goal in self._writes:
            chosen = _first_free_bit(bits, used)
            if not chosen:
                continue
            is_target = is_goal and chosen == bit
            if not (is_target or satisfies & ~good or enables & ~(done | used)):
                continue
            new_good = good | satisfies | view.blind_mask
            is_final = is_target or (seeks_observer and bool(new_good & bit))
            moves.append((after, done, new_good, used | chosen, is_final))
        for group in view.updates:
            chosen = _first_free_bit(group.bits, done | used)
            after = self._next_state(state, group.op_class) if chosen else ILLEGAL
            if after == ILLEGAL:
                continue
            new_good = good | self._satisfied_observers(after)
            is_final = chosen == bit or (seeks_observer and bool(new_good & bit))
            if chosen & self._indeterminate_mask:
                moves.append((after, done, new_good, used | chosen, is_final))
            else:
                moves.append((after, done | chosen, new_good, used, is_final))
        return moves


def _first_free_bit(bits: tuple[int, ...], taken: int) -> int:
    """Return the first of `bits` that is not set in `taken`, or 0."""
    for bit in bits:
        if not bit & taken:
            return bit
    return 0
