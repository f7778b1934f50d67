"""Keys in rounds, each of which gives every key more work than the last: easy ones come first."""

from __future__ import annotations

from collections.abc import Callable, Generator, Iterator, Mapping, Sequence
from functools import partial
from itertools import repeat, takewhile
from typing import Generic, TypeVar

from msgspec import Struct

from weaklink.checker.base.budget import memory_limit_reached
from weaklink.checker.linearizability.dispatch.portfolio import KeyVerdict, decide
from weaklink.checker.linearizability.encode.operations import Task
from weaklink.checker.linearizability.search.common import Meter, Progress
from weaklink.checker.models.base import Model
from weaklink.harness.contracts.checker import Budget
from weaklink.harness.contracts.findings import Finding

FIRST_ROUND = 8  # slices of work for a key
GROWTH = 4  # of a round over the one before

T = TypeVar("T")
Work = Callable[[Meter, Progress], Generator[None, None, T]]  # decides one key


class Reached(Struct, frozen=True):
    """How far a key came that is not decided: the rank of the last event up to which it is proved
    linearizable (-1: of none), and the places of the operations that made it hard."""

    proved: int
    hard: tuple[int, ...]


class Rounds(Generic[T]):
    """Decides keys, within a budget.

    `report(place, result)` is called for every key that is decided; `reached` says how far the
    others came, and `stopped` why there are others. `memory_limit` is in bytes, counted by what the
    searches remember.
    """

    def __init__(
        self, works: Mapping[int, Work[T]], memory_limit: int, report: Callable[[int, T], None]
    ) -> None:
        self._memory, self._meter, self._report = memory_limit, Meter(memory_limit), report
        self._progress = {place: Progress() for place in works}  # of those that are not decided
        self._works = {p: work(self._meter, self._progress[p]) for p, work in works.items()}
        self.stopped: Finding | None = None

    @property
    def reached(self) -> dict[int, Reached]:
        """How far the keys came that are not decided."""
        return {place: Reached(it.proved, tuple(it.hard)) for place, it in self._progress.items()}

    def run(self, budget: Budget, patience: Budget | None = None) -> None:
        """Decide keys until the budget is spent, or the patience: then the rest may be decided
        elsewhere, or here by another call."""
        for place in self._turns():
            if patience and patience.expired():
                return
            if why := budget.expired():
                self.stopped = why
                break
            self._advance(place)
        self.close()

    def close(self) -> None:
        """Give up what is not decided."""
        while self._works:
            self._works.popitem()[1].close()

    def _turns(self) -> Iterator[int]:
        """The key that gets each slice of work."""
        slices = FIRST_ROUND
        while self._works:
            for place in list(self._works):
                yield from takewhile(self._works.__contains__, repeat(place, slices))
            slices *= GROWTH

    def _advance(self, place: int) -> None:
        """Do a slice of a key's work. That is over once it is decided, or needs too much memory."""
        try:
            next(self._works[place])
        except StopIteration as stop:
            del self._works[place], self._progress[place]
            self._report(place, stop.value)
            return
        if self._meter.full:
            self._works.pop(place).close()
            self.stopped = memory_limit_reached(self._memory)


def deciding(model: Model, keys: Mapping[int, Sequence[Task]]) -> dict[int, Work[KeyVerdict]]:
    """The work of deciding each key by its place among the history's keys."""
    return {place: partial(decide, model, tasks) for place, tasks in keys.items()}
