"""What the final reads of all workloads have in common."""

from __future__ import annotations

from random import Random
from typing import get_type_hints

import pytest

from weaklink.harness import generator as gen
from weaklink.harness.contracts.driver import REPLICAS_SETTLED
from weaklink.harness.history.op import NEMESIS, observation
from weaklink.workloads import WORKLOADS_BY_SYSTEM


@pytest.mark.parametrize("name", WORKLOADS_BY_SYSTEM["program"])
def test_final_reads_accept_an_observation_before_their_first_request(name: str) -> None:
    build = WORKLOADS_BY_SYSTEM["program"][name]
    workload = build(get_type_hints(build)["options"](), nodes=["n1"], rng=Random(0))
    context = gen.Context(0, 0b11, 0b11, (NEMESIS, 0))
    reads = gen.clients(workload.final_generator)
    reads.update(context, observation("state", REPLICAS_SETTLED)).op(context)
