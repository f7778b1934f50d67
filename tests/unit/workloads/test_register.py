"""Tests of the register workloads against an in-memory store."""

from __future__ import annotations

from collections import Counter
from random import Random
from typing import Any

import pytest
from msgspec import UNSET

from tests.support.fakes.generator_runner import get_invocations, run_generator
from tests.support.options import build_workload, invalid_paths
from weaklink.harness import generator as gen
from weaklink.harness.base.durations import MS, SECOND
from weaklink.harness.generator.interpreter import Interpreter
from weaklink.harness.history.op import INVOKE, OK, Op, fail, info, observation, ok
from weaklink.workloads import REGISTRY

NODES = ("n1", "n2", "n3")


class FakeRegisterStore:
    """Correct in-memory registers whose operations time out with a given probability."""

    def __init__(self, timeout_probability: float = 0.0) -> None:
        self.values: dict[Any, Any] = {}
        self.timeout_probability = timeout_probability

    def __call__(self, op: Op, rng: Random) -> Op:
        if rng.random() < self.timeout_probability:
            return fail(op, "timeout") if op.f == "read" else info(op, "timeout")
        value = self.values.get(op.key)
        if op.f == "read":
            return ok(op, value)
        if op.f == "cas":
            if value != op.value[0]:
                return fail(op, "precondition-failed", observed=value)
            self.values[op.key] = op.value[1]
            return ok(op, op.value)
        self.values[op.key] = op.value
        return ok(op, op.value)


def make_workload(name: str = "register", seed: int = 1, **options: Any):
    return build_workload(REGISTRY[name], nodes=NODES, rng=Random(seed), **options)


def run_workload(
    workload, seconds: float = 4, concurrency: int = 6, timeout_probability: float = 0.0
) -> list[Op]:
    generator = gen.clients(gen.time_limit(round(seconds * SECOND), workload.generator))
    return run_generator(
        generator,
        concurrency,
        latency=lambda rng: rng.randrange(1, 20 * MS),
        respond=FakeRegisterStore(timeout_probability),
    )


def test_values_are_unique():
    history = get_invocations(run_workload(make_workload("cas-register"), timeout_probability=0.1))
    values = [op.value[1] if op.f == "cas" else op.value for op in history if op.f != "read"]
    assert len(values) == len(set(values)) > 500


def test_all_keys_are_used_evenly():
    workload = make_workload(keys=4, writes_per_key="unlimited")
    counts = Counter(op.key for op in get_invocations(run_workload(workload)))
    assert set(counts) == {1, 2, 3, 4}
    assert max(counts.values()) < 1.5 * min(counts.values())


@pytest.mark.parametrize("read_ratio", [0, 0.5, 0.9, 1])
def test_read_ratio_is_respected(read_ratio):
    counts = Counter(
        op.f for op in get_invocations(run_workload(make_workload(read_ratio=read_ratio)))
    )
    assert abs(counts["read"] / counts.total() - read_ratio) < 0.05


def test_half_of_the_writes_of_a_cas_register_are_compare_and_sets():
    counts = Counter(
        op.f for op in get_invocations(run_workload(make_workload("cas-register", read_ratio=0.4)))
    )
    assert abs(counts["cas"] - counts["write"]) < 0.2 * counts["cas"]


def test_most_compare_and_sets_succeed_and_some_fail():
    history = run_workload(make_workload("cas-register"), concurrency=3)
    outcomes = Counter(op.type for op in history if op.f == "cas" and op.type != INVOKE)
    assert 0.4 < outcomes[OK] / outcomes.total() < 0.98


def test_required_operations_and_checkers():
    assert make_workload().required_operations == {"read", "write"}
    assert make_workload("cas-register").required_operations == {"read", "write", "cas"}
    assert list(make_workload().checkers) == ["linearizable"]


def test_history_of_correct_register_is_linearizable():
    from weaklink import CasRegisterModel, check

    history = run_workload(make_workload("cas-register"), seconds=1, timeout_probability=0.05)
    assert check(history, CasRegisterModel()).verdict == "valid"


@pytest.mark.parametrize("name", ["register", "kv"])
def test_role_readers_follow_latest_reported_roles(name: str) -> None:
    workload = make_workload(name, readers={"node": "leader", "threads": 2})
    assert workload.roles == {"leader"}
    interpreter = Interpreter(gen.clients(workload.generator), 1, lambda op: None)
    (pending_read,) = interpreter.start(0)

    def nodes_read() -> set[Any]:
        """Return the nodes targeted by the next 50 reads."""
        nonlocal pending_read
        nodes = set()
        for now in range(50):
            (pending_read,) = interpreter.on_completion(ok(pending_read.op, None), now)
            nodes.add(pending_read.op.node)
        return nodes

    assert nodes_read() == set(NODES)  # There is no leader yet.
    interpreter.on_observation(observation("role", ["leader", 1], node="n1"), 50)
    assert nodes_read() == {"n1"}
    interpreter.on_observation(observation("role", ["leader", 2], node="n3"), 50)
    assert nodes_read() == {"n1", "n3"}  # n1 still reports that it is the leader.
    interpreter.on_observation(observation("role", ["follower", 2], node="n1"), 50)
    assert nodes_read() == {"n3"}


def test_pinned_readers_read_through_their_node_only():
    workload = make_workload(readers={"node": "n3", "threads": 2})
    for op in get_invocations(run_workload(workload)):
        if op.process % 6 < 2:
            assert (op.f, op.node) == ("read", "n3")
        else:
            assert op.node is UNSET


def test_round_robin_reads_cover_all_nodes():
    history = get_invocations(run_workload(make_workload(round_robin_reads=True)))
    counts = Counter(op.node for op in history if op.f == "read")
    assert set(counts) == set(NODES) and max(counts.values()) - min(counts.values()) <= 1
    assert all(op.node is UNSET for op in history if op.f == "write")


def test_read_mode_is_passed_to_system():
    assert make_workload(read_mode="sync").system_options == {"read_mode": "sync"}
    assert make_workload().system_options == {}


def test_final_reads_cover_every_key_on_every_node():
    history = run_generator(
        gen.clients(make_workload(keys=4).final_generator), 3, respond=FakeRegisterStore()
    )
    read_counts = Counter((op.key, op.node) for op in get_invocations(history))
    assert read_counts == {(key, node): 1 for key in range(1, 5) for node in NODES}


def test_final_reads_are_retried_until_ok():
    history = run_generator(
        gen.clients(make_workload(keys=4).final_generator),
        3,
        respond=FakeRegisterStore(timeout_probability=0.6),
    )
    succeeded = {(op.key, op.node) for op in history if op.type == OK}
    assert len(succeeded) == 12


def test_final_reads_have_a_retry_limit():
    history = run_generator(
        gen.clients(make_workload(keys=1).final_generator),
        3,
        respond=FakeRegisterStore(timeout_probability=1),
    )
    # After 20 attempts in 5 s, a node that does not answer is asked once a second.
    assert Counter(op.node for op in get_invocations(history)) == dict.fromkeys(NODES, 40)


@pytest.mark.slow
def test_same_seed_same_operations():
    assert run_workload(make_workload("cas-register")) == run_workload(
        make_workload("cas-register")
    )
    assert run_workload(make_workload("cas-register")) != run_workload(
        make_workload("cas-register", seed=2)
    )


@pytest.mark.parametrize("name", ["register", "cas-register"])
@pytest.mark.parametrize(
    ("options", "path"),
    [
        ({"kyes": 3}, "kyes"),
        ({"keys": 0}, "keys"),
        ({"keys": "many"}, "keys"),
        ({"read_ratio": 2}, "read_ratio"),
        ({"read_mode": "snyc"}, "read_mode"),
        ({"round_robin_reads": 1}, "round_robin_reads"),
        ({"readers": {"node": 3, "threads": 1}}, "readers.node"),
        ({"readers": {"node": "n1"}}, "readers.threads"),
        ({"readers": {"node": "n1", "threads": 0}}, "readers.threads"),
    ],
)
def test_invalid_option_is_reported_at_its_path(name, options, path):
    assert invalid_paths(make_workload, name, **options) == [path]
