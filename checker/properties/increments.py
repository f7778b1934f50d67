"""The checker `increments`: the reads of a counter agree with each other."""

from __future__ import annotations

from collections.abc import Sequence

from weaklink.checker.base.op_queries import filter_calls
from weaklink.checker.base.violation import Violation, format_process
from weaklink.checker.proof.codes import FindingCode
from weaklink.checker.properties.client_reads import find_replica_inspections
from weaklink.checker.properties.counter import list_read_bounds
from weaklink.checker.properties.per_key_base import (
    NO_READS,
    IndependentChecker,
    KeyResult,
    parse_amount,
)
from weaklink.checker.properties.sum_changes import (
    Amount,
    UnexplainedChange,
    find_unexplained_change,
)
from weaklink.harness.history.history import Call, History

REMEDY = (
    "If the system does not promise that its reads agree with each other, set "
    "`monotonic_reads: false` in the workload. If they may also lag behind its writes, set "
    "`stale_reads: true`."
)


class IncrementsChecker(IndependentChecker):
    """Checks that a counter changes between two reads as sum_changes.py requires.

    `add` takes an amount, and `read` returns the sum; null means 0. A read that is outside the
    bounds of `CounterBoundsChecker` is left to that checker.
    """

    name = "increments"
    operations = ("add", "read")

    def check_key(self, calls: Sequence[Call], history: History) -> KeyResult:
        """Compare the reads of one counter. The result's `data` has their `read-count`."""
        adds = [Amount(add, parse_amount(add.invoke)) for add in filter_calls(calls, "add")]
        inspections = find_replica_inspections(history)
        bounded_reads = list_read_bounds(calls)
        reads = [
            Amount(read, value)
            for read, (lowest, value, highest) in bounded_reads
            if lowest <= value <= highest and read.invoke.index not in inspections
        ]
        data = {"read-count": len(reads)}
        if change := find_unexplained_change(adds, reads):
            return KeyResult(data, _explain(change))
        return KeyResult(data, unknown_reason=None if bounded_reads else NO_READS)


def _explain(change: UnexplainedChange) -> Violation:
    before = change.before
    after = change.after
    movement = f"from {before.value} to {after.value}"
    if after.value < before.value <= change.lowest:
        headline = f"the counter went back {movement}"
        rule = FindingCode.COUNTER_DECREASED.rule.reword(label="decreased", headline=headline)
    elif after.value < change.lowest:
        headline = f"the counter missed an acknowledged add: it went {movement}"
        rule = FindingCode.COUNTER_TOO_LOW.rule.reword(headline=headline)
    else:
        headline = (
            f"an add was repeated, lost or undone: the counter read {after.value}, but an earlier "
            f"read and the adds since make {change.expected}"
        )
        rule = FindingCode.COUNTER_UNEXPLAINED.rule.reword(headline=headline)
    message = (
        f"{format_process(after.call)} read {after.value} after {format_process(before.call)} had "
        f"read {before.value}, but {change.describe_expectation('add')}"
    )
    return Violation(
        rule,
        message,
        after.call,
        change.shown_calls,
        notes=change.list_notes("the counter", "add"),
        fields={"value": after.value, "earlier_value": before.value, "expected": change.expected},
        remedy=REMEDY,
    )
