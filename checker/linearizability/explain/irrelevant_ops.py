"""Remove optional operations that cannot affect whether a history is linearizable."""

from __future__ import annotations

from collections.abc import Collection, Sequence
from typing import Any

from weaklink.checker.linearizability.encode.operations import Operation, classify_ops
from weaklink.checker.models.base import BLIND, OBSERVER, UPDATE, Model, strict_key

MAX_OP_CLASSES = 3_000  # The work is quadratic in the number of classes.


def drop_irrelevant_ops(
    model: Model,
    ops: Sequence[Operation],
    start_states: Sequence[Any],
    optional_ids: Collection[int] = (),
) -> list[Operation]:
    """Drop the optional operations that cannot help any linearization from `start_states`.

    An operation is optional if it is indeterminate or its ID is in `optional_ids`. Nothing is
    dropped if there are too many operation classes, or if the model does not define `kind`.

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

    Dropping operations can make others irrelevant, so this repeats until nothing changes.
    """
    if not model.overrides(Model.kind) or len(classify_ops(ops)[0]) > MAX_OP_CLASSES:
        return list(ops)
    droppable_ids = {op.op_id for op in ops if not op.is_certain or op.op_id in optional_ids}
    remaining = [
        op for op in ops if op.op_id not in droppable_ids or _op_kind(model, op) != OBSERVER
    ]
    while True:
        useful = _drop_unobserved(
            model, _drop_impossible(model, remaining, start_states, droppable_ids), droppable_ids
        )
        if len(useful) == len(remaining):
            return remaining
        remaining = useful


def _op_kind(model: Model, op: Operation) -> int:
    return model.kind(op.f, op.value, op.result)


def _resulting_state(model: Model, op: Operation) -> Any:
    """Return the state that an update always leads to, or None if no such state is known."""
    kind = _op_kind(model, op)
    if kind == BLIND:
        return model.step(model.initial(), op.f, op.value, op.result)
    return model.resulting_state(op.f, op.value, op.result) if kind == UPDATE else None


def _drop_impossible(
    model: Model,
    ops: Sequence[Operation],
    start_states: Sequence[Any],
    optional_ids: Collection[int],
) -> Sequence[Operation]:
    """Return `ops` without the optional operations that can never be legal.

    An operation is optional if its ID is in `optional_ids`. Such an operation is dropped if `model`
    rejects it in every reachable state. A state is reachable if some sequence of `ops` leads to
    that state from one of `start_states`.
    """
    reached = {strict_key(state): state for state in start_states}
    waiting = [op for op in ops if _op_kind(model, op) != OBSERVER]
    unvisited = list(reached.values())
    while unvisited:
        state, still_waiting = unvisited.pop(), []
        for op in waiting:
            if not _is_legal_in(model, op, state):
                still_waiting.append(op)
            elif (next_state := _resulting_state(model, op)) is None:
                return ops  # The operation could lead to any state.
            elif strict_key(next_state) not in reached:
                reached[strict_key(next_state)] = next_state
                unvisited.append(next_state)
        waiting = still_waiting
    impossible_ids = {op.op_id for op in waiting if op.op_id in optional_ids}
    return [op for op in ops if op.op_id not in impossible_ids]


def _is_legal_in(model: Model, op: Operation, state: Any) -> bool:
    return model.step(state, op.f, op.value, op.result) is not None


def _drop_unobserved(
    model: Model, ops: Sequence[Operation], optional_ids: Collection[int]
) -> list[Operation]:
    """Drop the operations in `optional_ids` whose effect no remaining operation can observe."""
    # Each resulting state, with the operations that lead to it, latest call first.
    writers_by_state: dict[Any, tuple[Any, list[Operation]]] = {}
    visible = []
    for op in sorted(ops, key=lambda op: -op.call):
        if op.op_id in optional_ids and (state := _resulting_state(model, op)) is not None:
            writers_by_state.setdefault(strict_key(state), (state, []))[1].append(op)
        else:
            visible.append(op)
    for observer in visible:  # The list grows during iteration.
        for state, writers in (
            writers_by_state.values() if _op_kind(model, observer) != BLIND else ()
        ):
            while (
                writers and writers[-1].call < observer.ret and _is_legal_in(model, observer, state)
            ):
                visible.append(writers.pop())
    visible_ids = {op.op_id for op in visible}
    return [op for op in ops if op.op_id in visible_ids]
