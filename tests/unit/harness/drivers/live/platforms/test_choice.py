"""Which hosts and which back end of links a plan gets, and that every command gives one reason."""

from __future__ import annotations

from typing import Any

import pytest

from weaklink.harness.drivers.live.links.shaping_support import ShapingSupport
from weaklink.harness.drivers.live.platforms.choice import (
    HostProbes,
    PlatformNeeds,
    choose_platform,
    explain_no_partitions,
)
from weaklink.harness.machine.doctor import host_probes
from weaklink.nemesis.actions import CONNECTIONS, CUT, DELAY, DUPLICATE

NEEDS: dict[str, dict[str, Any]] = {
    "bundled": {},
    "database": {"is_external": True, "shares_addresses": True},
    "program": {"is_external": True, "supports_relays": True},
    "replicas": {"shares_addresses": True},
    "proxy": {"backend": "proxy"},
    "nft": {"backend": "nft"},
    "base_port": {"has_base_port": True},
    "bandwidth": {"has_bandwidth_limit": True},
    "cut": {"effects": frozenset({CUT})},
    "delay": {"effects": frozenset({DELAY})},
    "duplicate": {"effects": frozenset({DUPLICATE})},
    "reset": {"effects": frozenset({CONNECTIONS})},
    "undeclared": {"effects": None},
    "unplanned": {"has_unplanned_faults": True},
}
LACKS = {
    "": HostProbes(),
    "namespaces": HostProbes(no_isolation="only root can", no_nft="same address"),
    "nft": HostProbes(no_nft="nft is missing"),
    "netem": HostProbes(shaping=ShapingSupport("no netem")),
    "shaping": HostProbes(shaping=ShapingSupport("no netem", "no NFQUEUE")),
}
# The plan's `hosts` and needs, what the hosts lack, and then the hosts and the links that it gets.
TABLE = """
local bundled cut                          |            | local      | frame_proxy
namespaces bundled cut                     |            | namespaces | nftables
namespaces bundled cut                     | nft        | namespaces | frame_proxy
namespaces bundled cut nft                 | nft        | namespaces | none
namespaces bundled bandwidth               |            | namespaces | frame_proxy
ssh bundled delay                          | netem      | ssh        | nftables
ssh bundled duplicate                      | netem      | ssh        | frame_proxy
ssh bundled undeclared                     | netem      | ssh        | frame_proxy
local database cut                         |            | namespaces | nftables
local database                             | namespaces | local      | nftables
local database cut                         | namespaces | local      | none
local database delay                       | shaping    | namespaces | none
local database undeclared                  | shaping    | namespaces | nftables
local database delay unplanned             | shaping    | namespaces | nftables
local program cut                          |            | namespaces | nftables
local program cut                          | namespaces | local      | relays
local program cut nft                      | namespaces | local      | none
local program cut base_port                |            | local      | relays
local program cut proxy                    |            | local      | relays
namespaces program proxy                   |            | namespaces | relays
local program reset                        |            | namespaces | relays
local program delay                        | shaping    | namespaces | relays
local program replicas delay unplanned     | shaping    | namespaces | nftables
ssh program delay                          | shaping    | ssh        | none
containers program reset                   |            | containers | nftables
"""


def make_needs(text: str) -> PlatformNeeds:
    hosts, *words = text.split()
    fields = {name: value for word in words for name, value in NEEDS[word].items()}
    return PlatformNeeds(hosts=hosts, **fields)


@pytest.mark.parametrize("row", TABLE.strip().splitlines())
def test_choice(row: str) -> None:
    needs, lacks, hosts, links = map(str.strip, row.split("|"))
    choice = choose_platform(make_needs(needs), LACKS[lacks])
    assert (choice.hosts, choice.links.name.lower()) == (hosts, links)
    assert bool(choice.problem) == (links == "none")


def test_machine_is_not_probed_for_a_program_that_relays_can_partition() -> None:
    assert explain_no_partitions(make_needs("local program"), lambda: pytest.fail("probed")) == ""


def test_validation_gives_the_reason_of_a_run(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(host_probes, "probe_feature", lambda name: (False, "only root can"))
    monkeypatch.setattr(host_probes, "_probe_links", host_probes._probe_links.__wrapped__)
    of_run = choose_platform(make_needs("local database cut"), LACKS["namespaces"]).problem
    assert of_run == "cannot create network namespaces for the nodes: only root can"
    assert (
        host_probes.explain_unavailable_fault("partition", make_needs("local database")) == of_run
    )
