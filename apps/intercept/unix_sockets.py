"""Find the Unix sockets outside a network namespace to which its programs connect."""

from __future__ import annotations

import asyncio
import io
from collections.abc import Collection
from typing import Protocol

SAMPLE_INTERVAL_S = 0.002
# Values of the columns "Type" and "St" in /proc/net/unix.
_STREAM_TYPES = ("0001", "0005")
_UNCONNECTED = "01"
# The C library looks up hosts and users through the sockets in these directories.
_NAME_SERVICES = ("/run/nscd/", "/run/systemd/", "/run/avahi-daemon/", "/lib/sss/")


class UnixPeerSource(Protocol):
    """Observes one network namespace. The creator must `close` it."""

    async def wait_for_peers(self, known: Collection[str]) -> list[str]:
        """Wait for connections to outside paths that are not `known`, and return these paths."""
        ...

    def close(self) -> None: ...


class UnixSocketTable:
    """The `UnixPeerSource` of the namespace of the thread that creates it."""

    def __init__(self) -> None:
        self._file = io.FileIO("/proc/thread-self/net/unix")
        self._own_paths = set[str]()

    async def wait_for_peers(self, known: Collection[str]) -> list[str]:
        while True:
            self._file.seek(0)
            listening, connected = _parse_unix_table(self._file.read())
            self._own_paths |= listening
            if paths := connected.difference(self._own_paths, known):
                return sorted(paths)
            await asyncio.sleep(SAMPLE_INTERVAL_S)

    def close(self) -> None:
        self._file.close()


def _parse_unix_table(table: bytes) -> tuple[set[str], set[str]]:
    """Return the paths at which a namespace listens, and those to which it is connected.

    The server's end of a connection has the listener's path, but is in the client's namespace.
    """
    listening = set[str]()
    connected = set[str]()
    for line in table.decode(errors="replace").splitlines()[1:]:
        match line.split(maxsplit=7):
            case [_, _, _, _, kind, state, _, path] if kind in _STREAM_TYPES:
                if state == _UNCONNECTED:
                    listening.add(path)
                elif not path.removeprefix("/var").startswith(("@", *_NAME_SERVICES)):
                    connected.add(path)
    return listening, connected
