"""NAT rules that let nodes in separate network namespaces appear to share one loopback.

Programs are usually configured for one machine first: they listen on 127.0.0.1 and find each other
there by port. Some, such as Redis, distrust connections from other addresses. To run them
unchanged, nftables rules in each namespace redirect a connection to another node's port on
127.0.0.1 to that node, and make incoming connections appear to come from 127.0.0.1. The rules also
record all connection attempts, so that unreachable services can be reported.

Programs may open more ports than they are given; Redis Cluster adds 10000 to its port. The
controller discovers such ports during the run and adds them with `format_port_map`.

IPv6 is disabled, because no rule can redirect ::1. "localhost" therefore always means 127.0.0.1.
"""

from __future__ import annotations

import json
from collections.abc import Collection, Iterable, Mapping, Sequence

from weaklink.harness.drivers.live.links.connections import SocketAddress as Address
from weaklink.harness.interfaces.node_address import NodeAddress

PortMap = Mapping[int, Address]  # The destination of each loopback port of another node.

TABLE_NAME = "weaklink_localhost"
LOOPBACK_NETWORK = "127.0.0.0/8"
UPDATE_COMMAND = ["nft", "--file", "-"]  # Reads the output of `format_port_map`.
LIST_ATTEMPTS_COMMAND = ["nft", "--json", "list", "set", "ip", TABLE_NAME, "asked"]


def build_install_command(own_address: str) -> list[str]:
    """Return the shell command that sets up NAT in a node's network namespace.

    The NAT rules redirect connections to 127.0.0.1. The command reads these rules, the output of
    `format_nat_table`, on stdin.

    The command also routes every address outside the nodes' network to the loopback device. A
    connection to such an address is then refused immediately and recorded. A program that looks up
    its machine's address gets `own_address`.
    """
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
    """Return the nft script that redirects ports on 127.0.0.1 to the nodes in `port_map`.

    The script is for the network namespace that has `own_addresses`. With `hide_source`, incoming
    connections appear to come from 127.0.0.1. TCP relays need the real source address.
    """
    own_set = f"{{ {', '.join(own_addresses)} }}"
    syn_match = "tcp flags & (syn | ack) == syn"
    input_rules = ["iifname != lo snat to 127.0.0.1"] if hide_source else []
    chains = {
        "type nat hook prerouting priority -100": [
            # These match any socket. Unlike `wildcard`, that includes one in TIME_WAIT, which a
            # new connection finds in place of the listener if it reuses a port.
            *(f"ip daddr {own_set} socket transparent {flag} accept" for flag in (0, 1)),
            f"ip daddr {own_set} ip protocol {{ tcp, udp }} dnat to 127.0.0.1",
        ],
        "type nat hook output priority -100": [
            "oifname lo ip protocol { tcp, udp } dnat ip to th dport map @ways"
        ],
        "type nat hook postrouting priority 100": [
            f"ip saddr {LOOPBACK_NETWORK} oifname != lo masquerade"
        ],
        "type nat hook input priority 100": input_rules,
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
    """Return the nft script that replaces a namespace's port redirections with `port_map`."""
    elements = ", ".join(
        f"{port} : {host} . {target_port}" for port, (host, target_port) in port_map.items()
    )
    add = f"add element ip {TABLE_NAME} ways {{ {elements} }}\n" if port_map else ""
    return f"flush map ip {TABLE_NAME} ways\n{add}"


def format_redirect_table(targets: Mapping[Address, Address]) -> str:
    """Return the nft script that redirects TCP connections, for a node with its own address."""
    rules = "".join(
        f"ip daddr {host} tcp dport {port} dnat to {target_host}:{target_port}\n"
        for (host, port), (target_host, target_port) in targets.items()
    )
    chain = f"chain redirects {{ type nat hook output priority -100;\n{rules}}}"
    return f"table ip {TABLE_NAME} {{\n{chain}\n}}\n"


def find_unreachable_services(
    nft_output: bytes, node_addresses: Iterable[NodeAddress], host_ports: Collection[int]
) -> list[str]:
    """Return each "address:port" outside the run that programs tried to connect to.

    Args:
        nft_output: The output of LIST_ATTEMPTS_COMMAND.
        node_addresses: The addresses that belong to the run.
        host_ports: The ports that are open in the machine's real network. Attempts to reach other
            loopback ports are ignored.
    """
    nodes = list(node_addresses)
    ports = {port for node in nodes for port in node.ports.values()}
    addresses = {node.address for node in nodes}
    (listing,) = [item["set"] for item in json.loads(nft_output)["nftables"] if "set" in item]

    services = []
    for element in listing.get("elem", ()):
        address, port = element["concat"]
        if address in addresses:
            continue
        is_host_service = port in host_ports and port not in ports
        if is_host_service or not address.startswith("127."):
            services.append(f"{address}:{port}")
    return services
