"""Tests of the load workload's readers, writers and rates."""

from __future__ import annotations

from collections import Counter
from random import Random
from typing import Any

import pytest

from tests.support.fakes.generator_runner import get_invocations, run_generator
from tests.support.options import build_workload, invalid_paths
from weaklink.harness import generator as gen
from weaklink.harness.base.durations import MS, SECOND
from weaklink.harness.history.op import Op
from weaklink.workloads import REGISTRY


def generate_invocations(seconds: float = 1, **options: Any) -> list[Op]:
    """Return the invocations of six threads against a store with a latency of 10 ms."""
    workload = build_workload(REGISTRY["load"], nodes=("n1",), rng=Random(1), **options)
    generator = gen.clients(gen.time_limit(round(seconds * SECOND), workload.generator))
    return get_invocations(run_generator(generator, 6, latency=lambda rng: 10 * MS))


def test_all_threads_read_as_fast_as_they_can() -> None:
    ops = generate_invocations(keys=3)
    assert {op.f for op in ops} == {"read"} and {op.key for op in ops} == {1, 2, 3}
    assert len(ops) == 600


def test_first_threads_only_write_and_the_others_only_read() -> None:
    ops = generate_invocations(writers=2)
    assert {op.process for op in ops if op.f == "write"} == {0, 1}
    assert {op.process for op in ops if op.f == "read"} == {2, 3, 4, 5}
    assert Counter(op.f for op in ops) == {"write": 200, "read": 400}
    values = [op.value for op in ops if op.f == "write"]
    assert len(set(values)) == len(values)


@pytest.mark.slow
def test_write_rate_is_independent_of_readers() -> None:
    counts = Counter(op.f for op in generate_invocations(10, writers=2, write_rate=30))
    assert 270 < counts["write"] < 330 and counts["read"] == 4000


def test_read_ratio_makes_every_thread_read_and_write() -> None:
    ops = generate_invocations(read_ratio=0.8)
    assert 0.75 < sum(op.f == "read" for op in ops) / len(ops) < 0.85
    assert {op.process for op in ops if op.f == "write"} == set(range(6))


@pytest.mark.parametrize(
    ("options", "path"),
    [
        ({"writers": -1}, "writers"),
        ({"writers": 2, "read_ratio": 0.5}, "writers"),
        ({"writers": 2, "write_rate": "fast"}, "write_rate"),
        ({"write_rate": 5}, "write_rate"),
        ({"read_ratio": 2}, "read_ratio"),
        ({"kyes": 1}, "kyes"),
    ],
)
def test_invalid_option_is_reported_at_its_path(options: dict[str, Any], path: str) -> None:
    assert invalid_paths(generate_invocations, **options) == [path]
