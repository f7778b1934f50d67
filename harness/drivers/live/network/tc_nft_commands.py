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
from weaklink.harness.contracts.nemesis import Shape
from weaklink.harness.faults.link_rules import HELD_BACK

LIMIT = 1_000_000  # packets that are on their way at once; more would be lost
RATE = "100gbit"  # with any rate netem keeps packets in order whose delays vary
IN, OUT = "in", "out"
MARK = "0x40000000"  # one bit, so that the others of a packet's mark stay
PARTS = 10_000  # of which a loss is so many


def parts(shape: Shape) -> list[str]:
    """The parts of a Shape that need netem; loss alone does not, since a packet filter can do
    it."""
    return [part for part in ("delay", "jitter", "duplicate", "reorder") if getattr(shape, part)]


def ways(addresses: Sequence[str]) -> str:
    """Words of `ip` that ask by which devices packets go there (and come from there)."""
    return "".join(f"route get {address}\n" for address in addresses)


def devices_of(output: bytes) -> list[str]:
    """The devices in the output of `ip`, a line for each."""
    return [json.loads(line)[0]["dev"] for line in output.splitlines()]


def add(device: str) -> str:
    """Words of `ip` for a link's own device."""
    return f"link add {device} type ifb\nlink set {device} up\n"


def hook(through: str) -> str:
    """Words of `tc` that make room for filters on a host's device."""
    return f"qdisc add dev {through} clsact\n"


def lay(device: str, through: str, rule: Rule) -> str:
    """Words of `tc` that send what a rule names, on its way through a host's device, round by a
    link's own. Nothing happens to it there yet."""
    way, here, there = ("ingress", "dst", "src") if rule.way == IN else ("egress", "src", "dst")
    to = f"filter add dev {through} {way} protocol ip"
    lines = [f"qdisc add dev {device} root {_netem(())}"]
    port = ""
    if rule.port:
        port = f" ip_proto tcp {here}_port {rule.port}"
    elif rule.spared:
        lines.append(f"{to} pref 1 flower ip_proto tcp {here}_port {rule.spared} action pass")
    packets = f"{there}_ip {rule.address}{port}"
    lines.append(f"{to} pref 2 flower {packets} action mirred egress redirect dev {device}")
    return "".join(f"{line}\n" for line in lines)


def change(device: str, shapes: Sequence[Shape]) -> str:
    """The words of `tc` that put exactly these shapes in force on a link's device. Packets on their
    way keep their delay."""
    return f"qdisc change dev {device} root {_netem(shapes)}\n"


def _netem(shapes: Sequence[Shape]) -> str:
    """Delays add up, and each shape hits packets by chance for itself. To be overtaken, a packet
    must be held back.

    >>> _netem([Shape("a", (), delay=50_000_000, loss=0.1), Shape("b", (), delay=1000, loss=0.1)])
    'netem limit 1000000 rate 100gbit delay 50001us 0us loss 19%'
    >>> _netem([Shape("a", (), reorder=0.25)])
    'netem limit 1000000 rate 100gbit delay 2000us 0us reorder 25%'
    """
    delay, jitter = sum(shape.delay for shape in shapes), sum(shape.jitter for shape in shapes)
    if any(shape.reorder for shape in shapes):
        delay = max(delay, HELD_BACK)
    words = [f"netem limit {LIMIT} rate {RATE}"]
    if delay or jitter:
        words.append(f"delay {_us(delay)} {_us(jitter)}")
    for part in ("loss", "duplicate", "reorder"):
        share = 1 - prod(1 - getattr(shape, part) for shape in shapes)
        if share:
            words.append(f"{part} {100 * share:g}%")
    return " ".join(words)


def _us(time: Nanos) -> str:
    return f"{time // 1000}us"


class Counts(Struct, frozen=True):
    """Packets of a link so far: that came to its device, went on from it (or are to), were lost
    there, and overtook others."""

    came: int = 0
    went: int = 0
    lost: int = 0
    reordered: int = 0

    def proof(self, shape: Shape, before: Counts) -> dict[str, int]:
        """The counts since `before` of what this shape does, without zeros."""
        lost, reordered = self.lost - before.lost, self.reordered - before.reordered
        went = self.went - before.went
        counts = {
            "delayed": went - reordered if shape.delay or shape.jitter else 0,
            "lost": lost if shape.loss else 0,
            "duplicated": went + lost - (self.came - before.came) if shape.duplicate else 0,
            "reordered": reordered if shape.reorder else 0,
        }
        return {name: count for name, count in counts.items() if count > 0}


LOOK = "qdisc show\nactions list action mirred\n"  # words of `tc`, whose answer these two read


def counts(output: bytes) -> dict[str, Counts]:
    """The counts of each link's device on a host, by the device's name."""
    queues, filters = map(json.loads, output.splitlines())
    actions = [action for part in filters for action in part.get("actions", ())]
    packets = {action.get("to_dev"): action["stats"]["packets"] for action in actions}
    return {
        queue["dev"]: Counts(
            packets[queue["dev"]],
            queue["packets"] + queue["qlen"],
            queue["drops"],
            queue["requeues"],  # so netem counts what it puts before the others
        )
        for queue in queues
        if queue["kind"] == "netem" and queue["dev"] in packets
    }


def strangers(output: bytes) -> list[str]:
    """The devices of a host on which somebody has filters."""
    queues = json.loads(output.splitlines()[0])
    return [queue["dev"] for queue in queues if queue["kind"] in ("clsact", "ingress")]


class Rule(Struct, frozen=True):
    """The packets that a fault hits on their way into a host or out of it: from (to) an address, of
    TCP to (from) the port `port`, or of anything but TCP to (from) `spared`, or all; every one, or
    a share by chance."""

    way: str
    address: str
    port: int = 0
    spared: int = 0
    share: float = 1.0

    def text(self, fault: int) -> str:
        """The rule, as nft wants it.

        >>> Rule(IN, "10.77.0.2", port=7100).text(3)
        'ip saddr 10.77.0.2 tcp dport 7100 counter meta mark set meta mark | 0x40000000 comment "3"'
        """
        ip, tcp = ("saddr", "dport") if self.way == IN else ("daddr", "sport")
        words = [f"ip {ip} {self.address}"]
        if self.port:
            words.append(f"tcp {tcp} {self.port}")
        elif self.spared:
            words.append(f"tcp {tcp} != {self.spared}")
        if self.share < 1:
            words.append(f"numgen random mod {PARTS} < {round(self.share * PARTS)}")
        words.append(f'counter meta mark set meta mark | {MARK} comment "{fault}"')
        return " ".join(words)


class RuleInForce(Struct, frozen=True):
    """A rule in force: its chain, the number by which nft knows it, and the packets it has hit."""

    way: str
    handle: int
    packets: int


def table(name: str) -> str:
    """A table in which nothing is hit yet; in place of one of that name."""
    chains = []
    for way in (IN, OUT):
        hook = f"type filter hook {way}put priority 0; policy accept;"
        drop = f"meta mark & {MARK} == {MARK} drop;"
        chains.append(f"chain {way}put {{ {hook} jump {way}; {drop} }}")
        chains.append(f"chain {way} {{ }}")
    start = f"table inet {name} {{ }}\ndelete table inet {name}\n"
    return f"{start}table inet {name} {{\n" + "\n".join(chains[::-1]) + "\n}\n"


def begin(name: str, fault: int, rules: Sequence[Rule]) -> str:
    """The words that put these rules of a fault in force, all at once."""
    return "".join(f"add rule inet {name} {rule.way} {rule.text(fault)}\n" for rule in rules)


def end(name: str, rules: Sequence[RuleInForce]) -> str:
    """The words that remove these rules, all at once."""
    return "".join(f"delete rule inet {name} {rule.way} handle {rule.handle}\n" for rule in rules)


def listing(name: str) -> list[str]:
    """The command whose output `in_force` reads."""
    return ["nft", "--json", "--handle", "list", "table", "inet", name]


def in_force(listed: bytes, fault: int) -> list[RuleInForce]:
    """The rules of a fault, from such a listing."""
    rules = [item["rule"] for item in json.loads(listed)["nftables"] if "rule" in item]
    return [
        RuleInForce(rule["chain"], rule["handle"], _packets(rule["expr"]))
        for rule in rules
        if rule.get("comment") == str(fault)
    ]


def _packets(expressions: Sequence[Any]) -> int:
    return sum(part["counter"]["packets"] for part in expressions if "counter" in part)
