"""Two ways for the controller to use TCP in a holder's network, without publishing a port."""

from __future__ import annotations

import asyncio
import json
import os
import socket
import threading
from contextlib import ExitStack, suppress
from pathlib import Path

from weaklink.apps.compose.containers import helper_main
from weaklink.apps.compose.containers.helper_connection import CALL_TIMEOUT_S, HelperConnection
from weaklink.apps.compose.containers.helper_server import HelperServer
from weaklink.apps.compose.containers.tunnel import AcceptedConnection, WindowedTunnelEnd
from weaklink.harness.drivers.live.links.connections import LOOPBACK, SocketAddress


class PassedSockets:
    """Gets sockets from a helper with the same kernel. They stay in the helper's network."""

    def __init__(self, connection: HelperConnection, path: Path) -> None:
        """Connect through a new Unix socket at a shared `path`, or raise OSError."""
        connection.call(helper_main.serve_sockets, str(path))
        self._lock = threading.Lock()
        with ExitStack() as on_error:
            self._source = socket.socket(socket.AF_UNIX, socket.SOCK_SEQPACKET)
            on_error.enter_context(self._source).settimeout(CALL_TIMEOUT_S)
            directory = os.open(path.parent, os.O_RDONLY)
            try:  # The real path may be too long for a socket's address.
                self._source.connect(f"/proc/self/fd/{directory}/{path.name}")
            finally:
                os.close(directory)
            path.unlink()
            on_error.pop_all()

    def _open(self, address: SocketAddress | None, mark: int) -> socket.socket:
        with self._lock:
            self._source.send(json.dumps([address, mark]).encode())
            error, fds, _, _ = socket.recv_fds(self._source, helper_main.MAX_MESSAGE_BYTES, 1)
        if not fds:
            raise OSError(error.decode() or "the helper container has exited")
        os.set_inheritable(fds[0], False)
        sock = socket.socket(fileno=fds[0])
        sock.setblocking(False)
        return sock

    def bind(self, address: SocketAddress) -> socket.socket:
        """Return a non-blocking socket that can listen at `address`, or raise OSError."""
        return self._open(address, 0)

    async def connect(self, target: SocketAddress, mark: int) -> socket.socket:
        """Return a non-blocking socket whose packets have a mark, or raise OSError."""
        sock = self._open(None, mark)
        try:
            await asyncio.get_running_loop().sock_connect(sock, target)
        except BaseException:
            sock.close()
            raise
        return sock

    def find_real_peer(self, peer: SocketAddress) -> SocketAddress | None:
        """Return None, because no connection is tunneled."""
        return None

    def set_remote_option(self, peer: SocketAddress, level: int, option: int, value: int) -> bool:
        """Return False, because no connection is tunneled."""
        return False

    def close(self) -> None:
        self._source.close()


class TunneledSockets:
    """Like `PassedSockets`, but each socket is on this machine's loopback interface.

    The tunnel connects it to one in the helper, and forwards data, half-closes and resets.
    """

    def __init__(self, connection: HelperConnection) -> None:
        self._connection = connection
        connection.on_accept = self._on_accept
        self._listeners: dict[int, SocketAddress] = {}
        # The ID and the real peer of each connection, by the peer that the controller sees.
        self._peers: dict[SocketAddress, tuple[int, SocketAddress]] = {}

    def bind(self, address: SocketAddress) -> socket.socket:
        return _TunneledListener(self._connection, address, self._listeners)

    async def connect(self, target: SocketAddress, mark: int) -> socket.socket:
        return await asyncio.wrap_future(self._connection.run(self._connect(target, mark)))

    async def _connect(self, target: SocketAddress, mark: int) -> socket.socket:
        tunnel_id = next(self._connection.ids)
        end = WindowedTunnelEnd(tunnel_id, self._connection.tunnel)
        try:
            await self._connection.request(HelperServer.connect, tunnel_id, target, mark)
            with socket.create_server((LOOPBACK, 0)) as listener:
                listener.setblocking(False)
                ours = await self._open_local_end(end, listener.getsockname(), tunnel_id, target)
                sock, peer = await asyncio.get_running_loop().sock_accept(listener)
            if peer != ours:
                sock.close()
                raise ConnectionAbortedError("another program has connected to the tunnel")
        except BaseException:
            end.abort()
            raise
        return sock

    def _on_accept(self, accepted: AcceptedConnection) -> None:
        end = WindowedTunnelEnd(accepted.tunnel_id, self._connection.tunnel)

        async def forward() -> None:
            try:
                listener = self._listeners[accepted.listener_id]
                await self._open_local_end(end, listener, accepted.tunnel_id, accepted.peer)
            except (KeyError, OSError):  # The listener has just been closed.
                end.abort()

        self._connection.tunnel.start_task(forward())

    async def _open_local_end(
        self, end: WindowedTunnelEnd, listener: SocketAddress, tunnel_id: int, peer: SocketAddress
    ) -> SocketAddress:
        with ExitStack() as on_error:
            sock = on_error.enter_context(socket.socket())
            sock.setblocking(False)
            sock.bind((LOOPBACK, 0))
            address: SocketAddress = sock.getsockname()
            self._peers[address] = tunnel_id, peer
            end.on_close = lambda: self._peers.pop(address, None)
            await asyncio.get_running_loop().sock_connect(sock, listener)
            on_error.pop_all()
        await end.attach(sock)
        return address

    def find_real_peer(self, peer: SocketAddress) -> SocketAddress | None:
        """Return the address in the project for which a socket's `peer` stands, if there is one."""
        return self._peers.get(peer, (0, None))[1]

    def set_remote_option(self, peer: SocketAddress, level: int, option: int, value: int) -> bool:
        """Set an option of the helper's socket behind `peer`, and return whether there is one."""
        if found := self._peers.get(peer):
            tunnel_id, _ = found
            self._connection.submit(HelperServer.set_option, tunnel_id, level, option, value)
        return bool(found)

    def close(self) -> None:
        """Do nothing, because the connections end with the tunnel."""


class _TunneledListener(socket.socket):
    """A local socket that has the address of one in the helper, and gets its connections."""

    def __init__(
        self,
        connection: HelperConnection,
        address: SocketAddress,
        listeners: dict[int, SocketAddress],
    ) -> None:
        self._connection = connection
        self._id = next(connection.ids)
        self._listeners = listeners
        self._address = tuple(connection.call(HelperServer.bind, self._id, address))
        super().__init__()
        self.setblocking(False)
        self.bind((LOOPBACK, 0))
        listeners[self._id] = super().getsockname()

    def getsockname(self) -> SocketAddress:
        return self._address

    def listen(self, backlog: int = 0, /) -> None:
        super().listen(socket.SOMAXCONN)
        with suppress(OSError):  # The loss of the helper ends the run.
            self._connection.call(HelperServer.listen, self._id)

    def close(self) -> None:
        if self._listeners.pop(self._id, None):
            self._connection.submit(HelperServer.unbind, self._id)
        super().close()
