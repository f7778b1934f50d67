"""Remove optional operations that cannot affect whether a history is linearizable."""

from __future__ import annotations

from bisect import bisect_left
from collections import Counter
from collections.abc import Collection, Iterable, Sequence
from contextlib import suppress
from itertools import islice
from typing import Any

from weaklink.checker.linearizability.encode.operations import Operation, classify_ops
from weaklink.checker.models.base import BLIND, OBSERVER, UPDATE, Model
from weaklink.harness.history.values import value_key

# Pruning can take one step of the model for each pair of a state and an operation.
MAX_STEPS = 1_000_000


def drop_irrelevant_ops(
    model: Model,
    ops: Sequence[Operation],
    start_states: Sequence[Any],
    optional_ids: Collection[int] = (),
    max_steps: int = MAX_STEPS,
) -> list[Operation]:
    """Drop the optional operations that cannot help any linearization from `start_states`.

    An operation is optional if it is indeterminate or its ID is in `optional_ids`. Nothing is
    dropped if the model does not define `kind`, and nothing more after `max_steps` of its steps.

    An optional operation may be omitted from a linearization, but omitting it from a *history* can
    make a legal history illegal, because it may explain a read. These can safely be dropped:

    - Observers. Proof: without one, all other operations find the same states.
    - Impossible operations, which are legal in no reachable state. The reachable states are the
      least set that contains the start states, and the resulting state of each operation that is
      blind or legal in a reachable state. Proof: no linearization contains such an operation.
    - Unobserved updates: a set U such that any operation that is not blind, is not in U, and is
      legal in the resulting state of some u in U, returned before u was called. Proof: take a run
      of operations from U in a linearization, and consider the operation that follows it. It cannot
      have returned before the last u of the run was called, because it would then precede u in real
      time. Any other operation that is legal there is blind. So the next operation is blind, or
      there is none. Without the run, a blind operation is still legal and leads to the same state.
      The largest such set is found by repeatedly removing updates whose resulting state an
      operation outside the set can observe.
    - Surplus updates, which have enough substitutes. A *substitute* for u is indeterminate, has
      the same resulting state s, is blind or equal to u, and is preceded by no return that does not
      precede u. It can take the place of u in any linearization that does not contain it yet. In a
      shortest linearization, a run of optional operations reaches s at most once, and ends at a
      required operation that is not blind. The operation after s is not blind either. So it is
      enough to have a substitute for each non-blind operation that is required, or else for each
      one that is legal in s.

    Dropping operations can make others irrelevant, so this repeats until nothing changes.
    """
    if not model.overrides(Model.kind):
        return list(ops)
    droppable_ids = {op.op_id for op in ops if not op.is_certain or op.op_id in optional_ids}
    remaining = [
        op for op in ops if op.op_id not in droppable_ids or _op_kind(model, op) != OBSERVER
    ]
    pruner = _OptionalOpPruner(model, droppable_ids, max_steps)
    with suppress(_StepLimitError):
        previous_count = None
        while len(remaining) != previous_count:
            previous_count = len(remaining)
            remaining = pruner.drop_unobserved(remaining)
            remaining = pruner.drop_surplus(remaining)
            remaining = pruner.drop_impossible(remaining, start_states)
    return remaining


def _op_kind(model: Model, op: Operation) -> int:
    return model.kind(op.f, op.value, op.result)


def get_resulting_state(model: Model, op: Operation) -> Any:
    """Return the state that an update always leads to, or None if no such state is known."""
    kind = _op_kind(model, op)
    if kind == BLIND:
        return model.step(model.initial(), op.f, op.value, op.result)
    return model.resulting_state(op.f, op.value, op.result) if kind == UPDATE else None


def group_by_resulting_state(
    model: Model, ops: Iterable[Operation]
) -> list[tuple[Any, list[Operation]]]:
    """Return each state that some of `ops` always lead to, with those operations in order."""
    groups: dict[Any, tuple[Any, list[Operation]]] = {}
    for op in ops:
        if (state := get_resulting_state(model, op)) is not None:
            groups.setdefault(value_key(state), (state, []))[1].append(op)
    return list(groups.values())


class _StepLimitError(Exception):
    """Pruning has used up its steps of the model."""


class _OptionalOpPruner:
    """Applies the rules of `drop_irrelevant_ops` to the operations with IDs in `optional_ids`."""

    def __init__(self, model: Model, optional_ids: Collection[int], max_steps: int) -> None:
        self._model = model
        self._optional_ids = optional_ids
        self._remaining_steps = max_steps

    def drop_impossible(self, ops: list[Operation], start_states: Sequence[Any]) -> list[Operation]:
        """Drop the operations that are illegal in every state reachable from `start_states`."""
        reached = {value_key(state): state for state in start_states}
        waiting = [op for op in ops if _op_kind(self._model, op) != OBSERVER]
        unvisited = list(reached.values())
        while unvisited:
            state = unvisited.pop()
            still_waiting = []
            for op in waiting:
                if not self._is_legal_in(op, state):
                    still_waiting.append(op)
                elif (next_state := get_resulting_state(self._model, op)) is None:
                    return ops  # The operation could lead to any state.
                elif value_key(next_state) not in reached:
                    reached[value_key(next_state)] = next_state
                    unvisited.append(next_state)
            waiting = still_waiting
        impossible_ids = {op.op_id for op in waiting if op.op_id in self._optional_ids}
        return [op for op in ops if op.op_id not in impossible_ids]

    def drop_unobserved(self, ops: list[Operation]) -> list[Operation]:
        """Drop the updates whose effect no remaining operation can observe."""
        groups = self._group_by_resulting_state(sorted(ops, key=lambda op: -op.call))
        grouped_ids = {op.op_id for _, writers in groups for op in writers}
        visible = [op for op in ops if op.op_id not in grouped_ids]
        for observer in visible:  # The list grows during iteration.
            if _op_kind(self._model, observer) == BLIND:
                continue
            for state, writers in groups:
                if writers and self._is_legal_in(observer, state):
                    while writers and writers[-1].call < observer.ret:
                        visible.append(writers.pop())
        visible_ids = {op.op_id for op in visible}
        return [op for op in ops if op.op_id in visible_ids]

    def drop_surplus(self, ops: list[Operation]) -> list[Operation]:
        """Drop the updates that have a substitute for every use of their resulting state."""
        model = self._model
        returns = sorted(op.ret for op in ops)
        dependents = [op for op in ops if _op_kind(model, op) != BLIND]
        max_runs = sum(op.op_id not in self._optional_ids for op in dependents)

        def substitutes_first(op: Operation) -> tuple[int, bool, bool, int]:
            is_blind = _op_kind(model, op) == BLIND
            return bisect_left(returns, op.call), op.is_certain, not is_blind, -op.call

        surplus_ids = set()
        for state, writers in self._group_by_resulting_state(sorted(ops, key=substitutes_first)):
            if all(op.is_certain for op in writers[:-1]):
                continue
            users = (op for op in dependents if self._is_legal_in(op, state))
            max_uses = len(list(islice(users, max_runs)))
            blind_count = 0
            count_by_class = Counter[int]()
            for op, class_id in zip(writers, classify_ops(writers)[1], strict=True):
                if blind_count + count_by_class[class_id] >= max_uses:
                    surplus_ids.add(op.op_id)
                elif not op.is_certain:
                    if _op_kind(model, op) == BLIND:
                        blind_count += 1
                    else:
                        count_by_class[class_id] += 1
        return [op for op in ops if op.op_id not in surplus_ids]

    def _group_by_resulting_state(self, ops: list[Operation]) -> list[tuple[Any, list[Operation]]]:
        optional = (op for op in ops if op.op_id in self._optional_ids)
        return group_by_resulting_state(self._model, optional)

    def _is_legal_in(self, op: Operation, state: Any) -> bool:
        self._remaining_steps -= 1
        if self._remaining_steps < 0:
            raise _StepLimitError
        return self._model.step(state, op.f, op.value, op.result) is not None
