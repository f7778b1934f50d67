"""Prove a violation by a minimal subset of the responses, which is possible for any model.

The subset stays invalid whatever the other operations returned, and whether they took effect at any
time after their calls or not at all. Finding it takes many rechecks, and it can be hard to read.
"""

from __future__ import annotations

from collections.abc import Collection, Sequence
from typing import Any

from msgspec.structs import replace

from weaklink.checker.linearizability.encode.operations import Operation, make_optional
from weaklink.checker.linearizability.prove import verify
from weaklink.checker.linearizability.prove.counterexample import (
    MAX_LISTED_OPS,
    Counterexample,
    make_observer_predicate,
    select_by_id,
)
from weaklink.checker.linearizability.prove.explanation import Explanation
from weaklink.checker.linearizability.prove.irrelevant_ops import drop_irrelevant_ops
from weaklink.checker.linearizability.prove.key_violation import KeyViolation
from weaklink.checker.linearizability.prove.messages import generic
from weaklink.checker.linearizability.prove.messages.notes import PROOF_ONLY_NOTE
from weaklink.checker.linearizability.prove.messages.phrases import get_call
from weaklink.checker.linearizability.prove.objects import registers
from weaklink.checker.linearizability.prove.objects.registry import list_arguments
from weaklink.checker.linearizability.prove.possible_states import find_possible_states
from weaklink.checker.linearizability.prove.start_states import HistoryCuts
from weaklink.checker.linearizability.prove.story import is_valid_without
from weaklink.checker.linearizability.prove.subset.relaxed_search import RelaxedSearch
from weaklink.checker.linearizability.prove.subset.required_responses import (
    MAX_RECHECK_WORK,
    describe_hidden_results,
    find_non_echo_increment,
)
from weaklink.checker.models.base import Model
from weaklink.checker.models.collections import CollectionModel
from weaklink.harness.history.values import value_key

MAX_EXPANDED_OPS = 10_000  # From the start of a counterexample to the violation.
OMITTED_RESPONSES_NOTE = (
    "the violation may also depend on the responses to other operations{}, which are not shown"
)


def prove_by_subset(claim: Explanation) -> Explanation:
    """Show the minimal subset, with the best argument that fits it."""
    violation = claim.violation
    subset = find_minimal_subset(claim)
    listed = select_by_id(violation.ops, subset.shown_ids)
    shown = _drop_bystanders(subset)
    if arguments := list_arguments(shown):  # They hold whichever updates are left out.
        return replace(shown, notes=(*arguments, *shown.notes))
    notes = shown.notes
    if len(listed) > MAX_LISTED_OPS or not is_valid_without(violation.model, listed, shown.culprit):
        notes = (PROOF_ONLY_NOTE, *notes)
    if claim.is_from_search:
        notes = (*generic.argue_from_states(shown, _find_states(violation)), *notes)
    return replace(shown, notes=notes)


def find_minimal_subset(claim: Explanation) -> Explanation:
    """Return the operations of a claim with all whose responses the violation needs."""
    violation = claim.violation
    subset = _explain_search_result(violation) if claim.is_from_search else claim
    required_ids = subset.required_ids or violation.responses.find_required(_list_cited_ids(subset))
    subset = replace(subset, required_ids=frozenset(required_ids or ()))
    if subset.culprit.op_id == violation.last_op.op_id:
        subset = registers.blame_older_read(subset)
    subset = _list_required_responses(subset, required_ids)
    cited_ids = _list_cited_ids(subset) | subset.required_ids
    hidden = describe_hidden_results(violation.history, violation.model, violation.ops, cited_ids)
    return replace(subset, notes=(*hidden, *subset.notes))


def _list_cited_ids(explanation: Explanation) -> set[int]:
    """Return the IDs of the operations whose responses an explanation's sentence relies on."""
    op_ids = {op.op_id for op in explanation.ops} - explanation.optional_ids
    if explanation.origin_id is not None:
        op_ids.add(explanation.origin_id)
    return op_ids


def _list_required_responses(
    explanation: Explanation, required_ids: Collection[int] | None
) -> Explanation:
    """Show the operations in `required_ids`, or add a note with their types if they are too many.

    None stands for too many even to summarize.
    """
    violation = explanation.violation
    history = violation.history
    explanation = replace(explanation, required_ids=frozenset())
    if required_ids is None or len(required_ids) > MAX_RECHECK_WORK:
        notes = (OMITTED_RESPONSES_NOTE.format(""),)
        return replace(explanation, optional_ids=frozenset(), notes=notes)
    op_ids = {
        *required_ids,
        *find_non_echo_increment(history, violation.general_model, required_ids),
    }
    explanation = replace(explanation, optional_ids=explanation.optional_ids - op_ids)
    shown_ids = explanation.shown_ids
    missing = op_ids - shown_ids
    if missing and len(shown_ids) + len(missing) > MAX_LISTED_OPS:
        op_names = ", ".join(sorted({history.ops[op_id].f for op_id in missing}))
        return replace(explanation, notes=(OMITTED_RESPONSES_NOTE.format(f" ({op_names})"),))
    return replace(
        explanation, required_ids=frozenset(missing), verified=explanation.verified is not False
    )


def _drop_bystanders(subset: Explanation) -> Explanation:
    """Leave out the operations that a subset has only because they did something else.

    Without its response, a failed operation could have taken effect, and a take from a queue could
    have removed any element. A reader does not need to see each of them.
    """
    violation = subset.violation
    if isinstance(violation.model, CollectionModel):
        return replace(subset, required_ids=frozenset())
    failed = {
        op_id for op_id in subset.required_ids if get_call(violation.history, op_id).is_failed
    }
    return replace(subset, required_ids=subset.required_ids - failed)


def _explain_search_result(violation: KeyViolation) -> Explanation:
    """Describe the core of a violation that a search found, reduced to the required responses."""
    cuts = violation.cuts
    model = violation.model
    last_op = violation.last_op
    example = violation.core
    duplicate = generic.find_duplicate_result(model, cuts.ops, last_op)
    related_op = duplicate or generic.find_source_txn(model, cuts.ops, example, last_op)
    required_ids = violation.responses.find_required(
        {last_op.op_id, (related_op or last_op).op_id}, {op.op_id for op in example.required_ops}
    )
    if required_ids is not None and len(required_ids) <= MAX_LISTED_OPS:
        example = _counterexample_from_ids(cuts, required_ids, () if duplicate else example.ops)
    elif related_op is not None and related_op.op_id not in {op.op_id for op in example.ops}:
        example = replace(example, ops=sorted([*example.ops, related_op], key=lambda op: op.op_id))

    states = _find_states(violation)
    explanation = generic.explain_counterexample(violation, example, last_op, related_op, states)
    verified = verify_counterexample(model, example)
    if not violation.is_short and violation.core.starts_mid_history:
        example = violation.core  # A linearization from the beginning would be too long to find.
    return replace(
        explanation,
        verified=verified,
        required_ids=frozenset(required_ids or ()),
        example=expand_for_linearization(cuts, example),
    )


def _find_states(violation: KeyViolation) -> list[Any]:
    cuts = violation.cuts
    example = cuts.cut_at(-1) if violation.is_short else cuts.with_all_updates(violation.core)
    return find_possible_states(violation.model, example, violation.last_op, violation.budget)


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


def expand_for_linearization(cuts: HistoryCuts, example: Counterexample) -> Counterexample | None:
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
