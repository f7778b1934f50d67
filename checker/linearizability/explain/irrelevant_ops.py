"""Idle operations: those that may have happened or not, and make no difference either way."""

from __future__ import annotations

from collections.abc import Collection, Sequence
from typing import Any

from weaklink.checker.linearizability.encode.operations import Operation, classify_ops
from weaklink.checker.models.base import BLIND, OBSERVER, UPDATE, Model, strict_key

MAX_OP_CLASSES = 3_000  # distinct operations; the work grows with the square of their number


def drop_irrelevant_ops(
    model: Model,
    ops: Sequence[Operation],
    start_states: Sequence[Any],
    optional_ids: Collection[int] = (),
) -> list[Operation]:
    """The tasks without those of unknown outcome, or of `optional_ids` (by `at`), that no order from
    one of `start_states` can gain from. All stay if very many are distinct, or if the model does not say
    what kinds its operations are of.

    An operation is optional where its outcome is not known, or not looked at. It may be left out of
    an order, but leaving it out of a *history* can make a legal one illegal: it may be what
    explains a read. These can be dropped:

    Looking    what only observes. Proof: leave it out, and the others find the same states.
    Impossible what is legal in no state that the object can come to: neither in one that it begins
               in, nor in the landing of an operation that is blind or legal in another such state
               (the least set that is closed so). Proof: no order takes it. (A *landing* is the one
               state that an update leads to.)
    Unseen     a set U of updates such that whatever is neither blind nor in U, and is legal in the
               landing of some u of U, had returned before u was called. Proof: where an order takes
               operations of U, look at what comes next that is not in U. It cannot be one that
               returned before the last u of that run was called, since it would come before u in
               real time; and no other is legal there, but for blind ones. So it is blind, or
               nothing comes. Leave the run out: a blind operation is still legal, and leads to the
               same state. The largest such set is found by taking out, again and again, whose
               landing somebody outside can see.

    Dropping some may bare others, hence the loop.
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
    """The state that an update leads to, or None where that is not known to be one."""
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
    """Leave out the optional tasks that are legal in no state that can be reached."""
    reached = {strict_key(state): state for state in start_states}
    waiting = [op for op in ops if _op_kind(model, op) != OBSERVER]
    unvisited = list(reached.values())
    while unvisited:
        state, still_waiting = unvisited.pop(), []
        for op in waiting:
            if not _is_legal_in(model, op, state):
                still_waiting.append(op)
            elif (next_state := _resulting_state(model, op)) is None:
                return ops  # it may lead anywhere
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
    """Leave out the optional tasks whose state no task can see: go from the tasks that see back to
    what they can see."""
    # a state, and who leads there, the latest first
    writers_by_state: dict[Any, tuple[Any, list[Operation]]] = {}
    visible = []
    for op in sorted(ops, key=lambda op: -op.call):
        if op.op_id in optional_ids and (state := _resulting_state(model, op)) is not None:
            writers_by_state.setdefault(strict_key(state), (state, []))[1].append(op)
        else:
            visible.append(op)
    for observer in visible:  # it grows
        for state, writers in (
            writers_by_state.values() if _op_kind(model, observer) != BLIND else ()
        ):
            while (
                writers and writers[-1].call < observer.ret and _is_legal_in(model, observer, state)
            ):
                visible.append(writers.pop())
    visible_ids = {op.op_id for op in visible}
    return [op for op in ops if op.op_id in visible_ids]
