"""The one minimizer: it leaves things out as long as the rest is still enough."""

from __future__ import annotations

from collections.abc import Callable, Sequence
from itertools import chain
from math import inf
from typing import TypeVar

T = TypeVar("T")


def minimize_subset(
    items: Sequence[T], is_sufficient: Callable[[list[T]], bool], max_chunks: float = inf
) -> list[T]:
    """Few of the items that are still enough, in their order. All of them must be enough.

    Every part that must stay is halved. Its first half is left out if the rest is enough, or else
    its second half. It stops once more than `max_chunks` parts must stay. What it returns is always
    enough, so `is_sufficient` may say no where it is unsure.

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
