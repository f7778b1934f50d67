"""Phrases that the sentences of all models share."""

from __future__ import annotations

from collections.abc import Iterable, Iterator, Sequence
from typing import Any

from msgspec import UNSET, Struct

from weaklink.checker.base.violation import format_process
from weaklink.checker.linearizability.encode.operations import Operation
from weaklink.checker.linearizability.explain.counterexample import ViolationExplanation
from weaklink.checker.models.base import READ_OPS, Model, freeze, strict_equal
from weaklink.harness.base.durations import format_duration
from weaklink.harness.history import formatting
from weaklink.harness.history.history import Call, History


class HeadlineContext(Struct, frozen=True):
    """What a headline is made from: the tasks of a key, their story, and the one that is wrong."""

    history: History
    model: Model
    ops: Sequence[Operation]
    explanation: ViolationExplanation
    culprit: Operation
    # how long before a stale read the newer value was there, if that matters
    stale_suffix: str = ""

    @property
    def model_name(self) -> str:
        """The name of a bundled model; "" for a user's own, whose operations may mean anything."""
        is_builtin = type(self.model).__module__.startswith("weaklink.checker.models.")
        return self.model.name if is_builtin else ""

    def serving_node(self, op: Operation | None = None) -> str:
        """The node that answered a task, by default the wrong one; "" if it is not known."""
        return get_call(self.history, (op or self.culprit).op_id).served_by


def describe_op(history: History, op: Operation) -> formatting.CallDescription:
    """A task in words."""
    return describe_op_at(history, op.op_id)


def describe_op_at(history: History, op_id: int) -> formatting.CallDescription:
    """The operation invoked at this place of a history, in words."""
    return formatting.describe_call(get_call(history, op_id), history.is_timed)


def get_call(history: History, op_id: int) -> Call:
    """The operation invoked at this place of a history."""
    end = history.partner[op_id]
    return Call(history.ops[op_id], history.ops[end] if end >= 0 else None)


def format_after(history: History, later: Operation, earlier: Operation) -> str:
    """Say that one operation came after another had been answered, as a stale read does: "read by
    process 3 returned 4 at 9 ms, 2 ms after write 7 by process 1 had been acknowledged"."""
    second, first = describe_op(history, later), describe_op(history, earlier)
    if get_call(history, later.op_id).is_indeterminate:
        return f"{second} was called after {format_past_outcome(first)}"
    gap = "after"
    if second.end_time is not None and first.end_time is not None:
        gap_ns = second.end_time - first.end_time
        gap = f"{format_duration(gap_ns)} after" if gap_ns else "at the same moment as"
    return f"{second.full_text}, {gap} {format_past_outcome(first)}"


def format_past_outcome(phrase: formatting.CallDescription) -> str:
    """Say what had come of an operation: "write 7 by process 1 had been acknowledged"."""
    outcome = str(phrase.outcome)
    if outcome.startswith("was "):
        outcome = "been " + outcome[4:].partition(",")[0]
    return f"{'a ' * phrase.request_text.startswith(tuple(READ_OPS))}{phrase} had {outcome}"


def format_conflict(history: History, first: Operation, second: Operation, reason: str) -> str:
    """Say why two answers do not go together."""
    return f"{describe_op(history, first).full_text}, and {describe_op(history, second).full_text}: {reason}"


def format_future_read(history: History, reader: Operation, writer: Operation) -> str:
    """Say that an operation saw what another did before that was called."""
    return f"{describe_op(history, reader).full_text}, before {describe_op(history, writer)} was called"


def evidence_suffix(
    history: History, last_op: Operation, mentioned: Iterable[Operation | None]
) -> str:
    """Name the operation that completes a violation, unless it is among those `mentioned`."""
    is_mentioned = any(op is not None and op.op_id == last_op.op_id for op in mentioned)
    return "" if is_mentioned else f", as {describe_op(history, last_op).full_text} shows"


def with_article(noun: str) -> str:
    """A noun with its article."""
    return f"{'an' if noun[:1] in 'aeiou' else 'a'} {noun}"


def format_unknown_origin(history: History, op_id: int, value: Any, verb: str) -> str:
    """Say of a value that nobody had `verb` it: "written", "added"."""
    return f"which nobody had {verb}{similar_value_hint(history, op_id, value)}"


def other_calls_on_key(history: History, op_id: int) -> Iterator[tuple[int, Call]]:
    """The other operations on the same key as the one at this place, each with its own place."""
    ops = history.ops
    op_ids = (i for i in history.invocation_indices if i != op_id and ops[i].key == ops[op_id].key)
    return ((i, get_call(history, i)) for i in op_ids)


def similar_value_hint(history: History, op_id: int, wanted: Any) -> str:
    """What may have been taken for a value that nobody asked for: to JSON and EDN 1, 1.0 and "1"
    are three values. Nothing where there is none. `op_id` is the place of an operation on the key."""
    for value in (freeze(call.invoke.value) for _, call in other_calls_on_key(history, op_id)):
        contains_wanted = type(value) is tuple and any(strict_equal(part, wanted) for part in value)
        is_similar = contains_wanted or _normalize_value(value) == _normalize_value(wanted)
        if value is not None and not strict_equal(value, wanted) and is_similar:
            return f" ({formatting.format_value(value)} was, which is another value)"
    return ""


def find_failed_write(history: History, op_id: int, wanted: Any) -> tuple[int | None, str]:
    """An operation (by `op_id`) on the same key as the one at this place that asked for a value and
    certainly failed, and what to say of it; None where there is none."""
    for i, call in other_calls_on_key(history, op_id):
        if i > history.partner[op_id] >= 0:  # which nobody can have seen
            break
        if call.is_failed and writes_value(call, wanted):
            error_text = "" if call.last_op.error is UNSET else f" ({call.last_op.error})"
            return (
                i,
                f"which only the failed {call.invoke.f} by {format_process(call)}{error_text} asked for",
            )
    return None, ""


def writes_value(call: Call, value: Any) -> bool:
    """Whether an operation was to write or add this value."""
    f, argument = call.invoke.f, call.invoke.value
    return f in ("write", "cas", "add") and strict_equal(
        freeze(argument[1] if f == "cas" else argument), value
    )


def _normalize_value(value: Any) -> str:
    """A value as it looks at a glance: a fraction that is whole as the whole number."""
    is_integral = type(value) is float and value.is_integer()
    return str(int(value) if is_integral else value)
