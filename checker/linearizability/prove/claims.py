"""State the claim about a violation: what is known before a proof is sought.

A specialized algorithm names the kind of violation and its operations at little cost. A search
knows only the operation at which it failed.
"""

from __future__ import annotations

from collections.abc import Sequence

from msgspec.structs import replace

from weaklink.checker.interface import CheckBudget
from weaklink.checker.linearizability.decide.monitors import registry
from weaklink.checker.linearizability.decide.portfolio import decide_bounded
from weaklink.checker.linearizability.encode.operations import FOREVER, Operation, take_prefix
from weaklink.checker.linearizability.prove.counterexample import Counterexample, select_by_id
from weaklink.checker.linearizability.prove.explanation import Explanation
from weaklink.checker.linearizability.prove.key_violation import KeyViolation
from weaklink.checker.linearizability.prove.messages import generic
from weaklink.checker.models.base import UNKNOWN, Model, step_ignoring_result
from weaklink.harness.base.plugins import import_object
from weaklink.harness.history.values import values_equal

# The work limit for testing whether a violation depends on a later response.
RECHECK_SLICES = 64


def state_claim(violation: KeyViolation) -> Explanation:
    """Return the contradiction that a specialized algorithm finds, or else the last operation."""
    return _ask_monitor(violation) or _ask_refutation(violation) or _state_search_result(violation)


def _ask_monitor(violation: KeyViolation) -> Explanation | None:
    model = violation.model
    name = registry.select_monitor(model, violation.ops)
    if name is None or violation.is_refuted:
        return None
    monitor = registry.MONITORS[name]
    contradiction = monitor.algorithm.explain_violation(model, violation.ops, violation.end_rank)
    if not contradiction:
        return None
    claim: Explanation = import_object(monitor.explainer)(violation, contradiction)
    if claim.verified is None:
        recorded = select_by_id(violation.ops, {op.op_id for op in claim.ops})
        if violation.is_confirmed_by(monitor.algorithm, recorded, claim.kind):
            return replace(claim, verified=True)
    return claim


def _ask_refutation(violation: KeyViolation) -> Explanation | None:
    name = registry.select_refutation(violation.model)
    if name is None:
        return None
    claim: Explanation | None = import_object(registry.REFUTATIONS[name].explainer)(violation)
    return claim


def _state_search_result(violation: KeyViolation) -> Explanation:
    """Blame the last operation, which may contradict itself or repeat the result of another."""
    model = violation.model
    violation = violation.with_end(
        _find_detection_rank(model, violation.ops, violation.end_rank, violation.budget)
    )
    last_op = violation.last_op
    duplicate = generic.find_duplicate_result(model, violation.cuts.ops, last_op)
    example = Counterexample([duplicate, last_op] if duplicate else [last_op], [model.initial()])
    return generic.explain_counterexample(violation, example, last_op, duplicate, ())


def _find_detection_rank(
    model: Model, ops: Sequence[Operation], search_end: int, budget: CheckBudget
) -> int:
    """Return the number of the first event at which clients could see the violation.

    `search_end` is the event at which the linearizability search failed. That event can be too
    early, because the search knows all responses in advance. For example, if two transactions each
    saw the other's write, only the second response reveals the problem.

    If the check cannot establish a later event, the result is `search_end`.
    """
    initial = model.initial()
    pending = [
        op
        for op in ops
        if op.call <= search_end < op.ret < FOREVER
        and not values_equal(op.result, op.value)  # An echo carries no information.
        and step_ignoring_result(model, initial, op.f, op.value)
        not in (None, initial)  # Excludes reads.
    ]
    for end_rank in [search_end, *sorted(op.ret for op in pending)]:
        if not pending or budget.exceeded_limit():
            return search_end
        open_ids = {op.op_id for op in pending if op.ret > end_rank}
        known_ops = [
            Operation(op.f, op.value, UNKNOWN, op.call, op.ret, op.op_id)
            if op.op_id in open_ids
            else op
            for op in take_prefix(ops, end_rank)
        ]
        verdict, _ = decide_bounded(model, known_ops, RECHECK_SLICES)
        if verdict is None:
            return search_end
        if not verdict.valid:
            return end_rank
    return search_end
