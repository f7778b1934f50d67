"""The nftables rules of a holder container, other than those of link faults."""

from __future__ import annotations

from collections.abc import Collection, Mapping

from weaklink.harness.drivers.live.links.connections import SocketAddress

TABLE = "weaklink_container"
RELAY_MARK = 0x10000000  # The packets of a relay's own connections, which are not redirected.
ENGINE_PORTS = (2375, 2376)
_RESET_TABLE = f"table ip {TABLE} {{ }}\ndelete table ip {TABLE}\n"


def format_table(allowed: Collection[str] | None, intercepted: Collection[str]) -> str:
    """Return the script that replaces the rules of an earlier run.

    A SYN to an intercepted port without a relay still arrives, so a closed port refuses it. But an
    open port's SYN-ACK is dropped, so TCP repeats the SYN until there is a relay. The SYN is not
    tracked, because NAT applies only to the first tracked packet of a connection.

    Args:
        allowed: The addresses that the node may connect to, or None for all. It may always look up
            names, and send to multicast and broadcast addresses.
        intercepted: The addresses that the node reaches over TCP only through relays.
    """
    lines = []
    if allowed is not None:
        lines += [
            "chain egress { type filter hook output priority 10;",
            "oifname lo accept",
            f"ip daddr {{ {', '.join(allowed)}, 127.0.0.0/8, 224.0.0.0/4 }} accept",
            "meta l4proto { tcp, udp } th dport 53 accept",
            "fib daddr type broadcast accept",
            "meta l4proto tcp reject with tcp reset",
            "reject",
            "}",
        ]
    if intercepted:
        handshake = f"{{ {', '.join(intercepted)} }} tcp flags & (syn | ack)"
        lines += [
            "set relayed { type ipv4_addr . inet_service; }",
            "chain relays { type nat hook output priority -100;",
            f"meta mark {RELAY_MARK:#x} accept",
            "}",
            "chain unrelayed_requests { type filter hook output priority -300;",
            f"meta mark {RELAY_MARK:#x} accept",
            "ip daddr . tcp dport @relayed accept",
            f"ip daddr {handshake} == syn notrack",
            "}",
            "chain unrelayed_replies { type filter hook input priority 10;",
            f"ip saddr {handshake} == syn | ack ct state invalid drop",
            "}",
        ]
    return f"{_RESET_TABLE}table ip {TABLE} {{\n" + "\n".join(lines) + "\n}\n"


def format_api_guard(nodes: Collection[str], engine_port: int | None) -> str:
    """Return the script that keeps a node with an external network away from engines' APIs."""
    ports = ", ".join(map(str, sorted({*ENGINE_PORTS, engine_port or ENGINE_PORTS[0]})))
    return (
        f"table ip {TABLE} {{\nchain engines {{ type filter hook output priority 10;\n"
        f"oifname != lo ip daddr != {{ {', '.join(nodes)} }} tcp dport {{ {ports} }} "
        "reject with tcp reset\n}\n}\n"
    )


def format_redirects(redirects: Mapping[SocketAddress, SocketAddress]) -> str:
    """Return the script that sends the connections for each intercepted port to its relay."""
    return "".join(
        f"add rule ip {TABLE} relays ip daddr {address} tcp dport {port} "
        f"dnat to {relay_address}:{relay_port}\n"
        f"add element ip {TABLE} relayed {{ {address} . {port} }}\n"
        for (address, port), (relay_address, relay_port) in redirects.items()
    )


def format_gate(redirects: Mapping[SocketAddress, int]) -> str:
    """Return the script that sends a command's connections to the gate's ports in its holder."""
    rules = [
        f"ip daddr {address} tcp dport {port} dnat to 127.0.0.1:{gate_port}"
        for (address, port), gate_port in redirects.items()
    ]
    lines = [
        f"table ip {TABLE} {{",
        "chain gate { type nat hook output priority -100;",
        f"meta mark {RELAY_MARK:#x} accept",
        *rules,
        "}\n}\n",
    ]
    return "\n".join(lines)
