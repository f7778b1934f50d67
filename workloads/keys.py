"""The choice of keys, for workloads that replace each key after some writes.

A database creates a record with other code than it updates one, and a workload with fixed keys runs
that code only in its first moments. Replacement also preserves evidence, because no later write
hides the loss of a retired key's last value.
"""

from __future__ import annotations

from bisect import bisect
from collections.abc import Callable
from copy import copy
from itertools import accumulate
from math import ceil, inf
from random import Random
from typing import Literal

from msgspec import UNSET, UnsetType

from weaklink.harness.base.options import Count
from weaklink.harness.interfaces.service_check import (
    MAX_CHECKED_KEYS,
    ServiceSequence,
    ServiceSteps,
)
from weaklink.harness.interfaces.workload import WorkloadOptions, numbered_keys

KeyDistribution = Literal["uniform", "zipf", "exponential"]
WritesPerKey = Count | Literal["unlimited"] | UnsetType

# Races around the creation of a row need many new rows, and short lists make short proofs.
TRANSACTION_WRITES_PER_KEY = 4
# Each retired register costs a final read on every node.
REGISTER_WRITES_PER_KEY = 32
# Other bugs need a long list or many versions, so by default a third of the keys last longer.
LONG_LIFETIME_FACTOR = 32

# The fraction of reads that go to retired keys. The final reads alone would miss a value that is
# stale or absent only during a fault.
RETIRED_READ_RATIO = 0.05


# The relative frequency of each slot, by its rank, which starts at 1.
_WEIGHTS: dict[KeyDistribution, Callable[[int], float]] = {
    "uniform": lambda rank: 1.0,
    "zipf": lambda rank: 1 / rank,
    "exponential": lambda rank: 0.5**rank,
}


class KeyPoolOptions(WorkloadOptions):
    """Options that choose the keys of a workload's operations.

    Attributes:
        keys: The number of keys that are active at a time.
        writes_per_key: Replace a key with a new one after this many acknowledged writes. With
            `unlimited`, the keys are always 1 to `keys`. By default, most keys get 4 writes in
            transactions and 32 otherwise, a third get 32 times as many, and with `keys: 1` the
            key is never replaced.
        key_distribution: How often each active key is used. With `zipf`, the nth key is used 1/n
            times as often as the first. With `exponential`, each is used half as often as the
            one before it.
    """

    keys: Count = 4
    writes_per_key: WritesPerKey = UNSET
    key_distribution: KeyDistribution = "uniform"


class KeyPool:
    """A fixed number of slots, each of which holds one active key at a time.

    With n slots, the keys of a slot are n apart. Only acknowledged writes count towards a key's
    retirement. Otherwise an outage would use up the keys, and after it the clients would no longer
    use those that were written just before.

    Attributes:
        active: The key in each slot.
        retired: The keys that were replaced, and those of the service check, oldest first.
        replaces_keys: Whether any key is ever replaced.
    """

    def __init__(self, options: KeyPoolOptions, default_writes_per_key: int, rng: Random) -> None:
        self.active = numbered_keys(options.keys)
        self.retired: list[int] = []
        self._newest = list(self.active)
        self._check_keys: set[int] = set()
        self._lifetimes = _choose_lifetimes(options, default_writes_per_key)
        self.replaces_keys = inf not in self._lifetimes
        self._write_counts = dict.fromkeys(self.active, 0)
        weights = map(_WEIGHTS[options.key_distribution], self.active)
        self._cumulative_weights = list(accumulate(weights))
        self._rng = rng
        # With a separate stream, a seed gives the same mix of operations for any `writes_per_key`.
        self._redirect_rng = Random(copy(rng).random())

    def choose_key(self, slot_count: int | None = None) -> int:
        """Return a random active key, from the first `slot_count` slots or else from all."""
        last_slot = (slot_count or len(self.active)) - 1
        point = self._rng.random() * self._cumulative_weights[last_slot]
        return self.active[bisect(self._cumulative_weights, point)]

    def redirect_read(self, key: int) -> int:
        """Return the key to read in place of the active `key`: usually itself, or a retired one."""
        if not self.retired or self._redirect_rng.random() >= RETIRED_READ_RATIO:
            return key
        # The age is log-uniform, because a fault most often affects recent writes.
        age = int((len(self.retired) + 1) ** self._redirect_rng.random())
        return self.retired[-age]

    def find_slot(self, key: int) -> int:
        """Return the index of the slot that holds or held `key`."""
        return (key - 1) % len(self.active)

    def create_key(self, slot: int = 0) -> int:
        """Return a new key of a slot for the service check.

        The key is retired at once, so that later reads and checks cover what is written to it.
        """
        key = self._allocate_key(slot)
        self.retired.append(key)
        self._check_keys.add(key)
        return key

    def choose_companions(self, key: int, count: int) -> list[int]:
        """Return a key of each of up to `count` slots after that of `key`.

        They are the active keys, unless `key` is from `create_key`. Then they are new ones, so that
        writing them cannot hide a lost write of the workload.
        """
        offsets = range(1, min(count + 1, len(self.active)))
        slots = [(self.find_slot(key) + offset) % len(self.active) for offset in offsets]
        if key in self._check_keys:
            return [self._allocate_key(slot) for slot in slots]
        return [self.active[slot] for slot in slots]

    def _allocate_key(self, slot: int) -> int:
        self._newest[slot] += len(self.active)
        return self._newest[slot]

    def sample_used_keys(self) -> list[int]:
        """Return the active keys, and as many retired ones of all ages as a check can cover."""
        room = max(1, MAX_CHECKED_KEYS - len(self.active))
        stride = max(1, ceil(len(self.retired) / room))
        return [*self.active, *self.retired[::stride]]

    def make_service_sequence(
        self,
        run: Callable[[int], ServiceSteps],
        read: Callable[[int], ServiceSteps],
        *,
        sends_reads: bool = True,
    ) -> ServiceSequence:
        """Return the sequence that applies `run`, which may overwrite values, to these keys."""
        create_key = self.create_key if self.replaces_keys else None
        return ServiceSequence(run, self.sample_used_keys, read, create_key, sends_reads)

    def record_write(self, key: int) -> None:
        """Count an acknowledged write, and replace `key` if that was its last."""
        if key not in self._write_counts:
            return  # The key was retired while this write was pending.
        self._write_counts[key] += 1
        slot = self.find_slot(key)
        if self._write_counts[key] == self._lifetimes[slot]:
            successor = self._allocate_key(slot)
            self.active[slot] = successor
            self._write_counts[successor] = 0
            del self._write_counts[key]
            self.retired.append(key)


def _choose_lifetimes(options: KeyPoolOptions, default: int) -> list[float]:
    """Return, for each slot, the number of writes after which its key is replaced."""
    if options.writes_per_key == "unlimited":
        return [inf] * options.keys
    if options.writes_per_key is not UNSET:
        return [options.writes_per_key] * options.keys
    if options.keys == 1:
        return [inf]  # A system that stores one value ignores keys, and would seem to mix them up.
    pattern = (default, LONG_LIFETIME_FACTOR * default, default)
    return [pattern[slot % len(pattern)] for slot in range(options.keys)]
