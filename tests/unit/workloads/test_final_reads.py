"""The final reads of the workloads, and what may precede them."""

from __future__ import annotations

from random import Random
from typing import get_type_hints

import pytest

from tests.support.fakes.generator_runner import run_generator
from weaklink.harness import generator as gen
from weaklink.harness.history.op import NEMESIS, Op, fail, observation, ok
from weaklink.harness.interfaces.driver import REPLICAS_SETTLED
from weaklink.workloads import IMPORT_PATHS, REGISTRY
from weaklink.workloads.queue import DrainedQueueOptions, build_queue_workload
from weaklink.workloads.transactions import TransactionsOptions, build_rw_register_workload


@pytest.mark.parametrize("name", IMPORT_PATHS)
def test_final_reads_accept_an_observation_before_their_first_request(name: str) -> None:
    build = REGISTRY[name]
    workload = build(get_type_hints(build)["options"](), nodes=["n1"], rng=Random(0))
    context = gen.Context(0, 0b11, 0b11, (NEMESIS, 0))
    reads = gen.clients(workload.final_generator)
    reads.update(context, observation("state", REPLICAS_SETTLED)).op(context)


def test_queue_is_drained_through_the_client_that_is_served() -> None:
    elements = [1, 2, 3]

    def respond(op: Op, rng: Random) -> Op:
        if op.process != 2:
            return fail(op, "status-421")
        return ok(op, elements.pop()) if elements else fail(op, "empty")

    workload = build_queue_workload(DrainedQueueOptions(), nodes=["n1"], rng=Random(0))
    history = run_generator(gen.clients(workload.final_generator), respond=respond)
    assert history[-1].code == "empty"


@pytest.mark.parametrize(("max_length", "key_count"), [(1, 1), (3, 3)])
def test_transaction_before_the_final_reads_writes_only_new_keys(
    max_length: int, key_count: int
) -> None:
    options = TransactionsOptions(max_txn_length=max_length)
    sequence = build_rw_register_workload(options, nodes=["n1"], rng=Random(0)).service_sequence
    assert sequence and sequence.create_key
    used_keys = sequence.list_keys()
    make_write = next(sequence.run(sequence.create_key())).request
    assert callable(make_write)
    keys = {key for _, key, _ in make_write().value}
    assert len(keys) == key_count and keys.isdisjoint(used_keys)
