"""The temporary directory of a simulation, and the socket through which guests connect."""

from __future__ import annotations

import fcntl
import os
import shutil
import socket
import tempfile
from contextlib import ExitStack, suppress
from pathlib import Path

PREFIX = "weaklink-world-"
SOCKET_NAME = "door"
MAX_PARENT_LENGTH = 30  # The path of a Unix socket must be short.
ACCEPT_TIMEOUT_S = 0.05


class Workspace:
    """A locked temporary directory with a listening socket. The creator must call `close`.

    Creating one also removes the workspaces that killed simulations have left behind.
    """

    def __init__(self) -> None:
        _remove_abandoned()
        self.path = tempfile.mkdtemp(prefix=PREFIX, dir=_parent_directory())
        self._lock = os.open(self.path, os.O_RDONLY)
        fcntl.flock(self._lock, fcntl.LOCK_EX)
        self.socket_path = f"{self.path}/{SOCKET_NAME}"
        self._listener = socket.socket(socket.AF_UNIX)
        self._listener.bind(self.socket_path)
        self._listener.listen(64)
        self._listener.settimeout(ACCEPT_TIMEOUT_S)

    def accept(self) -> tuple[int, socket.socket] | None:
        """Return the number and the connection of the next guest, or None after a short wait."""
        try:
            connection, _ = self._listener.accept()
        except TimeoutError:
            return None
        return int.from_bytes(connection.recv(4), "little"), connection

    def close(self) -> None:
        """Close the socket and remove the directory."""
        self._listener.close()
        _remove_tree(self.path)
        os.close(self._lock)


def _parent_directory() -> str:
    default = tempfile.gettempdir()
    return default if len(default) <= MAX_PARENT_LENGTH else "/tmp"


def _remove_abandoned() -> None:
    """Remove this user's workspaces that have a socket but are not locked.

    A running simulation takes its lock before it creates its socket.
    """
    for directory in Path(_parent_directory()).glob(f"{PREFIX}*"):
        with suppress(OSError), ExitStack() as stack:
            lock = os.open(directory, os.O_RDONLY | os.O_DIRECTORY | os.O_NOFOLLOW)
            stack.callback(os.close, lock)
            if os.fstat(lock).st_uid == os.geteuid() and (directory / SOCKET_NAME).is_socket():
                fcntl.flock(lock, fcntl.LOCK_EX | fcntl.LOCK_NB)
                _remove_tree(str(directory))


def _remove_tree(root: str) -> None:
    """Remove a tree, including overlayfs work directories, which even their owner cannot read."""
    for parent, names, _ in os.walk(root):
        for path in (Path(parent, name) for name in names):
            if not (path.is_symlink() or os.access(path, os.R_OK | os.W_OK | os.X_OK)):
                with suppress(OSError):
                    path.chmod(0o700)
    shutil.rmtree(root, ignore_errors=True)
