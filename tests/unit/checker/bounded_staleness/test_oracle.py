"""The bounded-staleness checker agrees with a brute-force oracle."""

from __future__ import annotations

import random

import pytest

from tests.support.oracles.bounded_staleness import (
    StaleHistoryGenerator,
    is_within_staleness_bounds,
)
from tests.support.seeds import Seeds
from weaklink import BoundedStalenessChecker
from weaklink.checker.base.budget import UnlimitedBudget
from weaklink.checker.interface import Verdict


@pytest.mark.parametrize("kind", ["register", "cas-register", "list", "counter"])
def test_checker_agrees_with_brute_force(kind: str, seeds: Seeds) -> None:
    invalid_count = 0
    for seed in seeds(40):
        rng = random.Random(f"staleness/{kind}/{seed}")
        history = StaleHistoryGenerator(rng, kind).generate()
        bound = rng.choice((None, 0, 1, 2, 4))
        versions = rng.choice((None, 0, 1, 2))
        expected = is_within_staleness_bounds(history, bound, versions)
        if not expected:
            invalid_count += 1
        result = BoundedStalenessChecker(bound=bound, versions=versions).check(
            history, UnlimitedBudget()
        )
        context = f"{bound} {versions} {history.ops} {result.message}"
        assert result.verdict == (Verdict.VALID if expected else Verdict.INVALID), context
    assert 0.15 < invalid_count / seeds.case_count < 0.85
