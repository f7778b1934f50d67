"""When the runs of an accepted failure count as another failure."""

from __future__ import annotations

from collections.abc import Sequence
from itertools import combinations, product
from random import Random

import pytest
from msgspec.structs import replace

from tests.support.seeds import Seeds
from weaklink.harness.base.options import OptionErrors
from weaklink.harness.results.circumstances import (
    Circumstances,
    Occurrences,
    compute_chance_of_excess,
    cover_all_episodes,
    describe_change,
    list_new_circumstances,
)


def count(runs: int, configuration: str = "a", **nodes: int) -> list[Occurrences]:
    failed = sum(nodes.values())
    return [Occurrences(configuration=configuration, runs=runs, failed=failed, nodes=nodes)]


def is_changed(before: Sequence[Occurrences], now: Sequence[Occurrences]) -> bool:
    return bool(describe_change(before, now, has_same_programs=False))


@pytest.mark.parametrize(
    ("before", "now"),
    [
        pytest.param(count(4, follower=4), count(4, leader=1), id="replaced"),
        pytest.param(count(100, follower=30), count(100, follower=30, leader=15), id="added"),
        pytest.param(count(100, leader=5), count(100, leader=40), id="more-frequent"),
        pytest.param(count(100, leader=90), count(100, leader=10), id="less-frequent"),
        pytest.param(count(11, leader=1), count(12, leader=8), id="few-runs"),
        pytest.param(count(11, leader=1), count(12, leader=7), id="few-runs"),
        pytest.param(count(50, follower=10), count(9, "b", leader=3), id="other-options"),
    ],
)
def test_clear_difference_is_a_change(before: list[Occurrences], now: list[Occurrences]) -> None:
    assert is_changed(before, now)


@pytest.mark.parametrize(
    ("before", "now"),
    [
        pytest.param(count(100, follower=1), count(100, leader=1), id="rare"),
        pytest.param(count(100, follower=30), count(100, follower=28, leader=2), id="long-tail"),
        pytest.param(count(4, a=1, b=1, c=1, d=1), count(4, e=1, f=1, g=1, h=1), id="varied"),
        pytest.param(count(10**6, leader=10**5), count(10**6, leader=120_000), id="small-shift"),
        pytest.param(count(100, leader=90), count(100), id="fixed"),
        pytest.param(count(11, leader=1), count(12, leader=4), id="few-runs"),
        pytest.param(count(1, leader=1), count(100, leader=1), id="lucky-first-run"),
        pytest.param(count(100, leader=90), count(100, "b", leader=1), id="other-options"),
    ],
)
def test_other_difference_is_no_change(before: list[Occurrences], now: list[Occurrences]) -> None:
    assert not is_changed(before, now)


def test_same_programs_may_fail_at_another_rate_but_not_in_other_circumstances() -> None:
    before = count(100, leader=90)
    assert not describe_change(before, count(100, leader=10), has_same_programs=True)
    assert describe_change(before, count(100, follower=10), has_same_programs=True)


@pytest.mark.parametrize("field", ["episode", "plan_digest"])
def test_rate_is_compared_only_in_the_same_episode_of_the_same_plan(field: str) -> None:
    before = [replace(line, **{field: "a"}) for line in count(100, leader=5)]
    (now,) = count(100, leader=50)
    assert is_changed(before, [replace(now, **{field: "a"})])
    assert not is_changed(before, [replace(now, **{field: "b"})])


def test_new_circumstances_are_listed() -> None:
    assert list_new_circumstances(count(9, a=1), count(9, a=1, b=1)) == ["b"]


def test_count_above_its_total_is_rejected() -> None:
    with pytest.raises(OptionErrors):
        count(1, leader=2)


def test_chance_of_excess_agrees_with_counting_all_outcomes() -> None:
    for runs, other_runs in product(range(1, 5), repeat=2):
        for failed, other_failed in product(range(runs + 1), range(other_runs + 1)):
            outcomes = list(combinations(range(runs + other_runs), failed + other_failed))
            extreme = [one for one in outcomes if sum(run < runs for run in one) >= failed]
            chance = compute_chance_of_excess(failed, runs, other_failed, other_runs)
            assert chance == pytest.approx(len(extreme) / len(outcomes))


def draw_night(rng: Random, runs: int, rate: float, weights: Sequence[float]) -> list[Occurrences]:
    night = Occurrences(configuration="a", runs=0)
    for _ in range(runs):
        if rng.random() < rate:
            fault, node = rng.choices(range(len(weights)), weights, k=2)
            night += Occurrences.from_failed_run("a", [Circumstances(f"f{fault}", f"n{node}")])
        else:
            night += Occurrences(configuration="a", runs=1)
    return [night]


@pytest.mark.slow
def test_unchanged_bug_rarely_counts_as_changed(seeds: Seeds) -> None:
    for seed in seeds(1):
        rng = Random(seed)
        alarms = 0
        for _ in range(1000):
            runs = rng.choice([3, 10, 30])
            rate = rng.choice([0.1, 0.3, 1])
            weights = [rng.expovariate(1) for _ in range(rng.choice([2, 4, 12]))]
            nights = [draw_night(rng, runs, rate, weights) for _ in range(2)]
            alarms += is_changed(*nights)
        assert alarms <= 20


@pytest.mark.parametrize(("failed", "is_other"), [(1, False), (3, False), (7, True)])
def test_acceptance_for_all_episodes_does_not_cover_a_new_frequent_failure(
    failed: int, is_other: bool
) -> None:
    seen = Occurrences(configuration="a", episode="isolate", runs=7, failed=7)
    now = [seen, replace(seen, episode="power-failure", failed=failed)]
    assert is_changed(cover_all_episodes([seen]), now) == is_other
