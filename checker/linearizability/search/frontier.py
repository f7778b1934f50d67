"""The just-in-time search (Lowe 2017): finds a contradiction fast, and its shortest prefix.

It goes from return to return and keeps the *frontier*: every configuration that the history so far
allows. At the return of x it searches, from each configuration that lacks x, over the open tasks
until x is linearized. An empty frontier means that the history up to that return is not
linearizable. Proof that stopping at x loses nothing: in any linearization, cut the order just after
x; the part before the cut is what the search finds.

Five rules keep the frontier small. A *blind* write is one that is legal in every state and leads
always to the same one; a write is *visible* if it is linearized explicitly.

R1 Eager observers. A task that never changes the state where it is legal is linearized as soon as
   the state allows it. In any completion in which it comes later, move it forward to now: it is
   legal, and the others see the same states.
R2 Same-task symmetry. Of the open, unlinearized tasks of one class only the one that returns first
   is a candidate (equal times: by the order of events). In any completion that takes another of
   them first, swap the two: the one that returns first has a place no later than its return, where
   the other is still open. If the first is absorbed there (R3), so is the other after the swap,
   since it is open when the first is linearized.
R3 Absorption. When a blind write is linearized, every other open blind write may later be taken to
   have happened just before it, seen by nobody: then it was open, and its state is overwritten at
   once. It becomes *settled*: at its return the state may stay as it is. It may also still be made
   visible, so both configurations are kept. A blind write that is not settled must be visible.
   Unknown writes are settled always: they may never have happened.
R4 Usefulness. Within a search towards x, a blind write other than x is taken only if it newly
   satisfies an open observer or enables an open update. Take a shortest completion whose next task
   is another blind write u. After u nothing that is not blind is legal and new, so the next task is
   a blind write again (u is not x, so the search goes on). Leave u out: the next one absorbs it
   (R3). That completion is shorter.
R5 Dominance. For two configurations with the same state and the same finished updates, the first
   makes the second superfluous if it has satisfied all observers and settled all writes that the
   second has, and has used up only writes and unknown updates that the second has used up too. Any
   completion of the second is one of the first: skip the observers that are satisfied; a write used
   only by the second is settled in the first, so let its return pass. It is no longer than the
   second's, so pruning inside a search, where R4 argues by shortest completions, is sound also.
"""

from __future__ import annotations

from collections.abc import Iterable, Iterator
from heapq import heapify, heappop, heappush

from weaklink.checker.linearizability.search.common import (
    CONFIGS_PER_SLICE,
    EventScan,
    ResumableSearch,
    SearchProgress,
    StepView,
)
from weaklink.checker.linearizability.search.state_table import ILLEGAL
from weaklink.checker.models.base import BLIND, OBSERVER

STEPS_PER_SLICE = 512  # between two times that a search can be stopped

# A configuration is (state, finished updates) -> (good, used): `good` has the bits of satisfied
# observers and of settled writes (more is better), `used` those of visible writes and unknown
# updates (fewer is better).
Frontier = dict[tuple[int, int], list[tuple[int, int]]]


def frontier_search(scan: EventScan, progress: SearchProgress) -> ResumableSearch:
    """Search for a contradiction, from return to return."""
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
    """The frontier after observers have been called: those that the state allows are satisfied."""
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
    """The configurations that may let the task return as they are, and those to search from; one
    in which a settled write is not visible is both."""
    bit = view.bit
    ready: Frontier = {}
    todo = []
    for key, pairs in frontier.items():
        for good, used in pairs:
            mask = good if kind == OBSERVER else used if kind == BLIND else key[1]
            if mask & bit:
                _insert_config(ready, key, good, used)
                continue
            if good & bit:
                _insert_config(ready, key, good, used)
            todo.append((*key, good, used))
    return ready, todo


def _retire_bit(frontier: Frontier, bit: int) -> Frontier:
    """The frontier after the task has returned: its bit is free for another."""
    keep = ~bit
    retired: Frontier = {}
    for (state, done), pairs in frontier.items():
        key = (state, done & keep)
        for good, used in pairs:
            _insert_config(retired, key, good & keep, used & keep)
    return retired


def _insert_config(frontier: Frontier, key: tuple[int, int], good: int, used: int) -> bool:
    """Add a configuration unless another makes it superfluous (R5); false where one does."""
    pairs = frontier.get(key)
    if pairs is None:
        frontier[key] = [(good, used)]
        return True
    for g, u in pairs:
        if good | g == g and used | u == used:
            return False
    pairs[:] = [(g, u) for g, u in pairs if not (good | g == good and used | u == u)]
    pairs.append((good, used))
    return True


def _search_step(
    scan: EventScan,
    k: int,
    todo: list[tuple[int, int, int, int]],
    ready: Frontier,
    progress: SearchProgress,
) -> Iterator[int]:
    """Search from all configurations of `todo` together, best first, until the task of step k is
    linearized; what is found goes to `ready`."""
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
            continue  # something better has come since
        for after, done2, good2, used2, is_goal in moves.successors(state, done, good, used):
            work += len(queued.get((after, done2), ())) >> 4  # long fronts make this slow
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
    """The tasks that a search at one step may linearize, and what each is good for."""

    def __init__(self, scan: EventScan, view: StepView) -> None:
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
            satisfies, enables = self._satisfied_observers(after), self._enabled_updates(after)
            is_goal = group.op_class == view.op_class
            if satisfies or enables or is_goal:
                self._writes.append((group.bits, after, satisfies, enables, is_goal))

    def priority(self, good: int, used: int) -> int:
        """Small is to be looked at first: many observers satisfied, few tasks used."""
        return used.bit_count() - ((good & self._observers).bit_count() << 20)

    def _satisfied_observers(self, state: int) -> int:
        """The open observers that this state satisfies."""
        satisfied = self._satisfied.get(state)
        if satisfied is None:
            satisfied = 0
            for bit, c in self._view.observers:
                if self._next_state(state, c) == state:
                    satisfied |= bit
            self._satisfied[state] = satisfied
        return satisfied

    def _enabled_updates(self, state: int) -> int:
        """The open updates that this state allows."""
        enabled = 0
        for group in self._view.updates:
            if self._next_state(state, group.op_class) != ILLEGAL:
                for bit in group.bits:
                    enabled |= bit
        return enabled

    def successors(
        self, state: int, done: int, good: int, used: int
    ) -> list[tuple[int, int, int, int, bool]]:
        """The configurations one task further, each with whether the search ends there."""
        view, bit = self._view, self._view.bit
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
    """The first bit that is not taken, or 0."""
    for bit in bits:
        if not bit & taken:
            return bit
    return 0
