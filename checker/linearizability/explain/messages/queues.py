"""Messages for queues, stacks and priority queues: duplicated, reordered or lost values.

Every edge is a necessary ordering. "rt" is real time, "taken" links a put to the take of its value,
"order" means that one value must leave before another, and "unseen" means that a take must precede
the put of a value that would block it.
"""

from __future__ import annotations

from collections.abc import Sequence

from msgspec.structs import replace

from weaklink.checker.linearizability.encode.operations import Operation
from weaklink.checker.linearizability.explain.counterexample import (
    ViolationExplanation,
    build_explanation,
    real_time_edge,
    real_time_edges,
)
from weaklink.checker.linearizability.explain.messages import phrases
from weaklink.checker.linearizability.explain.messages.phrases import HeadlineContext, describe_op
from weaklink.checker.linearizability.monitors.bad_prefix import Contradiction
from weaklink.checker.linearizability.monitors.collections import (
    TAKEN_TWICE,
    CollectionViolation,
    PutTakePair,
)
from weaklink.checker.linearizability.monitors.element_intervals import NOT_EMPTY
from weaklink.checker.models.base import UNKNOWN
from weaklink.harness.contracts.checker import DependencyEdge
from weaklink.harness.contracts.findings import FindingCode
from weaklink.harness.history import formatting
from weaklink.harness.history.history import History
from weaklink.harness.history.values import values_equal

COLLECTION_NOUNS = {"fifo-queue": "queue", "priority-queue": "queue", "stack": "stack"}
PAST_PARTICIPLES = {"enqueue": "enqueued", "push": "pushed", "insert": "inserted"}


def format_headline(context: HeadlineContext) -> str | None:
    """Summarize a queue or stack violation in one line, or return None if no wording fits."""
    noun = COLLECTION_NOUNS[context.model_name]
    ops = context.ops
    culprit = context.culprit
    if culprit.f not in formatting.REMOVAL_OPS or culprit.result is UNKNOWN:
        return None
    if culprit.result is None or context.explanation.kind == NOT_EMPTY:
        return f"the {noun} said that it was empty when it was not"
    value = formatting.format_value(culprit.result)
    puts = [op for op in ops if op.f not in formatting.REMOVAL_OPS and op.call < culprit.ret]
    put_count = sum(values_equal(op.value, culprit.result) for op in puts)
    takes = [op for op in ops if op.f in formatting.REMOVAL_OPS and op.ret <= culprit.ret]
    if not put_count:
        return f"the {noun} delivered {value}, which was never put in"
    if sum(values_equal(op.result, culprit.result) for op in takes) > put_count:
        return f"the {noun} delivered {value} {'twice' if put_count == 1 else 'too often'}"
    return f"the {noun} delivered {value} out of order"


def explain_violation(
    history: History, violation: Contradiction, last_op: Operation
) -> ViolationExplanation:
    """Explain a queue or stack violation that became evident when `last_op` returned."""
    if isinstance(violation, CollectionViolation):
        code = (
            FindingCode.FALSE_EMPTY
            if violation.kind == NOT_EMPTY
            else FindingCode.OUT_OF_ORDER_DELIVERY
        )
        culprit = _find_culprit(violation)
        mentioned = [violation.offending_op, *(pair.put for pair in violation.pairs)]
        sentence = _describe_disorder(history, violation)
        edges = _forced_edges(violation)
        if unknown_takes := violation.indeterminate_takes:
            takes_text = (
                unknown_takes[0].f
                if len(unknown_takes) == 1
                else f"{len(unknown_takes)} {unknown_takes[0].f} operations"
            )
            sentence += f", regardless of what the indeterminate {takes_text} took"
        sentence += phrases.evidence_suffix(history, last_op, mentioned)
    elif violation.kind == TAKEN_TWICE:
        code = FindingCode.DUPLICATE_DELIVERY
        culprit = None
        (second, first, put) = violation.ops
        sentence = phrases.format_conflict(
            history, second, first, f"it was {PAST_PARTICIPLES[put.f]} once"
        )
        edges = [_taken_edge(PutTakePair(put, take)) for take in (first, second)]
    else:
        code = FindingCode.UNWRITTEN_VALUE if len(violation.ops) == 1 else FindingCode.FUTURE_VALUE
        culprit = violation.ops[0]
        sentence, edges = _describe_phantom(history, *violation.ops)
    explanation = build_explanation(
        code, (*violation.ops, last_op), edges, sentence, violation.kind
    )
    return replace(explanation, culprit=culprit) if culprit and culprit.is_certain else explanation


def _find_culprit(violation: CollectionViolation) -> Operation | None:
    """Return the dequeue or pop to blame for a queue or stack violation.

    Returns None if several pops conflict, and no single pop can be blamed.
    """
    is_ambiguous = violation.pairs[0].put.f == "push" and len(violation.pairs) != 2
    return None if is_ambiguous and violation.kind != NOT_EMPTY else violation.offending_op


def _describe_phantom(
    history: History, take: Operation, put: Operation | None = None
) -> tuple[str, list[DependencyEdge]]:
    """Describe a dequeue or pop (`take`) of a value that had not been inserted at the time."""
    if put is None:
        origin_text = phrases.format_unknown_origin(history, take.op_id, take.result, "put in")
        return f"{describe_op(history, take).full_text}, {origin_text}", []
    edges = [real_time_edge(take.op_id, put.op_id), _taken_edge(PutTakePair(put, take))]
    return phrases.format_future_read(history, take, put), edges


def _describe_disorder(history: History, violation: CollectionViolation) -> str:
    """Describe a queue or stack removal that skipped values that had to be removed first."""
    culprit = _find_culprit(violation)
    pairs = violation.pairs
    values = [formatting.format_value(pair.put.value) for pair in pairs]
    f = pairs[0].put.f
    if culprit is None:
        return (
            "no order of the pushes and pops of "
            f"{formatting.join_with_conjunction(values, 'and')} is legal for a stack: at every "
            "moment one of them was present, so one must have been pushed first and popped last, "
            "but none can have been"
        )
    op_text = describe_op(history, culprit).full_text
    if violation.kind == NOT_EMPTY:
        return f"{op_text}, though {_describe_contents(values)}"
    if f == "insert":
        return f"{op_text}, though {_describe_contents(values[1:])} and takes priority"
    relation = "pushed onto" if f == "push" else "enqueued before"
    sentence = f"{op_text}, though {values[1]} had been {relation} it and was still there"
    if pairs[1].take is None:
        return sentence
    take = describe_op(history, pairs[1].take)
    return f"{sentence}: {take.request_text} of it by {take.actor} was only called later"


def _describe_contents(values: Sequence[str]) -> str:
    if len(values) == 1:
        return f"{values[0]} was present the whole time"
    return f"at every moment one of {formatting.join_with_conjunction(values, 'and')} was present"


def _forced_edges(violation: CollectionViolation) -> list[DependencyEdge]:
    """Return the arrows to draw between the operations of a queue or stack violation.

    Each arrow says that one operation must precede another. Arrows show real-time order, and link
    each insertion to the removal of the same value. If a removal skipped values, further arrows
    connect that removal to the skipped values.
    """
    ops = violation.ops
    precedes = {(a.op_id, b.op_id) for a in ops for b in ops if a.ret < b.call}
    edges = real_time_edges(ops)
    edges += [_taken_edge(pair) for pair in violation.pairs if pair.take is not None]
    # An indeterminate take may have removed a blocking value.
    first = None if violation.indeterminate_takes else violation.offending_op
    blockers = violation.pairs if violation.kind == NOT_EMPTY else violation.pairs[1:]
    if first is None or not _is_blocked_in_real_time(violation, first, blockers, precedes):
        return edges
    for pair in blockers:
        label = "its value had to be removed first"
        if pair.put.f == "push":
            label = "its value was higher on the stack"
        if pair.take is not None:
            edges.append(DependencyEdge(pair.take.op_id, first.op_id, "order", label))
        else:
            edges.append(
                DependencyEdge(first.op_id, pair.put.op_id, "unseen", "did not find this value")
            )
    return edges


def _is_blocked_in_real_time(
    violation: CollectionViolation,
    take: Operation,
    blockers: Sequence[PutTakePair],
    precedes: set[tuple[int, int]],
) -> bool:
    """Return whether real-time order alone proves that a removal skipped a value.

    Args:
        violation: The queue or stack violation.
        take: The offending removal, such as a dequeue or pop.
        blockers: The insertion and removal of each value that had to be removed before `take`.
        precedes: The `(a, b)` pairs of operation IDs where `a` returned before `b` was called.
    """
    if violation.kind != NOT_EMPTY and take.f != "extract-min":
        return len(blockers) == 1
    previous = take
    for pair in blockers:
        if (pair.put.op_id, previous.op_id) not in precedes:
            return False
        if pair.take is None:
            return True
        previous = pair.take
    return (take.op_id, previous.op_id) in precedes


def _taken_edge(pair: PutTakePair) -> DependencyEdge:
    """Create the plot edge from the insertion of a value to its removal."""
    assert pair.take is not None
    return DependencyEdge(
        pair.put.op_id, pair.take.op_id, "taken", formatting.format_value(pair.put.value)
    )
