"""The checker of `acked-queue`, a queue that keeps each message until a consumer acknowledges it.

The operations on one queue are:

- `enqueue` adds a value, which must be unique.
- `receive` delivers a value to a client, and leaves it in the queue. If no value is available, it
  returns null or fails with the error `empty`.
- `ack` removes a delivered value.
- `reject` makes a delivered value available again.
- `abandon` ends the client, which neither acknowledges nor rejects its value.

A failed operation has no effect, and an indeterminate one may take effect at any time after its
invocation. So may a successful `ack`, unless the server confirms acknowledgments.
The queue may deliver values in any order, and any number of times. The rules are:

1. A delivered value has an enqueue that did not fail, and that began before the delivery ended.
2. If the server confirms acknowledgments, no `receive` that begins after a successful `ack` has
   ended delivers that value.
3. A value whose enqueue succeeded stays in the queue, unless it has an `ack` that did not fail.
   Other values may vanish even after a delivery, because a server may deliver before it syncs.

An empty `receive` alone does not refute rule 3, because the queue may be waiting for an earlier
consumer. It does at the end of a *quiet period*: the last calls of the history, if all of them
found nothing, all others had ended before, and they span the queue's redelivery time. A history is
valid only if it has a quiet period, however short, and rule 3 leaves no value in the queue.
"""

from __future__ import annotations

from collections.abc import Hashable, Iterator, Mapping, Sequence

from weaklink.checker.base.op_queries import (
    MalformedHistoryError,
    filter_calls,
    ok_calls,
    sort_by_completion,
)
from weaklink.checker.base.violation import (
    Violation,
    format_process,
    make_edge,
    name_calls,
    total_suffix,
)
from weaklink.checker.proof.codes import FindingCode
from weaklink.checker.proof.findings import Finding
from weaklink.checker.properties.per_key_base import IndependentChecker, KeyResult, sort_values
from weaklink.checker.properties.queues import NO_ENQUEUES, explain_impossible_dequeue
from weaklink.harness.base.durations import Nanos, format_duration
from weaklink.harness.base.text import pluralize
from weaklink.harness.history.formatting import format_value
from weaklink.harness.history.history import Call, History
from weaklink.harness.history.op import FAIL, OK, Op
from weaklink.harness.history.values import value_key


def is_empty_receive(completion: Op) -> bool:
    """Return whether a completion is that of a `receive` which found no value."""
    if completion.f != "receive":
        return False
    if completion.type == FAIL:
        return str(completion.code) == "empty"
    return completion.type == OK and completion.value is None


class AckedQueueChecker(IndependentChecker):
    """Checks that a queue delivers each value until a consumer acknowledges it.

    Args:
        redelivery_time: The longest time for which the queue withholds an unacknowledged value, in
            nanoseconds. Without it, a missing value makes the verdict unknown instead of invalid.
        confirmed_acks: Whether a successful `ack` means that the server has removed the value.
    """

    name = "acked-queue"
    operations = ("enqueue", "receive", "ack", "reject", "abandon")

    def __init__(
        self, redelivery_time: Nanos | None = None, *, confirmed_acks: bool = False
    ) -> None:
        self._redelivery_time = redelivery_time
        self._confirmed_acks = confirmed_acks

    def check_key(self, calls: Sequence[Call], history: History) -> KeyResult:
        """Apply the module's rules to one queue. The result's `data` lists the missing values."""
        enqueues = _index_enqueues(calls)
        deliveries = [
            call
            for call in sort_by_completion(ok_calls(calls, "receive"))
            if call.result is not None
        ]
        removed = {
            value_key(ack.invoke.value) for ack in filter_calls(calls, "ack") if not ack.is_failed
        }
        enqueued = {value: call for value, call in enqueues.items() if call.is_ok}
        missing = {value: call for value, call in enqueued.items() if value not in removed}
        data = {
            "enqueued-count": len(enqueued),
            "delivery-count": len(deliveries),
            "redelivery-count": len(deliveries) - len({value_key(c.result) for c in deliveries}),
            "missing": sort_values(missing),
        }
        if violation := next(self._find_wrong_deliveries(deliveries, enqueues, calls), None):
            return KeyResult(data, violation)
        if not enqueued:
            return KeyResult(data, unknown_reason=NO_ENQUEUES)

        quiet = _find_quiet_period(calls)
        if not quiet:
            message = "the history does not end with a `receive` that found the queue empty"
            return KeyResult(data, unknown_reason=FindingCode.NO_FINAL_READ.finding(message))
        if not missing:
            return KeyResult(data)
        watched = max(0, quiet[-1].invoke.time - min(call.end_time for call in quiet))
        if self._redelivery_time is None or watched < self._redelivery_time:
            return KeyResult(data, unknown_reason=self._explain_doubt(len(missing), watched))
        return KeyResult(data, _explain_loss(missing, len(enqueued), calls, quiet[-1], watched))

    def _find_wrong_deliveries(
        self, deliveries: Sequence[Call], enqueues: Mapping[Hashable, Call], calls: Sequence[Call]
    ) -> Iterator[Violation]:
        first_acks: dict[Hashable, Call] = {}
        if self._confirmed_acks:
            for call in sort_by_completion(ok_calls(calls, "ack")):
                first_acks.setdefault(value_key(call.invoke.value), call)
        for delivery in deliveries:
            value = value_key(delivery.result)
            enqueue = enqueues.get(value)
            ack = first_acks.get(value)
            if enqueue is None or enqueue.is_failed or enqueue.invoke.time > delivery.end_time:
                yield explain_impossible_dequeue(value, delivery, calls, [])
            elif ack is not None and ack.end_time < delivery.invoke.time:
                yield _explain_delivery_after_ack(delivery, ack, enqueue)

    def _explain_doubt(self, count: int, watched: Nanos) -> Finding:
        message = (
            f"no consumer acknowledged {pluralize(count, 'enqueued value')}, and the queue then "
            f"delivered nothing for {format_duration(watched)}, but it may only be late"
        )
        remedy = ""
        if self._redelivery_time is None:
            remedy = (
                "Set the workload's `redelivery_time` to the longest time that the queue may take "
                "to deliver an unacknowledged message again."
            )
        return FindingCode.NO_FINAL_READ.finding(message, remedy=remedy, count=count)


def _index_enqueues(calls: Sequence[Call]) -> dict[Hashable, Call]:
    enqueues: dict[Hashable, Call] = {}
    for call in filter_calls(calls, "enqueue"):
        if enqueues.setdefault(value_key(call.invoke.value), call) is not call:
            value = format_value(call.invoke.value)
            message = f"this workload needs unique values, but {value} is enqueued twice"
            raise MalformedHistoryError(message, call.invoke.index)
    return enqueues


def _find_quiet_period(calls: Sequence[Call]) -> list[Call]:
    """Return the empty receives that began after all other calls had ended."""
    others = [call for call in calls if not is_empty_receive(call.last_op)]
    if any(call.completion is None for call in others):
        return []
    start = max(call.end_time for call in others)
    return [call for call in calls if is_empty_receive(call.last_op) and call.invoke.time >= start]


def _explain_delivery_after_ack(delivery: Call, ack: Call, enqueue: Call) -> Violation:
    value = format_value(delivery.result)
    receiver, acker, producer = name_calls(delivery, ack, enqueue)
    reason = (
        f"{receiver} got {value}, which only {producer} had enqueued. The server confirmed that "
        f"{acker} removed it, so {receiver} must come before {acker}."
    )
    return Violation(
        FindingCode.DELIVERY_AFTER_ACK.rule.reword(
            headline=f"the queue delivered {value} again after it had confirmed its acknowledgment"
        ),
        f"{format_process(delivery)} received {value}, which {format_process(ack)} had already "
        "acknowledged",
        delivery,
        (enqueue, ack),
        (
            make_edge(ack, delivery, "rt", f"{acker} finished before {receiver} began."),
            make_edge(delivery, ack, "rw", reason, [enqueue]),
        ),
    )


def _explain_loss(
    missing: Mapping[Hashable, Call],
    enqueued_count: int,
    calls: Sequence[Call],
    last_receive: Call,
    watched: Nanos,
) -> Violation:
    """Build the violation for the first missing value, with its last delivery if it had one."""
    key, enqueue = next(iter(missing.items()))
    value = format_value(enqueue.invoke.value)
    deliveries = [call for call in ok_calls(calls, "receive") if value_key(call.result) == key]
    related = [enqueue, *deliveries[-1:]]
    consumer, producer, *holders = name_calls(last_receive, *related)
    fate = "was never delivered"
    premise = "No client received it."
    if holders:
        fate = "was delivered, got no `ack`, and never came back"
        premise = f"{holders[0]} received it last, but no client acknowledged it."
    reason = (
        f"{producer} enqueued {value}. {premise} When {consumer} found nothing, the queue had been "
        f"idle for {format_duration(watched)}, which covers its redelivery time. So {consumer} "
        f"must come before {producer}."
    )
    enqueued = pluralize(enqueued_count, "enqueued value")
    return Violation(
        FindingCode.ELEMENT_LOST.rule.reword(
            label="lost value", headline=f"the queue lost {len(missing):,} of {enqueued}"
        ),
        f"{value}, which {format_process(enqueue)} had enqueued, {fate}"
        + total_suffix(len(missing), "lost values"),
        last_receive,
        related,
        (
            make_edge(enqueue, last_receive, "rt", f"{producer} finished before {consumer} began."),
            make_edge(last_receive, enqueue, "rw", reason, related[1:]),
        ),
        lost_write=enqueue,
    )
