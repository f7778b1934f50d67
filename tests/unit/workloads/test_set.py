"""The final reads of the `set` workload and its checker tell a lag from a loss."""

from __future__ import annotations

from collections.abc import Callable
from random import Random
from unittest.mock import Mock

import pytest

from tests.support.fakes.generator_runner import run_generator
from tests.support.options import build_workload
from weaklink.checker.base.budget import UnlimitedBudget
from weaklink.checker.interface import CheckResult, Verdict
from weaklink.harness import generator as gen
from weaklink.harness.base.durations import SECOND
from weaklink.harness.history.history import History
from weaklink.harness.history.op import Op, invoke, observation, ok
from weaklink.harness.interfaces.driver import REPLICAS_SETTLED
from weaklink.workloads.set import build_set_workload

SIZE = 100


def run_final_reads(
    size_at_n2: Callable[[int], int], *, has_dumps: bool = True
) -> tuple[CheckResult, int]:
    """Return the result and the number of rounds, given the size of n2's set in each round."""
    rounds = 0

    def respond(op: Op, rng: Random) -> Op:
        nonlocal rounds
        if op.f == "add":
            return ok(op, op.value)
        if op.node != "n2":
            return ok(op, list(range(SIZE)))
        rounds += 1
        return ok(op, list(range(min(SIZE, size_at_n2(rounds)))))

    workload = build_workload(build_set_workload, nodes=("n1", "n2", "n3"), rng=Random(1))
    adds = [invoke("add", element, key=1) for element in range(SIZE)]
    final_reads = gen.clients(workload.final_generator)
    if has_dumps:
        settled = observation("state", REPLICAS_SETTLED)
        final_reads = final_reads.update(Mock(), settled)
    run = gen.clients(gen.phases(adds, gen.sleep(SECOND), final_reads))
    history = History(run_generator(run, respond=respond))
    return workload.checkers["lost-writes"].check(history, UnlimitedBudget()), rounds


@pytest.mark.parametrize(
    ("size_at_n2", "expected_rounds"),
    [
        pytest.param(lambda n: SIZE, 1, id="current"),
        pytest.param(lambda n: 2 * n, 50, id="steady"),
        pytest.param(lambda n: n // 9 * 25, 36, id="bursts"),
    ],
)
def test_replica_that_catches_up_passes(
    size_at_n2: Callable[[int], int], expected_rounds: int
) -> None:
    result, rounds = run_final_reads(size_at_n2)
    assert (result.verdict, rounds) == (Verdict.VALID, expected_rounds)


@pytest.mark.parametrize(
    "size_at_n2",
    [
        pytest.param(lambda n: 99, id="stuck"),
        pytest.param(lambda n: min(50 * n, 99), id="stops-short"),
        pytest.param(lambda n: 50 + n % 2, id="alternates"),
        pytest.param(lambda n: 99 - n, id="shrinks"),
    ],
)
def test_replica_without_progress_fails_soon(size_at_n2: Callable[[int], int]) -> None:
    result, rounds = run_final_reads(size_at_n2)
    assert result.verdict == Verdict.INVALID
    assert list(result.data["missing"]) == ["n2"]
    assert rounds <= 12


def test_replica_that_is_still_catching_up_after_a_minute_is_unknown() -> None:
    result, rounds = run_final_reads(lambda n: n)
    assert result.verdict == Verdict.UNKNOWN
    assert [finding.code for finding in result.findings] == ["replica-behind"]
    assert rounds <= 61


@pytest.mark.parametrize(("period_s", "verdict"), [(45, Verdict.VALID), (999, Verdict.INVALID)])
def test_replica_without_dump_has_a_minute_to_synchronize(period_s: int, verdict: Verdict) -> None:
    result, _ = run_final_reads(lambda n: n // period_s * SIZE, has_dumps=False)
    assert result.verdict == verdict
