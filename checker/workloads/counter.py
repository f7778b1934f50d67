"""Counter: what a read shows lies between what had certainly been added and what may have been."""

from __future__ import annotations

from bisect import bisect_left
from collections.abc import Callable, Iterable, Sequence
from itertools import accumulate

from weaklink.checker.base.op_queries import ok_calls, sort_by_completion
from weaklink.checker.base.violation import (
    ConsistencyRule,
    Violation,
    format_process,
    make_edge,
    total_suffix,
)
from weaklink.checker.workloads.independent import (
    NO_READS,
    IndependentChecker,
    KeyResult,
    parse_amount,
)
from weaklink.harness.contracts.findings import FindingCode
from weaklink.harness.history.formatting import pluralize
from weaklink.harness.history.history import Call, History


class CounterBoundsChecker(IndependentChecker):
    """The workload `counter`: `add` an amount; `read`, answered the number, null being 0.

    Invalid where a read is lower than the sum of what had been acknowledged before it was called,
    or higher than the sum of all that was called before it returned; what failed counts for
    nothing. A negative amount may lower the one sum once it is called, and lowers the other once
    it is acknowledged. Reads are judged one by one: the model `counter` asks for more.
    """

    name = "counter"
    operations = ("add", "read")

    def check_key(self, calls: Sequence[Call], history: History) -> KeyResult:
        """`data`: all `reads`, and those that are `errors`, as [lowest, value, highest]."""
        adds = [call for call in calls if call.invoke.f == "add" and not call.is_failed]
        acked = ok_calls(adds, "add")
        inc_invoked = _cumulative_sum((parse_amount(add.invoke), add.invoke.time) for add in adds)
        inc_acked = _cumulative_sum((parse_amount(add.invoke), add.end_time) for add in acked)
        dec_invoked = _cumulative_sum((-parse_amount(add.invoke), add.invoke.time) for add in adds)
        dec_acked = _cumulative_sum((-parse_amount(add.invoke), add.end_time) for add in acked)
        reads = sort_by_completion(ok_calls(calls, "read"))
        rows = []
        for read in reads:
            # what begins right then may count
            called, returned = (read.invoke.time, read.end_time + 1)
            lowest = inc_acked(called) - dec_invoked(returned)
            highest = inc_invoked(returned) - dec_acked(called)
            rows.append([lowest, parse_amount(read.last_op), highest])
        errors = [(read, row) for read, row in zip(reads, rows, strict=True) if row != sorted(row)]
        data = {"reads": rows, "errors": [row for _, row in errors]}
        if not errors:
            return KeyResult(data, unknown_reason=None if reads else NO_READS)
        return KeyResult(data, _explain_out_of_bounds(*errors[0], calls, len(errors)))


def _cumulative_sum(amounts: Iterable[tuple[int, int]]) -> Callable[[int], int]:
    """For a time, the sum of the positive ones among (amount, time) before it."""
    rows = sorted((time, n) for n, time in amounts if n > 0)
    times = [time for time, _ in rows]
    sums = list(accumulate((n for _, n in rows), initial=0))
    return lambda time: sums[bisect_left(times, time)]


def _explain_out_of_bounds(
    read: Call, bounds: Sequence[int], calls: Sequence[Call], count: int
) -> Violation:
    lowest, value, highest = bounds
    fields = {"value": value, "lower_bound": lowest, "upper_bound": highest, "count": count}
    suffix = total_suffix(count, "such reads")
    if lowest < highest:
        suffix += f"; anything from {lowest} to {highest} was possible"
    if value > highest:
        message = f"{format_process(read)} read {value}, though at most {highest} can have been added by then"
        headline = f"the counter is too high: it read {value}, but at most {highest} had been added"
        adds = (
            call for call in calls if call.invoke.f == "add" and call.invoke.time <= read.end_time
        )
        failed = [add for add in adds if add.is_failed and parse_amount(add.invoke) > 0]
        if value <= highest + sum(parse_amount(add.invoke) for add in failed):
            message += f", not counting {pluralize(len(failed), 'failed add')}"
        rule = ConsistencyRule(FindingCode.COUNTER_TOO_HIGH, "too high", headline)
        return Violation(rule, message + suffix, read, fields=fields)
    message = f"{format_process(read)} read {value}, though at least {lowest} had been added before it asked"
    headline = f"the counter is too low: it read {value}, but at least {lowest} had been added"
    last_add = sort_by_completion(
        add for add in ok_calls(calls, "add") if add.end_time < read.invoke.time
    )[-1:]
    edges = [make_edge(add, read, "rt") for add in last_add]
    edges += [make_edge(read, add, "unseen", f"{value} is below {lowest}") for add in last_add]
    rule = ConsistencyRule(FindingCode.COUNTER_TOO_LOW, "too low", headline)
    return Violation(rule, message + suffix, read, last_add, edges, fields=fields)
