"""Random operations on a register with unique values, with many failed compare-and-sets."""

from __future__ import annotations

import random
from typing import Any

from weaklink.checker.linearizability.encode.operations import FOREVER, Operation
from weaklink.checker.models.base import UNKNOWN


class UniqueRegisterGenerator:
    """A generator of operations on one key. About half of its outputs are not linearizable.

    Attributes:
        cas_ratio: The fraction of updates that are compare-and-sets.
        mismatch_probability: How often a compare-and-set expects a random value.
        unobserved_probability: How often a failed compare-and-set omits the value that it saw.
        loss_probability: How often an outcome is indeterminate.
        corruption_probability: How often a result is fabricated.
    """

    def __init__(self, rng: random.Random) -> None:
        self.rng = rng
        self.cas_ratio = rng.choice((0.0, 0.3, 0.6, 0.8))
        self.read_ratio = rng.choice((0.1, 0.3, 0.6))
        self.mismatch_probability = rng.choice((0.2, 0.5, 0.9))
        self.unobserved_probability = rng.choice((0.0, 0.5, 1.0, 1.0))
        self.loss_probability = rng.choice((0.0, 0.1, 0.3))
        self.corruption_probability = rng.choice((0.0, 0.1, 0.25, 0.5))
        self.written: list[int | None] = [None]
        self.last_value = 0

    def generate(self, max_ops: int = 9) -> list[Operation]:
        """Generate up to `max_ops` operations, sorted by call, with event ranks as times."""
        intervals = self._random_intervals(self.rng.randint(2, max_ops))
        linearization_points = sorted(
            (self.rng.uniform(call, ret), i) for i, (call, ret) in enumerate(intervals)
        )
        generated: dict[int, tuple[str, Any, Any, bool]] = {}
        state: Any = None
        for _, i in linearization_points:
            state, generated[i] = self._generate_op(state)
        return [
            Operation(f, value, result, call, ret if is_definite else FOREVER, i)
            for i, (call, ret) in enumerate(intervals)
            for f, value, result, is_definite in (generated[i],)
            if is_definite or f in ("write", "cas")
        ]

    def _random_intervals(self, count: int) -> list[tuple[int, int]]:
        """Return the (call, return) ranks of `count` operations, sorted by call."""
        rng = self.rng
        free_at = [rng.random() for _ in range(rng.randint(1, 5))]
        mean_latency = rng.choice((0.5, 1.0, 3.0))
        events: list[tuple[float, int, int]] = []
        for i in range(count):
            p = rng.randrange(len(free_at))
            call = free_at[p] + rng.expovariate(3.0)
            free_at[p] = call + rng.expovariate(1.0) * mean_latency
            events += [(call, 0, i), (free_at[p], 1, i)]
        calls = [0] * count
        rets = [0] * count
        for rank, (_, is_return, i) in enumerate(sorted(events)):
            (rets if is_return else calls)[i] = rank
        return sorted(zip(calls, rets, strict=True))

    def _generate_op(self, state: Any) -> tuple[Any, tuple[str, Any, Any, bool]]:
        """Return the next state and (f, value, result, whether the outcome is definite)."""
        rng = self.rng
        is_wrong = rng.random() < self.corruption_probability
        is_definite = rng.random() >= self.loss_probability
        takes_effect = is_definite or rng.random() < 0.6
        if rng.random() < self.read_ratio:
            result = self._random_value() if is_wrong else state
            return state, ("read", None, result, is_definite)
        self.last_value += 1
        new = self.last_value
        if rng.random() >= self.cas_ratio:
            self.written.append(new)
            return new if takes_effect else state, (
                "write",
                new,
                new if is_definite else UNKNOWN,
                is_definite,
            )
        old = state if rng.random() >= self.mismatch_probability else self._random_value()
        succeeds = (old == state) != is_wrong
        if succeeds or not is_definite:
            self.written.append(new)
            next_state = new if takes_effect and old == state else state
            return next_state, (
                "cas",
                (old, new),
                (old, new) if is_definite else UNKNOWN,
                is_definite,
            )
        observed: Any = state
        if rng.random() < self.unobserved_probability:
            observed = UNKNOWN
        elif is_wrong:
            observed = self._random_value()
        return state, ("refused", (old, new), observed, True)

    def _random_value(self) -> Any:
        """Return the initial value, a written value (usually recent), or the next one."""
        rng = self.rng
        if rng.random() < 0.6:
            return rng.choice(self.written[-3:])
        return rng.choice([*self.written, self.last_value + 1])
