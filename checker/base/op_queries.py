"""Helpers that filter, group, sort and inspect the operations of a history."""

from __future__ import annotations

from bisect import bisect_left
from collections import Counter
from collections.abc import Callable, Hashable, Iterable, Iterator, Sequence
from functools import partial
from itertools import accumulate
from typing import Any, TypeVar

from weaklink.checker.proof.codes import FindingCode
from weaklink.checker.proof.findings import Finding
from weaklink.harness.history.history import Call, History
from weaklink.harness.history.values import value_key

T = TypeVar("T")
K = TypeVar("K", bound=Hashable)
C = TypeVar("C", bound=Call)


class MalformedHistoryError(Exception):
    """A checker cannot interpret part of a history, so the verdict is unknown.

    Attributes:
        position: The position of the offending op in `history.ops`, or -1 if the message identifies
            it.
    """

    def __init__(self, message: str, position: int = -1) -> None:
        """Create an error about `history.ops[position]`, or about no particular op if -1."""
        super().__init__(message)
        self.position = position

    def finding(self, history: History | None = None) -> Finding:
        """Convert the error to a finding. Pass the history to include the line number."""
        if history is None or self.position < 0:
            return FindingCode.MALFORMED_HISTORY.finding(str(self))
        line = history.line_number(self.position)
        return FindingCode.MALFORMED_HISTORY.finding(f"line {line}: {self}", line=line)


def filter_calls(calls: Iterable[Call], *op_names: str) -> list[Call]:
    """Return the calls whose operation name (`f`) is one of `op_names`."""
    return [call for call in calls if call.invoke.f in op_names]


def ok_calls(calls: Iterable[Call], *op_names: str) -> list[Call]:
    """Return the successful calls whose operation name (`f`) is one of `op_names`."""
    return [call for call in calls if call.invoke.f in op_names and call.is_ok]


def sort_by_completion(calls: Iterable[C]) -> list[C]:
    return sorted(calls, key=lambda call: call.end_time)


def invocation_order(call: Call) -> tuple[int, int]:
    """Return a sort key that orders calls by invocation time."""
    return call.invoke.time, call.invoke.index


def completion_order(call: Call) -> tuple[int, int]:
    """Return a sort key that orders calls by completion time."""
    return call.end_time, call.invoke.index


def group_by(items: Iterable[T], key: Callable[[T], K]) -> dict[K, list[T]]:
    """Group items by `key`, preserving the order of groups and of their members.

    >>> group_by(["a", "bc", "d"], len)
    {1: ['a', 'd'], 2: ['bc']}
    """
    groups: dict[K, list[T]] = {}
    for item in items:
        groups.setdefault(key(item), []).append(item)
    return groups


def count_sorted(names: Iterable[str]) -> dict[str, int]:
    """Count the occurrences of each name, and sort the result by name."""
    return dict(sorted(Counter(names).items()))


def group_by_key(calls: Iterable[Call]) -> list[list[Call]]:
    """Group calls by the data key that they access, and return the groups."""
    return list(group_by(calls, lambda call: value_key(call.invoke.key)).values())


def running_max(items: Iterable[T], key: Callable[[T], int]) -> list[T]:
    """Return the maximum by `key` of each prefix of `items`. The earlier item wins a tie.

    >>> running_max(["a", "bc", "d", "ef"], len)
    ['a', 'bc', 'bc', 'bc']
    """
    return list(accumulate(items, partial(max, key=key)))


def find_regressions(items: Iterable[T], key: Callable[[T], int]) -> Iterator[tuple[T, T]]:
    """Yield `(highest so far, item)` for each item whose key is lower than an earlier one.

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
    """Build a lookup function for the earlier call with the greatest `key`.

    Given a call, the lookup considers those of `calls` that completed before the given call began.
    It returns the one with the greatest `key`, or None if there are none.
    """
    ordered = sort_by_completion(calls)
    end_times = [call.end_time for call in ordered]
    maxima = running_max(ordered, key)

    def lookup(call: Call) -> C | None:
        i = bisect_left(end_times, call.invoke.time)
        return maxima[i - 1] if i else None

    return lookup


def index_first_at_least(calls: Iterable[C], key: Callable[[C], int]) -> Callable[[int], C | None]:
    """Build a lookup function for the first call whose `key` reaches a minimum.

    Given a number n, the lookup considers those of `calls` with `key(call) >= n`. It returns the
    one that completed first, or None if there are none.
    """
    ordered = sorted(calls, key=key)
    keys = [key(call) for call in ordered]
    earliest = running_max(reversed(ordered), lambda call: -call.end_time)[::-1]

    def lookup(minimum: int) -> C | None:
        i = bisect_left(keys, minimum)
        return earliest[i] if i < len(earliest) else None

    return lookup


def call_zxid(call: Call | None) -> int:
    """Return the ZooKeeper transaction ID (zxid) in a call's response, or 0 if it has none."""
    return (call and call.position) or 0


def is_list(value: Any, length: int | None = None) -> bool:
    """Return whether `value` is a list or tuple, with exactly `length` items if given."""
    return isinstance(value, (list, tuple)) and (length is None or len(value) == length)


def result_list(call: Call) -> Sequence[Any]:
    """Return the list that a successful call returned, or an empty sequence."""
    return call.result if call.is_ok and is_list(call.result) else ()


def as_int(value: Any) -> int | None:
    """Return `value` if it is an integer and not a bool, otherwise None."""
    return value if type(value) is int else None


def result_int_field(call: Call, field: str) -> int | None:
    """Return an integer field of a call's result, or None if there is no such integer."""
    return as_int(call.result.get(field)) if isinstance(call.result, dict) else None


def collect_distinct_integers(value: Any) -> set[Hashable] | None:
    """Return the elements of a list of distinct integers, or None for any other value.

    The reads of a set return millions of elements, and this avoids asking each for its type.

    >>> [collect_distinct_integers(each) for each in ([2, 1], [1, 1], [2, True], [2, 1.0], ["a"])]
    [{1, 2}, None, None, None, None]
    """
    try:
        if type(value) is not list or type(sum(value)) is not int:
            return None
    except (TypeError, OverflowError):
        return None
    elements: set[Hashable] = set(value)
    has_boolean = any(n in elements and type(value[value.index(n)]) is bool for n in (0, 1))
    return None if has_boolean or len(elements) < len(value) else elements
