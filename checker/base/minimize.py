"""The one minimizer: it leaves things out as long as the rest is still enough."""

from __future__ import annotations

from collections.abc import Callable, Sequence
from itertools import chain
from math import inf
from typing import TypeVar

T = TypeVar("T")


def fewest(items: Sequence[T], is_enough: Callable[[list[T]], bool], most: float = inf) -> list[T]:
    """Few of the items that are still enough, in their order. All of them must be enough.

    Every part that must stay is halved. Its first half is left out if the rest is enough, or else
    its second half. It stops once more than `most` parts must stay. What it returns is always
    enough, so `is_enough` may say no where it is unsure.

    >>> fewest(range(100), lambda kept: 7 in kept and max(kept) > 98)
    [7, 99]
    """
    if not items or is_enough([]):
        return []
    parts = [items]
    while len(parts) <= most and any(len(part) > 1 for part in parts):
        todo, parts = parts, []
        while todo:
            part = todo.pop(0)
            halves = [half for half in (part[: len(part) // 2], part[len(part) // 2 :]) if half]
            for half in reversed(halves) if len(part) > 1 else ():
                if is_enough([*chain(*parts, half, *todo)]):
                    halves = [half]
                    break
            parts += halves
    return [*chain(*parts)]
