"""The controller's side of the tunnel to a helper."""

from __future__ import annotations

import asyncio
import errno
import socket
from collections.abc import Callable, Coroutine
from concurrent.futures import Future
from contextlib import suppress
from itertools import count
from typing import Any, TypeVar

from msgspec import DecodeError

from weaklink.apps.compose.containers.engine import STANDARD_OUTPUT, read_output_frame
from weaklink.apps.compose.containers.helper_server import HelperServer
from weaklink.apps.compose.containers.tunnel import (
    AcceptedConnection,
    CallCancellation,
    ControlMessage,
    HelperCall,
    HelperReply,
    HelperTunnel,
    WindowedTunnelEnd,
)

T = TypeVar("T")
CALL_TIMEOUT_S = 600.0  # A call may copy a large directory.
_MAX_ERROR_BYTES = 500


class HelperConnection:
    """Calls functions in a helper. Any thread may call the methods that are not coroutines.

    Create it in an event loop that never waits for the callers, with the streams of the attached
    container. A failed call raises OSError.

    Attributes:
        loss: Why the connection has ended, or "".
        on_loss: Is called when it ends.
        on_accept: Receives the connections to the helper's listeners.
    """

    def __init__(self, reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        self._loop = asyncio.get_running_loop()
        self._writer = writer
        self._replies: dict[int, asyncio.Future[HelperReply]] = {}
        self.tunnel = HelperTunnel(self._write, self._handle)
        self.ids = count(1)
        self.loss = ""
        self.on_loss: Callable[[], object] = lambda: None
        self.on_accept: Callable[[AcceptedConnection], None] = lambda _: None
        self._reading = asyncio.create_task(self._read(reader))

    def _write(self, data: bytes) -> None:
        if not self._writer.is_closing():
            self._writer.write(data)

    async def _read(self, reader: asyncio.StreamReader) -> None:
        errors = b""
        try:
            with suppress(OSError, EOFError, DecodeError):
                while True:
                    stream, data = await read_output_frame(reader)
                    if stream == STANDARD_OUTPUT:
                        self.tunnel.feed(data)
                    else:
                        errors = (errors + data)[-_MAX_ERROR_BYTES:]
        finally:
            last_lines = errors.decode(errors="replace").splitlines()[-1:]
            self.loss = ": ".join(["the connection to the helper container was lost", *last_lines])
            self._writer.transport.abort()
            self.on_loss()  # Before the resets, which would look like the system's failures.
            self.tunnel.reset_connections()
            for call_id in self._replies:
                self._handle(HelperReply(call_id, error=self.loss))

    def _handle(self, message: ControlMessage) -> None:
        if isinstance(message, AcceptedConnection):
            self.on_accept(message)
        elif isinstance(message, HelperReply):
            if (reply := self._replies.get(message.call_id)) and not reply.done():
                reply.set_result(message)

    async def request(self, function: Callable[..., Any], *args: Any) -> Any:
        """Call a function of helper_main.py or a method of `HelperServer`, from the loop."""
        if self.loss:
            raise OSError(self.loss)
        call_id = next(self.ids)
        self._replies[call_id] = self._loop.create_future()
        try:
            self.tunnel.send(HelperCall(call_id, function.__name__, args))
            reply = await self._replies[call_id]
        except asyncio.CancelledError:
            self.tunnel.send(CallCancellation(call_id))
            raise
        finally:
            del self._replies[call_id]
        if reply.error:
            error = OSError(reply.error)
            error.errno = getattr(errno, reply.errno_name, None)
            raise error
        return reply.result

    def run(self, coroutine: Coroutine[Any, Any, T]) -> Future[T]:
        """Start a coroutine in the connection's event loop, or fail if the connection has ended."""
        if not self.loss:
            return asyncio.run_coroutine_threadsafe(coroutine, self._loop)
        coroutine.close()
        failed = Future[T]()
        failed.set_exception(OSError(self.loss))
        return failed

    def submit(self, function: Callable[..., Any], *args: Any) -> Future[Any]:
        """Start a call. Calls start in the order in which they are submitted."""
        return self.run(self.request(function, *args))

    def call(self, function: Callable[..., Any], *args: Any) -> Any:
        """Return the result of a call."""
        return self.submit(function, *args).result(CALL_TIMEOUT_S)

    def open_stream(
        self, function: Callable[..., Any], *args: Any
    ) -> tuple[socket.socket, Future[Any]]:
        """Start a function whose first argument is a socket, and return that socket's peer too."""
        if self.loss:
            raise OSError(self.loss)
        ours, theirs = socket.socketpair()
        tunnel_id = next(self.ids)
        ours.settimeout(CALL_TIMEOUT_S)

        async def call() -> Any:
            self.tunnel.start_task(WindowedTunnelEnd(tunnel_id, self.tunnel).attach(theirs))
            method = HelperServer.call_with_stream
            return await self.request(method, tunnel_id, function.__name__, *args)

        return ours, self.run(call())

    def close(self) -> None:
        """Close the connection, which makes the helper exit."""
        if not self.loss:
            self._loop.call_soon_threadsafe(self._reading.cancel)
