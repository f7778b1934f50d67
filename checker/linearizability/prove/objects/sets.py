"""Messages for sets: elements that are missing, duplicated or were never added."""

from __future__ import annotations

from collections.abc import Sequence
from typing import Any

from msgspec.structs import replace

from weaklink.checker.linearizability.decide.monitors.bad_prefix import Contradiction
from weaklink.checker.linearizability.decide.monitors.sets import (
    DIVERGENT_READS,
    DUPLICATE,
    OUT_OF_ORDER,
    WRONG_MEMBERSHIP,
)
from weaklink.checker.linearizability.encode.operations import Operation
from weaklink.checker.linearizability.prove.counterexample import (
    ViolationExplanation,
    build_explanation,
)
from weaklink.checker.linearizability.prove.messages import phrases
from weaklink.checker.linearizability.prove.messages.phrases import HeadlineContext, describe_op
from weaklink.checker.models.base import READ_OPS
from weaklink.checker.models.collections import element_keys
from weaklink.checker.proof.codes import FindingCode
from weaklink.harness.base.text import join_truncated
from weaklink.harness.history import formatting
from weaklink.harness.history.history import History
from weaklink.harness.history.values import value_key


def format_headline(context: HeadlineContext) -> str | None:
    """Summarize a violation of a grow-only set, list or string in one line.

    Returns None if no specific description fits.
    """
    ops = context.ops
    explanation = context.explanation
    culprit = context.culprit
    if any(op.f not in (*READ_OPS, "add", "append", "contains") for op in ops):
        return None  # Elements may have been removed.
    subject = context.serving_node() or "a read"
    adds = [op for op in ops if op.f in ("add", "append") and op.call < culprit.ret]
    acknowledged = [op.value for op in adds if op.ret < culprit.call]
    if culprit.f == "contains":
        return _describe_wrong_lookup(subject, culprit, adds)
    if culprit.f not in READ_OPS:
        return None

    if explanation.kind == DIVERGENT_READS:
        return "two reads contradict each other"
    result = culprit.result or ()
    if isinstance(result, str):
        return _describe_missing(
            subject,
            [text for text in acknowledged if isinstance(text, str) and text not in result],
            acknowledged,
        )
    if not isinstance(result, (tuple, frozenset)):
        return None

    seen = list(map(value_key, result))
    added = [value_key(op.value) for op in adds]
    seen_keys = set(seen)
    known_keys = set(added)
    if unexpected := [value for value in result if value_key(value) not in known_keys]:
        reason = (
            "was never added" if explanation.origin_id is None else "only a failed operation added"
        )
        return f"{subject} returned {formatting.format_value(unexpected[0])}, which {reason}"
    if len(seen_keys) < len(seen) and len(known_keys) == len(added):
        return f"{subject} returned an element twice, though it was added only once"
    if missing := [value for value in acknowledged if value_key(value) not in seen_keys]:
        return _describe_missing(subject, missing, acknowledged)
    reads = (op.result for op in explanation.ops if op.f in READ_OPS and op.ret < culprit.call)
    for earlier in (read for read in reads if isinstance(read, (tuple, frozenset))):
        if vanished := [value for value in earlier if value_key(value) not in seen_keys]:
            value = formatting.format_value(vanished[0])
            return f"{subject} did not return {value}, which an earlier read had seen"
    return None


def _describe_wrong_lookup(subject: str, lookup: Operation, adds: list[Operation]) -> str | None:
    value = formatting.format_value(lookup.value)
    added_keys = {value_key(op.value) for op in adds}
    if lookup.result is True and value_key(lookup.value) not in added_keys:
        return f"{subject} found {value}, which was never added"
    return None if lookup.result else f"{subject} did not find {value}, which had been added"


def _describe_missing(
    subject: str, missing: Sequence[Any], acknowledged: Sequence[Any]
) -> str | None:
    """State that `subject` did not return the `missing` elements, or return None if none are.

    `acknowledged` lists all elements whose addition had been acknowledged.
    """
    if len(missing) == 1:
        value = formatting.format_value(missing[0])
        return f"{subject} did not return {value}, which had been acknowledged"
    count = f"{len(missing):,} of {len(acknowledged):,} acknowledged elements"
    return f"{subject} did not return {count}" if missing else None


def explain_violation(
    history: History, violation: Contradiction, last_op: Operation
) -> ViolationExplanation:
    """Explain a set violation that became evident when `last_op` returned."""
    first = violation.ops[0]
    other = violation.ops[-1]
    failed_id = None
    if violation.kind == WRONG_MEMBERSHIP:
        code = FindingCode.ELEMENT_LOST
        sentence = _describe_lost(history, violation, last_op)
    elif violation.kind == OUT_OF_ORDER:
        code = FindingCode.REAL_TIME_CONFLICT
        sentence = _describe_late(history, first, other, last_op)
    elif violation.kind == DIVERGENT_READS:
        code = FindingCode.DIVERGENT_READS
        sentence = phrases.format_conflict(
            history, first, other, "neither is a subset of the other"
        )
    elif violation.kind == DUPLICATE:
        code = FindingCode.ELEMENT_DUPLICATED
        seen = element_keys(first.result)
        duplicate = next(element for i, element in enumerate(seen) if element in seen[:i])
        duplicate_text = formatting.format_value(duplicate)
        sentence = f"{describe_op(history, first).full_text}, with {duplicate_text} twice"
    else:
        sentence, failed_id = _describe_phantom(history, violation)
        if any(op.f == "add" for op in violation.ops):
            code = FindingCode.FUTURE_VALUE
        else:
            code = (
                FindingCode.UNWRITTEN_VALUE
                if failed_id is None
                else FindingCode.FAILED_WRITE_VISIBLE
            )
    explanation = build_explanation(code, (*violation.ops, last_op), sentence, violation.kind)
    return replace(explanation, origin_id=failed_id)


def _describe_phantom(history: History, violation: Contradiction) -> tuple[str, int | None]:
    """Describe an element that was observed before, or without, being added.

    Returns the sentence, and the ID of a failed add of the element or None.
    """
    readers = (op for op in violation.ops if op.f == "read" or op.result is True)
    reader = min((op for op in readers if op.f != "add"), key=lambda op: op.ret)
    op_text = describe_op(history, reader).full_text
    if add := next((op for op in violation.ops if op.f == "add"), None):
        return phrases.format_future_read(history, reader, add), None
    if reader.f != "read":
        origin_text = phrases.format_unknown_origin(history, reader.op_id, reader.value, "added")
        return f"{op_text}, {origin_text}", None
    calls = (
        call for _, call in phrases.other_calls_on_key(history, reader.op_id) if not call.is_failed
    )
    added = {value_key(call.invoke.value) for call in calls if call.invoke.f == "add"}
    unexpected = [element for element in reader.result if value_key(element) not in added]
    failed_id = None
    reason = ""
    if len(unexpected) == 1:
        failed_id, reason = phrases.find_failed_write(history, reader.op_id, unexpected[0])
    listing = join_truncated([formatting.format_value(element) for element in unexpected])
    hint = phrases.similar_value_hint(history, reader.op_id, unexpected[0])
    return f"{op_text}, with {listing}, {reason or 'which was never added'}{hint}", failed_id


def _describe_late(history: History, high: Operation, low: Operation, last_op: Operation) -> str:
    """Return a sentence about two set operations whose order contradicts real time.

    The responses require `low` to take effect before `high`. However, `high` returned before `low`
    was called. `last_op` is the operation whose response revealed the violation.
    """
    if low.op_id == last_op.op_id:
        return phrases.format_after(history, low, high)
    return (
        f"{describe_op(history, last_op).full_text} cannot be linearized: "
        f"{phrases.format_past_outcome(describe_op(history, high))} before "
        f"{describe_op(history, low)} was called, but the latter must be ordered first"
    )


def _describe_lost(history: History, violation: Contradiction, last_op: Operation) -> str:
    """Return a sentence about a response that contradicts a set's adds and removes.

    `last_op` is the operation with that response. `violation` holds the conflicting operations,
    which all concern the same element.
    """
    removes = [op for op in violation.ops if op.f == "remove"]
    phrase = describe_op(history, last_op)
    value_text = formatting.format_value(violation.value)
    if last_op.f == "contains" and last_op.result is False and not removes:
        return (
            f"{phrase.full_text}, though {value_text} had been added and no client had tried to "
            "remove it"
        )
    if last_op.f == "read":
        is_present = value_key(violation.value) in element_keys(last_op.result)
        return (
            f"{phrase.full_text}, {'with' if is_present else 'without'} {value_text}, which no "
            "order of the operations on that element allows"
        )
    ops_text = f"{len(violation.ops)} operations on {value_text}"
    return f"{phrase.full_text}, which no order of the {ops_text} allows"
