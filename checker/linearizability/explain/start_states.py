"""Cuts: the points at which a counterexample can start, and the possible states there.

If a history is linearizable, then so is its suffix after any point, from one of the states that the
object can be in at that point. Operations that had returned by then are dropped. Operations that
were pending may already have taken effect, so they are optional.

An append-only string can be in arbitrarily many states. Such a history is cut at an *anchor*, an
operation that determines the state before it (`Model.required_state`). Every linearization places
the anchor somewhere, in that state, and continues from there. Operations that overlap the anchor
are optional.
"""

from __future__ import annotations

from bisect import bisect_left, bisect_right
from collections.abc import Callable, Collection, Iterable, Iterator, Sequence
from functools import cached_property
from typing import Any

from msgspec.structs import replace

from weaklink.checker.linearizability.encode.operations import Operation, classify_ops
from weaklink.checker.linearizability.explain.counterexample import (
    OTHER_STATE,
    Counterexample,
    make_observer_predicate,
    observed_values,
)
from weaklink.checker.linearizability.explain.irrelevant_ops import drop_irrelevant_ops
from weaklink.checker.linearizability.search.common import EventScan
from weaklink.checker.linearizability.search.depth_first import reachable_states_by_step
from weaklink.checker.linearizability.search.state_table import StateTable
from weaklink.checker.models.base import BLIND, UNKNOWN, Model, strict_key
from weaklink.checker.models.register import CasRegisterModel, RegisterModel

EXHAUSTIVE_SEARCH_SLICES = 200  # The work limit for exploring all linearizations.
MAX_STATES_AT_CUT = 64
MAX_ENUMERATED_STATES = 12  # With at most this many states, a cut allows all of them.
MAX_ANCHORS = 100


class HistoryCuts:
    """Creates cuts of one key's history.

    A cut is represented as a Counterexample with all operations from its start onward.
    """

    def __init__(self, model: Model, ops: Sequence[Operation]) -> None:
        """Index one key's operations, to build suffixes of its history from any start point."""
        self.model, self.ops = model, ops
        self.is_register = type(model) in (RegisterModel, CasRegisterModel)
        self.by_return = sorted(ops, key=_latest_return_first)

    def cut_at(self, rank: int) -> Counterexample:
        """Return the history from event number `rank` on, with the states it may start in.

        A `rank` of -1 gives the whole history. `start_states` is empty if the states are unknown.

        For a register, all unobserved values are equivalent, so one start state represents them.
        Any other object may start in any of its states if there are few, and otherwise in those
        that some linearization reaches at this point.
        """
        ops = self._ops_since(rank)
        if rank < 0:
            return Counterexample(ops, [self.model.initial()])
        if self.is_register:
            return Counterexample(ops, _distinguishable_states(ops), rank)
        if self._all_states or self.model.overrides(Model.required_state):
            return Counterexample(ops, self._all_states, rank)
        return Counterexample(ops, self._states_at(rank), rank)

    def anchor_cuts(self, last_op: Operation) -> Iterator[Counterexample]:
        """Yield history suffixes that start at an operation that pins down the object's state.

        Only operations before `last_op` are used, latest first. The whole history is yielded last.
        Yields nothing unless the model defines `required_state` and `kind`.
        """
        model = self.model
        if not (model.overrides(Model.required_state) and model.overrides(Model.kind)):
            return
        for op in self.by_return[self.count_unreturned(last_op.call) :][:MAX_ANCHORS]:
            op_class = op.f, op.value, op.result
            start = (
                model.initial()
                if model.kind(*op_class) == BLIND
                else model.required_state(*op_class)
            )
            if start is not None:
                yield Counterexample(self._ops_since(op.call), [start], op.call, op)
        yield self.cut_at(-1)

    def count_unreturned(self, rank: int) -> int:
        """Count the operations that return at or after `rank`."""
        return bisect_right(self.by_return, -rank, key=_latest_return_first)

    def keep_ops(self, cut: Counterexample, kept: Collection[Operation]) -> Counterexample:
        """Return a copy of the history suffix `cut` in which only `kept` must take effect.

        Other state-changing operations become optional, and other read-only ones are dropped.
        """
        op_ids = {op.op_id for op in kept}
        ops = [op for op in cut.ops if op.op_id in op_ids or not self.is_observer(op)]
        return replace(cut, ops=ops, optional_ids=frozenset(op.op_id for op in ops) - op_ids)

    def with_all_updates(self, example: Counterexample) -> Counterexample:
        """Add to `example` every state-changing operation from its starting point onward.

        They keep their recorded responses. Only those that may have taken effect before that point
        are optional.
        """
        ops = self.keep_ops(
            replace(example, ops=self._ops_since(example.start_rank)), example.ops
        ).ops
        early_ids = frozenset(op.op_id for op in ops if not example.starts_before(op))
        return self._replace_ops(replace(example, optional_ids=early_ids), ops)

    def drop_irrelevant(
        self, example: Counterexample, optional_ids: Collection[int]
    ) -> Counterexample:
        """Remove the operations in `optional_ids` that cannot affect linearizability."""
        return self._replace_ops(
            example,
            drop_irrelevant_ops(self.model, example.ops, example.start_states, optional_ids),
        )

    def _replace_ops(self, example: Counterexample, ops: list[Operation]) -> Counterexample:
        """Return `example` with `ops` as its operations, and start states adjusted to match."""
        start_states = (
            _distinguishable_states(ops)
            if self.is_register and example.starts_mid_history
            else example.start_states
        )
        optional_ids = example.optional_ids & {op.op_id for op in ops}
        return replace(example, ops=ops, start_states=start_states, optional_ids=optional_ids)

    def _ops_since(self, rank: int) -> list[Operation]:
        """Return the operations that had not returned before event number `rank`, by call."""
        return sorted(self.by_return[: self.count_unreturned(rank)], key=lambda op: op.call)

    @cached_property
    def is_observer(self) -> Callable[[Operation], bool]:
        """A predicate that tests whether an operation never changes the state."""
        predicate = make_observer_predicate(self.model, self.ops)
        if (
            self.model.overrides(Model.kind)
            or any(map(predicate, self.ops))
            or not self._states_by_return
        ):
            return predicate
        # Fall back to the effects in the states that the exhaustive search reached.
        scan, changing = (self._scan, self._scan.table.mutating_classes())
        update_ids = {
            op.op_id for op, c in zip(scan.ops, scan.class_of, strict=True) if c in changing
        }
        return lambda op: op.op_id not in update_ids

    @cached_property
    def _all_states(self) -> list[Any]:
        """Every state that the object can reach, or an empty list if there are too many."""
        table = StateTable(self.model, classify_ops(self.ops)[0])
        return table.states if table.expand_all(MAX_ENUMERATED_STATES, 100_000) else []

    @cached_property
    def _scan(self) -> EventScan:
        """The key's operations, indexed for an exhaustive search, with none pruned."""
        return EventScan(self.model, self.ops, prune=False)

    @cached_property
    def _states_by_return(self) -> list[set[int]] | None:
        """The reachable state IDs before each return, or None if the search gives up."""
        return reachable_states_by_step(self._scan, EXHAUSTIVE_SEARCH_SLICES)

    def _states_at(self, rank: int) -> list[Any]:
        """Return the object's possible states at event number `rank`.

        The list is empty if they are unknown or too many.
        """
        scan = self._scan
        step = bisect_left(range(len(scan.returns)), rank, key=scan.return_rank)
        states = sorted(self._states_by_return[step]) if self._states_by_return else []
        return [scan.table.states[s] for s in states] if len(states) <= MAX_STATES_AT_CUT else []


def _latest_return_first(op: Operation) -> int:
    return -op.ret


def _distinguishable_states(ops: Iterable[Operation]) -> list[Any]:
    """Return a register state for each value that `ops` observe, and one for all other values."""
    values = (value for op in ops for value in observed_values(op) if value is not UNKNOWN)
    return [*{strict_key(value): (value,) for value in values}.values(), (OTHER_STATE,)]
