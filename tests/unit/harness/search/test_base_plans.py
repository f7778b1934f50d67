"""Tests for the base plans and the variations that come from declarations."""

from __future__ import annotations

from itertools import product
from pathlib import Path
from random import Random
from typing import Any

import pytest
from msgspec.structs import replace

from weaklink.harness.base.errors import PlanError, UserError
from weaklink.harness.build.build import load_plan
from weaklink.harness.build.plan_loader import find_searched_path
from weaklink.harness.build.resolved_plan import ResolvedPlan
from weaklink.harness.build.safe_settings import flatten_options
from weaklink.harness.machine.doctor import host_probes
from weaklink.harness.plan.dump import dump_plan
from weaklink.harness.plan.overrides import PlanOverrides
from weaklink.harness.plan.schema import Plan
from weaklink.harness.search.accepted_file import get_accepted_path
from weaklink.harness.search.api import fuzz
from weaklink.harness.search.base_plans import exclude_unavailable_faults, load_base_plans
from weaklink.harness.search.failures import is_covered_by
from weaklink.harness.search.guarantee_plans import BasePlans
from weaklink.harness.search.random_plans import generate_plan, select_base_plans
from weaklink.harness.search.random_plans.cluster_config import list_cluster_sizes, randomize_config
from weaklink.harness.search.random_plans.rotation import rotate_over_plans
from weaklink.harness.search.search_space import (
    describe_search_space,
    describe_single_runs,
    describe_unreached,
    describe_untested_faults,
    list_searched_faults,
)
from weaklink.nemesis.tolerance import FaultLimit

CACHE = "per_node.cache.default"
PROGRAM = {
    "command": ["sleep", "{client}", "--snapshot-every=10000", "--cache={cache}"],
    "per_node": {"cache": {"default": 64}},
    "client": {"http": {"read": {"get": "/{key}"}, "write": {"put": "/{key}", "text": "{value}"}}},
}


def load_system(name: str, *assignments: str) -> BasePlans:
    return load_base_plans([name], PlanOverrides(set_options=assignments))


def make_plan(system: Any = PROGRAM, **keys: Any) -> Plan:
    return load_plan({"system": system, "workload": "register", "driver": "live", **keys})


def vary(base: Plan) -> list[Plan]:
    return [
        randomize_config(
            ResolvedPlan(replace(base, seed=seed)), [base], Random(seed), maximize_observation=False
        ).plan
        for seed in range(4)
    ]


def test_database_gets_a_plan_without_faults_for_each_guarantee() -> None:
    plans, notices = load_system("etcd")
    guarantees = ResolvedPlan(plans[0]).system.capabilities.guarantees
    assert [plan.workload.name for plan in plans] == [entry.workload for entry in guarantees]
    assert not notices and not any(plan.nemesis for plan in plans)
    assert {plan.path for plan in plans} == {find_searched_path("etcd")}
    assert get_accepted_path(Path("my:Store")) == Path("plans/guarantees/my.Store.accepted.yaml")


def test_four_runs_try_each_size_and_value() -> None:
    [base] = load_system("etcd", "workload=append").plans
    plans = vary(base)
    assert {plan.nodes for plan in plans} == {1, 3, 5}
    assert {plan.system.options.get("snapshot_every") for plan in plans} >= {None, 10, 1000}
    assert {plan.rate for plan in plans} == {80, 200, 2000}
    assert {plan.workload.options.get("keys") for plan in plans} == {None, 2, 10, 200}
    assert {plan.workload.options["level"] for plan in plans} == {"strict-serializable"}


def test_set_pins_values() -> None:
    pins = ("nodes=5", "rate=7", "concurrency=9", "workload.keys=3", "system.snapshot_every=77")
    [base] = load_system("etcd", "workload=append", *pins).plans
    for plan in vary(base):
        assert (plan.nodes, plan.rate, plan.concurrency) == (5, 7, 9)
        assert plan.workload.options["keys"] == 3
        assert ResolvedPlan(plan).spec.options["snapshot_every"] == 77


def test_unsafe_option_is_searched_with_a_warning() -> None:
    plans, [notice] = load_system("etcd", "system.read_mode=serializable")
    assert len(plans) == len(load_system("etcd").plans)
    assert {plan.system.options["read_mode"] for plan in plans} == {"serializable"}
    assert notice.startswith("not promised with this value of system.read_mode")


@pytest.mark.parametrize("assignment", ["workload=tree", "system.typo=1", "workload.typo=1"])
def test_override_that_fits_no_guarantee_is_an_error(assignment: str) -> None:
    with pytest.raises(UserError, match=f"--set {assignment}"):
        load_system("etcd", assignment)


@pytest.mark.slow
def test_saved_variation_is_retried_only_under_the_same_promise() -> None:
    [base] = load_system("postgres", "workload=serializable").plans
    [unsafe] = load_system("postgres", "workload=serializable", "system.settings.fsync=off").plans
    assert all(is_covered_by(plan, [base]) for plan in vary(base))
    assert not any(is_covered_by(plan, [base]) for plan in vary(unsafe))


def test_saved_variation_of_a_bundled_system_is_retried_unless_its_setting_is_pinned() -> None:
    base = make_plan("raft", driver="sim")
    failed = make_plan({"name": "raft", "snapshot_every": 2, "heartbeat": "70ms"}, driver="sim")
    assert is_covered_by(failed, [base])
    assert not is_covered_by(failed, [replace(base, pinned_fields=frozenset({"system.heartbeat"}))])
    assert not is_covered_by(make_plan({"name": "raft", "drift": 0.5}, driver="sim"), [base])


def test_set_pins_the_settings_of_a_bundled_system() -> None:
    [base] = load_system("raft-kv", "system.snapshot_every=77", "system.heartbeat=20ms").plans
    varied = [plan.system.options for plan in vary(base)]
    pinned = {(options["snapshot_every"], options["heartbeat"]) for options in varied}
    assert pinned == {(77, "20ms")}
    assert any("election_timeout" in options for options in varied)


def test_plan_file_keeps_the_options_that_it_sets() -> None:
    plans = vary(make_plan({"name": "etcd", "snapshot_every": 77}))
    assert {plan.system.options["snapshot_every"] for plan in plans} == {77}
    assert any("heartbeat" in plan.system.options for plan in plans)


@pytest.mark.slow
def test_plan_declares_faults_settings_and_sizes(tmp_path: Path) -> None:
    base = make_plan(
        fuzz={
            "tolerated_faults": ["torn-write", {"fault": "corrupt-file", "files": "*.log"}],
            "excluded_faults": {"pause": "Leases."},
            "safe_settings": {CACHE: {"min": 1, "max": 8}, "environment.MODE": ["a", "b"]},
            "cluster_sizes": [3, 5],
        }
    )
    tolerated = ResolvedPlan(base).system.capabilities.tolerated_faults
    assert tolerated["corrupt-file"] == FaultLimit(files=("*.log",))
    assert {"kill", "torn-write"} <= tolerated.keys() and "pause" not in tolerated

    plans = vary(base)
    assert {plan.nodes for plan in plans} == {3, 5}
    assert {flatten_options(plan.system.options)[CACHE] for plan in plans} >= {1, 8}
    assert {"MODE": "b"} in [plan.system.options.get("environment") for plan in plans]

    (tmp_path / "saved.yaml").write_text(dump_plan(base))
    assert load_plan(tmp_path / "saved.yaml").fuzz == base.fuzz


@pytest.mark.parametrize(
    ("declaration", "message"),
    [
        ({"tolerated_faults": ["torn-writes"]}, "did you mean 'torn-write'"),
        ({"tolerated_faults": [{"fault": "kill", "files": "*"}]}, "only to corrupt-file"),
        ({"safe_settings": {"per_node.cach.default": [1]}}, "did you mean 'cache'"),
        ({"safe_settings": {"--snapshot-every": [1]}}, "write a placeholder there"),
        ({"safe_settings": {"services.api.replicas": [1]}}, "has no entry 'api'"),
        ({"safe_settings": {"timeout": ["big"]}}, "duration"),
        ({"safe_settings": {CACHE: []}}, "at least one"),
        ({"safe_settings": {CACHE: {"min": 5, "max": 1}}}, "min <= max"),
        ({"safe_settings": {CACHE: {"min": 5, "max": "1s"}}}, "two numbers"),
        ({"cluster_sizes": [0]}, "1 or more"),
    ],
)
def test_invalid_declaration_has_one_error(declaration: dict[str, Any], message: str) -> None:
    with pytest.raises(PlanError, match=message) as error:
        make_plan(fuzz=declaration)
    [issue] = error.value.issues
    assert issue.path.startswith(f"fuzz.{next(iter(declaration))}")


def test_program_without_faults_is_a_base_plan() -> None:
    plans = [make_plan(), make_plan(nemesis=["kill"])]
    assert select_base_plans(plans) == plans


def test_fault_that_the_machine_lacks_is_left_out(monkeypatch: pytest.MonkeyPatch) -> None:
    missing: dict[str, str] = {}
    monkeypatch.setattr(host_probes, "_explain_missing_fuse", lambda: "no FUSE")
    monkeypatch.setattr(host_probes, "_explain_missing", lambda probe: missing.get(probe, ""))
    base = make_plan(fuzz={"tolerated_faults": ["slow-disk"]})
    assert "slow-disk" in list_searched_faults(ResolvedPlan(exclude_unavailable_faults(base)))

    missing["seccomp"] = "no seccomp"
    plan = exclude_unavailable_faults(base)
    assert "slow-disk" not in list_searched_faults(ResolvedPlan(plan))
    text = "\n".join(describe_search_space([plan]))
    assert "faults are generated: This machine cannot inject them (no seccomp)" in text
    assert "its plan does not support: membership, replace" in text


def test_guest_does_not_need_the_features_of_the_machine(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(host_probes, "_explain_missing_fuse", lambda: "no /dev/fuse")
    monkeypatch.setattr(host_probes, "_explain_missing", lambda probe: "not permitted")
    monkeypatch.setattr(host_probes, "_explain_unbuilt_fuse", lambda: "")
    plan = make_plan(driver="vm", fuzz={"tolerated_faults": ["slow-disk", "torn-write"]})
    faults = list_searched_faults(ResolvedPlan(exclude_unavailable_faults(plan)))
    assert {"slow-disk", "torn-write"} <= set(faults)


@pytest.mark.parametrize("plan_count", [1, 3, 7])
def test_rotation_reaches_most_pairs_within_24_runs(plan_count: int) -> None:
    pairs = {
        (
            first,
            second,
            rotate_over_plans(first, range(3), seed, plan_count),
            rotate_over_plans(second, range(3), seed, plan_count),
        )
        for first, second, seed in product("abc", "xyz", range(24))
    }
    assert len(pairs) >= 0.9 * 81


def test_option_of_another_guarantee_selects_that_one() -> None:
    plans, [notice] = load_system("redis", "nodes=2")
    assert [plan.name for plan in plans] == [
        "redis-replication",
        "redis-replicated-set",
        "redis-replicated-registers",
        "redis-replicated-state",
    ]
    assert notice.startswith("left out, because they need another value of nodes")


@pytest.mark.slow
def test_search_says_why_it_leaves_out_each_workload() -> None:
    lines = describe_search_space(load_system("galera", "workload=set").plans)
    similar, different = (line for line in lines if "other workloads" in line)
    assert "use the same operations" in similar and "bank" in similar
    assert different.endswith("no guarantee is declared for their operations: cas-register")


def test_plan_file_is_resized_only_with_the_options_of_a_guarantee() -> None:
    assert list_cluster_sizes(ResolvedPlan(make_plan("etcd"))) == (3, 1, 5)
    single = make_plan({"name": "etcd", "read_mode": "serializable"}, nodes=1)
    assert list_cluster_sizes(ResolvedPlan(single)) == (1,)


def test_cluster_operations_of_a_program_need_no_declaration() -> None:
    plan = make_plan({**PROGRAM, "maintenance": {"compact": {"post": "/compact"}}})
    assert "maintenance" in list_searched_faults(ResolvedPlan(plan))


@pytest.mark.slow
def test_missing_server_is_not_blamed_on_random_settings(tmp_path: Path) -> None:
    result = fuzz("etcd", "system.binary=absent-etcd", max_time="0s", results_dir=tmp_path)
    assert result.failures and not result.unknown_reasons


@pytest.mark.parametrize("fsync", ["on", "off"])
def test_summary_names_the_faults_that_an_option_rules_out(fsync: str) -> None:
    plans = load_system("postgres", "workload=set", f"system.settings.fsync={fsync}").plans
    text = "\n".join(describe_untested_faults(plans))
    assert ("not tested: lose-unsynced, torn-write. Without `fsync`" in text) == (fsync == "off")


def test_summary_names_what_no_run_had() -> None:
    plans = [make_plan(fuzz={"cluster_sizes": [3, 5], "safe_settings": {CACHE: [1, 2]}})]
    applied = ["partition", "kill", "pause", "restart"]
    lines = describe_unreached(plans, applied, [3], [], [])
    assert [line.partition(". ")[0] for line in lines] == [
        "not tested: packet",
        "not tested: 5 nodes",
        f"not tested: {CACHE}",
    ]
    assert not describe_unreached(plans, [*applied, "packet"], [3, 5], [CACHE], [])


def make_program_with_leave(**leave: Any) -> dict[str, Any]:
    return {**PROGRAM, "membership": {"find": {"get": "/", "match": "{node}"}, "leave": leave}}


@pytest.mark.parametrize("node", ["target", "contact"])
def test_replace_is_searched_only_if_a_stopped_node_can_be_removed(node: str) -> None:
    plan = make_plan(make_program_with_leave(put="/leave", node=node), nodes=3)
    faults = list_searched_faults(ResolvedPlan(plan))
    assert "membership" in faults
    assert ("replace" in faults) == (node == "contact")


@pytest.mark.parametrize(
    "keys",
    [
        {"nemesis": ["replace"]},
        {"nemesis": [{"fault": "kill", "wipe": True}]},
        {"fuzz": {"tolerated_faults": ["wipe"]}},
    ],
)
def test_plan_must_not_ask_a_stopped_node_to_leave(keys: dict[str, Any]) -> None:
    make_plan(make_program_with_leave(command=["true"], node="target"), nodes=3, **keys)
    with pytest.raises(PlanError, match="stop a node before"):
        make_plan(make_program_with_leave(put="/leave", node="target"), nodes=3, **keys)


def test_failure_is_not_retried_once_its_fault_is_no_longer_declared() -> None:
    declaration = {"tolerated_faults": ["torn-write"]}
    failed = make_plan(fuzz=declaration, nemesis=["torn-write"])
    assert is_covered_by(failed, [make_plan(fuzz=declaration)])
    assert not is_covered_by(failed, [make_plan()])
    assert is_covered_by(make_plan(fuzz=declaration, nemesis=["kill"]), [make_plan()])


def test_summary_names_the_faults_that_are_not_declared_as_tolerated() -> None:
    assert "lose-unsynced" in " ".join(describe_untested_faults([make_plan()]))
    declared = make_plan(fuzz={"tolerated_faults": ["kill", "lose-unsynced"]})
    text = " ".join(describe_untested_faults([declared]))
    assert "lose-unsynced" not in text
    assert "never syncs" not in text
    assert "torn-write" in text


@pytest.mark.parametrize(
    ("fault", "options", "is_mentioned"),
    [
        ("lose-unsynced", {}, True),
        ("lose-unsynced", {"strict_directories": True}, False),
        ("kill", {}, False),
    ],
)
def test_summary_says_if_power_failures_spare_directories(
    fault: str, options: dict[str, bool], is_mentioned: bool
) -> None:
    plan = make_plan(fuzz={"tolerated_faults": [fault]}, driver_options=options)
    assert ("strict_directories" in " ".join(describe_untested_faults([plan]))) == is_mentioned


def test_guarantee_with_one_run_is_reported_only_if_it_has_spellings() -> None:
    plans = [
        load_plan({"name": name, "system": name, "workload": "register", "driver": "live"})
        for name in ("etcd", "raft")
    ]
    [line] = describe_single_runs(plans)
    assert line.startswith("not tested: half of the spellings and tasks with etcd. ")


def test_same_state_gets_drawn_episodes() -> None:
    plans, _ = load_system("redis", "workload=same-state")
    assert all(generate_plan(plans, seed).has_episodes for seed in range(len(plans)))
