"""Tests of packet faults and the links that they affect."""

from __future__ import annotations

import pytest

from tests.support.fakes.nemesis_cluster import FakeFaultCluster, make_fault_package
from tests.support.options import option_errors
from weaklink.harness.base.durations import MS
from weaklink.harness.base.options import convert_options
from weaklink.nemesis.actions import CLIENTS, Role, ShapeLinks
from weaklink.nemesis.faults.network import PacketNemesis, PacketOptions

DELAY_SHAPE = {"delay": 50 * MS, "jitter": 10 * MS}


def make_nemesis(effects, **selector) -> PacketNemesis:
    return PacketNemesis(PacketOptions(**selector).create_resolver(), effects)


def start_packet_fault(fault: PacketNemesis, targets, cluster: FakeFaultCluster) -> ShapeLinks:
    cluster.inject_fault(fault, "start-packet", targets)
    (action,) = cluster.actions
    assert isinstance(action, ShapeLinks)
    return action


def test_delay_covers_all_links_of_target_in_both_directions():
    cluster = FakeFaultCluster(3, managers=1, roles={"n2": Role("middle", 1)})
    action = start_packet_fault(make_nemesis(DELAY_SHAPE), "middle", cluster)
    others = ["n1", "n3", "m1", CLIENTS]
    assert set(action.links) == {("n2", other) for other in others} | {
        (other, "n2") for other in others
    }
    assert (action.delay, action.jitter, action.loss) == (50 * MS, 10 * MS, 0)


@pytest.mark.parametrize(
    ("effects", "source", "expected"),
    [
        (DELAY_SHAPE, "n2", 60 * MS),
        ({"duplicate": 1}, "n2", 0),
        ({**DELAY_SHAPE, "loss": 0.1}, "n2", None),
        ({"reorder": 0.1}, "n2", None),
        ({**DELAY_SHAPE, "loss": 0.1}, CLIENTS, 0),
    ],
)
def test_report_bounds_the_delay_between_nodes_only_if_messages_arrive(effects, source, expected):
    fault = make_nemesis(effects, links=[(source, "n1")])
    assert (
        FakeFaultCluster(3).inject_fault(fault, "start-packet", f"{source} - n1").max_link_delay
        == expected
    )


def test_client_links_can_be_excluded():
    action = start_packet_fault(
        make_nemesis(DELAY_SHAPE, clients=False), ["n1"], FakeFaultCluster(3)
    )
    assert set(action.links) == {("n1", "n2"), ("n2", "n1"), ("n1", "n3"), ("n3", "n1")}


def test_target_all_lists_every_link_once():
    action = start_packet_fault(
        make_nemesis(DELAY_SHAPE, clients=False), "all", FakeFaultCluster(3)
    )
    assert len(action.links) == len(set(action.links)) == 6


def test_explicit_links_are_affected_in_both_directions():
    cluster = FakeFaultCluster(3)
    nemesis = make_fault_package("packet", links=[["n1", "n2"], [CLIENTS, "n3"]], loss=0.5).nemesis
    report = cluster.inject_fault(nemesis, "start-packet", "n1 - n2, clients - n3")
    (action,) = cluster.actions
    assert isinstance(action, ShapeLinks) and action.loss == 0.5 and action.delay == 0
    assert set(action.links) == {("n1", "n2"), ("n2", "n1"), (CLIENTS, "n3"), ("n3", CLIENTS)}
    assert report.state == "installed" and "loss 50%" in report.description


def test_report_has_description_and_evidence():
    cluster = FakeFaultCluster(3)
    fault = make_nemesis({**DELAY_SHAPE, "loss": 0.1, "reorder": 0.25})
    installed = cluster.inject_fault(fault, "start-packet", ["n2"])
    assert installed.description == "n2: delay 50 ms ± 10 ms, loss 10%, reorder 25%"
    healed = cluster.inject_fault(fault, "stop-packet")
    assert (healed.state, healed.targets, healed.evidence) == ("healed", ("n2",), {"delayed": 3})


def test_default_effect_is_a_50_ms_delay():
    assert convert_options(PacketOptions, {}).link_shape() == DELAY_SHAPE
    assert convert_options(PacketOptions, {"loss": 0.2}).link_shape() == {"loss": 0.2}
    assert convert_options(PacketOptions, {"delay": "80ms"}).link_shape() == {"delay": 80 * MS}
    cluster = FakeFaultCluster(3)
    assert cluster.inject_fault(
        make_fault_package("slow").nemesis, "start-packet", ["n1"]
    ).description.endswith("50 ms ± 10 ms")


@pytest.mark.parametrize(
    ("options", "path", "code"),
    [
        ({"loss": 2}, "loss", "out-of-range"),
        ({"loss": True}, "loss", "wrong-type"),
        ({"delay": "5 parsecs"}, "delay", "invalid-value"),
        ({"delay": [1]}, "delay", "wrong-type"),
        ({"delay": 0, "loss": 0}, "delay", "invalid-value"),
        ({"duplicate_delay": "1s"}, "duplicate_delay", "missing-key"),
        ({"links": "n1"}, "links", "wrong-type"),
        ({"links": []}, "links", "out-of-range"),
        ({"links": [["n1"]]}, "links.0", "invalid-value"),
        ({"links": [["n1", "n1"]]}, "links", "invalid-value"),
        ({"links": [["n1", "x"]]}, "links", "unknown-name"),
        ({"links": [["n1", "n2"]], "targets": "one"}, "links", "conflict"),
        ({"links": [["n1", "n2"]], "clients": False}, "links", "conflict"),
        ({"clients": 1}, "clients", "wrong-type"),
        ({"dealy": "5ms"}, "dealy", "unknown-key"),
    ],
)
def test_invalid_option_is_rejected(options, path, code):
    assert option_errors(make_fault_package, "packet", **options) == [(path, code)]


def test_target_is_resolved_when_the_fault_begins():
    cluster = FakeFaultCluster(3, roles={"n1": Role("leader", 1)}, seed=2)
    fault = make_nemesis(DELAY_SHAPE)
    assert cluster.inject_fault(fault, "start-packet", "leader").targets == ("n1",)
    cluster.inject_fault(fault, "stop-packet")
    cluster.roles["n3"] = Role("leader", 2)
    assert cluster.inject_fault(fault, "start-packet", "leader").targets == ("n3",)
