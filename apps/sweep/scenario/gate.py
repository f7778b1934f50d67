"""An HTTP/1 proxy that holds the requests of a script until the session sends them.

It forwards to the clients' routes, so the interceptor sees each request as a step of the clients.
"""

from __future__ import annotations

import asyncio
import re
import socket
import ssl
from collections.abc import Collection
from contextlib import closing, suppress
from functools import cached_property, partial

import h11
from msgspec.structs import replace

from weaklink.apps.cluster.application import ApplicationCluster
from weaklink.apps.intercept.protocols.decoder import MAX_BUFFER_BYTES
from weaklink.apps.intercept.protocols.http1 import Http1Decoder
from weaklink.apps.intercept.server_context import create_server_context
from weaklink.apps.sweep.scenario.gate_exchange import (
    GateStream,
    GateUpstream,
    UpstreamCall,
    read_request,
)
from weaklink.apps.sweep.scenario.gate_queue import HeldExchange, RequestQueue
from weaklink.harness.drivers.live.links.connections import LOOPBACK
from weaklink.harness.history.node_state import NodeId
from weaklink.harness.interfaces.node_address import NodeAddress
from weaklink.nemesis.actions import CLIENTS
from weaklink.systems.programs.group import ServiceGroup

SILENT_CLIENT_TIMEOUT_S = 0.25  # After this, the client may be waiting for the server's greeting.
GREETING_TIMEOUT_S = 2.0
_URL_AUTHORITY = re.compile(rb"^((?:https?:)?//)([^/:?#]+):(\d+)")


class RequestGate:
    """The listeners in front of a cluster. The creator must call `close`.

    Args:
        repeated: The labels of the requests to mark as repeatable.

    Attributes:
        queue: Receives the requests. While it is None, connections are reset.
    """

    def __init__(self, cluster: ApplicationCluster, repeated: Collection[str] = ()) -> None:
        self._cluster = cluster
        self._repeated = repeated
        self.queue: RequestQueue | None = None
        self._servers: list[asyncio.Server] = []
        self._connections: dict[asyncio.Task[None], GateStream] = {}
        self._http_upstreams: set[GateUpstream] = set()
        self._redirects: dict[tuple[str, int], str] = {}

    def list_gated_nodes(self) -> list[NodeId]:
        system = self._cluster.system
        assert isinstance(system, ServiceGroup)
        return [node for name in system.list_http_programs() for node in system.services[name]]

    def find_upstream(self, node: NodeId, port: str) -> GateUpstream:
        """Return the clients' route to a program's named port, or a direct one to another node."""
        network = self._cluster.network
        is_gated = node in self.list_gated_nodes()
        route = network.routes[CLIENTS][node] if is_gated else network.direct_addresses[node]
        uses_tls = is_gated and route.uses_https and port == "client"
        return GateUpstream(route.address, route.ports[port], uses_tls, is_gated, node, port)

    async def listen_for_programs(self) -> dict[NodeId, NodeAddress]:
        """Listen on a free port for each port of each program, and return these addresses."""
        network = self._cluster.network
        addresses = {}
        for node in self.list_gated_nodes():
            route = network.routes[CLIENTS][node]
            ports = {}
            for name in route.ports:
                sock = self._bind_unrouted_port()
                ports[name] = await self.listen(sock, self.find_upstream(node, name))
                self.redirect(node, name, f"{LOOPBACK}:{ports[name]}")
            addresses[node] = replace(route, address=LOOPBACK, ports=ports)
        return addresses

    def redirect(self, node: NodeId, port: str, authority: str, alias: int | None = None) -> None:
        """Rewrite the redirects that name a node's port, so that they lead back to the gate.

        Args:
            node: The node.
            port: The name of its port.
            authority: The host and port at which clients reach the gate.
            alias: Another number by which the application knows the port, such as a published one.
        """
        network = self._cluster.network
        for table in (network.addresses, *network.routes.values()):
            for host in (table[node].address, LOOPBACK, "localhost"):
                self._redirects.setdefault((host, table[node].ports[port]), authority)
                if alias:
                    self._redirects[host, alias] = authority

    def _bind_unrouted_port(self) -> socket.socket:
        """Bind a loopback port that NAT does not send to a relay with the same port number."""
        routes = self._cluster.network.routes[CLIENTS].values()
        routed = {port for route in routes for port in route.ports.values()}
        while True:
            sock = socket.create_server((LOOPBACK, 0))
            if sock.getsockname()[1] not in routed:
                return sock
            sock.close()

    async def listen(self, sock: socket.socket, upstream: GateUpstream) -> int:
        """Take over a bound socket, and return its port."""
        accept = partial(self._accept, upstream)
        tls = self._tls if upstream.uses_tls else None
        self._servers.append(await asyncio.start_server(accept, sock=sock, ssl=tls))
        return int(sock.getsockname()[1])

    @cached_property
    def _tls(self) -> ssl.SSLContext:
        return create_server_context(
            self._cluster.certificates.authority.issue(["localhost", LOOPBACK])
        )

    async def disconnect(self) -> None:
        """Reset all connections, and discard their requests."""
        self.queue = None
        for task, client in self._connections.items():
            client.reset()
            task.cancel()
        await asyncio.gather(*self._connections, return_exceptions=True)

    async def close(self) -> None:
        for server in self._servers:
            server.close()
        await self.disconnect()

    def _accept(
        self, upstream: GateUpstream, reader: asyncio.StreamReader, writer: asyncio.StreamWriter
    ) -> None:
        client = GateStream(reader, writer)
        if self.queue is None:
            client.reset()
            return
        task = asyncio.create_task(self._serve(client, upstream, self.queue))
        self._connections[task] = client
        task.add_done_callback(self._connections.pop)

    async def _serve(self, client: GateStream, upstream: GateUpstream, queue: RequestQueue) -> None:
        """Hold a connection's HTTP requests, and tunnel any other traffic unchanged."""
        try:
            with suppress(OSError, h11.ProtocolError):
                data = await self._read_opening(client, upstream) if upstream.is_gated else None
                if data and Http1Decoder.detect(data, b""):
                    self._http_upstreams.add(upstream)
                    data = await self._serve_http(client, upstream, queue, data)
                # With b"", the connection has ended. With None, nothing has been read yet.
                if data != b"":
                    await _tunnel(client, upstream, data or b"")
                client.writer.close()
        finally:
            client.reset()

    async def _read_opening(self, client: GateStream, upstream: GateUpstream) -> bytes | None:
        """Read enough to recognize HTTP. Return None if the server speaks first."""
        try:
            is_http = upstream in self._http_upstreams
            async with asyncio.timeout(None if is_http else SILENT_CLIENT_TIMEOUT_S):
                data = await client.read()
        except TimeoutError:
            if await _sends_greeting(upstream):
                return None
            data = await client.read()
        while Http1Decoder.detect(data, b"") is None and (more := await client.read()):
            data += more
        return data

    async def _serve_http(
        self, client: GateStream, upstream: GateUpstream, queue: RequestQueue, data: bytes
    ) -> bytes:
        """Serve a connection's requests, and return the beginning of any that cannot be held."""
        protocol = h11.Connection(h11.SERVER, MAX_BUFFER_BYTES)
        protocol.receive_data(data)
        while True:
            request = await read_request(client, protocol, self._repeated)
            if isinstance(request, bytes):
                return request
            request.declared = queue.declared
            exchange = HeldExchange(request, client, upstream)
            queue.add(exchange)
            await exchange.may_send.wait()

            with closing(UpstreamCall(request, upstream)) as call:
                exchange.reply = await call.fetch_reply()
                exchange.content = call.content
                queue.notify()
                await exchange.may_respond.wait()
                if not exchange.reply.status:
                    raise ConnectionResetError
                await call.relay_response(client, protocol, self._rewrite_url)

            if protocol.our_state is not h11.DONE or protocol.their_state is not h11.DONE:
                return b""
            protocol.start_next_cycle()

    def _rewrite_url(self, url: bytes) -> bytes:
        """Point a URL at the gate if it names a program's real port."""
        match = _URL_AUTHORITY.match(url)
        if not match:
            return url
        scheme, host, port = match.groups()
        authority = self._redirects.get((host.decode("latin-1"), int(port)))
        if not authority:
            return url
        return b"".join([scheme, authority.encode(), url[match.end() :]])


async def _sends_greeting(upstream: GateUpstream) -> bool:
    """Return whether a server speaks first, as MySQL and SMTP servers do."""
    with suppress(OSError):
        async with asyncio.timeout(GREETING_TIMEOUT_S):
            server = await upstream.connect()
            with closing(server.writer):
                greeting = await server.read()
                return bool(greeting) and not greeting.startswith(b"HTTP/")
    return False


async def _tunnel(client: GateStream, upstream: GateUpstream, data: bytes) -> None:
    server = await upstream.connect()
    with closing(server.writer):
        server.writer.write(data)
        await asyncio.gather(client.copy_to(server), server.copy_to(client))
