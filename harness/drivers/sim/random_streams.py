"""Random streams that the `reseed` option resets periodically."""

from __future__ import annotations

from collections.abc import Callable
from random import Random
from typing import Any

from weaklink.harness.base.durations import Nanos
from weaklink.harness.base.rng import random_stream


class _LazilySeededRandom(Random):
    """Applies a new seed only at the next draw. Seeding costs as much as a hundred draws."""

    _pending_seed: int | None = None

    def seed_later(self, seed: int) -> None:
        self._pending_seed = seed
        self.gauss_next = None

    def seed(self, a: Any = None, version: int = 2) -> None:
        self._pending_seed = None
        super().seed(a, version)

    def random(self) -> float:
        if self._pending_seed is not None:
            self.seed(self._pending_seed)
        return super().random()

    def getrandbits(self, k: int, /) -> int:
        if self._pending_seed is not None:
            self.seed(self._pending_seed)
        return super().getrandbits(k)


class RandomStreams:
    """Creates the random streams of one run, and keeps the latest of each owner."""

    def __init__(self, seed: int | str) -> None:
        self._seed = seed
        # The function that reseeds each stream, and the stream's first draw.
        self._streams: dict[str, tuple[Callable[[int], None], int]] = {}

    def create(self, owner: str, name: str = "", *, is_busy: bool = False) -> Random:
        """Return a new seeded random generator for `owner`, such as a node or the network.

        The seed is derived from the run's seed and from `name`, which defaults to `owner`. If
        `owner` already had a generator, later calls to `reseed` affect only the new one.
        A stream that `is_busy` has faster draws, but is slower to reseed.
        """
        rng = random_stream(self._seed, name or owner)
        state = rng.getstate()
        first_draw = rng.getrandbits(64)
        if is_busy:
            self._streams[owner] = rng.seed, first_draw
        else:
            rng = _LazilySeededRandom(0)
            self._streams[owner] = rng.seed_later, first_draw
        rng.setstate(state)
        return rng

    def reseed(self, now: Nanos) -> None:
        """Reseed each random generator from its original seed and the time `now`.

        Later random values then do not depend on how many were consumed earlier.
        """
        for seed, first_draw in self._streams.values():
            seed(first_draw << 64 | now)
