"""Do a few operations contradict one another, whatever all others did while they were open?

Some operations are *kept*: each takes effect once, in its time, and gives its answer. Every other
update may happen at any time while it was open, any number of times, or never; other observers do
not count. An order of a history is one of these orders, too, so what has none here has none there.

That makes it quick to decide. The time of an order's end is the latest call in it, and an operation
may come next if it returned after that. With the same operations done and the same state, an
earlier time leaves more to choose from: so only the earliest matters, and there are no more
configurations than states times sets of kept operations.

An order that is found may be one of the history, or be refuted by an operation that is not kept:
one that was done twice, or that has no place in the order. That one is worth keeping.
"""

from __future__ import annotations

from bisect import bisect_right
from collections import Counter
from collections.abc import Callable, Sequence
from heapq import heappop, heappush
from itertools import accumulate, count, pairwise

from weaklink.checker.linearizability.encode.operations import FOREVER, Operation, classify_ops
from weaklink.checker.linearizability.explain.counterexample import (
    Counterexample,
    LinearizationPath,
)
from weaklink.checker.linearizability.explain.string_abstraction import (
    AbstractStringModel,
    abstract_model,
)
from weaklink.checker.linearizability.search.state_table import TransitionCache
from weaklink.checker.models.base import Model

MAX_CONFIGURATIONS = 4_000  # configurations looked at


class RelaxedSearchLimitError(Exception):
    """There were too many configurations, or an update that leads to many states."""


class RelaxedSearch:
    """Orders of kept tasks after a cut, whose other updates are free to come. States are known by
    their numbers."""

    def __init__(
        self, model: Model, cut: Counterexample, is_observer: Callable[[Operation], bool]
    ) -> None:
        self._model, self.cut, self._is_observer = abstract_model(model, cut.ops), cut, is_observer
        self._updates = sorted((op for op in cut.ops if not is_observer(op)), key=_call_rank)
        op_classes, class_ids = classify_ops(cut.ops)
        self._class_by_id = dict(zip((op.op_id for op in cut.ops), class_ids, strict=True))
        self._table = TransitionCache(self._model, op_classes)
        self.visited = 0  # configurations looked at so far

    def is_nonlinearizable(self, kept: Sequence[Operation]) -> bool:
        """Whether the kept tasks are known to contradict one another."""
        try:
            return self.find_order(kept) is None
        except RelaxedSearchLimitError:
            return False

    def find_order(self, kept: Sequence[Operation]) -> LinearizationPath | None:
        """An order of the kept tasks among others, or None: they contradict one another. Raises
        Unsure where that takes too long."""
        kept, free_updates = sorted(kept, key=_call_rank), self._group_free_updates(kept)
        required_mask = sum(op.is_certain << i for i, op in enumerate(kept))
        # if each update leads to one state
        max_states = len(self.cut.start_states) + len(free_updates) + len(kept)
        if isinstance(self._model, AbstractStringModel):
            max_states = MAX_CONFIGURATIONS  # texts that are looked for, and their beginnings
        earliest: dict[tuple[int, int], int] = {}
        # the earliest first, then the furthest
        heap: list[tuple[int, int, int, LinearizationPath]] = []
        tiebreak, max_visited = count(), self.visited + MAX_CONFIGURATIONS

        def push(nodes: list[LinearizationPath]) -> None:
            for node in nodes:
                if earliest.get((node.done_mask, node.state), FOREVER) > node.earliest_rank:
                    earliest[node.done_mask, node.state] = node.earliest_rank
                    heappush(
                        heap,
                        (node.earliest_rank, -node.done_mask.bit_count(), next(tiebreak), node),
                    )

        push(
            [
                LinearizationPath(
                    self._table.intern_state(start), earliest_rank=self.cut.start_rank
                )
                for start in self.cut.start_states
            ]
        )
        while heap:
            node = heappop(heap)[-1]
            if earliest[node.done_mask, node.state] < node.earliest_rank:
                continue
            if node.done_mask & required_mask == required_mask:
                return node
            self.visited += 1
            if self.visited > max_visited or len(self._table.states) > max_states:
                raise RelaxedSearchLimitError
            push(self._successors(node, kept, free_updates))
        return None

    def _group_free_updates(self, kept: Sequence[Operation]) -> list[list[Operation]]:
        """The updates that are not kept, by class. One that is only open while an earlier one of
        its class is open is left out, so both calls and returns are in order."""
        kept_ids = {op.op_id for op in kept}
        others: dict[int, list[Operation]] = {}
        for op in (op for op in self._updates if op.op_id not in kept_ids):
            same_class = others.setdefault(self._class_by_id[op.op_id], [])
            if not same_class or same_class[-1].ret < op.ret:
                same_class.append(op)
        return list(others.values())

    def _successors(
        self,
        node: LinearizationPath,
        kept: Sequence[Operation],
        free_updates: Sequence[list[Operation]],
    ) -> list[LinearizationPath]:
        """The orders that are one task longer."""
        time, deadline = node.earliest_rank, FOREVER  # until a kept task that is not done returns
        ready, pending_mask = [], ~node.done_mask
        while (i := (pending_mask & -pending_mask).bit_length() - 1) < len(kept) and kept[
            i
        ].call < deadline:
            ready.append((1 << i, kept[i]))
            deadline, pending_mask = min(deadline, kept[i].ret), pending_mask & (pending_mask - 1)
        if time >= deadline:
            return []
        nodes = []
        for bit, op in ready:
            if (next_state := self._step(node.state, op)) >= 0:
                nodes.append(
                    LinearizationPath(
                        next_state, node.done_mask | bit, op, node, max(time, op.call)
                    )
                )
                if op.call <= time and self._is_observer(op):
                    return nodes[-1:]  # it may as well look now as later
        for same_class in free_updates:
            if (next_state := self._step(node.state, same_class[0])) in (-1, node.state):
                continue
            called = bisect_right(same_class, time, key=_call_rank)
            first = called - (called > 0 and same_class[called - 1].ret > time)  # open now, or next
            if first < len(same_class) and (op := same_class[first]).call < deadline:
                nodes.append(
                    LinearizationPath(next_state, node.done_mask, op, node, max(time, op.call))
                )
        return nodes

    def find_refuting_ops(
        self, order: LinearizationPath, kept: Sequence[Operation]
    ) -> list[Operation]:
        """The other tasks after the cut that refute an order: done twice, or without a place."""
        nodes, kept_ids = order.prefixes(), {op.op_id for op in kept}
        use_counts = Counter(node.op.op_id for node in nodes)
        # for each place, until when all that comes later is still open
        deadlines = [*accumulate((node.op.ret for node in nodes[:0:-1]), min, initial=FOREVER)][
            ::-1
        ]

        def can_insert(op: Operation) -> bool:
            return any(
                max(node.earliest_rank, op.call) < min(deadlines[i], op.ret)
                and self._can_continue(self._step(node.state, op), nodes[i:])
                for i, node in enumerate(nodes)
            )

        others = (
            op for op in self.cut.ops if op.op_id not in kept_ids and self.cut.starts_before(op)
        )
        return [
            op
            for op in others
            if use_counts[op.op_id] > 1
            or (op.is_certain and not (use_counts[op.op_id] or can_insert(op)))
        ]

    def _can_continue(self, state: int, nodes: Sequence[LinearizationPath]) -> bool:
        """Whether an order goes on from another state than that of its first step."""
        for previous, node in pairwise(nodes):
            if state in (-1, previous.state):
                break
            state = self._step(state, node.op)
        return state >= 0

    def _step(self, state: int, op: Operation) -> int:
        """The state after a task, or -1."""
        return self._table.next(state, self._class_by_id[op.op_id])


def _call_rank(op: Operation) -> int:
    return op.call
