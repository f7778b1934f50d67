"""The proxy process, which carries the directed links of a cluster.

Each link between two nodes has a port. So does each node's link to the clients, which carries both
directions. The proxy forwards, drops, delays, duplicates and reorders whole frames, and
holds them for as long as a limited bandwidth needs to transmit them.

It is started as `python -m weaklink.harness.drivers.live.links.proxy_main NAME FD`, where FD is
its end of the control pipe.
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
from weaklink.harness.base.rng import random_stream
from weaklink.harness.drivers.live.clocks.clocks_and_timers import MonotonicClock
from weaklink.harness.drivers.live.links.connections import (
    MAX_BUFFER_BYTES,
    RECONNECT_DELAY_S,
    AuthenticatingListener,
    SocketAddress,
    connect_authenticated,
    measure_frame_message,
    read_frame_name,
    scan_frames,
    split_frames,
)
from weaklink.harness.drivers.live.processes import child_runtime, control_channel
from weaklink.harness.drivers.live.processes.open_file_limit import ensure_open_file_limit
from weaklink.harness.history.node_state import NodeId
from weaklink.nemesis.actions import CLIENTS, HealLinks
from weaklink.nemesis.runtime.bandwidth import BandwidthScheduler
from weaklink.nemesis.runtime.link_rules import LinkFaults, LinkRules, apply_link_faults

BASE_OPEN_FILES = 16
OPEN_FILES_PER_LINK = 3  # A link has a listener and two connections.


class ProxyConnection(asyncio.Protocol):
    """A connection that feeds its frames into `read_link`, and is the sink of `write_link`."""

    def __init__(self, read_link: ProxyLink | None, write_link: ProxyLink | None) -> None:
        self._read_link = read_link
        self._write_link = write_link
        self._buffer = b""
        self.transport: Any = None
        self.closed = asyncio.Event()

    def connection_made(self, transport: Any) -> None:
        """Store the new socket's `transport`, and start forwarding messages to it.

        The messages come from the `write_link` that was passed to the constructor. If that is None,
        this socket only receives.
        """
        transport.set_write_buffer_limits(MAX_BUFFER_BYTES)
        self.transport = transport
        if self._write_link is not None:
            self._write_link.sink = transport
            self._write_link.is_write_paused = False

    def data_received(self, data: bytes) -> None:
        """Pass all complete frames on for forwarding. Disconnect if a frame is invalid."""
        if self._buffer:
            data = self._buffer + data
        try:
            end, count = scan_frames(data)
        except InfrastructureError as error:
            sys.stderr.write(f"closing a connection: {error}\n")
            self.transport.abort()
            return
        self._buffer = data[end:]
        if count and self._read_link is not None:
            self._read_link.receive_frames(data[:end] if self._buffer else data, count)

    def pause_writing(self) -> None:
        """Start dropping the messages for this socket, because its write buffer is full."""
        if self._write_link is not None and self._write_link.sink is self.transport:
            self._write_link.is_write_paused = True

    def resume_writing(self) -> None:
        """Let the outgoing link forward messages again, because the write buffer has drained."""
        if self._write_link is not None and self._write_link.sink is self.transport:
            self._write_link.is_write_paused = False

    def connection_lost(self, exc: Exception | None) -> None:
        """Stop forwarding messages to this closed socket, and set the `closed` event."""
        if self._write_link is not None and self._write_link.sink is self.transport:
            self._write_link.sink = None
            self._write_link.is_write_paused = False
        self.closed.set()


class ProxyUpstream:
    """The proxy's connections to one node, one for each link that ends there.

    `ports` are the node's peer port and client port.
    """

    def __init__(self, secret: bytes, address: str, ports: tuple[int, int]) -> None:
        self._secret = secret
        self._address = address
        self._ports = ports
        self._tasks: list[asyncio.Task[None]] = []
        self._connections: list[ProxyConnection] = []

    async def connect(self, links: list[tuple[ProxyLink, ProxyLink | None]]) -> None:
        """Open a connection to the node for each `(link, reverse_link)`, and wait for all of them.

        `reverse_link` carries the node's responses to clients, and is None for links between nodes.
        Lost connections are reopened until `close`.
        """
        ready = [asyncio.Event() for _ in links]
        self._tasks = [
            asyncio.create_task(self._keep_connected(link, reverse_link, event))
            for (link, reverse_link), event in zip(links, ready, strict=True)
        ]
        await asyncio.gather(*(event.wait() for event in ready))

    def close(self) -> None:
        """Close all connections, and stop reconnecting."""
        for task in self._tasks:
            task.cancel()
        for connection in self._connections:
            connection.transport.abort()

    async def _keep_connected(
        self, link: ProxyLink, reverse_link: ProxyLink | None, ready: asyncio.Event
    ) -> None:
        """Keep a link connected to its target node until cancelled. Set `ready` once connected.

        Frames that the node sends back on this connection are forwarded over `reverse_link`, if
        any.
        """
        port = self._ports[1 if link.source == CLIENTS else 0]
        while True:
            with contextlib.suppress(OSError):
                connection = await connect_authenticated(
                    self._secret, lambda: ProxyConnection(reverse_link, link), (self._address, port)
                )
                self._connections.append(connection)
                ready.set()
                await connection.closed.wait()
                self._connections.remove(connection)
            await asyncio.sleep(RECONNECT_DELAY_S)


class ProxyServer:
    """Owns the proxy's links, and serves the controller's requests."""

    def __init__(self) -> None:
        self._links: dict[tuple[NodeId, NodeId], ProxyLink] = {}
        self._upstreams: dict[NodeId, ProxyUpstream] = {}
        self._link_faults = LinkFaults()
        self._limiter: BandwidthLimiter | None = None
        self._rejected_connections = 0
        self._requests: asyncio.Queue[control_channel.ToProxy] = asyncio.Queue()
        self.channel = control_channel.ControlChannel(
            control_channel.ToProxy, self._requests.put_nowait, child_runtime.exit_process
        )

    async def serve(self) -> None:
        """Handle the controller's requests in order. Never returns."""
        while True:
            request = await self._requests.get()
            if isinstance(request, control_channel.OpenLinks):
                self.channel.send(await self._open_links(request))
            else:
                self.channel.send(control_channel.ProxyAck(await self._handle_request(request)))

    async def _handle_request(self, request: Any) -> dict[str, int]:
        """Execute a request from the controller, and return the counters for the reply, or {}."""
        if isinstance(request, control_channel.AttachNode):
            await self._attach(request)
        elif isinstance(request, control_channel.DetachNode):
            self._detach(request.node)
        elif isinstance(request, control_channel.UpdateLinkFault):
            return self._update_fault(request)
        else:
            return self._count_traffic()
        return {}

    async def _open_links(
        self, request: control_channel.OpenLinks
    ) -> control_channel.LinksOpened | control_channel.ProcessFailed:
        """Open a listening port for each requested link, and return the ports or the error."""
        loop = asyncio.get_running_loop()
        rng = random_stream(request.seed, "network")
        self._listener = AuthenticatingListener(request.secret, self._on_rejected)
        try:
            ensure_open_file_limit(len(request.links) * OPEN_FILES_PER_LINK + BASE_OPEN_FILES)
        except InfrastructureError as error:
            return control_channel.ProcessFailed(error.info)
        if request.limits.is_limited:
            nodes = {target for _, target, _ in request.links}
            self._limiter = BandwidthLimiter(BandwidthScheduler(request.limits, nodes), loop)
        for source, target, _ in request.links:
            directions = [(source, target), *([(target, source)] if source == CLIENTS else [])]
            for direction in directions:
                self._links[direction] = ProxyLink(
                    *direction, self._link_faults.rules_for(*direction), rng, loop, self._limiter
                )
        ports = []
        for source, target, port in request.links:
            try:
                ports.append(await self._listen(source, target, (request.address, port)))
            except InfrastructureError as error:
                return control_channel.ProcessFailed(error.info)
        return control_channel.LinksOpened(ports)

    async def _listen(self, source: NodeId, target: NodeId, address: SocketAddress) -> int:
        """Listen on `address` for connections from `source` to `target`, and return the port."""
        read_link = self._links[source, target]
        write_link = self._links[target, source] if source == CLIENTS else None
        purpose = f"the proxy needs this port for the link {source} -> {target}"
        return await self._listener.listen(
            lambda: ProxyConnection(read_link, write_link), address, purpose
        )

    async def _attach(self, request: control_channel.AttachNode) -> None:
        """Connect all links that lead to a newly started node, waiting up to 5 s."""
        self._detach(request.node)
        links = [
            (link, self._links[target, source] if source == CLIENTS else None)
            for (source, target), link in self._links.items()
            if target == request.node
        ]
        target = self._upstreams[request.node] = ProxyUpstream(
            self._listener.secret, request.address, (request.peer_port, request.client_port)
        )
        # If the node has just exited, the supervisor reports it.
        with contextlib.suppress(TimeoutError):
            async with asyncio.timeout(5):
                await target.connect(links)

    def _detach(self, node: NodeId) -> None:
        """Close the proxy's connections to a node that is down."""
        upstream = self._upstreams.pop(node, None)
        if upstream is not None:
            upstream.close()
            if self._limiter is not None:
                self._limiter.disconnect(node)

    def _update_fault(self, request: control_channel.UpdateLinkFault) -> dict[str, int]:
        """Apply a link fault and return {}, or heal one and return its message counts by effect."""
        if isinstance(request.action, HealLinks):
            return self._link_faults.heal(request.action.tag)
        self._link_faults.add(request.action)
        return {}

    def _count_traffic(self) -> dict[str, int]:
        """Return the numbers of forwarded and undeliverable frames, and of rejected connections."""
        links = self._links.values()
        names = ("forwarded", "unreachable", "overflowed")
        frames = {f"frames_{name}": sum(getattr(link, name) for link in links) for name in names}
        return {**frames, "connections_refused": self._rejected_connections}

    def _on_rejected(self) -> None:
        self._rejected_connections += 1


def main() -> None:
    """Run the proxy until killed, or until the control pipe closes."""

    def create_server() -> tuple[control_channel.ControlChannel, Awaitable[None]]:
        proxy = ProxyServer()
        return proxy.channel, proxy.serve()

    child_runtime.run_child_process(create_server, int(sys.argv[2]))


class BandwidthLimiter:
    """Runs a `BandwidthScheduler` in real time. A timer that fires late wastes no bandwidth."""

    def __init__(
        self, scheduler: BandwidthScheduler[tuple[ProxyLink, bytes]], loop: AbstractEventLoop
    ) -> None:
        self._scheduler = scheduler
        self._loop = loop
        self._clock = MonotonicClock()
        self._timer: asyncio.TimerHandle | None = None

    def send(self, link: ProxyLink, frame: bytes) -> None:
        """Pass a frame back to its link once it has been transmitted."""
        name = read_frame_name(frame).decode()  # Each client has a connection of its own.
        source = name if link.source == CLIENTS else link.source
        target = name if link.target == CLIENTS else link.target
        size = measure_frame_message(frame)
        self._scheduler.send(source, target, size, (link, frame), self._clock.now())
        self._release_transmitted()

    def disconnect(self, node: NodeId) -> None:
        """Drop the unfinished frames from and to a node that is down."""
        for link, _ in self._scheduler.disconnect(node, self._clock.now()):
            link.unreachable += 1
        self._release_transmitted()

    def _release_transmitted(self) -> None:
        """Pass on the frames that have been transmitted, and set a timer for the next one."""
        for link, frame in self._scheduler.pop_transmitted(self._clock.now()):
            link.propagate(frame, 1)
        if self._timer is not None:
            self._timer.cancel()
        due = self._scheduler.find_next_completion()
        if due is not None:
            delay_s = (due - self._clock.now()) / 1e9
            self._timer = self._loop.call_later(delay_s, self._release_transmitted)


class ProxyLink:
    """One directed link, to which the faults in `rules` are applied.

    `sink` is the transport to the link's target. While there is none or its buffer is full, frames
    are dropped, as if the target machine were down. `limiter` is None for unlimited bandwidth.
    """

    def __init__(
        self,
        source: NodeId,
        target: NodeId,
        rules: LinkRules,
        rng: Random,
        loop: AbstractEventLoop,
        limiter: BandwidthLimiter | None,
    ) -> None:
        self._limiter = limiter
        self.source = source
        self.target = target
        self.sink: Any = None
        self.is_write_paused = False
        self.forwarded = self.unreachable = self.overflowed = 0
        self._random = rng.random
        self._loop = loop
        self._clock = MonotonicClock()
        self._rules = rules
        self._queue: list[tuple[Nanos, int, bytes]] = []
        self._sequence = 0
        # The latest scheduled arrival for each name in the frame header.
        self._last_arrival: dict[bytes, Nanos] = {}
        self._timer: Any = None

    def receive_frames(self, data: bytes, count: int) -> None:
        """Handle `data`, which holds `count` complete frames from the source."""
        if self._limiter is None or self._rules.drop_faults:
            self.propagate(data, count)
        elif self.sink is None:
            self.unreachable += count
        else:
            for frame in split_frames(data):
                self._limiter.send(self, frame)

    def propagate(self, data: bytes, count: int) -> None:
        """Forward, drop or delay `count` frames that have been transmitted."""
        if self._rules.drop_faults:
            self._rules.count_dropped(count)
        elif self._rules.shaping_faults or self._queue:
            for frame in split_frames(data):
                self._enqueue_with_faults(frame)
        else:
            self._forward(data, count)

    def _forward(self, data: bytes, count: int) -> None:
        """Write `count` frames to the link's target, or drop them if it is down or congested."""
        if self.sink is None:
            self.unreachable += count
        elif self.is_write_paused:
            self.overflowed += count
        else:
            self.forwarded += count
            self.sink.write(data)

    def _enqueue_with_faults(self, frame: bytes) -> None:
        """Apply loss, delay, duplication and reordering to a frame, and queue its copies."""
        arrival, copy_delays, may_reorder = apply_link_faults(
            self._rules.shaping_faults, self._clock.now(), self._random
        )
        if not copy_delays:
            return
        if not may_reorder:
            # Without `reorder`, preserve FIFO order as TCP does, separately for each client.
            name = read_frame_name(frame)
            self._last_arrival[name] = arrival = max(arrival, self._last_arrival.get(name, 0))
        for delay in copy_delays:
            self._sequence += 1
            heappush(self._queue, (arrival + delay, self._sequence, frame))
        self._deliver_due()

    def _deliver_due(self) -> None:
        """Deliver the queued frames that are due, and set a timer for the next one."""
        now = self._clock.now()
        while self._queue and self._queue[0][0] <= now:
            _, _, frame = heappop(self._queue)
            if self._rules.drop_faults:
                self._rules.count_dropped()
            else:
                self._forward(frame, 1)

        if self._timer is not None:
            self._timer.cancel()
            self._timer = None
        if self._queue:
            next_arrival, _, _ = self._queue[0]
            self._timer = self._loop.call_later((next_arrival - now) / 1e9, self._deliver_due)
        else:
            self._last_arrival.clear()


if __name__ == "__main__":
    main()
