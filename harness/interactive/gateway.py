"""The ports on the machine's loopback interface through which a test reaches the nodes."""

from __future__ import annotations

import asyncio
import errno
import socket
from collections.abc import Callable, Mapping
from contextlib import suppress
from itertools import count
from typing import TypeVar

from weaklink.harness.drivers.live.links.connections import LOOPBACK
from weaklink.harness.drivers.live.links.tunnel_end import TunnelData, TunnelEnd
from weaklink.harness.drivers.live.platforms.port_reservation import (
    PortPlaceholder,
    find_free_ports,
)
from weaklink.harness.drivers.live.processes.open_file_limit import ensure_open_file_limit
from weaklink.harness.history.node_state import NodeId
from weaklink.harness.interactive.protocol import (
    NodeAvailability,
    PortAliases,
    SessionInput,
    SessionOutput,
    SessionReply,
    TunnelOpen,
)
from weaklink.harness.interfaces.node_address import NodeAddress

T = TypeVar("T")
OPEN_FILES_PER_PORT = 3


class Gateway:
    """Accepts the test's connections, and tunnels them to the session. It lives until exit.

    Create it in the machine's network namespace, and run `loop` in a thread there.

    Args:
        port_names: The names of the ports of each node.
        to_session: Sends a message to the session.
        to_test: Sends a reply to the test.

    Attributes:
        addresses: The ports that lead to each node.
    """

    def __init__(
        self,
        port_names: Mapping[NodeId, Mapping[str, int]],
        to_session: Callable[[SessionInput], None],
        to_test: Callable[[SessionReply], None],
    ) -> None:
        """Reserve a port for each port of each node. Connections are refused until it is up."""
        ensure_open_file_limit(OPEN_FILES_PER_PORT * sum(map(len, port_names.values())))
        self.loop = asyncio.new_event_loop()
        self._to_session = to_session
        self._to_test = to_test
        self._targets: dict[PortPlaceholder, tuple[NodeId, str]] = {}
        self._listeners: dict[PortPlaceholder, socket.socket] = {}
        self._ends: dict[int, TunnelEnd] = {}
        self._tunnel_ids = count()
        self._tasks: set[asyncio.Task[object]] = set()
        self.addresses = {
            node: NodeAddress(node, LOOPBACK, {name: self._reserve(node, name) for name in names})
            for node, names in port_names.items()
        }

    def post(self, message: SessionOutput) -> None:
        """Queue a message from the session. Any thread may call this."""
        self.loop.call_soon_threadsafe(self._handle, message)

    async def call(self, function: Callable[[], T]) -> T:
        """Call a function in `loop`, after all posted messages. Any event loop may await this."""

        async def run() -> T:
            return function()

        return await asyncio.wrap_future(asyncio.run_coroutine_threadsafe(run(), self.loop))

    def add_port(self, node: NodeId, port_name: str, *, is_up: bool) -> str:
        """Reserve one more port for a node, and return its "host:port". Call this in `loop`."""
        port = self._reserve(node, port_name)
        self._handle(NodeAvailability(node, is_up))
        return f"{LOOPBACK}:{port}"

    def _handle(self, message: SessionOutput) -> None:
        match message:
            case TunnelData(tunnel_id, data) if tunnel_id in self._ends:
                self._ends[tunnel_id].deliver(data)
            case PortAliases(targets):
                for port, target in targets.items():
                    self._try_bind(port, *target)
            case NodeAvailability(node, is_up):
                for placeholder, target in self._targets.items():
                    if target[0] == node:
                        self._set_listening(placeholder, is_up)
            case SessionReply():
                self._to_test(message)

    def _reserve(self, node: NodeId, port_name: str) -> int:
        """Bind a free port for a port of a node, and return its number."""
        while True:
            (port,) = find_free_ports(LOOPBACK, 1)
            if self._try_bind(port, node, port_name):  # Another process may have been faster.
                return port

    def _try_bind(self, port: int, node: NodeId, port_name: str) -> bool:
        """Bind `port` for a port of a node, and return whether it was free."""
        try:
            self._targets[PortPlaceholder((LOOPBACK, port))] = node, port_name
        except OSError as error:
            if error.errno not in (errno.EADDRINUSE, errno.EACCES):
                raise
            return False
        return True

    def _set_listening(self, port: PortPlaceholder, is_listening: bool) -> None:
        """Accept or refuse connections to a port, which stays reserved."""
        if is_listening and port not in self._listeners:
            self._listeners[port] = socket.create_server(port.address, backlog=socket.SOMAXCONN)
            self._listeners[port].setblocking(False)
            self.loop.add_reader(self._listeners[port], self._accept, port)
        elif not is_listening and (listener := self._listeners.pop(port, None)):
            self.loop.remove_reader(listener)
            with listener, suppress(OSError):  # On Linux, this also ends a forked child's copy.
                listener.shutdown(socket.SHUT_RD)

    def _accept(self, port: PortPlaceholder) -> None:
        """Accept one connection, and open a tunnel for it."""
        try:
            sock, _ = self._listeners[port].accept()
        except OSError:  # The client has already disconnected.
            return
        with suppress(OSError):  # On macOS, this fails if the client has reset the connection.
            sock.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
        tunnel_id = next(self._tunnel_ids)
        end = TunnelEnd(tunnel_id, self._ends, self._to_session)
        self._to_session(TunnelOpen(tunnel_id, *self._targets[port]))
        task = self.loop.create_task(self.loop.connect_accepted_socket(lambda: end, sock))
        self._tasks.add(task)
        task.add_done_callback(self._tasks.discard)
