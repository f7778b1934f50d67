"""Random histories of a correct counter, bank or set, in which operations overlap and time out."""

from __future__ import annotations

from collections.abc import Callable, Sequence
from random import Random
from typing import Any

from msgspec.structs import replace

from weaklink.checker.base.budget import UnlimitedBudget
from weaklink.checker.interface import CheckResult
from weaklink.checker.lookup import build_workload_checker
from weaklink.harness.history.history import History
from weaklink.harness.history.op import FAIL, INFO, OK, Op, invoke


def simulate_requests(
    requests: Sequence[tuple[str, Any]],
    execute: Callable[[str, Any], Any],
    rng: Random,
    *,
    max_latency: int = 4,
) -> History:
    """Return a linearizable history of `(f, value)` requests, if `execute` is a correct object.

    The times are small integers, so many are equal. An update may fail, or time out and then take
    effect at any later time or never.
    """
    span = 4 * len(requests)
    starts = sorted(rng.randrange(span) for _ in requests)
    ops: list[Op] = []
    effects = []
    for process, (start, (f, value)) in enumerate(zip(starts, requests, strict=True)):
        end = start + rng.randint(0, max_latency)
        outcome = OK if value is None else rng.choice((OK, OK, OK, INFO, INFO, FAIL))
        call = replace(invoke(f, value, process=process), time=start)
        ops += [call, replace(call, type=outcome, time=end)]
        if outcome != FAIL:
            effects.append((rng.uniform(start, end if outcome == OK else 2 * span), len(ops) - 1))
    for _, position in sorted(effects):
        completion = ops[position]
        result = execute(completion.f, completion.value)
        if completion.value is None:
            ops[position] = replace(completion, value=result)
    ops.sort(key=lambda op: op.time)
    return History([replace(op, index=index) for index, op in enumerate(ops)])


def check_as(history: History, model: str) -> CheckResult:
    """Apply the workload checker that `weaklink check --model` knows by this name."""
    checker = build_workload_checker(model)
    assert checker is not None
    return checker.check(history, UnlimitedBudget())
