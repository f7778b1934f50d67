"""Tests of formatting ip and tc commands for netem, and of parsing their output."""

from __future__ import annotations

import json

from tests.support.conformance.driver_conformance import N1_TO_N2
from weaklink.harness.base.durations import MS
from weaklink.harness.drivers.live.links import tc_nft_commands
from weaklink.harness.drivers.live.links.tc_nft_commands import (
    INBOUND,
    OUTBOUND,
    NetemCounters,
    PacketMatch,
)
from weaklink.nemesis.actions import ShapeLinks


def test_link_packets_are_redirected_to_dedicated_ifb_device() -> None:
    assert tc_nft_commands.format_add_ifb("wl0") == "link add wl0 type ifb\nlink set wl0 up\n"
    assert tc_nft_commands.format_redirect(
        "wl0", "eth0", PacketMatch(INBOUND, "10.77.0.1", port=7102)
    ) == (
        "qdisc add dev wl0 root netem limit 1000000 rate 100gbit\n"
        "filter add dev eth0 ingress protocol ip pref 2 flower src_ip 10.77.0.1 ip_proto tcp "
        "dst_port 7102 action mirred egress redirect dev wl0\n"
    )
    assert tc_nft_commands.format_redirect(
        "wl0", "eth0", PacketMatch(OUTBOUND, "10.77.0.254", port=7103)
    ).splitlines()[1] == (
        "filter add dev eth0 egress protocol ip pref 2 flower dst_ip 10.77.0.254 ip_proto tcp "
        "src_port 7103 action mirred egress redirect dev wl0"
    )


def test_ssh_port_is_not_redirected() -> None:
    assert tc_nft_commands.format_redirect(
        "wl0", "eth0", PacketMatch(INBOUND, "10.0.0.9", exempt_port=22)
    ).splitlines()[1:] == [
        "filter add dev eth0 ingress protocol ip pref 1 flower ip_proto tcp dst_port 22 "
        "action pass",
        "filter add dev eth0 ingress protocol ip pref 2 flower src_ip 10.0.0.9 "
        "action mirred egress redirect dev wl0",
    ]


def test_link_faults_combine_into_one_netem_qdisc() -> None:
    first = ShapeLinks("a", N1_TO_N2, delay=50 * MS, jitter=10 * MS, duplicate=0.5)
    second = ShapeLinks("b", N1_TO_N2, delay=MS, duplicate=0.5, reorder=0.01)
    assert tc_nft_commands.format_change_netem("wl0", [first, second]) == (
        "qdisc change dev wl0 root netem limit 1000000 rate 100gbit delay 51000us 10000us "
        "duplicate 75% reorder 1%\n"
    )
    assert tc_nft_commands.format_change_netem("wl0", []) == (
        "qdisc change dev wl0 root netem limit 1000000 rate 100gbit\n"
    )


def test_device_counters_are_parsed() -> None:
    stats = {"packets": 90, "drops": 12, "requeues": 7, "qlen": 3}
    queues = [{"kind": "noqueue", "dev": "lo"}, {"kind": "netem", "dev": "wl0", **stats}]
    filters = [{"total acts": 1}, {"actions": [{"to_dev": "wl0", "stats": {"packets": 100}}]}]
    output = f"{json.dumps(queues)}\n{json.dumps(filters)}\n".encode()
    assert tc_nft_commands.parse_netem_counters(output) == {
        "wl0": NetemCounters(received=100, forwarded=93, lost=12, reordered=7)
    }


def test_route_devices_and_third_party_filters_are_parsed() -> None:
    assert (
        tc_nft_commands.format_route_queries(["10.0.0.1", "10.0.0.2"])
        == "route get 10.0.0.1\nroute get 10.0.0.2\n"
    )
    assert tc_nft_commands.parse_route_devices(
        b'[{"dst":"10.0.0.1","dev":"eth0"}]\n[{"dev":"eth1"}]\n'
    ) == [
        "eth0",
        "eth1",
    ]
    output = b'[{"kind":"fq_codel","dev":"eth0"},{"kind":"clsact","dev":"eth1"}]\n[]\n'
    assert tc_nft_commands.parse_filtered_devices(output) == ["eth1"]


def test_evidence_lists_only_requested_effects_that_occurred() -> None:
    before = NetemCounters(100, 100, 0, 0)
    now = NetemCounters(200, 215, 5, 20)
    all_effects = ShapeLinks("a", N1_TO_N2, delay=1, loss=0.1, duplicate=0.1, reorder=0.1)
    expected = {"delayed": 95, "lost": 5, "duplicated": 20, "reordered": 20}
    assert now.compute_evidence(all_effects, before) == expected
    assert now.compute_evidence(ShapeLinks("a", N1_TO_N2, jitter=1), before) == {"delayed": 95}
    assert before.compute_evidence(all_effects, before) == {}
