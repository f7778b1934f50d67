"""Cuts: where a core begins, and in which states the object can be there.

If a history has an order, then so has what comes after any moment, from one of the states that the
object can be in then. What had returned by that moment is dropped. What was open then may have
happened before it, so it is optional.

A text that grows can be in any number of states. Such a history is cut at an *anchor*, an operation
that says itself what was there before it (`Model.needs`). Every order places the anchor somewhere,
in that state, and goes on from there. Whatever overlaps the anchor is optional.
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

EXHAUSTIVE_SEARCH_SLICES = 200  # of work to go through a history in every order
MAX_STATES_AT_CUT = 64  # states that it passes at one moment
MAX_ENUMERATED_STATES = 12  # of an object that is said to be in any of its states
MAX_ANCHORS = 100


class HistoryCuts:
    """The places at which the tasks of one key can be cut. A cut is a Core that has all tasks from
    there on."""

    def __init__(self, model: Model, ops: Sequence[Operation]) -> None:
        self.model, self.ops = model, ops
        self.is_register = type(model) in (RegisterModel, CasRegisterModel)
        self.by_return = sorted(ops, key=_latest_return_first)

    def cut_at(self, rank: int) -> Counterexample:
        """The cut at a rank; -1 is the beginning. It has no `starts` if they are not known.

        To a register all values that no task looks for are alike, so one stands for them all. Any
        other object can be in any of its states, if they are few. Else it is in one of those that
        its history, tried in every order, passes at that moment.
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
        """The cuts at anchors before `last_op`, the latest first, and then the beginning. There are
        none if the model does not say what its operations need."""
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
        """How many tasks had not returned by a moment."""
        return bisect_right(self.by_return, -rank, key=_latest_return_first)

    def keep_ops(self, cut: Counterexample, kept: Collection[Operation]) -> Counterexample:
        """The core of a cut that has the `kept` tasks. All other updates are optional."""
        op_ids = {op.op_id for op in kept}
        ops = [op for op in cut.ops if op.op_id in op_ids or not self.is_observer(op)]
        return replace(cut, ops=ops, optional_ids=frozenset(op.op_id for op in ops) - op_ids)

    def with_all_updates(self, example: Counterexample) -> Counterexample:
        """A core with every update since its cut, all as they were answered. Only what may have
        come before the cut is optional."""
        ops = self.keep_ops(
            replace(example, ops=self._ops_since(example.start_rank)), example.ops
        ).ops
        early_ids = frozenset(op.op_id for op in ops if not example.starts_before(op))
        return self._replace_ops(replace(example, optional_ids=early_ids), ops)

    def drop_irrelevant(
        self, example: Counterexample, optional_ids: Collection[int]
    ) -> Counterexample:
        """A core without those of the `optional_ids` tasks (by `at`) that make no difference."""
        return self._replace_ops(
            example,
            drop_irrelevant_ops(self.model, example.ops, example.start_states, optional_ids),
        )

    def _replace_ops(self, example: Counterexample, ops: list[Operation]) -> Counterexample:
        start_states = (
            _distinguishable_states(ops)
            if self.is_register and example.starts_mid_history
            else example.start_states
        )
        optional_ids = example.optional_ids & {op.op_id for op in ops}
        return replace(example, ops=ops, start_states=start_states, optional_ids=optional_ids)

    def _ops_since(self, rank: int) -> list[Operation]:
        return sorted(self.by_return[: self.count_unreturned(rank)], key=lambda op: op.call)

    @cached_property
    def is_observer(self) -> Callable[[Operation], bool]:
        """Tells of each of the tasks whether it never changes the state."""
        predicate = make_observer_predicate(self.model, self.ops)
        if (
            self.model.overrides(Model.kind)
            or any(map(predicate, self.ops))
            or not self._states_by_return
        ):
            return predicate
        # in the states that were passed
        scan, changing = (self._scan, self._scan.table.mutating_classes())
        update_ids = {
            op.op_id for op, c in zip(scan.ops, scan.class_of, strict=True) if c in changing
        }
        return lambda op: op.op_id not in update_ids

    @cached_property
    def _all_states(self) -> list[Any]:
        table = StateTable(self.model, classify_ops(self.ops)[0])
        return table.states if table.expand_all(MAX_ENUMERATED_STATES, 100_000) else []

    @cached_property
    def _scan(self) -> EventScan:
        return EventScan(self.model, self.ops, prune=False)

    @cached_property
    def _states_by_return(self) -> list[set[int]] | None:
        """Before each return, the states that any order passes; None if that takes too long."""
        return reachable_states_by_step(self._scan, EXHAUSTIVE_SEARCH_SLICES)

    def _states_at(self, rank: int) -> list[Any]:
        """The states at a moment; none where they are too many, or not known."""
        scan = self._scan
        step = bisect_left(range(len(scan.returns)), rank, key=scan.return_rank)
        states = sorted(self._states_by_return[step]) if self._states_by_return else []
        return [scan.table.states[s] for s in states] if len(states) <= MAX_STATES_AT_CUT else []


def _latest_return_first(op: Operation) -> int:
    return -op.ret


def _distinguishable_states(ops: Iterable[Operation]) -> list[Any]:
    """The states of a register that the tasks can tell apart."""
    values = (value for op in ops for value in observed_values(op) if value is not UNKNOWN)
    return [*{strict_key(value): (value,) for value in values}.values(), (OTHER_STATE,)]
