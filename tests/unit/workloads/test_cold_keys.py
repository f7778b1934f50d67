"""The cold keys of the register workloads, and the reads that follow an episode."""

from __future__ import annotations

from collections import Counter
from random import Random
from typing import Any

from tests.support.fakes.generator_runner import get_invocations, run_generator
from tests.support.fakes.workload_runner import NODES, run_workload
from tests.support.options import build_workload
from tests.support.seeds import Seeds
from weaklink.harness import generator as gen
from weaklink.harness.base.durations import SECOND
from weaklink.harness.history.op import Op, ok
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


def test_checkpoint_reads_mostly_new_cold_keys_through_each_node() -> None:
    workload = build_workload(REGISTRY["register"], nodes=NODES, rng=Random(0), **MIX)
    assert workload.checkpoint_reads
    for _ in range(3):
        episode = run_generator(gen.clients(gen.limit(500, workload.generator)))
        updates = Counter(op.key for op in get_invocations(episode) if op.f != "read")
        reads = get_invocations(run_generator(gen.clients(workload.checkpoint_reads())))

        keys = {read.key for read in reads}
        assert {read.f for read in reads} == {"read"}
        assert len({(read.key, read.node) for read in reads}) == len(keys) * len(NODES)
        assert len(reads) == CHECKPOINT_READS
        assert sum(1 <= updates[key] <= 2 for key in keys) > len(keys) / 2
