"""Schedule keys in rounds of increasing work, so that easy keys are decided first."""

from __future__ import annotations

from collections.abc import Callable, Generator, Iterator, Mapping, Sequence
from functools import partial
from itertools import repeat, takewhile
from typing import Generic, TypeVar

from msgspec import Struct

from weaklink.checker.base.budget import memory_limit_reached
from weaklink.checker.interface import CheckBudget
from weaklink.checker.linearizability.decide.portfolio import KeyVerdict, decide_key
from weaklink.checker.linearizability.decide.search.common import MemoryMeter, SearchProgress
from weaklink.checker.linearizability.encode.operations import Operation
from weaklink.checker.models.base import Model
from weaklink.checker.proof.findings import Finding

FIRST_ROUND_SLICES = 8  # Slices of work per key.
ROUND_GROWTH_FACTOR = 4

T = TypeVar("T")
KeyJob = Callable[[MemoryMeter, SearchProgress], Generator[None, None, T]]  # Decides one key.


class KeyProgress(Struct, frozen=True):
    """The progress on an undecided key.

    Attributes:
        proved_rank: The rank of the last event of the prefix that is proved linearizable, or -1.
        hard_op_ids: The operations that made the search expensive.
    """

    proved_rank: int
    hard_op_ids: tuple[int, ...]


class KeyScheduler(Generic[T]):
    """Decides keys within a budget, giving each one slices of work in turn.

    Args:
        jobs: The job for each key, by key index.
        memory_limit: The limit on the estimated size of the search state, in bytes.
        on_result: Called with the index and result of each key that is decided.

    Attributes:
        stop_reason: The limit that left keys undecided, or None.
    """

    def __init__(
        self, jobs: Mapping[int, KeyJob[T]], memory_limit: int, on_result: Callable[[int, T], None]
    ) -> None:
        self._memory_limit = memory_limit
        self._meter = MemoryMeter(memory_limit)
        self._on_result = on_result
        # Only undecided keys have an entry.
        self._progress = {key_index: SearchProgress() for key_index in jobs}
        self._jobs = {i: job(self._meter, self._progress[i]) for i, job in jobs.items()}
        self.stop_reason: Finding | None = None

    @property
    def undecided(self) -> dict[int, KeyProgress]:
        """The progress on each undecided key, by key index."""
        return {
            i: KeyProgress(p.proved_rank, tuple(p.hotspot_ops)) for i, p in self._progress.items()
        }

    def iter_decided(
        self, budget: CheckBudget, soft_budget: CheckBudget | None = None
    ) -> Iterator[int]:
        """Run the checks of all keys in turn, and yield the index of each key that is decided.

        The iteration ends when all checks have finished or `budget` expires. If `soft_budget`
        expires first, the unfinished checks are paused instead of canceled, and another call can
        resume them.
        """
        for key_index in self._schedule_slices():
            if soft_budget and soft_budget.exceeded_limit():
                return
            if reason := budget.exceeded_limit():
                self.stop_reason = reason
                break
            self._advance(key_index)
            if key_index not in self._progress:
                yield key_index
        self.close()

    def close(self) -> None:
        """Cancel the jobs of all undecided keys."""
        while self._jobs:
            self._jobs.popitem()[1].close()

    def _schedule_slices(self) -> Iterator[int]:
        """Yield, for each small step of work, the index of the key whose check should run next."""
        slices = FIRST_ROUND_SLICES
        while self._jobs:
            for key_index in list(self._jobs):
                yield from takewhile(self._jobs.__contains__, repeat(key_index, slices))
            slices *= ROUND_GROWTH_FACTOR

    def _advance(self, key_index: int) -> None:
        """Run one step of a key's check, and remove the check if it finishes or exhausts memory."""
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
    """Create a linearizability job for each key, by key index."""
    return {i: partial(decide_key, model, ops) for i, ops in ops_by_key.items()}
