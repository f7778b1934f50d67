"""Build the anomaly for a non-linearizable key: a counterexample and its description."""

from __future__ import annotations

from collections.abc import Callable, Collection, Sequence
from functools import partial
from typing import Any

from msgspec.structs import replace

from weaklink.checker.base.violation import location_fields
from weaklink.checker.linearizability.dispatch.portfolio import (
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
from weaklink.checker.linearizability.explain import verify
from weaklink.checker.linearizability.explain.counterexample import (
    MAX_LISTED_OPS,
    SHORT_HISTORY_OPS,
    Counterexample,
    ViolationExplanation,
    fold_cas_chains,
)
from weaklink.checker.linearizability.explain.from_search import explain_search_violation
from weaklink.checker.linearizability.explain.messages import (
    counters_and_lists,
    generic,
    locks_and_ids,
    queues,
    registers,
    sets,
    stories,
    versions,
)
from weaklink.checker.linearizability.explain.messages.phrases import HeadlineContext, get_call
from weaklink.checker.linearizability.explain.partial_linearizations import (
    find_partial_linearizations,
)
from weaklink.checker.linearizability.explain.required_responses import (
    ResponseMinimizer,
    add_required_responses,
    describe_hidden_results,
)
from weaklink.checker.linearizability.explain.start_states import HistoryCuts, is_plain_register
from weaklink.checker.linearizability.explain.story import (
    StoryFinder,
    add_unique_writes,
    is_valid_without,
    select_by_id,
)
from weaklink.checker.linearizability.monitors import counter_bounds, registry
from weaklink.checker.linearizability.monitors.register import RegisterConflict, standalone_ops
from weaklink.checker.linearizability.monitors.sets import explain_element_violation
from weaklink.checker.models.base import UNKNOWN, Model, as_model, step_ignoring_result
from weaklink.checker.models.collections import SetModel
from weaklink.harness.analysis.fault_intervals import (
    find_fault_and_epoch_intervals,
    format_fault_context,
)
from weaklink.harness.contracts.checker import (
    Anomaly,
    CheckBudget,
    DependencyEdge,
    FoldedChain,
    PartialLinearization,
)
from weaklink.harness.contracts.findings import Finding, FindingCode
from weaklink.harness.history.history import Call, History
from weaklink.harness.history.values import values_equal

MAX_WINDOW_OPS = 500  # The operations nearest to the failing one are kept.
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
) -> tuple[Anomaly, Callable[[], tuple[PartialLinearization, ...]]]:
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
    context = HeadlineContext(history, model, ops, explanation, last_op, stale_suffix)
    build_proof = partial(_build_proof, key, original_model, last_op, required_ids)
    proof = build_proof(context)
    list_shown = partial(_list_shown_ops, context, proof)  # This scans all operations.
    find_orders = partial(find_partial_linearizations, history, model, ops, end_rank)
    find_proof_orders = partial(find_orders, counterexample, budget)

    # A register's proof is extended to a story, or else replaced by one.
    if is_plain_register(model, cuts.ops if cuts else ops):
        if cuts is None or explanation.code == FindingCode.SELF_CONTRADICTION:
            extended = add_unique_writes(model, ops, explanation, list_shown(), last_op)
            if extended is explanation:
                return proof, find_proof_orders
            if extended:
                anomaly = build_proof(replace(context, explanation=extended))
                return replace(anomaly, minimal_proof=proof), find_proof_orders
        cuts = cuts or HistoryCuts(model, take_prefix(ops, end_rank))
        core_ops = explanation.core_ops or take_prefix(list_shown(), end_rank)
        if story := StoryFinder(cuts, ops, last_op, budget).find(core_ops):
            context, note = stories.explain_story(context, story, cuts.ops, last_op)
            anomaly = _build_anomaly(context, key, last_op)
            example = Counterexample(list(take_prefix(story.ops, end_rank)), [model.initial()])
            find_story_orders = partial(find_orders, example, budget, is_story=True)
            return replace(anomaly, notes=(note,), minimal_proof=proof), find_story_orders

    shown = list_shown()
    marked = explanation.culprit or last_op
    if len(shown) > MAX_LISTED_OPS or not is_valid_without(model, shown, marked):
        proof = replace(proof, notes=(stories.PROOF_ONLY_NOTE, *proof.notes))
    if verdict.algorithm == COUNTER_BOUNDS_ALGORITHM:
        return proof, lambda: ()  # Finding them would repeat the search that was too slow.
    return proof, find_proof_orders


def _list_cited_ids(explanation: ViolationExplanation) -> set[int]:
    """Return the IDs of the operations whose responses an explanation relies on."""
    op_ids = {op.op_id for op in explanation.ops} - explanation.optional_ids
    if explanation.failed_op_id is not None:
        op_ids.add(explanation.failed_op_id)
    return op_ids


def _list_shown_ops(context: HeadlineContext, proof: Anomaly) -> list[Operation]:
    """Return the operations that a proof lists or folds, with their recorded outcomes."""
    op_ids = _list_cited_ids(context.explanation).union(op.op_id for op in context.explanation.ops)
    listed = set(proof.counterexample)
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
    cited = set(anomaly.counterexample) - set(anomaly.optional_ops)
    candidate_ids = _list_cited_ids(explanation).union(required_ids or ())
    cited_ids = {op_id for op_id in candidate_ids if history.op_index(op_id) in cited}
    hidden_results = describe_hidden_results(history, context.model, context.ops, cited_ids)
    return replace(anomaly, notes=(*hidden_results, *anomaly.notes))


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
    """Build the plottable Anomaly for the violation in `context`, which `last_op` revealed.

    It includes the concurrent operations on `key`, and names any fault that was active.
    """
    history = context.history
    ops = context.ops
    explanation = context.explanation
    culprit = context.culprit
    events = history.ops
    partner = history.partner
    index = history.op_index
    end_time = events[partner[last_op.op_id]].time
    shown_ids = [op.op_id for op in explanation.ops]
    if explanation.failed_op_id is not None and explanation.failed_op_id not in shown_ids:
        shown_ids.insert(0, explanation.failed_op_id)
    start_time = min(events[op_id].time for op_id in (*shown_ids, last_op.op_id))
    times = history.times  # Unlike `events`, this decodes no lines of a long history.
    overlapping = [
        op
        for op in ops
        if (op.ret == FOREVER or times[partner[op.op_id]] >= start_time)
        and times[op.op_id] <= end_time
    ]
    overlapping.sort(key=lambda op: abs(times[op.op_id] - times[last_op.op_id]))
    nearby = overlapping[:MAX_WINDOW_OPS]

    edges, folds = fold_cas_chains(explanation.edges, last_op.op_id)
    hidden = {op_id for fold in folds for op_id in fold.ops}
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
    return Anomaly(
        headline=headline,
        finding=make_op_finding(explanation.code, headline, get_call(history, culprit.op_id)),
        description=explanation.sentence
        + counters_and_lists.counter_bounds_suffix(context)
        + fault_suffix,
        violating_op=index(culprit.op_id),
        counterexample=tuple(
            dict.fromkeys(index(op_id) for op_id in shown_ids if op_id not in hidden)
        ),
        window_ops=tuple(
            sorted({index(op_id) for op_id in (*(op.op_id for op in nearby), *shown_ids)})
        ),
        window=(start_time, end_time),
        edges=to_history_edges(history, edges),
        key=key,
        kind=explanation.kind,
        verified=explanation.verified,
        start_states=explanation.start_states,
        violation_label="saw the older value" if explanation.newer_op else "",
        folded_chains=tuple(
            FoldedChain(index(fold.source), index(fold.target), tuple(map(index, fold.ops)))
            for fold in folds
        ),
        optional_ops=tuple(index(op.op_id) for op in explanation.ops if op.op_id in optional),
        omitted_op_count=explanation.omitted_count,
    )


def to_history_edges(
    history: History, edges: Sequence[DependencyEdge]
) -> tuple[DependencyEdge, ...]:
    """Convert the endpoints of edges from operation IDs to the history's op indices."""
    index = history.op_index
    return tuple(replace(e, source=index(e.source), target=index(e.target)) for e in edges)
