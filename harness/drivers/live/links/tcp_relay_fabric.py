"""A fabric of TCP relays, for external programs on one machine. It does not need root.

A relay stands in front of each port of each node, and programs are given the relays' addresses for
their peers. A relay forwards a byte stream, so it can hold back or delay data and reset
connections, but cannot duplicate or reorder messages. During a partition, data waits until the link
heals, as if TCP retransmitted it, and connection attempts get no response. A partition loses a
reset, and whatever a closed socket would have stopped retransmitting. Packet loss delays data.

Each node has separate relays to every other node, so a relay knows the source of a connection. If
nodes identify their peers by address alone, that address must be the same for all. One relay then
serves all sources, and peer_identity.py identifies each of them. That happens too late for programs
that ignore LD_PRELOAD and share the machine's network: they can connect across a partition, but no
data passes.

A program that learns the real addresses of its peers bypasses the relays. bypass_watch.py notices
that, and the run then has no verdict.
"""

from __future__ import annotations

import asyncio
import socket
import time
from collections import Counter
from collections.abc import Callable, Iterable

from msgspec.structs import replace

from weaklink.harness.base.durations import SECOND
from weaklink.harness.base.install_hints import NETEM_HINT
from weaklink.harness.drivers.live.links import peer_identity
from weaklink.harness.drivers.live.links.fabric import NetworkFabric, sum_peer_messages
from weaklink.harness.drivers.live.links.tcp_info import read_tcp_activity
from weaklink.harness.drivers.live.links.tcp_relay import (
    AbandonedConnectionError,
    RelayDirection,
    RelayGroup,
    TcpRelay,
)
from weaklink.harness.history.node_state import NodeId
from weaklink.harness.interfaces.node_address import NodeAddress, NodeAddresses
from weaklink.nemesis.actions import CLIENTS, DirectedLink, DropLinks, ShapeLinks
from weaklink.nemesis.runtime.tcp_settings import (
    FIRST_TIMEOUT,
    MIN_RETRANSMIT_DELAY,
    get_orphan_timeout,
)

HALF_OPEN_POLL_INTERVAL_S = 0.1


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
        self._cut_at: dict[DirectedLink, float] = {}  # The start of each link's latest partition.
        self._healed = asyncio.Condition()

    @property
    def ports(self) -> list[int]:
        """The relays' ports, in the order of their creation."""
        return [relay.port for relay in self._relays]

    def create_relays(
        self,
        addresses: NodeAddresses,
        identify_caller: Callable[[socket.socket], NodeId],
        *,
        by_name: bool,
        relay_ports: Iterable[int] = (),
    ) -> dict[NodeId, NodeAddresses]:
        """Create a TCP relay in front of each port of each node.

        Args:
            addresses: Where the nodes really listen.
            identify_caller: Returns the node that opened a connection, or "" if it is unknown. It
                is used if the SYN packet does not identify the node.
            by_name: Whether nodes identify their peers by name, so that each can be given different
                addresses for them.
            relay_ports: The `ports` of an earlier run, to use them again.

        Returns:
            For each node and for CLIENTS, the relay addresses through which it must reach the
                nodes.
        """
        self._syn_patterns = peer_identity.assign_syn_patterns(addresses)
        unused_ports = iter(relay_ports)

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

                relay = TcpRelay(
                    target.name, sources, self._address, on_accept, port=next(unused_ports, 0)
                )
                self._relays.append(relay)
                ports[name] = relay.port
            return replace(target, address=self._address, ports=ports)

        shared = {
            target: create_relays_to(address, *(source for source in addresses if source != target))
            for target, address in addresses.items()
        }

        def find_route(source: NodeId, target: NodeId) -> NodeAddress:
            if source == CLIENTS or (by_name and source != target):
                return create_relays_to(addresses[target], source)
            return shared[target]

        return {
            source: {target: find_route(source, target) for target in addresses}
            for source in (*addresses, CLIENTS)
        }

    def count_messages(self) -> Counter[NodeId]:
        """Return how many chunks of data each node has exchanged with others."""
        return sum_peer_messages(self.chunks_by_link)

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

    def _find_partitions(self, link: DirectedLink) -> list[str]:
        return [
            tag
            for tag, fault in self._active_faults.items()
            if isinstance(fault, DropLinks) and link in fault.links
        ]

    async def _wait_until_healed(self, link: DirectedLink) -> None:
        """Wait until no partition cuts `link`. Each current one counts the data as dropped."""
        if not (tags := self._find_partitions(link)):
            return
        for tag in tags:
            self._counts[tag]["dropped"] += 1
        async with self._healed:
            await self._healed.wait_for(lambda: not self._find_partitions(link))

    async def _wait_for_delivery(self, direction: RelayDirection) -> None:
        """Wait for as long as partitions and packet loss would delay data over real TCP.

        Raises:
            AbandonedConnectionError: If the sender has given up during a partition.
        """
        link = direction.link
        started = time.monotonic()
        if self._find_partitions(link):
            await self._wait_until_healed(link)
            activity = read_tcp_activity(direction.sender)
            has_expired = time.monotonic() - started > get_orphan_timeout(link[0]) / SECOND
            if direction.sender.is_closing() or (has_expired and activity and not activity.is_open):
                raise AbandonedConnectionError(direction)

        await self._wait_for_acknowledgment(direction)
        delay = MIN_RETRANSMIT_DELAY
        while self._is_lost(link):
            await asyncio.sleep(delay / SECOND)
            delay = min(2 * delay, SECOND)

    async def _wait_for_acknowledgment(self, direction: RelayDirection) -> None:
        """Stall a direction soon after it sends data while the opposite link is cut."""
        source, target = direction.link
        if not self._find_partitions((target, source)):
            return
        if direction.unacked_since < self._cut_at[target, source]:
            direction.unacked_since = time.monotonic()
        elif time.monotonic() - direction.unacked_since > FIRST_TIMEOUT / SECOND:
            await self._wait_until_healed((target, source))

    async def _wait_while_half_open(self, direction: RelayDirection, *, is_lost: bool) -> None:
        """After a lost reset, wait until the receiver sends data, a FIN or a keepalive probe."""
        link = direction.link
        if not (is_lost or self._find_partitions(link)):
            return
        cut_at = self._cut_at[link]
        await self._wait_until_healed(link)
        initial = activity = read_tcp_activity(direction.receiver)
        if initial is None or time.monotonic() - initial.idle_s > cut_at:
            return  # The receiver would now retransmit what it sent during the partition.
        while activity and activity.is_open and activity.segments == initial.segments:
            await asyncio.sleep(HALF_OPEN_POLL_INTERVAL_S)
            activity = read_tcp_activity(direction.receiver)
        await self._wait_until_healed(link)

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

    def _is_lost(self, link: DirectedLink) -> bool:
        """Choose whether packet loss affects one transmission on `link`, and count it if so."""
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
        """Start blocking or delaying the relayed connections on the action's links."""
        if isinstance(action, DropLinks):
            new_links = [link for link in action.links if not self._find_partitions(link)]
            self._cut_at |= dict.fromkeys(new_links, time.monotonic())
        self._active_faults[action.tag] = action
        self._counts[action.tag] = Counter()
        self._update_relays()
        self._drop_baselines[action.tag] = {relay: relay.dropped for relay in self._relays}

    async def heal_fault(self, tag: str) -> dict[str, int]:
        """Heal a link fault, and return how much traffic it affected."""
        baselines = self._drop_baselines.pop(tag)
        action = self._active_faults[tag]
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
