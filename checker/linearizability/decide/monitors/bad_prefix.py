"""Shared by all monitors: the search for the shortest non-linearizable prefix of a key."""

from __future__ import annotations

from bisect import bisect_left
from collections.abc import Callable, Generator, Iterable, Sequence
from typing import Any

from msgspec import Struct

from weaklink.checker.linearizability.encode.operations import FOREVER, Operation
from weaklink.harness.history.values import value_key

UNDECIDED = -1  # A monitor cannot decide the key, so a search is needed.
WHOLE_HISTORY = FOREVER - 1  # a rank after all events

# Yields periodically so that it can be interrupted. Returns a rank, None or UNDECIDED.
PrefixSearch = Generator[None, None, int | None]


class Contradiction(Struct, frozen=True):
    """The reason why a prefix is not linearizable.

    Each monitor defines its `kind` constants, and documents what `ops` and `value` mean for each.
    """

    kind: str
    ops: tuple[Operation, ...]
    value: Any = None


def find_shortest_bad_prefix(
    check_prefix: Callable[[int], int | range | PrefixSearch | None], ends: Sequence[int]
) -> PrefixSearch:
    """Find the first rank in `ends` at which the history stops being linearizable.

    Linearizability is prefix-closed, so this is a binary search. If `check_prefix` reports an
    earlier rank than requested, the answer is probably near it, so the search gallops backward from
    there in doubling steps. After overshooting, it restarts with a step of one. Yields after each
    prefix.

    Args:
        check_prefix: Checks the prefix up to a rank. It returns None if the prefix is linearizable,
            UNDECIDED, or a rank (the given one or an earlier one) up to which it is not. A range
            also means not linearizable, and estimates the answer's index in `ends`. A slow check
            may be a generator that returns one of these.
        ends: The candidate ranks, in ascending order.

    Returns:
        The rank, None if the whole history is linearizable, or UNDECIDED.
    """
    low = 0
    middle = 0
    high = len(ends) - 1
    probe = WHOLE_HISTORY
    step = 0  # The distance to gallop backward, or 0 to bisect.
    hint = range(0)
    while True:
        outcome = check_prefix(probe)
        outcome = (yield from outcome) if isinstance(outcome, Generator) else outcome
        if isinstance(outcome, range):
            hint = outcome
            end: int | None = probe
        else:
            end = outcome
        if end == UNDECIDED or (end is None and probe == WHOLE_HISTORY):
            return end

        if end is None:
            low = middle + 1
            step = 1 if step > 1 else 0
        else:
            high = min(high, bisect_left(ends, end))
            if step:
                step *= 2
            elif end < probe:
                step = 1
        if low == high:
            return ends[high]
        yield

        middle = (low + high) // 2
        if step:
            middle = max(middle, high - step)
        if hint:
            middle = next(
                (index for index in (hint.stop, hint.start - 1) if low <= index < high), middle
            )
        probe = ends[middle]


def find_first_bad_return(
    find_violation: Callable[[int], object], ops: Iterable[Operation]
) -> PrefixSearch:
    """Find the first return event at which `ops` stop being linearizable.

    `find_violation(n)` checks the history up to event number n, and returns None if it is
    linearizable. The resulting generator returns the first n that fails, or None.
    """
    return find_shortest_bad_prefix(
        lambda end: None if find_violation(end) is None else end, return_ranks(ops)
    )


def return_ranks(ops: Iterable[Operation]) -> list[int]:
    """Return the positions in the history at which `ops` return, in ascending order.

    Operations that never return are skipped.
    """
    return sorted([op.ret for op in ops if op.ret != FOREVER])


def has_unique_values(ops: Iterable[Operation], f: str) -> bool:
    """Return whether all operations named `f` have distinct values."""
    values = [value_key(op.value) for op in ops if op.f == f]
    return len(set(values)) == len(values)
