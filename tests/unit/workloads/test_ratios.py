"""A workload's ratio option is the fraction of its operations that it names."""

from __future__ import annotations

from random import Random

import pytest

from tests.support.fakes.generator_runner import get_invocations, run_generator
from tests.support.options import build_workload
from weaklink.harness import generator as gen
from weaklink.harness.base.options import options_type
from weaklink.harness.history.op import Op, fail
from weaklink.workloads import REGISTRY

COUNTED_OPERATIONS = {
    # In the tree workload, a read may begin with a sync.
    "read_ratio": {"read", "r", "elements", "getData", "getChildren", "exists", "sync"},
    "put_ratio": {"put", "enqueue"},
    "poll_ratio": {"poll"},
}
CASES = [
    (name, option)
    for name, factory in REGISTRY.items()
    for option in COUNTED_OPERATIONS
    if hasattr(options_type(factory), option)
]


def first_action(op: Op) -> str:
    return str(op.value[0][0]) if op.f == "txn" else op.f


@pytest.mark.slow
@pytest.mark.parametrize("ratio", [0.2, 0.5])
@pytest.mark.parametrize(("name", "option"), CASES)
def test_ratio_is_the_fraction_of_operations(name: str, option: str, ratio: float) -> None:
    workload = build_workload(REGISTRY[name], nodes=("n1",), rng=Random(1), **{option: ratio})
    history = run_generator(
        gen.clients(gen.limit(1_000, workload.generator)), respond=lambda op, rng: fail(op, "busy")
    )
    invocations = get_invocations(history)
    counted = [op for op in invocations if first_action(op) in COUNTED_OPERATIONS[option]]
    assert len(counted) / len(invocations) == pytest.approx(ratio, abs=0.06)
