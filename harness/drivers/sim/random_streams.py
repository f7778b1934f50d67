"""Random streams that the `reseed` option resets periodically."""

from __future__ import annotations

from random import Random

from weaklink.harness.base.durations import Nanos
from weaklink.harness.base.rng import random_stream


class RandomStreams:
    """Creates the random streams of one run, and keeps the latest of each owner."""

    def __init__(self, seed: int | str) -> None:
        self._seed = seed
        self._streams: dict[str, tuple[Random, int]] = {}  # Each with its first draw.

    def create(self, owner: str, name: str = "") -> Random:
        """Return a new seeded random generator for `owner`, such as a node or the network.

        The seed is derived from the run's seed and from `name`, which defaults to `owner`. If
        `owner` already had a generator, later calls to `reseed` affect only the new one.
        """
        name = name or owner
        rng = random_stream(self._seed, name)
        self._streams[owner] = rng, random_stream(self._seed, name).getrandbits(64)
        return rng

    def reseed(self, now: Nanos) -> None:
        """Reseed each random generator from its original seed and the time `now`.

        Later random values then do not depend on how many were consumed earlier.
        """
        for rng, first_draw in self._streams.values():
            rng.seed(first_draw << 64 | now)
