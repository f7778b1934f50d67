"""A fabric of TCP relays, for external programs on one machine. It does not need root.

A relay stands in front of each port of each node, and programs are given the relays' addresses for
their peers. A relay forwards a byte stream, so it can hold back or delay data and reset
connections, but cannot duplicate or reorder messages. During a partition, data waits until the link
heals, as if TCP retransmitted it, and connection attempts get no response. Packet loss resets the
connection.

Each node has separate relays to every other node, so a relay knows the source of a connection. If
nodes identify their peers by address alone, that address must be the same for all. One relay then
serves all sources, and peer_identity.py identifies each of them. That happens too late for programs
that ignore LD_PRELOAD and share the machine's network: they can connect across a partition, but no
data passes.

A program that learns the real addresses of its peers bypasses the relays. The run then reports that
the partition had no effect.
"""

from __future__ import annotations

import asyncio
import socket
from collections import Counter
from collections.abc import Callable

from weaklink.harness.base.durations import SECOND
from weaklink.harness.base.install_hints import NETEM_HINT
from weaklink.harness.contracts.external_system import NodeAddress, NodeAddresses
from weaklink.harness.contracts.nemesis import (
    CLIENTS,
    DirectedLink,
    DropLinks,
    ShapeLinks,
)
from weaklink.harness.drivers.live.network import peer_identity
from weaklink.harness.drivers.live.network.fabric import NetworkFabric
from weaklink.harness.drivers.live.network.tcp_relay import RelayGroup, TcpRelay
from weaklink.harness.history.node_state import NodeId


class TcpRelayFabric(RelayGroup, NetworkFabric):
    """A fabric of relays that run in the controller's process and listen on `address`.

    Call `create_relays` once the nodes have ports, and `admit_connections` when a node is up.
    """

    kind = "relays"

    def __init__(self, seed: str, address: str) -> None:
        super().__init__(seed)
        self._address = address
        self._syn_patterns: dict[NodeId, peer_identity.SynPattern] = {}
        self._admitted: set[tuple[NodeId, bool]] = set()  # (node, for_clients)
        self._active_faults: dict[str, DropLinks | ShapeLinks] = {}
        self._counts: dict[str, Counter[str]] = {}
        # `dropped` at each fault's start.
        self._drop_baselines: dict[str, dict[TcpRelay, int]] = {}
        self._healed = asyncio.Condition()

    def create_relays(
        self,
        addresses: NodeAddresses,
        identify_caller: Callable[[socket.socket], NodeId],
        *,
        by_name: bool,
    ) -> dict[NodeId, NodeAddresses]:
        """Create a TCP relay in front of each port of each node.

        Args:
            addresses: Where the nodes really listen.
            identify_caller: Returns the node that opened a connection, or "" if it is unknown. It
                is used if the SYN packet does not identify the node.
            by_name: Whether nodes identify their peers by name, so that each can be given different
                addresses for them.

        Returns:
            For each node and for CLIENTS, the relay addresses through which it must reach the
                nodes.
        """
        self._syn_patterns = peer_identity.assign_syn_patterns(addresses)

        def create_relays_to(target: NodeAddress, *sources: NodeId) -> NodeAddress:
            """Create a relay for each port of `target`, and return the relays' address."""
            ports = {}
            for name, port in target.ports.items():

                def on_accept(relay: TcpRelay, sock: socket.socket, port: int = port) -> None:
                    source = (
                        sources[0]
                        if len(sources) == 1
                        else self._identify_source(sock, identify_caller)
                    )
                    self._start_forwarding((source, target.name), (target.address, port), sock)

                relay = TcpRelay(target.name, sources, self._address, on_accept)
                self._relays.append(relay)
                ports[name] = relay.port
            return NodeAddress(target.name, self._address, ports, target.advertised_address)

        shared = {
            target: create_relays_to(address, *(source for source in addresses if source != target))
            for target, address in addresses.items()
        }
        routes: dict[NodeId, NodeAddresses] = {
            source: {
                target: create_relays_to(address, source)
                if by_name and source != target
                else shared[target]
                for target, address in addresses.items()
            }
            for source in addresses
        }
        return routes | {
            CLIENTS: {
                target: create_relays_to(address, CLIENTS) for target, address in addresses.items()
            }
        }

    def _identify_source(
        self, sock: socket.socket, identify_caller: Callable[[socket.socket], NodeId]
    ) -> NodeId:
        return peer_identity.identify_by_syn(sock, self._syn_patterns) or identify_caller(sock)

    def admit_connections(self, node: NodeId, *, for_clients: bool) -> None:
        """Let a node's peers, or its clients, connect to it again."""
        self._admitted.add((node, for_clients))
        self._update_relays()

    def refuse_connections(self, node: NodeId) -> None:
        """Refuse connections to a node that is down, as its machine would."""
        self._admitted -= {(node, True), (node, False)}
        self._update_relays()

    def _update_relays(self) -> None:
        """Make each relay accept, drop or refuse connections, according to the current faults."""
        cut_links = {
            link
            for fault in self._active_faults.values()
            if isinstance(fault, DropLinks)
            for link in fault.links
        }
        for relay in self._relays:
            links_by_source = {
                source: {(source, relay.node), (relay.node, source)} for source in relay.sources
            }
            blocked = [
                source
                for source, links in links_by_source.items()
                if not cut_links.isdisjoint(links)
            ]
            if blocked and len(blocked) == len(links_by_source):
                relay.listen(None)
            elif (relay.node, CLIENTS in relay.sources) in self._admitted:
                relay.listen(
                    [
                        self._syn_patterns[source]
                        for source in blocked
                        if source in self._syn_patterns
                    ]
                )
            else:
                relay.refuse_connections()

    async def _wait_until_healed(self, link: DirectedLink) -> None:
        """Wait until all partitions that currently cut `link` are healed.

        Each of those partitions counts the held-back data as dropped.
        """
        cut_tags = [
            tag
            for tag, fault in self._active_faults.items()
            if isinstance(fault, DropLinks) and link in fault.links
        ]
        if not cut_tags:
            return
        for tag in cut_tags:
            self._counts[tag]["dropped"] += 1
        async with self._healed:
            await self._healed.wait_for(
                lambda: not any(tag in self._active_faults for tag in cut_tags)
            )

    def _shape_chunk(self, link: DirectedLink) -> float:
        if self._should_reset(link):
            raise ConnectionResetError
        return self._sample_delay_s(link)

    def _sample_delay_s(self, link: DirectedLink) -> float:
        """Return a random delay in seconds for the next data on a link, from its active faults.

        Each fault that contributes increments its "delayed" counter.
        """
        delay = 0
        for tag, fault in self._active_faults.items():
            if (
                isinstance(fault, ShapeLinks)
                and link in fault.links
                and (fault.delay or fault.jitter)
            ):
                delay += max(0, fault.delay + int(self._rng.uniform(-fault.jitter, fault.jitter)))
                self._counts[tag]["delayed"] += 1
        return delay / SECOND

    def _should_reset(self, link: DirectedLink) -> bool:
        """Return whether to reset a connection on `link` now, to simulate packet loss.

        Each active loss fault on the link causes a reset with its loss probability, and counts the
        reset as "lost".
        """
        for tag, fault in self._active_faults.items():
            if (
                isinstance(fault, ShapeLinks)
                and link in fault.links
                and self._rng.random() < fault.loss
            ):
                self._counts[tag]["lost"] += 1
                return True
        return False

    def unsupported_reason(self, action: DropLinks | ShapeLinks) -> str:
        """Return why TCP relays cannot apply this link fault, or "" if they can."""
        if isinstance(action, ShapeLinks) and (action.duplicate or action.reorder):
            return f"TCP relays cannot duplicate or reorder packets; that requires {NETEM_HINT}"
        return ""

    async def apply_fault(self, action: DropLinks | ShapeLinks) -> None:
        """Start blocking, delaying or resetting the relayed connections on the action's links."""
        self._active_faults[action.tag], self._counts[action.tag] = action, Counter()
        self._update_relays()
        self._drop_baselines[action.tag] = {relay: relay.dropped for relay in self._relays}

    async def heal_fault(self, tag: str) -> dict[str, int]:
        """Heal a link fault, and return how much traffic it affected."""
        baselines, action = self._drop_baselines.pop(tag), self._active_faults[tag]
        if isinstance(action, DropLinks):
            for relay, count in baselines.items():
                links = {(source, relay.node) for source in relay.sources}
                links |= {(target, source) for source, target in links}
                if not links.isdisjoint(action.links):
                    self._counts[tag]["dropped"] += max(0, relay.dropped - count)
        async with self._healed:
            del self._active_faults[tag]
            self._healed.notify_all()
        self._update_relays()
        return dict(self._counts.pop(tag))

    async def collect_traffic(self) -> dict[str, int]:
        """Return `{"passed": count}`, the number of chunks of data that the relays forwarded."""
        return {"passed": self.forwarded_chunks}
