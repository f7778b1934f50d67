"""The checker `fresh-reads`."""

from __future__ import annotations

from random import Random
from typing import Any

import pytest
from msgspec.structs import replace

from tests.support.generators.sums import check_as, simulate_requests
from tests.support.oracles.sums import is_set_read_fresh
from tests.support.seeds import Seeds
from weaklink.harness.history.history import History
from weaklink.harness.history.op import INFO, WATCH, Op, invoke, ok
from weaklink.harness.interfaces.service_check import STAGE_F, RunStage


def run_set(rng: Random, stale_rate: float) -> History:
    """Return a history that ends with a failed add, so that it has no final read."""
    requests: list[tuple[str, Any]] = [("elements", None)] * 6
    requests += [("add", element) for element in range(5)]
    requests += [("remove", rng.randrange(5)) for _ in range(3)]
    rng.shuffle(requests)
    states = [frozenset[int]()]

    def execute(f: str, element: Any) -> list[int]:
        states.append(states[-1] | {element} if f == "add" else states[-1] - {element})
        return sorted(rng.choice(states) if rng.random() < stale_rate else states[-1])

    ops = simulate_requests(requests, execute, rng).ops
    last = replace(invoke("add", 9, process=99), index=len(ops), time=ops[-1].time)
    return History([*ops, last, replace(last, index=len(ops) + 1, type="fail")])


@pytest.mark.parametrize("stale_rate", [0, 0.4])
def test_stale_reads_are_those_of_the_oracle(stale_rate: float, seeds: Seeds) -> None:
    for seed in seeds(150):
        history = run_set(Random(seed), stale_rate)
        reads = [call for call in history.calls if call.invoke.f == "elements"]
        stale = sum(not is_set_read_fresh(read, history.calls) for read in reads)
        assert stale_rate or not stale
        result = check_as(history, "fresh-reads")
        assert (result.data["stale"], result.verdict) == (stale, "invalid" if stale else "valid")


def add(element: int) -> list[Op]:
    call = invoke("add", element, process=0)
    return [call, ok(call, element)]


def read(*elements: int, **fields: Any) -> list[Op]:
    call = invoke("elements", process=0, **fields)
    return [call, ok(call, list(elements))]


def build(*ops: Op) -> History:
    return History([replace(op, index=index, time=index) for index, op in enumerate(ops)])


def test_stale_read_names_the_option_that_allows_it() -> None:
    history = build(*add(1), *read(), *read(1))
    (finding,) = check_as(history, "fresh-reads").findings
    assert finding.code == "element-stale" and "stale_reads: true" in finding.remedy
    assert check_as(history, "lost-writes").verdict == "valid"


def test_lost_element_is_reported_once() -> None:
    history = build(*add(1), *read(), *add(2), *read(2))
    assert check_as(history, "fresh-reads").verdict == "valid"
    assert check_as(history, "lost-writes").verdict == "invalid"


@pytest.mark.parametrize(
    ("stage", "fields", "verdict"),
    [
        (RunStage.FINAL_READS, {"node": "n2"}, "valid"),
        (RunStage.SERVICE_CHECK, {}, "invalid"),
        (RunStage.WORKLOAD, {"node": "n2"}, "invalid"),
    ],
)
def test_only_an_inspected_replica_may_lag(stage: str, fields: Any, verdict: str) -> None:
    mark = Op(0, 0, WATCH, INFO, STAGE_F, str(stage))
    history = build(*add(1), mark, *read(**fields), *read(1, **fields))
    assert check_as(history, "fresh-reads").verdict == verdict
