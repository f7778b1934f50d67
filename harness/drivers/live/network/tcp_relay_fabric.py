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
from weaklink.harness.base.install_hints import NETEM_CURE
from weaklink.harness.contracts.external_system import NodeAddress, NodeAddresses
from weaklink.harness.contracts.nemesis import CLIENTS, Cut, Link, Shape
from weaklink.harness.drivers.live.network import peer_identity
from weaklink.harness.drivers.live.network.connections import Place as Address
from weaklink.harness.drivers.live.network.fabric import Fabric
from weaklink.harness.history.node_state import NodeId

PIECE = 1 << 16  # bytes that are passed on together
QUEUE = 128  # connections that wait to be accepted


class Relay:
    """What listens in front of a port of a node, for those `sources` that come this way."""

    def __init__(
        self,
        node: NodeId,
        sources: Sequence[NodeId],
        address: str,
        took: Callable[[Relay, socket.socket], None],
    ) -> None:
        self.node, self.sources = node, sources
        self._took = took
        self._is_listening = False
        self._listener = peer_identity.bound((address, 0))
        self._deaf = peer_identity.Deaf(self._listener)

    @property
    def port(self) -> int:
        """Where it listens, or will."""
        return int(self._listener.getsockname()[1])

    @property
    def dropped(self) -> int:
        """How many connections have got no answer since anybody gets none."""
        return self._deaf.dropped

    def listen(self, ignored: Collection[peer_identity.Sign] | None) -> None:
        """Take connections, but leave those with these signs, or all (None), without an answer."""
        if not self._is_listening:
            self._is_listening = True
            self._listener.listen(QUEUE)
            asyncio.get_running_loop().add_reader(self._listener, self._accept)
        self._deaf.ignore(ignored)

    def refuse(self) -> None:
        """Refuse whoever connects, and keep the port."""
        if self._is_listening:
            listener = peer_identity.bound(self._listener.getsockname())
            self.close()
            self._listener, self._deaf = listener, peer_identity.Deaf(listener)

    def close(self) -> None:
        """Let go of the port."""
        if self._is_listening:
            self._is_listening = False
            asyncio.get_running_loop().remove_reader(self._listener)
        self._deaf.close()
        self._listener.close()

    def _accept(self) -> None:
        with contextlib.suppress(OSError):  # who connected has gone again
            one, _ = self._listener.accept()
            one.setblocking(False)
            self._took(self, one)


class Relayed(Fabric):
    """A fabric of relays, in the controller's own process and at its `address`: `lay` makes them
    once nodes have ports, and `begin` lets others connect to a node."""

    kind = "relays"

    def __init__(self, seed: str, address: str) -> None:
        self._rng = Random(seed)
        self._address = address
        self._relays: list[Relay] = []
        self._signs: dict[NodeId, peer_identity.Sign] = {}
        self._up: set[tuple[NodeId, bool]] = set()  # for peers, and for clients
        self._streams: set[asyncio.Task[None]] = set()
        self._in_force: dict[str, Cut | Shape] = {}
        self._counts: dict[str, Counter[str]] = {}
        self._dropped: dict[str, dict[Relay, int]] = {}  # by each relay before a cut
        self._mended = asyncio.Condition()
        self._passed = 0

    def lay(
        self, places: NodeAddresses, whose: Callable[[socket.socket], NodeId], *, by_name: bool
    ) -> dict[NodeId, NodeAddresses]:
        """Make the relays; the places of all nodes, as each of them and the clients are to know
        them. `by_name`: nodes know one another by more than their addresses. `whose` says which
        node has made a connection without a sign, "" where it does not know."""
        self._signs = peer_identity.signs(places)

        def before(to: NodeAddress, *sources: NodeId) -> NodeAddress:
            """A place of relays before this one's ports."""
            ports = {}
            for name, port in to.ports.items():

                def took(relay: Relay, one: socket.socket, port: int = port) -> None:
                    source = sources[0] if len(sources) == 1 else self._source(one, whose)
                    self._take((source, to.name), (to.address, port), one)

                relay = Relay(to.name, sources, self._address, took)
                self._relays.append(relay)
                ports[name] = relay.port
            return NodeAddress(to.name, self._address, ports)

        shared = {to: before(at, *(me for me in places if me != to)) for to, at in places.items()}
        known: dict[NodeId, NodeAddresses] = {
            me: {
                to: before(at, me) if by_name and me != to else shared[to]
                for to, at in places.items()
            }
            for me in places
        }
        return known | {CLIENTS: {to: before(at, CLIENTS) for to, at in places.items()}}

    def _source(self, one: socket.socket, whose: Callable[[socket.socket], NodeId]) -> NodeId:
        return peer_identity.signed(one, self._signs) or whose(one)

    def begin(self, node: NodeId, *, for_clients: bool) -> None:
        """Let a node's peers, or its clients, connect to it again."""
        self._up.add((node, for_clients))
        self._tend()

    def _tend(self) -> None:
        """Have each relay do what its links and its node are like."""
        cut = {link for it in self._in_force.values() if isinstance(it, Cut) for link in it.links}
        for relay in self._relays:
            ways = {one: {(one, relay.node), (relay.node, one)} for one in relay.sources}
            off = [one for one, both in ways.items() if not cut.isdisjoint(both)]
            if off and len(off) == len(ways):
                relay.listen(None)
            elif (relay.node, CLIENTS in relay.sources) in self._up:
                relay.listen([self._signs[one] for one in off if one in self._signs])
            else:
                relay.refuse()

    def _take(self, link: Link, to: Address, one: socket.socket) -> None:
        task = asyncio.create_task(self._connect(link, to, one))
        self._streams.add(task)
        task.add_done_callback(self._streams.discard)

    async def _connect(self, link: Link, to: Address, one: socket.socket) -> None:
        """Carry one connection, until either end closes it."""
        with contextlib.suppress(OSError), one:
            reader, writer = await asyncio.open_connection(sock=one)
            try:
                await self._wait(link)
                far_reader, far_writer = await asyncio.open_connection(*to)
                back = (link[1], link[0])
                ways = [self._pass(link, reader, far_writer), self._pass(back, far_reader, writer)]
                try:
                    await asyncio.gather(*ways)
                finally:
                    far_writer.transport.abort()
            finally:
                writer.transport.abort()  # refused, as nearly as one can say it from here

    async def _pass(
        self, link: Link, reader: asyncio.StreamReader, writer: asyncio.StreamWriter
    ) -> None:
        """Pass on what comes one way, in order, each piece when its time has come."""
        loop = asyncio.get_running_loop()
        due = 0.0
        while data := await reader.read(PIECE):
            await self._wait(link)
            if self._is_broken(link):
                raise ConnectionResetError
            self._passed += 1
            due = max(due, loop.time() + self._delay(link))
            if due > loop.time():
                loop.call_at(due, _write, writer, data)
            else:
                _write(writer, data)
                await writer.drain()
        await asyncio.sleep(max(0.0, due - loop.time()))
        await self._wait(link)
        with contextlib.suppress(RuntimeError):  # the other end has gone
            writer.write_eof()

    async def _wait(self, link: Link) -> None:
        """Wait while a link is cut."""
        cuts = [
            tag for tag, it in self._in_force.items() if isinstance(it, Cut) and link in it.links
        ]
        if not cuts:
            return
        for tag in cuts:
            self._counts[tag]["dropped"] += 1
        async with self._mended:
            await self._mended.wait_for(lambda: not any(tag in self._in_force for tag in cuts))

    def _delay(self, link: Link) -> float:
        """How long a piece is held back now, in seconds."""
        delay = 0
        for tag, it in self._in_force.items():
            if isinstance(it, Shape) and link in it.links and (it.delay or it.jitter):
                delay += max(0, it.delay + int(self._rng.uniform(-it.jitter, it.jitter)))
                self._counts[tag]["delayed"] += 1
        return delay / SECOND

    def _is_broken(self, link: Link) -> bool:
        """Whether a piece is lost now, and with it its connection: TCP would send it again."""
        for tag, it in self._in_force.items():
            if isinstance(it, Shape) and link in it.links and self._rng.random() < it.loss:
                self._counts[tag]["lost"] += 1
                return True
        return False

    async def detach(self, node: NodeId) -> None:
        """Refuse connections to a node that is gone, as the machine would."""
        self._up -= {(node, True), (node, False)}
        self._tend()

    def able(self, action: Cut | Shape) -> str:
        """A stream has no messages."""
        if isinstance(action, Shape) and (action.duplicate or action.reorder):
            return f"relays cut, delay and break; to double or reorder takes {NETEM_CURE}"
        return ""

    async def disturb(self, action: Cut | Shape) -> None:
        """Put it in force."""
        self._in_force[action.tag], self._counts[action.tag] = action, Counter()
        self._tend()
        self._dropped[action.tag] = {relay: relay.dropped for relay in self._relays}

    async def mend(self, tag: str) -> dict[str, int]:
        """End it; how many pieces and connections it held back."""
        before, action = self._dropped.pop(tag), self._in_force[tag]
        if isinstance(action, Cut):
            for relay, count in before.items():
                links = {(one, relay.node) for one in relay.sources}
                links |= {(to, source) for source, to in links}
                if not links.isdisjoint(action.links):
                    self._counts[tag]["dropped"] += max(0, relay.dropped - count)
        async with self._mended:
            del self._in_force[tag]
            self._mended.notify_all()
        self._tend()
        return dict(self._counts.pop(tag))

    async def close(self) -> None:
        """End all connections."""
        for relay in self._relays:
            relay.close()
        for task in self._streams:
            task.cancel()
        await asyncio.gather(*self._streams, return_exceptions=True)

    async def traffic(self) -> dict[str, int]:
        """How many pieces were passed on."""
        return {"passed": self._passed}


def _write(writer: asyncio.StreamWriter, data: bytes) -> None:
    """Pass on some bytes, unless the other end has gone, as a killed node has."""
    with contextlib.suppress(RuntimeError):  # which uvloop raises
        if not writer.transport.is_closing():
            writer.write(data)
