"""Tests of resolving fault targets to nodes."""

from __future__ import annotations

from random import Random

import pytest

from tests.support.fakes.nemesis_cluster import (
    FakeFaultCluster,
    make_fault_package,
    run_fault_packages,
)
from tests.support.options import option_errors
from weaklink.harness.base.errors import PlanError
from weaklink.harness.build.build import load_plan
from weaklink.nemesis.actions import ClusterView, Role
from weaklink.nemesis.runtime.target_resolution import explain_no_match, resolve_nodes
from weaklink.nemesis.schedule.injections import cycle_targets
from weaklink.nemesis.targets import decode_target, dump_targets, parse_name, parse_targets

CHAIN_ROLES = {
    "n1": Role("head", 4),
    "n2": Role("middle", 4),
    "n3": Role("tail", 4),
    "m1": Role("manager", 4),
}


def select(written, view, rng, eligible=None):
    names = decode_target({"targets": written}).names
    return resolve_nodes(names, view, rng, eligible.__contains__ if eligible else None)


def list_alternatives(written):
    return [target.encode() for target in parse_targets({"targets": written})]


def resolve_target(selector, nodes=5, roles=None, managers=0, seed=1, eligible=None):
    view = FakeFaultCluster(nodes, managers, roles).view()
    return select(selector, view, Random(seed), eligible)


@pytest.mark.parametrize(
    ("selector", "sizes"),
    [
        ("one", {1: 1, 2: 1, 3: 1, 5: 1}),
        ("minority", {2: 1, 3: 1, 4: 1, 5: 2, 7: 3}),
        ("majority", {1: 1, 2: 2, 3: 2, 4: 3, 5: 3}),
        ("minority-third", {3: 1, 4: 1, 5: 1, 7: 2}),
        ("all", {1: 1, 3: 3}),
    ],
)
def test_count_target_size_is_relative_to_all_replicas(selector, sizes):
    assert {n: len(resolve_target(selector, n, managers=1)) for n in sizes} == sizes


def test_count_target_never_selects_a_manager():
    for seed in range(50):
        assert "m1" not in resolve_target("minority", 3, managers=1, seed=seed)


def test_every_node_is_eventually_selected():
    assert {resolve_target("one", seed=seed)[0] for seed in range(60)} == {
        "n1",
        "n2",
        "n3",
        "n4",
        "n5",
    }


def test_count_target_selects_only_eligible_nodes():
    for seed in range(20):
        assert set(resolve_target("minority", 5, seed=seed, eligible=["n2", "n4"])) == {"n2", "n4"}
        assert not resolve_target("majority", 5, seed=seed, eligible=["n2", "n4"])


@pytest.mark.parametrize("role", ["head", "middle", "tail", "manager"])
def test_role_target_selects_node_with_that_role(role):
    (node,) = resolve_target(role, 3, CHAIN_ROLES, managers=1)
    assert CHAIN_ROLES[node].name == role


def test_leader_target_selects_highest_epoch():
    roles = {"n1": Role("leader", 3), "n2": Role("leader", 5), "n3": Role("follower", 5)}
    assert resolve_target("leader", 3, roles) == ("n2",)
    assert resolve_target("follower", 3, roles, seed=3) in {("n1",), ("n3",)}
    assert resolve_target("primaries", 3, roles) == ("n1", "n2")


def test_vacant_role_selects_no_node():
    assert resolve_target("leader") == resolve_target("head") == resolve_target("primaries") == ()


def test_role_of_down_node_is_ignored():
    cluster = FakeFaultCluster(3, roles=CHAIN_ROLES)
    cluster.up.discard("n1")
    assert select("head", cluster.view(), Random(1)) == ()


def test_node_list_is_one_target_and_selector_list_is_alternatives():
    assert list_alternatives(["n3", "n1"]) == [["n3", "n1"]]
    assert list_alternatives(["one", "n3", ["n1", "n2"]]) == ["one", "n3", ["n1", "n2"]]
    assert resolve_target(["n3", "n1"]) == ("n1", "n3")


def test_all_alternatives_are_used_before_any_repeats():
    selectors = ["one", "majority", "leader", "bridge"]
    draws = cycle_targets(parse_targets({"targets": selectors}), Random(3))
    for _ in range(5):
        assert sorted(next(draws).encode() for _ in selectors) == sorted(selectors)


@pytest.mark.parametrize(
    ("targets", "path", "code"),
    [
        ("leadr", "targets", "unknown-name"),
        ("n01", "targets", "unknown-name"),
        (["one", "majorty"], "targets.1", "unknown-name"),
        ([], "targets", "invalid-value"),
        ([["n1", "x"]], "targets.0.1", "unknown-name"),
        (["n1", "n1"], "targets", "invalid-value"),
        (7, "targets", "wrong-type"),
        ({"n1": ["n2"]}, "targets.n1", "invalid-value"),
    ],
)
def test_invalid_target_is_rejected(targets, path, code):
    assert option_errors(make_fault_package, "kill", targets=targets) == [(path, code)]


@pytest.mark.parametrize(
    ("grudge", "path", "code"),
    [
        ({"n1": "n2"}, "targets.n1", "wrong-type"),
        ({"n1": ["n1"]}, "targets.n1", "invalid-value"),
        ({"leader": ["n1"]}, "targets", "unknown-name"),
        ({"n1": ["x"]}, "targets.n1", "unknown-name"),
    ],
)
def test_invalid_grudge_is_rejected(grudge, path, code):
    assert option_errors(make_fault_package, "partition", targets=grudge) == [(path, code)]


def test_role_in_several_groups_selects_among_newest_of_each() -> None:
    roles = {
        "n1": Role("head", 4, 0),
        "n2": Role("head", 7, 0),
        "n3": Role("head", 2, 1),
        "n4": Role("tail", 7, 0),
    }
    view = FakeFaultCluster(4, roles=roles).view()
    assert view.nodes_with_role("head") == ("n2", "n3")
    selected = {select("head", view, Random(seed)) for seed in range(20)}
    assert selected == {("n2",), ("n3",)}


def test_target_within_a_service_is_counted_among_its_nodes():
    nodes = {"api": ("api1", "api2"), "db": ("db1", "db2", "db3")}
    all_nodes = frozenset(node for service_nodes in nodes.values() for node in service_nodes)
    roles = {"db2": Role("leader", 3)}
    view = ClusterView(nodes["api"], nodes["db"], all_nodes, frozenset(), roles, services=nodes)
    assert len(select("db.majority", view, Random(1))) == 2
    service_view = view.for_service("db")
    assert len(select("majority", service_view, Random(1))) == 2
    assert select("all", service_view, Random(1)) == nodes["db"]
    assert select("leader", service_view, Random(1)) == ("db2",)
    assert set(service_view.managers) == set(nodes["api"])


def test_leader_target_is_scoped_to_its_service() -> None:
    nodes = {"api": ("api1",), "db": ("db1",)}
    roles = {"api1": Role("leader", 1), "db1": Role("leader", 7, 1)}
    view = ClusterView(
        nodes["api"], nodes["db"], frozenset(roles), frozenset(), roles, services=nodes
    )
    for name, service_nodes in nodes.items():
        assert {select("leader", view.for_service(name), Random(seed)) for seed in range(9)} == {
            service_nodes
        }


@pytest.mark.parametrize(
    ("targets", "leaders", "others"),
    [
        (["follower", "follower"], {0}, {2}),
        ([["leader", "follower"]], {1}, {1}),
        ([["one", "leader"]], {1}, {1}),
        ([["n2", "follower"]], {0}, {2}),
        (["one", "one"], {0, 1}, {1, 2}),
        (["leader", "follower"], {0, 1}, {0, 1}),
    ],
)
def test_repeated_and_nested_selectors_select_distinct_nodes(targets, leaders, others):
    make_fault_package("kill", targets=targets)
    roles = {"n1": Role("leader", 1)}
    selected = [selector for selector in list_alternatives(targets) for _ in range(20)]
    resolved = [
        resolve_target(selector, 3, roles, seed=seed) for seed, selector in enumerate(selected)
    ]
    assert {nodes.count("n1") for nodes in resolved} == leaders
    assert {len(set(nodes) - {"n1"}) for nodes in resolved} == others


def test_two_follower_targets_require_two_followers():
    two_followers = ["follower", "follower"]
    roles = {"n1": Role("leader", 1)}
    assert resolve_target(two_followers, 2, roles) == ()
    assert (
        explain_no_match(list(map(parse_name, two_followers)))
        == "there are too few nodes for follower and follower now"
    )


@pytest.mark.parametrize(
    ("fault", "targets", "pattern"),
    [
        ("kill", ["leader", "follower", "follower"], "follower appears twice"),
        ("kill", ["all", "all"], "all appears twice"),
        ("kill", ["follower"] * 3, "follower is named 3 times, but there are at most 2 such nodes"),
        ("kill", [["leader", "tail"]], "has no tail"),
        ("kill", [["leader", "folower"]], "did you mean 'follower'"),
        ("partition", [["leader", "bridge"]], "bridge cannot be combined with other targets"),
        ("partition", ["one"] * 3, "cuts no link"),
    ],
)
def test_ambiguous_or_unsatisfiable_target_lists_are_rejected(fault, targets, pattern):
    nemesis = [{"fault": fault, "targets": targets}]
    with pytest.raises(PlanError, match=pattern):
        load_plan({"system": "raft", "workload": "register", "nemesis": nemesis})


def test_role_of_a_service_never_selects_a_node_of_another():
    nodes = {"api": ("api1",), "db": ("db1",)}
    roles = {"api1": Role("leader", 1)}
    view = ClusterView(
        nodes["api"], nodes["db"], frozenset({"api1", "db1"}), frozenset(), roles, services=nodes
    )
    assert select("db.leader", view, Random(1)) == ()
    assert select("api.leader", view, Random(1)) == ("api1",)


@pytest.mark.parametrize(
    "options",
    [
        {"targets": {"one_of": ["db.leader", {"together": ["n1", "nodes(a)"]}, "bridge"]}},
        {"targets": {"n1": ["n2", "clients"], "n2": []}},
        {"groups": [["leader", "one"], ["others"]]},
        {"links": [["db-1", "clients"], ["head", "tail"]]},
    ],
)
def test_target_survives_a_plan_and_a_history(options):
    targets = parse_targets(options)
    assert dump_targets(targets) == options
    assert tuple(decode_target({"targets": target.encode()}) for target in targets) == targets


@pytest.mark.parametrize(
    ("keys", "reason"),
    [
        ({"links": [["leader", "n1"]]}, "both ends of leader - n1 are the same node now"),
        ({"links": [["n1", "n2"], ["tail", "n1"]]}, "no node has the role tail"),
        ({"groups": ["leader", "n1"]}, "there are too few nodes for its groups now"),
    ],
)
def test_network_fault_without_links_is_skipped_with_its_reason(keys, reason):
    cluster = FakeFaultCluster(3, roles={"n1": Role("leader", 1)})
    (_, report), *_ = run_fault_packages(
        cluster, [make_fault_package("partition", at="1s", **keys)]
    )
    assert (report.reason, cluster.actions) == (reason, [])
