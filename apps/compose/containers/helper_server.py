"""The program of a helper container. It exits with 0 when the controller closes the tunnel."""

from __future__ import annotations

import asyncio
import errno
import os
import socket
import sys
from collections.abc import Callable, Coroutine
from concurrent.futures import ThreadPoolExecutor
from contextlib import closing, suppress
from itertools import count
from typing import Any

from weaklink.apps.compose.containers.helper_main import FUNCTIONS, open_socket
from weaklink.apps.compose.containers.tunnel import (
    WINDOW_BYTES,
    AcceptedConnection,
    CallCancellation,
    ControlMessage,
    HelperCall,
    HelperReply,
    HelperTunnel,
    WindowedTunnelEnd,
)
from weaklink.apps.intercept.unix_sockets import UnixSocketTable

MAX_PARALLEL_CALLS = 64


class HelperServer:
    """Executes the controller's calls: its own public methods, and FUNCTIONS in threads."""

    def __init__(self, write: Callable[[bytes], object]) -> None:
        self.tunnel = HelperTunnel(write, self._handle)
        self._loop = asyncio.get_running_loop()
        self._calls: dict[int, asyncio.Task[None]] = {}
        self._listeners: dict[int, socket.socket] = {}
        self._ids = count(-1, -1)

    def _handle(self, message: ControlMessage) -> None:
        if isinstance(message, HelperCall):
            if function := FUNCTIONS.get(message.function):
                work = asyncio.to_thread(function, *message.args)
            else:
                work = getattr(self, message.function)(*message.args)
            self._calls[message.call_id] = asyncio.create_task(self._reply(message.call_id, work))
        elif isinstance(message, CallCancellation) and message.call_id in self._calls:
            self._loop.call_soon(self._calls[message.call_id].cancel)  # Once it has started.

    async def _reply(self, call_id: int, work: Coroutine[Any, Any, Any]) -> None:
        try:
            self.tunnel.send(HelperReply(call_id, await work))
        except Exception as error:
            name = errno.errorcode.get(getattr(error, "errno", 0), "")
            self.tunnel.send(HelperReply(call_id, None, str(error) or repr(error), name))
        finally:
            del self._calls[call_id]

    def call_with_stream(self, tunnel_id: int, name: str, *args: Any) -> Coroutine[Any, Any, Any]:
        """Call one of FUNCTIONS, with a socket that leads to the controller as first argument."""
        end = WindowedTunnelEnd(tunnel_id, self.tunnel)  # Its data may be the next message.

        async def call() -> Any:
            ours, theirs = socket.socketpair()
            with theirs:
                await end.attach(ours)
                return await asyncio.to_thread(FUNCTIONS[name], theirs, *args)

        return call()

    async def connect(self, tunnel_id: int, target: list[Any], mark: int) -> None:
        """Open a TCP connection whose packets have a mark, and forward it."""
        sock = open_socket(None, mark)
        try:
            await self._loop.sock_connect(sock, tuple(target))
        except BaseException:
            sock.close()
            raise
        await WindowedTunnelEnd(tunnel_id, self.tunnel).attach(sock)

    async def bind(self, listener_id: int, address: list[Any]) -> Any:
        """Bind a TCP socket, and return its address."""
        self._listeners[listener_id] = open_socket(address, 0)
        return self._listeners[listener_id].getsockname()

    async def listen(self, listener_id: int) -> None:
        """Forward the connections to a bound socket."""
        self._listeners[listener_id].listen(socket.SOMAXCONN)
        self._loop.add_reader(self._listeners[listener_id], self._accept, listener_id)

    def _accept(self, listener_id: int) -> None:
        with suppress(OSError):  # The peer has already disconnected.
            sock, peer = self._listeners[listener_id].accept()
            tunnel_id = next(self._ids)
            self.tunnel.send(AcceptedConnection(listener_id, tunnel_id, peer))
            self.tunnel.start_task(WindowedTunnelEnd(tunnel_id, self.tunnel).attach(sock))

    async def unbind(self, listener_id: int) -> None:
        """Close a bound socket."""
        with self._listeners.pop(listener_id) as listener:
            self._loop.remove_reader(listener)

    async def set_option(self, tunnel_id: int, level: int, option: int, value: int) -> None:
        """Set a socket option of a connection."""
        if end := self.tunnel.ends.get(tunnel_id):
            end.set_option(level, option, value)

    async def reset_connections(self) -> None:
        """Reset the connections that a run has left open."""
        self.tunnel.reset_connections()

    async def wait_for_unix_peers(self, known: list[str]) -> list[str]:
        """Return the result of `UnixSocketTable.wait_for_peers` in this network."""
        with closing(UnixSocketTable()) as table:
            return await table.wait_for_peers(known)


async def serve() -> None:
    """Serve the controller until the end of the standard input, and then exit at once."""
    loop = asyncio.get_running_loop()
    reader = asyncio.StreamReader(WINDOW_BYTES)
    loop.set_default_executor(ThreadPoolExecutor(MAX_PARALLEL_CALLS))
    await loop.connect_read_pipe(lambda: asyncio.StreamReaderProtocol(reader), sys.stdin)
    output, _ = await loop.connect_write_pipe(asyncio.Protocol, sys.stdout)
    server = HelperServer(output.write)
    while data := await reader.read(WINDOW_BYTES):
        server.tunnel.feed(data)
    os._exit(0)


if __name__ == "__main__":
    asyncio.run(serve())
