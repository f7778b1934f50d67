"""A follow-up fault strikes while the cluster reacts to the fault before it."""

from __future__ import annotations

from itertools import pairwise
from random import Random

import pytest
from msgspec.structs import replace

from weaklink.harness.base.durations import SECOND, parse_duration
from weaklink.harness.runner.building.build import load_plan
from weaklink.harness.runner.building.plan_builder import find_plan_errors, is_runnable
from weaklink.harness.runner.building.resolved_plan import ResolvedPlan
from weaklink.harness.search.random_plans.follow_up_faults import FollowUpSampler


@pytest.mark.parametrize("system", ["raft", "zookeeper", "craq"])
def test_episodes_have_triggered_overlapping_and_single_faults(system: str) -> None:
    plan = load_plan({"system": system, "workload": "register", "time_limit": "15s"})
    kinds = set()
    for seed in range(10):
        sampler = FollowUpSampler(ResolvedPlan(plan), Random(seed))
        faults = [*sampler.sample_network(), *sampler.sample_episodes()]
        assert is_runnable(replace(plan, nemesis=tuple(faults))), faults
        kinds |= {"late duplicates" for fault in faults if "duplicate" in fault.options}
        for first, second in pairwise(fault.options for fault in faults if fault.name != "packet"):
            if "trigger" in second:
                kinds.add("triggered")
                assert second["not_before"] == first["at"]
            elif "at" in first:
                end = parse_duration(first["at"]) + parse_duration(first["duration"])
                kinds.add("overlapping" if parse_duration(second["at"]) < end else "separate")
                assert parse_duration(first["at"]) < 15 * SECOND
    assert kinds == {"late duplicates", "triggered", "overlapping", "separate"}


def test_outages_outlast_an_election_but_ignore_the_timeout_of_clients() -> None:
    system = {"name": "raft", "election_timeout": "100ms", "heartbeat": "20ms", "timeout": "1s"}
    plan = load_plan({"system": system, "workload": "register", "time_limit": "6s"})
    faults = FollowUpSampler(ResolvedPlan(plan), Random(0)).sample_episodes()
    at_nodes = [fault.options for fault in faults if "links" not in fault.options]
    assert (
        0.17 * SECOND
        <= max(parse_duration(options["duration"]) for options in at_nodes)
        <= 0.5 * SECOND
    )


@pytest.mark.parametrize("system", ["raft", "zookeeper", "craq"])
def test_recurring_faults_are_valid(system: str) -> None:
    plan = load_plan({"system": system, "workload": "register", "nodes": 5})
    for seed in range(10):
        sampler = FollowUpSampler(ResolvedPlan(plan), Random(seed))
        faults = (*sampler.sample_churn(), *sampler.sample_isolation())
        assert not find_plan_errors(replace(plan, nemesis=faults))
