"""Say where a value came from, if no write to its key can have supplied it in time."""

from __future__ import annotations

from typing import Any

from msgspec.structs import replace

from weaklink.checker.linearizability.encode.operations import Operation
from weaklink.checker.linearizability.prove.cells import ElementCells, RegisterCells
from weaklink.checker.linearizability.prove.counterexample import (
    SEARCH_VIOLATION_KIND,
    ViolationExplanation,
)
from weaklink.checker.linearizability.prove.cycle import SourceIndex
from weaklink.checker.linearizability.prove.messages import phrases
from weaklink.checker.linearizability.prove.messages.phrases import HeadlineContext
from weaklink.checker.proof.codes import FindingCode
from weaklink.checker.proof.proof import name_operations
from weaklink.harness.history.formatting import format_value
from weaklink.harness.history.history import History
from weaklink.harness.history.values import value_key

_ORIGIN_CODES = (
    FindingCode.UNWRITTEN_VALUE,
    FindingCode.FAILED_WRITE_VISIBLE,
    FindingCode.FUTURE_VALUE,
)


def explain_origin(context: HeadlineContext, index: SourceIndex) -> ViolationExplanation | None:
    """Explain a value that came from a later write, a failed one, another key, or nowhere.

    Returns None if a write to the key that began in time can have supplied each value that the
    offending operation saw.
    """
    is_register = isinstance(index.cells, RegisterCells)
    if context.model.multi_key or not (is_register or isinstance(index.cells, ElementCells)):
        return None
    for observation in index.cells.list_observations(context.culprit):
        if observation.is_negated or index.accepts_initial(observation):
            continue
        writes = list(index.find(observation))
        if all(write.call > context.culprit.ret for write in writes):
            value = observation.value if is_register else observation.cell
            verb = "written" if is_register else "added"
            if writes:
                first = min(writes, key=lambda write: write.call)
                return _explain_later_write(context, value, first, verb)
            return _explain_missing_write(context, value, verb)
    return None


def _explain_later_write(
    context: HeadlineContext, value: Any, write: Operation, verb: str
) -> ViolationExplanation:
    explanation = context.explanation.with_only([context.culprit, write])
    if not _is_sentence_usable(context):
        sentence = phrases.format_future_read(context.history, context.culprit, write)
        explanation = replace(explanation, sentence=sentence)
    headline = f"{_describe_result(context, value)} before it was {verb} (value from the future)"
    return replace(explanation, headline=headline)


def _explain_missing_write(context: HeadlineContext, value: Any, verb: str) -> ViolationExplanation:
    history = context.history
    culprit = context.culprit
    explanation = context.explanation.with_only([culprit])
    result_text = phrases.describe_op(history, culprit).full_text
    if value_key(culprit.result) != value or culprit.f == "cas":
        result_text += f", having found {format_value(value)}"

    failed_id, reason = phrases.find_failed_write(history, culprit.op_id, value)
    origin_id = _find_write_to_other_key(history, culprit, value) if failed_id is None else None
    argument = _argue_missing_write(context, value, verb, failed_id, origin_id)
    explanation = replace(explanation, argument=argument, headline="")
    if origin_id is not None:
        write = phrases.describe_op_at(history, origin_id)
        fact = f"which was {verb} only to key {format_value(write.key)}"
        return replace(
            explanation,
            origin_id=origin_id,
            headline=f"{_describe_result(context, value)}, {fact} (value from another key)",
            sentence=f"{result_text}, {fact}, by {write.actor}",
        )
    explanation = replace(explanation, origin_id=failed_id)
    if _is_sentence_usable(context) and failed_id == context.explanation.origin_id:
        return explanation
    reason = reason or phrases.format_unknown_origin(history, culprit.op_id, value, verb)
    return replace(explanation, sentence=f"{result_text}, {reason}")


def _argue_missing_write(
    context: HeadlineContext, value: Any, verb: str, failed_id: int | None, foreign_id: int | None
) -> str:
    """Say why the culprit cannot have found `value`.

    `failed_id` is a failed write of the value, and `foreign_id` a write of it to another key.
    """
    culprit_id = context.culprit.op_id
    names = name_operations(i for i in (culprit_id, failed_id, foreign_id) if i is not None)
    text = format_value(value)
    premise = (
        f"{names[culprit_id]} found {text}, which was not there at the start. So an operation "
        f"must have {verb} it."
    )
    if failed_id is not None:
        return (
            f"{premise} {names[failed_id]} tried, but was reported as failed, so it must have had "
            f"no effect. No other operation, drawn or not, can have {verb} {text}."
        )
    if foreign_id is not None:
        key = format_value(context.history.ops[foreign_id].key)
        return (
            f"{premise} No operation on this key can have done so. {names[foreign_id]} has the "
            f"same value, but for key {key}."
        )
    return f"{premise} But no other operation on this key, drawn or not, can have done so."


def _is_sentence_usable(context: HeadlineContext) -> bool:
    """Return whether a monitor has already said where the value came from."""
    explanation = context.explanation
    return explanation.kind != SEARCH_VIOLATION_KIND and explanation.code in _ORIGIN_CODES


def _describe_result(context: HeadlineContext, value: Any) -> str:
    f = context.history.ops[context.culprit.op_id].f
    subject = context.serving_node() or phrases.with_article(phrases.OP_NOUNS.get(f, f))
    return f"{subject} {'found' if f in ('cas', 'contains') else 'returned'} {format_value(value)}"


def _find_write_to_other_key(history: History, reader: Operation, value: Any) -> int | None:
    """Return the ID of the only write of `value` to another key.

    If several operations wrote it, the value is too common to tell where it came from.
    """
    key = value_key(history.ops[reader.op_id].key)
    found = []
    for op_id in history.invocation_indices:
        op = history.ops[op_id]
        if phrases.writes_value(op, value) and value_key(op.key) != key:
            found.append(op_id)
            if len(found) > 1:
                return None
    return found[0] if found and not phrases.get_call(history, found[0]).is_failed else None
