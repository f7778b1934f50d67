"""Operations on time intervals and integer ranges."""

from __future__ import annotations

from collections.abc import Iterable, Sequence

from weaklink.harness.base.durations import Nanos

Interval = tuple[Nanos, Nanos]


def merge_intervals(intervals: Iterable[Interval]) -> list[Interval]:
    """Merge overlapping or adjacent intervals, and return them sorted."""
    merged: list[Interval] = []
    for start, end in sorted(intervals):
        if merged and start <= merged[-1][1]:
            merged[-1] = (merged[-1][0], max(merged[-1][1], end))
        else:
            merged.append((start, end))
    return merged


def subtract_intervals(intervals: Sequence[Interval], holes: Sequence[Interval]) -> list[Interval]:
    """Remove `holes` from `intervals`. Each sequence must be sorted and free of overlaps."""
    remaining: list[Interval] = []
    for start, end in intervals:
        for hole_start, hole_end in holes:
            if hole_end <= start or hole_start >= end:
                continue
            if hole_start > start:
                remaining.append((start, hole_start))
            start = max(start, hole_end)
        if start < end:
            remaining.append((start, end))
    return remaining


def interval_length(interval: Interval) -> Nanos:
    return interval[1] - interval[0]


def consecutive_ranges(numbers: Iterable[int]) -> list[tuple[int, int]]:
    """Return the first and last number of each run of consecutive numbers.

    >>> consecutive_ranges([0, 1, 3])
    [(0, 1), (3, 3)]
    """
    return [(first, end - 1) for first, end in merge_intervals((n, n + 1) for n in numbers)]
