"""Phrases shared by the messages of all models."""

from __future__ import annotations

from collections.abc import Iterable, Iterator
from typing import Any

from msgspec import UNSET

from weaklink.checker.base.violation import format_process
from weaklink.checker.linearizability.encode.operations import Operation
from weaklink.checker.models.base import READ_OPS
from weaklink.harness.base.durations import format_duration
from weaklink.harness.history import formatting
from weaklink.harness.history.history import Call, History
from weaklink.harness.history.op import Op
from weaklink.harness.history.values import freeze, values_equal

OP_NOUNS = {"txn": "transaction", "cas": "compare-and-set", "get": "read", "contains": "lookup"}
_PUT_OPS = ("write", "put", "add", "append", "enqueue", "push", "insert")


def describe_op(history: History, op: Operation) -> formatting.CallDescription:
    """Describe an operation for use in a message."""
    return describe_op_at(history, op.op_id)


def describe_op_at(history: History, op_id: int) -> formatting.CallDescription:
    """Describe the operation invoked at position `op_id` of `history.ops`."""
    return formatting.describe_call(get_call(history, op_id), history.is_timed)


def get_call(history: History, op_id: int) -> Call:
    """Return the invocation at position `op_id` of `history.ops`, paired with its completion."""
    end = history.partner[op_id]
    return Call(history.ops[op_id], history.ops[end] if end >= 0 else None)


def format_after(history: History, later: Operation, earlier: Operation) -> str:
    """Describe `later` as happening after `earlier` had completed.

    For example: "read by process 3 returned 4 at 9 ms, 2 ms after write 7 by process 1 had been
    acknowledged".
    """
    second = describe_op(history, later)
    first = describe_op(history, earlier)
    if get_call(history, later.op_id).is_indeterminate:
        return f"{second} was called after {format_past_outcome(first)}"
    gap = "after"
    if second.end_time is not None and first.end_time is not None:
        gap_ns = second.end_time - first.end_time
        gap = f"{format_duration(gap_ns)} after" if gap_ns else "at the same moment as"
    return f"{second.full_text}, {gap} {format_past_outcome(first)}"


def format_past_outcome(phrase: formatting.CallDescription) -> str:
    """Describe an outcome in the past perfect: "write 7 by process 1 had been acknowledged"."""
    outcome = str(phrase.outcome)
    if outcome.startswith("was "):
        outcome = "been " + outcome.removeprefix("was ").partition(",")[0]
    article = "a " if phrase.request_text.startswith(tuple(READ_OPS)) else ""
    return f"{article}{phrase} had {outcome}"


def format_conflict(history: History, first: Operation, second: Operation, reason: str) -> str:
    """Describe two operations, followed by the `reason` why their results conflict."""
    first_text, second_text = (describe_op(history, op).full_text for op in (first, second))
    return f"{first_text}, and {second_text}: {reason}"


def format_future_read(history: History, reader: Operation, writer: Operation) -> str:
    """State that `reader` returned before `writer`, whose effect it saw, was called."""
    reader_text = describe_op(history, reader).full_text
    return f"{reader_text}, before {describe_op(history, writer)} was called"


def evidence_suffix(
    history: History, last_op: Operation, mentioned: Iterable[Operation | None]
) -> str:
    """Return a clause that cites `last_op` as evidence, to end an error message.

    The clause has the form ", as <description of last_op> shows". `mentioned` lists the operations
    that the message already names. Return "" if `last_op` is one of them.
    """
    is_mentioned = any(op is not None and op.op_id == last_op.op_id for op in mentioned)
    return "" if is_mentioned else f", as {describe_op(history, last_op).full_text} shows"


def with_article(noun: str) -> str:
    """Prefix a noun with "a" or "an"."""
    return f"{'an' if noun[:1] in 'aeiou' else 'a'} {noun}"


def format_unknown_origin(history: History, op_id: int, value: Any, verb: str) -> str:
    """Return "which was never <verb>" for `value`, noting any similar value used on the key.

    `verb` is a past participle, such as "written" or "added". The key is that of operation `op_id`.
    """
    return f"which was never {verb}{similar_value_hint(history, op_id, value)}"


def other_calls_on_key(history: History, op_id: int) -> Iterator[tuple[int, Call]]:
    """Yield `(op_id, call)` for every other operation on the same key as operation `op_id`."""
    ops = history.ops
    op_ids = (
        i
        for i in history.invocation_indices
        if i != op_id and values_equal(ops[i].key, ops[op_id].key)
    )
    return ((i, get_call(history, i)) for i in op_ids)


def similar_value_hint(history: History, op_id: int, wanted: Any) -> str:
    """Return a hint if a value that resembles `wanted` was used on the key of `op_id`, else "".

    For example, 1, 1.0 and "1" are three different values in JSON and EDN.
    """
    for value in (freeze(call.invoke.value) for _, call in other_calls_on_key(history, op_id)):
        contains_wanted = type(value) is tuple and any(values_equal(part, wanted) for part in value)
        is_similar = contains_wanted or _normalize_value(value) == _normalize_value(wanted)
        if value is not None and not values_equal(value, wanted) and is_similar:
            return (
                f" ({formatting.format_value(value)} appears in the history, but is a different "
                "value)"
            )
    return ""


def find_failed_write(history: History, op_id: int, wanted: Any) -> tuple[int | None, str]:
    """Find a failed operation that tried to write `wanted` to the key of operation `op_id`.

    Returns its ID and a phrase that describes it, or `(None, "")`.
    """
    for i, call in other_calls_on_key(history, op_id):
        if i > history.partner[op_id] >= 0:  # Invoked too late to have been observed.
            break
        if call.is_failed and writes_value(call.invoke, wanted):
            error_text = "" if call.last_op.error is UNSET else f" ({call.last_op.error})"
            verb = "write" if call.invoke.f in formatting.WRITE_OPS else "add"
            return (
                i,
                f"which only the failed {call.invoke.f} by {format_process(call)}{error_text} "
                f"tried to {verb}",
            )
    return None, ""


def writes_value(invocation: Op, value: Any) -> bool:
    """Return whether an operation tried to write or add `value`."""
    argument = invocation.value
    if invocation.f == "cas" and isinstance(argument, (list, tuple)) and len(argument) == 2:
        return values_equal(argument[1], value)
    return invocation.f in _PUT_OPS and values_equal(argument, value)


def _normalize_value(value: Any) -> str:
    """Convert a value to a string under which 1, 1.0 and "1" are equal."""
    is_integral = type(value) is float and value.is_integer()
    return str(int(value) if is_integral else value)
