"""Tests for the arrival times of messages on simulated links."""

from __future__ import annotations

from hypothesis import given, strategies as st

from weaklink.harness.base.durations import MS
from weaklink.harness.base.rng import random_stream
from weaklink.harness.drivers.sim.state import SimClient, SimLink, SimNetwork, SimNode
from weaklink.nemesis.actions import CLIENTS, DropLinks, ShapeLinks


def make_network(seed: int = 1) -> SimNetwork:
    return SimNetwork(random_stream(seed, "network"), 1 * MS, 1 * MS)


def connect_nodes(net: SimNetwork) -> SimLink:
    return net.connect(SimNode("n1", 1), SimNode("n2", 2))


@given(st.integers(), st.lists(st.integers(0, 3 * MS), max_size=30), st.booleans())
def test_messages_arrive_in_order_without_reordering(
    seed: int, gaps: list[int], duplicate: bool
) -> None:
    net = make_network(seed)
    link = connect_nodes(net)
    net.add(
        ShapeLinks(
            "a", (("n1", "n2"),), delay=5 * MS, jitter=5 * MS, duplicate=0.5 * duplicate, loss=0.1
        )
    )
    now = 0
    all_arrivals = []
    for gap in gaps:
        now += gap
        arrivals = net.arrival_times(link, now)
        assert all(arrival >= now + 1 * MS for arrival in arrivals)
        all_arrivals += arrivals
    assert all_arrivals == sorted(all_arrivals)


def test_duplicate_delay_delays_only_the_duplicate() -> None:
    net = make_network()
    link = connect_nodes(net)
    net.add(ShapeLinks("a", (("n1", "n2"),), duplicate=1.0, late=3000 * MS))
    gaps = []
    for now in range(0, 100 * MS, MS):
        original, duplicate = net.arrival_times(link, now)
        assert original <= now + 2 * MS  # The original is not delayed.
        gaps.append(duplicate - original)
    assert 0 <= min(gaps) < 300 * MS and 2700 * MS < max(gaps) < 3000 * MS


def test_client_connections_share_faults_but_not_ordering() -> None:
    net = make_network()
    node = SimNode("n1", 1)
    first, second = (net.connect(SimClient(f"c{i}", 2 + i), node) for i in range(2))
    assert first.rules is second.rules and first is not second
    net.add(DropLinks("a", ((CLIENTS, "n1"),)))
    assert net.arrival_times(first, 0) == net.arrival_times(second, 0) == []
    assert net.heal("a") == {"dropped": 2}


def test_drop_is_counted_for_each_overlapping_partition() -> None:
    net = make_network()
    link = connect_nodes(net)
    net.add(DropLinks("a", (("n1", "n2"),)))
    net.add(DropLinks("b", (("n1", "n2"), ("n2", "n1"))))
    net.arrival_times(link, 0)
    assert (net.heal("a"), link.rules.is_healthy) == ({"dropped": 1}, False)
    assert (net.heal("b"), link.rules.is_healthy) == ({"dropped": 1}, True)


def test_fault_applies_once_to_a_link_listed_twice() -> None:
    net = make_network()
    link = connect_nodes(net)
    net.add(ShapeLinks("a", (("n1", "n2"), ("n1", "n2")), duplicate=1.0))
    assert len(net.arrival_times(link, 0)) == 2
