"""Forward connections from the nodes' network namespaces to services of the host machine."""

from __future__ import annotations

import asyncio
import contextlib
import socket
from collections.abc import Iterable, Sequence
from concurrent.futures import ThreadPoolExecutor

from weaklink.harness.base.error_codes import ErrorCode
from weaklink.harness.base.errors import InfrastructureError
from weaklink.harness.drivers.live.links.connections import SocketAddress as Address
from weaklink.harness.drivers.live.platforms.namespaces import unshare

CHUNK_BYTES = 1 << 16
IP_FREEBIND = 15  # Allows binding an address that no interface has.


class HostServiceForwarder:
    """Makes `services`, each given as "host:port", reachable from network namespaces.

    It must be created while the calling thread is still in the machine's network namespace.

    Raises:
        InfrastructureError: If a service's host name cannot be resolved.
    """

    def __init__(self, services: Sequence[str]) -> None:
        self.services = [_resolve_service(service) for service in services]
        self._servers: list[asyncio.Server] = []
        self._tasks: set[asyncio.Task[None]] = set()
        self._host_executor = ThreadPoolExecutor(1, "machine")
        if services:
            # Start the executor's thread now, so that it stays in the machine's namespace.
            self._host_executor.submit(int).result()

    async def open(self, networks: Iterable[int | None]) -> None:
        """Start forwarding connections from each network namespace to the machine's services.

        Each element of `networks` is a namespace's file descriptor, or None for the current
        namespace.
        """
        for network in networks:
            for service in self.services:
                with unshare.in_netns(network):
                    listener = socket.socket()
                    listener.setsockopt(socket.IPPROTO_IP, IP_FREEBIND, 1)
                    listener.setsockopt(socket.SOL_SOCKET, socket.SO_REUSEADDR, 1)
                    listener.bind(service)

                def on_connection(
                    reader: asyncio.StreamReader,
                    writer: asyncio.StreamWriter,
                    service: Address = service,
                ) -> None:
                    task = asyncio.create_task(self._forward_connection(service, reader, writer))
                    self._tasks.add(task)
                    task.add_done_callback(self._tasks.discard)

                self._servers.append(await asyncio.start_server(on_connection, sock=listener))

    async def _forward_connection(
        self, service: Address, reader: asyncio.StreamReader, writer: asyncio.StreamWriter
    ) -> None:
        """Forward one connection to `service` until it is closed."""
        loop = asyncio.get_running_loop()
        try:
            upstream = await loop.run_in_executor(self._host_executor, socket.socket)
            with contextlib.suppress(OSError), upstream:
                upstream.setblocking(False)
                await loop.sock_connect(upstream, service)
                upstream_reader, upstream_writer = await asyncio.open_connection(sock=upstream)
                try:
                    await asyncio.gather(
                        _copy_stream(reader, upstream_writer), _copy_stream(upstream_reader, writer)
                    )
                    for end in (writer, upstream_writer):  # Send the data that is still buffered.
                        end.close()
                        await end.wait_closed()
                finally:
                    upstream_writer.transport.abort()
        finally:
            writer.transport.abort()

    async def close(self) -> None:
        """Stop listening, and close all connections."""
        for server in self._servers:
            server.close()
        for task in self._tasks:
            task.cancel()
        await asyncio.gather(*self._tasks, return_exceptions=True)
        self._host_executor.shutdown()


async def _copy_stream(reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
    """Copy all data from `reader` to `writer`, and then send EOF."""
    while data := await reader.read(CHUNK_BYTES):
        writer.write(data)
        await writer.drain()
    with contextlib.suppress(RuntimeError):  # The other end has closed.
        writer.write_eof()


def _resolve_service(service: str) -> Address:
    """Resolve "host:port" to an IPv4 address and a port, or raise InfrastructureError."""
    host, _, port = service.rpartition(":")
    try:
        candidates = socket.getaddrinfo(host, int(port), socket.AF_INET, socket.SOCK_STREAM)
    except OSError as error:
        raise InfrastructureError(
            f"host_services: {service}: {error.strerror}",
            code=ErrorCode.NETWORK_SETUP_FAILED,
            errno=error.errno,
        ) from None
    address: Address = candidates[0][4]  # type: ignore[assignment]
    return address
