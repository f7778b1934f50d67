"""The pairs of overlapping faults, compared with their definition."""

from __future__ import annotations

from itertools import product
from random import Random

from tests.support.seeds import Seeds
from weaklink.nemesis.recorded.intervals import FaultInterval
from weaklink.nemesis.recorded.overlaps import find_overlapping_faults

NAMES = {"kill": "kill", "kill-2": "wipe", "kill-3": "kill", "kill-4": "silent-wipe"}


def test_faults_overlap_if_both_are_active_at_some_time(seeds: Seeds) -> None:
    for seed in seeds(100):
        rng = Random(seed)
        faults = [
            FaultInterval(
                "kill", rng.choice(list(NAMES)), "", start, start + rng.randint(1, 6), True
            )
            for start in sorted(rng.choices(range(20), k=6))
        ]
        expected = {
            (NAMES[first.package], NAMES[second.package])
            for first, second in product(faults, faults)
            if NAMES[first.package] <= NAMES[second.package]
            if set(range(first.start, first.end)) & set(range(second.start, second.end))
        }
        assert find_overlapping_faults(faults, NAMES) == expected
