"""The nftables rules of a holder container, other than those of link faults."""

from __future__ import annotations

import json
from collections.abc import Collection, Mapping

from weaklink.harness.drivers.live.network.connections import SocketAddress

TABLE = "weaklink_container"
RELAY_MARK = 0x10000000  # The packets of a relay's own connections, which are not redirected.
LIST_BLOCKED_COMMAND = ["nft", "--json", "list", "set", "ip", TABLE, "blocked"]
_RESET_TABLE = f"table ip {TABLE} {{ }}\ndelete table ip {TABLE}\n"


def format_table(
    allowed: Collection[str] | None, redirects: Mapping[SocketAddress, SocketAddress]
) -> str:
    """Return the script that replaces the rules of an earlier run.

    Args:
        allowed: The addresses that the node may connect to, or None for all. It may always look up
            names, and send to multicast and broadcast addresses.
        redirects: For a destination of TCP connections, the relay that receives them instead.
    """
    lines = ["set blocked { type ipv4_addr . inet_service; flags dynamic; size 256; }"]
    if allowed is not None:
        lines += [
            "chain egress { type filter hook output priority 10;",
            "oifname lo accept",
            f"ip daddr {{ {', '.join(allowed)}, 224.0.0.0/4 }} accept",
            "meta l4proto { tcp, udp } th dport 53 accept",
            "fib daddr type broadcast accept",
            "meta l4proto tcp add @blocked { ip daddr . tcp dport }",
            "meta l4proto tcp reject with tcp reset",
            "reject",
            "}",
        ]
    if redirects:
        lines += [
            "chain relays { type nat hook output priority -100;",
            f"meta mark {RELAY_MARK:#x} accept",
            *(
                f"ip daddr {address} tcp dport {port} dnat to {relay[0]}:{relay[1]}"
                for (address, port), relay in redirects.items()
            ),
            "}",
        ]
    return f"{_RESET_TABLE}table ip {TABLE} {{\n" + "\n".join(lines) + "\n}\n"


def parse_blocked(output: bytes) -> list[str]:
    """Return each "address:port" in the output of LIST_BLOCKED_COMMAND."""
    (listing,) = [item["set"] for item in json.loads(output)["nftables"] if "set" in item]
    return ["{}:{}".format(*element["concat"]) for element in listing.get("elem", ())]
