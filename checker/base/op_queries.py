"""The operations of a history as checkers need them: picked, grouped, sorted, or found unfit."""

from __future__ import annotations

from bisect import bisect_left
from collections import Counter
from collections.abc import Callable, Hashable, Iterable, Iterator, Sequence
from functools import partial
from itertools import accumulate
from typing import Any, TypeVar

from weaklink.checker.models.base import freeze, tag
from weaklink.harness.contracts.findings import Code, Finding
from weaklink.harness.history.history import Call, History

T = TypeVar("T")
K = TypeVar("K", bound=Hashable)
C = TypeVar("C", bound=Call)


class Unfit(Exception):
    """A history has something that means nothing to its checker, so the verdict is unknown. `at` is
    the place of that line among the history's ops, unless the message names it."""

    def __init__(self, why: str, at: int = -1) -> None:
        super().__init__(why)
        self.at = at

    def finding(self, history: History | None = None) -> Finding:
        """Convert the error to a finding. Pass the history to include the line number."""
        if history is None:
            return Code.MALFORMED_HISTORY.finding(str(self))
        line = history.line(self.at)
        return Code.MALFORMED_HISTORY.finding(f"line {line}: {self}", line=line)


def calls_of(calls: Iterable[Call], *fs: str) -> list[Call]:
    """The calls of these operations."""
    return [call for call in calls if call.invoke.f in fs]


def answered(calls: Iterable[Call], *fs: str) -> list[Call]:
    """The calls of these operations that came out ok."""
    return [call for call in calls if call.invoke.f in fs and call.is_ok]


def by_end(calls: Iterable[C]) -> list[C]:
    """The calls in the order in which they were over."""
    return sorted(calls, key=lambda call: call.end)


def when_called(call: Call) -> tuple[int, int]:
    """Sorts calls in the order in which they were made."""
    return call.invoke.time, call.invoke.index


def when_over(call: Call) -> tuple[int, int]:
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


def tally(names: Iterable[str]) -> dict[str, int]:
    """How often each name comes, in the order of the names."""
    return dict(sorted(Counter(names).items()))


def by_key(calls: Iterable[Call]) -> list[list[Call]]:
    """The calls on each key."""
    return list(grouped(calls, lambda call: name_of(call.invoke.key)).values())


def name_of(value: Any) -> Hashable:
    """Equal for two keys or values exactly if they are the same: 1 is not "1", nor true."""
    return value if type(value) in (int, str) else tag(freeze(value))


def greatest_so_far(items: Iterable[T], key: Callable[[T], int]) -> list[T]:
    """For each item, the first with the greatest `key` up to there.

    >>> greatest_so_far(["a", "bc", "d", "ef"], len)
    ['a', 'bc', 'bc', 'bc']
    """
    return list(accumulate(items, partial(max, key=key)))


def setbacks(items: Iterable[T], key: Callable[[T], int]) -> Iterator[tuple[T, T]]:
    """Where keys that should only grow go back: the last greatest item so far, and the lower one.

    >>> list(setbacks(["ab", "cd", "e", "fgh"], len))
    [('cd', 'e')]
    """
    top = None
    for item in items:
        if top is None or key(item) >= key(top):
            top = item
        else:
            yield top, item


def greatest_before(calls: Iterable[C], key: Callable[[C], int]) -> Callable[[Call], C | None]:
    """For an operation, of these calls that had returned before it was called, the one with the
    greatest `key`; None where none had."""
    order = by_end(calls)
    times = [call.end for call in order]
    greatest = greatest_so_far(order, key)

    def before(call: Call) -> C | None:
        place = bisect_left(times, call.invoke.time)
        return greatest[place - 1] if place else None

    return before


def first_from(calls: Iterable[C], key: Callable[[C], int]) -> Callable[[int], C | None]:
    """For a number, of the calls whose `key` is at least that, the first that returned."""
    order = sorted(calls, key=key)
    keys = [key(call) for call in order]
    firsts = greatest_so_far(reversed(order), lambda call: -call.end)[::-1]

    def first(least: int) -> C | None:
        place = bisect_left(keys, least)
        return firsts[place] if place < len(firsts) else None

    return first


def zxid_of(call: Call | None) -> int:
    """The zxid of a call's completion; 0 where there is none."""
    return (call and call.position) or 0


def is_list(value: Any, length: int | None = None) -> bool:
    """Whether this is a list or a tuple, of that length if one is given."""
    return isinstance(value, (list, tuple)) and (length is None or len(value) == length)


def parts_of(call: Call) -> Sequence[Any]:
    """The list that a call returned with its ok; empty where there is none."""
    return call.result if call.is_ok and is_list(call.result) else ()


def number(value: Any) -> int | None:
    """The value if it is a whole number, else None."""
    return value if type(value) is int else None


def number_in(call: Call, field: str) -> int | None:
    """The whole number that an answer has under this name, else None."""
    return number(call.result.get(field)) if isinstance(call.result, dict) else None
