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

If the plan has request-level faults, each connection also passes through an `HttpInterceptor`.

A program that learns the real addresses of its peers bypasses the relays. The run then reports that
the partition had no effect.
"""

from __future__ import annotations

import asyncio
import contextlib
import socket
import struct
from collections import Counter
from collections.abc import Callable, Collection, Sequence
from random import Random
from typing import TYPE_CHECKING

from weaklink.harness.base.durations import SECOND
from weaklink.harness.base.install_hints import NETEM_HINT
from weaklink.harness.contracts.external_system import NodeAddress, NodeAddresses
from weaklink.harness.contracts.nemesis import (
    CLIENTS,
    DirectedLink,
    DisruptRequests,
    DropLinks,
    ShapeLinks,
)
from weaklink.harness.contracts.request_faults import AffectedRequest
from weaklink.harness.contracts.steps import StepEvent, StepFault, StepReached, StepTracking
from weaklink.harness.drivers.live.network import peer_identity
from weaklink.harness.drivers.live.network.connections import SocketAddress as Address
from weaklink.harness.drivers.live.network.fabric import NetworkFabric
from weaklink.harness.drivers.live.network.http_relay import (
    CHUNK_BYTES,
    InjectedResetError,
    InterceptedConnection,
    InterceptedStream,
)
from weaklink.harness.history.node_state import NodeId

if TYPE_CHECKING:
    from weaklink.harness.injection.http_interceptor import RequestFaults
    from weaklink.harness.injection.step_interceptor import StepTracker

RESET_ON_CLOSE = struct.pack("ii", 1, 0)  # The value of SO_LINGER.
LISTEN_BACKLOG = 128

Streams = tuple[asyncio.StreamReader, asyncio.StreamWriter]


class TcpRelay:
    """A listener in front of one port of `node`, which accepts connections from `sources`."""

    def __init__(
        self,
        node: NodeId,
        sources: Sequence[NodeId],
        address: str,
        on_accept: Callable[[TcpRelay, socket.socket], None],
        bind: Callable[[Address], socket.socket] = peer_identity.bind_shared_socket,
    ) -> None:
        """Bind a free port of `address` for relaying to `node`, without accepting connections yet.

        `sources` are the nodes that will connect through it. `on_accept` receives this relay and
        each accepted socket. `bind` creates a socket that can share its address.
        """
        self.node, self.sources = node, sources
        self._on_accept, self._bind = on_accept, bind
        self._is_listening = False
        self._listener = bind((address, 0))
        self._blackhole = peer_identity.SynBlackhole(self._listener)

    @property
    def port(self) -> int:
        """The relay's port, which is bound even while it is not listening."""
        return int(self._listener.getsockname()[1])

    @property
    def dropped(self) -> int:
        """The number of connection attempts dropped since dropping was last enabled."""
        return self._blackhole.dropped

    def listen(self, blocked_patterns: Collection[peer_identity.SynPattern] | None) -> None:
        """Listen for connections, and silently drop the attempts that are blocked.

        An attempt is blocked if its SYN packet matches one of `blocked_patterns`. If
        `blocked_patterns` is None, all attempts are blocked.
        """
        if not self._is_listening:
            self._is_listening = True
            self._listener.listen(LISTEN_BACKLOG)
            asyncio.get_running_loop().add_reader(self._listener, self._accept)
        self._blackhole.drop_matching(blocked_patterns)

    def refuse_connections(self) -> None:
        """Stop listening, so that connections are refused, but keep the port bound."""
        if self._is_listening:
            listener = self._bind(self._listener.getsockname())
            self.close()
            self._listener, self._blackhole = listener, peer_identity.SynBlackhole(listener)

    def close(self) -> None:
        """Stop listening, and release the port."""
        if self._is_listening:
            self._is_listening = False
            asyncio.get_running_loop().remove_reader(self._listener)
        self._blackhole.close()
        self._listener.close()

    def _accept(self) -> None:
        """Accept one pending connection, and pass it to `on_accept`."""
        with contextlib.suppress(OSError):  # The peer has already disconnected.
            sock, _ = self._listener.accept()
            sock.setblocking(False)
            self._on_accept(self, sock)


class TcpRelayFabric(NetworkFabric):
    """A fabric of relays that run in the controller's process and listen on `address`.

    Call `create_relays` once the nodes have ports, and `admit_connections` when a node is up.

    Attributes:
        sources: The node on whose behalf a relay has connected, by the connection's local port.
    """

    kind = "relays"

    def __init__(self, seed: str, address: str) -> None:
        """Create a network layer of TCP relays, which will listen on the IP address `address`.

        `seed` seeds the random effects of link faults.
        """
        self._rng = Random(seed)
        self._address = address
        self._relays: list[TcpRelay] = []
        self._syn_patterns: dict[NodeId, peer_identity.SynPattern] = {}
        self._admitted: set[tuple[NodeId, bool]] = set()  # (node, for_clients)
        self._tasks: set[asyncio.Task[None]] = set()
        self._active_faults: dict[str, DropLinks | ShapeLinks] = {}
        self._counts: dict[str, Counter[str]] = {}
        # `dropped` at each fault's start.
        self._drop_baselines: dict[str, dict[TcpRelay, int]] = {}
        self._healed = asyncio.Condition()
        self._forwarded_chunks = 0
        self._request_faults: RequestFaults | None = None
        self._steps: StepTracker | None = None
        self.sources: dict[int, NodeId] = {}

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
        """Return the node that opened a connection, or "" if that is unknown.

        The SYN packet is examined first, and `identify_caller` is the fallback.
        """
        return peer_identity.identify_by_syn(sock, self._syn_patterns) or identify_caller(sock)

    def admit_connections(self, node: NodeId, *, for_clients: bool) -> None:
        """Let a node's peers, or its clients, connect to it again."""
        self._admitted.add((node, for_clients))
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

    def _start_forwarding(self, link: DirectedLink, target: Address, sock: socket.socket) -> None:
        """Forward an accepted connection to `target` in a background task."""
        task = asyncio.create_task(self._forward_connection(link, target, sock))
        self._tasks.add(task)
        task.add_done_callback(self._tasks.discard)

    async def _forward_connection(
        self, link: DirectedLink, target: Address, sock: socket.socket
    ) -> None:
        """Forward one connection to `target` until it is closed."""
        with contextlib.suppress(OSError), sock:
            reader, writer = await asyncio.open_connection(sock=sock)
            try:
                await self._wait_until_healed(link)
                upstream_reader, upstream_writer = await self._connect(link, target)
                self.sources[upstream_writer.get_extra_info("sockname")[1]] = link[0]
                try:
                    await self._forward_streams(
                        link, (reader, writer), (upstream_reader, upstream_writer)
                    )
                finally:
                    upstream_writer.transport.abort()
            except InjectedResetError:
                sock.setsockopt(socket.SOL_SOCKET, socket.SO_LINGER, RESET_ON_CLOSE)
            finally:
                writer.transport.abort()  # The closest equivalent of a refused connection.

    async def _connect(self, link: DirectedLink, target: Address) -> Streams:
        """Connect to `target` on behalf of the link's source, or raise OSError."""
        return await asyncio.open_connection(*target)

    async def _forward_streams(self, link: DirectedLink, client: Streams, server: Streams) -> None:
        """Forward both directions of a connection, until both have ended or one fails."""
        from_client: asyncio.StreamReader | InterceptedStream = client[0]
        from_server: asyncio.StreamReader | InterceptedStream = server[0]
        pumps = []
        connection: InterceptedConnection | None = None
        if self._steps is not None:
            interceptor = self._steps.create_interceptor(link, lambda: stepped.end_delay())
            stepped: InterceptedConnection = InterceptedConnection(interceptor)
            connection = stepped
        elif self._request_faults is not None:
            connection = InterceptedConnection(
                self._request_faults.create_interceptor(link, self._rng.random)
            )
        if connection:
            pumps += [connection.read_client(client[0]), connection.read_server(server[0])]
            from_client, from_server = connection.to_server, connection.to_client
        pumps += [
            self._forward_stream(link, from_client, server[1]),
            self._forward_stream((link[1], link[0]), from_server, client[1]),
        ]
        tasks = [asyncio.create_task(pump) for pump in pumps]
        try:
            await asyncio.gather(*tasks)
        finally:
            for task in tasks:
                task.cancel()
        for _, writer in (client, server):  # Send the data that is still buffered.
            writer.close()
            await writer.wait_closed()

    async def _forward_stream(
        self,
        link: DirectedLink,
        reader: asyncio.StreamReader | InterceptedStream,
        writer: asyncio.StreamWriter,
    ) -> None:
        """Forward one direction of a connection in order, applying the link's faults."""
        loop = asyncio.get_running_loop()
        deliver_at = 0.0
        while data := await reader.read(CHUNK_BYTES):
            await self._wait_until_healed(link)
            if self._should_reset(link):
                raise ConnectionResetError
            self._forwarded_chunks += 1
            deliver_at = max(deliver_at, loop.time() + self._sample_delay_s(link))
            if deliver_at > loop.time():
                loop.call_at(deliver_at, _write_if_open, writer, data)
            else:
                _write_if_open(writer, data)
                await writer.drain()
        await asyncio.sleep(max(0.0, deliver_at - loop.time()))
        await self._wait_until_healed(link)
        with contextlib.suppress(RuntimeError):  # The other end has closed.
            writer.write_eof()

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

    async def detach(self, node: NodeId) -> None:
        """Refuse connections to a node that is down, as its machine would."""
        self._admitted -= {(node, True), (node, False)}
        self._update_relays()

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

    def intercept_http(self, on_affected: Callable[[AffectedRequest], object]) -> None:
        """Parse the connections that are opened from now on, so that faults can affect requests."""
        from weaklink.harness.injection.http_interceptor import RequestFaults

        self._request_faults = RequestFaults(on_affected)

    def disrupt_requests(self, action: DisruptRequests) -> None:
        """Start failing or delaying the HTTP requests on the action's links."""
        assert self._request_faults is not None
        self._request_faults.add(action)

    def track_steps(
        self, tracking: StepTracking, on_report: Callable[[StepEvent | StepReached], object]
    ) -> None:
        """Pass the connections that are opened from now on through a `StepTracker`."""
        from weaklink.harness.injection.step_interceptor import StepTracker

        self._steps = StepTracker(tracking, on_report)

    def start_counting_steps(self) -> None:
        """Start to count steps, if they are tracked."""
        if self._steps is not None:
            self._steps.start()

    def end_step_fault(self, fault: StepFault) -> None:
        """Release the connection that a fault has stopped, or stop waiting for its step."""
        assert self._steps is not None
        self._steps.end_fault(fault)

    async def heal_fault(self, tag: str) -> dict[str, int]:
        """Heal a link fault, and return how much traffic or how many requests it affected."""
        if self._request_faults is not None and tag in self._request_faults.active:
            return self._request_faults.heal(tag)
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

    async def close(self) -> None:
        """Close all relays and their connections."""
        for relay in self._relays:
            relay.close()
        for task in self._tasks:
            task.cancel()
        await asyncio.gather(*self._tasks, return_exceptions=True)

    async def collect_traffic(self) -> dict[str, int]:
        """Return `{"passed": count}`, the number of chunks of data that the relays forwarded."""
        return {"passed": self._forwarded_chunks}


def _write_if_open(writer: asyncio.StreamWriter, data: bytes) -> None:
    """Write `data`, unless the connection has closed, for example because a node was killed."""
    with contextlib.suppress(RuntimeError):  # Raised by uvloop for a closed transport.
        if not writer.transport.is_closing():
            writer.write(data)
