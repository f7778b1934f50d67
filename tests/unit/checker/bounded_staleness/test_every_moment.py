"""The checker says what trying every order, at every moment, says."""

from __future__ import annotations

import random

import pytest

from tests.support.oracles.bounded_staleness import Dice, is_right
from tests.support.seeds import Seeds
from weaklink import BoundedStaleness
from weaklink.checker.base.budget import Unlimited
from weaklink.harness.contracts.checker import Verdict


@pytest.mark.parametrize("kind", ["register", "cas-register", "list", "counter"])
def test_checker_agrees_with_trying_every_moment(kind: str, seeds: Seeds) -> None:
    bad = 0
    for seed in seeds(80):
        rng = random.Random(f"staleness/{kind}/{seed}")
        history = Dice(rng, kind).history()
        bound = rng.choice((None, 0, 1, 2, 4))
        versions = rng.choice((None, 0, 1, 2))
        expected = is_right(history, bound, versions)
        bad += not expected
        result = BoundedStaleness(bound=bound, versions=versions).check(history, Unlimited())
        where = f"{bound} {versions} {history.ops} {result.cause}"
        assert result.verdict == (Verdict.VALID if expected else Verdict.INVALID), where
    assert 0.15 < bad / seeds.cases < 0.85
