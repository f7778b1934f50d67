"""Tests that each partition shape cuts exactly the intended links."""

from __future__ import annotations

from collections.abc import Mapping

import pytest
from hypothesis import given, strategies as st

from tests.support.fakes.nemesis_cluster import FakeFaultCluster, make_fault_package
from weaklink.nemesis.actions import CLIENTS, DropLinks, Role

ROLES = {"n1": Role("leader", 3), "n2": Role("follower", 3), "n3": Role("follower", 3)}


def start_partition(
    targets, nodes=5, managers=0, seed=1, roles: Mapping[str, Role] = ROLES, clients=False
) -> tuple[FakeFaultCluster, set, str]:
    """Start a partition, and return the cluster, the cut links and the partition's description."""
    cluster = FakeFaultCluster(nodes, managers, roles, seed)
    nemesis = make_fault_package("partition", clients=clients).nemesis
    report = cluster.inject_fault(nemesis, "start-partition", targets)
    links = {
        link for action in cluster.actions if isinstance(action, DropLinks) for link in action.links
    }
    return cluster, links, report.description


def visible_nodes(cluster: FakeFaultCluster, links: set, node: str) -> set[str]:
    """Return the nodes from which `node` receives messages, including itself."""
    return {n for n in cluster.nodes if n == node or (n, node) not in links}


def connected_components(cluster: FakeFaultCluster, links: set) -> list[set[str]]:
    """Return the fully connected groups, smallest first, and assert that they are disjoint."""
    groups: list[set[str]] = []
    for node in (*cluster.nodes, *cluster.managers):
        visible = {
            n
            for n in (*cluster.nodes, *cluster.managers)
            if n == node or ((n, node) not in links and (node, n) not in links)
        }
        if visible not in groups:
            groups.append(visible)
    assert sum(map(len, groups)) == len(cluster.nodes) + len(cluster.managers)
    return sorted(groups, key=lambda group: (len(group), sorted(group)))


sizes = st.integers(2, 9)
seeds = st.integers(0, 10_000)


@given(sizes, seeds)
def test_one_isolates_one(n, seed):
    cluster, links, _ = start_partition("one", n, seed=seed)
    assert len(connected_components(cluster, links)) == 2
    assert {1, n - 1} == {len(side) for side in connected_components(cluster, links)}


def test_majority_of_two_nodes_has_no_other_side():
    assert not start_partition("majority", 2)[1]
    assert start_partition("minority", 2)[1]


@given(sizes.filter(lambda size: size > 2), seeds, st.sampled_from(["majority", "minority"]))
def test_majority_and_minority_are_separated(n, seed, target):
    cluster, links, _ = start_partition(target, n, seed=seed)
    small, large = connected_components(cluster, links)
    assert len(small) == max(1, (n - 1) // 2) and len(large) == n - len(small)


@given(st.integers(4, 12), seeds)
def test_minority_third_isolates_at_most_a_third(n, seed):
    cluster, links, _ = start_partition("minority-third", n, seed=seed)
    assert len(connected_components(cluster, links)[0]) == (n - 1) // 3


@given(st.integers(3, 9), seeds)
def test_majorities_ring_gives_each_node_a_distinct_majority(n, seed):
    cluster, links, _ = start_partition("majorities-ring", n, seed=seed)
    views = [visible_nodes(cluster, links, node) for node in cluster.nodes]
    assert all(len(visible) == n // 2 + 1 for visible in views)
    assert len({frozenset(visible) for visible in views}) == n


@given(st.integers(3, 9), seeds)
def test_bridge_is_the_only_node_connected_to_both_halves(n, seed):
    cluster, links, _ = start_partition("bridge", n, seed=seed)
    bridges = [
        node for node in cluster.nodes if visible_nodes(cluster, links, node) == set(cluster.nodes)
    ]
    (bridge,) = bridges
    halves = {
        frozenset(visible_nodes(cluster, links, node) - {bridge})
        for node in cluster.nodes
        if node != bridge
    }
    assert len(halves) == 2 and not frozenset.intersection(*halves)
    assert {len(half) for half in halves} == {(n - 1) // 2, n // 2}


@given(sizes, seeds)
def test_one_way_cuts_one_direction_of_one_node(n, seed):
    cluster, links, _ = start_partition("one-way", n, managers=1, seed=seed)
    all_nodes = {*cluster.nodes, *cluster.managers}
    sources = {a for a, _ in links}
    destinations = {b for _, b in links}
    (node,) = min(sources, destinations, key=len)
    assert node in cluster.nodes
    assert max(sources, destinations, key=len) == all_nodes - {node}


def test_one_way_covers_every_node_and_direction():
    """Each of three nodes can lose either its inbound or its outbound links."""
    assert len({start_partition("one-way", 3, seed=seed)[2] for seed in range(60)}) == 6


def test_role_is_isolated_from_other_nodes_and_managers():
    cluster, links, shape = start_partition("leader", 3, managers=1)
    assert connected_components(cluster, links) == [{"n1"}, {"m1", "n2", "n3"}]
    assert shape == "[n1] | [n2 n3 m1]"


def test_listed_nodes_form_one_side():
    cluster, links, shape = start_partition(["n2", "n3"], 5)
    assert connected_components(cluster, links) == [{"n2", "n3"}, {"n1", "n4", "n5"}]
    assert shape == "[n2 n3] | [n1 n4 n5]"


def test_manager_is_isolated_by_role():
    cluster, links, _ = start_partition("manager", 3, managers=1, roles={"m1": Role("manager", 1)})
    assert connected_components(cluster, links) == [{"m1"}, {"n1", "n2", "n3"}]


def test_primaries_are_cut_from_all_others_and_from_one_another():
    roles = {"n1": Role("leader", 1), "n2": Role("leader", 2), "n3": Role("follower", 2)}
    cluster, links, _ = start_partition("primaries", 4, roles=roles)
    assert connected_components(cluster, links) == [{"n1"}, {"n2"}, {"n3", "n4"}]


def test_explicit_grudge_is_applied_exactly():
    _, links, shape = start_partition({"n1": ["n2"], "n3": ["n1", "n2"]}, 3)
    assert links == {("n2", "n1"), ("n1", "n3"), ("n2", "n3")}
    assert shape == "n1 drops messages from n2, n3 drops messages from n1 n2"


def test_completion_lists_blocked_nodes_unless_there_are_two_sides():
    one_way, two_sides = (
        FakeFaultCluster(3, 0, ROLES, 1)
        .inject_fault(make_fault_package("partition").nemesis, "start-partition", targets)
        .blocked
        for targets in ({"n1": ["n2"], "n3": ["n1", "n2"]}, ["n1"])
    )
    assert (one_way, two_sides) == ({"n1": ("n2",), "n3": ("n1", "n2")}, {})


def test_clients_keep_their_links_by_default():
    assert not any(CLIENTS in link for link in start_partition("one", 3)[1])
    _, links, shape = start_partition(["n2"], 3, clients=True)
    assert {link for link in links if CLIENTS in link} == {("n2", CLIENTS), (CLIENTS, "n2")}
    assert shape == "[n2] | [n1 n3], clients too"


@pytest.mark.parametrize(
    ("targets", "nodes", "reason"),
    [
        ("leader", 3, "no node has the role leader"),
        ("majorities-ring", 2, "2 nodes are too few"),
        ("bridge", 2, "2 nodes are too few"),
        ("one", 1, "1 node is too few"),
        (["n9"], 3, "there is no node n9"),
    ],
)
def test_impossible_partition_is_skipped_with_reason(targets, nodes, reason):
    cluster = FakeFaultCluster(nodes)
    report = cluster.inject_fault(
        make_fault_package("partition").nemesis, "start-partition", targets
    )
    assert (report.state, report.targets, report.description) == ("skipped", (), "")
    assert reason in report.reason
    assert not cluster.link_faults


def test_partition_heals_once_and_reports_evidence():
    cluster = FakeFaultCluster(3)
    fault = make_fault_package("partition").nemesis
    assert cluster.inject_fault(fault, "start-partition", "one").state == "installed"
    healed = cluster.inject_fault(fault, "stop-partition")
    assert (healed.state, healed.evidence) == ("healed", {"dropped": 3}) and healed.targets
    assert cluster.inject_fault(fault, "stop-partition").state == "skipped"
    assert cluster.is_healed


def test_second_start_is_skipped_while_partition_is_active():
    cluster = FakeFaultCluster(3)
    fault = make_fault_package("partition").nemesis
    cluster.inject_fault(fault, "start-partition", "one")
    second = cluster.inject_fault(fault, "start-partition", "one")
    assert (second.state, second.reason) == (
        "skipped",
        "the previous partition fault is still active",
    )
