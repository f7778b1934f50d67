"""Explain a violation that a search found, with a counterexample and the possible states."""

from __future__ import annotations

from collections.abc import Sequence
from typing import Any

from msgspec.structs import replace

from weaklink.checker.interface import CheckBudget
from weaklink.checker.linearizability.decide.search.depth_first import reachable_states_during
from weaklink.checker.linearizability.decide.search.state_table import StateTable
from weaklink.checker.linearizability.encode.operations import (
    Operation,
    classify_ops,
    make_optional,
)
from weaklink.checker.linearizability.prove import verify
from weaklink.checker.linearizability.prove.counterexample import (
    MAX_LISTED_OPS,
    SHORT_HISTORY_OPS,
    Counterexample,
    ViolationExplanation,
    make_observer_predicate,
)
from weaklink.checker.linearizability.prove.irrelevant_ops import drop_irrelevant_ops
from weaklink.checker.linearizability.prove.messages import generic
from weaklink.checker.linearizability.prove.start_states import HistoryCuts
from weaklink.checker.linearizability.prove.subset.bounded_check import (
    UNCHOSEN_STATE,
    BoundedChecker,
    to_checkable_history,
)
from weaklink.checker.linearizability.prove.subset.minimize import minimize_counterexample
from weaklink.checker.linearizability.prove.subset.relaxed_search import RelaxedSearch
from weaklink.checker.linearizability.prove.subset.required_responses import ResponseMinimizer
from weaklink.checker.models.base import OBSERVER, Model, ModelWrapper
from weaklink.harness.history.history import History
from weaklink.harness.history.values import value_key

PROBE_OP = "look whether it is this"
MAX_PROBED_STATES = 40  # More than a message can list.
STATE_SEARCH_SLICES = 8  # The work limit for finding the candidate states.
MAX_EXPANDED_OPS = 10_000  # From the start of a counterexample to the violation.
MAX_PROBE_WORK = 40_000  # The work limit for probing all of them.


def explain_search_violation(
    history: History,
    cuts: HistoryCuts,
    last_op: Operation,
    responses: ResponseMinimizer,
    budget: CheckBudget,
) -> tuple[ViolationExplanation, Counterexample | None]:
    """Explain why a key's history stops being linearizable when `last_op` returns.

    Args:
        history: The full history, used to describe operations.
        cuts: Holds the model and the key's operations up to that return.
        last_op: The operation whose return revealed the violation.
        responses: Finds the responses that the violation depends on.
        budget: Limits the search for a small counterexample.

    Returns:
        The explanation, and the counterexample for which to show partial linearizations, if any.
    """
    model = cuts.model
    prefix = cuts.ops
    example = minimized = minimize_counterexample(cuts, last_op, budget)
    states = find_possible_states(
        model,
        cuts.cut_at(-1) if len(prefix) <= SHORT_HISTORY_OPS else cuts.with_all_updates(example),
        last_op,
        budget,
    )

    duplicate = generic.find_duplicate_result(model, prefix, last_op)
    related_op = duplicate or generic.find_source_txn(model, prefix, example, last_op)
    required_ids = responses.find_required(
        {last_op.op_id, (related_op or last_op).op_id}, {op.op_id for op in example.required_ops}
    )
    if required_ids is not None and len(required_ids) <= MAX_LISTED_OPS:
        example = _counterexample_from_ids(cuts, required_ids, () if duplicate else example.ops)
    elif related_op is not None and related_op.op_id not in {op.op_id for op in example.ops}:
        example = replace(example, ops=sorted([*example.ops, related_op], key=lambda op: op.op_id))

    explanation = generic.explain_counterexample(
        history, model, example, last_op, related_op, states
    )
    verified = verify_counterexample(model, example)
    explanation = replace(
        explanation,
        verified=verified,
        required_ids=frozenset(required_ids or ()),
        core_ops=minimized.required_ops,
        possible_states=states,
    )
    if len(prefix) > SHORT_HISTORY_OPS and minimized.starts_mid_history:
        example = minimized  # A linearization from the beginning would be too long to find.
    return explanation, _expand_for_linearization(cuts, example)


def _counterexample_from_ids(
    cuts: HistoryCuts, required_ids: set[int], nearby_ops: Sequence[Operation]
) -> Counterexample:
    """Build a counterexample around the operations whose IDs are in `required_ids`.

    `cuts` supplies the model and the key's operations. Writes from `nearby_ops` are added for
    context, and are marked as optional: they may or may not take effect. If they exceed a total of
    MAX_LISTED_OPS operations, only the latest writes of the returned values are added.
    """
    others = [
        make_optional(op)
        for op in nearby_ops
        if op.op_id not in required_ids and not cuts.is_observer(op)
    ]
    required = [op for op in cuts.ops if op.op_id in required_ids]
    start_states = [cuts.model.initial()]
    relevant = drop_irrelevant_ops(cuts.model, required + others, start_states)
    others = [op for op in reversed(relevant) if op.op_id not in required_ids]
    if len(others) > (room := MAX_LISTED_OPS - len(required)):
        results = {value_key(op.result) for op in required if op.result is not None}
        others = [op for op in others if value_key(op.value) in results] or others
    return Counterexample(sorted(required + others[:room], key=lambda op: op.call), start_states)


def _expand_for_linearization(cuts: HistoryCuts, example: Counterexample) -> Counterexample | None:
    """Return `example` with the writes restored that minimization removed from it.

    Reports show how far a counterexample can be linearized. Without those writes, the linearization
    could get stuck for a false reason, such as a missing lock release. For a register, only the
    writes that some operation could observe are restored.

    `cuts` supplies the key's operations. Return None if the result would cover the whole history up
    to the violation, or if it would be too long.
    """
    if cuts.count_unreturned(example.start_rank) > MAX_EXPANDED_OPS:
        return None
    expanded = cuts.with_all_updates(example)
    original_ids = {op.op_id for op in example.ops}
    if cuts.is_register:
        expanded = cuts.drop_irrelevant(expanded, {op.op_id for op in expanded.ops} - original_ids)
    return (
        expanded
        if example.starts_mid_history or all(op.op_id in original_ids for op in expanded.ops)
        else None
    )


def verify_counterexample(model: Model, example: Counterexample) -> bool | None:
    """Return whether the operations of `example` alone violate linearizability.

    None means undecided. A brute-force search is tried first. If that search takes too long, a
    faster approximation is used, which can confirm a violation but cannot rule one out.
    """
    verdict = verify.is_nonlinearizable(
        model, example.ops, example.start_states, example.optional_ids
    )
    if verdict is not None:
        return verdict
    search = RelaxedSearch(model, example, make_observer_predicate(model, example.ops))
    return (
        search.is_nonlinearizable(
            [op for op in example.ops if op.op_id not in example.optional_ids]
        )
        or None
    )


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
    table = StateTable(start_model, classify_ops(ops)[0])
    is_closed = example.starts_mid_history and table.expand_all(MAX_PROBED_STATES, MAX_PROBE_WORK)
    states = (
        table.states
        if is_closed
        else reachable_states_during(start_model, ops, last_op, STATE_SEARCH_SLICES)
    )
    if states is None or len(states) > MAX_PROBED_STATES:
        return []

    checker = BoundedChecker(budget, MAX_PROBE_WORK)
    possible_states = []
    for state in states:
        if state is UNCHOSEN_STATE:
            continue
        probe = Operation(
            PROBE_OP, value_key(state), None, last_op.call, last_op.ret, last_op.op_id
        )
        probed = replace(
            example, ops=[probe if op.op_id == last_op.op_id else op for op in example.ops]
        )
        is_impossible = checker.is_nonlinearizable(StateProbeModel(model), probed)
        if is_impossible is None or checker.is_exhausted:
            return []
        if not is_impossible:
            possible_states.append(state)
    return possible_states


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
