"""Keys in rounds, each of which gives every key more work than the last: easy ones come first."""

from __future__ import annotations

from collections.abc import Callable, Generator, Iterator, Mapping, Sequence
from functools import partial
from itertools import repeat, takewhile
from typing import Generic, TypeVar

from msgspec import Struct

from weaklink.checker.base.budget import memory_limit_reached
from weaklink.checker.linearizability.dispatch.portfolio import KeyVerdict, decide_key
from weaklink.checker.linearizability.encode.operations import Operation
from weaklink.checker.linearizability.search.common import MemoryMeter, SearchProgress
from weaklink.checker.models.base import Model
from weaklink.harness.contracts.checker import CheckBudget
from weaklink.harness.contracts.findings import Finding

FIRST_ROUND_SLICES = 8  # slices of work for a key
ROUND_GROWTH_FACTOR = 4  # of a round over the one before

T = TypeVar("T")
KeyJob = Callable[[MemoryMeter, SearchProgress], Generator[None, None, T]]  # decides one key


class KeyProgress(Struct, frozen=True):
    """How far a key came that is not decided: the rank of the last event up to which it is proved
    linearizable (-1: of none), and the places of the operations that made it hard."""

    proved_rank: int
    hard_op_ids: tuple[int, ...]


class KeyScheduler(Generic[T]):
    """Decides keys, within a budget.

    `report(place, result)` is called for every key that is decided; `undecided` says how far the
    others came, and `stop_reason` why there are others. `memory_limit` is in bytes, counted by what the
    searches remember.
    """

    def __init__(
        self, jobs: Mapping[int, KeyJob[T]], memory_limit: int, on_result: Callable[[int, T], None]
    ) -> None:
        self._memory_limit, self._meter, self._on_result = (
            memory_limit,
            MemoryMeter(memory_limit),
            on_result,
        )
        # of those that are not decided
        self._progress = {key_index: SearchProgress() for key_index in jobs}
        self._jobs = {i: job(self._meter, self._progress[i]) for i, job in jobs.items()}
        self.stop_reason: Finding | None = None

    @property
    def undecided(self) -> dict[int, KeyProgress]:
        """How far the keys came that are not decided."""
        return {
            i: KeyProgress(p.proved_rank, tuple(p.hotspot_ops)) for i, p in self._progress.items()
        }

    def run(self, budget: CheckBudget, soft_budget: CheckBudget | None = None) -> None:
        """Decide keys until the budget is spent, or the patience: then the rest may be decided
        elsewhere, or here by another call."""
        for key_index in self._schedule_slices():
            if soft_budget and soft_budget.exceeded_limit():
                return
            if reason := budget.exceeded_limit():
                self.stop_reason = reason
                break
            self._advance(key_index)
        self.close()

    def close(self) -> None:
        """Give up what is not decided."""
        while self._jobs:
            self._jobs.popitem()[1].close()

    def _schedule_slices(self) -> Iterator[int]:
        """The key that gets each slice of work."""
        slices = FIRST_ROUND_SLICES
        while self._jobs:
            for key_index in list(self._jobs):
                yield from takewhile(self._jobs.__contains__, repeat(key_index, slices))
            slices *= ROUND_GROWTH_FACTOR

    def _advance(self, key_index: int) -> None:
        """Do a slice of a key's work. That is over once it is decided, or needs too much memory."""
        try:
            next(self._jobs[key_index])
        except StopIteration as stop:
            del self._jobs[key_index], self._progress[key_index]
            self._on_result(key_index, stop.value)
            return
        if self._meter.is_full:
            self._jobs.pop(key_index).close()
            self.stop_reason = memory_limit_reached(self._memory_limit)


def make_key_jobs(
    model: Model, ops_by_key: Mapping[int, Sequence[Operation]]
) -> dict[int, KeyJob[KeyVerdict]]:
    """The work of deciding each key by its place among the history's keys."""
    return {i: partial(decide_key, model, ops) for i, ops in ops_by_key.items()}
