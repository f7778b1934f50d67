"""Observe the traffic that leaves a node's network namespace without passing through a relay.

nftables counts the packets that a node sends on the connections that it has opened, by destination
and size. The kernel has no such counters for Unix sockets, so their table is sampled. Name lookups
and traffic within one node are left out.
"""

from __future__ import annotations

import asyncio
import json
from collections import Counter, defaultdict
from collections.abc import Collection, Iterator, Sequence
from contextlib import suppress
from typing import NamedTuple

from weaklink.apps.intercept.traffic import TrafficFlow, TrafficKind
from weaklink.apps.intercept.unix_sockets import UnixPeerSource
from weaklink.harness.base.error_codes import ErrorCode
from weaklink.harness.base.errors import InfrastructureError
from weaklink.harness.drivers.live.links.connections import SocketAddress
from weaklink.harness.drivers.live.platforms.host import Host

TABLE = "weaklink_traffic"
_KEY = "ip daddr . meta l4proto . th dport . meta length"
_RULES = f"""
table ip {TABLE} {{ }}
delete table ip {TABLE}
table ip {TABLE} {{
    set sent {{ typeof {_KEY}; flags dynamic; size 1000000; }}
    chain count {{
        type filter hook postrouting priority 0;
        meta mark $relay_mark accept
        th dport 53 accept
        ct direction original tcp flags & psh == psh add @sent {{ {_KEY} counter }}
        ct direction original meta l4proto udp add @sent {{ {_KEY} counter }}
    }}
}}
"""
_UNUSED_MARK = 0xFFFFFFFF


class MonitoredNode(NamedTuple):
    """A node with its own network namespace."""

    service: str
    host: Host
    unix_table: UnixPeerSource


class BypassMonitor:
    """Observes some nodes. The creator must `close` it.

    Args:
        relay_address: The address at which the relays listen, unless that is the sender's own.
        relay_mark: The mark of the relays' packets, if they connect from the nodes' namespaces.
        host_services: Addresses in every namespace that lead to servers outside the system.
    """

    def __init__(
        self,
        nodes: Sequence[MonitoredNode],
        *,
        relay_address: str = "",
        relay_mark: int = _UNUSED_MARK,
        host_services: Collection[SocketAddress] = (),
    ) -> None:
        self._nodes = nodes
        self._host_services = host_services
        self._relay_address = relay_address
        self._relay_mark = relay_mark
        self._services = {node.host.address: node.service for node in nodes}
        self._unix_flows: dict[TrafficFlow, None] = {}
        self._samplers: list[asyncio.Task[None]] = []

    async def install_counters(self) -> bool:
        """Count packets from zero, and return whether the hosts support that.

        This must precede the first connection, so that the kernel knows which end has opened it.
        """
        script = f"define relay_mark = {self._relay_mark}{_RULES}".encode()
        commands = (node.host.run(["nft", "--file", "-"], input=script) for node in self._nodes)
        return not any(result.exit_code for result in await asyncio.gather(*commands))

    async def start(self) -> None:
        """Forget the traffic so far, which belongs to the startup of the system."""
        await self.install_counters()
        self._samplers = [
            asyncio.create_task(self._sample_unix_sockets(node)) for node in self._nodes
        ]

    async def _sample_unix_sockets(self, node: MonitoredNode) -> None:
        paths: list[str] = []
        with suppress(InfrastructureError):  # The host is lost, which `list_flows` reports.
            while True:
                paths += await node.unix_table.wait_for_peers(paths)
                flows = (TrafficFlow(TrafficKind.UNIX_SOCKET, node.service, path) for path in paths)
                self._unix_flows |= dict.fromkeys(flows)

    async def list_flows(self) -> list[TrafficFlow]:
        """Return the flows since `start`, or raise InfrastructureError."""
        flows = defaultdict[TrafficFlow, Counter[int]](Counter)
        for node in self._nodes:
            listing = await node.host.run(["nft", "--json", "list", "set", "ip", TABLE, "sent"])
            if listing.exit_code:
                message = f"cannot read the packet counters of {node.service}: {listing.first_line}"
                raise InfrastructureError(message, code=ErrorCode.HOST_CALL_FAILED)
            for packets in _parse_counters(listing.stdout):
                if flow := self._identify_flow(node, packets):
                    flows[flow][packets.size] += packets.number
        return [*(flow.with_messages(sizes) for flow, sizes in flows.items()), *self._unix_flows]

    def _identify_flow(self, node: MonitoredNode, packets: _PacketCount) -> TrafficFlow | None:
        """Return the flow to which packets belong, or None if they did not bypass the relays."""
        address = packets.address
        port = packets.port
        is_local = address.startswith("127.") or address == node.host.address
        if is_local and (address, port) not in self._host_services:
            return None
        kind = TrafficKind.DIRECT if address in self._services else TrafficKind.EXTERNAL
        if packets.protocol in ("udp", 17):  # A host without /etc/protocols lists the number.
            kind = TrafficKind.DATAGRAM
        elif address == self._relay_address:
            return None
        return TrafficFlow(kind, node.service, self._services.get(address, address), port)

    def close(self) -> None:
        """Stop sampling, and close the nodes' tables."""
        for sampler in self._samplers:
            sampler.cancel()
        for node in self._nodes:
            node.unix_table.close()


class _PacketCount(NamedTuple):
    address: str
    protocol: str | int
    port: int
    size: int
    number: int


def _parse_counters(output: bytes) -> Iterator[_PacketCount]:
    (listing,) = [item["set"] for item in json.loads(output)["nftables"] if "set" in item]
    for element in (item["elem"] for item in listing.get("elem", ())):
        yield _PacketCount._make((*element["val"]["concat"], element["counter"]["packets"]))
