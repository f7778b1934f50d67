"""The standard test of a system whose clients' service is only a part of it."""

from __future__ import annotations

from typing import Any

import pytest

from weaklink.harness.build.build import build_plan, load_plan
from weaklink.harness.machine.doctor import host_probes
from weaklink.nemesis.actions import ClusterView
from weaklink.nemesis.episodes.visits import list_visits
from weaklink.nemesis.runtime.target_resolution import list_candidates
from weaklink.nemesis.targets import parse_targets

API = {
    "command": ["true", "{client}", "{db}"],
    "client": {"http": {"read": {"get": "/{key}"}, "write": {"put": "/{key}/{value}"}}},
}
APPLICATION = {"services": {"api": API, "db": "postgres"}}


@pytest.fixture(autouse=True)
def _allow_all_faults(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(host_probes, "explain_unavailable_fault", lambda name, platform: "")


def build(system: dict[str, Any], **keys: Any) -> Any:
    plan = {"system": system, "driver": "live", "workload": "register", "nemesis": "standard"}
    return build_plan(load_plan(plan | keys))


def list_targets(built: Any, episode: str) -> list[str]:
    visits = list_visits(built.plan, built.system)
    return [visit.target_text for visit in visits if visit.name == episode]


def test_single_front_end_does_not_rule_out_network_faults() -> None:
    built = build(APPLICATION)
    assert list_targets(built, "isolate") == ["api1", "db1"]
    assert not built.plan.excluded_episodes


@pytest.mark.parametrize("episode", ["crash-all", "power-failure", "rolling-restart"])
def test_episode_of_all_nodes_reaches_the_database(episode: str) -> None:
    built = build(APPLICATION)
    system = built.system
    *_, fault = (each for each in built.plan.nemesis if each.options["episode"] == episode)
    (target,) = parse_targets(fault.options, system.services)
    view = ClusterView(
        system.nodes, system.managers, frozenset(), frozenset(), {}, services=system.services
    )
    nodes = {node for name in target.names for node in list_candidates(name, view)}
    assert nodes == {"api1", "db1"}


@pytest.mark.parametrize("shards", [1, 2])
def test_episodes_with_one_visit_go_to_a_shard_and_not_to_the_router(shards: int) -> None:
    built = build({"name": "mongodb", "shards": shards, "write_concern": "majority"}, nodes=3)
    assert list_targets(built, "full-disk") == ["shard-a.leader"]
    assert list_targets(built, "transfer") == ["shard-a.follower"]
    assert list_targets(built, "corrupt-file") == ["shard-a.one"]
    assert list_targets(built, "partial-partition") == [
        "shard-a1 - shard-a2",
        "shard-a3 - shard-a2",
    ]
