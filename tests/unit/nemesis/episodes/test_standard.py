"""Which episodes `nemesis: standard` stands for, and the rules for a plan's own episodes."""

from __future__ import annotations

from pathlib import Path
from typing import Any

import pytest

from tests.support.paths import ROOT
from weaklink.harness.base.errors import PlanError
from weaklink.harness.build.build import build_plan, load_plan
from weaklink.harness.build.describe.plan_description import describe_plan
from weaklink.harness.machine.doctor import host_probes
from weaklink.harness.plan.dump import dump_plan
from weaklink.harness.plan.schema import NO_FAULT, Plan
from weaklink.harness.run.series import select_episodes
from weaklink.harness.search.random_plans import select_base_plans
from weaklink.nemesis.catalog import FAULT_TYPES, Tolerance, get_declared_name, get_fault_type
from weaklink.nemesis.episodes.standard import list_standard_episodes
from weaklink.nemesis.episodes.summaries import EPISODE_SUMMARIES
from weaklink.nemesis.episodes.visits import (
    group_episodes,
    keep_visits,
    list_default_targets,
    list_visits,
)
from weaklink.nemesis.targets import RANKS

PROGRAM = {
    "command": ["true", "{client}", "{peers}", "{data}"],
    "client": {"http": {"read": {"get": "/{key}"}, "write": {"put": "/{key}/{value}"}}},
}
CORE = {"isolate", "pause", "slow-replica", "crash", "torn-write", "crash-all", "power-failure"}


@pytest.fixture(autouse=True)
def missing_faults(monkeypatch: pytest.MonkeyPatch) -> set[str]:
    """Pretend that this machine can inject every fault but those that the test adds."""
    missing: set[str] = set()
    monkeypatch.setattr(
        host_probes,
        "explain_unavailable_fault",
        lambda name, platform: "no FUSE" if name in missing else "",
    )
    return missing


def load(system: Any = "raft", **keys: Any) -> Plan:
    plan = {"system": system, "workload": "register", "nemesis": "standard"}
    if system is PROGRAM:
        plan["driver"] = "live"
    return load_plan(plan | keys)


def list_faults(plan: Plan) -> dict[str, list[str]]:
    return {
        name: [plan.nemesis[index].name for index in entries]
        for name, entries in group_episodes(plan.nemesis)
    }


def list_targets(plan: Plan, episode: str) -> list[str]:
    visits = list_visits(plan, build_plan(plan).system)
    return [visit.target_text for visit in visits if visit.name == episode]


def test_program_that_declares_nothing_gets_a_power_failure_of_all_nodes() -> None:
    plan = load(PROGRAM)
    assert list_faults(plan).keys() == CORE | {
        "one-client",
        "no-faults",
        "isolate-briefly",
        "late-leader",
        "unheard-leader",
        "stale-restart",
        "failed-write",
        "failed-sync",
        "torn-write-all",
        "stale-candidate",
        "far-behind",
        "rolling-restart",
        "partial-partition",
    }
    assert list_faults(plan)["power-failure"] == ["slow-disk"] * 2 + ["lose-unsynced"] * 2
    assert list_targets(plan, "power-failure") == list(RANKS)
    assert list_targets(plan, "crash-all") == ["all"]
    assert not plan.excluded_episodes and not plan.unavailable_episodes


@pytest.mark.parametrize("system", ["raft", "craq", "zookeeper"])
def test_each_fault_that_a_bundled_system_tolerates_has_an_episode(system: str) -> None:
    plan = load(system)
    injected = {get_declared_name(fault.name, fault.options) for fault in plan.nemesis} - {NO_FAULT}
    assert injected == build_plan(plan).system.capabilities.tolerated_faults.keys()
    assert not plan.excluded_episodes


def test_each_fault_that_a_plan_can_declare_has_an_episode() -> None:
    declarable = {
        name for name, fault in FAULT_TYPES.items() if fault.tolerance is not Tolerance.SPECIAL
    }
    system = build_plan(load("etcd", driver="live")).system
    injected = {
        get_fault_type(fault.name, fault.options).name
        for episode in list_standard_episodes(system, list_default_targets(system))
        for fault in (*episode.faults, *episode.preparations)
    }
    assert declarable <= injected


def test_declared_fault_adds_its_episode() -> None:
    assert "full-disk" in list_faults(load(PROGRAM, fuzz={"tolerated_faults": ["fill-disk"]}))


def test_visits_of_a_system_without_roles_do_not_grow_with_its_nodes() -> None:
    def count_visits(nodes: int) -> int:
        built = build_plan(load(PROGRAM, nodes=nodes))
        return len(list_visits(built.plan, built.system))

    assert count_visits(3) + 1 == count_visits(5) == count_visits(9)  # With `isolate-minority`.


def test_own_episode_without_targets_visits_each_node_of_a_system_without_roles() -> None:
    plan = load(PROGRAM, nodes=4, nemesis=[{"episode": "mine", "fault": "pause"}])
    assert list_targets(plan, "mine") == ["n1", "n2", "n3", "n4"]


@pytest.mark.parametrize("nodes", [1, 2])
def test_small_system_without_roles_is_visited_node_by_node(nodes: int) -> None:
    plan = load(PROGRAM, nodes=nodes)
    assert list_targets(plan, "pause") == [f"n{number}" for number in range(1, nodes + 1)]
    assert ("isolate" in list_faults(plan)) == (nodes > 1)


@pytest.mark.parametrize(
    ("system", "nodes", "targets"),
    [
        ("raft", 1, ["n1"]),
        ("raft", 9, ["leader", "follower"]),
        ("craq", 2, ["head", "leader", "tail", "manager"]),
        ({"name": "craq", "chains": 3}, 6, ["head", "leader", "tail", "manager"]),
    ],
)
def test_only_roles_that_some_node_has_are_visited(
    system: str, nodes: int, targets: list[str]
) -> None:
    assert list_targets(load(system, nodes=nodes), "pause") == targets


@pytest.mark.parametrize("nodes", [3, 5])
def test_partial_partition_cuts_a_link_of_whichever_node_leads(nodes: int) -> None:
    plan = load(PROGRAM, nodes=nodes)
    assert list_targets(plan, "partial-partition") == ["busiest - second-node"]


def test_episode_that_needs_no_declaration_is_a_gap_if_it_cannot_run(
    missing_faults: set[str],
) -> None:
    missing_faults.add("io-error")
    plan = load(PROGRAM)
    assert plan.unavailable_episodes.keys() == {"failed-write", "failed-sync"}
    assert not plan.excluded_episodes


def test_exclusion_extends_to_the_episodes_that_have_the_same_faults() -> None:
    plan = load(PROGRAM, excluded_episodes={"crash-all": "It needs a survivor."})
    names = ("crash-all", "stale-restart", "failed-write", "failed-sync")
    assert plan.excluded_episodes == dict.fromkeys(names, "It needs a survivor.")


def test_excluded_episode_is_left_out_with_its_reason() -> None:
    plan = load(PROGRAM, excluded_episodes={"power-failure": "It is a cache."})
    assert "power-failure" not in list_faults(plan)
    power_cuts = ("power-failure", "torn-write", "torn-write-all", "failed-write", "failed-sync")
    assert plan.excluded_episodes == dict.fromkeys(power_cuts, "It is a cache.")


def test_system_that_does_not_survive_a_crash_gets_no_power_failure() -> None:
    plan = load(PROGRAM, fuzz={"excluded_faults": {"kill": "It has no disk."}})
    assert plan.excluded_episodes.keys() == {
        "crash",
        "torn-write",
        "torn-write-all",
        "stale-candidate",
        "stale-restart",
        "far-behind",
        "failed-write",
        "failed-sync",
        "crash-all",
        "power-failure",
    }


def test_system_that_survives_only_the_crash_of_a_minority_never_loses_all_power() -> None:
    plan = load(PROGRAM, fuzz={"tolerated_faults": [{"fault": "kill", "minority_only": True}]})
    assert {"power-failure", "torn-write-all", "crash-all"} <= plan.excluded_episodes.keys()
    assert {"crash", "torn-write"} <= list_faults(plan).keys()


def test_episode_without_its_preparation_still_runs_but_is_a_gap(missing_faults: set[str]) -> None:
    missing_faults.update(["slow-disk", "torn-write"])
    plan = load(PROGRAM)
    assert list_faults(plan)["power-failure"] == ["lose-unsynced"] * 2
    assert plan.unavailable_episodes.keys() == {"power-failure", "torn-write", "torn-write-all"}
    assert "`slow-disk`" in plan.unavailable_episodes["power-failure"]

    built = build_plan(plan)
    assert select_episodes(built, ["power-failure"]).plan.unavailable_episodes.keys() == {
        "power-failure"
    }
    assert not select_episodes(built, ["pause"]).plan.unavailable_episodes


def test_preparation_that_the_plan_excludes_is_no_gap(missing_faults: set[str]) -> None:
    missing_faults.add("slow-disk")
    plan = load(PROGRAM, fuzz={"excluded_faults": {"slow-disk": "The disks are quick."}})
    assert list_faults(plan)["power-failure"] == ["lose-unsynced"] * 2
    assert not plan.unavailable_episodes


def test_saved_plan_lists_its_episodes_and_loads_unchanged(tmp_path: Path) -> None:
    plan = load(PROGRAM, excluded_episodes={"pause": "No reason."})
    path = tmp_path / "plan.yaml"
    path.write_text(dump_plan(plan))
    saved = load_plan(path)
    assert not saved.has_standard_test
    assert (saved.nemesis, saved.excluded_episodes) == (plan.nemesis, plan.excluded_episodes)


@pytest.mark.parametrize("first", [1, 3, -1])
def test_plan_with_some_of_the_visits_can_be_saved(first: int, tmp_path: Path) -> None:
    built = build_plan(load(PROGRAM))
    kept = list_visits(built.plan, built.system)[first:]
    path = tmp_path / "plan.yaml"
    path.write_text(dump_plan(keep_visits(built.plan, built.system, kept)))
    visits = list_visits(load_plan(path), built.system)
    assert [(each.name, each.target) for each in visits] == [
        (each.name, each.target) for each in kept
    ]


def test_own_episode_can_follow_the_standard_test() -> None:
    own = {"episode": "mine", "fault": "kill", "targets": {"one_of": ["n3", "majority"]}}
    plan = load(nemesis=["standard", own])
    assert list(list_faults(plan))[-1] == "mine"
    assert list_targets(plan, "mine") == ["n3", "majority"]


def test_episodes_get_many_clients_unless_the_plan_says_otherwise() -> None:
    assert [load(nodes=nodes).concurrency for nodes in (1, 3, 9)] == [20, 60, 60]
    assert load(concurrency=5).concurrency == 5


def test_episodes_run_few_copies_of_a_client_program() -> None:
    client = {"command": ["java", "Client"], "operations": ["read", "write"]}
    program = {"command": ["store", "{client}"], "client": client}
    counts = [load(program, driver="live", nodes=nodes).concurrency for nodes in (1, 3, 9)]
    assert counts == [4, 12, 12]
    services = {"services": {"store": program | {"replicas": 2}}}
    assert load(services, driver="live").concurrency == 8
    assert load(program, driver="live", concurrency="20n").concurrency == 60
    assert load(PROGRAM).concurrency == 60


def test_explanation_names_every_episode() -> None:
    plan = load(PROGRAM, excluded_episodes={"pause": "No reason."})
    text = "\n".join(describe_plan(plan))
    assert all(name in text for name in (*list_faults(plan), "No reason."))


def test_explanation_has_a_sentence_only_for_an_unchanged_standard_episode() -> None:
    sentence = EPISODE_SUMMARIES["crash"]
    assert sentence in "\n".join(describe_plan(load(PROGRAM)))
    namesake = load(PROGRAM, nemesis=[{"episode": "crash", "fault": "kill"}])
    for lines in (describe_plan(namesake), describe_plan(load(PROGRAM), verbose=True)):
        (line,) = (line for line in lines if line.startswith("  crash "))
        assert " kill" in line and sentence not in line


def test_manual_describes_each_episode_in_the_same_words() -> None:
    manual = (ROOT / "docs/standard-test.md").read_text()
    for name, sentence in EPISODE_SUMMARIES.items():
        assert f"| `{name}` | {sentence}" in manual


def test_search_draws_its_own_faults_in_place_of_episodes() -> None:
    (base,) = select_base_plans([load(PROGRAM)])
    assert not base.nemesis


KILL = {"episode": "a", "fault": "kill"}
TIMED_KILL = KILL | {"at": "1s", "duration": "1s"}


@pytest.mark.parametrize(
    ("keys", "path"),
    [
        ({"nemesis": ["standard", {"fault": "kill", "at": "1s"}]}, "nemesis.1"),
        ({"nemesis": [KILL | {"at": "1s"}]}, "nemesis.0"),
        ({"nemesis": [KILL | {"until": "1s"}]}, "nemesis.0.until"),
        ({"nemesis": [TIMED_KILL, KILL]}, "nemesis.1"),
        ({"nemesis": [KILL, TIMED_KILL]}, "nemesis.0"),
        ({"nemesis": [TIMED_KILL | {"duration": "0s"}]}, "nemesis.0.duration"),
        ({"nemesis": [TIMED_KILL, TIMED_KILL | {"targets": "others"}]}, "nemesis.1.targets"),
        (
            {"nemesis": [TIMED_KILL | {"label": "x"}, KILL | {"episode": "b", "follows": "x"}]},
            "nemesis.1.follows",
        ),
        ({"nemesis": [KILL, KILL | {"episode": "b"}, KILL]}, "nemesis.2.episode"),
        ({"nemesis": [KILL | {"episode": "two words"}]}, "nemesis.0.episode"),
        ({"nemesis": [{"fault": "standard", "targets": "n1"}]}, "nemesis.0.targets"),
        ({"nemesis": ["standard", KILL | {"episode": "pause"}]}, "nemesis.1.episode"),
        ({"excluded_episodes": {"power": "A typo."}}, "excluded_episodes.power"),
        ({"nemesis": [KILL | {"targets": "others"}]}, "nemesis.0.targets"),
        ({"nemesis": [KILL | {"targets": "some-others"}]}, "nemesis.0.targets"),
        ({"nemesis": [{"fault": "kill", "at": "1s", "duration": "0s"}]}, "nemesis.0.duration"),
        ({"nemesis": [{"fault": "none"}]}, "nemesis.0.episode"),
        ({"nemesis": [{"episode": "a", "fault": "none", "targets": "n1"}]}, "nemesis.0.targets"),
        ({"nemesis": [KILL, {"episode": "a", "fault": "none", "heals": ["x"]}]}, "nemesis.1.heals"),
        ({"nemesis": [KILL, KILL | {"targets": "busiest"}]}, "nemesis.1.targets"),
        ({"nemesis": [TIMED_KILL | {"targets": "busiest"}]}, "nemesis.0.targets"),
        ({"nemesis": [{"fault": "kill", "targets": "busiest"}]}, "nemesis.0.targets"),
        ({"nemesis": [TIMED_KILL | {"failovers": 0.5}]}, "nemesis.0.failovers"),
        ({"ops": [{"at": "1s"}]}, "ops"),
    ],
)
def test_mistake_gets_one_error_at_its_key(keys: dict[str, Any], path: str) -> None:
    with pytest.raises(PlanError) as error:
        load(**keys)
    assert [issue.path.replace("[", ".").replace("]", "") for issue in error.value.issues] == [path]
