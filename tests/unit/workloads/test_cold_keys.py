"""The cold keys of the register workloads, and the reads that follow an episode."""

from __future__ import annotations

from itertools import product
from random import Random
from typing import Any

from tests.support.fakes.generator_runner import get_invocations, run_generator
from tests.support.fakes.workload_runner import NODES, run_workload
from tests.support.options import build_workload
from tests.support.seeds import Seeds
from weaklink.harness import generator as gen
from weaklink.harness.base.durations import SECOND
from weaklink.harness.history.op import Op, ok
from weaklink.harness.interfaces.workload import Workload
from weaklink.workloads import REGISTRY
from weaklink.workloads.cold_keys import CHECKPOINT_READS

MIX = {"cold_ratio": 0.15, "delete_ratio": 0.2}


class FakeRegisters:
    """Registers whose deleted values may return at second 5, if they were left alone for 1 s."""

    def __init__(self, *, resurrects: bool = False) -> None:
        self.resurrects = resurrects
        self.values: dict[Any, Any] = {}
        self.deleted_at: dict[Any, int] = {}

    def __call__(self, op: Op, rng: Random) -> Op:
        if op.f == "delete":
            self.deleted_at[op.key] = op.time
        elif op.f == "write":
            self.deleted_at.pop(op.key, None)
            self.values[op.key] = op.value
        else:
            deleted_at = self.deleted_at.get(op.key)
            has_returned = self.resurrects and (deleted_at or 0) < 4 * SECOND < op.time - SECOND
            return ok(op, self.values.get(op.key) if deleted_at is None or has_returned else None)
        return ok(op)


def test_cold_keys_show_an_old_delete_that_was_undone(seeds: Seeds) -> None:
    for seed in seeds(2):
        correct, _ = run_workload("register", FakeRegisters(), seed, 6, **MIX)
        broken, _ = run_workload("register", FakeRegisters(resurrects=True), seed, 6, **MIX)
        assert (correct.verdict, broken.verdict) == ("valid", "invalid")


def run_episode(workload: Workload, op_count: int) -> tuple[set[int], list[Op]]:
    """Return the keys that some operations updated, and the reads of the following checkpoint."""
    assert workload.checkpoint_reads
    episode = run_generator(gen.clients(gen.limit(op_count, workload.generator)))
    updated = {op.key for op in get_invocations(episode) if op.f != "read"}
    return updated, get_invocations(run_generator(gen.clients(workload.checkpoint_reads())))


def test_checkpoint_reads_each_updated_key_through_each_node() -> None:
    workload = build_workload(REGISTRY["register"], nodes=NODES, rng=Random(0), **MIX)
    for _ in range(3):
        updated, reads = run_episode(workload, 100)
        assert {(read.key, read.node) for read in reads} >= set(product(updated, NODES))


def test_checkpoint_of_nine_nodes_reads_each_updated_key_and_some_older_ones() -> None:
    nodes = [f"n{number}" for number in range(1, 10)]
    workload = build_workload(REGISTRY["register"], nodes=nodes, rng=Random(0), **MIX)
    run_episode(workload, 400)
    for _ in range(3):
        updated, reads = run_episode(workload, 400)
        assert {read.key for read in reads} > updated
        assert {read.node for read in reads} == set(nodes)
        assert len({(read.key, read.node) for read in reads}) == len(reads) == CHECKPOINT_READS
