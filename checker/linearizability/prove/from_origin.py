"""Prove a violation by where a value came from, if no write can have supplied it in time."""

from __future__ import annotations

from bisect import bisect_right
from collections.abc import Iterable
from typing import Any

from msgspec.structs import replace

from weaklink.checker.linearizability.encode.operations import Operation
from weaklink.checker.linearizability.prove.cells import ANY_CELL, CellObservation, CellView
from weaklink.checker.linearizability.prove.explanation import Explanation
from weaklink.checker.linearizability.prove.from_cycle import close_cycle, select_view_for_orders
from weaklink.checker.linearizability.prove.messages import phrases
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


def prove_by_origin(claim: Explanation) -> Explanation | None:
    """Explain a value that came from a later write, a failed one, another key, or nowhere.

    Returns None if a write to the key that began in time can have supplied each value that the
    offending operation saw.
    """
    violation = claim.violation
    view = select_view_for_orders(claim)
    if view is None or not view.storing_verb or violation.model.multi_key:
        return None
    cells = view(violation.model, violation.ops, [claim.culprit, *claim.ops])
    called = bisect_right(violation.ops, claim.culprit.ret, key=lambda op: op.call)
    for observation in cells.list_observations(claim.culprit):
        if observation.is_negated or observation.accepts(cells.get_initial_value(observation.cell)):
            continue
        if _find_source(cells, observation, reversed(range(called))):
            continue
        value = cells.get_observed_value(observation)
        write = _find_source(cells, observation, range(called, len(violation.ops)))
        if write is None:
            return _explain_missing_write(claim, value, view.storing_verb)
        return close_cycle(_explain_later_write(claim, value, write, view.storing_verb))
    return None


def _find_source(
    cells: CellView, observation: CellObservation, rows: Iterable[int]
) -> Operation | None:
    """Return the first operation in these rows that can have stored what `observation` found."""
    for row in rows:
        op = cells.ops[row]
        if op.op_id != observation.op.op_id:
            for write in cells.list_writes(op):
                if write.cell in (observation.cell, ANY_CELL) and observation.accepts(write.value):
                    return op
    return None


def _explain_later_write(
    claim: Explanation, value: Any, write: Operation, verb: str
) -> Explanation:
    explanation = claim.with_only([claim.culprit, write])
    if not _is_sentence_usable(claim):
        sentence = phrases.format_future_read(claim.violation.history, claim.culprit, write)
        explanation = replace(explanation, sentence=sentence)
    headline = f"{_describe_result(claim, value)} before it was {verb} (value from the future)"
    return replace(explanation, headline=headline)


def _explain_missing_write(claim: Explanation, value: Any, verb: str) -> Explanation:
    history = claim.violation.history
    culprit = claim.culprit
    explanation = claim.with_only([culprit])
    result_text = phrases.describe_op(history, culprit).full_text
    if value_key(culprit.result) != value or culprit.f == "cas":
        result_text += f", having found {format_value(value)}"

    failed_id, reason = phrases.find_failed_write(history, culprit.op_id, value)
    origin_id = _find_write_to_other_key(history, culprit, value) if failed_id is None else None
    argument = _argue_missing_write(claim, value, verb, failed_id, origin_id)
    explanation = replace(explanation, notes=(argument,), headline="")
    if origin_id is not None:
        write = phrases.describe_op_at(history, origin_id)
        fact = f"which was {verb} only to key {format_value(write.key)}"
        return replace(
            explanation,
            origin_id=origin_id,
            headline=f"{_describe_result(claim, value)}, {fact} (value from another key)",
            sentence=f"{result_text}, {fact}, by {write.actor}",
        )
    explanation = replace(explanation, origin_id=failed_id)
    if _is_sentence_usable(claim) and failed_id == claim.origin_id:
        return explanation
    reason = reason or phrases.format_unknown_origin(history, culprit.op_id, value, verb)
    return replace(explanation, sentence=f"{result_text}, {reason}")


def _argue_missing_write(
    claim: Explanation, value: Any, verb: str, failed_id: int | None, foreign_id: int | None
) -> str:
    """Say why the culprit cannot have found `value`.

    `failed_id` is a failed write of the value, and `foreign_id` a write of it to another key.
    """
    culprit_id = claim.culprit.op_id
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
        key = format_value(claim.violation.history.ops[foreign_id].key)
        return (
            f"{premise} No operation on this key can have done so. {names[foreign_id]} has the "
            f"same value, but for key {key}."
        )
    return f"{premise} But no other operation on this key, drawn or not, can have done so."


def _is_sentence_usable(claim: Explanation) -> bool:
    """Return whether a monitor has already said where the value came from."""
    return not claim.is_from_search and claim.code in _ORIGIN_CODES


def _describe_result(claim: Explanation, value: Any) -> str:
    f = claim.violation.history.ops[claim.culprit.op_id].f
    subject = claim.serving_node() or phrases.with_article(phrases.OP_NOUNS.get(f, f))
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
