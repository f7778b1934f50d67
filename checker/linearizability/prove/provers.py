"""Explain a non-linearizable key with the first prover that succeeds.

The provers are in the order of how easy their proofs are to read. That is also roughly the order of
their cost, so the minimal subset, which needs many rechecks, is found only if nothing else fits.

A proof is a value without a valid origin, a cycle of orders, a monitor's contradiction, a wrong
count, a conflict among a register's recent operations, or a minimal subset of the results.
"""

from __future__ import annotations

from collections.abc import Callable, Collection
from typing import Any

from msgspec.structs import replace

from weaklink.checker.linearizability.encode.operations import take_prefix
from weaklink.checker.linearizability.prove.claims import state_claim
from weaklink.checker.linearizability.prove.counterexample import (
    MAX_LISTED_OPS,
    Counterexample,
    select_by_id,
)
from weaklink.checker.linearizability.prove.explanation import Explanation
from weaklink.checker.linearizability.prove.findings import classify_violation
from weaklink.checker.linearizability.prove.from_counts import prove_by_count
from weaklink.checker.linearizability.prove.from_cycle import prove_by_cycle
from weaklink.checker.linearizability.prove.from_origin import prove_by_origin
from weaklink.checker.linearizability.prove.from_story import prove_by_story
from weaklink.checker.linearizability.prove.key_violation import KeyViolation
from weaklink.checker.linearizability.prove.messages.phrases import get_call
from weaklink.checker.linearizability.prove.minimal_subset import (
    expand_for_linearization,
    find_minimal_subset,
    prove_by_subset,
)
from weaklink.checker.linearizability.prove.objects import counters_and_lists
from weaklink.checker.linearizability.prove.objects.registry import format_headline, list_arguments
from weaklink.checker.linearizability.prove.partial_linearizations import (
    find_partial_linearizations,
)
from weaklink.checker.linearizability.prove.start_states import is_plain_register
from weaklink.checker.linearizability.prove.story import is_valid_without
from weaklink.checker.linearizability.prove.subset.required_responses import describe_hidden_results
from weaklink.checker.proof.anomaly import Anomaly
from weaklink.checker.proof.exhibits import PartialLinearization
from weaklink.checker.proof.findings import Finding
from weaklink.checker.proof.proof import Proof, make_vertices
from weaklink.nemesis.recorded.intervals import format_fault_context
from weaklink.nemesis.recorded.tenures import find_faults_and_tenures


def prove_by_argument(claim: Explanation) -> Explanation | None:
    """Argue in words about the contradiction that a specialized algorithm found."""
    if claim.is_from_search or not claim.verified or len(claim.shown_ids) > MAX_LISTED_OPS:
        return None
    if not (arguments := list_arguments(claim)):
        return None
    violation = claim.violation
    hidden = describe_hidden_results(
        violation.history, violation.model, violation.ops, claim.shown_ids
    )
    return replace(claim, notes=(*arguments, *hidden))


PROVERS: tuple[Callable[[Explanation], Explanation | None], ...] = (
    prove_by_origin,
    prove_by_cycle,
    prove_by_argument,
    prove_by_count,
    prove_by_story,
    prove_by_subset,  # This one always succeeds.
)


class ExplainedKey:
    """The proof of one key's violation. Its slower details are added on request.

    Attributes:
        anomaly: The anomaly, without those details.
    """

    def __init__(self, key: Any, violation: KeyViolation) -> None:
        self._claim = state_claim(violation)
        self._proof = next(filter(None, (prove(self._claim) for prove in PROVERS)))
        self.anomaly = _build_anomaly(key, self._claim, self._proof)

    @property
    def finding(self) -> Finding:
        """The anomaly's finding."""
        assert self.anomaly.finding is not None
        return self.anomaly.finding

    def add_details(self, *, with_minimal_proof: bool = False) -> Anomaly:
        """Return the anomaly with its partial linearizations, and optionally its minimal subset."""
        proof = replace(self.anomaly.proof, exhibits=self._find_partial_linearizations())
        anomaly = replace(self.anomaly, proof=proof)
        if with_minimal_proof:
            minimal = _build_proof(find_minimal_subset(self._claim))
            if minimal.vertices != proof.vertices or not set(minimal.notes) <= set(proof.notes):
                return replace(anomaly, minimal_proof=minimal)
        return anomaly

    def _find_partial_linearizations(self) -> tuple[PartialLinearization, ...]:
        proof = self._proof
        violation = proof.violation
        model = violation.model
        if violation.is_refuted:
            return ()  # Finding them would repeat the search that was too slow.
        example = proof.example
        is_story = (
            len(proof.ops) > 1
            and not (proof.start_states or proof.optional_ids or proof.required_ids)
            and is_plain_register(model, violation.ops)
            and is_valid_without(model, proof.ops, proof.culprit)
        )
        if is_story:
            ops = list(take_prefix(proof.ops, violation.end_rank))
            example = Counterexample(ops, [model.initial()])
        elif example is None and self._claim.is_from_search and not violation.is_short:
            example = expand_for_linearization(violation.cuts, violation.core)
        return find_partial_linearizations(
            violation.history,
            model,
            violation.ops,
            violation.end_rank,
            example,
            violation.budget,
            is_story=is_story,
        )


def _build_anomaly(key: Any, claim: Explanation, proof: Explanation) -> Anomaly:
    violation = proof.violation
    history = violation.history
    culprit = get_call(history, proof.culprit.op_id)
    last_call = get_call(history, violation.last_op.op_id)
    call_times = [last_call.invoke.time, *(history.ops[op_id].time for op_id in proof.shown_ids)]
    start = min(call_times)
    end = max(*call_times, last_call.end_time, culprit.end_time)
    headline = format_headline(proof)
    return Anomaly(
        proof.sentence + counters_and_lists.counter_bounds_suffix(proof),
        _build_proof(proof),
        window=(start, end),
        key=key,
        headline=headline,
        finding=classify_violation(claim, proof, headline),
        kind=proof.kind,
        fault_context=format_fault_context(
            find_faults_and_tenures(history),
            culprit.invoke.time,
            culprit.end_time,
            start,
            culprit.invoke.node,
            timed=history.is_timed,
        ),
    )


def _build_proof(explanation: Explanation) -> Proof:
    violation = explanation.violation
    op_index = violation.history.op_index
    optional_ids: Collection[int] = explanation.optional_ids
    if optional_ids and not explanation.start_states:  # Indeterminate operations need no remark.
        recorded = select_by_id(violation.ops, optional_ids)
        optional_ids = [op.op_id for op in recorded if op.is_certain]
    return Proof(
        make_vertices(
            map(op_index, explanation.shown_ids),
            op_index(explanation.culprit.op_id),
            set(map(op_index, optional_ids)),
        ),
        explanation.edges,
        explanation.notes,
        label="saw the older value" if explanation.newer_op else "",
        verified=explanation.verified,
        start_states=explanation.start_states,
        omitted_op_count=explanation.omitted_count,
    )
