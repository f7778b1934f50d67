"""Services of this machine, for nodes that have a network of their own: whoever connects to one of
their addresses there is connected to it."""

from __future__ import annotations

import asyncio
import contextlib
import socket
from collections.abc import Iterable, Sequence
from concurrent.futures import ThreadPoolExecutor

from weaklink.harness.base.error_codes import ErrorCode
from weaklink.harness.base.errors import InfrastructureError
from weaklink.harness.drivers.live.hosts import unshare
from weaklink.harness.drivers.live.network.connections import Place as Address

PIECE = 1 << 16  # bytes that are passed on together
ANY = 15  # IP_FREEBIND: an address that no device has


class Reach:
    """Made while its thread is still in the machine's network. `services` are "host:port"; raises
    InfrastructureError for one whose host nobody knows."""

    def __init__(self, services: Sequence[str]) -> None:
        self._services = [_address(service) for service in services]
        self._servers: list[asyncio.Server] = []
        self._streams: set[asyncio.Task[None]] = set()
        self._machine = ThreadPoolExecutor(1, "machine")
        if services:
            self._machine.submit(int).result()  # now its thread is there, and stays in that network

    async def open(self, networks: Iterable[int | None]) -> None:
        """Listen for all services in these networks (None: that of this thread)."""
        for network in networks:
            for service in self._services:
                with unshare.within(network):
                    listener = socket.socket()
                    listener.setsockopt(socket.IPPROTO_IP, ANY, 1)
                    listener.setsockopt(socket.SOL_SOCKET, socket.SO_REUSEADDR, 1)
                    listener.bind(service)

                def took(
                    reader: asyncio.StreamReader,
                    writer: asyncio.StreamWriter,
                    service: Address = service,
                ) -> None:
                    task = asyncio.create_task(self._connect(service, reader, writer))
                    self._streams.add(task)
                    task.add_done_callback(self._streams.discard)

                self._servers.append(await asyncio.start_server(took, sock=listener))

    async def _connect(
        self, service: Address, reader: asyncio.StreamReader, writer: asyncio.StreamWriter
    ) -> None:
        """Carry one connection, until either end closes it."""
        loop = asyncio.get_running_loop()
        far = await loop.run_in_executor(self._machine, socket.socket)
        far.setblocking(False)
        try:
            await loop.sock_connect(far, service)
            far_reader, far_writer = await asyncio.open_connection(sock=far)
            await asyncio.gather(_pass(reader, far_writer), _pass(far_reader, writer))
        except OSError:
            far.close()
        finally:
            writer.transport.abort()

    async def close(self) -> None:
        """End all connections."""
        for server in self._servers:
            server.close()
        for task in self._streams:
            task.cancel()
        await asyncio.gather(*self._streams, return_exceptions=True)
        self._machine.shutdown()


async def _pass(reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
    while data := await reader.read(PIECE):
        writer.write(data)
        await writer.drain()
    with contextlib.suppress(RuntimeError):  # the other end has gone
        writer.write_eof()


def _address(service: str) -> Address:
    host, _, port = service.rpartition(":")
    try:
        found = socket.getaddrinfo(host, int(port), socket.AF_INET, socket.SOCK_STREAM)
    except OSError as error:
        raise InfrastructureError(
            f"reach: {service}: {error.strerror}",
            code=ErrorCode.NETWORK_SETUP_FAILED,
            errno=error.errno,
        ) from None
    address: Address = found[0][4]  # type: ignore[assignment]
    return address
