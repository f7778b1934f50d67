"""The temporary directory of a simulation, and the socket through which guests connect."""

from __future__ import annotations

import fcntl
import os
import socket
import tempfile
from contextlib import ExitStack, suppress
from pathlib import Path

from weaklink.harness.drivers.live.processes.scratch_directory import ScratchDirectory, remove_tree

WORKSPACE_PREFIX = "weaklink-world-"
SOCKET_NAME = "door"
MAX_PARENT_LENGTH = 30  # The path of a Unix socket must be short.
ACCEPT_TIMEOUT_S = 0.05


class SimulationWorkspace:
    """A locked temporary directory with a listening socket. The creator must call `close`.

    Creating one also removes the workspaces that were left behind when a machine crashed.
    """

    def __init__(self) -> None:
        _remove_abandoned()
        self._directory = ScratchDirectory(WORKSPACE_PREFIX, _parent_directory())
        self.path = str(self._directory.path)
        self._lock = os.open(self.path, os.O_RDONLY)
        fcntl.flock(self._lock, fcntl.LOCK_EX)
        self.socket_path = f"{self.path}/{SOCKET_NAME}"
        self._listener = socket.socket(socket.AF_UNIX)
        self._listener.bind(self.socket_path)
        self._listener.listen(64)

    def accept(self, *, wait: bool = True) -> tuple[int, socket.socket] | None:
        """Accept a simulated process's connection, and return its simulated PID and socket.

        Returns None if no process connects within a short wait, or, without `wait`, if none has
        connected yet.
        """
        self._listener.settimeout(ACCEPT_TIMEOUT_S if wait else 0)
        try:
            connection, _ = self._listener.accept()
        except (TimeoutError, BlockingIOError):
            return None
        if not (pid_bytes := connection.recv(4)):  # The guest exited during startup.
            connection.close()
            return None
        return int.from_bytes(pid_bytes, "little"), connection

    def close(self) -> None:
        """Close the socket and remove the directory."""
        self._listener.close()
        self._directory.close()
        os.close(self._lock)


def _parent_directory() -> str:
    """Return a temporary directory whose path is short enough to contain a Unix socket."""
    default = os.path.realpath(tempfile.gettempdir())
    return default if len(default) <= MAX_PARENT_LENGTH else "/tmp"


def _remove_abandoned() -> None:
    """Remove the temporary directories that this user's crashed simulations left behind.

    These have a socket but are not locked. A running simulation takes its lock before it creates
    its socket.
    """
    for directory in Path(_parent_directory()).glob(f"{WORKSPACE_PREFIX}*"):
        with suppress(OSError), ExitStack() as stack:
            lock = os.open(directory, os.O_RDONLY | os.O_DIRECTORY | os.O_NOFOLLOW)
            stack.callback(os.close, lock)
            if os.fstat(lock).st_uid == os.geteuid() and (directory / SOCKET_NAME).is_socket():
                fcntl.flock(lock, fcntl.LOCK_EX | fcntl.LOCK_NB)
                remove_tree(directory)
