"""Counter: what a read shows lies between what had certainly been added and what may have been."""

from __future__ import annotations

from bisect import bisect_left
from collections.abc import Callable, Iterable, Sequence
from itertools import accumulate

from weaklink.checker.base.op_queries import answered, by_end
from weaklink.checker.base.violation import Rule, Violation, edge, in_all, who
from weaklink.checker.workloads.independent import NO_READS, KeyByKey, OfKey, amount
from weaklink.harness.contracts.findings import Code
from weaklink.harness.history.formatting import several
from weaklink.harness.history.history import Call, History


class Counter(KeyByKey):
    """The workload `counter`: `add` an amount; `read`, answered the number, null being 0.

    Invalid where a read is lower than the sum of what had been acknowledged before it was called,
    or higher than the sum of all that was called before it returned; what failed counts for
    nothing. A negative amount may lower the one sum once it is called, and lowers the other once
    it is acknowledged. Reads are judged one by one: the model `counter` asks for more.
    """

    name = "counter"
    fs = ("add", "read")

    def judge(self, calls: Sequence[Call], history: History) -> OfKey:
        """`data`: all `reads`, and those that are `errors`, as [lowest, value, highest]."""
        adds = [call for call in calls if call.invoke.f == "add" and not call.is_failed]
        acked = answered(adds, "add")
        more = _sum((amount(add.invoke), add.invoke.time) for add in adds)
        more_acked = _sum((amount(add.invoke), add.end) for add in acked)
        less = _sum((-amount(add.invoke), add.invoke.time) for add in adds)
        less_acked = _sum((-amount(add.invoke), add.end) for add in acked)
        reads = by_end(answered(calls, "read"))
        rows = []
        for read in reads:
            called, returned = read.invoke.time, read.end + 1  # what begins right then may count
            lowest = more_acked(called) - less(returned)
            highest = more(returned) - less_acked(called)
            rows.append([lowest, amount(read.last), highest])
        errors = [(read, row) for read, row in zip(reads, rows, strict=True) if row != sorted(row)]
        data = {"reads": rows, "errors": [row for _, row in errors]}
        if not errors:
            return OfKey(data, lacks=None if reads else NO_READS)
        return OfKey(data, _wrong(*errors[0], calls, len(errors)))


def _sum(amounts: Iterable[tuple[int, int]]) -> Callable[[int], int]:
    """For a time, the sum of the positive ones among (amount, time) before it."""
    rows = sorted((time, n) for n, time in amounts if n > 0)
    times = [time for time, _ in rows]
    sums = list(accumulate((n for _, n in rows), initial=0))
    return lambda time: sums[bisect_left(times, time)]


def _wrong(read: Call, row: Sequence[int], calls: Sequence[Call], count: int) -> Violation:
    lowest, value, highest = row
    fields = {"value": value, "lower_bound": lowest, "upper_bound": highest, "count": count}
    more = in_all(count, "such reads")
    if lowest < highest:
        more += f"; anything from {lowest} to {highest} was possible"
    if value > highest:
        text = f"{who(read)} read {value}, though at most {highest} can have been added by then"
        said = f"the counter is too high: it read {value}, but at most {highest} had been added"
        adds = (call for call in calls if call.invoke.f == "add" and call.invoke.time <= read.end)
        failed = [add for add in adds if add.is_failed and amount(add.invoke) > 0]
        if value <= highest + sum(amount(add.invoke) for add in failed):
            text += f", not counting {several(len(failed), 'failed add')}"
        rule = Rule(Code.COUNTER_TOO_HIGH, "too high", said)
        return Violation(rule, text + more, read, fields=fields)
    text = f"{who(read)} read {value}, though at least {lowest} had been added before it asked"
    said = f"the counter is too low: it read {value}, but at least {lowest} had been added"
    last = by_end(add for add in answered(calls, "add") if add.end < read.invoke.time)[-1:]
    edges = [edge(add, read, "rt") for add in last]
    edges += [edge(read, add, "unseen", f"{value} is below {lowest}") for add in last]
    rule = Rule(Code.COUNTER_TOO_LOW, "too low", said)
    return Violation(rule, text + more, read, last, edges, fields=fields)
