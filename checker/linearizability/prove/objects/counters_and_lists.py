"""Messages for counters and append-only lists. Headlines for lists are in sets.py."""

from __future__ import annotations

from typing import Any

from msgspec.structs import replace

from weaklink.checker.linearizability.decide.monitors.append_only import (
    DIVERGENT_READS,
    DUPLICATE,
    OUT_OF_ORDER,
)
from weaklink.checker.linearizability.decide.monitors.bad_prefix import Contradiction
from weaklink.checker.linearizability.decide.monitors.counter_bounds import (
    BELOW_EARLIER_TOTAL,
    TOO_HIGH,
    TOO_LOW,
)
from weaklink.checker.linearizability.encode.operations import Operation, select_ops
from weaklink.checker.linearizability.prove.counterexample import (
    MAX_LISTED_OPS,
    ViolationExplanation,
    build_explanation,
)
from weaklink.checker.linearizability.prove.messages import phrases
from weaklink.checker.linearizability.prove.messages.phrases import HeadlineContext, describe_op
from weaklink.checker.proof.codes import FindingCode
from weaklink.harness.history import formatting
from weaklink.harness.history.history import History
from weaklink.harness.history.values import values_equal


def format_headline(context: HeadlineContext, lower: int, upper: int) -> str | None:
    """Summarize how a counter's result was wrong: a lost update, too high, too low or decreasing.

    The value should have been in [lower, upper]. Returns None if none of these descriptions fits.
    """
    ops = context.ops
    culprit = context.culprit
    returned = culprit.result or 0
    subject = f"{context.serving_node() or phrases.with_article(culprit.f)} returned {returned}"
    earlier_ops = [op for op in ops if op.ret < culprit.ret and type(op.result) is int]
    increments = (
        op for op in earlier_ops if op.f == culprit.f == "increment" and op.value and culprit.value
    )
    if any(op.result == returned for op in increments):
        return f"two increments both returned {returned} (lost update)"
    if returned > upper:
        return f"the counter is too high: {subject}, but at most {upper:,} had been added"
    if returned < lower:
        return f"the counter is too low: {subject}, but at least {lower:,} had been added"
    highest = max((op.result for op in earlier_ops if op.ret < culprit.call), default=0)
    if highest > returned:
        return f"the counter decreased: {subject} after {highest} had been seen"
    return None


def counter_bounds(context: HeadlineContext) -> tuple[int, int] | None:
    """Return the lowest and highest counter value that an operation could have seen.

    The operation is `context.culprit`, at which the history stops being linearizable. The lower
    bound sums the increments that were acknowledged before the operation began. The upper bound
    sums the increments that began before the operation returned. If the operation is itself an
    increment, both bounds include it.

    The result is None unless the object is a counter that only grows.
    """
    model = context.model
    ops = context.ops
    culprit = context.culprit
    increments = select_ops(ops, lambda f, _: f == "increment")
    if (
        context.model_name not in ("counter", "kv")
        or (context.model_name == "kv" and not increments)
        or model.initial() not in (0, (None,))
    ):
        return None
    is_pure_counter = all(
        op.f == "read" or (op.f == "increment" and type(op.value) is int) for op in ops
    )
    if (
        not is_pure_counter
        or any(op.value < 0 for op in increments)
        or type(culprit.result or 0) is not int
    ):
        return None
    lower = sum(op.value for op in increments if op.ret < culprit.call or op == culprit)
    return lower, sum(op.value for op in increments if op.call < culprit.ret)


def counter_bounds_suffix(context: HeadlineContext) -> str:
    """Return text that adds a counter's possible range to a violation's headline.

    An example is "; by then 5 had certainly been added, and up to 2 more may have been". The result
    is "" if the range is unknown or does not explain the violation.
    """
    if context.explanation.kind == BELOW_EARLIER_TOTAL:
        return ""
    bounds = counter_bounds(context)
    if not bounds or (context.culprit.f != "read" and (context.culprit.result or 0) <= bounds[1]):
        return ""
    lower, upper = bounds
    uncertain_text = (
        f"up to {upper - lower:,} more may have been"
        if upper > lower
        else "nothing more can have been"
    )
    return f"; by then {lower:,} had certainly been added, and {uncertain_text}"


def explain_violation(
    history: History, violation: Contradiction, last_op: Operation
) -> ViolationExplanation:
    """Explain a counter or list violation that became evident when `last_op` returned."""
    ops = (*violation.ops, last_op)
    kind = violation.kind
    if kind != OUT_OF_ORDER:
        code, sentence = _describe_mismatch(history, violation)
        headline = "two reads contradict each other" if kind == DIVERGENT_READS else ""
        return replace(build_explanation(code, ops, sentence, kind), headline=headline)
    high, low = violation.ops[:2]
    sentence = phrases.format_after(history, low, high)
    if low.f != "read":
        sentence += f", though {describe_op(history, low).request_text} must be ordered first"
    sentence += phrases.evidence_suffix(history, last_op, (high, low))
    explanation = build_explanation(FindingCode.REAL_TIME_CONFLICT, ops, sentence, kind)
    return replace(explanation, culprit=low) if low.f == "read" and low.is_certain else explanation


def explain_bounds_violation(history: History, violation: Contradiction) -> ViolationExplanation:
    """Explain why a counter's total is out of bounds, as found by monitors/counter_bounds.py."""
    ops = violation.ops
    kind = violation.kind
    op_text = describe_op(history, ops[-1]).full_text
    if kind == TOO_HIGH:
        sentence = f"{op_text}, which is more than was added"
        return build_explanation(FindingCode.COUNTER_TOO_HIGH, ops, sentence, kind)
    if kind == TOO_LOW:
        sentence = f"{op_text}, which is less than was added"
        return build_explanation(FindingCode.COUNTER_TOO_LOW, ops, sentence, kind)

    earlier, *increments, later = ops
    sentence = phrases.format_after(history, later, earlier)
    if added := violation.value - earlier.result:
        sentence += f", though at least {added:,} more had been added since"
    else:
        sentence += ", though no operation decreases the counter"
    shown = [earlier, *increments[: MAX_LISTED_OPS - 2], later]
    explanation = build_explanation(FindingCode.COUNTER_TOO_LOW, shown, sentence, kind)
    return replace(explanation, required_ids=frozenset(op.op_id for op in ops))


def _describe_mismatch(history: History, violation: Contradiction) -> tuple[FindingCode, str]:
    """Return the finding code and description for an impossible counter or list result.

    This covers divergent lists, duplicates, elements that were never appended, and totals out of
    range.
    """
    first = violation.ops[0]
    second = violation.ops[-1]
    op_text = describe_op(history, first).full_text
    value_text = formatting.format_value(violation.value)
    if violation.kind == DIVERGENT_READS:
        difference = _describe_divergence(second.result, first.result)
        return FindingCode.DIVERGENT_READS, phrases.format_conflict(
            history, second, first, difference
        )
    if violation.kind == DUPLICATE:
        if first.f == "read":
            return (
                FindingCode.ELEMENT_DUPLICATED,
                f"{op_text}, which contains {value_text} twice, though it was appended only once",
            )
        return FindingCode.DUPLICATE_RESULT, phrases.format_conflict(
            history, first, second, f"both returned {value_text}"
        )
    if first.f == "read" and isinstance(first.result, tuple):
        origin_text = phrases.format_unknown_origin(
            history, first.op_id, violation.value, "appended"
        )
        return FindingCode.UNWRITTEN_VALUE, f"{op_text}, with {value_text}, {origin_text}"
    if first.f != "read" and first.result < 1:
        return FindingCode.COUNTER_TOO_LOW, f"{op_text}, which is less than was added"
    return (
        FindingCode.COUNTER_TOO_HIGH,
        f"{op_text}, which is more than earlier increments can explain",
    )


def _describe_divergence(a: Any, b: Any) -> str:
    """Describe the first position at which two lists differ, and their elements there."""
    index = next(i for i, pair in enumerate(zip(a, b, strict=False)) if not values_equal(*pair))
    left = formatting.format_value(a[index])
    right = formatting.format_value(b[index])
    prefix = "neither list is a prefix of the other"
    return f"{prefix}; at position {index + 1}, one has {left} and the other has {right}"
