"""Network faults and triggers select the links that an independent oracle selects."""

from __future__ import annotations

from itertools import permutations
from random import Random
from typing import Any

import pytest

from tests.support.fakes.nemesis_cluster import (
    FakeFaultCluster,
    make_fault_package,
    run_fault_packages,
)
from tests.support.options import option_errors
from tests.support.oracles.link_selection import generate_selection, list_affected_links
from tests.support.seeds import Seeds
from weaklink.harness.base.options import convert_options
from weaklink.harness.history.op import Op
from weaklink.nemesis.actions import CLIENTS, Role
from weaklink.nemesis.runtime.actions import RoleTracker
from weaklink.nemesis.runtime.triggers import ScheduleOptions
from weaklink.nemesis.schedule.trigger_selection import build_triggers
from weaklink.nemesis.targets import PARTITION_SHAPES, dump_targets
from weaklink.nemesis.validation.targets import TargetScope

ROLES = {"n2": Role("head", 1), "n3": Role("tail", 1)}
NODE_OF = {"n1": "n1", "head": "n2", "tail": "n3", "n4": "n4", "m1": "m1"}


def inject(fault: str, **keys: Any) -> list[tuple[str, str]]:
    cluster = FakeFaultCluster(4, 1, ROLES)
    run_fault_packages(cluster, [make_fault_package(fault, at="1s", duration="1s", **keys)])
    assert cluster.is_healed
    return sorted(cluster.actions[0].links)


def list_matches(trigger: dict[str, Any], cluster: FakeFaultCluster) -> set[tuple[str, str]]:
    """Return each `(node, peer)` whose message fires `trigger`."""
    (selective,) = make_fault_package("kill", trigger=trigger, duration="1s").trigger_filters
    pairs = permutations([*cluster.nodes, *cluster.managers, CLIENTS], 2)
    return {pair for pair in pairs if selective.matches(*pair, cluster.view())}


@pytest.mark.parametrize("fault", ["partition", "slow", "reset"])
def test_fault_affects_the_links_of_the_oracle(fault: str, seeds: Seeds) -> None:
    for seed in seeds(80):
        keys = generate_selection(list(NODE_OF), Random(seed))
        assert inject(fault, **keys) == sorted(list_affected_links(fault, keys, NODE_OF)), keys


@pytest.mark.parametrize(("verb", "direction"), [("sends", "outbound"), ("receives", "inbound")])
def test_trigger_fires_on_the_links_of_the_oracle(verb: str, direction: str, seeds: Seeds) -> None:
    for seed in seeds(50):
        keys = generate_selection(list(NODE_OF), Random(seed))
        implied = {}
        if "targets" in keys:
            keys.pop("direction", None)
            implied["direction"] = direction
        links = list_matches({verb: "Ack", **keys}, FakeFaultCluster(4, 1, ROLES))
        if verb == "receives":
            links = {(peer, node) for node, peer in links}
        assert links == list_affected_links("slow", keys | implied, NODE_OF), keys


@pytest.mark.parametrize("shape", [*PARTITION_SHAPES, {"n1": ["n2", CLIENTS]}])
def test_shape_has_the_same_links_in_every_fault(shape: Any) -> None:
    cut = inject("partition", targets=shape)
    assert inject("slow", targets=shape) == inject("reset", targets=shape) == cut


@pytest.mark.parametrize(
    "keys", [{"links": [["follower", "leader"]]}, {"groups": ["follower", "leader"]}]
)
def test_role_in_a_trigger_stands_for_all_its_current_holders(keys: dict[str, Any]) -> None:
    trigger = {"sends": "Ack", "direction": "outbound", **keys}
    cluster = FakeFaultCluster(3)
    assert not list_matches(trigger, cluster)
    cluster.roles["n2"] = Role("leader", 1)
    assert list_matches(trigger, cluster) == {("n1", "n2"), ("n3", "n2")}


def test_change_of_role_fires_only_at_the_selected_node() -> None:
    fault = make_fault_package("kill", trigger={"reports": "leader", "targets": "n2"}, duration=1)
    events: list[Op] = []
    roles = RoleTracker(fault.trigger_filters, FakeFaultCluster(3).view)
    roles.start_reporting(events.append)
    roles.set_role("n1", Role("leader", 1))
    roles.set_role("n2", Role("leader", 2))
    assert [event.node for event in events if event.f == "state"] == ["n2"]


def test_trigger_may_name_a_service() -> None:
    schedule = convert_options(
        ScheduleOptions, {"trigger": ["leader", {"logs": "db", "targets": "db"}]}
    )
    _, (trigger,) = build_triggers(schedule, "kill", TargetScope({"db": ["db1"]}))
    assert trigger.event == "logs db"
    assert dump_targets(trigger.targets) == {"targets": "db.all"}


@pytest.mark.parametrize(
    ("keys", "path"),
    [
        ({"groups": ["n1", "n2"], "clients": True}, "clients"),
        ({"groups": [CLIENTS, "n2"], "clients": False}, "clients"),
        ({"groups": [["n1", CLIENTS], ["n2", CLIENTS]]}, "groups"),
        ({"groups": ["n1", "n2"], "links": [["n1", "n2"]]}, "groups"),
        ({"targets": "bridge", "direction": "inbound"}, "direction"),
        ({"trigger": {"targets": "n1"}}, "trigger"),
        ({"trigger": {"sends": "Ack", "targets": "tial"}}, "trigger.targets"),
        ({"trigger": {"sends": "Ack", "targets": {"n1": ["n2"]}}}, "trigger.targets"),
        ({"trigger": ["head", {"sends": "Ack", "targets": "one"}]}, "trigger.1.targets"),
        ({"trigger": {"sends": "Ack", "direction": "inbound"}}, "trigger.direction"),
        ({"trigger": {"logs": "x", "links": [["n1", "n2"]]}}, "trigger.links"),
    ],
)
def test_invalid_selection_gets_one_located_error(keys: dict[str, Any], path: str) -> None:
    assert [found for found, _ in option_errors(make_fault_package, "slow", **keys)] == [path]
