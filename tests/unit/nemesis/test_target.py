"""Targets: whom a word names, now."""

from __future__ import annotations

from random import Random

import pytest

from tests.support.fakes.fault_cluster import World, package
from tests.support.options import option_errors
from weaklink.harness.base.errors import PlanError
from weaklink.harness.contracts.nemesis import Role, View
from weaklink.harness.runner.build import load_plan
from weaklink.nemesis import target

CHAIN = {
    "n1": Role("head", 4),
    "n2": Role("middle", 4),
    "n3": Role("tail", 4),
    "m1": Role("manager", 4),
}


def named(word, nodes=5, roles=None, managers=0, seed=1, fit=None):
    view = World(nodes, managers, roles).view()
    return target.nodes_of(word, view, Random(seed), fit)


@pytest.mark.parametrize(
    ("word", "sizes"),
    [
        ("one", {1: 1, 2: 1, 3: 1, 5: 1}),
        ("minority", {2: 1, 3: 1, 4: 1, 5: 2, 7: 3}),
        ("majority", {1: 1, 2: 2, 3: 2, 4: 3, 5: 3}),
        ("minority-third", {3: 1, 4: 1, 5: 1, 7: 2}),
        ("all", {1: 1, 3: 3}),
    ],
)
def test_counts_are_of_all_replicas(word, sizes):
    assert {n: len(named(word, n, managers=1)) for n in sizes} == sizes


def test_counts_never_name_a_manager():
    for seed in range(50):
        assert "m1" not in named("minority", 3, managers=1, seed=seed)


def test_every_node_is_drawn_sometime():
    assert {named("one", seed=seed)[0] for seed in range(60)} == {"n1", "n2", "n3", "n4", "n5"}


def test_count_is_drawn_from_the_nodes_that_are_fit():
    for seed in range(20):
        assert set(named("majority", 5, seed=seed, fit=["n2", "n4"])) == {"n2", "n4"}


@pytest.mark.parametrize("role", ["head", "middle", "tail", "manager"])
def test_role_names_who_has_it(role):
    (node,) = named(role, 3, CHAIN, managers=1)
    assert CHAIN[node].name == role


def test_leader_is_the_one_of_the_highest_epoch():
    roles = {"n1": Role("leader", 3), "n2": Role("leader", 5), "n3": Role("follower", 5)}
    assert named("leader", 3, roles) == ("n2",)
    assert named("follower", 3, roles, seed=3) in {("n1",), ("n3",)}
    assert named("primaries", 3, roles) == ("n1", "n2")


def test_role_that_nobody_has_names_nobody():
    assert named("leader") == named("head") == named("primaries") == ()


def test_role_of_a_node_that_is_down_counts_no_more():
    world = World(3, roles=CHAIN)
    world.up.discard("n1")
    assert target.nodes_of("head", world.view(), Random(1)) == ()


def test_list_of_nodes_is_one_target_and_a_list_of_words_is_drawn_from():
    assert target.alternatives(["n3", "n1"]) == [["n3", "n1"]]
    assert target.alternatives(["one", "n3", ["n1", "n2"]]) == ["one", "n3", ["n1", "n2"]]
    assert named(["n3", "n1"]) == ("n1", "n3")


def test_draws_go_through_all_alternatives_before_any_comes_again():
    words = ["one", "majority", "leader", "bridge"]
    draws = target.draws(words, Random(3))
    for _ in range(5):
        assert sorted(next(draws) for _ in words) == sorted(words)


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
        ({"n1": ["n2"]}, "targets", "wrong-type"),
    ],
)
def test_invalid_target_is_rejected(targets, path, code):
    assert option_errors(package, "kill", targets=targets) == [(path, code)]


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
    assert option_errors(package, "partition", targets=grudge) == [(path, code)]


def test_role_that_several_groups_have_is_drawn_among_the_newest_of_each() -> None:
    roles = {
        "n1": Role("head", 4, 0),
        "n2": Role("head", 7, 0),
        "n3": Role("head", 2, 1),
        "n4": Role("tail", 7, 0),
    }
    view = World(4, roles=roles).view()
    assert view.with_role("head") == ("n2", "n3")
    drawn = {target.nodes_of("head", view, Random(seed)) for seed in range(20)}
    assert drawn == {("n2",), ("n3",)}


def test_target_within_a_service_is_counted_among_its_nodes():
    nodes = {"api": ("api1", "api2"), "db": ("db1", "db2", "db3")}
    everyone = frozenset(node for some in nodes.values() for node in some)
    roles = {"db2": Role("leader", 3)}
    view = View(nodes["api"], nodes["db"], everyone, frozenset(), roles, services=nodes)
    assert target.in_service("db.majority") == ("db", "majority")
    within = view.of("db")
    assert len(target.nodes_of("majority", within, Random(1))) == 2
    assert target.nodes_of("all", within, Random(1)) == nodes["db"]
    assert target.nodes_of("leader", within, Random(1)) == ("db2",)
    assert set(within.managers) == set(nodes["api"])


def test_the_leader_of_a_service_is_its_own_where_another_has_one_too() -> None:
    nodes = {"api": ("api1",), "db": ("db1",)}
    roles = {"api1": Role("leader", 1), "db1": Role("leader", 7, 1)}
    view = View(nodes["api"], nodes["db"], frozenset(roles), frozenset(), roles, services=nodes)
    for name, own in nodes.items():
        assert {target.nodes_of("leader", view.of(name), Random(seed)) for seed in range(9)} == {
            own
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
def test_a_word_twice_and_a_list_in_a_list_mean_different_nodes(targets, leaders, others):
    assert not list(target.find_errors(targets))
    roles = {"n1": Role("leader", 1)}
    drawn = [one for one in target.alternatives(targets) for _ in range(20)]
    hits = [named(one, 3, roles, seed=seed) for seed, one in enumerate(drawn)]
    assert {hit.count("n1") for hit in hits} == leaders
    assert {len({*hit} - {"n1"}) for hit in hits} == others


def test_two_followers_are_not_one():
    two, roles = ["follower", "follower"], {"n1": Role("leader", 1)}
    assert named(two, 2, roles) == ()
    assert target.nobody(two) == "there are too few nodes for follower and follower now"


@pytest.mark.parametrize(
    ("fault", "targets", "words"),
    [
        ("kill", ["leader", "follower", "follower"], "follower is named twice"),
        ("kill", ["all", "all"], "all is named twice"),
        ("kill", ["follower"] * 3, "follower is named 3 times, for 2 such nodes"),
        ("kill", [["leader", "tail"]], "has no tail"),
        ("kill", [["leader", "folower"]], "did you mean 'follower'"),
        ("partition", [["leader", "bridge"]], "bridge cannot be hit together with others"),
        ("partition", ["one"] * 3, "cuts nothing"),
    ],
)
def test_lists_that_could_be_misread_or_never_be_hit_are_refused(fault, targets, words):
    nemesis = [{"fault": fault, "targets": targets}]
    with pytest.raises(PlanError, match=words):
        load_plan({"system": "raft", "workload": "register", "nemesis": nemesis})
