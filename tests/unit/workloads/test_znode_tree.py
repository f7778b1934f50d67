"""Tests of the `tree` workload against a fake ZooKeeper server."""

from __future__ import annotations

from collections import Counter
from random import Random
from typing import Any

import pytest
from msgspec import UNSET

from tests.support.fakes.generator_runner import get_invocations, run_generator
from tests.support.fakes.zookeeper_server import FakeZkRequest, FakeZkResponse, FakeZkServer
from tests.support.options import build_workload, invalid_paths
from weaklink.harness import generator as gen
from weaklink.harness.base.durations import MS, SECOND
from weaklink.harness.history.op import FAIL, INVOKE, OK, Op, fail, info, ok
from weaklink.workloads import REGISTRY

NODES = ("n1", "n2", "n3")
WRITES = ("create", "setData", "delete", "multi")


class FakeZooKeeperService:
    """A fake server that applies each operation at its completion, and loses some responses."""

    def __init__(self, timeout_probability: float = 0.0) -> None:
        self.server = FakeZkServer()
        self.timeout_probability = timeout_probability
        self._session_epochs: Counter[Any] = Counter()

    def __call__(self, op: Op, rng: Random) -> Op:
        client = str(op.process)
        self.server.receive(
            FakeZkRequest(client, self._session_epochs[client], op.f, op.value, 0), 0
        )
        response = next(m for _, m in self.server.outbox if isinstance(m, FakeZkResponse))
        self.server.outbox.clear()
        if op.f == "close":
            self._session_epochs[client] += 1
        if rng.random() < self.timeout_probability:
            return info(op, "timeout") if op.f in WRITES else fail(op, "timeout")
        return fail(op, response.error) if response.error else ok(op, response.value)


def make_workload(seed: int = 1, **options: Any):
    return build_workload(REGISTRY["tree"], nodes=NODES, rng=Random(seed), **options)


def run_workload(workload, seconds: float = 5, timeout_probability: float = 0.0) -> list[Op]:
    generator = gen.time_limit(round(seconds * SECOND), workload.generator)
    return run_generator(
        gen.clients(generator),
        6,
        latency=lambda rng: rng.randrange(1, 20 * MS),
        respond=FakeZooKeeperService(timeout_probability),
    )


def count_outcomes(history: list[Op], f: str) -> Counter[str]:
    """Count the completions of `f` by error code, with "ok" for successes."""
    completions = [op for op in history if op.f == f and op.type != INVOKE]
    codes = [
        op.error if isinstance(op.error, str) else op.error[0]
        for op in completions
        if op.type != OK
    ]
    return Counter({"ok": sum(op.type == OK for op in completions)}) + Counter(codes)


@pytest.fixture(scope="module")
def history() -> list[Op]:
    return run_workload(make_workload())


@pytest.mark.slow
def test_most_operations_succeed_and_each_error_occurs(history):
    for f in ("create", "setData", "delete", "getData", "getChildren", "multi"):
        counts = count_outcomes(history, f)
        assert 0.3 < counts["ok"] / counts.total() < 0.97, (f, counts)
    assert {"node-exists", "no-node", "no-children-for-ephemerals"} <= set(
        count_outcomes(history, "create")
    )
    assert {"bad-version", "no-node", "not-empty"} <= set(count_outcomes(history, "delete"))
    assert {"bad-version", "no-node"} <= set(count_outcomes(history, "setData"))
    assert {"bad-version", "node-exists", "no-node"} <= set(count_outcomes(history, "multi"))


def test_written_data_is_unique(history):
    written = []
    for op in get_invocations(history):
        if op.f == "multi":
            parts = op.value
        elif op.f in WRITES:
            parts = [[op.f, *op.value]]
        else:
            continue
        written += [part[2] for part in parts if part[0] in ("create", "setData")]
    assert len(written) == len(set(written)) > 300


def test_all_kinds_of_znodes_are_created(history):
    flags = Counter(
        op.value[2] if len(op.value) > 2 else ""
        for op in get_invocations(history)
        if op.f == "create"
    )
    assert set(flags) == {"", "e", "s", "es"} and min(flags.values()) > 10


@pytest.mark.slow
def test_tree_stays_small():
    service = FakeZooKeeperService()
    generator = gen.clients(gen.time_limit(10 * SECOND, make_workload().generator))
    run_generator(generator, 6, latency=lambda rng: rng.randrange(1, 30 * MS), respond=service)
    assert 5 < len(service.server.znodes) < 50


@pytest.mark.slow
def test_operation_ratios_are_respected():
    history = get_invocations(
        run_workload(
            make_workload(read_ratio=0.8, multis=0.4, watches=0.5, random_node_ratio=0.3, syncs=0)
        )
    )
    reads = [op for op in history if op.f in ("exists", "getData", "getChildren")]
    others = Counter(op.f for op in history if op.f in (*WRITES, "close"))
    assert abs(len(reads) / len(history) - 0.8) < 0.05
    assert abs(others["multi"] / others.total() - 0.4) < 0.1
    assert abs(sum(isinstance(op.value, list) for op in reads) / len(reads) - 0.5) < 0.07
    assert abs(sum(op.node is not UNSET for op in reads) / len(reads) - 0.3) < 0.07


@pytest.mark.slow
def test_sync_is_followed_by_read_on_same_process_and_node(history):
    pinned = 0
    for index, op in enumerate(history):
        if op.f == "sync" and op.type == OK:
            next_op = next(
                (later for later in history[index + 1 :] if later.process == op.process), None
            )
            assert next_op is None or (
                next_op.f.startswith(("get", "ex")) and next_op.node == op.node
            )
            if op.node is not UNSET:
                pinned += 1
    assert pinned > 5


@pytest.mark.slow
def test_rare_operations_succeed_often_enough_for_a_verdict(seeds):
    for seed in seeds(3):
        workload = make_workload(seed, syncs=1e-9, multis=1e-9, closes=1e-9)
        history = run_workload(workload, seconds=2, timeout_probability=0.1)
        for f in ("sync", "multi", "close"):
            assert 10 <= count_outcomes(history, f)["ok"] < 16


def test_operations_that_never_succeed_do_not_displace_the_others():
    history = get_invocations(run_workload(make_workload(), seconds=1, timeout_probability=1))
    assert sum(op.f in ("sync", "multi", "close") for op in history) < len(history) / 3


@pytest.mark.parametrize(
    ("options", "f"),
    [({"syncs": 0}, "sync"), ({"closes": 0}, "close"), ({"read_ratio": 1}, "multi")],
)
def test_disabled_operation_is_neither_generated_nor_required(options, f):
    workload = make_workload(**options)
    assert f not in {*workload.required_operations, *(op.f for op in run_workload(workload, 0.5))}


def test_required_operations_depend_on_options():
    assert {"multi", "close", "sync", "create"} <= make_workload().required_operations
    assert (
        "multi" not in make_workload(multis=0).required_operations
        and "close" not in make_workload(closes=0).required_operations
    )
    assert make_workload(pipeline=4).pipeline == 4
    assert list(make_workload().checkers) == ["zookeeper"]


@pytest.mark.slow
def test_writes_still_succeed_when_many_responses_are_lost():
    assert (
        count_outcomes(run_workload(make_workload(), timeout_probability=0.3), "setData")["ok"] > 20
    )


@pytest.mark.slow
def test_final_reads_cover_every_node_and_are_bounded():
    workload = make_workload(keys=200)
    run_workload(workload)
    invoked = get_invocations(
        run_generator(gen.clients(workload.final_generator), 6, respond=FakeZooKeeperService(0.3))
    )
    exists = Counter((op.value, op.node) for op in invoked if op.f == "exists")
    assert {node for _, node in exists} == set(NODES)
    assert len(exists) == 180 and len(invoked) < 1200


def test_final_reads_of_empty_tree_all_succeed():
    ops = run_generator(
        gen.clients(make_workload().final_generator), 3, respond=FakeZooKeeperService()
    )
    assert not [op for op in ops if op.type == FAIL]


@pytest.mark.slow
def test_same_seed_same_operations():
    assert run_workload(make_workload(), 3) == run_workload(make_workload(), 3)
    assert run_workload(make_workload(), 3) != run_workload(make_workload(2), 3)


@pytest.mark.parametrize(
    ("options", "path"),
    [
        ({"pipelines": 3}, "pipelines"),
        ({"keys": 0}, "keys"),
        ({"watches": 2}, "watches"),
        ({"random_node_ratio": True}, "random_node_ratio"),
        ({"pipeline": 0}, "pipeline"),
        ({"multis": 0.7, "closes": 0.7}, "multis"),
    ],
)
def test_invalid_option_is_reported_at_its_path(options, path):
    assert invalid_paths(make_workload, **options) == [path]
