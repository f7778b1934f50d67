"""Tests that the final reads of the `set` workload wait for lagging replicas."""

from __future__ import annotations

from random import Random
from typing import Any

from tests.support.fakes.generator_runner import run_generator
from tests.support.options import build_workload
from weaklink.harness.base.durations import SECOND
from weaklink.harness.history.op import Op, ok
from weaklink.workloads.set import MAX_FINAL_READ_ROUNDS, build_set_workload


def run_final_reads(stale_reads: int) -> list[Op]:
    """Return the successful final reads, of which the first `stale_reads` on n2 are stale."""
    n2_reads = 0

    def respond(op: Op, rng: Random) -> Op:
        nonlocal n2_reads
        if op.node == "n2":
            n2_reads += 1
        return ok(op, [1] if op.node == "n2" and n2_reads <= stale_reads else [1, 2])

    workload: Any = build_workload(build_set_workload, nodes=("n1", "n2", "n3"), rng=Random(1))
    return [
        op for op in run_generator(workload.final_generator, respond=respond) if op.type == "ok"
    ]


def test_final_reads_repeat_until_nodes_agree() -> None:
    assert len(run_final_reads(0)) == 3
    reads = run_final_reads(2)
    assert len(reads) == 9 and reads[-1].time > 2 * SECOND
    assert {tuple(op.value) for op in reads[-3:]} == {(1, 2)}


def test_final_reads_stop_if_node_never_converges() -> None:
    assert len(run_final_reads(1000)) == 3 * MAX_FINAL_READ_ROUNDS
