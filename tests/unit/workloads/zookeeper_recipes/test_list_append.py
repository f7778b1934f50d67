"""Tests of the list-append recipe against a fake ZooKeeper server."""

from __future__ import annotations

from collections import Counter
from random import Random
from typing import Any

import pytest

from bench.bugs.zookeeper_recipes import VARIANTS
from tests.support.fakes.recipe_runner import drop_randomly, run_recipe
from tests.support.options import build_workload, invalid_paths
from tests.support.seeds import Seeds
from weaklink.checker.base.budget import UnlimitedBudget
from weaklink.checker.interface import CheckResult, Verdict
from weaklink.harness.history.op import OK
from weaklink.harness.interfaces.workload import CORRECT, SAFETY, Workload
from weaklink.workloads.zookeeper_recipes.counter import counter
from weaklink.workloads.zookeeper_recipes.list_append import list_append

APPEND_VARIANTS = {name: v for name, v in VARIANTS.items() if name.startswith("append-")}


def make_workload(seed: int = 1, **options: Any) -> Workload:
    return build_workload(list_append, nodes=("n1",), rng=Random(seed), **options)


def run_and_check(workload: Workload, **run_options: Any) -> CheckResult:
    history, _ = run_recipe(workload, **run_options)
    return workload.checkers["transactions"].check(history, UnlimitedBudget())


@pytest.mark.slow
def test_transactions_by_one_multi_are_strict_serializable(seeds: Seeds) -> None:
    for seed in seeds(2):
        loss_probability = 0.02 * (seed % 2)
        result = run_and_check(
            make_workload(seed, keys=3),
            should_drop=drop_randomly(loss_probability, seed),
            seed=seed,
        )
        assert (result.verdict, result.message) == (Verdict.VALID, None)
        assert result.data["ok"] > 200
        assert (result.data["unknown"] > 0) == (loss_probability > 0)


@pytest.mark.slow
def test_elements_are_unique_and_every_key_is_read_at_the_end() -> None:
    history, _ = run_recipe(make_workload(keys=3, writes_per_key="unlimited"), seconds=5)
    micro_ops = [micro_op for call in history.calls for micro_op in call.invoke.value]
    appended = Counter(value for f, _, value in micro_ops if f == "append")
    assert set(appended.values()) == {1}
    last = [call for call in history.calls if call.completion and call.completion.type == OK][-3:]
    assert sorted(call.invoke.value[0][1] for call in last) == [1, 2, 3]


@pytest.mark.parametrize("name", [n for n, v in APPEND_VARIANTS.items() if v.kind == SAFETY])
@pytest.mark.slow
def test_seeded_bug_is_detected(name: str) -> None:
    result = run_and_check(
        VARIANTS[name].apply(make_workload(seed=2, keys=3)), should_drop=drop_randomly(0.02)
    )
    assert result.verdict == Verdict.INVALID
    assert result.data["models"]["serializable"] == Verdict.INVALID


@pytest.mark.parametrize("name", [n for n, v in APPEND_VARIANTS.items() if v.kind == CORRECT])
@pytest.mark.slow
def test_correct_variant_passes(name: str, seeds: Seeds) -> None:
    for seed in seeds(1):
        workload = VARIANTS[name].apply(make_workload(seed, keys=3))
        assert (
            run_and_check(workload, should_drop=drop_randomly(0.02, seed), seed=seed).verdict
            == Verdict.VALID
        )


def test_variant_of_another_workload_is_rejected() -> None:
    other = build_workload(counter, nodes=("n1",), rng=Random(1))
    with pytest.raises(ValueError, match="zookeeper-list-append, not 'zookeeper-counter'"):
        VARIANTS["append-part-by-part"].apply(other)


@pytest.mark.parametrize(
    ("options", "path"),
    [
        ({"hold_time": 1}, "hold_time"),
        ({"keys": 0}, "keys"),
        ({"read_ratio": 2}, "read_ratio"),
    ],
)
def test_invalid_option_is_reported_at_its_path(options: dict[str, Any], path: str) -> None:
    assert invalid_paths(make_workload, **options) == [path]
