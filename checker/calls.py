"""Picking, grouping and sorting the operations of a history, as the rules of checkers need it."""

from __future__ import annotations

from bisect import bisect_left
from collections.abc import Callable, Hashable, Iterable
from functools import partial
from itertools import accumulate
from typing import Any, TypeVar

from weaklink.checker.model import freeze, tag
from weaklink.harness.history import Call

T = TypeVar("T")
K = TypeVar("K", bound=Hashable)


def asked(calls: Iterable[Call], *fs: str) -> list[Call]:
    """The calls of these operations."""
    return [call for call in calls if call.invoke.f in fs]


def answered(calls: Iterable[Call], *fs: str) -> list[Call]:
    """The calls of these operations that came out ok."""
    return [call for call in calls if call.invoke.f in fs and call.is_ok]


def by_end(calls: Iterable[Call]) -> list[Call]:
    """The calls in the order in which they were over."""
    return sorted(calls, key=lambda call: call.end)


def began(call: Call) -> tuple[int, int]:
    """Sorts calls in the order in which they were made."""
    return call.invoke.time, call.invoke.index


def ended(call: Call) -> tuple[int, int]:
    """Sorts calls in the order in which they were over."""
    return call.end, call.invoke.index


def grouped(items: Iterable[T], key: Callable[[T], K]) -> dict[K, list[T]]:
    """The items by their `key`. Groups and their members keep the order in which they came.

    >>> grouped(["a", "bc", "d"], len)
    {1: ['a', 'd'], 2: ['bc']}
    """
    groups: dict[K, list[T]] = {}
    for item in items:
        groups.setdefault(key(item), []).append(item)
    return groups


def by_key(calls: Iterable[Call]) -> list[list[Call]]:
    """The calls on each key."""
    return list(grouped(calls, lambda call: name_of(call.invoke.key)).values())


def name_of(value: Any) -> Hashable:
    """Equal for two keys or values exactly if they are the same: 1 is not "1", nor true."""
    return tag(freeze(value))


def greatest_so_far(items: Iterable[T], key: Callable[[T], int]) -> list[T]:
    """For each item, the first with the greatest `key` up to there.

    >>> greatest_so_far(["a", "bc", "d", "ef"], len)
    ['a', 'bc', 'bc', 'bc']
    """
    return list(accumulate(items, partial(max, key=key)))


def greatest_before(
    calls: Iterable[Call], key: Callable[[Call], int]
) -> Callable[[Call], Call | None]:
    """For an operation, of these calls that had returned before it was called, the one with the
    greatest `key`; None where none had."""
    order = by_end(calls)
    times = [call.end for call in order]
    greatest = greatest_so_far(order, key)

    def before(call: Call) -> Call | None:
        place = bisect_left(times, call.invoke.time)
        return greatest[place - 1] if place else None

    return before


def number(value: Any) -> int | None:
    """The value if it is a whole number, else None."""
    return value if type(value) is int else None


def number_in(call: Call, field: str) -> int | None:
    """The whole number that an answer has under this name, else None."""
    return number(call.result.get(field)) if isinstance(call.result, dict) else None
