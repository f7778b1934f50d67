"""A fast search that tests whether a few operations conflict regardless of all others.

Some operations are *kept*: each takes effect once, between its call and its return, with its
recorded result. Every other update is *free*: it may take effect any number of times while it is
pending, or never. Other observers are ignored. Any linearization of the history is also a relaxed
one, so if no relaxed linearization exists, the history is not linearizable.

The relaxation makes the search fast. The time of a partial linearization is the latest call in it,
and an operation may come next if it returns after that time. For the same linearized operations and
state, an earlier time leaves more choices, so only the earliest matters. The number of
configurations is thus at most the number of states times the number of subsets of kept operations.

A relaxed linearization may be a real one, or it may be refuted by an operation that is not kept:
one that it uses twice, or one that fits nowhere in it. That operation is a good one to keep next.
"""

from __future__ import annotations

from bisect import bisect_right
from collections import Counter
from collections.abc import Callable, Sequence
from heapq import heappop, heappush
from itertools import accumulate, count, pairwise

from weaklink.checker.linearizability.decide.search.state_table import TransitionCache
from weaklink.checker.linearizability.encode.operations import FOREVER, Operation, classify_ops
from weaklink.checker.linearizability.prove.counterexample import Counterexample, LinearizationPath
from weaklink.checker.linearizability.prove.subset.string_abstraction import (
    AbstractStringModel,
    abstract_model,
)
from weaklink.checker.models.base import BLIND, Model

MAX_CONFIGURATIONS = 4_000  # Per call of `find_order`.


class RelaxedSearchLimitError(Exception):
    """The relaxed search reached too many configurations or states."""


class RelaxedSearch:
    """Searches for linearizations of kept operations after a cut, with all other updates free.

    If `relevant_ops` is given, only its updates are free. States are represented by their IDs in a
    TransitionCache.
    """

    def __init__(
        self,
        model: Model,
        cut: Counterexample,
        is_observer: Callable[[Operation], bool],
        relevant_ops: Sequence[Operation] | None = None,
    ) -> None:
        self._model = abstract_model(model, cut.ops)
        self.cut = cut
        self._is_observer = is_observer
        free_ops = cut.ops if relevant_ops is None else relevant_ops
        self._updates = sorted((op for op in free_ops if not is_observer(op)), key=_call_rank)
        op_classes, class_ids = classify_ops(cut.ops)
        self._class_by_id = dict(zip((op.op_id for op in cut.ops), class_ids, strict=True))
        self._table = TransitionCache(self._model, op_classes)
        self.visited = 0  # Configurations visited so far.
        self.step_count = 0  # Transitions looked up so far.

    def is_nonlinearizable(self, kept: Sequence[Operation]) -> bool:
        """Return whether the operations in `kept` certainly have no linearization.

        `kept` is a subset of the history. The search may insert any of the history's other updates
        to explain the results. Returns False if the search reaches its work limit.
        """
        try:
            return self.find_order(kept) is None
        except RelaxedSearchLimitError:
            return False

    def find_order(self, kept: Sequence[Operation]) -> LinearizationPath | None:
        """Return a legal order of the operations in `kept`, or None if there is none.

        `kept` is a subset of the history. The history's other updates may be inserted to explain
        the results. Each of them may take effect any number of times between its call and its
        return.

        Raises:
            RelaxedSearchLimitError: If there are too many configurations or states.
        """
        free_updates = self._group_free_updates(kept)
        kept = sorted(kept, key=_call_rank)
        required_mask = sum(1 << i for i, op in enumerate(kept) if op.is_certain)
        indeterminate_bits = [1 << i for i, op in enumerate(kept) if not op.is_certain]
        # This bound holds if each update leads to a single state.
        max_states = len(self.cut.start_states) + len(free_updates) + len(kept)
        if isinstance(self._model, AbstractStringModel):
            max_states = MAX_CONFIGURATIONS  # The states are all prefixes of observed strings.
        conditional_updates = [group for group in free_updates if not self._is_blind(group[0])]
        expanded_masks: set[int] = set()
        earliest: dict[tuple[int, int], int] = {}
        # Ordered by earliest time, then by the most kept operations linearized.
        heap: list[tuple[int, int, int, LinearizationPath]] = []
        tiebreak = count()
        max_visited = self.visited + MAX_CONFIGURATIONS

        def is_dominated(node: LinearizationPath) -> bool:
            """Return whether the state is reached earlier, or with an indeterminate op to spare."""
            mask = node.done_mask
            state = node.state
            time = node.earliest_rank
            return earliest[mask, state] < time or any(
                earliest.get((mask ^ bit, state), FOREVER) <= time
                for bit in indeterminate_bits
                if mask & bit
            )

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
            if is_dominated(node):
                continue
            if node.done_mask & required_mask == required_mask:
                return node
            self.visited += 1
            if self.visited > max_visited or len(self._table.states) > max_states:
                raise RelaxedSearchLimitError
            successors = self._successors(
                node,
                kept,
                conditional_updates if node.done_mask in expanded_masks else free_updates,
            )
            # A blind update has the same effect in every state, so it is tried only once for each
            # set of kept operations, at the earliest time.
            if any(successor.done_mask == node.done_mask for successor in successors):
                expanded_masks.add(node.done_mask)
            push(successors)
        return None

    def _group_free_updates(self, kept: Sequence[Operation]) -> list[list[Operation]]:
        """Group the updates that are not in `kept` by name, argument and result.

        The search may insert these updates freely between the operations in `kept`. An update is
        omitted if an equal update was pending during its whole duration. As a result, each group is
        sorted both by call time and by return time.
        """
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
        """Return each way to extend the partial linearization `node` by one operation.

        The next operation comes from `kept` or from `free_updates`. An operation in `kept` can be
        used only once. `free_updates` has groups of equal updates, which can be used repeatedly.
        """
        time = node.earliest_rank
        deadline = FOREVER  # The first return of a pending kept operation.
        ready = []
        pending_mask = ~node.done_mask
        while True:
            i = (pending_mask & -pending_mask).bit_length() - 1  # The lowest set bit.
            if i >= len(kept) or kept[i].call >= deadline:
                break
            ready.append((1 << i, kept[i]))
            deadline = min(deadline, kept[i].ret)
            pending_mask = pending_mask & (pending_mask - 1)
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
                if op.is_certain and op.call <= time and self._is_observer(op):
                    return nodes[-1:]  # Delaying a legal observer never helps.
        for same_class in free_updates:
            if (next_state := self._step(node.state, same_class[0])) in (-1, node.state):
                continue
            # Use an update that is pending now, or else the next one to be called.
            first = bisect_right(same_class, time, key=_call_rank)
            if first > 0 and same_class[first - 1].ret > time:
                first -= 1
            if first < len(same_class) and (op := same_class[first]).call < deadline:
                nodes.append(
                    LinearizationPath(next_state, node.done_mask, op, node, max(time, op.call))
                )
        return nodes

    def find_refuting_ops(
        self, order: LinearizationPath, kept: Sequence[Operation]
    ) -> list[Operation]:
        """Return the operations that prevent `order` from being a real linearization.

        `order` comes from the approximate search, which is exact only for the operations in `kept`.
        Another operation refutes `order` if it appears more than once. It also refutes `order` if
        it certainly took effect, but cannot be inserted anywhere.
        """
        nodes = order.prefixes()
        kept_ids = {op.op_id for op in kept}
        use_counts = Counter(node.op.op_id for node in nodes)
        # For each position, the earliest return among the later steps.
        returns_backward = (node.op.ret for node in reversed(nodes[1:]))
        deadlines = list(accumulate(returns_backward, min, initial=FOREVER))
        deadlines.reverse()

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

    def _is_blind(self, op: Operation) -> bool:
        return bool(self._model.kind(op.f, op.value, op.result) == BLIND)

    def _can_continue(self, state: int, nodes: Sequence[LinearizationPath]) -> bool:
        """Return whether the rest of a linearization stays legal if it starts in `state`.

        `nodes` are successive prefixes of the linearization, and the operations after `nodes[0]`
        are replayed. `state` is a state ID. The ID -1 stands for an illegal state, and gives False.
        """
        for previous, node in pairwise(nodes):
            if state in (-1, previous.state):
                break
            state = self._step(state, node.op)
        return state >= 0

    def _step(self, state: int, op: Operation) -> int:
        """Return the ID of the state after `op`, or -1 if `op` is illegal."""
        self.step_count += 1
        return self._table.next(state, self._class_by_id[op.op_id])


def _call_rank(op: Operation) -> int:
    return op.call
