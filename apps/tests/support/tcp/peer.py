"""One side of a TCP conformance sequence. The same code uses real and simulated sockets.

As a program, `peer.py TIMERS STEPS` runs the steps of one role, and prints its observations.
"""

from __future__ import annotations

import contextlib
import errno
import json
import os
import signal
import socket
import struct
import sys
import time
from collections.abc import Sequence

CLIENT = "client"
SERVER = "server"
PROBE_EACH_SECOND = {"TCP_KEEPIDLE": 1, "TCP_KEEPINTVL": 1}
TIMER_OPTIONS = {
    "none": {},
    "keepalive": {**PROBE_EACH_SECOND, "TCP_KEEPCNT": 3},
    "long-keepalive": {**PROBE_EACH_SECOND, "TCP_KEEPCNT": 100},
    "user-timeout": {"TCP_USER_TIMEOUT": 3000},
    "keepalive-and-user-timeout": {**PROBE_EACH_SECOND, "TCP_USER_TIMEOUT": 3000},
}
EVENTS_BY_ERRNO: dict[int | None, str] = {
    errno.EAGAIN: "silence",
    errno.ECONNREFUSED: "refused",
    errno.ECONNRESET: "reset",
    errno.EPIPE: "reset",
    errno.ETIMEDOUT: "timeout",
}


class Peer:
    """A client or server that applies each action to all its connections, without blocking."""

    def __init__(self, server_address: tuple[str, int], timers: str) -> None:
        self._server_address = server_address
        self._options = TIMER_OPTIONS[timers]
        self._listener: socket.socket | None = None
        self._connections: list[socket.socket] = []
        self.observations: list[str] = []

    def apply(self, at: float, action: str) -> None:
        self._accept_all()
        if action == "listen":
            self._listen()
        elif action == "connect":
            self._connections.append(self._create_socket())
            self._connections[-1].connect_ex(self._server_address)
        elif action == "kill":
            kill_holder(self.release_sockets())
        else:
            for connection in list(self._connections):
                if events := self._use(connection, action):
                    self.observations.append(f"{at:g} {action} {'+'.join(events)}")

    def release_sockets(self) -> list[socket.socket]:
        self._accept_all()
        sockets = [*self._connections, *filter(None, [self._listener])]
        self._connections = []
        self._listener = None
        return sockets

    def _create_socket(self) -> socket.socket:
        sock = socket.socket()
        sock.setblocking(False)
        sock.setsockopt(socket.SOL_SOCKET, socket.SO_KEEPALIVE, "TCP_KEEPIDLE" in self._options)
        for name, value in self._options.items():
            sock.setsockopt(socket.IPPROTO_TCP, getattr(socket, name), value)
        return sock

    def _listen(self) -> None:
        if self._listener is None:
            self._listener = self._create_socket()
            self._listener.setsockopt(socket.SOL_SOCKET, socket.SO_REUSEADDR, 1)
            self._listener.bind(self._server_address)
            self._listener.listen()

    def _accept_all(self) -> None:
        with contextlib.suppress(BlockingIOError):
            while self._listener:
                self._connections.append(self._listener.accept()[0])
                self._connections[-1].setblocking(False)

    def _use(self, connection: socket.socket, action: str) -> list[str]:
        events = []
        try:
            if action == "read":
                while connection.recv(1):
                    events.append("data")
                events.append("eof")
            elif action == "send":
                connection.send(b"x")
            elif action == "shutdown":
                _shut_down_if_connected(connection)
            elif action in ("close", "abort"):
                linger = struct.pack("ii", action == "abort", 0)
                connection.setsockopt(socket.SOL_SOCKET, socket.SO_LINGER, linger)
                self._close(connection)
        except OSError as error:
            events.append(EVENTS_BY_ERRNO[error.errno])
            if error.errno != errno.EAGAIN:
                self._close(connection)
        return events

    def _close(self, connection: socket.socket) -> None:
        self._connections.remove(connection)
        connection.close()


def _shut_down_if_connected(connection: socket.socket) -> None:
    with contextlib.suppress(OSError):
        connection.getpeername()
        connection.shutdown(socket.SHUT_WR)


def kill_holder(sockets: Sequence[socket.socket]) -> None:
    """Leave the sockets to a child process, and kill it."""
    if (pid := os.fork()) == 0:
        time.sleep(60)
        os._exit(1)
    for sock in sockets:
        sock.close()
    os.kill(pid, signal.SIGKILL)
    os.waitpid(pid, 0)


def main(timers: str, steps: str) -> None:
    peer = Peer((SERVER, 2000), timers)
    start = time.monotonic()
    for at, action in json.loads(steps):
        time.sleep(max(0, start + at - time.monotonic()))
        peer.apply(at, action)
    json.dump(peer.observations, sys.stdout)
    time.sleep(60)  # Exiting would close the connections.


if __name__ == "__main__":
    main(*sys.argv[1:])
