"""Find the periods in which a series of requests did worse than it should.

This is the rule behind the verdicts on the recovery of custom operations. It knows only when each
request was sent, and whether its outcome was good. `recovery_analysis.py` chooses the requests.
"""

from __future__ import annotations

import math
from collections.abc import Iterator, Sequence

from msgspec import Struct

from weaklink.harness.base.durations import SECOND, Nanos

MIN_FAILURES = 5
# A stall of the machine fails all pending requests at once. Such a burst is shorter than this.
MIN_DURATION = 2 * SECOND
SIGNIFICANCE = 1e-4  # An observation that is more likely than this may be chance.
ANY = 1e-9  # A required share that one good outcome meets.
ALL = 1 - ANY  # A required share that one bad outcome misses.


class OutcomeStandard(Struct, frozen=True):
    """How well a series of requests should do.

    Attributes:
        usual: The share of good outcomes in a healthy system, strictly between 0 and 1.
        required: The lowest acceptable share.
        min_failures: The number of bad outcomes that a conclusion needs.
        min_duration: The time over which they must have been sent.
        significance: How unlikely they must be, given the usual share.
    """

    usual: float
    required: float
    min_failures: int = MIN_FAILURES
    min_duration: Nanos = MIN_DURATION
    significance: float = SIGNIFICANCE


class BadPeriod(Struct, frozen=True):
    """The requests from the index `start` up to `stop`, of which the first and the last failed.

    Attributes:
        is_over: Whether the later requests did better.
        is_overdue: Whether the period demonstrably outlasted the time allowed for recovery.
    """

    start: int
    stop: int
    is_over: bool
    is_overdue: bool


def find_bad_periods(
    times: Sequence[Nanos],
    outcomes: Sequence[bool],
    standard: OutcomeStandard,
    since: Nanos,
    limit: Nanos,
) -> Iterator[BadPeriod]:
    """Yield each period in which less than the required share of the outcomes was good.

    A period is over if the later requests did significantly better, or are a third of all requests.
    If nothing in it was good, one good outcome is significant.

    Args:
        times: When each request was sent, in ascending order.
        outcomes: Whether each request had a good outcome.
        standard: What the requests must achieve.
        since: The earliest time from which `limit` counts.
        limit: The time allowed for recovery. It counts from the request before the period, if that
            is later than `since`.
    """
    ranges = [(0, len(outcomes))]
    while ranges:
        first, last = ranges.pop()
        start, stop = _find_worst_range(outcomes, first, last, standard.required)
        period = outcomes[start:stop]
        if period.count(False) < standard.min_failures:
            continue
        ranges += [(first, start), (stop, last)]

        rest = outcomes[stop:]
        is_over = (
            last < len(outcomes)  # A worse period follows.
            or 3 * len(rest) >= len(outcomes)
            or _is_share_below([not good for good in rest], 1 - _share(period))
        )

        previous = times[start - 1] if start else since
        deadline = max(previous, since) + limit
        late = [outcomes[i] for i in range(start, stop) if times[i] >= deadline]
        is_overdue = late.count(False) >= standard.min_failures and (
            not any(late) or _is_share_below(late, standard.required)
        )

        is_long = times[stop - 1] - times[start] >= standard.min_duration
        is_significant = _is_share_below(period, standard.usual, standard.significance)
        if is_significant and (is_long or (is_overdue and not is_over)):
            yield BadPeriod(start, stop, is_over, is_overdue)


def _find_worst_range(
    outcomes: Sequence[bool], first: int, last: int, required: float
) -> tuple[int, int]:
    """Return the part of a range whose good outcomes are furthest below the required number.

    This is Kadane's algorithm for the maximum subarray.
    """
    worst = shortfall = 0.0
    bounds = (first, first)
    start = first
    for i in range(first, last):
        shortfall += required - 1 if outcomes[i] else required
        if shortfall <= 0:
            shortfall = 0.0
            start = i + 1
        elif shortfall > worst:
            worst = shortfall
            bounds = (start, i + 1)
    return bounds


def _share(outcomes: Sequence[bool]) -> float:
    return outcomes.count(True) / len(outcomes)


def _is_share_below(
    outcomes: Sequence[bool], expected: float, significance: float = SIGNIFICANCE
) -> bool:
    """Return whether the Chernoff bound rules out chance as the cause of so few true outcomes."""
    if not outcomes or _share(outcomes) >= expected:
        return False
    if expected == 1:
        return True
    observed = _share(outcomes)
    pairs = ((observed, expected), (1 - observed, 1 - expected))
    divergence = sum(p * math.log(p / q) for p, q in pairs if p)
    return len(outcomes) * divergence > -math.log(significance)
