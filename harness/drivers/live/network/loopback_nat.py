"""Nodes that seem to share one machine, though each has a network of its own.

Programs are tried on one machine first: they listen at 127.0.0.1, look for one another there, each
at a port of its own, and some trust nobody who comes from elsewhere, as Redis does. All that stays
as it is. By rules of nft, in each node's network, whoever connects to 127.0.0.1 at the port of
another node reaches that one, and whoever comes in seems to come from there. The rules also keep in
mind what else was looked for in vain.

Programs open more ports than they are given: Redis Cluster adds 10000 to its own. So while they run
it is looked up where else they listen, and added (`format_port_map`).

There is no IPv6, whose ::1 no rule can lead elsewhere: then "localhost" is 127.0.0.1 to everybody.
"""

from __future__ import annotations

import json
from collections.abc import Collection, Iterable, Mapping, Sequence

from weaklink.harness.contracts.external_system import NodeAddress
from weaklink.harness.drivers.live.network.connections import SocketAddress as Address

PortMap = Mapping[int, Address]  # where a port of 127.0.0.1 leads that is another node's

TABLE_NAME = "weaklink_localhost"
LOOPBACK_NETWORK = "127.0.0.0/8"
UPDATE_COMMAND = ["nft", "--file", "-"]  # the one that takes what is `led`
LIST_ATTEMPTS_COMMAND = ["nft", "--json", "list", "set", "ip", TABLE_NAME, "asked"]


def build_install_command(own_address: str) -> list[str]:
    """The command that takes a `format_nat_table`, for the network at this address. All addresses but the
    nodes' become this network's, where nobody else listens: whoever connects there is refused at
    once, and it is known what he wanted. Who asks for the machine's address is told this one."""
    disable_ipv6 = "/proc/sys/net/ipv6/conf/all/disable_ipv6"
    script = f"""
echo 1 > /proc/sys/net/ipv4/conf/all/route_localnet
test ! -e {disable_ipv6} || echo 1 > {disable_ipv6}
ip route add local default dev lo src {own_address} table main
exec nft --file -
"""
    return ["sh", "-e", "-c", script]


def format_nat_table(
    own_addresses: Sequence[str], port_map: PortMap, *, hide_source: bool = True
) -> str:
    """The rules for a network at these addresses, as nft wants them. `hide_source`: whoever comes in
    seems to come from 127.0.0.1; relays want to know who it is."""
    own_set = f"{{ {', '.join(own_addresses)} }}"
    syn_match = "tcp flags & (syn | ack) == syn"
    chains = {
        "type nat hook prerouting priority -100": [
            *(f"ip daddr {own_set} socket wildcard {wildcard} accept" for wildcard in (0, 1)),
            f"ip daddr {own_set} ip protocol {{ tcp, udp }} dnat to 127.0.0.1",
        ],
        "type nat hook output priority -100": [
            "oifname lo ip protocol { tcp, udp } dnat ip to th dport map @ways"
        ],
        "type nat hook postrouting priority 100": [
            f"ip saddr {LOOPBACK_NETWORK} oifname != lo masquerade"
        ],
        "type nat hook input priority 100": ["iifname != lo snat to 127.0.0.1"] * hide_source,
        "type filter hook output priority 0": [
            f"{syn_match} add @asked {{ ip daddr . tcp dport }}"
        ],
    }
    sets = """
set asked { type ipv4_addr . inet_service; flags dynamic; size 4096; }
map ways { type inet_service : ipv4_addr . inet_service; }
"""
    rules = "\n".join(
        f"chain c{i} {{ {hook};\n{chr(10).join(lines)}\n}}"
        for i, (hook, lines) in enumerate(chains.items())
    )
    return f"table ip {TABLE_NAME} {{{sets}{rules}\n}}\n{format_port_map(port_map)}"


def format_port_map(port_map: PortMap) -> str:
    """What makes these the ways of a network that has a `format_nat_table`."""
    elements = ", ".join(
        f"{port} : {host} . {target_port}" for port, (host, target_port) in port_map.items()
    )
    add = f"add element ip {TABLE_NAME} ways {{ {elements} }}\n" if port_map else ""
    return f"flush map ip {TABLE_NAME} ways\n{add}"


def find_unreachable_services(
    nft_output: bytes, node_addresses: Iterable[NodeAddress], host_ports: Collection[int]
) -> list[str]:
    """What was looked for in a network that has only the `node_addresses` places, from what LISTING says; of
    127.0.0.1 only what `host_ports` has, the ports at which somebody listens outside of it."""
    nodes = list(node_addresses)
    ports = {port for node in nodes for port in node.ports.values()}
    addresses = {node.address for node in nodes}
    (listing,) = [item["set"] for item in json.loads(nft_output)["nftables"] if "set" in item]
    return [
        f"{address}:{port}"
        for address, port in (element["concat"] for element in listing.get("elem", ()))
        if address not in addresses
        and ((port in host_ports and port not in ports) or not address.startswith("127."))
    ]
