"""TCP relays, which forward connections through the controller's process."""

from __future__ import annotations

import asyncio
import contextlib
import socket
import struct
import sys
from collections import Counter
from collections.abc import Callable, Collection, Coroutine, Iterator, Sequence
from random import Random
from typing import NamedTuple, Protocol

from weaklink.harness.drivers.live.links import peer_identity
from weaklink.harness.drivers.live.links.connections import SocketAddress as Address
from weaklink.harness.drivers.live.platforms.port_reservation import PortPlaceholder
from weaklink.harness.history.node_state import NodeId
from weaklink.nemesis.actions import DirectedLink

LISTEN_BACKLOG = 128
CHUNK_BYTES = 1 << 16
RESET_ON_CLOSE = struct.pack("ii", 1, 0)  # The value of SO_LINGER.

Streams = tuple[asyncio.StreamReader, asyncio.StreamWriter]


class InjectedResetError(ConnectionResetError):
    """A fault resets the client's connection."""


class AbandonedConnectionError(ConnectionError):
    """A sender has given up a connection during a partition, unknown to its peer."""

    def __init__(self, direction: RelayDirection) -> None:
        super().__init__()
        self.direction = direction


class ChunkReader(Protocol):
    """The data that one end of a connection sends."""

    async def read(self, size: int, /) -> bytes:
        """Return the next chunk, or b"" at the end of the stream, or raise OSError."""
        ...


class FilteredStreams(NamedTuple):
    """What a relay forwards in each direction, and the `pumps` that it must run to get that."""

    from_client: ChunkReader
    from_server: ChunkReader
    pumps: Sequence[Coroutine[None, None, None]] = ()


class RelayedConnection(NamedTuple):
    """A relay's connections to a client, and to the server at `target`."""

    link: DirectedLink
    target: Address
    client: Streams
    server: Streams


class RelayDirection:
    """One direction of a relayed connection.

    Attributes:
        sender: The relay's connection to the source of `link`.
        receiver: The relay's connection to the target of `link`.
        unacked_since: The monotonic time when a partition began to block acknowledgments.
    """

    def __init__(
        self, link: DirectedLink, sender: asyncio.StreamWriter, receiver: asyncio.StreamWriter
    ) -> None:
        self.link = link
        self.sender = sender
        self.receiver = receiver
        self.unacked_since = 0.0


class TcpRelay:
    """A listener in front of one port of `node`, which accepts connections from `sources`."""

    def __init__(
        self,
        node: NodeId,
        sources: Sequence[NodeId],
        address: str,
        on_accept: Callable[[TcpRelay, socket.socket], None],
        bind: Callable[[Address], socket.socket] = peer_identity.bind_shared_socket,
        port: int = 0,
    ) -> None:
        """Bind a port of `address` for relaying to `node`, without accepting connections yet.

        `sources` are the nodes that will connect through it. `on_accept` receives this relay and
        each accepted socket. `bind` creates a socket that can share its address. Port 0 means any.
        """
        self.node = node
        self.sources = sources
        self._on_accept = on_accept
        self._bind = bind
        self._is_listening = self._should_listen = self._has_outage = False
        self._blocked_patterns: Collection[peer_identity.SynPattern] | None = ()
        # Without Linux, a bound socket does not refuse connections, so `listen` binds it.
        binds_late = sys.platform != "linux" and bind is peer_identity.bind_shared_socket
        self._placeholder = PortPlaceholder((address, port)) if binds_late else None
        self._listener = socket.socket() if binds_late else bind((address, port))
        self._address: Address = (
            self._placeholder.address if self._placeholder else self._listener.getsockname()
        )
        self._blackhole = peer_identity.SynBlackhole(self._listener)

    @property
    def port(self) -> int:
        """The relay's port, which is bound even while it is not listening."""
        return self._address[1]

    @property
    def dropped(self) -> int:
        """The number of connection attempts dropped since dropping was last enabled."""
        return self._blackhole.dropped

    def listen(self, blocked_patterns: Collection[peer_identity.SynPattern] | None) -> None:
        """Listen for connections, and silently drop the attempts that are blocked.

        An attempt is blocked if its SYN packet matches one of `blocked_patterns`. If
        `blocked_patterns` is None, all attempts are blocked.
        """
        self._should_listen = True
        self._blocked_patterns = blocked_patterns
        if self._has_outage and blocked_patterns is not None:
            self._stop_listening()
            return
        if not self._is_listening:
            if self._placeholder:
                self._replace_listener()
            self._is_listening = True
            self._listener.listen(LISTEN_BACKLOG)
            asyncio.get_running_loop().add_reader(self._listener, self._accept)
        self._blackhole.drop_matching(blocked_patterns)

    def refuse_connections(self) -> None:
        """Stop listening, so that connections are refused, but keep the port bound."""
        self._should_listen = False
        self._stop_listening()

    def set_outage(self, *, is_active: bool) -> None:
        """Refuse connections during an outage, and then return to the state that was last set."""
        self._has_outage = is_active
        if self._should_listen:
            self.listen(self._blocked_patterns)

    def _stop_listening(self) -> None:
        if self._placeholder:
            self._close_listener()
        elif self._is_listening:
            self._replace_listener()

    def _replace_listener(self) -> None:
        listener = self._bind(self._address)
        self._close_listener()
        self._blackhole = peer_identity.SynBlackhole(listener)
        self._listener = listener

    def close(self) -> None:
        """Stop listening, and release the port."""
        self._close_listener()
        if self._placeholder:
            self._placeholder.close()

    def _close_listener(self) -> None:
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


class RelayGroup:
    """Forwards the connections of some relays. A subclass creates them, and can add faults."""

    def __init__(self, seed: str) -> None:
        self._rng = Random(seed)
        self._relays: list[TcpRelay] = []
        self._tasks: set[asyncio.Task[None]] = set()
        self._connections: dict[asyncio.Task[None], RelayedConnection] = {}
        self.forwarded_chunks = 0
        self.chunks_by_link: Counter[DirectedLink] = Counter()

    async def close(self) -> None:
        """Close all relays and their connections."""
        for relay in self._relays:
            relay.close()
        for task in self._tasks:
            task.cancel()
        await asyncio.gather(*self._tasks, return_exceptions=True)

    def reset_connections(self, links: Collection[DirectedLink]) -> int:
        """Reset both ends of the connections on these links, and return how many were open."""
        count = 0
        for task, connection in self._connections.items():
            if connection.link not in links:
                continue
            ends = connection.client, connection.server
            if not any(reader.at_eof() or writer.is_closing() for reader, writer in ends):
                count += 1
            for _, writer in ends:
                reset_connection(writer)
            task.cancel()
        return count

    def _start_forwarding(self, link: DirectedLink, target: Address, sock: socket.socket) -> None:
        """Forward an accepted connection to `target` in a background task."""
        self._start_task(self._forward_connection(link, target, sock))

    def _start_task(self, coroutine: Coroutine[None, None, None]) -> asyncio.Task[None]:
        task = asyncio.create_task(coroutine)
        self._tasks.add(task)
        task.add_done_callback(self._tasks.discard)
        return task

    async def _forward_connection(
        self, link: DirectedLink, target: Address, sock: socket.socket
    ) -> None:
        """Forward one connection to `target` until it is closed."""
        task = asyncio.current_task()
        assert task is not None
        with contextlib.suppress(OSError), sock:
            reader, writer = await asyncio.open_connection(sock=sock)
            try:
                await self._wait_until_healed(link)
                upstream_reader, upstream_writer = await self._connect(link, target)
                connection = RelayedConnection(
                    link, target, (reader, writer), (upstream_reader, upstream_writer)
                )
                self._connections[task] = connection
                try:
                    await self._forward_streams(connection)
                finally:
                    del self._connections[task]
                    upstream_writer.transport.abort()
            except InjectedResetError:
                reset_connection(writer)
            finally:
                writer.transport.abort()  # The closest equivalent of a refused connection.

    async def _connect(self, link: DirectedLink, target: Address) -> Streams:
        """Connect to `target` on behalf of the link's source, or raise OSError."""
        return await asyncio.open_connection(*target)

    @contextlib.contextmanager
    def _filter_streams(self, connection: RelayedConnection) -> Iterator[FilteredStreams]:
        """Yield the data to forward on a connection. A subclass can observe or change it."""
        client_reader, _ = connection.client
        server_reader, _ = connection.server
        yield FilteredStreams(client_reader, server_reader)

    async def _forward_streams(self, connection: RelayedConnection) -> None:
        """Forward both directions of a connection, until both have ended or one fails."""
        _, client_writer = connection.client
        _, server_writer = connection.server
        client_node, server_node = connection.link
        upstream = RelayDirection(connection.link, client_writer, server_writer)
        downstream = RelayDirection((server_node, client_node), server_writer, client_writer)

        with self._filter_streams(connection) as streams:
            pumps = [
                *streams.pumps,
                self._forward_stream(upstream, streams.from_client),
                self._forward_stream(downstream, streams.from_server),
            ]
            try:
                await _run_until_failure(pumps)
            except InjectedResetError:
                raise
            except AbandonedConnectionError as error:
                await self._forward_reset(error.direction, is_lost=True)
                raise
            except OSError:
                await self._forward_reset(upstream if client_writer.is_closing() else downstream)
                raise

        for writer in (client_writer, server_writer):  # Send the data that is still buffered.
            writer.close()
            await writer.wait_closed()

    async def _forward_reset(self, direction: RelayDirection, *, is_lost: bool = False) -> None:
        """Reset a connection whose sender is gone, as soon as the receiver would find out."""
        reset_connection(direction.sender)
        await self._wait_while_half_open(direction, is_lost=is_lost)
        reset_connection(direction.receiver)

    async def _forward_stream(self, direction: RelayDirection, reader: ChunkReader) -> None:
        """Forward one direction of a connection in order, applying the link's faults."""
        link = direction.link
        writer = direction.receiver
        loop = asyncio.get_running_loop()
        deliver_at = 0.0
        while data := await reader.read(CHUNK_BYTES):
            await self._wait_for_delivery(direction)
            deliver_at = max(deliver_at, loop.time() + self._sample_delay_s(link))
            self.forwarded_chunks += 1
            self.chunks_by_link[link] += 1
            if deliver_at > loop.time():
                loop.call_at(deliver_at, write_if_open, writer, data)
            else:
                write_if_open(writer, data)
                await writer.drain()
        await asyncio.sleep(max(0.0, deliver_at - loop.time()))
        await self._wait_for_delivery(direction)
        with contextlib.suppress(RuntimeError):  # The other end has closed.
            writer.write_eof()

    async def _wait_until_healed(self, link: DirectedLink) -> None:
        """Wait until data may pass on `link`."""

    async def _wait_for_delivery(self, direction: RelayDirection) -> None:
        """Wait until TCP would deliver the next chunk or FIN, or raise AbandonedConnectionError."""

    async def _wait_while_half_open(self, direction: RelayDirection, *, is_lost: bool) -> None:
        """Wait until a reset would arrive. If the first one `is_lost`, that takes another."""

    def _sample_delay_s(self, link: DirectedLink) -> float:
        """Return the next chunk's delay in seconds."""
        return 0.0


def reset_connection(writer: asyncio.StreamWriter) -> None:
    """Close a connection with a reset."""
    if not writer.is_closing():
        sock = writer.get_extra_info("socket")
        with contextlib.suppress(OSError):  # On macOS, this fails after the peer's reset.
            sock.setsockopt(socket.SOL_SOCKET, socket.SO_LINGER, RESET_ON_CLOSE)
        writer.transport.abort()


async def _run_until_failure(coroutines: Sequence[Coroutine[None, None, None]]) -> None:
    tasks = [asyncio.create_task(coroutine) for coroutine in coroutines]
    try:
        await asyncio.gather(*tasks)
    finally:
        for task in tasks:
            task.cancel()


def write_if_open(writer: asyncio.StreamWriter, data: bytes) -> None:
    """Write `data`, unless the connection has closed, for example because a node was killed."""
    with contextlib.suppress(RuntimeError):  # Raised by uvloop for a closed transport.
        if not writer.transport.is_closing():
            writer.write(data)
