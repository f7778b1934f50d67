"""Derive each component's own random stream from the seed of a run, and sample magnitudes."""

from __future__ import annotations

from collections.abc import Sequence
from math import exp, log
from random import Random


def random_stream(seed: int | str, name: str) -> Random:
    """Create the deterministic random generator for a seed and a component name.

    With separate streams, an extra draw in one component does not affect the others. `Random`
    hashes a string seed with SHA-512, so the result does not depend on PYTHONHASHSEED.

    >>> random_stream(7, "network").random() == random_stream(7, "network").random()
    True
    >>> random_stream(7, "network").random() == random_stream(7, "nemesis").random()
    False
    """
    return Random(f"{seed}/{name}")


def log_uniform(rng: Random, low: float, high: float) -> float:
    """Sample from `low` to `high` so that each order of magnitude is equally likely."""
    return exp(rng.uniform(log(low), log(high)))


def sample_near_boundary(
    boundaries: Sequence[float], low: float, high: float, rng: Random
) -> float:
    """Return a random value that is often close to one of `boundaries`.

    Half of the time, the value is log-uniform between `low` and `high`. Otherwise the value is 0.9
    to 2.4 times a boundary in that range, and may exceed `high`. The factor reaches beyond 2
    because randomized timeouts often range up to twice their setting.
    """
    near = [time for time in boundaries if low <= 0.9 * time and time <= high]
    if not near or rng.random() < 0.5:
        return log_uniform(rng, low, high)
    boundary = rng.choice(near)
    min_factor, max_factor = rng.choice(((0.9, 1), (1, 1.2), (1.2, 2), (2, 2.4)))
    return boundary * rng.uniform(min_factor, max_factor)
