"""The proxy's process: every directed link of the cluster runs through it.

Each link between nodes has a port of its own here, and so has each node's link with the clients,
which carries both directions. Frames are passed on, dropped, delayed, lost, doubled or reordered
whole. Started as `python -m weaklink.harness.drivers.live.network.proxy_main FOLDER FD`.
"""

from __future__ import annotations

import asyncio
import contextlib
import sys
from asyncio import AbstractEventLoop
from collections.abc import Awaitable
from heapq import heappop, heappush
from random import Random
from typing import Any

from weaklink.harness.base.durations import Nanos
from weaklink.harness.base.errors import InfrastructureError
from weaklink.harness.base.rng import stream
from weaklink.harness.contracts.nemesis import CLIENTS, Mend
from weaklink.harness.drivers.live import child_runtime, control_channel
from weaklink.harness.drivers.live.clocks import Clock
from weaklink.harness.drivers.live.network.connections import (
    BACK_OFF,
    MAX_BUFFER,
    Door,
    Place,
    call,
    split,
    whole,
)
from weaklink.harness.drivers.live.open_files import allow_files
from weaklink.harness.faults.link_rules import Disturbances, Rules, bent
from weaklink.harness.history.node_state import NodeId

FILES, FILES_OF_A_LINK = 16, 3  # that are open at a time: what listens, and both ends


class Hose(asyncio.Protocol):
    """One connection: frames read from it go on `reads`; it is the sink of `writes`."""

    def __init__(self, reads: Link | None, writes: Link | None) -> None:
        self._reads = reads
        self._writes = writes
        self._rest = b""
        self.transport: Any = None
        self.lost = asyncio.Event()

    def connection_made(self, transport: Any) -> None:
        transport.set_write_buffer_limits(MAX_BUFFER)
        self.transport = transport
        if self._writes is not None:
            self._writes.sink = transport
            self._writes.choked = False

    def data_received(self, data: bytes) -> None:
        if self._rest:
            data = self._rest + data
        try:
            end, count = whole(data)
        except InfrastructureError as error:
            sys.stderr.write(f"a connection is closed: {error}\n")
            self.transport.abort()
            return
        self._rest = data[end:]
        if count and self._reads is not None:
            self._reads.carry(data[:end] if self._rest else data, count)

    def pause_writing(self) -> None:
        if self._writes is not None and self._writes.sink is self.transport:
            self._writes.choked = True

    def resume_writing(self) -> None:
        if self._writes is not None and self._writes.sink is self.transport:
            self._writes.choked = False

    def connection_lost(self, exc: Exception | None) -> None:
        if self._writes is not None and self._writes.sink is self.transport:
            self._writes.sink = None
            self._writes.choked = False
        self.lost.set()


class Target:
    """A node that links lead to, with a connection to it for each link."""

    def __init__(self, secret: bytes, address: str, ports: tuple[int, int]) -> None:
        self._secret = secret
        self._address = address
        self._ports = ports
        self._tasks: list[asyncio.Task[None]] = []
        self._hoses: list[Hose] = []

    async def connect(self, links: list[tuple[Link, Link | None]]) -> None:
        """Connect each link (and its way back, for clients); returns when all are."""
        ready = [asyncio.Event() for _ in links]
        self._tasks = [
            asyncio.create_task(self._keep(link, back, event))
            for (link, back), event in zip(links, ready, strict=True)
        ]
        await asyncio.gather(*(event.wait() for event in ready))

    def leave(self) -> None:
        """Close all connections: the node is gone."""
        for task in self._tasks:
            task.cancel()
        for hose in self._hoses:
            hose.transport.abort()

    async def _keep(self, link: Link, back: Link | None, ready: asyncio.Event) -> None:
        port = self._ports[1 if link.source == CLIENTS else 0]
        while True:
            with contextlib.suppress(OSError):
                hose = await call(self._secret, lambda: Hose(back, link), (self._address, port))
                self._hoses.append(hose)
                ready.set()
                await hose.lost.wait()
                self._hoses.remove(hose)
            await asyncio.sleep(BACK_OFF)


class Proxy:
    """All links, and the controller's orders about them."""

    def __init__(self) -> None:
        self._links: dict[tuple[NodeId, NodeId], Link] = {}
        self._targets: dict[NodeId, Target] = {}
        self._disturbances = Disturbances()
        self._refused = 0
        self._orders: asyncio.Queue[control_channel.ToProxy] = asyncio.Queue()
        self.channel = control_channel.Channel(
            control_channel.ToProxy, self._orders.put_nowait, child_runtime.leave
        )

    async def serve(self) -> None:
        """Carry out the controller's orders, one after another."""
        while True:
            order = await self._orders.get()
            if isinstance(order, control_channel.Lay):
                self.channel.send(await self._lay(order))
            else:
                self.channel.send(control_channel.Done(await self._carry_out(order)))

    async def _carry_out(self, order: Any) -> dict[str, int]:
        if isinstance(order, control_channel.Attach):
            await self._attach(order)
        elif isinstance(order, control_channel.Detach):
            self._detach(order.node)
        elif isinstance(order, control_channel.Disturb):
            return self._disturb(order)
        else:
            return self._traffic()
        return {}

    async def _lay(self, lay: control_channel.Lay) -> control_channel.Laid | control_channel.Failed:
        """Listen for every link."""
        loop = asyncio.get_running_loop()
        rng = stream(lay.seed, "network")
        self._door = Door(lay.secret, self._refuse)
        try:
            allow_files(len(lay.links) * FILES_OF_A_LINK + FILES)
        except InfrastructureError as error:
            return control_channel.Failed(error.info)
        for source, target, _ in lay.links:
            ways = [(source, target), *([(target, source)] if source == CLIENTS else [])]
            for way in ways:
                self._links[way] = Link(*way, self._disturbances.rules(*way), rng, loop)
        ports = []
        for source, target, port in lay.links:
            try:
                ports.append(await self._listen(source, target, (lay.address, port)))
            except InfrastructureError as error:
                return control_channel.Failed(error.info)
        return control_channel.Laid(ports)

    async def _listen(self, source: NodeId, target: NodeId, place: Place) -> int:
        reads = self._links[source, target]
        writes = self._links[target, source] if source == CLIENTS else None
        who = f"the proxy asked for it for the link {source} -> {target}"
        return await self._door.listen(lambda: Hose(reads, writes), place, who)

    async def _attach(self, order: control_channel.Attach) -> None:
        self._detach(order.node)
        links = [
            (link, self._links[target, source] if source == CLIENTS else None)
            for (source, target), link in self._links.items()
            if target == order.node
        ]
        target = self._targets[order.node] = Target(
            self._door.secret, order.address, (order.nodes, order.clients)
        )
        with contextlib.suppress(TimeoutError):  # a node that ends just now is news from elsewhere
            await asyncio.wait_for(target.connect(links), 5)

    def _detach(self, node: NodeId) -> None:
        target = self._targets.pop(node, None)
        if target is not None:
            target.leave()

    def _disturb(self, order: control_channel.Disturb) -> dict[str, int]:
        if isinstance(order.action, Mend):
            return self._disturbances.mend(order.action.tag)
        self._disturbances.disturb(order.action)
        return {}

    def _traffic(self) -> dict[str, int]:
        links = self._links.values()
        names = ("forwarded", "unreachable", "overflowed")
        frames = {f"frames_{name}": sum(getattr(link, name) for link in links) for name in names}
        return {**frames, "connections_refused": self._refused}

    def _refuse(self) -> None:
        self._refused += 1


def main() -> None:
    """Run the proxy until killed, or until the control pipe closes."""

    def serve() -> tuple[control_channel.Channel, Awaitable[None]]:
        proxy = Proxy()
        return proxy.channel, proxy.serve()

    child_runtime.run(serve, int(sys.argv[2]))


class Link:
    """One directed link, disturbed by its `rules`. `sink` is the connection to its target; while
    there is none, or too much waits for it, frames are dropped, as they are on their way to a
    machine that is gone."""

    def __init__(
        self, source: NodeId, target: NodeId, rules: Rules, rng: Random, loop: AbstractEventLoop
    ) -> None:
        self.source = source
        self.target = target
        self.sink: Any = None
        self.choked = False
        self.forwarded = self.unreachable = self.overflowed = 0
        self._random = rng.random
        self._loop = loop
        self._clock = Clock()
        self._rules = rules
        self._queue: list[tuple[Nanos, int, bytes]] = []
        self._sequence = 0
        self._last: dict[bytes, Nanos] = {}  # latest arrival so far, by the name in the frame
        self._alarm: Any = None

    def carry(self, data: bytes, count: int) -> None:
        """Take `count` whole frames from the source."""
        if self._rules.cuts:
            self._rules.drop(count)
        elif self._rules.shapes or self._queue:
            for frame in split(data):
                self._bend(frame)
        else:
            self._pass(data, count)

    def _pass(self, data: bytes, count: int) -> None:
        if self.sink is None:
            self.unreachable += count
        elif self.choked:
            self.overflowed += count
        else:
            self.forwarded += count
            self.sink.write(data)

    def _bend(self, frame: bytes) -> None:
        """Lose a frame, or queue it to arrive once or twice, later, perhaps overtaken."""
        at, copies, overtaken = bent(self._rules.shapes, self._clock.now(), self._random)
        if not copies:
            return
        if not overtaken:
            # Nobody is overtaken without `reorder`, as in TCP. Each client has a place of its own.
            name = frame[5 : 5 + frame[4]]
            self._last[name] = at = max(at, self._last.get(name, 0))
        for late in copies:
            self._sequence += 1
            heappush(self._queue, (at + late, self._sequence, frame))
        self._deliver()

    def _deliver(self) -> None:
        """Pass on what is due, and look again when the next is."""
        now = self._clock.now()
        while self._queue and self._queue[0][0] <= now:
            _, _, frame = heappop(self._queue)
            if self._rules.cuts:
                self._rules.drop()
            else:
                self._pass(frame, 1)
        if self._alarm is not None:
            self._alarm.cancel()
            self._alarm = None
        if self._queue:
            self._alarm = self._loop.call_later((self._queue[0][0] - now) / 1e9, self._deliver)
        else:
            self._last.clear()


if __name__ == "__main__":
    main()
