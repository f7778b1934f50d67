"""The liveness rule demands only what a running cluster delivers."""

from __future__ import annotations

from itertools import permutations
from random import Random

import pytest

from tests.support.builders.raft_network import RaftTestCluster
from tests.support.seeds import Seeds
from weaklink.harness.base.durations import MS, SECOND
from weaklink.harness.interfaces.liveness import ClusterHealth
from weaklink.systems.raft.kv_message import KvWrite
from weaklink.systems.raft.kv_state_machine import Put


def find_core(net: RaftTestCluster) -> list[str]:
    health = ClusterHealth(net.up, cut_links=frozenset(net.cut_links))
    return list(net.system.liveness().find_core(health))


@pytest.mark.parametrize(
    ("cut_links", "core"),
    [
        (set(), ["n1", "n2", "n3"]),
        ({("n1", "n2")}, ["n3"]),
        ({("n2", "n1"), ("n3", "n1")}, ["n2", "n3"]),
        ({("n1", "n2"), ("n2", "n3"), ("n3", "n1")}, []),
    ],
)
def test_core_is_connected_to_every_possible_leader(
    cut_links: set[tuple[str, str]], core: list[str]
) -> None:
    net = RaftTestCluster()
    net.elect()
    net.cut_links = cut_links
    assert find_core(net) == core


@pytest.mark.slow
def test_every_node_of_the_core_serves_a_write_under_random_faults(seeds: Seeds) -> None:
    for seed in seeds(15):
        rng = Random(seed)
        net = RaftTestCluster(seed, nodes=rng.choice((3, 4, 5)))
        net.elect()
        nodes = net.system.nodes
        if rng.random() < 0.3:
            net.administer("remove-node", rng.choice(nodes))
        net.restart(rng.choice(nodes), wiped=rng.random() < 0.3)
        net.cut_links = {link for link in permutations(nodes, 2) if rng.random() < 0.15}
        core = find_core(net)
        net.run(net.system.liveness().time_limit)
        net.client_replies.clear()
        for seq, node in enumerate(core):
            net.send(node, KvWrite("c1", seq, Put("x", seq)))
        net.run(100 * MS)
        assert sorted(node for node, _, _ in net.client_replies) == core


def test_stragglers_are_the_members_that_are_not_back() -> None:
    net = RaftTestCluster(nodes=6, spares=1)
    rule = net.system.liveness()
    net.elect("n1")
    net.administer("remove-node", "n5")
    net.isolated = {"n4"}
    net.write()
    net.run(10 * MS)
    net.restart("n3", wiped=True)
    assert sorted(rule.find_stragglers(net.up, ())) == ["n3", "n4", "n5"]
    net.isolated = set()
    net.run(SECOND)
    assert not rule.find_stragglers(net.up, {"n5"})
