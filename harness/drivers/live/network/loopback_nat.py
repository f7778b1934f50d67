"""Nodes that seem to share one machine, though each has a network of its own.

Programs are tried on one machine first: they listen at 127.0.0.1, look for one another there, each
at a port of its own, and some trust nobody who comes from elsewhere, as Redis does. All that stays
as it is. By rules of nft, in each node's network, whoever connects to 127.0.0.1 at the port of
another node reaches that one, and whoever comes in seems to come from there. The rules also keep in
mind what else was looked for in vain.

Programs open more ports than they are given: Redis Cluster adds 10000 to its own. So while they run
it is looked up where else they listen, and added (`led`).

There is no IPv6, whose ::1 no rule can lead elsewhere: then "localhost" is 127.0.0.1 to everybody.
"""

from __future__ import annotations

import json
from collections.abc import Collection, Iterable, Mapping, Sequence

from weaklink.harness.contracts.external_system import NodeAddress
from weaklink.harness.drivers.live.network.connections import Place as Address

Ways = Mapping[int, Address]  # where a port of 127.0.0.1 leads that is another node's

TABLE = "weaklink_localhost"
LOOPBACK = "127.0.0.0/8"
CHANGE = ["nft", "--file", "-"]  # the one that takes what is `led`
LISTING = ["nft", "--json", "list", "set", "ip", TABLE, "asked"]


def lay(me: str) -> list[str]:
    """The command that takes a `table`, for the network at this address. All addresses but the
    nodes' become this network's, where nobody else listens: whoever connects there is refused at
    once, and it is known what he wanted. Who asks for the machine's address is told this one."""
    six = "/proc/sys/net/ipv6/conf/all/disable_ipv6"
    script = f"""
echo 1 > /proc/sys/net/ipv4/conf/all/route_localnet
test ! -e {six} || echo 1 > {six}
ip route add local default dev lo src {me} table main
exec nft --file -
"""
    return ["sh", "-e", "-c", script]


def table(me: Sequence[str], ways: Ways, *, hides: bool = True) -> str:
    """The rules for a network at these addresses, as nft wants them. `hides`: whoever comes in
    seems to come from 127.0.0.1; relays want to know who it is."""
    own = f"{{ {', '.join(me)} }}"
    new = "tcp flags & (syn | ack) == syn"
    chains = {
        "type nat hook prerouting priority -100": [
            *(f"ip daddr {own} socket wildcard {is_any} accept" for is_any in (0, 1)),
            f"ip daddr {own} ip protocol {{ tcp, udp }} dnat to 127.0.0.1",
        ],
        "type nat hook output priority -100": [
            "oifname lo ip protocol { tcp, udp } dnat ip to th dport map @ways"
        ],
        "type nat hook postrouting priority 100": [f"ip saddr {LOOPBACK} oifname != lo masquerade"],
        "type nat hook input priority 100": ["iifname != lo snat to 127.0.0.1"] * hides,
        "type filter hook output priority 0": [f"{new} add @asked {{ ip daddr . tcp dport }}"],
    }
    sets = """
set asked { type ipv4_addr . inet_service; flags dynamic; size 4096; }
map ways { type inet_service : ipv4_addr . inet_service; }
"""
    rules = "\n".join(
        f"chain c{i} {{ {hook};\n{chr(10).join(lines)}\n}}"
        for i, (hook, lines) in enumerate(chains.items())
    )
    return f"table ip {TABLE} {{{sets}{rules}\n}}\n{led(ways)}"


def led(ways: Ways) -> str:
    """What makes these the ways of a network that has a `table`."""
    elements = ", ".join(f"{port} : {host} . {there}" for port, (host, there) in ways.items())
    add = f"add element ip {TABLE} ways {{ {elements} }}\n" if ways else ""
    return f"flush map ip {TABLE} ways\n{add}"


def missed(listed: bytes, known: Iterable[NodeAddress], machine: Collection[int]) -> list[str]:
    """What was looked for in a network that has only the `known` places, from what LISTING says; of
    127.0.0.1 only what `machine` has, the ports at which somebody listens outside of it."""
    places = list(known)
    ports = {port for place in places for port in place.ports.values()}
    addresses = {place.address for place in places}
    (listing,) = [item["set"] for item in json.loads(listed)["nftables"] if "set" in item]
    return [
        f"{address}:{port}"
        for address, port in (one["concat"] for one in listing.get("elem", ()))
        if address not in addresses
        and ((port in machine and port not in ports) or not address.startswith("127."))
    ]
