"""Checkers for unordered queues: `queue`, and Jepsen's `total-queue` and `unordered-queue`."""

from __future__ import annotations

from collections import Counter
from collections.abc import Hashable, Sequence
from typing import Any

from msgspec.structs import replace

from weaklink.checker.base.op_queries import filter_calls, group_by, ok_calls, sort_by_completion
from weaklink.checker.base.violation import (
    Violation,
    describe_unexpected_element,
    format_process,
    make_edge,
    make_missed_element_cycle,
    name_calls,
    total_suffix,
)
from weaklink.checker.proof.codes import FindingCode
from weaklink.checker.proof.findings import Finding
from weaklink.checker.proof.proof import ProofEdge
from weaklink.checker.proof.rules import Rule
from weaklink.checker.proof.symptoms import CAUSE_FIELD
from weaklink.checker.properties.per_key_base import (
    IndependentChecker,
    KeyResult,
    read_elements,
    sort_values,
)
from weaklink.harness.base.text import join_truncated, join_with_conjunction, pluralize
from weaklink.harness.history import formatting
from weaklink.harness.history.history import Call, History
from weaklink.harness.history.values import value_key

REFILL_F = "refill"  # The observation with which a checkpoint begins to refill the emptied queues.
EMPTY_QUEUE_ERRORS = (None, "empty", "exhausted")  # Errors that mean that the queue was empty.
NO_ENQUEUES = FindingCode.NO_SUCCESSFUL_OPERATIONS.finding(
    "no enqueue succeeded", operation="enqueue"
)
_NO_DEQUEUES = FindingCode.NO_SUCCESSFUL_OPERATIONS.finding(
    "no value was dequeued", operation="dequeue"
)
_DUPLICATES_REMEDY = (
    "If the queue only promises to deliver each value at least once, add `duplicates: true` to "
    "the workload."
)
_REJECTED_REMEDY = (
    "If an enqueue may take effect despite this error, the client must report its outcome as "
    "unknown."
)

DequeuedValue = tuple[Hashable, Call]


class TotalQueueChecker(IndependentChecker):
    """Checks that every enqueued value is eventually dequeued (Jepsen's `total-queue`).

    `enqueue` takes a value, `dequeue` returns a value or null, and `drain` returns all remaining
    values. Values are compared as multisets. The history is invalid if an acknowledged value is
    never dequeued, or if a dequeued value was never enqueued. An indeterminate dequeue may have
    removed one value: the one that it names, or otherwise any.

    The verdict is unknown if the missing values may still be in the queue because no client found
    it empty at the end, or if an indeterminate drain may have removed them.

    Args:
        duplicates: Whether a value may be delivered more than once. Duplicates are always counted.
    """

    name = "total-queue"
    operations = ("enqueue", "dequeue", "drain")

    def __init__(self, *, duplicates: bool = True) -> None:
        self._allow_duplicates = duplicates

    def check_key(self, calls: Sequence[Call], history: History) -> KeyResult:
        """Check that every acknowledged value was dequeued, and that no unknown value was.

        The result's `data` lists the lost, unexpected and duplicated values, and those that were
        dequeued although their enqueue was not acknowledged (recovered).
        """
        enqueues = filter_calls(calls, "enqueue")
        acked = ok_calls(enqueues, "enqueue")
        attempted = Counter(value_key(call.invoke.value) for call in enqueues)
        enqueued = Counter(value_key(call.invoke.value) for call in acked)
        dequeued = _dequeued_values(calls)
        received = Counter(value for value, _ in dequeued)
        recognized = Counter(
            {value: count for value, count in received.items() if value in attempted}
        )
        lost = enqueued - received
        kinds = {
            "ok": received & attempted,
            "lost": lost,
            "unexpected": received - recognized,
            "duplicated": recognized - attempted,
            "recovered": (received & attempted) - enqueued,
        }
        data: dict[str, Any] = {"attempt-count": len(enqueues), "acknowledged-count": len(acked)}
        data |= {f"{name}-count": values.total() for name, values in kinds.items()}
        data |= {
            name: sort_values(values.elements()) for name, values in kinds.items() if name != "ok"
        }

        violations = []
        if unexpected := next((pair for pair in dequeued if pair[0] not in attempted), None):
            violations.append(_explain_unexpected(*unexpected))
        if kinds["duplicated"] and not self._allow_duplicates:
            violations.append(_explain_duplicate(kinds["duplicated"], dequeued))
        loss = _check_losses(data, lost, acked, calls)
        if loss.violation:
            violations.append(loss.violation)
        return KeyResult.from_violations(data, violations) if violations else loss


def _explain_unexpected(value: Hashable, dequeue: Call) -> Violation:
    """Build the violation for a dequeued value that no client has tried to enqueue."""
    message = (
        f"{format_process(dequeue)} dequeued {formatting.format_value(value)}, which "
        "no client had tried to enqueue"
    )
    rule = _unexpected_value_rule("unexpected value", value)
    note = describe_unexpected_element(dequeue, formatting.format_value(value))
    return Violation(rule, message, dequeue, notes=[note])


def _check_losses(
    data: dict[str, Any], lost: Counter[Hashable], acked: Sequence[Call], calls: Sequence[Call]
) -> KeyResult:
    """Decide whether the values that were acknowledged, but never dequeued, are certainly lost."""
    if not lost:
        return KeyResult(data, unknown_reason=None if acked else NO_ENQUEUES)
    if ambiguity := _find_loss_ambiguity(lost.total(), calls, max(call.end_time for call in acked)):
        return KeyResult(data, unknown_reason=ambiguity)

    # Each indeterminate dequeue may have removed one of the missing values.
    indeterminate = [call for call in calls if call.invoke.f == "dequeue" and call.is_indeterminate]
    named = [value_key(call.result) for call in indeterminate if call.result is not None]
    lost = lost - Counter(named)
    if lost.total() <= len(indeterminate) - len(named):
        return KeyResult(data)
    return KeyResult(data, _explain_lost_value(lost, acked, calls))


def _dequeued_values(calls: Sequence[Call]) -> list[DequeuedValue]:
    """Return each dequeued or drained value with its call, in completion order."""
    dequeued: list[DequeuedValue] = []
    for call in sort_by_completion(ok_calls(calls, "dequeue", "drain")):
        if call.invoke.f == "drain":
            dequeued += [(value, call) for value in read_elements(call)]
        elif call.result is not None:
            dequeued.append((value_key(call.result), call))
    return dequeued


def _explain_duplicate(
    duplicated: Counter[Hashable], dequeued: Sequence[DequeuedValue]
) -> Violation:
    """Build the violation for the first value that was dequeued more often than enqueued.

    `duplicated` counts the extra deliveries of each value, and `dequeued` lists every `(value,
    call)` in completion order.
    """
    value = next(value for value, _ in dequeued if value in duplicated)
    dequeues = [dequeue for other, dequeue in dequeued if other == value]
    message = (
        f"{format_process(dequeues[-1])} dequeued {formatting.format_value(value)}, which "
        f"{format_process(dequeues[0])} had already dequeued"
    )
    message += total_suffix(len(duplicated), "such values")
    # A single drain may return the value twice.
    earlier = [dequeue for dequeue in dequeues if dequeue is not dequeues[-1]]
    values = join_truncated([formatting.format_value(value) for value in duplicated])
    rule = FindingCode.DUPLICATE_DELIVERY.rule.reword(
        headline=f"the queue made duplicate deliveries of {values}"
    )
    note = _describe_surplus(value, dequeues, len(dequeues) - duplicated[value])
    return Violation(rule, message, dequeues[-1], earlier, notes=[note])


def _describe_surplus(
    value: Hashable, dequeues: Sequence[Call], enqueue_count: int, others: Sequence[Call] = ()
) -> str:
    """Say that `dequeues` outnumber the enqueues of a value. `others` are drawn too."""
    names = sorted(set(name_calls(*dequeues, *others)[: len(dequeues)]))
    return (
        f"Each enqueue allows one delivery, and at most {enqueue_count:,} can have put "
        f"{formatting.format_value(value)} into the queue in time. But it was delivered "
        f"{len(dequeues):,} times, to {join_with_conjunction(names, 'and')}."
    )


def _unexpected_value_rule(name: str, value: Hashable) -> Rule:
    """Return the rule, called `name`, that a queue violates by delivering an unknown value."""
    headline = f"the queue delivered {formatting.format_value(value)}, which had not been enqueued"
    return FindingCode.ELEMENT_UNEXPECTED.rule.reword(label=name, headline=headline)


def _find_loss_ambiguity(
    lost_count: int, calls: Sequence[Call], last_enqueue_time: int
) -> Finding | None:
    """Return why the history cannot prove that `lost_count` undelivered values are lost.

    Either a drain got no response, or no client found the queue empty after `last_enqueue_time`,
    when the last enqueue was acknowledged. Returns None if the loss is certain.
    """
    missing = f"{pluralize(lost_count, 'acknowledged value')} never left the queue"
    if any(call.invoke.f == "drain" and call.is_indeterminate for call in calls):
        return FindingCode.AMBIGUOUS_HISTORY.finding(
            f"{missing}, but a drain operation that got no response may have removed the missing "
            "values",
            count=lost_count,
        )
    if not any(
        call.invoke.time >= last_enqueue_time and _shows_empty_queue(call) for call in calls
    ):
        message = (
            f"{missing}, but this does not prove a loss, because no client emptied the queue "
            "after the last enqueue"
        )
        return FindingCode.NO_FINAL_READ.finding(message, count=lost_count)
    return None


def _shows_empty_queue(call: Call) -> bool:
    """Return whether a call is a successful drain, or a dequeue that found the queue empty."""
    if call.is_failed:
        return call.invoke.f == "dequeue" and call.last_op.code in EMPTY_QUEUE_ERRORS
    is_empty = call.invoke.f == "dequeue" and call.result is None
    return call.is_ok and (is_empty or call.invoke.f == "drain")


def _explain_lost_value(
    lost: Counter[Hashable], acked: Sequence[Call], calls: Sequence[Call]
) -> Violation:
    """Build the violation for the first acknowledged value that was never dequeued.

    `lost` counts such values, `acked` has the successful enqueues, and `calls` has all calls on the
    queue.
    """
    enqueue = next(call for call in acked if value_key(call.invoke.value) in lost)
    empty_read = max(filter(_shows_empty_queue, calls), key=lambda call: call.invoke.time)
    value = formatting.format_value(enqueue.invoke.value)
    message = f"{value}, which {format_process(enqueue)} had enqueued, was never dequeued"
    message += total_suffix(lost.total(), "such values")
    edges: Sequence[ProofEdge] = ()
    notes = []
    if enqueue.end_time < empty_read.invoke.time and _is_never_removed(enqueue, calls):
        edges = make_missed_element_cycle(enqueue, empty_read, value, "No client dequeued it")
    else:
        put, empty = name_calls(enqueue, empty_read)
        notes.append(
            f"{put} enqueued {value}, and {empty} left the queue empty. So each acknowledged value "
            f"had to be delivered, but no response accounts for {lost.total():,} of them."
        )
        notes.append("The other dequeues are too few to have removed all missing values.")
    headline = f"{lost.total():,} of {len(acked):,} acknowledged values were never dequeued"
    return Violation(
        FindingCode.ELEMENT_LOST.rule.reword(label="lost value", headline=headline),
        message,
        empty_read,
        (enqueue,),
        edges,
        notes=notes,
        lost_write=enqueue,
    )


def _is_never_removed(enqueue: Call, calls: Sequence[Call]) -> bool:
    """Return whether no call can have removed a value. Otherwise only counting shows the loss."""
    value = value_key(enqueue.invoke.value)
    if any(call.invoke.f == "dequeue" and call.is_indeterminate for call in calls):
        return False
    return all(other != value for other, _ in _dequeued_values(calls))


class UnorderedQueueChecker(IndependentChecker):
    """Checks that only enqueued values are dequeued (Jepsen's `unordered-queue`).

    The operations are those of `total-queue`. Each enqueue that did not fail allows one dequeue of
    its value, from the time when the enqueue is invoked.
    """

    name = "unordered-queue"
    operations = TotalQueueChecker.operations

    def check_key(self, calls: Sequence[Call], history: History) -> KeyResult:
        """Check that each dequeued value had been enqueued, and was not dequeued too often.

        As in Jepsen, the result's `data` has either the remaining values (`final-queue`) or the
        `error`.
        """
        deliveries = _dequeued_values(calls)
        if impossible := _find_impossible_delivery(deliveries, calls):
            value, dequeue, earlier = impossible
            violation = explain_impossible_dequeue(value, dequeue, calls, earlier)
            return KeyResult({"error": f"can't dequeue {value}"}, violation)

        enqueues = [call for call in filter_calls(calls, "enqueue") if not call.is_failed]
        remaining = Counter(value_key(call.invoke.value) for call in enqueues)
        remaining -= Counter(value for value, _ in deliveries)
        return KeyResult(
            {"final-queue": sort_values(remaining.elements())},
            unknown_reason=None if deliveries else _NO_DEQUEUES,
        )


class QueueChecker(TotalQueueChecker):
    """Checks that a queue delivers each value once, and only after a client has enqueued it.

    The operations are those of `total-queue`. A failed operation has no effect, and an
    indeterminate one may take effect at any time after its invocation. The rules are:

    1. Each delivery has an enqueue of its value that did not fail, and that began before the
       delivery ended.
    2. Unless `duplicates` is set, no two deliveries have the same enqueue.
    3. Once the queue is empty, the value of each successful enqueue has been delivered, or was
       removed by an indeterminate dequeue. Each of those removes at most one value.

    Values may arrive in any order, and a dequeue may find nothing while a value is on its way.
    If the history ends with the refill of a checkpoint, its values are not expected yet.
    """

    name = "queue"

    def __init__(self, *, duplicates: bool = False) -> None:
        super().__init__(duplicates=duplicates)

    def check_key(self, calls: Sequence[Call], history: History) -> KeyResult:
        """Apply the rules to one queue. The result's `data` is that of `total-queue`."""
        calls = _omit_final_refill(calls, history)
        if not calls:  # The refill has created this queue.
            return KeyResult({})
        result = super().check_key(calls, history)
        deliveries = _dequeued_values(calls)
        if self._allow_duplicates:
            deliveries = _keep_first_deliveries(deliveries)
        impossible = _find_impossible_delivery(deliveries, calls)
        if impossible is None:
            return result

        value, dequeue, earlier = impossible
        violation = result.violation
        enqueues = [
            call for call in filter_calls(calls, "enqueue") if value_key(call.invoke.value) == value
        ]
        # The inherited explanation of the same anomaly also counts the other values.
        code = FindingCode.DUPLICATE_DELIVERY if earlier else FindingCode.ELEMENT_UNEXPECTED
        if violation is None or violation.rule.code != code:
            violation = explain_impossible_dequeue(value, dequeue, calls, earlier)
        if earlier:
            violation = replace(violation, remedy=_DUPLICATES_REMEDY)
        elif violation.related and all(call.is_failed for call in enqueues):
            fields = {CAUSE_FIELD: FindingCode.FAILED_WRITE_VISIBLE.value}
            violation = replace(violation, remedy=_REJECTED_REMEDY, fields=fields)
        inherited = filter(None, (result.violation, *result.other_violations))
        others = [other for other in inherited if other.rule.code != violation.rule.code]
        return KeyResult.from_violations(result.data, [violation, *others])


def _omit_final_refill(calls: Sequence[Call], history: History) -> Sequence[Call]:
    """Return the calls before the last refill, if only enqueues have followed its start."""
    refills = history.observations(REFILL_F)
    if not refills:
        return calls
    start = refills[-1].index
    if any(op.is_client and op.f != "enqueue" for op in history.ops[start:]):
        return calls
    return [call for call in calls if call.invoke.index < start]


def _keep_first_deliveries(deliveries: Sequence[DequeuedValue]) -> list[DequeuedValue]:
    first: dict[Hashable, Call] = {}
    for value, dequeue in deliveries:
        first.setdefault(value, dequeue)
    return list(first.items())


def _find_impossible_delivery(
    deliveries: Sequence[DequeuedValue], calls: Sequence[Call]
) -> tuple[Hashable, Call, list[Call]] | None:
    """Find the first of `deliveries`, which are in completion order, that no enqueue is left for.

    Returns:
        The value, its dequeue, and the earlier dequeues of that value.
    """
    enqueues = [call for call in filter_calls(calls, "enqueue") if not call.is_failed]
    by_value = group_by(enqueues, lambda enqueue: value_key(enqueue.invoke.value))
    consumed: dict[Hashable, list[Call]] = {}
    for value, dequeue in deliveries:
        sources = by_value.get(value, [])
        earlier = consumed.setdefault(value, [])
        if len(earlier) == len(sources) or sources[len(earlier)].invoke.time > dequeue.end_time:
            return value, dequeue, earlier
        earlier.append(dequeue)
    return None


def explain_impossible_dequeue(
    value: Hashable, dequeue: Call, calls: Sequence[Call], earlier: list[Call]
) -> Violation:
    """Build the violation for `dequeue`, which returned a `value` not in the queue.

    The value was already dequeued, was enqueued only later, or was never successfully enqueued.
    `calls` has all calls on the queue. `earlier` has the previous dequeues of the same value.
    """
    message = f"{format_process(dequeue)} dequeued {formatting.format_value(value)}"
    enqueues = [
        call
        for call in calls
        if call.invoke.f == "enqueue" and value_key(call.invoke.value) == value
    ]
    if earlier:
        message += f", which {format_process(earlier[0])} had already dequeued"
        headline = (
            f"the queue delivered {formatting.format_value(value)} more often than it was enqueued"
        )
        others = (*(other for other in earlier if other is not dequeue), *enqueues)
        return Violation(
            FindingCode.DUPLICATE_DELIVERY.rule.reword(headline=headline),
            message,
            dequeue,
            others,
            notes=[_describe_surplus(value, [*earlier, dequeue], len(earlier), enqueues)],
        )

    if not enqueues:
        message += ", which no client had enqueued"
        rule = _unexpected_value_rule("value never enqueued", value)
        note = describe_unexpected_element(dequeue, formatting.format_value(value))
        return Violation(rule, message, dequeue, notes=[note])
    enqueue = enqueues[0]
    is_late = enqueue.invoke.time > dequeue.end_time
    problem = "enqueued only later" if is_late else "had failed to enqueue"
    message += f", which {format_process(enqueue)} {problem}"
    edges = []
    notes = []
    if is_late:
        taken, put = name_calls(dequeue, enqueue)
        reason = (
            f"{taken} returned {formatting.format_value(value)}, and no client enqueued it "
            f"before {put} did."
        )
        edges.append(make_edge(dequeue, enqueue, "rt", f"{taken} finished before {put} began."))
        edges.append(make_edge(enqueue, dequeue, "wr", reason))
    else:
        notes.append(
            f"{name_calls(dequeue, *enqueues)[0]} returned {formatting.format_value(value)}, so a "
            "client must have enqueued it. But each attempt either began too late, or was reported "
            "as failed and so must have had no effect."
        )
    rule = _unexpected_value_rule("value not enqueued", value)
    related = [enqueue] if is_late else enqueues
    return Violation(rule, message, dequeue, related, edges, notes=notes)
