"""Build the anomaly for a non-linearizable key: a counterexample and its description."""

from __future__ import annotations

from collections.abc import Callable, Collection, Sequence
from functools import partial
from typing import Any

from msgspec.structs import replace

from weaklink.checker.base.violation import location_fields
from weaklink.checker.interface import CheckBudget
from weaklink.checker.linearizability.decide.monitors import counter_bounds, registry
from weaklink.checker.linearizability.decide.monitors.register import (
    RegisterConflict,
    standalone_ops,
)
from weaklink.checker.linearizability.decide.monitors.sets import explain_element_violation
from weaklink.checker.linearizability.decide.portfolio import (
    COUNTER_BOUNDS_ALGORITHM,
    PROJECTION_ALGORITHM,
    KeyVerdict,
    decide_bounded,
)
from weaklink.checker.linearizability.encode.operations import (
    FOREVER,
    Operation,
    OperationTable,
    as_op_table,
    take_prefix,
)
from weaklink.checker.linearizability.prove import verify
from weaklink.checker.linearizability.prove.counterexample import (
    MAX_LISTED_OPS,
    SHORT_HISTORY_OPS,
    Counterexample,
    ViolationExplanation,
    select_by_id,
)
from weaklink.checker.linearizability.prove.from_cycle import explain_by_inference
from weaklink.checker.linearizability.prove.from_search import explain_search_violation
from weaklink.checker.linearizability.prove.lock_counts import explain_by_counting
from weaklink.checker.linearizability.prove.messages import generic, stories
from weaklink.checker.linearizability.prove.messages.arguments import ArgumentWriter
from weaklink.checker.linearizability.prove.messages.phrases import HeadlineContext, get_call
from weaklink.checker.linearizability.prove.objects import (
    counters_and_lists,
    locks_and_ids,
    queues,
    registers,
    sets,
    versions,
)
from weaklink.checker.linearizability.prove.partial_linearizations import (
    find_partial_linearizations,
)
from weaklink.checker.linearizability.prove.start_states import HistoryCuts, is_plain_register
from weaklink.checker.linearizability.prove.story import StoryFinder, is_valid_without
from weaklink.checker.linearizability.prove.subset.required_responses import (
    ResponseMinimizer,
    add_required_responses,
    describe_hidden_results,
)
from weaklink.checker.models.base import UNKNOWN, Model, as_model, step_ignoring_result
from weaklink.checker.models.collections import CollectionModel, SetModel
from weaklink.checker.proof.anomaly import Anomaly
from weaklink.checker.proof.codes import FindingCode
from weaklink.checker.proof.exhibits import PartialLinearization
from weaklink.checker.proof.findings import Finding
from weaklink.checker.proof.proof import Proof, make_vertices
from weaklink.harness.history.history import Call, History
from weaklink.harness.history.values import values_equal
from weaklink.nemesis.recorded.intervals import find_fault_and_epoch_intervals, format_fault_context

OrderFinder = Callable[[], tuple[PartialLinearization, ...]]

# The work limit for testing whether a violation depends on a later response.
RECHECK_SLICES = 64

MONITOR_EXPLAINERS: dict[
    str, Callable[[History, Any, Operation], ViolationExplanation]
] = {  # By monitor name.
    "unique values": registers.explain_violation,
    "append-only": counters_and_lists.explain_violation,
    "queue monitor": queues.explain_violation,
    "stack monitor": queues.explain_violation,
    "priority queue monitor": queues.explain_violation,
    "set monitor": sets.explain_violation,
    "unique ids": locks_and_ids.explain_violation,
    "versions": versions.explain_violation,
}


def explain_key(
    history: History,
    model: Model,
    key: Any,
    ops: Sequence[Operation],
    verdict: KeyVerdict,
    budget: CheckBudget,
    stale_suffix: str = "",
) -> tuple[Anomaly, OrderFinder]:
    """Build the anomaly that explains why the operations `ops` on `key` are not linearizable.

    `verdict` says at which return the check failed, and `budget` limits the search for a small
    counterexample. `stale_suffix` is appended to the headline of a stale read when some staleness
    is allowed, as in ", more than 5 ms earlier".

    Returns:
        The anomaly without its partial linearizations, and a function that finds those.
    """
    original_model = model
    model = as_model(model.specialize([op.f for op in ops]))
    ops = as_op_table(ops)
    end_rank = verdict.end_rank

    # Try the specialized explanations first, and fall back on a search.
    explanation, counterexample = _explain_with_monitor(history, model, ops, end_rank)
    if explanation is None and type(model) is SetModel:
        explanation = _explain_with_projection(history, model, ops, verdict)
    if verdict.algorithm == COUNTER_BOUNDS_ALGORITHM:
        violation = counter_bounds.find_violation(ops)
        assert violation is not None
        explanation = counters_and_lists.explain_bounds_violation(history, violation)
    if explanation is None:
        end_rank = _find_detection_rank(model, ops, end_rank, budget)
    last_op = ops.op_returning_at(end_rank)
    responses = ResponseMinimizer(history, original_model, ops, last_op, budget)
    cuts = None
    if explanation is None:
        cuts = HistoryCuts(model, take_prefix(ops, end_rank))
        explanation, counterexample = explain_search_violation(
            history, cuts, last_op, responses, budget
        )

    required_ids = explanation.required_ids or responses.find_required(_list_cited_ids(explanation))
    explanation = replace(explanation, required_ids=frozenset(required_ids or ()))
    culprit = explanation.culprit or last_op
    context = HeadlineContext(history, model, ops, explanation, culprit, stale_suffix)
    proof = _build_proof(key, original_model, last_op, required_ids, context)
    shown = _list_shown_ops(context, proof)
    find_orders = partial(find_partial_linearizations, history, model, ops, end_rank)
    find_proof_orders: OrderFinder = partial(find_orders, counterexample, budget)
    if verdict.algorithm == COUNTER_BOUNDS_ALGORITHM:
        find_proof_orders = tuple  # Finding them would repeat the search that was too slow.

    def find_story_orders(story_ops: Sequence[Operation]) -> tuple[PartialLinearization, ...]:
        example = Counterexample(list(take_prefix(story_ops, end_rank)), [model.initial()])
        return find_orders(example, budget, is_story=True)

    # The proof is replaced by a cycle, or else a lock's by counts and a register's by a story.
    is_register = is_plain_register(model, cuts.ops if cuts else ops)
    inferred = explain_by_inference(context, shown, last_op, cuts)
    if inferred := inferred or explain_by_counting(context):
        context = replace(context, explanation=inferred, culprit=inferred.culprit or culprit)
        anomaly = _replace_proof(proof, context, last_op)
        is_story = anomaly.minimal_proof and stories.PROOF_ONLY_NOTE not in anomaly.proof.notes
        anomaly = _add_argument(anomaly, context, last_op)
        if is_register and is_story:
            return anomaly, partial(find_story_orders, inferred.ops)
        return anomaly, find_proof_orders

    if is_register and len(shown) > 1:
        cuts = cuts or HistoryCuts(model, take_prefix(ops, end_rank))
        core_ops = explanation.core_ops or take_prefix(shown, end_rank)
        if story := StoryFinder(cuts, ops, last_op, budget).find(core_ops):
            story_context, note = stories.explain_story(context, story, last_op)
            anomaly = _with_notes(_build_anomaly(story_context, key, last_op), note)
            anomaly = _add_argument(anomaly, context, last_op)
            return replace(anomaly, minimal_proof=proof.proof), partial(
                find_story_orders, story.ops
            )

    if len(shown) > MAX_LISTED_OPS or not is_valid_without(model, shown, culprit):
        proof = _with_notes(proof, stories.PROOF_ONLY_NOTE, *proof.proof.notes)
    return _add_argument(_drop_bystanders(proof, context), context, last_op), find_proof_orders


def _with_notes(anomaly: Anomaly, *notes: str) -> Anomaly:
    return replace(anomaly, proof=replace(anomaly.proof, notes=notes))


def _add_argument(anomaly: Anomaly, context: HeadlineContext, last_op: Operation) -> Anomaly:
    """Begin the notes of an anomaly that has no cycle with the reason why no order is valid."""
    if anomaly.proof.cycle:
        return anomaly
    writer = ArgumentWriter(context, anomaly.proof.ops)
    if arguments := writer.list_arguments():  # They hold whichever updates are left out.
        notes = (note for note in anomaly.proof.notes if note != stories.PROOF_ONLY_NOTE)
        return _with_notes(anomaly, *arguments, *notes)
    if anomaly.proof.culprit != context.history.op_index(last_op.op_id):
        return anomaly
    return _with_notes(anomaly, *writer.describe_possible_states(last_op), *anomaly.proof.notes)


def _drop_bystanders(proof: Anomaly, context: HeadlineContext) -> Anomaly:
    """Leave out the operations that a proof cites only because they did something else.

    Without its response, a failed operation could have taken effect, and a take from a queue could
    have removed any element. A reader does not need to see each of them.
    """
    history = context.history
    explanation = context.explanation
    kept_ids = _list_cited_ids(explanation).union(op.op_id for op in explanation.ops)
    bystanders = {
        history.op_index(op_id)
        for op_id in explanation.required_ids - kept_ids
        if isinstance(context.model, CollectionModel) or get_call(history, op_id).is_failed
    }
    full = proof.proof
    kept = tuple(index for index in full.ops if index not in bystanders)
    if kept == full.ops:
        return proof
    assert full.culprit is not None
    vertices = make_vertices(kept, full.culprit, full.optional_ops)
    return replace(proof, proof=replace(full, vertices=vertices), minimal_proof=full)


def _replace_proof(proof: Anomaly, context: HeadlineContext, last_op: Operation) -> Anomaly:
    """Build the anomaly for an inferred explanation. It is classified as the first `proof` is."""
    anomaly = _build_anomaly(context, proof.key, last_op)
    assert proof.finding is not None
    anomaly = replace(anomaly, finding=replace(proof.finding, message=anomaly.headline))
    has_remarks = proof.proof.notes or proof.proof.start_states or proof.proof.omitted_op_count
    if has_remarks or set(anomaly.proof.ops) != set(proof.proof.ops):
        notes = (stories.CYCLE_NOTE,) if anomaly.proof.cycle else ()
        anomaly = replace(_with_notes(anomaly, *notes), minimal_proof=proof.proof)
    if not is_valid_without(context.model, context.explanation.ops, context.culprit):
        anomaly = _with_notes(anomaly, stories.PROOF_ONLY_NOTE, *anomaly.proof.notes)
    return anomaly


def _list_cited_ids(explanation: ViolationExplanation) -> set[int]:
    """Return the IDs of the operations whose responses an explanation relies on."""
    op_ids = {op.op_id for op in explanation.ops} - explanation.optional_ids
    if explanation.origin_id is not None:
        op_ids.add(explanation.origin_id)
    return op_ids


def _list_shown_ops(context: HeadlineContext, proof: Anomaly) -> list[Operation]:
    """Return the operations that a proof lists, with their recorded outcomes."""
    op_ids = _list_cited_ids(context.explanation).union(op.op_id for op in context.explanation.ops)
    listed = set(proof.proof.ops)
    for op_id in context.explanation.required_ids:
        if context.history.op_index(op_id) in listed:
            op_ids.add(op_id)
    return select_by_id(context.ops, op_ids)


def _build_proof(
    key: Any,
    original_model: Model,
    last_op: Operation,
    required_ids: Collection[int] | None,
    context: HeadlineContext,
) -> Anomaly:
    """Build an anomaly that also lists the operations whose responses the violation needs."""
    history = context.history
    explanation = registers.blame_older_read(context, last_op)
    context = replace(context, explanation=explanation, culprit=explanation.culprit or last_op)
    anomaly = _build_anomaly(context, key, last_op)
    anomaly = add_required_responses(history, anomaly, required_ids, original_model)
    cited = set(anomaly.proof.ops) - set(anomaly.proof.optional_ops)
    candidate_ids = _list_cited_ids(explanation).union(required_ids or ())
    cited_ids = {op_id for op_id in candidate_ids if history.op_index(op_id) in cited}
    hidden_results = describe_hidden_results(history, context.model, context.ops, cited_ids)
    return _with_notes(anomaly, *hidden_results, *anomaly.proof.notes)


def make_op_finding(code: FindingCode, message: str, call: Call) -> Finding:
    """Create the finding for an operation that cannot be linearized."""
    fields = {"operation": call.invoke.f, "outcome": call.last_op.type, **location_fields(call)}
    return code.finding(message, **fields)


def _explain_with_monitor(
    history: History, model: Model, ops: OperationTable, end_rank: int
) -> tuple[ViolationExplanation | None, Counterexample | None]:
    """Explain a violation using the model's specialized checking algorithm (its monitor).

    Only events up to number `end_rank` count. The explanation is marked as verified if its
    operations alone have the same kind of violation.

    Returns:
        The explanation, and the counterexample for which to show partial linearizations. Both are
            None if no monitor finds the violation; the second is given only for registers.
    """
    monitor = registry.select_monitor(model, ops)
    if not monitor:
        return None, None
    violation = registry.MONITORS[monitor].explain_violation(model, ops, end_rank)
    if not violation:
        return None, None

    explanation = MONITOR_EXPLAINERS[monitor](history, violation, ops.op_returning_at(end_rank))
    counterexample = None
    value_by_id = {op.op_id: op.value for op in explanation.ops}
    if isinstance(violation, RegisterConflict):
        isolated_ops = standalone_ops(violation, end_rank)
        explanation = replace(
            explanation,
            verified=False,
            optional_ids=frozenset(op.op_id for op in isolated_ops if not op.is_certain),
        )
        # The values differ if a chain was truncated.
        if all(values_equal(op.value, value_by_id.get(op.op_id)) for op in isolated_ops):
            counterexample = Counterexample(isolated_ops, [model.initial()])
    else:
        isolated_ops = [op for op in ops if op.op_id in value_by_id]

    recheck = registry.MONITORS[monitor].explain_violation(model, isolated_ops, end_rank)
    is_same_kind = bool(recheck) and recheck.kind == explanation.kind
    verified = (
        is_same_kind
        and verify.is_nonlinearizable(model, take_prefix(isolated_ops, end_rank)) is not False
    )
    return replace(explanation, verified=verified or explanation.verified), counterexample


def _explain_with_projection(
    history: History, model: Model, ops: OperationTable, verdict: KeyVerdict
) -> ViolationExplanation | None:
    """Explain a set's violation by the operations on one element, or else return None."""
    last_op = ops.op_returning_at(verdict.end_rank)
    if verdict.algorithm == PROJECTION_ALGORITHM:
        candidates = list(ops)
    elif len(ops) > SHORT_HISTORY_OPS:  # With a single read, this takes linear time.
        candidates = [op for op in ops if op.f != "read" or op.op_id == last_op.op_id]
    else:
        return None
    if not (violation := explain_element_violation(candidates, verdict.end_rank)):
        return None
    reads = {op.op_id: op for op in candidates if op.f == "read"}
    original = replace(violation, ops=tuple(reads.get(op.op_id, op) for op in violation.ops))
    verified = verify.is_nonlinearizable(model, violation.ops)
    return replace(sets.explain_violation(history, original, last_op), verified=verified)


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


def _build_anomaly(context: HeadlineContext, key: Any, last_op: Operation) -> Anomaly:
    """Build the plottable Anomaly for the violation in `context`, which `last_op` revealed."""
    history = context.history
    ops = context.ops
    explanation = context.explanation
    culprit = context.culprit
    events = history.ops
    partner = history.partner
    index = history.op_index
    shown_ids = [op.op_id for op in explanation.ops]
    if explanation.origin_id is not None and explanation.origin_id not in shown_ids:
        shown_ids.insert(0, explanation.origin_id)
    start_time = min(events[op_id].time for op_id in (*shown_ids, last_op.op_id))
    last_returns = (partner[last_op.op_id], partner[culprit.op_id])
    end_time = max(events[position].time for position in (*shown_ids, *last_returns))

    optional = explanation.optional_ids
    if not explanation.start_states:  # Indeterminate operations need not be marked as optional.
        optional = frozenset(op.op_id for op in ops if op.op_id in optional and op.is_certain)
    invocation = events[culprit.op_id]
    completion = events[partner[culprit.op_id]]
    fault_suffix = format_fault_context(
        find_fault_and_epoch_intervals(history),
        invocation.time,
        completion.time,
        start_time,
        invocation.node,
        timed=history.is_timed,
    )
    headline = generic.format_headline(context)
    proof = Proof(
        make_vertices(map(index, shown_ids), index(culprit.op_id), set(map(index, optional))),
        explanation.edges,
        label="saw the older value" if explanation.newer_op else "",
        verified=explanation.verified,
        start_states=explanation.start_states,
        omitted_op_count=explanation.omitted_count,
    )
    return Anomaly(
        explanation.sentence + counters_and_lists.counter_bounds_suffix(context),
        proof,
        window=(start_time, end_time),
        key=key,
        headline=headline,
        finding=make_op_finding(explanation.code, headline, get_call(history, culprit.op_id)),
        kind=explanation.kind,
        fault_context=fault_suffix,
    )
