"""The counter workload: each read lies between the acknowledged and the attempted additions."""

from __future__ import annotations

from bisect import bisect_left
from collections.abc import Callable, Iterable, Sequence
from itertools import accumulate

from msgspec.structs import replace

from weaklink.checker.base.op_queries import group_by, ok_calls, sort_by_completion
from weaklink.checker.base.violation import Violation, format_process, total_suffix
from weaklink.checker.proof.codes import FindingCode
from weaklink.checker.properties.per_key_base import (
    NO_READS,
    IndependentChecker,
    KeyResult,
    parse_amount,
)
from weaklink.harness.base.text import pluralize
from weaklink.harness.history.history import Call, History

MAX_SHOWN_ADDS = 5  # The last ones before a read that is too low.


class CounterBoundsChecker(IndependentChecker):
    """Checks the `counter` workload.

    `add` takes an amount, and `read` returns the sum; null means 0. A read must be at least the sum
    of the adds acknowledged before it was invoked, and at most the sum of the adds invoked before
    it returned. Failed adds are ignored. A negative amount lowers the lower bound when it is
    invoked, and the upper bound when it is acknowledged.

    Each read is checked separately. The `counter` model checks linearizability, which is stronger.

    Args:
        remedy: What to tell the user about a read that is too low.
    """

    name = "counter"
    operations = ("add", "read")

    def __init__(self, *, remedy: str = "") -> None:
        self._remedy = remedy

    def check_key(self, calls: Sequence[Call], history: History) -> KeyResult:
        """Check that each read of a counter lies within the bounds that the adds allow.

        The result's `data` lists all `reads`, and the `errors` among them, as `[min, value, max]`.
        """
        reads = list_read_bounds(calls)
        errors = [(read, row) for read, row in reads if row != sorted(row)]
        data = {"reads": [row for _, row in reads], "errors": [row for _, row in errors]}
        if not errors:
            return KeyResult(data, unknown_reason=None if reads else NO_READS)
        by_direction = group_by(errors, lambda error: _is_too_high(*error[1]))
        violations = []
        for is_too_high, same in by_direction.items():
            violation = explain_out_of_bounds(*same[0], calls, len(same))
            violations.append(violation if is_too_high else replace(violation, remedy=self._remedy))
        return KeyResult.from_violations(data, violations)


def list_read_bounds(calls: Sequence[Call]) -> list[tuple[Call, list[int]]]:
    """Return each successful read of one counter, with `[lowest possible, value, highest]`."""
    adds = [call for call in calls if call.invoke.f == "add" and not call.is_failed]
    acked = ok_calls(adds, "add")
    inc_invoked = _cumulative_sum((parse_amount(add.invoke), add.invoke.time) for add in adds)
    inc_acked = _cumulative_sum((parse_amount(add.invoke), add.end_time) for add in acked)
    dec_invoked = _cumulative_sum((-parse_amount(add.invoke), add.invoke.time) for add in adds)
    dec_acked = _cumulative_sum((-parse_amount(add.invoke), add.end_time) for add in acked)

    rows = []
    for read in sort_by_completion(ok_calls(calls, "read")):
        # An add that is invoked at the instant the read returns may count.
        called = read.invoke.time
        returned = read.end_time + 1
        lowest = inc_acked(called) - dec_invoked(returned)
        highest = inc_invoked(returned) - dec_acked(called)
        rows.append((read, [lowest, parse_amount(read.last_op), highest]))
    return rows


def _is_too_high(lowest: int, value: int, highest: int) -> bool:
    return value > highest


def _cumulative_sum(amounts: Iterable[tuple[int, int]]) -> Callable[[int], int]:
    """Return a function that sums the positive amounts before a given time.

    `amounts` holds `(amount, time)` pairs.
    """
    rows = sorted((time, amount) for amount, time in amounts if amount > 0)
    times = [time for time, _ in rows]
    sums = list(accumulate((amount for _, amount in rows), initial=0))
    return lambda time: sums[bisect_left(times, time)]


def explain_out_of_bounds(
    read: Call, bounds: Sequence[int], calls: Sequence[Call], count: int
) -> Violation:
    """Build the violation for a counter read that is too high or too low.

    `bounds` is `[min, value read, max]`, and `count` is the total number of such reads. `calls` has
    all calls on the counter, from which the relevant adds are cited.
    """
    lowest, value, highest = bounds
    fields = {"value": value, "lower_bound": lowest, "upper_bound": highest, "count": count}
    suffix = total_suffix(count, "such reads")
    if lowest < highest:
        suffix += f"; anything from {lowest} to {highest} was possible"

    if value > highest:
        message = (
            f"{format_process(read)} read {value}, though at most {highest} can have been added "
            "by then"
        )
        headline = f"the counter is too high: it read {value}, but at most {highest} had been added"
        adds = (
            call for call in calls if call.invoke.f == "add" and call.invoke.time <= read.end_time
        )
        failed = [add for add in adds if add.is_failed and parse_amount(add.invoke) > 0]
        if value <= highest + sum(parse_amount(add.invoke) for add in failed):
            message += f", not counting {pluralize(len(failed), 'failed add')}"
        rule = FindingCode.COUNTER_TOO_HIGH.rule.reword(label="too high", headline=headline)
        note = (
            "The counter starts at 0. The adds that began before the read finished are not drawn. "
            f"Even with those that got no answer, they contribute at most {highest:,}; failed ones "
            f"must have no effect. So the read could return at most {highest:,}, not {value:,}."
        )
        return Violation(rule, message + suffix, read, notes=[note], fields=fields)

    message = (
        f"{format_process(read)} read {value}, though at least {lowest} had been added before the "
        "read began"
    )
    headline = f"the counter is too low: it read {value}, but at least {lowest} had been added"
    rule = FindingCode.COUNTER_TOO_LOW.rule.reword(headline=headline)
    acknowledged = [add for add in ok_calls(calls, "add") if add.end_time < read.invoke.time]
    shown = sort_by_completion(acknowledged)[-MAX_SHOWN_ADDS:]
    shown_sum = sum(parse_amount(add.invoke) for add in shown)
    note = f"The adds that are drawn finished before the read began, and contribute {shown_sum:,}."
    if omitted := lowest - shown_sum:
        note += f" The adds that are not shown contribute at least {omitted:,}."
    notes = [f"{note} So the read had to return at least {lowest:,}, not {value:,}."]
    return Violation(rule, message + suffix, read, shown, notes=notes, fields=fields)
