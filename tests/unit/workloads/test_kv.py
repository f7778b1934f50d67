"""Tests of the kv workload against an in-memory store."""

from __future__ import annotations

from collections import Counter
from random import Random
from typing import Any

import pytest

from tests.support.fakes.generator_runner import get_invocations, run_generator
from tests.support.options import build_workload, invalid_paths
from tests.support.seeds import Seeds
from weaklink import KvModel, check
from weaklink.harness import generator as gen
from weaklink.harness.base.durations import MS, SECOND
from weaklink.harness.history.op import OK, Op, fail, info, ok
from weaklink.workloads import REGISTRY

NODES = ("n1", "n2", "n3")


class FakeKvStore:
    """An in-memory store of registers, lists and counters.

    `failing` is the probability of a timeout, and `twice` that of applying a write twice.
    """

    def __init__(self, failing: float = 0.0, twice: float = 0.0) -> None:
        self.values: dict[Any, Any] = {}
        self.failing = failing
        self.twice = twice

    def __call__(self, op: Op, rng: Random) -> Op:
        lost = rng.random() < self.failing
        if op.f == "read":
            return fail(op, "timeout") if lost else ok(op, self.values.get(op.key))
        if op.f == "cas" and self.values.get(op.key) != op.value[0]:
            return fail(op, "precondition-failed", observed=self.values.get(op.key))
        if not lost or rng.random() < 0.5:
            value = self.apply_write(op)
            if rng.random() < self.twice:
                self.apply_write(op)
        return info(op, "timeout") if lost else ok(op, value)

    def apply_write(self, op: Op) -> Any:
        """Apply a write and return its response value."""
        before = self.values.get(op.key)
        if op.f == "append":
            self.values[op.key] = [*(before or []), op.value]
            return op.value
        if op.f == "increment":
            self.values[op.key] = (before or 0) + op.value
            return self.values[op.key]
        self.values[op.key] = op.value[1] if op.f == "cas" else op.value
        return op.value


def make_workload(seed: int = 1, **options: Any):
    return build_workload(REGISTRY["kv"], nodes=NODES, rng=Random(seed), **options)


def run_workload(workload, seconds: float = 5, **store_options: float) -> list[Op]:
    return run_generator(
        gen.clients(gen.time_limit(round(seconds * SECOND), workload.generator)),
        6,
        latency=lambda rng: rng.randrange(1, 20 * MS),
        respond=FakeKvStore(**store_options),
    )


def test_each_key_is_of_one_kind():
    kinds: dict[int, set[str]] = {}
    for op in get_invocations(run_workload(make_workload())):
        kinds.setdefault((op.key - 1) % 9 + 1, set()).add(op.f)
    assert kinds == {
        key: {"read"} | ({"write", "cas"}, {"append"}, {"increment"})[(key - 1) % 3]
        for key in range(1, 10)
    }


def test_written_values_and_elements_are_unique():
    invoked = get_invocations(run_workload(make_workload(), failing=0.1))
    values = [op.value[1] if op.f == "cas" else op.value for op in invoked]
    unique = [
        v for v, op in zip(values, invoked, strict=True) if op.f in ("write", "cas", "append")
    ]
    assert len(set(unique)) == len(unique) > 300


def test_hot_keys_get_hot_ratio_of_operations():
    counts = Counter(
        op.key % 20
        for op in get_invocations(run_workload(make_workload(keys=20, hot_ratio=0.5, hot_keys=2)))
    )
    assert 0.5 < (counts[1] + counts[2]) / counts.total() < 0.62


def test_required_operations_depend_on_key_kinds():
    assert make_workload().required_operations == {"read", "write", "cas", "append", "increment"}
    assert make_workload(kinds=["list"]).required_operations == {"read", "append"}
    assert make_workload(keys=1).required_operations == {"read", "write", "cas"}
    assert make_workload(kinds=["register"], cas_ratio=0).required_operations == {"read", "write"}


@pytest.mark.slow
def test_correct_store_is_linearizable_despite_lost_responses(
    seeds: Seeds,
):
    for seed in seeds(2):
        result = check(run_workload(make_workload(seed), failing=0.1), KvModel())
        assert result.verdict == "valid", result.message
        assert set(result.data["algorithms"]) == {"append-only", "unique values"}


@pytest.mark.parametrize(
    ("kind", "expected_message"), [("list", "twice"), ("counter", "can explain")]
)
@pytest.mark.slow
def test_duplicated_operation_is_detected(kind, expected_message):
    result = check(run_workload(make_workload(kinds=[kind], keys=1), twice=0.05), KvModel())
    assert result.verdict == "invalid" and expected_message in result.message


@pytest.mark.slow
def test_indeterminate_increments_are_counted_when_needed():
    result = check(
        run_workload(make_workload(kinds=["counter"], keys=1), 4, failing=0.3), KvModel()
    )
    assert (result.verdict, result.data["algorithms"]) == ("valid", {"append-only": 1})


def test_final_reads_cover_every_key_on_every_node():
    invoked = get_invocations(
        run_generator(gen.clients(make_workload(keys=4).final_generator), 3, respond=FakeKvStore())
    )
    expected = {(key, node): 1 for key in range(1, 5) for node in NODES}
    assert Counter((op.key, op.node) for op in invoked) == expected


def test_round_robin_reads_cover_all_nodes():
    reads = [
        op
        for op in run_workload(make_workload(round_robin_reads=True))
        if op.type == OK and op.f == "read"
    ]
    assert {op.node for op in reads} == set(NODES)


@pytest.mark.parametrize(
    ("options", "path"),
    [
        ({"kyes": 3}, "kyes"),
        ({"kinds": []}, "kinds"),
        ({"kinds": ["lists"]}, "kinds.0"),
        ({"hot_ratio": 2}, "hot_ratio"),
        ({"read_mode": "weak"}, "read_mode"),
        ({"read_mode": "bounded", "bound_versions": -1}, "bound_versions"),
        ({"read_mode": "bounded"}, "read_mode"),
        ({"read_mode": "bounded", "bound": "soon"}, "bound"),
        ({"bound": "500ms"}, "bound"),
        ({"read_mode": "eventual", "bound_versions": 2}, "bound_versions"),
        ({"hot_keys": 10}, "hot_keys"),
    ],
)
def test_invalid_option_is_reported_at_its_path(options, path):
    assert invalid_paths(make_workload, **options) == [path]


def test_read_mode_is_passed_to_system_and_selects_checker():
    bounded = make_workload(read_mode="bounded", bound="10ms", bound_versions=2)
    assert list(bounded.checkers) == ["bounded-staleness"]
    assert bounded.system_options == {
        "read_mode": "bounded",
        "bound": "10ms",
        "bound_versions": 2,
    }
    assert list(make_workload(read_mode="strong").checkers) == ["linearizable"]
    assert list(make_workload(read_mode="eventual").checkers) == ["bounded-staleness"]
