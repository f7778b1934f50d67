"""Run an `Interceptor` on a connection that a TCP relay forwards."""

from __future__ import annotations

import asyncio
import contextlib
import socket
import sys
from collections.abc import Callable, Iterator, Mapping, Sequence
from functools import partial
from typing import TYPE_CHECKING

from weaklink.apps.intercept.request_faults import InterceptionReport
from weaklink.apps.intercept.steps import RequestRule, StepEvent
from weaklink.apps.intercept.traffic import TrafficFlow
from weaklink.apps.services.stubs.calls import RunCertificate
from weaklink.harness.base.durations import SECOND, Nanos
from weaklink.harness.drivers.live.links.connections import SocketAddress
from weaklink.harness.drivers.live.links.tcp_relay import (
    CHUNK_BYTES,
    FilteredStreams,
    InjectedResetError,
    RelayedConnection,
    RelayGroup,
    Streams,
    reset_connection,
    write_if_open,
)
from weaklink.harness.drivers.live.links.tcp_relay_fabric import TcpRelayFabric
from weaklink.harness.history.node_state import NodeId
from weaklink.nemesis.actions import DirectedLink

if TYPE_CHECKING:
    from weaklink.apps.intercept.interceptor import Forwarding
    from weaklink.apps.intercept.repetition import RequestCopy
    from weaklink.apps.intercept.step_tracker import StepTracker

MAX_HELD_BYTES = 1 << 22
# With the largest IP_MINTTL, Linux drops a connection's packets before TCP sees them.
DROP_PACKETS_OPTION = (socket.IPPROTO_IP, 21, 255)
PacketDropper = Callable[[asyncio.StreamWriter], None]
CopySender = Callable[["RequestCopy"], Callable[[], object]]  # As `RepetitionPort.send_copy`.


class InterceptedStream:
    """The bytes that an interceptor lets through in one direction."""

    def __init__(self) -> None:
        self.chunks: asyncio.Queue[bytes | None] = asyncio.Queue()  # None stands for a reset.

    async def read(self, size: int) -> bytes:
        """Return the next chunk, whatever its `size`, or b"" at the end of the stream.

        Raises:
            InjectedResetError: If a fault resets the connection.
        """
        chunk = await self.chunks.get()
        self.chunks.task_done()
        if chunk is None:
            raise InjectedResetError
        return chunk


class InterceptedConnection:
    """Feeds both directions of a connection to an interceptor, and is its `InterceptorPort`.

    `writers` are the relay's connections to the client and to the server.
    """

    def __init__(
        self,
        link: DirectedLink,
        writers: Sequence[asyncio.StreamWriter],
        tracker: StepTracker,
        random: Callable[[], float],
        send_copy: CopySender,
        drop_packets: PacketDropper,
    ) -> None:
        from weaklink.apps.intercept.interceptor import Interceptor

        self.random = random
        self._send_copy = send_copy
        self._drop_packets = drop_packets
        self.to_server = InterceptedStream()
        self.to_client = InterceptedStream()
        self._interceptor = Interceptor(link, tracker, self)
        self._has_output = asyncio.Event()
        self._writers = writers
        self._tracker = tracker
        tracker.add_connection(self._interceptor, link)

    def set_client_port(self, port: int) -> None:
        """Record the port from which the client has connected."""
        self._interceptor.sender_handle = port

    async def read(self, reader: asyncio.StreamReader, *, is_from_client: bool) -> None:
        """Intercept what one end sends, until the end of its stream."""
        interceptor = self._interceptor
        stream = self.to_server if is_from_client else self.to_client
        while data := await reader.read(CHUNK_BYTES):
            interceptor.feed(data, is_from_client=is_from_client)
            await stream.chunks.join()  # Do not read faster than the other end does.
            while interceptor.count_held_bytes(is_from_client=is_from_client) > MAX_HELD_BYTES:
                self._has_output.clear()
                await self._has_output.wait()
        interceptor.feed(b"", is_from_client=is_from_client)

    def unregister(self) -> None:
        """Tell the tracker that the connection has ended."""
        self._tracker.remove_connection(self._interceptor)

    def forward(self, output: Forwarding) -> None:
        self._has_output.set()
        for stream, data, is_eof in (
            (self.to_server, output.to_server, output.eof_to_server),
            (self.to_client, output.to_client, output.eof_to_client),
        ):
            if data:
                stream.chunks.put_nowait(data)
            if is_eof:
                stream.chunks.put_nowait(b"")
        if output.reset_client:
            self.to_client.chunks.put_nowait(None)
        if output.silence:
            for writer in self._writers:
                if not writer.is_closing():
                    self._drop_packets(writer)
        if output.reset_server:
            reset_connection(self._writers[1])

    def send_copy(self, copy: RequestCopy) -> Callable[[], object]:
        return self._send_copy(copy)

    def call_later(self, delay: Nanos, callback: Callable[[], None]) -> None:
        asyncio.get_running_loop().call_later(delay / SECOND, callback)


class RelayInterception:
    """The `RequestInterception` of TCP relays."""

    def __init__(self, on_outage_change: Callable[[], object], drop_packets: PacketDropper) -> None:
        self._tracker: StepTracker | None = None
        self._on_outage_change = on_outage_change
        self._drop_packets = drop_packets

    def is_refusing(self, node: NodeId) -> bool:
        """Return whether a node has an outage."""
        return self._tracker is not None and self._tracker.is_refusing(node)

    def create_connection(
        self,
        link: DirectedLink,
        writers: Sequence[asyncio.StreamWriter],
        random: Callable[[], float],
        send_copy: CopySender,
    ) -> InterceptedConnection | None:
        """Return the state of a new connection on `link`, or None if nothing is intercepted."""
        return (
            InterceptedConnection(
                link, writers, self._tracker, random, send_copy, self._drop_packets
            )
            if self._tracker
            else None
        )

    def open(
        self,
        services: Mapping[NodeId, str],
        on_report: Callable[[InterceptionReport], object],
        *,
        tracks_code: bool,
    ) -> None:
        from weaklink.apps.intercept.step_tracker import StepTracker

        self._tracker = StepTracker(services, on_report, has_real_servers=True)
        self._tracker.on_outage_change = self._on_outage_change

    def terminate_tls(self, certificate: RunCertificate) -> None:
        assert self._tracker is not None
        self._tracker.terminate_tls(certificate)

    def start_recording(self, rules: Sequence[RequestRule]) -> None:
        assert self._tracker is not None
        self._tracker.start_recording(rules)

    def ignore_queries(self, is_query_running: Callable[[], bool]) -> None:
        """Do not report the reads that occur only while a property is being evaluated."""
        assert self._tracker is not None
        self._tracker.is_query_running = is_query_running

    def take_trace(self) -> list[StepEvent]:
        assert self._tracker is not None
        return self._tracker.take_trace()

    def hold_writes(self) -> None:
        assert self._tracker is not None
        self._tracker.hold_writes()

    def add_rule(self, rule: RequestRule) -> None:
        assert self._tracker is not None
        self._tracker.add_rule(rule)

    def remove_rule(self, tag: str) -> dict[str, int]:
        assert self._tracker is not None
        return self._tracker.remove_rule(tag)

    def list_undecoded_flows(self) -> list[TrafficFlow]:
        assert self._tracker is not None
        return self._tracker.traffic.list_flows()


class InterceptingRelays(RelayGroup):
    """Relays that pass each connection through an interceptor, once `interception` is open."""

    def __init__(self, seed: str) -> None:
        super().__init__(seed)
        self.interception = RelayInterception(self._update_outages, self._drop_incoming_packets)

    @contextlib.contextmanager
    def _filter_streams(self, connection: RelayedConnection) -> Iterator[FilteredStreams]:
        client_reader, client_writer = connection.client
        server_reader, server_writer = connection.server
        send_copy = partial(self._start_copy, connection.link, connection.target)
        intercepted = self.interception.create_connection(
            connection.link, (client_writer, server_writer), self._rng.random, send_copy
        )
        if intercepted is None:
            yield FilteredStreams(client_reader, server_reader)
            return

        if peer := client_writer.get_extra_info("peername"):
            intercepted.set_client_port(self.find_real_peer(peer)[1])
        pumps = [
            intercepted.read(client_reader, is_from_client=True),
            intercepted.read(server_reader, is_from_client=False),
        ]
        try:
            yield FilteredStreams(intercepted.to_server, intercepted.to_client, pumps)
        finally:
            intercepted.unregister()

    def find_real_peer(self, peer: SocketAddress) -> SocketAddress:
        """Return the address from which a program has connected, given a socket's `peer`."""
        return peer

    def _drop_incoming_packets(self, writer: asyncio.StreamWriter) -> None:
        if sys.platform == "linux":
            writer.get_extra_info("socket").setsockopt(*DROP_PACKETS_OPTION)

    def _update_outages(self) -> None:
        for relay in self._relays:
            relay.set_outage(is_active=self.interception.is_refusing(relay.node))

    def _start_copy(
        self, link: DirectedLink, target: SocketAddress, copy: RequestCopy
    ) -> Callable[[], object]:
        return self._start_task(self._send_copy(link, target, copy)).cancel

    async def _send_copy(
        self, link: DirectedLink, target: SocketAddress, copy: RequestCopy
    ) -> None:
        """Repeat a request on a new connection, and pass what the server answers to `copy`."""
        with contextlib.suppress(OSError):
            await self._wait_until_healed(link)
            reader, writer = await self._connect(link, target)
            with contextlib.closing(writer):
                writer.write(copy.on_connect())
                while data := await reader.read(CHUNK_BYTES):
                    write_if_open(writer, copy.on_data(data) or b"")
        copy.on_data(b"")


class InterceptingFabric(TcpRelayFabric, InterceptingRelays):
    """A fabric of relays that inject link faults, and can also intercept requests.

    Attributes:
        sources: The node on whose behalf a relay has connected, by the connection's local port.
    """

    def __init__(self, seed: str, address: str) -> None:
        super().__init__(seed, address)
        self.sources: dict[int, NodeId] = {}

    async def _connect(self, link: DirectedLink, target: SocketAddress) -> Streams:
        reader, writer = await super()._connect(link, target)
        source, _ = link
        local_port = writer.get_extra_info("sockname")[1]
        self.sources[local_port] = source
        return reader, writer
