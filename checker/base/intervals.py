"""Stretches of time, and of whole numbers."""

from __future__ import annotations

from collections.abc import Iterable, Sequence

from weaklink.harness.base.durations import Nanos

Span = tuple[Nanos, Nanos]


def union(spans: Iterable[Span]) -> list[Span]:
    """Join spans that touch; the result is in order."""
    joined: list[Span] = []
    for start, end in sorted(spans):
        if joined and start <= joined[-1][1]:
            joined[-1] = (joined[-1][0], max(joined[-1][1], end))
        else:
            joined.append((start, end))
    return joined


def without(spans: Sequence[Span], holes: Sequence[Span]) -> list[Span]:
    """What is left of spans without the holes; both in order, without overlaps."""
    left: list[Span] = []
    for start, end in spans:
        for a, b in holes:
            if b <= start or a >= end:
                continue
            if a > start:
                left.append((start, a))
            start = max(start, b)
        if start < end:
            left.append((start, end))
    return left


def length(span: Span) -> Nanos:
    """How long a span is."""
    return span[1] - span[0]


def runs(numbers: Iterable[int]) -> list[tuple[int, int]]:
    """The first and the last of each run of consecutive numbers.

    >>> runs([0, 1, 3])
    [(0, 1), (3, 3)]
    """
    return [(first, end - 1) for first, end in union((n, n + 1) for n in numbers)]
