"""Tests that the arrows of the single-anomaly workloads are one justified cycle."""

from __future__ import annotations

import re
from collections.abc import Callable
from random import Random
from typing import Any

import pytest

from tests.support.oracles.workload_arrows import verify_arrows
from tests.support.seeds import Seeds
from tests.unit.checker.properties.test_jepsen_differential import (
    random_history,
    random_subset_reader,
)
from weaklink.checker.base.budget import UnlimitedBudget
from weaklink.checker.lookup import build_workload_checker
from weaklink.checker.proof.anomaly import Anomaly
from weaklink.checker.proof.proof import name_operations
from weaklink.harness.history.history import History
from weaklink.harness.history.op import Op

Row = tuple[int, str, Any, Any]  # The process, the operation, its argument and its result.


def run_in_turn(rows: list[Row]) -> History:
    ops: list[Op] = []
    for process, f, argument, result in rows:
        ops.append(Op(len(ops), len(ops), process, "invoke", f, argument))
        ops.append(Op(len(ops), len(ops), process, "ok", f, result, observed="init"))
    return History(ops)


def generate_long_fork(rng: Random) -> History:
    keys = range(3)
    rows: list[Row] = [(key, "write", [["w", key, 1]], [["w", key, 1]]) for key in keys]
    rows = rng.sample(rows, rng.choice((2, 3, 3)))
    for process in range(3, 6):
        result = [["r", key, rng.choice((1, None))] for key in keys]
        rows.append((process, "read", [["r", key, None] for key in keys], result))
    return run_in_turn(rng.sample(rows, len(rows)))


def generate_causal_reverse(rng: Random) -> History:
    return random_history(rng, "write", iter(range(99)), random_subset_reader(rng, 0.7))


def generate_sequential(rng: Random) -> History:
    rows: list[Row] = [(rng.randrange(2), "insert", [7, part], [7, part]) for part in "abc"]
    if rng.random() < 0.5:
        rows = [(0, "write", 7, 7)]
    return run_in_turn([*rows, (2, "read", 7, [7, [rng.choice((part, None)) for part in "cba"]])])


def generate_causal(rng: Random) -> History:
    rows: list[Row] = [(0, "read-init", None, 0)]
    for value in (1, 2, 3):
        rows.append((rng.randrange(2), "write", value, value))
        rows.append((rng.randrange(2), "read", None, rng.choice((value, value, value - 1, 9))))
    return run_in_turn(rows)


def generate_adya(rng: Random) -> History:
    values = [[rng.randrange(3), [None, process]] for process in range(3)]
    return run_in_turn([(value[1][1], "insert", value, value) for value in values])


GENERATORS: dict[str, Callable[[Random], History]] = {
    "long-fork": generate_long_fork,
    "causal-reverse": generate_causal_reverse,
    "sequential": generate_sequential,
    "causal": generate_causal,
    "adya": generate_adya,
}


def find_anomaly(workload: str, seed: int) -> tuple[Anomaly | None, dict[int, Any]]:
    """Return the anomaly of a generated history, if any, and only the calls that it draws."""
    history = GENERATORS[workload](Random(seed))
    for anomaly in build_workload_checker(workload).check(history, UnlimitedBudget()).anomalies:
        calls = {call.invoke.index: call for call in history.calls}
        return anomaly, {index: calls[index] for index in anomaly.proof.ops}
    return None, {}


@pytest.mark.slow
@pytest.mark.parametrize("workload", GENERATORS)
def test_arrows_are_one_cycle_that_follows_from_the_drawn_operations(
    workload: str, seeds: Seeds
) -> None:
    cycle_count = 0
    for seed in seeds(700):
        anomaly, calls = find_anomaly(workload, seed)
        if anomaly is None or not anomaly.proof.edges:
            continue
        verify_arrows(workload, anomaly.proof.edges, calls)
        names = name_operations(calls)
        for edge in anomaly.proof.edges:
            letters = {names[cited.op] for cited in edge.citations}
            assert set(re.findall(r"\b[A-Z]\b", edge.reason)) == letters
        cycle_count += 1
    assert cycle_count >= 200


@pytest.mark.parametrize("workload", GENERATORS)
def test_oracle_rejects_a_missing_reversed_or_superfluous_part(workload: str) -> None:
    results = (find_anomaly(workload, seed) for seed in range(50))
    anomaly, calls = next(result for result in results if result[0] and result[0].proof.edges)
    edges = anomaly.proof.edges
    verify_arrows(workload, edges, calls)
    variants = [(edges[1:], calls), (edges, calls | {99: calls[edges[0].source.op]})]
    if workload != "adya":  # Its cycle is symmetric.
        reversed_edges = [type(edge)(edge.target, edge.source, edge.kind) for edge in edges[::-1]]
        variants.append((reversed_edges, calls))
    for variant in variants:
        with pytest.raises(AssertionError):
            verify_arrows(workload, *variant)
