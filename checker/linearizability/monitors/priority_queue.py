"""Priority queues into which no value is put twice, without a search.

Lives are those of lifetimes.py. A value may be taken only while no value that comes before it (of
less priority number) is inside; what comes after it does not matter. So go through the values from
the first to come out to the last, those of equal priority together. A *gap* is a moment at which
none of the values so far is surely inside. A value x has to be taken in a gap between `leaving` and
`out`. If there is none, there is no order. Else x is *narrowed*: `leaving` to the first gap from
there on, `out` to the last gap up to there, `inside` to at most that; and with its narrowed life it
counts for the values that come after it. An empty answer needs a gap of all values.

Necessary: whatever is so narrowed is forced, and a value that is surely inside (by its narrowed
life) is inside.

Sufficient, by induction: for any finite set G of gaps of the values so far, these have an order,
each operation at a moment of its time, such that no value is inside at any moment of G. Nothing is
to be shown for no values. For values X of the next priority, and a set G of gaps also of their
narrowed lives, give each x of X a moment to be taken at that is a gap of the values before, and
between two neighbours in G: let g be the last of G up to x.inside (or none), h the next after it.
Then x.leaving is at most h, since else x would be surely inside at h. If x.leaving is after g, take
x at x.leaving; else at g itself, which is up to x.inside and so to x.out; it is after x's put call,
since `leaving` is. Put x in between g and that moment, at the earliest when it is called: that is
at most x.inside and at most the moment it is taken at, by both. Now let the values before have
their order by induction, for G with all these moments added. In it nothing of them is inside when
an x is taken, and values of equal priority do not matter to one another. As for G, no x is inside
at any of it. An empty answer is placed at a gap of all, put into G.

Source: Bouajjani, Enea and Wang 2017 have the bad patterns; the narrowing is ours.
"""

from __future__ import annotations

from collections.abc import Sequence
from itertools import groupby
from operator import itemgetter

from weaklink.checker.linearizability.encode.operations import Operation
from weaklink.checker.linearizability.monitors.element_intervals import (
    NOT_EMPTY,
    OUT_OF_ORDER,
    ElementOps,
    IntervalConflict,
    IntervalUnion,
    PresenceInterval,
    minimal_cover,
)
from weaklink.checker.models.collections import priority_key

# a life before it was narrowed, and how many come before it
OriginalIntervals = dict[ElementOps, tuple[PresenceInterval, int]]


def find_conflict(
    intervals: Sequence[PresenceInterval], empty_takes: Sequence[Operation]
) -> IntervalConflict | None:
    """What contradicts what, or None."""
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
            take_call, take_ret = (
                occupied.span_containing(interval.take_call)[1],
                occupied.span_containing(interval.take_ret)[0],
            )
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
    """Lives that by themselves leave no gap from rank `low` to `high`, both included: a chain of
    narrowed ones, and for each what it was narrowed by."""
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
