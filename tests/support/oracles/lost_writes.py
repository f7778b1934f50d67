"""Find the lost writes of one register by trying every order of its updates."""

from __future__ import annotations

from collections.abc import Iterator, Sequence
from itertools import combinations, permutations
from typing import Any

from weaklink.harness.history.history import Call


def count_lost_writes(calls: Sequence[Call], final_values: Sequence[Any]) -> int:
    """Count the acknowledged updates after which none of `final_values` can have been stored.

    `calls` are the operations before the final reads. Only null is written more than once.
    """
    acknowledged = [call for call in calls if call.is_ok and call.invoke.f != "read"]
    return sum(
        all(_is_older(value, update, calls) for value in final_values) for update in acknowledged
    )


def _is_older(value: Any, update: Call, calls: Sequence[Call]) -> bool:
    updates = [call for call in calls if call.invoke.f != "read" and not call.is_failed]
    writers = [call for call in updates if _get_stored(call) == value]
    if value is not None and not writers:
        return False
    if value is None and any(call.is_failed and call.invoke.f == "delete" for call in calls):
        return False
    finders = [call for call in calls if call.is_ok and _has_found(call, value)]
    if value is None and writers:
        finders = []  # They may have found the initial null.
    involved = list({call.invoke.index: call for call in (update, *writers, *finders)}.values())
    for order in _iter_real_time_orders(involved):
        positions = [order.index(writer) for writer in writers]
        is_found_early = any(order.index(call) < min(positions, default=0) for call in finders)
        if not is_found_early and max(positions, default=-1) >= order.index(update):
            return False
    return True


def _iter_real_time_orders(calls: Sequence[Call]) -> Iterator[tuple[Call, ...]]:
    for order in permutations(calls):
        pairs = combinations(order, 2)
        if not any(later.is_ok and later.end_time < first.invoke.time for first, later in pairs):
            yield order


def _get_stored(update: Call) -> Any:
    return update.invoke.value[1] if update.invoke.f == "cas" else update.invoke.value


def _has_found(call: Call, value: Any) -> bool:
    if call.invoke.f == "cas":
        return bool(call.invoke.value[0] == value)
    return call.invoke.f == "read" and call.result == value
