"""Find the states in which the last operation of a violation could have found its object."""

from __future__ import annotations

from collections.abc import Hashable, Sequence
from typing import Any

from msgspec.structs import replace

from weaklink.checker.interface import CheckBudget
from weaklink.checker.linearizability.decide.search.depth_first import reachable_states_during
from weaklink.checker.linearizability.decide.search.state_table import ILLEGAL, StateTable
from weaklink.checker.linearizability.encode.operations import Operation, classify_ops
from weaklink.checker.linearizability.prove import verify
from weaklink.checker.linearizability.prove.counterexample import Counterexample
from weaklink.checker.linearizability.prove.key_violation import KeyViolation
from weaklink.checker.linearizability.prove.subset.bounded_check import (
    CHOOSE_START_OP,
    UNCHOSEN_STATE,
    BoundedChecker,
    to_checkable_history,
)
from weaklink.checker.models.base import BLIND, OBSERVER, Model, ModelWrapper
from weaklink.harness.history.values import value_key

PROBE_OP = "look whether it is this"
MAX_PROBED_STATES = 40  # More than a message can list.
STATE_SEARCH_SLICES = 8  # The work limit for finding the candidate states.
MAX_PROBE_WORK = 40_000  # The work limit for probing all of them.


def list_possible_states(violation: KeyViolation, ops: Sequence[Operation]) -> list[Any]:
    """List the possible states for a proof with these operations, or none if that is too slow."""
    cuts = violation.cuts
    start_rank = min(op.call for op in ops if op.is_certain)
    if violation.is_short:
        example = cuts.cut_at(-1)
    else:
        starts = (
            [cuts.cut_at(start_rank)] if cuts.is_register else cuts.anchor_cuts(violation.last_op)
        )
        cut = next((cut for cut in starts if cut.start_rank <= start_rank), None)
        if cut is None:
            return []
        kept = [*ops, cut.anchor] if cut.anchor else ops
        example = cuts.with_all_updates(cuts.keep_ops(cut, kept))
    return find_possible_states(violation.model, example, violation.last_op, violation.budget)


def find_possible_states(
    model: Model, example: Counterexample, last_op: Operation, budget: CheckBudget
) -> list[Any]:
    """List the states that the tested object could have had while `last_op` ran.

    The object is the register, queue or other data type that `model` describes. A state is listed
    if some linearization of the other operations in `example` reaches that state while `last_op` is
    pending. The list is empty if the search takes too long.
    """
    if len(example.ops) > verify.MAX_OPS:
        return []
    start_model, ops = to_checkable_history(model, example)
    classes, class_ids = classify_ops(ops)
    table = StateTable(start_model, classes)
    is_closed = example.starts_mid_history and table.expand_all(MAX_PROBED_STATES, MAX_PROBE_WORK)
    states = (
        _list_surviving_states(table, ops, class_ids, last_op)
        if is_closed
        else reachable_states_during(start_model, ops, last_op, STATE_SEARCH_SLICES)
    )
    if states is None or len(states) > MAX_PROBED_STATES:
        return []

    keys = [value_key(state) for state in states if state is not UNCHOSEN_STATE]
    late_keys = _collect_late_states(table, ops, class_ids, last_op)
    checker = BoundedChecker(budget, MAX_PROBE_WORK)
    possible_keys: set[Hashable] = set()
    for key in sorted(keys, key=lambda key: key in late_keys):
        if key in late_keys and possible_keys:  # An earlier probe found a linearization.
            possible_keys.add(key)
            continue
        probe = Operation(PROBE_OP, key, None, last_op.call, last_op.ret, last_op.op_id)
        probed = replace(
            example, ops=[probe if op.op_id == last_op.op_id else op for op in example.ops]
        )
        is_impossible = checker.is_nonlinearizable(StateProbeModel(model), probed)
        if is_impossible is None or checker.is_exhausted:
            return []
        if not is_impossible:
            possible_keys.add(key)
    return [state for state in states if value_key(state) in possible_keys]


def _collect_late_states(
    table: StateTable, ops: Sequence[Operation], class_ids: Sequence[int], last_op: Operation
) -> set[Hashable]:
    """Return the `value_key` of states that any linearization of the other `ops` allows.

    These are the fixed results of updates that began after `last_op`, whose return is the last
    event. A completed update is in every linearization, and a blind one can be appended to any.
    """
    targets = {
        table.target_states[class_id]
        for op, class_id in zip(ops, class_ids, strict=True)
        if op.call > last_op.call and (op.is_certain or table.kinds[class_id] == BLIND)
    }
    return {value_key(table.states[target]) for target in targets - {ILLEGAL}}


def _list_surviving_states(
    table: StateTable, ops: Sequence[Operation], class_ids: Sequence[int], last_op: Operation
) -> list[Any]:
    """List the states of a full table, except those that real time alone rules out.

    `last_op` sees the result of some update. That update cannot have returned before the call of
    another one that returned before `last_op` began.
    """
    updates = [
        (op, table.target_states[class_id])
        for op, class_id in zip(ops, class_ids, strict=True)
        if table.kinds[class_id] != OBSERVER
        and op.f != CHOOSE_START_OP
        and op.op_id != last_op.op_id
    ]
    latest_call = max((op.call for op, _ in updates if op.ret < last_op.call), default=None)
    if latest_call is None:
        return table.states
    targets = {target for op, target in updates if op.ret > latest_call and op.call < last_op.ret}
    if ILLEGAL in targets:  # Some result depends on the earlier state.
        return table.states
    return [table.states[target] for target in sorted(targets)]


class StateProbeModel(ModelWrapper):
    """Adds PROBE_OP to a model. It is legal only in the state with the given `value_key`."""

    def step(self, state: Any, f: str, value: Any, result: Any) -> Any:
        """Return the state after an operation, or None if the operation is illegal.

        The wrapped model handles all real operations. A probe (PROBE_OP) is an artificial read that
        tests for one specific state. The probe is legal only if `value == value_key(state)`.
        """
        if f == PROBE_OP:
            return state if value_key(state) == value else None
        return self.model.step(state, f, value, result)

    def kind(self, f: str, value: Any, result: Any) -> int:
        """Return the category of an operation, such as read-only (OBSERVER).

        The wrapped model classifies all real operations. A probe (PROBE_OP) is an artificial read
        that tests for one specific state, so a probe is read-only.
        """
        return OBSERVER if f == PROBE_OP else self.model.kind(f, value, result)
