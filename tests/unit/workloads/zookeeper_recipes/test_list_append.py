"""Transactions over lists as clients see them, against a ZooKeeper in memory."""

from __future__ import annotations

from collections import Counter
from random import Random
from typing import Any

import pytest

from tests.support.fakes.recipe_runner import losing, run
from tests.support.options import build_workload, invalid_paths
from tests.support.seeds import Seeds
from weaklink.bugs.recipes import VARIANTS
from weaklink.checker.base.budget import Unlimited
from weaklink.harness.contracts.checker import Result, Verdict
from weaklink.harness.contracts.workload import CORRECT, SAFETY, Workload
from weaklink.harness.history.op import OK
from weaklink.workloads.zookeeper_recipes.counter import counter
from weaklink.workloads.zookeeper_recipes.list_append import list_append

OF_LISTS = {name: v for name, v in VARIANTS.items() if name.startswith("append-")}


def load(seed: int = 1, **options: Any) -> Workload:
    return build_workload(list_append, nodes=("n1",), rng=Random(seed), **options)


def judged(made: Workload, **how: Any) -> Result:
    history, _ = run(made, **how)
    return made.checkers["transactions"].check(history, Unlimited())


def test_transactions_by_one_multi_are_strict_serializable(seeds: Seeds) -> None:
    for seed in seeds(2):
        share = 0.02 * (seed % 2)
        result = judged(load(seed, keys=3), lose=losing(share, seed), seed=seed)
        assert (result.verdict, result.cause) == (Verdict.VALID, None)
        assert result.data["ok"] > 200
        assert (result.data["unknown"] > 0) == (share > 0)


def test_elements_are_unique_and_every_key_is_read_at_the_end() -> None:
    history, _ = run(load(keys=3), seconds=5)
    asked = [part for call in history.calls for part in call.invoke.value]
    appended = Counter(value for f, _, value in asked if f == "append")
    assert set(appended.values()) == {1}
    last = [call for call in history.calls if call.completion and call.completion.type == OK][-3:]
    assert sorted(call.invoke.value[0][1] for call in last) == [1, 2, 3]


@pytest.mark.parametrize("name", [n for n, v in OF_LISTS.items() if v.kind == SAFETY])
def test_planted_bug_is_caught(name: str) -> None:
    result = judged(VARIANTS[name].make(load(keys=3)), lose=losing(0.02))
    assert result.verdict == Verdict.INVALID
    assert result.data["models"]["serializable"] == Verdict.INVALID


@pytest.mark.parametrize("name", [n for n, v in OF_LISTS.items() if v.kind == CORRECT])
def test_harmless_variant_is_not_accused(name: str, seeds: Seeds) -> None:
    for seed in seeds(1):
        made = VARIANTS[name].make(load(seed, keys=3))
        assert judged(made, lose=losing(0.02, seed), seed=seed).verdict == Verdict.VALID


def test_variant_of_another_workload_is_refused() -> None:
    other = build_workload(counter, nodes=("n1",), rng=Random(1))
    with pytest.raises(ValueError, match="goes with list-append, not 'counter'"):
        VARIANTS["append-part-by-part"].make(other)


@pytest.mark.parametrize(
    ("options", "path"),
    [
        ({"hold_time": 1}, "hold_time"),
        ({"keys": 0}, "keys"),
        ({"read_ratio": 2}, "read_ratio"),
    ],
)
def test_invalid_option_is_reported_at_its_path(options: dict[str, Any], path: str) -> None:
    assert invalid_paths(load, **options) == [path]
