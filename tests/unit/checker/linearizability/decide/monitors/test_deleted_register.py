"""Registers with deletes, whose only repeated value is null."""

from __future__ import annotations

from collections import Counter
from random import Random
from typing import Any

import pytest
from msgspec.structs import replace

from tests.support.builders.histories import build_history, keyed_op
from tests.support.oracles.linearizability import are_ops_linearizable
from tests.support.seeds import Seeds
from weaklink import check
from weaklink.checker.base.budget import UnlimitedBudget
from weaklink.checker.linearizability.checker import LinearizabilityChecker
from weaklink.checker.linearizability.decide import portfolio
from weaklink.checker.linearizability.decide.monitors.registry import REDUCTIONS
from weaklink.checker.linearizability.encode.encode import encode_history
from weaklink.checker.linearizability.encode.operations import take_prefix
from weaklink.checker.models.register import CasRegisterModel
from weaklink.harness.history.history import History

ALGORITHM = "unique values with deletes"


def generate_history(seed: int, size: int, clients: int, corruption: float) -> History:
    """Run overlapping operations on a register, which now and then has an older value."""
    rng = Random(seed)
    free_at = [0.0] * clients
    intervals = []
    for _ in range(size):
        client = free_at.index(min(free_at))
        start = free_at[client] + rng.random()
        free_at[client] = start + rng.expovariate(0.3)
        intervals.append((rng.uniform(start, free_at[client]), start, free_at[client]))

    values: list[Any] = [None]
    rows = []
    for number, (_, start, end) in enumerate(sorted(intervals), 1):
        current = rng.choice(values[-4:]) if rng.random() < corruption else values[-1]
        f = rng.choice(("read", "read", "read", "write", "cas", "delete"))
        argument = {"write": number, "cas": [rng.choice(values[-2:]), number]}.get(f)
        if rng.random() < 0.1:
            rows.append(keyed_op(start, end, number, f, argument, argument, "info"))
            if f in ("read", "cas") and (argument is None or argument[0] != current):
                continue
        elif f == "read":
            rows.append(keyed_op(start, end, number, f, None, current))
            continue
        elif isinstance(argument, list) and argument[0] != current:
            failure = {"error": "precondition-failed", "observed": current}
            rows.append(keyed_op(start, end, number, f, argument, argument, "fail", **failure))
            continue
        else:
            rows.append(keyed_op(start, end, number, f, argument, argument))
        values.append(None if f == "delete" else number)
    return build_history(*rows)


@pytest.mark.slow
def test_verdict_and_first_violation_agree_with_brute_force(
    seeds: Seeds, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setitem(REDUCTIONS, ALGORITHM, replace(REDUCTIONS[ALGORITHM], min_ops=0))
    model = CasRegisterModel()
    verdicts = Counter[bool]()
    for seed in seeds(600):
        history = generate_history(seed, 4 + seed % 9, 1 + seed % 4, 0.4)
        (ops,) = encode_history(history, model, "key").ops_by_key
        verdict, _ = portfolio.decide_bounded(model, ops, 10_000)
        assert verdict is not None
        assert verdict.valid == are_ops_linearizable(model, ops), seed
        if not verdict.valid:
            assert not are_ops_linearizable(model, take_prefix(ops, verdict.end_rank)), seed
            assert are_ops_linearizable(model, take_prefix(ops, verdict.end_rank - 1)), seed
        if verdict.algorithm == ALGORITHM:
            verdicts[verdict.valid] += 1
    assert min(verdicts[True], verdicts[False]) > seeds.case_count / 20, verdicts


@pytest.mark.slow
def test_long_history_of_many_clients_needs_little_search() -> None:
    history = generate_history(0, 3000, 30, 0)
    result = LinearizabilityChecker(CasRegisterModel()).check(history, UnlimitedBudget())
    assert result.verdict == "valid"
    assert result.data["algorithms"] == {ALGORITHM: 1}


@pytest.mark.parametrize("model", ["register", "cas-register", "kv"])
@pytest.mark.parametrize(("found", "verdict"), [(None, "valid"), (7, "invalid")])
def test_read_after_a_delete_returns_null(model: str, found: int | None, verdict: str) -> None:
    history = build_history(
        keyed_op(0, 1, 0, "write", 7, 7),
        keyed_op(2, 3, 0, "delete", result=1),  # The number of deleted keys.
        keyed_op(4, 5, 0, "delete", result=0),
        keyed_op(6, 7, 1, "read", result=found),
    )
    assert check(history, model).verdict == verdict
