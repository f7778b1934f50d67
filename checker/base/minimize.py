"""Generic minimization of a list by bisection, similar to delta debugging."""

from __future__ import annotations

from collections.abc import Callable, Sequence
from itertools import chain
from math import inf
from typing import TypeVar

T = TypeVar("T")


def minimize_subset(
    items: Sequence[T], is_sufficient: Callable[[list[T]], bool], max_chunks: float = inf
) -> list[T]:
    """Return a small subsequence of `items` that still satisfies `is_sufficient`.

    The full sequence must be sufficient. Each chunk that must stay is split in two. The first half
    is dropped if the rest is sufficient; otherwise the second half is tried. The search stops once
    more than `max_chunks` chunks must stay. The result is always sufficient, so `is_sufficient` may
    return False when it cannot decide.

    >>> minimize_subset(range(100), lambda kept: 7 in kept and max(kept) > 98)
    [7, 99]
    """
    if not items or is_sufficient([]):
        return []
    chunks = [items]
    while len(chunks) <= max_chunks and any(len(chunk) > 1 for chunk in chunks):
        pending, chunks = chunks, []
        while pending:
            chunk = pending.pop(0)
            halves = [half for half in (chunk[: len(chunk) // 2], chunk[len(chunk) // 2 :]) if half]
            for half in reversed(halves) if len(chunk) > 1 else ():
                if is_sufficient([*chain(*chunks, half, *pending)]):
                    halves = [half]
                    break
            chunks += halves
    return [*chain(*chunks)]
