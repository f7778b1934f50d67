"""Messages for queues, stacks and priority queues: duplicated, reordered or lost values."""

from __future__ import annotations

from collections.abc import Sequence

from msgspec.structs import replace

from weaklink.checker.linearizability.decide.monitors.bad_prefix import Contradiction
from weaklink.checker.linearizability.decide.monitors.collections import (
    TAKEN_TWICE,
    CollectionViolation,
)
from weaklink.checker.linearizability.decide.monitors.element_intervals import NOT_EMPTY
from weaklink.checker.linearizability.encode.operations import Operation
from weaklink.checker.linearizability.prove.counterexample import (
    ViolationExplanation,
    build_explanation,
)
from weaklink.checker.linearizability.prove.messages import phrases
from weaklink.checker.linearizability.prove.messages.phrases import HeadlineContext, describe_op
from weaklink.checker.models.base import UNKNOWN
from weaklink.checker.proof.codes import FindingCode
from weaklink.harness.base.text import join_with_conjunction, pluralize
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
    if not put_count and context.explanation.origin_id is not None:
        return f"the {noun} delivered {value}, though the attempt to put it in had failed"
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
        sentence += phrases.evidence_suffix(history, last_op, mentioned)
    elif violation.kind == TAKEN_TWICE:
        code = FindingCode.DUPLICATE_DELIVERY
        culprit = None
        (second, first, put) = violation.ops
        sentence = phrases.format_conflict(
            history, second, first, f"it was {PAST_PARTICIPLES[put.f]} once"
        )
    else:
        code = FindingCode.UNWRITTEN_VALUE if len(violation.ops) == 1 else FindingCode.FUTURE_VALUE
        culprit = violation.ops[0]
        sentence = _describe_phantom(history, *violation.ops)
    explanation = build_explanation(code, (*violation.ops, last_op), sentence, violation.kind)
    return replace(explanation, culprit=culprit) if culprit and culprit.is_certain else explanation


def _find_culprit(violation: CollectionViolation) -> Operation | None:
    """Return the dequeue or pop to blame for a queue or stack violation.

    Returns None if several pops conflict, and no single pop can be blamed.
    """
    is_ambiguous = violation.pairs[0].put.f == "push" and len(violation.pairs) != 2
    return None if is_ambiguous and violation.kind != NOT_EMPTY else violation.offending_op


def _describe_phantom(history: History, take: Operation, put: Operation | None = None) -> str:
    """Describe a dequeue or pop (`take`) of a value that had not been inserted at the time."""
    if put is None:
        origin_text = phrases.format_unknown_origin(history, take.op_id, take.result, "put in")
        return f"{describe_op(history, take).full_text}, {origin_text}"
    return phrases.format_future_read(history, take, put)


def _describe_disorder(history: History, violation: CollectionViolation) -> str:
    """Describe a queue or stack removal that skipped values that had to be removed first."""
    culprit = _find_culprit(violation)
    pairs = violation.pairs
    values = [formatting.format_value(pair.put.value) for pair in pairs]
    f = pairs[0].put.f
    if culprit is None:
        return (
            "no order of the pushes and pops of "
            f"{join_with_conjunction(values, 'and')} is legal for a stack: at every "
            "moment one of them was present, so one must have been pushed first and popped last, "
            "but none can have been"
        ) + (", whatever the pops without a response took" if violation.indeterminate_takes else "")
    op_text = describe_op(history, culprit).full_text
    if violation.indeterminate_takes:
        return f"{op_text}, though {_describe_surplus(violation, culprit)}"
    if violation.kind == NOT_EMPTY:
        return f"{op_text}, though {_describe_contents(values)}"
    if f == "insert":
        return f"{op_text}, though {_describe_contents(values[1:])} and takes priority"
    relation = "pushed onto" if f == "push" else "enqueued before"
    return f"{op_text}, though {values[1]} had been {relation} it and was still there"


def _describe_surplus(violation: CollectionViolation, culprit: Operation) -> str:
    """Say that the takes without a response do not explain why `culprit` missed some values."""
    takes = violation.indeterminate_takes
    puts = (op for op in violation.ops if op.f not in formatting.REMOVAL_OPS)
    earlier = (op for op in puts if op.call < culprit.ret and op.value != culprit.result)
    values = [formatting.format_value(op.value) for op in earlier]
    listing = join_with_conjunction(values or ["other values"], "and")
    return (
        f"{listing} had to be removed first, which {pluralize(len(takes), takes[0].f)} "
        "without a response cannot explain"
    )


def _describe_contents(values: Sequence[str]) -> str:
    if len(values) == 1:
        return f"{values[0]} was present the whole time"
    return f"at every moment one of {join_with_conjunction(values, 'and')} was present"
