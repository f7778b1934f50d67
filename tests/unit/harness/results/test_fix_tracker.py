"""A fixed failure is eventually called fixed, and one that is merely rare is not."""

from __future__ import annotations

from itertools import combinations, product
from math import comb
from random import Random

import pytest

from weaklink.harness.results.fix_tracker import (
    MAX_CHANCE_OF_ABSENCE,
    REBUILD_RATE_FACTOR,
    FixTracker,
    compute_chance_of_absence,
    track_across_builds,
)

RUNS_PER_NIGHT = 50


def add_night(tracker: FixTracker, rate: float, rng: Random) -> None:
    failed = sum(rng.random() < rate for _ in range(RUNS_PER_NIGHT))
    tracker.add_session({"sim": failed} if failed else {}, {"sim": RUNS_PER_NIGHT - failed}, [])


def test_chance_agrees_with_counting_all_orders_of_the_runs() -> None:
    for failed, passed, passed_since in product(range(1, 5), range(4), range(5)):
        orders = list(combinations(range(failed + passed + passed_since), failed))
        early = [positions for positions in orders if max(positions) < failed + passed]
        chance = compute_chance_of_absence(failed, passed, passed_since)
        assert chance == pytest.approx(len(early) / len(orders))


@pytest.mark.parametrize("rate", [0.002, 0.01, 0.05])
def test_rare_failure_is_seldom_called_fixed_on_any_of_thirty_nights(rate: float) -> None:
    rng = Random(0)
    mistakes = 0
    for _ in range(200):
        tracker = FixTracker()
        for _ in range(30):
            add_night(tracker, rate, rng)
            if tracker.is_fixed:
                mistakes += 1
                break
    assert mistakes <= 3


@pytest.mark.parametrize("rate", [0.05, 0.2, 1.0])
def test_fixed_failure_is_called_fixed_within_ten_nights(rate: float) -> None:
    rng = Random(0)
    for _ in range(50):
        tracker = FixTracker()
        for _ in range(10):
            add_night(tracker, rate, rng)
        for _ in range(10):
            add_night(tracker, 0, rng)
        assert tracker.is_fixed


def test_failure_that_occurred_once_is_fixed_after_the_estimated_passes() -> None:
    tracker = FixTracker()
    tracker.add_session({"sim": 1}, {"sim": 99}, [])
    needed = tracker.estimate_passes_needed()
    assert needed is not None and needed == pytest.approx(100_000, rel=0.01)
    tracker.add_session({}, {"sim": needed - 1}, [])
    assert not tracker.is_fixed
    tracker.add_session({}, {"sim": 1}, [])
    assert tracker.is_fixed


def test_passes_between_a_fix_and_a_regression_do_not_delay_the_next_fix() -> None:
    tracker = FixTracker()
    tracker.add_session({"sim": 10}, {}, [])
    tracker.add_session({}, {"sim": 10_000}, [])
    tracker.add_session({"sim": 10}, {}, [])
    assert not tracker.is_fixed
    assert tracker.estimate_passes_needed() == 3


@pytest.mark.parametrize("runs", [1, 5, 10, 20])
def test_build_that_keeps_a_rarer_bug_is_seldom_called_fixed(runs: int) -> None:
    """Sum the chance of a wrong answer over all results that the measurement can have."""
    needed = {
        failed: track_across_builds(failed, runs).estimate_passes_needed()
        for failed in range(1, runs + 1)
    }
    for rate in (0.001, 0.01, 0.1, 0.3, 0.5, 0.7, 0.9, 0.99, 1):
        wrong = 0.0
        for failed, passes in needed.items():
            assert passes is not None
            measured = comb(runs, failed) * rate**failed * (1 - rate) ** (runs - failed)
            wrong += measured * (1 - rate / REBUILD_RATE_FACTOR) ** passes
        assert wrong < MAX_CHANCE_OF_ABSENCE
