"""The O(n log n) monitor for FIFO queues in which no value is inserted twice.

Intervals are defined in element_intervals.py. A history is linearizable if and only if:

1. There are no values a and b such that a must be inserted before b (a.put_ret < b.put_call) and b
   must be taken before a (b.take_ret < a.take_call).
2. Each take that found the queue empty spans a time at which no value is definitely present.

Necessity: if 1 fails, b overtakes a. If 2 fails, the queue is never empty during the take.

Sufficiency. Say that a *precedes* b if a.put_ret < b.put_call or a.take_ret < b.take_call. This
relation is acyclic. Both of its parts are interval orders: x < y and u < w imply x < w or u < y.
Take a shortest cycle. By condition 1, it is longer than 2. Two consecutive steps of one kind
collapse into one, so the kinds alternate: a < b by puts, b < c by takes, c < d by puts. Then either
a < d by puts, which gives a shorter cycle, or c < b by puts, which forms a cycle of length 2 with b
< c by takes.

Extend the relation to a total order, and both insert and take the values in that order. It remains
to show that these two sequences agree with real time. A shortest cycle in their union with real
time has a step from a take to a put, which must be real time: b.take_ret < a.put_call. It also has
a step from the put of c to the take of d, where a <= c and d <= b in the total order. If c = d,
then a <= b. But b.put_ret <= b.take_ret < a.put_call means that b precedes a, and b is not a,
because intervals are not empty. Otherwise the step is real time: c.put_ret < d.take_call. With
b.take_ret < a.put_call, either b.take_ret < d.take_call, so b precedes d, or c.put_ret <
a.put_call, so c precedes a. Both are contradictions. The history without its empty takes is
therefore linearizable.

An empty take with a time g as in condition 2 splits the values into those with put_ret < g, which
also have take_call < g, and the rest. No operation of the second group returns before one of the
first group is called: its return is at least put_ret, which is after g, and the other's call is at
most take_call, which is before g. So real time allows the first group, then the empty take, then
the second group. Each group is linearizable by the argument above, and leaves the queue empty.
Several empty takes are handled in the same way, in time order.

Sources: Henzinger, Sezgin and Vafeiadis 2013 (the four bad patterns); Emmi, Enea and Hamza 2015.
The proof with ranks, indeterminate operations and the drain is specific to Weaklink.
"""

from __future__ import annotations

from bisect import bisect_right
from collections.abc import Sequence
from itertools import accumulate
from operator import attrgetter

from weaklink.checker.linearizability.decide.monitors.element_intervals import (
    OUT_OF_ORDER,
    IntervalConflict,
    PresenceInterval,
    check_empty_takes,
)
from weaklink.checker.linearizability.encode.operations import FOREVER, Operation


def find_conflict(
    intervals: Sequence[PresenceInterval], empty_takes: Sequence[Operation]
) -> IntervalConflict | None:
    """Find values that a FIFO queue cannot have returned in the recorded order.

    `intervals` says when each value was in the queue, and `empty_takes` lists the removals that
    found it empty. Returns None if the history is linearizable.
    """
    by_put = sorted(intervals, key=attrgetter("put_call"))
    put_calls = [interval.put_call for interval in by_put]
    # min_take_ret[i] is the earliest take_ret in by_put[i:].
    min_take_ret = list(
        accumulate([interval.take_ret for interval in reversed(by_put)], min, initial=FOREVER)
    )[::-1]
    for skipped in intervals:
        if min_take_ret[bisect_right(put_calls, skipped.put_ret)] < skipped.take_call:
            overtaker = next(
                overtaker
                for overtaker in intervals
                if skipped.put_ret < overtaker.put_call and overtaker.take_ret < skipped.take_call
            )
            return IntervalConflict(OUT_OF_ORDER, [overtaker, skipped])
    return check_empty_takes(intervals, empty_takes)
