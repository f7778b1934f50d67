"""Counters, and the contradictions of append-only lists. All else about lists is in sets.py."""

from __future__ import annotations

from collections import Counter
from collections.abc import Iterator, Sequence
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
    find_violation,
)
from weaklink.checker.linearizability.encode.operations import Operation, select_ops
from weaklink.checker.linearizability.prove.cells import CellView, ReportedOrder, order_by_number
from weaklink.checker.linearizability.prove.counterexample import MAX_LISTED_OPS
from weaklink.checker.linearizability.prove.explanation import Explanation, build_explanation
from weaklink.checker.linearizability.prove.key_violation import KeyViolation
from weaklink.checker.linearizability.prove.messages import phrases
from weaklink.checker.linearizability.prove.messages.phrases import describe_op
from weaklink.checker.linearizability.prove.objects.kind import ObjectKind
from weaklink.checker.models.base import UNKNOWN, Model
from weaklink.checker.proof.codes import FindingCode
from weaklink.harness.base.text import join_truncated, pluralize
from weaklink.harness.history import formatting
from weaklink.harness.history.history import History
from weaklink.harness.history.values import values_equal


class CounterCells(CellView):
    """A counter has no cells. If it only grows, its totals order the operations."""

    @classmethod
    def is_applicable(cls, model: Model, ops: Sequence[Operation]) -> bool:
        """Return whether each increment adds a positive integer."""
        return not select_ops(ops, lambda f, amount: f == "increment" and not _is_count(amount))

    def list_reported_orders(self, ops: Sequence[Operation]) -> Iterator[ReportedOrder]:
        """Yield the order of the operations' totals."""
        totals = [((op.result or 0) if op.f == "read" else op.result, op) for op in ops]
        known = [(total, op) for total, op in totals if type(total) is int]
        return order_by_number(known, "returned", "The counter only grows")


def _is_count(amount: Any) -> bool:
    return type(amount) is int and amount > 0


def format_headline(explanation: Explanation) -> str | None:
    """Summarize how a counter's result was wrong: a lost update, too high, too low or decreasing.

    Returns None if none of these descriptions fits.
    """
    if not (bounds := counter_bounds(explanation)):
        return None
    lower, upper = bounds
    ops = explanation.violation.ops
    culprit = explanation.culprit
    returned = culprit.result or 0
    subject = f"{explanation.serving_node() or phrases.with_article(culprit.f)} returned {returned}"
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


def counter_bounds(explanation: Explanation) -> tuple[int, int] | None:
    """Return the lowest and highest counter value that an operation could have seen.

    The operation is `explanation.culprit`, at which the history stops being linearizable. The lower
    bound sums the increments that were acknowledged before the operation began. The upper bound
    sums the increments that began before the operation returned. If the operation is itself an
    increment, both bounds include it.

    The result is None unless the object is a counter that only grows.
    """
    model = explanation.violation.model
    ops = explanation.violation.ops
    culprit = explanation.culprit
    increments = select_ops(ops, lambda f, _: f == "increment")
    if (
        explanation.violation.model_name not in ("counter", "kv")
        or (explanation.violation.model_name == "kv" and not increments)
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


def counter_bounds_suffix(explanation: Explanation) -> str:
    """Return text that adds a counter's possible range to a violation's headline.

    An example is "; by then 5 had certainly been added, and up to 2 more may have been". The result
    is "" if the range is unknown or does not explain the violation.
    """
    if explanation.kind == BELOW_EARLIER_TOTAL:
        return ""
    bounds = counter_bounds(explanation)
    if not bounds or (
        explanation.culprit.f != "read" and (explanation.culprit.result or 0) <= bounds[1]
    ):
        return ""
    lower, upper = bounds
    uncertain_text = (
        f"up to {upper - lower:,} more may have been"
        if upper > lower
        else "nothing more can have been"
    )
    return f"; by then {lower:,} had certainly been added, and {uncertain_text}"


def explain_contradiction(violation: KeyViolation, contradiction: Contradiction) -> Explanation:
    """Explain a contradiction that the monitor for counters and lists found."""
    history = violation.history
    last_op = violation.last_op
    ops = (*contradiction.ops, last_op)
    kind = contradiction.kind
    if kind != OUT_OF_ORDER:
        code, sentence = _describe_mismatch(history, contradiction)
        headline = "two reads contradict each other" if kind == DIVERGENT_READS else ""
        return replace(build_explanation(violation, code, ops, sentence, kind), headline=headline)
    low = contradiction.ops[1]
    sentence = describe_inversion(history, contradiction, last_op)
    explanation = build_explanation(violation, FindingCode.REAL_TIME_CONFLICT, ops, sentence, kind)
    explanation = replace(explanation, named_ops=(*contradiction.ops[:2], last_op))
    return replace(explanation, culprit=low) if low.f == "read" and low.is_certain else explanation


def describe_inversion(history: History, contradiction: Contradiction, last_op: Operation) -> str:
    """Describe two operations whose results put them in the opposite of their real-time order."""
    high, low = contradiction.ops[:2]
    sentence = phrases.format_after(history, low, high)
    if low.f != "read":
        sentence += f", though {describe_op(history, low).request_text} must be ordered first"
    return sentence + phrases.evidence_suffix(history, last_op, (high, low))


def explain_bounds(violation: KeyViolation) -> Explanation | None:
    """Explain a total that is out of bounds, unless the search found an earlier violation."""
    contradiction = find_violation(violation.ops) if violation.is_refuted else None
    if contradiction is None:
        return None
    history = violation.history
    ops = contradiction.ops
    kind = contradiction.kind
    op_text = describe_op(history, ops[-1]).full_text
    if kind == TOO_HIGH:
        sentence = f"{op_text}, which is more than was added"
        return build_explanation(violation, FindingCode.COUNTER_TOO_HIGH, ops, sentence, kind)
    if kind == TOO_LOW:
        sentence = f"{op_text}, which is less than was added"
        return build_explanation(violation, FindingCode.COUNTER_TOO_LOW, ops, sentence, kind)

    earlier, *increments, later = ops
    sentence = phrases.format_after(history, later, earlier)
    if added := contradiction.value - earlier.result:
        sentence += f", though at least {added:,} more had been added since"
    else:
        sentence += ", though no operation decreases the counter"
    shown = [earlier, *increments[: MAX_LISTED_OPS - 2], later]
    explanation = build_explanation(violation, FindingCode.COUNTER_TOO_LOW, shown, sentence, kind)
    return replace(explanation, required_ids=frozenset(op.op_id for op in ops))


def _describe_mismatch(history: History, contradiction: Contradiction) -> tuple[FindingCode, str]:
    """Return the finding code and description for an impossible counter or list result.

    This covers divergent lists, duplicates, elements that were never appended, and totals out of
    range.
    """
    first = contradiction.ops[0]
    second = contradiction.ops[-1]
    op_text = describe_op(history, first).full_text
    value_text = formatting.format_value(contradiction.value)
    if contradiction.kind == DIVERGENT_READS:
        difference = _describe_divergence(second.result, first.result)
        return FindingCode.DIVERGENT_READS, phrases.format_conflict(
            history, second, first, difference
        )
    if contradiction.kind == DUPLICATE:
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
            history, first.op_id, contradiction.value, "appended"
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


def _argue_about_counter(explanation: Explanation) -> Iterator[str]:
    """Argue about a counter that only grows."""
    if not (bounds := counter_bounds(explanation)):
        return
    lower, upper = bounds
    culprit = explanation.culprit
    if culprit.f == "increment" and culprit.result is None:
        return
    name = explanation.name(culprit)
    total = culprit.result or 0
    twins = [op for op in explanation.find_same_result() if op.f == "increment" and op.value]
    if twins and culprit.value:
        yield (
            "An increment returns the new total, and no operation lowers this counter. So "
            f"whichever of {explanation.join_names(twins[0], culprit)} came second had to return "
            f"more than the first. Both returned {total:,}."
        )
    elif total > upper:
        yield (
            f"The counter starts at 0. All increments that began before {name} finished, drawn "
            f"or not, add up to {upper:,}. That includes those without an answer, but not "
            f"those that failed. So {name} could return at most {upper:,}, but it returned "
            f"{total:,}."
        )
    else:
        if total < lower:
            own = f", and {name} itself," if culprit.f == "increment" else ""
            yield (
                f"The increments that were acknowledged before {name} began{own} add up to at "
                f"least {lower:,}, counting those that are not drawn. No operation lowers the "
                f"counter, so {name} had to return at least that. It returned {total:,}."
            )
        yield from _argue_from_earlier_total(explanation, total)
        yield from _argue_from_skipped_totals(explanation, total)


def _argue_from_earlier_total(explanation: Explanation, total: int) -> Iterator[str]:
    culprit = explanation.culprit
    name = explanation.name(culprit)
    increments = [op for op in explanation.violation.ops if op.f == "increment"]
    for earlier in explanation.other_ops:
        if type(earlier.result) is not int or earlier.ret > culprit.call:
            continue
        added = sum(
            op.value
            for op in increments
            if earlier.ret < op.call and (op.ret < culprit.call or op.op_id == culprit.op_id)
        )
        if earlier.result + added > total:
            since = f", and later increments added at least {added:,}" if added else ""
            yield (
                f"{explanation.name(earlier)} returned {earlier.result:,} before {name} began"
                f"{since}. No operation lowers the counter, so {name} had to return at least "
                f"{earlier.result + added:,}. It returned {total:,}."
            )
            return


def _argue_from_skipped_totals(explanation: Explanation, total: int) -> Iterator[str]:
    culprit = explanation.culprit
    increments = [
        op for op in explanation.violation.ops if op.f == "increment" and op.call < culprit.ret
    ]
    if any(op.value != 1 for op in increments):
        return
    results = Counter(op.result for op in increments)
    skipped = [str(value) for value in range(1, total + 1) if value not in results]
    unknown_count = results[UNKNOWN] + results[None]
    if len(skipped) > unknown_count:
        name = explanation.name(culprit)
        yield (
            f"Each increment adds 1 and returns the new total. {name} returned {total:,}, so "
            "each total up to that needs an increment of its own. But of those that began "
            f"before {name} finished, none returned {join_truncated(skipped)}. That leaves "
            f"{pluralize(len(skipped), 'total')} for {pluralize(unknown_count, 'increment')} "
            "with an unknown result."
        )


KINDS = (
    ObjectKind(("counter",), CounterCells, format_headline, _argue_about_counter),
    ObjectKind(("kv",), None, format_headline, _argue_about_counter),
)
