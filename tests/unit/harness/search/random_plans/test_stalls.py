"""The driver `vm` gets the plans of `live`, with random stalls in addition."""

from __future__ import annotations

from typing import Any

import pytest
from msgspec.structs import replace

from weaklink.harness.base.durations import MS, parse_duration
from weaklink.harness.build.build import load_plan
from weaklink.harness.build.resolved_plan import ResolvedPlan
from weaklink.harness.plan.schema import ComponentSpec, Plan
from weaklink.harness.search.random_plans import generate_plan
from weaklink.harness.search.random_plans.stalls import add_random_stalls
from weaklink.harness.search.search_space import list_searched_faults

PLANNED_STALL = {"fault": "stall", "targets": "all", "one_in": 777, "at": "0s"}


def make_base(**keys: Any) -> Plan:
    return load_plan({"system": "etcd", "workload": "register", "driver": "vm", **keys})


def list_stalls(plan: Plan) -> list[ComponentSpec]:
    return [fault for fault in plan.nemesis if fault.name == "stall"]


def sample_stalls(base: Plan, count: int) -> list[ComponentSpec]:
    plans = (replace(base, seed=seed, nemesis=()) for seed in range(count))
    return [stall for plan in plans for stall in list_stalls(add_random_stalls(plan, base))]


@pytest.mark.slow
@pytest.mark.parametrize("system", ["etcd", "raft"])
def test_generated_plans_differ_from_live_ones_only_in_their_stalls(system: str) -> None:
    live_base = make_base(system=system, driver="live")
    guest_base = make_base(system=system)
    stall_count = 0
    for seed in range(12):
        guest = generate_plan([guest_base], seed)
        stall_count += bool(list_stalls(guest))
        others = tuple(fault for fault in guest.nemesis if fault.name != "stall")
        as_live = replace(guest, driver=live_base.driver, nemesis=others)
        assert as_live == replace(generate_plan([live_base], seed), episode_deadline=None)
    assert 0 < stall_count < 12


def test_rate_and_length_vary_within_what_a_node_can_bear() -> None:
    stalls = sample_stalls(make_base(), 20)
    lengths = [parse_duration(stall.options["max_length"]) for stall in stalls]
    rates = [stall.options["one_in"] for stall in stalls]
    assert max(lengths) > 30 * min(lengths)
    assert max(rates) > 10 * min(rates)
    for length, one_in in zip(lengths, rates, strict=True):
        assert length / 2 / one_in < 1.5 * MS


@pytest.mark.parametrize(
    ("keys", "has_stalls"),
    [
        ({}, True),
        ({"driver": "live"}, False),
        ({"fuzz": {"excluded_faults": {"stall": "Too slow."}}}, False),
        ({"system": "zookeeper-server"}, False),  # Its reads do not tolerate a pause.
        ({"system": "zookeeper-server", "nemesis": [PLANNED_STALL]}, True),
    ],
)
def test_stalls_are_generated_only_where_they_are_tolerated(
    keys: dict[str, Any], has_stalls: bool
) -> None:
    base = make_base(**keys)
    assert bool(sample_stalls(base, 4)) == has_stalls
    assert ("stall" in list_searched_faults(ResolvedPlan(base))) == has_stalls


@pytest.mark.slow
def test_stalls_of_a_base_plan_are_either_kept_or_replaced() -> None:
    base = make_base(nemesis=[PLANNED_STALL])
    stalls = [list_stalls(generate_plan([base], seed)) for seed in range(12)]
    assert all(len({fault.options["one_in"] for fault in faults}) <= 1 for faults in stalls)
    rates = {faults[0].options["one_in"] for faults in stalls if faults}
    assert 777 in rates and len(rates) > 2
