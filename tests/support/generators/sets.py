"""Generate random histories of sets with unique values."""

from __future__ import annotations

import random
from typing import Any

from tests.support.generators.unique_collections import NO_RETURN, TimedOp, random_intervals
from weaklink import UNKNOWN, SetModel

MODEL = SetModel()


def generate_set_ops(
    rng: random.Random,
    count: int,
    *,
    clients: int = 4,
    operations: tuple[str, ...] = ("add", "read", "contains"),
    elements: int = 0,
    loss_probability: float = 0.0,
    corruption_probability: float = 0.0,
    mean_latency: float = 1.0,
) -> list[TimedOp]:
    """Generate set operations, each of which takes effect within its interval.

    Adds and removes may lose their response, and queries may return a wrong result. Removes and
    membership tests target roughly the last `elements` values added (99 if it is 0).
    """
    state: frozenset[Any] = frozenset()
    ops: list[TimedOp] = []
    last_added = 0
    for _, call, ret in random_intervals(rng, count, clients, mean_latency):
        f = rng.choice(operations)
        if f == "add":
            last_added += 1
        value = (
            last_added
            if f == "add"
            else rng.randint(max(0, last_added - (elements or 99)), last_added + 1)
        )
        if f in ("add", "remove"):
            is_lost = rng.random() < loss_probability
            if not is_lost or rng.random() < 0.5:
                state = MODEL.step(state, f, value, value)
            ops.append(
                (call, NO_RETURN if is_lost else ret, f, value, UNKNOWN if is_lost else value)
            )
        elif f == "contains":
            ops.append(
                (call, ret, f, value, (value in state) != (rng.random() < corruption_probability))
            )
        else:
            observed = sorted(state)
            if rng.random() < corruption_probability:
                observed = rng.choice(
                    [
                        observed[:-1],
                        observed[1:],
                        [*observed, last_added + 1],
                        [*observed, last_added],
                    ]
                )
            ops.append((call, ret, f, None, tuple(rng.sample(observed, len(observed)))))
    return ops


def jitter_times(rng: random.Random, ops: list[TimedOp]) -> list[TimedOp]:
    """Shift each operation by a small random offset."""
    max_shift = rng.choice((0.2, 0.6, 1.5))
    shifted = []
    for call, ret, *rest in ops:
        offset = rng.uniform(-max_shift, max_shift)
        shifted.append((call + offset, ret + offset, rest[0], rest[1], rest[2]))
    return shifted
