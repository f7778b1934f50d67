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

    The full sequence must satisfy it. The items are repeatedly split into halves, and unneeded
    halves are dropped. The search stops early once more than `max_chunks` separate chunks remain.
    The result always satisfies `is_sufficient`, which may therefore return False when it cannot
    decide.

    >>> minimize_subset(range(100), lambda kept: 7 in kept and max(kept) > 98)
    [7, 99]
    """
    if not items or is_sufficient([]):
        return []
    chunks = [items]
    while len(chunks) <= max_chunks and any(len(chunk) > 1 for chunk in chunks):
        pending = chunks
        chunks = []
        while pending:
            chunk = pending.pop(0)
            if len(chunk) == 1:
                chunks.append(chunk)
                continue
            middle = len(chunk) // 2
            halves = [chunk[:middle], chunk[middle:]]
            for half in reversed(halves):
                if is_sufficient(list(chain(*chunks, half, *pending))):
                    halves = [half]
                    break
            chunks += halves
    return list(chain(*chunks))
