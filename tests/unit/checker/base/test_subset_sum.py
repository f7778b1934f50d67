"""The search for a subset with a given sum."""

from random import Random

from tests.support.oracles.sums import list_subset_sums
from tests.support.seeds import Seeds
from weaklink.checker.base.subset_sum import may_add_up


def test_search_agrees_with_enumeration(seeds: Seeds) -> None:
    for seed in seeds(40):
        rng = Random(seed)
        amounts = [rng.randint(-12, 30) for _ in range(rng.randrange(11))]
        sums = list_subset_sums(amounts)
        for target in range(min(sums) - 2, max(sums) + 3):
            assert may_add_up(amounts, target) == (target in sums), (amounts, target)


def test_undecided_search_does_not_deny() -> None:
    even = range(2, 200, 2)
    assert may_add_up(even, 1001, max_steps=50)
    assert not may_add_up(even, 7)
