"""Equal timestamps preserve process order, and a coarse clock causes no false positive."""

from __future__ import annotations

import random

import pytest
from msgspec.structs import replace

from tests.support.oracles import linearizability
from tests.support.oracles.algorithm_agreement import compare_algorithms
from tests.support.seeds import Seeds
from weaklink import MODELS, CasRegisterModel, check
from weaklink.harness.history.history import History
from weaklink.harness.history.op import INVOKE, OK, Op


def build_history(*lines: tuple[int, int, str, str, int | None]) -> History:
    """Build a history from `(time, process, type, f, value)` tuples."""
    return History([Op(i, *line) for i, line in enumerate(lines)])


def test_process_order_is_kept_at_equal_times() -> None:
    prefix = [(1, 0, INVOKE, "write", 1), (5, 0, OK, "write", 1), (5, 0, INVOKE, "read", None)]
    assert (
        check(build_history(*prefix, (9, 0, OK, "read", 1)), CasRegisterModel()).verdict == "valid"
    )
    assert (
        check(build_history(*prefix, (9, 0, OK, "read", None)), CasRegisterModel()).verdict
        == "invalid"
    )


def test_operations_of_different_processes_overlap_at_equal_times() -> None:
    prefix = [(1, 0, INVOKE, "write", 1), (5, 0, OK, "write", 1), (5, 1, INVOKE, "read", None)]
    assert (
        check(build_history(*prefix, (9, 1, OK, "read", None)), CasRegisterModel()).verdict
        == "valid"
    )


def test_per_key_check_keeps_more_process_order_at_equal_times() -> None:
    """Both processes continue at time 5. Without partitioning, only one keeps its order."""
    x = {"key": "x"}
    y = {"key": "y"}
    lines = [
        Op(0, 3, 1, INVOKE, "write", 1, **x), Op(1, 4, 0, INVOKE, "write", 2, **y),
        Op(2, 5, 0, OK, "write", 2, **y), Op(3, 5, 1, OK, "write", 1, **x),
        Op(4, 5, 0, INVOKE, "read", None, **x), Op(5, 5, 1, INVOKE, "read", None, **x),
        Op(6, 11, 1, OK, "read", None, **x),
    ]  # fmt: skip
    assert check(History(lines), MODELS["multi-register"]()).verdict == "invalid"
    assert compare_algorithms(MODELS["multi-register"](), History(lines)).disagreement is None


@pytest.mark.slow
def test_coarse_clock_causes_no_false_positive(seeds: Seeds) -> None:
    """This holds for any order of the events within a clock tick."""
    coarser = 0
    for seed in seeds(500):
        rng = random.Random(f"coarse/{seed}")
        fine = linearizability.SmallHistoryGenerator(
            rng, CasRegisterModel(), "cas-register"
        ).generate()
        if not linearizability.is_linearizable(CasRegisterModel(), fine):
            continue
        tick = rng.choice((2, 4, 8))
        coarse = History([replace(op, time=op.time // tick) for op in fine.ops])
        if len({op.time for op in coarse.ops}) < len({op.time for op in fine.ops}):
            coarser += 1
        assert check(coarse, CasRegisterModel(), explain=False).verdict == "valid", coarse.ops
    assert coarser > seeds.case_count / 6
