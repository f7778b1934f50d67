"""Links between programs on one machine, without root: in front of each node's ports are relays of
the harness, and the plan tells programs the relays' addresses as those of their peers.

A relay passes on a stream of bytes, so it can hold them back, delay them, and break connections; it
knows no messages that it could double. What is cut waits until the link is mended, as TCP sends it
again; what is lost takes its connection with it. Connecting through a cut link gets no answer.

Each node has relays of its own to every other, so that it is known who connects. Where nodes know
their peers by address alone, that has to be the same for all: then one relay stands for a node, and
callers.py says who connects. It cannot say so in time of programs that load no library and share
this machine's network: through a cut link these can connect, but nothing comes. A program that
learns the real addresses of its peers goes past the relays: then nothing was held back, and the run
says that the partition did nothing.
"""

from __future__ import annotations

import asyncio
import contextlib
import socket
from collections import Counter
from collections.abc import Callable, Collection, Sequence
from random import Random

from weaklink.harness.base.durations import SECOND
from weaklink.harness.base.install_hints import NETEM_HINT
from weaklink.harness.contracts.external_system import NodeAddress, NodeAddresses
from weaklink.harness.contracts.nemesis import CLIENTS, DirectedLink, DropLinks, ShapeLinks
from weaklink.harness.drivers.live.network import peer_identity
from weaklink.harness.drivers.live.network.connections import SocketAddress as Address
from weaklink.harness.drivers.live.network.fabric import NetworkFabric
from weaklink.harness.history.node_state import NodeId

CHUNK_BYTES = 1 << 16  # bytes that are passed on together
LISTEN_BACKLOG = 128  # connections that wait to be accepted


class TcpRelay:
    """What listens in front of a port of a node, for those `sources` that come this way."""

    def __init__(
        self,
        node: NodeId,
        sources: Sequence[NodeId],
        address: str,
        on_accept: Callable[[TcpRelay, socket.socket], None],
    ) -> None:
        self.node, self.sources = node, sources
        self._on_accept = on_accept
        self._is_listening = False
        self._listener = peer_identity.bind_shared_socket((address, 0))
        self._blackhole = peer_identity.SynBlackhole(self._listener)

    @property
    def port(self) -> int:
        """Where it listens, or will."""
        return int(self._listener.getsockname()[1])

    @property
    def dropped(self) -> int:
        """How many connections have got no answer since anybody gets none."""
        return self._blackhole.dropped

    def listen(self, blocked_patterns: Collection[peer_identity.SynPattern] | None) -> None:
        """Take connections, but leave those with these signs, or all (None), without an answer."""
        if not self._is_listening:
            self._is_listening = True
            self._listener.listen(LISTEN_BACKLOG)
            asyncio.get_running_loop().add_reader(self._listener, self._accept)
        self._blackhole.drop_matching(blocked_patterns)

    def refuse_connections(self) -> None:
        """Refuse whoever connects, and keep the port."""
        if self._is_listening:
            listener = peer_identity.bind_shared_socket(self._listener.getsockname())
            self.close()
            self._listener, self._blackhole = listener, peer_identity.SynBlackhole(listener)

    def close(self) -> None:
        """Let go of the port."""
        if self._is_listening:
            self._is_listening = False
            asyncio.get_running_loop().remove_reader(self._listener)
        self._blackhole.close()
        self._listener.close()

    def _accept(self) -> None:
        with contextlib.suppress(OSError):  # who connected has gone again
            sock, _ = self._listener.accept()
            sock.setblocking(False)
            self._on_accept(self, sock)


class TcpRelayFabric(NetworkFabric):
    """A fabric of relays, in the controller's own process and at its `address`: `create_relays` makes them
    once nodes have ports, and `admit_connections` lets others connect to a node."""

    kind = "relays"

    def __init__(self, seed: str, address: str) -> None:
        self._rng = Random(seed)
        self._address = address
        self._relays: list[TcpRelay] = []
        self._syn_patterns: dict[NodeId, peer_identity.SynPattern] = {}
        self._admitted: set[tuple[NodeId, bool]] = set()  # for peers, and for clients
        self._tasks: set[asyncio.Task[None]] = set()
        self._active_faults: dict[str, DropLinks | ShapeLinks] = {}
        self._counts: dict[str, Counter[str]] = {}
        self._drop_baselines: dict[str, dict[TcpRelay, int]] = {}  # by each relay before a cut
        self._healed = asyncio.Condition()
        self._forwarded_chunks = 0

    def create_relays(
        self,
        addresses: NodeAddresses,
        identify_caller: Callable[[socket.socket], NodeId],
        *,
        by_name: bool,
    ) -> dict[NodeId, NodeAddresses]:
        """Make the relays; the places of all nodes, as each of them and the clients are to know
        them. `by_name`: nodes know one another by more than their addresses. `identify_caller` says which
        node has made a connection without a sign, "" where it does not know."""
        self._syn_patterns = peer_identity.assign_syn_patterns(addresses)

        def create_relays_to(target: NodeAddress, *sources: NodeId) -> NodeAddress:
            """A place of relays before this one's ports."""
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
            return NodeAddress(target.name, self._address, ports)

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

    def _update_relays(self) -> None:
        """Have each relay do what its links and its node are like."""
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
        task = asyncio.create_task(self._forward_connection(link, target, sock))
        self._tasks.add(task)
        task.add_done_callback(self._tasks.discard)

    async def _forward_connection(
        self, link: DirectedLink, target: Address, sock: socket.socket
    ) -> None:
        """Carry one connection, until either end closes it."""
        with contextlib.suppress(OSError), sock:
            reader, writer = await asyncio.open_connection(sock=sock)
            try:
                await self._wait_until_healed(link)
                upstream_reader, upstream_writer = await asyncio.open_connection(*target)
                reverse = (link[1], link[0])
                pumps = [
                    self._forward_stream(link, reader, upstream_writer),
                    self._forward_stream(reverse, upstream_reader, writer),
                ]
                try:
                    await asyncio.gather(*pumps)
                finally:
                    upstream_writer.transport.abort()
            finally:
                writer.transport.abort()  # refused, as nearly as one can say it from here

    async def _forward_stream(
        self, link: DirectedLink, reader: asyncio.StreamReader, writer: asyncio.StreamWriter
    ) -> None:
        """Pass on what comes one way, in order, each piece when its time has come."""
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
        with contextlib.suppress(RuntimeError):  # the other end has gone
            writer.write_eof()

    async def _wait_until_healed(self, link: DirectedLink) -> None:
        """Wait while a link is cut."""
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
        """How long a piece is held back now, in seconds."""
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
        """Whether a piece is lost now, and with it its connection: TCP would send it again."""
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
        """Refuse connections to a node that is gone, as the machine would."""
        self._admitted -= {(node, True), (node, False)}
        self._update_relays()

    def unsupported_reason(self, action: DropLinks | ShapeLinks) -> str:
        """A stream has no messages."""
        if isinstance(action, ShapeLinks) and (action.duplicate or action.reorder):
            return f"relays cut, delay and break; to double or reorder takes {NETEM_HINT}"
        return ""

    async def apply_fault(self, action: DropLinks | ShapeLinks) -> None:
        """Put it in force."""
        self._active_faults[action.tag], self._counts[action.tag] = action, Counter()
        self._update_relays()
        self._drop_baselines[action.tag] = {relay: relay.dropped for relay in self._relays}

    async def heal_fault(self, tag: str) -> dict[str, int]:
        """End it; how many pieces and connections it held back."""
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
        """End all connections."""
        for relay in self._relays:
            relay.close()
        for task in self._tasks:
            task.cancel()
        await asyncio.gather(*self._tasks, return_exceptions=True)

    async def collect_traffic(self) -> dict[str, int]:
        """How many pieces were passed on."""
        return {"passed": self._forwarded_chunks}


def _write_if_open(writer: asyncio.StreamWriter, data: bytes) -> None:
    """Pass on some bytes, unless the other end has gone, as a killed node has."""
    with contextlib.suppress(RuntimeError):  # which uvloop raises
        if not writer.transport.is_closing():
            writer.write(data)
