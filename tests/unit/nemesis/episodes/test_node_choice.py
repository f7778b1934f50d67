"""Traffic and outages stand in for roles."""

from __future__ import annotations

import pytest

from weaklink.nemesis.episodes.node_choice import NodeChoice
from weaklink.nemesis.targets import RANKS, parse_name

NAMES = list(map(parse_name, RANKS))
NODES = [f"n{number}" for number in range(1, 10)]


def test_leader_of_a_large_cluster_is_visited_first_and_followers_take_turns() -> None:
    choice = NodeChoice()
    traffic = dict.fromkeys(NODES, 100) | {"n7": 800}
    visits = [
        [choice.choose(episode, rank, NODES, traffic) for rank in NAMES] for episode in ("a", "b")
    ]
    assert visits == [["n7", "n1", "n2"], ["n7", "n3", "n4"]]


@pytest.mark.parametrize("traffic", [{}, {"n1": 100, "n2": 90, "n3": 95}])
def test_three_nodes_that_look_alike_all_get_a_visit(traffic: dict[str, int]) -> None:
    choice = NodeChoice()
    assert {choice.choose("a", rank, NODES[:3], traffic) for rank in NAMES} == {"n1", "n2", "n3"}
    on_fresh_clusters = {NodeChoice().choose("a", rank, NODES[:3], traffic) for rank in NAMES}
    assert on_fresh_clusters == {"n1", "n2", "n3"}


@pytest.mark.parametrize(
    ("outages", "visit_count"),
    [
        ([], 3),
        ([False, False], 3),
        ([False, False, False], 1),
        ([True, False, False], 2),
        ([False, True, False], 3),
        ([False, False, True], 3),
    ],
)
def test_visits_are_saved_only_once_outages_have_shown_that_nodes_are_alike(
    outages: list[bool], visit_count: int
) -> None:
    choice = NodeChoice()
    for rank, caused_outage in zip(NAMES, outages, strict=False):
        choice.record_loss(rank, caused_outage=caused_outage)
    assert sum(not choice.is_redundant(rank) for rank in NAMES) == visit_count
