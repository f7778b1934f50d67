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
        """Return a new stream that replaces the owner's previous one.

        The stream's seed is derived from `name`, which defaults to `owner`.
        """
        name = name or owner
        rng = random_stream(self._seed, name)
        self._streams[owner] = rng, random_stream(self._seed, name).getrandbits(64)
        return rng

    def reseed(self, now: Nanos) -> None:
        """Make all further draws independent of the number of earlier draws."""
        for rng, first_draw in self._streams.values():
            rng.seed(first_draw << 64 | now)
