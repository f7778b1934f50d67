"""No value or response in a history crashes a model."""

from __future__ import annotations

import random
from typing import Any

import pytest

from tests.support.builders.histories import build_history
from tests.support.seeds import Seeds
from weaklink import MODELS, check
from weaklink.checker.interface import Verdict

TXN = [["r", "x", None], ["w", "y", 1]]
SCALARS = [None, True, 0, -1, 2, 10**30, 1.5, float("nan"), float("inf"), "", "x"]
LISTS = [[], [None], [1], [1, 2], [[]], [[1, 2]], ["x", [1]], TXN, [["r", "x"]], [["r", [], {}]]]
MAPS: list[Any] = [{}, {"x": 1}, {"x": {"y": []}}, {"client": "a", "token": 1}]
VALUES = [*SCALARS, *LISTS, *MAPS]
KEYS = (None, "x", 1, [1], {"x": 1})


def random_unusual_ops(rng: random.Random, model: Any) -> list[list[Any]]:
    """Generate a few of the model's operations with arbitrary arguments and results."""
    rows = []
    for i in range(rng.randint(1, 3)):
        f = rng.choice(sorted({*model.operations, *model.aliases}))
        fields = {"key": rng.choice(KEYS)} if rng.random() < 0.3 else {}
        outcome = rng.choice(("ok", "ok", "ok", "fail", "info"))
        if outcome == "fail" and rng.random() < 0.5:
            fields |= {"error": rng.choice(("precondition-failed", "bad-version", 3, [1]))}
        argument = rng.choice(VALUES)
        result = rng.choice(VALUES)
        rows.append(
            [(2 * i, i, "invoke", f, argument, fields), (2 * i + 1, i, outcome, f, result, fields)]
        )
    return rows


@pytest.mark.parametrize("name", MODELS)
def test_unusual_values_do_not_crash_any_model(name: str, seeds: Seeds) -> None:
    for seed in seeds(30):
        rng = random.Random(seed)
        result = check(build_history(*random_unusual_ops(rng, MODELS[name]())), name)
        assert result.verdict != Verdict.UNKNOWN or result.message, seed
