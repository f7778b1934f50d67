"""The monitor for priority queues in which no value is inserted twice.

Intervals are defined in element_intervals.py. A value can only be taken while no more urgent value
(one with a lower priority number) is present. Less urgent values are irrelevant. The algorithm
therefore visits the values from most to least urgent, with equal priorities together.

A *gap* is a time at which none of the values visited so far is definitely present. A value x must
be taken in a gap between its `take_call` and `take_ret`. If there is none, the history is not
linearizable. Otherwise x's interval is *narrowed*: `take_call` moves forward to the first gap,
`take_ret` moves back to the last gap, and `put_ret` is clamped to `take_ret`. The narrowed interval
then applies to the less urgent values. A take that found the queue empty needs a gap of all values.

Necessity: every narrowing is forced, so a value is present throughout its narrowed interval.

Sufficiency, by induction. The claim is that for any finite set G of gaps of the values so far,
these values have a linearization in which no value is present at any time in G. This is trivial for
no values. Let X be the values of the next priority, and let G be a set of gaps of their narrowed
intervals too. For each x in X, choose a removal time that is a gap of the earlier values and is
between two neighbors in G, as follows. Let g be the last time in G up to x.put_ret (if any), and h
the next one. Then x.take_call <= h, or x would be definitely present at h. If x.take_call > g, take
x at x.take_call. Otherwise take it at g, which is at most x.put_ret and hence at most x.take_ret,
and which follows x.put_call because x.take_call does. Insert x between g and its removal time, and
no earlier than x.put_call; both lower bounds are at most x.put_ret and at most the removal time.
Now apply the induction hypothesis to the earlier values, with all these removal times added to G.
None of the earlier values is present when an x is taken, and values of equal priority do not
constrain each other. No x is present at any time in G. Finally, place each empty take at a gap of
all values, and add that gap to G.

The bad patterns are from Bouajjani, Enea and Wang 2017. The narrowing is specific to Weaklink.
"""

from __future__ import annotations

from collections.abc import Sequence
from itertools import groupby
from operator import itemgetter

from weaklink.checker.linearizability.decide.monitors.element_intervals import (
    NOT_EMPTY,
    OUT_OF_ORDER,
    ElementOps,
    IntervalConflict,
    IntervalUnion,
    PresenceInterval,
    minimal_cover,
)
from weaklink.checker.linearizability.encode.operations import Operation
from weaklink.checker.models.collections import priority_key

# For each value, its interval before narrowing and the number of more urgent values.
OriginalIntervals = dict[ElementOps, tuple[PresenceInterval, int]]


def find_conflict(
    intervals: Sequence[PresenceInterval], empty_takes: Sequence[Operation]
) -> IntervalConflict | None:
    """Find values that a priority queue cannot have returned in the recorded order.

    `intervals` says when each value was in the queue, and `empty_takes` lists the removals that
    found it empty. Returns None if the history is linearizable.
    """
    narrowed: list[PresenceInterval] = []
    originals: OriginalIntervals = {}
    occupied = IntervalUnion()
    by_priority = sorted(
        ((priority_key(interval.element.put.value), interval) for interval in intervals),
        key=itemgetter(0),
    )
    for _, group in groupby(by_priority, key=itemgetter(0)):
        prior_count = len(narrowed)
        for _, interval in group:
            # The value cannot be removed while one that takes priority is certainly present.
            _, take_call = occupied.span_containing(interval.take_call)
            take_ret, _ = occupied.span_containing(interval.take_ret)
            if take_call >= take_ret:
                covering = _covering_intervals(
                    narrowed[:prior_count], originals, interval.take_call, interval.take_ret
                )
                return IntervalConflict(OUT_OF_ORDER, [interval, *covering])
            narrowed.append(
                PresenceInterval(
                    interval.element,
                    interval.put_call,
                    min(interval.put_ret, take_ret),
                    take_call,
                    take_ret,
                )
            )
            originals[interval.element] = interval, prior_count
        for interval in narrowed[prior_count:]:
            occupied.add(interval.put_ret, interval.take_call)
    if empty := occupied.first_covered(empty_takes):
        return IntervalConflict(
            NOT_EMPTY, _covering_intervals(narrowed, originals, empty.call, empty.ret), (empty,)
        )
    return None


def _covering_intervals(
    narrowed: Sequence[PresenceInterval], originals: OriginalIntervals, low: int, high: int
) -> list[PresenceInterval]:
    """Find elements that keep a priority queue non-empty from event `low` to `high`.

    A presence interval is the period in which an element was in the queue. `narrowed` has the
    intervals after adjustment for more urgent elements, which must be removed first. `originals`
    has the intervals as recorded.

    The result lists the recorded intervals of a minimal set of elements that covers the period. It
    also includes the more urgent elements that caused their adjustments.
    """
    covering: dict[ElementOps, PresenceInterval] = {}
    todo = [(len(narrowed), low, high)]
    while todo:
        count, low, high = todo.pop()
        for interval in minimal_cover(narrowed[:count], low, high):
            if interval.element in covering:
                continue
            original, prior_count = originals[interval.element]
            covering[interval.element] = original
            if interval.take_call > original.take_call:
                todo.append((prior_count, original.take_call, interval.take_call - 1))
            if interval.put_ret < original.put_ret:
                todo.append((prior_count, interval.put_ret + 1, original.take_ret))
    return list(covering.values())
