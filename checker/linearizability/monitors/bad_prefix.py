"""What an exact algorithm finds: the shortest prefix of a key that has no order, and why."""

from __future__ import annotations

from bisect import bisect_left
from collections.abc import Callable, Generator, Iterable, Sequence
from typing import Any

from msgspec import Struct

from weaklink.checker.linearizability.encode.operations import FOREVER, Operation
from weaklink.checker.models.base import strict_key

UNDECIDED = -1  # said by an exact algorithm of what needs a search after all
WHOLE_HISTORY = FOREVER - 1  # a rank after all events

# yields now and then; returns a rank, None or UNDECIDED
PrefixSearch = Generator[None, None, int | None]


class Contradiction(Struct, frozen=True):
    """Why a prefix has no order. Beside each `kind` stands what its `ops` and `value` are."""

    kind: str
    ops: tuple[Operation, ...]
    value: Any = None


def find_shortest_bad_prefix(
    check_prefix: Callable[[int], int | range | PrefixSearch | None], ends: Sequence[int]
) -> PrefixSearch:
    """The first of the ascending `ends` up to which there is no order, None, or UNDECIDED.

    `check_prefix` judges the prefix up to a rank. It says None if that has an order, or UNDECIDED, or a
    rank up to which there is none: the one that it was asked about, or an earlier one. A range
    says that there is none, and guesses the places in `ends` where the first one is. If judging
    takes long, `check_prefix` may be a generator that returns its answer.

    Cutting a history short never makes it invalid, so the prefixes are searched by halving. Where
    `check_prefix` names an earlier rank, that is about where the first one is: the search goes back
    from there, by steps that double. Once it has gone too far, they begin again at one. Yields
    after every look.
    """
    low, middle, high = 0, 0, len(ends) - 1
    probe, step, hint = WHOLE_HISTORY, 0, range(0)  # no step: halve
    while True:
        outcome = check_prefix(probe)
        outcome = (yield from outcome) if isinstance(outcome, Generator) else outcome
        end, hint = (probe, outcome) if isinstance(outcome, range) else (outcome, hint)
        if end == UNDECIDED or (end is None and probe == WHOLE_HISTORY):
            return end
        if end is None:
            low, step = middle + 1, int(step > 1)
        else:
            high, step = min(high, bisect_left(ends, end)), 2 * step or int(end < probe)
        if low == high:
            return ends[high]
        yield
        middle = max((low + high) // 2, high - step if step else 0)
        if hint:
            middle = next(
                (index for index in (hint.stop, hint.start - 1) if low <= index < high), middle
            )
        probe = ends[middle]


def find_first_bad_return(
    find_violation: Callable[[int], object], ops: Iterable[Operation]
) -> PrefixSearch:
    """The first return of these tasks at which something is `find_violation`, as `find_shortest_bad_prefix` finds it."""
    return find_shortest_bad_prefix(
        lambda end: None if find_violation(end) is None else end, return_ranks(ops)
    )


def return_ranks(ops: Iterable[Operation]) -> list[int]:
    """The ranks of the returns, in order."""
    return sorted([op.ret for op in ops if op.ret != FOREVER])


def has_unique_values(ops: Iterable[Operation], f: str) -> bool:
    """Whether no two operations of this name have the same value."""
    values = [strict_key(op.value) for op in ops if op.f == f]
    return len(set(values)) == len(values)
