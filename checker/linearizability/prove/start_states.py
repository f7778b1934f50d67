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
from operator import attrgetter
from typing import Any

from msgspec.structs import replace

from weaklink.checker.linearizability.decide.search.common import EventScan
from weaklink.checker.linearizability.decide.search.depth_first import reachable_states_by_step
from weaklink.checker.linearizability.decide.search.state_table import StateTable
from weaklink.checker.linearizability.encode.operations import Operation, classify_ops, select_ops
from weaklink.checker.linearizability.prove.counterexample import (
    OTHER_STATE,
    Counterexample,
    make_observer_predicate,
    observed_values,
)
from weaklink.checker.linearizability.prove.irrelevant_ops import drop_irrelevant_ops
from weaklink.checker.models.base import BLIND, UNKNOWN, Model
from weaklink.checker.models.kv import KvModel
from weaklink.checker.models.register import CasRegisterModel, RegisterModel
from weaklink.harness.history.values import value_key

EXHAUSTIVE_SEARCH_SLICES = 200  # The work limit for exploring all linearizations.
MAX_STATES_AT_CUT = 64
MAX_ENUMERATED_STATES = 12  # With at most this many states, a cut allows all of them.
MAX_ANCHORS = 100


def is_plain_register(model: Model, ops: Sequence[Operation]) -> bool:
    """Return whether `ops` only read, replace and compare a single value."""
    if type(model) is KvModel:
        return not select_ops(ops, lambda f, _: f in ("append", "increment"))
    return type(model) in (RegisterModel, CasRegisterModel)


class HistoryCuts:
    """Creates cuts of one key's history.

    A cut is represented as a Counterexample with all operations from its start onward.
    """

    def __init__(self, model: Model, ops: Sequence[Operation]) -> None:
        self.model = model
        self.ops = ops
        self.is_register = is_plain_register(model, ops)
        self.by_return = sorted(ops, key=attrgetter("ret"), reverse=True)

    def cut_at(self, rank: int) -> Counterexample:
        """Return the part of the history from event number `rank` on, as a counterexample.

        A `rank` of -1 gives the whole history. The result's `start_states` lists the states that
        the object may be in at that point, and is empty if they are unknown.

        A register gets one start state per observed value, and one for all other values. Another
        object gets all its states, if there are few. Otherwise, it gets the states that a
        linearization of the earlier history can reach.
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
        """Yield suffixes of the history that are candidates for a short counterexample.

        Each suffix starts at an operation after which the object's state is known, such as a read
        or an overwrite. That operation must have returned before `last_op` was called. The most
        recent starting points come first, and the whole history comes last.

        Yields nothing unless the model defines the methods `required_state` and `kind`.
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
        """Count the operations that return at or after position `rank` in the history.

        Operations that never return are included.
        """
        return bisect_right(self.by_return, -rank, key=_latest_return_first)

    def keep_ops(self, cut: Counterexample, kept: Collection[Operation]) -> Counterexample:
        """Return a copy of the counterexample `cut` that requires only `kept` operations.

        Every other write becomes optional, which means that a linearization may omit it. Every
        other read-only operation is removed.
        """
        op_ids = {op.op_id for op in kept}
        ops = [op for op in cut.ops if op.op_id in op_ids or not self.is_observer(op)]
        return replace(cut, ops=ops, optional_ids=frozenset(op.op_id for op in ops) - op_ids)

    def with_all_updates(self, example: Counterexample) -> Counterexample:
        """Return a copy of the counterexample `example` with all omitted writes restored.

        The copy has every state-changing operation from the counterexample's starting point onward,
        with its recorded response. An operation that may have taken effect before the starting
        point is marked as optional.
        """
        ops = self.keep_ops(
            replace(example, ops=self._ops_since(example.start_rank)), example.ops
        ).ops
        early_ids = frozenset(op.op_id for op in ops if not example.starts_before(op))
        return self.replace_ops(replace(example, optional_ids=early_ids), ops)

    def drop_irrelevant(
        self, example: Counterexample, optional_ids: Collection[int]
    ) -> Counterexample:
        """Return a copy of the counterexample `example` without irrelevant operations.

        An operation is removed only if its ID is in `optional_ids`, and it cannot affect whether
        the counterexample is linearizable.
        """
        return self.replace_ops(
            example,
            drop_irrelevant_ops(self.model, example.ops, example.start_states, optional_ids),
        )

    def replace_ops(self, example: Counterexample, ops: list[Operation]) -> Counterexample:
        """Return a copy of the counterexample `example` whose operations are `ops`.

        If the counterexample is for a register and starts in the middle of the history, its
        possible start states are recomputed from `ops`.
        """
        start_states = (
            _distinguishable_states(ops)
            if self.is_register and example.starts_mid_history
            else example.start_states
        )
        optional_ids = example.optional_ids & {op.op_id for op in ops}
        return replace(example, ops=ops, start_states=start_states, optional_ids=optional_ids)

    def _ops_since(self, rank: int) -> list[Operation]:
        """Return the operations that return at or after event number `rank`."""
        return sorted(self.by_return[: self.count_unreturned(rank)], key=lambda op: op.call)

    @cached_property
    def is_observer(self) -> Callable[[Operation], bool]:
        """A function that tests whether an operation is read-only."""
        predicate = make_observer_predicate(self.model, self.ops)
        if (
            self.model.overrides(Model.kind)
            or any(map(predicate, self.ops))
            or not self._states_by_return
        ):
            return predicate
        # Fall back to the effects in the states that the exhaustive search reached.
        scan = self._scan
        changing = self._scan.table.mutating_classes()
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
        return EventScan(self.model, self.ops, prune=False)

    @cached_property
    def _states_by_return(self) -> list[set[int]] | None:
        """For each operation's return, the model states that are possible just before it.

        States are given as integer IDs. The value is None if the search for them exceeded its work
        limit.
        """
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
    """Return the register states that the operations `ops` can tell apart.

    There is one state for each value that an operation observed. A final placeholder state stands
    for all other values.
    """
    values = (value for op in ops for value in observed_values(op) if value is not UNKNOWN)
    return [*{value_key(value): (value,) for value in values}.values(), (OTHER_STATE,)]
