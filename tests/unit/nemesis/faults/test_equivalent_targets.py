"""A symbolic target has the effect of the nodes that it names, with any other options."""

from __future__ import annotations

from dataclasses import dataclass
from itertools import combinations
from random import Random
from typing import Any

import pytest
from hypothesis import given, settings, strategies as st
from msgspec.structs import replace

from tests.support.fakes.nemesis_cluster import (
    FakeFaultCluster,
    make_fault_package,
    run_fault_packages,
)
from weaklink.nemesis.actions import ClusterView, Role

SCHEDULE = {"at": "1s", "duration": "1s"}
LINK_FAULTS = st.sampled_from(["partition", "slow", "reset"])
DIRECTIONS = st.sampled_from(["both", "inbound", "outbound"])
LINK_OPTIONS = st.fixed_dictionaries(
    {"fault": LINK_FAULTS}, optional={"direction": DIRECTIONS, "clients": st.booleans()}
)
NODE_OPTIONS = st.sampled_from(
    [
        {"fault": "kill"},
        {"fault": "kill", "wipe": True},
        {"fault": "restore"},
        {"fault": "pause"},
        {"fault": "restart"},
        {"fault": "upgrade"},
        {"fault": "bump-clock"},
        {"fault": "lose-unsynced"},
        {"fault": "slow-disk"},
        {"fault": "maintenance"},
        {"fault": "corrupt-file", "allow_outage": True},
    ]
)


class RepeatingRandom(Random):
    """Repeats one number, so that choosing nodes does not change a fault's other choices."""

    def __init__(self, seed: int) -> None:
        self._number = Random(seed).random()

    def random(self) -> float:
        return self._number

    def __copy__(self) -> RepeatingRandom:
        return self


@dataclass
class Layout:
    """A healthy cluster. With `has_services`, its replicas are `db`, and its managers `api`."""

    size: int
    leader: str
    managers: int
    has_services: bool
    seed: int

    @property
    def nodes(self) -> list[str]:
        return [f"n{number + 1}" for number in range(self.size)]

    def qualify(self, word: str) -> str:
        return f"db.{word}" if self.has_services else word

    def list_meanings(self, word: str) -> list[list[str]]:
        """Return each set of nodes that the reference allows `word` to select."""
        if word in ("leader", "primaries"):
            return [[self.leader]]
        if word == "follower":
            return [[node] for node in self.nodes if node != self.leader]
        sizes = {"majority": self.size // 2 + 1, "minority": (self.size - 1) // 2, "all": self.size}
        return list(map(list, combinations(self.nodes, sizes.get(word, 1))))


class LayoutCluster(FakeFaultCluster):
    def __init__(self, layout: Layout) -> None:
        super().__init__(layout.size, layout.managers, {layout.leader: Role("leader", 1)})
        self.rng = RepeatingRandom(layout.seed)
        self._has_services = layout.has_services

    def view(self) -> ClusterView:
        if not self._has_services:
            return super().view()
        services = {"api": self.managers, "db": self.nodes}
        return replace(super().view(), services=services).for_service("api")


@st.composite
def layouts(draw: st.DrawFn, *, may_have_services: bool = True) -> Layout:
    size = draw(st.integers(3, 5))
    managers = draw(st.integers(0, 2))
    has_services = may_have_services and managers > 0 and draw(st.booleans())
    leader = f"n{draw(st.integers(1, size))}"
    return Layout(size, leader, managers, has_services, draw(st.integers(0, 9)))


WORDS = st.sampled_from(
    [
        "majority",
        "minority",
        "leader",
        "follower",
        "one",
        "all",
        "minority-third",
        "primaries",
        "quorum-safe",
    ]
)


def list_effects(layout: Layout, options: dict[str, Any], **selection: Any) -> list[Any]:
    """Return the actions of a fault, and of a second one that targets the nodes of the first."""
    cluster = LayoutCluster(layout)
    first = make_fault_package(name="first", label="first", **SCHEDULE, **options, **selection)
    second = make_fault_package("fill-disk", follows="first.end", targets="nodes(first)")
    run_fault_packages(cluster, [first, second])
    return [
        replace(action, links=sorted(action.links)) if hasattr(action, "links") else action
        for action in cluster.actions
    ]


def assert_effect_of_named_nodes(layout: Layout, word: str, options: dict[str, Any]) -> None:
    effects = list_effects(layout, options, targets=layout.qualify(word))
    assert effects or word == "all"  # A partition may have no other side.
    assert any(
        effects == list_effects(layout, options, targets=nodes)
        for nodes in layout.list_meanings(word)
    )


@pytest.mark.slow
@settings(max_examples=100)
@given(layouts(), WORDS, LINK_OPTIONS)
def test_network_fault_has_the_effect_of_the_named_nodes(
    layout: Layout, word: str, options: dict[str, Any]
) -> None:
    assert_effect_of_named_nodes(layout, word, options)


@pytest.mark.slow
@settings(max_examples=100)
@given(layouts(), WORDS, NODE_OPTIONS)
def test_node_fault_has_the_effect_of_the_named_nodes(
    layout: Layout, word: str, options: dict[str, Any]
) -> None:
    assert_effect_of_named_nodes(layout, word, options)


@pytest.mark.slow
@given(layouts(), LINK_OPTIONS | NODE_OPTIONS)
def test_role_beside_a_node_has_the_effect_of_both(layout: Layout, options: dict[str, Any]) -> None:
    effects = list_effects(layout, options, targets={"together": ["n1", layout.qualify("leader")]})
    assert effects == list_effects(layout, options, targets=sorted({"n1", layout.leader}))


@pytest.mark.slow
@given(
    layouts(),
    WORDS.filter(lambda word: word not in ("all", "quorum-safe")),
    LINK_FAULTS,
    DIRECTIONS,
)
def test_group_has_the_effect_of_the_named_nodes(
    layout: Layout, word: str, fault: str, direction: str
) -> None:
    options = {"fault": fault, "direction": direction}
    effects = list_effects(layout, options, groups=[layout.qualify(word), layout.qualify("others")])
    everyone = set(layout.nodes) if layout.has_services else LayoutCluster(layout).up
    splits = [[nodes, sorted(everyone - set(nodes))] for nodes in layout.list_meanings(word)]
    assert any(effects == list_effects(layout, options, groups=groups) for groups in splits)


PAIRS = st.lists(
    st.sampled_from(["leader", "n1", "n2", "n3", "clients"]), min_size=2, max_size=2, unique=True
)


@given(
    layouts(may_have_services=False),
    st.lists(PAIRS, min_size=1, max_size=3),
    LINK_FAULTS,
    DIRECTIONS,
)
def test_role_in_links_has_the_effect_of_its_holder(
    layout: Layout, pairs: list[list[str]], fault: str, direction: str
) -> None:
    options = {"fault": fault, "direction": direction}
    named = [[layout.leader if end == "leader" else end for end in pair] for pair in pairs]
    links = [[near, far] for near, far in named if near != far]
    expected = list_effects(layout, options, links=links) if links else []
    assert list_effects(layout, options, links=pairs) == expected
