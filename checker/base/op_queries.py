"""The operations of a history as checkers need them: picked, grouped, sorted, or found unfit."""

from __future__ import annotations

from bisect import bisect_left
from collections import Counter
from collections.abc import Callable, Hashable, Iterable, Iterator, Sequence
from functools import partial
from itertools import accumulate
from typing import Any, TypeVar

from weaklink.checker.models.base import freeze, strict_key
from weaklink.harness.contracts.findings import Finding, FindingCode
from weaklink.harness.history.history import Call, History

T = TypeVar("T")
K = TypeVar("K", bound=Hashable)
C = TypeVar("C", bound=Call)


class MalformedHistoryError(Exception):
    """A history has something that means nothing to its checker, so the verdict is unknown. `position` is
    the place of that line among the history's ops, unless the message names it."""

    def __init__(self, message: str, position: int = -1) -> None:
        super().__init__(message)
        self.position = position

    def finding(self, history: History | None = None) -> Finding:
        """Convert the error to a finding. Pass the history to include the line number."""
        if history is None:
            return FindingCode.MALFORMED_HISTORY.finding(str(self))
        line = history.line_number(self.position)
        return FindingCode.MALFORMED_HISTORY.finding(f"line {line}: {self}", line=line)


def filter_calls(calls: Iterable[Call], *op_names: str) -> list[Call]:
    """The calls of these operations."""
    return [call for call in calls if call.invoke.f in op_names]


def ok_calls(calls: Iterable[Call], *op_names: str) -> list[Call]:
    """The calls of these operations that came out ok."""
    return [call for call in calls if call.invoke.f in op_names and call.is_ok]


def sort_by_completion(calls: Iterable[C]) -> list[C]:
    """The calls in the order in which they were over."""
    return sorted(calls, key=lambda call: call.end_time)


def invocation_order(call: Call) -> tuple[int, int]:
    """Sorts calls in the order in which they were made."""
    return call.invoke.time, call.invoke.index


def completion_order(call: Call) -> tuple[int, int]:
    """Sorts calls in the order in which they were over."""
    return call.end_time, call.invoke.index


def group_by(items: Iterable[T], key: Callable[[T], K]) -> dict[K, list[T]]:
    """The items by their `key`. Groups and their members keep the order in which they came.

    >>> group_by(["a", "bc", "d"], len)
    {1: ['a', 'd'], 2: ['bc']}
    """
    groups: dict[K, list[T]] = {}
    for item in items:
        groups.setdefault(key(item), []).append(item)
    return groups


def count_sorted(names: Iterable[str]) -> dict[str, int]:
    """How often each name comes, in the order of the names."""
    return dict(sorted(Counter(names).items()))


def group_by_key(calls: Iterable[Call]) -> list[list[Call]]:
    """The calls on each key."""
    return list(group_by(calls, lambda call: value_key(call.invoke.key)).values())


def value_key(value: Any) -> Hashable:
    """Equal for two keys or values exactly if they are the same: 1 is not "1", nor true."""
    return value if type(value) in (int, str) else strict_key(freeze(value))


def running_max(items: Iterable[T], key: Callable[[T], int]) -> list[T]:
    """For each item, the first with the greatest `key` up to there.

    >>> running_max(["a", "bc", "d", "ef"], len)
    ['a', 'bc', 'bc', 'bc']
    """
    return list(accumulate(items, partial(max, key=key)))


def find_regressions(items: Iterable[T], key: Callable[[T], int]) -> Iterator[tuple[T, T]]:
    """Where keys that should only grow go back: the last greatest item so far, and the lower one.

    >>> list(find_regressions(["ab", "cd", "e", "fgh"], len))
    [('cd', 'e')]
    """
    highest = None
    for item in items:
        if highest is None or key(item) >= key(highest):
            highest = item
        else:
            yield highest, item


def index_max_before(calls: Iterable[C], key: Callable[[C], int]) -> Callable[[Call], C | None]:
    """For an operation, of these calls that had returned before it was called, the one with the
    greatest `key`; None where none had."""
    ordered = sort_by_completion(calls)
    end_times = [call.end_time for call in ordered]
    maxima = running_max(ordered, key)

    def lookup(call: Call) -> C | None:
        i = bisect_left(end_times, call.invoke.time)
        return maxima[i - 1] if i else None

    return lookup


def index_first_at_least(calls: Iterable[C], key: Callable[[C], int]) -> Callable[[int], C | None]:
    """For a number, of the calls whose `key` is at least that, the first that returned."""
    ordered = sorted(calls, key=key)
    keys = [key(call) for call in ordered]
    earliest = running_max(reversed(ordered), lambda call: -call.end_time)[::-1]

    def lookup(minimum: int) -> C | None:
        i = bisect_left(keys, minimum)
        return earliest[i] if i < len(earliest) else None

    return lookup


def call_zxid(call: Call | None) -> int:
    """The zxid of a call's completion; 0 where there is none."""
    return (call and call.position) or 0


def is_list(value: Any, length: int | None = None) -> bool:
    """Whether this is a list or a tuple, of that length if one is given."""
    return isinstance(value, (list, tuple)) and (length is None or len(value) == length)


def result_list(call: Call) -> Sequence[Any]:
    """The list that a call returned with its ok; empty where there is none."""
    return call.result if call.is_ok and is_list(call.result) else ()


def as_int(value: Any) -> int | None:
    """The value if it is a whole number, else None."""
    return value if type(value) is int else None


def result_int_field(call: Call, field: str) -> int | None:
    """The whole number that an answer has under this name, else None."""
    return as_int(call.result.get(field)) if isinstance(call.result, dict) else None
