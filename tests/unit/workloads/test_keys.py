"""Tests of key replacement, in each workload that has final reads."""

from __future__ import annotations

from collections import Counter
from random import Random
from typing import Any

import pytest

from tests.support.fakes.generator_runner import get_invocations, run_generator
from tests.support.options import build_workload
from weaklink.harness import generator as gen
from weaklink.harness.clients.read_ops import is_read
from weaklink.harness.history.op import Op, fail, info, ok
from weaklink.workloads import REGISTRY
from weaklink.workloads.keys import KeyPool, KeyPoolOptions
from weaklink.workloads.register import RETIRED_KEYS_PER_ROUND

NODES = ("n1", "n2", "n3")
each_workload = pytest.mark.parametrize(
    "name", ["register", "cas-register", "kv", "append", "rw-register", "zookeeper-list-append"]
)


def accept(op: Op, rng: Random) -> Op:
    return ok(op, op.value)


def run_phases(
    name: str, respond: Any = accept, respond_at_end: Any = accept, **options: Any
) -> tuple[list[Op], list[Op]]:
    """Return the invocations of a workload's main phase, and those of its final reads."""
    workload = build_workload(REGISTRY[name], nodes=NODES, rng=Random(1), **options)
    main = run_generator(gen.clients(gen.limit(400, workload.generator)), 3, respond=respond)
    final = run_generator(gen.clients(workload.final_generator), 3, respond=respond_at_end)
    return get_invocations(main), get_invocations(final)


def list_keys(ops: list[Op]) -> list[Any]:
    if ops[0].f == "txn":
        return [key for op in ops for _, key, _ in op.value]
    return [op.key for op in ops]


@each_workload
def test_keys_are_replaced_by_default_unless_there_is_only_one(name: str) -> None:
    assert len(set(list_keys(run_phases(name, keys=2)[0]))) > 3
    assert set(list_keys(run_phases(name, keys=2, writes_per_key="unlimited")[0])) == {1, 2}
    assert set(list_keys(run_phases(name, keys=1)[0])) == {1}
    assert len(set(list_keys(run_phases(name, keys=1, writes_per_key=8)[0]))) > 4


def test_default_has_both_short_and_long_lists() -> None:
    main, _ = run_phases("append")
    lengths = Counter(key for op in main for f, key, _ in op.value if f == "append").values()
    assert max(lengths) > 100 and sum(length < 10 for length in lengths) > 40


@each_workload
@pytest.mark.parametrize("complete", [fail, info])
def test_outage_uses_up_no_key(name: str, complete: Any) -> None:
    main, _ = run_phases(name, lambda op, rng: complete(op, "unavailable"), keys=2)
    assert set(list_keys(main)) == {1, 2}


@each_workload
def test_final_reads_cover_every_key_once(name: str) -> None:
    main, final = run_phases(name, writes_per_key=1)
    counts = Counter(list_keys(final))
    assert len(counts) > 2 * RETIRED_KEYS_PER_ROUND and counts.keys() >= set(list_keys(main))
    assert set(counts.values()) == {1 if final[0].f == "txn" else len(NODES)}
    assert len({op.process for op in final}) == 3


def test_final_transactions_are_as_long_as_the_plan_allows() -> None:
    _, final = run_phases("append", max_txn_length=3)
    assert max(len(op.value) for op in final) == 3
    assert len(final) < len(list_keys(final)) / 2


@pytest.mark.parametrize("error", ["timeout", "not-leader"])
def test_node_that_does_not_serve_is_not_asked_for_retired_keys(error: str) -> None:
    def respond(op: Op, rng: Random) -> Op:
        return fail(op, error) if op.node == "n2" else accept(op, rng)

    main, final = run_phases("register", accept, respond, keys=2, writes_per_key=2)
    assert len({op.key for op in final if op.node == "n2"}) == 2
    assert {op.key for op in final if op.node == "n3"} >= set(list_keys(main))


@pytest.mark.parametrize("served_by_first_leader", [5, 30, 100])
def test_final_reads_follow_a_change_of_leader(served_by_first_leader: int) -> None:
    served_keys = []

    def respond(op: Op, rng: Random) -> Op:
        has_moved = len(served_keys) >= served_by_first_leader and op.key not in first_round
        if op.node != ("n3" if has_moved else "n2"):
            return fail(op, "not-leader")
        served_keys.append(op.key)
        return accept(op, rng)

    main, expected = run_phases("register", keys=2, writes_per_key=1)
    first_round = {op.key for op in expected[: 2 * len(NODES)]}
    run_phases("register", accept, respond, keys=2, writes_per_key=1)
    assert set(served_keys) >= set(list_keys(main))
    assert len(served_keys) == len(set(served_keys))


def test_rejected_key_and_brief_outage_do_not_end_the_final_reads() -> None:
    main, expected = run_phases("register", writes_per_key=1)

    def respond(op: Op, rng: Random) -> Op:
        if op.index < 20:
            return fail(op, "timeout")
        return fail(op, "no-node") if op.key == expected[0].key else accept(op, rng)

    _, final = run_phases("register", accept, respond, writes_per_key=1)
    assert set(list_keys(final)) >= set(list_keys(main))


@pytest.mark.parametrize("error", ["failed", "busy"])
def test_later_transactions_do_not_hide_an_unreadable_key(error: str) -> None:
    _, expected = run_phases("append", writes_per_key=1)
    damaged = list_keys(expected)[10]

    def respond(op: Op, rng: Random) -> Op:
        return fail(op, error) if damaged in list_keys([op]) else accept(op, rng)

    _, final = run_phases("append", accept, respond, writes_per_key=1)
    assert damaged in list_keys(final[-1:])


def test_some_reads_revisit_retired_keys_and_prefer_recent_ones() -> None:
    pool = KeyPool(KeyPoolOptions(keys=1, writes_per_key=1), 1, Random(1))
    for key in range(1, 11):
        pool.record_write(key)
    counts = Counter(pool.redirect_read(11) for _ in range(5000))
    assert counts.keys() == set(range(1, 12))
    assert counts[11] > 4500 and counts[10] > 3 * counts[1]


@pytest.mark.parametrize(
    ("distribution", "weights"),
    [("uniform", (1, 1, 1)), ("zipf", (6, 3, 2)), ("exponential", (4, 2, 1))],
)
def test_keys_follow_the_distribution(distribution: Any, weights: tuple[int, ...]) -> None:
    pool = KeyPool(KeyPoolOptions(keys=3, key_distribution=distribution), 1, Random(1))
    pool.record_write(1)
    counts = Counter(pool.choose_key() for _ in range(10_000))
    expected = [10_000 * weight / sum(weights) for weight in weights]
    assert [counts[4], counts[2], counts[3]] == pytest.approx(expected, rel=0.07)


def test_successor_has_the_type_of_its_key() -> None:
    main, _ = run_phases("kv", keys=4, writes_per_key=2)
    assert {op.key % 4 for op in main if op.f == "append"} == {2}


def test_replica_reads_only_read_and_reach_every_node() -> None:
    main, _ = run_phases("append", replica_read_ratio=0.25)
    addressed = [op for op in main if op.node]
    assert all(map(is_read, addressed)) and 70 < len(addressed) < 130
    assert {op.node for op in addressed} == set(NODES)
