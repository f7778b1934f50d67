"""The faults of a system with `durable: false`, whose nodes crash but do not return."""

from __future__ import annotations

from typing import Any

import pytest

from weaklink.harness.base.errors import PlanError
from weaklink.harness.build.build import build_plan, load_plan
from weaklink.harness.build.plan_builder import BuiltPlan
from weaklink.harness.machine.doctor import host_probes
from weaklink.harness.run.series import list_episode_names, list_later_episodes, plan_one_cluster
from weaklink.nemesis.catalog import get_fault_type
from weaklink.nemesis.episodes.visits import list_visits
from weaklink.nemesis.scenarios.tolerated_faults import find_tolerated_faults
from weaklink.nemesis.tolerance import DURABILITY_FAULTS

PROGRAM = {
    "command": ["true", "{client}", "{peers}"],
    "client": {"http": {"read": {"get": "/{key}"}, "write": {"put": "/{key}/{value}"}}},
    "durable": False,
}


@pytest.fixture(autouse=True)
def _allow_all_faults(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(host_probes, "explain_unavailable_fault", lambda name, platform: "")


def build(**keys: Any) -> BuiltPlan:
    plan = {"system": PROGRAM, "driver": "live", "workload": "register", "nemesis": "standard"}
    return build_plan(load_plan(plan | keys))


def test_only_the_last_episode_stops_a_node() -> None:
    plan = build().plan
    stopping = [
        fault.options["episode"]
        for fault in plan.nemesis
        if get_fault_type(fault.name).name in DURABILITY_FAULTS
    ]
    assert stopping == list_episode_names(plan)[-1:] == ["crash"]
    assert {"power-failure", "crash-all", "rolling-restart"} <= plan.excluded_episodes.keys()


def test_search_draws_no_restart() -> None:
    faults = find_tolerated_faults(build().system, ())
    assert "partition" in faults
    assert faults.keys().isdisjoint(DURABILITY_FAULTS)


@pytest.mark.parametrize(
    "keys",
    [
        {"nodes": 2},
        {"thresholds": {"min_ok_ops_during_faults": 0}},
        {"fuzz": {"excluded_faults": {"kill": "It is fragile."}}},
    ],
)
def test_crash_is_left_out_if_the_others_need_not_serve(keys: dict[str, Any]) -> None:
    assert "crash" in build(**keys).plan.excluded_episodes


def test_only_replicas_crash() -> None:
    master = {"command": ["true", "{client}"]}
    built = build(system={"services": {"master": master, "store": PROGRAM | {"replicas": 3}}})
    final = [visit for visit in list_visits(built.plan, built.system) if visit.is_final]
    assert {name.service for visit in final for name in visit.target.names} == {"store"}


def test_final_visits_have_their_own_clusters() -> None:
    built = build()
    first = plan_one_cluster(built.plan, built.system)
    assert list_episode_names(first) == list_episode_names(built.plan)[:-1]
    assert list_later_episodes(built.plan, built.system) == ["crash"]

    built = build(nemesis=[{"episode": "lose", "fault": "kill"}])
    [visit] = list_visits(plan_one_cluster(built.plan, built.system), built.system)
    assert visit.target_text == "n1"


def test_durable_system_shares_one_cluster() -> None:
    built = build(system=PROGRAM | {"durable": True})
    assert plan_one_cluster(built.plan, built.system) is built.plan


@pytest.mark.parametrize(
    "keys",
    [
        {"nemesis": [{"fault": "kill"}]},
        {"nemesis": [{"episode": "e", "fault": "kill", "at": "1s", "duration": "1s"}]},
        {"nemesis": [{"episode": "e", "fault": "restart"}]},
        {"nemesis": [{"episode": "e", "fault": "lose-unsynced"}]},
        {
            "nemesis": [
                {"episode": "e", "fault": "kill", "label": "first"},
                {"episode": "e", "fault": "none", "heals": ["first"]},
            ]
        },
        {"fuzz": {"tolerated_faults": ["torn-write"]}},
        {"system": PROGRAM | {"restart": "always"}},
    ],
)
def test_plan_that_restarts_a_node_is_refused(keys: dict[str, Any]) -> None:
    with pytest.raises(PlanError, match="does not return"):
        build(**keys)
