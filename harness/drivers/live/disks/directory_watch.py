"""Tell with one system call whether any file in some directories has been written."""

from __future__ import annotations

import os
import select
from collections.abc import Iterable
from contextlib import suppress
from pathlib import Path

from weaklink.harness.drivers.live.processes import libc

# From inotify(7).
IN_MODIFY = 0x2
IN_MOVED_TO = 0x80
IN_CREATE = 0x100
READ_BYTES = 1 << 14  # Events that do not fit are left for the next call.


class DirectoryWatch:
    """Watches the files directly in `directories`, which need not exist yet.

    It misses writes through a memory mapping or a symbolic link. The creator must call `close`.
    """

    def __init__(self, directories: Iterable[Path]) -> None:
        self._unwatched = list(directories)
        self._fd: int | None = None
        if hasattr(libc.LIBC, "inotify_init1"):
            with suppress(OSError):  # The user has too many watches.
                self._fd = libc.call_libc("inotify_init1", os.O_NONBLOCK | os.O_CLOEXEC)
                self._poller = select.poll()
                self._poller.register(self._fd, select.POLLIN)

    def may_have_changed(self) -> bool:
        """Return False only if no file has been written since the previous call."""
        if self._fd is None:
            return True
        if self._unwatched:
            self._unwatched = [path for path in self._unwatched if not self._try_to_watch(path)]
            return True
        if not self._poller.poll(0):
            return False
        os.read(self._fd, READ_BYTES)
        return True

    def _try_to_watch(self, directory: Path) -> bool:
        events = IN_MODIFY | IN_MOVED_TO | IN_CREATE
        return bool(libc.LIBC.inotify_add_watch(self._fd, os.fsencode(directory), events) >= 0)

    def close(self) -> None:
        if self._fd is not None:
            os.close(self._fd)
            self._fd = None
