"""Derive an independent random stream for each component from the seed of a run."""

from __future__ import annotations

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
