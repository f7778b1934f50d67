"""A brute-force oracle for the history of one ZooKeeper counter."""

from __future__ import annotations

from collections.abc import Iterator, Sequence
from itertools import combinations, permutations

from weaklink.harness.history.history import Call, History
from weaklink.harness.history.op import FAIL, OK


def is_counter_history_valid(history: History) -> bool:
    """Return whether some order is consistent with the results, real time and zxids.

    The order contains all ok operations and any subset of the indeterminate ones. Each increment
    must return the previous value plus one.
    """
    calls = [call for call in history.calls if not _has_outcome(call, FAIL)]
    definite = [call for call in calls if _has_outcome(call, OK)]
    indeterminate = [call for call in calls if not _has_outcome(call, OK)]
    for count in range(len(indeterminate) + 1):
        for subset in combinations(indeterminate, count):
            if any(_is_legal_order(order) for order in permutations((*definite, *subset))):
                return True
    return False


def _has_outcome(call: Call, outcome: str) -> bool:
    return call.completion is not None and call.completion.type == outcome


def _is_legal_order(order: Sequence[Call]) -> bool:
    return all(_check_results(order)) and _respects_real_time(order) and _respects_zxid_order(order)


def _check_results(order: Sequence[Call]) -> Iterator[bool]:
    value = 0
    for call in order:
        if call.invoke.f == "increment":
            value += 1
        result = call.completion.value if call.completion else None
        yield result is None or result == value


def _respects_real_time(order: Sequence[Call]) -> bool:
    for i, later in enumerate(order):
        for earlier in order[:i]:
            if _has_outcome(later, OK) and later.completion.time < earlier.invoke.time:  # type: ignore[union-attr]
                return False
    return True


def _respects_zxid_order(order: Sequence[Call]) -> bool:
    """Return whether the order is consistent with the zxids.

    An increment has a higher zxid than everything before it, and later reads have at least its
    zxid. Reads between two increments may be in any zxid order.
    """
    for i, earlier in enumerate(order):
        is_increment = earlier.invoke.f == "increment"
        for j in range(i + 1, len(order)):
            increments = sum(call.invoke.f == "increment" for call in order[i + 1 : j + 1])
            earlier_zxid = _get_zxid(earlier)
            later_zxid = _get_zxid(order[j])
            if earlier_zxid is None or later_zxid is None:
                continue
            if (earlier_zxid > later_zxid and (increments or is_increment)) or (
                earlier_zxid == later_zxid and increments
            ):
                return False
    return True


def _get_zxid(call: Call) -> int | None:
    return call.completion.position if _has_outcome(call, OK) and call.completion else None
