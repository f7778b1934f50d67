"""Build `ip`, `tc`, `nft` and `iptables` commands for link faults, and parse their output.

netem delays, loses, duplicates and reorders packets. A filter at a host's ingress or egress
redirects each link's packets through a dedicated ifb device that has only a netem qdisc. Each link
can thus have a different delay, other traffic is unaffected, and the host's existing qdiscs are
left alone. Kernels from 2025 on also reject a duplicating netem if the device has another netem.

nftables implements partitions and plain loss. A rule only counts and marks a packet, and marked
packets are dropped at the end of the chain. Each of several overlapping faults therefore gets
separate evidence. A rule's comment is the ID of its fault. Loss uses `numgen random` independently
for each packet, like the statistic match of iptables.
"""

from __future__ import annotations

import json
from collections.abc import Sequence
from math import prod
from typing import Any

from msgspec import Struct

from weaklink.harness.base.durations import Nanos
from weaklink.nemesis.actions import ShapeLinks
from weaklink.nemesis.runtime.link_rules import MAX_REORDER_DELAY

NETEM_QUEUE_LIMIT = 1_000_000  # Packets in flight. Any more would be dropped.
NETEM_RATE = "100gbit"  # Setting a rate keeps packets in order despite jitter.
INBOUND = "in"
OUTBOUND = "out"
DROP_MARK = "0x40000000"  # A single bit, so that the rest of a packet's mark is preserved.
LOSS_RESOLUTION = 10_000  # A loss probability is rounded to a multiple of 1 / LOSS_RESOLUTION.


def list_shaping_effects(shape: ShapeLinks) -> list[str]:
    """Return which of "delay", "jitter", "duplicate" and "reorder" a link fault uses.

    These effects need netem or NFQUEUE. Loss does not, because nftables can drop packets.
    """
    return [
        effect for effect in ("delay", "jitter", "duplicate", "reorder") if getattr(shape, effect)
    ]


def format_route_queries(addresses: Sequence[str]) -> str:
    """Return the `ip` script that looks up the route to each address."""
    return "".join(f"route get {address}\n" for address in addresses)


def parse_route_devices(output: bytes) -> list[str]:
    """Return the network interface of each route in the JSON output of `ip route get`."""
    return [json.loads(line)[0]["dev"] for line in output.splitlines()]


def format_add_ifb(device: str) -> str:
    """Return the `ip` script that creates an ifb device and brings it up."""
    return f"link add {device} type ifb\nlink set {device} up\n"


def format_add_clsact(interface: str) -> str:
    """Return the `tc` command that adds a clsact qdisc, which holds filters, to an interface."""
    return f"qdisc add dev {interface} clsact\n"


def format_redirect(device: str, interface: str, rule: PacketMatch) -> str:
    """Return the `tc` script that redirects matching packets on `interface` through `device`.

    The device's netem has no effect until `format_change_netem` configures it. `rule` selects the
    packets.
    """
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
    """Return the `tc` command that makes a device's netem apply exactly these faults.

    Packets that are already queued keep their delay.
    """
    return f"qdisc change dev {device} root {_format_netem(shapes)}\n"


def _format_netem(shapes: Sequence[ShapeLinks]) -> str:
    """Return the netem arguments that combine these faults.

    Delays add up, and probabilities are independent. Reordering needs a minimum delay, because a
    packet can overtake only those that are held back.

    >>> slow = ShapeLinks("a", (), delay=50_000_000, loss=0.1)
    >>> _format_netem([slow, ShapeLinks("b", (), delay=1000, loss=0.1)])
    'netem limit 1000000 rate 100gbit delay 50001us 0us loss 19%'
    >>> _format_netem([ShapeLinks("a", (), reorder=0.25)])
    'netem limit 1000000 rate 100gbit delay 2000us 0us reorder 25%'
    """
    delay = sum(shape.delay for shape in shapes)
    jitter = sum(shape.jitter for shape in shapes)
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
    """The packet counters of a link's ifb device.

    Attributes:
        received: Packets redirected to the device.
        forwarded: Packets that have left it or are still queued, including duplicates.
        lost: Packets that it dropped.
        reordered: Packets that overtook others.
    """

    received: int = 0
    forwarded: int = 0
    lost: int = 0
    reordered: int = 0

    def compute_evidence(self, shape: ShapeLinks, baseline: NetemCounters) -> dict[str, int]:
        """Return how many packets a fault delayed, lost, duplicated or reordered since `baseline`.

        The result is keyed by effect, and omits counts of zero.
        """
        lost = self.lost - baseline.lost
        reordered = self.reordered - baseline.reordered
        forwarded = self.forwarded - baseline.forwarded
        received = self.received - baseline.received
        counts = {
            "delayed": forwarded - reordered if shape.delay or shape.jitter else 0,
            "lost": lost if shape.loss else 0,
            "duplicated": forwarded + lost - received if shape.duplicate else 0,
            "reordered": reordered if shape.reorder else 0,
        }
        return {name: count for name, count in counts.items() if count > 0}


# The `tc` script whose output the next two functions parse.
TC_SHOW_STATS = "qdisc show\nactions list action mirred\n"


def parse_netem_counters(output: bytes) -> dict[str, NetemCounters]:
    """Parse `tc` JSON statistics into the packet counters of each netem device, by name."""
    qdiscs, filters = map(json.loads, output.splitlines())
    actions = [action for entry in filters for action in entry.get("actions", ())]
    packets = {action.get("to_dev"): action["stats"]["packets"] for action in actions}
    return {
        qdisc["dev"]: NetemCounters(
            packets[qdisc["dev"]],
            qdisc["packets"] + qdisc["qlen"],
            qdisc["drops"],
            qdisc["requeues"],  # netem counts reordered packets as requeues.
        )
        for qdisc in qdiscs
        if qdisc["kind"] == "netem" and qdisc["dev"] in packets
    }


def parse_filtered_devices(output: bytes) -> list[str]:
    """Return the interfaces that already have a clsact or ingress qdisc."""
    qdiscs = json.loads(output.splitlines()[0])
    return [qdisc["dev"] for qdisc in qdiscs if qdisc["kind"] in ("clsact", "ingress")]


class PacketMatch(Struct, frozen=True):
    """Selects the packets that a fault affects as they enter or leave a host.

    Attributes:
        direction: INBOUND or OUTBOUND.
        address: The remote IP address.
        port: If nonzero, only TCP packets with this local port match.
        exempt_port: If nonzero and `port` is 0, packets with this local TCP port do not match.
        probability: The probability that a matching packet is affected.
        skips_loopback: Whether delay and random loss skip inbound packets from the host itself.
    """

    direction: str
    address: str
    port: int = 0
    exempt_port: int = 0
    probability: float = 1.0
    skips_loopback: bool = False

    def format_nft(self, fault_id: int) -> str:
        """Return the nft rule that counts matching packets and marks them to be dropped.

        `fault_id` becomes the rule's comment, by which the rule is found when the fault heals.

        >>> PacketMatch(INBOUND, "10.77.0.2", port=7100).format_nft(3)
        'ip saddr 10.77.0.2 tcp dport 7100 counter meta mark set meta mark | 0x40000000 comment "3"'
        """
        ip, tcp = ("saddr", "dport") if self.direction == INBOUND else ("daddr", "sport")
        clauses = [f"ip {ip} {self.address}"]
        # A partition must match on loopback too, or a local relay would accept new connections.
        if self.skips_loopback and self.probability < 1:
            clauses.append("iifname != lo")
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

    def build_nfqueue_rule(self, queue_number: int) -> list[str]:
        """Return the iptables chain and rule that divert all matching packets to a queue.

        Packets bypass the queue if no process serves it.

        >>> print(*PacketMatch(OUTBOUND, "10.77.0.254", exempt_port=22).build_nfqueue_rule(7))
        OUTPUT -d 10.77.0.254 -p tcp ! --sport 22 -j NFQUEUE --queue-num 7 --queue-bypass
        """
        chain, remote, local = (
            ("INPUT", "-s", "--dport") if self.direction == INBOUND else ("OUTPUT", "-d", "--sport")
        )
        rule = [chain, remote, self.address]
        if self.skips_loopback:
            rule += ["!", "-i", "lo"]
        if self.port:
            rule += ["-p", "tcp", local, str(self.port)]
        elif self.exempt_port:
            rule += ["-p", "tcp", "!", local, str(self.exempt_port)]
        return [*rule, "-j", "NFQUEUE", "--queue-num", str(queue_number), "--queue-bypass"]


class InstalledNftRule(Struct, frozen=True):
    """An installed nft rule: its chain, its handle, and how many packets it has matched."""

    direction: str
    handle: int
    packets: int


def format_create_table(table: str) -> str:
    """Return the nft script that creates a table without faults, replacing any of that name."""
    chains = []
    for direction in (INBOUND, OUTBOUND):
        hook = f"type filter hook {direction}put priority 0; policy accept;"
        drop = f"meta mark & {DROP_MARK} == {DROP_MARK} drop;"
        chains.append(f"chain {direction}put {{ {hook} jump {direction}; {drop} }}")
        chains.append(f"chain {direction} {{ }}")
    start = f"table inet {table} {{ }}\ndelete table inet {table}\n"
    return f"{start}table inet {table} {{\n" + "\n".join(chains[::-1]) + "\n}\n"


def format_add_rules(table: str, fault_id: int, rules: Sequence[PacketMatch]) -> str:
    """Return the nft script that atomically adds a fault's rules."""
    return "".join(
        f"add rule inet {table} {rule.direction} {rule.format_nft(fault_id)}\n" for rule in rules
    )


def format_delete_rules(table: str, rules: Sequence[InstalledNftRule]) -> str:
    """Return the nft script that atomically deletes these rules."""
    return "".join(
        f"delete rule inet {table} {rule.direction} handle {rule.handle}\n" for rule in rules
    )


def build_list_command(table: str) -> list[str]:
    """Return the command that lists a table's rules for `parse_installed_rules`."""
    return ["nft", "--json", "--handle", "list", "table", "inet", table]


def parse_installed_rules(output: bytes, fault_id: int) -> list[InstalledNftRule]:
    """Parse nft's JSON listing of a table, and return the rules that belong to one fault."""
    rules = [item["rule"] for item in json.loads(output)["nftables"] if "rule" in item]
    return [
        InstalledNftRule(rule["chain"], rule["handle"], _count_packets(rule["expr"]))
        for rule in rules
        if rule.get("comment") == str(fault_id)
    ]


def _count_packets(expressions: Sequence[Any]) -> int:
    """Return the total of the packet counters among an nft rule's JSON expressions."""
    return sum(
        expression["counter"]["packets"] for expression in expressions if "counter" in expression
    )
