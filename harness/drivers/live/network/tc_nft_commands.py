"""The words of ip and tc with which the kernel's netem delays, loses, doubles and reorders packets,
and those of nft, its packet filter, which cuts links, loses packets, and counts.

The packets of a link make a detour: a filter where they come into a host, or leave it, sends them
through a device of the link's own (an ifb), on which is nothing but a netem, and then they go on.
So every link can have a delay of its own, what no filter names passes as ever, and the queues that
a host has are left alone. Kernels of 2025 and later also refuse a netem that doubles packets where
there is another on the same device.

A rule of nft does not drop a packet itself: it counts and marks it, and what is marked is dropped
at the end of the chain. So each of several faults that overlap on one link has its own proof. Rules
carry the fault's number as their comment. Loss is by `numgen random`, for each packet by itself, as
iptables' statistic match does it.
"""

from __future__ import annotations

import json
from collections.abc import Sequence
from math import prod
from typing import Any

from msgspec import Struct

from weaklink.harness.base.durations import Nanos
from weaklink.harness.contracts.nemesis import ShapeLinks
from weaklink.harness.faults.link_rules import MAX_REORDER_DELAY

NETEM_QUEUE_LIMIT = 1_000_000  # packets that are on their way at once; more would be lost
NETEM_RATE = "100gbit"  # with any rate netem keeps packets in order whose delays vary
INBOUND, OUTBOUND = "in", "out"
DROP_MARK = "0x40000000"  # one bit, so that the others of a packet's mark stay
LOSS_RESOLUTION = 10_000  # of which a loss is so many


def list_netem_effects(shape: ShapeLinks) -> list[str]:
    """The parts of a Shape that need netem; loss alone does not, since a packet filter can do
    it."""
    return [
        effect for effect in ("delay", "jitter", "duplicate", "reorder") if getattr(shape, effect)
    ]


def format_route_queries(addresses: Sequence[str]) -> str:
    """Words of `ip` that ask by which devices packets go there (and come from there)."""
    return "".join(f"route get {address}\n" for address in addresses)


def parse_route_devices(output: bytes) -> list[str]:
    """The devices in the output of `ip`, a line for each."""
    return [json.loads(line)[0]["dev"] for line in output.splitlines()]


def format_add_ifb(device: str) -> str:
    """Words of `ip` for a link's own device."""
    return f"link add {device} type ifb\nlink set {device} up\n"


def format_add_clsact(interface: str) -> str:
    """Words of `tc` that make room for filters on a host's device."""
    return f"qdisc add dev {interface} clsact\n"


def format_redirect(device: str, interface: str, rule: PacketMatch) -> str:
    """Words of `tc` that send what a rule names, on its way through a host's device, round by a
    link's own. Nothing happens to it there yet."""
    direction, local, remote = (
        ("ingress", "dst", "src") if rule.direction == INBOUND else ("egress", "src", "dst")
    )
    prefix = f"filter add dev {interface} {direction} protocol ip"
    lines = [f"qdisc add dev {device} root {_format_netem(())}"]
    port_match = ""
    if rule.port:
        port_match = f" ip_proto tcp {local}_port {rule.port}"
    elif rule.exempt_port:
        lines.append(
            f"{prefix} pref 1 flower ip_proto tcp {local}_port {rule.exempt_port} action pass"
        )
    selector = f"{remote}_ip {rule.address}{port_match}"
    lines.append(f"{prefix} pref 2 flower {selector} action mirred egress redirect dev {device}")
    return "".join(f"{line}\n" for line in lines)


def format_change_netem(device: str, shapes: Sequence[ShapeLinks]) -> str:
    """The words of `tc` that put exactly these shapes in force on a link's device. Packets on their
    way keep their delay."""
    return f"qdisc change dev {device} root {_format_netem(shapes)}\n"


def _format_netem(shapes: Sequence[ShapeLinks]) -> str:
    """Delays add up, and each shape hits packets by chance for itself. To be overtaken, a packet
    must be held back.

    >>> _format_netem([ShapeLinks("a", (), delay=50_000_000, loss=0.1), ShapeLinks("b", (), delay=1000, loss=0.1)])
    'netem limit 1000000 rate 100gbit delay 50001us 0us loss 19%'
    >>> _format_netem([ShapeLinks("a", (), reorder=0.25)])
    'netem limit 1000000 rate 100gbit delay 2000us 0us reorder 25%'
    """
    delay, jitter = sum(shape.delay for shape in shapes), sum(shape.jitter for shape in shapes)
    if any(shape.reorder for shape in shapes):
        delay = max(delay, MAX_REORDER_DELAY)
    clauses = [f"netem limit {NETEM_QUEUE_LIMIT} rate {NETEM_RATE}"]
    if delay or jitter:
        clauses.append(f"delay {_format_microseconds(delay)} {_format_microseconds(jitter)}")
    for effect in ("loss", "duplicate", "reorder"):
        probability = 1 - prod(1 - getattr(shape, effect) for shape in shapes)
        if probability:
            clauses.append(f"{effect} {100 * probability:g}%")
    return " ".join(clauses)


def _format_microseconds(duration: Nanos) -> str:
    return f"{duration // 1000}us"


class NetemCounters(Struct, frozen=True):
    """Packets of a link so far: that came to its device, went on from it (or are to), were lost
    there, and overtook others."""

    received: int = 0
    forwarded: int = 0
    lost: int = 0
    reordered: int = 0

    def compute_evidence(self, shape: ShapeLinks, baseline: NetemCounters) -> dict[str, int]:
        """The counts since `baseline` of what this shape does, without zeros."""
        lost, reordered = self.lost - baseline.lost, self.reordered - baseline.reordered
        forwarded = self.forwarded - baseline.forwarded
        counts = {
            "delayed": forwarded - reordered if shape.delay or shape.jitter else 0,
            "lost": lost if shape.loss else 0,
            "duplicated": forwarded + lost - (self.received - baseline.received)
            if shape.duplicate
            else 0,
            "reordered": reordered if shape.reorder else 0,
        }
        return {name: count for name, count in counts.items() if count > 0}


# words of `tc`, whose answer these two read
TC_SHOW_STATS = "qdisc show\nactions list action mirred\n"


def parse_netem_counters(output: bytes) -> dict[str, NetemCounters]:
    """The counts of each link's device on a host, by the device's name."""
    qdiscs, filters = map(json.loads, output.splitlines())
    actions = [action for entry in filters for action in entry.get("actions", ())]
    packets = {action.get("to_dev"): action["stats"]["packets"] for action in actions}
    return {
        qdisc["dev"]: NetemCounters(
            packets[qdisc["dev"]],
            qdisc["packets"] + qdisc["qlen"],
            qdisc["drops"],
            qdisc["requeues"],  # so netem counts what it puts before the others
        )
        for qdisc in qdiscs
        if qdisc["kind"] == "netem" and qdisc["dev"] in packets
    }


def parse_filtered_devices(output: bytes) -> list[str]:
    """The devices of a host on which somebody has filters."""
    qdiscs = json.loads(output.splitlines()[0])
    return [qdisc["dev"] for qdisc in qdiscs if qdisc["kind"] in ("clsact", "ingress")]


class PacketMatch(Struct, frozen=True):
    """The packets that a fault hits on their way into a host or out of it: from (to) an address, of
    TCP to (from) the port `port`, or of anything but TCP to (from) `exempt_port`, or all; every one, or
    a share by chance."""

    direction: str
    address: str
    port: int = 0
    exempt_port: int = 0
    probability: float = 1.0

    def format_nft(self, fault_id: int) -> str:
        """The rule, as nft wants it.

        >>> PacketMatch(INBOUND, "10.77.0.2", port=7100).format_nft(3)
        'ip saddr 10.77.0.2 tcp dport 7100 counter meta mark set meta mark | 0x40000000 comment "3"'
        """
        ip, tcp = ("saddr", "dport") if self.direction == INBOUND else ("daddr", "sport")
        clauses = [f"ip {ip} {self.address}"]
        if self.port:
            clauses.append(f"tcp {tcp} {self.port}")
        elif self.exempt_port:
            clauses.append(f"tcp {tcp} != {self.exempt_port}")
        if self.probability < 1:
            clauses.append(
                f"numgen random mod {LOSS_RESOLUTION} < {round(self.probability * LOSS_RESOLUTION)}"
            )
        clauses.append(f'counter meta mark set meta mark | {DROP_MARK} comment "{fault_id}"')
        return " ".join(clauses)


class InstalledNftRule(Struct, frozen=True):
    """A rule in force: its chain, the number by which nft knows it, and the packets it has hit."""

    direction: str
    handle: int
    packets: int


def format_create_table(table: str) -> str:
    """A table in which nothing is hit yet; in place of one of that name."""
    chains = []
    for direction in (INBOUND, OUTBOUND):
        hook = f"type filter hook {direction}put priority 0; policy accept;"
        drop = f"meta mark & {DROP_MARK} == {DROP_MARK} drop;"
        chains.append(f"chain {direction}put {{ {hook} jump {direction}; {drop} }}")
        chains.append(f"chain {direction} {{ }}")
    start = f"table inet {table} {{ }}\ndelete table inet {table}\n"
    return f"{start}table inet {table} {{\n" + "\n".join(chains[::-1]) + "\n}\n"


def format_add_rules(table: str, fault_id: int, rules: Sequence[PacketMatch]) -> str:
    """The words that put these rules of a fault in force, all at once."""
    return "".join(
        f"add rule inet {table} {rule.direction} {rule.format_nft(fault_id)}\n" for rule in rules
    )


def format_delete_rules(table: str, rules: Sequence[InstalledNftRule]) -> str:
    """The words that remove these rules, all at once."""
    return "".join(
        f"delete rule inet {table} {rule.direction} handle {rule.handle}\n" for rule in rules
    )


def build_list_command(table: str) -> list[str]:
    """The command whose output `parse_installed_rules` reads."""
    return ["nft", "--json", "--handle", "list", "table", "inet", table]


def parse_installed_rules(output: bytes, fault_id: int) -> list[InstalledNftRule]:
    """The rules of a fault, from such a listing."""
    rules = [item["rule"] for item in json.loads(output)["nftables"] if "rule" in item]
    return [
        InstalledNftRule(rule["chain"], rule["handle"], _count_packets(rule["expr"]))
        for rule in rules
        if rule.get("comment") == str(fault_id)
    ]


def _count_packets(expressions: Sequence[Any]) -> int:
    return sum(
        expression["counter"]["packets"] for expression in expressions if "counter" in expression
    )
