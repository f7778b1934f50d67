"""Build a counterexample from a few short windows of the history, which may be far apart.

A write that timed out can explain a read at any later time, but only once. A stale read of its
value is therefore a violation only if an earlier operation has *consumed* the write: it saw the
value when no completed write could have supplied it. The counterexample needs both places, and
nothing in between.

As in minimize.py, a few operations are kept, and the other updates are optional. The *window* of a
kept operation starts at the latest call of a kept one that precedes it, and ends at its return.
Optional operations outside the windows of all non-blind operations are dropped. Proof: in a
linearization, a run of optional operations that ends at a blind one, or at the end, can be removed.
Any other run directly precedes a kept operation, so each of its members overlaps that window.

To keep the windows short, the last overwrite before each kept operation is kept too. The choice of
operations is a heuristic, and affects only whether a counterexample is found.
"""

from __future__ import annotations

from bisect import bisect_left
from collections import Counter
from collections.abc import Iterable, Iterator, Sequence
from contextlib import suppress
from itertools import accumulate
from typing import Any

from msgspec.structs import replace

from weaklink.checker.base.minimize import minimize_subset
from weaklink.checker.interface import CheckBudget
from weaklink.checker.linearizability.encode.operations import Operation
from weaklink.checker.linearizability.prove.counterexample import (
    OTHER_STATE,
    Counterexample,
    LinearizationPath,
)
from weaklink.checker.linearizability.prove.irrelevant_ops import (
    get_resulting_state,
    group_by_resulting_state,
)
from weaklink.checker.linearizability.prove.start_states import HistoryCuts
from weaklink.checker.linearizability.prove.subset.relaxed_search import (
    RelaxedSearch,
    RelaxedSearchLimitError,
)
from weaklink.checker.models.base import BLIND
from weaklink.harness.history.values import value_key, values_equal

MAX_KEPT_OPS = 60  # Before minimization.
MAX_WINDOW_OPS = 3_000  # Completed operations, in all windows together.
NEIGHBOR_COUNT = 5  # Predecessors of a kept operation that may be kept too, although in no window.
MAX_PREDECESSORS = 100  # How far back to look for the operation that last changed the state.


class WindowedFinder:
    """Finds a counterexample that ends with `last_op`, in the history of a register."""

    def __init__(self, cuts: HistoryCuts, last_op: Operation, budget: CheckBudget) -> None:
        self._cuts = cuts
        self._model = cuts.model
        self._last_op = last_op
        self._budget = budget
        self._ops_by_window: dict[tuple[int, int], list[Operation]] = {}
        self._examined_states: set[Any] = set()

    def find(self) -> Counterexample | None:
        """Return a counterexample, or None if none is found within the limits."""
        kept = [self._last_op]
        with suppress(RelaxedSearchLimitError):
            while len(kept) <= MAX_KEPT_OPS and not self._budget.exceeded_limit():
                padded = self._add_overwrites(kept)
                search, order = self._search(padded)
                if order is None:
                    return self._minimize(kept[1:])
                if not (added := self._select_ops(search, order, padded)):
                    break
                kept = _deduplicate([*kept, *added])
        return None

    def build_candidate(self, kept: Sequence[Operation]) -> Counterexample:
        """Return `kept` with the relevant updates in its windows, from the initial state.

        The result is linearizable if the history is.
        """
        example = self._cuts.keep_ops(self._cut_windows(kept), kept)
        return self._cuts.drop_irrelevant(example, example.optional_ids)

    def _cut_windows(self, kept: Sequence[Operation]) -> Counterexample:
        """Return `kept`, and the operations that may affect the result of each kept operation.

        An operation's window extends from the latest call of its kept predecessors to its return.
        """
        ops = list(kept)
        for op in kept:
            if not op.is_certain or self._is_blind(op):
                continue
            start = max((other.call for other in kept if other.ret < op.call), default=-1)
            if (start, op.ret) not in self._ops_by_window:
                later = self._cuts.by_return[: self._cuts.count_unreturned(start)]
                self._ops_by_window[start, op.ret] = [
                    other for other in later if other.call < op.ret
                ]
            ops += self._ops_by_window[start, op.ret]
        ops = sorted(_deduplicate(ops), key=lambda op: op.call)
        return Counterexample(ops, [self._model.initial()])

    def _search(self, kept: Sequence[Operation]) -> tuple[RelaxedSearch, LinearizationPath | None]:
        """Return a search over the windows of `kept`, and its linearization, if there is one."""
        cut = self._cut_windows(kept)
        if len(cut.required_ops) > MAX_WINDOW_OPS:
            raise RelaxedSearchLimitError
        relevant = self.build_candidate(kept).ops
        relevant_ids = {op.op_id for op in relevant}
        neighbors = (
            neighbor
            for op in kept
            if op.is_certain
            for neighbor in self._get_predecessors(op)[:NEIGHBOR_COUNT]
        )
        cut = replace(cut, ops=_deduplicate([*cut.ops, *neighbors]))
        search = RelaxedSearch(self._model, cut, self._cuts.is_observer, relevant)
        return search, search.find_order([op for op in kept if op.op_id in relevant_ids])

    def _is_conflict(self, kept: Sequence[Operation]) -> bool:
        with suppress(RelaxedSearchLimitError):
            return not self._budget.exceeded_limit() and self._search(kept)[1] is None
        return False

    def _minimize(self, added: Sequence[Operation]) -> Counterexample:
        """Drop the unnecessary ones of `added`, which conflict with the last operation."""
        cuts = self._cuts
        last_op = self._last_op
        required = [op for op in added if op.is_certain]
        fixed = [last_op, *(op for op in added if not op.is_certain)]
        required = minimize_subset(
            required[::-1], lambda subset: self._is_conflict(self._add_overwrites(fixed + subset))
        )
        example = self.build_candidate(self._add_overwrites(fixed + required))
        start_rank = min(op.call for op in example.required_ops)
        if all(self._is_blind(op) or self._find_overwrite(op) for op in [last_op, *required]):
            # Each window starts at an overwrite, so the state before the first does not matter.
            return cuts.replace_ops(replace(example, start_rank=start_rank), example.ops)
        return example

    def _add_overwrites(self, kept: Sequence[Operation]) -> list[Operation]:
        dependents = (op for op in kept if op.is_certain and not self._is_blind(op))
        return _deduplicate([*kept, *filter(None, map(self._find_overwrite, dependents))])

    def _find_overwrite(self, op: Operation) -> Operation | None:
        overwrites = filter(self._is_blind, self._get_predecessors(op))
        return max(overwrites, key=lambda op: op.call, default=None)

    def _get_predecessors(self, op: Operation) -> list[Operation]:
        first = self._cuts.count_unreturned(op.call)
        return self._cuts.by_return[first : first + MAX_PREDECESSORS]

    def _select_ops(
        self, search: RelaxedSearch, order: LinearizationPath, kept: Sequence[Operation]
    ) -> list[Operation]:
        """Select operations to keep in addition to `kept`, in order to rule out `order`."""
        steps = [node.op for node in order.prefixes()[1:]]
        use_counts = Counter(op.op_id for op in steps)
        if repeated := [op for op in steps if use_counts[op.op_id] > 1]:
            return repeated
        indeterminate = (op for op in reversed(steps) if not op.is_certain)
        for state, _ in group_by_resulting_state(self._model, indeterminate):
            if value_key(state) not in self._examined_states:
                self._examined_states.add(value_key(state))
                if consumers := list(self._find_consumers(state)):
                    return consumers
        refuting = search.find_refuting_ops(order, kept)
        return [max(refuting, key=lambda op: op.ret)] if refuting else []

    def _find_consumers(self, state: Any) -> Iterator[Operation]:
        """Yield the operations that saw `state` when no completed update could have led to it.

        Each comes with an earlier operation after which the state was different, if there is one.
        """
        ops = [op for op in self._cuts.ops if op.is_certain]
        suppliers = [op for op in ops if self._leads_to(op, state)]
        last_returns = list(accumulate((op.ret for op in suppliers), max, initial=-1))
        consumed_at = -1
        observers = (
            op for op in ops if self._sees(op, state) and not self._sees(op, (OTHER_STATE,))
        )
        for op in sorted(observers, key=lambda op: op.ret):
            last_return = last_returns[bisect_left(suppliers, op.ret, key=lambda op: op.call)]
            since = max(last_return, consumed_at)
            others = [
                other
                for other in self._get_predecessors(op)
                if other.call > since
                and not (self._cuts.is_observer(other) and self._sees(other, state))
            ]
            if others:
                consumed_at = op.ret
                yield op
                yield max(others, key=lambda other: (self._is_blind(other), other.call))
            elif since < 0 and not values_equal(state, self._model.initial()):
                consumed_at = op.ret
                yield op

    def _leads_to(self, op: Operation, state: Any) -> bool:
        return values_equal(get_resulting_state(self._model, op), state)

    def _sees(self, op: Operation, state: Any) -> bool:
        is_legal = self._model.step(state, op.f, op.value, op.result) is not None
        return is_legal and not self._is_blind(op)

    def _is_blind(self, op: Operation) -> bool:
        return bool(self._model.kind(op.f, op.value, op.result) == BLIND)


def _deduplicate(ops: Iterable[Operation]) -> list[Operation]:
    return list({op.op_id: op for op in ops}.values())
