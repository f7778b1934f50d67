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
from weaklink.harness.history.op import Op, observation, ok
from weaklink.harness.interfaces.driver import REPLICAS_SETTLED
from weaklink.workloads.checkpoint import Deferred
from weaklink.workloads.set import build_set_workload

SIZE = 100
NODES = ("n1", "n2", "n3")
START = 10 * SECOND  # Of the final reads.


def run_final_reads(
    size_at_n2: Callable[[int], int], *, has_dumps: bool = True
) -> tuple[CheckResult, int]:
    """Return the result and the seconds that it took, given the size of n2's set in each second."""
    seconds = 0

    def respond(op: Op, rng: Random) -> Op:
        nonlocal seconds
        if op.f == "add":
            return ok(op, op.value)
        size = SIZE
        if op.node == "n2" or (not op.node and op.process == 1):
            seconds = (op.time - START) // SECOND + 1
            size = min(SIZE, size_at_n2(seconds))
        return ok(op, list(range(1, size + 1)), node=op.node or NODES[op.process])

    options = {"read_ratio": 0, "stale_reads": True}
    workload = build_workload(build_set_workload, nodes=NODES, rng=Random(1), **options)

    def make_final_reads() -> gen.Generator:
        if not has_dumps:
            return workload.final_generator
        return workload.final_generator.update(Mock(), observation("state", REPLICAS_SETTLED))

    adds = gen.limit(SIZE, workload.generator)
    run = gen.clients(gen.phases(adds, gen.until(START), Deferred(make_final_reads)))
    history = History(run_generator(run, respond=respond))
    return workload.checkers["lost-writes"].check(history, UnlimitedBudget()), seconds


@pytest.mark.parametrize(
    ("size_at_n2", "expected_seconds"),
    [
        pytest.param(lambda n: SIZE, 1, id="current"),
        pytest.param(lambda n: 2 * n, 50, id="steady"),
        pytest.param(lambda n: n // 9 * 25, 36, id="bursts"),
    ],
)
def test_replica_that_catches_up_passes(
    size_at_n2: Callable[[int], int], expected_seconds: int
) -> None:
    result, seconds = run_final_reads(size_at_n2)
    assert (result.verdict, seconds) == (Verdict.VALID, expected_seconds)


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
    result, seconds = run_final_reads(size_at_n2)
    assert result.verdict == Verdict.INVALID
    assert list(result.data["missing"]) == ["n2"]
    assert seconds <= 12


def test_replica_that_is_still_catching_up_after_a_minute_is_unknown() -> None:
    result, seconds = run_final_reads(lambda n: n)
    assert result.verdict == Verdict.UNKNOWN
    assert [finding.code for finding in result.findings] == ["replica-behind"]
    assert seconds <= 61


@pytest.mark.parametrize(("period_s", "verdict"), [(45, Verdict.VALID), (999, Verdict.INVALID)])
def test_replica_without_dump_has_a_minute_to_synchronize(period_s: int, verdict: Verdict) -> None:
    result, _ = run_final_reads(lambda n: n // period_s * SIZE, has_dumps=False)
    assert result.verdict == verdict
