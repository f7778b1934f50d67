"""The bounds of a counter refute only histories that brute force rejects, and need no search."""

from __future__ import annotations

from collections.abc import Sequence
from random import Random
from typing import Any

import pytest
from msgspec import UNSET
from msgspec.structs import replace

from tests.support.builders.histories import build_history, keyed_op, ok_op, pending_op
from tests.support.oracles.linearizability import are_ops_linearizable
from tests.support.seeds import Seeds
from weaklink import UNKNOWN, CounterModel, check
from weaklink.checker.linearizability.decide.monitors.counter_bounds import (
    BELOW_EARLIER_TOTAL,
    TOO_HIGH,
    TOO_LOW,
    find_violation,
)
from weaklink.checker.linearizability.encode.operations import FOREVER, Operation, take_prefix


def forget_response(op: Operation) -> Operation:
    return replace(op, result=UNKNOWN, ret=FOREVER)


def generate_ops(rng: Random, amounts: Sequence[Any]) -> list[Operation]:
    """Generate overlapping operations on a counter whose total sometimes jumps."""
    ops = []
    total = 0
    for index in range(rng.randint(2, 9)):
        # The operation takes effect at 100 * index. The last term makes the ranks distinct.
        call = 100 * (index - rng.choice((0, 0, 1, 3))) - (index + 1)
        ret = 100 * (index + rng.choice((0, 0, 1, 3))) + (index + 1)
        if rng.random() < 0.15:
            total += rng.choice((-3, -1, 1))
        if rng.random() < 0.45:
            ops.append(Operation("read", None, total or None, call, ret, index))
            continue
        amount = rng.choice(amounts)
        op = Operation("increment", amount, rng.choice((None, total + amount)), call, ret, index)
        if rng.random() < 0.3:
            op = forget_response(op)
        if op.is_certain or rng.random() < 0.5:
            total += amount
        ops.append(op)
    return sorted(ops, key=lambda op: op.call)


@pytest.mark.parametrize("amounts", [(0, 1, 2, 5), (-2, 1, 3), (0.1, 1, 2**53)])
def test_brute_force_confirms_every_violation(amounts: Sequence[Any], seeds: Seeds) -> None:
    kinds = set()
    for seed in seeds(1_500):
        ops = generate_ops(Random(seed), amounts)
        violation = find_violation(ops)
        if violation is None:
            continue
        kinds.add(violation.kind)
        assert not are_ops_linearizable(CounterModel(), take_prefix(ops, violation.ops[-1].ret))
        if violation.kind != TOO_LOW:  # The listed responses are enough.
            relaxed = [op if op in violation.ops else forget_response(op) for op in ops]
            assert not are_ops_linearizable(CounterModel(), relaxed)
    assert kinds == {TOO_HIGH, TOO_LOW, BELOW_EARLIER_TOTAL}


@pytest.mark.parametrize(
    ("first_read", "second_read", "code", "size"),
    [
        (2117, 2097, "counter-too-low", 2),
        (2117, 2118, "counter-too-low", 3),
        (2117, 9000, "counter-too-high", 1),
    ],
)
def test_violation_is_explained_despite_many_timeouts(
    first_read: int, second_read: int, code: str, size: int
) -> None:
    history = build_history(
        *(pending_op(amount, amount, "add", amount) for amount in range(1, 100)),
        ok_op(200, 201, 0, "read", first_read),
        keyed_op(202, 203, 0, "add", 5, None, key=UNSET),
        ok_op(204, 205, 0, "read", second_read),
    )
    result = check(history, "counter")
    assert result.data["algorithms"] == {"counter bounds": 1}
    assert [finding.code for finding in result.findings] == [code]
    assert len(result.anomalies[0].proof.ops) == size
