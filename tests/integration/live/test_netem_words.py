"""The words of ip and tc by which links are delayed, and what is read of their answers."""

from __future__ import annotations

import json

from weaklink.harness.base.durations import MS
from weaklink.harness.contracts.nemesis import Shape
from weaklink.harness.drivers.live.network import tc_nft_commands
from weaklink.harness.drivers.live.network.tc_nft_commands import IN, OUT, Counts, Rule
from weaklink.harness.testing.driver_conformance import PAIR


def test_packets_of_a_link_are_sent_round_by_a_device_of_its_own() -> None:
    assert tc_nft_commands.add("wl0") == "link add wl0 type ifb\nlink set wl0 up\n"
    assert tc_nft_commands.lay("wl0", "eth0", Rule(IN, "10.77.0.1", port=7102)) == (
        "qdisc add dev wl0 root netem limit 1000000 rate 100gbit\n"
        "filter add dev eth0 ingress protocol ip pref 2 flower src_ip 10.77.0.1 ip_proto tcp "
        "dst_port 7102 action mirred egress redirect dev wl0\n"
    )
    assert tc_nft_commands.lay("wl0", "eth0", Rule(OUT, "10.77.0.254", port=7103)).splitlines()[
        1
    ] == (
        "filter add dev eth0 egress protocol ip pref 2 flower dst_ip 10.77.0.254 ip_proto tcp "
        "src_port 7103 action mirred egress redirect dev wl0"
    )


def test_port_by_which_a_host_is_logged_in_on_makes_no_detour() -> None:
    assert tc_nft_commands.lay("wl0", "eth0", Rule(IN, "10.0.0.9", spared=22)).splitlines()[1:] == [
        "filter add dev eth0 ingress protocol ip pref 1 flower ip_proto tcp dst_port 22 "
        "action pass",
        "filter add dev eth0 ingress protocol ip pref 2 flower src_ip 10.0.0.9 "
        "action mirred egress redirect dev wl0",
    ]


def test_shapes_of_a_link_are_one_netem_and_none_is_an_idle_one() -> None:
    one = Shape("a", PAIR, delay=50 * MS, jitter=10 * MS, duplicate=0.5)
    other = Shape("b", PAIR, delay=MS, duplicate=0.5, reorder=0.01)
    assert tc_nft_commands.change("wl0", [one, other]) == (
        "qdisc change dev wl0 root netem limit 1000000 rate 100gbit delay 51000us 10000us "
        "duplicate 75% reorder 1%\n"
    )
    assert tc_nft_commands.change("wl0", []) == (
        "qdisc change dev wl0 root netem limit 1000000 rate 100gbit\n"
    )


def test_counts_of_a_device_are_read() -> None:
    stats = {"packets": 90, "drops": 12, "requeues": 7, "qlen": 3}
    queues = [{"kind": "noqueue", "dev": "lo"}, {"kind": "netem", "dev": "wl0", **stats}]
    filters = [{"total acts": 1}, {"actions": [{"to_dev": "wl0", "stats": {"packets": 100}}]}]
    said = f"{json.dumps(queues)}\n{json.dumps(filters)}\n".encode()
    assert tc_nft_commands.counts(said) == {"wl0": Counts(came=100, went=93, lost=12, reordered=7)}


def test_devices_are_read_through_which_packets_come_and_on_which_others_have_filters() -> None:
    assert (
        tc_nft_commands.ways(["10.0.0.1", "10.0.0.2"]) == "route get 10.0.0.1\nroute get 10.0.0.2\n"
    )
    assert tc_nft_commands.devices_of(b'[{"dst":"10.0.0.1","dev":"eth0"}]\n[{"dev":"eth1"}]\n') == [
        "eth0",
        "eth1",
    ]
    said = b'[{"kind":"fq_codel","dev":"eth0"},{"kind":"clsact","dev":"eth1"}]\n[]\n'
    assert tc_nft_commands.strangers(said) == ["eth1"]


def test_proof_says_only_what_a_shape_was_to_do_and_did() -> None:
    before, now = Counts(100, 100, 0, 0), Counts(200, 215, 5, 20)
    every = Shape("a", PAIR, delay=1, loss=0.1, duplicate=0.1, reorder=0.1)
    counted = {"delayed": 95, "lost": 5, "duplicated": 20, "reordered": 20}
    assert now.proof(every, before) == counted
    assert now.proof(Shape("a", PAIR, jitter=1), before) == {"delayed": 95}
    assert before.proof(every, before) == {}
