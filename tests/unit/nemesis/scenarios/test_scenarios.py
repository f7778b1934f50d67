"""Each scenario adds valid faults, which strike at the moments that it is meant for."""

from __future__ import annotations

from collections import Counter
from itertools import pairwise
from random import Random

import pytest
from msgspec.structs import replace

from tests.support.builders.timelines import draw_faults
from weaklink.harness.base.durations import SECOND, parse_duration
from weaklink.harness.build.build import load_plan
from weaklink.harness.build.plan_builder import find_plan_errors, is_runnable
from weaklink.harness.build.resolved_plan import ResolvedPlan
from weaklink.nemesis.scenarios.chains import add_bare_majority, add_chains
from weaklink.nemesis.scenarios.conditions import add_slow_network
from weaklink.nemesis.scenarios.follow_ups import add_follow_ups
from weaklink.nemesis.scenarios.random_faults import add_random_fault
from weaklink.nemesis.scenarios.recurring import add_churn, add_isolation
from weaklink.nemesis.scenarios.tolerated_faults import sample_declared_fault
from weaklink.nemesis.validation.limits import may_destroy_data


@pytest.mark.parametrize("system", ["raft", "zookeeper", "craq"])
def test_follow_ups_have_triggered_overlapping_and_single_faults(system: str) -> None:
    plan = load_plan({"system": system, "workload": "register", "time_limit": "15s"})
    kinds = set()
    for seed in range(10):
        faults = draw_faults(plan, seed, add_slow_network, add_follow_ups)
        assert is_runnable(replace(plan, nemesis=faults)), faults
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
    faults = draw_faults(plan, 0, add_follow_ups)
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
        faults = draw_faults(plan, seed, add_churn, add_isolation)
        assert not find_plan_errors(replace(plan, nemesis=faults))


@pytest.mark.slow
@pytest.mark.parametrize(("system", "nodes"), [("raft", 3), ("zookeeper", 5), ("craq", 3)])
def test_chains_are_valid_and_have_three_to_six_steps(system: str, nodes: int) -> None:
    resolved = ResolvedPlan(load_plan({"system": system, "workload": "register", "nodes": nodes}))
    lengths = set()
    for seed in range(15):
        chains = draw_faults(resolved.plan, seed, add_chains)
        ending = draw_faults(resolved.plan, seed, add_bare_majority)
        plan = replace(resolved.plan, nemesis=(*chains, *ending))
        assert not find_plan_errors(plan)
        assert not may_destroy_data(plan, resolved.system)
        assert "duration" not in ending[-1].options
        assert len(ending[-1].options["targets"]["together"]) == nodes // 2
        lengths |= set(Counter(step.options["label"].split("-")[0] for step in chains).values())
    assert lengths == {3, 4, 5, 6}


def test_each_chain_waits_for_the_end_of_the_one_before() -> None:
    plan = load_plan({"system": "raft", "workload": "register", "nodes": 3})
    steps = draw_faults(plan, 0, add_chains)
    first_steps = [step.options for step in steps if step.options["label"].endswith("-1")]
    assert len(first_steps) > 2
    for number, options in enumerate(first_steps[1:], 1):
        assert options["follows"].startswith(f"chain{number}-")
        assert options["follows"].endswith(".end")


@pytest.mark.slow
def test_step_selects_only_the_nodes_of_steps_that_it_has_waited_for() -> None:
    plan = load_plan({"system": "raft", "workload": "register", "nodes": 3})
    for seed in range(100):
        steps = [step.options for step in draw_faults(plan, seed, add_chains)]
        labels = [step["label"] for step in steps]
        for step in steps:
            if step.get("follows") in labels:
                later = labels[labels.index(step["follows"]) + 1 :]
                assert step.get("targets") not in [f"nodes({label})" for label in later]


def test_random_periodic_faults_often_share_a_period() -> None:
    plan = load_plan({"system": "raft", "workload": "register"})
    faults = draw_faults(plan, 0, *[add_random_fault] * 100)
    periods = [fault.options["every"] for fault in faults if "every" in fault.options]
    repeats = sum(first == second for first, second in pairwise(periods))
    assert len(periods) / 3 < repeats < len(periods) - 1


def test_membership_fault_can_remove_one_of_two_nodes() -> None:
    system = ResolvedPlan(load_plan({"system": "raft", "workload": "register", "nodes": 2})).system
    for seed in range(10):
        fault = sample_declared_fault("membership", system, 300, Random(seed))
        assert fault.options["min_members"] == 1
