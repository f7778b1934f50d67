"""What an exact algorithm finds: the shortest prefix of a key that has no order, and why."""

from __future__ import annotations

from bisect import bisect_left
from collections.abc import Callable, Generator, Iterable, Sequence
from typing import Any

from msgspec import Struct

from weaklink.checker.linearizability.encode.operations import FOREVER, Task
from weaklink.checker.models.base import tag

UNDECIDED = -1  # said by an exact algorithm of what needs a search after all
ALL = FOREVER - 1  # a rank after all events

First = Generator[None, None, int | None]  # yields now and then; returns a rank, None or UNDECIDED


class Contradiction(Struct, frozen=True):
    """Why a prefix has no order. Beside each `kind` stands what its `tasks` and `value` are."""

    kind: str
    tasks: tuple[Task, ...]
    value: Any = None


def first_of(violated: Callable[[int], int | range | First | None], ends: Sequence[int]) -> First:
    """The first of the ascending `ends` up to which there is no order, None, or UNDECIDED.

    `violated` judges the prefix up to a rank. It says None if that has an order, or UNDECIDED, or a
    rank up to which there is none: the one that it was asked about, or an earlier one. A range
    says that there is none, and guesses the places in `ends` where the first one is. If judging
    takes long, `violated` may be a generator that returns its answer.

    Cutting a history short never makes it invalid, so the prefixes are searched by halving. Where
    `violated` names an earlier rank, that is about where the first one is: the search goes back
    from there, by steps that double. Once it has gone too far, they begin again at one. Yields
    after every look.
    """
    low, middle, high = 0, 0, len(ends) - 1
    asked, step, guess = ALL, 0, range(0)  # no step: halve
    while True:
        said = violated(asked)
        said = (yield from said) if isinstance(said, Generator) else said
        end, guess = (asked, said) if isinstance(said, range) else (said, guess)
        if end == UNDECIDED or (end is None and asked == ALL):
            return end
        if end is None:
            low, step = middle + 1, int(step > 1)
        else:
            high, step = min(high, bisect_left(ends, end)), 2 * step or int(end < asked)
        if low == high:
            return ends[high]
        yield
        middle = max((low + high) // 2, high - step if step else 0)
        if guess:
            middle = next((it for it in (guess.stop, guess.start - 1) if low <= it < high), middle)
        asked = ends[middle]


def first_wrong(wrong: Callable[[int], object], tasks: Iterable[Task]) -> First:
    """The first return of these tasks at which something is `wrong`, as `first_of` finds it."""
    return first_of(lambda end: None if wrong(end) is None else end, returns(tasks))


def returns(tasks: Iterable[Task]) -> list[int]:
    """The ranks of the returns, in order."""
    return sorted([task.ret for task in tasks if task.ret != FOREVER])


def is_unique(tasks: Iterable[Task], f: str) -> bool:
    """Whether no two operations of this name have the same value."""
    values = [tag(task.value) for task in tasks if task.f == f]
    return len(set(values)) == len(values)
